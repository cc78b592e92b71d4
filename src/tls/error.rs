//! Errors of loading TLS material, building configurations and verifying certificates. Their
//! messages match Consul's, which for the most part come from Go's standard library.

use crate::go_errors::{certificate_message, error_message, lowercase_first};
use crate::pem::MAX_FILE_BYTES;
use crate::x509::{CsrError, EncodeError, KeyError, MalformedCertificate};
use rustls::server::VerifierBuilderError;
use std::io;
use tribune_types::error::os_message;

/// Why certificates or a key could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum PemError {
    /// A file could not be read.
    #[error("open {path}: {}", os_message(.source))]
    Read {
        /// The file.
        path: String,
        /// The cause.
        source: io::Error,
    },
    /// A file exceeds the size limit.
    #[error("open {path}: more than {MAX_FILE_BYTES} bytes")]
    TooLarge {
        /// The file.
        path: String,
    },
    /// The data has no certificate, or a malformed block.
    #[error("tls: failed to find any PEM data in certificate input")]
    NoCertificate,
    /// The data has no private key.
    #[error("tls: failed to find any PEM data in key input")]
    NoKey,
    /// The private key belongs to another certificate.
    #[error("tls: private key does not match public key")]
    KeyMismatch,
    /// rustls cannot use the certificate or the key.
    #[error("tls: {}", lowercase_first(&.0.to_string()))]
    Unusable(#[source] rustls::Error),
    /// A file has no certificate that can serve as a trust anchor.
    #[error("Couldn't parse PEM in: {path}")]
    NoUsableCa {
        /// The file.
        path: String,
    },
    /// A CA file could not be loaded.
    #[error("Error loading from {path}: {source}")]
    CaFile {
        /// The file.
        path: String,
        /// The cause.
        source: Box<PemError>,
    },
    /// The CA directory could not be listed.
    #[error("lstat {path}: {}", os_message(.source))]
    CaDirectory {
        /// The directory.
        path: String,
        /// The cause.
        source: io::Error,
    },
    /// The CA directory contains no files.
    #[error("Error loading from CAPath: no CAs found")]
    EmptyCaDirectory,
}

impl PemError {
    /// Returns the file or directory that the message names, if any.
    pub fn path(&self) -> Option<&str> {
        match self {
            PemError::Read { path, .. }
            | PemError::TooLarge { path }
            | PemError::NoUsableCa { path }
            | PemError::CaFile { path, .. }
            | PemError::CaDirectory { path, .. } => Some(path),
            PemError::NoCertificate
            | PemError::NoKey
            | PemError::KeyMismatch
            | PemError::Unusable(_)
            | PemError::EmptyCaDirectory => None,
        }
    }
}

/// Why the configured TLS versions and cipher suites allow no connection.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProtocolError {
    /// The maximum version is older than TLS 1.2.
    #[error("TLS versions before 1.2 are not supported")]
    VersionTooOld,
    /// No version lies between the minimum and the maximum.
    #[error("the minimum TLS version is greater than the maximum")]
    EmptyVersionRange,
    /// rustls rejects the combination of versions and cipher suites.
    #[error("{}", error_message(.0, ""))]
    Incompatible(#[from] rustls::Error),
}

/// Why an agent's TLS settings are unusable.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// `ca_file` or `ca_path` could not be loaded.
    #[error(transparent)]
    Ca(PemError),
    /// `cert_file` and `key_file` could not be loaded.
    #[error("Failed to load cert/key pair: {0}")]
    KeyPair(#[source] PemError),
    /// `verify_outgoing` is set without a CA.
    #[error("VerifyOutgoing set but no CA certificates were provided")]
    OutgoingWithoutCa,
    /// `verify_incoming` is set without a CA.
    #[error("VerifyIncoming set but no CA certificates were provided")]
    IncomingWithoutCa,
    /// `verify_incoming` is set without a certificate.
    #[error(
        "VerifyIncoming requires either a Cert and Key pair in the configuration file, or \
         auto_encrypt/auto_config be enabled"
    )]
    IncomingWithoutCertificate,
    /// The versions and cipher suites are unusable.
    #[error(transparent)]
    Protocol(#[from] ProtocolError),
    /// The CAs cannot be used to verify clients.
    #[error(transparent)]
    ClientVerifier(#[from] VerifierBuilderError),
    /// The keys for session tickets could not be generated.
    #[error("{}", error_message(.0, ""))]
    TicketKeys(#[source] rustls::Error),
}

impl ConfigError {
    /// Returns the file or directory that the message names, if any.
    pub fn path(&self) -> Option<&str> {
        match self {
            ConfigError::Ca(error) | ConfigError::KeyPair(error) => error.path(),
            _ => None,
        }
    }
}

/// Why a certificate chain failed verification.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    /// The chain is empty.
    #[error("tls: client didn't provide a certificate")]
    NoCertificate,
    /// The roots cannot be used for verification, for example because there are none.
    #[error(transparent)]
    Roots(#[from] VerifierBuilderError),
    /// The expected name is neither a DNS name nor an IP address.
    #[error("x509: invalid name {0:?}")]
    InvalidName(String),
    /// The certificate is malformed, untrusted, expired or not valid for the name.
    #[error("{}", rejection_message(.source, .name))]
    Rejected {
        /// The expected name.
        name: String,
        /// The cause.
        source: rustls::Error,
    },
}

fn rejection_message(error: &rustls::Error, name: &str) -> String {
    match error {
        rustls::Error::InvalidCertificate(reason) => certificate_message(reason, name),
        other => error_message(other, name),
    }
}

/// A client's certificate does not entitle it to server-only RPCs.
#[derive(Debug, thiserror::Error)]
#[error("AuthorizeServerConn failed certificate validation for certificate with a SAN.DNSName of {name}: {source}")]
pub struct NotAServer {
    /// The name in the certificates of this datacenter's servers.
    pub name: String,
    /// The cause.
    pub source: VerifyError,
}

/// Lets endpoints propagate these errors with `?`. Only the message crosses the wire.
macro_rules! into_endpoint_error {
    ($($error:ty),*) => {$(
        impl From<$error> for tribune_types::Error {
            fn from(error: $error) -> Self {
                Self::new(error.to_string())
            }
        }
    )*};
}

into_endpoint_error!(PemError, ConfigError, KeyError, CsrError, EncodeError, MalformedCertificate);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Configurator, Settings, TlsProtocol};

    fn error_for(block: TlsProtocol) -> ConfigError {
        let mut settings = Settings::default();
        settings.tls.https = block;
        Configurator::new(settings).err().expect("invalid settings")
    }

    #[test]
    fn config_errors_name_the_offending_file() {
        let error = error_for(TlsProtocol { ca_file: "/nope.pem".into(), ..TlsProtocol::default() });
        assert_eq!(error.to_string(), "Error loading from /nope.pem: open /nope.pem: no such file or directory");
        assert_eq!(error.path(), Some("/nope.pem"));
        let error =
            error_for(TlsProtocol { cert_file: "/a.pem".into(), key_file: "/b.pem".into(), ..TlsProtocol::default() });
        assert_eq!(error.to_string(), "Failed to load cert/key pair: open /a.pem: no such file or directory");
        assert_eq!(error.path(), Some("/a.pem"));
        let error = error_for(TlsProtocol { verify_incoming: true, ..TlsProtocol::default() });
        assert!(matches!(error, ConfigError::IncomingWithoutCa), "{error}");
        assert_eq!(error.path(), None);
    }
}
