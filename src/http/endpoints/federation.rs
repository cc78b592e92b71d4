//! `/v1/internal/federation-state*`: the mesh gateways of each datacenter (`spec/mesh.md` 14).

use crate::call::Call;
use crate::encodings::encodings;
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
    let found = match call.agent.call::<FederationStateGet>(request).await {
        Ok(found) => found,
        Err(error) => {
            // Send zeroed metadata on errors, as other reads do.
            call.set_meta(&QueryMeta::default());
            return Err(error);
        }
    };
    if found.state.is_none() {
        return Ok(ApiResponse::empty(StatusCode::NOT_FOUND));
    }
    call.set_meta(&found.meta);
    // This is the only response that also has the query metadata in its body.
    call.json(&found)
}
