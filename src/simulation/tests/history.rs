//! The history that clients and observers record, and the invariants that it must satisfy.

use crate::platform;
use std::collections::BTreeMap;
use std::time::Duration;
use tribune_simulation::linearizability::{self, Event, Operation, Value};
use tribune_types::Index;
use tribune_types::replicas::StateHash;

/// Operations after which the clients move on to new keys. No key is written again after that, so
/// the final read of all keys shows whether an acknowledged write was lost.
const OPERATIONS_PER_KEY: u32 = 6;

/// A position in the order in which the simulation executed calls and responses.
pub type Step = u64;

/// The period during which a client could assume that it held the lock.
#[derive(Clone, Debug)]
pub struct LockHold {
    pub session: String,
    /// When the client sent the request that acquired the lock.
    pub requested: Duration,
    pub acquired: Duration,
    /// When the client sent the release, or when the TTL of its last renewal ran out.
    pub ended: Duration,
}

/// A snapshot restore, which writes every key and voids every lock.
struct Restore {
    values: BTreeMap<u32, u64>,
    called: (Step, Duration),
    acknowledged: Option<(Step, Duration)>,
}

/// Everything that was observed in one simulation.
#[derive(Default)]
pub struct History {
    step: Step,
    operations: u32,
    events: Vec<Event>,
    restores: Vec<Restore>,
    locks: Vec<LockHold>,
    /// The highest index that a linearizable read returned for each key, and when it did.
    read_indexes: BTreeMap<u32, (Index, Step, Step)>,
    leaders: BTreeMap<u64, String>,
    hashes: BTreeMap<(Index, Index), (usize, StateHash)>,
    /// How often each kind of event occurred.
    pub counts: BTreeMap<&'static str, u64>,
}

impl History {
    pub fn count(&mut self, event: &'static str) {
        *self.counts.entry(event).or_default() += 1;
    }

    fn next_step(&mut self) -> Step {
        self.step += 1;
        self.step
    }

    /// Returns the key for the next operation.
    pub fn next_key(&mut self) -> u32 {
        self.operations += 1;
        self.operations / OPERATIONS_PER_KEY
    }

    /// Returns a value that was never written before.
    pub fn next_value(&mut self) -> u64 {
        self.next_step()
    }

    /// Records a call, whose outcome is unknown until [`History::respond`]. Returns its number.
    pub fn call(&mut self, key: u32, operation: Operation) -> usize {
        let called = self.next_step();
        self.events.push(Event { key, operation, called, responded: None });
        self.events.len() - 1
    }

    /// Records the response to a call.
    pub fn respond(&mut self, call: usize, operation: Operation) {
        let step = self.next_step();
        let event = &mut self.events[call];
        (event.operation, event.responded) = (operation, Some(step));
        tracing::debug!(target: "simulation", ?event, "response");
        self.count("acknowledged operation");
    }

    /// Records the response to a read, and checks that its index is not below that of an earlier
    /// read of the key. Only a restore may lower it.
    pub fn respond_to_read(&mut self, call: usize, value: Value, index: Index) {
        self.respond(call, Operation::Read(value));
        let Event { key, called, .. } = self.events[call];
        if let Some(&(highest, earlier_called, earlier_responded)) = self.read_indexes.get(&key)
            && index < highest
        {
            let in_between = |restore: &Restore| restore.acknowledged.is_none_or(|(step, _)| step > earlier_called);
            let excused = called < earlier_responded || self.restores.iter().any(in_between);
            assert!(excused, "the index of key {key} went back from {highest} to {index}");
            return;
        }
        self.read_indexes.insert(key, (index, called, self.step));
    }

    /// Records the start of a restore of a snapshot that holds `values`. Returns its number.
    pub fn call_restore(&mut self, values: BTreeMap<u32, u64>) -> usize {
        let called = (self.next_step(), platform::elapsed());
        self.restores.push(Restore { values, called, acknowledged: None });
        self.restores.len() - 1
    }

