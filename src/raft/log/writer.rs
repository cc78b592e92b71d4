//! The log writer thread: it drains its queue, writes everything, syncs once, and only then
//! acknowledges the writes.
//!
//! Proposals that arrive during a sync share the next one (group commit). When the disk is full,
//! the thread keeps its batch and retries; meanwhile [`Writer::read_only_reason`] is set and
//! proposals are rejected. Votes and purges are still processed, because openraft blocks on votes
//! and purges are what frees space.

use super::backend::{Change, LogBackend};
use crate::engine::{Entry, LogId, TypeConfig, Vote};
use crate::identity::Identity;
use openraft::storage::IOFlushed;
use parking_lot::{Condvar, Mutex};
use rand::RngExt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::{Notify, oneshot, watch};

/// Interval between retries while the disk is full.
const FULL_RETRY: Duration = Duration::from_millis(500);
/// No entries are written below this many free bytes, because sled does not survive a failed write
/// and reclaiming space needs some.
pub(super) const MIN_WRITABLE_BYTES: u64 = 8 << 20;
/// Below this many free bytes, a snapshot is requested to reclaim space before writes have to be
/// rejected.
pub(crate) const LOW_SPACE_BYTES: u64 = 4 * MIN_WRITABLE_BYTES;

/// A queued write.
pub(crate) enum Op {
    /// Entries, and the callback for when they are durable.
    Append(Vec<Entry>, IOFlushed<TypeConfig>),
    /// A vote, and the channel for its result.
    Vote(Vote, oneshot::Sender<io::Result<()>>),
    /// An identity, and the callback for when it is durable.
    Identity(Identity, IOFlushed<TypeConfig>),
    /// Removes the entries after this one.
    Truncate(Option<LogId>),
    /// Removes the entries up to and including this one.
    Purge(LogId),
}

#[derive(Default)]
struct Queue {
    ops: Vec<Op>,
    closed: bool,
    /// Index after the last durable entry.
    durable: u64,
    /// Number of truncations so far. A batch taken before a truncation must not advance `durable`.
    truncations: u64,
}

struct Shared {
    queue: Mutex<Queue>,
    wake: Condvar,
    /// Replaces `wake` for a simulated disk.
    wake_task: Notify,
    committed: Mutex<Option<LogId>>,
    read_only_reason: watch::Sender<Option<String>>,
    snapshot_requested: Notify,
    /// Total size in bytes of the entries that have not been purged.
    live_bytes: AtomicU64,
}

impl Shared {
    fn wake_writer(&self) {
        self.wake.notify_one();
        self.wake_task.notify_one();
    }
}

