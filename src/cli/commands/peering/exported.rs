//! `peering exported-services` (`spec/cli.md` 22).

use super::{Format, find, named, parsed};
use crate::connect::connect_saying;
use crate::flags::{Api, no_words};
use crate::names::Known;
use crate::output::json;
use crate::{Command, Context, Exit, Run};

/// The `peering exported-services` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["peering", "exported-services"],
    "Lists exported services to a peer",
    "Usage: {program} peering exported-services [options]

  Lists the services exported to a peer.

      $ {program} peering exported-services -name=east",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Name of the peer.
    #[arg(long, add = Known::Peers.completer())]
    name: String,
    #[command(flatten)]
    format: Format,
    words: Vec<String>,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        no_words(&self.words)?;
        named(&self.name)?;
        let as_json = self.format.is_json()?;
        let client = connect_saying(cx, &self.api, "Error connect to Consul agent")?;
        let found = parsed(&find(cx, &client, &self.name)?)?.stream_status.exported_services.unwrap_or_default();
        match as_json {
            true => cx.output(json(&found.iter().map(|id| serde_json::json!({ "ID": id })).collect::<Vec<_>>(), "")),
            false => cx.output(found.join("\n")),
        }
        Ok(())
    }
}
