//! Certificate signing requests (PKCS #10, RFC 2986).

use super::error::{CsrError, EncodeError};
use super::issue::Request;
use super::key::{Key, encode_pem};
use super::names::Names;
use super::sequence;
use crate::provider;
use rustls::pki_types::SubjectPublicKeyInfoDer;
use rustls::pki_types::pem::{self, SectionKind};
use webpki::RawPublicKeyEntity;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::cri_attributes::ParsedCriAttribute;
use x509_parser::extensions::ParsedExtension;
use x509_parser::oid_registry::OID_X509_EXT_SUBJECT_ALT_NAME;
use x509_parser::prelude::FromDer;

/// Maximum size of a PEM-encoded CSR in bytes.
pub const MAX_CSR: usize = 64 << 10;

/// A CSR whose signature has been verified, which proves possession of the key.
#[derive(Clone, Debug)]
pub struct Csr {
    /// Public key, DER.
    public: Vec<u8>,
    names: Names,
}

impl Csr {
    /// Creates a PEM-encoded CSR for the given names.
    ///
    /// # Errors
    /// Returns an error if a name cannot be encoded or signing fails.
    pub fn make(key: &Key, names: &Request) -> Result<String, EncodeError> {
        let request = names.names()?.serialize_request(key)?;
        Ok(encode_pem("CERTIFICATE REQUEST", request.der()))
    }

    /// Parses a PEM-encoded CSR and verifies its signature.
    ///
    /// # Errors
    /// Returns an error if the CSR is missing, too large, malformed or not signed by its own key.
    pub fn from_pem(text: &str) -> Result<Csr, CsrError> {
        if text.len() > MAX_CSR {
            return Err(CsrError::TooLong);
        }
        match pem::from_buf(&mut text.as_bytes()) {
            Ok(Some((SectionKind::Csr, bytes))) => Csr::from_der(&bytes),
            Ok(Some(_)) => Err(CsrError::WrongBlockType),
            _ => Err(CsrError::NoPem),
        }
    }

    /// Parses a DER-encoded CSR and verifies its signature.
    ///
    /// # Errors
    /// Returns an error if the CSR is malformed or not signed by its own key.
    pub fn from_der(bytes: &[u8]) -> Result<Csr, CsrError> {
        let [_, algorithm, _] = sequence::split(bytes).map_err(|_| CsrError::Malformed)?;
        let (_, request) = X509CertificationRequest::from_der(bytes).map_err(|_| CsrError::Malformed)?;
        let names = requested_names(&request).ok_or(CsrError::Malformed)?;
        if !is_signed(&request, &algorithm) {
            return Err(CsrError::BadSignature);
        }
        Ok(Csr { public: request.certification_request_info.subject_pki.raw.to_vec(), names })
    }

    /// Returns the DER-encoded public key.
    pub fn public(&self) -> &[u8] {
        &self.public
    }

    /// Returns the requested SANs.
    pub fn names(&self) -> &Names {
        &self.names
    }
}

/// Returns the requested SANs, or `None` if the extension is malformed or occurs more than once.
fn requested_names(request: &X509CertificationRequest<'_>) -> Option<Names> {
    let mut san_extensions = request
        .certification_request_info
        .iter_attributes()
        .flat_map(|attribute| match attribute.parsed_attribute() {
            ParsedCriAttribute::ExtensionRequest(requested) => requested.extensions.as_slice(),
            _ => &[],
        })
        .filter(|extension| extension.oid == OID_X509_EXT_SUBJECT_ALT_NAME)
        .map(|extension| extension.parsed_extension());
    match (san_extensions.next(), san_extensions.next()) {
        (None, _) => Some(Names::default()),
        (Some(ParsedExtension::SubjectAlternativeName(names)), None) => Names::from_general_names(&names.general_names),
        _ => None,
    }
}

