//! Cluster peering: trust bundles for inbound callers, and targets for imported services
//! (`spec/mesh.md` 14, 16.7). A peer's metadata is trusted only within its own trust domain, so it
//! cannot claim a service of this cluster or of a third one.

use crate::compute::{LocalIdentity, Parts};
use crate::data_sources::{Inputs, InstancesKey, Missing};
use crate::gateway::listener;
use crate::mesh_gateway::gateways;
use crate::routes::{CONNECT_TIMEOUT, Clusters, ejection, endpoint, limits};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tribune_mesh::entries::defaults::UpstreamSettings;
use tribune_mesh::proxy_state::*;
use tribune_messages::mesh::MeshPeer;
use tribune_types::name::is_same;
use tribune_types::spiffe::{SpiffeId, peered_sni};
use tribune_types::virtual_ip::TAGGED;
use tribune_types::{CheckServiceNode, CheckStatus};

/// Returns the cluster peers, or an empty list if the query is unavailable, for example because the
/// token may not read them.
///
/// # Errors
/// Returns an error while the query is pending.
pub fn list<'a>(inputs: &Inputs<'a>) -> Result<&'a [MeshPeer], Missing> {
    match inputs.peers(()) {
        Err(Missing::Unavailable) => Ok(&[]),
        found => found.map(Vec::as_slice),
    }
}

/// Returns the trusted roots by trust domain: the local roots, and each peer's roots for its own
/// domain. If several peers claim the same domain, only the roots that all of them list are
/// trusted, so that one peer cannot inject a root for another's domain.
pub fn trust_bundles(local_bundle: (&str, Vec<String>), peers: &[MeshPeer]) -> BTreeMap<String, Vec<String>> {
    let mut domains: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for peer in peers {
        let roots = domains.entry(peer.trust_domain.clone()).or_insert_with(|| peer.root_pems.clone());
        roots.retain(|root| peer.root_pems.contains(root));
    }
    domains.retain(|_, roots| !roots.is_empty());
    domains.insert(local_bundle.0.to_owned(), local_bundle.1);
    domains
}

/// Returns the identity for the inbound listener, which trusts only the peers that may call the
/// service. Returns `None` if there are no peers.
///
/// # Errors
/// Returns an error while the peers are not known.
pub fn inbound(
    inputs: &Inputs<'_>,
    local_identity: &LocalIdentity,
    identity: &Identity,
) -> Result<Option<Arc<Identity>>, Missing> {
    let peers = list(inputs)?;
    if peers.is_empty() {
        return Ok(None);
    }
    let may_call = |peer: &&MeshPeer| peer.reached.iter().any(|name| is_same(name, &local_identity.service));
    let callers: Vec<&String> = peers.iter().filter(may_call).map(|peer| &peer.trust_domain).collect();
    let mut identity = identity.clone();
    identity.roots.retain(|domain, _| *domain == local_identity.trust_domain || callers.contains(&domain));
    Ok(Some(Arc::new(identity)))
}

/// The peering metadata of an imported instance.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Meta {
    #[serde(rename = "SNI")]
    sni: Vec<String>,
    #[serde(rename = "SpiffeID")]
    ids: Vec<String>,
    protocol: String,
}

/// A service imported from a peer.
pub struct Imported {
    /// Target whose endpoints are mesh gateways.
    pub target: Target,
    /// Protocol of the service.
    pub protocol: Protocol,
    /// Its virtual IPs in this cluster.
    pub addresses: Vec<IpAddr>,
}

fn instances_of(peer: &str, service: &str) -> InstancesKey {
    InstancesKey { service: service.to_owned(), peer: peer.to_owned(), ..InstancesKey::default() }
}

fn meta(row: &CheckServiceNode) -> Meta {
    row.service.connect.peer_meta.as_deref().and_then(|meta| Meta::deserialize(meta).ok()).unwrap_or_default()
}

