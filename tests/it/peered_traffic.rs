//! Traffic between peered clusters, with both the built-in proxy and Envoy. The clusters have the
//! same datacenter and service names, so only the trust domain distinguishes callers.

use crate::mesh_traffic::{StartProxy, echoes, gateway, scenarios};
use crate::peering::{establish, export_services, token};
use crate::support::cluster::cluster_of;
use crate::support::mesh::*;
use crate::support::tls::Tls;
use crate::support::*;
use serde_json::{Value, json};
use tribune::tls::{Alpn, Clients, Identity, Roots};

scenarios! {
    failover_to_a_peer_applies_while_no_instance_is_healthy,
    intentions_distinguish_peer_callers_from_local_ones,
    l7_intentions_apply_to_peer_callers,
    peer_reaches_only_exported_services,
}

/// Starts two peered clusters. The first exports these services to the second.
pub fn peers(exported: &[&str]) -> [TestAgent; 2] {
    let [west, east] = [dev().start(), dev().start()];
    join(&west, &east, exported);
    [west, east]
}

/// Peers `west` with `east`, and exports these services from `west`.
fn join(west: &TestAgent, east: &TestAgent, exported: &[&str]) {
    export_services(west, exported, "east");
    let token = token(west, "east");
    wait_until("the peering", || establish(east, "west", &token).status == 200);
}

/// Returns `web` with an upstream for `db` in the peer `west`, on port 5432 of the agent's address.
fn web(agent: &TestAgent) -> Service {
    let upstream = json!({ "DestinationName": "db", "DestinationPeer": "west", "LocalBindAddress": agent.address, "LocalBindPort": 5432 });
    let check = json!({ "CheckID": "web-up", "Name": "up", "TTL": "1h", "Status": "passing" });
    service(agent, "web", 1)
        .with("Connect", json!({ "SidecarService": { "Check": check, "Proxy": { "Upstreams": [upstream] } } }))
}

fn write(agent: &TestAgent, entry: Value) {
    agent.put_ok("/v1/config", entry.to_string());
}

fn intentions_distinguish_peer_callers_from_local_ones(proxy: StartProxy) {
    let [west, east] = peers(&["db"]);
    service(&west, "db", echo_server("db")).register(&west);
    service(&west, "web", 1).upstream(&west, "db", 5432).register(&west);
    web(&east).register(&east);
    let _proxies = [proxy(&west, &["-sidecar-for", "db"]), proxy(&west, &["-sidecar-for", "web"])];
    let _gateway = gateway(&west, proxy, "mesh", "mesh-gateway");
    let _web = proxy(&east, &["-sidecar-for", "web"]);
    let [local, remote] = [&west, &east].map(|agent| format!("{}:5432", agent.address));
    wait_reachable(&local, "db");
    wait_reachable(&remote, "db");
    let source = |name: &str, peer: &str, action: &str| json!({ "Name": name, "Peer": peer, "Action": action });
    let cases = [
        (vec![source("web", "", "deny")], [false, true]),
        (vec![source("web", "east", "deny")], [true, false]),
        (vec![source("*", "", "deny")], [false, true]),
        (vec![source("*", "east", "deny")], [true, false]),
        (vec![source("web", "", "deny"), source("web", "east", "deny")], [false, false]),
        (vec![source("*", "", "deny"), source("*", "east", "deny"), source("web", "east", "allow")], [false, true]),
        (vec![source("*", "", "deny"), source("*", "east", "deny"), source("web", "", "allow")], [true, false]),
    ];
    for (sources, expected) in cases {
        let what = format!("{expected:?} by {sources:?}");
        write(&west, json!({ "Kind": "service-intentions", "Name": "db", "Sources": sources }));
        wait_until(&what, || [echoes(&local), echoes(&remote)] == expected);
    }
    assert_eq!(west.delete("/v1/config/service-intentions/db").status, 200);
    wait_until("both callers to be allowed again", || echoes(&local) && echoes(&remote));
    export_services(&west, &["other"], "east");
    wait_until("the unexported service to be unreachable", || !echoes(&remote));
    assert!(echoes(&local));
}

