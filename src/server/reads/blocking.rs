//! The read engine: evaluates a query once, or until its index passes the one that the caller has already seen
//! (`spec/semantics.md` 4).

use super::any_read::Body;
use super::costly::beside_others;
use crate::endpoint::{Found, ReadContext, ReadEndpoint};
use crate::{Server, ServerConfig};
use rand::RngExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tribune_acl::Authorizer;
use tribune_state::{Snapshot, WatchSet};
use tribune_types::requests::{ReadReply, shown_index};
use tribune_types::{Index, QueryOptions, Result};

/// The wait is stretched by a random part of up to this fraction, so that watchers do not come back all at once.
const JITTER_FRACTION: u32 = 16;

/// The result of one evaluation.
pub struct Evaluated {
    /// Index of the result, at least 1.
    pub index: Index,
    /// What was found.
    pub found: Found,
    /// The result has no rows.
    pub empty: bool,
    /// Rows were dropped for lack of permission.
    pub filtered: bool,
    /// What the result depends on.
    pub watch: WatchSet,
    /// The result.
    pub value: Body,
    /// Number of the evaluation among those of the same query, when shared.
    pub generation: u64,
}

impl Evaluated {
    /// A result that everyone may see.
    pub fn plain(index: Index, watch: WatchSet, value: Body) -> Self {
        let (found, index) = (Found::Rows, shown_index(index));
        Evaluated { index, found, empty: false, filtered: false, watch, value, generation: 0 }
    }
}

/// What becomes of a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// It is given to one caller, and that is all.
    Once,
    /// It is kept, or somebody waits until it has changed.
    Watched,
}

/// Evaluates a query against the newest state and turns its reply into what is kept.
pub fn evaluate<M: ReadEndpoint>(
    server: &Server,
    args: &M::Args,
    authorizer: &Authorizer,
    usage: Use,
    keep: impl FnOnce(M::Reply) -> Result<Body>,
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
    let index = shown_index(reply.meta().index);
    Ok(Evaluated { index, found, empty, filtered, watch, value: keep(reply)?, generation: 0 })
}

/// Time after which a waiting query answers what it has.
pub fn wait_time(config: &ServerConfig, asked: Duration) -> Duration {
    let base = if asked.is_zero() { config.default_query_time } else { asked.min(config.max_query_time) };
    let most = base / JITTER_FRACTION;
    if most.is_zero() { base } else { base + tribune_env::rng().random_range(Duration::ZERO..most) }
}

/// A read under way for one caller.
pub trait Asking: Send {
    /// The result is better made beside the threads that serve everybody.
    fn is_costly(&self) -> bool;

    /// The result, if it is known and still right.
    ///
    /// # Errors
    /// The caller may not ask any more.
    fn known(&mut self) -> Result<Option<Arc<Evaluated>>>;

    /// The result now.
    ///
    /// # Errors
    /// The endpoint's refusal.
    fn evaluate(&mut self) -> Result<Arc<Evaluated>>;
}

/// A read that costs little.
impl<F: FnMut() -> Result<Arc<Evaluated>> + Send> Asking for F {
    fn is_costly(&self) -> bool {
        false
    }

    fn known(&mut self) -> Result<Option<Arc<Evaluated>>> {
        Ok(None)
    }

    fn evaluate(&mut self) -> Result<Arc<Evaluated>> {
        self()
    }
}

/// The result now; one that takes its time is waited for beside the others.
async fn result(asking: &mut dyn Asking) -> Result<Arc<Evaluated>> {
    if !asking.is_costly() {
        return asking.evaluate();
    }
    if let Some(known) = asking.known()? {
        return Ok(known);
    }
    beside_others(|| asking.evaluate()).await
}

/// Evaluates until the index passes the caller's, or the time is over, or the state was replaced, or the server stops, or the
/// caller may see more or less than before. The request has been admitted.
pub async fn run(server: &Server, options: &QueryOptions, asking: &mut dyn Asking) -> Result<Arc<Evaluated>> {
    let mut seen = options.min_query_index;
    if seen == 0 {
        return result(asking).await;
    }
    let (before, mut rights) = server.caller(&options.token)?;
    let mut last = result(asking).await?;
    if last.index > seen {
        return Ok(last);
    }
    let _waiting = Waiting::begin(&server.inner.blocked);
    let deadline = Instant::now() + wait_time(server.config(), options.max_query_time.to_std());
    let mut absent = last.found == Found::Absent;
    let mut stopping = server.inner.stopping.subscribe();
    loop {
        let may_differ = tokio::select! {
            biased;
            () = rights.changed() => true,
            changed = timeout_at(deadline, last.watch.changed()) => {
                if changed.is_err() {
                    break;
                }
                false
            }
            _ = stopping.wait_for(|stopping| *stopping) => break,
        };
        if may_differ {
            let now;
            (now, rights) = server.caller(&options.token)?;
            if now != before {
                return result(asking).await;
            }
            continue;
        }
        if options.require_consistent {
            // in a box, because the many who wait without it shall not have room for it
            Box::pin(server.admit(options.into())).await?;
        }
        let next = result(asking).await?;
        // The index of a restored state may be lower. Who got the old answer once more would go on waiting for a higher one, and keep what is gone.
        let replaced = last.watch.is_abandoned() && !next.watch.is_abandoned();
        last = next;
        if last.found == Found::Absent {
            if absent {
                seen = last.index;
            }
            absent = true;
        }
        if replaced || last.index > seen {
            break;
        }
    }
    Ok(last)
}

/// Counts a query as waiting while it lives.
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
    /// Queries that wait at this moment.
    pub fn blocked_queries(&self) -> usize {
        self.inner.blocked.load(Ordering::Relaxed)
    }
}
