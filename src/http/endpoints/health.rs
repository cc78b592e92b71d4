//! `/v1/health` (`spec/http-api.md` 3.6).

use crate::call::Call;
use crate::encodings::{Encodings, encodings};
use crate::endpoints::catalog::service_request;
use crate::openapi::operation::{
    CACHED, FILTERING, MERGE_CENTRAL_CONFIG, NEAR, NODE_META, NODE_NAME, Operation, PEER, Param, SERVER_READ, SERVICE,
    TAG,
};
use crate::params::parse_bool;
use crate::response::ApiResponse;
use crate::routes::{DISCOVERY, EFFECTIVE, FILTER, META, NS, READ, routes};
use serde::Serialize;
use serde::ser::{SerializeSeq, SerializeStruct, Serializer};
use std::sync::Arc;
use tribune_messages::requests::{
    IndexedCheckServiceNodes, IndexedHealthChecks, NodeRequest, ServiceRequest, StateRequest,
};
use tribune_rpc::method::{HealthChecksInState, HealthNodeChecks, HealthServiceChecks, HealthServiceNodes};
use tribune_types::{CheckServiceNode, CheckStatus, Error, NodeService, Result};

/// Route flags shared by the health reads.
const LIST: u16 = READ | FILTER | EFFECTIVE | DISCOVERY | META | NS;

routes! {
    "/v1/health/node/" "GET" node, LIST;
    "/v1/health/checks/" "GET" checks, LIST;
    "/v1/health/state/" "GET" state, LIST;
    "/v1/health/service/" "GET" service, LIST;
    "/v1/health/connect/" "GET" connect, LIST;
    "/v1/health/ingress/" "GET" ingress, LIST;
}

const INSTANCE_PARAMS: &[Param] = &[
    SERVICE,
    TAG,
    NEAR,
    NODE_META,
    PEER,
    MERGE_CENTRAL_CONFIG,
    Param::boolean("passing", "Returns only instances whose checks all pass. Without a value, it means `true`."),
];

/// The API reference for [`ROUTES`].
pub static OPERATIONS: &[Operation] = &[
    Operation::get("/v1/health/node/{node}", "List the checks of a node")
        .acls("`node:read` and `service:read`; results are filtered")
        .supports(SERVER_READ | FILTERING)
        .params(&[NODE_NAME, PEER])
        .returns(
            "An array of health checks with `Node`, `CheckID`, `Name`, `Status`, `Output`, \
             `ServiceID` and `ServiceName`.",
        ),
    Operation::get("/v1/health/checks/{service}", "List the checks of a service")
        .acls("`node:read` and `service:read`; results are filtered")
        .supports(SERVER_READ | FILTERING)
        .params(&[SERVICE, NEAR, NODE_META, PEER])
        .returns(
            "An array of health checks with `Node`, `CheckID`, `Name`, `Status`, `Output`, \
             `ServiceID` and `ServiceName`.",
        ),
    Operation::get("/v1/health/state/{state}", "List checks by status")
        .acls("`node:read` and `service:read`; results are filtered")
        .supports(SERVER_READ | FILTERING)
        .params(&[Param::path("state", "`passing`, `warning`, `critical` or `any`."), NEAR, NODE_META, PEER])
        .returns(
            "An array of health checks with `Node`, `CheckID`, `Name`, `Status`, `Output`, \
             `ServiceID` and `ServiceName`.",
        ),
    Operation::get("/v1/health/service/{service}", "List service instances with their health")
        .description("This is the usual endpoint for service discovery.")
        .acls("`node:read` and `service:read`; results are filtered")
        .supports(SERVER_READ | CACHED | FILTERING)
        .params(INSTANCE_PARAMS)
        .returns("An array of objects with `Node`, `Service` and `Checks`."),
    Operation::get("/v1/health/connect/{service}", "List mesh instances with their health")
        .description(
            "Lists the proxies and mesh-native instances that accept mesh connections for the \
             service.",
        )
        .acls("`node:read` and `service:read`; results are filtered")
        .supports(SERVER_READ | CACHED | FILTERING)
        .params(INSTANCE_PARAMS)
        .returns("An array of objects with `Node`, `Service` and `Checks`."),
    Operation::get("/v1/health/ingress/{service}", "List ingress gateways with their health")
        .description("Lists the instances of the ingress gateways that expose the service.")
        .acls("`node:read`, and `service:read` on the service and the gateway; results are filtered")
        .supports(SERVER_READ | CACHED | FILTERING)
        .params(INSTANCE_PARAMS)
        .returns("An array of objects with `Node`, `Service` and `Checks`."),
];

encodings! {
    CHECKS: IndexedHealthChecks, reply => &reply.health_checks;
    INSTANCES: IndexedCheckServiceNodes, reply => Instances { rows: &reply.nodes, only_passing: false };
    PASSING: IndexedCheckServiceNodes, reply => Instances { rows: &reply.nodes, only_passing: true };
}

/// Returns the service with null tags replaced by an empty list, as health and catalog responses
/// show it.
pub fn with_non_null_tags(service: &Arc<NodeService>) -> Arc<NodeService> {
    if service.tags.is_some() {
        return service.clone();
    }
    Arc::new(NodeService { tags: Some(Vec::new()), ..NodeService::clone(service) })
}

/// Instances with their checks, all or only those whose every check passes.
struct Instances<'a> {
    rows: &'a [CheckServiceNode],
    only_passing: bool,
}

impl Serialize for Instances<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        let passing = CheckStatus::Passing.as_str();
        let mut list = serializer.serialize_seq(None)?;
        for row in self.rows {
            if !self.only_passing || row.checks.iter().all(|check| check.status == passing) {
                list.serialize_element(&Instance(row))?;
            }
        }
        list.end()
    }
}

