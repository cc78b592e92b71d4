//! Preflight validation of the configuration and the files it names. Startup runs the same
//! validations and stops at the first error, while the `validate` command reports them all.

use crate::daemon::auto_config_authorizer;
use crate::daemon::data_dir::valid_id;
use crate::security::tls;
use crate::services::registration;
use crate::{auto, watches};
use std::path::Path;
use tribune_checks::{self as checks, CheckKind, CheckSource};
use tribune_config::RuntimeConfig;
use tribune_tls::{ConfigError, Configurator};
use tribune_types::{CheckType, Error, Result};

/// A configuration problem and the setting that causes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigProblem {
    /// The message that startup would print.
    pub message: String,
    /// The last segment of the setting's key.
    pub key: &'static str,
    /// The offending value, or empty if there is no single one.
    pub value: String,
}

impl ConfigProblem {
    /// Creates a problem for the given setting and value.
    pub fn new(error: impl ToString, key: &'static str, value: &str) -> ConfigProblem {
        ConfigProblem { message: error.to_string(), key, value: value.to_owned() }
    }
}

/// Rejects settings with an invalid enum value.
///
/// # Errors
/// Returns the error for the first such setting.
pub(crate) fn check_enum_values(config: &RuntimeConfig) -> Result<()> {
    config.invalid_values.first().map_or(Ok(()), |invalid| Err(Error::new(&invalid.message)))
}

/// Returns every problem that would prevent an agent from starting with this configuration.
pub fn errors(config: &RuntimeConfig) -> Vec<ConfigProblem> {
    let last = |path: &'static str| path.rsplit('.').next().unwrap_or(path);
    let invalid = config.invalid_values.iter();
    let mut problems: Vec<_> =
        invalid.map(|value| ConfigProblem::new(&value.message, last(value.path), &value.value)).collect();
    let mut record = |outcome: Result<()>, key: &'static str, value: &str| {
        problems.extend(outcome.err().map(|error| ConfigProblem::new(error, key, value)));
    };
    match Configurator::new(tls::settings(config)) {
        Ok(tls) => record(auto::check(config, &tls), "auto_config", ""),
        Err(error) => {
            let (key, value) = tls_file_of_error(config, &error);
            record(Err(error.into()), key, value);
        }
    }
    if !config.node_id.is_empty() {
        let id = valid_id(&config.node_id).map(drop);
        record(id.map_err(|error| error.prefixed("node_id is invalid: ")), "node_id", &config.node_id);
    }
    if config.server {
        record(auto_config_authorizer(config).map(drop), "authorization", "");
    }
    for watch in &config.watches {
        let kind = watch.get("type").and_then(serde_json::Value::as_str).unwrap_or_default();
        let single_watch = RuntimeConfig { watches: vec![watch.clone()], ..config.clone() };
        record(watches::check(&single_watch), "type", kind);
    }
    for definition in &config.services {
        let name = &definition.service.service;
        let prefix = format!("Failed to register service {name:?}: ");
        let completed = registration::fill_defaults(&mut definition.service.clone());
        record(completed.map_err(|error| error.prefixed(&prefix)), "name", name);
        for check in &definition.checks {
            record(
                check_script_permission(config, check).map_err(|error| error.prefixed(&prefix)),
                "args",
                longest_arg(check),
            );
        }
    }
    for definition in &config.checks {
        let prefix = format!("Failed to register check '{}': ", definition.id);
        let allowed = check_script_permission(config, &definition.check);
        record(allowed.map_err(|error| error.prefixed(&prefix)), "args", longest_arg(&definition.check));
    }
    problems
}

/// Returns warnings for script checks whose program does not exist on this machine.
pub fn warnings(config: &RuntimeConfig) -> Vec<ConfigProblem> {
    let service_checks = config.services.iter().flat_map(|definition| &definition.checks);
    let checks = service_checks.chain(config.checks.iter().map(|definition| &definition.check));
    let scripts = checks.filter(|check| CheckKind::from_definition(check) == Some(CheckKind::Script));
    let programs = scripts.filter_map(|check| check.script_args.as_ref()?.first());
    let missing = programs.filter(|program| program.contains('/') && !Path::new(program).exists());
    missing
        .map(|program| ConfigProblem::new(format!("Check program {program} does not exist"), "args", program))
        .collect()
}

/// Fails if the check is a script or Docker check and those are disabled.
fn check_script_permission(config: &RuntimeConfig, check: &CheckType) -> Result<()> {
    match CheckKind::from_definition(check) {
        Some(CheckKind::Script | CheckKind::Docker) => checks::script_permission(
            CheckSource::Config,
            config.enable_script_checks,
            config.enable_local_script_checks,
        ),
        _ => Ok(()),
    }
}

/// Returns the longest script argument, which is the easiest to locate in the source file.
fn longest_arg(check: &CheckType) -> &str {
    check.script_args.iter().flatten().max_by_key(|value| value.len()).map_or("", String::as_str)
}

/// Returns the key and path of the TLS file or directory that caused an error.
fn tls_file_of_error<'a>(config: &'a RuntimeConfig, error: &ConfigError) -> (&'static str, &'a str) {
    let blocks = [&config.tls.internal_rpc, &config.tls.https, &config.tls.grpc];
    let files = blocks.into_iter().flat_map(|block| {
        [
            ("ca_file", &block.ca_file),
            ("ca_path", &block.ca_path),
            ("cert_file", &block.cert_file),
            ("key_file", &block.key_file),
        ]
    });
    let named = |(_, file): &(&str, &String)| {
        !file.is_empty() && error.path().is_some_and(|path| Path::new(path).starts_with(file))
    };
    files.filter(named).max_by_key(|(_, file)| file.len()).map_or(("tls", ""), |(key, file)| (key, file.as_str()))
}
