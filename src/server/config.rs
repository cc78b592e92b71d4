//! Server configuration, with all defaults resolved.

use crate::ca::{AutoConfig, CaSettings};
use crate::port::limits::RequestLimits;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tribune_acl::AclSettings;
use tribune_mesh::ConfigEntry;
use tribune_raft::{MemoryDisk, SnapshotRules};
use tribune_rpc::ConnectionSettings;
use tribune_tls::Configurator;
use tribune_types::operator::AutopilotConfig;
use tribune_types::replicas::VersionRange;

/// The settings that can be reloaded at runtime.
#[derive(Clone, Copy, Debug)]
pub struct Reconfiguration {
    /// RPC rate limits.
    pub requests: RequestLimits,
    /// Maximum RPC connections per client address; 0 for no limit.
    pub max_conns_per_client: usize,
    /// Timeout for non-blocking RPCs to other servers.
    pub call_timeout: Duration,
    /// Raft snapshot thresholds.
    pub snapshots: SnapshotRules,
}

/// Settings of a server; [`ServerConfig::new`] gives the defaults of a production server.
#[derive(Clone)]
pub struct ServerConfig {
    /// Datacenter name.
    pub datacenter: String,
    /// Node name.
    pub node_name: String,
    /// Node id, a UUID; also the raft identity.
    pub node_id: String,
    /// Advertised RPC address.
    pub address: SocketAddr,
    /// Where raft keeps its files (`<data_dir>/raft`); none keeps everything in memory.
    pub data_dir: Option<PathBuf>,
    /// Storage that Raft uses when there is no data directory.
    pub memory: MemoryDisk,
    /// Whether to use the Raft timings and interval of `-dev`.
    pub dev: bool,
    /// Whether the server elects itself when it has no Raft state.
    pub bootstrap: bool,
    /// The agent will try to join other members. With `bootstrap`, an empty server then looks for
    /// an existing cluster before it creates one.
    pub has_join_addresses: bool,
    /// Number of servers to wait for before bootstrapping when there is no Raft state. With 0, the
    /// server waits to be added by a leader.
    pub bootstrap_expect: u32,
    /// Whether the server joins Raft as a non-voter.
    pub non_voter: bool,
    /// Multiplier for Raft's base timings, 1 to 10.
    pub raft_multiplier: u32,
    /// Raft snapshot thresholds.
    pub snapshots: SnapshotRules,
    /// Time between periodic replica checks; zero disables them.
    pub replica_check_interval: Duration,
    /// The cluster versions that this server advertises; at most those that this release supports.
    pub cluster_versions: VersionRange,
    /// Default wait time of a blocking query.
    pub default_query_time: Duration,
    /// Maximum wait time of a blocking query.
    pub max_query_time: Duration,
    /// How long a request waits for a leader.
    pub rpc_hold_timeout: Duration,
    /// Timeout for non-blocking RPCs to other servers.
    pub rpc_client_timeout: Duration,
    /// RPC rate limits (`limits.request_limits`).
    pub request_limits: RequestLimits,
    /// Connection pool settings for RPCs to other servers.
    pub connections: ConnectionSettings,
    /// How long a server keeps serving requests after it has left.
    pub leave_drain_time: Duration,
    /// Minimum session TTL.
    pub session_ttl_min: Duration,
    /// Minimum TTL of an expiring ACL token.
    pub acl_token_ttl_min: Duration,
    /// Maximum TTL of an expiring ACL token.
    pub acl_token_ttl_max: Duration,
    /// Raft entry size above which a warning is logged. The HTTP layer enforces the actual limit.
    pub raft_entry_warn_bytes: usize,
    /// How long tombstones are retained.
    pub tombstone_ttl: Duration,
    /// Tombstone expiry times are rounded up to a multiple of this.
    pub tombstone_granularity: Duration,
    /// Interval between batched writes of coordinate updates.
    pub coordinate_update_period: Duration,
    /// Maximum coordinates per Raft entry.
    pub coordinate_batch_size: usize,
    /// Maximum Raft entries per period. Excess updates are dropped.
    pub coordinate_max_batches: usize,
    /// Time between full reconciles of members with the catalog.
    pub reconcile_interval: Duration,
    /// Interval between autopilot's server health checks.
    pub server_health_interval: Duration,
    /// Interval between autopilot's promotion and removal passes.
    pub autopilot_interval: Duration,
    /// How long autopilot waits before removing an unresponsive server that has not been replaced.
    pub dead_server_timeout: Duration,
    /// Initial autopilot configuration, stored if none exists yet.
    pub autopilot: AutopilotConfig,
    /// Interval between checks that all local servers have joined the WAN pool.
    pub wan_flood_interval: Duration,
    /// ACL settings.
    pub acl: AclSettings,
    /// Connect CA settings, or `None` if `connect.enabled` is false.
    pub connect: Option<CaSettings>,
    /// Whether cluster peering is enabled (`peering.enabled`). Requires the CA.
    pub peering: bool,
    /// Whether there is a gRPC TLS port, which peers use to reach this server.
    pub grpc_tls: bool,
    /// Whether to allow connections that match no intention (`default_intention_policy`). `None`
    /// follows the default ACL policy.
    pub allow_without_intention: Option<bool>,
    /// Config entries that the leader creates if they are missing (`config_entries.bootstrap`).
    pub config_entries: Vec<ConfigEntry>,
    /// Whether to issue certificates to agents that have none (`auto_encrypt.allow_tls`).
    pub auto_encrypt: bool,
    /// Auto-config settings, if enabled (`auto_config.authorization`).
    pub auto_config: Option<Arc<AutoConfig>>,
    /// TLS configuration for all ports.
    pub tls: Arc<Configurator>,
}