/// Resolves an imported service. It is dialed through the peer's gateways or, in `local` mode,
/// through the local ones. It has no endpoints if the peer is gone or provides no valid identity.
///
/// # Errors
/// Returns an error while the peer's data is not known.
pub fn imported(
    inputs: &Inputs<'_>,
    local_identity: &LocalIdentity,
    peer: &str,
    service: &str,
    mode: &str,
) -> Result<Imported, Missing> {
    // Request all inputs before returning early, so that their queries run concurrently.
    let (peers, rows) = (list(inputs), inputs.instances(instances_of(peer, service)));
    let backing_instances = inputs.members(instances_of(peer, service));
    let local_gateways = (mode == "local").then(|| gateways(inputs, local_identity, &local_identity.datacenter));
    let domain = peers?.iter().find(|known| known.name == peer).map(|known| known.trust_domain.as_str());
    let domain = domain.unwrap_or_default();
    let rows = rows?;
    let Meta { sni, ids, protocol } = rows.first().map(meta).unwrap_or_default();
    let is_in_peer_domain = |id: &String| SpiffeId::parse(id).is_ok_and(|id| id.host.eq_ignore_ascii_case(domain));
    let ids: Vec<String> = ids.into_iter().filter(is_in_peer_domain).collect();
    let sni_suffix = format!(".external.{domain}");
    let sni =
        sni.into_iter().map(|sni| sni.to_lowercase()).find(|sni| !domain.is_empty() && sni.ends_with(&sni_suffix));
    let mut endpoints = Vec::new();
    if sni.is_some() && !ids.is_empty() {
        endpoints = match local_gateways {
            Some(local_gateways) => local_gateways?,
            None => rows.iter().filter_map(|row| endpoint(row, true, false)).collect(),
        };
        // Mark the gateways unhealthy if all instances behind them are critical.
        let backing_instances = backing_instances.map_or(&[][..], Vec::as_slice);
        let status =
            |row: &CheckServiceNode| row.checks.iter().map(|check| check.known_status().unwrap_or_default()).max();
        let is_critical = !backing_instances.is_empty()
            && backing_instances.iter().all(|row| status(row) == Some(CheckStatus::Critical));
        endpoints.iter_mut().filter(|_| is_critical).for_each(|gateway| gateway.healthy = false);
    }
    let sni = sni.unwrap_or_else(|| peered_sni(service, peer, domain));
    let tagged = rows.iter().filter_map(|row| row.service.tagged_addresses.as_ref()?.get(TAGGED)?.address.parse().ok());
    Ok(Imported {
        target: Target {
            name: format!("{service}.default.default.external.{peer}"),
            peer: Some(Peer { sni, ids }),
            endpoints,
            ..Target::default()
        },
        protocol: Protocol::from_name(&protocol),
        addresses: tagged.take(1).collect(),
    })
}

impl Imported {
    /// Builds the outbound listener and cluster for the imported service.
    pub fn listener(self, name: String, bind: Bind, settings: &UpstreamSettings) -> Parts {
        let cluster = name.trim_end_matches("/virtual").to_owned();
        let split = Split { cluster: cluster.clone(), weight: 1, ..Split::default() };
        let routes = vec![Route { splits: vec![split], ..Route::default() }];
        let timeout_ms = u64::try_from(settings.connect_timeout_ms).ok().filter(|timeout_ms| *timeout_ms > 0);
        let destination = Cluster {
            targets: vec![Arc::new(self.target)],
            protocol: self.protocol,
            connect_timeout: timeout_ms.map_or(CONNECT_TIMEOUT, Duration::from_millis),
            balance: Balance::default(),
            limits: limits(settings.limits.as_ref()),
            ejection: Some(ejection(settings.passive_health_check.as_ref())),
        };
        let listener = Listener { routes, ..listener(name, bind, Accept::Plain, self.protocol) };
        Parts { listeners: vec![listener], clusters: Clusters::from([(cluster, Arc::new(destination))]) }
    }
}
