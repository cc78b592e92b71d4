//! Service mesh endpoints: config entries, intentions, discovery chains, gateways and service
//! topology (`spec/mesh.md` 1 to 3, 8, 10, 14).
//!
//! Config entries and intentions are written in the primary datacenter, and the leaders of the
//! other datacenters replicate them.

mod access;
mod chains;
mod config_entries;
mod exports;
mod gateways;
mod intentions;
mod merge;
mod topology;

pub use access::check_write as check_entry_write;
pub(crate) use exports::exported;
pub(crate) use gateways::may_see_link;
pub(crate) use merge::merge_central_config;

use crate::Server;
use std::sync::Arc;
use tribune_mesh::{ConfigEntry, Kind};
use tribune_state::{Command, Outcome, WatchSet};
use tribune_types::{Error, Result};

/// Runs the graph check for a config entry or intention command off the runtime threads, then
/// proposes the command.
///
/// One such write is in flight at a time, so each is checked against the result of the previous one
/// and the state machine need not repeat the check. A task holds the lock, because a caller that
/// disconnects must not release it while its proposal is in flight.
pub(crate) async fn propose_checked(server: &Server, mut command: Command) -> Result<Outcome> {
    let lock = Arc::clone(&server.inner.entry_writes).lock_owned().await;
    let failed = |error: tokio::task::JoinError| Error::new(format!("failed to write config entry: {error}"));
    let state = server.store().snapshot();
    let check = tribune_env::spawn_blocking(move || state.precheck(&mut command).map(|()| (command, lock)));
    let (command, lock) = check.await.map_err(failed)??;
    let server = server.clone();
    let proposal = tokio::spawn(async move {
        let outcome = server.raft().propose(command).await;
        drop(lock);
        outcome
    });
    proposal.await.map_err(failed)?
}

/// Converts a validation error to an RPC error without a kind.
fn validation_error(error: impl std::error::Error) -> Error {
    Error::new(error.to_string())
}

/// Parses a config entry kind.
fn kind(name: &str) -> Result<Kind> {
    Kind::parse(name).map_err(validation_error)
}

/// Returns the stored config entry with this kind and name.
fn stored(server: &Server, kind: Kind, name: &str) -> Option<Arc<ConfigEntry>> {
    server.store().snapshot().config_entry(&mut WatchSet::none(), kind, name).1
}
