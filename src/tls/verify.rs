//! Certificate verification: relaxed verifiers for servers, and role checks for client
//! certificates.

use super::{Certificate, VerifyError, provider};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::sync::Arc;

/// How much of a server's certificate is verified. Handshake signatures are always verified.
#[derive(Debug)]
enum Verification {
    /// Accept any certificate.
    Skip,
    /// Verify the chain against these roots, but not the host name.
    Chain(Arc<RootCertStore>),
}

/// A server certificate verifier that skips the host name check, or all checks.
#[derive(Debug)]
pub struct LenientVerifier {
    verification: Verification,
    provider: Arc<CryptoProvider>,
}

impl LenientVerifier {
    /// Accepts any certificate, for `tls_skip_verify` and `CONSUL_HTTP_SSL_VERIFY=false`.
    pub fn accept_any() -> Arc<LenientVerifier> {
        Arc::new(LenientVerifier { verification: Verification::Skip, provider: provider() })
    }

    /// Verifies the chain but not the host name, for `verify_outgoing` without
    /// `verify_server_hostname`.
    pub fn chain(roots: Arc<RootCertStore>) -> Arc<LenientVerifier> {
        Arc::new(LenientVerifier { verification: Verification::Chain(roots), provider: provider() })
    }
}

impl ServerCertVerifier for LenientVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Verification::Chain(roots) = &self.verification {
            let cert = ParsedCertificate::try_from(end_entity)?;
            let algorithms = self.provider.signature_verification_algorithms.all;
            verify_server_cert_signed_by_trust_anchor(&cert, roots, intermediates, now, algorithms)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, cert, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, cert, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Verifies a client's chain against `roots` for client authentication, and returns the leaf.
/// `name` is used only in the error.
///
/// # Errors
/// Returns Go's error message if the chain is empty or invalid.
pub fn verify_client_chain<'a>(
    chain: &'a [Certificate],
    roots: &Arc<RootCertStore>,
    name: &str,
) -> Result<&'a Certificate, VerifyError> {
    let (cert, intermediates) = chain.split_first().ok_or(VerifyError::NoCertificate)?;
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider()).build()?;
    verifier.verify_client_cert(cert, intermediates, UnixTime::now()).map_err(rejected(name))?;
    Ok(cert)
}

/// Returns a function that adds the peer's expected name to a verification error.
fn rejected(name: &str) -> impl FnOnce(Error) -> VerifyError {
    move |source| VerifyError::Rejected { name: name.to_owned(), source }
}

/// Verifies a client's chain against `roots` for client authentication, and that the leaf is valid
/// for the role name `name`.
///
/// # Errors
/// Returns Go's error message if the chain is invalid or the name does not match.
pub fn verify_role(chain: &[Certificate], roots: &Arc<RootCertStore>, name: &str) -> Result<(), VerifyError> {
    let cert = verify_client_chain(chain, roots, name)?;
    let expected = ServerName::try_from(name.to_owned()).map_err(|_| VerifyError::InvalidName(name.to_owned()))?;
    let cert = ParsedCertificate::try_from(cert).map_err(rejected(name))?;
    verify_server_name(&cert, &expected).map_err(rejected(name))
}

/// Verifies that a server certificate is signed by one of `roots` and is valid for `name`.
///
/// # Errors
/// Returns Go's error message if the certificate is invalid or the name does not match.
pub fn verify_server_cert(cert: &Certificate, roots: &RootCertStore, name: &str) -> Result<(), VerifyError> {
    let parsed = ParsedCertificate::try_from(cert).map_err(rejected(name))?;
    let algorithms = provider().signature_verification_algorithms.all;
    verify_server_cert_signed_by_trust_anchor(&parsed, roots, &[], UnixTime::now(), algorithms)
        .map_err(rejected(name))?;
    let expected = ServerName::try_from(name.to_owned()).map_err(|_| VerifyError::InvalidName(name.to_owned()))?;
    verify_server_name(&parsed, &expected).map_err(rejected(name))
}
