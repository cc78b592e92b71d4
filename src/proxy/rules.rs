//! RBAC: evaluates a service's intentions for each connection and request (`spec/mesh.md` 8.2,
//! 13.3).

use crate::matching::{INTERPRETATIONS, Matcher};
use crate::tokens::{Meets, Shown};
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
pub struct Gate {
    rules: Vec<Ready>,
    default: Action,
    /// Checks paths only as written, not under other interpretations.
    literal: bool,
}

#[derive(Debug)]
struct Ready {
    name: String,
    source: Source,
    says: Says,
}

#[derive(Debug)]
enum Says {
    Always(Action),
    Requests(Vec<Allowance>),
    /// Rules with JWTs: the requirement for all requests, the permissions, and the fallback action.
    Tokens(Option<JwtRequirement>, Vec<Allowance>, Option<Action>),
}

/// A compiled L7 permission.
#[derive(Debug)]
struct Allowance {
    action: Action,
    matcher: Matcher,
    needs: Option<JwtRequirement>,
    /// The requests that an allow denies for lack of a token. It matches as broadly as a deny.
    guarded: Option<Matcher>,
}

impl Allowance {
    fn new(permission: &Permission, needs: Option<&JwtRequirement>) -> Result<Allowance, String> {
        let action = permission.action;
        let as_deny = || Matcher::of(&Permission { action: Action::Deny, ..permission.clone() });
        let guarded = (action == Action::Allow && needs.is_some()).then(as_deny).transpose()?;
        Ok(Allowance { action, matcher: Matcher::of(permission)?, needs: needs.cloned(), guarded })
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
type Said = (Option<Action>, bool);

/// An index into [`INTERPRETATIONS`] and the resulting path, or `None` for the path as forwarded.
type Interpreted<'a> = Option<(usize, &'a str)>;

/// Applies the first matching permission. One with a JWT requirement denies requests that have no
/// valid token; otherwise a client could bypass a deny on certain claims by sending no token.
fn first_that_fits(allowances: &[Allowance], head: &Parts, path: Interpreted<'_>, shown: &Shown) -> Said {
    let fits = |matcher: &Matcher| {
        path.map_or_else(|| matcher.matches(head), |(index, path)| matcher.matches_interpreted(index, path, head))
    };
    for Allowance { action, matcher, needs, guarded } in allowances {
        let is_match = fits(matcher);
        if !is_match && !guarded.as_ref().is_some_and(fits) {
            continue;
        }
        match needs.as_ref().map_or(Meets::Yes, |needs| shown.meets(needs)) {
            Meets::Yes if is_match => return (Some(*action), false),
            Meets::Yes | Meets::Otherwise => {}
            Meets::No => return (Some(Action::Deny), true),
        }
    }
    (None, false)
}

impl Gate {
    /// Compiles the rules. If `literal` is set, the other [`INTERPRETATIONS`] of a path are not
    /// checked. An invalid rule fails closed and denies all traffic from its source.
    pub fn new(rules: &Rules, literal: bool) -> Gate {
        let ready = |rule: &Rule| Ready {
            name: rule.name.clone(),
            source: rule.source.clone(),
            says: Says::of(&rule.verdict).unwrap_or_else(|error| {
                tracing::error!(target: "proxy", rule = %rule.name, %error, "invalid rule, denying all traffic from its source");
                Says::Always(Action::Deny)
            }),
        };
        Gate { rules: rules.rules.iter().map(ready).collect(), default: rules.default, literal }
    }

    fn find(&self, caller: &SpiffeId) -> Option<&Ready> {
        self.rules.iter().find(|rule| is_meant(&rule.source, caller))
    }

    fn decide<'a>(&'a self, caller: &SpiffeId, says: impl FnOnce(&'a Says) -> Said) -> Decision<'a> {
        let ((said, lacks_token), rule) = match self.find(caller) {
            None => ((None, false), DEFAULT),
            Some(rule) => (says(&rule.says), rule.name.as_str()),
        };
        // Only services have intentions. Agents and gateways have certificates from the same CA,
        // and are denied.
        let is_service = matches!(caller.subject, Subject::Service(_));
        let allowed = is_service && said.unwrap_or(self.default) == Action::Allow;
        Decision { allowed, rule, lacks_token }
    }

    /// Authorizes a non-HTTP connection.
    pub fn connection(&self, caller: &SpiffeId) -> Decision<'_> {
        self.decide(caller, |says| match says {
            Says::Always(action) => (Some(*action), false),
            Says::Requests(_) | Says::Tokens(..) => (Some(Action::Deny), false),
        })
    }

