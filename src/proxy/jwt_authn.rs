//! JWT authentication for inbound requests. Verified claims are passed to the intention rules
//! (`spec/mesh.md` 2.12).

use crate::file::{self, FileError};
use crate::http::heads::remove_with_aliases;
use crate::matching::parameter;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::header::{AUTHORIZATION, COOKIE, HeaderMap, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use parking_lot::Mutex;
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tribune_auth::jwt::{Issuer, JwksError, KeySource, Retries, TokenError};
use tribune_mesh::entries::JwtProvider;
use tribune_mesh::entries::certificates::{KeyRetries, KeySet, RemoteKeys, TokenLocation};
use tribune_mesh::entries::intentions::{Claim, JwtRequirement};
use tribune_mesh::proxy_state::{Rules, Verdict};
use tribune_mesh::shape::Nanos;
use tribune_telemetry::limits;

/// Maximum size of a token.
const MAX_TOKEN_BYTES: usize = 16 << 10;

/// Maximum number of tokens in a request that are verified per provider.
const MAX_TOKENS: usize = 8;

/// The `Authorization` prefix and the query parameter used when a provider has no locations.
const DEFAULT_LOCATIONS: (&str, &str) = ("Bearer ", "access_token");

/// Why a provider's keys are unavailable.
#[derive(Debug, thiserror::Error)]
enum ProviderError {
    /// The provider has neither a local nor a remote JWKS.
    #[error("no JWKS is configured")]
    NoJwks,
    /// The JWKS file or the CA file could not be read.
    #[error(transparent)]
    File(#[from] FileError),
    /// The inline JWKS cannot be decoded.
    #[error("the JWKS is not valid base64: {0}")]
    Base64(#[from] base64::DecodeError),
    /// The environment variable that holds the CA certificates could not be read.
    #[error("{name}: {source}")]
    Environment {
        name: String,
        /// The cause.
        source: std::env::VarError,
    },
    /// The CA certificates are not UTF-8.
    #[error("the CA certificates of the JWKS server are not valid PEM")]
    CaEncoding,
    /// The keys or the CA certificates are invalid.
    #[error(transparent)]
    Jwks(#[from] JwksError),
}

/// Why a request has no valid token for a provider.
#[derive(Debug, thiserror::Error)]
pub enum JwtError {
    /// The provider's keys are unavailable.
    #[error("no keys are available to verify it")]
    NoKeys,
    /// None of the provider's locations holds a token.
    #[error("the request has no token")]
    NoToken,
    /// The last token exceeds the size limit.
    #[error("the token is longer than {MAX_TOKEN_BYTES} bytes")]
    TooLong,
    /// The last token failed verification.
    #[error(transparent)]
    Invalid(TokenError),
}

/// A JWT provider with its keys.
pub struct Provider {
    config: Arc<JwtProvider>,
    issuer: Result<Issuer, ProviderError>,
}

/// The providers in use by any listener. Sharing them keeps fetched keys across rule changes.
#[derive(Default)]
pub struct Providers(Mutex<Vec<Weak<Provider>>>);

/// Verifies JWTs for the providers that a listener's rules refer to.
#[derive(Default)]
pub struct JwtAuthenticator(Vec<Arc<Provider>>);

/// A token that passed verification.
struct VerifiedJwt {
    claims: Map<String, Value>,
    /// The base64-encoded payload.
    payload: String,
    /// The header that carried the token, if it must not be forwarded.
    strip_header: Option<HeaderName>,
}

/// The verification result of a request for each provider.
#[derive(Default)]
pub struct JwtResults(Vec<(Arc<Provider>, Result<VerifiedJwt, JwtError>)>);

/// Whether a request's tokens satisfy a requirement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JwtMatch {
    /// A valid token has all required claims.
    Matched,
    /// There is a valid token, but its claims differ.
    ClaimMismatch,
    /// There is no valid token.
    Missing,
}

impl Providers {
    /// Returns an authenticator for the providers that the rules refer to. New providers start
    /// fetching their keys immediately.
    pub fn authenticator_for(&self, rules: &Rules) -> JwtAuthenticator {
        let mut configs: Vec<&Arc<JwtProvider>> = Vec::new();
        for rule in &rules.rules {
            let Verdict::Jwt(rules) = &rule.verdict else { continue };
            for provider in &rules.providers {
                if !configs.contains(&provider) {
                    configs.push(provider);
                }
            }
        }
        let mut live_providers = self.0.lock();
        live_providers.retain(|provider| provider.strong_count() > 0);
        let provider = |config: &Arc<JwtProvider>| {
            let found = live_providers.iter().filter_map(Weak::upgrade).find(|provider| provider.config == *config);
            found.unwrap_or_else(|| {
                let provider = Provider::new(config);
                live_providers.push(Arc::downgrade(&provider));
                provider
            })
        };
        JwtAuthenticator(configs.into_iter().map(provider).collect())
    }
}

/// Returns the PEM-encoded CAs that verify the JWKS server, or an empty string to use the system
/// roots.
fn trusted_cas(keys: &RemoteKeys) -> Result<String, ProviderError> {
    let certificates = keys.jwks_cluster.as_ref().and_then(|cluster| cluster.tls_certificates.as_ref());
    let Some(trusted) = certificates.and_then(|certificates| certificates.trusted_ca.as_ref()) else {
        return Ok(String::new());
    };
    let bytes = match (trusted.filename.as_str(), trusted.environment_variable.as_str()) {
        ("", "") if trusted.inline_bytes.is_empty() => return Ok(trusted.inline_string.clone()),
        ("", "") => trusted.inline_bytes.0.to_vec(),
        ("", name) => {
            return std::env::var(name).map_err(|source| ProviderError::Environment { name: name.to_owned(), source });
        }
        (path, _) => file::read(path)?,
    };
    String::from_utf8(bytes).map_err(|_| ProviderError::CaEncoding)
}

/// Converts a duration from a config entry. Negative values become zero.
fn to_duration(nanos: Nanos) -> Duration {
    Duration::from_nanos(u64::try_from(nanos.0.0).unwrap_or(0))
}

fn retries(policy: &KeyRetries) -> Retries {
    let default = Retries::default();
    let interval_or =
        |given: Option<Nanos>, default| given.map(to_duration).filter(|given| !given.is_zero()).unwrap_or(default);
    let backoff = policy.retry_policy_back_off.as_ref();
    let base_interval = interval_or(backoff.map(|backoff| backoff.base_interval), default.initial_backoff);
    let max_interval = interval_or(backoff.map(|backoff| backoff.max_interval), default.max_backoff.max(base_interval));
    Retries {
        attempts: u32::try_from(policy.num_retries).unwrap_or(0),
        initial_backoff: base_interval,
        max_backoff: max_interval,
    }
}

fn key_source(keys: Option<&KeySet>) -> Result<KeySource, ProviderError> {
    match keys {
        Some(KeySet { local: Some(local), .. }) if !local.filename.is_empty() => {
            Ok(KeySource::Inline(file::read(&local.filename)?))
        }
        Some(KeySet { local: Some(local), .. }) => Ok(KeySource::Inline(STANDARD.decode(&local.jwks)?)),
        Some(KeySet { remote: Some(remote), .. }) => Ok(KeySource::Url {
            url: remote.uri.clone(),
            ca: trusted_cas(remote)?,
            connect: remote
                .jwks_cluster
                .as_ref()
                .map(|cluster| to_duration(cluster.connect_timeout))
                .unwrap_or_default(),
            timeout: Duration::from_millis(u64::try_from(remote.request_timeout_ms).unwrap_or(0)),
            cache_ttl: to_duration(remote.cache_duration),
            retries: remote.retry_policy.as_ref().map(retries).unwrap_or_default(),
        }),
        _ => Err(ProviderError::NoJwks),
    }
}

impl Provider {
    fn new(config: &Arc<JwtProvider>) -> Arc<Provider> {
        let skew = Duration::from_secs(u64::try_from(config.clock_skew_seconds).unwrap_or(0));
        let cache_size = config.cache_config.as_ref().and_then(|cache| usize::try_from(cache.size).ok()).unwrap_or(0);
        let issuer = key_source(config.json_web_key_set.as_ref())
            .and_then(|keys| Ok(Issuer::new(&keys, &config.issuer, &config.audiences, skew, cache_size)?));
        let provider = Arc::new(Provider { config: config.clone(), issuer });
        let prefetched = provider.clone();
        tokio::spawn(async move {
            let report = |error: &dyn std::error::Error| {
                let provider = prefetched.config.name.as_str();
                tracing::error!(target: "proxy", provider, %error, "failed to load JWKS, rejecting the provider's tokens");
            };
            match &prefetched.issuer {
                Ok(issuer) => issuer.refresh().await.unwrap_or_else(|error| report(&error)),
                Err(error) => report(error),
            }
        });
        provider
    }

    /// Extracts the candidate tokens of a request, each with the header to strip before forwarding.
    fn candidates(&self, head: &Parts) -> Vec<(String, Option<HeaderName>)> {
        let header = |name: &HeaderName, prefix: &str| {
            let mut all = head.headers.get_all(name).iter();
            // Ignore a repeated header: the service might use the value that was not verified.
            let value = all.next().filter(|_| all.next().is_none())?.to_str().ok()?;
            let start = value.get(..prefix.len()).filter(|start| start.eq_ignore_ascii_case(prefix))?;
            Some(value[start.len()..].trim().to_owned())
        };
        if self.config.locations.is_empty() {
            let from_header = header(&AUTHORIZATION, DEFAULT_LOCATIONS.0).map(|token| (token, Some(AUTHORIZATION)));
            let from_query = parameter(&head.uri, DEFAULT_LOCATIONS.1).map(|token| (token.into_owned(), None));
            return from_header.into_iter().chain(from_query).collect();
        }
        let location = |location: &TokenLocation| {
            if let Some(required) = &location.header {
                let name = HeaderName::from_bytes(required.name.as_bytes()).ok()?;
                let token = header(&name, &required.value_prefix)?;
                return Some((token, Some(name).filter(|_| !required.forward)));
            }
            if let Some(required) = &location.query_param {
                return Some((parameter(&head.uri, &required.name)?.into_owned(), None));
            }
            let required = &location.cookie.as_ref()?.name;
            let cookies = head.headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
            let mut pairs = cookies.flat_map(|value| value.split(';')).filter_map(|pair| pair.trim().split_once('='));
            pairs.find(|(name, _)| name == required).map(|(_, token)| (token.to_owned(), None))
        };
        self.config.locations.iter().filter_map(location).take(MAX_TOKENS).collect()
    }

    /// Returns the first valid token of a request.
    async fn verify(&self, head: &Parts) -> Result<VerifiedJwt, JwtError> {
        let issuer = self.issuer.as_ref().map_err(|_| JwtError::NoKeys)?;
        let mut reason = JwtError::NoToken;
        for (token, strip_header) in self.candidates(head) {
            if token.len() > MAX_TOKEN_BYTES {
                limits::PROXY_HEADERS.exceeded();
                reason = JwtError::TooLong;
                continue;
            }
            match issuer.claims(&token).await {
                Ok(claims) => {
                    let payload = token.split('.').nth(1).unwrap_or_default().to_owned();
                    return Ok(VerifiedJwt { claims, payload, strip_header });
                }
                Err(error) => reason = JwtError::Invalid(error),
            }
        }
        Err(reason)
    }
}

impl JwtAuthenticator {
    /// Returns whether no provider is configured.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Verifies the tokens of a request against every provider.
    pub async fn verify(&self, head: &Parts) -> JwtResults {
        let mut results = Vec::with_capacity(self.0.len());
        for provider in &self.0 {
            results.push((provider.clone(), provider.verify(head).await));
        }
        JwtResults(results)
    }
}

/// Returns whether a claim has the required value, or is a list that contains it.
fn has_claim(claims: &Map<String, Value>, claim: &Claim) -> bool {
    let Some((first, rest)) = claim.path.split_first() else { return false };
    let found = rest.iter().try_fold(claims.get(first), |value, name| Some(value?.get(name)));
    let is_required_value = |value: &Value| value.as_str() == Some(&claim.value);
    match found.flatten() {
        Some(Value::Array(values)) => values.iter().any(is_required_value),
        Some(value) => is_required_value(value),
        None => false,
    }
}

impl JwtResults {
    /// Checks whether a valid token from one of the providers has all required claims.
    pub fn check(&self, requirement: &JwtRequirement) -> JwtMatch {
        let mut best = if requirement.providers.is_empty() { JwtMatch::Matched } else { JwtMatch::Missing };
        for source in &requirement.providers {
            let found = self.0.iter().find(|(provider, _)| provider.config.name == source.name);
            let Some((_, Ok(verified))) = found else { continue };
            match source.verify_claims.iter().all(|claim| has_claim(&verified.claims, claim)) {
                true => return JwtMatch::Matched,
                false => best = JwtMatch::ClaimMismatch,
            }
        }
        best
    }

    /// Returns the reason why there is no valid token.
    pub fn failure_reason(&self) -> &JwtError {
        self.0.iter().find_map(|(_, result)| result.as_ref().err()).unwrap_or(&JwtError::NoToken)
    }

    /// Returns `head` with the headers that the application receives after [`JwtResults::apply`].
    pub fn applied_to<'a>(&self, head: &'a Parts) -> Cow<'a, Parts> {
        let mut head = Cow::Borrowed(head);
        if !self.0.is_empty() {
            self.apply(&mut head.to_mut().headers);
        }
        head
    }

    /// Removes the tokens that must not be forwarded and sets the configured payload headers.
    /// Client-supplied values of those headers are always removed.
    pub fn apply(&self, headers: &mut HeaderMap) {
        let strip_header: BTreeSet<&str> = self
            .0
            .iter()
            .filter_map(|(_, verified)| verified.as_ref().ok()?.strip_header.as_ref())
            .map(HeaderName::as_str)
            .collect();
        strip_header.into_iter().for_each(|name| drop(headers.remove(name)));
        for (provider, result) in &self.0 {
            let Some(forwarding) = &provider.config.forwarding else { continue };
            let Ok(name) = HeaderName::from_bytes(forwarding.header_name.as_bytes()) else { continue };
            remove_with_aliases(headers, &name);
            let Ok(VerifiedJwt { payload, .. }) = result else { continue };
            let padding = if forwarding.pad_forward_payload_header { (4 - payload.len() % 4) % 4 } else { 0 };
            if let Ok(value) = HeaderValue::from_str(&format!("{payload}{}", "=".repeat(padding))) {
                headers.insert(name, value);
            }
        }
    }
}
