//! `acl policy delete`.

use super::super::lookup::resolve_policy_id;
use crate::connect::connect;
use crate::flags::Api;
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};

/// The `acl policy delete` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "policy", "delete"],
    "Delete an ACL policy",
    "Usage: {program} acl policy delete [options] -id POLICY

  Deletes a policy. Linked tokens and roles lose its permissions.

      $ {program} acl policy delete -id b6b85
      $ {program} acl policy delete -name my-policy",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// ID of the policy. A unique prefix is sufficient.
    #[arg(long, add = NameSource::PolicyIds.completer())]
    id: String,
    /// Name of the policy.
    #[arg(long, add = NameSource::PolicyNames.completer())]
    name: String,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        if self.id.is_empty() && self.name.is_empty() {
            return Err(Exit::error("Must specify either the -id or -name parameters"));
        }
        let client = connect(cx, &self.api)?;
        let id = resolve_policy_id(cx, &client, &self.id, &self.name)?;
        cx.block_on(client.acl_policy_delete(&id)).or_exit(&format!("Error deleting policy {id:?}"))?;
        cx.output(format!("Policy {id:?} deleted successfully"));
        Ok(())
    }
}
