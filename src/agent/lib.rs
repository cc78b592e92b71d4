//! The Tribune agent: process lifecycle, local services and checks, and anti-entropy.
//!
//! [`Agent`] is the handle that the HTTP, DNS and gRPC frontends use. [`Agent::call`] sends RPCs to
//! its [`Delegate`], which is either an embedded server or a [`Client`] for remote servers.
//! [`LocalState`] holds the services and checks registered with this agent, and anti-entropy syncs
//! them to the catalog. [`cache`] serves reads locally, and [`daemon`] handles startup, signals and
//! shutdown.

mod auto;
pub mod cache;
pub mod cluster;
pub mod daemon;
mod introspection;
pub mod local;
mod mesh;
pub mod net;
mod security;
pub mod services;
#[cfg(test)]
mod tests;
mod watches;

pub use cluster::client::Client;
pub use cluster::delegate::Delegate;
pub use cluster::events::{Event, Events};
pub use cluster::members::Member;
pub use introspection::info::ENVOY_MINORS;
pub use local::LocalState;
pub use mesh::proxies::ExternalProxy;
pub use security::tokens::PersistedTokens;
pub use tribune_gossip::MemberStatus;

use futures::future::BoxFuture;
use local::{Catalog, LocalSettings, NodeInfo, SyncTokens};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tribune_acl::{AclTokens, Tokens};
use tribune_checks::{CheckEnv, CheckHandle, CheckSink, CheckTls, NodeWatches, StartScheduler};
use tribune_config::{Load, RuntimeConfig};
use tribune_gossip::Pool;
use tribune_server::resolver::{CacheSizes, RemoteResolver};
use tribune_tls::Configurator;
use tribune_types::secret::hidden;
use tribune_types::{CheckStatus, CheckType, NodeService, Result};

/// The origin of a service or check definition, which determines script permissions and
/// persistence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// Configuration files, and what the agent adds itself.
    Local,
    /// The HTTP API.
    Remote,
}

/// A service with its checks, as a caller registers it.
#[derive(Clone, derive_more::Debug)]
pub struct ServiceRegistration {
    /// The service instance. Its `connect.sidecar_service` also registers a sidecar proxy.
    pub service: NodeService,
    /// Checks in the order given.
    pub checks: Vec<CheckType>,
    /// Token that the service is synced with.
    #[debug("{}", hidden(token))]
    pub token: String,
    /// Where the definition came from.
    pub source: Source,
    /// Remove checks of the service that are not in `checks`.
    pub replace_existing_checks: bool,
}

/// The components that an [`Agent`] is built from.
pub struct AgentParts {
    /// The runtime configuration.
    pub config: RuntimeConfig,
    /// The configuration sources, for reloads.
    pub load: Load,
    /// Node id, a UUID.
    pub node_id: String,
    /// The agent's ACL tokens, shared with the embedded server.
    pub tokens: Arc<Tokens>,
    /// The tokens that are persisted to disk.
    pub token_store: PersistedTokens,
    /// The LAN gossip pool.
    pub lan: Pool,
    /// The WAN gossip pool, on a server.
    pub wan: Option<Pool>,
    /// The target of RPCs.
    pub delegate: Delegate,
    /// The TLS configuration of all listeners.
    pub tls: Arc<Configurator>,
}

/// A cloneable handle to a running agent.
#[derive(Clone)]
pub struct Agent {
    inner: Arc<Inner>,
}

struct Inner {
    config: arc_swap::ArcSwap<RuntimeConfig>,
    load: Load,
    node_id: String,
    tokens: Arc<Tokens>,
    /// The tokens that were set through the API.
    token_store: Mutex<PersistedTokens>,
    /// The ACL cache of a client agent. Servers read their own state instead.
    remote_resolver: RemoteResolver,
    lan: Pool,
    wan: Option<Pool>,
    delegate: Delegate,
    tls: Arc<Configurator>,
    events: Events,
    cache: cache::Cache,
    /// Incremented whenever a server or leader is discovered.
    server_up: watch::Sender<u64>,
    local: Arc<LocalState>,
    running_checks: Mutex<HashMap<String, RunningCheck>>,
    results: Mutex<services::results::Results>,
    /// Staggers the first runs of checks.
    start_scheduler: Arc<StartScheduler>,
    /// Blocking queries on other nodes, shared by alias checks.
    node_watches: Arc<NodeWatches>,
    sink: Arc<dyn CheckSink>,
    check_tls: Arc<CheckTls>,
    persistence: services::persist::Persistence,
    catalog: OnceLock<Arc<dyn Catalog>>,
    /// Serializes registrations, so that a service and its checks change together.
    registration: tokio::sync::Mutex<()>,
    leaving: watch::Sender<LeaveState>,
    watches: Mutex<watches::Watches>,
    proxies: Mutex<mesh::proxies::Proxies>,
    exposed: services::exposed::ExposedChecks,
}

