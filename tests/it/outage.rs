//! Loss of the quorum: a restarted server serves stale reads from its disk, and `operator raft
//! recover` rebuilds the cluster as docs/operations.md describes.

use crate::support::cluster::*;
use crate::support::page::{Sandbox, command};
use crate::support::*;
use serde_json::json;
use std::fs;
use std::path::PathBuf;

const PAGE: &str = include_str!("../../docs/operations.md");
const SECTION: &str = "Permanent loss of quorum";

fn peers_file(server: &TestAgent) -> PathBuf {
    server.dir.join("data/raft/peers.json")
}

fn node_id(server: &TestAgent) -> String {
    fs::read_to_string(server.dir.join("data/node-id")).expect("the node ID").trim().to_owned()
}

fn last_log_index(server: &TestAgent) -> String {
    server.get("/v1/agent/self").json()["Stats"]["raft"]["last_log_index"].as_str().expect("an index").to_owned()
}

/// Writes a key with the management token until the write is acknowledged.
#[track_caller]
fn write_with_token(server: &TestAgent, key: &str, value: &str) {
    wait_until("an acknowledged write", || server.put(&format!("/v1/kv/{key}"), value).status == 200);
}

#[track_caller]
fn wait_recoverable(server: &TestAgent) {
    wait_until("a cluster without a leader", || server.get("/v1/operator/raft/recovery").status == 200);
}

/// Runs a command that must fail, and returns its error output.
#[track_caller]
fn cli_error(agent: &TestAgent, args: &[&str]) -> String {
    let output = agent.cli(args);
    assert!(!output.status.success(), "{args:?}: {}", stdout(&output));
    stderr(&output)
}

/// Starts a server that must exit, and returns what it logged.
#[track_caller]
fn failed_start(server: &mut TestAgent) -> String {
    let before = server.log().len();
    server.restart_no_wait();
    assert_eq!(server.wait_exit(), Some(1));
    server.log().split_off(before)
}

