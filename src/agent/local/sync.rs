//! The anti-entropy sync: compares the local state with the catalog and pushes the differences
//! (`spec/semantics.md` 15.3 and 15.4).

use super::{LocalState, NodeInfo};
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use tribune_codec::msgpack;
use tribune_messages::requests::{IndexedHealthChecks, IndexedNodeServiceList, NodeRequest};
use tribune_telemetry::metrics;
use tribune_types::same::{same_check, same_check_but_output, same_map, same_service};
use tribune_types::{
    DeregisterRequest, Error, ErrorKind, GoDuration, HealthCheck, Node, NodeService, QueryOptions, RegisterRequest,
    Result,
};

/// The catalog RPCs that anti-entropy uses.
pub trait Catalog: Send + Sync {
    /// `Catalog.Register`
    fn register(&self, request: RegisterRequest) -> BoxFuture<'_, Result<()>>;
    /// `Catalog.Deregister`
    fn deregister(&self, request: DeregisterRequest) -> BoxFuture<'_, Result<()>>;
    /// `Catalog.NodeServiceList`
    fn node_services(&self, request: NodeRequest) -> BoxFuture<'_, Result<IndexedNodeServiceList>>;
    /// `Health.NodeChecks`
    fn node_checks(&self, request: NodeRequest) -> BoxFuture<'_, Result<IndexedHealthChecks>>;
}

/// The errors of the items that failed to sync. All other items were synced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SyncError(pub Vec<Error>);

impl fmt::Display for SyncError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.as_slice() {
            [one] => one.fmt(f),
            many => {
                write!(f, "{} errors occurred:", many.len())?;
                many.iter().try_for_each(|error| write!(f, "\n\t* {error}"))
            }
        }
    }
}

/// Maximum staleness of the catalog reads in a full sync.
const MAX_STALE: GoDuration = GoDuration::secs(2);

/// Maximum encoded size of the checks sent with their service. The rest are sent individually.
const MAX_BATCHED_CHECK_BYTES: usize = 512 << 10;

/// The leader manages this service and this check, so agents never deregister them.
const SERVER_SERVICE: &str = "consul";
const LEADER_CHECK: &str = "serfHealth";

/// Servers assign tagged addresses with this prefix, and agents copy them.
const SERVER_ADDRESS_PREFIX: &str = "consul-";

/// Servers can also remove these addresses, because a service that leaves the mesh loses its
/// virtual IP.
const VIRTUAL_IP_PREFIX: &str = "consul-virtual";

/// How to handle an error from syncing one item.
enum SyncFailure {
    /// Denied by ACLs. Not retried until the next full sync.
    Blocked,
    /// The row no longer exists.
    Unknown,
    /// Any other error. Retried.
    Failed,
}

fn classify_error(error: &Error) -> SyncFailure {
    match error.kind {
        Some(kind) if kind.is_denial() => SyncFailure::Blocked,
        Some(ErrorKind::NotFound) => SyncFailure::Unknown,
        _ => SyncFailure::Failed,
    }
}

impl LocalState {
    /// Reads the node's catalog rows and marks everything that differs as out of sync.
    ///
    /// # Errors
    /// Returns an error if a catalog read fails.
    pub async fn compare(&self, catalog: &dyn Catalog) -> Result<()> {
        let _not_while_pushing = self.pushing.lock().await;
        let request = {
            let settings = self.settings.read();
            NodeRequest {
                datacenter: settings.node.datacenter.clone(),
                node: settings.node.name.clone(),
                query: QueryOptions {
                    token: settings.tokens.agent_token().to_owned(),
                    allow_stale: true,
                    max_stale_duration: MAX_STALE,
                    ..QueryOptions::default()
                },
                ..NodeRequest::default()
            }
        };
        let services = catalog.node_services(request.clone()).await?.node_services;
        let checks = catalog.node_checks(request).await?.health_checks;
        self.compare_node(services.node.as_deref());
        self.compare_services(services.services.unwrap_or_default());
        self.compare_checks(checks);
        Ok(())
    }

    fn compare_node(&self, remote: Option<&Node>) {
        let in_sync = {
            // The name and datacenter match, because the query selected by them.
            let NodeInfo { datacenter: _, name: _, id, address, tagged_addresses, meta, locality } =
                &self.settings.read().node;
            remote.is_some_and(|node| {
                node.id == *id
                    && node.address == *address
                    && same_map(&node.tagged_addresses, tagged_addresses)
                    && same_map(&node.meta, meta)
                    && node.locality == *locality
            })
        };
        self.tables.write().node_in_sync = in_sync;
    }

