//! Computes what is sent to a peer: the exported services with one summary check per instance, and
//! the mesh gateways through which their proxies are reached (`spec/mesh.md` 16.5).

use super::{local_root_pems, server_addresses};
use crate::Server;
use crate::mesh::exported;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use tribune_mesh::Kind;
use tribune_mesh::chain::{Request, compile};
use tribune_mesh::set::{protocol_of, proxy_defaults};
use tribune_peering::TrustBundle;
use tribune_rpc::peerstream::messages::{Resource, Response, Topic};
use tribune_state::{MetaFilter, Snapshot, WatchSet};
use tribune_types::service::{CONNECT_PROXY, CONSUL_SERVICE, MESH_GATEWAY, PROXY_SUFFIX, ServiceConnect};
use tribune_types::spiffe::{SpiffeId, Subject, peered_sni};
use tribune_types::virtual_ip::TAGGED;
use tribune_types::{CheckServiceNode, HealthCheck, Index, Node, NodeService};

/// Names of the singleton resources.
const LIST: &str = "exported-service-list";
const ROOTS: &str = "roots";
const ADDRESSES: &str = "server-addrs";

/// Tracks the resources sent to one peer.
pub struct Exports {
    server: Server,
    /// Local name of the peer.
    peer: String,
    sent: BTreeMap<Item, SentResource>,
    hasher: RandomState,
    nonce: u64,
}

struct SentResource {
    /// Hash of the bytes that were sent.
    hash: u64,
    /// Watches on the state that the resource was built from.
    watch: WatchSet,
}

/// Identifies a resource that may be sent to a peer.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Item {
    topic: Topic,
    name: String,
    /// Set if the resource lists the proxies of this service.
    proxies_of: Option<String>,
}

impl Item {
    fn new(topic: Topic, name: &str) -> Item {
        Item { topic, name: name.to_owned(), proxies_of: None }
    }

    fn proxies(service: &str) -> Item {
        let proxies_of = Some(service.to_owned());
        Item { topic: Topic::Service, name: format!("{service}{PROXY_SUFFIX}"), proxies_of }
    }
}

impl Exports {
    /// Creates a tracker for a stream on which nothing has been sent.
    pub fn new(server: Server, peer: &str) -> Exports {
        Exports { server, peer: peer.to_owned(), sent: BTreeMap::new(), hasher: RandomState::new(), nonce: 0 }
    }

    /// Returns the services exported to the peer.
    fn services(&self, state: &Snapshot, watch: &mut WatchSet) -> Vec<String> {
        services_for(state, watch, &self.peer).1
    }

    /// Returns the resources of the subscribed topics, a watch for changes to them, and the
    /// exported service names.
    pub fn items(&mut self, topics: &BTreeSet<Topic>) -> (BTreeSet<Item>, WatchSet, Vec<String>) {
        let (services, watch) = self.server.store().read(|state, watch| {
            // Any change to the catalog or the CA roots may affect a resource.
            state.catalog_index(watch);
            state.ca_roots(watch);
            self.services(state, watch)
        });
        let mut items = BTreeSet::new();
        for topic in topics {
            match topic {
                Topic::Services => drop(items.insert(Item::new(*topic, LIST))),
                Topic::Roots => drop(items.insert(Item::new(*topic, ROOTS))),
                Topic::Addresses => drop(items.insert(Item::new(*topic, ADDRESSES))),
                Topic::Service => {
                    items.extend(services.iter().flat_map(|name| [Item::new(*topic, name), Item::proxies(name)]));
                }
            }
        }
        self.sent.retain(|item, _| items.contains(item));
        (items, watch, services)
    }

    /// Returns an update for `item`, or `None` if it is unchanged since it was last sent.
    pub fn next_update(&mut self, item: &Item) -> Option<Response> {
        let sent = self.sent.get(item);
        if sent.is_some_and(|sent| sent.watch.is_current()) {
            return None;
        }
        let (resource, watch) = self.server.store().read(|state, watch| self.resource(state, watch, item));
        let bytes = resource?.encode();
        let hash = self.hasher.hash_one(&bytes);
        let same = sent.is_some_and(|sent| sent.hash == hash);
        self.sent.insert(item.clone(), SentResource { hash, watch });
        if same {
            return None;
        }
        self.nonce += 1;
        Some(Response::new(self.nonce, item.topic, &item.name, bytes))
    }

    fn resource(&self, state: &Snapshot, watch: &mut WatchSet, item: &Item) -> Option<Resource> {
        Some(match item.topic {
            Topic::Services => Resource::Services(self.services(state, watch)),
            Topic::Roots => Resource::Roots(TrustBundle {
                trust_domain: self.server.local_trust_domain(state).ok()?,
                root_pems: local_root_pems(state, watch),
                ..TrustBundle::default()
            }),
            Topic::Addresses => Resource::Addresses(server_addresses(state, watch)),
            Topic::Service => Resource::Service(match &item.proxies_of {
                Some(service) => self.proxies(state, watch, service)?,
                None => instances(state, watch, &item.name),
            }),
        })
    }

