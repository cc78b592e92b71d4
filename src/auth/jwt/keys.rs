//! Public keys and JWS signature verification (RFC 7518, section 3.1).

use super::error::{ConfigError, JwksError};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature as sig;
use rustls::pki_types::pem::{PemObject, SectionKind};
use serde::Deserialize;
use x509_parser::oid_registry::{OID_EC_P256, OID_NIST_EC_P384};
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo, X509Certificate};
use x509_parser::public_key::PublicKey;

/// Minimum RSA modulus size.
const MIN_RSA_MODULUS_BYTES: usize = 256;

/// An elliptic curve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Curve {
    P256,
    P384,
}

/// The key type and verification parameters of an algorithm.
#[derive(Clone, Copy)]
enum Verification {
    Rsa(&'static sig::RsaParameters),
    Ecdsa(Curve, &'static sig::EcdsaVerificationAlgorithm),
}

/// The recognized JWS algorithms. ES512 may be configured alongside others but never verifies: ring
/// lacks P-521, and adding it would mean a second crypto library for a rarely used algorithm.
const ALGORITHMS: [(&str, Option<Verification>); 9] = [
    ("RS256", Some(Verification::Rsa(&sig::RSA_PKCS1_2048_8192_SHA256))),
    ("RS384", Some(Verification::Rsa(&sig::RSA_PKCS1_2048_8192_SHA384))),
    ("RS512", Some(Verification::Rsa(&sig::RSA_PKCS1_2048_8192_SHA512))),
    ("ES256", Some(Verification::Ecdsa(Curve::P256, &sig::ECDSA_P256_SHA256_FIXED))),
    ("ES384", Some(Verification::Ecdsa(Curve::P384, &sig::ECDSA_P384_SHA384_FIXED))),
    ("ES512", None),
    ("PS256", Some(Verification::Rsa(&sig::RSA_PSS_2048_8192_SHA256))),
    ("PS384", Some(Verification::Rsa(&sig::RSA_PSS_2048_8192_SHA384))),
    ("PS512", Some(Verification::Rsa(&sig::RSA_PSS_2048_8192_SHA512))),
];

/// Returns whether the algorithm is allowed in a configuration.
pub(super) fn is_algorithm(name: &str) -> bool {
    ALGORITHMS.iter().any(|(listed_name, _)| *listed_name == name)
}

/// Returns whether signatures with this algorithm can be verified.
pub(super) fn can_verify(name: &str) -> bool {
    ALGORITHMS.iter().any(|(listed_name, verification)| *listed_name == name && verification.is_some())
}

/// The components of a public key, in big-endian order.
#[derive(Clone, Debug, PartialEq, Eq)]
enum KeyMaterial {
    Rsa { modulus: Vec<u8>, exponent: Vec<u8> },
    Ecdsa { curve: Curve, point: Vec<u8> },
}

impl KeyMaterial {
    /// Returns `None` for a key that is too short to verify anything, so it is rejected at
    /// configuration time.
    fn rsa(modulus: &[u8], exponent: &[u8]) -> Option<KeyMaterial> {
        // ring rejects leading zeros.
        let trimmed = |number: &[u8]| number.iter().copied().skip_while(|byte| *byte == 0).collect::<Vec<u8>>();
        let (modulus, exponent) = (trimmed(modulus), trimmed(exponent));
        (modulus.len() >= MIN_RSA_MODULUS_BYTES).then_some(KeyMaterial::Rsa { modulus, exponent })
    }

    /// Extracts the key from an SPKI. Returns `None` if the key type is unsupported.
    fn from_spki(info: &SubjectPublicKeyInfo<'_>) -> Option<KeyMaterial> {
        match info.parsed().ok().filter(|_| info.subject_public_key.unused_bits == 0)? {
            PublicKey::RSA(key) => KeyMaterial::rsa(key.modulus, key.exponent),
            PublicKey::EC(point) => {
                let curve_oid = info.algorithm.parameters.as_ref()?.as_oid().ok()?;
                let curves = [(OID_EC_P256, Curve::P256), (OID_NIST_EC_P384, Curve::P384)];
                let (_, curve) = curves.into_iter().find(|(oid, _)| *oid == curve_oid)?;
                Some(KeyMaterial::Ecdsa { curve, point: point.data().to_vec() })
            }
            _ => None,
        }
    }
}

/// A public key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Key {
    /// The JWKS key ID (`kid`), or empty.
    pub(super) id: String,
    material: KeyMaterial,
}

impl Key {
    /// Parses a PEM public key or certificate.
    ///
    /// # Errors
    /// Returns an error if the PEM data is neither, or the key type is unsupported.
    pub(super) fn from_pem(text: &str) -> Result<Key, ConfigError> {
        let section = <(SectionKind, Vec<u8>)>::pem_slice_iter(text.as_bytes()).next();
        let (section, bytes) = section.and_then(Result::ok).ok_or(ConfigError::PublicKey)?;
        let info = match section {
            SectionKind::PublicKey => SubjectPublicKeyInfo::from_der(&bytes).ok().map(|(_, info)| info),
            SectionKind::Certificate => {
                X509Certificate::from_der(&bytes).ok().map(|(_, certificate)| certificate.tbs_certificate.subject_pki)
            }
            _ => None,
        };
        Ok(Key {
            id: String::new(),
            material: info.as_ref().and_then(KeyMaterial::from_spki).ok_or(ConfigError::PublicKey)?,
        })
    }