    /// Authorizes an HTTP connection. It is allowed if at least one request could be.
    pub fn any_request(&self, caller: &SpiffeId) -> Decision<'_> {
        let any = |allowances: &[Allowance]| {
            allowances.iter().any(|allowance| allowance.action == Action::Allow).then_some(Action::Allow)
        };
        self.decide(caller, |says| match says {
            Says::Always(action) => (Some(*action), false),
            Says::Requests(allowances) => (any(allowances), false),
            Says::Tokens(_, allowances, rest) => (any(allowances).or(*rest), false),
        })
    }

    /// Decides on a request as the application receives it, under all [`INTERPRETATIONS`] of its path.
    pub fn request(&self, caller: &SpiffeId, head: &Parts, shown: &Shown) -> Decision<'_> {
        let head = &*shown.applied_to(head);
        let decision = self.request_read(caller, head, None, shown);
        if !decision.allowed || self.literal {
            return decision;
        }
        let mut others = INTERPRETATIONS.iter().enumerate().filter_map(|(index, interpret)| {
            let Cow::Owned(path) = interpret(head.uri.path()) else { return None };
            Some(self.request_read(caller, head, Some((index, &path)), shown))
        });
        others.find(|other| !other.allowed).unwrap_or(decision)
    }

    fn request_read(&self, caller: &SpiffeId, head: &Parts, path: Interpreted<'_>, shown: &Shown) -> Decision<'_> {
        self.decide(caller, |says| match says {
            Says::Always(action) => (Some(*action), false),
            Says::Requests(allowances) => first_that_fits(allowances, head, path, shown),
            Says::Tokens(needs, allowances, rest) => {
                match needs.as_ref().map_or(Meets::Yes, |needs| shown.meets(needs)) {
                    Meets::No => (Some(Action::Deny), true),
                    Meets::Otherwise => (Some(Action::Deny), false),
                    Meets::Yes => match first_that_fits(allowances, head, path, shown) {
                        (None, _) => (*rest, false),
                        said => said,
                    },
                }
            }
        })
    }

    /// Returns whether the decision for this caller depends on the request.
    pub fn looks_at_requests(&self, caller: &SpiffeId) -> bool {
        self.find(caller).is_some_and(|rule| !matches!(rule.says, Says::Always(_)))
    }
}

impl Says {
    fn of(verdict: &Verdict) -> Result<Says, String> {
        Ok(match verdict {
            Verdict::Always(action) => Says::Always(*action),
            Verdict::Requests(permissions) => {
                let ready = permissions.iter().map(|permission| Allowance::new(permission, None));
                Says::Requests(ready.collect::<Result<_, String>>()?)
            }
            Verdict::Tokens(rules) => {
                let ready =
                    rules.permissions.iter().map(|(permission, needs)| Allowance::new(permission, needs.as_ref()));
                Says::Tokens(rules.needed.clone(), ready.collect::<Result<_, String>>()?, rules.rest)
            }
        })
    }
}

