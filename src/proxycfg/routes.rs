//! Translates discovery chains into routes and clusters (`spec/mesh.md` 10, 13.4).

use crate::compute::LocalIdentity;
use crate::data_sources::{Inputs, InstancesKey, Missing};
use crate::mesh_gateway::gateways;
use crate::peers::imported;
use crate::rbac::{path, value};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tribune_mesh::chain::{self, Chain, ChainRoute, Node};
use tribune_mesh::entries::defaults::{UpstreamLimits, UpstreamSettings};
use tribune_mesh::entries::extensions::lambda_function;
use tribune_mesh::entries::parts::{HeaderModifiers, Meta, PassiveHealthCheck};
use tribune_mesh::entries::resolver::{HashPolicy, LoadBalancer};
use tribune_mesh::entries::routing::{HeaderMatch, HttpMatch, QueryMatch, RouteDestination};
use tribune_mesh::proxy_state::*;
use tribune_mesh::shape::Shaped;
use tribune_types::service::TERMINATING_GATEWAY;
use tribune_types::{CheckServiceNode, CheckStatus, GoDuration, wan};

/// Builds the routes and clusters of one upstream from its discovery chain.
pub struct RouteBuilder<'a> {
    /// Query results.
    pub inputs: &'a Inputs<'a>,
    /// The proxy's own identity.
    pub local_identity: &'a LocalIdentity,
    /// Name of the upstream, which prefixes its cluster names.
    pub name: &'a str,
    /// Discovery chain of the upstream.
    pub chain: &'a Chain,
    /// Settings of the upstream.
    pub settings: &'a UpstreamSettings,
}

/// Clusters by name.
pub type Clusters = BTreeMap<String, Arc<Cluster>>;

