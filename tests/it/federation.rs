//! WAN federation through mesh gateways. The servers' advertised WAN addresses are unreachable, so
//! all traffic must use the gateways.

use crate::support::cluster::*;
use crate::support::mesh::*;
use crate::support::page::blocks;
use crate::support::tls::{TestCa, Validity};
use crate::support::*;
use serde_json::json;
use std::collections::BTreeSet;

const PAGE: &str = include_str!("../../docs/mesh-federation.md");

/// The page's configuration for all servers, in the syntax of Consul before 1.12.
const LEGACY_CONFIG: &str = r#"
primary_datacenter = "east"
connect {
  enabled = true
  enable_mesh_gateway_wan_federation = true
}
ca_file = "/etc/tribune/ca.pem"
cert_file = "/etc/tribune/server.pem"
key_file = "/etc/tribune/server-key.pem"
verify_incoming = true
verify_outgoing = true
verify_server_hostname = true
"#;

/// Returns the configuration block of the page with this title comment.
fn doc_block(title: &str) -> &'static str {
    let mut matching = blocks(PAGE).into_iter().filter(|block| block.title() == title);
    matching.next().expect("the page has this configuration").text
}

/// Returns a builder for a server. `gateway` is the address of a gateway in the primary datacenter.
fn server_builder(
    binary: &str,
    ca: &TestCa,
    (datacenter, number): (&str, usize),
    gateway: Option<&str>,
) -> AgentBuilder {
    let node = format!("{datacenter}-s{number}");
    let common = format!("server.{datacenter}.consul");
    let files = ca.issue(&node, &[&common, &format!("{node}.{common}")], Validity::Valid);
    let text = if binary == BINARY { doc_block("all servers") } else { LEGACY_CONFIG };
    let text = text.replace("/etc/tribune/ca.pem", &ca.file());
    let text = text.replace("/etc/tribune/server.pem", &files.cert).replace("/etc/tribune/server-key.pem", &files.key);
    let location = format!("datacenter = {datacenter:?}\nports {{ grpc = 8502 }}");
    let server = member_of(binary, &node).hcl(&text).hcl(&location);
    match gateway {
        Some(gateway_address) => {
            server.hcl(&doc_block("servers of the other datacenters").replace("198.51.100.1:8443", gateway_address))
        }
        None => server,
    }
}

/// Starts the only server of a datacenter, with an advertised WAN address on which nothing listens.
fn server_in(binary: &str, ca: &TestCa, datacenter: &str, gateway: Option<&str>) -> TestAgent {
    let server = server_builder(binary, ca, (datacenter, 1), gateway).server_of(1);
    server.hcl(&format!("advertise_addr_wan = {:?}", unique_address())).start()
}

/// Starts the mesh gateway of a datacenter.
fn gateway(agent: &TestAgent) -> (ProxyProcess, String) {
    let gateway_address = format!("{}:8443", agent.address);
    let args = ["-gateway=mesh", "-register", "-expose-servers", "-address", &gateway_address];
    (connect_proxy(agent, &args), gateway_address)
}

fn can_reach(agent: &TestAgent, datacenter: &str) -> bool {
    agent.try_get(&format!("/v1/catalog/nodes?dc={datacenter}")).is_some_and(|response| response.status == 200)
}

/// Returns the datacenters whose gateways are in the federation state.
fn datacenters_with_gateways(agent: &TestAgent) -> BTreeSet<String> {
    let gateways = agent.try_get_json("/v1/internal/federation-states/mesh-gateways");
    gateways.as_object().into_iter().flatten().map(|(name, _)| name.clone()).collect()
}

