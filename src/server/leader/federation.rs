//! Federation state anti-entropy and replication (`spec/semantics.md` 23.5). Each datacenter's
//! leader reports its mesh gateways to the primary and replicates the states of the other
//! datacenters.

use super::replication::{Replicator, lacks_replication_token};
use super::rollback::{self, Replicated};
use super::{ROUND_BACKOFF, TOKEN_POLL_INTERVAL};
use crate::Server;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tribune_messages::requests::DcRequest;
use tribune_pacing::{RateLimit, TokenBucket};
use tribune_rpc::method::{FederationStateApply, FederationStateList};
use tribune_state::{Command, WatchSet};
use tribune_telemetry::metrics::Gauge;
use tribune_types::federation::{FederationState, FederationStateOp, FederationStateRequest};
use tribune_types::service::MESH_GATEWAY;
use tribune_types::{CheckServiceNode, Index, QueryOptions, Result, Timestamp};

static STATUS: Gauge = Gauge::new("leader.replication.federation-state.status");
static INDEX: Gauge = Gauge::new("leader.replication.federation-state.index");

/// Rate limit for anti-entropy syncs.
const SYNC_RATE: RateLimit = RateLimit { per_second: 0.2, burst: 3.0 };
/// How long to wait for a synced state to be replicated back before syncing it again.
const ECHO_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval between checks for datacenters that no longer exist.
const PRUNE_INTERVAL: Duration = Duration::from_secs(3600);

/// Replicates federation states from the primary datacenter.
pub(super) const REPLICATOR: Replicator = Replicator {
    kind: Replicated::FederationStates,
    status: &STATUS,
    index: &INDEX,
    round: |server, last_index, apply| Box::pin(round(server, last_index, apply)),
    is_used: are_used,
};

/// Returns true if servers use federation states to reach other datacenters. The states are synced
/// either way.
fn are_used(server: &Server) -> bool {
    server.config().connections.gateways.is_some()
}

fn request(op: FederationStateOp, state: FederationState) -> FederationStateRequest {
    FederationStateRequest { op, state: Some(state), ..FederationStateRequest::default() }
}

async fn apply(server: &Server, op: FederationStateOp, state: FederationState) -> Result<()> {
    server.apply(Command::FederationState(Box::new(request(op, state))), "").await.map(drop)
}

/// Leader task: keeps this datacenter's federation state in sync with its catalog.
pub(super) async fn sync_federation_state(server: Server) {
    let datacenter = server.config().datacenter.as_str();
    let (mut limiter, mut backoff) = (TokenBucket::new(SYNC_RATE), ROUND_BACKOFF);
    loop {
        if !server.acl().is_primary() && lacks_replication_token(&server) {
            sleep(TOKEN_POLL_INTERVAL).await;
            continue;
        }
        let (changed_gateways, watch) = server.store().read(|state, watch| {
            let stored = state.federation_state(watch, datacenter).1;
            let gateways = state.service_dump(watch, Some(MESH_GATEWAY)).1;
            stored.is_none_or(|stored| !stored.has_same_gateways(&gateways)).then_some(gateways)
        });
        let Some(gateways) = changed_gateways else {
            watch.changed().await;
            continue;
        };
        limiter.acquire().await;
        match sync_once(&server, gateways).await {
            Ok(()) => {
                backoff.reset();
                let _ = timeout(ECHO_TIMEOUT, watch.changed()).await;
            }
            Err(error) => {
                let (error, message) = (&error.message, "error performing anti-entropy sync of federation state");
                match are_used(&server) {
                    true => tracing::warn!(target: "agent.server", error, "{message}"),
                    false => tracing::debug!(target: "agent.server", error, "{message}"),
                }
                backoff.wait().await;
            }
        }
    }
}

async fn sync_once(server: &Server, mesh_gateways: Vec<CheckServiceNode>) -> Result<()> {
    let datacenter = server.config().datacenter.clone();
    let updated_at = Timestamp::now();
    let state = FederationState { datacenter, mesh_gateways, updated_at, ..FederationState::default() };
    let acl = server.acl();
    if acl.is_primary() {
        return apply(server, FederationStateOp::Upsert, state).await;
    }
    let request =
        FederationStateRequest { token: acl.tokens.replication(), ..request(FederationStateOp::Upsert, state) };
    server.call_primary::<FederationStateApply>(request).await.map(drop)
}

