//! The `services` table and its indexes by name, kind and mesh destination (`spec/semantics.md`
//! 2.3, 5.5).

use crate::catalog::nodes::{MissingNode, cas_matches};
use crate::mesh::virtual_ips::VirtualIpsExhausted;
use crate::storage::index::Table;
use crate::storage::key::join;
use crate::storage::radix::Slot;
use crate::storage::tables::{Tables, Writer};
use crate::storage::watch::Space;
use std::sync::Arc;
use tribune_types::same::same_service;
use tribune_types::service::CONNECT_PROXY;
use tribune_types::virtual_ip;
use tribune_types::{Index, NodeService, Weights};

/// Returns the name of a service kind in the index table.
pub fn kind_name(kind: &str) -> &str {
    if kind.is_empty() { "typical" } else { kind }
}

/// Returns the service for which an instance is a mesh endpoint, if any.
pub fn connect_name(service: &NodeService) -> Option<&str> {
    if service.kind == CONNECT_PROXY {
        Some(&service.proxy.destination_service_name)
    } else {
        service.connect.native.then_some(&service.service)
    }
}

impl Tables {
    /// Returns an instance by node and ID.
    pub fn service(&self, node: &str, id: &str) -> Option<&Arc<NodeService>> {
        self.services.get(&join(&[node, id])).map(|slot| &slot.value)
    }

    /// Returns whether the service has any instance.
    pub fn service_exists(&self, name: &str) -> bool {
        self.services_by_name.iter_prefix(&join(&[name])).next().is_some()
    }
}

impl Writer {
    /// Inserts or changes an instance; the caller's indexes are ignored.
    pub fn ensure_service(&mut self, node: &str, service: &NodeService) -> Result<(), ServiceError> {
        if self.tables.node(node).is_none() {
            return Err(MissingNode.into());
        }
        let mut row = NodeService { peer_name: self.peer.clone(), ..service.clone() };
        // The RPC endpoint sets weights; rows that bypass it get the default.
        row.weights = row.weights.or(Some(Weights::default()));
        self.tag_virtual_ip(&mut row)?;
        let old = self.tables.service(node, &row.id).cloned();
        if old.as_ref().is_some_and(|old| same_service(old, &row)) {
            return Ok(());
        }
        row.create_index = old.as_ref().map_or(self.index, |old| old.create_index);
        row.modify_index = self.index;
        self.put_service(node, row);
        old.iter().for_each(|old| self.release_virtual_ips(old));
        Ok(())
    }

    /// Releases the virtual IPs that only this instance still needed.
    fn release_virtual_ips(&mut self, row: &NodeService) {
        let names = [Some(row.service.as_str()), connect_name(row)];
        names.into_iter().flatten().for_each(|name| self.release_virtual_ip(name));
    }

    /// Adds the service's virtual IP to the tagged addresses of a mesh endpoint.
    fn tag_virtual_ip(&mut self, row: &mut NodeService) -> Result<(), VirtualIpsExhausted> {
        let offset = match connect_name(row).map(str::to_owned) {
            Some(name) => self.assign_virtual_ip(&name)?,
            None => {
                self.assign_wildcard_vip(row)?;
                None
            }
        };
        self.tag_gateway_vips(row)?;
        if let Some(offset) = offset {
            let address = virtual_ip::tagged(offset, row.port);
            row.tagged_addresses.get_or_insert_default().insert(virtual_ip::TAGGED.to_owned(), address);
        } else if let Some(tagged) = &mut row.tagged_addresses {
            // An agent may send back a tagged address that it received earlier.
            tagged.remove(virtual_ip::TAGGED);
        }
        Ok(())
    }

    /// Stores an instance unchanged and advances the indexes that depend on it.
    pub fn put_service(&mut self, node: &str, row: NodeService) {
        let row = Arc::new(row);
        let old = self.tables.services.insert(Slot::new(&join(&[node, &row.id]), row.clone())).map(|slot| slot.value);
        if let Some(old) = &old {
            self.unlink_service(node, old);
            if !crate::storage::key::lower(&old.service).eq(&crate::storage::key::lower(&row.service)) {
                // The instance left its former service; for that service it is a removal.
                self.leave_service(old);
            } else if old.kind != row.kind || connect_name(old) != connect_name(&row) {
                self.touch_service_rows(old);
                self.bump_named(Space::Kind, "service_kind.", kind_name(&old.kind));
            }
        }
        if self.tables.services_by_kind.iter_prefix(&join(&[&row.kind, &row.service])).next().is_none() {
            self.bump_table(Table::KindServiceNames);
        }
        self.link_service(node, &row);
        self.bump_table(Table::Nodes);
        self.bump_named(Space::Node, "node.", node);
        self.bump_table(Table::Services);
        self.bump_service(&row);
        self.touch_service_rows(&row);
    }

