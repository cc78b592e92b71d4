//! Runs the built-in mesh proxies inside the agent (`connect.run_sidecars`), one per registered
//! sidecar or gateway. Each is supervised separately: a failed proxy restarts without affecting the
//! others.

use crate::local::content_hash;
use crate::mesh::proxy_cache::CachedSource;
use crate::{Agent, Inner};
use futures::future::{BoxFuture, join, join_all};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tribune_mesh::Kind;
use tribune_mesh::entries::{JwtProvider, MeshDefaults, ProxyDefaults, ServiceDefaults, ServiceResolver};
use tribune_mesh::intention::Intention;
use tribune_messages::mesh::{ConfigEntryQuery, DiscoveryChainRequest, IntentionQueryMatch, IntentionQueryRequest};
use tribune_messages::prepared_query::PreparedQueryExecuteRequest;
use tribune_messages::requests::{DcRequest, NodeRequest, ReadRequest, ServiceRequest};
use tribune_proxycfg::{
    ChainKey, Cursor, DataQuery, DataResult, EntryKey, Follower, IngressLeafKey, InstancesKey, MESH_GATEWAY_FILTER,
    POLL_INTERVAL, PathPolicy, PreparedQueryKey, QueryError, Sidecar, Source, Violation, socket_paths,
};
use tribune_rpc::method::*;
use tribune_server::ReadEndpoint;
use tribune_types::service::{CONNECT_PROXY, GATEWAYS, MeshGateway};
use tribune_types::{
    CheckServiceNode, CheckStatus, Error, ErrorKind, GoDuration, HealthCheck, NodeService, QueryOptions, Result,
};

/// Wait time of a proxy's blocking queries.
const MAX_QUERY_TIME: GoDuration = GoDuration::secs(300);

/// Delay before restarting a failed proxy or polling again for a registration.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// How long after a proxy starts listening a TCP check that began earlier may still report a
/// failure.
const LATE_RESULT_WINDOW: Duration = Duration::from_secs(10);

/// How long the connections of a deregistered proxy may drain.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// How long connections may drain when the agent shuts down.
const SHUTDOWN_DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Name of the critical check that a proxy has while it rejects all traffic.
const CONFIGURATION_CHECK: &str = "Built-in Proxy Configuration";

/// TTL checks that the agent made critical, by ID: their own status and output, and the output that
/// replaced it.
type Overridden = BTreeMap<String, (CheckStatus, String, String)>;

/// The state of the proxy supervisor.
#[derive(Default)]
pub(crate) struct Proxies {
    /// The supervisor task and its stop signal. It also stops when this is dropped.
    supervisor: Option<(oneshot::Sender<Duration>, JoinHandle<()>)>,
    /// `connect.allowed_proxy_dirs`.
    directories: watch::Sender<Vec<PathBuf>>,
}

/// A running proxy. Sending a drain timeout on `stop_tx` stops it.
struct RunningProxy {
    stop_tx: oneshot::Sender<Duration>,
    paths: watch::Sender<PathPolicy>,
    task: JoinHandle<()>,
}

impl Agent {
    /// Starts or stops the supervisor of this agent's built-in proxies.
    pub(crate) fn run_proxies(&self, enabled: bool) {
        let mut proxies = self.inner.proxies.lock();
        proxies.directories.send_replace(self.allowed_proxy_dirs());
        if proxies.supervisor.is_none() {
            let services = self.local().services().into_iter().filter(|(_, service)| enabled && runs_in_agent(service));
            self.retain_proxy_caches(&services.map(|(id, _)| id).collect::<Vec<_>>());
        }
        match (enabled, &proxies.supervisor) {
            (true, None) => {
                let (stop_tx, stop_rx) = oneshot::channel();
                let directories = proxies.directories.subscribe();
                let supervisor = supervise(Arc::downgrade(&self.inner), self.local().subscribe(), directories, stop_rx);
                proxies.supervisor = Some((stop_tx, tokio::spawn(supervisor)));
            }
            (false, _) => proxies.supervisor.take().into_iter().for_each(|(stop_tx, _)| {
                let _ = stop_tx.send(DRAIN_TIMEOUT);
            }),
            (true, Some(_)) => {}
        }
    }

    fn allowed_proxy_dirs(&self) -> Vec<PathBuf> {
        self.config().allowed_proxy_dirs.iter().map(PathBuf::from).collect()
    }

