//! TLS client configurations that share one trust store and one certificate. Each combination of
//! options is built on first use.

use super::settings::MinVersion;
use super::settings::versions;
use super::verify::LenientVerifier;
use super::{Certificate, Identity, ProtocolError, pem, provider};
use rustls::crypto::CryptoProvider;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, SupportedProtocolVersion};
use std::sync::{Arc, OnceLock};

/// The ALPN protocol that a client offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alpn {
    /// No ALPN.
    Nothing,
    /// `http/1.1`.
    Http1,
    /// `h2`.
    H2,
}

/// The CAs to trust.
#[derive(Clone)]
pub enum Roots {
    /// The system trust store.
    System,
    /// A custom trust store.
    Custom(Arc<rustls::RootCertStore>),
}

/// Builds and shares client configurations.
pub struct Clients {
    roots: Roots,
    identity: Option<Identity>,
    provider: Arc<CryptoProvider>,
    versions: &'static [&'static SupportedProtocolVersion],
    /// Indexed by `skip_verify` and ALPN protocol.
    configs: [OnceLock<Result<Arc<ClientConfig>, ProtocolError>>; 6],
}

impl Clients {
    /// Creates clients that trust the system roots and present no certificate.
    pub fn system() -> Clients {
        Clients::new(Roots::System, None)
    }

    /// Creates clients that trust the given CAs and present no certificate.
    pub fn trusting(cas: &[Certificate]) -> Clients {
        Clients::new(Roots::Custom(Arc::new(pem::store(cas))), None)
    }

    /// Creates clients with the given roots and optional client certificate.
    pub fn new(roots: Roots, identity: Option<Identity>) -> Clients {
        Clients {
            roots,
            identity,
            provider: provider(),
            versions: versions(MinVersion::default()),
            configs: Default::default(),
        }
    }

    /// Sets the minimum TLS version and the cipher suites.
    pub(super) fn with_protocols(self, min_version: MinVersion, suites: &[String]) -> Clients {
        Clients { provider: super::settings::provider_with(suites), versions: versions(min_version), ..self }
    }

    /// Returns the configuration for the given options.
    ///
    /// # Errors
    /// Returns an error if the TLS versions and cipher suites are incompatible.
    pub fn get(&self, skip_verify: bool, alpn: Alpn) -> Result<Arc<ClientConfig>, ProtocolError> {
        self.configs[usize::from(skip_verify) * 3 + alpn as usize].get_or_init(|| self.build(skip_verify, alpn)).clone()
    }

    fn build(&self, skip_verify: bool, alpn: Alpn) -> Result<Arc<ClientConfig>, ProtocolError> {
        let builder =
            ClientConfig::builder_with_provider(self.provider.clone()).with_protocol_versions(self.versions)?;
        let builder = if skip_verify {
            builder.dangerous().with_custom_certificate_verifier(LenientVerifier::accept_any())
        } else {
            match &self.roots {
                Roots::System => {
                    let mut roots = rustls::RootCertStore::empty();
                    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
                    builder.with_root_certificates(roots)
                }
                Roots::Custom(roots) => builder.with_root_certificates(roots.clone()),
            }
        };
        let mut config = match &self.identity {
            Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity.clone()))),
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = match alpn {
            Alpn::Nothing => Vec::new(),
            Alpn::Http1 => vec![b"http/1.1".to_vec()],
            Alpn::H2 => vec![b"h2".to_vec()],
        };
        Ok(Arc::new(config))
    }
}
