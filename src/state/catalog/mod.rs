//! Catalog queries: nodes, services, instances (`spec/semantics.md` 3).

pub(crate) mod checks;
pub(crate) mod coordinates;
pub(crate) mod health;
pub(crate) mod imports;
pub(crate) mod nodes;
pub(crate) mod register;
pub(crate) mod services;
pub(crate) mod usage;

use crate::catalog::nodes::node_part;
use crate::storage::index::Table;
use crate::storage::key::{join, lower};
use crate::storage::radix::Slot;
use crate::storage::tables::{Tables, index_name};
use crate::storage::watch::Space;
use crate::{Snapshot, WatchSet};
use std::collections::BTreeMap;
use std::sync::Arc;
use tribune_mesh::Kind;
use tribune_types::service::ServiceTags;
use tribune_types::{HealthCheck, Index, Node, NodeService, ServiceNode};

/// Conditions on node metadata; all pairs must match.
pub type MetaFilter = BTreeMap<String, String>;

/// A node with its instances.
pub type NodeWithServices = (Arc<Node>, Vec<Arc<NodeService>>);

/// Returns whether the node has all the metadata pairs.
pub fn has_meta(node: &Node, required: &MetaFilter) -> bool {
    required.iter().all(|(key, value)| node.meta.as_ref().and_then(|meta| meta.get(key)) == Some(value))
}

/// Returns whether the instance has all the tags, ignoring case.
pub fn has_tags(service: &NodeService, required: &[String]) -> bool {
    let has = |tag: &String| service.tags.iter().flatten().any(|service_tag| lower(service_tag) == lower(tag));
    required.iter().all(has)
}

/// Joins an instance with its node.
fn to_service_node(node: &Node, service: &NodeService) -> ServiceNode {
    ServiceNode {
        id: node.id.clone(),
        node: node.node.clone(),
        address: node.address.clone(),
        datacenter: node.datacenter.clone(),
        tagged_addresses: node.tagged_addresses.clone(),
        node_meta: node.meta.clone(),
        service_kind: service.kind.clone(),
        service_id: service.id.clone(),
        service_name: service.service.clone(),
        service_tags: service.tags.clone().unwrap_or_default(),
        service_address: service.address.clone(),
        service_tagged_addresses: service.tagged_addresses.clone(),
        service_weights: service.weights.unwrap_or_default(),
        service_meta: service.meta.clone().unwrap_or_default(),
        service_port: service.port,
        service_socket_path: service.socket_path.clone(),
        service_enable_tag_override: service.enable_tag_override,
        service_proxy: service.proxy.clone(),
        service_connect: service.connect.clone(),
        service_locality: service.locality.clone(),
        peer_name: service.peer_name.clone(),
        create_index: service.create_index,
        modify_index: service.modify_index,
    }
}

impl Tables {
    /// Returns the node of a row whose key has the node name after `skip` parts.
    pub fn node_of<T: Clone>(&self, slot: &Slot<T>, skip: usize) -> &Arc<Node> {
        let node = self.nodes.get(node_part(slot, skip));
        &node.expect("services and checks are deleted with their node").value
    }

    /// Looks up a node by name, then by ID prefix.
    pub fn node_by_any(&self, name_or_id: &str) -> Option<&Arc<Node>> {
        self.node(name_or_id).or_else(|| self.node_by_id_prefix(name_or_id))
    }

    /// Returns a service's index. A service without instances uses the last extinction index;
    /// `tables` is the fallback.
    pub fn service_index(&self, name: &str, exists: bool, tables: &[Table]) -> Index {
        let extinction = self.indexes.table(Table::ServiceLastExtinction);
        if !exists && extinction > 0 {
            return extinction;
        }
        let service_index = self.indexes.named(&index_name("service.", &lower(name)));
        service_index.unwrap_or_else(|| self.indexes.max(tables))
    }
}

/// Tables that a catalog query of a missing service depends on.
const CATALOG_TABLES: [Table; 3] = [Table::ServiceLastExtinction, Table::Nodes, Table::Services];

