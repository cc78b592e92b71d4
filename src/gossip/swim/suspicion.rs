//! Lifeguard suspicion timer, which shortens as more members confirm the suspicion
//! (`spec/gossip.md` 3.7).

use super::{Time, Timing};
use std::sync::Arc;
use std::time::Duration;

/// A suspicion that was not refuted yet.
#[derive(Debug)]
pub(super) struct Suspicion {
    start: Time,
    min: Duration,
    max: Duration,
    /// Confirmations that bring the timeout down to `min`.
    expected_confirmations: usize,
    /// The members that reported the suspicion. The first is the originator and does not count as a
    /// confirmation.
    accusers: Vec<Arc<str>>,
    /// Time of the state change that this suspicion belongs to.
    pub since: Time,
}

impl Suspicion {
    /// Starts a suspicion in a pool of `n` members.
    pub fn new(timing: &Timing, n: usize, now: Time, from: &str) -> Self {
        let min = suspicion_timeout(timing.suspicion_mult, n, timing.probe_interval);
        let expected_confirmations = (timing.suspicion_mult as usize).saturating_sub(2);
        let expected_confirmations = if n < expected_confirmations + 2 { 0 } else { expected_confirmations };
        Suspicion {
            start: now,
            min,
            max: min * timing.suspicion_max_timeout_mult,
            expected_confirmations,
            accusers: vec![from.into()],
            since: now,
        }
    }

    /// Records a confirmation. Returns whether it is new.
    pub fn confirm(&mut self, from: &str) -> bool {
        let is_new = self.confirmations() < self.expected_confirmations
            && self.accusers.iter().all(|accuser| **accuser != *from);
        if is_new {
            self.accusers.push(from.into());
        }
        is_new
    }

    /// Returns when the member will be declared dead, given the confirmations so far.
    pub fn deadline(&self) -> Time {
        self.start + timeout(self.confirmations(), self.expected_confirmations, self.min, self.max)
    }

    /// Returns the number of confirmations, excluding the originator.
    pub fn confirmations(&self) -> usize {
        self.accusers.len() - 1
    }

    /// Returns whether there are fewer confirmations than expected.
    pub fn is_degraded(&self) -> bool {
        self.confirmations() < self.expected_confirmations
    }
}

/// Returns the suspicion timeout after `confirmations` out of `expected_confirmations`.
pub(super) fn timeout(confirmations: usize, expected_confirmations: usize, min: Duration, max: Duration) -> Duration {
    if expected_confirmations < 1 {
        return min;
    }
    let share = (confirmations as f64 + 1.0).ln() / (expected_confirmations as f64 + 1.0).ln();
    let seconds = max.as_secs_f64() - share * (max.as_secs_f64() - min.as_secs_f64());
    Duration::from_millis((1000.0 * seconds).floor().max(0.0) as u64).max(min)
}

/// Returns the minimum suspicion timeout for a pool of `n` members (`spec/gossip.md` 3.1).
pub fn suspicion_timeout(mult: u32, n: usize, probe_interval: Duration) -> Duration {
    let scale = (n.max(1) as f64).log10().max(1.0);
    // Truncate to thousandths, as Consul does.
    mult * ((scale * 1000.0) as u32) * probe_interval / 1000
}
