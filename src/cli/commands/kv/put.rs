//! `kv put`: writes a key, optionally with check-and-set or a lock operation (`spec/cli.md` 18).

use super::decode;
use crate::connect::connect;
use crate::flags::Api;
use crate::names::NameSource;
use crate::{Command, Context, Exit, Run, data};
use std::ffi::OsString;
use tribune_client::Params;

/// The `kv put` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["kv", "put"],
    "Set or update data in the KV store",
    "Usage: {program} kv put [options] KEY [DATA]

  Writes a value to a key. DATA is the value itself, @FILE for the content of
  a file, or - for stdin; without it the value is empty.

      $ {program} kv put webapp/conf/count 5
      $ {program} kv put webapp/conf/all @config.json
      $ uptime | {program} kv put webapp/uptime -

  Write the key only if it has not changed since index 844:

      $ {program} kv put -cas -modify-index=844 webapp/conf/count 6

  Acquire the key's lock for a session:

      $ {program} kv put -acquire -session=1c83e5ed webapp/lock",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Take the lock on the key for the session given with -session.
    #[arg(long)]
    acquire: bool,
    /// DATA is base64; the decoded bytes are written.
    #[arg(long)]
    base64: bool,
    /// Check-and-set: write only if the key's index equals -modify-index.
    #[arg(long)]
    cas: bool,
    /// Opaque number to store with the key. The default is 0.
    #[arg(long)]
    flags: u64,
    /// Index for -cas; 0 writes only if the key does not exist.
    #[arg(long)]
    modify_index: u64,
    /// Release the lock of the session given with -session.
    #[arg(long)]
    release: bool,
    /// Session for -acquire and -release.
    #[arg(long)]
    session: String,
    #[arg(add = NameSource::Keys.completer())]
    key: Option<String>,
    data: Vec<OsString>,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let key = self.key.as_deref().unwrap_or_default();
        if self.data.len() > 1 {
            let got = self.data.len() + 1;
            return Err(Exit::error(format!("Error! Too many arguments (expected 1 or 2, got {got})")));
        }
        if key.is_empty() {
            return Err(Exit::error("Error! Missing KEY argument"));
        }
        if key.starts_with('/') {
            let reason = format!("Invalid key. Key must not begin with a '/': {key}");
            return Err(Exit::error(format!("Error! Failed writing data: {reason}")));
        }
        let loaded = self.data.first().map(|data| data::load(data)).transpose();
        let mut value = loaded.map_err(|error| Exit::error(format!("Error! {error}")))?.unwrap_or_default();
        if self.base64 {
            let (decoded, error) = decode(&value);
            if let Some(error) = error {
                cx.error(format!("Error! Cannot base 64 decode data: {error}"));
            }
            value = decoded;
        }
        let (acquire, release, session) = (self.acquire, self.release, self.session.as_str());
        if (acquire || release) && session.is_empty() {
            return Err(Exit::error("Error! Missing -session (required with -acquire and -release)"));
        }
        let flags = self.flags;
        let params = Params::new().with_if(flags != 0, "flags", flags);
        let index = self.modify_index;
        let client = connect(cx, &self.api)?;
        let put = |params: Params| cx.block_on(client.kv_put(key, value, params));
        let failed = |error: &dyn std::fmt::Display| Exit::error(format!("Error! Failed writing data: {error}"));
        let message = if self.cas {
            let not_written =
                |reason: &dyn std::fmt::Display| Exit::error(format!("Error! Did not write to {key}: {reason}"));
            match put(params.with("cas", index)) {
                Ok(true) => "Success! Data written to",
                Ok(false) if index == 0 => {
                    return Err(not_written(&"CAS performed with index=0 and key already exists."));
                }
                Ok(false) => return Err(not_written(&"CAS failed")),
                Err(error) => return Err(not_written(&error)),
            }
        } else if acquire {
            match put(params.with("acquire", session)).map_err(|error| failed(&error))? {
                true => "Success! Lock acquired on",
                false => return Err(Exit::error("Error! Did not acquire lock")),
            }
        } else if release {
            match put(params.with("release", session)).map_err(|_| failed(&key))? {
                true => "Success! Lock released on",
                false => return Err(Exit::error("Error! Did not release lock")),
            }
        } else {
            put(params).map_err(|error| failed(&error))?;
            "Success! Data written to"
        };
        cx.output(format!("{message}: {key}"));
        Ok(())
    }
}
