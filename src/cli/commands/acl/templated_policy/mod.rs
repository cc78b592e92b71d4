//! `acl templated-policy` (`spec/cli.md` 9.7).

pub mod list;
pub mod preview;
pub mod read;

use super::Output;
use crate::{Command, Exit};

/// The `acl templated-policy` command group.
pub static COMMAND: Command = Command::group(
    &["acl", "templated-policy"],
    "Show ACL templated policies",
    "Usage: {program} acl templated-policy <subcommand> [options] [args]

  Templated policies are built-in rules parameterized by a name. Examples:

      $ {program} acl templated-policy list
      $ {program} acl templated-policy read -name builtin/service
      $ {program} acl templated-policy preview -name builtin/service -var name:api",
);

/// Rejects unknown output formats.
fn check_format(output: &Output) -> Result<(), Exit> {
    match output.format.as_str() {
        "pretty" | "json" => Ok(()),
        other => Err(Exit::error(format!("unknown format: {other:?}"))),
    }
}
