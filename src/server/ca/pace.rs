//! How many requests are signed: so many per second, or so many at once (`spec/mesh.md` 4.1).

use parking_lot::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tribune_rpc::Bucket;

/// How long a request may wait for its turn.
const PATIENCE: Duration = Duration::from_millis(500);

/// Time between looks whether another request has been signed.
const LOOK: Duration = Duration::from_millis(5);

/// What has been signed of late, and what is being signed.
#[derive(Default)]
pub struct Pace {
    bucket: Mutex<Option<Bucket>>,
    busy: AtomicUsize,
}

/// A request is being signed while this lives.
pub struct Turn<'a>(Option<&'a AtomicUsize>);

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        if let Some(busy) = self.0 {
            busy.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Pace {
    /// Waits for the turn of a request: so many per second have one, and as many at once; where that is 0, so many at the same
    /// time, or all where that is 0 too. Nothing when it would take too long.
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

    /// A turn, or how long to wait before the next look.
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
