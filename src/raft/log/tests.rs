//! Tests for the on-disk log: crash recovery, torn writes, corruption and locking.

use super::backend::{Change, LogBackend, LogSource, Recovered};
use super::disk::DiskLog;
use super::record::{self, Record, RecordError};
use super::*;
use crate::RaftError;
use crate::engine::{Payload, Proposal, ProposalKind, log_id};
use bytes::Bytes;
use openraft::impls::leader_id_std::LeaderId;
use openraft::type_config::TypeConfigExt;
use std::path::Path;
use uuid::Uuid;

fn entry(term: u64, index: u64, size: usize) -> Entry {
    let bytes = Bytes::from(vec![(index % 251) as u8; size]);
    Entry { log_id: log_id(term, index), payload: Payload::Normal(Proposal::encoded(ProposalKind::Command, bytes)) }
}

fn entries(term: u64, range: std::ops::Range<u64>, size: usize) -> Vec<Entry> {
    range.map(|index| entry(term, index, size)).collect()
}

fn vote(term: u64) -> Vote {
    Vote { leader_id: LeaderId { term, voted_for: Uuid::from_u128(5) }, committed: true }
}

fn open(dir: &Path) -> (DiskLog, Recovered) {
    DiskLog::open(dir, CACHE_BYTES).unwrap()
}

/// Retries while the directory is locked. A child just forked by another test holds a copy of every
/// descriptor until it calls `exec`, so a lock can briefly outlive its owner.
fn retry_while_locked<T, E: std::fmt::Display>(mut attempt: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    let start = std::time::Instant::now();
    loop {
        match attempt() {
            Err(error) if start.elapsed().as_secs() < 10 && error.to_string().contains("could not acquire lock") => {
                std::thread::yield_now()
            }
            outcome => return outcome,
        }
    }
}

/// Returns the index, term and payload length of each entry.
fn shape(entries: &[Entry]) -> Vec<(u64, u64, usize)> {
    let len = |entry: &Entry| match &entry.payload {
        Payload::Normal(proposal) => {
            assert!(proposal.bytes.iter().all(|byte| *byte == (entry.log_id.index % 251) as u8));
            proposal.bytes.len()
        }
        _ => 0,
    };
    entries.iter().map(|entry| (entry.log_id.index, entry.log_id.leader_id.term, len(entry))).collect()
}

fn expected(term: u64, range: std::ops::Range<u64>, size: usize) -> Vec<(u64, u64, usize)> {
    range.map(|index| (index, term, size)).collect()
}

/// Modifies a stored record directly, or removes it if `change` returns `false`.
fn tamper(dir: &Path, key: &[u8], change: impl FnOnce(&mut Vec<u8>) -> bool) {
    let db = retry_while_locked(|| sled::Config::new().path(dir).segment_size(1 << 20).open()).unwrap();
    let mut value = db.get(key).unwrap().expect("the record is there").to_vec();
    match change(&mut value) {
        true => db.insert(key, value).map(drop).unwrap(),
        false => db.remove(key).map(drop).unwrap(),
    }
    db.flush().unwrap();
}

#[test]
fn committed_changes_survive_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, recovered) = open(dir.path());
    assert!(recovered.last.is_none() && recovered.vote.is_none());
    log.commit(&[Change::Vote(vote(3)), Change::Append(entries(3, 0..100, 64))], None).unwrap();
    log.commit(&[Change::Append(entries(3, 100..101, 64))], Some(log_id(3, 99))).unwrap();
    drop(log);
    let (log, recovered) = open(dir.path());
    assert_eq!(recovered.vote, Some(vote(3)));
    assert_eq!(recovered.committed, Some(log_id(3, 99)));
    assert_eq!(recovered.last, Some(log_id(3, 100)));
    assert_eq!(shape(&recovered.tail), expected(3, 0..101, 64));
    assert_eq!(shape(&log.source().read(40, 60).unwrap()), expected(3, 40..60, 64));
}

/// Copies an open log's files, as a crash would leave them.
fn crash_copy(dir: &Path) -> tempfile::TempDir {
    let copy = tempfile::tempdir().unwrap();
    std::fs::create_dir(copy.path().join("blobs")).unwrap();
    for name in ["conf", "db", "end", "journal"] {
        std::fs::copy(dir.join(name), copy.path().join(name)).unwrap();
    }
    copy
}

