//! Restrictions of the built-in proxy, applied to a state before the proxy receives it.
//!
//! The built-in proxy cannot run Envoy extensions, so it does not listen while one is required.
//! Inside the agent it also has the file permissions of the agent's user, so registrations and
//! config entries may name only the sockets and files that a [`PathPolicy`] allows.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use tribune_mesh::entries::JwtProvider;
use tribune_mesh::entries::extensions::for_proxy;
use tribune_mesh::proxy_state::*;
use tribune_types::NodeService;

/// The Unix sockets and files that a proxy inside the agent may use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PathPolicy {
    /// Everything below these directories is allowed (`connect.allowed_proxy_dirs`).
    pub directories: Vec<PathBuf>,
    /// Sockets that the agent's configuration files name.
    pub sockets: BTreeSet<PathBuf>,
}

impl PathPolicy {
    /// Returns whether a path is allowed. Symbolic links must not lead out of the directories.
    pub fn allows(&self, path: &Path) -> bool {
        if self.sockets.contains(path) {
            return true;
        }
        if !path.is_absolute() || path.components().any(|part| part == Component::ParentDir) {
            return false;
        }
        let Some(path) = resolve(path) else { return false };
        let directories = self.directories.iter().filter(|directory| directory.is_absolute());
        directories.filter_map(|directory| resolve(directory)).any(|root| path != root && path.starts_with(root))
    }
}

/// Resolves the symbolic links in the part of a path that exists. Returns `None` for a dangling
/// link.
fn resolve(path: &Path) -> Option<PathBuf> {
    let existing = path.ancestors().find(|ancestor| ancestor.symlink_metadata().is_ok())?;
    Some(existing.canonicalize().ok()?.join(path.strip_prefix(existing).ok()?))
}

/// Returns the Unix sockets that the registration of a proxy names.
pub fn socket_paths(proxy: &NodeService) -> impl Iterator<Item = &Path> {
    let upstreams = proxy.proxy.upstreams.iter().map(|upstream| &upstream.local_bind_socket_path);
    let own = [&proxy.socket_path, &proxy.proxy.local_service_socket_path];
    own.into_iter().chain(upstreams).filter(|path| !path.is_empty()).map(Path::new)
}

/// A reason why the built-in proxy rejects its configuration or a part of it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Violation {
    /// An Envoy extension with this name is required.
    RequiredExtension(String),
    /// The [`PathPolicy`] does not allow this socket or file.
    Path(PathBuf),
    /// The servers deny the query for intentions with this error.
    Revoked(String),
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Violation::RequiredExtension(name) => write!(
                f,
                "the built-in proxy cannot run the required Envoy extension {name}: use Envoy for this service"
            ),
            Violation::Path(path) => {
                write!(f, "a proxy inside the agent may not use {path:?}: it is not below connect.allowed_proxy_dirs")
            }
            Violation::Revoked(error) => {
                write!(f, "the proxy's token may no longer read its intentions; give it a valid token: {error}")
            }
        }
    }
}

/// A state that the built-in proxy may apply.
pub struct Restricted {
    /// The state without the parts that were rejected.
    pub state: ProxyState,
    /// Why the proxy rejects all traffic, if it does.
    pub fatal: Option<Violation>,
    /// Upstream sockets, certificates and key sets that were removed.
    pub skipped: BTreeSet<Violation>,
}

/// Restricts the state of a proxy of this kind. Without `paths`, every path is allowed.
pub fn restrict(state: &ProxyState, kind: &str, paths: Option<&PathPolicy>) -> Restricted {
    let fatal = required_extension(state, kind).or_else(|| forbidden_socket(state, paths?));
    if fatal.is_some() {
        return Restricted { state: ProxyState::default(), fatal, skipped: BTreeSet::new() };
    }
    let (mut state, mut skipped) = (state.clone(), BTreeSet::new());
    if let Some(policy) = paths {
        let mut filter = PathFilter { policy, skipped: &mut skipped };
        for cluster in state.clusters.values_mut() {
            filter.restrict_cluster(cluster);
        }
        for listener in &mut state.listeners {
            filter.restrict_listener(listener);
        }
    }
    Restricted { state, fatal, skipped }
}

/// Returns the first required extension that applies to a proxy of this kind.
fn required_extension(state: &ProxyState, kind: &str) -> Option<Violation> {
    let extension = for_proxy(&state.settings.envoy_extensions, kind).find(|extension| extension.required)?;
    Some(Violation::RequiredExtension(extension.name.to_owned()))
}

