//! Connection pool: one yamux session per remote server.

use super::codec::{self, ValueReader};
use super::error::{CallError, io_message};
use super::gateways::Gateways;
use super::method::{Method, request_limit};
use super::port::{self, set_socket_options};
use super::security::{AnyStream, Plain, Security};
use super::service::Archive;
use super::snapshot::{self, SnapshotRequest, SnapshotResponse};
use super::yamux::{Limits, Session, Stream};
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tribune_env::net::TcpStream;

/// Maximum size of a response body, in bytes.
const REPLY_LIMIT: usize = 1 << 30;

/// How long a session stays open after its removal from the pool.
const LINGER: Duration = Duration::from_secs(1);

/// Settings of the pool.
#[derive(Clone)]
pub struct ConnectionSettings {
    /// Idle streams kept per session: 32 on client agents, 64 on servers.
    pub idle_streams: usize,
    /// A session without calls is closed after this: 127 s on client agents, 120 s on servers.
    pub idle_limit: Duration,
    /// Timeout for establishing a connection.
    pub dial_timeout: Duration,
    /// Source address to bind, if any.
    pub source: Option<IpAddr>,
    /// Transport security applied to new connections.
    pub security: Arc<dyn Security>,
    /// Mesh gateways for reaching other datacenters; `None` dials them directly.
    pub gateways: Option<Arc<Gateways>>,
}

impl Default for ConnectionSettings {
    fn default() -> Self {
        ConnectionSettings {
            idle_streams: 32,
            idle_limit: Duration::from_secs(127),
            dial_timeout: Duration::from_secs(10),
            source: None,
            security: Arc::new(Plain),
            gateways: None,
        }
    }
}

/// The RPC endpoint of a server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Destination {
    /// Address of the RPC port.
    pub address: SocketAddr,
    /// The datacenter that the server's certificate must name; `None` for the local one.
    pub datacenter: Option<Arc<str>>,
    /// Node name that mesh gateways route by; `None` in the local datacenter.
    pub node: Option<Arc<str>>,
}

impl From<SocketAddr> for Destination {
    fn from(address: SocketAddr) -> Destination {
        Destination { address, datacenter: None, node: None }
    }
}

/// Connection pool with one multiplexed session per address. Streams are reused for sequential
/// calls.
#[derive(Clone)]
pub struct Connections(Arc<Inner>);

struct Inner {
    settings: ConnectionSettings,
    sessions: Mutex<BTreeMap<Destination, Slot>>,
    closed: AtomicBool,
    /// Sequence number of the next request.
    next_seq: AtomicU64,
}

/// Pool entry for one destination.
enum Slot {
    Ready(Arc<PooledSession>),
    Dialing(watch::Receiver<Option<DialResult>>),
}

type DialResult = Result<Arc<PooledSession>, String>;

/// A session with its idle streams.
struct PooledSession {
    session: Session,
    idle: Mutex<Vec<(Stream, ValueReader)>>,
    calls: AtomicUsize,
    last_used: Mutex<Instant>,
}

/// Guard that counts a call as in flight.
struct CallGuard(Arc<PooledSession>);

impl CallGuard {
    fn new(pooled: Arc<PooledSession>) -> CallGuard {
        pooled.calls.fetch_add(1, Relaxed);
        CallGuard(pooled)
    }
}

impl Drop for CallGuard {
    fn drop(&mut self) {
        *self.0.last_used.lock() = Instant::now();
        self.0.calls.fetch_sub(1, Relaxed);
    }
}

impl PooledSession {
    /// Returns an idle stream or opens a new one.
    async fn stream(&self) -> Result<(Stream, ValueReader), CallError> {
        loop {
            let Some((stream, reader)) = self.idle.lock().pop() else { break };
            if stream.is_idle() {
                return Ok((stream, reader));
            }
        }
        let stream = self.session.open().await.map_err(|ended| CallError::NoStream(ended.to_string()))?;
        Ok((stream, ValueReader::default()))
    }

    /// Makes one call.
    async fn call(&self, seq: u64, request: &[u8], max_idle_streams: usize) -> Result<Bytes, CallError> {
        let broken = |error: io::Error| CallError::Broken(io_message(&error));
        let (mut stream, mut reader) = self.stream().await?;
        stream.write_all(request).await.map_err(broken)?;
        let (header, body) = reader.response(&mut stream, REPLY_LIMIT).await.map_err(broken)?;
        if header.seq != seq {
            return Err(CallError::Broken(format!("received response to request {} instead of {seq}", header.seq)));
        }
        if !header.error.is_empty() {
            stream.finish();
            return Err(CallError::Remote(header.error));
        }
        let mut idle = self.idle.lock();
        if reader.is_empty() && idle.len() < max_idle_streams {
            idle.push((stream, reader));
        } else {
            stream.finish();
        }
        Ok(body)
    }

