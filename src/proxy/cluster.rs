//! Upstream clusters: load balancing, failover between targets, circuit breaking and outlier
//! ejection.

use crate::external_tls::{Owner, TlsOriginator};
use crate::instance::{Instance, LoadGuard};
use crate::rng::{Rng, mix};
use arc_swap::ArcSwap;
use rustls::pki_types::ServerName;
use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Instant;
use tokio::sync::Notify;
use tribune_mesh::proxy_state::{self as model, Balance, Endpoint};
use tribune_telemetry::metrics;
use tribune_types::spiffe::SpiffeId;

/// The runtime state of a cluster. It survives configuration changes as long as its name exists.
#[derive(Debug)]
pub struct Cluster {
    /// Name of the cluster.
    pub name: String,
    /// The name of the proxy.
    proxy: Arc<str>,
    view: ArcSwap<View>,
    rng: Rng,
    /// Number of open connections.
    pub connections: AtomicUsize,
    /// Number of requests in flight.
    pub requests: AtomicUsize,
    /// Number of requests waiting for a connection.
    pub pending: AtomicUsize,
    /// Wakes a waiting request when a connection becomes available.
    pub freed: Notify,
}

/// An immutable snapshot of a cluster's configuration and instances.
#[derive(Debug)]
pub struct View {
    /// Configuration of the cluster.
    pub config: Arc<model::Cluster>,
    tiers: Vec<Arc<Tier>>,
}

/// One target of a cluster, which forms a failover priority level.
#[derive(Debug)]
pub struct Tier {
    /// Configuration of the target.
    pub target: Arc<model::Target>,
    /// Identity that instances must present; `None` without mTLS.
    pub peer: Option<ExpectedPeer>,
    /// TLS connector for an external service.
    pub external_tls: Option<TlsOriginator>,
    members: Vec<Member>,
    /// Prefix sums of the weights of the healthy members, from 0 to the total.
    weight_sums: Vec<u64>,
}

/// The identity that an upstream must present in the mTLS handshake.
#[derive(Debug)]
pub struct ExpectedPeer {
    /// SNI name to send.
    pub sni: ServerName<'static>,
    /// Accepted SPIFFE IDs.
    pub ids: Vec<SpiffeId>,
}

#[derive(Debug)]
struct Member {
    instance: Arc<Instance>,
    weight: u32,
    healthy: bool,
}

/// The instance selected by the load balancer.
#[derive(Debug)]
pub struct Choice {
    /// The instance. Its load count stays incremented until this is dropped.
    pub load_guard: LoadGuard,
    /// The target that it belongs to.
    pub tier: Arc<Tier>,
}

impl ExpectedPeer {
    fn from_config(peer: &model::Peer) -> ExpectedPeer {
        // If the name is not valid for SNI, send none: rustls omits SNI for IP addresses.
        let unnamed = || ServerName::IpAddress(std::net::Ipv4Addr::UNSPECIFIED.into());
        let sni = ServerName::try_from(peer.sni.clone()).unwrap_or_else(|_| unnamed());
        ExpectedPeer { sni, ids: peer.ids.iter().filter_map(|id| SpiffeId::parse(id).ok()).collect() }
    }
}

impl Tier {
    /// Builds a tier. Instances carried over from `before` keep their connection pools and failure
    /// counts.
    fn new(proxy: &str, target: &Arc<model::Target>, before: Option<&Tier>) -> Tier {
        let before = before.filter(|tier| tier.target.peer == target.peer && tier.target.tls == target.tls);
        let previous_instances: HashMap<_, _> = before
            .into_iter()
            .flat_map(|tier| &tier.members)
            .map(|member| (&member.instance.address, &member.instance))
            .collect();
        let member = |endpoint: &Endpoint| Member {
            instance: previous_instances
                .get(&endpoint.address)
                .map_or_else(|| Arc::new(Instance::new(endpoint.address.clone())), |known| (*known).clone()),
            weight: endpoint.weight.max(1),
            healthy: endpoint.healthy,
        };
        // Healthy members come first, so that weighted selection only sees them.
        let (healthy, others): (Vec<_>, Vec<_>) =
            target.endpoints.iter().map(member).partition(|member| member.healthy);
        let mut weight_sums = vec![0];
        healthy
            .iter()
            .for_each(|member| weight_sums.push(weight_sums[weight_sums.len() - 1] + u64::from(member.weight)));
        let members = healthy.into_iter().chain(others).collect();
        let external_tls = target.tls.as_deref().map(|tls| TlsOriginator::new(tls, Owner::new(proxy, &target.name)));
        let peer = target.peer.as_ref().map(ExpectedPeer::from_config);
        Tier { target: target.clone(), peer, external_tls, members, weight_sums }
    }

