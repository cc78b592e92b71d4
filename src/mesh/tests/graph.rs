//! Tests for validation across entries.

use super::{entry, remove, store, write};
use crate::Kind;
use serde_json::{Value, json};

fn protocol(service: &str, protocol: &str) -> Value {
    json!({"Kind": "service-defaults", "Name": service, "Protocol": protocol})
}

fn splitter(service: &str, other: &str) -> Value {
    json!({"Kind": "service-splitter", "Name": service, "Splits": [{"Weight": 50}, {"Weight": 50, "Service": other}]})
}

fn redirect(service: &str, other: &str) -> Value {
    json!({"Kind": "service-resolver", "Name": service, "Redirect": {"Service": other}})
}

/// Returns the test cases: stored entries, the entry to write, and the expected error.
fn cases() -> Vec<(Vec<Value>, Value, &'static str)> {
    let http = || json!({"Kind": "proxy-defaults", "Config": {"protocol": "http"}});
    let permissions = json!({"Kind": "service-intentions", "Name": "web", "Sources": [{"Name": "a", "Permissions":
        [{"Action": "allow", "HTTP": {"Methods": ["GET"]}}]}]});
    let ingress = |protocol: &str| {
        json!({"Kind": "ingress-gateway", "Name": "g", "Listeners":
            [{"Port": 1, "Protocol": protocol, "Services": [{"Name": "web"}]}]})
    };
    vec![
        (
            vec![],
            splitter("web", "api"),
            "discovery chain \"web\" uses a protocol \"tcp\" that does not permit advanced routing or splitting behavior",
        ),
        (
            vec![protocol("web", "http")],
            splitter("web", "api"),
            "discovery chain \"web\" uses inconsistent protocols; service \"api\" has \"tcp\" which is not \"http\"",
        ),
        (vec![http(), splitter("web", "api")], splitter("api", "web"), "detected circular reference: ["),
        (vec![redirect("web", "api")], redirect("api", "web"), "detected circular resolver redirect: ["),
        (vec![http(), splitter("web", "api")], protocol("api", "grpc"), "uses inconsistent protocols"),
        (
            vec![],
            json!({"Kind": "service-resolver", "Name": "web", "Redirect": {"Service": "api", "ServiceSubset": "v1"}}),
            "service \"api\" does not have a subset named \"v1\"",
        ),
        (
            vec![],
            permissions.clone(),
            "service \"web\" has protocol \"tcp\", which is incompatible with L7 intentions permissions",
        ),
        (
            vec![protocol("web", "http"), permissions],
            protocol("web", "tcp"),
            "is incompatible with L7 intentions permissions",
        ),
        (
            vec![],
            ingress("http"),
            "service \"web\" has protocol \"tcp\", which does not match defined listener protocol \"http\"",
        ),
        (
            vec![json!({"Kind": "terminating-gateway", "Name": "g"})],
            ingress("tcp"),
            "cannot create a \"ingress-gateway\" config entry with name \"g\", a \"terminating-gateway\" config entry with that \
             name already exists",
        ),
        (
            vec![],
            json!({"Kind": "service-defaults", "Name": "web", "MutualTLSMode": "permissive"}),
            "cannot set MutualTLSMode=permissive because AllowEnablingPermissiveMutualTLS=false in the mesh config entry",
        ),
        (
            vec![],
            json!({"Kind": "service-intentions", "Name": "web", "JWT": {"Providers": [{"Name": "okta"}]},
                "Sources": [{"Name": "a", "Action": "allow"}]}),
            "Referenced JWT Provider does not exist. Provider Name: okta",
        ),
        (
            vec![
                json!({"Kind": "exported-services", "Name": "default", "Services": [{"Name": "web", "Consumers": [{"Peer": "p"}]}]}),
            ],
            json!({"Kind": "service-resolver", "Name": "web", "Redirect": {"Service": "web", "Datacenter": "dc2"}}),
            "peer exported service \"web\" contains cross-datacenter resolver redirect",
        ),
    ]
}