struct Instance<'a>(&'a CheckServiceNode);

impl Serialize for Instance<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        let row = self.0;
        if row.service.tags.is_some() {
            return row.serialize(serializer);
        }
        let mut object = serializer.serialize_struct("CheckServiceNode", 3)?;
        object.serialize_field("Node", &row.node)?;
        object.serialize_field("Service", &with_non_null_tags(&row.service))?;
        object.serialize_field("Checks", &row.checks)?;
        object.end()
    }
}

async fn node(call: &mut Call<'_>) -> Result<ApiResponse> {
    let request = NodeRequest {
        datacenter: call.datacenter(),
        node: call.argument("Missing node name")?.to_owned(),
        peer_name: call.params.text("peer").to_owned(),
        query: call.read_options(),
        ..NodeRequest::default()
    };
    call.read::<HealthNodeChecks>(request, &CHECKS).await
}

async fn checks(call: &mut Call<'_>) -> Result<ApiResponse> {
    let request = ServiceRequest {
        datacenter: call.datacenter(),
        node_meta_filters: call.params.node_meta(),
        service_name: call.argument("Missing service name")?.to_owned(),
        source: call.source(),
        peer_name: call.params.text("peer").to_owned(),
        query: call.read_options(),
        ..ServiceRequest::default()
    };
    call.read::<HealthServiceChecks>(request, &CHECKS).await
}

async fn state(call: &mut Call<'_>) -> Result<ApiResponse> {
    let request = StateRequest {
        datacenter: call.datacenter(),
        node_meta_filters: call.params.node_meta(),
        state: call.argument("Missing check state")?.to_owned(),
        source: call.source(),
        peer_name: call.params.text("peer").to_owned(),
        query: call.read_options(),
    };
    call.read::<HealthChecksInState>(request, &CHECKS).await
}

/// How the caller wants to reach the service.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ConnectMode {
    Direct,
    Mesh,
    Ingress,
}

async fn service(call: &mut Call<'_>) -> Result<ApiResponse> {
    instances(call, ConnectMode::Direct).await
}

async fn connect(call: &mut Call<'_>) -> Result<ApiResponse> {
    instances(call, ConnectMode::Mesh).await
}

async fn ingress(call: &mut Call<'_>) -> Result<ApiResponse> {
    instances(call, ConnectMode::Ingress).await
}

async fn instances(call: &mut Call<'_>, mode: ConnectMode) -> Result<ApiResponse> {
    reject_sameness_groups(call)?;
    let mut request = service_request(call, mode == ConnectMode::Mesh)?;
    request.ingress = mode == ConnectMode::Ingress;
    let encodings: &'static Encodings<IndexedCheckServiceNodes> = match call.params.get("passing") {
        None => &INSTANCES,
        Some("") => &PASSING,
        Some(value) => match parse_bool(value) {
            Some(true) => &PASSING,
            Some(false) => &INSTANCES,
            None => return Err(Error::bad_request("Invalid value for ?passing")),
        },
    };
    let streams = is_streamed(call, &request);
    let response = call.read::<HealthServiceNodes>(request, encodings).await?;
    if streams {
        call.set_streaming();
    }
    Ok(response)
}

/// Returns whether Consul would serve this read from its streaming backend (`spec/semantics.md`
/// 24.3).
fn is_streamed(call: &Call<'_>, request: &ServiceRequest) -> bool {
    let plain = !request.ingress && !request.merge_central_config && request.source.node.is_empty();
    let waits = request.query.min_query_index > 0 || request.query.use_cache;
    plain && waits && {
        let config = call.config();
        config.use_streaming_backend && (!config.server || config.rpc_enable_streaming)
    }
}

fn reject_sameness_groups(call: &Call<'_>) -> Result<()> {
    let group = ["sg", "sameness-group"].iter().any(|name| !call.params.text(name).is_empty());
    match (group, call.params.text("peer").is_empty()) {
        (false, _) => Ok(()),
        (true, true) => Err(Error::new("sameness groups are not supported in consul CE")),
        (true, false) => Err(Error::bad_request("peer-name and sameness-group are mutually exclusive")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::{Style, to_bytes};
    use tribune_types::HealthCheck;

    fn row(id: &str, statuses: &[&str]) -> CheckServiceNode {
        let check = |status: &&str| Arc::new(HealthCheck { status: (*status).to_owned(), ..HealthCheck::default() });
        CheckServiceNode {
            service: Arc::new(NodeService { id: id.to_owned(), ..NodeService::default() }),
            checks: statuses.iter().map(check).collect(),
            ..CheckServiceNode::default()
        }
    }

    #[test]
    fn only_instances_whose_every_check_passes_are_passing() {
        let rows = [row("none", &[]), row("good", &["passing", "passing"]), row("warned", &["passing", "warning"])];
        let ids = |only_passing| {
            let body = to_bytes(&Instances { rows: &rows, only_passing }, Style::Compact).expect("JSON");
            let list: Vec<CheckServiceNode> = serde_json::from_slice(&body).expect("reads back");
            list.iter().map(|row| row.service.id.clone()).collect::<Vec<_>>()
        };
        assert_eq!(ids(true), ["none", "good"]);
        assert_eq!(ids(false), ["none", "good", "warned"]);
    }

    #[test]
    fn tags_are_never_null() {
        let body = to_bytes(&Instances { rows: &[row("a", &[])], only_passing: false }, Style::Compact).expect("JSON");
        assert!(String::from_utf8_lossy(&body).contains("\"Tags\":[]"));
    }
}
