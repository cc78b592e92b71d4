//! Client and server of the cluster peering gRPC service (`spec/mesh.md` 16). The `server` crate
//! decides which resources are sent.

mod count;
pub mod messages;

use super::AnyStream;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, StreamExt};
use hyper_util::rt::TokioIo;
use messages::*;
use prost::Message;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio_rustls::TlsConnector;
use tonic::body::Body;
use tonic::codegen::http::{Request as HttpRequest, Response as HttpResponse, uri::PathAndQuery};
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Code, Status as GrpcStatus};
use tonic_prost::ProstCodec;
use tower::Service;
use tribune_env::net::TcpStream;
use tribune_tls::{Alpn, Clients, pem};

/// Name of the service.
pub const NAME: &str = "hashicorp.consul.internal.peerstream.PeerStreamService";
const STREAM: &str = "/hashicorp.consul.internal.peerstream.PeerStreamService/StreamResources";
const EXCHANGE: &str = "/hashicorp.consul.internal.peerstream.PeerStreamService/ExchangeSecret";

/// Maximum message size in bytes, enough for a service with several thousand instances.
const MESSAGE_LIMIT: usize = 8 << 20;

/// Maximum size of the unauthenticated `ExchangeSecret` request, in bytes.
const SECRET_LIMIT: usize = 64 << 10;

/// Timeout for connecting, including the handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for the secret exchange.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Idle time before an HTTP/2 keepalive ping, and the timeout for its response.
const PING_AFTER: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// Stream of received messages. An error ends it.
pub type Incoming = BoxStream<'static, Result<ReplicationMessage, PeerError>>;

/// Stream of messages to send.
pub type Outgoing = BoxStream<'static, ReplicationMessage>;

/// An error in a peering call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerError {
    /// The machine-readable category.
    pub reason: PeerReason,
    /// The error message.
    pub message: String,
}

/// The category of a [`PeerError`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerReason {
    /// The server is not the leader. Holds the leader's address, if known.
    NotLeader(Option<String>),
    /// The secret is wrong, or was used before.
    Denied,
    /// The peering no longer exists.
    Gone,
    /// The request is invalid.
    Invalid,
    /// The peer is unreachable, or the connection ended.
    Unavailable,
}

impl PeerError {
    /// Creates an error with a message.
    pub fn new(reason: PeerReason, message: impl Into<String>) -> PeerError {
        PeerError { reason, message: message.into() }
    }
}

impl From<PeerError> for GrpcStatus {
    fn from(error: PeerError) -> GrpcStatus {
        let code = match &error.reason {
            PeerReason::NotLeader(address) => {
                let value = LeaderAddress { address: address.clone().unwrap_or_default() }.encode_to_vec();
                let details = vec![Any { url: LEADER_ADDRESS.into(), value }];
                let status = Status { code: Code::FailedPrecondition as i32, message: error.message.clone(), details };
                return GrpcStatus::with_details(
                    Code::FailedPrecondition,
                    error.message,
                    status.encode_to_vec().into(),
                );
            }
            PeerReason::Denied => Code::PermissionDenied,
            PeerReason::Gone => Code::Aborted,
            PeerReason::Invalid => Code::InvalidArgument,
            PeerReason::Unavailable => Code::Unavailable,
        };
        GrpcStatus::new(code, error.message)
    }
}

impl From<GrpcStatus> for PeerError {
    fn from(status: GrpcStatus) -> PeerError {
        let reason = match status.code() {
            Code::FailedPrecondition => {
                let details = Status::decode(status.details()).unwrap_or_default().details;
                let found = details.iter().find(|any| any.url == LEADER_ADDRESS);
                let leader = found.and_then(|any| LeaderAddress::decode(&any.value[..]).ok());
                PeerReason::NotLeader(leader.map(|leader| leader.address).filter(|address| !address.is_empty()))
            }
            Code::PermissionDenied => PeerReason::Denied,
            Code::Aborted => PeerReason::Gone,
            Code::InvalidArgument => PeerReason::Invalid,
            _ => PeerReason::Unavailable,
        };
        PeerError { reason, message: status.message().to_owned() }
    }
}

