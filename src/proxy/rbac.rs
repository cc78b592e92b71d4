//! RBAC: evaluates a service's intentions for each connection and request (`spec/mesh.md` 8.2,
//! 13.3).

use crate::jwt_authn::{JwtMatch, JwtResults};
use crate::matching::{INTERPRETATIONS, MatchError, Matcher};
use hyper::http::request::Parts;
use std::borrow::Cow;
use tribune_mesh::entries::intentions::JwtRequirement;
use tribune_mesh::proxy_state::{Action, Permission, Rule, Rules, Source, Verdict};
use tribune_types::name;
use tribune_types::spiffe::{SpiffeId, Subject};

/// The rule name in logs and metrics when no rule matches the caller.
const DEFAULT: &str = "default policy";

/// The compiled RBAC rules of a listener.
#[derive(Debug)]
pub struct Authorizer {
    rules: Vec<CompiledRule>,
    default: Action,
    /// Checks paths only as written, not under other interpretations.
    literal: bool,
}

#[derive(Debug)]
struct CompiledRule {
    name: String,
    source: Source,
    verdict: CompiledVerdict,
}

#[derive(Debug)]
enum CompiledVerdict {
    Always(Action),
    Requests(Vec<CompiledPermission>),
    /// Rules with JWTs: the requirement for all requests, the permissions, and the fallback action.
    Jwt(Option<JwtRequirement>, Vec<CompiledPermission>, Option<Action>),
}

/// A compiled L7 permission.
#[derive(Debug)]
struct CompiledPermission {
    action: Action,
    matcher: Matcher,
    requirement: Option<JwtRequirement>,
    /// For an allow with a JWT requirement, matches the requests to deny if they have no token. It
    /// matches as broadly as a deny.
    token_guard: Option<Matcher>,
}

impl CompiledPermission {
    fn new(permission: &Permission, requirement: Option<&JwtRequirement>) -> Result<CompiledPermission, MatchError> {
        let action = permission.action;
        let as_deny = || Matcher::from_permission(&Permission { action: Action::Deny, ..permission.clone() });
        let token_guard = (action == Action::Allow && requirement.is_some()).then(as_deny).transpose()?;
        Ok(CompiledPermission {
            action,
            matcher: Matcher::from_permission(permission)?,
            requirement: requirement.cloned(),
            token_guard,
        })
    }
}

/// The result of authorization.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decision<'a> {
    /// Whether the traffic is allowed.
    pub allowed: bool,
    /// Name of the deciding rule.
    pub rule: &'a str,
    /// Whether the request was denied because it has no valid JWT.
    pub lacks_token: bool,
}

/// A rule's action, or `None` for the default, and whether a required JWT is missing.
type Outcome = (Option<Action>, bool);

/// An index into [`INTERPRETATIONS`] and the resulting path, or `None` for the path as forwarded.
type Interpreted<'a> = Option<(usize, &'a str)>;

/// Applies the first matching permission. One with a JWT requirement denies requests that have no
/// valid token; otherwise a client could bypass a deny on certain claims by sending no token.
fn first_match(
    compiled_permissions: &[CompiledPermission],
    head: &Parts,
    path: Interpreted<'_>,
    jwts: &JwtResults,
) -> Outcome {
    let fits = |matcher: &Matcher| {
        path.map_or_else(|| matcher.matches(head), |(index, path)| matcher.matches_interpreted(index, path, head))
    };
    for CompiledPermission { action, matcher, requirement, token_guard } in compiled_permissions {
        let is_match = fits(matcher);
        if !is_match && !token_guard.as_ref().is_some_and(fits) {
            continue;
        }
        match requirement.as_ref().map_or(JwtMatch::Matched, |requirement| jwts.check(requirement)) {
            JwtMatch::Matched if is_match => return (Some(*action), false),
            JwtMatch::Matched | JwtMatch::ClaimMismatch => {}
            JwtMatch::Missing => return (Some(Action::Deny), true),
        }
    }
    (None, false)
}

impl Authorizer {
    /// Compiles the rules. If `literal` is set, the other [`INTERPRETATIONS`] of a path are not
    /// checked. An invalid rule fails closed and denies all traffic from its source.
    pub fn new(rules: &Rules, literal: bool) -> Authorizer {
        let compile = |rule: &Rule| {
            CompiledRule {
            name: rule.name.clone(),
            source: rule.source.clone(),
            verdict: CompiledVerdict::compile(&rule.verdict).unwrap_or_else(|error| {
                tracing::error!(target: "proxy", rule = %rule.name, %error, "invalid rule, denying all traffic from its source");
                CompiledVerdict::Always(Action::Deny)
            }),
        }
        };
        Authorizer { rules: rules.rules.iter().map(compile).collect(), default: rules.default, literal }
    }

