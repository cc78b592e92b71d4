//! A cache entry: the last value of one request, any errors since, and its fetch task.

use super::limit::{FetchLimiter, Rate};
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::any::Any;
use std::hash::{BuildHasher, Hash, RandomState};
use std::marker::PhantomData;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, timeout_at};
use tribune_acl::Authorizer;
use tribune_pacing::Backoff;
use tribune_server::{Body, Encoded, Encoding, ReadResponse, Shared};
use tribune_telemetry::metrics::Counter;
use tribune_types::{Error, Index, Result};

/// Number of consecutive failures that are retried without backoff.
const IMMEDIATE_RETRIES: u32 = 3;

/// Backoff after further failures.
const RETRY_BACKOFF: Backoff =
    Backoff::exponential(Duration::from_secs(2), Duration::from_secs(60)).with_jitter(1.0..2.0);

/// A blocking query that returns unchanged faster than this did not block, so the next one is
/// delayed.
const MIN_BLOCKING_TIME: Duration = Duration::from_secs(1);

/// Assumed size in bytes of a value that has not been encoded yet.
const DEFAULT_WEIGHT_BYTES: usize = 16 << 10;

/// Approximate ratio of a value's size in memory to its encoded size.
const DECODED_SIZE_FACTOR: usize = 3;

static FETCHED: Counter = Counter::new("cache.fetch_success");
static FAILED: Counter = Counter::new("cache.fetch_error");

/// The caller's freshness requirements for a cache read.
#[derive(Clone, Copy, Debug, Default)]
pub struct CacheOptions {
    /// Block until the value's index exceeds this; 0 accepts any value. Applies only to entries
    /// with background refresh.
    pub index: Index,
    /// How long to wait for that index.
    pub wait: Duration,
    /// Maximum age of the value. Applies only to entries without background refresh.
    pub max_age: Option<Duration>,
    /// Always fetch first. Applies only to entries without background refresh.
    pub must_revalidate: bool,
    /// Maximum age of a stale value that may be returned if the fetch fails.
    pub stale_if_error: Duration,
}

/// Whether a read was a cache hit.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Hit {
    /// The value's age on a hit, or `None` on a miss.
    pub age: Option<Duration>,
}

/// A type-erased cache key.
pub trait Key: Any + Send + Sync {
    /// Returns the key's hash.
    fn digest(&self, hasher: &RandomState) -> u64;
    /// Returns whether the keys have the same type and are equal.
    fn is_same(&self, other: &dyn Key) -> bool;
}

impl<T: Hash + Eq + Any + Send + Sync> Key for T {
    fn digest(&self, hasher: &RandomState) -> u64 {
        hasher.hash_one(self)
    }

    fn is_same(&self, other: &dyn Key) -> bool {
        (other as &dyn Any).downcast_ref::<T>() == Some(self)
    }
}

/// A cached response and its memoized encodings.
pub struct Value {
    /// The response, with a typed body.
    response: ReadResponse<Body>,
    fetched: Instant,
    bodies: Mutex<Vec<(&'static str, Bytes)>>,
}

impl Value {
    fn new(response: ReadResponse<Body>) -> Value {
        Value { response, fetched: Instant::now(), bodies: Mutex::default() }
    }

    fn weight(&self) -> usize {
        let bodies = self.bodies.lock();
        let decoded_bytes =
            bodies.iter().map(|(_, body)| body.len() * DECODED_SIZE_FACTOR).max().unwrap_or(DEFAULT_WEIGHT_BYTES);
        decoded_bytes + bodies.iter().map(|(_, body)| body.len()).sum::<usize>()
    }
}

/// A typed handle to a cached value.
pub struct CachedReply<R> {
    value: Arc<Value>,
    reply: PhantomData<fn() -> R>,
}

impl<R: Send + Sync + 'static> CachedReply<R> {
    /// Wraps a value whose reply type is `R`.
    pub fn new(value: Arc<Value>) -> CachedReply<R> {
        CachedReply { value, reply: PhantomData }
    }

    /// Returns the cached response.
    pub fn shared(&self) -> Shared<R> {
        self.value.response.clone().map(Body::into_reply)
    }

    /// Returns the response in the given encoding. Each encoding is computed only once.
    ///
    /// # Errors
    /// Returns an error if encoding fails.
    pub fn encoded(&self, encoding: &Encoding<R>) -> Result<Encoded> {
        let Shared { meta, body: reply, not_found } = self.shared();
        let mut bodies = self.value.bodies.lock();
        let memoized = bodies.iter().find(|(name, _)| *name == encoding.name).map(|(_, body)| body.clone());
        let body = match memoized {
            Some(body) => body,
            None => {
                let body = (encoding.encode)(&reply)?;
                bodies.push((encoding.name, body.clone()));
                body
            }
        };
        Ok(Encoded { meta, body, not_found })
    }
}

/// The fetch state of an entry.
struct State {
    value: Option<Arc<Value>>,
    /// The latest error since the last successful fetch.
    error: Option<Error>,
    failures: u32,
    /// When the current run of failures began.
    failing_since: Option<Instant>,
    /// Number of completed fetches.
    completed_fetches: u64,
    fetching: bool,
}

