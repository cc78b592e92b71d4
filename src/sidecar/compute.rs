//! Computes a proxy's configuration from its inputs.

use crate::facts::{Facts, Missing};
use crate::routes::Clusters;
use crate::{api_gateway, inbound, ingress, mesh_gateway, peers, redirected, terminating, upstream};
use serde_json::Value;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use tribune_mesh::ConfigEntry;
use tribune_mesh::entries::defaults::GLOBAL;
use tribune_mesh::entries::{MeshDefaults, ProxyDefaults, ServiceDefaults};
use tribune_mesh::proxy_state::{Cluster, Identity, Listener, ProxyState};
use tribune_mesh::resolve::{merge, question, resolve};
use tribune_types::NodeService;
use tribune_types::ca::IssuedCert;
use tribune_types::service::{
    API_GATEWAY, CONNECT_PROXY, ConnectProxyConfig, INGRESS_GATEWAY, MESH_GATEWAY, TERMINATING_GATEWAY,
};
use tribune_types::spiffe::{SpiffeId, Subject};

/// The proxy's own service identity.
#[derive(Clone, Debug, PartialEq)]
pub struct Own {
    /// Service that the proxy represents.
    pub service: String,
    /// Trust domain of the local cluster.
    pub trust_domain: String,
    /// Local datacenter.
    pub datacenter: String,
}

impl Own {
    /// Returns the SPIFFE ID of a service in this cluster.
    pub fn id_of(&self, service: &str, datacenter: &str) -> String {
        let subject = Subject::Service(service.to_owned());
        SpiffeId { host: self.trust_domain.clone(), datacenter: datacenter.to_owned(), subject }.uri()
    }

    /// Returns the SNI name of a service in this cluster.
    pub fn sni(&self, service: &str, datacenter: &str) -> String {
        format!("{service}.default.{datacenter}.internal.{}", self.trust_domain)
    }
}

/// A fragment of a proxy's configuration: listeners and the clusters that they route to.
#[derive(Debug, Default)]
pub struct Parts {
    /// Listeners.
    pub listeners: Vec<Listener>,
    /// Clusters by name.
    pub clusters: Clusters,
}

/// Computes a proxy's configuration. Returns `None` while essential inputs are missing, in which
/// case the current configuration stays in effect. A part with missing inputs is copied from
/// `before`.
pub fn compute(facts: &Facts<'_>, proxy: &str, before: &ProxyState) -> Option<ProxyState> {
    let registration = facts.registration(proxy.to_owned()).ok()?;
    // Request all inputs before returning early, so that their queries run concurrently.
    let mesh = facts.mesh_defaults(());
    let state = match registration.kind.as_str() {
        CONNECT_PROXY => sidecar(facts, registration, before),
        API_GATEWAY => api_gateway::compute(facts, registration, before),
        INGRESS_GATEWAY => ingress::compute(facts, registration, before),
        MESH_GATEWAY => mesh_gateway::compute(facts, registration, before),
        TERMINATING_GATEWAY => terminating::compute(facts, registration, before),
        _ => None,
    }?;
    let mesh =
        mesh.ok().map(|mesh| (*mesh != MeshDefaults::default()).then(|| kept(mesh.clone(), before.mesh.as_ref())))?;
    Some(ProxyState { mesh, ..state })
}

/// Computes the configuration of a sidecar proxy.
fn sidecar(facts: &Facts<'_>, registration: &NodeService, before: &ProxyState) -> Option<ProxyState> {
    let service = &registration.proxy.destination_service_name;
    // Request all inputs before returning early, so that their queries run concurrently.
    let (complete, identity) = (complete(facts, registration), identity(facts, service, facts.leaf(service.clone())));
    let _ = (facts.intentions(service.clone()), facts.open_by_default(service.clone()));
    let (complete, (identity, own)) = (complete.ok()?, identity.ok()?);
    let mut state = State::new(before);
    state.add(inbound::PUBLIC, inbound::public(facts, &own, &identity, &complete));
    state.add("", Ok(inbound::exposed(&complete)));
    for wanted in complete.proxy.upstreams.iter().filter(|wanted| upstream::has_place(wanted)) {
        state.add(&upstream::name(wanted), upstream::listener(facts, &own, &complete, wanted));
    }
    let outbound = redirected::outbound(facts, &complete);
    if outbound.is_some() {
        for name in redirected::callable(facts, &own) {
            state.add(&name, redirected::listener(facts, &own, &complete, &name));
        }
        for (peer, service) in redirected::abroad(facts) {
            let name = upstream::named(&service, "", &peer);
            state.add(&name, redirected::listener_abroad(facts, &own, &complete, (&peer, &service)));
        }
    }
    Some(ProxyState { outbound, ..state.told(Some(identity), &complete) })
}

/// Returns the old `Arc` if the value is unchanged, so that consumers can compare pointers.
fn kept<T: PartialEq>(new: T, old: Option<&Arc<T>>) -> Arc<T> {
    match old {
        Some(old) if **old == new => old.clone(),
        _ => Arc::new(new),
    }
}

