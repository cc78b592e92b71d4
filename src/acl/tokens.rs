//! The agent's token store (`spec/acl-and-tls.md` 12). Tokens can be updated at runtime.

use arc_swap::ArcSwap;
use std::sync::Arc;
use tribune_types::secret::hidden;

/// The tokens that an agent uses, as configured in the `acl.tokens` block.
#[derive(Clone, derive_more::Debug, Default, PartialEq)]
pub struct AclTokens {
    /// Secret ID of the initial management token, which the leader creates.
    #[debug("{}", hidden(initial_management))]
    pub initial_management: String,
    /// Token for the agent's internal operations.
    #[debug("{}", hidden(agent))]
    pub agent: String,
    /// Token that grants access to this agent's endpoints even when the servers are
    /// unreachable.
    #[debug("{}", hidden(agent_recovery))]
    pub agent_recovery: String,
    /// Token for requests that do not provide one.
    #[debug("{}", hidden(default))]
    pub default: String,
    /// Token for replication from the primary datacenter.
    #[debug("{}", hidden(replication))]
    pub replication: String,
    /// Token for registering the services and checks defined in configuration files.
    #[debug("{}", hidden(config_file_service_registration))]
    pub config_file_service_registration: String,
    /// Token for DNS queries. Defaults to `acl.tokens.default`.
    #[debug("{}", hidden(dns))]
    pub dns: String,
}

/// The purpose of an agent token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenUse {
    /// Requests without a token.
    Default,
    /// The agent's internal operations.
    Agent,
    /// Emergency access without servers.
    AgentRecovery,
    /// Replication from the primary datacenter.
    Replication,
    /// Registration of services and checks from configuration files.
    ConfigFile,
    /// DNS.
    Dns,
}

impl TokenUse {
    /// All purposes, in the order in which tokens are persisted.
    pub const ALL: [TokenUse; 6] = [
        TokenUse::Replication,
        TokenUse::AgentRecovery,
        TokenUse::Default,
        TokenUse::Agent,
        TokenUse::ConfigFile,
        TokenUse::Dns,
    ];

    /// Returns the name used in the configuration, on disk and in the API.
    pub fn name(self) -> &'static str {
        match self {
            TokenUse::Default => "default",
            TokenUse::Agent => "agent",
            TokenUse::AgentRecovery => "agent_recovery",
            TokenUse::Replication => "replication",
            TokenUse::ConfigFile => "config_file_service_registration",
            TokenUse::Dns => "dns",
        }
    }

    /// Parses a current or legacy API name.
    pub fn parse(name: &str) -> Option<TokenUse> {
        Some(match name {
            "default" | "acl_token" => TokenUse::Default,
            "agent" | "acl_agent_token" => TokenUse::Agent,
            "agent_recovery" | "agent_master" | "acl_agent_master_token" => TokenUse::AgentRecovery,
            "replication" | "acl_replication_token" => TokenUse::Replication,
            "config_file_service_registration" => TokenUse::ConfigFile,
            "dns" | "dns_token" => TokenUse::Dns,
            _ => return None,
        })
    }

    /// Returns the token for this purpose.
    pub fn token(self, tokens: &AclTokens) -> &String {
        match self {
            TokenUse::Default => &tokens.default,
            TokenUse::Agent => &tokens.agent,
            TokenUse::AgentRecovery => &tokens.agent_recovery,
            TokenUse::Replication => &tokens.replication,
            TokenUse::ConfigFile => &tokens.config_file_service_registration,
            TokenUse::Dns => &tokens.dns,
        }
    }

    /// Returns a mutable reference to the token for this purpose.
    pub fn token_mut(self, tokens: &mut AclTokens) -> &mut String {
        match self {
            TokenUse::Default => &mut tokens.default,
            TokenUse::Agent => &mut tokens.agent,
            TokenUse::AgentRecovery => &mut tokens.agent_recovery,
            TokenUse::Replication => &mut tokens.replication,
            TokenUse::ConfigFile => &mut tokens.config_file_service_registration,
            TokenUse::Dns => &mut tokens.dns,
        }
    }
}

