//! `acl auth-method list`.

use super::super::{Output, show};
use super::pretty;
use crate::connect::connect;
use crate::flags::Api;
use crate::{Command, Context, Exit, OrExit, Run};

/// The `acl auth-method list` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "auth-method", "list"],
    "List ACL auth methods",
    "Usage: {program} acl auth-method list [options]

  Prints all auth methods without their configuration.

      $ {program} acl auth-method list",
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
        let methods = cx.block_on(client.acl_auth_methods()).or_exit("Failed to retrieve the auth method list")?;
        show(cx, &self.output, methods.as_slice(), pretty::methods)
    }
}
