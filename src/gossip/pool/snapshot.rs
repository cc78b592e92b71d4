//! The Serf snapshot: members and Lamport clocks persisted across restarts (`spec/gossip.md` 4.7).
//!
//! It is an append-only text file with one record per line, compacted when it grows too large.

#![allow(clippy::disallowed_methods, reason = "a simulated server has no snapshot file")]

use crate::serf::{Clocks, Event, Layer, Logger, Member};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tribune_telemetry::metrics;
use tribune_types::error::os_message;

/// Files up to this size in bytes are never compacted.
const MIN_COMPACT_SIZE: u64 = 128 * 1024;
/// Estimated size of a member's record, bytes.
const BYTES_PER_NODE: u64 = 128;
/// The file is compacted when it exceeds its estimated minimum size by this factor.
const COMPACT_FACTOR: u64 = 2;
/// Minimum time between attempts to recover from a write error by compacting.
const RECOVERY_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum number of bytes read at startup, far more than a compacted file needs.
const MAX_FILE_BYTES: u64 = 256 << 20;

/// One line of the snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// A member is alive.
    Alive(String, String),
    /// A member left or failed.
    NotAlive(String),
    /// Member clock.
    Clock(u64),
    /// Lamport time of the latest user event.
    EventClock(u64),
    /// Lamport time of the latest query.
    QueryClock(u64),
    /// The local node is leaving.
    Leave,
}

impl Record {
    /// Returns the records to append for an event.
    pub fn from_event(event: &Event) -> Vec<Record> {
        let not_alive = |members: &[_]| {
            members.iter().map(|member: &std::sync::Arc<Member>| Record::NotAlive(member.name.clone())).collect()
        };
        match event {
            Event::Join(members) => {
                members.iter().map(|member| Record::Alive(member.name.clone(), member.socket().to_string())).collect()
            }
            Event::Leave(members) | Event::Failed(members) => not_alive(members),
            Event::User(event) => vec![Record::EventClock(event.ltime)],
            Event::Query(query) => vec![Record::QueryClock(query.ltime)],
            Event::Update(_) | Event::Reap(_) => Vec::new(),
        }
    }

    /// Returns whether this record is still written after a leave.
    fn survives_leave(&self) -> bool {
        matches!(self, Record::Clock(_))
    }
}

/// The members and clocks stored in a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    /// Address by name.
    pub alive: BTreeMap<String, String>,
    /// The Lamport clocks.
    pub clocks: Clocks,
}

impl State {
    /// Replays the records in `text`, ignoring an incomplete last line. Also returns the
    /// unrecognized lines.
    pub fn replay(text: &str, rejoin_after_leave: bool) -> (State, Vec<String>) {
        let mut state = State::default();
        let mut unrecognized = Vec::new();
        let complete = text.rfind('\n').map_or("", |end| &text[..end]);
        for line in complete.lines() {
            if !state.replay_line(line, rejoin_after_leave) {
                unrecognized.push(line.to_owned());
            }
        }
        (state, unrecognized)
    }

    fn replay_line(&mut self, line: &str, rejoin_after_leave: bool) -> bool {
        if line == "leave" {
            if !rejoin_after_leave {
                *self = State::default();
            }
            return true;
        }
        let Some((kind, value)) = line.split_once(": ") else { return line.starts_with('#') };
        let clock = match kind {
            "alive" => {
                let Some((name, address)) = value.rsplit_once(' ') else { return false };
                self.alive.insert(name.to_owned(), address.to_owned());
                return true;
            }
            "not-alive" => {
                self.alive.remove(value);
                return true;
            }
            "clock" => &mut self.clocks.member,
            "event-clock" => &mut self.clocks.event,
            "query-clock" => &mut self.clocks.query,
            "coordinate" => return true,
            _ => return line.starts_with('#'),
        };
        let Ok(time) = value.parse() else { return false };
        *clock = time;
        true
    }

    /// Applies a record and appends its line to `lines`. Clock values that are not newer are
    /// skipped.
    fn apply(&mut self, record: &Record, lines: &mut String) {
        if let Record::Alive(name, _) | Record::NotAlive(name) = record
            && name.contains(['\n', '\r'])
        {
            return;
        }
        let advance = |clock: &mut u64, time: u64| time > *clock && std::mem::replace(clock, time) != time;
        let written = match record {
            Record::Alive(name, address) => {
                self.alive.insert(name.clone(), address.clone());
                writeln!(lines, "alive: {name} {address}")
            }
            Record::NotAlive(name) => {
                self.alive.remove(name);
                writeln!(lines, "not-alive: {name}")
            }
            Record::Clock(time) if advance(&mut self.clocks.member, *time) => writeln!(lines, "clock: {time}"),
            Record::EventClock(time) if advance(&mut self.clocks.event, *time) => {
                writeln!(lines, "event-clock: {time}")
            }
            Record::QueryClock(time) if advance(&mut self.clocks.query, *time) => {
                writeln!(lines, "query-clock: {time}")
            }
            Record::Leave => writeln!(lines, "leave"),
            Record::Clock(_) | Record::EventClock(_) | Record::QueryClock(_) => Ok(()),
        };
        written.expect("writing to a String cannot fail");
    }

