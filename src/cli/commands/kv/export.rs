//! `kv export`: prints a tree as JSON for `kv import` (`spec/cli.md` 18).

use super::without_slash;
use crate::connect::connect;
use crate::flags::Api;
use crate::names::NameSource;
use crate::output::json;
use crate::{Command, Context, Exit, OrExit, Run};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use tribune_client::kv::KvPair;

/// The `kv export` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["kv", "export"],
    "Export a tree from the KV store as JSON",
    "Usage: {program} kv export [KEY_OR_PREFIX]

  Prints all keys below a prefix, with flags and values, as JSON. Values are
  in base64. Without a prefix the whole store is exported.

      $ {program} kv export vault

  `{program} kv import` reads the result.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[arg(num_args = 0..=1, add = NameSource::Keys.completer())]
    args: Vec<String>,
    #[command(flatten)]
    api: Api,
}

/// An entry of the export format.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Entry {
    pub(super) key: String,
    pub(super) flags: u64,
    pub(super) value: String,
}

impl From<KvPair> for Entry {
    fn from(pair: KvPair) -> Entry {
        Entry { key: pair.key, flags: pair.flags, value: STANDARD.encode(&pair.value.0) }
    }
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let prefix = without_slash(self.args.first().map_or("", String::as_str));
        let client = connect(cx, &self.api)?;
        let pairs =
            cx.block_on(client.kv_list(prefix, self.api.server.params())).or_exit("Error querying Consul agent")?;
        let entries: Vec<Entry> = pairs.into_iter().map(Entry::from).collect();
        cx.output(json(&entries, "\t"));
        Ok(())
    }
}
