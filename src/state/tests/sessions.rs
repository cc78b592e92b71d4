use super::*;
use tribune_types::{CheckDefinition, Session};

fn holder(fixture: &StoreFixture, key: &str) -> Option<String> {
    fixture.query(|snapshot, ws| snapshot.kv_get(ws, key)).1.map(|row| row.session.clone())
}

fn exists(fixture: &StoreFixture, id: &str) -> bool {
    fixture.query(|snapshot, ws| snapshot.session(ws, id)).1.is_some()
}

fn fixture_with_lock(behavior: &str) -> StoreFixture {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(register(node("n")));
    fixture.apply_ok(create(Session { behavior: behavior.into(), ..session("n", "s") }));
    fixture.apply_ok(lock(KvOp::Lock, "k", "v", "s"));
    fixture
}

#[test]
fn destroying_a_session_releases_its_keys_and_starts_the_lock_delay() {
    let mut fixture = fixture_with_lock("");
    let destroyed = fixture.apply_ok(destroy("s"));
    let row = fixture.query(|snapshot, ws| snapshot.kv_get(ws, "k")).1.expect("kept");
    assert_eq!((row.session.as_str(), row.lock_index, row.modify_index), ("", 1, destroyed));
    assert_eq!(row.value, "v".into());
    let remaining = fixture.store.lock_delay("k").expect("a delay");
    assert!(remaining <= GoDuration::secs(15).to_std());
    assert_eq!(fixture.store.lock_delay("other"), None);
}

#[test]
fn a_session_that_deletes_leaves_a_tombstone_and_a_lock_delay() {
    let mut fixture = fixture_with_lock("delete");
    let destroyed = fixture.apply_ok(destroy("s"));
    assert_eq!(holder(&fixture, "k"), None);
    assert_eq!(fixture.index_of(|snapshot, ws| snapshot.kv_list(ws, "k")), destroyed);
    assert!(fixture.store.lock_delay("k").is_some());
}

#[test]
fn a_release_by_the_holder_starts_no_lock_delay() {
    let mut fixture = fixture_with_lock("");
    fixture.apply_ok(lock(KvOp::Unlock, "k", "", "s"));
    fixture.apply_ok(destroy("s"));
    assert_eq!(fixture.store.lock_delay("k"), None);
}

#[test]
fn creation_needs_the_node_and_checks_that_are_not_critical() {
    let mut fixture = StoreFixture::new();
    let with = |check: &str| create(Session { node_checks: Some(vec![check.into()]), ..session("n", "s") });
    assert_eq!(fixture.apply(create(session("n", ""))), Outcome::Error("Missing session ID".into()));
    assert_eq!(fixture.apply(with("serfHealth")), Outcome::Error("Missing node registration".into()));
    fixture.apply_ok(register(node("n")));
    assert_eq!(fixture.apply(with("serfHealth")), Outcome::Error("Missing check 'serfHealth' registration".into()));
    fixture.apply_ok(with_check("n", check("n", "serfHealth", "critical")));
    assert_eq!(fixture.apply(with("serfHealth")), Outcome::Error("Check 'serfHealth' is in critical state".into()));
    fixture.apply_ok(with_check("n", check("n", "serfHealth", "passing")));
    assert_eq!(fixture.apply(with("serfHealth")), Outcome::Session("s".into()));
    let bad = Session { behavior: "explode".into(), ..session("n", "t") };
    assert_eq!(fixture.apply(create(bad)), Outcome::Error("Invalid session behavior: explode".into()));
}

#[test]
fn a_critical_check_ends_the_sessions_that_list_it_in_the_same_index() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(with_check("n", check("n", "serfHealth", "passing")));
    fixture.apply_ok(create(Session { node_checks: Some(vec!["serfHealth".into()]), ..session("n", "s") }));
    fixture.apply_ok(create(session("n", "free")));
    fixture.apply_ok(lock(KvOp::Lock, "k", "", "s"));
    let failed = fixture.apply_ok(with_check("n", check("N", "serfHealth", "critical")));
    assert!(!exists(&fixture, "s") && exists(&fixture, "free"));
    assert_eq!(fixture.index_of(|snapshot, ws| snapshot.sessions(ws)), failed);
    assert_eq!(holder(&fixture, "k"), Some(String::new()));
}

#[test]
fn a_repeated_critical_write_still_ends_sessions_though_the_row_stays() {
    let mut fixture = StoreFixture::new();
    let first = fixture.apply_ok(with_check("n", check("n", "c", "critical")));
    // Only a check that follows sessions may be critical when a session lists it.
    let follows = HealthCheck { kind: "session".into(), ..check("n", "c", "critical") };
    fixture.apply_ok(with_check("n", follows.clone()));
    fixture.apply_ok(with_check("n", HealthCheck { kind: "session".into(), ..check("n", "d", "critical") }));
    fixture.apply_ok(create(Session { node_checks: Some(vec!["d".into()]), ..session("n", "s") }));
    fixture.apply_ok(with_check("n", HealthCheck { kind: "session".into(), ..check("n", "d", "critical") }));
    assert!(!exists(&fixture, "s"));
    let checks = fixture.query(|snapshot, ws| snapshot.node_checks(ws, "n")).1;
    assert_eq!(checks[0].modify_index, first, "the type of a check is not compared");
}

#[test]
fn deleting_a_listed_check_its_service_or_the_node_ends_the_session() {
    for removal in [deregister("n", "", "c"), deregister("n", "web", ""), deregister("n", "", "")] {
        let mut fixture = StoreFixture::new();
        fixture.apply_ok(with_service("n", service("web")));
        fixture.apply_ok(with_check("n", HealthCheck { service_id: "web".into(), ..check("n", "c", "passing") }));
        fixture.apply_ok(create(Session { checks: vec!["c".into()], ..session("n", "s") }));
        assert_eq!(fixture.query(|snapshot, ws| snapshot.node_sessions(ws, "N")).1.len(), 1);
        fixture.apply_ok(removal);
        assert!(!exists(&fixture, "s"));
        assert!(fixture.query(|snapshot, ws| snapshot.node_sessions(ws, "n")).1.is_empty());
    }
}

#[test]
fn session_checks_track_their_session_and_keep_their_modify_index() {
    let mut fixture = StoreFixture::new();
    let definition = CheckDefinition { session_name: "leader".into(), ..Default::default() };
    let follower = HealthCheck { kind: "session".into(), definition: definition.into(), ..check("n", "c", "critical") };
    let first = fixture.apply_ok(with_check("n", follower));
    let created = fixture.apply_ok(create(Session { name: "leader".into(), ..session("n", "s") }));
    let (index, rows) = fixture.query(|snapshot, ws| snapshot.checks_in_state(ws, "passing", &MetaFilter::new()));
    assert_eq!((index, rows[0].modify_index), (created, first));
    assert_eq!(rows[0].output, "Session 's' in force");
    fixture.apply_ok(destroy("s"));
    let rows = fixture.query(|snapshot, ws| snapshot.checks_in_state(ws, "critical", &MetaFilter::new())).1;
    assert_eq!(rows[0].output, "Session 's' is invalid");
}
