//! Discovery chain compiler. Config entries are looked up as the traversal reaches them.

use super::{Chain, ChainFailover, ChainRoute, ChainSplit, Node, Resolved, Target};
use crate::budget::Exceeded;
use crate::entries::defaults::GLOBAL;
use crate::entries::parts::{HeaderModifiers, is_http};
use crate::entries::resolver::Failover;
use crate::entries::routing::{HttpMatch, Route, RouteDestination, RouteMatch, Split};
use crate::entries::{Kind, ProxyDefaults, ServiceDefaults, ServiceResolver, ServiceRouter, ServiceSplitter};
use crate::set::{Entries, protocol_of};
use crate::shape::{Nanos, Shaped};
use blake2::Digest;
use blake2::digest::consts::U4;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tribune_codec::go_quote;
use tribune_types::GoDuration;
use tribune_types::service::MeshGateway;

/// The only namespace and partition; others are Consul Enterprise features.
const DEFAULT: &str = "default";

/// Default connect timeout.
const CONNECT_TIMEOUT: GoDuration = GoDuration::secs(5);

/// Maximum nesting depth of splitters. Each level uses a stack frame.
const MAX_DEPTH: usize = 64;

/// Maximum number of splits after flattening. With more, the weight of a split would round to zero.
const MAX_SPLITS: usize = 10_000;

/// Limits the memory, and with it the time, that compiling one chain takes.
///
/// A chain repeats the settings of an entry (headers, routes, load balancers) for every path that
/// reaches the entry, so its size is a product of entry sizes. Settings are charged before they are
/// copied, and the graph check does not copy them at all.
pub(crate) struct Budget {
    /// Limit for nodes, edges and targets, with their names.
    max_node_bytes: usize,
    /// Limit for settings; `None` if they are not counted.
    max_setting_bytes: Option<usize>,
    /// Whether the chain gets the settings, or only its structure.
    copies_settings: bool,
    node_bytes: usize,
    setting_bytes: usize,
}

impl Budget {
    /// The budget for validating a write. It is lower than [`Budget::READ`], because on a read
    /// names include the datacenter and the trust domain, and splitters get a copy of a load
    /// balancer.
    pub(crate) const WRITE: Budget = Budget {
        max_node_bytes: 16 << 20,
        max_setting_bytes: Some(4 << 20),
        copies_settings: false,
        node_bytes: 0,
        setting_bytes: 0,
    };

    /// The budget for a chain that is returned to a caller.
    const READ: Budget =
        Budget { max_node_bytes: 24 << 20, max_setting_bytes: Some(8 << 20), copies_settings: true, ..Budget::WRITE };

    /// The budget for replaying a Raft log entry written by a version without budgets, which must
    /// keep its original outcome. The limit only stops chains that would exhaust the server's
    /// memory.
    pub(crate) const REPLAY: Budget = Budget { max_node_bytes: 256 << 20, max_setting_bytes: None, ..Budget::WRITE };

    /// Returns the bytes charged for nodes, edges and targets.
    pub(crate) fn node_bytes(&self) -> usize {
        self.node_bytes
    }

    fn charge_nodes(&mut self, bytes: usize) -> Result<(), Exceeded> {
        self.node_bytes = self.node_bytes.saturating_add(bytes);
        if self.node_bytes > self.max_node_bytes { Err(Exceeded::ChainNodes(self.max_node_bytes)) } else { Ok(()) }
    }

    fn charge_settings(&mut self, bytes: usize) -> Result<(), Exceeded> {
        self.setting_bytes = self.setting_bytes.saturating_add(bytes);
        match self.max_setting_bytes {
            Some(limit) if self.setting_bytes > limit => Err(Exceeded::ChainSettings(limit)),
            _ => Ok(()),
        }
    }

    fn measure(&self, setting: &impl Shaped) -> usize {
        self.max_setting_bytes.map_or(0, |_| setting.heap_bytes())
    }

