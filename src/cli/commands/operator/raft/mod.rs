//! `operator raft`: inspects and changes the Raft configuration (`spec/cli.md` 21.2).

pub mod list_peers;
pub mod recover;
pub mod remove_peer;
pub mod transfer_leader;
pub mod verify;

use crate::Command;

/// The `operator raft` command group.
pub static COMMAND: Command = Command::group(
    &["operator", "raft"],
    "Inspect and modify the Raft configuration",
    "Usage: {program} operator raft <subcommand> [options]

  Shows and changes the Raft configuration: the set of voters and the leader.",
);
