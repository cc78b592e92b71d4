//! Builds Envoy listeners (LDS) and their filter chains (`spec/mesh.md` 13.2, 15.3).

use crate::additions::Side;
use crate::budget::{Budget, MAX_COPIED_BYTES, heap_bytes, log_too_large};
use crate::clusters::{seconds, socket};
use crate::{additions, mesh, names, routes, rules, secrets, tokens};
use routes::Clusters;
use serde_json::{Map, Value, json};
use std::net::IpAddr;
use tribune_mesh::proxy_state::*;

/// Builds a filter or another named extension with a typed configuration under `envoy.extensions`.
pub fn named(name: &str, kind: &str, mut settings: Value) -> Value {
    settings["@type"] = format!("type.googleapis.com/envoy.extensions.{kind}").into();
    json!({ "name": name, "typed_config": settings })
}

/// Builds the terminal network filter of a listener.
struct Filters<'a> {
    state: &'a ProxyState,
    /// The `stat_prefix` of its metrics.
    prefix: &'a str,
}

impl Filters<'_> {
    /// Builds a TCP proxy filter.
    fn connections(&self, cluster: Value) -> Value {
        let mut settings =
            json!({ "stat_prefix": self.prefix, "access_log": additions::access_logs(&self.state.settings) });
        let key = if cluster.is_string() { "cluster" } else { "weighted_clusters" };
        settings[key] = cluster;
        named("envoy.filters.network.tcp_proxy", "filters.network.tcp_proxy.v3.TcpProxy", settings)
    }

    /// Builds an HTTP connection manager. `filters` run before the router, and the routes come from
    /// RDS.
    fn requests(&self, listener: &Listener, mut filters: Vec<Value>) -> Value {
        if listener.protocol == Protocol::Grpc {
            let all = json!({ "stats_for_all_methods": true });
            let bridge = "filters.http.grpc_http1_bridge.v3.Config";
            filters.insert(0, named("envoy.filters.http.grpc_stats", "filters.http.grpc_stats.v3.FilterConfig", all));
            filters.insert(0, named("envoy.filters.http.grpc_http1_bridge", bridge, json!({})));
        }
        filters.push(named("envoy.filters.http.router", "filters.http.router.v3.Router", json!({})));
        let mut settings = json!({
            "stat_prefix": self.prefix,
            "rds": { "route_config_name": route_name(listener), "config_source": secrets::ads() },
            "http_filters": filters,
            "access_log": additions::access_logs(&self.state.settings),
            "upgrade_configs": [{ "upgrade_type": "websocket" }],
        });
        if matches!(listener.protocol, Protocol::Http2 | Protocol::Grpc) {
            settings["http2_protocol_options"] = json!({});
        }
        if let Some(tracing) = additions::tracing(&self.state.settings) {
            settings["tracing"] = tracing;
        }
        if let Accept::Mesh(rules) = &listener.accept {
            mesh::read_requests(self.state, &mut settings, rules::look_at_requests(rules));
            mesh::introduce(self.state, &mut settings);
        } else if listener.name.starts_with("exposed:") {
            mesh::read_requests(self.state, &mut settings, false);
        }
        mesh::remove_forged_headers(&listener.accept, &mut settings);
        let kind = "filters.network.http_connection_manager.v3.HttpConnectionManager";
        named("envoy.filters.network.http_connection_manager", kind, settings)
    }
}

/// Returns the name of a listener's route configuration.
pub fn route_name(listener: &Listener) -> String {
    listener.name.clone()
}

/// Returns the per-route filter configuration. The RBAC rules are in the routes so that a change
/// also applies to requests on open connections.
fn on_routes(listener: &Listener) -> Value {
    let Accept::Mesh(rules) = &listener.accept else { return json!({}) };
    let kind = "type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute";
    json!({ "envoy.filters.http.rbac": { "@type": kind, "rbac": { "rules": rules::of_requests(rules) } } })
}

/// Returns the route configuration of an HTTP listener.
pub fn routes(listener: &Listener, clusters: &Clusters<'_>) -> Option<(String, Value)> {
    let name = route_name(listener);
    let value = listener
        .protocol
        .has_requests()
        .then(|| routes::configuration(&name, listener, clusters, &on_routes(listener)));
    Some((name, value?))
}

/// Returns the cluster or weighted clusters of a TCP listener, which always uses its first route.
fn destination(listener: &Listener, clusters: &Clusters<'_>) -> Option<Value> {
    let name = |key: &str| names::called(key, clusters);
    match listener.routes.first()?.splits.as_slice() {
        [] => None,
        [only] => Some(name(&only.cluster).into()),
        splits => {
            let part = |split: &Split| json!({ "name": name(&split.cluster), "weight": split.weight });
            Some(json!({ "clusters": splits.iter().map(part).collect::<Vec<_>>() }))
        }
    }
}

