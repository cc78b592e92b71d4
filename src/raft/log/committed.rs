//! Persists the commit index across restarts. A server that starts without a leader applies its log
//! up to that index and serves stale reads.
//!
//! Each log record carries the commit index from when it was written, which never covers the last
//! writes. The file `committed` has the latest value. It is written before the entries are applied,
//! so it survives `kill -9`. It is synced only on a clean shutdown: after a power loss it may be
//! old or unreadable, and the records are the fallback.
//!
//! Layout: log ID (16 bytes), Unix time in milliseconds (u64), CRC-32 of both.

use super::sync;
use crate::codec::{self, Reader};
use crate::engine::{LogId, log_id, term_of};
use bytes::{BufMut, Bytes};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Name of the file in the log directory.
pub(super) const FILE_NAME: &str = "committed";
const LEN: usize = 28;

/// The file with the latest commit index. The log works without it, for example on a full disk.
pub(super) struct CommitFile(Option<File>);

impl CommitFile {
    /// Opens or creates the file in `dir`.
    pub fn open(dir: &Path) -> CommitFile {
        let path = dir.join(FILE_NAME);
        let opened = File::options().read(true).write(true).create(true).truncate(false).mode(0o600).open(&path);
        if let Err(error) = &opened {
            tracing::warn!(
                target: "agent.server.raft",
                path = %path.display(),
                %error,
                "cannot store the commit index: stale reads after a restart may miss the last writes",
            );
        }
        CommitFile(opened.ok())
    }

    /// Returns the stored commit index and the time at which it was stored.
    pub fn read(&self) -> Option<(LogId, SystemTime)> {
        let mut bytes = [0; LEN];
        self.0.as_ref()?.read_exact_at(&mut bytes, 0).ok()?;
        let (content, crc) = bytes.split_last_chunk::<4>()?;
        if crc32fast::hash(content).to_be_bytes() != *crc {
            return None;
        }
        let (id, millis) = content.split_last_chunk::<8>()?;
        let time = UNIX_EPOCH.checked_add(Duration::from_millis(u64::from_be_bytes(*millis)))?;
        Some((Reader(Bytes::copy_from_slice(id)).log_id().ok()?, time))
    }

    /// Stores the commit index in the page cache.
    pub fn write(&self, committed: &LogId) {
        let Some(file) = &self.0 else { return };
        let mut bytes = Vec::with_capacity(LEN);
        codec::put_log_id(&mut bytes, committed);
        bytes.put_u64(tribune_env::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64));
        bytes.put_u32(crc32fast::hash(&bytes));
        // An older value is still correct, and the log writer reports a full or failing disk.
        let _ = file.write_all_at(&bytes, 0);
    }

    /// Makes the stored commit index durable.
    #[track_caller]
    pub fn sync(&self) -> io::Result<()> {
        let Some(file) = &self.0 else { return Ok(()) };
        sync::data(file)
    }
}

/// Finds the last stored entry that is known to be committed.
///
/// A quorum can commit entries before this server has written them, so a stored commit index may be
/// ahead of the stored log, whose tail may even consist of entries that were about to be truncated.
/// A commit index therefore only counts for entries of its own term, which come from the same
/// leader.
#[derive(Default)]
pub(super) struct CommitFinder {
    /// Highest commit index by term.
    committed: BTreeMap<u64, u64>,
    /// First and last stored index by term.
    stored: BTreeMap<u64, (u64, u64)>,
}

impl CommitFinder {
    /// Adds a stored commit index.
    pub fn add_commit(&mut self, committed: Option<LogId>) {
        if let Some(id) = committed {
            let index = self.committed.entry(term_of(&id)).or_default();
            *index = id.index.max(*index);
        }
    }

    /// Adds a stored entry. Entries must be added in order, starting with the last purged one.
    pub fn add_entry(&mut self, id: LogId) {
        self.stored.entry(term_of(&id)).or_insert((id.index, id.index)).1 = id.index;
    }

    /// Returns the last of the entries that is known to be committed.
    pub fn last_committed(&self) -> Option<LogId> {
        self.stored.iter().rev().find_map(|(term, (first, last))| {
            let index = *self.committed.get(term)?.min(last);
            (index >= *first).then(|| log_id(*term, index))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commit_index_only_counts_for_entries_of_its_term() {
        let find = |commits: &[(u64, u64)]| {
            let mut finder = CommitFinder::default();
            [(1, 3), (1, 4), (2, 5), (2, 6), (2, 7)].iter().for_each(|id| finder.add_entry(log_id(id.0, id.1)));
            commits.iter().for_each(|id| finder.add_commit(Some(log_id(id.0, id.1))));
            finder.last_committed()
        };
        assert_eq!(find(&[(1, 4), (2, 6)]), Some(log_id(2, 6)));
        assert_eq!(find(&[(2, 9)]), Some(log_id(2, 7)));
        // The leader of term 3 may have replaced entries 5 to 7.
        assert_eq!(find(&[(1, 4), (3, 9)]), Some(log_id(1, 4)));
        assert_eq!(find(&[(1, 2)]), None);
    }
}