    pub fn acknowledge_restore(&mut self, restore: usize) {
        self.restores[restore].acknowledged = Some((self.next_step(), platform::elapsed()));
        self.count("acknowledged restore");
    }

    /// Records that a client acquired the lock. Returns the number of the hold.
    pub fn hold_lock(&mut self, hold: LockHold) -> usize {
        self.count("acquired lock");
        self.locks.push(hold);
        self.locks.len() - 1
    }

    pub fn set_lock_end(&mut self, hold: usize, ended: Duration) {
        self.locks[hold].ended = ended;
    }

    /// Checks that no other server has led in `term`.
    pub fn observe_leader(&mut self, term: u64, id: &str) {
        let first = self.leaders.entry(term).or_insert_with(|| id.to_owned());
        assert_eq!(first, id, "two servers were leader in term {term}");
    }

    /// Checks that every machine had the same state at `position`: its applied index and the index
    /// of its last command.
    pub fn observe_state(&mut self, machine: usize, position: (Index, Index), hash: StateHash) {
        let Some((other, expected)) = self.hashes.get(&position) else {
            self.hashes.insert(position, (machine, hash));
            return;
        };
        assert_eq!(*expected, hash, "the states of s{other} and s{machine} differ at index {}", position.0);
        self.count("replica comparison");
    }

    /// Checks the whole history, given the values that a consistent read returned at the end.
    pub fn check(&mut self, final_values: &BTreeMap<u32, u64>) {
        self.check_locks();
        let end = self.next_step();
        let mut events = self.events.clone();
        for key in 0..=self.operations / OPERATIONS_PER_KEY {
            events.extend(self.restores.iter().map(|restore| Event {
                key,
                operation: Operation::Write(restore.values.get(&key).copied()),
                called: restore.called.0,
                responded: restore.acknowledged.map(|(step, _)| step),
            }));
            let operation = Operation::Read(final_values.get(&key).copied());
            events.push(Event { key, operation, called: end, responded: Some(end) });
        }
        if let Err(violation) = linearizability::check(&events) {
            panic!("{violation}");
        }
    }

    fn check_locks(&self) {
        let voided = |hold: &LockHold| {
            let overlaps = |restore: &Restore| {
                restore.called.1 <= hold.ended && restore.acknowledged.is_none_or(|(_, at)| hold.requested <= at)
            };
            self.restores.iter().any(overlaps)
        };
        let mut holds: Vec<&LockHold> =
            self.locks.iter().filter(|hold| hold.acquired < hold.ended && !voided(hold)).collect();
        holds.sort_by_key(|hold| hold.acquired);
        for pair in holds.windows(2) {
            let (first, second) = (pair[0], pair[1]);
            assert!(
                first.ended <= second.acquired,
                "session {} acquired the lock at {:?}, but session {} held it until {:?}",
                second.session,
                second.acquired,
                first.session,
                first.ended
            );
        }
    }
}

mod tests {
    use super::*;

    fn hold(session: &str, from: u64, to: u64) -> LockHold {
        let (acquired, ended) = (Duration::from_secs(from), Duration::from_secs(to));
        LockHold { session: session.into(), requested: acquired, acquired, ended }
    }

    #[test]
    #[should_panic(expected = "key 0 is not linearizable")]
    fn a_lost_write_is_detected() {
        let mut history = History::default();
        let write = history.call(0, Operation::Write(Some(7)));
        history.respond(write, Operation::Write(Some(7)));
        history.check(&BTreeMap::new());
    }

    #[test]
    #[should_panic(expected = "held it until")]
    fn two_lock_holders_are_detected() {
        let mut history = History::default();
        history.hold_lock(hold("a", 1, 5));
        history.hold_lock(hold("b", 4, 6));
        history.check(&BTreeMap::new());
    }

    #[test]
    #[should_panic(expected = "went back from 9 to 8")]
    fn a_decreasing_index_is_detected() {
        let mut history = History::default();
        for index in [9, 8] {
            let read = history.call(0, Operation::Read(None));
            history.respond_to_read(read, None, index);
        }
    }
}
