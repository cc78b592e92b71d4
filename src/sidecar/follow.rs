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
use crate::error::QueryError;
use crate::facts::{Answer, Fact, Facts, Question};
use futures::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout_at};
use tribune_mesh::proxy_state::ProxyState;

/// Poll interval for queries that cannot block.
pub const POLL: Duration = Duration::from_secs(10);

/// Initial backoff after a failure. It doubles with each further failure.
const FIRST_PAUSE: Duration = Duration::from_millis(100);

/// Maximum backoff after a failure.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// How long the first state waits for other datacenters once all local inputs are known. It exceeds
/// the maximum backoff, so a query that failed while the local servers were down is retried in time.
const REMOTE_TIMEOUT: Duration = Duration::from_secs(7);

/// How long the servers must deny a query for intentions before its last result is dropped. A lagging server
/// may briefly not know a valid token.
const DENIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// An unchanged result that arrives sooner than this did not block, so the next query is delayed.
const SHORTEST_WAIT: Duration = Duration::from_secs(1);

/// Capacity of the channel for unprocessed updates.
const WAITING: usize = 64;

/// The position of a result for a blocking query, such as an index or hash, in the source's own
/// format. It is empty before the first result.
pub type Seen = String;

/// A data source that executes queries.
pub trait Source: Send + Sync + 'static {
    /// Executes a query. It returns immediately if `seen` is empty; otherwise it blocks until the
    /// result changes or a wait time passes.
    ///
    /// # Errors
    /// Returns an error if the query is rejected or fails.
    fn ask<'a>(&'a self, question: &'a Question, seen: &'a Seen) -> BoxFuture<'a, Result<(Answer, Seen), QueryError>>;

    /// Returns the current result of a query, and leaves no cache entry that stores or refreshes it.
    ///
    /// # Errors
    /// Returns an error if the query is rejected or fails.
    fn ask_uncached<'a>(&'a self, question: &'a Question) -> BoxFuture<'a, Result<Answer, QueryError>> {
        Box::pin(async move { Ok(self.ask(question, &Seen::new()).await?.0) })
    }

    /// Receives the results and rejections that a running proxy currently uses, whenever they may have changed.
    /// There are none while its token is revoked.
    fn record_inputs(&self, _inputs: &mut dyn Iterator<Item = (&Question, &Fact)>) {}
}

/// A message from a query task to its follower.
enum Update {
    /// A new result.
    Result(Answer),
    /// An error that leaves the last result in use.
    Error(QueryError),
    /// A denial that invalidates the last result.
    Revoked(QueryError),
}

/// An update and its query.
type Told = (Question, Update);

/// A running query. Dropping it cancels the task.
struct Open {
    fact: Option<Fact>,
    /// There has been a result or a rejection, so the first state does not wait for this query.
    is_resolved: bool,
    /// The denial that invalidated the last result, until there is a new one.
    revocation: Option<String>,
    task: JoinHandle<()>,
}

impl Drop for Open {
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
    /// Starts watching the proxy with this ID. Results in `known` are used as given and never
    /// queried.
    pub fn start(source: Arc<dyn Source>, proxy: &str, known: Vec<(Question, Answer)>) -> Follower {
        let (publish, state) = watch::channel(Arc::default());
        let (publish_kind, kind) = watch::channel(String::new());
        let (publish_revocation, revocation) = watch::channel(None);
        let task = tokio::spawn(follow(source, proxy.to_owned(), known, publish, publish_kind, publish_revocation));
        Follower { state, kind, revocation, task }
    }

    /// Returns the servers' error while the token may no longer read any of the proxy's intentions. It is cleared after
    /// the state with the new intentions is published.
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
    known: Vec<(Question, Answer)>,
    publish: watch::Sender<Arc<ProxyState>>,
    publish_kind: watch::Sender<String>,
    publish_revocation: watch::Sender<Option<String>>,
) {
    let (tell, mut told) = mpsc::channel(WAITING);
    let given: BTreeMap<Question, Fact> =
        known.into_iter().map(|(question, answer)| (question, Fact::Known(answer))).collect();
    let (mut open, mut failure) = (BTreeMap::<Question, Open>::new(), String::new());
    let (mut is_started, mut remote_deadline) = (false, None);
    let (mut chains, mut over_budget) = (ChainBudget::new(&proxy), BTreeSet::new());
    loop {
        let answered = open.iter().filter_map(|(question, open)| Some((question.clone(), open.fact.clone()?)));
        let facts: BTreeMap<Question, Fact> = given.clone().into_iter().chain(answered).collect();
        let before = publish.borrow().clone();
        let (state, kind, asked) = {
            let facts = Facts::new(&facts);
            let kind = facts.registration(proxy.clone()).map(|service| service.kind.clone()).unwrap_or_default();
            let state = compute(&facts, &proxy, &before);
            let rejected = facts.routes.take().rejected;
            for service in rejected.difference(&over_budget) {
                let message = "routes exceed the proxy's memory budget: upstreams that do not fit reject all traffic";
                tracing::error!(target: "proxy", proxy, service, "{message}");
            }
            over_budget = rejected;
            (state, kind, facts.asked())
        };
        // Without a state the computation ended early, and did not reach all queries that it needs.
        if state.is_some() {
            open.retain(|question, _| asked.contains(question));
        }
        start(&mut open, &asked, &given, |question| {
            tokio::spawn(keep_asking(chains.source(&source, &question), question, tell.clone()))
        });
        chains.prune();
        if !is_started {
            let unresolved = || open.iter().filter(|(_, open)| !open.is_resolved);
            let is_local_known = state.is_some() && unresolved().all(|(question, _)| question.is_remote());
            is_started = is_local_known && unresolved().next().is_none();
            remote_deadline = (is_local_known && !is_started)
                .then(|| remote_deadline.unwrap_or_else(|| Instant::now() + REMOTE_TIMEOUT));
        }
        let revocation = revocation(&open);
        if is_started {
            let resolved = open.iter().filter(|(_, open)| open.is_resolved && revocation.is_none());
            source.record_inputs(&mut resolved.filter_map(|(question, open)| Some((question, open.fact.as_ref()?))));
        }
        if let Some(state) = state.filter(|state| is_started && *state != *before) {
            publish_kind.send_replace(kind);
            publish.send_replace(Arc::new(state));
        }
        if *publish_revocation.borrow() != revocation {
            publish_revocation.send_replace(revocation);
        }
        let received = match remote_deadline {
            Some(deadline) => timeout_at(deadline, told.recv()).await,
            None => Ok(told.recv().await),
        };
        let Ok(first) = received else {
            for (query, open) in open.iter_mut().filter(|(_, open)| !open.is_resolved) {
                tracing::warn!(target: "proxy", proxy, query = ?query, "starting without a result from another datacenter");
                (open.fact, open.is_resolved) = (Some(Fact::Refused), true);
            }
            continue;
        };
        let Some(first) = first else { return };
        // Apply all queued updates before recomputing.
        let mut next = Some(first);
        while let Some((question, answer)) = next {
            if let Some(open) = open.get_mut(&question) {
                note(&proxy, &question, open, answer, &mut failure);
            }
            next = told.try_recv().ok();
        }
    }
}

