//! `/v1/internal/federation-state*`: the mesh gateways of each datacenter (`spec/mesh.md` 14).

use crate::call::Call;
use crate::encodings::encodings;
use crate::openapi::operation::{Operation, Param, SERVER_READ};
use crate::response::ApiResponse;
use crate::routes::{META, READ, routes};
use hyper::StatusCode;
use tribune_messages::federation::{DatacenterIndexedCheckServiceNodes, FederationStateQuery, IndexedFederationStates};
use tribune_messages::requests::DcRequest;
use tribune_rpc::method::{FederationStateGet, FederationStateList, FederationStateListMeshGateways};
use tribune_types::{QueryMeta, Result};

routes! {
    "/v1/internal/federation-states" "GET" states, READ | META;
    "/v1/internal/federation-states/mesh-gateways" "GET" gateways, READ | META;
    "/v1/internal/federation-state/" "GET" state, READ;
}

/// The API reference for [`ROUTES`].
pub static OPERATIONS: &[Operation] = &[
    Operation::get("/v1/internal/federation-states", "List federation states")
        .acls("`operator:read`")
        .supports(SERVER_READ)
        .returns("An array of objects with `Datacenter`, `MeshGateways` and `UpdatedAt`."),
    Operation::get("/v1/internal/federation-state/{datacenter}", "Read a federation state")
        .acls("`operator:read`")
        .supports(SERVER_READ)
        .params(&[Param::path("datacenter", "The datacenter that the state describes.")])
        .returns("An object whose `State` has the datacenter's mesh gateways.")
        .statuses(&[(404, "The datacenter has no federation state.")]),
    Operation::get("/v1/internal/federation-states/mesh-gateways", "List mesh gateways by datacenter")
        .acls("`node:read` and `service:read`; results are filtered")
        .supports(SERVER_READ)
        .returns(
            "An object that maps datacenters to arrays of objects with `Node`, `Service` and \
             `Checks`.",
        ),
];

encodings! {
    STATES: IndexedFederationStates, reply => &reply.states;
    GATEWAYS: DatacenterIndexedCheckServiceNodes, reply => &reply.datacenter_nodes;
}

fn request(call: &Call<'_>) -> DcRequest {
    DcRequest { datacenter: call.datacenter(), query: call.read_options(), ..DcRequest::default() }
}

async fn states(call: &mut Call<'_>) -> Result<ApiResponse> {
    call.read::<FederationStateList>(request(call), &STATES).await
}

async fn gateways(call: &mut Call<'_>) -> Result<ApiResponse> {
    call.read::<FederationStateListMeshGateways>(request(call), &GATEWAYS).await
}

async fn state(call: &mut Call<'_>) -> Result<ApiResponse> {
    let request = FederationStateQuery {
        datacenter: call.datacenter(),
        about: call.argument("Missing datacenter name")?.to_owned(),
        query: call.read_options(),
    };
    let reply = match call.agent.call::<FederationStateGet>(request).await {
        Ok(reply) => reply,
        Err(error) => {
            // Send zeroed metadata on errors, as other reads do.
            call.set_meta(&QueryMeta::default());
            return Err(error);
        }
    };
    if reply.state.is_none() {
        return Ok(ApiResponse::empty(StatusCode::NOT_FOUND));
    }
    call.set_meta(&reply.meta);
    // This is the only response that also has the query metadata in its body.
    call.json(&reply)
}
