//! Cluster peering (`docs/mesh-peering.md`): the lifecycle of a peering, and untrusted or malicious
//! peers.

use crate::limits::dev_with_metrics;
use crate::support::*;
use futures::StreamExt;
use hickory_proto::rr::RecordType;
use serde_json::{Value, json};
use std::io::Read;
use std::net::TcpStream;
use std::time::Duration;
use tribune_peering::TrustBundle;
use tribune_rpc::peerstream::messages::{Open, Payload, ReplicationMessage, Request, Resource, Response, Topic};
use tribune_rpc::peerstream::{Outgoing, PeerClient, PeerReason};

/// Starts a single-server cluster in a datacenter.
fn cluster(datacenter: &str) -> TestAgent {
    server().arg(format!("-datacenter={datacenter}")).start()
}

/// Exports exactly these services to a peer.
pub fn export_services(agent: &TestAgent, services: &[&str], peer: &str) {
    let services: Vec<Value> =
        services.iter().map(|name| json!({"Name": name, "Consumers": [{"Peer": peer}]})).collect();
    let entry = json!({"Kind": "exported-services", "Name": "default", "Services": services});
    agent.put_ok("/v1/config", entry.to_string());
}

/// Registers a service on its own external node, which anti-entropy does not touch.
fn register(agent: &TestAgent, service: &str, address: &str, status: &str) {
    let body = json!({
        "Node": format!("{service}-box"), "Address": address,
        "Service": {"Service": service, "Address": address, "Port": 80},
        "Check": {"CheckID": service, "Name": service, "Status": status, "ServiceID": service},
    });
    agent.put_ok("/v1/catalog/register", body.to_string());
}

/// Generates a peering token for a peer.
pub fn token(agent: &TestAgent, peer: &str) -> String {
    // Retry, because the CA is initialized after the first election.
    wait_for("a token", || {
        let created = agent.cli(&["peering", "generate-token", &format!("-name={peer}")]);
        created.status.success().then(|| stdout(&created).trim().to_owned())
    })
}

/// Establishes a peering with another cluster's token.
pub fn establish(agent: &TestAgent, peer: &str, token: &str) -> crate::support::Response {
    let body = json!({"PeerName": peer, "PeeringToken": token});
    agent.send("POST", "/v1/peering/establish", body.to_string())
}

fn state(agent: &TestAgent, peer: &str) -> Option<String> {
    let response = agent.get(&format!("/v1/peering/{peer}"));
    (response.status == 200).then(|| response.json()["State"].as_str().unwrap_or_default().to_owned())
}

/// Returns the address and status of each instance of an imported service.
fn imported(agent: &TestAgent, peer: &str, service: &str) -> Vec<(String, String)> {
    let rows = agent.get(&format!("/v1/health/service/{service}?peer={peer}")).json();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let rows = rows.as_array().cloned().unwrap_or_default();
    rows.iter().map(|row| (text(&row["Service"]["Address"]), text(&row["Checks"][0]["Status"]))).collect()
}

fn single_instance(address: &str, status: &str) -> Vec<(String, String)> {
    vec![(address.to_owned(), status.to_owned())]
}

