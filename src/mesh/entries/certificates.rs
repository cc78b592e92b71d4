//! The `inline-certificate`, `file-system-certificate` and `jwt-provider` config entries: TLS
//! certificates for gateways, and trusted JWT issuers (`spec/mesh.md` 2.11, 2.12).

use super::parts::*;
use super::routing::count_true;
use super::{Validate, entries};
use crate::ErrorList;
use crate::shape::{Nanos, records};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use tribune_codec::go_quote;
use tribune_tls::pem;
use tribune_tls::x509::{MalformedCertificate, ParsedCert};
use tribune_types::Blob;
use tribune_types::secret::hidden;

entries! {
    /// A certificate and private key stored in the entry.
    InlineCertificate {
        /// PEM-encoded certificate chain.
        "Certificate" => certificate: String, always;
        /// PEM-encoded private key.
        #[debug("{}", hidden(private_key))]
        "PrivateKey" => private_key: String, always;
    }

    /// A certificate stored in files on the gateway's host.
    FileSystemCertificate {
        /// Path of the certificate.
        "Certificate" => certificate: String, always;
        /// Path of the key.
        "PrivateKey" => private_key: String, always;
    }

    /// A trusted JWT issuer.
    JwtProvider {
        /// JWKS used to verify signatures.
        "JSONWebKeySet" => json_web_key_set: Option<KeySet>;
        /// Required `iss` claim.
        "Issuer" => issuer: String;
        /// Accepted `aud` claims; one must match.
        "Audiences" => audiences: Vec<String>;
        /// Locations in a request to extract the token from.
        "Locations" => locations: Vec<TokenLocation>;
        /// Forwards the verified payload to the service.
        "Forwarding" => forwarding: Option<Forwarding>;
        /// Allowed clock skew.
        "ClockSkewSeconds" => clock_skew_seconds: i64;
        /// Settings of the cache of verified tokens.
        "CacheConfig" => cache_config: Option<TokenCache>;
    }
}

records! {
    /// A JSON Web Key Set (JWKS), either local or remote.
    KeySet {
        /// Keys given inline or in a file.
        "Local" => local: Option<LocalKeys>;
        /// Keys fetched from a server.
        "Remote" => remote: Option<RemoteKeys>;
    }

    /// A JWKS that is given inline or read from a file.
    LocalKeys {
        /// Base64-encoded JWKS.
        "JWKS" => jwks: String;
        /// Path of a JWKS file on the proxy's host.
        "Filename" => filename: String;
    }

    /// A JWKS that proxies fetch over HTTP.
    RemoteKeys {
        /// URI of the JWKS.
        "URI" => uri: String;
        /// Timeout for the request, in milliseconds.
        "RequestTimeoutMs" => request_timeout_ms: i64;
        /// How long fetched keys are cached.
        "CacheDuration" => cache_duration: Nanos;
        /// Fetches the keys before the first request needs them.
        "FetchAsynchronously" => fetch_asynchronously: bool;
        /// Sends the host name as SNI.
        "UseSNI" => use_sni: bool;
        /// Retry policy for failed fetches.
        "RetryPolicy" => retry_policy: Option<KeyRetries>;
        /// Envoy cluster settings for the JWKS server.
        "JWKSCluster" => jwks_cluster: Option<KeyCluster>;
    }

    /// The retry policy for fetching a JWKS.
    KeyRetries {
        /// Maximum number of retries.
        "NumRetries" => num_retries: i64;
        /// Backoff between retries.
        "RetryPolicyBackOff" => retry_policy_back_off: Option<RetryBackoff>;
    }

    /// Backoff intervals between retries.
    RetryBackoff {
        /// Initial interval.
        "BaseInterval" => base_interval: Nanos;
        /// Maximum interval.
        "MaxInterval" => max_interval: Nanos;
    }

    /// Envoy cluster settings for a JWKS server.
    KeyCluster {
        /// `STRICT_DNS`, `STATIC`, `LOGICAL_DNS`, `EDS` or `ORIGINAL_DST`.
        "DiscoveryType" => discovery_type: String;
        /// CAs that verify the server.
        "TLSCertificates" => tls_certificates: Option<JwksTlsCertificates>;
        /// Timeout for establishing a connection.
        "ConnectTimeout" => connect_timeout: Nanos;
    }

    /// The CAs that verify a JWKS server.
    JwksTlsCertificates {
        /// CAs from a certificate provider of the proxy.
        "CaCertificateProviderInstance" => ca_certificate_provider_instance: Option<CaProviderInstance>;
        /// CAs configured in this entry.
        "TrustedCA" => trusted_ca: Option<TrustedCa>;
    }

    /// A certificate provider instance of the proxy.
    CaProviderInstance {
        /// Name of the provider instance.
        "InstanceName" => instance_name: String;
        /// Name of the certificate within the provider.
        "CertificateName" => certificate_name: String;
    }

    /// A trusted CA. Exactly one field must be set.
    TrustedCa {
        /// Path of a file on the proxy's host.
        "Filename" => filename: String;
        /// Name of an environment variable of the proxy.
        "EnvironmentVariable" => environment_variable: String;
        /// PEM as a string.
        "InlineString" => inline_string: String;
        /// PEM as bytes.
        "InlineBytes" => inline_bytes: Blob;
    }

    /// The location of a JWT in a request. Exactly one field must be set.
    TokenLocation {
        /// A header.
        "Header" => header: Option<TokenHeader>;
        /// A query parameter.
        "QueryParam" => query_param: Option<TokenName>;
        /// A cookie.
        "Cookie" => cookie: Option<TokenName>;
    }

    /// A header that carries a JWT.
    TokenHeader {
        /// Header name.
        "Name" => name: String;
        /// Prefix before the token, such as `Bearer `.
        "ValuePrefix" => value_prefix: String;
        /// Forwards the header to the service.
        "Forward" => forward: bool;
    }

    /// A query parameter or cookie that carries a JWT.
    TokenName {
        /// Name of the parameter or cookie.
        "Name" => name: String;
    }

    /// Settings for forwarding the JWT payload to the service.
    Forwarding {
        /// Header that carries the payload.
        "HeaderName" => header_name: String;
        /// Pads the base64-encoded payload.
        "PadForwardPayloadHeader" => pad_forward_payload_header: bool, always;
    }

    /// Settings of the cache of verified JWTs.
    TokenCache {
        /// Maximum number of cached tokens.
        "Size" => size: i64;
    }
}

