//! Server selection, retries and rate limiting for RPCs to one datacenter (`spec/rpc.md` 8).

use super::codec;
use super::connections::Connections;
use super::method::{Method, StatusPing};
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rand::RngExt;
use rand::seq::SliceRandom;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tribune_messages::cluster::Empty;
use tribune_messages::requests::Request;
use tribune_pacing::{Backoff, RateLimit, TokenBucket};
use tribune_telemetry::metrics::{self, Counter};
use tribune_types::{Error, ErrorKind, QueryOptions, Result};

/// Default and maximum wait time of a blocking query.
const DEFAULT_WAIT: Duration = Duration::from_secs(300);
const MAX_WAIT: Duration = Duration::from_secs(600);

/// Maximum backoff between attempts, which bounds the delay after a server recovers.
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// Minimum interval between rebalances, and the jitter added to it.
const REBALANCE_INTERVAL: Duration = Duration::from_secs(120);
const REBALANCE_JITTER: Duration = Duration::from_secs(60);

/// Rebalance interval per node, which limits all nodes together to 64 rebalances per second.
const REBALANCE_PER_NODE: Duration = Duration::from_nanos(15_625_000);

static CALLS: Counter = Counter::new("client.rpc");
static EXCEEDED: Counter = Counter::new("client.rpc.exceeded");

/// A server discovered through gossip.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerAddress {
    /// Node name; unique in the list.
    pub name: String,
    /// Node id.
    pub id: String,
    /// Datacenter.
    pub datacenter: String,
    /// Address of the RPC port.
    pub address: SocketAddr,
}

/// Timeouts and rate limits of outgoing RPCs.
#[derive(Clone, Debug)]
pub struct CallSettings {
    /// How long a call is retried (`performance.rpc_hold_timeout`).
    pub hold: Duration,
    /// Response timeout of a non-blocking call (`limits.rpc_client_timeout`).
    pub timeout: Duration,
    /// Calls per second (`limits.rpc_rate`); infinite or not positive for no limit.
    pub rate: f64,
    /// Burst size of the rate limiter (`limits.rpc_max_burst`).
    pub burst: usize,
}

impl Default for CallSettings {
    fn default() -> Self {
        CallSettings {
            hold: Duration::from_secs(7),
            timeout: Duration::from_secs(60),
            rate: f64::INFINITY,
            burst: 1000,
        }
    }
}

impl CallSettings {
    /// Returns the wait time of a blocking query, or zero for a non-blocking read.
    pub fn wait(options: &QueryOptions) -> Duration {
        match options.max_query_time.to_std() {
            _ if options.min_query_index == 0 => Duration::ZERO,
            Duration::ZERO => DEFAULT_WAIT,
            wait => wait.min(MAX_WAIT),
        }
    }

    /// Returns how long the server may block, including jitter. Zero for non-blocking reads and
    /// writes.
    pub fn blocking(&self, options: Option<&QueryOptions>) -> Duration {
        let wait = options.map_or(Duration::ZERO, CallSettings::wait);
        wait + wait / 16
    }

    /// Pairs the settings with a full token bucket.
    fn into_limiter(self) -> (Arc<CallSettings>, TokenBucket) {
        let bucket = TokenBucket::new(RateLimit { per_second: self.rate, burst: self.burst as f64 });
        (Arc::new(self), bucket)
    }

    /// Returns the response timeout of a call that may block for `blocking`.
    pub fn response_timeout(&self, blocking: Duration) -> Duration {
        if blocking.is_zero() { self.timeout } else { blocking + self.hold }
    }
}

/// Exponential backoff with jitter for RPC retries (`spec/semantics.md` 11.2).
#[derive(Debug)]
pub struct Retry {
    start: Instant,
    limit: Duration,
    /// Upper bound of each delay. The lower bound is the previous delay.
    backoff: Backoff,
    previous: Duration,
}

impl Retry {
    /// Allows retries for the hold time plus the time that the call itself may block.
    pub fn new(hold: Duration, blocking: Duration) -> Retry {
        let backoff = Backoff::exponential(hold / 16, MAX_BACKOFF);
        Retry { start: Instant::now(), limit: hold + blocking, backoff, previous: Duration::ZERO }
    }

