//! Validation of catalog rows before they enter the Raft log, with Consul's error messages
//! (`spec/semantics.md` 5.1, `spec/http-api.md` 1.17). These are pure functions that need no state
//! and check no permissions.

use super::bounds::{REPEATED_BYTES, REQUEST_BYTES};
use super::federation::WAN_FEDERATION;
use super::service::{CONNECT_PROXY, ConnectProxyConfig, GATEWAYS, MESH_GATEWAY, Upstream};
use super::{CheckDefinition, Error, HealthCheck, NodeService, Result, StringMap, Weights};
use std::collections::{BTreeMap, BTreeSet};

/// Protocols of an exposed path.
const EXPOSE_PROTOCOLS: [&str; 2] = ["http", "http2"];

/// Maximum number of metadata pairs of a node or service.
const META_MAX_PAIRS: usize = 64;
/// Maximum length of a metadata key, in characters.
const META_KEY_MAX: usize = 128;
/// Maximum length of a metadata value, in characters.
const META_VALUE_MAX: usize = 512;
/// Maximum length of a name in a config entry, in bytes.
const ENTRY_NAME_MAX: usize = 512;
/// Prefix of reserved metadata keys.
const META_RESERVED: &str = "consul-";

/// Joins errors into one message in the format of `spec/http-api.md` 1.3. Returns `None` if there
/// are none.
pub fn error_list(errors: &[String]) -> Option<String> {
    if errors.is_empty() {
        return None;
    }
    let noun = if errors.len() == 1 { "error" } else { "errors" };
    let lines: String = errors.iter().map(|error| format!("\t* {error}\n")).collect();
    Some(format!("{} {noun} occurred:\n{lines}\n", errors.len()))
}

/// Validates a UUID. The error messages match Consul's.
pub fn check_uuid(text: &str) -> Result<(), String> {
    if text.len() != 36 {
        return Err("uuid string is wrong length".into());
    }
    if [8, 13, 18, 23].iter().any(|&at| text.as_bytes()[at] != b'-') {
        return Err("uuid is improperly formatted".into());
    }
    match text.chars().find(|c| *c != '-' && !c.is_ascii_hexdigit()) {
        Some(bad) => Err(format!("encoding/hex: invalid byte: U+{:04X} '{bad}'", bad as u32)),
        None => Ok(()),
    }
}

/// Validates a node's name and ID.
///
/// # Errors
/// Returns `Must provide node` or `Bad node ID: ...`.
pub fn node(name: &str, id: &str) -> Result<()> {
    if name.is_empty() {
        return Err(Error::new("Must provide node"));
    }
    if !id.is_empty() {
        check_uuid(id).map_err(|reason| Error::new(format!("Bad node ID: {reason}")))?;
    }
    Ok(())
}

/// Limits the size of a node's name, addresses and metadata, which each of its service and check
/// records repeats.
///
/// # Errors
/// Returns a 400 error if they are too large.
pub fn node_length(name: &str, address: &str, maps: [&StringMap; 2]) -> Result<()> {
    let pairs = maps.into_iter().flatten().flatten().map(|(key, value)| key.len() + value.len());
    if name.len() + address.len() + pairs.sum::<usize>() > REPEATED_BYTES {
        return Err(Error::bad_request(format!(
            "Name, addresses and metadata of a node exceed {REPEATED_BYTES} bytes"
        )));
    }
    Ok(())
}

/// Returns the number of bytes that each check copies from its service.
pub fn repeated_bytes(service: &NodeService) -> usize {
    service.service.len() + service.id.len() + service.tags.iter().flatten().map(|tag| tag.len() + 1).sum::<usize>()
}

/// Limits the total size that a service's checks copy from it.
///
/// # Errors
/// Returns a 400 error if the copies would be too large.
pub fn checks_length(service: &NodeService, checks: usize) -> Result<()> {
    if !CheckBudget::default().charge(service, checks) {
        return Err(Error::bad_request(format!("Name and tags of the service are too long for {checks} checks")));
    }
    Ok(())
}

/// Rejects a registration whose checks would together copy more of the node's name than a request
/// may contain.
///
/// # Errors
/// Returns a 400 error if the copies would be too large.
pub fn node_checks_length(node: &str, checks: usize) -> Result<()> {
    if node.len().saturating_mul(checks) > REQUEST_BYTES {
        return Err(Error::bad_request(format!("Name of the node is too long for {checks} checks")));
    }
    Ok(())
}

