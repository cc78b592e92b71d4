//! Resolves the central configuration of a service from its config entries and merges it into a
//! registration (`spec/mesh.md` 3).

use crate::budget::{Exceeded, MAX_REPEATED_BYTES};
use crate::entries::defaults::{Destination, GLOBAL, UpstreamSettings};
use crate::entries::parts::{AccessLogs, EnvoyExtension, Meta, WILDCARD};
use crate::entries::{Kind, ProxyDefaults, ServiceDefaults};
use crate::set::{Entries, proxy_defaults, service_defaults};
use crate::shape::{Shaped, records};
use serde::Serialize;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use tribune_messages::mesh::ServiceConfigRequest;
use tribune_types::NodeService;
use tribune_types::mesh::PeeredServiceName;
use tribune_types::service::{CONNECT_PROXY, Expose, MeshGateway, TRANSPARENT, TransparentProxy, Upstream};

/// An opaque configuration map.
pub type Settings = BTreeMap<String, Value>;

/// The only namespace and partition; others are Consul Enterprise features.
const DEFAULT: &str = "default";

records! {
    /// The central configuration of a proxy or service.
    ServiceConfig {
        /// Opaque proxy configuration.
        "ProxyConfig" => proxy_config: Settings, always;
        /// Settings of the upstreams.
        "UpstreamConfigs" => upstream_configs: Vec<UpstreamConfig>, always;
        /// Mesh gateway mode for cross-datacenter traffic.
        "MeshGateway" => mesh_gateway: MeshGateway;
        /// Paths exposed without mTLS.
        "Expose" => expose: Expose;
        /// Transparent proxy settings.
        "TransparentProxy" => transparent_proxy: TransparentProxy;
        /// `strict` or `permissive`.
        "MutualTLSMode" => mutual_tls_mode: String;
        /// `transparent` or `direct`.
        "Mode" => mode: String;
        /// Address of an external service.
        "Destination" => destination: Destination;
        /// Access log settings.
        "AccessLogs" => access_logs: AccessLogs;
        /// Metadata from the `service-defaults` entry.
        "Meta" => meta: Meta;
        /// Envoy extensions to apply.
        "EnvoyExtensions" => envoy_extensions: Vec<EnvoyExtension>;
    }

    /// The central configuration of one upstream.
    UpstreamConfig {
        /// The upstream service; `*` holds the defaults for all others.
        "Upstream" => upstream: PeeredServiceName, always;
        /// Opaque upstream configuration.
        "Config" => config: Settings, always;
    }
}

fn value<T: Serialize>(part: &T) -> Value {
    serde_json::to_value(part).unwrap_or_default()
}

impl UpstreamSettings {
    /// Writes the fields that are set into an opaque configuration, overriding existing values.
    fn apply_to(&self, settings: &mut Settings) {
        let texts = [
            ("envoy_listener_json", &self.envoy_listener_json),
            ("envoy_cluster_json", &self.envoy_cluster_json),
            ("protocol", &self.protocol),
            ("balance_outbound_connections", &self.balance_outbound_connections),
        ];
        for (name, text) in texts.into_iter().filter(|(_, text)| !text.is_empty()) {
            settings.insert(name.to_owned(), text.as_str().into());
        }
        if self.connect_timeout_ms != 0 {
            settings.insert("connect_timeout_ms".into(), self.connect_timeout_ms.into());
        }
        put_gateway(settings, &self.mesh_gateway);
        if let Some(limits) = &self.limits {
            settings.insert("limits".into(), value(limits));
        }
        if let Some(check) = &self.passive_health_check {
            settings.insert("passive_health_check".into(), value(check));
        }
    }
}

fn put_gateway(settings: &mut Settings, gateway: &MeshGateway) {
    if !gateway.mode.is_empty() {
        settings.insert("mesh_gateway".into(), value(gateway));
    }
}