#[test]
fn a_crash_at_any_time_loses_nothing_that_was_acknowledged() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _) = open(dir.path());
    log.commit(&[Change::Vote(vote(1))], None).unwrap();
    let mut last: u64 = 0;
    // Small appends fill the journal several times. Large appends, votes and truncations bypass it.
    for round in 0..60u64 {
        let size = if round % 7 == 3 { 200_000 } else { 2_000 };
        for _ in 0..if size > 2_000 { 1 } else { 20 } {
            let committed = log_id(1, last.saturating_sub(5));
            log.commit(&[Change::Append(entries(1, last..last + 3, size))], Some(committed)).unwrap();
            last += 3;
        }
        match round % 10 {
            4 => log.commit(&[Change::Vote(vote(round))], None).unwrap(),
            6 => {
                last -= 5;
                log.commit(&[Change::TruncateAfter(Some(log_id(1, last - 1)))], None).unwrap();
            }
            _ => {}
        }
        let copy = crash_copy(dir.path());
        let (reopened, recovered) = open(copy.path());
        assert_eq!(recovered.last, Some(log_id(1, last - 1)), "round {round}");
        let newest = shape(&reopened.source().read(last - 30, last).unwrap());
        assert!(newest.iter().map(|(index, ..)| *index).eq(last - 30..last), "round {round}");
    }
}

#[test]
fn operations_during_checkpoint_lose_and_duplicate_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _) = open(dir.path());
    let mut next = 0;
    let append = |log: &mut DiskLog, next: &mut u64| {
        log.commit(&[Change::Append(entries(1, *next..*next + 30, 2_000))], None).unwrap();
        *next += 30;
    };
    for event in ["a crash", "more entries", "a truncation", "a failed write", "a stop"] {
        while log.checkpointer.is_none() {
            append(&mut log, &mut next);
        }
        match event {
            "a crash" => {
                while log.checkpointer.as_ref().is_some_and(|checkpointer| !checkpointer.is_finished()) {
                    std::thread::yield_now();
                }
            }
            "more entries" => (0..15).for_each(|_| append(&mut log, &mut next)),
            "a truncation" => {
                next -= 45;
                log.commit(&[Change::TruncateAfter(Some(log_id(1, next - 1)))], None).unwrap();
            }
            "a failed write" => {
                log.failed = true;
                append(&mut log, &mut next);
                log.checkpoint().unwrap();
            }
            _ => {
                drop(log);
                log = open(dir.path()).0;
            }
        }
        let copy = crash_copy(dir.path());
        let (reopened, recovered) = open(copy.path());
        assert_eq!(recovered.last, Some(log_id(1, next - 1)), "{event}");
        for log in [&log, &reopened] {
            assert_eq!(shape(&log.source().read(0, next).unwrap()), expected(1, 0..next, 2_000), "{event}");
        }
        log.checkpoint().unwrap();
    }
}

#[test]
fn a_flipped_byte_in_the_journal_is_noticed() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _) = open(dir.path());
    for index in 0..4 {
        log.commit(&[Change::Append(vec![entry(1, index, 20)])], None).unwrap();
    }
    for byte in (0..300).step_by(11) {
        let copy = crash_copy(dir.path());
        let path = copy.path().join("journal");
        let mut bad = std::fs::read(&path).unwrap();
        bad[byte] ^= 1;
        std::fs::write(&path, bad).unwrap();
        let message = open_error(copy.path());
        assert!(message.contains("journal is corrupt"), "byte {byte}: {message}");
    }
}

#[test]
fn missing_files_are_detected_and_temporary_files_ignored() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _) = open(dir.path());
    log.commit(&[Change::Vote(vote(1)), Change::Append(entries(1, 0..4, 20))], None).unwrap();
    log.commit(&[Change::Append(entries(1, 4..8, 20))], None).unwrap();
    for missing in [&["end"][..], &["journal"], &["end", "journal"]] {
        let copy = crash_copy(dir.path());
        missing.iter().for_each(|name| std::fs::remove_file(copy.path().join(name)).unwrap());
        let message = open_error(copy.path());
        assert!(message.contains(&format!("{} is corrupt", missing[0])), "{missing:?}: {message}");
        let copy = crash_copy(dir.path());
        missing.iter().for_each(|name| std::fs::write(copy.path().join(name), "").unwrap());
        open_error(copy.path());
    }
    drop(log);
    std::fs::write(dir.path().join("snap.0000000000005678.generating"), "").unwrap();
    assert_eq!(open(dir.path()).1.last, Some(log_id(1, 7)));
}

