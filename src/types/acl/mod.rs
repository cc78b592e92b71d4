//! ACL types: tokens, policies, roles, auth methods and binding rules (`spec/acl-and-tls.md` 1).

mod builtin;
mod entries;
mod hash;
mod ids;

pub use builtin::*;
pub use entries::*;
pub use ids::*;

use super::{Blob, GoDuration, Index, Timestamp};
use crate::secret::hidden;
use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize, Serializer};
use std::collections::BTreeMap;
use tribune_codec::value::{is_zero, null_default};

/// A link to a policy or a role. It is stored by ID; reads fill in the current name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AclLink {
    /// Id, a UUID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Name.
    pub name: String,
}

/// A service identity, which grants the permissions that a service needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceIdentity {
    /// Service name.
    pub service_name: String,
    /// Datacenters in which it is valid; empty means all.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub datacenters: Vec<String>,
}

/// A node identity, which grants the permissions that a node needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeIdentity {
    /// Node name.
    pub node_name: String,
    /// The datacenter in which it is valid.
    pub datacenter: String,
}

/// A named template with values for its variables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TemplatedPolicy {
    /// Id of the template; filled in by the server.
    #[serde(rename = "TemplateID")]
    pub template_id: String,
    /// Name of the template, such as `builtin/service`.
    pub template_name: String,
    /// Values of the variables.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub template_variables: Option<TemplateVariables>,
    /// Datacenters in which it is valid; empty means all.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub datacenters: Vec<String>,
}

/// Values of a template's variables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Deserialize)]
#[serde(default)]
pub struct TemplateVariables {
    /// Name of the service or node; `name` in JSON, `Name` in msgpack.
    #[serde(rename = "name", alias = "Name", deserialize_with = "null_default")]
    pub name: String,
}

impl Serialize for TemplateVariables {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let json = serializer.is_human_readable();
        let entries = usize::from(!self.name.is_empty());
        let mut map = serializer.serialize_map(Some(entries))?;
        if entries > 0 {
            map.serialize_entry(if json { "name" } else { "Name" }, &self.name)?;
        }
        map.end()
    }
}

/// An ACL token: a secret and the permissions that it grants.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AclToken {
    /// Public handle, a UUID.
    #[serde(rename = "AccessorID")]
    pub accessor_id: String,
    /// The credential.
    #[serde(rename = "SecretID")]
    #[debug("{}", hidden(secret_id))]
    pub secret_id: String,
    /// Human-readable description.
    pub description: String,
    /// Policies.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub policies: Vec<AclLink>,
    /// Roles.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub roles: Vec<AclLink>,
    /// Service identities.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub service_identities: Vec<ServiceIdentity>,
    /// Node identities.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub node_identities: Vec<NodeIdentity>,
    /// Templated policies.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub templated_policies: Vec<TemplatedPolicy>,
    /// Whether the token is local to this datacenter.
    pub local: bool,
    /// The auth method that created the token at login.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub auth_method: String,
    /// When the token expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expiration_time: Option<Timestamp>,
    /// In requests only: the token's lifetime from its creation.
    #[serde(rename = "ExpirationTTL", skip_serializing_if = "is_zero")]
    pub expiration_ttl: GoDuration,
    /// When the token was created.
    pub create_time: Timestamp,
    /// Hash of the content.
    pub hash: Blob,
    /// Raft index of the insert.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

impl AclToken {
    /// Returns whether the token has expired at `now`.
    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.expiration_time.is_some_and(|end| !end.is_zero() && end < now)
    }

    /// Returns whether the token has any policy, role or identity.
    pub fn has_privileges(&self) -> bool {
        !(self.policies.is_empty()
            && self.roles.is_empty()
            && self.service_identities.is_empty()
            && self.node_identities.is_empty()
            && self.templated_policies.is_empty())
    }
}

/// A token in a list.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AclTokenListStub {
    /// Public handle, a UUID.
    #[serde(rename = "AccessorID")]
    pub accessor_id: String,
    /// The credential, or [`REDACTED`](super::secret::REDACTED).
    #[serde(rename = "SecretID")]
    #[debug("{}", hidden(secret_id))]
    pub secret_id: String,
    /// Human-readable description.
    pub description: String,
    /// Policies.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub policies: Vec<AclLink>,
    /// Roles.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub roles: Vec<AclLink>,
    /// Service identities.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub service_identities: Vec<ServiceIdentity>,
    /// Node identities.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub node_identities: Vec<NodeIdentity>,
    /// Templated policies.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub templated_policies: Vec<TemplatedPolicy>,
    /// Whether the token is local to this datacenter.
    pub local: bool,
    /// The auth method that created the token at login.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub auth_method: String,
    /// When the token expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expiration_time: Option<Timestamp>,
    /// When the token was created.
    pub create_time: Timestamp,
    /// Hash of the content.
    pub hash: Blob,
    /// Raft index of the insert.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

