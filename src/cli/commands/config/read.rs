//! `config read` (`spec/cli.md` 12).

use super::{name_or_singleton, path, valid_kinds_hint};
use crate::connect::connect_with_context;
use crate::flags::Api;
use crate::names::one_of;
use crate::output::json;
use crate::{Command, Context, Exit, OrExit, Run};
use serde_json::Value;
use tribune_mesh::{ConfigEntry, Kind};

/// The `config read` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["config", "read"],
    "Read a centralized config entry",
    "Usage: {program} config read [options]

  Prints a config entry as JSON.

      $ {program} config read -kind service-defaults -name web
      $ {program} config read -kind mesh",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Kind of the entry.
    #[arg(long, add = one_of(Kind::NAMES))]
    kind: String,
    /// Name of the entry. Optional for mesh, proxy-defaults and exported-services.
    #[arg(long)]
    name: String,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let name = name_or_singleton(&self.kind, &self.name);
        if self.kind.is_empty() {
            return Err(Exit::error(format!("Must specify the -kind parameter{}", valid_kinds_hint(""))));
        }
        if name.is_empty() {
            return Err(Exit::error("Must specify the -name parameter"));
        }
        let client = connect_with_context(cx, &self.api, "Error connect to Consul agent")?;
        let response: Value = cx
            .block_on(client.get(path(&self.kind, name), self.api.server.params()))
            .map_err(|error| format!("{error}{}", valid_kinds_hint(&self.kind)))
            .or_exit(&format!("Error reading config entry {}/{name}", self.kind))?;
        // A newer server may return entries that this version cannot parse; print those verbatim.
        cx.output(match ConfigEntry::read(response.clone()) {
            Ok(mut entry) => {
                let index = |name: &str| response[name].as_u64().unwrap_or_default();
                entry.set_indexes(index("CreateIndex"), index("ModifyIndex"));
                entry.clear_hash();
                json(&entry, "    ")
            }
            Err(_) => json(&response, "    "),
        });
        Ok(())
    }
}