/// Returns the ALPN identifiers for a protocol.
fn protocols(protocol: Protocol) -> &'static [&'static str] {
    match protocol {
        Protocol::Tcp => &[],
        Protocol::Http => &["http/1.1"],
        Protocol::Http2 | Protocol::Grpc => &["h2", "http/1.1"],
    }
}

/// Builds the filter chain of a listener, including its transport socket.
fn chain(listener: &Listener, clusters: &Clusters<'_>, state: &ProxyState, datacenter: &str) -> Map<String, Value> {
    let is_public = matches!(listener.accept, Accept::Mesh(_));
    let is_exposed = listener.name.starts_with("exposed:");
    let prefix = match (is_public, is_exposed) {
        (true, _) => listener.name.clone(),
        (_, true) => listener.name.replace("exposed:", "exposed_path_filter_"),
        _ => names::prefix(listener, datacenter),
    };
    let to = Filters { state, prefix: &prefix };
    let mut filters = Vec::new();
    if listener.max_connections > 0 {
        let settings =
            json!({ "stat_prefix": "inbound_connection_limit", "max_connections": listener.max_connections });
        let kind = "filters.network.connection_limit.v3.ConnectionLimit";
        filters.push(named("envoy.filters.network.connection_limit", kind, settings));
    }
    let mut chain = Map::new();
    let protocols = protocols(listener.protocol);
    if listener.accept == Accept::SameHost {
        chain.insert("filter_chain_match".to_owned(), json!({ "source_type": "SAME_IP_OR_LOOPBACK" }));
    }
    if let Accept::Tls(tls) = &listener.accept {
        chain.insert("transport_socket".to_owned(), secrets::plain(tls, protocols));
    }
    if let Accept::Mesh(rules) = &listener.accept {
        let callers = if listener.protocol.has_requests() { Vec::new() } else { rules::callers(rules) };
        let own = listener.identity.as_ref().map(|_| listener.name.as_str());
        let mut tls = secrets::inwards(own, protocols, callers);
        mesh::bind(&mut tls, mesh::bounds(state, |tls| tls.incoming.as_ref()));
        chain.insert("transport_socket".to_owned(), tls);
        let patience = seconds(listener.handshake_timeout);
        chain.insert("transport_socket_connect_timeout".to_owned(), patience.into());
        if !listener.protocol.has_requests() {
            let settings = json!({ "stat_prefix": "connect_authz", "rules": rules::of_connections(rules) });
            filters.push(named("envoy.filters.network.rbac", "filters.network.rbac.v3.RBAC", settings));
        }
    }
    if listener.protocol.has_requests() {
        let mut of_requests = Vec::new();
        if let Accept::Mesh(rules) = &listener.accept {
            of_requests.extend(tokens::filter(rules));
            // Deny all requests until the routes, which carry the rules, have arrived.
            let nobody = json!({ "rules": {} });
            of_requests.push(named("envoy.filters.http.rbac", "filters.http.rbac.v3.RBAC", nobody));
        }
        filters.push(to.requests(listener, of_requests));
    } else if let Some(cluster) = destination(listener, clusters) {
        filters.push(to.connections(cluster));
    }
    chain.insert("filters".to_owned(), filters.into());
    chain
}

/// Builds a listener that has its own socket.
fn own(name: &str, listener: &Listener, chains: &[Map<String, Value>], filters: &[Value]) -> Value {
    let is_public = matches!(listener.accept, Accept::Mesh(_) | Accept::ByName);
    let address = match &listener.bind {
        Bind::Unix(path, mode) => json!({ "pipe": { "path": path, "mode": mode } }),
        Bind::Tcp(address) => socket(&address.ip().to_string(), address.port()),
        Bind::Redirected(_) | Bind::Names(_) | Bind::Port(_) => Value::Null,
    };
    json!({
        "name": name,
        "address": address,
        "traffic_direction": if is_public { "INBOUND" } else { "OUTBOUND" },
        "filter_chains": chains,
        "listener_filters": filters,
    })
}

/// Builds the listener filter that restores the original destination of a redirected connection.
fn original() -> Value {
    named("envoy.filters.listener.original_dst", "filters.listener.original_dst.v3.OriginalDst", json!({}))
}

/// Builds the transparent proxy's outbound listener, which selects a filter chain by original
/// destination.
fn redirected(outbound: &Outbound, chains: Vec<Map<String, Value>>, state: &ProxyState) -> Value {
    let mut value = json!({
        "name": names::listener_at(names::OUTBOUND, outbound.bind),
        "address": socket(&outbound.bind.ip().to_string(), outbound.bind.port()),
        "traffic_direction": "OUTBOUND",
        "filter_chains": [],
        "listener_filters": [original()],
    });
    // Assigned because `json!` would copy them.
    value["filter_chains"] = chains.into();
    if outbound.elsewhere {
        let to = Filters { state, prefix: "upstream.original-destination" };
        value["default_filter_chain"] = json!({ "filters": [to.connections(names::ELSEWHERE.into())] });
    }
    value
}

