//! Binding rules (`spec/acl-and-tls.md` 10.5).

use super::bodies::BINDING_RULE;
use super::{begin_read, decode, delete_response, read_object, require_acls_enabled};
use crate::call::Call;
use crate::decode::shape::FieldType;
use crate::encodings::encodings;
use crate::response::ApiResponse;
use tribune_messages::acl::{
    AclBindingRuleDeleteRequest, AclBindingRuleGetRequest, AclBindingRuleListRequest, AclBindingRuleListResponse,
    AclBindingRuleResponse, AclBindingRuleSetRequest,
};
use tribune_rpc::method::{AclBindingRuleDelete, AclBindingRuleList, AclBindingRuleRead, AclBindingRuleSet};
use tribune_types::acl::BindingRule;
use tribune_types::{Error, Result};

encodings! {
    RULES: AclBindingRuleListResponse, reply => &reply.binding_rules;
    SINGLE_RULE: AclBindingRuleResponse, reply => &reply.binding_rule;
}

pub(super) async fn list(call: &mut Call<'_>) -> Result<ApiResponse> {
    begin_read(call)?;
    let request = AclBindingRuleListRequest {
        datacenter: call.datacenter(),
        auth_method: call.params.text("authmethod").to_owned(),
        query: call.read_options(),
    };
    let response = call.fetch::<AclBindingRuleList>(request, &RULES).await?;
    Ok(ApiResponse::encoded(response.body))
}

pub(super) async fn create(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_acls_enabled(call)?;
    set(call, "").await
}

/// Creates or updates the binding rule in the request body.
async fn set(call: &mut Call<'_>, id: &str) -> Result<ApiResponse> {
    let mut binding_rule: BindingRule =
        decode(call, &FieldType::Object(&BINDING_RULE), "BindingRule decoding failed").await?;
    if !binding_rule.id.is_empty() && binding_rule.id != id {
        return Err(Error::bad_request("BindingRule ID in URL and payload do not match"));
    }
    id.clone_into(&mut binding_rule.id);
    let request = AclBindingRuleSetRequest { datacenter: call.datacenter(), binding_rule, token: call.token() };
    let stored = call.agent.call::<AclBindingRuleSet>(request).await?;
    call.json(&stored)
}

/// Reads, updates or deletes one binding rule.
pub(super) async fn read_update_delete(call: &mut Call<'_>) -> Result<ApiResponse> {
    require_acls_enabled(call)?;
    let missing = "Missing binding rule ID";
    match call.method() {
        "PUT" => set(call, call.rest).await,
        "DELETE" => {
            let binding_rule_id = call.argument(missing)?.to_owned();
            let request =
                AclBindingRuleDeleteRequest { datacenter: call.datacenter(), binding_rule_id, token: call.token() };
            let result = call.agent.call::<AclBindingRuleDelete>(request).await;
            delete_response(call, result, "binding rule")
        }
        _ => {
            begin_read(call)?;
            let binding_rule_id = call.argument(missing)?.to_owned();
            let request =
                AclBindingRuleGetRequest { datacenter: call.datacenter(), binding_rule_id, query: call.read_options() };
            read_object::<AclBindingRuleRead>(call, request, &SINGLE_RULE, "binding rule").await
        }
    }
}
