//! State store for the Connect CA: configuration, roots and the built-in provider's state
//! (`spec/mesh.md` 4).

use crate::storage::index::Table;
use crate::storage::key::join;
use crate::storage::radix::Slot;
use crate::storage::tables::{Rows, Writer};
use crate::{Outcome, Snapshot, WatchSet};
use std::sync::Arc;
use tribune_types::Index;
use tribune_types::ca::{CaConfiguration, CaOp, CaProviderState, CaRequest, CaRoot};

/// Name of the serial number counter. It is stored in the index table but is not a Raft index.
const SERIAL: &[u8] = b"connect-ca-builtin-serial";

/// The CA tables.
#[derive(Clone, Default)]
pub struct CaTables {
    /// The CA configuration.
    pub config: Option<Arc<CaConfiguration>>,
    /// Roots by id.
    pub roots: Rows<Arc<CaRoot>>,
    /// State of the built-in provider, by ID.
    pub states: Rows<Arc<CaProviderState>>,
}

impl Writer {
    /// Applies a CA operation.
    pub fn apply_ca(&mut self, request: &CaRequest) -> Result<Outcome, CaError> {
        let config = || request.config.as_ref().ok_or(CaError::MissingConfig);
        let roots = || request.roots.as_deref().ok_or(CaError::MissingRoots);
        let state = || request.provider_state.as_ref().ok_or(CaError::MissingProviderState);
        let applied = match request.op {
            CaOp::Nothing => return Err(CaError::MissingOp),
            CaOp::SetConfig => self.set_ca_config(config()?),
            CaOp::SetRoots => self.set_ca_roots(request.index, roots()?)?,
            CaOp::SetRootsConfig => {
                let (config, roots) = (config()?, roots()?);
                self.may_set_ca_config(config) && self.set_ca_roots(request.index, roots)? && self.set_ca_config(config)
            }
            CaOp::SetProviderState => self.set_ca_state(state()?),
            CaOp::DeleteProviderState => self.delete_ca_state(&state()?.id),
            CaOp::IncrementProviderSerial => return Ok(Outcome::Number(self.next_ca_serial())),
        };
        Ok(Outcome::Bool(applied))
    }

    /// Records that a leaf certificate is being signed and returns its serial number.
    pub fn sign_ca_leaf(&mut self) -> Outcome {
        self.bump_table(Table::CaLeafCerts);
        Outcome::Number(self.next_ca_serial())
    }

    fn next_ca_serial(&mut self) -> u64 {
        let indexes = &mut self.tables.indexes;
        let last = indexes.named(SERIAL).unwrap_or_else(|| indexes.table(Table::CaProviderStates));
        let next = last.saturating_add(1);
        indexes.set_named(SERIAL, next);
        next
    }

    /// Check-and-set: a configuration with a nonzero modify index must match the stored one.
    fn may_set_ca_config(&self, config: &CaConfiguration) -> bool {
        let stored = self.tables.ca.config.as_ref().map(|stored| stored.modify_index);
        config.modify_index == 0 || stored == Some(config.modify_index)
    }

    fn set_ca_config(&mut self, config: &CaConfiguration) -> bool {
        if !self.may_set_ca_config(config) {
            return false;
        }
        let mut row = CaConfiguration { create_index: self.index, modify_index: self.index, ..config.clone() };
        if let Some(stored) = &self.tables.ca.config {
            row.create_index = stored.create_index;
            if row.cluster_id.is_empty() {
                row.cluster_id.clone_from(&stored.cluster_id);
            }
        }
        self.put_ca_config(row);
        true
    }

    /// Stores the configuration unchanged. It has no table index, so this wakes the watchers of the
    /// roots, which depend on it.
    pub fn put_ca_config(&mut self, row: CaConfiguration) {
        self.tables.ca.config = Some(Arc::new(row));
        self.touched.table(Table::CaRoots);
    }

    fn set_ca_roots(&mut self, index: Index, roots: &[CaRoot]) -> Result<bool, CaError> {
        if roots.iter().filter(|root| root.active).count() != 1 {
            return Err(CaError::NotOneActiveRoot);
        }
        if roots.iter().any(|root| root.id.is_empty()) {
            return Err(CaError::MissingRootId);
        }
        if self.tables.indexes.table(Table::CaRoots) != index {
            return Ok(false);
        }
        let before = std::mem::take(&mut self.tables.ca.roots);
        for root in roots {
            let stored = before.get(&join(&[&root.id]));
            let create_index = stored.map_or(self.index, |slot| slot.value.create_index);
            self.put_ca_root(CaRoot { create_index, modify_index: self.index, ..root.clone() });
        }
        Ok(true)
    }

    /// Stores a root unchanged.
    pub fn put_ca_root(&mut self, row: CaRoot) {
        self.bump_table(Table::CaRoots);
        self.tables.ca.roots.insert(Slot::new(&join(&[&row.id]), Arc::new(row)));
    }

    fn set_ca_state(&mut self, state: &CaProviderState) -> bool {
        let stored = self.tables.ca.states.get(&join(&[&state.id]));
        let create_index = stored.map_or(self.index, |slot| slot.value.create_index);
        self.put_ca_state(CaProviderState { create_index, modify_index: self.index, ..state.clone() });
        true
    }

    /// Stores a provider state unchanged.
    pub fn put_ca_state(&mut self, row: CaProviderState) {
        self.bump_table(Table::CaProviderStates);
        self.tables.ca.states.insert(Slot::new(&join(&[&row.id]), Arc::new(row)));
    }

    fn delete_ca_state(&mut self, id: &str) -> bool {
        if self.tables.ca.states.remove(&join(&[id])).is_some() {
            self.bump_table(Table::CaProviderStates);
        }
        true
    }
}

impl Snapshot {
    /// Returns the CA configuration, if one has been set.
    pub fn ca_config(&self) -> Option<Arc<CaConfiguration>> {
        self.tables().ca.config.clone()
    }

    /// Returns the CA roots. The index also advances when the configuration changes.
    pub fn ca_roots(&self, ws: &mut WatchSet) -> (Index, Vec<Arc<CaRoot>>) {
        ws.watch_table(Table::CaRoots);
        let tables = self.tables();
        let config_index = tables.ca.config.as_ref().map_or(0, |config| config.modify_index);
        let index = tables.indexes.table(Table::CaRoots).max(config_index);
        (index, tables.ca.roots.iter().map(|slot| slot.value.clone()).collect())
    }

    /// Returns the index of the roots table alone, for check-and-set.
    pub fn ca_roots_index(&self) -> Index {
        self.tables().indexes.table(Table::CaRoots)
    }

    /// Returns the index at which the last leaf certificate was signed.
    pub fn ca_leaf_index(&self) -> Index {
        self.tables().indexes.table(Table::CaLeafCerts)
    }

    /// Returns the built-in provider's states, one per provider configuration.
    pub fn ca_states(&self) -> Vec<Arc<CaProviderState>> {
        self.tables().ca.states.iter().map(|slot| slot.value.clone()).collect()
    }
}

/// An error applying a CA operation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CaError {
    #[error("Invalid CA operation ''")]
    MissingOp,
    #[error("missing CA configuration")]
    MissingConfig,
    #[error("missing CA roots")]
    MissingRoots,
    #[error("missing CA provider state")]
    MissingProviderState,
    #[error("there must be exactly one active CA root")]
    NotOneActiveRoot,
    #[error("missing ID of a CA root")]
    MissingRootId,
}
