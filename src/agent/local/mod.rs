//! The agent's local state: the services and checks that anti-entropy syncs to the catalog
//! (`spec/semantics.md` 15).
//!
//! This module holds the state and tracks what is out of sync. `sync` compares and pushes, and
//! `crate::services::anti_entropy` schedules it.

mod sync;
#[cfg(test)]
mod tests;

pub use sync::{Catalog, SyncError};

use parking_lot::RwLock;
use rand::RngExt;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};
use tribune_types::name::is_same;
use tribune_types::same::{same_check, same_service};
use tribune_types::secret::hidden;
use tribune_types::{CheckStatus, Error, HealthCheck, Locality, NodeService, Result, StringMap};

/// The node's own catalog fields.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeInfo {
    /// Datacenter.
    pub datacenter: String,
    /// Node id.
    pub id: String,
    /// Node name.
    pub name: String,
    /// Advertised address.
    pub address: String,
    /// Addresses by purpose.
    pub tagged_addresses: StringMap,
    /// Node metadata, including the keys that the agent adds.
    pub meta: StringMap,
    /// Region and zone.
    pub locality: Option<Locality>,
}

/// The ACL tokens that anti-entropy uses (`spec/semantics.md` 15.4).
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq)]
pub struct SyncTokens {
    /// `acl.tokens.agent`.
    #[debug("{}", hidden(agent))]
    pub agent: String,
    /// `acl.tokens.default`.
    #[debug("{}", hidden(default))]
    pub default: String,
    /// `acl.tokens.config_file_service_registration`.
    #[debug("{}", hidden(config_file))]
    pub config_file: String,
}

impl SyncTokens {
    /// Returns the agent token, falling back to the default token.
    pub fn agent_token(&self) -> &str {
        if self.agent.is_empty() { &self.default } else { &self.agent }
    }

    /// Returns the token that registers a service or check.
    fn registration_token<'a>(&'a self, item_token: &'a str, from_file: bool) -> &'a str {
        match item_token {
            "" if from_file && !self.config_file.is_empty() => &self.config_file,
            "" => &self.default,
            item_token => item_token,
        }
    }
}

/// Settings of the local state.
#[derive(Clone, Debug, Default)]
pub struct LocalSettings {
    /// The node's catalog fields.
    pub node: NodeInfo,
    /// The tokens to sync with.
    pub tokens: SyncTokens,
    /// Whether to discard check output.
    pub discard_check_output: bool,
    /// How long to defer output-only changes, or zero to sync them immediately.
    pub check_update_interval: Duration,
}

/// A service with its sync flags.
#[derive(Clone, derive_more::Debug)]
struct ServiceState {
    service: Arc<NodeService>,
    #[debug("{}", hidden(token))]
    token: String,
    from_file: bool,
    in_sync: bool,
    deleted: bool,
}

/// A check with its sync flags.
#[derive(Clone, derive_more::Debug)]
struct CheckState {
    check: Arc<HealthCheck>,
    #[debug("{}", hidden(token))]
    token: String,
    from_file: bool,
    in_sync: bool,
    deleted: bool,
    /// True until the first result, which is synced immediately even if the status is unchanged.
    awaiting_result: bool,
    /// When an output-only change is due to be pushed.
    deferred_until: Option<Instant>,
    critical_since: Option<Instant>,
}

#[derive(Default)]
struct Tables {
    services: BTreeMap<String, ServiceState>,
    checks: BTreeMap<String, CheckState>,
    node_in_sync: bool,
}

/// Services and checks of this agent.
pub struct LocalState {
    settings: RwLock<LocalSettings>,
    tables: RwLock<Tables>,
    changes: watch::Sender<u64>,
    /// Set when something is out of sync or a deferred update was scheduled.
    sync_requested: AtomicBool,
    wake: Notify,
    paused: AtomicUsize,
    /// Set while the agent is leaving, to stop all catalog writes.
    sync_stopped: AtomicBool,
    pushing: tokio::sync::Mutex<()>,
}

/// Returns Consul's 404 error for an unknown service ID.
pub fn unknown_service(id: &str) -> Error {
    Error::not_found(format!("Unknown service ID {id:?}. Ensure that the service ID is passed, not the service name."))
}

/// Returns Consul's 404 error for an unknown check ID.
pub fn unknown_check(id: &str) -> Error {
    Error::not_found(format!("Unknown check ID {id:?}. Ensure that the check ID is passed, not the check name."))
}

