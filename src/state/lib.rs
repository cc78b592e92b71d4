//! The state machine: tables, indexes, watches, snapshot records; one file per table.
//!
//! A [`Store`] holds the current root of persistent maps. Applying a batch makes a new root and publishes it at once; readers
//! take a [`Snapshot`] and keep it as long as they like. What a read touched is remembered in a [`WatchSet`]. The rules about
//! indexes are API (`spec/semantics.md` 2 and 3). Nothing here knows of raft or tokens; applying is deterministic, and the only
//! clock is that of the [lock delays](Store::lock_delay), which are no part of the state.
//!
//! | file | what it holds |
//! |---|---|
//! | `store` | batches, publication, race-free reads |
//! | `tables` | the root, and the writer that changes a private copy of it |
//! | `nodes`, `services`, `checks`, `register` | catalog rows, their cascades and index moves |
//! | `kv`, `sessions`, `coordinates`, `system`, `txn` | the other tables, each with its queries |
//! | `catalog`, `health`, `usage` | queries over several tables |
//! | `index`, `watch` | what moved when, and who waits for it |
//! | `query` | prepared queries and their templates |
//! | `acl` | tokens, policies, roles, auth methods, binding rules |
//! | `ca` | the certificate authority |
//! | `virtual_ips`, `ways_out` | virtual addresses of mesh services, and of those behind terminating gateways |
//! | `config_entries`, `intentions` | config entries of the mesh, and changes of single sources among them |
//! | `gateways` | what is behind gateways, and what proxies say of the services that they call |
//! | `peerings`, `imports` | other clusters, and what they let this one use |
//! | `federation` | where the datacenters have their mesh gateways |
//! | `cluster`, `hash` | the cluster version, and the hash that the replica check compares |
//! | `command`, `records` | bytes of the log and of snapshots |
//! | `radix`, `key`, `delays` | the persistent tree, composite keys, the clock of lock delays |

// This crate runs in the simulation; see clippy.toml.
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod acl;
mod ca;
mod catalog;
mod checks;
mod cluster;
mod command;
mod config_entries;
mod coordinates;
mod delays;
mod federation;
#[doc(hidden)]
pub mod fuzzing;
mod gateways;
mod hash;
mod health;
mod imports;
mod index;
mod intentions;
mod key;
mod kv;
mod nodes;
mod peerings;
mod query;
mod radix;
mod records;
mod register;
mod services;
mod sessions;
mod store;
mod system;
mod tables;
#[cfg(test)]
mod tests;
mod txn;
mod upstreams;
mod usage;
mod virtual_ips;
mod watch;
mod ways_out;

pub use acl::TokenFilter;
pub use catalog::{MetaFilter, NodeWithServices};
pub use cluster::{Checkpoint, UnsupportedVersion, version};
pub use command::{Command, DecodeError, Outcome, kind};
pub use records::{RestoreError, cluster_version_of, verify};
pub use store::{Snapshot, Store};
pub use txn::{absent, is_write};
pub use upstreams::{Unanswered, Used, Vain};
pub use watch::WatchSet;
