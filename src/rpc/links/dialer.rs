//! Client side of a Raft link.

use super::wire::{
    Chunks, FRAME_HEAD, Identity, LinkKind, Messages, put_message, read_block, send_hello, write_block, write_chunks,
};
use crate::connections::{ConnectionSettings, dial};
use crate::security::AnyStream;
use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf, split};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tribune_env::net::lookup_host;
use tribune_raft::LentArchive;

/// Capacity of the outgoing message queue.
const QUEUE_CAPACITY: usize = 256;

/// Queued messages are coalesced into writes of about this many bytes.
const BATCH_BYTES: usize = 256 << 10;

/// Extension of the liveness timeout for each MiB in flight.
const TIMEOUT_PER_MIB: Duration = Duration::from_secs(1);

/// Timeout between progress reports from a server that is receiving a snapshot.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(15);

/// Keepalive timing of a link.
#[derive(Clone, Copy, Debug)]
pub struct Keepalive {
    /// A server that has not responded for this long is pinged.
    pub ping: Duration,
    /// The connection is dropped after this long without a response. After a network partition, a
    /// new connection works long before the old one recovers.
    pub dead: Duration,
}

impl Default for Keepalive {
    fn default() -> Self {
        Keepalive { ping: Duration::from_secs(1), dead: Duration::from_secs(5) }
    }
}

type ResponseSender = oneshot::Sender<Bytes>;

/// A link to one server at one address.
pub struct Link {
    address: String,
    shared: Arc<Shared>,
    queue: mpsc::Sender<(u64, Bytes)>,
    next_number: AtomicU64,
}

/// State shared between a link's task and its callers.
pub struct Shared {
    /// Callers waiting for a response, by message number. Cleared when the link ends.
    waiting: Mutex<BTreeMap<u64, ResponseSender>>,
    /// Why the link has ended.
    reason: Mutex<Option<String>>,
    alive: AtomicBool,
    /// Milliseconds from `start` to the first message sent since the last one received, plus one; 0
    /// if there was none.
    first_unacked_ms: AtomicU64,
    /// Bytes of messages that await a response.
    in_flight_bytes: AtomicU64,
    start: Instant,
}

/// Guard that removes a call's bookkeeping, whether or not it got a response.
struct Call<'a> {
    shared: &'a Shared,
    number: u64,
    bytes: u64,
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        self.shared.waiting.lock().remove(&self.number);
        self.shared.in_flight_bytes.fetch_sub(self.bytes, Relaxed);
    }
}

impl Link {
    /// Starts a link on a connection that is still being dialed. Calls `failed` if the dial fails.
    pub fn start(
        id: String,
        address: String,
        keepalive: Keepalive,
        connecting: impl Future<Output = io::Result<AnyStream>> + Send + 'static,
        failed: impl FnOnce(&Shared, String) + Send + 'static,
    ) -> Link {
        let (queue, messages) = mpsc::channel(QUEUE_CAPACITY);
        let shared = Arc::new(Shared {
            waiting: Mutex::default(),
            reason: Mutex::default(),
            alive: AtomicBool::new(true),
            first_unacked_ms: AtomicU64::new(0),
            in_flight_bytes: AtomicU64::new(0),
            start: Instant::now(),
        });
        let link = Link { address: address.clone(), shared: shared.clone(), queue, next_number: AtomicU64::new(1) };
        tokio::spawn(async move {
            let reason = match connecting.await {
                Ok(stream) => shared.run(stream, messages, keepalive).await.to_string(),
                Err(error) => {
                    failed(&shared, error.to_string());
                    error.to_string()
                }
            };
            tracing::debug!(target: "agent.server.raft", %id, %address, error = %reason, "link to a server ended");
            shared.end(reason);
        });
        link
    }

    /// Returns the server's address, as `ip:port` or `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns whether the link is still usable.
    pub fn is_alive(&self) -> bool {
        self.shared.alive.load(Relaxed)
    }

    /// Returns whether `shared` is the state of `link`.
    pub fn owns(link: &Link, shared: &Shared) -> bool {
        std::ptr::eq(&*link.shared, shared)
    }

    /// Sends a message and waits for its response.
    pub async fn call(&self, request: Bytes) -> io::Result<Bytes> {
        let (sender, receiver) = oneshot::channel();
        let (number, bytes) = (self.next_number.fetch_add(1, Relaxed), (FRAME_HEAD + request.len()) as u64);
        self.shared.in_flight_bytes.fetch_add(bytes, Relaxed);
        let _call = Call { shared: &self.shared, number, bytes };
        self.shared.waiting.lock().insert(number, sender);
        let sent = self.queue.send((number, request)).await;
        if sent.is_err() || !self.is_alive() {
            return Err(self.shared.error());
        }
        receiver.await.map_err(|_| self.shared.error())
    }
}

impl Shared {
    fn error(&self) -> io::Error {
        let reason = self.reason.lock().clone();
        io::Error::new(ErrorKind::NotConnected, reason.unwrap_or_else(|| "link closed".into()))
    }

    fn end(&self, reason: String) {
        *self.reason.lock() = Some(reason);
        self.alive.store(false, Relaxed);
        self.waiting.lock().clear();
    }

    fn note_received(&self) {
        self.first_unacked_ms.store(0, Relaxed);
    }

    fn note_sent(&self) {
        let now = self.start.elapsed().as_millis() as u64 + 1;
        let _ = self.first_unacked_ms.compare_exchange(0, now, Relaxed, Relaxed);
    }

