//! Renders the active settings for the `DebugConfig` of `/v1/agent/self`.

use super::RuntimeConfig;
use super::reader::Reader;
use super::schema::{ROOT, flatten_keys};
use super::setting::{Change, Key, ValueType, join};
use serde_json::{Map, Value, json};

impl RuntimeConfig {
    /// Returns every setting that has a name in `/v1/agent/self`, with its value.
    pub fn debug_config(&self) -> Map<String, Value> {
        let mut document = Map::new();
        collect_settings(&Reader::new(&self.origin.tree), "", "", ROOT, &mut document);
        document
    }
}

fn collect_settings(r: &Reader<'_>, path: &str, name: &str, keys: &'static [Key], document: &mut Map<String, Value>) {
    for key in flatten_keys(keys) {
        let (path, name) = (join(path, key.name), format!("{name}{}", key.shown));
        match (key.kind, key.change) {
            (ValueType::Object(inner), Change::Block) => collect_settings(r, &path, &name, inner, document),
            _ if key.shown.is_empty() => {}
            _ => put(document, &name, value(r, &path, key.kind)),
        }
    }
}

/// Returns the value at a path, or its type's zero value if unset.
fn value(r: &Reader<'_>, path: &str, kind: ValueType) -> Value {
    match kind {
        ValueType::Bool => json!(r.bool(path)),
        ValueType::Int | ValueType::Uint => json!(r.int(path)),
        ValueType::Float => json!(r.float(path)),
        ValueType::Duration => json!(r.valid_duration(path).to_string()),
        ValueType::Text | ValueType::Enum(_) => json!(r.string(path)),
        ValueType::Texts => json!(r.strings(path)),
        _ => json!(r.object(path)),
    }
}

/// Inserts a value at a dotted path, creating nested objects as needed.
fn put(document: &mut Map<String, Value>, name: &str, value: Value) {
    match name.split_once('.') {
        None => {
            document.insert(name.to_owned(), value);
        }
        Some((first, rest)) => {
            let inner = document.entry(first).or_insert_with(|| json!({}));
            if let Value::Object(inner) = inner {
                put(inner, rest, value);
            }
        }
    }
}
