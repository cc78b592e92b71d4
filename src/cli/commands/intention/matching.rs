//! `intention match` (`spec/cli.md` 16).

use super::{INTENTIONS, summarize};
use crate::connect::connect;
use crate::flags::Api;
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};
use std::collections::BTreeMap;
use tribune_client::Path;
use tribune_mesh::intention::Intention;

/// The `intention match` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["intention", "match"],
    "Show intentions that match a source or destination",
    "Usage: {program} intention match [options] SRC|DST

  Prints the intentions that match a destination service, or a source service
  with -source, in order of precedence.

      $ {program} intention match db
      $ {program} intention match -source web",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Match the service as the destination. This is the default.
    #[arg(long)]
    destination: bool,
    /// Match the service as the source.
    #[arg(long)]
    source: bool,
    #[arg(add = NameSource::Services.completer())]
    args: Vec<String>,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let [name] = self.args.as_slice() else {
            return Err(Exit::error("Error: command requires exactly one argument: src or dst"));
        };
        if self.source && self.destination {
            return Err(Exit::error("Error: only one of -source or -destination may be specified"));
        }
        let client = connect(cx, &self.api)?;
        let by = if self.source { "source" } else { "destination" };
        let params = self.api.server.params().with("by", by).with("name", name);
        let matches = cx.block_on(client.get(Path::from(INTENTIONS).then("/match"), params));
        let matches: BTreeMap<String, Vec<Intention>> = matches.or_exit("Error matching the connection")?;
        matches.values().flatten().for_each(|intention| cx.output(summarize(intention)));
        Ok(())
    }
}
