//! Validation rules and warnings for the merged configuration, with Consul's messages
//! (`spec/agent-config.md` 2-4, 7).

mod tls;
mod warnings;

use super::definition;
use super::reader::Reader;
use super::{ConfigError, RequestLimitsMode, RuntimeConfig, decode};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use std::collections::HashMap;
use std::net::SocketAddr;
use tribune_types::validate;

type RuleResult = Result<(), ConfigError>;

fn fail(message: impl Into<String>) -> RuleResult {
    Err(ConfigError(message.into()))
}

/// The input to a validation rule.
struct RuleContext<'a> {
    config: &'a RuntimeConfig,
    r: &'a Reader<'a>,
}

/// The rules in the order in which they are reported.
const RULES: [fn(&RuleContext<'_>) -> RuleResult; 14] = [
    names,
    limits,
    audit,
    ui,
    data_dir,
    advertise,
    alt_domain,
    bootstrap,
    numbers,
    encryption,
    collisions,
    required_ports,
    tls::blocks,
    features,
];

/// Validates the configuration and appends warnings. Errors are reported in this order: rules,
/// individual values, then service and check definitions.
pub fn check(config: &RuntimeConfig, errors: Vec<String>, warnings: &mut Vec<String>) -> RuleResult {
    let context = RuleContext { config, r: &Reader::new(&config.origin.tree) };
    RULES.iter().try_for_each(|rule| rule(&context))?;
    if !errors.is_empty() {
        return fail(decode::error_list(errors));
    }
    definitions(&context)?;
    warnings::add(&context, warnings);
    Ok(())
}

fn names(context: &RuleContext<'_>) -> RuleResult {
    let config = context.config;
    if config.node_name.is_empty() {
        return fail("node_name cannot be empty");
    }
    for (key, value) in [("datacenter", &config.datacenter), ("primary_datacenter", &config.primary_datacenter)] {
        if value.is_empty() {
            return fail(format!("{key} cannot be empty"));
        }
        if !value.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '_')) {
            return fail(format!(
                "{key} can only contain lowercase alphanumeric, - or _ characters. received: {value:?}"
            ));
        }
    }
    if let Some(reason) = validate::meta_error(&config.node_meta, false, "") {
        return fail(format!("node_meta invalid: {reason}"));
    }
    if config.locality.as_ref().is_some_and(|locality| locality.region.is_empty() && !locality.zone.is_empty()) {
        return fail("locality is invalid: zone cannot be set without region");
    }
    Ok(())
}

fn limits(context: &RuleContext<'_>) -> RuleResult {
    let r = context.r;
    let trailing = r.int("autopilot.max_trailing_logs");
    if trailing < 0 {
        return fail(format!(
            "autopilot.max_trailing_logs cannot be {trailing}. Must be greater than or equal to zero"
        ));
    }
    let connections = r.int("limits.http_max_conns_per_client");
    if let Ok((_, maximum)) = nix::sys::resource::getrlimit(nix::sys::resource::Resource::RLIMIT_NOFILE) {
        let needed = u64::try_from(connections).unwrap_or(0) + 20;
        if connections > 0 && needed > maximum {
            return fail(format!(
                "system allows a max of {maximum} file descriptors, but limits.http_max_conns_per_client: {connections} \
                 needs at least {needed}"
            ));
        }
    }
    let mode = r.string("limits.request_limits.mode");
    if !mode.is_empty() && RequestLimitsMode::parse(&mode).is_none() {
        return fail(format!("limits.request_limits.mode: invalid mode: {mode:?}"));
    }
    if r.is_set("cache.entry_fetch_rate") && r.float("cache.entry_fetch_rate") <= 0.0 {
        let rate = r.float("cache.entry_fetch_rate");
        return fail(format!("cache.entry_fetch_rate must be strictly positive, was: {rate}"));
    }
    if r.int("cache.entry_fetch_max_burst") <= 0 {
        let burst = r.int("cache.entry_fetch_max_burst");
        return fail(format!("cache.entry_fetch_max_burst must be strictly positive, was: {burst}"));
    }
    Ok(())
}

