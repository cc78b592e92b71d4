//! `snapshot restore` (`spec/cli.md` 25).

use super::{file_argument, open};
use crate::connect::connect;
use crate::flags::{Api, Server};
use crate::{Command, Context, Exit, OrExit, Run};
use clap::ValueHint;
use std::ffi::OsString;
use tribune_client::{Body, Params};

/// The `snapshot restore` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["snapshot", "restore"],
    "Restore a snapshot of server state",
    "Usage: {program} snapshot restore [options] FILE

  Replaces the entire server state with a snapshot. The set of servers does not
  change. This can be undone only by restoring another snapshot.

      $ {program} snapshot restore backup.snap",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[arg(num_args = 0..=1, value_hint = ValueHint::AnyPath)]
    args: Vec<OsString>,
    #[command(flatten)]
    api: Api<Server, ()>,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let path = file_argument(&self.args)?;
        let client = connect(cx, &self.api)?;
        let file = open(&path)?;
        let restored = cx.block_on(async { client.put("/v1/snapshot", Params::new(), Some(Body::file(file))).await });
        restored.or_exit("Error restoring snapshot")?;
        cx.output("Restored snapshot");
        Ok(())
    }
}
