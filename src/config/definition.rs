//! Service and check definitions in configuration files (`spec/services-and-checks.md` 1 and 3).

use super::decode::Tree;
use super::reader::Reader;
use serde_json::Value;
use std::collections::BTreeMap;
use tribune_types::secret::hidden;
use tribune_types::service::{
    CONNECT_PROXY, ConnectProxyConfig, Expose, ExposePath, MeshGateway, SERVICE_KINDS, ServiceConnect,
    TransparentProxy, Upstream,
};
use tribune_types::{CheckType, Locality, NodeService, ServiceAddress, Weights, validate};

/// A service defined in a configuration file, with its checks and registration token.
#[derive(Clone, derive_more::Debug, Default, PartialEq)]
pub struct ServiceDefinition {
    /// The service instance. `id` defaults to the name.
    pub service: NodeService,
    /// Checks in registration order. An empty ID is assigned later by the agent.
    pub checks: Vec<CheckType>,
    /// ACL token for registration. If empty, the agent's token is used.
    #[debug("{}", hidden(token))]
    pub token: String,
}

/// A top-level check defined in a configuration file.
#[derive(Clone, derive_more::Debug, Default, PartialEq)]
pub struct CheckDefinitionFile {
    /// Check ID. Defaults to the name.
    pub id: String,
    /// Display name.
    pub name: String,
    /// Free-form notes for operators.
    pub notes: String,
    /// ID of the service that the check belongs to. Empty for a node check.
    pub service_id: String,
    /// ACL token for registration. If empty, the agent's token is used.
    #[debug("{}", hidden(token))]
    pub token: String,
    /// The check's type and parameters.
    pub check: CheckType,
}

/// A parsed value together with the errors found in it.
pub type Checked<T> = (T, Vec<String>);

/// Reads a top-level check.
pub fn check_file(tree: &Tree) -> Checked<CheckDefinitionFile> {
    let (mut check, errors) = check(tree);
    let reader = Reader::new(tree);
    let (name, id) = (reader.string("name"), reader.non_empty_string("id").unwrap_or_else(|| reader.string("name")));
    check.check_id.clone_from(&id);
    let file = CheckDefinitionFile {
        id,
        name,
        notes: reader.string("notes"),
        service_id: reader.string("service_id"),
        token: reader.string("token"),
        check,
    };
    (file, errors)
}

/// Reads a check's type and parameters.
pub fn check(tree: &Tree) -> Checked<CheckType> {
    let mut r = Reader::new(tree);
    let id = r.string("id");
    let named = |key: &str| format!("check[{id}].{key}");
    let header = r.get("header").and_then(Value::as_object).map(|map| {
        let values = |value: &Value| -> Vec<String> {
            value.as_array().into_iter().flatten().filter_map(|text| text.as_str().map(str::to_string)).collect()
        };
        map.iter().map(|(name, value)| (name.clone(), values(value))).collect()
    });
    let h2ping = r.string("h2ping");
    let failures_before_critical = r.int("failures_before_critical");
    let check = CheckType {
        check_id: id.clone(),
        name: r.string("name"),
        status: r.string("status"),
        notes: r.string("notes"),
        script_args: r.is_set("args").then(|| r.strings("args")),
        http: r.string("http"),
        h2ping_use_tls: if r.is_set("h2ping_use_tls") { r.bool("h2ping_use_tls") } else { !h2ping.is_empty() },
        h2ping,
        header,
        method: r.string("method"),
        body: r.string("body"),
        disable_redirects: r.bool("disable_redirects"),
        tcp: r.string("tcp"),
        tcp_use_tls: r.bool("tcp_use_tls"),
        udp: r.string("udp"),
        interval: r.duration_named("interval", &named("interval")),
        alias_node: r.string("alias_node"),
        alias_service: r.string("alias_service"),
        docker_container_id: r.string("docker_container_id"),
        shell: r.string("shell"),
        grpc: r.string("grpc"),
        grpc_use_tls: r.bool("grpc_use_tls"),
        os_service: r.string("os_service"),
        tls_server_name: r.string("tls_server_name"),
        tls_skip_verify: r.bool("tls_skip_verify"),
        timeout: r.duration_named("timeout", &named("timeout")),
        ttl: r.duration_named("ttl", &named("ttl")),
        success_before_passing: r.int("success_before_passing"),
        failures_before_warning: match r.get("failures_before_warning") {
            Some(value) => value.as_i64().unwrap_or(0),
            None => failures_before_critical,
        },
        failures_before_critical,
        proxy_http: String::new(),
        proxy_grpc: String::new(),
        deregister_critical_service_after: r
            .duration_named("deregister_critical_service_after", &named("deregister_critical_service_after")),
        output_max_size: if r.is_set("output_max_size") { r.int("output_max_size") } else { DEFAULT_OUTPUT_MAX_BYTES },
    };
    (check, r.errors)
}