/// Rejects unsupported audit settings, so that the audit log is never partially enabled.
fn audit(context: &RuleContext<'_>) -> RuleResult {
    const SUPPORTED: [(&str, &str); 3] = [("type", "file"), ("format", "json"), ("delivery_guarantee", "best-effort")];
    let sinks = context.r.object("audit.sink");
    if context.r.bool("audit.enabled") && sinks.is_empty() {
        return fail("audit.enabled needs at least one sink");
    }
    for (name, sink) in &sinks {
        let Some(tree) = sink.as_object() else { continue };
        let inner = Reader::new(tree);
        for (key, supported) in SUPPORTED {
            let value = inner.string(key);
            if value != supported && (inner.is_set(key) || key == "type") {
                return fail(format!("audit.sink[{name:?}].{key}: invalid value {value:?}, must be {supported:?}"));
            }
        }
        if inner.string("path").is_empty() {
            return fail(format!("audit.sink[{name:?}].path cannot be empty"));
        }
        let mode = inner.string("mode");
        let digits = mode.chars().all(|digit| digit.is_digit(8));
        if inner.is_set("mode") && !(digits && u32::from_str_radix(&mode, 8).is_ok_and(|mode| mode <= 0o777)) {
            return fail(format!("audit.sink[{name:?}].mode: invalid file mode {mode:?}"));
        }
    }
    Ok(())
}

fn ui(context: &RuleContext<'_>) -> RuleResult {
    let path = context.r.string("ui_config.content_path");
    if !path.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '/')) {
        return fail(format!("ui-content-path can only contain alphanumeric, -, _, or /. received: {path:?}"));
    }
    let bytes = path.as_bytes();
    if bytes.windows(2).any(|pair| pair[0] == b'v' && pair[1].is_ascii_digit()) {
        return fail(format!("ui-content-path cannot have 'v[0-9]'. received: {path:?}"));
    }
    let ui = &context.config.ui_config;
    if ui.enabled && !ui.dir.is_empty() && !context.config.dev_mode {
        return fail(
            "Both the ui_config.enabled and ui_config.dir (or -ui and -ui-dir) were specified, please provide only one.\n\
             If trying to use your own web UI resources, use ui_config.dir or the -ui-dir flag.\n\
             The web UI is included in the binary so use ui_config.enabled or the -ui flag to enable it",
        );
    }
    let provider = context.r.string("ui_config.metrics_provider");
    if !provider.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '_')) {
        return fail(format!(
            "ui_config.metrics_provider can only contain lowercase alphanumeric, - or _ characters. received: {provider:?}"
        ));
    }
    let options = context.r.string("ui_config.metrics_provider_options_json");
    if !options.is_empty() && !serde_json::from_str::<serde_json::Value>(&options).is_ok_and(|value| value.is_object())
    {
        return fail(format!(
            "ui_config.metrics_provider_options_json must be empty or a string containing a valid JSON object. received: \
             {options:?}"
        ));
    }
    if ui.enabled || !ui.dir.is_empty() {
        for script in &ui.metrics_provider_files {
            match std::fs::metadata(script) {
                Ok(metadata) if !metadata.is_file() => {
                    return fail(format!("ui_config.metrics_provider_files: {script} is not a file"));
                }
                Err(error) => {
                    let reason = super::source::os_error_message(&error);
                    return fail(format!("ui_config.metrics_provider_files: {script}: {reason}"));
                }
                Ok(_) => {}
            }
        }
    }
    let proxy = &ui.metrics_proxy;
    let is_web =
        |url: &str| ["http://", "https://"].iter().any(|scheme| url.starts_with(scheme) && url.len() > scheme.len());
    if !proxy.base_url.is_empty() && (!is_web(&proxy.base_url) || proxy.base_url.contains(['?', '#', ' '])) {
        return fail(format!(
            "ui_config.metrics_proxy.base_url must be a valid http or https URL. received: {:?}",
            proxy.base_url
        ));
    }
    if let Some(path) = proxy.path_allowlist.iter().find(|path| !path.starts_with('/')) {
        return fail(format!("ui_config.metrics_proxy.path_allowlist: path {path:?} is not an absolute path"));
    }
    let is_invalid =
        |(name, value): &&(String, String)| !validate::is_header_name(name) || value.contains(char::is_control);
    if let Some((name, _)) = proxy.add_headers.iter().find(is_invalid) {
        return fail(format!("ui_config.metrics_proxy.add_headers: header {name:?} has an invalid name or value"));
    }
    if let Some(url) = ui.dashboard_url_templates.values().find(|url| !is_web(url)) {
        return fail(format!(
            "ui_config.dashboard_url_templates values must be a valid http or https URL. received: {url:?}"
        ));
    }
    Ok(())
}

