//! Validates and stores the resources received from a peer. Names, counts and sizes are limited,
//! and the state store keeps each peer's data separate.

use crate::Server;
use crate::reads::offload::run_offloaded;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use tribune_pacing::{RateLimit, TokenBucket};
use tribune_peering::requests::{ImportRequest, PeeringWrite, check_address};
use tribune_peering::{Peering, TrustBundle};
use tribune_rpc::peerstream::messages::{Resource, Response};
use tribune_state::{Command, MetaFilter, WatchSet};
use tribune_telemetry::limits;
use tribune_tls::pem;
use tribune_types::bounds::REPEATED_BYTES;
use tribune_types::name::{folded, is_same};
use tribune_types::service::{CONNECT_PROXY, PROXY_SUFFIX};
use tribune_types::{CheckServiceNode, HealthCheck, Node, NodeService};

/// Maximum number of services per peer, including proxies.
const MAX_SERVICES: usize = 8192;

/// Maximum total size of a peer's services, as encoded on the wire.
const MAX_IMPORTED_BYTES: usize = 64 << 20;

/// Rate limit for a peer's writes. Excess writes are delayed.
const WRITE_RATE: RateLimit = RateLimit { per_second: 200.0, burst: 2000.0 };

/// Maximum number of checks per instance. A peer normally sends one.
const MAX_CHECKS: usize = 64;

/// Maximum size of the tags that the checks of one service copy from their instances, beyond the
/// first check of each.
const MAX_COPIED_TAG_BYTES: usize = 4 << 20;

/// Resources above this size are decoded off the runtime threads.
const INLINE_BYTES: usize = 64 << 10;

/// Maximum number of roots, and of addresses.
const MAX_ENTRIES: usize = 64;

/// Maximum length of a service, node or instance name.
const MAX_NAME_BYTES: usize = 512;

/// Maximum length of a trust domain, which is a host name.
const MAX_DOMAIN_BYTES: usize = 253;

/// Tracks the resources imported from one peer.
pub struct Imports {
    server: Server,
    peering: Peering,
    /// Size and hash of each service.
    imported: BTreeMap<String, (usize, u64)>,
    hasher: RandomState,
    limiter: TokenBucket,
}

/// Returns an error if `found` exceeds the limit.
fn check_limit(what: &str, found: usize, max: usize) -> Result<(), String> {
    if found <= max {
        return Ok(());
    }
    limits::PEER_INPUT.exceeded();
    Err(format!("{found} {what}, more than {max}"))
}

/// Rejects names that are empty, too long or contain control characters.
fn validate_name(what: &str, name: &str) -> Result<(), String> {
    check_limit("bytes of a name", name.len(), MAX_NAME_BYTES)?;
    match name.is_empty() || name.chars().any(char::is_control) {
        true => Err(format!("{name:?} is not the name of a {what}")),
        false => Ok(()),
    }
}

/// Validates a trust domain, which is later embedded in RBAC rules.
fn check_domain(name: &str) -> Result<(), String> {
    check_limit("bytes of a trust domain", name.len(), MAX_DOMAIN_BYTES)?;
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    match !name.is_empty() && name.bytes().all(fits) {
        true => Ok(()),
        false => Err(format!("{name:?} is not the name of a trust domain")),
    }
}

impl Imports {
    /// Creates a tracker. Data imported over earlier streams counts towards the limits.
    pub async fn new(server: Server, peering: Peering) -> Imports {
        let catalog = server.store().snapshot().peer_catalog(&mut WatchSet::none(), &peering.name);
        let names = catalog.service_names(&mut WatchSet::none()).1;
        // Each node is stored once, so it counts once, however many instances and services it has.
        let mut counted = BTreeSet::new();
        let no_node = Arc::new(Node::default());
        let mut size = |name: &str| {
            let (_, mut rows) = catalog.check_service_nodes(&mut WatchSet::none(), name, &[], &MetaFilter::new());
            for row in rows.iter_mut().filter(|row| !counted.insert(row.node.node.clone())) {
                row.node = Arc::clone(&no_node);
            }
            rows.into_iter().map(|row| Resource::Service(vec![row]).encode().len()).sum::<usize>()
        };
        let mut imported = BTreeMap::new();
        if !names.is_empty() {
            let sizes = names.iter().map(|name| (folded(name).into_owned(), (size(name), 0)));
            run_offloaded(|| imported.extend(sizes)).await;
        }
        Imports { server, peering, imported, hasher: RandomState::new(), limiter: TokenBucket::new(WRITE_RATE) }
    }

