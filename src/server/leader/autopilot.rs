//! Autopilot (`spec/semantics.md` 14): initializes its configuration, promotes new servers and
//! schedules dead server cleanup.

use super::dead::{self, MissingServers};
use super::{health, reconcile};
use crate::Server;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tribune_state::{Command, WatchSet};
use tribune_types::operator::{AutopilotConfig, AutopilotSetRequest, ClusterHealth};
use tribune_types::overview::ServerSummary;

/// Leader task: monitors server health, promotes healthy servers and removes dead ones.
pub(super) async fn run(server: Server) {
    let started = Instant::now();
    let mut ticks = interval(server.config().server_health_interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut progress = HashMap::new();
    let mut healthy_since = BTreeMap::new();
    let mut missing = MissingServers::new(started);
    let mut prune_at = started + server.config().autopilot_interval;
    loop {
        let added = tokio::select! {
            _ = ticks.tick() => false,
            () = server.inner.health.check_requested() => true,
        };
        ensure_config(&server).await;
        let settings = server.store().snapshot().autopilot_config();
        let settings = settings.map_or_else(|| server.config().autopilot.clone(), |settings| (*settings).clone());
        health::fetch_progress(&server, &mut progress).await;
        let health = health::assess(&server, &settings, &progress, &server.inner.health.current());
        server.inner.health.publish(health.clone());
        replicate_summary(&server, missing.voter_target(&server)).await;
        dead::track_missing_servers(&server, &mut missing);
        track_learners(&mut healthy_since, &health);
        let promoted = promote(&server, &settings, &health, &healthy_since, started.elapsed()).await;
        let prune = added || promoted || Instant::now() >= prune_at;
        if prune {
            prune_at = Instant::now() + server.config().autopilot_interval;
        }
        if settings.cleanup_dead_servers {
            dead::remove(&server, &settings, &mut missing, prune && reconcile::gossip_is_complete(&server)).await;
        }
    }
}

/// Replicates the server health summary if it has changed, which wakes blocking overview queries.
async fn replicate_summary(server: &Server, voter_target: u64) {
    let summary = ServerSummary { voter_target, ..server.inner.health.summary(server) };
    let (modify_index, stored) = server.store().snapshot().servers(&mut WatchSet::none());
    if stored.is_some_and(|stored| *stored == ServerSummary { modify_index, ..summary.clone() }) {
        return;
    }
    if let Err(error) = server.apply(Command::Servers(summary), "").await {
        tracing::warn!(target: "agent.server.autopilot", error = %error.message, "failed to replicate the server health summary");
    }
}

async fn ensure_config(server: &Server) {
    if server.store().snapshot().autopilot_config().is_some() {
        return;
    }
    let request = AutopilotSetRequest {
        datacenter: server.config().datacenter.clone(),
        config: server.config().autopilot.clone(),
        ..AutopilotSetRequest::default()
    };
    if let Err(error) = server.apply(Command::Autopilot(request), "").await {
        tracing::error!(target: "agent.server.autopilot", error = %error.message, "failed to initialize config");
    }
}

/// Records since when each non-voter has been healthy, by ID. The `StableSince` of the API is not
/// used for this, because the wall clock can jump.
fn track_learners(healthy_since: &mut BTreeMap<String, Instant>, health: &ClusterHealth) {
    let learners = health.servers.iter().filter(|server| server.healthy && !server.voter);
    let since = |id: &String| healthy_since.get(id).copied().unwrap_or_else(Instant::now);
    *healthy_since = learners.map(|learner| (learner.id.clone(), since(&learner.id))).collect();
}

/// Promotes servers that have been healthy for the stabilization time. Right after an election no
/// server has been observed for that long, so health alone decides. Returns true if a server was
/// promoted.
async fn promote(
    server: &Server,
    settings: &AutopilotConfig,
    health: &ClusterHealth,
    healthy_since: &BTreeMap<String, Instant>,
    leading_for: Duration,
) -> bool {
    let stabilization = settings.server_stabilization_time.to_std();
    let recently_elected = leading_for < stabilization + stabilization / 10;
    let members = server.inner.directory.servers();
    let mut promoted = false;
    for learner in health.servers.iter().filter(|health| !health.voter && health.healthy) {
        let non_voter =
            members.get(&learner.id).and_then(|member| member.server.as_ref()).is_none_or(|details| details.non_voter);
        let stable = healthy_since.get(&learner.id).is_some_and(|since| since.elapsed() >= stabilization);
        if non_voter || !(recently_elected || stable) {
            continue;
        }
        tracing::info!(
            target: "agent.server.autopilot",
            id = %learner.id,
            address = %learner.address,
            name = %learner.name,
            "Promoting server",
        );
        match server.raft().add_peer(&learner.id, &learner.address, true).await {
            Ok(()) => promoted = true,
            Err(error) => {
                tracing::warn!(
                    target: "agent.server.autopilot",
                    id = %learner.id,
                    error = %error.message,
                    "failed to promote server",
                );
            }
        }
    }
    promoted
}
