//! Computes a proxy's configuration from its inputs.

use crate::data_sources::{Inputs, Missing};
use crate::routes::Clusters;
use crate::{api_gateway, inbound, ingress, mesh_gateway, peers, terminating, transparent, upstream};
use serde_json::Value;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use tribune_mesh::ConfigEntry;
use tribune_mesh::entries::defaults::GLOBAL;
use tribune_mesh::entries::{MeshDefaults, ProxyDefaults, ServiceDefaults};
use tribune_mesh::proxy_state::{Cluster, Identity, Listener, ProxyState};
use tribune_mesh::resolve::{config_request, merge, resolve};
use tribune_types::NodeService;
use tribune_types::ca::IssuedCert;
use tribune_types::service::{
    API_GATEWAY, CONNECT_PROXY, ConnectProxyConfig, INGRESS_GATEWAY, MESH_GATEWAY, TERMINATING_GATEWAY,
};
use tribune_types::spiffe::{SpiffeId, Subject};

/// The proxy's own service identity.
#[derive(Clone, Debug, PartialEq)]
pub struct LocalIdentity {
    /// Service that the proxy represents.
    pub service: String,
    /// Trust domain of the local cluster.
    pub trust_domain: String,
    /// Local datacenter.
    pub datacenter: String,
}

impl LocalIdentity {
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
pub fn compute(inputs: &Inputs<'_>, proxy: &str, before: &ProxyState) -> Option<ProxyState> {
    let registration = inputs.registration(proxy.to_owned()).ok()?;
    // Request all inputs before returning early, so that their queries run concurrently.
    let mesh = inputs.mesh_defaults(());
    let state = match registration.kind.as_str() {
        CONNECT_PROXY => sidecar(inputs, registration, before),
        API_GATEWAY => api_gateway::compute(inputs, registration, before),
        INGRESS_GATEWAY => ingress::compute(inputs, registration, before),
        MESH_GATEWAY => mesh_gateway::compute(inputs, registration, before),
        TERMINATING_GATEWAY => terminating::compute(inputs, registration, before),
        _ => None,
    }?;
    let mesh = mesh
        .ok()
        .map(|mesh| (*mesh != MeshDefaults::default()).then(|| reuse_arc(mesh.clone(), before.mesh.as_ref())))?;
    Some(ProxyState { mesh, ..state })
}

/// Computes the configuration of a sidecar proxy.
fn sidecar(inputs: &Inputs<'_>, registration: &NodeService, before: &ProxyState) -> Option<ProxyState> {
    let service = &registration.proxy.destination_service_name;
    // Request all inputs before returning early, so that their queries run concurrently.
    let (merged, identity) =
        (merged_registration(inputs, registration), identity(inputs, service, inputs.leaf(service.clone())));
    let _ = (inputs.intentions(service.clone()), inputs.open_by_default(service.clone()));
    let (merged, (identity, local_identity)) = (merged.ok()?, identity.ok()?);
    let mut state = StateBuilder::new(before);
    state.add(inbound::PUBLIC, inbound::public(inputs, &local_identity, &identity, &merged));
    state.add("", Ok(inbound::exposed(&merged)));
    for configured in merged.proxy.upstreams.iter().filter(|configured| upstream::has_local_bind(configured)) {
        state.add(&upstream::name(configured), upstream::listener(inputs, &local_identity, &merged, configured));
    }
    let outbound = transparent::outbound(inputs, &merged);
    if outbound.is_some() {
        for name in transparent::allowed_upstreams(inputs, &local_identity) {
            state.add(&name, transparent::listener(inputs, &local_identity, &merged, &name));
        }
        for (peer, service) in transparent::imported_services(inputs) {
            let name = upstream::qualified_name(&service, "", &peer);
            state.add(&name, transparent::imported_listener(inputs, &local_identity, &merged, (&peer, &service)));
        }
    }
    Some(ProxyState { outbound, ..state.into_proxy_state(Some(identity), &merged) })
}

/// Returns the old `Arc` if the value is unchanged, so that consumers can compare pointers.
fn reuse_arc<T: PartialEq>(new: T, old: Option<&Arc<T>>) -> Arc<T> {
    match old {
        Some(old) if **old == new => old.clone(),
        _ => Arc::new(new),
    }
}

fn reuse_cluster(new: Arc<Cluster>, old: Option<&Arc<Cluster>>) -> Arc<Cluster> {
    old.filter(|old| **old == new).cloned().unwrap_or(new)
}

/// A builder for a [`ProxyState`].
pub struct StateBuilder<'a> {
    parts: Parts,
    before: &'a ProxyState,
    /// Names whose previous parts were copied. Upstreams may share a name, and one copy covers all
    /// of them.
    restored: HashSet<String>,
}

