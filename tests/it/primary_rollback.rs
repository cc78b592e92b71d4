//! A secondary datacenter keeps its replicated data when the primary loses state.

use crate::support::cluster::*;
use crate::support::*;
use serde_json::{Value, json};

const PRIMARY: &str = r#"primary_datacenter = "dc1" connect { enabled = true }"#;

fn write_entry(agent: &TestAgent, name: &str) {
    let entry = json!({ "Kind": "service-defaults", "Name": name }).to_string();
    wait_until("a write", || agent.put("/v1/config", &entry).status == 200);
}

fn has_entry(agent: &TestAgent, name: &str) -> bool {
    !agent.try_get_json(&format!("/v1/config/service-defaults/{name}?stale")).is_null()
}

fn health(agent: &TestAgent) -> String {
    stdout(&agent.cli(&["health"]))
}

/// Restarts a server with an empty data directory.
fn wipe(server: &mut TestAgent, secondary: &TestAgent) {
    server.kill();
    std::fs::remove_dir_all(server.dir.join("data")).expect("removed");
    server.restart_member();
    wait_until("the WAN join", || server.cli(&["join", "-wan", &secondary.address]).status.success());
    wait_until("a leader", || server.known_leader().is_some());
}

fn snapshot(server: &TestAgent, action: &str) {
    server.cli_ok(&["snapshot", action, &server.dir.join("backup.snap").display().to_string()]);
}

/// Returns the IDs of everything that a datacenter replicates, apart from federation states.
fn replicated(agent: &TestAgent) -> Vec<Value> {
    let lists = [("acl/tokens", "AccessorID"), ("acl/policies", "ID"), ("acl/roles", "ID"), ("config/", "Name")];
    let mut ids = vec![agent.try_get_json("/v1/connect/ca/roots")["ActiveRootID"].clone()];
    for (path, field) in lists {
        let rows = agent.try_get_json(&format!("/v1/{path}"));
        ids.extend(rows.as_array().into_iter().flatten().map(|row| row[field].clone()));
    }
    ids
}

/// Starts a secondary datacenter with ACLs and token replication.
fn secondary(primary: &TestAgent) -> TestAgent {
    let acl = format!(
        r#"acl {{ enabled = true default_policy = "deny" enable_token_replication = true
                  tokens {{ agent = "{MANAGEMENT}" replication = "{MANAGEMENT}" }} }}"#
    );
    let far = member("far").server_of(1).arg("-datacenter=dc2").arg(format!("-retry-join-wan={}", primary.address));
    let mut far = far.file("primary.hcl", PRIMARY).hcl(&acl).no_wait().start();
    far.use_token(MANAGEMENT);
    far
}

