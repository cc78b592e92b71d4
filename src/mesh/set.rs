//! Read access to a set of config entries, independent of where they are stored.

use crate::entries::defaults::GLOBAL;
use crate::entries::parts::WILDCARD;
use crate::entries::{ConfigEntry, Kind, ProxyDefaults, ServiceDefaults};
use std::sync::Arc;
use tribune_types::name::is_same;

/// A set of config entries. Names are compared case-insensitively.
pub trait Entries {
    /// Returns the entry with this kind and name.
    fn named(&self, kind: Kind, name: &str) -> Option<Arc<ConfigEntry>>;

    /// Returns all entries of a kind, sorted by name.
    fn of_kind(&self, kind: Kind) -> Vec<Arc<ConfigEntry>>;

    /// Returns the entries of other services that refer to this one; see [`related_services`].
    fn referring_to(&self, service: &str) -> Vec<Arc<ConfigEntry>>;
}

/// A plain list, for tests and tools.
impl Entries for Vec<Arc<ConfigEntry>> {
    fn named(&self, kind: Kind, name: &str) -> Option<Arc<ConfigEntry>> {
        self.iter().find(|entry| entry.kind() == kind && is_same(entry.name(), name)).cloned()
    }

    fn of_kind(&self, kind: Kind) -> Vec<Arc<ConfigEntry>> {
        self.iter().filter(|entry| entry.kind() == kind).cloned().collect()
    }

    fn referring_to(&self, service: &str) -> Vec<Arc<ConfigEntry>> {
        let refers_to_service =
            |entry: &&Arc<ConfigEntry>| related_services(entry).iter().any(|name| is_same(name, service));
        self.iter().filter(refers_to_service).cloned().collect()
    }
}

/// Returns the distinct names of the other services that an entry refers to.
pub fn related_services(entry: &ConfigEntry) -> Vec<&str> {
    let named: Vec<&String> = match entry {
        ConfigEntry::ServiceRouter(router) => {
            router.routes.iter().filter_map(|route| Some(&route.destination.as_ref()?.service)).collect()
        }
        ConfigEntry::ServiceSplitter(splitter) => splitter.splits.iter().map(|split| &split.service).collect(),
        ConfigEntry::ServiceResolver(resolver) => {
            let redirect = resolver.redirect.iter().map(|redirect| &redirect.service);
            let failovers = resolver.failover.values().flat_map(|failover| {
                let targets = failover.targets.iter().filter(|target| target.peer.is_empty());
                std::iter::once(&failover.service).chain(targets.map(|target| &target.service))
            });
            redirect.chain(failovers).collect()
        }
        ConfigEntry::IngressGateway(gateway) => {
            gateway.listeners.iter().flat_map(|listener| &listener.services).map(|service| &service.name).collect()
        }
        _ => Vec::new(),
    };
    let own_name = if entry.kind() == Kind::IngressGateway { "" } else { entry.name() };
    let mut names: Vec<&str> = named.into_iter().map(String::as_str).collect();
    names.retain(|name| !name.is_empty() && *name != WILDCARD && !is_same(name, own_name));
    names.sort_unstable();
    names.dedup();
    names
}

/// A view of a set in which one entry is written or deleted.
pub struct Proposed<'a> {
    /// The current entries.
    pub entries: &'a dyn Entries,
    /// Kind of the changed entry.
    pub kind: Kind,
    /// Name of the changed entry.
    pub name: &'a str,
    /// The new entry, or `None` for a deletion.
    pub entry: Option<Arc<ConfigEntry>>,
}

impl Proposed<'_> {
    fn is_changed(&self, kind: Kind, name: &str) -> bool {
        self.kind == kind && is_same(self.name, name)
    }

    fn replace(
        &self,
        mut entries: Vec<Arc<ConfigEntry>>,
        belongs: impl Fn(&ConfigEntry) -> bool,
    ) -> Vec<Arc<ConfigEntry>> {
        entries.retain(|entry| !self.is_changed(entry.kind(), entry.name()));
        entries.extend(self.entry.iter().filter(|entry| belongs(entry)).cloned());
        entries
    }
}

impl Entries for Proposed<'_> {
    fn named(&self, kind: Kind, name: &str) -> Option<Arc<ConfigEntry>> {
        if self.is_changed(kind, name) { self.entry.clone() } else { self.entries.named(kind, name) }
    }

    fn of_kind(&self, kind: Kind) -> Vec<Arc<ConfigEntry>> {
        self.replace(self.entries.of_kind(kind), |entry| entry.kind() == kind)
    }

    fn referring_to(&self, service: &str) -> Vec<Arc<ConfigEntry>> {
        let refers_to_service = |entry: &ConfigEntry| related_services(entry).iter().any(|name| is_same(name, service));
        self.replace(self.entries.referring_to(service), refers_to_service)
    }
}

/// Returns the `service-defaults` entry of a service.
pub fn service_defaults(entries: &dyn Entries, service: &str) -> Option<ServiceDefaults> {
    entries.named(Kind::ServiceDefaults, service).and_then(|entry| ServiceDefaults::of(&entry).cloned())
}

/// Returns the `proxy-defaults` entry.
pub fn proxy_defaults(entries: &dyn Entries) -> Option<ProxyDefaults> {
    entries.named(Kind::ProxyDefaults, GLOBAL).and_then(|entry| ProxyDefaults::of(&entry).cloned())
}

/// Returns the protocol of a service from its `service-defaults` entry or, if it has none, from
/// `proxies`. The default is `tcp`.
pub fn protocol_of(entries: &dyn Entries, proxies: Option<&ProxyDefaults>, service: &str) -> String {
    let protocol = match entries.named(Kind::ServiceDefaults, service).as_deref().and_then(ServiceDefaults::of) {
        Some(defaults) => defaults.protocol.clone(),
        None => proxies.map(ProxyDefaults::protocol).unwrap_or_default(),
    };
    if protocol.is_empty() { "tcp".to_owned() } else { protocol.to_lowercase() }
}
