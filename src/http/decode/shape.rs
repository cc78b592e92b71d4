//! Request body schemas and their validation (`spec/http-api.md` 1.5). Reproduces Go's handling of
//! case-insensitive keys, aliases, unknown fields, nulls, durations and type errors.

use serde_json::{Map, Value};
use std::borrow::Cow;
pub use tribune_codec::go_quote;
use tribune_codec::json::{Json, TOO_MANY};
use tribune_types::GoDuration;
use tribune_types::bounds::DOCUMENT_STRUCTS;

/// The type of a field.
#[derive(Debug)]
pub enum FieldType {
    /// A string.
    Text,
    /// A string with a named Go type.
    Named(&'static str),
    /// A bool.
    Bool,
    /// A signed integer.
    Int,
    /// An unsigned integer.
    Uint,
    /// A float.
    Float,
    /// A string such as `10s` or a number, converted to nanoseconds. Other values are ignored.
    Duration,
    /// Bytes in base64.
    Base64,
    /// Any value. Object keys are sorted.
    Any,
    /// An object with arbitrary values.
    AnyMap,
    /// Any value, which is discarded.
    Ignored,
    /// An array, and its Go type.
    List(&'static FieldType, &'static str),
    /// An object with arbitrary keys, and its Go type.
    Map(&'static FieldType, &'static str),
    /// An object with a fixed schema.
    Object(&'static Shape),
}

/// A list of strings.
pub const TEXTS: FieldType = FieldType::List(&FieldType::Text, "[]string");
/// A map of strings.
pub const TEXT_MAP: FieldType = FieldType::Map(&FieldType::Text, "map[string]string");
/// HTTP headers.
pub const HEADERS: FieldType = FieldType::Map(&TEXTS, "map[string][]string");

/// A field of an object.
#[derive(Debug)]
pub struct Field {
    /// The canonical key, matched case-insensitively.
    pub name: &'static str,
    /// The value's type.
    pub kind: FieldType,
    /// Other keys for it. The canonical key wins when both are non-zero.
    pub aliases: &'static [&'static str],
}

/// Describes a field without aliases.
pub const fn field(name: &'static str, kind: FieldType) -> Field {
    Field { name, kind, aliases: &[] }
}

/// Describes a field with aliases.
pub const fn alias(name: &'static str, kind: FieldType, aliases: &'static [&'static str]) -> Field {
    Field { name, kind, aliases }
}

/// The schema of an object.
#[derive(Debug)]
pub struct Shape {
    /// The Go struct name in field errors. Empty for types with a custom unmarshaler.
    pub name: &'static str,
    /// Go type in errors about the object itself.
    pub go_type: &'static str,
    /// The type has a custom Go unmarshaler, so inner errors are reported at the field that holds
    /// it.
    pub custom: bool,
    /// Unknown keys are ignored.
    pub lenient: bool,
    /// Absent fields are written as zero, for domain structs whose default is something else.
    pub fill: bool,
    /// The fields.
    pub fields: &'static [&'static [Field]],
}

impl Shape {
    fn find(&self, key: &str) -> Option<(&'static Field, bool)> {
        let all = || self.fields.iter().flat_map(|group| group.iter());
        let exact = all().find(|field| field.name == key).map(|field| (field, false));
        exact
            .or_else(|| all().find(|field| field.aliases.contains(&key)).map(|field| (field, true)))
            .or_else(|| all().find(|field| field.name.eq_ignore_ascii_case(key)).map(|field| (field, false)))
            .or_else(|| {
                let same = |alias: &&str| alias.eq_ignore_ascii_case(key);
                all().find(|field| field.aliases.iter().any(same)).map(|field| (field, true))
            })
    }
}

/// The current position in the document, for error messages.
#[derive(Default)]
struct FieldPath {
    /// Go struct whose field is being read.
    owner: &'static str,
    /// Fields from the root.
    path: Vec<&'static str>,
    /// Set inside a type with a custom unmarshaler, where the path is not extended.
    frozen: bool,
    /// Number of objects so far that will become structs.
    structs: usize,
}

impl FieldPath {
    fn mismatch<T>(&self, value: &str, go_type: &str) -> Result<T, String> {
        if self.owner.is_empty() && self.path.is_empty() {
            return Err(format!("json: cannot unmarshal {value} into Go value of type {go_type}"));
        }
        let (owner, path) = (self.owner, self.path.join("."));
        Err(format!("json: cannot unmarshal {value} into Go struct field {owner}.{path} of type {go_type}"))
    }
}

/// Validates and normalizes a body against its schema. Returns `None` for a `null` body.
///
/// # Errors
/// Returns Go's error message for the first mismatch.
pub fn validate(json: Json<'_>, kind: &FieldType) -> Result<Option<Value>, String> {
    walk(json, kind, &mut FieldPath::default())
}

fn walk(json: Json<'_>, kind: &FieldType, path: &mut FieldPath) -> Result<Option<Value>, String> {
    if matches!(json, Json::Null) {
        return Ok(None);
    }
    let actual_kind = json.go_kind();
    let value = match (kind, json) {
        (FieldType::Ignored, _) => return Ok(None),
        (FieldType::Any, json) => any(json, path)?,
        (FieldType::AnyMap, json @ Json::Object(_)) => any(json, path)?,
        (FieldType::Text | FieldType::Named(_) | FieldType::Base64, Json::Text(text)) => {
            Value::String(text.into_owned())
        }
        (FieldType::Bool, Json::Bool(flag)) => Value::Bool(flag),
        (FieldType::Int, Json::Number(text)) => match text.parse::<i64>() {
            Ok(number) => number.into(),
            Err(_) => return path.mismatch(&format!("number {text}"), "int"),
        },
        (FieldType::Uint, Json::Number(text)) => match text.parse::<u64>() {
            Ok(number) => number.into(),
            Err(_) => return path.mismatch(&format!("number {text}"), "uint64"),
        },
        (FieldType::Float, Json::Number(text)) => match text.parse::<f64>() {
            Ok(number) if number.is_finite() => number.into(),
            _ => return path.mismatch(&format!("number {text}"), "float64"),
        },
        (FieldType::Duration, Json::Text(text)) => text.parse::<GoDuration>()?.0.into(),
        (FieldType::Duration, Json::Number(text)) => match text.parse::<f64>() {
            Ok(number) if number.is_finite() => (number as i64).into(),
            _ => return path.mismatch(&format!("number {text}"), "float64"),
        },
        (FieldType::Duration, _) => return Ok(None),
        (FieldType::List(item, _), Json::List(items)) => return list(items, item, path).map(Some),
        (FieldType::Map(item, _), Json::Object(members)) => return map(members, item, path).map(Some),
        (FieldType::Object(shape), Json::Object(members)) => return object(members, shape, path).map(Some),
        (kind, _) => return path.mismatch(actual_kind, go_type(kind)),
    };
    Ok(Some(value))
}

fn go_type(kind: &FieldType) -> &'static str {
    match kind {
        FieldType::Text => "string",
        FieldType::Named(name) | FieldType::List(_, name) | FieldType::Map(_, name) => name,
        FieldType::Bool => "bool",
        FieldType::Int => "int",
        FieldType::Uint => "uint64",
        FieldType::Float => "float64",
        FieldType::Base64 => "[]uint8",
        FieldType::AnyMap => "map[string]interface {}",
        FieldType::Duration | FieldType::Any | FieldType::Ignored => "interface {}",
        FieldType::Object(shape) => shape.go_type,
    }
}