    /// Sleeps before the next attempt, at most until the deadline. Returns `false` immediately if
    /// the deadline has passed.
    pub async fn wait_for_next_attempt(&mut self) -> bool {
        let remaining = self.limit.saturating_sub(self.start.elapsed());
        if remaining.is_zero() {
            return false;
        }
        let max_delay = self.backoff.next_delay().max(self.previous);
        self.previous = tribune_env::rng().random_range(self.previous..=max_delay);
        sleep(self.previous.min(remaining)).await;
        true
    }
}

/// A shuffled list of servers; the first gets the calls, a failed one moves to the end.
#[derive(Clone)]
pub struct Servers(Arc<Inner>);

struct Inner {
    list: Mutex<Vec<Arc<ServerAddress>>>,
    /// Counts the changes of the list.
    changes: watch::Sender<u64>,
    limiter: Mutex<(Arc<CallSettings>, TokenBucket)>,
    offline: AtomicBool,
}

impl Servers {
    /// Creates an empty list.
    pub fn new(settings: CallSettings) -> Servers {
        let limiter = Mutex::new(settings.into_limiter());
        let changes = watch::Sender::new(0);
        Servers(Arc::new(Inner { list: Mutex::default(), changes, limiter, offline: AtomicBool::new(false) }))
    }

    /// Applies new settings.
    pub fn configure(&self, settings: CallSettings) {
        *self.0.limiter.lock() = settings.into_limiter();
    }

    /// Inserts a server at a random position, or replaces the one with the same name.
    pub fn add(&self, server: ServerAddress) {
        let mut list = self.0.list.lock();
        match list.iter_mut().find(|known| known.name == server.name) {
            Some(known) if **known == server => return,
            Some(known) => *known = Arc::new(server),
            None => {
                let at = tribune_env::rng().random_range(0..=list.len());
                list.insert(at, Arc::new(server));
            }
        }
        drop(list);
        self.0.changes.send_modify(|count| *count += 1);
    }

    /// Removes a server and returns whether it was in the list.
    pub fn remove(&self, name: &str) -> bool {
        let mut list = self.0.list.lock();
        let before = list.len();
        list.retain(|known| known.name != name);
        let removed = list.len() != before;
        drop(list);
        self.0.changes.send_modify(|count| *count += 1);
        removed
    }

    /// Returns the servers in their current order.
    pub fn list(&self) -> Vec<Arc<ServerAddress>> {
        self.0.list.lock().clone()
    }

    /// Returns the number of known servers.
    pub fn len(&self) -> usize {
        self.0.list.lock().len()
    }

    /// Returns whether no server is known.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Completes when no server is known.
    pub async fn wait_until_empty(&self) {
        let mut changes = self.0.changes.subscribe();
        // The sender lives as long as this list.
        let _ = changes.wait_for(|_| self.is_empty()).await;
    }

    /// Returns the server to use for the next call.
    pub fn pick(&self) -> Option<Arc<ServerAddress>> {
        self.0.list.lock().first().cloned()
    }

    /// Records a failed call: moves the server to the end of the list if it is still first.
    pub fn record_failure(&self, server: &ServerAddress) {
        let mut list = self.0.list.lock();
        if list.len() > 1 && list[0].name == server.name {
            list.rotate_left(1);
        }
    }

    /// Returns `false` if the last rebalance found no responsive server.
    pub fn is_online(&self) -> bool {
        !self.0.offline.load(Relaxed)
    }

