//! Servers are replaced the way an autoscaling group does it: the old ones are terminated and never
//! leave.
//!
//! `dead_server_timeout` keeps its default of five minutes, so every removal here is caused by a
//! replacement.

use crate::support::cluster::*;
use crate::support::page::{Sandbox, command};
use crate::support::*;

const PAGE: &str = include_str!("../../docs/operations.md");

/// Returns the names of the voters in the leader's Raft configuration.
fn voters(cluster: &Cluster) -> Vec<String> {
    let peers = cluster.leader_now().map(|leader| cluster.servers[leader].raft_servers()).unwrap_or_default();
    let voters = peers.iter().filter(|peer| peer["Voter"] == true);
    voters.filter_map(|peer| Some(peer["Node"].as_str()?.to_owned())).collect()
}

/// Starts a server and waits until it votes.
#[track_caller]
fn add(cluster: &mut Cluster, name: &str, expect: usize) {
    cluster.servers.push(member(name).server_of(expect).retry_join(&cluster.addresses()).start());
    wait_until(&format!("{name} to vote"), || voters(cluster).iter().any(|voter| voter == name));
}

#[track_caller]
fn terminate(cluster: &mut Cluster, name: &str) {
    let position = cluster.servers.iter().position(|server| server.name == name).expect("a running server");
    cluster.servers.remove(position).kill();
}

#[track_caller]
fn leader_name(cluster: &Cluster) -> String {
    cluster.servers[cluster.leader()].name.clone()
}

/// Waits until the cluster has recorded its size: autopilot stores it together with the number of
/// healthy servers.
#[track_caller]
fn wait_healthy(cluster: &Cluster) {
    wait_until("autopilot to report all servers healthy", || {
        cluster.servers[0].try_get_json("/v1/internal/ui/overview")["Servers"]["Healthy"] == cluster.servers.len()
    });
}

#[test]
fn all_servers_are_replaced_by_the_runbook() {
    let line = |start| command(PAGE, "Replacing all servers", start);
    let mut cluster = cluster(3);
    cluster.servers[0].write("kept", "1");
    let sandbox = Sandbox::new();
    sandbox.run_on(&mut cluster.servers[0], line("tribune snapshot save"));
    // The runbook allows any order. The leader goes first, because its successor saw the least.
    let mut old: Vec<String> = cluster.servers.iter().map(|server| server.name.clone()).collect();
    old.swap(0, cluster.leader());
    for (old, new) in old.iter().zip(["s4", "s5", "s6"]) {
        add(&mut cluster, new, 3);
        let listed = sandbox.run_on(&mut cluster.servers[3], line("tribune operator raft list-peers"));
        assert!(listed.contains(new), "{listed}");
        terminate(&mut cluster, old);
        cluster.wait_voters(3);
        let address = cluster.servers[2].http_address();
        wait_until("a healthy cluster without the old server", || {
            let state = sandbox.run_with(&[("CONSUL_HTTP_ADDR", &address)], line("tribune operator autopilot state"));
            let state = state.unwrap_or_default().split_whitespace().collect::<Vec<_>>().join(" ");
            state.starts_with("Healthy: true Failure Tolerance: 1") && !state.contains(&format!("Name: {old}"))
        });
    }
    assert_eq!(cluster.servers[0].read("kept").as_deref(), Some("1"));
    cluster.servers[0].write("kept", "2");
    cluster.wait_replicated("kept", "2");
}

#[test]
fn terminated_leader_of_a_bootstrapped_cluster_is_kept_until_it_is_replaced() {
    let first = member("s1").server_of(1).start();
    let mut cluster = Cluster { servers: vec![first] };
    add(&mut cluster, "s2", 0);
    add(&mut cluster, "s3", 0);
    cluster.wait_voters(3);
    cluster.servers[0].write("kept", "1");
    let old = leader_name(&cluster);
    terminate(&mut cluster, &old);
    let leader = &cluster.servers[cluster.leader()];
    leader.wait_member(&old, "failed");
    wait_until("autopilot to notice the failure", || {
        let servers = &leader.try_get_json("/v1/internal/ui/overview")["Servers"];
        servers["Healthy"] == 2 && servers["Leader"] == leader.name.as_str()
    });
    assert_eq!(leader.raft_servers().len(), 3);
    add(&mut cluster, "s4", 0);
    cluster.wait_voters(3);
    assert_eq!(cluster.servers[2].read("kept").as_deref(), Some("1"));
}

#[test]
fn three_servers_are_added_before_the_old_ones_are_terminated() {
    let mut cluster = cluster(3);
    cluster.servers[0].write("kept", "1");
    wait_healthy(&cluster);
    // These servers announce no `bootstrap_expect`, so in the end only the replicated voter target
    // holds the cluster size.
    for name in ["s4", "s5", "s6"] {
        add(&mut cluster, name, 0);
    }
    cluster.wait_voters(6);
    terminate(&mut cluster, "s1");
    terminate(&mut cluster, "s2");
    cluster.wait_voters(4);
    terminate(&mut cluster, "s3");
    cluster.wait_voters(3);
    assert_eq!(cluster.servers[0].read("kept").as_deref(), Some("1"));
}

#[test]
fn cluster_that_grew_on_purpose_keeps_a_server_that_is_cut_off() {
    let mut cluster = cluster(3);
    wait_healthy(&cluster);
    add(&mut cluster, "s4", 5);
    add(&mut cluster, "s5", 5);
    wait_healthy(&cluster);
    let leader = leader_name(&cluster);
    let followers: Vec<&str> = ["s1", "s2", "s3"].into_iter().filter(|name| *name != leader).collect();
    // One replacement for two failures: the removal of one shows that autopilot has decided to keep
    // the other.
    terminate(&mut cluster, followers[0]);
    terminate(&mut cluster, followers[1]);
    for name in &followers[..2] {
        cluster.servers[cluster.leader()].wait_member(name, "failed");
    }
    add(&mut cluster, "s6", 5);
    wait_until("one failed server to be removed and force-left", || {
        followers[..2].iter().any(|name| cluster.servers[0].known_member(name) == "left")
    });
    cluster.servers[0].write("after", "1");
    cluster.wait_voters(5);
}
