//! `acl policy read`.

use super::super::lookup::policy_id;
use super::super::{Output, show};
use super::pretty;
use crate::connect::connect;
use crate::flags::Api;
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};
use tribune_client::acl::By;

/// The `acl policy read` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "policy", "read"],
    "Read an ACL policy",
    "Usage: {program} acl policy read [options]

  Prints a policy with its rules.

      $ {program} acl policy read -id fdabbcb5-9de5-4b1a-961f-77214ae88cba
      $ {program} acl policy read -name my-policy",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    output: Output,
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
        let (id, name) = (self.id.as_str(), self.name.as_str());
        if id.is_empty() && name.is_empty() {
            return Err(Exit::error("Must specify either the -id or -name parameters"));
        }
        let client = connect(cx, &self.api)?;
        let full_id = match id {
            "" => String::new(),
            id => policy_id(cx, &client, id).or_exit("Error determining policy ID")?,
        };
        let (by, shown) = match id {
            "" => (By::Name(name), format!("name:{name}")),
            _ => (By::Id(&full_id), format!("id:{full_id}")),
        };
        let found = cx.block_on(client.acl_policy(by)).or_exit(&format!("Error reading policy {shown:?}"))?;
        let policy = found.ok_or_else(|| Exit::error(format!("Error policy not found: {name}")))?;
        show(cx, &self.output, &policy, pretty::policy)
    }
}
