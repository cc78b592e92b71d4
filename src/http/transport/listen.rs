//! Accepts connections over TCP, TLS and Unix sockets for HTTP/1.1 and HTTP/2, with per-client
//! connection limits, slow-client timeouts and graceful shutdown (`spec/http-api.md` 1.1, 1.16).

use crate::transport::clients::{Client, Clients, ConnectionSlot, Origin};
use crate::transport::connection::{Phase, Protocols, serve as serve_connection};
use crate::transport::timeouts::{ConnectionTimeouts, RequestTracker, TimeoutStream};
use crate::{Settings, api};
use axum::Router;
use futures::FutureExt;
use hyper::server::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;
use tribune_agent::Agent;
use tribune_agent::net::listener::{Socket, Stream};
use tribune_telemetry::limits;
use tribune_telemetry::metrics::Counter;
use tribune_tls::go_errors::{error_message, tls_error};
use tribune_types::Result as Outcome;

/// The header size limit if `max_header_bytes` is 0.
const DEFAULT_HEADER_BYTES: u32 = 1 << 20;

/// Lower bound for the header size limit, which is also the read buffer limit.
const MIN_HEADER_BYTES: u32 = 8 << 10;

/// Maximum concurrent streams per HTTP/2 connection.
const MAX_STREAMS: u32 = 250;

/// HTTP/2 keepalive: the idle time before a PING, and the time allowed for its ack.
const PING_AFTER: Duration = Duration::from_secs(60);
const PING_TIMEOUT: Duration = Duration::from_secs(20);

/// How long in-flight requests may drain at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

const NO_CERTIFICATE: &str = "HTTPS has no certificate (tls.https.cert_file, tls.https.key_file) and rejects every \
    connection until one is loaded by a reload";

/// The raw response sent to a client with too many connections before closing.
const TOO_MANY: &str = "HTTP/1.1 429 Too Many Requests\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n\
    Your IP is issuing too many concurrent connections, please rate limit your calls\n";

static TLS_HANDSHAKE_FAILURES: Counter = Counter::new("http.tls.refused");

/// State shared by all connections.
struct ConnectionContext {
    agent: Agent,
    settings: Arc<Settings>,
    protocols: Protocols,
    api: Router,
    clients: Clients,
}

/// A listening socket and whether it serves TLS.
struct Listener {
    socket: Socket,
    tls: bool,
}

/// Binds all listeners, then serves them in the background.
pub async fn serve(agent: Agent, mut stop: watch::Receiver<bool>) -> Outcome<JoinHandle<()>> {
    let config = agent.config();
    let mut listeners = Vec::new();
    for (addresses, protocol) in [(&config.http_addrs, "http"), (&config.https_addrs, "https")] {
        for address in addresses {
            let socket = Socket::bind(address, addresses, &config.unix_sockets, protocol)?;
            listeners.push(Listener { socket, tls: protocol == "https" });
        }
    }
    if !config.https_addrs.is_empty() && agent.tls().https().tls.is_none() {
        tracing::warn!(target: "agent", "{NO_CERTIFICATE}");
    }
    let settings = Arc::new(Settings::new(&config));
    let protocols = protocols(config.http_config.max_header_bytes);
    let (api, clients) = (api::router(&settings), Clients::new());
    let context = Arc::new(ConnectionContext { agent, settings, protocols, api, clients });
    let (phase, phases) = watch::channel(Phase::Open);
    let (alive, mut finished) = mpsc::channel::<()>(1);
    for listener in listeners {
        tokio::spawn(accept(context.clone(), listener, phases.clone(), alive.clone()));
    }
    drop((alive, phases));
    Ok(tokio::spawn(async move {
        // A closed channel also means stop.
        let _ = stop.wait_for(|stop| *stop).await;
        phase.send_replace(Phase::Closing);
        if tokio::time::timeout(DRAIN_TIMEOUT, finished.recv()).await.is_err() {
            phase.send_replace(Phase::Closed);
            finished.recv().await;
        }
    }))
}

/// Returns hyper's settings for the given header size limit, where 0 selects the default.
pub(super) fn protocols(max_header_bytes: u32) -> Protocols {
    let limit = if max_header_bytes == 0 { DEFAULT_HEADER_BYTES } else { max_header_bytes };
    let limit = limit.max(MIN_HEADER_BYTES);
    // hyper's header timeout is off because the stream enforces its own. See the `timeouts` module.
    let mut http1 = http1::Builder::new();
    http1.timer(TokioTimer::new()).header_read_timeout(None).title_case_headers(true).max_buf_size(limit as usize);
    let mut http2 = http2::Builder::new(TokioExecutor::new());
    http2
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_AFTER)
        .keep_alive_timeout(PING_TIMEOUT)
        .max_concurrent_streams(MAX_STREAMS)
        .max_header_list_size(limit);
    Protocols { http1, http2 }
}

