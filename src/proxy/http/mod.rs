//! The HTTP proxy: serves a client connection, authorizes and routes its requests, and re-evaluates
//! them when rules change.

pub mod attempt;
pub mod body;
mod canonical;
pub mod exchange;
pub mod hash;
pub mod heads;
pub mod pool;
pub mod reply;
mod upgrade;

use crate::connection::{Downstream, report_denied};
use crate::error::ForwardError;
use crate::http::attempt::UpstreamRequest;
use crate::http::body::Source;
use crate::http::exchange::{Exchange, ResponseLog};
use crate::http::reply::{ResponseBody, UpstreamBody};
use crate::jwt_authn::JwtResults;
use crate::normalize::RejectReason;
use crate::policy::{Phase, Policy, Route, Split};
use crate::stream::Stream;
use hyper::body::Incoming;
use hyper::header::{HeaderValue, LOCATION, SET_COOKIE, WWW_AUTHENTICATE};
use hyper::http::request::Parts;
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use parking_lot::Mutex;
use std::borrow::Cow;
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout_at};
use tribune_mesh::proxy_state::Protocol;
use tribune_telemetry::limits;

/// Maximum size of a request head.
const MAX_HEAD_BYTES: usize = 64 << 10;

/// The timeout for the first request, as a multiple of the handshake timeout.
const FIRST_REQUEST_TIMEOUT_FACTOR: u32 = 6;

/// Timeout for the next HTTP/1.1 request head, measured from the end of the previous response.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum number of concurrent streams on an HTTP/2 connection.
const MAX_STREAMS: u32 = 250;

/// HTTP/2 flow control windows for a stream and for the connection.
const WINDOW_BYTES: (u32, u32) = (256 << 10, 1 << 20);

/// Returns the HTTP server configuration.
pub fn server() -> Builder<TokioExecutor> {
    let mut server = Builder::new(TokioExecutor::new());
    server.http1().timer(TokioTimer::new()).header_read_timeout(HEADER_READ_TIMEOUT).max_buf_size(MAX_HEAD_BYTES);
    server
        .http2()
        .timer(TokioTimer::new())
        .max_header_list_size(MAX_HEAD_BYTES as u32)
        .max_concurrent_streams(MAX_STREAMS)
        .initial_stream_window_size(WINDOW_BYTES.0)
        .initial_connection_window_size(WINDOW_BYTES.1)
        .keep_alive_interval(Duration::from_secs(60))
        .keep_alive_timeout(Duration::from_secs(20));
    server
}

/// A client's HTTP connection.
struct Client {
    downstream: Downstream,
    /// Value of the `x-forwarded-client-cert` header for its requests.
    xfcc: Option<HeaderValue>,
    in_flight: Mutex<Vec<Weak<Exchange>>>,
    /// Whether any request has arrived.
    has_received_request: AtomicBool,
}

/// Serves a connection until it ends, its listener closes, or the rules deny all of its caller's
/// requests.
pub async fn serve(downstream: Downstream, stream: Stream) {
    let (shared, mut updates) = (downstream.shared.clone(), downstream.state.clone());
    let client = Arc::new(Client {
        xfcc: xfcc_value(&downstream),
        downstream,
        in_flight: Mutex::default(),
        has_received_request: AtomicBool::new(false),
    });
    let handler = client.clone();
    let service = service_fn(move |request| {
        let client = handler.clone();
        async move { Ok::<_, Infallible>(handle_request(&client, request).await) }
    });
    let connection = shared.http.serve_connection_with_upgrades(TokioIo::new(stream), service);
    let first_request_timeout = sleep(updates.borrow().policy.config.handshake_timeout * FIRST_REQUEST_TIMEOUT_FACTOR);
    tokio::pin!(connection, first_request_timeout);
    let mut is_new = true;
    loop {
        tokio::select! {
            ended = connection.as_mut() => return record_close(ended),
            // hyper starts no timer until the first bytes reveal the HTTP version.
            () = first_request_timeout.as_mut(), if is_new => {
                is_new = false;
                if !client.has_received_request.load(Ordering::Relaxed) {
                    return;
                }
            }
            changed = updates.changed() => {
                let state = updates.borrow_and_update().clone();
                if changed.is_err() || state.phase == Phase::Closed || !client.reauthorize(&state.policy) {
                    return;
                }
                if state.phase == Phase::Draining {
                    connection.as_mut().graceful_shutdown();
                }
            }
        }
    }
}

