//! `tls`: creates a private CA and certificates in the working directory (`spec/cli.md` 26).

pub mod ca;
pub mod cert;

use crate::{Command, Context, Exit};
use std::io::Write;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;
use tribune_client::os_text;

const SECONDS_PER_DAY: i64 = 86_400;

/// Maximum validity: 100 years.
const MAX_DAYS: i64 = 36_525;

/// The `tls` command group.
pub static COMMAND: Command = Command::group(
    &["tls"],
    "Create CAs and certificates for TLS",
    "Usage: {program} tls <subcommand> <subcommand> [options]

  Creates what a cluster needs for TLS: a private CA, and certificates for
  servers, client agents and CLI users.

      $ {program} tls ca create
      $ {program} tls cert create -server
      $ {program} tls cert create -client
      $ {program} tls cert create -cli",
);

/// Returns the expiry time of a certificate that is valid for `days` from `from`.
fn not_after(from: i64, days: i64) -> Result<i64, Exit> {
    if days > MAX_DAYS {
        return Err(Exit::error(format!("-days cannot be more than {MAX_DAYS}")));
    }
    Ok(from + days * SECONDS_PER_DAY)
}

/// Writes a new file and prints its name.
fn save(cx: &Context, path: &str, text: &str, mode: u32) -> Result<(), Exit> {
    let write = || {
        let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
        file.set_permissions(std::fs::Permissions::from_mode(mode))?;
        file.write_all(text.as_bytes())?;
        file.sync_all()
    };
    write().map_err(|error| Exit::error(format!("open {path}: {}", os_text(&error))))?;
    cx.output(format!("==> Saved {path}"));
    Ok(())
}

fn exists(path: &str) -> bool {
    Path::new(path).symlink_metadata().is_ok()
}