    /// Returns the minimal file contents for this state.
    fn compact(&self) -> String {
        let mut text = String::new();
        for (name, address) in &self.alive {
            writeln!(text, "alive: {name} {address}").expect("writing to a String cannot fail");
        }
        let Clocks { member, event, query } = self.clocks;
        writeln!(text, "clock: {member}\nevent-clock: {event}\nquery-clock: {query}")
            .expect("writing to a String cannot fail");
        text
    }
}

/// An open snapshot file. Its methods do blocking I/O.
#[derive(Debug)]
pub struct Snapshot {
    path: PathBuf,
    file: File,
    size: u64,
    state: State,
    rejoin_after_leave: bool,
    leaving: bool,
    last_recovery: Option<Instant>,
    log: Logger,
}

impl Snapshot {
    /// Opens or creates the file and replays it.
    ///
    /// # Errors
    /// Returns an error if the file cannot be opened or read.
    pub fn open(path: &Path, rejoin_after_leave: bool, log: Logger) -> io::Result<Snapshot> {
        if let Some(directory) = path.parent() {
            std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        }
        let mut file = OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(path)?;
        let mut bytes = Vec::new();
        (&mut file).take(MAX_FILE_BYTES).read_to_end(&mut bytes)?;
        let (state, unrecognized) = State::replay(&String::from_utf8_lossy(&bytes), rejoin_after_leave);
        for line in unrecognized {
            log.warn(Layer::Serf, format_args!("Unrecognized snapshot line: {line}"));
        }
        // Remove an incomplete last line, which would corrupt the next record.
        let size = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end as u64 + 1);
        if size < bytes.len() as u64 {
            file.set_len(size)?;
        }
        let path = path.to_owned();
        Ok(Snapshot { path, file, size, state, rejoin_after_leave, leaving: false, last_recovery: None, log })
    }

    /// Returns the current members and clocks.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Appends records. A write error is logged, and compaction from memory is retried periodically
    /// until it succeeds.
    pub fn append(&mut self, records: &[Record]) {
        let started = Instant::now();
        let mut lines = String::new();
        let mut sync = false;
        for record in records {
            if self.leaving && !record.survives_leave() {
                continue;
            }
            self.state.apply(record, &mut lines);
            if *record == Record::Leave {
                self.leaving = true;
                sync = true;
                if !self.rejoin_after_leave {
                    self.state.alive.clear();
                }
            }
        }
        if lines.is_empty() {
            return;
        }
        let written = self.write(lines.as_bytes(), sync);
        metrics::measure_since("serf.snapshot.appendLine", started);
        if let Err(error) = written {
            self.log.error(Layer::Serf, format_args!("Failed to update snapshot: {}", os_message(&error)));
            self.recover();
        }
    }

    fn write(&mut self, lines: &[u8], sync: bool) -> io::Result<()> {
        self.file.write_all(lines)?;
        self.size += lines.len() as u64;
        if sync {
            self.file.sync_all()?;
        }
        let smallest = BYTES_PER_NODE * self.state.alive.len() as u64;
        if self.size > MIN_COMPACT_SIZE.max(COMPACT_FACTOR * smallest) { self.compact() } else { Ok(()) }
    }

    fn recover(&mut self) {
        if self.last_recovery.is_some_and(|last| last.elapsed() < RECOVERY_INTERVAL) {
            return;
        }
        self.last_recovery = Some(Instant::now());
        self.log.info(Layer::Serf, format_args!("Attempting compaction to recover from error..."));
        match self.compact() {
            Ok(()) => {
                let message = format_args!("Finished compaction, successfully recovered from error state");
                self.log.info(Layer::Serf, message);
            }
            Err(error) => {
                let message = format_args!("Compaction failed, will reattempt after {RECOVERY_INTERVAL:?}: {error}");
                self.log.error(Layer::Serf, message);
            }
        }
    }

    /// Rewrites the file with only the current state.
    fn compact(&mut self) -> io::Result<()> {
        let started = Instant::now();
        let mut temporary_path = self.path.clone().into_os_string();
        temporary_path.push(".compact");
        let text = self.state.compact();
        let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temporary_path)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        std::fs::rename(&temporary_path, &self.path)?;
        self.file = OpenOptions::new().append(true).open(&self.path)?;
        self.size = text.len() as u64;
        metrics::measure_since("serf.snapshot.compact", started);
        Ok(())
    }
}