fn is_meant(source: &Source, caller: &SpiffeId) -> bool {
    // Ignore case: a token that may write `web` can get a certificate for `WEB`.
    let named = |name: &String| matches!(&caller.subject, Subject::Service(service) if name::is_same(service, name));
    source.trust_domain.eq_ignore_ascii_case(&caller.host) && source.service.as_ref().is_none_or(named)
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::Request;
    use std::sync::Arc;
    use tribune_mesh::proxy_state::{FieldMatch, PathMatch, Permission, RequestMatch, TokenRules, ValueMatch};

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
    fn the_first_rule_about_the_caller_decides() {
        let rules = vec![
            rule(Some("web"), Verdict::Always(Action::Allow)),
            rule(None, Verdict::Always(Action::Deny)),
            rule(Some("api"), Verdict::Always(Action::Allow)),
        ];
        let gate = Gate::new(&Rules { rules, default: Action::Allow }, false);
        assert_eq!(gate.connection(&service("web")), Decision { allowed: true, rule: "web => db", lacks_token: false });
        assert_eq!(gate.connection(&service("api")), Decision { allowed: false, rule: "* => db", lacks_token: false });
        let stranger = caller("b.consul", Subject::Service("web".into()));
        assert_eq!(gate.connection(&stranger), Decision { allowed: true, rule: DEFAULT, lacks_token: false });
    }

    #[test]
    fn a_certificate_in_capitals_is_of_the_same_service() {
        let gate = Gate::new(
            &Rules { rules: vec![rule(Some("web"), Verdict::Always(Action::Deny))], default: Action::Allow },
            false,
        );
        assert!(!gate.connection(&service("WEB")).allowed && gate.connection(&service("web2")).allowed);
    }

    #[test]
    fn agents_and_gateways_are_no_services() {
        let gate = Gate::new(&Rules { rules: Vec::new(), default: Action::Allow }, false);
        assert!(gate.connection(&service("web")).allowed);
        for subject in [Subject::Agent("web".into()), Subject::Server, Subject::MeshGateway] {
            assert!(!gate.connection(&caller("a.consul", subject)).allowed);
        }
    }

    #[test]
    fn permissions_are_about_requests_and_the_default_holds_for_the_rest() {
        let head = |path: &str| Request::builder().uri(path).body(()).expect("a request").into_parts().0;
        let permissions = vec![permission(Action::Deny, "/v1/secret"), permission(Action::Allow, "/v1")];
        for default in [Action::Allow, Action::Deny] {
            let rules = vec![rule(Some("web"), Verdict::Requests(permissions.clone()))];
            let gate = Gate::new(&Rules { rules, default }, false);
            let (web, none) = (service("web"), Shown::default());
            assert!(gate.request(&web, &head("/v1/a"), &none).allowed);
            assert!(!gate.request(&web, &head("/v1/secret"), &none).allowed);
            assert_eq!(gate.request(&web, &head("/other"), &none).allowed, default == Action::Allow);
            assert!(!gate.connection(&web).allowed && gate.any_request(&web).allowed);
            assert!(gate.looks_at_requests(&web) && !gate.looks_at_requests(&service("api")));
        }
    }

    #[test]
    fn a_path_must_be_allowed_in_each_way_of_reading_it() {
        let head = |path: &str| Request::builder().uri(path).body(()).expect("a request").into_parts().0;
        let allows = |permissions, default, path| {
            let gate =
                Gate::new(&Rules { rules: vec![rule(Some("web"), Verdict::Requests(permissions))], default }, false);
            gate.request(&service("web"), &head(path), &Shown::default()).allowed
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
    fn a_header_that_is_sent_twice_evades_no_rule() {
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
        for (value, invert, sent, refuses, allows) in cases {
            let head = sent.iter().fold(Request::builder(), |request, line| request.header("x-role", *line));
            let head = head.body(()).expect("a request").into_parts().0;
            for (action, is_meant) in [(Action::Deny, refuses), (Action::Allow, allows)] {
                let field = FieldMatch { name: "x-role".into(), value: value.clone(), ignore_case: false, invert };
                let matches = RequestMatch { headers: vec![field], ..RequestMatch::default() };
                let rules = vec![rule(Some("web"), Verdict::Requests(vec![Permission { action, matches }]))];
                let default = if action == Action::Deny { Action::Allow } else { Action::Deny };
                let decision = Gate::new(&Rules { rules, default }, false);
                let allowed = decision.request(&service("web"), &head, &Shown::default()).allowed;
                assert_eq!(allowed == (action == Action::Allow), is_meant, "{action:?} {value:?} {invert} {sent:?}");
            }
        }
    }

    #[test]
    fn where_tokens_are_asked_for_there_must_be_requests_to_show_them() {
        let asks =
            TokenRules { providers: Vec::new(), needed: None, permissions: Vec::new(), rest: Some(Action::Allow) };
        let rules = vec![rule(Some("web"), Verdict::Tokens(Arc::new(asks)))];
        let gate = Gate::new(&Rules { rules, default: Action::Allow }, false);
        let web = service("web");
        assert!(!gate.connection(&web).allowed && gate.any_request(&web).allowed);
    }

    #[test]
    fn a_rule_that_cannot_be_read_refuses_everything() {
        let wrong = RequestMatch { path: PathMatch::Regex("(".into()), ..RequestMatch::default() };
        let verdict = Verdict::Requests(vec![Permission { action: Action::Deny, matches: wrong }]);
        let gate = Gate::new(&Rules { rules: vec![rule(Some("web"), verdict)], default: Action::Allow }, false);
        assert!(!gate.any_request(&service("web")).allowed);
    }
}
