//! Upgrades from the previous on-disk and wire format (`tests/vectors/upgrade/README.md`).

use crate::replica_check::*;
use crate::support::cluster::{Cluster, cluster_of, member, member_of, start_together};
use crate::support::traffic::{Downtimes, Endpoint, Traffic};
use crate::support::*;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::fs::File;
use tribune::state::version::{BASE, SUPPORTED};

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/vectors/upgrade/cluster.tar.gz");

/// The data is written in two batches, so that one is in a snapshot and the other only in the log.
const BATCHES: [&str; 2] = ["snapshot", "log"];

fn with_settings(builder: AgentBuilder) -> AgentBuilder {
    builder.acl().hcl("connect { enabled = true }")
}

/// Writes rows of most tables, all named after `batch`.
fn populate(server: &TestAgent, batch: &str) {
    let put = |target: &str, body: Value| server.put_ok(target, body.to_string());
    let post = |target: &str, body: Value| {
        let response = server.send("POST", target, body.to_string());
        assert_eq!(response.status, 200, "{target}: {}", response.text());
    };
    let register = |service: Value| {
        let check = json!({ "Name": service["Service"], "ServiceID": service["Service"], "Status": "passing" });
        put(
            "/v1/catalog/register",
            json!({ "Node": batch, "Address": "127.0.0.9", "Service": service, "Check": check }),
        )
    };
    register(json!({ "Service": batch, "Port": 80, "Tags": ["a"], "Meta": { "b": "c" } }));
    let proxy = json!({ "DestinationServiceName": batch, "Config": { "protocol": "tcp", "ratio": 0.5 } });
    register(json!({ "Service": format!("{batch}-proxy"), "Kind": "connect-proxy", "Port": 81, "Proxy": proxy }));
    let session = put("/v1/session/create", json!({ "Node": batch, "Checks": [], "NodeChecks": [] })).json();
    server.put_ok(&format!("/v1/kv/{batch}/lock?acquire={}", session["ID"].as_str().expect("an ID")), "held");
    put("/v1/txn", json!([{ "KV": { "Verb": "set", "Key": format!("{batch}/deleted"), "Value": "eA==" } }]));
    assert_eq!(server.delete(&format!("/v1/kv/{batch}/deleted")).status, 200);
    post("/v1/query", json!({ "Name": batch, "Service": { "Service": batch } }));
    put("/v1/config", json!({ "Kind": "service-defaults", "Name": batch, "Protocol": "http" }));
    post("/v1/connect/intentions", json!({ "SourceName": "web", "DestinationName": batch, "Action": "allow" }));
    put("/v1/acl/policy", json!({ "Name": batch, "Rules": "key_prefix \"\" { policy = \"read\" }" }));
    put("/v1/acl/role", json!({ "Name": batch, "Policies": [{ "Name": batch }] }));
    put("/v1/acl/token", json!({ "Description": batch, "Roles": [{ "Name": batch }] }));
    server.put_ok(&format!("/v1/kv/{batch}/done"), batch);
}

/// Asserts that a server's own state has what [`populate`] wrote.
#[track_caller]
fn assert_populated(server: &TestAgent, batch: &str) {
    let get = |target: String| server.try_get_json(&format!("{target}?stale"));
    wait_until("the last key of the batch", || !get(format!("/v1/kv/{batch}/done")).is_null());
    let lock = &get(format!("/v1/kv/{batch}/lock"))[0];
    assert_eq!(get(format!("/v1/session/node/{batch}"))[0]["ID"].as_str().expect("a session"), lock["Session"]);
    assert_eq!(server.get(&format!("/v1/kv/{batch}/deleted?stale")).status, 404);
    assert_eq!(get(format!("/v1/health/connect/{batch}"))[0]["Service"]["Proxy"]["Config"]["ratio"], 0.5);
    assert_eq!(get(format!("/v1/query/{batch}/execute"))["Nodes"][0]["Checks"][0]["Status"], "passing");
    assert_eq!(get(format!("/v1/config/service-defaults/{batch}"))["Protocol"], "http");
    assert_eq!(get(format!("/v1/config/service-intentions/{batch}"))["Sources"][0]["Action"], "allow");
    assert_eq!(get(format!("/v1/acl/role/name/{batch}"))["Policies"][0]["Name"], batch);
    let tokens = get("/v1/acl/tokens".into());
    assert!(tokens.as_array().expect("tokens").iter().any(|token| token["Description"] == batch));
}

/// Populates a cluster. The first two servers take a snapshot halfway, and the third has everything
/// in its log.
fn populate_cluster(cluster: &Cluster) {
    wait_until("the CA", || !cluster.servers[0].try_get_json("/v1/connect/ca/roots")["Roots"][0].is_null());
    populate(&cluster.servers[0], BATCHES[0]);
    for server in &cluster.servers[..2] {
        assert_populated(server, BATCHES[0]);
        take_snapshot(server);
    }
    populate(&cluster.servers[0], BATCHES[1]);
    assert_all_populated(cluster);
}

#[track_caller]
fn assert_all_populated(cluster: &Cluster) {
    for server in &cluster.servers {
        BATCHES.iter().for_each(|batch| assert_populated(server, batch));
    }
}

