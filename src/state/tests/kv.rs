use super::*;
use tribune_types::kv::KeyDescription;

fn get(fixture: &StoreFixture, key: &str) -> (Index, Option<Arc<DirEntry>>) {
    fixture.query(|snapshot, ws| snapshot.kv_get(ws, key))
}

fn list_index(fixture: &StoreFixture, prefix: &str) -> Index {
    fixture.index_of(|snapshot, ws| snapshot.kv_list(ws, prefix))
}

fn names(fixture: &StoreFixture, prefix: &str, separator: &str) -> Vec<String> {
    fixture.query(|snapshot, ws| snapshot.kv_keys(ws, prefix, separator, |_| true)).1
}

#[test]
fn writing_the_same_value_twice_changes_no_index() {
    let mut fixture = StoreFixture::new();
    let first = fixture.apply_ok(set("a", "1"));
    fixture.apply_ok(set("a", "1"));
    let (index, row) = get(&fixture, "a");
    assert_eq!((index, row.expect("stored").modify_index), (first, first));
    assert_eq!(list_index(&fixture, ""), first);
    let changed_index = fixture.apply_ok(set("a", "2"));
    let row = get(&fixture, "a").1.expect("stored");
    assert_eq!((row.create_index, row.modify_index), (first, changed_index));
}

#[test]
fn a_plain_write_on_a_locked_key_keeps_the_holder_and_resets_the_lock_index() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(register(node("n")));
    fixture.apply_ok(create(session("n", "s")));
    fixture.apply_ok(lock(KvOp::Lock, "k", "1", "s"));
    assert_eq!(get(&fixture, "k").1.expect("stored").lock_index, 1);
    fixture.apply_ok(set("k", "2"));
    let row = get(&fixture, "k").1.expect("stored");
    assert_eq!((row.session.as_str(), row.lock_index), ("s", 0));
}

#[test]
fn a_release_replaces_the_value_and_keeps_the_lock_index() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(register(node("n")));
    fixture.apply_ok(create(session("n", "s")));
    fixture.apply_ok(lock(KvOp::Lock, "k", "held", "s"));
    assert_eq!(fixture.apply(lock(KvOp::Unlock, "k", "", "other")), Outcome::Bool(false));
    fixture.apply_ok(lock(KvOp::Unlock, "k", "", "s"));
    let row = get(&fixture, "k").1.expect("stored");
    assert!(row.value.is_empty());
    assert_eq!((row.session.as_str(), row.lock_index), ("", 1));
    fixture.apply_ok(lock(KvOp::Lock, "k", "", "s"));
    assert_eq!(get(&fixture, "k").1.expect("stored").lock_index, 2);
}

#[test]
fn acquiring_again_with_the_same_content_changes_nothing() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(register(node("n")));
    fixture.apply_ok(create(session("n", "s")));
    fixture.apply_ok(create(session("n", "t")));
    let locked = fixture.apply_ok(lock(KvOp::Lock, "k", "v", "s"));
    fixture.apply_ok(lock(KvOp::Lock, "k", "v", "s"));
    assert_eq!(get(&fixture, "k").0, locked);
    assert_eq!(fixture.apply(lock(KvOp::Lock, "k", "v", "t")), Outcome::Bool(false));
}

#[test]
fn locking_needs_a_known_session() {
    let mut fixture = StoreFixture::new();
    assert_eq!(fixture.apply(lock(KvOp::Lock, "k", "", "")), Outcome::Error("missing session".into()));
    assert_eq!(fixture.apply(lock(KvOp::Lock, "k", "", "x")), Outcome::Error("invalid session \"x\"".into()));
    assert_eq!(fixture.apply(lock(KvOp::Unlock, "k", "", "")), Outcome::Error("missing session".into()));
    assert_eq!(fixture.apply(lock(KvOp::Unlock, "k", "", "x")), Outcome::Bool(false));
}

#[test]
fn check_and_set_requires_no_row_for_zero_or_the_exact_index() {
    let mut fixture = StoreFixture::new();
    let cas = |index, value: &str| kv(KvOp::Cas, DirEntry { modify_index: index, ..entry("k", value) });
    assert_eq!(fixture.apply(cas(5, "a")), Outcome::Bool(false), "absent");
    let first = fixture.apply_ok(cas(0, "a"));
    assert_eq!(fixture.apply(cas(0, "b")), Outcome::Bool(false), "present");
    assert_eq!(fixture.apply(cas(first + 1, "b")), Outcome::Bool(false), "stale");
    fixture.apply_ok(cas(first, "b"));
    assert_eq!(get(&fixture, "k").1.expect("stored").value, "b".into());
}

#[test]
fn delete_cas_succeeds_if_absent_and_fails_for_zero_if_present() {
    let mut fixture = StoreFixture::new();
    let delete = |index| kv(KvOp::DeleteCas, DirEntry { modify_index: index, ..entry("k", "") });
    assert_eq!(fixture.apply(delete(99)), Outcome::Bool(true));
    let first = fixture.apply_ok(set("k", "v"));
    assert_eq!(fixture.apply(delete(0)), Outcome::Bool(false));
    assert_eq!(fixture.apply(delete(first)), Outcome::Bool(true));
    assert!(get(&fixture, "k").1.is_none());
}

