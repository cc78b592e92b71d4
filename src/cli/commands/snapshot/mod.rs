//! `snapshot`: archives of the servers' state (`spec/cli.md` 25, `spec/snapshot.md`).

pub mod decode;
pub mod inspect;
pub mod restore;
pub mod save;

use crate::{Command, Exit};
use std::ffi::OsString;
use std::fs::File;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use tribune_client::os_text;

/// The `snapshot` command group.
pub static COMMAND: Command = Command::group(
    &["snapshot"],
    "Save, restore and inspect snapshots of server state",
    "Usage: {program} snapshot <subcommand> [options] [args]

  Saves the server state to a file, restores it, and inspects snapshot files.
  If ACLs are enabled, this requires a management token.

      $ {program} snapshot save backup.snap
      $ {program} snapshot inspect backup.snap
      $ {program} snapshot restore backup.snap

  Use - as the file name for stdout or stdin:

      $ {program} snapshot save - | gpg -e -r backup >backup.snap.gpg",
);

/// Returns the FILE argument.
fn file_argument(args: &[OsString]) -> Result<PathBuf, Exit> {
    args.first().map(PathBuf::from).ok_or_else(|| Exit::error("Missing FILE argument"))
}

/// Opens an archive, `-` for the standard input.
fn open(path: &Path) -> Result<File, Exit> {
    let file = match path == Path::new("-") {
        true => std::io::stdin().as_fd().try_clone_to_owned().map(File::from),
        false => File::open(path),
    };
    file.map_err(|error| {
        Exit::error(format!("Error opening snapshot file: open {}: {}", path.display(), os_text(&error)))
    })
}
