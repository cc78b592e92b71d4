//! The resources that a state comes to, encoded and with their versions.

use crate::additions::{Changed, Side};
use crate::names::{self, hash};
use crate::{additions, clusters, encode, listeners, mesh, secrets, tokens};
use bytes::Bytes;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use tribune_mesh::entries::MeshDefaults;
use tribune_mesh::proxy_state::{Accept, Balance, Cluster, Identity, Listener, Outbound, ProxyState};
use tribune_types::service::ConnectProxyConfig;

/// The kinds of resources, in the order in which changes are told: what something leads to comes before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// Certificates.
    Secret,
    /// Where connections go.
    Cluster,
    /// Instances.
    Endpoints,
    /// Where it listens.
    Listener,
    /// Where requests go.
    Routes,
}

impl Kind {
    /// All of them, in their order.
    pub const ALL: [Kind; 5] = [Kind::Secret, Kind::Cluster, Kind::Endpoints, Kind::Listener, Kind::Routes];

    /// Name of its messages.
    pub fn message(self) -> &'static str {
        match self {
            Kind::Secret => "envoy.extensions.transport_sockets.tls.v3.Secret",
            Kind::Cluster => "envoy.config.cluster.v3.Cluster",
            Kind::Endpoints => "envoy.config.endpoint.v3.ClusterLoadAssignment",
            Kind::Listener => "envoy.config.listener.v3.Listener",
            Kind::Routes => "envoy.config.route.v3.RouteConfiguration",
        }
    }

    /// The kind that a request names by its type.
    pub fn of_url(url: &str) -> Option<Kind> {
        let name = url.strip_prefix(encode::TYPE_PREFIX)?;
        Kind::ALL.into_iter().find(|kind| kind.message() == name)
    }
}

/// Something that Envoy is told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resource {
    /// The same for the same content.
    pub version: String,
    /// The message.
    pub body: Bytes,
}

/// All resources of a kind, by their names.
pub type Named = BTreeMap<String, Resource>;

/// All that one Envoy is told.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resources([Named; Kind::ALL.len()]);

impl Resources {
    /// Those of a kind.
    pub fn of(&self, kind: Kind) -> &Named {
        &self.0[kind as usize]
    }

    fn add(&mut self, part: &Part) {
        for (kind, name, resource) in part {
            self.0[*kind as usize].insert(name.clone(), resource.clone());
        }
    }
}

/// Some resources.
type Part = Vec<(Kind, String, Resource)>;

/// Translates one state after the other. What did not change since the last is not encoded again.
pub struct Translator {
    datacenter: String,
    kind: String,
    clusters: BTreeMap<String, (Arc<Cluster>, Part)>,
    identity: Option<(Arc<Identity>, Part)>,
    settings: Arc<ConnectProxyConfig>,
    mesh: Option<Arc<MeshDefaults>>,
    entrances: Option<(Entrances, Part)>,
}

/// All that listeners and their routes are made of besides the settings: instances come and go far more often than any of it changes.
#[derive(PartialEq)]
struct Entrances {
    listeners: Vec<Arc<Listener>>,
    outbound: Option<Outbound>,
    /// Names and balance of the clusters, by the names that routes give.
    clusters: Vec<(String, String, Balance)>,
}

impl Entrances {
    fn of(state: &ProxyState) -> Entrances {
        let named = |(key, cluster): (&String, &Arc<Cluster>)| {
            (key.clone(), names::cluster(key, cluster), cluster.balance.clone())
        };
        Entrances {
            listeners: state.listeners.clone(),
            outbound: state.outbound,
            clusters: state.clusters.iter().map(named).collect(),
        }
    }
}

fn encoded(kind: Kind, named: impl IntoIterator<Item = (String, Value)>, part: &mut Part) {
    for (name, value) in named {
        match encode::encode(kind.message(), &value) {
            Ok(body) => {
                let version = format!("{:016x}", hash(&body));
                part.push((kind, name, Resource { version, body: body.into() }));
            }
            // the rest is good without it, and what is not known refuses
            Err(error) => {
                tracing::error!(target: "agent.envoy", ?kind, name, %error, "Envoy is not told of a resource")
            }
        }
    }
}