    /// Charges a setting and returns a copy, or the default value if the chain gets no settings.
    fn copy<T: Shaped + Clone + Default>(&mut self, setting: &T) -> Result<T, Exceeded> {
        self.charge_settings(self.measure(setting))?;
        Ok(if self.copies_settings { setting.clone() } else { T::default() })
    }
}

/// The input to [`compile`].
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// Name of the service.
    pub service: String,
    /// Datacenter in which the chain is evaluated.
    pub datacenter: String,
    /// Trust domain, used as the suffix of SNI names.
    pub trust_domain: String,
    /// Overrides the mesh gateway mode of the entries, unless empty.
    pub mesh_gateway: MeshGateway,
    /// Overrides the protocol of the entries, unless empty.
    pub protocol: String,
    /// Overrides the connect timeout of the entries, unless zero.
    pub connect_timeout: GoDuration,
    /// The automatically and the manually assigned virtual IPs of the service.
    pub virtual_ips: [Option<Vec<String>>; 2],
}

/// Compiles the discovery chain of a service.
///
/// # Errors
/// Returns Consul's error message if the entries conflict (`spec/mesh.md` 1). This cannot happen if
/// every change passed [`graph::check`](crate::graph::check).
pub fn compile(entries: &dyn Entries, request: &Request) -> Result<Chain, ChainError> {
    let mut budget = Budget::READ;
    compile_within(entries, request, &mut budget)
}

/// Compiles the chain of a service and charges its size to `budget`.
pub(crate) fn compile_within(
    entries: &dyn Entries,
    request: &Request,
    budget: &mut Budget,
) -> Result<Chain, ChainError> {
    let proxy_defaults = entries.named(Kind::ProxyDefaults, GLOBAL);
    let mut compiler = Compiler {
        entries,
        request,
        budget,
        splitters: Vec::new(),
        proxy_defaults: proxy_defaults.as_deref().and_then(ProxyDefaults::of),
        ignores_routing: !request.protocol.is_empty() && !is_http(&request.protocol),
        protocol: String::new(),
        nodes: BTreeMap::new(),
        targets: BTreeMap::new(),
        is_routed: false,
        applied_overrides: AppliedOverrides::default(),
    };
    let start = compiler.start()?;
    compiler.finish(start)
}

/// Identifies a chain target: a service subset in a datacenter or peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct TargetKey {
    service: String,
    subset: String,
    datacenter: String,
    peer: String,
}

impl TargetKey {
    fn id(&self) -> String {
        let TargetKey { service, subset, datacenter, peer } = self;
        match (peer.as_str(), subset.as_str()) {
            ("", "") => format!("{service}.{DEFAULT}.{DEFAULT}.{datacenter}"),
            ("", subset) => format!("{subset}.{service}.{DEFAULT}.{DEFAULT}.{datacenter}"),
            (peer, _) => format!("{service}.{DEFAULT}.{DEFAULT}.external.{peer}"),
        }
    }

    /// Returns the SNI name of the target.
    fn sni(&self, trust_domain: &str) -> String {
        let TargetKey { service, subset, datacenter, .. } = self;
        let subset = if subset.is_empty() { String::new() } else { format!("{subset}.") };
        format!("{subset}{service}.{DEFAULT}.{datacenter}.internal.{trust_domain}")
    }
}

/// The overrides of the request that changed the result.
#[derive(Default)]
struct AppliedOverrides {
    mesh_gateway: bool,
    protocol: bool,
    connect_timeout: bool,
}

struct Compiler<'a> {
    entries: &'a dyn Entries,
    request: &'a Request,
    budget: &'a mut Budget,
    /// The key of each splitter node and the settings size of each of its splits. A splitter comes
    /// after the splitters that it leads to.
    splitters: Vec<(String, Vec<usize>)>,
    proxy_defaults: Option<&'a ProxyDefaults>,
    /// The override protocol is not HTTP-based, so routers and splitters are ignored.
    ignores_routing: bool,
    /// The protocol shared by all services in the chain.
    protocol: String,
    nodes: BTreeMap<String, Node>,
    targets: BTreeMap<String, Target>,
    /// Whether the chain has a router or a splitter.
    is_routed: bool,
    applied_overrides: AppliedOverrides,
}