#[test]
fn restarted_server_serves_stale_reads_without_a_quorum() {
    let mut cluster = cluster_with(3, AgentBuilder::acl);
    let mut client = cluster.client("c1").acl().hcl("leave_on_terminate = false").start();
    let (leader, survivor) = (cluster.leader(), cluster.follower());
    write_with_token(&cluster.servers[leader], "app/key", "old");
    let (_, secret) = cluster.servers[leader].token(r#"key_prefix "app/" { policy = "read" }"#);
    let dns = r#"node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }"#;
    cluster.servers[leader].put_ok("/v1/acl/policy", json!({ "Name": "dns", "Rules": dns }).to_string());
    let anonymous = "/v1/acl/token/00000000-0000-0000-0000-000000000002";
    cluster.servers[leader].put_ok(anonymous, r#"{"Policies":[{"Name":"dns"}]}"#);
    let web = r#"{"Node":"outside","Address":"192.0.2.1","Service":{"Service":"web"}}"#;
    cluster.servers[leader].put_ok("/v1/catalog/register", web);
    client.wait_alive(4);

    // With the third server down, the survivor must have the last write on disk before it is
    // acknowledged.
    cluster.servers[3 - leader - survivor].kill();
    write_with_token(&cluster.servers[leader], "app/key", "last");
    wait_until("the last write", || cluster.servers[survivor].get("/v1/kv/app/key?raw&stale").text() == "last");
    cluster.servers[survivor].kill();
    cluster.servers[leader].kill();

    let server = &mut cluster.servers[survivor];
    for restart in ["after kill -9", "after a clean stop"] {
        server.restart_member();
        assert_eq!(server.get("/v1/kv/app/key?raw&stale").text(), "last", "{restart}");
        // The client agent starts with an empty token cache.
        client.stop();
        client.restart_no_wait();
        wait_until("a stale read through the client agent", || {
            client.try_get("/v1/kv/app/key?stale").is_some_and(|response| response.status == 200)
        });
        for agent in [&*server, &client] {
            let read = agent.send_as(&secret, "GET", "/v1/kv/app/key?raw&stale", "");
            assert_eq!((read.status, read.text().as_str()), (200, "last"), "{restart} on {}", agent.name);
            assert_eq!(read.header("x-consul-knownleader"), Some("false"));
            assert_ne!(read.header("x-consul-lastcontact"), Some("0"));
            assert_eq!(agent.send_as(&secret, "GET", "/v1/kv/other?stale", "").status, 403);
            let addresses = agent.resolve("web.service.consul.").expect("a DNS response");
            assert_eq!(Vec::from_iter(addresses), ["192.0.2.1"], "{restart} on {}", agent.name);
        }
        server.stop();
    }
    server.restart_member();
    let error = cli_error(&client, &["operator", "raft", "recover"]);
    assert!(error.contains("directly from a surviving server"), "{error}");
    for query in ["", "?max_stale=1ms"] {
        let response = server.get(&format!("/v1/kv/app/key{query}"));
        assert_eq!((response.status, response.text().as_str()), (500, "No cluster leader"), "{query}");
    }
}

#[test]
fn restarted_server_does_not_serve_uncommitted_writes() {
    // The longer lease leaves time for a write after the followers are gone.
    let config = "performance { raft_multiplier = 4 }\ndisable_coordinates = true\nconnect { enabled = false }";
    let mut cluster = cluster_with(3, |builder| builder.hcl(config));
    let mut leader = cluster.servers.remove(cluster.leader());
    // A background write that is in flight would keep the test's write out of the log.
    wait_until("all servers in the catalog", || {
        let nodes = leader.try_get_json("/v1/catalog/nodes");
        let synced = nodes.as_array().into_iter().flatten().filter(|node| node["TaggedAddresses"]["lan"].is_string());
        synced.count() == 3
    });
    leader.write("key", "committed");
    cluster.servers.iter_mut().for_each(TestAgent::kill);
    let response = leader.try_put("/v1/kv/key", "uncommitted");
    assert!(!response.is_ok_and(|response| response.status == 200));
    let stats = &leader.get("/v1/agent/self").json()["Stats"]["raft"];
    assert_ne!(stats["last_log_index"], stats["commit_index"], "the log has an uncommitted entry");
    for stop in [TestAgent::kill, TestAgent::stop] {
        stop(&mut leader);
        leader.restart_member();
        assert_eq!(leader.get("/v1/kv/key?raw&stale").text(), "committed");
    }
}

#[test]
fn recover_command_rebuilds_a_cluster_from_its_survivors() {
    let mut cluster = cluster_with(5, AgentBuilder::acl);
    write_with_token(&cluster.servers[0], "key", "1");
    let (_, read_only) = cluster.servers[0].token(r#"operator = "read""#);
    for server in &cluster.servers {
        wait_until("the token on every server", || {
            server.send_as(&read_only, "GET", "/v1/operator/raft/configuration?stale", "").status == 200
        });
    }
    let write = ["operator", "raft", "recover", "-servers=s1,s2", "-yes"];
    let error = cli_error(&cluster.servers[0], &write);
    assert!(error.contains("the cluster has a leader"), "{error}");

    drop(cluster.servers.split_off(2));
    cluster.servers.iter().for_each(wait_recoverable);
    let first = &cluster.servers[0];
    for method in ["GET", "PUT"] {
        assert_eq!(first.send_as(&read_only, method, "/v1/operator/raft/recovery?server=s1", "").status, 403);
    }
    assert!(cli_error(first, &["operator", "raft", "recover", "-yes"]).contains("-yes requires -servers"));
    let error = cli_error(first, &["operator", "raft", "recover", "-servers=s2", "-yes"]);
    assert!(error.contains("must include this server"), "{error}");

    let sandbox = Sandbox::new();
    sandbox.run(&format!("export CONSUL_HTTP_TOKEN={MANAGEMENT}")).expect("a token");
    sandbox.substitute("server-1,server-2", "s1,s2");
    let preview = sandbox.run_on(&mut cluster.servers[0], command(PAGE, SECTION, "tribune operator raft recover  "));
    for server in &cluster.servers {
        let row = preview.lines().find(|line| line.starts_with(&server.name)).expect("a row");
        assert_eq!(row.split_whitespace().nth(6), Some(last_log_index(server).as_str()), "{preview}");
        assert!(!peers_file(server).exists());
    }
    assert!(preview.contains("can lose data") && preview.contains("-servers=s1,s2 -yes"), "{preview}");

    for server in &mut cluster.servers {
        let printed = sandbox.run_on(server, command(PAGE, SECTION, "tribune operator raft recover -servers"));
        assert!(printed.contains(&fs::read_to_string(peers_file(server)).expect("peers.json")), "{printed}");
    }
    for step in ["systemctl stop", "systemctl start"] {
        for server in &mut cluster.servers {
            sandbox.run_on(server, command(PAGE, SECTION, step));
        }
    }
    cluster.wait_voters(2);
    for server in &mut cluster.servers {
        assert_eq!(server.read("key").as_deref(), Some("1"));
        assert!(!peers_file(server).exists());
        let listed = sandbox.run_on(server, command(PAGE, SECTION, "tribune operator raft list-peers"));
        assert_eq!(listed.lines().count(), 3, "{listed}");
    }
    let third = cluster.joining_server("s6").acl().start();
    cluster.servers.push(third);
    cluster.wait_voters(3);
    write_with_token(&cluster.servers[2], "key", "2");
    cluster.wait_replicated("key", "2");
}

#[test]
fn peers_json_without_this_server_is_rejected() {
    let mut cluster = cluster(3);
    cluster.servers[0].write("key", "1");
    cluster.wait_replicated("key", "1");
    let other =
        json!([{ "id": node_id(&cluster.servers[1]), "address": format!("{}:8300", cluster.servers[1].address) }]);
    let server = &mut cluster.servers[0];
    server.stop();
    fs::write(peers_file(server), other.to_string()).expect("peers.json");
    let log = failed_start(server);
    assert!(log.contains(&format!("does not list this server, whose node ID is {}", node_id(server))), "{log}");
    fs::remove_file(peers_file(server)).expect("the file is left in place");
    server.restart_member();
    assert_eq!(server.raft_servers().len(), 3);
    assert_eq!(server.read("key").as_deref(), Some("1"));
}

#[test]
fn generated_peers_json_is_rejected_after_the_quorum_returned() {
    let mut cluster = cluster(3);
    cluster.servers[0].write("key", "1");
    cluster.wait_replicated("key", "1");
    cluster.servers[1..].iter_mut().for_each(TestAgent::kill);
    wait_recoverable(&cluster.servers[0]);
    cluster.servers[0].cli_ok(&["operator", "raft", "recover", "-servers=s1", "-yes"]);
    cluster.servers[1..].iter_mut().for_each(TestAgent::restart_member);
    cluster.servers[0].write("key", "2");
    cluster.wait_replicated("key", "2");
    cluster.servers[0].stop();
    let log = failed_start(&mut cluster.servers[0]);
    assert!(log.contains("the cluster regained its quorum"), "{log}");
}

#[test]
fn servers_that_return_stay_apart_from_a_recovered_survivor() {
    let mut cluster = cluster(3);
    cluster.servers[0].write("key", "before");
    cluster.wait_replicated("key", "before");
    cluster.servers[1..].iter_mut().for_each(TestAgent::kill);
    wait_recoverable(&cluster.servers[0]);
    cluster.servers[0].cli_ok(&["operator", "raft", "recover", "-servers=s1", "-yes"]);
    cluster.servers[0].stop();
    cluster.servers[1..].iter_mut().for_each(TestAgent::restart_member);
    cluster.servers[1].write("key", "majority");

    cluster.servers[0].restart_member();
    cluster.servers[0].write("other", "survivor");
    for server in &cluster.servers[..2] {
        wait_until("the conflict in tribune health", || {
            stdout(&server.cli(&["health"])).contains("two clusters with the same datacenter name")
        });
    }
    assert_eq!(cluster.servers[0].raft_servers().len(), 1);
    assert_eq!(cluster.servers[0].read("key").as_deref(), Some("before"));
    for server in &cluster.servers[1..] {
        server.write("more", &server.name);
        assert_eq!(server.read("key").as_deref(), Some("majority"));
        assert_eq!(server.read("other"), None);
    }
}

#[test]
fn client_agents_follow_a_recovered_cluster() {
    let mut cluster = cluster(3);
    let client = member("client").retry_join(std::slice::from_ref(&cluster.servers[0].address)).start();
    client.write("key", "before");
    cluster.wait_replicated("key", "before");
    drop(cluster.servers.split_off(1));
    let survivor = &mut cluster.servers[0];
    wait_recoverable(survivor);
    survivor.cli_ok(&["operator", "raft", "recover", "-servers=s1", "-yes"]);
    survivor.stop();
    survivor.restart_member();
    client.write("other", "after");
    assert_eq!(client.read("key").as_deref(), Some("before"));
    wait_until("a healthy client agent", || survivor.health_of_node("client") == "passing");
}
