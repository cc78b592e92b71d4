//! Service and check registration: defaults, rollback on partial failure, and persistence
//! (`spec/services-and-checks.md` 1 to 4).

use crate::local::{unknown_check, unknown_service};
use crate::mesh::sidecar;
use crate::services::persist::{PersistedCheck, PersistedCheckState, PersistedService, source_name};
use crate::services::registration_limits;
use crate::{Agent, RunParams, RunningCheck, ServiceRegistration, Source};
use futures::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use tribune_checks::{self as checks, CheckKind, CheckSource, CheckSpec, Prepared};
use tribune_types::name::is_same;
use tribune_types::service::CONNECT_PROXY;
use tribune_types::{CheckStatus, CheckType, Error, GoDuration, HealthCheck, NodeService, Result, ServiceAddress};
use tribune_types::{bounds, validate};

/// Minimum interval of a check.
const MIN_INTERVAL: GoDuration = GoDuration::secs(1);

impl From<Source> for CheckSource {
    fn from(source: Source) -> Self {
        match source {
            Source::Local => CheckSource::Config,
            Source::Remote => CheckSource::Api,
        }
    }
}

/// Whether a registration is written to the data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Persist {
    Yes,
    No,
}

impl Agent {
    /// Registers or replaces a service and its checks (`spec/services-and-checks.md` 1). The
    /// catalog is updated before this returns, unless no server is reachable.
    ///
    /// # Errors
    /// Returns an error if the definition is invalid. The registration is then rolled back.
    pub fn register_service(&self, registration: ServiceRegistration) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            {
                let _one_at_a_time = self.inner.registration.lock().await;
                let persist = if registration.source == Source::Remote { Persist::Yes } else { Persist::No };
                self.add_service(registration, persist)?;
            }
            self.sync_now().await;
            Ok(())
        })
    }

    /// Adds a service, its checks and its sidecar to the local state.
    pub(crate) fn add_service(&self, mut registration: ServiceRegistration, persist: Persist) -> Result<()> {
        fill_defaults(&mut registration.service)?;
        warn_about_names(&registration.service);
        let config = self.config();
        let services = self.local().services();
        let used: BTreeSet<i64> = services.values().map(|service| service.port).collect();
        let sidecar_id = sidecar::sidecar_id(&registration.service.id);
        let current = services.get(&sidecar_id).map(|service| service.port);
        let ports = i64::from(config.ports.sidecar_min_port)..=i64::from(config.ports.sidecar_max_port);
        let sidecar = sidecar::take(&mut registration, ports, &used, current)?;
        let errors = sidecar.as_ref().map(|sidecar| validate::sidecar_errors(&sidecar.service)).unwrap_or_default();
        if let Some(list) = validate::error_list(&errors) {
            return Err(Error::bad_request(format!("Failed Validation: {list}")));
        }
        // A registration from the data directory skips these checks. Its proxy reports a forbidden
        // path.
        if persist == Persist::Yes {
            registration_limits::validate(&registration, sidecar.as_ref(), |service| self.outdated_checks(service))?;
            self.check_socket_paths(&registration.service)?;
            sidecar.iter().try_for_each(|sidecar| self.check_socket_paths(&sidecar.service))?;
        }
        let _no_partial_sync = self.inner.local.pause();
        let is_new = !services.contains_key(&registration.service.id);
        let id = registration.service.id.clone();
        self.add_one_service(registration, persist)?;
        if let Some(mut sidecar) = sidecar {
            fill_defaults(&mut sidecar.service)?;
            let added = self.add_one_service(sidecar, persist);
            if added.is_err() && is_new {
                self.drop_service(&id);
            }
            added?;
        }
        self.reroute_checks(&id);
        if let Some(proxy) = self.local().service(&id).filter(|service| service.kind == CONNECT_PROXY) {
            self.reroute_checks(&proxy.proxy.destination_service_id);
        }
        Ok(())
    }

    /// Counts the registered checks that would get a new copy of this service's name and tags.
    fn outdated_checks(&self, service: &NodeService) -> usize {
        let tags = service.tags.as_deref().unwrap_or_default();
        let checks = self.local().checks_of(&service.id);
        checks.iter().filter(|check| check.service_name != service.service || check.service_tags != tags).count()
    }

    fn add_one_service(&self, registration: ServiceRegistration, persist: Persist) -> Result<()> {
        let ServiceRegistration { service, checks, token, source, replace_existing_checks } = registration;
        bounds::check_row(&service)?;
        validate::checks_length(&service, checks.len())?;
        if matches!(persist, Persist::Yes) {
            reject_case_conflict("Service", &service.id, &self.local().services())?;
        }
        let definitions = with_ids(&service, checks);
        for definition in &definitions {
            // Validate before replacing any part of an existing registration.
            self.prepare_check(
                &definition.check_id,
                &self.run_params(&initial_check_row(&service, definition), definition, &token, source).0,
            )?;
        }
        let service_existed = self.local().service(&service.id).is_some();
        let existing_checks: BTreeSet<String> = self.local().checks().into_keys().collect();
        for other in self.local().services().keys().filter(|other| differs_only_in_case(other, &service.id)) {
            tracing::warn!(target: "agent", service = %service.id, replaced = %other, "replacing a service whose ID differs only in case");
            self.drop_service(other);
        }
        self.inner.local.add_service(service.clone(), &token, source.is_local());
        let mut added = Vec::new();
        let result = definitions.iter().try_for_each(|definition| {
            added.push(definition.check_id.clone());
            let check = initial_check_row(&service, definition);
            self.add_check(check, Some(definition.clone()), &token, source, persist)
        });
        let stored = result.and_then(|()| match persist {
            Persist::Yes => self.store_service(&service, &token, source),
            Persist::No => Ok(()),
        });
        if let Err(error) = stored {
            added.iter().filter(|id| !existing_checks.contains(*id)).for_each(|id| self.drop_check(id));
            if !service_existed {
                self.drop_service(&service.id);
            }
            return Err(error);
        }
        if replace_existing_checks {
            let retained: BTreeSet<&String> = added.iter().collect();
            let stale = self.local().checks_of(&service.id);
            stale
                .iter()
                .filter(|check| !retained.contains(&check.check_id))
                .for_each(|check| self.drop_check(&check.check_id));
        }
        Ok(())
    }

    fn store_service(&self, service: &NodeService, token: &str, source: Source) -> Result<()> {
        let stored = self.inner.persistence.store_service(&PersistedService {
            token: token.to_owned(),
            service: service.clone(),
            source: source_name(source).to_owned(),
            locally_registered_as_sidecar: service.locally_registered_as_sidecar,
        });
        stored.map_err(|error| Error::new(format!("failed to persist service {:?}: {error}", service.id)))
    }

    /// Registers or replaces a check. `check` must have an ID, and `definition` specifies how it
    /// runs.
    ///
    /// # Errors
    /// Returns an error if the definition is invalid.
    pub fn register_check<'a>(
        &'a self,
        check: HealthCheck,
        definition: CheckType,
        token: &'a str,
        source: Source,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            {
                let _one_at_a_time = self.inner.registration.lock().await;
                let persist = if source == Source::Remote { Persist::Yes } else { Persist::No };
                self.add_check(check, Some(definition), token, source, persist)?;
            }
            self.sync_now().await;
            Ok(())
        })
    }

    /// Adds a check to the local state and starts it.
    ///
    /// An existing check retains its status, and its output if the target is the same. If its
    /// definition is unchanged, it is not restarted. A new check restores its persisted result.
    /// Nothing changes if the definition cannot run.
    pub(crate) fn add_check(
        &self,
        mut check: HealthCheck,
        definition: Option<CheckType>,
        token: &str,
        source: Source,
        persist: Persist,
    ) -> Result<()> {
        if check.check_id.is_empty() {
            return Err(Error::new("CheckID missing"));
        }
        bounds::check_row(&check)?;
        let id = check.check_id.clone();
        if matches!(persist, Persist::Yes) {
            registration_limits::validate_token(token)?;
            reject_case_conflict("Check", &id, &self.local().checks())?;
        }
        let definition = definition.map(|definition| with_minimums(&check, definition, &self.config()));
        let run = definition.as_ref().map(|definition| self.run_params(&check, definition, token, source));
        let (run, exposed_port) = run.unzip();
        check.exposed_port = exposed_port.unwrap_or(0);
        let prepared = run.as_ref().map(|run| self.prepare_check(&id, run)).transpose()?;
        if let Some(placeholder) = self.inner.persistence.placeholder_of(&id) {
            self.drop_check(&placeholder);
        }
        let existing = self.local().check(&id);
        let restored = match (&existing, &run) {
            (None, Some(_)) => self.inner.persistence.load_check_state(&id),
            _ => None,
        };
        if let Some(existing) = &existing {
            check.status.clone_from(&existing.status);
            if run.as_ref().is_none_or(|run| self.has_same_target(&id, run)) {
                check.output.clone_from(&existing.output);
            }
        } else if let Some(restored) = &restored {
            (check.status, check.output) = (restored.status.clone(), restored.output.clone());
        }
        if check.status.is_empty() {
            CheckStatus::Critical.as_str().clone_into(&mut check.status);
        }
        self.local()
            .checks()
            .keys()
            .filter(|other| differs_only_in_case(other, &id))
            .for_each(|other| self.drop_check(other));
        self.inner.local.add_check(check, token, source.is_local())?;
        if let (Some(run), Some(prepared)) = (run, prepared) {
            self.start_check(&id, run, prepared, restored);
        }
        let stored = match persist {
            Persist::Yes => self.store_check(&id, definition.as_ref(), token, source),
            Persist::No => Ok(()),
        };
        if stored.is_err() && existing.is_none() {
            self.drop_check(&id);
        }
        stored
    }

    /// Returns a check's run parameters and its exposed proxy port. The token is the check's, or
    /// else the service's, or else the default token.
    fn run_params(&self, check: &HealthCheck, definition: &CheckType, token: &str, source: Source) -> (RunParams, i64) {
        let service_token = self.local().service_token(&check.service_id);
        let candidates = [token, service_token.as_deref().unwrap_or_default()];
        let default = self.tokens().default();
        let token = candidates.into_iter().find(|token| !token.is_empty()).unwrap_or(&default).to_owned();
        let (definition, exposed_port) = self.through_proxy(check, definition);
        (RunParams { definition, token, source }, exposed_port)
    }

    pub(crate) fn prepare_check(&self, id: &str, run: &RunParams) -> Result<Prepared> {
        let spec = CheckSpec { check_id: id, def: &run.definition, source: run.source.into(), token: &run.token };
        checks::prepare(spec, &self.check_env())
    }

    /// Returns whether the running check with this ID probes the same target.
    fn has_same_target(&self, id: &str, run: &RunParams) -> bool {
        let running = self.inner.running_checks.lock();
        running.get(id).is_some_and(|running| probe_target(&running.run.definition) == probe_target(&run.definition))
    }

    pub(crate) fn start_check(
        &self,
        id: &str,
        run: RunParams,
        prepared: Prepared,
        restored: Option<PersistedCheckState>,
    ) {
        let mut running = self.inner.running_checks.lock();
        // Clients re-register often, which must not reset the check's timer or threshold counts.
        if running.get(id).is_some_and(|running| running.run == run && running.handle.kind() != CheckKind::Ttl) {
            return;
        }
        running.remove(id);
        let handle = prepared.start(self.inner.sink.clone());
        if let Some(restored) = restored {
            handle.ttl_resume(restored.remaining(), &restored.output);
        }
        running.insert(id.to_owned(), RunningCheck { handle, run });
    }

    fn store_check(&self, id: &str, definition: Option<&CheckType>, token: &str, source: Source) -> Result<()> {
        let Some(check) = self.local().check(id) else { return Ok(()) };
        let stored = self.inner.persistence.store_check(&PersistedCheck {
            check: HealthCheck::clone(&check),
            chk_type: definition.cloned(),
            token: token.to_owned(),
            source: source_name(source).to_owned(),
        });
        let ttl = definition.map(|definition| definition.ttl.to_std()).unwrap_or_default();
        let stored = match stored {
            // The initial status counts as the first TTL update and lasts as long as any other.
            Ok(()) if !ttl.is_zero() && check.status != CheckStatus::Critical.as_str() => {
                self.inner.persistence.store_check_state(id, &check.status, &check.output, ttl)
            }
            stored => stored,
        };
        stored.map_err(|error| Error::new(format!("failed to persist check {id:?}: {error}")))
    }

    /// Removes a service, its checks, and the sidecar registered with it.
    ///
    /// # Errors
    /// Returns 404 if the ID is unknown.
    pub fn deregister_service<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            {
                let _one_at_a_time = self.inner.registration.lock().await;
                self.remove_service(id)?;
            }
            self.sync_now().await;
            Ok(())
        })
    }

    pub(crate) fn remove_service(&self, id: &str) -> Result<()> {
        if self.local().service(id).is_none() {
            return Err(unknown_service(id));
        }
        let _no_partial_sync = self.inner.local.pause();
        self.drop_service(id);
        let sidecar = sidecar::sidecar_id(id);
        if self.local().service(&sidecar).is_some_and(|service| service.locally_registered_as_sidecar) {
            self.drop_service(&sidecar);
        }
        Ok(())
    }

    /// Removes a service and its checks from memory and disk.
    fn drop_service(&self, id: &str) {
        let exposing_proxy = self.local().service(id).filter(|service| self.exposes_checks(service));
        self.local().checks_of(id).iter().for_each(|check| self.drop_check(&check.check_id));
        let _ = self.inner.local.remove_service(id);
        if let Err(error) = self.inner.persistence.purge_service(id) {
            tracing::error!(target: "agent", service = id, error = %error, "failed to purge service file");
        }
        exposing_proxy.into_iter().for_each(|proxy| self.reroute_checks(&proxy.proxy.destination_service_id));
        tracing::debug!(target: "agent", service = id, "removed service");
    }

    /// Stops a check and removes it from memory and disk.
    fn drop_check(&self, id: &str) {
        self.inner.running_checks.lock().remove(id);
        self.inner.exposed.release_port(id);
        self.untrack_result(id);
        let _ = self.inner.local.remove_check(id);
        if let Err(error) = self.inner.persistence.purge_check(id) {
            tracing::error!(target: "agent", check = id, error = %error, "failed to purge check file");
        }
        tracing::debug!(target: "agent", check = id, "removed check");
    }

    /// Removes a check.
    ///
    /// # Errors
    /// Returns 404 if the ID is unknown.
    pub fn deregister_check<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            {
                let _one_at_a_time = self.inner.registration.lock().await;
                self.remove_check(id)?;
            }
            self.sync_now().await;
            Ok(())
        })
    }

    pub(crate) fn remove_check(&self, id: &str) -> Result<()> {
        self.local().check(id).ok_or_else(|| unknown_check(id))?;
        self.drop_check(id);
        Ok(())
    }

    /// Sets the status of a TTL check and restarts its timer.
    ///
    /// # Errors
    /// Returns 404 if the ID is unknown, or `CheckID "x" does not have associated TTL` for another
    /// type of check.
    pub fn update_ttl_check(&self, id: &str, status: CheckStatus, output: &str) -> Result<()> {
        self.local().check(id).ok_or_else(|| unknown_check(id))?;
        let running = self.inner.running_checks.lock();
        let ttl = running.get(id).filter(|running| running.handle.kind() == CheckKind::Ttl);
        let ttl = ttl.ok_or_else(|| Error::new(format!("CheckID {id:?} does not have associated TTL")))?;
        let stored = ttl.handle.ttl_set(status, output)?;
        let ttl = ttl.run.definition.ttl.to_std();
        drop(running);
        let persisted = self.inner.persistence.store_check_state(id, status.as_str(), &stored, ttl);
        persisted.map_err(|error| Error::new(format!("failed persisting state for check {id:?}: {error}")))
    }
}