    /// Completes once the session has been idle for `limit`.
    async fn wait_until_idle(&self, limit: Duration) {
        loop {
            sleep_until(Instant::now() + limit / 16).await;
            if self.calls.load(Relaxed) == 0 && self.last_used.lock().elapsed() >= limit {
                return;
            }
        }
    }
}

impl Connections {
    /// Creates an empty pool. Sessions are opened on demand.
    pub fn new(settings: ConnectionSettings) -> Connections {
        Connections(Arc::new(Inner {
            settings,
            next_seq: AtomicU64::new(1),
            sessions: Mutex::default(),
            closed: AtomicBool::new(false),
        }))
    }

    /// Calls a method and waits for its reply. Dropping the future abandons the call and closes its
    /// stream.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn call<M: Method>(
        &self,
        to: impl Into<Destination>,
        args: &M::Args,
        timeout: Duration,
    ) -> Result<M::Reply, CallError> {
        let seq = self.0.next_seq.fetch_add(1, Relaxed);
        let request = codec::request::<M>(seq, args)?;
        let body = self.exchange(to.into(), seq, &request, timeout).await?;
        codec::reply(&body)
    }

    /// Calls a method with an already encoded body and returns the encoded reply.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn call_bytes(
        &self,
        to: impl Into<Destination>,
        method: &str,
        body: &[u8],
        timeout: Duration,
    ) -> Result<Bytes, CallError> {
        let limit = request_limit(method);
        if body.len() > limit {
            return Err(CallError::TooLarge(format!("longer than {limit} bytes")));
        }
        let seq = self.0.next_seq.fetch_add(1, Relaxed);
        let mut request = Vec::with_capacity(64 + body.len());
        codec::begin_request(&mut request, seq, method).map_err(|error| CallError::Undecodable(error.to_string()))?;
        request.extend_from_slice(body);
        self.exchange(to.into(), seq, &request, timeout).await
    }

    fn exchange<'a>(
        &'a self,
        to: Destination,
        seq: u64,
        request: &'a [u8],
        limit: Duration,
    ) -> BoxFuture<'a, Result<Bytes, CallError>> {
        Box::pin(async move {
            let guard = CallGuard::new(self.session(&to).await?);
            let max_idle_streams = self.0.settings.idle_streams;
            let result =
                timeout(limit, guard.0.call(seq, request, max_idle_streams)).await.unwrap_or(Err(CallError::Timeout));
            if result.as_ref().is_err_and(CallError::is_broken) {
                self.0.discard(&to, &guard.0);
            }
            result
        })
    }

    /// Returns the session to a server, dialing if needed. Concurrent callers share one dial.
    async fn session(&self, to: &Destination) -> Result<Arc<PooledSession>, CallError> {
        if self.0.closed.load(Relaxed) {
            return Err(CallError::Closed);
        }
        let (mut dialed, is_dialer) = {
            let mut sessions = self.0.sessions.lock();
            match sessions.get(to) {
                Some(Slot::Ready(pooled)) if pooled.session.ended().is_none() => return Ok(pooled.clone()),
                Some(Slot::Dialing(dialed)) => (dialed.clone(), false),
                _ => {
                    let (sender, dialed) = watch::channel(None);
                    sessions.insert(to.clone(), Slot::Dialing(dialed.clone()));
                    let settings = self.0.settings.clone();
                    tokio::spawn(make_session(Arc::downgrade(&self.0), settings, to.clone(), sender));
                    (dialed, true)
                }
            }
        };
        let dialed = dialed.wait_for(Option::is_some).await.map(|dialed| dialed.clone());
        match dialed {
            Ok(Some(Ok(pooled))) => Ok(pooled),
            Ok(Some(Err(text))) if is_dialer => Err(CallError::Unreachable(text)),
            Ok(_) => Err(CallError::LeadFailed),
            Err(_) => Err(CallError::Closed),
        }
    }

    /// Runs a snapshot RPC on a dedicated connection. `archive` is sent for a restore. Returns the
    /// successful response and, for a save, the archive that follows it.
    ///
    /// # Errors
    /// See [`CallError`]. An error from the server is returned as [`CallError::Remote`].
    pub async fn snapshot(
        &self,
        to: impl Into<Destination>,
        request: &SnapshotRequest,
        archive: Option<Archive>,
    ) -> Result<(SnapshotResponse, Archive), CallError> {
        if self.0.closed.load(Relaxed) {
            return Err(CallError::Closed);
        }
        let stream = open(&self.0.settings, &to.into(), port::SNAPSHOT).await.map_err(CallError::Unreachable)?;
        snapshot::call(stream, request, archive).await
    }

    /// Closes the session to a server that has left the local datacenter.
    pub fn evict(&self, to: SocketAddr) {
        if let Some(Slot::Ready(pooled)) = self.0.sessions.lock().remove(&Destination::from(to)) {
            pooled.session.close();
        }
    }

    /// Closes all sessions; later calls fail with `rpc error: shutdown`.
    pub fn close(&self) {
        self.0.closed.store(true, Relaxed);
        self.0.clear();
    }
}

