//! Proxy configuration for API gateways. Their routes and certificates are separate config entries,
//! which the leader binds to listeners (`spec/mesh.md` 2.11, 14).

use crate::compute::{LocalIdentity, Parts, StateBuilder, identity, merged_registration};
use crate::data_sources::{Inputs, Missing};
use crate::gateway::{listen_addresses, listener, name_at, public};
use crate::routes::{Clusters, RouteBuilder, header_changes, positive_duration, retry};
use crate::upstream::chain_key;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use tribune_mesh::Kind;
use tribune_mesh::api_gateways::covers;
use tribune_mesh::entries::api_gateway::*;
use tribune_mesh::entries::defaults::UpstreamSettings;
use tribune_mesh::entries::parts::HeaderModifiers;
use tribune_mesh::entries::routing::RouteDestination;
use tribune_mesh::entries::{
    ApiGateway, BoundApiGateway, FileSystemCertificate, HttpRoute, InlineCertificate, TcpRoute,
};
use tribune_mesh::proxy_state::{self as model, *};
use tribune_types::NodeService;

/// The total to which the weights of a rule's services are scaled.
const TOTAL_WEIGHT: f64 = 1e8;

/// Computes the configuration of an API gateway.
pub fn compute(inputs: &Inputs<'_>, gateway: &NodeService, before: &ProxyState) -> Option<ProxyState> {
    let name = &gateway.service;
    // Request all inputs before returning early, so that their queries run concurrently.
    let (merged, identity) = (merged_registration(inputs, gateway), identity(inputs, name, inputs.leaf(name.clone())));
    let entry = inputs.typed_entry(Kind::ApiGateway, name, ApiGateway::of);
    let bound = inputs.typed_entry(Kind::BoundApiGateway, name, BoundApiGateway::of);
    let (merged, (identity, local_identity), entry, bound) = (merged.ok()?, identity.ok()?, entry.ok()?, bound.ok()?);
    let (mut state, bind_addresses) = (StateBuilder::new(before), listen_addresses(&merged));
    let ports: BTreeSet<i64> = entry.listeners.iter().map(|port| port.port).collect();
    for port in &ports {
        // Listeners on the same port share their hostname and protocol.
        let port_listeners: Vec<&ApiListener> =
            entry.listeners.iter().filter(|listener| listener.port == *port).collect();
        state.add(&port.to_string(), port_parts(inputs, &local_identity, &port_listeners, bound, &bind_addresses));
    }
    let health_addresses: Vec<SocketAddr> =
        bind_addresses.iter().filter(|address| !ports.contains(&i64::from(address.port()))).copied().collect();
    state.add("", Ok(public(&health_addresses, &Accept::Plain, Protocol::Http)));
    Some(state.into_proxy_state(Some(identity), &merged))
}

/// Builds the listeners and clusters for one port from its bound routes.
fn port_parts(
    inputs: &Inputs<'_>,
    local_identity: &LocalIdentity,
    listeners: &[&ApiListener],
    bound: &BoundApiGateway,
    bind_addresses: &[SocketAddr],
) -> Result<Parts, Missing> {
    let Some(first) = listeners.first() else { return Ok(Parts::default()) };
    let Ok(number @ 1..) = u16::try_from(first.port) else { return Ok(Parts::default()) };
    let protocol = Protocol::from_name(&first.protocol);
    let is_here = |bound: &&BoundListener| listeners.iter().any(|listener| listener.name == bound.name);
    let bound: Vec<&BoundListener> = bound.listeners.iter().filter(is_here).collect();
    let mut parts = Parts::default();
    let mut routes = Vec::new();
    for route in bound.iter().flat_map(|bound| &bound.routes) {
        let builder = PortRouteBuilder { inputs, local_identity, port: first.port, protocol: &first.protocol };
        let built_routes = match route.kind.as_str() {
            "tcp-route" => builder.tcp(&route.name, &mut parts.clusters),
            _ => builder.http(&route.name, &first.hostname, &mut parts.clusters),
        };
        match built_routes {
            Err(Missing::Unavailable) => {}
            built_routes => routes.extend(built_routes?),
        }
    }
    routes.sort_by_key(|route| std::cmp::Reverse(specificity(&route.matches)));
    let accept = accept(inputs, listeners, &bound)?;
    let addresses: BTreeSet<SocketAddr> = bind_addresses.iter().map(|address| (address.ip(), number).into()).collect();
    for (at, address) in addresses.into_iter().enumerate() {
        let listener =
            listener(name_at(&first.port.to_string(), at, address), Bind::Tcp(address), accept.clone(), protocol);
        parts.listeners.push(Listener { routes: routes.clone(), ..listener });
    }
    Ok(parts)
}

