//! The route table, route flags and path normalization (`spec/http-api.md` 0, 1.1).

use crate::call::Call;
use crate::dispatch::redirect;
use crate::endpoints::{
    acl, agent, agent_checks, agent_connect, agent_services, catalog, config_entries, connect, coordinate,
    discovery_chain, event, federation, health, intentions, keyring, kv, metrics_proxy, openapi, operator, peering,
    query, session, snapshot, status, txn, ui, virtual_ip,
};
use crate::middleware::layers::{Request, Response, RouteService};
use crate::params::unescape;
use crate::response::ApiResponse;
use axum::Router;
use futures::future::BoxFuture;
use hyper::http::uri::PathAndQuery;
use hyper::{Method, Uri};
use std::borrow::Cow;
use std::convert::Infallible;
use std::sync::LazyLock;
use tower::{Service, service_fn};
use tribune_telemetry::metrics::LabeledSample;
use tribune_types::Result;
use tribune_types::validate::has_unprintable;

/// An endpoint's handler.
pub type Handler = for<'a, 'b> fn(&'b mut Call<'a>) -> BoxFuture<'b, Result<ApiResponse>>;

/// Query options are parsed and validated before the handler runs.
pub const READ: u16 = 1;
/// `?ns=` and `?partition=` are rejected.
pub const NS: u16 = 2;
/// `?partition=` is rejected.
pub const PARTITION: u16 = 4;
/// `?filter=` becomes part of the options.
pub const FILTER: u16 = 8;
/// Responses carry `X-Consul-Effective-Consistency`.
pub const EFFECTIVE: u16 = 16;
/// Reads become stale under `discovery_max_stale`.
pub const DISCOVERY: u16 = 32;
/// A failing read still carries index headers.
pub const META: u16 = 64;

/// The handler checks the HTTP method itself.
pub const OWN_METHODS: u16 = 128;
/// The rest of the path is a user-chosen name and is not normalized: `//`, `.` and `..` are part of
/// it.
pub const VERBATIM: u16 = 256;
/// A write creates something named by the path, so the path must be printable.
pub const NAMES: u16 = 512;
/// The body may name another datacenter, whose tokens are unknown here.
pub const CROSS_DC: u16 = 1024;
/// A GET has side effects, so it needs CSRF protection too.
pub const SIDE_EFFECTS: u16 = 2048;

/// An entry of the route table.
pub struct Route {
    /// The path. With a trailing slash it is a prefix, and the rest is the argument.
    pub path: &'static str,
    /// The route's latency metrics.
    pub times: &'static RouteLatency,
    /// Methods in the order of the `Allow` header, comma separated.
    pub methods: &'static str,
    /// The handler.
    pub handler: Handler,
    /// A combination of the flags in this module.
    pub flags: u16,
}

impl Route {
    /// Returns whether any of the given flags is set.
    pub fn has(&self, flag: u16) -> bool {
        self.flags & flag != 0
    }

    /// Returns whether the route accepts a method.
    pub fn allows(&self, method: &str) -> bool {
        self.methods.split(',').any(|allowed| allowed == method)
    }

    /// Returns the decoded part of a matched raw path after the route's prefix.
    pub fn argument<'a>(&self, raw: &'a str) -> Cow<'a, str> {
        unescape(&raw[self.path.len()..])
    }
}

/// Method labels for metrics. The last covers all others, since clients may send any method.
const METHODS: [&str; 8] = ["GET", "PUT", "POST", "DELETE", "HEAD", "OPTIONS", "PATCH", "other"];

/// The latency metrics of a route, by method.
pub struct RouteLatency {
    /// The path label, such as `v1_kv_`.
    pub path: &'static str,
    by_method: [LabeledSample<2>; METHODS.len()],
}

impl RouteLatency {
    /// Creates the metrics for a path label.
    pub const fn new(path: &'static str) -> RouteLatency {
        const fn sample(method: usize, path: &'static str) -> LabeledSample<2> {
            LabeledSample::new("api.http", [("method", METHODS[method]), ("path", path)])
        }
        let by_method = [
            sample(0, path),
            sample(1, path),
            sample(2, path),
            sample(3, path),
            sample(4, path),
            sample(5, path),
            sample(6, path),
            sample(7, path),
        ];
        RouteLatency { path, by_method }
    }

