//! mTLS certificate verification. A peer's chain is checked only against the roots of the trust
//! domain in its SPIFFE ID.

use lru::LruCache;
use parking_lot::Mutex;
use ring::digest;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, VerifierBuilderError, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore, SignatureScheme,
};
use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroUsize;
use std::sync::Arc;
use tribune_tls::x509::{ParsedCert, PeerUriError, peer_uri};
use tribune_tls::{pem, provider};
use tribune_types::spiffe::{SpiffeError, SpiffeId};

/// Returns the SPIFFE ID of a certificate.
///
/// # Errors
/// Returns an error unless the certificate has exactly one valid ID.
pub fn spiffe_id_of(certificate: &CertificateDer<'_>) -> Result<SpiffeId, UntrustedPeer> {
    Ok(SpiffeId::parse(&peer_uri(certificate)?)?)
}

/// A client and server certificate verifier with separate roots for each trust domain.
#[derive(Debug)]
pub struct MeshVerifier {
    domains: BTreeMap<String, Domain>,
    cache: VerifiedChainCache,
}

#[derive(Debug)]
struct Domain {
    roots: Arc<RootCertStore>,
    client_verifier: Arc<dyn ClientCertVerifier>,
}

/// The role in which a peer presents its certificate.
#[derive(Clone, Copy)]
enum Role {
    Client,
    Server,
}

/// Returns the cache key of a presented chain.
fn digest_of<'a>(role: Role, chain: impl Iterator<Item = &'a [u8]>) -> [u8; 32] {
    let mut digest = digest::Context::new(&digest::SHA256);
    digest.update(&[role as u8]);
    for certificate in chain {
        digest.update(&(certificate.len() as u64).to_be_bytes());
        digest.update(certificate);
    }
    let mut bytes = [0; 32];
    bytes.copy_from_slice(digest.finish().as_ref());
    bytes
}

/// Returns a certificate's expiry in Unix seconds, or 0 if it cannot be parsed, so that it is
/// verified every time.
fn expiry_of(certificate: &[u8]) -> u64 {
    ParsedCert::from_der(certificate).map_or(0, |parsed| u64::try_from(parsed.not_after).unwrap_or(0))
}

/// Maximum number of cached chains.
const MAX_CACHED_CHAINS: NonZeroUsize = NonZeroUsize::new(4096).expect("not zero");

/// A cache of verified chains, so that their signatures are checked once instead of on every
/// connection. New roots start with an empty cache. Possession of the private key is still checked
/// in every handshake.
#[derive(Debug)]
struct VerifiedChainCache(Mutex<LruCache<[u8; 32], u64>>);

impl Default for VerifiedChainCache {
    fn default() -> VerifiedChainCache {
        VerifiedChainCache(Mutex::new(LruCache::sparse(MAX_CACHED_CHAINS)))
    }
}

impl VerifiedChainCache {
    fn contains(&self, digest: &[u8; 32], now: UnixTime) -> bool {
        self.0.lock().get(digest).is_some_and(|expiry| now.as_secs() <= *expiry)
    }

    fn insert(&self, digest: [u8; 32], expiry: u64) {
        self.0.lock().put(digest, expiry);
    }
}

/// The reason why a possibly well-formed certificate is not trusted.
#[derive(thiserror::Error)]
pub enum UntrustedPeer {
    /// The certificate does not have exactly one URI SAN.
    #[error(transparent)]
    Uri(#[from] PeerUriError),
    /// The URI SAN is not a SPIFFE ID.
    #[error(transparent)]
    SpiffeId(#[from] SpiffeError),
    /// There are no roots for the trust domain of this SPIFFE ID.
    #[error("{0} belongs to an untrusted trust domain")]
    TrustDomain(String),
}

// rustls displays a custom certificate error with `Debug`, so this must show the message.
impl fmt::Debug for UntrustedPeer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("UntrustedPeer").field(&self.to_string()).finish()
    }
}

impl From<UntrustedPeer> for Error {
    fn from(reason: UntrustedPeer) -> Error {
        Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(reason))))
    }
}

/// Why the roots of an identity are unusable.
#[derive(Debug, thiserror::Error)]
pub enum RootsError {
    /// No trust domain has roots.
    #[error("no roots")]
    Empty,
    /// A trust domain has no root that can be parsed.
    #[error("roots of {domain}: {source}")]
    Invalid {
        domain: String,
        /// The cause.
        source: VerifierBuilderError,
    },
}

