//! The shared result cache. All readers and watchers of the same query share one evaluation and one
//! body.
//!
//! The key is the method, the arguments without index and wait time, the permissions and the
//! encoding. The value is the latest result and its watches, and it is served until one of them
//! fires. The first request after that re-evaluates the query while the others wait. The cache does
//! not enforce consistency modes; that happens before a request gets here.

use super::any_read::AnyRead;
use super::blocking::Evaluated;
use arc_swap::ArcSwapOption;
use foldhash::quality::RandomState;
use lru::LruCache;
use parking_lot::{Mutex, RwLock};
use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, Hasher};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;
use tribune_acl::Authorizer;
use tribune_rpc::method::READ_EXPANSION;
use tribune_types::Result;

/// Number of independently locked shards; a power of two.
const SHARDS: usize = 16;
/// Maximum number of retained entries per shard.
const SHARD_ENTRIES: usize = 256;
/// Maximum retained bytes per shard.
const SHARD_BYTES: usize = 4 << 20;
/// The result of a request that takes more memory than this, in bytes, is not cached.
const MAX_REQUEST_BYTES: usize = 64 << 10;
/// Building a response of this size would stall other requests.
const LARGE_BYTES: usize = 512 << 10;
/// How long a method is offloaded after it produced such a response.
const OFFLOAD_PERIOD: Duration = Duration::from_secs(60);
/// Sweeps that an unused entry survives.
const IDLE_SWEEPS: u64 = 2;

/// One query and its last result.
pub struct Entry {
    authorizer: Authorizer,
    read: Box<dyn AnyRead>,
    hash: u64,
    /// Estimated memory of the request, in bytes. It counts towards the cache's size like the
    /// result.
    request_bytes: usize,
    current: ArcSwapOption<Evaluated>,
    gate: Mutex<()>,
    started: AtomicU64,
    last_used: AtomicU64,
}

impl Entry {
    /// Returns the read, without its index, wait time and consistency mode.
    pub fn read(&self) -> &dyn AnyRead {
        &*self.read
    }

    /// Returns the permissions that the query is evaluated with.
    pub fn authorizer(&self) -> &Authorizer {
        &self.authorizer
    }

    /// Returns the cached result if it is still valid.
    pub fn current(&self) -> Option<Arc<Evaluated>> {
        self.current.load_full().filter(|version| version.watch.is_current())
    }

    fn is_for(&self, authorizer: &Authorizer, read: &dyn AnyRead) -> bool {
        self.authorizer == *authorizer && self.read.is_same(read)
    }

    /// Returns a result that is still valid or whose evaluation began after this call, and whether
    /// this call evaluated it.
    fn get(&self, evaluate: impl FnOnce() -> Result<Evaluated>) -> Result<(Arc<Evaluated>, bool)> {
        let generation_at_call = self.started.load(Ordering::Acquire);
        if let Some(version) = &*self.current.load()
            && version.watch.is_current()
        {
            return Ok((Arc::clone(version), false));
        }
        let _evaluating = self.gate.lock();
        if let Some(version) = &*self.current.load()
            && (version.generation > generation_at_call || version.watch.is_current())
        {
            return Ok((Arc::clone(version), false));
        }
        let generation = self.started.fetch_add(1, Ordering::AcqRel) + 1;
        let version = Arc::new(Evaluated { generation, ..evaluate()? });
        self.current.store(Some(Arc::clone(&version)));
        Ok((version, true))
    }
}

/// An entry that is retained between uses.
struct Retained {
    entry: Arc<Entry>,
    bytes: usize,
}

/// A pass-through hasher for keys that are already hashes.
#[derive(Default)]
struct Identity(u64);

impl Hasher for Identity {
    fn finish(&self) -> u64 {
        self.0
    }
    fn write(&mut self, _: &[u8]) {
        unreachable!("keys are u64");
    }
    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }
}

type PassThrough = BuildHasherDefault<Identity>;

struct Shard {
    /// All entries in use. There is one per watched query, so no single request may scan them.
    entries: HashMap<u64, Weak<Entry>, PassThrough>,
    /// Number of live entries after the last cleanup.
    live_after_cleanup: usize,
    retained: LruCache<u64, Retained, PassThrough>,
    bytes: usize,
}

