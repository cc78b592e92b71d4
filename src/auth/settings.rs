//! Decodes the free-form configuration of an auth method. Keys are case-insensitive, lossless type
//! conversions are allowed, and unknown keys are errors.

use serde_json::Value;
use std::collections::BTreeMap;
use tribune_types::GoDuration;

/// A configuration from which known keys are consumed one at a time.
pub(super) struct Settings<'a> {
    remaining: BTreeMap<String, (&'a str, &'a Value)>,
}

/// Result of decoding one key.
type DecodeResult<T> = Result<T, String>;

impl<'a> Settings<'a> {
    pub(super) fn new(config: &'a BTreeMap<String, Value>) -> Settings<'a> {
        let pairs = config.iter().map(|(key, value)| (key.to_ascii_lowercase(), (key.as_str(), value)));
        Settings { remaining: pairs.collect() }
    }

    fn take(&mut self, key: &str) -> Option<&'a Value> {
        self.remaining.remove(&key.to_ascii_lowercase()).map(|(_, value)| value).filter(|value| !value.is_null())
    }

    fn type_error<T>(key: &str, expected: &str, value: &Value) -> DecodeResult<T> {
        let found = match value {
            Value::Null => "nil",
            Value::Bool(_) => "bool",
            Value::Number(_) => "float64",
            Value::String(_) => "string",
            Value::Array(_) => "[]interface {}",
            Value::Object(_) => "map[string]interface {}",
        };
        Err(decode_error(&format!("'{key}' expected type '{expected}', got unconvertible type '{found}'")))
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
                other => Err(decode_error(&format!("cannot parse '{key}' as bool: {other:?}"))),
            },
            Some(value) => Self::type_error(key, "bool", value),
        }
    }

    /// Takes an integer.
    pub(super) fn number(&mut self, key: &str) -> DecodeResult<i64> {
        let Some(value) = self.take(key) else { return Ok(0) };
        let text = Self::scalar(key, value)?;
        let whole = text.parse::<f64>().ok().filter(|number| number.fract() == 0.0).map(|number| number as i64);
        whole.ok_or_else(|| decode_error(&format!("cannot parse '{key}' as int: {text:?}")))
    }

    /// Takes a duration, given as a string or as nanoseconds.
    pub(super) fn duration(&mut self, key: &str) -> DecodeResult<GoDuration> {
        match self.take(key) {
            None => Ok(GoDuration::ZERO),
            Some(Value::String(text)) if text.is_empty() => Ok(GoDuration::ZERO),
            Some(Value::String(text)) => {
                text.parse().map_err(|reason: String| decode_error(&format!("'{key}': {reason}")))
            }
            Some(Value::Number(number)) => Ok(GoDuration(number.as_f64().unwrap_or(0.0) as i64)),
            Some(value) => Self::type_error(key, "time.Duration", value),
        }
    }

    /// Takes a key and returns whether it had a non-empty value.
    pub(super) fn is_set(&mut self, key: &str) -> bool {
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
        let keys: Vec<&str> = self.remaining.values().map(|(key, _)| *key).collect();
        Err(decode_error(&format!("'' has invalid keys: {}", keys.join(", "))))
    }
}

fn decode_error(what: &str) -> String {
    format!("error decoding config: 1 error(s) decoding:\n\n* {what}")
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
        assert!(!settings.is_set("z") && settings.finish().is_ok());
    }

    #[test]
    fn unknown_keys_and_wrong_types_are_errors() {
        let config = config(r#"{"Nope":1,"host":[1]}"#);
        let mut settings = Settings::new(&config);
        let error = settings.string("Host").expect_err("a list");
        assert!(error.ends_with("* 'Host' expected type 'string', got unconvertible type '[]interface {}'"), "{error}");
        assert_eq!(
            settings.finish(),
            Err("error decoding config: 1 error(s) decoding:\n\n* '' has invalid keys: Nope".into())
        );
    }
}
