//! Runs a blocking query for each input of a proxy and recomputes its state whenever one changes.
//!
//! The first state is published only when every input is known. The proxy may be an Envoy that
//! already has a configuration from before a restart of the agent, and a partial state would remove
//! its listeners or filters. Later states never wait: a part with an unknown input stays as it is,
//! so that a changed intention takes effect immediately.
//!
//! Intentions are the exception: once the servers deny the token that reads them, they are dropped.
//! Otherwise the proxy would never see a later deny.

use crate::budget::ChainBudget;
use crate::compute::compute;
use crate::data_sources::{DataQuery, DataResult, Input, Inputs};
use crate::error::QueryError;
use futures::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::Instrument;
use tribune_mesh::proxy_state::ProxyState;
use tribune_pacing::Backoff;

/// Poll interval for queries that cannot block.
pub const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Backoff after a failed query. The jitter keeps the clients of a restarted agent from all
/// retrying together.
const RETRY_BACKOFF: Backoff =
    Backoff::exponential(Duration::from_millis(100), Duration::from_secs(5)).with_jitter(0.5..1.0);

/// How long the first state waits for other datacenters once all local inputs are known. It exceeds
/// the maximum backoff, so a query that failed while the local servers were down is retried in
/// time.
const REMOTE_TIMEOUT: Duration = Duration::from_secs(7);

/// How long the servers must deny a query for intentions before its last result is dropped. A
/// lagging server may briefly not know a valid token.
const DENIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// An unchanged result that arrives sooner than this did not block, so the next query is delayed.
const MIN_QUERY_INTERVAL: Duration = Duration::from_secs(1);

/// Capacity of the channel for unprocessed updates.
const UPDATE_QUEUE_LEN: usize = 64;

/// The position of a result for a blocking query, such as an index or hash, in the source's own
/// format. It is empty before the first result.
pub type Cursor = String;

/// A data source that executes queries.
pub trait Source: Send + Sync + 'static {
    /// Executes a query. It returns immediately if `last_cursor` is empty; otherwise it blocks
    /// until the result changes or a wait time passes.
    ///
    /// # Errors
    /// Returns an error if the query is rejected or fails.
    fn fetch<'a>(
        &'a self,
        query: &'a DataQuery,
        last_cursor: &'a Cursor,
    ) -> BoxFuture<'a, Result<(DataResult, Cursor), QueryError>>;

    /// Returns the current result of a query, and leaves no cache entry that stores or refreshes
    /// it.
    ///
    /// # Errors
    /// Returns an error if the query is rejected or fails.
    fn fetch_uncached<'a>(&'a self, query: &'a DataQuery) -> BoxFuture<'a, Result<DataResult, QueryError>> {
        Box::pin(async move { Ok(self.fetch(query, &Cursor::new()).await?.0) })
    }

    /// Receives the results and rejections that a running proxy currently uses, whenever they may
    /// have changed. There are none while its token is revoked.
    fn record_inputs(&self, _inputs: &mut dyn Iterator<Item = (&DataQuery, &Input)>) {}
}

/// A message from a query task to its follower.
enum Update {
    /// A new result.
    Result(DataResult),
    /// An error that leaves the last result in use.
    Error(QueryError),
    /// A denial that invalidates the last result.
    Revoked(QueryError),
}

/// An update and its query.
type QueryUpdate = (DataQuery, Update);

/// A running query. Dropping it cancels the task.
struct RunningQuery {
    input: Option<Input>,
    /// There has been a result or a rejection, so the first state does not wait for this query.
    is_resolved: bool,
    /// The denial that invalidated the last result, until there is a new one.
    revocation: Option<String>,
    task: JoinHandle<()>,
}

