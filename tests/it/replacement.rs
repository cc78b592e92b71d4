//! Replacing one server: cluster IDs, `bootstrap` with join addresses, and voters with empty disks.

use crate::support::cluster::*;
use crate::support::page::{Sandbox, commands};
use crate::support::*;
use std::fs;

const PAGE: &str = include_str!("../../docs/operations.md");

const DEMOTED: &str = "server has lost its Raft state, adding it again as a non-voter";
const FOREIGN: &str = "server belongs to another cluster";

fn node_id(agent: &TestAgent) -> String {
    agent.get("/v1/agent/self").json()["Config"]["NodeID"].as_str().expect("a node ID").to_owned()
}

#[track_caller]
fn cluster_id(server: &TestAgent) -> String {
    wait_for(&format!("a cluster ID on {}", server.name), || {
        server.try_get_json("/v1/agent/self")["Stats"]["raft"]["cluster_id"].as_str().map(str::to_owned)
    })
}

/// Kills a server and empties its data directory. With `keep_node_id`, the node ID is moved to the
/// configuration first.
fn wipe(server: &mut TestAgent, keep_node_id: bool) {
    if keep_node_id {
        server.write_config("node-id.hcl", &format!("node_id = {:?}", node_id(server)));
    }
    server.kill();
    fs::remove_dir_all(server.dir.join("data")).expect("the data directory is removed");
}

/// Starts three servers that list each other in `retry_join`. Only the first has `flag`.
fn cluster_bootstrapped_with(flag: &str) -> Cluster {
    let cluster = start_together(vec![member("s1"), member("s2"), member("s3")], |builder| {
        if builder.planned_name() == "s1" { builder.arg("-server").arg(flag) } else { builder.arg("-server") }
    });
    write_key(&cluster);
    cluster
}

fn write_key(cluster: &Cluster) {
    cluster.servers[0].write("old", "1");
    cluster.wait_replicated("old", "1");
}

/// Checks that all servers are voters of the cluster `id`, have its data and accept writes.
#[track_caller]
fn assert_recovered(cluster: &Cluster, id: &str) {
    cluster.wait_replicated("old", "1");
    wait_until("the current servers as voters", || {
        let peers = cluster.servers[0].raft_servers();
        let votes = |server| peers.iter().any(|peer| peer["ID"] == node_id(server).as_str() && peer["Voter"] == true);
        peers.len() == cluster.servers.len() && cluster.servers.iter().all(votes)
    });
    for server in &cluster.servers {
        assert_eq!(server.read("old").as_deref(), Some("1"), "through {}", server.name);
        assert_eq!(cluster_id(server), id, "of {}", server.name);
        server.write("new", &server.name);
        assert!(!server.log().contains("panicked"), "{}", server.log());
    }
}

fn any_logged(servers: &[TestAgent], message: &str) -> bool {
    servers.iter().any(|server| server.log().contains(message))
}

fn rebuild_the_bootstrap_server(flag: &str, keep_node_id: bool) {
    let mut cluster = cluster_bootstrapped_with(flag);
    let id = cluster_id(&cluster.servers[0]);
    wipe(&mut cluster.servers[0], keep_node_id);
    cluster.servers[0].restart_member();
    assert_eq!(cluster.servers[0].read("old").as_deref(), Some("1"));
    assert_recovered(&cluster, &id);
}

#[test]
fn a_wiped_bootstrap_server_joins_the_existing_cluster() {
    rebuild_the_bootstrap_server("-bootstrap", false);
}

#[test]
fn a_wiped_server_that_expects_only_itself_joins_under_its_old_node_id() {
    rebuild_the_bootstrap_server("-bootstrap-expect=1", true);
}

#[test]
fn a_wiped_bootstrap_server_without_join_addresses_waits_for_its_cluster() {
    let mut cluster = cluster_bootstrapped_with("-bootstrap");
    let id = cluster_id(&cluster.servers[0]);
    cluster.servers[0].write_config("join.hcl", "");
    wipe(&mut cluster.servers[0], true);
    // The wait of an empty server scales with this, which leaves a margin on a loaded machine.
    cluster.servers[0].write_config("timing.hcl", "performance { raft_multiplier = 5 }");
    cluster.servers[0].restart_member();
    assert_recovered(&cluster, &id);
}

#[test]
fn three_new_servers_that_meet_each_other_first_join_the_existing_cluster() {
    let mut cluster = cluster(3);
    write_key(&cluster);
    let id = cluster_id(&cluster.servers[0]);
    // This address accepts connections and never responds, so the old servers are reached late.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let new = ["s4", "s5", "s6"].map(member);
    let mut addresses: Vec<String> = new.iter().map(|builder| builder.planned_address().to_owned()).collect();
    addresses.push(silent.local_addr().expect("its address").to_string());
    addresses.extend(cluster.addresses());
    cluster.servers.extend(new.map(|builder| builder.server_of(3).retry_join(&addresses).no_wait().start()));
    cluster.wait_voters(6);
    assert_recovered(&cluster, &id);
}

