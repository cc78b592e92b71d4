//! Resolves tokens by querying servers, with TTL caching and the down policy (`spec/acl-and-tls.md`
//! 5.3, 5.4).

use super::{
    CacheSizes, RESOLVE, StaticResolution, StaticResolver, authorizer, compiler, links, lru_cache, or_anonymous,
};
use crate::SingleFlight;
use futures::FutureExt;
use futures::future::BoxFuture;
use lru::LruCache;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tribune_acl::{AclSettings, Authorizer, Base, Compiler, DownPolicy};
use tribune_codec::time::Timestamp;
use tribune_messages::acl::{
    AclPolicyBatchGetRequest, AclPolicyBatchResponse, AclRoleBatchGetRequest, AclRoleBatchResponse, AclTokenGetRequest,
    AclTokenResponse,
};
use tribune_telemetry::metrics::Counter;
use tribune_types::acl::{AclPolicy, AclRole, AclToken};
use tribune_types::{Error, ErrorKind, QueryOptions, Result};

static CACHE_HITS: Counter = Counter::new("acl.token.cache_hit");
static CACHE_MISSES: Counter = Counter::new("acl.token.cache_miss");

/// How long ACLs are treated as disabled after the servers report that they are.
const DISABLED_FOR: Duration = Duration::from_secs(30);

/// The RPC client that fetches ACL objects.
pub trait AclClient: Sync {
    /// Fetches a token by its secret ID.
    fn token(&self, args: AclTokenGetRequest) -> BoxFuture<'static, Result<AclTokenResponse>>;
    /// Fetches policies linked to the caller's token.
    fn policies(&self, args: AclPolicyBatchGetRequest) -> BoxFuture<'static, Result<AclPolicyBatchResponse>>;
    /// Fetches roles linked to the caller's token.
    fn roles(&self, args: AclRoleBatchGetRequest) -> BoxFuture<'static, Result<AclRoleBatchResponse>>;
}

/// A cached value and when it was fetched.
#[derive(Clone)]
struct Cached<T> {
    value: T,
    at: Instant,
}

impl<T> Cached<T> {
    fn now(value: T) -> Cached<T> {
        Cached { value, at: Instant::now() }
    }

    fn is_fresh(&self, ttl: Duration) -> bool {
        self.at.elapsed() < ttl
    }
}

/// A cached authorizer, valid until the first of its inputs expires.
struct CachedAuthorizer {
    authorizer: Authorizer,
    until: Instant,
    expires_at: Option<Timestamp>,
}

/// Why a token cannot be resolved.
#[derive(Clone)]
enum ResolveError {
    /// The token does not exist or is not valid here.
    NotFound(Error),
    /// The servers have ACLs disabled.
    Disabled,
    /// No server responded.
    Unavailable(Error),
}

impl ResolveError {
    fn from_rpc_error(error: Error) -> ResolveError {
        match error.kind {
            Some(ErrorKind::UnknownToken | ErrorKind::AclNotFound) => ResolveError::NotFound(Error::unknown_token()),
            Some(ErrorKind::AclDisabled) => ResolveError::Disabled,
            Some(ErrorKind::PermissionDenied) => ResolveError::NotFound(error),
            _ => ResolveError::Unavailable(error),
        }
    }
}

type Policies = Vec<Arc<AclPolicy>>;
type Roles = Vec<Arc<AclRole>>;

/// Resolves tokens through servers and caches tokens, policies and roles. Clones share the caches.
#[derive(Clone)]
pub struct RemoteResolver {
    inner: Arc<Inner>,
}

struct Inner {
    static_resolver: StaticResolver,
    compiler: Arc<Compiler>,
    authorizers: Mutex<LruCache<Box<str>, CachedAuthorizer>>,
    tokens: Mutex<LruCache<Box<str>, Cached<Arc<AclToken>>>>,
    policies: Mutex<LruCache<String, Cached<Arc<AclPolicy>>>>,
    roles: Mutex<LruCache<String, Cached<Arc<AclRole>>>>,
    disabled: Mutex<Option<Instant>>,
    shared_calls: SingleFlight,
}

