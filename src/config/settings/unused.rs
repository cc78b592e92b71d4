//! Consul settings that Tribune accepts and ignores: unsupported features, settings for other
//! products, and Consul's internal constants.

use crate::setting::{Key, Note, ValueType, rows};

/// `raft_logstore.boltdb`.
pub const BOLTDB: &[Key] = &[
    Key::new(
        "",
        ValueType::Part(rows! {
            /// Disables syncing BoltDB's freelist to disk.
            "no_freelist_sync": Bool, Unused;
        }),
        Note::Plain,
    ),
    Key::new("nofreelistsync", ValueType::Bool, Note::Alias("no_freelist_sync")),
];

/// Ignored top-level keys.
pub const UNUSED: &[Key] = rows! {
    /// Disables checking for new versions. Tribune never checks.
    "disable_update_check": Bool, Unused, "DisableUpdateCheck";
    /// Omits the anonymous cluster signature from version checks.
    "disable_anonymous_signature": Bool, Unused, "DisableAnonymousSignature";
    /// Enables pprof endpoints. Tribune has none; use `perf record` instead.
    "enable_debug": Bool, Unused, "EnableDebug";
    /// Merges central configuration into proxy registrations.
    "enable_central_service_config": Bool = true, Unused, "EnableCentralServiceConfig";
    /// Experimental features to enable.
    "experiments": Texts, Unused;
    /// Version of the gossip protocol.
    "protocol": Int = 2, Unused, "RPCProtocol";
    /// Disables Raft pre-vote.
    "raft_prevote_disabled": Bool, Unused;
    /// Raft log storage. Tribune has a single backend.
    "raft_logstore": Object(rows! {
        /// Raft log backend: `default`, `boltdb` or `wal`.
        "backend": Text = "default", Unused;
        /// Disables the in-memory Raft log cache.
        "disable_log_cache": Bool, Unused;
        /// Verification of the Raft log against the leader's.
        "verification": Object(rows! {
            /// Enables Raft log verification.
            "enabled": Bool, Unused;
            /// Interval between log verifications.
            "interval": Duration, Unused;
        }), Block;
        /// Settings of the `boltdb` backend.
        "boltdb": Object(BOLTDB), Block;
        /// Settings of the `wal` backend.
        "wal": Object(rows! {
            /// WAL segment size, from 1 to 1024 MB.
            "segment_size_mb": Int = 64, Unused;
        }), Block;
    }), Block;
    /// Interval between lookups of the names in `primary_gateways`. Tribune resolves them on
    /// demand.
    "primary_gateways_interval": Duration = "30s", Unused, "PrimaryGatewaysInterval";
    /// xDS server settings.
    "xds": Object(rows! {
        /// Rate limit for xDS updates.
        "update_max_per_second": Float = 250, Unused;
    }), Block;
    /// Settings of Consul Enterprise's snapshot agent.
    "snapshot_agent": Free, Unused;
    /// HashiCorp Cloud Platform (HCP) integration.
    "cloud": Object(rows! {
        /// HCP resource ID of the cluster.
        "resource_id": Text, Unused;
        /// HCP client ID.
        "client_id": Text, Unused;
        /// HCP client secret.
        "client_secret": Text, Unused;
        /// HCP API host name.
        "hostname": Text, Unused;
        /// HCP authentication URL.
        "auth_url": Text, Unused;
        /// HCP SCADA address.
        "scada_address": Text, Unused;
        /// Node ID reported to HCP.
        "node_id": Text, Unused;
        /// Node name reported to HCP.
        "node_name": Text, Unused;
    }), Block;
    /// Consul's internal constants.
    "consul": Object(rows! {
        /// Network coordinates.
        "coordinate": Object(rows! {
            /// Internal Consul constant.
            "update_batch_size": Int, Unused;
            /// Internal Consul constant.
            "update_max_batches": Int, Unused;
            /// Internal Consul constant.
            "update_period": Text, Unused;
        }), Block;
        /// Raft timing.
        "raft": Object(rows! {
            /// Internal Consul constant.
            "election_timeout": Text, Unused;
            /// Internal Consul constant.
            "heartbeat_timeout": Text, Unused;
            /// Internal Consul constant.
            "leader_lease_timeout": Text, Unused;
        }), Block;
        /// Servers.
        "server": Object(rows! {
            /// Internal Consul constant.
            "health_interval": Text, Unused;
        }), Block;
    }), Block;
    /// Internal Consul constant.
    "ae_interval": Text, Unused;
    /// Internal Consul constant.
    "check_deregister_interval_min": Text, Unused;
    /// Internal Consul constant.
    "check_reap_interval": Text, Unused;
    /// Internal Consul constant.
    "segment_limit": Int, Unused;
    /// Internal Consul constant.
    "segment_name_limit": Int, Unused;
    /// Internal Consul constant.
    "sync_coordinate_interval_min": Text, Unused;
    /// Internal Consul constant.
    "sync_coordinate_rate_target": Float, Unused;
    /// Internal Consul constant.
    "revision": Text, Unused;
    /// Internal Consul constant.
    "version": Text, Unused;
    /// Internal Consul constant.
    "version_prerelease": Text, Unused;
};
