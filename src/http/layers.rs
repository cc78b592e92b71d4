//! Tower middleware shared by all endpoints. `api` defines the order.
//!
//! Each layer is a function that wraps a service. None of their futures is boxed, so only axum's
//! router and the endpoint allocate per request.

use super::Settings;
use super::answer::{self, Answer, GZIP_FROM, Payload};
use super::call::redact;
use super::clients::{Origin, Turn};
use super::connection_times::{Requests, UnderWay};
use super::dispatch::{finish, redirect};
use super::errors;
use super::params::escapes_are_valid;
use super::routes::{self, Route};
use axum::body::Body;
use bytes::Bytes;
use futures::TryFutureExt;
use futures::future::{Either, ready};
use hyper::body::{Frame, SizeHint};
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, StatusCode};
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;
use tower::{Service, ServiceExt, service_fn};
use tribune_telemetry::limits;
use tribune_telemetry::metrics::LabelledSample;

pub use axum::extract::Request;

/// A response before the router erases its body type.
pub type Response = hyper::Response<Payload>;

/// An infallible service, generic over its request and response body types.
pub trait Answers<ReqBody, ResBody>:
    Service<hyper::Request<ReqBody>, Response = hyper::Response<ResBody>, Error = Infallible, Future: Send + 'static>
    + Send
    + 'static
{
}

impl<S, ReqBody, ResBody> Answers<ReqBody, ResBody> for S where
    S: Service<hyper::Request<ReqBody>, Response = hyper::Response<ResBody>, Error = Infallible, Future: Send + 'static>
        + Send
        + 'static
{
}

/// A service behind the router, which clones it for each request.
pub trait Inner: Answers<Body, Payload> + Clone + Sync {}

impl<S: Answers<Body, Payload> + Clone + Sync> Inner for S {}

static DEFAULT_POLICY: HeaderName = HeaderName::from_static("x-consul-default-acl-policy");
static TRANSLATE: HeaderName = HeaderName::from_static("x-consul-translate-addresses");

/// The response body for a client with too many in-flight requests.
const TOO_MANY_REQUESTS: &str = "Your IP has too many requests in flight, please rate limit your calls\n";

/// A response body that holds the request's permits until it is sent or dropped.
pub struct Counted {
    body: Body,
    _turn: Option<Turn>,
    _under_way: UnderWay,
}

impl hyper::body::Body for Counted {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.get_mut().body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Limits the in-flight requests per client. A request counts until its response has been sent.
pub fn requests_limited(
    mut inner: impl Answers<Body, Body>,
    origin: Arc<Origin>,
    requests: Arc<Requests>,
) -> impl Answers<Body, Counted> {
    service_fn(move |request| {
        let (under_way, turn) = (requests.begin(), Turn::take(&origin));
        let answered = match turn {
            Some(_) => Either::Left(inner.call(request)),
            None => {
                limits::HTTP_REQUESTS.exceeded();
                let answer = Answer::text(StatusCode::TOO_MANY_REQUESTS, TOO_MANY_REQUESTS);
                Either::Right(ready(Ok(finish(answer, HeaderMap::new()).map(Body::new))))
            }
        };
        answered.map_ok(|answer| answer.map(|body| Counted { body, _turn: turn, _under_way: under_way }))
    })
}

/// Adds `http_config.response_headers` without overriding the API's own headers.
pub fn configured_headers(inner: impl Answers<Body, Body>, origin: Arc<Origin>) -> impl Answers<Body, Body> {
    inner.map_response(move |mut answer: hyper::Response<Body>| {
        for (name, value) in &origin.settings.response_headers {
            if !answer.headers().contains_key(name) {
                answer.headers_mut().insert(name.clone(), value.clone());
            }
        }
        answer
    })
}

/// Rejects paths with invalid escapes or unprintable characters, and redirects non-canonical ones.
pub fn paths_checked(mut inner: impl Answers<Body, Body>, origin: Arc<Origin>) -> impl Answers<Body, Body> {
    service_fn(move |request: Request| {
        let path = request.uri().path();
        let answer = if !escapes_are_valid(path) {
            finish(Answer::text(StatusCode::BAD_REQUEST, "400 Bad Request"), HeaderMap::new())
        } else if let Some(clean) = routes::cleaned(path) {
            redirect(&request.into_parts().0, &clean)
        } else if origin.settings.refuse_unprintable && routes::names_unprintable(request.method(), path) {
            finish(Answer::empty(StatusCode::BAD_REQUEST), HeaderMap::new())
        } else {
            return Either::Left(inner.call(request));
        };
        Either::Right(ready(Ok(answer.map(Body::new))))
    })
}

/// Records request latency and logs each request at DEBUG.
pub fn measured(mut inner: impl Inner, route: &'static Route) -> impl Inner {
    service_fn(move |request: Request| {
        let timing = Timing::begin(route, &request, Origin::of(request.extensions()));
        inner.call(request).inspect_ok(move |_| timing.end())
    })
}

/// The latency measurement of one request.
pub struct Timing {
    started: Instant,
    times: &'static LabelledSample<2>,
    logged: Option<Box<(Method, String, Arc<Origin>)>>,
}

impl Timing {
    /// Starts the measurement.
    pub fn begin(route: &Route, request: &Request, origin: &Arc<Origin>) -> Timing {
        let logged = tracing::event_enabled!(target: "agent.http", tracing::Level::DEBUG)
            .then(|| Box::new((request.method().clone(), redact(request.uri()), origin.clone())));
        Timing { started: Instant::now(), times: route.times.of(request.method()), logged }
    }

