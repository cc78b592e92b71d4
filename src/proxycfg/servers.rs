//! Routes to servers for WAN federation through mesh gateways (`spec/mesh.md` 14). Local servers
//! are selected by SNI, and remote ones are reached through their datacenter's gateways.

use crate::compute::{LocalIdentity, Parts};
use crate::data_sources::{Inputs, InstancesKey, Missing};
use crate::mesh_gateway::passthrough;
use crate::routes::endpoint;
use tribune_mesh::proxy_state::Endpoint;
use tribune_types::federation::exposes_servers;
use tribune_types::service::CONSUL_SERVICE;

/// Prefix of the names of these listeners and clusters.
pub const NAME: &str = "servers~";

/// DNS domain to use if the agent does not report one.
const DOMAIN: &str = "consul";

/// Returns the query key for the local servers.
fn local_servers() -> InstancesKey {
    InstancesKey { service: CONSUL_SERVICE.to_owned(), ..InstancesKey::default() }
}

/// Requests all inputs, so that their queries start.
pub fn request_inputs(inputs: &Inputs<'_>) {
    let _ = (inputs.domain(()), inputs.members(local_servers()), inputs.federated_gateways(()));
}

/// Builds the listeners and clusters for the servers of all datacenters.
///
/// # Errors
/// Returns an error if the servers or the federation states are not known.
pub fn server_routes(inputs: &Inputs<'_>, local_identity: &LocalIdentity) -> Result<Parts, Missing> {
    let domain = match inputs.domain(()) {
        Err(Missing::Unavailable) => DOMAIN,
        found => found?,
    };
    let (servers, gateways) = (inputs.members(local_servers())?, inputs.federated_gateways(())?);
    let name_in = |datacenter: &str| format!("server.{datacenter}.{domain}").to_lowercase();
    let mut parts = Parts::default();
    let mut add = |suffix: &str, names: Vec<String>, endpoints: Vec<Endpoint>| {
        if !endpoints.is_empty() {
            let Parts { listeners, clusters } = passthrough(format!("{NAME}/{suffix}"), names, endpoints);
            parts.listeners.extend(listeners);
            parts.clusters.extend(clusters);
        }
    };
    let local_name = name_in(&local_identity.datacenter);
    for server in servers {
        let node = &server.node.node;
        // A client that names one server cannot use another, so ignore its health.
        let target = endpoint(server, false, false).map(|target| Endpoint { healthy: true, ..target });
        add(
            &format!("{}/{node}", local_identity.datacenter),
            vec![format!("{node}.{local_name}").to_lowercase()],
            target.into_iter().collect(),
        );
    }
    add(
        &local_identity.datacenter,
        vec![local_name],
        servers.iter().filter_map(|server| endpoint(server, false, false)).collect(),
    );
    for (datacenter, gateways) in gateways.iter().filter(|(datacenter, _)| **datacenter != local_identity.datacenter) {
        let exposing = gateways.iter().filter(|gateway| exposes_servers(&gateway.service));
        let remote_name = name_in(datacenter);
        let names = vec![format!("*.{remote_name}"), remote_name];
        add(datacenter, names, exposing.filter_map(|gateway| endpoint(gateway, true, false)).collect());
    }
    Ok(parts)
}
