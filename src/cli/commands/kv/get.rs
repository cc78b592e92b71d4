//! `kv get`: reads a key or lists a prefix (`spec/cli.md` 18).

use super::without_slash;
use crate::connect::connect;
use crate::flags::{Api, Format, non_empty};
use crate::names::NameSource;
use crate::output::wide_columns;
use crate::row;
use crate::{Command, Context, Exit, OrExit, Run};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tribune_client::kv::KvPair;

/// The `kv get` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["kv", "get"],
    "Retrieve or list data from the KV store",
    "Usage: {program} kv get [options] [KEY_OR_PREFIX]

  Prints the value of a key. A key that does not exist is an error; a key
  without data prints an empty line. Without a name, prefix operations start
  at the root.

      $ {program} kv get foo

  Include the key's metadata, such as its ModifyIndex and flags:

      $ {program} kv get -detailed foo

  List all keys and values below a prefix, or only the keys:

      $ {program} kv get -recurse foo
      $ {program} kv get -keys foo

  Search key names at any depth:

      $ {program} kv get -keys -contains='timeout web'",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Print the value in base64.
    #[arg(long)]
    base64: bool,
    /// With -keys, search at any depth for key names that contain these words, in any order and
    /// ignoring case. Returns at most 1000 keys.
    #[arg(long, value_parser = non_empty, value_name = "WORDS")]
    contains: Option<String>,
    /// Print the key's metadata as well as its value.
    #[arg(long)]
    detailed: bool,
    /// List the keys below the prefix, without values.
    #[arg(long)]
    keys: bool,
    /// Print all keys below the prefix with their values.
    #[arg(long)]
    recurse: bool,
    /// With -keys, list keys only up to this separator.
    #[arg(long, value_name = "STRING", default_value = "/")]
    separator: String,
    #[arg(num_args = 0..=1, add = NameSource::Keys.completer())]
    args: Vec<String>,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let key = without_slash(self.args.first().map_or("", String::as_str));
        let (keys, recurse) = (self.keys, self.recurse);
        if key.is_empty() && !keys && !recurse {
            return Err(Exit::error("Error! Missing KEY argument"));
        }
        if self.contains.is_some() && (!keys || recurse) {
            return Err(Exit::error("Error! -contains requires -keys and cannot be combined with -recurse"));
        }
        let client = connect(cx, &self.api)?;
        let mut params = self.api.server.params();
        let query_error = "Error querying Consul agent";
        if keys && !recurse {
            // A search returns full key names, not their common prefixes.
            let separator = if self.contains.is_some() { "" } else { &self.separator };
            if let Some(terms) = &self.contains {
                params = params.with("contains", terms);
            }
            let key_names = cx.block_on(client.kv_keys(key, separator, params)).or_exit(query_error)?;
            if !self.format.print_if_json(cx, &key_names)? {
                key_names.iter().for_each(|key| cx.content(key));
            }
            return Ok(());
        }
        if recurse {
            let pairs = cx.block_on(client.kv_list(key, params)).or_exit(query_error)?;
            if !self.format.print_if_json(cx, &pairs)? {
                print_tree(cx, self, &pairs, keys);
            }
            return Ok(());
        }
        let pair = cx.block_on(client.kv_get(key, params)).or_exit(query_error)?;
        let pair = pair.ok_or_else(|| Exit::error(format!("Error! No key exists at: {key}")))?;
        if self.format.print_if_json(cx, &pair)? {
            return Ok(());
        }
        if self.detailed {
            cx.content(table(&pair, self.base64, true));
        } else {
            cx.content(value(&pair, self.base64));
        }
        Ok(())
    }
}

fn print_tree(cx: &Context, flags: &Flags, pairs: &[KvPair], keys_only: bool) {
    for (position, pair) in pairs.iter().enumerate() {
        if flags.detailed {
            cx.content(table(pair, flags.base64, !keys_only));
            if position + 1 < pairs.len() {
                cx.output("");
            }
        } else if keys_only {
            cx.content(&pair.key);
        } else {
            let line = [pair.key.as_bytes(), b":", &value(pair, flags.base64)].concat();
            cx.content(line);
        }
    }
}

fn value(pair: &KvPair, base64: bool) -> Vec<u8> {
    if base64 { STANDARD.encode(&pair.value.0).into_bytes() } else { pair.value.0.to_vec() }
}

/// Formats the `-detailed` table. The value comes last, as raw bytes.
fn table(pair: &KvPair, base64: bool, with_value: bool) -> Vec<u8> {
    let session = if pair.session.is_empty() { "-" } else { &pair.session };
    let rows = [
        row!["CreateIndex", pair.create_index],
        row!["Flags", pair.flags],
        row!["Key", pair.key],
        row!["LockIndex", pair.lock_index],
        row!["ModifyIndex", pair.modify_index],
        row!["Session", session],
    ];
    let mut text = wide_columns(&rows).into_bytes();
    if with_value {
        text.extend_from_slice(b"\nValue            ");
        text.extend_from_slice(&value(pair, base64));
    } else {
        text.push(b'\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_a_table_with_its_value_last() {
        let pair =
            KvPair { key: "a/b".into(), create_index: 92, modify_index: 92, value: "5".into(), ..KvPair::default() };
        let expected = "CreateIndex      92\nFlags            0\nKey              a/b\nLockIndex        0\n\
                        ModifyIndex      92\nSession          -\nValue            5";
        assert_eq!(String::from_utf8(table(&pair, false, true)).expect("text"), expected);
        assert!(table(&pair, true, true).ends_with(b"            NQ=="));
    }
}
