//! Retry delays that grow with the number of consecutive failures.

use rand::RngExt;
use std::ops::Range;
use std::time::Duration;

/// A retry schedule and the current position in it.
///
/// Declare the schedule as a constant. A retry loop either copies it into a variable and calls
/// [`wait`](Backoff::wait), or counts its own retries and calls [`delay`](Backoff::delay).
#[derive(Clone, Debug)]
pub struct Backoff {
    growth: Growth,
    jitter: Option<Range<f64>>,
    retries: u32,
}

#[derive(Clone, Copy, Debug)]
enum Growth {
    Exponential { initial: Duration, max: Duration },
    Quadratic { initial: Duration, max: Duration },
    Steps(&'static [Duration]),
}

impl Backoff {
    const fn new(growth: Growth) -> Backoff {
        Backoff { growth, jitter: None, retries: 0 }
    }

    /// Creates a schedule that starts at `initial` and doubles up to `max`.
    pub const fn exponential(initial: Duration, max: Duration) -> Backoff {
        Backoff::new(Growth::Exponential { initial, max })
    }

    /// Creates a schedule of 1, 4, 9, ... times `initial`, up to `max`.
    pub const fn quadratic(initial: Duration, max: Duration) -> Backoff {
        Backoff::new(Growth::Quadratic { initial, max })
    }

    /// Creates a schedule from a list of delays, of which the last repeats.
    ///
    /// # Panics
    /// Panics if `delays` is empty.
    pub const fn steps(delays: &'static [Duration]) -> Backoff {
        assert!(!delays.is_empty(), "a backoff schedule needs at least one delay");
        Backoff::new(Growth::Steps(delays))
    }

    /// Multiplies each delay by a random factor from `factors`, after the maximum is applied.
    #[must_use]
    pub const fn with_jitter(self, factors: Range<f64>) -> Backoff {
        Backoff { jitter: Some(factors), ..self }
    }

    /// Returns the delay before a retry. The first retry has the number 0.
    pub fn delay(&self, retry: u32) -> Duration {
        let delay = match self.growth {
            Growth::Exponential { initial, max } => initial.saturating_mul(2_u32.saturating_pow(retry)).min(max),
            Growth::Quadratic { initial, max } => {
                initial.saturating_mul(retry.saturating_add(1).saturating_pow(2)).min(max)
            }
            Growth::Steps(delays) => delays[(retry as usize).min(delays.len() - 1)],
        };
        self.jitter.clone().map_or(delay, |factors| jitter(delay, factors))
    }

    /// Counts a failure and returns the delay before the next retry.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.delay(self.retries);
        self.retries = self.retries.saturating_add(1);
        delay
    }

    /// Counts a failure and sleeps until the next retry.
    pub async fn wait(&mut self) {
        tokio::time::sleep(self.next_delay()).await;
    }

    /// Returns to the first delay.
    pub fn reset(&mut self) {
        self.retries = 0;
    }
}

/// Multiplies `delay` by a random factor from `factors`, so that many callers do not act together.
///
/// # Panics
/// Panics if `factors` is empty, or if the product is negative or overflows.
pub fn jitter(delay: Duration, factors: Range<f64>) -> Duration {
    delay.mul_f64(tribune_env::rng().random_range(factors))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    const fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn delays_grow_up_to_the_maximum_and_never_overflow() {
        const STEPS: Backoff = Backoff::steps(&[secs(1), secs(5), secs(30)]);
        for (mut backoff, expected) in [
            (Backoff::exponential(secs(1), secs(30)), [1, 2, 4, 8, 16, 30, 30]),
            (Backoff::exponential(secs(9), secs(5)), [5; 7]),
            (Backoff::quadratic(secs(5), secs(180)), [5, 20, 45, 80, 125, 180, 180]),
            (STEPS, [1, 5, 30, 30, 30, 30, 30]),
        ] {
            assert_eq!(expected.map(|_| backoff.next_delay()), expected.map(secs), "{backoff:?}");
            assert_eq!(backoff.delay(u32::MAX), secs(expected[6]), "{backoff:?}");
        }
    }

    #[test]
    fn jitter_applies_after_the_maximum() {
        let backoff = Backoff::exponential(secs(1), secs(60)).with_jitter(1.0..2.0);
        let delays: Vec<Duration> = (0..200).map(|_| backoff.delay(10)).collect();
        assert!(delays.iter().all(|delay| (secs(60)..=secs(120)).contains(delay)));
        assert!(delays.iter().any(|delay| *delay < secs(90)) && delays.iter().any(|delay| *delay > secs(90)));
    }

    #[tokio::test(start_paused = true)]
    async fn reset_returns_to_the_first_delay() {
        let (mut backoff, start) = (Backoff::exponential(secs(1), secs(30)), Instant::now());
        backoff.wait().await;
        backoff.wait().await;
        backoff.reset();
        backoff.wait().await;
        assert_eq!(start.elapsed(), secs(1 + 2 + 1));
    }
}
