//! `acl role read`.

use super::super::lookup::role_id;
use super::super::{Output, show};
use super::pretty;
use crate::connect::connect;
use crate::flags::Api;
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};
use tribune_client::acl::By;

/// The `acl role read` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "role", "read"],
    "Read an ACL role",
    "Usage: {program} acl role read [options]

  Prints a role.

      $ {program} acl role read -id fdabbcb5-9de5-4b1a-961f-77214ae88cba
      $ {program} acl role read -name my-role",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    output: Output,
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
            return Err(Exit::error("Must specify either the -id or -name parameters"));
        }
        let client = connect(cx, &self.api)?;
        let full_id = match id {
            "" => String::new(),
            id => role_id(cx, &client, id).or_exit("Error determining role ID")?,
        };
        let (by, shown, not_found_message) = match id {
            "" => (By::Name(name), name, format!("Role not found with name {name:?}")),
            _ => (By::Id(&full_id), full_id.as_str(), format!("Role not found with ID {full_id:?}")),
        };
        let found = cx.block_on(client.acl_role(by)).or_exit(&format!("Error reading role {shown:?}"))?;
        show(cx, &self.output, &found.ok_or_else(|| Exit::error(not_found_message))?, pretty::role)
    }
}
