//! Inbound listeners of a sidecar: the mTLS public listener, and listeners for exposed paths.

use crate::compute::{LocalIdentity, Parts};
use crate::data_sources::{Inputs, Missing};
use crate::opaque::Opaque;
use crate::routes::{Clusters, address};
use crate::{peers, rbac};
use std::iter;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;
use tribune_mesh::proxy_state::*;
use tribune_types::NodeService;
use tribune_types::service::{ConnectProxyConfig, ExposePath, PERMISSIVE};

/// Name of the inbound mTLS listener in logs and metrics.
pub const PUBLIC: &str = "public_listener";

/// Name of the local application's cluster in logs and metrics.
const APPLICATION: &str = "local_app";

/// Default timeout for connecting to the local application.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Default timeout for the TLS handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// File mode of a Unix socket that requires mTLS. Any local user may connect.
const SOCKET_MODE: u32 = 0o666;

/// Returns the bind address of a proxy. By default it is the wildcard address, unless the proxy is
/// registered on loopback.
fn bind_address(proxy: &NodeService, settings: Opaque<'_>) -> IpAddr {
    let registered = proxy.address.parse::<IpAddr>().ok();
    let default = match registered {
        Some(address) if address.is_loopback() => address,
        Some(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
        _ => Ipv4Addr::UNSPECIFIED.into(),
    };
    settings.string("bind_address").parse().unwrap_or(default)
}

/// Returns the address on which a proxy exposes health checks to the local agent.
pub fn check_address(proxy: &NodeService) -> IpAddr {
    let address = bind_address(proxy, Opaque(proxy.proxy.config.as_ref()));
    if address.is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { address }
}

fn application(proxy: &ConnectProxyConfig, port: i64) -> Option<Address> {
    if !proxy.local_service_socket_path.is_empty() && port == proxy.local_service_port {
        return Some(Address::Unix(proxy.local_service_socket_path.clone().into()));
    }
    let host = Some(proxy.local_service_address.as_str()).filter(|host| !host.is_empty());
    address(host.unwrap_or("127.0.0.1"), port)
}

/// Builds the cluster for a local application.
fn local_cluster(name: &str, address: Address, protocol: Protocol, connect_timeout: Duration) -> Arc<Cluster> {
    let endpoints = vec![Endpoint { address, weight: 1, healthy: true }];
    Arc::new(Cluster {
        targets: vec![Arc::new(Target { name: name.to_owned(), endpoints, ..Target::default() })],
        protocol,
        connect_timeout,
        balance: Balance::default(),
        limits: Limits::default(),
        ejection: None,
    })
}

/// Builds a route that sends everything to one cluster.
fn route_to(cluster: &str) -> Route {
    let split = Split { cluster: cluster.to_owned(), weight: 1, ..Split::default() };
    Route { splits: vec![split], ..Route::default() }
}

/// Builds the inbound mTLS listener. The result is empty if the proxy has no port or no local
/// application.
///
/// # Errors
/// Returns an error if the inputs of the RBAC rules are not known.
pub fn public(
    inputs: &Inputs<'_>,
    local_identity: &LocalIdentity,
    identity: &Identity,
    proxy: &NodeService,
) -> Result<Parts, Missing> {
    let settings = Opaque(proxy.proxy.config.as_ref());
    let port = settings.number("bind_port").and_then(|port| i64::try_from(port).ok()).unwrap_or(proxy.port);
    let bind = match u16::try_from(port) {
        _ if !proxy.socket_path.is_empty() => Bind::Unix(proxy.socket_path.clone().into(), SOCKET_MODE),
        Ok(port @ 1..) => Bind::Tcp((bind_address(proxy, settings), port).into()),
        _ => return Ok(Parts::default()),
    };
    let Some(application) = application(&proxy.proxy, proxy.proxy.local_service_port) else {
        return Ok(Parts::default());
    };
    let intentions = inputs.intentions(local_identity.service.clone())?;
    let default_allow = inputs.open_by_default(local_identity.service.clone())?;
    let providers = rbac::providers(inputs, intentions)?;
    let peers = peers::list(inputs)?;
    let protocol = Protocol::from_name(settings.string("protocol"));
    let listener = Listener {
        name: PUBLIC.to_owned(),
        bind,
        identity: peers::inbound(inputs, local_identity, identity)?,
        accept: Accept::Mesh(Arc::new(rbac::rules(
            intentions,
            &providers,
            *default_allow,
            (&local_identity.trust_domain, peers),
        ))),
        protocol,
        routes: vec![Route {
            timeout: settings.millis("local_request_timeout_ms"),
            idle_timeout: settings.millis("local_idle_timeout_ms"),
            ..route_to(APPLICATION)
        }],
        max_connections: settings.number("max_inbound_connections").map_or(0, |max| max as usize),
        handshake_timeout: settings.millis("handshake_timeout_ms").unwrap_or(HANDSHAKE_TIMEOUT),
    };
    let permissive = permissive_port(proxy).map(|port| Listener {
        name: format!("{PUBLIC}/permissive"),
        bind: Bind::Port(port),
        identity: None,
        accept: Accept::Plain,
        protocol: Protocol::Tcp,
        routes: vec![route_to(APPLICATION)],
        ..listener.clone()
    });
    let connect_timeout = settings.millis("local_connect_timeout_ms").unwrap_or(CONNECT_TIMEOUT);
    let cluster = local_cluster(APPLICATION, application, protocol, connect_timeout);
    let listeners = iter::once(listener).chain(permissive).collect();
    Ok(Parts { listeners, clusters: Clusters::from([(APPLICATION.to_owned(), cluster)]) })
}

/// Returns the application's port if permissive mTLS lets clients outside the mesh reach it
/// (`spec/mesh.md` 15.3). The kernel redirects that port to the proxy.
fn permissive_port(proxy: &NodeService) -> Option<u16> {
    let port = u16::try_from(proxy.proxy.local_service_port).ok().filter(|port| *port > 0);
    port.filter(|_| proxy.proxy.mutual_tls_mode == PERMISSIVE)
}

/// Builds the listeners for paths exposed without mTLS. Those of health checks accept only the
/// local agent.
pub fn exposed(proxy: &NodeService) -> Parts {
    let settings = Opaque(proxy.proxy.config.as_ref());
    let mut parts = Parts::default();
    for path in &proxy.proxy.expose.paths {
        let ExposePath { listener_port, path, local_path_port, protocol, parsed_from_check } = path;
        let Ok(port @ 1..) = u16::try_from(*listener_port) else { continue };
        let Some(application) = application(&proxy.proxy, *local_path_port) else { continue };
        let (address, accept) = match parsed_from_check {
            true => (check_address(proxy), Accept::SameHost),
            false => (bind_address(proxy, settings), Accept::Plain),
        };
        let protocol = if protocol == "http2" { Protocol::Http2 } else { Protocol::Http };
        let name = format!("exposed:{port}");
        let matches = RequestMatch { path: PathMatch::Exact(path.clone()), ..RequestMatch::default() };
        parts.listeners.push(Listener {
            name: name.clone(),
            bind: Bind::Tcp((address, port).into()),
            identity: None,
            accept,
            protocol,
            routes: vec![Route { matches, ..route_to(&name) }],
            max_connections: 0,
            handshake_timeout: HANDSHAKE_TIMEOUT,
        });
        parts.clusters.insert(name.clone(), local_cluster(&name, application, protocol, CONNECT_TIMEOUT));
    }
    parts
}