fn same(new: Arc<Cluster>, old: Option<&Arc<Cluster>>) -> Arc<Cluster> {
    old.filter(|old| **old == new).cloned().unwrap_or(new)
}

/// A builder for a [`ProxyState`].
pub struct State<'a> {
    parts: Parts,
    before: &'a ProxyState,
    /// Names whose previous parts were copied. Upstreams may share a name, and one copy covers all of them.
    restored: HashSet<String>,
}

impl State<'_> {
    /// Creates an empty builder. `before` is the previous state.
    pub fn new(before: &ProxyState) -> State<'_> {
        State { parts: Parts::default(), before, restored: HashSet::new() }
    }

    /// Builds the state for a proxy with this registration.
    pub fn told(self, identity: Option<Identity>, proxy: &NodeService) -> ProxyState {
        let before = self.before;
        let known: HashMap<&str, &Arc<Listener>> =
            before.listeners.iter().map(|listener| (listener.name.as_str(), listener)).collect();
        let listener = |listener: Listener| {
            let old = known.get(listener.name.as_str()).copied();
            kept(listener, old)
        };
        let cluster = |(name, new)| {
            let old = before.clusters.get(&name);
            (name, same(new, old))
        };
        ProxyState {
            kind: proxy.kind.as_str().to_owned(),
            identity: identity.map(|identity| kept(identity, before.identity.as_ref())),
            listeners: self.parts.listeners.into_iter().map(listener).collect(),
            outbound: None,
            mesh: None,
            clusters: self.parts.clusters.into_iter().map(cluster).collect(),
            access_log: is_logged(proxy),
            settings: kept(ConnectProxyConfig::clone(&proxy.proxy), Some(&before.settings)),
        }
    }

    /// Adds the listeners and clusters for a name. If their inputs are missing, the previous ones
    /// are used.
    pub fn add(&mut self, name: &str, found: Result<Parts, Missing>) {
        if found.is_err() && !self.restored.insert(name.to_owned()) {
            return;
        }
        let parts = found.unwrap_or_else(|_| {
            let of_it =
                |other: &str| other.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
            let listeners = self.before.listeners.iter().filter(|listener| of_it(&listener.name));
            let clusters = self.before.clusters.iter().filter(|(cluster, _)| of_it(cluster));
            Parts {
                listeners: listeners.map(|listener| Listener::clone(listener)).collect(),
                clusters: clusters.map(|(name, cluster)| (name.clone(), cluster.clone())).collect(),
            }
        });
        self.parts.listeners.extend(parts.listeners);
        self.parts.clusters.extend(parts.clusters);
    }
}

/// Returns the registration merged with its central configuration.
///
/// # Errors
/// Returns an error if an entry is unknown. A failed query never counts as an absent entry, which
/// could drop a required filter.
pub fn complete(facts: &Facts<'_>, registration: &NodeService) -> Result<NodeService, Missing> {
    let name = &question(registration).name;
    let (proxies, service) = (facts.proxy_defaults(()), facts.service_defaults(name.clone()));
    let (proxies, service) = (proxies?.clone(), service?.clone());
    // Leave upstream protocols to the discovery chains, which consider more entries than these two.
    let protocol = proxies.config.get("protocol").cloned();
    let mut config = proxies.config.clone();
    config.remove("protocol");
    let proxies = ProxyDefaults { name: GLOBAL.to_owned(), config, ..proxies };
    let service = ServiceDefaults { name: name.clone(), ..service };
    let entries = vec![Arc::new(ConfigEntry::from(proxies)), Arc::new(ConfigEntry::from(service))];
    let (config, _) = resolve(&entries, &question(registration));
    let mut complete = merge(&config, registration);
    if let Some(protocol) = protocol {
        complete.proxy.config.get_or_insert_default().entry("protocol".to_owned()).or_insert(protocol);
    }
    Ok(complete)
}

/// Builds the proxy's mTLS identity for a service from its leaf certificate.
///
/// # Errors
/// Returns an error if the leaf, the roots or the peers are unknown.
pub fn identity(
    facts: &Facts<'_>,
    service: &str,
    leaf: Result<&IssuedCert, Missing>,
) -> Result<(Identity, Own), Missing> {
    let (roots, peers) = (facts.roots(()), peers::known(facts));
    let (leaf, roots, peers) = (leaf?, roots?, peers?);
    let id = SpiffeId::parse(&leaf.service_uri).map_err(|_| Missing::Refused)?;
    let trusted = roots.roots.iter().map(|root| root.root_cert.clone()).collect();
    let trust_domain = id.host.to_lowercase();
    let identity = Identity {
        chain: leaf.cert_pem.clone(),
        key: leaf.private_key_pem.clone(),
        roots: peers::trusted((&trust_domain, trusted), peers),
    };
    Ok((identity, Own { service: service.to_owned(), trust_domain, datacenter: id.datacenter }))
}

fn is_logged(proxy: &NodeService) -> bool {
    let logs = proxy.proxy.access_logs.as_deref();
    let enabled = logs.and_then(|logs| logs.get("Enabled").or_else(|| logs.get("enabled")));
    enabled.and_then(Value::as_bool).unwrap_or(false)
}
