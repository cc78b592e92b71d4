//! The JWT auth method. Keys come from the configuration, a JWKS URL or OIDC discovery
//! (`spec/acl-and-tls.md` 10.3). `auto_config` validates its intro tokens with the same
//! [`Validator`].

mod claims;
mod error;
#[doc(hidden)]
pub mod fuzzing;
mod issuer;
mod keys;
mod sources;
mod token;

pub use claims::Times;
pub use error::{ClaimError, ConfigError, JwksError, ParseError, SignatureError, SourceError, TokenError};
pub use issuer::{Issuer, KeySource};
pub use sources::Retries;
pub use token::check_token_format;

use super::identity::JwtFields;
use super::settings::Settings;
use super::{Fields, Identity};
use serde_json::Value;
use sources::Keys;
use std::collections::BTreeMap;
use token::Token;
use tribune_types::GoDuration;

/// Token requirements and claim mappings.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct JwtConfig {
    /// Static PEM public keys.
    pub validation_pub_keys: Vec<String>,
    /// URL of a JWKS.
    pub jwks_url: String,
    /// CA certificates for [`JwtConfig::jwks_url`], PEM.
    pub jwks_ca_cert: String,
    /// Base URL of an OIDC provider.
    pub oidc_discovery_url: String,
    /// CA certificates for [`JwtConfig::oidc_discovery_url`], PEM.
    pub oidc_discovery_ca_cert: String,
    /// Signature algorithms; empty means RS256.
    pub supported_algs: Vec<String>,
    /// One of these must be an audience. If empty, a token must have no audience, except with OIDC
    /// discovery.
    pub bound_audiences: Vec<String>,
    /// The required `iss` claim. If empty, any issuer is accepted.
    pub bound_issuer: String,
    /// Maps scalar claims to `value.<name>` fields.
    pub claim_mappings: BTreeMap<String, String>,
    /// Maps list claims to `list.<name>` fields.
    pub list_claim_mappings: BTreeMap<String, String>,
    /// Tolerances for clock skew and missing time claims.
    pub leeways: Leeways,
}

/// Tolerances for clock skew and missing time claims. Zero selects the default and a negative value
/// disables the tolerance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leeways {
    /// Lifetime of a token without `exp`.
    pub expiration: GoDuration,
    /// How long before `exp` a token without `nbf` and `iat` becomes valid.
    pub not_before: GoDuration,
    /// Maximum clock skew.
    pub clock_skew: GoDuration,
}

/// Configuration keys that apply only to the OIDC browser flow.
const OIDC_ONLY: [&str; 6] =
    ["OIDCClientID", "OIDCClientSecret", "OIDCScopes", "OIDCACRValues", "AllowedRedirectURIs", "VerboseOIDCLogging"];

impl JwtConfig {
    /// Decodes an auth method's configuration.
    ///
    /// # Errors
    /// Returns an error for an unknown key or a value of the wrong type.
    fn read(config: &BTreeMap<String, Value>) -> Result<JwtConfig, ConfigError> {
        let mut settings = Settings::new(config);
        let parsed = JwtConfig {
            validation_pub_keys: settings.strings("JWTValidationPubKeys")?,
            jwks_url: settings.string("JWKSURL")?,
            jwks_ca_cert: settings.string("JWKSCACert")?,
            oidc_discovery_url: settings.string("OIDCDiscoveryURL")?,
            oidc_discovery_ca_cert: settings.string("OIDCDiscoveryCACert")?,
            supported_algs: settings.strings("JWTSupportedAlgs")?,
            bound_audiences: settings.strings("BoundAudiences")?,
            bound_issuer: settings.string("BoundIssuer")?,
            claim_mappings: settings.map("ClaimMappings")?,
            list_claim_mappings: settings.map("ListClaimMappings")?,
            leeways: Leeways {
                expiration: settings.duration("ExpirationLeeway")?,
                not_before: settings.duration("NotBeforeLeeway")?,
                clock_skew: settings.duration("ClockSkewLeeway")?,
            },
        };
        let oidc_key = OIDC_ONLY.into_iter().find(|key| settings.take_is_set(key));
        settings.finish()?;
        match oidc_key {
            Some(key) => Err(ConfigError::OidcOnly(key)),
            None => Ok(parsed),
        }
    }

    fn check(&self) -> Result<(), ConfigError> {
        let sources =
            [!self.validation_pub_keys.is_empty(), !self.jwks_url.is_empty(), !self.oidc_discovery_url.is_empty()];
        if sources.iter().filter(|set| **set).count() != 1 {
            return Err(ConfigError::KeySourceCount);
        }
        for (cert, cert_key, url, url_key) in [
            (&self.jwks_ca_cert, "JWKSCACert", &self.jwks_url, "JWKSURL"),
            (&self.oidc_discovery_ca_cert, "OIDCDiscoveryCACert", &self.oidc_discovery_url, "OIDCDiscoveryURL"),
        ] {
            if !cert.is_empty() && url.is_empty() {
                return Err(ConfigError::CaCertWithoutUrl { cert_key, url_key });
            }
        }
        if let Some(bad) = self.supported_algs.iter().find(|alg| !keys::is_algorithm(alg)) {
            return Err(ConfigError::UnknownAlgorithm(bad.clone()));
        }
        if !self.algorithms().iter().any(|alg| keys::can_verify(alg)) {
            return Err(ConfigError::NoUsableAlgorithm);
        }
        for (mappings, key) in
            [(&self.claim_mappings, "ClaimMappings"), (&self.list_claim_mappings, "ListClaimMappings")]
        {
            let mut targets: Vec<&String> = mappings.values().collect();
            targets.sort();
            if let Some(pair) = targets.windows(2).find(|pair| pair[0] == pair[1]) {
                return Err(ConfigError::DuplicateMapping { key, name: pair[0].clone() });
            }
        }
        Ok(())
    }

