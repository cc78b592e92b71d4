//! The timer queue of the SWIM state machine.

use super::Time;
use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;
use std::sync::Arc;

/// A scheduled action. Its handler checks whether it is still relevant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Timer {
    /// Start the next probe.
    Probe,
    /// A direct probe timed out.
    ProbeTimeout(u32),
    /// A probe reached its deadline.
    ProbeDeadline(u32),
    /// A ping sent on behalf of another member timed out.
    Relay(u32),
    /// Start the next push/pull.
    PushPull,
    /// A suspicion may have timed out.
    Suspicion(Arc<str>),
}

#[derive(Debug, PartialEq, Eq)]
struct Entry {
    at: Time,
    order: u64,
    timer: Timer,
}

impl Ord for Entry {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.at, self.order).cmp(&(other.at, other.order))
    }
}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// A queue of timers. Timers with the same deadline fire in insertion order.
#[derive(Debug, Default)]
pub(super) struct Timers {
    heap: BinaryHeap<Reverse<Entry>>,
    order: u64,
}

impl Timers {
    pub fn set(&mut self, at: Time, timer: Timer) {
        self.order += 1;
        self.heap.push(Reverse(Entry { at, order: self.order, timer }));
    }

    /// Cancels the timers of an acked probe, so that an idle node does not wake up needlessly.
    pub fn cancel_probe(&mut self, seq: u32) {
        self.heap
            .retain(|Reverse(entry)| !matches!(entry.timer, Timer::ProbeTimeout(timer_seq) | Timer::ProbeDeadline(timer_seq) if timer_seq == seq));
    }

    /// Returns the earliest deadline.
    pub fn next(&self) -> Time {
        self.heap.peek().map_or(Time::MAX, |Reverse(entry)| entry.at)
    }

    /// Removes and returns the next due timer with its deadline.
    pub fn pop(&mut self, now: Time) -> Option<(Time, Timer)> {
        if self.next() > now {
            return None;
        }
        self.heap.pop().map(|Reverse(entry)| (entry.at, entry.timer))
    }
}
