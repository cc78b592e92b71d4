//! The `acl` block (`spec/agent-config.md` 3.2).

use super::deprecated;
use crate::setting::{enum_setting, settings};
use tribune_types::GoDuration;
use tribune_types::secret::hidden;

enum_setting! {
    /// The decision when no ACL rule matches.
    DefaultPolicy by eq {
        /// Allow everything except ACL management.
        #[default]
        Allow = "allow",
        /// Deny everything.
        Deny = "deny",
    }
}

enum_setting! {
    /// The behavior when a token cannot be resolved because the servers are unreachable
    /// (`spec/acl-and-tls.md` 5.4).
    DownPolicy by eq {
        /// Allow everything except ACL management.
        Allow = "allow",
        /// Deny everything.
        Deny = "deny",
        /// Use expired cache entries, or the default policy if there are none.
        #[default]
        ExtendCache = "extend-cache",
        /// Like `extend-cache`, but refresh expired entries in the background instead of waiting.
        AsyncCache = "async-cache",
    }
}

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

settings! {
    /// The `acl.tokens` block.
    AclTokens {
        /// Secret ID of the initial management token, which the leader creates.
        #[debug("{}", hidden(initial_management))]
        initial_management: String, Restart;
        /// Token for the agent's internal operations.
        #[debug("{}", hidden(agent))]
        agent: String, Reload;
        /// Token that grants access to this agent's endpoints even when the servers are
        /// unreachable.
        #[debug("{}", hidden(agent_recovery))]
        agent_recovery: String, Reload;
        /// Token for requests that do not provide one.
        #[debug("{}", hidden(default))]
        default: String, Reload;
        /// Token for replication from the primary datacenter.
        #[debug("{}", hidden(replication))]
        replication: String, Reload;
        /// Token for registering the services and checks defined in configuration files.
        #[debug("{}", hidden(config_file_service_registration))]
        config_file_service_registration: String, Reload;
        /// Token for DNS queries. Defaults to `acl.tokens.default`.
        #[debug("{}", hidden(dns))]
        dns: String, Reload;
    }
    with deprecated::TOKENS
}