impl Snapshot {
    /// Returns all nodes with this metadata, sorted by name.
    pub fn nodes(&self, ws: &mut WatchSet, meta: &MetaFilter) -> (Index, Vec<Arc<Node>>) {
        ws.watch_table(Table::Nodes);
        let nodes = self.tables().nodes.iter().map(|slot| &slot.value);
        (self.tables().indexes.table(Table::Nodes), nodes.filter(|node| has_meta(node, meta)).cloned().collect())
    }

    /// Watches a node by name or ID prefix and returns its index and row. An unknown node gets the
    /// index of the last node removal; an ID prefix that is too short or ambiguous gets 0.
    fn watched_node(&self, ws: &mut WatchSet, name_or_id: &str) -> (Index, Option<&Arc<Node>>) {
        let tables = self.tables();
        if let Some(node) = tables.node_by_any(name_or_id) {
            let name = lower(&node.node);
            ws.watch(Space::Node, name.as_bytes());
            if tables.node(name_or_id).is_none() {
                // Another node can make the id prefix ambiguous.
                ws.depend_tables(&[Table::Nodes]);
            }
            return (tables.indexes.named(&index_name("node.", &name)).unwrap_or(0), Some(node));
        }
        ws.watch(Space::Node, lower(name_or_id).as_bytes());
        ws.depend_tables(&[Table::Nodes, Table::NodeLastExtinction]);
        let digits: String = name_or_id.to_lowercase().replace('-', "");
        let ambiguous = digits.len() < 2
            || tables.nodes_by_id.iter_prefix(&digits.as_bytes()[..digits.len() & !1]).next().is_some();
        (if ambiguous { 0 } else { tables.indexes.table(Table::NodeLastExtinction) }, None)
    }

    /// Returns a node by name, or else by a unique ID prefix of at least two characters.
    pub fn node(&self, ws: &mut WatchSet, name_or_id: &str) -> (Index, Option<Arc<Node>>) {
        let (index, node) = self.watched_node(ws, name_or_id);
        (index, node.cloned())
    }

    /// Returns a node with its instances, sorted by instance ID.
    pub fn node_services(&self, ws: &mut WatchSet, name_or_id: &str) -> (Index, Option<NodeWithServices>) {
        let (index, node) = self.watched_node(ws, name_or_id);
        let found = node.map(|node| (node.clone(), self.tables().services_on(&node.node).cloned().collect()));
        (index, found)
    }

    /// Returns service names with the union of their tags, restricted to nodes that match `meta`.
    pub fn services(&self, ws: &mut WatchSet, meta: &MetaFilter) -> (Index, ServiceTags) {
        let mut names = ServiceTags::new();
        for slot in self.tables().services_by_name.iter() {
            if !meta.is_empty() && !has_meta(self.tables().node_of(slot, 1), meta) {
                continue;
            }
            let tags = match names.get_mut(&slot.value.service) {
                Some(tags) => tags,
                None => names.entry(slot.value.service.clone()).or_default(),
            };
            for tag in slot.value.tags.iter().flatten() {
                if !tags.contains(tag) {
                    tags.push(tag.clone());
                }
            }
        }
        (self.services_index(ws, meta), names)
    }

    fn services_index(&self, ws: &mut WatchSet, meta: &MetaFilter) -> Index {
        ws.watch_table(Table::Services);
        if meta.is_empty() {
            return self.tables().indexes.table(Table::Services);
        }
        ws.watch_table(Table::Nodes);
        self.tables().indexes.max(&[Table::Nodes, Table::Services])
    }

    /// Returns the names of all services.
    pub fn service_names(&self, ws: &mut WatchSet) -> (Index, Vec<String>) {
        let mut names: Vec<String> = Vec::new();
        for slot in self.tables().services_by_name.iter() {
            if names.last().is_none_or(|last| *last != slot.value.service) {
                names.push(slot.value.service.clone());
            }
        }
        (self.services_index(ws, &MetaFilter::new()), names)
    }