/// Counts requests rejected for oversized headers. Other connection errors are ignored.
fn record_close(ended: Result<(), Box<dyn std::error::Error + Send + Sync>>) {
    let too_large = |error: &hyper::Error| error.is_parse_too_large();
    if ended.is_err_and(|error| error.downcast_ref::<hyper::Error>().is_some_and(too_large)) {
        limits::PROXY_HEADERS.exceeded();
    }
}

/// Builds the `x-forwarded-client-cert` value in Envoy's format.
fn xfcc_value(downstream: &Downstream) -> Option<HeaderValue> {
    let caller = downstream.caller.as_ref()?;
    let own = downstream.credentials().map(|own| own.id.uri()).unwrap_or_default();
    HeaderValue::from_str(&format!("By={own};Hash={};URI={}", caller.fingerprint, caller.id.uri())).ok()
}

impl Client {
    /// Applies new rules to the requests in flight. Returns `false` if no request from this caller
    /// can be allowed any more.
    fn reauthorize(&self, policy: &Policy) -> bool {
        let (Some(authorizer), Some(caller)) = (&policy.authorizer, &self.downstream.caller) else { return true };
        let decision = authorizer.any_request(&caller.id);
        if !decision.allowed {
            report_denied(&self.downstream, decision.rule, "connection closed");
            return false;
        }
        if authorizer.has_l7_rules(&caller.id) {
            let open = self.in_flight.lock();
            let exchanges = open.iter().filter_map(Weak::upgrade);
            // A request that is still in JWT verification checks the new rules itself afterwards.
            let is_denied = |exchange: &Arc<Exchange>| {
                let jwts = exchange.jwts.get();
                jwts.is_some_and(|jwts| !authorizer.request(&caller.id, &exchange.head, jwts).allowed)
            };
            exchanges.filter(is_denied).for_each(|exchange| exchange.cancellation.cancel());
        }
        true
    }

    /// Starts a request. On mTLS connections it is tracked, so that a rule change can cancel it.
    fn begin(&self, head: Parts) -> Arc<Exchange> {
        self.has_received_request.store(true, Ordering::Relaxed);
        let exchange = Arc::new(Exchange {
            head,
            jwts: OnceLock::new(),
            cancellation: exchange::Cancellation::default(),
            started: Instant::now(),
            proxy: self.downstream.shared.name.clone(),
            listener: self.downstream.listener.clone(),
            caller: self.downstream.name.clone(),
            access_log: self.downstream.state.borrow().policy.access_log,
        });
        if self.downstream.caller.is_some() {
            let mut open = self.in_flight.lock();
            open.retain(|exchange| exchange.strong_count() > 0);
            open.push(Arc::downgrade(&exchange));
        }
        exchange
    }
}

async fn handle_request(client: &Arc<Client>, mut request: Request<Incoming>) -> Response<ResponseBody> {
    let upgrade = Some(hyper::upgrade::on(&mut request));
    let (mut head, body) = request.into_parts();
    let normalizer = client.downstream.state.borrow().policy.normalizer;
    let normalized =
        canonical::canonicalize(&mut head, normalizer.from_mesh).and_then(|()| normalizer.normalize(&mut head));
    if let Some(xfcc) = client.xfcc.as_ref().filter(|_| !normalizer.sanitize_xfcc) {
        head.headers.insert(heads::XFCC, xfcc.clone());
    }
    // Register the request before reading the rules, so that a concurrent rule change finds it.
    let exchange = client.begin(head);
    let reject = |status: StatusCode, reason: &str| {
        exchange.record_local_reply(status, &reason);
        reply::local(&exchange.head, status, reason)
    };
    if let Err(RejectReason { status, reason }) = normalized {
        let mut response = reject(status, reason);
        let path = exchange.head.uri.path_and_query().filter(|_| status.is_redirection());
        if let Some(Ok(path)) = path.map(|path| HeaderValue::from_str(&same_host_location(path.as_str()))) {
            response.headers_mut().insert(LOCATION, path);
        }
        return response;
    }
    let jwt_policy = client.downstream.state.borrow().policy.clone();
    let verified = if jwt_policy.jwt_authenticator.is_empty() {
        JwtResults::default()
    } else {
        jwt_policy.jwt_authenticator.verify(&exchange.head).await
    };
    let jwts = exchange.jwts.get_or_init(|| verified);
    let policy = client.downstream.state.borrow().policy.clone();
    if let (Some(authorizer), Some(caller)) = (&policy.authorizer, &client.downstream.caller) {
        let decision = authorizer.request(&caller.id, &exchange.head, jwts);
        if !decision.allowed {
            report_denied(&client.downstream, decision.rule, "request refused");
            if decision.lacks_token {
                let mut response =
                    reject(StatusCode::UNAUTHORIZED, &format!("No valid token: {}", jwts.failure_reason()));
                response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
                return response;
            }
            return reject(StatusCode::FORBIDDEN, &format!("Denied by intention: {}", decision.rule));
        }
    }
    let Some(route) = policy.route(&exchange.head) else {
        return reject(StatusCode::NOT_FOUND, "No matching route");
    };
    match exchange.cancellation.guard(forward(client, route, &exchange, body, upgrade)).await {
        Some(Ok(response)) => response,
        Some(Err(error)) => reject(error.status(), &error.to_string()),
        None => reject(StatusCode::FORBIDDEN, "Denied by intention"),
    }
}

