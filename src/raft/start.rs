//! Raft startup: opens the log and snapshots, restores the store and starts openraft.

use super::archive::{self, State, read_ahead};
use super::engine::Runtime;
use super::engine::{Entry, LogId, Payload, ProposalKind, StoredMembership, term_of};
use super::identity::{Identity, LocalIdentity};
use super::log::CACHE_BYTES;
use super::log::LogStore;
use super::log::backend::{LogBackend, Recovered};
use super::log::disk::{DiskLog, create_dir};
use super::machine::{Machine, Progress};
use super::net::{Network, Transport};
use super::peers::Peers;
use super::restores::{ArchiveId, PeerAccess, Restores};
use super::snapshots::{Position, Snapshots};
use super::{
    Inner, Peer, Raft, RaftConfig, RaftError, admission, background, clock, is_only_voter, proposals, read_index,
    recovery,
};
use openraft::storage::{RaftLogStorage, RaftStateMachine};
use openraft::{Config, RaftLogReader, SnapshotPolicy};
use parking_lot::Mutex;
use rand::RngExt;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tribune_state::{RestoreError, Store};
use uuid::Uuid;

/// Heartbeat interval. It ignores the multiplier, because autopilot requires a last contact below
/// 200 ms.
pub(crate) const HEARTBEAT: Duration = Duration::from_millis(100);
/// Range of the randomized election timeout at multiplier 1. An election starts after this timeout
/// plus its maximum, during which followers grant no votes. The total of 0.7 to 0.9 s is slightly
/// below Consul's 1 s, because heartbeats do not queue behind entries here.
const ELECTION_TIMEOUT: (Duration, Duration) = (Duration::from_millis(250), Duration::from_millis(450));
/// The leader lease at multiplier 1: how long a leader may serve reads after a quorum acknowledged
/// it. It is shorter than the time during which followers grant no votes.
const LEASE: Duration = Duration::from_millis(400);
/// Maximum number of entries in one `AppendEntries` request.
const MESSAGE_ENTRIES: u64 = 1024;
/// Number of entries read per batch when scanning the log.
const SCAN_BATCH: u64 = 1024;
/// Timeout for sending a snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);
/// Age reported for a stored state whose age is unknown: above any practical `max_stale`, but below
/// the DNS default.
const UNKNOWN_AGE: Duration = Duration::from_secs(365 * 24 * 3600);

impl RaftConfig {
    fn factor(&self) -> u32 {
        if self.dev { 1 } else { self.multiplier.clamp(1, 10) }
    }

    /// Returns the maximum time without leader contact before an election starts.
    pub(crate) fn election_limit(&self) -> Duration {
        ELECTION_TIMEOUT.1 * 2 * self.factor()
    }

    /// Returns the duration of the leader lease.
    pub(crate) fn lease(&self) -> Duration {
        LEASE * self.factor()
    }

    fn engine(&self) -> Result<Config, RaftError> {
        let millis = |time: Duration| (time * self.factor()).as_millis() as u64;
        let config = Config {
            cluster_name: "tribune".into(),
            heartbeat_interval: HEARTBEAT.as_millis() as u64,
            heartbeat_min_interval: None,
            election_timeout_min: millis(ELECTION_TIMEOUT.0),
            election_timeout_max: millis(ELECTION_TIMEOUT.1),
            install_snapshot_timeout: SNAPSHOT_TIMEOUT.as_millis() as u64,
            max_payload_entries: MESSAGE_ENTRIES,
            replication_lag_threshold: self.snapshots.trailing_logs.max(1),
            // Snapshots and purges are scheduled in `background`.
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            purge_batch_size: 1,
            enable_pre_vote: Some(true),
            // A restarted leader must be elected again, however brief the restart.
            enable_leader_restore: Some(false),
            // A server that has lost entries is removed and added again; see `admission`.
            allow_log_reversion: Some(false),
            ..Config::default()
        };
        config.validate().map_err(|error| RaftError::Config(error.to_string()))
    }
}

/// The opened storage and the restored state machine.
pub(crate) struct Opened {
    pub log: LogStore,
    pub snapshots: Arc<Snapshots>,
    pub machine: Machine,
    pub restores: Arc<Restores>,
    pub progress: Arc<Progress>,
    /// When the commit index last advanced, if that is known.
    committed_at: Option<SystemTime>,
}

