//! The compiled configuration of a listener: its RBAC rules, TLS settings and routes.

use crate::cluster::Cluster;
use crate::credentials::Credentials;
use crate::external_tls::{Owner, TlsTerminator};
use crate::http::heads::Changes;
use crate::jwt_authn::JwtAuthenticator;
use crate::matching::{self, MatchError, Matcher};
use crate::names::{ANY, HostMap, normalize_host};
use crate::normalize::Normalizer;
use crate::proxy::Shared;
use crate::rbac::Authorizer;
use crate::rng::Rng;
use hyper::http::request::Parts;
use std::collections::HashMap;
use std::sync::Arc;
use tribune_mesh::entries::mesh::MeshTls;
use tribune_mesh::proxy_state::{self as model, Accept};
use tribune_tls::ProtocolError;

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
    pub authorizer: Option<Authorizer>,
    /// Request normalization.
    pub normalizer: Normalizer,
    /// JWT providers that the rules refer to.
    pub jwt_authenticator: JwtAuthenticator,
    /// Listener-specific credentials, if any.
    pub credentials: Option<Arc<Credentials>>,
    /// TLS termination for clients outside the mesh, or the error that prevents it.
    pub terminator: Option<Result<TlsTerminator, ProtocolError>>,
    /// Routes in match order.
    pub routes: Vec<Route>,
    /// Route indexes by host; `None` if no route has hosts.
    by_host: Option<HostMap<Vec<usize>>>,
    /// Whether to log each connection and request.
    pub access_log: bool,
}

/// The current phase and policy of a listener.
#[derive(Clone)]
pub struct ListenerState {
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
    rng: Rng,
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
    cumulative_weight: u64,
}

impl Headers {
    fn new(headers: &model::Headers) -> Headers {
        Headers { request: Changes::new(&headers.request), response: Changes::new(&headers.response) }
    }
}

impl Route {
    fn new(config: &model::Route, clusters: &Clusters, seed: u64) -> Result<Route, MatchError> {
        let mut cumulative_weight = 0;
        let split = |split: &model::Split| {
            cumulative_weight += u64::from(split.weight);
            let cluster = clusters.get(&split.cluster).cloned();
            Split { name: split.cluster.clone(), cluster, headers: Headers::new(&split.headers), cumulative_weight }
        };
        Ok(Route {
            matcher: Matcher::new(&config.matches)?,
            headers: Headers::new(&config.headers),
            splits: config.splits.iter().map(split).collect(),
            rng: Rng::new(seed),
            config: config.clone(),
        })
    }

