//! `acl binding-rule read`.

use super::super::lookup::rule_id;
use super::super::{Output, show};
use super::pretty;
use crate::connect::connect;
use crate::flags::Api;
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};

/// The `acl binding-rule read` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "binding-rule", "read"],
    "Read an ACL binding rule",
    "Usage: {program} acl binding-rule read -id ID [options]

  Prints a binding rule.

      $ {program} acl binding-rule read -id fdabbcb5-9de5-4b1a-961f-77214ae88cba",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    output: Output,
    /// ID of the binding rule. A unique prefix is sufficient.
    #[arg(long, add = NameSource::BindingRules.completer())]
    id: String,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        if self.id.is_empty() {
            return Err(Exit::error("Must specify the -id parameter."));
        }
        let client = connect(cx, &self.api)?;
        let id = rule_id(cx, &client, self.id.as_str()).or_exit("Error determining binding rule ID")?;
        let found = cx.block_on(client.acl_binding_rule(&id)).or_exit(&format!("Error reading binding rule {id:?}"))?;
        let rule = found.ok_or_else(|| Exit::error(format!("Binding rule not found with ID {id:?}")))?;
        show(cx, &self.output, &rule, pretty::rule)
    }
}
