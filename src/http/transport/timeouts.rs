//! Connection timeouts: idle, header read and response write. Request body timeouts are applied
//! where bodies are read.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};
use tribune_telemetry::limits;

/// The timeouts of a connection.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionTimeouts {
    /// Maximum time with no request in flight and no data.
    pub idle: Duration,
    /// Maximum time from the first byte of a request to the end of its headers.
    pub head: Duration,
    /// Maximum time that a write may make no progress.
    pub write: Duration,
    /// Maximum time to drain client data after the last response (lingering close).
    pub linger: Duration,
    /// Maximum wait for the next response chunk after EOF from the client, which may be gone or
    /// only half-closed.
    pub half_closed: Duration,
}

impl Default for ConnectionTimeouts {
    fn default() -> Self {
        ConnectionTimeouts {
            // Longer than clients keep idle connections (90 s).
            idle: Duration::from_secs(120),
            head: Duration::from_secs(10),
            write: Duration::from_secs(30),
            linger: Duration::from_secs(30),
            half_closed: Duration::from_secs(10),
        }
    }
}

/// Tracks the requests of one connection.
#[derive(Debug, Default)]
pub struct RequestTracker {
    started_count: AtomicU64,
    in_flight: AtomicUsize,
    unread: AtomicBool,
    sending: AtomicBool,
    shutting_down: AtomicBool,
}

impl RequestTracker {
    /// Counts a request as in flight until the returned guard is dropped.
    pub fn begin(self: &Arc<RequestTracker>) -> InFlightGuard {
        self.started_count.fetch_add(1, Relaxed);
        self.in_flight.fetch_add(1, Relaxed);
        InFlightGuard(self.clone())
    }

    /// Returns whether a write is blocked by backpressure from the client.
    pub fn is_sending(&self) -> bool {
        self.sending.load(Relaxed)
    }

    /// Returns whether all responses are sent and the connection stays open.
    pub fn is_idle(&self) -> bool {
        self.in_flight.load(Relaxed) == 0 && !self.is_sending() && !self.shutting_down.load(Relaxed)
    }

    /// Records that the connection will close with request data unread.
    pub fn leave_unread(&self) {
        self.unread.store(true, Relaxed);
    }
}

/// Guard for an in-flight request.
pub struct InFlightGuard(Arc<RequestTracker>);

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Relaxed);
    }
}

/// What the reader is waiting for. The value is the number of requests begun so far.
#[derive(Clone, Copy, PartialEq)]
enum Wait {
    /// The first byte of a request.
    Request(u64),
    /// The rest of its headers.
    Head(u64),
}

/// A timer that is cheap to postpone, since it is reset far more often than it fires.
#[derive(Default)]
struct LazyTimer {
    at: Option<Instant>,
    sleep: Option<Pin<Box<Sleep>>>,
}

impl LazyTimer {
    fn set(&mut self, after: Duration) {
        self.at = Some(Instant::now() + after);
    }

    fn clear(&mut self) {
        self.at = None;
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(at) = self.at else { return Poll::Pending };
        let sleep = self.sleep.get_or_insert_with(|| Box::pin(sleep_until(at)));
        if sleep.deadline() > at {
            sleep.as_mut().reset(at);
        }
        loop {
            ready!(sleep.as_mut().poll(cx));
            if sleep.deadline() >= at {
                return Poll::Ready(());
            }
            sleep.as_mut().reset(at);
        }
    }
}

/// A lingering close ends after this much silence from the client.
const LINGER_IDLE_TIMEOUT: Duration = Duration::from_secs(2);

/// The first bytes of the HTTP/2 connection preface.
const HTTP2: &[u8] = b"PRI";

/// A stream that enforces [`ConnectionTimeouts`].
pub struct TimeoutStream<S> {
    stream: S,
    timeouts: ConnectionTimeouts,
    requests: Arc<RequestTracker>,
    /// Number of bytes of [`HTTP2`] matched so far, or `None` after a mismatch.
    preface_matched: Option<usize>,
    wait: Option<Wait>,
    read_timer: LazyTimer,
    write_timer: LazyTimer,
    /// Set while EOF is withheld from hyper, which would otherwise drop a pending response.
    half_closed: LazyTimer,
    /// The end of the lingering close, set once the write side is shut down.
    linger_deadline: Option<Instant>,
}

impl<S> TimeoutStream<S> {
    /// Wraps a stream whose requests are tracked in `requests`.
    pub fn new(stream: S, timeouts: ConnectionTimeouts, requests: Arc<RequestTracker>) -> TimeoutStream<S> {
        TimeoutStream {
            stream,
            timeouts,
            requests,
            preface_matched: Some(0),
            wait: None,
            read_timer: LazyTimer::default(),
            write_timer: LazyTimer::default(),
            half_closed: LazyTimer::default(),
            linger_deadline: None,
        }
    }

    /// Returns the underlying stream, which reports EOF without delay.
    pub fn inner(&mut self) -> &mut S {
        &mut self.stream
    }

