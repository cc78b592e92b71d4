//! Parses JSON into [`hcl::Value`], with the same error messages as Go's `encoding/json`.

use super::parser::already_set;
use super::{MAX_DEPTH, Position, SyntaxError};
use hcl::{Map, Value};
use tribune_codec::json::{ErrorKind, Json, Limits, scan_document};

const LIMITS: Limits = Limits { depth: MAX_DEPTH, values: usize::MAX, unique_keys: false };

/// Parses a document whose top-level value must be an object. For a duplicate key, the last value
/// wins.
pub fn parse_object(text: &str) -> Result<Map<String, Value>, String> {
    let name = match parse(text)? {
        Value::Object(map) => return Ok(map),
        Value::Null => return Ok(Map::new()),
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
    };
    Err(format!("json: cannot unmarshal {name} into Go value of type map[string]interface {{}}"))
}

/// Parses any JSON value. An error is Go's message followed by the position.
pub fn parse(text: &str) -> Result<Value, String> {
    let json = scan_document(text.as_bytes(), LIMITS);
    json.map(convert).map_err(|error| format!("{error} (at {})", position(text, error.offset)))
}

/// Parses any JSON value, rejecting duplicate object keys.
pub fn parse_unique(text: &str) -> Result<Value, SyntaxError> {
    let json = scan_document(text.as_bytes(), Limits { unique_keys: true, ..LIMITS });
    json.map(convert).map_err(|error| match error.kind {
        ErrorKind::DuplicateKey(key) => already_set(&key, position(text, error.offset)),
        kind => SyntaxError::at(position(text, error.offset), kind.to_string()),
    })
}

/// Parses an object from bytes, replacing invalid UTF-8 as Go does.
pub fn parse_object_bytes(bytes: &[u8]) -> Result<Map<String, Value>, String> {
    parse_object(&String::from_utf8_lossy(bytes))
}

fn position(text: &str, offset: usize) -> Position {
    let before = &text.as_bytes()[..offset];
    Position {
        line: before.iter().filter(|byte| **byte == b'\n').count() + 1,
        column: before.iter().rev().take_while(|byte| **byte != b'\n').count() + 1,
    }
}

fn convert(json: Json<'_>) -> Value {
    match json {
        Json::Null => Value::Null,
        Json::Bool(flag) => Value::Bool(flag),
        Json::Number(text) => match text.parse::<i64>() {
            Ok(integer) => Value::from(integer),
            Err(_) => Value::from(text.parse::<f64>().expect("the scanner has validated the number")),
        },
        Json::Text(text) => Value::String(text.into_owned()),
        Json::List(items) => Value::Array(items.into_iter().map(convert).collect()),
        Json::Object(members) => {
            Value::Object(members.into_iter().map(|(key, value)| (key.into_owned(), convert(value))).collect())
        }
    }
}