impl Compiler<'_> {
    fn target_key(&self, service: &str, subset: &str) -> TargetKey {
        let datacenter = self.request.datacenter.clone();
        TargetKey { service: service.into(), subset: subset.into(), datacenter, peer: String::new() }
    }

    /// Looks up a router or splitter. Returns `None` if the override protocol disables them.
    fn routing(&mut self, kind: Kind, name: &str) -> Option<Arc<crate::ConfigEntry>> {
        let found = self.entries.named(kind, name)?;
        if self.ignores_routing {
            self.applied_overrides.protocol = true;
            return None;
        }
        self.is_routed = true;
        Some(found)
    }

    /// Builds the start node and returns its key.
    fn start(&mut self) -> Result<String, ChainError> {
        let service = self.request.service.clone();
        let router = self.routing(Kind::ServiceRouter, &service);
        let Some(router) = router.as_deref().and_then(ServiceRouter::of) else {
            return self.splitter_or_resolver(self.target_key(&service, ""));
        };
        self.record_protocol(&router.name)?;
        let mut node =
            Node { kind: "router".into(), name: format!("{}.{DEFAULT}.{DEFAULT}", router.name), ..Node::default() };
        let no_destination = RouteDestination::default();
        for route in &router.routes {
            let destination = route.destination.as_ref().unwrap_or(&no_destination);
            let service_name = if destination.service.is_empty() { &service } else { &destination.service };
            let target_key = self.target_key(service_name, &destination.service_subset);
            let next_node = match destination.service_subset.as_str() {
                "" => self.splitter_or_resolver(target_key)?,
                _ => self.resolver(target_key, false)?,
            };
            self.budget.charge_nodes(size_of::<ChainRoute>() + next_node.len())?;
            node.routes.push(ChainRoute { definition: Some(self.budget.copy(route)?), next_node });
        }
        let next_node = self.splitter_or_resolver(self.target_key(&router.name, ""))?;
        node.routes.push(ChainRoute { definition: Some(default_route(&router.name)), next_node });
        let key = node.key();
        self.nodes.insert(key.clone(), node);
        Ok(key)
    }

    /// Records the protocol of a service. All services in a chain must use the same one.
    fn record_protocol(&mut self, service: &str) -> Result<(), ChainError> {
        let protocol = protocol_of(self.entries, self.proxy_defaults, service);
        self.budget.charge_nodes(protocol.len())?;
        if self.protocol.is_empty() {
            self.protocol = protocol;
        } else if self.protocol != protocol {
            return Err(ChainError::InconsistentProtocols {
                chain: self.request.service.clone(),
                service: service.to_owned(),
                protocol,
                expected: self.protocol.clone(),
            });
        }
        Ok(())
    }

    fn splitter_or_resolver(&mut self, target_key: TargetKey) -> Result<String, ChainError> {
        match self.splitter(&target_key.service, 0)? {
            Some(key) => Ok(key),
            None => self.resolver(target_key, false),
        }
    }

    /// Builds the splitter node of a service and returns its key, or `None` if it has no splitter.
    fn splitter(&mut self, service: &str, depth: usize) -> Result<Option<String>, ChainError> {
        let mut node =
            Node { kind: "splitter".into(), name: format!("{service}.{DEFAULT}.{DEFAULT}"), ..Node::default() };
        let key = node.key();
        if self.nodes.contains_key(&key) {
            return Ok(Some(key));
        }
        let splitter = self.routing(Kind::ServiceSplitter, service);
        let Some(splitter) = splitter.as_deref().and_then(ServiceSplitter::of) else { return Ok(None) };
        if depth == MAX_DEPTH {
            return Err(ChainError::TooDeep(self.request.service.clone()));
        }
        // Insert the node before recursing, so that a cycle terminates.
        self.budget.charge_nodes(size_of::<Node>() + 3 * key.len())?;
        self.nodes.insert(key.clone(), node.clone());
        let mut sizes = Vec::with_capacity(splitter.splits.len());
        node.splits.reserve_exact(splitter.splits.len());
        for split in &splitter.splits {
            let service_name = if split.service.is_empty() { service } else { &split.service };
            let nested = match service_name != service && split.service_subset.is_empty() {
                true => self.splitter(service_name, depth + 1)?,
                false => None,
            };
            let next_node = match nested {
                Some(key) => key,
                None => {
                    let next = self.resolver(self.target_key(service_name, &split.service_subset), false)?;
                    // A splitter has a single load balancer: the first hash-based one wins.
                    if node.load_balancer.is_none() {
                        let balancer = self.nodes.get(&next).and_then(|node| node.load_balancer.as_ref());
                        if let Some(balancer) = balancer.filter(|balancer| balancer.is_hash_based()) {
                            node.load_balancer = Some(self.budget.copy(balancer)?);
                        }
                    }
                    next
                }
            };
            self.budget.charge_nodes(size_of::<ChainSplit>() + next_node.len())?;
            sizes.push(self.budget.measure(split));
            node.splits.push(ChainSplit {
                definition: Some(self.budget.copy(split)?),
                weight: split.weight,
                next_node,
            });
        }
        self.splitters.push((key.clone(), sizes));
        self.nodes.insert(key.clone(), node);
        Ok(Some(key))
    }

    /// Builds a resolver node and returns its key. With `for_failover`, it adds only the target and
    /// returns the target's ID.
    fn resolver(&mut self, mut target_key: TargetKey, for_failover: bool) -> Result<String, ChainError> {
        let mut visited_ids: Vec<String> = Vec::new();
        let fallback = ServiceResolver::default();
        // Entries are borrowed, not cloned: one may be looked up once for each of its many targets.
        let (stored, id) = loop {
            let id = target_key.id();
            self.budget.charge_nodes(size_of::<String>() + id.len())?;
            let key = format!("resolver:{id}");
            if self.nodes.contains_key(&key) {
                return Ok(if for_failover { id } else { key });
            }
            if target_key.peer.is_empty() {
                self.record_protocol(&target_key.service)?;
            }
            let stored = self.entries.named(Kind::ServiceResolver, &target_key.service);
            let entry = stored.as_deref().and_then(ServiceResolver::of).unwrap_or(&fallback);
            let is_cycle = visited_ids.contains(&id);
            visited_ids.push(id.clone());
            if is_cycle {
                return Err(ChainError::RedirectCycle(visited_ids));
            }
            if let Some(redirect) = &entry.redirect {
                let next = self.rewrite_target(
                    &target_key,
                    [&redirect.service, &redirect.service_subset, &redirect.datacenter, &redirect.peer],
                );
                if next.id() != id {
                    target_key = next;
                    continue;
                }
            }
            if target_key.subset.is_empty() && !entry.default_subset.is_empty() {
                target_key = self.rewrite_target(&target_key, ["", &entry.default_subset, "", ""]);
                continue;
            }
            break (stored, id);
        };
        let entry = stored.as_deref().and_then(ServiceResolver::of).unwrap_or(&fallback);
        if !entry.has_subset(&target_key.subset) {
            return Err(ChainError::UnknownSubset {
                service: target_key.service.clone(),
                subset: target_key.subset.clone(),
            });
        }
        // The ID is the key of the target, and its parts are repeated in four fields.
        self.budget.charge_nodes(size_of::<Target>() + 5 * id.len())?;
        let target = self.target(&target_key, entry)?;
        let connect_timeout = target.connect_timeout;
        self.targets.insert(id.clone(), target);
        if for_failover {
            return Ok(id);
        }
        self.budget.charge_nodes(size_of::<Node>() + 3 * id.len())?;
        let mut node = Node {
            kind: "resolver".into(),
            name: id.clone(),
            resolver: Some(Resolved {
                connect_timeout,
                default: entry.is_default(),
                request_timeout: Nanos(entry.request_timeout),
                target: id,
                failover: None,
            }),
            load_balancer: self.budget.copy(&entry.load_balancer)?,
            ..Node::default()
        };
        let key = node.key();
        self.nodes.insert(key.clone(), node.clone());
        let failover = entry.failover.get(&target_key.subset).or_else(|| entry.failover.get("*"));
        if let Some(failover) = failover {
            let targets = self.failover_targets(&target_key, failover)?;
            if let Some(resolver) = node.resolver.as_mut().filter(|_| !targets.is_empty()) {
                let policy = failover.policy.as_ref().or_else(|| self.proxy_defaults?.failover_policy.as_ref());
                let policy = policy.map(|policy| self.budget.copy(policy)).transpose()?;
                resolver.failover = Some(ChainFailover { targets, policy, regions: Vec::new() });
            }
            self.nodes.insert(key.clone(), node);
        }
        Ok(key)
    }

    /// Returns `from` with the non-empty ones of service, subset, datacenter and peer replaced.
    fn rewrite_target(&self, from: &TargetKey, [service, subset, datacenter, peer]: [&str; 4]) -> TargetKey {
        let mut target_key = from.clone();
        if !service.is_empty() && service != target_key.service {
            (target_key.service, target_key.subset) = (service.to_owned(), String::new());
        }
        if !subset.is_empty() {
            subset.clone_into(&mut target_key.subset);
        }
        if !datacenter.is_empty() {
            datacenter.clone_into(&mut target_key.datacenter);
        }
        peer.clone_into(&mut target_key.peer);
        match (peer.is_empty(), target_key.datacenter.is_empty()) {
            (false, _) => target_key.datacenter.clear(),
            (true, true) => target_key.datacenter.clone_from(&self.request.datacenter),
            (true, false) => {}
        }
        target_key
    }

    /// Adds the failover targets and returns their IDs.
    fn failover_targets(&mut self, target_key: &TargetKey, failover: &Failover) -> Result<Vec<String>, ChainError> {
        let Failover { service, service_subset, datacenters, targets, .. } = failover;
        let rewrites: Vec<[&str; 4]> = if !datacenters.is_empty() {
            datacenters.iter().map(|datacenter| [service.as_str(), service_subset, datacenter, ""]).collect()
        } else if !targets.is_empty() {
            let to = targets.iter().map(|to| [&to.service, &to.service_subset, &to.datacenter, &to.peer]);
            to.map(|to| to.map(String::as_str)).collect()
        } else {
            vec![[service.as_str(), service_subset, "", ""]]
        };
        let (id, mut ids) = (target_key.id(), Vec::new());
        for to in rewrites {
            self.budget.charge_nodes(id.len())?;
            let next = self.rewrite_target(target_key, to);
            if next.id() != id {
                ids.push(self.resolver(next, true)?);
            }
        }
        Ok(ids)
    }

    /// Builds a target from its resolver and the service and proxy defaults.
    fn target(&mut self, target_key: &TargetKey, resolver: &ServiceResolver) -> Result<Target, ChainError> {
        let request = self.request;
        let (stored, fallback) =
            (self.entries.named(Kind::ServiceDefaults, &target_key.service), ServiceDefaults::default());
        let defaults = stored.as_deref().and_then(ServiceDefaults::of).unwrap_or(&fallback);
        let mut connect_timeout =
            if resolver.connect_timeout.0 < 1 { CONNECT_TIMEOUT } else { resolver.connect_timeout };
        if request.connect_timeout.0 > 0 && request.connect_timeout != connect_timeout {
            connect_timeout = request.connect_timeout;
            self.applied_overrides.connect_timeout = true;
        }
        let name = if target_key.peer.is_empty() { target_key.sni(&request.trust_domain) } else { String::new() };
        let subset = resolver.subsets.get(&target_key.subset).map(|subset| self.budget.copy(subset)).transpose()?;
        let mut target = Target {
            connect_timeout,
            id: target_key.id(),
            service: target_key.service.clone(),
            service_subset: target_key.subset.clone(),
            namespace: DEFAULT.into(),
            partition: DEFAULT.into(),
            datacenter: target_key.datacenter.clone(),
            peer: target_key.peer.clone(),
            subset: subset.unwrap_or_default(),
            external: !defaults.external_sni.is_empty(),
            sni: name.clone(),
            name,
            ..Target::default()
        };
        if target.external {
            target.sni = self.budget.copy(&defaults.external_sni)?;
            let defined = [
                ("redirects", resolver.redirect.is_some()),
                ("subsets", !resolver.subsets.is_empty()),
                ("failover", !resolver.failover.is_empty()),
            ];
            if let Some((what, _)) = defined.iter().find(|(_, defined)| *defined) {
                return Err(ChainError::ExternalSniConflict { service: target_key.service.clone(), setting: what });
            }
            return Ok(target);
        }
        target.mesh_gateway = self.budget.copy(&defaults.mesh_gateway)?;
        target.transparent_proxy.dialed_directly = defaults.transparent_proxy.dialed_directly;
        if let Some(proxy_defaults) = self.proxy_defaults {
            if defaults.mesh_gateway.mode.is_empty() {
                target.mesh_gateway = self.budget.copy(&proxy_defaults.mesh_gateway)?;
            }
            target.transparent_proxy.dialed_directly |= proxy_defaults.transparent_proxy.dialed_directly;
        }
        if !request.mesh_gateway.mode.is_empty() && request.mesh_gateway != target.mesh_gateway {
            target.mesh_gateway = self.budget.copy(&request.mesh_gateway)?;
            self.applied_overrides.mesh_gateway = true;
        }
        Ok(target)
    }

    fn finish(mut self, start: String) -> Result<Chain, ChainError> {
        check_cycles(&self.nodes, &start)?;
        self.flatten()?;
        self.keep_reachable(&start);
        let request = self.request;
        if self.is_routed && !is_http(&self.protocol) {
            return Err(ChainError::RoutingWithoutHttp {
                chain: request.service.clone(),
                protocol: self.protocol.clone(),
            });
        }
        if !request.protocol.is_empty() && request.protocol != self.protocol {
            self.protocol.clone_from(&request.protocol);
            self.applied_overrides.protocol = true;
        }
        // These appear once in a chain, so they are not charged.
        let stored = self.entries.named(Kind::ServiceDefaults, &request.service);
        let defaults = stored.as_deref().and_then(ServiceDefaults::of).filter(|_| self.budget.copies_settings);
        let global = self.proxy_defaults.filter(|_| self.budget.copies_settings).map(|all| &all.envoy_extensions);
        let own_extensions = defaults.map(|defaults| &defaults.envoy_extensions);
        let envoy_extensions = global.into_iter().chain(own_extensions).flatten().cloned().collect();
        let [auto_virtual_ips, manual_virtual_ips] = request.virtual_ips.clone();
        let first = self.nodes[&start].resolver.as_ref();
        let targets_requested_service = |resolved: &Resolved| self.targets[&resolved.target].service == request.service;
        Ok(Chain {
            service_name: request.service.clone(),
            namespace: DEFAULT.into(),
            partition: DEFAULT.into(),
            datacenter: request.datacenter.clone(),
            customization_hash: self.customization(),
            default: first.is_some_and(|resolved| resolved.default && targets_requested_service(resolved)),
            protocol: self.protocol,
            service_meta: defaults.map(|defaults| defaults.meta.clone()).unwrap_or_default(),
            envoy_extensions,
            start_node: start,
            nodes: self.nodes,
            targets: self.targets,
            auto_virtual_ips,
            manual_virtual_ips,
        })
    }

    /// Returns a hash of the applied overrides, so that proxies can distinguish chains of the same
    /// service.
    fn customization(&self) -> String {
        let AppliedOverrides { mesh_gateway, protocol, connect_timeout } = self.applied_overrides;
        if !mesh_gateway && !protocol && !connect_timeout {
            return String::new();
        }
        let mode = if mesh_gateway { &self.request.mesh_gateway.mode } else { "" };
        let protocol_name = if protocol { &self.request.protocol } else { "" };
        let timeout = if connect_timeout { self.request.connect_timeout } else { GoDuration::ZERO };
        let hash = blake2::Blake2b::<U4>::digest(format!("{mode}\0{protocol_name}\0{}", timeout.0));
        format!("{:08x}", u32::from_be_bytes(hash.into()))
    }

    /// Replaces each split that points to another splitter with that splitter's splits.
    fn flatten(&mut self) -> Result<(), ChainError> {
        // There are no cycles by now, so a splitter comes after all that it leads to.
        let mut flat_sizes: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        for (key, own_sizes) in std::mem::take(&mut self.splitters) {
            let splits = self.nodes.get_mut(&key).map(|node| std::mem::take(&mut node.splits)).unwrap_or_default();
            let (mut flat, mut sizes) = (Vec::with_capacity(splits.len()), Vec::new());
            for (split, size) in splits.into_iter().zip(own_sizes) {
                let Some(inner_sizes) = flat_sizes.get(&split.next_node) else {
                    flat.push(split);
                    sizes.push(size);
                    continue;
                };
                if flat.len() + inner_sizes.len() > MAX_SPLITS {
                    return Err(ChainError::TooManySplits(self.request.service.clone()));
                }
                for (inner, inner_size) in self.nodes[&split.next_node].splits.iter().zip(inner_sizes) {
                    self.budget.charge_nodes(size_of::<ChainSplit>() + inner.next_node.len())?;
                    self.budget.charge_settings(size + inner_size)?;
                    sizes.push(size + inner_size);
                    flat.push(ChainSplit {
                        definition: merged(inner.definition.as_ref(), split.definition.as_ref()),
                        weight: inner.weight.scaled_by(split.weight),
                        next_node: inner.next_node.clone(),
                    });
                }
            }
            if let Some(node) = self.nodes.get_mut(&key) {
                node.splits = flat;
            }
            flat_sizes.insert(key, sizes);
        }
        Ok(())
    }

    /// Removes the nodes that are unreachable from `start`.
    fn keep_reachable(&mut self, start: &str) {
        let (mut reached, mut todo) = (BTreeSet::new(), vec![start.to_owned()]);
        while let Some(key) = todo.pop() {
            todo.extend(self.nodes[&key].next().filter(|next| !reached.contains(*next)).cloned());
            reached.insert(key);
        }
        self.nodes.retain(|key, _| reached.contains(key));
    }
}

