//! ACL token resolution: maps secret IDs to authorizers (`spec/acl-and-tls.md` 5).
//!
//! A server that stores tokens resolves them from its state and caches the result until the
//! underlying rows change, so a known secret costs one map lookup. Other agents query the servers
//! and cache the responses for a TTL ([`RemoteResolver`]).

mod links;
mod local;
mod remote;
#[cfg(test)]
mod tests;

pub use remote::{AclClient, RemoteResolver};

use crate::Server;
use futures::FutureExt;
use futures::future::BoxFuture;
use local::LocalResolver;
use lru::LruCache;
use parking_lot::Mutex;
use std::hash::Hash;
use std::num::NonZeroUsize;
use std::sync::Arc;
use tokio::time::Instant;
use tribune_acl::{ANONYMOUS, AclSettings, Authorizer, Base, Compiler, Level, Permissions, Resource, Rule, Rules};
use tribune_messages::acl::{
    AclPolicyBatchGetRequest, AclPolicyBatchResponse, AclRoleBatchGetRequest, AclRoleBatchResponse, AclTokenGetRequest,
    AclTokenResponse,
};
use tribune_rpc::method::{AclPolicyResolve, AclRoleResolve, AclTokenRead};
use tribune_state::WatchSet;
use tribune_telemetry::metrics::Sample;
use tribune_types::acl::ANONYMOUS_SECRET;
use tribune_types::{Error, Result};

/// Time taken to resolve a token.
static RESOLVE: Sample = Sample::new("acl.ResolveToken");

/// Names of the root authorizers, which cannot be used as secrets.
const ROOTS: [&str; 3] = ["allow", "deny", "manage"];

/// Capacities of the ACL caches (`spec/acl-and-tls.md` 5.3).
#[derive(Clone, Copy, Debug)]
pub struct CacheSizes {
    identities: usize,
    policies: usize,
    parsed: usize,
    authorizers: usize,
    roles: usize,
}

impl CacheSizes {
    /// Cache sizes for a server.
    pub const SERVER: CacheSizes =
        CacheSizes { identities: 10240, policies: 512, parsed: 512, authorizers: 1024, roles: 512 };
    /// Cache sizes for a client agent.
    pub const CLIENT: CacheSizes =
        CacheSizes { identities: 1024, policies: 128, parsed: 128, authorizers: 256, roles: 128 };
}

/// The result of resolving a secret without a token lookup.
enum StaticResolution {
    /// The secret resolves to this authorizer.
    Decided(Authorizer),
    /// A token lookup is needed.
    Unknown,
}

/// Resolves the cases that need no token lookup: disabled ACLs and the agent recovery token.
struct StaticResolver {
    settings: AclSettings,
    /// The permissions of the recovery token.
    recovery: Authorizer,
}

impl StaticResolver {
    fn new(settings: AclSettings) -> StaticResolver {
        let recovery = recovery(&settings.node_name);
        StaticResolver { settings, recovery }
    }

    fn resolve(&self, secret: &str) -> Result<StaticResolution> {
        if !self.settings.enabled {
            return Ok(StaticResolution::Decided(Authorizer::manage()));
        }
        if ROOTS.contains(&secret) {
            return Err(Error::new("Cannot resolve root ACL"));
        }
        if self.settings.tokens.is_recovery(secret) {
            return Ok(StaticResolution::Decided(self.recovery.clone()));
        }
        Ok(StaticResolution::Unknown)
    }
}

/// Builds the authorizer of the agent recovery token: write on this agent and read on all nodes
/// (`spec/acl-and-tls.md` 2.3).
fn recovery(node: &str) -> Authorizer {
    let rule = |resource, prefix, label: &str, level| Rule {
        resource,
        prefix,
        label: label.to_owned(),
        level,
        intentions: None,
    };
    let rules = Rules::from_labelled(vec![
        rule(Resource::Agent, false, node, Level::Write),
        rule(Resource::Node, true, "", Level::Read),
    ]);
    let permissions = Permissions::merged(Base::Deny, [&rules]);
    Authorizer::new(&format!("agent-recovery:{node}"), Arc::new(permissions))
}

/// Maps an empty secret to the anonymous token's.
fn or_anonymous(secret: &str) -> &str {
    if secret.is_empty() { ANONYMOUS_SECRET } else { secret }
}

/// The resolver of a server.
pub(super) struct Resolver {
    static_resolver: StaticResolver,
    local: LocalResolver,
    remote: RemoteResolver,
}

impl Resolver {
    pub(super) fn new(settings: AclSettings) -> Resolver {
        let compiler = Arc::new(compiler(&settings, CacheSizes::SERVER));
        Resolver {
            local: LocalResolver::new(&settings, CacheSizes::SERVER, Arc::clone(&compiler)),
            remote: RemoteResolver::with_compiler(settings.clone(), CacheSizes::SERVER, compiler),
            static_resolver: StaticResolver::new(settings),
        }
    }
}

/// Creates a cache for up to `capacity` entries, and at least one.
fn lru_cache<K: Hash + Eq, V>(capacity: usize) -> Mutex<LruCache<K, V>> {
    Mutex::new(LruCache::sparse(NonZeroUsize::new(capacity).unwrap_or(NonZeroUsize::MIN)))
}

