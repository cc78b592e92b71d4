//! `operator raft remove-peer` (`spec/cli.md` 21.2).

use crate::connect::connect_with_context;
use crate::flags::{Api, Server};
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};
use tribune_client::{Method, Params};

/// The `operator raft remove-peer` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["operator", "raft", "remove-peer"],
    "Remove a server from the Raft configuration",
    "Usage: {program} operator raft remove-peer [options]

  Removes a server from the Raft configuration. Use this for a failed server
  that is still a Raft peer. If `members` still lists it, use force-leave.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Address of the server, as ip:port.
    #[arg(long, value_name = "IP:PORT", add = NameSource::PeerAddresses.completer())]
    address: String,
    /// Node ID of the server.
    #[arg(long, add = NameSource::PeerIds.completer())]
    id: String,
    #[command(flatten)]
    api: Api<Server, ()>,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let client = connect_with_context(cx, &self.api, "Error initializing client")?;
        let context = "Error removing peer";
        let (name, value) = match (self.address.as_str(), self.id.as_str()) {
            ("", "") => {
                return Err(Exit::error(format!("{context}: an address or id is required for the peer to remove")));
            }
            (address, "") => ("address", address),
            ("", id) => ("id", id),
            _ => return Err(Exit::error(format!("{context}: cannot give both an address and id"))),
        };
        let params = Params::new().with(name, value);
        cx.block_on(client.send(Method::DELETE, "/v1/operator/raft/peer", params, None))
            .and_then(|response| response.success())
            .or_exit(context)?;
        cx.output(format!("Removed peer with {name} {value:?}"));
        Ok(())
    }
}
