//! The HTTP connection pool of one upstream instance.

use crate::cluster::Permit;
use crate::error::ConnectError;
use crate::http::body::Outgoing;
use crate::stream::Stream;
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Idle connections are closed after this time, which is shorter than the timeout of a proxy at the
/// other end.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of idle HTTP/1.1 connections.
const MAX_IDLE_CONNECTIONS: usize = 64;

/// Maximum number of streams on an HTTP/2 connection before another one is opened.
const MAX_STREAMS: usize = 100;

/// Maximum size of a response head.
const MAX_HEAD_BYTES: usize = 64 << 10;

/// HTTP/2 flow control windows for a stream and for the connection.
const WINDOW_BYTES: (u32, u32) = (256 << 10, 1 << 20);

/// The pooled connections to an instance.
#[derive(Default)]
pub struct Pool {
    http1: Mutex<Vec<PooledConnection>>,
    http2: Mutex<Vec<PooledConnection>>,
    /// Held while opening an HTTP/2 connection that other requests will share.
    pub dial_lock: tokio::sync::Mutex<()>,
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Pool({} and {})", self.http1.lock().len(), self.http2.lock().len())
    }
}

struct PooledConnection {
    connection: Connection,
    last_used: Instant,
}

/// An upstream HTTP connection.
pub struct Connection {
    sender: Sender,
    /// Generation of the credentials that it was opened with. It is not reused once they change.
    generation: u64,
    /// Number of requests in flight.
    streams: Arc<AtomicUsize>,
    /// Whether it has carried a request before, in which case the peer may have closed it since.
    pub is_used: bool,
}

enum Sender {
    Http1(http1::SendRequest<Outgoing>),
    Http2(http2::SendRequest<Outgoing>),
}

impl Sender {
    fn is_closed(&self) -> bool {
        match self {
            Sender::Http1(sender) => sender.is_closed(),
            Sender::Http2(sender) => sender.is_closed(),
        }
    }

    fn is_ready(&self) -> bool {
        match self {
            Sender::Http1(sender) => sender.is_ready(),
            Sender::Http2(sender) => sender.is_ready(),
        }
    }
}

impl Connection {
    /// Performs the HTTP/1.1 or HTTP/2 handshake on a stream. `permit` is released when the
    /// connection ends.
    ///
    /// # Errors
    /// Returns an error if the handshake fails.
    pub async fn new(
        stream: Stream,
        http2: bool,
        generation: u64,
        permit: Option<Permit>,
    ) -> Result<Connection, ConnectError> {
        let io = TokioIo::new(stream);
        let sender = if http2 {
            let mut builder = http2::Builder::new(TokioExecutor::new());
            builder
                .timer(TokioTimer::new())
                .initial_stream_window_size(WINDOW_BYTES.0)
                .initial_connection_window_size(WINDOW_BYTES.1)
                .max_header_list_size(MAX_HEAD_BYTES as u32)
                .keep_alive_interval(Duration::from_secs(30))
                .keep_alive_timeout(Duration::from_secs(10));
            let (sender, connection) = builder.handshake(io).await?;
            tokio::spawn(async move {
                let _permit = permit;
                let _ = connection.await;
            });
            Sender::Http2(sender)
        } else {
            let mut builder = http1::Builder::new();
            let (sender, connection) = builder.max_buf_size(MAX_HEAD_BYTES).handshake(io).await?;
            tokio::spawn(async move {
                let _permit = permit;
                let _ = connection.with_upgrades().await;
            });
            Sender::Http1(sender)
        };
        Ok(Connection { sender, generation, streams: Arc::default(), is_used: false })
    }

    /// Returns whether the connection multiplexes requests.
    pub fn is_shared(&self) -> bool {
        matches!(self.sender, Sender::Http2(_))
    }

    /// Returns another handle to an HTTP/2 connection, or `None` for HTTP/1.1.
    pub fn share(&self) -> Option<Connection> {
        let Sender::Http2(sender) = &self.sender else { return None };
        let shared = Sender::Http2(sender.clone());
        Some(Connection {
            sender: shared,
            streams: self.streams.clone(),
            generation: self.generation,
            is_used: self.is_used,
        })
    }

    /// Sends a request.
    ///
    /// # Errors
    /// Returns an error if sending fails. The error contains the request if none of it was sent.
    pub async fn send(
        &mut self,
        request: Request<Outgoing>,
    ) -> Result<Response<Incoming>, TrySendError<Request<Outgoing>>> {
        match &mut self.sender {
            Sender::Http1(sender) => sender.try_send_request(request).await,
            Sender::Http2(sender) => sender.try_send_request(request).await,
        }
    }

    /// Counts a request as in flight until the guard is dropped.
    pub fn occupy(&self) -> StreamGuard {
        self.streams.fetch_add(1, Relaxed);
        StreamGuard(self.streams.clone())
    }
}

/// Counts one request on a connection until dropped.
pub struct StreamGuard(Arc<AtomicUsize>);

impl Drop for StreamGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl Pool {
    /// Returns a pooled connection that can take a request, if any.
    pub fn take(&self, http2: bool, generation: u64) -> Option<Connection> {
        if http2 {
            let mut shared = self.http2.lock();
            shared.retain(|entry| !entry.connection.sender.is_closed() && entry.connection.generation == generation);
            let free = shared.iter_mut().find(|entry| entry.connection.streams.load(Relaxed) < MAX_STREAMS)?;
            free.last_used = Instant::now();
            return free.connection.share();
        }
        let mut idle = self.http1.lock();
        idle.retain(|entry| !entry.connection.sender.is_closed() && entry.connection.generation == generation);
        // The most recently used connection is the least likely to have been closed by the peer.
        let newest = idle.iter().rposition(|entry| entry.connection.sender.is_ready())?;
        Some(idle.remove(newest).connection)
    }

    /// Returns an idle HTTP/1.1 connection to the pool, or adds an HTTP/2 connection.
    pub fn put(&self, connection: &mut Option<Connection>) {
        let Some(mut connection) = connection.take() else { return };
        connection.is_used = true;
        let pooled = if connection.is_shared() { &self.http2 } else { &self.http1 };
        let mut pooled = pooled.lock();
        if pooled.len() < MAX_IDLE_CONNECTIONS {
            pooled.push(PooledConnection { connection, last_used: Instant::now() });
        }
    }

    /// Closes connections that have been idle for too long.
    pub fn sweep(&self) {
        let is_fresh = |entry: &PooledConnection| {
            let connection = &entry.connection;
            !connection.sender.is_closed()
                && (entry.last_used.elapsed() < IDLE_TIMEOUT || connection.streams.load(Relaxed) > 0)
        };
        self.http1.lock().retain(is_fresh);
        self.http2.lock().retain(is_fresh);
    }
}
