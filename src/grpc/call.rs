//! Shared plumbing for unary and server-streaming calls: tokens, authorization and error mapping.

use crate::codec::Messages;
use crate::services::{ResponseFuture, ServiceContext};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt};
use hyper::Request;
use hyper::body::Incoming;
use prost::Message;
use std::marker::PhantomData;
use tonic::{Response, Status};
use tribune_acl::{Access, Authorizer, Resource};
use tribune_agent::Agent;
use tribune_dns::AgentSource;
use tribune_rpc::grpc_limits::{MAX_REQUEST_BYTES, ValueLimit, read_request, status_message};
use tribune_server::Endpoint;
use tribune_types::Error;
use tribune_types::error::ErrorKind;

/// The metadata key that carries the ACL token.
pub const TOKEN: &str = "x-consul-token";

/// Returns the request's ACL token, or an empty string if it has none.
pub fn token<T>(request: &tonic::Request<T>) -> String {
    request.metadata().get(TOKEN).and_then(|token| token.to_str().ok()).unwrap_or_default().to_owned()
}

/// Converts an error to a gRPC status.
pub fn status(error: &Error) -> Status {
    let message = status_message(&error.message);
    match error.kind {
        Some(ErrorKind::PermissionDenied) => Status::permission_denied(message),
        Some(kind) if kind.is_denial() => Status::unauthenticated(format!("unauthenticated: {message}")),
        Some(ErrorKind::BadRequest) => Status::invalid_argument(message),
        Some(kind) if kind.is_retryable() || kind.is_retryable_elsewhere() || kind == ErrorKind::Unavailable => {
            Status::unavailable(message)
        }
        _ => Status::internal(message),
    }
}

/// Requires `service:write` on at least one service.
pub async fn require_service_write(agent: &Agent, token: &str) -> Result<(), Error> {
    agent.resolve(token).await?.check_any(Resource::Service, Access::Write)
}

/// Waits until a token is deleted, expires or fails `is_allowed`, and returns the status that ends
/// its stream.
pub async fn revoked(agent: &Agent, token: &str, is_allowed: impl Fn(&Authorizer) -> bool) -> Status {
    agent.wait_until_denied(token, |authorizer| !is_allowed(authorizer)).await;
    Status::permission_denied("Permission denied: the token may no longer write the service")
}

/// Returns whether a token has `service:write` on at least one service.
pub fn writes_some_service(authorizer: &Authorizer) -> bool {
    authorizer.allows_any(Resource::Service, Access::Write)
}

/// A decoded request with the caller's token and the agent that serves it.
pub struct Call<In> {
    /// The agent that serves the call.
    pub agent: Agent,
    /// The data source for DNS queries.
    pub dns: AgentSource,
    /// The caller's ACL token.
    pub token: String,
    /// The request message.
    pub message: In,
}

impl<In> Call<In> {
    /// Makes an RPC through the agent and converts its error to a gRPC status.
    pub async fn rpc<M: Endpoint>(&self, args: M::Args) -> Result<M::Reply, Status> {
        self.agent.call::<M>(args).await.map_err(|error| status(&error))
    }

    /// Requires the caller to have `service:write` on at least one service.
    pub async fn require_service_write(&self) -> Result<(), Status> {
        require_service_write(&self.agent, &self.token).await.map_err(|error| status(&error))
    }
}

/// The response stream of a server-streaming call.
pub type Replies<Out> = BoxStream<'static, Result<Out, Status>>;

/// Adapts a handler function to tonic's service traits.
struct Handler<In, Out, F> {
    context: ServiceContext,
    handle: fn(Call<In>) -> F,
    types: PhantomData<fn() -> Out>,
}

impl<In, Out, F> Handler<In, Out, F> {
    fn call(&self, request: tonic::Request<In>) -> F {
        let ServiceContext { agent, dns } = self.context.clone();
        (self.handle)(Call { agent, dns, token: token(&request), message: request.into_inner() })
    }
}

impl<In, Out, F> tonic::server::UnaryService<In> for Handler<In, Out, F>
where
    F: Future<Output = Result<Out, Status>> + Send + 'static,
{
    type Response = Out;
    type Future = BoxFuture<'static, Result<Response<Out>, Status>>;

    fn call(&mut self, request: tonic::Request<In>) -> Self::Future {
        let response = Handler::call(self, request);
        Box::pin(async move { response.await.map(Response::new) })
    }
}

impl<In, Out: Send + 'static, F> tonic::server::ServerStreamingService<In> for Handler<In, Out, F>
where
    F: Future<Output = Result<Replies<Out>, Status>> + Send + 'static,
{
    type Response = Out;
    type ResponseStream = Replies<Out>;
    type Future = BoxFuture<'static, Result<Response<Replies<Out>>, Status>>;

    fn call(&mut self, request: tonic::Request<In>) -> Self::Future {
        let (agent, token) = (self.context.agent.clone(), token(&request));
        let replies = Handler::call(self, request);
        Box::pin(async move {
            require_service_write(&agent, &token).await.map_err(|error| status(&error))?;
            let end = Box::pin(async move { revoked(&agent, &token, writes_some_service).await });
            let replies = stream::unfold(Some((replies.await?, end)), |open| async move {
                let (mut replies, mut end) = open?;
                tokio::select! {
                    biased;
                    status = &mut end => Some((Err(status), None)),
                    reply = replies.next() => Some((reply?, Some((replies, end)))),
                }
            });
            Ok(Response::new(replies.boxed()))
        })
    }
}

fn server<Out: Message + 'static, In: Message + Default + 'static>() -> tonic::server::Grpc<Messages<Out, In>> {
    tonic::server::Grpc::new(Messages::new(ValueLimit::DEFAULT)).max_decoding_message_size(MAX_REQUEST_BYTES)
}

/// Serves a unary call.
pub fn unary<In, Out, F>(
    context: ServiceContext,
    request: Request<Incoming>,
    handle: fn(Call<In>) -> F,
) -> ResponseFuture
where
    In: Message + Default + 'static,
    Out: Message + 'static,
    F: Future<Output = Result<Out, Status>> + Send + 'static,
{
    let handler = Handler { context, handle, types: PhantomData };
    Box::pin(async move {
        match read_request(request, MAX_REQUEST_BYTES).await {
            Ok(request) => server().unary(handler, request).await,
            Err(status) => status.into_http(),
        }
    })
}

/// Serves a server-streaming call. It requires `service:write` on some service, and ends when the
/// token loses that.
pub fn streaming<In, Out, F>(
    context: ServiceContext,
    request: Request<Incoming>,
    handle: fn(Call<In>) -> F,
) -> ResponseFuture
where
    In: Message + Default + 'static,
    Out: Message + 'static,
    F: Future<Output = Result<Replies<Out>, Status>> + Send + 'static,
{
    let handler = Handler { context, handle, types: PhantomData };
    Box::pin(async move {
        match read_request(request, MAX_REQUEST_BYTES).await {
            Ok(request) => server().server_streaming(handler, request).await,
            Err(status) => status.into_http(),
        }
    })
}
