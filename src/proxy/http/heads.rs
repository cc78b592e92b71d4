//! Rewrites request and response heads: hop-by-hop headers (RFC 9110 7.6), and the modifications
//! configured on routes and splits.

use hyper::header::{CONNECTION, HOST, HeaderMap, HeaderName, HeaderValue, TRANSFER_ENCODING, UPGRADE};
use hyper::http::request::Parts;
use hyper::http::uri::{Authority, PathAndQuery, Scheme};
use hyper::{Request, Uri, Version};
use tribune_mesh::proxy_state as model;

/// The XFCC header, in which Envoy passes the caller's identity.
pub const XFCC: HeaderName = HeaderName::from_static("x-forwarded-client-cert");

/// The only protocol to which a connection may be upgraded.
pub const WEBSOCKET: &str = "websocket";

/// Hop-by-hop headers, in addition to those that `Connection` names.
const HOP_BY_HOP: [HeaderName; 4] =
    [HeaderName::from_static("keep-alive"), HeaderName::from_static("proxy-connection"), TRANSFER_ENCODING, UPGRADE];

/// Parsed header modifications.
#[derive(Debug, Default)]
pub struct Changes {
    add: Vec<(HeaderName, HeaderValue)>,
    set: Vec<(HeaderName, HeaderValue)>,
    remove: Vec<HeaderName>,
}

impl Changes {
    /// Parses the modifications. Invalid names and values are logged and skipped.
    pub fn new(changes: &model::HeaderChanges) -> Changes {
        let name = |name: &String| HeaderName::from_bytes(name.as_bytes()).map_err(|_| warn_invalid(name)).ok();
        let pair = |(key, value): &(String, String)| {
            let value = HeaderValue::from_str(value).map_err(|_| warn_invalid(key)).ok()?;
            Some((name(key)?, value))
        };
        Changes {
            add: changes.add.iter().filter_map(pair).collect(),
            set: changes.set.iter().filter_map(pair).collect(),
            remove: changes.remove.iter().filter_map(name).collect(),
        }
    }

    /// Applies the modifications: remove, then set, then add.
    pub fn apply(&self, headers: &mut HeaderMap) {
        self.remove.iter().for_each(|name| drop(headers.remove(name)));
        self.set.iter().for_each(|(name, value)| drop(headers.insert(name, value.clone())));
        for (name, value) in &self.add {
            headers.append(name, value.clone());
        }
    }
}

fn warn_invalid(name: &str) {
    tracing::warn!(target: "proxy", header = name, "skipping invalid header modification");
}

/// Returns whether `Upgrade` names `protocol` and nothing else.
pub fn upgrades_to(headers: &HeaderMap, protocol: &str) -> bool {
    let mut lines = headers.get_all(UPGRADE).iter();
    lines.next().is_some_and(|line| line.as_bytes().eq_ignore_ascii_case(protocol.as_bytes())) && lines.next().is_none()
}

