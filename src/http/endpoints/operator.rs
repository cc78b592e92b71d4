//! `/v1/operator` (`spec/http-api.md` 3.14).

use crate::call::{Call, consistency};
use crate::decode::bodies::AUTOPILOT;
use crate::decode::{self, shape::FieldType};
use crate::middleware::upload::BODY_LIMIT;
use crate::openapi::operation::{DATACENTER, Operation, Param, SERVER_READ, STALE};
use crate::params::parse_uint;
use crate::response::ApiResponse;
use crate::routes::{EFFECTIVE, PARTITION, READ, routes};
use hyper::StatusCode;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tribune_acl::{Access, Resource};
use tribune_messages::replicas::ReplicaCheckRequest;
use tribune_messages::requests::{DcRequest, RaftRemovePeerRequest, TransferLeaderRequest};
use tribune_rpc::method::{
    CatalogListDatacenters, CatalogListNodes, OperatorAutopilotGetConfiguration, OperatorAutopilotSetConfiguration,
    OperatorRaftGetConfiguration, OperatorRaftRemovePeer, OperatorRaftTransferLeader, OperatorRaftVerify,
    OperatorResumeReplication, OperatorServerHealth, OperatorUsage,
};
use tribune_types::operator::{AutopilotSetRequest, ServerHealth, UsageReport};
use tribune_types::{Error, QueryOptions, Result, StringMap};

routes! {
    "/v1/operator/raft/configuration" "GET" raft_configuration, READ;
    "/v1/operator/raft/peer" "DELETE" raft_peer;
    "/v1/operator/raft/recovery" "GET,PUT" raft_recovery;
    "/v1/operator/raft/transfer-leader" "POST" transfer_leader, PARTITION;
    "/v1/operator/raft/verify" "POST" verify_replicas;
    "/v1/operator/autopilot/configuration" "GET,PUT" autopilot_configuration, READ;
    "/v1/operator/autopilot/health" "GET" autopilot_health, READ;
    "/v1/operator/autopilot/state" "GET" autopilot_state, READ;
    "/v1/operator/replication/resume" "POST" resume_replication;
    "/v1/operator/usage" "GET" usage, READ | EFFECTIVE;
}

/// The API reference for [`ROUTES`].
pub static OPERATIONS: &[Operation] = &[
    Operation::get("/v1/operator/raft/configuration", "Read the Raft configuration")
        .acls("`operator:read`")
        .supports(DATACENTER)
        .params(&[STALE])
        .returns(
            "An object with `Index` and `Servers`, each with `ID`, `Node`, `Address`, `Leader` and \
             `Voter`.",
        ),
    Operation::delete("/v1/operator/raft/peer", "Remove a Raft peer")
        .description("Exactly one of `id` and `address` is required.")
        .acls("`operator:write`")
        .supports(DATACENTER)
        .params(&[
            Param::string("id", "The server's ID."),
            Param::string("address", "The server's RPC address as `ip:port`."),
        ]),
    Operation::get("/v1/operator/raft/recovery", "Plan an outage recovery")
        .description(
            "The request must go directly to a surviving server. It fails if the cluster has a \
             leader or can elect one. Consul does not have this endpoint.",
        )
        .acls("`operator:write`")
        .params(&[Param::list(
            "server",
            "The node name or ID of a surviving server. Defaults to the reachable servers.",
        )])
        .returns("The recovery plan.")
        .statuses(&[(409, "Recovery is not possible or not needed, for example because the cluster has a leader.")]),
    Operation::put("/v1/operator/raft/recovery", "Prepare an outage recovery")
        .description(
            "Writes `peers.json` on the server that receives the request. The file takes effect \
             when that server restarts. Consul does not have this endpoint.",
        )
        .acls("`operator:write`")
        .params(&[Param::list("server", "The node name or ID of a surviving server.").required()])
        .returns("The recovery plan.")
        .statuses(&[(409, "Recovery is not possible or not needed, for example because the cluster has a leader.")]),
    Operation::post("/v1/operator/raft/transfer-leader", "Transfer Raft leadership")
        .acls("`operator:write`")
        .supports(DATACENTER)
        .params(&[Param::string("id", "The ID of the server that should lead. By default, the leader chooses one.")])
        .returns("An object whose `Success` is `true`."),
    Operation::post("/v1/operator/raft/verify", "Verify the replicas")
        .description(
            "Compares the state of all servers at the same Raft index. Consul does not have this \
             endpoint.",
        )
        .acls("`operator:write`")
        .supports(DATACENTER)
        .returns(
            "An object with the Raft `Index` of the comparison and a result for each of the \
             `Servers`.",
        ),
    Operation::get("/v1/operator/autopilot/configuration", "Read the Autopilot configuration")
        .acls("`operator:read`")
        .supports(DATACENTER)
        .params(&[STALE])
        .returns("An object with the fields that `PUT` accepts."),
    Operation::put("/v1/operator/autopilot/configuration", "Update the Autopilot configuration")
        .acls("`operator:write`")
        .supports(DATACENTER)
        .params(&[Param::integer("cas", "Writes only if this is the configuration's `ModifyIndex`.")])
        .json("AutopilotConfiguration", &AUTOPILOT, "Replaces the whole configuration.")
        .returns("`true`, or `false` if `cas` failed."),
    Operation::get("/v1/operator/autopilot/health", "Read server health")
        .acls("`operator:read`")
        .supports(DATACENTER)
        .returns(
            "All servers are healthy. The body is an object with `Healthy`, `FailureTolerance` and \
             `Servers`.",
        )
        .statuses(&[(429, "A server is unhealthy. The body is the same as for 200.")]),
    Operation::get("/v1/operator/autopilot/state", "Read the Autopilot state")
        .acls("`operator:read`")
        .supports(DATACENTER)
        .returns("An object with `Healthy`, `FailureTolerance`, `Leader`, `Voters`, and `Servers` by ID."),
    Operation::post("/v1/operator/replication/resume", "Resume replication")
        .description(
            "Lets a secondary datacenter replicate again after it paused because the state of the \
             primary datacenter went backwards. Consul does not have this endpoint.",
        )
        .acls("`operator:write`")
        .supports(DATACENTER)
        .returns("An object whose `Resumed` reports whether replication was paused."),
    Operation::get("/v1/operator/usage", "Read usage counts")
        .acls("`operator:read`")
        .supports(SERVER_READ)
        .params(&[Param::flag("global", "Includes every other datacenter that responds.")])
        .returns(
            "An object whose `Usage` maps datacenters to their numbers of nodes, services and \
             instances.",
        ),
];

