//! Golden tests and helpers: each scenario has registrations, config entries and health, and the
//! expected proxy state.

mod following;
mod peers;
mod restrict;
mod startup;

use crate::data_sources::{DataQuery, DataResult, Input, Inputs, InstancesKey};
use crate::{api, compute};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use tribune_mesh::chain::{Request, compile};
use tribune_mesh::gateways::{self, Catalog};
use tribune_mesh::proxy_state::{Accept, Action, Bind, ProxyState, Verdict};
use tribune_mesh::{ConfigEntry, Entries, Kind, intention};
use tribune_types::GoDuration;
use tribune_types::service::{MESH_GATEWAY, MeshGateway};

const DOMAIN: &str = "11111111-2222-3333-4444-555555555555.consul";

/// An instance, with the address of its proxy and its health.
#[derive(Clone, Deserialize)]
struct Instance {
    address: String,
    #[serde(default = "passing")]
    status: String,
    /// WAN address.
    wan: Option<String>,
    /// Peering metadata of an imported instance.
    meta: Option<Value>,
    /// Virtual IP of an imported service.
    virtual_ip: Option<String>,
}

fn passing() -> String {
    "passing".into()
}

/// The contents of a simulated cluster.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub struct World {
    /// Proxy registrations by ID, as the agent API returns them.
    pub proxies: BTreeMap<String, Value>,
    /// Config entries.
    pub entries: Vec<Value>,
    open_by_default: bool,
    /// Instances by `service`, `service@datacenter`, `service@peer.peer` or `service?filter`.
    /// Results of prepared queries are under `name.query` or `name.query@peer.peer`.
    instances: BTreeMap<String, Vec<Instance>>,
    /// Cluster peers.
    peers: Vec<Value>,
    /// Mesh gateways that expose servers, by datacenter.
    federated: BTreeMap<String, Vec<Instance>>,
    /// Virtual IPs by service.
    virtual_ips: BTreeMap<String, Vec<String>>,
}

fn row(instance: &Instance, service: &str) -> Value {
    let (host, port) = instance.address.rsplit_once(':').expect("host:port");
    let tagged = [("wan", &instance.wan), ("consul-virtual", &instance.virtual_ip)];
    let tagged = tagged.iter().filter_map(|(name, address)| Some((name, address.as_ref()?)));
    let tagged: Value = tagged.map(|(name, address)| (*name, json!({ "Address": address, "Port": 0 }))).collect();
    json!({
        "Node": { "Node": "n", "Address": "10.0.0.1", "Datacenter": "dc1" },
        "Service": { "Kind": "connect-proxy", "ID": "p", "Service": format!("{service}-sidecar-proxy"), "Address": host,
            "Port": port.parse::<u16>().expect("a port"), "TaggedAddresses": tagged, "Weights": { "Passing": 1, "Warning": 1 },
            "Proxy": { "DestinationServiceName": service }, "Connect": { "PeerMeta": instance.meta } },
        "Checks": [{ "CheckID": "c", "Status": instance.status }],
    })
}

/// Returns the key of a query in `World::instances`.
fn key(InstancesKey { service, datacenter, peer, filter }: &InstancesKey) -> String {
    let part = |text: &str, before: &str, after: &str| match text {
        "" => String::new(),
        text => format!("{before}{text}{after}"),
    };
    format!("{service}{}{}{}", part(datacenter, "@", ""), part(peer, "@", ".peer"), part(filter, "?", ""))
}

impl Catalog for World {
    fn wildcard_services(&self, _: Kind) -> Vec<String> {
        self.instances.keys().filter(|name| !name.contains(['@', '?', '.'])).cloned().collect()
    }

    fn matches_wildcard(&self, _: Kind, service: &str) -> bool {
        self.exists(service)
    }

    fn exists(&self, service: &str) -> bool {
        self.instances.contains_key(service)
    }
}

impl World {
    fn entries(&self) -> Vec<Arc<ConfigEntry>> {
        let read = |entry: &Value| {
            let mut entry = ConfigEntry::read(entry.clone()).unwrap_or_else(|error| panic!("{entry}: {error}"));
            entry.normalize();
            Arc::new(entry)
        };
        self.entries.iter().map(read).collect()
    }

