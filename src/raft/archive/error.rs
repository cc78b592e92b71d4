//! Errors for invalid snapshot archives, with the same messages as Consul (`spec/snapshot.md` 1).

/// A snapshot archive is unreadable or fails its checksums.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The input is not gzip.
    #[error("failed to decompress snapshot: {0}")]
    Decompress(String),
    /// The content between the gzip header and the end of the tar is invalid.
    #[error("failed to read snapshot file: {0}")]
    Content(String),
    /// There is data after the end of the tar, or the gzip trailer is invalid.
    #[error("{0}")]
    Trailer(String),
    /// The format version is not supported.
    #[error("unsupported snapshot version {0}")]
    Version(u32),
    /// The size of `state.bin` does not match the metadata.
    #[error("failed to write snapshot, size didn't match ({found} != {expected})")]
    Size {
        /// The actual size of `state.bin`.
        found: u64,
        /// `Size` of `meta.json`.
        expected: u64,
    },
}

impl From<ArchiveError> for std::io::Error {
    fn from(error: ArchiveError) -> std::io::Error {
        std::io::Error::new(std::io::ErrorKind::InvalidData, error.to_string())
    }
}
