//! Fuzz entry points for request targets, write bodies and connections, used by `tribune_fuzzing`.

pub use crate::transport::fuzzing::parking;

use crate::decode::bodies::*;
use crate::decode::decode;
use crate::decode::shape::FieldType;
use crate::endpoints::{acl, agent_checks, agent_services, keyring, session, txn};
use crate::middleware::layers::{Request, Response};
use crate::params::{self, Params, unescape};
use crate::response::Payload;
use crate::routes::{self, Route};
use axum::Router;
use axum::body::Body as Empty;
use bytes::Bytes;
use futures::FutureExt;
use hyper::Uri;
use hyper::header::LOCATION;
use hyper::http::uri::PathAndQuery;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::convert::Infallible;
use std::sync::LazyLock;
use tower::{Service, service_fn};
use tribune_checks::{CheckKind, validate};
use tribune_codec::msgpack;
use tribune_messages::requests::CoordinateUpdateRequest;
use tribune_types::ca::CaConfiguration;
use tribune_types::operator::AutopilotConfig;
use tribune_types::validate::has_unprintable;
use tribune_types::{DeregisterRequest, GoDuration, PreparedQuery, RegisterRequest};

/// The name and decoder of a body.
pub(super) type Body = (&'static str, fn(&[u8]));

/// All write bodies except the ACL ones.
const BODIES: &[Body] = &[
    ("check_register", |body| {
        if let Some(registration) = object::<agent_checks::Registration>(body, &CHECK_REGISTER) {
            let mut check = registration.check;
            agent_checks::normalize_definition(&mut check);
            if validate(&check).is_ok() {
                CheckKind::reported(&check);
            }
        }
    }),
    ("check_update", |body| drop(object::<agent_checks::Update>(body, &CHECK_UPDATE))),
    ("service_register", |body| {
        if let Some(definition) = object::<agent_services::Definition>(body, &SERVICE_REGISTER) {
            let _ = agent_services::validate_and_split(definition);
        }
    }),
    ("catalog_register", |body| assert_round_trip(object::<RegisterRequest>(body, &CATALOG_REGISTER))),
    ("catalog_deregister", |body| assert_round_trip(object::<DeregisterRequest>(body, &CATALOG_DEREGISTER))),
    ("session_create", |body| {
        assert_round_trip(
            object::<session::SessionDefinition>(body, &SESSION_CREATE).map(|definition| definition.into_session("n1")),
        );
    }),
    ("prepared_query", |body| assert_round_trip(object::<PreparedQuery>(body, &PREPARED_QUERY))),
    ("coordinate_update", |body| assert_round_trip(object::<CoordinateUpdateRequest>(body, &COORDINATE_UPDATE))),
    ("autopilot", |body| assert_round_trip(object::<AutopilotConfig>(body, &AUTOPILOT))),
    ("ca_configuration", |body| assert_round_trip(object::<CaConfiguration>(body, &CA_CONFIGURATION))),
    ("keyring", |body| drop(object::<keyring::Body>(body, &KEYRING))),
    ("txn", |body| {
        let Ok(ops) = decode::<Vec<txn::Op>>(body, &TXN) else { return };
        let mut plan = txn::Plan::default();
        for op in ops {
            let _ = plan.add(op, 1024);
        }
        assert_round_trip(Some(plan.ops));
    }),
];

fn object<T: DeserializeOwned + Default>(body: &[u8], shape: &'static crate::decode::shape::Shape) -> Option<T> {
    decode(body, &FieldType::Object(shape)).ok()
}

/// Asserts that a request survives the RPC encoding unchanged.
pub(super) fn assert_round_trip<T: Serialize + DeserializeOwned>(request: Option<T>) {
    let Some(request) = request else { return };
    let bytes = msgpack::to_vec(&request).expect("requests can be encoded");
    let again: T = msgpack::from_slice(&bytes).expect("encoded request decodes");
    assert_eq!(msgpack::to_vec(&again).expect("as before"), bytes, "request does not round-trip");
}

/// Decodes the body of a write.
pub fn body(name: &str, body: &[u8]) {
    let decoders = BODIES.iter().chain(acl::fuzzing::BODIES);
    if let Some((_, run)) = decoders.into_iter().find(|(known, _)| *known == name) {
        run(body);
    }
}

/// The matched route and its path argument.
#[derive(Clone)]
struct RouteMatch(&'static str, String);

async fn record_match(route: &'static Route, request: Request) -> Result<Response, Infallible> {
    let mut response = Response::new(Payload::Whole(Bytes::new()));
    response.extensions_mut().insert(RouteMatch(route.path, route.argument(request.uri().path()).into_owned()));
    Ok(response)
}

async fn no_match(_: Request) -> Result<Response, Infallible> {
    Ok(Response::new(Payload::Whole(Bytes::new())))
}

/// Routes a path and returns the route and its argument, or `redirect` and the new path.
pub(super) fn route_path(path: &str) -> Option<(&'static str, String)> {
    static TABLE: LazyLock<Router> = LazyLock::new(|| {
        routes::router(|route| service_fn(move |request| record_match(route, request)), service_fn(no_match))
    });
    let uri = Uri::from(PathAndQuery::try_from(path).ok().filter(|uri| uri.path() == path)?);
    let mut request = Request::new(Empty::empty());
    *request.uri_mut() = uri;
    let response = TABLE.clone().call(request).now_or_never().expect("routing is synchronous");
    let Ok(mut response) = response;
    if let Some(RouteMatch(row, argument)) = response.extensions_mut().remove() {
        return Some((row, argument));
    }
    Some(("redirect", response.headers().get(LOCATION)?.to_str().ok()?.to_owned()))
}

/// Parses a path and query from the first line, and a header value from each further line.
pub fn request(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let mut lines = text.split('\n');
    let target = lines.next().unwrap_or_default();
    let (path, query) = target.split_once('?').map_or((target, None), |(path, query)| (path, Some(query)));
    if let Some(clean) = routes::normalized_path(path) {
        assert_eq!(routes::normalized_path(&clean), None, "cleaning is idempotent");
    }
    has_unprintable(&unescape(path));
    if params::escapes_are_valid(path)
        && let Some((row, argument)) = route_path(path)
        && row != "redirect"
    {
        assert_eq!(unescape(path), format!("{row}{argument}"), "an argument is the end of its path");
    }
    if let Some(params) = Params::parse(query) {
        let _ = params.options(GoDuration(1_000_000_000));
        params.node_meta();
        let encoded = params.encode();
        let again = Params::parse(Some(&encoded)).expect("encoded parameters parse");
        assert_eq!(again.encode(), encoded, "parameters do not round-trip");
    }
    lines.for_each(|line| drop(params::cache_control(line)));
}