    fn find(&self, caller: &SpiffeId) -> Option<&CompiledRule> {
        self.rules.iter().find(|rule| source_matches(&rule.source, caller))
    }

    fn decide<'a>(&'a self, caller: &SpiffeId, verdict: impl FnOnce(&'a CompiledVerdict) -> Outcome) -> Decision<'a> {
        let ((outcome, lacks_token), rule) = match self.find(caller) {
            None => ((None, false), DEFAULT),
            Some(rule) => (verdict(&rule.verdict), rule.name.as_str()),
        };
        // Only services have intentions. Agents and gateways have certificates from the same CA,
        // and are denied.
        let is_service = matches!(caller.subject, Subject::Service(_));
        let allowed = is_service && outcome.unwrap_or(self.default) == Action::Allow;
        Decision { allowed, rule, lacks_token }
    }

    /// Authorizes a non-HTTP connection.
    pub fn connection(&self, caller: &SpiffeId) -> Decision<'_> {
        self.decide(caller, |verdict| match verdict {
            CompiledVerdict::Always(action) => (Some(*action), false),
            CompiledVerdict::Requests(_) | CompiledVerdict::Jwt(..) => (Some(Action::Deny), false),
        })
    }

    /// Authorizes an HTTP connection. It is allowed if at least one request could be.
    pub fn any_request(&self, caller: &SpiffeId) -> Decision<'_> {
        let any = |compiled_permissions: &[CompiledPermission]| {
            compiled_permissions.iter().any(|permission| permission.action == Action::Allow).then_some(Action::Allow)
        };
        self.decide(caller, |verdict| match verdict {
            CompiledVerdict::Always(action) => (Some(*action), false),
            CompiledVerdict::Requests(compiled_permissions) => (any(compiled_permissions), false),
            CompiledVerdict::Jwt(_, compiled_permissions, fallback) => (any(compiled_permissions).or(*fallback), false),
        })
    }

    /// Decides on a request as the application receives it, under all [`INTERPRETATIONS`] of its
    /// path.
    pub fn request(&self, caller: &SpiffeId, head: &Parts, jwts: &JwtResults) -> Decision<'_> {
        let head = &*jwts.applied_to(head);
        let decision = self.decide_for_path(caller, head, None, jwts);
        if !decision.allowed || self.literal {
            return decision;
        }
        let mut others = INTERPRETATIONS.iter().enumerate().filter_map(|(index, interpret)| {
            let Cow::Owned(path) = interpret(head.uri.path()) else { return None };
            Some(self.decide_for_path(caller, head, Some((index, &path)), jwts))
        });
        others.find(|other| !other.allowed).unwrap_or(decision)
    }

    fn decide_for_path(
        &self,
        caller: &SpiffeId,
        head: &Parts,
        path: Interpreted<'_>,
        jwts: &JwtResults,
    ) -> Decision<'_> {
        self.decide(caller, |verdict| match verdict {
            CompiledVerdict::Always(action) => (Some(*action), false),
            CompiledVerdict::Requests(compiled_permissions) => first_match(compiled_permissions, head, path, jwts),
            CompiledVerdict::Jwt(requirement, compiled_permissions, fallback) => {
                match requirement.as_ref().map_or(JwtMatch::Matched, |requirement| jwts.check(requirement)) {
                    JwtMatch::Missing => (Some(Action::Deny), true),
                    JwtMatch::ClaimMismatch => (Some(Action::Deny), false),
                    JwtMatch::Matched => match first_match(compiled_permissions, head, path, jwts) {
                        (None, _) => (*fallback, false),
                        outcome => outcome,
                    },
                }
            }
        })
    }

    /// Returns whether the decision for this caller depends on the request.
    pub fn has_l7_rules(&self, caller: &SpiffeId) -> bool {
        self.find(caller).is_some_and(|rule| !matches!(rule.verdict, CompiledVerdict::Always(_)))
    }
}

impl CompiledVerdict {
    fn compile(verdict: &Verdict) -> Result<CompiledVerdict, MatchError> {
        Ok(match verdict {
            Verdict::Always(action) => CompiledVerdict::Always(*action),
            Verdict::Requests(permissions) => {
                let compiled = permissions.iter().map(|permission| CompiledPermission::new(permission, None));
                CompiledVerdict::Requests(compiled.collect::<Result<_, _>>()?)
            }
            Verdict::Jwt(rules) => {
                let compiled = rules
                    .permissions
                    .iter()
                    .map(|(permission, requirement)| CompiledPermission::new(permission, requirement.as_ref()));
                CompiledVerdict::Jwt(rules.required.clone(), compiled.collect::<Result<_, _>>()?, rules.fallback)
            }
        })
    }
}

