//! TLS settings, and the names of protocol versions and cipher suites.

use super::{ProtocolError, provider};
use rustls::crypto::CryptoProvider;
use rustls::{CipherSuite, ProtocolVersion, SupportedProtocolVersion};
use std::sync::Arc;

/// One `tls.*` block, with `tls.defaults` applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsProtocol {
    /// CA bundle file. Takes precedence over `ca_path`.
    pub ca_file: String,
    /// Directory of CA files.
    pub ca_path: String,
    /// Certificate file.
    pub cert_file: String,
    /// Private key file.
    pub key_file: String,
    /// Minimum TLS version.
    pub tls_min_version: MinVersion,
    /// Cipher suites, by their Go names.
    pub tls_cipher_suites: Vec<String>,
    /// Whether to require client certificates (mTLS).
    pub verify_incoming: bool,
    /// Whether to dial with TLS and verify the server's certificate.
    pub verify_outgoing: bool,
    /// Whether to verify the server's host name.
    pub verify_server_hostname: bool,
    /// Whether gRPC serves the certificate issued through auto TLS.
    pub use_auto_cert: bool,
}

impl TlsProtocol {
    /// Returns whether a CA is configured.
    pub fn has_ca(&self) -> bool {
        !self.ca_file.is_empty() || !self.ca_path.is_empty()
    }
}

/// The `tls` block and related top-level settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsConfig {
    /// Server RPC.
    pub internal_rpc: TlsProtocol,
    /// HTTPS.
    pub https: TlsProtocol,
    /// gRPC.
    pub grpc: TlsProtocol,
    /// Default server name for health checks.
    pub server_name: String,
    /// Whether health checks present the agent's certificate.
    pub enable_agent_tls_for_checks: bool,
}

/// The input to a [`super::Configurator`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// The per-protocol settings.
    pub tls: TlsConfig,
    /// Name of the node.
    pub node_name: String,
    /// The local datacenter.
    pub datacenter: String,
    /// DNS domain, with or without a trailing dot.
    pub domain: String,
    /// Whether the agent gets its certificate from the servers (`auto_encrypt.tls`,
    /// `auto_config.enabled`).
    pub auto: bool,
    /// Whether this server issues certificates (`auto_encrypt.allow_tls`,
    /// `auto_config.authorization`), and so accepts those requests without a client certificate.
    pub allows_auto: bool,
}

impl Settings {
    /// Returns the name in the certificates of a datacenter's servers: `server.<dc>.<domain>`.
    pub fn server_name(&self, datacenter: &str) -> String {
        format!("server.{datacenter}.{}", self.domain.trim_end_matches('.'))
    }
}

/// The minimum TLS version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MinVersion {
    /// TLS 1.2.
    #[default]
    Tls12,
    /// TLS 1.3.
    Tls13,
}

impl MinVersion {
    /// Parses a configured version name. Versions before 1.2 are accepted but treated as 1.2.
    pub fn parse(name: &str) -> Option<MinVersion> {
        match name {
            "TLS_AUTO" | "TLSv1_0" | "TLSv1_1" | "TLSv1_2" => Some(MinVersion::Tls12),
            "TLSv1_3" => Some(MinVersion::Tls13),
            _ => None,
        }
    }

    /// Returns the name used in configuration files.
    pub fn name(self) -> &'static str {
        match self {
            MinVersion::Tls12 => "TLSv1_2",
            MinVersion::Tls13 => "TLSv1_3",
        }
    }
}

/// The TLS 1.2 cipher suites that may be configured. The CBC suites map to `None`: they are
/// recognized but unsupported, because they are vulnerable to padding oracle attacks.
pub const SUITES: [(&str, Option<CipherSuite>); 10] = [
    ("TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA", None),
    ("TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA", None),
    ("TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA", None),
    ("TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA", None),
    ("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", Some(CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256)),
    ("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384", Some(CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384)),
    ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", Some(CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256)),
    ("TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", Some(CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384)),
    ("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256", Some(CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256)),
    ("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256", Some(CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256)),
];

