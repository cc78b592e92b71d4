//! Serves one connection: detects the HTTP version, and parks the connection during blocking
//! queries.
//!
//! hyper holds 16 KiB of buffers per connection, even while it is idle. A service watcher sends one
//! request and then waits for minutes, and there may be a hundred thousand of them. So once a
//! blocking query waits, the hyper side of an HTTP/1.1 connection is torn down, leaving only the
//! socket and the query's future.
//!
//! To send the response, a new hyper connection is created and fed a short synthetic request. It is
//! torn down again once the response is written, so all responses reuse the same few buffers.
//!
//! Clients must not be able to observe any of this. The fuzz target `http_parking` compares the
//! responses with those of a plain hyper connection.

use crate::middleware::layers::InfallibleService;
use crate::transport::timeouts::{RequestTracker, TimeoutStream};
use bytes::{Buf, Bytes, BytesMut};
use futures::FutureExt;
use futures::future::{BoxFuture, Either, poll_fn};
use hyper::body::{Body, Incoming};
use hyper::header::{CONNECTION, HeaderValue};
use hyper::server::conn::{http1, http2};
use hyper::service::{HttpService, service_fn};
use hyper::{Method, Request, Response, Version};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use std::convert::Infallible;
use std::error::Error;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::sync::watch;

/// The shutdown phase of the listeners, broadcast to every connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Requests are served.
    Open,
    /// In-flight requests are draining.
    Closing,
    /// Remaining requests are aborted.
    Closed,
}

/// hyper's connection settings for each protocol.
pub struct Protocols {
    /// HTTP/1.1 and 1.0.
    pub http1: http1::Builder,
    /// HTTP/2.
    pub http2: http2::Builder<TokioExecutor>,
}

/// The connection preface of HTTP/2 with prior knowledge (RFC 9113 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Synthetic requests that make hyper send a parked response, with and without keep-alive.
const RESUME_REQUEST: &[u8] = b"GET / HTTP/1.1\r\n\r\n";
const RESUME_AND_CLOSE_REQUEST: &[u8] = b"GET / HTTP/1.1\r\nConnection: close\r\n\r\n";

/// Size of the stack buffer for the first read. Most requests fit.
const TYPICAL_REQUEST_BYTES: usize = 512;

/// Serves a connection until it ends or the listeners close. This is not an `async fn`, whose
/// future would store the arguments twice.
///
/// # Errors
/// Returns an error if the client violates the protocol or disconnects.
pub fn serve<'a, S, B>(
    protocols: &'a Protocols,
    stream: TimeoutStream<S>,
    api: impl InfallibleService<Incoming, B>,
    mut phase: watch::Receiver<Phase>,
) -> BoxFuture<'a, hyper::Result<()>>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    let requests = stream.requests().clone();
    let mut stream = Rewound { prefix: Bytes::new(), stream };
    // The lock is uncontended because a connection dispatches requests one at a time.
    let api = Mutex::new(api);
    Box::pin(async move {
        let is_http2 = tokio::select! {
            _ = phase.wait_for(|phase| *phase != Phase::Open) => return Ok(()),
            is_http2 = stream.begins_with(PREFACE) => is_http2,
        };
        match is_http2 {
            Ok(true) => return Box::pin(serve_http2(protocols, stream, api, phase)).await,
            Ok(false) => {}
            Err(_) => return Ok(()),
        }
        let parked = Mutex::new(ParkState::Idle);
        let ready = || poll_fn(|cx| parked.lock().poll(cx));
        let written = || ready().map(|(response, _)| Ok::<_, Infallible>(response));
        let service = |request: Request<Incoming>| {
            if matches!(*parked.lock(), ParkState::Ready(_)) {
                return Either::Left(written());
            }
            if !can_park(&request) {
                *parked.lock() = ParkState::Idle;
                return Either::Right(api.lock().call(request));
            }
            let closes = request.headers().get_all(CONNECTION).iter().any(has_close_option);
            let response = api.lock().call(detached(request)).map(|Ok(response)| response).boxed();
            *parked.lock() = ParkState::Pending { response, closes };
            Either::Left(written())
        };
        let mut current_phase = Phase::Open;
        loop {
            stream = {
                let mut connection =
                    Box::new(protocols.http1.serve_connection(TokioIo::new(stream), service_fn(service)));
                loop {
                    let ended_or_waiting = poll_fn(|cx| match connection.poll_unpin(cx) {
                        Poll::Ready(ended) => Poll::Ready(Some(ended)),
                        Poll::Pending if parked.lock().needs_no_buffers(&requests) => Poll::Ready(None),
                        Poll::Pending => Poll::Pending,
                    });
                    tokio::select! {
                        // Write a ready response before reacting to shutdown.
                        biased;
                        state = ended_or_waiting => match state {
                            Some(ended) => return ended,
                            None => break,
                        },
                        changed = phase.wait_for(|phase| *phase != current_phase) => match changed.map(|phase| *phase) {
                            Ok(Phase::Closing) => {
                                current_phase = Phase::Closing;
                                Pin::new(&mut *connection).graceful_shutdown();
                            }
                            _ => return Ok(()),
                        },
                    }
                }
                into_stream(*connection)
            };
            if matches!(*parked.lock(), ParkState::Sent) {
                *parked.lock() = ParkState::Idle;
                let keep_alive = tokio::select! {
                    biased;
                    readable = stream.wait_readable() => readable,
                    _ = phase.wait_for(|phase| *phase != Phase::Open) => false,
                };
                if keep_alive && current_phase == Phase::Open {
                    continue;
                }
                // The client may already have disconnected.
                let _ = stream.shutdown().await;
                return Ok(());
            }
            let (response, closes) = loop {
                tokio::select! {
                    biased;
                    result = ready() => break result,
                    () = stream.closed() => return Ok(()),
                    changed = phase.wait_for(|phase| *phase != current_phase) => match changed.map(|phase| *phase) {
                        Ok(Phase::Closing) => current_phase = Phase::Closing,
                        _ => return Ok(()),
                    },
                }
            };
            *parked.lock() = ParkState::Ready(response);
            stream.put_back(if closes || *phase.borrow() != Phase::Open {
                RESUME_AND_CLOSE_REQUEST
            } else {
                RESUME_REQUEST
            });
        }
    })
}

