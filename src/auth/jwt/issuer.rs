//! JWT verification for the service mesh. The caller evaluates the returned claims (`spec/mesh.md`
//! 2.12).

use super::super::fetch;
use super::claims::{Times, check_audience};
use super::error::{ClaimError, JwksError, TokenError};
use super::keys;
use super::sources::{DEFAULT_CACHE_TTL, KeySet, Keys, RemoteJwks, Retries};
use super::token::Token;
use serde_json::{Map, Value};
use std::time::Duration;

/// The source of an issuer's JWKS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeySource {
    /// An inline JWKS in JSON.
    Inline(Vec<u8>),
    /// A remote JWKS.
    Url {
        /// The JWKS URL.
        url: String,
        /// PEM CA certificates for the server. If empty, the system roots are used.
        ca: String,
        /// Connect timeout. Zero selects the default.
        connect: Duration,
        /// Request timeout. Zero selects the default.
        timeout: Duration,
        /// How long fetched keys are cached. Zero selects the default.
        cache_ttl: Duration,
        /// Retry policy for failed fetches.
        retries: Retries,
    },
}

/// A trusted JWT issuer.
pub struct Issuer {
    keys: Keys,
    name: String,
    audiences: Vec<String>,
    skew: i64,
}

impl Issuer {
    /// Creates an issuer. Tokens must have `name` as `iss` and one of `audiences`; either check is
    /// skipped if empty. `skew` is the clock skew tolerance. Up to `cache_size` verified tokens
    /// skip signature verification until the keys change.
    ///
    /// # Errors
    /// Returns an error if the keys cannot be parsed or none is supported.
    pub fn new(
        keys: &KeySource,
        name: &str,
        audiences: &[String],
        skew: Duration,
        cache_size: usize,
    ) -> Result<Issuer, JwksError> {
        let keys = match keys {
            KeySource::Inline(text) => match keys::parse_jwks(text)? {
                keys if keys.is_empty() => return Err(JwksError::NoUsableKey),
                keys => Keys::Fixed(KeySet::new(keys, cache_size)),
            },
            KeySource::Url { url, ca, connect, timeout, cache_ttl, retries } => {
                let or_default =
                    |configured: Duration, default: Duration| if configured.is_zero() { default } else { configured };
                let timeout = or_default(*timeout, fetch::REQUEST_TIMEOUT);
                let http = fetch::client_with_timeouts(ca, or_default(*connect, timeout), timeout)?;
                Keys::Remote(RemoteJwks::new(
                    http,
                    url,
                    false,
                    or_default(*cache_ttl, DEFAULT_CACHE_TTL),
                    *retries,
                    cache_size,
                ))
            }
        };
        let skew = i64::try_from(skew.as_secs()).unwrap_or(i64::MAX / 4);
        Ok(Issuer { keys, name: name.to_owned(), audiences: audiences.to_vec(), skew })
    }

    /// Prefetches remote keys.
    ///
    /// # Errors
    /// Returns an error if the JWKS cannot be fetched or parsed.
    pub async fn refresh(&self) -> Result<(), JwksError> {
        self.keys.refresh().await
    }

    /// Verifies a token and returns its claims.
    ///
    /// # Errors
    /// Returns an error if the token is malformed, or its issuer, signature, times or audience are
    /// invalid.
    pub async fn claims(&self, token: &str) -> Result<Map<String, Value>, TokenError> {
        self.claims_at(token, chrono::Utc::now().timestamp()).await
    }

    pub(super) async fn claims_at(&self, token: &str, now: i64) -> Result<Map<String, Value>, TokenError> {
        let token = Token::parse(token)?;
        let token_issuer = token.claims.get("iss").and_then(Value::as_str).unwrap_or_default();
        // Check the issuer first, so that another issuer's token does not trigger a JWKS fetch.
        if !self.name.is_empty() && self.name != token_issuer {
            return Err(ClaimError::Issuer(token_issuer.to_owned()).into());
        }
        self.keys.verify(&token).await?;
        Times::from_claims(&token.claims)?.check_present(self.skew, now)?;
        check_audience(&token.claims, &self.audiences)?;
        Ok(token.claims)
    }
}
