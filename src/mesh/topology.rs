//! Service topology: the upstreams and downstreams of a service (`spec/http-api.md` 3.15). They
//! come from proxy registrations and, for transparent proxies, from intentions.

use crate::chain::{Request, compile};
use crate::entries::Kind;
use crate::entries::parts::WILDCARD;
use crate::gateways;
use crate::intention::{Intention, by_destination};
use crate::set::{Entries, protocol_of, proxy_defaults, service_defaults};
use std::collections::{BTreeMap, BTreeSet};
use tribune_types::mesh::{GatewayService, IntentionDecision};
use tribune_types::name::{folded, is_same};
use tribune_types::service::{CONSUL_SERVICE, TRANSPARENT};

/// A sidecar proxy registered in the catalog.
#[derive(Clone, Debug, Default)]
pub struct Caller {
    /// Service that the proxy represents.
    pub service: String,
    /// Its explicit upstreams.
    pub upstreams: Vec<String>,
    /// `transparent`, `direct`, or empty to use the mode from config entries.
    pub mode: String,
}

/// The catalog data from which a topology is computed.
#[derive(Clone, Debug, Default)]
pub struct Callers {
    /// All proxies.
    pub proxies: Vec<Caller>,
    /// Names of the services that have mesh endpoints.
    pub services: Vec<String>,
    /// Services of ingress and API gateways.
    pub gateways: Vec<GatewayService>,
}

/// The service whose topology is requested.
#[derive(Clone, Debug, Default)]
pub struct TopologyQuery<'a> {
    /// Name of the service.
    pub service: &'a str,
    /// Empty for an ordinary service, or the kind of an ingress or API gateway.
    pub kind: &'a str,
    /// Local datacenter.
    pub datacenter: &'a str,
    /// Whether traffic that matches no intention is allowed.
    pub default_allow: bool,
}

/// An upstream or downstream of a service.
#[derive(Clone, Debug, PartialEq)]
pub struct RelatedService {
    /// Name of the service.
    pub name: String,
    /// How the relationship was inferred.
    pub source: Source,
    /// Result of evaluating intentions.
    pub decision: IntentionDecision,
    /// Whether it has a router, splitter or resolver, and so may have no instances of its own.
    pub is_routed: bool,
}

/// How an upstream or downstream was inferred.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// A proxy registration lists it.
    Registration,
    /// An intention that names both services allows the traffic.
    Specific,
    /// A wildcard intention allows the traffic.
    Wildcard,
    /// The default policy allows the traffic.
    Default,
    /// A proxy lists it, but it only routes to other services.
    Routing,
}

impl Source {
    /// Returns the name used in API responses.
    pub fn name(self) -> &'static str {
        match self {
            Source::Registration => "proxy-registration",
            Source::Specific => "specific-intention",
            Source::Wildcard => "wildcard-intention",
            Source::Default => "default-allow",
            Source::Routing => "routing-config",
        }
    }

    fn from_decision(decision: &IntentionDecision, is_default: bool) -> Source {
        match (decision.has_exact, is_default) {
            (true, _) => Source::Specific,
            (false, true) => Source::Default,
            (false, false) => Source::Wildcard,
        }
    }
}

/// The upstreams and downstreams of a service.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Topology {
    /// Protocol of the service, for metrics.
    pub protocol: String,
    /// Whether all of its proxies are in transparent mode.
    pub transparent: bool,
    /// Services that it calls.
    pub upstreams: Vec<RelatedService>,
    /// Services that call it.
    pub downstreams: Vec<RelatedService>,
}

/// Evaluates a destination's intentions for one caller. Also returns whether the default policy
/// decided.
fn decide(rules: &[Intention], caller: &str, default_allow: bool) -> (IntentionDecision, bool) {
    let Some(rule) = rules.iter().find(|rule| rule.is_from(caller)) else {
        return (IntentionDecision { allowed: default_allow, default_allow, ..IntentionDecision::default() }, true);
    };
    let decision = IntentionDecision {
        allowed: rule.action == "allow",
        has_permissions: !rule.permissions.is_empty(),
        external_source: rule.meta.get("external-source").cloned().unwrap_or_default(),
        has_exact: rule.source_name != WILDCARD && rule.destination_name != WILDCARD,
        default_allow,
    };
    (decision, false)
}

