//! The cluster version, checkpoints and the state hash.

use super::snapshots::{acl_archive, dump, restored};
use super::*;
use futures::FutureExt;
use tribune_peering::Peering;
use tribune_peering::requests::{ImportRequest, PeeringWrite};
use tribune_types::replicas::ReplicaMismatch;

fn mismatch() -> Command {
    Command::ReplicaMismatches(vec![ReplicaMismatch { node: "n2".into(), ..Default::default() }])
}

#[test]
fn the_hash_names_the_table_that_differs() {
    let hash = |value| {
        let mut fixture = StoreFixture::new();
        fixture.apply_ok(with_service("n", service("web")));
        fixture.apply_ok(set("k", value));
        fixture.store.snapshot().hash()
    };
    assert_eq!(hash("a"), hash("a"));
    let (a, b) = (hash("a"), hash("b"));
    assert_ne!(a.total, b.total);
    let differing: Vec<_> = a.tables.keys().filter(|name| a.tables[*name] != b.tables[*name]).collect();
    assert_eq!(differing, ["kv"]);
}

#[test]
fn the_hash_survives_a_snapshot() {
    let mut fixture = StoreFixture { store: restored(&acl_archive()), index: 1000 };
    fixture.apply_ok(Command::ClusterVersion(version::REPLICA_CHECK));
    fixture.apply_ok(mismatch());
    let restarted = restored(&dump(&fixture.store)).snapshot();
    assert_eq!(restarted.hash(), fixture.store.snapshot().hash());
    assert_eq!(restarted.cluster_version(), version::REPLICA_CHECK);
    assert_eq!(restarted.replica_mismatches(&mut WatchSet::none()).1.len(), 1);
}

#[test]
fn a_checkpoint_is_the_state_at_its_index_even_inside_a_batch() {
    let check = || Command::ReplicaCheck("nonce".into());
    let (batched, single) = (Store::new(), Store::new());
    let outcomes = batched.apply(&[(10, set("k", "a")), (11, check()), (12, set("k", "b"))]);
    assert_eq!(outcomes[1], Outcome::Number(11));
    single.apply(&[(10, set("k", "a")), (11, check())]);
    let checkpoint = batched.next_checkpoint().now_or_never().expect("a checkpoint");
    assert_eq!((checkpoint.nonce.as_str(), checkpoint.state.hash()), ("nonce", single.snapshot().hash()));
    assert!(batched.next_checkpoint().now_or_never().is_none(), "the store no longer pins that state");
}

#[test]
fn the_version_never_decreases_and_follows_from_the_commands() {
    let mut fixture = StoreFixture::new();
    assert_eq!(fixture.store.snapshot().cluster_version(), version::BASE);
    fixture.apply_ok(mismatch());
    fixture.apply_ok(Command::ClusterVersion(version::BASE));
    assert_eq!(fixture.store.snapshot().cluster_version(), version::REPLICA_CHECK);
}

#[test]
fn restoring_an_archive_keeps_the_version_and_clears_mismatches() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(mismatch());
    let newer = dump(&fixture.store);
    for archive in [acl_archive(), newer.clone()] {
        fixture.apply_ok(mismatch());
        fixture.store.restore_archive(&mut &archive[..]).expect("restores");
        let state = fixture.store.snapshot();
        assert_eq!(state.cluster_version(), version::REPLICA_CHECK);
        assert_eq!(state.replica_mismatches(&mut WatchSet::none()).1, []);
    }
    let older = Store::new();
    older.restore_archive(&mut &newer[..]).expect("restores");
    assert_eq!(older.snapshot().cluster_version(), version::BASE);
}

#[test]
fn a_snapshot_of_a_newer_cluster_is_rejected() {
    let newer = version::SUPPORTED.max + 1;
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(Command::ClusterVersion(newer));
    let snapshot = dump(&fixture.store);
    assert_eq!(cluster_version_of(&mut &snapshot[..]).expect("a header"), newer);
    assert_eq!(cluster_version_of(&mut &acl_archive()[..]).expect("a header"), version::BASE);
    let error = Store::new().restore(&mut &snapshot[..]).expect_err("too new");
    assert!(matches!(error, RestoreError::Version(UnsupportedVersion { cluster, .. }) if cluster == newer));
}

#[test]
fn an_empty_import_has_the_same_index_after_a_restart() {
    let mut fixture = StoreFixture::new();
    let peering = Peering { id: "id".into(), name: "east".into(), ..Default::default() };
    fixture.apply_ok(Command::Peering(Box::new(PeeringWrite { peering, ..Default::default() })));
    let import = ImportRequest { peer_id: "id".into(), service: "web".into(), ..Default::default() };
    fixture.apply_ok(Command::Import(Box::new(import)));
    let index = |store: &Store| {
        let ws = &mut WatchSet::none();
        store.snapshot().peer_catalog(ws, "east").services(ws, &MetaFilter::new()).0
    };
    assert_eq!(index(&restored(&dump(&fixture.store))), index(&fixture.store));
}

#[test]
fn the_hash_of_a_recorded_state_changes_only_with_the_hash_format() {
    let hash = restored(&acl_archive()).snapshot().hash();
    let advice = "servers of two releases would report a mismatch: increment HASH_FORMAT and update this test";
    assert_eq!((hash.format, &hash.total[..16]), (1, "7209a2fa81007579"), "{advice}");
}