/// The agent's current tokens, shared by all of its components.
#[derive(Debug, Default)]
pub struct Tokens {
    current: ArcSwap<AclTokens>,
}

impl Tokens {
    /// Creates a store with these initial tokens.
    pub fn new(tokens: AclTokens) -> Arc<Tokens> {
        Arc::new(Tokens { current: ArcSwap::from_pointee(tokens) })
    }

    /// Returns a snapshot of all tokens.
    pub fn get(&self) -> Arc<AclTokens> {
        self.current.load_full()
    }

    /// Replaces all tokens.
    pub fn replace(&self, tokens: AclTokens) {
        self.current.store(Arc::new(tokens));
    }

    /// Sets one token and returns whether it changed.
    pub fn set(&self, purpose: TokenUse, secret: &str) -> bool {
        let mut changed = false;
        self.current.rcu(|tokens| {
            let mut tokens = AclTokens::clone(tokens);
            let slot = purpose.token_mut(&mut tokens);
            changed = slot != secret;
            secret.clone_into(slot);
            tokens
        });
        changed
    }

    /// Returns the token for requests that carry none.
    pub fn default(&self) -> String {
        self.current.load().default.clone()
    }

    /// Returns the agent token, falling back to the default token.
    pub fn agent(&self) -> String {
        let tokens = self.current.load();
        if tokens.agent.is_empty() { tokens.default.clone() } else { tokens.agent.clone() }
    }

    /// Returns the DNS token, falling back to the default token.
    pub fn dns(&self) -> String {
        let tokens = self.current.load();
        if tokens.dns.is_empty() { tokens.default.clone() } else { tokens.dns.clone() }
    }

    /// Returns the replication token.
    pub fn replication(&self) -> String {
        self.current.load().replication.clone()
    }

    /// Checks in constant time whether `secret` is the agent recovery token.
    pub fn is_recovery(&self, secret: &str) -> bool {
        let tokens = self.current.load();
        !tokens.agent_recovery.is_empty() && same_secret(&tokens.agent_recovery, secret)
    }
}

/// Compares secrets in constant time. Only their lengths affect the timing.
pub fn same_secret(one: &str, other: &str) -> bool {
    use subtle::ConstantTimeEq;
    one.as_bytes().ct_eq(other.as_bytes()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_purpose_has_its_own_name_and_slot() {
        let tokens = Tokens::new(AclTokens::default());
        for purpose in TokenUse::ALL {
            assert_eq!(TokenUse::parse(purpose.name()), Some(purpose));
            assert!(tokens.set(purpose, purpose.name()) && !tokens.set(purpose, purpose.name()));
        }
        for purpose in TokenUse::ALL {
            assert_eq!(purpose.token(&tokens.get()), purpose.name());
        }
        for (old, purpose) in [
            ("acl_token", TokenUse::Default),
            ("acl_agent_token", TokenUse::Agent),
            ("agent_master", TokenUse::AgentRecovery),
            ("acl_agent_master_token", TokenUse::AgentRecovery),
            ("acl_replication_token", TokenUse::Replication),
            ("dns_token", TokenUse::Dns),
        ] {
            assert_eq!(TokenUse::parse(old), Some(purpose), "{old}");
        }
        assert_eq!(TokenUse::parse("nope"), None);
    }

    #[test]
    fn unset_tokens_fall_back_to_the_default() {
        let tokens = Tokens::new(AclTokens { default: "d".into(), ..AclTokens::default() });
        assert_eq!((tokens.agent(), tokens.dns(), tokens.replication()), ("d".into(), "d".into(), String::new()));
        tokens.set(TokenUse::Agent, "a");
        tokens.set(TokenUse::Dns, "n");
        assert_eq!((tokens.agent(), tokens.dns(), tokens.default()), ("a".into(), "n".into(), "d".into()));
    }

    #[test]
    fn empty_secret_is_never_the_recovery_token() {
        let tokens = Tokens::new(AclTokens::default());
        assert!(!tokens.is_recovery(""));
        tokens.set(TokenUse::AgentRecovery, "r");
        assert!(tokens.is_recovery("r") && !tokens.is_recovery("") && !tokens.is_recovery("rr"));
    }
}
