//! Checks that agents export every metric used in `packaging/monitoring`. A dashboard or alert on a
//! missing metric would stay silent forever.

use crate::support::cluster::{cluster, cluster_with, member};
use crate::support::tls::{TestCa, Validity};
use crate::support::{AgentBuilder, TestAgent, WAIT_TIMEOUT, server, wait_until};
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const DASHBOARD: &str = include_str!("../../packaging/monitoring/grafana-dashboard.json");
const ALERTS: &str = include_str!("../../packaging/monitoring/alerts.yml");
const OPERATIONS: &str = include_str!("../../docs/operations.md");

/// Metric prefixes that do not appear in an idle cluster, each with the condition that produces it.
const RARE_METRICS: &[(&str, &str)] = &[
    ("consul_acl_", "access control, which has a test of its own"),
    ("consul_leader_replication_", "a secondary datacenter"),
    ("consul_serf_member_flap", "a member that failed and came back within a minute"),
    ("consul_memberlist_health_score", "a probe that failed"),
    ("consul_memberlist_msg_suspect", "a member that did not respond"),
    ("consul_memberlist_msg_dead", "a member that failed or left"),
    ("consul_serf_member_failed", "a member that failed"),
    ("consul_agent_tls_cert_expiry", "an agent with a certificate"),
    ("consul_rpc_server_call", "a prefix_filter that names it"),
    ("consul_rpc_cross_dc", "a request for another datacenter"),
];

/// Returns the identifiers in `text` that start with `consul_`.
fn names(text: &str) -> BTreeSet<String> {
    let word = |character: char| !(character.is_ascii_alphanumeric() || character == '_');
    text.split(word).filter(|name| name.starts_with("consul_")).map(str::to_owned).collect()
}

/// Collects the dashboard's query expressions, including those of its variables.
fn expressions(value: &Value, queries: &mut Vec<String>) {
    match value {
        Value::Object(fields) => {
            for (key, value) in fields {
                match value {
                    Value::String(text) if key == "expr" || key == "query" => queries.push(text.clone()),
                    value => expressions(value, queries),
                }
            }
        }
        Value::Array(items) => items.iter().for_each(|item| expressions(item, queries)),
        _ => {}
    }
}

fn dashboard_names() -> BTreeSet<String> {
    let dashboard: Value = serde_json::from_str(DASHBOARD).expect("the dashboard is JSON");
    let mut queries = Vec::new();
    expressions(&dashboard, &mut queries);
    assert!(queries.len() > 40, "the dashboard has {} expressions", queries.len());
    queries.iter().flat_map(|text| names(text)).collect()
}

fn alert_names() -> BTreeSet<String> {
    let lines = ALERTS.lines().filter(|line| line.trim_start().starts_with("expr:"));
    let metrics: BTreeSet<String> = lines.flat_map(names).collect();
    assert!(metrics.len() > 10, "{metrics:?}");
    metrics
}

/// Returns the metrics that `docs/operations.md` lists as `consul.raft.apply`, in their Prometheus
/// form.
fn documented_names() -> BTreeSet<String> {
    let quoted =
        OPERATIONS.split('`').skip(1).step_by(2).filter(|word| word.starts_with("consul.") && !word.contains(' '));
    let metrics: BTreeSet<String> = quoted.map(|word| word.replace(['.', '-'], "_")).collect();
    assert!(metrics.len() > 30, "{metrics:?}");
    metrics
}

fn is_rare(name: &str) -> bool {
    RARE_METRICS.iter().any(|(rare, _)| name.starts_with(rare))
}

/// Returns the names of all series that an agent exports.
fn exported(agent: &TestAgent) -> BTreeSet<String> {
    let response = agent.get("/v1/agent/metrics?format=prometheus");
    assert_eq!(response.status, 200, "{}", response.text());
    let text = response.text();
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    lines.map(|line| line.split(['{', ' ']).next().unwrap_or("").to_owned()).collect()
}

