//! Typed access to a decoded tree by dotted path. Conversion failures are collected as errors.

use super::decode::Tree;
use serde_json::Value;
use std::collections::BTreeMap;
use tribune_types::GoDuration;

/// Reads typed values from one object.
pub struct Reader<'a> {
    tree: &'a Tree,
    /// Conversion errors, in the order they occurred.
    pub errors: Vec<String>,
}

impl<'a> Reader<'a> {
    /// Creates a reader for `tree`.
    pub fn new(tree: &'a Tree) -> Self {
        Reader { tree, errors: Vec::new() }
    }

    /// Returns the value at a dotted path.
    pub fn get(&self, path: &str) -> Option<&'a Value> {
        let mut parts = path.split('.');
        let first = self.tree.get(parts.next()?)?;
        parts.try_fold(first, |value, part| value.as_object()?.get(part))
    }

    /// Returns whether any source set the value.
    pub fn is_set(&self, path: &str) -> bool {
        self.get(path).is_some()
    }

    /// Returns a boolean, or false if unset.
    pub fn bool(&self, path: &str) -> bool {
        self.get(path).and_then(Value::as_bool).unwrap_or(false)
    }

    /// Returns an integer, or 0 if unset.
    pub fn int(&self, path: &str) -> i64 {
        self.get(path).and_then(Value::as_i64).unwrap_or(0)
    }

    /// Returns an integer as `T`, or 0 if it is unset or out of range.
    pub fn count<T: TryFrom<i64> + Default>(&self, path: &str) -> T {
        T::try_from(self.int(path)).unwrap_or_default()
    }

    /// Returns a number, or 0 if unset.
    pub fn float(&self, path: &str) -> f64 {
        self.get(path).and_then(Value::as_f64).unwrap_or(0.0)
    }

    /// Returns a string, or an empty one if unset.
    pub fn string(&self, path: &str) -> String {
        self.get(path).and_then(Value::as_str).unwrap_or_default().to_string()
    }

    /// Returns a string, or `None` if it is unset or empty.
    pub fn non_empty_string(&self, path: &str) -> Option<String> {
        self.get(path).and_then(Value::as_str).filter(|text| !text.is_empty()).map(str::to_string)
    }

    /// Returns a list of strings.
    pub fn strings(&self, path: &str) -> Vec<String> {
        let values = self.get(path).and_then(Value::as_array).into_iter().flatten();
        values.filter_map(|value| value.as_str().map(str::to_string)).collect()
    }

    /// Returns a map of strings.
    pub fn string_map(&self, path: &str) -> BTreeMap<String, String> {
        let values = self.get(path).and_then(Value::as_object).into_iter().flatten();
        values.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_string()))).collect()
    }

    /// Returns a copy of an object.
    pub fn object(&self, path: &str) -> Tree {
        self.get(path).and_then(Value::as_object).cloned().unwrap_or_default()
    }

    /// Iterates over a list of objects.
    pub fn objects(&self, path: &str) -> impl Iterator<Item = &'a Tree> + use<'a> {
        self.get(path).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_object)
    }

    /// Returns a list of free-form objects.
    pub fn free_list(&self, path: &str) -> Vec<Tree> {
        self.objects(path).cloned().collect()
    }

    /// Returns a duration, or zero if it is unset or invalid. [`super::resolve`] reports invalid
    /// ones.
    pub fn valid_duration(&self, path: &str) -> GoDuration {
        self.get(path).and_then(Value::as_str).and_then(|text| text.parse().ok()).unwrap_or(GoDuration::ZERO)
    }

    /// Returns a duration, or zero if unset. Records an error under `path` if it is invalid.
    pub fn duration(&mut self, path: &str) -> GoDuration {
        self.duration_named(path, path)
    }

    /// Returns a duration like [`Reader::duration`], but records errors under `name`.
    pub fn duration_named(&mut self, path: &str, name: &str) -> GoDuration {
        match self.get(path).and_then(Value::as_str) {
            None => GoDuration::ZERO,
            Some(text) => self.parse_duration(text, name),
        }
    }

    /// Records an error if the duration is shorter than `minimum`.
    pub fn at_least(&mut self, path: &str, minimum: GoDuration) {
        let text = self.string(path);
        if text.parse().is_ok_and(|duration: GoDuration| duration < minimum) {
            self.errors.push(format!("{path}: duration '{text}' cannot be less than: {minimum}"));
        }
    }

    /// Parses a duration, recording an error under `name` if it is invalid.
    pub fn parse_duration(&mut self, text: &str, name: &str) -> GoDuration {
        text.parse().unwrap_or_else(|error| {
            self.errors.push(format!("{name}: invalid duration: {text:?}: {error}"));
            GoDuration::ZERO
        })
    }
}