    /// Validates the socket paths of an API registration whose proxy would run inside this agent.
    pub(crate) fn check_socket_paths(&self, service: &NodeService) -> Result<()> {
        if !self.config().run_sidecars || !runs_in_agent(service) {
            return Ok(());
        }
        let policy = PathPolicy { directories: self.allowed_proxy_dirs(), ..PathPolicy::default() };
        match socket_paths(service).find(|path| !policy.allows(path)) {
            Some(path) => Err(Error::bad_request(Violation::Path(path.to_owned()).to_string())),
            None => Ok(()),
        }
    }

    /// Adds, updates or removes the critical check that shows why a proxy rejects all traffic.
    fn report_violation(&self, proxy: &str, violation: Option<&Violation>) {
        let check_id = format!("service:{proxy}:configuration");
        let existing = self.local().check(&check_id);
        let is_reported =
            existing.as_ref().is_some_and(|check| check.name == CONFIGURATION_CHECK && check.service_id == proxy);
        let Some(violation) = violation else {
            if is_reported {
                let _ = self.local().remove_check(&check_id);
            }
            return;
        };
        let output = violation.to_string();
        // The output is empty with `discard_check_output`.
        if existing.is_some_and(|check| !is_reported || check.output == output || check.output.is_empty()) {
            return;
        }
        let check = HealthCheck {
            check_id,
            name: CONFIGURATION_CHECK.to_owned(),
            status: CheckStatus::Critical.as_str().to_owned(),
            output,
            service_id: proxy.to_owned(),
            ..HealthCheck::default()
        };
        // This fails only if the proxy has just been deregistered.
        let _ = self.local().add_check(check, &self.proxy_token(proxy), false);
    }

    /// Keeps the TTL checks of a proxy critical while its token is revoked, and restores them
    /// afterwards.
    ///
    /// That token cannot add the configuration check to the catalog, but the agent token can update
    /// existing checks. Checks that probe the proxy fail by themselves.
    fn override_ttl_checks(&self, proxy: &str, violation: Option<&Violation>, overridden: &mut Overridden) {
        let update = |id: &str, status, output: &str| self.local().update_check(id, status, output, Instant::now());
        let Some(violation @ Violation::Revoked(_)) = violation else {
            for (id, (status, output, reason)) in std::mem::take(overridden) {
                if self.local().check(&id).is_some_and(|check| check.output == reason) {
                    update(&id, status, &output);
                }
            }
            return;
        };
        for check in self.local().checks_of(proxy).iter().filter(|check| check.kind == "ttl") {
            let mut statuses = [CheckStatus::Passing, CheckStatus::Warning].into_iter();
            let Some(status) = statuses.find(|status| status.as_str() == check.status) else { continue };
            let reason = violation.to_string();
            update(&check.check_id, CheckStatus::Critical, &reason);
            overridden.insert(check.check_id.clone(), (status, check.output.clone(), reason));
        }
    }

    /// Returns a handle for an external proxy that queries with `token`. `node` is set if the proxy
    /// is registered on another node.
    pub fn proxy(&self, id: &str, node: Option<&str>, token: &str) -> ExternalProxy {
        // Without ACLs, ignore the token so that all proxies share cache entries.
        let token = if self.config().acl.enabled { token.to_owned() } else { String::new() };
        let (agent, node) = (Arc::downgrade(&self.inner), node.map(str::to_owned));
        ExternalProxy(Arc::new(AgentSource { agent, proxy: id.to_owned(), node, token: Some(token) }))
    }

    /// Stops all proxies after draining their connections.
    pub(crate) async fn stop_proxies(&self) {
        let supervisor = self.inner.proxies.lock().supervisor.take();
        if let Some((stop_tx, task)) = supervisor {
            let _ = stop_tx.send(SHUTDOWN_DRAIN_TIMEOUT);
            let _ = task.await;
        }
    }

    /// Returns a proxy's token: that of its registration, or else the default. Empty if ACLs are
    /// disabled.
    pub(crate) fn proxy_token(&self, id: &str) -> String {
        if !self.config().acl.enabled {
            return String::new();
        }
        let registration_token = self.local().service_token(id).filter(|token| !token.is_empty());
        registration_token.unwrap_or_else(|| {
            let tokens = self.tokens().get();
            let config_file_token = &tokens.config_file_service_registration;
            let is_from_file = self.local().ids_from_files().0.iter().any(|known| known == id);
            if is_from_file && !config_file_token.is_empty() {
                config_file_token.clone()
            } else {
                tokens.default.clone()
            }
        })
    }

