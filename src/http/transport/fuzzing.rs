//! Differential fuzzing of connection parking: the same client must get the same bytes from
//! [`connection::serve`] as from a plain hyper connection.
//!
//! The connection is polled by hand, and only after a wake-up. A run is therefore deterministic,
//! and a lost wake-up shows as a missing response.

use crate::middleware::layers::InfallibleService;
use crate::transport::connection::{self, Phase};
use crate::transport::listen::protocols;
use crate::transport::timeouts::{ConnectionTimeouts, RequestTracker, TimeoutStream};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Wake, Waker};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::{Semaphore, watch};

/// Longer inputs are skipped, which keeps every request below hyper's buffer limit.
const MAX_INPUT_BYTES: usize = 16 << 10;

/// Capacity of the pipe to the client. It is small so that responses meet backpressure.
const RESPONSE_PIPE_BYTES: usize = 256;

/// Sends the bytes after the first line to both implementations and compares what the client sees.
///
/// Each byte of the first line is a step of the client: `r` lets one handler respond, a digit reads
/// up to 32 times that many response bytes, and any other byte sends as many request bytes as its
/// value exceeds that of `@`, modulo 256. After the last step, the client sends and reads the rest.
///
/// # Panics
/// Panics if the responses differ, or if only one implementation closes the connection.
pub fn parking(data: &[u8]) {
    let Some(newline) = data.iter().position(|byte| *byte == b'\n') else { return };
    let (steps, requests) = (&data[..newline], &data[newline + 1..]);
    // HTTP/2 connections are never parked.
    if data.len() > MAX_INPUT_BYTES || requests.starts_with(b"PRI") {
        return;
    }
    // Whether hyper rejects a malformed head before its end depends on how it was split into reads,
    // so the last head is always terminated.
    let requests = [requests, b"\r\n\r\n"].concat();
    // The stream's timeouts need a timer. Nothing drives it, so they never fire.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    let _entered = runtime.enter();
    let parked = run(Implementation::Parking, steps, &requests);
    let plain = run(Implementation::PlainHyper, steps, &requests);
    assert_eq!(parked, plain, "parking (left) differs from plain hyper (right)");
}

enum Implementation {
    Parking,
    PlainHyper,
}

/// What the client observed.
#[derive(Debug, Default, PartialEq)]
struct Transcript {
    /// The response bytes, with non-printable ones escaped.
    responses: String,
    closed_by_server: bool,
}

fn run(implementation: Implementation, steps: &[u8], mut requests: &[u8]) -> Transcript {
    let mut protocols = protocols(0);
    protocols.http1.auto_date_header(false);
    let (to_server, from_client) = duplex(requests.len());
    // After a request with an `Upgrade` header, hyper does not flush its response to a later
    // malformed request. How much is lost depends on timing, so such inputs get no backpressure.
    let upgrades = requests.windows(8).any(|window| window.eq_ignore_ascii_case(b"upgrade:"));
    let (from_server, to_client) = duplex(if upgrades { usize::MAX } else { RESPONSE_PIPE_BYTES });
    let stream = tokio::io::join(from_client, to_client);
    let (permits, tracker) = (Arc::new(Semaphore::new(0)), Arc::new(RequestTracker::default()));
    let service = echo_service(permits.clone(), tracker.clone());
    let (_phase, phases) = watch::channel(Phase::Open);
    let server = match implementation {
        Implementation::Parking => {
            let stream = TimeoutStream::new(stream, ConnectionTimeouts::default(), tracker);
            connection::serve(&protocols, stream, service, phases)
        }
        Implementation::PlainHyper => {
            protocols.http1.serve_connection(TokioIo::new(stream), TowerToHyperService::new(service)).boxed()
        }
    };
    let woken = Arc::new(WakeFlag(AtomicBool::new(true)));
    let mut client = Client { server: Some(server), woken, to_server, from_server, transcript: Transcript::default() };

    for step in steps {
        match step {
            b'r' => permits.add_permits(1),
            b'0'..=b'9' => drop(client.read(32 * usize::from(step - b'0'))),
            _ => {
                let (chunk, rest) = requests.split_at(requests.len().min(step.wrapping_sub(b'@').into()));
                client.send(chunk);
                requests = rest;
            }
        }
        client.run_server();
    }
    client.send(requests);
    client.run_server();
    // One permit at a time, so that each remaining handler has to wait for its own.
    loop {
        while client.read(RESPONSE_PIPE_BYTES) > 0 {
            client.run_server();
        }
        if permits.available_permits() > 0 {
            return client.transcript;
        }
        permits.add_permits(1);
        client.run_server();
    }
}

/// Returns a service that takes one of `permits` and then responds with a dump of the request. The
/// response is chunked if the path contains `chunked`.
fn echo_service(
    permits: Arc<Semaphore>,
    tracker: Arc<RequestTracker>,
) -> impl InfallibleService<Incoming, BoxBody<Bytes, Infallible>> + Clone {
    tower::service_fn(move |request: Request<Incoming>| {
        let (permits, in_flight) = (permits.clone(), tracker.begin());
        async move {
            permits.acquire().await.expect("the semaphore is never closed").forget();
            let (head, body) = request.into_parts();
            let body = body.collect().await.ok().map(|body| body.to_bytes());
            let dump =
                Bytes::from(format!("{} {} {:?} {:?} {body:?}", head.method, head.uri, head.version, head.headers));
            let body = if head.uri.path().contains("chunked") {
                BoxBody::new(StreamBody::new(futures::stream::iter([Ok(Frame::data(dump))])))
            } else {
                BoxBody::new(Full::new(dump))
            };
            // As in the API, a request is in flight until its response body is dropped.
            let body = body.map_err(move |error| {
                let _held = &in_flight;
                error
            });
            Ok(Response::new(BoxBody::new(body)))
        }
    })
}

struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Relaxed);
    }
}

/// The client's end of a connection, together with the future that serves the other end.
struct Client<'a> {
    /// `None` once the future has completed.
    server: Option<BoxFuture<'a, hyper::Result<()>>>,
    woken: Arc<WakeFlag>,
    to_server: DuplexStream,
    from_server: DuplexStream,
    transcript: Transcript,
}

impl Client<'_> {
    /// Polls the server until it has completed or waits for the client or a permit.
    fn run_server(&mut self) {
        let waker = Waker::from(self.woken.clone());
        while self.woken.0.swap(false, Relaxed) {
            self.server.take_if(|server| server.poll_unpin(&mut Context::from_waker(&waker)).is_ready());
        }
    }

    fn send(&mut self, bytes: &[u8]) {
        // The write fails if the server has closed the connection, which `read` records.
        let _ = self.to_server.write_all(bytes).now_or_never().expect("the pipe holds all requests");
    }

    /// Reads up to `max_bytes` that are already available, and returns their number.
    fn read(&mut self, max_bytes: usize) -> usize {
        let mut buffer = vec![0; max_bytes];
        let Some(Ok(length)) = self.from_server.read(&mut buffer).now_or_never() else { return 0 };
        self.transcript.responses.extend(buffer[..length].escape_ascii().map(char::from));
        self.transcript.closed_by_server |= length == 0 && max_bytes > 0;
        length
    }
}