impl RemoteResolver {
    /// Creates a resolver with these cache sizes.
    pub fn new(settings: AclSettings, sizes: CacheSizes) -> RemoteResolver {
        let compiler = Arc::new(compiler(&settings, sizes));
        RemoteResolver::with_compiler(settings, sizes, compiler)
    }

    pub(super) fn with_compiler(settings: AclSettings, sizes: CacheSizes, compiler: Arc<Compiler>) -> RemoteResolver {
        RemoteResolver {
            inner: Arc::new(Inner {
                static_resolver: StaticResolver::new(settings),
                compiler,
                authorizers: lru_cache(sizes.authorizers),
                tokens: lru_cache(sizes.identities),
                policies: lru_cache(sizes.policies),
                roles: lru_cache(sizes.roles),
                disabled: Mutex::new(None),
                shared_calls: SingleFlight::default(),
            }),
        }
    }

    fn settings(&self) -> &AclSettings {
        &self.inner.static_resolver.settings
    }

    /// Resolves a secret ID. If no server responds, the down policy applies.
    ///
    /// # Errors
    /// Returns `ACL not found` for an unknown token, or the error with which the servers reject it.
    pub async fn resolve(&self, secret: &str, client: &dyn AclClient) -> Result<Authorizer> {
        if let StaticResolution::Decided(authorizer) = self.inner.static_resolver.resolve(secret)? {
            return Ok(authorizer);
        }
        let _timer = RESOLVE.timer();
        let secret = or_anonymous(secret);
        if self.inner.disabled.lock().is_some_and(|since| since.elapsed() < DISABLED_FOR) {
            return Ok(Authorizer::manage());
        }
        if let Some(cached) = self.inner.authorizers.lock().get(secret)
            && Instant::now() < cached.until
            && cached.expires_at.is_none_or(|end| Timestamp::now() < end)
        {
            CACHE_HITS.add(1);
            return Ok(cached.authorizer.clone());
        }
        match self.lookup(secret, client).await {
            Ok(authorizer) => Ok(authorizer),
            Err(ResolveError::NotFound(error)) => {
                self.evict(secret);
                Err(error)
            }
            Err(ResolveError::Disabled) => {
                tracing::debug!(target: "agent.acl", retry_interval = "30s", "ACLs disabled on servers, will retry");
                *self.inner.disabled.lock() = Some(Instant::now());
                Ok(Authorizer::manage())
            }
            Err(ResolveError::Unavailable(error)) => {
                tracing::error!(target: "agent.acl", %error, "Error resolving token");
                Ok(self.down_policy_authorizer())
            }
        }
    }

    /// Returns the authorizer that the down policy gives an uncached token.
    fn down_policy_authorizer(&self) -> Authorizer {
        let base = match self.settings().down_policy {
            DownPolicy::Allow => Base::Allow,
            DownPolicy::Deny => Base::Deny,
            DownPolicy::ExtendCache | DownPolicy::AsyncCache => self.settings().default_policy,
        };
        Authorizer::from_base("", base)
    }

    /// Returns true if expired cache entries are used while the servers are unreachable.
    fn extends_cache(&self) -> bool {
        matches!(self.settings().down_policy, DownPolicy::ExtendCache | DownPolicy::AsyncCache)
    }

    /// Returns true if expired cache entries are used while they are refreshed in the background.
    fn refreshes_async(&self) -> bool {
        self.settings().down_policy == DownPolicy::AsyncCache
    }

    fn evict(&self, secret: &str) {
        self.inner.tokens.lock().pop(secret);
        self.inner.authorizers.lock().pop(secret);
    }