/// Fetches a response. With a nonzero index, it is a blocking query.
pub type Fetch = Box<dyn Fn(Index) -> BoxFuture<'static, Result<ReadResponse<Body>>> + Send + Sync>;

/// A cached request.
pub struct Entry {
    /// The request, without the query options that do not affect its result.
    pub key: Box<dyn Key>,
    /// The permissions that the value is fetched with.
    pub authorizer: Option<Authorizer>,
    /// Background refresh: the task keeps a blocking query open, so hits are always current.
    background_refresh: bool,
    state: watch::Sender<State>,
    fetch_requested: Arc<Notify>,
    last_used: AtomicU64,
    /// True until the first read, which counts as a miss because it triggered the fetch.
    first_read: AtomicBool,
    readers: AtomicUsize,
    task: Mutex<Option<AbortHandle>>,
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.close();
    }
}

/// Guard that counts an active reader.
struct ReaderGuard<'a>(&'a AtomicUsize);

impl<'a> ReaderGuard<'a> {
    fn begin(readers: &'a AtomicUsize) -> Self {
        readers.fetch_add(1, Ordering::Relaxed);
        ReaderGuard(readers)
    }
}

impl Drop for ReaderGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Entry {
    /// Creates an empty entry and spawns its fetch task.
    pub fn start(
        key: Box<dyn Key>,
        authorizer: Option<Authorizer>,
        background_refresh: bool,
        fetch: Fetch,
        rate: Arc<Rate>,
    ) -> Arc<Entry> {
        let state =
            State { value: None, error: None, failures: 0, failing_since: None, completed_fetches: 0, fetching: true };
        let entry = Arc::new(Entry {
            key,
            authorizer,
            background_refresh,
            state: watch::Sender::new(state),
            fetch_requested: Arc::new(Notify::new()),
            last_used: AtomicU64::new(0),
            first_read: AtomicBool::new(true),
            readers: AtomicUsize::new(0),
            task: Mutex::default(),
        });
        let task = tokio::spawn(fetch_loop(Arc::downgrade(&entry), fetch, FetchLimiter::new(rate)));
        *entry.task.lock() = Some(task.abort_handle());
        entry
    }

    /// Returns the time of last use, in seconds since the cache was created.
    pub fn last_used(&self) -> u64 {
        self.last_used.load(Ordering::Relaxed)
    }

    /// Returns whether a read is in progress.
    pub fn has_readers(&self) -> bool {
        self.readers.load(Ordering::Relaxed) > 0
    }

    /// Returns the approximate size in bytes.
    pub fn weight(&self) -> usize {
        self.state.borrow().value.as_ref().map_or(0, |value| value.weight())
    }

    /// Cuts the backoff short if background refresh is failing.
    pub fn retry(&self) {
        if self.background_refresh && self.state.borrow().failing_since.is_some() {
            self.fetch_requested.notify_one();
        }
    }

    /// Stops fetching.
    pub fn close(&self) {
        if let Some(task) = self.task.lock().take() {
            task.abort();
        }
    }

    /// Records a use at time `now`.
    pub fn touch(&self, now: u64) {
        self.last_used.store(now, Ordering::Relaxed);
    }

    /// Returns the value, waiting for a fetch if necessary.
    ///
    /// # Errors
    /// Returns the fetch error if no cached value satisfies `options`.
    pub async fn get(&self, options: &CacheOptions) -> Result<(Arc<Value>, Hit)> {
        let _reading = ReaderGuard::begin(&self.readers);
        let mut states = self.state.subscribe();
        let completed_before = if self.first_read.swap(false, Ordering::Relaxed) {
            // The first fetch may already have completed.
            states.mark_changed();
            0
        } else {
            let state = states.borrow_and_update();
            if let Some(value) =
                self.acceptable(&state, options).filter(|_| self.background_refresh || !options.must_revalidate)
            {
                return Ok((value.clone(), Hit { age: Some(self.age(&state, value)) }));
            }
            if !state.fetching {
                self.fetch_requested.notify_one();
            }
            state.completed_fetches
        };
        let blocks = self.background_refresh && options.index > 0;
        let deadline = blocks.then(|| Instant::now() + options.wait);
        loop {
            let changed = match deadline {
                Some(deadline) => timeout_at(deadline, states.changed()).await,
                None => Ok(states.changed().await),
            };
            let state = states.borrow_and_update();
            if changed.is_err() {
                let cached = state.value.clone().map(|value| (value, Hit::default()));
                return cached
                    .ok_or_else(|| state.error.clone().unwrap_or_else(|| Error::new("timed out waiting for a value")));
            }
            if state.completed_fetches == completed_before {
                continue;
            }
            match (&state.error, self.acceptable(&state, options)) {
                (None, Some(value)) => return Ok((value.clone(), Hit::default())),
                // The value was fetched for this caller, so its age does not matter.
                (None, None) if !self.background_refresh => {
                    if let Some(value) = &state.value {
                        return Ok((value.clone(), Hit::default()));
                    }
                }
                // With background refresh, prefer a stale value to an error.
                (Some(_), Some(value)) if self.background_refresh => return Ok((value.clone(), Hit::default())),
                (Some(error), _) if !blocks || state.value.is_none() || state.failures > 1 => {
                    return self.stale_fallback(&state, options).ok_or_else(|| error.clone());
                }
                _ => {}
            }
        }
    }

