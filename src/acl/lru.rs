//! A bounded LRU cache.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::atomic::{AtomicU64, Ordering};

/// One in this many entries is evicted at a time, to amortize the cost of eviction.
const EVICTION_DIVISOR: usize = 8;

/// An approximate LRU cache whose lookups need only a shared reference.
#[derive(Debug)]
pub struct LruCache<K, V> {
    capacity: usize,
    clock: AtomicU64,
    entries: HashMap<K, (V, AtomicU64)>,
}

impl<K: Hash + Eq + Clone, V> LruCache<K, V> {
    /// Creates a cache for up to `capacity` entries (at least one).
    pub fn new(capacity: usize) -> LruCache<K, V> {
        LruCache { capacity: capacity.max(1), clock: AtomicU64::new(0), entries: HashMap::new() }
    }

    /// Returns the value for `key` and marks it as recently used.
    pub fn get<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (value, used) = self.entries.get(key)?;
        let now = self.clock.load(Ordering::Relaxed);
        if used.load(Ordering::Relaxed) != now {
            used.store(now, Ordering::Relaxed);
        }
        Some(value)
    }

    /// Stores a value.
    pub fn insert(&mut self, key: K, value: V) {
        if self.entries.len() >= self.capacity && !self.entries.contains_key(&key) {
            self.evict();
        }
        let now = self.clock.fetch_add(1, Ordering::Relaxed) + 1;
        self.entries.insert(key, (value, AtomicU64::new(now)));
    }

    /// Removes a value.
    pub fn remove<Q: Hash + Eq + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.entries.remove(key).map(|(value, _)| value)
    }

    /// Number of entries.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns true if the cache has no entries.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    fn evict(&mut self) {
        let mut times: Vec<u64> = self.entries.values().map(|(_, used)| used.load(Ordering::Relaxed)).collect();
        let count = (times.len() / EVICTION_DIVISOR).max(1);
        let (_, limit, _) = times.select_nth_unstable(count - 1);
        let (limit, mut left) = (*limit, count);
        self.entries.retain(|_, (_, used)| {
            let keep = left == 0 || *used.get_mut() > limit;
            left -= usize::from(!keep);
            keep
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recently_used_entries_survive_eviction() {
        let mut recent = LruCache::new(16);
        for key in 0..16 {
            recent.insert(key, key);
        }
        recent.insert(100, 100);
        assert_eq!((recent.get(&0), recent.get(&2)), (None, Some(&2)));
        for key in 101..1000 {
            assert!(recent.get(&2).is_some(), "{key}");
            recent.insert(key, key);
            assert!(recent.len() <= 16 && recent.get(&key).is_some());
        }
        assert_eq!(recent.remove(&2), Some(2));
        assert_eq!(recent.get(&2), None);
    }

    #[test]
    fn capacity_is_at_least_one() {
        let mut recent = LruCache::new(0);
        recent.insert("a", 1);
        recent.insert("b", 2);
        assert_eq!((recent.len(), recent.get("b"), recent.is_empty()), (1, Some(&2), false));
    }
}
