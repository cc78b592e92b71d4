//! The agent's own ACL tokens, from the configuration, the API and disk (`spec/acl-and-tls.md` 12).

use crate::services::persist::write_file;
use crate::{Agent, local_settings};
use futures::future::BoxFuture;
use serde_json::{Map, Value};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tribune_acl::{AclTokens, TokenUse, Tokens};
use tribune_config::RuntimeConfig;
use tribune_types::{Error, Result};

/// The file that persists tokens set through the API.
const FILE: &str = "acl-tokens.json";

/// Appended to the error for a corrupt token file.
const ADVICE: &str = "; delete it and set the tokens again ('acl set-agent-token')";

/// The name of the recovery token in files from Consul versions before 1.11.
const OLD_RECOVERY: &str = "agent_master";

/// Tokens that were set through the API and may be persisted.
#[derive(Debug, Default)]
pub struct PersistedTokens {
    secrets: AclTokens,
}

/// Returns the token file's path, or `None` if token persistence is disabled.
fn path(config: &RuntimeConfig) -> Option<PathBuf> {
    let directory = config.data_dir.as_deref().filter(|_| config.acl.enable_token_persistence && !config.dev_mode)?;
    Some(directory.join(FILE))
}

impl PersistedTokens {
    /// Reads the file. A missing file means no tokens.
    fn read(path: &Path) -> Result<PersistedTokens> {
        let failed = |reason: String| Error::new(format!("failed reading token persistence file: {reason}"));
        let text = match std::fs::read(path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(PersistedTokens::default()),
            Err(error) => return Err(failed(format!("{}: {error}", path.display()))),
        };
        let document: Map<String, Value> =
            serde_json::from_slice(&text).map_err(|error| failed(format!("{}: {error}{ADVICE}", path.display())))?;
        let mut persisted = PersistedTokens::default();
        let text = |name: &str| document.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
        for purpose in TokenUse::ALL {
            *purpose.token_mut(&mut persisted.secrets) = text(purpose.name());
        }
        if persisted.secrets.agent_recovery.is_empty() {
            persisted.secrets.agent_recovery = text(OLD_RECOVERY);
        }
        Ok(persisted)
    }

    fn write(&self, path: &Path) -> std::io::Result<()> {
        let secrets = TokenUse::ALL.iter().map(|purpose| (purpose.name(), purpose.token(&self.secrets)));
        let document: Map<String, Value> = secrets
            .filter(|(_, secret)| !secret.is_empty())
            .map(|(name, secret)| (name.into(), secret.as_str().into()))
            .collect();
        write_file(path, Value::Object(document).to_string().as_bytes(), true)
    }

    /// Returns the effective tokens. Persisted ones take precedence over the configuration.
    fn merge_over(&self, configured: &AclTokens) -> AclTokens {
        let mut tokens = configured.clone();
        for purpose in TokenUse::ALL {
            let (persisted, slot) = (purpose.token(&self.secrets), purpose.token_mut(&mut tokens));
            if persisted.is_empty() {
                continue;
            }
            if !slot.is_empty() {
                tracing::warn!(
                    target: "agent",
                    "\"{}\" token present in both the configuration and persisted token store, using the persisted token",
                    purpose.name()
                );
            }
            slot.clone_from(persisted);
        }
        tokens
    }
}

/// Returns the effective tokens and the persisted ones.
///
/// # Errors
/// Returns an error if the token file cannot be read.
pub(crate) fn load(config: &RuntimeConfig) -> Result<(AclTokens, PersistedTokens)> {
    let persisted = path(config).map_or_else(|| Ok(PersistedTokens::default()), |path| PersistedTokens::read(&path))?;
    Ok((persisted.merge_over(&config.acl.tokens), persisted))
}

impl Agent {
    /// Returns the agent's own ACL tokens.
    pub fn tokens(&self) -> &Arc<Tokens> {
        &self.inner.tokens
    }

