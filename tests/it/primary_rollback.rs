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
fn replicated_ids(agent: &TestAgent) -> Vec<Value> {
    let lists = [("acl/tokens", "AccessorID"), ("acl/policies", "ID"), ("acl/roles", "ID"), ("config/", "Name")];
    let mut ids = vec![agent.try_get_json("/v1/connect/ca/roots")["ActiveRootID"].clone()];
    for (path, field) in lists {
        let rows = agent.try_get_json(&format!("/v1/{path}"));
        ids.extend(rows.as_array().into_iter().flatten().map(|row| row[field].clone()));
    }
    ids
}

/// Starts a secondary datacenter with ACLs and token replication.
fn start_secondary(primary: &TestAgent) -> TestAgent {
    let acl = format!(
        r#"acl {{ enabled = true default_policy = "deny" enable_token_replication = true
                  tokens {{ agent = "{MANAGEMENT}" replication = "{MANAGEMENT}" }} }}"#
    );
    let secondary =
        member("far").server_of(1).arg("-datacenter=dc2").arg(format!("-retry-join-wan={}", primary.address));
    let mut secondary = secondary.file("primary.hcl", PRIMARY).hcl(&acl).no_wait().start();
    secondary.use_token(MANAGEMENT);
    secondary
}

#[test]
fn replication_pauses_while_the_primary_is_empty_and_resumes_after_its_restore() {
    let mut primary = member("near").acl().server_of(1).hcl(PRIMARY).start();
    write_entry(&primary, "web");
    primary.token(r#"key "a" { policy = "read" }"#);
    primary.put_ok("/v1/acl/role", r#"{"Name": "ops"}"#);
    primary.put_ok("/v1/connect/intentions/exact?source=web&destination=db", r#"{"Action": "deny"}"#);
    let mut secondary = start_secondary(&primary);
    wait_until("replication", || replicated_ids(&secondary) == replicated_ids(&primary));
    let before = replicated_ids(&secondary);
    snapshot(&primary, "save");

    wipe(&mut primary, &secondary);
    let all_paused = "policies, roles, tokens, config entries, federation states, CA roots is paused";
    wait_until("the pause in `tribune health`", || health(&secondary).contains(all_paused));
    let status = secondary.get("/v1/acl/replication").json();
    assert_eq!(status["Running"], false);
    assert!(status["LastErrorMessage"].as_str().is_some_and(|error| error.contains("lost its state")), "{status}");

    // The pause outlasts a restart of the secondary, even when the primary's indexes overtake the
    // old ones.
    secondary.kill();
    for number in 0..100 {
        primary.put_ok("/v1/kv/filler", number.to_string());
    }
    write_entry(&primary, "new");
    primary.token("");
    primary.put_ok("/v1/acl/role", r#"{"Name": "new"}"#);
    let pauses = secondary.log().matches("replication is paused").count();
    secondary.restart_member();
    wait_until("six more pauses in the log", || secondary.log().matches("replication is paused").count() >= pauses + 6);
    assert_eq!(replicated_ids(&secondary), before);

    snapshot(&primary, "restore");
    wait_until("replication to resume", || secondary.try_get_json("/v1/acl/replication")["Running"] == true);
    wait_until("no fault", || !health(&secondary).contains("paused"));
    assert_eq!(replicated_ids(&secondary), before);
    write_entry(&primary, "later");
    wait_until("a new entry", || has_entry(&secondary, "later"));
}

#[test]
fn operator_accepts_a_rollback_to_an_older_snapshot() {
    let primary = member("near").server_of(1).hcl(PRIMARY).start();
    let join = format!("-retry-join-wan={}", primary.address);
    let secondary = member("far").server_of(1).arg("-datacenter=dc2").arg(join).hcl(PRIMARY).start();
    write_entry(&primary, "old");
    wait_until("replication", || {
        replicated_ids(&secondary) == replicated_ids(&primary) && replicated_ids(&secondary)[0] != ""
    });
    assert_eq!(secondary.cli_ok(&["operator", "resume-replication"]), "Replication is not paused\n");
    snapshot(&primary, "save");
    write_entry(&primary, "new");
    wait_until("replication", || has_entry(&secondary, "new"));
    snapshot(&primary, "restore");
    wait_until("the pause in `tribune health`", || health(&secondary).contains("went backwards"));
    assert!(has_entry(&secondary, "new"));
    assert_eq!(secondary.cli_ok(&["operator", "resume-replication"]), "Replication resumed\n");
    wait_until("the rollback", || !has_entry(&secondary, "new") && has_entry(&secondary, "old"));
    wait_until("no fault", || !health(&secondary).contains("paused"));
}

/// Starts a primary and a secondary datacenter with ACLs and token replication.
fn federation() -> (TestAgent, TestAgent) {
    let primary = member("near").acl().server_of(1).hcl(PRIMARY).start();
    write_entry(&primary, "web");
    let secondary = start_secondary(&primary);
    (primary, secondary)
}

#[track_caller]
fn wait_replicated(primary: &TestAgent, secondary: &TestAgent) {
    wait_until("replication", || {
        replicated_ids(secondary) == replicated_ids(primary) && replicated_ids(secondary)[0] != ""
    });
}

#[test]
fn unrelated_writes_do_not_end_a_pause() {
    let (primary, mut secondary) = federation();
    let (revoked, _) = primary.token("");
    wait_replicated(&primary, &secondary);
    snapshot(&primary, "save");
    // The rollback loses a config entry and brings back a revoked token.
    assert_eq!(primary.delete(&format!("/v1/acl/token/{revoked}")).status, 200);
    write_entry(&primary, "new");
    wait_replicated(&primary, &secondary);
    let (before, current) = (replicated_ids(&secondary), primary.dir.join("current.snap").display().to_string());
    primary.cli_ok(&["snapshot", "save", &current]);
    snapshot(&primary, "restore");
    wait_until("both pauses", || health(&secondary).matches("went backwards").count() == 2);

    secondary.kill();
    primary.put_ok("/v1/acl/token", r#"{"Local": true}"#);
    write_entry(&primary, "unrelated");
    secondary.restart_member();
    wait_until("the pause to hold", || {
        let health = health(&secondary);
        health.contains("tokens, config entries is paused") && health.contains("operator resume-replication")
    });
    assert_eq!(replicated_ids(&secondary), before);

    primary.cli_ok(&["snapshot", "restore", &current]);
    write_entry(&primary, "later");
    wait_until("a new entry", || has_entry(&secondary, "later"));
    wait_until("no fault", || !health(&secondary).contains("paused"));
    wait_replicated(&primary, &secondary);
}

#[test]
fn resume_accepts_only_the_primary_that_exists_then() {
    let (mut primary, secondary) = federation();
    primary.token("");
    wait_replicated(&primary, &secondary);
    snapshot(&primary, "save");
    primary.put_ok("/v1/acl/role", r#"{"Name": "lost"}"#);
    wait_replicated(&primary, &secondary);
    snapshot(&primary, "restore");
    wait_until("the pause", || health(&secondary).contains("went backwards"));
    let root = replicated_ids(&secondary)[0].clone();
    let tokens = secondary.get("/v1/acl/tokens").json();

    primary.kill();
    let output = secondary.cli(&["operator", "resume-replication"]);
    assert!(!output.status.success(), "an unreachable primary was accepted");
    primary.restart_member();
    wait_until("the resume", || stdout(&secondary.cli(&["operator", "resume-replication"])) == "Replication resumed\n");
    wipe(&mut primary, &secondary);
    let all_paused = "policies, roles, tokens, config entries, federation states, CA roots is paused";
    wait_until("another pause", || health(&secondary).contains(all_paused));
    assert_eq!((&replicated_ids(&secondary)[0], secondary.get("/v1/acl/tokens").json()), (&root, tokens));

    assert_eq!(secondary.cli_ok(&["operator", "resume-replication"]), "Replication resumed\n");
    wait_replicated(&primary, &secondary);
}

/// A secondary stores rollback-detection records (the primary's last known state) in its system
/// metadata, keyed by the primary's name. After the primary is renamed it has no such records, as
/// after an upgrade from a version that did not store them.
#[test]
fn secondary_without_records_recognizes_a_different_primary() {
    let (mut primary, mut secondary) = federation();
    wait_replicated(&primary, &secondary);
    let before = replicated_ids(&secondary);
    primary.kill();
    secondary.kill();
    let settings = PRIMARY.replace("dc1", "dc3");
    let other = member("other").acl().server_of(1).arg("-datacenter=dc3").hcl(&settings).start();
    std::fs::write(secondary.dir.join("config/primary.hcl"), &settings).expect("written");
    secondary.restart_member();
    wait_until("the WAN join", || other.cli(&["join", "-wan", &secondary.address]).status.success());
    wait_until("the pause", || {
        health(&secondary).contains("tokens, config entries, federation states, CA roots is paused")
    });
    assert_eq!(replicated_ids(&secondary), before);
}
