//! Stores the inputs of each proxy that runs inside the agent, so that it can start while the
//! servers are down.
//!
//! A stored result is used at most once, as the first result of its query, and only until the
//! stored leaf certificate expires. If any server responds at startup, only the certificate is
//! used, and only if signing fails. A proxy still starts only when all its inputs are known, so a
//! missing result never counts as "no intentions".

mod file;

use crate::mesh::proxies::AgentSource;
use crate::services::persist::file_name;
use crate::{Agent, Inner};
use file::{CacheFile, Contents, Inputs};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{OnceCell, watch};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tribune_messages::requests::DcRequest;
use tribune_proxycfg::{Cursor, DataQuery, DataResult, Input, QueryError, Source};
use tribune_rpc::method::ConnectCaRoots;
use tribune_types::QueryOptions;

/// How long a starting proxy waits for any server before it uses its stored inputs.
const SERVER_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval between attempts to reach a server during [`SERVER_TIMEOUT`].
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// Delay before a change that affects only instances is written. All other changes are written
/// immediately.
const INSTANCES_DELAY: Duration = Duration::from_secs(2);

/// The cursor of a result that came from the file.
const FROM_DISK: &str = "disk";

/// A source that records a proxy's inputs on disk and falls back to them.
pub(crate) struct CachedSource {
    agent: Weak<Inner>,
    proxy: String,
    live: AgentSource,
    file: Arc<CacheFile>,
    /// The stored results that were not used yet.
    restored: OnceCell<Mutex<Contents>>,
    /// No server has responded since the proxy started.
    is_offline: AtomicBool,
    inputs: watch::Sender<Inputs>,
}

impl Agent {
    fn proxy_cache_dir(&self) -> Option<PathBuf> {
        self.config().data_dir.clone().filter(|_| self.inner.persistence.is_enabled())
    }

    /// Removes the cache files of all proxies except these.
    pub(crate) fn retain_proxy_caches(&self, proxies: &[String]) {
        if let Some(data_dir) = self.proxy_cache_dir() {
            file::retain(&data_dir, proxies);
        }
    }

    /// Returns a hash of the datacenter and the token that a proxy's results are valid for.
    fn proxy_cache_owner(&self, proxy: &str) -> String {
        file_name(&format!("{}/{}", self.config().datacenter, self.proxy_token(proxy)))
    }

    /// Waits until a server responds to a stale read, with or without a leader.
    async fn wait_for_server(&self, proxy: &str) {
        loop {
            let query = QueryOptions { token: self.proxy_token(proxy), allow_stale: true, ..Default::default() };
            match self.call::<ConnectCaRoots>(DcRequest { query, ..Default::default() }).await {
                Err(error) if !error.is_denial() => sleep(PROBE_INTERVAL).await,
                _ => return,
            }
        }
    }
}

impl CachedSource {
    /// Returns the source for a proxy, or `None` if the agent has no data directory.
    pub(crate) fn start(agent: &Weak<Inner>, proxy: &str) -> Option<Arc<CachedSource>> {
        let data_dir = Agent { inner: agent.upgrade()? }.proxy_cache_dir()?;
        let file = Arc::new(CacheFile::new(&data_dir, proxy));
        let (inputs, changes) = watch::channel(Inputs::new());
        crate::spawn(write_changes(agent.clone(), proxy.to_owned(), file.clone(), changes));
        Some(Arc::new(CachedSource {
            agent: agent.clone(),
            proxy: proxy.to_owned(),
            live: AgentSource::new(agent.clone(), proxy),
            file,
            restored: OnceCell::new(),
            is_offline: AtomicBool::new(false),
            inputs,
        }))
    }

    /// Removes the file, because the proxy will not run again.
    pub(crate) async fn discard(&self) {
        let file = self.file.clone();
        let _ = spawn_blocking(move || file.close()).await;
    }

    /// Reads the file and finds out whether the servers are down.
    async fn restore(&self) -> Mutex<Contents> {
        let Some(agent) = self.agent.upgrade().map(|inner| Agent { inner }) else { return Mutex::default() };
        let (file, owner) = (self.file.clone(), agent.proxy_cache_owner(&self.proxy));
        let contents = spawn_blocking(move || file.read(&owner)).await.unwrap_or_default();
        if !contents.is_unusable() && timeout(SERVER_TIMEOUT, agent.wait_for_server(&self.proxy)).await.is_err() {
            tracing::warn!(target: "agent.proxy", proxy = self.proxy, "no server responds, starting from the proxy cache");
            self.is_offline.store(true, Relaxed);
        } else {
            // The servers may have newer intentions or reject the token. The file is written again
            // once the proxy runs.
            self.file.remove();
        }
        Mutex::new(contents)
    }

