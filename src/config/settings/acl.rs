//! The `acl` block (`spec/agent-config.md` 3.2).

use super::deprecated;
use crate::RuntimeConfig;
use crate::reader::Reader;
use crate::setting::{Key, Note, Setting, ValueType, join, rows, settings};
use std::sync::Arc;
use tribune_acl::{AclSettings, AclTokens, DefaultPolicy, DownPolicy, Tokens};
use tribune_types::GoDuration;

settings! {
    /// The `acl` block.
    AclConfig {
        /// Enable ACLs.
        enabled: bool, Restart, "ACLsEnabled";
        /// The decision when no ACL rule matches.
        default_policy: DefaultPolicy = "allow", Restart, "ACLDefaultPolicy";
        /// The behavior when a token cannot be resolved because the servers are unreachable.
        down_policy: DownPolicy = "extend-cache", Restart, "ACLDownPolicy";
        /// How long policies fetched from a server are cached.
        policy_ttl: GoDuration = "30s", Restart, "ACLPolicyTTL";
        /// How long tokens fetched from a server are cached.
        token_ttl: GoDuration = "30s", Restart;
        /// How long roles fetched from a server are cached.
        role_ttl: GoDuration = "0s", Restart, "ACLRoleTTL";
        /// Require the `list` permission to list keys.
        enable_key_list_policy: bool, Restart, "ACLEnableKeyListPolicy";
        /// Persist agent tokens set through the API to disk.
        enable_token_persistence: bool, Restart, "ACLEnableTokenPersistence";
        /// Replicate global tokens to this secondary datacenter.
        enable_token_replication: bool, Restart;
        /// Tokens that the agent uses.
        tokens: AclTokens, Block;
    }
    with deprecated::ACL
}

impl Setting for DefaultPolicy {
    const KIND: ValueType = ValueType::Enum(DefaultPolicy::NAMES);

    fn read(r: &Reader<'_>, path: &str) -> Self {
        DefaultPolicy::parse(&r.string(path)).unwrap_or_default()
    }
}

impl Setting for DownPolicy {
    const KIND: ValueType = ValueType::Enum(DownPolicy::NAMES);

    fn read(r: &Reader<'_>, path: &str) -> Self {
        DownPolicy::parse(&r.string(path)).unwrap_or_default()
    }
}

/// The keys of the `acl.tokens` block.
const TOKENS: &[Key] = rows! {
    /// Secret ID of the initial management token, which the leader creates.
    "initial_management": Text, Restart;
    /// Token for the agent's internal operations.
    "agent": Text, Reload;
    /// Token that grants access to this agent's endpoints even when the servers are
    /// unreachable.
    "agent_recovery": Text, Reload;
    /// Token for requests that do not provide one.
    "default": Text, Reload;
    /// Token for replication from the primary datacenter.
    "replication": Text, Reload;
    /// Token for registering the services and checks defined in configuration files.
    "config_file_service_registration": Text, Reload;
    /// Token for DNS queries. Defaults to `acl.tokens.default`.
    "dns": Text, Reload;
};

impl Setting for AclTokens {
    const KIND: ValueType = ValueType::Object(&[
        Key::new("", ValueType::Part(TOKENS), Note::Plain),
        Key::new("", ValueType::Part(deprecated::TOKENS), Note::Plain),
    ]);

    fn read(r: &Reader<'_>, path: &str) -> Self {
        let token = |name| r.string(&join(path, name));
        AclTokens {
            initial_management: token("initial_management"),
            agent: token("agent"),
            agent_recovery: token("agent_recovery"),
            default: token("default"),
            replication: token("replication"),
            config_file_service_registration: token("config_file_service_registration"),
            dns: token("dns"),
        }
    }
}

impl RuntimeConfig {
    /// Builds the ACL settings. `tokens` are the current tokens, which may differ
    /// from the configured ones.
    pub fn acl_settings(&self, tokens: Arc<Tokens>) -> AclSettings {
        let acl = &self.acl;
        AclSettings {
            enabled: acl.enabled,
            datacenter: self.datacenter.clone(),
            primary_datacenter: match self.primary_datacenter.as_str() {
                "" => self.datacenter.clone(),
                primary => primary.to_owned(),
            },
            node_name: self.node_name.clone(),
            default_policy: acl.default_policy.into(),
            down_policy: acl.down_policy,
            token_ttl: acl.token_ttl.to_std(),
            policy_ttl: acl.policy_ttl.to_std(),
            role_ttl: acl.role_ttl.to_std(),
            key_list: acl.enable_key_list_policy,
            token_replication: acl.enable_token_replication,
            tokens,
        }
    }
}
