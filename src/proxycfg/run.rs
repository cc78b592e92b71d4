//! Runs the built-in proxy with a configuration that is kept up to date.

use crate::data_sources::{DataQuery, DataResult};
use crate::follow::{Follower, Source};
use crate::inbound::PUBLIC;
use crate::restrict::{PathPolicy, Restricted, Violation, restrict};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tracing::Instrument;
use tribune_mesh::proxy_state::ProxyState;
use tribune_proxy::{Proxy, Status};

/// A running built-in proxy. Dropping it closes connections immediately; [`Sidecar::stop`] drains
/// them.
pub struct Sidecar {
    follower: Follower,
    proxy: Proxy,
    state: watch::Receiver<Arc<ProxyState>>,
    violation: watch::Receiver<Option<Violation>>,
}

impl Sidecar {
    /// Starts the proxy with this ID. The `fixed_results` are used as given and never queried.
    pub fn start(source: Arc<dyn Source>, id: &str, fixed_results: Vec<(DataQuery, DataResult)>) -> Sidecar {
        Sidecar::from_follower(Follower::start(source, id, fixed_results), id, None)
    }

    /// Starts a proxy that uses only the sockets and files that `paths` allows.
    pub fn start_confined(source: Arc<dyn Source>, id: &str, paths: watch::Receiver<PathPolicy>) -> Sidecar {
        Sidecar::from_follower(Follower::start(source, id, Vec::new()), id, Some(paths))
    }

    fn from_follower(follower: Follower, id: &str, paths: Option<watch::Receiver<PathPolicy>>) -> Sidecar {
        let (publish, state) = watch::channel(Arc::default());
        let (report, violation) = watch::channel(None);
        let (states, kind, revocation) = (follower.state(), follower.kind(), follower.revocation());
        let span = tracing::error_span!(target: "proxy", "restrictions", proxy = id);
        tokio::spawn(apply_restrictions(states, kind, revocation, paths, publish, report).instrument(span));
        let proxy = Proxy::start(id, state.clone(), rand::random());
        Sidecar { follower, proxy, state, violation }
    }

    /// Returns the reason why the proxy rejects all traffic, while it does.
    pub fn violation(&self) -> watch::Receiver<Option<Violation>> {
        self.violation.clone()
    }

    /// Returns a receiver for the proxy's status.
    pub fn status(&self) -> watch::Receiver<Status> {
        self.proxy.status()
    }

    /// Waits until the public listener is bound. Returns `false` if the proxy stops first.
    pub fn wait_listening(&self) -> impl Future<Output = bool> + Send + use<> {
        let mut status = self.status();
        async move { status.wait_for(|status| status.listening.contains_key(PUBLIC)).await.is_ok() }
    }

    /// Waits until the proxy stops unexpectedly.
    pub async fn ended(&self) {
        let (mut status, mut state) = (self.status(), self.state.clone());
        tokio::select! {
            _ = status.wait_for(|_| false) => {}
            _ = state.wait_for(|_| false) => {}
        }
    }

    /// Stops accepting connections and drains open ones for up to `grace`.
    pub async fn stop(self, grace: Duration) {
        drop(self.follower);
        self.proxy.stop(grace).await;
    }
}

/// Restricts each state and passes it to the proxy, until the follower is dropped.
async fn apply_restrictions(
    mut states: watch::Receiver<Arc<ProxyState>>,
    kind: watch::Receiver<String>,
    mut revocation: watch::Receiver<Option<String>>,
    mut paths: Option<watch::Receiver<PathPolicy>>,
    publish: watch::Sender<Arc<ProxyState>>,
    report: watch::Sender<Option<Violation>>,
) {
    let mut logged = BTreeSet::new();
    loop {
        let policy_changed = async {
            if let Some(paths) = &mut paths
                && paths.changed().await.is_ok()
            {
                return;
            }
            std::future::pending().await
        };
        tokio::select! {
            changed = states.changed() => if changed.is_err() { return },
            changed = revocation.changed() => if changed.is_err() { return },
            () = policy_changed => {}
        }
        // Read this before the state, so that the old intentions are not used again after a
        // revocation.
        let revoked = revocation.borrow_and_update().clone().map(Violation::Revoked);
        let (full, kind) = (states.borrow_and_update().clone(), kind.borrow().clone());
        let policy = paths.as_mut().map(|paths| paths.borrow_and_update().clone());
        let Restricted { state, fatal, skipped } = match revoked {
            Some(_) => Restricted { state: ProxyState::default(), fatal: revoked, skipped: BTreeSet::new() },
            None => restrict(&full, &kind, policy.as_ref()),
        };
        for error in skipped.difference(&logged) {
            tracing::error!(target: "proxy", %error, "skipping a socket or file");
        }
        logged = skipped;
        publish.send_replace(Arc::new(state));
        if *report.borrow() != fatal {
            match &fatal {
                Some(error) => tracing::error!(target: "proxy", %error, "rejecting all traffic"),
                None => tracing::info!(target: "proxy", "accepting traffic again"),
            }
            report.send_replace(fatal);
        }
    }
}
