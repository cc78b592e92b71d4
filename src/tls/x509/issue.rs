//! Certificate templates and signing.

use super::error::{EncodeError, IssuerError};
use super::key::{Key, key_id};
use super::parse::ParsedCert;
use super::sequence;
use rand::Rng;
use rcgen::string::{Ia5String, PrintableString};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, DnValue, ExtendedKeyUsagePurpose, GeneralSubtree,
    IsCa, KeyIdMethod, KeyUsagePurpose, NameConstraints, PublicKeyData, SanType, SignatureAlgorithm, SigningKey,
    SubjectPublicKeyInfo,
};
use std::net::IpAddr;
use time::OffsetDateTime;

/// The intended use of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    /// A CA that signs certificates and CRLs, with an optional path length constraint.
    Authority(Option<u8>),
    /// A server, which is also valid for client authentication.
    Server,
    /// A client, which is also valid for server authentication.
    Client,
    /// No extended key usage.
    Unspecified,
    /// A service mesh leaf: client and server authentication, key agreement and data encipherment.
    Mesh,
}

impl Usage {
    fn key_usages(self) -> Vec<KeyUsagePurpose> {
        use KeyUsagePurpose::{
            CrlSign, DataEncipherment, DigitalSignature, KeyAgreement, KeyCertSign, KeyEncipherment,
        };
        match self {
            Usage::Authority(_) => vec![DigitalSignature, KeyCertSign, CrlSign],
            Usage::Mesh => vec![DigitalSignature, KeyEncipherment, DataEncipherment, KeyAgreement],
            Usage::Server | Usage::Client | Usage::Unspecified => vec![DigitalSignature, KeyEncipherment],
        }
    }

    fn extended_key_usages(self) -> Vec<ExtendedKeyUsagePurpose> {
        use ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
        match self {
            Usage::Server => vec![ServerAuth, ClientAuth],
            Usage::Client | Usage::Mesh => vec![ClientAuth, ServerAuth],
            Usage::Authority(_) | Usage::Unspecified => Vec::new(),
        }
    }

    fn basic_constraints(self) -> IsCa {
        match self {
            Usage::Authority(None) => IsCa::Ca(BasicConstraints::Unconstrained),
            Usage::Authority(Some(path_length)) => IsCa::Ca(BasicConstraints::Constrained(path_length)),
            _ => IsCa::ExplicitNoCa,
        }
    }
}

/// The template for a certificate or CSR.
#[derive(Clone, Debug)]
pub struct Request {
    /// The subject of another certificate, DER. In a certificate it replaces `organization` and
    /// `common_name`; a CSR ignores it.
    pub raw_subject: Option<Vec<u8>>,
    /// The subject key identifier. The default is the SHA-256 of the public key.
    pub key_id: Option<Vec<u8>>,
    /// Organization of the subject; empty for none.
    pub organization: String,
    /// Common name of the subject; empty for none.
    pub common_name: String,
    /// Serial number, big endian.
    pub serial: Vec<u8>,
    /// Start of validity, as a Unix timestamp.
    pub not_before: i64,
    /// End of validity, as a Unix timestamp.
    pub not_after: i64,
    /// Determines the key usage and basic constraints extensions.
    pub usage: Usage,
    /// DNS SANs.
    pub dns: Vec<String>,
    /// IP SANs.
    pub ips: Vec<IpAddr>,
    /// URI SANs.
    pub uris: Vec<String>,
    /// Name constraints for a CA: the DNS domains it may sign for. Empty means unconstrained.
    pub permitted: Vec<String>,
}

impl Request {
    /// Creates a template with a random 128-bit serial number and no names.
    pub fn new(usage: Usage, not_before: i64, not_after: i64) -> Request {
        let mut serial = vec![0; 16];
        rand::rng().fill_bytes(&mut serial);
        Request {
            raw_subject: None,
            key_id: None,
            organization: String::new(),
            common_name: String::new(),
            serial,
            not_before,
            not_after,
            usage,
            dns: Vec::new(),
            ips: Vec::new(),
            uris: Vec::new(),
            permitted: Vec::new(),
        }
    }

