//! Routes to servers for WAN federation through mesh gateways (`spec/mesh.md` 14). Local servers
//! are selected by SNI, and remote ones are reached through their datacenter's gateways.

use crate::compute::{Own, Parts};
use crate::facts::{Facts, InstancesOf, Missing};
use crate::mesh_gateway::passing;
use crate::routes::endpoint;
use tribune_mesh::proxy_state::Endpoint;
use tribune_types::federation::exposes_servers;
use tribune_types::service::CONSUL_SERVICE;

/// Prefix of the names of these listeners and clusters.
pub const NAME: &str = "servers~";

/// DNS domain to use if the agent does not report one.
const DOMAIN: &str = "consul";

/// Returns the query key for the local servers.
fn near() -> InstancesOf {
    InstancesOf { service: CONSUL_SERVICE.to_owned(), ..InstancesOf::default() }
}

/// Requests all inputs, so that their queries start.
pub fn ask(facts: &Facts<'_>) {
    let _ = (facts.domain(()), facts.members(near()), facts.federated_gateways(()));
}

/// Builds the listeners and clusters for the servers of all datacenters.
///
/// # Errors
/// Returns an error if the servers or the federation states are not known.
pub fn behind(facts: &Facts<'_>, own: &Own) -> Result<Parts, Missing> {
    let domain = match facts.domain(()) {
        Err(Missing::Refused) => DOMAIN,
        found => found?,
    };
    let (servers, gateways) = (facts.members(near())?, facts.federated_gateways(())?);
    let name_in = |datacenter: &str| format!("server.{datacenter}.{domain}").to_lowercase();
    let mut all = Parts::default();
    let mut add = |what: &str, names: Vec<String>, endpoints: Vec<Endpoint>| {
        if !endpoints.is_empty() {
            let Parts { listeners, clusters } = passing(format!("{NAME}/{what}"), names, endpoints);
            all.listeners.extend(listeners);
            all.clusters.extend(clusters);
        }
    };
    let here = name_in(&own.datacenter);
    for server in servers {
        let node = &server.node.node;
        // A client that names one server cannot use another, so ignore its health.
        let place = endpoint(server, false, false).map(|place| Endpoint { healthy: true, ..place });
        add(
            &format!("{}/{node}", own.datacenter),
            vec![format!("{node}.{here}").to_lowercase()],
            place.into_iter().collect(),
        );
    }
    add(&own.datacenter, vec![here], servers.iter().filter_map(|server| endpoint(server, false, false)).collect());
    for (datacenter, gateways) in gateways.iter().filter(|(datacenter, _)| **datacenter != own.datacenter) {
        let ways = gateways.iter().filter(|gateway| exposes_servers(&gateway.service));
        let there = name_in(datacenter);
        let names = vec![format!("*.{there}"), there];
        add(datacenter, names, ways.filter_map(|gateway| endpoint(gateway, true, false)).collect());
    }
    Ok(all)
}
