//! Lenient decoding of user input. Keys may be CamelCase or snake_case, numbers may be strings, and
//! a single object may replace a one-element list. The result has the names and types of the
//! schemas in [`shape`](super::shape); otherwise the error lists the mismatches (`spec/mesh.md` 1).

use super::shape::{Field, Shape};
use crate::ErrorList;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Number, Value};
use tribune_codec::go_quote;
use tribune_types::{GoDuration, Timestamp};

/// Maximum number of unknown keys, and of invalid values, that one error lists.
const MAX_REPORTED: usize = 100;

/// Maximum number of characters of a map key in an error. The path of every value below the key
/// repeats it.
const MAX_KEY_CHARS: usize = 256;

/// The mismatches found while decoding.
#[derive(Default)]
struct Report {
    /// Keys that are not in the schema.
    unknown: Vec<String>,
    /// Values of the wrong type.
    invalid: Vec<InvalidValue>,
}

/// Coerces a value to a schema.
///
/// # Errors
/// Returns an error that lists the invalid values or, if there are none, the unknown keys.
pub fn coerce(value: Value, shape: &'static Shape) -> Result<Value, DecodeError> {
    let (coerced, unknown) = coerce_known(value, shape)?;
    ErrorList::check(unknown.into_iter().filter_map(unknown_key_error))?;
    Ok(coerced)
}

/// Coerces a value to a schema and also returns the unknown keys.
///
/// # Errors
/// Returns an error that lists the invalid values.
pub fn coerce_known(value: Value, shape: &'static Shape) -> Result<(Value, Vec<String>), DecodeError> {
    let mut report = Report::default();
    let coerced = report.value(value, shape, "");
    if !report.invalid.is_empty() {
        return Err(DecodeError::InvalidValues(report.invalid));
    }
    Ok((coerced, report.unknown))
}

/// Returns the error for an unknown key, or `None` for the kind and the indexes, which every entry
/// accepts.
fn unknown_key_error(key: String) -> Option<UnknownKey> {
    let lower = key.to_lowercase();
    match key.as_str() {
        "CreateIndex" | "ModifyIndex" | "Kind" | "kind" => None,
        _ if lower.ends_with("namespace") => Some(UnknownKey::Namespace(key)),
        _ if lower.contains("jwt") => Some(UnknownKey::Jwt(key)),
        _ => Some(UnknownKey::Invalid(key)),
    }
}

impl Report {
    fn value(&mut self, value: Value, shape: &'static Shape, path: &str) -> Value {
        let value = match value {
            Value::Null => return Value::Null,
            // HCL parses a single block as a list.
            Value::Array(mut list) if list.len() == 1 && !matches!(shape, Shape::List(_) | Shape::Any) => {
                list.pop().unwrap_or_default()
            }
            value => value,
        };
        let coerced = match shape {
            Shape::Any => return unwrap_blocks(value),
            Shape::List(item) => return self.list(value, item, path),
            Shape::Map(item) => return self.map(value, item, path),
            Shape::Object(fields) => return self.object(value, fields, path),
            Shape::String => string(&value).map(Value::String),
            Shape::Bool => boolean(&value).map(Value::Bool),
            Shape::Int => integer(&value).map(Value::from),
            Shape::Uint(max) => unsigned(&value, *max).map(Value::from),
            Shape::Float => float(&value),
            Shape::Duration => duration(&value),
            Shape::Time => time(&value),
            Shape::Bytes => string(&value).map(|text| Value::String(STANDARD.encode(text))),
        };
        match coerced {
            Ok(coerced) => coerced,
            Err(_) if self.invalid.len() >= MAX_REPORTED => Value::Null,
            Err(error) => {
                let path = path.to_owned();
                self.invalid.push(match error {
                    CoerceError::Type(expected) => {
                        InvalidValue::Type { path, expected, found: type_name(&value), value: go_format(&value) }
                    }
                    CoerceError::Parse(expected, source) => InvalidValue::Parse { path, expected, source },
                    CoerceError::Time(reason) => InvalidValue::Time { path, reason },
                });
                Value::Null
            }
        }
    }

    fn list(&mut self, value: Value, item: &'static Shape, path: &str) -> Value {
        let values = match value {
            Value::Array(values) => values,
            Value::Object(fields) if fields.is_empty() => Vec::new(),
            single => vec![single],
        };
        let coerced = values.into_iter().enumerate().map(|(at, value)| match (value, item) {
            // Unwrap HCL blocks inside a list too.
            (Value::Array(mut inner), Shape::Object(_)) if inner.len() == 1 => {
                self.value(inner.pop().unwrap_or_default(), item, &format!("{path}[{at}]"))
            }
            (value, _) => self.value(value, item, &format!("{path}[{at}]")),
        });
        Value::Array(coerced.collect())
    }

    fn map(&mut self, value: Value, item: &'static Shape, path: &str) -> Value {
        let fields = match value {
            Value::Object(fields) => fields,
            Value::Array(parts) if parts.iter().all(Value::is_object) => parts
                .into_iter()
                .flat_map(|part| if let Value::Object(part) = part { part } else { Map::new() })
                .collect(),
            other => return self.report_not_a_map(&other, path),
        };
        let coerced = fields.into_iter().map(|(key, value)| {
            let value = self.value(value, item, &format!("{path}[{key:.MAX_KEY_CHARS$}]"));
            (key, value)
        });
        Value::Object(coerced.collect())
    }

