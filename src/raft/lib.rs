//! Raft consensus for Tribune servers, built on openraft.
//!
//! [`Raft`] is the handle, started from a [`RaftConfig`] and a [`Transport`] to the other servers.
//! [`Raft::propose`] returns once a command is durable on a majority of the voters and applied to
//! the [`Store`]. Linearizable reads use the leader lease ([`Raft::has_lease`]) or ReadIndex
//! ([`Raft::verify_leader`]). The log is a write-ahead journal in front of sled, and snapshots use
//! Consul's [`archive`] format.
//!
//! No openraft type is exposed or serialized by openraft itself: log records, votes, memberships
//! and messages all have their own encodings in `codec`.

// This crate runs in the simulation; see clippy.toml.
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

use engine::{LogId, Proposal, StoredMembership, TypeConfig, term_of};
use futures::future::BoxFuture;
use log::LogStore;
use machine::{Machine, Progress};
use openraft::ServerState;
use openraft::async_runtime::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError as EngineError};
use parking_lot::Mutex;
use restores::Restores;
use snapshots::{Snapshots, StoredSnapshot};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tribune_state::{Command, Outcome, Store};
use tribune_telemetry::metrics;
use tribune_types::{Error, Index};
use uuid::Uuid;

mod admission;
pub mod archive;
mod background;
mod clock;
mod codec;
mod engine;
mod error;
#[doc(hidden)]
pub mod fuzzing;
mod identity;
mod log;
mod machine;
mod membership;
mod memory_disk;
mod net;
mod peers;
mod proposals;
mod read_index;
mod recovery;
mod restore_transfer;
mod restores;
mod samples;
mod serve;
mod snapshots;
mod start;
mod version;

#[cfg(test)]
mod tests;

pub use admission::Affiliation;
pub use error::RaftError;
pub use memory_disk::MemoryDisk;
pub use net::{LentArchive, Transport};
pub use recovery::PeersFile;

/// Settings for snapshots and log compaction. They can be reloaded at runtime.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotRules {
    /// How often to check whether a snapshot is due.
    pub interval: Duration,
    /// Number of new log entries that triggers a snapshot.
    pub threshold: u64,
    /// Number of log entries retained before a snapshot, for lagging followers.
    pub trailing_logs: u64,
}

impl Default for SnapshotRules {
    fn default() -> Self {
        SnapshotRules { interval: Duration::from_secs(30), threshold: 16384, trailing_logs: 10000 }
    }
}

/// Settings for starting [`Raft`].
#[derive(Clone, Debug)]
pub struct RaftConfig {
    /// Data directory of the agent; raft uses `raft/` in it. `None` keeps everything in memory.
    pub data_dir: Option<PathBuf>,
    /// Storage that is used when there is no data directory.
    pub memory: MemoryDisk,
    /// Node id, a UUID.
    pub node_id: String,
    /// The `ip:port` of the RPC port.
    pub address: String,
    /// Multiplier for the timeouts, from 1 to 10 (`spec/semantics.md` 12.1).
    pub multiplier: u32,
    /// Whether to use the short timeouts of `-dev` mode.
    pub dev: bool,
    /// Initial snapshot settings; see [`Raft::configure`].
    pub snapshots: SnapshotRules,
    /// Whether to bootstrap a single-voter cluster if there is no Raft state.
    pub bootstrap: bool,
}

impl Default for RaftConfig {
    fn default() -> Self {
        RaftConfig {
            data_dir: None,
            memory: MemoryDisk::default(),
            node_id: String::new(),
            address: String::new(),
            multiplier: 5,
            dev: false,
            snapshots: SnapshotRules::default(),
            bootstrap: false,
        }
    }
}

/// A server in the Raft configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    /// Node id.
    pub id: String,
    /// The last `ip:port` recorded in the log.
    pub address: String,
    /// Whether the server is a voter.
    pub voter: bool,
}

/// A snapshot archive that is on disk, verified and complete.
#[derive(Debug)]
pub struct SavedSnapshot {
    /// Raft index of the snapshot.
    pub index: Index,
    /// The archive's `meta.json`.
    pub meta: archive::Meta,
    /// Size of the archive in bytes.
    pub size: u64,
    /// The archive file, positioned at its start.
    pub file: File,
}

static APPLY: metrics::Counter = metrics::Counter::new("raft.apply");
static COMMIT_TIME: metrics::Sample = metrics::Sample::new("raft.commitTime");