    /// Returns the result that an agent would serve over HTTP, or `None` if the query would stay
    /// pending.
    pub fn execute(&self, query: &DataQuery) -> Option<DataResult> {
        let entries = self.entries();
        let entry = |kind, name: &str| entries.named(kind, name).map_or_else(|| json!({}), |entry| entry.to_json());
        let body = match query {
            DataQuery::Registration(id) => self.proxies.get(id)?.clone(),
            DataQuery::Roots(()) => json!({ "TrustDomain": DOMAIN, "Roots": [{ "RootCert": "root", "Active": true }] }),
            DataQuery::Leaf(service) => json!({
                "CertPEM": format!("certificate of {service}"), "PrivateKeyPEM": "key",
                "ServiceURI": format!("spiffe://{DOMAIN}/ns/default/dc/dc1/svc/{service}"),
            }),
            DataQuery::IngressLeaf(target) => json!({
                "CertPEM": format!("certificate of {} for {:?}", target.service, target.hosts), "PrivateKeyPEM": "key",
                "ServiceURI": format!("spiffe://{DOMAIN}/ns/default/dc/dc1/svc/{}", target.service),
            }),
            DataQuery::MeshGateways(datacenter) => {
                let suffix = if datacenter.is_empty() { String::new() } else { format!("@{datacenter}") };
                let name = format!("mesh-gateway{suffix}");
                if self.instances.contains_key(&name) { json!({ "mesh-gateway": [] }) } else { json!({}) }
            }
            DataQuery::Datacenters(()) => json!(["dc1", "dc2"]),
            DataQuery::Resolvers(()) => {
                entries.of_kind(Kind::ServiceResolver).iter().map(|entry| entry.to_json()).collect()
            }
            DataQuery::Entry(target) => entry(target.kind, &target.name),
            DataQuery::GatewayServices(name) => json!(gateways::services(&entries, self, name)),
            DataQuery::Intentions(service) => json!({ service: intention::by_destination(&entries, service) }),
            DataQuery::IntentionsOf(service) => json!({ service: intention::by_source(&entries, service) }),
            DataQuery::OpenByDefault(_) => json!({ "Authorized": self.open_by_default }),
            DataQuery::ProxyDefaults(()) => entry(Kind::ProxyDefaults, "global"),
            DataQuery::MeshDefaults(()) => entry(Kind::MeshDefaults, "mesh"),
            DataQuery::ServiceDefaults(service) => entry(Kind::ServiceDefaults, service),
            DataQuery::JwtProvider(name) => entry(Kind::JwtProvider, name),
            DataQuery::Chain(target) => {
                let request = Request {
                    service: target.service.clone(),
                    datacenter: if target.datacenter.is_empty() { "dc1".into() } else { target.datacenter.clone() },
                    trust_domain: DOMAIN.into(),
                    mesh_gateway: MeshGateway { mode: target.mesh_gateway.clone() },
                    protocol: target.protocol.clone(),
                    connect_timeout: GoDuration(target.connect_timeout_ms * 1_000_000),
                    virtual_ips: [self.virtual_ips.get(&target.service).cloned(), None],
                };
                json!({ "Chain": compile(&entries, &request).expect("a chain") })
            }
            DataQuery::Instances(target) => {
                let found = self.instances.get(&key(target))?;
                found.iter().map(|instance| row(instance, &target.service)).collect()
            }
            DataQuery::Members(target) => {
                let found = self.instances.get(&key(target))?;
                let typical = |instance| {
                    let mut row = row(instance, &target.service);
                    row["Service"]["Kind"] = json!(if target.service == MESH_GATEWAY { MESH_GATEWAY } else { "" });
                    row
                };
                found.iter().map(typical).collect()
            }
            DataQuery::Query(target) => {
                let name = format!("{}.query", target.name);
                let from_peer = || {
                    let peer = |key: &'_ String| {
                        key.strip_prefix(&name)?.strip_prefix('@')?.strip_suffix(".peer").map(str::to_owned)
                    };
                    self.instances.iter().find_map(|(key, found)| Some((peer(key)?, found)))
                };
                let (peer, found) = self.instances.get(&name).map(|found| (String::new(), found)).or_else(from_peer)?;
                let nodes: Vec<Value> = found.iter().map(|instance| row(instance, &target.name)).collect();
                let datacenter = if peer.is_empty() { "dc1" } else { "" };
                json!({ "Service": target.name, "Datacenter": datacenter, "PeerName": peer, "Nodes": nodes })
            }
            DataQuery::Services(peer) if peer.is_empty() => {
                self.wildcard_services(Kind::IngressGateway).into_iter().map(|name| (name, json!([]))).collect()
            }
            DataQuery::Services(peer) => {
                let end = format!("@{peer}.peer");
                self.instances
                    .keys()
                    .filter_map(|name| Some((name.strip_suffix(&end)?.to_owned(), json!([]))))
                    .collect()
            }
            DataQuery::Peers(()) => json!(self.peers),
            DataQuery::Domain(()) => json!({ "DebugConfig": { "DNSDomain": "corp." } }),
            DataQuery::FederatedGateways(()) => {
                let exposing = |instance: &Instance| {
                    let mut row = row(instance, MESH_GATEWAY);
                    row["Service"]["Meta"] = json!({ "consul-wan-federation": "1" });
                    row
                };
                let datacenter_entry = |(name, gateways): (&String, &Vec<Instance>)| {
                    (name.clone(), gateways.iter().map(exposing).collect::<Value>())
                };
                self.federated.iter().map(datacenter_entry).collect()
            }
        };
        Some(api::read(query, body).unwrap_or_else(|error| panic!("{query:?}: {error}")))
    }

    /// Returns a proxy's state once all of its queries have results.
    pub fn state(&self, proxy: &str, before: &ProxyState) -> ProxyState {
        let mut known: BTreeMap<DataQuery, Input> = BTreeMap::new();
        loop {
            let inputs = Inputs::new(&known);
            let state = compute(&inputs, proxy, before);
            let requested = inputs.requested();
            let new: Vec<_> = requested.into_iter().filter(|query| !known.contains_key(query)).collect();
            let results = new.iter().filter_map(|query| Some((query.clone(), Input::Known(self.execute(query)?))));
            let results: Vec<_> = results.collect();
            if results.is_empty() {
                return state.unwrap_or_default();
            }
            known.extend(results);
        }
    }
}

