//! Builds Envoy listeners (LDS) and their filter chains (`spec/mesh.md` 13.2, 15.3).

use crate::budget::{Budget, MAX_COPIED_BYTES, heap_bytes, log_too_large};
use crate::clusters::{seconds, socket};
use crate::extensions::Direction;
use crate::{extensions, jwt_authn, mesh, names, rbac, routes, secrets};
use routes::Clusters;
use serde_json::{Map, Value, json};
use std::net::IpAddr;
use tribune_mesh::proxy_state::*;

/// Builds a filter or another named extension with a typed configuration under `envoy.extensions`.
pub fn typed_extension(name: &str, kind: &str, mut settings: Value) -> Value {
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
    fn tcp_proxy(&self, cluster: Value) -> Value {
        let mut settings =
            json!({ "stat_prefix": self.prefix, "access_log": extensions::access_logs(&self.state.settings) });
        let key = if cluster.is_string() { "cluster" } else { "weighted_clusters" };
        settings[key] = cluster;
        typed_extension("envoy.filters.network.tcp_proxy", "filters.network.tcp_proxy.v3.TcpProxy", settings)
    }

    /// Builds an HTTP connection manager. `filters` run before the router, and the routes come from
    /// RDS.
    fn http_connection_manager(&self, listener: &Listener, mut filters: Vec<Value>) -> Value {
        if listener.protocol == Protocol::Grpc {
            let all = json!({ "stats_for_all_methods": true });
            let bridge = "filters.http.grpc_http1_bridge.v3.Config";
            filters.insert(
                0,
                typed_extension("envoy.filters.http.grpc_stats", "filters.http.grpc_stats.v3.FilterConfig", all),
            );
            filters.insert(0, typed_extension("envoy.filters.http.grpc_http1_bridge", bridge, json!({})));
        }
        filters.push(typed_extension("envoy.filters.http.router", "filters.http.router.v3.Router", json!({})));
        let mut settings = json!({
            "stat_prefix": self.prefix,
            "rds": { "route_config_name": route_name(listener), "config_source": secrets::ads() },
            "http_filters": filters,
            "access_log": extensions::access_logs(&self.state.settings),
            "upgrade_configs": [{ "upgrade_type": "websocket" }],
        });
        if matches!(listener.protocol, Protocol::Http2 | Protocol::Grpc) {
            settings["http2_protocol_options"] = json!({});
        }
        if let Some(tracing) = extensions::tracing(&self.state.settings) {
            settings["tracing"] = tracing;
        }
        if let Accept::Mesh(rules) = &listener.accept {
            mesh::configure_normalization(self.state, &mut settings, rbac::has_l7_rules(rules));
            mesh::configure_xfcc(self.state, &mut settings);
        } else if listener.name.starts_with("exposed:") {
            mesh::configure_normalization(self.state, &mut settings, false);
        }
        mesh::remove_forged_headers(&listener.accept, &mut settings);
        let kind = "filters.network.http_connection_manager.v3.HttpConnectionManager";
        typed_extension("envoy.filters.network.http_connection_manager", kind, settings)
    }
}

/// Returns the name of a listener's route configuration.
pub fn route_name(listener: &Listener) -> String {
    listener.name.clone()
}

/// Returns the per-route filter configuration. The RBAC rules are in the routes so that a change
/// also applies to requests on open connections.
fn per_route_config(listener: &Listener) -> Value {
    let Accept::Mesh(rules) = &listener.accept else { return json!({}) };
    let kind = "type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute";
    json!({ "envoy.filters.http.rbac": { "@type": kind, "rbac": { "rules": rbac::for_requests(rules) } } })
}

/// Returns the route configuration of an HTTP listener.
pub fn routes(listener: &Listener, clusters: &Clusters<'_>) -> Option<(String, Value)> {
    let name = route_name(listener);
    let value = listener
        .protocol
        .is_http()
        .then(|| routes::configuration(&name, listener, clusters, &per_route_config(listener)));
    Some((name, value?))
}