/// Returns whether the request is signed by its own key, with an algorithm that rustls accepts.
/// `algorithm` is the request's `signatureAlgorithm`, DER. The verifier of x509-parser is not used
/// because it accepts SHA-1 and 1024-bit RSA keys.
fn is_signed(request: &X509CertificationRequest<'_>, algorithm: &[u8]) -> bool {
    let (info, signature) = (&request.certification_request_info, &request.signature_value);
    let public = SubjectPublicKeyInfoDer::from(info.subject_pki.raw);
    let Ok(key) = RawPublicKeyEntity::try_from(&public) else { return false };
    signature.unused_bits == 0
        && provider().signature_verification_algorithms.all.iter().any(|candidate| {
            sequence::join(&[&candidate.signature_alg_id()]) == algorithm
                && key.verify_signature(*candidate, info.raw, &signature.data).is_ok()
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::x509::Usage;
    use crate::x509::tests::{ambiguous_names, uri_names, with_alternative_names};
    use std::net::IpAddr;

    fn sample_request() -> Request {
        Request {
            dns: vec!["localhost".into()],
            ips: vec![IpAddr::from([127, 0, 0, 1]), "::1".parse().expect("an address")],
            uris: vec!["spiffe://unknown/agent/client/dc/dc1/id/web-1".into()],
            ..Request::new(Usage::Mesh, 0, 0)
        }
    }

    #[test]
    fn csr_round_trips() {
        let (key, _) = Key::generate().expect("a key");
        let csr = Csr::from_pem(&Csr::make(&key, &sample_request()).expect("a request")).expect("readable");
        assert_eq!(csr.public(), key.public());
        let names = csr.names();
        assert_eq!((names.dns(), names.uris()), (vec!["localhost"], vec![sample_request().uris[0].as_str()]));
        assert_eq!((names.ips(), names.emails()), (sample_request().ips, Vec::new()));
        let bare = Csr::make(&key, &Request::new(Usage::Mesh, 0, 0)).expect("a request");
        assert!(Csr::from_pem(&bare).expect("readable").names().uris().is_empty());
    }

    #[test]
    fn openssl_requests_are_accepted_unless_signed_with_sha1() {
        let csr = Csr::from_pem(include_str!("testdata/rsa-sha256.csr")).expect("a valid request");
        assert_eq!(csr.names().uris(), ["spiffe://a/b"]);
        let error = Csr::from_pem(include_str!("testdata/rsa-sha1.csr")).expect_err("SHA-1");
        assert_eq!(error, CsrError::BadSignature);
    }

    #[test]
    fn requests_with_ambiguous_names_are_rejected() {
        let (key, _) = Key::generate().expect("a key");
        let parse = |extensions: &[Vec<u8>]| {
            let request = with_alternative_names(extensions).serialize_request(&key).expect("a request");
            Csr::from_der(request.der()).map(drop)
        };
        assert_eq!(parse(&[uri_names(&[b"spiffe://a/web"])]), Ok(()));
        for extensions in ambiguous_names() {
            assert_eq!(parse(&extensions), Err(CsrError::Malformed), "{extensions:?}");
        }
    }

    #[test]
    fn truncated_and_modified_csrs_are_rejected() {
        let (key, _) = Key::generate().expect("a key");
        let text = Csr::make(&key, &sample_request()).expect("a request");
        let (_, bytes) = pem::from_buf(&mut text.as_bytes()).expect("PEM").expect("a block");
        for end in 0..bytes.len() {
            assert!(Csr::from_der(&bytes[..end]).is_err(), "truncated at {end}");
            let mut changed = bytes.clone();
            changed[end] ^= 1;
            assert!(Csr::from_der(&changed).is_err(), "changed at {end}");
        }
        assert_eq!(Csr::from_pem("x").map(drop), Err(CsrError::NoPem));
        let other = encode_pem("CERTIFICATE", &bytes);
        assert_eq!(Csr::from_pem(&other).map(drop), Err(CsrError::WrongBlockType));
        assert!(Csr::from_pem(&"x".repeat(MAX_CSR + 1)).is_err());
    }
}
