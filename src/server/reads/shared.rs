//! Shared reads: any number of readers and watchers of the same query share one evaluation and one body.
//!
//! The cache maps (method, arguments without index and wait, permissions, encoding) to the last result and the watches of
//! what it was made from. A result is served as long as its watches say that a new evaluation would give the same. When
//! it is outdated the first who asks evaluates and the others wait for that one. Nothing here decides who may read: the
//! consistency mode of every request is honoured before it gets here.

use super::any_read::AnyRead;
use super::blocking::Evaluated;
use arc_swap::ArcSwapOption;
use foldhash::quality::RandomState;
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

/// Number of independently locked parts; a power of two.
const SHARDS: usize = 16;
/// Most entries that a shard keeps between their uses.
const SHARD_ENTRIES: usize = 256;
/// Most bytes of the bodies of a shard.
const SHARD_BYTES: usize = 4 << 20;
/// The result of a request that takes more memory than this, in bytes, is not cached.
const MAX_REQUEST_BYTES: usize = 64 << 10;
/// Making an answer of so many bytes would keep others waiting.
const LARGE_BYTES: usize = 512 << 10;
/// How long a method that had such an answer is expected to have more of them.
const LARGE_FOR: Duration = Duration::from_secs(60);
/// Sweeps that an unused entry survives.
const IDLE_SWEEPS: u64 = 2;

/// One query and its last result.
pub struct Entry {
    authorizer: Authorizer,
    read: Box<dyn AnyRead>,
    hash: u64,
    /// Estimated memory of the request, in bytes. It counts towards the cache's size like the result.
    request_bytes: usize,
    current: ArcSwapOption<Evaluated>,
    gate: Mutex<()>,
    started: AtomicU64,
    used: AtomicU64,
}

impl Entry {
    /// The read, without index, wait and mode.
    pub fn read(&self) -> &dyn AnyRead {
        &*self.read
    }

    /// The permissions under which it is evaluated.
    pub fn authorizer(&self) -> &Authorizer {
        &self.authorizer
    }

    /// The last result, if a new evaluation would give the same.
    pub fn current(&self) -> Option<Arc<Evaluated>> {
        self.current.load_full().filter(|version| version.watch.is_current())
    }

    fn is_for(&self, authorizer: &Authorizer, read: &dyn AnyRead) -> bool {
        self.authorizer == *authorizer && self.read.is_same(read)
    }

    /// The current result, from an evaluation that is still current or that began after this call did.
    fn get(&self, evaluate: impl FnOnce() -> Result<Evaluated>) -> Result<(Arc<Evaluated>, bool)> {
        let seen = self.started.load(Ordering::Acquire);
        if let Some(version) = &*self.current.load()
            && version.watch.is_current()
        {
            return Ok((Arc::clone(version), false));
        }
        let _evaluating = self.gate.lock();
        if let Some(version) = &*self.current.load()
            && (version.generation > seen || version.watch.is_current())
        {
            return Ok((Arc::clone(version), false));
        }
        let generation = self.started.fetch_add(1, Ordering::AcqRel) + 1;
        let version = Arc::new(Evaluated { generation, ..evaluate()? });
        self.current.store(Some(Arc::clone(&version)));
        Ok((version, true))
    }
}

/// An entry that lives on between its uses.
struct Kept {
    entry: Arc<Entry>,
    bytes: usize,
}

/// The key is a good hash already.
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

type ByHash<T> = HashMap<u64, T, BuildHasherDefault<Identity>>;

#[derive(Default)]
struct Shard {
    /// All that anybody holds. There is one for each thing that is waited for, so no single request may have to look through them.
    entries: ByHash<Weak<Entry>>,
    /// How many of them lived when the others were last removed.
    lived: usize,
    kept: ByHash<Kept>,
    bytes: usize,
}

impl Shard {
    fn release(&mut self, hash: u64) {
        self.bytes -= self.kept.remove(&hash).map_or(0, |kept| kept.bytes);
    }

    /// Keeps an entry, and releases the longest unused for it.
    fn keep(&mut self, entry: Arc<Entry>, bytes: usize) {
        while (self.kept.len() >= SHARD_ENTRIES || self.bytes + bytes > SHARD_BYTES)
            && let Some(oldest) = self.kept.values().min_by_key(|kept| kept.entry.used.load(Ordering::Relaxed))
        {
            self.release(oldest.entry.hash);
        }
        self.bytes += bytes;
        self.kept.insert(entry.hash, Kept { entry, bytes });
    }

    fn remove_dead(&mut self) {
        self.entries.retain(|_, entry| entry.strong_count() > 0);
        self.lived = self.entries.len();
    }
}

/// The results of recent queries.
pub struct Cache {
    hasher: RandomState,
    shards: [RwLock<Shard>; SHARDS],
    /// Advances with every sweep.
    clock: AtomicU64,
    evaluations: AtomicU64,
    /// Methods that had large answers lately, and until when that counts.
    large: RwLock<Vec<(&'static str, Instant)>>,
}

impl Default for Cache {
    fn default() -> Self {
        Cache {
            hasher: RandomState::default(),
            shards: std::array::from_fn(|_| RwLock::default()),
            clock: AtomicU64::new(1),
            evaluations: AtomicU64::new(0),
            large: RwLock::default(),
        }
    }
}

impl Cache {
    fn shard(&self, hash: u64) -> &RwLock<Shard> {
        &self.shards[(hash >> 32) as usize % SHARDS]
    }