/// Federates two datacenters, each running one of `binaries`. The first is the primary.
fn federate(ca: &TestCa, binaries: [&str; 2]) -> ([TestAgent; 2], [ProxyProcess; 2]) {
    let east = server_in(binaries[0], ca, "east", None);
    let (east_gateway, gateway_address) = gateway(&east);
    wait_until("the primary knows its gateway", || {
        datacenters_with_gateways(&east) == BTreeSet::from(["east".to_owned()])
    });
    let west = server_in(binaries[1], ca, "west", Some(&gateway_address));
    wait_until("the primary responds", || can_reach(&west, "east"));
    let (west_gateway, _) = gateway(&west);
    wait_until("the primary reaches the new datacenter", || can_reach(&east, "west"));
    let both = BTreeSet::from(["east".to_owned(), "west".to_owned()]);
    for agent in [&east, &west] {
        wait_until("both gateways in the federation state", || datacenters_with_gateways(agent) == both);
        wait_until("both servers alive in the WAN pool", || {
            let members = agent.wan_members();
            members.len() == 2 && members.values().all(|status| *status == "alive")
        });
    }
    ([east, west], [east_gateway, west_gateway])
}

/// Asserts that writes, config entries and snapshots cross datacenters. Retries, because a server
/// that had no gateway yet may be marked as failed until it rejoins.
fn assert_federated(east: &TestAgent, west: &TestAgent) {
    for (agent, target, text) in [(east, "west", "from east"), (west, "east", "from west")] {
        let target = format!("/v1/kv/key?dc={target}");
        wait_until("a write to the other datacenter", || agent.put(&target, text).status == 200);
    }
    assert_eq!((east.read("key"), west.read("key")), (Some("from west".into()), Some("from east".into())));
    east.put_ok("/v1/config", json!({ "Kind": "service-defaults", "Name": "web", "Protocol": "http" }).to_string());
    wait_until("the entry to replicate", || west.try_get_json("/v1/config/service-defaults/web")["Protocol"] == "http");
    let dir = tempfile::tempdir().expect("a directory");
    for (agent, other) in [(east, "west"), (west, "east")] {
        let archive = dir.path().join(other).display().to_string();
        let datacenter = format!("-datacenter={other}");
        let save = ["snapshot", "save", &datacenter, &archive];
        let inspect = || stdout(&run_cli(BINARY, &["snapshot", "inspect", &archive], &[], b""));
        // Federation states are replicated asynchronously.
        wait_until("a snapshot of the other datacenter with its gateways", || {
            agent.cli(&save).status.success() && inspect().contains("FederationState")
        });
    }
}

#[test]
fn servers_federate_through_mesh_gateways_only() {
    let ca = TestCa::new("servers");
    let ([east, west], [mut east_gateway, _west_gateway]) = federate(&ca, [BINARY; 2]);
    assert_federated(&east, &west);
    let rejected = west.put("/v1/agent/join/127.0.0.1?wan=1", "");
    let text = "WAN join is disabled when wan federation via mesh gateways is enabled";
    assert_eq!((rejected.status, rejected.text().trim()), (500, text));

    east_gateway.terminate();
    assert_eq!(east_gateway.wait_exit(), Some(0));
    wait_until("no connectivity without the gateway", || !can_reach(&west, "east") && !can_reach(&east, "west"));
    let (_again, _) = gateway(&east);
    for (agent, other) in [(&east, "west"), (&west, "east")] {
        wait_until("connectivity to return", || can_reach(agent, other));
    }
}

#[test]
fn gateway_federation_survives_the_loss_of_each_leader() {
    const SERVERS_PER_DC: usize = 3;
    let ca = TestCa::new("servers");
    let start_datacenter = |datacenter: &str, gateway: Option<&str>| {
        let server = |number| server_builder(BINARY, &ca, (datacenter, number), gateway);
        start_together((1..=SERVERS_PER_DC).map(server).collect(), |builder| builder.server_of(SERVERS_PER_DC))
    };
    let east = start_datacenter("east", None);
    let (_east_gateway, gateway_address) = gateway(&east.servers[east.follower()]);
    let west = start_datacenter("west", Some(&gateway_address));
    for server in &west.servers {
        wait_until("the primary responds", || can_reach(server, "east"));
    }
    let (_west_gateway, _) = gateway(&west.servers[west.follower()]);
    let mut both = [east, west];
    let others = ["west", "east"];
    let wait_fully_connected = |both: &[Cluster; 2]| {
        for (cluster, other) in both.iter().zip(others) {
            for server in &cluster.servers {
                wait_until("the other datacenter responds", || can_reach(server, other));
                wait_until("all servers alive in the WAN pool", || {
                    let members = server.wan_members();
                    members.len() == 2 * SERVERS_PER_DC && members.values().all(|status| *status == "alive")
                });
            }
        }
    };
    wait_fully_connected(&both);
    for at in 0..both.len() {
        let leader = both[at].leader();
        both[at].servers[leader].kill();
        for (cluster, other) in both.iter().zip(others) {
            let running = cluster
                .servers
                .iter()
                .enumerate()
                .filter(|(number, _)| cluster.servers[*number].try_get("/v1/agent/self").is_some());
            for (number, server) in running {
                let key = format!("/v1/kv/{at}-{number}?dc={other}");
                wait_until("a write to the other datacenter", || {
                    server.try_put(&key, "x").is_ok_and(|response| response.status == 200)
                });
            }
        }
        both[at].servers[leader].restart_member();
        wait_fully_connected(&both);
    }
}

