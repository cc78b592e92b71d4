//! Intentions as role-based access control (`spec/mesh.md` 13.3, 19.4).
//!
//! Rules are an ordered list of which the first that is about a caller decides; Envoy has a set of policies, one of which must allow. So
//! each policy names the callers and requests that are left for it by those before it. What no policy allows is refused, whoever asks:
//! agents and gateways have certificates of the same roots as services, and no intentions.

use crate::{matching, tokens};
use serde_json::{Map, Value, json};
use tribune_mesh::proxy_state::*;
use tribune_types::name::is_same;
use tribune_types::spiffe::service_segment;

/// Whether any rule is about some requests alone.
pub fn look_at_requests(rules: &Rules) -> bool {
    rules.rules.iter().any(|rule| !matches!(rule.verdict, Verdict::Always(_)))
}

/// Name of the policy for callers that no rule is about.
const OTHERS: &str = "default policy";

/// Any text between two slashes.
const ANY: &str = "[^/]+";

/// No certificate has this identity.
const NOBODY: &str = "^nobody$";

/// The identities of some services of the mesh; none for all. A certificate for `WEB` is had by who may write `web`.
fn pattern(source: Option<&Source>) -> String {
    let trust_domain = source.map_or_else(|| ANY.to_owned(), |source| regex::escape(&source.trust_domain));
    let service = source.and_then(|source| source.service.as_deref());
    let service = service.map_or_else(|| ANY.to_owned(), |service| regex::escape(&service_segment(service)));
    format!("(?i)^spiffe://{trust_domain}/ns/default/dc/{ANY}/svc/{service}$")
}

fn principal(source: Option<&Source>) -> Value {
    json!({ "authenticated": { "principal_name": { "safe_regex": matching::regex(&pattern(source)) } } })
}

/// Whether all callers of the other source are of this one too.
fn covers(one: &Source, other: &Source) -> bool {
    let is_it = |service: &String| other.service.as_ref().is_some_and(|other| is_same(service, other));
    one.trust_domain.eq_ignore_ascii_case(&other.trust_domain) && one.service.as_ref().is_none_or(is_it)
}

/// What some callers may who are of none of the sources before.
fn policy(source: Option<&Source>, before: &[&Source], permissions: Vec<Value>) -> Value {
    let others = before.iter().filter(|other| source.is_none_or(|source| covers(source, other)));
    let others = others.map(|other| json!({ "not_id": principal(Some(other)) }));
    let mut left: Vec<Value> = std::iter::once(principal(source)).chain(others).collect();
    let who = if left.len() == 1 { left.remove(0) } else { json!({ "and_ids": { "ids": left } }) };
    json!({ "permissions": permissions, "principals": [who] })
}

/// Those who may connect, as demands on their certificates: more may than the rules allow, but nobody whom they do not. The rules are asked with the
/// first byte of a caller, and a service that speaks first would else greet everybody.
pub fn callers(rules: &Rules) -> Vec<Value> {
    let is_welcome = |rule: &&Rule| rule.verdict == Verdict::Always(Action::Allow);
    let named = rules.rules.iter().filter(is_welcome).map(|rule| pattern(Some(&rule.source)));
    let patterns: Vec<String> = match rules.default {
        Action::Allow => vec![pattern(None)],
        // a list without anybody would let in everybody
        Action::Deny => named.chain([NOBODY.to_owned()]).collect(),
    };
    let demand = |pattern: &String| json!({ "san_type": "URI", "matcher": { "safe_regex": matching::regex(pattern) } });
    patterns.iter().map(demand).collect()
}

/// The rules for connections in which there are no requests to look at.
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

/// Whether Envoy can read what a verdict says of requests. It would refuse all rules for one that it cannot, and go on with those before.
fn is_readable(verdict: &Verdict) -> bool {
    match verdict {
        Verdict::Always(_) => true,
        Verdict::Requests(permissions) => permissions.iter().all(|permission| permission.matches.is_readable()),
        Verdict::Tokens(rules) => rules.permissions.iter().all(|(permission, _)| permission.matches.is_readable()),
    }
}

/// The rules for requests. One that cannot be read refuses all of its callers, as the built-in proxy has it.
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

/// Policies for all that is allowed. `always` tells whether a verdict is the same for everything, else `some` has what it allows.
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

/// The requests that a permission is about.
fn requests(permission: &Permission) -> Value {
    all(matching::path(permission).into_iter().chain(matching::permitted(permission)).collect())
}

/// The requests that a verdict allows: those that a permission allows and none before it refuses, and the rest if that is allowed.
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
        // who needs a token and shows none is refused, even if something later would allow the request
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
