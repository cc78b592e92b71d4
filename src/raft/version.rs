//! Enforces the cluster version: nothing enters the log that a server in the configuration could
//! not apply.

use super::Raft;
use super::archive::State;
use std::io::Read;
use tribune_state::{Command, UnsupportedVersion, cluster_version_of};
use tribune_types::Error;

impl Raft {
    /// Returns the cluster version, as far as this server has applied the log.
    pub fn cluster_version(&self) -> u32 {
        self.0.progress.cluster_version()
    }

    /// Reports through [`Raft::failure`] that this server cannot join its cluster, which stops the
    /// agent.
    pub fn fail_unsupported(&self, error: UnsupportedVersion) {
        self.0.failure.send_replace(Some(error.to_string()));
    }

    /// Rejects a command that is newer than the cluster version.
    pub(crate) fn check_command_version(&self, command: &Command) -> Result<(), Error> {
        self.require_version("this operation", command.required_version())
    }

    /// Rejects an archive of a newer cluster: it may contain records that some servers cannot read.
    pub(crate) fn check_archive_version(&self, version: Option<u32>) -> Result<(), Error> {
        version.map_or(Ok(()), |version| self.require_version("this snapshot", version))
    }

    fn require_version(&self, subject: &str, required: u32) -> Result<(), Error> {
        let cluster = self.cluster_version();
        if required <= cluster {
            return Ok(());
        }
        Err(Error::new(format!(
            "{subject} requires cluster version {required}, but the cluster is at version {cluster}: all servers must be \
             upgraded and reachable first"
        )))
    }
}

/// Returns the version of the cluster that wrote an archive, or `None` if its header is unreadable,
/// in which case the restore reports the error. Does blocking I/O.
pub(crate) fn archive_version(archive: impl Read) -> Option<u32> {
    cluster_version_of(&mut State::open_trusted(archive).ok()?).ok()
}