/// Default limit on a check's output.
const DEFAULT_OUTPUT_MAX_BYTES: i64 = 4096;

/// Reads a service.
pub fn service(tree: &Tree) -> Checked<ServiceDefinition> {
    let r = Reader::new(tree);
    let mut errors = Vec::new();
    let name = r.string("name");
    let mut checks = Vec::new();
    let single = r.get("check").and_then(Value::as_object);
    for tree in r.objects("checks").chain(single) {
        let (check, more) = check(tree);
        checks.push(check);
        errors.extend(more);
    }
    let meta = r.is_set("meta").then(|| r.string_map("meta"));
    let kind = r.string("kind");
    let kind = if SERVICE_KINDS.contains(&kind.as_str()) { kind } else { String::new() };
    if let Some(reason) = validate::service_meta_error(&kind, meta.as_ref().unwrap_or(&BTreeMap::new())) {
        errors.push(format!("invalid meta for service {name}: {reason}"));
    }
    let weights = r.get("weights").and_then(Value::as_object).map_or(Weights::default(), |tree| {
        let r = Reader::new(tree);
        let or_one = |key: &str| if r.is_set(key) { r.int(key) } else { 1 };
        Weights { passing: or_one("passing"), warning: or_one("warning") }
    });
    if let Some(reason) = validate::weights_error(&weights) {
        errors.push(format!("Invalid weight definition for service {name}: {reason}"));
    }
    let sidecar = "connect.sidecar_service";
    let sidecar_check = r.get(&format!("{sidecar}.check")).and_then(Value::as_object);
    for tree in r.objects(&format!("{sidecar}.checks")).chain(sidecar_check) {
        errors.extend(check(tree).1);
    }
    if let Some(tree) = r.get(sidecar).and_then(Value::as_object).filter(|_| !name.is_empty()) {
        errors.extend(sidecar_errors(&name, tree));
    }
    if r.is_set("connect.sidecar_service.id") {
        errors.push("sidecar_service can't specify an ID".to_string());
    }
    if r.is_set("connect.sidecar_service.connect.sidecar_service") {
        errors.push("sidecar_service can't have a nested sidecar_service".to_string());
    }
    let tagged_addresses = r.is_set("tagged_addresses").then(|| {
        let tagged = r.object("tagged_addresses");
        tagged.iter().filter_map(|(key, value)| Some((key.clone(), address(value.as_object()?)))).collect()
    });
    let service = NodeService {
        kind,
        id: r.non_empty_string("id").unwrap_or_else(|| name.clone()),
        service: name,
        tags: r.is_set("tags").then(|| r.strings("tags")),
        address: r.string("address"),
        tagged_addresses,
        meta,
        port: r.int("port"),
        socket_path: r.string("socket_path"),
        weights: Some(weights),
        enable_tag_override: r.bool("enable_tag_override"),
        locality: locality(&r),
        proxy: r.get("proxy").and_then(Value::as_object).map(proxy).unwrap_or_default().into(),
        connect: ServiceConnect {
            native: r.bool("connect.native"),
            sidecar_service: r.get("connect.sidecar_service").map(|value| Box::new(camel_case(value))),
            peer_meta: None,
        },
        ..NodeService::default()
    };
    (ServiceDefinition { service, checks, token: r.string("token") }, errors)
}

/// Validates the sidecar proxy that the agent would create from a `sidecar_service` block.
fn sidecar_errors(service: &str, tree: &Tree) -> impl Iterator<Item = String> {
    let r = Reader::new(tree);
    let mut sidecar = NodeService {
        kind: CONNECT_PROXY.into(),
        service: service.to_owned(),
        address: r.string("address"),
        meta: r.is_set("meta").then(|| r.string_map("meta")),
        // The agent assigns a port if none is set.
        port: r.int("port").max(1),
        locality: locality(&r),
        proxy: r.get("proxy").and_then(Value::as_object).map(proxy).unwrap_or_default().into(),
        ..NodeService::default()
    };
    if sidecar.proxy.destination_service_name.is_empty() {
        service.clone_into(&mut sidecar.proxy.destination_service_name);
    }
    validate::sidecar_errors(&sidecar).into_iter().map(move |reason| format!("sidecar_service of {service}: {reason}"))
}

/// Reads the `locality` block.
pub fn locality(r: &Reader<'_>) -> Option<Locality> {
    r.is_set("locality").then(|| Locality { region: r.string("locality.region"), zone: r.string("locality.zone") })
}

fn address(tree: &Tree) -> ServiceAddress {
    let r = Reader::new(tree);
    ServiceAddress { address: r.string("address"), port: r.int("port") }
}

fn free_map(r: &Reader<'_>, path: &str) -> Option<BTreeMap<String, Value>> {
    r.is_set(path).then(|| r.object(path).into_iter().collect())
}