/// Checks the size of the settings that [`resolve`] copies for each upstream. Returns an estimate
/// of all that it copies from the entries, in bytes.
///
/// # Errors
/// Returns an error if the copies exceed [`MAX_REPEATED_BYTES`].
pub fn check_size(entries: &dyn Entries, request: &ServiceConfigRequest) -> Result<usize, Exceeded> {
    let (global, own) =
        (entries.named(Kind::ProxyDefaults, GLOBAL), entries.named(Kind::ServiceDefaults, &request.name));
    let entry_bytes: usize = global.iter().chain(&own).map(|entry| entry.heap_bytes()).sum();
    let (global, own) = (global.as_deref().and_then(ProxyDefaults::of), own.as_deref().and_then(ServiceDefaults::of));
    let upstreams = own.and_then(|own| own.upstream_config.as_ref());
    let global_bytes = |global: &ProxyDefaults| {
        let gateway = global.config.get("mesh_gateway").map_or(0, Shaped::heap_bytes);
        global.protocol().len() + global.mesh_gateway.heap_bytes() + gateway
    };
    let shared = global.map_or(0, global_bytes)
        + own.map_or(0, |own| own.mesh_gateway.heap_bytes())
        + upstreams.map_or(0, |upstreams| upstreams.defaults.heap_bytes())
        + request.mesh_gateway.heap_bytes();
    let used = request.all_upstreams();
    let overridden = upstreams.iter().flat_map(|upstreams| &upstreams.overrides).map(|upstream| &upstream.name);
    let names = used.iter().map(|upstream| &upstream.service_name.name).chain(overridden);
    let mut repeated = 0;
    for name in names {
        repeated += shared + configured_protocol(entries, name).len();
        if repeated > MAX_REPEATED_BYTES {
            return Err(Exceeded::Repeated("the default settings for each upstream"));
        }
    }
    Ok(entry_bytes + repeated)
}

/// Returns the protocol in the `service-defaults` of a service, or an empty string.
fn configured_protocol(entries: &dyn Entries, service: &str) -> String {
    let stored = entries.named(Kind::ServiceDefaults, service);
    stored.as_deref().and_then(ServiceDefaults::of).map(|own| own.protocol.clone()).unwrap_or_default()
}

