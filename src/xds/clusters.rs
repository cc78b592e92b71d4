//! Builds Envoy clusters (CDS) and endpoints (EDS) (`spec/mesh.md` 13.2, 19.1, 19.2).

use crate::lambda;
use crate::names;
use crate::secrets;
use serde_json::{Value, json};
use std::time::Duration;
use tribune_mesh::proxy_state::*;

/// The threshold that disables a circuit breaker. Envoy's default would be 1024.
const UNLIMITED: u32 = u32::MAX;

/// Resources by name.
pub type NamedResources = Vec<(String, Value)>;

/// Formats a duration as protobuf JSON.
pub fn seconds(time: Duration) -> String {
    format!("{}.{:09}s", time.as_secs(), time.subsec_nanos())
}

/// Builds an Envoy `Address`.
pub fn address(address: &Address) -> Value {
    match address {
        Address::Tcp(address) => socket(&address.ip().to_string(), address.port()),
        Address::Host(host, port) => socket(host, *port),
        Address::Unix(path) => json!({ "pipe": { "path": path } }),
    }
}

/// Builds an Envoy `Address` from a host and port.
pub fn socket(host: &str, port: u16) -> Value {
    json!({ "socket_address": { "address": host, "port_value": port } })
}

/// Returns the Envoy clusters for one cluster of the model, and the load assignments of those that
/// use EDS.
pub fn clusters(key: &str, cluster: &Cluster) -> (NamedResources, NamedResources) {
    let name = names::cluster(key, cluster);
    if let Some(function) = lambda::function_for(cluster) {
        let value = lambda::cluster(&name, cluster, function);
        return (vec![(name, value)], Vec::new());
    }
    let (mut clusters, mut endpoints) = (Vec::new(), Vec::new());
    let mut add = |name: String, target: &Target| {
        let (mut value, assigned) = (target_cluster(&name, cluster, target), assignment(&name, target));
        let has_names = target.endpoints.iter().any(|endpoint| matches!(endpoint.address, Address::Host(..)));
        let kind = match &target.peer {
            // EDS cannot resolve host names.
            _ if has_names => "STRICT_DNS",
            None => "STATIC",
            Some(_) => "EDS",
        };
        value["type"] = kind.into();
        if kind == "EDS" {
            value["eds_cluster_config"] = json!({ "eds_config": secrets::ads() });
            endpoints.push((name.clone(), assigned));
        } else {
            value["load_assignment"] = assigned;
        }
        clusters.push((name, value));
    };
    if let [target] = cluster.targets.as_slice() {
        add(name, target);
    } else {
        let members: Vec<String> = (0..cluster.targets.len()).map(|index| names::member(&name, index)).collect();
        for (member, target) in members.iter().zip(&cluster.targets) {
            add(member.clone(), target);
        }
        let aggregate = json!({
            "name": name,
            "alt_stat_name": name,
            "connect_timeout": seconds(cluster.connect_timeout),
            "lb_policy": "CLUSTER_PROVIDED",
            "cluster_type": {
                "name": "envoy.clusters.aggregate",
                "typed_config": {
                    "@type": "type.googleapis.com/envoy.extensions.clusters.aggregate.v3.ClusterConfig",
                    "clusters": members,
                },
            },
        });
        clusters.push((name, aggregate));
    }
    (clusters, endpoints)
}

fn target_cluster(name: &str, cluster: &Cluster, target: &Target) -> Value {
    let policy = match &cluster.balance {
        Balance::LeastRequests => "LEAST_REQUEST",
        Balance::RoundRobin => "ROUND_ROBIN",
        Balance::Random => "RANDOM",
        Balance::Hash(_) => "RING_HASH",
    };
    let threshold = |limit: Option<usize>| limit.map_or(UNLIMITED, |limit| u32::try_from(limit).unwrap_or(UNLIMITED));
    let mut value = json!({
        "name": name,
        "connect_timeout": seconds(cluster.connect_timeout),
        "lb_policy": policy,
        // Disable panic mode: healthy instances take all requests, and unhealthy ones none.
        "common_lb_config": { "healthy_panic_threshold": {} },
        "circuit_breakers": { "thresholds": [{
            "max_connections": threshold(cluster.limits.connections),
            "max_pending_requests": threshold(cluster.limits.pending),
            "max_requests": threshold(cluster.limits.requests),
        }] },
    });
    if let Some(ejection) = &cluster.ejection {
        value["outlier_detection"] = json!({
            "consecutive_5xx": ejection.failures,
            "enforcing_consecutive_5xx": ejection.enforcing,
            "base_ejection_time": seconds(ejection.time),
            "max_ejection_percent": ejection.max_percent,
        });
    }
    if let Some(peer) = &target.peer {
        value["alt_stat_name"] = name.into();
        value["transport_socket"] = secrets::upstream_mtls(peer);
    } else if let Some(tls) = &target.tls {
        value["transport_socket"] = secrets::external_service_tls(tls, &target.endpoints);
    }
    if matches!(cluster.protocol, Protocol::Http2 | Protocol::Grpc) {
        // The local application gets the protocol that its caller used.
        let protocol_field =
            if target.peer.is_some() { "explicit_http_config" } else { "use_downstream_protocol_config" };
        enable_http2(&mut value, protocol_field);
    }
    value
}

/// Enables HTTP/2 on a cluster. `protocol_field` is the field of `HttpProtocolOptions` that selects
/// the protocol.
pub fn enable_http2(cluster: &mut Value, protocol_field: &str) {
    let name = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions";
    let options =
        json!({ "@type": format!("type.googleapis.com/{name}"), protocol_field: { "http2_protocol_options": {} } });
    cluster["typed_extension_protocol_options"] = json!({ name: options });
}

/// Builds a cluster with a single endpoint that is not part of the model. `kind` is its discovery
/// type.
pub fn single_endpoint(name: &str, kind: &str, connect_timeout: Duration, host_port: (&str, u16)) -> Value {
    let endpoint = json!({ "endpoint": { "address": socket(host_port.0, host_port.1) } });
    json!({
        "name": name,
        "type": kind,
        "connect_timeout": seconds(connect_timeout),
        "load_assignment": { "cluster_name": name, "endpoints": [{ "lb_endpoints": [endpoint] }] },
    })
}

/// Builds the load assignment of a target. The overprovisioning factor lets one healthy endpoint
/// take all traffic. By default, Envoy would start to fail over once about a third of them is
/// unhealthy.
fn assignment(name: &str, target: &Target) -> Value {
    let endpoint = |endpoint: &Endpoint| {
        json!({
            "endpoint": { "address": address(&endpoint.address) },
            "health_status": if endpoint.healthy { "HEALTHY" } else { "UNHEALTHY" },
            "load_balancing_weight": endpoint.weight,
        })
    };
    let endpoints: Vec<Value> = target.endpoints.iter().map(endpoint).collect();
    let weights: u64 = target.endpoints.iter().map(|endpoint| u64::from(endpoint.weight)).sum();
    json!({
        "cluster_name": name,
        "endpoints": [{ "lb_endpoints": endpoints }],
        "policy": { "overprovisioning_factor": (weights * 100).clamp(140, u32::MAX.into()) },
    })
}

/// Builds the passthrough cluster, which forwards connections to their original destination.
pub fn original_destination() -> (String, Value) {
    let value = json!({
        "name": names::ORIGINAL_DESTINATION,
        "type": "ORIGINAL_DST",
        "lb_policy": "CLUSTER_PROVIDED",
        "connect_timeout": "5s",
    });
    (names::ORIGINAL_DESTINATION.to_owned(), value)
}
