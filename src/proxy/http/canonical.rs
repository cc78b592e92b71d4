//! Validates a request head and rewrites it to the form in which it is forwarded.
//!
//! This runs before JWT authentication, intentions and routing, so all of them see the headers that
//! the application receives. A request that applications could interpret in different ways is
//! rejected. The checks follow Envoy's defaults; `tests/it/mesh_differential.rs` compares the two.

use crate::http::heads::{self, XFCC};
use crate::normalize::RejectReason;
use hyper::header::{
    CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, EXPECT, HOST, HeaderMap, HeaderName, HeaderValue, TE, TRAILER,
    TRANSFER_ENCODING, UPGRADE,
};
use hyper::http::request::Parts;
use hyper::http::uri::{Authority, PathAndQuery};
use hyper::{Method, StatusCode, Version};

/// The methods that Envoy's HTTP/1.1 codec accepts, except for `CONNECT`.
const HTTP1_METHODS: &str = "GET POST PUT DELETE HEAD OPTIONS PATCH TRACE ACL BIND CHECKOUT COPY LINK LOCK \
    MERGE MKACTIVITY MKCALENDAR MKCOL MOVE NOTIFY PROPFIND PROPPATCH PURGE QUERY REBIND REPORT SEARCH SOURCE \
    SUBSCRIBE UNBIND UNLINK UNLOCK UNSUBSCRIBE";

