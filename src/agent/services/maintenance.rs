//! Maintenance mode of the node and of services (`spec/semantics.md` 22): a critical check without
//! a runner.

use crate::local::unknown_service;
use crate::services::registration::Persist;
use crate::{Agent, Source};
use futures::future::BoxFuture;
use tribune_types::check::{NODE_MAINTENANCE, SERVICE_MAINTENANCE};
use tribune_types::{CheckStatus, HealthCheck, Result};

const KIND: &str = "maintenance";
const NODE_REASON: &str =
    "Maintenance mode is enabled for this node, but no reason was provided. This is a default message.";
const SERVICE_REASON: &str =
    "Maintenance mode is enabled for this service, but no reason was provided. This is a default message.";

fn check(id: String, name: &str, reason: &str, default_reason: &str) -> HealthCheck {
    HealthCheck {
        check_id: id,
        name: name.to_owned(),
        status: CheckStatus::Critical.as_str().to_owned(),
        notes: if reason.is_empty() { default_reason } else { reason }.to_owned(),
        kind: KIND.to_owned(),
        ..HealthCheck::default()
    }
}

impl Agent {
    /// Enables or disables node maintenance mode. An empty reason selects the default one. Enabling
    /// it again has no effect.
    ///
    /// # Errors
    /// Returns an error if the check cannot be persisted.
    pub fn set_node_maintenance<'a>(
        &'a self,
        enable: bool,
        reason: &'a str,
        token: &'a str,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let desired =
                enable.then(|| check(NODE_MAINTENANCE.to_owned(), "Node Maintenance Mode", reason, NODE_REASON));
            if self.set_maintenance(NODE_MAINTENANCE, desired, token).await? {
                let entered = if enable { "entered" } else { "left" };
                tracing::info!(target: "agent", "Node {entered} maintenance mode");
            }
            Ok(())
        })
    }

    /// Enables or disables maintenance mode for a service.
    ///
    /// # Errors
    /// Returns 404 if the ID is unknown.
    pub fn set_service_maintenance<'a>(
        &'a self,
        id: &'a str,
        enable: bool,
        reason: &'a str,
        token: &'a str,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let service = self.local().service(id).ok_or_else(|| unknown_service(id))?;
            let check_id = format!("{SERVICE_MAINTENANCE}{id}");
            let desired = enable.then(|| HealthCheck {
                service_id: id.to_owned(),
                service_name: service.service.clone(),
                ..check(check_id.clone(), "Service Maintenance Mode", reason, SERVICE_REASON)
            });
            if self.set_maintenance(&check_id, desired, token).await? {
                let entered = if enable { "entered" } else { "left" };
                tracing::info!(target: "agent", service = id, "Service {entered} maintenance mode");
            }
            Ok(())
        })
    }

    /// Adds or removes a maintenance check and returns whether anything changed.
    async fn set_maintenance(&self, id: &str, desired: Option<HealthCheck>, token: &str) -> Result<bool> {
        {
            let _one_at_a_time = self.inner.registration.lock().await;
            let is_on = self.local().check(id).is_some();
            match desired {
                Some(check) if !is_on => self.add_check(check, None, token, Source::Local, Persist::Yes)?,
                None if is_on => self.remove_check(id)?,
                _ => return Ok(false),
            }
        }
        self.sync_now().await;
        Ok(true)
    }
}
