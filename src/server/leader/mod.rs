//! Leader tasks (`spec/semantics.md` 13). Each starts when this server gains leadership and is
//! cancelled when it loses it.

mod acl;
mod api_gateways;
mod autopilot;
mod ca;
mod config_entries;
mod dead;
mod faults;
mod federation;
mod health;
mod reconcile;
mod replication;
pub(crate) mod rollback;
mod servers;
mod sessions;
mod tombstones;

pub(super) use health::Health;
pub(super) use sessions::SessionTimers;

use crate::{Server, endpoints::coordinate, peering};
use bytes::Bytes;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tribune_pacing::Backoff;
use tribune_telemetry::metrics::{Gauge, Sample};

static IS_LEADER: Gauge = Gauge::new("server.isLeader");
static BARRIER: Sample = Sample::new("leader.barrier");

/// Timeout for the Raft barrier of a new leader, after which it retries.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(120);
/// User event of a new leader; its payload is the leader's name.
const NEW_LEADER: &str = "consul:new-leader";
/// Delay before retrying after the leader tasks failed to start.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Backoff after a failed round of a replication or sync task.
const ROUND_BACKOFF: Backoff =
    Backoff::exponential(Duration::from_secs(2), Duration::from_secs(64)).with_jitter(0.5..1.0);

/// Interval between checks for a replication token while there is none.
const TOKEN_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Starts and stops the leader tasks as leadership changes.
pub(super) async fn watch_leadership(server: Server) {
    let mut leadership = server.raft().leadership();
    IS_LEADER.set(0.0);
    loop {
        let leads = *leadership.borrow_and_update();
        if !leads {
            if leadership.changed().await.is_err() {
                return;
            }
            continue;
        }
        tracing::info!(target: "agent.server", "cluster leadership acquired");
        IS_LEADER.set(1.0);
        server.inner.health.record_election();
        let ended = loop {
            tokio::select! {
                changed = leadership.changed() => break changed.is_err(),
                () = server.inner.restart.notified() => {}
                () = lead(&server) => sleep(RETRY_DELAY).await,
            }
        };
        step_down(&server);
        if ended {
            return;
        }
    }
}

/// Waits for the Raft barrier, starts the leader tasks and marks the server ready. Dropping the
/// future cancels the tasks.
async fn lead(server: &Server) {
    announce(server).await;
    let start = Instant::now();
    match timeout(BARRIER_TIMEOUT, server.raft().barrier()).await {
        Ok(Ok(())) => BARRIER.since(start),
        Ok(Err(error)) => {
            tracing::error!(target: "agent.server", error = %error.message, "failed to wait for barrier");
            return;
        }
        Err(_) => {
            tracing::error!(target: "agent.server", error = "timed out", "failed to wait for barrier");
            return;
        }
    }
    if let Err(error) = acl::initialize(server).await {
        tracing::error!(target: "agent.server", error = %error.message, "failed to initialize acls");
        return;
    }
    // A lone server need not wait for other servers, so its clients never see an old cluster
    // version.
    if server.raft().configuration().1.len() == 1 {
        crate::cluster_version::raise(server).await;
    }
    config_entries::bootstrap(server).await;
    server.replication_pauses().clear();
    let mut tasks = JoinSet::new();
    server.inner.session_timers.start(&server.store().snapshot());
    tasks.spawn(finish_membership_change(server.clone()));
    tasks.spawn(sessions::expire(server.clone()));
    tasks.spawn(tombstones::collect(server.clone()));
    tasks.spawn(autopilot::run(server.clone()));
    tasks.spawn(faults::run(server.clone()));
    tasks.spawn(crate::cluster_version::run(server.clone()));
    tasks.spawn(crate::replica_check::run(server.clone()));
    tasks.spawn(reconcile::run(server.clone()));
    tasks.spawn(coordinate::write_updates(server.clone()));
    tasks.spawn(ca::run(server.clone()));
    tasks.spawn(acl::reap(server.clone()));
    tasks.spawn(acl::replicate(server.clone()));
    tasks.spawn(config_entries::REPLICATOR.run(server.clone()));
    tasks.spawn(federation::REPLICATOR.run(server.clone()));
    tasks.spawn(federation::sync_federation_state(server.clone()));
    tasks.spawn(federation::prune(server.clone()));
    tasks.spawn(api_gateways::run(server.clone()));
    tasks.spawn(peering::run(server.clone()));
    server.inner.ready.send_replace(true);
    if let Some(Err(error)) = tasks.join_next().await {
        tracing::error!(target: "agent.server", %error, "leader task ended unexpectedly");
    }
}

/// Broadcasts the new leader to the datacenter, so that agents retry their pending syncs.
async fn announce(server: &Server) {
    let Some(pool) = &server.gossip().lan else { return };
    let name = Bytes::copy_from_slice(server.config().node_name.as_bytes());
    if let Err(error) = pool.user_event(NEW_LEADER, name, false).await {
        tracing::warn!(target: "agent.server", error = %error.message, "failed to broadcast new leader event");
    }
}

/// Completes a Raft membership change that the previous leader left unfinished.
async fn finish_membership_change(server: Server) {
    while let Err(error) = server.raft().finish_change().await {
        tracing::warn!(
            target: "agent.server",
            error = %error.message,
            "failed to finish a Raft configuration change",
        );
        sleep(RETRY_DELAY).await;
    }
    std::future::pending().await
}

fn step_down(server: &Server) {
    server.inner.ready.send_replace(false);
    server.inner.session_timers.stop();
    server.inner.health.clear();
    IS_LEADER.set(0.0);
    tracing::info!(target: "agent.server", "cluster leadership lost");
}

impl Server {
    /// Restarts the leader tasks after a snapshot restore has invalidated their in-memory state.
    pub(super) fn restart_leader_tasks(&self) {
        self.inner.restart.notify_one();
    }
}
