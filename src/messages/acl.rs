//! Requests and replies of the `ACL.*` RPCs (`spec/rpc.md` 10).

use crate::requests::{read_requests, replies, writes};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tribune_types::acl::{
    AclPolicy, AclPolicyListStub, AclRole, AclToken, AclTokenListStub, AuthMethod, AuthMethodListStub, BindingRule,
};
use tribune_types::secret::hidden;
use tribune_types::{QueryOptions, StringMap};

read_requests! {
    /// Creates the bootstrap token.
    AclBootstrapRequest {
        /// The token's secret; if empty, the server generates one.
        #[debug("{}", hidden(bootstrap_secret))]
        bootstrap_secret: String,
    }
    /// Reads one token.
    AclTokenGetRequest {
        /// The token's accessor ID or secret ID.
        #[serde(rename = "TokenID")]
        #[debug("{}", hidden(token_id))]
        token_id: String,
        /// `accessor` if `token_id` is an accessor ID; any other value means a secret ID.
        #[serde(rename = "TokenIDType")]
        token_id_type: String,
        /// Whether to include the full policies and roles.
        expanded: bool,
    }
    /// Lists tokens.
    AclTokenListRequest {
        /// Whether to include local tokens.
        include_local: bool,
        /// Whether to include global tokens.
        include_global: bool,
        /// Filters by linked policy ID.
        policy: String,
        /// Filters by linked role ID.
        role: String,
        /// Filters by auth method.
        auth_method: String,
        /// Filters by service identity.
        service_name: String,
    }
    /// Reads several tokens.
    AclTokenBatchGetRequest {
        /// The accessor IDs.
        #[serde(rename = "AccessorIDs")]
        accessor_ids: Vec<String>,
    }
    /// Reads one policy.
    AclPolicyGetRequest {
        /// The policy ID.
        #[serde(rename = "PolicyID")]
        policy_id: String,
        /// The policy name, used if the ID is empty.
        policy_name: String,
    }
    /// Lists all policies.
    AclPolicyListRequest {}
    /// Reads several policies.
    AclPolicyBatchGetRequest {
        /// The policy IDs.
        #[serde(rename = "PolicyIDs")]
        policy_ids: Vec<String>,
    }
    /// Reads one role.
    AclRoleGetRequest {
        /// The role ID.
        #[serde(rename = "RoleID")]
        role_id: String,
        /// The role name, used if the ID is empty.
        role_name: String,
    }
    /// Lists roles.
    AclRoleListRequest {
        /// Filters by linked policy ID.
        policy: String,
    }
    /// Reads several roles.
    AclRoleBatchGetRequest {
        /// The role IDs.
        #[serde(rename = "RoleIDs")]
        role_ids: Vec<String>,
    }
    /// Reads one binding rule.
    AclBindingRuleGetRequest {
        /// The binding rule ID.
        #[serde(rename = "BindingRuleID")]
        binding_rule_id: String,
    }
    /// Lists binding rules.
    AclBindingRuleListRequest {
        /// Filters by auth method.
        auth_method: String,
    }
    /// Reads one auth method.
    AclAuthMethodGetRequest {
        /// The auth method's name.
        auth_method_name: String,
    }
    /// Lists all auth methods.
    AclAuthMethodListRequest {}
    /// Checks a list of permissions for the caller's token.
    AclAuthorizationsRequest {
        /// The permissions to check.
        requests: Vec<AclAuthorizationRequest>,
    }
}

/// One permission to check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AclAuthorizationRequest {
    /// The resource type, such as `key`.
    pub resource: String,
    /// The resource name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub segment: String,
    /// `read`, `write`, or for keys also `list` and `write-prefix`.
    pub access: String,
}

/// The result of one permission check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AclAuthorizationResponse {
    /// The permission that was checked.
    #[serde(flatten)]
    pub request: AclAuthorizationRequest,
    /// Whether it is allowed.
    pub allow: bool,
}