/// Returns the first socket of the proxy's own registration that is not allowed.
fn forbidden_socket(state: &ProxyState, policy: &PathPolicy) -> Option<Violation> {
    let binds = state.listeners.iter().filter_map(|listener| match &listener.bind {
        Bind::Unix(path, _) => Some(path.as_path()),
        _ => None,
    });
    let application = Some(&state.settings.local_service_socket_path).filter(|path| !path.is_empty());
    let path = application.map(Path::new).into_iter().chain(binds).find(|path| !policy.allows(path))?;
    Some(Violation::Path(path.to_owned()))
}

/// Removes the parts that use forbidden paths. Unchanged parts keep their `Arc`.
struct PathFilter<'a> {
    policy: &'a PathPolicy,
    skipped: &'a mut BTreeSet<Violation>,
}

impl PathFilter<'_> {
    fn allows(&mut self, path: &Path) -> bool {
        let is_allowed = self.policy.allows(path);
        if !is_allowed {
            self.skipped.insert(Violation::Path(path.to_owned()));
        }
        is_allowed
    }

    fn allows_pem(&mut self, pem: &Pem) -> bool {
        match pem {
            Pem::File(path) => self.allows(path),
            Pem::Text(_) => true,
        }
    }

    fn allows_pair(&mut self, pair: &KeyPair) -> bool {
        self.allows_pem(&pair.chain) && self.allows_pem(&pair.key)
    }

    fn allows_endpoint(&mut self, endpoint: &Endpoint) -> bool {
        match &endpoint.address {
            Address::Unix(path) => self.allows(path),
            Address::Tcp(_) | Address::Host(..) => true,
        }
    }

    fn allows_tls(&mut self, target: &Target) -> bool {
        let Some(tls) = &target.tls else { return true };
        self.allows_pem(&tls.ca_certs) && tls.certificate.iter().all(|pair| self.allows_pair(pair))
    }

    fn allows_certificate(&mut self, certificate: &Certificate) -> bool {
        match certificate {
            Certificate::Pem(pair) => self.allows_pair(pair),
            Certificate::Own | Certificate::Sds { .. } => true,
        }
    }

    fn allows_provider(&mut self, provider: &JwtProvider) -> bool {
        let Some(keys) = &provider.json_web_key_set else { return true };
        let local = keys.local.as_ref().map(|local| &local.filename);
        let tls = keys.remote.as_ref().and_then(|remote| remote.jwks_cluster.as_ref()?.tls_certificates.as_ref());
        let ca = tls.and_then(|tls| tls.trusted_ca.as_ref()).map(|ca| &ca.filename);
        local.into_iter().chain(ca).all(|path| path.is_empty() || self.allows(Path::new(path)))
    }

    fn restrict_cluster(&mut self, cluster: &mut Arc<Cluster>) {
        let is_allowed = |target: &Arc<Target>| {
            self.allows_tls(target) && target.endpoints.iter().all(|endpoint| self.allows_endpoint(endpoint))
        };
        if cluster.targets.iter().all(is_allowed) {
            return;
        }
        for target in Arc::make_mut(cluster).targets.iter_mut().map(Arc::make_mut) {
            if !self.allows_tls(target) {
                // Without its TLS settings the target must not be dialed at all.
                (target.tls, target.endpoints) = (None, Vec::new());
            }
            target.endpoints.retain(|endpoint| self.allows_endpoint(endpoint));
        }
    }

    /// A TLS listener without certificates and a rule without its JWT provider both reject clients.
    fn restrict_listener(&mut self, listener: &mut Arc<Listener>) {
        let is_allowed = match &listener.accept {
            Accept::Tls(tls) => tls.certificates.iter().all(|certificate| self.allows_certificate(certificate)),
            Accept::Mesh(rules) => rules.rules.iter().all(|rule| match &rule.verdict {
                Verdict::Jwt(tokens) => tokens.providers.iter().all(|provider| self.allows_provider(provider)),
                Verdict::Always(_) | Verdict::Requests(_) => true,
            }),
            Accept::Plain | Accept::SameHost | Accept::BySni => true,
        };
        if is_allowed {
            return;
        }
        match &mut Arc::make_mut(listener).accept {
            Accept::Tls(tls) => {
                Arc::make_mut(tls).certificates.retain(|certificate| self.allows_certificate(certificate))
            }
            Accept::Mesh(rules) => {
                for rule in &mut Arc::make_mut(rules).rules {
                    if let Verdict::Jwt(tokens) = &mut rule.verdict {
                        Arc::make_mut(tokens).providers.retain(|provider| self.allows_provider(provider));
                    }
                }
            }
            Accept::Plain | Accept::SameHost | Accept::BySni => {}
        }
    }
}