/// The server-side handler of the peering service.
pub trait Peers: Send + Sync + 'static {
    /// Exchanges an establishment secret for a stream secret.
    fn exchange(&self, peer_id: String, establishment: String) -> BoxFuture<'_, Result<String, PeerError>>;

    /// Authenticates and accepts a stream whose first message is `open`.
    fn accept(&self, open: Open, incoming: Incoming) -> BoxFuture<'_, Result<Outgoing, PeerError>>;
}

/// The peering gRPC service. Clones share the handler. It can be mounted on any gRPC listener with
/// TLS.
#[derive(Clone)]
pub struct PeerStreams(Arc<dyn Peers>);

impl PeerStreams {
    /// Creates the service for a handler.
    pub fn new(peers: Arc<dyn Peers>) -> PeerStreams {
        PeerStreams(peers)
    }
}

impl Service<HttpRequest<Body>> for PeerStreams {
    type Response = HttpResponse<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<HttpResponse<Body>, Infallible>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: HttpRequest<Body>) -> Self::Future {
        let peers = self.0.clone();
        Box::pin(async move {
            Ok(match request.uri().path() {
                EXCHANGE => {
                    let codec: ProstCodec<ExchangeSecretResponse, ExchangeSecretRequest> = ProstCodec::default();
                    let grpc = tonic::server::Grpc::new(codec);
                    grpc.max_decoding_message_size(SECRET_LIMIT).unary(Exchange(peers), request).await
                }
                STREAM => {
                    let codec: ProstCodec<ReplicationMessage, ReplicationMessage> = ProstCodec::default();
                    let grpc = tonic::server::Grpc::new(codec);
                    grpc.max_decoding_message_size(MESSAGE_LIMIT).streaming(Stream(peers), request).await
                }
                path => GrpcStatus::unimplemented(format!("unknown method {path}")).into_http(),
            })
        })
    }
}

struct Exchange(Arc<dyn Peers>);

impl tonic::server::UnaryService<ExchangeSecretRequest> for Exchange {
    type Response = ExchangeSecretResponse;
    type Future = BoxFuture<'static, Result<tonic::Response<ExchangeSecretResponse>, GrpcStatus>>;

    fn call(&mut self, request: tonic::Request<ExchangeSecretRequest>) -> Self::Future {
        let peers = self.0.clone();
        Box::pin(async move {
            let ExchangeSecretRequest { peer_id, establishment_secret } = request.into_inner();
            let stream_secret = peers.exchange(peer_id, establishment_secret).await?;
            Ok(tonic::Response::new(ExchangeSecretResponse { stream_secret }))
        })
    }
}

struct Stream(Arc<dyn Peers>);

impl tonic::server::StreamingService<ReplicationMessage> for Stream {
    type Response = ReplicationMessage;
    type ResponseStream = BoxStream<'static, Result<ReplicationMessage, GrpcStatus>>;
    type Future = BoxFuture<'static, Result<tonic::Response<Self::ResponseStream>, GrpcStatus>>;

    fn call(&mut self, request: tonic::Request<tonic::Streaming<ReplicationMessage>>) -> Self::Future {
        let peers = self.0.clone();
        Box::pin(async move {
            let mut incoming = request.into_inner();
            let first = tokio::time::timeout(CONNECT_TIMEOUT, incoming.message()).await;
            let first =
                first.map_err(|_| GrpcStatus::deadline_exceeded("timed out waiting for the first message"))??;
            let Some(Payload::Open(open)) = first.and_then(|message| message.payload) else {
                return Err(GrpcStatus::invalid_argument("first message when initiating a peering must be: Open"));
            };
            let outgoing = peers.accept(open, map_errors(incoming)).await?;
            Ok(tonic::Response::new(outgoing.map(Ok).boxed()))
        })
    }
}

fn map_errors(incoming: tonic::Streaming<ReplicationMessage>) -> Incoming {
    incoming.map(|message| message.map_err(PeerError::from)).boxed()
}

/// A connection to a server of another cluster.
pub struct PeerClient(tonic::client::Grpc<Channel>);

