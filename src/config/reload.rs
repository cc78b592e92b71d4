//! Configuration reload. Reloadable settings take their new values. The others keep their old
//! values, and are reported if they changed.

use super::decode::Tree;
use super::schema::{ROOT, flatten_keys};
use super::setting::{Change, Key, Note, ValueType, join};
use super::{ConfigError, InvalidValue, RuntimeConfig, resolve};
use serde_json::Value;
use std::sync::Arc;

/// A configuration after a reload.
#[derive(Clone, Debug)]
pub struct Reloaded {
    /// The configuration now in effect.
    pub config: RuntimeConfig,
    /// Paths of changed settings that require a restart.
    pub needs_restart: Vec<String>,
}

impl RuntimeConfig {
    /// Returns this configuration with the reloadable settings of `new` applied.
    ///
    /// # Errors
    /// Returns an error if the combination of old and new values is invalid.
    pub fn reloaded(&self, new: &RuntimeConfig) -> Result<Reloaded, ConfigError> {
        let mut merger = ReloadMerger { invalid: &new.invalid_values, needs_restart: Vec::new() };
        let tree = merger.object("", ROOT, &self.origin.tree, &new.origin.tree);
        let (mut config, errors) = resolve::resolve(self.dev_mode, Arc::new(tree), self.origin.host_info.clone())?;
        if !errors.is_empty() {
            return Err(ConfigError(super::decode::error_list(errors)));
        }
        config.config_files = new.config_files.clone();
        Ok(Reloaded { config, needs_restart: merger.needs_restart })
    }
}

struct ReloadMerger<'a> {
    /// Invalid new values. These settings keep their old values.
    invalid: &'a [InvalidValue],
    needs_restart: Vec<String>,
}

impl ReloadMerger<'_> {
    fn object(&mut self, path: &str, keys: &'static [Key], old: &Tree, new: &Tree) -> Tree {
        let mut merged = Tree::new();
        for key in flatten_keys(keys).filter(|key| !matches!(key.note, Note::Alias(_))) {
            let (before, after) = (old.get(key.name), new.get(key.name));
            if let Some(value) = self.value(join(path, key.name), key, before, after) {
                merged.insert(key.name.to_owned(), value);
            }
        }
        merged
    }

    fn value(&mut self, path: String, key: &Key, old: Option<&Value>, new: Option<&Value>) -> Option<Value> {
        if let (ValueType::Object(inner), Change::Block) = (key.kind, key.change) {
            let none = Tree::new();
            let [before, after] = [old, new].map(|value| value.and_then(Value::as_object).unwrap_or(&none));
            let merged = self.object(&path, inner, before, after);
            return (!merged.is_empty()).then_some(Value::Object(merged));
        }
        let keep_old = key.change == Change::Restart || self.invalid.iter().any(|invalid| invalid.path == path);
        if keep_old && key.change == Change::Restart && old != new {
            self.needs_restart.push(path);
        }
        if keep_old { old.cloned() } else { new.cloned() }
    }
}
