//! `operator raft transfer-leader` (`spec/cli.md` 21.2).

use crate::connect::connect_with_context;
use crate::flags::{Api, Server, non_empty};
use crate::names::NameSource;
use crate::{Command, Context, Exit, Run};
use serde_json::Value;
use tribune_client::{Error, Method};

/// The `operator raft transfer-leader` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["operator", "raft", "transfer-leader"],
    "Transfer Raft leadership to another node",
    "Usage: {program} operator raft transfer-leader [options]

  Transfers leadership to the server given with -id, or to one that the leader
  chooses.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Node ID of the new leader.
    #[arg(long, value_parser = non_empty, add = NameSource::PeerIds.completer())]
    id: Option<String>,
    #[command(flatten)]
    api: Api<Server, ()>,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let client = connect_with_context(cx, &self.api, "Error initializing client")?;
        let id = self.id.as_deref().unwrap_or_default();
        let params = self.api.server.params().with_if(!id.is_empty(), "id", id);
        let response = cx
            .block_on(client.send(Method::POST, "/v1/operator/raft/transfer-leader", params, None))
            .and_then(|response| response.success()?.json::<Value>());
        let failed = |error: &dyn std::fmt::Display| {
            // Matches Consul's message, including the misspelling.
            Exit::error(format!("Error transfering leadership: Failed to transfer leadership {error}"))
        };
        let response = response.map_err(|error: Error| failed(&error))?;
        if response["Success"].as_bool() != Some(true) {
            return Err(failed(&"the server did not confirm it"));
        }
        cx.output("Success");
        Ok(())
    }
}