#[test]
fn a_listing_after_a_delete_has_the_index_of_the_delete() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(set("app/a", "1"));
    fixture.apply_ok(set("app/b", "1"));
    let deleted = fixture.apply_ok(kv(KvOp::Delete, entry("app/b", "")));
    fixture.apply_ok(set("other", "1"));
    assert_eq!(list_index(&fixture, "app/"), deleted, "though the remaining row is older");
    fixture.apply_ok(Command::TombstoneReap(deleted));
    assert_eq!(list_index(&fixture, "app/"), 10, "after reaping the remaining row counts alone");
}

#[test]
fn a_missing_key_has_the_index_of_the_tables() {
    let mut fixture = StoreFixture::new();
    assert_eq!(get(&fixture, "k").0, 0);
    let written = fixture.apply_ok(set("other", "1"));
    assert_eq!(get(&fixture, "k").0, written);
    assert_eq!(list_index(&fixture, "none/"), written);
    let deleted = fixture.apply_ok(kv(KvOp::Delete, entry("other", "")));
    assert_eq!(get(&fixture, "k").0, deleted);
}

#[test]
fn delete_tree_matches_by_byte_prefix_and_leaves_one_tombstone() {
    let mut fixture = StoreFixture::new();
    for key in ["foo", "foo/a", "foobar", "fo"] {
        fixture.apply_ok(set(key, "1"));
    }
    let deleted = fixture.apply_ok(kv(KvOp::DeleteTree, entry("foo", "")));
    assert_eq!(names(&fixture, "", ""), ["fo"]);
    assert_eq!(list_index(&fixture, "f"), deleted);
    let table = fixture.apply_ok(set("zzz", "1"));
    assert_eq!(list_index(&fixture, "foo/"), table, "a shorter tombstone does not count for a longer prefix");
    fixture.apply_ok(kv(KvOp::DeleteTree, entry("nothing/here", "")));
    assert_eq!(list_index(&fixture, ""), table, "nothing matched, nothing moved");
}

#[test]
fn deleting_everything_leaves_no_tombstone() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(set("a", "1"));
    let deleted = fixture.apply_ok(kv(KvOp::DeleteTree, entry("", "")));
    let later = fixture.apply_ok(set("b", "1"));
    assert_eq!(list_index(&fixture, "a"), later);
    assert_eq!(fixture.query(|snapshot, ws| snapshot.tombstone_index(ws)), 0);
    assert!(deleted < later);
}

#[test]
fn key_names_are_truncated_at_the_first_separator_after_the_prefix() {
    let mut fixture = StoreFixture::new();
    for key in ["a/", "a/b", "a/c/d", "a/c/e", "b"] {
        fixture.apply_ok(set(key, "1"));
    }
    assert_eq!(names(&fixture, "a/", "/"), ["a/", "a/b", "a/c/"]);
    assert_eq!(names(&fixture, "", "/"), ["a/", "b"]);
    assert_eq!(names(&fixture, "a/c", ""), ["a/c/d", "a/c/e"]);
    assert!(names(&fixture, "x", "/").is_empty());
}

#[test]
fn transaction_only_verbs_are_rejected_as_kv_commands() {
    let mut fixture = StoreFixture::new();
    let outcome = fixture.apply(kv(KvOp::GetTree, entry("", "")));
    assert_eq!(outcome, Outcome::Error("Invalid KVS operation 'get-tree'".into()));
}

#[test]
fn keys_are_described_without_their_values() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(register(node("n")));
    fixture.apply_ok(create(session("n", "s")));
    for (key, value) in [("a/", "1"), ("a/b", "22"), ("a/c/d", "333"), ("a/c/e", "4444"), ("b", "")] {
        fixture.apply_ok(set(key, value));
    }
    let locked = fixture.apply_ok(lock(KvOp::Lock, "a/b", "22", "s"));
    fixture.apply_ok(lock(KvOp::Lock, "b", "", "s"));
    let summarize = |result: (Index, Vec<KeyDescription>)| -> Vec<(String, usize, usize, String)> {
        result.1.into_iter().map(|one| (one.key, one.count, one.size, one.session)).collect()
    };
    let row = |key: &str, count, size, session: &str| (key.to_owned(), count, size, session.to_owned());
    let below = fixture.query(|snapshot, ws| snapshot.kv_describe(ws, "a/", "/", |key| key != "a/c/d"));
    assert_eq!(below.1[1].modify_index, locked);
    assert_eq!(summarize(below), [row("a/", 0, 1, ""), row("a/b", 0, 2, "s"), row("a/c/", 1, 4, "")]);
    let all = fixture.query(|snapshot, ws| snapshot.kv_describe(ws, "", "/", |_| true));
    assert_eq!(summarize(all), [row("a/", 4, 10, ""), row("b", 0, 0, "s")]);
    let held = fixture.query(|snapshot, ws| snapshot.kv_held(ws, "s", ""));
    assert_eq!(summarize(held), [row("a/b", 0, 2, "s"), row("b", 0, 0, "s")]);
    assert_eq!(summarize(fixture.query(|snapshot, ws| snapshot.kv_held(ws, "s", "a/"))), [row("a/b", 0, 2, "s")]);
}
