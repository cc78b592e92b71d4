//! Keyring files: JSON arrays of base64 keys. As in Consul, the JSON is compact when the agent
//! creates the file from its configuration, and indented after a key operation (`spec/gossip.md`
//! 4.5, 6.7).

use super::{Error, encode_key};
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

/// Maximum file size in bytes, enough for more than a thousand keys.
const MAX_FILE_BYTES: u64 = 64 << 10;

/// Creates a keyring file with one key on the agent's first start: compact JSON, mode 0600,
/// directory mode 0700. Returns `false` and changes nothing if the file exists.
pub fn create_file(path: &Path, key: &[u8]) -> Result<bool, Error> {
    if path.exists() {
        return Ok(false);
    }
    replace(path, format!("[\"{}\"]", encode_key(key)).as_bytes())?;
    Ok(true)
}

/// Reads the base64 keys from a keyring file.
pub(super) fn read(path: &Path) -> Result<Vec<String>, Error> {
    let failed = |error: &dyn std::fmt::Display| Error::File(format!("keyring file {}: {error}", path.display()));
    let mut content = Vec::new();
    File::open(path)
        .and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut content))
        .map_err(|error| failed(&error))?;
    if content.len() as u64 > MAX_FILE_BYTES {
        return Err(failed(&"file is too large"));
    }
    serde_json::from_slice(&content).map_err(|error| failed(&format_args!("not a JSON array of strings: {error}")))
}

/// Writes the keys as indented JSON.
pub(super) fn write(path: &Path, keys: &[String]) -> Result<(), Error> {
    let text = serde_json::to_vec_pretty(keys).expect("strings serialize to JSON");
    replace(path, &text)
}

/// Replaces a file atomically, so that a crash leaves either the old or the new content.
fn replace(path: &Path, content: &[u8]) -> Result<(), Error> {
    let failed = |error: std::io::Error| Error::File(format!("keyring file {}: {error}", path.display()));
    let directory = path.parent().ok_or_else(|| failed(ErrorKind::InvalidInput.into()))?;
    DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(failed)?;
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    let written = (|| {
        let mut file = OpenOptions::new().create(true).write(true).truncate(true).mode(0o600).open(&temporary)?;
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        File::open(directory)?.sync_all()
    })();
    written.map_err(|error| {
        let _ = fs::remove_file(&temporary);
        failed(error)
    })
}