impl StateBuilder<'_> {
    /// Creates an empty builder. `before` is the previous state.
    pub fn new(before: &ProxyState) -> StateBuilder<'_> {
        StateBuilder { parts: Parts::default(), before, restored: HashSet::new() }
    }

    /// Builds the state for a proxy with this registration.
    pub fn into_proxy_state(self, identity: Option<Identity>, proxy: &NodeService) -> ProxyState {
        let before = self.before;
        let previous_listeners: HashMap<&str, &Arc<Listener>> =
            before.listeners.iter().map(|listener| (listener.name.as_str(), listener)).collect();
        let listener = |listener: Listener| {
            let old = previous_listeners.get(listener.name.as_str()).copied();
            reuse_arc(listener, old)
        };
        let cluster = |(name, new)| {
            let old = before.clusters.get(&name);
            (name, reuse_cluster(new, old))
        };
        ProxyState {
            kind: proxy.kind.as_str().to_owned(),
            identity: identity.map(|identity| reuse_arc(identity, before.identity.as_ref())),
            listeners: self.parts.listeners.into_iter().map(listener).collect(),
            outbound: None,
            mesh: None,
            clusters: self.parts.clusters.into_iter().map(cluster).collect(),
            access_log: is_logged(proxy),
            settings: reuse_arc(ConnectProxyConfig::clone(&proxy.proxy), Some(&before.settings)),
        }
    }

    /// Adds the listeners and clusters for a name. If their inputs are missing, the previous ones
    /// are used.
    pub fn add(&mut self, name: &str, built: Result<Parts, Missing>) {
        if built.is_err() && !self.restored.insert(name.to_owned()) {
            return;
        }
        let parts = built.unwrap_or_else(|_| {
            let belongs =
                |other: &str| other.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
            let listeners = self.before.listeners.iter().filter(|listener| belongs(&listener.name));
            let clusters = self.before.clusters.iter().filter(|(cluster, _)| belongs(cluster));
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
pub fn merged_registration(inputs: &Inputs<'_>, registration: &NodeService) -> Result<NodeService, Missing> {
    let name = &config_request(registration).name;
    let (proxies, service) = (inputs.proxy_defaults(()), inputs.service_defaults(name.clone()));
    let (proxies, service) = (proxies?.clone(), service?.clone());
    // Leave upstream protocols to the discovery chains, which consider more entries than these two.
    let protocol = proxies.config.get("protocol").cloned();
    let mut config = proxies.config.clone();
    config.remove("protocol");
    let proxies = ProxyDefaults { name: GLOBAL.to_owned(), config, ..proxies };
    let service = ServiceDefaults { name: name.clone(), ..service };
    let entries = vec![Arc::new(ConfigEntry::from(proxies)), Arc::new(ConfigEntry::from(service))];
    let (config, _) = resolve(&entries, &config_request(registration));
    let mut merged = merge(&config, registration);
    if let Some(protocol) = protocol {
        merged.proxy.config.get_or_insert_default().entry("protocol".to_owned()).or_insert(protocol);
    }
    Ok(merged)
}

/// Builds the proxy's mTLS identity for a service from its leaf certificate.
///
/// # Errors
/// Returns an error if the leaf, the roots or the peers are unknown.
pub fn identity(
    inputs: &Inputs<'_>,
    service: &str,
    leaf: Result<&IssuedCert, Missing>,
) -> Result<(Identity, LocalIdentity), Missing> {
    let (roots, peers) = (inputs.roots(()), peers::list(inputs));
    let (leaf, roots, peers) = (leaf?, roots?, peers?);
    let id = SpiffeId::parse(&leaf.service_uri).map_err(|_| Missing::Unavailable)?;
    let trusted = roots.roots.iter().map(|root| root.root_cert.clone()).collect();
    let trust_domain = id.host.to_lowercase();
    let identity = Identity {
        chain: leaf.cert_pem.clone(),
        key: leaf.private_key_pem.clone(),
        roots: peers::trust_bundles((&trust_domain, trusted), peers),
    };
    Ok((identity, LocalIdentity { service: service.to_owned(), trust_domain, datacenter: id.datacenter }))
}

fn is_logged(proxy: &NodeService) -> bool {
    let logs = proxy.proxy.access_logs.as_deref();
    let enabled = logs.and_then(|logs| logs.get("Enabled").or_else(|| logs.get("enabled")));
    enabled.and_then(Value::as_bool).unwrap_or(false)
}
