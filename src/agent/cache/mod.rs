//! The agent cache (`spec/semantics.md` 24), which serves service discovery reads locally.
//!
//! Requests that support blocking are refreshed in the background by a blocking query, so hits are
//! current while servers are reachable and remain available when they are not. Other requests are
//! fetched again when the value is too old for the caller. Identical requests share the value and
//! its encodings. Entries are evicted after three days without use, or in LRU order when the cache
//! is full.

mod entry;
mod limit;
#[cfg(test)]
mod tests;

pub use entry::{CacheOptions, CachedReply, Hit};
pub(super) use entry::{Fetch, Key};

use crate::Agent;
use entry::{Entry, Value};
use limit::Rate;
use lru::LruCache;
use parking_lot::Mutex;
use rand::RngExt;
use std::any::TypeId;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tribune_acl::Authorizer;
use tribune_messages::requests::ReadRequest;
use tribune_server::{AnyRead, Body, Endpoint, ReadEndpoint, ReadResponse, any_read};
use tribune_telemetry::metrics;
use tribune_types::{Error, GoDuration, Index, QueryMeta, QueryOptions, Result};

/// Wait time of the blocking queries that refresh entries.
const REFRESH_WAIT: GoDuration = GoDuration::secs(600);

/// How long an unused entry stays in the cache.
const IDLE_TTL: Duration = Duration::from_secs(72 * 3600);

/// Interval between eviction sweeps.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// Maximum number of entries.
const MAX_ENTRIES: usize = 8192;

/// Maximum estimated size of all values.
const MAX_BYTES: usize = 256 << 20;

static EXPIRED: metrics::Counter = metrics::Counter::new("cache.evict_expired");
static ENTRIES: metrics::Gauge = metrics::Gauge::new("cache.entries_count");

/// The cached requests of an agent.
pub struct Cache {
    hasher: RandomState,
    /// Unbounded, because [`evict_lru`] enforces the limits and spares entries that are being read.
    entries: Mutex<LruCache<u64, Arc<Entry>>>,
    rate: Arc<Rate>,
    started: Instant,
}

/// A cached response and whether it was a hit.
pub type Cached<R> = (CachedReply<R>, Hit);

impl Cache {
    /// Creates an empty cache with the given per-entry fetch rate and burst.
    pub fn new(per_second: f64, burst: usize) -> Cache {
        let rate = Arc::new(Rate::new(per_second, burst));
        Cache { hasher: RandomState::new(), entries: Mutex::new(LruCache::unbounded()), rate, started: Instant::now() }
    }

    /// Changes the per-entry fetch rate limit.
    pub fn configure(&self, per_second: f64, burst: usize) {
        self.rate.set(per_second, burst);
    }

    /// Removes all entries and stops their fetch tasks.
    pub fn close(&self) {
        let mut entries = self.entries.lock();
        while let Some((_, entry)) = entries.pop_lru() {
            entry.close();
        }
    }

    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.entries.lock().len()
    }

    /// Returns whether the cache has no entries.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn now(&self) -> u64 {
        self.started.elapsed().as_secs()
    }

    fn hash(&self, key: &dyn Key, background_refresh: bool) -> u64 {
        self.hasher.hash_one((key.digest(&self.hasher), background_refresh))
    }

    /// Returns the entry for a request, creating it if necessary. An entry that was fetched with
    /// different permissions is replaced.
    fn entry<K: Key>(
        &self,
        key: K,
        authorizer: Option<&Authorizer>,
        background_refresh: bool,
        fetch: impl FnOnce(&K) -> Fetch,
    ) -> Arc<Entry> {
        let hash = self.hash(&key, background_refresh);
        let now = self.now();
        let mut entries = self.entries.lock();
        let existing = entries.get(&hash).cloned();
        let mut collides = existing.is_some();
        if let Some(entry) = existing.filter(|entry| entry.key.is_same(&key)) {
            if entry.authorizer.as_ref() == authorizer {
                entry.touch(now);
                return entry;
            }
            collides = false;
        }
        let fetch = fetch(&key);
        let entry = Entry::start(Box::new(key), authorizer.cloned(), background_refresh, fetch, self.rate.clone());
        entry.touch(now);
        // On a hash collision the existing entry stays, and the new one is not cached.
        if !collides {
            if entries.len() >= MAX_ENTRIES {
                evict_lru(&mut entries, MAX_ENTRIES / 16, 0);
            }
            entries.put(hash, entry.clone());
            ENTRIES.set(entries.len() as f64);
        }
        entry
    }

    /// Removes the entry for a request.
    fn remove(&self, key: &dyn Key, background_refresh: bool) {
        let hash = self.hash(key, background_refresh);
        self.entries.lock().pop(&hash);
    }

    /// Makes all failing entries retry now. Called when a server becomes available.
    pub(super) fn retry(&self) {
        self.entries.lock().iter().for_each(|(_, entry)| entry.retry());
    }

    /// Evicts idle entries and enforces the size limit.
    fn sweep(&self, idle: Duration) {
        let now = self.now();
        let mut entries = self.entries.lock();
        let before = entries.len();
        entries.retain(|_, entry| entry.has_readers() || now.saturating_sub(entry.last_used()) < idle.as_secs());
        EXPIRED.add((before - entries.len()) as u64);
        let weight: usize = entries.iter().map(|(_, entry)| entry.weight()).sum();
        if weight > MAX_BYTES {
            evict_lru(&mut entries, 0, weight - MAX_BYTES);
        }
        ENTRIES.set(entries.len() as f64);
    }
}

