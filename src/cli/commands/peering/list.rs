//! `peering list` (`spec/cli.md` 22).

use super::{Format, Peering};
use crate::connect::connect_with_context;
use crate::flags::{Api, reject_args};
use crate::output::{columns, json, pairs};
use crate::row;
use crate::{Command, Context, Exit, OrExit, Run};
use serde_json::Value;
use tribune_client::Params;

/// The `peering list` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["peering", "list"],
    "List peering connections",
    "Usage: {program} peering list [options]

  Lists all peerings with their state and the number of imported and exported
  services.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    format: Format,
    args: Vec<String>,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        reject_args(&self.args)?;
        let as_json = self.format.is_json()?;
        let client = connect_with_context(cx, &self.api, "Error connect to Consul agent")?;
        let response =
            cx.block_on(client.get::<Value>("/v1/peerings", Params::new())).or_exit("Error listing peerings")?;
        if as_json {
            cx.output(json(&response, ""));
            return Ok(());
        }
        let mut peerings: Vec<Peering> = serde_json::from_value(response).or_exit("Error listing peerings")?;
        if peerings.is_empty() {
            cx.output("There are no peering connections.");
            return Ok(());
        }
        peerings.sort_by(|a, b| a.name.cmp(&b.name));
        let count = |services: &Option<Vec<String>>| services.as_ref().map_or(0, Vec::len);
        let rows = peerings.iter().map(|peering| {
            let status = &peering.stream_status;
            let (imported, exported) = (count(&status.imported_services), count(&status.exported_services));
            row![peering.name, peering.state, imported, exported, pairs(&peering.meta, ",")]
        });
        let head = row!["Name", "State", "Imported Svcs", "Exported Svcs", "Meta"];
        cx.output(columns(&std::iter::once(head).chain(rows).collect::<Vec<_>>()));
        Ok(())
    }
}
