//! Prepared queries: names, templates, sessions, indexes.

use super::*;
use tribune_types::prepared_query::{
    PreparedQuery, PreparedQueryOp, PreparedQueryRequest, QueryTemplate, ServiceQuery,
};

const ONE: &str = "46fca103-b7be-cbea-71c1-5a2359602411";
const TWO: &str = "46fca103-b7be-cbea-71c1-5a2359602412";
const THREE: &str = "46fca103-b7be-cbea-71c1-5a2359602413";
const SESSION: &str = "9f5f3d6c-0000-4a3c-9a5e-000000000001";

fn query(id: &str, name: &str, service: &str) -> PreparedQuery {
    let service = ServiceQuery { service: service.into(), ..Default::default() };
    PreparedQuery { id: id.into(), name: name.into(), service, ..Default::default() }
}

fn template(id: &str, prefix: &str, service: &str) -> PreparedQuery {
    let template = QueryTemplate { kind: "name_prefix_match".into(), ..Default::default() };
    PreparedQuery { template, ..query(id, prefix, service) }
}

fn store(query: PreparedQuery) -> Command {
    Command::PreparedQuery(Box::new(PreparedQueryRequest { query: Some(query), ..Default::default() }))
}

fn delete(id: &str) -> Command {
    let query = PreparedQuery { id: id.into(), ..Default::default() };
    let request = PreparedQueryRequest { op: PreparedQueryOp::Delete, query: Some(query), ..Default::default() };
    Command::PreparedQuery(Box::new(request))
}

fn error_message(outcome: Outcome) -> String {
    match outcome {
        Outcome::Error(error) => error.message,
        other => panic!("{other:?} instead of an error"),
    }
}

/// Returns the service of the query that a name resolves to.
fn resolved(fixture: &StoreFixture, name: &str) -> Option<String> {
    let found = fixture.store.snapshot().resolve_query(name, "").expect("resolves");
    found.map(|query| query.service.service.clone())
}

#[test]
fn name_resolves_to_its_query_or_else_the_longest_template_prefix() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(store(query(ONE, "Geo-DB", "db")));
    fixture.apply_ok(store(template(TWO, "geo-", "geo ${name.suffix}")));
    fixture.apply_ok(store(template(THREE, "", "any ${name.full}")));
    let cases = [
        (ONE, "db"),
        ("geo-db", "db"),
        ("GEO-db", "db"),
        ("geo-dbx", "geo dbx"),
        ("geo-", "geo "),
        ("geo", "any geo"),
        ("46fca103-b7be-cbea-71c1-5a2359602499", "any 46fca103-b7be-cbea-71c1-5a2359602499"),
    ];
    for (name, service) in cases {
        assert_eq!(resolved(&fixture, name).as_deref(), Some(service), "{name}");
    }
    let by_id = fixture.store.snapshot().resolve_query(TWO, "").expect_err("a template").message;
    assert_eq!(by_id, "prepared query templates can only be resolved up by name, not by ID");
    fixture.apply_ok(delete(THREE));
    assert_eq!(resolved(&fixture, "other"), None);
}

#[test]
fn names_are_unique_and_never_look_like_ids() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(store(query(ONE, "a", "x")));
    fixture.apply_ok(store(template(TWO, "", "x")));
    let alias = "aliases an existing query";
    let mut bound = query(THREE, "s", "x");
    bound.session = SESSION.into();
    let mut odd = query(THREE, "s", "x");
    odd.session = "foo".into();
    let cases = [
        (query(THREE, "A", "x"), format!("name 'A' {alias} name")),
        (query(THREE, ONE, "x"), format!("name '{ONE}' {alias} ID")),
        (template(THREE, "", "x"), "a query template with an empty name already exists".into()),
        (bound, format!("invalid session \"{SESSION}\"")),
        (odd, "invalid session: index error: UUID must be 36 characters".into()),
        (
            template(THREE, "t", "${"),
            "failed compiling template: Bad format '${' in Service.Service: parse error: syntax error".into(),
        ),
    ];
    let before = fixture.query(|snapshot, ws| snapshot.prepared_queries(ws));
    for (query, text) in cases {
        assert_eq!(error_message(fixture.apply(store(query))), text);
    }
    assert_eq!(fixture.query(|snapshot, ws| snapshot.prepared_queries(ws)), before);
    fixture.apply_ok(store(query(ONE, "A", "y")));
    assert_eq!(resolved(&fixture, "a").as_deref(), Some("y"), "a query keeps its own name");
}