/// Limits what the checks of one write copy from their services. Every stored check holds its
/// service's name and tags.
#[derive(Debug, Default)]
pub struct CheckBudget {
    bytes: usize,
    tags: usize,
}

impl CheckBudget {
    /// Maximum number of copied tags. Counted apart from their bytes, since an empty tag takes
    /// memory too.
    const MAX_TAGS: usize = 1 << 18;

    /// Adds `checks` checks of `service` and returns whether the total is still within the budget.
    pub fn charge(&mut self, service: &NodeService, checks: usize) -> bool {
        let tags = service.tags.as_ref().map_or(0, Vec::len);
        self.bytes = self.bytes.saturating_add(repeated_bytes(service).saturating_mul(checks));
        self.tags = self.tags.saturating_add(tags.saturating_mul(checks));
        self.bytes <= REQUEST_BYTES && self.tags <= Self::MAX_TAGS
    }
}

/// Returns whether an address is the unspecified (wildcard) address.
pub fn is_any_address(address: &str) -> bool {
    matches!(address, "0.0.0.0" | "::" | "[::]")
}

/// Validates a service instance for its kind and returns one message per violation.
pub fn service_errors(service: &NodeService) -> Vec<String> {
    let mut errors = Vec::new();
    if let Some(locality) = &service.locality
        && locality.region.is_empty()
        && !locality.zone.is_empty()
    {
        errors.push("zone cannot be set without region".into());
    }
    let is_gateway = GATEWAYS.contains(&service.kind.as_str());
    if service.kind == CONNECT_PROXY {
        proxy_errors(service, &mut errors);
    }
    if is_gateway {
        gateway_errors(service, &mut errors);
    }
    if (is_gateway || service.kind == CONNECT_PROXY) && !is_port(service.port) {
        errors.push(format!("Port {} of a {} is not between 1 and 65535", service.port, service.kind));
    }
    if let Some(sidecar) = &service.connect.sidecar_service {
        if field(sidecar, "ID").and_then(|id| id.as_str()).is_some_and(|id| !id.is_empty()) {
            errors.push("A SidecarService cannot specify an ID as this is managed by the agent".into());
        }
        let nested = field(sidecar, "Connect").and_then(|c| field(c, "SidecarService").or(field(c, "sidecar_service")));
        if nested.is_some_and(|nested| !nested.is_null()) {
            errors.push("A SidecarService cannot have a nested SidecarService".into());
        }
    }
    if repeated_bytes(service) > REPEATED_BYTES {
        errors.push(format!("ID, name and tags of a service exceed {REPEATED_BYTES} bytes"));
    }
    if service.connect.native && service.port == 0 && service.socket_path.is_empty() {
        errors.push("Port or SocketPath must be set for a Connect native service.".into());
    }
    errors
}

/// Returns the errors that the servers would report when anti-entropy syncs this sidecar. Its
/// defaults must already be filled in from its service.
pub fn sidecar_errors(sidecar: &NodeService) -> Vec<String> {
    let mut errors = service_errors(sidecar);
    errors.extend(sidecar.meta.as_ref().and_then(|meta| service_meta_error(&sidecar.kind, meta)));
    if is_any_address(&sidecar.address) {
        errors.push("Invalid service address".into());
    }
    errors
}

/// Returns whether a string has a character that Go's `unicode.IsPrint` rejects.
pub fn has_unprintable(text: &str) -> bool {
    text.bytes().any(|byte| byte < b' ' || byte == 0x7f)
        || (!text.is_ascii()
            && text.chars().filter(|character| !character.is_ascii()).any(|character| {
                // The leading letter keeps combining marks from counting as unprintable.
                String::from_iter(['a', character]).escape_debug().any(|escaped| escaped == '\\')
            }))
}

/// Returns the error for an invalid name in a config entry.
pub fn entry_name_error(name: &str) -> Option<String> {
    if name.len() > ENTRY_NAME_MAX {
        return Some(format!("is longer than {ENTRY_NAME_MAX} bytes"));
    }
    // Invalid UTF-8 decodes to U+FFFD, so different names would collide.
    let is_unprintable = has_unprintable(name) || name.contains(char::REPLACEMENT_CHARACTER);
    is_unprintable.then(|| format!("has characters that cannot be printed: {name:?}"))
}

/// Returns whether a string is a valid HTTP header name (RFC 9110 5.6.2).
pub fn is_header_name(name: &str) -> bool {
    let is_part = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    !name.is_empty() && name.bytes().all(is_part)
}