/// Returns the value that replaces `null` in a list or map, or `None` to drop it.
fn zero(kind: &FieldType) -> Option<Value> {
    match kind {
        FieldType::Text | FieldType::Named(_) => Some(Value::String(String::new())),
        FieldType::Bool => Some(Value::Bool(false)),
        FieldType::Int | FieldType::Uint | FieldType::Float | FieldType::Duration => Some(0.into()),
        FieldType::List(..) => Some(Value::Array(Vec::new())),
        FieldType::Any => Some(Value::Null),
        FieldType::Map(..) | FieldType::AnyMap => Some(Value::Object(Map::new())),
        FieldType::Base64 | FieldType::Ignored | FieldType::Object(_) => None,
    }
}

fn list(items: Vec<Json<'_>>, kind: &FieldType, path: &mut FieldPath) -> Result<Value, String> {
    let mut values = Vec::with_capacity(items.len());
    for item in items {
        values.extend(walk(item, kind, path)?.or_else(|| zero(kind)));
    }
    Ok(Value::Array(values))
}

fn map(members: Vec<(Cow<'_, str>, Json<'_>)>, kind: &FieldType, path: &mut FieldPath) -> Result<Value, String> {
    let mut values = Map::with_capacity(members.len());
    for (key, member) in members {
        if let Some(value) = walk(member, kind, path)?.or_else(|| zero(kind)) {
            values.insert(key.into_owned(), value);
        }
    }
    Ok(Value::Object(values))
}

