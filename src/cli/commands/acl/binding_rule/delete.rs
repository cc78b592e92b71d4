//! `acl binding-rule delete`.

use super::super::lookup::rule_id;
use crate::connect::connect;
use crate::flags::Api;
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};

/// The `acl binding-rule delete` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "binding-rule", "delete"],
    "Delete an ACL binding rule",
    "Usage: {program} acl binding-rule delete -id ID [options]

  Deletes a binding rule. Tokens that were already issued are not affected.

      $ {program} acl binding-rule delete -id b6b85",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// ID of the binding rule. A unique prefix is sufficient.
    #[arg(long, add = NameSource::BindingRules.completer())]
    id: String,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        if self.id.is_empty() {
            return Err(Exit::error("Must specify the -id parameter"));
        }
        let client = connect(cx, &self.api)?;
        let id = rule_id(cx, &client, self.id.as_str()).or_exit("Error determining binding rule ID")?;
        cx.block_on(client.acl_binding_rule_delete(&id)).or_exit(&format!("Error deleting binding rule {id:?}"))?;
        cx.output(format!("Binding rule {id:?} deleted successfully"));
        Ok(())
    }
}
