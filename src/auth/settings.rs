//! Decodes the free-form configuration of an auth method. Keys are case-insensitive, lossless type
//! conversions are allowed, and unknown keys are errors.

use serde_json::Value;
use std::collections::BTreeMap;
use tribune_types::GoDuration;

/// A configuration from which known keys are consumed one at a time.
pub(super) struct Settings<'a> {
    remaining: BTreeMap<String, (&'a str, &'a Value)>,
}

const PREFIX: &str = "error decoding config: 1 error(s) decoding:\n\n* ";

/// Why a configuration does not decode. The messages match those of Go's `mapstructure`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// A value cannot be converted to the type of its key.
    #[error("{PREFIX}'{key}' expected type '{expected}', got unconvertible type '{found}'")]
    WrongType {
        /// The key.
        key: String,
        /// The Go type of the key.
        expected: &'static str,
        /// The Go type of the value.
        found: &'static str,
    },
    /// A string or number is not a valid boolean or integer.
    #[error("{PREFIX}cannot parse '{key}' as {expected}: {value:?}")]
    Unparsable {
        /// The key.
        key: String,
        /// The Go type of the key.
        expected: &'static str,
        /// The value.
        value: String,
    },
    /// A string is not a valid duration.
    #[error("{PREFIX}'{key}': {reason}")]
    Duration {
        /// The key.
        key: String,
        /// The message of the duration parser.
        reason: String,
    },
    /// These keys are unknown.
    #[error("{PREFIX}'' has invalid keys: {}", .0.join(", "))]
    UnknownKeys(Vec<String>),
}

/// Result of decoding one key.
type DecodeResult<T> = Result<T, DecodeError>;

impl<'a> Settings<'a> {
    pub(super) fn new(config: &'a BTreeMap<String, Value>) -> Settings<'a> {
        let pairs = config.iter().map(|(key, value)| (key.to_ascii_lowercase(), (key.as_str(), value)));
        Settings { remaining: pairs.collect() }
    }

    fn take(&mut self, key: &str) -> Option<&'a Value> {
        self.remaining.remove(&key.to_ascii_lowercase()).map(|(_, value)| value).filter(|value| !value.is_null())
    }

    fn type_error<T>(key: &str, expected: &'static str, value: &Value) -> DecodeResult<T> {
        let found = match value {
            Value::Null => "nil",
            Value::Bool(_) => "bool",
            Value::Number(_) => "float64",
            Value::String(_) => "string",
            Value::Array(_) => "[]interface {}",
            Value::Object(_) => "map[string]interface {}",
        };
        Err(DecodeError::WrongType { key: key.to_owned(), expected, found })
    }

    fn scalar(key: &str, value: &Value) -> DecodeResult<String> {
        match value {
            Value::String(text) => Ok(text.clone()),
            Value::Number(number) => Ok(number.to_string()),
            Value::Bool(flag) => Ok(if *flag { "1" } else { "0" }.to_owned()),
            other => Self::type_error(key, "string", other),
        }
    }

    /// Takes a string.
    pub(super) fn string(&mut self, key: &str) -> DecodeResult<String> {
        self.take(key).map_or(Ok(String::new()), |value| Self::scalar(key, value))
    }

    /// Takes a list of strings. A single string becomes a one-element list.
    pub(super) fn strings(&mut self, key: &str) -> DecodeResult<Vec<String>> {
        match self.take(key) {
            None => Ok(Vec::new()),
            Some(Value::Array(items)) => items.iter().map(|item| Self::scalar(key, item)).collect(),
            Some(Value::String(text)) if text.is_empty() => Ok(Vec::new()),
            Some(value) => Self::scalar(key, value).map(|text| vec![text]),
        }
    }

    /// Takes a map of strings.
    pub(super) fn map(&mut self, key: &str) -> DecodeResult<BTreeMap<String, String>> {
        match self.take(key) {
            None => Ok(BTreeMap::new()),
            Some(Value::Object(members)) => {
                members.iter().map(|(name, value)| Ok((name.clone(), Self::scalar(key, value)?))).collect()
            }
            Some(value) => Self::type_error(key, "map[string]string", value),
        }
    }

