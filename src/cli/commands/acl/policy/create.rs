//! `acl policy create`.

use super::super::{Output, required, show};
use super::pretty;
use crate::connect::connect;
use crate::flags::Api;
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run, data};
use std::ffi::OsStr;
use tribune_client::acl::Policy;

/// The `acl policy create` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "policy", "create"],
    "Create an ACL policy",
    "Usage: {program} acl policy create -name NAME [options]

  Creates a policy and prints it. The rules are read from a file with @, from
  stdin with -, or given inline.

      $ {program} acl policy create -name \"new-policy\" \\
                  -description \"This is an example policy\" \\
                  -valid-datacenter \"dc1\" -rules @rules.hcl",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    output: Output,
    /// Description of the policy.
    #[arg(long)]
    description: String,
    /// Name of the new policy. This flag is required.
    #[arg(long)]
    name: String,
    /// Rules in HCL or JSON. @file reads them from a file, - from stdin.
    #[arg(long)]
    rules: String,
    /// Datacenter in which the policy is valid. Defaults to all. May be repeated.
    #[arg(long, add = NameSource::Datacenters.completer())]
    valid_datacenter: Vec<String>,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let name = required(&self.name, "name")?;
        let client = connect(cx, &self.api)?;
        let rules = data::load(OsStr::new(self.rules.as_str())).or_exit("Error loading rules")?;
        let policy = Policy {
            name: name.to_owned(),
            description: self.description.clone(),
            datacenters: Some(self.valid_datacenter.clone()).filter(|names| !names.is_empty()),
            rules: String::from_utf8_lossy(&rules).into_owned(),
            ..Policy::default()
        };
        let created = cx.block_on(client.acl_policy_set(&policy)).or_exit("Failed to create new policy")?;
        show(cx, &self.output, &created, pretty::policy)
    }
}