impl Drop for RunningQuery {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Keeps a proxy's configuration up to date until dropped.
pub struct Follower {
    state: watch::Receiver<Arc<ProxyState>>,
    kind: watch::Receiver<String>,
    revocation: watch::Receiver<Option<String>>,
    task: JoinHandle<()>,
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Follower {
    /// Starts watching the proxy with this ID. The `fixed_results` are used as given and never
    /// queried.
    pub fn start(source: Arc<dyn Source>, proxy: &str, fixed_results: Vec<(DataQuery, DataResult)>) -> Follower {
        let (publish, state) = watch::channel(Arc::default());
        let (publish_kind, kind) = watch::channel(String::new());
        let (publish_revocation, revocation) = watch::channel(None);
        let follow = follow(source, proxy.to_owned(), fixed_results, publish, publish_kind, publish_revocation);
        let task = tokio::spawn(follow.instrument(tracing::error_span!(target: "proxy", "follower", proxy)));
        Follower { state, kind, revocation, task }
    }

    /// Returns the servers' error while the token may no longer read any of the proxy's intentions.
    /// It is cleared after the state with the new intentions is published.
    pub(crate) fn revocation(&self) -> watch::Receiver<Option<String>> {
        self.revocation.clone()
    }

    /// Returns the kind of the proxy's registration. It is set before the state that belongs to it.
    pub(crate) fn kind(&self) -> watch::Receiver<String> {
        self.kind.clone()
    }

    /// Returns a receiver for the proxy's configuration.
    pub fn state(&self) -> watch::Receiver<Arc<ProxyState>> {
        self.state.clone()
    }
}

async fn follow(
    source: Arc<dyn Source>,
    proxy: String,
    fixed_results: Vec<(DataQuery, DataResult)>,
    publish: watch::Sender<Arc<ProxyState>>,
    publish_kind: watch::Sender<String>,
    publish_revocation: watch::Sender<Option<String>>,
) {
    let (update_tx, mut update_rx) = mpsc::channel(UPDATE_QUEUE_LEN);
    let fixed_inputs: BTreeMap<DataQuery, Input> =
        fixed_results.into_iter().map(|(query, result)| (query, Input::Known(result))).collect();
    let (mut running, mut failure) = (BTreeMap::<DataQuery, RunningQuery>::new(), String::new());
    let (mut is_started, mut remote_deadline) = (false, None);
    let (mut chains, mut over_budget) = (ChainBudget::new(&proxy), BTreeSet::new());
    loop {
        let results = running.iter().filter_map(|(query, running)| Some((query.clone(), running.input.clone()?)));
        let inputs: BTreeMap<DataQuery, Input> = fixed_inputs.clone().into_iter().chain(results).collect();
        let before = publish.borrow().clone();
        let (state, kind, requested) = {
            let inputs = Inputs::new(&inputs);
            let kind = inputs.registration(proxy.clone()).map(|service| service.kind.clone()).unwrap_or_default();
            let state = compute(&inputs, &proxy, &before);
            let rejected = inputs.routes.take().rejected;
            for service in rejected.difference(&over_budget) {
                let message = "routes exceed the proxy's memory budget: upstreams that do not fit reject all traffic";
                tracing::error!(target: "proxy", service, "{message}");
            }
            over_budget = rejected;
            (state, kind, inputs.requested())
        };
        // Without a state the computation ended early, and did not reach all queries that it needs.
        if state.is_some() {
            running.retain(|query, _| requested.contains(query));
        }
        start(&mut running, &requested, &fixed_inputs, |query| {
            tokio::spawn(watch_query(chains.source(&source, &query), query, update_tx.clone()))
        });
        chains.prune();
        if !is_started {
            let unresolved = || running.iter().filter(|(_, running)| !running.is_resolved);
            let is_local_known = state.is_some() && unresolved().all(|(query, _)| query.is_remote());
            is_started = is_local_known && unresolved().next().is_none();
            remote_deadline = (is_local_known && !is_started)
                .then(|| remote_deadline.unwrap_or_else(|| Instant::now() + REMOTE_TIMEOUT));
        }
        let revocation = revocation(&running);
        if is_started {
            let resolved = running.iter().filter(|(_, running)| running.is_resolved && revocation.is_none());
            source.record_inputs(&mut resolved.filter_map(|(query, running)| Some((query, running.input.as_ref()?))));
        }
        if let Some(state) = state.filter(|state| is_started && *state != *before) {
            publish_kind.send_replace(kind);
            publish.send_replace(Arc::new(state));
        }
        if *publish_revocation.borrow() != revocation {
            publish_revocation.send_replace(revocation);
        }
        let received = match remote_deadline {
            Some(deadline) => timeout_at(deadline, update_rx.recv()).await,
            None => Ok(update_rx.recv().await),
        };
        let Ok(first) = received else {
            for (pending_query, running) in running.iter_mut().filter(|(_, running)| !running.is_resolved) {
                tracing::warn!(target: "proxy", query = ?pending_query, "starting without a result from another datacenter");
                (running.input, running.is_resolved) = (Some(Input::Unavailable), true);
            }
            continue;
        };
        let Some(first) = first else { return };
        // Apply all queued updates before recomputing.
        let mut next = Some(first);
        while let Some((query, result)) = next {
            if let Some(running) = running.get_mut(&query) {
                apply_update(&query, running, result, &mut failure);
            }
            next = update_rx.try_recv().ok();
        }
    }
}

/// Returns the denial if the proxy has lost its last intentions. A terminating gateway may still
/// have those of other services.
fn revocation(running: &BTreeMap<DataQuery, RunningQuery>) -> Option<String> {
    let has_intentions =
        running.values().any(|running| matches!(running.input, Some(Input::Known(DataResult::Intentions(_)))));
    running.values().find_map(|running| running.revocation.clone()).filter(|_| !has_intentions)
}

/// Starts the queries that are not running yet.
fn start(
    running: &mut BTreeMap<DataQuery, RunningQuery>,
    requested: &BTreeSet<DataQuery>,
    fixed_inputs: &BTreeMap<DataQuery, Input>,
    mut begin: impl FnMut(DataQuery) -> JoinHandle<()>,
) {
    for query in requested.iter().filter(|query| !fixed_inputs.contains_key(query)) {
        running.entry(query.clone()).or_insert_with(|| RunningQuery {
            input: None,
            is_resolved: false,
            revocation: None,
            task: begin(query.clone()),
        });
    }
}

/// Applies an update to a query's state. After an error the last result stays in use. `failure` is
/// the last logged error: an unreachable agent fails every query, and is logged only once.
fn apply_update(query: &DataQuery, running: &mut RunningQuery, update: Update, failure: &mut String) {
    match update {
        Update::Result(result) => {
            failure.clear();
            (running.input, running.is_resolved, running.revocation) = (Some(Input::Known(result)), true, None);
        }
        Update::Revoked(error) => {
            tracing::error!(target: "proxy", ?query, %error, "the token may no longer read intentions");
            (running.input, running.revocation) = (Some(Input::Unavailable), Some(error.to_string()));
        }
        Update::Error(error) => {
            running.is_resolved |= error.is_rejection();
            let error = error.to_string();
            if *failure != error {
                tracing::warn!(target: "proxy", ?query, error, "query failed, keeping the current configuration");
                *failure = error;
            }
            running.input.get_or_insert(Input::Unavailable);
        }
    }
}

/// Runs one query in a loop and reports changes: new results, the first of consecutive errors, a
/// rejection after failures, and a lasting denial of intentions.
async fn watch_query(source: Arc<dyn Source>, query: DataQuery, update_tx: mpsc::Sender<QueryUpdate>) {
    let (mut last_cursor, mut last, mut backoff) = (Cursor::new(), None, RETRY_BACKOFF);
    let (mut last_error, mut denied_since) = (None, None);
    loop {
        let started = Instant::now();
        match source.fetch(&query, &last_cursor).await {
            Ok((result, next)) => {
                let is_same = next == last_cursor && started.elapsed() < MIN_QUERY_INTERVAL;
                (last_cursor, backoff) = (next, RETRY_BACKOFF);
                (last_error, denied_since) = (None, None);
                if last.as_ref() != Some(&result) {
                    last = Some(result.clone());
                    if update_tx.send((query.clone(), Update::Result(result))).await.is_err() {
                        return;
                    }
                } else if is_same {
                    sleep(MIN_QUERY_INTERVAL).await;
                }
            }
            Err(error) => {
                let is_new = last_error.replace(error.is_rejection()) != Some(error.is_rejection());
                let is_denied = error.is_denial() && matches!(last, Some(DataResult::Intentions(_)));
                if is_denied && denied_since.is_none() {
                    (denied_since, backoff) = (Some(Instant::now()), RETRY_BACKOFF);
                }
                let update = if is_denied && denied_since.is_some_and(|since| since.elapsed() >= DENIAL_TIMEOUT) {
                    last = None;
                    Some(Update::Revoked(error))
                } else {
                    is_new.then_some(Update::Error(error))
                };
                if let Some(update) = update
                    && update_tx.send((query.clone(), update)).await.is_err()
                {
                    return;
                }
                backoff.wait().await;
                last_cursor = Cursor::new();
            }
        }
    }
}
