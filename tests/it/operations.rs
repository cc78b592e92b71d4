//! Runs the operator procedures of `docs/operations.md` with the page's own commands, under client
//! traffic.

use crate::support::cluster::*;
use crate::support::page::{Sandbox, command, commands};
use crate::support::traffic::{Downtimes, Endpoint, Traffic};
use crate::support::*;
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};

const PAGE: &str = include_str!("../../docs/operations.md");

fn node_id(agent: &TestAgent) -> String {
    agent.get("/v1/agent/self").json()["Config"]["NodeID"].as_str().expect("an id").to_owned()
}

fn ids(agent: &TestAgent) -> Vec<String> {
    agent.raft_servers().iter().map(|peer| peer["ID"].as_str().unwrap_or("").to_owned()).collect()
}

/// Registers a service with a TCP check and a TTL check, and sets the TTL check to `warning`.
fn register(client: &TestAgent) {
    let check = format!(r#"{{"CheckID":"port","TCP":"{}","Interval":"200ms"}}"#, client.http_address());
    let ttl_check = r#"{"CheckID":"ttl","TTL":"1h"}"#;
    client
        .put_ok("/v1/agent/service/register", format!(r#"{{"Name":"web","Port":80,"Checks":[{check},{ttl_check}]}}"#));
    client.put_ok("/v1/agent/check/update/ttl", r#"{"Status":"warning","Output":"so so"}"#);
}

/// Returns the ID and status of each check of a node in the catalog, sorted.
fn checks(agent: &TestAgent, node: &str) -> Vec<(String, String)> {
    let rows = agent.try_get_json(&format!("/v1/health/node/{node}"));
    let text = |row: &Value, field: &str| row[field].as_str().unwrap_or("").to_owned();
    let rows = rows.as_array().cloned().unwrap_or_default();
    let mut statuses: Vec<_> = rows.iter().map(|row| (text(row, "CheckID"), text(row, "Status"))).collect();
    statuses.sort();
    statuses
}

/// Returns the expected result of [`checks`] after [`register`].
fn registered() -> Vec<(String, String)> {
    let states = [("port", "passing"), ("serfHealth", "passing"), ("ttl", "warning")];
    states.map(|(id, state)| (id.to_owned(), state.to_owned())).to_vec()
}

#[track_caller]
fn wait_registered(agent: &TestAgent, node: &str) {
    wait_until(&format!("the checks of {node} in the catalog"), || checks(agent, node) == registered());
}

/// Waits until `autopilot state` reports that it is safe to restart the next server.
#[track_caller]
fn wait_healthy(sandbox: &Sandbox, server: &mut TestAgent) {
    wait_until("a healthy cluster", || {
        let state = sandbox.run_on(server, command(PAGE, "Upgrade", "tribune operator autopilot state"));
        let has_field = |key: &str, value: &str| {
            state.lines().any(|line| line.strip_prefix(key).is_some_and(|rest| rest.trim() == value))
        };
        has_field("Healthy:", "true") && has_field("Failure Tolerance:", "1")
    });
}

#[test]
fn rolling_upgrade_of_servers_and_clients_under_traffic() {
    let mut cluster = cluster(3);
    let leaving = cluster.start_client("c1");
    let staying = cluster.client("c2").hcl("leave_on_terminate = false").start();
    let mut clients = [leaving, staying];
    let mut sessions = Vec::new();
    for client in &clients {
        register(client);
        wait_registered(&cluster.servers[0], &client.name);
        let session = client.put_ok("/v1/session/create", r#"{"LockDelay":"0s"}"#).json()["ID"].clone();
        sessions.push(session.as_str().expect("an id").to_owned());
    }
    let session_exists = |server: &TestAgent, session: &str| {
        let info = server.get(&format!("/v1/session/info/{session}?consistent")).json();
        info.as_array().is_some_and(|rows| !rows.is_empty())
    };
    let sandbox = Sandbox::new();
    let traffic = Traffic::start(cluster.servers.iter().chain(&clients).map(Endpoint::plain).collect());
    let mut downtimes = Downtimes::default();
    let line = |start: &str| command(PAGE, "Upgrade", start);

    sandbox.run_on(&mut cluster.servers[0], line("tribune snapshot save"));
    assert!(sandbox.path().join("before-upgrade.snap").exists());
    sandbox.run_on(&mut cluster.servers[0], line("tribune operator raft list-peers"));
    let leader = cluster.leader();
    let followers: Vec<usize> = (0..3).filter(|number| *number != leader).collect();
    for number in followers {
        let server = &mut cluster.servers[number];
        downtimes.during(&server.name.clone(), || sandbox.run_on(server, line("apt install")));
        wait_healthy(&sandbox, server);
        traffic.wait_more(10);
    }
    let old = cluster.leader();
    assert_eq!(old, leader, "restarting followers causes no election");
    downtimes.during("the leader", || {
        sandbox.run_on(&mut cluster.servers[old], line("tribune operator raft transfer-leader"));
        wait_until("another leader", || cluster.leader_now().is_some_and(|now| now != old));
    });
    let server = &mut cluster.servers[old];
    downtimes.during(&server.name.clone(), || sandbox.run_on(server, line("apt install")));
    wait_healthy(&sandbox, server);
    traffic.wait_more(10);

    for client in &mut clients {
        let before = node_id(client);
        downtimes.during(&client.name.clone(), || sandbox.run_on(client, line("apt install")));
        assert_eq!(client.get("/v1/agent/checks").json()["ttl"]["Status"], "warning");
        wait_registered(&cluster.servers[0], &client.name);
        assert_eq!(node_id(client), before);
        let rows = cluster.servers[0].try_get_json(&format!("/v1/health/node/{}", client.name));
        let ttl_check = rows.as_array().into_iter().flatten().find(|row| row["CheckID"] == "ttl").expect("the check");
        assert_eq!(ttl_check["Output"], "so so");
    }
    // An agent that leaves gracefully loses its sessions, and one that does not keeps them.
    assert_eq!([false, true], [0, 1].map(|number| session_exists(&cluster.servers[0], &sessions[number])));
    traffic.wait_more(10);
    cluster.wait_voters(3);

    // Clients of running agents see no errors, only a delay during the leadership transfer.
    downtimes.assert_explains(&traffic.finish(&Endpoint::plain(&cluster.servers[0])));
}

#[test]
fn new_server_replaces_one_that_leaves() {
    const SECTION: &str = "Replacing one server";
    let mut cluster = cluster_with(3, |builder| builder.hcl("autopilot { server_stabilization_time = \"3s\" }"));
    let client = cluster.start_client("c1");
    // Wait out the period right after an election, in which autopilot ignores the stabilization
    // time.
    std::thread::sleep(std::time::Duration::from_millis(4000));
    let sandbox = Sandbox::new();
    let old = cluster.leader();
    let (old_name, old_id) = (cluster.servers[old].name.clone(), node_id(&cluster.servers[old]));
    let mut endpoints: Vec<Endpoint> =
        cluster.servers.iter().filter(|server| server.name != old_name).map(Endpoint::plain).collect();
    endpoints.push(Endpoint::plain(&client));
    let traffic = Traffic::start(endpoints);

    let mut new = cluster.joining_server("s4").start();
    let new_id = node_id(&new);
    let line = |start: &str| command(PAGE, SECTION, start);
    let votes = |listed: &str| {
        let row = listed.lines().find(|line| line.contains(&new_id))?;
        row.split_whitespace().nth(4).map(|cell| cell == "true")
    };
    let mut seen_without_vote = false;
    wait_until("a vote for the new server", || {
        let voter = votes(&sandbox.run_on(&mut new, line("tribune operator raft list-peers")));
        seen_without_vote |= voter == Some(false);
        voter == Some(true)
    });
    assert!(seen_without_vote, "it begins as a non-voter");
    let mut downtimes = Downtimes::default();
    downtimes.during(&old_name, || {
        sandbox.run_on(&mut cluster.servers[old], line("tribune leave"));
        assert_eq!(cluster.servers[old].wait_exit(), Some(0));
    });
    cluster.servers.remove(old);
    cluster.servers.push(new);
    cluster.wait_voters(3);
    let leader = cluster.leader();
    let peers = ids(&cluster.servers[leader]);
    assert!(peers.contains(&new_id) && !peers.contains(&old_id), "{peers:?}");
    wait_until("no node of the old one", || !cluster.servers[leader].lists_node(&old_name));
    traffic.wait_more(10);
    // The old leader transfers leadership before it leaves.
    downtimes.assert_explains(&traffic.finish(&Endpoint::plain(&cluster.servers[leader])));
}

#[test]
fn dead_server_is_removed_after_a_replacement_joins() {
    const SECTION: &str = "Replacing one server";
    for by_hand in [false, true] {
        let cleanup = format!("autopilot {{ cleanup_dead_servers = {} }}", !by_hand);
        let mut cluster = cluster_with(3, |builder| builder.hcl(&cleanup));
        cluster.servers[0].write("kept", "1");
        let victim = cluster.follower();
        let (old_name, old_id) = (cluster.servers[victim].name.clone(), node_id(&cluster.servers[victim]));
        cluster.servers[victim].kill();
        cluster.servers.remove(victim);
        let new = cluster.joining_server("s4").hcl(&cleanup).start();
        cluster.servers.push(new);
        let leader = cluster.leader();
        if by_hand {
            let server = &mut cluster.servers[leader];
            server.wait_member(&old_name, "failed");
            wait_until("the new voter", || {
                let peers = server.raft_servers();
                peers.len() == 4 && peers.iter().all(|peer| peer["Voter"] == true)
            });
            let sandbox = Sandbox::new();
            sandbox.substitute("OLD-NAME", &old_name);
            sandbox.substitute("OLD-ID", &old_id);
            let line = command(PAGE, SECTION, "tribune operator raft remove-peer");
            sandbox.run_on(server, command(PAGE, SECTION, "tribune force-leave"));
            wait_until("the dead server gone from the peers", || !ids(server).contains(&old_id));
            let again = sandbox.run_with(&[("CONSUL_HTTP_ADDR", &server.http_address())], line);
            let error = again.expect_err("force-leave has removed it already");
            assert!(error.contains("was not found in the Raft configuration"), "{error}");
        }
        wait_until("the dead server gone from the peers", || !ids(&cluster.servers[leader]).contains(&old_id));
        cluster.wait_voters(3);
        wait_until("no node of the old one", || !cluster.servers[leader].lists_node(&old_name));
        cluster.servers[2].write("kept", "2");
        cluster.wait_replicated("kept", "2");
    }
}

#[test]
fn client_agents_find_servers_that_moved() {
    let mut cluster = cluster(3);
    let (running, mut stopped) = (cluster.start_client("c1"), cluster.start_client("c2"));
    register(&running);
    register(&stopped);
    for node in ["c1", "c2"] {
        wait_registered(&cluster.servers[0], node);
    }
    cluster.servers[0].write("kept", "1");
    // Wait until every agent has the other members in its Serf snapshot.
    for agent in cluster.servers.iter().chain([&running, &stopped]) {
        wait_until("all members remembered", || {
            let file = fs::read_to_string(agent.dir.join("data/serf/local.snapshot")).unwrap_or_default();
            ["s1 ", "s2 ", "s3 ", "c1 ", "c2 "]
                .iter()
                .filter(|name| !name.starts_with(&agent.name))
                .all(|name| file.contains(&format!("alive: {name}")))
        });
    }
    stopped.kill();
    let new: Vec<String> = (0..3).map(|_| unique_address()).collect();
    for server in &mut cluster.servers {
        server.stop();
    }
    for (server, address) in cluster.servers.iter_mut().zip(&new) {
        server.move_to(address);
        server.write_config("join.hcl", &format!("retry_join = {}", hcl_list(&new)));
        server.restart_no_wait();
    }
    // Neither client has the new addresses in its configuration.
    assert_eq!(running.read("kept").as_deref(), Some("1"));
    stopped.restart_member();
    assert_eq!(stopped.read("kept").as_deref(), Some("1"));
    let leader = cluster.leader();
    for node in ["c1", "c2"] {
        wait_registered(&cluster.servers[leader], node);
    }
    // Agents that stayed up must first drop the old addresses.
    wait_until("the new addresses of all", || {
        let listed = cluster.servers[leader].cli_ok(&["operator", "raft", "list-peers"]);
        new.iter().all(|address| listed.contains(&format!("{address}:8300")))
    });
    for server in &cluster.servers {
        assert!(!server.log().contains("removing server"), "no server is removed as dead");
    }
    cluster.wait_alive(5);
    cluster.wait_voters(3);
}

#[test]
fn several_survivors_recover_with_peers_json() {
    let mut cluster = cluster(5);
    cluster.servers[0].write("kept", "1");
    cluster.wait_replicated("kept", "1");
    let mut lost = cluster.servers.split_off(2);
    for server in &mut lost {
        server.kill();
    }
    let survivors = &mut cluster.servers;
    for server in survivors.iter() {
        wait_until("writes to fail", || {
            let rejected = server.put("/v1/kv/refused", "1");
            assert_eq!(rejected.status, 500);
            rejected.text().contains("No cluster leader")
        });
        let info = server.cli_ok(&["info"]);
        assert!(info.contains("last_log_index = "), "{info}");
    }
    let sandbox = Sandbox::new();
    let blocks = commands(PAGE, "Write peers.json by hand");
    let [block] = &blocks[..] else { panic!("one block: {blocks:?}") };
    let (before, start) = block.split_once("systemctl start").expect("the last line starts it");
    let (stop, rest) = before.split_once("cat > ").expect("the list is written");
    let mut entries = Vec::new();
    let example = rest.lines().find(|line| line.contains("\"id\"")).expect("an entry");
    let pattern: Value = serde_json::from_str(example).expect("JSON");
    for server in survivors.iter_mut() {
        let id = sandbox.run_on(server, stop).trim().to_owned();
        let address = format!("{}:8300", server.address);
        let placeholders = (pattern["id"].as_str().expect("an id"), pattern["address"].as_str().expect("an address"));
        entries.push(example.replace(placeholders.0, &id).replace(placeholders.1, &address));
    }
    sandbox.substitute(example, &entries.join(",\n"));
    for server in survivors.iter_mut() {
        sandbox.run_on(server, &format!("cat > {rest}"));
        assert!(server.dir.join("data/raft/peers.json").exists());
    }
    // The new quorum needs both servers, so start them without waiting for either.
    assert!(start.trim_start().starts_with("tribune"));
    for server in survivors.iter_mut() {
        server.restart_no_wait();
    }
    let leader = cluster.leader();
    let peers = ids(&cluster.servers[leader]);
    assert_eq!(peers.len(), 2, "{peers:?}");
    for server in &cluster.servers {
        let log = server.log();
        assert!(log.contains("found peers.json file, recovering Raft configuration..."), "{log}");
        assert!(log.contains("deleted peers.json file after successful recovery"), "{log}");
        assert!(!server.dir.join("data/raft/peers.json").exists());
        assert_eq!(server.read("kept").as_deref(), Some("1"));
    }
    let third = cluster.joining_server("s6").start();
    cluster.servers.push(third);
    cluster.wait_voters(3);
    cluster.servers[2].write("kept", "2");
    cluster.wait_replicated("kept", "2");
}

/// Flips one byte in the middle of the Raft log file and returns its path.
fn corrupt_log(data: &Path) -> PathBuf {
    let file = data.join("raft/log/db");
    let mut bytes = fs::read(&file).expect("the log");
    let last = bytes.iter().rposition(|byte| *byte != 0).expect("a log with content");
    let middle = last / 2;
    bytes[middle] ^= 0xff;
    fs::write(&file, bytes).expect("write the corrupt log");
    file
}

/// Asserts that the agent fails to start and names the corrupt directory.
#[track_caller]
fn assert_fails_to_start(agent: &mut TestAgent) {
    let before = agent.log().len();
    agent.restart_no_wait();
    assert_eq!(agent.wait_exit(), Some(1));
    let log = agent.log().split_off(before);
    let dir = agent.dir.join("data/raft/log").display().to_string();
    let reported = log.lines().find(|line| line.contains(&dir)).unwrap_or_else(|| panic!("the file is named:\n{log}"));
    assert!(
        reported.contains("corrupt") && reported.contains("move"),
        "the error names the cause and the remedy: {reported}"
    );
}

#[test]
fn server_with_a_corrupt_directory_rejoins_as_a_new_server() {
    let mut cluster = cluster(3);
    for number in 0..50 {
        cluster.servers[0].write(&format!("kept/{number}"), &"x".repeat(500));
    }
    let victim = cluster.follower();
    let old_id = node_id(&cluster.servers[victim]);
    cluster.servers[victim].stop();
    let data = cluster.servers[victim].dir.join("data");
    corrupt_log(&data);
    assert_fails_to_start(&mut cluster.servers[victim]);
    let sandbox = Sandbox::new();
    sandbox.substitute("OLD-ID", &old_id);
    let blocks = commands(PAGE, "Corrupt data directory");
    sandbox.run_on(&mut cluster.servers[victim], blocks[0]);
    let new_id = node_id(&cluster.servers[victim]);
    assert_ne!(old_id, new_id);
    let leader = cluster.leader();
    let address = cluster.servers[leader].http_address();
    let removed = sandbox.run_with(&[("CONSUL_HTTP_ADDR", &address)], blocks[1]);
    // Autopilot may have removed the old ID already, because no member has it any more.
    assert!(removed.as_ref().map_or_else(|error| error.contains("was not found"), |_| true), "{removed:?}");
    cluster.wait_voters(3);
    let leader = &cluster.servers[cluster.leader()];
    assert!(ids(leader).contains(&new_id) && !ids(leader).contains(&old_id));
    let joined = &cluster.servers[victim];
    wait_until("all keys on it", || {
        joined.try_get_json("/v1/kv/kept/?keys&stale").as_array().is_some_and(|keys| keys.len() == 50)
    });
    wait_until("its new id in the catalog", || {
        leader.try_get_json(&format!("/v1/catalog/node/{}", joined.name))["Node"]["ID"] == new_id.as_str()
    });
}

#[test]
fn single_server_is_restored_from_snapshots_in_its_corrupt_directory() {
    let snapshots = "raft_snapshot_threshold = 20\nraft_snapshot_interval = \"100ms\"\nraft_trailing_logs = 10";
    let server = member("s1").server_of(1).hcl(snapshots);
    let mut server = server.start();
    wait_until("a leader", || server.known_leader().is_some());
    let data = server.dir.join("data");
    // Write in two halves. Otherwise all writes could fall between two snapshot checks and produce
    // only one snapshot.
    for half in [0..50, 50..100] {
        let count = if half.start == 0 { 1 } else { 2 };
        for number in half {
            server.write(&format!("kept/{number}"), "1");
        }
        wait_until("a snapshot for each half", || {
            fs::read_dir(data.join("raft/snapshots")).is_ok_and(|entries| entries.flatten().count() >= count)
        });
    }
    server.cli_ok(&["services", "register", "-name=kept"]);
    server.stop();
    corrupt_log(&data);
    assert_fails_to_start(&mut server);
    let sandbox = Sandbox::new();
    let blocks = commands(PAGE, "Corrupt data directory");
    let (start, restore) = blocks[2].split_once("newest=").expect("the newest is looked for");
    sandbox.run_on(&mut server, start);
    wait_until("a leader", || server.known_leader().is_some());
    let printed = sandbox.run_on(&mut server, &format!("newest={restore}"));
    assert!(printed.contains("KVS") && printed.contains("Restored snapshot"), "{printed}");
    let keys = server.get("/v1/kv/kept/?keys&consistent").json();
    // Writes after the last snapshot are lost.
    let key_count = keys.as_array().map_or(0, Vec::len);
    assert!((20..=100).contains(&key_count), "{key_count}");
    wait_until("its new id in the catalog", || {
        server.try_get_json("/v1/catalog/node/s1")["Node"]["ID"] == node_id(&server).as_str()
    });
    wait_until("the service of its agent", || server.try_get_json("/v1/catalog/service/kept")[0]["Node"] == "s1");
}

#[test]
fn clients_reconnect_after_all_servers_are_restored_from_backup() {
    let sandbox = Sandbox::new();
    let key = sandbox.run("tribune keygen").expect("a key").trim().to_owned();
    let encrypt = format!("encrypt = {key:?}");
    let mut lost = cluster_with(3, |builder| builder.hcl(&encrypt));
    let running = lost.client("c1").hcl(&encrypt).start();
    let mut stopped = lost.client("c2").hcl(&encrypt).start();
    for client in [&running, &stopped] {
        register(client);
        wait_registered(&lost.servers[0], &client.name);
    }
    lost.servers[0].write("kept", "1");
    lost.servers[0].put_ok("/v1/catalog/register", r#"{"Node":"outside","Address":"10.0.0.9"}"#);
    let archive = sandbox.path().join("last.snap").display().to_string();
    let before = [node_id(&running), node_id(&stopped)];
    lost.servers[0].cli_ok(&["snapshot", "save", &archive]);
    lost.servers[0].write("later", "1");
    stopped.kill();
    for server in &mut lost.servers {
        server.kill();
    }
    // New machines with the same names and addresses, and empty disks.
    let addresses = lost.addresses();
    let builders = lost.servers.iter().map(|server| member(&server.name).address(&server.address).server_of(3));
    let starting: Vec<AgentBuilder> =
        builders.map(|builder| builder.hcl(&encrypt).retry_join(&addresses).no_wait()).collect();
    drop(lost);
    let mut cluster = Cluster { servers: starting.into_iter().map(AgentBuilder::start).collect() };
    for server in &mut cluster.servers {
        server.wait_ready();
    }
    cluster.wait_voters(3);
    sandbox.substitute("/var/backups/tribune/2026-11-30-0400.snap", &archive);
    let server = &mut cluster.servers[0];
    sandbox.run_on(server, command(PAGE, "Back up and restore", "tribune snapshot restore"));
    assert_eq!(server.read("kept").as_deref(), Some("1"));
    assert_eq!(server.read("later"), None);
    stopped.restart_member();
    for (client, id) in [&running, &stopped].into_iter().zip(&before) {
        wait_registered(&cluster.servers[0], &client.name);
        assert_eq!(client.read("kept").as_deref(), Some("1"));
        assert_eq!(node_id(client), *id);
    }
    // The catalog has the node IDs of the new servers.
    for server in &cluster.servers {
        let current_id = json!(node_id(server));
        wait_until("the new id in the catalog", || {
            cluster.servers[0].try_get_json(&format!("/v1/catalog/node/{}", server.name))["Node"]["ID"] == current_id
        });
    }
    assert!(cluster.servers[0].lists_node("outside"));
    // New registrations are synced too.
    running.put_ok("/v1/agent/service/register", r#"{"Name":"new","Port":81}"#);
    wait_until("the new service", || cluster.servers[1].passing("new").contains("c1"));
}
