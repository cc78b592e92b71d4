//! `snapshot save`: downloads a snapshot, verifies it and writes it atomically (`spec/cli.md` 25).

use super::file_argument;
use crate::atomic_file::AtomicFile;
use crate::connect::connect;
use crate::flags::{Api, Server};
use crate::{Command, Context, Exit, OrExit, Run};
use clap::ValueHint;
use serde_json::Value;
use std::ffi::OsString;
use std::fs::File;
use std::io::{BufReader, Seek, Write};
use std::path::{Path, PathBuf};
use tribune_client::{Client, Error, Method, Params, os_text};
use tribune_raft::archive;

/// The `snapshot save` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["snapshot", "save"],
    "Save a snapshot of server state",
    "Usage: {program} snapshot save [options] FILE

  Saves a point-in-time snapshot of all server state, including KV entries, the
  catalog, sessions and ACLs. The file is created only after verification.

      $ {program} snapshot save backup.snap

  Read from any server, which also works without a leader:

      $ {program} snapshot save -stale backup.snap

  Write the snapshot to standard output:

      $ {program} snapshot save - | ssh backup 'cat >consul.snap'",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Comma-separated details to insert before the file extension: version, dc.
    #[arg(long, value_name = "LIST")]
    append_filename: String,
    #[arg(num_args = 0..=1, value_hint = ValueHint::AnyPath)]
    args: Vec<OsString>,
    #[command(flatten)]
    api: Api<Server, ()>,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let file = file_argument(&self.args)?;
        let client = connect(cx, &self.api)?;
        let file = with_details(cx, &client, file, self.append_filename.as_str())?;
        let write_error = |error: std::io::Error| {
            Exit::error(format!("Error writing snapshot file: open {}: {}", file.display(), os_text(&error)))
        };
        let mut output = AtomicFile::new(&file, false).map_err(write_error)?;
        let index = cx.block_on(async {
            tokio::select! {
                index = fetch(&client, self.api.server.params(), &mut output.file) => index,
                () = crate::interrupted() => Err(Exit::code(1)),
            }
        })?;
        verify(&mut output.file).or_exit("Error verifying snapshot file")?;
        let message = format!("Saved and verified snapshot to index {index}");
        let is_stream = output.is_stream();
        output.publish().map_err(write_error)?;
        if is_stream {
            cx.error(message)
        } else {
            cx.output(message)
        }
        Ok(())
    }
}

/// Streams the snapshot into a file and returns its Raft index.
async fn fetch(client: &Client, params: Params, file: &mut File) -> Result<u64, Exit> {
    let save_error = |error: Error| Exit::error(format!("Error saving snapshot: {error}"));
    let mut response = client.open(Method::GET, "/v1/snapshot", params, None).await.map_err(save_error)?;
    if response.status() != 200 {
        let code = response.status().as_u16();
        let body = response.text().await.unwrap_or_default().trim().to_string();
        return Err(save_error(Error::Status { code, body }));
    }
    let index = response.headers().get("x-consul-index").and_then(|value| value.to_str().ok()?.parse().ok());
    let index = index.ok_or_else(|| save_error(Error::Other("the response has no X-Consul-Index header".into())))?;
    let failure = "Error writing unverified snapshot file";
    loop {
        match response.chunk().await {
            Ok(Some(chunk)) => file.write_all(&chunk).map_err(|error| os_text(&error)).or_exit(failure)?,
            Ok(None) => return Ok(index),
            Err(_) => return Err(Exit::error(format!("{failure}: unexpected EOF"))),
        }
    }
}

fn verify(file: &mut File) -> Result<(), String> {
    file.rewind().map_err(|error| os_text(&error))?;
    archive::verify(BufReader::new(file)).map(drop).map_err(|error| error.to_string())
}

/// Adds the leader's version and the datacenter to the file name, as selected by
/// `-append-filename`.
fn with_details(cx: &Context, client: &Client, file: PathBuf, details: &str) -> Result<PathBuf, Exit> {
    let includes = |what: &str| details.split(',').any(|word| word.trim() == what);
    for detail in unknown_details(details) {
        cx.error(format!("WARNING: ignoring unknown -append-filename value {detail:?}; use version or dc"));
    }
    let mut suffix = String::new();
    if includes("version") {
        let failure = "Error fetching version of Consul agent Leader";
        let health: Value = cx.block_on(client.get("/v1/operator/autopilot/health", Params::new())).or_exit(failure)?;
        let servers = health["Servers"].as_array().cloned().unwrap_or_default();
        let leader = servers.iter().find(|server| server["Leader"].as_bool() == Some(true));
        let version = leader.and_then(|server| server["Version"].as_str());
        suffix.push_str(&format!("-{}", version.ok_or_else(|| Exit::error(format!("{failure}: no leader")))?));
    }
    if includes("dc") {
        let agent_self: Value = cx
            .block_on(client.get("/v1/agent/self", Params::new()))
            .or_exit("Error fetching datacenter of Consul agent")?;
        suffix.push_str(&format!("-{}", agent_self["Config"]["Datacenter"].as_str().unwrap_or_default()));
    }
    if suffix.is_empty() || file == Path::new("-") {
        return Ok(file);
    }
    let stem = file.file_stem().unwrap_or_default().to_string_lossy().into_owned();
    let extension = file.extension().map(|text| format!(".{}", text.to_string_lossy())).unwrap_or_default();
    Ok(file.with_file_name(format!("{stem}{suffix}{extension}")))
}

/// Returns the values of `-append-filename` that are not supported.
fn unknown_details(details: &str) -> Vec<&str> {
    details.split(',').map(str::trim).filter(|detail| !matches!(*detail, "" | "version" | "dc")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_append_filename_values_are_found() {
        assert!(unknown_details("").is_empty());
        assert_eq!(unknown_details("version, bogus, dc"), ["bogus"]);
    }
}
