//! ACL settings, resolved from the `acl` configuration block (`spec/acl-and-tls.md` 13).

use super::permissions::Base;
use super::tokens::Tokens;
use std::sync::Arc;
use std::time::Duration;
pub use tribune_config::DownPolicy;
use tribune_config::RuntimeConfig;

/// The `acl` block and related settings.
#[derive(Clone, Debug)]
pub struct AclSettings {
    /// Whether ACLs are enabled.
    pub enabled: bool,
    /// The local datacenter.
    pub datacenter: String,
    /// The datacenter that is authoritative for policies, roles and global tokens.
    pub primary_datacenter: String,
    /// Name of this agent.
    pub node_name: String,
    /// Applies when no rule matches.
    pub default_policy: Base,
    /// Applies when the servers are unreachable.
    pub down_policy: DownPolicy,
    /// Cache TTL for tokens resolved by another server.
    pub token_ttl: Duration,
    /// Cache TTL for policies.
    pub policy_ttl: Duration,
    /// Cache TTL for roles.
    pub role_ttl: Duration,
    /// Listing keys needs the level `list`.
    pub key_list: bool,
    /// Whether a secondary datacenter replicates global tokens.
    pub token_replication: bool,
    /// The agent's own tokens.
    pub tokens: Arc<Tokens>,
}

impl Default for AclSettings {
    /// ACLs are off.
    fn default() -> AclSettings {
        AclSettings {
            enabled: false,
            datacenter: String::new(),
            primary_datacenter: String::new(),
            node_name: String::new(),
            default_policy: Base::Allow,
            down_policy: DownPolicy::default(),
            token_ttl: Duration::from_secs(30),
            policy_ttl: Duration::from_secs(30),
            role_ttl: Duration::ZERO,
            key_list: false,
            token_replication: false,
            tokens: Arc::default(),
        }
    }
}

impl AclSettings {
    /// Builds the settings from a configuration. `tokens` are the current tokens, which may differ
    /// from the configured ones.
    pub fn of(config: &RuntimeConfig, tokens: Arc<Tokens>) -> AclSettings {
        let acl = &config.acl;
        AclSettings {
            enabled: acl.enabled,
            datacenter: config.datacenter.clone(),
            primary_datacenter: match config.primary_datacenter.as_str() {
                "" => config.datacenter.clone(),
                primary => primary.to_owned(),
            },
            node_name: config.node_name.clone(),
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

    /// Returns true if the local datacenter is the primary.
    pub fn is_primary(&self) -> bool {
        self.primary_datacenter.is_empty() || self.primary_datacenter == self.datacenter
    }
}
