//! Builds an API client from a command's flags.

use crate::flags::{Api, Group};
use crate::{Context, Exit};
use tribune_client::{Client, Settings};

/// Creates the API client for a command.
///
/// # Errors
/// Returns `Error connecting to Consul agent: ...` if the address, token file or CA file is invalid
/// (`spec/cli.md` 7.1).
pub fn connect<S: Group, T: Group>(cx: &Context, api: &Api<S, T>) -> Result<Client, Exit> {
    connect_with_context(cx, api, "Error connecting to Consul agent")
}

/// Like [`connect`], but prefixes errors with `failure`.
///
/// # Errors
/// Fails in the same cases as [`connect`].
pub fn connect_with_context<S: Group, T: Group>(cx: &Context, api: &Api<S, T>, failure: &str) -> Result<Client, Exit> {
    settings(cx, api).and_then(Client::new).map_err(|error| Exit::error(format!("{failure}: {error}")))
}

/// Resolves the address, token, TLS and tenancy settings from flags and the environment. Warns
/// about invalid variables on stderr.
///
/// # Errors
/// Returns an error if the address scheme is unknown or the token file is unreadable.
pub fn settings<S: Group, T: Group>(cx: &Context, api: &Api<S, T>) -> Result<Settings, String> {
    let settings = Settings::resolve(api.overrides(), &|name| std::env::var(name).ok())?;
    // Consul loads its defaults twice, so it prints each warning twice.
    for warning in settings.warnings.iter().flat_map(|warning| [warning, warning]) {
        let time = chrono::Local::now().format("%Y-%m-%dT%H:%M:%S%.3f%z");
        cx.error(format!("{time} [WARN]  consul-api: {warning}"));
    }
    Ok(settings)
}
