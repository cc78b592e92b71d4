//! Answers that a server gives again: they are those that it would make anew, and none outlives a change of rows, permissions or leadership.

use crate::limits::{dev_with_metrics, metric_value};
use crate::support::cluster::cluster_with;
use crate::support::*;
use serde_json::json;

const REPEATED: &str = "consul_http_repeated ";

/// Asks until an answer is given again, which must be the first one once more.
#[track_caller]
fn repeated(agent: &TestAgent, ask: impl Fn() -> Response) -> Response {
    let seen = |mut answer: Response| {
        answer.headers.remove("date");
        (answer.status, answer.headers, answer.body)
    };
    // the index of what is absent moves with whatever the agent writes itself
    wait_for("the same answer, given again", || {
        let anew = seen(ask());
        ask();
        let before = metric_value(agent, REPEATED);
        (seen(ask()) == anew && metric_value(agent, REPEATED) > before).then(&ask)
    })
}

fn register(agent: &TestAgent, status: &str) {
    let check = json!({ "Name": "alive", "Status": status, "ServiceID": "web" });
    let service = json!({ "Service": "web", "Tags": [status] });
    let body = json!({ "Node": "n", "Address": "127.0.0.1", "NodeMeta": { "is": status }, "Service": service, "Check": check });
    agent.put_ok("/v1/catalog/register", body.to_string());
    agent.put_ok("/v1/kv/a/b", status);
}

#[test]
fn the_request_after_a_write_sees_it() {
    let agent = dev_with_metrics().start();
    let targets = [
        "/v1/kv/a/b",
        "/v1/kv/a/b?raw",
        "/v1/kv/a?recurse&stale",
        "/v1/health/service/web?passing",
        "/v1/health/state/critical",
        "/v1/catalog/services",
        "/v1/catalog/nodes?filter=Meta.is==passing",
        "/v1/catalog/node/n",
    ];
    for target in targets {
        register(&agent, "passing");
        let before = repeated(&agent, || agent.get(target));
        register(&agent, "critical");
        let after = agent.get(target);
        assert!(after.body != before.body && after.index() > before.index(), "{target}: {}", after.text());
    }
}

#[test]
fn keys_that_come_go_and_are_restored_are_seen_at_once() {
    let agent = dev_with_metrics().start();
    let ask = || agent.get("/v1/kv/a?raw");
    assert_eq!(repeated(&agent, ask).status, 404);
    agent.put_ok("/v1/kv/a", "saved");
    assert_eq!(ask().text(), "saved");
    let archive = agent.get("/v1/snapshot").body;
    repeated(&agent, ask);
    agent.delete("/v1/kv/?recurse");
    assert_eq!(ask().status, 404);
    repeated(&agent, ask);
    agent.put_ok("/v1/snapshot", archive);
    assert_eq!(ask().text(), "saved");
}

#[test]
fn nobody_gets_the_answer_of_another_or_of_permissions_that_are_gone() {
    let agent = dev_with_metrics().acl().start();
    agent.put_ok("/v1/kv/a", "secret");
    let ask = |token: &str| agent.send_as(token, "GET", "/v1/kv/a?raw", "");
    let reader = || agent.token(r#"key "a" { policy = "read" }"#);
    for (method, body) in [("DELETE", ""), ("PUT", r#"{"Policies":[]}"#)] {
        let (accessor, secret) = reader();
        assert_eq!(repeated(&agent, || ask(&secret)).text(), "secret");
        assert_eq!(ask("").status, 403);
        assert_eq!(agent.send(method, &format!("/v1/acl/token/{accessor}"), body).status, 200);
        assert_eq!(ask(&secret).status, 403, "{method}");
    }
    let by_default = |secret: &str| agent.put_ok("/v1/agent/token/default", json!({ "Token": secret }).to_string());
    by_default(&reader().1);
    assert_eq!(repeated(&agent, || ask("")).text(), "secret");
    by_default("");
    assert_eq!(ask("").status, 403);
}

#[test]
fn a_rate_that_is_set_later_holds_for_them_too() {
    let agent = dev_with_metrics().start();
    repeated(&agent, || agent.get("/v1/kv/a"));
    agent.write_config("limits.hcl", r#"limits { request_limits { mode = "enforcing" read_rate = 0 } }"#);
    agent.put_ok("/v1/agent/reload", "");
    assert_eq!(agent.get("/v1/kv/a").status, 429);
}

#[test]
fn a_leader_without_its_quorum_gives_only_stale_answers_again_and_says_so() {
    let settings = r#"telemetry { prometheus_retention_time = "1h" } performance { rpc_hold_timeout = "100ms" }"#;
    let cluster = cluster_with(3, |server| server.hcl(settings));
    cluster.servers[0].write("a", "1");
    let place = cluster.leader();
    let leader = &cluster.servers[place];
    for target in ["/v1/kv/a", "/v1/kv/a?stale", "/v1/kv/a?max_stale=1ns"] {
        repeated(leader, || leader.get(target));
    }
    (1..3).for_each(|other| cluster.servers[(place + other) % 3].pause());
    wait_until("it knows no leader", || leader.known_leader().is_none());
    wait_until("stale answers", || leader.get("/v1/kv/a?stale").status == 200);
    assert_eq!(leader.get("/v1/kv/a?stale").header("x-consul-knownleader"), Some("false"));
    for target in ["/v1/kv/a", "/v1/kv/a?max_stale=1ns"] {
        assert_eq!(leader.get(target).status, 500, "{target}");
    }
}

#[test]
fn what_is_kept_to_be_repeated_has_its_bounds() {
    let agent = dev_with_metrics().start();
    agent.put_ok("/v1/kv/large", vec![b'x'; (64 << 10) + 1]);
    agent.put_ok("/v1/kv/small", vec![b'x'; 64 << 10]);
    let thrice = |target: &str| (0..3).for_each(|_| assert_eq!(agent.get(target).status, 200));
    // an agent that was slow to start has been asked the same several times already
    let before = metric_value(&agent, REPEATED);
    let given_again = || metric_value(&agent, REPEATED) - before;
    thrice("/v1/kv/large?raw");
    thrice(&format!("/v1/kv/small?raw&{}", "x".repeat(1024)));
    assert_eq!(given_again(), 0);
    let mut asked = 0;
    wait_until("the room is taken", || {
        for _ in 0..80 {
            asked += 1;
            thrice(&format!("/v1/kv/small?raw&{asked}"));
        }
        (1..asked - 10).contains(&given_again())
    });
    // and is made again
    repeated(&agent, || agent.get("/v1/kv/small?raw"));
}
