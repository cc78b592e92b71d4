use super::*;
use serde_json::{Value, json};
use tribune_mesh::ConfigEntry;
use tribune_mesh::wire::{ConfigEntryOp, ConfigEntryRequest};
use tribune_types::service::{ConnectProxyConfig, ServiceConnect, Upstream};

/// Returns a sidecar proxy for `destination` with the given upstreams.
fn proxy(of: &str, uses: &[&str]) -> NodeService {
    let upstream = |name: &&str| Upstream { destination_name: (*name).into(), ..Upstream::default() };
    let upstreams = uses.iter().map(upstream).collect();
    let config = ConnectProxyConfig { destination_service_name: of.into(), upstreams, ..Default::default() };
    NodeService { kind: "connect-proxy".into(), proxy: config.into(), ..service(&format!("{of}-proxy")) }
}

fn entry(value: Value) -> Command {
    let entry = ConfigEntry::read(value).expect("an entry");
    Command::ConfigEntry(Box::new(ConfigEntryRequest::new(ConfigEntryOp::Upsert, entry)))
}

/// Lists the upstreams, each with the first proxy that declares it.
fn used(scene: &Scene) -> Vec<String> {
    let found = scene.query(|snapshot, ws| snapshot.upstreams(ws));
    found
        .iter()
        .map(|used| format!("{}/{} {}", used.node.node, used.proxy.id, used.upstream.destination_name))
        .collect()
}

#[test]
fn each_upstream_is_named_once_for_as_long_as_a_proxy_lists_it() {
    let mut scene = Scene::new();
    scene.apply_ok(with_service("a", proxy("web", &["db", "mail"])));
    scene.apply_ok(with_service("b", proxy("web", &["DB", "db"])));
    assert_eq!(used(&scene), ["a/web-proxy db", "a/web-proxy mail"]);
    scene.apply_ok(with_service("a", proxy("web", &["mail"])));
    assert_eq!(used(&scene), ["b/web-proxy DB", "a/web-proxy mail"]);
    scene.apply_ok(Command::Deregister(DeregisterRequest { node: "b".into(), ..Default::default() }));
    assert_eq!(used(&scene), ["a/web-proxy mail"]);
}

#[test]
fn service_is_reachable_through_proxies_gateways_and_redirects() {
    let mut scene = Scene::new();
    let why = |scene: &Scene, name: &str| scene.store.snapshot().unreachable_reason(name, "dc1");
    let unknown = |name: &str| Some(UnreachableReason::Unknown(name.into()));
    assert_eq!(why(&scene, "db"), unknown("db"));
    scene.apply_ok(with_service("n", service("db")));
    assert_eq!(why(&scene, "db"), Some(UnreachableReason::NotInMesh("db".into())));
    scene.apply_ok(entry(
        json!({"Kind": "terminating-gateway", "Name": "exit", "Services": [{"Name": "db"}, {"Name": "gone"}]}),
    ));
    assert_eq!(why(&scene, "db"), Some(UnreachableReason::NotInMesh("db".into())), "the gateway has no instances");
    scene.apply_ok(with_service("n", NodeService { kind: "terminating-gateway".into(), ..service("exit") }));
    assert_eq!(why(&scene, "db"), None);
    let unreachable = scene.store.snapshot().unreachable_gateway_services("dc1");
    assert_eq!(unreachable.iter().map(|unreachable| unreachable.service.as_str()).collect::<Vec<_>>(), ["gone"]);
    let native = ServiceConnect { native: true, ..Default::default() };
    scene.apply_ok(with_service("n", NodeService { connect: native, ..service("api") }));
    assert_eq!(why(&scene, "api"), None);
    for (redirect, end) in [
        (json!({"Service": "api"}), None),
        (json!({"Service": "nothing"}), unknown("nothing")),
        (json!({"Service": "nothing", "Datacenter": "dc2"}), None),
    ] {
        scene.apply_ok(entry(json!({"Kind": "service-resolver", "Name": "old", "Redirect": redirect})));
        assert_eq!(why(&scene, "old"), end, "{redirect}");
    }
}