macro_rules! write_requests {
    ($($(#[$doc:meta])* $name:ident { $($(#[$fdoc:meta])* $field:ident : $ty:ty),* $(,)? })*) => {$(
        $(#[$doc])*
        #[derive(Clone, derive_more::Debug, Default, PartialEq, Serialize, Deserialize)]
        #[serde(rename_all = "PascalCase", default)]
        pub struct $name {
            /// Target datacenter.
            pub datacenter: String,
            $($(#[$fdoc])* pub $field: $ty,)*
            /// The caller's ACL token.
            #[debug("{}", hidden(token))]
            pub token: String,
        }
        writes!($name);
    )*};
}

write_requests! {
    /// Creates, updates or clones a token.
    AclTokenSetRequest {
        /// The token.
        #[serde(rename = "ACLToken")]
        acl_token: AclToken,
        /// Whether this creates a token, even if its IDs are set.
        create: bool,
    }
    /// Removes a token.
    AclTokenDeleteRequest {
        /// The accessor ID.
        #[serde(rename = "TokenID")]
        token_id: String,
    }
    /// Stores a policy.
    AclPolicySetRequest {
        /// The policy.
        policy: AclPolicy,
    }
    /// Removes a policy.
    AclPolicyDeleteRequest {
        /// The policy ID.
        #[serde(rename = "PolicyID")]
        policy_id: String,
    }
    /// Stores a role.
    AclRoleSetRequest {
        /// The role.
        role: AclRole,
    }
    /// Removes a role.
    AclRoleDeleteRequest {
        /// The role ID.
        #[serde(rename = "RoleID")]
        role_id: String,
    }
    /// Stores a binding rule.
    AclBindingRuleSetRequest {
        /// The rule.
        binding_rule: BindingRule,
    }
    /// Removes a binding rule.
    AclBindingRuleDeleteRequest {
        /// The binding rule ID.
        #[serde(rename = "BindingRuleID")]
        binding_rule_id: String,
    }
    /// Stores an auth method.
    AclAuthMethodSetRequest {
        /// The method.
        auth_method: AuthMethod,
    }
    /// Removes an auth method.
    AclAuthMethodDeleteRequest {
        /// The auth method's name.
        auth_method_name: String,
    }
    /// Exchanges an external credential for a token.
    AclLoginRequest {
        /// The credential.
        auth: Option<AclLoginParams>,
    }
    /// Deletes the caller's login token.
    AclLogoutRequest {}
}

/// The parameters of a login.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AclLoginParams {
    /// Name of the auth method.
    pub auth_method: String,
    /// The credential.
    #[debug("{}", hidden(bearer_token))]
    pub bearer_token: String,
    /// Metadata to include in the token's description.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub meta: StringMap,
}

replies! {
    /// A token.
    AclTokenResponse {
        /// The token, or `None` if it does not exist.
        token: Option<Arc<AclToken>>,
        /// Whether the secret is redacted.
        redacted: bool,
        /// The datacenter that served the request.
        source_datacenter: String,
        /// The full policies, for an expanded read.
        expanded_policies: Option<Vec<Arc<AclPolicy>>>,
        /// The full roles, for an expanded read.
        expanded_roles: Option<Vec<Arc<AclRole>>>,
        /// Consul Enterprise only.
        #[serde(rename = "NamespaceDefaultPolicyIDs")]
        namespace_default_policy_ids: Option<Vec<String>>,
        /// Consul Enterprise only.
        #[serde(rename = "NamespaceDefaultRoleIDs")]
        namespace_default_role_ids: Option<Vec<String>>,
        /// `acl.default_policy` of the server that expanded it.
        #[serde(rename = "AgentACLDefaultPolicy")]
        agent_acl_default_policy: String,
        /// `acl.down_policy` of the server that expanded it.
        #[serde(rename = "AgentACLDownPolicy")]
        agent_acl_down_policy: String,
        /// Name of the server that expanded it.
        resolved_by_agent: String,
    }
    /// Tokens.
    AclTokenListResponse {
        /// The tokens by accessor.
        tokens: Vec<AclTokenListStub>,
    }
    /// Several tokens.
    AclTokenBatchResponse {
        /// The requested tokens that exist and are visible to the caller.
        tokens: Vec<Arc<AclToken>>,
        /// Whether secrets are redacted.
        redacted: bool,
        /// Whether ACLs filtered out some tokens.
        removed: bool,
    }
    /// A policy.
    AclPolicyResponse {
        /// The policy, or `None` if it does not exist.
        policy: Option<Arc<AclPolicy>>,
    }
    /// Policies.
    AclPolicyListResponse {
        /// The policies by id.
        policies: Vec<AclPolicyListStub>,
    }
    /// Several policies.
    AclPolicyBatchResponse {
        /// The requested policies that exist.
        policies: Vec<Arc<AclPolicy>>,
    }
    /// A role.
    AclRoleResponse {
        /// The role, or `None` if it does not exist.
        role: Option<Arc<AclRole>>,
    }
    /// Roles.
    AclRoleListResponse {
        /// The roles by id.
        roles: Vec<Arc<AclRole>>,
    }
    /// Several roles.
    AclRoleBatchResponse {
        /// The requested roles that exist.
        roles: Vec<Arc<AclRole>>,
    }
    /// A binding rule.
    AclBindingRuleResponse {
        /// The binding rule, or `None` if it does not exist.
        binding_rule: Option<Arc<BindingRule>>,
    }
    /// Binding rules.
    AclBindingRuleListResponse {
        /// The rules by id.
        binding_rules: Vec<Arc<BindingRule>>,
    }
    /// An auth method.
    AclAuthMethodResponse {
        /// The auth method, or `None` if it does not exist.
        auth_method: Option<Arc<AuthMethod>>,
    }
    /// Auth methods.
    AclAuthMethodListResponse {
        /// The methods by name.
        auth_methods: Vec<AuthMethodListStub>,
    }
}
