//! The streaming backend: gRPC `subscribe.StateChangeSubscription/Subscribe` for service health on
//! the RPC port (`spec/rpc.md` 12). The other gRPC calls of client agents are in [`calls`].
//!
//! A client agent keeps one HTTP/2 connection to one server, with one stream per watched service.
//! Subscribers of a service share one [`feed`], so each change is diffed and encoded only once.

mod calls;
mod convert;
mod feed;
pub(super) mod messages;
#[cfg(test)]
mod tests;

use super::budget::Share;
use super::grpc_limits::{MAX_REQUEST_BYTES, ValueLimit, await_preface, read_request};
use super::security::AnyStream;
use super::service::Service;
use bytes::{Buf, Bytes};
use feed::{Events, Feeds, Subject};
use futures::StreamExt;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use messages::{NamedSubject, SubscribeRequest, Topic};
use parking_lot::Mutex;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tonic::body::Body;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Request, Response, Status};

/// The method of event streams.
const SUBSCRIBE: &str = "/subscribe.StateChangeSubscription/Subscribe";

/// Maximum size of a subscription request. It needs no token, and its strings are held for as long
/// as the stream is open.
const MAX_SUBSCRIPTION_BYTES: usize = 16 << 10;

/// Maximum concurrent streams per connection. An agent opens one per watched service.
const MAX_STREAMS: u32 = 8192;

/// Idle time before a keepalive ping, and the timeout for its response. Clients send their own
/// pings every 30 s.
const PING_AFTER: Duration = Duration::from_secs(60);
const PING_TIMEOUT: Duration = Duration::from_secs(20);

/// The paths of all gRPC methods of the RPC port.
pub fn grpc_method_paths() -> Vec<String> {
    calls::paths().chain([SUBSCRIBE.to_owned()]).collect()
}

/// Serves event streams on any number of connections.
pub(super) struct Streams {
    feeds: Feeds,
    enabled: bool,
}

impl Streams {
    /// Creates the streaming service. If it is not `enabled`, subscriptions fail with
    /// `UNIMPLEMENTED`.
    pub(super) fn new(service: Arc<dyn Service>, enabled: bool) -> Arc<Streams> {
        Arc::new(Streams { feeds: Feeds::new(service), enabled })
    }

    /// Serves one HTTP/2 connection until it ends.
    pub(super) async fn serve(self: Arc<Self>, stream: AnyStream, from: SocketAddr, slots: Share) {
        let stream = match await_preface(stream).await {
            Ok(stream) => stream,
            Err(error) => return tracing::debug!(target: "agent.server.grpc", %error, "no HTTP/2 preface"),
        };
        let mut http = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        http.timer(TokioTimer::new())
            .keep_alive_interval(PING_AFTER)
            .keep_alive_timeout(PING_TIMEOUT)
            .max_concurrent_streams(MAX_STREAMS);
        let slots = Arc::new(Mutex::new((0, slots)));
        let service = hyper::service::service_fn(move |request| {
            let (streams, slot) = (self.clone(), StreamSlot::take(&slots));
            async move { Ok::<_, Infallible>(streams.handle(request, from, slot).await) }
        });
        if let Err(error) = http.serve_connection(TokioIo::new(stream), service).await {
            tracing::debug!(target: "agent.server.grpc", %error, "connection ended");
        }
    }