/// Looks up a cipher suite by name. Returns `Some(None)` if it is recognized but unsupported.
pub fn suite(name: &str) -> Option<Option<CipherSuite>> {
    SUITES.iter().find(|(known, _)| *known == name).map(|(_, suite)| *suite)
}

static SINCE_1_3: &[&SupportedProtocolVersion] = &[&rustls::version::TLS13];
static SINCE_1_2: &[&SupportedProtocolVersion] = &[&rustls::version::TLS13, &rustls::version::TLS12];

/// Returns the supported versions from `min_version` up.
pub(super) fn versions(min_version: MinVersion) -> &'static [&'static SupportedProtocolVersion] {
    match min_version {
        MinVersion::Tls12 => SINCE_1_2,
        MinVersion::Tls13 => SINCE_1_3,
    }
}

static ONLY_1_2: &[&SupportedProtocolVersion] = &[&rustls::version::TLS12];

/// Returns the supported versions between two configured names, inclusive. An empty name means no
/// bound.
///
/// # Errors
/// Returns an error if the range contains no supported version.
pub fn versions_between(
    oldest: &str,
    newest: &str,
) -> Result<&'static [&'static SupportedProtocolVersion], ProtocolError> {
    let min_version = MinVersion::parse(oldest).unwrap_or_default();
    match (min_version, newest) {
        (_, "TLSv1_0" | "TLSv1_1") => Err(ProtocolError::VersionTooOld),
        (MinVersion::Tls12, "TLSv1_2") => Ok(ONLY_1_2),
        (MinVersion::Tls13, "TLSv1_2") => Err(ProtocolError::EmptyVersionRange),
        _ => Ok(versions(min_version)),
    }
}

/// Returns a provider limited to the given TLS 1.2 suites in order, or all of them if the list is
/// empty. TLS 1.3 suites are always included.
pub fn provider_with(suites: &[String]) -> Arc<CryptoProvider> {
    if suites.is_empty() {
        return provider();
    }
    let mut chosen = provider().as_ref().clone();
    let all = std::mem::take(&mut chosen.cipher_suites);
    let is_tls13 = |suite: &rustls::SupportedCipherSuite| suite.version().version == ProtocolVersion::TLSv1_3;
    chosen.cipher_suites = all.iter().copied().filter(is_tls13).collect();
    let requested = suites.iter().filter_map(|name| suite(name).flatten());
    chosen
        .cipher_suites
        .extend(requested.filter_map(|requested| all.iter().copied().find(|known| known.suite() == requested)));
    Arc::new(chosen)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls12_suites_are_filtered_and_tls13_suites_remain() {
        let names = ["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA"].map(str::to_owned);
        let chosen = provider_with(&names);
        let suites: Vec<_> = chosen.cipher_suites.iter().map(rustls::SupportedCipherSuite::suite).collect();
        assert_eq!(suites.last(), Some(&CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256));
        assert_eq!(suites.len(), 4, "three of TLS 1.3 and the one that was named: {suites:?}");
    }

    #[test]
    fn version_range_respects_both_bounds() {
        let supported = |oldest, newest| versions_between(oldest, newest).map(<[_]>::len).ok();
        assert_eq!(
            (supported("", ""), supported("TLSv1_0", "TLSv1_3"), supported("TLSv1_3", "TLS_AUTO")),
            (Some(2), Some(2), Some(1))
        );
        assert_eq!(
            (supported("", "TLSv1_2"), supported("TLSv1_3", "TLSv1_2"), supported("", "TLSv1_1")),
            (Some(1), None, None)
        );
    }

    #[test]
    fn every_supported_suite_is_available() {
        let names: Vec<String> = SUITES.iter().map(|(name, _)| (*name).to_owned()).collect();
        let supported = SUITES.iter().filter(|(_, suite)| suite.is_some()).count();
        assert_eq!(provider_with(&names).cipher_suites.len(), supported + 3);
    }

    #[test]
    fn server_names_have_no_trailing_dot() {
        let settings = Settings { domain: "consul.".into(), ..Settings::default() };
        assert_eq!(settings.server_name("dc1"), "server.dc1.consul");
    }
}
