//! Yamux stream multiplexing (`spec/rpc.md` 3). A session has a driver that reads and writes
//! frames, and streams that behave like sockets.
//!
//! All session state is behind one briefly held lock. Frames of all streams collect in one buffer
//! that the driver writes in a batch, so many small calls share a system call.
//!
//! The `yamux` crate (0.14) cannot enforce the limits of the RPC port (`docs/limits.md`). It keeps
//! reading until each stream's 256 KiB window is full, so a session with 8192 streams could buffer
//! 2 GiB instead of 32 MiB, and at its stream limit it ends the whole session instead of rejecting
//! the one stream.

mod frame;
pub(super) mod fuzz;
mod state;
#[cfg(test)]
mod tests;

use crate::budget::Share;
use bytes::BytesMut;
use frame::{FrameKind, SYN};
use parking_lot::Mutex;
use state::State;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tribune_telemetry::limits as exceeded;

/// Flow control window per stream and direction, in bytes.
const WINDOW: u32 = 256 << 10;

/// Bytes reserved for each read from the connection.
const READ_CHUNK_BYTES: usize = 32 << 10;

/// A write buffer that grew beyond this size is freed after use.
const MAX_RETAINED_WRITE_BYTES: usize = 512 << 10;

/// Writing one batch of frames may take this multiple of the I/O timeout.
const BATCH_TIMEOUT_FACTOR: u32 = 6;

/// Limits of a session.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum number of incoming streams not yet accepted, and of outgoing streams not yet
    /// acknowledged.
    pub backlog: usize,
    /// Maximum number of concurrent streams.
    pub streams: usize,
    /// Time between two pings.
    pub ping: Duration,
    /// Timeout for a ping response and for a blocked write.
    pub io_timeout: Duration,
    /// Maximum unread bytes across all streams. Beyond it, reading from the connection stops
    /// (backpressure).
    pub unread: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            backlog: 256,
            // Each blocking query holds a stream, so client agents need thousands. An idle one
            // costs about 2 KiB.
            streams: 8 << 10,
            ping: Duration::from_secs(30),
            io_timeout: Duration::from_secs(10),
            unread: 32 << 20,
        }
    }
}

/// The reason why a session or stream ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CloseReason {
    /// The connection ended.
    #[error("EOF")]
    Eof,
    /// This side closed the session.
    #[error("session shutdown")]
    Shutdown,
    /// The peer violated the protocol.
    #[error("session shutdown: protocol error")]
    ProtocolError,
    /// The peer did not respond to a ping.
    #[error("session shutdown: keepalive timeout")]
    KeepaliveTimeout,
    /// A write was blocked too long.
    #[error("session shutdown: connection write timeout")]
    WriteTimeout,
    /// The peer aborted the stream.
    #[error("stream reset")]
    Reset,
    /// Stream IDs ran out, or the peer sent `GoAway`.
    #[error("session shutdown: no more streams")]
    Exhausted,
}

impl From<CloseReason> for io::Error {
    fn from(ended: CloseReason) -> io::Error {
        let kind =
            if ended == CloseReason::Eof { io::ErrorKind::UnexpectedEof } else { io::ErrorKind::ConnectionAborted };
        io::Error::new(kind, ended)
    }
}

struct Shared {
    state: Mutex<State>,
    /// Frames wait to be written.
    out: Notify,
    /// Incoming streams are waiting to be accepted.
    incoming: Notify,
    /// Outgoing streams were acknowledged.
    acked: Notify,
    /// A ping response arrived.
    pong: Notify,
    /// The session is being closed.
    close: Notify,
    /// Streams were read, and the connection may be read again.
    drained: Notify,
}

impl Shared {
    /// Mutates the state and wakes the driver if it has new work.
    fn with<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        let (result, has_new_frames, drained) = {
            let mut state = self.state.lock();
            let before = state.has_out();
            let result = change(&mut state);
            (result, !before && state.has_out(), state.should_resume())
        };
        if has_new_frames {
            self.out.notify_one();
        }
        if drained {
            self.drained.notify_one();
        }
        result
    }

    fn end(&self, reason: CloseReason) {
        self.state.lock().end(reason);
        self.incoming.notify_waiters();
        self.incoming.notify_one();
        self.acked.notify_waiters();
    }
}

/// One side of a session.
#[derive(Clone)]
pub struct Session(Arc<Shared>);

impl Session {
    /// Creates the client side of a session and its driver, which must be polled to make progress.
    pub fn client<T>(io: T, limits: Limits) -> (Session, impl Future<Output = CloseReason> + Send)
    where
        T: AsyncRead + AsyncWrite + Send + Unpin,
    {
        Session::new(io, true, limits)
    }

    /// Counts the peer's streams against a stream budget.
    pub fn with_stream_budget(self, stream_share: Share) -> Session {
        self.0.state.lock().stream_share = Some(stream_share);
        self
    }

    /// Creates the server side of a session and its driver.
    pub fn server<T>(io: T, limits: Limits) -> (Session, impl Future<Output = CloseReason> + Send)
    where
        T: AsyncRead + AsyncWrite + Send + Unpin,
    {
        Session::new(io, false, limits)
    }

    fn new<T>(io: T, client: bool, limits: Limits) -> (Session, impl Future<Output = CloseReason> + Send)
    where
        T: AsyncRead + AsyncWrite + Send + Unpin,
    {
        let shared = Arc::new(Shared {
            state: Mutex::new(State::new(client, limits)),
            out: Notify::new(),
            incoming: Notify::new(),
            acked: Notify::new(),
            pong: Notify::new(),
            close: Notify::new(),
            drained: Notify::new(),
        });
        (Session(shared.clone()), drive(io, EndOnDrop(shared), limits))
    }