/// Returns the catch-all route for requests that match no other route.
fn default_route(service: &str) -> Route {
    let http = HttpMatch { path_prefix: "/".into(), ..HttpMatch::default() };
    let destination = RouteDestination {
        service: service.into(),
        namespace: DEFAULT.into(),
        partition: DEFAULT.into(),
        ..RouteDestination::default()
    };
    Route { matching: Some(RouteMatch { http: Some(http) }), destination: Some(destination) }
}

/// Rejects cycles between splitters.
fn check_cycles(nodes: &BTreeMap<String, Node>, start: &str) -> Result<(), ChainError> {
    /// Searches depth-first from the end of `path`. Nodes in `done` are known to reach no cycle.
    fn walk<'a>(
        nodes: &'a BTreeMap<String, Node>,
        path: &mut Vec<&'a str>,
        done: &mut BTreeSet<&'a str>,
    ) -> Result<(), ChainError> {
        let Some(&last) = path.last() else { return Ok(()) };
        for next in nodes[last].next() {
            let is_cycle = path.contains(&next.as_str());
            if !is_cycle && done.contains(next.as_str()) {
                continue;
            }
            path.push(next);
            if is_cycle {
                return Err(ChainError::NodeCycle(path.iter().map(ToString::to_string).collect()));
            }
            walk(nodes, path, done)?;
            path.pop();
        }
        done.insert(last);
        Ok(())
    }
    let Some((start, _)) = nodes.get_key_value(start) else { return Ok(()) };
    walk(nodes, &mut vec![start], &mut BTreeSet::new())
}

