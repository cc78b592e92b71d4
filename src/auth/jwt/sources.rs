//! Key sources for JWT verification: static keys, or a cached remote JWKS.

use super::super::fetch;
use super::JwtConfig;
use super::error::{ConfigError, JwksError, SignatureError};
use super::keys::{self, Key};
use super::token::Token;
use arc_swap::ArcSwap;
use lru::LruCache;
use parking_lot::Mutex;
use serde::Deserialize;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tribune_pacing::Backoff;

/// Default time for which a fetched JWKS is cached.
pub(super) const DEFAULT_CACHE_TTL: Duration = Duration::from_secs(300);

/// Minimum interval between fetches, so that unknown key IDs cannot force frequent requests.
const MIN_REFETCH_INTERVAL: Duration = Duration::from_secs(10);

/// Hard limits on the configured number of retries and of cached tokens, in that order.
const MAX_RETRIES_AND_CACHE_SIZE: (u32, usize) = (10, 100_000);

/// Exponential backoff policy for JWKS fetches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retries {
    /// Number of retries after the first attempt.
    pub attempts: u32,
    /// Delay before the first retry. It doubles after each one.
    pub initial_backoff: Duration,
    /// Upper bound for the delay.
    pub max_backoff: Duration,
}

impl Default for Retries {
    fn default() -> Retries {
        Retries { attempts: 0, initial_backoff: Duration::from_secs(1), max_backoff: Duration::from_secs(10) }
    }
}

/// A set of keys with a cache of the tokens they have verified.
#[derive(Default)]
pub(super) struct KeySet {
    keys: Vec<Key>,
    /// Digests of verified tokens, or `None` if caching is disabled.
    verified: Option<Mutex<LruCache<[u8; 32], ()>>>,
}

impl KeySet {
    pub(super) fn new(keys: Vec<Key>, cache_size: usize) -> KeySet {
        let capacity = NonZeroUsize::new(cache_size.min(MAX_RETRIES_AND_CACHE_SIZE.1));
        KeySet { keys, verified: capacity.map(|capacity| Mutex::new(LruCache::sparse(capacity))) }
    }

    /// Returns whether one of the keys signed the token. A token with a `kid` is not checked
    /// against keys with a different ID.
    pub(super) fn verifies_token(&self, token: &Token<'_>) -> bool {
        let matches_key_id = |key: &&Key| token.key_id.is_empty() || key.id.is_empty() || key.id == token.key_id;
        let verifies = |key: &Key| key.verifies(&token.algorithm, token.signed.as_bytes(), &token.signature);
        let check_signature = || self.keys.iter().filter(matches_key_id).any(verifies);
        let Some(verified) = &self.verified else { return check_signature() };
        let id = token.id();
        if verified.lock().promote(&id) {
            return true;
        }
        let is_valid = check_signature();
        if is_valid {
            verified.lock().put(id, ());
        }
        is_valid
    }
}

#[cfg(test)]
impl KeySet {
    /// Returns the number of cached tokens.
    pub(super) fn cached_tokens(&self) -> usize {
        self.verified.as_ref().map_or(0, |verified| verified.lock().len())
    }
}

/// The keys of a validator.
pub(super) enum Keys {
    /// Static keys from the configuration.
    Fixed(KeySet),
    /// Keys fetched from a URL.
    Remote(RemoteJwks),
}

/// A remote JWKS with its cache.
pub(super) struct RemoteJwks {
    http: reqwest::Client,
    url: String,
    /// Whether `url` is an OIDC provider whose discovery document gives the JWKS URL.
    discover: bool,
    /// How long a fetched JWKS is cached.
    cache_ttl: Duration,
    retries: Retries,
    /// Maximum number of cached tokens.
    cache_size: usize,
    cached: ArcSwap<CachedJwks>,
    /// Held during a fetch, so that only one is in flight.
    fetch_lock: tokio::sync::Mutex<()>,
}

/// The most recently fetched JWKS.
#[derive(Clone, Default)]
struct CachedJwks {
    keys: Arc<KeySet>,
    /// The issuer from the discovery document, if any.
    issuer: Option<String>,
    fetched_at: Option<Instant>,
    /// Time of the last fetch attempt, successful or not.
    attempted_at: Option<Instant>,
}

/// OIDC provider metadata (OpenID Connect Discovery, section 3).
#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
}

impl Discovery {
    /// Parses a discovery document and checks that its issuer matches `url`.
    fn parse(body: &[u8], url: &str) -> Result<Discovery, JwksError> {
        let discovery: Discovery = serde_json::from_slice(body).map_err(JwksError::Discovery)?;
        if discovery.issuer.trim_end_matches('/') != url.trim_end_matches('/') {
            return Err(JwksError::IssuerMismatch { expected: fetch::redact_url(url), found: discovery.issuer });
        }
        Ok(discovery)
    }
}

/// Fuzz target: parses a discovery document.
pub(super) fn fuzz(body: &[u8]) {
    let _ = Discovery::parse(body, "https://accounts.example.com");
}

impl Keys {
    /// Creates the key source that a configuration specifies.
    ///
    /// # Errors
    /// Returns an error if a key or CA certificate cannot be parsed.
    pub(super) fn from_config(config: &JwtConfig) -> Result<Keys, ConfigError> {
        let remote = |url: &str, ca: &str, key, discover| {
            let http = fetch::client(ca).map_err(|source| ConfigError::CaCert { key, source })?;
            Ok(Keys::Remote(RemoteJwks::new(http, url, discover, DEFAULT_CACHE_TTL, Retries::default(), 0)))
        };
        if !config.jwks_url.is_empty() {
            return remote(&config.jwks_url, &config.jwks_ca_cert, "JWKSCACert", false);
        }
        if !config.oidc_discovery_url.is_empty() {
            return remote(&config.oidc_discovery_url, &config.oidc_discovery_ca_cert, "OIDCDiscoveryCACert", true);
        }
        let keys = config.validation_pub_keys.iter().map(|pem| Key::from_pem(pem)).collect::<Result<_, _>>()?;
        Ok(Keys::Fixed(KeySet::new(keys, 0)))
    }

