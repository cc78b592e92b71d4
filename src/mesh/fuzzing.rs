//! Fuzz target for config entry parsing, called by `tribune_fuzzing`.

use super::wire::{ConfigEntryOp, ConfigEntryRequest};
use super::{ConfigEntry, graph};
use std::sync::Arc;
use tribune_codec::msgpack;

/// Parses an entry from JSON. A valid entry must survive an encoding round trip, and the graph
/// check must not panic on it.
pub fn entry(data: &[u8]) {
    let Ok(raw) = serde_json::from_slice(data) else { return };
    let Ok(mut entry) = ConfigEntry::read(raw) else { return };
    entry.normalize();
    if entry.check().is_err() {
        return;
    }
    let request = ConfigEntryRequest::new(ConfigEntryOp::Upsert, entry.clone());
    if let Ok(bytes) = msgpack::to_vec(&request) {
        let decoded: ConfigEntryRequest = msgpack::from_slice(&bytes).expect("an encoded request decodes");
        assert_eq!(decoded.entry, entry, "the round trip changed the entry");
    }
    let none: Vec<Arc<ConfigEntry>> = Vec::new();
    let written = Some(Arc::new(entry.clone()));
    let after = crate::set::Proposed { entries: &none, kind: entry.kind(), name: entry.name(), entry: written };
    let _ = graph::check(&after, graph::Limits::Write);
}