    async fn lookup(&self, secret: &str, client: &dyn AclClient) -> Result<Authorizer, ResolveError> {
        let (token, fetched_at) = self.token(secret, client).await?;
        if token.is_expired(Timestamp::now()) {
            return Err(ResolveError::NotFound(Error::unknown_token()));
        }
        let settings = self.settings();
        let mut until = fetched_at + settings.token_ttl;
        let role_ids: BTreeSet<&str> = token.roles.iter().map(|link| link.id.as_str()).collect();
        let (roles, oldest) = self.roles(secret, &role_ids, client).await?;
        if let Some(oldest) = oldest {
            until = until.min(oldest + settings.role_ttl);
        }
        let linked = token.policies.iter().chain(roles.iter().flat_map(|role| &role.policies));
        let policy_ids: BTreeSet<&str> = linked.map(|link| link.id.as_str()).collect();
        let (policies, oldest) = self.policies(secret, &policy_ids, client).await?;
        if let Some(oldest) = oldest {
            until = until.min(oldest + settings.policy_ttl);
        }
        let texts = links::rule_sources(&settings.datacenter, &token, &roles, policies.iter().map(|policy| &**policy));
        let authorizer = authorizer(&self.inner.compiler, &token.accessor_id, texts).map_err(ResolveError::NotFound)?;
        let expires_at = token.expiration_time.filter(|expires_at| !expires_at.is_zero());
        let cached = CachedAuthorizer { authorizer: authorizer.clone(), until, expires_at };
        self.inner.authorizers.lock().put(secret.into(), cached);
        Ok(authorizer)
    }

    /// Returns the token for a secret and when it was fetched.
    async fn token(&self, secret: &str, client: &dyn AclClient) -> Result<(Arc<AclToken>, Instant), ResolveError> {
        let cached = self.inner.tokens.lock().get(secret).cloned();
        if let Some(cached) = &cached
            && cached.is_fresh(self.settings().token_ttl)
        {
            CACHE_HITS.add(1);
            return Ok((Arc::clone(&cached.value), cached.at));
        }
        CACHE_MISSES.add(1);
        let fetch = self.fetch_token(secret, client);
        if let Some(cached) = cached.clone().filter(|_| self.refreshes_async()) {
            let (remote, secret) = (self.clone(), secret.to_owned());
            tokio::spawn(async move {
                if let Err(ResolveError::NotFound(_)) = fetch.await {
                    remote.evict(&secret);
                }
            });
            return Ok((cached.value, Instant::now()));
        }
        match (fetch.await, cached) {
            (Ok(token), _) => Ok((token, Instant::now())),
            (Err(ResolveError::Unavailable(error)), Some(cached)) if self.extends_cache() => {
                tracing::warn!(target: "agent.acl", %error, "failed to refresh ACL token, using the expired cache entry");
                let token = Arc::clone(&cached.value);
                self.inner.tokens.lock().put(secret.into(), Cached::now(cached.value));
                Ok((token, Instant::now()))
            }
            (Err(error), _) => Err(error),
        }
    }

