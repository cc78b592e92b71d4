//! Two clusters with the same datacenter name meet in gossip and stay apart.

use crate::support::cluster::*;
use crate::support::*;
use std::collections::BTreeSet;

const REJECTED: &str = "part of another cluster with the same datacenter name";

/// One server and one client agent, named after their side. The key `side` holds that name.
struct Side {
    name: &'static str,
    server: TestAgent,
    client: TestAgent,
}

impl Side {
    #[track_caller]
    fn start(name: &'static str) -> Side {
        let server = member(&format!("{name}-server")).server_of(1).start();
        server.write("side", name);
        let client = member(&format!("{name}-client")).retry_join(std::slice::from_ref(&server.address)).start();
        let side = Side { name, server, client };
        wait_until("the client agent in the catalog", || side.server.health_of_node(&side.client.name) == "passing");
        wait_until("the client agent to announce the cluster ID", || {
            let id = cluster_id(&side.server, &side.server.name);
            id.is_some() && id == cluster_id(&side.server, &side.client.name)
        });
        side
    }

    /// Starts a Consul client agent and waits until it is in the catalog.
    #[track_caller]
    fn start_consul_client(&self, consul: &str) -> TestAgent {
        let builder = member_of(consul, &format!("{}-consul", self.name));
        let agent = builder.retry_join(std::slice::from_ref(&self.server.address)).start();
        wait_until("the Consul agent in the catalog", || self.server.health_of_node(&agent.name) == "passing");
        agent
    }

    /// Waits until the conflict is in a log and in `tribune health`.
    #[track_caller]
    fn wait_reported(&self) {
        wait_until("the conflict in a log", || (self.server.log() + &self.client.log()).contains(REJECTED));
        wait_until("the conflict in tribune health", || {
            let health = stdout(&self.server.cli(&["health"]));
            health.contains("two clusters with the same datacenter name") && health.contains("bootstrap = true")
        });
    }

    /// Checks that the side has its own data, and no members or nodes but its own and `others`.
    #[track_caller]
    fn assert_intact(&self, others: &[&str]) {
        let own_names = [self.server.name.as_str(), &self.client.name];
        let expected: BTreeSet<String> = own_names.iter().chain(others).map(|name| (*name).to_owned()).collect();
        wait_until("exactly the side's nodes in the catalog", || {
            let nodes = self.server.try_get_json("/v1/catalog/nodes");
            let names = nodes.as_array().into_iter().flatten().filter_map(|node| node["Node"].as_str());
            names.map(str::to_owned).collect::<BTreeSet<_>>() == expected
        });
        for agent in [&self.server, &self.client] {
            let members: BTreeSet<String> = agent.members().into_keys().collect();
            assert!(members.is_subset(&expected), "{}: {members:?}", agent.name);
            assert_eq!(agent.read("side").as_deref(), Some(self.name));
        }
        assert_eq!(self.server.raft_servers().len(), 1);
        assert_eq!(self.server.wan_members().len(), 1);
    }
}

/// Returns the cluster ID that `name` announces, as `agent` sees it.
fn cluster_id(agent: &TestAgent, name: &str) -> Option<String> {
    let members = agent.try_get_json("/v1/agent/members");
    let member = members.as_array()?.iter().find(|member| member["Name"] == name)?;
    member["Tags"]["cluster_id"].as_str().map(str::to_owned)
}

#[track_caller]
fn assert_join_rejected(from: &TestAgent, flags: &[&str], to: &TestAgent) {
    let output = from.cli(&[&["join"], flags, &[&to.address]].concat());
    let printed = stdout(&output) + &stderr(&output);
    assert!(!output.status.success() && printed.contains(REJECTED), "{} to {}: {printed}", from.name, to.name);
}

#[test]
fn joins_between_two_clusters_are_rejected_and_reported() {
    let (a, b) = (Side::start("a"), Side::start("b"));
    // No server takes part in this join, and yet both leaders learn of it.
    assert_join_rejected(&a.client, &[], &b.client);
    a.wait_reported();
    b.wait_reported();
    for (from, to) in [(&a, &b), (&b, &a)] {
        assert_join_rejected(&from.server, &[], &to.server);
        assert_join_rejected(&from.server, &[], &to.client);
        assert_join_rejected(&from.client, &[], &to.server);
        assert_join_rejected(&from.server, &["-wan"], &to.server);
    }
    a.assert_intact(&[]);
    b.assert_intact(&[]);
}

