//! Builds a [`RuntimeConfig`] from the merged tree: converts types, applies derived defaults and
//! resolves addresses.

use super::address::{self, Resolver};
use super::decode::Tree;
use super::definition;
use super::hosts;
use super::reader::Reader;
use super::setting::{Setting, ValueType};
use super::*;
use serde_json::Value;
use std::net::IpAddr;
use std::sync::Arc;
use tribune_acl::{DefaultPolicy, DownPolicy};
use tribune_mesh::ConfigEntry;
use tribune_tls::settings::MinVersion;
use tribune_types::{Cidr, GoDuration};

/// Builds the configuration. Errors in individual values are returned alongside it, so that the
/// caller can report them after the validation rules.
pub fn resolve(
    dev: bool,
    tree: Arc<Tree>,
    host_info: Arc<Resolver>,
) -> Result<(RuntimeConfig, Vec<String>), ConfigError> {
    let mut r = Reader::new(&tree);
    let resolver = &*host_info;
    let mut config = RuntimeConfig { dev_mode: dev, ..RuntimeConfig::read(&r, "") };
    if r.objects("segments").next().is_some() || r.non_empty_string("segment").is_some() {
        return Err(ConfigError("Network segments are not supported in this version of Consul".to_string()));
    }
    identity(&r, resolver, &mut config);
    address::resolve(&mut r, resolver, &mut config)?;
    config.config_entries = config_entries(&r)?;
    networks(&mut r, &mut config)?;
    dns_and_http(&mut r, resolver, &mut config)?;
    telemetry(&r, &mut config.telemetry);
    definitions(&mut r, &mut config);
    cluster(&mut r, resolver, &mut config);
    config.tls = TlsConfig {
        internal_rpc: tls(&r, "internal_rpc"),
        https: tls(&r, "https"),
        grpc: tls(&r, "grpc"),
        server_name: r.string("server_name"),
        enable_agent_tls_for_checks: r.bool("enable_agent_tls_for_checks"),
    };
    auto_tls(&mut r, resolver, &mut config);
    features(&r, &mut config);
    config.invalid_values = invalid_enum_values(&r);
    config.invalid_values.extend(hosts::invalid_addresses(&config));
    durations(&mut r);
    let errors = std::mem::take(&mut r.errors);
    config.origin = Origin { tree, host_info };
    Ok((config, errors))
}

/// Parses `config_entries.bootstrap`, the entries that the leader creates.
fn config_entries(r: &Reader<'_>) -> Result<Vec<ConfigEntry>, ConfigError> {
    let read = |(at, tree): (usize, &decode::Tree)| {
        let invalid = |error: &dyn std::error::Error| ConfigError(format!("config_entries.bootstrap[{at}]: {error}"));
        let mut entry = ConfigEntry::read(Value::Object(tree.clone())).map_err(|error| invalid(&error))?;
        entry.normalize();
        entry.check().map_err(|error| invalid(&error))?;
        Ok(entry)
    };
    r.objects("config_entries.bootstrap").enumerate().map(read).collect()
}

/// Records errors for durations that are invalid or too short.
fn durations(r: &mut Reader<'_>) {
    for row in schema::rows().iter().filter(|row| matches!(row.key.kind, ValueType::Duration)) {
        // Consul omits the block prefix for this one key.
        let name = if row.key.name == "prometheus_retention_time" { row.key.name } else { &row.path };
        r.duration_named(&row.path, name);
    }
    r.at_least("performance.grpc_keepalive_interval", GoDuration::secs(1));
    r.at_least("performance.grpc_keepalive_timeout", GoDuration::secs(1));
    r.at_least("server_rejoin_age_max", GoDuration::secs(6 * 3600));
}

/// An enum setting: its path, a validity check, and the error message for an invalid value.
type EnumSetting = (&'static str, fn(&str) -> bool, &'static str);

/// Enum settings for which an invalid value fails startup but is skipped on reload. The validation
/// rules check all others.
const DEFERRED_ENUM_SETTINGS: [EnumSetting; 3] = [
    ("log_level", |value| LogLevel::parse(value).is_some(), INVALID_LOG_LEVEL_MESSAGE),
    ("acl.default_policy", |value| DefaultPolicy::parse(value).is_some(), "Unsupported default ACL policy: {}"),
    ("acl.down_policy", |value| DownPolicy::parse(value).is_some(), "Unsupported down ACL policy: {}"),
];

