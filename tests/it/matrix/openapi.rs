//! Checks the claims of the OpenAPI document against the permission table and a running agent.

use super::fixtures::{Fixtures, MANAGEMENT};
use super::table::{Enforcement, GROUPS, LISTING, Row};
use crate::support::Response;
use regex::Regex;
use serde_json::Value;
use std::time::{Duration, Instant};

fn checked_in() -> String {
    std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/openapi.json")).unwrap()
}

/// Returns the operation with the longest path template that matches a row's request.
fn operation<'a>(document: &'a Value, row: &Row) -> &'a Value {
    let path = format!("{}{}", row.route, row.rest.split('?').next().unwrap());
    let matches = |template: &str| {
        let literals: Vec<_> = template.split(['{', '}']).step_by(2).collect();
        literals[0] == row.route && Regex::new(&format!("^{}$", literals.join(".*"))).unwrap().is_match(&path)
    };
    let candidates = document["paths"].as_object().unwrap().iter().filter(|(template, _)| matches(template));
    let (_, item) =
        candidates.max_by_key(|(template, _)| template.len()).unwrap_or_else(|| panic!("no path for {path}"));
    &item[row.method.to_lowercase()]
}

#[test]
fn required_acls_match_the_permission_table() {
    let document: Value = serde_json::from_str(&checked_in()).unwrap();
    let mut wrong = Vec::new();
    for row in GROUPS.iter().chain([&LISTING]).flat_map(|group| group.rows) {
        let acls = operation(&document, row)["x-required-acls"].as_str().unwrap();
        let lists_all = row
            .grants
            .iter()
            .all(|grant| acls.contains(&format!("`{}:{}`", grant.resource.trim_end_matches("_prefix"), grant.level)));
        let is_right = match row.kind {
            Enforcement::Open => acls == "None",
            Enforcement::AnyToken => acls == "None, but an unknown token is rejected",
            Enforcement::OwnToken | Enforcement::Logout => acls.starts_with("Any token"),
            _ => lists_all,
        };
        if !is_right {
            wrong.push(format!("{} {}{}: {acls} instead of {:?}", row.method, row.route, row.rest, row.grants));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Sends a row's GET with the management token and additional query parameters.
fn get(fixtures: &Fixtures, row: &Row, query: &str) -> Response {
    let separator = if row.rest.contains('?') { '&' } else { '?' };
    let target = format!("{}{}{separator}{query}", row.route, fixtures.fill(row.rest));
    fixtures.server.send_with("GET", &target, &[("X-Consul-Token", MANAGEMENT)], "")
}

/// Returns whether a read waits for a change of `header` when its value is passed as `param`.
fn blocks(fixtures: &Fixtures, row: &Row, header: &str, param: &str) -> bool {
    const WAIT: Duration = Duration::from_millis(100);
    let Some(initial) = get(fixtures, row, "").header(header).map(str::to_owned) else { return false };
    let started = Instant::now();
    let response = get(fixtures, row, &format!("{param}={initial}&wait={}ms", WAIT.as_millis()));
    started.elapsed() >= WAIT || response.header(header).is_some_and(|value| value != initial)
}

#[test]
fn agent_serves_the_document_and_supports_the_features_in_it() {
    let fixtures = Fixtures::start();
    // The table expects an earlier write to have created this peering.
    fixtures.manage("POST", "/v1/peering/token", r#"{"PeerName": "east"}"#);
    let served = fixtures.server.send_with("GET", "/v1/openapi.json", &[], "").text();
    assert!(served == checked_in(), "the agent serves a document that differs from docs/openapi.json");
    let document: Value = serde_json::from_str(&served).unwrap();
    let mut wrong = Vec::new();
    let rows = GROUPS.iter().flat_map(|group| group.rows);
    for row in rows.filter(|row| row.method == "GET" && row.granted == 200 && !row.stream) {
        let features = &operation(&document, row)["x-features"];
        let mut check = |feature: &str, is_right: bool| {
            if !is_right {
                wrong.push(format!("GET {}{}: {feature} is not {}", row.route, row.rest, features[feature]));
            }
        };
        match features["blocking"].as_str().unwrap() {
            "index" => check("blocking", blocks(&fixtures, row, "x-consul-index", "index")),
            "hash" => check("blocking", blocks(&fixtures, row, "x-consul-contenthash", "hash")),
            _ => {}
        }
        let is_cached = |query| get(&fixtures, row, query).header("x-cache").is_some();
        check("cache", is_cached("") == (features["cache"] == "always"));
        check("cache", is_cached("cached") == (features["cache"] != "none"));
        let status = get(&fixtures, row, "").status;
        check("filtering", (get(&fixtures, row, "filter=(").status != status) == (features["filtering"] == true));
        if features["consistency"] == true {
            let statuses = ["stale", "consistent", "stale&consistent"].map(|mode| get(&fixtures, row, mode).status);
            check("consistency", statuses == [status, status, 400]);
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
