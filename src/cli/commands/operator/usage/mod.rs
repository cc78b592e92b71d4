//! `operator usage`: service and node counts (`spec/cli.md` 21.3).

pub mod instances;

use crate::Command;

/// The `operator usage` command group.
pub static COMMAND: Command = Command::group(
    &["operator", "usage"],
    "Show usage information for the cluster",
    "Usage: {program} operator usage <subcommand> [options]

  Prints how many services and instances are registered.",
);
