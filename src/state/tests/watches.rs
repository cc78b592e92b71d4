use super::*;
use futures::FutureExt;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

/// Runs a query and returns its watch set.
fn watch<T>(fixture: &StoreFixture, query: impl Fn(&Snapshot, &mut WatchSet) -> T) -> WatchSet {
    fixture.store.read(|snapshot, ws| drop(query(snapshot, ws))).1
}

fn woken(ws: &WatchSet) -> bool {
    ws.changed().now_or_never().is_some()
}

fn no_filter() -> MetaFilter {
    MetaFilter::new()
}

#[test]
fn a_watched_key_wakes_for_itself_alone() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(set("a", "1"));
    let ws = watch(&fixture, |snapshot, ws| snapshot.kv_get(ws, "a"));
    assert!(!woken(&ws) && ws.is_current());
    fixture.apply_ok(set("ab", "1"));
    fixture.apply_ok(set("a", "1"));
    assert!(!woken(&ws) && ws.is_current());
    fixture.apply_ok(set("a", "2"));
    assert!(woken(&ws) && !ws.is_current());
}

#[test]
fn a_missing_key_is_not_woken_by_a_sibling_but_its_index_is_no_longer_current() {
    let mut fixture = StoreFixture::new();
    let ws = watch(&fixture, |snapshot, ws| snapshot.kv_get(ws, "a"));
    fixture.apply_ok(set("b", "1"));
    assert!(!woken(&ws) && !ws.is_current());
    fixture.apply_ok(set("a", "1"));
    assert!(woken(&ws));
}

#[test]
fn a_prefix_wakes_for_every_key_below_it_and_for_deleted_trees() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(set("app/x/1", "1"));
    let prefixes = ["", "a", "app/", "app/x/1"];
    let sets = prefixes.map(|prefix| watch(&fixture, |snapshot, ws| snapshot.kv_list(ws, prefix)));
    fixture.apply_ok(set("other/1", "1"));
    let other = watch(&fixture, |snapshot, ws| snapshot.kv_list(ws, "other/"));
    fixture.apply_ok(kv(KvOp::DeleteTree, entry("app/x", "")));
    for (ws, prefix) in sets.iter().zip(prefixes) {
        assert!(woken(ws), "{prefix}");
    }
    assert!(!woken(&other));
}

/// The expectations match a real Consul agent's behaviour for the same keys and writes.
#[test]
fn a_prefix_without_keys_wakes_for_the_nearest_branch_that_has_some() {
    let prefixes = ["config/app2/", "config/app1/y", "nothing/", "zeta/2", "zeta/", "config/appz/"];
    let cases: [(&str, &[&str]); 4] = [
        ("config/app1/x", &["config/app2/", "config/app1/y", "nothing/"]),
        ("config/app1/new", &["config/app2/", "config/app1/y", "nothing/"]),
        ("zeta/1", &["nothing/", "zeta/2", "zeta/"]),
        ("other/1", &["nothing/"]),
    ];
    let mut fixture = StoreFixture::new();
    ["config/app1/x", "config/appz/x", "zeta/1"].iter().for_each(|key| _ = fixture.apply_ok(set(key, "1")));
    for (key, expected) in cases {
        let lists = prefixes.map(|prefix| watch(&fixture, |snapshot, ws| snapshot.kv_list(ws, prefix)));
        let names = prefixes.map(|prefix| watch(&fixture, |snapshot, ws| snapshot.kv_keys(ws, prefix, "/", |_| true)));
        fixture.apply_ok(set(key, "2"));
        for sets in [lists, names] {
            let woken: Vec<&str> =
                prefixes.into_iter().zip(&sets).filter(|(_, ws)| woken(ws)).map(|(p, _)| p).collect();
            assert_eq!(woken, expected, "after a write to {key}");
        }
    }
}

#[test]
fn reaped_tombstones_make_listings_stale() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(set("a/1", "1"));
    fixture.apply_ok(set("a/2", "1"));
    let deleted = fixture.apply_ok(kv(KvOp::Delete, entry("a/2", "")));
    let ws = watch(&fixture, |snapshot, ws| snapshot.kv_list(ws, "a/"));
    fixture.apply_ok(Command::TombstoneReap(deleted));
    assert!(!ws.is_current());
}

