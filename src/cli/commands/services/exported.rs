//! `services exported-services` (`spec/cli.md` 24).

use crate::connect::connect_with_context;
use crate::flags::{Api, reject_args};
use crate::names::one_of;
use crate::output::{columns, json};
use crate::row;
use crate::{Command, Context, Exit, OrExit, Run};
use tribune_filter::Filter;
use tribune_messages::mesh::ResolvedExport;

/// The `services exported-services` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["services", "exported-services"],
    "List exported services",
    "Usage: {program} services exported-services [options]

  Lists the services exported to peers, and their consumers.

      $ {program} services exported-services

  List only the services exported to one peer:

      $ {program} services exported-services -filter='\"east\" in Consumers.Peers'",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Expression that a service must match.
    #[arg(long, value_name = "EXPRESSION")]
    filter: String,
    /// Output format: pretty or json.
    #[arg(long, default_value = "pretty", add = one_of(&["json", "pretty"]))]
    format: String,
    args: Vec<String>,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        reject_args(&self.args)?;
        if !matches!(self.format.as_str(), "pretty" | "json") {
            return Err(Exit::error("Invalid format, valid formats are {pretty|json}"));
        }
        let client = connect_with_context(cx, &self.api, "Error connect to Consul agent")?;
        let exports = cx.block_on(client.get::<Vec<ResolvedExport>>("/v1/exported-services", self.api.server.params()));
        let mut exports = exports.or_exit("Error reading exported services")?;
        if !self.filter.is_empty() {
            let filter = Filter::<ResolvedExport>::parse(&self.filter);
            filter.and_then(|filter| filter.retain(&mut exports)).or_exit("Error while creating filter")?;
        }
        if self.format == "json" {
            cx.output(json(&exports, "    "));
        } else if exports.is_empty() {
            cx.output("No exported services found");
        } else {
            let rows = exports.iter().map(|export| row![export.service, export.consumers.peers.join(", ")]);
            cx.output(columns(&std::iter::once(row!["Service", "Consumer Peers"]).chain(rows).collect::<Vec<_>>()));
        }
        Ok(())
    }
}
