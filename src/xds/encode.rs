//! Converts Envoy messages from their JSON form, as used in its documentation and `config_dump`, to
//! protobuf (<https://protobuf.dev/programming-guides/json/>).
//!
//! The conversion is driven by Envoy's descriptors, so users can supply their own JSON and no code
//! is generated per message.
//!
//! Fields are looked up with `prost-reflect` and written with `prost`, in the order of the JSON.
//! Deserializing a [`prost_reflect::DynamicMessage`] would be shorter, but it encodes maps in
//! random order, also inside an `Any`, and resource versions are hashes of the encoding. It would
//! also hold a second tree in memory that the budgets do not account for, and its errors have no
//! field path.

use crate::schema;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use prost::{Message, encoding};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor, prost_types};
use serde_json::{Map, Value};
use std::borrow::Cow;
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

    fn unknown_type(name: &str) -> Invalid {
        Invalid::new(format!("unknown type {name:?}"))
    }

    fn in_field(mut self, name: &str) -> Invalid {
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

/// Encodes JSON as the named message type. The same input always produces the same bytes.
///
/// # Errors
/// Returns an error with the path of an unknown field or invalid value.
pub fn encode(name: &str, value: &Value) -> Result<Vec<u8>> {
    encode_message(&find_type(name)?, value, 0)
}

/// Rewrites all field names of a message to their snake_case schema names, so that callers can look
/// them up. Messages of unknown types are left as they are.
///
/// # Errors
/// Returns an error for an unknown field.
pub fn canonicalize(name: &str, value: &Value) -> Result<Value> {
    canonicalize_message(schema::find(name).as_ref(), value)
}

fn canonicalize_message(message: Option<&MessageDescriptor>, value: &Value) -> Result<Value> {
    let message = match message {
        Some(any) if any.full_name() == "google.protobuf.Any" => packed_type_name(value).and_then(schema::find),
        other => other.cloned(),
    };
    let Some(message) = message.filter(|message| !schema::is_well_known(message) && !value.is_null()) else {
        return Ok(value.clone());
    };
    let rename = |(key, value): (&String, &Value)| {
        if key == TYPE_KEY {
            return Ok((key.clone(), value.clone()));
        }
        let field = find_field(&message, key)?;
        let kind = schema::element_kind(&field);
        let element = |value| canonicalize_message(kind.as_message(), value);
        let value = match value {
            Value::Array(items) if field.is_list() => items.iter().map(element).collect::<Result<_>>()?,
            Value::Object(entries) if field.is_map() => {
                let entries = entries.iter().map(|(key, value)| Ok((key.clone(), element(value)?)));
                Value::Object(entries.collect::<Result<_>>()?)
            }
            _ => element(value)?,
        };
        Ok((field.name().to_owned(), value))
    };
    // Callers assign to fields of the result, which would panic on anything but an object or null.
    object(value)?.iter().map(rename).collect::<Result<_>>().map(Value::Object)
}

fn find_type(name: &str) -> Result<MessageDescriptor> {
    schema::find(name).ok_or_else(|| Invalid::unknown_type(name))
}

/// Returns the field that a JSON key names, as in `connect_timeout` or `connectTimeout`.
fn find_field(message: &MessageDescriptor, key: &str) -> Result<FieldDescriptor> {
    let field = message.get_field_by_name(key).or_else(|| message.get_field_by_json_name(key));
    field.ok_or_else(|| Invalid::new(format!("{} has no field {key:?}", message.full_name())))
}

/// Returns the name of the message type in an `Any`.
fn packed_type_name(any: &Value) -> Option<&str> {
    any[TYPE_KEY].as_str()?.rsplit('/').next()
}

fn object(value: &Value) -> Result<&Map<String, Value>> {
    value.as_object().ok_or_else(|| Invalid::new(format!("expected an object, got {value}")))
}

fn check_depth(depth: usize) -> Result<()> {
    if depth > MAX_DEPTH { Err(Invalid::new("message is nested too deeply")) } else { Ok(()) }
}

fn encode_message(message: &MessageDescriptor, value: &Value, depth: usize) -> Result<Vec<u8>> {
    check_depth(depth)?;
    if schema::is_well_known(message) {
        return encode_well_known(message, value, depth);
    }
    let mut out = Vec::new();
    for (key, value) in object(value)?.iter().filter(|(key, value)| *key != TYPE_KEY && !value.is_null()) {
        append_field(&find_field(message, key)?, value, depth, &mut out).map_err(|error| error.in_field(key))?;
    }
    Ok(out)
}

fn append_field(field: &FieldDescriptor, value: &Value, depth: usize, out: &mut Vec<u8>) -> Result<()> {
    let (number, kind) = (field.number(), field.kind());
    if let Some(entry) = kind.as_message().filter(|_| field.is_map()) {
        for (key, value) in object(value)? {
            let mut bytes = Vec::new();
            append_field(&entry.map_entry_key_field(), &key.as_str().into(), depth, &mut bytes)?;
            append_field(&entry.map_entry_value_field(), value, depth, &mut bytes)
                .map_err(|error| error.in_field(key))?;
            encoding::bytes::encode(number, &bytes, out);
        }
        return Ok(());
    }
    // Decoders accept repeated numbers both unpacked and packed.
    let items = if field.is_list() {
        value.as_array().ok_or_else(|| Invalid::new(format!("expected a list, got {value}")))?
    } else {
        std::slice::from_ref(value)
    };
    for item in items {
        match &kind {
            Kind::Message(message) => encoding::bytes::encode(number, &encode_message(message, item, depth + 1)?, out),
            _ => append_scalar(number, &kind, item, out)
                .ok_or_else(|| Invalid::new(format!("expected {kind:?}, got {item}")))?,
        }
    }
    Ok(())
}

/// Appends a scalar or an enum value, or returns `None` if it is not of this kind. Numbers and
/// booleans may be quoted.
fn append_scalar(number: u32, kind: &Kind, value: &Value, out: &mut Vec<u8>) -> Option<()> {
    let literal = match value {
        Value::String(string) => Cow::Borrowed(string),
        Value::Number(_) | Value::Bool(_) if !matches!(kind, Kind::String | Kind::Bytes) => {
            Cow::Owned(value.to_string())
        }
        _ => return None,
    };
    match kind {
        Kind::String => encoding::string::encode(number, &literal, out),
        Kind::Bytes => encoding::bytes::encode(number, &BASE64.decode(literal.as_bytes()).ok()?, out),
        Kind::Bool => encoding::bool::encode(number, &literal.parse().ok()?, out),
        Kind::Int32 => encoding::int32::encode(number, &literal.parse().ok()?, out),
        Kind::Int64 => encoding::int64::encode(number, &literal.parse().ok()?, out),
        Kind::Uint32 => encoding::uint32::encode(number, &literal.parse().ok()?, out),
        Kind::Uint64 => encoding::uint64::encode(number, &literal.parse().ok()?, out),
        Kind::Sint32 => encoding::sint32::encode(number, &literal.parse().ok()?, out),
        Kind::Sint64 => encoding::sint64::encode(number, &literal.parse().ok()?, out),
        Kind::Fixed32 => encoding::fixed32::encode(number, &literal.parse().ok()?, out),
        Kind::Fixed64 => encoding::fixed64::encode(number, &literal.parse().ok()?, out),
        Kind::Sfixed32 => encoding::sfixed32::encode(number, &literal.parse().ok()?, out),
        Kind::Sfixed64 => encoding::sfixed64::encode(number, &literal.parse().ok()?, out),
        Kind::Float => encoding::float::encode(number, &literal.parse().ok()?, out),
        Kind::Double => encoding::double::encode(number, &literal.parse().ok()?, out),
        Kind::Enum(values) => {
            let named = values.get_value_by_name(&literal).map(|value| value.number());
            let value = named.or_else(|| literal.parse().ok().filter(|value| *value >= 0))?;
            encoding::int32::encode(number, &value, out);
        }
        Kind::Message(_) => return None,
    }
    Some(())
}

/// Encodes a well-known type, which has a special JSON form.
fn encode_well_known(message: &MessageDescriptor, value: &Value, depth: usize) -> Result<Vec<u8>> {
    Ok(match message.name() {
        "Any" => encode_any(value, depth)?,
        "Duration" => {
            let invalid = || Invalid::new(format!("expected a duration like \"1.5s\", got {value}"));
            value.as_str().and_then(parse_duration).ok_or_else(invalid)?.encode_to_vec()
        }
        "Struct" => to_struct(object(value)?, depth)?.encode_to_vec(),
        "Value" => to_value(value, depth)?.encode_to_vec(),
        "Empty" => Vec::new(),
        name => {
            // Of the remaining types, only the wrappers such as `UInt32Value` have this field.
            let wrapped = message.get_field_by_name("value").ok_or_else(|| Invalid::unknown_type(name))?;
            let mut out = Vec::new();
            append_field(&wrapped, value, depth, &mut out)?;
            out
        }
    })
}

fn encode_any(any: &Value, depth: usize) -> Result<Vec<u8>> {
    object(any)?;
    let name = packed_type_name(any).ok_or_else(|| Invalid::new(format!("{TYPE_KEY:?} is missing")))?;
    let message = find_type(name)?;
    let content = if schema::is_well_known(&message) { &any["value"] } else { any };
    let mut out = Vec::new();
    encoding::string::encode(1, &format!("{TYPE_PREFIX}{name}"), &mut out);
    encoding::bytes::encode(2, &encode_message(&message, content, depth + 1)?, &mut out);
    Ok(out)
}

/// Parses a duration such as `1.5s`. Negative durations are invalid, because Envoy would reject the
/// whole update.
fn parse_duration(duration: &str) -> Option<prost_types::Duration> {
    let number = duration.strip_suffix('s')?;
    let (seconds, fraction) = number.split_once('.').unwrap_or((number, ""));
    let seconds = seconds.parse::<u64>().ok()?.try_into().ok()?;
    let nanos = format!("{fraction:0<9}").parse::<u32>().ok()?.try_into().ok()?;
    (fraction.len() <= 9).then_some(prost_types::Duration { seconds, nanos })
}

fn to_struct(fields: &Map<String, Value>, depth: usize) -> Result<prost_types::Struct> {
    let fields = fields.iter().map(|(key, value)| Ok((key.clone(), to_value(value, depth + 1)?)));
    Ok(prost_types::Struct { fields: fields.collect::<Result<_>>()? })
}

fn to_value(value: &Value, depth: usize) -> Result<prost_types::Value> {
    use prost_types::value::Kind;
    check_depth(depth)?;
    let kind = match value {
        Value::Null => Kind::NullValue(0),
        Value::Bool(boolean) => Kind::BoolValue(*boolean),
        Value::Number(number) => Kind::NumberValue(number.as_f64().unwrap_or_default()),
        Value::String(string) => Kind::StringValue(string.clone()),
        Value::Object(fields) => Kind::StructValue(to_struct(fields, depth + 1)?),
        Value::Array(items) => {
            let values = items.iter().map(|item| to_value(item, depth + 1)).collect::<Result<_>>()?;
            Kind::ListValue(prost_types::ListValue { values })
        }
    };
    Ok(kind.into())
}
