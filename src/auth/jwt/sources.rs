//! Key sources for JWT verification: static keys, or a cached remote JWKS.

use super::super::fetch;
use super::JwtConfig;
use super::keys::{self, Key};
use super::token::Token;
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use serde::Deserialize;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Default time for which a fetched JWKS is cached.
pub(super) const FRESH: Duration = Duration::from_secs(300);

/// Minimum interval between fetches, so that unknown key IDs cannot force frequent requests.
const AGAIN: Duration = Duration::from_secs(10);

/// Hard limits on the configured number of retries and of cached tokens, in that order.
const MOST: (u32, usize) = (10, 100_000);

/// Exponential backoff policy for JWKS fetches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retries {
    /// Number of retries after the first attempt.
    pub attempts: u32,
    /// Delay before the first retry. It doubles after each one.
    pub pause: Duration,
    /// Upper bound for the delay.
    pub longest: Duration,
}

impl Default for Retries {
    fn default() -> Retries {
        Retries { attempts: 0, pause: Duration::from_secs(1), longest: Duration::from_secs(10) }
    }
}

/// A set of keys with a cache of the tokens they have verified.
#[derive(Default)]
pub(super) struct KeySet {
    keys: Vec<Key>,
    good: Mutex<HashSet<[u8; 32]>>,
    /// Maximum number of cached tokens.
    most: usize,
}

impl KeySet {
    pub(super) fn new(keys: Vec<Key>, most: usize) -> KeySet {
        KeySet { keys, good: Mutex::default(), most: most.min(MOST.1) }
    }

    /// Returns whether one of the keys signed the token. A token with a `kid` is not checked
    /// against keys with a different ID.
    pub(super) fn signed(&self, token: &Token<'_>) -> bool {
        let named = |key: &&Key| token.key_id.is_empty() || key.id.is_empty() || key.id == token.key_id;
        let verifies = |key: &Key| key.verifies(&token.algorithm, token.signed.as_bytes(), &token.signature);
        let signed = || self.keys.iter().filter(named).any(verifies);
        if self.most == 0 {
            return signed();
        }
        let id = token.id();
        if self.good.lock().contains(&id) {
            return true;
        }
        let is_good = signed();
        if is_good {
            let mut good = self.good.lock();
            if good.len() >= self.most
                && let Some(any) = good.iter().next().copied()
            {
                good.remove(&any);
            }
            good.insert(id);
        }
        is_good
    }
}

#[cfg(test)]
impl KeySet {
    /// Returns the number of cached tokens.
    pub(super) fn remembered(&self) -> usize {
        self.good.lock().len()
    }
}

/// The keys of a validator.
pub(super) enum Keys {
    /// Static keys from the configuration.
    Fixed(KeySet),
    /// Keys fetched from a URL.
    Remote(Remote),
}

/// A remote JWKS with its cache.
pub(super) struct Remote {
    http: reqwest::Client,
    url: String,
    /// Whether `url` is an OIDC provider whose discovery document gives the JWKS URL.
    discover: bool,
    /// How long a fetched JWKS is cached.
    fresh: Duration,
    retries: Retries,
    /// Maximum number of cached tokens.
    most: usize,
    kept: ArcSwap<Kept>,
    /// Held during a fetch, so that only one is in flight.
    turn: tokio::sync::Mutex<()>,
}

/// The most recently fetched JWKS.
#[derive(Clone, Default)]
struct Kept {
    keys: Arc<KeySet>,
    /// The issuer from the discovery document, if any.
    issuer: Option<String>,
    read: Option<Instant>,
    /// Time of the last fetch attempt, successful or not.
    tried: Option<Instant>,
}

/// OIDC provider metadata (OpenID Connect Discovery, section 3).
#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
}

