//! Settings and discovery chains that one proxy registration multiplies by its number of upstreams.

use super::{MAX_GROWTH_MIB, PeakMemory, Victim};
use crate::support::*;
use futures::StreamExt;
use futures::channel::mpsc;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::convert::Infallible;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tribune::xds::Kind;
use tribune::xds::messages::{DeltaDiscoveryRequest, DeltaDiscoveryResponse, Node};

const XDS: &str = "http://agent/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources";
const PROXY: &str = "web-sidecar-proxy";
const PUBLIC: &str = "public_listener";

/// Length of the header of a gRPC message.
const HEADER_BYTES: usize = 5;

/// A delta xDS client that acknowledges every response.
struct Stream {
    requests: mpsc::UnboundedSender<DeltaDiscoveryRequest>,
    responses: Incoming,
    buffer: Vec<u8>,
    resources: BTreeMap<(Kind, String), Bytes>,
}

impl Stream {
    /// Subscribes to all clusters and listeners, and to the routes of the public listener and those
    /// named.
    async fn open(victim: &Victim, routes: &[&str]) -> Stream {
        let (requests, queue) = mpsc::unbounded();
        let routes = routes.iter().chain([&PUBLIC]).map(|name| (*name).to_owned()).collect();
        for (kind, names) in [(Kind::Cluster, Vec::new()), (Kind::Listener, Vec::new()), (Kind::Routes, routes)] {
            let request = DeltaDiscoveryRequest {
                node: Some(Node { id: PROXY.to_owned(), ..Node::default() }),
                type_url: format!("type.googleapis.com/{}", kind.message()),
                resource_names_subscribe: names,
                ..DeltaDiscoveryRequest::default()
            };
            requests.unbounded_send(request).expect("queued");
        }
        let frames = queue.map(|request| {
            let message = request.encode_to_vec();
            let framed = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
            Ok::<_, Infallible>(Frame::data(Bytes::from(framed)))
        });
        let socket = TcpStream::connect((victim.agent.address.as_str(), 8502)).await.expect("a connection");
        let (mut sender, connection) =
            http2::handshake(TokioExecutor::new(), TokioIo::new(socket)).await.expect("HTTP/2");
        tokio::spawn(connection);
        let request = hyper::Request::post(XDS)
            .header("content-type", "application/grpc")
            .header("x-consul-token", &victim.service_token)
            .body(StreamBody::new(frames))
            .expect("a request");
        let responses = sender.send_request(request).await.expect("a response").into_body();
        Stream { requests, responses, buffer: Vec::new(), resources: BTreeMap::new() }
    }

    async fn until(&mut self, what: &str, condition: impl Fn(&Stream) -> bool) {
        let receive = async {
            while !condition(self) {
                self.receive().await;
            }
        };
        timeout(WAIT_TIMEOUT, receive).await.unwrap_or_else(|_| panic!("timed out waiting for {what}"));
    }

    async fn receive(&mut self) {
        let end = loop {
            let length = self.buffer.get(1..HEADER_BYTES).map(|length| length.try_into().expect("four bytes"));
            match length.map(|length| HEADER_BYTES + u32::from_be_bytes(length) as usize) {
                Some(end) if end <= self.buffer.len() => break end,
                _ => {
                    let frame = self.responses.frame().await.expect("an open stream").expect("a frame");
                    self.buffer.extend_from_slice(&frame.into_data().expect("data"));
                }
            }
        };
        let response = DeltaDiscoveryResponse::decode(&self.buffer[HEADER_BYTES..end]).expect("a response");
        self.buffer.drain(..end);
        let kind = Kind::from_type_url(&response.type_url).expect("a known type");
        for name in response.removed_resources {
            self.resources.remove(&(kind, name));
        }
        for resource in response.resources {
            self.resources.insert((kind, resource.name), resource.resource.expect("a body").value);
        }
        let (type_url, response_nonce) = (response.type_url, response.nonce);
        let ack = DeltaDiscoveryRequest { type_url, response_nonce, ..DeltaDiscoveryRequest::default() };
        self.requests.unbounded_send(ack).expect("queued");
    }

    fn count(&self, kind: Kind) -> usize {
        self.resources.keys().filter(|(other, _)| *other == kind).count()
    }

    fn routes_contain(&self, name: &str, part: &str) -> bool {
        let body = self.resources.get(&(Kind::Routes, name.to_owned()));
        body.is_some_and(|body| String::from_utf8_lossy(body).contains(part))
    }

