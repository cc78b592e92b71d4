//! ACL settings, resolved from the `acl` configuration block (`spec/acl-and-tls.md` 13).

use super::permissions::Base;
use super::tokens::Tokens;
use std::sync::Arc;
use std::time::Duration;

/// The decision when no ACL rule matches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DefaultPolicy {
    /// Allow everything except ACL management.
    #[default]
    Allow,
    /// Deny everything.
    Deny,
}

impl DefaultPolicy {
    /// The names used in configuration files.
    pub const NAMES: &[&str] = &["allow", "deny"];

    /// Parses a configuration value.
    pub fn parse(name: &str) -> Option<DefaultPolicy> {
        match name {
            "allow" => Some(DefaultPolicy::Allow),
            "deny" => Some(DefaultPolicy::Deny),
            _ => None,
        }
    }

    /// Returns the name used in configuration files.
    pub fn name(self) -> &'static str {
        match self {
            DefaultPolicy::Allow => "allow",
            DefaultPolicy::Deny => "deny",
        }
    }
}

/// The behavior when a token cannot be resolved because the servers are unreachable
/// (`spec/acl-and-tls.md` 5.4).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DownPolicy {
    /// Allow everything except ACL management.
    Allow,
    /// Deny everything.
    Deny,
    /// Use expired cache entries, or the default policy if there are none.
    #[default]
    ExtendCache,
    /// Like `extend-cache`, but refresh expired entries in the background instead of waiting.
    AsyncCache,
}

impl DownPolicy {
    /// The names used in configuration files.
    pub const NAMES: &[&str] = &["allow", "deny", "extend-cache", "async-cache"];

    /// Parses a configuration value.
    pub fn parse(name: &str) -> Option<DownPolicy> {
        match name {
            "allow" => Some(DownPolicy::Allow),
            "deny" => Some(DownPolicy::Deny),
            "extend-cache" => Some(DownPolicy::ExtendCache),
            "async-cache" => Some(DownPolicy::AsyncCache),
            _ => None,
        }
    }

    /// Returns the name used in configuration files.
    pub fn name(self) -> &'static str {
        match self {
            DownPolicy::Allow => "allow",
            DownPolicy::Deny => "deny",
            DownPolicy::ExtendCache => "extend-cache",
            DownPolicy::AsyncCache => "async-cache",
        }
    }
}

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
    /// Returns true if the local datacenter is the primary.
    pub fn is_primary(&self) -> bool {
        self.primary_datacenter.is_empty() || self.primary_datacenter == self.datacenter
    }
}
