//! Decodes raw values into a typed tree with the same rules as Consul (`spec/agent-config.md` 1.1).
//!
//! Keys are normalized for case and aliases. A one-element list is unwrapped where a scalar is
//! expected, and types are otherwise strict. All errors in a source are reported together.

use super::Format;
use super::schema;
use super::setting::{Key, Note, ValueType, join};
use hcl::Value as Raw;
use serde_json::{Map, Value};

/// A decoded object with canonical keys and the value types from the schema.
pub type Tree = Map<String, Value>;

/// Errors and warnings collected during decoding.
#[derive(Default)]
struct Decoder {
    /// Type name for integers in error messages. Go decodes all JSON numbers as `float64`.
    integer_type_name: &'static str,
    type_errors: Vec<String>,
    unknown: Vec<String>,
    warnings: Vec<String>,
}

/// Decodes one source. The caller prefixes an error with `failed to parse <name>: `.
pub fn decode(raw: hcl::Map<String, Raw>, keys: &'static [Key], format: Format) -> Result<(Tree, Vec<String>), String> {
    let integer_type_name = if format == Format::Json { "float64" } else { "int" };
    let mut decoder = Decoder { integer_type_name, ..Decoder::default() };
    let tree = decoder.object("", raw, keys);
    if !decoder.type_errors.is_empty() {
        decoder.type_errors.sort();
        let count = decoder.type_errors.len();
        let list: Vec<String> = decoder.type_errors.iter().map(|error| format!("* {error}")).collect();
        return Err(format!("{count} error(s) decoding:\n\n{}", list.join("\n")));
    }
    if !decoder.unknown.is_empty() {
        return Err(error_list(decoder.unknown.iter().map(|key| format!("invalid config key {key}"))));
    }
    Ok((tree, decoder.warnings))
}

/// Formats errors as Go's multierror does: a count, one indented line per error, and an empty line.
pub fn error_list(errors: impl IntoIterator<Item = String>) -> String {
    let errors: Vec<String> = errors.into_iter().collect();
    let head = if errors.len() == 1 { "1 error".to_string() } else { format!("{} errors", errors.len()) };
    let lines: Vec<String> = errors.iter().map(|error| format!("\t* {error}")).collect();
    format!("{head} occurred:\n{}\n\n", lines.join("\n"))
}

/// Unwraps a one-element list. Other values are returned unchanged.
fn unwrap_single(raw: Raw) -> Raw {
    match raw {
        Raw::Array(mut values) if values.len() == 1 => values.pop().expect("one element"),
        other => other,
    }
}

