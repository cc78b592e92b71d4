//! The write-ahead journal: a preallocated file that holds new records until the next checkpoint.
//!
//! Committing each batch to sled would be simpler, but every write would wait for a sled flush.
//! That wakes all seven of sled's threads and grows a file, which needs a file system metadata
//! update, and it must still be followed by an `fdatasync`. With the journal, a write is
//! acknowledged after one write to allocated space and one `fdatasync` without metadata changes,
//! and sled is flushed once for thousands of writes.
//!
//! Layout: contiguous slots, each with a sequence number (u64), key (13 bytes), length (u32) and
//! checksummed record (`record.rs`). Sequence numbers restart at a random value when the journal is
//! cleared, and increase by one with each write. The first slot that is incomplete or has an
//! unexpected number marks the end, and belongs to a torn write. If a later write follows it, the
//! journal is corrupt.
//!
//! Writes are whole blocks and use `O_DIRECT` where Linux and the file system support it, which
//! halves the work and reaches the disk sooner. Durability does not depend on it.

#![allow(clippy::disallowed_methods, reason = "the store on disk is not simulated")]

use super::record::{Key, Record};
use super::sync;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

/// Size of the file in bytes.
const SIZE: usize = 2 << 20;
/// Alignment in bytes of file offsets and buffers for direct I/O.
const BLOCK: usize = 4096;
/// Size of a slot's header in bytes.
const HEAD: usize = 8 + 13 + 4;

/// A record with its key.
pub(super) type Stored = (Key, Vec<u8>);

/// The journal of an opened log.
pub(super) struct Journal {
    file: File,
    /// Sequence number of the next write. Never 0.
    next_sequence: u64,
    end: usize,
    /// The used part of the last block, which is rewritten with the next write.
    partial_block: Vec<u8>,
}

impl Journal {
    /// Returns whether the journal of a closed log is empty.
    ///
    /// # Errors
    /// Returns an error if the journal is missing or cannot be read.
    pub fn is_clear(path: &Path) -> io::Result<bool> {
        let mut first = [0; 8];
        File::open(path)?.read_exact_at(&mut first, 0)?;
        Ok(sequence_number(&first) == 0)
    }

    /// Opens the journal and returns its records, or creates and preallocates it.
    ///
    /// # Errors
    /// Returns an error if I/O fails, the disk is full or the journal is corrupt.
    pub fn open(path: &Path) -> io::Result<(Journal, Vec<Stored>)> {
        let file = File::options().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
        if file.metadata()?.len() < SIZE as u64 {
            // Write zeros instead of using `fallocate`: the first write to an unwritten extent
            // would need a metadata update.
            io::copy(&mut io::repeat(0).take(SIZE as u64), &mut &file)?;
        }
        // A process that was killed may have left its last write unsynced, and whatever is read now
        // counts as durable.
        sync::all(&file)?;
        // After a clean shutdown the journal is empty, so avoid allocating a buffer for it.
        let mut content = vec![0; if Journal::is_clear(path)? { 0 } else { SIZE }];
        file.read_exact_at(&mut content, 0)?;
        let (first, mut end, mut records) = (sequence_number(&content), 0, Vec::new());
        let mut next = first;
        while first != 0
            && let Some((write, record, length)) = parse_slot(&content[end..])
            && (write == next || write + 1 == next)
        {
            records.push(record);
            end += length;
            next = write + 1;
        }
        let is_later = |slot: &[u8]| {
            let ahead = sequence_number(slot).wrapping_sub(next);
            (1..SIZE as u64).contains(&ahead) && parse_slot(slot).is_some()
        };
        // Only a block that contains the first byte of a later sequence number can contain the
        // start of its slot.
        let leading = [next, next.wrapping_add(SIZE as u64)].map(|number| number.to_be_bytes()[0]);
        let has_later = |start: usize| {
            let range = start..(start + BLOCK).min(SIZE - HEAD);
            leading.iter().any(|byte| content[range.clone()].contains(byte))
                && range.into_iter().any(|at| is_later(&content[at..]))
        };
        if first != 0 && (end..SIZE - HEAD).step_by(BLOCK).any(has_later) {
            let reason = format!("the record at byte {end} is invalid, but valid records follow it");
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }
        let next = if records.is_empty() { random_sequence() } else { next };
        let partial_block = content[end - end % BLOCK..end].to_vec();
        #[cfg(target_os = "linux")]
        let file = open_direct(path).unwrap_or(file);
        Ok((Journal { file, next_sequence: next, end, partial_block }, records))
    }

    /// Appends records and makes them durable. Returns `false` if they do not fit.
    ///
    /// # Errors
    /// Returns an error if I/O fails, in which case nothing was added.
    pub fn add(&mut self, records: &[Stored]) -> io::Result<bool> {
        let length: usize = records.iter().map(|(_, value)| HEAD + value.len()).sum();
        if self.end + length > SIZE {
            return Ok(false);
        }
        let partial_block = self.partial_block.len();
        let blocks = blocks(partial_block + length, |blocks| {
            blocks.extend_from_slice(&self.partial_block);
            for (key, value) in records {
                blocks.extend_from_slice(&self.next_sequence.to_be_bytes());
                blocks.extend_from_slice(key);
                blocks.extend_from_slice(&(value.len() as u32).to_be_bytes());
                blocks.extend_from_slice(value);
            }
        });
        self.write(blocks.bytes(), self.end - partial_block)?;
        let last = (partial_block + length) / BLOCK * BLOCK;
        self.partial_block.clear();
        self.partial_block.extend_from_slice(&blocks.bytes()[last..partial_block + length]);
        self.end += length;
        self.next_sequence += 1;
        Ok(true)
    }

