//! Cluster peerings, their secrets and the peers' trust bundles (`spec/mesh.md` 16).

use crate::storage::index::Table;
use crate::storage::key::join;
use crate::storage::radix::Slot;
use crate::storage::tables::{Rows, Tables, Writer};
use crate::{Outcome, Snapshot, WatchSet};
use std::sync::Arc;
use tribune_peering::requests::{PeeringWrite, SecretsChange, SecretsOp};
use tribune_peering::{Establishment, Peering, PeeringSecrets, PeeringState, StreamSecrets, TrustBundle};
use tribune_types::Index;

/// The cluster peering tables.
#[derive(Clone, Default)]
pub struct PeeringTables {
    /// Peerings by name.
    pub rows: Rows<Arc<Peering>>,
    /// Secrets by id of the peering.
    pub secrets: Rows<Arc<PeeringSecrets>>,
    /// Trust bundles by peer name.
    pub bundles: Rows<Arc<TrustBundle>>,
    /// The imported catalog of each peer.
    pub catalogs: Rows<Arc<Tables>>,
}

impl Tables {
    fn peering_with_id(&self, id: &str) -> Option<&Arc<Peering>> {
        self.peerings.rows.iter().map(|slot| &slot.value).find(|row| row.id == id)
    }
}

impl Writer {
    /// Stores a peering together with any change to its secrets.
    pub fn write_peering(&mut self, request: &PeeringWrite) -> Result<Outcome, PeeringError> {
        let mut row = request.peering.clone();
        if row.name.is_empty() || row.id.is_empty() {
            return Err(PeeringError::MissingNameOrId);
        }
        let before = self.tables.peerings.rows.get(&join(&[&row.name])).map(|slot| slot.value.clone());
        if let Some(before) = &before {
            if before.id != row.id {
                return Err(PeeringError::NameTaken(row.name.clone()));
            }
            if before.dials() != row.dials() {
                return Err(PeeringError::DirectionChanged(row.name.clone()));
            }
            if before.state() == PeeringState::Deleting && row.state() != PeeringState::Deleting {
                return Err(PeeringError::Deleting(row.name.clone()));
            }
        } else if self.tables.peering_with_id(&row.id).is_some() {
            return Err(PeeringError::IdTaken(row.id.clone()));
        }
        row.create_index = before.map_or(self.index, |before| before.create_index);
        row.modify_index = self.index;
        self.put_peering(row);
        match &request.secrets {
            Some(change) => self.change_secrets(change),
            None => Ok(Outcome::Done),
        }
    }

    /// Stores a peering unchanged.
    pub fn put_peering(&mut self, row: Peering) {
        self.bump_table(Table::Peerings);
        self.tables.peerings.rows.insert(Slot::new(&join(&[&row.name]), Arc::new(row)));
    }

    /// Deletes a peering and everything that belongs to it. A missing peering is ignored.
    pub fn delete_peering(&mut self, id: &str) -> Outcome {
        let Some(row) = self.tables.peering_with_id(id).cloned() else { return Outcome::Done };
        self.remove_peer_data(&row);
        self.tables.peerings.catalogs.remove(&join(&[&row.name]));
        self.tables.peerings.rows.remove(&join(&[&row.name]));
        self.bump_table(Table::Peerings);
        Outcome::Done
    }

    /// Marks a peering as terminated by the peer. The row is kept so that operators can see it.
    pub fn terminate_peering(&mut self, id: &str) -> Outcome {
        let Some(row) = self.tables.peering_with_id(id).filter(|row| row.is_active()).cloned() else {
            return Outcome::Done;
        };
        self.remove_peer_data(&row);
        let mut row = Peering { modify_index: self.index, ..Peering::clone(&row) };
        row.set_state(PeeringState::Terminated);
        self.put_peering(row);
        Outcome::Done
    }

    /// Removes a peer's imported services, secrets and trust bundle.
    fn remove_peer_data(&mut self, row: &Peering) {
        self.clear_catalog(&row.name);
        self.tables.peerings.secrets.remove(&join(&[&row.id]));
        if self.tables.peerings.bundles.remove(&join(&[&row.name])).is_some() {
            self.bump_table(Table::TrustBundles);
        }
    }

