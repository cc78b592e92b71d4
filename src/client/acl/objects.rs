//! ACL objects with the field order of Consul's Go client, which is the order in which the CLI
//! prints them. Types from [`tribune_types::acl`] that already match are re-exported.

pub use tribune_types::acl::{
    AclLink as Link, AclPolicyListStub as PolicyEntry, AuthMethod, AuthMethodListStub as AuthMethodEntry, NodeIdentity,
    ServiceIdentity,
};

use serde::{Deserialize, Serialize};
use tribune_codec::value::{is_zero, null_default};
use tribune_types::secret::hidden;
use tribune_types::{Blob, GoDuration};

/// Go's zero time, sent for fields that the server fills in.
pub const NO_TIME: &str = "0001-01-01T00:00:00Z";

fn no_time() -> String {
    NO_TIME.into()
}

/// Variables of a templated policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Variables {
    /// `{{.Name}}`.
    #[serde(alias = "name")]
    pub name: String,
}

/// A policy template applied with variables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TemplatedPolicy {
    /// Name of the template.
    pub template_name: String,
    /// Values of the template's variables.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub template_variables: Option<Variables>,
    /// Datacenters in which it is valid; empty means all.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub datacenters: Vec<String>,
}

/// A token.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Token {
    /// Raft index at creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
    /// Public identifier.
    #[serde(rename = "AccessorID")]
    pub accessor_id: String,
    /// The secret that authenticates requests.
    #[serde(rename = "SecretID")]
    #[debug("{}", hidden(secret_id))]
    pub secret_id: String,
    /// Human-readable description.
    pub description: String,
    /// Policies.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub policies: Vec<Link>,
    /// Roles.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub roles: Vec<Link>,
    /// Service identities.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub service_identities: Vec<ServiceIdentity>,
    /// Node identities.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub node_identities: Vec<NodeIdentity>,
    /// Templated policies.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub templated_policies: Vec<TemplatedPolicy>,
    /// Whether the token is valid only in its own datacenter.
    pub local: bool,
    /// The auth method that issued the token.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub auth_method: String,
    /// Time to live, set when creating a token.
    #[serde(rename = "ExpirationTTL", skip_serializing_if = "is_zero")]
    pub expiration_ttl: GoDuration,
    /// Expiration time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expiration_time: Option<String>,
    /// Creation time.
    #[serde(default = "no_time")]
    pub create_time: String,
    /// Hash of the content.
    #[serde(skip_serializing_if = "Blob::is_empty")]
    pub hash: Blob,
}

/// A token in a list. The fields are those of [`Token`].
pub type TokenEntry = Token;

/// A token with its policies and roles expanded.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ExpandedToken {
    /// All policies of the token and its roles, synthetic ones included.
    pub expanded_policies: Option<Vec<Policy>>,
    /// All roles.
    pub expanded_roles: Option<Vec<Role>>,
    /// Always empty, since Tribune has no namespaces.
    #[serde(rename = "NamespaceDefaultPolicyIDs")]
    pub namespace_default_policy_ids: Option<Vec<String>>,
    /// Always empty, since Tribune has no namespaces.
    #[serde(rename = "NamespaceDefaultRoleIDs")]
    pub namespace_default_role_ids: Option<Vec<String>>,
    /// The agent's `default_policy`, which applies when no rule matches.
    #[serde(rename = "AgentACLDefaultPolicy")]
    pub agent_acl_default_policy: String,
    /// The agent's `down_policy`, which applies when tokens cannot be resolved.
    #[serde(rename = "AgentACLDownPolicy")]
    pub agent_acl_down_policy: String,
    /// The agent that resolved the token.
    pub resolved_by_agent: String,
    /// The token itself.
    #[serde(flatten)]
    pub token: Token,
}

/// A policy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Policy {
    /// Unique ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Name.
    pub name: String,
    /// Human-readable description.
    pub description: String,
    /// Rules, HCL or JSON.
    pub rules: String,
    /// Datacenters in which it is valid; none means all.
    pub datacenters: Option<Vec<String>>,
    /// Hash of the content.
    pub hash: Blob,
    /// Raft index at creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
}

/// A role.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Role {
    /// Unique ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Name.
    pub name: String,
    /// Human-readable description.
    pub description: String,
    /// Policies.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub policies: Vec<Link>,
    /// Service identities.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub service_identities: Vec<ServiceIdentity>,
    /// Node identities.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub node_identities: Vec<NodeIdentity>,
    /// Templated policies.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub templated_policies: Vec<TemplatedPolicy>,
    /// Hash of the content.
    pub hash: Blob,
    /// Raft index at creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
}

/// A rule that grants privileges to logins whose identity matches a selector.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BindingRule {
    /// Unique ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Human-readable description.
    pub description: String,
    /// Auth method.
    pub auth_method: String,
    /// Filter over the identity; empty matches all.
    pub selector: String,
    /// `service`, `node`, `role`, `policy` or `templated-policy`.
    pub bind_type: String,
    /// Name to bind, with `${...}`.
    pub bind_name: String,
    /// Variables of a templated policy, with `${...}`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bind_vars: Option<Variables>,
    /// Raft index at creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
}

/// A policy template.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Template {
    /// Name.
    pub template_name: String,
    /// JSON schema of the variables, empty without any.
    pub schema: String,
    /// The rules with their placeholders.
    pub template: String,
    /// Human-readable description.
    pub description: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_token_omits_server_assigned_fields() {
        let token = Token { policies: vec![Link { id: String::new(), name: "p1".into() }], ..Token::default() };
        let token = Token { create_time: NO_TIME.into(), ..token };
        let text = serde_json::to_string(&token).expect("JSON");
        assert_eq!(
            text,
            r#"{"CreateIndex":0,"ModifyIndex":0,"AccessorID":"","SecretID":"","Description":"","Policies":[{"ID":"","Name":"p1"}],"Local":false,"CreateTime":"0001-01-01T00:00:00Z"}"#
        );
    }

    #[test]
    fn auth_method_ttl_round_trips() {
        let text = r#"{"MaxTokenTTL":"5m0s","Name":"j","Type":"jwt","Config":{"a":1},"CreateIndex":1,"ModifyIndex":2}"#;
        let method: AuthMethod = serde_json::from_str(text).expect("a method");
        assert_eq!(method.max_token_ttl, GoDuration::secs(300));
        assert_eq!(serde_json::to_string(&method).expect("JSON"), text);
        let none: AuthMethod = serde_json::from_str(r#"{"MaxTokenTTL":""}"#).expect("a method");
        assert!(none.max_token_ttl.is_zero());
    }
}
