//! The replicated state machine: applies committed entries to the [`Store`] in batches, and takes
//! and installs snapshots.

use super::archive::{State, read_ahead};
use super::engine::{Entry, LogId, Payload, Proposal, ProposalKind, SnapshotMeta, StoredMembership, TypeConfig};
use super::restores::{ArchiveId, Obtained, RETRY_INTERVAL, Restores};
use super::snapshots::{ArchiveBytes, FIRST_OFFSET, Position, Snapshots, StoredSnapshot};
use futures::{Stream, StreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use tribune_state::{Command, DecodeError, Outcome, RestoreError, Store, UnsupportedVersion, version};
use tribune_types::{Index, KvOp};

/// Maximum number of entries applied in one batch.
const BATCH: usize = 512;

/// The state machine's progress, readable from any thread.
#[derive(Debug)]
pub(crate) struct Progress {
    offset: AtomicU64,
    applied: AtomicU64,
    cluster_version: AtomicU32,
}

impl Progress {
    /// Creates the progress of an empty state machine.
    pub fn new() -> Progress {
        Progress {
            offset: AtomicU64::new(FIRST_OFFSET),
            applied: AtomicU64::new(0),
            cluster_version: AtomicU32::new(version::BASE),
        }
    }

    /// Returns the cluster version of the applied state.
    pub fn cluster_version(&self) -> u32 {
        self.cluster_version.load(Ordering::Relaxed)
    }

    /// Converts a log ID to the externally visible Raft index.
    pub fn index(&self, id: Option<LogId>) -> Index {
        id.map_or(0, |id| id.index + self.offset.load(Ordering::Relaxed))
    }

    /// Returns the last applied index, or 0 if nothing was applied.
    pub fn applied(&self) -> Index {
        self.applied.load(Ordering::Acquire)
    }
}

/// Applies entries to the store.
pub(crate) struct Machine {
    store: Arc<Store>,
    snapshots: Arc<Snapshots>,
    progress: Arc<Progress>,
    /// A snapshot that was written before openraft requested it.
    prepared: Arc<Mutex<Option<StoredSnapshot>>>,
    restores: Arc<Restores>,
    /// The store already reflects all entries up to this one, although openraft has not delivered
    /// them yet.
    store_ahead_to: Option<LogId>,
    applied: Option<LogId>,
    offset: u64,
    membership: StoredMembership,
}

impl Machine {
    /// Creates a state machine on an empty store, or on one that was restored to `at`.
    pub fn new(
        store: Arc<Store>,
        snapshots: Arc<Snapshots>,
        restores: Arc<Restores>,
        progress: Arc<Progress>,
        at: Option<Position>,
    ) -> Machine {
        let mut machine = Machine {
            store,
            snapshots,
            progress,
            prepared: Arc::default(),
            restores,
            store_ahead_to: None,
            applied: None,
            offset: FIRST_OFFSET,
            membership: StoredMembership::default(),
        };
        if let Some(at) = at {
            machine.set_position(at);
        }
        machine
    }

    fn set_position(&mut self, at: Position) {
        (self.applied, self.offset, self.membership) = (Some(at.applied), at.offset, at.membership);
        self.store_ahead_to = None;
        self.publish_progress();
    }

    fn publish_progress(&self) {
        self.progress.cluster_version.store(self.store.snapshot().cluster_version(), Ordering::Relaxed);
        self.progress.offset.store(self.offset, Ordering::Relaxed);
        self.progress.applied.store(self.applied.map_or(0, |id| id.index + self.offset), Ordering::Release);
    }

    /// Replaces the configuration, when an operator recovers a cluster.
    pub fn set_membership(&mut self, membership: StoredMembership) {
        self.membership = membership;
    }

    /// Returns a point-in-time view of the state, or `None` before the first entry and while the
    /// store is ahead of the log.
    pub fn view(&self) -> Option<View> {
        if self.store_ahead_to.is_some() {
            return None;
        }
        Some(View {
            at: Position { applied: self.applied?, offset: self.offset, membership: self.membership.clone() },
            state: self.store.snapshot(),
        })
    }

    /// Returns the slot in which a prepared snapshot waits for openraft to request it.
    pub fn prepared(&self) -> Arc<Mutex<Option<StoredSnapshot>>> {
        self.prepared.clone()
    }

    /// Applies the batched commands and sends the outcomes to their proposers.
    async fn flush(&self, batch: &mut Batch) -> io::Result<()> {
        if batch.commands.is_empty() {
            return Ok(());
        }
        let is_cheap = batch.is_cheap();
        let (store, commands) = (self.store.clone(), std::mem::take(&mut batch.commands));
        let apply = move || store.apply(&commands);
        // A long batch on a runtime thread could delay heartbeats.
        let outcomes = if is_cheap { apply() } else { tribune_env::spawn_blocking(apply).await? };
        debug_assert_eq!(outcomes.len(), batch.responders.len(), "one outcome for each command");
        self.publish_progress();
        for (responder, outcome) in batch.responders.drain(..).zip(outcomes) {
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }
        Ok(())
    }

    /// Replaces the state with the archive that an entry contains or references.
    async fn restore(&mut self, entry: LogId, proposal: Proposal) -> io::Result<Outcome> {
        if proposal.kind == ProposalKind::Restore {
            return Ok(self.restore_from(entry.index, ArchiveBytes::Memory(proposal.bytes)).await);
        }
        let id = ArchiveId::decode(&proposal.bytes)
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, format!("raft entry {}", entry.index)))?;
        loop {
            match self.restores.obtain(id, entry.index).await? {
                Obtained::Archive(archive) => {
                    let outcome = self.restore_from(entry.index, archive).await;
                    let restores = self.restores.clone();
                    // A restore must fail on all servers or on none, so retry if the local file is
                    // corrupt.
                    if !matches!(outcome, Outcome::Error(_))
                        || tribune_env::spawn_blocking(move || restores.check(&id))
                            .await
                            .map_err(io::Error::other)??
                    {
                        return Ok(outcome);
                    }
                }
                Obtained::Newer(snapshot) => {
                    let store = self.store.clone();
                    let restored = tribune_env::spawn_blocking(move || -> io::Result<Position> {
                        let mut state = State::open(snapshot.received.open()?)?;
                        let at = Position::from_meta(state.meta()).map_err(io::Error::other)?;
                        read_ahead(&mut state, |state| store.restore(state)).map_err(io::Error::other)?;
                        Ok(at)
                    });
                    match restored.await.map_err(io::Error::other)? {
                        Ok(at) => {
                            self.offset = at.offset;
                            self.store_ahead_to = Some(at.applied).filter(|ahead| ahead.index > entry.index);
                            return Ok(Outcome::Done);
                        }
                        Err(error) if is_unsupported_version(&error) => return Err(error),
                        Err(error) => {
                            tracing::warn!(
                                target: "agent.server.raft",
                                entry = entry.index,
                                %error,
                                "failed to use a snapshot in place of a restore archive",
                            );
                            tokio::time::sleep(RETRY_INTERVAL).await;
                        }
                    }
                }
            }
        }
    }

    /// Skips an entry that the store already reflects. Returns whether it did.
    fn skip_if_applied(&mut self, log_id: LogId, payload: &Payload) -> bool {
        let Some(ahead) = self.store_ahead_to else { return false };
        if let Payload::Membership(membership) = payload {
            self.membership = StoredMembership::new(Some(log_id), membership.clone());
        }
        self.applied = Some(log_id);
        self.store_ahead_to = Some(ahead).filter(|ahead| ahead.index > log_id.index);
        self.publish_progress();
        true
    }

    /// Replaces the state with an archive and moves the index above the archive's
    /// (`spec/snapshot.md` 5).
    async fn restore_from(&mut self, log_index: u64, archive: ArchiveBytes) -> Outcome {
        let store = self.store.clone();
        let restored = tribune_env::spawn_blocking(move || {
            let archive = archive.open().map_err(|error| error.to_string())?;
            let mut state = State::open_trusted(archive).map_err(|error| error.to_string())?;
            let meta_index = state.meta().index;
            read_ahead(&mut state, |state| store.restore_archive(state)).map_err(|error| error.to_string())?;
            Ok::<_, String>(meta_index)
        })
        .await
        .unwrap_or_else(|error| Err(error.to_string()));
        match restored {
            Ok(restored_index) => {
                self.offset = self.offset.max((restored_index + 1).saturating_sub(log_index));
                Outcome::Done
            }
            Err(message) => Outcome::Error(message.into()),
        }
    }
}