#[test]
fn peering_lifecycle_imports_updates_and_removes_services() {
    let (west, mut east) = (cluster("dc1"), cluster("dc2"));
    register(&west, "web", "10.1.0.1", "passing");
    register(&west, "secret", "10.1.0.2", "passing");
    register(&east, "web", "10.2.0.1", "passing");
    register(&east, "db", "10.2.0.2", "warning");
    export_services(&west, &["web"], "east");
    export_services(&east, &["db"], "west");
    let token = token(&west, "east");
    assert_eq!(state(&west, "east").as_deref(), Some("PENDING"));
    let done = east.cli(&["peering", "establish", "-name=west", &format!("-peering-token={token}")]);
    assert_eq!(stdout(&done), "Successfully established peering connection with west\n", "{}", stderr(&done));

    wait_until("the service of the other cluster", || {
        imported(&east, "west", "web") == single_instance("10.1.0.1", "passing")
    });
    wait_until("the one of the cluster that dialed", || {
        imported(&west, "east", "db") == single_instance("10.2.0.2", "warning")
    });
    assert_eq!(imported(&east, "west", "secret"), [], "only what is exported is seen");
    let local_instances = east.get("/v1/health/service/web").json();
    assert!(
        local_instances.as_array().is_some_and(|rows| rows.len() == 1)
            && local_instances[0]["Service"]["Address"] == "10.2.0.1"
    );
    let names = east.get("/v1/catalog/services").json();
    assert!(names["web"].is_array() && names["secret"].is_null());

    // The UI's node list has both local and imported nodes, with their peer name.
    let nodes = east.get("/v1/internal/ui/nodes").json();
    let name =
        |node: &Value| [&node["Node"], &node["PeerName"]].map(|name| name.as_str().unwrap_or_default().to_owned());
    let mut nodes: Vec<[String; 2]> = nodes.as_array().expect("a list").iter().map(name).collect();
    nodes.sort();
    let node_for = |service: &str, peer: &str| [format!("{service}-box"), peer.to_owned()];
    assert_eq!(
        nodes,
        [node_for("db", ""), ["node1", ""].map(str::to_owned), node_for("web", ""), node_for("web", "west")]
    );
    let node = east.get("/v1/internal/ui/node/web-box?peer=west").json();
    assert_eq!((&node["Address"], &node["Services"][0]["Service"]), (&json!("10.1.0.1"), &json!("web")));

    // Changes are streamed to the peer.
    let index = east.get("/v1/health/service/web?peer=west").index();
    register(&west, "web", "10.1.0.1", "critical");
    let updated = east.get(&format!("/v1/health/service/web?peer=west&index={index}&wait=30s")).json();
    assert_eq!(updated[0]["Checks"][0]["Status"], "critical");
    register(&west, "web", "10.1.0.1", "passing");

    // Imported services resolve in DNS.
    let address = |name: &str| -> Vec<String> {
        crate::dns::lookup(&east, name, RecordType::A).answers.iter().map(|record| record.data.to_string()).collect()
    };
    wait_until("the name of the service", || address("web.service.west.peer.consul.") == ["10.1.0.1"]);
    assert_eq!(address("web.service.consul."), ["10.2.0.1"]);

    let list = stdout(&east.cli(&["peering", "list"]));
    let line: Vec<&str> = list.lines().nth(1).unwrap_or_default().split_whitespace().collect();
    assert_eq!(line, ["west", "ACTIVE", "1", "1"], "{list}");
    assert_eq!(stdout(&west.cli(&["peering", "exported-services", "-name=east"])), "web\n");

    // A restarted server still has the imports, and reconnects.
    east.restart();
    assert_eq!(imported(&east, "west", "web"), single_instance("10.1.0.1", "passing"));
    wait_until("the connection", || state(&east, "west").as_deref() == Some("ACTIVE"));
    export_services(&west, &["secret"], "east");
    wait_until("the change of the exports", || {
        imported(&east, "west", "web").is_empty()
            && imported(&east, "west", "secret") == single_instance("10.1.0.2", "passing")
    });

    // Deletion terminates the peering on the other side.
    let ended = west.cli(&["peering", "delete", "-name=east"]);
    assert_eq!(stdout(&ended), "Successfully submitted peering connection, east, for deletion\n");
    let mistyped = west.cli(&["peering", "delete", "-name=esat"]);
    assert_eq!(stdout(&mistyped), "There is no peering with the name esat.\n");
    let mistyped = west.cli(&["services", "export", "-name=web", "-consumer-peers=esat"]);
    assert_eq!(stderr(&mistyped), "WARNING: there is no peering with the name \"esat\" yet\n");
    wait_until("termination", || state(&east, "west").as_deref() == Some("TERMINATED"));
    assert_eq!(state(&west, "east"), None);
    wait_until("the imports to be removed", || imported(&west, "east", "db").is_empty());
    assert!(imported(&east, "west", "secret").is_empty(), "the imports are removed");
    assert_eq!(east.get("/v1/health/service/web").json()[0]["Service"]["Address"], "10.2.0.1");
    assert_eq!(east.delete("/v1/peering/west").status, 200);
    wait_until("the removal", || state(&east, "west").is_none());
}

#[test]
fn peering_token_is_valid_for_one_cluster_and_one_use() {
    let (west, east) = (cluster("dc1"), cluster("dc2"));
    let first = token(&west, "east");
    let second = token(&west, "east");
    let invalid_secret = "a new peering token must be generated: invalid peering establishment secret";
    let response = establish(&east, "west", &first);
    assert_eq!((response.status, response.text().as_str()), (403, invalid_secret), "a later token has replaced it");
    assert_eq!(state(&east, "west"), None, "a rejection leaves no peering behind");
    assert_eq!(establish(&east, "west", &second).status, 200);
    let response = establish(&east, "again", &second);
    assert_eq!((response.status, response.text().as_str()), (403, invalid_secret));
    let response = establish(&west, "myself", &second);
    assert!(response.status == 500 && response.text().contains("within the same cluster"), "{}", response.text());
    let body = json!({"PeerName": "west"}).to_string();
    let response = east.send("POST", "/v1/peering/token", body);
    assert!(response.text().contains("there is already an established peering"), "{}", response.text());
}

