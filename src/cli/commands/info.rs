//! `info`: the agent's statistics (`spec/cli.md` 15).

use crate::connect::connect;
use crate::flags::{Api, Format};
use crate::{Command, Context, Exit, OrExit, Run};
use std::collections::BTreeMap;
use tribune_client::Params;

/// The `info` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["info"],
    "Show debugging information about an agent",
    "Usage: {program} info [options]

  Prints the statistics of the agent, by section.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    api: Api<(), ()>,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let client = connect(cx, &self.api)?;
        let agent_self: serde_json::Value =
            cx.block_on(client.get("/v1/agent/self", Params::new())).or_exit("Error querying agent")?;
        let stats: Option<BTreeMap<String, BTreeMap<String, String>>> =
            agent_self.get("Stats").and_then(|stats| serde_json::from_value(stats.clone()).ok());
        let stats =
            stats.ok_or_else(|| Exit::error(format!("Agent response did not contain 'Stats' key: {agent_self}")))?;
        if self.format.print_if_json(cx, &stats)? {
            return Ok(());
        }
        for (section, values) in stats {
            cx.output(format!("{section}:"));
            values.iter().for_each(|(key, value)| cx.output(format!("\t{key} = {value}")));
        }
        Ok(())
    }
}
