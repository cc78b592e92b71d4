//! Version ranges, state hashes and mismatches of the replica check. Consul has none of them.

use crate::Index;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The cluster versions that a server supports, both ends included.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VersionRange {
    /// Oldest supported version.
    pub min: u32,
    /// Newest supported version.
    pub max: u32,
}

impl VersionRange {
    /// Returns whether `version` is supported.
    pub fn contains(self, version: u32) -> bool {
        (self.min..=self.max).contains(&version)
    }
}

impl fmt::Display for VersionRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.min == self.max {
            true => write!(f, "version {}", self.max),
            false => write!(f, "versions {} to {}", self.min, self.max),
        }
    }
}

/// SHA-256 hashes of the replicated state, in hexadecimal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct StateHash {
    /// Identifies how the state was encoded. Hashes of different formats cannot be compared.
    pub format: u32,
    /// Hash of the whole state.
    pub total: String,
    /// Hash of each table, by name.
    pub tables: BTreeMap<String, String>,
}

/// A diverged server, as recorded in the replicated state until a later check clears it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ReplicaMismatch {
    /// Node ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Node name.
    pub node: String,
    /// The Raft index of the check that found these tables to differ.
    pub index: Index,
    /// The tables that differ.
    pub tables: Vec<String>,
}