impl RouteBuilder<'_> {
    /// Builds the chain's routes and their clusters.
    ///
    /// # Errors
    /// Returns an error if the instances of a primary target are not known yet. Those of failover
    /// targets may be missing.
    pub fn all_routes(&self) -> Result<(Vec<Route>, Clusters), Missing> {
        self.build(self.router())
    }

    /// Builds only the chain's last route, which takes the requests that no other route matches.
    ///
    /// # Errors
    /// Returns an error if the instances of a primary target are not known yet.
    pub fn default_route(&self) -> Result<(Route, Clusters), Missing> {
        let (mut routes, clusters) = self.build(self.router().map(|all| &all[all.len().saturating_sub(1)..]))?;
        Ok((routes.pop().unwrap_or_default(), clusters))
    }

    /// Returns the routes of the chain's router, if it has one.
    fn router(&self) -> Option<&[ChainRoute]> {
        let start = self.chain.nodes.get(&self.chain.start_node);
        start.filter(|node| node.kind == "router").map(|node| &node.routes[..])
    }

    /// Builds and charges routes. If they exceed the proxy's budget, the result is one route that
    /// rejects all traffic.
    fn build(&self, router: Option<&[ChainRoute]>) -> Result<(Vec<Route>, Clusters), Missing> {
        let (service, mut clusters) = (&self.chain.service_name, Clusters::new());
        let available = self.inputs.routes.borrow().available(service);
        let Some(bytes) = self.estimate(router, available) else {
            self.inputs.routes.borrow_mut().rejected.insert(service.clone());
            return Ok((vec![Route::default()], clusters));
        };
        // Charge even if instances are missing, because the upstream then keeps its previous
        // routes.
        self.inputs.routes.borrow_mut().charge(service, bytes);
        let routes = match router {
            Some(routes) => routes.iter().map(|route| self.route(route, &mut clusters)).collect::<Result<_, _>>()?,
            None => vec![self.route_to_node(&self.chain.start_node, &mut clusters)?],
        };
        Ok((routes, clusters))
    }

    /// Estimates the memory of routes and their clusters, without endpoints. Returns `None` if it
    /// exceeds `limit`.
    fn estimate(&self, router: Option<&[ChainRoute]>, limit: usize) -> Option<usize> {
        let routes = router.into_iter().flatten().map(|route| (route.definition.heap_bytes(), &route.next_node));
        let (mut bytes, mut resolvers) = (0, BTreeSet::new());
        for (definition, key) in routes.chain(router.is_none().then_some((0, &self.chain.start_node))) {
            let Some(node) = self.chain.nodes.get(key) else { continue };
            bytes += size_of::<Route>() + definition;
            let splits = node.splits.iter().map(|split| (split.definition.heap_bytes(), &split.next_node));
            for (definition, key) in splits.chain(node.splits.is_empty().then_some((0, key))) {
                bytes += size_of::<Split>() + definition + self.name.len() + key.len();
                if resolvers.insert(key) {
                    bytes += self.chain.nodes.get(key).map_or(0, |node| self.estimate_cluster(node));
                }
                if bytes > limit {
                    return None;
                }
            }
        }
        Some(bytes)
    }

    fn estimate_cluster(&self, node: &Node) -> usize {
        let Some(resolved) = &node.resolver else { return 0 };
        let failover = resolved.failover.iter().flat_map(|failover| &failover.targets);
        let targets = std::iter::once(&resolved.target).chain(failover).filter_map(|id| self.chain.targets.get(id));
        let targets: usize = targets.map(|target| size_of::<Target>() + target.heap_bytes()).sum();
        size_of::<Cluster>() + node.load_balancer.heap_bytes() + targets
    }

    /// Builds a catch-all route to the splitter or resolver node with this key.
    fn route_to_node(&self, key: &str, clusters: &mut Clusters) -> Result<Route, Missing> {
        let Some(node) = self.chain.nodes.get(key) else { return Ok(Route::default()) };
        let mut timeout = None;
        let mut split = |node: &Node, weight: u32, headers: Headers| -> Result<Split, Missing> {
            timeout =
                timeout.or(node.resolver.as_ref().and_then(|resolved| positive_duration(resolved.request_timeout.0)));
            Ok(Split { cluster: self.cluster(node, clusters)?, weight, headers })
        };
        let splits = if node.splits.is_empty() {
            vec![split(node, 1, Headers::default())?]
        } else {
            let parts = node.splits.iter().filter_map(|part| Some((part, self.chain.nodes.get(&part.next_node)?)));
            let parts = parts.map(|(part, next)| {
                let definition = part.definition.as_ref();
                let headers = definition.map_or_else(Headers::default, |split| {
                    header_changes(split.request_headers.as_ref(), split.response_headers.as_ref())
                });
                split(next, u32::try_from(part.weight.0).unwrap_or(0), headers)
            });
            parts.collect::<Result<_, _>>()?
        };
        Ok(Route { splits, timeout, ..Route::default() })
    }

    fn route(&self, route: &ChainRoute, clusters: &mut Clusters) -> Result<Route, Missing> {
        let base = self.route_to_node(&route.next_node, clusters)?;
        let definition = route.definition.as_ref();
        let http = definition.and_then(|route| route.matching.as_ref()?.http.as_ref());
        let matches = http.map(request).unwrap_or_default();
        let Some(destination) = definition.and_then(|route| route.destination.as_ref()) else {
            return Ok(Route { matches, ..base });
        };
        Ok(Route {
            matches,
            rewrite: Some(destination.prefix_rewrite.clone()).filter(|path| !path.is_empty()),
            timeout: positive_duration(destination.request_timeout).or(base.timeout),
            idle_timeout: positive_duration(destination.idle_timeout),
            retry: retry(destination),
            headers: header_changes(destination.request_headers.as_ref(), destination.response_headers.as_ref()),
            splits: base.splits,
            ..Route::default()
        })
    }

    /// Adds the cluster for a resolver node and returns its name.
    fn cluster(&self, node: &Node, clusters: &mut Clusters) -> Result<String, Missing> {
        let Some(resolved) = &node.resolver else { return Ok(String::new()) };
        let name = match self.chain.targets.get(&resolved.target) {
            Some(target) => self.name_of(target),
            None => return Ok(String::new()),
        };
        if clusters.contains_key(&name) {
            return Ok(name);
        }
        let mut targets = Vec::new();
        let failover_ids = resolved.failover.iter().flat_map(|failover| &failover.targets);
        for (priority, id) in std::iter::once(&resolved.target).chain(failover_ids).enumerate() {
            let Some(target) = self.chain.targets.get(id) else { continue };
            match self.target(target) {
                Err(Missing::Pending) if priority == 0 => return Err(Missing::Pending),
                found => targets.push(Arc::new(found.unwrap_or_else(|_| self.target_with_instances(target, &[])))),
            }
        }
        let cluster = Cluster {
            targets,
            protocol: Protocol::from_name(&self.chain.protocol),
            connect_timeout: positive_duration(resolved.connect_timeout).unwrap_or(CONNECT_TIMEOUT),
            balance: balance(node.load_balancer.as_ref()),
            limits: limits(self.settings.limits.as_ref()),
            ejection: Some(ejection(self.settings.passive_health_check.as_ref())),
        };
        clusters.insert(name.clone(), Arc::new(cluster));
        Ok(name)
    }

    /// Returns the cluster name: `db` for the upstream itself, or with a suffix for another target,
    /// such as `db/v2.db` or `db/db.dc2`.
    fn name_of(&self, target: &chain::Target) -> String {
        let is_local = target.datacenter == self.chain.datacenter && target.peer.is_empty();
        if is_local && target.service == self.chain.service_name && target.service_subset.is_empty() {
            return self.name.to_owned();
        }
        let subset = Some(format!("{}.", target.service_subset)).filter(|subset| subset.len() > 1).unwrap_or_default();
        let location = match (is_local, target.peer.as_str()) {
            (true, _) => String::new(),
            (false, "") => format!(".{}", target.datacenter),
            (false, peer) => format!(".{peer}"),
        };
        format!("{}/{subset}{}{location}", self.name, target.service)
    }

    fn target(&self, target: &chain::Target) -> Result<Target, Missing> {
        if !target.peer.is_empty() {
            let mode = &target.mesh_gateway.mode;
            return Ok(imported(self.inputs, self.local_identity, &target.peer, &target.service, mode)?.target);
        }
        let datacenter =
            if target.datacenter == self.local_identity.datacenter { String::new() } else { target.datacenter.clone() };
        let is_remote = !datacenter.is_empty();
        let (service, filter) = (target.service.clone(), target.subset.filter.clone());
        let key = InstancesKey { service, datacenter, filter, ..InstancesKey::default() };
        // Request both inputs before returning early, so that their queries run concurrently.
        let gateways = match target.mesh_gateway.mode.as_str() {
            "local" if is_remote => Some(gateways(self.inputs, self.local_identity, &self.local_identity.datacenter)),
            "remote" if is_remote => Some(gateways(self.inputs, self.local_identity, &target.datacenter)),
            _ => None,
        };
        let instances = self.inputs.instances(key)?;
        let function = self.function(target, instances)?;
        let mut resolved = Target { function, ..self.target_with_instances(target, instances) };
        if let Some(gateways) = gateways {
            // A gateway counts as healthy only if an instance behind it is.
            let has_healthy_instance = resolved.endpoints.iter().any(|endpoint| endpoint.healthy);
            let through = |gateway: Endpoint| Endpoint { healthy: gateway.healthy && has_healthy_instance, ..gateway };
            resolved.endpoints = gateways?.into_iter().map(through).collect();
        }
        Ok(resolved)
    }

    /// Returns the Lambda function that replaces a target. For a target other than the upstream
    /// itself, its defaults are queried only if it has no instances.
    fn function(
        &self,
        target: &chain::Target,
        instances: &[CheckServiceNode],
    ) -> Result<Option<Arc<LambdaFunction>>, Missing> {
        let lambda = match instances {
            // A terminating gateway invokes the function itself.
            instances if instances.iter().any(|row| row.service.kind == TERMINATING_GATEWAY) => None,
            _ if target.service == self.chain.service_name => lambda_function(&self.chain.envoy_extensions),
            [] => lambda_function(&self.inputs.service_defaults(target.service.clone())?.envoy_extensions),
            _ => None,
        };
        Ok(lambda.map(Arc::new))
    }

    fn target_with_instances(&self, target: &chain::Target, instances: &[CheckServiceNode]) -> Target {
        let (service, datacenter) = (&target.service, &target.datacenter);
        let sni = if target.sni.is_empty() { self.local_identity.sni(service, datacenter) } else { target.sni.clone() };
        let is_remote = *datacenter != self.local_identity.datacenter;
        Target {
            name: target.id.clone(),
            peer: Some(Peer { sni, ids: vec![self.local_identity.id_of(service, datacenter)] }),
            endpoints: instances
                .iter()
                .filter_map(|row| endpoint(row, is_remote, target.subset.only_passing))
                .collect(),
            ..Target::default()
        }
    }
}

