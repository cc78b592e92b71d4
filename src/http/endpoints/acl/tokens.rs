//! Token endpoints, including bootstrap (`spec/acl-and-tls.md` 2.2, 9.3).

use super::bodies::{BOOTSTRAP, TOKEN};
use super::{begin_read, decode, delete_response, require_acls_enabled};
use crate::call::Call;
use crate::decode::shape::FieldType;
use crate::encodings::encodings;
use crate::response::ApiResponse;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tribune_messages::acl::{
    AclBootstrapRequest, AclTokenDeleteRequest, AclTokenGetRequest, AclTokenListRequest, AclTokenListResponse,
    AclTokenResponse, AclTokenSetRequest,
};
use tribune_rpc::method::{AclBootstrapTokens, AclTokenClone, AclTokenDelete, AclTokenList, AclTokenRead, AclTokenSet};
use tribune_types::acl::{AclPolicy, AclRole, AclToken};
use tribune_types::{Error, Result};

encodings! {
    TOKENS: AclTokenListResponse, reply => &reply.tokens;
    SINGLE_TOKEN: AclTokenResponse, reply => &reply.token;
    EXPANDED: AclTokenResponse, reply => expanded(reply);
}

/// Returns the error for a token that does not exist.
fn token_not_found() -> Error {
    Error::acl_not_found("token does not exist")
}

/// A token with its resolved policies and roles.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Expanded<'a> {
    #[serde(flatten)]
    token: &'a AclToken,
    expanded_policies: &'a Option<Vec<Arc<AclPolicy>>>,
    expanded_roles: &'a Option<Vec<Arc<AclRole>>>,
    #[serde(rename = "NamespaceDefaultPolicyIDs")]
    namespace_default_policy_ids: &'a Option<Vec<String>>,
    #[serde(rename = "NamespaceDefaultRoleIDs")]
    namespace_default_role_ids: &'a Option<Vec<String>>,
    #[serde(rename = "AgentACLDefaultPolicy")]
    agent_acl_default_policy: &'a str,
    #[serde(rename = "AgentACLDownPolicy")]
    agent_acl_down_policy: &'a str,
    resolved_by_agent: &'a str,
}

pub(super) fn expanded(reply: &AclTokenResponse) -> impl Serialize {
    reply.token.as_ref().map(|token| Expanded {
        token,
        expanded_policies: &reply.expanded_policies,
        expanded_roles: &reply.expanded_roles,
        namespace_default_policy_ids: &reply.namespace_default_policy_ids,
        namespace_default_role_ids: &reply.namespace_default_role_ids,
        agent_acl_default_policy: &reply.agent_acl_default_policy,
        agent_acl_down_policy: &reply.agent_acl_down_policy,
        resolved_by_agent: &reply.resolved_by_agent,
    })
}

/// The bootstrap token, with its secret repeated in the legacy `ID` field.
#[derive(Serialize)]
pub(super) struct Bootstrapped<'a> {
    #[serde(rename = "ID")]
    pub(super) id: &'a str,
    #[serde(flatten)]
    pub(super) token: &'a AclToken,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Bootstrap {
    bootstrap_secret: String,
}

pub(super) async fn bootstrap(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_acls_enabled(call)?;
    let body = call.bytes(crate::middleware::upload::BODY_LIMIT).await?;
    let params: Bootstrap = if body.is_empty() {
        Bootstrap::default()
    } else {
        super::parse(&body, &FieldType::Object(&BOOTSTRAP))
            .map_err(|reason| Error::bad_request(format!("Request decoding failed: {reason}")))?
    };
    let request = AclBootstrapRequest {
        datacenter: call.datacenter(),
        bootstrap_secret: params.bootstrap_secret,
        ..AclBootstrapRequest::default()
    };
    let token = call.agent.call::<AclBootstrapTokens>(request).await?;
    call.json(&Bootstrapped { id: &token.secret_id, token: &token })
}