    /// Records the latency once the response is ready.
    pub fn end(self) {
        self.times.since(self.started);
        if let Some((method, url, from)) = self.logged.as_deref() {
            let latency = self.started.elapsed();
            tracing::debug!(target: "agent.http", %method, %url, %from, ?latency, "Request finished");
        }
    }
}

/// Adds the headers that every endpoint sends.
pub fn endpoint_headers(inner: impl Inner, settings: &Settings) -> impl Inner {
    let (policy, translates) = (settings.default_policy.clone(), settings.translate_wan_addrs);
    inner.map_response(move |mut answer: Response| {
        let headers = answer.headers_mut();
        headers.insert(header::VARY, HeaderValue::from_static("Accept-Encoding"));
        headers.insert(DEFAULT_POLICY.clone(), policy.clone());
        if translates {
            headers.insert(TRANSLATE.clone(), HeaderValue::from_static("true"));
        }
        answer
    })
}

/// Charges responses to the client's budget. Only GET responses can be rejected, because a write
/// has already taken effect.
pub fn unread_limited(mut inner: impl Inner) -> impl Inner {
    service_fn(move |request: Request| {
        let origin = Origin::of(request.extensions()).clone();
        let can_wait = request.method() == Method::GET;
        inner.call(request).map_ok(move |mut answer| {
            let Payload::Whole(body) = answer.body_mut() else { return answer };
            match origin.client.unread.count(std::mem::take(body), can_wait) {
                Ok(counted) => *body = counted,
                Err(error) => {
                    tracing::error!(target: "agent.http", from = %origin, error = %error.text, "Request error");
                    let mut headers = std::mem::take(answer.headers_mut());
                    headers.remove(header::CONTENT_ENCODING);
                    answer = finish(Answer::text(errors::status(&error), error.text), headers);
                }
            }
            answer
        })
    })
}

/// Returns whether `Accept-Encoding` lists `gzip` or `*` with a nonzero weight.
pub fn accepts_gzip(headers: &HeaderMap) -> bool {
    headers.get_all(header::ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok()).any(|value| {
        value.split(',').any(|coding| {
            let (name, weight) = coding.split_once(';').unwrap_or((coding, ""));
            let refused = weight.trim().strip_prefix("q=").is_some_and(|q| q.trim().parse() == Ok(0.0));
            matches!(name.trim(), "gzip" | "*") && !refused
        })
    })
}

/// Compresses responses for clients that accept gzip, unless a shared encoding already did.
pub fn compressed(mut inner: impl Inner) -> impl Inner {
    service_fn(move |request: Request| {
        let gzip = accepts_gzip(request.headers());
        inner.call(request).map_ok(move |answer| if gzip { compress(answer) } else { answer })
    })
}

fn compress(mut answer: Response) -> Response {
    let content_type = answer.headers().get(header::CONTENT_TYPE);
    let (is_json, is_archive) = (content_type == Some(&answer::JSON), content_type == Some(&super::snapshot::ARCHIVE));
    match answer.body_mut() {
        _ if is_archive => return answer,
        Payload::Whole(body) if is_json && answer::is_gzip(body) => {}
        Payload::Whole(body) if body.len() >= GZIP_FROM => *body = answer::gzip(body),
        Payload::Whole(_) => return answer,
        Payload::Stream(pieces) => {
            let plain = std::mem::replace(pieces, Box::pin(futures::stream::empty()));
            *pieces = answer::gzip_stream(plain);
        }
    }
    answer.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    answer
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gzip_is_used_when_listed_and_not_refused() {
        let accepts =
            |value| accepts_gzip(&HeaderMap::from_iter([(header::ACCEPT_ENCODING, HeaderValue::from_static(value))]));
        for value in ["gzip", "deflate, gzip;q=0.5", "*", "br , gzip"] {
            assert!(accepts(value), "{value}");
        }
        for value in ["", "identity", "gzip;q=0", "gzip; q=0.0", "x-gzip"] {
            assert!(!accepts(value), "{value}");
        }
    }
}
