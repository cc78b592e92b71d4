//! `operator`: cluster administration commands.

pub mod autopilot;
pub mod raft;
pub mod resume_replication;
pub mod usage;

use crate::Command;

/// The `operator` command group.
pub static COMMAND: Command = Command::group(
    &["operator"],
    "Administer the cluster",
    "Usage: {program} operator <subcommand> [options]

  Cluster administration tools for Raft, Autopilot and usage statistics. If
  ACLs are enabled, they require a token with operator permissions. Use them
  with care.",
);
