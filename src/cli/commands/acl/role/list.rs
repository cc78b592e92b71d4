//! `acl role list`.

use super::super::{Output, show};
use super::pretty;
use crate::connect::connect;
use crate::flags::Api;
use crate::{Command, Context, Exit, OrExit, Run};

/// The `acl role list` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "role", "list"],
    "List ACL roles",
    "Usage: {program} acl role list [options]

  Prints all roles.

      $ {program} acl role list",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let client = connect(cx, &self.api)?;
        let roles = cx.block_on(client.acl_roles()).or_exit("Failed to retrieve the role list")?;
        show(cx, &self.output, roles.as_slice(), pretty::roles)
    }
}
