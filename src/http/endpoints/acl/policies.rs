//! Policies (`spec/acl-and-tls.md` 9.4).

use super::bodies::POLICY;
use super::{begin_read, decode, delete_response, name_argument, read_object, require_acls_enabled};
use crate::call::Call;
use crate::decode::shape::FieldType;
use crate::encodings::encodings;
use crate::response::ApiResponse;
use tribune_messages::acl::{
    AclPolicyDeleteRequest, AclPolicyGetRequest, AclPolicyListRequest, AclPolicyListResponse, AclPolicyResponse,
    AclPolicySetRequest,
};
use tribune_rpc::method::{AclPolicyDelete, AclPolicyList, AclPolicyRead, AclPolicySet};
use tribune_types::acl::AclPolicy;
use tribune_types::{Error, Result};

encodings! {
    POLICIES: AclPolicyListResponse, reply => &reply.policies;
    SINGLE_POLICY: AclPolicyResponse, reply => &reply.policy;
}

pub(super) async fn list(call: &mut Call<'_>) -> Result<ApiResponse> {
    begin_read(call)?;
    let request = AclPolicyListRequest { datacenter: call.datacenter(), query: call.read_options() };
    let response = call.fetch::<AclPolicyList>(request, &POLICIES).await?;
    Ok(ApiResponse::encoded(response.body))
}

pub(super) async fn create(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_acls_enabled(call)?;
    set(call, "").await
}

/// Creates or updates the policy in the request body.
async fn set(call: &mut Call<'_>, id: &str) -> Result<ApiResponse> {
    let mut policy: AclPolicy = decode(call, &FieldType::Object(&POLICY), "Policy decoding failed").await?;
    if id.is_empty() && !policy.id.is_empty() {
        return Err(Error::bad_request("Cannot specify the ID when creating a new policy"));
    }
    if !policy.id.is_empty() && policy.id != id {
        return Err(Error::bad_request("Policy ID in URL and payload do not match"));
    }
    id.clone_into(&mut policy.id);
    let request = AclPolicySetRequest { datacenter: call.datacenter(), policy, token: call.token() };
    let stored = call.agent.call::<AclPolicySet>(request).await?;
    call.json(&stored)
}

/// Reads, updates or deletes one policy.
pub(super) async fn read_update_delete(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_acls_enabled(call)?;
    let missing = "Missing policy ID";
    match call.method() {
        "PUT" => set(call, call.rest).await,
        "DELETE" => {
            let policy_id = call.argument(missing)?.to_owned();
            let request = AclPolicyDeleteRequest { datacenter: call.datacenter(), policy_id, token: call.token() };
            let result = call.agent.call::<AclPolicyDelete>(request).await;
            delete_response(call, result, "policy")
        }
        _ => {
            begin_read(call)?;
            let policy_id = call.argument(missing)?.to_owned();
            read(call, AclPolicyGetRequest { policy_id, ..AclPolicyGetRequest::default() }).await
        }
    }
}

pub(super) async fn by_name(call: &mut Call<'_>) -> Result<ApiResponse> {
    begin_read(call)?;
    call.argument("Missing policy Name")?;
    let policy_name = name_argument(call).into_owned();
    read(call, AclPolicyGetRequest { policy_name, ..AclPolicyGetRequest::default() }).await
}

async fn read(call: &mut Call<'_>, selector: AclPolicyGetRequest) -> Result<ApiResponse> {
    let request = AclPolicyGetRequest { datacenter: call.datacenter(), query: call.read_options(), ..selector };
    read_object::<AclPolicyRead>(call, request, &SINGLE_POLICY, "policy").await
}
