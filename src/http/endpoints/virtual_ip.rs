//! `/v1/internal/service-virtual-ip`: assigns manual virtual IPs to a service (`spec/mesh.md`
//! 15.1).

use crate::call::Call;
use crate::decode::bodies::SERVICE_VIRTUAL_IP;
use crate::decode::shape::FieldType;
use crate::openapi::operation::{DATACENTER, Operation};
use crate::response::ApiResponse;
use crate::routes::{NS, routes};
use tribune_messages::virtual_ip::ManualVipsRequest;
use tribune_rpc::method::InternalAssignManualVips;
use tribune_types::Result;

routes! {
    "/v1/internal/service-virtual-ip" "PUT" assign, NS;
}

/// The API reference for [`ROUTES`].
pub static OPERATIONS: &[Operation] =
    &[Operation::put("/v1/internal/service-virtual-ip", "Assign virtual IPs to a service")
        .acls("`mesh:write`")
        .supports(DATACENTER)
        .json(
            "VirtualIPAssignment",
            &SERVICE_VIRTUAL_IP,
            "`ManualVIPs` replaces the service's manually assigned addresses.",
        )
        .returns(
            "An object with `Found`, and `UnassignedFrom`, the services that had one of the \
             addresses before.",
        )];

async fn assign(call: &mut Call<'_>) -> Result<ApiResponse> {
    let body: ManualVipsRequest = call.decode(&FieldType::Object(&SERVICE_VIRTUAL_IP)).await?;
    let request = ManualVipsRequest { datacenter: call.datacenter(), token: call.token(), ..body };
    call.json(&call.agent.call::<InternalAssignManualVips>(request).await?)
}
