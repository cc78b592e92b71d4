//! X.509 certificate parsing.

use super::error::MalformedCertificate;
use super::names::Names;
use rustls::pki_types::CertificateDer;
use webpki::EndEntityCert;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;
use x509_parser::oid_registry::{OID_EC_P256, OID_NIST_EC_P384};
use x509_parser::prelude::FromDer;
use x509_parser::public_key::PublicKey;
use x509_parser::x509::SubjectPublicKeyInfo;

/// Why a certificate does not identify a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerUriError {
    /// The certificate, or one of its alternative names, does not decode.
    #[error("x509: malformed certificate")]
    Malformed,
    /// The certificate has this number of URI SANs instead of exactly one.
    #[error("a mesh certificate must have exactly one URI SAN, not {0}")]
    Count(usize),
}

/// Returns the only URI SAN of a peer's certificate, which is its SPIFFE ID. It is read by webpki,
/// the parser that verifies the chain; this function verifies nothing itself.
///
/// # Errors
/// Returns an error if the certificate is malformed or does not have exactly one URI SAN.
pub fn peer_uri(certificate: &CertificateDer<'_>) -> Result<String, PeerUriError> {
    let end_entity = EndEntityCert::try_from(certificate).map_err(|_| PeerUriError::Malformed)?;
    let uris: Vec<&str> = end_entity.valid_uri_names().collect();
    // webpki skips a URI that is not UTF-8 and stops at a malformed name. Either could hide a
    // second URI.
    if ParsedCert::read(certificate).is_none_or(|parsed| parsed.uris() != uris) {
        return Err(PeerUriError::Malformed);
    }
    match uris[..] {
        [uri] => Ok(uri.to_owned()),
        _ => Err(PeerUriError::Count(uris.len())),
    }
}

/// The fields of a certificate. Use [`peer_uri`] to identify a peer.
#[derive(Clone, Debug)]
pub struct ParsedCert<'a> {
    /// Serial number, big endian.
    pub serial: &'a [u8],
    /// Name of the issuer, DER.
    pub issuer: &'a [u8],
    /// Start of validity, as a Unix timestamp.
    pub not_before: i64,
    /// End of validity, as a Unix timestamp.
    pub not_after: i64,
    /// Name of the subject, DER.
    pub subject: &'a [u8],
    /// Public key, DER.
    pub public: &'a [u8],
    /// The subject key identifier.
    pub key_id: Option<&'a [u8]>,
    /// The authority key identifier.
    pub issuer_key_id: Option<&'a [u8]>,
    /// Subject alternative names.
    names: Names,
}

impl<'a> ParsedCert<'a> {
    /// Parses a DER-encoded certificate.
    ///
    /// # Errors
    /// Returns an error if the certificate is malformed.
    pub fn from_der(certificate: &'a [u8]) -> Result<ParsedCert<'a>, MalformedCertificate> {
        ParsedCert::read(certificate).ok_or(MalformedCertificate)
    }

    fn read(certificate: &'a [u8]) -> Option<ParsedCert<'a>> {
        let ([], certificate) = X509Certificate::from_der(certificate).ok()? else { return None };
        let body = &certificate.tbs_certificate;
        let serial = body.raw_serial();
        let mut parsed = ParsedCert {
            serial: serial.strip_prefix(&[0]).filter(|rest| !rest.is_empty()).unwrap_or(serial),
            issuer: body.issuer.as_raw(),
            not_before: body.validity.not_before.timestamp(),
            not_after: body.validity.not_after.timestamp(),
            subject: body.subject.as_raw(),
            public: body.subject_pki.raw,
            key_id: None,
            issuer_key_id: None,
            names: match body.subject_alternative_name().ok()? {
                Some(names) => Names::from_general_names(&names.value.general_names)?,
                None => Names::default(),
            },
        };
        for extension in body.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectKeyIdentifier(id) => parsed.key_id = Some(id.0),
                ParsedExtension::AuthorityKeyIdentifier(authority) => {
                    parsed.issuer_key_id = authority.key_identifier.as_ref().map(|id| id.0);
                }
                _ => {}
            }
        }
        Some(parsed)
    }

    /// Returns the DNS SANs.
    pub fn dns(&self) -> Vec<&str> {
        self.names.dns()
    }

    /// Returns the URI SANs.
    pub fn uris(&self) -> Vec<&str> {
        self.names.uris()
    }

    /// Returns the serial number as colon-separated hex.
    pub fn serial_hex(&self) -> String {
        super::key::colon_hex(self.serial)
    }

    /// Formats raw serial number bytes as colon-separated hex, without leading zeros.
    pub fn format_serial(bytes: &[u8]) -> String {
        let start = bytes.iter().position(|byte| *byte != 0).unwrap_or(bytes.len().saturating_sub(1));
        super::key::colon_hex(&bytes[start..])
    }

    /// Returns the subject key identifier as colon-separated hex.
    pub fn key_id_hex(&self) -> String {
        super::key::colon_hex(self.key_id.unwrap_or_default())
    }

    /// Returns the authority key identifier as colon-separated hex.
    pub fn issuer_key_id_hex(&self) -> String {
        super::key::colon_hex(self.issuer_key_id.unwrap_or_default())
    }

    /// Returns the key type (`ec` or `rsa`) and its size in bits.
    pub fn key_kind(&self) -> Option<(&'static str, i64)> {
        let (_, info) = SubjectPublicKeyInfo::from_der(self.public).ok()?;
        if let PublicKey::RSA(key) = info.parsed().ok()? {
            let bytes = key.modulus.strip_prefix(&[0]).unwrap_or(key.modulus).len();
            return Some(("rsa", i64::try_from(bytes).ok()? * 8));
        }
        let curve = info.algorithm.parameters.as_ref()?.as_oid().ok()?;
        let known = [(OID_EC_P256, 256), (OID_NIST_EC_P384, 384)];
        known.into_iter().find(|(oid, _)| *oid == curve).map(|(_, bits)| ("ec", bits))
    }
}