#[test]
fn large_and_small_entries_share_a_log() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _) = open(dir.path());
    let sizes = [10, record::BODY_MAX * 3, 5, record::BODY_MAX, 0, 900_000, 7];
    let all: Vec<_> = sizes.iter().enumerate().map(|(index, size)| entry(1, index as u64, *size)).collect();
    log.commit(&[Change::Append(all)], None).unwrap();
    drop(log);
    let (log, recovered) = open(dir.path());
    let lens: Vec<_> = shape(&recovered.tail).into_iter().map(|(.., len)| len).collect();
    assert_eq!(lens, sizes);
    for index in 0..sizes.len() as u64 {
        assert_eq!(shape(&log.source().read(index, index + 1).unwrap())[0].2, sizes[index as usize]);
    }
    // No data may end up in blob files, which sled never syncs.
    assert_eq!(std::fs::read_dir(dir.path().join("blobs")).unwrap().count(), 0);
}

#[test]
fn many_full_records_stay_in_the_synced_file() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _) = open(dir.path());
    for batch in 0..300 {
        log.commit(&[Change::Append(entries(1, batch * 40..batch * 40 + 40, 280))], None).unwrap();
    }
    assert_eq!(std::fs::read_dir(dir.path().join("blobs")).unwrap().count(), 0);
}

#[test]
fn truncation_rewrites_the_record_that_it_cuts() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _) = open(dir.path());
    log.commit(&[Change::Append(entries(1, 0..10, 16)), Change::TruncateAfter(Some(log_id(1, 4)))], None).unwrap();
    log.commit(&[Change::Append(entries(2, 5..8, 32))], None).unwrap();
    drop(log);
    let (mut log, recovered) = open(dir.path());
    let mut both = expected(1, 0..5, 16);
    both.extend(expected(2, 5..8, 32));
    assert_eq!(shape(&recovered.tail), both);
    log.commit(&[Change::TruncateAfter(None)], None).unwrap();
    drop(log);
    assert!(open(dir.path()).1.last.is_none());
}

#[test]
fn purge_keeps_later_entries() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _) = open(dir.path());
    for batch in 0..1000 {
        log.commit(&[Change::Append(entries(1, batch * 3..batch * 3 + 3, 800))], None).unwrap();
    }
    log.commit(&[Change::Purge(log_id(1, 2000))], None).unwrap();
    while log.purge_step().unwrap() {}
    log.commit(&[Change::Append(entries(1, 3000..3001, 800))], None).unwrap();
    drop(log);
    let (log, recovered) = open(dir.path());
    assert_eq!((recovered.purged, recovered.last), (Some(log_id(1, 2000)), Some(log_id(1, 3000))));
    assert_eq!(shape(&recovered.tail), expected(1, 2001..3001, 800));
    assert_eq!(shape(&log.source().read(2001, 2003).unwrap()), expected(1, 2001..2003, 800));
    drop(log);
    let db = retry_while_locked(|| sled::Config::new().path(dir.path()).segment_size(1 << 20).open()).unwrap();
    let begins: Vec<u64> = db.scan_prefix(b"e").keys().map(|key| record::parse_key(&key.unwrap()).unwrap().0).collect();
    assert!(begins.len() > 50 && begins[0] <= 2001 && begins[1] > 2001, "{begins:?}");
}

#[test]
fn purge_beyond_the_end_restarts_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _) = open(dir.path());
    log.commit(&[Change::Append(entries(1, 0..5, 8)), Change::Purge(log_id(4, 90))], None).unwrap();
    log.commit(&[Change::Append(entries(4, 91..93, 8))], None).unwrap();
    drop(log);
    let (_, recovered) = open(dir.path());
    assert_eq!((recovered.purged, shape(&recovered.tail)), (Some(log_id(4, 90)), expected(4, 91..93, 8)));
}

