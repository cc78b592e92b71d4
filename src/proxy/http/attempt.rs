//! Sends a request upstream: acquires a connection, fails over between instances, and retries with
//! backoff according to the route.

use crate::cluster::{Choice, Cluster, Permit, View};
use crate::credentials::Credentials;
use crate::dial;
use crate::error::{ConnectError, ForwardError};
use crate::http::body::{Outgoing, Source};
use crate::http::heads;
use crate::http::pool::Connection;
use crate::http::reply::RequestGuard;
use crate::instance::Instance;
use hyper::Response;
use hyper::body::Incoming;
use hyper::header::{HOST, HeaderMap, HeaderValue};
use hyper::http::request::Parts;
use hyper::http::uri::PathAndQuery;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tribune_mesh::proxy_state::{Address, Protocol, Retry, RetryOn};
use tribune_pacing::Backoff;
use tribune_telemetry::metrics;

/// Maximum number of instances tried for one connection.
const MAX_CONNECT_ATTEMPTS: usize = 4;

/// Maximum number of times that a request is resent because a pooled connection was closed while
/// idle.
const MAX_STALE_RETRIES: u32 = 8;

/// Backoff between retries of a request.
const RETRY_BACKOFF: Backoff = Backoff::exponential(Duration::from_millis(25), Duration::from_millis(400));

/// A request to be sent to a cluster.
pub struct UpstreamRequest<'a> {
    /// Destination cluster.
    pub cluster: &'a Arc<Cluster>,
    /// Snapshot of the cluster.
    pub view: &'a View,
    /// Credentials for mTLS.
    pub credentials: Option<&'a Credentials>,
    /// Head of the original request.
    pub head: &'a Parts,
    /// Rewritten path, if any.
    pub path: Option<PathAndQuery>,
    /// Headers to send.
    pub headers: HeaderMap,
    /// Rewrites `Host` to the instance's host name, if it has one.
    pub rewrite_host: bool,
    /// Whether to use HTTP/2.
    pub http2: bool,
    /// Hash for consistent hashing.
    pub hash: Option<u64>,
    /// Retry policy.
    pub retry: &'a Retry,
}

/// An upstream response and the resources that it holds.
pub type UpstreamResponse = (Response<Incoming>, RequestGuard);

/// The reason why an attempt produced no response.
enum AttemptError {
    /// No instance was reachable, and nothing was sent.
    Unreachable(Outgoing, ConnectError),
    /// The connection had been closed before anything was sent.
    Closed(Outgoing),
    /// The connection failed before the response arrived.
    Broken { error: hyper::Error, was_used: bool },
}