    /// Returns every instance joined with its node, sorted by service name.
    pub fn all_service_nodes(&self, ws: &mut WatchSet, meta: &MetaFilter) -> (Index, Vec<ServiceNode>) {
        let rows = self.joined_rows(self.tables().services_by_name.iter(), &[], meta);
        let index = self.services_index(ws, meta);
        // Node rows are part of the result even when they do not contribute to its index.
        ws.watch_table(Table::Nodes);
        (index, rows)
    }

    fn joined_rows<'a>(
        &self,
        slots: impl Iterator<Item = &'a Slot<Arc<NodeService>>>,
        tags: &[String],
        meta: &MetaFilter,
    ) -> Vec<ServiceNode> {
        slots
            .filter(|slot| has_tags(&slot.value, tags))
            .map(|slot| (self.tables().node_of(slot, 1), &slot.value))
            .filter(|(node, _)| has_meta(node, meta))
            .map(|(node, service)| to_service_node(node, service))
            .collect()
    }

    /// Returns the instances of a service that have all `tags` (ignoring case), on nodes that match
    /// `meta`.
    pub fn service_nodes(
        &self,
        ws: &mut WatchSet,
        name: &str,
        tags: &[String],
        meta: &MetaFilter,
    ) -> (Index, Vec<ServiceNode>) {
        let tables = self.tables();
        let rows = self.joined_rows(tables.services_by_name.iter_prefix(&join(&[name])), tags, meta);
        let name = lower(name);
        ws.watch(Space::ServiceRows, name.as_bytes());
        ws.depend(Space::Service, name.as_bytes());
        let exists = tables.service_exists(&name);
        if !exists {
            ws.depend_tables(&CATALOG_TABLES);
        }
        (tables.service_index(&name, exists, &CATALOG_TABLES[1..]), rows)
    }

    /// Returns a service's mesh-capable endpoints: proxies, native instances and terminating
    /// gateways.
    pub fn connect_service_nodes(&self, ws: &mut WatchSet, name: &str) -> (Index, Vec<ServiceNode>) {
        let tables = self.tables();
        let gateways = self.gateways_of(ws, Kind::TerminatingGateway, name);
        let endpoints = tables.services_by_connect.iter_prefix(&join(&[name])).chain(self.instances_of(&gateways));
        let rows = self.joined_rows(endpoints, &[], &MetaFilter::new());
        let exists = tables.has_endpoint(name);
        let name = lower(name);
        ws.watch(Space::ConnectRows, name.as_bytes());
        ws.depend(Space::Service, name.as_bytes());
        if !exists {
            ws.depend_tables(&CATALOG_TABLES);
        }
        (gateways.index.max(tables.service_index(&name, exists, &CATALOG_TABLES[1..])), rows)
    }

    /// Returns a node by name, without setting a watch.
    pub fn node_by_name(&self, name: &str) -> Option<Arc<Node>> {
        self.tables().node(name).cloned()
    }

    /// Returns the node with this ID.
    pub fn node_with_id(&self, id: &str) -> Option<Arc<Node>> {
        if id.is_empty() { None } else { self.tables().node_by_id(id).cloned() }
    }

    /// Returns an instance by node and ID, without setting a watch.
    pub fn instance(&self, node: &str, id: &str) -> Option<Arc<NodeService>> {
        self.tables().service(node, id).cloned()
    }

    /// Returns a check by node and ID, without setting a watch.
    pub fn check(&self, node: &str, id: &str) -> Option<Arc<HealthCheck>> {
        self.tables().check(node, id).cloned()
    }

    /// Returns the index of the whole catalog, which advances with any change to a node, instance
    /// or check.
    pub fn catalog_index(&self, ws: &mut WatchSet) -> Index {
        const ALL: [Table; 3] = [Table::Nodes, Table::Services, Table::Checks];
        ALL.into_iter().for_each(|table| ws.watch_table(table));
        self.tables().indexes.max(&ALL)
    }

    /// Returns the first node, by name, that has this address.
    pub fn node_by_address(&self, address: &str) -> Option<Arc<Node>> {
        let mut nodes = self.tables().nodes.iter().map(|slot| &slot.value);
        nodes.find(|node| node.address == address).cloned()
    }
}