#[test]
fn servers_federate_through_an_envoy_gateway() {
    if !require_envoy() {
        return;
    }
    let ca = TestCa::new("servers");
    let east = server_in(BINARY, &ca, "east", None);
    let gateway_address = format!("{}:8443", east.address);
    let args = ["-gateway=mesh", "-register", "-expose-servers", "-address", &gateway_address];
    let _envoy = connect_envoy(&east, &args);
    let west = server_in(BINARY, &ca, "west", Some(&gateway_address));
    wait_until("the primary responds", || can_reach(&west, "east"));
    let (_west_gateway, _) = gateway(&west);
    wait_until("the primary reaches the new datacenter", || can_reach(&east, "west"));
    assert_federated(&east, &west);
}

#[test]
fn gateway_federation_interoperates_with_consul() {
    let Some(consul) = require_consul() else { return };
    let ca = TestCa::new("servers");
    for binaries in [[BINARY, &consul], [&consul, BINARY]] {
        let ([east, west], _gateways) = federate(&ca, binaries);
        assert_federated(&east, &west);
    }
}

/// Returns the output of `health`.
fn health(agent: &TestAgent) -> String {
    stdout(&agent.cli(&["health"]))
}

/// Waits until `health` reports a fault with this remedy.
#[track_caller]
fn wait_for_fault(agent: &TestAgent, fault: &str, remedy: &str) {
    wait_until(&format!("{fault:?} and {remedy:?}"), || {
        let reported = health(agent);
        let mut lines = reported.lines().skip_while(|line| !(line.starts_with("fault ") && line.contains(fault)));
        lines.next().is_some() && lines.next().is_some_and(|line| line.contains(remedy))
    });
}

#[track_caller]
fn wait_for_no_fault(agent: &TestAgent) {
    wait_until("no fault", || health(agent).ends_with("No problems found.\n"));
}

/// Registers an agent-run gateway from the page's definition.
fn register_gateway(agent: &TestAgent, text: &str) {
    let agent_ip = &agent.address;
    let text = text.replace("10.0.0.1", agent_ip).replace("198.51.100.1", agent_ip);
    let path = agent.dir.join("gateway.hcl");
    std::fs::write(&path, text).expect("a file");
    agent.cli_ok(&["services", "register", &path.display().to_string()]);
}

#[test]
fn health_diagnoses_broken_gateway_federation() {
    let ca = TestCa::new("servers");
    let start = |datacenter: &str, gateway: Option<&str>| {
        let server = server_builder(BINARY, &ca, (datacenter, 1), gateway).server_of(1);
        server.hcl("connect { run_sidecars = true }").start()
    };
    let gateway_config = doc_block("gateway.hcl");
    let not_exposing = gateway_config.replace("consul-wan-federation", "something-else");
    let east = start("east", None);
    wait_for_fault(&east, "there is no mesh gateway", "-expose-servers");
    register_gateway(&east, &not_exposing);
    wait_for_fault(&east, "the mesh gateway mesh-gateway on east-s1 does not expose the servers", "-expose-servers");
    let west = start("west", Some(&format!("{}:8443", east.address)));
    wait_for_fault(&west, "the primary datacenter east is unknown here: dial server.east.consul", "-expose-servers");
    register_gateway(&east, gateway_config);
    wait_for_fault(&east, "1 of 1 servers of the datacenter west are unreachable: west-s1", "-expose-servers");
    register_gateway(&west, gateway_config);
    wait_for_no_fault(&east);
    wait_for_no_fault(&west);
}

