//! Config entries of the mesh (`spec/mesh.md` 1, 2).
//!
//! The graph check can cost far more than the entry's size, so the leader runs it
//! ([`Snapshot::precheck`]) and records in the command which version of the entries it checked. The
//! state machine repeats the check only if the entries have changed since, which takes a change of
//! leader, or if the command comes from a version that did not check on the leader.

use crate::catalog::nodes::cas_matches;
use crate::catalog::services::ServiceError;
use crate::mesh::gateway_vips::linked_services;
use crate::mesh::virtual_ips::names_a_service;
use crate::storage::index::Table;
use crate::storage::key::{Key, join, lower};
use crate::storage::radix::Slot;
use crate::storage::tables::{Rows, Tables, Writer};
use crate::storage::watch::Space;
use crate::{Command, Outcome, Snapshot, WatchSet};
use std::cell::RefCell;
use std::sync::Arc;
use tribune_mesh::graph::{GraphError, Limits};
use tribune_mesh::set::Proposed;
use tribune_mesh::wire::{ConfigEntryOp, ConfigEntryRequest};
use tribune_mesh::{ConfigEntry, Entries, Kind, budget, gateways, graph, set};
use tribune_types::{Error, Index};

/// The tables of config entries.
#[derive(Clone, Default)]
pub struct EntryTables {
    /// Entries by kind, name.
    pub rows: Rows<Arc<ConfigEntry>>,
    /// Entries by referenced service, kind, name.
    by_service: Rows<Arc<ConfigEntry>>,
}

fn key(kind: Kind, name: &str) -> Key {
    join(&[kind.name(), name])
}

impl Entries for Tables {
    fn named(&self, kind: Kind, name: &str) -> Option<Arc<ConfigEntry>> {
        self.entries.rows.get(&key(kind, name)).map(|slot| slot.value.clone())
    }

    fn of_kind(&self, kind: Kind) -> Vec<Arc<ConfigEntry>> {
        self.entries.rows.iter_prefix(&join(&[kind.name()])).map(|slot| slot.value.clone()).collect()
    }

    fn referring_to(&self, service: &str) -> Vec<Arc<ConfigEntry>> {
        self.entries.by_service.iter_prefix(&join(&[service])).map(|slot| slot.value.clone()).collect()
    }
}

/// The effect of a command on the config entries.
pub enum Change {
    /// Stores this entry.
    Set(ConfigEntry),
    /// Removes the entry of this kind and name, if there is one.
    Delete(Kind, String),
}

impl Tables {
    /// Returns the effect of a request, or `None` if its check-and-set index does not match.
    fn entry_change(&self, request: &ConfigEntryRequest) -> Option<Change> {
        let entry = &request.entry;
        let stored = self.named(entry.kind(), entry.name());
        let index = stored.as_ref().map(|stored| stored.modify_index());
        match request.op {
            ConfigEntryOp::UpsertCas | ConfigEntryOp::UpsertWithStatusCas
                if !cas_matches(index, entry.modify_index()) =>
            {
                None
            }
            ConfigEntryOp::DeleteCas if index != Some(entry.modify_index()) => None,
            ConfigEntryOp::Delete | ConfigEntryOp::DeleteCas => Some(Change::Delete(entry.kind(), entry.name().into())),
            ConfigEntryOp::Nothing | ConfigEntryOp::Upsert | ConfigEntryOp::UpsertCas => {
                let mut entry = entry.clone();
                entry.keep_status(stored.as_deref());
                Some(Change::Set(entry))
            }
            ConfigEntryOp::UpsertWithStatusCas => Some(Change::Set(entry.clone())),
        }
    }

    /// Runs the graph check for a change.
    fn check_change(&self, change: &Change, limits: Limits) -> Result<(), ConfigEntryError> {
        let (kind, name, entry) = match change {
            Change::Set(entry) => (entry.kind(), entry.name(), Some(Arc::new(entry.clone()))),
            Change::Delete(kind, name) if self.named(*kind, name).is_none() => return Ok(()),
            Change::Delete(kind, name) => (*kind, name.as_str(), None),
        };
        Ok(graph::check(&Proposed { entries: self, kind, name, entry }, limits)?)
    }
}

