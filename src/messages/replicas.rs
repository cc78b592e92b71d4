//! Requests and responses of the replica check and of the cluster version negotiation. Consul has
//! neither.

use crate::requests::{Request, writes};
use serde::{Deserialize, Serialize};
use std::fmt;
use tribune_types::Index;
use tribune_types::replicas::{StateHash, VersionRange};
use tribune_types::secret::hidden;

/// The response to `Status.ClusterVersion`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServerVersions {
    /// Node ID of the responding server.
    #[serde(rename = "ID")]
    pub id: String,
    /// The cluster versions that it supports.
    pub supported: VersionRange,
    /// The cluster version, if the server is the leader. Any other server could be behind.
    pub cluster_version: Option<u32>,
}

/// Starts a replica check.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ReplicaCheckRequest {
    /// Target datacenter.
    pub datacenter: String,
    /// ACL token.
    #[debug("{}", hidden(token))]
    pub token: String,
}

writes!(ReplicaCheckRequest);

/// Fetches one server's hash for a replica check.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ReplicaHashRequest {
    /// The random value in the check's log entry. It authorizes the request, because only servers
    /// can read the log.
    #[debug("{}", hidden(nonce))]
    pub nonce: String,
}

impl Request for ReplicaHashRequest {
    fn datacenter(&self) -> &str {
        ""
    }
    fn token(&self) -> &str {
        ""
    }
}

/// The response to `Status.ReplicaHash`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ReplicaHashResponse {
    /// Node ID of the responding server.
    #[serde(rename = "ID")]
    pub id: String,
    /// The server has applied the check's log entry.
    pub started: bool,
    /// The hash, once it is computed.
    pub hash: Option<StateHash>,
}

/// The result of a replica check for one server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReplicaStatus {
    /// Its hash equals that of the majority.
    Ok,
    /// Its hash differs from that of the majority, or the hashes differ and none has a majority.
    Mismatch,
    /// It did not respond.
    Unreachable,
    /// It did not reach the index, or did not finish hashing, in time.
    Lagging,
    /// It runs a release that has no replica check or uses another hash format.
    Unsupported,
    /// There was no other hash to compare with.
    #[default]
    NotCompared,
}

impl fmt::Display for ReplicaStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ReplicaStatus::Ok => "ok",
            ReplicaStatus::Mismatch => "mismatch",
            ReplicaStatus::Unreachable => "unreachable",
            ReplicaStatus::Lagging => "lagging",
            ReplicaStatus::Unsupported => "unsupported",
            ReplicaStatus::NotCompared => "not-compared",
        })
    }
}

/// One server in a [`ReplicaReport`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ReplicaResult {
    /// Node ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Node name, or the node ID if gossip does not know the server.
    pub node: String,
    /// The result.
    pub status: ReplicaStatus,
    /// Hash of its state; empty if it reported none.
    pub hash: String,
    /// The tables that differ, for a mismatch.
    pub tables: Vec<String>,
    /// Why the server was not compared.
    pub detail: String,
}

/// The result of a replica check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ReplicaReport {
    /// The Raft index at which the state was hashed; 0 if the cluster version does not allow the
    /// check yet.
    pub index: Index,
    /// The cluster version.
    pub cluster_version: u32,
    /// All servers of the Raft configuration, sorted by name.
    pub servers: Vec<ReplicaResult>,
}

impl ReplicaReport {
    /// Returns whether every server was compared and has the same state.
    pub fn is_ok(&self) -> bool {
        self.servers.iter().all(|server| server.status == ReplicaStatus::Ok)
    }
}