#[test]
fn torn_last_record_is_dropped() {
    let cases: [fn(&mut Vec<u8>) -> bool; 3] = [
        |value| {
            value.truncate(40);
            true
        },
        |value| {
            value.truncate(7);
            true
        },
        |_| false,
    ];
    for (case, cut) in cases.into_iter().enumerate() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, _) = open(dir.path());
        log.commit(&[Change::Append(entries(1, 0..5, 16))], None).unwrap();
        log.commit(&[Change::Append(vec![entry(1, 5, record::BODY_MAX * 2)])], Some(log_id(1, 4))).unwrap();
        drop(log);
        // The process died before the acknowledgement, and therefore before the mark was written.
        let mut mark = mark::Mark::open(&dir.path().join("end")).unwrap();
        mark.lower(Some(log_id(1, 4))).unwrap();
        tamper(dir.path(), &record::key(5, 2), cut);
        let (mut log, recovered) = open(dir.path());
        assert_eq!(shape(&recovered.tail), expected(1, 0..5, 16), "case {case}");
        log.commit(&[Change::Append(entries(2, 5..7, 16))], None).unwrap();
        drop(log);
        assert_eq!(open(dir.path()).1.last, Some(log_id(2, 6)));
    }
}

fn open_error(dir: &Path) -> String {
    match DiskLog::open(dir, CACHE_BYTES) {
        Ok(_) => panic!("a corrupt log was opened"),
        Err(error) => error.to_string(),
    }
}

#[test]
fn corruption_fails_startup_and_names_file_and_remedy() {
    let flip = |value: &mut Vec<u8>| {
        let at = value.len() - 3;
        value[at] ^= 1;
        true
    };
    let cut = |value: &mut Vec<u8>| {
        value.truncate(50);
        true
    };
    let gone = |_: &mut Vec<u8>| false;
    type Tampering = dyn Fn(&mut Vec<u8>) -> bool;
    let cases: [(&str, u64, &Tampering); 5] = [
        ("the record of raft entry 5 cannot be used: its checksum does not match", 5, &flip),
        ("the record of raft entry 5 is truncated", 5, &cut),
        ("raft entry 5 is missing, 10 follows", 5, &gone),
        ("the record of raft entry 15 cannot be used: its checksum does not match", 15, &flip),
        ("raft entry 0 is missing, 5 follows", 0, &gone),
    ];
    for (reason, first, change) in cases {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, _) = open(dir.path());
        for first in [0, 5, 10, 15] {
            // Storing a vote forces the preceding entries into the database.
            log.commit(&[Change::Append(entries(1, first..first + 5, 16)), Change::Vote(vote(1))], None).unwrap();
        }
        drop(log);
        tamper(dir.path(), &record::key(first, 0), change);
        let message = open_error(dir.path());
        assert!(message.contains(reason), "{message}");
        assert!(message.contains(&dir.path().join("db").display().to_string()), "{message}");
        assert!(message.contains("let it join again"), "{message}");
    }
}

#[test]
fn commit_index_may_be_ahead_of_the_stored_log() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _) = open(dir.path());
    log.commit(&[Change::Append(entries(1, 0..5, 16))], None).unwrap();
    log.commit(&[Change::Append(entries(1, 5..6, 16))], Some(log_id(1, 9))).unwrap();
    drop(log);
    // A quorum of other servers committed entries 6 to 9 before this one wrote them.
    assert_eq!(open(dir.path()).1.committed, Some(log_id(1, 5)));
}

#[test]
fn second_server_in_same_directory_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let (_log, _) = open(dir.path());
    let error = DiskLog::open(dir.path(), CACHE_BYTES).err().expect("the directory is taken");
    assert!(matches!(error, RaftError::InUse(_)), "{error}");
    assert!(error.to_string().contains("two servers cannot share one data directory"));
}

#[test]
fn directory_creation_error_includes_path() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("data");
    std::fs::write(&file, "").unwrap();
    let error = DiskLog::open(&file.join("raft/log"), CACHE_BYTES).err().expect("a file is in the way");
    assert!(matches!(&error, RaftError::Access(..)), "{error}");
    assert!(
        error.to_string().contains("data/raft/log") && error.to_string().contains("must belong to the user"),
        "{error}"
    );
}

