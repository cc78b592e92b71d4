//! Gateway-to-service mappings and the inputs of the service topology (`spec/mesh.md` 14,
//! `spec/http-api.md` 3.15).

use crate::catalog::MetaFilter;
use crate::storage::index::Table;
use crate::storage::key::{join, lower};
use crate::storage::radix::Slot;
use crate::storage::tables::Tables;
use crate::storage::watch::Space;
use crate::{Snapshot, WatchSet};
use std::cell::Cell;
use std::sync::Arc;
use tribune_mesh::gateways::{self, Catalog};
use tribune_mesh::topology::{Caller, Callers};
use tribune_mesh::{Entries, Kind};
use tribune_types::mesh::GatewayService;
use tribune_types::service::{CONNECT_PROXY, CONSUL_SERVICE, ConnectProxyConfig};
use tribune_types::{CheckServiceNode, Index, NodeService};

/// Tables that determine which services exist, their protocols, and which of them gateways link to.
const TOPOLOGY_TABLES: [Table; 3] = [Table::Services, Table::ConfigEntries, Table::GatewayServices];

impl Tables {
    /// Returns the distinct names of the services of a kind.
    fn names_of_kind(&self, kind: &str) -> Vec<String> {
        let mut names: Vec<String> = Vec::new();
        for slot in self.services_by_kind.iter_prefix(&join(&[kind])) {
            if names.last().is_none_or(|last| lower(last) != lower(&slot.value.service)) {
                names.push(slot.value.service.clone());
            }
        }
        names
    }

    /// Returns the services that a terminating gateway's wildcard expands to.
    pub fn terminating_wildcard_services(&self) -> Vec<String> {
        TrackedCatalog::new(self).wildcard_services(Kind::TerminatingGateway)
    }

    /// Returns whether the service has a mesh-capable endpoint.
    pub fn has_endpoint(&self, name: &str) -> bool {
        self.services_by_connect.iter_prefix(&join(&[name])).next().is_some()
    }
}

/// A catalog view for gateways that records whether it was read.
struct TrackedCatalog<'a> {
    tables: &'a Tables,
    accessed: Cell<bool>,
}

impl<'a> TrackedCatalog<'a> {
    fn new(tables: &'a Tables) -> TrackedCatalog<'a> {
        TrackedCatalog { tables, accessed: Cell::new(false) }
    }

    fn tables(&self) -> &'a Tables {
        self.accessed.set(true);
        self.tables
    }
}

impl Catalog for TrackedCatalog<'_> {
    fn wildcard_services(&self, gateway: Kind) -> Vec<String> {
        let mut names = self.tables().names_of_kind("");
        names.retain(|name| self.matches_wildcard(gateway, name));
        names
    }

    /// Ingress wildcards match mesh services; terminating wildcards match services that are not
    /// mesh-native.
    fn matches_wildcard(&self, gateway: Kind, service: &str) -> bool {
        let mut instances = self.tables().services_by_kind.iter_prefix(&join(&["", service]));
        let is_known = match gateway {
            Kind::TerminatingGateway => instances.any(|slot| !slot.value.connect.native),
            _ => instances.next().is_some() && self.tables.has_endpoint(service),
        };
        is_known && service != CONSUL_SERVICE
    }

    fn exists(&self, service: &str) -> bool {
        self.tables().service_exists(service)
    }
}

/// The gateways of one kind that link to a service.
pub struct LinkedGateways {
    kind: Kind,
    names: Vec<String>,
    /// Index of the last change to the set of gateways or their instances.
    pub index: Index,
}

