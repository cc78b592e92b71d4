//! `intention get` (`spec/cli.md` 16).

use super::{locate, source};
use crate::connect::connect;
use crate::flags::Api;
use crate::names::NameSource;
use crate::output::{columns, json};
use crate::row;
use crate::{Command, Context, Exit, Run};
use chrono::{DateTime, Local};
use tribune_mesh::intention::Intention;

/// The `intention get` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["intention", "get"],
    "Show information about an intention",
    "Usage: {program} intention get [options] SRC DST
       {program} intention get [options] ID

  Prints the intention for exactly these services, or the one with this ID.

      $ {program} intention get web db",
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
        let params = params.with_if(self.api.server.stale, "stale", "");
        let intention: Intention = cx.block_on(client.get(path, params)).map_err(|error| match error.status() {
            Some(404) => Exit::error(format!("Intention not found with {}", self.describe())),
            _ => Exit::error(format!("Error reading the intention: {error}")),
        })?;
        cx.output(table(&intention));
        if !intention.permissions.is_empty() {
            cx.output(format!("Permissions:\n{}", json(&intention.permissions, "  ")));
        }
        Ok(())
    }
}

impl Flags {
    /// Describes the requested intention for error messages.
    fn describe(&self) -> String {
        match self.args.as_slice() {
            [source, destination] => format!("source {source:?} and destination {destination:?}"),
            id => format!("ID {:?}", id.concat()),
        }
    }
}

fn table(intention: &Intention) -> String {
    let mut rows = vec![row!["Source:", source(intention)], row!["Destination:", intention.destination_name]];
    for (name, value) in
        [("Action:", &intention.action), ("ID:", &intention.id), ("Description:", &intention.description)]
    {
        if !value.is_empty() {
            rows.push(row![name, value]);
        }
    }
    rows.extend(intention.meta.iter().map(|(key, value)| row![format!("Meta[{key}]:"), value]));
    // Intentions from config entries have no creation time.
    let time = DateTime::from_timestamp(intention.created_at.unix(), 0).filter(|_| !intention.created_at.is_zero());
    if let Some(time) = time {
        rows.push(row!["Created At:", time.with_timezone(&Local).format("%A, %d-%b-%y %H:%M:%S %Z")]);
    }
    columns(&rows)
}