struct Finder<'a> {
    entries: &'a dyn Entries,
    callers: &'a Callers,
    query: &'a TopologyQuery<'a>,
}

/// Computes the upstreams and downstreams of a service.
pub fn topology(entries: &dyn Entries, callers: &Callers, query: &TopologyQuery<'_>) -> Topology {
    let finder = Finder { entries, callers, query };
    let modes: Vec<bool> = finder.proxies_of(query.service).map(|proxy| finder.is_transparent(proxy)).collect();
    let protocol = match query.kind {
        "" => protocol_of(entries, proxy_defaults(entries).as_ref(), query.service),
        _ => gateways::protocol(entries, query.service).to_owned(),
    };
    Topology {
        protocol,
        transparent: !modes.is_empty() && modes.iter().all(|mode| *mode),
        upstreams: finder.upstreams(modes.contains(&true)),
        downstreams: if query.kind.is_empty() { finder.downstreams() } else { Vec::new() },
    }
}

/// Returns the names of the services that intentions allow this one to call.
pub fn allowed_upstreams(entries: &dyn Entries, callers: &Callers, query: &TopologyQuery<'_>) -> Vec<String> {
    let found = Finder { entries, callers, query }.allowed_upstreams(&BTreeMap::new());
    found.into_iter().map(|related| related.name).collect()
}