    /// Takes a boolean.
    pub(super) fn flag(&mut self, key: &str) -> DecodeResult<bool> {
        match self.take(key) {
            None => Ok(false),
            Some(Value::Bool(flag)) => Ok(*flag),
            Some(Value::Number(number)) => Ok(number.as_f64() != Some(0.0)),
            Some(Value::String(text)) => match text.as_str() {
                "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
                "" | "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
                other => {
                    Err(DecodeError::Unparsable { key: key.to_owned(), expected: "bool", value: other.to_owned() })
                }
            },
            Some(value) => Self::type_error(key, "bool", value),
        }
    }

    /// Takes an integer.
    pub(super) fn number(&mut self, key: &str) -> DecodeResult<i64> {
        let Some(value) = self.take(key) else { return Ok(0) };
        let text = Self::scalar(key, value)?;
        let whole = text.parse::<f64>().ok().filter(|number| number.fract() == 0.0).map(|number| number as i64);
        whole.ok_or_else(|| DecodeError::Unparsable { key: key.to_owned(), expected: "int", value: text })
    }

    /// Takes a duration, given as a string or as nanoseconds.
    pub(super) fn duration(&mut self, key: &str) -> DecodeResult<GoDuration> {
        match self.take(key) {
            None => Ok(GoDuration::ZERO),
            Some(Value::String(text)) if text.is_empty() => Ok(GoDuration::ZERO),
            Some(Value::String(text)) => {
                text.parse().map_err(|reason| DecodeError::Duration { key: key.to_owned(), reason })
            }
            Some(Value::Number(number)) => Ok(GoDuration(number.as_f64().unwrap_or(0.0) as i64)),
            Some(value) => Self::type_error(key, "time.Duration", value),
        }
    }

    /// Takes a key and returns whether it had a non-empty value.
    pub(super) fn take_is_set(&mut self, key: &str) -> bool {
        match self.take(key) {
            None | Some(Value::Bool(false)) => false,
            Some(Value::String(text)) => !text.is_empty(),
            Some(Value::Array(items)) => !items.is_empty(),
            Some(_) => true,
        }
    }

    /// Returns an error if any keys were not consumed.
    pub(super) fn finish(self) -> DecodeResult<()> {
        if self.remaining.is_empty() {
            return Ok(());
        }
        Err(DecodeError::UnknownKeys(self.remaining.values().map(|(key, _)| (*key).to_owned()).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(text: &str) -> BTreeMap<String, Value> {
        serde_json::from_str(text).expect("an object")
    }

    #[test]
    fn keys_are_case_insensitive_and_values_are_converted() {
        let config = config(
            r#"{"host":"h","LIST":["a",1],"one":"x","Map":{"k":true},"f":"true","n":"3","d":"2s","e":1000,"z":null}"#,
        );
        let mut settings = Settings::new(&config);
        assert_eq!(settings.string("Host"), Ok("h".into()));
        assert_eq!(settings.strings("List"), Ok(vec!["a".into(), "1".into()]));
        assert_eq!(settings.strings("One"), Ok(vec!["x".into()]));
        assert_eq!(settings.map("map"), Ok(BTreeMap::from([("k".into(), "1".into())])));
        assert_eq!((settings.flag("F"), settings.number("N")), (Ok(true), Ok(3)));
        assert_eq!((settings.duration("D"), settings.duration("E")), (Ok(GoDuration::secs(2)), Ok(GoDuration(1000))));
        assert!(!settings.take_is_set("z") && settings.finish().is_ok());
    }

    #[test]
    fn unknown_keys_and_wrong_types_are_errors() {
        let config = config(r#"{"Nope":1,"host":[1]}"#);
        let mut settings = Settings::new(&config);
        let error = settings.string("Host").expect_err("a list").to_string();
        assert!(error.ends_with("* 'Host' expected type 'string', got unconvertible type '[]interface {}'"), "{error}");
        assert_eq!(
            settings.finish().expect_err("an unknown key").to_string(),
            "error decoding config: 1 error(s) decoding:\n\n* '' has invalid keys: Nope"
        );
    }
}
