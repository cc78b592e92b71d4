//! Network partitions between servers, using network namespaces.

use crate::support::cluster::*;
use crate::support::network::in_own_network;
use crate::support::*;

#[test]
fn isolated_leader_steps_down_and_the_majority_continues() {
    let test = "partitions::isolated_leader_steps_down_and_the_majority_continues";
    in_own_network(test, 3, |network| {
        let cluster = cluster_in(network);
        cluster.servers[0].write("kept", "1");
        cluster.wait_replicated("kept", "1");
        let old = cluster.leader();
        let majority: Vec<usize> = (0..3).filter(|number| *number != old).collect();
        network.isolate(&[old]);
        let (isolated, other) = (&cluster.servers[old], &cluster.servers[majority[0]]);
        let new = wait_for("a leader of the majority", || cluster.leader_now().filter(|leader| *leader != old));
        other.write("kept", "2");
        assert_eq!(cluster.servers[new].read("kept").as_deref(), Some("2"));
        wait_until("the isolated leader to step down", || isolated.known_leader().is_none());
        let rejected = isolated.put("/v1/kv/lost", "1");
        assert_eq!((rejected.status, rejected.text().trim()), (500, "No cluster leader"));
        let rejected = isolated.get("/v1/kv/kept?consistent");
        assert_eq!((rejected.status, rejected.text().trim()), (500, "No cluster leader"));
        let stale = isolated.get("/v1/kv/kept?raw&stale");
        assert_eq!((stale.text().as_str(), stale.header("x-consul-knownleader")), ("1", Some("false")));
        for number in &majority {
            cluster.servers[*number].wait_member(&isolated.name, "failed");
        }
        wait_until("a critical node", || other.health_of_node(&isolated.name) == "critical");

        network.heal();
        cluster.wait_alive(3);
        cluster.wait_replicated("kept", "2");
        assert_eq!(isolated.read("lost"), None);
        isolated.write("kept", "3");
        cluster.wait_replicated("kept", "3");
        wait_until("a passing node", || other.health_of_node(&isolated.name) == "passing");
    });
}

#[test]
fn write_to_an_isolated_leader_is_not_acknowledged() {
    let test = "partitions::write_to_an_isolated_leader_is_not_acknowledged";
    in_own_network(test, 3, |network| {
        let cluster = cluster_in(network);
        let old = cluster.leader();
        network.isolate(&[old]);
        // The old leader has not noticed the partition yet.
        let response = cluster.servers[old].put("/v1/kv/doubtful", "1");
        assert_eq!(response.status, 500, "{}", response.text());
        let new = wait_for("a leader of the majority", || cluster.leader_now().filter(|leader| *leader != old));
        cluster.servers[new].write("doubtful", "2");
        network.heal();
        cluster.wait_replicated("doubtful", "2");
    });
}

#[test]
fn minority_of_five_rejects_writes_and_catches_up() {
    let test = "partitions::minority_of_five_rejects_writes_and_catches_up";
    in_own_network(test, 5, |network| {
        let cluster = cluster_in(network);
        let leader = cluster.leader();
        let minority: Vec<usize> = (0..5).filter(|number| *number != leader).take(2).collect();
        network.isolate(&minority);
        let isolated = &cluster.servers[minority[0]];
        wait_until("no leader on the island", || isolated.known_leader().is_none());
        // The isolated servers still see each other.
        isolated.wait_member(&cluster.servers[minority[1]].name, "alive");
        isolated.wait_member(&cluster.servers[leader].name, "failed");
        assert_eq!(isolated.put("/v1/kv/key", "1").status, 500);
        assert_eq!(cluster.leader(), leader, "the larger side keeps its leader");
        cluster.servers[leader].write("key", "2");
        network.heal();
        cluster.wait_replicated("key", "2");
        isolated.write("key", "3");
    });
}