/// Opens the log and snapshots and restores the store. Does blocking I/O.
fn open(config: &RaftConfig, store: &Arc<Store>) -> Result<Opened, RaftError> {
    let dir = config.data_dir.as_ref().map(|dir| dir.join("raft"));
    if let Some(dir) = &dir {
        create_dir(dir)?;
    }
    let (backend, recovered): (Box<dyn LogBackend>, Recovered) = match &dir {
        None => (Box::new(config.memory.log.clone()), config.memory.log.recover()),
        Some(dir) => {
            let (log, recovered) = DiskLog::open(&dir.join("log"), CACHE_BYTES)?;
            (Box::new(log), recovered)
        }
    };
    let (snapshots, restores) = match &dir {
        None => {
            (Snapshots::in_memory(config.memory.snapshots.clone()), Restores::in_memory(config.memory.restores.clone()))
        }
        Some(dir) => (Snapshots::open(dir.join("snapshots"))?, Restores::open(dir.join("restores"))?),
    };
    let (snapshots, restores) = (Arc::new(snapshots), Arc::new(restores));
    let unsupported = std::cell::Cell::new(None);
    let newest = snapshots.recover(|snapshot| {
        let mut state = snapshot
            .open()
            .map_err(|error| error.to_string())
            .and_then(|file| State::open_trusted(file).map_err(|error| error.to_string()))?;
        Position::from_meta(state.meta())?;
        let restored = read_ahead(&mut state, |state| store.restore(state));
        // This snapshot is not corrupt. It must stay in place for the release that can read it.
        if let Err(RestoreError::Version(error)) = restored
            && matches!(snapshot.open().map(archive::verify), Ok(Ok(_)))
        {
            unsupported.set(Some(error));
            return Ok(());
        }
        let restored = restored.map_err(|error| error.to_string());
        // A corrupt archive decompresses to garbage before its checksum is reached, so prefer the
        // checksum error.
        restored.map_err(|error| match snapshot.open().map(archive::verify) {
            Ok(Err(corruption)) => corruption.to_string(),
            _ => error,
        })
    })?;
    if let Some(error) = unsupported.get() {
        return Err(RaftError::UnsupportedVersion(error));
    }
    let at = match &newest {
        Some(snapshot) => Some(Position::from_meta(&snapshot.meta).map_err(RaftError::Engine)?),
        None => None,
    };
    let lost_log = recovered.last.is_none() && recovered.vote.is_none() && recovered.identity == Identity::default();
    if let (Some(dir), true) = (&dir, lost_log && at.is_some()) {
        let reason = "there are snapshots, but the log is empty, so this server has lost its vote and its cluster ID";
        return Err(RaftError::corrupt(&dir.join("log"), reason));
    }
    let committed_at = recovered.committed_at;
    let log = LogStore::new(backend, recovered).map_err(|error| RaftError::Engine(error.to_string()))?;
    let next = at.as_ref().map_or(0, |at| at.applied.index + 1);
    if let (Some(dir), true) = (&dir, log.first_index() > next) {
        return Err(RaftError::corrupt(
            &dir.join("snapshots"),
            format!("no usable snapshot reaches raft entry {}, where the log begins", log.first_index()),
        ));
    }
    let progress = Arc::new(Progress::new());
    let machine = Machine::new(store.clone(), snapshots.clone(), restores.clone(), progress.clone(), at);
    Ok(Opened { log, snapshots, machine, restores, progress, committed_at })
}

/// The result of scanning the entries that have not been applied yet.
#[derive(Default)]
pub(crate) struct UnappliedScan {
    /// The last configuration change among them.
    membership: Option<StoredMembership>,
    /// Index of the first restore whose archive is missing locally.
    pub missing_archive: Option<u64>,
    /// The entry before that restore, if it is among them.
    last_before_missing: Option<LogId>,
}

impl Opened {
    /// Scans the entries starting at `next`.
    pub async fn scan_unapplied(&mut self, mut next: u64) -> io::Result<UnappliedScan> {
        let mut scan = UnappliedScan::default();
        loop {
            let entries = self.log.try_get_log_entries(next..next + SCAN_BATCH).await?;
            for Entry { log_id, payload } in &entries {
                match payload {
                    Payload::Membership(membership) => {
                        scan.membership = Some(StoredMembership::new(Some(*log_id), membership.clone()));
                    }
                    Payload::Normal(proposal)
                        if proposal.kind == ProposalKind::Archive && scan.missing_archive.is_none() =>
                    {
                        let has_archive = ArchiveId::decode(&proposal.bytes).is_some_and(|id| self.restores.has(&id));
                        scan.missing_archive = (!has_archive).then_some(log_id.index);
                    }
                    _ => {}
                }
                if scan.missing_archive.is_none() {
                    scan.last_before_missing = Some(*log_id);
                }
            }
            match entries.last() {
                Some(last) => next = last.log_id.index + 1,
                None => return Ok(scan),
            }
        }
    }

