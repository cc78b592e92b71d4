//! Service mesh interoperability: Consul clients with Tribune servers and vice versa, and snapshots
//! moved between the two. Requires `CONSUL_BIN`.

use crate::support::cluster::*;
use crate::support::*;
use serde_json::{Value, json};

const MESH: &str = "connect { enabled = true }";

fn wait_for_ca(agent: &TestAgent) -> String {
    wait_for("the CA", || {
        let id = agent.try_get_json("/v1/connect/ca/roots")["ActiveRootID"].as_str().unwrap_or_default().to_owned();
        (!id.is_empty()).then_some(id)
    })
}

fn write(agent: &TestAgent, entry: Value) {
    assert_eq!(agent.put_ok("/v1/config", entry.to_string()).text().trim(), "true");
}

/// Writes config entries and intentions that all versions support.
fn write_mesh_config(agent: &TestAgent) {
    write(
        agent,
        json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http", "a": {"b": [1, "c"]}}}),
    );
    write(
        agent,
        json!({"Kind": "service-resolver", "Name": "web", "Subsets": {"v1": {"Filter": "Service.Meta.v == 1"}}}),
    );
    let routes =
        json!([{"Match": {"HTTP": {"PathPrefix": "/api"}}, "Destination": {"Service": "api", "NumRetries": 3}}]);
    write(agent, json!({"Kind": "service-router", "Name": "web", "Routes": routes}));
    let listeners = json!([{"Port": 80, "Protocol": "http", "Services": [{"Name": "web", "Hosts": ["a.b"]}]}]);
    write(agent, json!({"Kind": "ingress-gateway", "Name": "in", "Listeners": listeners}));
    for (source, action) in [("api", "allow"), ("*", "deny")] {
        let intention =
            json!({"SourceName": source, "DestinationName": "web", "Action": action, "SourceType": "consul"});
        let created = agent.send("POST", "/v1/connect/intentions", intention.to_string());
        assert_eq!(created.status, 200, "{}", created.text());
    }
}

fn assert_mesh_config(agent: &TestAgent) {
    let entry = |name: &str| agent.get(&format!("/v1/config/{name}")).json();
    assert_eq!(entry("proxy-defaults/global")["Config"], json!({"protocol": "http", "a": {"b": [1, "c"]}}));
    assert_eq!(entry("service-resolver/web")["Subsets"]["v1"]["Filter"], "Service.Meta.v == 1");
    assert_eq!(entry("service-router/web")["Routes"][0]["Destination"]["NumRetries"], 3);
    assert_eq!(entry("ingress-gateway/in")["Listeners"][0]["Services"][0]["Hosts"], json!(["a.b"]));
    let matches = agent.get("/v1/connect/intentions/match?by=destination&name=web").json();
    let intention = |at: usize| (matches["web"][at]["SourceName"].clone(), matches["web"][at]["Action"].clone());
    assert_eq!([intention(0), intention(1)], [(json!("api"), json!("allow")), (json!("*"), json!("deny"))]);
}