fn data_dir(context: &RuleContext<'_>) -> RuleResult {
    if context.config.dev_mode {
        return Ok(());
    }
    let Some(path) = &context.config.data_dir else {
        return fail(
            "data_dir cannot be empty\nSet data_dir or -data-dir to the directory for the agent's state, or use 'agent -dev' to run in memory.",
        );
    };
    match std::fs::metadata(path) {
        Ok(metadata) if !metadata.is_dir() => {
            fail(format!("data_dir {:?} is not a directory", path.display().to_string()))
        }
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => fail(format!(
            "Error getting info on data_dir: stat {}: {}",
            path.display(),
            super::source::os_error_message(&error)
        )),
        _ => Ok(()),
    }
}

fn advertise(context: &RuleContext<'_>) -> RuleResult {
    let config = context.config;
    for (what, ip) in [("Advertise", config.advertise_addr), ("Advertise WAN", config.advertise_addr_wan)] {
        if ip.is_some_and(|ip| ip.is_unspecified()) {
            return fail(format!("{what} address cannot be 0.0.0.0, :: or [::]"));
        }
    }
    Ok(())
}

fn alt_domain(context: &RuleContext<'_>) -> RuleResult {
    let first = context.config.alt_domain.split('.').next().unwrap_or_default();
    let dc = &context.config.datacenter;
    if !first.is_empty() && (["service", "connect", "node", "query", "addr"].contains(&first) || first == dc) {
        return fail(format!("alt_domain cannot start with {{service,connect,node,query,addr,{dc}}}"));
    }
    Ok(())
}

fn bootstrap(context: &RuleContext<'_>) -> RuleResult {
    let (config, r) = (context.config, context.r);
    // Waiting for one server is the same as bootstrap mode.
    let (is_bootstrap, expect) = match r.int("bootstrap_expect") {
        1 => (true, 0),
        expect => (r.bool("bootstrap"), expect),
    };
    if is_bootstrap && !config.server {
        return fail("'bootstrap = true' requires 'server = true'");
    }
    if expect < 0 {
        return fail(format!("bootstrap_expect cannot be {expect}. Must be greater than or equal to zero"));
    }
    if expect > 0 && !config.server {
        return fail("'bootstrap_expect > 0' requires 'server = true'");
    }
    if expect > 0 && config.dev_mode {
        return fail("'bootstrap_expect > 0' not allowed in dev mode");
    }
    if expect > 0 && is_bootstrap {
        return fail("'bootstrap_expect > 0' and 'bootstrap = true' are mutually exclusive");
    }
    if config.advertise_reconnect_timeout.0 != 0 && config.server {
        return fail("advertise_reconnect_timeout can only be used on a client");
    }
    if !config.join.primary_gateways.is_empty() {
        if !config.server {
            return fail("'primary_gateways' requires 'server = true'");
        }
        if config.primary_datacenter == config.datacenter {
            return fail("'primary_gateways' should only be configured in a secondary datacenter");
        }
    }
    Ok(())
}

