//! Client agents: RPC forwarding, local state, and joining, leaving and failing.

use crate::support::cluster::*;
use crate::support::*;
use nix::sys::signal::Signal;
use std::collections::BTreeSet;

/// Returns a service with a check that passes while the agent runs.
fn web_service(agent: &TestAgent) -> String {
    let check = format!(r#"{{"TCP":"{}","Interval":"100ms"}}"#, agent.http_address());
    format!(r#"{{"Name":"web","Port":80,"Tags":["primary"],"Check":{check}}}"#)
}

fn set(items: &[&str]) -> BTreeSet<String> {
    items.iter().map(|item| (*item).to_owned()).collect()
}

#[track_caller]
fn wait_passing(agents: &[&TestAgent], nodes: &[&str]) {
    for agent in agents {
        wait_until(&format!("web on {nodes:?} seen by {}", agent.name), || agent.passing("web") == set(nodes));
    }
}

#[test]
fn client_agent_serves_the_same_api_as_a_server() {
    let cluster = cluster(3);
    let client = cluster.start_client("c1");
    let server = &cluster.servers[0];
    assert_eq!(client.put_ok("/v1/kv/through/client", "value").text(), "true");
    assert_eq!(client.get("/v1/kv/through/client?raw&consistent").text(), "value");
    assert_eq!(server.get("/v1/kv/through/client?raw").text(), "value");
    assert_eq!(client.put("/v1/kv/through/client?cas=1", "other").text(), "false");
    let index = client.get("/v1/kv/through/client").index();
    let waiter = {
        let address = client.http_address();
        let target = format!("/v1/kv/through/client?raw&wait=30s&index={index}");
        std::thread::spawn(move || request(&address, "GET", &target, &[], b"").expect("a response"))
    };
    server.put_ok("/v1/kv/through/client", "changed");
    let woken = waiter.join().expect("the waiter ends");
    assert_eq!(woken.text(), "changed");
    assert!(woken.index() > index);

    for target in ["/v1/catalog/nodes", "/v1/catalog/services", "/v1/catalog/datacenters", "/v1/health/state/any"] {
        wait_until(&format!("the same {target}"), || client.get(target).json() == server.get(target).json());
    }
    let table = |agent: &TestAgent| agent.cli_ok(&["members"]).lines().map(str::to_owned).collect::<BTreeSet<_>>();
    assert_eq!(table(&client), table(server));
    assert!(client.cli_ok(&["members"]).lines().any(|line| line.starts_with("c1 ") && line.contains(" client ")));
    assert_eq!(client.get("/v1/status/leader").json(), server.get("/v1/status/leader").json());
    let info = client.cli_ok(&["info"]);
    assert!(info.contains("server = false") && info.contains("known_servers = 3"), "{info}");

    let session = client.put_ok("/v1/session/create", r#"{"TTL":"60s"}"#).json()["ID"].as_str().map(str::to_owned);
    let session = session.expect("an id");
    assert_eq!(server.get(&format!("/v1/session/info/{session}")).json()[0]["Node"], "c1");
    assert_eq!(client.put(&format!("/v1/kv/lock?acquire={session}"), "held").text(), "true");
    let txn = client.put("/v1/txn", r#"[{"KV":{"Verb":"get","Key":"through/client"}}]"#);
    assert_eq!((txn.status, txn.json()["Results"][0]["KV"]["Value"].as_str()), (200, Some("Y2hhbmdlZA==")));
    let address = |agent: &TestAgent| BTreeSet::from([agent.address.clone()]);
    wait_until("its own name in DNS", || client.resolve("c1.node.consul.") == Some(address(&client)));
    wait_until("its name on a server", || server.resolve("c1.node.consul.") == Some(address(&client)));
    assert_eq!(client.resolve("consul.service.consul.").map(|found| found.len()), Some(3));
    let file = client.dir.join("backup.snap").to_string_lossy().into_owned();
    assert!(client.cli_ok(&["snapshot", "save", &file]).contains("Saved and verified snapshot"));
    client.delete("/v1/kv/through/client");
    client.cli_ok(&["snapshot", "restore", &file]);
    wait_until("the restored key", || client.get("/v1/kv/through/client?raw").text() == "changed");
}

#[test]
fn a_killed_agent_is_critical_and_its_service_comes_back_with_it() {
    let cluster = cluster(3);
    let mut first = cluster.start_client("c1");
    let second = cluster.start_client("c2");
    let server = &cluster.servers[cluster.follower()];
    first.put_ok("/v1/agent/service/register", web_service(&first));
    second.put_ok("/v1/agent/service/register", web_service(&second));
    wait_passing(&[server, &second, &first], &["c1", "c2"]);
    let both = BTreeSet::from([first.address.clone(), second.address.clone()]);
    for agent in [server, &second] {
        wait_until("both in DNS", || agent.resolve("web.service.consul.").as_ref() == Some(&both));
    }
    first.kill();
    for agent in [server, &second] {
        wait_until("a critical node", || agent.health_of_node("c1") == "critical");
    }
    wait_passing(&[server, &second], &["c2"]);
    let only_second = BTreeSet::from([second.address.clone()]);
    for agent in [server, &second] {
        wait_until("one in DNS", || agent.resolve("web.service.consul.").as_ref() == Some(&only_second));
    }
    server.wait_member("c1", "failed");
    assert_eq!(server.get("/v1/catalog/service/web").json().as_array().map(Vec::len), Some(2));
    first.restart_member();
    wait_passing(&[server, &second], &["c1", "c2"]);
    wait_until("both in DNS again", || server.resolve("web.service.consul.").as_ref() == Some(&both));
}

#[test]
fn an_agent_that_leaves_is_gone_from_the_catalog_and_returns_with_its_services() {
    let cluster = cluster(1);
    let server = &cluster.servers[0];
    let mut client = cluster.start_client("c1");
    client.put_ok("/v1/agent/service/register", web_service(&client));
    wait_passing(&[server], &["c1"]);
    assert_eq!(client.cli_ok(&["leave"]), "Graceful leave complete\n");
    assert_eq!(client.wait_exit(), Some(0));
    wait_until("no node in the catalog", || !server.lists_node("c1"));
    wait_passing(&[server], &[]);
    server.wait_member("c1", "left");
    client.restart_member();
    wait_passing(&[server], &["c1"]);
    assert_eq!(server.health_of_node("c1"), "passing");
}

#[test]
fn signals_cause_a_graceful_leave_as_configured() {
    let cluster = cluster(1);
    let server = &cluster.servers[0];
    let cases = [
        ("c1", "", Signal::SIGTERM, "left"),
        ("c2", "", Signal::SIGINT, "left"),
        ("c3", "leave_on_terminate = false", Signal::SIGTERM, "failed"),
        ("c4", "skip_leave_on_interrupt = true", Signal::SIGINT, "failed"),
    ];
    let mut agents: Vec<TestAgent> =
        cases.iter().map(|(name, config, ..)| cluster.client(name).hcl(config).start()).collect();
    for (name, ..) in cases {
        wait_until("the agent in the catalog", || server.health_of_node(name) == "passing");
    }
    // The agent's anti-entropy sync comes shortly after the leader registers the node.
    for agent in &agents {
        wait_until("the agent's own registration", || agent.log().contains("Synced node info"));
    }
    for (agent, (.., signal, _)) in agents.iter().zip(cases) {
        agent.signal(signal);
    }
    for (agent, (name, _, signal, status)) in agents.iter_mut().zip(cases) {
        agent.wait_exit();
        server.wait_member(name, status);
        if status == "left" {
            wait_until("no node in the catalog", || !server.lists_node(name));
        } else {
            wait_until("a critical node", || server.health_of_node(name) == "critical");
        }
        println!("{name} {signal} {status}");
    }
}

#[test]
fn failed_members_are_forced_out_or_pruned() {
    let cluster = cluster(1);
    let server = &cluster.servers[0];
    let mut forced = cluster.start_client("c1");
    let mut pruned = cluster.start_client("c2");
    forced.kill();
    pruned.kill();
    server.wait_member("c1", "failed");
    server.wait_member("c2", "failed");
    server.cli_ok(&["force-leave", "c1"]);
    server.wait_member("c1", "left");
    wait_until("no node in the catalog", || !server.lists_node("c1"));
    server.cli_ok(&["force-leave", "-prune", "c2"]);
    server.wait_member("c2", "");
    wait_until("no node in the catalog", || !server.lists_node("c2"));
    if !testing_consul() {
        let unknown = server.cli(&["force-leave", "missing"]);
        assert_eq!(unknown.status.code(), Some(1));
        let message = stderr(&unknown);
        assert!(message.contains("agent: No node found with name 'missing'"), "{message}");
    }
    forced.restart_member();
    wait_until("the agent to rejoin", || server.health_of_node("c1") == "passing");
    server.wait_member("c1", "alive");
}

#[test]
fn client_without_servers_returns_errors_and_recovers() {
    let server = member("s1").server_of(1);
    let address = server.planned_address().to_owned();
    let client = member("c1").retry_join(&[address]).start();
    let response = client.get("/v1/catalog/nodes");
    assert_eq!((response.status, response.text().trim()), (500, "No known Consul servers"));
    let rejected = client.put("/v1/kv/key", "1");
    assert_eq!((rejected.status, rejected.text().trim()), (500, "No known Consul servers"));
    client.put_ok("/v1/agent/service/register", web_service(&client));
    assert!(client.get("/v1/agent/services").json()["web"].is_object());
    let mut server = server.start();
    wait_until("a passing node", || server.health_of_node("c1") == "passing");
    wait_passing(&[&server, &client], &["c1"]);
    client.write("key", "1");

    server.kill();
    wait_until("a descriptive error", || {
        let response = client.try_get("/v1/catalog/nodes");
        response.is_some_and(|response| response.status == 500 && !response.text().trim().is_empty())
    });
    assert!(client.get("/v1/agent/services").json()["web"].is_object());
    server.restart_member();
    client.write("key", "2");
    assert_eq!(client.read("key").as_deref(), Some("2"));
    wait_passing(&[&server, &client], &["c1"]);
}

#[test]
fn rejoin_after_leave_rejoins_the_previous_cluster() {
    let cluster = cluster(1);
    let server = &cluster.servers[0];
    let mut agents = Vec::new();
    for (name, config) in [("c1", "rejoin_after_leave = true"), ("c2", "rejoin_after_leave = false")] {
        let agent = member(name).hcl(config).start();
        agent.cli_ok(&["join", &server.address]);
        wait_until("the agent in the catalog", || server.health_of_node(name) == "passing");
        agents.push(agent);
    }
    for agent in &mut agents {
        agent.cli_ok(&["leave"]);
        agent.wait_exit();
        server.wait_member(&agent.name.clone(), "left");
    }
    for agent in &mut agents {
        agent.restart_member();
    }
    server.wait_member("c1", "alive");
    wait_until("the agent to return to the catalog", || server.health_of_node("c1") == "passing");
    assert_eq!(agents[1].members().len(), 1);
    assert_eq!(server.known_member("c2"), "left");
}

#[test]
fn failed_members_are_reaped_after_reconnect_timeout() {
    let reap = r#"reconnect_timeout = "1s""#;
    let cluster = cluster_with(1, |builder| builder.hcl(reap));
    let server = &cluster.servers[0];
    let mut client = cluster.client("c1").hcl(reap).start();
    wait_until("the agent in the catalog", || server.health_of_node("c1") == "passing");
    client.kill();
    wait_until("a critical node", || !server.lists_node("c1") || server.health_of_node("c1") == "critical");
    server.wait_member("c1", "");
    wait_until("no node in the catalog", || !server.lists_node("c1"));
}

/// `server_rejoin_age_max` applies only to servers, because a client agent has no state that can go
/// stale.
#[test]
fn client_agent_ignores_server_metadata() {
    let mut agent = member("c1").start();
    let metadata = agent.dir.join("data/server_metadata.json");
    assert!(!metadata.exists(), "a client agent must not write server metadata");
    std::fs::write(&metadata, r#"{"last_seen_unix": 1000000000}"#).expect("written");
    agent.restart_member();
}

#[test]
fn duplicate_node_id_neither_steals_the_node_nor_blocks_joins() {
    let cluster = cluster(1);
    let server = &cluster.servers[0];
    let mut original = cluster.start_client("c1");
    original.put_ok("/v1/agent/service/register", web_service(&original));
    wait_passing(&[server], &["c1"]);
    let id = original.get("/v1/agent/self").json()["Config"]["NodeID"].as_str().expect("an id").to_owned();
    let copy = cluster.client("copy").arg(format!("-node-id={id}")).start();
    let conflict = format!("has conflicting node ID '{id}'");
    for agent in [&copy, server] {
        wait_until(&format!("the conflict in the log of {}", agent.name), || agent.log().contains(&conflict));
    }
    let other = cluster.start_client("c2");
    wait_passing(&[server, &other], &["c1"]);
    assert!(!server.lists_node("copy"));
    // Registering directly in the catalog is rejected too.
    let node = format!(r#"{{"ID":"{id}","Node":"copy","Address":"127.0.0.1"}}"#);
    let rejected = server.put("/v1/catalog/register", &node);
    assert_eq!(rejected.status, 500);
    assert!(rejected.text().contains("belongs to node c1"), "{}", rejected.text());
    // Once the original has failed, the node is renamed and its old name is removed.
    original.kill();
    wait_until("the node under its new name", || {
        server.health_of_node("copy") == "passing" && !server.lists_node("c1")
    });
}

#[test]
fn client_agent_rejoins_after_all_servers_are_replaced() {
    let old = member("s1").server_of(1).start();
    let new = member("s2").server_of(1);
    let client = member("c1").retry_join(&[old.address.clone(), new.planned_address().to_owned()]).start();
    client.write("key", "old");
    drop(old);
    wait_until("no server", || client.get("/v1/kv/key").text().trim() == "No known Consul servers");
    let new = new.start();
    wait_until("the client agent at the new server", || new.health_of_node("c1") == "passing");
    client.write("key", "new");
    assert_eq!(new.read("key").as_deref(), Some("new"));
}

#[test]
fn blocking_queries_and_watches_survive_the_loss_of_all_servers() {
    let mut cluster = cluster(1);
    cluster.servers[0].write("key", "before");
    let directory = tempfile::tempdir().expect("a directory");
    let watch_output = directory.path().join("seen");
    let watch = format!(
        "watches = [{{ type = \"key\" key = \"key\" args = [\"sh\", \"-c\", \"cat > {0}.new && mv {0}.new {0}\"] }}]",
        watch_output.display()
    );
    let client = cluster.client("c1").hcl(&watch).start();
    let watch_saw = |text: &str| {
        use base64::Engine;
        let encoded = base64::engine::general_purpose::STANDARD.encode(text);
        std::fs::read_to_string(&watch_output).is_ok_and(|watch_output| watch_output.contains(&encoded))
    };
    wait_until("the first value watched", || watch_saw("before"));
    let index = client.get("/v1/kv/key").index();
    let waiter = {
        let (address, target) = (client.http_address(), format!("/v1/kv/key?raw&wait=60s&index={index}"));
        std::thread::spawn(move || request(&address, "GET", &target, &[], b"").expect("a response"))
    };
    cluster.servers[0].wait_for_blocked_query();
    cluster.servers[0].kill();
    wait_until("no server", || client.get("/v1/kv/key").text().trim() == "No known Consul servers");
    cluster.servers[0].restart_member();
    cluster.servers[0].write("key", "after");
    let response = waiter.join().expect("the waiter ends");
    assert_eq!((response.status, response.text().as_str()), (200, "after"));
    wait_until("the new value watched", || watch_saw("after"));
}
