//! `force-leave`: moves a failed member to the `left` state (`spec/cli.md` 15).

use crate::connect::connect;
use crate::flags::{Api, Partition};
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};
use tribune_client::{Params, Path};

/// The `force-leave` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["force-leave"],
    "Force a member of the cluster to enter the \"left\" state",
    "Usage: {program} force-leave [options] name

  Marks a member of the cluster as left, so that the cluster stops trying to
  reconnect to it. Use this for nodes that have failed permanently. A member
  that is still alive rejoins automatically.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Remove the member from the member list immediately.
    #[arg(long)]
    prune: bool,
    /// Apply only to the WAN pool, where members are named NODE.DATACENTER.
    #[arg(long)]
    wan: bool,
    #[arg(add = NameSource::Members.completer())]
    args: Vec<String>,
    #[command(flatten)]
    api: Api<(), Partition>,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let [node] = &*self.args else {
            return Err(Exit::usage("A single node name must be specified to force leave."));
        };
        let client = connect(cx, &self.api)?;
        let params = Params::new().with_if(self.prune, "prune", 1).with_if(self.wan, "wan", 1);
        cx.block_on(client.put(Path::from("/v1/agent/force-leave").part(node), params, None))
            .or_exit("Error force leaving")?;
        Ok(())
    }
}
