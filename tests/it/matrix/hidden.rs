//! Data hidden by ACLs must not leak through counts, indexes, headers or errors, whatever the
//! query.

use super::FILTERED;
use crate::support::*;

/// An endpoint, a filter that matches hidden data, and a filter that matches nothing.
const EXPRESSIONS: &[(&str, &str, &str)] = &[
    ("/v1/agent/members", "Name==node1", "Name==missing"),
    ("/v1/agent/services", "Service==payments", "Service==missing"),
    ("/v1/agent/checks", "ServiceName==payments", "ServiceName==missing"),
    ("/v1/catalog/nodes", "Node==db", "Node==missing"),
    ("/v1/catalog/services", "ServiceName==payments", "ServiceName==missing"),
    ("/v1/catalog/service/payments", "Node==db", "Node==missing"),
    ("/v1/catalog/connect/payments", "Node==db", "Node==missing"),
    ("/v1/catalog/node/db", "Service==payments", "Service==missing"),
    ("/v1/catalog/node-services/db", "Service==payments", "Service==missing"),
    ("/v1/health/state/any", "Output+matches+`^hun`", "Output+matches+`^xyz`"),
    ("/v1/health/node/db", "Output+matches+`^hun`", "Output+matches+`^xyz`"),
    ("/v1/health/checks/payments", "Output+matches+`^hun`", "Output+matches+`^xyz`"),
    ("/v1/health/service/payments", "Checks.Output+matches+`^hun`", "Checks.Output+matches+`^xyz`"),
    ("/v1/health/connect/payments", "Checks.Output+matches+`^hun`", "Checks.Output+matches+`^xyz`"),
    ("/v1/internal/ui/nodes", "Node==db", "Node==missing"),
    ("/v1/internal/ui/services", "Service.Service==payments", "Service.Service==missing"),
];

/// A request for hidden data, and the same request for data that does not exist.
const NAMES: &[(&str, &str)] = &[
    ("/v1/catalog/nodes?node-meta=rack:secret", "/v1/catalog/nodes?node-meta=rack:other"),
    ("/v1/catalog/service/payments", "/v1/catalog/service/missing"),
    ("/v1/catalog/service/payments?tag=blue", "/v1/catalog/service/payments?tag=red"),
    ("/v1/catalog/node/db", "/v1/catalog/node/missing"),
    ("/v1/health/service/payments", "/v1/health/service/missing"),
    ("/v1/health/checks/payments", "/v1/health/checks/missing"),
    ("/v1/health/node/db", "/v1/health/node/missing"),
    ("/v1/internal/ui/node/db", "/v1/internal/ui/node/missing"),
    ("/v1/health/state/warning", "/v1/health/state/maintenance"),
    ("/v1/kv/secret/?recurse", "/v1/kv/nothing/?recurse"),
    ("/v1/kv/secret/?keys", "/v1/kv/nothing/?keys"),
    ("/v1/kv/?keys&contains=secret", "/v1/kv/?keys&contains=nothing"),
    ("/v1/session/node/db", "/v1/session/node/missing"),
    ("/v1/event/list?name=deploy", "/v1/event/list?name=nothing"),
];

/// Returns everything that a caller can observe in a response.
fn observe(agent: &TestAgent, secret: &str, target: &str) -> (u16, String, Option<String>, Option<String>) {
    let response = agent.send_as(secret, "GET", target, "");
    let header = |name: &str| response.header(name).map(str::to_owned);
    (response.status, response.text(), header("x-consul-index"), header(FILTERED))
}

/// Asserts that both requests look the same. The state may change in between, so `hidden` is
/// requested before and after `absent`.
fn assert_same(agent: &TestAgent, secret: &str, hidden: &str, absent: &str) {
    let (hidden_response, absent_response) = wait_for("a stable state", || {
        let before = observe(agent, secret, hidden);
        let other = observe(agent, secret, absent);
        (observe(agent, secret, hidden) == before).then_some((before, other))
    });
    assert_eq!(hidden_response, absent_response, "{hidden} and {absent}");
}

#[test]
fn hidden_data_is_indistinguishable_from_missing_data() {
    let agent = dev().acl().start();
    agent.put_ok(
        "/v1/catalog/register",
        r#"{"Node": "db", "Address": "10.0.0.9", "NodeMeta": {"rack": "secret"},
            "Service": {"ID": "pay-1", "Service": "payments", "Port": 1, "Tags": ["blue"], "Connect": {"Native": true}},
            "Check": {"CheckID": "c", "Name": "c", "ServiceID": "pay-1", "Status": "warning", "Output": "hunter2"}}"#,
    );
    agent.put_ok("/v1/agent/service/register", r#"{"Name": "payments", "Port": 1, "Check": {"TTL": "1h"}}"#);
    agent.put_ok("/v1/kv/secret/a", "1");
    agent.put_ok("/v1/session/create", r#"{"Node": "db", "NodeChecks": []}"#);
    agent.put_ok("/v1/event/fire/deploy", "v1");
    // Written after the hidden data, so that an index could reveal the difference.
    agent.put_ok("/v1/kv/other", "1");
    agent.put_ok("/v1/catalog/register", r#"{"Node": "later", "Address": "10.0.0.10"}"#);
    let callers = [String::new(), agent.token(r#"service "web" { policy = "read" } key "b" { policy = "read" }"#).1];
    wait_until("the event", || agent.get("/v1/event/list?name=deploy").text() != "[]");
    for (list, hidden_filter, absent_filter) in EXPRESSIONS {
        let [hidden, none] = [hidden_filter, absent_filter].map(|expression| format!("{list}?filter={expression}"));
        wait_until("the expression to find something", || agent.get(&hidden).text() != agent.get(&none).text());
        callers.iter().for_each(|secret| assert_same(&agent, secret, &hidden, &none));
    }
    for (hidden, absent) in NAMES {
        callers.iter().for_each(|secret| assert_same(&agent, secret, hidden, absent));
    }
}
