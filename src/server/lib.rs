//! The server: RPC endpoints, blocking queries, consistency modes and leader tasks.
//!
//! [`Server`] ties together Raft, the state store, the [`Gossip`] pools and the [`Router`] to other
//! datacenters. A method in [`tribune_rpc::method`] becomes callable by implementing [`Endpoint`]
//! for its marker type. A read that can block implements [`ReadEndpoint`] instead, and gets
//! consistency modes, blocking and shared evaluation from this crate. HTTP, DNS and socket handling
//! live in other crates.

// This crate runs in the simulation; see clippy.toml.
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod acl;
mod ca;
mod cluster_version;
pub mod config;
pub mod endpoint;
mod endpoints;
mod gauges;
mod leader;
mod membership;
mod mesh;
mod outage;
mod peering;
mod port;
mod reads;
mod replica_check;
pub mod resolver;
mod routing;
#[cfg(test)]
mod tests;

pub use ca::{AutoConfig, CaSettings};
pub use config::{Reconfiguration, ServerConfig};
pub use endpoint::{Encoded, Encoding, Endpoint, Found, ReadContext, ReadEndpoint, ReadResponse, ServedBy, Shared};
pub use endpoints::overview::overview;
pub use membership::gateway_transport::ThroughGateways;
pub use membership::gossip::{Gossip, GossipMembers};
pub use membership::members::{Member, Members, ServerDetails, StaticMembers};
pub use mesh::check_entry_write;
pub use outage::{PlannedServer, RecoveryPlan};
pub use peering::REJECTED_TOKEN_PREFIX;
pub use port::audit;
pub use port::limits::{Mode, RequestLimits};
pub use reads::offload::{run_offloaded, with_filter};
pub use reads::{AnyRead, Body, SingleFlight, any_read};
pub use routing::router::{RemoteServer, Router};
pub use tribune_gossip::MemberStatus;
pub use tribune_raft::SnapshotRules;

use endpoints::coordinate;
use futures::future::BoxFuture;
use membership::{bootstrap, gateway_transport, wan};
use port::limits;
use routing::directory::Directory;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::Instant;
use tribune_raft::{Raft, RaftConfig};
use tribune_rpc::{Connections, Port, RaftLinks};
use tribune_state::{Command, Outcome, Store};
use tribune_types::{Error, Result, Timestamp};

/// Interval between evictions from the shared result cache.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

/// A handle to a running server. Cheap to clone.
#[derive(Clone)]
pub struct Server {
    inner: Arc<Inner>,
}

struct Inner {
    config: ServerConfig,
    gossip: Gossip,
    directory: Arc<Directory>,
    router: Router,
    connections: Connections,
    store: Arc<Store>,
    raft: Raft,
    resolver: resolver::Resolver,
    cache: reads::Cache,
    /// Coalesces identical reads that are forwarded to another server.
    shared_calls: SingleFlight,
    /// RPC rate limiter.
    limiter: limits::Limiter,
    /// The RPC port's limit on connections per client address.
    port_connections: Option<Arc<AtomicUsize>>,
    /// Timeout for non-blocking RPCs, in nanoseconds.
    call_timeout: AtomicU64,
    /// Set once this server is leaving and no longer accepts requests.
    leaving: watch::Sender<bool>,
    /// Set to end all blocking queries.
    stopping: watch::Sender<bool>,
    /// Set to stop serving the RPC port.
    stop_port: watch::Sender<bool>,
    /// Number of blocking queries that are waiting.
    blocked: AtomicUsize,
    /// Set while this server is the leader and has passed the Raft barrier.
    ready: watch::Sender<bool>,
    session_timers: leader::SessionTimers,
    coordinates: coordinate::Pending,
    health: leader::Health,
    negotiation: cluster_version::Negotiation,
    replica_check: replica_check::ReplicaCheck,
    /// Status of replication from the primary datacenter.
    acl_replication: acl::Replication,
    validators: acl::Validators,
    /// State of the peering streams.
    peers: peering::Links,
    /// Limits certificate signing.
    ca_limiter: ca::SigningLimiter,
    /// Held from the check of a config entry or intention write until it is applied.
    entry_writes: Arc<tokio::sync::Mutex<()>>,
    /// Signals a restart of the leader tasks.
    restart: tokio::sync::Notify,
    tasks: parking_lot::Mutex<Vec<AbortHandle>>,
    /// When the server started.
    started: Instant,
}

