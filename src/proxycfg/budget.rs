//! Memory budgets for the discovery chains of one proxy and for the routes that are built from
//! them.
//!
//! A registration can name a large chain many times. An upstream that does not fit keeps its
//! listener and loses its destinations, so it rejects traffic. Inbound listeners are never charged.

use crate::data_sources::{DataQuery, DataResult};
use crate::error::QueryError;
use crate::follow::{Cursor, POLL_INTERVAL, Source};
use futures::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::timeout;
use tribune_mesh::chain::Chain;
use tribune_mesh::shape::Shaped;

/// Maximum memory of all discovery chains of a proxy.
const MAX_CHAIN_BYTES: usize = 32 << 20;

/// Maximum memory of the chains of one service, which differ in datacenter or overrides.
const MAX_SERVICE_CHAIN_BYTES: usize = 12 << 20;

/// Maximum memory of the routes and clusters that a proxy builds from chains, without endpoints.
const MAX_ROUTE_BYTES: usize = 16 << 20;

/// The part of [`MAX_ROUTE_BYTES`] that one service may use.
const MAX_SERVICE_ROUTE_BYTES: usize = 6 << 20;

/// Maximum number of non-blocking chain queries in flight for a proxy.
const MAX_READS: usize = 16;

/// Maximum number of non-blocking chain queries in flight for one service.
const MAX_SERVICE_READS: usize = 2;

/// Maximum number of blocking queries for the chains of one service. One write makes all of them
/// return together, before they can be charged, so further chains are read when one of these
/// changes.
const MAX_SERVICE_WATCHES: usize = 4;

/// While this many chains are over budget, no blocking query starts: the agent cache would store
/// its result.
const MAX_REJECTED: usize = 16;

/// The cursor of a result that did not come from a blocking query.
const POLLED: &str = "polled";

/// The resource usage of a group of chain queries.
struct Account {
    max_bytes: usize,
    bytes: AtomicUsize,
    /// Number of chains that are over budget.
    rejected: AtomicUsize,
    reads: Semaphore,
}

impl Account {
    fn new(max_bytes: usize, max_reads: usize) -> Account {
        Account { max_bytes, bytes: 0.into(), rejected: 0.into(), reads: Semaphore::new(max_reads) }
    }

    /// Replaces a charge of `old` bytes with one of `new` bytes, if that fits.
    fn recharge(&self, old: usize, new: usize) -> bool {
        let replace = |bytes: usize| Some(bytes - old + new).filter(|bytes| *bytes <= self.max_bytes);
        self.bytes.fetch_update(Relaxed, Relaxed, replace).is_ok()
    }
}

/// State shared by the chain queries of one service.
struct Service {
    account: Account,
    watches: Arc<Semaphore>,
    changes: watch::Sender<()>,
}

/// The budget for the discovery chains of one proxy.
pub(crate) struct ChainBudget {
    proxy: Arc<str>,
    total: Arc<Account>,
    services: BTreeMap<String, Arc<Service>>,
}

impl ChainBudget {
    pub(crate) fn new(proxy: &str) -> ChainBudget {
        let total = Arc::new(Account::new(MAX_CHAIN_BYTES, MAX_READS));
        ChainBudget { proxy: proxy.into(), total, services: BTreeMap::new() }
    }

    /// Returns the source for one query. It charges the results if they are chains.
    pub(crate) fn source(&mut self, source: &Arc<dyn Source>, query: &DataQuery) -> Arc<dyn Source> {
        let DataQuery::Chain(key) = query else { return source.clone() };
        let service = self.services.entry(key.service.clone()).or_insert_with(|| {
            Arc::new(Service {
                account: Account::new(MAX_SERVICE_CHAIN_BYTES, MAX_SERVICE_READS),
                watches: Arc::new(Semaphore::new(MAX_SERVICE_WATCHES)),
                changes: watch::Sender::new(()),
            })
        });
        let chain_query = ChainQuery {
            source: source.clone(),
            proxy: self.proxy.clone(),
            total: self.total.clone(),
            service: service.clone(),
            changes: service.changes.subscribe(),
            watch: None,
            bytes: 0,
            is_rejected: false,
        };
        Arc::new(Mutex::new(chain_query))
    }

    /// Removes the services that no query uses.
    pub(crate) fn prune(&mut self) {
        self.services.retain(|_, service| Arc::strong_count(service) > 1);
    }
}

/// The query for one chain. Dropping it releases its charge.
struct ChainQuery {
    source: Arc<dyn Source>,
    proxy: Arc<str>,
    total: Arc<Account>,
    service: Arc<Service>,
    changes: watch::Receiver<()>,
    /// Held if this is a blocking query.
    watch: Option<OwnedSemaphorePermit>,
    bytes: usize,
    is_rejected: bool,
}