#[test]
fn conflicting_changes_are_rejected() {
    for (before, change, expected) in cases() {
        let mut stored = store(before.into_iter().map(entry));
        let error = write(&mut stored, entry(change.clone())).expect_err(&change.to_string()).to_string();
        assert!(error.contains(expected), "{change}\nexpected {expected}\ngot      {error}");
    }
}

#[test]
fn entries_in_use_cannot_be_deleted() {
    let http = json!({"Kind": "proxy-defaults", "Config": {"protocol": "http"}});
    let mut stored = store([http, splitter("web", "api")].map(entry));
    let error = remove(&mut stored, Kind::ProxyDefaults, "global").expect_err("the splitter needs it").to_string();
    assert!(error.contains("does not permit advanced routing"), "{error}");
    assert_eq!(remove(&mut stored, Kind::ServiceSplitter, "web"), Ok(()));
    assert_eq!(remove(&mut stored, Kind::ProxyDefaults, "global"), Ok(()));

    let provider = json!({"Kind": "jwt-provider", "Name": "okta", "JSONWebKeySet": {"Local": {"Filename": "x"}}});
    let intentions = json!({"Kind": "service-intentions", "Name": "web", "JWT": {"Providers": [{"Name": "okta"}]},
        "Sources": [{"Name": "a", "Action": "allow"}]});
    let mut stored = store([provider, intentions].map(entry));
    let error = remove(&mut stored, Kind::JwtProvider, "okta").expect_err("an intention needs it").to_string();
    assert!(error.starts_with("cannot delete jwt provider config entry referenced by an intention"), "{error}");
}

/// Writes the splitters in order and returns the first error.
fn first_write_error(splitters: impl IntoIterator<Item = Value>) -> String {
    let protocol = entry(json!({"Kind": "proxy-defaults", "Config": {"protocol": "http"}}));
    let mut stored = store([protocol]);
    splitters
        .into_iter()
        .find_map(|splitter| write(&mut stored, entry(splitter)).err())
        .expect("a write is rejected")
        .to_string()
}

#[test]
fn no_write_makes_the_chain_of_another_service_too_large() {
    let parts: Vec<_> =
        (0..5001).map(|at| json!({"Weight": if at == 0 { 100 } else { 0 }, "Service": format!("part-{at}")})).collect();
    let wide = json!({"Kind": "service-splitter", "Name": "wide", "Splits": parts});
    // This chain gets twice the splits, and is two levels above the splitter written last.
    let both = json!({"Kind": "service-splitter", "Name": "first", "Splits":
        [{"Weight": 50, "Service": "left"}, {"Weight": 50, "Service": "right"}]});
    let error = first_write_error([both, splitter("left", "wide"), splitter("right", "wide"), wide]);
    assert!(error.contains("has more than 10000 splits"), "{error}");
    let error = first_write_error((0..70).map(|at| splitter(&format!("s{at}"), &format!("s{}", at + 1))));
    assert!(error.contains("more than 64 nested splitters"), "{error}");
}

#[test]
fn already_broken_chain_does_not_block_other_writes() {
    let http = entry(json!({"Kind": "proxy-defaults", "Config": {"protocol": "http"}}));
    let mut stored = store([http]);
    // Store a cycle without validation, as an older version could have.
    stored.push(std::sync::Arc::new(entry(splitter("web", "api"))));
    stored.push(std::sync::Arc::new(entry(splitter("api", "web"))));
    assert_eq!(write(&mut stored, entry(redirect("db", "api-2"))), Ok(()));
    let timeout = json!({"Kind": "proxy-defaults", "Config": {"protocol": "http", "x": 1}});
    assert_eq!(write(&mut stored, entry(timeout)), Ok(()));
    let deny = json!({"Kind": "service-intentions", "Name": "web", "Sources": [{"Name": "x", "Action": "deny"}]});
    assert_eq!(write(&mut stored, entry(deny)), Ok(()));
    assert!(write(&mut stored, entry(splitter("web", "api"))).is_err(), "rewriting the broken entry fails");
    assert_eq!(write(&mut stored, entry(splitter("web", "db"))), Ok(()));
}
