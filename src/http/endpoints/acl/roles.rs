//! Roles (`spec/acl-and-tls.md` 9.5).

use super::bodies::ROLE;
use super::{begin_read, decode, delete_response, name_argument, read_object, require_acls_enabled};
use crate::call::Call;
use crate::decode::shape::FieldType;
use crate::encodings::encodings;
use crate::response::ApiResponse;
use tribune_messages::acl::{
    AclRoleDeleteRequest, AclRoleGetRequest, AclRoleListRequest, AclRoleListResponse, AclRoleResponse,
    AclRoleSetRequest,
};
use tribune_rpc::method::{AclRoleDelete, AclRoleList, AclRoleRead, AclRoleSet};
use tribune_types::acl::AclRole;
use tribune_types::{Error, Result};

encodings! {
    ROLES: AclRoleListResponse, reply => &reply.roles;
    SINGLE_ROLE: AclRoleResponse, reply => &reply.role;
}

pub(super) async fn list(call: &mut Call<'_>) -> Result<ApiResponse> {
    begin_read(call)?;
    let request = AclRoleListRequest {
        datacenter: call.datacenter(),
        policy: call.params.text("policy").to_owned(),
        query: call.read_options(),
    };
    let response = call.fetch::<AclRoleList>(request, &ROLES).await?;
    Ok(ApiResponse::encoded(response.body))
}

pub(super) async fn create(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_acls_enabled(call)?;
    set(call, "").await
}

/// Creates or updates the role in the request body.
async fn set(call: &mut Call<'_>, id: &str) -> Result<ApiResponse> {
    let mut role: AclRole = decode(call, &FieldType::Object(&ROLE), "Role decoding failed").await?;
    if !role.id.is_empty() && role.id != id {
        return Err(Error::bad_request("Role ID in URL and payload do not match"));
    }
    id.clone_into(&mut role.id);
    let request = AclRoleSetRequest { datacenter: call.datacenter(), role, token: call.token() };
    let stored = call.agent.call::<AclRoleSet>(request).await?;
    call.json(&stored)
}

/// Reads, updates or deletes one role.
pub(super) async fn read_update_delete(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_acls_enabled(call)?;
    let missing = "Missing role ID";
    match call.method() {
        "PUT" => set(call, call.rest).await,
        "DELETE" => {
            let role_id = call.argument(missing)?.to_owned();
            let request = AclRoleDeleteRequest { datacenter: call.datacenter(), role_id, token: call.token() };
            let result = call.agent.call::<AclRoleDelete>(request).await;
            delete_response(call, result, "role")
        }
        _ => {
            begin_read(call)?;
            let role_id = call.argument(missing)?.to_owned();
            read(call, AclRoleGetRequest { role_id, ..AclRoleGetRequest::default() }).await
        }
    }
}

pub(super) async fn by_name(call: &mut Call<'_>) -> Result<ApiResponse> {
    begin_read(call)?;
    call.argument("Missing role Name")?;
    let role_name = name_argument(call).into_owned();
    read(call, AclRoleGetRequest { role_name, ..AclRoleGetRequest::default() }).await
}

async fn read(call: &mut Call<'_>, selector: AclRoleGetRequest) -> Result<ApiResponse> {
    let request = AclRoleGetRequest { datacenter: call.datacenter(), query: call.read_options(), ..selector };
    read_object::<AclRoleRead>(call, request, &SINGLE_ROLE, "role").await
}
