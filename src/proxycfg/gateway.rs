//! Helpers shared by all gateway kinds: bind addresses, listeners and service subsets
//! (`spec/mesh.md` 13.5).

use crate::compute::{LocalIdentity, Parts};
use crate::inbound::{HANDSHAKE_TIMEOUT, PUBLIC};
use crate::opaque::Opaque;
use serde_json::Value;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use tribune_mesh::entries::ServiceResolver;
use tribune_mesh::entries::resolver::Subset;
use tribune_mesh::proxy_state::*;
use tribune_types::NodeService;

/// Maximum number of services per gateway or per gateway port.
pub const MAX_SERVICES: usize = 1000;

/// Returns the current and the legacy key of a gateway setting.
fn setting(name: &str) -> [String; 2] {
    ["envoy_gateway", "envoy_mesh_gateway"].map(|prefix| format!("{prefix}_{name}"))
}

fn socket_address(address: &str, port: i64) -> Option<SocketAddr> {
    // A host name identifies the machine and not one address, so bind to all.
    let address = address.parse().unwrap_or(IpAddr::from(Ipv4Addr::UNSPECIFIED));
    Some((address, u16::try_from(port).ok()?).into())
}

/// Returns the addresses that a gateway binds to: its registered address, its tagged addresses and
/// those in its settings. A port may be 0.
pub fn listen_addresses(gateway: &NodeService) -> Vec<SocketAddr> {
    let settings = Opaque(gateway.proxy.config.as_ref());
    let is_set = |name: &str| setting(name).iter().any(|name| settings.flag(name));
    let mut addresses = Vec::new();
    if !is_set("no_default_bind") {
        addresses.extend(socket_address(&gateway.address, gateway.port));
    }
    if is_set("bind_tagged_addresses") {
        let tagged = gateway.tagged_addresses.iter().flatten();
        addresses.extend(tagged.filter_map(|(_, tagged)| socket_address(&tagged.address, tagged.port)));
    }
    for name in setting("bind_addresses") {
        for (_, bind_address) in settings.object(&name) {
            let field = |name: &str| {
                let mut fields = bind_address.as_object().into_iter().flatten();
                fields.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
            };
            let address = field("address").and_then(Value::as_str).unwrap_or_default();
            addresses.extend(socket_address(address, field("port").and_then(Value::as_i64).unwrap_or(0)));
        }
    }
    let mut seen = BTreeSet::new();
    addresses.retain(|addr| seen.insert(*addr));
    // A wildcard address already covers the specific ones on its port.
    let wildcards: Vec<SocketAddr> = addresses.iter().filter(|addr| addr.ip().is_unspecified()).copied().collect();
    addresses.retain(|addr| {
        addr.ip().is_unspecified()
            || !wildcards.iter().any(|all| all.port() == addr.port() && all.is_ipv4() == addr.is_ipv4())
    });
    addresses
}

/// Builds a gateway listener without routes.
pub fn listener(name: String, bind: Bind, accept: Accept, protocol: Protocol) -> Listener {
    Listener {
        name,
        bind,
        identity: None,
        accept,
        protocol,
        routes: Vec::new(),
        max_connections: 0,
        handshake_timeout: HANDSHAKE_TIMEOUT,
    }
}

/// Returns a unique name for a listener that exists once per address.
pub fn name_at(name: &str, number: usize, addr: SocketAddr) -> String {
    if number == 0 { name.to_owned() } else { format!("{name}/{addr}") }
}

/// Builds the listeners at a gateway's own addresses, which its health checks connect to. There is
/// always at least one, even without an address, to signal that the gateway is configured.
pub fn public(addresses: &[SocketAddr], accept: &Accept, protocol: Protocol) -> Parts {
    let mut binds: Vec<(String, Bind)> = addresses
        .iter()
        .filter(|addr| addr.port() > 0)
        .enumerate()
        .map(|(number, addr)| (name_at(PUBLIC, number, *addr), Bind::Tcp(*addr)))
        .collect();
    if binds.is_empty() {
        binds.push((PUBLIC.to_owned(), Bind::Sni(Vec::new())));
    }
    let listener = |(name, bind)| listener(name, bind, accept.clone(), protocol);
    Parts { listeners: binds.into_iter().map(listener).collect(), ..Parts::default() }
}

/// A service, or one of its subsets, as it is addressed through a gateway.
pub struct ServiceSubset {
    /// Name in logs and metrics: `db`, `db/v1`.
    pub name: String,
    /// SNI name that selects it.
    pub sni: String,
    /// Filter for the instances, which may exclude those in the warning state.
    pub subset: Subset,
}

/// Returns the whole service followed by each of its subsets.
pub fn service_subsets(
    local_identity: &LocalIdentity,
    service: &str,
    resolver: &ServiceResolver,
) -> Vec<ServiceSubset> {
    let whole = local_identity.sni(service, &local_identity.datacenter).to_lowercase();
    let to_service_subset = |(name, subset): (&String, &Subset)| ServiceSubset {
        name: format!("{service}/{name}"),
        sni: format!("{}.{whole}", name.to_lowercase()),
        subset: subset.clone(),
    };
    let subsets: Vec<ServiceSubset> = resolver.subsets.iter().map(to_service_subset).collect();
    let whole = ServiceSubset { name: service.to_owned(), sni: whole, subset: Subset::default() };
    std::iter::once(whole).chain(subsets).collect()
}
