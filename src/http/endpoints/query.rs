//! `/v1/query` (`spec/http-api.md` 3.12).

use crate::call::{Call, consistency};
use crate::decode::bodies::PREPARED_QUERY;
use crate::decode::shape::{FieldType, go_quote};
use crate::encodings::encodings;
use crate::endpoints::translate::translate;
use crate::openapi::operation::{CACHED, CONSISTENCY, DATACENTER, Operation, Param, SERVER_READ};
use crate::params::parse_bool;
use crate::response::ApiResponse;
use crate::routes::{EFFECTIVE, META, NS, OWN_METHODS, READ, routes};
use hyper::StatusCode;
use hyper::header::{ALLOW, HeaderValue};
use serde_json::json;
use std::net::IpAddr;
use tribune_messages::prepared_query::{
    IndexedPreparedQueries, PreparedQueryExecuteRequest, PreparedQuerySpecificRequest,
};
use tribune_messages::requests::{DcRequest, reported_index};
use tribune_rpc::method::*;
use tribune_types::prepared_query::*;
use tribune_types::{Error, ErrorKind, QueryMeta, QuerySource, Result};

routes! {
    "/v1/query" "GET,POST" queries, READ | EFFECTIVE | META | NS;
    "/v1/query/" "GET,PUT,DELETE" query, EFFECTIVE | META | NS | OWN_METHODS;
}

const QUERY_ID: Param = Param::path("id", "The ID of the prepared query.");
const QUERY: Param = Param::path("query", "The ID or name of a prepared query, or a name that matches a template.");
const UNKNOWN_QUERY: (u16, &str) = (404, "No such query exists.");

/// The API reference for [`ROUTES`].
pub static OPERATIONS: &[Operation] = &[
    Operation::get("/v1/query", "List prepared queries")
        .acls("`query:read`; results are filtered")
        .supports(SERVER_READ)
        .returns("An array of prepared queries. Their tokens are redacted unless the caller has `acl:write`."),
    Operation::post("/v1/query", "Create a prepared query")
        .acls("`query:write` on the query's name")
        .supports(DATACENTER)
        .json(
            "PreparedQuery",
            &PREPARED_QUERY,
            "`Service.Service` is required. A query without a `Name` or a template needs a \
             `Session` instead of a permission.",
        )
        .returns("An object with the `ID` of the query."),
    Operation::get("/v1/query/{id}", "Read a prepared query")
        .acls("`query:read` on the query's name")
        .supports(SERVER_READ)
        .params(&[QUERY_ID])
        .returns("An array with the query.")
        .statuses(&[UNKNOWN_QUERY]),
    Operation::put("/v1/query/{id}", "Update a prepared query")
        .acls("`query:write` on the old and the new name")
        .supports(DATACENTER)
        .params(&[QUERY_ID])
        .json("PreparedQuery", &PREPARED_QUERY, "Replaces the whole definition."),
    Operation::delete("/v1/query/{id}", "Delete a prepared query")
        .acls("`query:write` on the query's name")
        .supports(DATACENTER)
        .params(&[QUERY_ID]),
    Operation::get("/v1/query/{query}/execute", "Execute a prepared query")
        .acls("`node:read` and `service:read`, of the query's own token if it has one; results are filtered")
        .supports(DATACENTER | CONSISTENCY | CACHED)
        .params(&[
            QUERY,
            Param::string(
                "near",
                "Sorts by estimated round-trip time from this node. `_agent` is the agent's node, \
                 and `_ip` the node with the client's address or the one in `X-Forwarded-For`.",
            ),
            Param::integer("limit", "The maximum number of instances."),
            Param::boolean("connect", "Returns only instances that accept mesh connections."),
        ])
        .returns(
            "An object with `Service`, `Nodes` in the format of `/v1/health/service/{service}`, \
             `DNS`, the `Datacenter` that had results, and the number of `Failovers`.",
        )
        .statuses(&[UNKNOWN_QUERY]),
    Operation::get("/v1/query/{query}/explain", "Explain a prepared query")
        .acls("`query:read` on the query's name")
        .supports(DATACENTER | CONSISTENCY)
        .params(&[QUERY])
        .returns("An object whose `Query` is the matching query, with its template expanded.")
        .statuses(&[UNKNOWN_QUERY]),
];