    /// Presents the mesh gateways as the proxies of a service, because peers reach it through them.
    /// The list is empty if the service is not in the mesh. Returns `None` if the CA is not
    /// initialized.
    fn proxies(&self, state: &Snapshot, watch: &mut WatchSet, service: &str) -> Option<Vec<CheckServiceNode>> {
        let (_, endpoints) = state.connect_check_service_nodes(watch, service, &[], &MetaFilter::new());
        if endpoints.is_empty() {
            // An empty list retracts what was sent before.
            return Some(Vec::new());
        }
        let domain = self.server.local_trust_domain(state).ok()?;
        let datacenter = &self.server.config().datacenter;
        let identity = |subject| SpiffeId { host: domain.clone(), datacenter: datacenter.clone(), subject }.uri();
        let protocol =
            |entries: &dyn tribune_mesh::Entries| protocol_of(entries, proxy_defaults(entries).as_ref(), service);
        let callees = callees(state, watch, datacenter, service).1.into_iter().map(Subject::Service);
        let ids: Vec<String> = callees.chain([Subject::MeshGateway]).map(identity).collect();
        let meta = serde_json::json!({
            "SNI": [peered_sni(service, &self.peer, &domain)],
            "SpiffeID": ids,
            "Protocol": state.with_config_entries(watch, protocol).1,
        });
        let (_, gateways) = state.service_dump(watch, Some(MESH_GATEWAY));
        let proxy = |(number, gateway): (usize, CheckServiceNode)| {
            let source = &gateway.service;
            let mut row = NodeService {
                kind: CONNECT_PROXY.into(),
                id: format!("{service}{PROXY_SUFFIX}-instance-{number}"),
                service: format!("{service}{PROXY_SUFFIX}"),
                address: source.address.clone(),
                tagged_addresses: source.tagged_addresses.clone(),
                port: source.port,
                weights: source.weights,
                connect: ServiceConnect { peer_meta: Some(Box::new(meta.clone())), ..ServiceConnect::default() },
                ..NodeService::default()
            };
            service.clone_into(&mut row.proxy.destination_service_name);
            row.proxy.destination_service_id = format!("{service}-instance-{number}");
            exported_instance(&gateway, row)
        };
        Some(gateways.into_iter().enumerate().map(proxy).collect())
    }
}

/// Returns the services exported to a peer.
pub fn services_for(state: &Snapshot, watch: &mut WatchSet, peer: &str) -> (Index, Vec<String>) {
    let (index, all) = exported(state, watch);
    let to_peer = all.into_values().filter(|(name, peers)| peers.contains(peer) && name != CONSUL_SERVICE);
    (index, to_peer.map(|(name, _)| name).collect())
}

/// Returns the local services that receive a service's traffic: the targets of its discovery chain,
/// or else the service itself.
pub fn callees(state: &Snapshot, watch: &mut WatchSet, datacenter: &str, service: &str) -> (Index, BTreeSet<String>) {
    let request = Request { service: service.to_owned(), datacenter: datacenter.to_owned(), ..Request::default() };
    let chain = |entries: &dyn tribune_mesh::Entries| {
        let kinds = [Kind::ServiceRouter, Kind::ServiceSplitter, Kind::ServiceResolver];
        let has_routing = kinds.iter().any(|kind| entries.named(*kind, service).is_some());
        if has_routing { compile(entries, &request).ok() } else { None }
    };
    let (index, chain) = state.with_config_entries(watch, chain);
    let names = match chain {
        Some(chain) => chain.local_targets().map(|target| target.service.clone()).collect(),
        None => BTreeSet::from([service.to_owned()]),
    };
    (index, names)
}

/// Returns the instances of a service without their cluster-local fields.
fn instances(state: &Snapshot, watch: &mut WatchSet, service: &str) -> Vec<CheckServiceNode> {
    let (_, rows) = state.check_service_nodes(watch, service, &[], &MetaFilter::new());
    let typical = rows.iter().filter(|row| row.service.kind.is_empty());
    let stripped = typical.map(|row| {
        let source = &row.service;
        let mut tagged_addresses = source.tagged_addresses.clone();
        tagged_addresses.iter_mut().for_each(|tagged| drop(tagged.remove(TAGGED)));
        let service = NodeService {
            id: source.id.clone(),
            service: source.service.clone(),
            tags: source.tags.clone(),
            address: source.address.clone(),
            tagged_addresses,
            meta: source.meta.clone(),
            port: source.port,
            socket_path: source.socket_path.clone(),
            weights: source.weights,
            enable_tag_override: source.enable_tag_override,
            locality: source.locality.clone(),
            ..NodeService::default()
        };
        exported_instance(row, service)
    });
    stripped.collect()
}

/// Builds an exported instance, whose checks are replaced by one summary check.
fn exported_instance(row: &CheckServiceNode, service: NodeService) -> CheckServiceNode {
    let check = HealthCheck {
        node: row.node.node.clone(),
        check_id: format!("{}:overall-check", service.id),
        name: "overall-check".into(),
        status: overall(&row.checks).into(),
        service_id: service.id.clone(),
        service_name: service.service.clone(),
        ..HealthCheck::default()
    };
    let node = Node { create_index: 0, modify_index: 0, ..Node::clone(&row.node) };
    CheckServiceNode { node: Arc::new(node), service: Arc::new(service), checks: vec![Arc::new(check)] }
}

/// Returns the worst status among the checks.
fn overall(checks: &[Arc<HealthCheck>]) -> &'static str {
    if checks.iter().any(|check| check.is_maintenance()) {
        return "maintenance";
    }
    let has = |status: &str| checks.iter().any(|check| check.status == status);
    let worst = ["critical", "warning"].into_iter().find(|status| has(status));
    worst.unwrap_or("passing")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overall_check_has_the_worst_status() {
        let check = |id: &str, status: &str| {
            Arc::new(HealthCheck { check_id: id.into(), status: status.into(), ..HealthCheck::default() })
        };
        let cases = [
            (vec![], "passing"),
            (vec![check("a", "passing"), check("b", "warning")], "warning"),
            (vec![check("a", "critical"), check("b", "warning")], "critical"),
            (vec![check("a", "passing"), check("_service_maintenance:web", "critical")], "maintenance"),
        ];
        for (checks, expected) in cases {
            assert_eq!(overall(&checks), expected);
        }
    }
}