impl From<&AclToken> for AclTokenListStub {
    fn from(token: &AclToken) -> Self {
        let AclToken { policies, roles, service_identities, node_identities, templated_policies, .. } = token.clone();
        AclTokenListStub {
            accessor_id: token.accessor_id.clone(),
            secret_id: token.secret_id.clone(),
            description: token.description.clone(),
            policies,
            roles,
            service_identities,
            node_identities,
            templated_policies,
            local: token.local,
            auth_method: token.auth_method.clone(),
            expiration_time: token.expiration_time,
            create_time: token.create_time,
            hash: token.hash.clone(),
            create_index: token.create_index,
            modify_index: token.modify_index,
        }
    }
}

/// A named set of rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AclPolicy {
    /// A UUID generated by the server.
    #[serde(rename = "ID")]
    pub id: String,
    /// Name, unique.
    pub name: String,
    /// Human-readable description.
    pub description: String,
    /// The rules, HCL or JSON.
    pub rules: String,
    /// Datacenters in which it is valid; empty means all.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub datacenters: Vec<String>,
    /// Hash of the content.
    pub hash: Blob,
    /// Raft index of the insert.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

/// A policy in a list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AclPolicyListStub {
    /// Id, a UUID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Name.
    pub name: String,
    /// Human-readable description.
    pub description: String,
    /// Datacenters in which it is valid; null means all.
    pub datacenters: Option<Vec<String>>,
    /// Hash of the content.
    pub hash: Blob,
    /// Raft index of the insert.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

impl From<&AclPolicy> for AclPolicyListStub {
    fn from(policy: &AclPolicy) -> Self {
        AclPolicyListStub {
            id: policy.id.clone(),
            name: policy.name.clone(),
            description: policy.description.clone(),
            datacenters: (!policy.datacenters.is_empty()).then(|| policy.datacenters.clone()),
            hash: policy.hash.clone(),
            create_index: policy.create_index,
            modify_index: policy.modify_index,
        }
    }
}

/// A named set of policies and identities.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AclRole {
    /// A UUID generated by the server.
    #[serde(rename = "ID")]
    pub id: String,
    /// Name, unique.
    pub name: String,
    /// Human-readable description.
    pub description: String,
    /// Policies.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub policies: Vec<AclLink>,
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
    /// Raft index of the insert.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

/// The free-form configuration of an auth method, stored as submitted.
pub type AuthMethodConfig = Option<BTreeMap<String, serde_json::Value>>;

