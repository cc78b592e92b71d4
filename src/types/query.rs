//! The options of every read request and the metadata of every read response (`spec/rpc.md` 7).

use super::{GoDuration, Index};
use crate::secret::hidden;
use serde::{Deserialize, Serialize};
use tribune_codec::duration::nanos;

/// Options of a read.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct QueryOptions {
    /// The caller's ACL token; empty means anonymous.
    #[debug("{}", hidden(token))]
    pub token: String,
    /// Makes this a blocking query that waits until the index exceeds this value; 0 returns
    /// immediately.
    pub min_query_index: Index,
    /// Maximum wait time; 0 uses the server's default.
    pub max_query_time: GoDuration,
    /// Allows any server, not only the leader, to serve the read.
    pub allow_stale: bool,
    /// The leader must confirm its leadership with a quorum first.
    pub require_consistent: bool,
    /// Maximum staleness of the response; 0 accepts any.
    pub max_stale_duration: GoDuration,
    /// Agent cache only.
    pub use_cache: bool,
    /// Agent cache only.
    pub max_age: GoDuration,
    /// Agent cache only.
    pub must_revalidate: bool,
    /// Agent cache only.
    pub stale_if_error: GoDuration,
    /// Boolean expression over the result.
    pub filter: String,
    /// Allows an empty response if nothing changed.
    pub allow_not_modified_response: bool,
}

/// Where a request comes from, for sorting by distance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct QuerySource {
    /// Datacenter of the requesting agent.
    pub datacenter: String,
    /// Network segment.
    pub segment: String,
    /// Sort by distance from this node when set.
    pub node: String,
    /// Source address.
    pub ip: String,
}

/// Metadata of a read response.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct QueryMeta {
    /// Index of the result, at least 1 for queries that can block.
    pub index: Index,
    /// Time since the responding server's last contact with the leader; 0 on the leader. A number
    /// in JSON.
    #[serde(with = "nanos")]
    pub last_contact: GoDuration,
    /// Whether the responding server knows a leader.
    pub known_leader: bool,
    /// Filled in by the agent: `leader`, `consistent` or `stale`.
    pub consistency_level: String,
    /// The rows are left out because nothing changed.
    pub not_modified: bool,
    /// 0 blocking query, 1 streaming.
    pub backend: i64,
    /// Rows were dropped for lack of permission.
    #[serde(rename = "ResultsFilteredByACLs")]
    pub results_filtered_by_acls: bool,
}