fn invalid_enum_values(r: &Reader<'_>) -> Vec<InvalidValue> {
    let settings =
        DEFERRED_ENUM_SETTINGS.into_iter().map(|(path, is_valid, text)| (path, is_valid, text, r.string(path)));
    let invalid = settings.filter(|(_, is_valid, _, value)| !is_valid(value));
    invalid.map(|(path, _, text, value)| InvalidValue { path, message: text.replace("{}", &value), value }).collect()
}

fn identity(r: &Reader<'_>, host_info: &Resolver, config: &mut RuntimeConfig) {
    config.node_name = match r.is_set("node_name") {
        true => config.node_name.trim().to_string(),
        false => host_info.hostname.clone(),
    };
    config.node_id = config.node_id.to_lowercase();
    config.datacenter = config.datacenter.to_lowercase();
    config.primary_datacenter = match config.primary_datacenter.as_str() {
        "" => config.datacenter.clone(),
        name => name.to_lowercase(),
    };
    config.locality = definition::locality(r);
    if config.dev_mode {
        config.data_dir = None;
    }
    // `bootstrap_expect = 1` means bootstrap mode. The validation rules add the warning.
    if config.bootstrap_expect == 1 {
        (config.bootstrap, config.bootstrap_expect) = (true, 0);
    }
}

fn networks(r: &mut Reader<'_>, config: &mut RuntimeConfig) -> Result<(), ConfigError> {
    let parse = |key: &str| {
        let (mut errors, mut networks): (Vec<String>, Vec<Cidr>) = (Vec::new(), Vec::new());
        for text in r.strings(key) {
            match text.parse() {
                Ok(network) => networks.push(network),
                Err(_) => errors.push(format!("invalid cidr: {text}")),
            }
        }
        (networks, errors)
    };
    let strict = |key: &str| match parse(key) {
        (networks, errors) if errors.is_empty() => Ok(networks),
        (_, errors) => Err(ConfigError(format!("{key}: {}", decode::error_list(errors)))),
    };
    config.serf_lan_allowed_cidrs = strict("serf_lan_allowed_cidrs")?;
    config.serf_wan_allowed_cidrs = strict("serf_wan_allowed_cidrs")?;
    let (networks, errors) = parse("http_config.allow_write_http_from");
    config.http_config.allow_write_http_from = networks;
    r.errors.extend(errors.iter().map(|error| format!("allow_write_http_from: {error}")));
    Ok(())
}

fn dns_and_http(r: &mut Reader<'_>, resolver: &Resolver, config: &mut RuntimeConfig) -> Result<(), ConfigError> {
    let fqdn = |text: String| match text.to_lowercase() {
        text if text.is_empty() || text.ends_with('.') => text,
        text => text + ".",
    };
    config.domain = fqdn(r.string("domain"));
    config.alt_domain = fqdn(r.string("alt_domain"));
    config.recursors = address::recursors(r, resolver)?;
    for (name, text) in r.string_map("dns_config.service_ttl") {
        let ttl = r.parse_duration(&text, &format!("dns_config.service_ttl[{name:?}]"));
        config.dns_config.service_ttl.insert(name, ttl);
    }
    let strategy = r.string("dns_config.recursor_strategy");
    if !strategy.is_empty() && RecursorStrategy::parse(&strategy).is_none() {
        return Err(ConfigError(format!("dns_config.recursor_strategy: invalid strategy: {strategy:?}")));
    }
    for key in ["udp_answer_limit", "a_record_limit"] {
        let value = r.int(&format!("dns_config.{key}"));
        if value < 0 {
            let text = format!("dns_config.{key} cannot be {value}. Must be greater than or equal to zero");
            return Err(ConfigError(text));
        }
    }
    config.audit.sinks = audit_sinks(r);
    config.ui_config.content_path = match config.ui_config.content_path.trim_matches('/') {
        "" => "/".to_string(),
        inner => format!("/{inner}/"),
    };
    let headers = r.objects("ui_config.metrics_proxy.add_headers").map(Reader::new);
    config.ui_config.metrics_proxy.add_headers = headers.map(|one| (one.string("name"), one.string("value"))).collect();
    Ok(())
}

