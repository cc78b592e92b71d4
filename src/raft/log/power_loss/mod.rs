//! Power-loss tests of the real log store: journal, sled database, mark, rebuild, and snapshots.
//!
//! A workload runs on a [`Disk`], which records an image at every sync call. Each image is crashed
//! in several ways and reopened. The log must open, and must equal the acknowledged state plus a
//! prefix of the changes in flight. Some of the reopened logs are recorded too, which tests a power
//! loss during recovery and a power loss after `kill -9`.
//!
//! The workload and the crashes are seeded; the timing of sled's threads is not.
//!
//! - `TRIBUNE_POWER_LOSS_SEEDS=0..100` runs a range of seeds instead of seed 0.
//! - `TRIBUNE_SKIP_SYNC=journal.rs:123` ignores the sync call on that line, to check that the tests
//!   notice. Run with `--nocapture` to list the calls that were reached.

mod disk;
mod snapshots;

pub(super) use disk::intercept;

use super::backend::{Change, LogBackend};
use super::disk::DiskLog;
use crate::engine::{Entry, LogId, Payload, Proposal, ProposalKind, Vote, log_id};
use crate::identity::{Fence, Identity};
use disk::{Crash, Disk, Image};
use openraft::impls::leader_id_std::LeaderId;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use uuid::Uuid;

fn seeds() -> Range<u64> {
    let Ok(range) = std::env::var("TRIBUNE_POWER_LOSS_SEEDS") else { return 0..1 };
    let (first, end) = range.split_once("..").expect("a range such as 0..100");
    first.parse().unwrap()..end.parse().unwrap()
}

/// The results of the crashes of one seed.
#[derive(Default)]
struct Report {
    /// Number of crashes by sync call.
    crashes: BTreeMap<String, usize>,
    failures: Vec<String>,
}

impl Report {
    fn add(&mut self, image: &Image, context: &str, failure: Option<String>) {
        *self.crashes.entry(image.site.clone()).or_default() += 1;
        self.failures.extend(failure.map(|failure| format!("{context}: {failure}")));
    }

    #[track_caller]
    fn assert_clean(&self, seed: u64) {
        println!("seed {seed}: {} crashes: {:?}", self.crashes.values().sum::<usize>(), self.crashes);
        assert!(self.failures.is_empty(), "seed {seed}:\n{}", self.failures.join("\n"));
    }
}

/// The logical contents of a log.
#[derive(Clone, Debug, Default, PartialEq)]
struct State {
    vote: Option<Vote>,
    identity: Identity,
    purged: Option<LogId>,
    /// ID and payload size of each entry.
    entries: Vec<(LogId, usize)>,
}

impl State {
    fn last(&self) -> Option<LogId> {
        self.entries.last().map(|(id, _)| *id).or(self.purged)
    }

    /// Returns this state and every state on the way through `changes`.
    fn steps(&self, changes: &[Change]) -> Vec<State> {
        let (mut state, mut steps) = (self.clone(), vec![self.clone()]);
        for change in changes {
            match change {
                Change::Append(entries) => {
                    for entry in entries {
                        state.entries.push((entry.log_id, payload(entry).len()));
                        steps.push(state.clone());
                    }
                }
                Change::TruncateAfter(last) => {
                    while state.entries.pop_if(|(id, _)| Some(id.index) > last.map(|last| last.index)).is_some() {
                        steps.push(state.clone());
                    }
                }
                Change::Vote(vote) => state.vote = Some(*vote),
                Change::Identity(identity) => state.identity = *identity,
                Change::Purge(upto) => {
                    state.purged = Some(*upto);
                    state.entries.retain(|(id, _)| id.index > upto.index);
                }
            }
            steps.push(state.clone());
        }
        steps
    }

    fn summary(&self) -> String {
        let position = |id: Option<LogId>| id.map(|id| (id.leader_id.term, id.index));
        let vote = self.vote.map(|vote| vote.leader_id.term);
        format!("vote {vote:?}, purged {:?}, last {:?}", position(self.purged), position(self.last()))
    }
}

fn entry(id: LogId, size: usize) -> Entry {
    let bytes = vec![(id.index * 7 + id.leader_id.term) as u8; size];
    Entry { log_id: id, payload: Payload::Normal(Proposal::encoded(ProposalKind::Command, bytes.into())) }
}