#[test]
fn truncated_and_bit_flipped_records_are_detected() {
    let (key, value) = record::pack(&entries(7, 3..6, 20), Some(log_id(7, 2))).remove(0);
    let whole = Record::parse(&key, &value).unwrap();
    assert_eq!((whole.more, whole.count, whole.commit), (false, 3, Some(log_id(7, 2))));
    for len in 0..value.len() {
        assert_eq!(Record::parse(&key, &value[..len]).err(), Some(RecordError::Incomplete), "{len}");
    }
    for bit in 0..value.len() * 8 {
        let mut bad = value.clone();
        bad[bit / 8] ^= 1 << (bit % 8);
        assert!(Record::parse(&key, &bad).is_err(), "bit {bit}");
    }
    let other = record::key(4, 0);
    assert!(Record::parse(&other, &value).is_err(), "a record under another key");
}

async fn append(log: &mut LogStore, entries: Vec<Entry>) {
    let (sender, done) = TypeConfig::oneshot();
    log.append(entries, IOFlushed::signal(sender)).await.unwrap();
    done.await.unwrap().unwrap();
}

fn store(dir: &Path) -> LogStore {
    let (backend, recovered) = open(dir);
    LogStore::new(Box::new(backend), recovered).unwrap()
}

#[tokio::test]
async fn readers_see_memory_and_disk_as_one_log() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = store(dir.path());
    for batch in 0..40u64 {
        append(&mut log, entries(1, batch * 300..batch * 300 + 300, 100)).await;
    }
    let first = log.0.tail.read().first();
    assert!(first > 0, "memory holds only the newest entries");
    let all = log.try_get_log_entries(..).await.unwrap();
    assert_eq!(shape(&all), expected(1, 0..12_000, 100));
    let across = log.try_get_log_entries(first - 5..first + 5).await.unwrap();
    assert_eq!(shape(&across), expected(1, first - 5..first + 5, 100));

    log.truncate_after(Some(log_id(1, first - 10))).await.unwrap();
    append(&mut log, entries(2, first - 9..first + 3, 6)).await;
    let seam = log.try_get_log_entries(first - 12..=first + 2).await.unwrap();
    let mut both = expected(1, first - 12..first - 9, 100);
    both.extend(expected(2, first - 9..first + 3, 6));
    assert_eq!(shape(&seam), both);

    log.purge(log_id(1, 20)).await.unwrap();
    assert_eq!(log.try_get_log_entries(..25).await.unwrap().first().unwrap().log_id, log_id(1, 21));
    log.save_vote(&vote(9)).await.unwrap();
    log.close();
    drop(log);

    let mut log = store(dir.path());
    assert_eq!(log.read_vote().await.unwrap(), Some(vote(9)));
    let state = log.get_log_state().await.unwrap();
    assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(log_id(1, 20)), Some(log_id(2, first + 2))));
}

#[tokio::test]
async fn appends_that_arrive_during_a_sync_share_the_next_one() {
    /// Reports the size of each batch, then blocks until it is released.
    struct Slow(std::sync::mpsc::Sender<usize>, std::sync::mpsc::Receiver<()>);
    impl LogBackend for Slow {
        fn commit(&mut self, changes: &[Change], _committed: Option<LogId>) -> io::Result<()> {
            self.0.send(changes.len()).unwrap();
            self.1.recv().unwrap();
            Ok(())
        }
        fn source(&self) -> Arc<dyn LogSource> {
            backend::MemoryLog::default().source()
        }
    }
    let (count, counts) = std::sync::mpsc::channel();
    let (go, gate) = std::sync::mpsc::channel();
    let mut log = LogStore::new(Box::new(Slow(count, gate)), Recovered::default()).unwrap();
    let mut waiting = Vec::new();
    for index in 0..50 {
        let (sender, done) = TypeConfig::oneshot();
        log.append(vec![entry(1, index, 1)], IOFlushed::signal(sender)).await.unwrap();
        waiting.push(done);
        if index == 0 {
            assert_eq!(counts.recv().unwrap(), 1);
        }
    }
    go.send(()).unwrap();
    go.send(()).unwrap();
    for done in waiting {
        done.await.unwrap().unwrap();
    }
    assert_eq!(counts.try_iter().collect::<Vec<_>>(), [49]);
}

