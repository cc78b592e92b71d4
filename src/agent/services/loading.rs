//! Loads services and checks from the configuration and the data directory, at startup and on
//! reload (`spec/services-and-checks.md` 2).

use crate::services::persist::parse_source;
use crate::services::registration::Persist;
use crate::{Agent, ServiceRegistration, Source};
use std::collections::BTreeSet;
use tribune_config::{CheckDefinitionFile, RuntimeConfig};
use tribune_types::check::{NODE_MAINTENANCE, SERVICE_MAINTENANCE};
use tribune_types::service::PROXY_SUFFIX;
use tribune_types::{CheckStatus, CheckType, Error, HealthCheck, Result, bounds};

/// IDs of the services and checks that a configuration defines.
#[derive(Default)]
struct ConfiguredIds {
    services: BTreeSet<String>,
    checks: BTreeSet<String>,
}

impl Agent {
    /// Loads definitions from the configuration, then restores persisted registrations.
    ///
    /// # Errors
    /// Returns an error if a configured definition cannot be registered or a directory cannot be
    /// read.
    pub(crate) fn load_definitions(&self, config: &RuntimeConfig) -> Result<()> {
        let _no_partial_sync = self.shared_local().pause();
        let configured = self.load_configured(config)?;
        self.restore_services(&configured)?;
        self.restore_checks(&configured)?;
        Ok(self.inner.persistence.retain_check_states(self.local().checks().keys())?)
    }

    /// Replaces the old configuration's definitions with the new ones. Checks retain their state,
    /// and API registrations are not affected.
    ///
    /// # Errors
    /// Returns an error if a definition cannot be registered.
    pub(crate) fn reload_definitions(&self, config: &RuntimeConfig) -> Result<()> {
        let _no_partial_sync = self.shared_local().pause();
        let (services, checks) = self.local().ids_from_files();
        let configured = self.load_configured(config)?;
        for id in services.iter().filter(|id| !configured.services.contains(*id)) {
            self.remove_service(id).or_else(|error| if error.status == Some(404) { Ok(()) } else { Err(error) })?;
        }
        let is_maintenance = |id: &&String| *id == NODE_MAINTENANCE || id.starts_with(SERVICE_MAINTENANCE);
        for id in checks.iter().filter(|id| !configured.checks.contains(*id) && !is_maintenance(id)) {
            self.remove_check(id).or_else(|error| if error.status == Some(404) { Ok(()) } else { Err(error) })?;
        }
        Ok(())
    }

    fn load_configured(&self, config: &RuntimeConfig) -> Result<ConfiguredIds> {
        let mut configured = ConfiguredIds::default();
        for definition in &config.services {
            let name = definition.service.service.clone();
            let registration = ServiceRegistration {
                service: definition.service.clone(),
                checks: definition.checks.clone(),
                token: definition.token.clone(),
                source: Source::Local,
                replace_existing_checks: false,
            };
            self.add_service(registration, Persist::No)
                .map_err(|error| error.prefixed(&format!("Failed to register service {name:?}: ")))?;
            let id = if definition.service.id.is_empty() { &name } else { &definition.service.id };
            for id in [id.clone(), crate::mesh::sidecar::sidecar_id(id)] {
                let from_file = |check: &&std::sync::Arc<HealthCheck>| !check.check_id.starts_with(SERVICE_MAINTENANCE);
                let checks = self.local().checks_of(&id);
                let expected = definition.checks.len();
                let ids = checks.iter().filter(from_file).map(|check| check.check_id.clone());
                configured.checks.extend(ids.filter(|check| is_defined(&id, check, &definition.checks, expected)));
                if self.local().service(&id).is_some() {
                    configured.services.insert(id);
                }
            }
        }
        for definition in &config.checks {
            let (check, runner) = to_row_and_runner(definition);
            configured.checks.insert(check.check_id.clone());
            let id = check.check_id.clone();
            self.add_check(check, Some(runner), &definition.token, Source::Local, Persist::No)
                .map_err(|error| Error::new(format!("Failed to register check '{id}': {error}")))?;
        }
        Ok(configured)
    }

