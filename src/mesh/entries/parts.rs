//! Types and validation helpers shared by several kinds of config entry.

use crate::ErrorList;
use crate::shape::{Nanos, records};
use serde_json::Value;
use std::collections::BTreeMap;
use tribune_codec::go_quote;
use tribune_filter::go_regex::{RegexError, compile_whole};
use tribune_types::service::PERMISSIVE;
use tribune_types::validate::is_header_name;

/// Metadata of an entry.
pub type Meta = BTreeMap<String, String>;

/// The name that matches all services.
pub const WILDCARD: &str = "*";

/// Maximum number of metadata pairs.
const MAX_META_PAIRS: usize = 64;
/// Maximum length of a metadata key.
const MAX_META_KEY_BYTES: usize = 128;
/// Maximum length of a metadata value or a description.
pub const MAX_META_VALUE_BYTES: usize = 512;

records! {
    /// Modifications to HTTP headers.
    HeaderModifiers {
        /// Headers to append.
        "Add" => add: Meta;
        /// Headers to set, replacing existing values.
        "Set" => set: Meta;
        /// Names of headers to remove.
        "Remove" => remove: Vec<String>;
    }

    /// Outlier detection: temporarily ejects failing instances.
    PassiveHealthCheck {
        /// Time between ejection sweeps.
        "Interval" => interval: Nanos;
        /// Number of consecutive failures that triggers an ejection.
        "MaxFailures" => max_failures: u32;
        /// Probability, in percent, that an outlier is actually ejected.
        "EnforcingConsecutive5xx" => enforcing_consecutive_5xx: Option<u32>;
        /// Maximum percentage of instances that may be ejected.
        "MaxEjectionPercent" => max_ejection_percent: Option<u32>;
        /// Minimum duration of an ejection.
        "BaseEjectionTime" => base_ejection_time: Option<Nanos>;
    }

    /// An extension that modifies the generated Envoy configuration.
    EnvoyExtension {
        /// Name of a built-in extension.
        "Name" => name: String, always;
        /// Whether a failure to apply the extension fails the whole configuration.
        "Required" => required: bool, always;
        /// Arguments of the extension.
        "Arguments" => arguments: BTreeMap<String, Value>, always;
        /// Version constraint for the servers.
        "ConsulVersion" => consul_version: String, always;
        /// Version constraint for Envoy.
        "EnvoyVersion" => envoy_version: String, always;
    }

    /// Access log settings for proxies.
    AccessLogs {
        /// Enables access logs.
        "Enabled" => enabled: bool;
        /// Disables logging of connections that match no filter chain of a listener.
        "DisableListenerLogs" => disable_listener_logs: bool;
        /// `file`, `stderr` or `stdout`.
        "Type" => kind: String;
        /// Path of the log file.
        "Path" => path: String;
        /// JSON format of a log line.
        "JSONFormat" => json_format: String;
        /// Text format of a log line.
        "TextFormat" => text_format: String;
    }

    /// TLS versions and cipher suites of a listener.
    TlsBounds {
        /// Minimum TLS version.
        "TLSMinVersion" => tls_min_version: String;
        /// Maximum TLS version.
        "TLSMaxVersion" => tls_max_version: String;
        /// Cipher suites for TLS 1.2 and earlier.
        "CipherSuites" => cipher_suites: Vec<String>;
    }
}

/// Returns whether the protocol is HTTP-based, and so supports routes, splits and L7 permissions.
pub fn is_http(protocol: &str) -> bool {
    matches!(protocol, "http" | "http2" | "grpc")
}

/// Returns every limit that the metadata exceeds.
pub fn meta_errors(meta: &Meta) -> Vec<MetaError> {
    let mut errors = Vec::new();
    if meta.len() > MAX_META_PAIRS {
        errors.push(MetaError::TooManyPairs);
    }
    for (key, value) in meta {
        if key.len() > MAX_META_KEY_BYTES {
            errors.push(MetaError::KeyTooLong(key.to_owned()));
        }
        if value.len() > MAX_META_VALUE_BYTES {
            errors.push(MetaError::ValueTooLong(key.to_owned()));
        }
    }
    errors
}

/// Rejects metadata that exceeds the size limits.
pub fn check_meta(meta: &Meta) -> Result<(), ErrorList<MetaError>> {
    ErrorList::check(meta_errors(meta))
}

/// Returns whether `name` is a valid DNS name: labels of 1 to 63 bytes, 255 in total.
pub fn is_domain_name(name: &str) -> bool {
    let name = name.strip_suffix('.').unwrap_or(name);
    !name.is_empty() && name.len() < 255 && name.split('.').all(|label| (1..64).contains(&label.len()))
}

