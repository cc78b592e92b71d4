//! Reclaims disk space by copying the remaining log into a new database that replaces the old one.
//!
//! sled reuses freed space but rarely shrinks its file, and deleting entries needs space before it
//! frees any. The old database stays authoritative during the copy. Then `log` is renamed to
//! `log.old` and `log.new` to `log`. [`recover`] finishes or rolls back these steps after a crash.

use super::disk::{
    DiskLog, IDENTITY, PURGED, VOTE, all_record_keys, create_dir, free_space, open_db, open_journal, record_containing,
    sled_error,
};
use super::mark::Mark;
use super::{committed, record, sync};
use crate::codec::Reader;
use bytes::Bytes;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Disk space in bytes that a new database needs in addition to its entries.
const OVERHEAD: u64 = 5 << 20;

fn staging_dirs(dir: &Path) -> (PathBuf, PathBuf) {
    (dir.with_extension("new"), dir.with_extension("old"))
}

/// Removes a directory tree if it exists.
pub(super) fn remove(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Makes the name of `dir` durable.
#[track_caller]
pub(super) fn sync_parent(dir: &Path) -> io::Result<()> {
    let Some(parent) = dir.parent() else { return Ok(()) };
    sync::path(if parent.as_os_str().is_empty() { Path::new(".") } else { parent })
}

/// Finishes or rolls back a rebuild that was interrupted by a crash.
pub(super) fn recover(dir: &Path) -> io::Result<()> {
    let (new, old) = staging_dirs(dir);
    if old.exists() {
        if !dir.exists() {
            // The old directory is only renamed after the new one is complete.
            fs::rename(if new.exists() { &new } else { &old }, dir)?;
        }
        // Until the renames are durable, a power loss brings the old directory back.
        sync_parent(dir)?;
    }
    remove(&new).and(remove(&old))
}

impl DiskLog {
    /// Rewrites the log if that reclaims enough space. `live_bytes` is the size of the remaining
    /// entries.
    pub(super) fn rebuild(&mut self, live_bytes: u64) -> io::Result<()> {
        let dir = self.shared.dir.clone();
        let needed = live_bytes + live_bytes / 4 + OVERHEAD;
        if fs::metadata(dir.join("db"))?.len() < 2 * needed {
            return Ok(());
        }
        if free_space(&dir).is_some_and(|free| free < needed) {
            self.reserve.release();
        }
        self.rewrite()?;
        tracing::info!(
            target: "agent.server.raft",
            path = %dir.display(),
            bytes = live_bytes,
            "rewrote the raft log to free disk space",
        );
        Ok(())
    }

    /// Replaces the database with a copy that has no purged entries. The journal must be empty.
    pub(super) fn rewrite(&mut self) -> io::Result<()> {
        let dir = self.shared.dir.clone();
        let (new, old) = staging_dirs(&dir);
        let copied = self.copy_to(&new);
        if let Err(error) = copied {
            remove(&new)?;
            return Err(error);
        }
        // Readers block from here on.
        let shared = self.shared.clone();
        let mut db = shared.db.write();
        drop(db.take());
        self.failed = true;
        fs::rename(&dir, &old)?;
        fs::rename(&new, &dir)?;
        sync_parent(&dir)?;
        let opened = open_db(&dir)?;
        self.journal = open_journal(&dir, &opened)?;
        // The journal is a new file, and its name must be durable before a write to it is
        // acknowledged.
        sync::path(&dir)?;
        *db = Some(opened);
        self.file = File::options().write(true).open(dir.join("db"))?;
        self.mark = Mark::open(&dir.join("end"))?;
        (self.failed, self.purge_below) = (false, 0);
        drop(db);
        remove(&old)?;
        self.reserve.allocate();
        Ok(())
    }

    /// Durably copies the vote, identity, purge position and remaining entries into a new database.
    fn copy_to(&self, new: &Path) -> io::Result<()> {
        remove(new)?;
        create_dir(new)?;
        let (from, to) = (self.shared.db()?, open_db(new)?);
        let mut first = 0;
        for key in [VOTE, IDENTITY, PURGED] {
            let Some(value) = from.get(key).map_err(sled_error)? else { continue };
            if key == PURGED {
                let mut purged = Reader(Bytes::copy_from_slice(&value));
                purged.version()?;
                first = purged.log_id()?.index + 1;
            }
            to.insert(key, value).map_err(sled_error)?;
        }
        let begin = record_containing(&from, first)?.unwrap_or(first);
        for item in from.range(record::key(begin, 0)..all_record_keys().end) {
            let (key, value) = item.map_err(sled_error)?;
            to.insert(key, value).map_err(sled_error)?;
        }
        to.flush().map_err(sled_error)?;
        drop(to);
        sync::path(&new.join("db"))?;
        let mut mark = Mark::open(&new.join("end"))?;
        mark.write(self.mark.last, self.mark.vote)?;
        if let Some(vote) = self.mark.vote.filter(|_| self.mark.vote_only_here) {
            mark.save_vote_in_place(&vote)?;
        }
        mark.lower(self.mark.last)?;
        // The open descriptor stays valid. Without hard links, the commit index comes from the
        // records until a restart.
        let _ = fs::hard_link(self.shared.dir.join(committed::FILE_NAME), new.join(committed::FILE_NAME));
        sync::path(new)
    }
}