type Engine = openraft::Raft<TypeConfig, Machine>;
type Metrics = openraft::RaftMetrics<TypeConfig>;
type MetricsReceiver = openraft::alias::WatchReceiverOf<TypeConfig, Metrics>;

/// A handle to this server's Raft node. Clones share the same node.
#[derive(Clone)]
pub struct Raft(Arc<Inner>);

struct Inner {
    engine: Engine,
    metrics: MetricsReceiver,
    id: Uuid,
    config: RaftConfig,
    /// The current snapshot settings.
    snapshot_rules: watch::Sender<SnapshotRules>,
    log: LogStore,
    proposals: mpsc::UnboundedSender<proposals::PendingWrite>,
    read_index: mpsc::UnboundedSender<read_index::ReadWaiter>,
    progress: Arc<Progress>,
    snapshots: Arc<Snapshots>,
    transport: Arc<dyn Transport>,
    restores: Arc<Restores>,
    /// Serializes restores.
    restoring: tokio::sync::Mutex<()>,
    /// The fatal error that stopped Raft, if any.
    failure: watch::Sender<Option<String>>,
    prepared_snapshot: Arc<Mutex<Option<StoredSnapshot>>>,
    /// Serializes snapshots.
    snapshotting: tokio::sync::Mutex<()>,
    leadership: watch::Sender<bool>,
    local: Arc<identity::LocalIdentity>,
    /// The same object as `transport`.
    peers: Arc<peers::Peers>,
    /// ID of the current leader, if known.
    leader_id: watch::Sender<Option<String>>,
    /// Notified when a leader makes contact after a period without a known leader.
    leader_contacted: tokio::sync::Notify,
    /// The last term in which a leadership transfer was started. In that term another server may
    /// become leader before this one knows, and openraft accepts no more writes and sends no
    /// heartbeats.
    transfer_term: AtomicU64,
    /// Serializes configuration changes.
    changing: tokio::sync::Mutex<()>,
    leader_contact: Mutex<Option<Instant>>,
    /// Age of the state that was loaded from disk, and when it was loaded. `None` if there was no
    /// usable state.
    stored_age: Option<(Duration, Instant)>,
    stop: watch::Sender<bool>,
}

/// Converts an openraft write error. A write to a non-leader becomes `No cluster leader`.
fn write_error(error: EngineError<TypeConfig, ClientWriteError<TypeConfig>>) -> Error {
    match error {
        EngineError::APIError(ClientWriteError::ForwardToLeader(_)) => Error::no_leader(),
        EngineError::APIError(ClientWriteError::LogEntryDiscarded(_)) => Error::new(LEADERSHIP_LOST),
        EngineError::APIError(error) => Error::new(error.to_string()),
        EngineError::Fatal(error) => Error::new(error.to_string()),
    }
}