    /// Validates and stores a resource.
    ///
    /// # Errors
    /// Returns the reason for rejecting it, which is sent to the peer in a NACK.
    pub async fn handle_update(&mut self, response: &Response) -> Result<(), String> {
        let bytes = response.resource.as_ref().map_or(&[][..], |any| &any.value);
        let fingerprint = (bytes.len(), self.hasher.hash_one(bytes));
        let read = || Resource::from_response(response);
        let resource = if bytes.len() > INLINE_BYTES { run_offloaded(read).await } else { read() };
        match resource? {
            Resource::Service(instances) => self.import_service(&response.id, instances, fingerprint).await,
            Resource::Services(names) => self.retain_services(names).await,
            Resource::Roots(bundle) => self.import_roots(bundle).await,
            Resource::Addresses(addresses) => self.import_addresses(addresses).await,
        }
    }

    async fn apply(&self, command: Command) -> Result<(), String> {
        self.server.apply(command, "").await.map(drop).map_err(|error| error.message)
    }

    async fn import_service(
        &mut self,
        name: &str,
        instances: Vec<CheckServiceNode>,
        fingerprint: (usize, u64),
    ) -> Result<(), String> {
        validate_name("service", name)?;
        let key = folded(name).into_owned();
        if self.imported.get(&key) == Some(&fingerprint) {
            return Ok(());
        }
        let others = self.imported.iter().filter(|(other, _)| **other != key);
        let (count, bytes) =
            others.fold((1, fingerprint.0), |(count, bytes), (_, (size, _))| (count + 1, bytes + size));
        check_limit("services", count, MAX_SERVICES)?;
        check_limit("bytes of services", bytes, MAX_IMPORTED_BYTES)?;
        let instances = instances.into_iter().map(|instance| sanitize(name, &instance));
        let mut instances = instances.collect::<Result<Vec<_>, _>>()?;
        check_limit("bytes of tags in checks", instances.iter().map(copied_tag_bytes).sum(), MAX_COPIED_TAG_BYTES)?;
        deduplicate_nodes(&mut instances);
        let is_removed = instances.is_empty();
        if is_removed && !self.imported.contains_key(&key) {
            return Ok(());
        }
        self.import(name, instances).await?;
        match is_removed {
            true => drop(self.imported.remove(&key)),
            false => drop(self.imported.insert(key, fingerprint)),
        }
        Ok(())
    }

    async fn import(&mut self, service: &str, instances: Vec<CheckServiceNode>) -> Result<(), String> {
        self.limiter.acquire().await;
        let (peer_id, service) = (self.peering.id.clone(), service.to_owned());
        let request = ImportRequest { peer_id, service, instances, ..ImportRequest::default() };
        self.apply(Command::Import(Box::new(request))).await
    }

    /// Deletes the imported services that are not in `names`, along with their proxies.
    async fn retain_services(&mut self, names: Vec<String>) -> Result<(), String> {
        check_limit("services", names.len(), MAX_SERVICES)?;
        let listed: BTreeSet<String> = names.iter().map(|name| folded(name).into_owned()).collect();
        let is_listed = |name: &String| {
            listed.contains(name) || name.strip_suffix(PROXY_SUFFIX).is_some_and(|service| listed.contains(service))
        };
        let unlisted: Vec<String> = self.imported.keys().filter(|name| !is_listed(name)).cloned().collect();
        for name in unlisted {
            self.import(&name, Vec::new()).await?;
            self.imported.remove(&name);
        }
        Ok(())
    }

    /// Applies `change` to the stored peering and writes it if it differs.
    async fn update(&mut self, change: impl FnOnce(&mut Peering)) -> Result<(), String> {
        let stored = self.server.store().snapshot().peering_with_id(&self.peering.id);
        let stored = stored.filter(|row| row.is_active()).ok_or("the peering has ended")?;
        let mut row = Peering::clone(&stored);
        change(&mut row);
        if row == *stored {
            return Ok(());
        }
        self.apply(Command::Peering(Box::new(PeeringWrite { peering: row, secrets: None }))).await
    }

