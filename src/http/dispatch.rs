//! Dispatches a request to its handler: common checks, the handler call, and conversion of the
//! result to a response (`spec/http-api.md` 1.2 to 1.5).

use crate::Settings;
use crate::call::{Call, redact, without_secrets};
use crate::endpoints::pages;
use crate::errors;
use crate::middleware::layers::{Request, Response};
use crate::middleware::upload::Upload;
use crate::params::unescape;
use crate::response::{self, ApiResponse, Payload};
use crate::routes::{self, Route};
use crate::transport::clients::Origin;
use futures::future::BoxFuture;
use hyper::StatusCode;
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::http::request::Parts;
use std::convert::Infallible;
use std::net::SocketAddr;
use tribune_telemetry::limits;
use tribune_types::validate::has_unprintable;
use tribune_types::{Error, Result};

/// Handles a request to an endpoint.
///
/// The future is boxed because it is large and the middleware would otherwise move it around. This
/// is not an `async fn`, whose future would store the arguments twice during a blocking query.
pub fn endpoint(route: &'static Route, request: Request) -> BoxFuture<'static, Result<Response, Infallible>> {
    let (mut parts, body) = request.into_parts();
    // Free the router's extensions now, since the request may block for a long time.
    let origin = Origin::from_extensions(&std::mem::take(&mut parts.extensions)).clone();
    let body = Upload::new(body);
    Box::pin(async move {
        let argument = route.argument(parts.uri.path());
        let Some(mut call) = Call::new(&origin, route, &parts, &argument) else {
            return Ok(finish(ApiResponse::empty(StatusCode::INTERNAL_SERVER_ERROR), HeaderMap::new()));
        };
        call.body = body;
        let reply = respond(&mut call).await.unwrap_or_else(|error| {
            let status = errors::status(&error);
            log_error(&call, status, &error);
            ApiResponse::text(status, error.message)
        });
        Ok(finish(reply, std::mem::take(&mut call.headers)))
    })
}

/// Handles a request that matches no endpoint.
pub async fn fallback(request: Request) -> Result<Response, Infallible> {
    let (parts, _) = request.into_parts();
    let settings = &Origin::from_extensions(&parts.extensions).settings;
    let path = unescape(parts.uri.path());
    Ok(match settings.reject_unprintable && has_unprintable(&path) {
        true => finish(ApiResponse::empty(StatusCode::BAD_REQUEST), HeaderMap::new()),
        false => pages::respond_unrouted(settings, &parts, &path),
    })
}

/// Redirects to `path`, preserving the query. Writes get a 307, because clients follow a 301 with
/// GET and would silently lose the write.
pub fn redirect(parts: &Parts, path: &str) -> Response {
    // Browsers treat a backslash as a slash, so `/\host` would redirect to another site.
    let path = path.replace('\\', "%5C");
    let target = match parts.uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path,
    };
    let mut headers = HeaderMap::new();
    if let Ok(location) = HeaderValue::from_str(&target) {
        headers.insert(header::LOCATION, location);
    }
    let reads = matches!(parts.method.as_str(), "GET" | "HEAD");
    let status = if reads { StatusCode::MOVED_PERMANENTLY } else { StatusCode::TEMPORARY_REDIRECT };
    let mut reply = ApiResponse::empty(status);
    if reads {
        let escaped = target
            .replace('&', "&amp;")
            .replace('<', "&lt;")
            .replace('>', "&gt;")
            .replace('"', "&#34;")
            .replace('\'', "&#39;");
        reply = ApiResponse::text(reply.status, format!("<a href=\"{escaped}\">Moved Permanently</a>.\n\n"));
        reply.content_type = Some(response::HTML);
    }
    finish(reply, headers)
}

/// Runs the common checks and then the handler.
async fn respond(call: &mut Call<'_>) -> Result<ApiResponse> {
    let (settings, route, parts) = (call.settings, call.route, call.parts);
    if is_blocked(settings, route.path, call.rest) {
        limits::BLOCKED_ENDPOINTS.exceeded();
        return Ok(ApiResponse::text(StatusCode::FORBIDDEN, "Endpoint is blocked by agent configuration"));
    }
    let method = parts.method.as_str();
    if !route.has(routes::OWN_METHODS) && (method == "OPTIONS" || !route.allows(method)) {
        let allow = format!("OPTIONS,{}", route.methods);
        call.headers.insert(header::ALLOW, HeaderValue::from_str(&allow).expect("methods are header text"));
        return Ok(match method {
            "OPTIONS" => ApiResponse::empty(StatusCode::OK),
            method => ApiResponse::text(StatusCode::METHOD_NOT_ALLOWED, format!("method {method} not allowed")),
        });
    }
    if method != "GET" && !may_write(settings, call.origin.address) {
        limits::WRITE_NETWORKS.exceeded();
        return Ok(ApiResponse::text(StatusCode::FORBIDDEN, "Access is restricted"));
    }
    if method == "GET" && call.body.is_some() {
        let url = redact(&parts.uri);
        tracing::warn!(target: "agent.http", %url, "GET request has a non-empty body that will be ignored");
    }
    call.reject_enterprise()?;
    if route.has(routes::READ) {
        let default_max_stale =
            if route.has(routes::DISCOVERY) { settings.discovery_max_stale } else { Default::default() };
        let mut options = call.params.options(default_max_stale)?;
        call.cache_options(&mut options)?;
        call.options = options;
        if route.has(routes::FILTER) {
            call.options.filter = call.params.text("filter").to_owned();
        }
    }
    let mut reply = (route.handler)(call).await?;
    let is_empty = matches!(&reply.payload, Payload::Whole(body) if body.is_empty());
    if is_empty && reply.status == StatusCode::OK && reply.content_type.is_some() && matches!(method, "GET" | "DELETE")
    {
        // An empty response to a GET or DELETE echoes the request's content type.
        reply.content_type = parts.headers.get(header::CONTENT_TYPE).cloned().or(reply.content_type);
    }
    Ok(reply)
}

