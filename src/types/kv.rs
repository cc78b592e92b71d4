//! Key/value entries and the request that changes them.

use super::Index;
use crate::secret::hidden;
use serde::{Deserialize, Serialize};
use tribune_codec::value::Blob;

/// A row of the `kvs` table (`spec/semantics.md` 6.1).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DirEntry {
    /// Number of successful lock acquisitions.
    pub lock_index: u64,
    /// The key: any string, compared bytewise.
    pub key: String,
    /// Opaque flags set by the client.
    pub flags: u64,
    /// Value.
    pub value: Blob,
    /// The session that holds the lock, or empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub session: String,
    /// Raft index of the insert.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

/// A KV operation, with the wire names of `spec/semantics.md` 8.4.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum KvOp {
    /// Write.
    #[default]
    Set,
    /// Write if the index matches.
    Cas,
    /// Acquire with a session.
    Lock,
    /// Release by the holder.
    Unlock,
    /// Remove.
    Delete,
    /// Remove if the index matches.
    DeleteCas,
    /// Remove a prefix.
    DeleteTree,
    /// Transactions only: read.
    Get,
    /// Transactions only: read, without failing if the key is missing.
    GetOrEmpty,
    /// Transactions only: read a prefix.
    GetTree,
    /// Transactions only: compare the index.
    CheckIndex,
    /// Transactions only: compare the holder.
    CheckSession,
    /// Transactions only: must be absent.
    CheckNotExists,
}

/// Changes one key or prefix.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct KvRequest {
    /// Target datacenter.
    pub datacenter: String,
    /// Operation.
    pub op: KvOp,
    /// Key, flags, value, session; `modify_index` is the index to compare with.
    pub dir_ent: DirEntry,
    /// The caller's ACL token.
    #[debug("{}", hidden(token))]
    pub token: String,
}

/// Describes a key or a directory of keys, without values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct KeyDescription {
    /// The key, or the directory's common prefix.
    pub key: String,
    /// Number of keys in the directory; 0 for a single key.
    pub count: usize,
    /// Total size of the values, in bytes.
    pub size: usize,
    /// Flags of a single key.
    pub flags: u64,
    /// The session that holds the key; empty for a directory.
    pub session: String,
    /// Highest modify index.
    pub modify_index: Index,
}
