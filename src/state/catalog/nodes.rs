//! The `nodes` table: identity and rename rules, removal with everything on the node
//! (`spec/semantics.md` 5.3, 5.5).

use crate::storage::index::Table;
use crate::storage::key::{join, lower, parts};
use crate::storage::radix::{Entry, Slot};
use crate::storage::tables::{Tables, Writer};
use crate::storage::watch::Space;
use std::sync::Arc;
use tribune_types::check::SERF_CHECK;
use tribune_types::same::same_node;
use tribune_types::{Index, Node, NodeService, RegisterRequest};

/// A write names a node that is not registered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Missing node registration")]
pub struct MissingNode;

impl Tables {
    /// Returns a node by name.
    pub fn node(&self, name: &str) -> Option<&Arc<Node>> {
        self.nodes.get(&join(&[name])).map(|slot| &slot.value)
    }

    /// Returns a node by its full ID.
    pub fn node_by_id(&self, id: &str) -> Option<&Arc<Node>> {
        let key = self.nodes_by_id.get(id_key(id).as_bytes())?;
        self.nodes.get(&key.value).map(|slot| &slot.value)
    }

    /// Returns the only node whose ID starts with `prefix`. An odd last digit is ignored; fewer
    /// than two digits match nothing.
    pub fn node_by_id_prefix(&self, prefix: &str) -> Option<&Arc<Node>> {
        let digits = id_key(prefix);
        let digits = &digits.as_bytes()[..digits.len() & !1];
        let mut matches = self.nodes_by_id.iter_prefix(digits);
        match (digits.is_empty(), matches.next(), matches.next()) {
            (false, Some(only), None) => self.nodes.get(&only.value).map(|slot| &slot.value),
            _ => None,
        }
    }

    /// Iterates over a node's instances, sorted by ID.
    pub fn services_on(&self, node: &str) -> impl Iterator<Item = &Arc<NodeService>> {
        self.services.iter_prefix(&join(&[node])).map(|slot| &slot.value)
    }
}

/// Normalizes a node ID for the index: lowercase, without hyphens.
fn id_key(id: &str) -> String {
    lower(id).replace('-', "")
}

impl Writer {
    /// Returns whether a registration would change its node.
    pub fn changes_node(&self, request: &RegisterRequest) -> bool {
        let Some(existing) = self.tables.node(&request.node) else { return true };
        if request.skip_node_update {
            return false;
        }
        let requested = request_node(request);
        !same_node(existing, &requested)
    }

    /// Inserts or updates a node, ignoring the caller's indexes. Fails on a name or ID conflict.
    pub fn ensure_node(&mut self, mut node: Node) -> Result<(), NodeError> {
        node.peer_name.clone_from(&self.peer);
        let mut existing = None;
        if !node.id.is_empty() {
            existing = self.tables.node_by_id(&node.id).cloned();
            match &existing {
                Some(old) if old.node != node.node => {
                    let checked =
                        self.check_name_conflict(&node, false).and_then(|()| self.check_id_conflict(&node, old));
                    checked.map_err(|source| NodeError::Rename {
                        id: node.id.clone(),
                        address: node.address.clone(),
                        source: Box::new(source),
                    })?;
                    self.delete_node(&old.node);
                }
                Some(_) => {}
                None => self
                    .check_name_conflict(&node, true)
                    .map_err(|source| NodeError::NewId { id: node.id.clone(), source: Box::new(source) })?,
            }
        }
        let existing = existing.or_else(|| self.tables.node(&node.node).cloned());
        node.create_index = existing.as_ref().map_or(self.index, |old| old.create_index);
        if let Some(old) = existing
            && same_node(&old, &node)
            && self.tables.node(&node.node).is_some()
        {
            return Ok(());
        }
        node.modify_index = self.index;
        self.put_node(node);
        Ok(())
    }

    /// Stores a node unchanged and advances the indexes that depend on it.
    pub fn put_node(&mut self, node: Node) {
        let key = join(&[&node.node]);
        let node = Arc::new(node);
        let old = self.tables.nodes.insert(Slot::new(&key, node.clone()));
        match &old {
            Some(old) if id_key(&old.value.id) != id_key(&node.id) => {
                self.tables.nodes_by_id.remove(id_key(&old.value.id).as_bytes());
            }
            Some(_) => {}
            None => self.tables.usage.nodes += 1,
        }
        if !node.id.is_empty() {
            self.tables.nodes_by_id.insert(Slot::new(id_key(&node.id).as_bytes(), key[..].into()));
        }
        self.bump_table(Table::Nodes);
        self.bump_named(Space::Node, "node.", &node.node);
        self.bump_services_of(&node.node, true);
    }

    /// Rejects a name that belongs to another node, unless that node is no longer alive in gossip
    /// (`spec/semantics.md` 5.3).
    fn check_name_conflict(&self, node: &Node, may_take_row_without_id: bool) -> Result<(), NodeConflict> {
        let Some(other) = self.tables.node(&node.node).filter(|other| id_key(&other.id) != id_key(&node.id)) else {
            return Ok(());
        };
        if other.id.is_empty() && may_take_row_without_id {
            return Ok(());
        }
        if self.is_alive(other) {
            return Err(NodeConflict::Name {
                name: node.node.clone(),
                owner_id: other.id.clone(),
                owner: other.node.clone(),
                address: other.address.clone(),
            });
        }
        Ok(())
    }