fn proxy(tree: &Tree) -> ConnectProxyConfig {
    let r = Reader::new(tree);
    ConnectProxyConfig {
        envoy_extensions: r.objects("envoy_extensions").map(|tree| camel_case(&Value::Object(tree.clone()))).collect(),
        destination_service_name: r.string("destination_service_name"),
        destination_service_id: r.string("destination_service_id"),
        local_service_address: r.string("local_service_address"),
        local_service_port: r.int("local_service_port"),
        local_service_socket_path: r.string("local_service_socket_path"),
        mode: r.string("mode"),
        transparent_proxy: TransparentProxy {
            outbound_listener_port: r.int("transparent_proxy.outbound_listener_port"),
            dialed_directly: r.bool("transparent_proxy.dialed_directly"),
        },
        access_logs: r.get("access_logs").map(|value| Box::new(camel_case(value))),
        config: free_map(&r, "config"),
        upstreams: r.objects("upstreams").map(upstream).collect(),
        mesh_gateway: MeshGateway { mode: r.string("mesh_gateway.mode") },
        expose: Expose { checks: r.bool("expose.checks"), paths: r.objects("expose.paths").map(expose_path).collect() },
        mutual_tls_mode: r.string("mutual_tls_mode"),
    }
}

fn upstream(tree: &Tree) -> Upstream {
    let r = Reader::new(tree);
    Upstream {
        destination_type: r.non_empty_string("destination_type").unwrap_or_else(|| "service".to_string()),
        destination_namespace: r.string("destination_namespace"),
        destination_partition: r.string("destination_partition"),
        destination_peer: r.string("destination_peer"),
        destination_name: r.string("destination_name"),
        datacenter: r.string("datacenter"),
        local_bind_address: r.string("local_bind_address"),
        local_bind_port: r.int("local_bind_port"),
        local_bind_socket_path: r.string("local_bind_socket_path"),
        local_bind_socket_mode: r.string("local_bind_socket_mode"),
        config: free_map(&r, "config"),
        mesh_gateway: MeshGateway { mode: r.string("mesh_gateway.mode") },
        ingress_hosts: r.strings("ingress_hosts"),
        centrally_configured: false,
    }
}

fn expose_path(tree: &Tree) -> ExposePath {
    let r = Reader::new(tree);
    ExposePath {
        listener_port: r.int("listener_port"),
        path: r.string("path"),
        local_path_port: r.int("local_path_port"),
        protocol: r.non_empty_string("protocol").unwrap_or_else(|| "http".to_string()),
        parsed_from_check: false,
    }
}

/// Words that the API spells in upper case.
const ACRONYMS: [&str; 8] = ["id", "http", "tcp", "udp", "ttl", "tls", "grpc", "h2ping"];

/// Converts keys to the API's CamelCase names. The contents of `config`, `meta`, `header` and
/// `arguments` are left unchanged.
fn camel_case(value: &Value) -> Value {
    let Value::Object(tree) = value else { return value.clone() };
    let rename = |key: &str| -> String {
        key.split('_')
            .map(|word| {
                if ACRONYMS.contains(&word) {
                    return word.to_uppercase();
                }
                let mut chars = word.chars();
                chars.next().map_or(String::new(), |first| first.to_uppercase().chain(chars).collect())
            })
            .collect()
    };
    let checked = |value: &Value| value.as_object().and_then(|tree| serde_json::to_value(check(tree).0).ok());
    let convert = |key: &str, value: &Value| match (key, value) {
        ("check", value) => checked(value).unwrap_or_default(),
        ("checks", Value::Array(values)) => values.iter().filter_map(checked).collect(),
        ("config" | "meta" | "header" | "arguments", value) => value.clone(),
        ("tagged_addresses", Value::Object(map)) => {
            map.iter().map(|(key, value)| (key.clone(), camel_case(value))).collect()
        }
        (_, Value::Array(values)) => values.iter().map(camel_case).collect(),
        (_, value) => camel_case(value),
    };
    tree.iter().map(|(key, value)| (rename(key), convert(key, value))).collect()
}

/// Returns the first error in a service definition that prevents startup
/// (`spec/services-and-checks.md` 1.4).
pub fn service_error(definition: &ServiceDefinition) -> Option<String> {
    let name = &definition.service.service;
    let prefix = |reason: String| Some(format!("service {name:?}: {reason}"));
    if name.is_empty() {
        return prefix("Service name missing".to_string());
    }
    if let Some(list) = validate::error_list(&validate::service_errors(&definition.service)) {
        return prefix(list);
    }
    for check in &definition.checks {
        if let Err(reason) = tribune_types::check_kind::validate(check) {
            return prefix(format!("check {:?}: {reason}", check.name));
        }
    }
    None
}

/// Returns the first error in a top-level check that prevents startup.
pub fn check_error(definition: &CheckDefinitionFile) -> Option<String> {
    if definition.id.is_empty() {
        return Some(format!("check {:?}: CheckID missing", definition.name));
    }
    let reason = tribune_types::check_kind::validate(&definition.check).err()?;
    Some(format!("check {:?}: {reason}", definition.name))
}
