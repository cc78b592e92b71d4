//! Proxy configuration for terminating gateways, which represent external services in the mesh,
//! each with its own identity and intentions (`spec/mesh.md` 2.8, 14).

use crate::compute::{Parts, StateBuilder, identity, merged_registration};
use crate::data_sources::{Inputs, InstancesKey, Missing};
use crate::gateway::{MAX_SERVICES, ServiceSubset, listen_addresses, listener, public, service_subsets};
use crate::routes::{address, balance, endpoint, positive_duration};
use crate::{peers, rbac};
use std::iter;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tribune_mesh::entries::extensions::lambda_function;
use tribune_mesh::proxy_state::*;
use tribune_types::NodeService;
use tribune_types::mesh::GatewayService;
use tribune_types::name::is_same;
use tribune_types::spiffe::peered_sni;

/// Default timeout for connecting to an external service.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Computes the configuration of a terminating gateway.
pub fn compute(inputs: &Inputs<'_>, gateway: &NodeService, before: &ProxyState) -> Option<ProxyState> {
    let (merged, rows) = (merged_registration(inputs, gateway), inputs.gateway_services(gateway.service.clone()));
    let (merged, rows) = (merged.ok()?, rows.ok()?);
    let mut state = StateBuilder::new(before);
    for row in rows.iter().take(MAX_SERVICES) {
        let parts = linked_service(inputs, row);
        // The previous listeners must not outlive the permission to read their intentions.
        if !matches!(inputs.intentions(row.service.name.clone()), Err(Missing::Unavailable)) {
            state.add(&row.service.name, parts);
        }
    }
    state.add("", Ok(public(&listen_addresses(&merged), &Accept::BySni, Protocol::Tcp)));
    Some(state.into_proxy_state(None, &merged))
}

/// Refers to a PEM file on the gateway's host.
fn file(path: &str) -> Pem {
    Pem::File(PathBuf::from(path))
}

fn tls(row: &GatewayService) -> Option<Arc<ClientTls>> {
    let client_pair = || KeyPair { chain: file(&row.cert_file), key: file(&row.key_file) };
    let tls = || ClientTls {
        ca_certs: file(&row.ca_file),
        certificate: (!row.cert_file.is_empty()).then(client_pair),
        name: row.sni.clone(),
    };
    (!row.ca_file.is_empty()).then(|| Arc::new(tls()))
}

/// Builds the listeners and clusters for one linked service.
fn linked_service(inputs: &Inputs<'_>, row: &GatewayService) -> Result<Parts, Missing> {
    let name = &row.service.name;
    // Request all inputs before returning early, so that their queries run concurrently.
    let identity = identity(inputs, name, inputs.leaf(name.clone()));
    let (intentions, default_allow) = (inputs.intentions(name.clone()), inputs.open_by_default(name.clone()));
    let (defaults, proxies) = (inputs.service_defaults(name.clone()), inputs.proxy_defaults(()));
    let resolvers = inputs.resolvers(());
    let (identity, local_identity) = identity?;
    let (intentions, defaults, resolvers) = (intentions?, defaults?, resolvers?);
    let resolver = resolvers.iter().find(|resolver| is_same(&resolver.name, name)).cloned().unwrap_or_default();
    let providers = rbac::providers(inputs, intentions)?;
    let peers = peers::list(inputs)?;
    let accept = Accept::Mesh(Arc::new(rbac::rules(
        intentions,
        &providers,
        *default_allow?,
        (&local_identity.trust_domain, peers),
    )));
    let protocol = match defaults.protocol.as_str() {
        "" => Protocol::from_name(&proxies?.protocol()),
        protocol => Protocol::from_name(protocol),
    };
    let function = lambda_function(&defaults.envoy_extensions).map(Arc::new);
    let (identity, tls) =
        (peers::inbound(inputs, &local_identity, &identity)?.unwrap_or_else(|| Arc::new(identity)), tls(row));
    let mut parts = Parts::default();
    for ServiceSubset { name: part, sni, subset } in service_subsets(&local_identity, name, &resolver) {
        let endpoints = match &defaults.destination {
            Some(destination) if row.service_kind == "destination" => {
                let addresses = destination.addresses.iter().filter_map(|host| address(host, destination.port));
                addresses.map(|address| Endpoint { address, weight: 1, healthy: true }).collect()
            }
            _ => {
                let (service, filter) = (name.clone(), subset.filter.clone());
                let key = InstancesKey { service, filter, ..InstancesKey::default() };
                let rows = inputs.members(key)?.iter().filter(|row| row.service.kind.is_empty());
                rows.filter_map(|row| endpoint(row, false, subset.only_passing)).collect()
            }
        };
        let split = Split { cluster: part.clone(), weight: 1, ..Split::default() };
        let route = Route {
            splits: vec![split],
            rewrite_host: row.auto_host_rewrite,
            timeout: positive_duration(resolver.request_timeout),
            ..Route::default()
        };
        // A mesh gateway forwards callers from peers with their original peered SNI.
        let may_call =
            peers.iter().filter(|peer| part == *name && peer.exported.iter().any(|other| is_same(other, name)));
        let names = may_call.map(|peer| peered_sni(name, &peer.name, &local_identity.trust_domain).to_lowercase());
        let names = iter::once(sni).chain(names).collect();
        parts.listeners.push(Listener {
            identity: Some(identity.clone()),
            routes: vec![route],
            ..listener(part.clone(), Bind::Sni(names), accept.clone(), protocol)
        });
        let (tls, function) = (tls.clone(), function.clone());
        let target = Target { name: part.clone(), tls, endpoints, function, ..Target::default() };
        let cluster = Cluster {
            targets: vec![Arc::new(target)],
            protocol,
            connect_timeout: positive_duration(resolver.connect_timeout).unwrap_or(CONNECT_TIMEOUT),
            balance: balance(resolver.load_balancer.as_ref()),
            limits: Limits::default(),
            ejection: None,
        };
        parts.clusters.insert(part, Arc::new(cluster));
    }
    Ok(parts)
}