/// Returns a stream that sends these messages and then stays open.
pub fn outgoing(messages: Vec<ReplicationMessage>) -> Outgoing {
    futures::stream::iter(messages).chain(futures::stream::pending()).boxed()
}

/// Generates a peering token and returns its decoded contents with a raw client connected to the
/// issuing server.
pub fn raw_peer(runtime: &tokio::runtime::Runtime, agent: &TestAgent, peer: &str) -> (Value, PeerClient) {
    use base64::Engine;
    let text = base64::engine::general_purpose::STANDARD.decode(token(agent, peer)).expect("base64");
    let token: Value = serde_json::from_slice(&text).expect("JSON");
    let roots: Vec<String> = serde_json::from_value(token["CA"].clone()).expect("roots");
    let (address, name) = (token["ServerAddresses"][0].as_str(), token["ServerName"].as_str());
    let (address, name) = (address.expect("an address"), name.expect("a name"));
    let client = wait_for("a connection", || runtime.block_on(PeerClient::connect(address, &roots, name)).ok());
    (token.clone(), client)
}

#[test]
fn malicious_peer_can_only_write_its_own_catalog() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let agent = cluster("dc1");
    register(&agent, "web", "10.1.0.1", "passing");
    register(&agent, "secret", "10.1.0.2", "passing");
    export_services(&agent, &["web"], "other");
    let (token, mut client) = raw_peer(&runtime, &agent, "evil");
    let text = |name: &str| token[name].as_str().expect("a string").to_owned();
    let id = text("PeerID");
    let open = |secret: &str| Payload::Open(Open { peer_id: id.clone(), stream_secret: secret.into(), remote: None });
    let rejection_reason = |client: &mut PeerClient, first: Payload| {
        let sent = outgoing(vec![first.into()]);
        runtime.block_on(client.stream(sent)).err().expect("rejected").reason
    };
    // Neither the establishment secret nor an empty secret opens a stream.
    assert_eq!(rejection_reason(&mut client, open(&text("EstablishmentSecret"))), PeerReason::Denied);
    assert_eq!(rejection_reason(&mut client, open("")), PeerReason::Denied);
    assert_eq!(rejection_reason(&mut client, Payload::Heartbeat(Default::default())), PeerReason::Invalid);
    let unknown = Payload::Open(Open { peer_id: "unknown".into(), ..Open::default() });
    assert_eq!(rejection_reason(&mut client, unknown), PeerReason::Invalid);
    let wrong = runtime.block_on(client.exchange(&id, "11111111-1111-1111-1111-111111111111"));
    assert_eq!(wrong.expect_err("rejected").reason, PeerReason::Denied);
    let long = runtime.block_on(client.exchange(&id, &"x".repeat(300)));
    assert_eq!(long.expect_err("rejected").reason, PeerReason::Invalid);
    let secret = runtime.block_on(client.exchange(&id, &text("EstablishmentSecret"))).expect("the right one");

    // An authenticated peer sends invalid resources.
    let resource = |nonce: u64, id: &str, resource: &Resource| {
        ReplicationMessage::from(Payload::Response(Response::new(nonce, resource.topic(), id, resource.encode())))
    };
    let row = |node: &str, service: &str| {
        let mut row = tribune_types::CheckServiceNode::default();
        let node = tribune_types::Node { node: node.into(), address: "6.6.6.6".into(), ..Default::default() };
        let instance = tribune_types::NodeService { id: service.into(), service: service.into(), ..Default::default() };
        (row.node, row.service) = (node.into(), instance.into());
        row
    };
    // A trust bundle that claims this cluster's own trust domain.
    let domain = agent.get("/v1/connect/ca/roots").json()["TrustDomain"].as_str().expect("a domain").to_owned();
    let root_pems = serde_json::from_value(token["CA"].clone()).expect("roots");
    let roots = Resource::Roots(TrustBundle { trust_domain: domain, root_pems, ..TrustBundle::default() });
    let messages = vec![
        open(&secret).into(),
        Payload::Request(Request { url: Topic::Services.url().into(), ..Request::default() }).into(),
        Payload::Request(Request { url: Topic::Service.url().into(), ..Request::default() }).into(),
        resource(1, "web", &Resource::Service(vec![row("web-box", "web")])),
        resource(2, "web", &Resource::Service(vec![row("web-box", "secret")])),
        resource(3, "x", &Resource::Service(vec![row(&"n".repeat(600), "x")])),
        resource(4, "roots", &roots),
        resource(5, "list", &Resource::Services(vec!["s".to_owned(); 9000])),
    ];
    let outcome = runtime.block_on(async {
        let mut incoming = client.stream(outgoing(messages)).await.expect("a stream");
        let (mut acks, mut received) = (std::collections::BTreeMap::new(), Vec::new());
        while acks.len() < 5 {
            let message = tokio::time::timeout(Duration::from_secs(30), incoming.next()).await.expect("in time");
            match message.expect("another message").expect("a message").payload {
                Some(Payload::Request(request)) if !request.nonce.is_empty() => {
                    acks.insert(request.nonce.clone(), request.error.map(|error| error.message));
                }
                Some(Payload::Response(response)) => {
                    received.push(Resource::from_response(&response).expect("a resource"))
                }
                _ => {}
            }
        }
        (acks, received)
    });
    let rejected: Vec<bool> = outcome.0.values().map(Option::is_some).collect();
    assert_eq!(rejected, [false, true, true, true, true], "{:?}", outcome.0);
    assert!(outcome.1.iter().all(|resource| *resource == Resource::Services(Vec::new())), "{:?}", outcome.1);
    assert_eq!(imported(&agent, "evil", "web").len(), 1);
    let local_node = agent.get("/v1/catalog/node/web-box").json();
    assert_eq!(local_node["Node"]["Address"], "10.1.0.1", "the local node of the same name is unchanged");
    assert_eq!(agent.get("/v1/health/service/web").json()[0]["Service"]["Address"], "10.1.0.1");

    // An oversized message ends the stream.
    let large = resource(1, "x", &Resource::Addresses(vec!["x".repeat(9 << 20)]));
    runtime.block_on(async {
        let mut incoming = client.stream(outgoing(vec![open(&secret).into(), large])).await.expect("a stream");
        while let Some(Ok(_)) = incoming.next().await {}
    });
}

