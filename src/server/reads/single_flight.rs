//! Request coalescing: concurrent identical reads to another server share one call.

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use std::any::Any;
use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::{Arc, Weak};
use tokio::time::{Instant, timeout_at};
use tribune_types::Index;

/// The reads in flight, by key hash.
type Running = Mutex<HashMap<u64, Weak<dyn Any + Send + Sync>>>;

/// One read in flight. It is cancelled when its last waiter is dropped.
struct Flight<K, V: Clone> {
    key: K,
    response: Shared<BoxFuture<'static, V>>,
    hash: u64,
    running: Arc<Running>,
}

impl<K, V: Clone> Drop for Flight<K, V> {
    fn drop(&mut self) {
        let mut running = self.running.lock();
        if running.get(&self.hash).is_some_and(|call| call.strong_count() == 0) {
            running.remove(&self.hash);
        }
    }
}

/// Lets identical reads share one response. Clones share the set of reads in flight.
#[derive(Clone, Default)]
pub struct SingleFlight {
    hasher: RandomState,
    running: Arc<Running>,
}

impl SingleFlight {
    /// Joins an identical read in flight, or starts one with `send`. On a hash collision the read
    /// runs unshared.
    pub async fn share<K, V>(&self, key: K, send: impl FnOnce(&K) -> BoxFuture<'static, V>) -> V
    where
        K: Hash + Eq + Send + Sync + 'static,
        V: Clone + Send + Sync + 'static,
    {
        let call = self.call(key, send);
        call.response.clone().await
    }

    /// Runs a shared blocking query until the index differs from `min_index` or `deadline` passes.
    /// A shared call may return before this caller's wait is over, in which case the query is
    /// repeated.
    ///
    /// # Errors
    /// Returns the error of `send`.
    pub async fn wait<K, V, E>(
        &self,
        key: K,
        min_index: Index,
        deadline: Instant,
        send: impl Fn(&K) -> BoxFuture<'static, Result<V, E>>,
        index: impl Fn(&V) -> Index,
    ) -> Result<V, E>
    where
        K: Clone + Hash + Eq + Send + Sync + 'static,
        V: Clone + Send + Sync + 'static,
        E: Clone + Send + Sync + 'static,
    {
        let mut last = None;
        loop {
            let call = self.share(key.clone(), &send);
            let response = match last.take() {
                None => call.await?,
                Some(before) => match timeout_at(deadline, call).await {
                    Ok(response) => response?,
                    Err(_) => return Ok(before),
                },
            };
            if index(&response) != min_index || Instant::now() >= deadline {
                return Ok(response);
            }
            last = Some(response);
        }
    }

    fn call<K, V>(&self, key: K, send: impl FnOnce(&K) -> BoxFuture<'static, V>) -> Arc<Flight<K, V>>
    where
        K: Hash + Eq + Send + Sync + 'static,
        V: Clone + Send + Sync + 'static,
    {
        let hash = self.hasher.hash_one(&key);
        // Dropping a `Flight` takes the lock, so `existing` must outlive the guard.
        let existing;
        {
            let mut running = self.running.lock();
            existing = running.get(&hash).and_then(Weak::upgrade);
            if existing.is_none() {
                let response = send(&key).shared();
                let call = Arc::new(Flight { key, response, hash, running: Arc::clone(&self.running) });
                let erased: Arc<dyn Any + Send + Sync> = call.clone();
                running.insert(hash, Arc::downgrade(&erased));
                return call;
            }
        }
        if let Some(Ok(call)) = existing.map(Arc::downcast::<Flight<K, V>>)
            && call.key == key
        {
            return call;
        }
        let response = send(&key).shared();
        Arc::new(Flight { key, response, hash, running: Arc::clone(&self.running) })
    }

    /// Returns the number of reads in flight.
    pub fn len(&self) -> usize {
        self.running.lock().len()
    }

    /// Returns true if no read is in flight.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use tokio::sync::watch;

    #[tokio::test]
    async fn identical_reads_share_a_call_that_ends_with_last_waiter() {
        let shared_calls = SingleFlight::default();
        let calls = Arc::new(AtomicUsize::new(0));
        let go = watch::Sender::new(false);
        let read = |key: &'static str| {
            let (calls, mut go) = (Arc::clone(&calls), go.subscribe());
            let shared_calls = shared_calls.clone();
            async move {
                let send = move |_: &&str| -> BoxFuture<'static, usize> {
                    Box::pin(async move {
                        let number = calls.fetch_add(1, Ordering::SeqCst);
                        let _ = go.wait_for(|go| *go).await;
                        number
                    })
                };
                shared_calls.share(key, send).await
            }
        };
        let (first, second, other) = (tokio::spawn(read("a")), tokio::spawn(read("a")), tokio::spawn(read("b")));
        while calls.load(Ordering::SeqCst) < 2 {
            tokio::task::yield_now().await;
        }
        assert_eq!(shared_calls.len(), 2);
        other.abort();
        assert!(other.await.is_err());
        assert_eq!(shared_calls.len(), 1, "the second read has no waiters left");
        go.send_replace(true);
        let (first, second) = (first.await.expect("runs"), second.await.expect("runs"));
        assert_eq!(first, second);
        assert!(shared_calls.is_empty());
    }
}
