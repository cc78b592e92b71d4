//! `config write` (`spec/cli.md` 12).

use super::{ENTRIES, from_file};
use crate::connect::connect_with_context;
use crate::flags::Api;
use crate::{Command, Context, Exit, OrExit, Run};
use clap::ValueHint;
use tribune_client::{Body, Params};

/// The `config write` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["config", "write"],
    "Create or update a centralized config entry",
    "Usage: {program} config write [options] FILE

  Creates or updates the config entry defined in an HCL or JSON file. Use - to
  read from stdin.

      $ {program} config write web.hcl

  Write only if the entry does not exist, or only if it has this index:

      $ {program} config write -cas web.hcl
      $ {program} config write -cas -modify-index=123 web.hcl",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Check-and-set: write only if the entry's index equals -modify-index.
    #[arg(long)]
    cas: bool,
    /// Index for -cas. 0 means that the entry must not exist.
    #[arg(long)]
    modify_index: u64,
    #[arg(value_hint = ValueHint::AnyPath)]
    args: Vec<String>,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let [file] = self.args.as_slice() else {
            let text = "Must provide exactly one positional argument to specify the config entry to write";
            return Err(Exit::error(text));
        };
        let entry = from_file(file)?;
        let name = format!("{}/{}", entry.kind().name(), entry.name());
        let client = connect_with_context(cx, &self.api, "Error connect to Consul agent")?;
        let params = Params::new().with_if(self.cas, "cas", self.modify_index);
        let response = cx.block_on(client.put(ENTRIES, params, Some(Body::json(&entry))));
        let response = response.or_exit(&format!("Error writing config entry {name}"))?;
        if !response.trim_ascii().eq(b"true") {
            return Err(Exit::error(format!("Config entry not updated: {name}")));
        }
        cx.output(format!("Config entry written: {name}"));
        entry.warnings().iter().for_each(|warning| cx.error(format!("WARNING: {warning}")));
        Ok(())
    }
}