/// Rejects a new ID that differs from a registered one only in case. The catalog is
/// case-insensitive, so the two would overwrite each other on every sync.
fn reject_case_conflict<T>(what: &str, id: &str, registered: &BTreeMap<String, T>) -> Result<()> {
    if registered.contains_key(id) {
        return Ok(());
    }
    match registered.keys().find(|other| is_same(other, id)) {
        Some(other) => {
            let reason = "only in case, but catalog IDs are case-insensitive";
            Err(Error::bad_request(format!("{what} ID {id:?} differs from {other:?} {reason}")))
        }
        None => Ok(()),
    }
}

/// Fills in what the agent generates for a service (`spec/services-and-checks.md` 1.2 and 1.3).
pub(crate) fn fill_defaults(service: &mut NodeService) -> Result<()> {
    if service.id.is_empty() {
        service.id.clone_from(&service.service);
    }
    service.weights.get_or_insert_default();
    let tagged_addresses = service.tagged_addresses.iter().flatten();
    for (name, address) in tagged_addresses {
        let family = match name.as_str() {
            "lan_ipv4" | "wan_ipv4" => "ipv4",
            "lan_ipv6" => "ipv6",
            _ => continue,
        };
        let matches = address.address.parse::<IpAddr>().is_ok_and(|ip| ip.is_ipv4() == (family == "ipv4"));
        if !matches {
            return Err(Error::new(format!("Service tagged address {name:?} must be a valid {family} address")));
        }
    }
    let Ok(ip) = service.address.parse::<IpAddr>() else { return Ok(()) };
    let names = if ip.is_ipv4() { ["lan_ipv4", "wan_ipv4"] } else { ["lan_ipv6", "wan_ipv6"] };
    for name in names {
        let service_address = ServiceAddress { address: service.address.clone(), port: service.port };
        service.tagged_addresses.get_or_insert_default().entry(name.to_owned()).or_insert(service_address);
    }
    Ok(())
}