impl Default for Shard {
    fn default() -> Shard {
        let retained = LruCache::unbounded_with_hasher(PassThrough::default());
        Shard { entries: HashMap::default(), live_after_cleanup: 0, retained, bytes: 0 }
    }
}

impl Shard {
    /// Returns the live entry with this hash, and marks it as the most recently used.
    fn get(&mut self, hash: u64) -> Option<Arc<Entry>> {
        self.retained.promote(&hash);
        self.entries.get(&hash)?.upgrade()
    }

    fn release(&mut self, hash: u64) {
        self.bytes -= self.retained.pop(&hash).map_or(0, |retained| retained.bytes);
    }

    /// Retains an entry, evicting the least recently used ones to stay within the limits.
    fn keep(&mut self, entry: Arc<Entry>, bytes: usize) {
        while (self.retained.len() >= SHARD_ENTRIES || self.bytes + bytes > SHARD_BYTES)
            && let Some((_, oldest)) = self.retained.pop_lru()
        {
            self.bytes -= oldest.bytes;
        }
        self.bytes += bytes;
        self.retained.put(entry.hash, Retained { entry, bytes });
    }

    fn remove_dead(&mut self) {
        self.entries.retain(|_, entry| entry.strong_count() > 0);
        self.live_after_cleanup = self.entries.len();
    }
}

/// The results of recent queries.
pub struct Cache {
    hasher: RandomState,
    shards: [Mutex<Shard>; SHARDS],
    /// Advances with every sweep.
    clock: AtomicU64,
    evaluations: AtomicU64,
    /// Methods that recently produced large responses, and when that mark expires.
    large: RwLock<Vec<(&'static str, Instant)>>,
}

impl Default for Cache {
    fn default() -> Self {
        Cache {
            hasher: RandomState::default(),
            shards: std::array::from_fn(|_| Mutex::default()),
            clock: AtomicU64::new(1),
            evaluations: AtomicU64::new(0),
            large: RwLock::default(),
        }
    }
}

impl Cache {
    fn shard(&self, hash: u64) -> &Mutex<Shard> {
        &self.shards[(hash >> 32) as usize % SHARDS]
    }

    /// Returns the entry for a query. Identical queries get the same entry.
    pub fn entry(&self, authorizer: &Authorizer, read: Box<dyn AnyRead>) -> Arc<Entry> {
        let hash = self.hasher.hash_one((read.digest(), authorizer));
        let now = self.clock.load(Ordering::Relaxed);
        let found = self.shard(hash).lock().get(hash);
        if let Some(entry) = found.filter(|entry| entry.is_for(authorizer, &*read)) {
            entry.last_used.store(now, Ordering::Relaxed);
            return entry;
        }
        self.insert(Entry {
            authorizer: authorizer.clone(),
            request_bytes: read.encode().map_or(usize::MAX, |body| body.len().saturating_mul(READ_EXPANSION)),
            read,
            hash,
            current: ArcSwapOption::empty(),
            gate: Mutex::new(()),
            started: AtomicU64::new(0),
            last_used: AtomicU64::new(now),
        })
    }

    /// Inserts an entry, or returns the one that a concurrent request inserted. On a hash collision
    /// the existing entry stays, and the new one lives only as long as its users.
    fn insert(&self, new: Entry) -> Arc<Entry> {
        let mut shard = self.shard(new.hash).lock();
        if let Some(entry) = shard.entries.get(&new.hash).and_then(Weak::upgrade) {
            return if entry.is_for(&new.authorizer, &*new.read) { entry } else { Arc::new(new) };
        }
        if shard.entries.len() > 2 * shard.live_after_cleanup + SHARD_ENTRIES {
            shard.remove_dead();
        }
        let entry = Arc::new(new);
        shard.entries.insert(entry.hash, Arc::downgrade(&entry));
        entry
    }