    /// Returns the subject and SANs, which are the parts that a CSR also contains.
    pub(super) fn names(&self) -> Result<CertificateParams, EncodeError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        for (kind, value) in [(DnType::OrganizationName, &self.organization), (DnType::CommonName, &self.common_name)] {
            if !value.is_empty() {
                params.distinguished_name.push(kind, directory_string(value));
            }
        }
        for name in &self.dns {
            params.subject_alt_names.push(SanType::DnsName(ia5_string(name)?));
        }
        params.subject_alt_names.extend(self.ips.iter().copied().map(SanType::IpAddress));
        for uri in &self.uris {
            params.subject_alt_names.push(SanType::URI(ia5_string(uri)?));
        }
        Ok(params)
    }

    fn subject_key_id(&self, public: &[u8]) -> Vec<u8> {
        self.key_id.clone().unwrap_or_else(|| key_id(public))
    }

    fn params(&self, public: &[u8]) -> Result<CertificateParams, EncodeError> {
        let mut params = self.names()?;
        if let Some(subject) = &self.raw_subject {
            // A placeholder: rcgen marks the alternative names critical if the subject is empty.
            params.distinguished_name = DistinguishedName::new();
            if *subject != sequence::join(&[]) {
                params.distinguished_name.push(DnType::CommonName, "");
            }
        }
        params.serial_number = Some(self.serial.clone().into());
        params.not_before = date_time(self.not_before)?;
        params.not_after = date_time(self.not_after)?;
        params.is_ca = self.usage.basic_constraints();
        params.key_usages = self.usage.key_usages();
        params.extended_key_usages = self.usage.extended_key_usages();
        params.key_identifier_method = KeyIdMethod::PreSpecified(self.subject_key_id(public));
        // rcgen panics on a constraint that is not ASCII.
        let subtree = |domain: &String| ia5_string(domain).map(|_| GeneralSubtree::DnsName(domain.clone()));
        let permitted_subtrees = self.permitted.iter().map(subtree).collect::<Result<_, _>>()?;
        params.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
        Ok(params)
    }

    /// Creates a DER-encoded self-signed certificate.
    ///
    /// # Errors
    /// Returns an error if a name or date cannot be encoded, or signing fails.
    pub fn self_signed(&self, key: &Key) -> Result<Vec<u8>, EncodeError> {
        self.sign(key.public(), None, &self.subject_key_id(key.public()), key)
    }

    /// Encodes and signs the certificate. Without `issuer_name` the issuer is the subject.
    ///
    /// Verifiers match an issuer to a subject byte for byte, and rcgen's `DistinguishedName` cannot
    /// represent every name: it keeps one value per attribute type (`DC=example, DC=com` loses one)
    /// and has no multi-valued RDNs. Names that come from another certificate are therefore copied
    /// into rcgen's output before it is signed.
    fn sign(
        &self,
        public: &[u8],
        issuer_name: Option<&[u8]>,
        issuer_key_id: &[u8],
        key: &Key,
    ) -> Result<Vec<u8>, EncodeError> {
        let mut params = self.params(public)?;
        params.use_authority_key_identifier_extension = !issuer_key_id.is_empty();
        let mut issuer = CertificateParams::default();
        issuer.key_identifier_method = KeyIdMethod::PreSpecified(issuer_key_id.to_vec());
        let issuer = rcgen::Issuer::new(issuer, Unsigned(key));
        let draft = params.signed_by(&SubjectPublicKeyInfo::from_der(public)?, &issuer)?;

        let [body, _, _] = sequence::split(draft.der())?;
        let [version, serial, algorithm, _, validity, subject, public, extensions] = sequence::split(&body)?;
        let subject = self.raw_subject.as_deref().unwrap_or(&subject);
        let issuer = issuer_name.unwrap_or(subject);
        let body = sequence::join(&[&version, &serial, &algorithm, issuer, &validity, subject, &public, &extensions]);
        let signature = key.sign(&body)?;
        let signature = yasna::construct_der(|writer| writer.write_bitvec_bytes(&signature, signature.len() * 8));
        Ok(sequence::join(&[&body, &algorithm, &signature]))
    }
}

/// Gives rcgen the algorithm of a key and leaves the signature empty.
struct Unsigned<'a>(&'a Key);

impl PublicKeyData for Unsigned<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0.der_bytes()
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.0.algorithm()
    }
}

impl SigningKey for Unsigned<'_> {
    fn sign(&self, _: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        Ok(Vec::new())
    }
}

/// Encodes a value as a `PrintableString` if possible, as in Consul, otherwise as a `UTF8String`.
fn directory_string(value: &str) -> DnValue {
    match PrintableString::try_from(value) {
        // rcgen accepts a question mark, but its encoder panics on it.
        Ok(printable) if !value.contains('?') => DnValue::PrintableString(printable),
        _ => DnValue::Utf8String(value.to_owned()),
    }
}

fn ia5_string(name: &str) -> Result<Ia5String, EncodeError> {
    Ia5String::try_from(name).map_err(|_| EncodeError::NotAscii(name.to_owned()))
}

/// Converts a Unix timestamp. Rejects a year that does not fit in four digits, because rcgen would
/// panic on it.
fn date_time(seconds: i64) -> Result<OffsetDateTime, EncodeError> {
    let time = OffsetDateTime::from_unix_timestamp(seconds).ok();
    time.filter(|time| (0..=9999).contains(&time.year())).ok_or(EncodeError::Validity)
}

/// A CA that can sign certificates.
#[derive(Clone, Debug)]
pub struct Issuer {
    name: Vec<u8>,
    key_id: Vec<u8>,
    key: Key,
}

impl Issuer {
    /// Creates an issuer from a CA certificate and its key.
    ///
    /// # Errors
    /// Returns an error if the certificate is malformed or the key does not match it.
    pub fn new(certificate: &[u8], key: Key) -> Result<Issuer, IssuerError> {
        let parsed = ParsedCert::from_der(certificate)?;
        if parsed.public != key.public() {
            return Err(IssuerError::KeyMismatch);
        }
        Ok(Issuer { name: parsed.subject.to_vec(), key_id: parsed.key_id.unwrap_or_default().to_vec(), key })
    }

    /// Issues a DER-encoded certificate for a public key.
    ///
    /// # Errors
    /// Returns an error if the public key is unsupported, a name or date cannot be encoded, or
    /// signing fails.
    pub fn issue(&self, request: &Request, public: &[u8]) -> Result<Vec<u8>, EncodeError> {
        request.sign(public, Some(&self.name), &self.key_id, &self.key)
    }
}