encodings! {
    QUERIES: IndexedPreparedQueries, reply => &reply.queries;
}

async fn queries(call: &mut Call<'_>) -> Result<ApiResponse> {
    if call.method() == "POST" {
        let query = call.decode(&FieldType::Object(&PREPARED_QUERY)).await?;
        let id = apply(call, PreparedQueryOp::Create, query).await?;
        return call.json(&json!({ "ID": id }));
    }
    let request = DcRequest { datacenter: call.datacenter(), query: call.read_options(), ..DcRequest::default() };
    let response = call.fetch::<PreparedQueryList>(request, &QUERIES).await?;
    Ok(ApiResponse::encoded(response.body))
}

/// Dispatches a request about one prepared query by path suffix and method.
async fn query(call: &mut Call<'_>) -> Result<ApiResponse> {
    const SPECIFIC: &str = "GET,PUT,DELETE";
    let (name, action) = match call.rest.rsplit_once('/') {
        Some((name, action @ ("execute" | "explain"))) => (name, action),
        // Path normalization removed an empty name.
        None if matches!(call.rest, "execute" | "explain") => ("", call.rest),
        _ => (call.rest, ""),
    };
    let methods = if action.is_empty() { SPECIFIC } else { "GET" };
    let method = call.method();
    if method == "OPTIONS" {
        let allow = format!("OPTIONS,{methods}");
        call.headers.insert(ALLOW, HeaderValue::from_str(&allow).expect("methods are header text"));
        return call.json(&json!({}));
    }
    if !methods.split(',').any(|allowed| allowed == method) {
        let text = format!("method {method} not allowed");
        call.headers.insert(ALLOW, HeaderValue::from_static(methods));
        return Ok(ApiResponse::text(StatusCode::METHOD_NOT_ALLOWED, text));
    }
    match (method, action) {
        ("GET", "execute") => execute(call, name).await,
        ("GET", "explain") => explain(call, name).await,
        ("GET", _) => get(call).await,
        ("PUT", _) => {
            let query = replacement(call).await?;
            apply(call, PreparedQueryOp::Update, query).await?;
            Ok(ApiResponse::empty_ok())
        }
        _ => {
            let query = PreparedQuery { id: call.rest.to_owned(), ..PreparedQuery::default() };
            apply(call, PreparedQueryOp::Delete, query).await?;
            Ok(ApiResponse::empty_ok())
        }
    }
}

/// Decodes the new definition of a stored query. An empty body yields an empty definition.
async fn replacement(call: &mut Call<'_>) -> Result<PreparedQuery> {
    let id = call.rest.to_owned();
    if call.content_length() == Some(0) {
        return Ok(PreparedQuery { id, ..PreparedQuery::default() });
    }
    Ok(PreparedQuery { id, ..call.decode(&FieldType::Object(&PREPARED_QUERY)).await? })
}

async fn apply(call: &Call<'_>, op: PreparedQueryOp, query: PreparedQuery) -> Result<String> {
    let request = PreparedQueryRequest { datacenter: call.datacenter(), op, query: Some(query), token: call.token() };
    call.agent.call::<PreparedQueryApply>(request).await
}

/// Maps an unknown query to 404 without query metadata. Other errors get zeroed metadata.
fn map_query_error(call: &mut Call<'_>, error: Error) -> Error {
    if error.is(ErrorKind::NotFound) {
        call.clear_meta();
        return Error::not_found(error.message);
    }
    call.set_meta(&QueryMeta::default());
    error
}

async fn get(call: &mut Call<'_>) -> Result<ApiResponse> {
    call.options = call.params.options(Default::default())?;
    let request = PreparedQuerySpecificRequest {
        datacenter: call.datacenter(),
        query_id: call.rest.to_owned(),
        query: call.read_options(),
    };
    match call.fetch::<PreparedQueryGet>(request, &QUERIES).await {
        Ok(response) => Ok(ApiResponse::encoded(response.body)),
        Err(error) => Err(map_query_error(call, error)),
    }
}