#[test]
fn a_health_query_wakes_for_its_service_and_nodes_only() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(with_service("n", service("web")));
    fixture.apply_ok(with_service("m", service("db")));
    let health = |fixture: &StoreFixture| {
        watch(fixture, |snapshot, ws| snapshot.check_service_nodes(ws, "Web", &[], &no_filter()))
    };
    let mut ws = health(&fixture);
    for unrelated in [
        with_check("m", check("m", "c", "critical")),
        with_service("m", service("cache")),
        deregister("m", "db", ""),
        set("k", "v"),
    ] {
        fixture.apply_ok(unrelated);
        assert!(!woken(&ws) && ws.is_current());
    }
    for relevant in [
        with_check("n", check("n", "c", "critical")),
        register(RegisterRequest { address: "10.9.9.9".into(), ..node("n") }),
        with_service("m", service("web")),
        deregister("n", "", ""),
        deregister("m", "web", ""),
    ] {
        fixture.apply_ok(relevant);
        assert!(woken(&ws) && !ws.is_current());
        ws = health(&fixture);
    }
    fixture.apply_ok(with_service("x", service("other")));
    assert!(!woken(&ws), "a missing service waits for its registration");
    fixture.apply_ok(with_service("x", service("web")));
    assert!(woken(&ws));
}

#[test]
fn a_catalog_query_sleeps_through_check_flaps_but_is_no_longer_current() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(with_service("n", service("web")));
    let ws = watch(&fixture, |snapshot, ws| snapshot.service_nodes(ws, "web", &[], &no_filter()));
    fixture.apply_ok(with_check("n", check("n", "c", "critical")));
    assert!(!woken(&ws) && !ws.is_current(), "the index moved, the rows did not");
    fixture.apply_ok(register(RegisterRequest { address: "10.9.9.9".into(), ..node("n") }));
    assert!(woken(&ws));
}

#[test]
fn every_other_query_wakes_when_its_result_changes() {
    type Case = (&'static str, fn(&Snapshot, &mut WatchSet), Command);
    let cases: Vec<Case> = vec![
        ("node", |s, ws| drop(s.node_services(ws, "n")), with_service("n", service("x"))),
        ("unknown node", |s, ws| drop(s.node(ws, "fresh")), register(node("FRESH"))),
        ("nodes", |s, ws| drop(s.nodes(ws, &no_filter())), register(node("fresh"))),
        ("services", |s, ws| drop(s.services(ws, &no_filter())), with_service("n", service("x"))),
        ("node checks", |s, ws| drop(s.node_checks(ws, "N")), with_check("n", check("n", "c", "warning"))),
        (
            "service checks",
            |s, ws| drop(s.service_checks(ws, "web", &no_filter())),
            with_check("n", HealthCheck { service_id: "web".into(), ..check("n", "c", "") }),
        ),
        (
            "state",
            |s, ws| drop(s.checks_in_state(ws, "warning", &no_filter())),
            with_check("n", check("n", "c", "warning")),
        ),
        ("kind", |s, ws| drop(s.service_dump(ws, Some(""))), with_check("n", check("n", "c", "warning"))),
        ("dump", |s, ws| drop(s.node_dump(ws)), with_check("n", check("n", "c", "warning"))),
        ("servers", |s, ws| drop(s.servers(ws)), Command::Servers(Default::default())),
        ("session", |s, ws| drop(s.session(ws, "S")), create(session("n", "s"))),
        ("node sessions", |s, ws| drop(s.node_sessions(ws, "n")), create(session("n", "s"))),
        ("sessions", |s, ws| drop(s.sessions(ws)), create(session("n", "s"))),
        ("mesh", |s, ws| drop(s.connect_service_nodes(ws, "web")), {
            let mut native = service("web");
            native.connect.native = true;
            with_service("n", native)
        }),
    ];
    for (name, query, command) in cases {
        let mut fixture = StoreFixture::new();
        fixture.apply_ok(with_service("n", service("web")));
        let ws = watch(&fixture, query);
        fixture.apply_ok(set("unrelated", "v"));
        fixture.apply_ok(register(node("elsewhere-entirely")));
        if !["nodes", "dump", "services"].contains(&name) {
            assert!(!woken(&ws), "{name}");
        }
        fixture.apply_ok(command);
        assert!(woken(&ws) && !ws.is_current(), "{name}");
    }
}

#[test]
fn failed_entry_wakes_no_watcher() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(with_service("n", service("web")));
    let ws = watch(&fixture, |snapshot, ws| snapshot.node_services(ws, "n"));
    let mut request = node("n");
    request.service = Some(Arc::new(service("db")));
    request.check = Some(Arc::new(HealthCheck { service_id: "nope".into(), ..check("n", "c", "") }));
    assert!(matches!(fixture.apply(register(request)), Outcome::Error(_)));
    assert!(!woken(&ws) && ws.is_current());
}

