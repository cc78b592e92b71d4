//! Validation across config entries: compiles every discovery chain that a change may affect, as it
//! would be after the change (`spec/mesh.md` 1). The leader runs the check before it proposes a
//! write. The state machine runs it only for log entries of older versions, and when the entries
//! changed between the check and the write.

use crate::ErrorList;
use crate::budget::Exceeded;
use crate::chain::{Budget, Chain, ChainError, Request, compile_within};
use crate::entries::mesh::MESH;
use crate::entries::parts::{WILDCARD, is_http};
use crate::entries::*;
use crate::set::{Entries, Proposed, related_services};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use tribune_codec::go_quote;
use tribune_types::name::{folded, is_same};
use tribune_types::service::PERMISSIVE;

/// Placeholder datacenter for compiling chains. The result of the check does not depend on it.
const DATACENTER: &str = "dc1";

/// The entry kinds that define a discovery chain.
const CHAIN_KINDS: [Kind; 3] = [Kind::ServiceRouter, Kind::ServiceSplitter, Kind::ServiceResolver];

/// Maximum total size of the chains that one write compiles. It does not apply to `proxy-defaults`,
/// which affects every chain.
const MAX_AFFECTED_BYTES: usize = 1 << 30;

/// Selects the budget of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limits {
    /// The limits for new writes.
    Write,
    /// Accepts what versions without a budget accepted, for their log entries.
    Replay,
}

/// Compiles the structure of chains and adds up their sizes.
struct Chains {
    limits: Limits,
    bytes: Cell<usize>,
}

impl Chains {
    fn compile(&self, entries: &dyn Entries, service: &str) -> Result<Chain, ChainError> {
        let (service, datacenter) = (service.to_owned(), DATACENTER.to_owned());
        let mut budget = if self.limits == Limits::Write { Budget::WRITE } else { Budget::REPLAY };
        let chain = compile_within(entries, &Request { service, datacenter, ..Request::default() }, &mut budget);
        self.bytes.set(self.bytes.get().saturating_add(budget.node_bytes()));
        chain
    }
}

/// The properties of a chain that gateways and intentions are validated against.
struct Summary {
    protocol: String,
    /// Whether the chain has no router or splitter.
    is_plain: bool,
}

/// Checks that the entries are consistent after a change. `after.entry` is `None` for a deletion.
///
/// # Errors
/// Returns Consul's error message for the first conflict.
pub fn check(after: &Proposed<'_>, limits: Limits) -> Result<(), GraphError> {
    let Proposed { entries, kind, name, .. } = *after;
    match after.entry.as_deref() {
        Some(entry) => check_upsert(after, entry)?,
        None => check_delete(after)?,
    }
    let chains = Chains { limits, bytes: Cell::new(0) };
    let affected = Affected::from_change(after);
    let is_written = |service: &str| after.entry.is_some() && CHAIN_KINDS.contains(&kind) && is_same(service, name);
    let mut compiled = BTreeMap::new();
    for service in affected.services() {
        if limits == Limits::Write && kind != Kind::ProxyDefaults && chains.bytes.get() > MAX_AFFECTED_BYTES {
            return Err(Exceeded::AffectedChains.into());
        }
        let chain = match chains.compile(after, &service) {
            Ok(chain) => chain,
            // A chain that was already broken must not block writes to other entries.
            Err(_) if !is_written(&service) && chains.compile(entries, &service).is_err() => continue,
            Err(error) => return Err(error.into()),
        };
        check_export(after, &chain, &chains)?;
        let is_plain = chain.start_node.starts_with("resolver:");
        compiled.insert(service, Summary { protocol: chain.protocol, is_plain });
    }
    affected.ingress.iter().try_for_each(|gateway| affected.check_ingress(gateway, &compiled))?;
    affected.intentions.iter().try_for_each(|intentions| check_protocol(intentions, &compiled))
}

/// Checks a written entry against the specific entries that it depends on or conflicts with.
fn check_upsert(after: &Proposed<'_>, entry: &ConfigEntry) -> Result<(), GraphError> {
    let clash = |other: Kind| {
        if after.entries.named(other, after.name).is_none() {
            return Ok(());
        }
        Err(GraphError::GatewayNameTaken { kind: after.kind, name: after.name.to_owned(), other })
    };
    match entry {
        ConfigEntry::ProxyDefaults(proxies) => check_mode(after, &proxies.mutual_tls_mode),
        ConfigEntry::ServiceDefaults(service) => check_mode(after, &service.mutual_tls_mode),
        ConfigEntry::IngressGateway(_) => clash(Kind::TerminatingGateway),
        ConfigEntry::TerminatingGateway(_) => clash(Kind::IngressGateway),
        ConfigEntry::ServiceIntentions(intentions) => {
            let providers: BTreeSet<&str> = intentions.jwt_providers().collect();
            let missing = providers.into_iter().filter(|name| after.named(Kind::JwtProvider, name).is_none());
            Ok(ErrorList::check(missing.map(|name| UnknownJwtProvider(name.to_owned())))?)
        }
        ConfigEntry::ExportedServices(exports) => {
            let named = |service: &str| exports.services.iter().any(|export| is_same(&export.name, service));
            let names = exports.services.iter().map(|export| export.name.clone()).filter(|name| name != WILDCARD);
            let chains = chain_names(after).into_iter().filter(|name| !named(name));
            let everything = named(WILDCARD).then_some(chains).into_iter().flatten();
            names.chain(everything).try_for_each(|service| check_export_safe(after, &service))
        }
        _ => Ok(()),
    }
}