impl Inner {
    fn clear(&self) {
        for slot in std::mem::take(&mut *self.sessions.lock()).into_values() {
            if let Slot::Ready(pooled) = slot {
                pooled.session.close();
            }
        }
    }

    /// Removes a session from the pool. New calls dial again; the old session closes after its last
    /// call.
    fn discard(&self, to: &Destination, broken: &Arc<PooledSession>) {
        let mut sessions = self.sessions.lock();
        if matches!(sessions.get(to), Some(Slot::Ready(pooled)) if Arc::ptr_eq(pooled, broken)) {
            sessions.remove(to);
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.clear();
    }
}

/// Dials, publishes the session in the pool and drives it until it ends.
async fn make_session(
    pool: Weak<Inner>,
    settings: ConnectionSettings,
    to: Destination,
    sender: watch::Sender<Option<DialResult>>,
) {
    let opened = open(&settings, &to, port::MULTI).await;
    let set_slot = |slot: Option<Slot>| {
        let Some(pool) = pool.upgrade() else { return };
        let mut sessions = pool.sessions.lock();
        if pool.closed.load(Relaxed) {
            return;
        }
        match slot {
            Some(slot) => drop(sessions.insert(to.clone(), slot)),
            None => drop(sessions.remove(&to)),
        }
    };
    let stream = match opened {
        Ok(stream) => stream,
        Err(text) => {
            set_slot(None);
            let _ = sender.send(Some(Err(text)));
            return;
        }
    };
    let (session, driver) = Session::client(stream, Limits::default());
    let pooled = Arc::new(PooledSession {
        session,
        idle: Mutex::default(),
        calls: AtomicUsize::new(0),
        last_used: Mutex::new(Instant::now()),
    });
    set_slot(Some(Slot::Ready(pooled.clone())));
    let _ = sender.send(Some(Ok(pooled.clone())));
    drop(sender);
    tokio::select! {
        reason = driver => tracing::trace!(target: "agent.rpc", server = %to.address, %reason, "session ended"),
        () = retire(&pool, &to, &pooled, settings.idle_limit) => {}
    }
    pooled.session.close();
    pooled.idle.lock().clear();
    if let Some(pool) = pool.upgrade() {
        pool.discard(&to, &pooled);
    }
}

/// Completes when a session can be closed: it was idle for `limit`, was removed from the pool, and
/// has no calls in flight.
async fn retire(pool: &Weak<Inner>, to: &Destination, pooled: &Arc<PooledSession>, limit: Duration) {
    pooled.wait_until_idle(limit).await;
    if let Some(pool) = pool.upgrade() {
        pool.discard(to, pooled);
    }
    pooled.wait_until_idle(LINGER).await;
}

/// Connects and sends the protocol's type byte. Error messages match Consul's.
fn open<'a>(
    settings: &'a ConnectionSettings,
    to: &'a Destination,
    kind: u8,
) -> BoxFuture<'a, Result<AnyStream, String>> {
    Box::pin(async move {
        if let (Some(gateways), Some(datacenter), Some(node)) = (&settings.gateways, &to.datacenter, &to.node)
            && gateways.routes_to(datacenter)
        {
            return gateways.connect(datacenter, node, kind).await;
        }
        let mut stream = dial(settings, to).await?;
        match timeout(settings.dial_timeout, stream.write_all(&[kind])).await {
            Ok(Ok(())) => Ok(stream),
            Ok(Err(error)) => Err(io_message(&error)),
            Err(_) => Err("i/o timeout".to_owned()),
        }
    })
}

/// Dials a server. Error messages match Consul's.
pub(super) fn dial<'a>(
    settings: &'a ConnectionSettings,
    destination: &'a Destination,
) -> BoxFuture<'a, Result<AnyStream, String>> {
    Box::pin(async move {
        let to = destination.address;
        let from = settings.source.map_or("<nil>".to_owned(), |source| SocketAddr::new(source, 0).to_string());
        let connect = async {
            let source = settings.source.filter(|source| source.is_ipv4() == to.is_ipv4());
            let stream = TcpStream::connect(to, source).await?;
            set_socket_options(&stream);
            settings.security.dialed(stream, to, destination.datacenter.as_deref().unwrap_or_default()).await
        };
        match timeout(settings.dial_timeout, connect).await {
            Ok(Ok(stream)) => Ok(stream),
            Ok(Err(error)) => Err(format!("dial tcp {from}->{to}: connect: {}", io_message(&error))),
            Err(_) => Err(format!("dial tcp {from}->{to}: i/o timeout")),
        }
    })
}