fn payload(entry: &Entry) -> &[u8] {
    match &entry.payload {
        Payload::Normal(proposal) => &proposal.bytes,
        _ => &[],
    }
}

/// How thoroughly the images of a workload are crashed.
#[derive(Clone, Copy)]
struct Effort {
    /// Probability that an image is crashed at all.
    share: f64,
    /// Crashes with a random mix for each image.
    reorders: usize,
    /// Probability of a second crash, during or soon after the recovery from the first.
    second_crash: f64,
}

impl Effort {
    const NONE: Effort = Effort { share: 0.0, reorders: 0, second_crash: 0.0 };
    const AFTER_RECOVERY: Effort = Effort { share: 0.5, reorders: 1, second_crash: 0.0 };
}

/// A log on a recorded disk, and the model of what it must contain.
struct Workload {
    log: Option<DiskLog>,
    disk: Disk,
    /// The acknowledged state.
    state: State,
    /// All entries that the cluster has committed.
    committed: BTreeSet<LogId>,
    term: u64,
    effort: Effort,
    rng: StdRng,
    /// The crash that this workload started from.
    origin: String,
    report: Report,
}

impl Workload {
    /// Runs `script` on a new log, once for each seed.
    fn run(effort: Effort, script: impl Fn(&mut Workload)) {
        for seed in seeds() {
            let mut workload = Workload {
                log: None,
                disk: Disk::new(),
                state: State::default(),
                committed: BTreeSet::new(),
                term: 1,
                effort,
                rng: StdRng::seed_from_u64(seed),
                origin: String::new(),
                report: Report::default(),
            };
            script(&mut workload);
            workload.report.assert_clean(seed);
        }
    }

    fn log(&mut self) -> &mut DiskLog {
        self.log.as_mut().expect("the log is open")
    }

    /// Checks the crash states of a step that must not change the contents of the log.
    fn check_unchanged(&mut self, step: &str) {
        let state = self.state.clone();
        self.check(step, &[state]);
    }

    fn open(&mut self) {
        self.log = Some(DiskLog::open(&self.disk.path().join("log"), 0).unwrap().0);
        self.check_unchanged("open");
    }

    fn close(&mut self) {
        self.log = None;
        self.check_unchanged("close");
        self.check_commit_index(Crash::LoseAll);
    }

    fn next_vote(&mut self) -> Vote {
        self.term += 1;
        Vote { leader_id: LeaderId { term: self.term, voted_for: Uuid::from_u128(5) }, committed: true }
    }

    fn entries_after(&mut self, last: Option<LogId>, count: u64, sizes: Range<usize>) -> Change {
        let first = last.map_or(0, |last| last.index + 1);
        let ids = (first..first + count).map(|index| log_id(self.term, index));
        Change::Append(ids.map(|id| entry(id, self.rng.random_range(sizes.clone()))).collect())
    }

    /// Commits `changes`, while the cluster has committed all but the last `uncommitted` entries of
    /// the result. As on a follower that is catching up, the commit index arrives before the write.
    fn commit(&mut self, name: &str, changes: &[Change], uncommitted: usize) {
        let steps = self.state.steps(changes);
        self.state = steps.last().unwrap().clone();
        self.advance_commit_index(uncommitted);
        let committed = self.committed.last().copied();
        self.log().commit(changes, committed).unwrap();
        self.check(name, &steps);
    }

    fn advance_commit_index(&mut self, uncommitted: usize) {
        let before = self.committed.last().copied();
        self.committed.extend(self.state.entries.iter().rev().skip(uncommitted).map(|(id, _)| *id));
        if let Some(committed) = self.committed.last().copied().filter(|id| Some(*id) > before) {
            self.log().source().store_committed(&committed);
        }
    }

    fn append(&mut self, count: u64, sizes: Range<usize>, uncommitted: usize) {
        let entries = self.entries_after(self.state.last(), count, sizes);
        self.commit("append", &[entries], uncommitted);
    }

    fn vote(&mut self) {
        let vote = self.next_vote();
        self.commit("vote", &[Change::Vote(vote)], usize::MAX);
    }

    fn identity(&mut self) {
        let fence = Some(Fence { term: self.term, last: self.state.last() });
        let identity = Identity { cluster: Some(Uuid::from_u128(self.rng.random())), fence, ..Identity::default() };
        self.commit("identity", &[Change::Identity(identity)], usize::MAX);
    }

