//! Register and deregister: a node with services and checks in one command (`spec/semantics.md`
//! 5.2, 5.4).

use crate::catalog::checks::CheckError;
use crate::catalog::nodes::{NodeError, request_node};
use crate::catalog::services::ServiceError;
use crate::storage::tables::Writer;
use std::sync::Arc;
use tribune_types::validate::CheckBudget;
use tribune_types::{DeregisterRequest, HealthCheck, RegisterRequest};

impl Writer {
    /// Applies a registration. On an error, the caller must roll back the partial changes.
    pub fn register(&mut self, request: &RegisterRequest) -> Result<(), RegisterError> {
        if self.changes_node(request) {
            let node = request_node(request);
            self.ensure_node(node).map_err(RegisterError::Node)?;
        }
        if let Some(service) = &request.service {
            self.ensure_service(&request.node, service).map_err(RegisterError::Service)?;
        }
        let mut budget = CheckBudget::default();
        for check in request_checks(request) {
            self.charge_check(&mut budget, check).map_err(RegisterError::CheckBudget)?;
            self.register_check(&request.node, check)?;
        }
        Ok(())
    }

    fn register_check(&mut self, node: &str, check: &HealthCheck) -> Result<(), RegisterError> {
        if crate::storage::key::lower(&check.node) != crate::storage::key::lower(node) {
            return Err(RegisterError::ForeignCheck { check_node: check.node.clone(), node: node.to_owned() });
        }
        self.ensure_check(check).map_err(|source| RegisterError::Check { source, node: check.node.clone() })
    }

    /// Deletes the named service, else the named check, else the node. Missing objects are ignored.
    pub fn deregister(&mut self, request: &DeregisterRequest) {
        if !request.service_id.is_empty() {
            self.delete_service(&request.node, &request.service_id);
        } else if !request.check_id.is_empty() {
            self.delete_check(&request.node, &request.check_id);
        } else {
            self.delete_node(&request.node);
        }
    }
}

/// Iterates over all checks of a registration.
pub fn request_checks(request: &RegisterRequest) -> impl Iterator<Item = &Arc<HealthCheck>> {
    request.check.iter().chain(request.checks.iter().flatten())
}

/// An error applying a registration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegisterError {
    #[error("failed inserting node: {0}")]
    Node(#[source] NodeError),
    #[error("failed inserting service: {0}")]
    Service(#[source] ServiceError),
    #[error("failed inserting check: {0}")]
    CheckBudget(#[source] CheckError),
    #[error("failed inserting check: {source} on node {node:?}")]
    Check { source: CheckError, node: String },
    #[error("check node {check_node:?} does not match node {node:?}")]
    ForeignCheck { check_node: String, node: String },
}
