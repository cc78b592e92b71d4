//! Builds Envoy's request matchers for routes and RBAC rules.

use crate::spellings;
use serde_json::{Value, json};
use tribune_mesh::proxy_state::{Action, FieldMatch, PathMatch, Permission, RequestMatch, ValueMatch};

/// Builds a `RegexMatcher`, which matches the whole string.
pub fn regex(pattern: &str) -> Value {
    json!({ "regex": pattern })
}

/// Builds a `StringMatcher`, or `None` if any value matches.
fn string_matcher(value: &ValueMatch, ignore_case: bool) -> Option<Value> {
    let (form, text) = match value {
        ValueMatch::Present => return None,
        ValueMatch::Exact(text) => ("exact", json!(text)),
        ValueMatch::Prefix(text) => ("prefix", json!(text)),
        ValueMatch::Suffix(text) => ("suffix", json!(text)),
        ValueMatch::Contains(text) => ("contains", json!(text)),
        // Envoy's `ignore_case` does not apply to regular expressions.
        ValueMatch::Regex(pattern) if ignore_case => {
            return Some(json!({ "safe_regex": regex(&format!("(?i:{pattern})")) }));
        }
        ValueMatch::Regex(pattern) => return Some(json!({ "safe_regex": regex(pattern) })),
    };
    Some(json!({ form: text, "ignore_case": ignore_case }))
}

/// Builds a matcher for a header or query parameter.
pub fn field(field: &FieldMatch) -> Value {
    let mut matcher = match string_matcher(&field.value, field.ignore_case) {
        Some(text) => json!({ "name": field.name, "string_match": text }),
        None => json!({ "name": field.name, "present_match": true }),
    };
    if field.invert {
        matcher["invert_match"] = true.into();
    }
    matcher
}

/// Widens a condition to match any element of a repeated header, whose values Envoy joins with
/// commas. The pattern is delimited by commas, and `\C` matches any byte, including invalid UTF-8.
fn in_any_part(value: &ValueMatch) -> ValueMatch {
    let part = match value {
        ValueMatch::Present | ValueMatch::Contains(_) => return value.clone(),
        ValueMatch::Exact(text) => regex::escape(text),
        ValueMatch::Prefix(text) => format!(r"{}\C*", regex::escape(text)),
        ValueMatch::Suffix(text) => format!(r"\C*{}", regex::escape(text)),
        ValueMatch::Regex(pattern) => {
            // Strip the anchors: the whole string is matched anyway, and they would not match
            // around an element.
            let pattern = pattern.strip_prefix('^').unwrap_or(pattern);
            let is_end = |rest: &&str| (rest.len() - rest.trim_end_matches('\\').len()).is_multiple_of(2);
            format!("(?:{})", pattern.strip_suffix('$').filter(is_end).unwrap_or(pattern))
        }
    };
    ValueMatch::Regex(format!(r"(?:\C*,)?[ \t]*{part}[ \t]*(?:,\C*)?"))
}

/// Returns an RBAC rule for a header in an alias of the name in `header` whose value counts against
/// the caller, or `None` if there can be no such header.
fn adverse_alias(permission: &Permission, header: &FieldMatch) -> Option<Value> {
    let rule = |name: &str, value| json!({ "header": field(&FieldMatch { name: name.to_owned(), value, invert: false, ..*header }) });
    let adverse = |name: &String| match &header.value {
        value if permission.match_is_adverse(header) => Some(rule(name, in_any_part(value))),
        ValueMatch::Present => None,
        value => {
            let differs = json!({ "not_rule": rule(name, value.clone()) });
            Some(json!({ "and_rules": { "rules": [rule(name, ValueMatch::Present), differs] } }))
        }
    };
    let rules: Vec<Value> = spellings::header_aliases(&header.name).iter().filter_map(adverse).collect();
    (!rules.is_empty()).then(|| json!({ "or_rules": { "rules": rules } }))
}

/// Returns the RBAC rules for the headers and methods of a permission. A header that swaps `-` and
/// `_` in its name can trigger a deny or prevent an allow, but never the reverse.
pub fn header_rules(permission: &Permission) -> Vec<Value> {
    let is_deny = permission.action == Action::Deny;
    let rule = |header: &FieldMatch| {
        let value = if permission.match_is_adverse(header) { in_any_part(&header.value) } else { header.value.clone() };
        let named = json!({ "header": field(&FieldMatch { value, ..header.clone() }) });
        match adverse_alias(permission, header) {
            None => named,
            Some(alias) if is_deny => json!({ "or_rules": { "rules": [named, alias] } }),
            Some(alias) => json!({ "and_rules": { "rules": [named, { "not_rule": alias }] } }),
        }
    };
    // Envoy accepts `delete` over HTTP/2, and some frameworks treat it as `DELETE`.
    let methods = methods(&permission.matches.methods, is_deny).map(|header| json!({ "header": header }));
    permission.matches.headers.iter().map(rule).chain(methods).collect()
}

/// Builds a matcher for the `:method` pseudo-header, or `None` if any method matches.
pub fn methods(methods: &[String], ignore_case: bool) -> Option<Value> {
    let names: Vec<String> = methods.iter().map(|method| regex::escape(method)).collect();
    let matcher = string_matcher(&ValueMatch::Regex(names.join("|")), ignore_case);
    (!names.is_empty()).then(|| json!({ "name": ":method", "string_match": matcher }))
}

/// Returns the header and method matchers of a route.
pub fn headers(matches: &RequestMatch) -> Vec<Value> {
    matches.headers.iter().map(field).chain(methods(&matches.methods, false)).collect()
}

/// Returns the RBAC rule for the path of a permission, or `None` if any path matches. A deny also
/// matches other percent-encodings of an exact path or a prefix.
pub fn path(permission: &Permission) -> Option<Value> {
    let matches = &permission.matches;
    let (written, encodings) = match &matches.path {
        PathMatch::Any => return None,
        PathMatch::Exact(path) => (ValueMatch::Exact(path.clone()), spellings::path_pattern(path, false)),
        PathMatch::Prefix(path) => (ValueMatch::Prefix(path.clone()), spellings::path_pattern(path, true)),
        PathMatch::Regex(pattern) => (ValueMatch::Regex(pattern.clone()), None),
    };
    let rule = |value| json!({ "url_path": { "path": string_matcher(&value, matches.ignore_case) } });
    Some(match encodings.filter(|_| permission.action == Action::Deny) {
        Some(pattern) => json!({ "or_rules": { "rules": [rule(written), rule(ValueMatch::Regex(pattern))] } }),
        None => rule(written),
    })
}