    /// The entry of a query; the same one for everyone who asks the same.
    pub fn entry(&self, authorizer: &Authorizer, read: Box<dyn AnyRead>) -> Arc<Entry> {
        let hash = self.hasher.hash_one((read.digest(), authorizer));
        let now = self.clock.load(Ordering::Relaxed);
        let found = self.shard(hash).read().entries.get(&hash).and_then(Weak::upgrade);
        if let Some(entry) = found.filter(|entry| entry.is_for(authorizer, &*read)) {
            entry.used.store(now, Ordering::Relaxed);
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
            used: AtomicU64::new(now),
        })
    }

    /// Stores a new entry, or finds that another request has just done so. A different query with the same hash keeps its
    /// place, and the new entry lives as long as its users.
    fn insert(&self, new: Entry) -> Arc<Entry> {
        let mut shard = self.shard(new.hash).write();
        if let Some(entry) = shard.entries.get(&new.hash).and_then(Weak::upgrade) {
            return if entry.is_for(&new.authorizer, &*new.read) { entry } else { Arc::new(new) };
        }
        if shard.entries.len() > 2 * shard.lived + SHARD_ENTRIES {
            shard.remove_dead();
        }
        let entry = Arc::new(new);
        shard.entries.insert(entry.hash, Arc::downgrade(&entry));
        entry
    }

    /// The current result of an entry; `evaluate` runs at most once for all who wait. A body above the limit of its method is
    /// shared by those who ask for it at the same time and forgotten with the last of them.
    pub fn get(&self, entry: &Arc<Entry>, evaluate: impl FnOnce() -> Result<Evaluated>) -> Result<Arc<Evaluated>> {
        let (version, fresh) = entry.get(evaluate)?;
        if fresh {
            self.evaluations.fetch_add(1, Ordering::Relaxed);
            let bytes = version.value.weight();
            self.account(entry, bytes);
            if bytes >= LARGE_BYTES {
                self.expect_large(entry.read.about().name);
            }
        }
        Ok(version)
    }

    /// Answers of this method are better made beside the threads that serve everybody. How large one will be shows when it is made, and who asks
    /// in bad faith asks each time for something else: so it counts for the whole method.
    pub fn is_large(&self, method: &str) -> bool {
        let large = self.large.read();
        large.iter().any(|(name, until)| *name == method && Instant::now() < *until)
    }

    fn expect_large(&self, method: &'static str) {
        let now = Instant::now();
        let mut large = self.large.write();
        large.retain(|(name, until)| *name != method && now < *until);
        large.push((method, now + LARGE_FOR));
    }

    /// Keeps an entry with its new result, unless that is too large.
    fn account(&self, entry: &Arc<Entry>, bytes: usize) {
        let mut shard = self.shard(entry.hash).write();
        if !shard.entries.get(&entry.hash).is_some_and(|known| std::ptr::eq(known.as_ptr(), Arc::as_ptr(entry))) {
            return;
        }
        shard.release(entry.hash);
        if bytes <= entry.read.about().kept_bytes && entry.request_bytes <= MAX_REQUEST_BYTES {
            shard.keep(Arc::clone(entry), bytes + entry.request_bytes);
        }
    }

    /// Forgets what nobody has asked for since the sweep before the last one.
    pub fn sweep(&self) {
        let now = self.clock.fetch_add(1, Ordering::Relaxed) + 1;
        for shard in &self.shards {
            let mut shard = shard.write();
            shard.kept.retain(|_, kept| {
                Arc::strong_count(&kept.entry) > 1 || now < kept.entry.used.load(Ordering::Relaxed) + IDLE_SWEEPS
            });
            shard.bytes = shard.kept.values().map(|kept| kept.bytes).sum();
            shard.remove_dead();
            shard.entries.shrink_to_fit();
            shard.kept.shrink_to_fit();
        }
    }

    /// Evaluations so far: what the answers have cost.
    pub fn evaluations(&self) -> u64 {
        self.evaluations.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Body, any_read};
    use super::*;
    use tribune_rpc::method::KvsGet;
    use tribune_state::WatchSet;
    use tribune_types::requests::KeyRequest;

    fn asked(cache: &Cache, key: usize, body: &'static [u8]) -> Arc<Entry> {
        let read = any_read::typed::<KvsGet>(KeyRequest { key: key.to_string(), ..KeyRequest::default() });
        let entry = cache.entry(&Authorizer::manage(), read);
        cache.get(&entry, || Ok(Evaluated::plain(1, WatchSet::none(), Body::Encoded(body.into())))).expect("a result");
        entry
    }

    #[test]
    fn what_is_waited_for_stays_shared_and_all_else_within_bounds() {
        static LARGE: [u8; 100 << 10] = [0; _];
        let cache = Cache::default();
        let most = |of: fn(&Shard) -> usize| cache.shards.iter().map(|shard| of(&shard.read())).max().unwrap_or(0);
        let waited = asked(&cache, 0, b"");
        (1..30_000).for_each(|key| drop(asked(&cache, key, b"")));
        assert_eq!(most(|shard| shard.kept.len()), SHARD_ENTRIES);
        assert!(most(|shard| shard.entries.len()) < 4 * SHARD_ENTRIES);
        (1..2000).for_each(|key| drop(asked(&cache, key, &LARGE)));
        assert!((SHARD_BYTES / 2..=SHARD_BYTES).contains(&most(|shard| shard.bytes)));
        (0..IDLE_SWEEPS).for_each(|_| cache.sweep());
        assert_eq!(most(|shard| shard.entries.len()), 1);
        assert!(most(|shard| shard.bytes) <= waited.request_bytes);
        assert!(Arc::ptr_eq(&waited, &asked(&cache, 0, b"")));
    }
}
