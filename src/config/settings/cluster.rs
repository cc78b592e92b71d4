//! Settings for joining, gossip and Raft: `retry_*`, `gossip_lan`, `gossip_wan`, `performance`,
//! `autopilot` and `raft_*`.

use super::deprecated;
use crate::reader::Reader;
use crate::setting::{Key, join, rows, settings};
use tribune_types::GoDuration;
use tribune_types::secret::hidden;

settings! {
    /// Settings for joining a cluster (`spec/agent-config.md` 6).
    JoinConfig {
        /// Addresses of members of this datacenter to join at startup. The agent retries until a
        /// join succeeds.
        #[debug("{}", hidden(retry_join))]
        retry_join: Vec<String>, Restart, "RetryJoinLAN";
        /// Addresses of servers in other datacenters to join at startup.
        #[debug("{}", hidden(retry_join_wan))]
        retry_join_wan: Vec<String>, Restart, "RetryJoinWAN";
        /// Mesh gateways (`host:port`) through which servers in a secondary datacenter first reach
        /// the primary. See [WAN federation through mesh gateways](mesh-federation.md).
        primary_gateways: Vec<String>, Restart, "PrimaryGateways";
        /// Interval between LAN join attempts.
        retry_interval: GoDuration = "30s", Restart, "RetryJoinIntervalLAN";
        /// Interval between WAN join attempts.
        retry_interval_wan: GoDuration = "30s", Restart, "RetryJoinIntervalWAN";
        /// Maximum number of LAN join attempts. 0 means unlimited.
        retry_max: u64, Restart, "RetryJoinMaxAttemptsLAN";
        /// Maximum number of WAN join attempts. 0 means unlimited.
        retry_max_wan: u64, Restart, "RetryJoinMaxAttemptsWAN";
        /// Rejoin the last known members at startup, even after a graceful leave.
        rejoin_after_leave: bool, Restart, "RejoinAfterLeave";
    }
}

/// The `gossip_lan` or `gossip_wan` block.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GossipConfig {
    /// Nodes gossiped to at each interval.
    pub gossip_nodes: usize,
    /// Time between gossip messages.
    pub gossip_interval: GoDuration,
    /// Time between probes.
    pub probe_interval: GoDuration,
    /// Time to wait for a probe's ack.
    pub probe_timeout: GoDuration,
    /// Multiplier for the suspicion timeout.
    pub suspicion_mult: u32,
    /// Multiplier for the number of retransmissions.
    pub retransmit_mult: u32,
}

impl GossipConfig {
    /// Reads the settings of the named gossip pool.
    pub(crate) fn read(r: &Reader<'_>, pool: &str) -> GossipConfig {
        GossipConfig {
            gossip_nodes: r.count(&join(pool, "gossip_nodes")),
            gossip_interval: r.valid_duration(&join(pool, "gossip_interval")),
            probe_interval: r.valid_duration(&join(pool, "probe_interval")),
            probe_timeout: r.valid_duration(&join(pool, "probe_timeout")),
            suspicion_mult: r.count(&join(pool, "suspicion_mult")),
            retransmit_mult: r.count(&join(pool, "retransmit_mult")),
        }
    }
}

/// Declares the keys of a gossip pool. LAN and WAN differ only in their defaults.
macro_rules! gossip {
    ($interval:literal, $probe:literal, $timeout:literal, $suspicion:literal) => {
        rows! {
            /// Number of random members to gossip to in each interval.
            "gossip_nodes": Int = 3, Restart, "GossipNodes";
            /// Interval between gossip messages.
            "gossip_interval": Duration = $interval, Restart, "GossipInterval";
            /// Interval between failure detection probes.
            "probe_interval": Duration = $probe, Restart, "ProbeInterval";
            /// Time to wait for a probe's ack.
            "probe_timeout": Duration = $timeout, Restart, "ProbeTimeout";
            /// Multiplier for the time a suspect member has to refute the suspicion before it is
            /// declared dead.
            "suspicion_mult": Int = $suspicion, Restart, "SuspicionMult";
            /// Multiplier for the number of times a gossip message is retransmitted.
            "retransmit_mult": Int = 4, Restart, "RetransmitMult";
        }
    };
}