/// Exercises the mesh RPCs that a client agent sends to its servers.
fn use_mesh(cluster: &Cluster, client: &TestAgent) {
    let server = &cluster.servers[0];
    let root = wait_for_ca(server);
    write_mesh_config(client);
    assert_mesh_config(client);
    assert_mesh_config(server);
    let chain = client.get("/v1/discovery-chain/web").json()["Chain"].clone();
    assert_eq!((&chain["Protocol"], &chain["Datacenter"]), (&json!("http"), &json!("dc1")), "{chain}");
    assert!(chain["StartNode"].as_str().is_some_and(|node| node.starts_with("router:web.default")), "{chain}");

    client.put_ok("/v1/agent/service/register", r#"{"Name": "web", "Port": 80, "Connect": {"SidecarService": {}}}"#);
    wait_until("the proxy in the catalog", || {
        server.try_get_json("/v1/health/connect/web").as_array().is_some_and(|rows| rows.len() == 1)
    });
    let leaf = wait_for("a certificate", || {
        let response = client.try_get("/v1/agent/connect/ca/leaf/web").filter(|response| response.status == 200)?;
        Some(response.json())
    });
    assert!(leaf["ServiceURI"].as_str().is_some_and(|uri| uri.ends_with("/ns/default/dc/dc1/svc/web")), "{leaf}");
    assert_eq!(client.get("/v1/agent/connect/ca/roots").json()["ActiveRootID"], root.as_str());
    let may_call = |source: &str| {
        let uri = leaf["ServiceURI"].as_str().unwrap().replace("/svc/web", &format!("/svc/{source}"));
        let body = json!({"Target": "web", "ClientCertURI": uri, "ClientCertSerial": "01"}).to_string();
        client.send("POST", "/v1/agent/connect/authorize", body).json()["Authorized"].clone()
    };
    assert_eq!((may_call("api"), may_call("db")), (json!(true), json!(false)));
    client.put_ok(
        "/v1/catalog/register",
        r#"{"Node": "ext", "Address": "10.0.0.9", "Service": {"Service": "in", "Kind": "ingress-gateway", "Port": 1}}"#,
    );
    assert_eq!(client.get("/v1/health/ingress/web").json()[0]["Service"]["Service"], "in");
    assert_eq!(client.get("/v1/catalog/gateway-services/in").json()[0]["Hosts"], json!(["a.b"]));
    let gateway_services = client.get("/v1/internal/ui/gateway-services-nodes/in").json();
    assert_eq!((&gateway_services[0]["Name"], &gateway_services[0]["InstanceCount"]), (&json!("web"), &json!(1)));
    let listed = client.get("/v1/internal/ui/services");
    assert!(listed.status == 200 && listed.text().contains("ingress-gateway"), "{}", listed.text());
}

#[test]
fn mesh_apis_work_in_mixed_clusters() {
    let Some(consul) = require_consul() else { return };
    for (servers, client) in [(under_test(), consul.clone()), (consul.clone(), under_test())] {
        let cluster = cluster_of(&servers, 1, |builder| builder.hcl(MESH));
        let client = cluster.client_of(&client, "c1").hcl(MESH).start();
        wait_until("the client in the catalog", || client.health_of_node("c1") == "passing");
        use_mesh(&cluster, &client);
    }
}

#[test]
fn snapshots_carry_entries_and_intentions_to_and_from_consul() {
    let Some(consul) = require_consul() else { return };
    let [consul_side, tribune_side] =
        [&consul, &under_test()].map(|binary| cluster_of(binary, 1, |builder| builder.hcl(MESH)));
    let (consul_side, tribune_side) = (&consul_side.servers[0], &tribune_side.servers[0]);
    wait_for_ca(consul_side);
    write_mesh_config(consul_side);
    tribune_side.put_ok("/v1/snapshot", consul_side.get("/v1/snapshot").body);
    wait_until("the restored state", || {
        tribune_side.try_get("/v1/config/proxy-defaults/global").is_some_and(|response| response.status == 200)
    });
    assert_mesh_config(tribune_side);

    // Start afresh, because old Consul versions do not know the virtual IPs that mesh services now
    // have.
    let fresh = cluster_with(1, |builder| builder.hcl(MESH));
    let fresh = &fresh.servers[0];
    wait_for_ca(fresh);
    let entry = json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "grpc"}});
    write(fresh, entry.clone());
    let listener = json!({"Port": 80, "Protocol": "grpc", "Services": [{"Name": "db"}]});
    write(fresh, json!({"Kind": "ingress-gateway", "Name": "in", "Listeners": [listener]}));
    consul_side.put_ok("/v1/snapshot", fresh.get("/v1/snapshot").body);
    wait_until("the restored state there", || {
        consul_side.try_get_json("/v1/config/proxy-defaults/global")["Config"] == entry["Config"]
    });
    assert_eq!(consul_side.get("/v1/config/ingress-gateway/in").json()["Listeners"][0]["Port"], 80);
}
