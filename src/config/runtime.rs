//! `RuntimeConfig`: what the rest of the house reads; every value is resolved and valid. The rows are the keys of a configuration
//! file that belong to no block (`spec/agent-config.md` 3).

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
        /// Be a server: keep the state and take part in the consensus.
        server: bool = false, Restart, "ServerMode";
        /// Name of the node; that of the machine unless set.
        node_name: String, Restart;
        /// Id of the node, a UUID; kept in `data_dir` unless set.
        node_id: String, Restart;
        /// Choose the id of the node at random and not by the machine.
        disable_host_node_id: bool = true, Restart, "DisableHostNodeID";
        /// Name of the datacenter.
        datacenter: String = "dc1", Restart;
        /// The datacenter whose access control and authority hold everywhere; its own unless set.
        primary_datacenter: String, Restart;
        /// Metadata of the node.
        node_meta: BTreeMap<String, String>, Reload, "NodeMeta";
        /// Where the state is kept.
        data_dir: Option<PathBuf>, Restart;
        /// File for the id of the process.
        pid_file: Option<PathBuf>, Restart, "PidFile";
        /// Found a cluster alone.
        bootstrap: bool, Restart;
        /// Found a cluster once this many servers are there.
        bootstrap_expect: u32, Restart;

        /// Ports.
        ports: Ports, Block;
        /// Ownership of unix sockets.
        unix_sockets: UnixSockets, Block;
        /// Tell other datacenters the WAN addresses of services and nodes.
        translate_wan_addrs: bool, Restart, "TranslateWANAddrs";

        /// DNS domain.
        domain: String = "consul.", Restart;
        /// Second DNS domain.
        alt_domain: String, Restart;
        /// DNS.
        dns_config: DnsConfig, Block;
        /// Name servers for all other names: `host` or `host:port`.
        recursors: Vec<String>, Reload;
        /// The HTTP API.
        http_config: HttpConfig, Block;
        /// Limits: [limits.md](limits.md).
        limits: Limits, Block;
        /// The audit log: [audit.md](audit.md).
        audit: AuditConfig, Block;
        /// The page under `/ui/`.
        ui_config: UiConfig, Block, "UIConfig.";
        /// Let unprintable characters into names of keys and events.
        disable_http_unprintable_char_filter: bool, Restart, "DisableHTTPUnprintableCharFilter";
        /// Wait of a blocking query that names none.
        default_query_time: GoDuration = "300s", Restart, "DefaultQueryTime";
        /// Longest wait of a blocking query.
        max_query_time: GoDuration = "600s", Restart, "MaxQueryTime";
        /// Oldest answer of any server to a question about services over HTTP; 0s asks the leader.
        discovery_max_stale: GoDuration, Restart, "DiscoveryMaxStale";

        /// Metrics.
        telemetry: TelemetryConfig, Block, "Telemetry.";

        /// Handlers that run when something changes: [configuration.md](configuration.md#reload).
        #[debug("{}", hidden(watches))]
        watches: Vec<Map<String, Value>>, Reload;
        /// Run scripts as checks, also those that come through the API.
        enable_script_checks: bool, Restart, "EnableRemoteScriptChecks";
        /// Run scripts of configuration files as checks; as `enable_script_checks` unless set.
        enable_local_script_checks: bool, Restart;
        /// Keep no output of checks.
        discard_check_output: bool, Reload, "DiscardCheckOutput";
        /// Most bytes of the output of a check.
        check_output_max_size: i64 = 4096, Restart, "CheckOutputMaxSize";
        /// How long a change of nothing but output may wait before the servers hear of it.
        check_update_interval: GoDuration = "5m", Restart, "CheckUpdateInterval";
        /// Do not run commands of `exec`.
        disable_remote_exec: bool = true, Restart, "DisableRemoteExec";
        /// What is decided about calls in the service mesh that no intention is about, `allow` or `deny`; as
        /// `acl.default_policy` unless set.
        default_intention_policy: String, Restart;

        /// Consensus times.
        performance: PerformanceConfig, Block;
        /// Care for servers.
        autopilot: AutopilotSettings, Block;
        /// Leave the cluster on SIGTERM; client agents do unless set.
        leave_on_terminate: bool, Restart;
        /// Do not leave on SIGINT; servers do not unless set.
        skip_leave_on_interrupt: bool, Restart;
        /// Time after which a failed member is forgotten.
        reconnect_timeout: GoDuration = "72h", Restart, "ReconnectTimeoutLAN";
        /// The same for servers of other datacenters.
        reconnect_timeout_wan: GoDuration = "72h", Restart, "ReconnectTimeoutWAN";
        /// Time after which others forget this client agent.
        advertise_reconnect_timeout: GoDuration, Restart, "AdvertiseReconnectTimeout";
        /// A server that was off for longer does not rejoin a cluster that has removed it. At least 6h.
        server_rejoin_age_max: GoDuration = "168h", Restart, "ServerRejoinAgeMax";
        /// Least TTL of a session; 0s means 10s.
        session_ttl_min: GoDuration, Restart, "SessionTTLMin";
        /// Key of gossip, base64 of 16, 24 or 32 bytes.
        #[debug("{}", hidden(encrypt))]
        encrypt: String, Restart, "EncryptKey";
        /// Refuse gossip that is not encrypted.
        encrypt_verify_incoming: bool = true, Restart, "EncryptVerifyIncoming";
        /// Encrypt gossip that is sent.
        encrypt_verify_outgoing: bool = true, Restart, "EncryptVerifyOutgoing";
        /// Keep keys of gossip in memory only.
        disable_keyring_file: bool, Restart, "DisableKeyringFile";
        /// Do not estimate distances.
        disable_coordinates: bool = false, Restart, "DisableCoordinates";
        /// Reload whenever a configuration file or certificate changes.
        auto_reload_config: bool, Restart, "AutoReloadConfig";

        /// Access control: [acl.md](acl.md).
        acl: AclConfig, Block;
        /// Certificates for client agents: [tls.md](tls.md).
        auto_encrypt: AutoEncrypt, Block;
        /// Configurations for client agents: [tls.md](tls.md).
        auto_config: AutoConfig, Block;
        /// Follow the health of services by a stream from the servers.
        use_streaming_backend: bool = true, Restart, "UseStreamingBackend";
    }
    parts {
        /// Log settings.
        log: LogConfig;
        /// Raft storage.
        raft: RaftSettings;
        /// Joining.
        join: JoinConfig;
    }
    keys {
        /// IP address that the cluster's ports listen on.
        "bind_addr": Text = "0.0.0.0", Restart;
        /// IP addresses that HTTP and DNS listen on, separated by spaces.
        "client_addr": Text = "127.0.0.1", Restart;
        /// Listeners with addresses of their own.
        "addresses": Object(ADDRESSES), Block;
        /// Address that other members are told; `bind_addr`, or the only private address, unless set.
        "advertise_addr": Text, Restart;
        /// The same, an IPv4 address.
        "advertise_addr_ipv4": Text, Restart;
        /// The same, an IPv6 address.
        "advertise_addr_ipv6": Text, Restart;
        /// Address that other datacenters are told; `advertise_addr` unless set.
        "advertise_addr_wan": Text, Restart;
        /// The same, an IPv4 address.
        "advertise_addr_wan_ipv4": Text, Restart;
        /// The same, an IPv6 address.
        "advertise_addr_wan_ipv6": Text, Restart;
        /// Further addresses of the node, by name.
        "tagged_addresses": TextMap, Restart;
        /// Address for LAN gossip; `bind_addr` unless set.
        "serf_lan": Text, Restart;
        /// Address for WAN gossip; `bind_addr` unless set.
        "serf_wan": Text, Restart;
        /// Networks that may take part in LAN gossip; all unless set.
        "serf_lan_allowed_cidrs": Texts, Restart, "SerfAllowedCIDRsLAN";
        /// Networks that may take part in WAN gossip; all unless set.
        "serf_wan_allowed_cidrs": Texts, Restart, "SerfAllowedCIDRsWAN";
        /// Gossip within the datacenter.
        "gossip_lan": Object(GOSSIP_LAN), Block, "GossipLAN";
        /// Gossip between datacenters.
        "gossip_wan": Object(GOSSIP_WAN), Block, "GossipWAN";
        /// Where the node is.
        "locality": Object(rows! {
            /// Region.
            "region": Text, Restart;
            /// Zone of the region.
            "zone": Text, Restart;
        }), Block;
        /// A service.
        "service": Object(SERVICE), Reload;
        /// Services.
        "services": Objects(SERVICE), Reload;
        /// A check.
        "check": Object(CHECK), Reload;
        /// Checks.
        "checks": Objects(CHECK), Reload;
        /// TLS: [tls.md](tls.md).
        "tls": Object(TLS), Block;
        /// Name that checks over TLS expect when they name none, with `enable_agent_tls_for_checks`; that of the node unless set.
        "server_name": Text, Reload, "ServerName";
        /// Checks over TLS show the agent's certificate.
        "enable_agent_tls_for_checks": Bool, Reload, "EnableAgentTLSForChecks";
        /// The agent's cache.
        "cache": Object(rows! {
            /// Times per second that one entry may be fetched; no limit unless set.
            "entry_fetch_rate": Float, Reload;
            /// How many of them may come at once.
            "entry_fetch_max_burst": Int = 2, Reload;
        }), Block;
        /// The built-in certificate authority: [tls.md](tls.md).
        "connect": Object(rows! {
            /// On.
            "enabled": Bool = true, Restart;
            /// Run the proxies of this agent's services in the agent: [mesh.md](mesh.md#proxies-that-the-agent-runs).
            "run_sidecars": Bool, Reload;
            /// Directories in which those proxies may use sockets and files: [mesh.md](mesh.md#sockets-and-files).
            "allowed_proxy_dirs": Texts, Reload;
            /// Who signs: `consul`.
            "ca_provider": Text, Restart;
            /// Its settings.
            "ca_config": Free, Restart;
            /// Servers reach those of other datacenters through mesh gateways only:
            /// [mesh.md](mesh.md#servers-that-reach-each-other-through-gateways).
            "enable_mesh_gateway_wan_federation": Bool, Restart;
            /// Functions of a cloud in the service mesh.
            "enable_serverless_plugin": Bool, Unused;
        }), Block;
        /// Clusters that use services of each other: [mesh.md](mesh.md#clusters-as-peers).
        "peering": Object(rows! {
            /// On.
            "enabled": Bool = true, Restart, "PeeringEnabled";
            /// For tests.
            "test_allow_peer_registrations": Bool, Unused;
        }), Block;
        /// Config entries: [mesh.md](mesh.md).
        "config_entries": Object(rows! {
            /// Entries that the leader creates if they are not there.
            "bootstrap": FreeList, Restart;
        }), Block;
        /// Streams of events.
        "rpc": Object(rows! {
            /// Servers offer them; they do unless set.
            "enable_streaming": Bool, Restart;
        }), Block;
    }
    made {
        /// `-dev`.
        dev_mode: bool;
        /// Tagged addresses of the node: `lan`, `wan`, ... and the user's.
        tagged_addresses: BTreeMap<String, String>;
        /// Region and zone.
        locality: Option<Locality>;
        /// Cluster bind address.
        bind_addr: Option<IpAddr>;
        /// LAN advertise address.
        advertise_addr: Option<IpAddr>;
        /// WAN advertise address.
        advertise_addr_wan: Option<IpAddr>;
        /// Client addresses, as in the banner.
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
        /// Server RPC address that others use.
        rpc_advertise_addr: Option<SocketAddr>;
        /// LAN gossip listener.
        serf_bind_addr_lan: Option<SocketAddr>;
        /// WAN gossip listener; none on clients or with a port of -1.
        serf_bind_addr_wan: Option<SocketAddr>;
        /// LAN gossip address that others use.
        serf_advertise_addr_lan: Option<SocketAddr>;
        /// WAN gossip address that others use.
        serf_advertise_addr_wan: Option<SocketAddr>;
        /// Networks allowed in LAN gossip; empty allows all.
        serf_lan_allowed_cidrs: Vec<Cidr>;
        /// Networks allowed in WAN gossip; empty allows all.
        serf_wan_allowed_cidrs: Vec<Cidr>;
        /// LAN gossip.
        gossip_lan: GossipConfig;
        /// WAN gossip.
        gossip_wan: GossipConfig;
        /// Services of the configuration files.
        services: Vec<ServiceDefinition>;
        /// Checks of the configuration files.
        checks: Vec<CheckDefinitionFile>;
        /// Least deregister_critical_service_after.
        check_deregister_interval_min: GoDuration;
        /// Time between looks for services to reap.
        check_reap_interval: GoDuration;
        /// Time between full syncs, before scaling.
        ae_interval: GoDuration;
        /// No coordinate is sent more often than this.
        sync_coordinate_interval_min: GoDuration;
        /// Coordinate updates per second of the whole cluster.
        sync_coordinate_rate_target: f64;
        /// Time between two looks at the health of the servers.
        server_health_interval: GoDuration;
        /// `tls`, with the defaults in each block.
        tls: TlsConfig;
        /// `config_entries.bootstrap`.
        config_entries: Vec<ConfigEntry>;
        /// `connect.enabled`, or something that needs the authority.
        connect_enabled: bool;
        /// Servers of other datacenters are reached through mesh gateways (`connect.enable_mesh_gateway_wan_federation`).
        federates_through_gateways: bool;
        /// `peering.enabled`, while the authority is on.
        peering_enabled: bool;
        /// `connect.run_sidecars`, while the authority is on.
        run_sidecars: bool;
        /// `connect.allowed_proxy_dirs`.
        allowed_proxy_dirs: Vec<String>;
        /// `connect` as given.
        #[debug("{}", hidden(connect))]
        connect: Map<String, Value>;
        /// Fetches per second of an entry of the cache; infinite without a limit.
        cache_entry_fetch_rate: f64;
        /// How many of them may come at once.
        cache_entry_fetch_max_burst: usize;
        /// Streaming endpoint on servers.
        rpc_enable_streaming: bool;
        /// Words that are none of those that a setting may have; an agent does not start with them.
        refused: Vec<Refused>;
        /// Files that were read, for `auto_reload_config`.
        config_files: Vec<PathBuf>;
        /// What this configuration was made from.
        #[debug("{}", hidden(origin))]
        origin: Origin;
    }
    with LATER
}

/// Keys of the file itself that nothing uses, and old ones.
const LATER: &[super::setting::Key] = &[
    super::setting::Key::new("", super::setting::ValueType::Part(UNUSED), super::setting::Note::Plain),
    super::setting::Key::new("", super::setting::ValueType::Part(OLD), super::setting::Note::Plain),
];

/// A word that a setting cannot have.
#[derive(Clone, derive_more::Debug, PartialEq, Eq)]
pub struct Refused {
    /// Its key.
    pub path: &'static str,
    /// The word.
    #[debug("{}", hidden(word))]
    pub word: String,
    /// What the start says.
    pub text: String,
}

/// The values of all sources, and what the machine said when they were resolved: a reload changes some of them and resolves
/// again, and what the machine says by then must not move an agent that runs.
#[derive(Clone, Default)]
pub struct Origin {
    /// The values, merged.
    pub(crate) tree: Arc<Tree>,
    /// The machine.
    pub(crate) machine: Arc<Resolver>,
}

impl PartialEq for Origin {
    fn eq(&self, other: &Origin) -> bool {
        self.tree == other.tree
    }
}
