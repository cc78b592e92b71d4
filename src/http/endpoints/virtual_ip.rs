//! `/v1/internal/service-virtual-ip`: assigns manual virtual IPs to a service (`spec/mesh.md`
//! 15.1).

use crate::call::Call;
use crate::decode::bodies::SERVICE_VIRTUAL_IP;
use crate::decode::shape::FieldType;
use crate::response::ApiResponse;
use crate::routes::{NS, routes};
use tribune_messages::virtual_ip::ManualVipsRequest;
use tribune_rpc::method::InternalAssignManualVips;
use tribune_types::Result;

routes! {
    "/v1/internal/service-virtual-ip" "PUT" assign, NS;
}

async fn assign(call: &mut Call<'_>) -> Result<ApiResponse> {
    let body: ManualVipsRequest = call.decode(&FieldType::Object(&SERVICE_VIRTUAL_IP)).await?;
    let request = ManualVipsRequest { datacenter: call.datacenter(), token: call.token(), ..body };
    call.json(&call.agent.call::<InternalAssignManualVips>(request).await?)
}
