//! `kv import`: writes what `kv export` printed (`spec/cli.md` 18).

use super::decode;
use super::export::Entry;
use crate::connect::connect;
use crate::flags::Api;
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run, data};
use std::ffi::OsString;
use tribune_client::Params;

/// The `kv import` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["kv", "import"],
    "Import a tree stored as JSON into the KV store",
    "Usage: {program} kv import [DATA]

  Writes the keys of a JSON export. DATA is the JSON itself, @FILE for the
  content of a file, or - for stdin. Existing keys with the same names are
  overwritten; other keys are not affected.

      $ {program} kv import @backup.json
      $ {program} kv export vault | {program} kv import -prefix=copy -",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Prefix to prepend to every imported key.
    #[arg(long, add = NameSource::Keys.completer())]
    prefix: String,
    args: Vec<OsString>,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        if self.args.len() > 1 {
            return Err(Exit::error(format!("Error! Too many arguments (expected 1, got {})", self.args.len())));
        }
        let argument = self.args.first().ok_or_else(|| Exit::error("Error! Missing DATA argument"))?;
        if argument.is_empty() {
            return Err(Exit::error("Error! Empty DATA argument"));
        }
        let text = data::load(argument).map_err(|error| Exit::error(format!("Error! {error}")))?;
        let entries = entries(self, &text)?;
        let client = connect(cx, &self.api)?;
        let total = entries.len();
        for (written, (key, flags, value)) in entries.into_iter().enumerate() {
            let params = Params::new().with_if(flags != 0, "flags", flags);
            let failure = match cx.block_on(client.kv_put(&key, value, params)) {
                Ok(true) => {
                    cx.output(format!("Imported: {key}"));
                    continue;
                }
                Ok(false) => "the server rejected the write".to_owned(),
                Err(error) => error.to_string(),
            };
            return Err(Exit::error(format!(
                "Error! Failed writing data for key {key}: {failure}\n{written} of {total} keys were written; this key and the \
             remaining ones were not"
            )));
        }
        Ok(())
    }
}

/// Decodes all entries up front, so that nothing is written if one is invalid.
fn entries(flags: &Flags, text: &[u8]) -> Result<Vec<(String, u64, Vec<u8>)>, Exit> {
    let entries: Option<Vec<Entry>> = serde_json::from_slice(text).or_exit("Cannot unmarshal data")?;
    let read = |entry: Entry| match decode(entry.value.as_bytes()) {
        (_, Some(error)) => Err(Exit::error(format!("Error base 64 decoding value for key {}: {error}", entry.key))),
        (value, None) => Ok((join(flags.prefix.as_str(), &entry.key), entry.flags, value)),
    };
    entries.unwrap_or_default().into_iter().map(read).collect()
}

/// Prepends a prefix without normalizing: unlike paths, `a//b` and `a/b` are different keys.
fn join(prefix: &str, key: &str) -> String {
    let separator = if prefix.is_empty() || prefix.ends_with('/') { "" } else { "/" };
    format!("{prefix}{separator}{key}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixing_does_not_normalize_keys() {
        let cases = [
            ("", "a//b/", "a//b/"),
            ("p", "a", "p/a"),
            ("p/", "a/../b", "p/a/../b"),
            ("p", "/a", "p//a"),
            ("", "..", ".."),
        ];
        for (prefix, key, joined) in cases {
            assert_eq!(join(prefix, key), joined, "{prefix:?} {key:?}");
        }
    }
}
