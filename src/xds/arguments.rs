//! Converts extension arguments into Envoy messages. Arguments may use field names in any case,
//! Go-style durations, and shorthands for some messages.

use crate::clusters::seconds;
use crate::schema;
use prost_reflect::{FieldDescriptor, Kind};
use serde_json::{Map, Value, json};
use std::time::Duration;
use tribune_mesh::entries::extensions::Arguments;
use tribune_types::GoDuration;

/// Copies arguments into the fields of a message of type `kind`. Unset arguments are skipped.
///
/// # Errors
/// Returns an error if an argument does not match its field.
pub fn copy(arguments: Arguments<'_>, names: &[(&str, &str)], kind: &str, to: &mut Value) -> Result<(), String> {
    for (argument, name) in names {
        let part = arguments.field(argument);
        if part.is_set() {
            let field = schema::find(kind).and_then(|message| message.get_field_by_name(name));
            let field = field.ok_or_else(|| format!("{kind} has no field {name}"))?;
            to[*name] = field_value(&field, part.0).map_err(|reason| format!("{argument}: {reason}"))?;
        }
    }
    Ok(())
}

/// Converts the value of a singular, repeated or map field.
fn field_value(field: &FieldDescriptor, value: &Value) -> Result<Value, String> {
    let kind = schema::element_kind(field);
    match value {
        Value::Array(items) if field.is_list() => items.iter().map(|item| message(&kind, item)).collect(),
        // A single HCL block counts as a one-element list.
        single if field.is_list() => Ok(json!([message(&kind, single)?])),
        Value::Object(entries) if field.is_map() => {
            let entry = |(key, value): (&String, &Value)| Ok((key.clone(), message(&kind, value)?));
            entries.iter().map(entry).collect::<Result<Map<_, _>, String>>().map(Value::Object)
        }
        _ => message(&kind, value),
    }
}

fn message(kind: &Kind, value: &Value) -> Result<Value, String> {
    let Kind::Message(descriptor) = kind else { return Ok(value.clone()) };
    let has_fields = !schema::is_well_known(descriptor) && descriptor.fields().len() > 0;
    match (descriptor.full_name(), value) {
        ("google.protobuf.Duration", _) => {
            let time = value.as_str().and_then(|text| text.parse::<GoDuration>().ok()).filter(|time| time.0 >= 0);
            let time = time.ok_or_else(|| format!("{value} is not a duration"))?;
            Ok(seconds(Duration::from_nanos(time.0.unsigned_abs())).into())
        }
        ("envoy.type.matcher.v3.ListStringMatcher", Value::Array(_) | Value::Object(_)) => {
            let patterns = descriptor.get_field_by_name("patterns").expect("a field of ListStringMatcher");
            Ok(json!({ "patterns": field_value(&patterns, value)? }))
        }
        ("envoy.type.matcher.v3.RegexMatcher", Value::String(pattern)) => Ok(json!({ "regex": pattern })),
        ("opentelemetry.proto.common.v1.AnyValue", _) => Ok(any(value)),
        ("opentelemetry.proto.common.v1.KeyValueList", Value::Object(entries)) => Ok(pairs(entries)),
        (_, Value::Object(fields)) if has_fields => {
            let entry = |(key, value): (&String, &Value)| {
                let canonical = key.replace('_', "");
                let is_match = |field: &FieldDescriptor| field.name().replace('_', "").eq_ignore_ascii_case(&canonical);
                let field = descriptor.fields().find(is_match).ok_or_else(|| format!("{key} is unknown"))?;
                Ok((field.name().to_owned(), field_value(&field, value).map_err(|reason| format!("{key}: {reason}"))?))
            };
            fields.iter().map(entry).collect::<Result<Map<_, _>, String>>().map(Value::Object)
        }
        _ => Ok(value.clone()),
    }
}

/// Converts a value to an OpenTelemetry `AnyValue`.
fn any(value: &Value) -> Value {
    match value {
        Value::Null => json!({}),
        Value::String(text) => json!({ "string_value": text }),
        Value::Bool(yes) => json!({ "bool_value": yes }),
        Value::Number(number) if number.is_i64() => json!({ "int_value": number }),
        Value::Number(number) => json!({ "double_value": number }),
        Value::Array(items) => json!({ "array_value": { "values": items.iter().map(any).collect::<Vec<_>>() } }),
        Value::Object(entries) => json!({ "kvlist_value": pairs(entries) }),
    }
}

fn pairs(entries: &Map<String, Value>) -> Value {
    let pairs = entries.iter().map(|(key, value)| json!({ "key": key, "value": any(value) }));
    json!({ "values": pairs.collect::<Vec<_>>() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encode::encode;

    #[test]
    fn arguments_convert_to_valid_envoy_messages() {
        let (retries, values) = ("envoy.config.core.v3.RetryPolicy", "opentelemetry.proto.common.v1.KeyValueList");
        let convert = |name, value: &Value| message(&Kind::Message(schema::find(name).expect("a known type")), value);
        let matchers = "envoy.type.matcher.v3.ListStringMatcher";
        for (kind, given, expected) in [
            (
                retries,
                json!({ "NumRetries": 3, "retry_back_off": { "BaseInterval": "1m500ms" } }),
                json!({ "num_retries": 3, "retry_back_off": { "base_interval": "60.500000000s" } }),
            ),
            (
                matchers,
                json!({ "Prefix": "x-", "IgnoreCase": true }),
                json!({ "patterns": [{ "prefix": "x-", "ignore_case": true }] }),
            ),
            (matchers, json!([{ "SafeRegex": "a.*" }]), json!({ "patterns": [{ "safe_regex": { "regex": "a.*" } }] })),
            (
                values,
                json!({ "a": 1, "b": [true, 0.5] }),
                json!({ "values": [
                    { "key": "a", "value": { "int_value": 1 } },
                    { "key": "b", "value": { "array_value": { "values": [{ "bool_value": true }, { "double_value": 0.5 }] } } },
                ] }),
            ),
        ] {
            let converted = convert(kind, &given).expect("a message");
            assert_eq!(converted, expected);
            assert!(encode(kind, &converted).is_ok_and(|bytes| !bytes.is_empty()), "{converted}");
        }
        assert_eq!(convert(retries, &json!({ "Retries": 3 })), Err("Retries is unknown".to_owned()));
        let wrong = convert(retries, &json!({ "RetryBackOff": { "BaseInterval": 3 } }));
        assert_eq!(wrong, Err("RetryBackOff: BaseInterval: 3 is not a duration".to_owned()));
    }
}
