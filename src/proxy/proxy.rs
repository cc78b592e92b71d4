//! The proxy's main task: watches the configuration, starts and drains listeners, and owns the
//! state that they share.

use crate::cluster::Cluster;
use crate::connection_limit::Throttle;
use crate::credentials::Credentials;
use crate::external_tls::SharedCredentials;
use crate::http;
use crate::jwt_authn::Providers;
use crate::listener::{Listener, VirtualListeners};
use crate::policy::{self, Clusters, Phase, Policy};
use crate::rng::Rng;
use arc_swap::ArcSwap;
use hyper_util::rt::TokioExecutor;
use hyper_util::server::conn::auto::Builder;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{interval, timeout};
use tracing::Instrument;
use tribune_mesh::entries::mesh::MeshTls;
use tribune_mesh::proxy_state::{self as model, Accept, Bind, Identity, Protocol, ProxyState};

/// Interval for closing idle connections and reloading certificate files.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// Time that the connections of a removed listener get to finish.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

/// State shared by all connections of a proxy.
pub struct Shared {
    /// Name of the proxy in logs and metrics.
    pub name: Arc<str>,
    /// Current mTLS credentials.
    pub credentials: SharedCredentials,
    /// HTTP server configuration.
    pub http: Builder<TokioExecutor>,
    /// Random number generator.
    pub rng: Rng,
    /// Trusted JWT providers.
    pub providers: Providers,
    /// Rate limit for logging denials.
    pub denial_throttle: Throttle,
    /// Listeners that have no socket of their own.
    pub virtual_listeners: ArcSwap<VirtualListeners>,
}

/// The state that a proxy has reached.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// Configuration in effect.
    pub applied: Arc<ProxyState>,
    /// Bound addresses by listener name. A Unix socket has no address.
    pub listening: BTreeMap<String, Option<SocketAddr>>,
}

/// A proxy that runs until it is stopped or dropped.
pub struct Proxy {
    stop: watch::Sender<Phase>,
    status: watch::Receiver<Status>,
    task: JoinHandle<()>,
}

impl Proxy {
    /// Starts a proxy that watches `state`. `name` appears in logs and metrics, and `seed` seeds
    /// the load balancers.
    pub fn start(name: &str, state: watch::Receiver<Arc<ProxyState>>, seed: u64) -> Proxy {
        let (stop, phase) = watch::channel(Phase::Open);
        let (status_tx, status) = watch::channel(Status::default());
        let shared = Arc::new(Shared {
            name: name.into(),
            credentials: SharedCredentials::default(),
            http: http::server(),
            rng: Rng::new(seed),
            providers: Providers::default(),
            denial_throttle: Throttle::default(),
            virtual_listeners: ArcSwap::default(),
        });
        let worker = Worker {
            shared,
            identity: None,
            clusters: Clusters::new(),
            listeners: HashMap::new(),
            draining: Vec::new(),
            status_tx,
        };
        let span = tracing::error_span!(target: "proxy", "proxy", proxy = name);
        Proxy { stop, status, task: tokio::spawn(worker.run(state, phase).instrument(span)) }
    }

    /// Returns a receiver for status updates.
    pub fn status(&self) -> watch::Receiver<Status> {
        self.status.clone()
    }

    /// Stops accepting connections, lets open ones drain for up to `grace`, and then closes them.
    pub async fn stop(self, grace: Duration) {
        self.stop.send_replace(Phase::Draining);
        let mut task = self.task;
        if timeout(grace, &mut task).await.is_err() {
            self.stop.send_replace(Phase::Closed);
            let _ = task.await;
        }
    }
}

/// Builds the transparent proxy's outbound listener.
fn outbound(config: &model::Outbound) -> Arc<model::Listener> {
    Arc::new(model::Listener {
        name: "outbound".into(),
        bind: Bind::Tcp(config.bind),
        identity: None,
        accept: Accept::Plain,
        protocol: Protocol::Tcp,
        routes: Vec::new(),
        max_connections: 0,
        handshake_timeout: Duration::ZERO,
    })
}

/// The task that applies configuration changes.
struct Worker {
    shared: Arc<Shared>,
    identity: Option<Arc<Identity>>,
    clusters: Clusters,
    listeners: HashMap<Bind, Listener>,
    /// Removed listeners, each with its drain deadline.
    draining: Vec<(Instant, Listener)>,
    status_tx: watch::Sender<Status>,
}