/// Rejects the deletion of a JWT provider that an intention refers to.
fn check_delete(after: &Proposed<'_>) -> Result<(), GraphError> {
    if after.kind != Kind::JwtProvider || after.entries.named(after.kind, after.name).is_none() {
        return Ok(());
    }
    for entry in after.of_kind(Kind::ServiceIntentions) {
        let Some(intentions) = ServiceIntentions::of(&entry) else { continue };
        if intentions.jwt_providers().any(|provider| provider == after.name) {
            return Err(GraphError::JwtProviderInUse {
                provider: after.name.to_owned(),
                service: intentions.name.clone(),
            });
        }
    }
    Ok(())
}

/// Rejects enabling permissive mTLS unless the mesh entry allows it. An entry that is already
/// permissive may remain so.
fn check_mode(after: &Proposed<'_>, mode: &str) -> Result<(), GraphError> {
    let before = after.entries.named(after.kind, after.name);
    let previous_mode = match before.as_deref() {
        Some(ConfigEntry::ProxyDefaults(proxies)) => proxies.mutual_tls_mode.as_str(),
        Some(ConfigEntry::ServiceDefaults(service)) => service.mutual_tls_mode.as_str(),
        _ => "",
    };
    let mesh = after.entries.named(Kind::MeshDefaults, MESH);
    let allows = |mesh: &MeshDefaults| mesh.allow_enabling_permissive_mutual_tls;
    if mode != PERMISSIVE
        || previous_mode == PERMISSIVE
        || mesh.as_deref().and_then(MeshDefaults::of).is_some_and(allows)
    {
        return Ok(());
    }
    Err(GraphError::PermissiveMtlsNotAllowed)
}

/// Returns the names of all services that have a router, splitter or resolver.
fn chain_names(entries: &dyn Entries) -> BTreeSet<String> {
    CHAIN_KINDS.iter().flat_map(|kind| entries.of_kind(*kind)).map(|entry| entry.name().to_owned()).collect()
}

/// The chains, gateways and intentions that a change may affect.
#[derive(Default)]
struct Affected {
    chains: BTreeSet<String>,
    ingress: Vec<IngressGateway>,
    intentions: Vec<ServiceIntentions>,
    /// Whether the gateway itself is being written, in which case its protocols must match those of
    /// its services exactly.
    strict: bool,
}

impl Affected {
    fn from_change(after: &Proposed<'_>) -> Affected {
        let mut affected = Affected::default();
        match after.kind {
            Kind::ProxyDefaults => {
                affected.chains = chain_names(after);
                affected.ingress = of_kind(after, Kind::IngressGateway, IngressGateway::of);
                affected.intentions = of_kind(after, Kind::ServiceIntentions, ServiceIntentions::of);
            }
            Kind::IngressGateway => {
                affected.ingress = after.entry.as_deref().and_then(IngressGateway::of).cloned().into_iter().collect();
                affected.strict = true;
            }
            Kind::ServiceIntentions => {
                let written = after.entry.as_deref().and_then(ServiceIntentions::of);
                affected.intentions = written.cloned().into_iter().collect();
            }
            Kind::ServiceDefaults | Kind::ServiceRouter | Kind::ServiceSplitter | Kind::ServiceResolver => {
                // Follow references transitively: any entry can make a chain too deep or too wide.
                let mut todo = vec![after.name.to_owned()];
                while let Some(name) = todo.pop() {
                    if affected.chains.contains(&name) {
                        continue;
                    }
                    for entry in after.referring_to(&name) {
                        match &*entry {
                            ConfigEntry::IngressGateway(gateway) => affected.add_ingress(gateway),
                            other => todo.push(other.name().to_owned()),
                        }
                    }
                    affected.chains.insert(name);
                }
                let intentions = affected.chains.iter().filter_map(|name| after.named(Kind::ServiceIntentions, name));
                affected.intentions = intentions.filter_map(|entry| ServiceIntentions::of(&entry).cloned()).collect();
            }
            _ => {}
        }
        affected.intentions.retain(|intentions| intentions.has_permissions() && !intentions.is_wildcard());
        affected
    }

