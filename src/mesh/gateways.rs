//! Maps gateways to their services (`spec/mesh.md` 14). Consul stores this mapping in a table;
//! Tribune derives it from config entries and the catalog on each query.

use crate::entries::gateways::{IngressListener, IngressService, LinkedService};
use crate::entries::parts::{WILDCARD, is_http};
use crate::entries::{ConfigEntry, Kind, ProxyDefaults, ServiceDefaults};
use crate::set::{Entries, protocol_of, proxy_defaults, service_defaults};
use std::collections::BTreeMap;
use tribune_types::mesh::{GatewayService, ServiceName};
use tribune_types::name::{folded, is_same};

/// The catalog queries needed to expand gateway wildcards.
pub trait Catalog {
    /// Returns the names of the services that `*` expands to for this gateway kind.
    fn wildcard_services(&self, gateway: Kind) -> Vec<String>;
    /// Returns whether `*` includes the service for this gateway kind.
    fn matches_wildcard(&self, gateway: Kind, service: &str) -> bool;
    /// Returns whether the service has instances.
    fn exists(&self, service: &str) -> bool;
}

/// The entry kinds that link services to gateways. For an API gateway, it is the entry with the
/// leader's bindings.
pub const KINDS: [Kind; 3] = [Kind::IngressGateway, Kind::TerminatingGateway, Kind::BoundApiGateway];

/// Returns the gateway kind that an entry of this kind configures.
pub fn instance_kind(kind: Kind) -> Kind {
    if kind == Kind::BoundApiGateway { Kind::ApiGateway } else { kind }
}

fn service_name(name: &str) -> ServiceName {
    ServiceName { name: name.to_owned() }
}

/// Returns the services that an entry lists, without expanding `*`.
fn listed_services(entry: &ConfigEntry) -> Vec<GatewayService> {
    let row = |service: &str| GatewayService {
        gateway: service_name(entry.name()),
        service: service_name(service),
        gateway_kind: instance_kind(entry.kind()).name().to_owned(),
        create_index: entry.modify_index(),
        modify_index: entry.modify_index(),
        ..GatewayService::default()
    };
    match entry {
        ConfigEntry::IngressGateway(gateway) => {
            let services = gateway.listeners.iter().flat_map(|port| port.services.iter().map(move |to| (port, to)));
            let row = |(port, service): (&IngressListener, &IngressService)| GatewayService {
                port: port.port,
                protocol: port.protocol.clone(),
                hosts: service.hosts.clone(),
                ..row(&service.name)
            };
            services.map(row).collect()
        }
        ConfigEntry::TerminatingGateway(gateway) => {
            let row = |service: &LinkedService| GatewayService {
                ca_file: service.ca_file.clone(),
                cert_file: service.cert_file.clone(),
                key_file: service.key_file.clone(),
                sni: service.sni.clone(),
                auto_host_rewrite: !service.disable_auto_host_rewrite,
                ..row(&service.name)
            };
            gateway.services.iter().map(row).collect()
        }
        ConfigEntry::BoundApiGateway(gateway) => gateway.services.keys().map(|service| row(service)).collect(),
        _ => Vec::new(),
    }
}

/// Returns whether a service has the protocol of an ingress listener. Other gateways accept any
/// protocol.
fn protocol_matches(
    entries: &dyn Entries,
    proxies: Option<&ProxyDefaults>,
    row: &GatewayService,
    service: &str,
) -> bool {
    row.protocol.is_empty() || row.protocol == protocol_of(entries, proxies, service)
}

/// Returns the names of the external services defined by a `Destination` in `service-defaults`.
fn destinations(entries: &dyn Entries) -> Vec<String> {
    let described = |entry: &ConfigEntry| {
        let defaults = ServiceDefaults::of(entry).filter(|defaults| defaults.destination.is_some());
        defaults.map(|defaults| defaults.name.clone())
    };
    entries.of_kind(Kind::ServiceDefaults).iter().filter_map(|entry| described(entry)).collect()
}