    fn object(&mut self, value: Value, fields: &'static [Field], path: &str) -> Value {
        let Value::Object(input) = value else { return self.report_not_a_map(&value, path) };
        let mut coerced = Map::new();
        for (key, value) in input {
            let inner = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
            match find_field(fields, &key) {
                // Treat null as absent.
                Some(_) if value.is_null() => {}
                // The canonical name takes precedence over the alias.
                Some((field, exact)) if exact || !coerced.contains_key(field.name) => {
                    let inner = if path.is_empty() { field.name.to_owned() } else { format!("{path}.{}", field.name) };
                    coerced.insert(field.name.to_owned(), self.value(value, field.shape, &inner));
                }
                Some(_) => {}
                None if self.unknown.len() >= MAX_REPORTED => {}
                None => self.unknown.push(inner),
            }
        }
        Value::Object(coerced)
    }

    fn report_not_a_map(&mut self, value: &Value, path: &str) -> Value {
        let found = match value {
            Value::Array(_) => "slice",
            other => type_name(other),
        };
        if self.invalid.len() < MAX_REPORTED {
            self.invalid.push(InvalidValue::NotAMap { path: path.to_owned(), found });
        }
        Value::Null
    }
}

/// Returns the field for a key, and whether the key is its canonical name rather than its alias.
fn find_field(fields: &'static [Field], key: &str) -> Option<(&'static Field, bool)> {
    let named = fields.iter().find(|field| field.name.eq_ignore_ascii_case(key)).map(|field| (field, true));
    named.or_else(|| fields.iter().find(|field| field.alias.eq_ignore_ascii_case(key)).map(|field| (field, false)))
}

/// The reason why a value cannot be coerced.
enum CoerceError {
    /// The value does not have the named type.
    Type(&'static str),
    /// The value cannot be parsed as the named type, for the given reason.
    Parse(&'static str, NumberError),
    /// The value is not a duration or a timestamp, with the parser's message.
    Time(String),
}

fn string(value: &Value) -> Result<String, CoerceError> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Bool(on) => Ok(if *on { "1" } else { "0" }.into()),
        Value::Number(number) => Ok(number.to_string()),
        _ => Err(CoerceError::Type("string")),
    }
}

fn boolean(value: &Value) -> Result<bool, CoerceError> {
    match value {
        Value::Bool(on) => Ok(*on),
        Value::Number(number) => Ok(number.as_f64() != Some(0.0)),
        Value::String(text) => match text.as_str() {
            "1" | "t" | "T" | "TRUE" | "true" | "True" => Ok(true),
            "" | "0" | "f" | "F" | "FALSE" | "false" | "False" => Ok(false),
            _ => Err(CoerceError::Parse("bool", syntax_error("ParseBool", text))),
        },
        _ => Err(CoerceError::Type("bool")),
    }
}

fn syntax_error(function: &'static str, text: &str) -> NumberError {
    NumberError::Syntax { function, value: text.to_owned() }
}

/// Coerces a value to an integer. Like Consul, it truncates fractions.
fn integer(value: &Value) -> Result<i64, CoerceError> {
    match value {
        Value::Number(number) => match (number.as_i64(), number.as_f64()) {
            (Some(number), _) => Ok(number),
            (None, Some(number)) if number.abs() < 9.2e18 => Ok(number as i64),
            _ => Err(CoerceError::Parse("int", NumberError::OutOfRange(number.to_string()))),
        },
        Value::Bool(on) => Ok(i64::from(*on)),
        Value::String(text) if text.is_empty() => Ok(0),
        Value::String(text) => text.parse().map_err(|_| CoerceError::Parse("int", syntax_error("ParseInt", text))),
        _ => Err(CoerceError::Type("int")),
    }
}

fn unsigned(value: &Value, max: u64) -> Result<u64, CoerceError> {
    let number = match value {
        Value::Number(number) if number.is_u64() => number.as_u64().unwrap_or_default(),
        Value::String(text) if text.parse::<u64>().is_ok() => text.parse().unwrap_or_default(),
        other => {
            let number = integer(other)?;
            u64::try_from(number).map_err(|_| CoerceError::Parse("uint", NumberError::Overflow(number.into())))?
        }
    };
    if number > max { Err(CoerceError::Parse("uint", NumberError::Overflow(number.into()))) } else { Ok(number) }
}

fn float(value: &Value) -> Result<Value, CoerceError> {
    match value {
        Value::Number(_) => Ok(value.clone()),
        Value::Bool(on) => Ok(u8::from(*on).into()),
        Value::String(text) if text.is_empty() => Ok(0.into()),
        Value::String(text) => {
            let number = text.parse().ok().and_then(Number::from_f64);
            number.map(Value::Number).ok_or_else(|| CoerceError::Parse("float", syntax_error("ParseFloat", text)))
        }
        _ => Err(CoerceError::Type("float32")),
    }
}

