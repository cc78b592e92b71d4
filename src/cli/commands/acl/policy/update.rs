//! `acl policy update`.

use super::super::lookup::resolve_policy_id;
use super::super::{Output, show};
use super::pretty;
use crate::connect::connect;
use crate::flags::Api;
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run, data};
use std::ffi::OsStr;
use tribune_client::acl::{By, Policy};

/// The `acl policy update` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "policy", "update"],
    "Update an ACL policy",
    "Usage: {program} acl policy update [options]

  Updates a policy. Omitted fields keep their current values unless -no-merge
  is set. With -id, -name renames the policy.

      $ {program} acl policy update -name my-policy -rules @rules.hcl
      $ {program} acl policy update -id abcd -name other-name",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    output: Output,
    /// Description of the policy.
    #[arg(long)]
    description: Option<String>,
    /// ID of the policy. A unique prefix is sufficient.
    #[arg(long, add = NameSource::PolicyIds.completer())]
    id: String,
    /// Name of the policy.
    #[arg(long)]
    name: Option<String>,
    /// Replace all fields instead of merging; omitted fields are cleared.
    #[arg(long)]
    no_merge: bool,
    /// Rules in HCL or JSON. @file reads them from a file, - from stdin.
    #[arg(long)]
    rules: Option<String>,
    /// Datacenter in which the policy is valid. Defaults to all. May be repeated.
    #[arg(long, add = NameSource::Datacenters.completer())]
    valid_datacenter: Vec<String>,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let name = self.name.as_deref().unwrap_or_default();
        if self.id.is_empty() && name.is_empty() {
            return Err(Exit::error("Must specify either the -id or -name parameters"));
        }
        let client = connect(cx, &self.api)?;
        let id = resolve_policy_id(cx, &client, &self.id, name)?;
        let rules =
            data::load(OsStr::new(self.rules.as_deref().unwrap_or_default())).or_exit("Error loading data source")?;
        let rules = String::from_utf8_lossy(&rules).into_owned();
        let datacenters = Some(self.valid_datacenter.clone()).filter(|names| !names.is_empty());
        let description = self.description.as_deref().unwrap_or_default().to_owned();
        let policy = if self.no_merge {
            Policy { id: id.clone(), name: name.to_owned(), description, datacenters, rules, ..Policy::default() }
        } else {
            let found = cx.block_on(client.acl_policy(By::Id(&id))).or_exit(&format!("Error reading policy {id:?}"))?;
            let old = found.ok_or_else(|| Exit::error(format!("Error policy not found: {id}")))?;
            Policy {
                name: if self.name.is_some() { name.to_owned() } else { old.name.clone() },
                description: if self.description.is_some() { description } else { old.description.clone() },
                rules: if self.rules.is_some() { rules } else { old.rules.clone() },
                datacenters: if !self.valid_datacenter.is_empty() { datacenters } else { old.datacenters.clone() },
                ..old
            }
        };
        let updated = cx.block_on(client.acl_policy_set(&policy)).or_exit(&format!("Error updating policy {id:?}"))?;
        show(cx, &self.output, &updated, pretty::policy)
    }
}