impl Snapshot {
    /// Checks a config entry or intention command against this state, and marks it as checked.
    /// Other commands are left unchanged. This can take seconds: call it off the runtime threads.
    ///
    /// # Errors
    /// Returns an error if the entries would contradict each other or exceed a budget.
    pub fn precheck(&self, command: &mut Command) -> Result<(), Error> {
        let tables = self.tables();
        let (change, checked_at) = match command {
            Command::ConfigEntry(request) => (tables.entry_change(request), &mut request.checked_at),
            Command::Intention(request) => {
                let change = tables.intention_change(request)?;
                let added = request.mutation.as_ref().and_then(|mutation| mutation.value.as_ref());
                if let (Some(Change::Set(entry)), Some(source)) = (&change, added) {
                    budget::check_added_source(entry, source)?;
                }
                (change, &mut request.checked_at)
            }
            _ => return Ok(()),
        };
        change.map_or(Ok(()), |change| tables.check_change(&change, Limits::Write))?;
        *checked_at = Some(tables.indexes.table(Table::ConfigEntries));
        Ok(())
    }
}

impl Writer {
    /// Applies a change of one entry.
    pub fn apply_config_entry(&mut self, request: &ConfigEntryRequest) -> Result<Outcome, ConfigEntryError> {
        let Some(change) = self.tables.entry_change(request) else { return Ok(Outcome::Bool(false)) };
        self.apply_entry_change(change, request.checked_at)?;
        Ok(Outcome::Bool(true))
    }

    /// Makes a change, after the graph check unless the leader has run it against the current
    /// entries.
    pub fn apply_entry_change(&mut self, change: Change, checked_at: Option<Index>) -> Result<(), ConfigEntryError> {
        match checked_at {
            Some(index) if index == self.tables.indexes.table(Table::ConfigEntries) => {}
            Some(_) => self.tables.check_change(&change, Limits::Write)?,
            None => self.tables.check_change(&change, Limits::Replay)?,
        }
        match change {
            Change::Set(entry) => Ok(self.set_config_entry(entry)?),
            Change::Delete(kind, name) => Ok(self.delete_config_entry(kind, &name)?),
        }
    }

    /// Stores an entry and assigns its virtual IPs.
    fn set_config_entry(&mut self, mut entry: ConfigEntry) -> Result<(), ServiceError> {
        let (kind, name) = (entry.kind(), entry.name().to_owned());
        let create_index = self.tables.named(kind, &name).map_or(self.index, |stored| stored.create_index());
        entry.set_indexes(create_index, self.index);
        let entry = Arc::new(entry);
        if names_a_service(kind, &name) {
            self.assign_virtual_ip(&name)?;
        }
        let previous_services = linked_services(self.tables.named(kind, &name).as_deref());
        self.put_config_entry(entry);
        if kind == Kind::TerminatingGateway { self.refresh_gateway_vips(&name, &previous_services) } else { Ok(()) }
    }

    /// Deletes an entry. A missing one is ignored.
    fn delete_config_entry(&mut self, kind: Kind, name: &str) -> Result<(), ServiceError> {
        let Some(stored) = self.tables.named(kind, name) else { return Ok(()) };
        self.unlink_config_entry(&stored);
        self.tables.entries.rows.remove(&key(kind, name));
        self.touch_config_entry(&stored);
        self.release_virtual_ip(name);
        if kind == Kind::TerminatingGateway {
            self.refresh_gateway_vips(name, &linked_services(Some(&stored)))
        } else {
            Ok(())
        }
    }

    /// Stores an entry unchanged.
    pub fn put_config_entry(&mut self, row: Arc<ConfigEntry>) {
        let (kind, name) = (row.kind(), row.name());
        if let Some(old) = self.tables.named(kind, name) {
            self.unlink_config_entry(&old);
        }
        for service in set::related_services(&row) {
            let link_key = join(&[service, kind.name(), name]);
            self.tables.entries.by_service.insert(Slot::new(&link_key, row.clone()));
        }
        self.tables.entries.rows.insert(Slot::new(&key(kind, name), row.clone()));
        self.touch_config_entry(&row);
    }

