//! Types and validation helpers shared by several kinds of config entry.

use crate::shape::{Nanos, records};
use serde_json::Value;
use std::collections::BTreeMap;
use tribune_codec::go_quote;
use tribune_filter::go_regex::compile_whole;
use tribune_types::service::PERMISSIVE;
use tribune_types::validate::{error_list, is_header_name};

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

/// Returns a validation error with the given message.
pub fn reject<T>(message: impl Into<String>) -> Result<T, String> {
    Err(message.into())
}

/// Combines errors into one message. Returns `Ok` if there are none.
pub fn combine_errors(errors: &[String]) -> Result<(), String> {
    error_list(errors).map_or(Ok(()), Err)
}

/// Returns whether the protocol is HTTP-based, and so supports routes, splits and L7 permissions.
pub fn is_http(protocol: &str) -> bool {
    matches!(protocol, "http" | "http2" | "grpc")
}

/// Returns every limit that the metadata exceeds.
pub fn meta_errors(meta: &Meta) -> Vec<String> {
    let mut errors = Vec::new();
    if meta.len() > MAX_META_PAIRS {
        errors.push(format!("Meta exceeds maximum element count {MAX_META_PAIRS}"));
    }
    for (key, value) in meta {
        if key.len() > MAX_META_KEY_BYTES {
            errors.push(format!("Meta key {} exceeds maximum length {MAX_META_KEY_BYTES}", go_quote(key)));
        }
        if value.len() > MAX_META_VALUE_BYTES {
            errors.push(format!("Meta value for key {} exceeds maximum length {MAX_META_VALUE_BYTES}", go_quote(key)));
        }
    }
    errors
}

/// Rejects metadata that exceeds the size limits.
pub fn check_meta(meta: &Meta) -> Result<(), String> {
    combine_errors(&meta_errors(meta))
}

/// Returns whether `name` is a valid DNS name: labels of 1 to 63 bytes, 255 in total.
pub fn is_domain_name(name: &str) -> bool {
    let name = name.strip_suffix('.').unwrap_or(name);
    !name.is_empty() && name.len() < 255 && name.split('.').all(|label| (1..64).contains(&label.len()))
}

/// Rejects an invalid regular expression. Envoy would reject the whole xDS update and keep its old
/// rules.
pub fn check_regex(field: &str, expression: &str) -> Result<(), String> {
    if expression.is_empty() {
        return Ok(());
    }
    match compile_whole(expression, false) {
        Err(reason) => reject(format!("{field}: {reason}")),
        Ok(_) => Ok(()),
    }
}

/// Rejects an invalid header name. Pseudo-headers, which start with a colon, are allowed.
pub fn check_header_name(field: &str, name: &str) -> Result<(), String> {
    let plain = name.strip_prefix(':').unwrap_or(name);
    match plain.is_empty() || is_header_name(plain) {
        true => Ok(()),
        false => reject(format!("{field}: invalid header name {}", go_quote(name))),
    }
}

/// Rejects unknown and duplicate HTTP methods.
pub fn check_methods(methods: &[String], prefix: &str) -> Result<(), String> {
    for (at, method) in methods.iter().enumerate() {
        if !is_method(method) {
            return reject(format!("{prefix}Methods contains an invalid method {}", go_quote(method)));
        }
        if methods[..at].contains(method) {
            return reject(format!("{prefix}Methods contains {} more than once", go_quote(method)));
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
    pub fn check(&self) -> Result<(), String> {
        let percent = |value: Option<u32>| value.is_none_or(|value| value <= 100);
        let (what, reason) = match self {
            _ if self.interval.0.0 < 0 => ("interval", "cannot be negative"),
            _ if !percent(self.enforcing_consecutive_5xx) => {
                ("enforcing_consecutive_5xx", "must be a percentage between 0 and 100")
            }
            _ if !percent(self.max_ejection_percent) => {
                ("max_ejection_percent", "must be a percentage between 0 and 100")
            }
            _ if self.base_ejection_time.is_some_and(|time| time.0.0 < 0) => {
                ("base_ejection_time", "cannot be negative")
            }
            _ => return Ok(()),
        };
        reject(format!("passive health check {what} {reason}"))
    }
}

impl AccessLogs {
    /// Rejects conflicting settings.
    pub fn check(&self) -> Result<(), String> {
        match self.kind.as_str() {
            "" | "stderr" | "stdout" => {}
            "file" if self.path.is_empty() => return reject("path must be specified when using file type access logs"),
            "file" => {}
            kind => return reject(format!("invalid access log type: {kind}")),
        }
        if !self.json_format.is_empty() && !self.text_format.is_empty() {
            return reject("cannot specify both access log JSONFormat and TextFormat");
        }
        if self.kind != "file" && !self.path.is_empty() {
            return reject("path is only valid for file type access logs");
        }
        if !self.json_format.is_empty()
            && let Err(error) = serde_json::from_str::<serde::de::IgnoredAny>(&self.json_format)
        {
            return reject(format!("invalid access log json for JSON format: {error}"));
        }
        Ok(())
    }
}

/// Rejects an unknown mTLS mode.
pub fn check_mutual_tls_mode(mode: &str) -> Result<(), String> {
    match mode {
        "" | "strict" | PERMISSIVE => Ok(()),
        mode => reject(format!(
            "Invalid MutualTLSMode {}. Must be one of \"\", \"strict\", or \"permissive\".",
            go_quote(mode)
        )),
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
pub fn check_tls(min_version: &str, max_version: &str, ciphers: &[String]) -> Result<(), String> {
    let rank = |version: &str| TLS_VERSIONS.iter().position(|known| *known == version);
    for version in [min_version, max_version] {
        if !version.is_empty() && rank(version).is_none() {
            let known = TLS_VERSIONS.join(", ");
            return reject(format!("no matching TLS version found for {version}, please specify one of [{known}]"));
        }
    }
    if let (Some(from @ 1..), Some(to @ 1..)) = (rank(min_version), rank(max_version))
        && to < from
    {
        return reject(format!(
            "configuring max version {max_version} less than the configured min version {min_version} is invalid"
        ));
    }
    if !ciphers.is_empty() && min_version == "TLSv1_3" {
        return reject(format!(
            "configuring CipherSuites is only applicable to connections negotiated with TLS 1.2 or earlier, TLSMinVersion \
             is set to {min_version}"
        ));
    }
    let unknown: Vec<&str> = ciphers.iter().map(String::as_str).filter(|cipher| !CIPHERS.contains(cipher)).collect();
    if !unknown.is_empty() {
        let (unknown, known) = (unknown.join(","), CIPHERS.join(", "));
        return reject(format!(
            "no matching Envoy TLS cipher suite found for {unknown}, please specify one of [{known}]"
        ));
    }
    Ok(())
}
