//! The Raft log store for openraft: entries, vote and commit index. One thread writes to a
//! [`LogBackend`], and recent entries are read from an in-memory cache.

pub(crate) mod backend;
mod committed;
pub(crate) mod disk;
mod journal;
mod mark;
mod rebuild;
mod record;
mod reserve;
mod sizes;
pub(crate) mod sync;
pub(crate) mod writer;

#[cfg(test)]
mod power_loss;
#[cfg(test)]
mod tests;

use crate::codec;
use crate::engine::{Entry, LogId, TypeConfig, Vote};
use crate::identity::Identity;
use backend::{LogBackend, LogSource, Recovered};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::{OptionalSend, RaftLogReader};
use parking_lot::RwLock;
use sizes::Sizes;
use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use tokio::sync::{oneshot, watch};
use writer::{Op, Writer};

/// Maximum bytes of entries cached in memory for followers and the state machine.
pub(crate) const CACHE_BYTES: usize = 8 << 20;
/// Maximum number of cached entries.
const CACHE_ENTRIES: usize = 8192;

/// Bytes of new entries that trigger a snapshot check before the interval has passed.
pub(crate) const SNAPSHOT_CHECK_BYTES: u64 = 64 << 20;

/// The cache of recent entries, and the log's metadata.
#[derive(Default)]
struct Tail {
    entries: VecDeque<Entry>,
    bytes: usize,
    last: Option<LogId>,
    purged: Option<LogId>,
    vote: Option<Vote>,
    identity: Identity,
    /// Sizes of all entries, whether cached or not.
    sizes: Sizes,
    /// Bytes appended since the last snapshot check was triggered.
    bytes_since_check: u64,
}

impl Tail {
    /// Returns the index of the first cached entry, or of the next entry if the cache is empty.
    fn first(&self) -> u64 {
        self.entries.front().map_or_else(|| next_index(self.last), |entry| entry.log_id.index)
    }

    fn push(&mut self, entry: Entry) {
        self.bytes += codec::entry_size(&entry);
        self.sizes.push(entry.log_id.index, codec::disk_size(&entry));
        self.last = Some(entry.log_id);
        self.entries.push_back(entry);
    }

    fn pop_front(&mut self) {
        if let Some(entry) = self.entries.pop_front() {
            self.bytes -= codec::entry_size(&entry);
        }
    }

    /// Evicts the oldest entries that exceed the cache limits, but never one that is not yet
    /// durable.
    fn trim(&mut self, durable: u64) {
        while (self.bytes > CACHE_BYTES || self.entries.len() > CACHE_ENTRIES) && self.first() < durable {
            self.pop_front();
        }
    }
}

fn next_index(last: Option<LogId>) -> u64 {
    last.map_or(0, |last| last.index + 1)
}

struct Inner {
    tail: RwLock<Tail>,
    writer: Writer,
    source: Arc<dyn LogSource>,
}

/// This server's Raft log. Clones share the same log.
#[derive(Clone)]
pub(crate) struct LogStore(Arc<Inner>);

impl LogStore {
    /// Creates a log on an opened backend and starts its writer.
    pub fn new(backend: Box<dyn LogBackend>, recovered: Recovered) -> io::Result<LogStore> {
        let source = backend.source();
        let mut tail =
            Tail { last: recovered.purged, purged: recovered.purged, vote: recovered.vote, ..Tail::default() };
        for entry in recovered.tail {
            tail.push(entry);
        }
        (tail.last, tail.sizes, tail.identity) = (recovered.last, recovered.sizes, recovered.identity);
        let writer = Writer::start(backend, next_index(recovered.last), recovered.committed)?;
        writer.set_live_bytes(tail.sizes.total_bytes());
        Ok(LogStore(Arc::new(Inner { tail: RwLock::new(tail), writer, source })))
    }

    /// Watches the reason why the log is temporarily read-only, if it is.
    pub fn read_only_reason(&self) -> watch::Receiver<Option<String>> {
        self.0.writer.read_only_reason()
    }

    /// Returns whether the writer thread has died, which is permanent.
    pub fn is_broken(&self) -> bool {
        self.0.writer.is_broken()
    }

    /// Waits until a snapshot may be due, because many bytes were written or the disk is filling
    /// up.
    pub async fn snapshot_requested(&self) {
        self.0.writer.snapshot_requested().notified().await;
    }

    /// Returns the total size in bytes of the entries starting at `next`.
    pub fn bytes_from(&self, next: u64) -> u64 {
        self.0.tail.read().sizes.bytes_from(next)
    }