    /// Returns the connection's request tracker.
    pub fn requests(&self) -> &Arc<RequestTracker> {
        &self.requests
    }

    /// Returns whether the client may still be sending a request that will not be read.
    fn has_unread_request(&self) -> bool {
        self.requests.unread.load(Relaxed) || matches!(self.wait, Some(Wait::Head(_)))
    }

    /// Updates the read timeout after data arrived.
    fn on_read(&mut self, bytes: &[u8]) {
        if let Some(matched) = self.preface_matched
            && matched < HTTP2.len()
        {
            let rest = &HTTP2[matched..];
            let fits = rest.iter().zip(bytes).all(|(expected, byte)| expected == byte);
            self.preface_matched = fits.then(|| HTTP2.len().min(matched + bytes.len()));
            self.wait = None;
        }
        if self.preface_matched == Some(HTTP2.len()) {
            // HTTP/2 frames need not be requests, and only requests reset the idle timeout.
            return;
        }
        let started_count = self.requests.started_count.load(Relaxed);
        if self.requests.in_flight.load(Relaxed) > 0 {
            self.wait = None;
        } else if self.wait != Some(Wait::Head(started_count)) {
            self.wait = Some(Wait::Head(started_count));
            self.read_timer.set(self.timeouts.head);
        }
    }

    /// Polls the idle or header timeout while no data is available.
    fn poll_read_timeout(&mut self, cx: &mut Context<'_>) -> Poll<Wait> {
        if self.requests.in_flight.load(Relaxed) > 0 {
            self.wait = None;
            self.read_timer.clear();
            return Poll::Pending;
        }
        let started_count = self.requests.started_count.load(Relaxed);
        let wait = match self.wait {
            Some(wait @ (Wait::Head(before) | Wait::Request(before))) if before == started_count => wait,
            _ => {
                self.read_timer.set(self.timeouts.idle);
                Wait::Request(started_count)
            }
        };
        self.wait = Some(wait);
        self.read_timer.poll(cx).map(|()| wait)
    }

    /// Handles EOF from the client. Ready once hyper may see it.
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.requests.in_flight.load(Relaxed) == 0 && !self.requests.is_sending() {
            return Poll::Ready(());
        }
        if self.half_closed.at.is_none() {
            self.half_closed.set(self.timeouts.half_closed);
        }
        self.half_closed.poll(cx)
    }

    /// Wakes the reader after a write if EOF is being withheld, since that may have been the last
    /// chunk.
    fn note_written(&mut self, cx: &Context<'_>, written: &Poll<io::Result<usize>>) {
        if self.half_closed.at.is_some() && written.is_ready() {
            self.half_closed.clear();
            cx.waker().wake_by_ref();
        }
    }

    fn apply_write_timeout<T>(&mut self, cx: &mut Context<'_>, done: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        self.requests.sending.store(done.is_pending(), Relaxed);
        if done.is_ready() {
            self.write_timer.clear();
            return done;
        }
        if self.write_timer.at.is_none() {
            self.write_timer.set(self.timeouts.write);
        }
        ready!(self.write_timer.poll(cx));
        limits::HTTP_WRITE_TIME.exceeded();
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for TimeoutStream<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = into.filled().len();
        match Pin::new(&mut this.stream).poll_read(cx, into) {
            Poll::Ready(Ok(())) => {
                if into.filled().len() > before {
                    this.on_read(&into.filled()[before..]);
                    return Poll::Ready(Ok(()));
                }
                this.poll_end(cx).map(Ok)
            }
            // TLS closed without `close_notify`. Earlier requests were still complete.
            Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                this.poll_end(cx).map(|()| Err(error))
            }
            Poll::Ready(failed) => Poll::Ready(failed),
            // On idle timeout, report EOF as if the client had closed.
            Poll::Pending => match ready!(this.poll_read_timeout(cx)) {
                Wait::Request(_) => Poll::Ready(Ok(())),
                Wait::Head(_) => {
                    limits::HTTP_HEADER_TIME.exceeded();
                    Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
                }
            },
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for TimeoutStream<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = Pin::new(&mut this.stream).poll_write(cx, bytes);
        this.note_written(cx, &written);
        this.apply_write_timeout(cx, written)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = Pin::new(&mut this.stream).poll_write_vectored(cx, slices);
        this.note_written(cx, &written);
        this.apply_write_timeout(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let flushed = Pin::new(&mut this.stream).poll_flush(cx);
        this.apply_write_timeout(cx, flushed)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.linger_deadline.is_none() {
            this.requests.shutting_down.store(true, Relaxed);
            let ended = Pin::new(&mut this.stream).poll_shutdown(cx);
            ready!(this.apply_write_timeout(cx, ended))?;
            this.linger_deadline = Some(Instant::now() + this.timeouts.linger);
            this.read_timer.set(LINGER_IDLE_TIMEOUT);
        }
        if this.has_unread_request() { this.poll_linger(cx).map(Ok) } else { Poll::Ready(Ok(())) }
    }
}