fn duration(value: &Value) -> Result<Value, CoerceError> {
    match value {
        Value::String(text) => match text.parse::<GoDuration>() {
            Ok(duration) => Ok(duration.0.into()),
            Err(reason) => Err(CoerceError::Time(reason)),
        },
        other => integer(other).map(Value::from),
    }
}

fn time(value: &Value) -> Result<Value, CoerceError> {
    let Value::String(text) = value else { return Err(CoerceError::Type("time.Time")) };
    match text.parse::<Timestamp>() {
        Ok(_) => Ok(value.clone()),
        Err(reason) => Err(CoerceError::Time(reason)),
    }
}

/// Unwraps lists of one object in free-form values, because that is how HCL blocks are parsed.
fn unwrap_blocks(value: Value) -> Value {
    match value {
        Value::Array(mut list) if list.len() == 1 && list[0].is_object() => {
            unwrap_blocks(list.pop().unwrap_or_default())
        }
        Value::Array(list) => Value::Array(list.into_iter().map(unwrap_blocks).collect()),
        Value::Object(fields) => {
            Value::Object(fields.into_iter().map(|(key, value)| (key, unwrap_blocks(value))).collect())
        }
        value => value,
    }
}

/// Returns Go's name for the type of a value.
fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "nil",
        Value::Bool(_) => "bool",
        Value::Number(_) => "float64",
        Value::String(_) => "string",
        Value::Array(_) => "[]interface {}",
        Value::Object(_) => "map[string]interface {}",
    }
}

/// Formats a value the way Go prints it.
fn go_format(value: &Value) -> String {
    match value {
        Value::Null => "<nil>".into(),
        Value::String(text) => text.clone(),
        Value::Array(list) => format!("[{}]", list.iter().map(go_format).collect::<Vec<_>>().join(" ")),
        Value::Object(fields) => {
            let mut fields: Vec<String> =
                fields.iter().map(|(key, value)| format!("{key}:{}", go_format(value))).collect();
            fields.sort();
            format!("map[{}]", fields.join(" "))
        }
        other => other.to_string(),
    }
}

/// User input that does not match a schema.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// Values have the wrong type.
    #[error("{} error(s) decoding:\n\n{}", _0.len(), bullet_list(_0))]
    InvalidValues(Vec<InvalidValue>),
    /// Keys are not in the schema.
    #[error(transparent)]
    UnknownKeys(#[from] ErrorList<UnknownKey>),
    /// The coerced value does not deserialize, with serde's message.
    #[error("{0}")]
    Deserialize(String),
}

impl From<serde_json::Error> for DecodeError {
    fn from(error: serde_json::Error) -> DecodeError {
        DecodeError::Deserialize(error.to_string())
    }
}

fn bullet_list(values: &[InvalidValue]) -> String {
    values.iter().map(|value| format!("* {value}")).collect::<Vec<_>>().join("\n")
}

/// A value that cannot be coerced to the type in its schema.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidValue {
    /// The value's type does not convert.
    #[error("'{path}' expected type '{expected}', got unconvertible type '{found}', value: '{value}'")]
    Type {
        /// Path of the value in the input.
        path: String,
        /// The expected type.
        expected: &'static str,
        /// The type of the given value.
        found: &'static str,
        /// The given value.
        value: String,
    },
    /// The value is not a valid number or boolean.
    #[error("cannot parse '{path}' as {expected}: {source}")]
    Parse {
        /// Path of the value in the input.
        path: String,
        /// The expected type.
        expected: &'static str,
        /// The cause.
        source: NumberError,
    },
    /// The value is not a valid duration or timestamp.
    #[error("error decoding '{path}': {reason}")]
    Time {
        /// Path of the value in the input.
        path: String,
        /// The cause.
        reason: String,
    },
    /// The value is not an object.
    #[error("'{path}' expected a map, got '{found}'")]
    NotAMap {
        /// Path of the value in the input.
        path: String,
        /// The type of the given value.
        found: &'static str,
    },
}

/// The reason why a value is not a valid number or boolean.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NumberError {
    /// The string does not parse.
    #[error("strconv.{function}: parsing {}: invalid syntax", go_quote(value))]
    Syntax {
        /// The Go function that Consul's message names.
        function: &'static str,
        /// The given value.
        value: String,
    },
    /// This number does not fit an `i64`.
    #[error("strconv.ParseInt: parsing {}: value out of range", go_quote(_0))]
    OutOfRange(String),
    /// This number does not fit the field's unsigned type.
    #[error("{0} overflows uint")]
    Overflow(i128),
}

/// The path of a key that is not in the schema.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnknownKey {
    /// No edition of Consul has this key.
    #[error("invalid config key {}", go_quote(_0))]
    Invalid(String),
    /// The key sets a namespace.
    #[error("invalid config key {}, namespaces are a consul enterprise feature", go_quote(_0))]
    Namespace(String),
    /// The key configures JWT validation on an API gateway.
    #[error("invalid config key {}, api-gateway jwt validation is a consul enterprise feature", go_quote(_0))]
    Jwt(String),
}
