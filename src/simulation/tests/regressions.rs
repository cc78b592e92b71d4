//! Scripted versions of failures that random seeds have found. Unlike a seed, a script keeps its
//! meaning when the code changes.

use crate::cluster::Cluster;
use crate::machine::Bootstrap;
use std::time::Duration;

/// Starts servers with these settings, and waits until all of them vote.
fn cluster(settings: &[Bootstrap]) -> Cluster {
    let mut cluster = Cluster::new(0);
    for setting in settings {
        cluster.add(*setting);
    }
    cluster.heal();
    cluster
}

#[test]
fn a_server_is_promoted_although_the_leaders_clock_goes_back() {
    let mut cluster = cluster(&[Bootstrap::Alone]);
    // A new leader promotes without waiting for the stabilization time.
    cluster.run_for(Duration::from_secs(5));
    cluster.add(Bootstrap::Never);
    let mut offset = 0;
    cluster.expect("the new server to vote", |cluster| {
        offset -= 3600;
        cluster.platform.set_clock_offset(0, offset);
        cluster.members_vote(true)
    });
}

#[test]
fn a_wiped_bootstrap_server_without_join_addresses_rejoins() {
    for keep_node_id in [true, false] {
        let mut cluster = cluster(&[Bootstrap::AloneWithoutJoin, Bootstrap::Never, Bootstrap::Never]);
        cluster.crash(0, false);
        cluster.wipe(0, keep_node_id);
        cluster.heal();
    }
}

#[test]
fn a_leader_without_a_quorum_releases_its_last_follower() {
    let mut cluster = cluster(&[Bootstrap::Expect(5); 5]);
    let leader = cluster.leader().expect("a healed cluster has a leader");
    let followers: Vec<usize> = cluster.members().into_iter().filter(|member| *member != leader).collect();
    cluster.crash(followers[0], false);
    cluster.cut_link(leader, followers[2]);
    cluster.cut_link(leader, followers[3]);
    cluster.expect("another leader", |cluster| cluster.leader().is_some_and(|other| other != leader));
}
