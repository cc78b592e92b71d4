//! What several kinds of entries have in common, and the checks that go with it.

use crate::shape::{Nanos, records};
use serde_json::Value;
use std::collections::BTreeMap;
use tribune_filter::go_regex::compile_whole;
use tribune_types::go_quote;
use tribune_types::service::PERMISSIVE;
use tribune_types::validate::error_list;
use tribune_types::validate::is_header_name;

/// Metadata of an entry.
pub type Meta = BTreeMap<String, String>;

/// Stands for all services.
pub const WILDCARD: &str = "*";

/// Most metadata pairs.
const META_PAIRS: usize = 64;
/// Longest metadata key, bytes.
const META_KEY: usize = 128;
/// Longest metadata value and longest description, bytes.
pub const META_VALUE: usize = 512;

records! {
    /// Changes of HTTP headers.
    HeaderModifiers {
        /// Added to what is there.
        "Add" => add: Meta;
        /// Put in the place of what is there.
        "Set" => set: Meta;
        /// Names that are taken out.
        "Remove" => remove: Vec<String>;
    }

    /// When an instance that fails is left alone for a while.
    PassiveHealthCheck {
        /// Time between looks.
        "Interval" => interval: Nanos;
        /// Failures in a row that make it fail.
        "MaxFailures" => max_failures: u32;
        /// How often that has a consequence, per cent.
        "EnforcingConsecutive5xx" => enforcing_consecutive_5xx: Option<u32>;
        /// Most instances that may be left alone, per cent.
        "MaxEjectionPercent" => max_ejection_percent: Option<u32>;
        /// Shortest time for which one is left alone.
        "BaseEjectionTime" => base_ejection_time: Option<Nanos>;
    }

    /// An addition to what proxies are told.
    EnvoyExtension {
        /// One of the built-in ones.
        "Name" => name: String, always;
        /// Nothing works without it.
        "Required" => required: bool, always;
        /// What it wants to know.
        "Arguments" => arguments: BTreeMap<String, Value>, always;
        /// Versions of the servers that it is for.
        "ConsulVersion" => consul_version: String, always;
        /// Versions of Envoy that it is for.
        "EnvoyVersion" => envoy_version: String, always;
    }

    /// Logs of proxies.
    AccessLogs {
        /// There are any.
        "Enabled" => enabled: bool;
        /// None of connections that no listener wants.
        "DisableListenerLogs" => disable_listener_logs: bool;
        /// `file`, `stderr` or `stdout`.
        "Type" => kind: String;
        /// The file.
        "Path" => path: String;
        /// Form of a line in JSON.
        "JSONFormat" => json_format: String;
        /// Form of a line as text.
        "TextFormat" => text_format: String;
    }

    /// Versions and ciphers of a listener.
    TlsBounds {
        /// Oldest version.
        "TLSMinVersion" => tls_min_version: String;
        /// Newest version.
        "TLSMaxVersion" => tls_max_version: String;
        /// Ciphers up to TLS 1.2.
        "CipherSuites" => cipher_suites: Vec<String>;
    }
}

/// Refuses with a text.
pub fn refuse<T>(text: impl Into<String>) -> Result<T, String> {
    Err(text.into())
}

/// Several errors in one text.
pub fn all(errors: &[String]) -> Result<(), String> {
    error_list(errors).map_or(Ok(()), Err)
}

/// The routes, splits and permissions of HTTP have a meaning for this protocol.
pub fn is_http(protocol: &str) -> bool {
    matches!(protocol, "http" | "http2" | "grpc")
}

/// What is wrong with metadata.
pub fn meta_errors(meta: &Meta) -> Vec<String> {
    let mut errors = Vec::new();
    if meta.len() > META_PAIRS {
        errors.push(format!("Meta exceeds maximum element count {META_PAIRS}"));
    }
    for (key, value) in meta {
        if key.len() > META_KEY {
            errors.push(format!("Meta key {} exceeds maximum length {META_KEY}", go_quote(key)));
        }
        if value.len() > META_VALUE {
            errors.push(format!("Meta value for key {} exceeds maximum length {META_VALUE}", go_quote(key)));
        }
    }
    errors
}

/// Refuses metadata that is too long.
pub fn check_meta(meta: &Meta) -> Result<(), String> {
    all(&meta_errors(meta))
}

/// Refuses a name that cannot stand in DNS: labels of 1 to 63 bytes, 255 in all.
pub fn is_domain_name(name: &str) -> bool {
    let name = name.strip_suffix('.').unwrap_or(name);
    !name.is_empty() && name.len() < 255 && name.split('.').all(|label| (1..64).contains(&label.len()))
}

/// Refuses what is no regular expression. Envoy would refuse all that it is told together with it, and go on with older rules.
pub fn check_regex(field: &str, expression: &str) -> Result<(), String> {
    if expression.is_empty() {
        return Ok(());
    }
    match compile_whole(expression, false) {
        Err(why) => refuse(format!("{field}: {why}")),
        Ok(_) => Ok(()),
    }
}

