//! Routing to other datacenters (`spec/semantics.md` 16.3, 23): tracks their servers, distances and
//! availability.

use crate::membership::members::Member;
use parking_lot::Mutex;
use rand::RngExt;
use rand::seq::SliceRandom;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::watch;
use tribune_gossip::MemberStatus;
use tribune_gossip::pool::Pool;
use tribune_rpc::Destination;
use tribune_types::coordinate::{Coordinate, DatacenterMap, NodeCoordinate};
use tribune_types::{Error, Result};

/// A server of any datacenter, as the WAN pool knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteServer {
    /// Node name without the datacenter.
    pub name: String,
    /// Member name in the WAN pool.
    pub wan_name: String,
    /// Datacenter.
    pub datacenter: String,
    /// RPC address.
    pub address: SocketAddr,
    /// Whether the WAN pool considers the server alive.
    pub alive: bool,
}

impl RemoteServer {
    /// Returns the RPC destination, with the datacenter and node name.
    pub fn destination(&self) -> Destination {
        Destination {
            address: self.address,
            datacenter: Some(self.datacenter.as_str().into()),
            node: Some(self.name.as_str().into()),
        }
    }
}

/// Servers by datacenter, in the order in which they are tried.
type Routes = BTreeMap<String, Vec<Arc<RemoteServer>>>;

/// The datacenters and their servers.
pub struct Router {
    datacenter: String,
    node: String,
    wan: Option<(Pool, watch::Receiver<u64>)>,
    routes: Mutex<(Option<u64>, Routes)>,
}

impl Router {
    /// Creates the router of a server in `datacenter`. Without a WAN pool it knows no other
    /// datacenters.
    pub(crate) fn new(datacenter: &str, node: &str, wan: Option<Pool>) -> Router {
        let wan = wan.map(|pool| {
            let changes = pool.changes();
            (pool, changes)
        });
        Router { datacenter: datacenter.to_owned(), node: node.to_owned(), wan, routes: Mutex::default() }
    }

    /// Refreshes the routes if gossip has changed, then calls `f` with them.
    fn with_routes<T>(&self, f: impl FnOnce(&mut Routes) -> T) -> T {
        let mut routes = self.routes.lock();
        if let Some((pool, changes)) = &self.wan {
            let version = *changes.borrow();
            if routes.0 != Some(version) {
                let old = std::mem::take(&mut routes.1);
                routes.1 = update(old, wan_servers(pool));
                routes.0 = Some(version);
            }
        }
        f(&mut routes.1)
    }

    /// Returns all datacenters: the local one first, then by distance. Those of unknown distance
    /// come last, by name.
    pub fn datacenters(&self) -> Vec<String> {
        let mut others: Vec<(f64, String)> = self
            .all_routes()
            .into_iter()
            .filter(|(name, _)| *name != self.datacenter)
            .map(|(name, servers)| (self.median_rtt(&servers), name))
            .collect();
        others.sort_by(|a, b| a.0.total_cmp(&b.0).then_with(|| a.1.cmp(&b.1)));
        std::iter::once(self.datacenter.clone()).chain(others.into_iter().map(|(_, name)| name)).collect()
    }

    /// The other datacenters, nearest first (`spec/semantics.md` 17.6).
    pub fn other_datacenters(&self) -> Vec<String> {
        self.datacenters().split_off(1)
    }

    /// Returns true if `datacenter` is the local one or has a known server, alive or not.
    pub fn knows(&self, datacenter: &str) -> bool {
        datacenter == self.datacenter || self.with_routes(|routes| routes.contains_key(datacenter))
    }

    /// Returns a datacenter's servers in the order in which they are tried.
    pub fn servers(&self, datacenter: &str) -> Vec<Arc<RemoteServer>> {
        self.with_routes(|routes| routes.get(datacenter).cloned().unwrap_or_default())
    }

    fn all_routes(&self) -> Routes {
        self.with_routes(|routes| routes.clone())
    }

