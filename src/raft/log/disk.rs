//! The on-disk Raft log: a sled database under `raft/log`, with a write-ahead [`Journal`] in front.
//! The `journal` module explains why sled alone is not enough.
//!
//! New entries are written only to the journal. A checkpoint moves them to the database in a few
//! large records, on a background thread when the journal is nearly full, and before any other
//! kind of change.
//!
//! The sled settings work around its durability gaps. In sled 0.34, `flush` waits for its writes
//! but neither flushes the disk's cache nor writes file metadata, so every database commit ends
//! with an `fdatasync` on a second descriptor of the same file. Values larger than a quarter of a
//! segment would go to blob files that are never synced, so records are split such that a whole
//! leaf stays below that size. The periodic flusher is disabled because no write depends on it.

#![allow(clippy::disallowed_methods, reason = "the store on disk is not simulated")]

use super::backend::{Change, LogBackend, LogSource, Recovered};
use super::committed::{CommitFile, CommitFinder};
use super::journal::Journal;
use super::mark::Mark;
use super::rebuild;
use super::record::{self, Record, RecordError};
use super::reserve::Reserve;
use super::sync;
use super::writer::is_full;
use crate::RaftError;
use crate::codec::{self, Reader};
use crate::engine::{Entry, LogId, Vote};
use bytes::{Bytes, BytesMut};
use parking_lot::RwLock;
use std::cell::Cell;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use tribune_telemetry::metrics::Sample;

/// Time to make a batch of changes durable.
static WRITE: Sample = Sample::new("raft.log.write");

/// sled's segment size. A leaf holds up to 17 records before it splits, and must fit in a quarter
/// of a segment.
const SEGMENT: usize = 1 << 20;
const _: () = assert!(17 * (record::BODY_MAX + 128) < SEGMENT / 4 - 64);
/// Size of sled's page cache in bytes.
const CACHE: u64 = 8 << 20;
/// Appends larger than this bypass the journal, because writing them twice would gain little.
const MAX_JOURNALED_BYTES: usize = 128 << 10;
/// Maximum number of records removed per purge step, so that commits are not delayed for long.
const PURGE_ROUND: usize = 64;
/// Bytes of records after which the database is synced, even in the middle of a change.
///
/// sled assumes that its writes are durable. Its recovery checks only the last two segments for
/// holes, and it reuses the segments of pages that it has moved. So less than one segment may be
/// unsynced, and sled writes each byte about four times.
const MAX_UNSYNCED_BYTES: usize = SEGMENT / 5;
/// If at least this many bytes are free, the result is cached for [`FREE_SPACE_CACHE_TTL`] instead
/// of being checked before each write.
const AMPLE_FREE_BYTES: u64 = 4 << 30;
const FREE_SPACE_CACHE_TTL: Duration = Duration::from_millis(100);

pub(super) const VOTE: &[u8] = b"m/vote";
pub(super) const IDENTITY: &[u8] = b"m/identity";
pub(super) const PURGED: &[u8] = b"m/purged";

/// State shared with readers. The database handle is replaced when it is reopened.
pub(super) struct Shared {
    pub(super) dir: PathBuf,
    pub(super) db: RwLock<Option<sled::Db>>,
    /// The entries that are in the journal but not yet in the database.
    journal_tail: RwLock<JournalTail>,
    committed: CommitFile,
}

#[derive(Clone, Default)]
struct JournalTail {
    entries: Vec<Entry>,
    /// The commit index when the last entry was written.
    committed: Option<LogId>,
}

/// The log on disk.
pub(crate) struct DiskLog {
    pub(super) shared: Arc<Shared>,
    /// Second descriptor of sled's file, for `fdatasync`.
    pub(super) file: File,
    pub(super) mark: Mark,
    /// `None` if there was no disk space to create it.
    pub(super) journal: Option<Journal>,
    /// The background checkpoint, which returns how many journal entries it wrote to the database.
    pub(super) checkpointer: Option<JoinHandle<io::Result<usize>>>,
    pub(super) reserve: Reserve,
    /// Records below this index are purged but not yet deleted.
    pub(super) purge_below: u64,
    /// An earlier commit failed; the database must be opened again.
    pub(super) failed: bool,
    /// When [`AMPLE_FREE_BYTES`] were last found free.
    ample_space_at: Cell<Option<Instant>>,
}

pub(super) fn sled_error(error: sled::Error) -> io::Error {
    match error {
        sled::Error::Io(error) => error,
        other => io::Error::other(other.to_string()),
    }
}

