//! Capped exponential backoff with jitter.

use rand::RngExt;
use std::time::Duration;

const FIRST: Duration = Duration::from_secs(1);
const LONGEST: Duration = Duration::from_secs(30);

/// The backoff state of one task.
pub(super) struct Pauses(Duration);

impl Pauses {
    /// Starts at the initial delay.
    pub fn new() -> Pauses {
        Pauses(FIRST)
    }

    /// Returns the current delay and doubles it for the next call.
    pub fn step(&mut self) -> Duration {
        let next = (self.0 * 2).min(LONGEST);
        std::mem::replace(&mut self.0, next)
    }
}

/// Returns a random duration below `limit`.
pub(super) fn up_to(limit: Duration) -> Duration {
    rand::rng().random_range(Duration::ZERO..limit)
}

/// Adds up to 25% jitter, so that agents do not all retry together.
pub(super) fn spread(pause: Duration) -> Duration {
    pause + up_to(pause / 4)
}