/// Returns whether a string could be a host name or an IP address.
pub fn is_host(text: &str) -> bool {
    let is_part = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:%".contains(&byte);
    !text.is_empty() && text.len() < 256 && text.bytes().all(is_part)
}

/// Returns whether a string is a dialable `host:port` or `[v6]:port`.
pub fn is_host_port(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let host = match host.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']'),
        None => Some(host).filter(|host| !host.contains(':')),
    };
    host.is_some_and(is_host) && port.parse::<u16>().is_ok_and(|port| port > 0)
}

/// Returns whether a number is a valid port, or 0 for none.
fn is_port(port: i64) -> bool {
    (0..=65535).contains(&port)
}

/// Looks up a member of a JSON object case-insensitively, as request bodies are decoded.
fn field<'a>(object: &'a serde_json::Value, name: &str) -> Option<&'a serde_json::Value> {
    object.as_object()?.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}

fn proxy_errors(service: &NodeService, errors: &mut Vec<String>) {
    let destination = service.proxy.destination_service_name.as_str();
    if destination.trim().is_empty() {
        errors.push("Proxy.DestinationServiceName must be non-empty for Connect proxy services".into());
    }
    if destination == "*" {
        errors.push("Proxy.DestinationServiceName must not be a wildcard for Connect proxy services".into());
    }
    if service.port == 0 && service.socket_path.is_empty() {
        errors.push(format!("Port or SocketPath must be set for a {}", service.kind));
    }
    if service.connect.native {
        errors.push("A Proxy cannot also be Connect Native, only typical services".into());
    }
    errors.extend(upstream_errors(&service.proxy.upstreams));
    expose_errors(&service.proxy, errors);
}

/// Validates a proxy's upstreams, individually and for duplicates.
pub fn upstream_errors(upstreams: &[Upstream]) -> Vec<String> {
    let mut errors = Vec::new();
    let (mut keys, mut addresses) = (BTreeSet::new(), BTreeSet::new());
    for upstream in upstreams {
        if let Some(error) = upstream_error(upstream) {
            errors.push(error);
            continue;
        }
        let key = upstream_key(upstream);
        if !keys.insert(key.clone()) {
            errors.push(format!("upstreams cannot contain duplicates of {key}"));
            continue;
        }
        if upstream.local_bind_port == 0 && upstream.local_bind_socket_path.is_empty() {
            continue;
        }
        let address = upstream_address(upstream);
        if addresses.contains(&address) && !upstream.centrally_configured {
            errors.push(format!(
                "upstreams cannot contain duplicates by local bind address and port or unix path; {address:?} is specified twice"
            ));
            continue;
        }
        addresses.insert(address);
    }
    errors
}

/// Returns the first error in one upstream.
fn upstream_error(upstream: &Upstream) -> Option<String> {
    let (port, socket) = (upstream.local_bind_port != 0, !upstream.local_bind_socket_path.is_empty());
    let is_declared_locally = !upstream.centrally_configured;
    if !matches!(upstream.destination_type.as_str(), "" | "service" | "prepared_query") {
        return Some(format!("unknown upstream destination type: {:?}", upstream.destination_type));
    }
    if !is_port(upstream.local_bind_port) {
        return Some(format!("upstream local bind port {} is not between 1 and 65535", upstream.local_bind_port));
    }
    let rules = [
        (upstream.destination_name.is_empty(), "upstream destination name cannot be empty"),
        (is_declared_locally && upstream.destination_name == "*", "upstream destination name cannot be a wildcard"),
        (
            !upstream.destination_peer.is_empty() && !upstream.datacenter.is_empty(),
            "upstream cannot specify both destination peer and datacenter",
        ),
        (
            is_declared_locally && !port && !socket,
            "upstream local bind port or local socket path must be defined and nonzero",
        ),
        (
            is_declared_locally && port && socket,
            "only one of upstream local bind port or local socket path can be defined and nonzero",
        ),
    ];
    rules.into_iter().find(|(broken, _)| *broken).map(|(_, text)| text.to_owned())
}

fn upstream_key(upstream: &Upstream) -> String {
    let kind = if upstream.destination_type.is_empty() { "service" } else { &upstream.destination_type };
    format!(
        "[type={kind:?}, name={:?}, partition={:?}, namespace={:?}, peer={:?}, datacenter={:?}]",
        upstream.destination_name,
        upstream.destination_partition,
        upstream.destination_namespace,
        upstream.destination_peer,
        upstream.datacenter
    )
}

