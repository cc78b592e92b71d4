//! Proxy configuration for mesh gateways, which forward mTLS connections between datacenters
//! without decrypting them. The SNI selects either a local service or the gateways of another
//! datacenter, and nothing else is reachable (`spec/mesh.md` 14).

use crate::compute::{LocalIdentity, Parts, StateBuilder, identity, merged_registration};
use crate::data_sources::{Inputs, InstancesKey, Missing};
use crate::gateway::{ServiceSubset, listen_addresses, listener, public, service_subsets};
use crate::routes::{Clusters, RouteBuilder, endpoint};
use crate::upstream::chain_key;
use crate::{peers, servers};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tribune_mesh::entries::ServiceResolver;
use tribune_mesh::entries::defaults::UpstreamSettings;
use tribune_mesh::proxy_state::*;
use tribune_types::NodeService;
use tribune_types::federation::exposes_servers;
use tribune_types::name::is_same;
use tribune_types::service::{CONSUL_SERVICE, MESH_GATEWAY, PROXY_SUFFIX};
use tribune_types::spiffe::peered_sni;

/// Maximum number of services reachable through a gateway.
const MAX_SERVICES: usize = 5000;

/// Maximum number of mesh gateway service names queried per datacenter.
const MAX_GATEWAY_NAMES: usize = 20;

/// Timeout for connecting to an instance or gateway.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the endpoints of a datacenter's mesh gateways, as reachable from the local datacenter.
///
/// # Errors
/// Returns an error if they are not known.
pub fn gateways(
    inputs: &Inputs<'_>,
    local_identity: &LocalIdentity,
    datacenter: &str,
) -> Result<Vec<Endpoint>, Missing> {
    let is_remote = datacenter != local_identity.datacenter;
    let query_datacenter = if is_remote { datacenter.to_owned() } else { String::new() };
    let names = inputs.mesh_gateways(query_datacenter.clone())?;
    let key = |name: &String| InstancesKey {
        service: name.clone(),
        datacenter: query_datacenter.clone(),
        ..InstancesKey::default()
    };
    // Old agents ignore the filter and list all services, so try the default name first.
    let (usual, others): (Vec<_>, Vec<_>) = names.iter().partition(|name| *name == MESH_GATEWAY);
    let results: Vec<_> =
        usual.into_iter().chain(others).take(MAX_GATEWAY_NAMES).map(|name| inputs.members(key(name))).collect();
    let mut endpoints = Vec::new();
    for rows in results {
        let gateways = rows?.iter().filter(|row| row.service.kind == MESH_GATEWAY);
        endpoints.extend(gateways.filter_map(|row| endpoint(row, is_remote, false)));
    }
    Ok(endpoints)
}

/// Computes the configuration of a mesh gateway.
pub fn compute(inputs: &Inputs<'_>, gateway: &NodeService, before: &ProxyState) -> Option<ProxyState> {
    let name = &gateway.service;
    // Request all inputs before returning early, so that their queries run concurrently.
    let (merged, identity) = (merged_registration(inputs, gateway), identity(inputs, name, inputs.leaf(name.clone())));
    let services = inputs.services(String::new());
    let (resolvers, datacenters) = (inputs.resolvers(()), inputs.datacenters(()));
    let exposes_servers = exposes_servers(gateway);
    if exposes_servers {
        servers::request_inputs(inputs);
    }
    let (merged, (identity, local_identity)) = (merged.ok()?, identity.ok()?);
    let (services, resolvers) = (services.ok()?, resolvers.ok()?);
    let mut state = StateBuilder::new(before);
    let is_routable = |name: &&String| *name != CONSUL_SERVICE && !is_proxy(name);
    for service in services.iter().filter(is_routable).take(MAX_SERVICES) {
        let resolver = resolvers.iter().find(|resolver| is_same(&resolver.name, service));
        state.add(service, local_service(inputs, &local_identity, service, resolver));
    }
    for datacenter in datacenters.into_iter().flatten().filter(|datacenter| **datacenter != local_identity.datacenter) {
        state.add(&format!("*.{datacenter}"), remote_datacenter(inputs, &local_identity, datacenter, exposes_servers));
    }
    if exposes_servers {
        state.add(servers::NAME, servers::server_routes(inputs, &local_identity));
    }
    for peer in peers::list(inputs).unwrap_or_default() {
        for service in peer.exported.iter().take(MAX_SERVICES) {
            let name = format!("exported~{service}.{}", peer.name);
            state.add(&name, exported(inputs, &local_identity, &name, service, &peer.name));
        }
        let services = inputs.services(peer.name.clone()).map_or(&[][..], Vec::as_slice);
        for service in services.iter().filter(is_routable).take(MAX_SERVICES) {
            let name = format!("imported~{service}.{}", peer.name);
            state.add(&name, imported(inputs, &local_identity, &name, service, &peer.name));
        }
    }
    state.add("", Ok(public(&listen_addresses(&merged), &Accept::BySni, Protocol::Tcp)));
    Some(state.into_proxy_state(Some(identity), &merged))
}

/// Returns whether a service name is that of a sidecar proxy.
pub fn is_proxy(name: &str) -> bool {
    name.ends_with(PROXY_SUFFIX)
}

