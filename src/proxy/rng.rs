//! A lock-free seeded generator of pseudorandom and low-discrepancy numbers. The seed makes tests
//! reproducible.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// 2^64 divided by the golden ratio. Its multiples form a low-discrepancy sequence.
const STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// A number generator that can be shared between threads.
#[derive(Debug)]
pub struct Rng(AtomicU64);

impl Rng {
    /// Creates a generator from a seed.
    pub const fn new(seed: u64) -> Rng {
        Rng(AtomicU64::new(seed))
    }

    /// Returns a number below `end`, which must not be 0. Even short runs of results are evenly
    /// distributed.
    pub fn evenly_spread(&self, end: u64) -> u64 {
        scale(self.0.fetch_add(STEP, Relaxed), end)
    }

    /// Returns a pseudorandom number below `end`, which must not be 0 (SplitMix64).
    pub fn random(&self, end: u64) -> u64 {
        scale(mix(self.0.fetch_add(STEP, Relaxed).wrapping_add(STEP)), end)
    }
}

/// Mixes the bits of a number with the SplitMix64 finalizer.
pub fn mix(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

fn scale(number: u64, end: u64) -> u64 {
    // The upper half of the 128-bit product is less than `end`.
    ((u128::from(number) * u128::from(end)) >> 64) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn even_sequence_is_uniform_over_a_hundred_draws() {
        for seed in [0, 1, 77, u64::MAX] {
            let rng = Rng::new(seed);
            for _ in 0..20 {
                let low = (0..100).filter(|_| rng.evenly_spread(100) < 10).count();
                assert!((8..=12).contains(&low), "{low} of 100 with seed {seed}");
            }
        }
    }

    #[test]
    fn random_numbers_cover_the_range_uniformly() {
        let rng = Rng::new(5);
        let mut seen = [0; 7];
        (0..7000).for_each(|_| seen[rng.random(7) as usize] += 1);
        assert!(seen.iter().all(|count| (800..1200).contains(count)), "{seen:?}");
    }
}