/// Rejects an invalid regular expression. Envoy would reject the whole xDS update and keep its old
/// rules.
pub fn check_regex(field: &'static str, expression: &str) -> Result<(), MatcherError> {
    if expression.is_empty() {
        return Ok(());
    }
    match compile_whole(expression, false) {
        Err(source) => Err(MatcherError::Regex { field, source }),
        Ok(_) => Ok(()),
    }
}

/// Rejects an invalid header name. Pseudo-headers, which start with a colon, are allowed.
pub fn check_header_name(field: &'static str, name: &str) -> Result<(), MatcherError> {
    let plain = name.strip_prefix(':').unwrap_or(name);
    match plain.is_empty() || is_header_name(plain) {
        true => Ok(()),
        false => Err(MatcherError::HeaderName { field, name: name.to_owned() }),
    }
}

/// Rejects unknown and duplicate HTTP methods.
pub fn check_methods(methods: &[String]) -> Result<(), MethodError> {
    for (at, method) in methods.iter().enumerate() {
        if !is_method(method) {
            return Err(MethodError::Unknown(method.to_owned()));
        }
        if methods[..at].contains(method) {
            return Err(MethodError::Duplicate(method.to_owned()));
        }
    }
    Ok(())
}

/// Returns whether `method` is an HTTP method in upper case.
pub fn is_method(method: &str) -> bool {
    matches!(method, "GET" | "HEAD" | "POST" | "PUT" | "PATCH" | "DELETE" | "CONNECT" | "OPTIONS" | "TRACE")
}

impl HeaderModifiers {
    /// Returns whether no header is modified.
    pub fn is_noop(&self) -> bool {
        self.add.is_empty() && self.set.is_empty() && self.remove.is_empty()
    }
}

impl PassiveHealthCheck {
    /// Rejects negative durations and percentages above 100.
    pub fn check(&self) -> Result<(), HealthCheckError> {
        let percent = |value: Option<u32>| value.is_none_or(|value| value <= 100);
        match self {
            _ if self.interval.0.0 < 0 => Err(HealthCheckError::Negative("interval")),
            _ if !percent(self.enforcing_consecutive_5xx) => {
                Err(HealthCheckError::Percentage("enforcing_consecutive_5xx"))
            }
            _ if !percent(self.max_ejection_percent) => Err(HealthCheckError::Percentage("max_ejection_percent")),
            _ if self.base_ejection_time.is_some_and(|time| time.0.0 < 0) => {
                Err(HealthCheckError::Negative("base_ejection_time"))
            }
            _ => Ok(()),
        }
    }
}

impl AccessLogs {
    /// Rejects conflicting settings.
    pub fn check(&self) -> Result<(), AccessLogsError> {
        match self.kind.as_str() {
            "" | "stderr" | "stdout" => {}
            "file" if self.path.is_empty() => return Err(AccessLogsError::MissingPath),
            "file" => {}
            kind => return Err(AccessLogsError::UnknownType(kind.to_owned())),
        }
        if !self.json_format.is_empty() && !self.text_format.is_empty() {
            return Err(AccessLogsError::BothFormats);
        }
        if self.kind != "file" && !self.path.is_empty() {
            return Err(AccessLogsError::UnexpectedPath);
        }
        if !self.json_format.is_empty()
            && let Err(error) = serde_json::from_str::<serde::de::IgnoredAny>(&self.json_format)
        {
            return Err(AccessLogsError::InvalidJson(error.to_string()));
        }
        Ok(())
    }
}

/// Rejects an unknown mTLS mode.
pub fn check_mutual_tls_mode(mode: &str) -> Result<(), InvalidMutualTlsMode> {
    match mode {
        "" | "strict" | PERMISSIVE => Ok(()),
        mode => Err(InvalidMutualTlsMode(mode.to_owned())),
    }
}

/// Returns a warning if the mTLS mode is permissive.
pub fn mutual_tls_warnings(mode: &str, subject: &str) -> Vec<String> {
    let warning = format!(
        "MutualTLSMode=permissive: {subject} can be called without certificates, which bypasses intentions. \
         Switch back to strict once all callers are in the mesh."
    );
    if mode == PERMISSIVE { vec![warning] } else { Vec::new() }
}

/// TLS versions; the numbered ones are in ascending order.
const TLS_VERSIONS: [&str; 5] = ["TLS_AUTO", "TLSv1_0", "TLSv1_1", "TLSv1_2", "TLSv1_3"];

/// Cipher suites that proxies support for TLS 1.2 and earlier.
const CIPHERS: [&str; 14] = [
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
];