    /// Returns whether `signature` is valid for `signed` under this key.
    pub(super) fn verifies(&self, algorithm: &str, signed: &[u8], signature: &[u8]) -> bool {
        let verification =
            ALGORITHMS.iter().find(|(name, _)| *name == algorithm).and_then(|(_, verification)| *verification);
        match (verification, &self.material) {
            (Some(Verification::Rsa(parameters)), KeyMaterial::Rsa { modulus, exponent }) => {
                sig::RsaPublicKeyComponents { n: modulus, e: exponent }.verify(parameters, signed, signature).is_ok()
            }
            (Some(Verification::Ecdsa(required, ecdsa)), KeyMaterial::Ecdsa { curve, point }) => {
                required == *curve && sig::UnparsedPublicKey::new(ecdsa, point).verify(signed, signature).is_ok()
            }
            _ => false,
        }
    }
}

/// A JSON Web Key (RFC 7517, section 4).
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Jwk {
    kty: String,
    kid: String,
    #[serde(rename = "use")]
    usage: String,
    crv: String,
    n: String,
    e: String,
    x: String,
    y: String,
}

#[derive(Deserialize)]
struct JwkSet {
    keys: Vec<serde_json::Value>,
}

/// Maximum number of keys read from a JWKS.
const MAX_KEYS: usize = 100;

impl Jwk {
    /// Converts the JWK. Returns `None` if it is unsupported or not a signing key.
    fn key(&self) -> Option<Key> {
        if !matches!(self.usage.as_str(), "" | "sig") {
            return None;
        }
        let bytes = |text: &str| URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok();
        let material = match (self.kty.as_str(), self.crv.as_str()) {
            ("RSA", _) => KeyMaterial::rsa(&bytes(&self.n)?, &bytes(&self.e)?)?,
            ("EC", curve @ ("P-256" | "P-384")) => {
                let (curve, length) = if curve == "P-256" { (Curve::P256, 32) } else { (Curve::P384, 48) };
                let (x, y) = (bytes(&self.x)?, bytes(&self.y)?);
                if x.len() != length || y.len() != length {
                    return None;
                }
                KeyMaterial::Ecdsa { curve, point: [&[4], x.as_slice(), &y].concat() }
            }
            _ => return None,
        };
        Some(Key { id: self.kid.clone(), material })
    }
}

/// Parses a JWKS and returns its supported keys.
///
/// # Errors
/// Returns an error if the input is not a JWKS.
pub(super) fn parse_jwks(text: &[u8]) -> Result<Vec<Key>, JwksError> {
    let set: JwkSet = serde_json::from_slice(text).map_err(JwksError::Decode)?;
    let keys = set.keys.into_iter().take(MAX_KEYS).filter_map(|key| serde_json::from_value::<Jwk>(key).ok()?.key());
    Ok(keys.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::engine::general_purpose::STANDARD;

    /// A 2048-bit RSA certificate, its modulus and its RS256 signature of `message`, all created by
    /// OpenSSL.
    const RSA_CERTIFICATE: &str = include_str!("testdata/rsa.pem");
    const RSA_MODULUS: &str = include_str!("testdata/rsa-modulus.b64");
    const RSA_SIGNATURE: &str = include_str!("testdata/rsa-signature.b64");

    fn decoded(base64: &str) -> Vec<u8> {
        STANDARD.decode(base64.replace('\n', "")).expect("base64")
    }

    fn rsa_jwk(modulus: &[u8]) -> Option<Key> {
        Jwk { kty: "RSA".into(), n: URL_SAFE_NO_PAD.encode(modulus), e: "AQAB".into(), ..Jwk::default() }.key()
    }

    #[test]
    fn rsa_key_from_certificate_equals_key_from_jwk() {
        let (key, modulus) = (Key::from_pem(RSA_CERTIFICATE).expect("a key"), decoded(RSA_MODULUS));
        assert_eq!(rsa_jwk(&modulus).as_ref(), Some(&key));
        assert_eq!(rsa_jwk(&[&[0], modulus.as_slice()].concat()).as_ref(), Some(&key));
        assert_eq!(rsa_jwk(&modulus[..MIN_RSA_MODULUS_BYTES - 1]), None);
        let signature = decoded(RSA_SIGNATURE);
        assert!(key.verifies("RS256", b"message", &signature));
        assert!(!key.verifies("RS256", b"another message", &signature));
        for algorithm in ["RS384", "PS256", "ES256", "none"] {
            assert!(!key.verifies(algorithm, b"message", &signature), "{algorithm}");
        }
    }

    #[test]
    fn ecdsa_keys_are_read_from_certificates_and_public_keys() {
        for (algorithm, curve) in
            [(&rcgen::PKCS_ECDSA_P256_SHA256, Curve::P256), (&rcgen::PKCS_ECDSA_P384_SHA384, Curve::P384)]
        {
            let pair = rcgen::KeyPair::generate_for(algorithm).expect("a key");
            let certificate = rcgen::CertificateParams::default().self_signed(&pair).expect("a certificate");
            for pem in [certificate.pem(), pair.public_key_pem()] {
                let expected = KeyMaterial::Ecdsa { curve, point: pair.public_key_raw().to_vec() };
                assert_eq!(Key::from_pem(&pem).expect("a key").material, expected);
            }
            for end in 0..certificate.der().len() {
                let truncated = STANDARD.encode(&certificate.der()[..end]);
                let pem = format!("-----BEGIN CERTIFICATE-----\n{truncated}\n-----END CERTIFICATE-----\n");
                assert!(Key::from_pem(&pem).is_err(), "truncated at {end}");
            }
        }
        let unsupported = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).expect("a key");
        assert!(Key::from_pem(&unsupported.public_key_pem()).is_err());
    }
}
