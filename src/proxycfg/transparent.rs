//! Transparent proxy: the application dials virtual IPs, the kernel redirects the connections to
//! the outbound listener, and each one is routed to the service that owns the IP (`spec/mesh.md`
//! 15.3).

use crate::compute::{LocalIdentity, Parts};
use crate::data_sources::Inputs;
use crate::data_sources::Missing;
use crate::inbound::HANDSHAKE_TIMEOUT;
use crate::mesh_gateway::is_proxy;
use crate::peers::{imported, list};
use crate::routes::RouteBuilder;
use crate::upstream::{self, chain_key, settings};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use tribune_mesh::entries::defaults::UpstreamSettings;
use tribune_mesh::entries::parts::WILDCARD;
use tribune_mesh::intention::Intention;
use tribune_mesh::proxy_state::*;
use tribune_types::NodeService;
use tribune_types::service::{TRANSPARENT, Upstream};

/// Default port of the outbound listener.
pub const OUTBOUND_PORT: u16 = 15001;

/// Maximum number of upstreams reachable by virtual IP.
const MAX_UPSTREAMS: usize = 1000;

/// Returns the outbound listener, or `None` unless the proxy is in transparent mode.
pub fn outbound(inputs: &Inputs<'_>, proxy: &NodeService) -> Option<Outbound> {
    if proxy.proxy.mode != TRANSPARENT {
        return None;
    }
    let port_setting =
        u16::try_from(proxy.proxy.transparent_proxy.outbound_listener_port).ok().filter(|port| *port > 0);
    let mesh = inputs.mesh_defaults(());
    let only_mesh = mesh.is_ok_and(|mesh| mesh.transparent_proxy.mesh_destinations_only);
    let bind = (Ipv4Addr::LOCALHOST, port_setting.unwrap_or(OUTBOUND_PORT)).into();
    Some(Outbound { bind, passthrough: !only_mesh })
}

/// Returns the services that intentions allow the application to call.
pub fn allowed_upstreams(inputs: &Inputs<'_>, local_identity: &LocalIdentity) -> Vec<String> {
    let Ok(intentions) = inputs.intentions_of(local_identity.service.clone()) else { return Vec::new() };
    let allows = |intention: &Intention| intention.action == "allow" || !intention.permissions.is_empty();
    let intention_allows = |name: &str| {
        let matches_destination =
            |intention: &&Intention| [WILDCARD, name].contains(&intention.destination_name.as_str());
        intentions.iter().find(matches_destination).map(allows)
    };
    let mut names: BTreeSet<&str> = intentions.iter().map(|intention| intention.destination_name.as_str()).collect();
    names.remove(WILDCARD);
    // The empty name matches only wildcard intentions, so it represents all services without their
    // own.
    let allows_others = intention_allows("")
        .unwrap_or_else(|| inputs.open_by_default(local_identity.service.clone()).is_ok_and(|open| *open));
    if allows_others && let Ok(services) = inputs.services(String::new()) {
        names.extend(services.iter().map(String::as_str));
    }
    names.retain(|name| *name != local_identity.service && intention_allows(name).unwrap_or(allows_others));
    names.into_iter().take(MAX_UPSTREAMS).map(str::to_owned).collect()
}

/// Returns the peer and name of every imported service. The exporting cluster enforces the
/// intentions.
pub fn imported_services(inputs: &Inputs<'_>) -> Vec<(String, String)> {
    let mut services = Vec::new();
    for peer in list(inputs).unwrap_or_default() {
        let names = inputs.services(peer.name.clone()).map_or(&[][..], Vec::as_slice);
        let names = names.iter().filter(|name| !is_proxy(name));
        services.extend(names.map(|name| (peer.name.clone(), name.clone())).take(MAX_UPSTREAMS - services.len()));
    }
    services
}

/// Builds the listener for the virtual IP of an imported service. The result is empty if it has no
/// virtual IP.
///
/// # Errors
/// Returns an error if its endpoints are not known.
pub fn imported_listener(
    inputs: &Inputs<'_>,
    local_identity: &LocalIdentity,
    proxy: &NodeService,
    (peer, service): (&str, &str),
) -> Result<Parts, Missing> {
    let settings = upstream::imported_settings(proxy, settings_for(proxy, service, peer));
    let imported_service = imported(inputs, local_identity, peer, service, &settings.mesh_gateway.mode)?;
    if imported_service.addresses.is_empty() {
        return Ok(Parts::default());
    }
    let (name, addresses) =
        (format!("{}/virtual", upstream::qualified_name(service, "", peer)), imported_service.addresses.clone());
    Ok(imported_service.listener(name, Bind::Redirected(addresses), &settings))
}

/// Returns the settings of an upstream, falling back to those of the wildcard upstream.
fn settings_for(proxy: &NodeService, service: &str, peer: &str) -> UpstreamSettings {
    let upstreams = &proxy.proxy.upstreams;
    let is_same_cluster = |upstream: &Upstream| upstream.datacenter.is_empty() && upstream.destination_peer == peer;
    let named =
        |name: &str| upstreams.iter().find(|upstream| upstream.destination_name == name && is_same_cluster(upstream));
    named(service).or_else(|| named(WILDCARD)).map(settings).unwrap_or_default()
}

/// Builds the listener for the virtual IPs of a service. The result is empty if it has none.
///
/// # Errors
/// Returns an error if its discovery chain or instances are not known.
pub fn listener(
    inputs: &Inputs<'_>,
    local_identity: &LocalIdentity,
    proxy: &NodeService,
    service: &str,
) -> Result<Parts, Missing> {
    let settings = settings_for(proxy, service, "");
    let chain = inputs.chain(chain_key(service, "", &settings))?;
    let virtual_ips = chain.auto_virtual_ips.iter().chain(&chain.manual_virtual_ips).flatten();
    let addresses: Vec<IpAddr> = virtual_ips.filter_map(|address| address.parse().ok()).collect();
    if addresses.is_empty() {
        return Ok(Parts::default());
    }
    let (routes, clusters) =
        RouteBuilder { inputs, local_identity, name: service, chain, settings: &settings }.all_routes()?;
    let listener = Listener {
        name: format!("{service}/virtual"),
        bind: Bind::Redirected(addresses),
        identity: None,
        accept: Accept::Plain,
        protocol: Protocol::from_name(&chain.protocol),
        routes,
        max_connections: 0,
        handshake_timeout: HANDSHAKE_TIMEOUT,
    };
    Ok(Parts { listeners: vec![listener], clusters })
}
