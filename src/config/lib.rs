//! Agent configuration (`spec/agent-config.md`).
//!
//! [`load`] takes the files, flags and `-hcl` fragments listed in a [`Load`] and returns a
//! validated [`RuntimeConfig`]. Each source is parsed as HCL or JSON and decoded against a
//! schema of [`Key`]s. The sources are then merged in order, resolved and validated.
//! [`RuntimeConfig::reloaded`] applies the reloadable subset of a new configuration. This crate
//! opens no sockets and does not depend on the agent.

mod address;
mod debug_config;
mod decode;
mod defaults;
pub mod definition;
#[cfg(test)]
mod docs_page;
#[doc(hidden)]
pub mod fuzzing;
mod hosts;
mod locate;
mod reader;
mod reload;
mod resolve;
mod rules;
pub mod runtime;
mod schema;
mod setting;
pub mod settings;
pub mod sockaddr;
mod source;

use tribune_types::secret::hidden;

pub use locate::locate_value;

pub use definition::{CheckDefinitionFile, ServiceDefinition};
pub use reload::Reloaded;
pub use runtime::*;
pub use schema::{Row, rows};
pub use setting::{Change, Key, ValueType};

use serde_json::{Map, Value};
use std::fmt;
use std::path::{Path, PathBuf};

/// Syntax of a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// HCL 1.
    Hcl,
    /// JSON.
    Json,
}

/// The sources to load. They are merged in the order given in `spec/agent-config.md` 1.
#[derive(Clone, derive_more::Debug, Default)]
pub struct Load {
    /// `-dev`.
    pub dev: bool,
    /// `-config-format`.
    pub config_format: Option<Format>,
    /// `-config-file` and `-config-dir` in command-line order.
    pub files: Vec<PathBuf>,
    /// Flag values, under the same keys as in a file.
    #[debug("{}", hidden(flags))]
    pub flags: Map<String, Value>,
    /// `-hcl` fragments in order.
    #[debug("{}", hidden(hcl))]
    pub hcl: Vec<String>,
    /// JSON received from the servers through `auto_config`. It overrides only the built-in
    /// sources.
    #[debug("{}", hidden(auto_config))]
    pub auto_config: Option<String>,
    /// Warnings from parsing the flags.
    pub warnings: Vec<String>,
}

/// A loaded configuration.
#[derive(Clone, Debug)]
pub struct Loaded {
    /// The validated configuration.
    pub config: RuntimeConfig,
    /// Warnings for the user, in order.
    pub warnings: Vec<String>,
}

/// An invalid configuration. The message matches Consul's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError(pub String);

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for ConfigError {}

impl From<String> for ConfigError {
    fn from(message: String) -> Self {
        ConfigError(message)
    }
}

/// Returns whether a dotted path is a configuration key.
pub fn is_key(path: &str) -> bool {
    schema::find_path(path).is_some()
}

/// Reads, merges and validates all sources.
pub fn load(load: &Load) -> Result<Loaded, ConfigError> {
    let merged = source::merge(load)?;
    let host_info = address::Resolver::new()?;
    let (mut config, errors) = resolve::resolve(load.dev, merged.tree.into(), host_info.into())?;
    config.config_files = merged.files;
    let mut warnings = merged.warnings;
    rules::check(&config, errors, &mut warnings)?;
    Ok(Loaded { config, warnings })
}

/// Loads the services in one file, for `services register` and `services deregister`. Other keys
/// are validated but ignored.
pub fn service_file(path: &Path) -> Result<Vec<ServiceDefinition>, ConfigError> {
    let load = Load { files: vec![path.to_path_buf()], ..Load::default() };
    let merged = source::merge(&load)?;
    let reader = reader::Reader::new(&merged.tree);
    let mut services = Vec::new();
    let mut errors = Vec::new();
    for tree in reader.objects("services") {
        let (service, more) = definition::service(tree);
        services.push(service);
        errors.extend(more);
    }
    if !errors.is_empty() {
        return Err(ConfigError(decode::error_list(errors)));
    }
    Ok(services)
}

impl RuntimeConfig {
    /// Returns the configuration of `agent -dev` with no other sources.
    pub fn dev() -> RuntimeConfig {
        let loaded = load(&Load { dev: true, ..Load::default() });
        loaded.expect("the defaults of dev mode are valid").config
    }
}

#[cfg(test)]
mod tests;