fn upstream_address(upstream: &Upstream) -> String {
    if !upstream.local_bind_socket_path.is_empty() {
        return upstream.local_bind_socket_path.clone();
    }
    let host = if upstream.local_bind_address.is_empty() { "127.0.0.1" } else { &upstream.local_bind_address };
    if host.contains(':') {
        format!("[{host}]:{}", upstream.local_bind_port)
    } else {
        format!("{host}:{}", upstream.local_bind_port)
    }
}

fn expose_errors(proxy: &ConnectProxyConfig, errors: &mut Vec<String>) {
    let (mut paths, mut ports) = (BTreeSet::new(), BTreeSet::new());
    for exposed in &proxy.expose.paths {
        if exposed.path.is_empty() {
            errors.push("expose.paths: empty path exposed".into());
        }
        if !paths.insert(exposed.path.as_str()) {
            errors.push("expose.paths: duplicate paths exposed".into());
        }
        if !ports.insert(exposed.listener_port) {
            errors.push("expose.paths: duplicate listener ports exposed".into());
        }
        if !(1..=65535).contains(&exposed.listener_port) {
            errors.push(format!("expose.paths: invalid listener port: {}", exposed.listener_port));
        }
        let protocol = exposed.protocol.to_lowercase();
        if !protocol.is_empty() && !EXPOSE_PROTOCOLS.contains(&protocol.as_str()) {
            errors.push(format!(
                "protocol '{protocol}' not supported for path: {}, must be in: [{}]",
                exposed.path,
                EXPOSE_PROTOCOLS.join(" ")
            ));
        }
    }
}

fn gateway_errors(service: &NodeService, errors: &mut Vec<String>) {
    let kind = &service.kind;
    if service.port == 0 && !matches!(kind.as_str(), "ingress-gateway" | "api-gateway") {
        errors.push(format!("Port must be non-zero for a {kind}"));
    }
    if service.connect.sidecar_service.is_some() {
        errors.push(format!("A {kind} cannot have a sidecar service defined"));
    }
    let proxy = &service.proxy;
    let forbidden = [
        ("DestinationServiceName", !proxy.destination_service_name.is_empty()),
        ("DestinationServiceID", !proxy.destination_service_id.is_empty()),
        ("LocalServiceAddress", !proxy.local_service_address.is_empty()),
        ("LocalServicePort", proxy.local_service_port != 0),
        ("LocalServiceSocketPath", !proxy.local_service_socket_path.is_empty()),
        ("Upstreams", !proxy.upstreams.is_empty()),
    ];
    for (name, _) in forbidden.iter().filter(|(_, set)| *set) {
        errors.push(format!("The Proxy.{name} configuration is invalid for a {kind}"));
    }
}

/// Validates a service instance and fills in the default ID and weights.
///
/// # Errors
/// Returns the error list of `spec/http-api.md` 1.17, `Must provide service name ...` or `Invalid
/// service address`.
pub fn service(service: &mut NodeService) -> Result<()> {
    if let Some(list) = error_list(&service_errors(service)) {
        return Err(Error::new(list));
    }
    if service.service.is_empty() {
        let suffix = if service.id.is_empty() { "" } else { " when service ID is provided" };
        return Err(Error::new(format!("Must provide service name (Service.Service){suffix}")));
    }
    if service.id.is_empty() {
        service.id = service.service.clone();
    }
    if is_any_address(&service.address) {
        return Err(Error::new("Invalid service address"));
    }
    service.weights = Some(service.weights.filter(|w| weights_error(w).is_none()).unwrap_or_default());
    Ok(())
}

/// Returns the error for invalid DNS weights.
pub fn weights_error(weights: &Weights) -> Option<&'static str> {
    if weights.passing < 1 {
        return Some("Passing must be greater than 0");
    }
    if weights.warning < 0 {
        return Some("Warning must be greater or equal than 0");
    }
    if weights.passing > 65535 || weights.warning > 65535 {
        return Some("DNS Weight must be between 0 and 65535");
    }
    None
}

/// Returns the first error in metadata pairs. `extra` names one reserved key that is allowed
/// anyway.
pub fn meta_error(meta: &BTreeMap<String, String>, reserved_allowed: bool, extra: &str) -> Option<String> {
    if meta.len() > META_MAX_PAIRS {
        return Some(format!("Node metadata cannot contain more than {META_MAX_PAIRS} key/value pairs"));
    }
    meta.iter().find_map(|(key, value)| {
        let reason = if key.is_empty() {
            "Key cannot be blank".to_owned()
        } else if !key.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_' || b == b'-') {
            "Key contains invalid characters".to_owned()
        } else if key.len() > META_KEY_MAX {
            format!("Key is too long (limit: {META_KEY_MAX} characters)")
        } else if key.starts_with(META_RESERVED) && !reserved_allowed && key != extra {
            format!("Key prefix '{META_RESERVED}' is reserved for internal use")
        } else if value.len() > META_VALUE_MAX {
            format!("Value is too long (limit: {META_VALUE_MAX} characters)")
        } else {
            return None;
        };
        Some(format!("Couldn't load metadata pair ('{key}', '{value}'): {reason}"))
    })
}

