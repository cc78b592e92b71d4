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

use crate::connection::{Visit, denied};
use crate::http::attempt::Job;
use crate::http::body::Source;
use crate::http::exchange::{Exchange, Log};
use crate::http::reply::{Answer, Passing};
use crate::policy::{Phase, Policy, Route, Split};
use crate::reading::Objection;
use crate::stream::Stream;
use crate::tokens::Shown;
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
const HEAD: usize = 64 << 10;

/// The timeout for the first request, as a multiple of the handshake timeout.
const FIRST: u32 = 6;

/// Timeout for the next HTTP/1.1 request head, measured from the end of the previous response.
const NEXT: Duration = Duration::from_secs(60);

/// Maximum number of concurrent streams on an HTTP/2 connection.
const STREAMS: u32 = 250;

/// HTTP/2 flow control windows for a stream and for the connection.
const WINDOWS: (u32, u32) = (256 << 10, 1 << 20);

/// Returns the HTTP server configuration.
pub fn server() -> Builder<TokioExecutor> {
    let mut server = Builder::new(TokioExecutor::new());
    server.http1().timer(TokioTimer::new()).header_read_timeout(NEXT).max_buf_size(HEAD);
    server
        .http2()
        .timer(TokioTimer::new())
        .max_header_list_size(HEAD as u32)
        .max_concurrent_streams(STREAMS)
        .initial_stream_window_size(WINDOWS.0)
        .initial_connection_window_size(WINDOWS.1)
        .keep_alive_interval(Duration::from_secs(60))
        .keep_alive_timeout(Duration::from_secs(20));
    server
}

/// A client's HTTP connection.
struct Client {
    visit: Visit,
    /// Value of the `x-forwarded-client-cert` header for its requests.
    card: Option<HeaderValue>,
    open: Mutex<Vec<Weak<Exchange>>>,
    /// Whether any request has arrived.
    asked: AtomicBool,
}