/// Runs one replication round and returns the replicated index.
async fn round(server: &Server, last_index: Index, limiter: &mut TokenBucket) -> Result<Index> {
    let acl = &server.config().acl;
    let token = acl.tokens.replication();
    let query = QueryOptions { token, min_query_index: last_index, ..QueryOptions::default() };
    let args = DcRequest { datacenter: acl.primary_datacenter.clone(), query, ..DcRequest::default() };
    let remote = server.call_datacenter::<FederationStateList>(acl.primary_datacenter.clone(), &args).await?;
    let local = server.store().snapshot().federation_states(&mut WatchSet::none()).1;
    let changes = difference(&local, &remote.states);
    let loses_data = |_| changes.iter().any(|(op, _)| matches!(op, FederationStateOp::Delete));
    rollback::verify(server, Replicated::FederationStates, remote.meta.index, loses_data).await?;
    for (op, state) in changes {
        limiter.acquire().await;
        apply(server, op, state).await?;
    }
    Ok(remote.meta.index)
}

/// Returns the writes that bring the local states in line with the primary's.
fn difference(
    local: &[Arc<FederationState>],
    remote: &[Arc<FederationState>],
) -> Vec<(FederationStateOp, FederationState)> {
    let by_name = |states: &[Arc<FederationState>]| -> BTreeMap<String, Arc<FederationState>> {
        states.iter().map(|state| (state.datacenter.to_lowercase(), state.clone())).collect()
    };
    let (local, remote) = (by_name(local), by_name(remote));
    let deletes = local.iter().filter(|(name, _)| !remote.contains_key(*name));
    let deletes = deletes.map(|(_, state)| {
        let datacenter = state.datacenter.clone();
        (FederationStateOp::Delete, FederationState { datacenter, ..FederationState::default() })
    });
    let version = |copy: &FederationState| (copy.primary_modify_index, copy.updated_at);
    let upserts = remote.iter().filter_map(|(name, state)| {
        let fresh = FederationState { primary_modify_index: state.modify_index, ..FederationState::clone(state) };
        let is_current = local.get(name).is_some_and(|copy| version(copy) == version(&fresh));
        (!is_current).then_some((FederationStateOp::Upsert, fresh))
    });
    deletes.chain(upserts).collect()
}

/// Leader task in the primary datacenter: deletes the states of datacenters that no longer exist.
pub(super) async fn prune(server: Server) {
    if !server.acl().is_primary() {
        return std::future::pending().await;
    }
    loop {
        sleep(PRUNE_INTERVAL).await;
        let states = server.store().snapshot().federation_states(&mut WatchSet::none()).1;
        for state in states.iter().filter(|state| !server.router().knows(&state.datacenter)) {
            let datacenter = state.datacenter.clone();
            tracing::info!(target: "agent.server", %datacenter, "pruning stale federation state");
            let stale = FederationState { datacenter, ..FederationState::default() };
            if let Err(error) = apply(&server, FederationStateOp::Delete, stale).await {
                tracing::error!(target: "agent.server", error = %error.message, "error pruning stale federation states");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(datacenter: &str, primary_modify_index: Index, modify_index: Index) -> Arc<FederationState> {
        let datacenter = datacenter.to_owned();
        Arc::new(FederationState { datacenter, primary_modify_index, modify_index, ..FederationState::default() })
    }

    #[test]
    fn replicas_track_the_primary_modify_index() {
        let local = [state("same", 5, 90), state("changed", 6, 91), state("gone", 7, 92)];
        let remote = [state("same", 5, 5), state("changed", 8, 8), state("new", 9, 9)];
        let ops: Vec<_> = difference(&local, &remote)
            .into_iter()
            .map(|(op, state)| (op, state.datacenter, state.primary_modify_index))
            .collect();
        use FederationStateOp::{Delete, Upsert};
        let row = |op, name: &str, index| (op, name.to_owned(), index);
        assert_eq!(ops, [row(Delete, "gone", 0), row(Upsert, "changed", 8), row(Upsert, "new", 9)]);
    }
}
