//! Schema of service and check definitions, and functions to look up and list all configuration
//! keys. The settings themselves are declared in `runtime` and `settings`.

use super::RuntimeConfig;
use super::setting::{Change, Key, Note, ValueType, join};

const fn key(name: &'static str, kind: ValueType) -> Key {
    Key::new(name, kind, Note::Plain)
}

const fn alias(name: &'static str, kind: ValueType, target: &'static str) -> Key {
    Key::new(name, kind, Note::Alias(target))
}

use ValueType::{Bool, Free, HeaderMap, Int, Object, ObjectMap, Objects, Text, TextMap, Texts};

/// Builds a key table: `keys![Text => "a" "b"; Int => "c";; extra_key, extra_key]`.
macro_rules! keys {
    ($($kind:expr => $($name:literal)+);* $(;; $($special:expr),* $(,)?)?) => {
        &[$($(key($name, $kind),)+)* $($($special,)*)?]
    };
}

/// A check definition (`spec/services-and-checks.md` 3.1).
pub static CHECK: &[Key] = keys![
    Text => "id" "name" "notes" "service_id" "token" "status" "http" "method" "body" "tcp" "udp" "interval" "alias_node"
        "alias_service" "docker_container_id" "shell" "grpc" "h2ping" "os_service" "tls_server_name" "timeout" "ttl"
        "deregister_critical_service_after" "namespace" "partition";
    Texts => "args";
    HeaderMap => "header";
    Bool => "disable_redirects" "tcp_use_tls" "grpc_use_tls" "h2ping_use_tls" "tls_skip_verify";
    Int => "output_max_size" "success_before_passing" "failures_before_warning" "failures_before_critical";;
    alias("scriptargs", Texts, "args"),
    alias("serviceid", Text, "service_id"),
    alias("dockercontainerid", Text, "docker_container_id"),
    alias("tlsskipverify", Bool, "tls_skip_verify"),
    alias("deregistercriticalserviceafter", Text, "deregister_critical_service_after"),
];

static ADDRESS: &[Key] = keys![Text => "address"; Int => "port"];
static WEIGHTS: &[Key] = keys![Int => "passing" "warning"];
static LOCALITY: &[Key] = keys![Text => "region" "zone"];
static MESH_GATEWAY: &[Key] = keys![Text => "mode"];
static EXPOSE_PATH: &[Key] = keys![Text => "path" "protocol"; Int => "listener_port" "local_path_port"];
static EXPOSE: &[Key] = keys![Bool => "checks"; Objects(EXPOSE_PATH) => "paths"];
static TRANSPARENT: &[Key] = keys![Int => "outbound_listener_port"; Bool => "dialed_directly"];
static ACCESS_LOGS: &[Key] =
    keys![Bool => "enabled" "disable_listener_logs"; Text => "type" "path" "json_format" "text_format"];
static EXTENSION: &[Key] =
    keys![Text => "name" "consul_version" "envoy_version"; Bool => "required"; Free => "arguments"];
static UPSTREAM: &[Key] = keys![
    Text => "destination_type" "destination_namespace" "destination_partition" "destination_peer" "destination_name"
        "datacenter" "local_bind_address" "local_bind_socket_path" "local_bind_socket_mode";
    Int => "local_bind_port"; Free => "config"; Object(MESH_GATEWAY) => "mesh_gateway"; Texts => "ingress_hosts"
];

/// A proxy configuration.
pub static PROXY: &[Key] = keys![
    Text => "destination_service_name" "destination_service_id" "local_service_address" "local_service_socket_path"
        "mode" "mutual_tls_mode";
    Int => "local_service_port";
    Free => "config";
    Objects(UPSTREAM) => "upstreams";
    Objects(EXTENSION) => "envoy_extensions";
    Object(MESH_GATEWAY) => "mesh_gateway";
    Object(EXPOSE) => "expose";
    Object(TRANSPARENT) => "transparent_proxy";
    Object(ACCESS_LOGS) => "access_logs"
];

