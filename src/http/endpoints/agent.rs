//! `/v1/agent` endpoints that operate on the agent itself (`spec/http-api.md` 3.2).

use crate::call::{Call, REASON};
use crate::decode::bodies::AGENT_TOKEN;
use crate::decode::shape::FieldType;
use crate::json::{self, Style};
use crate::openapi::operation::{FILTERING, Operation, PUBLIC, Param};
use crate::params::parse_bool;
use crate::response::{ApiResponse, TEXT};
use crate::routes::{FILTER, PARTITION, READ, routes};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use hyper::header::{ACCEPT, HeaderValue};
use serde::Deserialize;
use tribune_acl::{Access, Resource, TokenUse};
use tribune_agent::Member;
use tribune_codec::go_quote;
use tribune_telemetry::{logging, metrics};
use tribune_types::{Error, Result};

routes! {
    "/v1/agent/self" "GET" agent_self;
    "/v1/agent/host" "GET" host;
    "/v1/agent/version" "GET" version;
    "/v1/agent/members" "GET" members, READ | FILTER | PARTITION;
    "/v1/agent/reload" "PUT" reload;
    "/v1/agent/maintenance" "PUT" maintenance;
    "/v1/agent/metrics" "GET" show_metrics;
    "/v1/agent/metrics/stream" "GET" stream_metrics;
    "/v1/agent/monitor" "GET" monitor;
    "/v1/agent/join/" "PUT" join, PARTITION;
    "/v1/agent/leave" "PUT" leave;
    "/v1/agent/force-leave/" "PUT" force_leave, PARTITION;
    "/v1/agent/token/" "PUT" token;
}

/// The API reference for [`ROUTES`].
pub static OPERATIONS: &[Operation] = &[
    Operation::get("/v1/agent/self", "Read the agent configuration").acls("`agent:read` on the agent's node").returns(
        "An object with `Config`, `DebugConfig`, `Coord`, `Member`, `Stats` and `Meta`. Secrets \
         are redacted.",
    ),
    Operation::get("/v1/agent/host", "Read host information")
        .acls("`operator:read`")
        .returns("An object that describes the host's memory, CPUs, operating system and disk."),
    Operation::get("/v1/agent/version", "Read the agent version").acls(PUBLIC).returns(
        "An object with `SHA`, `BuildDate`, `FIPS` and `HumanVersion`, which is the Consul version \
         that the agent is compatible with.",
    ),
    Operation::get("/v1/agent/members", "List gossip members")
        .description("The list is this agent's view and can differ from the catalog.")
        .acls("`node:read`; results are filtered")
        .supports(FILTERING)
        .params(&[
            Param::string("wan", "Any non-empty value lists the WAN pool. A client agent then returns `null`."),
            Param::string("segment", "Must be empty or `_all`, because network segments are not supported."),
        ])
        .returns("An array of members with `Name`, `Addr`, `Port`, `Tags` and `Status`."),
    Operation::put("/v1/agent/reload", "Reload the configuration")
        .description("Reads the configuration files again and applies the reloadable settings.")
        .acls("`agent:write` on the agent's node"),
    Operation::put("/v1/agent/maintenance", "Set node maintenance mode")
        .description(
            "A node in maintenance mode has a critical check, which removes its services from DNS \
             and from queries for passing instances.",
        )
        .acls("`node:write` on the agent's node")
        .params(&[
            Param::boolean("enable", "Turns maintenance mode on or off.").required(),
            Param::string("reason", "Stored in the notes of the maintenance check."),
        ]),
    Operation::get("/v1/agent/metrics", "Read metrics")
        .acls("`agent:read` on the agent's node")
        .params(&[Param::string(
            "format",
            "`prometheus` selects the Prometheus text format, as does `Accept: \
             application/openmetrics-text`.",
        )])
        .returns(
            "The last interval as an object with `Timestamp`, `Gauges`, `Points`, `Counters` and \
             `Samples`, or the Prometheus text format.",
        )
        .statuses(&[(
            415,
            "The Prometheus format was requested, but `telemetry.prometheus_retention_time` is not \
             positive.",
        )]),
    Operation::get("/v1/agent/metrics/stream", "Stream metrics").acls("`agent:read` on the agent's node").returns(
        "An endless stream with one JSON object per interval, in the format of \
         `/v1/agent/metrics`. It ends if the token loses its permission.",
    ),
    Operation::get("/v1/agent/monitor", "Stream logs")
        .acls("`agent:read` on the agent's node")
        .params(&[
            Param::string("loglevel", "`trace`, `debug`, `info` (the default), `warn` or `error`."),
            Param::flag("logjson", "Formats each line as JSON."),
        ])
        .returns_as("text/plain", "An endless stream of log lines. It ends if the token loses its permission."),
    Operation::put("/v1/agent/join/{address}", "Join a cluster").acls("`agent:write` on the agent's node").params(&[
        Param::path("address", "The address of another agent, with an optional gossip port."),
        Param::string("wan", "Any non-empty value joins the WAN pool. Only servers can do that."),
    ]),
    Operation::put("/v1/agent/leave", "Leave the cluster")
        .description("The agent leaves gracefully and shuts down.")
        .acls("`agent:write` on the agent's node"),
    Operation::put("/v1/agent/force-leave/{node}", "Force a node to leave")
        .description("Changes the state of a failed member to left.")
        .acls("`operator:write`")
        .params(&[
            Param::path("node", "The node name. In the WAN pool, it is `name.datacenter`."),
            Param::flag("prune", "Also removes the node from the member list."),
            Param::flag("wan", "Acts on the WAN pool."),
        ]),
    Operation::put("/v1/agent/token/{type}", "Set an agent token")
        .description("The token survives a restart only if `acl.enable_token_persistence` is set.")
        .acls("`agent:write` on the agent's node")
        .params(&[Param::path(
            "type",
            "`default`, `agent`, `agent_recovery`, `replication`, \
             `config_file_service_registration` or `dns`.",
        )])
        .json("AgentToken", &AGENT_TOKEN, "`Token` is the secret ID.")
        .statuses(&[(401, "ACLs are disabled."), (404, "The token type is unknown.")]),
];

