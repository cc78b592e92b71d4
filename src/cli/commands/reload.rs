//! `reload`: reloads the agent's configuration (`spec/cli.md` 15).

use crate::connect::connect;
use crate::flags::Api;
use crate::{Command, Context, Exit, OrExit, Run};
use tribune_client::Params;

/// The `reload` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["reload"],
    "Reload the agent's configuration files",
    "Usage: {program} reload

  Makes the agent read its configuration files again, as SIGHUP does.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    api: Api<(), ()>,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let client = connect(cx, &self.api)?;
        cx.block_on(client.put("/v1/agent/reload", Params::new(), None)).or_exit("Error reloading")?;
        cx.output("Configuration reload triggered");
        Ok(())
    }
}
