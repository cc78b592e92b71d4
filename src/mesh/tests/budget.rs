//! Limits on what entries expand to.

use super::{entry, store, write};
use crate::budget::{self, Exceeded};
use crate::chain::{Request, compile};
use crate::graph::{self, Limits};
use crate::set::Proposed;
use crate::{ConfigEntry, Kind};
use serde_json::{Value, json};
use std::sync::Arc;

fn checked(body: Value) -> Result<(), Exceeded> {
    budget::check(&ConfigEntry::read(body).expect("an entry"))
}

#[test]
fn regular_expressions_of_every_kind_have_a_budget() {
    let bodies = |count: usize, pattern: &str| {
        let http = json!({"HTTP": {"PathRegex": pattern}});
        let matches = vec![json!({"Path": {"Match": "regex", "Value": pattern}}); count];
        let filter = json!({"Filter": format!("Service.ID matches `{pattern}`")});
        let subsets: Value = (0..count).map(|at| (format!("s{at}"), filter.clone())).collect();
        [
            json!({"Kind": "service-router", "Routes": vec![json!({"Match": http}); count]}),
            json!({"Kind": "service-intentions", "Sources": [{"Permissions": vec![http; count]}]}),
            json!({"Kind": "http-route", "Rules": [{"Matches": matches}]}),
            json!({"Kind": "service-resolver", "Subsets": subsets}),
        ]
    };
    assert_eq!(bodies(50, "/v[0-9]+/.*").map(checked), [Ok(()); 4]);
    assert_eq!(bodies(1001, "a").map(checked), [Err(Exceeded::Patterns); 4]);
    for outcome in bodies(350, r"\pL{4}").map(checked) {
        assert!(matches!(outcome, Err(Exceeded::CompiledSize | Exceeded::CompileTime)), "{outcome:?}");
    }
}

#[test]
fn fields_that_responses_repeat_have_a_budget() {
    let named: Vec<_> = (0..5000).map(|at| json!({"Name": format!("s{at}")})).collect();
    let large = "x".repeat(10_000);
    let upstreams = json!({"Defaults": {"EnvoyClusterJSON": large}, "Overrides": named});
    for body in [
        json!({"Kind": "service-defaults", "UpstreamConfig": upstreams}),
        json!({"Kind": "service-intentions", "Meta": {"a": large}, "Sources": named}),
    ] {
        assert!(matches!(checked(body), Err(Exceeded::Repeated(_))));
    }
}

#[test]
fn fan_out_is_rejected_on_write_accepted_on_replay_and_bounded_on_read() {
    let split = json!({"Weight": 100, "Service": "end", "RequestHeaders": {"Set": {"x": "x".repeat(250_000)}}});
    let mut stored = store([
        entry(json!({"Kind": "proxy-defaults", "Config": {"protocol": "http"}})),
        entry(json!({"Kind": "service-splitter", "Name": "abcdefghijkl", "Splits": [split]})),
    ]);
    let spelling = |bits: usize| -> String {
        let letter = |(at, c): (usize, char)| if (bits >> at) & 1 == 1 { c.to_ascii_uppercase() } else { c };
        "abcdefghijkl".chars().enumerate().map(letter).collect()
    };
    let splits: Vec<_> =
        (0..3000).map(|at| json!({"Weight": if at == 0 { 100 } else { 0 }, "Service": spelling(at)})).collect();
    let wide = entry(json!({"Kind": "service-splitter", "Name": "web", "Splits": splits}));
    assert!(write(&mut stored, wide.clone()).expect_err("too large").to_string().contains("too large"));

    let wide = Arc::new(wide);
    let after = Proposed { entries: &stored, kind: Kind::ServiceSplitter, name: "web", entry: Some(wide.clone()) };
    assert_eq!(graph::check(&after, Limits::Replay), Ok(()));
    stored.push(wide);
    let request = Request { service: "web".into(), datacenter: "dc1".into(), ..Request::default() };
    assert!(compile(&stored, &request).expect_err("too large").to_string().contains("too large"));
    assert_eq!(super::remove(&mut stored, Kind::ServiceSplitter, "web"), Ok(()));
}

#[test]
fn a_decoding_error_does_not_repeat_a_long_key() {
    let unknown: Value = (0..5000).map(|at| (format!("k{at}"), json!(1))).collect();
    let body = json!({"Kind": "service-resolver", "Subsets": {"k".repeat(20_000): unknown}});
    assert!(ConfigEntry::read(body).expect_err("unknown keys").to_string().len() < 64 << 10);
}