/// Default rotation interval of an audit log file.
const AUDIT_ROTATION: GoDuration = GoDuration::secs(24 * 3600);

/// Reads `audit.sink`. The validation rules check the values.
fn audit_sinks(r: &mut Reader<'_>) -> Vec<AuditSink> {
    let mut sinks = Vec::new();
    for (name, sink) in r.object("audit.sink") {
        let Value::Object(tree) = sink else { continue };
        let mut inner = Reader::new(&tree);
        let mode = inner.non_empty_string("mode").unwrap_or_else(|| "0600".to_owned());
        let error_name = format!("audit.sink[{name:?}].rotate_duration");
        sinks.push(AuditSink {
            path: inner.string("path"),
            mode: u32::from_str_radix(&mode, 8).unwrap_or(0),
            rotate_duration: match inner.is_set("rotate_duration") {
                true => inner.duration_named("rotate_duration", &error_name),
                false => AUDIT_ROTATION,
            },
            rotate_bytes: inner.count("rotate_bytes"),
            rotate_max_files: inner.int("rotate_max_files"),
            name,
        });
        r.errors.append(&mut inner.errors);
    }
    sinks
}

fn telemetry(r: &Reader<'_>, telemetry: &mut TelemetryConfig) {
    let retention = "telemetry.prometheus_retention_time";
    telemetry.prometheus_retention_time = r.is_set(retention).then(|| r.valid_duration(retention));
    for rule in r.strings("telemetry.prefix_filter") {
        match rule.split_at_checked(1) {
            Some(("+", prefix)) => telemetry.allowed_prefixes.push(prefix.to_string()),
            Some(("-", prefix)) => telemetry.blocked_prefixes.push(prefix.to_string()),
            // Rules without a sign are reported with the warnings.
            _ => {}
        }
    }
    for address in [&mut telemetry.statsd_address, &mut telemetry.statsite_address, &mut telemetry.dogstatsd_addr] {
        if address.starts_with(':') {
            address.insert_str(0, "127.0.0.1");
        }
    }
    let dogstatsd = &mut telemetry.dogstatsd_addr;
    if !dogstatsd.is_empty() && !dogstatsd.contains(':') {
        dogstatsd.push_str(":8125");
    }
    let rpc_call_prefix = format!("{}.rpc.server.call", telemetry.metrics_prefix);
    if !telemetry.allowed_prefixes.contains(&rpc_call_prefix) && !telemetry.blocked_prefixes.contains(&rpc_call_prefix)
    {
        telemetry.blocked_prefixes.push(rpc_call_prefix);
    }
}

fn definitions(r: &mut Reader<'_>, config: &mut RuntimeConfig) {
    for tree in r.objects("services") {
        let (service, errors) = definition::service(tree);
        config.services.push(service);
        r.errors.extend(errors);
    }
    for tree in r.objects("checks") {
        let (check, errors) = definition::check_file(tree);
        config.checks.push(check);
        r.errors.extend(errors);
    }
    config.enable_local_script_checks |= config.enable_script_checks;
}

fn cluster(r: &mut Reader<'_>, resolver: &Resolver, config: &mut RuntimeConfig) {
    let multiplier = i64::from(config.performance.raft_multiplier);
    // Consul's base Raft timeouts in milliseconds. Dev mode uses shorter ones.
    let (election, heartbeat, lease) = if config.dev_mode { (52, 35, 20) } else { (1000, 1000, 500) };
    config.performance.raft_election_timeout = GoDuration::millis(election * multiplier);
    config.performance.raft_heartbeat_timeout = GoDuration::millis(heartbeat * multiplier);
    config.performance.raft_leader_lease_timeout = GoDuration::millis(lease * multiplier);
    config.gossip_lan = GossipConfig::read(r, "gossip_lan");
    config.gossip_wan = GossipConfig::read(r, "gossip_wan");
    config.join.retry_join = resolver.expand_all("retry_join", &config.join.retry_join, &mut r.errors);
    config.join.retry_join_wan = resolver.expand_all("retry_join_wan", &config.join.retry_join_wan, &mut r.errors);
    config.join.primary_gateways =
        resolver.expand_all("primary_gateways", &config.join.primary_gateways, &mut r.errors);
    if !r.is_set("leave_on_terminate") {
        config.leave_on_terminate = !config.server;
    }
    if !r.is_set("skip_leave_on_interrupt") {
        config.skip_leave_on_interrupt = config.server;
    }
    // These values are not configurable (`spec/agent-config.md` 3.1).
    config.ae_interval = GoDuration::secs(60);
    config.check_deregister_interval_min = GoDuration::secs(60);
    config.check_reap_interval = GoDuration::secs(30);
    config.sync_coordinate_rate_target = 64.0;
    config.sync_coordinate_interval_min = GoDuration::secs(15);
    config.server_health_interval = if config.dev_mode { GoDuration::millis(10) } else { GoDuration::secs(2) };
}