    /// Fetches a remote JWKS immediately. Does nothing for static keys.
    ///
    /// # Errors
    /// Returns an error if the JWKS cannot be fetched or parsed.
    pub(super) async fn refresh(&self) -> Result<(), JwksError> {
        match self {
            Keys::Fixed(_) => Ok(()),
            Keys::Remote(remote) => {
                let _guard = remote.fetch_lock.lock().await;
                remote.reload().await
            }
        }
    }

    /// Verifies the token's signature. Returns the issuer that OIDC discovery requires, if any.
    ///
    /// # Errors
    /// Returns an error if no key matches or the JWKS cannot be fetched.
    pub(super) async fn verify(&self, token: &Token<'_>) -> Result<Option<String>, SignatureError> {
        match self {
            Keys::Fixed(keys) => keys.verifies_token(token).then_some(None).ok_or(SignatureError::NoStaticKey),
            Keys::Remote(remote) => remote.verify(token).await,
        }
    }
}

impl RemoteJwks {
    /// Creates a source that has not been fetched yet and caches up to `cache_size` verified
    /// tokens.
    pub(super) fn new(
        http: reqwest::Client,
        url: &str,
        discover: bool,
        cache_ttl: Duration,
        retries: Retries,
        cache_size: usize,
    ) -> RemoteJwks {
        let (cached, fetch_lock) = (ArcSwap::default(), tokio::sync::Mutex::default());
        RemoteJwks { http, url: url.to_owned(), discover, cache_ttl, retries, cache_size, cached, fetch_lock }
    }

    async fn verify(&self, token: &Token<'_>) -> Result<Option<String>, SignatureError> {
        let is_older_than = |at: Option<Instant>, age: Duration| at.is_none_or(|at| at.elapsed() >= age);
        let is_due = |cached: &CachedJwks| {
            is_older_than(cached.fetched_at, self.cache_ttl) && is_older_than(cached.attempted_at, MIN_REFETCH_INTERVAL)
        };
        let is_verified = |cached: &CachedJwks| cached.keys.verifies_token(token);
        let cached = self.cached.load_full();
        if is_verified(&cached) && !is_due(&cached) {
            return Ok(cached.issuer.clone());
        }
        // Allow one fetch at a time. A caller whose token already verifies does not wait for it.
        let fetch_lock =
            if is_verified(&cached) { self.fetch_lock.try_lock().ok() } else { Some(self.fetch_lock.lock().await) };
        let mut reload_result = Ok(());
        if fetch_lock.is_some() {
            let cached = self.cached.load_full();
            if is_due(&cached) || !is_verified(&cached) && is_older_than(cached.attempted_at, MIN_REFETCH_INTERVAL) {
                reload_result = self.reload().await;
            }
        }
        // If the fetch failed, fall back to the stale keys.
        let cached = self.cached.load_full();
        match (is_verified(&cached), reload_result) {
            (true, _) => Ok(cached.issuer.clone()),
            (false, Err(error)) => Err(SignatureError::Jwks(error)),
            (false, Ok(())) => Err(SignatureError::NoRemoteKey),
        }
    }

    /// Fetches the JWKS and updates the cache. On failure, the cached keys remain.
    async fn reload(&self) -> Result<(), JwksError> {
        let attempted_at = Some(Instant::now());
        self.cached.store(Arc::new(CachedJwks { attempted_at, ..CachedJwks::clone(&self.cached.load()) }));
        let (keys, issuer) = self.fetch().await?;
        let keys = Arc::new(KeySet::new(keys, self.cache_size));
        self.cached.store(Arc::new(CachedJwks { keys, issuer, fetched_at: attempted_at, attempted_at }));
        Ok(())
    }

    /// Fetches the keys and the discovered issuer, retrying with exponential backoff.
    async fn fetch(&self) -> Result<(Vec<Key>, Option<String>), JwksError> {
        let Retries { initial_backoff, max_backoff, attempts } = self.retries;
        let mut backoff = Backoff::exponential(initial_backoff, max_backoff);
        let mut retries_left = attempts.min(MAX_RETRIES_AND_CACHE_SIZE.0);
        loop {
            match self.fetch_once().await {
                Err(_) if retries_left > 0 => backoff.wait().await,
                fetched => return fetched,
            }
            retries_left -= 1;
        }
    }

    async fn fetch_once(&self) -> Result<(Vec<Key>, Option<String>), JwksError> {
        let (url, issuer) = if self.discover { self.discover_jwks().await? } else { (self.url.clone(), None) };
        Ok((keys::parse_jwks(&self.get(&url).await?)?, issuer))
    }

    /// Returns the JWKS URL and issuer from the provider's discovery document.
    async fn discover_jwks(&self) -> Result<(String, Option<String>), JwksError> {
        let url = format!("{}/.well-known/openid-configuration", self.url.trim_end_matches('/'));
        let discovery = Discovery::parse(&self.get(&url).await?, &self.url)?;
        Ok((discovery.jwks_uri, Some(discovery.issuer)))
    }

    async fn get(&self, url: &str) -> Result<Vec<u8>, JwksError> {
        match fetch::send(self.http.get(url)).await? {
            (200, body) => Ok(body),
            (status, _) => Err(JwksError::Status { url: fetch::redact_url(url), status }),
        }
    }
}
