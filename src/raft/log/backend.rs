//! The storage traits behind the Raft log, and their in-memory implementation.

use super::committed::CommitFinder;
use super::sizes::Sizes;
use crate::codec;
use crate::engine::{Entry, LogId, Vote};
use crate::identity::Identity;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// A change of the stored log. Changes are made in order.
#[derive(Debug)]
pub(crate) enum Change {
    /// Appends consecutive entries.
    Append(Vec<Entry>),
    /// Stores the vote.
    Vote(Vote),
    /// The cluster ID and the admission.
    Identity(Identity),
    /// Removes the entries after this one, or all entries if `None`.
    TruncateAfter(Option<LogId>),
    /// Entries up to this one are no longer needed.
    Purge(LogId),
}

/// The contents of a log store at startup.
#[derive(Debug, Default)]
pub(crate) struct Recovered {
    /// The vote.
    pub vote: Option<Vote>,
    /// The stored identity, or the default if there is none.
    pub identity: Identity,
    /// The last stored entry that is known to be committed.
    pub committed: Option<LogId>,
    /// When the commit index last advanced, if that is known.
    pub committed_at: Option<SystemTime>,
    /// Last purged entry.
    pub purged: Option<LogId>,
    /// Last entry, or the last purged one.
    pub last: Option<LogId>,
    /// The newest entries, in order, to prefill the cache.
    pub tail: Vec<Entry>,
    /// Sizes of all entries.
    pub sizes: Sizes,
}

/// Durable storage for the log. Only the writer thread uses it; other threads read through
/// [`LogSource`].
pub(crate) trait LogBackend: Send + 'static {
    /// Applies the changes and makes them durable. After an error it may be retried with the same
    /// changes.
    fn commit(&mut self, changes: &[Change], committed: Option<LogId>) -> io::Result<()>;

    /// Deletes a batch of purged entries. Returns whether more remain.
    fn purge_step(&mut self) -> io::Result<bool> {
        Ok(false)
    }

    /// Makes a vote durable without allocating disk space, or returns `false` if that is not
    /// possible. The next commit moves it to its regular location.
    fn save_vote_in_place(&mut self, _vote: &Vote) -> io::Result<bool> {
        Ok(false)
    }

    /// Reclaims the disk space of purged entries. `live_bytes` is the size of the remaining
    /// entries.
    fn shrink(&mut self, _live_bytes: u64) -> io::Result<()> {
        Ok(())
    }

    /// Returns the free disk space in bytes.
    fn free_bytes(&self) -> u64 {
        u64::MAX
    }

    /// Returns the maximum duration of a commit if this is a simulated disk, which never blocks.
    fn simulated_latency(&self) -> Option<Duration> {
        None
    }

    /// Returns a reader for other threads.
    fn source(&self) -> Arc<dyn LogSource>;

    /// Returns the storage path, for log and error messages.
    fn path(&self) -> PathBuf {
        PathBuf::new()
    }
}

/// Reads stored entries.
pub(crate) trait LogSource: Send + Sync + 'static {
    /// Reads the entries `from..to`, which must be stored.
    fn read(&self, from: u64, to: u64) -> io::Result<Vec<Entry>>;

    /// Stores the commit index so that it survives the process, without waiting for the disk.
    fn store_committed(&self, _committed: &LogId) {}
}

/// A log that lives as long as any of its clones.
#[derive(Clone, Default)]
pub(crate) struct MemoryLog {
    stored: Arc<Mutex<Stored>>,
    simulated_latency: Option<Duration>,
}

#[derive(Default)]
struct Stored {
    entries: BTreeMap<u64, Entry>,
    vote: Option<Vote>,
    identity: Identity,
    committed: Option<LogId>,
    purged: Option<LogId>,
}

impl MemoryLog {
    /// Returns an empty log whose commits take up to `latency` of simulated time.
    pub fn simulated(latency: Duration) -> MemoryLog {
        MemoryLog { stored: Arc::default(), simulated_latency: Some(latency) }
    }

    /// Returns what was committed to this log so far.
    pub fn recover(&self) -> Recovered {
        let stored = self.stored.lock();
        let mut sizes = Sizes::default();
        let mut commits = CommitFinder::default();
        commits.add_commit(stored.committed);
        stored.purged.into_iter().for_each(|purged| commits.add_entry(purged));
        for (index, entry) in &stored.entries {
            commits.add_entry(entry.log_id);
            sizes.push(*index, codec::disk_size(entry));
        }
        Recovered {
            vote: stored.vote,
            identity: stored.identity,
            committed: commits.last_committed(),
            committed_at: None,
            purged: stored.purged,
            last: stored.entries.values().next_back().map(|entry| entry.log_id).or(stored.purged),
            tail: stored.entries.values().cloned().collect(),
            sizes,
        }
    }
}

impl LogBackend for MemoryLog {
    fn commit(&mut self, changes: &[Change], committed: Option<LogId>) -> io::Result<()> {
        let mut stored = self.stored.lock();
        for change in changes {
            match change {
                Change::Append(new) => {
                    stored.entries.extend(new.iter().map(|entry| (entry.log_id.index, entry.clone())));
                }
                Change::Vote(vote) => stored.vote = Some(*vote),
                Change::Identity(identity) => stored.identity = *identity,
                Change::TruncateAfter(None) => stored.entries.clear(),
                Change::TruncateAfter(Some(last)) => drop(stored.entries.split_off(&(last.index + 1))),
                Change::Purge(upto) => {
                    stored.entries = stored.entries.split_off(&(upto.index + 1));
                    stored.purged = stored.purged.max(Some(*upto));
                }
            }
        }
        stored.committed = committed;
        Ok(())
    }

    fn simulated_latency(&self) -> Option<Duration> {
        self.simulated_latency
    }

    fn source(&self) -> Arc<dyn LogSource> {
        Arc::new(self.clone())
    }
}

impl LogSource for MemoryLog {
    fn read(&self, from: u64, to: u64) -> io::Result<Vec<Entry>> {
        Ok(self.stored.lock().entries.range(from..to).map(|(_, entry)| entry.clone()).collect())
    }
}