    fn compare_services(&self, remote: Vec<Arc<NodeService>>) {
        let remote: BTreeMap<&str, &Arc<NodeService>> = remote.iter().map(|row| (row.id.as_str(), row)).collect();
        let mut tables = self.tables.write();
        tables.services.retain(|id, state| !state.deleted || remote.contains_key(id.as_str()));
        let mut adopted = false;
        for (id, state) in &mut tables.services {
            let Some(row) = remote.get(id.as_str()) else {
                state.in_sync = false;
                continue;
            };
            if state.deleted {
                state.in_sync = false;
                continue;
            }
            if let Some(service) = adopt_catalog_fields(&state.service, row) {
                state.service = Arc::new(service);
                adopted = true;
            }
            state.in_sync = same_service(&state.service, row);
        }
        for (id, row) in remote.iter().filter(|(id, _)| **id != SERVER_SERVICE) {
            tables.services.entry((*id).to_owned()).or_insert_with(|| super::ServiceState {
                service: (*row).clone(),
                token: String::new(),
                from_file: false,
                in_sync: false,
                deleted: true,
            });
        }
        drop(tables);
        if adopted {
            self.changes.send_modify(|count| *count += 1);
        }
    }

    fn compare_checks(&self, remote: Vec<Arc<HealthCheck>>) {
        let remote: BTreeMap<&str, &Arc<HealthCheck>> = remote.iter().map(|row| (row.check_id.as_str(), row)).collect();
        let mut tables = self.tables.write();
        tables.checks.retain(|id, state| !state.deleted || remote.contains_key(id.as_str()));
        for (id, state) in &mut tables.checks {
            state.in_sync = match remote.get(id.as_str()) {
                Some(row) if !state.deleted && state.deferred_until.is_some() => {
                    same_check_but_output(&state.check, row)
                }
                Some(row) if !state.deleted => same_check(&state.check, row),
                _ => false,
            };
        }
        for (id, row) in &remote {
            if *id == LEADER_CHECK && !tables.checks.contains_key(*id) {
                tracing::debug!(target: "agent", check = LEADER_CHECK, "Skipping remote check since it is managed automatically");
                continue;
            }
            tables.checks.entry((*id).to_owned()).or_insert_with(|| super::CheckState {
                check: (*row).clone(),
                token: String::new(),
                from_file: false,
                in_sync: false,
                deleted: true,
                awaiting_result: false,
                deferred_until: None,
                critical_since: None,
            });
        }
    }

    /// Pushes everything that is out of sync: the node, then services with their checks, then
    /// remaining checks. A failed item stays out of sync and does not stop the others.
    ///
    /// # Errors
    /// Returns the errors of all items that failed.
    pub async fn push(&self, catalog: &dyn Catalog) -> Result<(), SyncError> {
        let _one_at_a_time = self.pushing.lock().await;
        if self.sync_stopped.load(SeqCst) {
            return Ok(());
        }
        let mut errors = Vec::new();
        if self.tables.read().node_in_sync {
            tracing::debug!(target: "agent", "Node info in sync");
        } else {
            errors.extend(self.push_node(catalog).await.err());
        }
        let not_stopped = |_: &String| !self.sync_stopped.load(SeqCst);
        for id in self
            .dirty_ids(|tables| tables.services.iter().map(|(id, s)| (id, s.in_sync)).collect(), "Service")
            .into_iter()
            .take_while(not_stopped)
        {
            let deleted = self.tables.read().services.get(&id).map(|state| state.deleted);
            let pushed = match deleted {
                Some(true) => self.delete_service(catalog, &id).await,
                Some(false) => self.push_service(catalog, &id).await,
                None => Ok(()),
            };
            errors.extend(pushed.err());
        }
        for id in self
            .dirty_ids(|tables| tables.checks.iter().map(|(id, s)| (id, s.in_sync)).collect(), "Check")
            .into_iter()
            .take_while(not_stopped)
        {
            let deleted = self.tables.read().checks.get(&id).filter(|state| !state.in_sync).map(|state| state.deleted);
            let pushed = match deleted {
                Some(true) => self.delete_check(catalog, &id).await,
                Some(false) => self.push_check(catalog, &id).await,
                None => Ok(()),
            };
            errors.extend(pushed.err());
        }
        if errors.is_empty() { Ok(()) } else { Err(SyncError(errors)) }
    }