/// Headers that `Connection` must not name, because applications trust proxies to deliver them.
const END_TO_END: [&str; 4] = ["host", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto"];

/// The maximum number of options in `Connection`, as in Envoy.
const MAX_CONNECTION_OPTIONS: usize = 9;

const HTTP2_SETTINGS: HeaderName = HeaderName::from_static("http2-settings");

/// Validates `head` and rewrites its headers to those that are forwarded.
///
/// `from_mesh` is set on listeners that enforce intentions. Their clients are other proxies, so the
/// allowances for local applications (HTTP/1.0, no `Host`, padded values) do not apply there.
///
/// # Errors
/// Returns the status and message with which the request is rejected.
pub fn canonicalize(head: &mut Parts, from_mesh: bool) -> Result<(), RejectReason> {
    if from_mesh && head.version < Version::HTTP_11 {
        return reject(StatusCode::UPGRADE_REQUIRED, "HTTP/1.1 or HTTP/2 is required");
    }
    check_method(head, from_mesh)?;
    check_target(head, from_mesh)?;
    if head.version >= Version::HTTP_2 {
        trim_values(&mut head.headers, from_mesh)?;
    }
    set_host(head, from_mesh)?;
    check_framing(&head.headers)?;
    check_connection(&head.headers)?;
    let is_websocket = check_upgrade(head)?;
    remove_hop_by_hop(&mut head.headers, is_websocket);
    join_cookies(&mut head.headers);
    Ok(())
}

fn reject<T>(status: StatusCode, reason: &'static str) -> Result<T, RejectReason> {
    Err(RejectReason { status, reason })
}

fn bad_request<T>(reason: &'static str) -> Result<T, RejectReason> {
    reject(StatusCode::BAD_REQUEST, reason)
}

fn is_repeated(headers: &HeaderMap, name: &HeaderName) -> bool {
    headers.get_all(name).iter().nth(1).is_some()
}

/// Rejects `CONNECT`, and methods that a framework might uppercase after intentions compared them.
fn check_method(head: &Parts, from_mesh: bool) -> Result<(), RejectReason> {
    let method = head.method.as_str();
    if head.method == Method::CONNECT {
        return reject(StatusCode::FORBIDDEN, "CONNECT is not supported");
    }
    if method.bytes().any(|byte| byte.is_ascii_lowercase()) {
        return bad_request("The method must be uppercase");
    }
    if from_mesh && head.version < Version::HTTP_2 && !HTTP1_METHODS.split(' ').any(|known| known == method) {
        return bad_request("Unknown method");
    }
    if from_mesh && method == "QUERY" && head.headers.get(CONTENT_TYPE).is_none_or(HeaderValue::is_empty) {
        return bad_request("QUERY requires a Content-Type");
    }
    Ok(())
}

/// Accepts origin-form and absolute-form only: the other forms have no path for intentions to
/// match.
fn check_target(head: &Parts, from_mesh: bool) -> Result<(), RejectReason> {
    let target = head.uri.path_and_query().map_or("", PathAndQuery::as_str);
    if from_mesh && head.version < Version::HTTP_2 && !target.is_ascii() {
        return bad_request("The request target must be ASCII");
    }
    let has_path = target.starts_with('/');
    let is_http = match head.uri.scheme_str() {
        Some(scheme) => matches!(scheme, "http" | "https"),
        None => head.uri.authority().is_none(),
    };
    if has_path && is_http { Ok(()) } else { bad_request("The request target must be a path or an HTTP URL") }
}

/// Handles whitespace around HTTP/2 values, which an HTTP/1.1 parser would drop (RFC 9113, 8.2.1).
fn trim_values(headers: &mut HeaderMap, from_mesh: bool) -> Result<(), RejectReason> {
    for value in headers.values_mut().filter(|value| value.as_bytes().trim_ascii().len() != value.len()) {
        match HeaderValue::from_bytes(value.as_bytes().trim_ascii()) {
            Ok(trimmed) if !from_mesh => *value = trimmed,
            _ => return bad_request("A header value starts or ends with whitespace"),
        }
    }
    Ok(())
}

/// Leaves one valid `Host` that agrees with the target (RFC 9112, 3.2; RFC 9113, 8.3.1).
fn set_host(head: &mut Parts, from_mesh: bool) -> Result<(), RejectReason> {
    const INVALID: &str = "The Host is invalid";
    if is_repeated(&head.headers, &HOST) {
        return bad_request("There is more than one Host");
    }
    let header = head.headers.get(HOST).map(HeaderValue::as_bytes).filter(|host| !host.is_empty());
    if header.is_some_and(|host| host.contains(&b'@') || Authority::try_from(host).is_err()) {
        return bad_request(INVALID);
    }
    let Some(authority) = head.uri.authority().map(Authority::as_str) else {
        if header.is_none() {
            if from_mesh {
                return bad_request("The Host is missing");
            }
            head.headers.remove(HOST);
        }
        return Ok(());
    };
    if head.version >= Version::HTTP_2 && header.is_some_and(|host| !host.eq_ignore_ascii_case(authority.as_bytes())) {
        return bad_request("The Host differs from :authority");
    }
    let host = HeaderValue::from_str(authority).ok().filter(|_| !authority.contains('@'));
    let Some(host) = host else { return bad_request(INVALID) };
    head.headers.insert(HOST, host);
    Ok(())
}

/// Rejects bodies whose length or coding the next hop could read differently.
fn check_framing(headers: &HeaderMap) -> Result<(), RejectReason> {
    let is_number = |value: &HeaderValue| !value.is_empty() && value.as_bytes().iter().all(u8::is_ascii_digit);
    if is_repeated(headers, &CONTENT_LENGTH) || !headers.get(CONTENT_LENGTH).is_none_or(is_number) {
        return bad_request("The Content-Length is invalid");
    }
    let is_chunked = |value: &HeaderValue| value.as_bytes().eq_ignore_ascii_case(b"chunked");
    if is_repeated(headers, &TRANSFER_ENCODING) || !headers.get(TRANSFER_ENCODING).is_none_or(is_chunked) {
        return reject(StatusCode::NOT_IMPLEMENTED, "The only supported Transfer-Encoding is chunked");
    }
    Ok(())
}

fn check_connection(headers: &HeaderMap) -> Result<(), RejectReason> {
    for (index, option) in heads::list(headers, CONNECTION).enumerate() {
        let is_end_to_end = END_TO_END.iter().any(|name| option.eq_ignore_ascii_case(name.as_bytes()));
        if index >= MAX_CONNECTION_OPTIONS || is_end_to_end || HeaderName::from_bytes(option).is_err() {
            return bad_request("The Connection header is invalid");
        }
    }
    Ok(())
}

/// Returns whether the request is a WebSocket handshake.
///
/// Any other protocol could carry requests that intentions never see. An offer of `h2c` is ignored
/// instead of rejected, because some clients add it to every request.
fn check_upgrade(head: &Parts) -> Result<bool, RejectReason> {
    let headers = &head.headers;
    let is_requested = head.version == Version::HTTP_11
        && headers.contains_key(UPGRADE)
        && heads::list(headers, CONNECTION).any(|option| option.eq_ignore_ascii_case(b"upgrade"));
    if !is_requested || heads::upgrades_to(headers, "h2c") {
        return Ok(false);
    }
    if !heads::upgrades_to(headers, heads::WEBSOCKET) {
        return reject(StatusCode::FORBIDDEN, "The only supported Upgrade is websocket");
    }
    let has_body = headers.contains_key(TRANSFER_ENCODING) || headers.get(CONTENT_LENGTH).is_some_and(|n| n != "0");
    if head.method != Method::GET || has_body {
        return bad_request("A WebSocket handshake must be a GET without a body");
    }
    Ok(true)
}

/// Removes hop-by-hop headers (RFC 9110, 7.6.1) and any client-supplied XFCC header.
fn remove_hop_by_hop(headers: &mut HeaderMap, is_websocket: bool) {
    let accepts_trailers = heads::list(headers, TE).any(|coding| coding.eq_ignore_ascii_case(b"trailers"));
    heads::strip(headers);
    heads::remove_with_aliases(headers, &XFCC);
    // Without `Trailer`, hyper writes no HTTP/1.1 trailers. Intentions cannot see trailers, and
    // some servers merge them into the headers.
    for name in [TE, EXPECT, TRAILER, HTTP2_SETTINGS] {
        headers.remove(name);
    }
    if accepts_trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    if is_websocket {
        headers.insert(UPGRADE, HeaderValue::from_static(heads::WEBSOCKET));
        headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    }
}

/// Joins the `Cookie` lines that HTTP/2 clients split (RFC 9113, 8.2.3).
fn join_cookies(headers: &mut HeaderMap) {
    if is_repeated(headers, &COOKIE) {
        let all: Vec<&[u8]> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
        if let Ok(joined) = HeaderValue::from_bytes(&all.join(&b"; "[..])) {
            headers.insert(COOKIE, joined);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::Request;

    type Headers<'a> = &'a [(&'a str, &'a str)];

    /// Returns the sorted headers of the canonical request, or the status of its rejection.
    fn run(version: Version, from_mesh: bool, method: &str, uri: &str, headers: Headers) -> Result<String, u16> {
        let request = Request::builder().version(version).method(method).uri(uri);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let mut head = request.body(()).expect("a request").into_parts().0;
        canonicalize(&mut head, from_mesh).map_err(|rejection| rejection.status.as_u16())?;
        let line = |(name, value): (&HeaderName, &HeaderValue)| format!("{name}={}", value.to_str().expect("ASCII"));
        let mut lines: Vec<String> = head.headers.iter().map(line).collect();
        lines.sort();
        Ok(lines.join(" "))
    }

    #[test]
    fn headers_are_rewritten_to_their_forwarded_form() {
        let cases: [(Headers, &str); 6] = [
            (&[("connection", "close, X-Own"), ("x-own", "1"), ("keep-alive", "5"), ("a", "b")], "a=b host=db"),
            (&[("te", "gzip, trailers"), ("trailer", "x-role"), ("host", "other")], "host=db te=trailers"),
            (&[("connection", "upgrade"), ("upgrade", "h2c"), ("http2-settings", "AA")], "host=db"),
            (&[("upgrade", "websocket"), ("x_forwarded_client_cert", "admin")], "host=db"),
            (
                &[("connection", "keep-alive, Upgrade"), ("upgrade", "WebSocket")],
                "connection=upgrade host=db upgrade=websocket",
            ),
            (&[("cookie", "x=1"), ("cookie", "y=2")], "cookie=x=1; y=2 host=db"),
        ];
        for (sent, forwarded) in cases {
            assert_eq!(run(Version::HTTP_11, true, "GET", "http://db/x", sent).as_deref(), Ok(forwarded));
        }
    }

    #[test]
    fn ambiguous_http2_requests_are_rejected() {
        let cases: [(&str, &str, Headers, u16); 7] = [
            ("CONNECT", "db:80", &[], 403),
            ("CONNECT", "http://db/socket", &[], 403),
            ("delete", "http://db/x", &[], 400),
            ("GET", "http://user@db/x", &[], 400),
            ("GET", "http://db/x", &[("host", "other")], 400),
            ("GET", "http://db/x", &[("content-length", "0"), ("content-length", "5")], 400),
            ("GET", "http://db/x", &[("x-role", "admin ")], 400),
        ];
        for (method, uri, headers, status) in cases {
            assert_eq!(run(Version::HTTP_2, true, method, uri, headers), Err(status), "{method} {uri} {headers:?}");
        }
    }

    #[test]
    fn only_local_applications_may_use_http10_omit_the_host_or_pad_values() {
        let cases: [(Version, Headers, &str, u16); 3] = [
            (Version::HTTP_10, &[("host", "db")], "host=db", 426),
            (Version::HTTP_11, &[], "", 400),
            (Version::HTTP_2, &[("host", "db"), ("a", " b")], "a=b host=db", 400),
        ];
        for (version, headers, forwarded, status) in cases {
            assert_eq!(run(version, false, "GET", "/", headers).as_deref(), Ok(forwarded));
            assert_eq!(run(version, true, "GET", "/", headers), Err(status));
        }
    }
}
