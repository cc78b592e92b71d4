//! A token bucket rate limiter.

use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The refill rate and the capacity of a [`TokenBucket`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RateLimit {
    /// Tokens added per second. The bucket has no value for "unlimited"; callers bypass it instead.
    pub per_second: f64,
    /// Maximum number of tokens that the bucket holds.
    pub burst: f64,
}

/// A token bucket. Excess work is either rejected with [`try_acquire`](TokenBucket::try_acquire)
/// or delayed with [`acquire`](TokenBucket::acquire).
#[derive(Debug)]
pub struct TokenBucket {
    limit: RateLimit,
    /// Negative while reservations are outstanding.
    tokens: f64,
    refilled_at: Instant,
}

impl TokenBucket {
    /// Creates a full bucket.
    pub fn new(limit: RateLimit) -> TokenBucket {
        TokenBucket::with_tokens(limit, limit.burst)
    }

    /// Creates a bucket that initially holds `tokens` tokens.
    pub fn with_tokens(limit: RateLimit, tokens: f64) -> TokenBucket {
        TokenBucket { limit, tokens: tokens.max(0.0), refilled_at: Instant::now() }
    }

    /// Changes the limit without refilling the bucket.
    pub fn set_limit(&mut self, limit: RateLimit) {
        self.limit = limit;
    }

    /// Takes a token if one is available, and returns whether it was.
    pub fn try_acquire(&mut self, now: Instant) -> bool {
        self.refill(now);
        if self.tokens < 1.0 {
            return false;
        }
        self.tokens -= 1.0;
        true
    }

    /// Returns the time from the last use of the bucket until a token is available, which is
    /// [`Duration::MAX`] if the bucket is empty and its rate is 0.
    pub fn time_to_next_token(&self) -> Duration {
        if self.tokens >= 1.0 {
            return Duration::ZERO;
        }
        Duration::try_from_secs_f64((1.0 - self.tokens) / self.limit.per_second).unwrap_or(Duration::MAX)
    }

    /// Takes a token, in advance if necessary, and returns how long the caller must wait for it.
    pub fn reserve(&mut self, now: Instant) -> Duration {
        self.refill(now);
        let delay = self.time_to_next_token();
        self.tokens -= 1.0;
        delay
    }

    /// Takes a token, and waits for it if the bucket is empty.
    pub async fn acquire(&mut self) {
        sleep(self.reserve(Instant::now())).await;
    }

    fn refill(&mut self, now: Instant) {
        let earned = now.saturating_duration_since(self.refilled_at).as_secs_f64() * self.limit.per_second;
        self.tokens = (self.tokens + earned).min(self.limit.burst);
        self.refilled_at = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn drain(bucket: &mut TokenBucket, now: Instant) -> usize {
        (0..100).filter(|_| bucket.try_acquire(now)).count()
    }

    #[test]
    fn allows_burst_then_refills_at_rate() {
        let mut bucket = TokenBucket::new(RateLimit { per_second: 10.0, burst: 10.0 });
        let start = Instant::now();
        assert_eq!(drain(&mut bucket, start), 10);
        assert_eq!(bucket.time_to_next_token(), SECOND / 10);
        assert_eq!(drain(&mut bucket, start + SECOND / 2), 5);
        assert_eq!(drain(&mut bucket, start), 0, "no refill when the clock goes backwards");
        assert_eq!(drain(&mut bucket, start + 60 * SECOND), 10, "no more than the burst is saved");
    }

    #[test]
    fn rate_of_zero_never_refills_until_the_limit_changes() {
        let mut bucket = TokenBucket::with_tokens(RateLimit { per_second: 0.0, burst: 1.0 }, 0.0);
        let later = Instant::now() + 3600 * SECOND;
        assert_eq!((drain(&mut bucket, later), bucket.time_to_next_token()), (0, Duration::MAX));
        bucket.set_limit(RateLimit { per_second: 2.0, burst: 3.0 });
        assert_eq!([0, 1, 60].map(|seconds| drain(&mut bucket, later + seconds * SECOND)), [0, 2, 3]);
    }

    #[test]
    fn reservations_queue_behind_each_other() {
        let mut bucket = TokenBucket::new(RateLimit { per_second: 0.2, burst: 2.0 });
        let start = Instant::now();
        assert_eq!([start; 4].map(|now| bucket.reserve(now)), [0, 0, 5, 10].map(Duration::from_secs));
        assert!(!bucket.try_acquire(start + 12 * SECOND), "the refill went to the reservations");
    }

    #[tokio::test(start_paused = true)]
    async fn burst_is_immediate_and_the_rest_is_rate_limited() {
        let (mut bucket, start) = (TokenBucket::new(RateLimit { per_second: 1.0, burst: 3.0 }), Instant::now());
        for seconds in [0, 0, 0, 1, 2] {
            bucket.acquire().await;
            assert_eq!(start.elapsed(), seconds * SECOND);
        }
    }
}