    #[track_caller]
    fn write(&self, blocks: &[u8], at: usize) -> io::Result<()> {
        self.file.write_all_at(blocks, at as u64)?;
        sync::data(&self.file)
    }

    /// Returns whether the journal is three quarters full. The rest absorbs writes during the
    /// checkpoint.
    pub fn is_nearly_full(&self) -> bool {
        self.end >= SIZE / 4 * 3
    }

    /// Returns whether the journal has no records.
    pub fn is_empty(&self) -> bool {
        self.end == 0
    }

    /// Discards all records, which must already be durable in the database.
    ///
    /// # Errors
    /// Returns an error if I/O fails, in which case the records remain.
    pub fn clear(&mut self) -> io::Result<()> {
        // Only the first sequence number changes. A disk writes sectors atomically but not blocks,
        // and a torn block of zeros would leave the start of the journal valid and corrupt the
        // rest.
        let mut first = first_block(&self.file)?;
        first.memory[first.start..][..8].fill(0);
        self.write(first.bytes(), 0)?;
        (self.next_sequence, self.end) = (random_sequence(), 0);
        self.partial_block.clear();
        Ok(())
    }
}

/// A block-aligned buffer for direct I/O.
struct Blocks {
    memory: Vec<u8>,
    start: usize,
}

impl Blocks {
    fn bytes(&self) -> &[u8] {
        &self.memory[self.start..]
    }
}

/// Returns an aligned buffer in which `fill` has written `length` bytes, zero-padded to whole
/// blocks.
fn blocks(length: usize, fill: impl FnOnce(&mut Vec<u8>)) -> Blocks {
    let length = length.next_multiple_of(BLOCK);
    let mut memory: Vec<u8> = Vec::with_capacity(length + BLOCK);
    let start = memory.as_ptr().align_offset(BLOCK);
    memory.resize(start, 0);
    fill(&mut memory);
    memory.resize(start + length, 0);
    Blocks { memory, start }
}

/// Opens the file with `O_DIRECT`, or fails if the file system does not support it.
#[cfg(target_os = "linux")]
fn open_direct(path: &Path) -> io::Result<File> {
    let file = File::options().read(true).write(true).custom_flags(nix::libc::O_DIRECT).open(path)?;
    // Some file systems only report that on the first read or write.
    first_block(&file)?;
    Ok(file)
}

fn first_block(file: &File) -> io::Result<Blocks> {
    let mut first = blocks(BLOCK, |_| {});
    file.read_exact_at(&mut first.memory[first.start..], 0)?;
    Ok(first)
}

/// Returns a random starting sequence number. The range is so large that stale slots will not
/// match.
fn random_sequence() -> u64 {
    (rand::random::<u64>() >> 1).max(1)
}

fn sequence_number(slot: &[u8]) -> u64 {
    slot.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

/// Parses the first slot and returns its sequence number, record and length.
fn parse_slot(slots: &[u8]) -> Option<(u64, Stored, usize)> {
    let (head, rest) = slots.split_at_checked(HEAD)?;
    let key: Key = head[8..21].try_into().ok()?;
    let length = u32::from_be_bytes(head[21..].try_into().ok()?) as usize;
    let value = rest.get(..length)?;
    Record::parse(&key, value).is_ok().then(|| (sequence_number(head), (key, value.to_vec()), HEAD + length))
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

    fn replayed(path: &Path) -> Vec<Stored> {
        Journal::open(path).unwrap().1
    }

    #[test]
    fn replay_drops_a_torn_tail_and_detects_corruption() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("journal");
        let mut journal = opened(&path);
        for first in [0, 2, 4] {
            assert!(journal.add(&records(first)).unwrap());
        }
        let length = journal.end / 3;
        assert_eq!(replayed(&path), [records(0), records(2), records(4)].concat());
        journal.clear().unwrap();
        assert!(replayed(&path).is_empty());
        // The slots after the new end are valid but stale.
        assert!(journal.add(&records(6)).unwrap());
        assert_eq!(replayed(&path), records(6));
        let mut reopened = opened(&path);
        for first in [8, 10] {
            assert!(reopened.add(&records(first)).unwrap());
        }
        let whole = std::fs::read(&path).unwrap();
        // Skip the last write's sequence number: with a flipped bit it can look like another
        // write's.
        for byte in (8..3 * length).filter(|byte| byte / length < 2 || byte % length >= 8) {
            let mut bad = whole.clone();
            bad[byte] ^= 1;
            std::fs::write(&path, bad).unwrap();
            let left = Journal::open(&path).map(|(_, left)| left).map_err(|error| error.kind());
            let expected = match byte / length {
                // This could be a torn write.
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
        assert_eq!(replayed(&path).len(), written);
    }
}
