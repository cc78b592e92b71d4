//! `acl`: tokens, policies, roles, auth methods and binding rules (`spec/cli.md` 9).

pub mod auth_method;
pub mod binding_rule;
pub mod bootstrap;
mod grants;
mod identities;
mod lookup;
pub mod policy;
mod pretty;
pub mod role;
pub mod set_agent_token;
pub mod templated_policy;
mod templates;
pub mod token;

use crate::names::one_of;
use crate::output::json;
use crate::{Command, Context, Exit};
use serde::Serialize;

/// The `acl` command group.
pub static COMMAND: Command = Command::group(
    &["acl"],
    "Interact with access control lists",
    "Usage: {program} acl <subcommand> [options] [args]

  Manages ACL tokens, policies, roles, auth methods and binding rules. See
  each subcommand's help for more examples.

  Create the first management token of a cluster:

      $ {program} acl bootstrap

  Create a policy, and a token linked to it:

      $ {program} acl policy create -name web -rules @web.hcl
      $ {program} acl token create -policy-name web

  List all tokens:

      $ {program} acl token list

  Set the token that the agent uses for its internal operations:

      $ {program} acl set-agent-token agent 0bc6bc46-f25e-4262-b2d9-ffbe1d96be6f",
);

/// Output format flags.
#[derive(clap::Args)]
pub(crate) struct Output {
    /// Output format: pretty or json.
    #[arg(long, default_value = "pretty", add = one_of(&["json", "pretty"]))]
    format: String,
    /// Also print the content hash and the Raft indexes.
    #[arg(long)]
    meta: bool,
}

/// Prints an object in the selected format. Like Consul, validates the format only after the API
/// call.
///
/// # Errors
/// Returns an error if the format is unknown.
fn show<T: Serialize + ?Sized>(
    cx: &Context,
    output: &Output,
    object: &T,
    pretty: fn(&T, bool) -> String,
) -> Result<(), Exit> {
    let text = match output.format.as_str() {
        "pretty" => pretty(object, output.meta),
        "json" => json(&object, "    "),
        other => return Err(Exit::error(format!("Unknown format: {other}"))),
    };
    if !text.is_empty() {
        cx.output(text);
    }
    Ok(())
}

/// Returns an exit that prints `message` followed by the command's help.
fn error_with_help(message: &str) -> Exit {
    Exit { code: 1, message: Some(message.to_owned()), help: true }
}

/// Returns the value of a required flag.
///
/// # Errors
/// Returns `Missing required '-<name>' flag` and the help if the value is empty.
fn required<'a>(value: &'a str, name: &str) -> Result<&'a str, Exit> {
    match value {
        "" => Err(error_with_help(&format!("Missing required '-{name}' flag"))),
        text => Ok(text),
    }
}
