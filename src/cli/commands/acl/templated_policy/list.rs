//! `acl templated-policy list`.

use super::super::{Output, show};
use super::check_format;
use crate::connect::connect;
use crate::flags::Api;
use crate::{Command, Context, Exit, OrExit, Run};
use std::collections::BTreeMap;
use tribune_client::acl::Template;

/// The `acl templated-policy list` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "templated-policy", "list"],
    "List ACL templated policies",
    "Usage: {program} acl templated-policy list [options]

  Prints the names of all templated policies.

      $ {program} acl templated-policy list",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let client = connect(cx, &self.api)?;
        let templates =
            cx.block_on(client.acl_templates()).or_exit("Failed to retrieve the templated policies list")?;
        check_format(&self.output)?;
        show(cx, &self.output, &templates, names)
    }
}

fn names(templates: &BTreeMap<String, Template>, _: bool) -> String {
    templates.keys().map(|name| format!("{name}\n")).collect()
}