/// `gossip_lan`.
pub(crate) const GOSSIP_LAN: &[Key] = gossip!("200ms", "1s", "500ms", 4);
/// `gossip_wan`.
pub(crate) const GOSSIP_WAN: &[Key] = gossip!("500ms", "5s", "3s", 6);

settings! {
    /// The `performance` block and the Raft timeouts derived from it (`spec/agent-config.md` 4.2).
    PerformanceConfig {
        /// Multiplier for Raft timeouts, from 1 to 10. Use higher values for slow disks or
        /// networks.
        raft_multiplier: u32 = 5, Restart;
        /// How long a leaving server continues to serve requests.
        leave_drain_time: GoDuration = "5s", Restart, "LeaveDrainTime";
        /// How long a request waits for a leader to be elected.
        rpc_hold_timeout: GoDuration = "7s", Restart, "RPCHoldTimeout";
    }
    keys {
        /// Interval between gRPC keepalive pings. At least `1s`.
        "grpc_keepalive_interval": Duration = "30s", Unused;
        /// Timeout for a gRPC keepalive ping. At least `1s`.
        "grpc_keepalive_timeout": Duration = "20s", Unused;
        /// Balances xDS streams across servers.
        "enable_xds_load_balancing": Bool = true, Unused;
    }
    derived {
        /// Raft election timeout.
        raft_election_timeout: GoDuration;
        /// Raft heartbeat timeout.
        raft_heartbeat_timeout: GoDuration;
        /// Raft leader lease.
        raft_leader_lease_timeout: GoDuration;
    }
}

settings! {
    /// Raft storage settings.
    RaftSettings {
        /// Raft protocol version. Must be 3.
        raft_protocol: i64 = 3, Restart, "RaftProtocol";
        /// Number of new Raft log entries that triggers a snapshot.
        raft_snapshot_threshold: u64 = 16384, Reload, "RaftSnapshotThreshold";
        /// Interval between checks for whether a snapshot is due. Jitter extends each wait to at
        /// most twice this value.
        raft_snapshot_interval: GoDuration = "30s", Reload, "RaftSnapshotInterval";
        /// Number of log entries retained after a snapshot, so that lagging followers can catch up.
        raft_trailing_logs: u64 = 10000, Reload, "RaftTrailingLogs";
        /// Time between replica checks, which compare the state of the servers; `0s` disables them.
        /// The leader's value applies.
        raft_verify_interval: GoDuration = "1h", Restart;
    }
}

settings! {
    /// The `autopilot` block, which sets the initial values of the cluster's autopilot
    /// configuration.
    AutopilotSettings {
        /// Remove failed servers once they have been replaced.
        cleanup_dead_servers: bool = true, Restart, "AutopilotCleanupDeadServers";
        /// Maximum time since last contact with the leader before a server is considered unhealthy.
        last_contact_threshold: GoDuration = "200ms", Restart, "AutopilotLastContactThreshold";
        /// Maximum number of log entries by which a healthy server may lag the leader.
        max_trailing_logs: u64 = 250, Restart, "AutopilotMaxTrailingLogs";
        /// Minimum number of servers. Autopilot does not remove servers below this count.
        min_quorum: u32 = 0, Restart, "AutopilotMinQuorum";
        /// How long a new server must be healthy before it becomes a voter.
        server_stabilization_time: GoDuration = "10s", Restart, "AutopilotServerStabilizationTime";
        /// Time after which a failed server is removed even without a replacement. The leader's
        /// value applies.
        dead_server_timeout: GoDuration = "5m", Restart;
    }
    with deprecated::AUTOPILOT
}