    /// Determines how far the log is applied before Raft starts. On a sole voter, every entry on
    /// disk is committed, whether or not the commit index was stored. A missing restore archive can
    /// only be fetched later, so entries from that restore on wait until the leader reports them
    /// committed again.
    ///
    /// Returns the age of the resulting state, or `None` if this server has not yet received a
    /// state that it may serve.
    async fn init_commit_index(&mut self, id: Uuid) -> io::Result<Option<Duration>> {
        let (applied, membership) = self.machine.applied_state().await?;
        let scan = self.scan_unapplied(applied.map_or(0, |applied| applied.index + 1)).await?;
        let mut committed = self.log.read_committed().await?;
        // A server that is still replaying the history may have been the only voter long ago.
        let is_caught_up = !self.log.identity().is_behind_fence(self.log.last());
        let membership = scan.membership.as_ref().unwrap_or(&membership);
        let mut age = self.committed_at.map(|at| tribune_env::now().duration_since(at).unwrap_or_default());
        if is_caught_up && is_only_voter(membership, id) {
            (committed, age) = (self.log.last(), Some(Duration::ZERO));
        }
        if scan.missing_archive.is_some_and(|missing| committed.is_some_and(|committed| committed.index >= missing)) {
            (committed, age) = (scan.last_before_missing.max(applied), None);
        }
        self.log.save_committed(committed).await?;
        // Term 0 is the initial configuration. A server that is not listed was removed, or has not
        // caught up yet.
        let has_state = is_caught_up && committed.max(applied).is_some_and(|last| term_of(&last) > 0);
        Ok((has_state && membership.get_node(&id).is_some()).then(|| age.unwrap_or(UNKNOWN_AGE)))
    }
}

pub(crate) async fn start(
    config: RaftConfig,
    store: Arc<Store>,
    transport: Arc<dyn Transport>,
) -> Result<Raft, RaftError> {
    let id = Uuid::parse_str(&config.node_id)
        .map_err(|_| RaftError::Config(format!("node id {:?} is not a UUID", config.node_id)))?;
    let mut engine_config = config.engine()?;
    let opening = {
        let (config, store) = (config.clone(), store.clone());
        tribune_env::spawn_blocking(move || open(&config, &store))
    };
    let mut opened = opening.await.map_err(|error| RaftError::Engine(error.to_string()))??;
    if let Some(dir) = &config.data_dir {
        recovery::recover(&dir.join("raft"), &mut opened, id, &config.address).await?;
    }
    let stored_age = opened.init_commit_index(id).await.map_err(|error| RaftError::Engine(error.to_string()))?;
    let Opened { log, snapshots, machine, restores, progress, .. } = opened;
    let prepared = machine.prepared();
    let local = Arc::new(LocalIdentity::new(id, log.identity(), log.last()));
    engine_config.enable_elect = !local.is_behind_fence();
    let engine_config = Arc::new(engine_config);
    let peers = Arc::new(Peers::new(transport, local.clone()));
    let transport: Arc<dyn Transport> = peers.clone();
    let start_error = |error: &dyn std::fmt::Display| RaftError::Engine(format!("failed to start raft: {error}"));
    let starting = openraft::Raft::new(id, engine_config, Network(peers.clone()), log.clone(), machine);
    let seed = tribune_env::rng().random();
    let engine = Runtime::scope(seed, starting).await.map_err(|error| start_error(&error))?;
    let stop = watch::Sender::new(false);
    restores.connect(PeerAccess {
        transport: transport.clone(),
        metrics: engine.metrics(),
        id,
        stop: stop.subscribe(),
    });
    let (proposals, proposed) = mpsc::unbounded_channel();
    let (read_index_sender, read_index_queue) = mpsc::unbounded_channel();
    let raft = Raft(Arc::new(Inner {
        metrics: engine.metrics(),
        engine,
        id,
        proposals,
        read_index: read_index_sender,
        log,
        progress,
        snapshots,
        prepared_snapshot: prepared,
        snapshotting: tokio::sync::Mutex::new(()),
        leadership: watch::Sender::new(false),
        local,
        peers,
        leader_id: watch::Sender::new(None),
        leader_contacted: tokio::sync::Notify::new(),
        transfer_term: 0.into(),
        changing: tokio::sync::Mutex::new(()),
        leader_contact: Mutex::new(None),
        stored_age: stored_age.map(|age| (age, Instant::now())),
        failure: watch::Sender::new(None),
        transport,
        restores,
        restoring: tokio::sync::Mutex::new(()),
        stop,
        snapshot_rules: watch::Sender::new(config.snapshots),
        config,
    }));
    tokio::spawn(clock::run(raft.clone()));
    tokio::spawn(proposals::run(raft.clone(), proposed));
    tokio::spawn(read_index::run(raft.clone(), read_index_queue));
    background::start(&raft);
    raft.note_log_progress();
    tokio::spawn(admission::run(raft.clone()));
    let initialized = raft.0.engine.is_initialized().await.map_err(|error| start_error(&error))?;
    if !initialized && raft.0.config.bootstrap {
        let local_peer = Peer { id: raft.id(), address: raft.0.config.address.clone(), voter: true };
        raft.bootstrap(&[local_peer]).await.map_err(|error| start_error(&error))?;
    } else if !raft.0.local.is_behind_fence() && raft.metrics(|metrics| is_only_voter(&metrics.membership_config, id)) {
        raft.0.engine.trigger().elect(false).await.map_err(|error| start_error(&error))?;
    }
    Ok(raft)
}
