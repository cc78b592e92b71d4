//! WAN federation of two datacenters.

use crate::support::cluster::*;
use crate::support::*;
use std::collections::BTreeSet;
use std::time::Instant;

/// Starts the servers of a named datacenter.
fn datacenter(name: &str, count: usize) -> Cluster {
    let builders = (1..=count).map(|number| member(&format!("{name}-s{number}"))).collect();
    start_together(builders, |builder| builder.server_of(count).arg(format!("-datacenter={name}")))
}

fn instance(node: &str, address: &str) -> String {
    format!(r#"{{"Node":"{node}","Address":"{address}","Service":{{"Service":"web","Port":80}}}}"#)
}

#[track_caller]
fn wait_datacenters(agent: &TestAgent, names: &[&str]) {
    wait_until(&format!("datacenters {names:?} on {}", agent.name), || {
        agent.try_get_json("/v1/catalog/datacenters") == serde_json::json!(names)
    });
}

#[test]
fn wan_join_enables_cross_datacenter_requests() {
    let mut local_dc = datacenter("near", 3);
    let mut remote_dc = datacenter("far", 1);
    let client = local_dc.client("c1").arg("-datacenter=near").start();
    let server = &local_dc.servers[local_dc.follower()];
    let rejected = server.get("/v1/kv/key?dc=far");
    assert_eq!((rejected.status, rejected.text().trim()), (500, "No path to datacenter"));

    let joined = server.cli_ok(&["join", "-wan", &remote_dc.servers[0].address]);
    assert_eq!(joined, "Successfully joined cluster by contacting 1 nodes.\n");
    let all_servers = BTreeSet::from(["near-s1.near", "near-s2.near", "near-s3.near", "far-s1.far"].map(str::to_owned));
    for agent in local_dc.servers.iter().chain(&remote_dc.servers) {
        wait_until("all servers in the WAN pool", || {
            let alive = agent.wan_members().into_iter().filter(|(_, status)| *status == "alive");
            alive.map(|(name, _)| name).collect::<BTreeSet<String>>() == all_servers
        });
    }
    let table = server.cli_ok(&["members", "-wan"]);
    assert!(table.lines().any(|line| line.starts_with("far-s1.far ") && line.contains(" far ")), "{table}");
    for agent in local_dc.servers.iter().chain([&client]) {
        wait_datacenters(agent, &["near", "far"]);
    }
    wait_datacenters(&remote_dc.servers[0], &["far", "near"]);
    assert_eq!(client.cli_ok(&["catalog", "datacenters"]), "near\nfar\n");

    assert_cross_datacenter_http(server, &client, &remote_dc.servers[0]);
    assert_cross_datacenter_dns(server, &client, &remote_dc.servers[0]);
    let rtt = wait_for("coordinates of both", || {
        let output = server.cli(&["rtt", "-wan", "near-s1.near", "far-s1.far"]);
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    });
    assert!(rtt.contains("(using WAN coordinates)"), "{rtt}");

    remote_dc.servers[0].kill();
    for agent in [&local_dc.servers[local_dc.leader()], &client] {
        let started = Instant::now();
        let rejected = agent.get("/v1/kv/key?dc=far");
        assert_eq!(rejected.status, 500, "{}", rejected.text());
        assert!(!rejected.text().trim().is_empty());
        assert!(started.elapsed().as_secs() < 10, "a dead datacenter took {:?}", started.elapsed());
    }
    local_dc.servers[0].write("alone", "1");
    remote_dc.servers[0].restart_member();
    wait_until("the other datacenter is back", || {
        client.try_get("/v1/kv/key?raw&dc=far").is_some_and(|response| response.text() == "from a client")
    });
    let local_leader = local_dc.leader();
    local_dc.servers[local_leader].kill();
    let is_served =
        || remote_dc.servers[0].try_get("/v1/kv/alone?raw&dc=near").is_some_and(|response| response.text() == "1");
    wait_until("a response through the remaining servers", is_served);
}

fn assert_cross_datacenter_http(server: &TestAgent, client: &TestAgent, remote_dc: &TestAgent) {
    server.put_ok("/v1/kv/key?dc=far", "from a server");
    assert_eq!(remote_dc.get("/v1/kv/key?raw").text(), "from a server");
    assert_eq!(client.put_ok("/v1/kv/key?dc=far", "from a client").text(), "true");
    assert_eq!(remote_dc.get("/v1/kv/key?raw").text(), "from a client");
    assert_eq!(server.get("/v1/kv/key").status, 404);
    assert_eq!(client.get("/v1/kv/key?raw&dc=far&consistent").text(), "from a client");
    assert_eq!(client.cli_ok(&["kv", "get", "-datacenter=far", "key"]), "from a client\n");
    remote_dc.put_ok("/v1/catalog/register", instance("distant", "10.9.9.9"));
    for agent in [server, client] {
        let rows = agent.get("/v1/health/service/web?dc=far").json();
        assert_eq!(rows[0]["Node"]["Datacenter"], "far");
        assert_eq!(agent.get("/v1/catalog/service/web").json().as_array().map(Vec::len), Some(0));
        assert!(agent.cli_ok(&["catalog", "services", "-datacenter=far"]).contains("web"));
        assert!(agent.cli_ok(&["catalog", "nodes", "-datacenter=far"]).contains("distant"));
        let unknown = agent.get("/v1/kv/key?dc=nowhere");
        assert_eq!(unknown.status, 500);
        assert!(unknown.text().contains("No path to datacenter"), "{}", unknown.text());
    }
    let index = client.get("/v1/kv/key?dc=far").index();
    let waiter = {
        let (address, target) = (client.http_address(), format!("/v1/kv/key?raw&wait=30s&dc=far&index={index}"));
        std::thread::spawn(move || request(&address, "GET", &target, &[], b"").expect("a response"))
    };
    remote_dc.put_ok("/v1/kv/key", "from afar");
    assert_eq!(waiter.join().expect("the waiter ends").text(), "from afar");
    remote_dc.put_ok("/v1/kv/key", "from a client");
    let session = client.put_ok("/v1/session/create?dc=far", r#"{"Node":"far-s1","Checks":["serfHealth"]}"#).json();
    let id = session["ID"].as_str().expect("an id");
    assert_eq!(remote_dc.get(&format!("/v1/session/info/{id}")).json()[0]["Node"], "far-s1");
    client.put_ok("/v1/event/fire/deploy?dc=far", "v1");
    wait_until("the event in the other datacenter", || {
        remote_dc
            .try_get_json("/v1/event/list")
            .as_array()
            .is_some_and(|events| events.iter().any(|e| e["Name"] == "deploy"))
    });
}

fn assert_cross_datacenter_dns(server: &TestAgent, client: &TestAgent, remote_dc: &TestAgent) {
    let address = BTreeSet::from(["10.9.9.9".to_owned()]);
    for agent in [server, client] {
        assert_eq!(agent.resolve("web.service.far.consul."), Some(address.clone()));
        assert_eq!(agent.resolve("distant.node.far.consul."), Some(address.clone()));
        assert_eq!(agent.resolve("web.service.consul."), Some(BTreeSet::new()));
        assert_eq!(agent.resolve("web.service.nowhere.consul."), Some(BTreeSet::new()));
    }
    assert_eq!(remote_dc.resolve("consul.service.near.consul.").map(|found| found.len()), Some(3));
    // A prepared query without local results fails over.
    let query = r#"{"Name":"web","Service":{"Service":"web","Failover":{"Datacenters":["far"]}}}"#;
    let put_response = server.put("/v1/query", query);
    let created = if put_response.status == 200 { put_response } else { server.send("POST", "/v1/query", query) };
    assert_eq!(created.status, 200, "{}", created.text());
    for agent in [server, client] {
        let response = agent.get("/v1/query/web/execute").json();
        assert_eq!((&response["Datacenter"], &response["Failovers"]), (&"far".into(), &1.into()), "{response}");
        // DNS uses stale reads, so it may reach a server that does not have the query yet.
        wait_until("the query by name", || agent.resolve("web.query.consul.").as_ref() == Some(&address));
    }
}

#[test]
fn retry_join_wan_on_one_server_brings_in_its_whole_datacenter() {
    let remote_dc = datacenter("far", 1);
    let join = format!("retry_join_wan = {}", hcl_list(&remote_dc.addresses()));
    let builders = (1..=3).map(|number| member(&format!("near-s{number}"))).collect();
    let local_dc = start_together(builders, |builder| {
        let builder = builder.server_of(3).arg("-datacenter=near");
        // Only one server has `retry_join_wan`. The others join by flooding.
        if builder.planned_name() == "near-s1" { builder.hcl(&join) } else { builder }
    });
    for agent in local_dc.servers.iter().chain(&remote_dc.servers) {
        wait_until("four servers in the WAN pool", || agent.wan_members().len() == 4);
    }
    wait_datacenters(&remote_dc.servers[0], &["far", "near"]);
    assert_eq!(
        remote_dc.servers[0].cli_ok(&["kv", "put", "-datacenter=near", "key", "1"]),
        "Success! Data written to: key\n"
    );
    local_dc.wait_replicated("key", "1");
}

#[test]
fn force_leave_wan_removes_a_server_of_another_datacenter() {
    let local_dc = member("n1").server_of(1).start();
    let mut remote_dc = member("n2").server_of(1).arg("-datacenter=dc2").start();
    remote_dc.cli_ok(&["join", "-wan", &local_dc.address]);
    let wait_status = |status: Option<&str>| {
        wait_until(&format!("n2.dc2 to be {status:?}"), || local_dc.wan_members().get("n2.dc2").copied() == status);
    };
    wait_status(Some("alive"));
    remote_dc.kill();
    wait_status(Some("failed"));
    // As in Consul, only `-wan` reaches into another datacenter.
    for args in [&["force-leave", "n2.dc2"][..], &["force-leave", "-prune", "n2.dc2"], &["force-leave", "-wan", "n2"]] {
        assert!(stderr(&local_dc.cli(args)).contains("No node found"), "{args:?}");
    }
    local_dc.cli_ok(&["force-leave", "-wan", "n2.dc2"]);
    wait_status(Some("left"));
    local_dc.cli_ok(&["force-leave", "-wan", "-prune", "n2.dc2"]);
    wait_status(None);
}