/// Returns the definition of a nested split, with the header modifiers of both splits.
fn merged(inner: Option<&Split>, outer: Option<&Split>) -> Option<Split> {
    let (Some(inner), Some(outer)) = (inner, outer) else { return inner.or(outer).cloned() };
    let mut split = inner.clone();
    split.request_headers = merge_headers(outer.request_headers.as_ref(), inner.request_headers.as_ref());
    split.response_headers = merge_headers(inner.response_headers.as_ref(), outer.response_headers.as_ref());
    Some(split)
}

/// Merges two header modifiers. The second takes precedence.
fn merge_headers(first: Option<&HeaderModifiers>, second: Option<&HeaderModifiers>) -> Option<HeaderModifiers> {
    let effective = |headers: Option<&HeaderModifiers>| headers.filter(|headers| !headers.is_noop()).cloned();
    let (Some(mut both), Some(second)) = (effective(first), effective(second)) else {
        return effective(first).or_else(|| second.cloned());
    };
    both.add.extend(second.add);
    both.set.extend(second.set);
    let removed: BTreeSet<&String> = both.remove.iter().collect();
    let new: Vec<String> = second.remove.into_iter().filter(|name| !removed.contains(name)).collect();
    both.remove.extend(new);
    Some(both)
}

/// The reason why a discovery chain does not compile.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChainError {
    /// Two services in the chain have different protocols.
    #[error(
        "discovery chain {} uses inconsistent protocols; service {} has {} which is not {}",
        go_quote(chain),
        go_quote(service),
        go_quote(protocol),
        go_quote(expected)
    )]
    InconsistentProtocols {
        /// Service whose chain is compiled.
        chain: String,
        /// Name of the service.
        service: String,
        /// Protocol of the service.
        protocol: String,
        /// Protocol of the services visited before.
        expected: String,
    },
    /// The chain has a router or splitter, but its protocol is not HTTP-based.
    #[error(
        "discovery chain {} uses a protocol {} that does not permit advanced routing or splitting behavior",
        go_quote(chain),
        go_quote(protocol)
    )]
    RoutingWithoutHttp {
        /// Service whose chain is compiled.
        chain: String,
        /// Protocol of the service.
        protocol: String,
    },
    /// The splitters in the chain of this service are nested too deeply.
    #[error("discovery chain {} has more than {MAX_DEPTH} nested splitters", go_quote(_0))]
    TooDeep(String),
    /// The chain of this service has too many splits after flattening.
    #[error("discovery chain {} has more than {MAX_SPLITS} splits", go_quote(_0))]
    TooManySplits(String),
    /// Redirects form a cycle along these target IDs.
    #[error("detected circular resolver redirect: [{}]", _0.join(" -> "))]
    RedirectCycle(Vec<String>),
    /// Splitters form a cycle along these node keys.
    #[error("detected circular reference: [{}]", _0.join(" -> "))]
    NodeCycle(Vec<String>),
    /// A target names a subset that its resolver does not define.
    #[error("service {} does not have a subset named {}", go_quote(service), go_quote(subset))]
    UnknownSubset {
        /// Name of the service.
        service: String,
        /// Name of the subset.
        subset: String,
    },
    /// A service with an external SNI has a resolver setting that cannot apply to it.
    #[error("service {} has an external SNI set; cannot define {setting} for external services", go_quote(service))]
    ExternalSniConflict {
        /// Name of the service.
        service: String,
        /// `redirects`, `subsets` or `failover`.
        setting: &'static str,
    },
    /// The chain is too large.
    #[error(transparent)]
    Exceeded(#[from] Exceeded),
}