    fn link_service(&mut self, node: &str, row: &Arc<NodeService>) {
        let tables = &mut self.tables;
        tables.usage.names += u64::from(!tables.service_exists(&row.service));
        tables.services_by_name.insert(Slot::new(&join(&[&row.service, node, &row.id]), row.clone()));
        tables.services_by_kind.insert(Slot::new(&join(&[&row.kind, &row.service, node, &row.id]), row.clone()));
        if let Some(name) = connect_name(row) {
            tables.services_by_connect.insert(Slot::new(&join(&[name, node, &row.id]), row.clone()));
        }
        tables.link_upstreams(node, row);
        tables.usage.add_service(row);
    }

    fn unlink_service(&mut self, node: &str, row: &NodeService) {
        let tables = &mut self.tables;
        tables.services_by_name.remove(&join(&[&row.service, node, &row.id]));
        tables.services_by_kind.remove(&join(&[&row.kind, &row.service, node, &row.id]));
        if let Some(name) = connect_name(row) {
            tables.services_by_connect.remove(&join(&[name, node, &row.id]));
        }
        tables.unlink_upstreams(node, row);
        tables.usage.names -= u64::from(!tables.service_exists(&row.service));
        tables.usage.remove_service(row);
    }

    /// Advances the indexes of a service and of its kind.
    pub fn bump_service(&mut self, service: &NodeService) {
        self.bump_named(Space::Service, "service.", &service.service);
        self.bump_named(Space::Kind, "service_kind.", kind_name(&service.kind));
    }

    /// Wakes the catalog queries for a service.
    pub fn touch_service_rows(&mut self, service: &NodeService) {
        self.touch(Space::ServiceRows, &service.service);
        if let Some(name) = connect_name(service) {
            self.touch(Space::ConnectRows, name);
        }
    }

    /// Updates a service's indexes after one of its instances was unlinked.
    fn leave_service(&mut self, row: &NodeService) {
        self.touch_service_rows(row);
        if self.tables.service_exists(&row.service) {
            self.bump_service(row);
        } else {
            self.bump_named(Space::Kind, "service_kind.", kind_name(&row.kind));
            self.drop_named(Space::Service, "service.", &row.service);
            self.bump_table(Table::ServiceLastExtinction);
        }
        if self.tables.services_by_kind.iter_prefix(&join(&[&row.kind, &row.service])).next().is_none() {
            self.bump_table(Table::KindServiceNames);
        }
    }

    /// Deletes an instance and its checks. A missing instance is ignored.
    pub fn delete_service(&mut self, node: &str, id: &str) {
        let Some(row) = self.tables.service(node, id).cloned() else { return };
        let checks = self.tables.checks_by_instance.iter_prefix(&join(&[node, id]));
        let checks: Vec<_> = checks.map(|slot| slot.value.check_id.clone()).collect();
        for check in checks {
            self.delete_check(node, &check);
        }
        self.bump_table(Table::Checks);
        self.tables.services.remove(&join(&[node, id]));
        self.unlink_service(node, &row);
        self.bump_table(Table::Services);
        self.bump_table(Table::Nodes);
        self.bump_named(Space::Node, "node.", node);
        self.leave_service(&row);
        self.release_virtual_ips(&row);
    }

    /// Writes an instance if `modify_index` matches the stored row (0 if there is none). Returns
    /// whether it matched.
    pub fn ensure_service_cas(&mut self, node: &str, service: &NodeService) -> Result<bool, ServiceError> {
        let stored = self.tables.service(node, &service.id).map(|row| row.modify_index);
        if !cas_matches(stored, service.modify_index) {
            return Ok(false);
        }
        self.ensure_service(node, service).map(|()| true)
    }

    /// Deletes an instance if it exists and its modify index matches. Returns whether it did.
    pub fn delete_service_cas(&mut self, node: &str, id: &str, index: Index) -> bool {
        let matches = self.tables.service(node, id).is_some_and(|row| row.modify_index == index);
        if matches {
            self.delete_service(node, id);
        }
        matches
    }
}

/// An error writing a service instance.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ServiceError {
    #[error(transparent)]
    MissingNode(#[from] MissingNode),
    #[error(transparent)]
    VirtualIps(#[from] VirtualIpsExhausted),
}