/// Returns the first error in the metadata of a service instance of this kind.
pub fn service_meta_error(kind: &str, meta: &BTreeMap<String, String>) -> Option<String> {
    meta_error(meta, false, if kind == MESH_GATEWAY { WAN_FEDERATION } else { "" })
}

/// Fills in a check's defaults: its node, its ID (from the name), its kind and its status.
pub fn fill_check(check: &mut HealthCheck, node: &str) {
    if check.node.is_empty() {
        node.clone_into(&mut check.node);
    }
    if check.check_id.is_empty() {
        check.check_id = check.name.clone();
    }
    if check.kind.is_empty() {
        check_kind(&check.definition).clone_into(&mut check.kind);
    }
    if check.status.is_empty() {
        "critical".clone_into(&mut check.status);
    }
}

/// Returns the kind of check that a definition describes, or `""`.
fn check_kind(definition: &CheckDefinition) -> &'static str {
    let timed = definition.interval.0 > 0;
    let script = !definition.script_args.is_empty();
    let kinds = [
        ("grpc", timed && !definition.grpc.is_empty()),
        ("http", timed && !definition.http.is_empty()),
        ("ttl", definition.ttl.0 > 0),
        ("tcp", timed && !definition.tcp.is_empty()),
        ("udp", timed && !definition.udp.is_empty()),
        ("alias", !definition.alias_node.is_empty() || !definition.alias_service.is_empty()),
        ("docker", timed && script && !definition.docker_container_id.is_empty()),
        ("script", script),
        ("h2ping", timed && !definition.h2ping.is_empty()),
        ("os_service", timed && !definition.os_service.is_empty()),
    ];
    kinds.into_iter().find(|(_, is)| *is).map_or("", |(kind, _)| kind)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::GoDuration;

    fn proxy() -> NodeService {
        NodeService {
            kind: "connect-proxy".into(),
            service: "web-proxy".into(),
            port: 20000,
            proxy: ConnectProxyConfig { destination_service_name: "web".into(), ..Default::default() }.into(),
            ..Default::default()
        }
    }

    fn upstream(name: &str, port: i64) -> Upstream {
        Upstream { destination_name: name.into(), local_bind_port: port, ..Default::default() }
    }

    #[test]
    fn proxy_without_destination_and_port_reports_both_errors() {
        let mut service_row = proxy();
        service_row.port = 0;
        service_row.proxy.destination_service_name.clear();
        let error = service(&mut service_row).expect_err("refused");
        assert_eq!(
            error.message,
            "2 errors occurred:\n\t* Proxy.DestinationServiceName must be non-empty for Connect proxy services\n\t* Port or \
             SocketPath must be set for a connect-proxy\n\n"
        );
    }

    #[test]
    fn upstream_errors_match_consul() {
        let cases: [(Vec<Upstream>, &str); 6] = [
            (vec![upstream("", 1)], "upstream destination name cannot be empty"),
            (vec![upstream("db", 99999)], "upstream local bind port 99999 is not between 1 and 65535"),
            (vec![upstream("db", -1)], "upstream local bind port -1 is not between 1 and 65535"),
            (vec![upstream("db", 0)], "upstream local bind port or local socket path must be defined and nonzero"),
            (
                vec![upstream("db", 1), upstream("db", 2)],
                "upstreams cannot contain duplicates of [type=\"service\", name=\"db\", partition=\"\", namespace=\"\", \
                 peer=\"\", datacenter=\"\"]",
            ),
            (
                vec![upstream("db", 1234), upstream("cache", 1234)],
                "upstreams cannot contain duplicates by local bind address and port or unix path; \"127.0.0.1:1234\" is \
                 specified twice",
            ),
        ];
        for (upstreams, expected) in cases {
            let mut row = proxy();
            row.proxy.upstreams = upstreams;
            assert_eq!(service_errors(&row), [expected]);
        }
    }

    #[test]
    fn proxy_port_must_be_in_range() {
        for (port, expected) in
            [(65535, None), (65536, Some("Port 65536 of a connect-proxy is not between 1 and 65535"))]
        {
            assert_eq!(service_errors(&NodeService { port, ..proxy() }).first().map(String::as_str), expected);
        }
    }

    #[test]
    fn a_mesh_gateway_needs_a_port_and_no_proxy_settings() {
        let mut row = NodeService { kind: "mesh-gateway".into(), service: "gw".into(), ..Default::default() };
        row.proxy.local_service_port = 1;
        assert_eq!(
            service_errors(&row),
            [
                "Port must be non-zero for a mesh-gateway",
                "The Proxy.LocalServicePort configuration is invalid for a mesh-gateway"
            ]
        );
    }

    #[test]
    fn the_service_id_defaults_to_the_name_and_bad_weights_to_one() {
        let weights = Some(Weights { passing: 0, warning: 5 });
        let mut row = NodeService { service: "web".into(), weights, ..Default::default() };
        service(&mut row).expect("accepted");
        assert_eq!((row.id.as_str(), row.weights), ("web", Some(Weights::default())));
    }

    #[test]
    fn names_ids_and_addresses_are_required() {
        let error_for = |id: &str, name: &str, address: &str| {
            let mut row =
                NodeService { id: id.into(), service: name.into(), address: address.into(), ..Default::default() };
            service(&mut row).expect_err("refused").message
        };
        assert_eq!(error_for("", "", ""), "Must provide service name (Service.Service)");
        assert_eq!(error_for("x", "", ""), "Must provide service name (Service.Service) when service ID is provided");
        assert_eq!(error_for("x", "web", "0.0.0.0"), "Invalid service address");
        assert_eq!(node("", "").expect_err("refused").message, "Must provide node");
        assert_eq!(node("n", "abc").expect_err("refused").message, "Bad node ID: uuid string is wrong length");
    }

    #[test]
    fn metadata_pairs_are_limited() {
        let one = |key: &str, value: &str| meta_error(&BTreeMap::from([(key.into(), value.into())]), false, "");
        assert_eq!(
            one("consul-x", "1").as_deref(),
            Some("Couldn't load metadata pair ('consul-x', '1'): Key prefix 'consul-' is reserved for internal use")
        );
        assert_eq!(
            one("a b", "1").as_deref(),
            Some("Couldn't load metadata pair ('a b', '1'): Key contains invalid characters")
        );
        assert_eq!(one("a", "1"), None);
        assert_eq!(
            service_meta_error("mesh-gateway", &BTreeMap::from([("consul-wan-federation".into(), "1".into())])),
            None
        );
    }

    #[test]
    fn host_port_requires_a_valid_host_and_port() {
        for good in ["10.0.0.1:8503", "[::1]:8503", "servers.example:1"] {
            assert!(is_host_port(good), "{good}");
        }
        for bad in ["", "x", ":1", "x:", "x:0", "x:70000", "::1:8503", "[::1:1", "[]:1", "a b:1", "a/b:1"] {
            assert!(!is_host_port(bad), "{bad}");
        }
    }

    #[test]
    fn data_repeated_in_child_rows_is_bounded() {
        let tagged = |tags: usize| NodeService {
            service: "web".into(),
            tags: Some(vec!["x".repeat(99); tags]),
            ..Default::default()
        };
        assert!(service_errors(&tagged(650)).is_empty());
        assert_eq!(service_errors(&tagged(660)), ["ID, name and tags of a service exceed 65536 bytes"]);
        assert!(checks_length(&tagged(600), 60).is_ok());
        assert!(checks_length(&tagged(600), 80).is_err());
        let meta = |len: usize| Some(BTreeMap::from([("k".to_owned(), "x".repeat(len))]));
        assert!(node_length("n", "10.0.0.1", [&None, &meta(65_000)]).is_ok());
        assert!(node_length("n", "10.0.0.1", [&meta(40_000), &meta(30_000)]).is_err());
    }

    #[test]
    fn a_check_is_filled_in_from_its_name_and_definition() {
        let mut check = HealthCheck { name: "up".into(), ..Default::default() };
        check.definition =
            CheckDefinition { tcp: "a:1".into(), interval: GoDuration::secs(1), ..Default::default() }.into();
        fill_check(&mut check, "n1");
        assert_eq!(
            (check.node.as_str(), check.check_id.as_str(), check.kind.as_str(), check.status.as_str()),
            ("n1", "up", "tcp", "critical")
        );
    }
}