    fn unlink_config_entry(&mut self, row: &ConfigEntry) {
        for service in set::related_services(row) {
            self.tables.entries.by_service.remove(&join(&[service, row.kind().name(), row.name()]));
        }
    }

    fn touch_config_entry(&mut self, row: &ConfigEntry) {
        self.bump_table(Table::ConfigEntries);
        if gateways::KINDS.contains(&row.kind()) {
            self.bump_table(Table::GatewayServices);
        }
        self.touched.name(Space::ConfigEntry, &key(row.kind(), row.name()));
        self.touched.name(Space::ConfigKind, row.kind().name().as_bytes());
        for service in set::related_services(row) {
            self.touched.name(Space::ConfigLink, lower(service).as_bytes());
        }
    }
}

/// A view of the config entries that sets a watch on everything read through it.
struct WatchedEntries<'a> {
    tables: &'a Tables,
    watch: RefCell<&'a mut WatchSet>,
}

impl Entries for WatchedEntries<'_> {
    fn named(&self, kind: Kind, name: &str) -> Option<Arc<ConfigEntry>> {
        self.watch.borrow_mut().watch(Space::ConfigEntry, &key(kind, name));
        self.tables.named(kind, name)
    }

    fn of_kind(&self, kind: Kind) -> Vec<Arc<ConfigEntry>> {
        self.watch.borrow_mut().watch(Space::ConfigKind, kind.name().as_bytes());
        self.tables.of_kind(kind)
    }

    fn referring_to(&self, service: &str) -> Vec<Arc<ConfigEntry>> {
        self.watch.borrow_mut().watch(Space::ConfigLink, lower(service).as_bytes());
        self.tables.referring_to(service)
    }
}

impl Snapshot {
    /// Returns the index of the last change to any entry.
    fn config_index(&self, ws: &mut WatchSet) -> Index {
        ws.depend_tables(&[Table::ConfigEntries]);
        self.tables().indexes.table(Table::ConfigEntries)
    }

    /// Returns an entry by kind and name.
    pub fn config_entry(&self, ws: &mut WatchSet, kind: Kind, name: &str) -> (Index, Option<Arc<ConfigEntry>>) {
        ws.watch(Space::ConfigEntry, &key(kind, name));
        (self.config_index(ws), self.tables().named(kind, name))
    }

    /// Returns all entries of a kind, or of every kind if `kind` is `None`.
    pub fn config_entries(&self, ws: &mut WatchSet, kind: Option<Kind>) -> (Index, Vec<Arc<ConfigEntry>>) {
        let rows = match kind {
            Some(kind) => {
                ws.watch(Space::ConfigKind, kind.name().as_bytes());
                self.tables().of_kind(kind)
            }
            None => {
                ws.watch_table(Table::ConfigEntries);
                self.tables().entries.rows.iter().map(|slot| slot.value.clone()).collect()
            }
        };
        (self.config_index(ws), rows)
    }

    /// Runs `query` on the config entries and watches those that it reads.
    pub fn with_config_entries<T>(&self, ws: &mut WatchSet, query: impl FnOnce(&dyn Entries) -> T) -> (Index, T) {
        let result = self.query_entries(ws, query);
        (self.config_index(ws), result)
    }

    /// Runs `query` like [`Snapshot::with_config_entries`], without depending on the config
    /// entries' index.
    pub(crate) fn query_entries<T>(&self, ws: &mut WatchSet, query: impl FnOnce(&dyn Entries) -> T) -> T {
        query(&WatchedEntries { tables: self.tables(), watch: RefCell::new(ws) })
    }
}

/// An error writing or deleting a config entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigEntryError {
    /// The change conflicts with other entries.
    #[error(transparent)]
    Graph(#[from] GraphError),
    /// Assigning virtual IPs, or adding them to gateway instances, failed.
    #[error(transparent)]
    VirtualIps(#[from] ServiceError),
}
