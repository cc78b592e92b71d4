//! Staggers the first runs of checks. A few start immediately and the rest are rate limited, so
//! that an agent with thousands of checks does not overload itself and its services at startup.

use parking_lot::Mutex;
use rand::RngExt;
use std::time::{Duration, Instant};

/// Number of checks that may start without delay.
const TOGETHER: u32 = 64;

/// Interval between starts beyond the burst.
const GAP: Duration = Duration::from_millis(10);

/// Assigns each of an agent's checks the time of its first run.
#[derive(Debug)]
pub struct Starts {
    /// When the backlog would be empty if every check so far had been rate limited.
    settled: Mutex<Instant>,
}

impl Default for Starts {
    fn default() -> Self {
        Starts { settled: Mutex::new(Instant::now()) }
    }
}

impl Starts {
    /// Returns the delay before the next check's first run, which never exceeds its interval.
    pub fn delay(&self, interval: Duration, now: Instant) -> Duration {
        let mut settled = self.settled.lock();
        let queue = settled.saturating_duration_since(now);
        *settled = now + queue + GAP;
        queue.saturating_sub(GAP * TOGETHER).min(part_of(interval, 0.0))
    }
}

/// Returns a random fraction of `time`, between `min_fraction` and 1.
pub fn part_of(time: Duration, least: f64) -> Duration {
    time.mul_f64(rand::rng().random_range(least..1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_begin_at_once_and_many_one_after_the_other() {
        let starts = Starts::default();
        let (hour, now) = (Duration::from_secs(3600), Instant::now());
        let delays: Vec<Duration> = (0..5000).map(|_| starts.delay(hour, now)).collect();
        assert!(delays[..=TOGETHER as usize].iter().all(Duration::is_zero));
        let last = delays.iter().max().expect("many");
        assert!((Duration::from_secs(45)..=Duration::from_secs(50)).contains(last), "{last:?}");
        let in_a_second = delays.iter().filter(|delay| delay.as_secs() == 20).count();
        assert!((80..=120).contains(&in_a_second), "{in_a_second} in one second");
        let short = Duration::from_secs(2);
        assert!((0..100).all(|_| starts.delay(short, now) < short), "no delay exceeds the interval");
        assert_eq!(starts.delay(hour, now + hour), Duration::ZERO);
    }
}
