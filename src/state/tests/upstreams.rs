use super::*;
use serde_json::{Value, json};
use tribune_mesh::ConfigEntry;
use tribune_mesh::wire::{ConfigEntryOp, ConfigEntryRequest};
use tribune_types::service::{ConnectProxyConfig, ServiceConnect, Upstream};

/// Returns a sidecar proxy for `destination` with the given upstreams.
fn proxy(destination: &str, upstream_names: &[&str]) -> NodeService {
    let upstream = |name: &&str| Upstream { destination_name: (*name).into(), ..Upstream::default() };
    let upstreams = upstream_names.iter().map(upstream).collect();
    let config = ConnectProxyConfig { destination_service_name: destination.into(), upstreams, ..Default::default() };
    NodeService { kind: "connect-proxy".into(), proxy: config.into(), ..service(&format!("{destination}-proxy")) }
}

fn entry(value: Value) -> Command {
    let entry = ConfigEntry::read(value).expect("an entry");
    Command::ConfigEntry(Box::new(ConfigEntryRequest::new(ConfigEntryOp::Upsert, entry)))
}

/// Lists the upstreams, each with the first proxy that declares it.
fn list_upstreams(fixture: &StoreFixture) -> Vec<String> {
    let found = fixture.query(|snapshot, ws| snapshot.upstreams(ws));
    found
        .iter()
        .map(|used| format!("{}/{} {}", used.node.node, used.proxy.id, used.upstream.destination_name))
        .collect()
}

#[test]
fn each_upstream_is_named_once_for_as_long_as_a_proxy_lists_it() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(with_service("a", proxy("web", &["db", "mail"])));
    fixture.apply_ok(with_service("b", proxy("web", &["DB", "db"])));
    assert_eq!(list_upstreams(&fixture), ["a/web-proxy db", "a/web-proxy mail"]);
    fixture.apply_ok(with_service("a", proxy("web", &["mail"])));
    assert_eq!(list_upstreams(&fixture), ["b/web-proxy DB", "a/web-proxy mail"]);
    fixture.apply_ok(Command::Deregister(DeregisterRequest { node: "b".into(), ..Default::default() }));
    assert_eq!(list_upstreams(&fixture), ["a/web-proxy mail"]);
}

#[test]
fn service_is_reachable_through_proxies_gateways_and_redirects() {
    let mut fixture = StoreFixture::new();
    let reason = |fixture: &StoreFixture, name: &str| fixture.store.snapshot().unreachable_reason(name, "dc1");
    let unknown = |name: &str| Some(UnreachableReason::Unknown(name.into()));
    assert_eq!(reason(&fixture, "db"), unknown("db"));
    fixture.apply_ok(with_service("n", service("db")));
    assert_eq!(reason(&fixture, "db"), Some(UnreachableReason::NotInMesh("db".into())));
    fixture.apply_ok(entry(
        json!({"Kind": "terminating-gateway", "Name": "exit", "Services": [{"Name": "db"}, {"Name": "gone"}]}),
    ));
    assert_eq!(reason(&fixture, "db"), Some(UnreachableReason::NotInMesh("db".into())), "the gateway has no instances");
    fixture.apply_ok(with_service("n", NodeService { kind: "terminating-gateway".into(), ..service("exit") }));
    assert_eq!(reason(&fixture, "db"), None);
    let unreachable = fixture.store.snapshot().unreachable_gateway_services("dc1");
    assert_eq!(unreachable.iter().map(|unreachable| unreachable.service.as_str()).collect::<Vec<_>>(), ["gone"]);
    let native = ServiceConnect { native: true, ..Default::default() };
    fixture.apply_ok(with_service("n", NodeService { connect: native, ..service("api") }));
    assert_eq!(reason(&fixture, "api"), None);
    for (redirect, expected) in [
        (json!({"Service": "api"}), None),
        (json!({"Service": "nothing"}), unknown("nothing")),
        (json!({"Service": "nothing", "Datacenter": "dc2"}), None),
    ] {
        fixture.apply_ok(entry(json!({"Kind": "service-resolver", "Name": "old", "Redirect": redirect})));
        assert_eq!(reason(&fixture, "old"), expected, "{redirect}");
    }
}