/// Returns whether the decoded path starts with a blocked prefix.
fn is_blocked(settings: &Settings, route: &str, rest: &str) -> bool {
    !settings.block_endpoints.is_empty() && {
        let path = format!("{route}{rest}");
        settings.block_endpoints.iter().any(|prefix| path.starts_with(prefix.as_str()))
    }
}

fn may_write(settings: &Settings, client: Option<SocketAddr>) -> bool {
    let networks = &settings.allow_write_http_from;
    networks.is_empty() || client.is_some_and(|client| networks.iter().any(|network| network.contains(client.ip())))
}

/// Converts a handler's response to a hyper response with the given headers.
pub fn finish(reply: ApiResponse, mut headers: HeaderMap) -> Response {
    if let Some(content_type) = reply.content_type {
        headers.insert(header::CONTENT_TYPE, content_type);
    }
    if reply.gzipped {
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    let mut response = Response::new(reply.payload);
    *response.status_mut() = reply.status;
    *response.headers_mut() = headers;
    response
}

fn log_error(call: &Call<'_>, status: StatusCode, error: &Error) {
    if status.is_client_error() && status != StatusCode::FORBIDDEN {
        return;
    }
    tracing::error!(
        target: "agent.http",
        method = %call.parts.method,
        url = %redact(&call.parts.uri),
        from = %call.origin,
        error = %without_secrets(call.parts, &error.message),
        "Request error",
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_blocked_by_prefix() {
        let mut settings = Settings::new(&tribune_config::RuntimeConfig::default());
        assert!(!is_blocked(&settings, "/v1/kv/", "a"));
        settings.block_endpoints = vec!["/v1/kv/secret".into(), "/v1/agent".into()];
        assert!(is_blocked(&settings, "/v1/kv/", "secret/a"));
        assert!(!is_blocked(&settings, "/v1/kv/", "a"));
        assert!(is_blocked(&settings, "/v1/agent/self", ""));
    }

    #[test]
    fn writes_can_be_limited_to_networks() {
        let mut settings = Settings::new(&tribune_config::RuntimeConfig::default());
        let local: SocketAddr = "127.0.0.1:4000".parse().expect("an address");
        assert!(may_write(&settings, Some(local)));
        settings.allow_write_http_from = vec!["127.0.0.0/8".parse().expect("a network")];
        assert!(may_write(&settings, Some(local)));
        assert!(!may_write(&settings, "10.0.0.1:1".parse().ok()));
        assert!(!may_write(&settings, None));
    }

    #[test]
    fn redirect_escapes_backslashes() {
        let (parts, ()) = hyper::Request::new(()).into_parts();
        let response = redirect(&parts, "/\\evil.com");
        assert_eq!(response.headers()[header::LOCATION], "/%5Cevil.com");
    }

    #[test]
    fn logged_urls_contain_no_tokens() {
        for (uri, logged) in [
            ("/v1/kv/a?x=1&token=SECRET&y", "/v1/kv/a?x=1&token=<hidden>&y"),
            ("/v1/kv/a?x=1;token=SECRET", "/v1/kv/a?x=1;token=<hidden>"),
            ("/v1/kv/a?%74oken=SEC;RET", "/v1/kv/a?token=<hidden>"),
            ("/v1/kv/a?x=1;y=2", "/v1/kv/a?x=1;y=2"),
            ("/v1/acl/token/SECRET", "/v1/acl/token/<hidden>"),
            ("/v1/acl/token/SECRET/clone?dc=a", "/v1/acl/token/<hidden>/clone?dc=a"),
            ("/v1/acl/token/self", "/v1/acl/token/self"),
        ] {
            assert_eq!(redact(&hyper::Uri::from_static(uri)), logged);
        }
    }
}
