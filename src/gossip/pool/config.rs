//! Settings of a running pool.

use super::GatewayTransport;
use crate::serf::{Logger, MergeCheck, Tags};
use crate::swim::Timing;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tribune_types::Cidr;

/// Settings of a pool.
#[derive(Clone)]
pub struct PoolConfig {
    /// Name of this node in the pool.
    pub name: String,
    /// Bind address for UDP and TCP. Port 0 picks a free port.
    pub bind: SocketAddr,
    /// Address advertised to other members. An unspecified IP or port 0 defaults to the bound one.
    pub advertise: SocketAddr,
    /// Tags of the local node.
    pub tags: Tags,
    /// Delegate protocol version: 4 for Consul agents, 5 for a standalone Serf agent.
    pub delegate_version: u8,
    /// Probe, gossip and push/pull timing.
    pub timing: Timing,
    /// Keys of 16, 24 or 32 bytes, the primary one first; empty for no encryption.
    pub keys: Vec<Vec<u8>>,
    /// File that changes of the keyring are saved to.
    pub keyring_file: Option<PathBuf>,
    /// Whether to reject unencrypted traffic.
    pub verify_incoming: bool,
    /// Whether to encrypt outgoing traffic.
    pub verify_outgoing: bool,
    /// Whether to compress outgoing traffic.
    pub compression: bool,
    /// Path of the Serf snapshot, used to rejoin after a restart.
    pub snapshot_path: Option<PathBuf>,
    /// Whether to rejoin the members in the snapshot even after a graceful leave.
    pub rejoin_after_leave: bool,
    /// Delay before rejoining the members in the snapshot, so that another join can succeed first.
    pub rejoin_delay: Duration,
    /// Time after which a failed member is reaped.
    pub reconnect_timeout: Duration,
    /// Time after which a member that left is reaped.
    pub tombstone_timeout: Duration,
    /// Networks from which members are accepted. Empty allows all.
    pub allowed_cidrs: Vec<Cidr>,
    /// Whether to resolve a name conflict by querying the pool, and shut down if the other node
    /// wins.
    pub resolve_conflicts: bool,
    /// Callback that decides which members are admitted.
    pub merge_check: Option<MergeCheck>,
    /// Whether to disable network coordinates.
    pub disable_coordinates: bool,
    /// Maximum size of a user event in bytes, at most 9216.
    pub event_size_limit: usize,
    /// How long a leave waits at the end for the announcement to propagate.
    pub leave_propagate_delay: Duration,
    /// How long a leave waits for its broadcasts to be sent.
    pub broadcast_timeout: Duration,
    /// Lower bound on the maximum depth of each broadcast queue (`spec/gossip.md` 4.6).
    pub min_queue_depth: usize,
    /// Capacity of each subscriber's event channel.
    pub event_channel_size: usize,
    /// Transport for members that are only reachable through mesh gateways.
    pub gateway_transport: Option<Arc<dyn GatewayTransport>>,
    /// Name of the pool in the log.
    pub log: Logger,
    /// Value of the label `network` of metrics; `lan` or `wan`.
    pub network: &'static str,
}

impl PoolConfig {
    /// Returns the default LAN pool settings for a node name and bind address.
    pub fn new(name: impl Into<String>, bind: SocketAddr) -> PoolConfig {
        PoolConfig {
            name: name.into(),
            bind,
            advertise: SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0),
            tags: Tags::new(),
            delegate_version: 4,
            timing: Timing::lan(),
            keys: Vec::new(),
            keyring_file: None,
            verify_incoming: true,
            verify_outgoing: true,
            compression: true,
            snapshot_path: None,
            rejoin_after_leave: false,
            rejoin_delay: Duration::ZERO,
            reconnect_timeout: Duration::from_secs(72 * 3600),
            tombstone_timeout: Duration::from_secs(24 * 3600),
            allowed_cidrs: Vec::new(),
            resolve_conflicts: false,
            merge_check: None,
            disable_coordinates: false,
            event_size_limit: 512,
            leave_propagate_delay: Duration::from_secs(3),
            broadcast_timeout: Duration::from_secs(5),
            min_queue_depth: 4096,
            event_channel_size: 2048,
            gateway_transport: None,
            log: Logger::ServerLan,
            network: "lan",
        }
    }
}

impl fmt::Debug for PoolConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PoolConfig").field("name", &self.name).field("bind", &self.bind).finish_non_exhaustive()
    }
}
