//! Tests for cluster peering.

use super::*;
use tribune_mesh::proxy_state::{Endpoint, Identity, Listener, Source, Target};

const WEST: &str = "aaaaaaaa-2222-3333-4444-555555555555.consul";

/// Returns a world in which `web` uses `db` of the peer `west`, with this peering metadata.
fn world_with(meta: Value) -> World {
    let mut world = super::world();
    let proxy = world.proxies.get_mut("web-sidecar-proxy").expect("a proxy");
    proxy["Proxy"]["Upstreams"][0]["DestinationPeer"] = json!("west");
    let gateway = json!([{ "address": "10.9.0.1:8443", "meta": meta }]);
    world.instances.insert("db@west.peer".into(), serde_json::from_value(gateway).expect("an instance"));
    world.peers = vec![json!({ "Name": "west", "TrustDomain": WEST, "RootPEMs": ["root of west"] })];
    world
}

fn meta(domain: &str, external: &str) -> Value {
    let sni = format!("db.default.default.east.external.{external}");
    json!({ "SNI": [sni], "SpiffeID": [format!("spiffe://{domain}/ns/default/dc/dc1/svc/db")], "Protocol": "tcp" })
}

fn imported_target(world: &World) -> Target {
    let state = world.state("web-sidecar-proxy", &ProxyState::default());
    Target::clone(&state.clusters["db?peer=west"].targets[0])
}

fn roots(identity: &Identity) -> Vec<(&str, &[String])> {
    identity.roots.iter().map(|(domain, roots)| (domain.as_str(), roots.as_slice())).collect()
}

#[test]
fn peer_metadata_is_trusted_only_for_its_trust_domain() {
    let target = imported_target(&world_with(meta(WEST, WEST)));
    assert_eq!((target.endpoints.len(), target.peer.expect("a peer").ids.len()), (1, 1));
    // The peer claims an identity or SNI name outside its own trust domain.
    for (domain, external) in [(DOMAIN, WEST), (WEST, DOMAIN), ("other.consul", WEST)] {
        let target = imported_target(&world_with(meta(domain, external)));
        assert_eq!(target.endpoints, [], "{domain} {external}");
    }
    for nothing in [json!(null), json!({}), json!({ "SNI": 7 }), json!({ "SNI": [], "SpiffeID": [] })] {
        assert_eq!(imported_target(&world_with(nothing)).endpoints, []);
    }
    let mut gone = world_with(meta(WEST, WEST));
    gone.peers.clear();
    assert_eq!(imported_target(&gone).endpoints, [], "the peering is deleted");
}

#[test]
fn gateway_health_follows_the_instances_behind_it() {
    let mut world = world_with(meta(WEST, WEST));
    let healthy = |world: &World| {
        imported_target(world).endpoints.iter().map(|target: &Endpoint| target.healthy).collect::<Vec<_>>()
    };
    assert_eq!(healthy(&world), [true]);
    world.instances.get_mut("db@west.peer").expect("an instance")[0].status = "critical".into();
    assert_eq!(healthy(&world), [false]);
}

#[test]
fn peer_roots_are_trusted_inbound_only_for_exported_services() {
    let mut world = world_with(meta(WEST, WEST));
    let public = |world: &World| {
        let state = world.state("web-sidecar-proxy", &ProxyState::default());
        (state.identity.clone().expect("an identity"), Listener::clone(&state.listeners[0]))
    };
    let (outbound_identity, listener) = public(&world);
    let both = [(DOMAIN, &["root".to_owned()][..]), (WEST, &["root of west".to_owned()][..])];
    assert_eq!(roots(&outbound_identity), both, "outbound roots");
    assert_eq!(roots(&listener.identity.expect("a listener identity")), both[..1], "inbound roots");
    world.peers[0]["Reached"] = json!(["web"]);
    assert_eq!(roots(&public(&world).1.identity.expect("a listener identity")), both);
}

#[test]
fn peer_intentions_match_only_that_peers_callers() {
    let mut world = world_with(meta(WEST, WEST));
    let sources = json!([
        { "Name": "api", "Action": "deny" }, { "Name": "api", "Peer": "west", "Action": "allow" },
        { "Name": "api", "Peer": "gone", "Action": "allow" }, { "Name": "*", "Peer": "west", "Action": "deny" } ]);
    world.entries.push(json!({ "Kind": "service-intentions", "Name": "web", "Sources": sources }));
    let state = world.state("web-sidecar-proxy", &ProxyState::default());
    let Accept::Mesh(rules) = &state.listeners[0].accept else { panic!("rules") };
    let actual: Vec<_> = rules.rules.iter().map(|rule| (rule.name.as_str(), &rule.source, &rule.verdict)).collect();
    let source =
        |domain: &str, service: Option<&str>| Source { trust_domain: domain.into(), service: service.map(Into::into) };
    let (allow, deny) = (Verdict::Always(Action::Allow), Verdict::Always(Action::Deny));
    let expected = [
        ("api => web", &source(DOMAIN, Some("api")), &deny),
        ("peer:west/api => web", &source(WEST, Some("api")), &allow),
        ("peer:west/* => web", &source(WEST, None), &deny),
    ];
    assert_eq!(actual, expected);
}

#[test]
fn peer_cannot_inject_a_root_for_another_trust_domain() {
    let mut world = world_with(meta(WEST, WEST));
    world.peers.push(json!({ "Name": "evil", "TrustDomain": WEST, "RootPEMs": ["root of west", "root of evil"], "Reached": ["web"] }));
    world.peers.push(json!({ "Name": "worse", "TrustDomain": DOMAIN, "RootPEMs": ["root of worse"] }));
    let state = world.state("web-sidecar-proxy", &ProxyState::default());
    let inbound = state.listeners[0].identity.clone();
    for identity in [state.identity.clone(), inbound] {
        let expected = [(DOMAIN, &["root".to_owned()][..]), (WEST, &["root of west".to_owned()][..])];
        assert_eq!(roots(&identity.expect("an identity")), expected);
    }
}
