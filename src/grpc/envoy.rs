//! The xDS aggregated discovery service (`spec/mesh.md` 13.1). Each Envoy opens one delta ADS
//! stream, subscribes to resources and receives every change.

use crate::call;
use crate::codec::Messages;
use crate::services::ResponseFuture;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, StreamExt};
use hyper::Request;
use hyper::body::Incoming;
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tonic::{Response, Status, Streaming};
use tracing::Instrument;
use tribune_acl::{Access, Authorizer, Resource};
use tribune_agent::{Agent, ENVOY_MINORS, ExternalProxy};
use tribune_rpc::grpc_limits::{ValueLimit, first_message};
use tribune_types::{Error, NodeService};
use tribune_xds::messages::{DeltaDiscoveryRequest, DeltaDiscoveryResponse, Node};
use tribune_xds::{DeltaSession, Translator};

/// Maximum request size. Envoy's node description takes 60 KB, and this leaves space for 100,000
/// resource names.
const REQUEST_LIMIT: usize = 16 << 20;

/// Enough for 100,000 names each to subscribe, to unsubscribe and with versions. The nested map is
/// `node.metadata`.
const REQUEST_VALUES: ValueLimit = ValueLimit { max_values: 300_000, nested: &[1, 3] };

/// A first request above this size is held only for [`LARGE_REQUEST_TIMEOUT`] while its proxy is
/// not registered.
const MAX_WAITING_REQUEST_BYTES: usize = 64 << 10;
const LARGE_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of responses buffered per stream before backpressure applies.
const RESPONSE_BUFFER: usize = 8;

/// Rejects state-of-the-world xDS, which Envoy uses unless it is configured for delta xDS.
pub fn state_of_the_world(_agent: Agent, _request: Request<Incoming>) -> ResponseFuture {
    Box::pin(async { Status::unimplemented("not implemented").into_http() })
}

/// Serves a delta xDS stream until Envoy disconnects.
pub fn delta(agent: Agent, request: Request<Incoming>) -> ResponseFuture {
    Box::pin(async move {
        let mut grpc = tonic::server::Grpc::new(Messages::new(REQUEST_VALUES)).max_decoding_message_size(REQUEST_LIMIT);
        grpc.streaming(DeltaAdsService(agent), request).await
    })
}

struct DeltaAdsService(Agent);

type Responses = BoxStream<'static, Result<DeltaDiscoveryResponse, Status>>;

impl tonic::server::StreamingService<DeltaDiscoveryRequest> for DeltaAdsService {
    type Response = DeltaDiscoveryResponse;
    type ResponseStream = Responses;
    type Future = BoxFuture<'static, Result<Response<Responses>, Status>>;

    fn call(&mut self, request: tonic::Request<Streaming<DeltaDiscoveryRequest>>) -> Self::Future {
        let agent = self.0.clone();
        let token = call::token(&request);
        let requests = request.into_inner();
        Box::pin(async move {
            let (sender, receiver) = mpsc::channel(RESPONSE_BUFFER);
            tokio::spawn(async move {
                // When the stream ends, Envoy keeps its current configuration and reconnects after
                // a backoff.
                let end = tokio::select! {
                    end = serve(&agent, &token, requests, &sender) => end.err(),
                    () = sender.closed() => None,
                };
                if let Some(status) = end {
                    let _ = sender.send(Err(status)).await;
                }
            });
            let responses =
                futures::stream::unfold(
                    receiver,
                    |mut receiver| async move { Some((receiver.recv().await?, receiver)) },
                );
            Ok(Response::new(responses.boxed()))
        })
    }
}

/// Returns the service that a proxy represents. A gateway represents itself.
fn service(registration: &NodeService) -> &str {
    match registration.proxy.destination_service_name.as_str() {
        "" => &registration.service,
        service => service,
    }
}

fn is_allowed(authorizer: &Authorizer, service: &str) -> bool {
    authorizer.allows(Resource::Service, Access::Write, service)
}

/// Rejects Envoy versions that are too old, and warns about versions that are too new.
fn check_envoy_version(node: &Node) -> Result<(), Status> {
    let version = node.user_agent_build_version.as_ref().and_then(|build| build.version);
    let Some(version) = version.filter(|_| node.user_agent_name == "envoy") else { return Ok(()) };
    let version_string = format!("{}.{}.{}", version.major, version.minor, version.patch);
    if (version.major, version.minor) < (1, *ENVOY_MINORS.start()) {
        return Err(Status::invalid_argument(format!(
            "Envoy {version_string} is too old and is not supported by Consul"
        )));
    }
    if (version.major, version.minor) > (1, *ENVOY_MINORS.end()) {
        tracing::warn!(target: "agent.envoy", proxy = node.id, version = version_string, "this Envoy version is newer than any tested version");
    }
    Ok(())
}