/// Returns the TLS mode of a port. A listener that references certificates uses TLS even while none
/// is bound.
fn accept(inputs: &Inputs<'_>, listeners: &[&ApiListener], bound: &[&BoundListener]) -> Result<Accept, Missing> {
    let Some(tls_listener) = listeners.iter().find(|listener| !listener.tls.certificates.is_empty()) else {
        return Ok(Accept::Plain);
    };
    let mut certificates = Vec::new();
    for Reference { kind, name, .. } in bound.iter().flat_map(|bound| &bound.certificates) {
        let pair = if kind == Kind::FileSystemCertificate.name() {
            let files = inputs.typed_entry(Kind::FileSystemCertificate, name, FileSystemCertificate::of)?;
            KeyPair { chain: Pem::File((&files.certificate).into()), key: Pem::File((&files.private_key).into()) }
        } else {
            let inline = inputs.typed_entry(Kind::InlineCertificate, name, InlineCertificate::of)?;
            KeyPair { chain: Pem::Text(inline.certificate.clone()), key: Pem::Text(inline.private_key.clone()) }
        };
        let certificate = Certificate::Pem(pair);
        if !certificates.contains(&certificate) {
            certificates.push(certificate);
        }
    }
    let ApiTls { min_version, max_version, cipher_suites, .. } = &tls_listener.tls;
    Ok(Accept::Tls(Arc::new(ServerTls {
        certificates,
        min_version: min_version.clone(),
        max_version: max_version.clone(),
        ciphers: cipher_suites.clone(),
    })))
}

/// Builds the routes of one port.
struct PortRouteBuilder<'a> {
    inputs: &'a Inputs<'a>,
    local_identity: &'a LocalIdentity,
    port: i64,
    protocol: &'a str,
}

/// Returns the precedence of a match, as in the Kubernetes Gateway API: longer path, then more
/// headers, then more query parameters.
fn specificity(matches: &model::RequestMatch) -> (usize, usize, usize) {
    let path = match &matches.path {
        model::PathMatch::Any => 0,
        model::PathMatch::Exact(text) | model::PathMatch::Prefix(text) | model::PathMatch::Regex(text) => text.len(),
    };
    (path, matches.headers.len(), matches.query.len())
}

