//! Translates intentions into Envoy RBAC policies (`spec/mesh.md` 13.3, 19.4).
//!
//! The rules are an ordered list in which the first match decides, but Envoy has an unordered set
//! of policies, any of which may allow. Each policy therefore excludes the callers and requests
//! that earlier rules match. Anything that no policy allows is denied. That includes agents and
//! gateways, which have certificates from the same CA but no intentions.

use crate::{matching, tokens};
use serde_json::{Map, Value, json};
use tribune_mesh::proxy_state::*;
use tribune_types::name::is_same;
use tribune_types::spiffe::service_segment;

/// Returns whether any rule depends on the request.
pub fn look_at_requests(rules: &Rules) -> bool {
    rules.rules.iter().any(|rule| !matches!(rule.verdict, Verdict::Always(_)))
}

/// Name of the policy for callers that match no rule.
const OTHERS: &str = "default policy";

/// A pattern for one path segment.
const ANY: &str = "[^/]+";

/// A pattern that no SPIFFE ID matches.
const NOBODY: &str = "^nobody$";

/// Returns the SPIFFE ID pattern for a source, or for all services if it is `None`. It ignores
/// case, because a token that may write `web` can get a certificate for `WEB`.
fn pattern(source: Option<&Source>) -> String {
    let trust_domain = source.map_or_else(|| ANY.to_owned(), |source| regex::escape(&source.trust_domain));
    let service = source.and_then(|source| source.service.as_deref());
    let service = service.map_or_else(|| ANY.to_owned(), |service| regex::escape(&service_segment(service)));
    format!("(?i)^spiffe://{trust_domain}/ns/default/dc/{ANY}/svc/{service}$")
}

fn principal(source: Option<&Source>) -> Value {
    json!({ "authenticated": { "principal_name": { "safe_regex": matching::regex(&pattern(source)) } } })
}

/// Returns whether `one` matches every caller that `other` matches.
fn covers(one: &Source, other: &Source) -> bool {
    let is_it = |service: &String| other.service.as_ref().is_some_and(|other| is_same(service, other));
    one.trust_domain.eq_ignore_ascii_case(&other.trust_domain) && one.service.as_ref().is_none_or(is_it)
}

/// Builds the policy for the callers of a source that match none of the earlier sources.
fn policy(source: Option<&Source>, before: &[&Source], permissions: Vec<Value>) -> Value {
    let others = before.iter().filter(|other| source.is_none_or(|source| covers(source, other)));
    let others = others.map(|other| json!({ "not_id": principal(Some(other)) }));
    let mut left: Vec<Value> = std::iter::once(principal(source)).chain(others).collect();
    let who = if left.len() == 1 { left.remove(0) } else { json!({ "and_ids": { "ids": left } }) };
    json!({ "permissions": permissions, "principals": [who] })
}

/// Returns SAN matchers for the callers that may complete the TLS handshake. They admit a superset
/// of the callers that the rules allow. They are needed because Envoy evaluates network RBAC only
/// on the client's first byte, so a server-first protocol would send its greeting to any caller.
pub fn callers(rules: &Rules) -> Vec<Value> {
    let is_welcome = |rule: &&Rule| rule.verdict == Verdict::Always(Action::Allow);
    let named = rules.rules.iter().filter(is_welcome).map(|rule| pattern(Some(&rule.source)));
    let patterns: Vec<String> = match rules.default {
        Action::Allow => vec![pattern(None)],
        // An empty list would accept every certificate.
        Action::Deny => named.chain([NOBODY.to_owned()]).collect(),
    };
    let demand = |pattern: &String| json!({ "san_type": "URI", "matcher": { "safe_regex": matching::regex(pattern) } });
    patterns.iter().map(demand).collect()
}

/// Builds the RBAC rules for non-HTTP connections.
pub fn of_connections(rules: &Rules) -> Value {
    control(
        rules,
        |verdict| match verdict {
            Verdict::Always(action) => Some(*action),
            Verdict::Requests(_) | Verdict::Tokens(_) => Some(Action::Deny),
        },
        |_, _| Vec::new(),
    )
}

