//! `kv delete`: deletes a key or a prefix (`spec/cli.md` 18).

use super::without_slash;
use crate::connect::connect;
use crate::flags::Api;
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};
use tribune_client::Params;

/// The `kv delete` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["kv", "delete"],
    "Remove data from the KV store",
    "Usage: {program} kv delete [options] KEY_OR_PREFIX

  Deletes a key. It is not an error if the key does not exist. With -recurse,
  deletes all keys with a prefix; the prefix / matches every key.

      $ {program} kv delete foo
      $ {program} kv delete -recurse foo/

  Delete the key only if it has not changed since index 844:

      $ {program} kv delete -cas -modify-index=844 foo",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Check-and-set: delete only if the key's index equals -modify-index.
    #[arg(long)]
    cas: bool,
    /// Index for -cas.
    #[arg(long)]
    modify_index: u64,
    /// Delete all keys below the prefix.
    #[arg(long)]
    recurse: bool,
    #[arg(num_args = 0..=1, add = NameSource::Keys.completer())]
    args: Vec<String>,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let key = without_slash(self.args.first().map_or("", String::as_str));
        let (cas, recurse, index) = (self.cas, self.recurse, self.modify_index);
        let conflicts = [
            (
                recurse && self.args.iter().all(String::is_empty),
                "Error! The prefix is empty. Pass / to delete all keys.",
            ),
            (key.is_empty() && !recurse, "Error! Missing KEY argument"),
            (
                cas && index == 0,
                "Cannot delete a key that does not exist. Provide a -modify-index greater than than 0.",
            ),
            (index != 0 && !cas, "Cannot specify -modify-index without -cas!"),
            (recurse && cas, "Cannot specify both -cas and -recurse!"),
        ];
        if let Some((_, message)) = conflicts.iter().find(|(applies, _)| *applies) {
            return Err(Exit::error(*message));
        }
        let client = connect(cx, &self.api)?;
        let delete = |params: Params| cx.block_on(client.kv_delete(key, params));
        if recurse {
            delete(Params::new().with("recurse", "")).or_exit(&format!("Error! Did not delete prefix {key}"))?;
            cx.output(format!("Success! Deleted keys with prefix: {key}"));
        } else if cas {
            let context = format!("Error! Did not delete key {key}");
            if !delete(Params::new().with("cas", index)).or_exit(&context)? {
                return Err(Exit::error(format!("{context}: CAS failed")));
            }
            cx.output(format!("Success! Deleted key: {key}"));
        } else {
            delete(Params::new()).or_exit(&format!("Error deleting key {key}"))?;
            cx.output(format!("Success! Deleted key: {key}"));
        }
        Ok(())
    }
}