    /// Marks a proxy's "listening" check as passing without waiting for its next interval.
    fn mark_listening(&self, proxy: &NodeService) {
        let checks = self.local().checks_of(&proxy.id);
        for check in checks
            .iter()
            .filter(|check| check.kind == "tcp" && check.name == crate::mesh::sidecar::LISTENING_CHECK_NAME)
        {
            let host = if proxy.address.is_empty() { "127.0.0.1" } else { &proxy.address };
            let output = format!("TCP connect {host}:{}: Success", proxy.port);
            self.inner.local.update_check(&check.check_id, CheckStatus::Passing, &output, Instant::now());
        }
    }
}

/// Returns whether the agent runs this proxy: a sidecar or gateway that has no process of its own.
fn runs_in_agent(service: &NodeService) -> bool {
    let has_no_own_process =
        || !service.meta.as_ref().is_some_and(|meta| meta.contains_key(tribune_proxycfg::OWN_PROCESS));
    let is_sidecar = service.kind == CONNECT_PROXY && service.locally_registered_as_sidecar;
    (is_sidecar || GATEWAYS.contains(&service.kind.as_str())) && has_no_own_process()
}

/// Returns the paths that a proxy may use. Configuration files add the sockets of its own
/// registration, and the public sockets of other sidecars, which accept mTLS only.
fn path_policy(proxy: &str, directories: &[PathBuf], from_files: &[NodeService]) -> PathPolicy {
    let own_sockets = from_files.iter().filter(|service| service.id == proxy).flat_map(socket_paths).map(PathBuf::from);
    let sidecars = from_files.iter().filter(|service| service.kind == CONNECT_PROXY && !service.socket_path.is_empty());
    let sockets = own_sockets.chain(sidecars.map(|service| PathBuf::from(&service.socket_path))).collect();
    PathPolicy { directories: directories.to_vec(), sockets }
}

/// Starts a proxy for each registration that needs one, and stops those that were deregistered.
async fn supervise(
    agent: Weak<Inner>,
    mut changes: watch::Receiver<u64>,
    mut directories: watch::Receiver<Vec<PathBuf>>,
    mut stop_rx: oneshot::Receiver<Duration>,
) {
    let mut running: BTreeMap<String, RunningProxy> = BTreeMap::new();
    let grace = loop {
        changes.mark_unchanged();
        let Some(inner) = agent.upgrade() else { break Duration::ZERO };
        let services = inner.local.services();
        let should_run = |id: &String| services.get(id).is_some_and(|service| runs_in_agent(service));
        let deregistered: Vec<String> = running.keys().filter(|id| !should_run(id)).cloned().collect();
        for id in deregistered {
            if let Some(proxy) = running.remove(&id) {
                tracing::info!(target: "agent.proxy", proxy = id, "service was deregistered, stopping its proxy");
                let _ = proxy.stop_tx.send(DRAIN_TIMEOUT);
            }
        }
        let allowed = directories.borrow_and_update().clone();
        let from_files = inner.local.services_from_files(|service| socket_paths(service).next().is_some());
        for id in services.keys().filter(|id| should_run(id)) {
            let policy = path_policy(id, &allowed, &from_files);
            let proxy = running.entry(id.clone()).or_insert_with(|| {
                let ((stop_tx, stop_rx), (paths, paths_rx)) = (oneshot::channel(), watch::channel(policy.clone()));
                RunningProxy {
                    stop_tx,
                    paths,
                    task: tokio::spawn(run_proxy(agent.clone(), id.clone(), paths_rx, stop_rx)),
                }
            });
            if *proxy.paths.borrow() != policy {
                proxy.paths.send_replace(policy);
            }
        }
        drop((inner, services));
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { break Duration::ZERO },
            changed = directories.changed() => if changed.is_err() { break Duration::ZERO },
            grace = &mut stop_rx => break grace.unwrap_or_default(),
        }
    };
    let tasks = running.into_values().map(|proxy| {
        let _ = proxy.stop_tx.send(grace);
        proxy.task
    });
    join_all(tasks).await;
}

