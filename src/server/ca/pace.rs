//! Limits CSR signing by rate or by concurrency (`spec/mesh.md` 4.1).

use parking_lot::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tribune_rpc::Bucket;

/// How long a request may wait for a permit.
const PATIENCE: Duration = Duration::from_millis(500);

/// Interval between attempts to get a permit.
const LOOK: Duration = Duration::from_millis(5);

/// A token bucket for the signing rate, and a count of the requests in flight.
#[derive(Default)]
pub struct Pace {
    bucket: Mutex<Option<Bucket>>,
    busy: AtomicUsize,
}

/// Permission to sign one request. Dropping it releases the concurrency slot.
pub struct Turn<'a>(Option<&'a AtomicUsize>);

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        if let Some(busy) = self.0 {
            busy.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Pace {
    /// Waits for a permit. `per_second` sets both the rate and the burst. If it is 0, `concurrent`
    /// limits concurrency instead, and if both are 0 there is no limit. Returns `None` on timeout.
    pub async fn turn(&self, per_second: f64, concurrent: usize) -> Option<Turn<'_>> {
        let end = Instant::now() + PATIENCE;
        loop {
            let now = Instant::now();
            let pause = match self.take(per_second, concurrent, now) {
                Ok(turn) => return Some(turn),
                Err(pause) => pause,
            };
            if now + pause > end {
                return None;
            }
            sleep(pause).await;
        }
    }

    /// Returns a permit, or the delay before the next attempt.
    fn take(&self, per_second: f64, concurrent: usize, now: Instant) -> Result<Turn<'_>, Duration> {
        if per_second > 0.0 {
            let burst = per_second.max(1.0);
            let mut bucket = self.bucket.lock();
            let bucket = bucket.get_or_insert_with(|| Bucket::full(burst, now));
            return match bucket.pass(per_second, burst, now) {
                true => Ok(Turn(None)),
                false => Err(bucket.next(per_second, PATIENCE * 2).max(LOOK)),
            };
        }
        if concurrent == 0 {
            return Ok(Turn(None));
        }
        let more = |busy| (busy < concurrent).then_some(busy + 1);
        match self.busy.fetch_update(Ordering::Relaxed, Ordering::Relaxed, more) {
            Ok(_) => Ok(Turn(Some(&self.busy))),
            Err(_) => Err(LOOK),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_so_many_requests_pass_in_a_second() {
        let (pace, now) = (Pace::default(), Instant::now());
        let passed = |per_second, now| (0..5).filter(|_| pace.take(per_second, 0, now).is_ok()).count();
        assert_eq!(passed(2.0, now), 2);
        assert!(pace.take(2.0, 0, now).is_err_and(|pause| pause == PATIENCE), "half a second to the next");
        assert_eq!(passed(2.0, now + Duration::from_secs(1)), 2);
        assert_eq!(passed(0.0, now), 5);
    }

    #[test]
    fn only_so_many_requests_are_signed_at_once() {
        let (pace, now) = (Pace::default(), Instant::now());
        let turns: Vec<_> = (0..5).filter_map(|_| pace.take(0.0, 2, now).ok()).collect();
        assert_eq!(turns.len(), 2);
        drop(turns);
        assert!(pace.take(0.0, 2, now).is_ok());
    }

    #[tokio::test]
    async fn who_would_wait_too_long_has_no_turn() {
        let pace = Pace::default();
        let first = pace.turn(0.5, 0).await;
        assert!(first.is_some() && pace.turn(0.5, 0).await.is_none());
    }
}