    /// Changes the secrets of a peering.
    ///
    /// # Errors
    /// Returns an error if the peering is unknown, or if the presented secret is wrong or already
    /// used.
    pub fn change_secrets(&mut self, change: &SecretsChange) -> Result<Outcome, PeeringError> {
        let is_active = self.tables.peering_with_id(&change.peer_id).is_some_and(|row| row.is_active());
        if !is_active {
            return Err(PeeringError::NotFound(change.peer_id.clone()));
        }
        let stored = self.tables.peerings.secrets.get(&join(&[&change.peer_id]));
        let mut row = stored.map_or_else(PeeringSecrets::default, |slot| PeeringSecrets::clone(&slot.value));
        row.peer_id.clone_from(&change.peer_id);
        match change.op {
            SecretsOp::Generate => row.establishment = Some(Establishment { secret_id: change.establishment.clone() }),
            SecretsOp::Exchange => {
                let stored_secret = row.establishment.take().map(|stored| stored.secret_id);
                if change.establishment.is_empty() || stored_secret.as_ref() != Some(&change.establishment) {
                    return Err(PeeringError::InvalidSecret("establishment"));
                }
                row.stream.get_or_insert_default().pending.clone_from(&change.stream);
            }
            SecretsOp::Promote => {
                let stream = row.stream.get_or_insert_default();
                if change.stream.is_empty() || stream.pending != change.stream {
                    return Err(PeeringError::InvalidSecret("stream"));
                }
                *stream = StreamSecrets { active: change.stream.clone(), pending: String::new() };
            }
            SecretsOp::Establish => {
                row.stream = Some(StreamSecrets { active: change.stream.clone(), pending: String::new() });
            }
        }
        self.put_peering_secrets(row);
        Ok(Outcome::Done)
    }

    /// Stores secrets unchanged.
    pub fn put_peering_secrets(&mut self, row: PeeringSecrets) {
        self.tables.peerings.secrets.insert(Slot::new(&join(&[&row.peer_id]), Arc::new(row)));
    }

    /// Stores a peer's trust bundle if the peering is still active.
    pub fn set_trust_bundle(&mut self, bundle: &TrustBundle) -> Outcome {
        let peer = join(&[&bundle.peer_name]);
        if !self.tables.peerings.rows.get(&peer).is_some_and(|slot| slot.value.is_active()) {
            return Outcome::Done;
        }
        let stored_create_index = self.tables.peerings.bundles.get(&peer).map(|slot| slot.value.create_index);
        let create_index = stored_create_index.unwrap_or(self.index);
        self.put_trust_bundle(TrustBundle { create_index, modify_index: self.index, ..bundle.clone() });
        Outcome::Done
    }

    /// Stores a trust bundle unchanged.
    pub fn put_trust_bundle(&mut self, row: TrustBundle) {
        self.bump_table(Table::TrustBundles);
        self.tables.peerings.bundles.insert(Slot::new(&join(&[&row.peer_name]), Arc::new(row)));
    }
}

impl Snapshot {
    /// Returns all peerings, sorted by name.
    pub fn peerings(&self, ws: &mut WatchSet) -> (Index, Vec<Arc<Peering>>) {
        ws.watch_table(Table::Peerings);
        let rows = self.tables().peerings.rows.iter().map(|slot| slot.value.clone()).collect();
        (self.tables().indexes.table(Table::Peerings), rows)
    }

    /// Returns a peering by peer name.
    pub fn peering(&self, ws: &mut WatchSet, name: &str) -> (Index, Option<Arc<Peering>>) {
        ws.watch_table(Table::Peerings);
        let row = self.tables().peerings.rows.get(&join(&[name])).map(|slot| slot.value.clone());
        (self.tables().indexes.table(Table::Peerings), row)
    }

    /// Returns a peering by its local ID.
    pub fn peering_with_id(&self, id: &str) -> Option<Arc<Peering>> {
        self.tables().peering_with_id(id).cloned()
    }

    /// Returns the secrets of a peering. Servers disclose them only to the peer.
    pub fn peering_secrets(&self, id: &str) -> Option<Arc<PeeringSecrets>> {
        self.tables().peerings.secrets.get(&join(&[id])).map(|slot| slot.value.clone())
    }

    /// Returns the peers' trust bundles, sorted by peer name.
    pub fn trust_bundles(&self, ws: &mut WatchSet) -> (Index, Vec<Arc<TrustBundle>>) {
        ws.watch_table(Table::TrustBundles);
        let rows = self.tables().peerings.bundles.iter().map(|slot| slot.value.clone()).collect();
        (self.tables().indexes.table(Table::TrustBundles), rows)
    }
}

/// An error writing a peering or its secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeeringError {
    #[error("a peering needs a name and an id")]
    MissingNameOrId,
    #[error("A peering already exists with the name {0:?} and another ID")]
    NameTaken(String),
    #[error("A peering already exists with the ID {0:?}")]
    IdTaken(String),
    #[error("the direction of the peering {0:?} cannot be changed")]
    DirectionChanged(String),
    #[error("the peering {0:?} is being removed")]
    Deleting(String),
    #[error("unknown peering {0:?} for secret")]
    NotFound(String),
    #[error("invalid peering {0} secret")]
    InvalidSecret(&'static str),
}
