//! API gateway controller: binds routes to listeners (`spec/mesh.md` 2.11). After each change the
//! leader calls [`bind`] to get the entries to write: one `bound-api-gateway` per gateway, and the
//! status of each gateway and route.

use crate::chain::{ChainError, Request, compile};
use crate::entries::api_gateway::*;
use crate::entries::parts::is_http;
use crate::entries::{ApiGateway, BoundApiGateway, ConfigEntry, HttpRoute, Kind, TcpRoute};
use crate::set::Entries;
use crate::wire::ConfigEntryOp;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tribune_codec::go_quote;
use tribune_types::Timestamp;
use tribune_types::name::{folded, is_same};

/// An HTTP or TCP route.
struct Route<'a> {
    entry: &'a ConfigEntry,
    parents: &'a [Reference],
    hostnames: &'a [String],
    services: BTreeSet<&'a str>,
    protocol: &'static str,
}

impl<'a> Route<'a> {
    fn from_entry(entry: &'a ConfigEntry) -> Option<Route<'a>> {
        if let Some(HttpRoute { parents, rules, hostnames, .. }) = HttpRoute::of(entry) {
            let services = rules.iter().flat_map(|rule| &rule.services).map(|service| service.name.as_str()).collect();
            return Some(Route { entry, parents, hostnames, services, protocol: "http" });
        }
        let TcpRoute { parents, services, .. } = TcpRoute::of(entry)?;
        let services = services.iter().map(|service| service.name.as_str()).collect();
        Some(Route { entry, parents, hostnames: &[], services, protocol: "tcp" })
    }

    fn reference(&self) -> Reference {
        Reference {
            kind: self.entry.kind().name().to_owned(),
            name: self.entry.name().to_owned(),
            section_name: String::new(),
        }
    }

    /// Returns the reason why the route cannot be accepted, if any.
    fn failure(&self, entries: &dyn Entries) -> Option<ConditionFailure> {
        if self.services.is_empty() {
            return Some(ConditionFailure::NoUpstreams);
        }
        self.services.iter().find_map(|service| {
            let request = Request { service: (*service).to_owned(), datacenter: "dc1".into(), ..Request::default() };
            match compile(entries, &request) {
                Ok(chain) if is_http(&chain.protocol) == (self.protocol == "http") => None,
                Ok(chain) => {
                    Some(ConditionFailure::ProtocolMismatch { service: request.service, protocol: chain.protocol })
                }
                Err(error) => Some(ConditionFailure::Chain(error)),
            }
        })
    }

    /// Returns whether a listener with this hostname matches any of the route's hostnames.
    fn matches_host(&self, listener_host: &str) -> bool {
        listener_host.is_empty()
            || self.hostnames.is_empty()
            || self.hostnames.iter().any(|name| covers(listener_host, name))
    }
}

/// Returns whether a listener hostname, which may start with `*`, matches `name`.
pub fn covers(pattern: &str, name: &str) -> bool {
    match pattern.strip_prefix('*') {
        Some(suffix) => name.len() > suffix.len() && name.to_lowercase().ends_with(&suffix.to_lowercase()),
        None => is_same(pattern, name),
    }
}

/// A gateway and the routes bound to it so far.
struct Gateway<'a> {
    entry: &'a ConfigEntry,
    listeners: &'a [ApiListener],
    bound: BoundApiGateway,
    /// The certificate error of each listener, if any.
    failures: Vec<Option<ConditionFailure>>,
    /// Indexes of the TCP listeners that more than one route tried to bind to.
    conflicts: BTreeSet<usize>,
}