/// Default allowed clock skew.
const DEFAULT_CLOCK_SKEW_SECS: i64 = 30;

/// Minimum RSA key size that proxies accept.
const MIN_RSA_BITS: i64 = 2048;

impl Validate for FileSystemCertificate {
    type Error = ErrorList<MetaError>;

    fn check(&self) -> Result<(), ErrorList<MetaError>> {
        check_meta(&self.meta)
    }
}

impl Validate for InlineCertificate {
    type Error = CertificateError;

    fn check(&self) -> Result<(), CertificateError> {
        check_meta(&self.meta)?;
        if !self.private_key.contains("-----BEGIN ") {
            return Err(CertificateError::KeyPem);
        }
        let chain = pem::certificates(self.certificate.as_bytes());
        let chain = chain.map_err(|_| CertificateError::CertificatePem)?;
        let parsed = ParsedCert::from_der(&chain[0]).map_err(CertificateError::Malformed)?;
        if parsed.key_kind().is_some_and(|(kind, bits)| kind == "rsa" && bits < MIN_RSA_BITS) {
            return Err(CertificateError::KeyTooShort);
        }
        pem::parse_identity(self.certificate.as_bytes(), self.private_key.as_bytes())
            .map_err(|error| CertificateError::KeyPair(error.to_string()))?;
        match parsed.dns().into_iter().find(|name| !is_domain_name(name)) {
            Some(name) => Err(CertificateError::InvalidHost(name.to_string())),
            None => Ok(()),
        }
    }
}

impl KeySet {
    fn check(&self) -> Result<(), JwtProviderError> {
        match (&self.local, &self.remote) {
            (Some(local), None) => local.check(),
            (None, Some(remote)) => remote.check(),
            _ => Err(JwtProviderError::NotOneKeySet),
        }
    }
}

impl LocalKeys {
    fn check(&self) -> Result<(), JwtProviderError> {
        if self.jwks.is_empty() == self.filename.is_empty() {
            return Err(JwtProviderError::NotOneLocalSource);
        }
        let Ok(keys) = STANDARD.decode(&self.jwks) else {
            return Err(JwtProviderError::InvalidBase64);
        };
        // Envoy rejects the whole listener if it cannot parse the keys.
        let keys = serde_json::from_slice::<Value>(&keys).unwrap_or_default();
        match self.jwks.is_empty() || keys["keys"].is_array() {
            true => Ok(()),
            false => Err(JwtProviderError::InvalidKeySet),
        }
    }
}

/// The server that a remote JWKS is fetched from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyServer<'a> {
    /// Whether the scheme is `https`.
    pub is_tls: bool,
    /// Host name or IP address.
    pub host: &'a str,
    /// TCP port.
    pub port: u16,
}

