//! The store: applies batches, publishes roots, serves race-free reads.

use crate::cluster::{Checkpoint, ClusterTables};
use crate::delays::LockDelays;
use crate::records::{self, RestoreError, Source};
use crate::storage::tables::{Tables, Writer};
use crate::storage::watch::{Registry, WatchSet};
use crate::{Command, Outcome};
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;
use tribune_telemetry::limits;
use tribune_types::txn::TxnRequest;
use tribune_types::{Error, Index};

/// The replicated state of a server. Share it as `Arc<Store>`.
pub struct Store {
    root: ArcSwap<Tables>,
    /// Held while a batch is applied or the state replaced.
    writing: Mutex<()>,
    registry: Arc<Registry>,
    delays: Mutex<LockDelays>,
    /// The newest checkpoint that has not been taken yet.
    checkpoint: Mutex<Option<Checkpoint>>,
    has_checkpoint: Notify,
}

impl Default for Store {
    fn default() -> Self {
        Store::new()
    }
}

impl Store {
    /// Creates an empty store.
    pub fn new() -> Store {
        Store {
            root: ArcSwap::default(),
            writing: Mutex::default(),
            registry: Registry::new(),
            delays: Mutex::default(),
            checkpoint: Mutex::default(),
            has_checkpoint: Notify::new(),
        }
    }

    /// Returns the current state. This is cheap and wait-free.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot { tables: self.root.load_full() }
    }

    /// Runs a query and returns its result with the watches that it set. The watch set misses no
    /// commit after the evaluated state. The query may run more than once.
    pub fn read<T>(&self, mut query: impl FnMut(&Snapshot, &mut WatchSet) -> T) -> (T, WatchSet) {
        let mut watches = WatchSet::new(&self.registry);
        loop {
            // A cell registered before the root is loaded misses no later commit. Cells that the
            // query adds are registered after the load, so they are only safe if the root has not
            // changed in the meantime.
            watches.refresh();
            let cells_before = watches.len();
            let snapshot = self.snapshot();
            let result = query(&snapshot, &mut watches);
            if watches.len() == cells_before || Arc::ptr_eq(&snapshot.tables, &self.root.load()) {
                return (result, watches);
            }
        }
    }

    /// Runs a query once without setting watches.
    pub fn read_once<T>(&self, query: impl FnOnce(&Snapshot, &mut WatchSet) -> T) -> T {
        query(&self.snapshot(), &mut WatchSet::none())
    }

    /// Applies committed entries in order and publishes the result once. An entry that fails
    /// changes nothing.
    pub fn apply(&self, batch: &[(Index, Command)]) -> Vec<Outcome> {
        let _writing = self.writing.lock();
        let mut writer = Writer::new(Tables::clone(&self.root.load()));
        let outcomes = batch.iter().map(|(index, command)| writer.apply(*index, command)).collect();
        if !writer.delays.is_empty() {
            // Start delays before publishing, so that no reader sees a released lock without its
            // delay.
            let now = Instant::now();
            let mut delays = self.delays.lock();
            writer.delays.iter().for_each(|(row, delay)| delays.start(&row.key, *delay, now));
        }
        let tables = Arc::new(writer.tables);
        self.registry.publish(&writer.touched, || self.root.store(tables));
        if let Some(checkpoint) = writer.checkpoint {
            *self.checkpoint.lock() = Some(checkpoint);
            self.has_checkpoint.notify_one();
        }
        outcomes
    }

    /// Waits until a [`Command::ReplicaCheck`] is applied and returns the state at its index. Only
    /// the newest checkpoint is retained, and only one caller receives it.
    pub async fn next_checkpoint(&self) -> Checkpoint {
        loop {
            let checkpoint = self.checkpoint.lock().take();
            match checkpoint {
                Some(checkpoint) => return checkpoint,
                None => self.has_checkpoint.notified().await,
            }
        }
    }

    /// Replaces the whole state by a dump (`spec/snapshot.md` 3), all or nothing, and wakes every
    /// watcher.
    pub fn restore(&self, state_bin: &mut dyn io::Read) -> Result<(), RestoreError> {
        self.replace(state_bin, Source::Raft)
    }

    /// Like [`Store::restore`], for an operator's archive. The cluster keeps its version, whatever
    /// wrote the archive. Recorded mismatches are cleared, because every server now has the same
    /// state.
    pub fn restore_archive(&self, state_bin: &mut dyn io::Read) -> Result<(), RestoreError> {
        self.replace(state_bin, Source::Operator)
    }

    fn replace(&self, state_bin: &mut dyn io::Read, source: Source) -> Result<(), RestoreError> {
        let mut tables = records::read(state_bin, source).inspect_err(|error| {
            if matches!(error, RestoreError::Io(error) if error.kind() == io::ErrorKind::FileTooLarge) {
                limits::SNAPSHOT_RECORD.exceeded();
            }
        })?;
        let _writing = self.writing.lock();
        if source == Source::Operator {
            tables.cluster = ClusterTables { version: self.root.load().cluster.version, mismatches: None };
        }
        let tables = Arc::new(tables);
        self.delays.lock().clear();
        self.registry.publish_all(|| self.root.store(tables));
        Ok(())
    }

    /// Returns the remaining lock delay of a key (`spec/semantics.md` 6.4). Only a server that
    /// applied the session's invalidation knows it.
    pub fn lock_delay(&self, key: &str) -> Option<Duration> {
        self.delays.lock().remaining(key, Instant::now())
    }

    #[cfg(test)]
    pub(super) fn cell_count(&self) -> usize {
        self.registry.cell_count()
    }
}

