//! Detects empty non-terminals created by node and prepared query names that contain dots. For
//! example, `name.with.dots` makes `with.dots` exist.
//!
//! This check runs for every nonexistent name, and clients can query any number of those, so the
//! results are cached.

use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tribune_types::Result;

/// How long a cached name list is valid.
const CACHE_TTL: Duration = Duration::from_secs(10);

/// Cached empty non-terminals for one kind of name, by datacenter.
#[derive(Default)]
pub struct NonTerminalCache {
    entries: Mutex<HashMap<String, CacheEntry>>,
}

struct CacheEntry {
    refreshed_at: Instant,
    names: Arc<HashSet<String>>,
}

impl NonTerminalCache {
    /// Returns whether any name from `list` is a subdomain of `name`. Awaits `list` only on a cache
    /// miss.
    ///
    /// # Errors
    /// Returns the error from `list`.
    pub async fn contains<I>(&self, datacenter: &str, name: &str, list: impl Future<Output = Result<I>>) -> Result<bool>
    where
        I: IntoIterator<Item = String>,
    {
        if let Some(names) = self.cached(datacenter) {
            return Ok(names.contains(name));
        }
        let mut names = HashSet::new();
        for subdomain in list.await? {
            let subdomain = subdomain.to_ascii_lowercase();
            names.extend(subdomain.match_indices('.').map(|(at, _)| subdomain[at + 1..].to_owned()));
        }
        let found = names.contains(name);
        self.entries
            .lock()
            .insert(datacenter.to_owned(), CacheEntry { refreshed_at: Instant::now(), names: Arc::new(names) });
        Ok(found)
    }

    /// Returns the cached names. Once they expire, one query per [`CACHE_TTL`] gets `None` and
    /// refreshes them while the others use the stale list.
    fn cached(&self, datacenter: &str) -> Option<Arc<HashSet<String>>> {
        let mut entries = self.entries.lock();
        let entry = entries.get_mut(datacenter)?;
        if entry.refreshed_at.elapsed() >= CACHE_TTL {
            entry.refreshed_at = Instant::now();
            return None;
        }
        Some(entry.names.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use tribune_types::Error;

    #[tokio::test]
    async fn name_list_is_cached_between_queries() {
        let (cache, lists) = (NonTerminalCache::default(), Cell::new(0));
        let list = async || {
            lists.set(lists.get() + 1);
            Ok(["Name.with.Dots".to_owned(), "plain".to_owned()])
        };
        for (name, expected) in [("with.dots", true), ("dots", true), ("name.with.dots", false), ("plain", false)] {
            assert_eq!(cache.contains("dc1", name, list()).await, Ok(expected), "{name}");
        }
        assert_eq!(lists.get(), 1);
        let failing = async { Err::<Vec<String>, _>(Error::unknown_datacenter()) };
        assert!(cache.contains("dc9", "dots", failing).await.is_err());
        assert_eq!(cache.entries.lock().len(), 1, "only datacenters that exist are cached");
    }
}