/// Default timeout for connecting to an upstream.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Converts a duration, treating zero and negative values as unset.
pub fn positive_duration(positive_duration: GoDuration) -> Option<Duration> {
    (positive_duration.0 > 0).then(|| positive_duration.to_std())
}

/// Builds an address from a host and port. Returns `None` if the port is invalid or 0.
pub fn address(host: &str, port: i64) -> Option<Address> {
    let port = u16::try_from(port).ok().filter(|port| *port > 0)?;
    Some(match host.parse::<IpAddr>() {
        Ok(ip) => Address::Tcp((ip, port).into()),
        Err(_) => Address::Host(host.to_owned(), port),
    })
}

/// Builds the endpoint for an instance. `is_remote` selects the WAN address, for instances in
/// another datacenter.
pub fn endpoint(row: &CheckServiceNode, is_remote: bool, only_passing: bool) -> Option<Endpoint> {
    let service = &row.service;
    let address = if service.socket_path.is_empty() {
        let (host, port) = wan::instance_endpoint(row, is_remote);
        address(host, port)?
    } else {
        Address::Unix(service.socket_path.clone().into())
    };
    let status = row.checks.iter().map(|check| check.known_status().unwrap_or_default()).max();
    let status = status.unwrap_or(CheckStatus::Passing);
    let weights = service.weights.unwrap_or_default();
    let (weight, healthy) = match status {
        CheckStatus::Passing => (weights.passing, true),
        CheckStatus::Warning => (weights.warning, !only_passing),
        CheckStatus::Critical => (1, false),
    };
    Some(Endpoint { address, weight: u32::try_from(weight).unwrap_or(1).max(1), healthy })
}