/// Content type of the Prometheus exposition format.
const PROMETHEUS: HeaderValue = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");

/// The error message when Prometheus metrics are disabled.
const NO_PROMETHEUS: &str = "Prometheus is not enabled since its retention time is not positive";

/// Requires an `agent` permission on this node.
async fn require_agent_access(call: &Call<'_>, access: Access) -> Result<()> {
    call.require(Resource::Agent, access, &call.settings.node_name).await
}

/// Streams a response for as long as the caller has `agent:read`.
async fn stream_while_permitted<S>(call: &Call<'_>, content_type: HeaderValue, chunks: S) -> Result<ApiResponse>
where
    S: Stream<Item = Bytes> + Send + 'static,
{
    require_agent_access(call, Access::Read).await?;
    let (agent, token, node) = (call.agent.clone(), call.token(), call.settings.node_name.clone());
    let denied = async move {
        agent.wait_until_denied(&token, |authorizer| !authorizer.allows(Resource::Agent, Access::Read, &node)).await;
    };
    Ok(ApiResponse::stream(content_type, Box::pin(chunks.take_until(Box::pin(denied)))))
}

async fn agent_self(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_agent_access(call, Access::Read).await?;
    call.json(&call.agent.self_info())
}

async fn host(call: &mut Call<'_>) -> Result<ApiResponse> {
    call.require(Resource::Operator, Access::Read, "").await?;
    call.json(&call.agent.host_info())
}

async fn version(call: &mut Call<'_>) -> Result<ApiResponse> {
    call.json(&call.agent.version_info())
}

async fn members(call: &mut Call<'_>) -> Result<ApiResponse> {
    let wan = !call.params.text("wan").is_empty();
    match (wan, call.params.text("segment")) {
        (_, "" | "_all") => {}
        (true, _) => return Err(Error::bad_request("Cannot provide a segment with wan=true")),
        (false, _) => return Err(Error::new("Network segments are not supported in this version of Consul")),
    }
    if wan && !call.config().server {
        return call.json(&serde_json::Value::Null);
    }
    let authorizer = call.authorizer().await?;
    let mut members: Vec<Member> = if wan { call.agent.members_wan() } else { call.agent.members() };
    members.retain(|member| authorizer.allows(Resource::Node, Access::Read, &member.name));
    call.set_filtered(!authorizer.allows_all(Resource::Node, Access::Read));
    call.filter::<Member, _>(&mut members).await?;
    call.json(&members)
}

async fn reload(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_agent_access(call, Access::Write).await?;
    call.agent.reload().await?;
    Ok(ApiResponse::empty_ok())
}

/// Parses the required `?enable=` parameter.
///
/// # Errors
/// Returns 400 if it is missing or not a boolean.
pub fn enable_param(call: &Call<'_>) -> Result<bool> {
    let text = call.params.get("enable").ok_or_else(|| Error::bad_request("Missing value for enable"))?;
    parse_bool(text).ok_or_else(|| Error::bad_request(format!("Invalid value for enable: {text:?}")))
}

async fn maintenance(call: &mut Call<'_>) -> Result<ApiResponse> {
    let enable = enable_param(call)?;
    call.require(Resource::Node, Access::Write, &call.settings.node_name).await?;
    call.agent.set_node_maintenance(enable, call.params.text("reason"), &call.token()).await?;
    Ok(ApiResponse::empty_ok())
}

fn wants_prometheus(call: &Call<'_>) -> bool {
    let accept = call.parts.headers.get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or("");
    call.params.text("format") == "prometheus"
        || accept.contains("application/openmetrics-text")
        || accept.replace(' ', "").contains("text/plain;version=0.4.0")
}

async fn show_metrics(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_agent_access(call, Access::Read).await?;
    if !wants_prometheus(call) {
        return call.json(&*metrics::summary());
    }
    match metrics::prometheus_text() {
        Some(text) => Ok(ApiResponse { content_type: Some(PROMETHEUS), ..ApiResponse::encoded(Bytes::from(text)) }),
        None => {
            call.set_header(&REASON, NO_PROMETHEUS);
            Err(Error::with_status(415, NO_PROMETHEUS))
        }
    }
}

async fn stream_metrics(call: &mut Call<'_>) -> Result<ApiResponse> {
    let chunks = futures::stream::unfold(metrics::subscribe(), |mut intervals| async move {
        intervals.changed().await.ok()?;
        let summary = intervals.borrow_and_update().clone();
        let document = json::to_bytes(&*summary, Style::Pretty).ok()?;
        Some((document, intervals))
    });
    stream_while_permitted(call, crate::response::JSON, chunks).await
}

async fn monitor(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_agent_access(call, Access::Read).await?;
    let level = match call.params.text("loglevel") {
        "" => tracing::Level::INFO,
        text => logging::parse_level(text).ok_or_else(|| Error::bad_request(format!("Unknown log level: {text}")))?,
    };
    let log_lines = call.agent.monitor(level, call.params.has("logjson"));
    let chunks = futures::stream::unfold(log_lines, |mut log_lines| async move {
        let line = log_lines.next().await?;
        Some((Bytes::from(line), log_lines))
    });
    stream_while_permitted(call, TEXT, chunks).await
}

async fn join(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_agent_access(call, Access::Write).await?;
    let addresses = [call.rest.to_owned()];
    match call.params.text("wan") {
        "" => call.agent.join_lan(&addresses).await?,
        _ if call.agent.config().federates_through_gateways => {
            return Err(Error::new("WAN join is disabled when wan federation via mesh gateways is enabled"));
        }
        _ => call.agent.join_wan(&addresses).await?,
    };
    Ok(ApiResponse::empty_ok())
}

async fn leave(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_agent_access(call, Access::Write).await?;
    call.agent.leave().await?;
    Ok(ApiResponse::empty_ok())
}

async fn force_leave(call: &mut Call<'_>) -> Result<ApiResponse> {
    call.require(Resource::Operator, Access::Write, "").await?;
    let prune = call.params.has("prune");
    match call.params.has("wan") {
        true => call.agent.force_leave_wan(call.rest, prune).await?,
        false => call.agent.force_leave(call.rest, prune).await?,
    }
    Ok(ApiResponse::empty_ok())
}

/// Sets one of the agent's own tokens. Requires ACLs to be enabled.
async fn token(call: &mut Call<'_>) -> Result<ApiResponse> {
    if !call.settings.acl_enabled {
        return Err(Error { status: Some(401), ..Error::acl_disabled() });
    }
    require_agent_access(call, Access::Write).await?;
    let body: AgentToken = call.decode(&FieldType::Object(&AGENT_TOKEN)).await?;
    let purpose = TokenUse::parse(call.rest)
        .ok_or_else(|| Error::not_found(format!("Token {} is unknown", go_quote(call.rest))))?;
    call.agent.set_token(purpose, &body.token).await?;
    Ok(ApiResponse::empty_ok())
}

/// The body of `/v1/agent/token/`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct AgentToken {
    token: String,
}