    fn healthy(&self) -> &[Member] {
        &self.members[..self.weight_sums.len() - 1]
    }

    /// Returns the healthy member that covers an offset between 0 and the total weight.
    fn member_at(&self, offset: u64) -> &Member {
        &self.members[self.weight_sums.partition_point(|sum| *sum <= offset) - 1]
    }

    fn pick_weighted(&self, pick_offset: impl FnOnce(u64) -> u64) -> Option<&Member> {
        let total_weight = self.weight_sums[self.weight_sums.len() - 1];
        (total_weight > 0).then(|| self.member_at(pick_offset(total_weight)))
    }

    /// Selects one of the `usable` members according to the load balancing policy.
    fn choose(
        &self,
        policy: &Balance,
        hash: Option<u64>,
        rng: &Rng,
        usable: &dyn Fn(&Member) -> bool,
    ) -> Option<&Member> {
        let drawn = match (policy, hash) {
            (Balance::Hash(_), Some(hash)) => return self.pick_by_hash(hash, usable),
            (Balance::RoundRobin, _) => self.pick_weighted(|end| rng.evenly_spread(end)),
            (Balance::LeastRequests, _) => {
                let (one, other) =
                    (self.pick_weighted(|end| rng.random(end))?, self.pick_weighted(|end| rng.random(end))?);
                Some(if usable(other) && load(other) < load(one) { other } else { one })
            }
            (Balance::Random | Balance::Hash(_), _) => self.pick_weighted(|end| rng.random(end)),
        };
        // Few members are unusable, so scan all of them only if the selected one is.
        drawn.filter(|member| usable(member)).or_else(|| {
            let left: Vec<&Member> = self.healthy().iter().filter(|member| usable(member)).collect();
            let least = left.iter().map(|member| load(member)).min()?;
            let idle: Vec<_> = left.into_iter().filter(|member| load(member) == least).collect();
            Some(idle[rng.random(idle.len() as u64) as usize])
        })
    }

    /// Selects a member by weighted rendezvous hashing, which is stable when other members come and
    /// go.
    fn pick_by_hash(&self, hash: u64, usable: &dyn Fn(&Member) -> bool) -> Option<&Member> {
        let score = |member: &Member| {
            let address_hash = HASHER.hash_one(&member.instance.address);
            let part = (mix(hash ^ address_hash) >> 11) as f64 / (1u64 << 53) as f64;
            f64::from(member.weight) / -part.max(f64::MIN_POSITIVE).ln()
        };
        self.healthy().iter().filter(|member| usable(member)).max_by(|a, b| score(a).total_cmp(&score(b)))
    }
}

/// A fixed-key hasher, so that every proxy selects the same instance.
static HASHER: BuildHasherDefault<DefaultHasher> = BuildHasherDefault::new();

/// Hashes a request attribute for consistent hashing.
pub fn hash_of(bytes: &[u8]) -> u64 {
    HASHER.hash_one(bytes)
}

/// Returns a member's load relative to its weight, in thousandths.
fn load(member: &Member) -> u64 {
    (member.instance.active() as u64 + 1) * 1000 / u64::from(member.weight)
}

impl Cluster {
    /// Creates a cluster for the named proxy.
    pub fn new(proxy: &Arc<str>, name: &str, config: &Arc<model::Cluster>, seed: u64) -> Cluster {
        Cluster {
            name: name.to_owned(),
            proxy: proxy.clone(),
            view: ArcSwap::from_pointee(View::new(proxy, config, None)),
            rng: Rng::new(seed),
            connections: AtomicUsize::new(0),
            requests: AtomicUsize::new(0),
            pending: AtomicUsize::new(0),
            freed: Notify::new(),
        }
    }

    /// Returns the labels for the cluster's metrics.
    pub fn labels(&self) -> [(&str, &str); 2] {
        [("proxy", &*self.proxy), ("upstream", &self.name)]
    }

    /// Applies a new configuration.
    pub fn update(&self, config: &Arc<model::Cluster>) {
        let before = self.view.load_full();
        if !Arc::ptr_eq(&before.config, config) && before.config != *config {
            self.view.store(Arc::new(View::new(&self.proxy, config, Some(&before))));
        }
    }

