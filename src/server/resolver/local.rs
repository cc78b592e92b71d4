//! Resolves tokens from this server's state store.

use super::{CacheSizes, anonymous, authorizer, links, lru_cache};
use lru::LruCache;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use tribune_acl::{AclSettings, Authorizer, Base, Compiler, same_secret};
use tribune_codec::time::Timestamp;
use tribune_state::{Snapshot, Store, WatchSet};
use tribune_types::Result;
use tribune_types::acl::{ANONYMOUS_SECRET, AclPolicy, AclRole, AclToken, SERVER_MANAGEMENT};

/// Number of independently locked shards; a power of two.
const SHARDS: usize = 16;

/// A cached token resolution.
struct CachedToken {
    authorizer: Authorizer,
    /// When the token expires.
    expires_at: Option<Timestamp>,
    /// Watches on the rows that the authorizer was built from.
    watch: WatchSet,
}

/// Caches authorizers by secret ID until the underlying rows change.
pub(super) struct LocalResolver {
    datacenter: String,
    primary: bool,
    compiler: Arc<Compiler>,
    hasher: RandomState,
    shards: [Mutex<LruCache<Box<str>, CachedToken>>; SHARDS],
}

impl LocalResolver {
    pub(super) fn new(settings: &AclSettings, sizes: CacheSizes, compiler: Arc<Compiler>) -> LocalResolver {
        LocalResolver {
            datacenter: settings.datacenter.clone(),
            primary: settings.is_primary(),
            compiler,
            hasher: RandomState::new(),
            shards: std::array::from_fn(|_| lru_cache(sizes.identities / SHARDS)),
        }
    }

    fn shard(&self, secret: &str) -> &Mutex<LruCache<Box<str>, CachedToken>> {
        &self.shards[self.hasher.hash_one(secret) as usize % SHARDS]
    }

    /// Resolves a secret ID. Returns `None` if the state store has no such token.
    ///
    /// # Errors
    /// Returns an error if the rules of a policy cannot be parsed.
    pub(super) fn resolve(&self, store: &Store, secret: &str) -> Result<Option<Authorizer>> {
        let shard = self.shard(secret);
        if let Some(cached) = shard.lock().get(secret)
            && cached.expires_at.is_none_or(|end| Timestamp::now() < end)
            && cached.watch.is_current()
        {
            return Ok(Some(cached.authorizer.clone()));
        }
        let (result, watch) = store.read(|state, watch| self.lookup(state, watch, secret));
        let Some((authorizer, expires_at)) = result? else {
            shard.lock().pop(secret);
            return Ok(None);
        };
        shard.lock().put(secret.into(), CachedToken { authorizer: authorizer.clone(), expires_at, watch });
        Ok(Some(authorizer))
    }

    /// Returns the watches from the last resolution of `secret`, or an empty set if it is not
    /// cached.
    pub(super) fn watches(&self, secret: &str) -> WatchSet {
        self.shard(secret).lock().get(secret).map_or_else(WatchSet::none, |cached| cached.watch.clone())
    }

    fn lookup(
        &self,
        state: &Snapshot,
        watch: &mut WatchSet,
        secret: &str,
    ) -> Result<Option<(Authorizer, Option<Timestamp>)>> {
        // The server management token is a random UUID that each new leader regenerates. Compare it
        // in constant time.
        if let Some(entry) = state.system_metadata_watched(watch, SERVER_MANAGEMENT)
            && !entry.value.is_empty()
            && same_secret(&entry.value, secret)
        {
            return Ok(Some((Authorizer::from_base(SERVER_MANAGEMENT, Base::Manage), None)));
        }
        let (_, token) = state.acl_token_by_secret(watch, secret);
        let Some(token) = token.filter(|token| !token.is_expired(Timestamp::now())) else {
            let is_uninitialized = secret == ANONYMOUS_SECRET && self.primary;
            return if is_uninitialized {
                anonymous(&self.compiler).map(|found| Some((found, None)))
            } else {
                Ok(None)
            };
        };
        let authorizer = self.authorizer(state, watch, &token)?;
        Ok(Some((authorizer, token.expiration_time.filter(|end| !end.is_zero()))))
    }

    fn authorizer(&self, state: &Snapshot, watch: &mut WatchSet, token: &AclToken) -> Result<Authorizer> {
        let roles: Vec<Arc<AclRole>> =
            token.roles.iter().filter_map(|link| state.acl_role(watch, &link.id).1).collect();
        let links = token.policies.iter().chain(roles.iter().flat_map(|role| &role.policies));
        let mut policies: BTreeMap<&str, Arc<AclPolicy>> = BTreeMap::new();
        for link in links {
            if let Some(policy) = state.acl_policy(watch, &link.id).1 {
                policies.insert(&link.id, policy);
            }
        }
        let texts = links::rule_sources(&self.datacenter, token, &roles, policies.values().map(|policy| &**policy));
        authorizer(&self.compiler, &token.accessor_id, texts)
    }
}