impl Snapshot {
    /// Returns the gateways of a kind that link to a service.
    pub(crate) fn gateways_of(&self, ws: &mut WatchSet, kind: Kind, service: &str) -> LinkedGateways {
        let (tables, catalog) = (self.tables(), TrackedCatalog::new(self.tables()));
        let names = self.query_entries(ws, |entries| gateways::for_service(entries, &catalog, kind, service));
        ws.depend_tables(&[Table::GatewayServices]);
        let mut index = tables.indexes.table(Table::GatewayServices);
        if catalog.accessed.get() {
            // One of the gateways has a wildcard.
            ws.watch(Space::ServiceRows, lower(service).as_bytes());
            ws.watch(Space::ConnectRows, lower(service).as_bytes());
            ws.depend_tables(&TOPOLOGY_TABLES);
            index = tables.indexes.max(&TOPOLOGY_TABLES);
        }
        for name in &names {
            ws.watch(Space::Service, lower(name).as_bytes());
            index = index.max(tables.service_index(name, tables.service_exists(name), &[Table::Services]));
        }
        LinkedGateways { kind, names, index }
    }

    /// Iterates over the instances of these gateways.
    pub(crate) fn instances_of<'a>(
        &'a self,
        gateways: &'a LinkedGateways,
    ) -> impl Iterator<Item = &'a Slot<Arc<NodeService>>> {
        let instances = |name: &String| self.tables().services_by_name.iter_prefix(&join(&[name]));
        let found = gateways.names.iter().flat_map(instances);
        found.filter(|slot| slot.value.kind == gateways.kind.name())
    }

    /// Returns the instances, with nodes and checks, of the gateways of a kind that link to a
    /// service.
    pub fn gateway_nodes(
        &self,
        ws: &mut WatchSet,
        kind: Kind,
        service: &str,
        meta: &MetaFilter,
    ) -> (Index, Vec<CheckServiceNode>) {
        let gateways = self.gateways_of(ws, kind, service);
        (gateways.index, self.with_checks(self.instances_of(&gateways), 1, &[], meta))
    }

    /// Returns the services linked to a gateway, or to any gateway if `gateway` is `None`.
    pub fn gateway_services(&self, ws: &mut WatchSet, gateway: Option<&str>) -> (Index, Vec<GatewayService>) {
        let catalog = TrackedCatalog::new(self.tables());
        let rows = self.query_entries(ws, |entries| match gateway {
            Some(name) => gateways::services(entries, &catalog, name),
            None => gateways::all_services(entries, &catalog, &gateways::KINDS),
        });
        let tables = if catalog.accessed.get() { &TOPOLOGY_TABLES[..] } else { &[Table::GatewayServices] };
        tables.iter().for_each(|table| ws.watch_table(*table));
        (self.tables().indexes.max(tables), rows)
    }

    /// Returns the catalog data from which upstreams and downstreams are computed.
    pub fn topology_inputs(&self, ws: &mut WatchSet) -> (Index, Callers) {
        let tables = self.tables();
        let caller = |proxy: &ConnectProxyConfig| {
            let listed = proxy.upstreams.iter().filter(|to| to.is_service() && to.destination_peer.is_empty());
            Caller {
                service: proxy.destination_service_name.clone(),
                upstreams: listed.map(|to| to.destination_name.clone()).collect(),
                mode: proxy.mode.clone(),
            }
        };
        let proxies = tables.services_by_kind.iter_prefix(&join(&[CONNECT_PROXY]));
        let mut services = tables.names_of_kind("");
        services.retain(|name| tables.has_endpoint(name));
        let ingress_kinds = [Kind::IngressGateway, Kind::BoundApiGateway];
        let entries: &dyn Entries = tables;
        let inputs = Callers {
            proxies: proxies.map(|slot| caller(&slot.value.proxy)).collect(),
            services,
            gateways: gateways::all_services(entries, &TrackedCatalog::new(tables), &ingress_kinds),
        };
        TOPOLOGY_TABLES.into_iter().for_each(|table| ws.watch_table(table));
        (tables.indexes.max(&TOPOLOGY_TABLES), inputs)
    }

    /// Returns the names of the services of a kind. The empty kind selects typical services.
    pub fn names_of_kind(&self, ws: &mut WatchSet, kind: &str) -> (Index, Vec<String>) {
        ws.watch_table(Table::Services);
        (self.tables().indexes.table(Table::Services), self.tables().names_of_kind(kind))
    }
}
