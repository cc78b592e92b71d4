//! The high-water mark: the last acknowledged entry and vote, stored in the file `end` next to the
//! database.
//!
//! sled treats the first unreadable message in its file as the end of the data, so corruption in
//! the middle would silently shorten the log and could bring back an older vote. The mark is
//! written after every sync but is not synced itself, so it never claims more than is durable. A
//! log that ends before the mark is corrupt. The mark is lowered and synced before a truncation.
//!
//! If the disk is full, a vote is stored only here and synced, which needs no new space.
//!
//! Layout, 64 bytes: version 1, flag and log ID (17), flag (0 none, 1 also in the database, 2 only
//! here) and vote (27), zeros, CRC-32 of the first 60.

use super::sync;
use crate::RaftError;
use crate::codec::{self, Reader};
use crate::engine::{LogId, Vote};
use bytes::{BufMut, Bytes};
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

const LEN: usize = 64;
const VERSION: u8 = 1;
const VOTE_LEN: usize = 26;

/// The mark of an opened log.
pub(super) struct Mark {
    file: File,
    pub last: Option<LogId>,
    pub vote: Option<Vote>,
    /// Whether the vote is stored only here and not yet in the database.
    pub vote_only_here: bool,
    /// The file was missing, empty or all zeros when it was opened.
    pub was_blank: bool,
}

impl Mark {
    /// Opens or creates the mark. A corrupt mark is an error, because lost writes could not be
    /// detected without it.
    pub fn open(path: &Path) -> Result<Mark, RaftError> {
        let access = |error: io::Error| RaftError::access(path, error);
        let mut file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path)
            .map_err(access)?;
        let mut bytes = Vec::with_capacity(LEN);
        file.by_ref().take(LEN as u64).read_to_end(&mut bytes).map_err(access)?;
        // A crash during the first write can leave zeros.
        let was_blank = bytes.iter().all(|byte| *byte == 0);
        let content = if was_blank { Some((None, None, false)) } else { bytes.first_chunk().and_then(decode) };
        let reason = "it cannot be decoded, and without it the loss of acknowledged writes cannot be detected";
        let (last, vote, vote_only_here) = content.ok_or_else(|| RaftError::corrupt(path, reason))?;
        Ok(Mark { file, last, vote, vote_only_here, was_blank })
    }

    /// Writes the mark, usually without waiting for the disk. The vote is in the database.
    pub fn write(&mut self, last: Option<LogId>, vote: Option<Vote>) -> io::Result<()> {
        let had_only_vote = self.vote_only_here;
        (self.last, self.vote, self.vote_only_here) = (last, vote, false);
        self.put()?;
        // A vote that is stored only here overrides the database, so it must not come back after a
        // power loss.
        if had_only_vote { sync::data(&self.file) } else { Ok(()) }
    }

    /// Durably stores a vote that is not in the database.
    pub fn save_vote_in_place(&mut self, vote: &Vote) -> io::Result<()> {
        (self.vote, self.vote_only_here) = (Some(*vote), true);
        self.put()?;
        sync::data(&self.file)
    }

    fn put(&self) -> io::Result<()> {
        self.file.write_all_at(&encode(self.last, self.vote, self.vote_only_here), 0)
    }

    /// Lowers and syncs the mark before the log is truncated.
    #[track_caller]
    pub fn lower(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.last = last;
        self.put()?;
        sync::data(&self.file)
    }
}

fn encode(last: Option<LogId>, vote: Option<Vote>, vote_only_here: bool) -> [u8; LEN] {
    let mut out = Vec::with_capacity(LEN);
    out.put_u8(VERSION);
    out.put_u8(last.is_some() as u8);
    match &last {
        Some(last) => codec::put_log_id(&mut out, last),
        None => out.put_bytes(0, 16),
    }
    out.put_u8(vote.is_some() as u8 + (vote.is_some() && vote_only_here) as u8);
    match &vote {
        Some(vote) => codec::put_vote(&mut out, vote),
        None => out.put_bytes(0, VOTE_LEN),
    }
    out.resize(LEN - 4, 0);
    let crc = crc32fast::hash(&out);
    out.put_u32(crc);
    out.try_into().expect("the buffer has LEN bytes")
}

fn decode(bytes: &[u8; LEN]) -> Option<(Option<LogId>, Option<Vote>, bool)> {
    let (content, crc) = bytes.split_at(LEN - 4);
    if crc32fast::hash(content).to_be_bytes() != crc {
        return None;
    }
    let mut from = Reader(Bytes::copy_from_slice(content));
    from.version().ok()?;
    let has_last = from.u8().ok()? == 1;
    let last = from.log_id().ok()?;
    let vote_flag = from.u8().ok()?;
    let vote = if vote_flag > 0 { Some(codec::get_vote(&mut from).ok()?) } else { None };
    Some((has_last.then_some(last), vote, vote_flag == 2))
}
