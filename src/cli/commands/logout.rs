//! `logout`: destroys a token created by `login` (`spec/cli.md` 20).

use crate::connect::connect;
use crate::flags::{Api, Server};
use crate::{Command, Context, Exit, OrExit, Run};

/// The `logout` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["logout"],
    "Destroy a token created with login",
    "Usage: {program} logout [options]

  Destroys the token that the command uses. This works only for tokens created
  with {program} login.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    args: Vec<String>,
    #[command(flatten)]
    api: Api<Server, ()>,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        if !self.args.is_empty() {
            return Err(Exit::error("Should have no non-flag arguments."));
        }
        let client = connect(cx, &self.api)?;
        cx.block_on(client.acl_logout()).or_exit("Error destroying token")
    }
}
