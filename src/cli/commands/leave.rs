//! `leave`: gracefully leaves the cluster and shuts the agent down (`spec/cli.md` 15).

use crate::connect::connect;
use crate::flags::Api;
use crate::{Command, Context, Exit, OrExit, Run, help};
use tribune_client::Params;

/// The `leave` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["leave"],
    "Leave the cluster gracefully and shut down",
    "Usage: {program} leave [options]

  Makes the agent leave the cluster gracefully and shut down.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    args: Vec<String>,
    #[command(flatten)]
    api: Api<(), ()>,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        if !self.args.is_empty() {
            cx.error(format!("Error found unexpected args: [{}]", self.args.join(" ")));
            cx.content(help::command(&cx.program, &COMMAND, cx.colour));
            return Err(Exit::code(1));
        }
        let client = connect(cx, &self.api)?;
        cx.block_on(client.put("/v1/agent/leave", Params::new(), None)).or_exit("Error leaving")?;
        cx.output("Graceful leave complete");
        Ok(())
    }
}
