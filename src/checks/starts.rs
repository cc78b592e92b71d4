//! Staggers the first runs of checks. A few start immediately and the rest are rate limited, so
//! that an agent with thousands of checks does not overload itself and its services at startup.

use parking_lot::Mutex;
use rand::RngExt;
use std::time::{Duration, Instant};

/// Number of checks that may start without delay.
const BURST: u32 = 64;

/// Interval between starts beyond the burst.
const START_INTERVAL: Duration = Duration::from_millis(10);

/// Assigns each of an agent's checks the time of its first run.
#[derive(Debug)]
pub struct StartScheduler {
    /// When the backlog would be empty if every check so far had been rate limited.
    next_free: Mutex<Instant>,
}

impl Default for StartScheduler {
    fn default() -> Self {
        StartScheduler { next_free: Mutex::new(Instant::now()) }
    }
}

impl StartScheduler {
    /// Returns the delay before the next check's first run, which never exceeds its interval.
    pub fn delay(&self, interval: Duration, now: Instant) -> Duration {
        let mut next_free = self.next_free.lock();
        let queue = next_free.saturating_duration_since(now);
        *next_free = now + queue + START_INTERVAL;
        queue.saturating_sub(START_INTERVAL * BURST).min(random_fraction(interval, 0.0))
    }
}

/// Returns a random fraction of `time`, between `min_fraction` and 1.
pub fn random_fraction(time: Duration, min_fraction: f64) -> Duration {
    time.mul_f64(rand::rng().random_range(min_fraction..1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn burst_starts_immediately_and_the_rest_is_staggered() {
        let starts = StartScheduler::default();
        let (hour, now) = (Duration::from_secs(3600), Instant::now());
        let delays: Vec<Duration> = (0..5000).map(|_| starts.delay(hour, now)).collect();
        assert!(delays[..=BURST as usize].iter().all(Duration::is_zero));
        let last = delays.iter().max().expect("many");
        assert!((Duration::from_secs(45)..=Duration::from_secs(50)).contains(last), "{last:?}");
        let in_a_second = delays.iter().filter(|delay| delay.as_secs() == 20).count();
        assert!((80..=120).contains(&in_a_second), "{in_a_second} in one second");
        let short = Duration::from_secs(2);
        assert!((0..100).all(|_| starts.delay(short, now) < short), "no delay exceeds the interval");
        assert_eq!(starts.delay(hour, now + hour), Duration::ZERO);
    }
}