impl Raft {
    /// Opens the log and the newest snapshot, restores `store` and starts Raft without a transport.
    /// A sole voter becomes leader within a few milliseconds.
    pub fn start(config: RaftConfig, store: Arc<Store>) -> BoxFuture<'static, Result<Raft, RaftError>> {
        Box::pin(async move { Raft::start_with(config, store, Arc::new(net::NoTransport)).await })
    }

    /// Like [`Raft::start`], with a transport to the other servers.
    pub fn start_with(
        config: RaftConfig,
        store: Arc<Store>,
        transport: Arc<dyn Transport>,
    ) -> BoxFuture<'static, Result<Raft, RaftError>> {
        Box::pin(async move { start::start(config, store, transport).await })
    }

    /// Replaces the snapshot and log compaction settings.
    pub fn configure(&self, rules: SnapshotRules) {
        self.0.snapshot_rules.send_if_modified(|now| std::mem::replace(now, rules) != rules);
    }

    /// Appends a command and returns the result of applying it. By then the command is on disk on a
    /// majority of the voters.
    ///
    /// # Errors
    /// Returns `No cluster leader` if this server is not the leader, a 400 error if the command is
    /// too large or too deeply nested, and an error if the command is newer than the cluster
    /// version.
    pub fn propose(&self, command: Command) -> BoxFuture<'_, Result<Outcome, Error>> {
        Box::pin(async move {
            if !self.metrics(|metrics| metrics.state == ServerState::Leader) {
                return Err(Error::no_leader());
            }
            self.check_command_version(&command)?;
            let started = Instant::now();
            let written = self.write(Proposal::command(&command)?).await;
            APPLY.add(1);
            if written.is_ok() {
                COMMIT_TIME.since(started);
            }
            written
        })
    }

    /// Returns once this server has not been the leader for a whole election timeout.
    async fn deposed(&self) {
        let mut leadership = self.0.leadership.subscribe();
        loop {
            if leadership.wait_for(|leads| !leads).await.is_err() {
                return std::future::pending().await;
            }
            let regained = leadership.wait_for(|leads| *leads);
            if tokio::time::timeout(self.0.config.election_limit(), regained).await.is_err() {
                return;
            }
        }
    }

    /// Returns after [`Raft::shutdown`].
    async fn stopped(&self) {
        let _ = self.0.stop.subscribe().wait_for(|stop| *stop).await;
    }

    fn metrics<T>(&self, read: impl FnOnce(&Metrics) -> T) -> T {
        read(&self.0.metrics.borrow_watched())
    }

    /// Returns the index of the oldest entry in the log.
    pub fn first_log_index(&self) -> Index {
        self.0.log.first_index()
    }

    /// Returns this server's node ID.
    pub fn id(&self) -> String {
        self.0.id.to_string()
    }

    /// Returns the ID of this server's cluster, which is `None` until one has been stored.
    pub fn cluster_id(&self) -> watch::Receiver<Option<Uuid>> {
        self.0.local.published.subscribe()
    }

    /// Returns whether this server is the leader and a quorum has acknowledged it recently.
    pub fn is_leader(&self) -> bool {
        self.metrics(|metrics| self.is_leader_within(metrics, self.0.config.election_limit()))
    }

    fn is_leader_within(&self, metrics: &Metrics, within: Duration) -> bool {
        metrics.state == ServerState::Leader
            && metrics.running_state.is_ok()
            && (is_only_voter(&metrics.membership_config, self.0.id)
                || metrics.last_quorum_acked.is_some_and(|acked| acked.into_inner().elapsed() < within))
    }

    /// Returns the current leader, or `None` if it has not been heard from within an election
    /// timeout.
    pub fn leader(&self) -> Option<Peer> {
        let limit = self.0.config.election_limit();
        let heard = (*self.0.leader_contact.lock()).is_some_and(|heard| heard.elapsed() < limit);
        self.metrics(|metrics| {
            let id = metrics.current_leader?;
            let present = if id == self.0.id { self.is_leader_within(metrics, limit) } else { heard };
            if !present {
                return None;
            }
            let address = match metrics.membership_config.get_node(&id) {
                _ if id == self.0.id => self.0.config.address.clone(),
                Some(node) => node.address.clone(),
                None => String::new(),
            };
            Some(Peer { id: id.to_string(), address, voter: true })
        })
    }

    /// Returns whether this server holds the leader lease (`spec/semantics.md` 11.1, 12.1) and has
    /// applied all entries from earlier terms.
    pub fn has_lease(&self) -> bool {
        let transfer_term = self.0.transfer_term.load(Ordering::Acquire);
        self.metrics(|metrics| {
            metrics.current_term > transfer_term
                && self.is_leader_within(metrics, self.0.config.lease())
                && metrics.membership_config.get_joint_config().iter().any(|voters| voters.contains(&self.0.id))
                && metrics.last_applied.as_ref().is_some_and(|applied| term_of(applied) == metrics.current_term)
        })
    }

    /// Confirms leadership with a ReadIndex round, and waits until all previously committed entries
    /// are applied.
    pub fn verify_leader(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            // A sole voter has applied everything it acknowledged, and no other server can become
            // leader.
            if self.metrics(|metrics| is_only_voter(&metrics.membership_config, self.0.id)) && self.has_lease() {
                return Ok(());
            }
            self.confirm_leadership().await
        })
    }

    /// Waits until all entries in the log are applied locally.
    pub fn barrier(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move { self.0.engine.write_blank().await.map(drop).map_err(write_error) })
    }

    /// Watches [`Raft::is_leader`].
    pub fn leadership(&self) -> watch::Receiver<bool> {
        self.0.leadership.subscribe()
    }

    /// Watches the node ID of the current leader, as known to this server.
    pub fn elections(&self) -> watch::Receiver<Option<String>> {
        self.0.leader_id.subscribe()
    }

    /// Returns whether this server has Raft state, meaning that it is or was part of a cluster.
    pub fn has_state(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move { self.0.engine.is_initialized().await.unwrap_or(true) })
    }

    /// Returns the time since the last contact with the leader: zero on the leader, `None` before
    /// the first contact.
    pub fn last_contact(&self) -> Option<Duration> {
        if self.is_leader() {
            return Some(Duration::ZERO);
        }
        (*self.0.leader_contact.lock()).map(|heard| heard.elapsed())
    }

    /// Formats [`Raft::last_contact`] as `0`, `12.3ms` or `never`.
    pub fn last_contact_text(&self) -> String {
        match self.last_contact() {
            Some(Duration::ZERO) => "0".to_owned(),
            Some(since) => tribune_types::GoDuration(since.as_nanos() as i64).to_string(),
            None => "never".to_owned(),
        }
    }

    /// Returns an upper bound on how far the local state is behind: the time since the last contact
    /// with a leader or, before the first contact, since the last commit before the restart.
    /// Returns `None` if there is no state to serve stale reads from.
    pub fn staleness(&self) -> Option<Duration> {
        self.last_contact().or_else(|| self.0.stored_age.map(|(age, loaded)| age + loaded.elapsed()))
    }

    /// Returns the `Stats.raft` section of `/v1/agent/self` (`spec/http-api.md` 3.2.1).
    pub fn stats(&self) -> BTreeMap<String, String> {
        let (index, peers) = self.configuration();
        let state = self.metrics(|metrics| match metrics.state {
            ServerState::Leader if self.is_leader_within(metrics, self.0.config.election_limit()) => "Leader",
            // openraft stays in the leader state after losing its quorum.
            ServerState::Leader | ServerState::Candidate => "Candidate",
            ServerState::Shutdown => "Shutdown",
            ServerState::Follower | ServerState::Learner => "Follower",
        });
        let servers: Vec<String> = peers
            .iter()
            .map(|peer| {
                let suffrage = if peer.voter { "Voter" } else { "Nonvoter" };
                format!("{{Suffrage:{suffrage} ID:{} Address:{}}}", peer.id, peer.address)
            })
            .collect();
        let (applied, committed) = (self.applied_index(), self.commit_index());
        let snapshot = self.0.snapshots.newest().map(|snapshot| snapshot.meta);
        let others = peers.iter().filter(|peer| peer.voter && peer.id != self.0.id.to_string()).count();
        let stats = [
            ("applied_index", applied.to_string()),
            ("commit_index", committed.to_string()),
            ("fsm_pending", committed.saturating_sub(applied).to_string()),
            ("last_contact", self.last_contact_text()),
            ("last_log_index", self.last_log_index().to_string()),
            ("last_log_term", self.last_log_term().to_string()),
            ("last_snapshot_index", snapshot.as_ref().map_or(0, |meta| meta.index).to_string()),
            ("last_snapshot_term", snapshot.as_ref().map_or(0, |meta| meta.term).to_string()),
            ("latest_configuration", format!("[{}]", servers.join(" "))),
            ("latest_configuration_index", index.to_string()),
            ("num_peers", others.to_string()),
            ("protocol_version", "3".to_owned()),
            ("protocol_version_max", "3".to_owned()),
            ("protocol_version_min", "0".to_owned()),
            ("snapshot_version_max", "1".to_owned()),
            ("snapshot_version_min", "0".to_owned()),
            ("state", state.to_owned()),
            ("term", self.term().to_string()),
        ];
        let cluster_id = self.0.local.published.borrow().map(|id| ("cluster_id", id.to_string()));
        stats.into_iter().chain(cluster_id).map(|(key, value)| (key.to_owned(), value)).collect()
    }

    /// Returns the index and servers of the latest configuration.
    pub fn configuration(&self) -> (Index, Vec<Peer>) {
        self.metrics(|metrics| {
            let membership = &metrics.membership_config;
            let voters: BTreeSet<Uuid> = membership.voter_ids().collect();
            let peers = membership
                .nodes()
                .map(|(id, node)| Peer {
                    id: id.to_string(),
                    address: node.address.clone(),
                    voter: voters.contains(id),
                })
                .collect();
            (self.0.progress.index(*membership.log_id()), peers)
        })
    }

    /// Returns the current term.
    pub fn term(&self) -> u64 {
        self.metrics(|metrics| metrics.current_term)
    }

    /// Returns the index of the last log entry.
    pub fn last_log_index(&self) -> Index {
        self.0.progress.index(self.0.log.last())
    }

    /// Returns the term of the last log entry.
    pub fn last_log_term(&self) -> u64 {
        self.0.log.last().as_ref().map_or(0, term_of)
    }

    /// Returns the index of the last entry applied to the store.
    pub fn applied_index(&self) -> Index {
        self.0.progress.applied()
    }

    /// Returns the highest index known to be committed.
    pub fn commit_index(&self) -> Index {
        let committed: Option<LogId> = self.metrics(|metrics| metrics.local_committed);
        self.0.progress.index(committed).max(self.applied_index())
    }

    /// Returns each other server's match index, by ID. Empty unless this server is the leader.
    pub fn peer_indexes(&self) -> BTreeMap<String, Index> {
        self.metrics(|metrics| {
            let replication = metrics.replication.iter().flatten();
            replication.map(|(id, stored)| (id.to_string(), self.0.progress.index(*stored))).collect()
        })
    }

    /// Returns the time since each other server last responded, by ID. Empty unless this server is
    /// the leader. openraft also lists the leader itself, with the time of its election, so it is
    /// filtered out.
    pub fn peer_contacts(&self) -> BTreeMap<String, Duration> {
        self.metrics(|metrics| {
            let heartbeats = metrics.heartbeat.iter().flatten();
            let others = heartbeats.filter(|(id, _)| **id != self.0.id);
            others.filter_map(|(id, at)| Some((id.to_string(), (*at)?.into_inner().elapsed()))).collect()
        })
    }

    /// Takes a snapshot of the current state and returns its archive. Writes are not blocked.
    pub fn save_snapshot(&self) -> BoxFuture<'_, Result<SavedSnapshot, Error>> {
        Box::pin(async move {
            let stored = background::take_snapshot(&self.0)
                .await
                .map_err(|error| error.prefixed("Raft error when taking snapshot: "))?;
            let file = stored.file()?;
            Ok(SavedSnapshot { index: stored.meta.index, size: file.metadata()?.len(), meta: stored.meta, file })
        })
    }

    /// Waits for a fatal error that requires a restart, such as an unwritable log or openraft
    /// stopping, and returns it. A full disk and [`Raft::shutdown`] do not count.
    pub fn failure(&self) -> BoxFuture<'_, String> {
        Box::pin(async move {
            let mut failure = self.0.failure.subscribe();
            match failure.wait_for(Option::is_some).await.map(|reason| reason.clone()) {
                Ok(Some(reason)) => reason,
                _ => std::future::pending().await,
            }
        })
    }

    /// Returns whether Raft is healthy. Does not return while openraft is unresponsive.
    pub fn is_responsive(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move { self.0.failure.borrow().is_none() && self.0.engine.is_initialized().await.is_ok() })
    }

    /// Stops Raft. All acknowledged writes are on disk.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.0.stop.send_replace(true);
            if let Err(error) = self.0.engine.shutdown().await {
                tracing::error!(target: "agent.server.raft", %error, "raft did not stop cleanly");
            }
            let log = self.0.log.clone();
            if let Err(error) = tribune_env::spawn_blocking(move || log.close()).await {
                tracing::error!(target: "agent.server.raft", %error, "the raft log did not close cleanly");
            }
        })
    }
}

/// The error for a write whose entry may or may not be committed by the next leader.
const LEADERSHIP_LOST: &str = "leadership lost while committing log";

/// The error for operations after Raft has stopped.
const STOPPED: &str = "raft stopped";

fn parse_id(id: &str) -> Result<Uuid, Error> {
    Uuid::parse_str(id).map_err(|_| Error::new(format!("server id {id:?} is not a UUID")))
}

/// Returns whether `id` is the only server, counting non-voters.
fn is_alone(membership: &StoredMembership, id: Uuid) -> bool {
    membership.nodes().all(|(other, _)| *other == id) && is_only_voter(membership, id)
}

/// Returns whether `id` is the only voter. Every read calls this, so it avoids `voter_ids`, which
/// allocates a set.
fn is_only_voter(membership: &StoredMembership, id: Uuid) -> bool {
    let mut voters = membership.get_joint_config().iter().flatten();
    voters.next() == Some(&id) && voters.all(|other| *other == id)
}