    /// Rejects renaming a node that is alive in gossip: the same ID under another name indicates a
    /// cloned machine. Consul instead deletes the old node with everything on it.
    fn check_id_conflict(&self, node: &Node, owner: &Node) -> Result<(), NodeConflict> {
        if lower(&owner.node) == lower(&node.node) || !self.is_alive(owner) {
            return Ok(());
        }
        Err(NodeConflict::Id { id: node.id.clone(), owner: owner.node.clone(), address: owner.address.clone() })
    }

    /// Returns whether the node has a non-critical `serfHealth` check. External nodes have none.
    fn is_alive(&self, node: &Node) -> bool {
        let health = self.tables.checks.get(&join(&[&node.node, SERF_CHECK]));
        health.is_some_and(|check| check.value.status != "critical")
    }

    /// Advances the index of every service on a node after the node or a node check changed.
    pub fn bump_services_of(&mut self, node: &str, touch_rows: bool) {
        let mut distinct_services: Vec<Arc<NodeService>> = Vec::new();
        for service in self.tables.services_on(node) {
            if !distinct_services.iter().any(|other| other.service == service.service && other.kind == service.kind) {
                distinct_services.push(service.clone());
            }
        }
        for service in distinct_services {
            self.bump_service(&service);
            if touch_rows {
                self.touch_service_rows(&service);
            }
        }
    }

    /// Deletes a node and everything that belongs to it. A missing node is ignored.
    pub fn delete_node(&mut self, name: &str) {
        let key = join(&[name]);
        let Some(node) = self.tables.nodes.get(&key).map(|slot| slot.value.clone()) else { return };
        let services: Vec<_> = self.tables.services_on(name).map(|service| service.id.clone()).collect();
        for id in services {
            self.delete_service(name, &id);
        }
        let checks: Vec<_> = self.tables.checks.iter_prefix(&key).map(|slot| slot.value.check_id.clone()).collect();
        for id in checks {
            self.delete_check(name, &id);
        }
        if !self.tables.coordinates.remove_prefix(&key).is_empty() {
            self.bump_table(Table::Coordinates);
            self.touch(Space::NodeCoordinates, name);
        }
        self.tables.nodes.remove(&key);
        self.tables.nodes_by_id.remove(id_key(&node.id).as_bytes());
        self.tables.usage.nodes -= 1;
        self.bump_table(Table::Nodes);
        self.bump_table(Table::NodeLastExtinction);
        self.drop_named(Space::Node, "node.", name);
        let sessions: Vec<_> = self.tables.sessions_by_node.iter_prefix(&key).map(|slot| slot.value.clone()).collect();
        for session in sessions {
            self.delete_session(&session.id);
        }
    }

    /// Writes a node if `modify_index` matches the stored row (0 if there is none). Returns whether
    /// it matched.
    pub fn ensure_node_cas(&mut self, node: Node) -> Result<bool, NodeError> {
        let stored = self.tables.node(&node.node).map(|row| row.modify_index);
        if !cas_matches(stored, node.modify_index) {
            return Ok(false);
        }
        self.ensure_node(node).map(|()| true)
    }
}

/// The check-and-set comparison: 0 requires that there is no row, any other value a row with that
/// index.
pub fn cas_matches(stored: Option<Index>, expected: Index) -> bool {
    match stored {
        None => expected == 0,
        Some(stored) => expected != 0 && expected == stored,
    }
}

/// Extracts the node from a registration.
pub fn request_node(request: &RegisterRequest) -> Node {
    Node {
        id: request.id.clone(),
        node: request.node.clone(),
        address: request.address.clone(),
        datacenter: request.datacenter.clone(),
        tagged_addresses: request.tagged_addresses.clone(),
        meta: request.node_meta.clone(),
        peer_name: request.peer_name.clone(),
        locality: request.locality.clone(),
        create_index: request.create_index,
        modify_index: request.modify_index,
    }
}

/// Returns the node part of a composite key, which follows `skip` other parts.
pub fn node_part<T: Clone>(slot: &Slot<T>, skip: usize) -> &[u8] {
    parts(slot.key()).nth(skip).expect("composite keys hold the node")
}

/// An error writing a node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeError {
    #[error("Error while renaming Node ID: {id:?} ({address}): {source}")]
    Rename { id: String, address: String, source: Box<NodeConflict> },
    #[error("Error while renaming Node ID: {id:?}: {source}")]
    NewId { id: String, source: Box<NodeConflict> },
}

/// A name or ID that belongs to another node, which is alive.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeConflict {
    #[error("Node name {name} is reserved by node {owner_id} with name {owner} ({address})")]
    Name { name: String, owner_id: String, owner: String, address: String },
    #[error("Node ID {id} belongs to node {owner} ({address}), which is alive")]
    Id { id: String, owner: String, address: String },
}