impl Finder<'_> {
    fn proxies_of<'s>(&'s self, service: &'s str) -> impl Iterator<Item = &'s Caller> {
        self.callers.proxies.iter().filter(move |proxy| is_same(&proxy.service, service))
    }

    fn is_transparent(&self, proxy: &Caller) -> bool {
        let central = || {
            let own = service_defaults(self.entries, &proxy.service).map(|defaults| defaults.mode);
            let all = || proxy_defaults(self.entries).map(|defaults| defaults.mode);
            own.filter(|mode| !mode.is_empty()).or_else(all).unwrap_or_default()
        };
        if proxy.mode.is_empty() { central() == TRANSPARENT } else { proxy.mode == TRANSPARENT }
    }

    /// Returns the services in the local datacenter that a service's discovery chain targets.
    fn targets(&self, service: &str) -> Vec<String> {
        let (service, datacenter) = (service.to_owned(), self.query.datacenter.to_owned());
        let request = Request { service, datacenter, ..Request::default() };
        // A chain that fails to compile has no targets.
        let chain = compile(self.entries, &request).unwrap_or_default();
        let is_local = |target: &crate::chain::Target| target.datacenter == request.datacenter;
        chain.targets.into_values().filter(is_local).map(|target| target.service).collect()
    }

    fn related_service(&self, name: &str, source: Source, decision: IntentionDecision) -> RelatedService {
        const ROUTES: [Kind; 3] = [Kind::ServiceRouter, Kind::ServiceSplitter, Kind::ServiceResolver];
        let is_routed = ROUTES.iter().any(|kind| self.entries.named(*kind, name).is_some());
        RelatedService { name: name.to_owned(), source, decision, is_routed }
    }

    fn upstreams(&self, is_transparent: bool) -> Vec<RelatedService> {
        let TopologyQuery { service, kind, default_allow, .. } = *self.query;
        let gateway_services = self.callers.gateways.iter();
        let gateway_services =
            gateway_services.filter(|row| row.gateway_kind == kind && is_same(&row.gateway.name, service));
        let listed: BTreeSet<&String> = match kind {
            "" => self.proxies_of(service).flat_map(|proxy| &proxy.upstreams).collect(),
            _ => gateway_services.map(|row| &row.service.name).collect(),
        };
        let chain_targets = listed.iter().flat_map(|name| self.targets(name));
        let all = listed.iter().map(|name| (*name).clone()).chain(chain_targets);
        let mut upstreams: BTreeMap<String, RelatedService> = BTreeMap::new();
        for name in all {
            upstreams.entry(folded(&name).into_owned()).or_insert_with(|| {
                let (decision, _) = decide(&by_destination(self.entries, &name), service, default_allow);
                self.related_service(&name, Source::Registration, decision)
            });
        }
        if is_transparent {
            let more = self.allowed_upstreams(&upstreams);
            upstreams.extend(more.into_iter().map(|related| (folded(&related.name).into_owned(), related)));
        }
        upstreams.into_values().collect()
    }

    /// Returns the services that intentions allow as upstreams, except those in `known`.
    fn allowed_upstreams(&self, known: &BTreeMap<String, RelatedService>) -> Vec<RelatedService> {
        let service = self.query.service;
        let others =
            self.callers.services.iter().filter(|name| !is_same(name, service) && !is_same(name, CONSUL_SERVICE));
        let others = others.filter(|name| !known.contains_key(&*folded(name)));
        let allowed = others.filter_map(|name| {
            let (decision, is_default) = decide(&by_destination(self.entries, name), service, self.query.default_allow);
            let may_call = decision.allowed || decision.has_permissions;
            may_call.then(|| self.related_service(name, Source::from_decision(&decision, is_default), decision))
        });
        allowed.collect()
    }

    /// Returns the explicit upstreams whose chains target this service, including the service
    /// itself.
    fn upstreams_routed_here(&self) -> BTreeSet<String> {
        let service = self.query.service;
        let mut candidates = BTreeSet::from([folded(service).into_owned()]);
        let mut todo = vec![service.to_owned()];
        while let Some(name) = todo.pop() {
            for entry in self.entries.referring_to(&name) {
                if entry.kind() != Kind::IngressGateway && candidates.insert(folded(entry.name()).into_owned()) {
                    todo.push(entry.name().to_owned());
                }
            }
        }
        let listed = self.callers.proxies.iter().flat_map(|proxy| &proxy.upstreams);
        let listed = listed.chain(self.callers.gateways.iter().map(|row| &row.service.name));
        let listed: BTreeSet<String> = listed.map(|name| folded(name).into_owned()).collect();
        let ends_here =
            |name: &String| is_same(name, service) || self.targets(name).iter().any(|target| is_same(target, service));
        candidates.retain(|name| listed.contains(name) && ends_here(name));
        candidates
    }

    fn downstreams(&self) -> Vec<RelatedService> {
        let TopologyQuery { service, default_allow, .. } = *self.query;
        let (routed_here, rules) = (self.upstreams_routed_here(), by_destination(self.entries, service));
        let leads_here = |name: &String| routed_here.contains(&*folded(name));
        let proxies = self.callers.proxies.iter().filter(|proxy| proxy.upstreams.iter().any(leads_here));
        let gateways = self.callers.gateways.iter().filter(|row| leads_here(&row.service.name));
        let names = proxies.map(|proxy| &proxy.service).chain(gateways.map(|row| &row.gateway.name));
        let mut downstreams: BTreeMap<String, RelatedService> = BTreeMap::new();
        for name in names {
            downstreams.entry(folded(name).into_owned()).or_insert_with(|| {
                let (decision, _) = decide(&rules, name, default_allow);
                self.related_service(name, Source::Registration, decision)
            });
        }
        for proxy in self.callers.proxies.iter().filter(|proxy| !is_same(&proxy.service, service)) {
            let key = folded(&proxy.service).into_owned();
            if downstreams.contains_key(&key) || !self.is_transparent(proxy) {
                continue;
            }
            let (decision, is_default) = decide(&rules, &proxy.service, default_allow);
            if decision.allowed || decision.has_permissions {
                downstreams.insert(
                    key,
                    self.related_service(&proxy.service, Source::from_decision(&decision, is_default), decision),
                );
            }
        }
        downstreams.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gateways::tests::set;
    use serde_json::json;

    fn proxy(service: &str, upstreams: &[&str], mode: &str) -> Caller {
        let upstreams = upstreams.iter().map(|name| (*name).to_owned()).collect();
        Caller { service: service.into(), upstreams, mode: mode.into() }
    }

    fn query<'a>(service: &'a str, kind: &'a str, default_allow: bool) -> TopologyQuery<'a> {
        TopologyQuery { service, kind, datacenter: "dc1", default_allow }
    }

    fn summarize(related_services: &[RelatedService]) -> Vec<String> {
        let mark = |related: &RelatedService| if related.decision.allowed { "" } else { "!" };
        related_services.iter().map(|one| format!("{}{} {}", mark(one), one.name, one.source.name())).collect()
    }

    #[test]
    fn explicit_upstreams_are_resolved_to_chain_targets() {
        let entries = set(vec![
            json!({"Kind": "proxy-defaults", "Config": {"protocol": "http"}}),
            json!({"Kind": "service-splitter", "Name": "db", "Splits": [{"Weight": 50, "Service": "old"}, {"Weight": 50, "Service": "new"}]}),
            json!({"Kind": "service-intentions", "Name": "old", "Sources": [{"Name": "web", "Action": "deny"}]}),
        ]);
        let callers =
            Callers { proxies: vec![proxy("web", &["db"], ""), proxy("api", &["old"], "")], ..Callers::default() };
        let found = topology(&entries, &callers, &query("web", "", true));
        let expected = ["db proxy-registration", "new proxy-registration", "!old proxy-registration"];
        assert_eq!(summarize(&found.upstreams), expected);
        assert!(found.upstreams[0].is_routed && !found.upstreams[1].is_routed);
        assert_eq!((found.protocol.as_str(), found.transparent), ("http", false));
        let found = topology(&entries, &callers, &query("old", "", true));
        assert_eq!(summarize(&found.downstreams), ["api proxy-registration", "!web proxy-registration"]);
    }

    #[test]
    fn transparent_proxy_topology_follows_intentions() {
        let entries = set(vec![
            json!({"Kind": "service-defaults", "Name": "web", "Mode": "transparent"}),
            json!({"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "web", "Action": "allow"}]}),
            json!({"Kind": "service-intentions", "Name": "api", "Sources": [{"Name": "*", "Action": "allow"}]}),
            json!({"Kind": "service-intentions", "Name": "vault", "Sources": [{"Name": "*", "Action": "deny"}]}),
        ]);
        let services = ["api", "consul", "db", "free", "vault", "web"].map(str::to_owned).to_vec();
        let callers = Callers {
            proxies: vec![proxy("web", &[], ""), proxy("old", &[], "direct")],
            services,
            ..Callers::default()
        };
        let found = topology(&entries, &callers, &query("web", "", true));
        assert!(found.transparent);
        assert_eq!(
            summarize(&found.upstreams),
            ["api wildcard-intention", "db specific-intention", "free default-allow"]
        );
        assert_eq!(allowed_upstreams(&entries, &callers, &query("web", "", false)), ["api", "db"]);
        let found = topology(&entries, &callers, &query("db", "", true));
        assert_eq!(summarize(&found.downstreams), ["web specific-intention"]);
    }

    #[test]
    fn ingress_gateways_are_downstreams() {
        let row = |service: &str| GatewayService {
            gateway: tribune_types::mesh::ServiceName { name: "in".into() },
            service: tribune_types::mesh::ServiceName { name: service.into() },
            gateway_kind: "ingress-gateway".into(),
            ..GatewayService::default()
        };
        let callers = Callers { gateways: vec![row("web")], ..Callers::default() };
        let found = topology(&set(Vec::new()), &callers, &query("in", "ingress-gateway", false));
        assert_eq!(summarize(&found.upstreams), ["!web proxy-registration"]);
        let found = topology(&set(Vec::new()), &callers, &query("web", "", true));
        assert_eq!(summarize(&found.downstreams), ["in proxy-registration"]);
    }
}