impl RemoteKeys {
    /// Parses the server from the URI. Returns `None` unless it is a valid HTTP or HTTPS URL.
    pub fn server(&self) -> Option<KeyServer<'_>> {
        let (scheme, rest) = self.uri.split_once("://")?;
        let is_tls = scheme.eq_ignore_ascii_case("https");
        let authority = rest.split(['/', '?', '#']).next()?.rsplit('@').next()?;
        let (host, port) = match authority.strip_prefix('[') {
            Some(rest) => rest.split_once(']')?,
            None => authority.split_at(authority.find(':').unwrap_or(authority.len())),
        };
        let port = match port.strip_prefix(':').unwrap_or(port) {
            "" => Some(if is_tls { 443 } else { 80 }),
            port => port.parse().ok().filter(|port| *port > 0),
        };
        let is_known = is_tls || scheme.eq_ignore_ascii_case("http");
        let is_plain = !self.uri.chars().any(|c| c.is_ascii_control() || c == ' ');
        (is_known && is_plain && !host.is_empty()).then_some(KeyServer { is_tls, host, port: port? })
    }

    fn check(&self) -> Result<(), JwtProviderError> {
        let uri = &self.uri;
        if uri.is_empty() {
            return Err(JwtProviderError::MissingUri);
        }
        if self.server().is_none() {
            return Err(JwtProviderError::InvalidUri(uri.to_owned()));
        }
        let policy = self.retry_policy.as_ref();
        let backoff = policy.and_then(|policy| policy.retry_policy_back_off.as_ref());
        if backoff
            .is_some_and(|backoff| !backoff.max_interval.0.is_zero() && backoff.base_interval > backoff.max_interval)
        {
            return Err(JwtProviderError::InvalidBackoff);
        }
        let connect = self.jwks_cluster.as_ref().map(|cluster| cluster.connect_timeout.0.0);
        for (name, number) in [
            ("RequestTimeoutMs", self.request_timeout_ms),
            ("CacheDuration", self.cache_duration.0.0),
            ("ConnectTimeout", connect.unwrap_or(0)),
            ("BaseInterval", backoff.map_or(0, |backoff| backoff.base_interval.0.0)),
        ] {
            if number < 0 {
                return Err(JwtProviderError::Negative(name));
            }
        }
        check_count("NumRetries", policy.map_or(0, |policy| policy.num_retries))?;
        self.jwks_cluster.as_ref().map_or(Ok(()), KeyCluster::check)
    }
}

/// Rejects a count that does not fit the `u32` that proxies use.
fn check_count(name: &'static str, count: i64) -> Result<(), JwtProviderError> {
    match u32::try_from(count) {
        Ok(_) => Ok(()),
        Err(_) => Err(JwtProviderError::OutOfRange(name)),
    }
}

impl KeyCluster {
    fn check(&self) -> Result<(), JwtProviderError> {
        match self.discovery_type.as_str() {
            "" | "STRICT_DNS" | "STATIC" | "LOGICAL_DNS" | "EDS" | "ORIGINAL_DST" => {}
            other => return Err(JwtProviderError::UnknownDiscoveryType(other.to_owned())),
        }
        let Some(certificates) = &self.tls_certificates else { return Ok(()) };
        match (&certificates.ca_certificate_provider_instance, &certificates.trusted_ca) {
            (Some(_), None) => Ok(()),
            (None, Some(trusted)) => trusted.check(),
            _ => Err(JwtProviderError::NotOneCaSource),
        }
    }
}

impl TrustedCa {
    fn check(&self) -> Result<(), JwtProviderError> {
        let texts = [&self.filename, &self.environment_variable, &self.inline_string].map(|text| !text.is_empty());
        match count_true(texts) + usize::from(!self.inline_bytes.is_empty()) {
            1 => Ok(()),
            _ => Err(JwtProviderError::NotOneTrustedCa),
        }
    }
}

impl TokenLocation {
    fn check(&self) -> Result<(), LocationError> {
        let (what, name) = match (&self.header, &self.query_param, &self.cookie) {
            (Some(header), None, None) => ("header", &header.name),
            (None, Some(param), None) => ("query param", &param.name),
            (None, None, Some(cookie)) => ("cookie", &cookie.name),
            _ => return Err(LocationError::NotOneLocation),
        };
        match name.as_str() {
            "" => Err(LocationError::MissingName(what)),
            name if what == "header" => Ok(check_header_name("JWT location header name", name)?),
            _ => Ok(()),
        }
    }
}

impl Validate for JwtProvider {
    type Error = JwtProviderError;

    fn normalize(&mut self) {
        if self.clock_skew_seconds == 0 {
            self.clock_skew_seconds = DEFAULT_CLOCK_SKEW_SECS;
        }
    }

