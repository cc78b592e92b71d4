//! `operator raft verify`, and servers that are too old for their cluster. Faults are injected by
//! editing snapshot files.

use crate::support::cluster::{Cluster, cluster, cluster_with};
use crate::support::*;
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use tribune::raft::archive;
use tribune::state::version::SUPPORTED;

/// Runs a replica check. Returns the exit status and the report, which is null if the command
/// failed.
pub fn verify(agent: &TestAgent) -> (i32, Value) {
    let output = agent.cli(&["operator", "raft", "verify", "-format=json"]);
    (output.status.code().expect("an exit status"), serde_json::from_slice(&output.stdout).unwrap_or_default())
}

/// Repeats the check until it reaches every server, and asserts that it never finds a mismatch.
#[track_caller]
pub fn assert_replicas_equal(agent: &TestAgent) {
    wait_until("a complete replica check", || {
        let (code, report) = verify(agent);
        assert_ne!(code, 2, "{report:#}");
        code == 0
    });
}

/// Returns the status of each server in a report.
pub fn statuses(report: &Value) -> Vec<&str> {
    report["Servers"].as_array().into_iter().flatten().filter_map(|server| server["Status"].as_str()).collect()
}

/// Returns the cluster version as far as a server has applied the log.
pub fn cluster_version(server: &TestAgent) -> u32 {
    let stats = &server.try_get_json("/v1/agent/self")["Stats"];
    stats["cluster_version"]["current"].as_str().and_then(|version| version.parse().ok()).unwrap_or(0)
}

/// Waits until every server is at the newest cluster version.
#[track_caller]
pub fn wait_newest_version(cluster: &Cluster) {
    wait_until("the newest cluster version", || cluster.servers.iter().all(|it| cluster_version(it) == SUPPORTED.max));
}

/// Makes this server, rather than the leader, write a Raft snapshot.
#[track_caller]
pub fn take_snapshot(server: &TestAgent) {
    wait_until("a local snapshot", || server.try_get("/v1/snapshot?stale").is_some_and(|it| it.status == 200));
}

/// Returns the snapshot files of a server.
pub fn snapshot_files(server: &TestAgent) -> Vec<PathBuf> {
    let files = fs::read_dir(server.dir.join("data/raft/snapshots")).expect("the snapshot directory").flatten();
    let mut files: Vec<_> =
        files.map(|file| file.path()).filter(|it| it.extension() == Some("snap".as_ref())).collect();
    files.sort();
    files
}

/// Replaces bytes of the state in an archive and recomputes its checksums.
pub fn edit_archive(path: &Path, from: &[u8], to: &[u8]) {
    let mut state = Vec::new();
    let mut meta = archive::read(File::open(path).expect("opens"), &mut state).expect("a valid archive");
    let at = state.windows(from.len()).position(|window| window == from).expect("the bytes to replace");
    state[at..at + to.len()].copy_from_slice(to);
    archive::write(File::create(path).expect("creates"), &mut meta, |out| out.write_all(&state)).expect("writes");
}

/// Makes an archive look as if a cluster of version 99 had written it.
fn set_future_version(path: &Path) {
    let field = |version: u8| [b"ClusterVersion".as_slice(), &[version]].concat();
    edit_archive(path, &field(SUPPORTED.max as u8), &field(99));
}

fn health(agent: &TestAgent) -> String {
    stdout(&agent.cli(&["health"]))
}

fn wait_mismatch_gauge(server: &TestAgent, count: u32) {
    let is_gauge = |line: &str| line.contains("raft_replica_mismatches") && line.ends_with(&format!(" {count}"));
    wait_until("the gauge", || server.get("/v1/agent/metrics?format=prometheus").text().lines().any(is_gauge));
}