pub(super) async fn list(call: &mut Call<'_>) -> Result<ApiResponse> {
    begin_read(call)?;
    let text = |name: &str| call.params.text(name).to_owned();
    let request = AclTokenListRequest {
        datacenter: call.datacenter(),
        include_local: true,
        include_global: true,
        policy: text("policy"),
        role: text("role"),
        auth_method: text("authmethod"),
        service_name: text("servicename"),
        query: call.read_options(),
    };
    let response = call.fetch::<AclTokenList>(request, &TOKENS).await?;
    Ok(ApiResponse::encoded(response.body))
}

pub(super) async fn create(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_acls_enabled(call)?;
    set(call, "", true).await
}

/// Creates or updates the token in the request body.
async fn set(call: &mut Call<'_>, accessor: &str, create: bool) -> Result<ApiResponse> {
    let mut token: AclToken = decode(call, &FieldType::Object(&TOKEN), "Token decoding failed").await?;
    if !accessor.is_empty() {
        if !token.accessor_id.is_empty() && token.accessor_id != accessor {
            return Err(Error::bad_request("Token Accessor ID in URL and payload do not match"));
        }
        accessor.clone_into(&mut token.accessor_id);
    }
    let request = AclTokenSetRequest { datacenter: call.datacenter(), acl_token: token, create, token: call.token() };
    let stored = call.agent.call::<AclTokenSet>(request).await?;
    call.json(&stored)
}

/// Reads, updates, clones or deletes one token.
pub(super) async fn read_update_delete(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_acls_enabled(call)?;
    let missing = "Missing token AccessorID";
    let accessor = call.rest;
    match call.method() {
        "PUT" => match accessor.strip_suffix("/clone").or((accessor == "clone").then_some("")) {
            Some("") => Err(Error::bad_request(missing)),
            Some(accessor) => clone(call, accessor).await,
            None => set(call, accessor, false).await,
        },
        "DELETE" => {
            let token_id = call.argument(missing)?.to_owned();
            let request = AclTokenDeleteRequest { datacenter: call.datacenter(), token_id, token: call.token() };
            let result = call.agent.call::<AclTokenDelete>(request).await;
            delete_response(call, result, "token")
        }
        _ => {
            begin_read(call)?;
            let token_id = call.argument(missing)?.to_owned();
            let expanded = call.params.has("expanded");
            let request = AclTokenGetRequest {
                datacenter: call.datacenter(),
                token_id,
                token_id_type: "accessor".to_owned(),
                expanded,
                query: call.read_options(),
            };
            read(call, request, token_not_found()).await
        }
    }
}

/// Reads a token. A missing one fails with `not_found_error`, like a permission denial.
async fn read(call: &mut Call<'_>, request: AclTokenGetRequest, not_found_error: Error) -> Result<ApiResponse> {
    let view = if request.expanded { &EXPANDED } else { &SINGLE_TOKEN };
    let response = call.fetch::<AclTokenRead>(request, view).await?;
    if response.not_found { Err(not_found_error) } else { Ok(ApiResponse::encoded(response.body)) }
}

/// Returns the caller's own token.
pub(super) async fn read_self(call: &mut Call<'_>) -> Result<ApiResponse> {
    begin_read(call)?;
    let secret = call.token();
    if secret.is_empty() {
        return Err(token_not_found());
    }
    let request = AclTokenGetRequest {
        datacenter: call.datacenter(),
        token_id: secret,
        token_id_type: "secret".to_owned(),
        query: call.read_options(),
        ..AclTokenGetRequest::default()
    };
    read(call, request, Error::unknown_token()).await
}

async fn clone(call: &mut Call<'_>, accessor: &str) -> Result<ApiResponse> {
    let body = call.bytes(crate::middleware::upload::BODY_LIMIT).await?;
    let mut token: AclToken = if body.is_empty() {
        AclToken::default()
    } else {
        super::parse(&body, &FieldType::Object(&TOKEN))
            .map_err(|reason| Error::bad_request(format!("Token decoding failed: {reason}")))?
    };
    accessor.clone_into(&mut token.accessor_id);
    let request =
        AclTokenSetRequest { datacenter: call.datacenter(), acl_token: token, create: true, token: call.token() };
    let copy = call.agent.call::<AclTokenClone>(request).await?;
    call.json(&copy)
}
