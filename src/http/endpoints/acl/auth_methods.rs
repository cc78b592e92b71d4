//! Auth methods (`spec/acl-and-tls.md` 10.1).

use super::bodies::AUTH_METHOD;
use super::{begin_read, decode, delete_response, name_argument, read_object, require_acls_enabled};
use crate::call::Call;
use crate::decode::shape::FieldType;
use crate::encodings::encodings;
use crate::response::ApiResponse;
use tribune_messages::acl::{
    AclAuthMethodDeleteRequest, AclAuthMethodGetRequest, AclAuthMethodListRequest, AclAuthMethodListResponse,
    AclAuthMethodResponse, AclAuthMethodSetRequest,
};
use tribune_rpc::method::{AclAuthMethodDelete, AclAuthMethodList, AclAuthMethodRead, AclAuthMethodSet};
use tribune_types::acl::AuthMethod;
use tribune_types::{Error, Result};

encodings! {
    METHODS: AclAuthMethodListResponse, reply => &reply.auth_methods;
    SINGLE_METHOD: AclAuthMethodResponse, reply => &reply.auth_method;
}

pub(super) async fn list(call: &mut Call<'_>) -> Result<ApiResponse> {
    begin_read(call)?;
    let request = AclAuthMethodListRequest { datacenter: call.datacenter(), query: call.read_options() };
    let response = call.fetch::<AclAuthMethodList>(request, &METHODS).await?;
    Ok(ApiResponse::encoded(response.body))
}

pub(super) async fn create(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_acls_enabled(call)?;
    set(call, "").await
}

/// Creates or updates the auth method in the request body.
async fn set(call: &mut Call<'_>, name: &str) -> Result<ApiResponse> {
    let mut auth_method: AuthMethod =
        decode(call, &FieldType::Object(&AUTH_METHOD), "AuthMethod decoding failed").await?;
    if !name.is_empty() {
        if !auth_method.name.is_empty() && auth_method.name != name {
            return Err(Error::bad_request("AuthMethod Name in URL and payload do not match"));
        }
        name.clone_into(&mut auth_method.name);
    }
    let request = AclAuthMethodSetRequest { datacenter: call.datacenter(), auth_method, token: call.token() };
    let stored = call.agent.call::<AclAuthMethodSet>(request).await?;
    call.json(&stored)
}

/// Reads, updates or deletes one auth method.
pub(super) async fn read_update_delete(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_acls_enabled(call)?;
    let auth_method_name = name_argument(call).into_owned();
    if call.method() == "PUT" {
        return set(call, &auth_method_name).await;
    }
    call.argument("Missing auth method name")?;
    if call.method() == "DELETE" {
        let request =
            AclAuthMethodDeleteRequest { datacenter: call.datacenter(), auth_method_name, token: call.token() };
        let result = call.agent.call::<AclAuthMethodDelete>(request).await;
        return delete_response(call, result, "auth method");
    }
    begin_read(call)?;
    let request =
        AclAuthMethodGetRequest { datacenter: call.datacenter(), auth_method_name, query: call.read_options() };
    read_object::<AclAuthMethodRead>(call, request, &SINGLE_METHOD, "auth method").await
}
