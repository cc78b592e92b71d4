//! Translates a proxy state into encoded, versioned xDS resources.

use crate::budget::{Budget, ENDPOINT_BYTES, MAX_ENCODED_BYTES};
use crate::extensions::{Direction, ExtensionTarget};
use crate::names::{self, hash};
use crate::{clusters, encode, extensions, jwt_authn, listeners, mesh, secrets};
use bytes::Bytes;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use tribune_mesh::entries::MeshDefaults;
use tribune_mesh::proxy_state::{Accept, Balance, Cluster, Identity, Listener, Outbound, ProxyState};
use tribune_types::service::ConnectProxyConfig;

/// The xDS resource types in update order: a resource is sent before those that refer to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// Secrets (SDS).
    Secret,
    /// Clusters (CDS).
    Cluster,
    /// Cluster load assignments (EDS).
    Endpoints,
    /// Listeners (LDS).
    Listener,
    /// Route configurations (RDS).
    Routes,
}

impl Kind {
    /// All types in update order.
    pub const ALL: [Kind; 5] = [Kind::Secret, Kind::Cluster, Kind::Endpoints, Kind::Listener, Kind::Routes];

    /// Returns the protobuf message name of the type.
    pub fn message(self) -> &'static str {
        match self {
            Kind::Secret => "envoy.extensions.transport_sockets.tls.v3.Secret",
            Kind::Cluster => "envoy.config.cluster.v3.Cluster",
            Kind::Endpoints => "envoy.config.endpoint.v3.ClusterLoadAssignment",
            Kind::Listener => "envoy.config.listener.v3.Listener",
            Kind::Routes => "envoy.config.route.v3.RouteConfiguration",
        }
    }

    /// Returns the type for a request's type URL.
    pub fn from_type_url(url: &str) -> Option<Kind> {
        let name = url.strip_prefix(encode::TYPE_PREFIX)?;
        Kind::ALL.into_iter().find(|kind| kind.message() == name)
    }
}

/// An encoded xDS resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resource {
    /// Hash of the content.
    pub version: String,
    /// Protobuf encoding.
    pub body: Bytes,
}

/// The resources of one type by name.
pub type Named = BTreeMap<String, Resource>;

/// All resources for one Envoy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resources([Named; Kind::ALL.len()]);

impl Resources {
    /// Returns the resources of one type.
    pub fn by_kind(&self, kind: Kind) -> &Named {
        &self.0[kind as usize]
    }

    fn add(&mut self, part: &ResourceGroup) {
        for (kind, name, resource) in part {
            self.0[*kind as usize].insert(name.clone(), resource.clone());
        }
    }
}

/// The cluster of the proxy's own service, which inbound traffic needs.
const LOCAL_APP: &str = "local_app";

/// A group of resources that is cached as a unit.
type ResourceGroup = Vec<(Kind, String, Resource)>;

/// Translates the successive states of one proxy. Parts that are unchanged since the last state are
/// not encoded again.
pub struct Translator {
    datacenter: String,
    kind: String,
    clusters: BTreeMap<String, (Arc<Cluster>, ResourceGroup)>,
    identity: Option<(Arc<Identity>, ResourceGroup)>,
    settings: Arc<ConnectProxyConfig>,
    mesh: Option<Arc<MeshDefaults>>,
    /// The last listeners and routes, and how many of them were over budget.
    listener_cache: Option<(ListenerInputs, (ResourceGroup, usize))>,
    /// Number of resources that were over budget in the last state.
    rejected: usize,
}

/// The inputs of listeners and routes, other than the settings. They change far less often than
/// endpoints do.
#[derive(PartialEq)]
struct ListenerInputs {
    listeners: Vec<Arc<Listener>>,
    outbound: Option<Outbound>,
    /// The key, Envoy name and load balancing policy of each cluster.
    clusters: Vec<(String, String, Balance)>,
}

impl ListenerInputs {
    fn from_state(state: &ProxyState) -> ListenerInputs {
        let named = |(key, cluster): (&String, &Arc<Cluster>)| {
            (key.clone(), names::cluster(key, cluster), cluster.balance.clone())
        };
        ListenerInputs {
            listeners: state.listeners.clone(),
            outbound: state.outbound,
            clusters: state.clusters.iter().map(named).collect(),
        }
    }
}

