//! The compiled configuration of a listener: its RBAC rules, TLS settings and routes.

use crate::chance::Chance;
use crate::cluster::Cluster;
use crate::credentials::Credentials;
use crate::http::heads::Changes;
use crate::matching::{self, Matcher};
use crate::names::{ANY, Names, bare};
use crate::outside::{Front, Owner};
use crate::proxy::Shared;
use crate::reading::Reading;
use crate::rules::Gate;
use crate::tokens::Tokens;
use hyper::http::request::Parts;
use std::collections::HashMap;
use std::sync::Arc;
use tribune_mesh::entries::whole::MeshTls;
use tribune_mesh::proxy_state::{self as model, Accept};

/// Clusters by name.
pub type Clusters = HashMap<String, Arc<Cluster>>;

/// The lifecycle phase of a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Accepting connections.
    Open,
    /// Not accepting; open connections may finish.
    Draining,
    /// All connections are closed.
    Closed,
}

/// The compiled configuration that applies to a listener's connections.
pub struct Policy {
    /// Source configuration.
    pub config: Arc<model::Listener>,
    /// RBAC rules; `None` on listeners without mTLS.
    pub gate: Option<Gate>,
    /// Request normalization.
    pub reading: Reading,
    /// JWT providers that the rules refer to.
    pub tokens: Tokens,
    /// Listener-specific credentials, if any.
    pub credentials: Option<Arc<Credentials>>,
    /// TLS termination for clients outside the mesh, or the error that prevents it.
    pub front: Option<Result<Front, String>>,
    /// Routes in match order.
    pub routes: Vec<Route>,
    /// Route indexes by host; `None` if no route has hosts.
    by_host: Option<Names<Vec<usize>>>,
    /// Whether to log each connection and request.
    pub access_log: bool,
}

/// The current phase and policy of a listener.
#[derive(Clone)]
pub struct Now {
    /// Lifecycle phase.
    pub phase: Phase,
    /// Current policy.
    pub policy: Arc<Policy>,
}

/// A compiled route.
pub struct Route {
    /// Source configuration.
    pub config: model::Route,
    /// Match criteria.
    pub matcher: Matcher,
    /// Header modifications.
    pub headers: Headers,
    splits: Vec<Split>,
    chance: Chance,
}

/// Parsed header modifications for a request and its response.
pub struct Headers {
    /// Modifications to request headers.
    pub request: Changes,
    /// Modifications to response headers.
    pub response: Changes,
}

/// A weighted destination of a route.
pub struct Split {
    /// Name of the cluster, which may not exist.
    pub name: String,
    /// The cluster, if it exists.
    pub cluster: Option<Arc<Cluster>>,
    /// Header modifications.
    pub headers: Headers,
    /// Cumulative weight of this and all earlier splits.
    until: u64,
}

impl Headers {
    fn new(headers: &model::Headers) -> Headers {
        Headers { request: Changes::new(&headers.request), response: Changes::new(&headers.response) }
    }
}

impl Route {
    fn new(config: &model::Route, clusters: &Clusters, seed: u64) -> Result<Route, String> {
        let mut until = 0;
        let split = |split: &model::Split| {
            until += u64::from(split.weight);
            let cluster = clusters.get(&split.cluster).cloned();
            Split { name: split.cluster.clone(), cluster, headers: Headers::new(&split.headers), until }
        };
        Ok(Route {
            matcher: Matcher::new(&config.matches)?,
            headers: Headers::new(&config.headers),
            splits: config.splits.iter().map(split).collect(),
            chance: Chance::new(seed),
            config: config.clone(),
        })
    }

    /// Selects a split. The weights are honored even over a small number of requests.
    pub fn split(&self) -> Option<&Split> {
        match &self.splits[..] {
            [] | [Split { until: 0, .. }] => None,
            [only] => Some(only),
            all => {
                let place = self.chance.even(all.last().map_or(0, |last| last.until).max(1));
                all.iter().find(|split| place < split.until)
            }
        }
    }
}