macro_rules! service_keys {
    ($connect:expr) => {
        keys![
            Text => "kind" "id" "name" "address" "socket_path" "token" "namespace" "partition";
            Texts => "tags";
            TextMap => "meta";
            Int => "port";
            Bool => "enable_tag_override";
            ObjectMap(ADDRESS) => "tagged_addresses";
            Object(WEIGHTS) => "weights";
            Object(LOCALITY) => "locality";
            Object(CHECK) => "check";
            Objects(CHECK) => "checks";
            Object(PROXY) => "proxy";
            Object($connect) => "connect"
        ]
    };
}

static NESTED_CONNECT: &[Key] = keys![Bool => "native"; Free => "sidecar_service"];
static SIDECAR: &[Key] = service_keys!(NESTED_CONNECT);
static SERVICE_CONNECT: &[Key] = keys![Bool => "native"; Object(SIDECAR) => "sidecar_service"];

/// A service definition (`spec/services-and-checks.md` 1.2).
pub static SERVICE: &[Key] = service_keys!(SERVICE_CONNECT);

/// The keys of a configuration file.
pub static ROOT: &[Key] = RuntimeConfig::KEYS;

/// Finds a key by name, ignoring case. An alias resolves to its target.
pub fn find(keys: &'static [Key], name: &str) -> Option<&'static Key> {
    let key = flatten_keys(keys).find(|key| key.name.eq_ignore_ascii_case(name))?;
    match key.note {
        Note::Alias(target) => flatten_keys(keys).find(|key| key.name == target),
        _ => Some(key),
    }
}

/// Iterates over an object's keys, flattening nested parts.
pub fn flatten_keys(keys: &'static [Key]) -> Box<dyn Iterator<Item = &'static Key>> {
    Box::new(keys.iter().flat_map(|key| match key.kind {
        ValueType::Part(more) => flatten_keys(more),
        _ => Box::new(std::iter::once(key)),
    }))
}

/// Finds a key by its dotted path from [`ROOT`].
pub fn find_path(path: &str) -> Option<&'static Key> {
    let mut keys = ROOT;
    let mut parts = path.split('.').peekable();
    loop {
        let key = find(keys, parts.next()?)?;
        if parts.peek().is_none() {
            return Some(key);
        }
        match key.kind {
            Object(inner) => keys = inner,
            _ => return None,
        }
    }
}

/// A leaf setting with its full path.
pub struct Row {
    /// Dotted path.
    pub path: String,
    /// The setting's schema entry.
    pub key: &'static Key,
}

/// Returns all settings in declaration order, excluding deprecated and Enterprise keys.
pub fn rows() -> Vec<Row> {
    fn visit(path: &str, keys: &'static [Key], rows: &mut Vec<Row>) {
        for key in flatten_keys(keys).filter(|key| key.note == Note::Plain) {
            let path = join(path, key.name);
            match (key.kind, key.change) {
                (Object(inner), Change::Block) => visit(&path, inner, rows),
                _ => rows.push(Row { path, key }),
            }
        }
    }
    let mut all_rows = Vec::new();
    visit("", ROOT, &mut all_rows);
    all_rows
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn visit(path: &str, keys: &'static [Key], seen: &mut dyn FnMut(String, &'static Key)) {
        for key in flatten_keys(keys) {
            seen(format!("{path}{}", key.name), key);
            if let Object(inner) | Objects(inner) | ObjectMap(inner) = key.kind {
                visit(&format!("{path}{}.", key.name), inner, seen);
            }
        }
    }

    #[test]
    fn keys_are_unique_and_deprecated_keys_have_replacements() {
        let mut known = BTreeSet::new();
        visit("", ROOT, &mut |path, key| {
            assert!(known.insert(path.clone()), "{path} is twice in the table");
            if let Note::Deprecated(new) = key.note {
                assert!(find_path(new).is_some(), "{path} is replaced by the unknown {new}");
            }
        });
        assert!(known.len() > 400, "the table has {} keys", known.len());
    }
}
