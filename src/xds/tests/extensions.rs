//! Tests for which proxies and listeners get an Envoy extension, and what happens when a required
//! one fails.

use super::{listener, with_upstreams};
use crate::{Kind, Resources, Translator};
use serde_json::{Value, json};
use std::sync::Arc;
use tribune_mesh::proxy_state::*;
use tribune_types::service::{API_GATEWAY, CONNECT_PROXY, GATEWAYS};

/// Returns a proxy with a listener for `db`. A sidecar also has a public listener.
fn proxy(kind: &str, protocol: Protocol) -> ProxyState {
    let mut state = ProxyState { kind: kind.to_owned(), ..with_upstreams(&["db"], protocol) };
    if kind == CONNECT_PROXY {
        let accept = Accept::Mesh(Arc::new(Rules { rules: Vec::new(), default: Action::Allow }));
        let public = Listener::clone(&listener("public_listener", 21000, "db", protocol));
        state.listeners.push(Arc::new(Listener { accept, ..public }));
    }
    state
}

fn translate(mut state: ProxyState, name: &str, required: bool, arguments: &Value) -> Resources {
    let extension = json!({ "Name": format!("builtin/{name}"), "Required": required, "Arguments": arguments });
    Arc::make_mut(&mut state.settings).envoy_extensions = vec![extension];
    Translator::new("dc1").translate(&state)
}

/// Counts the occurrences of a string in all resources of a kind.
fn count(resources: &Resources, kind: Kind, needle: &str) -> usize {
    let windows = resources.by_kind(kind).values().flat_map(|resource| resource.body.windows(needle.len()));
    windows.filter(|window| *window == needle.as_bytes()).count()
}

fn ext_authz(proxy_type: &str) -> Value {
    json!({ "ProxyType": proxy_type, "Config": { "GrpcService": { "Target": { "URI": "127.0.0.1:1" } } } })
}

fn lua(proxy_type: &str, direction: &str) -> Value {
    json!({ "ProxyType": proxy_type, "Listener": direction, "Script": "-- script" })
}

#[test]
fn extension_applies_to_its_proxy_type_only() {
    for (proxy_type, target) in [("", CONNECT_PROXY), (CONNECT_PROXY, CONNECT_PROXY), (API_GATEWAY, API_GATEWAY)] {
        for kind in GATEWAYS.into_iter().chain([CONNECT_PROXY]) {
            for (name, arguments, protocol, marker) in [
                ("lua", lua(proxy_type, "inbound"), Protocol::Http, "-- script"),
                ("lua", lua(proxy_type, "outbound"), Protocol::Http, "-- script"),
                ("ext-authz", ext_authz(proxy_type), Protocol::Http, "local_ext_authz"),
                ("ext-authz", ext_authz(proxy_type), Protocol::Tcp, "local_ext_authz"),
            ] {
                let resources = translate(proxy(kind, protocol), name, true, &arguments);
                assert_eq!(
                    count(&resources, Kind::Listener, marker),
                    usize::from(kind == target),
                    "{kind} {arguments}"
                );
            }
        }
    }
}

#[test]
fn required_extension_that_cannot_be_applied_removes_the_listener() {
    for (name, arguments, remaining) in [
        ("fault-injection", json!({}), 0),
        ("lua", lua(CONNECT_PROXY, "inbound"), 1),
        ("lua", lua(CONNECT_PROXY, "outbound"), 2),
        ("ext-authz", json!({ "Config": { "GrpcService": { "Target": { "Service": { "Name": "absent" } } } } }), 1),
    ] {
        let listeners = |required| {
            translate(proxy(CONNECT_PROXY, Protocol::Tcp), name, required, &arguments).by_kind(Kind::Listener).len()
        };
        assert_eq!((listeners(true), listeners(false)), (remaining, 2), "{name} {arguments}");
    }
}

#[test]
fn required_extension_that_fails_empties_routes_and_endpoints() {
    for (resource_type, kind, marker) in
        [("route", Kind::Routes, "db.default"), ("cluster-load-assignment", Kind::Endpoints, "10.0.0.1")]
    {
        let filter = json!({ "ResourceType": resource_type, "TrafficDirection": "outbound" });
        let patch = json!({ "ResourceFilter": filter, "Op": "add", "Path": "/no_such_field", "Value": 1 });
        let [optional, required] = [false, true].map(|required| {
            let state = with_upstreams(&["db"], Protocol::Http);
            translate(state, "property-override", required, &json!({ "Patches": [patch] }))
        });
        assert!(required.by_kind(kind).keys().eq(optional.by_kind(kind).keys()), "{resource_type}");
        assert!(count(&optional, kind, marker) > 0 && count(&required, kind, marker) == 0, "{resource_type}");
    }
}

#[test]
fn upgrade_with_its_own_filters_gets_the_extension() {
    let filters = json!([{ "name": "envoy.filters.http.router" }]);
    let manager = json!({
        "@type": "type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager",
        "http_filters": filters,
        "upgrade_configs": [{ "upgrade_type": "websocket", "filters": filters }],
    });
    let custom = json!({ "filter_chains": [{ "filters": [{ "name": "manager", "typed_config": manager }] }] });
    let mut state = proxy(CONNECT_PROXY, Protocol::Http);
    Arc::make_mut(&mut state.settings).config =
        Some([("envoy_public_listener_json".to_owned(), custom.to_string().into())].into());
    assert_eq!(count(&translate(state, "ext-authz", true, &ext_authz("")), Kind::Listener, "local_ext_authz"), 2);
}
