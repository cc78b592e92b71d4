//! `acl auth-method` (`spec/cli.md` 9.5).

pub mod create;
pub mod delete;
pub mod list;
mod pretty;
pub mod read;
pub mod update;

use super::required;
use crate::{Command, Exit, OrExit, data};
use serde_json::Value;
use std::collections::BTreeMap;
use std::ffi::OsStr;

/// The `acl auth-method` command group.
pub static COMMAND: Command = Command::group(
    &["acl", "auth-method"],
    "Manage ACL auth methods",
    "Usage: {program} acl auth-method <subcommand> [options] [args]

  Auth methods let programs exchange a credential from another system for a
  token. Examples:

      $ {program} acl auth-method create -type jwt -name ci -config @ci.json
      $ {program} acl auth-method list
      $ {program} acl auth-method read -name ci
      $ {program} acl auth-method update -name ci -description \"builds\"
      $ {program} acl auth-method delete -name ci",
);

/// Flags that make up an auth method's configuration.
#[derive(clap::Args)]
pub(crate) struct Config {
    /// Configuration in JSON. @file reads it from a file, - from stdin.
    #[arg(long)]
    config: String,
    /// Address of the Kubernetes API server.
    #[arg(long)]
    kubernetes_host: String,
    /// CA certificate of the Kubernetes API server, in PEM. @file reads it from a file, - from stdin.
    #[arg(long)]
    kubernetes_ca_cert: String,
    /// JWT of a service account that may review tokens at the Kubernetes API server.
    #[arg(long)]
    kubernetes_service_account_jwt: String,
}

impl Config {
    /// Returns each Kubernetes flag's name, value and configuration key.
    fn kubernetes(&self) -> [(&str, &str, &str); 3] {
        [
            ("kubernetes-host", &self.kubernetes_host, "Host"),
            ("kubernetes-ca-cert", &self.kubernetes_ca_cert, "CACert"),
            ("kubernetes-service-account-jwt", &self.kubernetes_service_account_jwt, "ServiceAccountJWT"),
        ]
    }

    /// Returns whether `-config` is combined with a Kubernetes flag.
    fn has_conflict(&self) -> bool {
        !self.config.is_empty() && self.kubernetes().iter().any(|(_, value, _)| !value.is_empty())
    }

    /// Loads and parses the value of `-config`.
    fn read(&self, error_prefix: &str) -> Result<BTreeMap<String, Value>, Exit> {
        let text = data::load(OsStr::new(&self.config)).or_exit("Error loading configuration file")?;
        serde_json::from_slice(&text).or_exit(error_prefix)
    }

    /// Checks that all Kubernetes flags are set.
    fn require_kubernetes(&self) -> Result<(), Exit> {
        self.kubernetes().iter().try_for_each(|(flag, value, _)| required(value, flag).map(drop))
    }

    /// Copies the Kubernetes flags that are set into `config`.
    fn set_kubernetes(&self, config: &mut BTreeMap<String, Value>) -> Result<(), Exit> {
        for (flag, value, key) in self.kubernetes() {
            let value = if flag == "kubernetes-ca-cert" { ca_cert(value)? } else { value.to_owned() };
            if !value.is_empty() {
                config.insert(key.to_owned(), value.into());
            }
        }
        Ok(())
    }
}

/// Loads the value of `-kubernetes-ca-cert`. Returns an empty string if the flag is unset.
fn ca_cert(flag_value: &str) -> Result<String, Exit> {
    let text = data::load(OsStr::new(flag_value));
    let text = text.map_err(|error| Exit::error(format!("Invalid '-kubernetes-ca-cert' value: {error}")))?;
    let text = String::from_utf8_lossy(&text).into_owned();
    if text.is_empty() && !flag_value.is_empty() {
        return Err(Exit::error("Kubernetes CA Cert is empty"));
    }
    Ok(text)
}
