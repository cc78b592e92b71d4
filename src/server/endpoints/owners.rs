//! ACL checks for catalog writes (`spec/semantics.md` 5, 8).
//!
//! A request names what it writes, but rows are keyed by ID, so the write may overwrite a row of
//! another node or service. Permission is therefore required for both the requested and the stored
//! name, and the stored row is looked up by the same keys that the write uses.

use tribune_acl::{Access, Authorizer, Resource};
use tribune_state::Snapshot;
use tribune_types::same::same_check;
use tribune_types::{Error, HealthCheck, NodeService, Result};

/// Authorizes a caller's catalog writes against the stored rows.
pub(crate) struct CatalogAuthorizer<'a> {
    pub(crate) state: &'a Snapshot,
    pub(crate) authorizer: &'a Authorizer,
}

impl CatalogAuthorizer<'_> {
    /// Requires write permission on a stored name. The error does not reveal that name.
    pub(crate) fn authorize_stored(&self, resource: Resource, name: &str) -> Result<()> {
        match self.authorizer.allows(resource, Access::Write, name) {
            true => Ok(()),
            false => Err(Error::denied("")),
        }
    }

    /// Requires `node:write` on `name` and on the node that currently has `id`, which the write
    /// would remove with all of its services and checks.
    pub(crate) fn authorize_node(&self, name: &str, id: &str) -> Result<()> {
        self.authorizer.check(Resource::Node, Access::Write, name)?;
        self.state.node_with_id(id).map_or(Ok(()), |holder| self.authorize_stored(Resource::Node, &holder.node))
    }

    /// Requires `service:write` on the service, on the service of the instance being replaced and,
    /// for a proxy, on its destination.
    pub(crate) fn authorize_service(&self, node: &str, authorize_service: &NodeService) -> Result<()> {
        self.authorizer.check(Resource::Service, Access::Write, &authorize_service.service)?;
        if authorize_service.kind == "connect-proxy" {
            self.authorizer.check(
                Resource::Service,
                Access::Write,
                &authorize_service.proxy.destination_service_name,
            )?;
        }
        let stored = self.state.instance(node, &authorize_service.id);
        stored.map_or(Ok(()), |stored| self.authorize_stored(Resource::Service, &stored.service))
    }

    /// Returns whether `check` changes only the status and output of a stored check, and the caller
    /// has `node:write` and `service:read`.
    ///
    /// An agent needs this once the token of a service is gone. `node:write` already decides the
    /// health of every instance on the node, because it may remove their checks and add failing
    /// node checks.
    pub(crate) fn may_update_status(&self, node: &str, check: &HealthCheck) -> bool {
        self.authorizer.allows(Resource::Node, Access::Write, node)
            && self.state.check(node, &check.check_id).is_some_and(|stored| {
                let (status, output) = (check.status.clone(), check.output.clone());
                let updated = HealthCheck { status, output, ..HealthCheck::clone(&stored) };
                // `same_check` ignores these fields.
                let displayed = |row: &HealthCheck| (row.interval.clone(), row.timeout.clone(), row.exposed_port);
                self.authorizer.allows(Resource::Service, Access::Read, &stored.service_name)
                    && same_check(check, &updated)
                    && displayed(check) == displayed(&stored)
                    && (stored.kind.is_empty() || check.kind == stored.kind)
            })
    }

    /// Authorizes replacing or removing a stored check. `node:write` always suffices;
    /// `service:write` suffices for a check of that service.
    pub(crate) fn authorize_check(&self, node: &str, id: &str) -> Result<()> {
        let Some(stored) = self.state.check(node, id) else { return Ok(()) };
        match stored.service_id.as_str() {
            _ if self.authorizer.allows(Resource::Node, Access::Write, node) => Ok(()),
            "" => self.authorize_stored(Resource::Node, node),
            _ => self.authorize_stored(Resource::Service, &stored.service_name),
        }
    }
}
