//! `intention delete` (`spec/cli.md` 16).

use super::{exact_params, exists, locate, peer_hint};
use crate::connect::connect;
use crate::flags::Api;
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};
use tribune_client::Method;

/// The `intention delete` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["intention", "delete"],
    "Delete an intention",
    "Usage: {program} intention delete [options] SRC DST
       {program} intention delete [options] ID

  Deletes the intention for exactly these services, or the one with this ID.

      $ {program} intention delete web db",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[arg(add = NameSource::Services.completer())]
    args: Vec<String>,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let client = connect(cx, &self.api)?;
        let (path, params) = locate(&self.args)?;
        if let [source, destination] = self.args.as_slice()
            && !exists(cx, &client, exact_params(source, destination)).or_exit("Error deleting the intention")?
        {
            // Deleting is idempotent, so cleanup scripts can run twice.
            cx.output(format!("There is no intention for exactly {source} and {destination}."));
            return Ok(());
        }
        let response = cx.block_on(client.send(Method::DELETE, path, params, None));
        let response = response.and_then(|response| response.success());
        response
            .map_err(|error| format!("{error}{}", peer_hint(&self.args[0])))
            .or_exit("Error deleting the intention")?;
        cx.output("Intention deleted.");
        Ok(())
    }
}