    /// Stores a vote the way a full disk does.
    fn vote_in_mark(&mut self) {
        let vote = self.next_vote();
        let steps = self.state.steps(&[Change::Vote(vote)]);
        self.state.vote = Some(vote);
        assert!(self.log().save_vote_in_place(&vote).unwrap());
        self.check("vote in mark", &steps);
    }

    /// A new leader replaces the uncommitted entries with `count` of its own.
    fn replace_tail(&mut self, count: u64, uncommitted: usize) {
        let ids = self.state.entries.iter().map(|(id, _)| *id);
        let last = ids.filter(|id| self.committed.contains(id)).max().or(self.state.purged);
        let changes =
            [Change::Vote(self.next_vote()), Change::TruncateAfter(last), self.entries_after(last, count, 10..3000)];
        self.commit("replace tail", &changes, uncommitted);
    }

    /// Purges all but the last `remaining` entries.
    fn purge(&mut self, remaining: usize) {
        let (upto, _) = self.state.entries[self.state.entries.len() - remaining - 1];
        self.commit("purge", &[Change::Purge(upto)], remaining);
        while self.log().purge_step().unwrap() {}
        self.check_unchanged("tidy");
    }

    /// Purges beyond the end of the log, as the installation of a snapshot does.
    fn install_snapshot(&mut self) {
        self.advance_commit_index(0);
        let upto = log_id(self.term, self.state.last().map_or(0, |last| last.index) + 50);
        self.committed.insert(upto);
        self.commit("install snapshot", &[Change::Purge(upto)], 0);
    }

    fn rebuild(&mut self) {
        self.log().checkpoint().unwrap();
        self.log().rewrite().unwrap();
        self.check_unchanged("rebuild");
    }

    /// Crashes at each sync call of the last operation, where any of `steps` is valid, and again
    /// after the operation has returned.
    fn check(&mut self, operation: &str, steps: &[State]) {
        for image in self.disk.take_images() {
            if !self.rng.random_bool(self.effort.share) {
                continue;
            }
            self.crash(operation, &image, Crash::LoseTarget, steps, false);
            for _ in 0..self.effort.reorders {
                self.crash(operation, &image, Crash::Reorder, steps, false);
            }
            if self.rng.random_bool(self.effort.second_crash) {
                self.crash(operation, &image, Crash::Kill, steps, true);
            }
            if self.rng.random_bool(self.effort.second_crash / 3.0) {
                self.crash(operation, &image, Crash::Reorder, steps, true);
            }
        }
        if self.effort.share > 0.0 {
            let (image, acknowledged) = (self.disk.image(), [self.state.clone()]);
            self.crash(operation, &image, Crash::LoseAll, &acknowledged, false);
            if self.rng.random_bool(self.effort.share) {
                self.crash(operation, &image, Crash::Reorder, &acknowledged, false);
            }
        }
    }

    /// Checks that the latest commit index survives `crash`.
    fn check_commit_index(&mut self, crash: Crash) {
        let image = self.disk.image();
        let disk = image.crash(crash, &mut self.rng);
        let found = DiskLog::open(&disk.path().join("log"), 0).ok().and_then(|(_, found)| found.committed);
        let failure = (found.as_ref() != self.committed.last()).then(|| format!("the commit index is {found:?}"));
        self.report.add(&image, &format!("{crash:?}"), failure);
    }