/// How long to retry if the database is locked. A freshly forked child holds a copy of every
/// descriptor until it calls `exec`, so a lock can briefly outlive its owner.
const LOCK_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) fn open_db(dir: &Path) -> Result<sled::Db, RaftError> {
    let start = Instant::now();
    loop {
        match try_open_db(dir) {
            Err(RaftError::InUse(_)) if start.elapsed() < LOCK_TIMEOUT => {
                thread::sleep(Duration::from_millis(5));
            }
            Err(RaftError::Corrupt { .. }) if remove_unfinished(dir) || remove_torn_settings(dir) => {}
            outcome => return outcome,
        }
    }
}

/// Removes sled's temporary files left by a crash, which it would report as corruption. Returns
/// whether there were any.
fn remove_unfinished(dir: &Path) -> bool {
    let files = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let unfinished = files.filter(|path| path.extension().is_some_and(|end| end == "generating"));
    unfinished.map(fs::remove_file).filter(Result::is_ok).count() > 0
}

/// Removes sled's settings file if its checksum is wrong, and returns whether it did. sled never
/// syncs that file, and recreates it from our constants when it is missing.
fn remove_torn_settings(dir: &Path) -> bool {
    let path = dir.join("conf");
    let Ok(bytes) = fs::read(&path) else { return false };
    let intact = bytes.split_last_chunk().is_some_and(|(content, crc)| crc32fast::hash(content).to_le_bytes() == *crc);
    !intact && fs::remove_file(path).is_ok()
}

/// Creates an empty database unless `dir` has one. sled cannot open a file whose first write was
/// torn, so the file is renamed into place only once it is durable.
fn create_db(dir: &Path) -> io::Result<()> {
    // Without the lock, a second process could replace the database of the first.
    let lock = File::open(dir)?;
    lock.lock()?;
    let staging = dir.join("staging");
    rebuild::remove(&staging)?;
    if !dir.join("db").try_exists()? {
        drop(open_db(&staging)?);
        sync::path(&staging.join("db"))?;
        fs::rename(staging.join("db"), dir.join("db"))?;
        rebuild::remove(&staging)?;
    }
    lock.unlock()
}

fn try_open_db(dir: &Path) -> Result<sled::Db, RaftError> {
    let config = sled::Config::new()
        .path(dir)
        .segment_size(SEGMENT)
        .cache_capacity(CACHE)
        .flush_every_ms(None)
        .use_compression(false)
        .mode(sled::Mode::HighThroughput);
    // A new database is flushed so that `create_db` can make it durable.
    let open = || config.open().and_then(|db| if db.was_recovered() { Ok(db) } else { db.flush().map(|_| db) });
    // sled asserts on what it reads, but a corrupt file must produce an error instead of a panic.
    let opened = std::panic::catch_unwind(std::panic::AssertUnwindSafe(open));
    match opened {
        Ok(Ok(db)) => restrict_to_owner(dir).map(|()| db).map_err(|error| RaftError::access(dir, error)),
        Ok(Err(sled::Error::Io(error))) if error.to_string().contains("could not acquire lock") => {
            Err(RaftError::InUse(dir.to_owned()))
        }
        Ok(Err(sled::Error::Io(error))) => Err(RaftError::access(dir, error)),
        Ok(Err(error)) => Err(RaftError::corrupt(&dir.join("db"), error.to_string())),
        Err(_) => Err(RaftError::corrupt(&dir.join("db"), "the log database cannot be read")),
    }
}

/// Removes group and other permissions from sled's files, which it creates according to the umask.
fn restrict_to_owner(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let mode = fs::metadata(&path)?.permissions().mode();
        if mode & 0o077 != 0 {
            fs::set_permissions(&path, fs::Permissions::from_mode(mode & 0o700))?;
        }
    }
    Ok(())
}

/// Creates `dir` and its parents with mode 0700, and makes their directory entries durable.
pub(crate) fn create_dir(dir: &Path) -> Result<(), RaftError> {
    if dir.is_dir() {
        // A process that was killed may have left the directory, or a rename in it, unsynced.
        sync::path(dir).map_err(|error| RaftError::access(dir, error))?;
        return rebuild::sync_parent(dir).map_err(|error| RaftError::access(dir, error));
    }
    let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
    created.map_err(|error| RaftError::access(dir, error))?;
    for parent in dir.ancestors().skip(1).take(3).filter(|parent| !parent.as_os_str().is_empty()) {
        sync::path(parent).map_err(|error| RaftError::access(parent, error))?;
    }
    Ok(())
}