    /// Returns the token for DNS queries.
    pub fn dns_token(&self) -> String {
        if self.config().acl.enabled { self.inner.tokens.dns() } else { String::new() }
    }

    /// Applies the tokens of a reloaded configuration.
    pub(crate) fn reload_tokens(&self, config: &RuntimeConfig) -> Result<()> {
        let mut persisted = self.inner.token_store.lock();
        let (tokens, reloaded) = load(config)?;
        *persisted = reloaded;
        self.inner.tokens.replace(tokens);
        Ok(())
    }

    /// Sets one of the agent's tokens and persists it if configured to. An empty string clears it.
    ///
    /// # Errors
    /// Returns an error if persisting fails. The token takes effect anyway.
    pub fn set_token<'a>(&'a self, purpose: TokenUse, secret: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let config = self.config();
            {
                let mut persisted = self.inner.token_store.lock();
                let changed = self.inner.tokens.set(purpose, secret);
                if changed {
                    self.inner.local.configure(local_settings(&config, &self.inner.tokens.get(), self.node_id()));
                }
                secret.clone_into(purpose.token_mut(&mut persisted.secrets));
                if let Some(path) = path(&config) {
                    persisted
                        .write(&path)
                        .map_err(|error| Error::new(format!("failed to persist tokens - {error}")))?;
                }
            }
            tracing::info!(target: "agent", token = purpose.name(), "Updated agent's ACL token");
            if matches!(purpose, TokenUse::Default | TokenUse::Agent | TokenUse::ConfigFile) {
                self.notify_server_up();
            }
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn config(directory: &Path) -> RuntimeConfig {
        let mut config = RuntimeConfig { data_dir: Some(directory.to_owned()), ..RuntimeConfig::default() };
        config.acl.enable_token_persistence = true;
        config.acl.tokens.default = "configured".into();
        config.acl.tokens.dns = "dns".into();
        config
    }

    #[test]
    fn persisted_tokens_override_the_configuration() {
        let directory = tempfile::tempdir().expect("a directory");
        let config = config(directory.path());
        let (tokens, mut persisted) = load(&config).expect("no file yet");
        assert_eq!((tokens.default.as_str(), tokens.dns.as_str()), ("configured", "dns"));
        persisted.secrets.default = "set".into();
        persisted.secrets.agent_recovery = "recovery".into();
        let file = path(&config).expect("persistence is enabled");
        persisted.write(&file).expect("written");
        assert_eq!(std::fs::read_to_string(&file).expect("exists"), r#"{"agent_recovery":"recovery","default":"set"}"#);
        let mode = std::fs::metadata(&file).expect("exists").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let (tokens, _) = load(&config).expect("reads back");
        assert_eq!((tokens.default.as_str(), tokens.dns.as_str()), ("set", "dns"));
        assert_eq!(tokens.agent_recovery, "recovery");
    }

    #[test]
    fn the_old_name_of_the_recovery_token_is_read() {
        let directory = tempfile::tempdir().expect("a directory");
        let config = config(directory.path());
        std::fs::write(path(&config).expect("persistence is enabled"), r#"{"agent_master":"old"}"#).expect("written");
        assert_eq!(load(&config).expect("reads").0.agent_recovery, "old");
    }

    #[test]
    fn corrupt_token_file_is_an_error() {
        let directory = tempfile::tempdir().expect("a directory");
        let config = config(directory.path());
        let file = path(&config).expect("persistence is enabled");
        std::fs::write(&file, "{").expect("written");
        let error = load(&config).expect_err("refused").message;
        assert!(error.contains("acl-tokens.json") && error.contains("; delete it"), "{error}");
    }

    #[test]
    fn tokens_are_not_persisted_when_disabled_or_in_dev_mode() {
        let directory = tempfile::tempdir().expect("a directory");
        let mut config = config(directory.path());
        config.acl.enable_token_persistence = false;
        assert_eq!(path(&config), None);
        config.acl.enable_token_persistence = true;
        config.dev_mode = true;
        assert_eq!(path(&config), None);
    }
}