/// A running check.
struct RunningCheck {
    handle: CheckHandle,
    run: RunParams,
}

/// The parameters that a check runs with.
#[derive(Clone, PartialEq)]
struct RunParams {
    definition: CheckType,
    token: String,
    source: Source,
}

/// How long a graceful leave waits for an in-flight catalog sync.
const FINAL_SYNC_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether the agent has left the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaveState {
    Member,
    Left,
}

/// Writes check results to the local state.
struct LocalSink(Arc<LocalState>);

impl CheckSink for LocalSink {
    fn update(&self, check_id: &str, status: CheckStatus, output: String) {
        self.0.update_check(check_id, status, &output, Instant::now());
    }
}

impl Agent {
    /// Creates an agent without starting any checks, syncs or listeners.
    pub fn new(parts: AgentParts) -> Agent {
        let AgentParts { config, load, node_id, tokens, token_store, lan, wan, delegate, tls } = parts;
        let local = Arc::new(LocalState::new(local_settings(&config, &tokens.get(), &node_id)));
        let remote_resolver = RemoteResolver::new(config.acl_settings(Arc::clone(&tokens)), CacheSizes::CLIENT);
        let data_dir = config.data_dir.clone().filter(|_| !config.dev_mode);
        let check_tls = Arc::new(CheckTls::agent(tls.clone()));
        let cache = cache::Cache::new(config.cache_entry_fetch_rate, config.cache_entry_fetch_max_burst);
        Agent {
            inner: Arc::new(Inner {
                config: arc_swap::ArcSwap::from_pointee(config),
                load,
                node_id,
                token_store: Mutex::new(token_store),
                tokens,
                remote_resolver,
                lan,
                wan,
                delegate,
                tls,
                events: Events::default(),
                cache,
                server_up: watch::Sender::new(0),
                sink: Arc::new(LocalSink(local.clone())),
                check_tls,
                local,
                running_checks: Mutex::default(),
                results: Mutex::default(),
                start_scheduler: Arc::default(),
                node_watches: Arc::default(),
                persistence: services::persist::Persistence::new(data_dir),
                catalog: OnceLock::new(),
                registration: tokio::sync::Mutex::new(()),
                leaving: watch::Sender::new(LeaveState::Member),
                watches: Mutex::default(),
                proxies: Mutex::default(),
                exposed: services::exposed::ExposedChecks::default(),
            }),
        }
    }

    /// Returns the current configuration.
    pub fn config(&self) -> Arc<RuntimeConfig> {
        self.inner.config.load_full()
    }

    /// Returns the node ID, a UUID.
    pub fn node_id(&self) -> &str {
        &self.inner.node_id
    }

    /// Returns the TLS configuration of all listeners.
    pub fn tls(&self) -> &Configurator {
        &self.inner.tls
    }

    /// Streams log lines of at least `level` until the receiver is dropped (`spec/http-api.md`
    /// 3.2.9).
    pub fn monitor(&self, level: tracing::Level, json: bool) -> tribune_telemetry::logging::Monitor {
        tribune_telemetry::logging::monitor(level, json)
    }

    /// Returns the LAN gossip pool.
    pub fn lan(&self) -> &Pool {
        &self.inner.lan
    }

    /// Returns the WAN gossip pool, or `None` on a client agent.
    pub fn wan(&self) -> Option<&Pool> {
        self.inner.wan.as_ref()
    }

    /// Returns the buffer of recent user events.
    pub fn events(&self) -> &Events {
        &self.inner.events
    }

    /// Returns the services and checks registered with this agent.
    pub fn local(&self) -> &LocalState {
        &self.inner.local
    }

    /// Returns the settings and shared resources for running checks.
    fn check_env(&self) -> CheckEnv {
        let config = self.config();
        let alias =
            services::catalog::LocalAlias { agent: Arc::downgrade(&self.inner), local: self.inner.local.clone() };
        CheckEnv {
            enable_script_checks: config.enable_script_checks,
            enable_local_script_checks: config.enable_local_script_checks,
            output_max_size: usize::try_from(config.check_output_max_size)
                .unwrap_or(tribune_checks::DEFAULT_OUTPUT_MAX_SIZE),
            tls: self.inner.check_tls.clone(),
            starts: self.inner.start_scheduler.clone(),
            node_watches: self.inner.node_watches.clone(),
            ..CheckEnv::new(Arc::new(alias))
        }
    }