    fn add_ingress(&mut self, gateway: &IngressGateway) {
        if self.ingress.iter().all(|known| known.name != gateway.name) {
            self.ingress.push(gateway.clone());
        }
    }

    /// Returns the services whose chains must be compiled.
    fn services(&self) -> BTreeSet<String> {
        let ingress_services =
            self.ingress.iter().flat_map(|gateway| &gateway.listeners).flat_map(|listener| &listener.services);
        let ingress_services = ingress_services.map(|service| &service.name).filter(|name| *name != WILDCARD);
        let destinations = self.intentions.iter().map(|intentions| &intentions.name);
        self.chains.iter().chain(ingress_services).chain(destinations).cloned().collect()
    }

    fn check_ingress(&self, gateway: &IngressGateway, chains: &BTreeMap<String, Summary>) -> Result<(), GraphError> {
        for listener in &gateway.listeners {
            for service in &listener.services {
                let Some(chain) = chains.get(&service.name) else { continue };
                // A TCP listener can carry any protocol if the chain needs no L7 routing.
                let is_passthrough = !self.strict && listener.protocol == "tcp" && chain.is_plain;
                if chain.protocol != listener.protocol && !is_passthrough {
                    return Err(GraphError::ListenerProtocolMismatch {
                        service: service.name.clone(),
                        protocol: chain.protocol.clone(),
                        listener: listener.protocol.clone(),
                    });
                }
            }
        }
        Ok(())
    }
}

fn of_kind<T: Clone>(entries: &dyn Entries, kind: Kind, typed: fn(&ConfigEntry) -> Option<&T>) -> Vec<T> {
    entries.of_kind(kind).iter().filter_map(|entry| typed(entry).cloned()).collect()
}

/// Rejects L7 permissions on a service whose protocol is not HTTP-based.
fn check_protocol(intentions: &ServiceIntentions, chains: &BTreeMap<String, Summary>) -> Result<(), GraphError> {
    match chains.get(&intentions.name) {
        Some(chain) if !is_http(&chain.protocol) => Err(GraphError::PermissionsWithoutHttp {
            service: intentions.name.clone(),
            protocol: chain.protocol.clone(),
        }),
        _ => Ok(()),
    }
}

/// Returns whether the service is exported to any peer.
fn is_exported(entries: &dyn Entries, service: &str) -> bool {
    let exports = entries.named(Kind::ExportedServices, "default");
    exports.as_deref().and_then(ExportedServices::of).is_some_and(|exports| {
        exports.services.iter().any(|export| export.name == WILDCARD || is_same(&export.name, service))
    })
}

/// Checks that the chain of an exported service stays within this cluster and, for a non-HTTP
/// service, gains no new targets.
fn check_export(after: &Proposed<'_>, chain: &Chain, chains: &Chains) -> Result<(), GraphError> {
    let service = &chain.service_name;
    if !is_exported(after, service) {
        return Ok(());
    }
    check_export_safe(after, service)?;
    if is_http(&chain.protocol) {
        return Ok(());
    }
    let before = chains
        .compile(after.entries, service)
        .map_err(|source| GraphError::CurrentChain { service: service.to_owned(), source: Box::new(source) })?;
    let previous_targets: BTreeSet<[&str; 3]> = primary_targets(&before).map(|(_, identity)| identity).collect();
    match primary_targets(chain).find(|(_, identity)| !previous_targets.contains(identity)) {
        Some((id, _)) => Err(GraphError::NewExportedTarget {
            service: service.to_owned(),
            protocol: chain.protocol.clone(),
            target: id.to_owned(),
        }),
        None => Ok(()),
    }
}

/// Returns the non-failover targets, each with the service, datacenter and peer that identify it.
fn primary_targets(chain: &Chain) -> impl Iterator<Item = (&String, [&str; 3])> {
    let failovers = chain.nodes.values().filter_map(|node| node.resolver.as_ref()?.failover.as_ref());
    let failover_ids: BTreeSet<&String> = failovers.flat_map(|failover| &failover.targets).collect();
    let primary = chain.targets.iter().filter(move |(id, _)| !failover_ids.contains(id));
    primary.map(|(id, target)| (id, [target.service.as_str(), &target.datacenter, &target.peer]))
}

