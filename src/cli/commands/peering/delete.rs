//! `peering delete` (`spec/cli.md` 22).

use super::{PEERING, is_missing, named};
use crate::connect::connect_saying;
use crate::flags::{Api, no_words};
use crate::names::Known;
use crate::{Command, Context, Exit, OrExit, Run};
use tribune_client::{Method, Params, Path};

/// The `peering delete` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["peering", "delete"],
    "Delete a peering connection",
    "Usage: {program} peering delete [options]

  Deletes a peering. Imported services are removed from both clusters. The peer
  keeps its peering record, marked as terminated.

      $ {program} peering delete -name=east",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Name of the peer.
    #[arg(long, add = Known::Peers.completer())]
    name: String,
    words: Vec<String>,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        no_words(&self.words)?;
        named(&self.name)?;
        let client = connect_saying(cx, &self.api, "Error connecting to Consul agent")?;
        if is_missing(cx, &client, &self.name) {
            // Deleting is idempotent, so cleanup scripts can run twice.
            cx.output(format!("There is no peering with the name {}.", self.name));
            return Ok(());
        }
        let path = Path::from(PEERING).part(&self.name);
        let answer = cx.block_on(client.send(Method::DELETE, path, Params::new(), None));
        let answer = answer.and_then(|answer| answer.success());
        answer.or_exit(&format!("Error deleting peering for {}", self.name))?;
        cx.output(format!("Successfully submitted peering connection, {}, for deletion", self.name));
        Ok(())
    }
}