/// Resolves the central configuration of a service. Also returns whether any entry applies to it.
pub fn resolve(entries: &dyn Entries, request: &ServiceConfigRequest) -> (ServiceConfig, bool) {
    let (proxies, service) = (proxy_defaults(entries), service_defaults(entries, &request.name));
    let has_any = proxies.is_some() || service.is_some();
    let mut config = ServiceConfig::default();
    // Defaults for upstreams that are not listed. They omit the global protocol, because each
    // upstream's own protocol takes precedence.
    let mut wildcard_settings = Settings::new();
    let mut protocol = String::new();
    if let Some(proxies) = proxies {
        protocol = proxies.protocol().to_lowercase();
        wildcard_settings
            .extend(proxies.config.get("mesh_gateway").map(|gateway| ("mesh_gateway".to_owned(), gateway.clone())));
        put_gateway(&mut wildcard_settings, &proxies.mesh_gateway);
        config = ServiceConfig {
            proxy_config: proxies.config,
            mode: proxies.mode,
            transparent_proxy: proxies.transparent_proxy,
            mutual_tls_mode: proxies.mutual_tls_mode,
            mesh_gateway: proxies.mesh_gateway,
            expose: proxies.expose,
            envoy_extensions: proxies.envoy_extensions,
            access_logs: proxies.access_logs,
            ..ServiceConfig::default()
        };
    }
    let mut upstreams = None;
    if let Some(service) = service {
        put_gateway(&mut wildcard_settings, &service.mesh_gateway);
        let texts =
            [("protocol", service.protocol), ("balance_inbound_connections", service.balance_inbound_connections)];
        let numbers = [
            ("max_inbound_connections", service.max_inbound_connections),
            ("local_connect_timeout_ms", service.local_connect_timeout_ms),
            ("local_request_timeout_ms", service.local_request_timeout_ms),
        ];
        let texts = texts.into_iter().filter(|(_, text)| !text.is_empty()).map(|(name, text)| (name, text.into()));
        let numbers = numbers.into_iter().filter(|(_, number)| *number > 0).map(|(name, number)| (name, number.into()));
        config.proxy_config.extend(texts.chain(numbers).map(|(name, value): (&str, Value)| (name.to_owned(), value)));
        config.expose.checks |= service.expose.checks;
        if !service.expose.paths.is_empty() {
            config.expose.paths = service.expose.paths;
        }
        if service.transparent_proxy.outbound_listener_port != 0 {
            config.transparent_proxy.outbound_listener_port = service.transparent_proxy.outbound_listener_port;
        }
        config.transparent_proxy.dialed_directly |= service.transparent_proxy.dialed_directly;
        let override_if_set = |old: &mut String, new: String| {
            if !new.is_empty() {
                *old = new;
            }
        };
        override_if_set(&mut config.mesh_gateway.mode, service.mesh_gateway.mode);
        override_if_set(&mut config.mode, service.mode);
        override_if_set(&mut config.mutual_tls_mode, service.mutual_tls_mode);
        config.destination = service.destination.unwrap_or_default();
        config.meta = service.meta;
        config.envoy_extensions.extend(service.envoy_extensions);
        upstreams = service.upstream_config;
    }
    let used = request.all_upstreams();
    let is_transparent = [&request.mode, &config.mode].iter().any(|mode| *mode == TRANSPARENT);
    if used.is_empty() && !is_transparent {
        return (config, has_any);
    }
    let upstreams = upstreams.unwrap_or_default();
    let defaults = upstreams.defaults.map(|mut defaults| {
        if defaults.mesh_gateway.mode.is_empty() {
            defaults.mesh_gateway.clone_from(&config.mesh_gateway);
        }
        defaults
    });
    if let Some(defaults) = &defaults {
        defaults.apply_to(&mut wildcard_settings);
    }
    put_gateway(&mut wildcard_settings, &request.mesh_gateway);
    let mut upstream_settings: BTreeMap<PeeredServiceName, Settings> = BTreeMap::new();
    if defaults.is_some() || !wildcard_settings.is_empty() {
        upstream_settings.insert(PeeredServiceName::new(WILDCARD, ""), wildcard_settings.clone());
    }
    // In reverse, so that the first override of an upstream wins.
    let overrides: BTreeMap<PeeredServiceName, &UpstreamSettings> =
        upstreams.overrides.iter().rev().map(|own| (PeeredServiceName::new(&own.name, &own.peer), own)).collect();
    let upstream_names: BTreeSet<PeeredServiceName> = used.into_iter().chain(overrides.keys().cloned()).collect();
    for upstream in upstream_names {
        let mut settings = Settings::new();
        if !protocol.is_empty() {
            settings.insert("protocol".into(), protocol.as_str().into());
        }
        settings.extend(wildcard_settings.clone());
        // The defaults of an imported service are in the peer's cluster.
        let own = upstream.peer.is_empty().then(|| configured_protocol(entries, &upstream.service_name.name));
        if let Some(own) = own.filter(|own| !own.is_empty()) {
            settings.insert("protocol".into(), own.into());
        }
        put_gateway(&mut settings, &config.mesh_gateway);
        if let Some(defaults) = &defaults {
            defaults.apply_to(&mut settings);
        }
        put_gateway(&mut settings, &request.mesh_gateway);
        if let Some(own) = overrides.get(&upstream) {
            own.apply_to(&mut settings);
        }
        if !settings.is_empty() {
            upstream_settings.insert(upstream, settings);
        }
    }
    config.upstream_configs =
        upstream_settings.into_iter().map(|(upstream, config)| UpstreamConfig { upstream, config }).collect();
    (config, has_any)
}

/// Builds the request for the central configuration of a registration.
pub fn config_request(service: &NodeService) -> ServiceConfigRequest {
    let proxy = &service.proxy;
    let name = if service.kind == CONNECT_PROXY { &proxy.destination_service_name } else { &service.service };
    let upstreams = proxy.upstreams.iter().filter(|upstream| upstream.is_service());
    ServiceConfigRequest {
        name: name.clone(),
        mesh_gateway: proxy.mesh_gateway.clone(),
        mode: proxy.mode.clone(),
        upstream_service_names: upstreams
            .map(|upstream| PeeredServiceName::new(&upstream.destination_name, &upstream.destination_peer))
            .collect(),
        ..ServiceConfigRequest::default()
    }
}

