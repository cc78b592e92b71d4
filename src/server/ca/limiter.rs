//! Limits CSR signing by rate or by concurrency (`spec/mesh.md` 4.1).

use parking_lot::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tribune_pacing::{RateLimit, TokenBucket};

/// How long a request may wait for a permit.
const PERMIT_TIMEOUT: Duration = Duration::from_millis(500);

/// Interval between attempts to get a permit.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A token bucket for the signing rate, and a count of the requests in flight.
#[derive(Default)]
pub struct SigningLimiter {
    bucket: Mutex<Option<TokenBucket>>,
    in_flight: AtomicUsize,
}

/// Permission to sign one request. Dropping it releases the concurrency slot.
pub struct Permit<'a>(Option<&'a AtomicUsize>);

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        if let Some(in_flight) = self.0 {
            in_flight.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl SigningLimiter {
    /// Waits for a permit. `per_second` sets both the rate and the burst. If it is 0, `concurrent`
    /// limits concurrency instead, and if both are 0 there is no limit. Returns `None` on timeout.
    pub async fn acquire(&self, per_second: f64, concurrent: usize) -> Option<Permit<'_>> {
        let deadline = Instant::now() + PERMIT_TIMEOUT;
        loop {
            let now = Instant::now();
            let delay = match self.try_acquire(per_second, concurrent, now) {
                Ok(permit) => return Some(permit),
                Err(delay) => delay,
            };
            if now + delay > deadline {
                return None;
            }
            sleep(delay).await;
        }
    }

    /// Returns a permit, or the delay before the next attempt.
    fn try_acquire(&self, per_second: f64, concurrent: usize, now: Instant) -> Result<Permit<'_>, Duration> {
        if per_second > 0.0 {
            let limit = RateLimit { per_second, burst: per_second.max(1.0) };
            let mut bucket = self.bucket.lock();
            let bucket = bucket.get_or_insert_with(|| TokenBucket::new(limit));
            bucket.set_limit(limit);
            return match bucket.try_acquire(now) {
                true => Ok(Permit(None)),
                false => Err(bucket.time_to_next_token().clamp(POLL_INTERVAL, PERMIT_TIMEOUT * 2)),
            };
        }
        if concurrent == 0 {
            return Ok(Permit(None));
        }
        let increment = |count| (count < concurrent).then_some(count + 1);
        match self.in_flight.fetch_update(Ordering::Relaxed, Ordering::Relaxed, increment) {
            Ok(_) => Ok(Permit(Some(&self.in_flight))),
            Err(_) => Err(POLL_INTERVAL),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signing_rate_is_limited() {
        let (limiter, now) = (SigningLimiter::default(), Instant::now());
        let passed = |per_second, now| (0..5).filter(|_| limiter.try_acquire(per_second, 0, now).is_ok()).count();
        assert_eq!(passed(2.0, now), 2);
        assert!(
            limiter.try_acquire(2.0, 0, now).is_err_and(|delay| delay == PERMIT_TIMEOUT),
            "half a second to the next"
        );
        assert_eq!(passed(2.0, now + Duration::from_secs(1)), 2);
        assert_eq!(passed(0.0, now), 5);
    }

    #[test]
    fn signing_concurrency_is_limited() {
        let (limiter, now) = (SigningLimiter::default(), Instant::now());
        let permits: Vec<_> = (0..5).filter_map(|_| limiter.try_acquire(0.0, 2, now).ok()).collect();
        assert_eq!(permits.len(), 2);
        drop(permits);
        assert!(limiter.try_acquire(0.0, 2, now).is_ok());
    }

    #[tokio::test]
    async fn acquire_fails_if_the_wait_is_too_long() {
        let limiter = SigningLimiter::default();
        let first = limiter.acquire(0.5, 0).await;
        assert!(first.is_some() && limiter.acquire(0.5, 0).await.is_none());
    }
}
