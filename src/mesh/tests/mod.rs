//! Tests for parsing and validating config entries, and shared helpers.

mod bad_entries;
mod budget;
mod errors;
mod graph;
mod intentions;
mod reading;
mod resolving;
mod wire;

use crate::graph::GraphError;
use crate::set::{Entries, Proposed};
use crate::{ConfigEntry, Kind, graph as rules};
use serde_json::Value;
use std::error::Error;
use std::sync::Arc;

/// Parses, normalizes and validates an entry.
pub fn try_entry(body: Value) -> Result<ConfigEntry, Box<dyn Error>> {
    let mut entry = ConfigEntry::read(body)?;
    entry.normalize();
    entry.check()?;
    Ok(entry)
}

/// Parses an entry and panics if it is invalid.
pub fn entry(body: Value) -> ConfigEntry {
    try_entry(body.clone()).unwrap_or_else(|error| panic!("{body}: {error}"))
}

/// Writes the entries in order and returns the resulting set.
pub fn store(entries: impl IntoIterator<Item = ConfigEntry>) -> Vec<Arc<ConfigEntry>> {
    let mut stored = Vec::new();
    for entry in entries {
        write(&mut stored, entry.clone()).unwrap_or_else(|error| panic!("{entry:?}: {error}"));
    }
    stored
}

/// Writes an entry if it passes the graph check.
pub fn write(stored: &mut Vec<Arc<ConfigEntry>>, entry: ConfigEntry) -> Result<(), GraphError> {
    let entry = Arc::new(entry);
    let after = Proposed { entries: &*stored, kind: entry.kind(), name: entry.name(), entry: Some(entry.clone()) };
    rules::check(&after, rules::Limits::Write)?;
    stored.retain(|other| other.kind() != entry.kind() || other.name() != entry.name());
    stored.push(entry);
    Ok(())
}

/// Removes an entry if the graph check allows it.
pub fn remove(stored: &mut Vec<Arc<ConfigEntry>>, kind: Kind, name: &str) -> Result<(), GraphError> {
    rules::check(&Proposed { entries: &*stored, kind, name, entry: None }, rules::Limits::Write)?;
    assert!(stored.named(kind, name).is_some(), "the entry exists");
    stored.retain(|other| other.kind() != kind || other.name() != name);
    Ok(())
}
