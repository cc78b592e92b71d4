//! `acl role create`.

use super::super::grants::{Grants, Templates};
use super::super::{Output, required, show};
use super::pretty;
use crate::connect::connect;
use crate::flags::Api;
use crate::{Command, Context, Exit, OrExit, Run};
use tribune_client::acl::Role;

/// The `acl role create` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "role", "create"],
    "Create an ACL role",
    "Usage: {program} acl role create -name NAME [options]

  Creates a role and prints it.

      $ {program} acl role create -name \"new-role\" \\
                  -description \"This is an example role\" \\
                  -policy-id 06acc965 -service-identity \"web\" \\
                  -service-identity \"db:east,west\"",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    output: Output,
    /// Description of the role.
    #[arg(long)]
    description: String,
    /// Name of the new role. This flag is required.
    #[arg(long)]
    name: String,
    #[command(flatten)]
    grants: Grants,
    #[command(flatten)]
    templates: Templates,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let name = required(&self.name, "name")?;
        if self.grants.is_empty() && self.templates.is_empty() {
            return Err(Exit::error(
                "Cannot create a role without specifying -policy-name, -policy-id, -service-identity, -node-identity, \
             -templated-policy-file or -templated-policy at least once",
            ));
        }
        let templated_policies = self.templates.read("role")?;
        let client = connect(cx, &self.api)?;
        let granted = self.grants.read(cx, &client)?;
        let role = Role {
            name: name.to_owned(),
            description: self.description.clone(),
            policies: granted.policies,
            service_identities: granted.services,
            node_identities: granted.nodes,
            templated_policies,
            ..Role::default()
        };
        let created = cx.block_on(client.acl_role_set(&role)).or_exit("Failed to create new role")?;
        show(cx, &self.output, &created, pretty::role)
    }
}
