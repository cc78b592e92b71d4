//! Untrusted input on the gRPC listeners: memory amplification, authorization order, deadlines and
//! token revocation.

use super::{MAX_GROWTH_MIB, PeakMemory, last_log_index};
use crate::support::tls::{TestCa, Validity, insecure_client};
use crate::support::*;
use futures::{StreamExt, stream};
use http_body_util::{BodyExt, StreamBody, combinators::BoxBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::encoding::{WireType, encode_key, encode_varint};
use std::convert::Infallible;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tribune_rpc::peerstream;

const WEB: &str = r#"service "web" { policy = "write" }"#;
const XDS: &str = "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources";
const SUBSCRIBE: &str = "/subscribe.StateChangeSubscription/Subscribe";
const HEALTH: &str = "/grpc.health.v1.Health/Check";

/// The first byte of a gRPC connection to the RPC port.
const RPC_GRPC: u8 = 8;

const OK: u8 = 0;
const DEADLINE_EXCEEDED: u8 = 4;
const PERMISSION_DENIED: u8 = 7;
const RESOURCE_EXHAUSTED: u8 = 8;
const ABORTED: u8 = 10;
const UNAVAILABLE: u8 = 14;

#[derive(Clone, Copy, Debug)]
enum Listener {
    Grpc,
    Rpc,
    /// The gRPC TLS port with the peering server name and no client certificate.
    Peering,
}

struct Client(SendRequest<BoxBody<Bytes, Infallible>>);

impl Client {
    async fn connect(agent: &TestAgent, listener: Listener) -> Client {
        let tcp = |port| async move {
            let stream = TcpStream::connect((agent.address.as_str(), port)).await.expect("a connection");
            stream.set_nodelay(true).expect("TCP_NODELAY");
            stream
        };
        match listener {
            Listener::Grpc => Client::from_stream(tcp(8502).await).await,
            Listener::Rpc => {
                let mut stream = tcp(8300).await;
                stream.write_u8(RPC_GRPC).await.expect("sent");
                Client::from_stream(stream).await
            }
            Listener::Peering => {
                let roots = agent.get("/v1/connect/ca/roots").json();
                let name = format!("server.dc1.peering.{}", roots["TrustDomain"].as_str().expect("a trust domain"));
                let connector = tokio_rustls::TlsConnector::from(insecure_client(None));
                let stream = connector.connect(name.try_into().expect("a name"), tcp(8503).await).await;
                Client::from_stream(stream.expect("a TLS handshake")).await
            }
        }
    }

    async fn from_stream(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Client {
        let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.expect("HTTP/2");
        tokio::spawn(connection);
        Client(sender)
    }

    /// Starts a call. Without a message, the request body stays open and empty.
    async fn call(&mut self, path: &str, token: &str, message: Option<&[u8]>) -> Reply {
        let framed = message.map(|message| [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat());
        let stays_open = framed.is_none() || path == XDS;
        let frames = stream::iter(framed.map(|framed| Ok(Frame::data(Bytes::from(framed)))));
        let frames = frames.chain(stream::pending().take(usize::from(stays_open)));
        let request = hyper::Request::post(format!("http://agent{path}"))
            .header("content-type", "application/grpc")
            .header("x-consul-token", token)
            .header("token", token)
            .body(BodyExt::boxed(StreamBody::new(frames)))
            .expect("a request");
        let response = timeout(WAIT_TIMEOUT, self.0.send_request(request)).await.expect("a response in time");
        Reply(response.unwrap_or_else(|error| panic!("{path}: {error:?}")))
    }
}

struct Reply(hyper::Response<Incoming>);

impl Reply {
    /// Waits for the next data frame (`None`) or for the status that ends the call.
    async fn next(&mut self) -> Option<u8> {
        let code = |headers: &hyper::HeaderMap| headers.get("grpc-status")?.to_str().ok()?.parse().ok();
        if let Some(code) = code(self.0.headers()) {
            return Some(code);
        }
        let frame = timeout(WAIT_TIMEOUT, self.0.frame()).await.expect("a frame in time");
        frame.expect("a status before the end").expect("a frame").trailers_ref().and_then(code)
    }

    async fn status(mut self) -> u8 {
        loop {
            if let Some(code) = self.next().await {
                return code;
            }
        }
    }
}

/// A length-delimited field.
fn field(number: u32, content: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    encode_key(number, WireType::LengthDelimited, &mut encoded);
    encode_varint(content.len() as u64, &mut encoded);
    encoded.extend_from_slice(content);
    encoded
}

/// Returns messages of at most `size` bytes that are expensive to decode if field `number` is a
/// list, a map, a message or a string.
fn inputs(number: u32, size: usize) -> [(&'static str, Vec<u8>); 5] {
    let size = size - 16;
    let empty = field(number, &[]).repeat(size / 2);
    let map = |number| -> Vec<u8> {
        (0..size / 9).flat_map(|key| field(number, &field(1, format!("{key:05x}").as_bytes()))).collect()
    };
    let deep = (0..size.min(8000) / 4).fold(Vec::new(), |inner, _| field(number, &inner));
    [
        ("empty elements", empty),
        ("map entries", map(number)),
        ("nested map entries", field(1, &field(number, &map(1)))),
        ("deep nesting", deep),
        ("long string", field(number, &vec![b'a'; size])),
    ]
}

/// Returns the growth of the agent's peak resident memory during `work`, in MiB.
async fn growth(agent: &TestAgent, work: impl Future<Output = ()>) -> u64 {
    let peak = PeakMemory::reset(agent);
    work.await;
    peak.growth_mib()
}

/// Waits until the agent serves the peering certificate.
fn await_peering_certificate(agent: &TestAgent) {
    crate::peering::token(agent, "other");
    let roots = agent.get("/v1/connect/ca/roots").json();
    let name = format!("server.dc1.peering.{}", roots["TrustDomain"].as_str().expect("a trust domain"));
    wait_until("the peering certificate", || {
        let tls = tls::Tls::connect(&insecure_client(None), &format!("{}:8503", agent.address), &name, &[]);
        tls.is_ok_and(|tls| tls.server_certificate().windows(name.len()).any(|part| part == name.as_bytes()))
    });
}

#[tokio::test]
async fn no_grpc_request_amplifies_memory_or_writes_without_permission() {
    let agent = dev().acl().hcl("disable_coordinates = true").start();
    await_peering_certificate(&agent);
    let (_, web) = agent.token(WEB);
    let peer_paths = ["StreamResources", "ExchangeSecret"].map(|method| format!("/{}/{method}", peerstream::NAME));
    let tables = [
        (Listener::Grpc, tribune_grpc::method_paths()),
        (Listener::Rpc, tribune_rpc::grpc_method_paths()),
        (Listener::Peering, peer_paths.to_vec()),
    ];
    // Above the default size limit, below it, and below the default value limit.
    let sizes = [1 << 20, 250 << 10, 8000];
    let messages: Vec<_> = (1..=8)
        .flat_map(|number| sizes.into_iter().flat_map(move |size| inputs(number, size).map(|input| (number, input))))
        .collect();
    for (listener, paths) in tables {
        for path in paths {
            // The agent writes entries of its own after startup, so a change of the index counts
            // only if it repeats.
            let mut attempts = 0;
            loop {
                let index = last_log_index(&agent);
                for token in ["", &web] {
                    for (number, (shape, message)) in &messages {
                        let mut client = Client::connect(&agent, listener).await;
                        let call = async {
                            let mut reply = client.call(&path, token, Some(message)).await;
                            // An authorized xDS stream may wait for its registration indefinitely.
                            let _ = timeout(Duration::from_secs(1), reply.next()).await;
                        };
                        let (grown, size) = (growth(&agent, call).await, message.len());
                        assert!(
                            grown <= MAX_GROWTH_MIB,
                            "{path}: {size} bytes, {shape} in field {number}: {grown} MiB"
                        );
                    }
                }
                if last_log_index(&agent) == index {
                    break;
                }
                attempts += 1;
                assert!(attempts < 4, "{path} adds Raft log entries");
            }
        }
    }
    for (listener, path) in [(Listener::Grpc, HEALTH), (Listener::Rpc, SUBSCRIBE)] {
        for message in [field(15, &[]).repeat(4097), field(15, &vec![0; 257 << 10])] {
            let reply = Client::connect(&agent, listener).await.call(path, "", Some(&message)).await;
            assert_eq!(reply.status().await, RESOURCE_EXHAUSTED, "{path}");
        }
    }
}

/// The first xDS request of a proxy, with this many empty resource names.
fn xds_request(proxy: &str, names: usize) -> Vec<u8> {
    let clusters = field(2, b"type.googleapis.com/envoy.config.cluster.v3.Cluster");
    [field(1, &field(1, proxy.as_bytes())), clusters, field(3, &[]).repeat(names)].concat()
}

#[tokio::test]
async fn xds_authorizes_before_it_reads_or_waits() {
    let agent = dev().acl().start();
    let (_, web) = agent.token(WEB);
    for (token, message, expected) in [
        ("", None, PERMISSION_DENIED),
        ("", Some(xds_request("unknown", 0)), PERMISSION_DENIED),
        ("", Some(xds_request("unknown", 8_000_000)), PERMISSION_DENIED),
        (&web, Some(xds_request("unknown", 8_000_000)), RESOURCE_EXHAUSTED),
        (&web, Some(xds_request("unknown", 200_000)), UNAVAILABLE),
    ] {
        let mut client = Client::connect(&agent, Listener::Grpc).await;
        let call = async { assert_eq!(client.call(XDS, token, message.as_deref()).await.status().await, expected) };
        let grown = growth(&agent, call).await;
        assert!(grown <= MAX_GROWTH_MIB, "{grown} MiB before status {expected}");
    }
}

#[tokio::test]
async fn the_peering_server_name_reaches_only_the_peer_stream_service() {
    let ca = TestCa::new("grpc");
    let files = ca.issue("server", &["localhost"], Validity::Valid);
    let (ca_file, cert, key) = (ca.file(), &files.cert, &files.key);
    let tls = format!(
        r#"tls {{ grpc {{ ca_file = "{ca_file}" cert_file = "{cert}" key_file = "{key}" verify_incoming = true }} }}"#
    );
    let agent = dev().hcl(&tls).start();
    await_peering_certificate(&agent);
    let mut client = Client::connect(&agent, Listener::Peering).await;
    for path in tribune_grpc::method_paths() {
        assert_eq!(client.call(&path, "", Some(&[])).await.next().await, Some(PERMISSION_DENIED), "{path}");
    }
    // 12 is UNIMPLEMENTED, from the peer stream service itself
    assert_eq!(client.call(&format!("/{}/None", peerstream::NAME), "", Some(&[])).await.status().await, 12);
    assert_eq!(Client::connect(&agent, Listener::Grpc).await.call(HEALTH, "", Some(&[])).await.status().await, OK);
}

#[tokio::test]
async fn silent_grpc_connections_and_calls_time_out() {
    let agent = dev().start();
    let mut connections = Vec::new();
    for (port, first) in [(8502, &b""[..]), (8502, b"PRI * "), (8300, &[RPC_GRPC])] {
        let mut stream = TcpStream::connect((agent.address.as_str(), port)).await.expect("a connection");
        stream.write_all(first).await.expect("sent");
        connections.push(stream);
    }
    let calls =
        [(Listener::Grpc, XDS), (Listener::Grpc, HEALTH), (Listener::Rpc, SUBSCRIBE)].map(|(listener, path)| {
            let agent = &agent;
            async move { Client::connect(agent, listener).await.call(path, "", None).await.status().await }
        });
    assert_eq!(futures::future::join_all(calls).await, [DEADLINE_EXCEEDED; 3]);
    for mut stream in connections {
        timeout(WAIT_TIMEOUT, stream.read_to_end(&mut Vec::new())).await.expect("closed in time").expect("closed");
    }
}

#[tokio::test]
async fn grpc_streams_end_with_their_token() {
    let agent = dev().acl().start();
    let (accessor, web) = agent.token(WEB);
    let proxy =
        r#"{"Kind": "connect-proxy", "Name": "web-proxy", "Port": 20000, "Proxy": {"DestinationServiceName": "web"}}"#;
    agent.put_ok("/v1/agent/service/register", proxy);
    // Topic `ServiceHealth`, key and token.
    let subscription = [vec![8, 1], field(2, b"web"), field(3, web.as_bytes())].concat();
    let (mut grpc, mut rpc) =
        (Client::connect(&agent, Listener::Grpc).await, Client::connect(&agent, Listener::Rpc).await);
    let waiting = grpc.call(XDS, &web, Some(&xds_request("unknown", 0))).await;
    let mut streams = vec![(SUBSCRIBE, rpc.call(SUBSCRIBE, &web, Some(&subscription)).await, ABORTED)];
    for (path, message) in [
        (XDS, xds_request("web-proxy", 0)),
        ("/hashicorp.consul.connectca.ConnectCAService/WatchRoots", Vec::new()),
        ("/hashicorp.consul.serverdiscovery.ServerDiscoveryService/WatchServers", Vec::new()),
    ] {
        streams.push((path, grpc.call(path, &web, Some(&message)).await, PERMISSION_DENIED));
    }
    for (path, reply, _) in &mut streams {
        assert_eq!(reply.next().await, None, "{path} sends a message");
    }
    assert_eq!(agent.delete(&format!("/v1/acl/token/{accessor}")).status, 200);
    for (path, reply, expected) in streams {
        // 16 is UNAUTHENTICATED, from a query that notices the deletion first
        let status = reply.status().await;
        assert!(status == expected || status == 16, "{path}: {status}");
    }
    assert_eq!(waiting.status().await, PERMISSION_DENIED);
    assert_eq!(rpc.call(SUBSCRIBE, &web, Some(&subscription)).await.status().await, PERMISSION_DENIED);
}