#[test]
fn number_of_peerings_is_limited() {
    let agent = dev().start();
    let generate_token = |number: usize| {
        let body = json!({"PeerName": format!("peer-{number}")}).to_string();
        agent.send("POST", "/v1/peering/token", body)
    };
    wait_until("the CA", || generate_token(0).status == 200);
    assert!((1..256).all(|number| generate_token(number).status == 200));
    let rejected = generate_token(256);
    assert_eq!((rejected.status, rejected.text().as_str()), (500, "cannot create more than 256 peerings"));
    assert_eq!(generate_token(255).status, 200, "an existing peering can get a new token");
}

#[test]
fn idle_connection_to_the_peering_port_is_closed() {
    let agent = dev_with_metrics().start();
    let mut stream = TcpStream::connect((agent.address.as_str(), 8503)).expect("a connection");
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a timeout");
    assert!(matches!(stream.read(&mut [0]), Ok(0)));
}

#[test]
#[ignore = "needs Consul 1.14 or later in CONSUL_BIN"]
fn peering_with_consul_works_in_both_dial_directions() {
    let binary = consul_at_least(1, 14);
    for tribune_dials in [true, false] {
        let tribune_agent = cluster("dc1");
        let consul_agent = AgentBuilder::new(&binary, true).arg("-datacenter=dc2").start();
        register(&tribune_agent, "web", "10.1.0.1", "passing");
        register(&consul_agent, "db", "10.2.0.1", "warning");
        export_services(&tribune_agent, &["web"], "theirs");
        export_services(&consul_agent, &["db"], "ours");
        let generate_token = |agent: &TestAgent, peer: &str| {
            let response = agent.send("POST", "/v1/peering/token", json!({ "PeerName": peer }).to_string());
            (response.status == 200).then(|| response.json()["PeeringToken"].as_str().expect("a token").to_owned())
        };
        let (dialer, peer, token) = match tribune_dials {
            true => (&tribune_agent, "theirs", wait_for("a token", || generate_token(&consul_agent, "ours"))),
            false => (&consul_agent, "ours", wait_for("a token", || generate_token(&tribune_agent, "theirs"))),
        };
        // Consul issues tokens shortly before its port serves the server name in them.
        wait_until("the peering", || establish(dialer, peer, &token).status == 200);
        wait_until("their service", || {
            imported(&tribune_agent, "theirs", "db") == single_instance("10.2.0.1", "warning")
        });
        wait_until("our service", || imported(&consul_agent, "ours", "web") == single_instance("10.1.0.1", "passing"));
        register(&tribune_agent, "web", "10.1.0.1", "critical");
        wait_until("a change of ours", || {
            imported(&consul_agent, "ours", "web") == single_instance("10.1.0.1", "critical")
        });
        for (agent, peer) in [(&tribune_agent, "theirs"), (&consul_agent, "ours")] {
            wait_until("both to be active", || state(agent, peer).as_deref() == Some("ACTIVE"));
        }
        assert_eq!(consul_agent.delete("/v1/peering/ours").status, 200);
        wait_until("termination", || state(&tribune_agent, "theirs").as_deref() == Some("TERMINATED"));
        assert!(imported(&tribune_agent, "theirs", "db").is_empty());
    }
}
