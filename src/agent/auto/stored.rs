//! `auto-encrypt.json`: the certificate of an `auto_encrypt` client, so that the agent can start
//! without servers.

use super::CertificateBundle;
use super::certificate::AgentIdentity;
use crate::services::persist::write_file;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use tribune_config::RuntimeConfig;
use tribune_types::Timestamp;

/// Name in the data directory.
const FILE: &str = "auto-encrypt.json";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Contents {
    /// The names that the certificate was requested for.
    request: AgentIdentity,
    response: CertificateBundle,
}

/// The stored certificate file. Without a data directory, nothing is stored.
pub(super) struct StoredCertificate {
    path: Option<PathBuf>,
    /// Only the first response carries this setting, and it must survive renewals.
    verify_server_hostname: Option<bool>,
}

impl StoredCertificate {
    /// Returns the file in the data directory of a configuration.
    pub fn from_config(config: &RuntimeConfig) -> StoredCertificate {
        let directory = config.data_dir.as_ref().filter(|_| !config.dev_mode);
        StoredCertificate { path: directory.map(|directory| directory.join(FILE)), verify_server_hostname: None }
    }

    /// Returns the stored certificate if it has not expired and was requested for the same names.
    pub fn read(&self, identity: &AgentIdentity) -> Option<CertificateBundle> {
        let path = self.path.as_ref()?;
        let contents = serde_json::from_slice(&std::fs::read(path).ok()?).inspect_err(|error| {
            tracing::warn!(target: "agent.auto_config", path = %path.display(), %error, "ignoring a corrupt certificate file");
        });
        let Contents { request, response } = contents.ok()?;
        (request == *identity && response.cert.valid_before > Timestamp::now()).then_some(response)
    }

    /// Stores a certificate with its private key, readable by the owner only.
    pub fn write(&mut self, identity: &AgentIdentity, bundle: &CertificateBundle) {
        let Some(path) = &self.path else { return };
        self.verify_server_hostname = bundle.verify_server_hostname.or(self.verify_server_hostname);
        let response = CertificateBundle { verify_server_hostname: self.verify_server_hostname, ..bundle.clone() };
        let encoded = serde_json::to_vec(&Contents { request: identity.clone(), response });
        if let Err(error) = encoded.map_err(std::io::Error::other).and_then(|bytes| write_file(path, &bytes, true)) {
            tracing::error!(target: "agent.auto_config", path = %path.display(), %error, "failed to store the certificate");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribune_messages::ca::IndexedCaRoots;
    use tribune_types::ca::IssuedCert;

    #[test]
    fn certificate_is_restored_only_for_the_same_names_and_until_it_expires() {
        let directory = tempfile::tempdir().expect("a directory");
        let config = RuntimeConfig { data_dir: Some(directory.path().to_owned()), ..RuntimeConfig::default() };
        let (identity, mut stored) =
            (AgentIdentity::from_config(&config, &[], &[]), StoredCertificate::from_config(&config));
        let bundle = |seconds_left: i64, verify_server_hostname| CertificateBundle {
            cert: IssuedCert {
                valid_before: Timestamp::from_unix(Timestamp::now().unix() + seconds_left),
                ..IssuedCert::default()
            },
            roots: IndexedCaRoots::default(),
            manual_roots: Vec::new(),
            verify_server_hostname,
        };
        stored.write(&identity, &bundle(600, Some(true)));
        stored.write(&identity, &bundle(600, None));
        assert_eq!(stored.read(&identity).expect("valid").verify_server_hostname, Some(true));
        assert!(stored.read(&AgentIdentity::from_config(&config, &["web.example".into()], &[])).is_none());
        stored.write(&identity, &bundle(-1, None));
        assert!(stored.read(&identity).is_none());
    }
}