    /// Returns the metric for a method.
    pub fn for_method(&self, method: &Method) -> &LabeledSample<2> {
        &self.by_method[METHODS.iter().position(|known| method == known).unwrap_or(METHODS.len() - 1)]
    }
}

/// Converts a path to its metric label, [`RouteLatency::path`].
pub(super) const fn label<const LENGTH: usize>(path: &str) -> [u8; LENGTH] {
    let mut label = [b'_'; LENGTH];
    let mut at = 0;
    while at < LENGTH {
        if path.as_bytes()[at + 1] != b'/' {
            label[at] = path.as_bytes()[at + 1];
        }
        at += 1;
    }
    label
}

/// Declares routes: `routes! { "/v1/x" "GET" handler; "/v1/y/" "GET,PUT" handler, READ | NS; }`.
///
/// Each method also needs an entry in the module's `OPERATIONS`, which is the API reference.
macro_rules! routes {
    ($($path:literal $methods:literal $handler:path $(, $flags:expr)?;)*) => {
        /// The endpoints of this group.
        pub static ROUTES: &[$crate::routes::Route] = &[$(
            $crate::routes::Route {
                path: $path,
                times: {
                    const LABEL: [u8; $path.len() - 1] = $crate::routes::label($path);
                    static TIMES: $crate::routes::RouteLatency = $crate::routes::RouteLatency::new(match std::str::from_utf8(&LABEL) {
                        Ok(label) => label,
                        Err(_) => panic!("route path is not valid UTF-8"),
                    });
                    &TIMES
                },
                methods: $methods,
                handler: |call| Box::pin($handler(call)),
                flags: 0 $(| $flags)?,
            }
        ),*];
    };
}
pub(super) use routes;

/// The routes of all endpoint groups.
static GROUPS: &[&[Route]] = &[
    status::ROUTES,
    openapi::ROUTES,
    agent::ROUTES,
    agent_checks::ROUTES,
    agent_services::ROUTES,
    agent_connect::ROUTES,
    catalog::ROUTES,
    health::ROUTES,
    kv::ROUTES,
    session::ROUTES,
    txn::ROUTES,
    coordinate::ROUTES,
    event::ROUTES,
    snapshot::ROUTES,
    operator::ROUTES,
    keyring::ROUTES,
    query::ROUTES,
    ui::ROUTES,
    metrics_proxy::ROUTES,
    virtual_ip::ROUTES,
    acl::ROUTES,
    connect::ROUTES,
    config_entries::ROUTES,
    intentions::ROUTES,
    discovery_chain::ROUTES,
    federation::ROUTES,
    peering::ROUTES,
];

/// Returns the routes of all endpoint groups.
pub(crate) fn all_routes() -> impl Iterator<Item = &'static Route> {
    GROUPS.iter().flat_map(|group| group.iter())
}

/// Returns the path and methods of every endpoint.
pub fn endpoints() -> impl Iterator<Item = (&'static str, &'static str)> {
    all_routes().map(|route| (route.path, route.methods))
}

/// Builds the router. `endpoint` creates the service of a route, and `fallback` handles unmatched
/// paths.
///
/// The longest matching prefix wins. An escaped slash is part of the argument, unless the path
/// matches nothing that way.
pub(super) fn router<E: RouteService>(endpoint: impl Fn(&'static Route) -> E, fallback: impl RouteService) -> Router {
    let mut table = Router::new();
    for route in all_routes() {
        let service = endpoint(route);
        if route.path.ends_with('/') {
            table = table.route_service(&format!("{}{{*argument}}", route.path), service.clone());
        }
        if let Some(bare) = needs_slash(route) {
            table = table.route_service(bare, service_fn(with_slash));
        }
        table = table.route_service(route.path, service);
    }
    let mut retry_router = table.clone().fallback_service(fallback);
    table.fallback_service(service_fn(move |mut request: Request| {
        if let Some(plain) = without_needless_escapes(request.uri()) {
            *request.uri_mut() = plain;
        }
        retry_router.call(request)
    }))
}

/// Returns a prefix route's path without its trailing slash, if that matches no endpoint.
fn needs_slash(route: &Route) -> Option<&'static str> {
    let bare = route.path.strip_suffix('/')?;
    let matches_bare =
        |other: &Route| other.path == bare || (other.path.ends_with('/') && bare.starts_with(other.path));
    (!all_routes().any(matches_bare)).then_some(bare)
}

