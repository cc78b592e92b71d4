//! A token bucket rate limiter.

use std::time::Duration;
use tokio::time::Instant;

/// Token bucket state. The caller passes the rate and burst size on each call.
#[derive(Debug)]
pub struct Bucket {
    tokens: f64,
    filled: Instant,
}

impl Bucket {
    /// Creates a bucket that initially holds `tokens` tokens.
    pub fn full(tokens: f64, now: Instant) -> Bucket {
        Bucket { tokens: tokens.max(0.0), filled: now }
    }

    /// Takes one token and returns whether one was available. The bucket refills at `rate` tokens
    /// per second, up to `burst`.
    pub fn try_acquire(&mut self, rate: f64, burst: f64, now: Instant) -> bool {
        let earned = now.saturating_duration_since(self.filled).as_secs_f64() * rate;
        self.tokens = (self.tokens + earned).min(burst);
        self.filled = now;
        if self.tokens < 1.0 {
            return false;
        }
        self.tokens -= 1.0;
        true
    }

    /// Returns the time until the next token is available, capped at `max`.
    pub fn next(&self, rate: f64, max: Duration) -> Duration {
        let seconds = (1.0 - self.tokens).max(0.0) / rate;
        if seconds < max.as_secs_f64() { Duration::from_secs_f64(seconds) } else { max }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allows_burst_then_refills_at_rate() {
        let start = Instant::now();
        let mut bucket = Bucket::full(10.0, start);
        let passed = |bucket: &mut Bucket, now| (0..20).filter(|_| bucket.try_acquire(10.0, 10.0, now)).count();
        assert_eq!(passed(&mut bucket, start), 10);
        assert_eq!(bucket.next(10.0, Duration::from_secs(1)), Duration::from_millis(100));
        assert_eq!(passed(&mut bucket, start + Duration::from_millis(500)), 5);
        assert_eq!(passed(&mut bucket, start), 0, "no refill when the clock goes backwards");
        assert_eq!(passed(&mut bucket, start + Duration::from_secs(60)), 10, "no more than the burst is saved");
        for rate in [0.0, 0.01] {
            assert_eq!(bucket.next(rate, Duration::from_secs(1)), Duration::from_secs(1), "{rate}");
        }
        let mut unlimited = Bucket::full(0.0, start);
        assert!(!unlimited.try_acquire(0.0, 1.0, start + Duration::from_secs(3600)), "a rate of 0 stops all");
    }
}