/// Rejects resolvers in the chain of an exported service that point outside this cluster.
fn check_export_safe(entries: &dyn Entries, service: &str) -> Result<(), GraphError> {
    let (mut seen, mut todo) = (BTreeSet::new(), vec![service.to_owned()]);
    while let Some(name) = todo.pop() {
        if !seen.insert(folded(&name).into_owned()) {
            continue;
        }
        for entry in CHAIN_KINDS.iter().filter_map(|kind| entries.named(*kind, &name)) {
            if entry.kind() == Kind::ServiceRouter && name != service {
                continue;
            }
            todo.extend(related_services(&entry).into_iter().map(str::to_owned));
            let Some(resolver) = ServiceResolver::of(&entry) else { continue };
            if let Some(redirect) = &resolver.redirect {
                if !redirect.datacenter.is_empty() {
                    return Err(GraphError::CrossDatacenterRedirect(service.to_owned()));
                }
                if !redirect.peer.is_empty() {
                    return Err(GraphError::CrossPeerRedirect(service.to_owned()));
                }
            }
            let crosses_datacenters = |failover: &resolver::Failover| {
                !failover.datacenters.is_empty() || failover.targets.iter().any(|target| !target.datacenter.is_empty())
            };
            if resolver.failover.values().any(crosses_datacenters) {
                return Err(GraphError::CrossDatacenterFailover(service.to_owned()));
            }
        }
    }
    Ok(())
}

/// A conflict between a change and the other config entries.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GraphError {
    /// An affected discovery chain would no longer compile.
    #[error(transparent)]
    Chain(#[from] ChainError),
    /// The affected chains are too large in total.
    #[error(transparent)]
    Exceeded(#[from] Exceeded),
    /// A gateway of another kind has the same name.
    #[error(
        "cannot create a \"{kind}\" config entry with name {}, a \"{other}\" config entry with that name already \
         exists",
        go_quote(name),
        kind = kind.name(),
        other = other.name()
    )]
    GatewayNameTaken {
        /// Kind of the written entry.
        kind: Kind,
        /// Name of both gateways.
        name: String,
        /// Kind of the existing entry.
        other: Kind,
    },
    /// Intentions refer to JWT providers that do not exist.
    #[error(transparent)]
    UnknownJwtProviders(#[from] ErrorList<UnknownJwtProvider>),
    /// The intentions of a service refer to the JWT provider being deleted.
    #[error(
        "cannot delete jwt provider config entry referenced by an intention. Provider name: {provider}, intention \
         name: {service}"
    )]
    JwtProviderInUse {
        /// Name of the JWT provider.
        provider: String,
        /// Name of the service.
        service: String,
    },
    /// The `mesh` entry does not allow enabling permissive mTLS.
    #[error(
        "cannot set MutualTLSMode=permissive because AllowEnablingPermissiveMutualTLS=false in the mesh config \
         entry"
    )]
    PermissiveMtlsNotAllowed,
    /// A service and its ingress listener have different protocols.
    #[error(
        "service {} has protocol {}, which does not match defined listener protocol {}",
        go_quote(service),
        go_quote(protocol),
        go_quote(listener)
    )]
    ListenerProtocolMismatch {
        /// Name of the service.
        service: String,
        /// Protocol of the service.
        protocol: String,
        /// Protocol of the listener.
        listener: String,
    },
    /// A service has L7 permissions, but its protocol is not HTTP-based.
    #[error(
        "service {} has protocol {}, which is incompatible with L7 intentions permissions",
        go_quote(service),
        go_quote(protocol)
    )]
    PermissionsWithoutHttp {
        /// Name of the service.
        service: String,
        /// Protocol of the service.
        protocol: String,
    },
    /// The chain of an exported service does not compile before the change.
    #[error("error compiling current discovery chain for {}: {source}", go_quote(service))]
    CurrentChain {
        /// Name of the service.
        service: String,
        /// The cause.
        source: Box<ChainError>,
    },
    /// An exported service that is not HTTP-based would get a new target.
    #[error(
        "peer exported service {} uses protocol={} and cannot introduce new discovery chain targets like {}",
        go_quote(service),
        go_quote(protocol),
        go_quote(target)
    )]
    NewExportedTarget {
        /// Name of the service.
        service: String,
        /// Protocol of the service.
        protocol: String,
        /// ID of the new target.
        target: String,
    },
    /// This exported service redirects to another datacenter.
    #[error("peer exported service {} contains cross-datacenter resolver redirect", go_quote(_0))]
    CrossDatacenterRedirect(String),
    /// This exported service redirects to a peer.
    #[error("peer exported service {} contains cross-peer resolver redirect", go_quote(_0))]
    CrossPeerRedirect(String),
    /// This exported service fails over to another datacenter.
    #[error("peer exported service {} contains cross-datacenter failover", go_quote(_0))]
    CrossDatacenterFailover(String),
}

/// The name of a JWT provider that an intention refers to, but that does not exist.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Referenced JWT Provider does not exist. Provider Name: {0}")]
pub struct UnknownJwtProvider(pub String);