impl DiskLog {
    /// Opens or creates the log in `dir` and verifies every record. Also returns the newest
    /// entries, up to `cache` bytes.
    pub fn open(dir: &Path, cache: usize) -> Result<(DiskLog, Recovered), RaftError> {
        rebuild::recover(dir).map_err(|error| RaftError::access(dir, error))?;
        create_dir(dir)?;
        create_db(dir).map_err(|error| RaftError::access(dir, error))?;
        let reserve = Reserve::in_dir(dir);
        let newest_path = newest_file(dir);
        let db = match open_db(dir) {
            // sled writes a little when it opens, which fails if the disk is completely full.
            Err(_)
                if free_space(dir).is_some_and(|free| free < super::writer::MIN_WRITABLE_BYTES)
                    && reserve.release() =>
            {
                open_db(dir)?
            }
            opened => opened?,
        };
        reserve.allocate();
        let path = dir.join("db");
        let file = File::options().write(true).open(&path).map_err(|error| RaftError::access(&path, error))?;
        sync::all(&file).map_err(|error| RaftError::access(&path, error))?;
        let mut mark = Mark::open(&dir.join("end"))?;
        if mark.was_blank && db.contains_key(VOTE).map_err(|error| RaftError::corrupt(&path, error.to_string()))? {
            let reason = "it is missing or empty, and without it the loss of acknowledged writes cannot be detected";
            return Err(RaftError::corrupt(&dir.join("end"), reason));
        }
        let journal = open_journal(dir, &db).map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => RaftError::corrupt(&dir.join("journal"), error.to_string()),
            _ => RaftError::access(&dir.join("journal"), error),
        })?;
        let committed = CommitFile::open(dir);
        sync::path(dir).map_err(|error| RaftError::access(dir, error))?;
        let recovered = recover(&db, [&path, &newest_path], cache, &mark, &committed)?;
        mark.lower(recovered.last).map_err(|error| RaftError::access(&dir.join("end"), error))?;
        let purge_below = recovered.purged.map_or(0, |purged| purged.index + 1);
        let db = RwLock::new(Some(db));
        let shared = Arc::new(Shared { dir: dir.to_owned(), db, journal_tail: RwLock::default(), committed });
        let mut log = DiskLog {
            shared,
            file,
            mark,
            journal,
            checkpointer: None,
            reserve,
            purge_below,
            failed: false,
            ample_space_at: Cell::new(None),
        };
        // Empty the journal, so that new writes are not appended after one that a crash left
        // incomplete.
        if let Err(error) = log.checkpoint() {
            log.log_checkpoint_failure(&error);
        }
        Ok((log, recovered))
    }

    /// Reopens the database, because sled stays unusable after a failed write. Written data is
    /// preserved.
    fn reopen(&mut self) -> io::Result<()> {
        // The result does not matter, because the journal still has all entries.
        let _ = self.join_checkpoint();
        let mut db = self.shared.db.write();
        drop(db.take());
        rebuild::recover(&self.shared.dir)?;
        let opened = open_db(&self.shared.dir)?;
        self.journal = open_journal(&self.shared.dir, &opened)?;
        // A rebuild that failed halfway may have left its renames, or the new journal, unsynced.
        create_dir(&self.shared.dir)?;
        self.shared.journal_tail.write().entries.clear();
        *db = Some(opened);
        self.file = File::options().write(true).open(self.shared.dir.join("db"))?;
        // After a rebuild that failed halfway, the old descriptor belongs to a removed file.
        self.mark = Mark::open(&self.shared.dir.join("end"))?;
        self.failed = false;
        Ok(())
    }

    /// Starts or finishes a background checkpoint before the journal is full, so that no write
    /// waits for thousands of earlier ones.
    fn poll_checkpoint(&mut self) -> io::Result<()> {
        match &self.checkpointer {
            Some(checkpointer) if checkpointer.is_finished() => self.checkpoint()?,
            // If the thread cannot be started, the checkpoint runs synchronously when the journal
            // is full.
            None if self.journal.as_ref().is_some_and(Journal::is_nearly_full) => {
                self.checkpointer = self.start_checkpoint().ok()
            }
            _ => {}
        }
        Ok(())
    }

    fn start_checkpoint(&self) -> io::Result<JoinHandle<io::Result<usize>>> {
        let (db, file, journal_tail) =
            (self.shared.db()?, self.file.try_clone()?, self.shared.journal_tail.read().clone());
        thread::Builder::new().name("raft-settle".into()).spawn(move || {
            let mut writes = DbWrites::new(&db, &file);
            writes.append(&journal_tail.entries, journal_tail.committed)?;
            writes.sync().map(|()| journal_tail.entries.len())
        })
    }

    /// Waits for the background checkpoint and returns how many journal entries it wrote.
    fn join_checkpoint(&mut self) -> io::Result<usize> {
        let Some(checkpointer) = self.checkpointer.take() else { return Ok(0) };
        checkpointer.join().unwrap_or_else(|_| Err(io::Error::other("the log database checkpoint panicked")))
    }

    /// Writes the journal's entries to the database, syncs it and clears the journal.
    pub(super) fn checkpoint(&mut self) -> io::Result<()> {
        if self.journal.as_ref().is_none_or(Journal::is_empty) {
            return Ok(());
        }
        let (moved, db) = (self.join_checkpoint()?, self.shared.db()?);
        let mut writes = DbWrites::new(&db, &self.file);
        {
            let journal_tail = self.shared.journal_tail.read();
            writes.append(&journal_tail.entries[moved..], journal_tail.committed)?;
        }
        writes.sync()?;
        self.shared.journal_tail.write().entries.clear();
        self.journal.as_mut().map_or(Ok(()), Journal::clear)
    }

    /// Logs a failed checkpoint. No data is lost, because the next start replays the journal.
    fn log_checkpoint_failure(&self, error: &io::Error) {
        tracing::debug!(target: "agent.server.raft", %error, "failed to checkpoint the raft log journal");
    }

    /// Appends new entries durably to the journal. Returns `false` if the changes must go directly
    /// to the database, after a checkpoint.
    fn try_journal(&mut self, changes: &[Change], committed: Option<LogId>) -> io::Result<bool> {
        let mut new: Vec<Entry> = Vec::new();
        for change in changes {
            let Change::Append(entries) = change else { return Ok(false) };
            new.extend_from_slice(entries);
        }
        if self.mark.vote_only_here || new.iter().map(codec::entry_size).sum::<usize>() > MAX_JOURNALED_BYTES {
            return Ok(false);
        }
        self.poll_checkpoint()?;
        let records = record::pack(&new, committed);
        let add = |log: &mut DiskLog| log.journal.as_mut().map_or(Ok(false), |journal| journal.add(&records));
        if !add(self)? {
            self.checkpoint()?;
            if !add(self)? {
                return Ok(false);
            }
        }
        let last = new.last().map(|entry| entry.log_id).or(self.mark.last);
        let mut journal_tail = self.shared.journal_tail.write();
        journal_tail.entries.append(&mut new);
        journal_tail.committed = committed;
        drop(journal_tail);
        self.mark.write(last, self.mark.vote)?;
        Ok(true)
    }

    fn write(&mut self, changes: &[Change], committed: Option<LogId>) -> io::Result<()> {
        if self.try_journal(changes, committed)? {
            return Ok(());
        }
        self.checkpoint()?;
        let db = self.shared.db()?;
        let (mut last, mut vote) = (self.mark.last, self.mark.vote);
        let mut writes = DbWrites::new(&db, &self.file);
        if let Some(mark_vote) = vote.filter(|_| self.mark.vote_only_here) {
            // The vote in the mark overrides the database, so it must be moved to the database
            // before a newer one is written.
            db.insert(VOTE, codec::encode_vote(&mark_vote)).map_err(sled_error)?;
            writes.sync()?;
            self.mark.write(last, vote)?;
        }
        let mut run: Vec<Entry> = Vec::new();
        let insert_run =
            |writes: &mut DbWrites<'_>, run: &mut Vec<Entry>| writes.append(run, committed).map(|()| run.clear());
        for change in changes {
            match change {
                Change::Append(entries) => {
                    run.extend_from_slice(entries);
                    last = entries.last().map(|entry| entry.log_id).or(last);
                }
                Change::Vote(new) => {
                    insert_run(&mut writes, &mut run)?;
                    db.insert(VOTE, codec::encode_vote(new)).map_err(sled_error)?;
                    vote = Some(*new);
                }
                Change::Identity(identity) => {
                    insert_run(&mut writes, &mut run)?;
                    db.insert(IDENTITY, codec::encode_identity(identity)).map_err(sled_error)?;
                }
                Change::TruncateAfter(new) => {
                    insert_run(&mut writes, &mut run)?;
                    last = *new;
                    if self.mark.last > last {
                        self.mark.lower(last)?;
                    }
                    truncate(&mut writes, &self.shared.dir, last.map(|last| last.index), committed)?;
                }
                Change::Purge(upto) => {
                    insert_run(&mut writes, &mut run)?;
                    let mut value = vec![1];
                    codec::put_log_id(&mut value, upto);
                    db.insert(PURGED, value).map_err(sled_error)?;
                    last = last.max(Some(*upto));
                    self.purge_below = self.purge_below.max(upto.index + 1);
                }
            }
        }
        insert_run(&mut writes, &mut run)?;
        writes.sync()?;
        self.mark.write(last, vote)
    }
}