fn ranges(addresses: &[IpAddr]) -> Value {
    let range = |address: &IpAddr| {
        let bits = if address.is_ipv4() { 32 } else { 128 };
        json!({ "address_prefix": address.to_string(), "prefix_len": bits })
    };
    json!({ "prefix_ranges": addresses.iter().map(range).collect::<Vec<_>>() })
}

/// Builds a filter chain that denies every connection. It lets clients see that a gateway is up
/// before it has any services.
fn nobody() -> Map<String, Value> {
    let settings = json!({ "stat_prefix": "nobody", "rules": {} });
    let refuse = named("envoy.filters.network.rbac", "filters.network.rbac.v3.RBAC", settings);
    let pass = json!({ "stat_prefix": "nobody", "cluster": "nobody" });
    let pass = named("envoy.filters.network.tcp_proxy", "filters.network.tcp_proxy.v3.TcpProxy", pass);
    Map::from_iter([("filters".to_owned(), json!([refuse, pass]))])
}

/// Returns whether the access log and tracing settings in the filter chains that share a socket exceed the budget.
fn are_shared_chains_too_large(state: &ProxyState, is_shared: fn(&Bind) -> bool) -> bool {
    let settings = additions::access_logs(&state.settings).into_iter().chain(additions::tracing(&state.settings));
    let bytes: usize = settings.map(|setting| heap_bytes(&setting)).sum();
    bytes.saturating_mul(state.listeners.iter().filter(|listener| is_shared(&listener.bind)).count()) > MAX_COPIED_BYTES
}

/// Builds the listeners of a state one at a time and passes each to `emit` with its name and
/// direction. Outbound listeners are skipped once `budget` is exhausted.
pub fn listeners(
    state: &ProxyState,
    clusters: &Clusters<'_>,
    datacenter: &str,
    budget: &Budget,
    mut emit: impl FnMut(String, Side, Value),
) {
    let (mut redirected, mut by_name, mut by_port) = (Vec::new(), Vec::new(), Vec::new());
    let omits_redirected = are_shared_chains_too_large(state, |bind| matches!(bind, Bind::Redirected(_)));
    let omits_names = are_shared_chains_too_large(state, |bind| matches!(bind, Bind::Names(_)));
    let omits_ports = are_shared_chains_too_large(state, |bind| matches!(bind, Bind::Port(_)));
    for listener in &state.listeners {
        let (matched, place) = match &listener.bind {
            Bind::Redirected(addresses) if !omits_redirected => (ranges(addresses), &mut redirected),
            Bind::Names(names) if !omits_names => (json!({ "server_names": names }), &mut by_name),
            Bind::Port(port) if !omits_ports => (json!({ "destination_port": port }), &mut by_port),
            _ => continue,
        };
        let mut chain = chain(listener, clusters, state, datacenter);
        // Without a filter chain, connections to a virtual IP would be passed through.
        if matches!(listener.bind, Bind::Redirected(_)) && chain.get("filters") == Some(&json!([])) {
            chain = nobody();
        }
        // Omit a chain that has no filters.
        if chain.get("filters").is_some_and(|filters| filters.as_array().is_some_and(|filters| !filters.is_empty())) {
            chain.insert("name".to_owned(), listener.name.clone().into());
            chain.insert("filter_chain_match".to_owned(), matched);
            place.push(chain);
        }
    }
    let reads_names =
        named("envoy.filters.listener.tls_inspector", "filters.listener.tls_inspector.v3.TlsInspector", json!({}));
    for listener in state.listeners.iter().filter(|listener| matches!(listener.bind, Bind::Tcp(_) | Bind::Unix(..))) {
        let name = names::listener(listener);
        let is_public = Side::of(listener) == Side::Inbound;
        if (omits_names && listener.accept == Accept::ByName) || (omits_ports && is_public) {
            log_too_large(&name);
            continue;
        }
        if !is_public && !budget.may_build() {
            continue;
        }
        if let Some(mut own) = additions::own_listener(state, listener, protocols(listener.protocol)) {
            own["name"] = name.clone().into();
            emit(name, Side::of(listener), own);
            continue;
        }
        let value = match listener.accept {
            Accept::ByName if by_name.is_empty() => own(&name, listener, &[nobody()], &[]),
            Accept::ByName => own(&name, listener, &by_name, std::slice::from_ref(&reads_names)),
            Accept::Mesh(_) if !by_port.is_empty() => {
                let own_chain = chain(listener, clusters, state, datacenter);
                own(&name, listener, &[&by_port[..], &[own_chain]].concat(), &[original()])
            }
            _ => own(&name, listener, &[chain(listener, clusters, state, datacenter)], &[]),
        };
        emit(name, Side::of(listener), value);
    }
    if let Some(outbound) = &state.outbound {
        let name = names::listener_at(names::OUTBOUND, outbound.bind);
        if omits_redirected {
            log_too_large(&name);
        } else {
            emit(name, Side::Outbound, self::redirected(outbound, redirected, state));
        }
    }
}