fn numbers(context: &RuleContext<'_>) -> RuleResult {
    let (config, r) = (context.config, context.r);
    if config.check_output_max_size < 1 {
        return fail(
            "check_output_max_size must be positive, to discard check output use the discard_check_output flag",
        );
    }
    let multiplier = r.int("performance.raft_multiplier");
    if !(1..=10).contains(&multiplier) {
        return fail(format!("performance.raft_multiplier cannot be {multiplier}. Must be between 1 and 10"));
    }
    if config.raft.raft_protocol != 3 {
        let version = config.raft.raft_protocol;
        return fail(format!("raft_protocol version {version} is not supported by this version of Consul"));
    }
    if !matches!(r.string("raft_logstore.backend").as_str(), "default" | "boltdb" | "wal") {
        return fail("raft_logstore.backend must be one of 'boltdb' or 'wal'");
    }
    match r.int("raft_logstore.wal.segment_size_mb") {
        ..=0 => return fail("raft_logstore.wal.segment_size_mb cannot be less than 1MB"),
        1025.. => return fail("raft_logstore.wal.segment_size_mb cannot be greater than 1024MB"),
        _ => {}
    }
    for name in ["proxy", "sidecar", "expose"] {
        let port = |end: &str| r.int(&format!("ports.{name}_{end}_port"));
        if port("max") < port("min") {
            return fail(format!("{name}_min_port must be less than {name}_max_port. To disable, set both to zero."));
        }
    }
    Ok(())
}

fn encryption(context: &RuleContext<'_>) -> RuleResult {
    let key = &context.config.encrypt;
    if key.is_empty() {
        return Ok(());
    }
    match STANDARD.decode(key) {
        Err(error) => fail(format!("encrypt has invalid key: {}", tribune_codec::value::base64_error(&error))),
        Ok(bytes) if !matches!(bytes.len(), 16 | 24 | 32) => {
            fail("encrypt has invalid key: key size must be 16, 24 or 32 bytes")
        }
        Ok(_) => Ok(()),
    }
}

fn collisions(context: &RuleContext<'_>) -> RuleResult {
    let config = context.config;
    let mut owners: HashMap<String, &str> = HashMap::new();
    let mut claim = |address: String, owner: &'static str| match owners.insert(address.clone(), owner) {
        Some(other) => fail(format!("{owner} address {address} already configured for {other}")),
        None => Ok(()),
    };
    let text = |address: &SocketAddr| address.to_string();
    for address in &config.dns_addrs {
        claim(text(address), "DNS")?;
    }
    let listeners = [
        ("HTTP", &config.http_addrs),
        ("HTTPS", &config.https_addrs),
        ("GRPC", &config.grpc_addrs),
        ("GRPC TLS", &config.grpc_tls_addrs),
    ];
    for (owner, addresses) in listeners {
        for address in addresses {
            claim(address.to_string(), owner)?;
        }
    }
    let advertised = [
        ("RPC Advertise", config.rpc_advertise_addr.filter(|_| config.server)),
        ("Serf Advertise LAN", config.serf_advertise_addr_lan),
        ("Serf Advertise WAN", config.serf_advertise_addr_wan.filter(|_| config.server)),
    ];
    for (owner, address) in advertised {
        if let Some(address) = address {
            claim(text(&address), owner)?;
        }
    }
    Ok(())
}

fn required_ports(context: &RuleContext<'_>) -> RuleResult {
    let ports = &context.config.ports;
    // An out-of-range port is reported as an invalid value, not as missing.
    let missing = |name: &str, port: i32| port <= 0 && context.r.int(&format!("ports.{name}")) <= 0;
    if missing("server", ports.server) {
        return fail("server-port must be greater than zero");
    }
    if missing("serf_lan", ports.serf_lan) {
        return fail("serf-lan-port must be greater than zero");
    }
    Ok(())
}

fn features(context: &RuleContext<'_>) -> RuleResult {
    let (config, r) = (context.config, context.r);
    let provider = r.string("connect.ca_provider");
    if config.connect_enabled && !matches!(provider.as_str(), "" | "consul" | "vault" | "aws-pca") {
        return fail(format!("{provider} is not a valid CA provider"));
    }
    if config.connect_enabled {
        cluster_id(r.get("connect.ca_config"))?;
    }
    if config.federates_through_gateways {
        let setting = "'connect.enable_mesh_gateway_wan_federation = true'";
        if !config.connect_enabled {
            return fail("'connect.enable_mesh_gateway_wan_federation=true' requires 'connect.enabled=true'");
        }
        if !config.server {
            return fail(format!("{setting} requires 'server = true'"));
        }
        if config.node_name.contains('/') {
            return fail(format!("{setting} requires that 'node_name' not contain '/' characters"));
        }
        if !config.join.retry_join_wan.is_empty() {
            return fail(format!("'retry_join_wan' is incompatible with {setting}"));
        }
    }
    if r.bool("auto_encrypt.tls") && config.server {
        return fail("auto_encrypt.tls can only be used on a client.");
    }
    if r.bool("auto_encrypt.allow_tls") && !config.server {
        return fail("auto_encrypt.allow_tls can only be used on a server.");
    }
    if r.bool("auto_config.enabled") {
        auto_config(context)?;
    }
    if r.bool("auto_config.authorization.enabled") && !config.server {
        return fail("auto_config.authorization.enabled cannot be set to true for client agents");
    }
    Ok(())
}