    /// Returns the IDs that are out of sync and logs the others at DEBUG.
    fn dirty_ids(&self, rows: impl Fn(&super::Tables) -> Vec<(&String, bool)>, kind: &str) -> Vec<String> {
        let tables = self.tables.read();
        let mut dirty = Vec::new();
        for (id, in_sync) in rows(&tables) {
            match (in_sync, kind) {
                (false, _) => dirty.push(id.clone()),
                (true, "Service") => tracing::debug!(target: "agent", service = %id, "Service in sync"),
                (true, _) => tracing::debug!(target: "agent", check = %id, "Check in sync"),
            }
        }
        dirty
    }

    /// Builds a register request for the node alone.
    fn node_request(&self) -> RegisterRequest {
        let settings = self.settings.read();
        let node = &settings.node;
        RegisterRequest {
            datacenter: node.datacenter.clone(),
            id: node.id.clone(),
            node: node.name.clone(),
            address: node.address.clone(),
            tagged_addresses: node.tagged_addresses.clone(),
            node_meta: node.meta.clone(),
            locality: node.locality.clone(),
            token: settings.tokens.agent_token().to_owned(),
            ..RegisterRequest::default()
        }
    }

    async fn push_node(&self, catalog: &dyn Catalog) -> Result<()> {
        match catalog.register(self.node_request()).await {
            Ok(()) => {
                self.tables.write().node_in_sync = true;
                tracing::info!(target: "agent", "Synced node info");
                Ok(())
            }
            Err(error) if matches!(classify_error(&error), SyncFailure::Blocked) => {
                self.tables.write().node_in_sync = true;
                tracing::warn!(target: "agent", "Node info update blocked by ACLs");
                metrics::counter("acl.blocked.node.registration", 1);
                Ok(())
            }
            Err(error) => {
                tracing::warn!(target: "agent", error = %error, "Syncing node info failed.");
                Err(error)
            }
        }
    }

    async fn push_service(&self, catalog: &dyn Catalog, id: &str) -> Result<()> {
        let mut request = self.node_request();
        let checks: Vec<Arc<HealthCheck>>;
        let service = {
            let tables = self.tables.read();
            let Some(state) = tables.services.get(id) else { return Ok(()) };
            let tokens = self.settings.read().tokens.clone();
            let token = tokens.registration_token(&state.token, state.from_file);
            checks = tables
                .live_checks()
                .filter(|(_, check)| check.check.service_id == id && !check.in_sync)
                .filter(|(_, check)| tokens.registration_token(&check.token, check.from_file) == token)
                .map(|(_, check)| check.check.clone())
                .scan(0, |bytes, check| {
                    *bytes += msgpack::to_vec(&*check).map_or(0, |encoded| encoded.len());
                    (*bytes <= MAX_BATCHED_CHECK_BYTES).then_some(check)
                })
                .collect();
            request.token = token.to_owned();
            request.skip_node_update = tables.node_in_sync;
            state.service.clone()
        };
        request.service = Some(service.clone());
        match checks.as_slice() {
            [] => {}
            [one] => request.check = Some(one.clone()),
            many => request.checks = Some(many.to_vec()),
        }
        let result = catalog.register(request).await;
        let blocked =
            result.as_ref().err().map(classify_error).is_some_and(|failure| matches!(failure, SyncFailure::Blocked));
        if blocked {
            self.push_statuses(catalog, &checks).await?;
        }
        if result.is_ok() || blocked {
            self.mark_service_synced(id, &service, &checks, result.is_ok());
        }
        match result {
            Ok(()) => {
                tracing::info!(target: "agent", service = %id, "Synced service");
                Ok(())
            }
            Err(_) if blocked => {
                tracing::warn!(target: "agent", service = %id, "Service registration blocked by ACLs");
                metrics::counter("acl.blocked.service.registration", 1);
                Ok(())
            }
            Err(error) => {
                tracing::warn!(target: "agent", service = %id, error = %error, "Syncing service failed.");
                Err(error)
            }
        }
    }