/// Refuses what no header can be called; those with a colon in front stand for other parts of a request.
pub fn check_header_name(field: &str, name: &str) -> Result<(), String> {
    let plain = name.strip_prefix(':').unwrap_or(name);
    match plain.is_empty() || is_header_name(plain) {
        true => Ok(()),
        false => refuse(format!("{field}: no header can be called {}", go_quote(name))),
    }
}

/// Refuses what is no HTTP method, and one that stands twice.
pub fn check_methods(methods: &[String], prefix: &str) -> Result<(), String> {
    for (at, method) in methods.iter().enumerate() {
        if !is_method(method) {
            return refuse(format!("{prefix}Methods contains an invalid method {}", go_quote(method)));
        }
        if methods[..at].contains(method) {
            return refuse(format!("{prefix}Methods contains {} more than once", go_quote(method)));
        }
    }
    Ok(())
}

/// A method of HTTP, in capitals.
pub fn is_method(method: &str) -> bool {
    matches!(method, "GET" | "HEAD" | "POST" | "PUT" | "PATCH" | "DELETE" | "CONNECT" | "OPTIONS" | "TRACE")
}

impl HeaderModifiers {
    /// It changes nothing.
    pub fn is_idle(&self) -> bool {
        self.add.is_empty() && self.set.is_empty() && self.remove.is_empty()
    }
}

impl PassiveHealthCheck {
    /// Refuses times below zero and more than all.
    pub fn check(&self) -> Result<(), String> {
        let percent = |value: Option<u32>| value.is_none_or(|value| value <= 100);
        let (what, why) = match self {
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
        refuse(format!("passive health check {what} {why}"))
    }
}

impl AccessLogs {
    /// Refuses settings that contradict each other.
    pub fn check(&self) -> Result<(), String> {
        match self.kind.as_str() {
            "" | "stderr" | "stdout" => {}
            "file" if self.path.is_empty() => return refuse("path must be specified when using file type access logs"),
            "file" => {}
            kind => return refuse(format!("invalid access log type: {kind}")),
        }
        if !self.json_format.is_empty() && !self.text_format.is_empty() {
            return refuse("cannot specify both access log JSONFormat and TextFormat");
        }
        if self.kind != "file" && !self.path.is_empty() {
            return refuse("path is only valid for file type access logs");
        }
        if !self.json_format.is_empty()
            && let Err(error) = serde_json::from_str::<serde::de::IgnoredAny>(&self.json_format)
        {
            return refuse(format!("invalid access log json for JSON format: {error}"));
        }
        Ok(())
    }
}

/// Refuses a mode of mutual TLS that is none.
pub fn check_mutual_tls_mode(mode: &str) -> Result<(), String> {
    match mode {
        "" | "strict" | PERMISSIVE => Ok(()),
        mode => refuse(format!(
            "Invalid MutualTLSMode {}. Must be one of \"\", \"strict\", or \"permissive\".",
            go_quote(mode)
        )),
    }
}

/// What is to be said about services that take connections without certificates.
pub fn mutual_tls_warnings(mode: &str, whose: &str) -> Vec<String> {
    let text = format!(
        "MutualTLSMode=permissive: {whose} can be called without certificates, and then no intention holds. \
         Go back to strict once all callers are in the mesh."
    );
    if mode == PERMISSIVE { vec![text] } else { Vec::new() }
}

/// Versions of TLS, the numbered ones in their order.
const TLS_VERSIONS: [&str; 5] = ["TLS_AUTO", "TLSv1_0", "TLSv1_1", "TLSv1_2", "TLSv1_3"];

/// Ciphers that proxies have up to TLS 1.2.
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

/// Refuses versions and ciphers that are unknown or contradict each other.
pub fn check_tls(least: &str, most: &str, ciphers: &[String]) -> Result<(), String> {
    let place = |version: &str| TLS_VERSIONS.iter().position(|known| *known == version);
    for version in [least, most] {
        if !version.is_empty() && place(version).is_none() {
            let known = TLS_VERSIONS.join(", ");
            return refuse(format!("no matching TLS version found for {version}, please specify one of [{known}]"));
        }
    }
    if let (Some(from @ 1..), Some(to @ 1..)) = (place(least), place(most))
        && to < from
    {
        return refuse(format!(
            "configuring max version {most} less than the configured min version {least} is invalid"
        ));
    }
    if !ciphers.is_empty() && least == "TLSv1_3" {
        return refuse(format!(
            "configuring CipherSuites is only applicable to connections negotiated with TLS 1.2 or earlier, TLSMinVersion \
             is set to {least}"
        ));
    }
    let unknown: Vec<&str> = ciphers.iter().map(String::as_str).filter(|cipher| !CIPHERS.contains(cipher)).collect();
    if !unknown.is_empty() {
        let (unknown, known) = (unknown.join(","), CIPHERS.join(", "));
        return refuse(format!(
            "no matching Envoy TLS cipher suite found for {unknown}, please specify one of [{known}]"
        ));
    }
    Ok(())
}