#[test]
fn a_wiped_server_that_bootstraps_alone_stays_apart_from_its_old_cluster() {
    let mut cluster = cluster_bootstrapped_with("-bootstrap");
    let id = cluster_id(&cluster.servers[0]);
    wipe(&mut cluster.servers[0], true);
    cluster.servers[1..].iter_mut().for_each(TestAgent::kill);
    cluster.servers[0].restart_member();
    // The others are unreachable, so it bootstraps after its bounded wait.
    cluster.servers[0].write("other", "1");
    assert_ne!(cluster_id(&cluster.servers[0]), id);

    cluster.servers[1..].iter_mut().for_each(TestAgent::restart_member);
    wait_until("its removal from the old cluster", || cluster.servers[1].raft_servers().len() == 2);
    assert!(any_logged(&cluster.servers[1..], FOREIGN));
    assert!(cluster.servers[0].log().contains("rejected a Raft request from a server of another cluster"));
    assert_eq!(cluster.servers[1].read("old").as_deref(), Some("1"));
    assert_eq!(cluster.servers[1].read("other"), None);
    assert_eq!(cluster.servers[0].read("other").as_deref(), Some("1"));

    // This is the remedy that the log names.
    wipe(&mut cluster.servers[0], true);
    cluster.servers[0].restart_member();
    assert_recovered(&cluster, &id);
}

#[test]
fn two_servers_with_bootstrap_create_one_cluster() {
    let cluster = start_together(vec![member("s1"), member("s2")], |builder| builder.arg("-server").arg("-bootstrap"));
    assert_eq!(cluster_id(&cluster.servers[0]), cluster_id(&cluster.servers[1]));
}

#[test]
fn a_wiped_voter_rejoins_as_a_non_voter_and_is_promoted() {
    let mut cluster = cluster(3);
    write_key(&cluster);
    let (id, victim) = (cluster_id(&cluster.servers[0]), cluster.follower());
    wipe(&mut cluster.servers[victim], true);
    cluster.servers[victim].restart_member();
    wait_until("its demotion", || any_logged(&cluster.servers, DEMOTED));
    wait_until("its promotion", || any_logged(&cluster.servers, "Promoting server"));
    assert_recovered(&cluster, &id);
}

#[test]
fn a_wiped_voter_does_not_help_elect_a_server_that_missed_a_write() {
    let mut cluster = cluster(3);
    let (id, leader) = (cluster_id(&cluster.servers[0]), cluster.leader());
    let (lagging, victim) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.servers[lagging].kill();
    cluster.servers[leader].write("old", "1");
    cluster.servers[leader].kill();
    wipe(&mut cluster.servers[victim], true);
    cluster.servers[victim].restart_member();
    cluster.servers[lagging].restart_member();
    wait_until("the error for the operator", || {
        assert_eq!(cluster.servers[lagging].known_leader(), None);
        cluster.servers[lagging].log().contains("no quorum without voters that have lost their Raft state")
    });
    cluster.servers[leader].restart_member();
    assert_recovered(&cluster, &id);
}

#[test]
fn wiped_servers_with_bootstrap_expect_do_not_replace_the_data_of_a_survivor() {
    let mut cluster = cluster(3);
    write_key(&cluster);
    let id = cluster_id(&cluster.servers[0]);
    cluster.servers[0].kill();
    cluster.servers[1..].iter_mut().for_each(|server| wipe(server, true));
    cluster.servers[1..].iter_mut().for_each(TestAgent::restart_member);
    // A third empty server completes the expected number while the survivor is down.
    let third = member("s4").server_of(3).retry_join(&cluster.addresses()).start();
    third.write("other", "1");
    assert_ne!(cluster_id(&third), id);
    let survivor = &mut cluster.servers[0];
    survivor.restart_member();
    wait_until("the rejection of the survivor", || survivor.log().contains(FOREIGN));
    assert_eq!(survivor.get("/v1/kv/old?raw&stale").text(), "1");
    assert_eq!(cluster_id(survivor), id);
    assert_eq!(third.read("other").as_deref(), Some("1"));
}

#[test]
fn the_runbook_rebuilds_a_server_in_place() {
    let mut cluster = cluster(3);
    write_key(&cluster);
    let (id, victim) = (cluster_id(&cluster.servers[0]), cluster.leader());
    let sandbox = Sandbox::new();
    let [check, rebuild, verify] = commands(PAGE, "Rebuild a server in place")[..] else { panic!("three blocks") };
    let reports = |output: &str, key: &str, value: &str| {
        output.lines().any(|line| line.trim().strip_prefix(key).is_some_and(|rest| rest.trim() == value))
    };
    let server = &mut cluster.servers[victim];
    let old_node_id = node_id(server);
    wait_until("a cluster that tolerates a failure", || {
        let output = sandbox.run_on(server, check);
        reports(&output, "Failure Tolerance:", "1") && reports(&output, "cluster_id =", &id)
    });
    sandbox.run_on(server, rebuild);
    wait_until("a healthy cluster with the same ID", || {
        let output = sandbox.run_with(&[("CONSUL_HTTP_ADDR", &server.http_address())], verify).unwrap_or_default();
        reports(&output, "Failure Tolerance:", "1") && reports(&output, "cluster_id =", &id)
    });
    assert_eq!(node_id(server), old_node_id);
    assert!(any_logged(&cluster.servers, DEMOTED));
    assert_recovered(&cluster, &id);
}
