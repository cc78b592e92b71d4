//! Audit logging of HTTP requests (`docs/audit.md`). Writes are logged from their start, and denied
//! requests when they complete.

use crate::call::{Call, without_secrets};
use crate::middleware::layers::{Request, Response, RouteService};
use crate::response::{Payload, TEXT};
use crate::routes::Route;
use crate::transport::clients::Origin;
use futures::future::Either;
use hyper::header::{CONTENT_TYPE, HOST, HeaderName, USER_AGENT};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use tribune_telemetry::audit::{self, AuditedOperation, Auditor, EventType};

/// Middleware that records requests and their outcomes if audit logging is enabled.
pub fn log_requests(mut inner: impl RouteService, route: &'static Route) -> impl RouteService {
    tower::service_fn(move |request: Request| match audit::current() {
        None => Either::Left(inner.call(request)),
        Some(auditor) => Either::Right(Box::pin(call_audited(inner.clone(), route, request, auditor))),
    })
}

async fn call_audited(
    mut inner: impl RouteService,
    route: &'static Route,
    request: Request,
    auditor: Arc<Auditor>,
) -> Result<Response, Infallible> {
    let (parts, body) = request.into_parts();
    let write = !matches!(parts.method, Method::GET | Method::HEAD | Method::OPTIONS);
    let started = match auditor.logs_start(EventType::Http, write) {
        true => new_audit_trail(route, &parts, auditor.clone()).await.map(AuditedOperation::begin),
        false => None,
    };
    let Ok(response) = inner.call(Request::from_parts(parts.clone(), body)).await;
    let denied = matches!(response.status(), StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED);
    let trail = match started {
        None if denied => new_audit_trail(route, &parts, auditor).await,
        started => started,
    };
    if let Some(trail) = trail {
        trail.end(response.status().as_str(), &without_secrets(&parts, &error_message(&response)));
    }
    Ok(response)
}

/// Returns the message of an error response, or an empty string for other responses.
fn error_message(response: &Response) -> String {
    let is_error = response.status().is_client_error() || response.status().is_server_error();
    match response.body() {
        Payload::Whole(text) if is_error && response.headers().get(CONTENT_TYPE) == Some(&TEXT) => {
            String::from_utf8_lossy(text).into_owned()
        }
        _ => String::new(),
    }
}

/// Starts an audit trail for a request, or returns `None` if its parameters are malformed.
async fn new_audit_trail(route: &'static Route, parts: &Parts, auditor: Arc<Auditor>) -> Option<AuditedOperation> {
    let argument = route.argument(parts.uri.path());
    let call = Call::new(Origin::from_extensions(&parts.extensions), route, parts, &argument)?;
    let header = |name: HeaderName| {
        let value = call.parts.headers.get(name);
        value.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()).unwrap_or_default()
    };
    let mut query_params: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (name, value) in call.params.pairs().filter(|(name, _)| *name != "token") {
        query_params.entry(name.to_owned()).or_default().push(value.to_owned());
    }
    let request = audit::Request {
        operation: call.method().to_owned(),
        endpoint: format!("{}{}", call.route.path, call.rest),
        remote_addr: call.origin.to_string(),
        user_agent: header(USER_AGENT),
        host: header(HOST),
        query_params,
    };
    Some(AuditedOperation::new(auditor, EventType::Http, call.agent.accessor(&call.token()).await, request))
}