fn request(http: &HttpMatch) -> RequestMatch {
    let header = |header: &HeaderMatch| FieldMatch {
        name: header.name.clone(),
        value: value([&header.exact, &header.prefix, &header.suffix, "", &header.regex]),
        ignore_case: false,
        invert: header.invert,
    };
    let parameter = |parameter: &QueryMatch| FieldMatch {
        name: parameter.name.clone(),
        value: value([&parameter.exact, "", "", "", &parameter.regex]),
        ignore_case: false,
        invert: false,
    };
    RequestMatch {
        path: path(&http.path_exact, &http.path_prefix, &http.path_regex),
        ignore_case: http.case_insensitive,
        headers: http.header.iter().map(header).collect(),
        query: http.query_param.iter().map(parameter).collect(),
        methods: http.methods.clone(),
    }
}

/// Converts the header modifiers of a config entry.
pub fn header_changes(request: Option<&HeaderModifiers>, response: Option<&HeaderModifiers>) -> Headers {
    let pairs = |pairs: &Meta| pairs.iter().map(|(name, value)| (name.clone(), value.clone())).collect();
    let convert = |modifiers: Option<&HeaderModifiers>| {
        modifiers.map_or_else(HeaderChanges::default, |modifiers| HeaderChanges {
            add: pairs(&modifiers.add),
            set: pairs(&modifiers.set),
            remove: modifiers.remove.clone(),
        })
    };
    Headers { request: convert(request), response: convert(response) }
}