#[test]
fn client_moved_with_its_data_directory_does_not_bridge_the_clusters() {
    let (a, b) = (Side::start("a"), Side::start("b"));
    let mut moved = member("moved").retry_join(std::slice::from_ref(&a.server.address)).start();
    wait_until("the old members in its gossip snapshot", || {
        let snapshot = std::fs::read_to_string(moved.dir.join("data/serf/local.snapshot")).unwrap_or_default();
        snapshot.contains("alive: a-server") && a.server.lists_node("moved")
    });
    moved.kill();
    moved.move_to(&unique_address());
    moved.write_config("join.hcl", &format!("retry_join = [{:?}]", b.server.address));
    moved.restart_member();
    assert_eq!(moved.read("side").as_deref(), Some("b"), "retry_join wins over the snapshot");
    a.wait_reported();
    wait_until("the conflict in the new cluster's health", || {
        stdout(&b.server.cli(&["health"])).contains("moved rejected the server")
    });
    assert!(moved.log().contains(REJECTED));
    assert_eq!(moved.known_member("a-server"), "");
    wait_until("the old members to leave its gossip snapshot", || {
        let snapshot = std::fs::read_to_string(moved.dir.join("data/serf/local.snapshot")).unwrap_or_default();
        snapshot.rfind("alive: a-server").is_none_or(|at| snapshot[..at].ends_with("not-"))
    });
    b.assert_intact(&["moved"]);
    a.server.wait_member("moved", "failed");
    a.server.cli_ok(&["force-leave", "-prune", "moved"]);
    a.client.wait_member("moved", "");
    a.assert_intact(&[]);
}

#[test]
fn wiped_bootstrap_server_forms_a_second_cluster_until_it_is_reset() {
    // The failure detector is too slow to notice the restart, so the others still send requests to
    // that address.
    let slow = "gossip_lan { suspicion_mult = 200 }";
    let mut cluster = cluster_with(3, |builder| builder.hcl(slow));
    let client = cluster.client("c1").hcl(slow).start();
    client.write("kept", "1");
    let mut old = cluster.servers.remove(cluster.follower());
    old.kill();
    let (name, address) = (old.name.clone(), old.address.clone());
    // It has no join addresses, and its old cluster does not contact it in time.
    // The client is paused too: it would learn that its servers failed, and follow the new cluster.
    cluster.servers.iter().chain([&client]).for_each(TestAgent::pause);
    let mut wiped = member(&name).address(&address).server_of(1).start();
    wiped.write("own", "1");
    cluster.servers.iter().chain([&client]).for_each(TestAgent::resume);
    for agent in [&cluster.servers[0], &cluster.servers[1], &client] {
        agent.wait_member(&name, "failed");
    }
    for server in [&cluster.servers[0], &wiped] {
        wait_until("the conflict in tribune health", || {
            stdout(&server.cli(&["health"])).contains("remove bootstrap from its configuration")
        });
    }
    assert_eq!(client.read("kept").as_deref(), Some("1"));
    assert_eq!(wiped.read("kept"), None);

    wiped.kill();
    let reset = cluster.joining_server(&name).address(&address).start();
    cluster.servers.push(reset);
    cluster.wait_replicated("kept", "1");
    cluster.wait_voters(3);
}

#[test]
fn running_client_follows_a_server_that_was_rebuilt_in_place() {
    let mut old = member("s1").server_of(1).start();
    // Neither the failure detector nor retry_join acts during this test.
    let slow = "gossip_lan { suspicion_mult = 200 }\nretry_interval = \"1h\"";
    let client = member("c1").retry_join(std::slice::from_ref(&old.address)).hcl(slow).start();
    let old_id = wait_for("the cluster ID on the client agent", || cluster_id(&client, "c1"));
    old.kill();
    let new = member("s1").address(&old.address).server_of(1).start();
    new.write("new", "1");
    wait_until("the client agent in the new catalog", || new.health_of_node("c1") == "passing");
    wait_until("the new cluster ID on the client agent", || cluster_id(&client, "c1").is_some_and(|id| id != old_id));
    assert_eq!(client.read("new").as_deref(), Some("1"));
    assert!(!client.log().contains("To resolve this") && !new.log().contains("To resolve this"));
}

#[test]
fn consul_client_learns_nothing_from_a_rejected_join() {
    let Some(consul) = require_consul() else { return };
    let (a, b) = (Side::start("a"), Side::start("b"));
    let agent = a.start_consul_client(&consul);
    assert_join_rejected(&b.server, &[], &agent);
    a.wait_reported();
    b.wait_reported();
    assert_join_rejected(&b.client, &[], &agent);
    assert_join_rejected(&agent, &[], &b.server);
    assert_join_rejected(&agent, &[], &b.client);
    assert!(agent.members().keys().all(|name| name.starts_with("a-")), "{:?}", agent.members());
    assert_eq!(agent.read("side").as_deref(), Some("a"));
    assert!(!agent.log().contains("Failed to decode coordinate"), "{}", agent.log());
    a.assert_intact(&["a-consul"]);
    b.assert_intact(&[]);
}

#[test]
fn bridge_of_consul_clients_does_not_merge_the_clusters() {
    let Some(consul) = require_consul() else { return };
    let (a, b) = (Side::start("a"), Side::start("b"));
    let (one, other) = (a.start_consul_client(&consul), b.start_consul_client(&consul));
    // Nothing can prevent this join, and both agents relay what they learn.
    one.cli_ok(&["join", &other.address]);
    a.wait_reported();
    b.wait_reported();
    for (side, foreign) in [(&a, &b), (&b, &a)] {
        for name in [&foreign.server.name, &foreign.client.name] {
            assert_eq!((side.server.known_member(name), side.client.known_member(name)), ("", ""));
            assert!(!side.server.lists_node(name));
        }
        assert_eq!(side.client.read("side").as_deref(), Some(side.name));
        assert_eq!(side.server.raft_servers().len(), 1);
    }
}
