//! Login and logout (`spec/acl-and-tls.md` 10.6).

use super::bodies::LOGIN;
use super::{decode, require_acls_enabled};
use crate::call::Call;
use crate::decode::shape::FieldType;
use crate::response::ApiResponse;
use tribune_messages::acl::{AclLoginParams, AclLoginRequest, AclLogoutRequest};
use tribune_rpc::method::{AclLogin, AclLogout};
use tribune_types::{Error, Result};

/// Exchanges a bearer credential for a token. Any ACL token on the request is ignored.
pub(super) async fn login(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_acls_enabled(call)?;
    let auth: AclLoginParams = decode(call, &FieldType::Object(&LOGIN), "Failed to decode request body").await?;
    let request = AclLoginRequest { datacenter: call.datacenter(), auth: Some(auth), ..AclLoginRequest::default() };
    let token = call.agent.call::<AclLogin>(request).await?;
    call.json(&token)
}

pub(super) async fn logout(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_acls_enabled(call)?;
    let token = call.token();
    if token.is_empty() {
        return Err(Error::with_status(401, "Supplied token does not exist"));
    }
    call.agent.call::<AclLogout>(AclLogoutRequest { datacenter: call.datacenter(), token }).await?;
    call.json(&true)
}