/// Retry conditions by their names in `service-router` entries. `envoy-ratelimited` is omitted
/// because that response never occurs here.
const RETRY_CONDITIONS: [(&str, RetryOn); 11] = [
    ("5xx", RetryOn::ServerError),
    ("gateway-error", RetryOn::GatewayError),
    ("reset", RetryOn::Reset),
    ("connect-failure", RetryOn::ConnectFailure),
    ("retriable-4xx", RetryOn::Conflict),
    ("refused-stream", RetryOn::RefusedStream),
    ("cancelled", RetryOn::Grpc(1)),
    ("deadline-exceeded", RetryOn::Grpc(4)),
    ("resource-exhausted", RetryOn::Grpc(8)),
    ("internal", RetryOn::Grpc(13)),
    ("unavailable", RetryOn::Grpc(14)),
];

/// Converts the retry settings of a route destination.
pub fn retry(destination: &RouteDestination) -> Retry {
    let named =
        RETRY_CONDITIONS.iter().filter(|(name, _)| destination.retry_on.iter().any(|configured| configured == name));
    let mut on: Vec<RetryOn> = named.map(|(_, reason)| *reason).collect();
    if destination.retry_on_connect_failure && !on.contains(&RetryOn::ConnectFailure) {
        on.push(RetryOn::ConnectFailure);
    }
    let statuses: Vec<u16> =
        destination.retry_on_status_codes.iter().filter_map(|code| u16::try_from(*code).ok()).collect();
    let has_conditions = !on.is_empty() || !statuses.is_empty();
    // Conditions without a retry count imply one retry.
    let attempts = if has_conditions { destination.num_retries.max(1) } else { destination.num_retries };
    Retry { attempts, on, statuses }
}

/// Converts the load balancer of a resolver.
pub fn balance(balancer: Option<&LoadBalancer>) -> Balance {
    let Some(balancer) = balancer else { return Balance::default() };
    match balancer.policy.as_str() {
        "random" => Balance::Random,
        "round_robin" => Balance::RoundRobin,
        "ring_hash" | "maglev" => Balance::Hash(balancer.hash_policies.iter().filter_map(hash_on).collect()),
        _ => Balance::LeastRequests,
    }
}

fn hash_on(policy: &HashPolicy) -> Option<HashOn> {
    let name = policy.field_value.clone();
    let part = match policy.field.as_str() {
        _ if policy.source_ip => HashPart::SourceAddress,
        "header" => HashPart::Header(name),
        "query_parameter" => HashPart::Query(name),
        "cookie" => {
            let new = policy.cookie_config.as_ref().filter(|cookie| cookie.session || cookie.ttl.0.0 > 0);
            HashPart::Cookie(
                name,
                new.map(|cookie| NewCookie { ttl: positive_duration(cookie.ttl.0), path: cookie.path.clone() }),
            )
        }
        _ => return None,
    };
    Some(HashOn { part, terminal: policy.terminal })
}

/// Converts the circuit breaker limits of an upstream.
pub fn limits(limits: Option<&UpstreamLimits>) -> Limits {
    let Some(limits) = limits else { return Limits::default() };
    let to_usize = |limit: Option<i64>| limit.and_then(|limit| usize::try_from(limit).ok());
    Limits {
        connections: to_usize(limits.max_connections),
        pending: to_usize(limits.max_pending_requests),
        requests: to_usize(limits.max_concurrent_requests),
    }
}

/// Converts the passive health check of an upstream into outlier detection settings.
pub fn ejection(check: Option<&PassiveHealthCheck>) -> Ejection {
    let default = Ejection::default();
    let Some(check) = check else { return default };
    Ejection {
        failures: if check.max_failures == 0 { default.failures } else { check.max_failures },
        enforcing: check.enforcing_consecutive_5xx.unwrap_or(default.enforcing),
        time: check.base_ejection_time.and_then(|base| positive_duration(base.0)).unwrap_or(default.time),
        max_percent: check.max_ejection_percent.unwrap_or(default.max_percent),
    }
}
