//! The `DebugConfig` object of `/v1/agent/self`: the effective configuration under Consul's names,
//! sorted, with secrets redacted.

use serde_json::{Value, json};
use std::fmt::Display;
use std::net::SocketAddr;
use tribune_config::{ListenAddr, RuntimeConfig, TlsProtocol};

const HIDDEN: &str = "hidden";

/// Settings whose name contains one of these are redacted.
const SECRET_NAME_PARTS: [&str; 4] = ["Token", "Secret", "Password", "EncryptKey"];

fn to_string_value(value: impl Display) -> Value {
    Value::String(value.to_string())
}

fn address(address: Option<SocketAddr>) -> Value {
    address.map_or_else(|| json!(""), |address| to_string_value(format_args!("tcp://{address}")))
}

fn addresses(addresses: &[ListenAddr]) -> Value {
    let text = |address: &ListenAddr| match address {
        ListenAddr::Ip(address) => format!("tcp://{address}"),
        ListenAddr::Unix(path) => format!("unix://{}", path.display()),
    };
    addresses.iter().map(text).collect()
}

fn dns_addresses(addresses: &[SocketAddr]) -> Value {
    ["tcp", "udp"].iter().flat_map(|network| addresses.iter().map(move |a| format!("{network}://{a}"))).collect()
}

fn to_string_array<T: Display>(items: &[T]) -> Value {
    items.iter().map(ToString::to_string).collect()
}

/// Renders the TLS settings of one protocol.
fn tls(protocol: &TlsProtocol) -> Value {
    json!({
        "CAFile": protocol.ca_file,
        "CAPath": protocol.ca_path,
        "CertFile": protocol.cert_file,
        "CipherSuites": protocol.tls_cipher_suites,
        "KeyFile": HIDDEN,
        "UseAutoCert": protocol.use_auto_cert,
        "VerifyIncoming": protocol.verify_incoming,
        "VerifyOutgoing": protocol.verify_outgoing,
        "VerifyServerHostname": protocol.verify_server_hostname,
    })
}

/// Builds the document from the settings as configured and the values derived from them.
pub fn document(config: &RuntimeConfig, node_id: &str) -> Value {
    let mut document = config.debug_config();
    document.extend(derived_settings(config, node_id).into_iter().map(|(name, value)| (name.to_owned(), value)));
    let mut add = |block: &str, name: &str, value: Value| {
        if let Some(Value::Object(block)) = document.get_mut(block) {
            block.insert(name.to_owned(), value);
        }
    };
    add("Telemetry", "AllowedPrefixes", json!(config.telemetry.allowed_prefixes));
    add("Telemetry", "BlockedPrefixes", json!(config.telemetry.blocked_prefixes));
    add("UIConfig", "ContentPath", json!(config.ui_config.content_path));
    for (name, value) in &mut document {
        if value.is_string() && SECRET_NAME_PARTS.iter().any(|word| name.contains(word)) {
            *value = json!(HIDDEN);
        }
    }
    document.sort_keys();
    Value::Object(document)
}

fn derived_settings(c: &RuntimeConfig, node_id: &str) -> Vec<(&'static str, Value)> {
    let ip = |ip: Option<std::net::IpAddr>| ip.map_or_else(|| json!(""), to_string_value);
    let ttls = c.dns_config.service_ttl.iter().map(|(name, ttl)| (name.clone(), to_string_value(*ttl)));
    vec![
        ("ACLTokens", json!(HIDDEN)),
        ("AEInterval", to_string_value(c.ae_interval)),
        ("AdvertiseAddrLAN", ip(c.advertise_addr)),
        ("AdvertiseAddrWAN", ip(c.advertise_addr_wan)),
        ("BindAddr", ip(c.bind_addr)),
        ("Bootstrap", json!(c.bootstrap)),
        ("BootstrapExpect", json!(c.bootstrap_expect)),
        ("CheckDeregisterIntervalMin", to_string_value(c.check_deregister_interval_min)),
        ("CheckReapInterval", to_string_value(c.check_reap_interval)),
        ("Checks", c.checks.iter().map(|check| check.name.clone()).collect()),
        ("ClientAddrs", to_string_array(&c.client_addrs)),
        ("ConnectEnabled", json!(c.connect_enabled)),
        ("ConnectMeshGatewayWANFederationEnabled", json!(c.federates_through_gateways)),
        ("ConsulRaftElectionTimeout", to_string_value(c.performance.raft_election_timeout)),
        ("ConsulRaftHeartbeatTimeout", to_string_value(c.performance.raft_heartbeat_timeout)),
        ("ConsulRaftLeaderLeaseTimeout", to_string_value(c.performance.raft_leader_lease_timeout)),
        ("ConsulServerHealthInterval", to_string_value(c.server_health_interval)),
        ("DNSAddrs", dns_addresses(&c.dns_addrs)),
        ("DNSAltDomain", json!(c.alt_domain)),
        ("DNSDomain", json!(c.domain)),
        ("DNSPort", json!(c.ports.dns)),
        ("DNSRecursors", to_string_array(&c.recursors)),
        ("DNSServiceTTL", Value::Object(ttls.collect())),
        ("DataDir", json!(c.data_dir)),
        ("Datacenter", json!(c.datacenter)),
        ("DevMode", json!(c.dev_mode)),
        ("EnableLocalScriptChecks", json!(c.enable_local_script_checks)),
        ("GRPCAddrs", addresses(&c.grpc_addrs)),
        ("GRPCPort", json!(c.ports.grpc)),
        ("GRPCTLSAddrs", addresses(&c.grpc_tls_addrs)),
        ("GRPCTLSPort", json!(c.ports.grpc_tls)),
        ("HTTPAddrs", addresses(&c.http_addrs)),
        ("HTTPPort", json!(c.ports.http)),
        ("HTTPSAddrs", addresses(&c.https_addrs)),
        ("HTTPSPort", json!(c.ports.https)),
        ("LeaveOnTerm", json!(c.leave_on_terminate)),
        ("NodeID", json!(node_id)),
        ("NodeName", json!(c.node_name)),
        ("PrimaryDatacenter", json!(c.primary_datacenter)),
        ("RPCAdvertiseAddr", address(c.rpc_advertise_addr)),
        ("RPCBindAddr", address(c.rpc_bind_addr)),
        ("Revision", json!(tribune_types::version::REVISION)),
        ("SerfAdvertiseAddrLAN", address(c.serf_advertise_addr_lan)),
        ("SerfAdvertiseAddrWAN", address(c.serf_advertise_addr_wan)),
        ("SerfBindAddrLAN", address(c.serf_bind_addr_lan)),
        ("SerfBindAddrWAN", address(c.serf_bind_addr_wan)),
        ("SerfPortLAN", json!(c.ports.serf_lan)),
        ("SerfPortWAN", json!(c.ports.serf_wan)),
        ("ServerPort", json!(c.ports.server)),
        ("Services", c.services.iter().map(|service| service.service.service.clone()).collect()),
        ("SkipLeaveOnInt", json!(c.skip_leave_on_interrupt)),
        ("SyncCoordinateIntervalMin", to_string_value(c.sync_coordinate_interval_min)),
        ("SyncCoordinateRateTarget", json!(c.sync_coordinate_rate_target)),
        (
            "TLS",
            json!({ "GRPC": tls(&c.tls.grpc), "HTTPS": tls(&c.tls.https), "InternalRPC": tls(&c.tls.internal_rpc) }),
        ),
        ("TaggedAddresses", json!(c.tagged_addresses)),
        ("Version", json!(tribune_types::version::COMPATIBLE)),
        ("Watches", json!(c.watches.len())),
    ]
}
