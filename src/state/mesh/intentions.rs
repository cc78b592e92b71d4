//! Intention mutations: changes to single sources of a `service-intentions` entry (`spec/mesh.md`
//! 8.4).

use crate::mesh::config_entries::{Change, ConfigEntryError};
use crate::storage::tables::{Tables, Writer};
use crate::{Outcome, Snapshot, WatchSet};
use std::sync::Arc;
use tribune_mesh::entries::intentions::Source;
use tribune_mesh::entries::{Kind, ServiceIntentions};
use tribune_mesh::intention::{self, EditError, Intention, IntentionOp, IntentionRequest};
use tribune_mesh::{ConfigEntry, Entries};
use tribune_types::Index;

impl Tables {
    /// Returns the effect of a request on the `service-intentions` entries, if it has any.
    pub fn intention_change(&self, request: &IntentionRequest) -> Result<Option<Change>, IntentionError> {
        let mutation = request.mutation.as_ref().ok_or(IntentionError::MissingMutation)?;
        let (id, value) = (&mutation.id, mutation.value.clone().unwrap_or_default());
        let (source, destination) = (&mutation.source.name, &mutation.destination.name);
        let named = self.named(Kind::ServiceIntentions, destination);
        let named = named.as_deref().and_then(ServiceIntentions::of);
        let updated_entry = match request.op {
            IntentionOp::Nothing => return Err(IntentionError::MissingOp),
            IntentionOp::Create => Some(intention::create(named, destination, value)?),
            IntentionOp::Upsert => Some(intention::upsert(named, destination, value)?),
            IntentionOp::Update => Some(intention::update(&self.entry_with(id, "modify")?, id, value)?),
            IntentionOp::Delete if id.is_empty() => {
                let is_target = |other: &Source| other.is_local(source);
                match named {
                    Some(entry) if entry.sources.iter().any(is_target) => intention::delete(entry, is_target),
                    _ => return Ok(None),
                }
            }
            IntentionOp::Delete => {
                let entry = self.entry_with(id, "delete")?;
                let remaining = intention::delete(&entry, |source| source.legacy_id == *id);
                if remaining.is_none() {
                    return Ok(Some(Change::Delete(Kind::ServiceIntentions, entry.name)));
                }
                remaining
            }
        };
        let Some(entry) = updated_entry else {
            return Ok(Some(Change::Delete(Kind::ServiceIntentions, destination.clone())));
        };
        let mut entry = ConfigEntry::from(entry);
        entry.update_hash();
        Ok(Some(Change::Set(entry)))
    }

    /// Returns the entry that contains the source with this legacy ID.
    fn entry_with(&self, id: &str, what: &'static str) -> Result<ServiceIntentions, IntentionError> {
        let has = |entry: &&ServiceIntentions| entry.sources.iter().any(|source| source.legacy_id == id);
        let entries = self.of_kind(Kind::ServiceIntentions);
        let found = entries.iter().find_map(|entry| ServiceIntentions::of(entry).filter(has).cloned());
        found.ok_or_else(|| IntentionError::UnknownId { verb: what, id: id.to_owned() })
    }
}

impl Writer {
    /// Applies a change of one intention.
    pub fn apply_intention(&mut self, request: &IntentionRequest) -> Result<Outcome, IntentionError> {
        if let Some(change) = self.tables.intention_change(request)? {
            self.apply_entry_change(change, request.checked_at)?;
        }
        Ok(Outcome::Done)
    }

    /// Migrates a legacy intention from a snapshot into its config entry.
    pub fn put_legacy_intention(&mut self, row: &Intention) {
        let stored = self.tables.named(Kind::ServiceIntentions, &row.destination_name);
        let stored = stored.as_deref().and_then(ServiceIntentions::of).cloned();
        let mut entry = stored.unwrap_or_else(|| ServiceIntentions {
            name: row.destination_name.clone(),
            create_index: row.create_index,
            ..ServiceIntentions::default()
        });
        entry.sources.push(row.source(true));
        entry.normalize_sources();
        entry.create_index = entry.create_index.min(row.create_index);
        entry.modify_index = entry.modify_index.max(row.modify_index);
        let mut entry = ConfigEntry::from(entry);
        entry.update_hash();
        self.put_config_entry(Arc::new(entry));
    }
}

impl Snapshot {
    /// Returns the intention with this ID.
    pub fn intention(&self, ws: &mut WatchSet, id: &str) -> (Index, Option<Intention>) {
        self.with_config_entries(ws, |entries| intention::with_id(entries, id))
    }
}

/// An error applying an intention mutation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IntentionError {
    #[error("missing intention mutation")]
    MissingMutation,
    #[error("Invalid Intention mutation operation ''")]
    MissingOp,
    #[error("Cannot {verb} non-existent intention: '{id}'")]
    UnknownId { verb: &'static str, id: String },
    #[error(transparent)]
    Edit(#[from] EditError),
    #[error(transparent)]
    ConfigEntry(#[from] ConfigEntryError),
}