impl Source for Mutex<ChainQuery> {
    fn fetch<'a>(
        &'a self,
        query: &'a DataQuery,
        last_cursor: &'a Cursor,
    ) -> BoxFuture<'a, Result<(DataResult, Cursor), QueryError>> {
        Box::pin(async move { self.lock().await.next(query, last_cursor).await })
    }
}

impl ChainQuery {
    async fn next(&mut self, query: &DataQuery, last_cursor: &Cursor) -> Result<(DataResult, Cursor), QueryError> {
        if !last_cursor.is_empty() {
            if self.watch.is_some() {
                let (result, next) = self.source.fetch(query, last_cursor).await?;
                if next != *last_cursor {
                    self.service.changes.send_replace(());
                }
                return Ok((self.admit(result), next));
            }
            // Overrides can make this chain depend on entries that the watched ones do not, so it
            // is also polled.
            let _ = timeout(POLL_INTERVAL, self.changes.changed()).await;
        }
        let (service, total) = (self.service.clone(), self.total.clone());
        let _permits = (service.account.reads.acquire().await, total.reads.acquire().await);
        self.changes.mark_unchanged();
        if self.watch.is_none() && total.rejected.load(Relaxed) < MAX_REJECTED {
            self.watch = service.watches.clone().try_acquire_owned().ok();
        }
        let (result, next) = match self.watch {
            Some(_) => self.source.fetch(query, &Cursor::new()).await?,
            None => (self.source.fetch_uncached(query).await?, POLLED.to_owned()),
        };
        Ok((self.admit(result), next))
    }

    /// Charges a chain. One that does not fit is replaced with a chain that has no targets.
    fn admit(&mut self, result: DataResult) -> DataResult {
        let DataResult::Chain(chain) = &result else { return result };
        let fits = self.charge(chain.heap_bytes());
        if self.set_rejected(!fits) {
            tracing::error!(
                target: "proxy",
                proxy = &*self.proxy,
                service = chain.service_name,
                "discovery chains exceed the proxy's memory budget: upstreams that do not fit reject all traffic"
            );
        }
        if fits {
            return result;
        }
        // Without its virtual IPs, a transparent proxy would pass the service's traffic through.
        DataResult::Chain(Arc::new(Chain {
            service_name: chain.service_name.clone(),
            protocol: chain.protocol.clone(),
            auto_virtual_ips: chain.auto_virtual_ips.clone(),
            manual_virtual_ips: chain.manual_virtual_ips.clone(),
            ..Chain::default()
        }))
    }

    /// Replaces this query's charge. If the new one does not fit, nothing remains charged.
    fn charge(&mut self, bytes: usize) -> bool {
        let (service, old) = (&self.service.account, self.bytes);
        let fits_service = service.recharge(old, bytes);
        let fits = fits_service && self.total.recharge(old, bytes);
        if !fits {
            service.recharge(if fits_service { bytes } else { old }, 0);
            self.total.recharge(old, 0);
        }
        self.bytes = if fits { bytes } else { 0 };
        fits
    }

    /// Records whether the chain is over budget. Returns whether it is the first such chain of its
    /// service.
    fn set_rejected(&mut self, is_rejected: bool) -> bool {
        let (total, service) = (&self.total.rejected, &self.service.account.rejected);
        match (std::mem::replace(&mut self.is_rejected, is_rejected), is_rejected) {
            (false, true) => {
                total.fetch_add(1, Relaxed);
                service.fetch_add(1, Relaxed) == 0
            }
            (true, false) => {
                total.fetch_sub(1, Relaxed);
                service.fetch_sub(1, Relaxed);
                false
            }
            _ => false,
        }
    }
}

impl Drop for ChainQuery {
    fn drop(&mut self) {
        self.charge(0);
        self.set_rejected(false);
    }
}

/// The budget for the routes of one computed state. Upstreams that share a chain each have a copy
/// of its routes.
#[derive(Default)]
pub(crate) struct RouteBudget {
    total: usize,
    services: BTreeMap<String, usize>,
    /// The services with an upstream that did not fit.
    pub(crate) rejected: BTreeSet<String>,
}

impl RouteBudget {
    /// Returns how many bytes the routes of one more upstream of a service may use.
    pub(crate) fn available(&self, service: &str) -> usize {
        let used = self.services.get(service).copied().unwrap_or(0);
        MAX_ROUTE_BYTES.saturating_sub(self.total).min(MAX_SERVICE_ROUTE_BYTES.saturating_sub(used))
    }

    pub(crate) fn charge(&mut self, service: &str, bytes: usize) {
        self.total += bytes;
        *self.services.entry(service.to_owned()).or_default() += bytes;
    }
}
