//! Storage for a server without a data directory: a development agent or a simulated server.

use crate::log::backend::MemoryLog;
use crate::restores::HeldArchives;
use crate::snapshots::StoredSnapshot;
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Holds in memory what a server otherwise stores in `raft/`: the log, snapshots and the archives
/// of restores. Clones share the contents, so a server that is started with a clone of another's
/// disk is a restart of that server.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    pub(crate) log: MemoryLog,
    pub(crate) snapshots: Arc<Mutex<Vec<StoredSnapshot>>>,
    pub(crate) restores: HeldArchives,
}

impl MemoryDisk {
    /// Returns an empty disk for a simulation, on which syncing the log takes a random time of up
    /// to `latency`. A crash during a sync may or may not lose the unacknowledged write.
    pub fn simulated(latency: Duration) -> MemoryDisk {
        MemoryDisk { log: MemoryLog::simulated(latency), ..MemoryDisk::default() }
    }
}

impl fmt::Debug for MemoryDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryDisk").finish_non_exhaustive()
    }
}
