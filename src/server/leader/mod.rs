//! Leader tasks (`spec/semantics.md` 13). Each starts when this server gains leadership and is
//! cancelled when it loses it.

mod acl;
mod api_gateways;
mod autopilot;
mod ca;
mod config_entries;
mod copies;
mod dead;
mod faults;
mod federation;
mod health;
mod pace;
mod reconcile;
pub(crate) mod rollback;
mod servers;
mod sessions;
mod tombstones;

pub(super) use health::Health;
pub(super) use pace::Pace;
pub(super) use sessions::SessionTimers;

use crate::{Server, endpoints::coordinate, peering};
use bytes::Bytes;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tribune_telemetry::metrics::{Gauge, Sample};

static IS_LEADER: Gauge = Gauge::new("server.isLeader");
static BARRIER: Sample = Sample::new("leader.barrier");

/// Timeout for the Raft barrier of a new leader, after which it retries.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(120);
/// User event of a new leader; its payload is the leader's name.
const NEW_LEADER: &str = "consul:new-leader";
/// Delay before retrying after the leader tasks failed to start.
const RETRY: Duration = Duration::from_secs(1);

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
        server.inner.health.lead();
        let ended = loop {
            tokio::select! {
                changed = leadership.changed() => break changed.is_err(),
                () = server.inner.restart.notified() => {}
                () = lead(&server) => sleep(RETRY).await,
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
            tracing::error!(target: "agent.server", error = %error.text, "failed to wait for barrier");
            return;
        }
        Err(_) => {
            tracing::error!(target: "agent.server", error = "timed out", "failed to wait for barrier");
            return;
        }
    }
    if let Err(error) = acl::initialize(server).await {
        tracing::error!(target: "agent.server", error = %error.text, "failed to initialize acls");
        return;
    }
    // A lone server need not wait for other servers, so its clients never see an old cluster version.
    if server.raft().configuration().1.len() == 1 {
        crate::cluster_version::raise(server).await;
    }
    config_entries::bootstrap(server).await;
    server.replication_pauses().clear();
    let mut duties = JoinSet::new();
    server.inner.session_timers.start(&server.store().snapshot());
    duties.spawn(settle(server.clone()));
    duties.spawn(sessions::expire(server.clone()));
    duties.spawn(tombstones::collect(server.clone()));
    duties.spawn(autopilot::run(server.clone()));
    duties.spawn(faults::look(server.clone()));
    duties.spawn(crate::cluster_version::run(server.clone()));
    duties.spawn(crate::replica_check::run(server.clone()));
    duties.spawn(reconcile::run(server.clone()));
    duties.spawn(coordinate::write_updates(server.clone()));
    duties.spawn(ca::run(server.clone()));
    duties.spawn(acl::reap(server.clone()));
    duties.spawn(acl::replicate(server.clone()));
    duties.spawn(config_entries::COPIES.keep(server.clone()));
    duties.spawn(federation::COPIES.keep(server.clone()));
    duties.spawn(federation::tell(server.clone()));
    duties.spawn(federation::prune(server.clone()));
    duties.spawn(api_gateways::run(server.clone()));
    duties.spawn(peering::run(server.clone()));
    server.inner.ready.send_replace(true);
    if let Some(Err(error)) = duties.join_next().await {
        tracing::error!(target: "agent.server", %error, "leader task ended unexpectedly");
    }
}

/// Broadcasts the new leader to the datacenter, so that agents retry their pending syncs.
async fn announce(server: &Server) {
    let Some(pool) = &server.gossip().lan else { return };
    let name = Bytes::copy_from_slice(server.config().node_name.as_bytes());
    if let Err(error) = pool.user_event(NEW_LEADER, name, false).await {
        tracing::warn!(target: "agent.server", error = %error.text, "failed to broadcast new leader event");
    }
}

/// Completes a Raft membership change that the previous leader left unfinished.
async fn settle(server: Server) {
    while let Err(error) = server.raft().finish_change().await {
        tracing::warn!(
            target: "agent.server",
            error = %error.text,
            "failed to finish a Raft configuration change",
        );
        sleep(RETRY).await;
    }
    std::future::pending().await
}

fn step_down(server: &Server) {
    server.inner.ready.send_replace(false);
    server.inner.session_timers.stop();
    server.inner.health.forget();
    IS_LEADER.set(0.0);
    tracing::info!(target: "agent.server", "cluster leadership lost");
}

impl Server {
    /// Restarts the leader tasks after a snapshot restore has invalidated their in-memory state.
    pub(super) fn restart_duties(&self) {
        self.inner.restart.notify_one();
    }
}
