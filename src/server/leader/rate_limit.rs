//! Token-bucket rate limiting and exponential backoff for leader tasks.

use rand::RngExt;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// Maximum exponent of the backoff, which is at most 2^n seconds after n consecutive failures.
const MAX_BACKOFF_EXPONENT: u32 = 6;

/// Interval between checks for a replication token while there is none.
pub(super) const TOKEN_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Exponential backoff with jitter. Holds the number of consecutive failures.
#[derive(Default)]
pub(super) struct Backoff(u32);

impl Backoff {
    /// Records a failure and sleeps for the backoff delay.
    pub(super) async fn wait(&mut self) {
        self.0 = MAX_BACKOFF_EXPONENT.min(self.0 + 1);
        let wait = Duration::from_secs(1 << self.0);
        let jitter = tribune_env::rng().random_range(Duration::ZERO..wait / 2);
        sleep(wait / 2 + jitter).await;
    }
}

/// A token-bucket rate limiter.
pub struct RateLimiter {
    period: Duration,
    burst: u32,
    /// When the bucket will be full again. A time in the past means that it is full.
    full: Instant,
}

impl RateLimiter {
    /// Creates a limiter that grants one permit per `period`, with bursts of up to `burst`.
    pub fn new(period: Duration, burst: u32) -> RateLimiter {
        RateLimiter { period, burst, full: Instant::now() }
    }

    /// Reserves permits and returns when the caller may proceed.
    fn take(&mut self, permits: u32, now: Instant) -> Instant {
        self.full = self.full.max(now) + self.period * permits;
        self.full.checked_sub(self.period * self.burst).map_or(now, |from| from.max(now))
    }

    /// Waits until `permits` permits are available.
    pub async fn wait(&mut self, permits: u32) {
        sleep_until(self.take(permits, Instant::now())).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn burst_is_immediate_and_the_rest_is_rate_limited() {
        let second = Duration::from_secs(1);
        let mut limiter = RateLimiter::new(second, 5);
        let start = limiter.full;
        for _ in 0..5 {
            assert_eq!(limiter.take(1, start), start);
        }
        assert_eq!(limiter.take(1, start), start + second);
        assert_eq!(limiter.take(2, start), start + 3 * second);
        let later = start + 100 * second;
        assert_eq!(limiter.take(5, later), later, "capacity is capped at the burst");
        assert_eq!(limiter.take(1, later), later + second);
    }
}