/// Formats a state for the golden files, omitting empty fields.
fn format_state(state: &ProxyState) -> Vec<String> {
    const EMPTY_SUFFIXES: [&str; 8] = [": []", ": {}", ": None", ": false", ": 0", ": \"\"", ": 0ns", ": Any"];
    let text = format!("{state:#?}");
    let is_empty_field = |line: &&str| EMPTY_SUFFIXES.iter().any(|suffix| line.trim_end_matches(',').ends_with(suffix));
    let mut lines: Vec<&str> = text.lines().filter(|line| !is_empty_field(line)).collect();
    // Remove the brackets of fields that are now empty.
    while let Some(at) = lines.windows(2).position(|pair| {
        pair[0].contains(": ")
            && pair[0].ends_with(['{', '[', '('])
            && pair[1].trim_start().starts_with(['}', ']', ')'])
    }) {
        lines.drain(at..at + 2);
    }
    lines.into_iter().map(str::to_owned).collect()
}

#[test]
fn scenarios_produce_their_expected_states() {
    let dir = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("scenarios");
    let mut count = 0;
    for file in std::fs::read_dir(dir).expect("a directory") {
        let path = file.expect("a file").path();
        let text = std::fs::read_to_string(&path).expect("text");
        let mut scenario: Value =
            serde_json::from_str(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let world: World = serde_json::from_value(scenario.clone()).expect("a world");
        let proxy = world.proxies.keys().next().expect("a proxy");
        let state = format_state(&world.state(proxy, &ProxyState::default()));
        count += 1;
        if std::env::var_os("TRIBUNE_WRITE_SCENARIOS").is_some() {
            scenario["state"] = json!(state);
            std::fs::write(&path, serde_json::to_string_pretty(&scenario).expect("JSON") + "\n").expect("written");
            continue;
        }
        let expected: Vec<&str> =
            scenario["state"].as_array().expect("lines").iter().filter_map(Value::as_str).collect();
        assert_eq!(state.join("\n"), expected.join("\n"), "{}", path.display());
    }
    assert!(count > 5, "scenario files are missing");
}

/// Returns a world with a proxy for `web` that has `db` as an upstream.
pub fn world() -> World {
    let world = json!({
        "proxies": { "web-sidecar-proxy": {
            "Kind": "connect-proxy", "ID": "web-sidecar-proxy", "Service": "web-sidecar-proxy", "Port": 21000,
            "Proxy": { "DestinationServiceName": "web", "LocalServicePort": 8080,
                "Upstreams": [{ "DestinationType": "service", "DestinationName": "db", "LocalBindPort": 5432 }] },
        } },
        "instances": { "db": [{ "address": "10.0.0.2:21000" }], "spare": [{ "address": "10.0.0.3:21000" }] },
    });
    serde_json::from_value(world).expect("a world")
}

#[test]
fn redirected_upstream_is_unchanged_until_its_target_is_known() {
    let mut world = world();
    let before = world.state("web-sidecar-proxy", &ProxyState::default());
    let reached = |state: &ProxyState| state.clusters["db"].targets[0].endpoints.len();
    assert_eq!((before.listeners.len(), reached(&before)), (2, 1));
    world.entries.push(json!({ "Kind": "service-resolver", "Name": "db", "Redirect": { "Service": "other" } }));
    let during = world.state("web-sidecar-proxy", &before);
    assert_eq!(during, before, "the instances of other are not known");
    assert!(Arc::ptr_eq(&during.listeners[1], &before.listeners[1]), "an unchanged listener keeps its Arc");
    world.instances.insert("other".into(), Vec::new());
    let after = world.state("web-sidecar-proxy", &during);
    assert!(after.clusters.contains_key("db/other") && !after.clusters.contains_key("db"));
}

#[test]
fn wan_federation_gateway_routes_to_servers_of_all_datacenters() {
    let gateway = |meta: Value| -> World {
        let world = json!({
            "proxies": { "gate": { "Kind": "mesh-gateway", "ID": "gate", "Service": "gate", "Port": 8443, "Meta": meta } },
            "instances": { "consul": [{ "address": "10.0.0.1:8300", "status": "critical" }], "mesh-gateway@dc2": [] },
            "federated": {
                "dc1": [{ "address": "10.0.0.9:8443" }],
                "dc2": [{ "address": "10.2.0.9:8443", "wan": "198.51.100.2" }],
            },
        });
        serde_json::from_value(world).expect("a world")
    };
    let routes = |world: &World| -> Vec<String> {
        let state = world.state("gate", &ProxyState::default());
        let describe = |listener: &Arc<tribune_mesh::proxy_state::Listener>| {
            let Bind::Sni(names) = &listener.bind else { return None };
            let endpoints = &state.clusters[&listener.name].targets[0].endpoints;
            let targets = endpoints.iter().map(|endpoint| format!("{:?} {}", endpoint.address, endpoint.healthy));
            Some(format!("{}: {}", names.join(" "), targets.collect::<Vec<_>>().join(" ")))
        };
        state.listeners.iter().filter_map(describe).collect()
    };
    let remote_route = format!("*.dc2.internal.{DOMAIN}: ");
    assert_eq!(routes(&gateway(json!({}))), std::slice::from_ref(&remote_route));
    assert_eq!(
        routes(&gateway(json!({ "consul-wan-federation": "1" }))),
        [
            &format!("{remote_route}Tcp(198.51.100.2:8443) true"),
            "n.server.dc1.corp: Tcp(10.0.0.1:8300) true",
            "server.dc1.corp: Tcp(10.0.0.1:8300) false",
            "*.server.dc2.corp server.dc2.corp: Tcp(198.51.100.2:8443) true",
        ]
    );
}

#[test]
fn state_includes_the_mesh_entry() {
    let mut world = world();
    let before = world.state("web-sidecar-proxy", &ProxyState::default());
    assert_eq!(before.mesh, None);
    world.entries = vec![json!({ "Kind": "mesh", "TLS": { "Incoming": { "TLSMinVersion": "TLSv1_3" } } })];
    let mesh = world.state("web-sidecar-proxy", &before).mesh.expect("an entry");
    let incoming = mesh.tls.as_ref().and_then(|tls| tls.incoming.as_ref()).expect("incoming TLS settings");
    assert_eq!(incoming.tls_min_version, "TLSv1_3");
}

#[test]
fn failover_targets_need_not_be_known() {
    let mut world = world();
    world
        .entries
        .push(json!({ "Kind": "service-resolver", "Name": "db", "Failover": { "*": { "Datacenters": ["dc2"] } } }));
    let state = world.state("web-sidecar-proxy", &ProxyState::default());
    let targets: Vec<usize> = state.clusters["db"].targets.iter().map(|target| target.endpoints.len()).collect();
    assert_eq!(targets, [1, 0]);
}

#[test]
fn permissive_mtls_opens_the_application_port() {
    let mut world = world();
    let open = |state: &ProxyState| {
        let ports = state.listeners.iter().filter_map(|listener| match (&listener.bind, &listener.accept) {
            (Bind::Port(port), Accept::Plain) => Some(*port),
            _ => None,
        });
        ports.collect::<Vec<_>>()
    };
    for (mode, expected) in [("", vec![]), ("strict", vec![]), ("permissive", vec![8080])] {
        world.entries = vec![json!({ "Kind": "service-defaults", "Name": "web", "MutualTLSMode": mode })];
        assert_eq!(open(&world.state("web-sidecar-proxy", &ProxyState::default())), expected, "{mode}");
    }
}

#[test]
fn transparent_proxy_upstreams_are_limited() {
    let mut world = world();
    world.open_by_default = true;
    world.proxies.values_mut().for_each(|proxy| proxy["Proxy"]["Mode"] = json!("transparent"));
    let names = (0..1100).map(|number| format!("s{number:04}"));
    world.virtual_ips = names.clone().map(|name| (name, vec!["240.0.0.9".to_owned()])).collect();
    world.instances.extend(names.map(|name| (name, Vec::new())));
    let state = world.state("web-sidecar-proxy", &ProxyState::default());
    let virtual_count = state.listeners.iter().filter(|listener| matches!(listener.bind, Bind::Redirected(_))).count();
    // `db` is one of the 1000, but has no virtual IP.
    assert_eq!(virtual_count, 999);
}

#[test]
fn gateway_services_are_limited() {
    let names = (0..1100).map(|number| (format!("s{number:04}"), Vec::new()));
    let gateway = |kind: &str| json!({ "gate": { "Kind": kind, "ID": "gate", "Service": "gate", "Port": 8443 } });
    let ports = json!([{ "Port": 80, "Protocol": "http", "Services": [{ "Name": "*" }] }]);
    let mut world: World = serde_json::from_value(json!({
        "proxies": gateway("ingress-gateway"),
        "entries": [
            { "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } },
            { "Kind": "ingress-gateway", "Name": "gate", "Listeners": ports },
        ],
    }))
    .expect("a world");
    world.instances.extend(names);
    let state = world.state("gate", &ProxyState::default());
    assert_eq!(state.listeners[0].routes.len(), 1000);
    world.proxies = serde_json::from_value(gateway("terminating-gateway")).expect("a registration");
    world.entries[1] = json!({ "Kind": "terminating-gateway", "Name": "gate", "Services": [{ "Name": "*" }] });
    let state = world.state("gate", &ProxyState::default());
    // The extra one is the SNI-routing listener.
    assert_eq!(state.listeners.len(), 1001);
}

/// Returns the verdicts of all RBAC rules in a state.
fn verdicts(state: &ProxyState) -> Vec<&Verdict> {
    let rules = state.listeners.iter().filter_map(|listener| match &listener.accept {
        Accept::Mesh(rules) => Some(rules),
        _ => None,
    });
    rules.flat_map(|rules| &rules.rules).map(|rule| &rule.verdict).collect()
}

#[test]
fn state_includes_the_required_jwt_providers() {
    let mut world = world();
    world.open_by_default = true;
    let provider =
        json!({ "Kind": "jwt-provider", "Name": "okta", "JSONWebKeySet": { "Remote": { "URI": "https://a" } } });
    world.entries = vec![
        provider,
        json!({ "Kind": "service-intentions", "Name": "web", "JWT": { "Providers": [{ "Name": "okta" }] },
            "Sources": [{ "Name": "api", "Action": "allow" }] }),
    ];
    let assert_providers = |state: &ProxyState, known: &[&str]| {
        let verdicts = verdicts(state);
        let [Verdict::Jwt(rules)] = &verdicts[..] else { panic!("{verdicts:?}") };
        let names: Vec<&str> = rules.providers.iter().map(|provider| provider.name.as_str()).collect();
        assert_eq!((names, rules.fallback), (known.to_vec(), Some(Action::Allow)));
        assert_eq!(rules.required.as_ref().expect("a token is needed").providers[0].name, "okta");
    };
    let state = world.state("web-sidecar-proxy", &ProxyState::default());
    assert_providers(&state, &["okta"]);
    world.entries.remove(0);
    // The rule still requires a token after its provider is deleted, so no token is valid.
    assert_providers(&world.state("web-sidecar-proxy", &state), &[]);
}