    /// Marks what was pushed as in sync, unless it has changed meanwhile.
    fn mark_service_synced(
        &self,
        id: &str,
        service: &Arc<NodeService>,
        checks: &[Arc<HealthCheck>],
        node_synced: bool,
    ) {
        let mut tables = self.tables.write();
        tables.node_in_sync |= node_synced;
        if let Some(state) = tables.services.get_mut(id).filter(|state| Arc::ptr_eq(&state.service, service)) {
            state.in_sync = !state.deleted;
        }
        checks.iter().for_each(|check| mark_check_synced(&mut tables, check));
    }

    async fn push_check(&self, catalog: &dyn Catalog, id: &str) -> Result<()> {
        let mut request = self.node_request();
        let check = {
            let tables = self.tables.read();
            let Some(state) = tables.checks.get(id) else { return Ok(()) };
            request.token = self.settings.read().tokens.registration_token(&state.token, state.from_file).to_owned();
            request.skip_node_update = tables.node_in_sync;
            let service = tables.services.get(&state.check.service_id).filter(|service| !service.deleted);
            request.service = service.map(|service| service.service.clone());
            state.check.clone()
        };
        request.check = Some(check.clone());
        match catalog.register(request).await {
            Ok(()) => {
                let mut tables = self.tables.write();
                tables.node_in_sync = true;
                mark_check_synced(&mut tables, &check);
                drop(tables);
                tracing::info!(target: "agent", check = %id, "Synced check");
                Ok(())
            }
            Err(error) if matches!(classify_error(&error), SyncFailure::Blocked) => {
                self.push_statuses(catalog, std::slice::from_ref(&check)).await?;
                mark_check_synced(&mut self.tables.write(), &check);
                tracing::warn!(target: "agent", check = %id, "Check registration blocked by ACLs");
                metrics::counter("acl.blocked.check.registration", 1);
                Ok(())
            }
            Err(error) => {
                tracing::warn!(target: "agent", check = %id, error = %error, "Syncing check failed.");
                Err(error)
            }
        }
    }

    /// Updates the status and output of checks with the agent token, after their own token was
    /// denied.
    ///
    /// Each request is built from the check that the catalog already has and carries no service, so
    /// the agent token never registers or redefines anything, whatever its permissions are.
    async fn push_statuses(&self, catalog: &dyn Catalog, checks: &[Arc<HealthCheck>]) -> Result<()> {
        if checks.is_empty() {
            return Ok(());
        }
        let base = RegisterRequest { skip_node_update: true, ..self.node_request() };
        let query = NodeRequest {
            datacenter: base.datacenter.clone(),
            node: base.node.clone(),
            query: QueryOptions { token: base.token.clone(), ..QueryOptions::default() },
            ..NodeRequest::default()
        };
        let stored = match catalog.node_checks(query).await {
            Err(error) if error.is_denial() => return Ok(()),
            response => response?.health_checks,
        };
        for check in checks {
            let Some(row) = stored.iter().find(|row| is_same_subject(row, check)) else { continue };
            if row.status == check.status && row.output == check.output {
                continue;
            }
            let update = HealthCheck { status: check.status.clone(), output: check.output.clone(), ..(**row).clone() };
            let id = &check.check_id;
            match catalog.register(RegisterRequest { check: Some(Arc::new(update)), ..base.clone() }).await {
                Ok(()) => tracing::info!(target: "agent", check = %id, "Synced check status with the agent token"),
                Err(error) => match classify_error(&error) {
                    SyncFailure::Blocked => tracing::error!(
                        target: "agent", check = %id, status = %check.status, catalog_status = %row.status, %error,
                        "neither the check's token nor the agent token may update it, so the catalog is out of date; \
                         register it again with a valid token"
                    ),
                    SyncFailure::Unknown => {}
                    SyncFailure::Failed => return Err(error),
                },
            }
        }
        Ok(())
    }

    fn deregister_request(&self) -> DeregisterRequest {
        let settings = self.settings.read();
        DeregisterRequest {
            datacenter: settings.node.datacenter.clone(),
            node: settings.node.name.clone(),
            token: settings.tokens.agent_token().to_owned(),
            ..DeregisterRequest::default()
        }
    }

    /// Deregisters an item with its registration token, falling back to the agent token if that is
    /// denied.
    async fn deregister(
        &self,
        catalog: &dyn Catalog,
        request: DeregisterRequest,
        item_token: Option<String>,
    ) -> Result<()> {
        if let Some(token) = item_token.filter(|token| !token.is_empty() && *token != request.token) {
            match catalog.deregister(DeregisterRequest { token, ..request.clone() }).await {
                Err(error) if matches!(classify_error(&error), SyncFailure::Blocked) => {}
                result => return result,
            }
        }
        catalog.deregister(request).await
    }

