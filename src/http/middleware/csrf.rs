//! CSRF protection: any website can make a browser send simple requests to an agent that the
//! browser can reach (`docs/security.md`).
//!
//! Browsers send a CORS preflight for anything beyond what a form could send, and
//! `http_config.response_headers` then decide. The remaining cross-site requests are detected here
//! by their `Sec-Fetch-Site` and `Origin` headers. Other clients send neither and are not affected.

use crate::call::TOKEN;
use crate::dispatch::finish;
use crate::middleware::layers::{Request, RouteService};
use crate::response::ApiResponse;
use crate::routes::{self, Route};
use futures::future::{Either, ready};
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, StatusCode};
use tower::service_fn;

static FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
static FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");

/// Rejects state-changing cross-site requests with 403, unless they match `allowed_origin`, the
/// configured `Access-Control-Allow-Origin`.
pub fn reject_cross_site(
    mut inner: impl RouteService,
    route: &'static Route,
    allowed_origin: Option<HeaderValue>,
) -> impl RouteService {
    service_fn(move |request: Request| {
        let changes_state =
            request.method() == Method::POST || (request.method() == Method::GET && route.has(routes::SIDE_EFFECTS));
        let host = request.uri().authority().map(|authority| authority.as_str());
        if !changes_state || !is_cross_site(request.headers(), host, allowed_origin.as_ref()) {
            return Either::Left(inner.call(request));
        }
        let origin = request.headers().get(header::ORIGIN).map(|origin| String::from_utf8_lossy(origin.as_bytes()));
        let text = format!(
            "Rejected a cross-site request from another website ({}). Allowed origins are set with \
             Access-Control-Allow-Origin in http_config.response_headers",
            origin.as_deref().unwrap_or("unknown")
        );
        Either::Right(ready(Ok(finish(ApiResponse::text(StatusCode::FORBIDDEN, text), HeaderMap::new()))))
    })
}

/// Returns whether a request is cross-site, not from `allowed_origin`, and sent without a
/// preflight. `host` is the HTTP/2 authority, which replaces the `Host` header.
fn is_cross_site(headers: &HeaderMap, host: Option<&str>, allowed_origin: Option<&HeaderValue>) -> bool {
    let text = |name: &HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    let origin = headers.get(header::ORIGIN);
    let other_origin = match text(&FETCH_SITE) {
        Some(site) => !matches!(site, "same-origin" | "none"),
        // Older browsers lack the header, and all omit it without TLS or a loopback address.
        None => origin.is_some_and(|origin| {
            // A reverse proxy may rewrite `Host` and pass the original in `X-Forwarded-Host`.
            let hosts = [host, text(&header::HOST), text(&FORWARDED_HOST)];
            !hosts.into_iter().flatten().any(|host| origin_matches(origin, host))
        }),
    };
    let is_allowed =
        allowed_origin.is_some_and(|allowed_origin| allowed_origin == "*" || Some(allowed_origin) == origin);
    other_origin && !is_allowed && !needs_preflight(headers)
}

/// Returns whether an origin matches a host, ignoring the scheme's default port.
fn origin_matches(origin: &HeaderValue, host: &str) -> bool {
    let Some((scheme, origin_host)) = origin.to_str().ok().and_then(|origin| origin.split_once("://")) else {
        return false;
    };
    let default_port = if scheme == "https" { ":443" } else { ":80" };
    host.strip_suffix(default_port).unwrap_or(host).eq_ignore_ascii_case(origin_host)
}

/// Returns whether the request has a header that forces a CORS preflight. Basic credentials do not
/// count, because browsers add cached ones automatically.
fn needs_preflight(headers: &HeaderMap) -> bool {
    let authorization = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    let is_bearer = authorization
        .and_then(|value| value.split(' ').next())
        .is_some_and(|scheme| scheme.eq_ignore_ascii_case("bearer"));
    headers.contains_key(&TOKEN) || is_bearer || is_json(headers)
}

