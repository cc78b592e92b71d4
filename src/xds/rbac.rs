//! Translates intentions into Envoy RBAC policies (`spec/mesh.md` 13.3, 19.4).
//!
//! The rules are an ordered list in which the first match decides, but Envoy has an unordered set
//! of policies, any of which may allow. Each policy therefore excludes the callers and requests
//! that earlier rules match. Anything that no policy allows is denied. That includes agents and
//! gateways, which have certificates from the same CA but no intentions.

use crate::{jwt_authn, matching};
use serde_json::{Map, Value, json};
use tribune_mesh::proxy_state::*;
use tribune_types::name::is_same;
use tribune_types::spiffe::service_segment;

/// Returns whether any rule depends on the request.
pub fn has_l7_rules(rules: &Rules) -> bool {
    rules.rules.iter().any(|rule| !matches!(rule.verdict, Verdict::Always(_)))
}

/// Name of the policy for callers that match no rule.
const DEFAULT_POLICY: &str = "default policy";

/// A pattern for one path segment.
const ANY: &str = "[^/]+";

/// A pattern that no SPIFFE ID matches.
const MATCH_NONE: &str = "^nobody$";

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
    let is_same_service = |service: &String| other.service.as_ref().is_some_and(|other| is_same(service, other));
    one.trust_domain.eq_ignore_ascii_case(&other.trust_domain) && one.service.as_ref().is_none_or(is_same_service)
}

/// Builds the policy for the callers of a source that match none of the earlier sources.
fn policy(source: Option<&Source>, before: &[&Source], permissions: Vec<Value>) -> Value {
    let others = before.iter().filter(|other| source.is_none_or(|source| covers(source, other)));
    let others = others.map(|other| json!({ "not_id": principal(Some(other)) }));
    let mut ids: Vec<Value> = std::iter::once(principal(source)).chain(others).collect();
    let principal_id = if ids.len() == 1 { ids.remove(0) } else { json!({ "and_ids": { "ids": ids } }) };
    json!({ "permissions": permissions, "principals": [principal_id] })
}

/// Returns SAN matchers for the callers that may complete the TLS handshake. They admit a superset
/// of the callers that the rules allow. They are needed because Envoy evaluates network RBAC only
/// on the client's first byte, so a server-first protocol would send its greeting to any caller.
pub fn callers(rules: &Rules) -> Vec<Value> {
    let is_allowed = |rule: &&Rule| rule.verdict == Verdict::Always(Action::Allow);
    let named = rules.rules.iter().filter(is_allowed).map(|rule| pattern(Some(&rule.source)));
    let patterns: Vec<String> = match rules.default {
        Action::Allow => vec![pattern(None)],
        // An empty list would accept every certificate.
        Action::Deny => named.chain([MATCH_NONE.to_owned()]).collect(),
    };
    let san_matcher =
        |pattern: &String| json!({ "san_type": "URI", "matcher": { "safe_regex": matching::regex(pattern) } });
    patterns.iter().map(san_matcher).collect()
}

/// Builds the RBAC rules for non-HTTP connections.
pub fn for_connections(rules: &Rules) -> Value {
    build_policies(
        rules,
        |verdict| match verdict {
            Verdict::Always(action) => Some(*action),
            Verdict::Requests(_) | Verdict::Jwt(_) => Some(Action::Deny),
        },
        |_, _| Vec::new(),
    )
}

/// Returns whether all regular expressions of a verdict are valid. One invalid expression would
/// make Envoy reject the whole update and keep its old rules.
fn is_valid(verdict: &Verdict) -> bool {
    match verdict {
        Verdict::Always(_) => true,
        Verdict::Requests(permissions) => permissions.iter().all(|permission| permission.matches.has_valid_regexes()),
        Verdict::Jwt(rules) => rules.permissions.iter().all(|(permission, _)| permission.matches.has_valid_regexes()),
    }
}

/// Builds the RBAC rules for HTTP requests. As in the built-in proxy, an invalid rule denies all of
/// its callers.
pub fn for_requests(rules: &Rules) -> Value {
    build_policies(
        rules,
        |verdict| match verdict {
            Verdict::Always(action) => Some(*action),
            Verdict::Requests(_) | Verdict::Jwt(_) => (!is_valid(verdict)).then_some(Action::Deny),
        },
        permissions,
    )
}

/// Builds the allow policies. `always` returns a verdict's action if it is unconditional; otherwise
/// `conditional` returns the permissions that it allows.
fn build_policies(
    rules: &Rules,
    always: impl Fn(&Verdict) -> Option<Action>,
    conditional: impl Fn(&Verdict, Action) -> Vec<Value>,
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
            None => conditional(&rule.verdict, rules.default),
        };
        if !permissions.is_empty() {
            policies.insert(rule.name.clone(), policy(Some(&rule.source), &before, permissions));
        }
        before.push(&rule.source);
    }
    if rules.default == Action::Allow {
        policies.insert(DEFAULT_POLICY.to_owned(), policy(None, &before, vec![json!({ "any": true })]));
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
    all(matching::path(permission).into_iter().chain(matching::header_rules(permission)).collect())
}

/// Returns matchers for the requests that a verdict allows: those that match an allow and no
/// earlier deny, and all others if the fallback allows them.
fn permissions(verdict: &Verdict, default: Action) -> Vec<Value> {
    let none = Vec::new();
    let (ordered_permissions, required_jwt, fallback): (Vec<_>, _, _) = match verdict {
        Verdict::Always(action) => (none, None, *action),
        Verdict::Requests(permissions) => (permissions.iter().map(|one| (one, None)).collect(), None, default),
        Verdict::Jwt(rules) => {
            let permissions = rules.permissions.iter().map(|(one, requirement)| (one, requirement.as_ref()));
            (permissions.collect(), rules.required.as_ref(), rules.fallback.unwrap_or(default))
        }
    };
    let mut not_denied: Vec<Value> = required_jwt.map(jwt_authn::claims_principal).into_iter().collect();
    let mut allowed = Vec::new();
    for (permission, requirement) in ordered_permissions {
        let request_match = requests(permission);
        let (claims_match, has_token) =
            (requirement.map(jwt_authn::claims_principal), requirement.map(jwt_authn::has_valid_token));
        if permission.action == Action::Allow {
            let parts =
                std::iter::once(request_match.clone()).chain(claims_match.clone()).chain(not_denied.iter().cloned());
            allowed.push(all(parts.collect()));
        }
        // A request without a required token is denied, even if a later permission would allow it.
        let denies = match (permission.action, claims_match, has_token) {
            (Action::Deny, None, _) => Some(request_match),
            (Action::Deny, Some(claims_match), Some(has_token)) => {
                Some(all(vec![request_match, json!({ "or_rules": { "rules": [claims_match, not(has_token)] } })]))
            }
            (Action::Allow, Some(_), Some(has_token)) => {
                // Requiring a token denies requests, so it matches as broadly as a deny.
                Some(all(vec![requests(&Permission { action: Action::Deny, ..permission.clone() }), not(has_token)]))
            }
            _ => None,
        };
        not_denied.extend(denies.map(not));
    }
    if fallback == Action::Allow {
        allowed.push(all(not_denied));
    }
    allowed
}