impl Server {
    /// Opens the Raft state, serves RPC on `port` and starts the background tasks. Without a port,
    /// the server runs alone.
    ///
    /// # Errors
    /// Returns an error if Raft fails to start.
    pub fn start(config: ServerConfig, gossip: Gossip, port: Option<Port>) -> BoxFuture<'static, Result<Server>> {
        Box::pin(async move {
            let store = Arc::new(Store::new());
            let directory = Arc::new(Directory::new(Arc::clone(&gossip.members)));
            let raft = match &port {
                None => Raft::start(raft_config(&config), Arc::clone(&store)).await,
                Some(_) => {
                    let directory = Arc::clone(&directory);
                    let lookup = Arc::new(move |id: &str| directory.address(id));
                    let settings = config.connections.clone();
                    let links = RaftLinks::with_identity(lookup, settings, &config.node_id, config.address);
                    Raft::start_with(raft_config(&config), Arc::clone(&store), Arc::new(links)).await
                }
            };
            let raft = raft.map_err(|error| Error::new(error.to_string()))?;
            let server = Server {
                inner: Arc::new(Inner {
                    router: Router::new(&config.datacenter, &config.node_name, gossip.wan.clone()),
                    connections: Connections::new(config.connections.clone()),
                    gossip,
                    directory,
                    resolver: resolver::Resolver::new(config.acl.clone()),
                    store,
                    raft,
                    cache: reads::Cache::default(),
                    shared_calls: SingleFlight::default(),
                    limiter: limits::Limiter::new(config.request_limits),
                    port_connections: port.as_ref().map(Port::max_conns_per_client),
                    call_timeout: AtomicU64::new(nanos(config.rpc_client_timeout)),
                    config,
                    leaving: watch::Sender::new(false),
                    stopping: watch::Sender::new(false),
                    stop_port: watch::Sender::new(false),
                    blocked: AtomicUsize::new(0),
                    ready: watch::Sender::new(false),
                    session_timers: leader::SessionTimers::default(),
                    coordinates: coordinate::Pending::default(),
                    health: leader::Health::default(),
                    negotiation: cluster_version::Negotiation::default(),
                    replica_check: replica_check::ReplicaCheck::default(),
                    acl_replication: acl::Replication::default(),
                    validators: acl::Validators::default(),
                    peers: peering::Links::default(),
                    ca_limiter: ca::SigningLimiter::default(),
                    entry_writes: Arc::default(),
                    restart: tokio::sync::Notify::new(),
                    tasks: parking_lot::Mutex::default(),
                    started: Instant::now(),
                }),
            };
            if let Some(port) = port {
                // This task ends on its own when `stop_port` is set.
                tokio::spawn(port.serve(Arc::new(server.clone()), server.inner.stop_port.subscribe()));
            }
            // Announce the cluster ID before the caller can join a pool.
            membership::cluster_tag::announce(&server).await;
            server.spawn(membership::cluster_tag::keep_announced(server.clone()));
            server.spawn(leader::watch_leadership(server.clone()));
            server.spawn(sweep(server.clone()));
            server.spawn(gauges::report(server.clone()));
            server.spawn(replica_check::hash_checkpoints(server.clone()));
            server.spawn(cluster_version::stop_if_unsupported(server.clone()));
            if server.config().bootstrap_expect > 0 && !server.config().bootstrap {
                server.spawn(bootstrap::expect(server.clone()));
            }
            if server.config().looks_for_cluster() {
                server.spawn(bootstrap::unless_cluster_exists(server.clone()));
            }
            if server.config().trusts_connect_ca() {
                server.spawn(ca::follow(server.clone()));
            }
            if server.config().peering && server.config().grpc_tls {
                server.spawn(peering::keep_certificate(server.clone()));
            }
            if let Some(gateways) = server.config().connections.gateways.clone() {
                server.spawn(gateway_transport::follow(server.clone(), gateways));
            }
            if let Some(wan) = server.gossip().wan.clone() {
                server.spawn(wan::flood(server.clone(), wan));
            }
            Ok(server)
        })
    }

    /// Spawns a task that is aborted at shutdown. Boxing avoids monomorphizing tokio's task code
    /// for each future.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let task: BoxFuture<'static, ()> = Box::pin(task);
        self.inner.tasks.lock().push(tokio::spawn(task).abort_handle());
    }

    /// Returns the server's configuration.
    pub fn config(&self) -> &ServerConfig {
        &self.inner.config
    }

    /// Returns the gossip pools.
    pub fn gossip(&self) -> &Gossip {
        &self.inner.gossip
    }

    /// Returns the router to other datacenters.
    pub fn router(&self) -> &Router {
        &self.inner.router
    }

    /// Returns the connection pool for RPCs to other servers.
    pub fn connections(&self) -> &Connections {
        &self.inner.connections
    }

    /// Returns the members of the local datacenter.
    fn members(&self) -> &dyn Members {
        &*self.inner.gossip.members
    }

    /// Returns the Raft instance.
    pub fn raft(&self) -> &Raft {
        &self.inner.raft
    }

    /// Returns the state store, which reflects the log entries applied on this server.
    pub fn store(&self) -> &Arc<Store> {
        &self.inner.store
    }

    /// Calls a method, forwarding it to another server if necessary.
    ///
    /// # Errors
    /// Returns the endpoint's error, or an error if the request is rate limited or no server can
    /// handle it.
    pub async fn call<M: Endpoint>(&self, args: M::Args) -> Result<M::Reply> {
        self.limit(M::NAME, None)?;
        self.call_anywhere::<M>(args).await
    }

    /// Returns the identity of a token as it appears in the audit log.
    pub fn accessor<'a>(&'a self, secret: &'a str) -> BoxFuture<'a, String> {
        Box::pin(async move { audit::caller_identity(self.resolve(secret).await) })
    }

    /// Proposes a command to Raft and waits until it is applied. Errors get `prefix` prepended
    /// (`spec/http-api.md` 1.3).
    async fn apply(&self, mut command: Command, prefix: &str) -> Result<Outcome> {
        command.stamp(Timestamp::now().to_second());
        let proposal: BoxFuture<'_, Result<Outcome>> = match command {
            Command::ConfigEntry(_) | Command::Intention(_) => Box::pin(mesh::propose_checked(self, command)),
            _ => self.raft().propose(command),
        };
        match proposal.await {
            Ok(Outcome::Error(error)) => Err(error.prefixed(prefix)),
            Ok(outcome) => Ok(outcome),
            Err(error) => Err(error.prefixed(prefix)),
        }
    }

    /// Returns true if this server is the leader and has applied all earlier commits.
    fn is_ready(&self) -> bool {
        *self.inner.ready.borrow()
    }

    fn readiness(&self) -> watch::Receiver<bool> {
        self.inner.ready.subscribe()
    }

    /// Applies the reloadable settings.
    pub fn reconfigure(&self, settings: Reconfiguration) {
        self.inner.limiter.configure(settings.requests);
        if let Some(connections) = &self.inner.port_connections {
            connections.store(settings.max_conns_per_client, Relaxed);
        }
        self.inner.call_timeout.store(nanos(settings.call_timeout), Relaxed);
        self.raft().configure(settings.snapshots);
    }

    /// Returns the timeout for non-blocking RPCs to other servers.
    fn call_timeout(&self) -> Duration {
        Duration::from_nanos(self.inner.call_timeout.load(Relaxed))
    }

    /// Returns how many times shared reads have been evaluated since startup.
    pub fn evaluations(&self) -> u64 {
        self.inner.cache.evaluations()
    }

    /// Returns the `consul` stats group of `/v1/agent/self`. Raft has its own group
    /// ([`Raft::stats`]).
    pub fn stats(&self) -> BTreeMap<String, String> {
        BTreeMap::from([
            ("acl".to_owned(), if self.acl().enabled { "enabled" } else { "disabled" }.to_owned()),
            ("bootstrap".to_owned(), self.config().bootstrap.to_string()),
            ("known_datacenters".to_owned(), self.router().datacenters().len().to_string()),
            ("leader".to_owned(), self.raft().is_leader().to_string()),
            ("leader_addr".to_owned(), self.leader_address()),
            ("server".to_owned(), "true".to_owned()),
        ])
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

fn raft_config(config: &ServerConfig) -> RaftConfig {
    RaftConfig {
        data_dir: config.data_dir.clone(),
        memory: config.memory.clone(),
        node_id: config.node_id.clone(),
        address: config.address.to_string(),
        multiplier: config.raft_multiplier,
        dev: config.dev,
        snapshots: config.snapshots,
        bootstrap: config.bootstrap && !config.looks_for_cluster(),
    }
}

/// Periodically evicts unused entries from the shared result cache.
async fn sweep(server: Server) {
    let mut ticks = tokio::time::interval(SWEEP_INTERVAL);
    loop {
        ticks.tick().await;
        server.inner.cache.sweep();
    }
}
