//! Persists the latest check results, so that a restart does not take healthy services out of
//! discovery (`spec/services-and-checks.md` 9).
//!
//! TTL checks are stored on every update, elsewhere. Other checks are stored here when their status
//! changes and again before the stored result expires, so it stays valid for at least one interval
//! after a crash.

use crate::Agent;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tribune_checks::CheckKind;
use tribune_types::HealthCheck;

/// Results that arrive within this window are written together.
const BATCH_WINDOW: Duration = Duration::from_secs(1);

/// Minimum validity of a stored result, to cover an upgrade or a reboot.
const MIN_VALIDITY: Duration = Duration::from_secs(60);

/// The last persisted status of a check.
pub(crate) struct StoredResult {
    status: String,
    /// When to write the result again.
    due: Instant,
}

/// Persisted statuses by check ID.
pub(crate) type Results = BTreeMap<String, StoredResult>;

impl Agent {
    /// Persists results as they change. Never returns.
    pub(crate) async fn persist_results(self) {
        let mut changes = self.local().subscribe();
        loop {
            let _ = tokio::time::timeout(MIN_VALIDITY / 4, changes.changed()).await;
            tokio::time::sleep(BATCH_WINDOW).await;
            changes.mark_unchanged();
            let agent = self.clone();
            let _ = tokio::task::spawn_blocking(move || agent.store_results()).await;
        }
    }

    /// Writes the results that have changed or will soon expire on disk.
    pub(crate) fn store_results(&self) {
        let now = Instant::now();
        for (check, validity) in self.results() {
            let id = &check.check_id;
            let mut results = self.inner.results.lock();
            let is_stored = results.get(id).is_some_and(|stored| stored.status == check.status && now < stored.due);
            // Do not recreate the file of a check that was just removed.
            if is_stored || !self.inner.running_checks.lock().contains_key(id) {
                continue;
            }
            if let Err(error) = self.inner.persistence.store_check_state(id, &check.status, &check.output, validity * 2)
            {
                tracing::warn!(target: "agent", check = %id, error = %error, "failed to store a check result");
                return;
            }
            results.insert(id.clone(), StoredResult { status: check.status.clone(), due: now + validity });
        }
    }

    /// Stops tracking the persisted result of a check.
    pub(crate) fn untrack_result(&self, id: &str) {
        self.inner.results.lock().remove(id);
    }

    /// Returns all non-TTL checks and how long their results stay valid.
    fn results(&self) -> Vec<(Arc<HealthCheck>, Duration)> {
        let running = self.inner.running_checks.lock();
        let non_ttl = running.iter().filter(|(_, running)| running.handle.kind() != CheckKind::Ttl);
        let validity = |interval: Duration| interval.max(MIN_VALIDITY);
        non_ttl
            .filter_map(|(id, running)| {
                Some((self.local().check(id)?, validity(running.run.definition.interval.to_std())))
            })
            .collect()
    }
}