impl<'a> Gateway<'a> {
    fn new(entries: &dyn Entries, entry: &'a ConfigEntry) -> Option<Gateway<'a>> {
        let listeners = ApiGateway::of(entry)?.listeners.as_slice();
        let missing = |listener: &ApiListener| {
            let exists = |certificate: &Reference| {
                Kind::parse(&certificate.kind).is_ok_and(|kind| entries.named(kind, &certificate.name).is_some())
            };
            let missing = listener.tls.certificates.iter().find(|certificate| !exists(certificate))?;
            Some(ConditionFailure::MissingCertificate { kind: missing.kind.clone(), name: missing.name.clone() })
        };
        let failures: Vec<Option<ConditionFailure>> = listeners.iter().map(missing).collect();
        let bound = listeners.iter().zip(&failures).map(|(listener, failure)| BoundListener {
            name: listener.name.clone(),
            certificates: if failure.is_none() { listener.tls.certificates.clone() } else { Vec::new() },
            ..BoundListener::default()
        });
        let bound =
            BoundApiGateway { name: entry.name().to_owned(), listeners: bound.collect(), ..BoundApiGateway::default() };
        Some(Gateway { entry, listeners, bound, failures, conflicts: BTreeSet::new() })
    }

    /// Binds a route to the listeners that `parent` selects.
    fn bind(&mut self, route: &Route<'_>, parent: &Reference) -> Result<(), ConditionFailure> {
        let mut is_bound = false;
        let mut cause = "no listener has this name and protocol";
        for (at, listener) in self.listeners.iter().enumerate() {
            let is_selected = parent.section_name.is_empty() || parent.section_name == listener.name;
            if !is_selected || listener.protocol != route.protocol {
                continue;
            }
            let routes = &mut self.bound.listeners[at].routes;
            // Without its certificate the listener would serve plaintext.
            if self.failures[at].is_some() {
                cause = "the certificates of the listener cannot be used";
            } else if !route.matches_host(&listener.hostname) {
                cause = "the listener hostname does not match the route";
            } else if route.protocol == "tcp" && !routes.is_empty() {
                cause = "the TCP listener already has a route";
                self.conflicts.insert(at);
            } else {
                if !routes.contains(&route.reference()) {
                    routes.push(route.reference());
                }
                is_bound = true;
            }
        }
        if !is_bound {
            let (route, gateway) = (route.entry.name().to_owned(), self.entry.name().to_owned());
            return Err(ConditionFailure::NoListener { route, gateway, cause });
        }
        for service in &route.services {
            let routes = self.bound.services.entry((*service).to_owned()).or_default();
            if !routes.contains(&route.reference()) {
                routes.push(route.reference());
            }
        }
        Ok(())
    }

    fn conditions(&self) -> Vec<Condition> {
        let broken = self.failures.iter().flatten().next().map(|_| ConditionFailure::InvalidCertificates);
        let mut conditions = vec![condition("Accepted", broken, "gateway is valid", None)];
        for (at, listener) in self.listeners.iter().enumerate() {
            let listener_ref = Some(Reference {
                kind: self.entry.kind().name().to_owned(),
                name: self.entry.name().to_owned(),
                section_name: listener.name.clone(),
            });
            let text = |text: &str| text.to_owned();
            let (status, reason, message) = match self.conflicts.contains(&at) {
                true => {
                    ("True", "RouteConflict", text("TCP-based listeners currently only support binding a single route"))
                }
                false => ("False", "NoConflict", text("listener has no route conflicts")),
            };
            let (kind, status, reason) = ("Conflicted".to_owned(), status.to_owned(), reason.to_owned());
            conditions.push(Condition {
                kind,
                status,
                reason,
                message,
                resource: listener_ref.clone(),
                ..Condition::default()
            });
            conditions.push(condition("ResolvedRefs", self.failures[at].clone(), "resolved refs", listener_ref));
        }
        conditions
    }
}

/// Builds a condition that is `True` unless there is a failure.
fn condition(
    kind: &str,
    failure: Option<ConditionFailure>,
    success_message: &str,
    resource: Option<Reference>,
) -> Condition {
    let (status, reason, message) = match failure {
        Some(failure) => ("False", failure.reason(), failure.to_string()),
        None => ("True", kind, success_message.to_owned()),
    };
    let (kind, status, reason) = (kind.to_owned(), status.to_owned(), reason.to_owned());
    Condition { kind, status, reason, message, resource, ..Condition::default() }
}

/// Returns the entry with these conditions, or `None` if it already has them. Unchanged conditions
/// keep their transition time.
fn with_status(entry: &ConfigEntry, mut conditions: Vec<Condition>, now: Timestamp) -> Option<ConfigEntry> {
    let before = &entry.status()?.conditions;
    for condition in &mut conditions {
        let timeless = |old: &Condition| Condition { last_transition_time: None, ..old.clone() };
        let same = before.iter().find(|old| timeless(old) == *condition);
        condition.last_transition_time = same.map_or(Some(now), |old| old.last_transition_time);
    }
    if conditions == *before {
        return None;
    }
    let mut entry = entry.clone();
    entry.set_status(Status { conditions });
    Some(entry)
}

/// Returns the writes that bring bindings and statuses up to date. The list is empty if they
/// already are.
pub fn bind(entries: &dyn Entries, now: Timestamp) -> Vec<(ConfigEntryOp, ConfigEntry)> {
    let gateways = entries.of_kind(Kind::ApiGateway);
    let routes: Vec<Arc<ConfigEntry>> =
        [Kind::HttpRoute, Kind::TcpRoute].into_iter().flat_map(|kind| entries.of_kind(kind)).collect();
    let gateways = gateways.iter().filter_map(|entry| Gateway::new(entries, entry));
    let mut gateways: BTreeMap<String, Gateway<'_>> =
        gateways.map(|gateway| (folded(gateway.entry.name()).into_owned(), gateway)).collect();
    let mut writes = Vec::new();
    for route in routes.iter().filter_map(|entry| Route::from_entry(entry)) {
        let failure = route.failure(entries);
        let mut conditions = vec![condition("Accepted", failure.clone(), "route is valid", None)];
        for parent in route.parents {
            let bind_result = match (gateways.get_mut(&*folded(&parent.name)), &failure) {
                (None, _) => Err(ConditionFailure::GatewayNotFound),
                (Some(_), Some(failure)) => Err(ConditionFailure::InvalidRoute(Box::new(failure.clone()))),
                (Some(gateway), None) => gateway.bind(&route, parent),
            };
            conditions.push(condition("Bound", bind_result.err(), "successfully bound route", Some(parent.clone())));
        }
        writes.extend(with_status(route.entry, conditions, now));
    }
    for gateway in gateways.values() {
        writes.extend(with_status(gateway.entry, gateway.conditions(), now));
        let stored = entries.named(Kind::BoundApiGateway, gateway.entry.name());
        let mut bound = ConfigEntry::from(gateway.bound.clone());
        bound.set_indexes(0, stored.as_ref().map_or(0, |stored| stored.modify_index()));
        if !stored.is_some_and(|stored| stored.is_same(&bound)) {
            writes.push(bound);
        }
    }
    let orphans = entries.of_kind(Kind::BoundApiGateway);
    let orphans = orphans.iter().filter(|bound| !gateways.contains_key(&*folded(bound.name())));
    let deletes = orphans.map(|bound| (ConfigEntryOp::DeleteCas, ConfigEntry::clone(bound)));
    let upserts = writes.into_iter().map(|mut entry| {
        entry.update_hash();
        (ConfigEntryOp::UpsertWithStatusCas, entry)
    });
    upserts.chain(deletes).collect()
}

/// The reason why a status condition is false. `Display` gives the message of the condition.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum ConditionFailure {
    #[error("route must target at least one upstream service")]
    NoUpstreams,
    #[error(
        "service {} has protocol {}, which does not match the route's protocol",
        go_quote(service),
        go_quote(protocol)
    )]
    ProtocolMismatch { service: String, protocol: String },
    #[error(transparent)]
    Chain(#[from] ChainError),
    #[error("{kind} {} does not exist", go_quote(name))]
    MissingCertificate { kind: String, name: String },
    #[error("gateway references invalid certificates")]
    InvalidCertificates,
    #[error("gateway was not found")]
    GatewayNotFound,
    #[error("{0}")]
    InvalidRoute(Box<ConditionFailure>),
    #[error("failed to bind route {} to gateway {}: {cause}", go_quote(route), go_quote(gateway))]
    NoListener { route: String, gateway: String, cause: &'static str },
}

impl ConditionFailure {
    /// Returns the machine-readable reason of the condition.
    fn reason(&self) -> &'static str {
        match self {
            Self::NoUpstreams => "NoUpstreamServicesTargeted",
            Self::ProtocolMismatch { .. } | Self::Chain(_) => "InvalidDiscoveryChain",
            Self::MissingCertificate { .. } => "InvalidCertificateRef",
            Self::InvalidCertificates => "InvalidCertificates",
            Self::GatewayNotFound => "GatewayNotFound",
            Self::InvalidRoute(_) | Self::NoListener { .. } => "FailedToBind",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gateways::tests::set;
    use serde_json::{Value, json};

    /// Applies the writes from `bind` until there are none left, and returns the entries.
    fn reconcile(mut entries: Vec<Arc<ConfigEntry>>) -> Vec<Arc<ConfigEntry>> {
        for round in 1.. {
            let changes = bind(&entries, Timestamp::now());
            if changes.is_empty() {
                break;
            }
            assert!(round < 3, "binding does not converge");
            for (op, entry) in changes {
                entries.retain(|old| old.kind() != entry.kind() || old.name() != entry.name());
                if op == ConfigEntryOp::UpsertWithStatusCas {
                    entries.push(Arc::new(entry));
                }
            }
        }
        entries
    }

    fn entry_json(entries: &[Arc<ConfigEntry>], kind: &str, name: &str) -> Value {
        let found = entries.iter().find(|entry| entry.kind().name() == kind && entry.name() == name);
        found.expect(name).to_json()
    }

    /// Returns the type, status and reason of each condition.
    fn conditions(entry: &Value) -> Vec<String> {
        let one =
            |one: &Value| ["Type", "Status", "Reason"].map(|name| one[name].as_str().unwrap_or_default()).join(" ");
        entry["Status"]["Conditions"].as_array().expect("a list").iter().map(one).collect()
    }

    fn gateway() -> Value {
        json!({"Kind": "api-gateway", "Name": "gw", "Listeners": [
            {"Name": "web", "Port": 80, "Protocol": "http", "Hostname": "*.example.com"},
            {"Name": "raw", "Port": 81, "Protocol": "tcp"}]})
    }

    fn http_route(name: &str, service: &str, host: &str) -> Value {
        json!({"Kind": "http-route", "Name": name, "Hostnames": [host], "Parents": [{"Name": "gw"}],
            "Rules": [{"Services": [{"Name": service}]}]})
    }

    fn tcp_route(name: &str) -> Value {
        json!({"Kind": "tcp-route", "Name": name, "Parents": [{"Name": "gw", "SectionName": "raw"}], "Services": [{"Name": "db"}]})
    }

    #[test]
    fn routes_bind_to_listeners_with_matching_protocol_and_host() {
        let entries = reconcile(set(vec![
            json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"}),
            gateway(),
            http_route("a", "web", "a.example.com"),
            http_route("elsewhere", "web", "a.example.org"),
            http_route("wrong", "db", "a.example.com"),
            tcp_route("first"),
            tcp_route("second"),
        ]));
        let bound = entry_json(&entries, "bound-api-gateway", "gw");
        let reference = |kind: &str, name: &str| json!({"Kind": kind, "Name": name, "SectionName": ""});
        assert_eq!(bound["Listeners"][0]["Routes"], json!([reference("http-route", "a")]));
        assert_eq!(bound["Listeners"][1]["Routes"], json!([reference("tcp-route", "first")]));
        assert_eq!(
            bound["Services"],
            json!({"web": [reference("http-route", "a")], "db": [reference("tcp-route", "first")]})
        );
        for (kind, name, expected) in [
            ("http-route", "a", ["Accepted True Accepted", "Bound True Bound"]),
            ("http-route", "elsewhere", ["Accepted True Accepted", "Bound False FailedToBind"]),
            ("http-route", "wrong", ["Accepted False InvalidDiscoveryChain", "Bound False FailedToBind"]),
            ("tcp-route", "second", ["Accepted True Accepted", "Bound False FailedToBind"]),
        ] {
            assert_eq!(conditions(&entry_json(&entries, kind, name)), expected, "{name}");
        }
        assert_eq!(
            conditions(&entry_json(&entries, "api-gateway", "gw")),
            [
                "Accepted True Accepted",
                "Conflicted False NoConflict",
                "ResolvedRefs True ResolvedRefs",
                "Conflicted True RouteConflict",
                "ResolvedRefs True ResolvedRefs"
            ]
        );
    }

    #[test]
    fn listener_with_missing_certificate_accepts_no_routes() {
        let mut secure = gateway();
        secure["Listeners"][0]["TLS"] = json!({"Certificates": [{"Kind": "file-system-certificate", "Name": "own"}]});
        let web = json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"});
        let mut entries = reconcile(set(vec![web, secure, http_route("a", "web", "a.example.com")]));
        assert_eq!(entry_json(&entries, "bound-api-gateway", "gw")["Listeners"][0]["Routes"], Value::Null);
        assert_eq!(conditions(&entry_json(&entries, "api-gateway", "gw"))[0], "Accepted False InvalidCertificates");
        entries.extend(set(vec![
            json!({"Kind": "file-system-certificate", "Name": "own", "Certificate": "a", "PrivateKey": "b"}),
        ]));
        let entries = reconcile(entries);
        assert_eq!(entry_json(&entries, "bound-api-gateway", "gw")["Listeners"][0]["Certificates"][0]["Name"], "own");
        assert_eq!(conditions(&entry_json(&entries, "api-gateway", "gw"))[0], "Accepted True Accepted");
    }

    #[test]
    fn deleting_a_gateway_unbinds_its_routes() {
        let entries = reconcile(set(vec![gateway(), tcp_route("first")]));
        let left: Vec<_> = entries.into_iter().filter(|entry| entry.kind() != Kind::ApiGateway).collect();
        let entries = reconcile(left);
        assert!(entries.of_kind(Kind::BoundApiGateway).is_empty());
        let route = entry_json(&entries, "tcp-route", "first");
        assert_eq!(conditions(&route), ["Accepted True Accepted", "Bound False GatewayNotFound"]);
    }
}
