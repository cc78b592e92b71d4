//! Explicit upstreams: a local listener for each, with its routes and clusters.

use crate::compute::{LocalIdentity, Parts};
use crate::data_sources::{ChainKey, Inputs, Missing, PreparedQueryKey};
use crate::inbound::HANDSHAKE_TIMEOUT;
use crate::peers::imported;
use crate::routes::{Clusters, RouteBuilder, endpoint};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;
use tribune_mesh::entries::defaults::UpstreamSettings;
use tribune_mesh::proxy_state::*;
use tribune_messages::prepared_query::PreparedQueryExecuteResponse;
use tribune_types::NodeService;
use tribune_types::service::Upstream;

/// The destination type of prepared query upstreams.
const QUERY: &str = "prepared_query";

/// Default timeout for connecting to an instance found by a prepared query.
const QUERY_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns whether the upstream has a local port or socket.
pub fn has_local_bind(upstream: &Upstream) -> bool {
    upstream.local_bind_port > 0 || !upstream.local_bind_socket_path.is_empty()
}

/// Returns the upstream's name in logs and metrics: `db`, `db?dc=dc2`, `prepared_query:db`.
pub fn name(upstream: &Upstream) -> String {
    let kind = if upstream.destination_type == QUERY { "prepared_query:" } else { "" };
    format!("{kind}{}", qualified_name(&upstream.destination_name, &upstream.datacenter, &upstream.destination_peer))
}

/// Returns the name of a service qualified by its datacenter or peer.
pub fn qualified_name(service: &str, datacenter: &str, peer: &str) -> String {
    match (datacenter, peer) {
        ("", "") => service.to_owned(),
        ("", peer) => format!("{service}?peer={peer}"),
        (datacenter, _) => format!("{service}?dc={datacenter}"),
    }
}

/// Parses the upstream's settings. An invalid configuration is ignored.
pub fn settings(upstream: &Upstream) -> UpstreamSettings {
    let configured = upstream.config.as_ref().map(UpstreamSettings::read).and_then(Result::ok);
    UpstreamSettings { mesh_gateway: upstream.mesh_gateway.clone(), ..configured.unwrap_or_default() }
}

/// Returns the query key for the discovery chain of an upstream with these settings.
pub fn chain_key(service: &str, datacenter: &str, settings: &UpstreamSettings) -> ChainKey {
    ChainKey {
        service: service.to_owned(),
        datacenter: datacenter.to_owned(),
        protocol: settings.protocol.to_lowercase(),
        mesh_gateway: settings.mesh_gateway.mode.clone(),
        connect_timeout_ms: settings.connect_timeout_ms,
    }
}

/// Builds the local listener of an upstream, with its routes and clusters.
///
/// # Errors
/// Returns an error if its destination is not known.
pub fn listener(
    inputs: &Inputs<'_>,
    local_identity: &LocalIdentity,
    proxy: &NodeService,
    upstream: &Upstream,
) -> Result<Parts, Missing> {
    let (name, settings) = (name(upstream), settings(upstream));
    let key = PreparedQueryKey { name: upstream.destination_name.clone(), datacenter: upstream.datacenter.clone() };
    let query = if upstream.destination_type == QUERY { Some(inputs.query(key)?) } else { None };
    let (peer, service) = match query {
        Some(found) => (&found.peer_name, &found.service),
        None => (&upstream.destination_peer, &upstream.destination_name),
    };
    if !peer.is_empty() {
        let settings = imported_settings(proxy, settings);
        let imported_service = imported(inputs, local_identity, peer, service, &settings.mesh_gateway.mode)?;
        return Ok(imported_service.listener(name, bind(upstream), &settings));
    }
    let (protocol, routes, clusters) = if let Some(query) = query {
        prepared_query_cluster(query, local_identity, upstream, &name)
    } else {
        let chain = inputs.chain(chain_key(service, &upstream.datacenter, &settings))?;
        let (routes, clusters) =
            RouteBuilder { inputs, local_identity, name: &name, chain, settings: &settings }.all_routes()?;
        (Protocol::from_name(&chain.protocol), routes, clusters)
    };
    let listener = Listener {
        name,
        bind: bind(upstream),
        identity: None,
        accept: Accept::Plain,
        protocol,
        routes,
        max_connections: 0,
        handshake_timeout: HANDSHAKE_TIMEOUT,
    };
    Ok(Parts { listeners: vec![listener], clusters })
}

/// Completes the settings of an imported upstream. It has no discovery chain, so the mesh gateway
/// mode defaults to that of the proxy's registration.
pub fn imported_settings(proxy: &NodeService, mut settings: UpstreamSettings) -> UpstreamSettings {
    if settings.mesh_gateway.mode.is_empty() {
        settings.mesh_gateway.clone_from(&proxy.proxy.mesh_gateway);
    }
    settings
}

/// Default file mode of an upstream's Unix socket.
const SOCKET_MODE: u32 = 0o600;

fn bind(upstream: &Upstream) -> Bind {
    if !upstream.local_bind_socket_path.is_empty() {
        let mode = u32::from_str_radix(&upstream.local_bind_socket_mode, 8).unwrap_or(SOCKET_MODE);
        return Bind::Unix(upstream.local_bind_socket_path.clone().into(), mode & 0o777);
    }
    let address = upstream.local_bind_address.parse::<IpAddr>().unwrap_or(Ipv4Addr::LOCALHOST.into());
    Bind::Tcp((address, u16::try_from(upstream.local_bind_port).unwrap_or(0)).into())
}

/// Builds the route and cluster for the results of a prepared query in this cluster. They may
/// belong to several services.
fn prepared_query_cluster(
    response: &PreparedQueryExecuteResponse,
    local_identity: &LocalIdentity,
    upstream: &Upstream,
    name: &str,
) -> (Protocol, Vec<Route>, Clusters) {
    let datacenter = if response.datacenter.is_empty() { &local_identity.datacenter } else { &response.datacenter };
    let services: BTreeSet<&String> = response
        .nodes
        .iter()
        .map(|row| match row.service.proxy.destination_service_name.as_str() {
            "" => &row.service.service,
            _ => &row.service.proxy.destination_service_name,
        })
        .collect();
    let is_remote = *datacenter != local_identity.datacenter;
    let sni = format!("{}.default.{datacenter}.query.{}", upstream.destination_name, local_identity.trust_domain);
    let target = Target {
        name: name.to_owned(),
        peer: Some(Peer {
            sni,
            ids: services.into_iter().map(|service| local_identity.id_of(service, datacenter)).collect(),
        }),
        endpoints: response.nodes.iter().filter_map(|row| endpoint(row, is_remote, false)).collect(),
        ..Target::default()
    };
    let settings = settings(upstream);
    let protocol = Protocol::from_name(&settings.protocol);
    let timeout_ms = u64::try_from(settings.connect_timeout_ms).ok().filter(|timeout_ms| *timeout_ms > 0);
    let cluster = Cluster {
        targets: vec![Arc::new(target)],
        protocol,
        connect_timeout: timeout_ms.map_or(QUERY_CONNECT_TIMEOUT, Duration::from_millis),
        balance: Balance::default(),
        limits: Limits::default(),
        ejection: Some(Ejection::default()),
    };
    let split = Split { cluster: name.to_owned(), weight: 1, ..Split::default() };
    let route = Route { splits: vec![split], ..Route::default() };
    (protocol, vec![route], Clusters::from([(name.to_owned(), Arc::new(cluster))]))
}