/// Evicts least recently used entries without readers, until at least `count` entries and `bytes`
/// bytes are freed.
fn evict_lru(entries: &mut LruCache<u64, Arc<Entry>>, count: usize, bytes: usize) {
    let (mut evicted, mut freed) = (Vec::new(), 0);
    for (hash, entry) in entries.iter().rev().filter(|(_, entry)| !entry.has_readers()) {
        if evicted.len() >= count && freed >= bytes {
            break;
        }
        freed += entry.weight();
        evicted.push(*hash);
    }
    for hash in evicted {
        entries.pop(&hash);
    }
}

/// Converts query options to cache options, clamping the wait time and adding jitter.
fn to_cache_options(options: &QueryOptions, default_wait: Duration, max_wait: Duration) -> CacheOptions {
    let requested = options.max_query_time.to_std();
    let wait = if requested.is_zero() { default_wait } else { requested.min(max_wait) };
    let jitter = (wait / 16).max(Duration::from_nanos(1));
    CacheOptions {
        index: options.min_query_index,
        wait: wait + rand::rng().random_range(Duration::ZERO..jitter),
        max_age: (!options.max_age.is_zero()).then(|| options.max_age.to_std()),
        must_revalidate: options.must_revalidate,
        stale_if_error: options.stale_if_error.to_std(),
    }
}

/// Strips the options down to those that affect the result, and allows stale reads.
fn normalize_options(options: &mut QueryOptions) {
    let QueryOptions { token, filter, .. } = std::mem::take(options);
    *options = QueryOptions { token, filter, allow_stale: true, ..QueryOptions::default() };
}

impl Agent {
    /// Returns the agent cache.
    pub fn cache(&self) -> &Cache {
        &self.inner.cache
    }

    /// Reads through the cache with background refresh. Honors the index, wait time and cache
    /// options of the request, but not its consistency mode.
    ///
    /// # Errors
    /// Returns the error of [`Agent::call`] if no acceptable value is cached.
    pub async fn cached<M: ReadEndpoint>(&self, args: M::Args) -> Result<Cached<M::Reply>> {
        let (value, hit) = self.cached_value(any_read::typed::<M>(args)).await?;
        Ok((CachedReply::new(value), hit))
    }