/// Returns the services of a gateway entry, sorted by name and port. An explicit service takes
/// precedence over the wildcard.
fn expand_services(entries: &dyn Entries, catalog: &dyn Catalog, entry: &ConfigEntry) -> Vec<GatewayService> {
    let (wildcard_rows, explicit_rows): (Vec<_>, Vec<_>) =
        listed_services(entry).into_iter().partition(|row| row.service.name == WILDCARD);
    let key = |row: &GatewayService| (folded(&row.service.name).into_owned(), row.port);
    let mut rows: BTreeMap<_, _> = explicit_rows.into_iter().map(|row| (key(&row), row)).collect();
    let proxies = proxy_defaults(entries);
    let is_terminating = entry.kind() == Kind::TerminatingGateway;
    for row in wildcard_rows {
        let mut names = catalog.wildcard_services(entry.kind());
        if is_terminating {
            names.extend(destinations(entries));
        }
        for name in names.into_iter().filter(|name| protocol_matches(entries, proxies.as_ref(), &row, name)) {
            let row = GatewayService { service: service_name(&name), from_wildcard: true, ..row.clone() };
            rows.entry(key(&row)).or_insert(row);
        }
    }
    let kind = |row: &GatewayService| match row.service.name.as_str() {
        name if catalog.exists(name) => "service",
        name if service_defaults(entries, name).is_some_and(|defaults| defaults.destination.is_some()) => "destination",
        _ => "",
    };
    let mut rows: Vec<GatewayService> = rows.into_values().collect();
    if is_terminating {
        rows.iter_mut().for_each(|row| row.service_kind = kind(row).to_owned());
    }
    rows
}

/// Returns the services that gateway entries list by name, whether or not they are registered.
pub fn explicit_services(entries: &dyn Entries) -> Vec<GatewayService> {
    let gateways = KINDS.iter().flat_map(|kind| entries.of_kind(*kind));
    gateways.flat_map(|entry| listed_services(&entry)).filter(|row| row.service.name != WILDCARD).collect()
}

/// Returns the services of a gateway.
pub fn services(entries: &dyn Entries, catalog: &dyn Catalog, gateway: &str) -> Vec<GatewayService> {
    let gateways = KINDS.iter().filter_map(|kind| entries.named(*kind, gateway));
    gateways.flat_map(|entry| expand_services(entries, catalog, &entry)).collect()
}

/// Returns the services of all gateways of these kinds.
pub fn all_services(entries: &dyn Entries, catalog: &dyn Catalog, kinds: &[Kind]) -> Vec<GatewayService> {
    let gateways = kinds.iter().flat_map(|kind| entries.of_kind(*kind));
    gateways.flat_map(|entry| expand_services(entries, catalog, &entry)).collect()
}

/// Returns the names of the gateways of one kind that serve a service.
pub fn for_service(entries: &dyn Entries, catalog: &dyn Catalog, kind: Kind, service: &str) -> Vec<String> {
    let gateways = entries.of_kind(kind);
    if gateways.is_empty() {
        return Vec::new();
    }
    let proxies = proxy_defaults(entries);
    let is_match = |row: &GatewayService| {
        is_same(&row.service.name, service)
            || row.service.name == WILDCARD
                && catalog.matches_wildcard(kind, service)
                && protocol_matches(entries, proxies.as_ref(), row, service)
    };
    let matching = gateways.iter().filter(|entry| listed_services(entry).iter().any(is_match));
    matching.map(|entry| entry.name().to_owned()).collect()
}

