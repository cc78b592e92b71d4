//! `acl role` (`spec/cli.md` 9.4).

pub mod create;
pub mod delete;
pub mod list;
mod pretty;
pub mod read;
pub mod update;

use crate::Command;

/// The `acl role` command group.
pub static COMMAND: Command = Command::group(
    &["acl", "role"],
    "Manage ACL roles",
    "Usage: {program} acl role <subcommand> [options] [args]

  Roles are named sets of policies and identities. Examples:

      $ {program} acl role create -name web -policy-name web
      $ {program} acl role list
      $ {program} acl role read -name web
      $ {program} acl role update -id abcd -policy-name logs
      $ {program} acl role delete -name web",
);
