//! Requests and replies about the cluster itself: liveness, raft progress, autopilot, user events,
//! gossip keys (`spec/rpc.md` 10).

use crate::requests::{Request, read_replies, reads};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tribune_types::operator::ServerHealth;
use tribune_types::secret::hidden;
use tribune_types::{Blob, Index, QueryMeta, QueryOptions, StringMap};

/// A request without content.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Empty {}

impl Request for Empty {
    fn datacenter(&self) -> &str {
        ""
    }
    fn token(&self) -> &str {
        ""
    }
}

/// A server's Raft progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RaftStats {
    /// Time since the last contact with the leader: `0` on the leader, `12.3ms`, `never`.
    pub last_contact: String,
    /// Term of the last entry.
    pub last_term: u64,
    /// Index of the last entry.
    pub last_index: Index,
}

/// A server's identity in the autopilot state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AutopilotServer {
    /// Node id.
    #[serde(rename = "ID")]
    pub id: String,
    /// Node name.
    pub name: String,
    /// `ip:port`.
    pub address: String,
    /// `alive`, `left` or `failed`.
    pub node_status: String,
    /// Version.
    pub version: String,
    /// Metadata of the node.
    pub meta: StringMap,
    /// Raft protocol.
    pub raft_version: u64,
    /// Whether the server is the leader.
    pub is_leader: bool,
    /// `voter`.
    pub node_type: String,
}

/// Health of a server, in autopilot's state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AutopilotServerHealth {
    /// Healthy.
    pub healthy: bool,
    /// RFC 3339 time of the last change of `healthy`.
    #[serde(with = "tribune_codec::time")]
    pub stable_since: String,
}

/// A server in autopilot's state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AutopilotServerState {
    /// The server's identity.
    pub server: AutopilotServer,
    /// `leader`, `voter`, `non-voter`, `staging` or `none`.
    pub state: String,
    /// The server's Raft progress.
    pub stats: AutopilotServerStats,
    /// The server's health.
    pub health: AutopilotServerHealth,
}

/// A server's Raft progress in the autopilot state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AutopilotServerStats {
    /// Time since the last contact with the leader.
    pub last_contact: tribune_types::GoDuration,
    /// Term of the last entry.
    pub last_term: u64,
    /// Index of the last entry.
    pub last_index: Index,
}

/// Autopilot's state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AutopilotState {
    /// All servers are healthy.
    pub healthy: bool,
    /// Number of voters that can fail without losing quorum.
    pub failure_tolerance: i64,
    /// The servers by id.
    pub servers: BTreeMap<String, AutopilotServerState>,
    /// Id of the leader.
    pub leader: String,
    /// Ids of the voters.
    pub voters: Vec<String>,
}

impl AutopilotState {
    /// Builds the state from the servers' health and their nodes' metadata.
    pub fn from_health(
        health: &tribune_types::operator::ClusterHealth,
        meta: impl Fn(&ServerHealth) -> StringMap,
    ) -> AutopilotState {
        let state = |server: &ServerHealth| match (server.leader, server.voter) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) => "non-voter",
        };
        let server = |server: &ServerHealth| AutopilotServerState {
            server: AutopilotServer {
                id: server.id.clone(),
                name: server.name.clone(),
                address: server.address.clone(),
                node_status: server.serf_status.clone(),
                version: server.version.clone(),
                meta: meta(server),
                raft_version: 3,
                is_leader: server.leader,
                node_type: "voter".into(),
            },
            state: state(server).into(),
            stats: AutopilotServerStats {
                last_contact: server.last_contact,
                last_term: server.last_term,
                last_index: server.last_index,
            },
            health: AutopilotServerHealth { healthy: server.healthy, stable_since: server.stable_since.clone() },
        };
        let ids = |predicate: fn(&ServerHealth) -> bool| {
            let mut ids: Vec<String> =
                health.servers.iter().filter(|server| predicate(server)).map(|server| server.id.clone()).collect();
            ids.sort_unstable();
            ids
        };
        AutopilotState {
            healthy: health.healthy,
            failure_tolerance: health.failure_tolerance,
            servers: health.servers.iter().map(|entry| (entry.id.clone(), server(entry))).collect(),
            leader: ids(|server| server.leader).pop().unwrap_or_default(),
            voters: ids(|server| server.voter),
        }
    }
}

reads!(EventFireRequest KeyringRequest);

/// Fires a user event in the gossip of a datacenter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EventFireRequest {
    /// Target datacenter.
    pub datacenter: String,
    /// Name of the event.
    pub name: String,
    /// The encoded event.
    pub payload: Blob,
    /// Options.
    #[serde(flatten)]
    pub query: QueryOptions,
}

/// The reply to an [`EventFireRequest`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EventFireResponse {
    /// Query metadata.
    #[serde(flatten)]
    pub meta: QueryMeta,
}

/// A keyring operation on all gossip pools, in all datacenters unless it is forwarded or local.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct KeyringRequest {
    /// Target datacenter.
    pub datacenter: String,
    /// `list`, `install`, `use` or `remove`.
    pub operation: String,
    /// The key, base64.
    #[debug("{}", hidden(key))]
    pub key: String,
    /// Set on the second hop, which affects only this datacenter's LAN pool.
    pub forwarded: bool,
    /// Restricts the operation to the local datacenter.
    pub local_only: bool,
    /// How many members relay each response.
    pub relay_factor: u8,
    /// Options.
    #[serde(flatten)]
    pub query: QueryOptions,
}

/// The result of a keyring operation in one gossip pool.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct KeyringResponse {
    /// Whether this is the WAN pool.
    #[serde(rename = "WAN")]
    pub wan: bool,
    /// Datacenter.
    pub datacenter: String,
    /// Network segment, empty here.
    pub segment: String,
    /// Administrative partition, empty here.
    pub partition: String,
    /// Messages by node name.
    pub messages: StringMap,
    /// Number of members that have each key.
    #[debug("{}", hidden(keys))]
    pub keys: BTreeMap<String, i64>,
    /// Number of members that use each key as their primary key.
    #[debug("{}", hidden(primary_keys))]
    pub primary_keys: BTreeMap<String, i64>,
    /// Number of members that were queried.
    pub num_nodes: i64,
    /// The error message; empty on success.
    pub error: String,
}

/// The results of a keyring operation in all pools.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct KeyringResponses {
    /// One per pool.
    pub responses: Vec<KeyringResponse>,
    /// Query metadata.
    #[serde(flatten)]
    pub meta: QueryMeta,
}

read_replies!(KeyringResponses);
