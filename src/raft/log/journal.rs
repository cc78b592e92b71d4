//! New records in a file of fixed size, for as long as the database has not flushed them.
//!
//! A write is acknowledged when it is here: one write where space is already taken, and one `fdatasync` that has nothing to change but content.
//! A flush of sled wakes each of its seven threads, and grows a file, which the file system has to note besides: it does that once for thousands.
//!
//! Layout: slots without gaps, each with the number of its write u64, key (13), length u32 and the record with its checksum (`record.rs`). Numbers
//! begin anywhere when the journal has been cleared, and go up by one with each write. The first slot that has another number, or is not whole, is
//! behind the end: it belongs to a write that was never finished. If a later write is there, it is damage.
//!
//! Whole blocks are written, past the page cache where the file system allows it: that is half of the work, and the disk is asked sooner.

#![allow(clippy::disallowed_methods, reason = "the store on disk is not simulated")]

use super::record::{Key, Record};
use super::sync;
use nix::libc::O_DIRECT;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

/// Size of the file in bytes.
const SIZE: usize = 2 << 20;
/// What writes past the page cache have to begin and end at, in the file and in memory, bytes.
const BLOCK: usize = 4096;
/// Bytes of a slot before its record.
const HEAD: usize = 8 + 13 + 4;

/// A record with its key.
pub(super) type Stored = (Key, Vec<u8>);

/// The journal of an opened log.
pub(super) struct Journal {
    file: File,
    /// Number of the next write; never 0.
    next: u64,
    end: usize,
    /// What is before the end in its block: it is written again with what follows.
    begun: Vec<u8>,
}

impl Journal {
    /// Whether there is nothing in the journal of a closed log.
    ///
    /// # Errors
    /// Those of the system; there is no journal.
    pub fn is_clear(path: &Path) -> io::Result<bool> {
        let mut first = [0; 8];
        File::open(path)?.read_exact_at(&mut first, 0)?;
        Ok(number(&first) == 0)
    }

    /// Opens the journal, with what is in it, or makes one, which takes its space.
    ///
    /// # Errors
    /// Those of the system; no space.
    pub fn open(path: &Path) -> io::Result<(Journal, Vec<Stored>)> {
        let file = File::options().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
        if file.metadata()?.len() < SIZE as u64 {
            // written and not only reserved: the first write to a reserved place would have to be noted by the file system
            io::copy(&mut io::repeat(0).take(SIZE as u64), &mut &file)?;
        }
        // A process that was killed may have left its last write unsynced, and what is read now counts as durable.
        sync::all(&file)?;
        // a log that was closed has nothing here, and its server shall not begin with the memory for that
        let mut content = vec![0; if Journal::is_clear(path)? { 0 } else { SIZE }];
        file.read_exact_at(&mut content, 0)?;
        let (first, mut end, mut records) = (number(&content), 0, Vec::new());
        let mut next = first;
        while first != 0
            && let Some((write, record, length)) = read(&content[end..])
            && (write == next || write + 1 == next)
        {
            records.push(record);
            end += length;
            next = write + 1;
        }
        let is_later = |slot: &[u8]| {
            let ahead = number(slot).wrapping_sub(next);
            (1..SIZE as u64).contains(&ahead) && read(slot).is_some()
        };
        // Only a block that contains the first byte of such a number can contain the start of its slot.
        let leading = [next, next.wrapping_add(SIZE as u64)].map(|number| number.to_be_bytes()[0]);
        let has_later = |start: usize| {
            let range = start..(start + BLOCK).min(SIZE - HEAD);
            leading.iter().any(|byte| content[range.clone()].contains(byte))
                && range.into_iter().any(|at| is_later(&content[at..]))
        };
        if first != 0 && (end..SIZE - HEAD).step_by(BLOCK).any(has_later) {
            let reason = format!("it cannot be read at byte {end}, but what was written after that can");
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }
        let next = if records.is_empty() { some_number() } else { next };
        let begun = content[end - end % BLOCK..end].to_vec();
        Ok((Journal { file: uncached(path).unwrap_or(file), next, end, begun }, records))
    }

    /// Adds records and makes them durable; false when they only fit after the journal has been cleared.
    ///
    /// # Errors
    /// Those of the system; then nothing was added.
    pub fn add(&mut self, records: &[Stored]) -> io::Result<bool> {
        let length: usize = records.iter().map(|(_, value)| HEAD + value.len()).sum();
        if self.end + length > SIZE {
            return Ok(false);
        }
        let begun = self.begun.len();
        let blocks = blocks(begun + length, |blocks| {
            blocks.extend_from_slice(&self.begun);
            for (key, value) in records {
                blocks.extend_from_slice(&self.next.to_be_bytes());
                blocks.extend_from_slice(key);
                blocks.extend_from_slice(&(value.len() as u32).to_be_bytes());
                blocks.extend_from_slice(value);
            }
        });
        self.write(blocks.bytes(), self.end - begun)?;
        let last = (begun + length) / BLOCK * BLOCK;
        self.begun.clear();
        self.begun.extend_from_slice(&blocks.bytes()[last..begun + length]);
        self.end += length;
        self.next += 1;
        Ok(true)
    }

    #[track_caller]
    fn write(&self, blocks: &[u8], at: usize) -> io::Result<()> {
        self.file.write_all_at(blocks, at as u64)?;
        sync::data(&self.file)
    }

    /// Whether no more room is left than may be needed while its records are brought elsewhere.
    pub fn runs_short(&self) -> bool {
        self.end >= SIZE / 4 * 3
    }