    async fn delete_service(&self, catalog: &dyn Catalog, id: &str) -> Result<()> {
        let item_token = self.tables.read().services.get(id).map(|state| state.token.clone());
        let request = DeregisterRequest { service_id: id.to_owned(), ..self.deregister_request() };
        let result = self.deregister(catalog, request, item_token).await;
        match result.as_ref().err().map(classify_error) {
            None | Some(SyncFailure::Unknown) => {
                let mut tables = self.tables.write();
                // The catalog removes the checks of a service together with it.
                tables.checks.retain(|_, state| !(state.deleted && state.check.service_id == id));
                if tables.services.get(id).is_some_and(|state| state.deleted) {
                    tables.services.remove(id);
                }
                tracing::info!(target: "agent", service = %id, "Deregistered service");
                Ok(())
            }
            Some(SyncFailure::Blocked) => {
                if let Some(state) = self.tables.write().services.get_mut(id) {
                    state.in_sync = true;
                }
                tracing::warn!(target: "agent", service = %id, "Service deregistration blocked by ACLs");
                metrics::counter("acl.blocked.service.deregistration", 1);
                Ok(())
            }
            Some(SyncFailure::Failed) => {
                let error = result.expect_err("classified as a failure");
                tracing::warn!(target: "agent", service = %id, error = %error, "Deregistering service failed.");
                Err(error)
            }
        }
    }

    async fn delete_check(&self, catalog: &dyn Catalog, id: &str) -> Result<()> {
        let item_token = self.tables.read().checks.get(id).map(|state| state.token.clone());
        let request = DeregisterRequest { check_id: id.to_owned(), ..self.deregister_request() };
        let result = self.deregister(catalog, request, item_token).await;
        match result.as_ref().err().map(classify_error) {
            None | Some(SyncFailure::Unknown) => {
                let mut tables = self.tables.write();
                if tables.checks.get(id).is_some_and(|state| state.deleted) {
                    tables.checks.remove(id);
                }
                tracing::info!(target: "agent", check = %id, "Deregistered check");
                Ok(())
            }
            Some(SyncFailure::Blocked) => {
                if let Some(state) = self.tables.write().checks.get_mut(id) {
                    state.in_sync = true;
                }
                tracing::warn!(target: "agent", check = %id, "Check deregistration blocked by ACLs");
                metrics::counter("acl.blocked.check.deregistration", 1);
                Ok(())
            }
            Some(SyncFailure::Failed) => {
                let error = result.expect_err("classified as a failure");
                tracing::warn!(target: "agent", check = %id, error = %error, "Deregistering check failed.");
                Err(error)
            }
        }
    }
}

/// Returns whether two checks have the same ID and belong to the same service, or both to the node.
fn is_same_subject(a: &HealthCheck, b: &HealthCheck) -> bool {
    a.check_id == b.check_id && a.service_id == b.service_id && a.service_name == b.service_name
}

fn mark_check_synced(tables: &mut super::Tables, pushed: &Arc<HealthCheck>) {
    let state = tables.checks.get_mut(&pushed.check_id).filter(|state| Arc::ptr_eq(&state.check, pushed));
    if let Some(state) = state {
        state.in_sync = !state.deleted;
    }
}

/// Copies the fields that the catalog owns into a local service: tags under `enable_tag_override`,
/// and server-assigned addresses. Returns `None` if nothing changes.
fn adopt_catalog_fields(local: &NodeService, remote: &NodeService) -> Option<NodeService> {
    let mut service = local.clone();
    if local.enable_tag_override {
        service.tags.clone_from(&remote.tags);
    }
    if let Some(tagged) = &mut service.tagged_addresses {
        tagged.retain(|name, _| !name.starts_with(VIRTUAL_IP_PREFIX));
    }
    let server_assigned =
        remote.tagged_addresses.iter().flatten().filter(|(name, _)| name.starts_with(SERVER_ADDRESS_PREFIX));
    for (name, address) in server_assigned {
        service.tagged_addresses.get_or_insert_default().insert(name.clone(), address.clone());
    }
    (!same_service(local, &service)).then_some(service)
}