impl Drop for DiskLog {
    /// Closes the database and releases its lock, even if readers still exist.
    fn drop(&mut self) {
        if !self.failed
            && let Err(error) = self.checkpoint()
        {
            self.log_checkpoint_failure(&error);
        }
        if let Err(error) = self.shared.committed.sync() {
            tracing::warn!(target: "agent.server.raft", %error, "failed to sync the commit index");
        }
        let _ = self.join_checkpoint();
        drop(self.shared.db.write().take());
    }
}

impl Shared {
    pub(super) fn db(&self) -> io::Result<sled::Db> {
        self.db.read().clone().ok_or_else(|| io::Error::other("the raft log is closed"))
    }
}

impl LogBackend for DiskLog {
    fn commit(&mut self, changes: &[Change], committed: Option<LogId>) -> io::Result<()> {
        let started = Instant::now();
        if self.failed {
            self.reopen()?;
        }
        let result = self.write(changes, committed);
        self.failed = result.is_err();
        WRITE.since(started);
        result
    }

    fn purge_step(&mut self) -> io::Result<bool> {
        if self.purge_below == 0 || self.failed {
            return Ok(false);
        }
        let db = self.shared.db()?;
        let below = record::key(self.purge_below, 0);
        let keys: Vec<_> = db
            .range(record::key(0, 0)..below)
            .keys()
            .take(PURGE_ROUND + 1)
            .collect::<Result<_, _>>()
            .map_err(sled_error)?;
        // The last record may extend past the purged entries. Remove it only if the next record
        // starts right after them.
        let next = db.range(below..record::key(u64::MAX, u32::MAX)).next().transpose().map_err(sled_error)?;
        let next_is_adjacent =
            next.and_then(|(key, _)| record::parse_key(&key)).is_some_and(|(first, _)| first == self.purge_below);
        let removable = if keys.len() > PURGE_ROUND || next_is_adjacent { keys.len() } else { last_record(&keys) };
        let mut writes = DbWrites::new(&db, &self.file);
        let removed = keys.iter().take(removable.min(PURGE_ROUND)).try_for_each(|key| writes.remove(key));
        let synced = removed.and_then(|()| if writes.unsynced > 0 { writes.sync() } else { Ok(()) });
        self.failed = synced.is_err();
        synced?;
        let more = keys.len() > PURGE_ROUND;
        if !more {
            self.purge_below = 0;
        }
        Ok(more)
    }