    async fn import_roots(&mut self, bundle: TrustBundle) -> Result<(), String> {
        check_limit("roots", bundle.root_pems.len(), MAX_ENTRIES)?;
        check_domain(&bundle.trust_domain)?;
        if bundle.root_pems.is_empty() || bundle.root_pems.iter().any(|pem| pem::certificates(pem.as_bytes()).is_err())
        {
            return Err("the roots are not valid certificates".into());
        }
        if bundle.trust_domain.eq_ignore_ascii_case(&self.local_trust_domain()?) {
            return Err("the peer claims the trust domain of this cluster".into());
        }
        let pems = bundle.root_pems.clone();
        let (exported_partition, peer_name) = (String::new(), self.peering.name.clone());
        // Normalize the case, so that later comparisons match.
        let trust_domain = bundle.trust_domain.to_ascii_lowercase();
        let bundle = TrustBundle { peer_name, exported_partition, trust_domain, ..bundle };
        let stored = self.server.store().snapshot().trust_bundles(&mut WatchSet::none()).1;
        // One cluster may be peered under two names, but no other cluster may claim its trust
        // domain.
        let is_claimed = |row: &Arc<TrustBundle>| {
            row.peer_name != bundle.peer_name
                && row.trust_domain.eq_ignore_ascii_case(&bundle.trust_domain)
                && !row.root_pems.iter().any(|root| bundle.root_pems.contains(root))
        };
        if let Some(other) = stored.iter().find(|row| is_claimed(row)) {
            return Err(format!("trust domain {} belongs to peer {}", bundle.trust_domain, other.peer_name));
        }
        let is_known = |row: &Arc<TrustBundle>| {
            row.peer_name == bundle.peer_name
                && row.trust_domain == bundle.trust_domain
                && row.root_pems == bundle.root_pems
        };
        if !stored.iter().any(is_known) {
            self.apply(Command::TrustBundle(Box::new(bundle))).await?;
        }
        self.update(|row| row.peer_ca_pems = pems).await
    }

    fn local_trust_domain(&self) -> Result<String, String> {
        self.server.local_trust_domain(&self.server.store().snapshot()).map_err(|error| error.message)
    }

    async fn import_addresses(&mut self, import_addresses: Vec<String>) -> Result<(), String> {
        check_limit("addresses", import_addresses.len(), MAX_ENTRIES)?;
        import_addresses.iter().try_for_each(|address| check_address(address)).map_err(|error| error.to_string())?;
        if !self.peering.dials() || import_addresses.is_empty() {
            return Ok(());
        }
        self.update(|row| row.peer_server_addresses = import_addresses).await
    }
}

/// Returns the memory for the copies of an instance's tags in its second and later checks.
fn copied_tag_bytes(instance: &CheckServiceNode) -> usize {
    let tags: usize = instance.service.tags.iter().flatten().map(|tag| size_of::<String>() + tag.len()).sum();
    tags * instance.checks.len().saturating_sub(1)
}

/// Leaves each node in the last instance on it, whose version wins, and only its name and ID in the
/// others. The log entry then contains each node once, and servers of older versions, which write
/// every copy in order, reach the same result.
fn deduplicate_nodes(instances: &mut [CheckServiceNode]) {
    let mut references: BTreeMap<String, Arc<Node>> = BTreeMap::new();
    for instance in instances.iter_mut().rev() {
        let key = folded(&instance.node.node).into_owned();
        if let Some(reference) = references.get(&key) {
            instance.node = Arc::clone(reference);
        } else {
            let (node, id) = (instance.node.node.clone(), instance.node.id.clone());
            references.insert(key, Arc::new(Node { node, id, ..Node::default() }));
        }
    }
}

/// Returns the size of the fields of a node, which responses and snapshots repeat for each instance
/// on it.
fn node_bytes(node: &Node) -> usize {
    let pairs = node.meta.iter().chain(&node.tagged_addresses).flatten().map(|(key, value)| key.len() + value.len());
    let locality = node.locality.iter().map(|locality| locality.region.len() + locality.zone.len());
    node.node.len() + node.address.len() + node.datacenter.len() + pairs.chain(locality).sum::<usize>()
}

