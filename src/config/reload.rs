//! Configuration reload. Reloadable settings take their new values. The others keep their old
//! values, and are reported if they changed.

use super::decode::Tree;
use super::schema::{ROOT, plain};
use super::setting::{Change, Key, Note, ValueType, join};
use super::{ConfigError, Refused, RuntimeConfig, resolve};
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
        let mut mix = Mix { refused: &new.refused, needs_restart: Vec::new() };
        let tree = mix.object("", ROOT, &self.origin.tree, &new.origin.tree);
        let (mut config, errors) = resolve::resolve(self.dev_mode, Arc::new(tree), self.origin.machine.clone())?;
        if !errors.is_empty() {
            return Err(ConfigError(super::decode::error_list(errors)));
        }
        config.config_files = new.config_files.clone();
        Ok(Reloaded { config, needs_restart: mix.needs_restart })
    }
}

struct Mix<'a> {
    /// Invalid new values. These settings keep their old values.
    refused: &'a [Refused],
    needs_restart: Vec<String>,
}

impl Mix<'_> {
    fn object(&mut self, path: &str, keys: &'static [Key], old: &Tree, new: &Tree) -> Tree {
        let mut mixed = Tree::new();
        for key in plain(keys).filter(|key| !matches!(key.note, Note::Alias(_))) {
            let (before, after) = (old.get(key.name), new.get(key.name));
            if let Some(value) = self.value(join(path, key.name), key, before, after) {
                mixed.insert(key.name.to_owned(), value);
            }
        }
        mixed
    }

    fn value(&mut self, path: String, key: &Key, old: Option<&Value>, new: Option<&Value>) -> Option<Value> {
        if let (ValueType::Object(inner), Change::Block) = (key.kind, key.change) {
            let none = Tree::new();
            let [before, after] = [old, new].map(|value| value.and_then(Value::as_object).unwrap_or(&none));
            let mixed = self.object(&path, inner, before, after);
            return (!mixed.is_empty()).then_some(Value::Object(mixed));
        }
        let stays = key.change == Change::Restart || self.refused.iter().any(|refused| refused.path == path);
        if stays && key.change == Change::Restart && old != new {
            self.needs_restart.push(path);
        }
        if stays { old.cloned() } else { new.cloned() }
    }
}
