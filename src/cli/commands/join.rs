//! `join`: joins the agent to a cluster (`spec/cli.md` 15).

use crate::connect::connect;
use crate::flags::{Api, Partition};
use crate::{Command, Context, Exit, Run};
use tribune_client::{Params, Path};

/// The `join` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["join"],
    "Join the agent to a cluster",
    "Usage: {program} join [options] address ...

  Makes a running agent join a cluster through at least one of its members.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Join the servers of another datacenter over the WAN.
    #[arg(long)]
    wan: bool,
    args: Vec<String>,
    #[command(flatten)]
    api: Api<(), Partition>,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        if self.args.is_empty() {
            return Err(Exit::usage("At least one address to join must be specified."));
        }
        let client = connect(cx, &self.api)?;
        let mut joined = 0;
        for address in &*self.args {
            let params = Params::new().with_if(self.wan, "wan", 1);
            match cx.block_on(client.put(Path::from("/v1/agent/join").part(address), params, None)) {
                Ok(_) => joined += 1,
                Err(error) => cx.error(format!("Error joining address '{address}': {error}")),
            }
        }
        if joined == 0 {
            return Err(Exit::error("Failed to join any nodes."));
        }
        cx.output(format!("Successfully joined cluster by contacting {joined} nodes."));
        Ok(())
    }
}