fn push_encoded(kind: Kind, named: impl IntoIterator<Item = (String, Value)>, part: &mut ResourceGroup) {
    for (name, value) in named {
        match encode::encode(kind.message(), &value) {
            Ok(body) => {
                let version = format!("{:016x}", hash(&body));
                part.push((kind, name, Resource { version, body: body.into() }));
            }
            // The other resources still work, and traffic that needs this one is rejected.
            Err(error) => {
                tracing::error!(target: "agent.envoy", ?kind, name, %error, "failed to encode xDS resource, omitting it")
            }
        }
    }
}

/// Applies extensions to resources and encodes them, along with any clusters that the extensions
/// add.
fn push_extended(
    state: &ProxyState,
    kind: Kind,
    direction: Direction,
    named: impl IntoIterator<Item = (String, Value)>,
    part: &mut ResourceGroup,
) {
    for (name, value) in named {
        let (value, more) = ExtensionTarget { state, kind, direction, name: &name }.apply_extensions(value);
        push_encoded(Kind::Cluster, more, part);
        push_encoded(kind, value.map(|value| (name, value)), part);
    }
}

/// Returns the encoded size of some resources.
fn size(part: &ResourceGroup) -> usize {
    part.iter().map(|(_, name, resource)| name.len() + resource.body.len()).sum()
}

/// Adds a listener or route configuration if it fits the budget, and otherwise its replacement that
/// rejects traffic. Inbound resources are not charged, so that changed intentions always reach
/// Envoy.
fn push_within_budget(
    resource: &ExtensionTarget<'_>,
    value: Option<Value>,
    budget: &Budget,
    previous: &Resources,
    part: &mut ResourceGroup,
) {
    let named = |value| (resource.name.to_owned(), value);
    if let Some(value) = value {
        let mut built = ResourceGroup::new();
        push_extended(resource.state, resource.kind, resource.direction, [named(value)], &mut built);
        if resource.direction == Direction::Inbound || budget.charge(size(&built)) {
            // The stream still holds the previous resources, so unchanged ones share their memory.
            for (kind, name, new) in built {
                let old = previous.by_kind(kind).get(&name).filter(|old| **old == new).cloned();
                part.push((kind, name, old.unwrap_or(new)));
            }
            return;
        }
    }
    push_encoded(resource.kind, resource.fail_closed().map(named), part);
}

/// Encodes the Envoy clusters and endpoints of one cluster.
fn cluster_part(state: &ProxyState, key: &str, cluster: &Cluster) -> ResourceGroup {
    let (mut clusters, endpoints) = clusters::clusters(key, cluster);
    if let (Some(custom), [(_, value)]) =
        (extensions::cluster_override(&state.settings, key, cluster), &mut clusters[..])
    {
        *value = custom;
    }
    let is_local = cluster.targets.iter().all(|target| target.peer.is_none());
    let direction = if is_local { Direction::Inbound } else { Direction::Outbound };
    let bounds = mesh::bounds(state, |tls| tls.outgoing.as_ref()).filter(|_| !is_local);
    let sockets = clusters.iter_mut().filter_map(|(_, value)| value.get_mut("transport_socket"));
    sockets.for_each(|tls| mesh::apply_tls_bounds(tls, bounds));
    let mut part = ResourceGroup::new();
    let clusters = clusters.into_iter().map(|cluster| (Kind::Cluster, cluster));
    for (kind, resource) in clusters.chain(endpoints.into_iter().map(|endpoints| (Kind::Endpoints, endpoints))) {
        push_extended(state, kind, direction, [resource], &mut part);
        // Each failover target is a cluster with its own copy of the settings. The caller rejects
        // this part.
        if size(&part) > MAX_ENCODED_BYTES + endpoint_allowance(cluster) {
            break;
        }
    }
    part
}

/// Returns how many encoded bytes of a cluster are not charged.
fn endpoint_allowance(cluster: &Cluster) -> usize {
    cluster.targets.iter().map(|target| target.endpoints.len() * ENDPOINT_BYTES).sum()
}

impl Translator {
    /// Creates a translator for a proxy in this datacenter.
    pub fn new(datacenter: &str) -> Translator {
        Translator {
            datacenter: datacenter.to_owned(),
            kind: String::new(),
            clusters: BTreeMap::new(),
            identity: None,
            settings: Arc::default(),
            mesh: None,
            listener_cache: None,
            rejected: 0,
        }
    }