impl Writer {
    /// Applies one entry; on an error everything it did is undone.
    fn apply(&mut self, index: Index, command: &Command) -> Outcome {
        self.index = index;
        self.time = command.time();
        self.tables.last_index = index.max(self.tables.last_index);
        // A command proves that the cluster has its version. This repairs a state that went through
        // a release from before there were versions, which omits the version from its snapshots.
        self.raise_version(command.required_version());
        let outcome = match command {
            Command::Register(request) => {
                self.apply_atomically(|writer| writer.register(request).map(|()| Outcome::Done))
            }
            Command::Deregister(request) => {
                self.deregister(request);
                Ok(Outcome::Done)
            }
            Command::Kvs(request) => self.apply_kv(request).map_err(Error::from),
            Command::Session(request) => self.apply_session(request).map_err(Error::from),
            Command::TombstoneReap(index) => {
                self.reap_tombstones(*index);
                Ok(Outcome::Done)
            }
            Command::CoordinateBatch(rows) => {
                self.update_coordinates(rows);
                Ok(Outcome::Done)
            }
            Command::PreparedQuery(request) => self.apply_atomically(|writer| writer.apply_query(request)),
            Command::Txn(request) => Ok(self.apply_txn(request)),
            Command::Autopilot(request) => Ok(self.set_autopilot(request)),
            Command::SystemMetadata(request) => self.set_system_metadata(request).map_err(Error::from),
            Command::AclBootstrap(request) => self.apply_atomically(|writer| writer.bootstrap_acl(request)),
            Command::AclTokenSet(request) => self.apply_atomically(|writer| writer.set_tokens(request)),
            Command::AclTokenDelete(request) => self.apply_atomically(|writer| writer.delete_tokens(request)),
            Command::AclPolicySet(request) => self.apply_atomically(|writer| writer.set_policies(request)),
            Command::AclPolicyDelete(request) => self.apply_atomically(|writer| writer.delete_policies(request)),
            Command::AclRoleSet(request) => self.apply_atomically(|writer| writer.set_roles(request)),
            Command::AclRoleDelete(request) => Ok(self.delete_roles(request)),
            Command::AclBindingRuleSet(request) => self.apply_atomically(|writer| writer.set_rules(request)),
            Command::AclBindingRuleDelete(request) => Ok(self.delete_rules(request)),
            Command::AclAuthMethodSet(request) => self.apply_atomically(|writer| writer.set_methods(request)),
            Command::AclAuthMethodDelete(request) => Ok(self.delete_methods(request)),
            Command::Ca(request) => self.apply_atomically(|writer| writer.apply_ca(request)),
            Command::CaLeaf(_) => Ok(self.sign_ca_leaf()),
            Command::ManualVirtualIps(request) => Ok(self.assign_manual_ips(request)),
            Command::ConfigEntry(request) => self.apply_atomically(|writer| writer.apply_config_entry(request)),
            Command::Intention(request) => self.apply_atomically(|writer| writer.apply_intention(request)),
            Command::Peering(request) => self.apply_atomically(|writer| writer.write_peering(request)),
            Command::PeeringDelete(id) => Ok(self.delete_peering(id)),
            Command::PeeringTerminate(id) => Ok(self.terminate_peering(id)),
            Command::TrustBundle(bundle) => Ok(self.set_trust_bundle(bundle)),
            Command::PeeringSecrets(request) => self.apply_atomically(|writer| writer.change_secrets(request)),
            Command::Import(request) => self.apply_atomically(|writer| writer.import(request)),
            Command::FederationState(request) => self.apply_federation_state(request).map_err(Error::from),
            Command::Servers(summary) => Ok(self.set_servers(summary)),
            Command::ClusterVersion(version) => Ok(self.raise_version(*version)),
            Command::ReplicaCheck(nonce) => Ok(self.take_checkpoint(nonce)),
            Command::ReplicaMismatches(servers) => Ok(self.set_mismatches(servers)),
            Command::Ignored(_) => Ok(Outcome::Done),
        };
        outcome.unwrap_or_else(Outcome::Error)
    }

    /// Applies a change atomically.
    fn apply_atomically<E: Into<Error>>(
        &mut self,
        change: impl FnOnce(&mut Writer) -> Result<Outcome, E>,
    ) -> Result<Outcome, Error> {
        self.with_rollback(change).map_err(Into::into)
    }

    fn apply_txn(&mut self, request: &TxnRequest) -> Outcome {
        let result = self.with_rollback(|writer| {
            let response = writer.txn(&request.ops);
            if response.errors.is_some() { Err(response) } else { Ok(response) }
        });
        Outcome::Txn(result.unwrap_or_else(|failed| failed))
    }

    /// Runs a change and rolls it back if it fails.
    fn with_rollback<T, E>(&mut self, change: impl FnOnce(&mut Writer) -> Result<T, E>) -> Result<T, E> {
        let (tables, mark, delays) = (self.tables.clone(), self.touched.mark(), self.delays.len());
        let result = change(self);
        if result.is_err() {
            self.tables = tables;
            self.touched.rewind(mark);
            self.delays.truncate(delays);
        }
        result
    }
}

/// One immutable version of the whole state.
#[derive(Clone)]
pub struct Snapshot {
    tables: Arc<Tables>,
}

impl Snapshot {
    /// Returns the highest applied Raft index. After a restore, it is the index in the dump's
    /// header.
    pub fn last_index(&self) -> Index {
        self.tables.last_index
    }

    /// Writes `state.bin` (`spec/snapshot.md` 3).
    pub fn write_to(&self, out: &mut dyn io::Write) -> io::Result<()> {
        records::write(&self.tables, out)
    }

    pub(super) fn tables(&self) -> &Tables {
        &self.tables
    }

    pub(super) fn from_tables(tables: Arc<Tables>) -> Snapshot {
        Snapshot { tables }
    }
}