/// Runs a proxy until it is stopped, restarting it if it fails.
async fn run_proxy(
    agent: Weak<Inner>,
    id: String,
    paths: watch::Receiver<PathPolicy>,
    mut stop_rx: oneshot::Receiver<Duration>,
) {
    loop {
        let cache = CachedSource::start(&agent, &id);
        let source: Arc<dyn Source> = match &cache {
            Some(cache) => cache.clone(),
            None => Arc::new(AgentSource::new(agent.clone(), &id)),
        };
        let sidecar = Sidecar::start_confined(source, &id, paths.clone());
        let grace = tokio::select! {
            () = monitor_proxy(&agent, &id, &sidecar) => {
                tracing::error!(target: "agent.proxy", proxy = id, "proxy failed, restarting it");
                None
            }
            grace = &mut stop_rx => Some(grace.unwrap_or_default()),
        };
        if let Some(grace) = grace {
            if let Some(inner) = agent.upgrade() {
                Agent { inner }.report_violation(&id, None);
            }
            // Any other grace period means that the agent is shutting down.
            if let Some(cache) = cache.filter(|_| grace == DRAIN_TIMEOUT) {
                cache.discard().await;
            }
            return sidecar.stop(grace).await;
        }
        drop(sidecar);
        sleep(RETRY_DELAY).await;
    }
}

/// Updates a proxy's checks and returns when the proxy exits.
async fn monitor_proxy(agent: &Weak<Inner>, id: &str, sidecar: &Sidecar) {
    tokio::select! {
        () = sidecar.ended() => {}
        _ = join(report_listening(agent, id, sidecar), report_violations(agent, id, sidecar)) => sidecar.ended().await,
    }
}