    fn check(&self) -> Result<(), JwtProviderError> {
        check_meta(&self.meta)?;
        let Some(keys) = &self.json_web_key_set else { return Err(JwtProviderError::MissingKeySet) };
        keys.check()?;
        ErrorList::check(self.locations.iter().filter_map(|location| location.check().err()))?;
        check_count("ClockSkewSeconds", self.clock_skew_seconds)?;
        check_count("CacheConfig.Size", self.cache_config.as_ref().map_or(0, |cache| cache.size))?;
        match &self.forwarding {
            Some(forwarding) if forwarding.header_name.is_empty() => Err(JwtProviderError::MissingForwardingHeader),
            Some(forwarding) => Ok(check_header_name("Forwarding.HeaderName", &forwarding.header_name)?),
            None => Ok(()),
        }
    }
}

/// An invalid `inline-certificate` entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// The metadata exceeds its limits.
    #[error(transparent)]
    Meta(#[from] ErrorList<MetaError>),
    /// The private key is not PEM.
    #[error("failed to parse private key PEM")]
    KeyPem,
    /// The certificate is not PEM.
    #[error("failed to parse certificate PEM")]
    CertificatePem,
    /// The certificate does not parse.
    #[error("failed to parse certificate: {0}")]
    Malformed(#[source] MalformedCertificate),
    /// The RSA key is too short.
    #[error("key length must be at least {MIN_RSA_BITS} bits")]
    KeyTooShort,
    /// The key is unusable or belongs to another certificate, with the TLS library's message.
    #[error("{0}")]
    KeyPair(String),
    /// This DNS SAN is not a valid hostname.
    #[error("host {} must be a valid DNS hostname", go_quote(_0))]
    InvalidHost(String),
}

/// An invalid `jwt-provider` entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JwtProviderError {
    /// The metadata exceeds its limits.
    #[error(transparent)]
    Meta(#[from] ErrorList<MetaError>),
    /// The provider has no JWKS.
    #[error("JSONWebKeySet is required")]
    MissingKeySet,
    /// Both a local and a remote JWKS are set, or neither.
    #[error("must specify exactly one of Local or Remote JSON Web key set")]
    NotOneKeySet,
    /// Both inline keys and a file are set, or neither.
    #[error("must specify exactly one of String or filename for local keyset")]
    NotOneLocalSource,
    /// The inline JWKS is not base64.
    #[error("JWKS must be valid base64 encoded string")]
    InvalidBase64,
    /// The inline JWKS has no list of keys.
    #[error("JWKS must hold JSON with a list of keys")]
    InvalidKeySet,
    /// The remote JWKS has no URI.
    #[error("Remote JWKS URI is required")]
    MissingUri,
    /// This URI is not an HTTP or HTTPS URL.
    #[error("Remote JWKS URI is invalid: {} is not a valid http or https URL", go_quote(_0))]
    InvalidUri(String),
    /// The base interval exceeds the maximum interval.
    #[error("retry policy backoff's MaxInterval should be greater or equal to BaseInterval")]
    InvalidBackoff,
    /// This duration is negative.
    #[error("{0} cannot be negative")]
    Negative(&'static str),
    /// This count does not fit a `u32`.
    #[error("{0} must be between 0 and {max}", max = u32::MAX)]
    OutOfRange(&'static str),
    /// Envoy has no such cluster discovery type.
    #[error("unsupported jwks cluster discovery type: {}", go_quote(_0))]
    UnknownDiscoveryType(String),
    /// Both a certificate provider and a trusted CA are set, or neither.
    #[error("must specify exactly one of: CaCertificateProviderInstance or TrustedCA for JKWS' TLSCertificates")]
    NotOneCaSource,
    /// The trusted CA has no source, or more than one.
    #[error(
        "must specify exactly one of: Filename, EnvironmentVariable, InlineString or InlineBytes for JWKS' \
         TrustedCA"
    )]
    NotOneTrustedCa,
    /// Token locations are invalid.
    #[error(transparent)]
    Locations(#[from] ErrorList<LocationError>),
    /// Forwarding is enabled without a header name.
    #[error("Header name required for forwarding config")]
    MissingForwardingHeader,
    /// The name of the forwarding header is invalid.
    #[error(transparent)]
    ForwardingHeader(#[from] MatcherError),
}

/// An invalid [`TokenLocation`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LocationError {
    /// No location is set, or more than one.
    #[error("must set exactly one of: JWT location header, query param or cookie")]
    NotOneLocation,
    /// The location of this type has no name.
    #[error("JWT location {0} name must be specified")]
    MissingName(&'static str),
    /// The header name is invalid.
    #[error(transparent)]
    Header(#[from] MatcherError),
}