/// Rejects unknown or conflicting TLS versions and cipher suites.
pub fn check_tls(min_version: &str, max_version: &str, ciphers: &[String]) -> Result<(), TlsError> {
    let rank = |version: &str| TLS_VERSIONS.iter().position(|known| *known == version);
    for version in [min_version, max_version] {
        if !version.is_empty() && rank(version).is_none() {
            return Err(TlsError::UnknownVersion(version.to_owned()));
        }
    }
    if let (Some(from @ 1..), Some(to @ 1..)) = (rank(min_version), rank(max_version))
        && to < from
    {
        return Err(TlsError::MaxBelowMin { max: max_version.to_owned(), min: min_version.to_owned() });
    }
    if !ciphers.is_empty() && min_version == "TLSv1_3" {
        return Err(TlsError::CiphersNotApplicable(min_version.to_owned()));
    }
    let unknown: Vec<String> = ciphers.iter().filter(|cipher| !CIPHERS.contains(&cipher.as_str())).cloned().collect();
    if !unknown.is_empty() {
        return Err(TlsError::UnknownCiphers(unknown));
    }
    Ok(())
}

/// A limit that metadata exceeds.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MetaError {
    /// There are too many pairs.
    #[error("Meta exceeds maximum element count {MAX_META_PAIRS}")]
    TooManyPairs,
    /// This key is too long.
    #[error("Meta key {} exceeds maximum length {MAX_META_KEY_BYTES}", go_quote(_0))]
    KeyTooLong(String),
    /// The value of this key is too long.
    #[error("Meta value for key {} exceeds maximum length {MAX_META_VALUE_BYTES}", go_quote(_0))]
    ValueTooLong(String),
}

/// A regular expression or header name that proxies cannot parse.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MatcherError {
    /// The regular expression does not compile.
    #[error("{field}: {source}")]
    Regex {
        /// Name of the field.
        field: &'static str,
        /// The cause.
        source: RegexError,
    },
    /// The name is not an HTTP token.
    #[error("{field}: invalid header name {}", go_quote(name))]
    HeaderName {
        /// Name of the field.
        field: &'static str,
        /// The name.
        name: String,
    },
}

/// An invalid list of HTTP methods.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MethodError {
    /// This is not an HTTP method.
    #[error("Methods contains an invalid method {}", go_quote(_0))]
    Unknown(String),
    /// This method is listed twice.
    #[error("Methods contains {} more than once", go_quote(_0))]
    Duplicate(String),
}

/// An invalid [`PassiveHealthCheck`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HealthCheckError {
    /// This duration is negative.
    #[error("passive health check {0} cannot be negative")]
    Negative(&'static str),
    /// This percentage is above 100.
    #[error("passive health check {0} must be a percentage between 0 and 100")]
    Percentage(&'static str),
}

/// Invalid [`AccessLogs`] settings.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AccessLogsError {
    /// The type is `file`, but there is no path.
    #[error("path must be specified when using file type access logs")]
    MissingPath,
    /// The type is not `file`, `stderr` or `stdout`.
    #[error("invalid access log type: {0}")]
    UnknownType(String),
    /// Both a JSON format and a text format are set.
    #[error("cannot specify both access log JSONFormat and TextFormat")]
    BothFormats,
    /// A path is set, but the type is not `file`.
    #[error("path is only valid for file type access logs")]
    UnexpectedPath,
    /// The JSON format does not parse, with the parser's message.
    #[error("invalid access log json for JSON format: {0}")]
    InvalidJson(String),
}

/// An mTLS mode other than `strict` and `permissive`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Invalid MutualTLSMode {}. Must be one of \"\", \"strict\", or \"permissive\".", go_quote(_0))]
pub struct InvalidMutualTlsMode(pub String);

/// Invalid TLS versions or cipher suites.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TlsError {
    /// This is not a TLS version.
    #[error("no matching TLS version found for {0}, please specify one of [{known}]", known = TLS_VERSIONS.join(", "))]
    UnknownVersion(String),
    /// The maximum version is lower than the minimum.
    #[error("configuring max version {max} less than the configured min version {min} is invalid")]
    MaxBelowMin {
        /// The maximum version.
        max: String,
        /// The minimum version.
        min: String,
    },
    /// Cipher suites are set, but this minimum version does not use them.
    #[error(
        "configuring CipherSuites is only applicable to connections negotiated with TLS 1.2 or earlier, \
         TLSMinVersion is set to {0}"
    )]
    CiphersNotApplicable(String),
    /// Proxies do not support these cipher suites.
    #[error(
        "no matching Envoy TLS cipher suite found for {}, please specify one of [{}]",
        _0.join(","),
        CIPHERS.join(", ")
    )]
    UnknownCiphers(Vec<String>),
}
