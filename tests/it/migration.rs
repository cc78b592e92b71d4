//! Runs the commands of `docs/migration.md`: migrating from a real Consul (`CONSUL_BIN`) and back
//! to it.

use crate::support::cluster::*;
use crate::support::page::{Sandbox, command, commands};
use crate::support::*;
use serde_json::json;
use std::collections::BTreeSet;
use std::fs;
use std::time::Instant;

const PAGE: &str = include_str!("../../docs/migration.md");

fn sandbox_with_consul(consul: &str) -> Sandbox {
    let sandbox = Sandbox::new();
    sandbox.program("consul", consul);
    sandbox
}

fn key(sandbox: &Sandbox) -> String {
    sandbox.run("tribune keygen").expect("a key").trim().to_owned()
}

fn encrypt(key: &str) -> String {
    format!("encrypt = {key:?}")
}

fn node_id(agent: &TestAgent) -> String {
    agent.get("/v1/agent/self").json()["Config"]["NodeID"].as_str().expect("an id").to_owned()
}

/// Registers local state on a client agent: a service with a TTL check and a TCP check, and a node
/// check.
fn register_local_state(client: &TestAgent) {
    let port = format!(r#"{{"CheckID":"port","TCP":"{}","Interval":"200ms"}}"#, client.http_address());
    let ttl_check = r#"{"CheckID":"ttl","TTL":"1h"}"#;
    let service = format!(
        r#"{{"Name":"web","ID":"web-1","Port":80,"Tags":["v1"],"Meta":{{"a":"b"}},"Checks":[{ttl_check},{port}]}}"#
    );
    client.put_ok("/v1/agent/service/register", service);
    client.put_ok("/v1/agent/check/register", r#"{"ID":"disk","Name":"disk","TTL":"1h"}"#);
    client.put_ok("/v1/agent/check/update/ttl", r#"{"Status":"warning","Output":"so so"}"#);
    client.put_ok("/v1/agent/check/update/disk", r#"{"Status":"passing","Output":"enough space"}"#);
}

/// Waits until the catalog shows the node with everything from [`register_local_state`].
#[track_caller]
fn wait_local_state_synced(agent: &TestAgent, node: &str, id: &str) {
    let expected: BTreeSet<(&str, &str)> =
        [("serfHealth", "passing"), ("ttl", "warning"), ("port", "passing"), ("disk", "passing")].into();
    wait_until(&format!("{node} as it was, seen by {}", agent.name), || {
        let rows = agent.try_get_json(&format!("/v1/health/node/{node}"));
        let rows = rows.as_array().cloned().unwrap_or_default();
        let actual: BTreeSet<(&str, &str)> =
            rows.iter().filter_map(|row| Some((row["CheckID"].as_str()?, row["Status"].as_str()?))).collect();
        let has_output = rows.iter().any(|row| row["CheckID"] == "ttl" && row["Output"] == "so so");
        actual == expected && has_output && agent.try_get_json(&format!("/v1/catalog/node/{node}"))["Node"]["ID"] == id
    });
    let service = &agent.try_get_json("/v1/catalog/service/web")[0];
    assert_eq!((&service["ServiceID"], &service["ServiceTags"]), (&json!("web-1"), &json!(["v1"])));
}

/// Returns the agent's local status of the TTL check.
fn ttl_check_status(client: &TestAgent) -> String {
    client.get("/v1/agent/checks").json()["ttl"]["Status"].as_str().expect("a state").to_owned()
}

/// Writes server state: a key, a prepared query and an external node.
fn write_server_state(server: &TestAgent) {
    server.write("config/color", "blue");
    assert_eq!(server.send("POST", "/v1/query", r#"{"Name":"near","Service":{"Service":"web"}}"#).status, 200);
    let outside = r#"{"Node":"outside","Address":"10.0.0.9","Service":{"Service":"db","Port":5432}}"#;
    server.put_ok("/v1/catalog/register", outside);
}

#[track_caller]
fn assert_server_state(server: &TestAgent) {
    assert_eq!(server.read("config/color").as_deref(), Some("blue"));
    let queries = server.get("/v1/query").json();
    assert_eq!(queries[0]["Name"], "near", "{queries}");
    assert_eq!(server.get("/v1/catalog/service/db").json()[0]["Node"], "outside");
}

/// Waits until the catalog lists every server with its current node ID.
#[track_caller]
fn wait_server_nodes(cluster: &Cluster) {
    for server in &cluster.servers {
        let current_id = json!(node_id(server));
        wait_until(&format!("the id of {} in the catalog", server.name), || {
            cluster.servers[0].try_get_json(&format!("/v1/catalog/node/{}", server.name))["Node"]["ID"] == current_id
        });
    }
}

/// Runs a line against an agent.
#[track_caller]
fn run_against(sandbox: &Sandbox, agent: &TestAgent, line: &str) -> String {
    let address = agent.http_address();
    sandbox.run_with(&[("CONSUL_HTTP_ADDR", &address)], line).unwrap_or_else(|error| panic!("{error}"))
}

/// Returns a typical Consul server configuration.
fn server_file(data: &str, address: &str, key: &str) -> String {
    format!(
        "datacenter = \"dc1\"\ndata_dir = {data:?}\nserver = true\nbootstrap_expect = 3\nbind_addr = {address:?}\n\
         encrypt = {key:?}\nui = true\nconnect {{ enabled = true }}\nperformance {{ raft_multiplier = 1 }}\n"
    )
}

#[test]
fn servers_and_client_agents_move_side_by_side() {
    const SECTION: &str = "Side-by-side migration";
    let Some(consul) = require_consul() else { return };
    let sandbox = sandbox_with_consul(&consul);
    let (old_key, new_key) = (key(&sandbox), key(&sandbox));
    let builders: Vec<AgentBuilder> = (1..=3).map(|number| member_of(&consul, &format!("old-{number}"))).collect();
    let old = start_together(builders, |builder| {
        let file = server_file("/var/lib/consul", builder.planned_address(), &old_key);
        builder.file("server.hcl", &file)
    });
    let mut client = old.client_of(&consul, "c1").hcl(&encrypt(&old_key)).start();
    register_local_state(&client);
    write_server_state(&old.servers[0]);
    let id = node_id(&client);
    wait_local_state_synced(&old.servers[0], "c1", &id);

    // 1. Start servers from Consul's configuration files, with their own addresses, directories and
    //    gossip key.
    let blocks = commands(PAGE, SECTION);
    let (copy, rest) = blocks[0].split_once('\n').expect("several lines");
    let (validate, rest) = rest.split_once('\n').expect("several lines");
    let list = rest.lines().last().expect("several lines");
    let new: Vec<AgentBuilder> = (1..=3).map(|number| member(&format!("new-{number}"))).collect();
    let addresses: Vec<String> = new.iter().map(|builder| builder.planned_address().to_owned()).collect();
    let start = |(builder, old): (AgentBuilder, &TestAgent)| {
        let dir = sandbox.path().join(builder.planned_name());
        let config = dir.join("config");
        fs::create_dir_all(&config).expect("a directory");
        sandbox.substitute("/etc/consul.d", &old.dir.join("config").display().to_string());
        sandbox.substitute("/etc/tribune.d", &config.display().to_string());
        sandbox.run(copy).unwrap_or_else(|error| panic!("{error}"));
        let file = server_file(&dir.join("data").display().to_string(), builder.planned_address(), &new_key);
        fs::write(config.join("server.hcl"), file).expect("a file");
        let builder = builder.dir(&dir).retry_join(&addresses);
        fs::write(config.join("join.hcl"), format!("retry_join = {}", hcl_list(&addresses))).expect("a file");
        sandbox.run(validate).unwrap_or_else(|error| panic!("{error}"));
        builder.no_wait().start()
    };
    let mut cluster = Cluster { servers: new.into_iter().zip(&old.servers).map(start).collect() };
    cluster.servers.iter_mut().for_each(TestAgent::wait_ready);
    cluster.wait_voters(3);
    assert_eq!(run_against(&sandbox, &cluster.servers[0], list).matches("true").count(), 3);

    // 2. Move the state.
    for line in blocks[1].lines() {
        run_against(&sandbox, if line.starts_with("consul") { &old.servers[0] } else { &cluster.servers[0] }, line);
    }
    assert_server_state(&cluster.servers[0]);

    // 3. Move the client agent, which still runs Consul.
    let (leave, start) = blocks[2].split_once("# in its configuration").expect("the configuration is changed");
    let start = start.split_once('\n').expect("several lines").1;
    sandbox.substitute("/var/lib/consul", &client.dir.join("data").display().to_string());
    sandbox.run_on(&mut client, leave);
    client.wait_exit();
    client.write_config("join.hcl", &format!("retry_join = {}", hcl_list(&addresses)));
    client.write_config("extra-2.hcl", &encrypt(&new_key));
    let config = fs::read_dir(client.dir.join("config")).expect("a directory").flatten();
    let keys = config.filter(|entry| fs::read_to_string(entry.path()).is_ok_and(|text| text.contains(&old_key)));
    keys.for_each(|entry| fs::write(entry.path(), encrypt(&new_key)).expect("a file"));
    sandbox.run_on(&mut client, start);
    assert_eq!(ttl_check_status(&client), "warning");
    wait_local_state_synced(&cluster.servers[0], "c1", &id);
    assert!(run_against(&sandbox, &client, "tribune members").contains("new-1"));

    // 4. Replace its binary.
    let (_, moved) = blocks[3].split_once("mv ").expect("the data is moved");
    let moved = moved.lines().next().expect("a line");
    client.stop();
    fs::create_dir(client.dir.join("moved")).expect("a directory");
    sandbox.substitute("/var/lib/tribune", &client.dir.join("moved").display().to_string());
    sandbox.run(&format!("mv {}", moved.replace("chown ", ": chown "))).unwrap_or_else(|error| panic!("{error}"));
    let data = format!("-data-dir={}", client.dir.join("moved").display());
    client.edit_args(|args| {
        let flag = args.iter_mut().find(|arg| arg.starts_with("-data-dir=")).expect("a data directory flag");
        *flag = data;
    });
    client.use_binary(BINARY);
    wait_until("the node to leave the catalog", || !cluster.servers[0].lists_node("c1"));
    client.start_again();
    assert_eq!(ttl_check_status(&client), "warning");
    wait_local_state_synced(&cluster.servers[0], "c1", &id);
    assert_eq!(node_id(&client), id);
    assert_eq!(client.read("config/color").as_deref(), Some("blue"));

    // The old servers are not in the new gossip pool, so their nodes are removed from the catalog.
    for server in &old.servers {
        wait_until("no node of an old server", || !cluster.servers[0].lists_node(&server.name));
    }
    assert_server_state(&cluster.servers[0]);
    // The data directory of a Consul server is rejected.
    let mut wrong = member("wrong").server_of(1).dir(&old.servers[0].dir).no_wait().start();
    assert_eq!(wrong.wait_exit(), Some(1));
    assert!(wrong.log().contains("raft.db"), "{}", wrong.log());
}

#[test]
fn servers_are_replaced_in_place_and_client_agents_find_them() {
    const SECTION: &str = "In-place migration";
    let Some(consul) = require_consul() else { return };
    let sandbox = sandbox_with_consul(&consul);
    let key = key(&sandbox);
    let mut old = cluster_of(&consul, 3, |builder| builder.hcl(&encrypt(&key)));
    let client = old.client_of(&consul, "c1").hcl(&encrypt(&key)).start();
    register_local_state(&client);
    write_server_state(&old.servers[0]);
    let id = node_id(&client);
    wait_local_state_synced(&old.servers[0], "c1", &id);
    run_against(&sandbox, &old.servers[0], command(PAGE, SECTION, "consul snapshot save"));
    let addresses = old.addresses();
    let stopped = Instant::now();
    for server in &mut old.servers {
        server.stop();
    }
    let start = |server: &TestAgent| {
        let builder = member(&server.name).address(&server.address).server_of(3).hcl(&encrypt(&key));
        builder.retry_join(&addresses).no_wait().start()
    };
    let mut cluster = Cluster { servers: old.servers.iter().map(start).collect() };
    cluster.servers.iter_mut().for_each(TestAgent::wait_ready);
    cluster.wait_voters(3);
    let leader = cluster.leader();
    run_against(&sandbox, &cluster.servers[leader], command(PAGE, SECTION, "tribune snapshot restore"));
    println!("restored {:?} after the stop", stopped.elapsed());
    assert_server_state(&cluster.servers[0]);
    wait_until("a key through the client agent", || client.read("config/color").as_deref() == Some("blue"));
    wait_local_state_synced(&cluster.servers[0], "c1", &id);
    println!("the client agent is back {:?} after the stop", stopped.elapsed());
    wait_server_nodes(&cluster);
    println!("the servers are back {:?} after the stop", stopped.elapsed());
    client.put_ok("/v1/agent/service/register", r#"{"Name":"new","Port":81}"#);
    wait_until("a new service", || cluster.servers[1].passing("new").contains("c1"));
}

#[test]
fn a_cluster_goes_back_to_consul() {
    const SECTION: &str = "Roll back to Consul";
    let Some(consul) = require_consul() else { return };
    let sandbox = sandbox_with_consul(&consul);
    let (tribune_key, consul_key) = (key(&sandbox), key(&sandbox));
    let cluster = cluster_with(3, |builder| builder.hcl(&encrypt(&tribune_key)));
    let mut client = cluster.client("c1").file("key.hcl", &encrypt(&tribune_key)).start();
    register_local_state(&client);
    write_server_state(&cluster.servers[0]);
    let id = node_id(&client);
    wait_local_state_synced(&cluster.servers[0], "c1", &id);
    let builders = (1..=3).map(|number| member_of(&consul, &format!("old-{number}"))).collect();
    let old = start_together(builders, |builder| builder.server_of(3).hcl(&encrypt(&consul_key)));
    run_against(&sandbox, &cluster.servers[0], command(PAGE, SECTION, "tribune snapshot save"));
    run_against(&sandbox, &old.servers[0], command(PAGE, SECTION, "consul snapshot restore"));
    assert_server_state(&old.servers[0]);

    let blocks = commands(PAGE, SECTION);
    let (leave, start) = blocks[1].split_once("# in the configuration").expect("the configuration is changed");
    let start = start.split_once('\n').expect("several lines").1;
    sandbox.run_on(&mut client, leave);
    client.wait_exit();
    client.write_config("key.hcl", &encrypt(&consul_key));
    client.write_config("join.hcl", &format!("retry_join = {}", hcl_list(&old.addresses())));
    client.write_config("service.hcl", r#"service { name = "api" port = 90 }"#);
    client.use_binary(&consul);
    sandbox.run_on(&mut client, start);
    wait_until("the service of a file", || old.servers[0].passing("api").contains("c1"));
    wait_until("the old service to be removed", || old.servers[0].try_get_json("/v1/catalog/service/web") == json!([]));
    register_local_state(&client);
    wait_local_state_synced(&old.servers[0], "c1", &id);
    assert_eq!(node_id(&client), id);
    assert!(!client.log().contains("Failed decoding"), "{}", client.log());
    assert_server_state(&old.servers[0]);
}
