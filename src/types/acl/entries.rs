//! The ACL entries of the Raft log (`spec/rpc.md` 10).

use crate::Index;
use crate::acl::{AclPolicy, AclRole, AclToken, AuthMethod, BindingRule};
use serde::{Deserialize, Serialize};

macro_rules! entries {
    ($($(#[$doc:meta])* $name:ident { $($(#[$fdoc:meta])* $field:ident : $ty:ty),* $(,)? })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        #[serde(rename_all = "PascalCase", default)]
        pub struct $name {
            $($(#[$fdoc])* pub $field: $ty,)*
        }
    )*};
}

entries! {
    /// Log entry that creates the bootstrap token, if bootstrapping is allowed.
    AclBootstrapEntry {
        /// The token.
        token: AclToken,
        /// Index of the previous bootstrap, to bootstrap again; 0 for the first time.
        reset_index: Index,
    }
    /// Log entry that stores tokens.
    AclTokenBatchSet {
        /// The tokens.
        tokens: Vec<AclToken>,
        /// Check-and-set: writes only tokens whose ModifyIndex matches the stored one.
        #[serde(rename = "CAS")]
        cas: bool,
        /// Allows dangling links, whose targets may be replicated later.
        allow_missing_links: bool,
        /// Rejects a token that grants nothing.
        prohibit_unprivileged: bool,
        /// Whether the tokens are replicated from the primary datacenter.
        from_replication: bool,
    }
    /// Log entry that deletes tokens.
    AclTokenBatchDelete {
        /// The accessor IDs.
        #[serde(rename = "TokenIDs")]
        token_ids: Vec<String>,
    }
    /// Log entry that stores policies.
    AclPolicyBatchSet {
        /// The policies.
        policies: Vec<AclPolicy>,
    }
    /// Log entry that deletes policies.
    AclPolicyBatchDelete {
        /// The policy IDs.
        #[serde(rename = "PolicyIDs")]
        policy_ids: Vec<String>,
    }
    /// Log entry that stores roles.
    AclRoleBatchSet {
        /// The roles.
        roles: Vec<AclRole>,
        /// Allows dangling links, whose targets may be replicated later.
        allow_missing_links: bool,
    }
    /// Log entry that deletes roles.
    AclRoleBatchDelete {
        /// The role IDs.
        #[serde(rename = "RoleIDs")]
        role_ids: Vec<String>,
    }
    /// Log entry that stores binding rules.
    AclBindingRuleBatchSet {
        /// The rules.
        binding_rules: Vec<BindingRule>,
    }
    /// Log entry that deletes binding rules.
    AclBindingRuleBatchDelete {
        /// The binding rule IDs.
        #[serde(rename = "BindingRuleIDs")]
        binding_rule_ids: Vec<String>,
    }
    /// Log entry that stores auth methods.
    AclAuthMethodBatchSet {
        /// The methods.
        auth_methods: Vec<AuthMethod>,
    }
    /// Log entry that deletes auth methods with their binding rules and tokens.
    AclAuthMethodBatchDelete {
        /// The auth methods' names.
        auth_method_names: Vec<String>,
    }
}
