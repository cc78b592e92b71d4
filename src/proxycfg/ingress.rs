//! Proxy configuration for ingress gateways, through which external clients reach mesh services
//! (`spec/mesh.md` 2.7, 14).

use crate::compute::{LocalIdentity, Parts, StateBuilder, identity, merged_registration};
use crate::data_sources::{IngressLeafKey, Inputs, Missing};
use crate::gateway::{MAX_SERVICES, listen_addresses, listener, name_at, public};
use crate::routes::{RouteBuilder, header_changes};
use crate::upstream::chain_key;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use tribune_mesh::Kind;
use tribune_mesh::entries::IngressGateway;
use tribune_mesh::entries::defaults::{UpstreamLimits, UpstreamSettings};
use tribune_mesh::entries::gateways::{GatewayTls, IngressListener, IngressService, Sds};
use tribune_mesh::entries::parts::WILDCARD;
use tribune_mesh::proxy_state::*;
use tribune_types::NodeService;
use tribune_types::mesh::GatewayService;

/// Computes the configuration of an ingress gateway.
pub fn compute(inputs: &Inputs<'_>, gateway: &NodeService, before: &ProxyState) -> Option<ProxyState> {
    let name = &gateway.service;
    // Request all inputs before returning early, so that their queries run concurrently.
    let (merged, entry) =
        (merged_registration(inputs, gateway), inputs.typed_entry(Kind::IngressGateway, name, IngressGateway::of));
    let rows = inputs.gateway_services(name.clone());
    let (merged, entry, rows) = (merged.ok()?, entry.ok()?, rows.ok()?);
    let leaf = match hosts(entry) {
        Some(hosts) => inputs.ingress_leaf(IngressLeafKey { service: name.clone(), hosts }),
        None => inputs.leaf(name.clone()),
    };
    let (identity, local_identity) = identity(inputs, name, leaf).ok()?;
    let (mut state, bind_addresses) = (StateBuilder::new(before), listen_addresses(&merged));
    for port in &entry.listeners {
        state.add(&port.port.to_string(), port_parts(inputs, &local_identity, entry, port, rows, &bind_addresses));
    }
    // Add listeners for health checks, unless a configured listener already uses the port.
    let is_free = |address: &&SocketAddr| !entry.listeners.iter().any(|port| port.port == i64::from(address.port()));
    let health_addresses: Vec<SocketAddr> = bind_addresses.iter().filter(is_free).copied().collect();
    state.add("", Ok(public(&health_addresses, &Accept::Plain, Protocol::Http)));
    Some(state.into_proxy_state(Some(identity), &merged))
}

/// The TLS settings of a listener, with the gateway's settings as the fallback.
struct Tls<'a> {
    enabled: bool,
    listener_tls: Option<&'a GatewayTls>,
    gateway_tls: &'a GatewayTls,
}

impl<'a> Tls<'a> {
    fn for_listener(entry: &'a IngressGateway, port: &'a IngressListener) -> Tls<'a> {
        let (listener_tls, gateway_tls) = (port.tls.as_ref(), &entry.tls);
        let uses_tls = |tls: &GatewayTls| tls.enabled || tls.sds.is_some();
        let has_service_sds = port.services.iter().any(|service| sds_of(service).is_some());
        Tls {
            enabled: uses_tls(gateway_tls) || listener_tls.is_some_and(uses_tls) || has_service_sds,
            listener_tls,
            gateway_tls,
        }
    }

    fn setting(&self, field: fn(&GatewayTls) -> &String) -> String {
        self.listener_tls.map(field).filter(|text| !text.is_empty()).unwrap_or_else(|| field(self.gateway_tls)).clone()
    }

    /// Builds an SDS certificate. Unset fields are inherited from the listener and then from the
    /// gateway.
    fn sds_certificate(&self, sds: &Sds) -> Certificate {
        let listener_sds = self.listener_tls.and_then(|tls| tls.sds.as_ref());
        let levels = [Some(sds), listener_sds, self.gateway_tls.sds.as_ref()];
        let first = |field: fn(&Sds) -> &String| {
            levels.iter().flatten().map(|sds| field(sds)).find(|text| !text.is_empty()).cloned().unwrap_or_default()
        };
        Certificate::Sds { cluster: first(|sds| &sds.cluster_name), resource: first(|sds| &sds.cert_resource) }
    }

    fn accept(&self, port: &IngressListener) -> Accept {
        if !self.enabled {
            return Accept::Plain;
        }
        let listener_sds = self.listener_tls.and_then(|tls| tls.sds.as_ref()).or(self.gateway_tls.sds.as_ref());
        let mut certificates: Vec<Certificate> =
            port.services.iter().filter_map(sds_of).chain(listener_sds).map(|sds| self.sds_certificate(sds)).collect();
        if listener_sds.is_none() {
            certificates.push(Certificate::Own);
        }
        let ciphers = self.listener_tls.map(|tls| &tls.cipher_suites).filter(|ciphers| !ciphers.is_empty());
        Accept::Tls(Arc::new(ServerTls {
            certificates,
            min_version: self.setting(|tls| &tls.tls_min_version),
            max_version: self.setting(|tls| &tls.tls_max_version),
            ciphers: ciphers.unwrap_or(&self.gateway_tls.cipher_suites).clone(),
        }))
    }
}