async fn with_slash(request: Request) -> Result<Response, Infallible> {
    let (parts, _) = request.into_parts();
    Ok(redirect(&parts, &format!("{}/", parts.uri.path())))
}

/// Decodes escaped slashes and unreserved characters (RFC 3986, 6.2.2.2). Returns `None` if the
/// path has no escapes.
fn without_needless_escapes(uri: &Uri) -> Option<Uri> {
    let (path, query) = (uri.path(), uri.query());
    if !path.contains('%') {
        return None;
    }
    let mut plain = String::with_capacity(path.len() + 1 + query.map_or(0, str::len));
    let mut rest = path;
    while let Some((before, after)) = rest.split_once('%') {
        plain.push_str(before);
        let (digits, after) = after.split_at_checked(2)?;
        match u8::from_str_radix(digits, 16).ok()? {
            byte @ (b'/' | b'-' | b'.' | b'_' | b'~') => plain.push(char::from(byte)),
            byte if byte.is_ascii_alphanumeric() => plain.push(char::from(byte)),
            _ => plain.extend(["%", digits]),
        }
        rest = after;
    }
    plain.push_str(rest);
    if let Some(query) = query {
        plain.extend(["?", query]);
    }
    Some(Uri::from(PathAndQuery::try_from(plain).ok()?))
}

/// The prefixes of all [`VERBATIM`] routes.
static VERBATIM_PATHS: LazyLock<Vec<&'static str>> =
    LazyLock::new(|| all_routes().filter(|route| route.has(VERBATIM)).map(|route| route.path).collect());

/// Returns the normalized path if it differs. Removes `//`, `/./` and `/../`, but preserves a
/// trailing slash and any [`VERBATIM`] argument.
pub fn normalized_path(raw: &str) -> Option<String> {
    if !raw.as_bytes().windows(2).any(|pair| matches!(pair, b"//" | b"/.")) {
        return None;
    }
    let mut clean = String::with_capacity(raw.len() + 1);
    let mut rest = raw.strip_prefix('/').unwrap_or(raw);
    loop {
        let (part, after) = match rest.split_once('/') {
            Some((part, after)) => (part, Some(after)),
            None => (rest, None),
        };
        match part {
            "" | "." => {}
            ".." => clean.truncate(clean.rfind('/').unwrap_or(0)),
            part => {
                clean.push('/');
                clean.push_str(part);
            }
        }
        let Some(after) = after else { break };
        rest = after;
        clean.push('/');
        if VERBATIM_PATHS.contains(&clean.as_str()) {
            clean.push_str(rest);
            return (clean != raw).then_some(clean);
        }
        clean.pop();
    }
    if raw.ends_with('/') || clean.is_empty() {
        clean.push('/');
    }
    (clean != raw).then_some(clean)
}

/// Returns whether a write would create something with an unprintable name. Existing objects with
/// such names, from a request body or a snapshot, can still be read and deleted.
pub fn creates_unprintable_name(method: &Method, raw: &str) -> bool {
    if !matches!(*method, Method::PUT | Method::POST) {
        return false;
    }
    let path = unescape(raw);
    has_unprintable(&path) && all_routes().any(|route| route.has(NAMES) && path.starts_with(route.path))
}