/// Keeps the configuration check of a proxy up to date. A new registration may have removed it.
async fn report_violations(agent: &Weak<Inner>, id: &str, sidecar: &Sidecar) {
    let mut violations = sidecar.violation();
    let Some(mut changes) = agent.upgrade().map(|inner| inner.local.subscribe()) else { return };
    let mut overridden = Overridden::new();
    loop {
        let violation = violations.borrow_and_update().clone();
        let Some(strong) = agent.upgrade().map(|inner| Agent { inner }) else { return };
        strong.report_violation(id, violation.as_ref());
        strong.override_ttl_checks(id, violation.as_ref(), &mut overridden);
        drop(strong);
        let changed = tokio::select! {
            changed = violations.changed() => changed,
            changed = changes.changed(), if violation.is_some() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}

async fn report_listening(agent: &Weak<Inner>, id: &str, sidecar: &Sidecar) {
    if !sidecar.wait_listening().await {
        return;
    }
    let Some(agent) = agent.upgrade().map(|inner| Agent { inner }) else { return };
    let Some(service) = agent.local().service(id) else { return };
    tracing::info!(target: "agent.proxy", proxy = id, port = service.port, "proxy is listening");
    let mark_on_change = async {
        let mut changes = agent.local().subscribe();
        while changes.changed().await.is_ok() {
            agent.mark_listening(&service);
        }
    };
    agent.mark_listening(&service);
    let _ = timeout(LATE_RESULT_WINDOW, mark_on_change).await;
}

/// A proxy in another process that gets its configuration from this agent.
pub struct ExternalProxy(Arc<AgentSource>);

impl ExternalProxy {
    /// Waits for the proxy's registration, which may arrive after the proxy connects.
    pub async fn registered(&self) -> Arc<NodeService> {
        loop {
            if let Ok((service, _)) = self.0.registration(&self.0.proxy, &Cursor::new()).await {
                return service;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Starts watching the proxy's configuration.
    pub fn follow(&self) -> Follower {
        Follower::start(self.0.clone(), &self.0.proxy, Vec::new())
    }
}

/// A [`Source`] that serves a proxy's queries from this agent.
pub(crate) struct AgentSource {
    agent: Weak<Inner>,
    proxy: String,
    /// The node that the proxy is registered on, if it is not this agent.
    node: Option<String>,
    /// The token that the proxy presented. If `None`, its registration token is used.
    token: Option<String>,
}

impl Source for AgentSource {
    fn fetch<'a>(
        &'a self,
        query: &'a DataQuery,
        cursor: &'a Cursor,
    ) -> BoxFuture<'a, std::result::Result<(DataResult, Cursor), QueryError>> {
        Box::pin(async move { self.execute(query, cursor).await.map_err(QueryError::from) })
    }

    fn fetch_uncached<'a>(
        &'a self,
        query: &'a DataQuery,
    ) -> BoxFuture<'a, std::result::Result<DataResult, QueryError>> {
        Box::pin(async move {
            let DataQuery::Chain(key) = query else { return Ok(self.execute(query, &Cursor::new()).await?.0) };
            let (agent, mut args) = (crate::cache::upgrade(&self.agent)?, chain_request(key));
            *args.options_mut() = QueryOptions { allow_stale: true, ..self.options(&agent, &Cursor::new()) };
            // `call` also bypasses a server's cache of shared reads.
            let reply = agent.call::<DiscoveryChainGet>(args).await?;
            let chain = reply.chain.ok_or_else(|| Error::new("the response has no discovery chain"))?;
            Ok(DataResult::Chain(Arc::new(chain)))
        })
    }
}

/// Waits for the polling interval, unless this is the first read. For data without blocking
/// queries.
async fn poll_delay(cursor: &Cursor) {
    if !cursor.is_empty() {
        sleep(POLL_INTERVAL).await;
    }
}

impl AgentSource {
    /// Creates a source that uses the proxy's registration token.
    pub(crate) fn new(agent: Weak<Inner>, proxy: &str) -> AgentSource {
        AgentSource { agent, proxy: proxy.to_owned(), node: None, token: None }
    }

    /// Reads through the agent cache, which all proxies share.
    pub(crate) async fn read<M: ReadEndpoint>(
        &self,
        mut args: M::Args,
        cursor: &Cursor,
    ) -> Result<(Arc<M::Reply>, Cursor)> {
        let agent = crate::cache::upgrade(&self.agent)?;
        let options = args.options_mut();
        let filter = std::mem::take(&mut options.filter);
        *options = QueryOptions { filter, ..self.options(&agent, cursor) };
        let (cached, _) = agent.cached::<M>(args).await?;
        let response = cached.shared();
        Ok((response.body, response.meta.index.to_string()))
    }

    fn token(&self, agent: &Agent) -> String {
        self.token.clone().unwrap_or_else(|| agent.proxy_token(&self.proxy))
    }

    fn options(&self, agent: &Agent, cursor: &Cursor) -> QueryOptions {
        QueryOptions {
            token: self.token(agent),
            min_query_index: cursor.parse().unwrap_or(0),
            max_query_time: MAX_QUERY_TIME,
            ..QueryOptions::default()
        }
    }

    /// Returns a config entry, or its default value if it does not exist.
    async fn entry<T: Clone + Default>(
        &self,
        kind: Kind,
        name: &str,
        cursor: &Cursor,
        typed: fn(&tribune_mesh::ConfigEntry) -> Option<&T>,
    ) -> Result<(Arc<T>, Cursor)> {
        let args = ConfigEntryQuery { kind: kind.name().to_owned(), name: name.to_owned(), ..Default::default() };
        let (reply, cursor) = match self.read::<ConfigEntryGet>(args, cursor).await {
            Err(error) if error.is(ErrorKind::UnknownEntryKind) => {
                poll_delay(cursor).await;
                return Ok((Arc::default(), "polled".to_owned()));
            }
            result => result?,
        };
        let entry = reply.entry.as_deref().and_then(typed).cloned();
        Ok((Arc::new(entry.unwrap_or_default()), cursor))
    }

    async fn intentions(&self, side: &str, name: &str, cursor: &Cursor) -> Result<(Arc<Vec<Intention>>, Cursor)> {
        let matching = Some(IntentionQueryMatch::new(side, [name.to_owned()]));
        let args = IntentionQueryRequest { matching, ..Default::default() };
        let (reply, cursor) = self.read::<IntentionMatch>(args, cursor).await?;
        Ok((Arc::new(reply.matches.first().cloned().unwrap_or_default()), cursor))
    }

    async fn instances(
        &self,
        key: &InstancesKey,
        connect: bool,
        filter: String,
        cursor: &Cursor,
    ) -> Result<(Arc<Vec<CheckServiceNode>>, Cursor)> {
        let args = ServiceRequest {
            service_name: key.service.clone(),
            datacenter: key.datacenter.clone(),
            peer_name: key.peer.clone(),
            connect,
            query: QueryOptions { filter, ..Default::default() },
            ..Default::default()
        };
        let (reply, cursor) = self.read::<HealthServiceNodes>(args, cursor).await?;
        Ok((Arc::new(reply.nodes.clone()), cursor))
    }

    /// Returns the registration once its content hash differs from `cursor`.
    pub(crate) async fn registration(&self, id: &str, cursor: &Cursor) -> Result<(Arc<NodeService>, Cursor)> {
        let missing = || Error::new("the proxy is not registered");
        if let Some(node) = &self.node {
            let args = NodeRequest { node: node.clone(), ..Default::default() };
            let (reply, cursor) = self.read::<CatalogNodeServices>(args, cursor).await?;
            let services = reply.node_services.as_ref().and_then(|found| found.services.as_ref());
            return Ok((services.and_then(|found| found.get(id)).cloned().ok_or_else(missing)?, cursor));
        }
        let mut changes = crate::cache::upgrade(&self.agent)?.local().subscribe();
        loop {
            changes.mark_unchanged();
            let agent = crate::cache::upgrade(&self.agent)?;
            let service = agent.registration(id).ok_or_else(missing)?;
            let hash = content_hash(&service);
            if hash != *cursor {
                return Ok((service, hash));
            }
            drop((agent, service));
            let _ = changes.changed().await;
        }
    }

    pub(crate) async fn execute(&self, query: &DataQuery, cursor: &Cursor) -> Result<(DataResult, Cursor)> {
        macro_rules! result_of {
            ($name:ident, $future:expr) => {{
                let (reply, seen) = $future.await?;
                (DataResult::$name(reply), seen)
            }};
        }
        Ok(match query {
            DataQuery::Registration(id) => {
                if cursor.is_empty() && self.node.is_none() {
                    crate::cache::upgrade(&self.agent)?.wait_for_exposed_checks(id).await;
                }
                result_of!(Registration, self.registration(id, cursor))
            }
            DataQuery::Roots(()) => result_of!(Roots, self.read::<ConnectCaRoots>(DcRequest::default(), cursor)),
            DataQuery::Leaf(service) => {
                let agent = crate::cache::upgrade(&self.agent)?;
                let (cached, _) = agent.leaf(service, None, self.options(&agent, cursor)).await?;
                let response = cached.shared();
                (DataResult::Leaf(response.body), response.meta.index.to_string())
            }
            DataQuery::IngressLeaf(IngressLeafKey { service, hosts }) => {
                let agent = crate::cache::upgrade(&self.agent)?;
                let (cached, _) = agent.leaf(service, Some(hosts), self.options(&agent, cursor)).await?;
                let response = cached.shared();
                (DataResult::IngressLeaf(response.body), response.meta.index.to_string())
            }
            DataQuery::Intentions(service) => result_of!(Intentions, self.intentions("destination", service, cursor)),
            DataQuery::IntentionsOf(service) => result_of!(IntentionsOf, self.intentions("source", service, cursor)),
            DataQuery::OpenByDefault(_) => {
                if !cursor.is_empty() {
                    // This cannot change without a restart.
                    std::future::pending::<()>().await;
                }
                let open = crate::cache::upgrade(&self.agent)?.is_open_by_default().0;
                (DataResult::OpenByDefault(Arc::new(open)), "static".to_owned())
            }
            DataQuery::ProxyDefaults(()) => {
                result_of!(ProxyDefaults, self.entry(Kind::ProxyDefaults, "global", cursor, ProxyDefaults::of))
            }
            DataQuery::MeshDefaults(()) => {
                result_of!(MeshDefaults, self.entry(Kind::MeshDefaults, "mesh", cursor, MeshDefaults::of))
            }
            DataQuery::ServiceDefaults(service) => {
                result_of!(ServiceDefaults, self.entry(Kind::ServiceDefaults, service, cursor, ServiceDefaults::of))
            }
            DataQuery::JwtProvider(name) => {
                result_of!(JwtProvider, self.entry(Kind::JwtProvider, name, cursor, JwtProvider::of))
            }
            DataQuery::MeshGateways(datacenter) => {
                let query = QueryOptions { filter: MESH_GATEWAY_FILTER.to_owned(), ..Default::default() };
                let args = DcRequest { datacenter: datacenter.clone(), query, ..Default::default() };
                let (reply, cursor) = self.read::<CatalogListServices>(args, cursor).await?;
                (DataResult::MeshGateways(Arc::new(reply.services.keys().cloned().collect())), cursor)
            }
            DataQuery::Datacenters(()) => {
                poll_delay(cursor).await;
                let agent = crate::cache::upgrade(&self.agent)?;
                let names = agent.call::<CatalogListDatacenters>(DcRequest::default()).await?;
                (DataResult::Datacenters(Arc::new(names)), "polled".to_owned())
            }
            DataQuery::Resolvers(()) => {
                let args = ConfigEntryQuery { kind: Kind::ServiceResolver.name().to_owned(), ..Default::default() };
                let (reply, cursor) = self.read::<ConfigEntryList>(args, cursor).await?;
                let resolvers = reply.entries.iter().filter_map(|entry| ServiceResolver::of(entry).cloned());
                (DataResult::Resolvers(Arc::new(resolvers.collect())), cursor)
            }
            DataQuery::Entry(EntryKey { kind, name }) => {
                let args = ConfigEntryQuery { kind: kind.name().to_owned(), name: name.clone(), ..Default::default() };
                let (reply, cursor) = self.read::<ConfigEntryGet>(args, cursor).await?;
                (DataResult::Entry(reply.entry.clone().unwrap_or_else(|| Arc::new(kind.empty()))), cursor)
            }
            DataQuery::GatewayServices(name) => {
                let args = ServiceRequest { service_name: name.clone(), ..Default::default() };
                let (reply, cursor) = self.read::<CatalogGatewayServices>(args, cursor).await?;
                (DataResult::GatewayServices(Arc::new(reply.services.clone())), cursor)
            }
            DataQuery::Chain(key) => {
                let (reply, cursor) = self.read::<DiscoveryChainGet>(chain_request(key), cursor).await?;
                let chain = reply.chain.clone().ok_or_else(|| Error::new("the response has no discovery chain"))?;
                (DataResult::Chain(Arc::new(chain)), cursor)
            }
            DataQuery::Instances(key) => {
                let (nodes, cursor) = self.instances(key, true, key.filter_in_mesh(), cursor).await?;
                (DataResult::Instances(nodes), cursor)
            }
            DataQuery::Members(key) => {
                let (nodes, cursor) = self.instances(key, false, key.filter.clone(), cursor).await?;
                (DataResult::Members(nodes), cursor)
            }
            DataQuery::Query(PreparedQueryKey { name, datacenter }) => {
                poll_delay(cursor).await;
                let agent = crate::cache::upgrade(&self.agent)?;
                let args = PreparedQueryExecuteRequest {
                    query_id_or_name: name.clone(),
                    datacenter: datacenter.clone(),
                    connect: true,
                    query: QueryOptions { token: self.token(&agent), ..Default::default() },
                    ..Default::default()
                };
                (DataResult::Query(Arc::new(agent.call::<PreparedQueryExecute>(args).await?)), "polled".to_owned())
            }
            DataQuery::Peers(()) => {
                let agent = crate::cache::upgrade(&self.agent)?;
                match agent.mesh_peers(self.options(&agent, cursor)).await? {
                    Some(response) => {
                        (DataResult::Peers(Arc::new(response.body.peers.clone())), response.meta.index.to_string())
                    }
                    None => {
                        poll_delay(cursor).await;
                        (DataResult::Peers(Arc::default()), "polled".to_owned())
                    }
                }
            }
            DataQuery::Domain(()) => {
                if !cursor.is_empty() {
                    // This cannot change without a restart.
                    std::future::pending::<()>().await;
                }
                let domain = crate::cache::upgrade(&self.agent)?.config().domain.trim_end_matches('.').to_owned();
                (DataResult::Domain(Arc::new(domain)), "static".to_owned())
            }
            DataQuery::FederatedGateways(()) => {
                let (reply, cursor) =
                    self.read::<FederationStateListMeshGateways>(DcRequest::default(), cursor).await?;
                (DataResult::FederatedGateways(Arc::new(reply.datacenter_nodes.clone())), cursor)
            }
            DataQuery::Services(peer) => {
                let args = DcRequest { peer_name: peer.clone(), ..Default::default() };
                let (reply, cursor) = self.read::<CatalogListServices>(args, cursor).await?;
                (DataResult::Services(Arc::new(reply.services.keys().cloned().collect())), cursor)
            }
        })
    }
}

fn chain_request(key: &ChainKey) -> DiscoveryChainRequest {
    DiscoveryChainRequest {
        name: key.service.clone(),
        evaluate_in_datacenter: key.datacenter.clone(),
        override_protocol: key.protocol.clone(),
        override_mesh_gateway: MeshGateway { mode: key.mesh_gateway.clone() },
        override_connect_timeout: GoDuration(key.connect_timeout_ms.saturating_mul(1_000_000)),
        ..Default::default()
    }
}
