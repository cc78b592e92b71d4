//! A lock-free distribution: sharded atomics that the collector drains at the end of each interval.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};

/// Number of shards per cell. More would waste memory on hosts with few threads.
const SHARDS: usize = 4;

/// Capacity of the ring of recent values.
const RECENT_CAPACITY: usize = 512;

/// Aggregate statistics of a distribution over an interval or its lifetime.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Totals {
    /// Number of values.
    pub count: u64,
    /// Sum of the values.
    pub sum: f64,
    /// Sum of the squares.
    pub squares: f64,
    /// Lowest value.
    pub min: f64,
    /// Highest value.
    pub max: f64,
}

impl Totals {
    /// The totals of an empty distribution.
    pub const EMPTY: Totals = Totals { count: 0, sum: 0.0, squares: 0.0, min: f64::INFINITY, max: f64::NEG_INFINITY };

    /// Adds another set of totals to this one.
    pub fn merge(&mut self, other: &Totals) {
        self.count += other.count;
        self.sum += other.sum;
        self.squares += other.squares;
        self.min = self.min.min(other.min);
        self.max = self.max.max(other.max);
    }
}

#[repr(align(64))]
struct Shard {
    count: AtomicU64,
    sum: AtomicU64,
    squares: AtomicU64,
    min: AtomicU64,
    max: AtomicU64,
}

impl Shard {
    const fn new() -> Shard {
        Shard {
            count: AtomicU64::new(0),
            sum: AtomicU64::new(0),
            squares: AtomicU64::new(0),
            min: AtomicU64::new(f64::INFINITY.to_bits()),
            max: AtomicU64::new(f64::NEG_INFINITY.to_bits()),
        }
    }
}

/// Atomically updates an `f64` stored as bits, skipping the write if the value is unchanged.
fn update_f64(cell: &AtomicU64, with: impl Fn(f64) -> f64) {
    let _ = cell.fetch_update(Relaxed, Relaxed, |bits| {
        let next = with(f64::from_bits(bits)).to_bits();
        (next != bits).then_some(next)
    });
}

/// The distribution of the current interval.
pub struct Cell {
    shards: [Shard; SHARDS],
    recent: std::sync::OnceLock<Box<Recent>>,
}

impl Cell {
    /// Creates an empty distribution.
    pub fn new() -> Cell {
        Cell { shards: [const { Shard::new() }; SHARDS], recent: std::sync::OnceLock::new() }
    }

    /// Records a value.
    pub fn record(&self, value: f64) {
        let shard = &self.shards[shard_of_this_thread()];
        shard.count.fetch_add(1, Relaxed);
        update_f64(&shard.sum, |sum| sum + value);
        update_f64(&shard.squares, |squares| squares + value * value);
        update_f64(&shard.min, |min| min.min(value));
        update_f64(&shard.max, |max| max.max(value));
        if let Some(recent) = self.recent.get() {
            recent.push(value as f32);
        }
    }

    /// Returns the totals since the last [`Cell::drain`].
    pub fn peek(&self) -> Totals {
        self.fold(|cell, _| cell.load(Relaxed))
    }

    /// Returns the totals and resets them.
    pub fn drain(&self) -> Totals {
        self.fold(|cell, empty| cell.swap(empty, Relaxed))
    }

    fn fold(&self, take: impl Fn(&AtomicU64, u64) -> u64) -> Totals {
        let mut totals = Totals::EMPTY;
        for shard in &self.shards {
            totals.merge(&Totals {
                count: take(&shard.count, 0),
                sum: f64::from_bits(take(&shard.sum, 0)),
                squares: f64::from_bits(take(&shard.squares, 0)),
                min: f64::from_bits(take(&shard.min, f64::INFINITY.to_bits())),
                max: f64::from_bits(take(&shard.max, f64::NEG_INFINITY.to_bits())),
            });
        }
        totals
    }

    /// Starts retaining recent values, for quantiles.
    pub fn keep_recent(&self) {
        self.recent.get_or_init(|| Box::new(Recent::new()));
    }

    /// Returns up to `count` of the newest values, limited by the ring's capacity.
    pub fn newest(&self, count: u64) -> Vec<f32> {
        self.recent.get().map_or_else(Vec::new, |recent| recent.newest(count))
    }
}

/// A ring buffer of the newest values. Writers never block, so a concurrent read may miss a value.
struct Recent {
    next: AtomicU64,
    values: [AtomicU32; RECENT_CAPACITY],
}

impl Recent {
    fn new() -> Recent {
        Recent { next: AtomicU64::new(0), values: [const { AtomicU32::new(0) }; RECENT_CAPACITY] }
    }

    fn push(&self, value: f32) {
        let at = self.next.fetch_add(1, Relaxed) as usize % RECENT_CAPACITY;
        self.values[at].store(value.to_bits(), Relaxed);
    }

    fn newest(&self, count: u64) -> Vec<f32> {
        let next = self.next.load(Relaxed);
        let from = next - count.min(next).min(RECENT_CAPACITY as u64);
        (from..next).map(|at| f32::from_bits(self.values[at as usize % RECENT_CAPACITY].load(Relaxed))).collect()
    }
}

/// Returns this thread's shard. Shards are assigned round-robin to reduce contention.
fn shard_of_this_thread() -> usize {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    thread_local! {
        static SHARD: usize = NEXT.fetch_add(1, Relaxed) as usize % SHARDS;
    }
    SHARD.with(|shard| *shard)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_from_all_threads_are_aggregated() {
        let cell = Cell::new();
        std::thread::scope(|scope| {
            for thread in 0..8 {
                let cell = &cell;
                scope.spawn(move || (0..1000).for_each(|value| cell.record(f64::from(thread * 1000 + value))));
            }
        });
        let totals = cell.drain();
        assert_eq!((totals.count, totals.sum), (8000, 7999.0 * 8000.0 / 2.0));
        assert_eq!((totals.min, totals.max), (0.0, 7999.0));
        assert_eq!(cell.drain(), Totals::EMPTY);
    }

    #[test]
    fn the_window_keeps_the_newest_values() {
        let cell = Cell::new();
        cell.record(1.0);
        assert!(cell.newest(10).is_empty(), "no values are retained before keep_recent");
        cell.keep_recent();
        (0..1000).for_each(|value| cell.record(f64::from(value)));
        assert_eq!(cell.newest(2), [998.0, 999.0]);
        assert_eq!(cell.newest(u64::MAX).len(), RECENT_CAPACITY);
    }
}