    fn algorithms(&self) -> Vec<String> {
        if self.supported_algs.is_empty() { vec!["RS256".to_owned()] } else { self.supported_algs.clone() }
    }
}

/// Validates JWTs and maps their claims to an identity.
pub struct Validator {
    config: JwtConfig,
    algorithms: Vec<String>,
    keys: Keys,
}

impl Validator {
    /// Creates a validator from an auth method's configuration.
    ///
    /// # Errors
    /// Returns an error if the configuration is invalid.
    pub fn new(config: &BTreeMap<String, Value>) -> Result<Validator, ConfigError> {
        Validator::from_config(JwtConfig::read(config)?)
    }

    /// Creates a validator from a typed configuration.
    ///
    /// # Errors
    /// Returns an error if the configuration is invalid.
    pub fn from_config(config: JwtConfig) -> Result<Validator, ConfigError> {
        config.check()?;
        let keys = Keys::from_config(&config)?;
        Ok(Validator { algorithms: config.algorithms(), keys, config })
    }

    /// Fetches the remote JWKS once, so that a bad URL is reported at configuration time.
    ///
    /// # Errors
    /// Returns an error if the JWKS cannot be fetched or parsed.
    pub async fn check_sources(&self) -> Result<(), SourceError> {
        let key = if self.config.jwks_url.is_empty() { "OIDCDiscoveryURL" } else { "JWKSURL" };
        self.keys.refresh().await.map_err(|source| SourceError { key, source })
    }

    /// Returns an identity with every mapped name set to an empty value.
    pub fn empty_identity(&self) -> Identity {
        let mapped_names = |mappings: &BTreeMap<String, String>| mappings.values().cloned().collect::<Vec<_>>();
        let value: BTreeMap<_, _> =
            mapped_names(&self.config.claim_mappings).into_iter().map(|name| (name, String::new())).collect();
        let list = mapped_names(&self.config.list_claim_mappings).into_iter().map(|name| (name, Vec::new())).collect();
        self.identity(value, list)
    }

    /// Validates a token and returns its identity.
    ///
    /// # Errors
    /// Returns an error if the token is malformed, or its signature or claims are invalid.
    pub async fn validate(&self, token: &str) -> Result<Identity, TokenError> {
        let now = chrono::Utc::now().timestamp();
        self.validate_at(token, now).await
    }

    /// Validates a token as of the Unix timestamp `now`.
    async fn validate_at(&self, token: &str, now: i64) -> Result<Identity, TokenError> {
        let token = Token::parse(token)?;
        if !self.algorithms.contains(&token.algorithm) {
            return Err(SignatureError::Algorithm { expected: self.algorithms.clone(), found: token.algorithm }.into());
        }
        let issuer = self.keys.verify(&token).await?;
        let claims = token.claims;
        Times::from_claims(&claims)?.check(self.config.leeways, now)?;
        let token_issuer = claims.get("iss").and_then(Value::as_str).unwrap_or_default();
        let bound = [Some(self.config.bound_issuer.as_str()).filter(|issuer| !issuer.is_empty()), issuer.as_deref()];
        if bound.into_iter().flatten().any(|expected| expected != token_issuer) {
            return Err(ClaimError::Issuer(token_issuer.to_owned()).into());
        }
        // A token with an audience was issued for another application unless that audience is
        // bound. Consul makes an exception for OIDC discovery, since every ID token has one.
        if self.config.bound_audiences.is_empty()
            && self.config.oidc_discovery_url.is_empty()
            && claims::has_audience(&claims)
        {
            return Err(ClaimError::UnboundAudience.into());
        }
        claims::check_audience(&claims, &self.config.bound_audiences)?;
        let value = claims::values(&claims, &self.config.claim_mappings)?;
        let list = claims::lists(&claims, &self.config.list_claim_mappings)?;
        Ok(self.identity(value, list))
    }

    /// Builds the identity. Selectors see only the claims that are present. In bind names, an
    /// absent claim is the empty string.
    fn identity(&self, value: BTreeMap<String, String>, list: BTreeMap<String, Vec<String>>) -> Identity {
        let variable = |name: &String| (format!("value.{name}"), value.get(name).cloned().unwrap_or_default());
        let variables = self.config.claim_mappings.values().map(variable).collect();
        Identity { fields: Fields::Jwt(JwtFields { value, list }), variables }
    }
}

#[cfg(test)]
mod tests;
