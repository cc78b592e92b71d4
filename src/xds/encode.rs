//! Encodes Envoy messages from their JSON form, as used in its documentation and `config_dump`,
//! into the protobuf wire format (<https://protobuf.dev/programming-guides/encoding/>,
//! <https://protobuf.dev/programming-guides/json/>).
//!
//! The encoder is driven by a schema table, so users can supply their own JSON and no code is
//! generated per message.

use crate::schema::{self, Field, Shape, Type};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Map, Value};
use std::fmt;

/// The JSON key for the type URL of an `Any`.
const TYPE_KEY: &str = "@type";

/// The prefix of type URLs.
pub const TYPE_PREFIX: &str = "type.googleapis.com/";

/// Maximum nesting depth of messages. It exceeds that of any message that Envoy accepts.
const MAX_DEPTH: usize = 64;

/// An error for JSON that is not a valid message.
#[derive(Debug, PartialEq, Eq)]
pub struct Invalid {
    /// Path to the invalid field, innermost first.
    path: Vec<String>,
    message: String,
}

impl Invalid {
    fn new(message: impl Into<String>) -> Invalid {
        Invalid { path: Vec::new(), message: message.into() }
    }

    fn within(mut self, name: &str) -> Invalid {
        self.path.push(name.to_owned());
        self
    }
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path: Vec<&str> = self.path.iter().rev().map(String::as_str).collect();
        if !path.is_empty() {
            write!(f, "{}: ", path.join("."))?;
        }
        f.write_str(&self.message)
    }
}

impl std::error::Error for Invalid {}

type Result<T> = std::result::Result<T, Invalid>;

/// Encodes JSON as the named message type.
///
/// # Errors
/// Returns an error with the path of an unknown field or invalid value.
pub fn encode(name: &str, value: &Value) -> Result<Vec<u8>> {
    message(name, value, 0)
}

/// Rewrites all field names of a message to their snake_case schema names, so that callers can look
/// them up.
///
/// # Errors
/// Returns an error for an unknown field.
pub fn canonicalize(name: &str, value: &Value) -> Result<Value> {
    if name == "google.protobuf.Any" {
        let name = value[TYPE_KEY].as_str().and_then(|url| url.rsplit_once('/')).map_or("", |(_, name)| name);
        return canonicalize(name, value);
    }
    let Some(Type::Message(fields)) = schema::find(name).filter(|_| !value.is_null()) else {
        return Ok(value.clone());
    };
    // Callers assign to fields of the result, which would panic on anything but an object or null.
    let given = object(value)?;
    let field = |(key, value): (&String, &Value)| {
        if key == TYPE_KEY {
            return Ok((key.clone(), value.clone()));
        }
        let field = fields.iter().find(|field| is_field_key(field.name, key));
        let field = field.ok_or_else(|| Invalid::new(format!("{name} has no field {key:?}")))?;
        let value = match (field.shape, value) {
            (Shape::List, Value::Array(items)) => {
                items.iter().map(|item| canonicalize(field.kind, item)).collect::<Result<Vec<_>>>()?.into()
            }
            (Shape::Map(_), Value::Object(entries)) => {
                let entries = entries.iter().map(|(key, value)| Ok((key.clone(), canonicalize(field.kind, value)?)));
                Value::Object(entries.collect::<Result<_>>()?)
            }
            _ => canonicalize(field.kind, value)?,
        };
        Ok((field.name.to_owned(), value))
    };
    given.iter().map(field).collect::<Result<_>>().map(Value::Object)
}

/// A protobuf wire type.
#[derive(Clone, Copy)]
enum Wire {
    Varint = 0,
    Fixed64 = 1,
    Length = 2,
    Fixed32 = 5,
}

fn varint(mut value: u64, out: &mut Vec<u8>) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

fn tag(number: u32, wire: Wire, out: &mut Vec<u8>) {
    varint(u64::from(number) << 3 | wire as u64, out);
}

