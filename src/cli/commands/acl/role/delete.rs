//! `acl role delete`.

use super::super::lookup::{role_by_name, role_id};
use crate::connect::connect;
use crate::flags::Api;
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};

/// The `acl role delete` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "role", "delete"],
    "Delete an ACL role",
    "Usage: {program} acl role delete [options] -id ROLE

  Deletes a role. Linked tokens lose its permissions.

      $ {program} acl role delete -id b6b85
      $ {program} acl role delete -name my-role",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// ID of the role. A unique prefix is sufficient.
    #[arg(long, add = NameSource::RoleIds.completer())]
    id: String,
    /// Name of the role.
    #[arg(long, add = NameSource::RoleNames.completer())]
    name: String,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let (id, name) = (self.id.as_str(), self.name.as_str());
        if id.is_empty() && name.is_empty() {
            return Err(Exit::error("Must specify the -id or -name parameters"));
        }
        let client = connect(cx, &self.api)?;
        let id = match id {
            "" => role_by_name(cx, &client, name),
            id => role_id(cx, &client, id),
        }
        .or_exit("Error determining role ID")?;
        cx.block_on(client.acl_role_delete(&id)).or_exit(&format!("Error deleting role {id:?}"))?;
        cx.output(format!("Role {id:?} deleted successfully"));
        Ok(())
    }
}
