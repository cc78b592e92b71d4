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

use super::connection_times::{Requests, Watched};
use super::layers::Answers;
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
use smallvec::SmallVec;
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
const AGAIN: &[u8] = b"GET / HTTP/1.1\r\n\r\n";
const AGAIN_AND_CLOSE: &[u8] = b"GET / HTTP/1.1\r\nConnection: close\r\n\r\n";

/// Size of the stack buffer for the first read. Most requests fit.
const USUAL_REQUEST: usize = 512;

/// Writes up to this size are copied into one buffer, because `writev` takes the kernel's slower
/// file path.
const SHORT_ANSWER: usize = 4096;

/// Serves a connection until it ends or the listeners close. This is not an `async fn`, whose
/// future would store the arguments twice.
///
/// # Errors
/// Returns an error if the client violates the protocol or disconnects.
pub fn serve<'a, S, B>(
    protocols: &'a Protocols,
    stream: Watched<S>,
    api: impl Answers<Incoming, B>,
    mut phase: watch::Receiver<Phase>,
) -> BoxFuture<'a, hyper::Result<()>>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    let requests = stream.requests().clone();
    let mut stream = Rewound { before: Bytes::new(), stream };
    // The lock is uncontended because a connection dispatches requests one at a time.
    let api = Mutex::new(api);
    Box::pin(async move {
        let begun = tokio::select! {
            _ = phase.wait_for(|phase| *phase != Phase::Open) => return Ok(()),
            begun = stream.begins_with(PREFACE) => begun,
        };
        match begun {
            Ok(true) => return Box::pin(serve_http2(protocols, stream, api, phase)).await,
            Ok(false) => {}
            Err(_) => return Ok(()),
        }
        let awaited = Mutex::new(Awaited::Nothing);
        let answered = || poll_fn(|cx| awaited.lock().poll(cx));
        let written = || answered().map(|(answer, _)| Ok::<_, Infallible>(answer));
        let service = |request: Request<Incoming>| {
            if matches!(*awaited.lock(), Awaited::Here(_)) {
                return Either::Left(written());
            }
            if !may_wait(&request) {
                *awaited.lock() = Awaited::Nothing;
                return Either::Right(api.lock().call(request));
            }
            let closes = request.headers().get_all(CONNECTION).iter().any(says_close);
            let answer = api.lock().call(detached(request)).map(|Ok(answer)| answer).boxed();
            *awaited.lock() = Awaited::Coming { answer, closes };
            Either::Left(written())
        };
        let mut now = Phase::Open;
        loop {
            stream = {
                let mut connection =
                    Box::new(protocols.http1.serve_connection(TokioIo::new(stream), service_fn(service)));
                loop {
                    let ended_or_waiting = poll_fn(|cx| match connection.poll_unpin(cx) {
                        Poll::Ready(ended) => Poll::Ready(Some(ended)),
                        Poll::Pending if awaited.lock().needs_no_buffers(&requests) => Poll::Ready(None),
                        Poll::Pending => Poll::Pending,
                    });
                    tokio::select! {
                        // Write a ready response before reacting to shutdown.
                        biased;
                        state = ended_or_waiting => match state {
                            Some(ended) => return ended,
                            None => break,
                        },
                        changed = phase.wait_for(|phase| *phase != now) => match changed.map(|phase| *phase) {
                            Ok(Phase::Closing) => {
                                now = Phase::Closing;
                                Pin::new(&mut *connection).graceful_shutdown();
                            }
                            _ => return Ok(()),
                        },
                    }
                }
                taken_back(*connection)
            };
            if matches!(*awaited.lock(), Awaited::Given) {
                *awaited.lock() = Awaited::Nothing;
                let goes_on = tokio::select! {
                    biased;
                    heard = stream.hear() => heard,
                    _ = phase.wait_for(|phase| *phase != Phase::Open) => false,
                };
                if goes_on && now == Phase::Open {
                    continue;
                }
                // The client may already have disconnected.
                let _ = stream.shutdown().await;
                return Ok(());
            }
            let (answer, closes) = loop {
                tokio::select! {
                    biased;
                    answered = answered() => break answered,
                    () = stream.closed() => return Ok(()),
                    changed = phase.wait_for(|phase| *phase != now) => match changed.map(|phase| *phase) {
                        Ok(Phase::Closing) => now = Phase::Closing,
                        _ => return Ok(()),
                    },
                }
            };
            *awaited.lock() = Awaited::Here(answer);
            stream.put_back(if closes || *phase.borrow() != Phase::Open { AGAIN_AND_CLOSE } else { AGAIN });
        }
    })
}