impl Decoder {
    /// Returns the Go type name of a value, for error messages.
    fn type_name(&self, raw: &Raw) -> &'static str {
        match raw {
            Raw::Bool(_) => "bool",
            Raw::Number(number) if number.is_f64() => "float64",
            Raw::Number(_) => self.integer_type_name,
            Raw::String(_) => "string",
            Raw::Array(_) => "slice",
            Raw::Object(_) => "map",
            _ => "interface",
        }
    }

    fn object(&mut self, path: &str, raw: hcl::Map<String, Raw>, keys: &'static [Key]) -> Tree {
        let mut tree = Tree::new();
        let mut unknown = Vec::new();
        for (name, value) in raw {
            let key_path = join(path, &name);
            let Some(key) = schema::find(keys, &name) else {
                if key_path.eq_ignore_ascii_case("acl_enforce_version_8") {
                    self.warnings
                        .push("config key \"acl_enforce_version_8\" is deprecated and should be removed".to_string());
                } else {
                    unknown.push(key_path);
                }
                continue;
            };
            if matches!(value, Raw::Null) {
                continue;
            }
            if let Note::Enterprise(label) = key.note
                && is_set(&value)
            {
                self.warnings.push(format!("\"{label}\" is a Consul Enterprise configuration and will have no effect"));
            }
            if let Some(value) = self.value(&join(path, key.name), value, key.kind) {
                tree.insert(key.name.to_string(), value);
            }
        }
        unknown.sort();
        self.unknown.append(&mut unknown);
        tree
    }

    fn mismatch(&mut self, path: &str, expected: &str, raw: &Raw) -> Option<Value> {
        let got = self.type_name(raw);
        self.type_errors.push(format!("'{path}' expected type '{expected}', got unconvertible type '{got}'"));
        None
    }

    fn value(&mut self, path: &str, raw: Raw, kind: ValueType) -> Option<Value> {
        match kind {
            ValueType::Bool => match unwrap_single(raw) {
                Raw::Bool(value) => Some(Value::Bool(value)),
                raw => self.mismatch(path, "bool", &raw),
            },
            ValueType::Int => match unwrap_single(raw) {
                Raw::Number(number) => Some(Value::from(to_integer(&number))),
                raw => self.mismatch(path, "int", &raw),
            },
            ValueType::Uint => match unwrap_single(raw) {
                Raw::Number(number) => match u32::try_from(to_integer(&number)) {
                    Ok(value) => Some(Value::from(value)),
                    Err(_) => {
                        self.type_errors.push(format!("cannot parse '{path}', {number} overflows uint"));
                        None
                    }
                },
                raw => self.mismatch(path, "uint32", &raw),
            },
            ValueType::Float => match unwrap_single(raw) {
                Raw::Number(number) => number.as_f64().map(Value::from),
                raw => self.mismatch(path, "float64", &raw),
            },
            ValueType::Text | ValueType::Duration | ValueType::Enum(_) => match unwrap_single(raw) {
                Raw::String(text) => Some(Value::String(text)),
                raw => self.mismatch(path, "string", &raw),
            },
            ValueType::Texts => self.list(path, raw, ValueType::Text),
            ValueType::FreeList => self.list(path, raw, ValueType::Free),
            ValueType::Objects(keys) => self.list(path, raw, ValueType::Object(keys)),
            ValueType::TextMap => self.map(path, raw, ValueType::Text),
            ValueType::HeaderMap => self.map(path, raw, ValueType::Texts),
            ValueType::ObjectMap(keys) => self.map(path, merge_blocks(raw), ValueType::Object(keys)),
            ValueType::Part(_) => None,
            ValueType::Free => match unwrap_single(raw) {
                raw @ Raw::Object(_) => Some(to_free_form(raw)),
                raw => self.no_map(path, &raw),
            },
            ValueType::Object(keys) => match unwrap_single(raw) {
                Raw::Object(map) => Some(Value::Object(self.object(path, map, keys))),
                raw => self.no_map(path, &raw),
            },
        }
    }

    fn no_map(&mut self, path: &str, raw: &Raw) -> Option<Value> {
        let got = self.type_name(raw);
        self.type_errors.push(format!("'{path}' expected a map, got '{got}'"));
        None
    }

    fn list(&mut self, path: &str, raw: Raw, kind: ValueType) -> Option<Value> {
        let Raw::Array(values) = raw else {
            let got = self.type_name(&raw);
            self.type_errors.push(format!("'{path}': source data must be an array or slice, got {got}"));
            return None;
        };
        let values = values.into_iter().enumerate();
        Some(values.filter_map(|(at, value)| self.value(&format!("{path}[{at}]"), value, kind)).collect())
    }

    fn map(&mut self, path: &str, raw: Raw, kind: ValueType) -> Option<Value> {
        let Raw::Object(map) = unwrap_single(raw.clone()) else {
            return self.no_map(path, &raw);
        };
        let mut tree = Tree::new();
        for (name, value) in map {
            if let Some(value) = self.value(&format!("{path}[{name}]"), value, kind) {
                tree.insert(name, value);
            }
        }
        Some(Value::Object(tree))
    }
}

/// Merges a list of blocks with the same name and different labels into one object.
fn merge_blocks(raw: Raw) -> Raw {
    match raw {
        Raw::Array(blocks) if blocks.len() > 1 && blocks.iter().all(|block| matches!(block, Raw::Object(_))) => {
            let maps =
                blocks.into_iter().filter_map(|block| if let Raw::Object(map) = block { Some(map) } else { None });
            Raw::Object(maps.flatten().collect())
        }
        other => other,
    }
}

fn to_integer(number: &hcl::Number) -> i64 {
    number.as_i64().unwrap_or_else(|| number.as_f64().map_or(0, |float| float as i64))
}

/// Returns false for values that leave an Enterprise feature disabled.
fn is_set(raw: &Raw) -> bool {
    match raw {
        Raw::Bool(on) => *on,
        Raw::String(text) => !text.is_empty(),
        Raw::Array(values) => !values.is_empty(),
        _ => true,
    }
}

/// Converts a free-form value. A list of one object is unwrapped, because an HCL block could mean
/// either.
fn to_free_form(raw: Raw) -> Value {
    match raw {
        Raw::Null => Value::Null,
        Raw::Bool(value) => Value::Bool(value),
        Raw::Number(number) => match number.as_i64() {
            Some(whole) => Value::from(whole),
            None => number.as_f64().map_or(Value::Null, Value::from),
        },
        Raw::String(text) => Value::String(text),
        Raw::Array(mut values) if values.len() == 1 && matches!(values[0], Raw::Object(_)) => {
            to_free_form(values.pop().expect("one element"))
        }
        Raw::Array(values) => values.into_iter().map(to_free_form).collect(),
        Raw::Object(map) => map.into_iter().map(|(key, value)| (key, to_free_form(value))).collect(),
    }
}

/// Merges `over` into `base`. Scalars are replaced, lists are appended, and maps and objects merge
/// by key.
pub fn merge(base: &mut Tree, over: Tree, keys: &'static [Key]) {
    for (name, value) in over {
        let kind = schema::find(keys, &name).map(|key| key.kind);
        match (base.get_mut(&name), value) {
            (Some(Value::Array(existing)), Value::Array(more)) => existing.extend(more),
            (Some(Value::Object(existing)), Value::Object(more)) => match kind {
                Some(ValueType::Object(inner)) => merge(existing, more, inner),
                _ => existing.extend(more),
            },
            (_, value) => {
                base.insert(name, value);
            }
        }
    }
}
