//! Staggers the first runs of checks. A few start immediately and the rest are rate limited, so
//! that an agent with thousands of checks does not overload itself and its services at startup.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;
use tribune_pacing::{RateLimit, TokenBucket, jitter};

/// Rate limit for the first runs of checks.
const START_RATE: RateLimit = RateLimit { per_second: 100.0, burst: 65.0 };

/// Assigns each of an agent's checks the time of its first run.
#[derive(Debug)]
pub struct StartScheduler {
    bucket: Mutex<TokenBucket>,
}

impl Default for StartScheduler {
    fn default() -> Self {
        StartScheduler { bucket: Mutex::new(TokenBucket::new(START_RATE)) }
    }
}

impl StartScheduler {
    /// Returns the delay before the next check's first run, which never exceeds its interval.
    pub fn delay(&self, interval: Duration, now: Instant) -> Duration {
        self.bucket.lock().reserve(now).min(jitter(interval, 0.0..1.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn burst_starts_immediately_and_the_rest_is_staggered() {
        let starts = StartScheduler::default();
        let (hour, now) = (Duration::from_secs(3600), Instant::now());
        let delays: Vec<Duration> = (0..5000).map(|_| starts.delay(hour, now)).collect();
        assert!(delays[..START_RATE.burst as usize].iter().all(Duration::is_zero));
        let last = delays.iter().max().expect("many");
        assert!((Duration::from_secs(45)..=Duration::from_secs(50)).contains(last), "{last:?}");
        let in_a_second = delays.iter().filter(|delay| delay.as_secs() == 20).count();
        assert!((80..=120).contains(&in_a_second), "{in_a_second} in one second");
        let short = Duration::from_secs(2);
        assert!((0..100).all(|_| starts.delay(short, now) < short), "no delay exceeds the interval");
        assert_eq!(starts.delay(hour, now + hour), Duration::ZERO);
    }
}
