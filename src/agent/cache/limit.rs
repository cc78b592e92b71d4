//! Per-entry fetch rate limiting (`cache.entry_fetch_rate`, `cache.entry_fetch_max_burst`).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tribune_pacing::{RateLimit, TokenBucket};

/// Maximum time a throttled entry sleeps before it checks the limits again.
const MAX_SLEEP: Duration = Duration::from_secs(1);

/// The current limits, shared by all entries.
pub struct Rate {
    per_second: AtomicU64,
    burst: AtomicUsize,
}

impl Rate {
    /// Creates limits from a rate per second, which may be infinite, and a burst size.
    pub fn new(per_second: f64, burst: usize) -> Rate {
        Rate { per_second: AtomicU64::new(per_second.to_bits()), burst: AtomicUsize::new(burst) }
    }

    /// Changes the limits.
    pub fn set(&self, per_second: f64, burst: usize) {
        self.per_second.store(per_second.to_bits(), Ordering::Relaxed);
        self.burst.store(burst, Ordering::Relaxed);
    }

    fn get(&self) -> RateLimit {
        let per_second = f64::from_bits(self.per_second.load(Ordering::Relaxed));
        RateLimit { per_second, burst: self.burst.load(Ordering::Relaxed).max(1) as f64 }
    }
}

/// The token bucket of one entry.
pub struct FetchLimiter {
    rate: Arc<Rate>,
    bucket: TokenBucket,
}

impl FetchLimiter {
    /// Creates a full bucket.
    pub fn new(rate: Arc<Rate>) -> FetchLimiter {
        FetchLimiter { bucket: TokenBucket::new(rate.get()), rate }
    }

    /// Waits until the next fetch may begin.
    pub async fn take(&mut self) {
        loop {
            let limit = self.rate.get();
            self.bucket.set_limit(limit);
            if !limit.per_second.is_finite() || self.bucket.try_acquire(Instant::now()) {
                return;
            }
            // The sleep is capped so that a changed limit takes effect soon.
            sleep(self.bucket.time_to_next_token().min(MAX_SLEEP)).await;
        }
    }
}
