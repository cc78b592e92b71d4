//! Proxy configuration for terminating gateways, which represent external services in the mesh,
//! each with its own identity and intentions (`spec/mesh.md` 2.8, 14).

use crate::compute::{Parts, State, complete, identity};
use crate::facts::{Facts, InstancesOf, Missing};
use crate::gateway::{MOST, Part, listener, parts, places, public};
use crate::routes::{address, balance, endpoint, time};
use crate::{peers, rules};
use std::iter;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tribune_mesh::entries::extensions::function;
use tribune_mesh::proxy_state::*;
use tribune_types::NodeService;
use tribune_types::mesh::GatewayService;
use tribune_types::name::is_same;
use tribune_types::spiffe::peered_sni;

/// Default timeout for connecting to an external service.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Computes the configuration of a terminating gateway.
pub fn compute(facts: &Facts<'_>, gateway: &NodeService, before: &ProxyState) -> Option<ProxyState> {
    let (complete, rows) = (complete(facts, gateway), facts.gateway_services(gateway.service.clone()));
    let (complete, rows) = (complete.ok()?, rows.ok()?);
    let mut state = State::new(before);
    for row in rows.iter().take(MOST) {
        let parts = behind(facts, row);
        // The previous listeners must not outlive the permission to read their intentions.
        if !matches!(facts.intentions(row.service.name.clone()), Err(Missing::Refused)) {
            state.add(&row.service.name, parts);
        }
    }
    state.add("", Ok(public(&places(&complete), &Accept::ByName, Protocol::Tcp)));
    Some(state.told(None, &complete))
}

/// Refers to a PEM file on the gateway's host.
fn file(path: &str) -> Pem {
    Pem::File(PathBuf::from(path))
}

fn tls(row: &GatewayService) -> Option<Arc<ClientTls>> {
    let own = || KeyPair { chain: file(&row.cert_file), key: file(&row.key_file) };
    let tls = || ClientTls {
        authorities: file(&row.ca_file),
        certificate: (!row.cert_file.is_empty()).then(own),
        name: row.sni.clone(),
    };
    (!row.ca_file.is_empty()).then(|| Arc::new(tls()))
}

/// Builds the listeners and clusters for one linked service.
fn behind(facts: &Facts<'_>, row: &GatewayService) -> Result<Parts, Missing> {
    let name = &row.service.name;
    // Request all inputs before returning early, so that their queries run concurrently.
    let identity = identity(facts, name, facts.leaf(name.clone()));
    let (intentions, open) = (facts.intentions(name.clone()), facts.open_by_default(name.clone()));
    let (defaults, proxies) = (facts.service_defaults(name.clone()), facts.proxy_defaults(()));
    let resolvers = facts.resolvers(());
    let (identity, own) = identity?;
    let (intentions, defaults, resolvers) = (intentions?, defaults?, resolvers?);
    let resolver = resolvers.iter().find(|resolver| is_same(&resolver.name, name)).cloned().unwrap_or_default();
    let providers = rules::providers(facts, intentions)?;
    let peers = peers::known(facts)?;
    let accept = Accept::Mesh(Arc::new(rules::rules(intentions, &providers, *open?, (&own.trust_domain, peers))));
    let protocol = match defaults.protocol.as_str() {
        "" => Protocol::named(&proxies?.protocol()),
        own => Protocol::named(own),
    };
    let function = function(&defaults.envoy_extensions).map(Arc::new);
    let (identity, tls) = (peers::inbound(facts, &own, &identity)?.unwrap_or_else(|| Arc::new(identity)), tls(row));
    let mut found = Parts::default();
    for Part { name: part, sni, subset } in parts(&own, name, &resolver) {
        let endpoints = match &defaults.destination {
            Some(outside) if row.service_kind == "destination" => {
                let addresses = outside.addresses.iter().filter_map(|host| address(host, outside.port));
                addresses.map(|address| Endpoint { address, weight: 1, healthy: true }).collect()
            }
            _ => {
                let (service, filter) = (name.clone(), subset.filter.clone());
                let asked = InstancesOf { service, filter, ..InstancesOf::default() };
                let rows = facts.members(asked)?.iter().filter(|row| row.service.kind.is_empty());
                rows.filter_map(|row| endpoint(row, false, subset.only_passing)).collect()
            }
        };
        let split = Split { cluster: part.clone(), weight: 1, ..Split::default() };
        let route = Route {
            splits: vec![split],
            rewrite_host: row.auto_host_rewrite,
            timeout: time(resolver.request_timeout),
            ..Route::default()
        };
        // A mesh gateway forwards callers from peers with their original peered SNI.
        let may_call =
            peers.iter().filter(|peer| part == *name && peer.exported.iter().any(|other| is_same(other, name)));
        let names = may_call.map(|peer| peered_sni(name, &peer.name, &own.trust_domain).to_lowercase());
        let names = iter::once(sni).chain(names).collect();
        found.listeners.push(Listener {
            identity: Some(identity.clone()),
            routes: vec![route],
            ..listener(part.clone(), Bind::Names(names), accept.clone(), protocol)
        });
        let (tls, function) = (tls.clone(), function.clone());
        let target = Target { name: part.clone(), tls, endpoints, function, ..Target::default() };
        let cluster = Cluster {
            targets: vec![Arc::new(target)],
            protocol,
            connect_timeout: time(resolver.connect_timeout).unwrap_or(CONNECT_TIMEOUT),
            balance: balance(resolver.load_balancer.as_ref()),
            limits: Limits::default(),
            ejection: None,
        };
        found.clusters.insert(part, Arc::new(cluster));
    }
    Ok(found)
}