/// The same for what extensions may change; they may want clusters besides.
fn extended(
    state: &ProxyState,
    kind: Kind,
    side: Side,
    named: impl IntoIterator<Item = (String, Value)>,
    part: &mut Part,
) {
    for (name, value) in named {
        let (value, more) = Changed { state, kind, side, name: &name }.by_extensions(value);
        encoded(Kind::Cluster, more, part);
        encoded(kind, value.map(|value| (name, value)), part);
    }
}

impl Translator {
    /// For proxies of this datacenter.
    pub fn new(datacenter: &str) -> Translator {
        Translator {
            datacenter: datacenter.to_owned(),
            kind: String::new(),
            clusters: BTreeMap::new(),
            identity: None,
            settings: Arc::default(),
            mesh: None,
            entrances: None,
        }
    }

    /// The resources of a state.
    pub fn translate(&mut self, state: &ProxyState) -> Resources {
        let mut resources = Resources::default();
        let known = self.identity.as_ref().map(|(identity, _)| Arc::as_ptr(identity));
        if known != state.identity.as_ref().map(Arc::as_ptr) {
            self.identity = state.identity.clone().map(|identity| {
                let mut part = Part::new();
                encoded(Kind::Secret, secrets::secrets(None, &identity), &mut part);
                (identity, part)
            });
        }
        let is_same =
            Arc::ptr_eq(&self.settings, &state.settings) && self.mesh == state.mesh && self.kind == state.kind;
        self.kind.clone_from(&state.kind);
        (self.settings, self.mesh) = (state.settings.clone(), state.mesh.clone());
        self.clusters
            .retain(|key, (old, _)| is_same && state.clusters.get(key).is_some_and(|new| Arc::ptr_eq(old, new)));
        for (key, cluster) in &state.clusters {
            self.clusters.entry(key.clone()).or_insert_with(|| {
                let (mut clusters, endpoints) = clusters::clusters(key, cluster);
                if let (Some(own), [(_, value)]) =
                    (additions::own_cluster(&state.settings, key, cluster), &mut clusters[..])
                {
                    *value = own;
                }
                let is_near = cluster.targets.iter().all(|target| target.peer.is_none());
                let side = if is_near { Side::Inbound } else { Side::Outbound };
                let bounds = mesh::bounds(state, |tls| tls.outgoing.as_ref()).filter(|_| !is_near);
                let sockets = clusters.iter_mut().filter_map(|(_, value)| value.get_mut("transport_socket"));
                sockets.for_each(|tls| mesh::bind(tls, bounds));
                let mut part = Part::new();
                extended(state, Kind::Cluster, side, clusters, &mut part);
                extended(state, Kind::Endpoints, side, endpoints, &mut part);
                (cluster.clone(), part)
            });
        }
        let known = self.identity.iter().map(|(_, part)| part).chain(self.clusters.values().map(|(_, part)| part));
        known.for_each(|part| resources.add(part));
        let entrances = Entrances::of(state);
        let known = self.entrances.take().filter(|(before, _)| is_same && *before == entrances);
        let (_, part) = self.entrances.insert(known.unwrap_or_else(|| (entrances, self.entrances(state))));
        resources.add(part);
        resources
    }

    /// Listeners with their routes, and what only they lead to.
    fn entrances(&self, state: &ProxyState) -> Part {
        let find = |key: &str| state.clusters.get(key).map(|cluster| &**cluster);
        let mut part = Part::new();
        if state.outbound.is_some_and(|outbound| outbound.elsewhere) {
            encoded(Kind::Cluster, [clusters::elsewhere()], &mut part);
        }
        for listener in &state.listeners {
            if let Accept::Mesh(rules) = &listener.accept {
                let servers = tokens::providers(rules).into_values().filter_map(|provider| tokens::cluster(provider));
                encoded(Kind::Cluster, servers, &mut part);
            }
            if let Some(identity) = &listener.identity {
                encoded(Kind::Secret, secrets::secrets(Some(&listener.name), identity), &mut part);
            }
            extended(state, Kind::Routes, Side::of(listener), listeners::routes(listener, &find), &mut part);
        }
        for (name, side, value) in listeners::listeners(state, &find, &self.datacenter) {
            extended(state, Kind::Listener, side, [(name, value)], &mut part);
        }
        part
    }
}