#[tokio::test]
async fn a_full_disk_is_waited_for() {
    #[derive(Default)]
    struct Full(std::sync::atomic::AtomicBool);
    impl LogBackend for Full {
        fn commit(&mut self, _changes: &[Change], _committed: Option<LogId>) -> io::Result<()> {
            match self.0.swap(true, std::sync::atomic::Ordering::SeqCst) {
                false => Err(io::Error::from(io::ErrorKind::StorageFull)),
                true => Ok(()),
            }
        }
        fn source(&self) -> Arc<dyn LogSource> {
            backend::MemoryLog::default().source()
        }
    }
    let mut log = LogStore::new(Box::new(Full::default()), Recovered::default()).unwrap();
    let mut read_only = log.read_only_reason();
    let (sender, done) = TypeConfig::oneshot();
    log.append(vec![entry(1, 0, 1)], IOFlushed::signal(sender)).await.unwrap();
    let reason = read_only.wait_for(Option::is_some).await.unwrap().clone().unwrap();
    assert!(reason.contains("read-only until there is space again"), "{reason}");
    done.await.unwrap().unwrap();
    assert!(log.read_only_reason().borrow().is_none());
}

#[test]
fn flipped_database_byte_never_silently_shortens_log() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _) = open(dir.path());
    log.commit(&[Change::Vote(vote(4))], None).unwrap();
    for index in 0..300 {
        log.commit(&[Change::Append(vec![entry(4, index, 200)])], None).unwrap();
    }
    drop(log);
    let good = std::fs::read(dir.path().join("db")).unwrap();
    let mut rejected = 0;
    for case in 0..24 {
        let copy = crash_copy(dir.path());
        let mut bad = good.clone();
        bad[good.len() * case / 24 + 777] ^= 0x55;
        std::fs::write(copy.path().join("db"), bad).unwrap();
        match DiskLog::open(copy.path(), CACHE_BYTES) {
            // The byte was in a page that has since been rewritten.
            Ok((_, recovered)) => {
                assert_eq!((recovered.last, recovered.vote), (Some(log_id(4, 299)), Some(vote(4))), "case {case}")
            }
            Err(RaftError::Corrupt { .. } | RaftError::Engine(_)) => rejected += 1,
            Err(other) => panic!("case {case}: {other}"),
        }
    }
    assert!(rejected > 0, "none of the flipped bytes mattered");
}

#[test]
fn truncation_and_a_lost_mark_do_not_stop_the_start() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _) = open(dir.path());
    log.commit(&[Change::Append(entries(1, 0..10, 16))], None).unwrap();
    log.commit(&[Change::TruncateAfter(Some(log_id(1, 3)))], None).unwrap();
    drop(log);
    assert_eq!(open(dir.path()).1.last, Some(log_id(1, 3)));
    std::fs::remove_file(dir.path().join("end")).unwrap();
    assert_eq!(open(dir.path()).1.last, Some(log_id(1, 3)));
}

#[test]
fn a_corrupt_mark_stops_the_start() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _) = open(dir.path());
    log.commit(&[Change::Vote(vote(1)), Change::Append(entries(1, 0..4, 20))], None).unwrap();
    log.commit(&[Change::Append(entries(1, 4..8, 20))], None).unwrap();
    let good = std::fs::read(dir.path().join("end")).unwrap();
    let mut flipped = good.clone();
    flipped[9] ^= 1;
    for bad in [&flipped[..], &good[..30], &[0; 64], &[9; 64]] {
        let copy = crash_copy(dir.path());
        std::fs::write(copy.path().join("end"), bad).unwrap();
        // A failed start must not repair the mark for the next one.
        for _ in 0..2 {
            let error = open_error(copy.path());
            assert!(error.contains("end is corrupt"), "{bad:?}: {error}");
        }
    }
}

#[test]
fn stale_vote_fails_startup() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _) = open(dir.path());
    log.commit(&[Change::Vote(vote(4))], None).unwrap();
    drop(log);
    tamper(dir.path(), b"m/vote", |value| {
        *value = codec::encode_vote(&vote(3));
        true
    });
    assert!(open_error(dir.path()).contains("older vote"));
}

#[test]
fn vote_stored_only_in_mark_is_recovered() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _) = open(dir.path());
    log.commit(&[Change::Vote(vote(2)), Change::Append(entries(2, 0..3, 8))], None).unwrap();
    assert!(log.save_vote_in_place(&vote(5)).unwrap());
    drop(log);
    let (mut log, recovered) = open(dir.path());
    assert_eq!((recovered.vote, recovered.last), (Some(vote(5)), Some(log_id(2, 2))));
    // The next write moves the vote into the database.
    log.commit(&[Change::Append(entries(5, 3..4, 8))], None).unwrap();
    drop(log);
    // Clear the mark, so that the vote can only come from the database.
    mark::Mark::open(&dir.path().join("end")).unwrap().write(None, None).unwrap();
    assert_eq!(open(dir.path()).1.vote, Some(vote(5)));
}

