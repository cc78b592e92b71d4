//! Names of xDS resources. Envoy's metric names and the tags extracted from them depend on these
//! formats (`spec/mesh.md` 13.2, 19.5).

use crate::routes::Clusters;
use std::hash::{DefaultHasher, Hasher};
use std::net::SocketAddr;
use tribune_mesh::proxy_state::{Bind, Cluster, Listener};

/// The secret with the proxy's leaf certificate.
pub const LEAF: &str = "leaf";

/// The secret with the trusted roots.
pub const ROOTS: &str = "roots";

/// The transparent proxy's outbound listener.
pub const OUTBOUND: &str = "outbound_listener";

/// The passthrough cluster, which forwards connections to their original destination.
pub const ORIGINAL_DESTINATION: &str = "original-destination";

/// Returns a hash that is the same in all processes of the same version.
pub fn hash(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(bytes);
    hasher.finish()
}

/// Returns the Envoy name of a cluster, which is its target's SNI. The same service may also be
/// reached through another upstream with other settings, so a hash of `key` is prepended unless
/// `key` names the service itself.
pub fn cluster(key: &str, cluster: &Cluster) -> String {
    let Some(peer) = cluster.targets.first().and_then(|target| target.peer.as_ref()) else {
        return key.replace("exposed:", "exposed_cluster_");
    };
    let sni = &peer.sni;
    let service = key.split_once('/').map_or(key, |(service, _)| service);
    // The SNI of an imported service is already unique.
    let service = service.split_once("?peer=").map_or(service, |(service, _)| service);
    // The SNI is `db.default.dc1.…`, or `v2.db.default.dc1.…` for a subset.
    let names_service = sni.split('.').take(2).any(|label| label == service);
    if names_service { sni.clone() } else { format!("{:08x}~{sni}", hash(key.as_bytes()) as u32) }
}

/// Returns the Envoy name of the cluster that routes refer to as `key`.
pub fn cluster_by_key<'a>(key: &str, clusters: &Clusters<'a>) -> String {
    clusters(key).map_or_else(|| key.to_owned(), |found| cluster(key, found))
}

/// Returns the name of one failover target within an aggregate cluster.
pub fn member(cluster: &str, index: usize) -> String {
    format!("failover-target~{index}~{cluster}")
}

/// Returns the Envoy name of a listener, which includes its address.
pub fn listener(listener: &Listener) -> String {
    let name = listener.name.replace("exposed:", "exposed_path_");
    match &listener.bind {
        Bind::Tcp(address) => listener_at(&name, *address),
        Bind::Unix(path, _) => format!("{name}:{}", path.display()),
        Bind::Redirected(_) | Bind::Sni(_) | Bind::Port(_) => name,
    }
}

/// Appends an address to a listener name.
pub fn listener_at(name: &str, address: SocketAddr) -> String {
    format!("{name}:{}:{}", address.ip(), address.port())
}

/// Returns the `stat_prefix` of an upstream, such as `upstream.db.default.default.dc1`.
pub fn prefix(listener: &Listener, datacenter: &str) -> String {
    let service = listener.name.trim_end_matches("/virtual");
    let (service, rest) = service.split_once('?').unwrap_or((service, ""));
    if let Some(query) = service.strip_prefix("prepared_query:") {
        return format!("upstream.prepared_query_{query}");
    }
    match rest.split_once('=') {
        Some(("peer", peer)) => format!("upstream_peered.{service}.default.{peer}"),
        Some((_, datacenter)) => format!("upstream.{service}.default.default.{datacenter}"),
        None => format!("upstream.{service}.default.default.{datacenter}"),
    }
}