    fn save_vote_in_place(&mut self, vote: &Vote) -> io::Result<bool> {
        match self.mark.save_vote_in_place(vote) {
            // A copy-on-write file system needs free space even to overwrite.
            Err(error) if is_full(&error) => Ok(false),
            result => result.map(|()| true),
        }
    }

    fn shrink(&mut self, live_bytes: u64) -> io::Result<()> {
        if self.failed {
            self.reopen()?;
        }
        let result = self.checkpoint();
        self.failed = result.is_err();
        result?;
        self.rebuild(live_bytes)
    }

    fn free_bytes(&self) -> u64 {
        if self.ample_space_at.get().is_some_and(|checked_at| checked_at.elapsed() < FREE_SPACE_CACHE_TTL) {
            return AMPLE_FREE_BYTES;
        }
        let free = free_space(&self.shared.dir).unwrap_or(u64::MAX);
        self.ample_space_at.set((free >= AMPLE_FREE_BYTES).then(Instant::now));
        free
    }

    fn source(&self) -> Arc<dyn LogSource> {
        self.shared.clone()
    }

    fn path(&self) -> PathBuf {
        self.shared.dir.clone()
    }
}

/// Returns the file that should hold the newest entries: the journal, unless it was cleared. A
/// missing journal does not count as cleared.
fn newest_file(dir: &Path) -> PathBuf {
    let journal = dir.join("journal");
    let is_clear = Journal::is_clear(&journal).unwrap_or(false);
    if is_clear { dir.join("db") } else { journal }
}

/// Writes records to the database, and syncs it after every [`MAX_UNSYNCED_BYTES`].
struct DbWrites<'a> {
    db: &'a sled::Db,
    /// A descriptor of sled's file.
    file: &'a File,
    unsynced: usize,
}

