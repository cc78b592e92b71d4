//! A minimal replacement for openraft's `base2histogram` dependency (`[patch.crates-io]` in the
//! workspace `Cargo.toml`).
//!
//! openraft records batch sizes and latencies for statistics that Tribune never reads. The original
//! crate fills 27 MB of lookup tables on first use, more than half of an idle server's memory. This
//! one uses power-of-two buckets in half a kilobyte. It only implements the API that openraft uses,
//! so an openraft version that needs more fails to compile.

use std::fmt;
use std::marker::PhantomData;

/// Buckets: one for zero, and one for each power of two.
const BUCKETS: usize = 65;

/// A histogram with one bucket per bit length. `T` exists only for API compatibility.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Histogram<T = ()> {
    counts: [u64; BUCKETS],
    slots: PhantomData<T>,
}

impl<T> Histogram<T> {
    /// Creates an empty histogram.
    #[expect(clippy::new_without_default, reason = "openraft does not need it")]
    pub fn new() -> Self {
        Histogram { counts: [0; BUCKETS], slots: PhantomData }
    }

    /// Counts a value once.
    pub fn record(&mut self, value: u64) {
        self.record_n(value, 1);
    }

    /// Counts a value several times.
    pub fn record_n(&mut self, value: u64, count: u64) {
        self.counts[(u64::BITS - value.leading_zeros()) as usize] += count;
    }

    /// Returns the percentiles, each as the upper bound of its bucket.
    pub fn percentile_stats(&self) -> PercentileStats {
        let samples = self.counts.iter().sum();
        let at = |per_mille| self.percentile(samples, per_mille);
        PercentileStats {
            samples,
            p0_1: at(1),
            p1: at(10),
            p5: at(50),
            p10: at(100),
            p50: at(500),
            p90: at(900),
            p99: at(990),
            p99_9: at(999),
        }
    }

    fn percentile(&self, samples: u64, per_mille: u64) -> u64 {
        let wanted = (u128::from(samples) * u128::from(per_mille)).div_ceil(1000);
        let mut seen = 0;
        for (bits, count) in self.counts.iter().enumerate() {
            seen += u128::from(*count);
            if *count > 0 && seen >= wanted {
                return u64::MAX.checked_shr(u64::BITS - bits as u32).unwrap_or(0);
            }
        }
        0
    }
}

/// Percentiles of a [`Histogram`]; `p0_1` is the 0.1th.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} samples, half up to {}, 99 % up to {}", self.samples, self.p50, self.p99)
    }
}

/// A list of named histograms, displayed one per line.
#[derive(Clone, Debug)]
pub struct AsciiChart(Vec<(String, Histogram)>);

impl AsciiChart {
    /// Creates an empty chart.
    #[expect(clippy::new_without_default, reason = "openraft does not need it")]
    pub fn new() -> Self {
        AsciiChart(Vec::new())
    }

    /// Adds a line.
    pub fn add(mut self, name: &str, histogram: Histogram) -> Self {
        self.0.push((name.to_owned(), histogram));
        self
    }
}

impl fmt::Display for AsciiChart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(name, histogram)| writeln!(f, "{name}: {}", histogram.percentile_stats()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_the_upper_bounds_of_their_buckets() {
        let mut histogram = Histogram::<()>::new();
        assert_eq!(histogram.percentile_stats().p99, 0);
        histogram.record(0);
        histogram.record_n(5, 98);
        histogram.record(u64::MAX);
        let stats = histogram.percentile_stats();
        assert_eq!((stats.samples, stats.p1, stats.p50, stats.p99, stats.p99_9), (100, 0, 7, 7, u64::MAX));
    }

    #[test]
    fn openraft_uses_this_crate_instead_of_the_original() {
        let lock = include_str!("../../../Cargo.lock");
        let package = |name: &str| {
            let start = format!("[[package]]\nname = \"{name}\"\n");
            let found: Vec<&str> = lock.split("\n\n").filter(|package| package.starts_with(&start)).collect();
            assert_eq!(found.len(), 1, "packages named {name}");
            found[0]
        };
        assert!(package("openraft").contains("base2histogram"), "openraft no longer needs this crate: remove it");
        assert!(!package("base2histogram").contains("source = "), "openraft gets the original crate: fix the patch");
    }
}
