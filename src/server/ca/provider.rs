//! The built-in CA provider: root generation, signing and cross-signing (`spec/mesh.md` 4.2, 4.3).

use super::expiry::Validity;
use super::settings::BuiltIn;
use rand::RngExt;
use tribune_tls::pem;
use tribune_tls::x509::{
    EncodeError, Issuer, IssuerError, Key, KeyError, MalformedCertificate, ParsedCert, Request, Usage, encode_pem,
    sha1_id,
};
use tribune_types::Timestamp;
use tribune_types::ca::{CaConfiguration, CaProviderState, CaRoot};

/// Seconds by which certificates are backdated to allow for clock skew.
pub(super) const BACKDATE_SECS: i64 = 60;

/// Display name of a root.
const NAME: &str = "Consul CA Primary Cert";

/// Why the built-in provider could not build a root or sign a certificate.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProviderError {
    /// The PEM data contains no certificate.
    #[error("no PEM-encoded data found")]
    NoCertificate,
    /// A certificate cannot be parsed.
    #[error(transparent)]
    Certificate(#[from] MalformedCertificate),
    /// The private key could not be generated or loaded.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The certificate and the key do not form a CA.
    #[error(transparent)]
    Issuer(#[from] IssuerError),
    /// A certificate could not be created.
    #[error(transparent)]
    Encode(#[from] EncodeError),
    /// The signing certificate has expired. `kind` is `root` or `intermediate`.
    #[error("{kind} expired: certificate expired, expiration date: {end}")]
    Expired { kind: &'static str, end: Timestamp },
}

impl From<ProviderError> for tribune_types::Error {
    fn from(error: ProviderError) -> Self {
        Self::new(error.to_string())
    }
}

/// A root with its private key.
pub(super) struct RootWithKey {
    pub root: CaRoot,
    pub state: CaProviderState,
}

/// Returns the trust domain of a cluster.
pub(crate) fn trust_domain(cluster_id: &str) -> String {
    format!("{cluster_id}.consul")
}

/// Hashes the settings that identify a root. Consul uses this hash as the ID of the provider state.
pub(super) fn state_id(settings: &BuiltIn, primary: bool) -> String {
    let source = format!("{},{},{primary}", settings.private_key, settings.root_cert);
    let digest = ring::digest::digest(&ring::digest::SHA256, source.as_bytes());
    digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(":")
}

/// Generates a CA common name: `<prefix>-<random>.consul.ca.<first part of the cluster id>.consul`.
fn common_name(prefix: &str, cluster_id: &str) -> String {
    const DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";
    let mut random = tribune_env::rng();
    let part: String = (0..8).map(|_| char::from(DIGITS[random.random_range(0..DIGITS.len())])).collect();
    format!("{prefix}-{part}.consul.ca.{}.consul", cluster_id.get(..8).unwrap_or(cluster_id))
}

/// Converts a TTL to whole seconds.
pub(super) fn seconds(ttl: tribune_types::GoDuration) -> i64 {
    ttl.0 / 1_000_000_000
}

/// Returns the first certificate in a PEM string, as DER.
fn certificate(source: &str) -> Result<Vec<u8>, ProviderError> {
    let mut certificates = pem::certificates(source.as_bytes()).map_err(|_| ProviderError::NoCertificate)?;
    Ok(certificates.swap_remove(0).to_vec())
}

/// Returns the validity period of a PEM certificate, or `None` if it does not parse.
pub(super) fn validity_of(source: &str) -> Option<Validity> {
    let der = certificate(source).ok()?;
    let parsed = ParsedCert::from_der(&der).ok()?;
    Some(Validity { not_before: parsed.not_before, not_after: parsed.not_after })
}

/// Returns the subject key identifier of a PEM certificate.
pub(super) fn key_id(source: &str) -> Result<String, ProviderError> {
    Ok(ParsedCert::from_der(&certificate(source)?)?.key_id_hex())
}

/// Builds a root from the operator-supplied key and certificate, generating whichever is missing.
///
/// # Errors
/// Returns an error if the key or certificate is invalid, or if they do not match.
pub(super) fn build_root(
    settings: &BuiltIn,
    cluster_id: &str,
    serial: u64,
    now: i64,
) -> Result<RootWithKey, ProviderError> {
    let (key, key_pem) = match settings.private_key.as_str() {
        "" => Key::generate()?,
        source => (Key::from_pem(source.as_bytes())?, source.to_owned()),
    };
    let root_cert = match settings.root_cert.as_str() {
        "" => {
            let request = Request {
                common_name: common_name("pri", cluster_id),
                serial: serial.to_be_bytes().to_vec(),
                uris: vec![format!("spiffe://{}", trust_domain(cluster_id))],
                ..Request::new(Usage::Authority(None), now, now + seconds(settings.root_ttl))
            };
            encode_pem("CERTIFICATE", &request.self_signed(&key)?)
        }
        source => source.to_owned(),
    };
    // Fail early if the key does not match the certificate.
    Issuer::new(&certificate(&root_cert)?, key)?;
    let state = CaProviderState {
        id: state_id(settings, true),
        private_key: key_pem,
        root_cert: root_cert.clone(),
        ..CaProviderState::default()
    };
    Ok(RootWithKey { root: ca_root(&root_cert, cluster_id)?, state })
}

/// Builds the active `CaRoot` for a root certificate.
fn ca_root(root_cert: &str, cluster_id: &str) -> Result<CaRoot, ProviderError> {
    let der = certificate(root_cert)?;
    let parsed = ParsedCert::from_der(&der)?;
    let (private_key_type, private_key_bits) = parsed.key_kind().unwrap_or_default();
    let low = parsed.serial.iter().fold(0u64, |number, byte| number << 8 | u64::from(*byte));
    Ok(CaRoot {
        id: sha1_id(&der),
        name: NAME.into(),
        serial_number: low,
        signing_key_id: parsed.key_id_hex(),
        external_trust_domain: cluster_id.to_owned(),
        not_before: Timestamp::from_unix(parsed.not_before),
        not_after: Timestamp::from_unix(parsed.not_after),
        root_cert: root_cert.to_owned(),
        active: true,
        private_key_type: private_key_type.to_owned(),
        private_key_bits,
        ..CaRoot::default()
    })
}

/// Signs certificates with the root or intermediate key.
pub(super) struct Signer {
    issuer: Issuer,
    /// Validity period of the signing certificate, in Unix seconds.
    not_before: i64,
    not_after: i64,
}

impl Signer {
    /// Creates the signer for the active provider state.
    ///
    /// # Errors
    /// Returns an error if the stored key or certificate is invalid, or the certificate has
    /// expired.
    pub fn from_state(state: &CaProviderState, now: i64) -> Result<Signer, ProviderError> {
        let (kind, source) = match state.intermediate_cert.as_str() {
            "" => ("root", &state.root_cert),
            _ => ("intermediate", &state.intermediate_cert),
        };
        let der = certificate(source)?;
        let parsed = ParsedCert::from_der(&der)?;
        let (not_before, not_after) = (parsed.not_before, parsed.not_after);
        if not_after <= now {
            return Err(ProviderError::Expired { kind, end: Timestamp::from_unix(not_after) });
        }
        let issuer = Issuer::new(&der, Key::from_pem(state.private_key.as_bytes())?)?;
        Ok(Signer { issuer, not_before, not_after })
    }

    /// Returns true during the first half of the validity period.
    pub fn is_before_half_life(&self, now: i64) -> bool {
        now - self.not_before < (self.not_after - self.not_before) / 2
    }

    /// Issues a certificate for a public key and returns it as PEM.
    ///
    /// # Errors
    /// Returns an error if signing fails.
    pub fn sign(&self, request: &mut Request, public: &[u8]) -> Result<String, ProviderError> {
        request.not_after = request.not_after.min(self.not_after);
        Ok(encode_pem("CERTIFICATE", &self.issuer.issue(request, public)?))
    }

    /// Cross-signs a new root, so clients that trust only this root accept the new one for as long
    /// as both are valid. This covers clients that were offline for long or read the roots only
    /// once.
    ///
    /// # Errors
    /// Returns an error if the new root cannot be parsed.
    pub fn cross_sign(&self, root: &CaRoot, serial: u64, now: i64) -> Result<String, ProviderError> {
        let der = certificate(&root.root_cert)?;
        let parsed = ParsedCert::from_der(&der)?;
        let mut request = Request {
            raw_subject: Some(parsed.subject.to_vec()),
            // Leaves carry this as their authority key identifier, and OpenSSL and BoringSSL match
            // the two.
            key_id: parsed.key_id.map(<[u8]>::to_vec),
            serial: serial.to_be_bytes().to_vec(),
            uris: parsed.uris().into_iter().map(str::to_owned).collect(),
            ..Request::new(Usage::Authority(None), now - BACKDATE_SECS, parsed.not_after)
        };
        self.sign(&mut request, parsed.public)
    }

    /// Signs the intermediate certificate of a secondary datacenter.
    ///
    /// # Errors
    /// Returns an error if signing fails.
    pub fn sign_intermediate(
        &self,
        settings: &BuiltIn,
        config: &CaConfiguration,
        public: &[u8],
        serial: u64,
        now: i64,
    ) -> Result<String, ProviderError> {
        let mut request = Request {
            common_name: common_name("sec", &config.cluster_id),
            serial: serial.to_be_bytes().to_vec(),
            uris: vec![format!("spiffe://{}", trust_domain(&config.cluster_id))],
            ..Request::new(
                Usage::Authority(Some(0)),
                now - BACKDATE_SECS,
                now - BACKDATE_SECS + seconds(settings.intermediate_ttl),
            )
        };
        self.sign(&mut request, public)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use tribune_tls::verify::verify_role;

    const CLUSTER: &str = "21626125-3ba0-baeb-7914-e8e3e5a0732a";

    fn settings() -> BuiltIn {
        let config = CaConfiguration { provider: "consul".into(), ..CaConfiguration::default() };
        BuiltIn::read(&config).expect("the defaults are good")
    }

    fn now() -> i64 {
        chrono::Utc::now().timestamp()
    }

    #[test]
    fn provider_state_id_matches_consul() {
        // Taken from a recorded Consul snapshot.
        let id = "07:80:c8:de:f6:41:86:29:8f:9c:b8:17:d6:48:c2:d5:c5:5c:7f:0c:03:f7:cf:97:5a:a7:c1:68:aa:23:ae:81";
        assert_eq!(state_id(&settings(), true), id);
    }

    #[test]
    fn root_fields_match_its_certificate() {
        let built = build_root(&settings(), CLUSTER, 9, now()).expect("a root");
        let der = certificate(&built.root.root_cert).expect("a certificate");
        let parsed = ParsedCert::from_der(&der).expect("a certificate");
        assert_eq!(parsed.uris(), [format!("spiffe://{CLUSTER}.consul")]);
        assert_eq!((built.root.serial_number, built.root.active), (9, true));
        assert_eq!((built.root.private_key_type.as_str(), built.root.private_key_bits), ("ec", 256));
        assert_eq!(built.root.signing_key_id.len(), 32 * 3 - 1);
        assert_eq!(built.root.not_after.since(built.root.not_before), settings().root_ttl);
        assert_eq!(built.state.root_cert, built.root.root_cert);
    }

    #[test]
    fn cross_signing_lets_old_root_verify_new_leaves() {
        let old = build_root(&settings(), CLUSTER, 1, now()).expect("a root");
        let new = build_root(&settings(), CLUSTER, 2, now()).expect("a root");
        let cross = Signer::from_state(&old.state, now()).and_then(|signer| signer.cross_sign(&new.root, 3, now()));
        let cross = cross.expect("a certificate");
        let (key, _) = Key::generate().expect("a key");
        let mut request =
            Request { dns: vec!["web".into()], ..Request::new(Usage::Mesh, now() - BACKDATE_SECS, now() + 3600) };
        let signer = Signer::from_state(&new.state, now()).expect("a signer");
        let leaf = signer.sign(&mut request, key.public()).expect("a leaf");
        let chain = pem::certificates(format!("{leaf}{cross}").as_bytes()).expect("two certificates");
        let trusting = |built: &RootWithKey| {
            Arc::new(pem::store(&pem::certificates(built.root.root_cert.as_bytes()).expect("a certificate")))
        };
        verify_role(&chain, &trusting(&old), "web").expect("a valid chain");
        verify_role(&chain[..1], &trusting(&new), "web").expect("a valid chain");
        assert!(verify_role(&chain[..1], &trusting(&old), "web").is_err());
    }

    #[test]
    fn cross_signed_certificate_keeps_the_subject_key_identifier_of_an_operator_root() {
        // 20 bytes, like the SHA-1 identifiers of OpenSSL and Vault.
        let id = [7; 20];
        let (key, private_key) = Key::generate().expect("a key");
        let request = Request {
            common_name: "operator".into(),
            key_id: Some(id.to_vec()),
            ..Request::new(Usage::Authority(None), now() - BACKDATE_SECS, now() + 3600)
        };
        let root_cert = encode_pem("CERTIFICATE", &request.self_signed(&key).expect("a root"));
        let new = build_root(&BuiltIn { private_key, root_cert, ..settings() }, CLUSTER, 2, now()).expect("a root");
        let old = build_root(&settings(), CLUSTER, 1, now()).expect("a root");
        let signer = |built: &RootWithKey| Signer::from_state(&built.state, now()).expect("a signer");
        let cross = signer(&old).cross_sign(&new.root, 3, now()).expect("a cross-signed certificate");
        let (leaf_key, _) = Key::generate().expect("a key");
        let mut request = Request { dns: vec!["web".into()], ..Request::new(Usage::Mesh, now(), now() + 60) };
        let leaf = signer(&new).sign(&mut request, leaf_key.public()).expect("a leaf");
        let ders = [cross, leaf].map(|pem| certificate(&pem).expect("PEM"));
        let [cross, leaf] = ders.each_ref().map(|der| ParsedCert::from_der(der).expect("a certificate"));
        assert_eq!((cross.key_id, leaf.issuer_key_id), (Some(&id[..]), Some(&id[..])));
        assert_eq!(cross.issuer_key_id_hex(), old.root.signing_key_id);
    }

    #[test]
    fn operator_key_must_match_its_root() {
        let (one, other) = (build_root(&settings(), CLUSTER, 1, now()), build_root(&settings(), CLUSTER, 2, now()));
        let (one, other) = (one.expect("a root"), other.expect("a root"));
        let operator_settings = |key: &RootWithKey, root: &RootWithKey| BuiltIn {
            private_key: key.state.private_key.clone(),
            root_cert: root.root.root_cert.clone(),
            ..settings()
        };
        let built = build_root(&operator_settings(&one, &one), CLUSTER, 3, now()).expect("its own");
        assert_eq!(built.root.id, one.root.id);
        let wrong =
            build_root(&operator_settings(&one, &other), CLUSTER, 3, now()).err().map(|error| error.to_string());
        assert_eq!(wrong.as_deref(), Some("x509: provided PrivateKey doesn't match parent's PublicKey"));
    }

    #[test]
    fn expired_ca_cannot_sign() {
        let built = build_root(&settings(), CLUSTER, 1, 1_000_000_000).expect("a root");
        let error = Signer::from_state(&built.state, now()).err().expect("rejected");
        assert_eq!(error.to_string(), "root expired: certificate expired, expiration date: 2011-09-07T01:46:40Z");
    }
}