/// Returns the cluster or weighted clusters of a TCP listener, which always uses its first route.
fn destination(listener: &Listener, clusters: &Clusters<'_>) -> Option<Value> {
    let name = |key: &str| names::cluster_by_key(key, clusters);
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
    let builder = Filters { state, prefix: &prefix };
    let mut filters = Vec::new();
    if listener.max_connections > 0 {
        let settings =
            json!({ "stat_prefix": "inbound_connection_limit", "max_connections": listener.max_connections });
        let kind = "filters.network.connection_limit.v3.ConnectionLimit";
        filters.push(typed_extension("envoy.filters.network.connection_limit", kind, settings));
    }
    let mut chain = Map::new();
    let protocols = protocols(listener.protocol);
    if listener.accept == Accept::SameHost {
        chain.insert("filter_chain_match".to_owned(), json!({ "source_type": "SAME_IP_OR_LOOPBACK" }));
    }
    if let Accept::Tls(tls) = &listener.accept {
        chain.insert("transport_socket".to_owned(), secrets::downstream_tls(tls, protocols));
    }
    if let Accept::Mesh(rules) = &listener.accept {
        let callers = if listener.protocol.is_http() { Vec::new() } else { rbac::callers(rules) };
        let identity_name = listener.identity.as_ref().map(|_| listener.name.as_str());
        let mut tls = secrets::downstream_mtls(identity_name, protocols, callers);
        mesh::apply_tls_bounds(&mut tls, mesh::bounds(state, |tls| tls.incoming.as_ref()));
        chain.insert("transport_socket".to_owned(), tls);
        let handshake_timeout = seconds(listener.handshake_timeout);
        chain.insert("transport_socket_connect_timeout".to_owned(), handshake_timeout.into());
        if !listener.protocol.is_http() {
            let settings = json!({ "stat_prefix": "connect_authz", "rules": rbac::for_connections(rules) });
            filters.push(typed_extension("envoy.filters.network.rbac", "filters.network.rbac.v3.RBAC", settings));
        }
    }
    if listener.protocol.is_http() {
        let mut http_filters = Vec::new();
        if let Accept::Mesh(rules) = &listener.accept {
            http_filters.extend(jwt_authn::filter(rules));
            // Deny all requests until the routes, which carry the rules, have arrived.
            let deny_all = json!({ "rules": {} });
            http_filters.push(typed_extension("envoy.filters.http.rbac", "filters.http.rbac.v3.RBAC", deny_all));
        }
        filters.push(builder.http_connection_manager(listener, http_filters));
    } else if let Some(cluster) = destination(listener, clusters) {
        filters.push(builder.tcp_proxy(cluster));
    }
    chain.insert("filters".to_owned(), filters.into());
    chain
}

