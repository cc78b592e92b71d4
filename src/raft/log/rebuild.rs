//! Giving space back: what is left of the log is written into a new database, which takes the place of the old one.
//!
//! Sled reuses what it frees, but returns little of its file, and removing entries takes room before it gives any. While the
//! new database is written the old one counts. Then the names change: `log` becomes `log.old`, `log.new` becomes `log`.
//! [`settle`] brings that to its end after a crash.

use super::disk::{
    DiskLog, IDENTITY, PURGED, VOTE, create_dir, free_space, open_db, open_journal, record_of, records, sled_error,
};
use super::mark::Mark;
use super::{committed, record, sync};
use crate::codec::Reader;
use bytes::Bytes;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// What a new database takes besides its entries, bytes.
const OVERHEAD: u64 = 5 << 20;

fn names(dir: &Path) -> (PathBuf, PathBuf) {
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

/// Ends or takes back a rebuild that a crash has cut short.
pub(super) fn settle(dir: &Path) -> io::Result<()> {
    let (new, old) = names(dir);
    if old.exists() {
        if !dir.exists() {
            // the old one only gave its name away when the new one was complete
            fs::rename(if new.exists() { &new } else { &old }, dir)?;
        }
        // Until the renames are durable, a power loss brings the old directory back.
        sync_parent(dir)?;
    }
    remove(&new).and(remove(&old))
}

impl DiskLog {
    /// Writes the log anew if that gives much back; `left` bytes of its entries are still needed.
    pub(super) fn rebuild(&mut self, left: u64) -> io::Result<()> {
        let dir = self.shared.dir.clone();
        let needed = left + left / 4 + OVERHEAD;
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
            bytes = left,
            "the raft log was written anew to free space",
        );
        Ok(())
    }

    /// Replaces the database with a copy that has no purged entries. The journal must be empty.
    pub(super) fn rewrite(&mut self) -> io::Result<()> {
        let dir = self.shared.dir.clone();
        let (new, old) = names(&dir);
        let copied = self.copy_to(&new);
        if let Err(error) = copied {
            remove(&new)?;
            return Err(error);
        }
        // readers wait from here on
        let shared = self.shared.clone();
        let mut db = shared.db.write();
        drop(db.take());
        self.failed = true;
        fs::rename(&dir, &old)?;
        fs::rename(&new, &dir)?;
        sync_parent(&dir)?;
        let opened = open_db(&dir)?;
        self.journal = open_journal(&dir, &opened)?;
        // The journal is a new file, and its name must be durable before a write to it is acknowledged.
        sync::path(&dir)?;
        *db = Some(opened);
        self.file = File::options().write(true).open(dir.join("db"))?;
        self.mark = Mark::open(&dir.join("end"))?;
        (self.failed, self.purge_below) = (false, 0);
        drop(db);
        remove(&old)?;
        self.reserve.take();
        Ok(())
    }

    /// Writes vote, identity, purge position and the entries behind that into a new database, durably.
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
        let begin = record_of(&from, first)?.unwrap_or(first);
        for item in from.range(record::key(begin, 0)..records().end) {
            let (key, value) = item.map_err(sled_error)?;
            to.insert(key, value).map_err(sled_error)?;
        }
        to.flush().map_err(sled_error)?;
        drop(to);
        sync::path(&new.join("db"))?;
        let mut mark = Mark::open(&new.join("end"))?;
        mark.write(self.mark.last, self.mark.vote)?;
        if let Some(vote) = self.mark.vote.filter(|_| self.mark.alone) {
            mark.keep_vote(&vote)?;
        }
        mark.lower(self.mark.last)?;
        // The open descriptor stays valid. Without hard links, the commit index comes from the records until a restart.
        let _ = fs::hard_link(self.shared.dir.join(committed::FILE_NAME), new.join(committed::FILE_NAME));
        sync::path(new)
    }
}