    /// Loads service and check definitions and starts the background tasks, such as anti-entropy,
    /// the reaper and coordinate updates.
    ///
    /// # Errors
    /// Returns an error if a definition in the configuration cannot be registered.
    pub fn start_background_tasks(&self) -> Result<()> {
        let config = self.config();
        let catalog: Arc<dyn Catalog> = Arc::new(services::catalog::ServerCatalog { agent: self.clone() });
        self.load_definitions(&config)?;
        self.follow_leadership();
        self.follow_lan();
        let _ = self.inner.catalog.set(catalog.clone());
        let sync = services::anti_entropy::AntiEntropy {
            local: self.inner.local.clone(),
            catalog,
            server_up: self.inner.server_up.subscribe(),
            members: {
                let agent = self.clone();
                Box::new(move || agent.lan().members().len())
            },
            timings: services::anti_entropy::Timings {
                full: config.ae_interval.to_std(),
                ..services::anti_entropy::Timings::default()
            },
        };
        spawn(sync.run());
        tracing::info!(target: "agent", "started state syncer");
        if self.inner.persistence.is_enabled() {
            spawn(self.clone().persist_results());
        }
        spawn(self.clone().reap_critical_services(config.check_reap_interval.to_std()));
        if config.auto_reload_config {
            spawn(self.clone().reload_on_change());
        }
        spawn(cache::sweep(Arc::downgrade(&self.inner)));
        spawn(security::tls::report_expiry(Arc::downgrade(&self.inner)));
        spawn(services::exposed::watch_config_entries(Arc::downgrade(&self.inner), self.local().subscribe()));
        self.run_proxies(config.run_sidecars);
        if !config.disable_coordinates {
            spawn(self.clone().send_coordinates());
        }
        Ok(())
    }

    /// Notifies background tasks when this server becomes leader. Other leaders are announced
    /// through gossip.
    fn follow_leadership(&self) {
        let Some(server) = self.server() else { return };
        let mut leadership = server.raft().leadership();
        let agent = self.clone();
        spawn(async move {
            while leadership.changed().await.is_ok() {
                if *leadership.borrow_and_update() {
                    agent.notify_server_up();
                }
            }
        });
    }

    /// Leaves the cluster gracefully and then ends the process.
    ///
    /// # Errors
    /// Returns an error if leaving fails, in which case the process keeps running.
    pub fn leave(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.leave_cluster().await?;
            self.inner.leaving.send_replace(LeaveState::Left);
            Ok(())
        })
    }

    async fn leave_cluster(&self) -> Result<()> {
        // The leader deregisters a node that has left, and a later sync would register it again.
        let _ = tokio::time::timeout(FINAL_SYNC_TIMEOUT, self.inner.local.pause_sync()).await;
        let left = match self.delegate() {
            Delegate::Server(server) => server.leave().await,
            Delegate::Client(_) => self.lan().leave().await,
        };
        if left.is_err() {
            self.inner.local.resume_sync();
        }
        left
    }

    /// Stops checks, the server and gossip. All state is on disk when it returns.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            tracing::info!(target: "agent", "Requesting shutdown");
            self.stop_proxies().await;
            self.store_results();
            self.inner.running_checks.lock().clear();
            *self.inner.watches.lock() = watches::Watches::default();
            self.cache().close();
            match self.delegate() {
                Delegate::Server(server) => {
                    tracing::info!(target: "agent.server", "shutting down server");
                    server.shutdown().await;
                }
                Delegate::Client(client) => {
                    tracing::info!(target: "agent.client", "shutting down client");
                    client.connections().close();
                }
            }
            for pool in self.wan().into_iter().chain([self.lan()]) {
                pool.shutdown().await;
            }
            tracing::info!(target: "agent", "shutdown complete");
        })
    }
}

/// Derives the local state's settings from the configuration.
fn local_settings(config: &RuntimeConfig, tokens: &AclTokens, node_id: &str) -> LocalSettings {
    let mut meta: BTreeMap<String, String> = config.node_meta.clone();
    meta.insert("consul-network-segment".into(), String::new());
    meta.insert("consul-version".into(), tribune_types::version::COMPATIBLE.into());
    LocalSettings {
        node: NodeInfo {
            datacenter: config.datacenter.clone(),
            id: node_id.to_owned(),
            name: config.node_name.clone(),
            address: config.advertise_addr.map(|address| address.to_string()).unwrap_or_default(),
            tagged_addresses: Some(config.tagged_addresses.clone()),
            meta: Some(meta),
            locality: config.locality.clone(),
        },
        tokens: SyncTokens {
            agent: tokens.agent.clone(),
            default: tokens.default.clone(),
            config_file: tokens.config_file_service_registration.clone(),
        },
        discard_check_output: config.discard_check_output,
        check_update_interval: config.check_update_interval.to_std(),
    }
}

/// Spawns a boxed task, so that tokio's task code is monomorphized only once.
fn spawn(task: impl Future<Output = ()> + Send + 'static) -> tokio::task::JoinHandle<()> {
    let task: BoxFuture<'static, ()> = Box::pin(task);
    tokio::spawn(task)
}
