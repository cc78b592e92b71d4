//! `acl token list`.

use super::super::{Output, show};
use super::pretty;
use crate::connect::connect;
use crate::flags::Api;
use crate::{Command, Context, Exit, OrExit, Run};

/// The `acl token list` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "token", "list"],
    "List ACL tokens",
    "Usage: {program} acl token list [options]

  Prints all tokens visible to the caller. Secret IDs are shown only with
  acl:write permission.

      $ {program} acl token list",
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
        let tokens = cx.block_on(client.acl_tokens()).or_exit("Failed to retrieve the token list")?;
        show(cx, &self.output, tokens.as_slice(), pretty::tokens)
    }
}
