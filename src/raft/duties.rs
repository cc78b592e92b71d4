//! What goes on beside proposals: watching who leads, taking snapshots, purging the log, keeping the own address current.

use super::engine::ServerNode;
use super::log::LOOK_BYTES;
use super::log::disk::free_space;
use super::log::writer::LOW;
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

/// Bytes of entries kept behind a snapshot for servers that lag.
const TRAILING_BYTES: u64 = 64 << 20;

/// Bytes that the log must be able to give back for a snapshot that is only taken to make room.
const WORTH: u64 = 1 << 20;

/// Pause after a snapshot that could not be written.
const AFTER_FAILURE: Duration = Duration::from_secs(10);

/// Longest wait until the consensus library has taken note of a snapshot.
const NOTED_LIMIT: Duration = Duration::from_secs(30);

/// A new leader hears from a quorum within about this time.
const ACKNOWLEDGED_SOON: Duration = Duration::from_millis(5);

/// A leader without others looks after itself in this time. What changes its configuration wakes it.
const ALONE: Duration = Duration::from_secs(5);

/// Starts the tasks. They end with [`Raft::shutdown`].
pub(crate) fn start(raft: &Raft) {
    tokio::spawn(watch_leadership(raft.clone()));
    tokio::spawn(keep_snapshots(raft.0.clone()));
}

/// Publishes changes of [`Raft::is_leader`]. Elections wake it; acknowledgements of a quorum, or their absence, are looked at
/// by the clock, because waking with each of them would cost every commit something.
async fn watch_leadership(raft: Raft) {
    let mut stop = raft.0.stop.subscribe();
    let mut elections = raft.0.engine.server_metrics();
    let mut role = None;
    loop {
        let reason = raft.broken();
        if !*stop.borrow() && reason.is_some() {
            raft.0.failure.send_replace(reason);
            raft.0.leadership.send_replace(false);
            return;
        }
        count_role(&raft, &mut role);
        let leads = raft.is_leader() && !*stop.borrow();
        let leader = raft.leader().map(|leader| leader.id);
        raft.0.elected.send_if_modified(|known| {
            let changed = *known != leader;
            *known = leader;
            changed
        });
        let changed = raft.0.leadership.send_if_modified(|known| std::mem::replace(known, leads) != leads);
        if changed && leads {
            tokio::spawn(announce_address(raft.clone()));
        } else if changed {
            // what it knows is as new as its leadership was
            *raft.0.heard.lock() = Some(Instant::now());
        }
        if *stop.borrow() {
            return;
        }
        let (elected, alone) = raft
            .metrics(|metrics| (metrics.state == ServerState::Leader, is_alone(&metrics.membership_config, raft.0.id)));
        let tick = match (elected, leads) {
            (true, _) if alone => ALONE,
            (true, false) => ACKNOWLEDGED_SOON,
            _ => raft.0.config.lease() / 4,
        };
        tokio::select! {
            changed = elections.changed() => if changed.is_err() {
                if !*stop.borrow() {
                    raft.0.failure.send_replace(raft.broken().or_else(|| Some("the consensus ended".into())));
                }
                raft.0.leadership.send_replace(false);
                return;
            },
            () = raft.0.spoken.notified() => {}
            () = tokio::time::sleep(tick) => {}
            _ = stop.changed() => {}
        }
    }
}

impl Raft {
    /// Why nothing can be expected of this server any more.
    fn broken(&self) -> Option<String> {
        if self.0.log.is_broken() {
            return Some("the raft log cannot be written any more".into());
        }
        self.metrics(|metrics| metrics.running_state.as_ref().err().map(ToString::to_string))
    }
}

/// Counts changes of what this server is, and says how long the other voters have been silent to a leader.
fn count_role(raft: &Raft, role: &mut Option<ServerState>) {
    let now = raft.metrics(|metrics| metrics.state);
    if *role != Some(now) {
        *role = Some(now);
        match now {
            ServerState::Leader => LEADER.add(1),
            ServerState::Candidate => CANDIDATE.add(1),
            ServerState::Follower => FOLLOWER.add(1),
            ServerState::Learner | ServerState::Shutdown => {}
        }
    }
    if now == ServerState::Leader {
        let contacts = raft.peer_contacts();
        for voter in raft.configuration().1.iter().filter(|peer| peer.voter) {
            if let Some(silent) = contacts.get(&voter.id) {
                LAST_CONTACT.add(silent.as_secs_f64() * 1e3);
            }
        }
    }
}