#[test]
fn every_dashboard_alert_and_documented_metric_is_exported() {
    let servers = cluster(3);
    let client = servers.start_client("web-1");
    let leaving = member("web-2").retry_join(&servers.addresses()).start();
    wait_until("the client agents in the catalog", || {
        client.health_of_node("web-1") == "passing" && client.health_of_node("web-2") == "passing"
    });
    leaving.cli_ok(&["leave"]);

    let web = r#"{"Name": "web", "Port": 80}"#;
    client.put_ok("/v1/agent/service/register", web);
    client.put_ok("/v1/kv/a", "b");
    client.put_ok("/v1/txn", r#"[{"KV": {"Verb": "set", "Key": "c", "Value": "ZA=="}}]"#);
    let session = client.put_ok("/v1/session/create", r#"{"TTL": "60s"}"#).json();
    client.put_ok(&format!("/v1/session/renew/{}", session["ID"].as_str().expect("an id")), "");
    client.put_ok("/v1/event/fire/deploy", "");
    crate::replica_check::assert_replicas_equal(&client);
    wait_until("the service in DNS", || client.resolve("web.service.consul.").is_some_and(|found| !found.is_empty()));
    client.resolve("1.0.0.127.in-addr.arpa.");
    client.get("/v1/health/service/web?cached");

    let mut expected = dashboard_names();
    expected.extend(alert_names());
    expected.extend(documented_names());
    let agents: Vec<&TestAgent> = servers.servers.iter().chain([&client]).collect();
    let missing = || {
        let have: BTreeSet<String> = agents.iter().flat_map(|agent| exported(agent)).collect();
        let is_exported = |name: &str| have.contains(name) || have.contains(&format!("{name}_count"));
        expected.iter().filter(|name| !is_exported(name) && !is_rare(name)).cloned().collect::<Vec<String>>()
    };
    let start = Instant::now();
    loop {
        let missing = missing();
        if missing.is_empty() {
            break;
        }
        assert!(start.elapsed() < WAIT_TIMEOUT, "no agent exports {missing:?}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

#[test]
fn declared_server_metrics_are_recorded() {
    let servers = cluster(3);
    let leader = &servers.servers[servers.leader()];
    leader.put_ok("/v1/kv/a", "b");
    let follower = &servers.servers[servers.follower()];
    follower.write("c", "d");
    let value = |agent: &TestAgent, name: &str| {
        let text = agent.get("/v1/agent/metrics?format=prometheus").text();
        let row = text.lines().find(|line| line.split([' ', '{']).next() == Some(name)).map(str::to_owned);
        row.and_then(|row| row.rsplit(' ').next()?.parse::<f64>().ok()).unwrap_or(f64::NAN)
    };
    for name in [
        "consul_raft_apply",
        "consul_raft_applied_index",
        "consul_raft_last_index",
        "consul_raft_commitTime_count",
        "consul_raft_leader_lastContact_count",
        "consul_raft_log_write_count",
        "consul_raft_state_leader",
        "consul_server_isLeader",
        "consul_autopilot_healthy",
        "consul_autopilot_failure_tolerance",
        "consul_state_kv_entries",
        "consul_kvs_apply_count",
        "consul_rpc_request",
    ] {
        wait_until(&format!("{name} of the leader above 0"), || value(leader, name) > 0.0);
    }
    wait_until("the follower's count of its role", || value(follower, "consul_raft_state_follower") > 0.0);
    assert_eq!(value(follower, "consul_server_isLeader"), 0.0);
}

#[test]
fn acl_metrics_are_exported_by_the_right_agent() {
    let servers = cluster_with(1, |builder| builder.acl());
    let server = &servers.servers[0];
    let client = AgentBuilder::acl(servers.client("c1")).start();
    for (kind, body) in
        [("policy", r#"{"Name": "a"}"#), ("role", r#"{"Name": "a"}"#), ("token", r#"{"Description": "a"}"#)]
    {
        let created = server.put_ok(&format!("/v1/acl/{kind}"), body).json();
        let id = created["ID"].as_str().or(created["AccessorID"].as_str()).expect("an id");
        assert_eq!(server.delete(&format!("/v1/acl/{kind}/{id}")).status, 200, "{kind}");
    }
    server.send("POST", "/v1/acl/login", r#"{"AuthMethod": "missing", "BearerToken": "x"}"#);
    server.send("POST", "/v1/acl/logout", "");
    let (_, secret) = server.token(r#"agent "c1" { policy = "read" }"#);
    for _ in 0..2 {
        wait_until("the token on the client agent", || {
            client.send_as(&secret, "GET", "/v1/agent/self", "").status == 200
        });
    }
    let documented = documented_names().into_iter().filter(|name| name.starts_with("consul_acl_"));
    let expected: Vec<String> = documented.filter(|name| !name.starts_with("consul_acl_blocked_")).collect();
    assert!(expected.len() > 6, "{expected:?}");
    for name in &expected {
        let agent = if name.contains("_cache_") { &client } else { server };
        wait_until(&format!("{name} of {}", agent.name), || {
            let have = exported(agent);
            have.contains(name) || have.contains(&format!("{name}_count"))
        });
    }
}

#[test]
fn certificate_expiry_metric_is_in_seconds() {
    let ca = TestCa::new("one");
    let files = ca.issue("agent", &["agent.test"], Validity::Valid);
    let tls = format!(
        "ports {{ https = 8501 }} tls {{ https {{ cert_file = {:?} key_file = {:?} }} }}",
        files.cert, files.key
    );
    let agent = server().file("tls.hcl", &tls).start();
    let der = files.der();
    let end = tribune::tls::x509::ParsedCert::from_der(&der).expect("a certificate").not_after as f64;
    wait_until("the expiry metric", || {
        let text = agent.get("/v1/agent/metrics?format=prometheus").text();
        let line = text.lines().find_map(|line| line.strip_prefix("consul_agent_tls_cert_expiry "));
        let Some(seconds_left) = line.and_then(|value| value.parse::<f64>().ok()) else { return false };
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("after 1970");
        assert!((end - now.as_secs_f64() - seconds_left).abs() < 60.0, "{seconds_left}");
        true
    });
}

#[test]
fn prometheus_needs_no_setting_and_can_be_turned_off() {
    let scrape = |config: &str| {
        let agent = server().file("telemetry.hcl", config).start();
        agent.get("/v1/agent/metrics?format=prometheus")
    };
    let response = scrape("");
    assert_eq!(response.status, 200, "{}", response.text());
    assert!(response.text().contains("\nconsul_version{"), "without the name of the host: {}", response.text());
    let off = scrape("telemetry { prometheus_retention_time = \"0s\" }");
    let reason = "Prometheus is not enabled since its retention time is not positive";
    assert_eq!((off.status, off.text().as_str()), (415, reason));
}