fn request(call: &Call<'_>) -> DcRequest {
    DcRequest { datacenter: call.datacenter(), query: call.read_options(), ..DcRequest::default() }
}

async fn raft_configuration(call: &mut Call<'_>) -> Result<ApiResponse> {
    let configuration = call.agent.call::<OperatorRaftGetConfiguration>(request(call)).await?;
    call.json(&configuration)
}

async fn raft_peer(call: &mut Call<'_>) -> Result<ApiResponse> {
    let (id, address) = (call.params.has("id"), call.params.has("address"));
    if !id && !address {
        let text = "Must specify either ?id with the server's ID or ?address with IP:port of peer to remove";
        return Err(Error::bad_request(text));
    }
    if id && address {
        return Err(Error::bad_request("Must specify only one of ?id or ?address"));
    }
    let request = RaftRemovePeerRequest {
        datacenter: call.datacenter(),
        address: call.params.text("address").to_owned(),
        id: call.params.text("id").to_owned(),
        token: call.token(),
    };
    call.agent.call::<OperatorRaftRemovePeer>(request).await?;
    Ok(ApiResponse::empty_ok())
}

/// Handles outage recovery. GET returns the plan, and PUT also writes `peers.json`. The request is
/// never forwarded to another server.
async fn raft_recovery(call: &mut Call<'_>) -> Result<ApiResponse> {
    let Some(server) = call.agent.server().filter(|_| call.datacenter().is_empty()) else {
        call.require(Resource::Operator, Access::Write, "").await?;
        return Err(Error::bad_request("recovery must be requested directly from a surviving server"));
    };
    let (token, survivors) = (call.token(), call.params.all("server").collect::<Vec<_>>());
    let plan = server.recover_outage(&token, &survivors, call.method() == "PUT").await?;
    call.json(&plan)
}

async fn transfer_leader(call: &mut Call<'_>) -> Result<ApiResponse> {
    let id = call.params.text("id").to_owned();
    let request = TransferLeaderRequest { datacenter: call.datacenter(), id, token: call.token() };
    call.agent.call::<OperatorRaftTransferLeader>(request).await?;
    call.json(&json!({ "Success": true }))
}

async fn verify_replicas(call: &mut Call<'_>) -> Result<ApiResponse> {
    let request = ReplicaCheckRequest { datacenter: call.datacenter(), token: call.token() };
    let report = call.agent.call::<OperatorRaftVerify>(request).await?;
    call.json(&report)
}

async fn resume_replication(call: &mut Call<'_>) -> Result<ApiResponse> {
    let query = QueryOptions { token: call.token(), ..QueryOptions::default() };
    let request = DcRequest { datacenter: call.datacenter(), query, ..DcRequest::default() };
    let resumed = call.agent.call::<OperatorResumeReplication>(request).await?;
    call.json(&json!({ "Resumed": resumed }))
}

