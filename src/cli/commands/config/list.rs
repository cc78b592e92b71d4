//! `config list` (`spec/cli.md` 12).

use super::{ENTRIES, valid_kinds_hint};
use crate::connect::connect_with_context;
use crate::flags::Api;
use crate::names::one_of;
use crate::{Command, Context, Exit, OrExit, Run};
use serde_json::Value;
use tribune_client::Path;
use tribune_mesh::Kind;

/// The `config list` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["config", "list"],
    "List centralized config entries of a given kind",
    "Usage: {program} config list [options]

  Prints the names of all config entries of a kind.

      $ {program} config list -kind service-defaults",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Kind of the entries.
    #[arg(long, add = one_of(Kind::NAMES))]
    kind: String,
    /// Filter expression. Only service-defaults entries can be filtered.
    #[arg(long)]
    filter: String,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        if self.kind.is_empty() {
            return Err(Exit::error(format!("Must specify the -kind parameter{}", valid_kinds_hint(""))));
        }
        let client = connect_with_context(cx, &self.api, "Error connect to Consul agent")?;
        let params = self.api.server.params().with_if(!self.filter.is_empty(), "filter", &self.filter);
        let entries: Vec<Value> = cx
            .block_on(client.get(Path::from(ENTRIES).part(&self.kind), params))
            .map_err(|error| format!("{error}{}", valid_kinds_hint(&self.kind)))
            .or_exit(&format!("Error listing config entries for kind {:?}", self.kind))?;
        entries.iter().for_each(|entry| cx.output(entry["Name"].as_str().unwrap_or(Kind::MeshDefaults.name())));
        Ok(())
    }
}