    /// Fetches a token. Concurrent requests for the same one are coalesced.
    fn fetch_token(
        &self,
        secret: &str,
        client: &dyn AclClient,
    ) -> BoxFuture<'static, Result<Arc<AclToken>, ResolveError>> {
        let args = AclTokenGetRequest {
            datacenter: self.settings().datacenter.clone(),
            token_id: secret.to_owned(),
            token_id_type: "secret".to_owned(),
            query: options(secret),
            ..AclTokenGetRequest::default()
        };
        let request = client.token(args);
        let remote = self.clone();
        let key = ("acl token", secret.to_owned());
        async move {
            let shared_calls = remote.inner.shared_calls.clone();
            let response = shared_calls.share(key, |(_, secret)| {
                let (remote, secret) = (remote.clone(), secret.clone());
                async move { remote.cache_token(&secret, request.await) }.boxed()
            });
            response.await
        }
        .boxed()
    }

    fn cache_token(&self, secret: &str, response: Result<AclTokenResponse>) -> Result<Arc<AclToken>, ResolveError> {
        let response = response.map_err(ResolveError::from_rpc_error)?;
        let token = response.token.ok_or_else(|| ResolveError::NotFound(Error::unknown_token()))?;
        let elsewhere =
            !response.source_datacenter.is_empty() && response.source_datacenter != self.settings().datacenter;
        if token.local && elsewhere {
            let datacenter = &response.source_datacenter;
            let reason = format!("This is a local token in datacenter \"{datacenter}\"");
            return Err(ResolveError::NotFound(Error::denied(&reason)));
        }
        self.inner.tokens.lock().put(secret.into(), Cached::now(Arc::clone(&token)));
        Ok(token)
    }

    /// Returns the existing roles among `ids`, and when the oldest was fetched.
    async fn roles(
        &self,
        secret: &str,
        ids: &BTreeSet<&str>,
        client: &dyn AclClient,
    ) -> Result<(Roles, Option<Instant>), ResolveError> {
        let fetch = |role_ids: Vec<String>| {
            let datacenter = self.settings().datacenter.clone();
            let request = client.roles(AclRoleBatchGetRequest { datacenter, role_ids, query: options(secret) });
            async move { request.await.map(|response| response.roles) }.boxed()
        };
        self.linked(&self.inner.roles, self.settings().role_ttl, ids, |role: &AclRole| &role.id, fetch).await
    }

    /// Returns the existing policies among `ids`, and when the oldest was fetched.
    async fn policies(
        &self,
        secret: &str,
        ids: &BTreeSet<&str>,
        client: &dyn AclClient,
    ) -> Result<(Policies, Option<Instant>), ResolveError> {
        let fetch = |policy_ids: Vec<String>| {
            let datacenter = self.settings().datacenter.clone();
            let request = client.policies(AclPolicyBatchGetRequest { datacenter, policy_ids, query: options(secret) });
            async move { request.await.map(|response| response.policies) }.boxed()
        };
        self.linked(&self.inner.policies, self.settings().policy_ttl, ids, |policy: &AclPolicy| &policy.id, fetch).await
    }

    /// Returns linked objects from the cache, fetching those that are missing or expired.
    async fn linked<T: Send + Sync + 'static>(
        &self,
        cache: &Mutex<LruCache<String, Cached<Arc<T>>>>,
        ttl: Duration,
        ids: &BTreeSet<&str>,
        id: impl Fn(&T) -> &String,
        fetch: impl FnOnce(Vec<String>) -> BoxFuture<'static, Result<Vec<Arc<T>>>>,
    ) -> Result<(Vec<Arc<T>>, Option<Instant>), ResolveError> {
        let mut entries: Vec<Cached<Arc<T>>> = Vec::new();
        let (mut missing, mut expired) = (Vec::new(), Vec::new());
        {
            let mut cache = cache.lock();
            for id in ids {
                match cache.get(*id) {
                    Some(entry) if entry.is_fresh(ttl) => entries.push(entry.clone()),
                    cached => {
                        missing.push((*id).to_owned());
                        expired.extend(cached.cloned());
                    }
                }
            }
        }
        if !missing.is_empty() {
            let all_cached = missing.len() == expired.len();
            let requested = missing.len();
            match fetch(missing).await.map_err(ResolveError::from_rpc_error) {
                Ok(fetched) => {
                    let mut cache = cache.lock();
                    for response in fetched.into_iter().take(requested) {
                        let entry = Cached::now(response);
                        cache.put(id(&entry.value).clone(), entry.clone());
                        entries.push(entry);
                    }
                }
                Err(ResolveError::Unavailable(error)) if self.extends_cache() && all_cached => {
                    tracing::warn!(target: "agent.acl", %error, "failed to refresh ACL policies or roles, using expired cache entries");
                    entries.extend(expired.into_iter().map(|entry| Cached::now(entry.value)));
                    let mut cache = cache.lock();
                    for entry in &entries {
                        cache.put(id(&entry.value).clone(), entry.clone());
                    }
                }
                Err(error) => return Err(error),
            }
        }
        let oldest = entries.iter().map(|entry| entry.at).min();
        Ok((entries.into_iter().map(|entry| entry.value).collect(), oldest))
    }
}

/// Returns options for a stale query that is authorized by the token itself.
fn options(secret: &str) -> QueryOptions {
    QueryOptions { token: secret.to_owned(), allow_stale: true, ..QueryOptions::default() }
}
