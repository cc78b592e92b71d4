//! The `checks` table. A critical check invalidates the sessions that depend on it
//! (`spec/semantics.md` 2, 5.5, 7.6).

use crate::catalog::nodes::{MissingNode, cas_matches};
use crate::sessions::SessionError;
use crate::storage::index::Table;
use crate::storage::key::join;
use crate::storage::radix::Slot;
use crate::storage::tables::{Tables, Writer};
use crate::storage::watch::Space;
use std::sync::Arc;
use tribune_types::same::same_check;
use tribune_types::validate::CheckBudget;
use tribune_types::{HealthCheck, Index, Session};

/// Type of a check whose status mirrors the sessions with a given name.
const SESSION_CHECK: &str = "session";

impl Tables {
    /// Returns a check by node and ID.
    pub fn check(&self, node: &str, id: &str) -> Option<&Arc<HealthCheck>> {
        self.checks.get(&join(&[node, id])).map(|slot| &slot.value)
    }

    /// Returns the checks of an instance, or the node checks if `service_id` is empty.
    pub fn checks_of(&self, node: &str, service_id: &str) -> impl Iterator<Item = &Arc<HealthCheck>> {
        self.checks_by_instance.iter_prefix(&join(&[node, service_id])).map(|slot| &slot.value)
    }
}

impl Writer {
    /// Charges what a check copies from its service. This happens when the entry is applied,
    /// because the service can change between the leader's validation and the commit.
    pub fn charge_check(&self, budget: &mut CheckBudget, check: &HealthCheck) -> Result<(), CheckError> {
        match self.tables.service(&check.node, &check.service_id) {
            Some(service) if !budget.charge(service, 1) => Err(CheckError::OverBudget),
            _ => Ok(()),
        }
    }

    /// Inserts or changes a check; the caller's indexes are ignored.
    pub fn ensure_check(&mut self, check: &HealthCheck) -> Result<(), CheckError> {
        let mut row = HealthCheck { peer_name: self.peer.clone(), ..check.clone() };
        if row.status.is_empty() {
            row.status = "critical".into();
        }
        if self.tables.node(&row.node).is_none() {
            return Err(MissingNode.into());
        }
        if !row.service_id.is_empty() {
            let Some(service) = self.tables.service(&row.node, &row.service_id) else {
                return Err(CheckError::MissingService);
            };
            row.service_name = service.service.clone();
            row.service_tags = service.tags.clone().unwrap_or_default();
        }
        // Invalidate even if the row is unchanged. Do it before comparing, because invalidation can
        // update session checks.
        if row.status == "critical" {
            self.delete_sessions_of_check(&row);
        }
        let old = self.tables.check(&row.node, &row.check_id);
        if old.is_some_and(|old| same_check(old, &row)) {
            return Ok(());
        }
        row.create_index = old.map_or(self.index, |old| old.create_index);
        row.modify_index = self.index;
        row.since = old.filter(|old| old.status == row.status).map_or(self.time, |old| old.since);
        self.put_check(row);
        Ok(())
    }

    /// Stores a check unchanged and advances the indexes that depend on it.
    pub fn put_check(&mut self, row: HealthCheck) {
        let row = Arc::new(row);
        let old = self.tables.checks.insert(Slot::new(&join(&[&row.node, &row.check_id]), row.clone()));
        if let Some(old) = old {
            self.unlink_check(&old.value);
            if old.value.service_id != row.service_id {
                self.bump_health_of(&old.value);
            }
        }
        let tables = &mut self.tables;
        let (node, id) = (&row.node, &row.check_id);
        tables.checks_by_instance.insert(Slot::new(&join(&[node, &row.service_id, id]), row.clone()));
        tables.checks_by_status.insert(Slot::new(&join(&[&row.status, node, id]), row.clone()));
        if !row.service_name.is_empty() {
            tables.checks_by_service.insert(Slot::new(&join(&[&row.service_name, node, id]), row.clone()));
        }
        self.bump_health_of(&row);
        self.touch_check(&row);
    }