/// Returns whether the request has exactly one `Content-Type` and it is `application/json`, which
/// always needs a CORS preflight.
///
/// This is an allowlist because browsers differ in which types they treat as CORS-safelisted. As in
/// the WHATWG MIME Sniffing standard, the type ends at the first `;` and is trimmed of spaces and
/// tabs. A comma could start a second type.
fn is_json(headers: &HeaderMap) -> bool {
    let mut values = headers.get_all(header::CONTENT_TYPE).iter();
    let (Some(Ok(value)), None) = (values.next().map(HeaderValue::to_str), values.next()) else { return false };
    let essence = value.split(';').next().unwrap_or_default().trim_matches([' ', '\t']);
    !value.contains(',') && essence.eq_ignore_ascii_case("application/json")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cross_site_requests_are_detected() {
        // Headers, and whether they are cross-site. The default host is 127.0.0.1:8500.
        let cases: &[(&[(&str, &str)], bool)] = &[
            // Non-browser clients.
            (&[], false),
            (&[("content-type", "application/x-www-form-urlencoded")], false),
            // Browsers that send `Sec-Fetch-Site`.
            (&[("sec-fetch-site", "cross-site"), ("origin", "https://evil.example")], true),
            (&[("sec-fetch-site", "same-site"), ("origin", "http://127.0.0.1:3000")], true),
            (&[("sec-fetch-site", "cross-site")], true),
            (&[("sec-fetch-site", "same-origin"), ("origin", "https://ui.example")], false),
            (&[("sec-fetch-site", "none")], false),
            // Browsers that send only `Origin`.
            (&[("origin", "http://127.0.0.1:8500")], false),
            (&[("origin", "http://127.0.0.1:85")], true),
            (&[("origin", "https://evil.example")], true),
            (&[("origin", "null")], true),
            (&[("origin", "http://Consul.example"), ("host", "consul.example:80")], false),
            (&[("origin", "https://consul.example"), ("host", "consul.example:443")], false),
            (&[("origin", "https://consul.example"), ("host", "consul.example:80")], true),
            // Behind a reverse proxy that rewrites `Host`.
            (&[("origin", "https://ui.example"), ("x-forwarded-host", "ui.example")], false),
            (&[("origin", "https://evil.example"), ("x-forwarded-host", "ui.example")], true),
            (&[("origin", "http://ui.example"), ("content-type", "application/json")], false),
            // Requests with and without a preflight.
            (&[("sec-fetch-site", "cross-site"), ("content-type", "application/json; charset=utf-8")], false),
            (&[("sec-fetch-site", "cross-site"), ("x-consul-token", "")], false),
            (&[("sec-fetch-site", "cross-site"), ("authorization", "Bearer x")], false),
            (&[("sec-fetch-site", "cross-site"), ("authorization", "Basic x")], true),
            (&[("sec-fetch-site", "cross-site"), ("content-type", "Text/Plain; application/json")], true),
            (&[("sec-fetch-site", "cross-site"), ("content-type", "multipart/form-data;boundary=x")], true),
            (&[("sec-fetch-site", "cross-site"), ("content-type", "text/plain, application/json")], true),
            (&[("sec-fetch-site", "cross-site"), ("content-type", "")], true),
            (&[("sec-fetch-site", "cross-site"), ("content-type", "text/plain\t;a=b")], true),
            (&[("sec-fetch-site", "cross-site"), ("content-type", "\ttext/plain")], true),
            (&[("sec-fetch-site", "cross-site"), ("content-type", "application/json;a=b,text/plain")], true),
            (&[("sec-fetch-site", "cross-site"), ("content-type", "application/csp-report")], true),
            (&[("sec-fetch-site", "cross-site"), ("content-type", "text/ping")], true),
            (&[("sec-fetch-site", "cross-site"), ("content-type", "Application/JSON\t;a=b")], false),
            // The configured allowed origin.
            (&[("sec-fetch-site", "cross-site"), ("origin", "https://wiki.example")], false),
            (&[("origin", "https://wiki.example")], false),
        ];
        let allowed_origin = HeaderValue::from_static("https://wiki.example");
        for (request_headers, expected) in cases {
            let mut headers = HeaderMap::from_iter([(header::HOST, HeaderValue::from_static("127.0.0.1:8500"))]);
            for (name, value) in *request_headers {
                headers.insert(*name, HeaderValue::from_static(value));
            }
            assert_eq!(is_cross_site(&headers, None, Some(&allowed_origin)), *expected, "{request_headers:?}");
            assert!(!is_cross_site(&headers, None, Some(&HeaderValue::from_static("*"))), "{request_headers:?}");
        }
        let http2 = HeaderMap::from_iter([(header::ORIGIN, HeaderValue::from_static("https://consul.example"))]);
        assert!(!is_cross_site(&http2, Some("consul.example"), None));
        assert!(is_cross_site(&http2, Some("other.example"), None));
    }
}
