//! A ballast file that reserves disk space, so that a server can start on a completely full disk.

use super::disk::free_space;
use rustix::fs::{FallocateFlags, fallocate};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Size in bytes, enough to open and rebuild a small log.
const SIZE: u64 = 4 << 20;
/// Minimum free bytes required to create the file.
const MIN_FREE_BYTES: u64 = 16 * SIZE;

/// The ballast file of a log.
pub(super) struct Reserve(PathBuf);

impl Reserve {
    /// Returns the reserve of the log in `dir`.
    pub fn in_dir(dir: &Path) -> Reserve {
        Reserve(dir.join("reserve"))
    }

    /// Allocates the file if there is enough free space.
    pub fn allocate(&self) {
        let has_space = self.0.parent().and_then(free_space).is_some_and(|free| free >= MIN_FREE_BYTES);
        if !has_space || self.0.exists() {
            return;
        }
        let allocated = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&self.0)
            .and_then(|file| fallocate(&file, FallocateFlags::empty(), 0, SIZE).map_err(io::Error::from));
        if let Err(error) = allocated {
            tracing::debug!(target: "agent.server.raft", %error, "failed to reserve disk space for the raft log");
            self.release();
        }
    }

    /// Deletes the file. Returns whether it existed.
    pub fn release(&self) -> bool {
        fs::remove_file(&self.0).is_ok()
    }
}
