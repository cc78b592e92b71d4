//! `acl role update`.

use super::super::grants::{Grants, TemplateChange};
use super::super::identities::{add_nodes, add_services};
use super::super::lookup::{add_links, role_id};
use super::super::{Output, show};
use super::pretty;
use crate::connect::connect;
use crate::flags::Api;
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};
use tribune_client::acl::{By, Role};

/// The `acl role update` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "role", "update"],
    "Update an ACL role",
    "Usage: {program} acl role update [options]

  Updates a role. Policies and identities are added to the existing ones, or
  replace them if -no-merge is set.

      $ {program} acl role update -id abcd -name \"better-name\" \\
                  -policy-name \"token-replication\" -service-identity \"web\"",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    output: Output,
    /// Description of the role.
    #[arg(long)]
    description: String,
    /// ID of the role. A unique prefix is sufficient.
    #[arg(long, add = NameSource::RoleIds.completer())]
    id: String,
    /// Name of the role.
    #[arg(long)]
    name: String,
    /// Replace all fields instead of merging; omitted fields are cleared.
    #[arg(long)]
    no_merge: bool,
    #[command(flatten)]
    grants: Grants,
    #[command(flatten)]
    templates: TemplateChange,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        if self.id.is_empty() {
            return Err(Exit::error("Cannot update a role without specifying the -id parameter"));
        }
        let templates = self.templates.read("role")?;
        let client = connect(cx, &self.api)?;
        let id = role_id(cx, &client, self.id.as_str()).or_exit("Error determining role ID")?;
        let found = cx.block_on(client.acl_role(By::Id(&id))).or_exit("Error when retrieving current role")?;
        let mut role = found.ok_or_else(|| Exit::error(format!("Role not found with ID {id:?}")))?;
        let granted = self.grants.read(cx, &client)?;
        let (name, description) = (self.name.clone(), self.description.clone());
        if self.no_merge {
            role = Role {
                id: id.clone(),
                name,
                description,
                policies: granted.policies,
                service_identities: granted.services,
                node_identities: granted.nodes,
                templated_policies: templates.policies,
                ..Role::default()
            };
        } else {
            if !name.is_empty() {
                role.name = name;
            }
            if !description.is_empty() {
                role.description = description;
            }
            add_links(&mut role.policies, granted.policies);
            add_services(&mut role.service_identities, granted.services);
            add_nodes(&mut role.node_identities, granted.nodes);
            templates.apply(&mut role.templated_policies);
        }
        let updated = cx.block_on(client.acl_role_set(&role)).or_exit(&format!("Error updating role {id:?}"))?;
        show(cx, &self.output, &updated, pretty::role)
    }
}