impl UpstreamRequest<'_> {
    /// Sends the request, retrying until there is a response to forward.
    ///
    /// # Errors
    /// Returns the last failure if no attempt produced a response.
    pub async fn run(&self, mut body: Source) -> Result<UpstreamResponse, ForwardError> {
        let (mut tried, mut stale_retries, mut attempt) = (Vec::new(), 0, 0);
        let idempotent = self.head.method.is_idempotent();
        let mut last_response = None;
        loop {
            let Some(outgoing) = body.take() else {
                // The body was too large to buffer, so return the last response.
                return last_response.ok_or(ForwardError::BodyTooLarge);
            };
            let may_repeat = attempt < self.retry.attempts;
            let error = match self.attempt(outgoing, &mut tried).await {
                Ok(received) if may_repeat && self.should_retry(&received.0) => {
                    tried.push(received.1.load_guard.instance().clone());
                    last_response = Some(received);
                    None
                }
                Ok(received) => return Ok(received),
                Err(AttemptError::Closed(outgoing)) if stale_retries < MAX_STALE_RETRIES => {
                    stale_retries += 1;
                    body.give_back(outgoing);
                    continue;
                }
                Err(AttemptError::Broken { was_used: true, .. })
                    if idempotent && stale_retries < MAX_STALE_RETRIES && body.can_repeat() =>
                {
                    stale_retries += 1;
                    continue;
                }
                Err(AttemptError::Closed(_)) => Some((RetryOn::ConnectFailure, ForwardError::ConnectionsClosed)),
                Err(AttemptError::Unreachable(outgoing, error)) => {
                    body.give_back(outgoing);
                    Some((RetryOn::ConnectFailure, ForwardError::Connect(error)))
                }
                Err(AttemptError::Broken { error, .. }) => Some((RetryOn::Reset, ForwardError::Reset(error))),
            };
            if let Some((reason, error)) = error {
                let is_retryable =
                    [reason, RetryOn::ServerError, RetryOn::GatewayError].iter().any(|on| self.retry.on.contains(on));
                if !may_repeat || !is_retryable {
                    return last_response.ok_or(error);
                }
            }
            metrics::counter_labels("proxy.upstream.retries", 1, &self.cluster.labels());
            sleep(RETRY_BACKOFF.delay(attempt)).await;
            attempt += 1;
        }
    }

    /// Returns whether the retry policy matches a response.
    fn should_retry(&self, response: &Response<Incoming>) -> bool {
        let status = response.status().as_u16();
        let grpc = response.headers().get("grpc-status").and_then(|status| status.to_str().ok()?.parse().ok());
        let is_match = |on: &RetryOn| match on {
            RetryOn::ServerError => status >= 500,
            RetryOn::GatewayError => (502..=504).contains(&status),
            RetryOn::Conflict => status == 409,
            RetryOn::Grpc(expected) => grpc == Some(*expected),
            RetryOn::Reset | RetryOn::ConnectFailure | RetryOn::RefusedStream => false,
        };
        self.retry.on.iter().any(is_match) || self.retry.statuses.contains(&status)
    }

    async fn attempt(&self, body: Outgoing, tried: &mut Vec<Arc<Instance>>) -> Result<UpstreamResponse, AttemptError> {
        let (mut connection, choice) = match self.connection(tried).await {
            Ok(found) => found,
            Err(error) => return Err(AttemptError::Unreachable(body, error)),
        };
        let target = &choice.tier.target.name;
        let mut headers = self.headers.clone();
        if let Address::Host(name, _) = &choice.load_guard.instance().address
            && self.rewrite_host
            && let Ok(name) = HeaderValue::from_str(name)
        {
            headers.insert(HOST, name);
        }
        let request = heads::request(self.head, self.path.as_ref(), headers, self.http2, target, body);
        let stream_guard = connection.occupy();
        match connection.send(request).await {
            Ok(response) => {
                self.cluster.record_result(self.view, &choice, !response.status().is_server_error());
                Ok((response, RequestGuard::new(connection, stream_guard, choice.load_guard)))
            }
            Err(mut error) => {
                if let Some(request) = error.take_message() {
                    return Err(AttemptError::Closed(request.into_body()));
                }
                let was_used = connection.is_used;
                if !was_used {
                    self.cluster.record_result(self.view, &choice, false);
                    tried.push(choice.load_guard.instance().clone());
                }
                Err(AttemptError::Broken { error: error.into_error(), was_used })
            }
        }
    }

    /// Returns a pooled or new connection, trying other instances if one is unreachable.
    async fn connection(&self, tried: &mut Vec<Arc<Instance>>) -> Result<(Connection, Choice), ConnectError> {
        let mut failure = None;
        // If every instance has been tried, start over.
        if !tried.is_empty() && self.cluster.choose(self.view, self.hash, tried).is_none() {
            tried.clear();
        }
        for _ in 0..MAX_CONNECT_ATTEMPTS {
            let Some(choice) = self.cluster.choose(self.view, self.hash, tried) else { break };
            match self.connect(&choice).await {
                Ok(connection) => return Ok((connection, choice)),
                Err(error) => {
                    tried.push(choice.load_guard.instance().clone());
                    failure = Some(error);
                }
            }
        }
        Err(failure.unwrap_or_else(|| ConnectError::NoHealthyInstance { cluster: self.cluster.name.clone() }))
    }

    async fn connect(&self, choice: &Choice) -> Result<Connection, ConnectError> {
        let pool = &choice.load_guard.instance().pool;
        let credentials = self.credentials.filter(|_| choice.tier.peer.is_some());
        let generation = credentials.map_or(0, |credentials| credentials.generation);
        let limits = &self.view.config.limits;
        let take = || pool.take(self.http2, generation);
        if let Some(connection) = take() {
            return Ok(connection);
        }
        // Concurrent HTTP/2 requests wait for the first one to connect and then share its
        // connection.
        let _dial_guard = if self.http2 { Some(pool.dial_lock.lock().await) } else { None };
        if self.http2
            && let Some(connection) = take()
        {
            return Ok(connection);
        }
        let permit = match self.cluster.try_acquire(|cluster| &cluster.connections, limits.connections) {
            Some(permit) => permit,
            None => match self.wait_for_capacity(&take).await? {
                Capacity::Connection(connection) => return Ok(connection),
                Capacity::Permit(permit) => permit,
            },
        };
        let protocol = if self.http2 { Protocol::Http2 } else { Protocol::Http };
        let stream = dial::connect_instance(self.cluster, self.view, credentials, choice, protocol).await?;
        let connection = Connection::new(stream, self.http2, generation, Some(permit)).await?;
        match connection.share() {
            Some(shared) => {
                pool.put(&mut Some(connection));
                Ok(shared)
            }
            None => Ok(connection),
        }
    }

    /// Waits for an idle connection or for a permit to open a new one.
    async fn wait_for_capacity(&self, take: &impl Fn() -> Option<Connection>) -> Result<Capacity, ConnectError> {
        let limits = &self.view.config.limits;
        let waiting =
            self.cluster.try_acquire(|cluster| &cluster.pending, limits.pending.or(Some(DEFAULT_MAX_PENDING)));
        let _waiting = waiting.ok_or(ConnectError::TooManyPending)?;
        let freed = async {
            loop {
                self.cluster.freed.notified().await;
                if let Some(connection) = take() {
                    return Capacity::Connection(connection);
                }
                if let Some(permit) = self.cluster.try_acquire(|cluster| &cluster.connections, limits.connections) {
                    return Capacity::Permit(permit);
                }
            }
        };
        timeout(self.view.config.connect_timeout, freed).await.map_err(|_| ConnectError::PoolTimeout)
    }
}

/// The resource that became available to a waiting request.
enum Capacity {
    Connection(Connection),
    Permit(Permit),
}

/// Default limit for requests waiting for a connection.
const DEFAULT_MAX_PENDING: usize = 1024;