/// Returns the catalog node of a proxy that runs without a local agent.
fn node_name(node: &Node) -> Option<&str> {
    let name = node.metadata.as_ref()?.fields.get("node_name")?;
    Some(name.text.as_str()).filter(|name| !name.is_empty())
}

type ResponseSender = mpsc::Sender<Result<DeltaDiscoveryResponse, Status>>;

/// Waits for the registration of a proxy, which may come after its Envoy.
async fn await_registration(proxy: &ExternalProxy, first: &DeltaDiscoveryRequest) -> Result<Arc<NodeService>, Status> {
    if first.encoded_len() <= MAX_WAITING_REQUEST_BYTES {
        return Ok(proxy.registered().await);
    }
    let registration = tokio::time::timeout(LARGE_REQUEST_TIMEOUT, proxy.registered()).await;
    registration.map_err(|_| Status::unavailable("the proxy is not registered"))
}

/// Authorizes a stream and serves it until its token is no longer valid. Nothing is read before the
/// first check.
async fn serve(
    agent: &Agent,
    token: &str,
    mut requests: Streaming<DeltaDiscoveryRequest>,
    sender: &ResponseSender,
) -> Result<(), Status> {
    let denied = |proxy: Option<&str>, error: Error| {
        tracing::warn!(target: "agent.envoy", proxy, error = error.message, "denied an xDS stream");
        call::status(&error)
    };
    call::require_service_write(agent, token).await.map_err(|error| denied(None, error))?;
    let Some(first) = first_message(requests.message()).await? else { return Ok(()) };
    let node = first.node.as_ref().filter(|node| !node.id.is_empty());
    let node = node.ok_or_else(|| Status::invalid_argument("the first request of a stream must set node.id"))?;
    check_envoy_version(node)?;
    let proxy = agent.proxy(&node.id, node_name(node), token);
    let registration = tokio::select! {
        registration = await_registration(&proxy, &first) => registration?,
        status = call::revoked(agent, token, call::writes_some_service) => return Err(status),
    };
    let (id, service) = (&registration.id, service(&registration));
    // Resolve the token again, because the wait may have been long.
    let allowed =
        agent.resolve(token).await.and_then(|authorizer| authorizer.check(Resource::Service, Access::Write, service));
    allowed.map_err(|error| denied(Some(id), error))?;
    tracing::debug!(target: "agent.envoy", proxy = id, "Envoy connected");
    let span = tracing::error_span!(target: "agent.envoy", "xds_stream", proxy = id);
    tokio::select! {
        end = push_updates(agent, &proxy, first, requests, sender).instrument(span) => end,
        status = call::revoked(agent, token, |authorizer| is_allowed(authorizer, service)) => Err(status),
    }
}

/// Runs the delta xDS protocol on an authorized stream.
async fn push_updates(
    agent: &Agent,
    proxy: &ExternalProxy,
    first: DeltaDiscoveryRequest,
    mut requests: Streaming<DeltaDiscoveryRequest>,
    sender: &ResponseSender,
) -> Result<(), Status> {
    let follower = proxy.follow();
    let mut states = follower.state();
    let (mut session, mut translator) = (DeltaSession::default(), Translator::new(&agent.config().datacenter));
    let mut request = Some(first);
    loop {
        if let Some(request) = request.take() {
            if request.type_url.is_empty() {
                return Err(Status::invalid_argument("type URL is required for ADS"));
            }
            if let Err(nack) = session.handle_request(request) {
                let (kind, why) = (nack.kind, nack.reason);
                tracing::error!(target: "agent.envoy", ?kind, why, "Envoy rejected a configuration update (NACK)");
            }
        }
        while let Some(response) = session.respond() {
            if sender.send(Ok(response)).await.is_err() {
                return Ok(());
            }
        }
        tokio::select! {
            message = requests.message() => match message? {
                Some(message) => request = Some(message),
                None => return Ok(()),
            },
            changed = states.changed() => {
                if changed.is_err() {
                    return Err(Status::unavailable("the agent is shutting down"));
                }
                let state = states.borrow_and_update().clone();
                let was_over_budget = translator.over_budget() > 0;
                session.update(translator.translate(&state));
                let rejected = translator.over_budget();
                if rejected > 0 && !was_over_budget {
                    let message = "xDS resources exceed the proxy's memory budget: those that do not fit reject all traffic";
                    tracing::error!(target: "agent.envoy", rejected, "{message}");
                }
            }
        }
    }
}
