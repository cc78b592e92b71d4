//! Whose rows a write to the catalog changes (`spec/semantics.md` 5, 8).
//!
//! A request names what it writes, but a row is found by its id: what stands there may belong to somebody else. So permission is
//! asked for both, and what is stored is looked up by the keys by which the write will find it.

use tribune_acl::{Access, Authorizer, Resource};
use tribune_state::Snapshot;
use tribune_types::same::same_check;
use tribune_types::{Error, HealthCheck, NodeService, Result};

/// A writer, and what is stored.
pub(crate) struct Owners<'a> {
    pub(crate) state: &'a Snapshot,
    pub(crate) who: &'a Authorizer,
}

impl Owners<'_> {
    /// Write permission on the name of something that is stored. The refusal does not tell that name.
    pub(crate) fn stored(&self, resource: Resource, name: &str) -> Result<()> {
        match self.who.allows(resource, Access::Write, name) {
            true => Ok(()),
            false => Err(Error::denied("")),
        }
    }

    /// A node is written by who may write its name, and that of the node which has its id now: that one goes, with everything
    /// on it.
    pub(crate) fn node(&self, name: &str, id: &str) -> Result<()> {
        self.who.check(Resource::Node, Access::Write, name)?;
        self.state.node_with_id(id).map_or(Ok(()), |holder| self.stored(Resource::Node, &holder.node))
    }

    /// An instance is written by who may write its service, that of the instance in its place, and for a proxy the service that
    /// it stands in for.
    pub(crate) fn service(&self, node: &str, service: &NodeService) -> Result<()> {
        self.who.check(Resource::Service, Access::Write, &service.service)?;
        if service.kind == "connect-proxy" {
            self.who.check(Resource::Service, Access::Write, &service.proxy.destination_service_name)?;
        }
        let stored = self.state.instance(node, &service.id);
        stored.map_or(Ok(()), |stored| self.stored(Resource::Service, &stored.service))
    }

    /// Returns whether `check` changes only the status and output of a stored check, and the caller has `node:write`
    /// and `service:read`.
    ///
    /// An agent needs this once the token of a service is gone. `node:write` already decides the health of every instance on
    /// the node, because it may remove their checks and add failing node checks.
    pub(crate) fn may_update_status(&self, node: &str, check: &HealthCheck) -> bool {
        self.who.allows(Resource::Node, Access::Write, node)
            && self.state.check(node, &check.check_id).is_some_and(|stored| {
                let (status, output) = (check.status.clone(), check.output.clone());
                let updated = HealthCheck { status, output, ..HealthCheck::clone(&stored) };
                // `same_check` ignores these fields
                let displayed = |row: &HealthCheck| (row.interval.clone(), row.timeout.clone(), row.exposed_port);
                self.who.allows(Resource::Service, Access::Read, &stored.service_name)
                    && same_check(check, &updated)
                    && displayed(check) == displayed(&stored)
                    && (stored.kind.is_empty() || check.kind == stored.kind)
            })
    }

    /// The check in the place of a new one, or one to be removed, belongs to its service, else to its node. Who may write the
    /// node may remove everything on it.
    pub(crate) fn check(&self, node: &str, id: &str) -> Result<()> {
        let Some(stored) = self.state.check(node, id) else { return Ok(()) };
        match stored.service_id.as_str() {
            _ if self.who.allows(Resource::Node, Access::Write, node) => Ok(()),
            "" => self.stored(Resource::Node, node),
            _ => self.stored(Resource::Service, &stored.service_name),
        }
    }
}