fn write_fixture(previous: &str) {
    // No other test uses these addresses, which the servers of the fixture dial until they have
    // found each other.
    let builder = |number| member_of(previous, &format!("s{number}")).address(&format!("127.250.0.{number}"));
    let mut cluster = start_together((1..=3).map(builder).collect(), |it| with_settings(it.server_of(3)));
    populate_cluster(&cluster);
    cluster.servers.iter_mut().for_each(TestAgent::kill);
    let mut tar = tar::Builder::new(GzEncoder::new(File::create(FIXTURE).expect("creates"), Compression::best()));
    tar.mode(tar::HeaderMode::Deterministic);
    tar.sparse(false);
    for TestAgent { name, dir, .. } in &cluster.servers {
        tar.append_path_with_name(dir.join("data/node-id"), format!("{name}/data/node-id")).expect("adds");
        tar.append_dir_all(format!("{name}/data/raft"), dir.join("data/raft")).expect("adds");
    }
    tar.into_inner().and_then(GzEncoder::finish).expect("writes");
}

#[test]
fn a_cluster_starts_on_data_directories_of_the_previous_format() {
    if std::env::var_os("TRIBUNE_WRITE_FIXTURE").is_some() {
        write_fixture(&path_from_env("TRIBUNE_PREVIOUS_BIN").expect("the binary that writes it"));
    }
    let dir = tempfile::tempdir().expect("a directory");
    tar::Archive::new(GzDecoder::new(File::open(FIXTURE).expect("opens"))).unpack(dir.path()).expect("unpacks");
    let builders = ["s1", "s2", "s3"].map(|name| member(name).dir(&dir.path().join(name)));
    let cluster = start_together(builders.into(), |builder| with_settings(builder.server_of(3)));
    assert_all_populated(&cluster);
    wait_newest_version(&cluster);
    assert_replicas_equal(&cluster.servers[0]);

    // A Raft snapshot is also an archive, so this restores a backup of the previous format.
    let archive = snapshot_files(&cluster.servers[0]).remove(0);
    cluster.servers[0].cli_ok(&["snapshot", "restore", &archive.to_string_lossy()]);
    let leader = &cluster.servers[cluster.leader()];
    assert_eq!(cluster_version(leader), SUPPORTED.max);
    assert_populated(leader, BATCHES[0]);
    assert_eq!(leader.read("log/done"), None);
    assert_replicas_equal(leader);
}

/// Restarts a server with another binary, as installing a package does, and waits until the cluster
/// is healthy.
fn switch(cluster: &mut Cluster, number: usize, binary: &str) {
    let server = &mut cluster.servers[number];
    server.signal(Signal::SIGTERM);
    server.wait_exit();
    server.use_binary(binary);
    server.restart_member();
    let marker = rand::random::<u64>().to_string();
    wait_until("a write", || server.send("PUT", "/v1/kv/marker", &marker).status == 200);
    cluster.wait_replicated("marker", &marker);
    cluster.wait_voters(3);
}

fn transfer_leadership(cluster: &Cluster, to: usize) {
    let server = &cluster.servers[to];
    let id = format!("-id={}", server.get("/v1/agent/self").json()["Config"]["NodeID"].as_str().expect("an ID"));
    wait_until("the new leader", || {
        server.cli(&["operator", "raft", "transfer-leader", &id]);
        cluster.leader_now() == Some(to)
    });
}

#[test]
fn a_cluster_is_upgraded_one_server_at_a_time_under_writes() {
    let Some(previous) = require_binary("TRIBUNE_PREVIOUS_BIN") else { return };
    let mut cluster = cluster_of(&previous, 3, with_settings);
    populate_cluster(&cluster);
    let traffic = Traffic::start_with(cluster.servers.iter().map(Endpoint::plain).collect(), MANAGEMENT);
    let mut downtimes = Downtimes::default();
    let mut step = |name: &str, action: &mut dyn FnMut()| {
        downtimes.during(name, action);
        traffic.wait_more(10);
    };

    // An old leader with a new follower, then a new leader with old followers.
    step("the leader", &mut || transfer_leadership(&cluster, 2));
    step("s1", &mut || switch(&mut cluster, 0, BINARY));
    step("the leader", &mut || transfer_leadership(&cluster, 0));
    let (code, report) = verify(&cluster.servers[0]);
    assert_eq!((code, statuses(&report)), (1, vec!["not-compared", "unsupported", "unsupported"]), "{report:#}");
    assert_eq!(report["ClusterVersion"], BASE);

    // Until the last server is upgraded, a server can go back.
    for binary in [BINARY, &previous, BINARY] {
        step("s2", &mut || switch(&mut cluster, 1, binary));
    }
    assert_eq!(cluster_version(&cluster.servers[0]), BASE);
    step("s3", &mut || switch(&mut cluster, 2, BINARY));
    wait_newest_version(&cluster);
    assert_replicas_equal(&cluster.servers[0]);
    assert_all_populated(&cluster);
    downtimes.assert_explains(&traffic.finish(&Endpoint::plain(&cluster.servers[0])));

    // Afterwards, an old server is not added, and one that is downgraded stops.
    let _old = member_of(&previous, "s4").server_of(0).retry_join(&cluster.addresses()).no_wait().start();
    wait_until("the line in `health`", || stdout(&cluster.servers[0].cli(&["health"])).contains("s4 cannot join"));
    assert_eq!(cluster.servers[0].raft_servers().len(), 3);
    let downgraded = &mut cluster.servers[2];
    downgraded.use_binary(&previous);
    downgraded.restart_no_wait();
    assert_eq!(downgraded.wait_exit(), Some(1));
    assert!(downgraded.log().contains("written by a newer version of this program"), "{}", downgraded.log());
    downgraded.use_binary(BINARY);
    downgraded.restart_member();
    assert_replicas_equal(&cluster.servers[0]);
}