/// Validates and sanitizes an instance received from a peer.
fn sanitize(service: &str, received: &CheckServiceNode) -> Result<CheckServiceNode, String> {
    let row = &*received.service;
    if !is_same(&row.service, service) {
        return Err(format!("an instance of {:?} among those of {service:?}", row.service));
    }
    if !matches!(row.kind.as_str(), "" | CONNECT_PROXY) {
        return Err(format!("unexpected kind of service {:?}", row.kind));
    }
    validate_name("node", &received.node.node)?;
    check_limit("bytes of a node", node_bytes(&received.node), REPEATED_BYTES)?;
    validate_name("service", &row.id)?;
    check_limit("checks of an instance", received.checks.len(), MAX_CHECKS)?;
    // Drop an invalid node ID, which the state store would otherwise treat as a real one.
    let id = if tribune_types::validate::check_uuid(&received.node.id).is_ok() {
        received.node.id.clone()
    } else {
        String::new()
    };
    let port = if (0..=65535).contains(&row.port) { row.port } else { 0 };
    let check = |check: &Arc<HealthCheck>| -> Result<Arc<HealthCheck>, String> {
        validate_name("check", &check.check_id)?;
        Ok(Arc::new(HealthCheck {
            node: received.node.node.clone(),
            service_id: row.id.clone(),
            ..HealthCheck::clone(check)
        }))
    };
    Ok(CheckServiceNode {
        node: Arc::new(Node { id, ..Node::clone(&received.node) }),
        service: Arc::new(NodeService { port, ..row.clone() }),
        checks: received.checks.iter().map(check).collect::<Result<_, String>>()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn instance() -> CheckServiceNode {
        CheckServiceNode {
            node: Arc::new(Node { node: "n".into(), id: "no uuid".into(), ..Node::default() }),
            service: Arc::new(NodeService {
                id: "a".into(),
                service: "web".into(),
                port: -7,
                ..NodeService::default()
            }),
            checks: vec![Arc::new(HealthCheck {
                check_id: "c".into(),
                node: "other".into(),
                ..HealthCheck::default()
            })],
        }
    }

    #[test]
    fn a_log_entry_contains_each_node_once() {
        let on = |name: &str, address: &str| {
            let node = Node { node: name.into(), address: address.into(), ..Node::default() };
            CheckServiceNode { node: Arc::new(node), ..instance() }
        };
        let mut instances = [on("A", "first"), on("b", "only"), on("a", "last")];
        deduplicate_nodes(&mut instances);
        let nodes = instances.each_ref().map(|row| (row.node.node.as_str(), row.node.address.as_str()));
        assert_eq!(nodes, [("a", ""), ("b", "only"), ("a", "last")]);
    }

    #[test]
    fn trust_domain_must_be_a_host_name() {
        for good in ["11111111-2222-3333-4444-555555555555.consul", "A_b.example"] {
            assert_eq!(check_domain(good), Ok(()));
        }
        for bad in ["", "a.consul/ns/default/dc/dc1/svc/web", "a.*", "a b", "\u{e4}", &"a".repeat(254)] {
            assert!(check_domain(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn instance_cannot_affect_other_nodes_or_services() {
        let row = sanitize("web", &instance()).expect("an instance");
        assert_eq!((row.node.id.as_str(), row.service.port), ("", 0));
        assert_eq!((row.checks[0].node.as_str(), row.checks[0].service_id.as_str()), ("n", "a"));
        let cases: [fn(&mut CheckServiceNode); 6] = [
            |row| Arc::make_mut(&mut row.service).service = "db".into(),
            |row| Arc::make_mut(&mut row.service).kind = "mesh-gateway".into(),
            |row| Arc::make_mut(&mut row.service).id.clear(),
            |row| Arc::make_mut(&mut row.node).node.clear(),
            |row| Arc::make_mut(&mut row.node).node = "x".repeat(513),
            |row| row.checks = vec![row.checks[0].clone(); 65],
        ];
        for change in cases {
            let mut bad = instance();
            change(&mut bad);
            assert!(sanitize("web", &bad).is_err(), "{bad:?}");
        }
    }
}