fn l7_intentions_apply_to_peer_callers(proxy: StartProxy) {
    let [west, east] = peers(&["db"]);
    write(&west, json!({ "Kind": "service-defaults", "Name": "db", "Protocol": "http" }));
    let permissions = [("deny", "/public/not"), ("allow", "/public"), ("deny", "/secret")]
        .map(|(action, path)| json!({ "Action": action, "HTTP": { "PathPrefix": path } }));
    let sources = json!([
        { "Name": "web", "Peer": "east", "Permissions": permissions },
        { "Name": "*", "Action": "deny" }, { "Name": "*", "Peer": "east", "Action": "deny" } ]);
    write(&west, json!({ "Kind": "service-intentions", "Name": "db", "Sources": sources }));
    service(&west, "db", web_server("db")).register(&west);
    web(&east).register(&east);
    let _proxies = [proxy(&west, &["-sidecar-for", "db"]), proxy(&east, &["-sidecar-for", "web"])];
    let _gateway = gateway(&west, proxy, "mesh", "mesh-gateway");
    let address = format!("{}:5432", east.address);
    let send_request = |path: &str| request(&address, "GET", path, &[], b"").map_or(0, |response| response.status);
    // Requests that match no permission are allowed by default. The local wildcard deny does not
    // cover callers from `east`.
    let cases = [("/public/a", 200), ("/public/not", 403), ("/secret", 403), ("/", 200)];
    for (path, status) in cases {
        wait_until(&format!("{status} for {path}"), || send_request(path) == status);
    }
}

fn failover_to_a_peer_applies_while_no_instance_is_healthy(proxy: StartProxy) {
    let [west, east] = peers(&["db"]);
    service(&west, "db", echo_server("far")).register(&west);
    service(&east, "db", echo_server("near")).register(&east);
    service(&east, "web", 1).upstream(&east, "db", 5432).query_upstream(&east, "any-db", 5433).register(&east);
    let spare = json!({ "Targets": [{ "Peer": "west" }] });
    let query = json!({ "Name": "any-db", "Service": { "Service": "db", "Failover": spare } });
    assert_eq!(east.send("POST", "/v1/query", query.to_string()).status, 200);
    write(&east, json!({ "Kind": "service-resolver", "Name": "db", "Failover": { "*": spare } }));
    write(&east, json!({ "Kind": "proxy-defaults", "Name": "global", "MeshGateway": { "Mode": "local" } }));
    let _far = proxy(&west, &["-sidecar-for", "db"]);
    let _near = ["db", "web"].map(|id| proxy(&east, &["-sidecar-for", id]));
    let _gateways = [&west, &east].map(|agent| gateway(agent, proxy, "mesh", "mesh-gateway"));
    let [db, any] = [5432, 5433].map(|port| format!("{}:{port}", east.address));
    wait_reachable(&db, "near");
    wait_reachable(&any, "near");
    east.put_ok("/v1/agent/check/fail/db-up", "");
    wait_reachable(&db, "far");
    wait_reachable(&any, "far");
    east.put_ok("/v1/agent/check/pass/db-up", "");
    wait_reachable(&db, "near");
    let redirect = json!({ "Kind": "service-resolver", "Name": "db", "Redirect": { "Service": "db", "Peer": "west" } });
    write(&east, redirect);
    wait_reachable(&db, "far");
}

/// Connects to a cluster's mesh gateway with this certificate and SNI, and returns the greeting of
/// the service that it reaches.
fn greeting_via_gateway(gateway: &TestAgent, identity: &Identity, name: &str) -> Option<String> {
    let config = Clients::new(Roots::System, Some(identity.clone())).get(true, Alpn::Nothing).expect("a client");
    let mut greeting = [0; 64];
    let length =
        Tls::connect(&config, &format!("{}:8443", gateway.address), name, b"").ok()?.receive(&mut greeting).ok()?;
    Some(String::from_utf8_lossy(&greeting[..length]).trim().to_owned()).filter(|greeting| !greeting.is_empty())
}

