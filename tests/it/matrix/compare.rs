//! Runs the permission matrix against Consul and Tribune and compares the responses. Requires
//! `CONSUL_BIN`.

use super::fixtures::Fixtures;
use super::table::{Enforcement, GET_A_KEY, GROUPS, Row, SEARCH_KEYS, TAKES_A_CHECK};
use super::{Column, columns, send};
use crate::compare::summarize_response;
use crate::support::*;

/// Route prefixes that Consul 1.8 lacks or authorizes differently (`spec/acl-and-tls.md` 22).
const NEWER_ROUTES: &[&str] = &[
    "/v1/agent/version",
    "/v1/agent/force-leave/",
    "/v1/agent/metrics",
    "/v1/agent/monitor",
    "/v1/agent/self",
    "/v1/agent/host",
    "/v1/agent/leave",
    "/v1/agent/reload",
    "/v1/catalog/node/",
    "/v1/internal/ui/node/",
    "/v1/operator/keyring",
    "/v1/operator/raft/recovery",
    "/v1/operator/raft/transfer-leader",
    "/v1/operator/autopilot/state",
    "/v1/operator/replication/resume",
    "/v1/operator/usage",
    "/v1/acl/",
    "/v1/snapshot",
    // Connect is not enabled by default in Consul 1.8.
    "/v1/connect/",
    "/v1/agent/connect/",
    "/v1/discovery-chain/",
    "/v1/internal/service-virtual-ip",
    "/v1/internal/ui/gateway-intentions/",
    "/v1/internal/ui/service-topology/",
    "/v1/exported-services",
    "/v1/internal/ui/metrics-proxy/",
    // In Consul, only this endpoint's denials carry an index.
    "/v1/internal/ui/gateway-services-nodes/",
    // Tribune-only endpoints.
    "/v1/openapi.json",
    "/v1/operator/raft/verify",
    "/v1/internal/ui/keys/",
    "/v1/internal/ui/exported-services",
    "/v1/internal/ui/overview",
    "/v1/internal/peers",
    "/v1/internal/ui/since",
    "/v1/peering",
];

/// Route prefixes whose successful responses contain versions, times, newer fields or unordered
/// lists.
const DIFFERING_ROUTES: &[&str] = &[
    "/v1/agent/members",
    "/v1/agent/join/",
    "/v1/agent/health/service/",
    "/v1/coordinate/datacenters",
    "/v1/session/list",
    "/v1/session/node/",
    "/v1/operator/raft/",
    "/v1/operator/autopilot/health",
    "/v1/internal/ui/services",
    "/v1/internal/federation-state",
    // Consul 1.8 returns an empty list if ACLs hide all linked services, and null only without
    // ACLs.
    "/v1/catalog/gateway-services/",
    "/v1/config/",
];

fn is_one_of(row: &Row, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|beginning| row.route.starts_with(beginning))
}

/// Strips the details from denials, because Consul 1.8 gives almost none.
fn without_reasons(text: &str) -> String {
    let reason = regex::Regex::new(
        r#"Permission denied: Missing [a-z]+:[a-z]+ on [a-z0-9-]+|Permission denied: [^\\"]*lacks permission '[a-z:]+'( on \\?"[^"\\]*\\?")?(\. The anonymous token is used implicitly when a request does not specify a token\.)?"#,
    )
    .expect("a pattern");
    reason.replace_all(text, "Permission denied").into_owned()
}

#[test]
fn permission_matrix_matches_consul() {
    let Some(binary) = require_consul() else { return };
    let mut implementations = [Fixtures::for_binary(&binary, ""), Fixtures::for_binary(BINARY, "")];
    let mut differences = Vec::new();
    let mut compared = 0;
    let rows = GROUPS.iter().flat_map(|group| group.rows).filter(|row| !is_one_of(row, NEWER_ROUTES));
    for row in rows {
        for column in columns(row.grants).chain([Column::Exact]) {
            let is_allowed = column == Column::Exact || matches!(row.kind, Enforcement::Open);
            // In Consul, firing an event with an unknown token is an internal error.
            let is_event_with_unknown_token = column == Column::Unknown && row.route == "/v1/event/fire/";
            let reveals_key = !is_allowed && row.note == GET_A_KEY;
            // In Consul, any caller can take over a check by its ID.
            let takes_over_check = row.note == TAKES_A_CHECK;
            // Consul has no key search.
            let searches = row.note == SEARCH_KEYS;
            // Consul 1.8 has no `mesh` permission and requires `operator` instead.
            let mesh = column == Column::Exact && row.grants.iter().any(|grant| grant.resource == "mesh");
            if mesh
                || column == Column::Foreign
                || is_event_with_unknown_token
                || reveals_key
                || takes_over_check
                || searches
                || is_allowed && is_one_of(row, DIFFERING_ROUTES)
            {
                continue;
            }
            let [expected, got] = implementations.each_mut().map(|fixtures| {
                let (_, secret) = fixtures.token(row.grants, column);
                without_reasons(&summarize_response(&fixtures.server, &send(fixtures, row, secret.as_deref())))
            });
            compared += 1;
            if expected != got {
                let line = format!("{} {}{} ({}) {column:?}", row.method, row.route, row.rest, row.note);
                differences.push(format!("{line}\n  consul:  {expected}\n  tribune: {got}"));
            }
        }
    }
    assert!(differences.is_empty(), "{} of {compared} differ:\n{}", differences.len(), differences.join("\n"));
}
