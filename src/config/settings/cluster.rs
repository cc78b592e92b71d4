//! Joining, gossip and consensus: `retry_*`, `gossip_lan`, `gossip_wan`, `performance`, `autopilot`, `raft_*`.

use super::old;
use crate::reader::Reader;
use crate::setting::{Key, join, rows, settings};
use tribune_types::GoDuration;
use tribune_types::secret::hidden;

settings! {
    /// Joining (`spec/agent-config.md` 6).
    JoinConfig {
        /// Addresses of members of the datacenter; the agent tries until one lets it in.
        #[debug("{}", hidden(retry_join))]
        retry_join: Vec<String>, Restart, "RetryJoinLAN";
        /// Addresses of servers of other datacenters.
        #[debug("{}", hidden(retry_join_wan))]
        retry_join_wan: Vec<String>, Restart, "RetryJoinWAN";
        /// Mesh gateways of the primary datacenter, `host:port`, through which the servers of another one find it:
        /// [mesh.md](mesh.md#servers-that-reach-each-other-through-gateways).
        primary_gateways: Vec<String>, Restart, "PrimaryGateways";
        /// Time between tries.
        retry_interval: GoDuration = "30s", Restart, "RetryJoinIntervalLAN";
        /// Time between tries to join other datacenters.
        retry_interval_wan: GoDuration = "30s", Restart, "RetryJoinIntervalWAN";
        /// Tries before the agent gives up; 0 for no limit.
        retry_max: u64, Restart, "RetryJoinMaxAttemptsLAN";
        /// The same for other datacenters.
        retry_max_wan: u64, Restart, "RetryJoinMaxAttemptsWAN";
        /// Join the last known members after a leave.
        rejoin_after_leave: bool, Restart, "RejoinAfterLeave";
    }
}

/// `gossip_lan` or `gossip_wan`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GossipConfig {
    /// Nodes gossiped to at each interval.
    pub gossip_nodes: usize,
    /// Time between gossip messages.
    pub gossip_interval: GoDuration,
    /// Time between probes.
    pub probe_interval: GoDuration,
    /// Time limit of a probe.
    pub probe_timeout: GoDuration,
    /// Suspicion time factor.
    pub suspicion_mult: u32,
    /// Retransmit factor.
    pub retransmit_mult: u32,
}

impl GossipConfig {
    /// The settings of a pool.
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

/// The two pools have the same keys and other defaults.
macro_rules! gossip {
    ($interval:literal, $probe:literal, $timeout:literal, $suspicion:literal) => {
        rows! {
            /// Members that are told news at each interval.
            "gossip_nodes": Int = 3, Restart, "GossipNodes";
            /// Time between telling news.
            "gossip_interval": Duration = $interval, Restart, "GossipInterval";
            /// Time between two looks at whether a member is alive.
            "probe_interval": Duration = $probe, Restart, "ProbeInterval";
            /// Time in which it must answer.
            "probe_timeout": Duration = $timeout, Restart, "ProbeTimeout";
            /// Factor on the time in which a member that does not answer can object to being called dead.
            "suspicion_mult": Int = $suspicion, Restart, "SuspicionMult";
            /// Factor on how often news is passed on.
            "retransmit_mult": Int = 4, Restart, "RetransmitMult";
        }
    };
}

/// `gossip_lan`.
pub(crate) const GOSSIP_LAN: &[Key] = gossip!("200ms", "1s", "500ms", 4);
/// `gossip_wan`.
pub(crate) const GOSSIP_WAN: &[Key] = gossip!("500ms", "5s", "3s", 6);

settings! {
    /// `performance` and the raft timing it gives (`spec/agent-config.md` 4.2).
    PerformanceConfig {
        /// Scales the times of the consensus, 1 to 10: higher for slow disks and networks.
        raft_multiplier: u32 = 5, Restart;
        /// Time that a leaving server keeps answering.
        leave_drain_time: GoDuration = "5s", Restart, "LeaveDrainTime";
        /// Time that a request waits for a leader.
        rpc_hold_timeout: GoDuration = "7s", Restart, "RPCHoldTimeout";
    }
    keys {
        /// Time between signs of life on gRPC connections, at least 1s.
        "grpc_keepalive_interval": Duration = "30s", Unused;
        /// Time in which they must be answered, at least 1s.
        "grpc_keepalive_timeout": Duration = "20s", Unused;
        /// Spread proxies over the servers.
        "enable_xds_load_balancing": Bool = true, Unused;
    }
    made {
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
        /// Version of the protocol of the consensus: 3.
        raft_protocol: i64 = 3, Restart, "RaftProtocol";
        /// New entries of the log after which a server takes a snapshot.
        raft_snapshot_threshold: u64 = 16384, Reload, "RaftSnapshotThreshold";
        /// Time between looks at whether one is due; each wait is up to twice as long.
        raft_snapshot_interval: GoDuration = "30s", Reload, "RaftSnapshotInterval";
        /// Entries that are kept behind a snapshot for servers that lag.
        raft_trailing_logs: u64 = 10000, Reload, "RaftTrailingLogs";
        /// Time between replica checks, which compare the state of the servers; `0s` disables them. The leader's value applies.
        raft_verify_interval: GoDuration = "1h", Restart;
    }
}

settings! {
    /// `autopilot`: initial values of the cluster's configuration.
    AutopilotSettings {
        /// Failed servers are removed once another has taken their place.
        cleanup_dead_servers: bool = true, Restart, "AutopilotCleanupDeadServers";
        /// Longest silence of a healthy server.
        last_contact_threshold: GoDuration = "200ms", Restart, "AutopilotLastContactThreshold";
        /// How many entries of the log a healthy server may lack.
        max_trailing_logs: u64 = 250, Restart, "AutopilotMaxTrailingLogs";
        /// Servers that are never removed below this number.
        min_quorum: u32 = 0, Restart, "AutopilotMinQuorum";
        /// Time that a new server must be healthy before it votes.
        server_stabilization_time: GoDuration = "10s", Restart, "AutopilotServerStabilizationTime";
        /// Silence after which a failed server is removed though no other has taken its place. The value of the server that leads counts.
        dead_server_timeout: GoDuration = "5m", Restart;
    }
    with old::AUTOPILOT
}