impl PeerClient {
    /// Connects to `host:port` and verifies that the server's certificate chains to one of `roots`
    /// (PEM) and is valid for `server_name`.
    ///
    /// # Errors
    /// Returns an error if the connection or the certificate verification fails.
    pub async fn connect(address: &str, roots: &[String], server_name: &str) -> Result<PeerClient, PeerError> {
        let unavailable = |message: String| PeerError::new(PeerReason::Unavailable, message);
        let tls = Clients::trusting(&pem::valid_certificates(roots))
            .get(false, Alpn::H2)
            .map_err(|error| unavailable(error.to_string()))?;
        let name = ServerName::try_from(server_name.to_owned()).map_err(|error| unavailable(error.to_string()))?;
        let endpoint =
            Endpoint::from_shared(format!("http://{server_name}")).map_err(|error| unavailable(error.to_string()))?;
        let endpoint = endpoint
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(PING_AFTER)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true);
        let stream = tokio::time::timeout(CONNECT_TIMEOUT, dial(address, tls, name)).await;
        let stream = stream.map_err(|_| unavailable(format!("{address}: i/o timeout")))?;
        let mut stream = Some(stream.map_err(|error| unavailable(format!("{address}: {error}")))?);
        // Do not reconnect automatically: the caller redials, because the leader may have changed.
        let once = tower::service_fn(move |_: Uri| {
            let stream = stream.take().map(TokioIo::new);
            async move { stream.ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected)) }
        });
        let channel =
            endpoint.connect_with_connector(once).await.map_err(|error| unavailable(format!("{address}: {error}")))?;
        Ok(PeerClient(tonic::client::Grpc::new(channel).max_decoding_message_size(MESSAGE_LIMIT)))
    }

    async fn ready(&mut self) -> Result<(), PeerError> {
        self.0.ready().await.map_err(|error| PeerError::new(PeerReason::Unavailable, error.to_string()))
    }

    /// Exchanges an establishment secret for a stream secret.
    ///
    /// # Errors
    /// Returns an error if the peer rejects the request or does not respond in time.
    pub async fn exchange(&mut self, peer_id: &str, establishment: &str) -> Result<String, PeerError> {
        self.ready().await?;
        let (peer_id, establishment_secret) = (peer_id.to_owned(), establishment.to_owned());
        let request = tonic::Request::new(ExchangeSecretRequest { peer_id, establishment_secret });
        let codec: ProstCodec<ExchangeSecretRequest, ExchangeSecretResponse> = ProstCodec::default();
        let response = self.0.unary(request, PathAndQuery::from_static(EXCHANGE), codec);
        let response = tokio::time::timeout(EXCHANGE_TIMEOUT, response).await;
        let response = response
            .map_err(|_| PeerError::new(PeerReason::Unavailable, "timed out waiting for the secret exchange"))??;
        Ok(response.into_inner().stream_secret)
    }

    /// Opens a stream. `outgoing` begins with [`Payload::Open`].
    ///
    /// # Errors
    /// Returns an error if the peer rejects the stream or is unreachable.
    pub async fn stream(&mut self, outgoing: Outgoing) -> Result<Incoming, PeerError> {
        self.ready().await?;
        let codec: ProstCodec<ReplicationMessage, ReplicationMessage> = ProstCodec::default();
        let request = tonic::Request::new(outgoing);
        let response = self.0.streaming(request, PathAndQuery::from_static(STREAM), codec).await?;
        Ok(map_errors(response.into_inner()))
    }
}

async fn dial(address: &str, tls: Arc<ClientConfig>, name: ServerName<'static>) -> io::Result<AnyStream> {
    let stream = TcpStream::connect_host(address).await?;
    super::port::set_socket_options(&stream);
    Ok(Box::new(TlsConnector::from(tls).connect(name, stream).await?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_round_trip_through_grpc_status() {
        let reasons = [
            PeerReason::NotLeader(Some("10.0.0.1:8503".into())),
            PeerReason::NotLeader(None),
            PeerReason::Denied,
            PeerReason::Gone,
            PeerReason::Invalid,
            PeerReason::Unavailable,
        ];
        for reason in reasons {
            let error = PeerError::new(reason, "why");
            assert_eq!(PeerError::from(GrpcStatus::from(error.clone())), error);
        }
    }
}