    /// Returns the cached value if it satisfies `options`.
    fn acceptable<'s>(&self, state: &'s State, options: &CacheOptions) -> Option<&'s Arc<Value>> {
        let value = state.value.as_ref()?;
        let accepted = if self.background_refresh {
            options.index == 0 || value.response.meta.index > options.index
        } else {
            options.max_age.is_none_or(|age| value.fetched.elapsed() <= age)
        };
        accepted.then_some(value)
    }

    /// Returns the stale value if `stale_if_error` allows it.
    fn stale_fallback(&self, state: &State, options: &CacheOptions) -> Option<(Arc<Value>, Hit)> {
        let value = state.value.as_ref()?;
        let age = value.fetched.elapsed();
        (age < options.stale_if_error).then(|| (value.clone(), Hit { age: Some(age) }))
    }

    /// Returns the value's age. With background refresh, it ages only while fetches fail.
    fn age(&self, state: &State, value: &Value) -> Duration {
        if !self.background_refresh {
            return value.fetched.elapsed();
        }
        state.failing_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Records the result of a fetch.
    fn finish(&self, result: Result<ReadResponse<Body>>) {
        self.state.send_modify(|state| {
            state.completed_fetches += 1;
            state.fetching = false;
            match result {
                Ok(response) => {
                    FETCHED.add(1);
                    state.value = Some(Arc::new(Value::new(response)));
                    (state.error, state.failures, state.failing_since) = (None, 0, None);
                }
                Err(error) => {
                    FAILED.add(1);
                    if error.is_denial() {
                        state.value = None;
                    }
                    state.error = Some(error);
                    state.failures += 1;
                    state.failing_since.get_or_insert_with(Instant::now);
                }
            }
        });
    }

    /// Records that a blocking query returned no change, so the value is still current.
    fn confirm(&self) {
        self.state.send_if_modified(|state| {
            let failed = state.error.take().is_some();
            (state.failures, state.failing_since, state.fetching) = (0, None, false);
            failed
        });
    }

    /// Returns whether the response matches the cached value.
    fn is_unchanged(&self, response: &ReadResponse<Body>) -> bool {
        let state = self.state.borrow();
        let value = state.value.as_ref().filter(|_| self.background_refresh);
        value.is_some_and(|value| {
            let cached = &value.response;
            cached.meta.index == response.meta.index && cached.not_found == response.not_found
        })
    }

    fn begin(&self) {
        self.state.send_if_modified(|state| {
            state.fetching = true;
            false
        });
    }
}

/// When to start the next fetch.
enum Next {
    /// Immediately.
    Now,
    /// After a delay, or earlier on demand.
    Delay(Duration),
    /// Only on demand.
    OnDemand,
}

/// Runs the fetch loop of an entry until the entry is dropped.
async fn fetch_loop(entry: Weak<Entry>, fetch: Fetch, mut limiter: FetchLimiter) {
    let Some(fetch_requested) = entry.upgrade().map(|entry| entry.fetch_requested.clone()) else { return };
    let mut last_index = 0;
    loop {
        limiter.take().await;
        match entry.upgrade() {
            Some(entry) => entry.begin(),
            None => return,
        }
        let started_at = Instant::now();
        let result = fetch(last_index).await;
        let Some(entry) = entry.upgrade() else { return };
        let next = match &result {
            Ok(_) if !entry.background_refresh => Next::OnDemand,
            Ok(response) => {
                let same = last_index > 0 && response.meta.index == last_index;
                // Reset the index if it goes backwards, since the state was replaced.
                last_index = if response.meta.index < last_index { 0 } else { response.meta.index.max(1) };
                if same && started_at.elapsed() < MIN_BLOCKING_TIME {
                    Next::Delay(MIN_BLOCKING_TIME)
                } else {
                    Next::Now
                }
            }
            Err(error) => {
                // Make the next query non-blocking, so that recovery is noticed immediately.
                last_index = 0;
                let gives_up = !entry.background_refresh || error.is_denial();
                if gives_up { Next::OnDemand } else { Next::Delay(backoff_delay(entry.state.borrow().failures + 1)) }
            }
        };
        match result {
            Ok(response) if entry.is_unchanged(&response) => entry.confirm(),
            result => entry.finish(result),
        }
        drop(entry);
        match next {
            Next::Now => {}
            Next::OnDemand => fetch_requested.notified().await,
            Next::Delay(time) => tokio::select! {
                () = sleep(time) => {}
                () = fetch_requested.notified() => {}
            },
        }
    }
}

/// Returns the jittered exponential backoff for a number of consecutive failures.
fn backoff_delay(failures: u32) -> Duration {
    failures.checked_sub(IMMEDIATE_RETRIES + 1).map_or(Duration::ZERO, |retry| RETRY_BACKOFF.delay(retry))
}
