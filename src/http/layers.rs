//! What happens to requests and answers on their way, whatever the endpoint. The order is in `api`.
//!
//! A layer is a function from the service behind it to one that does more. None of their futures is boxed: of
//! all that is on the way, axum's router and the endpoint alone allocate for each request.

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

/// An answer before the router takes it.
pub type Response = hyper::Response<Payload>;

/// A service that always has an answer; the types are the bodies of requests and answers.
pub trait Answers<Asked, Told>:
    Service<hyper::Request<Asked>, Response = hyper::Response<Told>, Error = Infallible, Future: Send + 'static>
    + Send
    + 'static
{
}

impl<S, Asked, Told> Answers<Asked, Told> for S where
    S: Service<hyper::Request<Asked>, Response = hyper::Response<Told>, Error = Infallible, Future: Send + 'static>
        + Send
        + 'static
{
}

/// A service behind the router, which makes a copy for each request.
pub trait Inner: Answers<Body, Payload> + Clone + Sync {}

impl<S: Answers<Body, Payload> + Clone + Sync> Inner for S {}

static DEFAULT_POLICY: HeaderName = HeaderName::from_static("x-consul-default-acl-policy");
static TRANSLATE: HeaderName = HeaderName::from_static("x-consul-translate-addresses");

/// What a client with too many requests under way is answered.
const TOO_MANY_REQUESTS: &str = "Your IP has too many requests under way, please rate limit your calls\n";

/// A body that tells when it has been sent, or given up.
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

/// Refuses clients that have too many requests under way. One is under way until its answer has been taken.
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

/// Adds `http_config.response_headers`; the API's own win.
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

/// Refuses paths that cannot be read or printed, and sends those on that are not clean.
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

/// Times requests, and logs them for those who want to see each.
pub fn measured(mut inner: impl Inner, route: &'static Route) -> impl Inner {
    service_fn(move |request: Request| {
        let timing = Timing::begin(route, &request, Origin::of(request.extensions()));
        inner.call(request).inspect_ok(move |_| timing.end())
    })
}

/// A request that is timed.
pub struct Timing {
    started: Instant,
    times: &'static LabelledSample<2>,
    logged: Option<Box<(Method, String, Arc<Origin>)>>,
}

impl Timing {
    /// From now on.
    pub fn begin(route: &Route, request: &Request, origin: &Arc<Origin>) -> Timing {
        let logged = tracing::event_enabled!(target: "agent.http", tracing::Level::DEBUG)
            .then(|| Box::new((request.method().clone(), redact(request.uri()), origin.clone())));
        Timing { started: Instant::now(), times: route.times.of(request.method()), logged }
    }

    /// It has its answer.
    pub fn end(self) {
        self.times.since(self.started);
        if let Some((method, url, from)) = self.logged.as_deref() {
            let latency = self.started.elapsed();
            tracing::debug!(target: "agent.http", %method, %url, %from, ?latency, "Request finished");
        }
    }
}

/// Adds the headers of every endpoint.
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

/// Counts what the client has yet to read. What has been written must be answered, whatever waits.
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

/// The client reads gzip: the coding or `*` is listed and not weighted 0.
pub fn accepts_gzip(headers: &HeaderMap) -> bool {
    headers.get_all(header::ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok()).any(|value| {
        value.split(',').any(|coding| {
            let (name, weight) = coding.split_once(';').unwrap_or((coding, ""));
            let refused = weight.trim().strip_prefix("q=").is_some_and(|q| q.trim().parse() == Ok(0.0));
            matches!(name.trim(), "gzip" | "*") && !refused
        })
    })
}

/// Compresses what the shared encodings have not compressed already, for those who read it.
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