/// Writes a length-delimited field.
fn delimited(number: u32, bytes: &[u8], out: &mut Vec<u8>) {
    tag(number, Wire::Length, out);
    varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

fn object(value: &Value) -> Result<&Map<String, Value>> {
    value.as_object().ok_or_else(|| Invalid::new(format!("expected an object, got {value}")))
}

fn message(name: &str, value: &Value, depth: usize) -> Result<Vec<u8>> {
    if depth > MAX_DEPTH {
        return Err(Invalid::new("message is nested too deeply"));
    }
    if let Some(short) = name.strip_prefix("google.protobuf.") {
        return well_known(short, value, depth);
    }
    let Some(Type::Message(fields)) = schema::find(name) else {
        return Err(Invalid::new(format!("unknown type {name:?}")));
    };
    let mut out = Vec::new();
    for (key, value) in object(value)?.iter().filter(|(key, value)| *key != TYPE_KEY && !value.is_null()) {
        let field = fields.iter().find(|field| is_field_key(field.name, key));
        let field = field.ok_or_else(|| Invalid::new(format!("{name} has no field {key:?}")))?;
        put(field, value, depth, &mut out).map_err(|error| error.within(key))?;
    }
    Ok(out)
}

/// Returns whether a JSON key names a field, as in `connect_timeout` or `connectTimeout`.
fn is_field_key(name: &str, key: &str) -> bool {
    name == key || {
        let mut after_underscore = false;
        let camel = name.chars().filter_map(|letter| {
            let upper = std::mem::replace(&mut after_underscore, letter == '_');
            (letter != '_').then(|| if upper { letter.to_ascii_uppercase() } else { letter })
        });
        camel.eq(key.chars())
    }
}

fn put(field: &Field, value: &Value, depth: usize, out: &mut Vec<u8>) -> Result<()> {
    match field.shape {
        Shape::Single => single(field.number, field.kind, value, depth, out),
        Shape::List => {
            let items = value.as_array().ok_or_else(|| Invalid::new(format!("expected a list, got {value}")))?;
            // Decoders accept repeated numbers both unpacked and packed.
            items.iter().try_for_each(|item| single(field.number, field.kind, item, depth, out))
        }
        Shape::Map(key_kind) => {
            for (key, value) in object(value)? {
                let mut entry = Vec::new();
                single(1, key_kind, &Value::String(key.clone()), depth, &mut entry)?;
                single(2, field.kind, value, depth, &mut entry).map_err(|error| error.within(key))?;
                delimited(field.number, &entry, out);
            }
            Ok(())
        }
    }
}

fn single(number: u32, kind: &str, value: &Value, depth: usize, out: &mut Vec<u8>) -> Result<()> {
    let wrong = || Invalid::new(format!("expected {kind}, got {value}"));
    // JSON represents 64-bit integers and map keys as strings.
    let text = match value {
        Value::Number(number) => number.to_string(),
        Value::Bool(yes) => yes.to_string(),
        Value::String(text) => text.clone(),
        _ => String::new(),
    };
    match kind {
        "string" => delimited(number, value.as_str().ok_or_else(wrong)?.as_bytes(), out),
        "bytes" => delimited(number, &BASE64.decode(value.as_str().ok_or_else(wrong)?).map_err(|_| wrong())?, out),
        "bool" => {
            tag(number, Wire::Varint, out);
            varint(text.parse::<bool>().map_err(|_| wrong())?.into(), out);
        }
        "uint32" | "uint64" => {
            let max = if kind == "uint32" { u32::MAX.into() } else { u64::MAX };
            tag(number, Wire::Varint, out);
            varint(text.parse().ok().filter(|value| *value <= max).ok_or_else(wrong)?, out);
        }
        "int32" | "int64" => {
            let value: i64 = text.parse().map_err(|_| wrong())?;
            if kind == "int32" && i32::try_from(value).is_err() {
                return Err(wrong());
            }
            tag(number, Wire::Varint, out);
            varint(value.cast_unsigned(), out);
        }
        "float" => {
            tag(number, Wire::Fixed32, out);
            out.extend_from_slice(&text.parse::<f32>().map_err(|_| wrong())?.to_le_bytes());
        }
        "double" => {
            tag(number, Wire::Fixed64, out);
            out.extend_from_slice(&text.parse::<f64>().map_err(|_| wrong())?.to_le_bytes());
        }
        name => match schema::find(name) {
            Some(Type::Enum(values)) => {
                let known = values.iter().find(|(name, _)| *name == text).map(|(_, value)| *value);
                let value = known.or_else(|| text.parse().ok()).ok_or_else(wrong)?;
                tag(number, Wire::Varint, out);
                varint(value.into(), out);
            }
            _ => delimited(number, &message(name, value, depth + 1)?, out),
        },
    }
    Ok(())
}

/// Encodes a well-known type, which has a special JSON form.
fn well_known(name: &str, value: &Value, depth: usize) -> Result<Vec<u8>> {
    let mut out = Vec::new();
    match name {
        "Any" => {
            let url = object(value)?.get(TYPE_KEY).and_then(Value::as_str);
            let url = url.ok_or_else(|| Invalid::new(format!("{TYPE_KEY:?} is missing")))?;
            let name = url.rsplit_once('/').map_or(url, |(_, name)| name);
            let inner = match name.strip_prefix("google.protobuf.") {
                Some(known) => well_known(known, &value["value"], depth + 1),
                None => message(name, value, depth + 1),
            };
            delimited(1, format!("{TYPE_PREFIX}{name}").as_bytes(), &mut out);
            delimited(2, &inner?, &mut out);
        }
        "Duration" => {
            let wrong = || Invalid::new(format!("expected a duration like \"1.5s\", got {value}"));
            let text = value.as_str().and_then(|text| text.strip_suffix('s')).ok_or_else(wrong)?;
            let (seconds, rest) = text.split_once('.').unwrap_or((text, ""));
            let seconds: u64 = seconds.parse().map_err(|_| wrong())?;
            let nanos: u64 = format!("{rest:0<9}").parse().map_err(|_| wrong())?;
            if rest.len() > 9 {
                return Err(wrong());
            }
            for (number, part) in [(1, seconds), (2, nanos)].into_iter().filter(|(_, part)| *part > 0) {
                tag(number, Wire::Varint, &mut out);
                varint(part, &mut out);
            }
        }
        "Struct" => {
            for (key, value) in object(value)? {
                let mut entry = Vec::new();
                delimited(1, key.as_bytes(), &mut entry);
                delimited(2, &any_json(value, depth + 1)?, &mut entry);
                delimited(1, &entry, &mut out);
            }
        }
        "Value" => out = any_json(value, depth)?,
        "Empty" => {}
        wrapper => {
            let kind = wrapper.strip_suffix("Value").map(str::to_ascii_lowercase);
            let kinds = ["bool", "string", "bytes", "uint32", "uint64", "int32", "int64", "float", "double"];
            let kind = kind.filter(|kind| kinds.contains(&kind.as_str()));
            single(1, &kind.ok_or_else(|| Invalid::new(format!("unknown type {name:?}")))?, value, depth, &mut out)?;
        }
    }
    Ok(out)
}

/// Encodes a `google.protobuf.Value`.
fn any_json(value: &Value, depth: usize) -> Result<Vec<u8>> {
    if depth > MAX_DEPTH {
        return Err(Invalid::new("message is nested too deeply"));
    }
    let mut out = Vec::new();
    match value {
        Value::Null => out.extend([8, 0]),
        Value::Number(_) => single(2, "double", value, depth, &mut out)?,
        Value::String(_) => single(3, "string", value, depth, &mut out)?,
        Value::Bool(_) => single(4, "bool", value, depth, &mut out)?,
        Value::Object(_) => delimited(5, &well_known("Struct", value, depth + 1)?, &mut out),
        Value::Array(items) => {
            let mut list = Vec::new();
            for item in items {
                delimited(1, &any_json(item, depth + 1)?, &mut list);
            }
            delimited(6, &list, &mut out);
        }
    }
    Ok(out)
}