fn compiler(settings: &AclSettings, sizes: CacheSizes) -> Compiler {
    Compiler::new(settings.default_policy, sizes.parsed, sizes.authorizers)
}

impl Server {
    /// Returns the server's ACL settings.
    pub fn acl(&self) -> &AclSettings {
        &self.config().acl
    }

    /// Resolves a secret ID to its authorizer.
    ///
    /// # Errors
    /// Returns `ACL not found` for an unknown token, or another error from `spec/acl-and-tls.md`
    /// 2.2, 2.3 and 5.2.
    pub fn resolve<'a>(&'a self, secret: &'a str) -> BoxFuture<'a, Result<Authorizer>> {
        Box::pin(async move {
            match self.resolve_local(secret)? {
                Some(authorizer) => Ok(authorizer),
                // Boxed so that this rare path does not enlarge the future of every request.
                None => {
                    let primary = Primary(self.clone());
                    Box::pin(self.inner.resolver.remote.resolve(or_anonymous(secret), &primary)).await
                }
            }
        })
    }

    /// Resolves a secret locally. Returns `None` if another server must be queried.
    pub(super) fn resolve_local(&self, secret: &str) -> Result<Option<Authorizer>> {
        let resolver = &self.inner.resolver;
        if let StaticResolution::Decided(authorizer) = resolver.static_resolver.resolve(secret)? {
            return Ok(Some(authorizer));
        }
        let secret = or_anonymous(secret);
        let start = Instant::now();
        let found = resolver.local.resolve(self.store(), secret)?;
        if found.is_none() && !self.knows_all_tokens() {
            return Ok(None);
        }
        RESOLVE.since(start);
        found.map(Some).ok_or_else(|| self.unknown_token_error(secret))
    }

    /// Resolves a secret locally, and returns a watch that fires when its permissions may have
    /// changed.
    ///
    /// # Errors
    /// Returns the same errors as [`Server::resolve`].
    pub(super) fn resolve_watched(&self, secret: &str) -> Result<(Option<Authorizer>, WatchSet)> {
        let authorizer = self.resolve_local(secret)?;
        Ok((authorizer, self.inner.resolver.local.watches(or_anonymous(secret))))
    }

    /// Returns true if the local state has every token, because this is the primary datacenter or
    /// tokens have been replicated. Otherwise unknown secrets are resolved in the primary.
    fn knows_all_tokens(&self) -> bool {
        let replicated = || self.store().snapshot().acl_token_by_secret(&mut WatchSet::none(), ANONYMOUS_SECRET).0 > 0;
        self.acl().is_primary() || (self.has_tokens() && replicated())
    }

    /// Builds the error for an unknown secret.
    fn unknown_token_error(&self, secret: &str) -> Error {
        let needs_bootstrap = self.acl().is_primary() && self.store().snapshot().acl_bootstrap_index().is_none();
        if needs_bootstrap && secret != ANONYMOUS_SECRET {
            let what = "ACL system must be bootstrapped before making any requests that require authorization";
            return Error::acl_not_found(what);
        }
        Error::unknown_token()
    }
}

/// Fetches ACL objects from the primary datacenter.
struct Primary(Server);

impl AclClient for Primary {
    fn token(&self, args: AclTokenGetRequest) -> BoxFuture<'static, Result<AclTokenResponse>> {
        let (server, primary) = (self.0.clone(), self.0.acl().primary_datacenter.clone());
        async move {
            let args = AclTokenGetRequest { datacenter: primary.clone(), ..args };
            server.call_datacenter::<AclTokenRead>(primary, &args).await
        }
        .boxed()
    }

    fn policies(&self, args: AclPolicyBatchGetRequest) -> BoxFuture<'static, Result<AclPolicyBatchResponse>> {
        let (server, primary) = (self.0.clone(), self.0.acl().primary_datacenter.clone());
        async move {
            let args = AclPolicyBatchGetRequest { datacenter: primary.clone(), ..args };
            server.call_datacenter::<AclPolicyResolve>(primary, &args).await
        }
        .boxed()
    }

    fn roles(&self, args: AclRoleBatchGetRequest) -> BoxFuture<'static, Result<AclRoleBatchResponse>> {
        let (server, primary) = (self.0.clone(), self.0.acl().primary_datacenter.clone());
        async move {
            let args = AclRoleBatchGetRequest { datacenter: primary.clone(), ..args };
            server.call_datacenter::<AclRoleResolve>(primary, &args).await
        }
        .boxed()
    }
}

/// Compiles rule sources into the authorizer of a token.
fn authorizer(compiler: &Compiler, accessor: &str, texts: Vec<String>) -> Result<Authorizer> {
    let permissions = compiler.permissions(texts.iter().map(String::as_str))?;
    Ok(Authorizer::new(accessor, permissions))
}

/// Returns the anonymous token's authorizer for the time before the token exists. Only the default
/// policy applies.
fn anonymous(compiler: &Compiler) -> Result<Authorizer> {
    authorizer(compiler, ANONYMOUS, Vec::new())
}
