//! Federation states, which list each datacenter's mesh gateways (`spec/semantics.md` 23.5).

use crate::storage::index::Table;
use crate::storage::key::join;
use crate::storage::radix::Slot;
use crate::storage::tables::Writer;
use crate::{Outcome, Snapshot, WatchSet};
use std::sync::Arc;
use tribune_types::Index;
use tribune_types::federation::{FederationState, FederationStateOp, FederationStateRequest};

impl Writer {
    /// Upserts or deletes a datacenter's federation state.
    pub fn apply_federation_state(&mut self, request: &FederationStateRequest) -> Result<Outcome, FederationError> {
        let state = request.state.as_ref().filter(|state| !state.datacenter.is_empty());
        let state = state.ok_or(FederationError::MissingDatacenter)?;
        let key = join(&[&state.datacenter]);
        match request.op {
            FederationStateOp::Nothing => Err(FederationError::MissingOp),
            FederationStateOp::Upsert => {
                let create_index = self.tables.federation.get(&key).map_or(self.index, |slot| slot.value.create_index);
                let mut row = FederationState { create_index, modify_index: self.index, ..state.clone() };
                if row.primary_modify_index == 0 {
                    // This is the primary. Replicated states carry the primary's index.
                    row.primary_modify_index = self.index;
                }
                self.put_federation_state(row);
                Ok(Outcome::Bool(true))
            }
            FederationStateOp::Delete => {
                if self.tables.federation.remove(&key).is_some() {
                    self.bump_table(Table::FederationStates);
                }
                Ok(Outcome::Done)
            }
        }
    }

    /// Stores a federation state unchanged.
    pub fn put_federation_state(&mut self, row: FederationState) {
        self.bump_table(Table::FederationStates);
        self.tables.federation.insert(Slot::new(&join(&[&row.datacenter]), Arc::new(row)));
    }
}

impl Snapshot {
    /// Returns all federation states, sorted by datacenter.
    pub fn federation_states(&self, ws: &mut WatchSet) -> (Index, Vec<Arc<FederationState>>) {
        ws.watch_table(Table::FederationStates);
        let rows = self.tables().federation.iter().map(|slot| slot.value.clone()).collect();
        (self.tables().indexes.table(Table::FederationStates), rows)
    }

    /// Returns a datacenter's federation state.
    pub fn federation_state(&self, ws: &mut WatchSet, datacenter: &str) -> (Index, Option<Arc<FederationState>>) {
        ws.watch_table(Table::FederationStates);
        let row = self.tables().federation.get(&join(&[datacenter])).map(|slot| slot.value.clone());
        (self.tables().indexes.table(Table::FederationStates), row)
    }
}

/// An error writing a federation state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FederationError {
    #[error("missing datacenter on federation state")]
    MissingDatacenter,
    #[error("invalid federation state operation type: ")]
    MissingOp,
}