impl Worker {
    async fn run(mut self, mut state: watch::Receiver<Arc<ProxyState>>, mut phase: watch::Receiver<Phase>) {
        let (alive, mut alive_rx) = mpsc::channel::<()>(1);
        let (bound_tx, mut bound_rx) = mpsc::channel::<()>(1);
        let mut sweep = interval(SWEEP_INTERVAL);
        state.mark_changed();
        let (mut has_sender, mut applied) = (true, Arc::default());
        loop {
            tokio::select! {
                change = state.changed(), if has_sender => {
                    // If the sender is gone, the last configuration stays in effect.
                    has_sender = change.is_ok();
                    applied = state.borrow_and_update().clone();
                    self.apply(&applied, &alive, &bound_tx);
                }
                _ = bound_rx.recv() => {}
                _ = sweep.tick() => {
                    self.clusters.values().for_each(|cluster| cluster.sweep());
                    self.listeners.values().for_each(Listener::refresh);
                    self.draining.retain(|(until, _)| Instant::now() < *until);
                }
                _ = phase.wait_for(|phase| *phase != Phase::Open) => break,
            }
            self.publish(&applied);
        }
        drop(alive);
        self.listeners.values().for_each(|listener| listener.advance_to(Phase::Draining));
        tokio::select! {
            // Nothing is ever sent: `recv` returns when the last connection drops its sender.
            _ = alive_rx.recv() => {}
            _ = phase.wait_for(|phase| *phase == Phase::Closed) => {}
        }
    }

    /// Applies a configuration. Clusters are updated before the listeners that route to them, so no
    /// request sees a missing cluster.
    fn apply(&mut self, state: &ProxyState, alive: &mpsc::Sender<()>, bound_tx: &mpsc::Sender<()>) {
        self.update_credentials(state.identity.as_ref(), policy::tls(state));
        let seed = || self.shared.rng.random(u64::MAX);
        let cluster = |(name, config): (&String, _)| {
            let cluster = match self.clusters.get(name) {
                Some(cluster) => {
                    cluster.update(config);
                    cluster.clone()
                }
                None => Arc::new(Cluster::new(&self.shared.name, name, config, seed())),
            };
            (name.clone(), cluster)
        };
        self.clusters = state.clusters.iter().map(cluster).collect();
        let outbound = state.outbound.as_ref().map(outbound);
        for config in state.listeners.iter().chain(&outbound) {
            let compile_policy =
                |before: Option<&Policy>| Policy::new(config, before, &self.clusters, &self.shared, state);
            match self.listeners.get(&config.bind) {
                Some(listener) if listener.policy().is_current(config, &self.clusters, state) => {}
                Some(listener) => listener.set_policy(compile_policy(Some(&listener.policy()))),
                None => {
                    let is_outbound = outbound.as_ref().is_some_and(|outbound| Arc::ptr_eq(outbound, config));
                    let listener =
                        Listener::start(self.shared.clone(), compile_policy(None), alive.clone(), is_outbound);
                    let (mut bound, changed) = (listener.bound.clone(), bound_tx.clone());
                    tokio::spawn(async move {
                        if bound.changed().await.is_ok() {
                            let _ = changed.try_send(());
                        }
                    });
                    self.listeners.insert(config.bind.clone(), listener);
                }
            }
        }
        let configured: HashSet<&Bind> = state.listeners.iter().chain(&outbound).map(|config| &config.bind).collect();
        let removed = self.listeners.extract_if(|bind, _| !configured.contains(bind));
        let until = Instant::now() + DRAIN_TIMEOUT;
        self.draining.extend(removed.map(|(_, listener)| (until, listener)));
        self.draining.iter().for_each(|(_, listener)| listener.advance_to(Phase::Draining));
        let passthrough = state.outbound.is_some_and(|outbound| outbound.passthrough);
        self.shared.virtual_listeners.store(Arc::new(VirtualListeners::new(passthrough, self.listeners.values())));
    }

    /// Installs a new certificate. If it is invalid, the previous one stays in use.
    fn update_credentials(&mut self, identity: Option<&Arc<Identity>>, tls: MeshTls) {
        if self.identity.as_ref() == identity
            && self.shared.credentials.load().as_ref().is_none_or(|current| current.tls == tls)
        {
            return;
        }
        let Some(new_identity) = identity else { return };
        match Credentials::new(new_identity, tls) {
            Ok(credentials) => {
                self.shared.credentials.store(Some(Arc::new(credentials)));
                self.identity = identity.cloned();
            }
            Err(error) => {
                tracing::error!(target: "proxy", %error, "ignoring invalid certificate");
            }
        }
    }

    fn publish(&self, applied: &Arc<ProxyState>) {
        let open = |listener: &Listener| {
            let bound = (*listener.bound.borrow())?;
            Some((listener.policy().config.name.clone(), bound))
        };
        let (applied, listening) = (applied.clone(), self.listeners.values().filter_map(open).collect());
        self.status_tx.send_if_modified(|status| {
            let is_modified = status.listening != listening || !Arc::ptr_eq(&status.applied, &applied);
            *status = Status { applied, listening };
            is_modified
        });
    }
}