impl PortRouteBuilder<'_> {
    /// Builds the route to a service from its splitter and resolver. Routers apply only to callers
    /// in the mesh.
    fn service(&self, name: &str, clusters: &mut Clusters) -> Result<Route, Missing> {
        let settings = UpstreamSettings { protocol: self.protocol.to_owned(), ..UpstreamSettings::default() };
        let chain = self.inputs.chain(chain_key(name, "", &settings))?;
        let cluster = format!("{}/{name}", self.port);
        let builder = RouteBuilder {
            inputs: self.inputs,
            local_identity: self.local_identity,
            name: &cluster,
            chain,
            settings: &settings,
        };
        let (route, service_clusters) = builder.default_route()?;
        clusters.extend(service_clusters);
        Ok(route)
    }

    fn tcp(&self, name: &str, clusters: &mut Clusters) -> Result<Vec<Route>, Missing> {
        let entry = self.inputs.typed_entry(Kind::TcpRoute, name, TcpRoute::of)?;
        entry.services.iter().take(1).map(|service| self.service(&service.name, clusters)).collect()
    }

    fn http(&self, name: &str, host: &str, clusters: &mut Clusters) -> Result<Vec<Route>, Missing> {
        let entry = self.inputs.typed_entry(Kind::HttpRoute, name, HttpRoute::of)?;
        let hosts: Vec<String> = match (host, &entry.hostnames[..]) {
            ("", names) => names.iter().map(|name| name.to_lowercase()).collect(),
            (host, []) => vec![host.to_lowercase()],
            (host, names) => names.iter().filter(|name| covers(host, name)).map(|name| name.to_lowercase()).collect(),
        };
        if hosts.is_empty() && !(host.is_empty() && entry.hostnames.is_empty()) {
            return Ok(Vec::new());
        }
        let mut routes = Vec::new();
        for rule in &entry.rules {
            let route = Route { hosts: hosts.clone(), ..self.rule(rule, clusters)? };
            let all = [model::RequestMatch::default()];
            let matches: Vec<_> = rule.matches.iter().map(request).collect();
            let matches = if matches.is_empty() { &all[..] } else { &matches };
            routes.extend(matches.iter().map(|matches| Route { matches: matches.clone(), ..route.clone() }));
        }
        Ok(routes)
    }

    fn rule(&self, rule: &HttpRule, clusters: &mut Clusters) -> Result<Route, Missing> {
        let weight = |service: &HttpService| service.weight.max(1) as f64;
        let total_weight: f64 = rule.services.iter().map(weight).sum();
        let (mut splits, mut timeout) = (Vec::new(), None);
        for service in &rule.services {
            let service_route = self.service(&service.name, clusters)?;
            timeout = timeout.or(service_route.timeout);
            let split_total: f64 = service_route.splits.iter().map(|split| f64::from(split.weight)).sum();
            let service_headers = headers(&service.filters.headers, &service.response_filters.headers);
            for mut split in service_route.splits {
                let part = weight(service) / total_weight * f64::from(split.weight) / split_total.max(1.0);
                split.weight = (part * TOTAL_WEIGHT).round() as u32;
                split.headers.request.extend(&service_headers.request);
                split.headers.response.extend(&service_headers.response);
                splits.push(split);
            }
        }
        // If there is only one service, its filters apply wherever the rule has none.
        let only = rule.services.first().filter(|_| rule.services.len() == 1).map(|service| &service.filters);
        let filters = &rule.filters;
        let rewrite = filters.url_rewrite.as_ref().or(only.and_then(|only| only.url_rewrite.as_ref()));
        let times = filters.timeout_filter.as_ref().or(only.and_then(|only| only.timeout_filter.as_ref()));
        let retry_filter = filters.retry_filter.as_ref().or(only.and_then(|only| only.retry_filter.as_ref()));
        let retry_filter = retry_filter.map(|retry_filter| RouteDestination {
            num_retries: retry_filter.num_retries,
            retry_on: retry_filter.retry_on.clone(),
            retry_on_status_codes: retry_filter.retry_on_status_codes.clone(),
            retry_on_connect_failure: retry_filter.retry_on_connect_failure,
            ..RouteDestination::default()
        });
        Ok(Route {
            splits,
            rewrite: rewrite.map(|rewrite| rewrite.path.clone()).filter(|path| !path.is_empty()),
            timeout: times.and_then(|times| positive_duration(times.request_timeout.0)).or(timeout),
            idle_timeout: times.and_then(|times| positive_duration(times.idle_timeout.0)),
            retry: retry_filter.as_ref().map(retry).unwrap_or_default(),
            headers: headers(&filters.headers, &rule.response_filters.headers),
            ..Route::default()
        })
    }
}

/// Combines header filters in order.
fn headers(request: &[HeaderFilter], response: &[HeaderFilter]) -> Headers {
    let all = |filters: &[HeaderFilter]| {
        let mut all = HeaderChanges::default();
        for HeaderFilter { add, remove, set } in filters {
            let modifiers = HeaderModifiers { add: add.clone(), remove: remove.clone(), set: set.clone() };
            all.extend(&header_changes(Some(&modifiers), None).request);
        }
        all
    };
    Headers { request: all(request), response: all(response) }
}

fn field(condition: &StringMatch) -> FieldMatch {
    let text = condition.value.clone();
    let value = match condition.kind.as_str() {
        "exact" => ValueMatch::Exact(text),
        "prefix" => ValueMatch::Prefix(text),
        "suffix" => ValueMatch::Suffix(text),
        "regex" => ValueMatch::Regex(text),
        _ => ValueMatch::Present,
    };
    FieldMatch { name: condition.name.clone(), value, ignore_case: false, invert: false }
}

fn request(condition: &tribune_mesh::entries::api_gateway::RequestMatch) -> model::RequestMatch {
    let text = condition.path.value.clone();
    model::RequestMatch {
        path: match condition.path.kind.as_str() {
            "exact" => model::PathMatch::Exact(text),
            "prefix" => model::PathMatch::Prefix(text),
            "regex" => model::PathMatch::Regex(text),
            _ => model::PathMatch::Any,
        },
        headers: condition.headers.iter().map(field).collect(),
        query: condition.query.iter().map(field).collect(),
        methods: Some(condition.method.clone()).filter(|method| !method.is_empty()).into_iter().collect(),
        ignore_case: false,
    }
}
