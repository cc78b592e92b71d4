//! Checks that the RBAC policies decide every caller and request as the ordered rules do.

use crate::rbac::{callers, for_connections, for_requests};
use regex::Regex as Pattern;
use serde_json::Value;
use tribune_mesh::proxy_state::*;
use tribune_types::spiffe::{SpiffeId, Subject};

fn rule(service: Option<&str>, verdict: Verdict) -> Rule {
    let source = Source { trust_domain: "td".into(), service: service.map(str::to_owned) };
    Rule { name: format!("{} => db", service.unwrap_or("*")), source, verdict }
}

fn on_path(action: Action, prefix: &str) -> Permission {
    let matches = RequestMatch { path: PathMatch::Prefix(prefix.to_owned()), ..RequestMatch::default() };
    Permission { action, matches }
}

/// Returns whether an Envoy regular expression matches a whole string. `\C` is translated for the
/// `regex` crate.
fn regex_matches(pattern: &Value, text: &str) -> bool {
    let pattern = pattern["regex"].as_str().expect("a pattern").replace(r"\C", "(?s:.)");
    Pattern::new(&format!("^(?:{pattern})$")).expect("a pattern").is_match(text)
}

/// Evaluates a header matcher on the header's comma-joined values.
fn header_matches(header: &Value, value: &str) -> bool {
    let (kind, text) = match &header["string_match"] {
        Value::Object(matcher) => matcher.iter().find(|(kind, _)| *kind != "ignore_case").expect("a matcher"),
        _ => return !header["invert_match"].as_bool().unwrap_or_default(),
    };
    let plain = || text.as_str().expect("a text");
    let found = match kind.as_str() {
        "exact" => value == plain(),
        "prefix" => value.starts_with(plain()),
        "suffix" => value.ends_with(plain()),
        "contains" => value.contains(plain()),
        "safe_regex" => regex_matches(text, value),
        other => panic!("{other}"),
    };
    found != header["invert_match"].as_bool().unwrap_or_default()
}

/// Evaluates a principal or permission as Envoy does, for the forms that the rules use.
fn evaluate(rule: &Value, caller: &str, path: &str) -> bool {
    let (kind, value) = rule.as_object().and_then(|rule| rule.iter().next()).expect("one thing");
    let each = |list: &str| value[list].as_array().expect("a list").iter();
    match kind.as_str() {
        "any" => true,
        "and_ids" => each("ids").all(|part| evaluate(part, caller, path)),
        "and_rules" => each("rules").all(|part| evaluate(part, caller, path)),
        "or_rules" => each("rules").any(|part| evaluate(part, caller, path)),
        "not_id" | "not_rule" => !evaluate(value, caller, path),
        "authenticated" => {
            let pattern = value["principal_name"]["safe_regex"]["regex"].as_str().expect("a pattern");
            Pattern::new(pattern).expect("a pattern").is_match(caller)
        }
        "header" => header_matches(value, path),
        "url_path" => path.starts_with(value["path"]["prefix"].as_str().expect("a prefix")),
        other => panic!("{other}"),
    }
}

fn allows(rbac: &Value, caller: &str, path: &str) -> bool {
    assert_eq!(rbac["action"], "ALLOW");
    let mut policies = rbac["policies"].as_object().expect("policies").values();
    policies.any(|policy| {
        let one = |list: &str| policy[list].as_array().expect("a list").iter().any(|part| evaluate(part, caller, path));
        one("principals") && one("permissions")
    })
}

#[test]
fn first_matching_rule_decides() {
    let requests = Verdict::Requests(vec![on_path(Action::Deny, "/a/x"), on_path(Action::Allow, "/a")]);
    let rules = vec![
        rule(Some("web"), Verdict::Always(Action::Deny)),
        rule(Some("api"), requests),
        rule(Some("w.b"), Verdict::Always(Action::Allow)),
        // Shadowed by the first rule.
        rule(Some("web"), Verdict::Always(Action::Allow)),
    ];
    let service = |name: &str| format!("spiffe://td/ns/default/dc/dc1/svc/{name}");
    // Each case has a caller, a path, and the results for a connection and a request, each under
    // default deny and default allow.
    let cases = [
        (service("web"), "/", [false, false], [false, false]),
        (service("api"), "/a/b", [false, false], [true, true]),
        (service("api"), "/a/x", [false, false], [false, false]),
        (service("api"), "/b", [false, false], [false, true]),
        (service("w.b"), "/", [true, true], [true, true]),
        (service("wxb"), "/", [false, true], [false, true]),
        (service("web/x"), "/", [false, false], [false, false]),
        ("spiffe://td/agent/client/dc/dc1/id/x".to_owned(), "/", [false, false], [false, false]),
        ("spiffe://td/gateway/mesh/dc/dc1".to_owned(), "/", [false, false], [false, false]),
    ];
    for (caller, path, connection, request) in cases {
        for (index, default) in [Action::Deny, Action::Allow].into_iter().enumerate() {
            let rules = Rules { rules: rules.clone(), default };
            let found = (allows(&for_connections(&rules), &caller, path), allows(&for_requests(&rules), &caller, path));
            assert_eq!(found, (connection[index], request[index]), "{caller} {path} {default:?}");
            // The handshake may admit more callers than the rules, but never fewer.
            let is_admitted = callers(&rules).iter().any(|matcher| {
                let pattern = matcher["matcher"]["safe_regex"]["regex"].as_str().expect("a pattern");
                Pattern::new(pattern).expect("a pattern").is_match(&caller)
            });
            assert!(is_admitted || !connection[index], "{caller} {default:?}");
            assert!(!is_admitted || caller.contains("/svc/"), "{caller} {default:?}");
        }
    }
}

