//! Cluster peering (`spec/mesh.md` 16). The leader streams exported services to each peer and
//! imports the peer's services into a separate catalog. Other servers redirect peers to the leader.
//!
//! | module | purpose |
//! |---|---|
//! | `endpoints` | `Peering.*`: generate tokens, establish, list and delete |
//! | `accept` | secret exchange and stream setup on the accepting side |
//! | `leader` | leader task: dialing and deferred deletion |
//! | `stream` | the replication stream, on either side |
//! | `exports` | resources sent to a peer |
//! | `imports` | validation and storage of resources from a peer |
//! | `links` | stream status |
//! | `proxies` | peering data for local proxies |
//! | `scope` | reads of imported catalogs |
//! | `certificate` | the server certificate presented to peers |

mod accept;
mod certificate;
mod endpoints;
mod exports;
mod imports;
mod leader;
mod links;
mod proxies;
mod scope;
mod stream;

pub(super) use certificate::keep as keep_certificate;
pub use endpoints::REJECTED_TOKEN_PREFIX;
pub(super) use leader::run;
pub(super) use links::Links;
pub(super) use scope::{peer_authorizer, read_peer_catalog};

use crate::{Server, ca};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use tribune_state::{MetaFilter, Snapshot, WatchSet};
use tribune_types::service::CONSUL_SERVICE;
use tribune_types::{Error, Result, ServiceNode};

/// Key in the `consul` service's metadata that holds the port for peers.
const GRPC_TLS_PORT: &str = "grpc_tls_port";

/// Key of the tagged address at which a server is reachable from other networks.
const WAN: &str = "wan";

impl Server {
    /// Returns an error if peering is disabled.
    fn require_peering(&self) -> Result<()> {
        match self.config().peering {
            true => Ok(()),
            false => Err(Error::new("peering must be enabled to use this endpoint")),
        }
    }

    /// Returns the trust domain of this cluster.
    ///
    /// # Errors
    /// Returns an error if the CA has not finished initializing.
    fn local_trust_domain(&self, state: &Snapshot) -> Result<String> {
        // The configuration is committed before the first root, and a peering token without a root
        // can never connect.
        let has_root = !state.ca_roots(&mut WatchSet::none()).1.is_empty();
        let config = state.ca_config().filter(|config| has_root && !config.cluster_id.is_empty());
        let config = config.ok_or_else(|| Error::new("CA has not finished initializing"))?;
        Ok(ca::trust_domain(&config.cluster_id))
    }

    /// Returns the TLS server name that this cluster presents to peers.
    ///
    /// # Errors
    /// Returns an error if the CA has not finished initializing.
    fn peering_server_name(&self, state: &Snapshot) -> Result<String> {
        Ok(tribune_peering::server_name(&self.config().datacenter, &self.local_trust_domain(state)?))
    }
}

/// Returns the gRPC TLS address of a server for peers, given its instance of the `consul` service.
/// The WAN address is preferred. Returns `None` if the server has no such port.
fn address_for_peers(server: &ServiceNode) -> Option<String> {
    let port = server.service_meta.get(GRPC_TLS_PORT)?.parse::<u16>().ok()?;
    let wan = server.tagged_addresses.as_ref().and_then(|tagged| tagged.get(WAN));
    let host = wan.unwrap_or(&server.address);
    Some(host.parse().map_or_else(|_| format!("{host}:{port}"), |ip| SocketAddr::new(ip, port).to_string()))
}

/// Returns the addresses at which peers can reach the local servers.
fn server_addresses(state: &Snapshot, watch: &mut WatchSet) -> Vec<String> {
    let (_, rows) = state.service_nodes(watch, CONSUL_SERVICE, &[], &MetaFilter::new());
    let addresses: BTreeSet<String> = rows.iter().filter_map(address_for_peers).collect();
    addresses.into_iter().collect()
}

/// Returns the local CA roots as PEM.
fn local_root_pems(state: &Snapshot, watch: &mut WatchSet) -> Vec<String> {
    state.ca_roots(watch).1.iter().map(|root| root.root_cert.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(address: &str, wan: Option<&str>) -> ServiceNode {
        ServiceNode {
            address: address.into(),
            tagged_addresses: wan.map(|wan| [(WAN.into(), wan.into())].into()),
            service_meta: [(GRPC_TLS_PORT.into(), "8503".into())].into(),
            ..ServiceNode::default()
        }
    }

    #[test]
    fn address_for_peers_prefers_the_wan_address_and_brackets_ipv6() {
        for (address, wan, expected) in [
            ("10.0.0.1", None, "10.0.0.1:8503"),
            ("fd00::1", None, "[fd00::1]:8503"),
            ("10.0.0.1", Some("2001:db8::1"), "[2001:db8::1]:8503"),
            ("10.0.0.1", Some("server.example"), "server.example:8503"),
        ] {
            assert_eq!(address_for_peers(&server(address, wan)).as_deref(), Some(expected));
        }
        assert_eq!(address_for_peers(&ServiceNode::default()), None);
    }
}