impl Policy {
    /// Compiles a listener's configuration. Invalid routes are logged and skipped. `before` is the
    /// previous policy.
    pub fn new(
        config: &Arc<model::Listener>,
        before: Option<&Policy>,
        clusters: &Clusters,
        shared: &Shared,
        told: &model::ProxyState,
    ) -> Policy {
        let seed = shared.chance.random(u64::MAX);
        let route = |route: &model::Route| {
            let ready = Route::new(route, clusters, seed);
            ready.inspect_err(|error| tracing::error!(target: "proxy", listener = config.name, %error, "skipping invalid route")).ok()
        };
        let reading = reading(config, told);
        let (gate, tokens) = match &config.accept {
            Accept::Plain | Accept::SameHost | Accept::Tls(_) | Accept::ByName => (None, Tokens::default()),
            Accept::Mesh(rules) => (Some(Gate::new(rules, reading.literal)), shared.providers.of(rules)),
        };
        let front = match &config.accept {
            Accept::Tls(tls) => {
                Some(Front::new(tls, config.protocol, &shared.credentials, &Owner::new(&shared.name, &config.name)))
            }
            _ => None,
        };
        if let Some(Err(error)) = &front {
            tracing::error!(target: "proxy", listener = config.name, error, "invalid TLS settings, the listener rejects all connections");
        }
        let routes: Vec<Route> = config.routes.iter().filter_map(route).collect();
        let by_host = routes.iter().any(|route| !route.config.hosts.is_empty()).then(|| by_host(&routes));
        let credentials = credentials(config, before, told);
        let access_log = told.access_log;
        Policy { config: config.clone(), gate, reading, tokens, credentials, front, routes, by_host, access_log }
    }

    /// Returns whether recompiling would yield the same policy. A cluster keeps its identity as
    /// long as its name exists.
    pub fn is_still(&self, config: &Arc<model::Listener>, clusters: &Clusters, told: &model::ProxyState) -> bool {
        let same = |split: &Split| match (&split.cluster, clusters.get(&split.name)) {
            (Some(old), Some(new)) => Arc::ptr_eq(old, new),
            (old, new) => old.is_none() && new.is_none(),
        };
        (Arc::ptr_eq(&self.config, config) || self.config == *config)
            && self.access_log == told.access_log
            && self.reading == reading(config, told)
            && self.credentials.as_ref().is_none_or(|credentials| credentials.tls == tls(told))
            && self.routes.iter().flat_map(|route| &route.splits).all(same)
    }

    /// Returns the route that matches a request.
    pub fn route(&self, head: &Parts) -> Option<&Route> {
        let Some(by_host) = &self.by_host else { return self.routes.iter().find(|route| route.matcher.matches(head)) };
        let places = by_host.find(&bare(matching::host(head).unwrap_or_default()))?;
        places.iter().map(|place| &self.routes[*place]).find(|route| route.matcher.matches(head))
    }
}

/// Indexes routes by host.
fn by_host(routes: &[Route]) -> Names<Vec<usize>> {
    let mut names = Names::<Vec<usize>>::default();
    for (place, route) in routes.iter().enumerate() {
        let hosts = &route.config.hosts;
        if hosts.is_empty() {
            names.entry(ANY).push(place);
        }
        hosts.iter().for_each(|host| names.entry(host).push(place));
    }
    names
}

/// Returns the request normalization for a listener. The `mesh` entry configures it for all
/// services.
fn reading(config: &model::Listener, told: &model::ProxyState) -> Reading {
    let mesh = told.mesh.as_deref();
    match config.accept {
        Accept::Mesh(_) => Reading::inwards(mesh),
        _ if config.name.starts_with("exposed:") => Reading::exposed(mesh),
        _ => Reading::outwards(mesh),
    }
}

/// Returns the TLS settings between proxies.
pub fn tls(told: &model::ProxyState) -> MeshTls {
    told.mesh.as_ref().and_then(|mesh| mesh.tls.clone()).unwrap_or_default()
}

/// Returns the listener-specific credentials. If the new certificate is invalid, the previous ones
/// stay in use.
fn credentials(
    config: &model::Listener,
    before: Option<&Policy>,
    told: &model::ProxyState,
) -> Option<Arc<Credentials>> {
    let (identity, tls) = (config.identity.as_ref()?, tls(told));
    let held = before.and_then(|before| before.credentials.clone());
    let is_same = |held: &Arc<Credentials>| held.tls == tls;
    if held.as_ref().is_some_and(is_same)
        && before.is_some_and(|before| before.config.identity.as_ref() == Some(identity))
    {
        return held;
    }
    match Credentials::new(identity, tls) {
        Ok(credentials) => Some(Arc::new(credentials)),
        Err(error) => {
            tracing::error!(target: "proxy", listener = config.name, %error, "ignoring invalid certificate");
            held
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_split_keeps_to_its_weights() {
        let split = |cluster: &str, weight| model::Split { cluster: cluster.into(), weight, ..model::Split::default() };
        let splits = vec![split("old", 9000), split("none", 0), split("new", 1000)];
        let route = model::Route { splits, ..model::Route::default() };
        for seed in [1, 2, 3] {
            let route = Route::new(&route, &Clusters::new(), seed).expect("a route");
            let names: Vec<&str> = (0..300).filter_map(|_| route.split()).map(|split| &*split.name).collect();
            let new = names.iter().filter(|name| **name == "new").count();
            assert!((29..=31).contains(&new) && !names.contains(&"none"), "{new} of 300");
        }
    }
}