    /// Restores persisted services. The file of one that cannot be registered is set aside.
    fn restore_services(&self, configured: &ConfiguredIds) -> Result<()> {
        for (id, stored) in self.inner.persistence.load_services()? {
            if configured.services.contains(&id) {
                tracing::debug!(target: "agent", service = %id, "service exists, not restoring from file");
                self.inner.persistence.purge_service(&id)?;
                continue;
            }
            let restored = source_of(&stored.source).and_then(|source| {
                let mut service = stored.service;
                service.locally_registered_as_sidecar |= stored.locally_registered_as_sidecar;
                let registration = ServiceRegistration {
                    service,
                    checks: Vec::new(),
                    token: stored.token,
                    source,
                    replace_existing_checks: false,
                };
                self.add_service(registration, Persist::No)
            });
            match restored {
                Ok(()) => tracing::debug!(target: "agent", service = %id, "restored service definition from file"),
                Err(error) => self.inner.persistence.set_aside_service(&id, &error.to_string()),
            }
        }
        Ok(())
    }

    /// Restores persisted checks. A check that cannot run stays registered as critical, because its
    /// service would otherwise count as healthy. A check whose service is gone is set aside.
    fn restore_checks(&self, configured: &ConfiguredIds) -> Result<()> {
        let (checks, corrupt) = self.inner.persistence.load_checks()?;
        for (id, stored) in checks {
            if configured.checks.contains(&id) {
                tracing::debug!(target: "agent", check = %id, "check exists, not restoring from file");
                self.inner.persistence.purge_check(&id)?;
                continue;
            }
            let mut check = stored.check;
            check.status = CheckStatus::Critical.as_str().to_owned();
            check.output.clear();
            if let Err(error) = self.inner.persistence.store_check_owner(&check) {
                tracing::warn!(target: "agent", check = %id, error = %error, "failed to record the owner of a check");
            }
            let source = source_of(&stored.source);
            let is_local = source == Ok(Source::Local);
            let added = source
                .and_then(|source| self.add_check(check.clone(), stored.chk_type, &stored.token, source, Persist::No));
            let restored: Result<()> = added.or_else(|error| {
                bounds::check_row(&check)?;
                check.output = error.to_string();
                self.local().add_check(check, &stored.token, is_local)?;
                tracing::warn!(target: "agent", check = %id, error = %error, "check cannot run and stays critical");
                Ok(())
            });
            match restored {
                Ok(()) => tracing::debug!(target: "agent", check = %id, "restored health check from file"),
                Err(error) => self.inner.persistence.set_aside_check(&id, &error.to_string()),
            }
        }
        corrupt.into_iter().for_each(|file| self.replace_corrupt_check(file));
        Ok(())
    }
}

/// Parses the source of a persisted definition.
fn source_of(text: &str) -> Result<Source> {
    parse_source(text).ok_or_else(|| Error::new(format!("unknown source {text:?}")))
}

/// Returns whether a check ID, explicit or generated, comes from the service's definition.
fn is_defined(service: &str, id: &str, definitions: &[CheckType], count: usize) -> bool {
    let generated = (1..=count).map(|position| format!("service:{service}:{position}"));
    definitions.iter().any(|definition| definition.check_id == id)
        || id == format!("service:{service}")
        || generated.into_iter().any(|generated| generated == id)
        || service.ends_with(PROXY_SUFFIX)
}

/// Converts a configured check to a catalog row and a runner definition. The row has no type
/// (`spec/services-and-checks.md` 3.2).
fn to_row_and_runner(definition: &CheckDefinitionFile) -> (HealthCheck, CheckType) {
    let mut runner = definition.check.clone();
    let id = if definition.id.is_empty() { definition.name.clone() } else { definition.id.clone() };
    runner.check_id.clone_from(&id);
    let check = HealthCheck {
        check_id: id,
        name: definition.name.clone(),
        status: definition.check.status.clone(),
        notes: definition.notes.clone(),
        service_id: definition.service_id.clone(),
        interval: definition.check.interval.to_string(),
        timeout: definition.check.timeout.to_string(),
        ..HealthCheck::default()
    };
    (check, runner)
}
