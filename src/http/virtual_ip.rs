//! `/v1/internal/service-virtual-ip`: assigns manual virtual IPs to a service (`spec/mesh.md`
//! 15.1).

use super::call::Call;
use super::decode::bodies::SERVICE_VIRTUAL_IP;
use super::decode::shape::FieldType;
use super::response::ApiResponse;
use super::routes::{NS, routes};
use tribune_rpc::method::InternalAssignManualVips;
use tribune_types::Result;
use tribune_types::virtual_ip::ManualVipsRequest;

routes! {
    "/v1/internal/service-virtual-ip" "PUT" assign, NS;
}

async fn assign(call: &mut Call<'_>) -> Result<ApiResponse> {
    let body: ManualVipsRequest = call.decode(&FieldType::Object(&SERVICE_VIRTUAL_IP)).await?;
    let request = ManualVipsRequest { datacenter: call.datacenter(), token: call.token(), ..body };
    call.json(&call.agent.call::<InternalAssignManualVips>(request).await?)
}