/// Returns whether two IDs differ only in case. They share one catalog row, so the later
/// registration replaces the earlier.
fn differs_only_in_case(other: &str, id: &str) -> bool {
    other != id && is_same(other, id)
}

fn is_label(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

/// Logs service names and tags that are not valid DNS labels.
fn warn_about_names(service: &NodeService) {
    const MAX_LABEL: usize = 63;
    let name = service.service.as_str();
    if !is_label(name) {
        tracing::warn!(target: "agent", service = name, "Service name will not be discoverable via DNS due to invalid characters. Valid characters include all alpha-numerics and dashes.");
    } else if name.len() > MAX_LABEL {
        tracing::warn!(target: "agent", service = name, "Service name will not be discoverable via DNS due to it being too long. Valid lengths are between 1 and 63 bytes.");
    }
    for tag in service.tags.iter().flatten() {
        if !is_label(tag) {
            tracing::debug!(target: "agent", tag = tag.as_str(), "Service tag will not be discoverable via DNS due to invalid characters. Valid characters include all alpha-numerics and dashes.");
        } else if tag.len() > MAX_LABEL {
            tracing::debug!(target: "agent", tag = tag.as_str(), "Service tag will not be discoverable via DNS due to it being too long. Valid lengths are between 1 and 63 bytes.");
        }
    }
}

/// Gives every check of a service an id and a name (`spec/services-and-checks.md` 1.4, end).
pub(crate) fn with_ids(service: &NodeService, mut checks: Vec<CheckType>) -> Vec<CheckType> {
    let several = checks.len() > 1;
    for (position, check) in checks.iter_mut().enumerate() {
        if check.check_id.is_empty() {
            check.check_id = match several {
                true => format!("service:{}:{}", service.id, position + 1),
                false => format!("service:{}", service.id),
            };
        }
        if check.name.is_empty() {
            check.name = format!("Service '{}' check", service.service);
        }
    }
    checks
}

/// Formats a duration as Go does, or returns an empty string for zero.
fn format_nonzero(duration: GoDuration) -> String {
    if duration.is_zero() { String::new() } else { duration.to_string() }
}

/// Returns the initial catalog row of a service's check.
fn initial_check_row(service: &NodeService, definition: &CheckType) -> HealthCheck {
    HealthCheck {
        check_id: definition.check_id.clone(),
        name: definition.name.clone(),
        status: definition.status.clone(),
        notes: definition.notes.clone(),
        service_id: service.id.clone(),
        service_name: service.service.clone(),
        service_tags: service.tags.clone().unwrap_or_default(),
        kind: CheckKind::reported(definition).to_owned(),
        interval: format_nonzero(definition.interval),
        timeout: format_nonzero(definition.timeout),
        ..HealthCheck::default()
    }
}

/// Strips a definition down to its target, dropping names, timing and thresholds.
fn probe_target(definition: &CheckType) -> CheckType {
    CheckType {
        check_id: String::new(),
        name: String::new(),
        status: String::new(),
        notes: String::new(),
        interval: GoDuration::ZERO,
        timeout: GoDuration::ZERO,
        ttl: GoDuration::ZERO,
        success_before_passing: 0,
        failures_before_warning: 0,
        failures_before_critical: 0,
        deregister_critical_service_after: GoDuration::ZERO,
        output_max_size: 0,
        ..definition.clone()
    }
}

/// Raises intervals to their minimums and logs a warning.
fn with_minimums(check: &HealthCheck, mut definition: CheckType, config: &tribune_config::RuntimeConfig) -> CheckType {
    let id = check.check_id.as_str();
    if definition.interval.0 > 0 && definition.interval < MIN_INTERVAL {
        tracing::warn!(target: "agent", check = id, minimum_interval = %MIN_INTERVAL, "check has interval below minimum");
        definition.interval = MIN_INTERVAL;
    }
    let minimum = config.check_deregister_interval_min;
    let after = definition.deregister_critical_service_after;
    if after.0 > 0 && after < minimum && !check.service_id.is_empty() {
        tracing::warn!(target: "agent", check = id, minimum_interval = %minimum, "check has deregister interval below minimum");
        definition.deregister_critical_service_after = minimum;
    }
    definition
}

impl Agent {
    /// Pushes what is out of sync. Failures are logged, and anti-entropy repairs them later.
    pub(crate) async fn sync_now(&self) {
        if let Some(catalog) = self.inner.catalog.get()
            && let Err(error) = self.inner.local.push(catalog.as_ref()).await
        {
            tracing::error!(target: "agent", error = %error, "failed to sync changes");
        }
    }

    /// Returns a shared handle to the local state.
    pub(crate) fn shared_local(&self) -> Arc<crate::LocalState> {
        self.inner.local.clone()
    }
}
