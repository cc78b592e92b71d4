//! Services imported from cluster peers. Each peer has a separate catalog with the same tables,
//! rules and queries as the local one, so a peer can never modify rows that are not its own. Only
//! virtual IPs are shared, because a host has a single range for them.

use crate::catalog::checks::CheckError;
use crate::catalog::nodes::NodeError;
use crate::catalog::services::ServiceError;
use crate::storage::index::{Indexes, Table};
use crate::storage::key::join;
use crate::storage::radix::Slot;
use crate::storage::tables::{Tables, Writer};
use crate::{Outcome, Snapshot, WatchSet};
use std::collections::{BTreeMap, BTreeSet};
use std::mem::{replace, take};
use std::sync::Arc;
use tribune_peering::requests::ImportRequest;
use tribune_types::name::{folded, is_same};
use tribune_types::{CheckServiceNode, HealthCheck, Node};

impl Writer {
    /// Runs `change` with a peer's catalog swapped in for the local one.
    pub fn in_catalog_of<T>(&mut self, peer: &str, change: impl FnOnce(&mut Writer) -> T) -> T {
        let key = join(&[peer]);
        let stored = self.tables.peerings.catalogs.get(&key);
        let mut catalog = stored.map_or_else(Tables::default, |slot| Tables::clone(&slot.value));
        catalog.virtual_ips = take(&mut self.tables.virtual_ips);
        catalog.last_index = self.tables.last_index;
        let local = replace(&mut self.tables, catalog);
        peer.clone_into(&mut self.peer);
        let result = change(self);
        self.peer.clear();
        let mut catalog = replace(&mut self.tables, local);
        self.tables.virtual_ips = take(&mut catalog.virtual_ips);
        self.tables.indexes.set_table(Table::ServiceVirtualIps, catalog.indexes.table(Table::ServiceVirtualIps));
        self.tables.peerings.catalogs.insert(Slot::new(&key, Arc::new(catalog)));
        result
    }

    /// Replaces the instances of an imported service. Does nothing if the peering is gone or
    /// inactive.
    pub fn import(&mut self, request: &ImportRequest) -> Result<Outcome, ImportError> {
        let Some(peering) = self.tables.peerings.rows.iter().find(|slot| slot.value.id == request.peer_id) else {
            return Ok(Outcome::Done);
        };
        let peering = peering.value.clone();
        if peering.is_active() {
            self.in_catalog_of(&peering.name, |writer| writer.replace_service(&request.service, &request.instances))?;
        }
        Ok(Outcome::Done)
    }

    fn replace_service(&mut self, service: &str, instances: &[CheckServiceNode]) -> Result<(), ImportError> {
        let before: Vec<(String, String)> = self.instance_keys(service);
        let mut retained = BTreeSet::new();
        // Writing a node touches every service on it, so only the last version of each node is
        // written, and only once.
        let latest: BTreeMap<_, &Node> =
            instances.iter().map(|instance| ((&instance.node.node, &instance.node.id), &*instance.node)).collect();
        let mut written = BTreeSet::new();
        for instance in instances {
            let (node, id) = (&instance.node.node, &instance.service.id);
            if !is_same(&instance.service.service, service) {
                return Err(ImportError::ForeignInstance {
                    found: instance.service.service.clone(),
                    service: service.to_owned(),
                });
            }
            retained.insert((folded(node).into_owned(), folded(id).into_owned()));
            let identity = (node, &instance.node.id);
            let is_stored = self.tables.node(node).is_some_and(|row| (&row.node, &row.id) == identity);
            if written.insert(identity) || !is_stored {
                self.ensure_node(latest[&identity].clone())?;
            }
            self.ensure_service(node, &instance.service)?;
            let old: Vec<_> = self.tables.checks_of(node, id).map(|check| check.check_id.clone()).collect();
            for check in old {
                if !instance.checks.iter().any(|new| is_same(&new.check_id, &check)) {
                    self.delete_check(node, &check);
                }
            }
            for check in &instance.checks {
                let (node, service_id) = (node.clone(), id.clone());
                self.ensure_check(&HealthCheck { node, service_id, ..HealthCheck::clone(check) })?;
            }
        }
        for (node, id) in before {
            if !retained.contains(&(folded(&node).into_owned(), folded(&id).into_owned())) {
                self.delete_service(&node, &id);
            }
            if self.tables.services_on(&node).next().is_none() {
                self.delete_node(&node);
            }
        }
        Ok(())
    }

    /// Returns the node name and instance ID of each instance of a service.
    fn instance_keys(&self, service: &str) -> Vec<(String, String)> {
        let rows = self.tables.services_by_name.iter_prefix(&join(&[service]));
        rows.map(|slot| (self.tables.node_of(slot, 1).node.clone(), slot.value.id.clone())).collect()
    }

    /// Deletes everything imported from a peer and wakes its watchers.
    pub fn clear_catalog(&mut self, peer: &str) {
        if !self.tables.peerings.catalogs.contains(&join(&[peer])) {
            return;
        }
        self.in_catalog_of(peer, |writer| {
            let nodes: Vec<_> = writer.tables.nodes.iter().map(|slot| slot.value.node.clone()).collect();
            nodes.iter().for_each(|node| writer.delete_node(node));
        });
    }
}

impl Snapshot {
    /// Returns a peer's imported catalog as a separate snapshot. An unknown peer's catalog is empty
    /// and has the index of the last peering change, so blocking queries return when a peer is
    /// deleted.
    pub fn peer_catalog(&self, ws: &mut WatchSet, peer: &str) -> Snapshot {
        ws.depend_tables(&[Table::Peerings]);
        // A catalog that never had a node leaves no trace in a snapshot. Ignore it, so that a
        // restart does not change the index.
        let catalog = self.tables().peerings.catalogs.get(&join(&[peer]));
        if let Some(slot) = catalog.filter(|slot| slot.value.indexes.table(Table::Nodes) > 0) {
            return Snapshot::from_tables(slot.value.clone());
        }
        let mut indexes = Indexes::default();
        let peerings_index = self.tables().indexes.table(Table::Peerings);
        let all =
            [Table::Nodes, Table::Services, Table::Checks, Table::ServiceLastExtinction, Table::NodeLastExtinction];
        all.into_iter().for_each(|table| indexes.set_table(table, peerings_index));
        Snapshot::from_tables(Arc::new(Tables { last_index: self.last_index(), indexes, ..Tables::default() }))
    }

    /// Returns the names of the services imported from a peer, excluding their proxies.
    pub fn imported_services(&self, peer: &str) -> Vec<String> {
        let Some(slot) = self.tables().peerings.catalogs.get(&join(&[peer])) else { return Vec::new() };
        let mut names: Vec<String> = Vec::new();
        for row in slot.value.services_by_name.iter().map(|slot| &slot.value).filter(|row| row.kind.is_empty()) {
            if names.last() != Some(&row.service) {
                names.push(row.service.clone());
            }
        }
        names
    }
}

/// An error importing a service from a peer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImportError {
    #[error("instance of service {found:?} found in the update for service {service:?}")]
    ForeignInstance { found: String, service: String },
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error(transparent)]
    Service(#[from] ServiceError),
    #[error(transparent)]
    Check(#[from] CheckError),
}