async fn autopilot_configuration(call: &mut Call<'_>) -> Result<ApiResponse> {
    if call.method() == "GET" {
        let config = call.agent.call::<OperatorAutopilotGetConfiguration>(request(call)).await?;
        return call.json(&config);
    }
    let body = call.bytes(BODY_LIMIT).await?;
    let config = decode::decode(&body, &FieldType::Object(&AUTOPILOT))
        .map_err(|reason| Error::bad_request(format!("Error parsing autopilot config: {reason}")))?;
    let mut request = AutopilotSetRequest { datacenter: call.datacenter(), config, cas: false, token: call.token() };
    if let Some(index) = call.params.get("cas") {
        request.config.modify_index =
            parse_uint(index).map_err(|error| Error::bad_request(format!("Error parsing cas value: {error}")))?;
        request.cas = true;
    }
    let cas = request.cas;
    let applied = call.agent.call::<OperatorAutopilotSetConfiguration>(request).await?;
    call.json(&(applied || !cas))
}

async fn autopilot_health(call: &mut Call<'_>) -> Result<ApiResponse> {
    let health = call.agent.call::<OperatorServerHealth>(request(call)).await?;
    if health.servers.is_empty() {
        let none = json!({ "Healthy": false, "FailureTolerance": 0, "Servers": null });
        return Ok(call.json(&none)?.with_status(StatusCode::TOO_MANY_REQUESTS));
    }
    let status = if health.healthy { StatusCode::OK } else { StatusCode::TOO_MANY_REQUESTS };
    Ok(call.json(&health)?.with_status(status))
}

async fn autopilot_state(call: &mut Call<'_>) -> Result<ApiResponse> {
    let health = call.agent.call::<OperatorServerHealth>(request(call)).await?;
    let meta = node_meta(call).await?;
    let servers: BTreeMap<&str, Value> =
        health.servers.iter().map(|server| (server.id.as_str(), server_state(server, &meta))).collect();
    let leader = health.servers.iter().find(|server| server.leader).map_or("", |server| server.id.as_str());
    let mut voters: Vec<&str> =
        health.servers.iter().filter(|server| server.voter).map(|server| server.id.as_str()).collect();
    voters.sort_unstable();
    call.json(&json!({
        "Healthy": health.healthy,
        "FailureTolerance": health.failure_tolerance,
        "OptimisticFailureTolerance": health.failure_tolerance,
        "Servers": servers,
        "Leader": leader,
        "Voters": voters,
    }))
}

/// Returns the metadata of all nodes, by node name.
async fn node_meta(call: &Call<'_>) -> Result<BTreeMap<String, StringMap>> {
    let reply = call.agent.call::<CatalogListNodes>(request(call)).await?;
    Ok(reply.nodes.iter().map(|node| (node.node.clone(), node.meta.clone())).collect())
}

fn server_state(server: &ServerHealth, meta: &BTreeMap<String, StringMap>) -> Value {
    let status = match (server.leader, server.voter) {
        (true, _) => "leader",
        (false, true) => "voter",
        (false, false) => "non-voter",
    };
    json!({
        "ID": server.id,
        "Name": server.name,
        "Address": server.address,
        "NodeStatus": server.serf_status,
        "Version": server.version,
        "LastContact": server.last_contact,
        "LastTerm": server.last_term,
        "LastIndex": server.last_index,
        "Healthy": server.healthy,
        "StableSince": server.stable_since,
        "ReadReplica": false,
        "Status": status,
        "Meta": meta.get(&server.name).cloned().flatten(),
        "NodeType": "voter",
    })
}

async fn usage(call: &mut Call<'_>) -> Result<ApiResponse> {
    let request = request(call);
    let options = request.query.clone();
    let mut report = call.agent.call::<OperatorUsage>(request.clone()).await?;
    if call.params.has("global") {
        add_other_datacenters(call, &request, &mut report).await?;
    }
    call.set_meta(&report.meta);
    call.set_effective_consistency(consistency(&options));
    call.json(&report)
}

/// Adds the usage of all other datacenters that respond.
async fn add_other_datacenters(call: &Call<'_>, request: &DcRequest, report: &mut UsageReport) -> Result<()> {
    let datacenters = call.agent.call::<CatalogListDatacenters>(DcRequest::default()).await?;
    let others = datacenters.into_iter().filter(|datacenter| !report.usage.contains_key(datacenter));
    let calls = others.map(|datacenter| {
        let query = QueryOptions { min_query_index: 0, ..request.query.clone() };
        call.agent.call::<OperatorUsage>(DcRequest { datacenter, query, ..DcRequest::default() })
    });
    for response in futures::future::join_all(calls).await.into_iter().flatten() {
        report.usage.extend(response.usage);
    }
    Ok(())
}
