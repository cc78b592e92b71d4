//! TLS and mTLS configuration for an agent's ports and outgoing connections (`spec/acl-and-tls.md`
//! 14).
//!
//! A [`Configurator`] turns [`Settings`] and PEM files into rustls configurations. A reload swaps
//! them all atomically and leaves open connections unchanged. [`Clients`] caches client
//! configurations, [`verify`] holds the certificate verifiers, and [`x509`] creates and parses
//! certificates. This crate opens no sockets and is independent of the application protocols.

pub mod clients;
mod configurator;
mod error;
#[doc(hidden)]
pub mod fuzzing;
pub mod go_errors;
pub mod pem;
mod ports;
pub mod settings;
pub mod verify;
pub mod x509;

pub use clients::{Alpn, Clients, Roots};
pub use configurator::{Configurator, Prepared};
pub use error::{ConfigError, NotAServer, PemError, ProtocolError, VerifyError};
pub use ports::{AutoTls, GOSSIP_PACKETS, GOSSIP_STREAM, Incoming, native_kind, native_protocol};
pub use settings::{Settings, TlsConfig, TlsProtocol};

use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;
use std::sync::{Arc, OnceLock};

/// A certificate chain and its private key.
pub type Identity = Arc<CertifiedKey>;

/// A DER-encoded certificate.
pub type Certificate = CertificateDer<'static>;

/// Returns the shared crypto provider (ring).
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: OnceLock<Arc<CryptoProvider>> = OnceLock::new();
    PROVIDER.get_or_init(|| Arc::new(rustls::crypto::ring::default_provider())).clone()
}