    /// Returns the stored result of a query while the servers are down.
    async fn offline_result(&self, query: &DataQuery) -> Option<Result<DataResult, QueryError>> {
        let restored = self.restored.get_or_init(|| self.restore()).await;
        if !self.is_offline.load(Relaxed) {
            return None;
        }
        let input = restored.lock().take(query)?;
        Some(match input {
            Input::Known(value) => Ok(value),
            Input::Unavailable => {
                Err(QueryError::Rejected("the servers rejected this query before the restart".to_owned()))
            }
        })
    }

    async fn query(&self, query: &DataQuery, cursor: &Cursor) -> Result<(DataResult, Cursor), QueryError> {
        if let Some(result) = self.offline_result(query).await {
            return result.map(|value| (value, FROM_DISK.to_owned()));
        }
        let cursor = if cursor == FROM_DISK { &Cursor::new() } else { cursor };
        if let DataQuery::Registration(id) = query
            && self.is_offline.load(Relaxed)
        {
            // The usual query waits for the servers to report which checks are exposed.
            let (service, cursor) = self.live.registration(id, cursor).await?;
            return Ok((DataResult::Registration(service), cursor));
        }
        let result = self.live.execute(query, cursor).await;
        if result.is_ok() && matches!(query, DataQuery::Roots(()) | DataQuery::Intentions(_)) {
            self.is_offline.store(false, Relaxed);
        }
        if !matches!(query, DataQuery::Leaf(_) | DataQuery::IngressLeaf(_)) {
            return Ok(result?);
        }
        // Servers without a leader serve reads but cannot sign.
        match (result, self.restored.get().and_then(|restored| restored.lock().take(query))) {
            (Err(error), Some(Input::Known(leaf))) if !error.is_denial() => Ok((leaf, FROM_DISK.to_owned())),
            (result, _) => Ok(result?),
        }
    }
}

impl Source for CachedSource {
    fn fetch<'a>(
        &'a self,
        query: &'a DataQuery,
        cursor: &'a Cursor,
    ) -> BoxFuture<'a, Result<(DataResult, Cursor), QueryError>> {
        Box::pin(self.query(query, cursor))
    }

    fn fetch_uncached<'a>(&'a self, query: &'a DataQuery) -> BoxFuture<'a, Result<DataResult, QueryError>> {
        Box::pin(async move {
            match self.offline_result(query).await {
                Some(result) => result,
                None => self.live.fetch_uncached(query).await,
            }
        })
    }

    fn record_inputs(&self, inputs: &mut dyn Iterator<Item = (&DataQuery, &Input)>) {
        self.inputs.send_replace(inputs.map(|(query, input)| (query.clone(), input.clone())).collect());
    }
}

/// Returns whether two sets of inputs are equal apart from instances, which change often and grant
/// no access.
fn differ_in_instances_only(a: &Inputs, b: &Inputs) -> bool {
    let is_instances = |query: &DataQuery| {
        use DataQuery::{FederatedGateways, Instances, Members, Query};
        matches!(query, Instances(_) | Members(_) | Query(_) | FederatedGateways(_))
    };
    a.keys().eq(b.keys()) && a.iter().zip(b.values()).all(|((query, a), b)| is_instances(query) || a == b)
}

/// Writes the inputs whenever they change, until the source is dropped.
async fn write_changes(agent: Weak<Inner>, proxy: String, file: Arc<CacheFile>, mut changes: watch::Receiver<Inputs>) {
    let mut written = Inputs::new();
    while changes.changed().await.is_ok() {
        let _ = timeout(INSTANCES_DELAY, changes.wait_for(|inputs| !differ_in_instances_only(inputs, &written))).await;
        let inputs = changes.borrow_and_update().clone();
        let Some(inner) = agent.upgrade() else { return };
        if inputs != written {
            written.clone_from(&inputs);
            let (file, owner) = (file.clone(), Agent { inner }.proxy_cache_owner(&proxy));
            let _ = spawn_blocking(move || file.write(owner, &inputs)).await;
        }
    }
}