#[test]
fn renamed_query_no_longer_resolves_by_its_old_name() {
    let mut fixture = StoreFixture::new();
    let created = fixture.apply_ok(store(template(ONE, "old-", "x")));
    let updated = fixture.apply_ok(store(query(ONE, "new", "x")));
    assert_eq!((resolved(&fixture, "old-"), resolved(&fixture, "old-a")), (None, None));
    let stored = fixture.query(|snapshot, ws| snapshot.prepared_query(ws, ONE)).expect("an id").1.expect("stored");
    assert_eq!((stored.create_index, stored.modify_index), (created, updated));
}

#[test]
fn index_advances_with_every_write_except_no_op_deletes() {
    let mut fixture = StoreFixture::new();
    let index = |fixture: &StoreFixture| fixture.index_of(|snapshot, ws| snapshot.prepared_queries(ws));
    assert_eq!(index(&fixture), 0);
    let written = fixture.apply_ok(store(query(ONE, "a", "x")));
    assert_eq!(index(&fixture), written);
    fixture.apply_ok(delete(TWO));
    assert_eq!(index(&fixture), written, "deleting what is not there changes nothing");
    let same = fixture.apply_ok(store(query(ONE, "a", "x")));
    assert_eq!(index(&fixture), same);
    let deleted = fixture.apply_ok(delete(ONE));
    assert_eq!(index(&fixture), deleted);
}

#[test]
fn a_query_ends_with_its_session() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(register(node("n")));
    fixture.apply_ok(create(session("n", SESSION)));
    for (id, name) in [(ONE, "a"), (TWO, "b")] {
        let mut bound = query(id, name, "x");
        bound.session = SESSION.into();
        fixture.apply_ok(store(bound));
    }
    fixture.apply_ok(store(query(THREE, "free", "x")));
    let moved = fixture.apply_ok(store(query(TWO, "b", "x")));
    let (_, watch) = fixture.store.read(|snapshot, ws| snapshot.prepared_query(ws, ONE).map(drop));
    let (_, other) = fixture.store.read(|snapshot, ws| snapshot.prepared_query(ws, THREE).map(drop));
    assert!(watch.is_current());
    let ended = fixture.apply_ok(destroy(SESSION));
    assert!(ended > moved && !watch.is_current());
    assert!(!other.is_current(), "the index of the table is part of every result");
    let remaining = fixture.query(|snapshot, ws| snapshot.prepared_queries(ws)).1;
    let remaining: Vec<_> = remaining.iter().map(|query| query.name.as_str()).collect();
    assert_eq!(remaining, ["b", "free"]);
}

#[test]
fn queries_and_templates_round_trip_through_a_snapshot() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(store(query(ONE, "a", "x")));
    fixture.apply_ok(store(template(TWO, "t-", "${name.suffix}")));
    let mut dump = Vec::new();
    fixture.store.snapshot().write_to(&mut dump).expect("memory");
    let restored = StoreFixture::new();
    restored.store.restore(&mut &dump[..]).expect("restores");
    let all = |fixture: &StoreFixture| fixture.query(|snapshot, ws| snapshot.prepared_queries(ws));
    assert_eq!(all(&restored), all(&fixture));
    assert_eq!((resolved(&restored, "a"), resolved(&restored, "t-b")), (Some("x".into()), Some("b".into())));
}

#[test]
fn unsupported_template_in_a_snapshot_is_kept_and_fails_to_resolve() {
    let mut dump = Vec::new();
    StoreFixture::new().store.snapshot().write_to(&mut dump).expect("memory");
    let chunks = 1 + b"\x81\xa8ChunkMap\x80".len();
    dump.truncate(dump.len() - chunks);
    let foreign = template(ONE, "t-", "${true ? \"a\" : \"b\"}");
    dump.push(kind::PREPARED_QUERY);
    dump.extend(tribune_codec::msgpack::to_vec(&foreign).expect("encodes"));
    let fixture = StoreFixture::new();
    fixture.store.restore(&mut &dump[..]).expect("restores");
    let error = fixture.store.snapshot().resolve_query("t-x", "").expect_err("not understood").message;
    assert!(error.starts_with("failed compiling template: Bad format"), "{error}");
    assert_eq!(fixture.query(|snapshot, ws| snapshot.prepared_queries(ws)).1.len(), 1);
}
