//! `acl set-agent-token`: sets one of the agent's own ACL tokens (`spec/cli.md` 9.8).

use crate::connect::connect_with_context;
use crate::flags::{Api, Server};
use crate::names::one_of;
use crate::{Command, Context, Exit, Run, data};
use std::ffi::OsString;

/// The `acl set-agent-token` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["acl", "set-agent-token"],
    "Set one of the agent's own ACL tokens",
    "Usage: {program} acl set-agent-token [options] TYPE TOKEN

  Sets an agent token. The token is used until the agent restarts, or
  permanently if acl.enable_token_persistence is set. TYPE is one of:

      default     requests that carry no token
      agent       the agent's internal requests to the servers
      recovery    emergency access to this agent
      replication ACL replication from the primary datacenter
      config_file_service_registration
                  services defined in configuration files without a token
      dns         DNS queries

  TOKEN is the secret; @file reads it from a file, - from stdin.

      $ {program} acl set-agent-token default c4d0f8df-3aba-4ab6-a7a0-35b760dc29a1",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[arg(add = one_of(&["agent", "config_file_service_registration", "default", "dns", "recovery", "replication"]))]
    kind: Option<String>,
    secret: Vec<OsString>,
    #[command(flatten)]
    api: Api<Server, ()>,
}

/// Maps each token type to its API names, including those used by older agents.
const TYPES: &[(&str, &[&str])] = &[
    ("default", &["default", "acl_token"]),
    ("agent", &["agent", "acl_agent_token"]),
    ("recovery", &["agent_recovery", "agent_master", "acl_agent_master_token"]),
    ("replication", &["replication", "acl_replication_token"]),
    ("config_file_service_registration", &["config_file_service_registration"]),
    ("dns", &["dns"]),
];

/// A single argument from this list is a type without a token. Any other single argument is treated
/// as a token without a type.
const TYPES_WITHOUT_TOKEN: [&str; 4] = ["default", "agent", "recovery", "replication"];

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let (kind, token) = arguments(self).map_err(|error| Exit::error(format!("Error! {error}")))?;
        let client = connect_with_context(cx, &self.api, "Error connecting to Consul Agent")?;
        let known = TYPES.iter().find(|(name, _)| *name == kind);
        let (_, names) = known.ok_or_else(|| Exit::error("Unknown token type"))?;
        cx.block_on(client.agent_set_token(names, &token))
            .map_err(|error| Exit::error(format!("Failed to set ACL token {kind:?}: {error}")))?;
        cx.output(format!("ACL token {kind:?} set successfully"));
        Ok(())
    }
}

fn arguments(flags: &Flags) -> Result<(String, String), String> {
    match (&flags.kind, &*flags.secret) {
        (None, _) => Err("Missing TYPE and TOKEN arguments".into()),
        (Some(only), []) if TYPES_WITHOUT_TOKEN.contains(&only.as_str()) => Err("Missing TOKEN argument".into()),
        (_, []) => Err("MISSING TYPE argument".into()),
        (Some(kind), [token]) => {
            let token = data::load(token)?;
            Ok((kind.clone(), String::from_utf8_lossy(&token).into_owned()))
        }
        (_, more) => Err(format!("Too many arguments: expected 2 got {}", more.len() + 1)),
    }
}