/// Serves a connection until it ends, its listener closes, or the rules deny all of its caller's
/// requests.
pub async fn serve(visit: Visit, stream: Stream) {
    let (shared, mut now) = (visit.shared.clone(), visit.now.clone());
    let client = Arc::new(Client { card: card(&visit), visit, open: Mutex::default(), asked: AtomicBool::new(false) });
    let handler = client.clone();
    let service = service_fn(move |request| {
        let client = handler.clone();
        async move { Ok::<_, Infallible>(answer(&client, request).await) }
    });
    let connection = shared.http.serve_connection_with_upgrades(TokioIo::new(stream), service);
    let silence = sleep(now.borrow().policy.config.handshake_timeout * FIRST);
    tokio::pin!(connection, silence);
    let mut is_new = true;
    loop {
        tokio::select! {
            ended = connection.as_mut() => return note(ended),
            // hyper starts no timer until the first bytes reveal the HTTP version.
            () = silence.as_mut(), if is_new => {
                is_new = false;
                if !client.asked.load(Ordering::Relaxed) {
                    return;
                }
            }
            changed = now.changed() => {
                let state = now.borrow_and_update().clone();
                if changed.is_err() || state.phase == Phase::Closed || !client.hold(&state.policy) {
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
fn note(ended: Result<(), Box<dyn std::error::Error + Send + Sync>>) {
    let too_large = |error: &hyper::Error| error.is_parse_too_large();
    if ended.is_err_and(|error| error.downcast_ref::<hyper::Error>().is_some_and(too_large)) {
        limits::PROXY_HEADERS.exceeded();
    }
}

/// Builds the `x-forwarded-client-cert` value in Envoy's format.
fn card(visit: &Visit) -> Option<HeaderValue> {
    let caller = visit.caller.as_ref()?;
    let own = visit.credentials().map(|own| own.id.uri()).unwrap_or_default();
    HeaderValue::from_str(&format!("By={own};Hash={};URI={}", caller.fingerprint, caller.id.uri())).ok()
}

impl Client {
    /// Applies new rules to the requests in flight. Returns `false` if no request from this caller
    /// can be allowed any more.
    fn hold(&self, policy: &Policy) -> bool {
        let (Some(gate), Some(caller)) = (&policy.gate, &self.visit.caller) else { return true };
        let decision = gate.any_request(&caller.id);
        if !decision.allowed {
            denied(&self.visit, decision.rule, "connection closed");
            return false;
        }
        if gate.looks_at_requests(&caller.id) {
            let open = self.open.lock();
            let exchanges = open.iter().filter_map(Weak::upgrade);
            // A request that is still in JWT verification checks the new rules itself afterwards.
            let is_denied = |exchange: &Arc<Exchange>| {
                let shown = exchange.shown.get();
                shown.is_some_and(|shown| !gate.request(&caller.id, &exchange.head, shown).allowed)
            };
            exchanges.filter(is_denied).for_each(|exchange| exchange.cut.make());
        }
        true
    }

    /// Starts a request. On mTLS connections it is tracked, so that a rule change can cancel it.
    fn begin(&self, head: Parts) -> Arc<Exchange> {
        self.asked.store(true, Ordering::Relaxed);
        let exchange = Arc::new(Exchange {
            head,
            shown: OnceLock::new(),
            cut: exchange::Cut::default(),
            started: Instant::now(),
            proxy: self.visit.shared.name.clone(),
            listener: self.visit.listener.clone(),
            caller: self.visit.name.clone(),
            access_log: self.visit.now.borrow().policy.access_log,
        });
        if self.visit.caller.is_some() {
            let mut open = self.open.lock();
            open.retain(|exchange| exchange.strong_count() > 0);
            open.push(Arc::downgrade(&exchange));
        }
        exchange
    }
}

async fn answer(client: &Arc<Client>, mut request: Request<Incoming>) -> Response<Answer> {
    let upgrade = Some(hyper::upgrade::on(&mut request));
    let (mut head, body) = request.into_parts();
    let reading = client.visit.now.borrow().policy.reading;
    let read = canonical::canonicalize(&mut head, reading.from_mesh).and_then(|()| reading.read(&mut head));
    if let Some(card) = client.card.as_ref().filter(|_| !reading.hides_callers) {
        head.headers.insert(heads::CALLER, card.clone());
    }
    // Register the request before reading the rules, so that a concurrent rule change finds it.
    let exchange = client.begin(head);
    let refused = |status: StatusCode, why: &str| {
        exchange.answered(status, &why);
        reply::own(&exchange.head, status, why)
    };
    if let Err(Objection { status, why }) = read {
        let mut response = refused(status, why);
        let path = exchange.head.uri.path_and_query().filter(|_| status.is_redirection());
        if let Some(Ok(path)) = path.map(|path| HeaderValue::from_str(&on_this_host(path.as_str()))) {
            response.headers_mut().insert(LOCATION, path);
        }
        return response;
    }
    let tokens = client.visit.now.borrow().policy.clone();
    let looked = if tokens.tokens.is_empty() { Shown::default() } else { tokens.tokens.look(&exchange.head).await };
    let shown = exchange.shown.get_or_init(|| looked);
    let policy = client.visit.now.borrow().policy.clone();
    if let (Some(gate), Some(caller)) = (&policy.gate, &client.visit.caller) {
        let decision = gate.request(&caller.id, &exchange.head, shown);
        if !decision.allowed {
            denied(&client.visit, decision.rule, "request refused");
            if decision.lacks_token {
                let mut response = refused(StatusCode::UNAUTHORIZED, &format!("No valid token: {}", shown.why()));
                response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
                return response;
            }
            return refused(StatusCode::FORBIDDEN, &format!("Denied by intention: {}", decision.rule));
        }
    }
    let Some(route) = policy.route(&exchange.head) else {
        return refused(StatusCode::NOT_FOUND, "No matching route");
    };
    match exchange.cut.guard(forward(client, route, &exchange, body, upgrade)).await {
        Some(Ok(response)) => response,
        Some(Err((status, why))) => refused(status, &why),
        None => refused(StatusCode::FORBIDDEN, "Denied by intention"),
    }
}

/// Makes a path safe for `Location`. Browsers treat a leading pair of slashes or backslashes as the
/// start of a host name.
fn on_this_host(path: &str) -> Cow<'_, str> {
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
) -> Result<Response<Answer>, (StatusCode, String)> {
    let head = &exchange.head;
    let (Split { headers: split, .. }, cluster) = route
        .split()
        .and_then(|split| Some((split, split.cluster.as_ref()?)))
        .ok_or((StatusCode::SERVICE_UNAVAILABLE, "The route has no upstream".to_owned()))?;
    let view = cluster.view();
    let place = cluster.enter(|cluster| &cluster.requests, view.config.limits.requests);
    let place = place.ok_or((StatusCode::SERVICE_UNAVAILABLE, format!("{} has too many requests", cluster.name)))?;
    let mut headers = head.headers.clone();
    exchange.shown.get().into_iter().for_each(|shown| shown.apply(&mut headers));
    split.request.apply(&mut headers);
    route.headers.request.apply(&mut headers);
    let is_upgrade = heads::upgrades_to(&head.headers, heads::WEBSOCKET);
    let speaks_http2 = matches!(view.config.protocol, Protocol::Http2 | Protocol::Grpc);
    let random = || client.visit.shared.chance.random(u64::MAX);
    let (hash, cookie) = hash::of(&view.config.balance, head, client.visit.address, random);
    let credentials = client.visit.shared.credentials.load_full();
    let rewrite = route.config.rewrite.as_ref().zip(route.matcher.matched());
    let job = Job {
        cluster,
        view: &view,
        credentials: credentials.as_deref(),
        head,
        path: rewrite.and_then(|(with, matched)| heads::rewritten(&head.uri, matched, with)),
        headers,
        rewrite_host: route.config.rewrite_host,
        http2: speaks_http2 && !is_upgrade,
        hash,
        retry: &route.config.retry,
    };
    let deadline = route.config.timeout.map(|limit| tokio::time::Instant::now() + limit);
    let sending = job.run(Source::new(body, route.config.retry.attempts > 0));
    let (mut response, held) = match deadline {
        None => sending.await?,
        Some(at) => match timeout_at(at, sending).await {
            Ok(answered) => answered?,
            Err(_) => return Err((StatusCode::GATEWAY_TIMEOUT, format!("Timed out waiting for a response from {}", cluster.name))),
        },
    };
    let held = held.at(place);
    let status = response.status();
    let is_switching = status == StatusCode::SWITCHING_PROTOCOLS;
    if is_switching && !(is_upgrade && heads::upgrades_to(response.headers(), heads::WEBSOCKET)) {
        return Err((
            StatusCode::BAD_GATEWAY,
            format!("{} switched to a protocol that was not requested", cluster.name),
        ));
    }
    let log = Log::new(exchange.clone(), cluster.clone(), status);
    if is_switching && let Some(upgrade) = upgrade {
        upgrade::start(client.visit.clone(), upgrade, hyper::upgrade::on(&mut response), held, log);
        return Ok(response.map(|_| Answer::Own(bytes::Bytes::new())));
    }
    let (mut parts, body) = response.into_parts();
    heads::strip(&mut parts.headers);
    split.response.apply(&mut parts.headers);
    route.headers.response.apply(&mut parts.headers);
    if let Some(cookie) = cookie {
        parts.headers.append(SET_COOKIE, cookie);
    }
    let passing = Passing::new(body, held, log, deadline, route.config.idle_timeout);
    Ok(Response::from_parts(parts, Answer::Passing(Box::new(passing))))
}