impl Discovery {
    /// Parses a discovery document and checks that its issuer matches `url`.
    fn parse(body: &[u8], url: &str) -> Result<Discovery, String> {
        let found: Discovery =
            serde_json::from_slice(body).map_err(|error| format!("failed to decode provider discovery: {error}"))?;
        if found.issuer.trim_end_matches('/') != url.trim_end_matches('/') {
            return Err(format!(
                "issuer did not match the issuer returned by provider, expected {url:?} got {:?}",
                found.issuer
            ));
        }
        Ok(found)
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
    pub(super) fn of(config: &JwtConfig) -> Result<Keys, String> {
        let remote = |url: &str, ca: &str, name: &str, discover| {
            let http = fetch::client(ca).map_err(|why| format!("'{name}' could not be parsed: {why}"))?;
            Ok(Keys::Remote(Remote::new(http, url, discover, FRESH, Retries::default(), 0)))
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
    pub(super) async fn refresh(&self) -> Result<(), String> {
        match self {
            Keys::Fixed(_) => Ok(()),
            Keys::Remote(remote) => {
                let _turn = remote.turn.lock().await;
                remote.read().await
            }
        }
    }

    /// Verifies the token's signature. Returns the issuer that OIDC discovery requires, if any.
    ///
    /// # Errors
    /// Returns an error if no key matches or the JWKS cannot be fetched.
    pub(super) async fn verify(&self, token: &Token<'_>) -> Result<Option<String>, String> {
        match self {
            Keys::Fixed(keys) => keys
                .signed(token)
                .then_some(None)
                .ok_or_else(|| "no known key successfully validated the token signature".to_owned()),
            Keys::Remote(remote) => remote.verify(token).await,
        }
    }
}

impl Remote {
    /// Creates a source that has not been fetched yet and caches up to `cache_size` verified
    /// tokens.
    pub(super) fn new(
        http: reqwest::Client,
        url: &str,
        discover: bool,
        fresh: Duration,
        retries: Retries,
        most: usize,
    ) -> Remote {
        let (kept, turn) = (ArcSwap::default(), tokio::sync::Mutex::default());
        Remote { http, url: url.to_owned(), discover, fresh, retries, most, kept, turn }
    }

    async fn verify(&self, token: &Token<'_>) -> Result<Option<String>, String> {
        let old = |at: Option<Instant>, age: Duration| at.is_none_or(|at| at.elapsed() >= age);
        let is_due = |kept: &Kept| old(kept.read, self.fresh) && old(kept.tried, AGAIN);
        let knows = |kept: &Kept| kept.keys.signed(token);
        let kept = self.kept.load_full();
        if knows(&kept) && !is_due(&kept) {
            return Ok(kept.issuer.clone());
        }
        // Allow one fetch at a time. A caller whose token already verifies does not wait for it.
        let turn = if knows(&kept) { self.turn.try_lock().ok() } else { Some(self.turn.lock().await) };
        let mut read = Ok(());
        if turn.is_some() {
            let kept = self.kept.load_full();
            if is_due(&kept) || !knows(&kept) && old(kept.tried, AGAIN) {
                read = self.read().await;
            }
        }
        // If the fetch failed, fall back to the stale keys.
        let kept = self.kept.load_full();
        match (knows(&kept), read) {
            (true, _) => Ok(kept.issuer.clone()),
            (false, Err(why)) => Err(format!("fetching keys: {why}")),
            (false, Ok(())) => Err("failed to verify id token signature".to_owned()),
        }
    }

    /// Fetches the JWKS and updates the cache. On failure, the cached keys remain.
    async fn read(&self) -> Result<(), String> {
        let tried = Some(Instant::now());
        self.kept.store(Arc::new(Kept { tried, ..Kept::clone(&self.kept.load()) }));
        let (keys, issuer) = self.fetch().await?;
        let keys = Arc::new(KeySet::new(keys, self.most));
        self.kept.store(Arc::new(Kept { keys, issuer, read: tried, tried }));
        Ok(())
    }

    /// Fetches the keys and the discovered issuer, retrying with exponential backoff.
    async fn fetch(&self) -> Result<(Vec<Key>, Option<String>), String> {
        let Retries { mut pause, longest, attempts } = self.retries;
        let mut left = attempts.min(MOST.0);
        loop {
            match self.fetch_once().await {
                Err(_) if left > 0 => sleep(pause.min(longest)).await,
                fetched => return fetched,
            }
            (left, pause) = (left - 1, pause.saturating_mul(2));
        }
    }

    async fn fetch_once(&self) -> Result<(Vec<Key>, Option<String>), String> {
        let (url, issuer) = if self.discover { self.discovered().await? } else { (self.url.clone(), None) };
        Ok((keys::from_set(&self.get(&url).await?)?, issuer))
    }

    /// Returns the JWKS URL and issuer from the provider's discovery document.
    async fn discovered(&self) -> Result<(String, Option<String>), String> {
        let url = format!("{}/.well-known/openid-configuration", self.url.trim_end_matches('/'));
        let found = Discovery::parse(&self.get(&url).await?, &self.url)?;
        Ok((found.jwks_uri, Some(found.issuer)))
    }

    async fn get(&self, url: &str) -> Result<Vec<u8>, String> {
        match fetch::send(self.http.get(url)).await? {
            (200, body) => Ok(body),
            (status, _) => Err(format!("GET {url}: unexpected status {status}")),
        }
    }
}
