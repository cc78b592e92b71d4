//! `operator autopilot`: automatic management of servers (`spec/cli.md` 21.1).

pub mod get_config;
pub mod set_config;
pub mod state;

use crate::Command;

/// API path of the Autopilot configuration.
const CONFIGURATION: &str = "/v1/operator/autopilot/configuration";

/// The `operator autopilot` command group.
pub static COMMAND: Command = Command::group(
    &["operator", "autopilot"],
    "Inspect and modify the Autopilot configuration",
    "Usage: {program} operator autopilot <subcommand> [options]

  Shows and changes the Autopilot settings: dead server cleanup, promotion of
  new servers, and server health thresholds.",
);
