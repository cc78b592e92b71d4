//! `acl templated-policy preview`.

use super::super::policy::pretty_policy;
use super::super::templates::{from_file, single};
use super::super::{Output, show};
use crate::connect::connect;
use crate::flags::Api;
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};
use clap::ValueHint;

/// The `acl templated-policy preview` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "templated-policy", "preview"],
    "Preview the policy rendered from an ACL templated policy",
    "Usage: {program} acl templated-policy preview [options]

  Prints the policy that a templated policy renders to.

      $ {program} acl templated-policy preview -name builtin/service -var name:api
      $ {program} acl templated-policy preview -file templated-policy.hcl",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    output: Output,
    /// File with one templated policy and its variables, in HCL or JSON.
    #[arg(long, value_hint = ValueHint::AnyPath)]
    file: String,
    /// Name of the templated policy.
    #[arg(long, add = NameSource::Templates.completer())]
    name: String,
    /// Variable of the templated policy, as VariableName:Value. May be repeated. Used with -name.
    #[arg(long)]
    var: Vec<String>,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let (name, file) = (self.name.as_str(), self.file.as_str());
        if name.is_empty() && file.is_empty() {
            return Err(Exit::error("Cannot preview a templated policy without specifying -name or -file"));
        }
        let one_only = || Exit::error("Can only preview a single templated policy at a time.");
        if !name.is_empty() && !file.is_empty() {
            return Err(one_only());
        }
        let policy = if file.is_empty() {
            single(name, &self.var)?
        } else {
            let mut policies = from_file(file)?;
            if policies.len() != 1 {
                return Err(one_only());
            }
            policies.remove(0)
        };
        let client = connect(cx, &self.api)?;
        let preview = cx
            .block_on(client.acl_template_preview(&policy))
            .or_exit("Failed to generate the templated policy preview")?;
        show(cx, &self.output, &preview, pretty_policy)
    }
}
