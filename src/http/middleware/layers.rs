//! Tower middleware shared by all endpoints. `api` defines the order.
//!
//! Each layer is a function that wraps a service. None of their futures is boxed, so only axum's
//! router and the endpoint allocate per request.

use crate::Settings;
use crate::call::redact;
use crate::dispatch::{finish, redirect};
use crate::errors;
use crate::params::escapes_are_valid;
use crate::response::{self, ApiResponse, MIN_GZIP_BYTES, Payload};
use crate::routes::{self, Route};
use crate::transport::clients::{Origin, RequestPermit};
use crate::transport::timeouts::{InFlightGuard, RequestTracker};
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

pub use axum::extract::Request;

/// A response before the router erases its body type.
pub type Response = hyper::Response<Payload>;

/// An infallible service, generic over its request and response body types.
pub trait InfallibleService<ReqBody, ResBody>:
    Service<hyper::Request<ReqBody>, Response = hyper::Response<ResBody>, Error = Infallible, Future: Send + 'static>
    + Send
    + 'static
{
}

impl<S, ReqBody, ResBody> InfallibleService<ReqBody, ResBody> for S where
    S: Service<
            hyper::Request<ReqBody>,
            Response = hyper::Response<ResBody>,
            Error = Infallible,
            Future: Send + 'static,
        > + Send
        + 'static
{
}

/// A service behind the router, which clones it for each request.
pub trait RouteService: InfallibleService<Body, Payload> + Clone + Sync {}

impl<S: InfallibleService<Body, Payload> + Clone + Sync> RouteService for S {}

static DEFAULT_POLICY: HeaderName = HeaderName::from_static("x-consul-default-acl-policy");
static TRANSLATE: HeaderName = HeaderName::from_static("x-consul-translate-addresses");

/// The response body for a client with too many in-flight requests.
const TOO_MANY_REQUESTS: &str = "Your IP has too many requests in flight, please rate limit your calls\n";

/// A response body that holds the request's permits until it is sent or dropped.
pub struct PermitBody {
    body: Body,
    _permit: Option<RequestPermit>,
    _in_flight: InFlightGuard,
}

