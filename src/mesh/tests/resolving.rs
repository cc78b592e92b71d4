//! Tests for merging central configuration into registrations.

use super::{entry, store};
use crate::resolve::{config_request, merge, resolve};
use serde_json::{Value, json};
use tribune_types::NodeService;

fn sidecar() -> NodeService {
    serde_json::from_value(json!({"Kind": "connect-proxy", "Service": "web-sidecar-proxy", "Proxy": {
        "DestinationServiceName": "web", "Config": {"own": 1},
        "Upstreams": [{"DestinationName": "db", "LocalBindPort": 1, "Config": {"connect_timeout_ms": 7}}]}}))
    .unwrap()
}

#[test]
fn central_config_fills_unset_fields() {
    let entries = store(
        [
            json!({"Kind": "proxy-defaults", "Config": {"own": 2, "central": 3}, "MeshGateway": {"Mode": "local"}}),
            json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http", "MaxInboundConnections": 9,
                "UpstreamConfig": {"Defaults": {"ConnectTimeoutMs": 100, "Limits": {"MaxConnections": 5}}}}),
            json!({"Kind": "service-defaults", "Name": "db", "Protocol": "grpc"}),
        ]
        .map(entry),
    );
    let service = sidecar();
    let (config, found) = resolve(&entries, &config_request(&service));
    assert!(found);
    let merged = merge(&config, &service);
    let own = serde_json::to_value(&merged.proxy.config).unwrap();
    assert_eq!(own, json!({"own": 1, "central": 3, "protocol": "http", "max_inbound_connections": 9}));
    assert_eq!(merged.proxy.mesh_gateway.mode, "local");
    let upstream = &merged.proxy.upstreams[0];
    let settings: Value = serde_json::to_value(&upstream.config).unwrap();
    assert_eq!(settings["connect_timeout_ms"], 7, "the registration takes precedence");
    assert_eq!(settings["protocol"], "grpc");
    assert_eq!(settings["limits"]["MaxConnections"], 5);
    assert_eq!(merged.proxy.upstreams.len(), 1, "central upstreams are added only in transparent mode");
}

#[test]
fn registration_is_unchanged_without_entries() {
    let none = store([]);
    let service = sidecar();
    let (config, found) = resolve(&none, &config_request(&service));
    assert!(!found);
    assert_eq!(merge(&config, &service), service);
}

#[test]
fn transparent_proxy_gets_centrally_configured_upstreams() {
    let entries = store(
        [
            json!({"Kind": "proxy-defaults", "Mode": "transparent"}),
            json!({"Kind": "service-defaults", "Name": "web",
                "UpstreamConfig": {"Overrides": [{"Name": "cache", "ConnectTimeoutMs": 5}]}}),
        ]
        .map(entry),
    );
    let service = sidecar();
    let merged = merge(&resolve(&entries, &config_request(&service)).0, &service);
    let names: Vec<_> =
        merged.proxy.upstreams.iter().map(|up| (up.destination_name.as_str(), up.centrally_configured)).collect();
    assert_eq!(names, [("db", false), ("cache", true)]);
}