#[test]
fn health_diagnoses_wrong_datacenter_names() {
    let ca = TestCa::new("servers");
    let start = |datacenter: &str, extra_config: &str| {
        let node = format!("{datacenter}-s1");
        // Both certificates are for `dc1`.
        let files = ca.issue(&node, &["server.dc1.consul", &format!("{node}.server.dc1.consul")], Validity::Valid);
        let tls = format!(
            "tls {{ internal_rpc {{ ca_file = {:?} cert_file = {:?} key_file = {:?}
             verify_incoming = true verify_outgoing = true verify_server_hostname = true }} }}",
            ca.file(),
            files.cert,
            files.key
        );
        member(&node).server_of(1).hcl(&format!("datacenter = {datacenter:?}\n{extra_config}\n{tls}")).start()
    };
    let dc1 = start("dc1", "");
    let dc2 = start("dc2", &format!("primary_datacenter = \"dc3\"\nretry_join_wan = [{:?}]", dc1.address));
    wait_for_fault(&dc1, "not server.dc2.consul", "-dc=dc2");
    wait_for_fault(&dc2, "other datacenters reject the servers of dc2: x509: ", "correct datacenter");
    wait_for_fault(&dc2, "the primary datacenter dc3 is unknown here", "primary_datacenter");
    let upstream = json!({ "DestinationName": "db", "Datacenter": "dc9", "LocalBindPort": 5432 });
    let sidecar = json!({ "SidecarService": { "Proxy": { "Upstreams": [upstream] } } });
    service(&dc1, "web", 1).with("Connect", sidecar).register(&dc1);
    wait_for_fault(&dc1, "web-sidecar-proxy on dc1-s1 uses db in the datacenter dc9", "correct the datacenter");
}

#[test]
fn health_diagnoses_unreachable_upstreams() {
    let agent = dev().start();
    let upstreams = json!([
        { "DestinationName": "db", "LocalBindPort": 5432 },
        { "DestinationName": "mail", "LocalBindPort": 5433 },
        { "DestinationName": "db", "DestinationPeer": "west", "LocalBindPort": 5434 },
        { "DestinationName": "near", "DestinationType": "prepared_query", "LocalBindPort": 5435 },
    ]);
    service(&agent, "mail", 1).with("Connect", json!({})).register(&agent);
    service(&agent, "web", 1)
        .with("Connect", json!({ "SidecarService": { "Proxy": { "Upstreams": upstreams } } }))
        .register(&agent);
    let web = format!("web-sidecar-proxy on {} uses", agent.name);
    wait_for_fault(
        &agent,
        &format!("{web} db, which is not registered"),
        "register db with connect { sidecar_service {} }",
    );
    wait_for_fault(
        &agent,
        &format!("{web} mail, which has no proxy"),
        "register mail with connect { sidecar_service {} }",
    );
    wait_for_fault(
        &agent,
        &format!("{web} db of the peer west, which is unknown here"),
        "peering establish -name=west",
    );
    wait_for_fault(&agent, &format!("{web} the prepared query near, which does not exist"), "PUT /v1/query");
    let web_health = stdout(&agent.cli(&["health", "web"]));
    assert!(web_health.contains(&format!("{web} mail")), "{web_health}");
    let db_health = stdout(&agent.cli(&["health", "db"]));
    assert!(db_health.contains(&format!("{web} db, ")) && !db_health.contains("mail"), "{db_health}");
    let resolver = json!({ "Kind": "service-resolver", "Name": "mail", "Redirect": { "Service": "web" } });
    agent.put_ok("/v1/config", resolver.to_string());
    service(&agent, "db", 1).with("Connect", json!({ "SidecarService": {} })).register(&agent);
    let query = json!({ "Name": "near", "Service": { "Service": "db" } });
    assert_eq!(agent.send("POST", "/v1/query", query.to_string()).status, 200);
    wait_until("the fixed upstreams to leave the report", || {
        let reported = health(&agent);
        !["db, ", "mail, ", "near"].iter().any(|fixed| reported.contains(fixed)) && reported.contains("the peer west")
    });
}