impl hyper::body::Body for PermitBody {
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
pub fn limit_requests(
    mut inner: impl InfallibleService<Body, Body>,
    origin: Arc<Origin>,
    requests: Arc<RequestTracker>,
) -> impl InfallibleService<Body, PermitBody> {
    service_fn(move |request| {
        let (in_flight, permit) = (requests.begin(), RequestPermit::take(&origin));
        let future = match permit {
            Some(_) => Either::Left(inner.call(request)),
            None => {
                limits::HTTP_REQUESTS.exceeded();
                let response = ApiResponse::text(StatusCode::TOO_MANY_REQUESTS, TOO_MANY_REQUESTS);
                Either::Right(ready(Ok(finish(response, HeaderMap::new()).map(Body::new))))
            }
        };
        future.map_ok(|response| response.map(|body| PermitBody { body, _permit: permit, _in_flight: in_flight }))
    })
}

/// Adds `http_config.response_headers` without overriding the API's own headers.
pub fn configured_headers(
    inner: impl InfallibleService<Body, Body>,
    origin: Arc<Origin>,
) -> impl InfallibleService<Body, Body> {
    inner.map_response(move |mut response: hyper::Response<Body>| {
        for (name, value) in &origin.settings.response_headers {
            if !response.headers().contains_key(name) {
                response.headers_mut().insert(name.clone(), value.clone());
            }
        }
        response
    })
}

/// Rejects paths with invalid escapes or unprintable characters, and redirects non-canonical ones.
pub fn check_paths(
    mut inner: impl InfallibleService<Body, Body>,
    origin: Arc<Origin>,
) -> impl InfallibleService<Body, Body> {
    service_fn(move |request: Request| {
        let path = request.uri().path();
        let response = if !escapes_are_valid(path) {
            finish(ApiResponse::text(StatusCode::BAD_REQUEST, "400 Bad Request"), HeaderMap::new())
        } else if let Some(clean) = routes::normalized_path(path) {
            redirect(&request.into_parts().0, &clean)
        } else if origin.settings.reject_unprintable && routes::creates_unprintable_name(request.method(), path) {
            finish(ApiResponse::empty(StatusCode::BAD_REQUEST), HeaderMap::new())
        } else {
            return Either::Left(inner.call(request));
        };
        Either::Right(ready(Ok(response.map(Body::new))))
    })
}

/// Records request latency and logs each request at DEBUG.
pub fn measure_latency(mut inner: impl RouteService, route: &'static Route) -> impl RouteService {
    service_fn(move |request: Request| {
        let (started, times) = (Instant::now(), route.times.for_method(request.method()));
        // Boxed to keep the future of a blocking query small.
        let logged = tracing::event_enabled!(target: "agent.http", tracing::Level::DEBUG).then(|| {
            Box::new((
                request.method().clone(),
                redact(request.uri()),
                Origin::from_extensions(request.extensions()).clone(),
            ))
        });
        inner.call(request).inspect_ok(move |_| {
            times.since(started);
            if let Some((method, url, from)) = logged.as_deref() {
                let latency = started.elapsed();
                tracing::debug!(target: "agent.http", %method, %url, %from, ?latency, "Request finished");
            }
        })
    })
}

/// Adds the headers that every endpoint sends.
pub fn endpoint_headers(inner: impl RouteService, settings: &Settings) -> impl RouteService {
    let (policy, translates) = (settings.default_policy.clone(), settings.translate_wan_addrs);
    inner.map_response(move |mut response: Response| {
        let headers = response.headers_mut();
        headers.insert(header::VARY, HeaderValue::from_static("Accept-Encoding"));
        headers.insert(DEFAULT_POLICY.clone(), policy.clone());
        if translates {
            headers.insert(TRANSLATE.clone(), HeaderValue::from_static("true"));
        }
        response
    })
}

/// Charges responses to the client's budget. Only GET responses can be rejected, because a write
/// has already taken effect.
pub fn limit_unread_responses(mut inner: impl RouteService) -> impl RouteService {
    service_fn(move |request: Request| {
        let origin = Origin::from_extensions(request.extensions()).clone();
        let can_retry = request.method() == Method::GET;
        inner.call(request).map_ok(move |mut response| {
            let Payload::Whole(body) = response.body_mut() else { return response };
            match origin.client.response_budget.charge(std::mem::take(body), can_retry) {
                Ok(counted) => *body = counted,
                Err(error) => {
                    tracing::error!(target: "agent.http", from = %origin, error = %error.message, "Request error");
                    let mut headers = std::mem::take(response.headers_mut());
                    headers.remove(header::CONTENT_ENCODING);
                    response = finish(ApiResponse::text(errors::status(&error), error.message), headers);
                }
            }
            response
        })
    })
}

/// Returns whether `Accept-Encoding` lists `gzip` or `*` with a nonzero weight.
pub fn accepts_gzip(headers: &HeaderMap) -> bool {
    headers.get_all(header::ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok()).any(|value| {
        value.split(',').any(|coding| {
            let (name, weight) = coding.split_once(';').unwrap_or((coding, ""));
            let rejected = weight.trim().strip_prefix("q=").is_some_and(|q| q.trim().parse() == Ok(0.0));
            matches!(name.trim(), "gzip" | "*") && !rejected
        })
    })
}

/// Compresses responses for clients that accept gzip, unless a shared encoding already did.
pub fn compress_responses(mut inner: impl RouteService) -> impl RouteService {
    service_fn(move |request: Request| {
        let gzip = accepts_gzip(request.headers());
        inner.call(request).map_ok(move |response| if gzip { compress(response) } else { response })
    })
}

fn compress(mut response: Response) -> Response {
    let content_type = response.headers().get(header::CONTENT_TYPE);
    let (is_json, is_archive) =
        (content_type == Some(&response::JSON), content_type == Some(&crate::endpoints::snapshot::ARCHIVE));
    match response.body_mut() {
        _ if is_archive => return response,
        Payload::Whole(body) if is_json && response::is_gzip(body) => {}
        Payload::Whole(body) if body.len() >= MIN_GZIP_BYTES => *body = response::gzip(body),
        Payload::Whole(_) => return response,
        Payload::Stream(chunks) => {
            let plain = std::mem::replace(chunks, Box::pin(futures::stream::empty()));
            *chunks = response::gzip_stream(plain);
        }
    }
    response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gzip_is_used_when_accepted_with_nonzero_weight() {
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