/// A point-in-time view of the state.
pub(crate) struct View {
    pub at: Position,
    state: tribune_state::Snapshot,
}

impl View {
    /// Writes the view as a snapshot. Does blocking I/O.
    pub fn write(&self, snapshots: &Snapshots) -> io::Result<StoredSnapshot> {
        snapshots.write(self.at.to_meta(), |out| self.state.write_to(out))
    }
}

/// Decodes an entry's command. A malformed command becomes a no-op with an error for its proposer,
/// which is safe because every server decodes the same bytes.
///
/// # Errors
/// Returns an error for an unknown command type, which other servers may be able to apply, and for
/// a cluster version that this release does not support.
fn decode_command(index: u64, proposal: &Proposal) -> io::Result<(Command, Option<Outcome>)> {
    match proposal.read_command() {
        Ok(command @ Command::ClusterVersion(cluster)) => {
            UnsupportedVersion::check(cluster).map_err(io::Error::other)?;
            Ok((command, None))
        }
        Ok(command) => Ok((command, None)),
        Err(error @ DecodeError::UnknownType(_)) => {
            let message = format!("raft entry {index}: {error}: it was written by a newer version of this program");
            Err(io::Error::new(io::ErrorKind::InvalidData, message))
        }
        Err(error) => {
            tracing::error!(
                target: "agent.server.raft",
                index,
                %error,
                "failed to decode a raft log entry; all servers skip it",
            );
            Ok((Command::Ignored(0), Some(Outcome::Error(error.to_string().into()))))
        }
    }
}