    fn crash(&mut self, operation: &str, image: &Image, crash: Crash, steps: &[State], crash_again: bool) {
        let context = format!("{}{crash:?} in {operation} at {}", self.origin, image.site);
        let disk = image.crash(crash, &mut self.rng);
        if crash_again {
            disk.record();
        }
        let path = disk.path().join("log");
        let (log, contents) = match std::panic::catch_unwind(|| DiskLog::open(&path, usize::MAX)) {
            Ok(Ok(opened)) => opened,
            Ok(Err(error)) => return self.report.add(image, &context, Some(error.to_string())),
            Err(_) => return self.report.add(image, &context, Some("panicked".to_owned())),
        };
        let entries = contents.tail.iter().map(|entry| (entry.log_id, payload(entry).len())).collect();
        let state = State { vote: contents.vote, identity: contents.identity, purged: contents.purged, entries };
        let is_intact = |found: &Entry| payload(found) == payload(&entry(found.log_id, payload(found).len()));
        let failure = if !steps.contains(&state) || contents.last != state.last() {
            Some(format!("found {}, but {} was acknowledged", state.summary(), steps[0].summary()))
        } else if !contents.tail.iter().all(is_intact) {
            Some("an entry has the wrong payload".to_owned())
        } else {
            contents.committed.filter(|id| !self.committed.contains(id)).map(|id| format!("{id} was never committed"))
        };
        let should_continue = crash_again && failure.is_none();
        self.report.add(image, &context, failure);
        if !should_continue {
            return;
        }
        let mut recovered = Workload {
            log: Some(log),
            disk,
            state,
            committed: self.committed.clone(),
            term: self.term,
            effort: Effort::AFTER_RECOVERY,
            rng: StdRng::seed_from_u64(self.rng.random()),
            origin: format!("{context}, then "),
            report: std::mem::take(&mut self.report),
        };
        // From here on the server reports the recovered state to the leader, so that state counts
        // as acknowledged.
        recovered.check("recovery", steps);
        recovered.replace_tail(2, usize::MAX);
        self.report = recovered.report;
    }
}

#[test]
fn appends_and_truncations_survive() {
    Workload::run(Effort { share: 1.0, reorders: 6, second_crash: 1.0 }, |workload| {
        workload.open();
        workload.vote();
        workload.append(5, 10..200, 2);
        // Several records in one write, then one entry in several records.
        workload.append(12, 2000..5000, 0);
        workload.append(1, 30_000..40_000, 1);
        workload.append(3, 10..200, 4);
        workload.replace_tail(6, 3);
        workload.append(4, 500..900, 5);
        workload.replace_tail(0, usize::MAX);
        workload.append(2, 10..200, 2);
        workload.advance_commit_index(0);
        workload.check_commit_index(Crash::Kill);
        workload.close();
    });
}

#[test]
fn votes_and_purges_survive() {
    Workload::run(Effort { share: 1.0, reorders: 2, second_crash: 0.5 }, |workload| {
        workload.open();
        workload.identity();
        workload.vote_in_mark();
        workload.vote();
        workload.append(20, 10..2000, 3);
        workload.vote_in_mark();
        workload.append(2, 10..200, 3);
        workload.identity();
        workload.purge(8);
        workload.close();
        workload.open();
        workload.install_snapshot();
        workload.append(3, 10..200, 1);
        // After a failed write the database is opened again.
        workload.log().failed = true;
        workload.append(3, 10..200, 1);
    });
}

#[test]
fn checkpoints_and_journal_wraparound_survive() {
    Workload::run(Effort::NONE, |workload| {
        workload.open();
        workload.vote();
        for _ in 0..2 {
            workload.effort = Effort::NONE;
            while !workload.log().journal.as_ref().unwrap().is_nearly_full() {
                workload.append(10, 8000..12_000, 5);
            }
            workload.effort = Effort { share: 1.0, reorders: 2, second_crash: 0.0 };
            // The first append starts the checkpoint. The last one overwrites the beginning of the
            // journal.
            while workload.log().journal.as_ref().unwrap().is_nearly_full() {
                workload.append(10, 8000..12_000, 5);
            }
            workload.purge(10);
        }
    });
}

#[test]
fn large_writes_survive_segment_reuse() {
    Workload::run(Effort::NONE, |workload| {
        workload.open();
        workload.vote();
        workload.append(4, 400_000..500_000, 0);
        workload.effort = Effort { share: 0.6, reorders: 4, second_crash: 0.0 };
        workload.purge(0);
        workload.append(4, 400_000..500_000, 4);
        workload.replace_tail(2, 0);
    });
}

#[test]
fn shrinking_survives() {
    Workload::run(Effort::NONE, |workload| {
        workload.open();
        workload.vote();
        workload.identity();
        workload.append(40, 1000..5000, 2);
        workload.purge(10);
        workload.append(3, 10..200, 2);
        workload.effort = Effort { share: 1.0, reorders: 3, second_crash: 1.0 };
        workload.rebuild();
        workload.append(3, 10..200, 2);
        workload.advance_commit_index(0);
        workload.check_commit_index(Crash::Kill);
        workload.effort = Effort { share: 0.3, reorders: 1, second_crash: 0.0 };
        workload.vote_in_mark();
        workload.rebuild();
        workload.vote();
    });
}
