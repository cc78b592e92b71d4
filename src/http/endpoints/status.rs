//! `/v1/status` (`spec/http-api.md` 3.1).

use crate::call::Call;
use crate::openapi::operation::{DATACENTER, Operation, PUBLIC};
use crate::response::ApiResponse;
use crate::routes::{READ, routes};
use tribune_messages::requests::DcRequest;
use tribune_rpc::method::{StatusLeader, StatusPeers};
use tribune_types::Result;

routes! {
    "/v1/status/leader" "GET" leader, READ;
    "/v1/status/peers" "GET" peers, READ;
}

/// The API reference for [`ROUTES`].
pub static OPERATIONS: &[Operation] = &[
    Operation::get("/v1/status/leader", "Get the Raft leader").acls(PUBLIC).supports(DATACENTER).returns(
        "The RPC address of the leader as a string, such as `\"10.0.0.1:8300\"`. It is empty if \
         there is no leader.",
    ),
    Operation::get("/v1/status/peers", "List Raft peers")
        .acls(PUBLIC)
        .supports(DATACENTER)
        .returns("An array with the RPC address of each peer."),
];

fn request(call: &Call<'_>) -> DcRequest {
    DcRequest { datacenter: call.datacenter(), query: call.read_options(), ..DcRequest::default() }
}

async fn leader(call: &mut Call<'_>) -> Result<ApiResponse> {
    let leader = call.agent.call::<StatusLeader>(request(call)).await?;
    call.json(&leader)
}

async fn peers(call: &mut Call<'_>) -> Result<ApiResponse> {
    let peers = call.agent.call::<StatusPeers>(request(call)).await?;
    call.json(&peers)
}
