//! Background tasks: tracking leadership, taking snapshots, compacting the log and keeping the
//! local address up to date.

use super::engine::ServerNode;
use super::log::SNAPSHOT_CHECK_BYTES;
use super::log::disk::free_space;
use super::log::writer::LOW_SPACE_BYTES;
use super::snapshots::{Position, StoredSnapshot};
use super::{Inner, Raft, is_alone};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{ChangeMembers, ServerState};
use rand::RngExt;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tribune_telemetry::metrics::{Counter, Sample};
use tribune_types::Error;

static LEADER: Counter = Counter::new("raft.state.leader");
static CANDIDATE: Counter = Counter::new("raft.state.candidate");
static FOLLOWER: Counter = Counter::new("raft.state.follower");
static LAST_CONTACT: Sample = Sample::new("raft.leader.lastContact");

/// Maximum bytes of log entries retained before a snapshot, for lagging followers.
const TRAILING_BYTES: u64 = 64 << 20;

/// Minimum bytes that log compaction must reclaim to justify a snapshot when disk space is low.
const MIN_RECLAIMABLE_BYTES: u64 = 1 << 20;

/// Backoff after a failed snapshot.
const SNAPSHOT_BACKOFF: Duration = Duration::from_secs(10);

/// Timeout for openraft to register a new snapshot.
const SNAPSHOT_REGISTER_TIMEOUT: Duration = Duration::from_secs(30);

/// Poll interval while a new leader waits for its first quorum acknowledgement.
const QUORUM_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Poll interval of a single-server leader. A configuration change wakes it earlier.
const SINGLE_SERVER_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Starts the tasks. They end with [`Raft::shutdown`].
pub(crate) fn start(raft: &Raft) {
    tokio::spawn(watch_leadership(raft.clone()));
    tokio::spawn(run_snapshots(raft.0.clone()));
}

/// Publishes changes of [`Raft::is_leader`]. Elections wake this task. Quorum acknowledgements are
/// polled, because waking for each one would slow down every commit.
async fn watch_leadership(raft: Raft) {
    let mut stop = raft.0.stop.subscribe();
    let mut elections = raft.0.engine.server_metrics();
    let mut role = None;
    loop {
        let reason = raft.fatal_error();
        if !*stop.borrow() && reason.is_some() {
            raft.0.failure.send_replace(reason);
            raft.0.leadership.send_replace(false);
            return;
        }
        count_role(&raft, &mut role);
        let leads = raft.is_leader() && !*stop.borrow();
        let leader = raft.leader().map(|leader| leader.id);
        raft.0.leader_id.send_if_modified(|known| {
            let changed = *known != leader;
            *known = leader;
            changed
        });
        let changed = raft.0.leadership.send_if_modified(|known| std::mem::replace(known, leads) != leads);
        if changed && leads {
            tokio::spawn(announce_address(raft.clone()));
        } else if changed {
            // A former leader's state is current as of the moment it lost leadership.
            *raft.0.leader_contact.lock() = Some(Instant::now());
        }
        if *stop.borrow() {
            return;
        }
        let (elected, alone) = raft
            .metrics(|metrics| (metrics.state == ServerState::Leader, is_alone(&metrics.membership_config, raft.0.id)));
        let tick = match (elected, leads) {
            (true, _) if alone => SINGLE_SERVER_POLL_INTERVAL,
            (true, false) => QUORUM_POLL_INTERVAL,
            _ => raft.0.config.lease() / 4,
        };
        tokio::select! {
            changed = elections.changed() => if changed.is_err() {
                if !*stop.borrow() {
                    raft.0.failure.send_replace(raft.fatal_error().or_else(|| Some("Raft stopped unexpectedly".into())));
                }
                raft.0.leadership.send_replace(false);
                return;
            },
            () = raft.0.leader_contacted.notified() => {}
            () = tokio::time::sleep(tick) => {}
            _ = stop.changed() => {}
        }
    }
}