/// Returns whether a snapshot was rejected for its cluster version, which no retry can change.
fn is_unsupported_version(error: &io::Error) -> bool {
    matches!(error.get_ref().and_then(|inner| inner.downcast_ref()), Some(RestoreError::Version(_)))
}

/// Commands to apply together.
#[derive(Default)]
struct Batch {
    commands: Vec<(Index, Command)>,
    responders: Vec<Option<ApplyResponder<TypeConfig>>>,
}

impl Batch {
    /// Returns whether the batch is cheap to apply: it is not full and each command changes one
    /// key. Other commands may touch any number of rows.
    fn is_cheap(&self) -> bool {
        let changes_one_key =
            |command: &Command| matches!(command, Command::Kvs(request) if request.op != KvOp::DeleteTree);
        self.commands.len() < BATCH && self.commands.iter().all(|(_, command)| changes_one_key(command))
    }
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = StoredSnapshot;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut batch = Batch::default();
        while let Some(item) = entries.next().await {
            if batch.commands.len() == BATCH {
                self.flush(&mut batch).await?;
            }
            let (Entry { log_id, payload }, responder) = item?;
            if self.skip_if_applied(log_id, &payload) {
                if let Some(responder) = responder {
                    responder.send(Outcome::Done);
                }
                continue;
            }
            match payload {
                Payload::Normal(proposal) if proposal.kind == ProposalKind::Command => {
                    let (command, decode_error) = decode_command(log_id.index, &proposal)?;
                    batch.commands.push((log_id.index + self.offset, command));
                    match (responder, decode_error) {
                        (Some(responder), Some(decode_error)) => {
                            responder.send(decode_error);
                            batch.responders.push(None);
                        }
                        (responder, _) => batch.responders.push(responder),
                    }
                    self.applied = Some(log_id);
                    continue;
                }
                Payload::Normal(proposal) => {
                    self.flush(&mut batch).await?;
                    let outcome = self.restore(log_id, proposal).await?;
                    self.applied = Some(log_id);
                    self.publish_progress();
                    if let Some(responder) = responder {
                        responder.send(outcome);
                    }
                    continue;
                }
                Payload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(log_id), membership);
                }
                Payload::Blank => {}
            }
            // Respond to the proposers of earlier commands first.
            self.flush(&mut batch).await?;
            self.applied = Some(log_id);
            self.publish_progress();
            if let Some(responder) = responder {
                responder.send(Outcome::Done);
            }
        }
        self.flush(&mut batch).await
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let ready = self.prepared.lock().take();
        Builder { ready, view: self.view(), snapshots: self.snapshots.clone() }
    }

    async fn install_snapshot(&mut self, _meta: &SnapshotMeta, snapshot: StoredSnapshot) -> io::Result<()> {
        let store = self.store.clone();
        let at = Position::from_meta(&snapshot.meta).map_err(io::Error::other)?;
        let name = snapshot.describe();
        tribune_env::spawn_blocking(move || {
            let mut state = State::open(snapshot.open()?)?;
            read_ahead(&mut state, |state| store.restore(state)).map_err(io::Error::other)
        })
        .await
        .map_err(io::Error::other)?
        .map_err(|error| io::Error::new(error.kind(), format!("{name}: {error}")))?;
        self.set_position(at);
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<openraft::alias::SnapshotOf<TypeConfig, StoredSnapshot>>> {
        self.snapshots.newest().map(to_snapshot).transpose()
    }
}

fn to_snapshot(stored: StoredSnapshot) -> io::Result<openraft::alias::SnapshotOf<TypeConfig, StoredSnapshot>> {
    let at = Position::from_meta(&stored.meta).map_err(io::Error::other)?;
    Ok(openraft::alias::SnapshotOf::<TypeConfig, StoredSnapshot> { meta: at.snapshot_meta(), snapshot: stored })
}

/// Gives openraft the prepared snapshot, or writes a new one.
pub(crate) struct Builder {
    ready: Option<StoredSnapshot>,
    view: Option<View>,
    snapshots: Arc<Snapshots>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = StoredSnapshot;

    async fn build_snapshot(&mut self) -> io::Result<openraft::alias::SnapshotOf<TypeConfig, StoredSnapshot>> {
        if let Some(ready) = self.ready.take() {
            return to_snapshot(ready);
        }
        let snapshots = self.snapshots.clone();
        let view = self.view.take().ok_or_else(|| io::Error::other("nothing new to snapshot"))?;
        let written = tribune_env::spawn_blocking(move || view.write(&snapshots)).await.map_err(io::Error::other)?;
        match (written, self.snapshots.newest()) {
            (Ok(stored), _) => to_snapshot(stored),
            // Fall back to an older snapshot, because an error here would stop the server.
            (Err(error), Some(newest)) => {
                tracing::error!(target: "agent.server.raft", %error, "failed to write a raft snapshot");
                to_snapshot(newest)
            }
            (Err(error), None) => Err(error),
        }
    }
}
