//! Small internal tables: the autopilot configuration, the servers' health summary and system
//! metadata.

use crate::storage::index::Table;
use crate::storage::key::{join, lower};
use crate::storage::radix::Slot;
use crate::storage::tables::Writer;
use crate::storage::watch::Space;
use crate::{Outcome, Snapshot, WatchSet};
use std::sync::Arc;
use tribune_types::operator::{AutopilotConfig, AutopilotSetRequest};
use tribune_types::overview::ServerSummary;
use tribune_types::{Index, SystemMetadataEntry, SystemMetadataOp, SystemMetadataRequest};

impl Writer {
    /// Stores the autopilot configuration. With `cas`, the request's ModifyIndex must match the
    /// stored row.
    pub fn set_autopilot(&mut self, request: &AutopilotSetRequest) -> Outcome {
        let stored = self.tables.autopilot.as_ref();
        if request.cas && stored.map(|row| row.modify_index) != Some(request.config.modify_index) {
            return Outcome::Bool(false);
        }
        let create_index = stored.map_or(self.index, |row| row.create_index);
        let row = AutopilotConfig { create_index, modify_index: self.index, ..request.config.clone() };
        self.tables.autopilot = Some(Arc::new(row));
        Outcome::Bool(true)
    }

    /// Stores the servers' health summary.
    pub fn set_servers(&mut self, summary: &ServerSummary) -> Outcome {
        self.tables.servers = Some(Arc::new(ServerSummary { modify_index: self.index, ..summary.clone() }));
        self.touch(Space::Servers, "");
        Outcome::Done
    }

    /// Upserts or deletes a system metadata entry.
    pub fn set_system_metadata(&mut self, request: &SystemMetadataRequest) -> Result<Outcome, MissingMetadataKey> {
        let key = join(&[&request.entry.key]);
        match request.op {
            SystemMetadataOp::Upsert => {
                if request.entry.key.is_empty() {
                    return Err(MissingMetadataKey);
                }
                let stored = self.tables.system_metadata.get(&key);
                let create_index = stored.map_or(self.index, |slot| slot.value.create_index);
                let entry = request.entry.clone();
                self.put_system_metadata(SystemMetadataEntry { create_index, modify_index: self.index, ..entry });
            }
            SystemMetadataOp::Delete => {
                if self.tables.system_metadata.remove(&key).is_some() {
                    self.bump_table(Table::SystemMetadata);
                    self.touch(Space::SystemMetadata, &request.entry.key);
                }
            }
        }
        Ok(Outcome::Done)
    }

    /// Stores a system metadata entry unchanged.
    pub fn put_system_metadata(&mut self, row: SystemMetadataEntry) {
        self.bump_table(Table::SystemMetadata);
        self.touch(Space::SystemMetadata, &row.key);
        self.tables.system_metadata.insert(Slot::new(&join(&[&row.key]), Arc::new(row)));
    }
}

impl Snapshot {
    /// Returns the autopilot configuration, if one has been stored.
    pub fn autopilot_config(&self) -> Option<Arc<AutopilotConfig>> {
        self.tables().autopilot.clone()
    }

    /// Returns the servers' health summary, if a leader has recorded one.
    pub fn servers(&self, ws: &mut WatchSet) -> (Index, Option<Arc<ServerSummary>>) {
        ws.watch(Space::Servers, b"");
        let summary = self.tables().servers.clone();
        (summary.as_ref().map_or(0, |summary| summary.modify_index), summary)
    }

    /// Returns a system metadata entry.
    pub fn system_metadata(&self, key: &str) -> Option<Arc<SystemMetadataEntry>> {
        self.tables().system_metadata.get(&join(&[key])).map(|slot| slot.value.clone())
    }

    /// Returns a system metadata entry and watches it.
    pub fn system_metadata_watched(&self, ws: &mut WatchSet, key: &str) -> Option<Arc<SystemMetadataEntry>> {
        ws.watch(Space::SystemMetadata, lower(key).as_bytes());
        self.system_metadata(key)
    }
}

/// A system metadata entry has an empty key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("missing key on system metadata")]
pub struct MissingMetadataKey;