#[test]
fn replication_pauses_while_the_primary_is_empty_and_resumes_after_its_restore() {
    let mut near = member("near").acl().server_of(1).hcl(PRIMARY).start();
    write_entry(&near, "web");
    near.token(r#"key "a" { policy = "read" }"#);
    near.put_ok("/v1/acl/role", r#"{"Name": "ops"}"#);
    near.put_ok("/v1/connect/intentions/exact?source=web&destination=db", r#"{"Action": "deny"}"#);
    let mut far = secondary(&near);
    wait_until("replication", || replicated(&far) == replicated(&near));
    let before = replicated(&far);
    snapshot(&near, "save");

    wipe(&mut near, &far);
    let all_paused = "policies, roles, tokens, config entries, federation states, CA roots is paused";
    wait_until("the pause in `tribune health`", || health(&far).contains(all_paused));
    let status = far.get("/v1/acl/replication").json();
    assert_eq!(status["Running"], false);
    assert!(status["LastErrorMessage"].as_str().is_some_and(|error| error.contains("lost its state")), "{status}");

    // The pause outlasts a restart of the secondary, even when the primary's indexes overtake the
    // old ones.
    far.kill();
    for number in 0..100 {
        near.put_ok("/v1/kv/filler", number.to_string());
    }
    write_entry(&near, "new");
    near.token("");
    near.put_ok("/v1/acl/role", r#"{"Name": "new"}"#);
    let pauses = far.log().matches("replication is paused").count();
    far.restart_member();
    wait_until("six more pauses in the log", || far.log().matches("replication is paused").count() >= pauses + 6);
    assert_eq!(replicated(&far), before);

    snapshot(&near, "restore");
    wait_until("replication to resume", || far.try_get_json("/v1/acl/replication")["Running"] == true);
    wait_until("no fault", || !health(&far).contains("paused"));
    assert_eq!(replicated(&far), before);
    write_entry(&near, "later");
    wait_until("a new entry", || has_entry(&far, "later"));
}

#[test]
fn operator_accepts_a_rollback_to_an_older_snapshot() {
    let near = member("near").server_of(1).hcl(PRIMARY).start();
    let join = format!("-retry-join-wan={}", near.address);
    let far = member("far").server_of(1).arg("-datacenter=dc2").arg(join).hcl(PRIMARY).start();
    write_entry(&near, "old");
    wait_until("replication", || replicated(&far) == replicated(&near) && replicated(&far)[0] != "");
    assert_eq!(far.cli_ok(&["operator", "resume-replication"]), "Replication is not paused\n");
    snapshot(&near, "save");
    write_entry(&near, "new");
    wait_until("replication", || has_entry(&far, "new"));
    snapshot(&near, "restore");
    wait_until("the pause in `tribune health`", || health(&far).contains("went backwards"));
    assert!(has_entry(&far, "new"));
    assert_eq!(far.cli_ok(&["operator", "resume-replication"]), "Replication resumed\n");
    wait_until("the rollback", || !has_entry(&far, "new") && has_entry(&far, "old"));
    wait_until("no fault", || !health(&far).contains("paused"));
}

/// Starts a primary and a secondary datacenter with ACLs and token replication.
fn federation() -> (TestAgent, TestAgent) {
    let near = member("near").acl().server_of(1).hcl(PRIMARY).start();
    write_entry(&near, "web");
    let far = secondary(&near);
    (near, far)
}

#[track_caller]
fn wait_replicated(near: &TestAgent, far: &TestAgent) {
    wait_until("replication", || replicated(far) == replicated(near) && replicated(far)[0] != "");
}

#[test]
fn unrelated_writes_do_not_end_a_pause() {
    let (near, mut far) = federation();
    let (revoked, _) = near.token("");
    wait_replicated(&near, &far);
    snapshot(&near, "save");
    // The rollback loses a config entry and brings back a revoked token.
    assert_eq!(near.delete(&format!("/v1/acl/token/{revoked}")).status, 200);
    write_entry(&near, "new");
    wait_replicated(&near, &far);
    let (before, current) = (replicated(&far), near.dir.join("current.snap").display().to_string());
    near.cli_ok(&["snapshot", "save", &current]);
    snapshot(&near, "restore");
    wait_until("both pauses", || health(&far).matches("went backwards").count() == 2);

    far.kill();
    near.put_ok("/v1/acl/token", r#"{"Local": true}"#);
    write_entry(&near, "unrelated");
    far.restart_member();
    wait_until("the pause to hold", || {
        let health = health(&far);
        health.contains("tokens, config entries is paused") && health.contains("operator resume-replication")
    });
    assert_eq!(replicated(&far), before);

    near.cli_ok(&["snapshot", "restore", &current]);
    write_entry(&near, "later");
    wait_until("a new entry", || has_entry(&far, "later"));
    wait_until("no fault", || !health(&far).contains("paused"));
    wait_replicated(&near, &far);
}

#[test]
fn resume_accepts_only_the_primary_that_exists_then() {
    let (mut near, far) = federation();
    near.token("");
    wait_replicated(&near, &far);
    snapshot(&near, "save");
    near.put_ok("/v1/acl/role", r#"{"Name": "lost"}"#);
    wait_replicated(&near, &far);
    snapshot(&near, "restore");
    wait_until("the pause", || health(&far).contains("went backwards"));
    let root = replicated(&far)[0].clone();
    let tokens = far.get("/v1/acl/tokens").json();

    near.kill();
    let output = far.cli(&["operator", "resume-replication"]);
    assert!(!output.status.success(), "an unreachable primary was accepted");
    near.restart_member();
    wait_until("the resume", || stdout(&far.cli(&["operator", "resume-replication"])) == "Replication resumed\n");
    wipe(&mut near, &far);
    let all_paused = "policies, roles, tokens, config entries, federation states, CA roots is paused";
    wait_until("another pause", || health(&far).contains(all_paused));
    assert_eq!((&replicated(&far)[0], far.get("/v1/acl/tokens").json()), (&root, tokens));

    assert_eq!(far.cli_ok(&["operator", "resume-replication"]), "Replication resumed\n");
    wait_replicated(&near, &far);
}

/// A secondary stores rollback-detection records (the primary's last known state) in its system
/// metadata, keyed by the primary's name. After the primary is renamed it has no such records, as
/// after an upgrade from a version that did not store them.
#[test]
fn secondary_without_records_recognizes_a_different_primary() {
    let (mut near, mut far) = federation();
    wait_replicated(&near, &far);
    let before = replicated(&far);
    near.kill();
    far.kill();
    let settings = PRIMARY.replace("dc1", "dc3");
    let other = member("other").acl().server_of(1).arg("-datacenter=dc3").hcl(&settings).start();
    std::fs::write(far.dir.join("config/primary.hcl"), &settings).expect("written");
    far.restart_member();
    wait_until("the WAN join", || other.cli(&["join", "-wan", &far.address]).status.success());
    wait_until("the pause", || health(&far).contains("tokens, config entries, federation states, CA roots is paused"));
    assert_eq!(replicated(&far), before);
}