async fn serve_http2<S, B>(
    protocols: &Protocols,
    stream: Rewound<TimeoutStream<S>>,
    api: Mutex<impl InfallibleService<Incoming, B>>,
    mut phase: watch::Receiver<Phase>,
) -> hyper::Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    let service = service_fn(move |request| api.lock().call(request));
    let mut connection = pin!(protocols.http2.serve_connection(TokioIo::new(stream), service));
    tokio::select! {
        ended = connection.as_mut() => return ended,
        _ = phase.wait_for(|phase| *phase != Phase::Open) => connection.as_mut().graceful_shutdown(),
    }
    tokio::select! {
        ended = connection.as_mut() => ended,
        _ = phase.wait_for(|phase| *phase == Phase::Closed) => Ok(()),
    }
}

/// Tears down a flushed connection and returns its stream, with any bytes hyper read ahead put
/// back.
fn into_stream<S, A, B>(connection: http1::Connection<TokioIo<Rewound<S>>, A>) -> Rewound<S>
where
    S: AsyncRead + AsyncWrite + Unpin,
    A: HttpService<Incoming, ResBody = B, Error: Into<Box<dyn Error + Send + Sync>>>,
    B: Body<Error: Into<Box<dyn Error + Send + Sync>>> + 'static,
{
    let parts = connection.into_parts();
    let mut stream = parts.io.into_inner();
    stream.put_back(&parts.read_buf);
    stream
}

/// Returns whether a request can be parked: an HTTP/1.1 blocking query without a body.
fn can_park(request: &Request<Incoming>) -> bool {
    let is_blocking =
        |query: &str| query.split('&').any(|pair| pair.starts_with("index=") || pair.starts_with("hash="));
    request.method() == Method::GET
        && request.version() == Version::HTTP_11
        && request.body().is_end_stream()
        && request.uri().query().is_some_and(is_blocking)
}

/// Returns whether a `Connection` header contains the `close` option (RFC 9110 7.6.1).
fn has_close_option(value: &HeaderValue) -> bool {
    value.to_str().is_ok_and(|options| options.split(',').any(|option| option.trim().eq_ignore_ascii_case("close")))
}

/// Copies the URI and header values, which would otherwise keep hyper's whole read buffer alive.
fn detached(mut request: Request<Incoming>) -> Request<Incoming> {
    if let Ok(uri) = request.uri().to_string().try_into() {
        *request.uri_mut() = uri;
    }
    for value in request.headers_mut().values_mut() {
        if let Ok(copy) = HeaderValue::from_bytes(value.as_bytes()) {
            *value = copy;
        }
    }
    request
}