impl MeshVerifier {
    /// Builds a verifier from PEM-encoded roots by trust domain.
    ///
    /// # Errors
    /// Returns an error if there are no roots, or if a domain has none that can be parsed.
    pub fn new(roots: &BTreeMap<String, Vec<String>>) -> Result<MeshVerifier, RootsError> {
        let mut domains = BTreeMap::new();
        for (name, texts) in roots {
            let roots = Arc::new(pem::store(&pem::valid_certificates(texts)));
            let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider()).build();
            let client_verifier = verifier.map_err(|source| RootsError::Invalid { domain: name.clone(), source })?;
            domains.insert(name.to_ascii_lowercase(), Domain { roots, client_verifier });
        }
        if domains.is_empty() {
            Err(RootsError::Empty)
        } else {
            Ok(MeshVerifier { domains, cache: VerifiedChainCache::default() })
        }
    }

    /// Returns the roots of the trust domain in a certificate's SPIFFE ID.
    fn domain_of(&self, certificate: &CertificateDer<'_>) -> Result<&Domain, Error> {
        let id = spiffe_id_of(certificate)?;
        let domain = self.domains.get(&id.host.to_ascii_lowercase());
        domain.ok_or_else(|| UntrustedPeer::TrustDomain(id.uri()).into())
    }

    /// Verifies a chain against the roots of its trust domain, unless it is cached.
    fn verify_cached(
        &self,
        role: Role,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        verify: impl FnOnce(&Domain) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let chain = || std::iter::once(end_entity.as_ref()).chain(intermediates.iter().map(AsRef::as_ref));
        let digest = digest_of(role, chain());
        if !self.cache.contains(&digest, now) {
            verify(self.domain_of(end_entity)?)?;
            self.cache.insert(digest, chain().map(expiry_of).min().unwrap_or(0));
        }
        Ok(())
    }
}

impl ClientCertVerifier for MeshVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify_cached(Role::Client, end_entity, intermediates, now, |domain| {
            domain.client_verifier.verify_client_cert(end_entity, intermediates, now).map(drop)
        })?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &provider().signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &provider().signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}

impl ServerCertVerifier for MeshVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify_cached(Role::Server, end_entity, intermediates, now, |domain| {
            let certificate = ParsedCertificate::try_from(end_entity)?;
            let algorithms = provider().signature_verification_algorithms.all;
            verify_server_cert_signed_by_trust_anchor(&certificate, &domain.roots, intermediates, now, algorithms)
        })?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ClientCertVerifier::verify_tls12_signature(self, message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ClientCertVerifier::verify_tls13_signature(self, message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ClientCertVerifier::supported_verify_schemes(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{DOMAIN, TestCa};
    use std::time::Duration;
    use tribune_mesh::proxy_state::Identity;

    fn leaf_of(identity: &Identity) -> CertificateDer<'static> {
        pem::certificates(identity.chain.as_bytes()).expect("certificates").remove(0)
    }

    #[test]
    fn cached_chain_is_still_checked_for_expiry_and_role() {
        let ca = TestCa::new(DOMAIN);
        let identity = ca.identity("web");
        let verifier = MeshVerifier::new(&identity.roots).expect("roots");
        let (leaf, now) = (leaf_of(&identity), UnixTime::now());
        let hour = UnixTime::since_unix_epoch(Duration::from_secs(now.as_secs() + 3700));
        for _ in 0..2 {
            verifier.verify_client_cert(&leaf, &[], now).expect("the certificate is valid");
            let error = verifier.verify_client_cert(&leaf, &[], hour).expect_err("the certificate has expired");
            assert!(matches!(error, Error::InvalidCertificate(CertificateError::ExpiredContext { .. })), "{error}");
        }
        let name = ServerName::try_from("any").expect("a name");
        assert_eq!(verifier.cache.0.lock().len(), 1);
        verifier.verify_server_cert(&leaf, &[], &name, &[], now).expect("the certificate is valid for both roles");
        assert_eq!(verifier.cache.0.lock().len(), 2, "each role is verified separately");
        let foreign = TestCa::new(DOMAIN).identity("web");
        for _ in 0..2 {
            let certificate = pem::certificates(foreign.chain.as_bytes()).expect("certificates").remove(0);
            verifier.verify_client_cert(&certificate, &[], now).expect_err("the certificate is untrusted");
        }
    }
}
