//! Support for consul-dataplane, which runs Envoy without a local agent: catalog-only proxies and
//! the public gRPC services.

use crate::support::mesh::*;
use crate::support::*;
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Bytes};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use serde_json::json;

/// String fields of a response by tag number. Other fields are skipped.
#[derive(Clone, PartialEq, Message)]
struct StringFields {
    #[prost(string, tag = "2")]
    second: String,
    #[prost(string, tag = "5")]
    fifth: String,
    #[prost(string, tag = "8")]
    eighth: String,
}

/// A response whose first field is repeated.
#[derive(Clone, PartialEq, Message)]
struct List {
    #[prost(bytes = "vec", repeated, tag = "1")]
    rows: Vec<Vec<u8>>,
}

#[derive(Clone, PartialEq, Message)]
struct BootstrapRequest {
    #[prost(string, tag = "2")]
    node: String,
    #[prost(string, tag = "6")]
    proxy: String,
}

/// Calls a gRPC method and returns its first response message, or the status code and message.
async fn call(agent: &TestAgent, method: &str, token: &str, message: Vec<u8>) -> Result<Vec<u8>, String> {
    let stream = tokio::net::TcpStream::connect((agent.address.as_str(), 8502)).await.expect("a connection");
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.expect("HTTP/2");
    let connection = tokio::spawn(connection);
    let mut body = vec![0; 5];
    body[1..].copy_from_slice(&(message.len() as u32).to_be_bytes());
    body.extend(message);
    let request = hyper::Request::post(format!("http://agent/{method}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .header("x-consul-token", token)
        .body(Full::new(Bytes::from(body)))
        .expect("a request");
    let response = sender.send_request(request).await.expect("a response");
    let status = |headers: &hyper::HeaderMap| {
        let text = |name: &str| headers.get(name).map(|text| text.to_str().expect("a string").to_owned());
        text("grpc-status")
            .filter(|status| status != "0")
            .map(|status| format!("{status} {}", text("grpc-message").unwrap_or_default()))
    };
    if let Some(error) = status(response.headers()) {
        return Err(error);
    }
    let (mut body, mut read) = (response.into_body(), Vec::new());
    while !body.is_end_stream() {
        let Some(frame) = body.frame().await else { break };
        match frame.expect("a frame").into_data() {
            Ok(data) => read.extend(data),
            Err(frame) => {
                let trailers = frame.into_trailers().expect("trailers");
                if let Some(error) = status(&trailers) {
                    return Err(error);
                }
            }
        }
        let length = read.get(1..5).map(|length| u32::from_be_bytes(length.try_into().expect("four")) as usize);
        if let Some(message) = length.and_then(|length| read.get(5..5 + length)) {
            connection.abort();
            return Ok(message.to_vec());
        }
    }
    Err("no message".to_owned())
}

#[test]
fn envoy_runs_for_a_catalog_only_proxy() {
    if !require_envoy() {
        return;
    }
    let agent = dev().start();
    let address = agent.address.clone();
    let proxy =
        json!({ "DestinationServiceName": "db", "DestinationServiceID": "db", "LocalServicePort": echo_server("db") });
    let proxy = json!({ "Kind": "connect-proxy", "ID": "db-proxy", "Service": "db-proxy", "Address": address, "Port": 20000, "Proxy": proxy });
    let row = json!({ "Node": "virtual", "Address": address, "Service": proxy });
    agent.put_ok("/v1/catalog/register", row.to_string());
    service(&agent, "web", 1).upstream(&agent, "db", 5432).register(&agent);
    let _db = connect_envoy(&agent, &["-proxy-id", "db-proxy", "-node-name", "virtual"]);
    let _web = connect_proxy(&agent, &["-sidecar-for", "web"]);
    wait_reachable(&format!("{address}:5432"), "db");
}

#[test]
fn grpc_port_serves_the_dataplane_apis() {
    let agent = dev().acl().start();
    let (_, token) = agent.token(r#"service "db" { policy = "write" } node_prefix "" { policy = "read" }"#);
    let proxy = json!({ "DestinationServiceName": "db" });
    let proxy = json!({ "Kind": "connect-proxy", "ID": "db-proxy", "Service": "db", "Port": 20000, "Proxy": proxy });
    let row = json!({ "Node": "virtual", "Address": "127.0.0.9", "Service": proxy });
    agent.put_ok("/v1/catalog/register", row.to_string());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let send_request = |method: &str, token: &str, message: Vec<u8>| {
        runtime.block_on(call(&agent, &format!("hashicorp.consul.{method}"), token, message))
    };
    let params = BootstrapRequest { node: "virtual".into(), proxy: "db-proxy".into() }.encode_to_vec();
    let bootstrap = send_request("dataplane.DataplaneService/GetEnvoyBootstrapParams", &token, params.clone());
    let decoded = StringFields::decode(&bootstrap.expect("a response")[..]).expect("a message");
    assert_eq!([decoded.second, decoded.fifth, decoded.eighth], ["db", "dc1", "virtual"]);
    for (method, rows) in [
        ("dataplane.DataplaneService/GetSupportedDataplaneFeatures", 4),
        ("serverdiscovery.ServerDiscoveryService/WatchServers", 1),
    ] {
        let decoded =
            List::decode(&send_request(method, &token, Vec::new()).expect("a response")[..]).expect("a message");
        assert_eq!(decoded.rows.len(), rows, "{method}");
        let rejected = send_request(method, "", Vec::new()).expect_err("anonymous calls are denied");
        assert!(rejected.starts_with("7 "), "{rejected}");
    }
    let roots = send_request("connectca.ConnectCAService/WatchRoots", &token, Vec::new()).expect("a response");
    assert!(StringFields::decode(&roots[..]).expect("a message").second.ends_with(".consul"));
    let unknown_proxy = BootstrapRequest { node: "virtual".into(), proxy: "other".into() }.encode_to_vec();
    for (method, message, status) in [
        ("dataplane.DataplaneService/GetEnvoyBootstrapParams", Vec::new(), "3 "),
        ("connectca.ConnectCAService/Sign", Vec::new(), "13 "),
        ("acl.ACLService/Logout", Vec::new(), "3 "),
        ("acl.ACLService/Forget", Vec::new(), "12 unknown%20method"),
        ("other.Service/Method", Vec::new(), "12 unknown%20service"),
        ("dataplane.DataplaneService/GetEnvoyBootstrapParams", vec![0xff; 9], "3 "),
        ("dataplane.DataplaneService/GetEnvoyBootstrapParams", unknown_proxy, "5 "),
    ] {
        let rejected = send_request(method, &token, message).expect_err("an error status");
        assert!(rejected.starts_with(status), "{method}: {rejected}");
    }
}

#[test]
fn dns_over_grpc_applies_the_callers_token() {
    #[derive(Clone, PartialEq, Message)]
    struct Packet {
        #[prost(bytes = "vec", tag = "1")]
        bytes: Vec<u8>,
        #[prost(int32, tag = "2")]
        protocol: i32,
    }
    let agent = dev().acl().start();
    agent.put_ok("/v1/agent/service/register", r#"{ "Name": "db", "Port": 5432, "Address": "127.0.0.44" }"#);
    wait_until("the service in the catalog", || agent.get("/v1/health/service/db").text().contains("127.0.0.44"));
    let (_, token) = agent.token(r#"service "db" { policy = "read" } node_prefix "" { policy = "read" }"#);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let send_request = |token: &str, bytes: Vec<u8>| {
        let message = Packet { bytes, protocol: 2 }.encode_to_vec();
        let response = runtime.block_on(call(&agent, "hashicorp.consul.dns.DNSService/Query", token, message))?;
        Ok::<_, String>(Packet::decode(&response[..]).expect("a message").bytes)
    };
    let mut query = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in ["db", "service", "consul", ""] {
        query.push(label.len() as u8);
        query.extend(label.as_bytes());
    }
    query.extend([0, 1, 0, 1]);
    // ID, rcode and ANCOUNT from the header, and whether the packet ends with the address.
    let summarize =
        |response: &[u8]| (response[1], response[3] & 15, response[7], response.ends_with(&[127, 0, 0, 44]));
    assert_eq!(summarize(&send_request(&token, query.clone()).expect("a response")), (7, 0, 1, true));
    assert_eq!(
        summarize(&send_request("", query).expect("a response")),
        (7, 3, 0, false),
        "the service is hidden without a token"
    );
    assert_eq!(
        send_request(&token, vec![1, 2, 3]).expect_err("an invalid query"),
        "3 msg%20is%20not%20a%20valid%20DNS%20query"
    );
}