    /// Selects a split. The weights are honored even over a small number of requests.
    pub fn split(&self) -> Option<&Split> {
        match &self.splits[..] {
            [] | [Split { cumulative_weight: 0, .. }] => None,
            [only] => Some(only),
            all => {
                let offset = self.rng.evenly_spread(all.last().map_or(0, |last| last.cumulative_weight).max(1));
                all.iter().find(|split| offset < split.cumulative_weight)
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
        state: &model::ProxyState,
    ) -> Policy {
        let seed = shared.rng.random(u64::MAX);
        let route = |route: &model::Route| {
            let compiled = Route::new(route, clusters, seed);
            compiled
                .inspect_err(
                    |error| tracing::error!(target: "proxy", listener = config.name, %error, "skipping invalid route"),
                )
                .ok()
        };
        let normalizer = normalizer_for(config, state);
        let (authorizer, jwt_authenticator) = match &config.accept {
            Accept::Plain | Accept::SameHost | Accept::Tls(_) | Accept::BySni => (None, JwtAuthenticator::default()),
            Accept::Mesh(rules) => {
                (Some(Authorizer::new(rules, normalizer.literal)), shared.providers.authenticator_for(rules))
            }
        };
        let terminator = match &config.accept {
            Accept::Tls(tls) => Some(TlsTerminator::new(
                tls,
                config.protocol,
                &shared.credentials,
                &Owner::new(&shared.name, &config.name),
            )),
            _ => None,
        };
        if let Some(Err(error)) = &terminator {
            let error = error.to_string();
            tracing::error!(target: "proxy", listener = config.name, error, "invalid TLS settings, the listener rejects all connections");
        }
        let routes: Vec<Route> = config.routes.iter().filter_map(route).collect();
        let by_host = routes.iter().any(|route| !route.config.hosts.is_empty()).then(|| by_host(&routes));
        let credentials = credentials(config, before, state);
        let access_log = state.access_log;
        Policy {
            config: config.clone(),
            authorizer,
            normalizer,
            jwt_authenticator,
            credentials,
            terminator,
            routes,
            by_host,
            access_log,
        }
    }

    /// Returns whether recompiling would yield the same policy. A cluster keeps its identity as
    /// long as its name exists.
    pub fn is_current(&self, config: &Arc<model::Listener>, clusters: &Clusters, state: &model::ProxyState) -> bool {
        let same = |split: &Split| match (&split.cluster, clusters.get(&split.name)) {
            (Some(old), Some(new)) => Arc::ptr_eq(old, new),
            (old, new) => old.is_none() && new.is_none(),
        };
        (Arc::ptr_eq(&self.config, config) || self.config == *config)
            && self.access_log == state.access_log
            && self.normalizer == normalizer_for(config, state)
            && self.credentials.as_ref().is_none_or(|credentials| credentials.tls == tls(state))
            && self.routes.iter().flat_map(|route| &route.splits).all(same)
    }

    /// Returns the route that matches a request.
    pub fn route(&self, head: &Parts) -> Option<&Route> {
        let Some(by_host) = &self.by_host else { return self.routes.iter().find(|route| route.matcher.matches(head)) };
        let indexes = by_host.find(&normalize_host(matching::host(head).unwrap_or_default()))?;
        indexes.iter().map(|index| &self.routes[*index]).find(|route| route.matcher.matches(head))
    }
}

/// Indexes routes by host.
fn by_host(routes: &[Route]) -> HostMap<Vec<usize>> {
    let mut names = HostMap::<Vec<usize>>::default();
    for (index, route) in routes.iter().enumerate() {
        let hosts = &route.config.hosts;
        if hosts.is_empty() {
            names.entry(ANY).push(index);
        }
        hosts.iter().for_each(|host| names.entry(host).push(index));
    }
    names
}

/// Returns the request normalization for a listener. The `mesh` entry configures it for all
/// services.
fn normalizer_for(config: &model::Listener, state: &model::ProxyState) -> Normalizer {
    let mesh = state.mesh.as_deref();
    match config.accept {
        Accept::Mesh(_) => Normalizer::inbound(mesh),
        _ if config.name.starts_with("exposed:") => Normalizer::exposed(mesh),
        _ => Normalizer::outbound(mesh),
    }
}

/// Returns the TLS settings between proxies.
pub fn tls(state: &model::ProxyState) -> MeshTls {
    state.mesh.as_ref().and_then(|mesh| mesh.tls.clone()).unwrap_or_default()
}

/// Returns the listener-specific credentials. If the new certificate is invalid, the previous ones
/// stay in use.
fn credentials(
    config: &model::Listener,
    before: Option<&Policy>,
    state: &model::ProxyState,
) -> Option<Arc<Credentials>> {
    let (identity, tls) = (config.identity.as_ref()?, tls(state));
    let previous = before.and_then(|before| before.credentials.clone());
    let is_same = |previous: &Arc<Credentials>| previous.tls == tls;
    if previous.as_ref().is_some_and(is_same)
        && before.is_some_and(|before| before.config.identity.as_ref() == Some(identity))
    {
        return previous;
    }
    match Credentials::new(identity, tls) {
        Ok(credentials) => Some(Arc::new(credentials)),
        Err(error) => {
            tracing::error!(target: "proxy", listener = config.name, %error, "ignoring invalid certificate");
            previous
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_follow_their_weights() {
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
