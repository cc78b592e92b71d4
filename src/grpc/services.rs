//! Routes gRPC requests to their methods.

use crate::call::{streaming, unary};
use crate::{dataplane, envoy, health, names};
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::{Request, Response};
use std::sync::Arc;
use tonic::Status;
use tonic::body::Body;
use tower::Service;
use tribune_agent::{Agent, Delegate};
use tribune_dns::AgentSource;
use tribune_rpc::peerstream::{self, PeerStreams};

/// A pending gRPC response.
pub type Answer = BoxFuture<'static, Response<Body>>;

/// The state shared by all method handlers.
#[derive(Clone)]
pub struct Port {
    /// The agent.
    pub agent: Agent,
    /// The data source for DNS queries.
    pub names: AgentSource,
}

/// How a connection is secured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// No TLS.
    Plain,
    /// TLS as configured by `tls.grpc`.
    Tls,
    /// TLS with the peering server name, to which `tls.grpc.verify_incoming` does not apply.
    PeeringTls,
}

type Method = fn(Port, Request<Incoming>) -> Answer;

const DISCOVERY: &str = "envoy.service.discovery.v3.AggregatedDiscoveryService";
const DATAPLANE: &str = "hashicorp.consul.dataplane.DataplaneService";
const AUTHORITY: &str = "hashicorp.consul.connectca.ConnectCAService";
const ACCESS: &str = "hashicorp.consul.acl.ACLService";
const NAMES: &str = "hashicorp.consul.dns.DNSService";
const SERVERS: &str = "hashicorp.consul.serverdiscovery.ServerDiscoveryService";

/// The routing table: service, method and handler.
const METHODS: [(&str, &str, Method); 11] = [
    (DISCOVERY, "DeltaAggregatedResources", |port, request| envoy::delta(port.agent, request)),
    (DISCOVERY, "StreamAggregatedResources", |port, request| envoy::state_of_the_world(port.agent, request)),
    (DATAPLANE, "GetSupportedDataplaneFeatures", |port, request| unary(port, request, dataplane::features)),
    (DATAPLANE, "GetEnvoyBootstrapParams", |port, request| unary(port, request, dataplane::bootstrap)),
    (AUTHORITY, "WatchRoots", |port, request| streaming(port, request, dataplane::watch_roots)),
    (AUTHORITY, "Sign", |port, request| unary(port, request, dataplane::sign)),
    (ACCESS, "Login", |port, request| unary(port, request, dataplane::login)),
    (ACCESS, "Logout", |port, request| unary(port, request, dataplane::logout)),
    (SERVERS, "WatchServers", |port, request| streaming(port, request, dataplane::watch_servers)),
    (NAMES, "Query", |port, request| unary(port, request, names::query)),
    ("grpc.health.v1.Health", "Check", |port, request| unary(port, request, health::check)),
];

/// The paths of all methods, except those of the peer stream service.
pub fn method_paths() -> Vec<String> {
    METHODS.iter().map(|(service, method, _)| format!("/{service}/{method}")).collect()
}

/// Returns whether `service` is in the routing table.
pub fn serves(service: &str) -> bool {
    METHODS.iter().any(|(name, ..)| *name == service)
}

/// Routes a request by its path. The peer stream service is only served over TLS, because peers
/// send secrets.
pub async fn answer(port: Port, request: Request<Incoming>, transport: Transport) -> Response<Body> {
    let (service, method) = request.uri().path().trim_start_matches('/').split_once('/').unwrap_or_default();
    if service == peerstream::NAME
        && transport != Transport::Plain
        && port.agent.config().peering_enabled
        && let Delegate::Server(server) = port.agent.delegate()
    {
        let Ok(answer) = PeerStreams::new(Arc::new(server.clone())).call(request.map(Body::new)).await;
        return answer;
    }
    if transport == Transport::PeeringTls && service != peerstream::NAME {
        return Status::permission_denied("the peering server name gives access only to the peer stream service")
            .into_http();
    }
    match METHODS.iter().find(|(name, of_it, _)| (*name, *of_it) == (service, method)) {
        Some((.., answer)) => answer(port, request).await,
        None if serves(service) => {
            Status::unimplemented(format!("unknown method {method} for service {service}")).into_http()
        }
        None => Status::unimplemented(format!("unknown service {service}")).into_http(),
    }
}