    /// Allows a new caller and waits until the public listener's rules name it.
    async fn assert_intentions_flow(&mut self, victim: &Victim, caller: &str) {
        let sources = json!([{ "Name": caller, "Action": "allow" }]);
        let entry = json!({ "Kind": "service-intentions", "Name": "web", "Sources": sources });
        victim.agent.put_ok("/v1/config", entry.to_string());
        self.until("the intention", |stream| stream.routes_contain(PUBLIC, caller)).await;
        assert!(self.resources.keys().any(|(kind, name)| *kind == Kind::Listener && name.starts_with(PUBLIC)));
        assert!(self.resources.contains_key(&(Kind::Cluster, "local_app".to_owned())));
    }
}

fn write(victim: &Victim, path: &str, body: &Value) {
    let response = victim.agent.send_as(&victim.service_token, "PUT", path, body.to_string());
    assert_eq!(response.status, 200, "{path}: {}", response.text());
}

/// Starts a server on which `web` uses HTTP and has these extensions.
fn start(extensions: &[Value]) -> Victim {
    let victim = Victim::start();
    let entry = json!({ "Kind": "service-defaults", "Name": "web", "Protocol": "http", "EnvoyExtensions": extensions });
    write(&victim, "/v1/config", &entry);
    victim
}

/// Registers a proxy for Envoy. Its ports are never bound.
fn register(victim: &Victim, count: usize, upstream: impl Fn(usize) -> Value, config: &Value) {
    let upstream = |number| {
        let mut upstream = upstream(number);
        upstream["LocalBindPort"] = (1000 + number).into();
        upstream
    };
    let upstreams: Vec<Value> = (0..count).map(upstream).collect();
    let proxy =
        json!({ "DestinationServiceName": "web", "LocalServicePort": 2, "Upstreams": upstreams, "Config": config });
    let service = json!({ "Kind": "connect-proxy", "Name": PROXY, "Port": 1, "Proxy": proxy });
    write(victim, "/v1/agent/service/register", &service);
}

fn http_upstream(number: usize) -> Value {
    json!({ "DestinationName": format!("u{number}"), "Config": { "protocol": "http" } })
}

fn remote_web(number: usize) -> Value {
    json!({ "DestinationName": "web", "Datacenter": format!("remote{number}") })
}

fn lua(bytes: usize) -> Value {
    let arguments = json!({ "ProxyType": "connect-proxy", "Listener": "outbound", "Script": "a".repeat(bytes) });
    json!({ "Name": "builtin/lua", "Arguments": arguments })
}

/// Writes a router for `web` whose paths are `/route<number>` and `padding` more bytes.
fn write_router(victim: &Victim, routes: usize, padding: usize) {
    let path = |number| format!("/route{number}{}", "a".repeat(padding));
    let routes: Vec<Value> =
        (0..routes).map(|number| json!({ "Match": { "HTTP": { "PathPrefix": path(number) } } })).collect();
    write(victim, "/v1/config", &json!({ "Kind": "service-router", "Name": "web", "Routes": routes }));
}

#[track_caller]
fn assert_within_budget(victim: &Victim, peak: &PeakMemory<'_>, message: &str) {
    let growth = peak.growth_mib();
    assert!(growth <= MAX_GROWTH_MIB, "memory grew by {growth} MiB");
    wait_until(message, || victim.agent.log().contains(message));
}

/// Opens a stream for a proxy that is over budget, and checks memory, the log and inbound updates.
async fn open_over_budget(victim: &Victim, message: &str) -> Stream {
    let peak = PeakMemory::reset(&victim.agent);
    let mut stream = Stream::open(victim, &[]).await;
    stream.assert_intentions_flow(victim, "firstcaller").await;
    stream.assert_intentions_flow(victim, "secondcaller").await;
    assert_within_budget(victim, &peak, message);
    stream
}

#[tokio::test]
async fn upstreams_cannot_multiply_a_large_discovery_chain() {
    let victim = start(&[]);
    write_router(&victim, 100, 5000);
    register(&victim, 300, remote_web, &json!({}));
    let mut stream = open_over_budget(&victim, "discovery chains exceed the proxy's memory budget").await;
    assert!(stream.count(Kind::Cluster) < 30);

    write_router(&victim, 1, 0);
    stream.until("all upstreams to recover", |stream| stream.count(Kind::Cluster) == 301).await;
}

#[tokio::test]
async fn a_chain_that_grows_under_an_open_stream_is_bounded() {
    let victim = start(&[]);
    register(&victim, 300, remote_web, &json!({}));
    let mut stream = Stream::open(&victim, &[]).await;
    stream.until("all upstreams", |stream| stream.count(Kind::Cluster) == 301).await;

    let peak = PeakMemory::reset(&victim.agent);
    write_router(&victim, 100, 5000);
    stream.until("upstreams to be rejected", |stream| stream.count(Kind::Cluster) < 30).await;
    stream.assert_intentions_flow(&victim, "firstcaller").await;
    assert_within_budget(&victim, &peak, "discovery chains exceed the proxy's memory budget");
}