impl LocalState {
    /// Creates a state with no services or checks.
    pub fn new(settings: LocalSettings) -> LocalState {
        LocalState {
            settings: RwLock::new(settings),
            tables: RwLock::default(),
            changes: watch::Sender::new(0),
            sync_requested: AtomicBool::new(false),
            sync_stopped: AtomicBool::new(false),
            wake: Notify::new(),
            paused: AtomicUsize::new(0),
            pushing: tokio::sync::Mutex::new(()),
        }
    }

    /// Replaces the settings and requests a sync if the node's fields changed.
    pub fn configure(&self, settings: LocalSettings) {
        let node_changed = self.settings.read().node != settings.node;
        *self.settings.write() = settings;
        if node_changed {
            self.tables.write().node_in_sync = false;
            self.request_sync();
        }
    }

    /// Returns all services by ID.
    pub fn services(&self) -> BTreeMap<String, Arc<NodeService>> {
        let tables = self.tables.read();
        tables.live_services().map(|(id, state)| (id.clone(), state.service.clone())).collect()
    }

    /// Returns the service with this ID.
    pub fn service(&self, id: &str) -> Option<Arc<NodeService>> {
        let tables = self.tables.read();
        tables.services.get(id).filter(|state| !state.deleted).map(|state| state.service.clone())
    }

    /// Returns the first service that matches a predicate.
    pub fn find_service(&self, predicate: impl Fn(&NodeService) -> bool) -> Option<Arc<NodeService>> {
        let tables = self.tables.read();
        let found = tables.live_services().find(|(_, state)| predicate(&state.service));
        found.map(|(_, state)| state.service.clone())
    }

    /// Returns the token that a service was registered with.
    pub fn service_token(&self, id: &str) -> Option<String> {
        let tables = self.tables.read();
        tables.services.get(id).filter(|state| !state.deleted).map(|state| state.token.clone())
    }

    /// Returns all checks by ID.
    pub fn checks(&self) -> BTreeMap<String, Arc<HealthCheck>> {
        let tables = self.tables.read();
        tables.live_checks().map(|(id, state)| (id.clone(), state.check.clone())).collect()
    }

    /// Returns the check with this ID.
    pub fn check(&self, id: &str) -> Option<Arc<HealthCheck>> {
        let tables = self.tables.read();
        tables.checks.get(id).filter(|state| !state.deleted).map(|state| state.check.clone())
    }

    /// Returns the token that a check was registered with.
    pub fn check_token(&self, id: &str) -> Option<String> {
        let tables = self.tables.read();
        tables.checks.get(id).filter(|state| !state.deleted).map(|state| state.token.clone())
    }

    /// Returns the checks of a service.
    pub fn checks_of(&self, service_id: &str) -> Vec<Arc<HealthCheck>> {
        self.filter_checks(|check| check.service_id == service_id)
    }

    /// Returns the checks that determine a service's health: its own and the node's.
    pub fn health_of(&self, service_id: &str) -> Vec<Arc<HealthCheck>> {
        self.filter_checks(|check| check.service_id == service_id || check.service_id.is_empty())
    }

    fn filter_checks(&self, predicate: impl Fn(&HealthCheck) -> bool) -> Vec<Arc<HealthCheck>> {
        let tables = self.tables.read();
        tables
            .live_checks()
            .filter(|(_, state)| predicate(&state.check))
            .map(|(_, state)| state.check.clone())
            .collect()
    }

    /// Returns the IDs of services and checks that come from configuration files or from the agent
    /// itself.
    pub fn ids_from_files(&self) -> (Vec<String>, Vec<String>) {
        let tables = self.tables.read();
        let services = tables.live_services().filter(|(_, state)| state.from_file);
        let checks = tables.live_checks().filter(|(_, state)| state.from_file);
        (services.map(|(id, _)| id.clone()).collect(), checks.map(|(id, _)| id.clone()).collect())
    }

    /// Returns the services that configuration files define and that match a predicate.
    pub fn services_from_files(&self, matches: impl Fn(&NodeService) -> bool) -> Vec<NodeService> {
        let tables = self.tables.read();
        let services = tables.live_services().filter(|(_, state)| state.from_file && matches(&state.service));
        services.map(|(_, state)| NodeService::clone(&state.service)).collect()
    }

    /// Returns the number of services and the number of checks.
    pub fn counts(&self) -> (usize, usize) {
        let tables = self.tables.read();
        (tables.live_services().count(), tables.live_checks().count())
    }

    /// Returns the critical service checks and how long each has been critical.
    pub fn critical_for(&self, now: Instant) -> Vec<(Arc<HealthCheck>, Duration)> {
        let tables = self.tables.read();
        let since = |state: &CheckState| Some((state.check.clone(), now.duration_since(state.critical_since?)));
        tables.live_checks().filter(|(_, s)| !s.check.service_id.is_empty()).filter_map(|(_, s)| since(s)).collect()
    }