/// Writes the own address into the configuration when the log knows another one.
async fn announce_address(raft: Raft) {
    let (id, address) = (raft.0.id, raft.0.config.address.clone());
    let known = raft.configuration().1.into_iter().find(|peer| peer.id == id.to_string());
    if known.is_none_or(|known| known.address == address) {
        return;
    }
    let nodes = BTreeMap::from([(id, ServerNode { address })]);
    if let Err(error) = raft.change(ChangeMembers::SetNodes(nodes)).await {
        tracing::warn!(
            target: "agent.server.raft",
            %error,
            "the own address could not be written to the raft configuration",
        );
    }
}

/// Takes a snapshot whenever enough was written (`spec/semantics.md` 12.1), and earlier when space runs low.
async fn keep_snapshots(inner: Arc<Inner>) {
    let mut stop = inner.stop.subscribe();
    let mut rules = inner.snapshot_rules.subscribe();
    loop {
        // servers of a cluster shall not all do this at the same moment
        let pause = rules.borrow_and_update().interval.mul_f64(1.0 + tribune_env::rng().random::<f64>());
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            Ok(()) = rules.changed() => continue,
            () = inner.log.pressed() => {}
            _ = stop.wait_for(|stop| *stop) => return,
        }
        let taken = match need(&inner) {
            Need::None => true,
            Need::Snapshot => snapshot_and_purge(&inner).await,
            Need::Room => make_room(&inner).await,
        };
        inner.restores.release(inner.log.first_index(), inner.metrics.borrow_watched().last_applied);
        if !taken {
            tokio::select! {
                () = tokio::time::sleep(AFTER_FAILURE) => {}
                _ = stop.wait_for(|stop| *stop) => return,
            }
        }
    }
}

/// What the log and the disk ask for.
enum Need {
    None,
    Snapshot,
    Room,
}

fn need(inner: &Inner) -> Need {
    let newest = inner.snapshots.newest().map(|snapshot| snapshot.meta);
    let (index, size) = newest.as_ref().map_or((0, 0), |meta| (meta.index, meta.size));
    let free = inner.config.data_dir.as_deref().and_then(free_space);
    if free.is_some_and(|free| free < LOW.max(2 * size)) && inner.log.bytes_from(0) >= WORTH.max(size / 4) {
        return Need::Room;
    }
    let covered = newest.and_then(|meta| Position::from_meta(&meta).ok()).map_or(0, |at| at.applied.index + 1);
    let entries = inner.progress.applied().saturating_sub(index);
    // a large state is not written again for a small part of it
    match entries >= inner.snapshot_rules.borrow().threshold
        || inner.log.bytes_from(covered) >= LOOK_BYTES.max(size / 2)
    {
        true => Need::Snapshot,
        false => Need::None,
    }
}

/// Takes a snapshot and removes the part of the log that is not needed any more; false when it could not be written.
pub(crate) async fn snapshot_and_purge(inner: &Arc<Inner>) -> bool {
    let taken = take_snapshot(inner).await;
    match &taken {
        Ok(_) => purge(inner).await,
        Err(error) => tracing::error!(target: "agent.server.raft", %error, "failed to take a raft snapshot"),
    }
    taken.is_ok()
}

/// The same with nothing left behind the snapshot: neither entries for servers that lag nor the older snapshot, which would need
/// them. False when it could not be written.
pub(crate) async fn make_room(inner: &Arc<Inner>) -> bool {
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

/// A snapshot of the present state. Written beside the consensus library, which stops for good when it cannot write one.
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
    *inner.prepared.lock() = Some(stored.clone());
    inner.engine.trigger().snapshot().await.map_err(|error| stopped(&error))?;
    let noted = inner.engine.wait(Some(NOTED_LIMIT)).metrics(|metrics| metrics.snapshot >= Some(at), "snapshot").await;
    noted.map_err(|error| stopped(&error))?;
    Ok(stored)
}

/// Removes entries behind the trailing ones. Entries since the older snapshot stay: should the newer one turn out to be
/// damaged, the older one and the log give the same state.
async fn purge(inner: &Arc<Inner>) {
    let (Some(newest), Some(oldest)) = (inner.snapshots.newest(), inner.snapshots.oldest_retained()) else { return };
    let position = |snapshot: &StoredSnapshot| Position::from_meta(&snapshot.meta).map(|at| at.applied.index);
    let (Ok(newest), Ok(oldest)) = (position(&newest), position(&oldest)) else { return };
    let trailing = newest.saturating_sub(inner.snapshot_rules.borrow().trailing_logs);
    let upto = trailing.max(inner.log.within(newest + 1, TRAILING_BYTES).saturating_sub(1)).min(oldest);
    purge_to(inner, upto).await;
}

async fn purge_to(inner: &Arc<Inner>, upto: u64) {
    if upto < inner.log.first_index() {
        return;
    }
    if let Err(error) = inner.engine.trigger().purge_log(upto).await {
        tracing::warn!(target: "agent.server.raft", %error, "the raft log could not be purged");
    }
}