    /// Returns how long the server has been unresponsive.
    fn unresponsive_for(&self) -> Duration {
        match self.first_unacked_ms.load(Relaxed) {
            0 => Duration::ZERO,
            at => self.start.elapsed().saturating_sub(Duration::from_millis(at - 1)),
        }
    }

    /// Carries messages until the connection or the link ends.
    async fn run(&self, stream: AnyStream, messages: mpsc::Receiver<(u64, Bytes)>, keepalive: Keepalive) -> io::Error {
        let (reader, writer) = split(stream);
        let ping = tokio::sync::Notify::new();
        self.note_received();
        tokio::select! {
            error = self.write(writer, messages, &ping) => error,
            error = self.read(reader) => error,
            error = self.watch(&ping, keepalive) => error,
        }
    }

    async fn write(
        &self,
        mut writer: WriteHalf<AnyStream>,
        mut messages: mpsc::Receiver<(u64, Bytes)>,
        ping: &tokio::sync::Notify,
    ) -> io::Error {
        let mut out = BytesMut::new();
        loop {
            tokio::select! {
                message = messages.recv() => {
                    let Some((number, payload)) = message else { return io::Error::other("no longer used") };
                    put_message(&mut out, number, &payload);
                    while out.len() < BATCH_BYTES && let Ok((number, payload)) = messages.try_recv() {
                        put_message(&mut out, number, &payload);
                    }
                }
                () = ping.notified() => put_message(&mut out, 0, &[]),
            }
            self.note_sent();
            while !out.is_empty() {
                match writer.write_buf(&mut out).await {
                    Ok(0) => return ErrorKind::WriteZero.into(),
                    Ok(_) => {}
                    Err(error) => return error,
                }
            }
            if let Err(error) = writer.flush().await {
                return error;
            }
        }
    }

    async fn read(&self, reader: ReadHalf<AnyStream>) -> io::Error {
        let mut messages = Messages::new(reader);
        loop {
            match messages.next().await {
                Ok(Some((number, payload))) => {
                    self.note_received();
                    if let Some(waiting) = self.waiting.lock().remove(&number) {
                        let _ = waiting.send(payload);
                    }
                }
                Ok(None) => return ErrorKind::UnexpectedEof.into(),
                Err(error) => return error,
            }
        }
    }

    /// Pings an unresponsive server, and returns an error once it is considered dead.
    async fn watch(&self, ping: &tokio::sync::Notify, keepalive: Keepalive) -> io::Error {
        loop {
            let silence = self.unresponsive_for();
            if silence >= keepalive.dead + TIMEOUT_PER_MIB * (self.in_flight_bytes.load(Relaxed) >> 20) as u32 {
                return ErrorKind::TimedOut.into();
            }
            if !silence.is_zero() || !self.waiting.lock().is_empty() {
                ping.notify_one();
            }
            sleep(keepalive.ping).await;
        }
    }
}

/// Dials a server and verifies its node ID.
pub async fn connect(
    settings: &ConnectionSettings,
    identity: &Identity,
    kind: LinkKind,
    id: &str,
    address: &str,
) -> io::Result<AnyStream> {
    let not_connected = |text: String| io::Error::new(ErrorKind::NotConnected, text);
    let limit = settings.dial_timeout;
    let handshake = async {
        let resolved: SocketAddr = match address.parse() {
            Ok(address) => address,
            Err(_) => lookup_host(address)
                .await?
                .into_iter()
                .next()
                .ok_or_else(|| not_connected(format!("failed to resolve {address}")))?,
        };
        let mut stream = dial(settings, &resolved.into()).await.map_err(not_connected)?;
        send_hello(&mut stream, kind, id, identity).await?;
        Ok(stream)
    };
    timeout(2 * limit, handshake)
        .await
        .unwrap_or_else(|_| Err(not_connected(format!("timed out connecting to server {id}"))))
}

/// Requests an archive on a dedicated connection. Returns the response and the archive that follows
/// it.
pub async fn fetch_archive(
    settings: &ConnectionSettings,
    identity: &Identity,
    id: &str,
    address: &str,
    request: Bytes,
) -> io::Result<(Bytes, LentArchive)> {
    let mut stream = connect(settings, identity, LinkKind::Archive, id, address).await?;
    let result = async {
        write_block(&mut stream, &request).await?;
        stream.flush().await?;
        read_block(&mut stream).await
    };
    let response = timeout(PROGRESS_TIMEOUT, result).await.map_err(|_| ErrorKind::TimedOut)??;
    Ok((response, Box::new(Chunks::new(stream))))
}

/// Sends a snapshot on a dedicated connection and returns the response.
pub async fn send_snapshot(
    settings: &ConnectionSettings,
    identity: &Identity,
    id: &str,
    address: &str,
    header: Bytes,
    archive: File,
) -> io::Result<Bytes> {
    let stream = connect(settings, identity, LinkKind::Snapshot, id, address).await?;
    let (mut reader, mut writer) = split(stream);
    let send = async {
        write_block(&mut writer, &header).await?;
        write_chunks(&mut writer, archive).await
    };
    let receive = async {
        loop {
            match timeout(PROGRESS_TIMEOUT, reader.read_u8()).await.map_err(|_| ErrorKind::TimedOut)?? {
                0 => return read_block(&mut reader).await,
                _ => continue,
            }
        }
    };
    tokio::pin!(send, receive);
    // A server that cannot store the snapshot responds before the upload is complete.
    tokio::select! {
        response = &mut receive => response,
        sent = &mut send => {
            let sent: io::Result<()> = sent;
            match (sent, receive.await) {
                (_, Ok(response)) => Ok(response),
                (Err(error), Err(_)) | (Ok(()), Err(error)) => Err(error),
            }
        }
    }
}
