//! Routes gRPC requests to their methods.

use crate::call::{streaming, unary};
use crate::{dataplane, dns, envoy, health};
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
pub type ResponseFuture = BoxFuture<'static, Response<Body>>;

/// The state shared by all method handlers.
#[derive(Clone)]
pub struct ServiceContext {
    /// The agent.
    pub agent: Agent,
    /// The data source for DNS queries.
    pub dns: AgentSource,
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

type Method = fn(ServiceContext, Request<Incoming>) -> ResponseFuture;

const DISCOVERY: &str = "envoy.service.discovery.v3.AggregatedDiscoveryService";
const DATAPLANE: &str = "hashicorp.consul.dataplane.DataplaneService";
const CONNECT_CA: &str = "hashicorp.consul.connectca.ConnectCAService";
const ACL: &str = "hashicorp.consul.acl.ACLService";
const DNS: &str = "hashicorp.consul.dns.DNSService";
const SERVERS: &str = "hashicorp.consul.serverdiscovery.ServerDiscoveryService";

/// The routing table: service, method and handler.
const METHODS: [(&str, &str, Method); 11] = [
    (DISCOVERY, "DeltaAggregatedResources", |context, request| envoy::delta(context.agent, request)),
    (DISCOVERY, "StreamAggregatedResources", |context, request| envoy::state_of_the_world(context.agent, request)),
    (DATAPLANE, "GetSupportedDataplaneFeatures", |context, request| unary(context, request, dataplane::features)),
    (DATAPLANE, "GetEnvoyBootstrapParams", |context, request| unary(context, request, dataplane::bootstrap)),
    (CONNECT_CA, "WatchRoots", |context, request| streaming(context, request, dataplane::watch_roots)),
    (CONNECT_CA, "Sign", |context, request| unary(context, request, dataplane::sign)),
    (ACL, "Login", |context, request| unary(context, request, dataplane::login)),
    (ACL, "Logout", |context, request| unary(context, request, dataplane::logout)),
    (SERVERS, "WatchServers", |context, request| streaming(context, request, dataplane::watch_servers)),
    (DNS, "Query", |context, request| unary(context, request, dns::query)),
    ("grpc.health.v1.Health", "Check", |context, request| unary(context, request, health::check)),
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
pub async fn route(context: ServiceContext, request: Request<Incoming>, transport: Transport) -> Response<Body> {
    let (service, method) = request.uri().path().trim_start_matches('/').split_once('/').unwrap_or_default();
    if service == peerstream::NAME
        && transport != Transport::Plain
        && context.agent.config().peering_enabled
        && let Delegate::Server(server) = context.agent.delegate()
    {
        let Ok(response) = PeerStreams::new(Arc::new(server.clone())).call(request.map(Body::new)).await;
        return response;
    }
    if transport == Transport::PeeringTls && service != peerstream::NAME {
        return Status::permission_denied("the peering server name gives access only to the peer stream service")
            .into_http();
    }
    match METHODS.iter().find(|(name, method_name, _)| (*name, *method_name) == (service, method)) {
        Some((.., handler)) => handler(context, request).await,
        None if serves(service) => {
            Status::unimplemented(format!("unknown method {method} for service {service}")).into_http()
        }
        None => Status::unimplemented(format!("unknown service {service}")).into_http(),
    }
}