impl Raft {
    /// Returns the fatal error that stopped Raft on this server, if any.
    fn fatal_error(&self) -> Option<String> {
        if self.0.log.is_broken() {
            return Some("the raft log cannot be written any more".into());
        }
        self.metrics(|metrics| metrics.running_state.as_ref().err().map(ToString::to_string))
    }
}

/// Updates the role change counters and, on a leader, the last contact metric of each voter.
fn count_role(raft: &Raft, role: &mut Option<ServerState>) {
    let state = raft.metrics(|metrics| metrics.state);
    if *role != Some(state) {
        *role = Some(state);
        match state {
            ServerState::Leader => LEADER.add(1),
            ServerState::Candidate => CANDIDATE.add(1),
            ServerState::Follower => FOLLOWER.add(1),
            ServerState::Learner | ServerState::Shutdown => {}
        }
    }
    if state == ServerState::Leader {
        let contacts = raft.peer_contacts();
        for voter in raft.configuration().1.iter().filter(|peer| peer.voter) {
            if let Some(since_contact) = contacts.get(&voter.id) {
                LAST_CONTACT.add(since_contact.as_secs_f64() * 1e3);
            }
        }
    }
}

/// Updates this server's address in the Raft configuration if it has changed.
async fn announce_address(raft: Raft) {
    let (id, address) = (raft.0.id, raft.0.config.address.clone());
    let configured = raft.configuration().1.into_iter().find(|peer| peer.id == id.to_string());
    if configured.is_none_or(|known| known.address == address) {
        return;
    }
    let nodes = BTreeMap::from([(id, ServerNode { address })]);
    if let Err(error) = raft.change(ChangeMembers::SetNodes(nodes)).await {
        tracing::warn!(
            target: "agent.server.raft",
            %error,
            "failed to update this server's address in the raft configuration",
        );
    }
}

/// Takes a snapshot whenever enough entries were written (`spec/semantics.md` 12.1), or earlier if
/// disk space is low.
async fn run_snapshots(inner: Arc<Inner>) {
    let mut stop = inner.stop.subscribe();
    let mut rules = inner.snapshot_rules.subscribe();
    loop {
        // Add jitter so that the servers do not all snapshot at the same time.
        let delay = rules.borrow_and_update().interval.mul_f64(1.0 + tribune_env::rng().random::<f64>());
        tokio::select! {
            () = tokio::time::sleep(delay) => {}
            Ok(()) = rules.changed() => continue,
            () = inner.log.snapshot_requested() => {}
            _ = stop.wait_for(|stop| *stop) => return,
        }
        let succeeded = match needed_maintenance(&inner) {
            Maintenance::None => true,
            Maintenance::Snapshot => snapshot_and_purge(&inner).await,
            Maintenance::DiskSpace => reclaim_disk_space(&inner).await,
        };
        inner.restores.release(inner.log.first_index(), inner.metrics.borrow_watched().last_applied);
        if !succeeded {
            tokio::select! {
                () = tokio::time::sleep(SNAPSHOT_BACKOFF) => {}
                _ = stop.wait_for(|stop| *stop) => return,
            }
        }
    }
}

/// The maintenance that the log size and free disk space call for.
enum Maintenance {
    None,
    Snapshot,
    DiskSpace,
}

fn needed_maintenance(inner: &Inner) -> Maintenance {
    let newest = inner.snapshots.newest().map(|snapshot| snapshot.meta);
    let (index, size) = newest.as_ref().map_or((0, 0), |meta| (meta.index, meta.size));
    let free = inner.config.data_dir.as_deref().and_then(free_space);
    if free.is_some_and(|free| free < LOW_SPACE_BYTES.max(2 * size))
        && inner.log.bytes_from(0) >= MIN_RECLAIMABLE_BYTES.max(size / 4)
    {
        return Maintenance::DiskSpace;
    }
    let covered = newest.and_then(|meta| Position::from_meta(&meta).ok()).map_or(0, |at| at.applied.index + 1);
    let entries = inner.progress.applied().saturating_sub(index);
    // Do not rewrite a large state for a comparatively small amount of log.
    match entries >= inner.snapshot_rules.borrow().threshold
        || inner.log.bytes_from(covered) >= SNAPSHOT_CHECK_BYTES.max(size / 2)
    {
        true => Maintenance::Snapshot,
        false => Maintenance::None,
    }
}