    /// Opens a stream. Waits while too many streams are unacknowledged.
    ///
    /// # Errors
    /// Returns an error if the session has ended or cannot open more streams.
    pub async fn open(&self) -> Result<Stream, CloseReason> {
        loop {
            let acked = self.0.acked.notified();
            if let Some(id) = self.0.with(State::open)? {
                return Ok(Stream { shared: self.0.clone(), id });
            }
            acked.await;
        }
    }

    /// Accepts the peer's next stream. Returns `None` once the session has ended.
    pub async fn accept(&self) -> Option<Stream> {
        loop {
            let (id, ended) = self.0.with(|state| (state.accept(), state.ended.is_some()));
            match id {
                Some(id) => return Some(Stream { shared: self.0.clone(), id }),
                None if ended => return None,
                None => self.0.incoming.notified().await,
            }
        }
    }

    /// Returns why the session ended, or `None` if it is open.
    pub fn ended(&self) -> Option<CloseReason> {
        self.0.state.lock().ended
    }

    /// Ends the session and its connection.
    pub fn close(&self) {
        self.0.end(CloseReason::Shutdown);
        self.0.close.notify_one();
    }
}

/// Ends the session when the driver is dropped, so that no stream waits forever.
struct EndOnDrop(Arc<Shared>);

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        self.0.end(CloseReason::Shutdown);
    }
}

async fn drive<T: AsyncRead + AsyncWrite + Send + Unpin>(io: T, shared: EndOnDrop, limits: Limits) -> CloseReason {
    let shared = &*shared.0;
    let (mut reader, mut writer) = tokio::io::split(io);
    let reason = tokio::select! {
        reason = read(&mut reader, shared) => reason,
        reason = write(&mut writer, shared, limits.io_timeout) => reason,
        reason = keep_alive(shared, limits) => reason,
        () = shared.close.notified() => CloseReason::Shutdown,
    };
    shared.end(reason);
    let _ = timeout(limits.io_timeout, writer.shutdown()).await;
    reason
}

async fn read<R: AsyncRead + Unpin>(reader: &mut R, shared: &Shared) -> CloseReason {
    let mut input = BytesMut::with_capacity(READ_CHUNK_BYTES);
    loop {
        while shared.state.lock().should_pause() {
            shared.drained.notified().await;
        }
        input.reserve(READ_CHUNK_BYTES);
        match reader.read_buf(&mut input).await {
            Ok(0) | Err(_) => return CloseReason::Eof,
            Ok(_) => {}
        }
        match shared.with(|state| state.receive(&mut input)) {
            Ok(events) => {
                if events.incoming {
                    shared.incoming.notify_one();
                }
                if events.acked {
                    shared.acked.notify_waiters();
                }
                if events.pong {
                    shared.pong.notify_one();
                }
            }
            Err(reason) => return reason,
        }
    }
}

async fn write<W: AsyncWrite + Unpin>(writer: &mut W, shared: &Shared, io_timeout: Duration) -> CloseReason {
    let mut out = BytesMut::new();
    loop {
        shared.state.lock().take_out(&mut out);
        if out.is_empty() {
            shared.out.notified().await;
            // Tokio runs a woken task next. Yield so that other ready callers can add frames to
            // this system call.
            tokio::task::yield_now().await;
            continue;
        }
        // The overall deadline also catches a peer that reads only an occasional byte.
        let deadline = Instant::now() + BATCH_TIMEOUT_FACTOR * io_timeout;
        while !out.is_empty() {
            match timeout_at(deadline.min(Instant::now() + io_timeout), writer.write_buf(&mut out)).await {
                Ok(Ok(1..)) => {}
                Ok(_) => return CloseReason::Eof,
                Err(_) => {
                    exceeded::RPC_WRITE_TIME.exceeded();
                    return CloseReason::WriteTimeout;
                }
            }
        }
        match timeout(io_timeout, writer.flush()).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return CloseReason::Eof,
            Err(_) => return CloseReason::WriteTimeout,
        }
        if out.capacity() > MAX_RETAINED_WRITE_BYTES {
            out = BytesMut::new();
        }
        out.clear();
    }
}

async fn keep_alive(shared: &Shared, limits: Limits) -> CloseReason {
    let mut value = 0_u32;
    loop {
        sleep(limits.ping).await;
        shared.with(|state| state.queue(FrameKind::Ping, SYN, 0, value));
        value = value.wrapping_add(1);
        let pong = async {
            while shared.state.lock().pongs != value {
                shared.pong.notified().await;
            }
        };
        if timeout(limits.io_timeout, pong).await.is_err() {
            return CloseReason::KeepaliveTimeout;
        }
    }
}

/// One stream of a session. Dropping it before both sides have finished aborts it.
pub struct Stream {
    shared: Arc<Shared>,
    id: u32,
}

impl Stream {
    /// Completes when the peer has finished or aborted the stream, or the session has ended.
    pub fn peer_closed(&self) -> impl Future<Output = ()> + Send + use<> {
        let (shared, id) = (self.shared.clone(), self.id);
        poll_fn(move |cx| shared.state.lock().poll_peer_closed(id, cx))
    }

    /// Returns whether the stream can be reused for another call.
    pub fn is_idle(&self) -> bool {
        self.shared.state.lock().is_idle(self.id)
    }

    /// Half-closes the stream by sending FIN.
    pub fn finish(&self) {
        self.shared.with(|state| state.finish(self.id));
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if self.shared.with(|state| state.remove(self.id)) {
            self.shared.acked.notify_waiters();
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.shared.with(|state| state.poll_read(self.id, into, cx)).map_err(io::Error::from)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.shared.with(|state| state.poll_write(self.id, bytes, cx)).map_err(io::Error::from)
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.finish();
        Poll::Ready(Ok(()))
    }
}