    /// Whether there is nothing in it.
    pub fn is_empty(&self) -> bool {
        self.end == 0
    }

    /// Forgets all records: they are elsewhere, durably.
    ///
    /// # Errors
    /// Those of the system; then they are still there.
    pub fn clear(&mut self) -> io::Result<()> {
        // Only the first number changes. A disk writes sectors atomically but not blocks, and a block of zeros that was torn
        // would leave the start of the journal valid and corrupt the rest.
        let mut first = first_block(&self.file)?;
        first.memory[first.start..][..8].fill(0);
        self.write(first.bytes(), 0)?;
        (self.next, self.end) = (some_number(), 0);
        self.begun.clear();
        Ok(())
    }
}

/// Memory of whole blocks that begins where one may.
struct Blocks {
    memory: Vec<u8>,
    start: usize,
}

impl Blocks {
    fn bytes(&self) -> &[u8] {
        &self.memory[self.start..]
    }
}

/// Blocks that `fill` adds so many bytes to, and zeros behind them.
fn blocks(length: usize, fill: impl FnOnce(&mut Vec<u8>)) -> Blocks {
    let length = length.next_multiple_of(BLOCK);
    let mut memory: Vec<u8> = Vec::with_capacity(length + BLOCK);
    let start = memory.as_ptr().align_offset(BLOCK);
    memory.resize(start, 0);
    fill(&mut memory);
    memory.resize(start + length, 0);
    Blocks { memory, start }
}

/// The file for writing past the page cache; an error where the file system cannot do that.
fn uncached(path: &Path) -> io::Result<File> {
    let file = File::options().read(true).write(true).custom_flags(O_DIRECT).open(path)?;
    // some only say so when it is tried
    first_block(&file)?;
    Ok(file)
}

fn first_block(file: &File) -> io::Result<Blocks> {
    let mut first = blocks(BLOCK, |_| {});
    file.read_exact_at(&mut first.memory[first.start..], 0)?;
    Ok(first)
}

/// A number near which there is no slot in the file: there are so many that none comes twice.
fn some_number() -> u64 {
    (rand::random::<u64>() >> 1).max(1)
}

fn number(slot: &[u8]) -> u64 {
    slot.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

/// The number of the first slot, its record, and its length.
fn read(slots: &[u8]) -> Option<(u64, Stored, usize)> {
    let (head, rest) = slots.split_at_checked(HEAD)?;
    let key: Key = head[8..21].try_into().ok()?;
    let length = u32::from_be_bytes(head[21..].try_into().ok()?) as usize;
    let value = rest.get(..length)?;
    Record::parse(&key, value).is_ok().then(|| (number(head), (key, value.to_vec()), HEAD + length))
}

#[cfg(test)]
mod tests {
    use super::super::record;
    use super::*;
    use crate::engine::{Entry, Payload, Proposal, ProposalKind, log_id};
    use bytes::Bytes;

    fn records(first: u64) -> Vec<Stored> {
        let entries = [first, first + 1].map(|index| Entry { log_id: log_id(1, index), payload: Payload::Blank });
        record::pack(&entries, None)
    }

    fn opened(path: &Path) -> Journal {
        Journal::open(path).unwrap().0
    }

    fn found(path: &Path) -> Vec<Stored> {
        Journal::open(path).unwrap().1
    }

    #[test]
    fn what_was_added_since_it_was_cleared_comes_back_up_to_the_first_damage() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("journal");
        let mut journal = opened(&path);
        for first in [0, 2, 4] {
            assert!(journal.add(&records(first)).unwrap());
        }
        let length = journal.end / 3;
        assert_eq!(found(&path), [records(0), records(2), records(4)].concat());
        journal.clear().unwrap();
        assert!(found(&path).is_empty());
        // what lies behind the new end is whole, and of before
        assert!(journal.add(&records(6)).unwrap());
        assert_eq!(found(&path), records(6));
        let mut again = opened(&path);
        for first in [8, 10] {
            assert!(again.add(&records(first)).unwrap());
        }
        let whole = std::fs::read(&path).unwrap();
        // the number of the last write may look like that of another
        for byte in (8..3 * length).filter(|byte| byte / length < 2 || byte % length >= 8) {
            let mut bad = whole.clone();
            bad[byte] ^= 1;
            std::fs::write(&path, bad).unwrap();
            let left = Journal::open(&path).map(|(_, left)| left).map_err(|error| error.kind());
            let expected = match byte / length {
                // it may never have been finished
                2 => Ok([records(6), records(8)].concat()),
                _ => Err(io::ErrorKind::InvalidData),
            };
            assert_eq!(left, expected, "byte {byte}");
        }
    }

    #[test]
    fn it_never_grows() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("journal");
        let mut journal = opened(&path);
        assert!(!journal.add(&[(record::key(0, 0), vec![0; SIZE])]).unwrap());
        let large: Vec<Stored> = (0..12)
            .map(|part| {
                let bytes = Bytes::from(vec![part as u8; 8 << 10]);
                let payload = Payload::Normal(Proposal::encoded(ProposalKind::Command, bytes));
                record::pack(&[Entry { log_id: log_id(1, part), payload }], None).remove(0)
            })
            .collect();
        let mut written = 0;
        while journal.add(&large).unwrap() {
            written += large.len();
        }
        assert!(written > 0);
        assert!(!journal.add(&large).unwrap());
        assert_eq!(std::fs::metadata(&path).unwrap().len(), SIZE as u64);
        assert_eq!(found(&path).len(), written);
    }
}
