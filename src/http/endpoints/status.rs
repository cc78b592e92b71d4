//! `/v1/status` (`spec/http-api.md` 3.1).

use crate::call::Call;
use crate::response::ApiResponse;
use crate::routes::{READ, routes};
use tribune_messages::requests::DcRequest;
use tribune_rpc::method::{StatusLeader, StatusPeers};
use tribune_types::Result;

routes! {
    "/v1/status/leader" "GET" leader, READ;
    "/v1/status/peers" "GET" peers, READ;
}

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