#[test]
fn a_restore_wakes_and_abandons_every_watcher() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(set("a", "1"));
    let mut dump = Vec::new();
    fixture.store.snapshot().write_to(&mut dump).expect("memory");
    let queries: [fn(&Snapshot, &mut WatchSet); 3] = [
        |snapshot, ws| drop(snapshot.kv_get(ws, "a")),
        |snapshot, ws| drop(snapshot.kv_list(ws, "x")),
        |snapshot, ws| drop(snapshot.nodes(ws, &no_filter())),
    ];
    let sets = queries.map(|query| watch(&fixture, query));
    fixture.store.restore(&mut dump.as_slice()).expect("restores");
    assert!(sets.iter().all(|ws| woken(ws) && ws.is_abandoned() && !ws.is_current()));
}

#[test]
fn cells_live_as_long_as_they_are_watched() {
    let mut fixture = StoreFixture::new();
    (0..10).for_each(|i| _ = fixture.apply_ok(set(&format!("p{i}"), "1")));
    let sets: Vec<_> =
        (0..10).map(|i| watch(&fixture, |snapshot, ws| snapshot.kv_list(ws, &format!("p{i}")))).collect();
    let again = watch(&fixture, |snapshot, ws| snapshot.kv_list(ws, "p0"));
    let key = watch(&fixture, |snapshot, ws| snapshot.kv_get(ws, "k"));
    assert_eq!(fixture.store.cell_count(), 11);
    drop(sets);
    assert_eq!(fixture.store.cell_count(), 2);
    fixture.apply_ok(set("p0/x", "1"));
    assert!(woken(&again) && !woken(&key));
    drop((again, key));
    assert_eq!(fixture.store.cell_count(), 0);
}

#[test]
fn a_read_that_is_overtaken_by_a_commit_runs_again() {
    let fixture = StoreFixture::new();
    let mut runs = 0;
    let (row, ws) = fixture.store.read(|snapshot, ws| {
        runs += 1;
        if runs == 1 {
            fixture.store.apply(&[(10, set("k", "v"))]);
        }
        snapshot.kv_get(ws, "k").1
    });
    assert!(row.is_some() && ws.is_current());
    assert_eq!(runs, 2);
}

/// Stress test with concurrent writers and readers: a result that is current is never older than a
/// state that was already visible, and no watcher misses a wakeup.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn no_wakeup_is_lost_and_no_stale_result_is_current() {
    const WRITES: u64 = 3_000;
    let store = Arc::new(Store::new());
    let finished = Arc::new(AtomicBool::new(false));
    let value = |snapshot: &Snapshot, ws: &mut WatchSet| snapshot.kv_get(ws, "k").1.map_or(0, |row| row.modify_index);

    let mut sleepers = Vec::new();
    for _ in 0..8 {
        let store = store.clone();
        sleepers.push(tokio::spawn(async move {
            loop {
                let (seen_index, ws) = store.read(value);
                if seen_index == WRITES {
                    return;
                }
                ws.changed().await;
            }
        }));
    }
    let mut checkers = Vec::new();
    for _ in 0..2 {
        let (store, finished) = (store.clone(), finished.clone());
        checkers.push(tokio::task::spawn_blocking(move || {
            let mut cached = store.read(value);
            while !finished.load(SeqCst) {
                let visible = store.snapshot().kv_get(&mut WatchSet::none(), "k").1.map_or(0, |row| row.modify_index);
                if cached.1.is_current() {
                    assert!(cached.0 >= visible, "{} was already visible, {} called itself current", visible, cached.0);
                } else {
                    cached = store.read(value);
                }
            }
        }));
    }
    let writer = store.clone();
    tokio::task::spawn_blocking(move || {
        for index in 1..=WRITES {
            writer.apply(&[(index, set("k", &index.to_string()))]);
            if index % 64 == 0 {
                std::thread::yield_now();
            }
        }
    })
    .await
    .expect("writes");
    let all = futures::future::join_all(sleepers);
    tokio::time::timeout(std::time::Duration::from_secs(30), all).await.expect("a sleeper missed the last write");
    finished.store(true, SeqCst);
    for checker in checkers {
        checker.await.expect("no stale result");
    }
}
