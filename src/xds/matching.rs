//! Which requests something is about, in the forms that routes and rules have for it.

use serde_json::{Value, json};
use tribune_mesh::proxy_state::{Action, FieldMatch, PathMatch, Permission, RequestMatch, ValueMatch};

/// A pattern for the whole text.
pub fn regex(pattern: &str) -> Value {
    json!({ "regex": pattern })
}

/// A demand on a text; none when any will do.
fn text(value: &ValueMatch, ignore_case: bool) -> Option<Value> {
    let (form, text) = match value {
        ValueMatch::Present => return None,
        ValueMatch::Exact(text) => ("exact", json!(text)),
        ValueMatch::Prefix(text) => ("prefix", json!(text)),
        ValueMatch::Suffix(text) => ("suffix", json!(text)),
        ValueMatch::Contains(text) => ("contains", json!(text)),
        // patterns have no other way to say it
        ValueMatch::Regex(pattern) if ignore_case => {
            return Some(json!({ "safe_regex": regex(&format!("(?i:{pattern})")) }));
        }
        ValueMatch::Regex(pattern) => return Some(json!({ "safe_regex": regex(pattern) })),
    };
    Some(json!({ form: text, "ignore_case": ignore_case }))
}

/// A demand on a header or a parameter.
pub fn field(field: &FieldMatch) -> Value {
    let mut demand = match text(&field.value, field.ignore_case) {
        Some(text) => json!({ "name": field.name, "string_match": text }),
        None => json!({ "name": field.name, "present_match": true }),
    };
    if field.invert {
        demand["invert_match"] = true.into();
    }
    demand
}

/// What must stand somewhere in a header. Envoy compares several headers of one name as one text with commas between them: the value may be any part of
/// it. Expressions end at commas then, and `\C` is any byte, also one that is no text.
fn in_any_part(value: &ValueMatch) -> ValueMatch {
    let part = match value {
        ValueMatch::Present | ValueMatch::Contains(_) => return value.clone(),
        ValueMatch::Exact(text) => regex::escape(text),
        ValueMatch::Prefix(text) => format!(r"{}\C*", regex::escape(text)),
        ValueMatch::Suffix(text) => format!(r"\C*{}", regex::escape(text)),
        ValueMatch::Regex(pattern) => {
            // the whole text is compared anyhow, and a part has no such ends
            let pattern = pattern.strip_prefix('^').unwrap_or(pattern);
            let is_end = |rest: &&str| (rest.len() - rest.trim_end_matches('\\').len()).is_multiple_of(2);
            format!("(?:{})", pattern.strip_suffix('$').filter(is_end).unwrap_or(pattern))
        }
    };
    ValueMatch::Regex(format!(r"(?:\C*,)?[ \t]*{part}[ \t]*(?:,\C*)?"))
}

/// All demands of a permission on headers.
pub fn permitted(permission: &Permission) -> Vec<Value> {
    let demand = |header: &FieldMatch| match permission.holds_against(header) {
        true => field(&FieldMatch { value: in_any_part(&header.value), ..header.clone() }),
        false => field(header),
    };
    // Envoy accepts `delete` over HTTP/2, and some frameworks treat it as `DELETE`.
    let methods = methods(&permission.matches.methods, permission.action == Action::Deny);
    permission.matches.headers.iter().map(demand).chain(methods).collect()
}

/// Methods, as a demand on the header that HTTP/2 has for them.
pub fn methods(methods: &[String], ignore_case: bool) -> Option<Value> {
    let names: Vec<String> = methods.iter().map(|method| regex::escape(method)).collect();
    let matcher = text(&ValueMatch::Regex(names.join("|")), ignore_case);
    (!names.is_empty()).then(|| json!({ "name": ":method", "string_match": matcher }))
}

/// All demands on headers.
pub fn headers(matches: &RequestMatch) -> Vec<Value> {
    matches.headers.iter().map(field).chain(methods(&matches.methods, false)).collect()
}

/// The demand on a path, as rules have it; none when any will do.
pub fn path(matches: &RequestMatch) -> Option<Value> {
    let demand = match &matches.path {
        PathMatch::Any => return None,
        PathMatch::Exact(path) => ValueMatch::Exact(path.clone()),
        PathMatch::Prefix(path) => ValueMatch::Prefix(path.clone()),
        PathMatch::Regex(pattern) => ValueMatch::Regex(pattern.clone()),
    };
    text(&demand, matches.ignore_case)
}