    /// Shuffles the list and moves the first server that responds to `Status.Ping` to the front.
    /// Keeps the old order if none responds.
    pub fn rebalance<'a>(&'a self, connections: &'a Connections) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let mut order = self.list();
            if order.is_empty() {
                return;
            }
            order.shuffle(&mut tribune_env::rng());
            let ping_timeout = self.settings().timeout;
            let mut responsive = None;
            for (at, server) in order.iter().enumerate() {
                match connections.call::<StatusPing>(server.address, &Empty {}, ping_timeout).await {
                    Ok(()) => {
                        responsive = Some(at);
                        break;
                    }
                    Err(error) => {
                        tracing::debug!(
                            target: "agent.router.manager",
                            server = %server.name,
                            %error,
                            "pinging server failed",
                        )
                    }
                }
            }
            self.0.offline.store(responsive.is_none(), Relaxed);
            let Some(responsive) = responsive else {
                tracing::debug!(target: "agent.router.manager", "No healthy servers during rebalance, aborting");
                return;
            };
            order.swap(0, responsive);
            let position = |server: &ServerAddress| {
                order.iter().position(|known| known.name == server.name).unwrap_or(order.len())
            };
            self.0.list.lock().sort_by_key(|server| position(server));
        })
    }

    /// Rebalances every few minutes, less often in large clusters. `nodes` returns the cluster
    /// size. Runs until dropped.
    pub async fn keep_balanced(&self, connections: &Connections, nodes: impl Fn() -> usize) {
        loop {
            let scaled = REBALANCE_PER_NODE * nodes() as u32 / self.len().max(1) as u32;
            let jitter = tribune_env::rng().random_range(Duration::ZERO..REBALANCE_JITTER);
            sleep((REBALANCE_INTERVAL + jitter).max(scaled)).await;
            self.rebalance(connections).await;
        }
    }

    /// Calls a method on the first server, and on others within the hold time where that is safe.
    ///
    /// # Errors
    /// Returns `No known Consul servers`, `RPC rate limit exceeded`, or the last attempt's error.
    pub async fn call<M: Method>(&self, connections: &Connections, args: &M::Args) -> Result<M::Reply> {
        let body = codec::body::<M>(args)?;
        let reply = self.call_bytes(connections, M::NAME, &|_| Ok(body.clone()), args.query()).await?;
        Ok(codec::reply(&reply)?)
    }

    /// Like [`Servers::call`], but with an encoded request and reply. `encode` builds each
    /// attempt's request from the time elapsed so far, so that a blocking query does not restart
    /// its wait. A call without `options` is a write. A blocking query also waits for a server to
    /// become known.
    ///
    /// # Errors
    /// Returns the errors of [`Servers::call`] and of `encode`.
    pub fn call_bytes<'a>(
        &'a self,
        connections: &'a Connections,
        method: &'a str,
        encode: &'a (dyn Fn(Duration) -> Result<Bytes> + Send + Sync),
        options: Option<&'a QueryOptions>,
    ) -> BoxFuture<'a, Result<Bytes>> {
        Box::pin(async move {
            let settings = self.settings();
            let blocking = settings.blocking(options);
            let limit = settings.response_timeout(blocking);
            let start = Instant::now();
            let mut retry = Retry::new(settings.hold, blocking);
            let mut changes = self.0.changes.subscribe();
            loop {
                changes.borrow_and_update();
                let Some(server) = self.pick() else {
                    let remaining = blocking.saturating_sub(start.elapsed());
                    match timeout(remaining, changes.changed()).await {
                        Ok(Ok(())) => continue,
                        _ => return Err(Error::new("No known Consul servers")),
                    }
                };
                self.admit()?;
                let request = encode(start.elapsed())?;
                let error = match connections.call_bytes(server.address, method, &request, limit).await {
                    Ok(reply) => return Ok(reply),
                    Err(error) => error,
                };
                self.record_failure(&server);
                let again = async {
                    tokio::select! {
                        more = retry.wait_for_next_attempt() => more,
                        Ok(()) = changes.changed() => true,
                    }
                };
                if !error.is_retryable(options.is_some()) || !again.await {
                    tracing::error!(
                        target: "agent.client",
                        %method,
                        server = %server.address,
                        %error,
                        "RPC failed to server",
                    );
                    metrics::counter_labels("client.rpc.failed", 1, &[("server", server.name.as_str())]);
                    return Err(error.into());
                }
                tracing::warn!(target: "agent.client", %method, server = %server.address, %error, "Retrying RPC to server");
            }
        })
    }

    fn settings(&self) -> Arc<CallSettings> {
        self.0.limiter.lock().0.clone()
    }

    fn admit(&self) -> Result<()> {
        CALLS.add(1);
        let is_allowed = {
            let (settings, bucket) = &mut *self.0.limiter.lock();
            let limited = settings.rate.is_finite() && settings.rate > 0.0;
            !limited || bucket.try_acquire(Instant::now())
        };
        if !is_allowed {
            EXCEEDED.add(1);
            return Err(Error::with_kind(ErrorKind::Overloaded, "RPC rate limit exceeded"));
        }
        Ok(())
    }
}