    /// Returns a receiver that is notified of every change to services or checks.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Adds or replaces a service.
    pub fn add_service(&self, service: NodeService, token: &str, from_file: bool) {
        let mut tables = self.tables.write();
        tables.put_service(service, token, from_file);
        drop(tables);
        self.notify_changed();
    }

    /// Adds or replaces a check.
    ///
    /// # Errors
    /// Returns `Check ID "c" refers to non-existent service ID "s"` if the service is unknown.
    pub fn add_check(&self, mut check: HealthCheck, token: &str, from_file: bool) -> Result<()> {
        let (node, discard) = {
            let settings = self.settings.read();
            (settings.node.name.clone(), settings.discard_check_output)
        };
        check.node = node;
        if discard {
            check.output.clear();
        }
        let mut tables = self.tables.write();
        tables.put_check(check, token, from_file)?;
        drop(tables);
        self.notify_changed();
        Ok(())
    }

    /// Removes a service and its checks.
    ///
    /// # Errors
    /// Returns 404 if the ID is unknown.
    pub fn remove_service(&self, id: &str) -> Result<()> {
        let mut tables = self.tables.write();
        match tables.services.get_mut(id).filter(|state| !state.deleted) {
            Some(state) => (state.deleted, state.in_sync) = (true, false),
            None => return Err(unknown_service(id)),
        }
        for state in tables.checks.values_mut().filter(|state| state.check.service_id == id) {
            (state.deleted, state.in_sync, state.deferred_until) = (true, false, None);
        }
        drop(tables);
        self.notify_changed();
        Ok(())
    }

    /// Removes a check.
    ///
    /// # Errors
    /// Returns 404 if the ID is unknown.
    pub fn remove_check(&self, id: &str) -> Result<()> {
        let mut tables = self.tables.write();
        match tables.checks.get_mut(id).filter(|state| !state.deleted) {
            Some(state) => (state.deleted, state.in_sync, state.deferred_until) = (true, false, None),
            None => return Err(unknown_check(id)),
        }
        drop(tables);
        self.notify_changed();
        Ok(())
    }

    /// Records a check result. The first result and status changes sync immediately, while
    /// output-only changes are deferred (`spec/semantics.md` 15.1).
    pub fn update_check(&self, id: &str, status: CheckStatus, output: &str, now: Instant) {
        let (discard, interval) = {
            let settings = self.settings.read();
            (settings.discard_check_output, settings.check_update_interval)
        };
        let output = if discard { "" } else { output };
        let mut tables = self.tables.write();
        let Some(state) = tables.checks.get_mut(id).filter(|state| !state.deleted) else { return };
        let first = std::mem::take(&mut state.awaiting_result);
        let status_changed = state.check.status != status.as_str();
        if !status_changed && state.check.output == output {
            return;
        }
        let check = Arc::make_mut(&mut state.check);
        check.status = status.as_str().to_owned();
        check.output = output.to_owned();
        if status != CheckStatus::Critical {
            state.critical_since = None;
        } else if state.critical_since.is_none() {
            state.critical_since = Some(now);
        }
        if status_changed || first || interval.is_zero() {
            (state.in_sync, state.deferred_until) = (false, None);
        } else if state.deferred_until.is_none() && state.in_sync {
            let random = interval.mul_f64(rand::rng().random::<f64>());
            state.deferred_until = Some(now + interval / 2 + random);
        }
        drop(tables);
        self.notify_changed();
    }

    /// Marks deferred output changes that are due as out of sync, and returns when the next is due.
    pub fn release_deferred(&self, now: Instant) -> Option<Instant> {
        let mut tables = self.tables.write();
        let mut next = None;
        for state in tables.checks.values_mut() {
            match state.deferred_until {
                Some(due) if due <= now => {
                    (state.deferred_until, state.in_sync) = (None, false);
                    self.sync_requested.store(true, SeqCst);
                }
                Some(due) => next = Some(next.map_or(due, |earliest: Instant| earliest.min(due))),
                None => {}
            }
        }
        next
    }

    /// Pauses syncing until the guard is dropped. Guards can be nested.
    pub fn pause(self: &Arc<Self>) -> PauseGuard {
        self.paused.fetch_add(1, SeqCst);
        PauseGuard(self.clone())
    }

    /// Returns whether syncing is paused.
    pub fn is_paused(&self) -> bool {
        self.paused.load(SeqCst) > 0
    }

    /// Stops all catalog writes and waits for an in-flight sync to finish.
    pub async fn pause_sync(&self) {
        self.sync_stopped.store(true, SeqCst);
        drop(self.pushing.lock().await);
    }