/// Recursively copies values from `from` where `to` has none or an empty one.
fn fill(to: &mut Settings, from: &Settings) {
    fn is_empty(value: &Value) -> bool {
        match value {
            Value::Null | Value::Bool(false) => true,
            Value::Number(number) => number.as_f64() == Some(0.0),
            Value::String(text) => text.is_empty(),
            Value::Array(list) => list.is_empty(),
            Value::Object(fields) => fields.is_empty(),
            Value::Bool(true) => false,
        }
    }
    fn fill_map(to: &mut Map<String, Value>, from: &Map<String, Value>) {
        from.iter().for_each(|(name, value)| fill_one(to.entry(name.clone()).or_insert(Value::Null), value));
    }
    fn fill_one(to: &mut Value, from: &Value) {
        match (to, from) {
            (Value::Object(to), Value::Object(from)) => fill_map(to, from),
            (to, from) if is_empty(to) => to.clone_from(from),
            _ => {}
        }
    }
    from.iter().for_each(|(name, value)| fill_one(to.entry(name.clone()).or_default(), value));
}

/// Returns the registration with its unset fields filled in from the central configuration.
pub fn merge(config: &ServiceConfig, service: &NodeService) -> NodeService {
    let mut service = service.clone();
    let proxy = &mut service.proxy;
    let mut proxy_config = proxy.config.take().unwrap_or_default();
    fill(&mut proxy_config, &config.proxy_config);
    proxy.config = Some(proxy_config).filter(|own| !own.is_empty());
    proxy.expose.checks |= config.expose.checks;
    // Paths that the agent added for checks do not count as set by the registration.
    if proxy.expose.paths.iter().all(|path| path.parsed_from_check) {
        proxy.expose.paths.extend_from_slice(&config.expose.paths);
    }
    if proxy.access_logs.is_none() && config.access_logs != AccessLogs::default() {
        proxy.access_logs = Some(Box::new(value(&config.access_logs)));
    }
    proxy.envoy_extensions = config.envoy_extensions.iter().map(value).collect();
    let fill_if_empty = |own: &mut String, other: &String| {
        if own.is_empty() {
            own.clone_from(other);
        }
    };
    fill_if_empty(&mut proxy.mesh_gateway.mode, &config.mesh_gateway.mode);
    fill_if_empty(&mut proxy.mode, &config.mode);
    fill_if_empty(&mut proxy.mutual_tls_mode, &config.mutual_tls_mode);
    if proxy.transparent_proxy.outbound_listener_port == 0 {
        proxy.transparent_proxy.outbound_listener_port = config.transparent_proxy.outbound_listener_port;
    }
    proxy.transparent_proxy.dialed_directly |= config.transparent_proxy.dialed_directly;
    let mut missing: Vec<&UpstreamConfig> = config.upstream_configs.iter().collect();
    for upstream in proxy.upstreams.iter_mut().filter(|upstream| upstream.is_service()) {
        let name = PeeredServiceName::new(&upstream.destination_name, &upstream.destination_peer);
        let Some(at) = missing.iter().position(|central| central.upstream == name) else { continue };
        merge_upstream(upstream, &missing.remove(at).config);
    }
    if proxy.mode == TRANSPARENT {
        proxy.upstreams.extend(missing.into_iter().map(central_upstream));
    }
    service
}

fn gateway_mode(settings: &Settings) -> &str {
    settings.get("mesh_gateway").and_then(|gateway| gateway.get("Mode")?.as_str()).unwrap_or_default()
}

fn merge_upstream(upstream: &mut Upstream, central: &Settings) {
    if upstream.mesh_gateway.mode.is_empty() {
        gateway_mode(central).clone_into(&mut upstream.mesh_gateway.mode);
    }
    let mut settings = upstream.config.take().unwrap_or_default();
    let protocol = settings.get("protocol").cloned();
    fill(&mut settings, central);
    if !upstream.destination_peer.is_empty() {
        // The exporting peer determines the protocol of its services.
        match protocol {
            Some(protocol) => drop(settings.insert("protocol".into(), protocol)),
            None => drop(settings.remove("protocol")),
        }
    }
    settings.remove("mesh_gateway");
    upstream.config = Some(settings).filter(|own| !own.is_empty());
}

/// Builds an upstream that exists only in the central configuration.
fn central_upstream(central: &UpstreamConfig) -> Upstream {
    Upstream {
        destination_namespace: DEFAULT.into(),
        destination_partition: DEFAULT.into(),
        destination_name: central.upstream.service_name.name.clone(),
        destination_peer: central.upstream.peer.clone(),
        config: Some(central.config.clone()),
        mesh_gateway: MeshGateway { mode: gateway_mode(&central.config).to_owned() },
        centrally_configured: true,
        ..Upstream::default()
    }
}
