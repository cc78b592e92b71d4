//! The replicated state store (the Raft FSM): tables, indexes, watches and snapshot records.
//!
//! A [`Store`] holds the current root of a set of persistent maps. Applying a batch of [`Command`]s
//! builds a new root and publishes it atomically. Readers take a [`Snapshot`] and may keep it for
//! as long as they like. A [`WatchSet`] records what a read depended on, which is the basis of
//! blocking queries. The rules for indexes are API (`spec/semantics.md` 2 and 3).
//!
//! This crate knows nothing of Raft or of ACL enforcement. Applying is deterministic. The only
//! clock is that of the [lock delays](Store::lock_delay), which are not replicated state.
//!
//! | module | contents |
//! |---|---|
//! | `store` | batches, publication, race-free reads |
//! | `storage::tables` | the root, and the writer that changes a private copy of it |
//! | `storage::{index, watch}` | modify indexes, and watches for blocking queries |
//! | `storage::{radix, key}` | the persistent radix tree, composite keys |
//! | `catalog::{nodes, services, checks, register}` | rows, cascading deletes, index updates |
//! | `catalog`, `catalog::{health, usage}` | queries over several tables |
//! | `kv`, `sessions`, `catalog::coordinates`, `system`, `txn` | other tables and their queries |
//! | `delays` | lock delays |
//! | `query` | prepared queries and their templates |
//! | `acl` | tokens, policies, roles, auth methods, binding rules |
//! | `mesh::ca` | the Connect CA |
//! | `mesh::{virtual_ips, gateway_vips}` | virtual IPs, also behind terminating gateways |
//! | `mesh::{config_entries, intentions}` | config entries and intention mutations |
//! | `mesh::gateways` | gateway services and the inputs of the service topology |
//! | `mesh::upstreams` | declared upstreams and their reachability |
//! | `mesh::peerings`, `catalog::imports` | cluster peerings and imported services |
//! | `mesh::federation` | federation states |
//! | `cluster`, `hash` | the cluster version, and the hash that the replica check compares |
//! | `command`, `records` | the encodings of log entries and snapshots |
//! | `error` | conversion of each table's errors to RPC errors |

// This crate runs in the simulation; see clippy.toml.
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod acl;
mod catalog;
mod cluster;
mod command;
mod delays;
mod error;
#[doc(hidden)]
pub mod fuzzing;
mod hash;
mod kv;
mod mesh;
mod query;
mod records;
mod sessions;
mod storage;
mod store;
mod system;
#[cfg(test)]
mod tests;
mod txn;

pub use acl::TokenFilter;
pub use catalog::{MetaFilter, NodeWithServices};
pub use cluster::{Checkpoint, UnsupportedVersion, version};
pub use command::{Command, DecodeError, Outcome, kind};
pub use mesh::upstreams::{UnreachableReason, UnreachableService, UpstreamUse};
pub use records::{InvalidRecord, RestoreError, cluster_version_of, verify};
pub use storage::watch::WatchSet;
pub use store::{Snapshot, Store};
pub use txn::{is_write, not_found_message};
