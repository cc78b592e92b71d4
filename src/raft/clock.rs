//! Drives openraft's ticks and heartbeats on demand. By default openraft ticks 50 times a second on
//! every server, which was most of an idle cluster's CPU use.

use super::start::HEARTBEAT;
use super::{Raft, is_alone};
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use std::time::Duration;
use tokio::time::Instant;

/// Returns whether a leader that lost its quorum this long ago withholds its heartbeats.
///
/// Such a leader does not step down in openraft, and the followers that hear it vote for no other
/// server. It therefore alternates between sending and silence. openraft's own setting for this,
/// `quorum_loss_probe_interval`, starts with silence as soon as the lease expires, which turns a
/// brief stall of the leader into an election.
fn is_quiet_phase(without_quorum: Duration, election_limit: Duration) -> bool {
    (without_quorum.as_millis() / election_limit.as_millis()) % 2 == 1
}

/// Sends the leader's heartbeats, and enables openraft's ticks only while an election may be due.
/// Ends when openraft stops.
pub(crate) async fn run(raft: Raft) {
    let (engine, lease) = (&raft.0.engine, raft.0.config.lease());
    let mut roles = engine.server_metrics();
    let mut had_quorum_at = Instant::now();
    loop {
        let (state, alone) = {
            let role = roles.borrow_watched();
            (role.state, is_alone(&role.membership_config, raft.0.id))
        };
        // No server starts an election during the leader's lease.
        let lease_left = (*raft.0.leader_contact.lock()).and_then(|heard| lease.checked_sub(heard.elapsed()));
        let lease_left = lease_left.filter(|left| !left.is_zero());
        let (ticks, delay) = match (state, lease_left) {
            (ServerState::Leader, _) if alone => (false, Duration::MAX),
            (ServerState::Leader, _) => (false, HEARTBEAT),
            (ServerState::Follower | ServerState::Learner, Some(left)) if !alone => (false, left),
            _ => (true, lease),
        };
        engine.runtime_config().tick(ticks);
        if state != ServerState::Leader || raft.is_leader() {
            had_quorum_at = Instant::now();
        }
        let is_quiet = is_quiet_phase(had_quorum_at.elapsed(), raft.0.config.election_limit());
        if state == ServerState::Leader && !is_quiet && engine.trigger().heartbeat().await.is_err() {
            return;
        }
        if let Ok(Err(_)) = tokio::time::timeout(delay, roles.changed()).await {
            return;
        }
    }
}
