//! The upstreams that proxies declare, and whether they are reachable. There may be a hundred
//! thousand proxies but few distinct upstreams, so proxies are indexed by upstream.

use crate::storage::index::Table;
use crate::storage::key::{Key, join};
use crate::storage::radix::{Entry, Slot};
use crate::storage::tables::{Rows, Tables};
use crate::{Snapshot, WatchSet};
use std::collections::BTreeSet;
use std::sync::Arc;
use tribune_mesh::Kind;
use tribune_mesh::chain::{Request, compile};
use tribune_mesh::gateways::explicit_services;
use tribune_mesh::set::service_defaults;
use tribune_types::service::{CONNECT_PROXY, Upstream};
use tribune_types::{Node, NodeService};

/// The proxies that list an upstream, by node, id.
pub type UpstreamProxies = Rows<Arc<NodeService>>;

/// Tables that determine the declared upstreams and their reachability.
const UPSTREAM_TABLES: [Table; 5] =
    [Table::Services, Table::ConfigEntries, Table::GatewayServices, Table::Peerings, Table::PreparedQueries];

/// Returns an upstream's index key. Upstreams with equal keys have the same destination.
fn key(upstream: &Upstream) -> Key {
    let kind = if upstream.is_service() { "" } else { &upstream.destination_type };
    join(&[kind, &upstream.destination_peer, &upstream.datacenter, &upstream.destination_name])
}

/// Returns an instance's upstreams. Only sidecar proxies have any.
fn declared_upstreams(row: &NodeService) -> &[Upstream] {
    if row.kind == CONNECT_PROXY { &row.proxy.upstreams } else { &[] }
}

impl Tables {
    /// Adds an instance to the upstream index.
    pub fn link_upstreams(&mut self, node: &str, row: &Arc<NodeService>) {
        for key in declared_upstreams(row).iter().map(key) {
            let mut users =
                self.proxies_by_upstream.get(&key).map_or_else(UpstreamProxies::default, |slot| slot.value.clone());
            users.insert(Slot::new(&join(&[node, &row.id]), row.clone()));
            self.proxies_by_upstream.insert(Slot::new(&key, users));
        }
    }

    /// Removes an instance from the upstream index.
    pub fn unlink_upstreams(&mut self, node: &str, row: &NodeService) {
        for key in declared_upstreams(row).iter().map(key) {
            let Some(mut users) = self.proxies_by_upstream.remove(&key).map(|slot| slot.value) else { continue };
            users.remove(&join(&[node, &row.id]));
            if !users.is_empty() {
                self.proxies_by_upstream.insert(Slot::new(&key, users));
            }
        }
    }
}

/// A service that a gateway's config entry names but that the gateway cannot reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnreachableService {
    /// Kind of the gateway.
    pub kind: String,
    /// Name of the gateway.
    pub gateway: String,
    /// Name of the service.
    pub service: String,
    /// Why the service is unreachable.
    pub reason: UnreachableReason,
}

/// An upstream, and the first of the proxies that list it.
#[derive(Clone)]
pub struct UpstreamUse {
    /// The upstream as this proxy declares it.
    pub upstream: Upstream,
    /// The proxy.
    pub proxy: Arc<NodeService>,
    /// The proxy's node.
    pub node: Arc<Node>,
    users: UpstreamProxies,
}

/// The reason why a service is unreachable in the mesh.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UnreachableReason {
    /// The named service has no instances and no other route to it.
    Unknown(String),
    /// The named service has instances, but none is in the mesh or behind a gateway.
    NotInMesh(String),
}

impl Snapshot {
    /// Returns each distinct upstream that proxies declare. Watches everything that affects its
    /// reachability.
    pub fn upstreams(&self, ws: &mut WatchSet) -> Vec<UpstreamUse> {
        UPSTREAM_TABLES.into_iter().for_each(|table| ws.watch_table(table));
        let used = |slot: &Slot<UpstreamProxies>| {
            let first = slot.value.iter().next()?;
            let upstream =
                declared_upstreams(&first.value).iter().find(|upstream| key(upstream)[..] == *slot.key())?.clone();
            Some(UpstreamUse {
                upstream,
                proxy: first.value.clone(),
                node: self.tables().node_of(first, 0).clone(),
                users: slot.value.clone(),
            })
        };
        self.tables().proxies_by_upstream.iter().filter_map(used).collect()
    }

    /// Returns the first proxy of each service that declares the same upstream, at most `max` of
    /// them.
    pub fn users_by_service(&self, used: &UpstreamUse, max: usize) -> Vec<UpstreamUse> {
        let mut services = BTreeSet::new();
        let user = |slot: &Slot<Arc<NodeService>>| UpstreamUse {
            proxy: slot.value.clone(),
            node: self.tables().node_of(slot, 0).clone(),
            ..used.clone()
        };
        let firsts = used.users.iter().filter(|slot| services.insert(&slot.value.proxy.destination_service_name));
        firsts.take(max).map(user).collect()
    }

    /// Returns why a service of this datacenter is unreachable. Returns `None` if it is reachable
    /// or may be, as when its discovery chain leads to another datacenter or peer.
    pub fn unreachable_reason(&self, service: &str, datacenter: &str) -> Option<UnreachableReason> {
        let is_reachable = |service: &str| self.tables().has_endpoint(service) || self.has_terminating_gateway(service);
        if is_reachable(service) {
            return None;
        }
        let request = Request { service: service.to_owned(), datacenter: datacenter.to_owned(), ..Request::default() };
        let chain = compile(self.tables(), &request).ok()?;
        if chain.local_targets().count() < chain.targets.len() {
            return None;
        }
        let names: Vec<&String> = chain.local_targets().map(|target| &target.service).collect();
        let missing = names.first().filter(|_| !names.iter().any(|name| is_reachable(name)))?;
        let cause = if self.tables().service_exists(missing) {
            UnreachableReason::NotInMesh
        } else {
            UnreachableReason::Unknown
        };
        Some(cause((*missing).clone()))
    }

    /// Returns the services that running gateways name but cannot reach. [`Snapshot::upstreams`]
    /// watches everything that this depends on.
    pub fn unreachable_gateway_services(&self, datacenter: &str) -> Vec<UnreachableService> {
        let tables = self.tables();
        let find_reason = |kind: &str, service: &str| {
            if kind != Kind::TerminatingGateway.name() {
                return self.unreachable_reason(service, datacenter);
            }
            let is_described =
                || service_defaults(tables, service).is_some_and(|defaults| defaults.destination.is_some());
            (!tables.service_exists(service) && !is_described()).then(|| UnreachableReason::Unknown(service.to_owned()))
        };
        let rows = explicit_services(tables).into_iter().filter(|row| tables.service_exists(&row.gateway.name));
        let unreachable = rows.filter_map(|row| {
            let cause = find_reason(&row.gateway_kind, &row.service.name)?;
            Some(UnreachableService {
                kind: row.gateway_kind,
                gateway: row.gateway.name,
                service: row.service.name,
                reason: cause,
            })
        });
        unreachable.collect()
    }

    /// Returns whether a terminating gateway with at least one instance links to the service.
    fn has_terminating_gateway(&self, service: &str) -> bool {
        let gateways = self.gateways_of(&mut WatchSet::none(), Kind::TerminatingGateway, service);
        self.instances_of(&gateways).next().is_some()
    }

    /// Returns whether a mesh service is imported from a peer.
    pub fn is_imported(&self, peer: &str, service: &str) -> bool {
        self.tables().peerings.catalogs.get(&join(&[peer])).is_some_and(|slot| slot.value.has_endpoint(service))
    }
}