/// Validates `cluster_id`. A typo must not create a cluster with a different ID, because the ID is
/// permanent.
fn cluster_id(ca_config: Option<&Value>) -> RuleResult {
    match ca_config.and_then(|config| config.get("cluster_id")) {
        Some(Value::String(id)) if validate::check_uuid(id).is_err() => {
            fail("cluster_id was supplied but was not a valid UUID")
        }
        Some(Value::String(_)) | None => Ok(()),
        Some(_) => fail("cluster_id was supplied but was not a string"),
    }
}

fn auto_config(context: &RuleContext<'_>) -> RuleResult {
    let (config, r) = (context.config, context.r);
    if config.server {
        return fail("auto_config.enabled cannot be set to true for server agents.");
    }
    if r.bool("auto_encrypt.tls") {
        return fail("both auto_encrypt.tls and auto_config.enabled cannot be set to true.");
    }
    if !config.tls.internal_rpc.verify_outgoing {
        return fail("auto_config.enabled cannot be set without configuring TLS for server communications");
    }
    let has_token = std::env::var("CONSUL_INTRO_TOKEN").is_ok_and(|token| !token.is_empty());
    if !has_token
        && r.string("auto_config.intro_token").is_empty()
        && r.string("auto_config.intro_token_file").is_empty()
    {
        return fail(
            "One of auto_config.intro_token, auto_config.intro_token_file or the CONSUL_INTRO_TOKEN environment variable \
             must be set to enable auto_config",
        );
    }
    if r.strings("auto_config.server_addresses").is_empty() {
        return fail("auto_config.enabled is set without providing a list of addresses");
    }
    Ok(())
}

fn definitions(context: &RuleContext<'_>) -> RuleResult {
    let config = context.config;
    for service in &config.services {
        if let Some(reason) = definition::service_error(service) {
            return fail(reason);
        }
    }
    for check in &config.checks {
        if let Some(reason) = definition::check_error(check) {
            return fail(reason);
        }
    }
    if !config.watches.is_empty() && config.http_addrs.is_empty() && config.https_addrs.is_empty() {
        return fail("watch plans require an HTTP or HTTPS endpoint");
    }
    config.watches.iter().try_for_each(watch)
}

/// Watch types allowed in the agent configuration.
const WATCH_TYPES: [&str; 8] = ["key", "keyprefix", "services", "nodes", "service", "checks", "event", "agent_service"];

fn watch(plan: &decode::Tree) -> RuleResult {
    let text = |key: &str| plan.get(key).and_then(serde_json::Value::as_str).unwrap_or_default();
    let kind = text("type");
    if kind.is_empty() {
        return fail("Failed to parse watch: Watch type must be specified");
    }
    if kind.starts_with("connect_") {
        return fail(format!("Watch type {kind} is not allowed in agent config"));
    }
    if !WATCH_TYPES.contains(&kind) {
        return fail(format!("Failed to parse watch: Unsupported watch type: {kind}"));
    }
    let (has_args, has_handler) = (plan.contains_key("args"), plan.contains_key("handler"));
    match text("handler_type") {
        "http" => match plan.get("http_handler_config").and_then(|config| config.get("path")) {
            Some(_) => Ok(()),
            None => fail("Handler type 'http' requires 'http_handler_config' to be set"),
        },
        "" | "script" if has_args && has_handler => fail("Only one watch handler allowed"),
        "" | "script" if !has_args && !has_handler => fail("Must define a watch handler"),
        "" | "script" => Ok(()),
        other => fail(format!("Handler type '{other}' not recognized")),
    }
}