#[test]
fn shrink_reclaims_space_of_purged_entries() {
    let dir = tempfile::tempdir().unwrap();
    let log_dir = dir.path().join("log");
    let (mut log, _) = open(&log_dir);
    log.commit(&[Change::Vote(vote(1))], None).unwrap();
    for index in 0..60 {
        log.commit(&[Change::Append(vec![entry(1, index, 400_000)])], None).unwrap();
    }
    log.commit(&[Change::Purge(log_id(1, 56))], None).unwrap();
    let size = || std::fs::metadata(log_dir.join("db")).unwrap().len();
    assert!(size() > 24 << 20);
    let source = log.source();
    log.shrink(3 * 400_000).unwrap();
    assert!(size() < 6 << 20, "{}", size());
    assert_eq!(shape(&source.read(57, 60).unwrap()), expected(1, 57..60, 400_000), "existing readers keep working");
    log.commit(&[Change::Append(entries(1, 60..61, 8))], None).unwrap();
    drop((log, source));
    let names = || {
        let entries = std::fs::read_dir(dir.path()).unwrap();
        let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    };
    assert_eq!(names(), ["log"]);

    // Simulate a crash between the two renames, and one before them.
    let copy = |to: &str| {
        let copied = std::process::Command::new("cp").arg("-r").arg(&log_dir).arg(dir.path().join(to)).status();
        assert!(copied.unwrap().success());
    };
    for crash in ["between", "before"] {
        copy("log.new");
        match crash {
            "between" => std::fs::rename(&log_dir, dir.path().join("log.old")).unwrap(),
            _ => std::fs::remove_file(dir.path().join("log.new/db")).unwrap(),
        }
        let (log, recovered) = open(&log_dir);
        assert_eq!((recovered.vote, recovered.purged), (Some(vote(1)), Some(log_id(1, 56))), "{crash}");
        assert_eq!((recovered.last, recovered.sizes.bytes_from(0)), (Some(log_id(1, 60)), 3 * 400_018 + 26), "{crash}");
        drop(log);
        assert_eq!(names(), ["log"], "{crash}");
    }
}

#[tokio::test]
async fn votes_and_purges_do_not_wait_for_space() {
    /// A full disk that has space again after a purge.
    struct Full(Arc<parking_lot::Mutex<(bool, Vec<String>)>>);
    impl LogBackend for Full {
        fn commit(&mut self, changes: &[Change], _committed: Option<LogId>) -> io::Result<()> {
            let mut disk = self.0.lock();
            for change in changes {
                disk.0 |= matches!(change, Change::Purge(_));
                disk.1.push(format!("{change:?}").split('(').next().unwrap_or_default().to_owned());
            }
            Ok(())
        }
        fn save_vote_in_place(&mut self, _vote: &Vote) -> io::Result<bool> {
            self.0.lock().1.push("Vote in place".into());
            Ok(true)
        }
        fn free_bytes(&self) -> u64 {
            if self.0.lock().0 { u64::MAX } else { 0 }
        }
        fn source(&self) -> Arc<dyn LogSource> {
            backend::MemoryLog::default().source()
        }
    }
    let disk = Arc::new(parking_lot::Mutex::new((false, Vec::new())));
    let mut log = LogStore::new(Box::new(Full(disk.clone())), Recovered::default()).unwrap();
    log.save_vote(&vote(1)).await.unwrap();
    let (sender, done) = TypeConfig::oneshot();
    log.append(entries(1, 0..5, 8), IOFlushed::signal(sender)).await.unwrap();
    let mut read_only = log.read_only_reason();
    let reason = read_only.wait_for(Option::is_some).await.unwrap().clone().unwrap();
    assert!(reason.contains("read-only until there is space again"), "{reason}");
    log.snapshot_requested().await;
    log.save_vote(&vote(2)).await.unwrap();
    log.purge(log_id(1, 2)).await.unwrap();
    done.await.unwrap().unwrap();
    read_only.wait_for(Option::is_none).await.unwrap();
    assert_eq!(disk.lock().1, ["Vote in place", "Vote in place", "Purge", "Append"]);
}
