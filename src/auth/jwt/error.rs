//! Errors of configuring JWT validation, fetching keys and validating tokens.

use crate::DecodeError;
use crate::fetch::{ClientError, FetchError};

/// Why the configuration of a JWT auth method is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A key is unknown or has the wrong type.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// This key applies only to the OIDC browser flow.
    #[error("'{0}' must not be set for type \"jwt\"")]
    OidcOnly(&'static str),
    /// There is no key source, or more than one.
    #[error("exactly one of 'JWTValidationPubKeys', 'JWKSURL', or 'OIDCDiscoveryURL' must be set for type \"jwt\"")]
    KeySourceCount,
    /// A CA certificate is set without the URL that it is for.
    #[error("'{cert_key}' should not be set unless '{url_key}' is set")]
    CaCertWithoutUrl {
        /// The key of the certificate.
        cert_key: &'static str,
        /// The key of the URL.
        url_key: &'static str,
    },
    /// This signature algorithm is unknown.
    #[error("Invalid supported algorithm: {0}")]
    UnknownAlgorithm(String),
    /// None of the configured algorithms can be verified.
    #[error("JWTSupportedAlgs contains only ES512, but P-521 signatures are not supported")]
    NoUsableAlgorithm,
    /// Several claims map to one name.
    #[error("{key} contains multiple mappings for key {name:?}")]
    DuplicateMapping {
        /// `ClaimMappings` or `ListClaimMappings`.
        key: &'static str,
        /// The mapped name.
        name: String,
    },
    /// A CA certificate is invalid.
    #[error("'{key}' could not be parsed: {source}")]
    CaCert {
        /// `JWKSCACert` or `OIDCDiscoveryCACert`.
        key: &'static str,
        /// The cause.
        source: ClientError,
    },
    /// A static public key is malformed or of an unsupported type.
    #[error("error parsing public key: the PEM text holds no RSA, P-256 or P-384 public key")]
    PublicKey,
}

/// Why a JWKS could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum JwksError {
    /// The HTTP client could not be built.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// There is no usable response.
    #[error(transparent)]
    Fetch(#[from] FetchError),
    /// The response has a status other than 200.
    #[error("GET {url}: unexpected status {status}")]
    Status {
        /// The requested URL.
        url: String,
        /// The HTTP status.
        status: u16,
    },
    /// The OIDC discovery document is malformed.
    #[error("failed to decode provider discovery: {0}")]
    Discovery(#[source] serde_json::Error),
    /// The OIDC discovery document belongs to another issuer.
    #[error("issuer did not match the issuer returned by provider, expected {expected:?} got {found:?}")]
    IssuerMismatch {
        /// The configured discovery URL.
        expected: String,
        /// The issuer in the document.
        found: String,
    },
    /// The JWKS is malformed.
    #[error("failed to decode keys: {0}")]
    Decode(#[source] serde_json::Error),
    /// An inline JWKS has no key of a supported type.
    #[error("the key set has no RSA, P-256 or P-384 key")]
    NoUsableKey,
}

/// The remote key source of an auth method is unusable.
#[derive(Debug, thiserror::Error)]
#[error("error checking {key}: {source}")]
pub struct SourceError {
    /// `JWKSURL` or `OIDCDiscoveryURL`.
    pub key: &'static str,
    /// The cause.
    pub source: JwksError,
}

/// Why a string is not a JWT.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    /// The token does not consist of a header, a payload and a signature.
    #[error("error parsing token: token must have three parts")]
    PartCount,
    /// This part is not base64url-encoded.
    #[error("error parsing token: {0} is not base64url")]
    Base64(&'static str),
    /// This part is not a JSON object.
    #[error("error parsing token: {0} is not a JSON object")]
    Json(&'static str),
    /// The header has a `crit` parameter.
    #[error("error parsing token: critical header parameters are not supported")]
    CriticalHeader,
}

/// Why a token's signature was not accepted.
#[derive(Debug, thiserror::Error)]
pub enum SignatureError {
    /// The token's algorithm is not among the configured ones.
    #[error("token signed with unsupported algorithm, expected {expected:?} got {found:?}")]
    Algorithm {
        /// The configured algorithms.
        expected: Vec<String>,
        /// The token's `alg` header.
        found: String,
    },
    /// None of the static keys verifies the signature.
    #[error("no known key successfully validated the token signature")]
    NoStaticKey,
    /// None of the keys in the remote JWKS verifies the signature.
    #[error("failed to verify id token signature")]
    NoRemoteKey,
    /// No cached key verifies the signature, and the JWKS could not be fetched.
    #[error("fetching keys: {0}")]
    Jwks(#[source] JwksError),
}

/// Why a token's claims were not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClaimError {
    /// This time claim is not a valid timestamp.
    #[error("error validating claims: claim {0:?} is not a time")]
    InvalidTime(&'static str),
    /// The token has none of `iat`, `nbf` and `exp`.
    #[error("no issue time, notBefore, or expiration time encoded in token")]
    NoTimes,
    /// `nbf` is in the future.
    #[error("error validating claims: token not valid yet (nbf)")]
    NotYetValid,
    /// `exp` is in the past.
    #[error("error validating claims: token is expired (exp)")]
    Expired,
    /// `iat` is in the future.
    #[error("error validating claims: token issued in the future (iat)")]
    IssuedInFuture,
    /// This issuer is not the required one.
    #[error("error validating claims: invalid issuer (iss) claim {0:?}")]
    Issuer(String),
    /// The token has an audience, but none is configured.
    #[error("error validating claims: audience claim found in JWT but no audiences are bound")]
    UnboundAudience,
    /// The token has none of the configured audiences.
    #[error("error validating claims: aud claim does not match any bound audience")]
    AudienceMismatch,
    /// The mapped claim at this path is not a scalar.
    #[error("error converting claim '{0}' to string from unknown type")]
    NotScalar(String),
    /// The mapped claim at this path is neither a list nor a string.
    #[error("{0:?} list claim could not be converted to string list")]
    NotList(String),
}

/// Why a JWT was not accepted.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// The token is malformed.
    #[error(transparent)]
    Parse(#[from] ParseError),
    /// The signature could not be verified.
    #[error("error verifying token: {0}")]
    Signature(#[from] SignatureError),
    /// The claims are not acceptable.
    #[error(transparent)]
    Claims(#[from] ClaimError),
}
