//! Cluster peering: other clusters are told of the services that they may use, and what they tell is taken up into catalogs of
//! their own (`spec/mesh.md` 16). Only the leader does that; other servers tell who leads.
//!
//! | file | what it is for |
//! |---|---|
//! | `endpoints` | `Peering.*`: tokens, establishing, lists, removal |
//! | `accept` | what other clusters ask of this one: the exchange of secrets, and streams |
//! | `duties` | what the leader does: dialing, and removing what is marked |
//! | `stream` | one connection to another cluster, whoever opened it |
//! | `exports` | what is told |
//! | `imports` | what is believed |
//! | `links` | how the connections are |
//! | `proxies` | what proxies have to know of other clusters |
//! | `scope` | reads of what was taken up |
//! | `certificate` | by which others know the servers of this cluster |

mod accept;
mod certificate;
mod duties;
mod endpoints;
mod exports;
mod imports;
mod links;
mod proxies;
mod scope;
mod stream;

pub(super) use certificate::keep as keep_certificate;
pub(super) use duties::run;
pub use endpoints::REFUSED_TOKEN;
pub(super) use links::Links;
pub(super) use scope::{abroad, of_peer};

use crate::{Server, ca};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use tribune_state::{MetaFilter, Snapshot, WatchSet};
use tribune_types::service::CONSUL_SERVICE;
use tribune_types::{Error, Result};

/// Metadata of servers with the port at which other clusters find them.
const GRPC_TLS_PORT: &str = "grpc_tls_port";

/// The address of a server that is in another network than its neighbours.
const WAN: &str = "wan";

impl Server {
    /// Refuses while there is no peering.
    fn peers(&self) -> Result<()> {
        match self.config().peering {
            true => Ok(()),
            false => Err(Error::new("peering must be enabled to use this endpoint")),
        }
    }

    /// The trust domain of this cluster.
    ///
    /// # Errors
    /// `CA has not finished initializing`.
    fn own_domain(&self, state: &Snapshot) -> Result<String> {
        // The configuration is committed before the first root, and a peering token without a root can never connect.
        let has_root = !state.ca_roots(&mut WatchSet::none()).1.is_empty();
        let config = state.ca_config().filter(|config| has_root && !config.cluster_id.is_empty());
        let config = config.ok_or_else(|| Error::new("CA has not finished initializing"))?;
        Ok(ca::trust_domain(&config.cluster_id))
    }

    /// The name by which other clusters know the servers of this one.
    ///
    /// # Errors
    /// As [`Server::own_domain`].
    fn own_name(&self, state: &Snapshot) -> Result<String> {
        Ok(tribune_peering::server_name(&self.config().datacenter, &self.own_domain(state)?))
    }
}

/// Where the servers of this datacenter can be reached by other clusters.
fn server_addresses(state: &Snapshot, watch: &mut WatchSet) -> Vec<String> {
    let (_, rows) = state.service_nodes(watch, CONSUL_SERVICE, &[], &MetaFilter::new());
    let address = |row: &tribune_types::ServiceNode| {
        let port = row.service_meta.get(GRPC_TLS_PORT)?.parse::<u16>().ok()?;
        let wan = row.tagged_addresses.as_ref().and_then(|tagged| tagged.get(WAN));
        let host = wan.unwrap_or(&row.address);
        Some(host.parse().map_or_else(|_| format!("{host}:{port}"), |ip| SocketAddr::new(ip, port).to_string()))
    };
    let found: BTreeSet<String> = rows.iter().filter_map(address).collect();
    found.into_iter().collect()
}

/// The roots of this cluster, PEM.
fn own_roots(state: &Snapshot, watch: &mut WatchSet) -> Vec<String> {
    state.ca_roots(watch).1.iter().map(|root| root.root_cert.clone()).collect()
}