/// The state of a connection's blocking query.
#[derive(Default)]
enum ParkState<B> {
    #[default]
    Idle,
    /// The handler is running. `closes` is set if the connection must close after the response.
    Pending { response: BoxFuture<'static, Response<B>>, closes: bool },
    /// The response is ready to be written.
    Ready(Response<B>),
    /// The response was handed to hyper, and no request has arrived since.
    Sent,
}

impl<B> ParkState<B> {
    /// Returns whether hyper is idle until the response or the next request arrives.
    fn needs_no_buffers(&self, requests: &RequestTracker) -> bool {
        match self {
            ParkState::Pending { .. } => !requests.is_sending(),
            ParkState::Sent => requests.is_idle(),
            ParkState::Idle | ParkState::Ready(_) => false,
        }
    }

    /// Polls for the response and whether the connection closes after it.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<(Response<B>, bool)> {
        if let ParkState::Pending { response, closes } = self {
            let result = (ready!(response.as_mut().poll(cx)), *closes);
            *self = ParkState::Idle;
            return Poll::Ready(result);
        }
        match std::mem::take(self) {
            ParkState::Ready(response) => {
                *self = ParkState::Sent;
                Poll::Ready((response, false))
            }
            _ => Poll::Pending,
        }
    }
}

/// A stream with a prefix of bytes that were put back.
struct Rewound<S> {
    prefix: Bytes,
    stream: S,
}

impl<S: AsyncRead + Unpin> Rewound<S> {
    fn put_back(&mut self, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.prefix = [bytes, &self.prefix].concat().into();
        }
    }

    /// Waits for data without holding a heap buffer. Returns false on EOF or error.
    fn wait_readable(&mut self) -> impl Future<Output = bool> {
        poll_fn(|cx| {
            if self.prefix.is_empty() {
                let mut buffer = [0; TYPICAL_REQUEST_BYTES];
                let mut read = ReadBuf::new(&mut buffer);
                if ready!(Pin::new(&mut self.stream).poll_read(cx, &mut read)).is_ok() {
                    self.put_back(read.filled());
                }
            }
            Poll::Ready(!self.prefix.is_empty())
        })
    }

    /// Peeks at the stream and returns whether it starts with `expected`.
    async fn begins_with(&mut self, expected: &[u8]) -> io::Result<bool> {
        let mut begin = BytesMut::zeroed(expected.len());
        let mut len = 0;
        while len < expected.len() && begin[..len] == expected[..len] {
            match self.read(&mut begin[len..]).await? {
                0 => break,
                read => len += read,
            }
        }
        self.put_back(&begin[..len]);
        Ok(begin[..len] == *expected)
    }
}

