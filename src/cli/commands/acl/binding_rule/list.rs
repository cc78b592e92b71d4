//! `acl binding-rule list`.

use super::super::{Output, show};
use super::pretty;
use crate::connect::connect;
use crate::flags::{Api, non_empty};
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};

/// The `acl binding-rule list` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "binding-rule", "list"],
    "List ACL binding rules",
    "Usage: {program} acl binding-rule list [options]

  Prints all binding rules, or those of one auth method.

      $ {program} acl binding-rule list
      $ {program} acl binding-rule list -method=\"my-method\"",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    output: Output,
    /// List only the rules of this auth method.
    #[arg(long, value_parser = non_empty, add = NameSource::AuthMethods.completer())]
    method: Option<String>,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let method = self.method.as_deref().unwrap_or_default();
        let client = connect(cx, &self.api)?;
        let rules =
            cx.block_on(client.acl_binding_rules(method)).or_exit("Failed to retrieve the binding rule list")?;
        show(cx, &self.output, rules.as_slice(), pretty::rules)
    }
}