/// Returns the non-empty elements of a comma-separated header, across all of its lines.
pub fn list(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &[u8]> {
    let elements = headers.get_all(name).into_iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    elements.map(<[u8]>::trim_ascii).filter(|element| !element.is_empty())
}

/// Removes hop-by-hop headers.
pub fn strip(headers: &mut HeaderMap) {
    let named: Vec<_> = list(headers, CONNECTION).filter_map(|name| HeaderName::from_bytes(name).ok()).collect();
    named.iter().chain(&HOP_BY_HOP).chain([&CONNECTION]).for_each(|name| drop(headers.remove(name)));
}

/// Removes a header that clients must not set, in every spelling: many applications treat `-` and
/// `_` as equal.
pub fn remove_with_aliases(headers: &mut HeaderMap, name: &HeaderName) {
    let same: Vec<HeaderName> = headers.keys().filter(|other| is_same_variable(other, name)).cloned().collect();
    same.iter().for_each(|name| drop(headers.remove(name)));
}

/// Returns whether CGI and WSGI map two header names to one variable: they differ at most in `-`
/// and `_`.
pub fn is_same_variable(one: &HeaderName, other: &HeaderName) -> bool {
    fn plain(name: &HeaderName) -> impl Iterator<Item = u8> {
        name.as_str().bytes().map(|byte| if byte == b'_' { b'-' } else { byte })
    }
    plain(one).eq(plain(other))
}

/// Replaces the first `matched_len` bytes of the path and keeps the query.
pub fn rewrite_path(uri: &Uri, matched_len: usize, replacement: &str) -> Option<PathAndQuery> {
    let rest = uri.path().get(matched_len..)?;
    let slash = if replacement.starts_with('/') || replacement.is_empty() && rest.starts_with('/') { "" } else { "/" };
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    PathAndQuery::try_from(format!("{slash}{replacement}{rest}{query}")).ok()
}

/// Builds the upstream request in HTTP/1.1 or HTTP/2 form. `fallback` is the host to use if the
/// request has none.
pub fn request<B>(
    head: &Parts,
    path: Option<&PathAndQuery>,
    mut headers: HeaderMap,
    http2: bool,
    fallback: &str,
    body: B,
) -> Request<B> {
    let path = path.or_else(|| head.uri.path_and_query()).cloned();
    let mut uri = hyper::http::uri::Parts::default();
    if http2 {
        uri.scheme = Some(Scheme::HTTP);
        let host = headers.remove(HOST);
        let authority = host.and_then(|host| Authority::try_from(host.as_bytes()).ok());
        uri.authority = authority.or_else(|| Authority::try_from(fallback).ok());
    } else {
        headers.entry(HOST).or_insert_with(|| HeaderValue::from_str(fallback).unwrap_or(HeaderValue::from_static("")));
    }
    uri.path_and_query = path.or_else(|| Some(PathAndQuery::from_static("/")));
    let mut request = Request::new(body);
    *request.method_mut() = head.method.clone();
    *request.uri_mut() = Uri::from_parts(uri).unwrap_or_default();
    *request.headers_mut() = headers;
    *request.version_mut() = if http2 { Version::HTTP_2 } else { Version::HTTP_11 };
    request
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(uri: &str, headers: &[(&str, &str)]) -> Parts {
        let builder =
            headers.iter().fold(Request::builder().uri(uri), |builder, (name, value)| builder.header(*name, *value));
        builder.body(()).expect("a request").into_parts().0
    }

    #[test]
    fn header_is_removed_in_every_spelling() {
        let sent = [("x-forwarded-client-cert", "a"), ("X_Forwarded-Client_Cert", "b"), ("x-forwarded", "c")];
        let mut headers = head("/", &sent).headers;
        remove_with_aliases(&mut headers, &XFCC);
        assert_eq!(headers.keys().collect::<Vec<_>>(), ["x-forwarded"]);
    }

    #[test]
    fn rewrites_replace_what_was_matched() {
        for (path, matched, with, expected) in [
            ("/v1/users?a=b", 3, "/v2", "/v2/users?a=b"),
            ("/v1/users", 4, "/", "/users"),
            ("/v1/users", 3, "", "/users"),
            ("/v1", 3, "", "/"),
            ("/v1/users", 4, "x/", "/x/users"),
        ] {
            let uri: Uri = path.parse().expect("a path");
            assert_eq!(rewrite_path(&uri, matched, with).expect("a path").as_str(), expected);
        }
    }

    #[test]
    fn host_is_sent_as_header_or_authority_by_version() {
        let head = head("/a?b=c", &[("host", "db")]);
        let old = request(&head, None, head.headers.clone(), false, "other", ());
        assert_eq!((old.uri().to_string(), &old.headers()[HOST]), ("/a?b=c".into(), &HeaderValue::from_static("db")));
        let new = request(&head, None, head.headers.clone(), true, "other", ());
        assert_eq!((new.uri().to_string(), new.headers().contains_key(HOST)), ("http://db/a?b=c".into(), false));
    }

    #[test]
    fn changes_remove_set_and_add() {
        let changes = model::HeaderChanges {
            add: vec![("a".into(), "2".into()), ("bad name".into(), "x".into())],
            set: vec![("b".into(), "3".into())],
            remove: vec!["c".into()],
        };
        let mut headers = head("/", &[("a", "1"), ("b", "1"), ("b", "2"), ("c", "1")]).headers;
        Changes::new(&changes).apply(&mut headers);
        let all: Vec<_> =
            headers.iter().map(|(name, value)| format!("{name}{}", value.to_str().expect("text"))).collect();
        assert_eq!(all, ["a1", "a2", "b3"]);
    }
}