impl<S: AsyncRead + Unpin> Rewound<TimeoutStream<S>> {
    /// Completes when the client disconnects. If it sends data instead, that is buffered and a
    /// disconnect is no longer detected.
    async fn closed(&mut self) {
        let mut next = [0; 64];
        if self.prefix.is_empty() {
            match self.stream.inner().read(&mut next).await {
                Ok(0) | Err(_) => return,
                Ok(read) => self.put_back(&next[..read]),
            }
        }
        std::future::pending().await
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Rewound<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.prefix.is_empty() {
            return Pin::new(&mut self.stream).poll_read(cx, into);
        }
        let len = self.prefix.len().min(into.remaining());
        into.put_slice(&self.prefix[..len]);
        self.prefix.advance(len);
        if self.prefix.is_empty() {
            self.prefix = Bytes::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Rewound<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::timeouts::ConnectionTimeouts;
    use http_body_util::Full;
    use std::sync::Arc;
    use tokio::io::{DuplexStream, duplex};
    use tokio::sync::mpsc;
    use tokio::task::JoinHandle;
    use tower::service_fn;

    /// A test connection that yields, for each request, a channel for its response body.
    struct TestConnection {
        client: DuplexStream,
        requests: mpsc::UnboundedReceiver<(String, mpsc::Sender<&'static str>)>,
        phase: watch::Sender<Phase>,
        ended: JoinHandle<hyper::Result<()>>,
    }

    impl TestConnection {
        fn new() -> TestConnection {
            let (client, stream) = duplex(1000);
            let (seen_tx, requests) = mpsc::unbounded_channel();
            let (phase, phases) = watch::channel(Phase::Open);
            let api = service_fn(move |request: Request<Incoming>| {
                let (response, mut responses) = mpsc::channel(1);
                let headers = request.headers().iter().map(|(name, value)| format!(" {name}={value:?}"));
                let seen = format!("{}{}", request.uri(), headers.collect::<String>());
                seen_tx.send((seen, response)).expect("the test listens");
                async move {
                    let text: &str = responses.recv().await.expect("the test responds");
                    Ok::<_, Infallible>(Response::new(Full::new(Bytes::from_static(text.as_bytes()))))
                }
            });
            let ended = tokio::spawn(async move {
                let protocols =
                    Protocols { http1: http1::Builder::new(), http2: http2::Builder::new(TokioExecutor::new()) };
                let stream = TimeoutStream::new(stream, ConnectionTimeouts::default(), Arc::default());
                serve(&protocols, stream, api, phases).await
            });
            TestConnection { client, requests, phase, ended }
        }

        /// Reads until the data ends with `expected`, ignoring earlier bytes such as the date.
        async fn read_until(&mut self, expected: &str) {
            let mut read = Vec::new();
            while !String::from_utf8_lossy(&read).ends_with(expected) {
                let byte = self.client.read_u8().await.unwrap_or_else(|_| panic!("{read:?} and no {expected}"));
                read.push(byte);
            }
        }
    }

    #[tokio::test]
    async fn parked_responses_keep_their_order_and_connection() {
        let mut served = TestConnection::new();
        let both = b"GET /a?index=1 HTTP/1.1\r\nx: y\r\n\r\nGET /b?index=2 HTTP/1.1\r\n\r\n";
        served.client.write_all(both).await.expect("sent");
        for (path, text) in [("/a?index=1 x=\"y\"", "one"), ("/b?index=2", "two")] {
            let (seen, response) = served.requests.recv().await.expect("a request");
            assert_eq!(seen, path);
            tokio::task::yield_now().await;
            response.send(text).await.expect("it waits");
            served.read_until(&format!("\r\n\r\n{text}")).await;
        }
        served.client.write_all(b"GET /c?hash=3 HTTP/1.1\r\nconnection: close\r\n\r\n").await.expect("sent");
        let (_, response) = served.requests.recv().await.expect("a request");
        response.send("three").await.expect("it waits");
        served.read_until("\r\nconnection: close\r\n").await;
        served.ended.await.expect("a task").expect("a clean end");
    }

    #[tokio::test]
    async fn request_after_a_parked_response_may_be_split_anywhere() {
        let mut served = TestConnection::new();
        let next = format!("GET /{} HTTP/1.1\r\n\r\n", "b".repeat(TYPICAL_REQUEST_BYTES));
        // Larger than the connection's buffer.
        let long = &*format!("{}end", "x".repeat(3000)).leak();
        for cut in [0, 1, 100, next.len() - 1, next.len()] {
            let (early, late) = next.as_bytes().split_at(cut);
            served.client.write_all(b"GET /a?index=1 HTTP/1.1\r\n\r\n").await.expect("sent");
            let (_, response) = served.requests.recv().await.expect("a request");
            served.client.write_all(early).await.expect("sent");
            response.send(long).await.expect("it waits");
            served.read_until(long).await;
            served.client.write_all(late).await.expect("sent");
            let (seen, response) = served.requests.recv().await.expect("a request");
            assert_eq!(seen.len(), 1 + TYPICAL_REQUEST_BYTES);
            response.send("next").await.expect("it waits");
            served.read_until("next").await;
        }
    }

    #[tokio::test]
    async fn idle_parked_connection_closes_on_shutdown() {
        let mut served = TestConnection::new();
        served.client.write_all(b"GET /?index=1 HTTP/1.1\r\n\r\n").await.expect("sent");
        served.requests.recv().await.expect("a request").1.send("last").await.expect("it waits");
        served.read_until("last").await;
        served.phase.send_replace(Phase::Closing);
        served.ended.await.expect("a task").expect("a clean end");
    }

    #[tokio::test]
    async fn close_is_found_among_several_connection_options() {
        let mut served = TestConnection::new();
        served.client.write_all(b"GET /?index=1 HTTP/1.1\r\nconnection: TE, Close\r\n\r\n").await.expect("sent");
        let (_, response) = served.requests.recv().await.expect("a request");
        response.send("last").await.expect("it waits");
        served.read_until("last").await;
        served.ended.await.expect("a task").expect("a clean end");
    }

    #[tokio::test]
    async fn disconnect_cancels_the_parked_query() {
        let mut served = TestConnection::new();
        served.client.write_all(b"GET /?index=1 HTTP/1.1\r\n\r\n").await.expect("sent");
        let (_, response) = served.requests.recv().await.expect("a request");
        drop(served.client);
        response.closed().await;
        let _ = served.ended.await.expect("a task");
    }

    #[tokio::test]
    async fn shutdown_completes_the_parked_query_then_closes() {
        let mut served = TestConnection::new();
        served.client.write_all(b"GET /?index=1 HTTP/1.1\r\n\r\n").await.expect("sent");
        let (_, response) = served.requests.recv().await.expect("a request");
        served.phase.send_replace(Phase::Closing);
        tokio::task::yield_now().await;
        response.send("last").await.expect("it waits");
        served.read_until("last").await;
        served.ended.await.expect("a task").expect("a clean end");
    }
}