    async fn handle(
        self: Arc<Self>,
        request: hyper::Request<Incoming>,
        from: SocketAddr,
        slot: Option<StreamSlot>,
    ) -> hyper::Response<Body> {
        if let Some(call) = calls::Handler::find(request.uri().path(), self.feeds.service(), from) {
            let Some(_slot) = slot else { return too_many_streams() };
            let mut grpc = tonic::server::Grpc::new(PlainCodec).max_decoding_message_size(MAX_REQUEST_BYTES);
            return match read_request(request, MAX_REQUEST_BYTES).await {
                Ok(request) => grpc.unary(call, request).await,
                Err(status) => status.into_http(),
            };
        }
        if request.uri().path() != SUBSCRIBE || !self.enabled {
            let (service, method) = request.uri().path().trim_start_matches('/').split_once('/').unwrap_or_default();
            return Status::unimplemented(format!("unknown service {service} or method {method}")).into_http();
        }
        if let Err(error) = self.feeds.service().admit_subscription(from) {
            return Status::resource_exhausted(error.message).into_http();
        }
        let Some(slot) = slot else { return too_many_streams() };
        let mut grpc = tonic::server::Grpc::new(PlainCodec).max_decoding_message_size(MAX_SUBSCRIPTION_BYTES);
        match read_request(request, MAX_SUBSCRIPTION_BYTES).await {
            Ok(request) => grpc.server_streaming(Subscription(self, Some(slot)), request).await,
            Err(status) => status.into_http(),
        }
    }

    async fn subscribe(&self, request: SubscribeRequest) -> Result<Events, Status> {
        let SubscribeRequest { topic, key, token, index, datacenter, peer_name, subject } = request;
        let connect = match Topic::try_from(topic) {
            Ok(Topic::ServiceHealth) => false,
            Ok(Topic::ServiceHealthConnect) => true,
            Ok(Topic::Unknown) | Err(_) => {
                return Err(Status::invalid_argument("a known Topic is required"));
            }
            Ok(topic) => return Err(Status::unimplemented(format!("topic {topic:?} is not served"))),
        };
        let named = match subject {
            Some(messages::Subject::Named(named)) => named,
            Some(messages::Subject::Wildcard(true)) => {
                return Err(Status::invalid_argument("service health has no wildcard subscriptions"));
            }
            _ => NamedSubject { key, peer_name },
        };
        if named.key.is_empty() {
            return Err(Status::invalid_argument("either WildcardSubject or NamedSubject.Key is required"));
        }
        tracing::trace!(target: "agent.server.subscribe", key = %named.key, index, "new subscription");
        let subject = Subject { connect, service: named.key, peer: named.peer_name, datacenter, token };
        self.feeds.subscribe(subject, index).await
    }
}

/// Returns the response for a call that exceeds the port's stream limit.
fn too_many_streams() -> hyper::Response<Body> {
    Status::resource_exhausted("too many streams on this port").into_http()
}

/// A connection's number of open streams, and its share of the port's stream budget.
type StreamSlots = Arc<Mutex<(usize, Share)>>;

/// Guard that counts one open stream.
struct StreamSlot(StreamSlots);

impl StreamSlot {
    fn take(slots: &StreamSlots) -> Option<StreamSlot> {
        let (open, share) = &mut *slots.lock();
        share.resize(*open + 1).then(|| {
            *open += 1;
            StreamSlot(slots.clone())
        })
    }
}

impl Drop for StreamSlot {
    fn drop(&mut self) {
        let (open, share) = &mut *self.0.lock();
        *open -= 1;
        share.resize(*open);
    }
}

/// Adapts `Subscribe` to tonic's server streaming service.
struct Subscription(Arc<Streams>, Option<StreamSlot>);

impl tonic::server::ServerStreamingService<Bytes> for Subscription {
    type Response = Bytes;
    type ResponseStream = Events;
    type Future = BoxFuture<'static, Result<Response<Events>, Status>>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        let (streams, slot) = (self.0.clone(), self.1.take());
        Box::pin(async move {
            let request = ValueLimit::DEFAULT.decode(request.get_ref())?;
            let events = streams.subscribe(request).await?;
            let held = events.map(move |event| {
                let _ = &slot;
                event
            });
            Ok(Response::new(held.boxed()))
        })
    }
}

/// Pass-through codec: events are encoded once for all subscribers, and unary calls decode their
/// own requests.
struct PlainCodec;

impl Codec for PlainCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = PlainCodec;
    type Decoder = PlainCodec;

    fn encoder(&mut self) -> PlainCodec {
        PlainCodec
    }

    fn decoder(&mut self) -> PlainCodec {
        PlainCodec
    }
}

impl Encoder for PlainCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        bytes::BufMut::put(into, message);
        Ok(())
    }
}

impl Decoder for PlainCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}