    /// Returns the current snapshot.
    pub fn view(&self) -> Arc<View> {
        self.view.load_full()
    }

    /// Selects an instance from the first target that has one that is healthy, not ejected and not
    /// in `tried`. Ejected instances are used only if no others remain.
    pub fn choose(&self, view: &View, hash: Option<u64>, tried: &[Arc<Instance>]) -> Option<Choice> {
        let now = Instant::now();
        let untried = |member: &Member| !tried.iter().any(|tried| Arc::ptr_eq(tried, &member.instance));
        let available = |member: &Member| !member.instance.is_ejected(now) && untried(member);
        let choose_among = |usable: &dyn Fn(&Member) -> bool| {
            view.tiers.iter().find_map(|tier| {
                let member = tier.choose(&view.config.balance, hash, &self.rng, usable)?;
                Some(Choice { load_guard: member.instance.occupy(), tier: tier.clone() })
            })
        };
        choose_among(&available).or_else(|| choose_among(&untried))
    }

    /// Records a success or failure for outlier detection. An instance that fails repeatedly is
    /// ejected, up to the maximum ejection percentage.
    pub fn record_result(&self, view: &View, choice: &Choice, succeeded: bool) {
        let instance = choice.load_guard.instance();
        if succeeded {
            return instance.record_success();
        }
        let Some(rule) = &view.config.ejection else { return };
        if !instance.record_failure(rule) || self.rng.random(100) >= u64::from(rule.enforcing) {
            return;
        }
        let (now, healthy) = (Instant::now(), choice.tier.healthy());
        let ejected = healthy.iter().filter(|member| member.instance.is_ejected(now)).count();
        let max_ejected = (healthy.len() * rule.max_percent as usize / 100).max(1);
        if ejected < max_ejected {
            let time = instance.eject(rule);
            metrics::counter_labels("proxy.upstream.ejected", 1, &self.labels());
            tracing::warn!(
                target: "proxy", proxy = %self.proxy, upstream = %self.name, instance = %DisplayAddress(&instance.address), seconds = time.as_secs(),
                "ejecting upstream instance after repeated failures"
            );
        }
    }

    /// Closes idle connections and those to removed instances, and reloads changed certificate
    /// files.
    pub fn sweep(&self) {
        for tier in &self.view.load().tiers {
            tier.members.iter().for_each(|member| member.instance.pool.sweep());
            tier.external_tls.iter().for_each(TlsOriginator::refresh);
        }
    }

    /// Increments a counter and returns a permit, or `None` if the limit is reached.
    pub fn try_acquire(
        self: &Arc<Cluster>,
        counter: fn(&Cluster) -> &AtomicUsize,
        limit: Option<usize>,
    ) -> Option<Permit> {
        let permit = Permit(self.clone(), counter);
        (counter(self).fetch_add(1, Relaxed) < limit.unwrap_or(usize::MAX)).then_some(permit)
    }
}

/// A permit for one connection or request under a circuit breaker limit. Dropping it releases the
/// slot.
#[derive(Debug)]
pub struct Permit(Arc<Cluster>, fn(&Cluster) -> &AtomicUsize);

impl Drop for Permit {
    fn drop(&mut self) {
        self.1(&self.0).fetch_sub(1, Relaxed);
        self.0.freed.notify_one();
    }
}

impl View {
    fn new(proxy: &str, config: &Arc<model::Cluster>, before: Option<&View>) -> View {
        let tier = |target: &Arc<model::Target>| {
            let same = before.and_then(|view| view.tiers.iter().find(|tier| tier.target.name == target.name));
            match same {
                Some(tier) if tier.target == *target => tier.clone(),
                same => Arc::new(Tier::new(proxy, target, same.map(|tier| &**tier))),
            }
        };
        View { config: config.clone(), tiers: config.targets.iter().map(tier).collect() }
    }
}

/// Formats an address for logs and errors.
pub struct DisplayAddress<'a>(pub &'a model::Address);

impl std::fmt::Display for DisplayAddress<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            model::Address::Tcp(address) => write!(f, "{address}"),
            model::Address::Host(host, port) => write!(f, "{host}:{port}"),
            model::Address::Unix(path) => write!(f, "unix://{}", path.display()),
        }
    }
}
