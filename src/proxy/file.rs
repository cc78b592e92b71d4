//! Bounded reads of files named in config entries. An entry can name any path, including an endless
//! device or a FIFO that blocks forever.

use std::fs::File;
use std::io::{self, Read};

/// Maximum size of a key or certificate file.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Why a file could not be read.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The operating system reported an error.
    #[error("{path}: {source}")]
    Io {
        path: String,
        /// The cause.
        source: io::Error,
    },
    /// The path is a directory, a device or a FIFO.
    #[error("{path}: not a regular file")]
    NotRegular { path: String },
    /// The file exceeds the size limit.
    #[error("{path}: file is too large")]
    TooLarge { path: String },
}

/// Reads a regular file of limited size.
///
/// # Errors
/// Returns an error if the path is not a regular file, is too large or cannot be read.
pub fn read(path: &str) -> Result<Vec<u8>, FileError> {
    let failed = |source| FileError::Io { path: path.to_owned(), source };
    if !std::fs::metadata(path).map_err(failed)?.is_file() {
        return Err(FileError::NotRegular { path: path.to_owned() });
    }
    let mut content = Vec::new();
    File::open(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut content)).map_err(failed)?;
    if content.len() as u64 > MAX_FILE_BYTES { Err(FileError::TooLarge { path: path.to_owned() }) } else { Ok(content) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn devices_and_directories_are_rejected() {
        for path in ["/dev/zero", "/dev/ptmx", "/"] {
            assert!(matches!(read(path), Err(FileError::NotRegular { .. })), "{path}");
        }
        let short = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(short.path(), "text").expect("written");
        assert_eq!(read(&short.path().to_string_lossy()).expect("read"), b"text");
    }
}
