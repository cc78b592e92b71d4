//! `catalog datacenters` (`spec/cli.md` 11).

use crate::connect::connect;
use crate::flags::{Api, Format, Server, reject_args};
use crate::{Command, Context, Exit, OrExit, Run};
use tribune_client::Params;

/// The `catalog datacenters` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["catalog", "datacenters"],
    "List all known datacenters for this agent",
    "Usage: {program} catalog datacenters [options]

  Lists the datacenters known to the servers, nearest first.

      $ {program} catalog datacenters",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    args: Vec<String>,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    api: Api<Server, ()>,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        reject_args(&self.args)?;
        let client = connect(cx, &self.api)?;
        let names: Vec<String> =
            cx.block_on(client.get("/v1/catalog/datacenters", Params::new())).or_exit("Error listing datacenters")?;
        if !self.format.print_if_json(cx, &names)? {
            names.iter().for_each(|name| cx.output(name));
        }
        Ok(())
    }
}