#[test]
fn a_diverged_replica_is_detected_reported_and_repaired() {
    let mut cluster = cluster(3);
    let (leader, victim) = (cluster.leader(), cluster.follower());
    let other = 3 - leader - victim;
    cluster.servers[leader].write("balance", "one hundred");
    cluster.wait_replicated("balance", "one hundred");
    assert_replicas_equal(&cluster.servers[victim]);

    take_snapshot(&cluster.servers[victim]);
    cluster.servers[victim].kill();
    let (code, report) = verify(&cluster.servers[leader]);
    assert_eq!((code, statuses(&report)[victim]), (1, "unreachable"), "{report:#}");
    assert!(!health(&cluster.servers[leader]).contains("differed"));

    snapshot_files(&cluster.servers[victim]).iter().for_each(|file| edit_archive(file, b"one hundred", b"two hundred"));
    cluster.servers[victim].restart_member();
    let report = wait_for("a mismatch", || Some(verify(&cluster.servers[other])).filter(|(code, _)| *code == 2)).1;
    for (number, server) in report["Servers"].as_array().expect("servers").iter().enumerate() {
        let expected = if number == victim { json!(["mismatch", ["kv"]]) } else { json!(["ok", []]) };
        assert_eq!(json!([server["Status"], server["Tables"]]), expected, "{report:#}");
    }
    let table = stdout(&cluster.servers[other].cli(&["operator", "raft", "verify"]));
    let name = cluster.servers[victim].name.clone();
    assert!(table.lines().any(|line| line.starts_with(&name) && line.ends_with("mismatch in kv")), "{table}");
    let is_logged = |line: &str| line.contains("ERROR") && line.contains("whose state has diverged");
    assert!(cluster.servers.iter().any(|server| server.log().lines().any(is_logged)));
    wait_mismatch_gauge(&cluster.servers[leader], 1);

    // The next leader reports it without running a check.
    let id = report["Servers"][other]["ID"].as_str().expect("an ID");
    wait_until("another leader", || {
        cluster.servers[leader].cli(&["operator", "raft", "transfer-leader", &format!("-id={id}")]);
        cluster.leader_now() == Some(other)
    });
    let line = format!("the state of server {name} differed");
    wait_until("the line in `health`", || health(&cluster.servers[other]).contains(&line));

    // The repair of docs/operations.md.
    cluster.servers[victim].cli_ok(&["leave"]);
    cluster.servers[victim].wait_exit();
    let data = cluster.servers[victim].dir.join("data");
    fs::rename(&data, data.with_extension("diverged")).expect("moves");
    cluster.servers[victim].restart_member();
    cluster.wait_voters(3);
    assert_replicas_equal(&cluster.servers[other]);
    cluster.wait_replicated("balance", "one hundred");
    assert!(!health(&cluster.servers[other]).contains("differed"));
    wait_mismatch_gauge(&cluster.servers[other], 0);
}

#[test]
fn replicas_are_checked_periodically() {
    let cluster = cluster_with(3, |builder| builder.hcl(r#"raft_verify_interval = "200ms""#));
    let passed = |line: &str| line.contains("replica check passed") && line.contains("servers=3");
    wait_until("a periodic check", || cluster.servers.iter().any(|server| server.log().lines().any(passed)));
}

#[test]
fn restoring_a_consul_archive_keeps_the_version_and_leaves_equal_replicas() {
    let mut cluster = cluster(3);
    wait_newest_version(&cluster);
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/vectors/snapshot-connect.snap");
    cluster.servers[0].cli_ok(&["snapshot", "restore", archive]);
    assert_eq!(cluster_version(&cluster.servers[cluster.leader()]), SUPPORTED.max);
    assert_replicas_equal(&cluster.servers[0]);
    let follower = cluster.follower();
    take_snapshot(&cluster.servers[follower]);
    cluster.servers[follower].restart_member();
    assert_replicas_equal(&cluster.servers[follower]);
}

#[test]
fn a_server_does_not_start_on_or_restore_the_data_of_a_newer_cluster() {
    let mut server = server().start();
    assert!(server.cli_ok(&["info"]).contains(&format!("cluster_version:\n\tcurrent = {}\n", SUPPORTED.max)));
    server.write("k", "v");
    let archive = server.dir.join("future.snap");
    server.cli_ok(&["snapshot", "save", &archive.to_string_lossy()]);
    set_future_version(&archive);
    let restore = server.cli(&["snapshot", "restore", &archive.to_string_lossy()]);
    assert!(stderr(&restore).contains("this snapshot requires cluster version 99"), "{}", stderr(&restore));
    assert_eq!(server.read("k").as_deref(), Some("v"));

    server.kill();
    let files = snapshot_files(&server);
    files.iter().for_each(|file| set_future_version(file));
    server.restart_no_wait();
    assert_eq!(server.wait_exit(), Some(1));
    assert!(server.log().contains("the cluster is at version 99, but this server supports cluster versions 1 to"));
    assert_eq!(snapshot_files(&server), files, "the snapshot is not set aside as corrupt");
}

#[test]
fn a_server_stops_when_it_receives_the_snapshot_of_a_newer_cluster() {
    let snapshot_settings = |threshold: u32| {
        format!("raft_snapshot_threshold = {threshold}\nraft_snapshot_interval = \"50ms\"\nraft_trailing_logs = 1")
    };
    let mut cluster = cluster_with(1, |builder| builder.file("snapshots.hcl", &snapshot_settings(5)));
    wait_newest_version(&cluster);
    let leader = &mut cluster.servers[0];
    // The log is purged up to the older of the two retained snapshots.
    let mut snapshots_seen = std::collections::BTreeSet::new();
    wait_until("a purged log", || {
        leader.write("k", &rand::random::<u64>().to_string());
        snapshots_seen.extend(snapshot_files(leader));
        snapshots_seen.len() > 4
    });
    leader.write_config("snapshots.hcl", &snapshot_settings(100_000));
    leader.restart_member();
    leader.write("k", "v");
    snapshot_files(leader).iter().for_each(|file| set_future_version(file));

    let mut joining = cluster.joining_server("s2").no_wait().start();
    assert_eq!(joining.wait_exit(), Some(1));
    assert!(joining.log().contains("the cluster is at version 99, but this server supports"), "{}", joining.log());
}
