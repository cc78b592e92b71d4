//! The catalog shows a failing check as critical even when the check has lost its token or its
//! file.

use crate::support::*;
use serde_json::{Value, json};
use std::path::PathBuf;

/// Returns a check of the agent's node from the catalog, or null.
fn catalog_check(agent: &TestAgent, id: &str) -> Value {
    let checks = agent.try_get_json("/v1/health/node/node1");
    checks.as_array().into_iter().flatten().find(|check| check["CheckID"] == id).cloned().unwrap_or_default()
}

#[track_caller]
fn wait_status(agent: &TestAgent, id: &str, status: &str) {
    wait_until(&format!("{id} to be {status}"), || catalog_check(agent, id)["Status"] == status);
}

/// Returns the registration of a service with a passing TTL check.
fn service(name: &str, check_id: &str) -> String {
    json!({ "Name": name, "Check": { "CheckID": check_id, "TTL": "1h", "Status": "passing" } }).to_string()
}

fn set_agent_token(agent: &TestAgent, secret: &str) {
    agent.put_ok("/v1/agent/token/agent", json!({ "Token": secret }).to_string());
}

/// Registers `web` with a token, and deletes the token.
fn register_with_deleted_token(agent: &TestAgent) {
    let (accessor, secret) = agent.token(r#"service "web" { policy = "write" }"#);
    assert_eq!(agent.send_as(&secret, "PUT", "/v1/agent/service/register", service("web", "up")).status, 200);
    wait_status(agent, "up", "passing");
    assert_eq!(agent.delete(&format!("/v1/acl/token/{accessor}")).status, 200);
}

#[test]
fn status_updates_fall_back_to_the_agent_token() {
    let agent = dev().acl().start();
    let (_, node_token) = agent.token(r#"node "node1" { policy = "write" } service_prefix "" { policy = "read" }"#);
    set_agent_token(&agent, &node_token);
    register_with_deleted_token(&agent);
    agent.put_ok("/v1/agent/check/fail/up?note=down", "");
    wait_status(&agent, "up", "critical");
    assert_eq!(catalog_check(&agent, "up")["Output"], "down");
    agent.put_ok("/v1/agent/check/pass/up", "");
    wait_status(&agent, "up", "passing");

    // `node:write` can neither add nor redefine a service's check.
    for (field, value, status) in [("Output", "x", 200), ("CheckID", "new", 403), ("Notes", "x", 403)] {
        let mut check = catalog_check(&agent, "up");
        check[field] = json!(value);
        let body = json!({ "Node": "node1", "SkipNodeUpdate": true, "Check": check }).to_string();
        let response = agent.send_as(&node_token, "PUT", "/v1/catalog/register", body);
        assert_eq!(response.status, status, "{field}: {}", response.text());
    }

    // Nor can it update the check of a service that the token may not read.
    let (_, denied) = agent.token(r#"node "node1" { policy = "write" } service "web" { policy = "deny" }"#);
    let mut check = catalog_check(&agent, "up");
    check["Output"] = json!("forged");
    let body = json!({ "Node": "node1", "SkipNodeUpdate": true, "Check": check }).to_string();
    assert_eq!(agent.send_as(&denied, "PUT", "/v1/catalog/register", body).status, 403);

    set_agent_token(&agent, &agent.token(r#"node "node1" { policy = "read" } service "web" { policy = "read" }"#).1);
    agent.put_ok("/v1/agent/check/fail/up", "");
    wait_until("an error in the log", || agent.log().contains("nor the agent token may update it"));
}

#[test]
fn privileged_agent_token_does_not_register_for_a_deleted_token() {
    let agent = dev().acl().start();
    register_with_deleted_token(&agent);
    agent.put_ok("/v1/catalog/deregister", r#"{"Node": "node1", "CheckID": "up"}"#);
    agent.put_ok("/v1/agent/check/fail/up", "");
    wait_until("the denial", || agent.log().contains("Check registration blocked by ACLs"));
    assert_eq!(catalog_check(&agent, "up"), Value::Null);
}

/// Returns the file in a directory of the data directory that belongs to a check.
#[track_caller]
fn check_file(agent: &TestAgent, directory: &str, id: &str) -> PathBuf {
    let paths = std::fs::read_dir(agent.dir.join("data").join(directory)).expect("a directory").flatten();
    let field = format!(r#""CheckID":"{id}""#);
    let is_wanted = |path: &PathBuf| std::fs::read_to_string(path).is_ok_and(|json| json.contains(&field));
    paths.map(|entry| entry.path()).find(is_wanted).unwrap_or_else(|| panic!("no file for {id} in {directory}"))
}

#[track_caller]
fn wait_corrupt(agent: &TestAgent, id: &str) -> Value {
    wait_for(&format!("the reason in {id}"), || {
        let check = catalog_check(agent, id);
        let has_reason = check["Output"].as_str().is_some_and(|output| output.contains("cannot be read"));
        (check["Status"] == "critical" && has_reason).then_some(check)
    })
}

#[test]
fn corrupt_check_file_makes_only_its_service_critical() {
    let mut agent = server().start();
    for (name, check_id) in [("web", "up"), ("db", "db-up"), ("intact", "intact-up")] {
        agent.put_ok("/v1/agent/service/register", service(name, check_id));
    }
    agent.put_ok("/v1/agent/service/register", r#"{"Name": "api", "Port": 1, "Connect": {"SidecarService": {}}}"#);
    agent.kill();
    let sidecar_check = "service:api-sidecar-proxy:1";
    std::fs::write(check_file(&agent, "checks", "up"), "").expect("written");
    std::fs::write(check_file(&agent, "checks", sidecar_check), "{").expect("written");
    // A data directory from an older version has no owner records.
    std::fs::remove_file(check_file(&agent, "checks/owners", sidecar_check)).expect("removed");
    let unreadable = check_file(&agent, "checks", "db-up");
    std::fs::remove_file(&unreadable).and_then(|()| std::fs::create_dir(&unreadable)).expect("replaced");
    for _ in 0..2 {
        agent.restart();
        for (id, service) in [("up", "web"), ("db-up", "db"), (sidecar_check, "api-sidecar-proxy")] {
            assert_eq!(agent.get("/v1/agent/checks").json()[id]["Status"], "critical");
            assert_eq!(wait_corrupt(&agent, id)["ServiceID"], service);
        }
        assert_eq!([agent.passing("web").len(), agent.passing("intact").len()], [0, 1]);
    }
    agent.put_ok("/v1/agent/service/register", service("web", "up"));
    agent.put_ok("/v1/agent/check/deregister/db-up", "");
    agent.restart();
    let checks = agent.get("/v1/agent/checks").json();
    assert_eq!([&checks["up"]["Status"], &checks["db-up"]], [&json!("passing"), &Value::Null]);
}

#[test]
fn corrupt_file_of_an_unknown_check_makes_the_node_critical() {
    let mut agent = server().start();
    agent.put_ok("/v1/agent/service/register", service("web", "up"));
    agent.kill();
    for directory in ["checks", "checks/owners"] {
        std::fs::write(check_file(&agent, directory, "up"), "").expect("written");
    }
    agent.restart();
    let checks = agent.get("/v1/agent/checks").json();
    let id = checks.as_object().and_then(|checks| checks.keys().next()).expect("a check");
    assert_eq!(wait_corrupt(&agent, id)["ServiceID"], "");
    agent.put_ok("/v1/agent/service/register", service("web", "up"));
    wait_until("a passing service", || agent.passing("web").len() == 1);
}

#[test]
fn corrupt_state_file_overrides_a_passing_initial_status() {
    let mut agent = server().hcl(r#"check { id = "disk" name = "disk" ttl = "1h" status = "passing" }"#).start();
    agent.put_ok("/v1/agent/check/fail/disk", "");
    agent.kill();
    std::fs::write(check_file(&agent, "checks/state", "disk"), "").expect("written");
    agent.restart();
    wait_corrupt(&agent, "disk");
}
