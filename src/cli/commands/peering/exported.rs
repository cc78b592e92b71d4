//! `peering exported-services` (`spec/cli.md` 22).

use super::{Format, find, parse_peering, require_name};
use crate::connect::connect_with_context;
use crate::flags::{Api, reject_args};
use crate::names::NameSource;
use crate::output::json;
use crate::{Command, Context, Exit, Run};

/// The `peering exported-services` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["peering", "exported-services"],
    "List the services exported to a peer",
    "Usage: {program} peering exported-services [options]

  Lists the services exported to a peer.

      $ {program} peering exported-services -name=east",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Name of the peer.
    #[arg(long, add = NameSource::Peers.completer())]
    name: String,
    #[command(flatten)]
    format: Format,
    args: Vec<String>,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        reject_args(&self.args)?;
        require_name(&self.name)?;
        let as_json = self.format.is_json()?;
        let client = connect_with_context(cx, &self.api, "Error connect to Consul agent")?;
        let services =
            parse_peering(&find(cx, &client, &self.name)?)?.stream_status.exported_services.unwrap_or_default();
        match as_json {
            true => cx.output(json(&services.iter().map(|id| serde_json::json!({ "ID": id })).collect::<Vec<_>>(), "")),
            false => cx.output(services.join("\n")),
        }
        Ok(())
    }
}
