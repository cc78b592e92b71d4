//! Replaces each corrupt check file with a critical check. Without it, the check's service would
//! count as healthy.

use crate::Agent;
use crate::services::persist::{CheckOwner, CorruptFile};
use tribune_types::check::{NODE_MAINTENANCE, SERVICE_MAINTENANCE};
use tribune_types::{CheckStatus, HealthCheck};

/// Name of a check that replaces a corrupt file.
const PLACEHOLDER_NAME: &str = "Corrupt check file";

/// Number of generated check IDs that are tried for each service when a file has no owner record.
const MAX_GENERATED_IDS: usize = 16;

impl Agent {
    /// Adds a critical check for a corrupt file. It has the ID and the service of the lost check,
    /// so that registering or deregistering that check removes it. If they are unknown it is a node
    /// check, because any service may be affected.
    pub(crate) fn replace_corrupt_check(&self, file: CorruptFile) {
        if self.local().checks().keys().any(|id| file.belongs_to(id)) {
            // A configuration file defines this check.
            return file.set_aside("check");
        }
        let owner = self.inner.persistence.check_owner(&file).or_else(|| self.guess_owner(&file));
        let CheckOwner { check_id, service_id } =
            owner.unwrap_or_else(|| CheckOwner { check_id: file.fallback_check_id(), service_id: String::new() });
        let token = if service_id.is_empty() { self.tokens().agent() } else { self.proxy_token(&service_id) };
        let check = HealthCheck {
            check_id: check_id.clone(),
            name: PLACEHOLDER_NAME.to_owned(),
            status: CheckStatus::Critical.as_str().to_owned(),
            output: format!(
                "The check file {} cannot be read: {}. Register the check again, or deregister it.",
                file.path.display(),
                file.reason
            ),
            service_id,
            ..HealthCheck::default()
        };
        if self.local().add_check(check, &token, false).is_err() {
            // The check's service is gone too.
            return file.set_aside("check");
        }
        tracing::error!(
            target: "agent", check = %check_id, file = %file.path.display(), error = %file.reason,
            "check file is corrupt; the check is critical until it is registered again or deregistered"
        );
        self.inner.persistence.add_placeholder(&check_id, file);
    }

    /// Finds the owner of a file among the check IDs that the agent generates.
    fn guess_owner(&self, file: &CorruptFile) -> Option<CheckOwner> {
        let service_owners = self.local().services().into_keys().flat_map(|service| {
            let mut ids = vec![format!("service:{service}"), format!("{SERVICE_MAINTENANCE}{service}")];
            ids.extend((1..=MAX_GENERATED_IDS).map(|position| format!("service:{service}:{position}")));
            ids.into_iter().map(move |check_id| CheckOwner { check_id, service_id: service.clone() })
        });
        let node_owner = CheckOwner { check_id: NODE_MAINTENANCE.to_owned(), service_id: String::new() };
        service_owners.chain([node_owner]).find(|owner| file.belongs_to(&owner.check_id))
    }
}