/// Takes a snapshot and purges the log entries that are no longer needed. Returns whether the
/// snapshot succeeded.
pub(crate) async fn snapshot_and_purge(inner: &Arc<Inner>) -> bool {
    let taken = take_snapshot(inner).await;
    match &taken {
        Ok(_) => purge(inner).await,
        Err(error) => tracing::error!(target: "agent.server.raft", %error, "failed to take a raft snapshot"),
    }
    taken.is_ok()
}

/// Takes a snapshot, purges all entries that it covers and deletes the older snapshot, which would
/// need them. Returns whether the snapshot succeeded.
pub(crate) async fn reclaim_disk_space(inner: &Arc<Inner>) -> bool {
    inner.snapshots.drop_older();
    let taken = take_snapshot(inner).await.and_then(|stored| Position::from_meta(&stored.meta).map_err(Error::new));
    match taken {
        Ok(at) => {
            inner.snapshots.drop_older();
            purge_to(inner, at.applied.index).await;
            true
        }
        Err(error) => {
            tracing::error!(target: "agent.server.raft", %error, "failed to take a raft snapshot to free space");
            false
        }
    }
}

/// Takes a snapshot of the current state. It is written outside of openraft, which shuts down
/// permanently if a snapshot fails.
pub(crate) async fn take_snapshot(inner: &Arc<Inner>) -> Result<StoredSnapshot, Error> {
    let _one_at_a_time = inner.snapshotting.lock().await;
    let stopped = |error: &dyn std::fmt::Display| Error::new(error.to_string());
    let view = inner.engine.with_state_machine(|machine| {
        let view = machine.view();
        Box::pin(async move { view })
    });
    let view = view.await.map_err(|error| stopped(&error))?.ok_or_else(|| Error::new("nothing new to snapshot"))?;
    if let Some(newest) = inner.snapshots.newest().filter(|newest| newest.meta.index == view.at.index()) {
        return Ok(newest);
    }
    let at = view.at.applied;
    let snapshots = inner.snapshots.clone();
    let stored =
        tribune_env::spawn_blocking(move || view.write(&snapshots)).await.map_err(|error| stopped(&error))??;
    *inner.prepared_snapshot.lock() = Some(stored.clone());
    inner.engine.trigger().snapshot().await.map_err(|error| stopped(&error))?;
    let registered = inner
        .engine
        .wait(Some(SNAPSHOT_REGISTER_TIMEOUT))
        .metrics(|metrics| metrics.snapshot >= Some(at), "snapshot")
        .await;
    registered.map_err(|error| stopped(&error))?;
    Ok(stored)
}

/// Purges the log except for the trailing entries. Entries since the older snapshot are kept, so
/// that the state can be rebuilt if the newer snapshot is corrupt.
async fn purge(inner: &Arc<Inner>) {
    let (Some(newest), Some(oldest)) = (inner.snapshots.newest(), inner.snapshots.oldest_retained()) else { return };
    let position = |snapshot: &StoredSnapshot| Position::from_meta(&snapshot.meta).map(|at| at.applied.index);
    let (Ok(newest), Ok(oldest)) = (position(&newest), position(&oldest)) else { return };
    let trailing = newest.saturating_sub(inner.snapshot_rules.borrow().trailing_logs);
    let upto = trailing.max(inner.log.first_index_within(newest + 1, TRAILING_BYTES).saturating_sub(1)).min(oldest);
    purge_to(inner, upto).await;
}

async fn purge_to(inner: &Arc<Inner>, upto: u64) {
    if upto < inner.log.first_index() {
        return;
    }
    if let Err(error) = inner.engine.trigger().purge_log(upto).await {
        tracing::warn!(target: "agent.server.raft", %error, "failed to purge the raft log");
    }
}