async fn accept(
    context: Arc<ConnectionContext>,
    listener: Listener,
    mut phase: watch::Receiver<Phase>,
    alive: mpsc::Sender<()>,
) {
    loop {
        let stream = tokio::select! {
            _ = phase.wait_for(|phase| *phase != Phase::Open) => return,
            stream = listener.socket.accept() => stream,
        };
        let (context, phase, alive, tls) = (context.clone(), phase.clone(), alive.clone(), listener.tls);
        match stream {
            Stream::Tcp(stream, client) => tokio::spawn(async move {
                tcp(context, stream, tls, client, phase).await;
                drop(alive);
            }),
            Stream::Unix(stream) => tokio::spawn(async move {
                match tls {
                    true => serve_tls(&context, stream, None, phase).await,
                    false => connection(&context, stream, None, phase).await,
                }
                drop(alive);
            }),
        };
    }
}

async fn tcp(
    context: Arc<ConnectionContext>,
    stream: TcpStream,
    tls: bool,
    client: SocketAddr,
    phase: watch::Receiver<Phase>,
) {
    let limit = context.agent.config().limits.http_max_conns_per_client;
    let Some(slot) = ConnectionSlot::take(&context.clients, client.ip(), limit) else {
        limits::HTTP_CONNECTIONS.exceeded();
        if tls {
            // Sending a 429 would cost the TLS handshake that the limit is meant to save.
            return;
        }
        let requests = Arc::new(RequestTracker::default());
        requests.leave_unread();
        let short = ConnectionTimeouts { idle: DRAIN_TIMEOUT, linger: DRAIN_TIMEOUT, ..ConnectionTimeouts::default() };
        let mut stream = TimeoutStream::new(stream, short, requests);
        // Wait for the request: many clients treat an earlier response as a broken connection and
        // hide it.
        let _ = stream.read(&mut [0; 1]).await;
        let _ = stream.write_all(TOO_MANY.as_bytes()).await;
        let _ = stream.shutdown().await;
        return;
    };
    let client = Some((client, slot.client.clone()));
    match tls {
        // Boxed so that TLS state does not enlarge the future of plaintext connections.
        true => Box::pin(serve_tls(&context, stream, client, phase)).await,
        false => connection(&context, stream, client, phase).await,
    }
}

/// Performs the TLS handshake with the current certificate, then serves the connection. Drops
/// clients that are too slow, do not speak TLS, or lack the certificate that mTLS requires.
async fn serve_tls<S>(
    context: &Arc<ConnectionContext>,
    stream: S,
    client: Option<(SocketAddr, Arc<Client>)>,
    mut phase: watch::Receiver<Phase>,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let Some(tls) = context.agent.tls().https().tls else { return };
    let handshake = match context.agent.config().limits.https_handshake_timeout.to_std() {
        Duration::ZERO => ConnectionTimeouts::default().idle,
        time => time,
    };
    let result = tokio::select! {
        _ = phase.wait_for(|phase| *phase != Phase::Open) => return,
        result = tokio::time::timeout(handshake, TlsAcceptor::from(tls).accept(stream)) => result,
    };
    let from = client.as_ref().map(|(client, _)| client.to_string()).unwrap_or_default();
    let error = match result {
        Ok(Ok(stream)) => return connection(context, stream, client, phase).await,
        Ok(Err(error)) => tls_error(&error).map_or_else(|| error.to_string(), |error| error_message(error, "")),
        Err(_) => {
            limits::HTTPS_HANDSHAKE_TIME.exceeded();
            "i/o timeout".to_owned()
        }
    };
    tracing::debug!(target: "agent.http", from, error, "TLS handshake error");
    TLS_HANDSHAKE_FAILURES.add(1);
}

/// Serves a connection. All of its state lives in a single allocation.
fn connection<S>(
    context: &Arc<ConnectionContext>,
    stream: S,
    client: Option<(SocketAddr, Arc<Client>)>,
    phase: watch::Receiver<Phase>,
) -> impl Future<Output = ()>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let requests = Arc::new(RequestTracker::default());
    let stream = TimeoutStream::new(stream, ConnectionTimeouts::default(), requests.clone());
    let (address, client) =
        client.map_or_else(|| (None, context.clients.local.clone()), |(address, client)| (Some(address), client));
    let origin = Origin { agent: context.agent.clone(), settings: context.settings.clone(), address, client };
    let api = api::connection_service(context.api.clone(), &Arc::new(origin), &requests);
    serve_connection(&context.protocols, stream, api, phase).map(|ended| {
        // Other errors are caused by the client and need no action.
        if ended.is_err_and(|error| error.is_parse_too_large()) {
            limits::HTTP_HEADERS.exceeded();
        }
    })
}