impl<'a> DbWrites<'a> {
    fn new(db: &'a sled::Db, file: &'a File) -> DbWrites<'a> {
        DbWrites { db, file, unsynced: 0 }
    }

    fn append(&mut self, entries: &[Entry], committed: Option<LogId>) -> io::Result<()> {
        record::pack(entries, committed).into_iter().try_for_each(|(key, value)| self.insert(key, value))
    }

    fn insert(&mut self, key: record::Key, value: Vec<u8>) -> io::Result<()> {
        self.track_unsynced(value.len())?;
        self.db.insert(key, value).map(drop).map_err(sled_error)
    }

    fn remove(&mut self, key: &[u8]) -> io::Result<()> {
        // Every few removals, sled rewrites the rest of the leaf.
        self.track_unsynced(MAX_UNSYNCED_BYTES / PURGE_ROUND)?;
        self.db.remove(key).map(drop).map_err(sled_error)
    }

    fn track_unsynced(&mut self, bytes: usize) -> io::Result<()> {
        if self.unsynced + bytes > MAX_UNSYNCED_BYTES {
            self.sync()?;
        }
        self.unsynced += bytes;
        Ok(())
    }

    /// Makes the database durable.
    #[track_caller]
    fn sync(&mut self) -> io::Result<()> {
        self.db.flush().map_err(sled_error)?;
        self.unsynced = 0;
        sync::data(self.file)
    }
}

