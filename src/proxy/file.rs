//! Bounded reads of files named in config entries. An entry can name any path, including an endless
//! device or a FIFO that blocks forever.

use std::fs::File;
use std::io::Read;

/// Maximum size of a key or certificate file.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Reads a regular file of limited size.
///
/// # Errors
/// Returns an error if the path is not a regular file, is too large or cannot be read.
pub fn read(path: &str) -> Result<Vec<u8>, String> {
    let failed = |error: std::io::Error| format!("{path}: {error}");
    if !std::fs::metadata(path).map_err(failed)?.is_file() {
        return Err(format!("{path}: not a regular file"));
    }
    let mut content = Vec::new();
    File::open(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut content)).map_err(failed)?;
    if content.len() as u64 > MAX_FILE_BYTES { Err(format!("{path}: file is too large")) } else { Ok(content) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn devices_and_directories_are_rejected() {
        for path in ["/dev/zero", "/dev/ptmx", "/"] {
            assert!(read(path).expect_err("an error").contains("not a regular file"), "{path}");
        }
        let short = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(short.path(), "text").expect("written");
        assert_eq!(read(&short.path().to_string_lossy()).expect("read"), b"text");
    }
}