impl<S: AsyncRead + Unpin> TimeoutStream<S> {
    /// Discards what the client still sends. Closing with unread data would send a TCP reset, which
    /// destroys any response the client has not read yet.
    fn poll_linger(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut space = [0; 8 << 10];
        loop {
            let mut into = ReadBuf::new(&mut space);
            match Pin::new(&mut self.stream).poll_read(cx, &mut into) {
                Poll::Ready(Ok(()))
                    if !into.filled().is_empty() && self.linger_deadline.is_some_and(|end| Instant::now() < end) =>
                {
                    self.read_timer.set(LINGER_IDLE_TIMEOUT);
                }
                Poll::Ready(_) => return Poll::Ready(()),
                Poll::Pending => return self.read_timer.poll(cx),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    const LONG: Duration = Duration::from_secs(3600);
    const SHORT: Duration = Duration::from_millis(20);

    fn timeout_stream(
        timeouts: ConnectionTimeouts,
    ) -> (TimeoutStream<DuplexStream>, DuplexStream, Arc<RequestTracker>) {
        let (server, client) = duplex(1000);
        let requests = Arc::new(RequestTracker::default());
        (TimeoutStream::new(server, timeouts, requests.clone()), client, requests)
    }

    #[tokio::test]
    async fn header_timeout_applies_to_headers_but_not_bodies() {
        let (mut stream, mut client, requests) = timeout_stream(ConnectionTimeouts {
            idle: LONG,
            head: Duration::from_millis(200),
            write: LONG,
            linger: LONG,
            half_closed: LONG,
        });
        client.write_all(b"PUT ").await.expect("sent");
        let mut bytes = [0; 100];
        assert_eq!(stream.read(&mut bytes).await.expect("read"), 4);
        let request = requests.begin();
        let waiting = tokio::time::timeout(Duration::from_millis(500), stream.read(&mut bytes)).await;
        assert!(waiting.is_err(), "no timeout while a request is in flight");
        drop(request);
        client.write_all(b"G").await.expect("sent");
        assert_eq!(stream.read(&mut bytes).await.expect("read"), 1);
        client.write_all(b"E").await.expect("sent");
        assert_eq!(stream.read(&mut bytes).await.expect("read"), 1);
        let failed = stream.read(&mut bytes).await.expect_err("more bytes do not give more time");
        assert_eq!(failed.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn an_idle_connection_ends_and_http2_is_idle_between_its_frames() {
        let (mut stream, client, _) = timeout_stream(ConnectionTimeouts {
            idle: SHORT,
            head: LONG,
            write: LONG,
            linger: LONG,
            half_closed: LONG,
        });
        assert_eq!(stream.read(&mut [0; 10]).await.expect("an end"), 0);
        drop(client);
        let (mut stream, mut client, _) = timeout_stream(ConnectionTimeouts {
            idle: SHORT,
            head: LONG,
            write: LONG,
            linger: LONG,
            half_closed: LONG,
        });
        for chunk in [&b"P"[..], b"R", b"I * HTTP/2.0\r\n\r\nSM\r\n\r\n"] {
            client.write_all(chunk).await.expect("sent");
            assert_eq!(stream.read(&mut [0; 100]).await.expect("read"), chunk.len());
        }
        assert_eq!(stream.read(&mut [0; 10]).await.expect("an end"), 0);
    }

    #[tokio::test]
    async fn lingering_close_drains_the_request_with_a_deadline() {
        let timeouts = ConnectionTimeouts { idle: LONG, head: LONG, write: LONG, linger: LONG, half_closed: LONG };
        let (mut stream, mut client, requests) = timeout_stream(timeouts);
        client.write_all(&[0; 1000]).await.expect("sent");
        stream.shutdown().await.expect("closes immediately without an unread request");
        requests.leave_unread();
        let (closed, sent) = tokio::join!(stream.shutdown(), async {
            client.write_all(&[0; 5000]).await.expect("taken");
            client.shutdown().await
        });
        closed.and(sent).expect("read to the end");

        let (mut stream, mut client, requests) = timeout_stream(ConnectionTimeouts { linger: SHORT, ..timeouts });
        requests.leave_unread();
        let closed = tokio::spawn(async move { stream.shutdown().await });
        while client.write_all(&[0; 1000]).await.is_ok() {
            tokio::task::yield_now().await;
        }
        closed.await.expect("a task").expect("lingering times out");
    }

    #[tokio::test]
    async fn write_times_out_if_the_client_stops_reading() {
        let (mut stream, mut client, _) = timeout_stream(ConnectionTimeouts {
            idle: LONG,
            head: LONG,
            write: SHORT,
            linger: LONG,
            half_closed: LONG,
        });
        stream.write_all(&[0; 1000]).await.expect("fits in the buffer");
        client.read_exact(&mut [0; 500]).await.expect("read");
        stream.write_all(&[0; 500]).await.expect("fits in the buffer again");
        let failed = stream.write_all(&[0; 1]).await.expect_err("the client is not reading");
        assert_eq!(failed.kind(), io::ErrorKind::TimedOut);
    }
}
