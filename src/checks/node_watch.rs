//! Blocking queries of other nodes. All alias checks with the same node and token share one query
//! and its result.

use super::{AliasSource, AliasView};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tribune_pacing::Backoff;
use tribune_types::Result;
use tribune_types::name::folded;

/// Delay after each of the first few consecutive failures.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Number of consecutive failures before the backoff applies.
const FAILURES_BEFORE_BACKOFF: u32 = 3;

/// Backoff after further failures.
const RETRY_BACKOFF: Backoff = Backoff::exponential(Duration::from_secs(16), Duration::from_secs(60));

/// Minimum time between a result and a refresh for new subscribers, so that many of them cause few
/// queries.
const REFRESH_DELAY: Duration = Duration::from_secs(1);

/// The latest result of a watch; `None` before the first one.
type Latest = Option<Arc<Result<AliasView>>>;

/// The watches of one agent, by lowercase node name and token.
#[derive(Default)]
pub struct NodeWatches(Mutex<HashMap<(String, String), Weak<NodeWatch>>>);

/// A task that queries one node. It stops when its last subscription is dropped.
struct NodeWatch {
    results: watch::Receiver<Latest>,
    refresh: Arc<Notify>,
    task: JoinHandle<()>,
}

impl Drop for NodeWatch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Receives the results of a watch and keeps it running.
pub(super) struct Subscription {
    results: watch::Receiver<Latest>,
    _watch: Arc<NodeWatch>,
}

impl Subscription {
    /// Waits for the next result. Returns `None` when the runtime shuts down.
    pub(super) async fn next(&mut self) -> Latest {
        self.results.changed().await.ok()?;
        self.results.borrow_and_update().clone()
    }
}

impl NodeWatches {
    /// Subscribes to the watch of a node, and starts it if necessary.
    pub(super) fn subscribe(&self, source: &Arc<dyn AliasSource>, node: &str, token: &str) -> Subscription {
        let key = (folded(node).into_owned(), token.to_owned());
        let mut watches = self.0.lock();
        if let Some(watch) = watches.get(&key).and_then(Weak::upgrade) {
            // The latest result may be outdated: a service without checks does not wake the
            // blocking query.
            let mut results = watch.results.clone();
            results.mark_unchanged();
            if results.borrow().is_some() {
                watch.refresh.notify_one();
            }
            return Subscription { results, _watch: watch };
        }
        watches.retain(|_, watch| watch.strong_count() > 0);
        let (sender, results) = watch::channel(None);
        let refresh = Arc::new(Notify::new());
        let task = tokio::spawn(query(source.clone(), node.to_owned(), token.to_owned(), sender, refresh.clone()));
        let watch = Arc::new(NodeWatch { results: results.clone(), refresh, task });
        watches.insert(key, Arc::downgrade(&watch));
        Subscription { results, _watch: watch }
    }
}

/// Queries a node and publishes each result until the task is aborted.
async fn query(
    source: Arc<dyn AliasSource>,
    node: String,
    token: String,
    results: watch::Sender<Latest>,
    refresh: Arc<Notify>,
) {
    let refresh_requested = || async {
        tokio::time::sleep(REFRESH_DELAY).await;
        refresh.notified().await;
    };
    let (mut index, mut failures) = (0, 0_u32);
    loop {
        let result = tokio::select! {
            result = source.remote(&node, &token, index) => result,
            () = refresh_requested(), if index > 0 => {
                index = 0;
                continue;
            }
        };
        (index, failures) = match &result {
            // An index that goes backwards means that the servers were restored. An index of 0
            // would not block.
            Ok(view) if view.index < index => (0, 0),
            Ok(view) => (view.index.max(1), 0),
            Err(_) => (0, failures.saturating_add(1)),
        };
        results.send_replace(Some(Arc::new(result)));
        if failures > 0 {
            let _ = tokio::time::timeout(backoff(failures), refresh_requested()).await;
        }
    }
}

fn backoff(failures: u32) -> Duration {
    failures.checked_sub(FAILURES_BEFORE_BACKOFF + 1).map_or(RETRY_DELAY, |retry| RETRY_BACKOFF.delay(retry))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failing_queries_slow_down_to_a_minute() {
        let waits: Vec<u64> = [1, 3, 4, 5, 6, 40, 64].into_iter().map(|n| backoff(n).as_secs()).collect();
        assert_eq!(waits, [1, 1, 16, 32, 60, 60, 60]);
    }
}