/// Returns the protocol, `http` or `tcp`, under which metrics report an ingress or API gateway's
/// traffic.
pub fn protocol(entries: &dyn Entries, gateway: &str) -> &'static str {
    let protocols: Vec<String> = match entries.named(Kind::IngressGateway, gateway).as_deref() {
        Some(ConfigEntry::IngressGateway(entry)) => entry.listeners.iter().map(|port| port.protocol.clone()).collect(),
        _ => match entries.named(Kind::ApiGateway, gateway).as_deref() {
            Some(ConfigEntry::ApiGateway(entry)) => entry.listeners.iter().map(|port| port.protocol.clone()).collect(),
            _ => Vec::new(),
        },
    };
    if protocols.iter().any(|protocol| is_http(protocol)) { "http" } else { "tcp" }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use serde_json::{Value, json};
    use std::sync::Arc;

    /// A catalog of service names, each with whether it has mesh endpoints.
    pub struct FakeCatalog(pub Vec<(&'static str, bool)>);

    impl Catalog for FakeCatalog {
        fn wildcard_services(&self, gateway: Kind) -> Vec<String> {
            self.0
                .iter()
                .filter(|(name, _)| self.matches_wildcard(gateway, name))
                .map(|(name, _)| (*name).to_owned())
                .collect()
        }
        fn matches_wildcard(&self, gateway: Kind, service: &str) -> bool {
            let is_terminating = gateway == Kind::TerminatingGateway;
            self.0.iter().any(|(name, in_mesh)| *name == service && (is_terminating || *in_mesh))
        }
        fn exists(&self, service: &str) -> bool {
            self.0.iter().any(|(name, _)| *name == service)
        }
    }

    pub fn set(entries: Vec<Value>) -> Vec<Arc<ConfigEntry>> {
        let read = |raw: Value| {
            let mut entry = ConfigEntry::read(raw).expect("an entry");
            entry.normalize();
            entry.check().expect("a valid entry");
            Arc::new(entry)
        };
        entries.into_iter().map(read).collect()
    }

    fn summarize(rows: &[GatewayService]) -> Vec<String> {
        let mark = |row: &GatewayService| if row.from_wildcard { "*" } else { "" };
        rows.iter().map(|row| format!("{}:{}{}", row.service.name, row.port, mark(row))).collect()
    }

    #[test]
    fn ingress_wildcard_expands_to_services_with_its_protocol() {
        let entries = set(vec![
            json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"}),
            json!({"Kind": "service-defaults", "Name": "api", "Protocol": "HTTP"}),
            json!({"Kind": "service-defaults", "Name": "alone", "Protocol": "http"}),
            json!({"Kind": "ingress-gateway", "Name": "in", "Listeners": [
                {"Port": 80, "Protocol": "http", "Services": [{"Name": "*"}, {"Name": "web", "Hosts": ["a.b"]}]},
                {"Port": 81, "Services": [{"Name": "db"}]}]}),
        ]);
        let catalog = FakeCatalog(vec![("api", true), ("alone", false), ("db", true), ("web", true)]);
        let rows = services(&entries, &catalog, "IN");
        assert_eq!(summarize(&rows), ["api:80*", "db:81", "web:80"]);
        assert_eq!(rows[2].hosts, ["a.b"]);
        for (service, is_in) in [("api", true), ("web", true), ("db", true), ("alone", false), ("none", false)] {
            let gateways = for_service(&entries, &catalog, Kind::IngressGateway, service);
            assert_eq!(!gateways.is_empty(), is_in, "{service}");
        }
        assert_eq!((protocol(&entries, "in"), protocol(&entries, "none")), ("http", "tcp"));
    }

    #[test]
    fn terminating_gateway_serves_services_and_destinations() {
        let entries = set(vec![
            json!({"Kind": "service-defaults", "Name": "far", "Destination": {"Addresses": ["x.y"], "Port": 1}}),
            json!({"Kind": "terminating-gateway", "Name": "out", "Services": [
                {"Name": "db", "SNI": "s", "DisableAutoHostRewrite": true}, {"Name": "gone"}, {"Name": "*", "CAFile": "ca"}]}),
        ]);
        let rows = services(&entries, &FakeCatalog(vec![("db", false), ("old", false)]), "out");
        assert_eq!(summarize(&rows), ["db:0", "far:0*", "gone:0", "old:0*"]);
        let kinds: Vec<_> = rows.iter().map(|row| row.service_kind.as_str()).collect();
        assert_eq!(kinds, ["service", "destination", "", "service"]);
        assert_eq!((rows[0].sni.as_str(), rows[0].auto_host_rewrite, rows[3].ca_file.as_str()), ("s", false, "ca"));
    }
}