/// Returns whether all regular expressions of a verdict are valid. One invalid expression would
/// make Envoy reject the whole update and keep its old rules.
fn is_readable(verdict: &Verdict) -> bool {
    match verdict {
        Verdict::Always(_) => true,
        Verdict::Requests(permissions) => permissions.iter().all(|permission| permission.matches.is_readable()),
        Verdict::Tokens(rules) => rules.permissions.iter().all(|(permission, _)| permission.matches.is_readable()),
    }
}

/// Builds the RBAC rules for HTTP requests. As in the built-in proxy, an invalid rule denies all of
/// its callers.
pub fn of_requests(rules: &Rules) -> Value {
    control(
        rules,
        |verdict| match verdict {
            Verdict::Always(action) => Some(*action),
            Verdict::Requests(_) | Verdict::Tokens(_) => (!is_readable(verdict)).then_some(Action::Deny),
        },
        permissions,
    )
}

/// Builds the allow policies. `always` returns a verdict's action if it is unconditional; otherwise
/// `some` returns the permissions that it allows.
fn control(
    rules: &Rules,
    always: impl Fn(&Verdict) -> Option<Action>,
    some: impl Fn(&Verdict, Action) -> Vec<Value>,
) -> Value {
    let mut policies = Map::new();
    let mut before: Vec<&Source> = Vec::new();
    for rule in &rules.rules {
        if before.iter().any(|other| covers(other, &rule.source)) {
            continue;
        }
        let permissions = match always(&rule.verdict) {
            Some(Action::Allow) => vec![json!({ "any": true })],
            Some(Action::Deny) => Vec::new(),
            None => some(&rule.verdict, rules.default),
        };
        if !permissions.is_empty() {
            policies.insert(rule.name.clone(), policy(Some(&rule.source), &before, permissions));
        }
        before.push(&rule.source);
    }
    if rules.default == Action::Allow {
        policies.insert(OTHERS.to_owned(), policy(None, &before, vec![json!({ "any": true })]));
    }
    json!({ "action": "ALLOW", "policies": policies })
}

fn all(mut parts: Vec<Value>) -> Value {
    match parts.len() {
        0 => json!({ "any": true }),
        1 => parts.remove(0),
        _ => json!({ "and_rules": { "rules": parts } }),
    }
}

fn not(rule: Value) -> Value {
    json!({ "not_rule": rule })
}

/// Builds the matcher for the requests that a permission applies to.
fn requests(permission: &Permission) -> Value {
    all(matching::path(permission).into_iter().chain(matching::permitted(permission)).collect())
}

/// Returns matchers for the requests that a verdict allows: those that match an allow and no
/// earlier deny, and all others if the fallback allows them.
fn permissions(verdict: &Verdict, default: Action) -> Vec<Value> {
    let none = Vec::new();
    let (given, needed, rest): (Vec<_>, _, _) = match verdict {
        Verdict::Always(action) => (none, None, *action),
        Verdict::Requests(permissions) => (permissions.iter().map(|one| (one, None)).collect(), None, default),
        Verdict::Tokens(rules) => {
            let permissions = rules.permissions.iter().map(|(one, needs)| (one, needs.as_ref()));
            (permissions.collect(), rules.needed.as_ref(), rules.rest.unwrap_or(default))
        }
    };
    let mut refused: Vec<Value> = needed.map(tokens::say).into_iter().collect();
    let mut allowed = Vec::new();
    for (permission, needs) in given {
        let about = requests(permission);
        let (say, shown) = (needs.map(tokens::say), needs.map(tokens::are_shown));
        if permission.action == Action::Allow {
            let parts = std::iter::once(about.clone()).chain(say.clone()).chain(refused.iter().cloned());
            allowed.push(all(parts.collect()));
        }
        // A request without a required token is denied, even if a later permission would allow it.
        let refuses = match (permission.action, say, shown) {
            (Action::Deny, None, _) => Some(about),
            (Action::Deny, Some(say), Some(shown)) => {
                Some(all(vec![about, json!({ "or_rules": { "rules": [say, not(shown)] } })]))
            }
            (Action::Allow, Some(_), Some(shown)) => {
                // Requiring a token denies requests, so it matches as broadly as a deny.
                Some(all(vec![requests(&Permission { action: Action::Deny, ..permission.clone() }), not(shown)]))
            }
            _ => None,
        };
        refused.extend(refuses.map(not));
    }
    if rest == Action::Allow {
        allowed.push(all(refused));
    }
    allowed
}
