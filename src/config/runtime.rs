//! [`RuntimeConfig`], the resolved and validated configuration that the other crates use. This file
//! declares the top-level settings (`spec/agent-config.md` 3).

use super::address::Resolver;
use super::decode::Tree;
use super::definition::{CheckDefinitionFile, ServiceDefinition};
use super::schema::{CHECK, SERVICE};
use super::setting::{rows, settings};
pub use super::settings::*;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use tribune_mesh::ConfigEntry;
use tribune_types::secret::hidden;
use tribune_types::{Cidr, GoDuration, Locality};

settings! {
    /// The configuration of a running agent.
    RuntimeConfig {
        /// Run as a server, which stores the cluster state and takes part in Raft.
        server: bool = false, Restart, "ServerMode";
        /// Node name. Defaults to the host name.
        node_name: String, Restart;
        /// Node ID, a UUID. If unset, one is generated and stored in `data_dir`.
        node_id: String, Restart;
        /// Generate a random node ID instead of deriving it from the host.
        disable_host_node_id: bool = true, Restart, "DisableHostNodeID";
        /// Name of the datacenter.
        datacenter: String = "dc1", Restart;
        /// The datacenter that is authoritative for ACLs and the service mesh CA. Defaults to
        /// `datacenter`.
        primary_datacenter: String, Restart;
        /// Key-value metadata for the node.
        node_meta: BTreeMap<String, String>, Reload, "NodeMeta";
        /// Directory for the agent's persistent state.
        data_dir: Option<PathBuf>, Restart;
        /// File to write the process ID to.
        pid_file: Option<PathBuf>, Restart, "PidFile";
        /// Bootstrap a cluster with this server alone.
        bootstrap: bool, Restart;
        /// Bootstrap the cluster once this many servers have joined.
        bootstrap_expect: u32, Restart;

        /// Listener ports.
        ports: Ports, Block;
        /// Ownership and mode of Unix sockets.
        unix_sockets: UnixSockets, Block;
        /// Return the WAN addresses of nodes and services to clients in other datacenters.
        translate_wan_addrs: bool, Restart, "TranslateWANAddrs";

        /// DNS domain that the agent serves.
        domain: String = "consul.", Restart;
        /// Additional DNS domain that the agent serves.
        alt_domain: String, Restart;
        /// DNS server settings.
        dns_config: DnsConfig, Block;
        /// Upstream DNS servers for names outside the agent's domains, as `host` or `host:port`.
        recursors: Vec<String>, Reload;
        /// HTTP API settings.
        http_config: HttpConfig, Block;
        /// Connection, rate and size limits. See [Limits](limits.md).
        limits: Limits, Block;
        /// Audit log settings. See [Audit log](audit.md).
        audit: AuditConfig, Block;
        /// Web UI settings.
        ui_config: UiConfig, Block, "UIConfig.";
        /// Allow unprintable characters in key and event names.
        disable_http_unprintable_char_filter: bool, Restart, "DisableHTTPUnprintableCharFilter";
        /// Wait time for a blocking query that does not specify `wait`.
        default_query_time: GoDuration = "300s", Restart, "DefaultQueryTime";
        /// Maximum wait time for a blocking query.
        max_query_time: GoDuration = "600s", Restart, "MaxQueryTime";
        /// Maximum staleness for HTTP service discovery queries, which any server may then serve.
        /// `0s` sends them to the leader.
        discovery_max_stale: GoDuration, Restart, "DiscoveryMaxStale";

        /// Metrics settings.
        telemetry: TelemetryConfig, Block, "Telemetry.";

        /// Watches, which run a handler when data changes. See
        /// [Configuration](configuration.md#reload).
        #[debug("{}", hidden(watches))]
        watches: Vec<Map<String, Value>>, Reload;
        /// Allow script checks, including those registered through the HTTP API.
        enable_script_checks: bool, Restart, "EnableRemoteScriptChecks";
        /// Allow script checks defined in configuration files. Implied by `enable_script_checks`.
        enable_local_script_checks: bool, Restart;
        /// Do not store check output.
        discard_check_output: bool, Reload, "DiscardCheckOutput";
        /// Maximum size of a check's output, in bytes.
        check_output_max_size: i64 = 4096, Restart, "CheckOutputMaxSize";
        /// Maximum delay before syncing a check to the servers when only its output has changed.
        check_update_interval: GoDuration = "5m", Restart, "CheckUpdateInterval";
        /// Ignore remote `exec` requests.
        disable_remote_exec: bool = true, Restart, "DisableRemoteExec";
        /// Whether to `allow` or `deny` service mesh traffic that matches no intention. Defaults to
        /// `acl.default_policy`.
        default_intention_policy: String, Restart;

        /// Raft and RPC timing.
        performance: PerformanceConfig, Block;
        /// Autopilot settings.
        autopilot: AutopilotSettings, Block;
        /// Leave the cluster gracefully on SIGTERM. Defaults to true on client agents and false on
        /// servers.
        leave_on_terminate: bool, Restart;
        /// Do not leave the cluster on SIGINT. Defaults to true on servers and false on client
        /// agents.
        skip_leave_on_interrupt: bool, Restart;
        /// Time after which a failed LAN member is removed.
        reconnect_timeout: GoDuration = "72h", Restart, "ReconnectTimeoutLAN";
        /// Time after which a failed WAN member is removed.
        reconnect_timeout_wan: GoDuration = "72h", Restart, "ReconnectTimeoutWAN";
        /// Overrides the `reconnect_timeout` that other members apply to this client agent.
        advertise_reconnect_timeout: GoDuration, Restart, "AdvertiseReconnectTimeout";
        /// A server that was offline for longer than this does not rejoin a cluster that has
        /// removed it. At least `6h`.
        server_rejoin_age_max: GoDuration = "168h", Restart, "ServerRejoinAgeMax";
        /// Minimum session TTL. `0s` means `10s`.
        session_ttl_min: GoDuration, Restart, "SessionTTLMin";
        /// Gossip encryption key: 16, 24 or 32 bytes, base64-encoded.
        #[debug("{}", hidden(encrypt))]
        encrypt: String, Restart, "EncryptKey";
        /// Reject unencrypted incoming gossip.
        encrypt_verify_incoming: bool = true, Restart, "EncryptVerifyIncoming";
        /// Encrypt outgoing gossip.
        encrypt_verify_outgoing: bool = true, Restart, "EncryptVerifyOutgoing";
        /// Keep the gossip keyring in memory instead of writing it to disk.
        disable_keyring_file: bool, Restart, "DisableKeyringFile";
        /// Disable network coordinates.
        disable_coordinates: bool = false, Restart, "DisableCoordinates";
        /// Reload automatically when a configuration file or certificate changes.
        auto_reload_config: bool, Restart, "AutoReloadConfig";

        /// ACL settings. See [Access control (ACLs)](acl.md).
        acl: AclConfig, Block;
        /// Automatic TLS certificates for client agents. See [TLS](tls.md).
        auto_encrypt: AutoEncrypt, Block;
        /// Automatic configuration of client agents. See [TLS](tls.md).
        auto_config: AutoConfig, Block;
        /// Use streaming instead of blocking queries to follow service health.
        use_streaming_backend: bool = true, Restart, "UseStreamingBackend";
    }
    parts {
        /// Log settings.
        log: LogConfig;
        /// Raft storage.
        raft: RaftSettings;
        /// Settings for joining a cluster.
        join: JoinConfig;
    }
    keys {
        /// IP address to bind for cluster traffic (RPC and gossip).
        "bind_addr": Text = "0.0.0.0", Restart;
        /// Space-separated IP addresses to bind for client interfaces such as HTTP and DNS.
        "client_addr": Text = "127.0.0.1", Restart;
        /// Per-listener overrides of `client_addr`.
        "addresses": Object(ADDRESSES), Block;
        /// Address advertised to other members. Defaults to `bind_addr`, or to the host's only
        /// private address.
        "advertise_addr": Text, Restart;
        /// IPv4 address advertised to other members.
        "advertise_addr_ipv4": Text, Restart;
        /// IPv6 address advertised to other members.
        "advertise_addr_ipv6": Text, Restart;
        /// Address advertised to other datacenters. Defaults to `advertise_addr`.
        "advertise_addr_wan": Text, Restart;
        /// IPv4 address advertised to other datacenters.
        "advertise_addr_wan_ipv4": Text, Restart;
        /// IPv6 address advertised to other datacenters.
        "advertise_addr_wan_ipv6": Text, Restart;
        /// Additional named addresses for the node.
        "tagged_addresses": TextMap, Restart;
        /// Bind address for LAN gossip. Defaults to `bind_addr`.
        "serf_lan": Text, Restart;
        /// Bind address for WAN gossip. Defaults to `bind_addr`.
        "serf_wan": Text, Restart;
        /// CIDR ranges allowed to take part in LAN gossip. If unset, all are allowed.
        "serf_lan_allowed_cidrs": Texts, Restart, "SerfAllowedCIDRsLAN";
        /// CIDR ranges allowed to take part in WAN gossip. If unset, all are allowed.
        "serf_wan_allowed_cidrs": Texts, Restart, "SerfAllowedCIDRsWAN";
        /// Gossip within the datacenter.
        "gossip_lan": Object(GOSSIP_LAN), Block, "GossipLAN";
        /// Gossip between datacenters.
        "gossip_wan": Object(GOSSIP_WAN), Block, "GossipWAN";
        /// The node's region and zone.
        "locality": Object(rows! {
            /// Region that the node runs in.
            "region": Text, Restart;
            /// Availability zone within the region.
            "zone": Text, Restart;
        }), Block;
        /// A service definition.
        "service": Object(SERVICE), Reload;
        /// A list of service definitions.
        "services": Objects(SERVICE), Reload;
        /// A health check definition.
        "check": Object(CHECK), Reload;
        /// A list of health check definitions.
        "checks": Objects(CHECK), Reload;
        /// TLS settings. See [TLS](tls.md).
        "tls": Object(TLS), Block;
        /// Default TLS server name for checks when `enable_agent_tls_for_checks` is set. Defaults
        /// to the node name.
        "server_name": Text, Reload, "ServerName";
        /// Present the agent's certificate in checks that use TLS.
        "enable_agent_tls_for_checks": Bool, Reload, "EnableAgentTLSForChecks";
        /// The agent's cache.
        "cache": Object(rows! {
            /// Maximum fetches per second for one cache entry. Unlimited if unset.
            "entry_fetch_rate": Float, Reload;
            /// Burst size for `cache.entry_fetch_rate`.
            "entry_fetch_max_burst": Int = 2, Reload;
        }), Block;
        /// The service mesh and its built-in CA. See [TLS](tls.md).
        "connect": Object(rows! {
            /// Enable the service mesh and its CA.
            "enabled": Bool = true, Restart;
            /// Run the sidecar proxies of local services inside the agent. See
            /// [Sidecar proxies](mesh-proxies.md#running-proxies-in-the-agent).
            "run_sidecars": Bool, Reload;
            /// Directories in which those proxies may use sockets and files. See
            /// [Sidecar proxies](mesh-proxies.md#unix-sockets-and-files).
            "allowed_proxy_dirs": Texts, Reload;
            /// CA provider: `consul`.
            "ca_provider": Text, Restart;
            /// Configuration for the CA provider.
            "ca_config": Free, Restart;
            /// Route all traffic to servers in other datacenters through mesh gateways. See
            /// [WAN federation through mesh gateways](mesh-federation.md).
            "enable_mesh_gateway_wan_federation": Bool, Restart;
            /// Enables serverless functions in Consul's service mesh.
            "enable_serverless_plugin": Bool, Unused;
        }), Block;
        /// Cluster peering. See [Cluster peering](mesh-peering.md).
        "peering": Object(rows! {
            /// Enable cluster peering.
            "enabled": Bool = true, Restart, "PeeringEnabled";
            /// Used only by Consul's own tests.
            "test_allow_peer_registrations": Bool, Unused;
        }), Block;
        /// Config entries. See [Config entries](mesh-config-entries.md).
        "config_entries": Object(rows! {
            /// Config entries that the leader creates if they do not exist.
            "bootstrap": FreeList, Restart;
        }), Block;
        /// RPC server settings.
        "rpc": Object(rows! {
            /// Serve the streaming endpoint. Defaults to true on servers.
            "enable_streaming": Bool, Restart;
        }), Block;
    }
    derived {
        /// Whether the agent runs with `-dev`.
        dev_mode: bool;
        /// The node's tagged addresses, both built-in (`lan`, `wan`, ...) and configured.
        tagged_addresses: BTreeMap<String, String>;
        /// Region and zone.
        locality: Option<Locality>;
        /// Cluster bind address.
        bind_addr: Option<IpAddr>;
        /// LAN advertise address.
        advertise_addr: Option<IpAddr>;
        /// WAN advertise address.
        advertise_addr_wan: Option<IpAddr>;
        /// Client addresses, as shown in the startup banner.
        client_addrs: Vec<String>;
        /// DNS listeners.
        dns_addrs: Vec<SocketAddr>;
        /// HTTP listeners.
        http_addrs: Vec<ListenAddr>;
        /// HTTPS listeners.
        https_addrs: Vec<ListenAddr>;
        /// Plaintext gRPC listeners.
        grpc_addrs: Vec<ListenAddr>;
        /// gRPC listeners with TLS.
        grpc_tls_addrs: Vec<ListenAddr>;
        /// Server RPC listener.
        rpc_bind_addr: Option<SocketAddr>;
        /// Advertised server RPC address.
        rpc_advertise_addr: Option<SocketAddr>;
        /// LAN gossip listener.
        serf_bind_addr_lan: Option<SocketAddr>;
        /// WAN gossip listener. `None` on clients or if the port is -1.
        serf_bind_addr_wan: Option<SocketAddr>;
        /// Advertised LAN gossip address.
        serf_advertise_addr_lan: Option<SocketAddr>;
        /// Advertised WAN gossip address.
        serf_advertise_addr_wan: Option<SocketAddr>;
        /// Networks allowed in LAN gossip; empty allows all.
        serf_lan_allowed_cidrs: Vec<Cidr>;
        /// Networks allowed in WAN gossip; empty allows all.
        serf_wan_allowed_cidrs: Vec<Cidr>;
        /// LAN gossip.
        gossip_lan: GossipConfig;
        /// WAN gossip.
        gossip_wan: GossipConfig;
        /// Services defined in configuration files.
        services: Vec<ServiceDefinition>;
        /// Checks defined in configuration files.
        checks: Vec<CheckDefinitionFile>;
        /// Minimum value of `deregister_critical_service_after`.
        check_deregister_interval_min: GoDuration;
        /// Interval between scans for critical services to deregister.
        check_reap_interval: GoDuration;
        /// Anti-entropy sync interval, before scaling by cluster size.
        ae_interval: GoDuration;
        /// Minimum interval between coordinate updates.
        sync_coordinate_interval_min: GoDuration;
        /// Target rate of coordinate updates per second across the cluster.
        sync_coordinate_rate_target: f64;
        /// Interval between server health checks.
        server_health_interval: GoDuration;
        /// `tls`, with `tls.defaults` applied to each protocol.
        tls: TlsConfig;
        /// `config_entries.bootstrap`.
        config_entries: Vec<ConfigEntry>;
        /// True if `connect.enabled` is set or another feature needs the CA.
        connect_enabled: bool;
        /// Whether servers of other datacenters are reached through mesh gateways
        /// (`connect.enable_mesh_gateway_wan_federation`).
        federates_through_gateways: bool;
        /// True if `peering.enabled` is set and the service mesh is enabled.
        peering_enabled: bool;
        /// True if `connect.run_sidecars` is set and the service mesh is enabled.
        run_sidecars: bool;
        /// `connect.allowed_proxy_dirs`.
        allowed_proxy_dirs: Vec<String>;
        /// The raw `connect` block.
        #[debug("{}", hidden(connect))]
        connect: Map<String, Value>;
        /// Maximum fetches per second for one cache entry. Infinite if unlimited.
        cache_entry_fetch_rate: f64;
        /// Burst size for `cache_entry_fetch_rate`.
        cache_entry_fetch_max_burst: usize;
        /// Streaming endpoint on servers.
        rpc_enable_streaming: bool;
        /// Invalid values that prevent startup but are skipped on reload.
        invalid_values: Vec<InvalidValue>;
        /// Files that were read, for `auto_reload_config`.
        config_files: Vec<PathBuf>;
        /// The inputs from which this configuration was resolved.
        #[debug("{}", hidden(origin))]
        origin: Origin;
    }
    with LEGACY_KEYS
}

/// Top-level keys that are ignored or deprecated.
const LEGACY_KEYS: &[super::setting::Key] = &[
    super::setting::Key::new("", super::setting::ValueType::Part(UNUSED), super::setting::Note::Plain),
    super::setting::Key::new("", super::setting::ValueType::Part(DEPRECATED), super::setting::Note::Plain),
];

/// An invalid value of a setting.
#[derive(Clone, derive_more::Debug, PartialEq, Eq)]
pub struct InvalidValue {
    /// Dotted path of the setting.
    pub path: &'static str,
    /// The invalid value.
    #[debug("{}", hidden(value))]
    pub value: String,
    /// The error message to report at startup.
    pub message: String,
}

/// The merged values and the host information used to resolve them. A reload reuses the host
/// information, so that changed interfaces cannot change a running agent's addresses.
#[derive(Clone, Default)]
pub struct Origin {
    /// The merged values of all sources.
    pub(crate) tree: Arc<Tree>,
    /// The host's name and interfaces at startup.
    pub(crate) host_info: Arc<Resolver>,
}

impl PartialEq for Origin {
    fn eq(&self, other: &Origin) -> bool {
        self.tree == other.tree
    }
}