    /// Undoes [`LocalState::pause_sync`].
    pub fn resume_sync(&self) {
        self.sync_stopped.store(false, SeqCst);
        self.request_sync();
    }

    /// Waits until something may need syncing or a deferred update is scheduled.
    pub async fn wait_for_sync_request(&self) {
        while !self.sync_requested.swap(false, SeqCst) {
            self.wake.notified().await;
        }
    }

    /// Returns whether anything is out of sync.
    pub fn is_dirty(&self) -> bool {
        let tables = self.tables.read();
        !tables.node_in_sync
            || tables.services.values().any(|state| !state.in_sync)
            || tables.checks.values().any(|state| !state.in_sync)
    }

    fn request_sync(&self) {
        self.sync_requested.store(true, SeqCst);
        self.wake.notify_one();
    }

    fn notify_changed(&self) {
        self.changes.send_modify(|count| *count += 1);
        self.request_sync();
    }
}

/// Guard that prevents syncs from starting.
pub struct PauseGuard(Arc<LocalState>);

impl Drop for PauseGuard {
    fn drop(&mut self) {
        if self.0.paused.fetch_sub(1, SeqCst) == 1 {
            self.0.request_sync();
        }
    }
}

impl Tables {
    fn live_services(&self) -> impl Iterator<Item = (&String, &ServiceState)> {
        self.services.iter().filter(|(_, state)| !state.deleted)
    }

    fn live_checks(&self) -> impl Iterator<Item = (&String, &CheckState)> {
        self.checks.iter().filter(|(_, state)| !state.deleted)
    }

    fn put_service(&mut self, service: NodeService, token: &str, from_file: bool) {
        let old = self.services.get(&service.id);
        let in_sync = old.is_some_and(|old| {
            old.in_sync && !old.deleted && old.token == token && same_service(&old.service, &service)
        });
        let id = service.id.clone();
        // An ID that differs only in case replaces the catalog row, so it must not be deregistered.
        self.services.retain(|other, _| *other == id || !is_same(other, &id));
        // Checks carry a copy of their service's name and tags.
        let tags = service.tags.clone().unwrap_or_default();
        for state in self.checks.values_mut().filter(|state| state.check.service_id == id) {
            if state.check.service_name != service.service || state.check.service_tags != tags {
                let check = Arc::make_mut(&mut state.check);
                check.service_name.clone_from(&service.service);
                check.service_tags.clone_from(&tags);
                state.in_sync = false;
            }
        }
        let service = Arc::new(service);
        self.services.insert(id, ServiceState { service, token: token.to_owned(), from_file, in_sync, deleted: false });
    }

    fn put_check(&mut self, mut check: HealthCheck, token: &str, from_file: bool) -> Result<()> {
        if !check.service_id.is_empty() {
            let service = self.services.get(&check.service_id).filter(|state| !state.deleted);
            let service = service.ok_or_else(|| {
                let (check, service) = (&check.check_id, &check.service_id);
                Error::new(format!("Check ID {check:?} refers to non-existent service ID {service:?}"))
            })?;
            check.service_name = service.service.service.clone();
            check.service_tags = service.service.tags.clone().unwrap_or_default();
        }
        let old = self.checks.get(&check.check_id).filter(|old| !old.deleted);
        let in_sync = old.is_some_and(|old| old.in_sync && old.token == token && same_check(&old.check, &check));
        let critical = check.status == CheckStatus::Critical.as_str();
        let since = old.and_then(|old| old.critical_since).unwrap_or_else(Instant::now);
        let state = CheckState {
            token: token.to_owned(),
            from_file,
            in_sync,
            deleted: false,
            awaiting_result: old.is_none_or(|old| old.awaiting_result) || check.output.is_empty(),
            deferred_until: old.filter(|_| in_sync).and_then(|old| old.deferred_until),
            critical_since: critical.then_some(since),
            check: Arc::new(check),
        };
        let id = state.check.check_id.clone();
        self.checks.retain(|other, _| *other == id || !is_same(other, &id));
        self.checks.insert(id, state);
        Ok(())
    }
}

/// Returns a 16-digit hex hash of a service's definition, the `ContentHash` of
/// `/v1/agent/service/:id`.
pub fn content_hash(service: &NodeService) -> String {
    use sha2::{Digest, Sha256};
    let mut service = service.clone();
    (service.create_index, service.modify_index) = (0, 0);
    let text = serde_json::to_vec(&service).expect("a service is always JSON");
    let digest = Sha256::digest(text);
    digest[..8].iter().map(|byte| format!("{byte:02x}")).collect()
}
