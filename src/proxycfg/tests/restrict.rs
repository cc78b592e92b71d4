//! Required extensions and forbidden paths in the states of the built-in proxy.

use super::{World, verdicts, world};
use crate::restrict::{PathPolicy, Violation, restrict};
use serde_json::json;
use std::sync::Arc;
use tribune_mesh::proxy_state::*;
use tribune_types::service::{CONNECT_PROXY, MESH_GATEWAY};

fn state(world: &World) -> ProxyState {
    world.state("web-sidecar-proxy", &ProxyState::default())
}

fn policy() -> PathPolicy {
    PathPolicy { directories: vec!["/nonexistent/mesh".into()], ..PathPolicy::default() }
}

#[test]
fn only_a_required_extension_for_this_kind_of_proxy_is_fatal() {
    for (required, kind, is_fatal) in
        [(true, CONNECT_PROXY, true), (false, CONNECT_PROXY, false), (true, MESH_GATEWAY, false)]
    {
        let mut world = world();
        let arguments = json!({ "ProxyType": "connect-proxy", "Listener": "outbound", "Script": "x" });
        let extension = json!({ "Name": "builtin/lua", "Required": required, "Arguments": arguments });
        world.entries.push(json!({ "Kind": "proxy-defaults", "Name": "global", "EnvoyExtensions": [extension] }));
        let restricted = restrict(&state(&world), kind, None);
        assert_eq!(restricted.fatal, is_fatal.then(|| Violation::RequiredExtension("builtin/lua".into())));
        assert_eq!(restricted.state.listeners.is_empty(), is_fatal);
    }
}

#[test]
fn forbidden_upstream_sockets_and_certificate_files_are_left_out() {
    let (allowed, forbidden) = ("/nonexistent/mesh/a", "/nonexistent/meshy/a");
    let pair = |key: &str| KeyPair { chain: Pem::File(allowed.into()), key: Pem::File(key.into()) };
    let socket = |path: &str| Endpoint { address: Address::Unix(path.into()), weight: 1, healthy: true };
    let mut state = state(&world());
    let tls = ClientTls { ca_certs: Pem::File(allowed.into()), certificate: Some(pair(forbidden)), name: "a".into() };
    Arc::make_mut(state.clusters.get_mut("db").expect("a cluster")).targets = vec![
        Arc::new(Target { endpoints: vec![socket(forbidden), socket(allowed)], ..Target::default() }),
        Arc::new(Target { endpoints: vec![socket(allowed)], tls: Some(Arc::new(tls)), ..Target::default() }),
    ];
    let accept = |keys: &[&str]| {
        let certificates = keys.iter().map(|key| Certificate::Pem(pair(key))).collect();
        Accept::Tls(Arc::new(ServerTls { certificates, ..ServerTls::default() }))
    };
    Arc::make_mut(&mut state.listeners[1]).accept = accept(&[forbidden, allowed]);
    assert_eq!(restrict(&state, CONNECT_PROXY, None).state, state);
    let restricted = restrict(&state, CONNECT_PROXY, Some(&policy()));
    assert_eq!((restricted.fatal, restricted.skipped), (None, [Violation::Path(forbidden.into())].into()));
    let targets = &restricted.state.clusters["db"].targets;
    assert_eq!((&targets[0].endpoints[..], &targets[1].endpoints[..]), (&[socket(allowed)][..], &[][..]));
    assert_eq!(restricted.state.listeners[1].accept, accept(&[allowed]));
}

#[test]
fn jwt_provider_with_a_forbidden_file_verifies_no_token() {
    for (path, providers) in [("/nonexistent/mesh/jwks", 1), ("/nonexistent/jwks", 0)] {
        let mut world = world();
        world.entries = vec![
            json!({ "Kind": "jwt-provider", "Name": "okta", "JSONWebKeySet": { "Local": { "Filename": path } } }),
            json!({ "Kind": "service-intentions", "Name": "web", "JWT": { "Providers": [{ "Name": "okta" }] },
                "Sources": [{ "Name": "api", "Action": "allow" }] }),
        ];
        let restricted = restrict(&state(&world), CONNECT_PROXY, Some(&policy())).state;
        let [Verdict::Jwt(rules)] = &verdicts(&restricted)[..] else { panic!("a rule that needs a JWT") };
        assert_eq!((rules.providers.len(), rules.required.is_some()), (providers, true));
    }
}