/// Builds a listener that has its own socket.
fn bound_listener(name: &str, listener: &Listener, chains: &[Map<String, Value>], filters: &[Value]) -> Value {
    let is_public = matches!(listener.accept, Accept::Mesh(_) | Accept::BySni);
    let address = match &listener.bind {
        Bind::Unix(path, mode) => json!({ "pipe": { "path": path, "mode": mode } }),
        Bind::Tcp(address) => socket(&address.ip().to_string(), address.port()),
        Bind::Redirected(_) | Bind::Sni(_) | Bind::Port(_) => Value::Null,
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
fn original_dst_filter() -> Value {
    typed_extension("envoy.filters.listener.original_dst", "filters.listener.original_dst.v3.OriginalDst", json!({}))
}

/// Builds the transparent proxy's outbound listener, which selects a filter chain by original
/// destination.
fn outbound_listener(outbound: &Outbound, chains: Vec<Map<String, Value>>, state: &ProxyState) -> Value {
    let mut value = json!({
        "name": names::listener_at(names::OUTBOUND, outbound.bind),
        "address": socket(&outbound.bind.ip().to_string(), outbound.bind.port()),
        "traffic_direction": "OUTBOUND",
        "filter_chains": [],
        "listener_filters": [original_dst_filter()],
    });
    // Assigned because `json!` would copy them.
    value["filter_chains"] = chains.into();
    if outbound.passthrough {
        let builder = Filters { state, prefix: "upstream.original-destination" };
        value["default_filter_chain"] = json!({ "filters": [builder.tcp_proxy(names::ORIGINAL_DESTINATION.into())] });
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
fn deny_all_chain() -> Map<String, Value> {
    let settings = json!({ "stat_prefix": "nobody", "rules": {} });
    let deny = typed_extension("envoy.filters.network.rbac", "filters.network.rbac.v3.RBAC", settings);
    let pass = json!({ "stat_prefix": "nobody", "cluster": "nobody" });
    let pass = typed_extension("envoy.filters.network.tcp_proxy", "filters.network.tcp_proxy.v3.TcpProxy", pass);
    Map::from_iter([("filters".to_owned(), json!([deny, pass]))])
}

/// Returns whether the access log and tracing settings in the filter chains that share a socket
/// exceed the budget.
fn are_shared_chains_too_large(state: &ProxyState, is_shared: fn(&Bind) -> bool) -> bool {
    let settings = extensions::access_logs(&state.settings).into_iter().chain(extensions::tracing(&state.settings));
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
    mut emit: impl FnMut(String, Direction, Value),
) {
    let (mut by_address, mut by_name, mut by_port) = (Vec::new(), Vec::new(), Vec::new());
    let omits_redirected = are_shared_chains_too_large(state, |bind| matches!(bind, Bind::Redirected(_)));
    let omits_names = are_shared_chains_too_large(state, |bind| matches!(bind, Bind::Sni(_)));
    let omits_ports = are_shared_chains_too_large(state, |bind| matches!(bind, Bind::Port(_)));
    for listener in &state.listeners {
        let (matched, group) = match &listener.bind {
            Bind::Redirected(addresses) if !omits_redirected => (ranges(addresses), &mut by_address),
            Bind::Sni(names) if !omits_names => (json!({ "server_names": names }), &mut by_name),
            Bind::Port(port) if !omits_ports => (json!({ "destination_port": port }), &mut by_port),
            _ => continue,
        };
        let mut chain = chain(listener, clusters, state, datacenter);
        // Without a filter chain, connections to a virtual IP would be passed through.
        if matches!(listener.bind, Bind::Redirected(_)) && chain.get("filters") == Some(&json!([])) {
            chain = deny_all_chain();
        }
        // Omit a chain that has no filters.
        if chain.get("filters").is_some_and(|filters| filters.as_array().is_some_and(|filters| !filters.is_empty())) {
            chain.insert("name".to_owned(), listener.name.clone().into());
            chain.insert("filter_chain_match".to_owned(), matched);
            group.push(chain);
        }
    }
    let tls_inspector = typed_extension(
        "envoy.filters.listener.tls_inspector",
        "filters.listener.tls_inspector.v3.TlsInspector",
        json!({}),
    );
    for listener in state.listeners.iter().filter(|listener| matches!(listener.bind, Bind::Tcp(_) | Bind::Unix(..))) {
        let name = names::listener(listener);
        let is_public = Direction::for_listener(listener) == Direction::Inbound;
        if (omits_names && listener.accept == Accept::BySni) || (omits_ports && is_public) {
            log_too_large(&name);
            continue;
        }
        if !is_public && !budget.may_build() {
            continue;
        }
        if let Some(mut custom) = extensions::listener_override(state, listener, protocols(listener.protocol)) {
            custom["name"] = name.clone().into();
            emit(name, Direction::for_listener(listener), custom);
            continue;
        }
        let value = match listener.accept {
            Accept::BySni if by_name.is_empty() => bound_listener(&name, listener, &[deny_all_chain()], &[]),
            Accept::BySni => bound_listener(&name, listener, &by_name, std::slice::from_ref(&tls_inspector)),
            Accept::Mesh(_) if !by_port.is_empty() => {
                let own_chain = chain(listener, clusters, state, datacenter);
                bound_listener(&name, listener, &[&by_port[..], &[own_chain]].concat(), &[original_dst_filter()])
            }
            _ => bound_listener(&name, listener, &[chain(listener, clusters, state, datacenter)], &[]),
        };
        emit(name, Direction::for_listener(listener), value);
    }
    if let Some(outbound) = &state.outbound {
        let name = names::listener_at(names::OUTBOUND, outbound.bind);
        if omits_redirected {
            log_too_large(&name);
        } else {
            emit(name, Direction::Outbound, self::outbound_listener(outbound, by_address, state));
        }
    }
}