    /// Returns the first live server of another datacenter.
    ///
    /// # Errors
    /// Returns an error if the datacenter is unknown or has no live server.
    pub fn route(&self, datacenter: &str) -> Result<Arc<RemoteServer>> {
        let servers = self.servers(datacenter);
        if servers.is_empty() {
            return Err(Error::unknown_datacenter());
        }
        let living = servers.into_iter().find(|server| server.alive);
        living.ok_or_else(Error::datacenter_unreachable)
    }

    /// Moves a server to the end of its list after a failed call.
    pub fn record_failure(&self, server: &RemoteServer) {
        self.with_routes(|routes| {
            let Some(servers) = routes.get_mut(&server.datacenter) else { return };
            if let Some(at) = servers.iter().position(|other| other.wan_name == server.wan_name) {
                let server = servers.remove(at);
                servers.push(server);
            }
        });
    }

    /// Returns the median round-trip time to the servers in seconds, or infinity if it is unknown.
    fn median_rtt(&self, servers: &[Arc<RemoteServer>]) -> f64 {
        let Some((pool, _)) = &self.wan else { return f64::INFINITY };
        let local = pool.coordinate();
        let distance = |name: &str| pool.coordinate_of(name).map_or(f64::INFINITY, |remote| local.distance_to(&remote));
        let mut rtts: Vec<f64> = servers.iter().map(|server| distance(&server.wan_name)).collect();
        rtts.sort_by(f64::total_cmp);
        rtts.get(rtts.len() / 2).copied().unwrap_or(f64::INFINITY)
    }

    /// Coordinates of the servers by datacenter, in the order of [`Router::datacenters`].
    pub fn coordinates(&self) -> Vec<DatacenterMap> {
        let routes = self.all_routes();
        let row = |node: String, coordinate: Coordinate| NodeCoordinate {
            node,
            segment: String::new(),
            coord: Some(Arc::new(coordinate)),
        };
        let datacenter_map = |datacenter: String| {
            let Some((pool, _)) = &self.wan else {
                let coordinates = vec![row(self.node.clone(), Coordinate::default())];
                return DatacenterMap { datacenter, area_id: "wan".into(), coordinates };
            };
            let servers = routes.get(&datacenter).map(Vec::as_slice).unwrap_or_default();
            let located = |server: &Arc<RemoteServer>| {
                pool.coordinate_of(&server.wan_name).map(|coordinate| row(server.name.clone(), coordinate))
            };
            let mut coordinates: Vec<NodeCoordinate> = servers.iter().filter_map(located).collect();
            coordinates.sort_by(|a, b| a.node.cmp(&b.node));
            DatacenterMap { datacenter, area_id: "wan".into(), coordinates }
        };
        self.datacenters().into_iter().map(datacenter_map).collect()
    }
}

/// The servers of the WAN pool that have not left.
fn wan_servers(pool: &Pool) -> Vec<RemoteServer> {
    let (servers, local) = (pool.members(), pool.local());
    let servers = servers.iter().filter(|gossiped| !gossiped.is_foreign_to(&local)).filter_map(|gossiped| {
        let member = Member::from_gossip(gossiped).filter(|member| member.status != MemberStatus::Left)?;
        Some(RemoteServer {
            address: member.server_address()?,
            wan_name: gossiped.name.clone(),
            datacenter: member.datacenter.clone(),
            alive: member.status.is_active(),
            name: member.name,
        })
    });
    servers.collect()
}

/// Rebuilds the routes from gossip. Known servers keep their order, and new ones are inserted at
/// random positions.
fn update(old: Routes, present: Vec<RemoteServer>) -> Routes {
    let mut new: BTreeMap<String, Vec<Arc<RemoteServer>>> = BTreeMap::new();
    for server in present {
        new.entry(server.datacenter.clone()).or_default().push(Arc::new(server));
    }
    for (datacenter, servers) in &mut new {
        servers.shuffle(&mut tribune_env::rng());
        let Some(before) = old.get(datacenter) else { continue };
        let position = |server: &Arc<RemoteServer>| before.iter().position(|known| known.wan_name == server.wan_name);
        let fresh: Vec<_> = servers.extract_if(.., |server| position(server).is_none()).collect();
        servers.sort_by_key(position);
        for server in fresh {
            let at = tribune_env::rng().random_range(0..=servers.len());
            servers.insert(at, server);
        }
    }
    new
}