fn peer_reaches_only_exported_services(proxy: StartProxy) {
    let [west, east] = peers(&["db"]);
    for name in ["db", "secret"] {
        service(&west, name, echo_server(name)).register(&west);
    }
    let _proxies = ["db", "secret"].map(|id| proxy(&west, &["-sidecar-for", id]));
    let _gateway = gateway(&west, proxy, "mesh", "mesh-gateway");
    let certificate = |agent: &TestAgent| {
        let leaf = agent.get("/v1/agent/connect/ca/leaf/web").json();
        let [chain, key] = ["CertPEM", "PrivateKeyPEM"].map(|name| leaf[name].as_str().expect("a string").to_owned());
        tribune::tls::pem::parse_identity(chain.as_bytes(), key.as_bytes()).expect("an identity")
    };
    let (local_identity, peer_identity) = (certificate(&west), certificate(&east));
    let domain = west.get("/v1/connect/ca/roots").json()["TrustDomain"].as_str().expect("a domain").to_owned();
    let secret = format!("secret.default.dc1.internal.{domain}");
    wait_until("db", || {
        greeting_via_gateway(&west, &peer_identity, &format!("db.default.default.east.external.{domain}")).as_deref()
            == Some("db")
    });
    wait_until("a local caller to reach the service", || {
        greeting_via_gateway(&west, &local_identity, &secret).as_deref() == Some("secret")
    });
    for name in [secret, format!("secret.default.default.east.external.{domain}"), format!("x.{domain}")] {
        assert_eq!(greeting_via_gateway(&west, &peer_identity, &name), None, "{name}");
    }
}

#[test]
#[ignore = "needs Consul 1.14 or later in CONSUL_BIN"]
fn peered_traffic_flows_to_and_from_a_consul_cluster() {
    let consul = consul_at_least(1, 14);
    if !require_envoy() {
        return;
    }
    let start = |is_tribune: bool| if is_tribune { dev().start() } else { AgentBuilder::new(&consul, true).start() };
    for tribune_is_destination in [true, false] {
        let [west, east] = [start(tribune_is_destination), start(!tribune_is_destination)];
        // The built-in proxy does not support peering when it runs against a Consul agent.
        let [destination_proxy, source_proxy]: [StartProxy; 2] =
            if tribune_is_destination { [connect_proxy, connect_envoy] } else { [connect_envoy, connect_proxy] };
        join(&west, &east, &["db"]);
        service(&west, "db", echo_server("db")).register(&west);
        web(&east).register(&east);
        let _gateway = gateway(&west, destination_proxy, "mesh", "mesh-gateway");
        let _proxies =
            [destination_proxy(&west, &["-sidecar-for", "db"]), source_proxy(&east, &["-sidecar-for", "web"])];
        let db = format!("{}:5432", east.address);
        wait_reachable(&db, "db");
        let source = |name: &str, peer: &str| json!({ "Name": name, "Peer": peer, "Action": "deny" });
        write(&west, json!({ "Kind": "service-intentions", "Name": "db", "Sources": [source("web", "east")] }));
        wait_until("the peer to be denied", || !echoes(&db));
        write(&west, json!({ "Kind": "service-intentions", "Name": "db", "Sources": [source("web", "")] }));
        wait_until("a local deny to leave the peer allowed", || echoes(&db));
    }
}

#[test]
#[ignore = "needs Consul 1.14 or later in CONSUL_BIN"]
fn envoy_with_a_consul_client_agent_reaches_a_peer() {
    let consul = consul_at_least(1, 14);
    if !require_envoy() {
        return;
    }
    let (west, east) = (dev().start(), cluster_of(BINARY, 1, |server| server));
    join(&west, &east.servers[0], &["db"]);
    service(&west, "db", echo_server("db")).register(&west);
    let _db = connect_proxy(&west, &["-sidecar-for", "db"]);
    let _gateway = gateway(&west, connect_proxy, "mesh", "mesh-gateway");
    let client = east.client_of(&consul, "c1").hcl("ports { grpc = 8502 }").start();
    web(&client).register(&client);
    let _web = connect_envoy(&client, &["-sidecar-for", "web"]);
    wait_reachable(&format!("{}:5432", client.address), "db");
    assert_eq!(stdout(&client.cli(&["peering", "list"])).lines().count(), 2);
    assert!(!client.log().contains("Unimplemented"), "{}", client.log());
}