    async fn cached_value(&self, mut read: Box<dyn AnyRead>) -> Result<(Arc<Value>, Hit)> {
        let mut freshness = self.cache_options(read.options());
        normalize_options(read.options_mut());
        let token = read.options().token.clone();
        loop {
            let authorizer = self.resolve_for_cache(&token, &read, true).await;
            let entry = self.cache().entry(read.clone(), authorizer.as_ref(), true, |read| {
                let (agent, read) = (Arc::downgrade(&self.inner), read.clone());
                Box::new(move |last_index: Index| {
                    let (agent, mut read) = (agent.clone(), read.clone());
                    let options = read.options_mut();
                    options.min_query_index = last_index;
                    options.max_query_time = if last_index > 0 { REFRESH_WAIT } else { GoDuration::ZERO };
                    Box::pin(async move {
                        let agent = upgrade(&agent)?;
                        // A read that is waiting for servers must not look like one that has seen
                        // no change.
                        tokio::select! {
                            result = agent.query(read) => result,
                            error = agent.wait_until_no_servers() => Err(error),
                        }
                    })
                })
            });
            if freshness.index == 0 {
                return entry.get(&freshness).await;
            }
            // Stop blocking if the token's permissions change.
            let permissions_changed = |current: &Authorizer| Some(current) != authorizer.as_ref();
            tokio::select! {
                result = entry.get(&freshness) => if self.resolve(&token).await.ok() == authorizer {
                    return result;
                },
                () = self.wait_until_denied(&token, permissions_changed), if authorizer.is_some() => {}
            }
            freshness.index = 0;
        }
    }

    /// Calls a method that does not support blocking, through the cache.
    ///
    /// # Errors
    /// Returns the error of [`Agent::call`] if no acceptable value is cached.
    pub async fn cached_call<M>(&self, mut args: M::Args) -> Result<Cached<M::Reply>>
    where
        M: Endpoint,
        M::Args: ReadRequest + Hash + Eq,
    {
        let freshness = self.cache_options(args.options());
        normalize_options(args.options_mut());
        let key = (TypeId::of::<M>(), args);
        let authorizer = self.resolve_for_cache(&key.1.options().token, &key, false).await;
        let entry = self.cache().entry(key, authorizer.as_ref(), false, |(_, args)| {
            let (agent, args) = (Arc::downgrade(&self.inner), args.clone());
            Box::new(move |_| {
                let (agent, args) = (agent.clone(), args.clone());
                Box::pin(async move {
                    let reply = upgrade(&agent)?.call::<M>(args).await?;
                    Ok(ReadResponse { meta: QueryMeta::default(), body: Body::typed(reply), not_found: false })
                })
            })
        });
        let (value, hit) = entry.get(&freshness).await?;
        Ok((CachedReply::new(value), hit))
    }

    /// Caches the result of a custom `fetch` with background refresh, shared by all callers with
    /// the same key. The caller must enforce ACLs.
    ///
    /// # Errors
    /// Returns the fetch error if no acceptable value is cached.
    pub(super) async fn cached_with<K: Key, R: Send + Sync + 'static>(
        &self,
        key: K,
        options: &QueryOptions,
        fetch: impl FnOnce(&K) -> Fetch,
    ) -> Result<Cached<R>> {
        let entry = self.cache().entry(key, None, true, fetch);
        let (value, hit) = entry.get(&self.cache_options(options)).await?;
        Ok((CachedReply::new(value), hit))
    }

    /// Resolves the permissions that an entry is cached under. If the token does not resolve, the
    /// entry is evicted so that the servers reject the request themselves.
    async fn resolve_for_cache(&self, token: &str, key: &dyn Key, background_refresh: bool) -> Option<Authorizer> {
        let authorizer = self.resolve(token).await.ok();
        if authorizer.is_none() {
            self.cache().remove(key, background_refresh);
        }
        authorizer
    }

    fn cache_options(&self, options: &QueryOptions) -> CacheOptions {
        let config = self.config();
        to_cache_options(options, config.default_query_time.to_std(), config.max_query_time.to_std())
    }
}

/// Upgrades a weak agent handle, or fails if the agent has been dropped.
pub(super) fn upgrade(agent: &Weak<crate::Inner>) -> Result<Agent> {
    let inner = agent.upgrade().ok_or_else(|| Error::new("the agent is shutting down"))?;
    Ok(Agent { inner })
}

/// Periodically evicts unused entries until the agent is dropped.
pub(super) async fn sweep(agent: Weak<crate::Inner>) {
    let mut ticks = tokio::time::interval(SWEEP_INTERVAL);
    loop {
        ticks.tick().await;
        let Some(agent) = agent.upgrade() else { return };
        agent.cache.sweep(IDLE_TTL);
    }
}