/// An auth method, which exchanges an external credential for a token (`spec/acl-and-tls.md` 10).
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AuthMethod {
    /// Maximum lifetime of its tokens; zero means unlimited. It is the first field in JSON.
    #[serde(rename = "MaxTokenTTL", skip_serializing_if = "is_zero")]
    pub max_token_ttl: GoDuration,
    /// Name, unique.
    pub name: String,
    /// `aws-iam`, `jwt` or `kubernetes`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Human-readable name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub display_name: String,
    /// Human-readable description.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// `local`, `global`, or empty for `local`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub token_locality: String,
    /// Type-specific configuration.
    #[debug("{}", hidden(config))]
    pub config: AuthMethodConfig,
    /// Raft index of the insert.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

/// An auth method in a list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AuthMethodListStub {
    /// Maximum lifetime of its tokens; zero means unlimited.
    #[serde(rename = "MaxTokenTTL", skip_serializing_if = "is_zero")]
    pub max_token_ttl: GoDuration,
    /// Name.
    pub name: String,
    /// `aws-iam`, `jwt` or `kubernetes`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Human-readable name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub display_name: String,
    /// Human-readable description.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// `local`, `global`, or empty for `local`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub token_locality: String,
    /// Raft index of the insert.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

impl From<&AuthMethod> for AuthMethodListStub {
    fn from(method: &AuthMethod) -> Self {
        AuthMethodListStub {
            max_token_ttl: method.max_token_ttl,
            name: method.name.clone(),
            kind: method.kind.clone(),
            display_name: method.display_name.clone(),
            description: method.description.clone(),
            token_locality: method.token_locality.clone(),
            create_index: method.create_index,
            modify_index: method.modify_index,
        }
    }
}

/// A binding rule, which determines the permissions of a login through an auth method.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BindingRule {
    /// A UUID generated by the server.
    #[serde(rename = "ID")]
    pub id: String,
    /// Human-readable description.
    pub description: String,
    /// The auth method.
    pub auth_method: String,
    /// Boolean expression that selects logins; empty matches all.
    pub selector: String,
    /// `service`, `node`, `role`, `policy` or `templated-policy`.
    pub bind_type: String,
    /// Name of the bound object; may contain `${...}` placeholders.
    pub bind_name: String,
    /// Values of a template's variables; may contain `${...}` placeholders.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bind_vars: Option<TemplateVariables>,
    /// Raft index of the insert.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

/// Status of ACL replication from the primary datacenter (`spec/acl-and-tls.md` 11).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AclReplicationStatus {
    /// Whether replication is enabled in this datacenter.
    pub enabled: bool,
    /// Whether replication is currently running.
    pub running: bool,
    /// The datacenter being replicated.
    pub source_datacenter: String,
    /// `policies`, `tokens` or empty.
    pub replication_type: String,
    /// Index up to which policies have been replicated.
    pub replicated_index: Index,
    /// Index up to which roles have been replicated.
    pub replicated_role_index: Index,
    /// Index up to which tokens have been replicated.
    pub replicated_token_index: Index,
    /// When a round last succeeded.
    pub last_success: Timestamp,
    /// When a round last failed.
    pub last_error: Timestamp,
    /// The error of the last failed round.
    pub last_error_message: String,
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribune_codec::msgpack;

    #[test]
    fn json_fields_match_consul_in_name_and_order() {
        let token = AclToken {
            accessor_id: "a".into(),
            policies: vec![AclLink { id: "p".into(), name: "n".into() }],
            templated_policies: vec![TemplatedPolicy {
                template_name: "builtin/service".into(),
                template_variables: Some(TemplateVariables { name: "web".into() }),
                ..Default::default()
            }],
            hash: "x".into(),
            ..Default::default()
        };
        assert_eq!(
            serde_json::to_string(&token).expect("encodes"),
            r#"{"AccessorID":"a","SecretID":"","Description":"","Policies":[{"ID":"p","Name":"n"}],"#.to_owned()
                + r#""TemplatedPolicies":[{"TemplateID":"","TemplateName":"builtin/service","#
                + r#""TemplateVariables":{"name":"web"}}],"Local":false,"CreateTime":"0001-01-01T00:00:00Z","#
                + r#""Hash":"eA==","CreateIndex":0,"ModifyIndex":0}"#
        );
        let stub = AclPolicyListStub::from(&AclPolicy { name: "p".into(), ..Default::default() });
        assert_eq!(
            serde_json::to_string(&stub).expect("encodes"),
            r#"{"ID":"","Name":"p","Description":"","Datacenters":null,"Hash":null,"CreateIndex":0,"ModifyIndex":0}"#
        );
        let method = AuthMethod { name: "m".into(), max_token_ttl: GoDuration::secs(300), ..Default::default() };
        assert_eq!(
            serde_json::to_string(&method).expect("encodes"),
            r#"{"MaxTokenTTL":"5m0s","Name":"m","Type":"","Config":null,"CreateIndex":0,"ModifyIndex":0}"#
        );
    }

    #[test]
    fn template_variables_accept_both_spellings() {
        for text in [r#"{"name":"web"}"#, r#"{"Name":"web"}"#] {
            let variables: TemplateVariables = serde_json::from_str(text).expect("decodes");
            assert_eq!(variables.name, "web");
            let bytes = msgpack::to_vec(&variables).expect("encodes");
            assert_eq!(bytes, b"\x81\xa4Name\xa3web");
            assert_eq!(msgpack::from_slice::<TemplateVariables>(&bytes).expect("decodes"), variables);
        }
    }

    #[test]
    fn null_lists_are_empty_lists() {
        let token: AclToken = serde_json::from_str(r#"{"Policies":null,"ExpirationTTL":"1h"}"#).expect("decodes");
        assert!(token.policies.is_empty());
        assert_eq!(token.expiration_ttl, GoDuration::secs(3600));
        let bytes = msgpack::to_vec(&token).expect("encodes");
        assert_eq!(msgpack::from_slice::<AclToken>(&bytes).expect("decodes"), token);
    }

    #[test]
    fn token_expires_after_its_expiration_time() {
        let now = Timestamp::now();
        let is_expired = |at| AclToken { expiration_time: at, ..Default::default() }.is_expired(now);
        assert!(is_expired(Some(now.plus(GoDuration(-1)))));
        assert!(!is_expired(Some(now.plus(GoDuration(1)))));
        assert!(!is_expired(None) && !is_expired(Some(Timestamp::default())));
    }
}
