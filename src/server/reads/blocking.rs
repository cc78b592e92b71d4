//! Blocking queries. A query is evaluated once, or repeatedly until its index exceeds the caller's
//! (`spec/semantics.md` 4).

use super::any_read::Body;
use super::offload::run_offloaded;
use crate::endpoint::{Found, ReadContext, ReadEndpoint};
use crate::{Server, ServerConfig};
use rand::RngExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tribune_acl::Authorizer;
use tribune_messages::requests::{ReadReply, reported_index};
use tribune_state::{Snapshot, WatchSet};
use tribune_types::{Index, QueryOptions, Result};

/// The wait gets up to 1/16 of random jitter, to avoid a thundering herd of watchers.
const JITTER_FRACTION: u32 = 16;

/// The result of one evaluation.
pub struct Evaluated {
    /// Index of the result, at least 1.
    pub index: Index,
    /// Whether the requested item was found.
    pub found: Found,
    /// The result has no rows.
    pub empty: bool,
    /// Rows were dropped for lack of permission.
    pub filtered: bool,
    /// Watches on the state that the result depends on.
    pub watch: WatchSet,
    /// The result.
    pub value: Body,
    /// Sequence number among the shared evaluations of this query.
    pub generation: u64,
}

impl Evaluated {
    /// Creates a result that is not filtered by ACLs.
    pub fn plain(index: Index, watch: WatchSet, value: Body) -> Self {
        let (found, index) = (Found::Rows, reported_index(index));
        Evaluated { index, found, empty: false, filtered: false, watch, value, generation: 0 }
    }
}

/// How a result will be used, which determines whether it needs watches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// Returned to one caller and then discarded.
    Once,
    /// Cached, or watched by a blocking query.
    Watched,
}

/// Evaluates a query against the latest state and converts its reply with `to_body`.
pub fn evaluate<M: ReadEndpoint>(
    server: &Server,
    args: &M::Args,
    authorizer: &Authorizer,
    usage: Use,
    to_body: impl FnOnce(M::Reply) -> Result<Body>,
) -> Result<Evaluated> {
    let query = |state: &Snapshot, watch: &mut WatchSet| {
        let mut cx =
            ReadContext { server, state, watch, authorizer, found: Found::Rows, empty: false, filtered: false };
        let reply = M::read(&mut cx, args);
        reply.map(|reply| (reply, cx.found, cx.empty, cx.filtered))
    };
    let (result, watch) = match usage {
        Use::Once => (server.store().read_once(query), WatchSet::none()),
        Use::Watched => server.store().read(query),
    };
    let (reply, found, empty, filtered) = result?;
    let index = reported_index(reply.meta().index);
    Ok(Evaluated { index, found, empty, filtered, watch, value: to_body(reply)?, generation: 0 })
}

/// Returns the wait time of a blocking query, with the default, maximum and jitter applied.
pub fn wait_time(config: &ServerConfig, requested: Duration) -> Duration {
    let base = if requested.is_zero() { config.default_query_time } else { requested.min(config.max_query_time) };
    let max_jitter = base / JITTER_FRACTION;
    if max_jitter.is_zero() { base } else { base + tribune_env::rng().random_range(Duration::ZERO..max_jitter) }
}

/// Evaluates a query on behalf of one caller.
pub trait Evaluator: Send {
    /// Returns true if the evaluation should be offloaded from the runtime's worker threads.
    fn is_costly(&self) -> bool;

    /// Returns the cached result if it is still valid.
    ///
    /// # Errors
    /// Returns an error if the caller's token no longer resolves.
    fn cached(&mut self) -> Result<Option<Arc<Evaluated>>>;

    /// Returns the current result.
    ///
    /// # Errors
    /// Returns the endpoint's error.
    fn evaluate(&mut self) -> Result<Arc<Evaluated>>;
}

/// A closure is a cheap, uncached query.
impl<F: FnMut() -> Result<Arc<Evaluated>> + Send> Evaluator for F {
    fn is_costly(&self) -> bool {
        false
    }

    fn cached(&mut self) -> Result<Option<Arc<Evaluated>>> {
        Ok(None)
    }

    fn evaluate(&mut self) -> Result<Arc<Evaluated>> {
        self()
    }
}

/// Returns the current result, offloading the evaluation if it is expensive.
async fn current_result(evaluator: &mut dyn Evaluator) -> Result<Arc<Evaluated>> {
    if !evaluator.is_costly() {
        return evaluator.evaluate();
    }
    if let Some(cached) = evaluator.cached()? {
        return Ok(cached);
    }
    run_offloaded(|| evaluator.evaluate()).await
}

/// Runs a blocking query. It returns when the index exceeds the caller's, the wait times out, a
/// snapshot is restored, the server stops, or the caller's permissions change. The request must
/// already have passed the consistency check.
pub async fn run(server: &Server, options: &QueryOptions, evaluator: &mut dyn Evaluator) -> Result<Arc<Evaluated>> {
    let mut min_index = options.min_query_index;
    if min_index == 0 {
        return current_result(evaluator).await;
    }
    let (before, mut acl_watch) = server.resolve_watched(&options.token)?;
    let mut last = current_result(evaluator).await?;
    if last.index > min_index {
        return Ok(last);
    }
    let _waiting = Waiting::begin(&server.inner.blocked);
    let deadline = Instant::now() + wait_time(server.config(), options.max_query_time.to_std());
    let mut absent = last.found == Found::Absent;
    let mut stopping = server.inner.stopping.subscribe();
    loop {
        let may_differ = tokio::select! {
            biased;
            () = acl_watch.changed() => true,
            changed = timeout_at(deadline, last.watch.changed()) => {
                if changed.is_err() {
                    break;
                }
                false
            }
            _ = stopping.wait_for(|stopping| *stopping) => break,
        };
        if may_differ {
            let current;
            (current, acl_watch) = server.resolve_watched(&options.token)?;
            if current != before {
                return current_result(evaluator).await;
            }
            continue;
        }
        if options.require_consistent {
            // Boxed to keep this future small for the many queries that do not need it.
            Box::pin(server.admit(options.into())).await?;
        }
        let next = current_result(evaluator).await?;
        // A restored state may have a lower index. Without this, the caller would keep stale data
        // while waiting for a higher one.
        let replaced = last.watch.is_abandoned() && !next.watch.is_abandoned();
        last = next;
        if last.found == Found::Absent {
            if absent {
                min_index = last.index;
            }
            absent = true;
        }
        if replaced || last.index > min_index {
            break;
        }
    }
    Ok(last)
}

/// Counts a query as blocked until dropped.
struct Waiting<'a>(&'a AtomicUsize);

impl<'a> Waiting<'a> {
    fn begin(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Waiting(count)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Server {
    /// Returns the number of blocking queries that are waiting.
    pub fn blocked_queries(&self) -> usize {
        self.inner.blocked.load(Ordering::Relaxed)
    }
}