impl ServerConfig {
    /// Creates a production configuration with Consul's defaults (`spec/semantics.md` 9, 11.4,
    /// 12.1, 14, 16.1, 23.1).
    pub fn new(
        datacenter: impl Into<String>,
        node_name: impl Into<String>,
        node_id: impl Into<String>,
        address: SocketAddr,
    ) -> ServerConfig {
        ServerConfig {
            datacenter: datacenter.into(),
            node_name: node_name.into(),
            node_id: node_id.into(),
            address,
            data_dir: None,
            memory: MemoryDisk::default(),
            dev: false,
            bootstrap: false,
            has_join_addresses: false,
            bootstrap_expect: 0,
            non_voter: false,
            raft_multiplier: 5,
            snapshots: SnapshotRules::default(),
            replica_check_interval: Duration::from_secs(3600),
            cluster_versions: tribune_state::version::SUPPORTED,
            default_query_time: Duration::from_secs(300),
            max_query_time: Duration::from_secs(600),
            rpc_hold_timeout: Duration::from_secs(7),
            rpc_client_timeout: Duration::from_secs(60),
            request_limits: RequestLimits::default(),
            connections: ConnectionSettings {
                idle_streams: 64,
                idle_limit: Duration::from_secs(120),
                ..ConnectionSettings::default()
            },
            leave_drain_time: Duration::from_secs(5),
            session_ttl_min: Duration::from_secs(10),
            acl_token_ttl_min: Duration::from_secs(60),
            acl_token_ttl_max: Duration::MAX,
            raft_entry_warn_bytes: 1 << 20,
            tombstone_ttl: Duration::from_secs(15 * 60),
            tombstone_granularity: Duration::from_secs(30),
            coordinate_update_period: Duration::from_secs(5),
            coordinate_batch_size: 128,
            coordinate_max_batches: 5,
            reconcile_interval: Duration::from_secs(60),
            server_health_interval: Duration::from_secs(2),
            autopilot_interval: Duration::from_secs(10),
            dead_server_timeout: Duration::from_secs(300),
            autopilot: AutopilotConfig::default(),
            wan_flood_interval: Duration::from_secs(60),
            acl: AclSettings::default(),
            connect: None,
            peering: false,
            grpc_tls: false,
            allow_without_intention: None,
            config_entries: Vec::new(),
            auto_encrypt: false,
            auto_config: None,
            tls: Arc::new(Configurator::plain()),
        }
    }

    /// Returns whether an empty server with `bootstrap` first looks for an existing cluster. One
    /// that has nothing to join and that no other machine can reach starts without that delay.
    pub(super) fn looks_for_cluster(&self) -> bool {
        let ip = self.address.ip();
        let is_local = self.dev || ip == Ipv4Addr::LOCALHOST || ip == Ipv6Addr::LOCALHOST;
        self.bootstrap && (self.has_join_addresses || !is_local)
    }

    /// Returns true if the RPC port accepts client certificates issued by the Connect CA.
    pub(super) fn trusts_connect_ca(&self) -> bool {
        self.connect.is_some() && (self.auto_encrypt || self.auto_config.is_some())
    }
}
