//! Raft startup errors. Each message names the affected file and the remedy.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

/// An error that prevents Raft from starting.
#[derive(Debug)]
pub enum RaftError {
    /// Another process has locked the log in this data directory.
    InUse(PathBuf),
    /// A file or directory cannot be read or written.
    Access(PathBuf, io::Error),
    /// A file is corrupt.
    Corrupt {
        /// The file or directory.
        path: PathBuf,
        /// A description of the corruption.
        reason: String,
        /// Recovery instructions for the operator.
        advice: &'static str,
    },
    /// The data belongs to a cluster whose version this release does not support.
    UnsupportedVersion(tribune_state::UnsupportedVersion),
    /// A setting is invalid.
    Config(String),
    /// openraft failed to start.
    Engine(String),
}

/// Recovery instructions for a corrupt log.
pub(crate) const LOG_ADVICE: &str = "The raft log holds writes that are not stored anywhere else on this server. In a cluster, \
stop this server, move the directory away and let it join again; the other servers will replicate all data to it. On a single \
server, restore the directory from a disk backup, or move it away and restore the newest snapshot archive";

impl RaftError {
    pub(crate) fn corrupt(path: &Path, reason: impl Into<String>) -> RaftError {
        RaftError::Corrupt { path: path.to_owned(), reason: reason.into(), advice: LOG_ADVICE }
    }

    pub(crate) fn access(path: &Path, error: io::Error) -> RaftError {
        RaftError::Access(path.to_owned(), error)
    }
}

impl fmt::Display for RaftError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RaftError::InUse(path) => write!(
                f,
                "the raft log in {} is in use by another process: two servers cannot share one data directory",
                path.display()
            ),
            RaftError::Access(path, error) if error.kind() == io::ErrorKind::StorageFull => {
                write!(f, "cannot use {}: {error}; free some space and start again", path.display())
            }
            RaftError::Access(path, error) => write!(
                f,
                "cannot use {}: {error}; the data directory and everything in it must belong to the user that runs the server",
                path.display()
            ),
            RaftError::Corrupt { path, reason, advice } => {
                write!(f, "{} is corrupt: {reason}. {advice}", path.display())
            }
            RaftError::UnsupportedVersion(error) => write!(f, "{error}"),
            RaftError::Config(message) | RaftError::Engine(message) => f.write_str(message),
        }
    }
}

impl std::error::Error for RaftError {}

impl From<RaftError> for io::Error {
    fn from(error: RaftError) -> io::Error {
        io::Error::other(error.to_string())
    }
}