/// Builds a TLS passthrough listener for these SNI names, and its cluster.
pub fn passthrough(name: String, names: Vec<String>, endpoints: Vec<Endpoint>) -> Parts {
    let split = Split { cluster: name.clone(), weight: 1, ..Split::default() };
    let routes = vec![Route { splits: vec![split], ..Route::default() }];
    let listener = listener(name.clone(), Bind::Sni(names), Accept::Plain, Protocol::Tcp);
    let cluster = Cluster {
        targets: vec![Arc::new(Target { name: name.clone(), endpoints, ..Target::default() })],
        protocol: Protocol::Tcp,
        connect_timeout: CONNECT_TIMEOUT,
        balance: Balance::default(),
        limits: Limits::default(),
        ejection: Some(Ejection::default()),
    };
    Parts { listeners: vec![Listener { routes, ..listener }], clusters: [(name, Arc::new(cluster))].into() }
}

/// Builds the listeners for a local service and its subsets. Those without mesh instances are
/// omitted.
fn local_service(
    inputs: &Inputs<'_>,
    local_identity: &LocalIdentity,
    service: &str,
    resolver: Option<&ServiceResolver>,
) -> Result<Parts, Missing> {
    let mut parts = Parts::default();
    for ServiceSubset { name, sni, subset } in
        service_subsets(local_identity, service, resolver.unwrap_or(&ServiceResolver::default()))
    {
        let key =
            InstancesKey { service: service.to_owned(), filter: subset.filter.clone(), ..InstancesKey::default() };
        let instances = inputs.instances(key)?;
        if instances.is_empty() {
            continue;
        }
        let endpoints = instances.iter().filter_map(|row| endpoint(row, false, subset.only_passing)).collect();
        let Parts { listeners, clusters } = passthrough(name, vec![sni], endpoints);
        parts.listeners.extend(listeners);
        parts.clusters.extend(clusters);
    }
    Ok(parts)
}

/// Builds the listener for a remote datacenter. With WAN federation through mesh gateways, that
/// datacenter cannot be queried until its gateways are known, so they come from its federation
/// state.
fn remote_datacenter(
    inputs: &Inputs<'_>,
    local_identity: &LocalIdentity,
    datacenter: &str,
    is_federated: bool,
) -> Result<Parts, Missing> {
    let federated = if is_federated { inputs.federated_gateways(())?.get(datacenter) } else { None };
    let gateways = match federated {
        Some(federated) => federated.iter().filter_map(|row| endpoint(row, true, false)).collect(),
        None => gateways(inputs, local_identity, datacenter)?,
    };
    let sni = format!("*.{datacenter}.internal.{}", local_identity.trust_domain).to_lowercase();
    Ok(passthrough(format!("*.{datacenter}"), vec![sni], gateways))
}

/// Builds the listener for a service exported to a peer. Callers perform the mTLS handshake with
/// the service's own proxy, which sees their identity. The gateway therefore follows the chain only
/// at L4, and routers do not apply.
fn exported(
    inputs: &Inputs<'_>,
    local_identity: &LocalIdentity,
    name: &str,
    service: &str,
    peer: &str,
) -> Result<Parts, Missing> {
    let settings = UpstreamSettings::default();
    let chain = inputs.chain(chain_key(service, "", &settings))?;
    let (Route { splits, .. }, clusters) =
        RouteBuilder { inputs, local_identity, name, chain, settings: &settings }.default_route()?;
    let local_ids: BTreeSet<&str> = chain.local_targets().map(|target| target.id.as_str()).collect();
    let to_passthrough = |cluster: &Cluster| {
        let targets = cluster.targets.iter().filter(|target| local_ids.contains(target.name.as_str()));
        let bare = |target: &Arc<Target>| Arc::new(Target { peer: None, ..Target::clone(target) });
        Arc::new(Cluster { targets: targets.map(bare).collect(), protocol: Protocol::Tcp, ..cluster.clone() })
    };
    let clusters: Clusters = clusters.into_iter().map(|(name, cluster)| (name, to_passthrough(&cluster))).collect();
    if clusters.values().flat_map(|cluster| &cluster.targets).all(|target| target.endpoints.is_empty()) {
        return Ok(Parts::default());
    }
    let sni = peered_sni(service, peer, &local_identity.trust_domain).to_lowercase();
    let listener = listener(name.to_owned(), Bind::Sni(vec![sni]), Accept::Plain, Protocol::Tcp);
    let routes = vec![Route { splits, ..Route::default() }];
    Ok(Parts { listeners: vec![Listener { routes, ..listener }], clusters })
}

/// Builds the listener for an imported service, for local callers that leave through this gateway.
fn imported(
    inputs: &Inputs<'_>,
    local_identity: &LocalIdentity,
    name: &str,
    service: &str,
    peer: &str,
) -> Result<Parts, Missing> {
    let target = peers::imported(inputs, local_identity, peer, service, "")?.target;
    match target.peer {
        Some(Peer { sni, .. }) if !target.endpoints.is_empty() => {
            Ok(passthrough(name.to_owned(), vec![sni], target.endpoints))
        }
        _ => Ok(Parts::default()),
    }
}
