//! `connect ca get-config` (`spec/cli.md` 13.1).

use super::CONFIGURATION;
use crate::connect::connect_with_context;
use crate::flags::{Api, Server};
use crate::output::json;
use crate::{Command, Context, Exit, OrExit, Run};
use serde_json::Value;

/// The `connect ca get-config` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["connect", "ca", "get-config"],
    "Display the current CA configuration",
    "Usage: {program} connect ca get-config [options]

  Prints the configuration of the certificate authority.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    api: Api<Server, ()>,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let client = connect_with_context(cx, &self.api, "Error initializing client")?;
        let config: Value = cx
            .block_on(client.get(CONFIGURATION, self.api.server.params()))
            .or_exit("Error querying CA configuration")?;
        cx.output(json(&config, "\t"));
        Ok(())
    }
}