    fn unlink_check(&mut self, row: &HealthCheck) {
        let tables = &mut self.tables;
        let (node, id) = (&row.node, &row.check_id);
        tables.checks_by_instance.remove(&join(&[node, &row.service_id, id]));
        tables.checks_by_status.remove(&join(&[&row.status, node, id]));
        if !row.service_name.is_empty() {
            tables.checks_by_service.remove(&join(&[&row.service_name, node, id]));
        }
        self.touch_check(row);
    }

    fn touch_check(&mut self, row: &HealthCheck) {
        self.bump_table(Table::Checks);
        self.touch(Space::NodeChecks, &row.node);
        self.touch(Space::StateChecks, &row.status);
        if !row.service_name.is_empty() {
            self.touch(Space::ServiceChecks, &row.service_name);
        }
    }

    /// Advances the index of the check's service, or of every service on the node for a node check.
    fn bump_health_of(&mut self, check: &HealthCheck) {
        if check.service_id.is_empty() {
            self.bump_services_of(&check.node, false);
        } else if let Some(service) = self.tables.service(&check.node, &check.service_id).cloned() {
            self.bump_service(&service);
        }
    }

    /// Deletes a check and invalidates the sessions that list it. A missing check is ignored.
    pub fn delete_check(&mut self, node: &str, id: &str) {
        let Some(row) = self.tables.checks.remove(&join(&[node, id])).map(|slot| slot.value) else { return };
        self.unlink_check(&row);
        self.bump_health_of(&row);
        if row.service_id.is_empty() {
            // A quirk that clients can see: the services index advances although no service
            // changed.
            self.bump_table(Table::Services);
        }
        self.delete_sessions_of_check(&row);
    }

    fn delete_sessions_of_check(&mut self, check: &HealthCheck) {
        let sessions = self.tables.sessions_by_check.iter_prefix(&join(&[&check.node, &check.check_id]));
        let sessions: Vec<_> = sessions.map(|slot| slot.value.clone()).collect();
        for session in sessions {
            self.delete_session(&session.id);
        }
    }

    /// Updates the node's `session` checks that track this session (`spec/semantics.md` 7.6). Their
    /// ModifyIndex is unchanged.
    pub fn update_session_checks(&mut self, session: &Session, status: &str, output: String) {
        let tracks_session = |check: &&Arc<HealthCheck>| {
            check.kind == SESSION_CHECK && !session.name.is_empty() && check.definition.session_name == session.name
        };
        let rows = self.tables.checks.iter_prefix(&join(&[&session.node])).map(|slot| &slot.value);
        let rows: Vec<_> = rows.filter(tracks_session).cloned().collect();
        for row in rows {
            let since = if row.status == status { row.since } else { self.time };
            self.put_check(HealthCheck { status: status.into(), output: output.clone(), since, ..(*row).clone() });
        }
    }

    /// Validates that a session's checks exist and are not critical. Checks of type `session` may
    /// be critical.
    pub fn session_checks_pass(&self, session: &Session) -> Result<(), SessionError> {
        for id in session.check_ids() {
            let Some(check) = self.tables.check(&session.node, id) else {
                return Err(SessionError::MissingCheck(id.to_string()));
            };
            if check.status == "critical" && check.kind != SESSION_CHECK {
                return Err(SessionError::CriticalCheck(id.to_string()));
            }
        }
        Ok(())
    }

    /// Writes a check if `modify_index` matches the stored row (0 if there is none). Returns
    /// whether it matched.
    pub fn ensure_check_cas(&mut self, check: &HealthCheck) -> Result<bool, CheckError> {
        let stored = self.tables.check(&check.node, &check.check_id).map(|row| row.modify_index);
        if !cas_matches(stored, check.modify_index) {
            return Ok(false);
        }
        self.ensure_check(check).map(|()| true)
    }

    /// Deletes a check if it exists and its modify index matches. Returns whether it did.
    pub fn delete_check_cas(&mut self, node: &str, id: &str, index: Index) -> bool {
        let matches = self.tables.check(node, id).is_some_and(|row| row.modify_index == index);
        if matches {
            self.delete_check(node, id);
        }
        matches
    }
}

/// An error writing a health check.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CheckError {
    #[error(transparent)]
    MissingNode(#[from] MissingNode),
    #[error("Missing service registration")]
    MissingService,
    #[error("Names and tags of the services are too long for this many checks in one request")]
    OverBudget,
}
