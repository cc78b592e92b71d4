//! Private keys. New keys are ECDSA P-256; any key that rustls can load can sign.

use super::error::KeyError;
use super::sequence;
use crate::provider;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rcgen::{PublicKeyData, SignatureAlgorithm, SubjectPublicKeyInfo};
use rustls::SignatureScheme;
use rustls::pki_types::pem::{PemObject, SectionKind};
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::sign::Signer;
use std::fmt::Write;
use std::sync::Arc;

/// The signature scheme of each key type, as rustls and rcgen name it.
static SCHEMES: [(SignatureScheme, &SignatureAlgorithm); 4] = [
    (SignatureScheme::ECDSA_NISTP256_SHA256, &rcgen::PKCS_ECDSA_P256_SHA256),
    (SignatureScheme::ECDSA_NISTP384_SHA384, &rcgen::PKCS_ECDSA_P384_SHA384),
    (SignatureScheme::ED25519, &rcgen::PKCS_ED25519),
    (SignatureScheme::RSA_PKCS1_SHA256, &rcgen::PKCS_RSA_SHA256),
];

/// A private key. It is loaded by rustls, because `rcgen::KeyPair` with ring accepts PKCS #8 only.
#[derive(Clone, Debug)]
pub struct Key {
    signer: Arc<dyn Signer>,
    algorithm: &'static SignatureAlgorithm,
    /// The `SubjectPublicKeyInfo`, DER.
    public: Vec<u8>,
    /// The `subjectPublicKey` in it.
    public_bits: Vec<u8>,
}

/// Encodes DER data as a PEM block.
pub fn encode_pem(label: &str, der: &[u8]) -> String {
    let mut text = format!("-----BEGIN {label}-----\n");
    let encoded = STANDARD.encode(der);
    for line in encoded.as_bytes().chunks(64) {
        text.push_str(std::str::from_utf8(line).unwrap_or_default());
        text.push('\n');
    }
    let _ = writeln!(text, "-----END {label}-----");
    text
}

/// Returns the ID that Consul gives a certificate: its SHA-1 as colon-separated hex.
pub fn sha1_id(der: &[u8]) -> String {
    colon_hex(ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, der).as_ref())
}

/// Formats bytes as colon-separated hex.
pub(super) fn colon_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(":")
}

impl Key {
    /// Generates an ECDSA P-256 key, and returns it with its PEM encoding (`EC PRIVATE KEY`, SEC
    /// 1).
    ///
    /// # Errors
    /// Returns an error if the system's random number generator fails.
    pub fn generate() -> Result<(Key, String), KeyError> {
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(KeyError::Generate)?;
        let sec1 = pkcs8_to_sec1(pair.serialized_der()).map_err(KeyError::Encode)?;
        let key = Key::from_der(&PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(pair.serialized_der())))?;
        Ok((key, encode_pem("EC PRIVATE KEY", &sec1)))
    }

    /// Parses a PEM key in SEC 1, PKCS #1 or PKCS #8 format.
    ///
    /// # Errors
    /// Returns an error if there is no key or its type is unsupported.
    pub fn from_pem(pem: &[u8]) -> Result<Key, KeyError> {
        let section = rustls::pki_types::pem::from_buf(&mut &pem[..]);
        match section {
            Ok(Some((SectionKind::Certificate, _))) => return Err(KeyError::IsCertificate),
            Ok(Some(_)) => {}
            _ => return Err(KeyError::NoPem),
        }
        let key = PrivateKeyDer::from_pem_slice(pem).map_err(|_| KeyError::NoPem)?;
        Key::from_der(&key)
    }

    fn from_der(key: &PrivateKeyDer<'_>) -> Result<Key, KeyError> {
        let key = provider().key_provider.load_private_key(key.clone_key()).map_err(KeyError::Load)?;
        let (signer, algorithm) = SCHEMES
            .iter()
            .find_map(|(scheme, algorithm)| Some((key.choose_scheme(&[*scheme])?, *algorithm)))
            .ok_or(KeyError::Unsupported)?;
        let public = key.public_key().ok_or(KeyError::Unsupported)?.to_vec();
        let info = SubjectPublicKeyInfo::from_der(&public).map_err(KeyError::PublicKey)?;
        Ok(Key { signer: signer.into(), algorithm, public, public_bits: info.der_bytes().to_vec() })
    }

    /// Returns the public key as a DER-encoded `SubjectPublicKeyInfo`.
    pub fn public(&self) -> &[u8] {
        &self.public
    }

    /// Returns the key identifier, which is the SHA-256 of the public key.
    pub fn id(&self) -> Vec<u8> {
        key_id(&self.public)
    }
}

impl PublicKeyData for Key {
    fn der_bytes(&self) -> &[u8] {
        &self.public_bits
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.algorithm
    }
}

impl rcgen::SigningKey for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        self.signer.sign(message).map_err(|_| rcgen::Error::RingUnspecified)
    }
}

/// Returns the SHA-256 of a public key.
pub(super) fn key_id(public: &[u8]) -> Vec<u8> {
    ring::digest::digest(&ring::digest::SHA256, public).as_ref().to_vec()
}

/// Converts a generated PKCS #8 key (RFC 5958) to SEC 1 (RFC 5915), the format in which Consul
/// stores keys.
fn pkcs8_to_sec1(pkcs8: &[u8]) -> yasna::ASN1Result<Vec<u8>> {
    let [_version, algorithm, private_key] = sequence::split(pkcs8)?;
    let [_key_type, curve] = sequence::split(&algorithm)?;
    // PKCS #8 wraps a SEC 1 key that lacks only the curve.
    let [version, scalar, public] = sequence::split(&yasna::parse_der(&private_key, |reader| reader.read_bytes())?)?;
    let curve = yasna::construct_der(|writer| {
        writer.write_tagged(yasna::Tag::context(0), |writer| writer.write_der(&curve));
    });
    Ok(sequence::join(&[&version, &scalar, &curve, &public]))
}