/// Builds the request to execute or explain a query.
fn execute_request(call: &mut Call<'_>, name: &str) -> Result<PreparedQueryExecuteRequest> {
    let mut options = call.params.options(Default::default())?;
    call.cache_options(&mut options)?;
    call.options = options;
    let agent = QuerySource {
        datacenter: call.settings.datacenter.clone(),
        node: call.settings.node_name.clone(),
        ..QuerySource::default()
    };
    Ok(PreparedQueryExecuteRequest {
        datacenter: call.datacenter(),
        query_id_or_name: name.to_owned(),
        source: QuerySource { ip: client_ip(call), ..call.source() },
        agent,
        query: call.read_options(),
        ..PreparedQueryExecuteRequest::default()
    })
}

/// Returns the client IP from `X-Forwarded-For`, or else from the connection.
fn client_ip(call: &Call<'_>) -> String {
    let forwarded = call.parts.headers.get("x-forwarded-for").and_then(|value| value.to_str().ok());
    let first = forwarded.and_then(|list| list.split(',').next()?.trim().parse::<IpAddr>().ok());
    let connected = || call.origin.address.map(|client| client.ip());
    first.or_else(connected).map(|ip| ip.to_canonical().to_string()).unwrap_or_default()
}

/// Returns the query metadata as it appears in the response body.
fn body_meta(meta: &QueryMeta, call: &Call<'_>) -> QueryMeta {
    let level = match (call.options.allow_stale, call.options.require_consistent) {
        (true, _) => "stale",
        (_, true) => "consistent",
        _ => "leader",
    };
    QueryMeta { index: reported_index(meta.index), consistency_level: level.to_owned(), ..meta.clone() }
}

async fn execute(call: &mut Call<'_>, name: &str) -> Result<ApiResponse> {
    let mut request = execute_request(call, name)?;
    if let Some(text) = call.params.get("limit").filter(|text| !text.is_empty()) {
        request.limit = parse_int(text).map_err(|reason| Error::new(format!("Bad limit: {reason}")))?;
    }
    if let Some(text) = call.params.get("connect").filter(|text| !text.is_empty()) {
        request.connect = parse_bool(text).ok_or_else(|| {
            Error::new(format!(
                "Error parsing 'connect' value: strconv.ParseBool: parsing {}: invalid syntax",
                go_quote(text)
            ))
        })?;
    }
    let result = if request.query.use_cache {
        let result = call.agent.cached_call::<PreparedQueryExecute>(request).await;
        result.map(|(value, hit)| {
            call.set_cache(hit);
            (*value.shared().body).clone()
        })
    } else {
        call.agent.call::<PreparedQueryExecute>(request).await
    };
    let mut reply = match result {
        Ok(reply) => reply,
        Err(error) => return Err(map_query_error(call, error)),
    };
    if call.settings.translate_wan_addrs && reply.datacenter != call.settings.datacenter {
        translate(&mut reply);
    }
    call.set_meta(&reply.meta);
    call.set_effective_consistency(consistency(&call.options));
    reply.meta = body_meta(&reply.meta, call);
    call.json(&reply)
}

async fn explain(call: &mut Call<'_>, name: &str) -> Result<ApiResponse> {
    let request = execute_request(call, name)?;
    let mut reply = match call.agent.call::<PreparedQueryExplain>(request).await {
        Ok(reply) => reply,
        Err(error) => return Err(map_query_error(call, error)),
    };
    call.set_meta(&reply.meta);
    call.set_effective_consistency(consistency(&call.options));
    reply.meta = body_meta(&reply.meta, call);
    call.json(&reply)
}

/// Parses an integer like Go's `strconv.Atoi`.
fn parse_int(text: &str) -> Result<i64, String> {
    let reject = |reason: &str| format!("strconv.Atoi: parsing {}: {reason}", go_quote(text));
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    if digits.is_empty() || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return Err(reject("invalid syntax"));
    }
    text.parse().map_err(|_| reject("value out of range"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_read_as_go_reads_numbers() {
        assert_eq!((parse_int("-1"), parse_int("+3"), parse_int("007")), (Ok(-1), Ok(3), Ok(7)));
        for (text, reason) in
            [("x", "invalid syntax"), ("", "invalid syntax"), ("--1", "invalid syntax"), ("9e9", "invalid syntax")]
        {
            assert_eq!(parse_int(text), Err(format!("strconv.Atoi: parsing \"{text}\": {reason}")));
        }
        assert!(parse_int("99999999999999999999").expect_err("too large").ends_with("value out of range"));
    }
}