    /// Returns the resources for a state.
    pub fn translate(&mut self, state: &ProxyState) -> Resources {
        let mut resources = Resources::default();
        let cached_identity = self.identity.as_ref().map(|(identity, _)| Arc::as_ptr(identity));
        if cached_identity != state.identity.as_ref().map(Arc::as_ptr) {
            self.identity = state.identity.clone().map(|identity| {
                let mut part = ResourceGroup::new();
                push_encoded(Kind::Secret, secrets::secrets(None, &identity), &mut part);
                (identity, part)
            });
        }
        let is_same =
            Arc::ptr_eq(&self.settings, &state.settings) && self.mesh == state.mesh && self.kind == state.kind;
        self.kind.clone_from(&state.kind);
        (self.settings, self.mesh) = (state.settings.clone(), state.mesh.clone());
        let rejected_clusters = self.update_clusters(state, is_same);
        let cached_groups =
            self.identity.iter().map(|(_, part)| part).chain(self.clusters.values().map(|(_, part)| part));
        cached_groups.for_each(|part| resources.add(part));
        let inputs = ListenerInputs::from_state(state);
        let built = match self.listener_cache.take() {
            Some((before, built)) if is_same && before == inputs => built,
            cached => {
                let mut previous = Resources::default();
                cached.iter().for_each(|(_, (part, _))| previous.add(part));
                self.build_listeners(state, &previous)
            }
        };
        let (_, (part, rejected)) = self.listener_cache.insert((inputs, built));
        resources.add(part);
        self.rejected = *rejected + rejected_clusters;
        resources
    }

    /// Returns how many resources of the last state exceeded the proxy's memory budget, and so
    /// reject traffic.
    pub fn over_budget(&self) -> usize {
        self.rejected
    }

    /// Encodes the clusters that changed. Returns how many are over budget and omitted.
    fn update_clusters(&mut self, state: &ProxyState, is_same: bool) -> usize {
        let (mut previous, budget) = (std::mem::take(&mut self.clusters), Budget::default());
        // Clusters that are in use come first, so that new ones cannot displace them.
        let mut clusters: Vec<_> = state.clusters.iter().collect();
        clusters.sort_by_key(|(key, _)| !previous.contains_key(*key));
        for (key, cluster) in clusters {
            let is_exempt = key == LOCAL_APP;
            let part = match previous.remove(key).filter(|(old, _)| is_same && Arc::ptr_eq(old, cluster)) {
                Some((_, part)) => part,
                None if is_exempt || budget.may_build() => cluster_part(state, key, cluster),
                None => continue,
            };
            if is_exempt || budget.charge(size(&part).saturating_sub(endpoint_allowance(cluster))) {
                self.clusters.insert(key.clone(), (cluster.clone(), part));
            }
        }
        budget.rejected()
    }

    /// Encodes the listeners, their routes, and the clusters and secrets that only they use. Also
    /// returns how many are over budget.
    fn build_listeners(&self, state: &ProxyState, previous: &Resources) -> (ResourceGroup, usize) {
        let budget = Budget::default();
        let find = |key: &str| state.clusters.get(key).map(|cluster| &**cluster);
        let mut part = ResourceGroup::new();
        if state.outbound.is_some_and(|outbound| outbound.passthrough) {
            push_encoded(Kind::Cluster, [clusters::original_destination()], &mut part);
        }
        for listener in &state.listeners {
            if let Accept::Mesh(rules) = &listener.accept {
                let servers =
                    jwt_authn::providers(rules).into_values().filter_map(|provider| jwt_authn::cluster(provider));
                push_encoded(Kind::Cluster, servers, &mut part);
            }
            if let Some(identity) = &listener.identity {
                push_encoded(Kind::Secret, secrets::secrets(Some(&listener.name), identity), &mut part);
            }
        }
        listeners::listeners(state, &find, &self.datacenter, &budget, |name, direction, value| {
            push_within_budget(
                &ExtensionTarget { state, kind: Kind::Listener, direction, name: &name },
                Some(value),
                &budget,
                previous,
                &mut part,
            );
        });
        // Smaller route tables come first, so that large ones cannot displace them.
        let mut routed: Vec<_> = state.listeners.iter().filter(|listener| listener.protocol.is_http()).collect();
        routed.sort_by_key(|listener| listener.routes.len());
        for listener in routed {
            let (name, direction) = (listeners::route_name(listener), Direction::for_listener(listener));
            let may_build = direction == Direction::Inbound || budget.may_build();
            let value = may_build.then(|| listeners::routes(listener, &find)).flatten().map(|(_, value)| value);
            push_within_budget(
                &ExtensionTarget { state, kind: Kind::Routes, direction, name: &name },
                value,
                &budget,
                previous,
                &mut part,
            );
        }
        (part, budget.rejected())
    }
}