/// A handle to the writer thread. Dropping it writes the queued operations and stops the thread.
pub(crate) struct Writer {
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Writer {
    /// Starts the thread. `durable` is the index after the last entry on disk.
    pub fn start(backend: Box<dyn LogBackend>, durable: u64, committed: Option<LogId>) -> io::Result<Writer> {
        let shared = Arc::new(Shared {
            queue: Mutex::new(Queue { durable, ..Queue::default() }),
            wake: Condvar::new(),
            wake_task: Notify::new(),
            committed: Mutex::new(committed),
            read_only_reason: watch::Sender::new(None),
            snapshot_requested: Notify::new(),
            live_bytes: AtomicU64::new(0),
        });
        if let Some(latency) = backend.simulated_latency() {
            tokio::spawn(run_simulated(backend, shared.clone(), latency));
            return Ok(Writer { shared, thread: Mutex::new(None) });
        }
        #[allow(clippy::disallowed_methods, reason = "a simulated disk has returned above")]
        let thread = std::thread::Builder::new().name("raft-log".into()).spawn({
            let shared = shared.clone();
            move || run(backend, &shared)
        })?;
        Ok(Writer { shared, thread: Mutex::new(Some(thread)) })
    }

    /// Queues a write without blocking. After [`Writer::close`] the write is dropped, which closes
    /// its callback.
    pub fn push(&self, op: Op) {
        let mut queue = self.shared.queue.lock();
        if queue.closed {
            return;
        }
        if let Op::Truncate(last) = &op {
            queue.truncations += 1;
            queue.durable = queue.durable.min(last.map_or(0, |last| last.index + 1));
        }
        queue.ops.push(op);
        drop(queue);
        self.shared.wake_writer();
    }

    /// Returns the index after the last durable entry.
    pub fn durable(&self) -> u64 {
        self.shared.queue.lock().durable
    }

    /// Sets the commit index, which is stored with the next record.
    pub fn set_committed(&self, committed: Option<LogId>) {
        *self.shared.committed.lock() = committed;
    }

    /// Returns the commit index.
    pub fn committed(&self) -> Option<LogId> {
        *self.shared.committed.lock()
    }

    /// Watches the reason why the log is read-only, if it is.
    pub fn read_only_reason(&self) -> watch::Receiver<Option<String>> {
        self.shared.read_only_reason.subscribe()
    }

    /// Returns the signal that requests a snapshot, for example when disk space is low.
    pub fn snapshot_requested(&self) -> &Notify {
        &self.shared.snapshot_requested
    }

    /// Sets the total size of the entries that have not been purged.
    pub fn set_live_bytes(&self, bytes: u64) {
        self.shared.live_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Returns whether the thread has exited without being closed.
    pub fn is_broken(&self) -> bool {
        self.thread.lock().as_ref().is_some_and(JoinHandle::is_finished)
    }

    /// Writes what is queued and waits for the end of the thread.
    pub fn close(&self) {
        self.shared.queue.lock().closed = true;
        self.shared.wake_writer();
        if let Some(thread) = self.thread.lock().take() {
            // The panic hook has already reported any panic.
            let _ = thread.join();
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.close();
    }
}

/// A caller that waits for a batch to become durable.
enum Waiter {
    Append(IOFlushed<TypeConfig>),
    Vote(Vote, oneshot::Sender<io::Result<()>>),
}

impl Waiter {
    fn complete(self, result: io::Result<()>) {
        match self {
            Waiter::Append(flushed) => flushed.io_completed(result),
            // If the caller is gone, nothing acts on the vote.
            Waiter::Vote(_, sender) => drop(sender.send(result)),
        }
    }
}

/// The changes in one group commit.
#[derive(Default)]
struct Batch {
    changes: Vec<Change>,
    waiting: Vec<Waiter>,
    purges: bool,
    /// Index after the last entry, if the batch changes it.
    durable: Option<u64>,
}

impl Batch {
    fn new(ops: Vec<Op>) -> Batch {
        let mut batch = Batch::default();
        for op in ops {
            match op {
                Op::Append(entries, flushed) => {
                    batch.durable = entries.last().map(|entry| entry.log_id.index + 1).or(batch.durable);
                    batch.changes.push(Change::Append(entries));
                    batch.waiting.push(Waiter::Append(flushed));
                }
                Op::Vote(vote, sender) => {
                    batch.changes.push(Change::Vote(vote));
                    batch.waiting.push(Waiter::Vote(vote, sender));
                }
                Op::Identity(identity, flushed) => {
                    batch.changes.push(Change::Identity(identity));
                    batch.waiting.push(Waiter::Append(flushed));
                }
                Op::Truncate(last) => {
                    batch.changes.push(Change::TruncateAfter(last));
                    batch.durable = Some(last.map_or(0, |last| last.index + 1));
                }
                Op::Purge(upto) => {
                    batch.changes.push(Change::Purge(upto));
                    batch.purges = true;
                }
            }
        }
        batch
    }

    /// Returns whether the batch only contains purges, which need little disk space.
    fn is_purge_only(&self) -> bool {
        self.changes.iter().all(|change| matches!(change, Change::Purge(_)))
    }

    /// Stores the batch's votes without using new space and acknowledges them, because openraft
    /// blocks until they are durable.
    fn save_votes_in_place(&mut self, backend: &mut dyn LogBackend) -> io::Result<()> {
        let mut waiting = Vec::with_capacity(self.waiting.len());
        for waiter in self.waiting.drain(..) {
            match waiter {
                Waiter::Vote(vote, sender) if backend.save_vote_in_place(&vote)? => drop(sender.send(Ok(()))),
                other => waiting.push(other),
            }
        }
        self.waiting = waiting;
        let votes = self.waiting.iter().filter(|waiter| matches!(waiter, Waiter::Vote(..))).count();
        if votes == 0 {
            self.changes.retain(|change| !matches!(change, Change::Vote(_)));
        }
        Ok(())
    }
}

fn run(mut backend: Box<dyn LogBackend>, shared: &Shared) {
    let mut purging = false;
    loop {
        let (ops, truncations, closed) = take_ops(shared, purging);
        if !ops.is_empty() {
            purging |= write(&mut *backend, shared, Batch::new(ops), truncations);
        }
        if closed {
            return;
        }
        if purging {
            purging = backend.purge_step().unwrap_or_else(|error| {
                tracing::warn!(target: "agent.server.raft", %error, "failed to purge the raft log");
                false
            });
        }
    }
}

/// Writes a simulated disk from a task. A crash during the first delay loses the batch, and one
/// during the second leaves it durable but unacknowledged.
async fn run_simulated(mut backend: Box<dyn LogBackend>, shared: Arc<Shared>, latency: Duration) {
    let delay = || tokio::time::sleep(tribune_env::rng().random_range(Duration::ZERO..=latency / 2));
    loop {
        shared.wake_task.notified().await;
        let (ops, truncations, closed) = take_ops(&shared, true);
        let mut batch = Batch::new(ops);
        delay().await;
        let result = persist(&mut *backend, &shared, &mut batch);
        delay().await;
        acknowledge(&shared, &mut batch, &result, truncations);
        if closed {
            return;
        }
    }
}

/// Takes the queued operations. Blocks until there are any, unless `purging` indicates other
/// pending work.
fn take_ops(shared: &Shared, purging: bool) -> (Vec<Op>, u64, bool) {
    let mut queue = shared.queue.lock();
    while queue.ops.is_empty() && !queue.closed && !purging {
        shared.wake.wait(&mut queue);
    }
    (std::mem::take(&mut queue.ops), queue.truncations, queue.closed)
}

/// Writes and acknowledges one batch. Returns whether it purged entries.
fn write(backend: &mut dyn LogBackend, shared: &Shared, mut batch: Batch, truncations: u64) -> bool {
    let result = persist(backend, shared, &mut batch);
    acknowledge(shared, &mut batch, &result, truncations);
    if batch.purges && backend.free_bytes() < LOW_SPACE_BYTES {
        shrink(backend, shared);
    }
    batch.purges
}

/// Reports the result of a batch to the callers that wait for it.
fn acknowledge(shared: &Shared, batch: &mut Batch, result: &io::Result<()>, truncations: u64) {
    if let (Ok(()), Some(durable)) = (result, batch.durable) {
        let mut queue = shared.queue.lock();
        if queue.truncations == truncations {
            queue.durable = durable;
        }
    }
    for waiter in batch.waiting.drain(..) {
        waiter.complete(match result {
            Ok(()) => Ok(()),
            Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
        });
    }
}

fn shrink(backend: &mut dyn LogBackend, shared: &Shared) {
    if let Err(error) = backend.shrink(shared.live_bytes.load(Ordering::Relaxed)) {
        tracing::warn!(target: "agent.server.raft", %error, "failed to reclaim disk space from the raft log");
    }
}

pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge)
}

/// Commits a batch. If the disk is full, waits for space until the server stops.
fn persist(backend: &mut dyn LogBackend, shared: &Shared, batch: &mut Batch) -> io::Result<()> {
    loop {
        let committed = *shared.committed.lock();
        let free = backend.free_bytes();
        if free < LOW_SPACE_BYTES {
            shared.snapshot_requested.notify_one();
        }
        let error = if free >= MIN_WRITABLE_BYTES || batch.is_purge_only() {
            match backend.commit(&batch.changes, committed) {
                Ok(()) => {
                    if free >= MIN_WRITABLE_BYTES && shared.read_only_reason.borrow().is_some() {
                        tracing::info!(
                            target: "agent.server.raft",
                            path = %backend.path().display(),
                            "the raft log can be written again",
                        );
                        shared.read_only_reason.send_replace(None);
                    }
                    return Ok(());
                }
                Err(error) if is_full(&error) => error,
                Err(error) => return Err(give_up(backend, shared, error)),
            }
        } else {
            io::Error::from(io::ErrorKind::StorageFull)
        };
        batch.save_votes_in_place(backend).map_err(|error| give_up(backend, shared, error))?;
        if batch.changes.is_empty() {
            return Ok(());
        }
        if shared.read_only_reason.borrow().is_none() {
            let message = format!(
                "raft log {}: {error}; this server is read-only until there is space again",
                backend.path().display()
            );
            tracing::error!(target: "agent.server.raft", "{message}");
            shared.read_only_reason.send_replace(Some(message));
        }
        shared.snapshot_requested.notify_one();
        if !serve_waiting(backend, shared, batch)? {
            return Err(error);
        }
    }
}

/// Logs a fatal write error and makes the log permanently read-only.
fn give_up(backend: &dyn LogBackend, shared: &Shared, error: io::Error) -> io::Error {
    let message = format!("raft log {}: {error}", backend.path().display());
    tracing::error!(target: "agent.server.raft", "failed to write the raft log, stopping Raft on this server: {message}");
    shared.read_only_reason.send_replace(Some(message));
    error
}

/// Processes newly queued votes and purges while a batch waits for disk space. Returns `false` if
/// the server is stopping.
fn serve_waiting(backend: &mut dyn LogBackend, shared: &Shared, batch: &Batch) -> io::Result<bool> {
    let mut queue = shared.queue.lock();
    if !queue.closed {
        shared.wake.wait_for(&mut queue, FULL_RETRY);
    }
    if queue.closed {
        return Ok(false);
    }
    // A purge may overtake appends, but not a truncation.
    let truncates = batch.changes.iter().any(|change| matches!(change, Change::TruncateAfter(_)))
        || queue.ops.iter().any(|op| matches!(op, Op::Truncate(_)));
    let overtakes = |op: &mut Op| matches!(op, Op::Vote(..)) || (!truncates && matches!(op, Op::Purge(_)));
    let early: Vec<Op> = queue.ops.extract_if(.., overtakes).collect();
    drop(queue);
    let mut early = Batch::new(early);
    early.save_votes_in_place(backend).map_err(|error| give_up(backend, shared, error))?;
    if early.purges && early.is_purge_only() {
        let committed = *shared.committed.lock();
        if let Err(error) = backend.commit(&early.changes, committed) {
            tracing::warn!(target: "agent.server.raft", %error, "failed to purge the raft log");
        }
    }
    shrink(backend, shared);
    // Requeue the votes that the backend could not store without new space.
    let mut queue = shared.queue.lock();
    let late = early.waiting.into_iter().filter_map(|waiter| match waiter {
        Waiter::Vote(vote, sender) => Some(Op::Vote(vote, sender)),
        Waiter::Append(_) => None,
    });
    queue.ops.splice(0..0, late.collect::<Vec<_>>());
    Ok(true)
}
