//! `services`: registers services with the local agent and exports them to peers (`spec/cli.md`
//! 24).

pub mod deregister;
pub mod export;
pub mod exported;
pub mod register;

use crate::{Command, Exit};
use std::path::Path;
use tribune_config::ServiceDefinition;

/// The `services` command group.
pub static COMMAND: Command = Command::group(
    &["services"],
    "Interact with services",
    "Usage: {program} services <subcommand> [options] [args]

  Registers and deregisters services on an agent. This is not needed for
  services defined in the agent's own configuration files.

      $ {program} services register web.hcl
      $ {program} services deregister -id=web

  Export a service to peers, and list the exported services:

      $ {program} services export -name=web -consumer-peers=east
      $ {program} services exported-services",
);

/// Loads service definitions from agent configuration files. `flag` is suggested if an argument is
/// not a file.
fn from_files(paths: &[String], flag: &str) -> Result<Vec<ServiceDefinition>, Exit> {
    let mut services = Vec::new();
    for path in paths {
        let definitions = tribune_config::service_file(Path::new(path));
        services.extend(definitions.map_err(|error| match Path::new(path).exists() {
            true => Exit::error(format!("Error: {error}")),
            false => Exit::error(format!(
                "Error: {error}\nArguments must be files. To name a service directly, use {flag}={path}"
            )),
        })?);
    }
    Ok(services)
}
