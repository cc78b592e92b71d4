//! `acl policy list`.

use super::super::{Output, show};
use super::pretty;
use crate::connect::connect;
use crate::flags::Api;
use crate::{Command, Context, Exit, OrExit, Run};

/// The `acl policy list` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "policy", "list"],
    "List ACL policies",
    "Usage: {program} acl policy list [options]

  Prints all policies without their rules.

      $ {program} acl policy list",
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
        let policies = cx.block_on(client.acl_policies()).or_exit("Failed to retrieve the policy list")?;
        show(cx, &self.output, policies.as_slice(), pretty::policies)
    }
}