/// Makes a path safe for `Location`. Browsers treat a leading pair of slashes or backslashes as the
/// start of a host name.
fn same_host_location(path: &str) -> Cow<'_, str> {
    let is_host = path.get(1..).is_some_and(|rest| rest.starts_with(['/', '\\']));
    if is_host { format!("/.{path}").into() } else { path.into() }
}

/// Forwards a request upstream and returns the response.
async fn forward(
    client: &Arc<Client>,
    route: &Route,
    exchange: &Arc<Exchange>,
    body: Incoming,
    upgrade: Option<OnUpgrade>,
) -> Result<Response<ResponseBody>, ForwardError> {
    let head = &exchange.head;
    let (Split { headers: split, .. }, cluster) =
        route.split().and_then(|split| Some((split, split.cluster.as_ref()?))).ok_or(ForwardError::NoUpstream)?;
    let view = cluster.view();
    let permit = cluster.try_acquire(|cluster| &cluster.requests, view.config.limits.requests);
    let permit = permit.ok_or_else(|| ForwardError::TooManyRequests { cluster: cluster.name.clone() })?;
    let mut headers = head.headers.clone();
    exchange.jwts.get().into_iter().for_each(|jwts| jwts.apply(&mut headers));
    split.request.apply(&mut headers);
    route.headers.request.apply(&mut headers);
    let is_upgrade = heads::upgrades_to(&head.headers, heads::WEBSOCKET);
    let uses_http2 = matches!(view.config.protocol, Protocol::Http2 | Protocol::Grpc);
    let random = || client.downstream.shared.rng.random(u64::MAX);
    let (hash, cookie) = hash::request_hash(&view.config.balance, head, client.downstream.address, random);
    let credentials = client.downstream.shared.credentials.load_full();
    let rewrite = route.config.rewrite.as_ref().zip(route.matcher.matched_len());
    let upstream_request = UpstreamRequest {
        cluster,
        view: &view,
        credentials: credentials.as_deref(),
        head,
        path: rewrite.and_then(|(with, matched)| heads::rewrite_path(&head.uri, matched, with)),
        headers,
        rewrite_host: route.config.rewrite_host,
        http2: uses_http2 && !is_upgrade,
        hash,
        retry: &route.config.retry,
    };
    let deadline = route.config.timeout.map(|limit| tokio::time::Instant::now() + limit);
    let sending = upstream_request.run(Source::new(body, route.config.retry.attempts > 0));
    let (mut response, guard) = match deadline {
        None => sending.await?,
        Some(at) => match timeout_at(at, sending).await {
            Ok(result) => result?,
            Err(_) => return Err(ForwardError::Timeout { cluster: cluster.name.clone() }),
        },
    };
    let guard = guard.with_permit(permit);
    let status = response.status();
    let is_switching = status == StatusCode::SWITCHING_PROTOCOLS;
    if is_switching && !(is_upgrade && heads::upgrades_to(response.headers(), heads::WEBSOCKET)) {
        return Err(ForwardError::UnexpectedUpgrade { cluster: cluster.name.clone() });
    }
    let log = ResponseLog::new(exchange.clone(), cluster.clone(), status);
    if is_switching && let Some(upgrade) = upgrade {
        upgrade::start(client.downstream.clone(), upgrade, hyper::upgrade::on(&mut response), guard, log);
        return Ok(response.map(|_| ResponseBody::Local(bytes::Bytes::new())));
    }
    let (mut parts, body) = response.into_parts();
    heads::strip(&mut parts.headers);
    split.response.apply(&mut parts.headers);
    route.headers.response.apply(&mut parts.headers);
    if let Some(cookie) = cookie {
        parts.headers.append(SET_COOKIE, cookie);
    }
    let streaming = UpstreamBody::new(body, guard, log, deadline, route.config.idle_timeout);
    Ok(Response::from_parts(parts, ResponseBody::Upstream(Box::new(streaming))))
}