/// Returns the denial if the proxy has lost its last intentions. A terminating gateway may still have those of other services.
fn revocation(open: &BTreeMap<Question, Open>) -> Option<String> {
    let has_intentions = open.values().any(|open| matches!(open.fact, Some(Fact::Known(Answer::Intentions(_)))));
    open.values().find_map(|open| open.revocation.clone()).filter(|_| !has_intentions)
}

/// Starts the queries that are not running yet.
fn start(
    open: &mut BTreeMap<Question, Open>,
    asked: &BTreeSet<Question>,
    given: &BTreeMap<Question, Fact>,
    mut begin: impl FnMut(Question) -> JoinHandle<()>,
) {
    for question in asked.iter().filter(|question| !given.contains_key(question)) {
        open.entry(question.clone()).or_insert_with(|| Open {
            fact: None,
            is_resolved: false,
            revocation: None,
            task: begin(question.clone()),
        });
    }
}

/// Applies an update to a query's state. After an error the last result stays in use. `failure` is
/// the last logged error: an unreachable agent fails every query, and is logged only once.
fn note(proxy: &str, question: &Question, open: &mut Open, update: Update, failure: &mut String) {
    match update {
        Update::Result(answer) => {
            failure.clear();
            (open.fact, open.is_resolved, open.revocation) = (Some(Fact::Known(answer)), true, None);
        }
        Update::Revoked(error) => {
            tracing::error!(target: "proxy", proxy, ?question, %error, "the token may no longer read intentions");
            (open.fact, open.revocation) = (Some(Fact::Refused), Some(error.to_string()));
        }
        Update::Error(error) => {
            open.is_resolved |= error.is_rejection();
            let error = error.to_string();
            if *failure != error {
                tracing::warn!(target: "proxy", proxy, ?question, error, "query failed, keeping the current configuration");
                *failure = error;
            }
            open.fact.get_or_insert(Fact::Refused);
        }
    }
}

/// Runs one query in a loop and reports changes: new results, the first of consecutive errors, a
/// rejection after failures, and a lasting denial of intentions.
async fn keep_asking(source: Arc<dyn Source>, question: Question, tell: mpsc::Sender<Told>) {
    let (mut seen, mut last, mut pause) = (Seen::new(), None, FIRST_PAUSE);
    let (mut last_error, mut denied_since) = (None, None);
    loop {
        let begun = Instant::now();
        match source.ask(&question, &seen).await {
            Ok((answer, next)) => {
                let is_same = next == seen && begun.elapsed() < SHORTEST_WAIT;
                (seen, pause) = (next, FIRST_PAUSE);
                (last_error, denied_since) = (None, None);
                if last.as_ref() != Some(&answer) {
                    last = Some(answer.clone());
                    if tell.send((question.clone(), Update::Result(answer))).await.is_err() {
                        return;
                    }
                } else if is_same {
                    sleep(SHORTEST_WAIT).await;
                }
            }
            Err(error) => {
                let is_new = last_error.replace(error.is_rejection()) != Some(error.is_rejection());
                let is_denied = error.is_denial() && matches!(last, Some(Answer::Intentions(_)));
                if is_denied && denied_since.is_none() {
                    (denied_since, pause) = (Some(Instant::now()), FIRST_PAUSE);
                }
                let update = if is_denied && denied_since.is_some_and(|since| since.elapsed() >= DENIAL_TIMEOUT) {
                    last = None;
                    Some(Update::Revoked(error))
                } else {
                    is_new.then_some(Update::Error(error))
                };
                if let Some(update) = update
                    && tell.send((question.clone(), update)).await.is_err()
                {
                    return;
                }
                // Add jitter, so that the clients of a restarted agent do not all retry together.
                let spread = rand::random_range(0.5..1.0);
                sleep(pause.mul_f64(spread)).await;
                (seen, pause) = (Seen::new(), (pause * 2).min(LONGEST_PAUSE));
            }
        }
    }
}