fn object(
    members: Vec<(Cow<'_, str>, Json<'_>)>,
    shape: &'static Shape,
    path: &mut FieldPath,
) -> Result<Value, String> {
    path.structs += 1;
    if path.structs > DOCUMENT_STRUCTS {
        return Err(TOO_MANY.into());
    }
    let mut values = Map::with_capacity(members.len());
    let mut aliased = Vec::new();
    let outer = path.owner;
    if !path.frozen {
        path.owner = shape.name;
    }
    for (key, member) in members {
        let Some((field, by_alias)) = shape.find(&key) else {
            if shape.lenient {
                continue;
            }
            return Err(format!("json: unknown field {}", go_quote(&key)));
        };
        let extends_path = !path.frozen;
        if extends_path {
            path.path.push(field.name);
            path.frozen = has_custom_unmarshaler(&field.kind);
        }
        let value = walk(member, &field.kind, path)?;
        if extends_path {
            path.path.pop();
            path.frozen = false;
        }
        if let Some(value) = value {
            if by_alias {
                aliased.push((field.name, value));
            } else {
                values.insert(field.name.to_owned(), value);
            }
        }
    }
    path.owner = outer;
    for (name, value) in aliased {
        if values.get(name).is_none_or(is_zero) {
            values.insert(name.to_owned(), value);
        }
    }
    if shape.fill {
        for field in shape.fields.iter().flat_map(|group| group.iter()) {
            if let (false, Some(value)) = (values.contains_key(field.name), zero(&field.kind)) {
                values.insert(field.name.to_owned(), value);
            }
        }
    }
    Ok(Value::Object(values))
}

/// Returns whether the type, or its item type, has a custom Go unmarshaler.
fn has_custom_unmarshaler(kind: &FieldType) -> bool {
    match kind {
        FieldType::Object(shape) => shape.custom,
        FieldType::List(item, _) | FieldType::Map(item, _) => has_custom_unmarshaler(item),
        _ => false,
    }
}

fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => members.is_empty(),
    }
}

/// Converts an opaque value, sorting keys as Go does when it encodes a map.
fn any(json: Json<'_>, path: &FieldPath) -> Result<Value, String> {
    Ok(match json {
        Json::Null => Value::Null,
        Json::Bool(flag) => Value::Bool(flag),
        Json::Number(text) => match (text.parse::<i64>(), text.parse::<u64>()) {
            (Ok(number), _) => number.into(),
            (_, Ok(number)) => number.into(),
            _ => match text.parse::<f64>() {
                Ok(number) if number.is_finite() => number.into(),
                _ => return path.mismatch(&format!("number {text}"), "float64"),
            },
        },
        Json::Text(text) => Value::String(text.into_owned()),
        Json::List(items) => Value::Array(items.into_iter().map(|item| any(item, path)).collect::<Result<_, _>>()?),
        Json::Object(mut members) => {
            members.sort_by(|(a, _), (b, _)| a.cmp(b));
            let member = |(key, value): (Cow<'_, str>, Json<'_>)| Ok((key.into_owned(), any(value, path)?));
            Value::Object(members.into_iter().map(member).collect::<Result<_, String>>()?)
        }
    })
}