async fn serve_http2<S, B>(
    protocols: &Protocols,
    stream: Rewound<Watched<S>>,
    api: Mutex<impl Answers<Incoming, B>>,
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
fn taken_back<S, A, B>(connection: http1::Connection<TokioIo<Rewound<S>>, A>) -> Rewound<S>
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
fn may_wait(request: &Request<Incoming>) -> bool {
    let asks = |query: &str| query.split('&').any(|pair| pair.starts_with("index=") || pair.starts_with("hash="));
    request.method() == Method::GET
        && request.version() == Version::HTTP_11
        && request.body().is_end_stream()
        && request.uri().query().is_some_and(asks)
}

/// Returns whether a `Connection` header contains the `close` option (RFC 9110 7.6.1).
fn says_close(value: &HeaderValue) -> bool {
    value.to_str().is_ok_and(|words| words.split(',').any(|word| word.trim().eq_ignore_ascii_case("close")))
}

/// Copies the URI and header values, which would otherwise keep hyper's whole read buffer alive.
fn detached(mut request: Request<Incoming>) -> Request<Incoming> {
    if let Ok(uri) = request.uri().to_string().try_into() {
        *request.uri_mut() = uri;
    }
    for value in request.headers_mut().values_mut() {
        if let Ok(own) = HeaderValue::from_bytes(value.as_bytes()) {
            *value = own;
        }
    }
    request
}

/// The state of a connection's blocking query.
#[derive(Default)]
enum Awaited<B> {
    #[default]
    Nothing,
    /// The handler is running. `closes` is set if the connection must close after the response.
    Coming { answer: BoxFuture<'static, Response<B>>, closes: bool },
    /// The response is ready to be written.
    Here(Response<B>),
    /// The response was handed to hyper, and no request has arrived since.
    Given,
}

impl<B> Awaited<B> {
    /// Returns whether hyper is idle until the response or the next request arrives.
    fn needs_no_buffers(&self, requests: &Requests) -> bool {
        match self {
            Awaited::Coming { .. } => !requests.is_sending(),
            Awaited::Given => requests.is_idle(),
            Awaited::Nothing | Awaited::Here(_) => false,
        }
    }

    /// Polls for the response and whether the connection closes after it.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<(Response<B>, bool)> {
        if let Awaited::Coming { answer, closes } = self {
            let answered = (ready!(answer.as_mut().poll(cx)), *closes);
            *self = Awaited::Nothing;
            return Poll::Ready(answered);
        }
        match std::mem::take(self) {
            Awaited::Here(answer) => {
                *self = Awaited::Given;
                Poll::Ready((answer, false))
            }
            _ => Poll::Pending,
        }
    }
}

/// A stream with a prefix of bytes that were put back.
struct Rewound<S> {
    before: Bytes,
    stream: S,
}

impl<S: AsyncRead + Unpin> Rewound<S> {
    fn put_back(&mut self, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.before = [bytes, &self.before].concat().into();
        }
    }

    /// Waits for data without holding a heap buffer. Returns false on EOF or error.
    fn hear(&mut self) -> impl Future<Output = bool> {
        poll_fn(|cx| {
            if self.before.is_empty() {
                let mut room = [0; USUAL_REQUEST];
                let mut read = ReadBuf::new(&mut room);
                if ready!(Pin::new(&mut self.stream).poll_read(cx, &mut read)).is_ok() {
                    self.put_back(read.filled());
                }
            }
            Poll::Ready(!self.before.is_empty())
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

impl<S: AsyncRead + Unpin> Rewound<Watched<S>> {
    /// Completes when the client disconnects. If it sends data instead, that is buffered and a
    /// disconnect is no longer detected.
    async fn closed(&mut self) {
        let mut next = [0; 64];
        if self.before.is_empty() {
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
        if self.before.is_empty() {
            return Pin::new(&mut self.stream).poll_read(cx, into);
        }
        let len = self.before.len().min(into.remaining());
        into.put_slice(&self.before[..len]);
        self.before.advance(len);
        if self.before.is_empty() {
            self.before = Bytes::new();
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
        if slices.iter().map(|slice| slice.len()).sum::<usize>() > SHORT_ANSWER {
            return Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        }
        let mut whole = SmallVec::<[u8; SHORT_ANSWER]>::new();
        slices.iter().for_each(|slice| whole.extend_from_slice(slice));
        self.poll_write(cx, &whole)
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
    use super::super::connection_times::ConnectionTimes;
    use super::*;
    use http_body_util::Full;
    use std::sync::Arc;
    use tokio::io::{DuplexStream, duplex};
    use tokio::sync::mpsc;
    use tokio::task::JoinHandle;
    use tower::service_fn;

    /// A test connection that yields, for each request, a channel for its response body.
    struct Served {
        client: DuplexStream,
        requests: mpsc::UnboundedReceiver<(String, mpsc::Sender<&'static str>)>,
        phase: watch::Sender<Phase>,
        ended: JoinHandle<hyper::Result<()>>,
    }

    impl Served {
        fn new() -> Served {
            let (client, stream) = duplex(1000);
            let (told, requests) = mpsc::unbounded_channel();
            let (phase, phases) = watch::channel(Phase::Open);
            let api = service_fn(move |request: Request<Incoming>| {
                let (answer, mut answers) = mpsc::channel(1);
                let headers = request.headers().iter().map(|(name, value)| format!(" {name}={value:?}"));
                let seen = format!("{}{}", request.uri(), headers.collect::<String>());
                told.send((seen, answer)).expect("the test listens");
                async move {
                    let text: &str = answers.recv().await.expect("the test responds");
                    Ok::<_, Infallible>(Response::new(Full::new(Bytes::from_static(text.as_bytes()))))
                }
            });
            let ended = tokio::spawn(async move {
                let protocols =
                    Protocols { http1: http1::Builder::new(), http2: http2::Builder::new(TokioExecutor::new()) };
                let stream = Watched::new(stream, ConnectionTimes::default(), Arc::default());
                serve(&protocols, stream, api, phases).await
            });
            Served { client, requests, phase, ended }
        }

        /// Reads until the data ends with `expected`, ignoring earlier bytes such as the date.
        async fn reads(&mut self, expected: &str) {
            let mut read = Vec::new();
            while !String::from_utf8_lossy(&read).ends_with(expected) {
                let byte = self.client.read_u8().await.unwrap_or_else(|_| panic!("{read:?} and no {expected}"));
                read.push(byte);
            }
        }
    }

    #[tokio::test]
    async fn answers_that_were_waited_for_keep_their_order_and_their_connection() {
        let mut served = Served::new();
        let both = b"GET /a?index=1 HTTP/1.1\r\nx: y\r\n\r\nGET /b?index=2 HTTP/1.1\r\n\r\n";
        served.client.write_all(both).await.expect("sent");
        for (path, text) in [("/a?index=1 x=\"y\"", "one"), ("/b?index=2", "two")] {
            let (seen, answer) = served.requests.recv().await.expect("a request");
            assert_eq!(seen, path);
            tokio::task::yield_now().await;
            answer.send(text).await.expect("it waits");
            served.reads(&format!("\r\n\r\n{text}")).await;
        }
        served.client.write_all(b"GET /c?hash=3 HTTP/1.1\r\nconnection: close\r\n\r\n").await.expect("sent");
        let (_, answer) = served.requests.recv().await.expect("a request");
        answer.send("three").await.expect("it waits");
        served.reads("\r\nconnection: close\r\n").await;
        served.ended.await.expect("a task").expect("a clean end");
    }

    #[tokio::test]
    async fn after_an_answer_that_was_waited_for_any_request_may_follow_in_any_pieces() {
        let mut served = Served::new();
        let next = format!("GET /{} HTTP/1.1\r\n\r\n", "b".repeat(USUAL_REQUEST));
        // Larger than the connection's buffer.
        let long = &*format!("{}end", "x".repeat(3000)).leak();
        for cut in [0, 1, 100, next.len() - 1, next.len()] {
            let (early, late) = next.as_bytes().split_at(cut);
            served.client.write_all(b"GET /a?index=1 HTTP/1.1\r\n\r\n").await.expect("sent");
            let (_, answer) = served.requests.recv().await.expect("a request");
            served.client.write_all(early).await.expect("sent");
            answer.send(long).await.expect("it waits");
            served.reads(long).await;
            served.client.write_all(late).await.expect("sent");
            let (seen, answer) = served.requests.recv().await.expect("a request");
            assert_eq!(seen.len(), 1 + USUAL_REQUEST);
            answer.send("next").await.expect("it waits");
            served.reads("next").await;
        }
    }

    #[tokio::test]
    async fn a_connection_that_rests_after_its_answer_ends_at_a_stop() {
        let mut served = Served::new();
        served.client.write_all(b"GET /?index=1 HTTP/1.1\r\n\r\n").await.expect("sent");
        served.requests.recv().await.expect("a request").1.send("last").await.expect("it waits");
        served.reads("last").await;
        served.phase.send_replace(Phase::Closing);
        served.ended.await.expect("a task").expect("a clean end");
    }

    #[tokio::test]
    async fn close_is_one_word_of_several() {
        let mut served = Served::new();
        served.client.write_all(b"GET /?index=1 HTTP/1.1\r\nconnection: TE, Close\r\n\r\n").await.expect("sent");
        let (_, answer) = served.requests.recv().await.expect("a request");
        answer.send("last").await.expect("it waits");
        served.reads("last").await;
        served.ended.await.expect("a task").expect("a clean end");
    }

    #[tokio::test]
    async fn a_client_that_goes_away_is_not_waited_for() {
        let mut served = Served::new();
        served.client.write_all(b"GET /?index=1 HTTP/1.1\r\n\r\n").await.expect("sent");
        let (_, answer) = served.requests.recv().await.expect("a request");
        drop(served.client);
        answer.closed().await;
        let _ = served.ended.await.expect("a task");
    }

    #[tokio::test]
    async fn what_waits_at_a_stop_is_answered_and_then_the_connection_ends() {
        let mut served = Served::new();
        served.client.write_all(b"GET /?index=1 HTTP/1.1\r\n\r\n").await.expect("sent");
        let (_, answer) = served.requests.recv().await.expect("a request");
        served.phase.send_replace(Phase::Closing);
        tokio::task::yield_now().await;
        answer.send("last").await.expect("it waits");
        served.reads("last").await;
        served.ended.await.expect("a task").expect("a clean end");
    }
}