/// Returns the 404 message for an unknown path.
pub fn unknown_path(path: &str) -> Cow<'static, str> {
    Cow::Borrowed(if path.starts_with("/debug/pprof") {
        "This agent has no built-in profiler; use `perf record` (docs/operations.md)\n"
    } else if path.contains("/v1/") {
        "Invalid URL path: not a recognized HTTP API endpoint\n"
    } else {
        "Invalid URL path: if attempting to use the HTTP API, ensure the path starts with '/v1/'\n"
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fuzzing::route_path;
    use std::collections::BTreeSet;

    #[test]
    fn the_longest_prefix_wins_and_subtrees_need_their_slash() {
        let cases = [
            ("/v1/agent/service/register", Some(("/v1/agent/service/register", ""))),
            ("/v1/agent/service/register2", Some(("/v1/agent/service/", "register2"))),
            ("/v1/agent/service/web/a", Some(("/v1/agent/service/", "web/a"))),
            ("/v1/kv/", Some(("/v1/kv/", ""))),
            ("/v1/kv/a/b/c/d/e/f/g/", Some(("/v1/kv/", "a/b/c/d/e/f/g/"))),
            ("/v1/kv", Some(("redirect", "/v1/kv/"))),
            ("/v1/kv%2Fa", Some(("/v1/kv/", "a"))),
            ("/v1/agent/service/deregister%2Fweb", Some(("/v1/agent/service/", "deregister/web"))),
            ("/v1/agent/service/%72egister", Some(("/v1/agent/service/", "register"))),
            ("/v1/k%76", Some(("redirect", "/v1/kv/"))),
            // Names that browsers would treat as dot segments.
            ("/v1/kv%2F..", Some(("/v1/kv/", ".."))),
            ("/v1/agent%2Fservice%2Fderegister%2F.", Some(("/v1/agent/service/deregister/", "."))),
            ("/v1/k%76/%2561%2F%20", Some(("/v1/kv/", "%61/ "))),
            ("/v1/agent/service/maintenance", Some(("/v1/agent/service/", "maintenance"))),
            ("/v1/catalog/service", Some(("redirect", "/v1/catalog/service/"))),
            ("/v1/status/leader/", None),
            ("/v1/nope", None),
            ("/", None),
        ];
        for (path, expected) in cases {
            assert_eq!(route_path(path), expected.map(|(row, rest)| (row, rest.to_owned())), "{path}");
        }
    }

    #[test]
    fn every_path_is_in_the_table_once_and_its_methods_are_known() {
        let paths: BTreeSet<_> = all_routes().map(|route| route.path).collect();
        assert_eq!(all_routes().count(), paths.len(), "a path is listed twice");
        for route in all_routes() {
            assert!(route.path.starts_with("/v1/"), "{}", route.path);
            assert_eq!(route.times.path, route.path[1..].replace('/', "_"));
            for method in route.methods.split(',') {
                assert!(["GET", "PUT", "POST", "DELETE"].contains(&method), "{} {method}", route.path);
            }
        }
    }

    #[test]
    fn paths_are_normalized_except_verbatim_arguments() {
        let cases = [
            ("/v1/kv/foo", None),
            ("/v1/kv/.hidden/..x", None),
            ("/v1/kv/%2Fa", None),
            ("/v1/catalog//register", Some("/v1/catalog/register")),
            ("/v1/health/./service/../node//a/", Some("/v1/health/node/a/")),
            ("//v1/status/leader", Some("/v1/status/leader")),
            ("/..", Some("/")),
            ("/v1/kv//a", None),
            ("/v1/kv/./a/../b/", None),
            ("/v1/kv/../agent/self", None),
            ("//v1/./kv//a/..", Some("/v1/kv//a/..")),
            ("/v1/agent/service/deregister/http://a/../b", None),
            ("/v1/agent/service//register", Some("/v1/agent/service/register")),
        ];
        for (raw, expected) in cases {
            assert_eq!(normalized_path(raw).as_deref(), expected, "{raw}");
        }
    }

    #[test]
    fn characters_that_cannot_be_printed_are_found() {
        for path in ["/v1/kv/a b", "/é", "/\u{4e2d}", "/e\u{301}", "/\u{fffd}", "/'\"\\"] {
            assert!(!has_unprintable(path), "{path:?}");
        }
        for path in ["/\u{1}", "/\n", "/\u{7f}", "/\u{a0}", "/\u{200b}", "/\u{2028}", "/\u{e000}"] {
            assert!(has_unprintable(path), "{path:?}");
        }
    }
}
