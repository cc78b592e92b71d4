//! Request bodies: size budgets, timeouts, and draining of data that a handler did not read
//! (`docs/limits.md`).

use crate::middleware::layers::InfallibleService;
use crate::transport::timeouts::RequestTracker;
use axum::body::Body;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body as _, Frame, Incoming, SizeHint};
use hyper::header::{CONNECTION, EXPECT, HeaderValue};
use hyper::{Request, Version};
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};
use tower::service_fn;
use tribune_rpc::Budget;
use tribune_telemetry::limits;
use tribune_types::bounds::DOCUMENT_BYTES;
use tribune_types::{Error, Result};

/// Default body size limit in bytes.
pub const BODY_LIMIT: usize = DOCUMENT_BYTES;

/// Memory budgets for in-flight request bodies, in total and per client IP.
const MAX_TOTAL_BYTES: usize = 256 << 20;
const MAX_CLIENT_BYTES: usize = 128 << 20;

/// Bodies up to this size are accepted from any client and are not counted.
pub const SMALL_BODY_BYTES: usize = 16 << 10;

/// Maximum time between two chunks of a body.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Total time allowed for a body, extended by a second for every [`MIN_BYTES_PER_SECOND`] bytes
/// received.
const BASE_TIMEOUT: Duration = Duration::from_secs(60);
const MIN_BYTES_PER_SECOND: u64 = 4 << 10;

/// Limits for draining an unread body before responding, which lets the connection be reused.
const MAX_DRAIN_BYTES: u64 = 256 << 10;
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// Creates the global budget for request bodies.
pub fn budget() -> Arc<Budget> {
    Budget::new(MAX_TOTAL_BYTES, SMALL_BODY_BYTES, &limits::HTTP_BODIES)
}

/// Creates a client's share of the global budget.
pub fn client_budget(global: &Arc<Budget>) -> Arc<Budget> {
    Budget::child(global, MAX_CLIENT_BYTES)
}

/// A streaming request body with timeouts.
pub struct Upload {
    /// The mutex is uncontended. It only makes the request `Sync`.
    body: Mutex<Body>,
    /// When the first chunk was requested.
    began: Option<Instant>,
    received: u64,
}

impl Upload {
    /// Wraps an unread body, or returns `None` if it is empty.
    pub fn new(body: Body) -> Option<Upload> {
        (!body.is_end_stream()).then(|| Upload { body: Mutex::new(body), began: None, received: 0 })
    }

    /// Returns the next chunk, or `None` at the end.
    ///
    /// # Errors
    /// Returns 400 if the client disconnects, or 408 if it stalls or is too slow.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        let body = self.body.get_mut();
        while !body.is_end_stream() {
            let now = Instant::now();
            let deadline = *self.began.get_or_insert(now)
                + BASE_TIMEOUT
                + Duration::from_secs(self.received / MIN_BYTES_PER_SECOND);
            let frame = match timeout_at(deadline.min(now + STALL_TIMEOUT), body.frame()).await {
                Ok(Some(frame)) => frame.map_err(|error| Error::bad_request(format!("reading body: {error}")))?,
                Ok(None) => break,
                Err(_) => {
                    limits::HTTP_BODY_TIME.exceeded();
                    return Err(Error::with_status(408, "reading body: timeout"));
                }
            };
            if let Ok(data) = frame.into_data() {
                self.received += data.len() as u64;
                return Ok(Some(data));
            }
        }
        Ok(None)
    }
}

/// The part of a body that the handler did not read.
enum UnreadBody {
    /// The handler still holds the body.
    Lent,
    Nothing,
    Some(Incoming),
}

/// A body lent to a handler. Dropping it returns the unread part.
struct LentBody {
    body: Option<Incoming>,
    rest: Arc<Mutex<UnreadBody>>,
}

impl hyper::body::Body for LentBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let this = self.get_mut();
        let Some(body) = &mut this.body else { return Poll::Ready(None) };
        let polled = Pin::new(body).poll_frame(cx);
        if matches!(polled, Poll::Ready(None)) {
            this.body = None;
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or_else(|| SizeHint::with_exact(0), Incoming::size_hint)
    }
}

impl Drop for LentBody {
    fn drop(&mut self) {
        *self.rest.lock() = self.body.take().map_or(UnreadBody::Nothing, UnreadBody::Some);
    }
}

/// Middleware that drains what a handler left of a body. If the client is still sending, it marks
/// the connection to be closed.
pub fn drain_bodies<ResBody: Send + 'static>(
    mut inner: impl InfallibleService<Body, ResBody>,
    requests: Arc<RequestTracker>,
) -> impl InfallibleService<Incoming, ResBody> {
    service_fn(move |request: Request<Incoming>| {
        let (parts, body) = request.into_parts();
        // With `Expect: 100-continue`, the client sends nothing until it is prompted.
        let (expects_continue, is_http1) = (parts.headers.contains_key(EXPECT), parts.version < Version::HTTP_2);
        let mut lent = None;
        let mut lend = |body| {
            let rest = Arc::new(Mutex::new(UnreadBody::Lent));
            lent = Some((rest.clone(), requests.clone()));
            Body::new(LentBody { body: Some(body), rest })
        };
        let body = if body.is_end_stream() { Body::empty() } else { lend(body) };
        let future = inner.call(Request::from_parts(parts, body));
        async move {
            let Ok(mut response) = future.await;
            if let Some((rest, requests)) = lent {
                let rest = std::mem::replace(&mut *rest.lock(), UnreadBody::Lent);
                let is_read = match rest {
                    UnreadBody::Nothing => true,
                    UnreadBody::Some(rest) => {
                        rest.is_end_stream() || (!expects_continue && Box::pin(drain(rest)).await)
                    }
                    UnreadBody::Lent => false,
                };
                if !is_read && is_http1 {
                    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                    requests.leave_unread();
                }
            }
            Ok(response)
        }
    })
}

/// Discards the rest of a body if it is small and arrives quickly. Returns whether the connection
/// can be reused.
async fn drain(rest: Incoming) -> bool {
    if rest.size_hint().lower() > MAX_DRAIN_BYTES {
        return false;
    }
    let Some(mut rest) = Upload::new(Body::new(rest)) else { return true };
    let reading = async {
        while rest.received < MAX_DRAIN_BYTES {
            match rest.next().await {
                Ok(Some(_)) => {}
                end => return end.is_ok(),
            }
        }
        false
    };
    timeout(DRAIN_TIMEOUT, reading).await.unwrap_or(false)
}
