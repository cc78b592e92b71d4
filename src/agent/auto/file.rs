//! `auto-config.json`: the stored `auto_config` response, so that the agent can start without
//! servers.

use crate::services::persist::write_file;
use serde::Serialize;
use serde_json::ser::{PrettyFormatter, Serializer};
use std::path::PathBuf;
use tribune_config::RuntimeConfig;
use tribune_messages::ca::IndexedCaRoots;
use tribune_rpc::auto_config::AutoConfigResponse;
use tribune_types::Timestamp;
use tribune_types::ca::IssuedCert;

/// Name in the data directory.
const FILE: &str = "auto-config.json";

/// One level of indentation.
const INDENT: &[u8] = b"   ";

/// The file and the response last written to it.
pub(super) struct StoredConfig {
    path: Option<PathBuf>,
    response: Option<AutoConfigResponse>,
}

impl StoredConfig {
    /// Returns the file in the data directory. In dev mode or without one, nothing is stored.
    pub fn from_config(config: &RuntimeConfig) -> StoredConfig {
        let directory = config.data_dir.as_ref().filter(|_| !config.dev_mode);
        StoredConfig { path: directory.map(|directory| directory.join(FILE)), response: None }
    }

    /// Returns the stored response if its certificate has not expired.
    pub fn read(&self) -> Option<AutoConfigResponse> {
        let path = self.path.as_ref()?;
        let text = std::fs::read(path).ok()?;
        let display_path = path.display();
        let response: AutoConfigResponse = match serde_json::from_slice(&text) {
            Ok(response) => response,
            Err(error) => {
                tracing::warn!(target: "agent.auto_config", path = %display_path, error = %error, "stored configuration is corrupt, requesting a new one");
                return None;
            }
        };
        let end = response.certificate.as_ref().and_then(|certificate| certificate.valid_before);
        if end.is_none_or(|end| end.seconds <= Timestamp::now().unix()) {
            tracing::warn!(target: "agent.auto_config", path = %display_path, "stored certificate has expired, requesting a new configuration");
            return None;
        }
        tracing::info!(target: "agent.auto_config", path = %display_path, "restored the configuration");
        Some(response)
    }

    /// Stores a response.
    pub fn write(&mut self, response: &AutoConfigResponse) {
        self.response = Some(response.clone());
        let Some(path) = &self.path else { return };
        let mut text = Vec::new();
        let format = PrettyFormatter::with_indent(INDENT);
        let written = response.serialize(&mut Serializer::with_formatter(&mut text, format));
        let written = written.map_err(std::io::Error::other).and_then(|()| write_file(path, &text, true));
        if let Err(error) = written {
            tracing::error!(target: "agent.auto_config", path = %path.display(), error = %error, "failed to store the configuration");
        }
    }

    /// Replaces the certificate and CA roots in the stored response.
    pub fn update(&mut self, cert: &IssuedCert, roots: &IndexedCaRoots) {
        let Some(mut response) = self.response.take() else { return };
        response.certificate = Some(cert.into());
        response.ca_roots = Some(roots.into());
        self.write(&response);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn stored_config_is_restored_until_its_certificate_expires() {
        let directory = tempfile::tempdir().expect("a directory");
        let config = RuntimeConfig { data_dir: Some(directory.path().to_owned()), ..RuntimeConfig::default() };
        let mut stored = StoredConfig::from_config(&config);
        assert!(stored.read().is_none());
        let now = Timestamp::now().unix();
        let ending = |valid_before| IssuedCert {
            cert_pem: "cert".into(),
            private_key_pem: "key".into(),
            valid_before: Timestamp::from_unix(valid_before),
            ..IssuedCert::default()
        };
        let certificate = Some((&ending(now + 60)).into());
        stored.write(&AutoConfigResponse { certificate, ..AutoConfigResponse::default() });
        let path = directory.path().join(FILE);
        assert_eq!(std::fs::metadata(&path).expect("file exists").permissions().mode() & 0o777, 0o600);
        let read = StoredConfig::from_config(&config).read().expect("still good");
        assert_eq!(read.certificate.expect("a certificate").private_key_pem, "key");
        stored.update(&ending(now - 60), &IndexedCaRoots::default());
        assert!(StoredConfig::from_config(&config).read().is_none(), "certificate has expired");
        std::fs::write(&path, "{").expect("written");
        assert!(StoredConfig::from_config(&config).read().is_none());
    }
}