    /// Returns the lowest index such that the entries from it up to `end` (exclusive) fit in
    /// `bytes`.
    pub fn first_index_within(&self, end: u64, bytes: u64) -> u64 {
        self.0.tail.read().sizes.first_index_within(end, bytes)
    }

    /// Returns the first index that has not been purged.
    pub fn first_index(&self) -> u64 {
        next_index(self.0.tail.read().purged)
    }

    /// Returns the ID of the last entry.
    pub fn last(&self) -> Option<LogId> {
        self.0.tail.read().last
    }

    /// Returns the stored identity.
    pub fn identity(&self) -> Identity {
        self.0.tail.read().identity
    }

    /// Stores the identity and returns when it is durable.
    pub async fn save_identity(&self, identity: Identity) -> io::Result<()> {
        let (flushed, done) = TypeConfig::oneshot();
        self.0.writer.push(Op::Identity(identity, IOFlushed::signal(flushed)));
        done.await.map_err(|_| io::Error::other("the raft log is closed"))??;
        self.0.tail.write().identity = identity;
        Ok(())
    }

    /// Returns when everything queued so far is durable.
    pub async fn synced(&mut self) -> io::Result<()> {
        let (sender, done) = TypeConfig::oneshot();
        self.0.writer.push(Op::Append(Vec::new(), IOFlushed::signal(sender)));
        done.await.map_err(|_| io::Error::other("the raft log is closed"))?
    }

    /// Writes what is queued and closes the store.
    pub fn close(&self) {
        self.0.writer.close();
    }

    fn read(&self, from: u64, to: u64) -> io::Result<Vec<Entry>> {
        let mut newer = Vec::new();
        let (from, disk_to) = {
            let tail = self.0.tail.read();
            let to = to.min(next_index(tail.last));
            let from = from.max(next_index(tail.purged));
            let first = tail.first();
            if to > first.max(from) {
                let (begin, end) = ((first.max(from) - first) as usize, (to - first) as usize);
                newer.extend(tail.entries.range(begin..end).cloned());
            }
            (from, to.min(first))
        };
        if from >= disk_to {
            return Ok(newer);
        }
        let mut entries = self.0.source.read(from, disk_to)?;
        entries.append(&mut newer);
        Ok(entries)
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let from = match range.start_bound() {
            Bound::Included(from) => *from,
            Bound::Excluded(before) => before + 1,
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(last) => last + 1,
            Bound::Excluded(to) => *to,
            Bound::Unbounded => u64::MAX,
        };
        self.read(from, to)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.0.tail.read().vote)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let tail = self.0.tail.read();
        Ok(LogState { last_purged_log_id: tail.purged, last_log_id: tail.last })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let (sender, done) = oneshot::channel();
        self.0.writer.push(Op::Vote(*vote, sender));
        done.await.map_err(|_| io::Error::other("the raft log is closed"))??;
        self.0.tail.write().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        // openraft applies the entries after this returns, so a restart never serves an older state
        // than was already visible.
        if let Some(id) = committed.filter(|_| committed > self.0.writer.committed()) {
            self.0.source.store_committed(&id);
        }
        self.0.writer.set_committed(committed);
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let last = self.0.tail.read().last;
        Ok(self.0.writer.committed().min(last))
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        {
            let mut tail = self.0.tail.write();
            for entry in &entries {
                tail.push(entry.clone());
                tail.bytes_since_check += codec::disk_size(entry);
            }
            tail.trim(self.0.writer.durable());
            self.0.writer.set_live_bytes(tail.sizes.total_bytes());
            if tail.bytes_since_check >= SNAPSHOT_CHECK_BYTES {
                tail.bytes_since_check = 0;
                self.0.writer.snapshot_requested().notify_one();
            }
        }
        self.0.writer.push(Op::Append(entries, flushed));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let mut tail = self.0.tail.write();
        while tail.entries.back().is_some_and(|entry| entry.log_id.index >= next_index(last)) {
            let entry = tail.entries.pop_back().expect("just seen");
            tail.bytes -= codec::entry_size(&entry);
        }
        tail.sizes.truncate(next_index(last));
        tail.last = last;
        drop(tail);
        self.0.writer.push(Op::Truncate(last));
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let mut tail = self.0.tail.write();
        while tail.entries.front().is_some_and(|entry| entry.log_id.index <= upto.index) {
            tail.pop_front();
        }
        tail.sizes.purge(upto.index);
        self.0.writer.set_live_bytes(tail.sizes.total_bytes());
        tail.purged = tail.purged.max(Some(upto));
        tail.last = tail.last.max(Some(upto));
        drop(tail);
        self.0.writer.push(Op::Purge(upto));
        Ok(())
    }
}