    /// Returns the entry's current result, running `evaluate` at most once for all concurrent
    /// callers. A body over its method's size limit is shared only among them and dropped with the
    /// last.
    pub fn get(&self, entry: &Arc<Entry>, evaluate: impl FnOnce() -> Result<Evaluated>) -> Result<Arc<Evaluated>> {
        let (version, fresh) = entry.get(evaluate)?;
        if fresh {
            self.evaluations.fetch_add(1, Ordering::Relaxed);
            let bytes = version.value.weight();
            self.account(entry, bytes);
            if bytes >= LARGE_BYTES {
                self.expect_large(entry.read.info().name);
            }
        }
        Ok(version)
    }

    /// Returns true if this method's reads should be offloaded. It applies to the whole method,
    /// because a response's size is known only after it is built and an attacker could vary the
    /// arguments.
    pub fn is_large(&self, method: &str) -> bool {
        let large = self.large.read();
        large.iter().any(|(name, until)| *name == method && Instant::now() < *until)
    }

    fn expect_large(&self, method: &'static str) {
        let now = Instant::now();
        let mut large = self.large.write();
        large.retain(|(name, until)| *name != method && now < *until);
        large.push((method, now + OFFLOAD_PERIOD));
    }

    /// Retains an entry with its new result, unless that is too large.
    fn account(&self, entry: &Arc<Entry>, bytes: usize) {
        let mut shard = self.shard(entry.hash).lock();
        if !shard.entries.get(&entry.hash).is_some_and(|known| std::ptr::eq(known.as_ptr(), Arc::as_ptr(entry))) {
            return;
        }
        shard.release(entry.hash);
        if bytes <= entry.read.info().max_cached_bytes && entry.request_bytes <= MAX_REQUEST_BYTES {
            shard.keep(Arc::clone(entry), bytes + entry.request_bytes);
        }
    }

    /// Evicts the entries that have been unused for two sweeps.
    pub fn sweep(&self) {
        let now = self.clock.fetch_add(1, Ordering::Relaxed) + 1;
        for shard in &self.shards {
            let mut shard = shard.lock();
            shard.retained.retain(|_, retained| {
                Arc::strong_count(&retained.entry) > 1
                    || now < retained.entry.last_used.load(Ordering::Relaxed) + IDLE_SWEEPS
            });
            shard.bytes = shard.retained.iter().map(|(_, retained)| retained.bytes).sum();
            shard.remove_dead();
            shard.entries.shrink_to_fit();
        }
    }

    /// Returns the total number of evaluations.
    pub fn evaluations(&self) -> u64 {
        self.evaluations.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Body, any_read};
    use super::*;
    use tribune_messages::requests::KeyRequest;
    use tribune_rpc::method::KvsGet;
    use tribune_state::WatchSet;

    fn query(cache: &Cache, key: usize, body: &'static [u8]) -> Arc<Entry> {
        let read = any_read::typed::<KvsGet>(KeyRequest { key: key.to_string(), ..KeyRequest::default() });
        let entry = cache.entry(&Authorizer::manage(), read);
        cache.get(&entry, || Ok(Evaluated::plain(1, WatchSet::none(), Body::Encoded(body.into())))).expect("a result");
        entry
    }

    #[test]
    fn watched_entries_stay_shared_and_the_cache_is_bounded() {
        static LARGE: [u8; 100 << 10] = [0; _];
        let cache = Cache::default();
        let max =
            |measure: fn(&Shard) -> usize| cache.shards.iter().map(|shard| measure(&shard.lock())).max().unwrap_or(0);
        let waited = query(&cache, 0, b"");
        (1..30_000).for_each(|key| drop(query(&cache, key, b"")));
        assert_eq!(max(|shard| shard.retained.len()), SHARD_ENTRIES);
        assert!(max(|shard| shard.entries.len()) < 4 * SHARD_ENTRIES);
        (1..2000).for_each(|key| drop(query(&cache, key, &LARGE)));
        assert!((SHARD_BYTES / 2..=SHARD_BYTES).contains(&max(|shard| shard.bytes)));
        (0..IDLE_SWEEPS).for_each(|_| cache.sweep());
        assert_eq!(max(|shard| shard.entries.len()), 1);
        assert!(max(|shard| shard.bytes) <= waited.request_bytes);
        assert!(Arc::ptr_eq(&waited, &query(&cache, 0, b"")));
    }
}