fn source_matches(source: &Source, caller: &SpiffeId) -> bool {
    // Ignore case: a token that may write `web` can get a certificate for `WEB`.
    let named = |name: &String| matches!(&caller.subject, Subject::Service(service) if name::is_same(service, name));
    source.trust_domain.eq_ignore_ascii_case(&caller.host) && source.service.as_ref().is_none_or(named)
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::Request;
    use std::sync::Arc;
    use tribune_mesh::proxy_state::{FieldMatch, JwtRules, PathMatch, Permission, RequestMatch, ValueMatch};

    fn caller(host: &str, subject: Subject) -> SpiffeId {
        SpiffeId { host: host.into(), datacenter: "dc1".into(), subject }
    }

    fn service(name: &str) -> SpiffeId {
        caller("a.consul", Subject::Service(name.into()))
    }

    fn rule(source: Option<&str>, verdict: Verdict) -> Rule {
        let name = format!("{} => db", source.unwrap_or("*"));
        Rule { name, source: Source { trust_domain: "a.consul".into(), service: source.map(Into::into) }, verdict }
    }

    fn permission(action: Action, path: &str) -> Permission {
        let matches = RequestMatch { path: PathMatch::Prefix(path.into()), ..RequestMatch::default() };
        Permission { action, matches }
    }

    #[test]
    fn first_matching_rule_decides() {
        let rules = vec![
            rule(Some("web"), Verdict::Always(Action::Allow)),
            rule(None, Verdict::Always(Action::Deny)),
            rule(Some("api"), Verdict::Always(Action::Allow)),
        ];
        let authorizer = Authorizer::new(&Rules { rules, default: Action::Allow }, false);
        assert_eq!(
            authorizer.connection(&service("web")),
            Decision { allowed: true, rule: "web => db", lacks_token: false }
        );
        assert_eq!(
            authorizer.connection(&service("api")),
            Decision { allowed: false, rule: "* => db", lacks_token: false }
        );
        let foreign = caller("b.consul", Subject::Service("web".into()));
        assert_eq!(authorizer.connection(&foreign), Decision { allowed: true, rule: DEFAULT, lacks_token: false });
    }

    #[test]
    fn service_names_match_case_insensitively() {
        let authorizer = Authorizer::new(
            &Rules { rules: vec![rule(Some("web"), Verdict::Always(Action::Deny))], default: Action::Allow },
            false,
        );
        assert!(!authorizer.connection(&service("WEB")).allowed && authorizer.connection(&service("web2")).allowed);
    }

    #[test]
    fn non_service_identities_are_denied() {
        let authorizer = Authorizer::new(&Rules { rules: Vec::new(), default: Action::Allow }, false);
        assert!(authorizer.connection(&service("web")).allowed);
        for subject in [Subject::Agent("web".into()), Subject::Server, Subject::MeshGateway] {
            assert!(!authorizer.connection(&caller("a.consul", subject)).allowed);
        }
    }

    #[test]
    fn default_applies_when_no_permission_matches() {
        let head = |path: &str| Request::builder().uri(path).body(()).expect("a request").into_parts().0;
        let permissions = vec![permission(Action::Deny, "/v1/secret"), permission(Action::Allow, "/v1")];
        for default in [Action::Allow, Action::Deny] {
            let rules = vec![rule(Some("web"), Verdict::Requests(permissions.clone()))];
            let authorizer = Authorizer::new(&Rules { rules, default }, false);
            let (web, none) = (service("web"), JwtResults::default());
            assert!(authorizer.request(&web, &head("/v1/a"), &none).allowed);
            assert!(!authorizer.request(&web, &head("/v1/secret"), &none).allowed);
            assert_eq!(authorizer.request(&web, &head("/other"), &none).allowed, default == Action::Allow);
            assert!(!authorizer.connection(&web).allowed && authorizer.any_request(&web).allowed);
            assert!(authorizer.has_l7_rules(&web) && !authorizer.has_l7_rules(&service("api")));
        }
    }

    #[test]
    fn path_must_be_allowed_under_every_interpretation() {
        let head = |path: &str| Request::builder().uri(path).body(()).expect("a request").into_parts().0;
        let allows = |permissions, default, path| {
            let authorizer = Authorizer::new(
                &Rules { rules: vec![rule(Some("web"), Verdict::Requests(permissions))], default },
                false,
            );
            authorizer.request(&service("web"), &head(path), &JwtResults::default()).allowed
        };
        for path in ["//admin", "/%2Fadmin/x", "/x/..;/admin", "/;/admin", "/x%2f..%2fadmin"] {
            assert!(!allows(vec![permission(Action::Deny, "/admin")], Action::Allow, path), "{path}");
        }
        for (path, expected) in [
            ("/files/..;/admin", false),
            ("/files/..%2Fadmin", false),
            ("/files/a%2Fb%20c", true),
            ("/files//a;b=c", true),
        ] {
            let permissions = vec![permission(Action::Allow, "/files/")];
            assert_eq!(allows(permissions, Action::Deny, path), expected, "{path}");
        }
        for path in ["/admin%2F..%2Fx", "//admin/..;/x", "/x%2F..%2Fadmin%2F%2F.."] {
            assert!(!allows(vec![permission(Action::Deny, "/admin/")], Action::Allow, path), "{path}");
        }
        assert!(allows(vec![permission(Action::Allow, "/a%2Fb")], Action::Deny, "/a%2Fb"));
    }

    #[test]
    fn repeated_header_cannot_bypass_a_rule() {
        use ValueMatch::*;
        // Each case has the condition, whether it is inverted, the header lines, and whether a deny
        // and an allow match.
        let cases: [(ValueMatch, bool, &[&str], bool, bool); 14] = [
            (Exact("admin".into()), false, &["admin"], true, true),
            (Exact("admin".into()), false, &["admin", "admin"], true, false),
            (Exact("admin".into()), false, &["user", "admin"], true, false),
            (Exact("admin".into()), false, &["user, admin"], true, false),
            (Exact("admin".into()), false, &["user", "users"], false, false),
            (Exact("admin".into()), true, &["user"], true, true),
            (Exact("admin".into()), true, &["admin", "admin"], true, false),
            (Exact("admin".into()), true, &["admin", "user"], true, false),
            (Prefix("adm".into()), false, &["user", "admin"], true, false),
            (Prefix("adm".into()), false, &["admin", "user"], true, false),
            (Suffix("min".into()), false, &["admin", "user"], true, false),
            (Regex("^adm.*n$".into()), false, &["user", "admin"], true, false),
            (Prefix("Mozilla".into()), false, &["Mozilla (X, like Y)"], true, true),
            (Present, true, &[], true, true),
        ];
        for (value, invert, sent, denies, allows) in cases {
            let head = sent.iter().fold(Request::builder(), |request, line| request.header("x-role", *line));
            let head = head.body(()).expect("a request").into_parts().0;
            for (action, is_match) in [(Action::Deny, denies), (Action::Allow, allows)] {
                let field = FieldMatch { name: "x-role".into(), value: value.clone(), ignore_case: false, invert };
                let matches = RequestMatch { headers: vec![field], ..RequestMatch::default() };
                let rules = vec![rule(Some("web"), Verdict::Requests(vec![Permission { action, matches }]))];
                let default = if action == Action::Deny { Action::Allow } else { Action::Deny };
                let authorizer = Authorizer::new(&Rules { rules, default }, false);
                let allowed = authorizer.request(&service("web"), &head, &JwtResults::default()).allowed;
                assert_eq!(allowed == (action == Action::Allow), is_match, "{action:?} {value:?} {invert} {sent:?}");
            }
        }
    }

    #[test]
    fn jwt_rules_deny_non_http_connections() {
        let jwt_rules =
            JwtRules { providers: Vec::new(), required: None, permissions: Vec::new(), fallback: Some(Action::Allow) };
        let rules = vec![rule(Some("web"), Verdict::Jwt(Arc::new(jwt_rules)))];
        let authorizer = Authorizer::new(&Rules { rules, default: Action::Allow }, false);
        let web = service("web");
        assert!(!authorizer.connection(&web).allowed && authorizer.any_request(&web).allowed);
    }

    #[test]
    fn invalid_rule_denies_everything() {
        let wrong = RequestMatch { path: PathMatch::Regex("(".into()), ..RequestMatch::default() };
        let verdict = Verdict::Requests(vec![Permission { action: Action::Deny, matches: wrong }]);
        let authorizer =
            Authorizer::new(&Rules { rules: vec![rule(Some("web"), verdict)], default: Action::Allow }, false);
        assert!(!authorizer.any_request(&service("web")).allowed);
    }
}