/// Opens the journal in `dir` and replays its records into the database. Returns `None` if there is
/// no space for a journal.
pub(super) fn open_journal(dir: &Path, db: &sled::Db) -> io::Result<Option<Journal>> {
    match Journal::open(&dir.join("journal")) {
        Ok((journal, records)) => {
            let file = File::options().write(true).open(dir.join("db"))?;
            let mut writes = DbWrites::new(db, &file);
            // After a crash between a checkpoint and clearing the journal, the database has these
            // entries with different record boundaries.
            if let Some((first, _)) = records.first() {
                remove_from(&mut writes, *first)?;
            }
            records.into_iter().try_for_each(|(key, value)| writes.insert(key, value))?;
            Ok(Some(journal))
        }
        Err(error) if is_full(&error) => {
            let path = dir.display();
            tracing::warn!(target: "agent.server.raft", %path, "no disk space for the raft log journal; writes will be slower");
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Returns the position of the first part of the last record in `keys`.
fn last_record(keys: &[sled::IVec]) -> usize {
    let first = |key: &sled::IVec| record::parse_key(key).map(|(first, _)| first);
    let last = keys.last().and_then(first);
    keys.iter().position(|key| first(key) == last).unwrap_or(0)
}

/// Returns the bytes available to an unprivileged user in the file system of `dir`.
pub(crate) fn free_space(dir: &Path) -> Option<u64> {
    let stat = nix::sys::statvfs::statvfs(dir).ok()?;
    Some(stat.blocks_available() as u64 * stat.fragment_size() as u64)
}

/// Returns the key range of all records.
pub(super) fn all_record_keys() -> Range<[u8; 13]> {
    record::key(0, 0)..record::key(u64::MAX, u32::MAX)
}

fn corrupt_record(dir: &Path, first: u64, record_error: RecordError) -> io::Error {
    let reason = describe(first, record_error);
    RaftError::corrupt(&dir.join("db"), reason).into()
}

fn describe(first: u64, record_error: RecordError) -> String {
    match record_error {
        RecordError::Incomplete => format!("the record of raft entry {first} is truncated"),
        RecordError::Corrupt(what) => format!("the record of raft entry {first} cannot be used: {what}"),
    }
}

/// A record reassembled from its parts.
struct AssembledRecord {
    first: u64,
    parts: u32,
    commit: Option<LogId>,
    entries: Vec<Entry>,
}

/// A record whose remaining parts have not been read yet.
struct PartialRecord {
    first: u64,
    count: u32,
    entries: u32,
    commit: Option<LogId>,
    body: BytesMut,
}

/// Calls `visit` for each record in `range`, in order, until it returns `false`.
fn walk(
    db: &sled::Db,
    range: Range<[u8; 13]>,
    mut visit: impl FnMut(u64, Result<AssembledRecord, RecordError>) -> io::Result<bool>,
) -> io::Result<()> {
    let mut partial: Option<PartialRecord> = None;
    for item in db.range(range) {
        let (key, value) = item.map_err(sled_error)?;
        let Some((first, part)) = record::parse_key(&key) else { continue };
        let parsed = Record::parse(&key, &value);
        let interrupted =
            partial.as_ref().filter(|parts| (parts.first, parts.count) != (first, part)).map(|parts| parts.first);
        if let Some(begun) = interrupted {
            partial = None;
            if !visit(begun, Err(RecordError::Incomplete))? {
                return Ok(());
            }
        }
        let record = match parsed {
            Ok(record) => record,
            Err(record_error) => {
                partial = None;
                if !visit(first, Err(record_error))? {
                    return Ok(());
                }
                continue;
            }
        };
        let mut parts = match partial.take() {
            Some(parts) => parts,
            None if part == 0 => {
                PartialRecord { first, count: 0, entries: record.count, commit: record.commit, body: BytesMut::new() }
            }
            None => {
                if !visit(first, Err(RecordError::Corrupt("its beginning is missing")))? {
                    return Ok(());
                }
                continue;
            }
        };
        parts.count += 1;
        parts.body.extend_from_slice(&record.body);
        if record.more {
            partial = Some(parts);
            continue;
        }
        let PartialRecord { count, entries, commit, body, .. } = parts;
        let whole = record::unpack(body.freeze(), entries).map(|entries| AssembledRecord {
            first,
            parts: count,
            commit,
            entries,
        });
        if !visit(first, whole)? {
            return Ok(());
        }
    }
    match partial {
        Some(parts) => visit(parts.first, Err(RecordError::Incomplete)).map(drop),
        None => Ok(()),
    }
}

/// Verifies all records and finds the start and end of the log. `newest` is the file that should
/// hold the end.
fn recover(
    db: &sled::Db,
    [path, newest]: [&Path; 2],
    cache: usize,
    mark: &Mark,
    commit_file: &CommitFile,
) -> Result<Recovered, RaftError> {
    let access = |error: sled::Error| RaftError::corrupt(path, error.to_string());
    let malformed = |error: codec::Malformed| RaftError::corrupt(path, error.to_string());
    let mut recovered = Recovered::default();
    if let Some(value) = db.get(VOTE).map_err(access)? {
        recovered.vote = Some(codec::get_vote(&mut Reader(Bytes::copy_from_slice(&value))).map_err(malformed)?);
    }
    if let Some(value) = db.get(IDENTITY).map_err(access)? {
        recovered.identity = codec::decode_identity(Bytes::copy_from_slice(&value)).map_err(malformed)?;
    }
    if let Some(value) = db.get(PURGED).map_err(access)? {
        let mut from = Reader(Bytes::copy_from_slice(&value));
        from.version().map_err(malformed)?;
        recovered.purged = Some(from.log_id().map_err(malformed)?);
    }
    recovered.last = recovered.purged;
    let mut commits = CommitFinder::default();
    recovered.purged.into_iter().for_each(|purged| commits.add_entry(purged));
    let mut cached = 0;
    let mut tail = std::collections::VecDeque::new();
    let mut broken: Option<(u64, RecordError)> = None;
    walk(db, all_record_keys(), |first, assembled| {
        if let Some((bad, record_error)) = broken {
            // A later record exists, so the bad one had been synced and is not a torn write.
            return Err(RaftError::corrupt(path, describe(bad, record_error)).into());
        }
        let assembled = match assembled {
            Ok(whole) => whole,
            // Purging can stop between the parts of a large entry. If that affects entries that are
            // still needed, they are reported as missing below.
            Err(_) if recovered.purged.is_some_and(|purged| first <= purged.index) => return Ok(true),
            Err(record_error) => {
                broken = Some((first, record_error));
                return Ok(true);
            }
        };
        commits.add_commit(assembled.commit);
        for entry in assembled.entries {
            let index = entry.log_id.index;
            if recovered.purged.is_some_and(|purged| index <= purged.index) {
                continue;
            }
            let expected = recovered.last.map_or(0, |last| last.index + 1);
            if index != expected {
                return Err(
                    RaftError::corrupt(path, format!("raft entry {expected} is missing, {index} follows")).into()
                );
            }
            recovered.last = Some(entry.log_id);
            commits.add_entry(entry.log_id);
            recovered.sizes.push(index, codec::disk_size(&entry));
            cached += codec::entry_size(&entry);
            tail.push_back(entry);
            while cached > cache {
                cached -= tail.pop_front().map_or(cached, |entry: Entry| codec::entry_size(&entry));
            }
        }
        Ok(true)
    })
    .map_err(|error| RaftError::Engine(error.to_string()))?;
    recovered.tail = tail.into();
    if mark.vote_only_here {
        recovered.vote = mark.vote;
    }
    drop_torn_end(db, [path, newest], &recovered, mark.last, broken)?;
    let (latest, committed_at) = commit_file.read().unzip();
    commits.add_commit(latest);
    (recovered.committed, recovered.committed_at) = (commits.last_committed(), committed_at);
    if mark.vote.is_some_and(|vote| recovered.vote.is_none_or(|found| found.leader_id.term < vote.leader_id.term)) {
        return Err(RaftError::corrupt(path, "it holds an older vote than the last one this server cast"));
    }
    Ok(recovered)
}

/// Drops the last record if it is a torn write that was never acknowledged. Anything else is
/// reported as corruption.
fn drop_torn_end(
    db: &sled::Db,
    [path, newest]: [&Path; 2],
    recovered: &Recovered,
    acknowledged: Option<LogId>,
    broken: Option<(u64, RecordError)>,
) -> Result<(), RaftError> {
    let acknowledged = acknowledged.map(|last| last.index);
    if let Some((first, record_error)) = broken {
        if record_error != RecordError::Incomplete || Some(first) <= acknowledged {
            return Err(RaftError::corrupt(path, describe(first, record_error)));
        }
        tracing::warn!(
            target: "agent.server.raft",
            path = %path.display(),
            index = first,
            "dropping an incomplete, unacknowledged record at the end of the raft log",
        );
        for key in db.range(record::key(first, 0)..all_record_keys().end).keys() {
            let key = key.map_err(|error| RaftError::corrupt(path, error.to_string()))?;
            db.remove(key).map_err(|error| RaftError::corrupt(path, error.to_string()))?;
        }
    }
    let last = recovered.last.map(|last| last.index);
    match acknowledged {
        Some(acknowledged) if last < Some(acknowledged) => {
            let last = last.map_or("there is no raft entry".into(), |last| format!("the last raft entry is {last}"));
            Err(RaftError::corrupt(newest, format!("{last}, but {acknowledged} had been acknowledged")))
        }
        _ => Ok(()),
    }
}

/// Removes all records from `first` on, beginning at the end, so that no crash leaves a hole.
fn remove_from(writes: &mut DbWrites<'_>, first: record::Key) -> io::Result<()> {
    let keys: Vec<_> =
        writes.db.range(first..all_record_keys().end).keys().collect::<Result<_, _>>().map_err(sled_error)?;
    keys.iter().rev().try_for_each(|key| writes.remove(key))
}

/// Removes all entries after `last`.
fn truncate(writes: &mut DbWrites<'_>, dir: &Path, last: Option<u64>, committed: Option<LogId>) -> io::Result<()> {
    let db = writes.db;
    remove_from(writes, record::key(last.map_or(0, |last| last + 1), 0))?;
    let Some(last) = last else { return Ok(()) };
    let Some(first) = record_containing(db, last)? else { return Ok(()) };
    // A multi-part record has a single entry, so there is nothing to cut. If it is purged, its
    // first parts may be gone.
    if !db.contains_key(record::key(first, 0)).map_err(sled_error)? {
        return Ok(());
    }
    walk(db, record::key(first, 0)..record::key(last, u32::MAX), |first, whole| {
        let whole = whole.map_err(|record_error| corrupt_record(dir, first, record_error))?;
        if whole.entries.last().is_none_or(|entry| entry.log_id.index <= last) {
            return Ok(true);
        }
        let keep: Vec<_> = whole.entries.into_iter().filter(|entry| entry.log_id.index <= last).collect();
        writes.append(&keep, committed.or(whole.commit))?;
        debug_assert!(whole.parts == 1 && whole.first == first, "only single entries are cut into parts");
        Ok(true)
    })
}

/// Returns the first index of the record that holds `index`.
pub(super) fn record_containing(db: &sled::Db, index: u64) -> io::Result<Option<u64>> {
    let found =
        db.range(record::key(0, 0)..=record::key(index, u32::MAX)).next_back().transpose().map_err(sled_error)?;
    Ok(found.and_then(|(key, _)| record::parse_key(&key)).map(|(first, _)| first))
}

impl LogSource for Shared {
    fn store_committed(&self, committed: &LogId) {
        self.committed.write(committed);
    }

    fn read(&self, from: u64, to: u64) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        if from >= to {
            return Ok(entries);
        }
        let in_range = |entry: &Entry| (from..to).contains(&entry.log_id.index);
        // Read the journal tail first. Entries that are checkpointed in the meantime are then found
        // in the database.
        let journal_tail: Vec<Entry> =
            self.journal_tail.read().entries.iter().filter(|entry| in_range(entry)).cloned().collect();
        let journal_start = journal_tail.first().map_or(to, |entry| entry.log_id.index);
        if from < journal_start {
            let db = self.db()?;
            let first = record_containing(&db, from)?.unwrap_or(from);
            walk(&db, record::key(first, 0)..record::key(journal_start, 0), |first, whole| {
                let whole = whole.map_err(|record_error| corrupt_record(&self.dir, first, record_error))?;
                entries.extend(
                    whole.entries.into_iter().filter(|entry| (from..journal_start).contains(&entry.log_id.index)),
                );
                Ok(true)
            })?;
        }
        entries.extend(journal_tail);
        if entries.len() as u64 != to - from {
            let reason = format!("some of the raft entries {from} to {} are missing", to - 1);
            return Err(RaftError::corrupt(&self.dir.join("db"), reason).into());
        }
        Ok(entries)
    }
}