/// Returns one protocol's TLS settings, falling back to `tls.defaults`.
fn tls(r: &Reader<'_>, protocol: &str) -> TlsProtocol {
    let path = |key: &str| {
        let specific = format!("tls.{protocol}.{key}");
        if r.is_set(&specific) { specific } else { format!("tls.defaults.{key}") }
    };
    let text = |key: &str| r.string(&path(key));
    let on = |key: &str| r.bool(&path(key));
    let suites = text("tls_cipher_suites");
    let verify_server_hostname = protocol == "internal_rpc" && on("verify_server_hostname");
    TlsProtocol {
        ca_file: text("ca_file"),
        ca_path: text("ca_path"),
        cert_file: text("cert_file"),
        key_file: text("key_file"),
        tls_min_version: MinVersion::parse(&text("tls_min_version")).unwrap_or_default(),
        tls_cipher_suites: suites
            .split(',')
            .map(str::trim)
            .filter(|name| !name.is_empty())
            .map(str::to_string)
            .collect(),
        verify_incoming: on("verify_incoming"),
        verify_outgoing: protocol != "grpc" && (on("verify_outgoing") || verify_server_hostname),
        verify_server_hostname,
        use_auto_cert: on("use_auto_cert"),
    }
}

/// Parses a list of IP addresses, skipping invalid ones. Any warning is added by the validation
/// rules.
fn ips(texts: &[String]) -> Vec<IpAddr> {
    texts.iter().filter_map(|text| text.parse().ok()).collect()
}

fn auto_tls(r: &mut Reader<'_>, resolver: &Resolver, config: &mut RuntimeConfig) {
    config.auto_encrypt.ip_san = ips(&r.strings("auto_encrypt.ip_san"));
    let auto = &mut config.auto_config;
    if let Some(token) = std::env::var("CONSUL_INTRO_TOKEN").ok().filter(|token| !token.is_empty()) {
        auto.intro_token = token;
    }
    auto.server_addresses = resolver.expand_all("auto_config.server_addresses", &auto.server_addresses, &mut r.errors);
    auto.ip_sans = ips(&r.strings("auto_config.ip_sans"));
    auto.authorization.rules = StaticAuthorizer::read(r, "auto_config.authorization.static");
}

fn features(r: &Reader<'_>, config: &mut RuntimeConfig) {
    // auto_encrypt and auto_config issue certificates, so they need the Connect CA.
    config.connect_enabled = ["connect.enabled", "auto_encrypt.allow_tls", "auto_config.authorization.enabled"]
        .iter()
        .any(|key| r.bool(key));
    config.federates_through_gateways = r.bool("connect.enable_mesh_gateway_wan_federation");
    config.peering_enabled = config.connect_enabled && r.bool("peering.enabled");
    config.run_sidecars = config.connect_enabled && r.bool("connect.run_sidecars");
    config.allowed_proxy_dirs = r.strings("connect.allowed_proxy_dirs");
    config.connect = r.object("connect");
    config.cache_entry_fetch_rate =
        if r.is_set("cache.entry_fetch_rate") { r.float("cache.entry_fetch_rate") } else { f64::INFINITY };
    config.cache_entry_fetch_max_burst = r.count("cache.entry_fetch_max_burst");
    config.rpc_enable_streaming =
        if r.is_set("rpc.enable_streaming") { r.bool("rpc.enable_streaming") } else { config.server };
}
