//! `intention delete` (`spec/cli.md` 16).

use super::{exactly, exists, meant, of_peer};
use crate::connect::connect;
use crate::flags::Api;
use crate::names::Known;
use crate::{Command, Context, Exit, OrExit, Run};
use tribune_client::Method;

/// The `intention delete` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["intention", "delete"],
    "Delete an intention.",
    "Usage: {program} intention delete [options] SRC DST
       {program} intention delete [options] ID

  Deletes the intention for exactly these services, or the one with this ID.

      $ {program} intention delete web db",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[arg(add = Known::Services.completer())]
    words: Vec<String>,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let client = connect(cx, &self.api)?;
        let (path, params) = meant(&self.words)?;
        if let [source, destination] = self.words.as_slice()
            && !exists(cx, &client, exactly(source, destination)).or_exit("Error deleting the intention")?
        {
            // Deleting is idempotent, so cleanup scripts can run twice.
            cx.output(format!("There is no intention for exactly {source} and {destination}."));
            return Ok(());
        }
        let answer = cx.block_on(client.send(Method::DELETE, path, params, None));
        let answer = answer.and_then(|answer| answer.success());
        answer
            .map_err(|error| format!("{error}{}", of_peer(&self.words[0])))
            .or_exit("Error deleting the intention")?;
        cx.output("Intention deleted.");
        Ok(())
    }
}
