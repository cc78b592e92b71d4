//! `acl policy` (`spec/cli.md` 9.2).

pub mod create;
pub mod delete;
pub mod list;
mod pretty;
pub mod read;
pub mod update;

pub(super) use pretty::policy as pretty_policy;

use crate::Command;

/// The `acl policy` command group.
pub static COMMAND: Command = Command::group(
    &["acl", "policy"],
    "Manage ACL policies",
    "Usage: {program} acl policy <subcommand> [options] [args]

  Policies are named sets of rules. Examples:

      $ {program} acl policy create -name web -rules @web.hcl
      $ {program} acl policy list
      $ {program} acl policy read -name web
      $ {program} acl policy update -name web -description \"web servers\"
      $ {program} acl policy delete -name web",
);