#[test]
fn invalid_rule_denies_everything() {
    let matches = RequestMatch { path: PathMatch::Regex("/secret/(".into()), ..RequestMatch::default() };
    let verdict = Verdict::Requests(vec![Permission { action: Action::Deny, matches }]);
    let rbac = for_requests(&Rules { rules: vec![rule(Some("web"), verdict)], default: Action::Allow });
    assert!(!rbac.to_string().contains("secret"), "Envoy would reject it: {rbac}");
    assert!(!allows(&rbac, "spiffe://td/ns/default/dc/dc1/svc/web", "/"));
    assert!(allows(&rbac, "spiffe://td/ns/default/dc/dc1/svc/api", "/"));
}

#[test]
fn wildcard_rule_excludes_earlier_sources() {
    let rules = vec![rule(Some("web"), Verdict::Always(Action::Deny)), rule(None, Verdict::Always(Action::Allow))];
    let rbac = for_connections(&Rules { rules, default: Action::Deny });
    assert!(!allows(&rbac, "spiffe://td/ns/default/dc/dc1/svc/web", "/"));
    assert!(allows(&rbac, "spiffe://td/ns/default/dc/dc2/svc/api", "/"));
    assert!(!allows(&rbac, "spiffe://other/ns/default/dc/dc1/svc/api", "/"));
}

#[test]
fn peer_caller_does_not_match_a_local_service_of_the_same_name() {
    let rule_for = |domain: &str, action| {
        let source = Source { trust_domain: domain.into(), service: Some("web".into()) };
        Rule { name: format!("{domain}/web => db"), source, verdict: Verdict::Always(action) }
    };
    let caller = |domain: &str| format!("spiffe://{domain}/ns/default/dc/dc1/svc/web");
    for (local, other) in [(Action::Allow, Action::Deny), (Action::Deny, Action::Allow)] {
        for default in [Action::Allow, Action::Deny] {
            let rules = Rules { rules: vec![rule_for("td", local), rule_for("west.consul", other)], default };
            for rbac in [for_connections(&rules), for_requests(&rules)] {
                assert_eq!(allows(&rbac, &caller("td"), "/"), local == Action::Allow);
                assert_eq!(allows(&rbac, &caller("west.consul"), "/"), other == Action::Allow);
                assert_eq!(allows(&rbac, &caller("westxconsul"), "/"), default == Action::Allow);
            }
        }
    }
}

#[test]
fn service_names_match_case_insensitively() {
    // Each case has the service in the rule, the service in the certificate, and whether they
    // match.
    for (named, presented, same) in [
        ("web", "WEB", true),
        ("WEB", "web", true),
        ("a b", "A b", true),
        ("\u{c4}", "\u{e4}", true),
        ("work", "wor\u{212a}", true),
        ("web", "web2", false),
    ] {
        let subject = Subject::Service(presented.into());
        let caller = SpiffeId { host: "TD".into(), datacenter: "dc1".into(), subject }.uri();
        for (action, default) in [(Action::Deny, Action::Allow), (Action::Allow, Action::Deny)] {
            let other = rule(Some(&named.to_uppercase()), Verdict::Always(default));
            let rules = Rules { rules: vec![rule(Some(named), Verdict::Always(action)), other], default };
            let expected = if same { action } else { default } == Action::Allow;
            for rbac in [for_connections(&rules), for_requests(&rules)] {
                assert_eq!(allows(&rbac, &caller, "/"), expected, "{named} {presented} {action:?}");
            }
        }
    }
}

#[test]
fn repeated_header_cannot_bypass_a_rule() {
    use ValueMatch::*;
    // Each case has the condition, whether it is inverted, the joined header, and whether a deny
    // and an allow match.
    for (value, invert, sent, deny_matches, allow_matches) in [
        (Exact("admin".into()), false, "admin", true, true),
        (Exact("admin".into()), false, "admin,admin", true, false),
        (Exact("admin".into()), false, "user,admin,user", true, false),
        (Exact("admin".into()), false, "user,admins", false, false),
        (Exact("admin".into()), true, "admin,admin", true, false),
        (Exact("admin".into()), true, "user", true, true),
        (Prefix("adm".into()), false, "user,admin", true, false),
        (Suffix("min".into()), false, "admin,user", true, false),
        (Contains("dmi".into()), false, "user,admin", true, true),
        (Regex("^adm.*n$".into()), false, "user,admin", true, false),
        (Regex("a|admin".into()), false, "user, admin", true, false),
        (Regex(r"\\$".into()), false, r"user,\", true, false),
        (Regex(r"\$".into()), false, "user,$", true, false),
        (Prefix("Mozilla".into()), false, "Mozilla (X, like Y)", true, true),
    ] {
        let field = FieldMatch { name: "x-role".into(), value: value.clone(), ignore_case: false, invert };
        let matches = RequestMatch { headers: vec![field], ..RequestMatch::default() };
        for (action, default, expected) in
            [(Action::Deny, Action::Allow, !deny_matches), (Action::Allow, Action::Deny, allow_matches)]
        {
            let permission = Permission { action, matches: matches.clone() };
            let rules = Rules { rules: vec![rule(Some("web"), Verdict::Requests(vec![permission]))], default };
            let allowed = allows(&for_requests(&rules), "spiffe://td/ns/default/dc/dc1/svc/web", sent);
            assert_eq!(allowed, expected, "{action:?} {value:?} {invert} {sent}");
        }
    }
}