fn sds_of(service: &IngressService) -> Option<&Sds> {
    service.tls.as_ref()?.sds.as_ref()
}

/// Returns the additional DNS names for the gateway's leaf certificate, or `None` if no listener
/// uses TLS.
fn hosts(entry: &IngressGateway) -> Option<Vec<String>> {
    let mut ports = entry.listeners.iter().filter(|port| Tls::for_listener(entry, port).enabled).peekable();
    ports.peek()?;
    let hosts = ports.flat_map(|port| &port.services).flat_map(|service| &service.hosts);
    let hosts: BTreeSet<String> = hosts.filter(|host| *host != WILDCARD).map(|host| host.to_lowercase()).collect();
    Some(hosts.into_iter().collect())
}

/// Builds the listeners and clusters for one port. Services that the token cannot read are skipped.
fn port_parts(
    inputs: &Inputs<'_>,
    local_identity: &LocalIdentity,
    entry: &IngressGateway,
    port: &IngressListener,
    rows: &[GatewayService],
    bind_addresses: &[SocketAddr],
) -> Result<Parts, Missing> {
    let protocol = Protocol::from_name(&port.protocol);
    let Ok(number @ 1..) = u16::try_from(port.port) else { return Ok(Parts::default()) };
    let mut parts = Parts::default();
    let mut routes = Vec::new();
    let services = port.services.iter().flat_map(|service| {
        let all = rows.iter().filter(|row| row.from_wildcard && row.port == port.port);
        let all = all.filter(|_| service.name == WILDCARD).map(|row| row.service.name.clone());
        let explicit = Some(service.name.clone()).filter(|name| name != WILDCARD);
        all.chain(explicit).map(move |name| (service, name))
    });
    let results: Vec<_> = services
        .take(MAX_SERVICES)
        .map(|(service, name)| service_routes(inputs, local_identity, entry, port, service, &name))
        .collect();
    for service in results {
        match service {
            Err(Missing::Unavailable) => {}
            service => {
                let (more, clusters) = service?;
                routes.extend(more);
                parts.clusters.extend(clusters);
            }
        }
    }
    let accept = Tls::for_listener(entry, port).accept(port);
    let addresses: BTreeSet<SocketAddr> = bind_addresses.iter().map(|address| (address.ip(), number).into()).collect();
    for (at, address) in addresses.into_iter().enumerate() {
        let name = name_at(&port.port.to_string(), at, address);
        let listener = listener(name, Bind::Tcp(address), accept.clone(), protocol);
        parts.listeners.push(Listener { routes: routes.clone(), ..listener });
    }
    Ok(parts)
}

/// Builds the routes and clusters for one service on a port.
fn service_routes(
    inputs: &Inputs<'_>,
    local_identity: &LocalIdentity,
    entry: &IngressGateway,
    port: &IngressListener,
    service: &IngressService,
    name: &str,
) -> Result<(Vec<Route>, crate::routes::Clusters), Missing> {
    let defaults = entry.defaults.clone().unwrap_or_default();
    let limit = |value: u32, default: u32| {
        Some(if value > 0 { value } else { default }).filter(|limit| *limit > 0).map(i64::from)
    };
    let settings = UpstreamSettings {
        protocol: port.protocol.clone(),
        limits: Some(UpstreamLimits {
            max_connections: limit(service.max_connections, defaults.max_connections),
            max_pending_requests: limit(service.max_pending_requests, defaults.max_pending_requests),
            max_concurrent_requests: limit(service.max_concurrent_requests, defaults.max_concurrent_requests),
        }),
        passive_health_check: service.passive_health_check.clone().or(defaults.passive_health_check),
        ..UpstreamSettings::default()
    };
    let chain = inputs.chain(chain_key(name, "", &settings))?;
    let cluster = format!("{}/{name}", port.port);
    let (mut routes, clusters) =
        RouteBuilder { inputs, local_identity, name: &cluster, chain, settings: &settings }.all_routes()?;
    if Protocol::from_name(&port.protocol).is_http() {
        let hosts: Vec<String> = match service.hosts.is_empty() {
            true => vec![format!("{}.ingress.*", name.to_lowercase())],
            false => service.hosts.iter().map(|host| host.to_lowercase()).collect(),
        };
        let headers = header_changes(service.request_headers.as_ref(), service.response_headers.as_ref());
        for route in &mut routes {
            route.hosts.clone_from(&hosts);
            route.headers.request.extend(&headers.request);
            route.headers.response.extend(&headers.response);
        }
    }
    Ok((routes, clusters))
}
