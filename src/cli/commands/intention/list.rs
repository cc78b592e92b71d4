//! `intention list` (`spec/cli.md` 16).

use super::{INTENTIONS, action, source};
use crate::connect::connect;
use crate::flags::Api;
use crate::output::columns;
use crate::row;
use crate::{Command, Context, Exit, OrExit, Run};
use tribune_mesh::intention::Intention;

/// The `intention list` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["intention", "list"],
    "List intentions",
    "Usage: {program} intention list [options]

  Prints all intentions. Those that were written as config entries have no ID.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let client = connect(cx, &self.api)?;
        let intentions = cx.block_on(client.get::<Vec<Intention>>(INTENTIONS, self.api.server.params()));
        let intentions = intentions.or_exit("Failed to retrieve the intentions list")?;
        if intentions.is_empty() {
            return Err(Exit { code: 2, ..Exit::error("There are no intentions.") });
        }
        let mut rows = vec![row!["ID", "Source", "Action", "Destination", "Precedence"]];
        rows.extend(intentions.iter().map(|intention| {
            row![intention.id, source(intention), action(intention), intention.destination_name, intention.precedence]
        }));
        cx.output(columns(&rows));
        Ok(())
    }
}
