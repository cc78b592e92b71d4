//! Capped exponential backoff with jitter.

use rand::RngExt;
use std::time::Duration;

const INITIAL_DELAY: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_secs(30);

/// The backoff state of one task.
pub(super) struct Backoff(Duration);

impl Backoff {
    /// Starts at the initial delay.
    pub fn new() -> Backoff {
        Backoff(INITIAL_DELAY)
    }

    /// Returns the current delay and doubles it for the next call.
    pub fn next_delay(&mut self) -> Duration {
        let next = (self.0 * 2).min(MAX_DELAY);
        std::mem::replace(&mut self.0, next)
    }
}

/// Returns a random duration below `limit`.
pub(super) fn random_delay(limit: Duration) -> Duration {
    rand::rng().random_range(Duration::ZERO..limit)
}

/// Adds up to 25% jitter, so that agents do not all retry together.
pub(super) fn with_jitter(delay: Duration) -> Duration {
    delay + random_delay(delay / 4)
}
