//! Lenient access to the opaque `Config` map of a registration. Numbers may be strings, and invalid
//! values are ignored.

use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// A view of an opaque configuration map.
#[derive(Clone, Copy)]
pub struct Opaque<'a>(pub Option<&'a BTreeMap<String, Value>>);

impl<'a> Opaque<'a> {
    fn get(self, name: &str) -> Option<&'a Value> {
        self.0?.get(name)
    }

    /// Returns whether a key is `true` or `"true"`.
    pub fn flag(self, name: &str) -> bool {
        self.get(name).is_some_and(|value| value.as_bool() == Some(true) || value.as_str() == Some("true"))
    }

    /// Returns the fields of an object, or none if the key is missing.
    pub fn object(self, name: &str) -> impl Iterator<Item = (&'a String, &'a Value)> {
        self.get(name).and_then(Value::as_object).into_iter().flatten()
    }

    /// Returns a string, or an empty one if the key is missing.
    pub fn string(self, name: &str) -> &'a str {
        self.get(name).and_then(Value::as_str).unwrap_or_default()
    }

    /// Returns a positive number.
    pub fn number(self, name: &str) -> Option<u64> {
        let value = self.get(name)?;
        let number = match value {
            Value::String(text) => text.trim().parse().ok()?,
            value => value.as_f64()?,
        };
        (number >= 1.0).then_some(number as u64)
    }

    /// Returns a duration given in milliseconds.
    pub fn millis(self, name: &str) -> Option<Duration> {
        self.number(name).map(Duration::from_millis)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_parsed_leniently() {
        let settings: BTreeMap<String, Value> =
            serde_json::from_str(r#"{"a": 5, "b": "7", "c": 1.5e3, "d": -1, "e": 0, "f": [], "g": "x"}"#)
                .expect("JSON");
        let found = |name: &str| Opaque(Some(&settings)).number(name);
        assert_eq!(["a", "b", "c"].map(found), [Some(5), Some(7), Some(1500)]);
        assert_eq!(["d", "e", "f", "g", "h"].map(found), [None; 5]);
        assert_eq!(Opaque(Some(&settings)).string("g"), "x");
    }
}
