//! `connect`: the service mesh (`spec/cli.md` 13).

pub mod ca;
pub mod envoy;
pub mod expose;
pub mod proxy;
pub mod redirect;
mod registered;

use crate::Command;

/// The `connect` command group.
pub static COMMAND: Command = Command::group(
    &["connect"],
    "Interact with the service mesh",
    "Usage: {program} connect <subcommand> [options]

  Runs sidecar proxies and gateways, exposes services, and manages the
  certificate authority that signs service and agent certificates.",
);

/// Returns a flag's value if it is set and not empty.
fn flag_value(flag: &Option<String>) -> Option<&str> {
    flag.as_deref().filter(|value| !value.is_empty())
}
