use crate::{ANONYMOUS, Access, Authorizer, Base, Permissions, Resource, Rules};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use tribune_types::ErrorKind;

fn authorizer(accessor: &str, rules: &str) -> Authorizer {
    let rules = Rules::parse(rules).expect("valid");
    Authorizer::new(accessor, Arc::new(Permissions::merged(Base::Deny, [&rules])))
}

#[test]
fn denial_names_token_permission_and_resource() {
    let token = authorizer("a1", "");
    let cases = [
        (
            token.check(Resource::Key, Access::Write, "foo"),
            "Permission denied: token with AccessorID 'a1' lacks permission 'key:write' on \"foo\"",
        ),
        (
            token.check(Resource::Acl, Access::Read, ""),
            "Permission denied: token with AccessorID 'a1' lacks permission 'acl:read'",
        ),
        (
            token.check_all(Resource::Node, Access::Read),
            "Permission denied: token with AccessorID 'a1' lacks permission 'node:read' on \"all nodes\"",
        ),
        (
            token.check_any(Resource::Service, Access::Write),
            "Permission denied: token with AccessorID 'a1' lacks permission 'service:write' on \"any service\"",
        ),
        (
            token.check_prefix_write(Resource::Key, "a/"),
            "Permission denied: token with AccessorID 'a1' lacks permission 'key:write' on \"a/\"",
        ),
        (
            authorizer(ANONYMOUS, "").check(Resource::Key, Access::Write, "foo"),
            "Permission denied: anonymous token lacks permission 'key:write' on \"foo\". The anonymous token is used implicitly when a request does not specify a token.",
        ),
        (
            authorizer("", "").check(Resource::Agent, Access::Read, "n1"),
            "Permission denied: provided token lacks permission 'agent:read' on \"n1\"",
        ),
    ];
    for (result, expected) in cases {
        let error = result.expect_err(expected);
        assert_eq!((error.message.as_str(), error.kind), (expected, Some(ErrorKind::PermissionDenied)));
    }
}

#[test]
fn equality_ignores_the_accessor() {
    let read = r#"key_prefix "" { policy = "read" }"#;
    let (one, other) = (authorizer("one", read), authorizer("other", &format!("{read} # the same")));
    let hasher = RandomState::new();
    assert_eq!(one, other);
    assert_eq!(hasher.hash_one(&one), hasher.hash_one(&other));
    assert_ne!(one, authorizer("one", r#"key_prefix "" { policy = "list" }"#));
    assert_ne!(one, Authorizer::from_base("one", Base::Deny));
    assert_ne!(one, Authorizer::manage());
}

#[test]
fn default_allow_does_not_grant_acl_access() {
    let allow = Authorizer::from_base("", Base::Allow);
    assert!(allow.allows(Resource::Operator, Access::Write, ""));
    assert!(allow.allows(Resource::Mesh, Access::Write, ""));
    assert!(!allow.allows(Resource::Acl, Access::Read, ""));
    assert!(Authorizer::manage().allows(Resource::Acl, Access::Write, ""));
    assert!(!Authorizer::from_base("", Base::Deny).allows(Resource::Peering, Access::Read, ""));
}

#[test]
fn changing_case_does_not_bypass_case_insensitive_rules() {
    let rules = r#"
        service_prefix "" { policy = "write" } service "payments" { policy = "deny" } service_prefix "Secret-" { policy = "deny" }
        node_prefix "" { policy = "write" } node "DB" { policy = "read" }
        session_prefix "" { policy = "write" } session "db" { policy = "deny" }
        query_prefix "" { policy = "write" } query "geo" { policy = "deny" }
        agent_prefix "" { policy = "write" } agent "db" { policy = "deny" }
        key_prefix "" { policy = "write" } key "a" { policy = "deny" }
        event_prefix "" { policy = "write" } event "a" { policy = "deny" }
    "#;
    let token = authorizer("a1", rules);
    for (resource, name, expected) in [
        (Resource::Service, "Payments", false),
        (Resource::Service, "secret-x", false),
        (Resource::Service, "SECRET-X", false),
        (Resource::Service, "Web", true),
        (Resource::Intention, "PAYMENTS", false),
        (Resource::Node, "db", false),
        (Resource::Session, "Db", false),
        (Resource::Query, "GEO", false),
        (Resource::Agent, "DB", false),
        // Keys and events are case-sensitive.
        (Resource::Key, "A", true),
        (Resource::Event, "A", true),
    ] {
        let access = if resource == Resource::Intention { Access::Read } else { Access::Write };
        assert_eq!(token.allows(resource, access, name), expected, "{resource:?} {name}");
    }
}
