//! `peering delete` (`spec/cli.md` 22).

use super::{PEERING, is_missing, require_name};
use crate::connect::connect_with_context;
use crate::flags::{Api, reject_args};
use crate::names::NameSource;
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
    #[arg(long, add = NameSource::Peers.completer())]
    name: String,
    args: Vec<String>,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        reject_args(&self.args)?;
        require_name(&self.name)?;
        let client = connect_with_context(cx, &self.api, "Error connecting to Consul agent")?;
        if is_missing(cx, &client, &self.name) {
            // Deleting is idempotent, so cleanup scripts can run twice.
            cx.output(format!("There is no peering with the name {}.", self.name));
            return Ok(());
        }
        let path = Path::from(PEERING).part(&self.name);
        let response = cx.block_on(client.send(Method::DELETE, path, Params::new(), None));
        let response = response.and_then(|response| response.success());
        response.or_exit(&format!("Error deleting peering for {}", self.name))?;
        cx.output(format!("Successfully submitted peering connection, {}, for deletion", self.name));
        Ok(())
    }
}