#[tokio::test]
async fn upstreams_that_share_a_chain_cannot_multiply_its_routes() {
    let victim = start(&[]);
    write_router(&victim, 100, 5000);
    // The namespace makes each upstream distinct, but not its chain.
    let upstream = |number| json!({ "DestinationName": "web", "DestinationNamespace": format!("n{number}") });
    register(&victim, 300, upstream, &json!({}));
    open_over_budget(&victim, "routes exceed the proxy's memory budget").await;
}

#[tokio::test]
async fn upstreams_cannot_multiply_extensions_or_tracing() {
    let tracing = json!({ "custom_tags": [{ "tag": "a", "literal": { "value": "a".repeat(400_000) } }] });
    let tracing = json!({ "envoy_listener_tracing_json": tracing.to_string() });
    let filter = json!({ "ResourceType": "cluster", "TrafficDirection": "outbound" });
    let patch =
        json!({ "ResourceFilter": filter, "Op": "add", "Path": "/alt_stat_name", "Value": "a".repeat(400_000) });
    let arguments = json!({ "ProxyType": "connect-proxy", "Patches": [patch] });
    for (extensions, config, kind) in [
        (vec![lua(500_000)], json!({}), Kind::Listener),
        (Vec::new(), tracing, Kind::Listener),
        (vec![json!({ "Name": "builtin/property-override", "Arguments": arguments })], json!({}), Kind::Cluster),
    ] {
        let victim = start(&extensions);
        // Without a budget these copies take 100 MB. More upstreams only add their own cost, which
        // leaves no margin for noise.
        register(&victim, 250, http_upstream, &config);
        let stream = open_over_budget(&victim, "xDS resources exceed the proxy's memory budget").await;
        assert!(stream.count(kind) < 40, "{kind:?}");
    }
}

#[tokio::test]
async fn routes_cannot_multiply_hash_policies() {
    let victim = start(&[]);
    let policy = json!({ "Field": "header", "FieldValue": "a".repeat(400_000) });
    let balancer = json!({ "Policy": "ring_hash", "HashPolicies": [policy] });
    write(&victim, "/v1/config", &json!({ "Kind": "service-resolver", "Name": "web", "LoadBalancer": balancer }));
    write_router(&victim, 500, 0);
    register(&victim, 1, |_| json!({ "DestinationName": "web" }), &json!({}));
    open_over_budget(&victim, "an xDS resource exceeds the proxy's memory budget").await;
}

#[test]
fn filter_chains_of_a_transparent_proxy_cannot_multiply_settings() {
    use std::sync::Arc;
    use tribune::mesh::proxy_state::*;
    use tribune::types::service::{CONNECT_PROXY, ConnectProxyConfig};

    let listener = |number: u16| {
        Arc::new(Listener {
            name: format!("u{number}/virtual"),
            bind: Bind::Redirected(vec![std::net::Ipv4Addr::from_bits(0x7f01_0000 + u32::from(number)).into()]),
            identity: None,
            accept: Accept::Plain,
            protocol: Protocol::Http,
            routes: vec![Route::default()],
            max_connections: 0,
            handshake_timeout: WAIT_TIMEOUT,
        })
    };
    // Returns the number of listeners, and of resources that were built and then found too large.
    let translate = |settings: Value| {
        let state = ProxyState {
            kind: CONNECT_PROXY.to_owned(),
            listeners: (0..1000).map(listener).collect(),
            outbound: Some(Outbound { bind: ([127, 0, 0, 1], 15001).into(), passthrough: true }),
            settings: Arc::new(serde_json::from_value::<ConnectProxyConfig>(settings).expect("settings")),
            ..ProxyState::default()
        };
        let mut translator = tribune::xds::Translator::new("dc1");
        (translator.translate(&state).by_kind(Kind::Listener).len(), translator.over_budget())
    };
    assert_eq!(translate(json!({ "EnvoyExtensions": [lua(4000)], "AccessLogs": { "Enabled": true } })), (1, 0));
    assert_eq!(translate(json!({ "EnvoyExtensions": [lua(50_000)] })), (0, 0));
    assert_eq!(translate(json!({ "AccessLogs": { "Enabled": true, "TextFormat": "a".repeat(50_000) } })), (0, 0));
}

#[tokio::test]
async fn a_thousand_ordinary_upstreams_with_a_script_fit_the_budget() {
    let victim = start(&[lua(4000)]);
    register(&victim, 1000, http_upstream, &json!({}));
    let mut stream = Stream::open(&victim, &["u999"]).await;
    stream.until("the last upstream", |stream| stream.routes_contain("u999", "u999.default.dc1")).await;
    assert_eq!((stream.count(Kind::Listener), stream.count(Kind::Cluster)), (1001, 1001));
    assert!(!victim.agent.log().contains("memory budget"));
}
