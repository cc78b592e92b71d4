use super::*;
use tribune_types::ca::{CaConfiguration, CaOp, CaProviderState, CaRequest, CaRoot};

fn ca(op: CaOp, change: impl FnOnce(&mut CaRequest)) -> Command {
    let mut request = CaRequest { op, ..CaRequest::default() };
    change(&mut request);
    Command::Ca(Box::new(request))
}

fn root(id: &str, active: bool) -> CaRoot {
    CaRoot { id: id.into(), active, ..CaRoot::default() }
}

fn set_roots(index: Index, roots: Vec<CaRoot>) -> Command {
    ca(CaOp::SetRoots, |request| (request.index, request.roots) = (index, Some(roots)))
}

fn config(provider: &str, modify_index: Index) -> CaConfiguration {
    CaConfiguration { provider: provider.into(), modify_index, ..CaConfiguration::default() }
}

fn set_config(config: CaConfiguration) -> Command {
    ca(CaOp::SetConfig, |request| request.config = Some(config))
}

#[test]
fn roots_are_replaced_as_a_set_with_check_and_set() {
    let mut fixture = StoreFixture::new();
    let first = fixture.apply_ok(set_roots(0, vec![root("a", true)]));
    assert_eq!(fixture.apply(set_roots(0, vec![root("b", true)])), Outcome::Bool(false));
    for wrong in [vec![], vec![root("b", false)], vec![root("a", true), root("b", true)]] {
        let error = fixture.apply(set_roots(first, wrong));
        assert_eq!(error, Outcome::Error("there must be exactly one active CA root".into()));
    }
    let second = fixture.apply_ok(set_roots(first, vec![root("a", false), root("b", true)]));
    let (index, roots) = fixture.query(|state, ws| state.ca_roots(ws));
    let rows: Vec<_> = roots.iter().map(|root| (root.id.as_str(), root.create_index, root.modify_index)).collect();
    assert_eq!((index, rows), (second, vec![("a", first, second), ("b", second, second)]));
    fixture.apply_ok(set_roots(second, vec![root("b", true)]));
    assert_eq!(fixture.query(|state, ws| state.ca_roots(ws)).1.len(), 1);
}

#[test]
fn config_update_keeps_the_cluster_id_and_bumps_the_roots_index() {
    let mut fixture = StoreFixture::new();
    let first = fixture.apply_ok(set_config(CaConfiguration { cluster_id: "id".into(), ..config("consul", 0) }));
    let second = fixture.apply_ok(set_config(config("consul", first)));
    assert_eq!(fixture.apply(set_config(config("vault", first))), Outcome::Bool(false));
    let stored = fixture.store.snapshot().ca_config().expect("stored");
    assert_eq!((stored.cluster_id.as_str(), stored.create_index, stored.modify_index), ("id", first, second));
    assert_eq!(fixture.index_of(|state, ws| state.ca_roots(ws)), second);
    // The roots and the configuration are set together or not at all.
    let both = |index, modify_index| {
        ca(CaOp::SetRootsConfig, |request| {
            (request.index, request.roots) = (index, Some(vec![root("a", true)]));
            request.config = Some(config("consul", modify_index));
        })
    };
    assert_eq!(fixture.apply(both(0, first)), Outcome::Bool(false));
    assert_eq!(fixture.apply(both(7, second)), Outcome::Bool(false));
    assert!(fixture.query(|state, ws| state.ca_roots(ws)).1.is_empty());
    fixture.apply_ok(both(0, second));
    assert_eq!(fixture.query(|state, ws| state.ca_roots(ws)).1.len(), 1);
}

#[test]
fn serial_numbers_are_unique_across_a_restore() {
    let mut fixture = StoreFixture::new();
    let number = |fixture: &mut StoreFixture, command| match fixture.apply(command) {
        Outcome::Number(number) => number,
        other => panic!("{other:?}"),
    };
    let serial = || ca(CaOp::IncrementProviderSerial, |_| {});
    let first = number(&mut fixture, serial());
    let second = number(&mut fixture, Command::CaLeaf(Default::default()));
    assert_eq!((second, fixture.store.snapshot().ca_leaf_index()), (first + 1, fixture.index));
    let state = CaProviderState { id: "s".into(), private_key: "key".into(), ..CaProviderState::default() };
    fixture.apply_ok(ca(CaOp::SetProviderState, |request| request.provider_state = Some(state.clone())));
    let mut dump = Vec::new();
    fixture.store.snapshot().write_to(&mut dump).expect("memory");
    fixture.store.restore(&mut &dump[..]).expect("restores");
    assert_eq!(number(&mut fixture, serial()), second + 1);
    assert_eq!(fixture.store.snapshot().ca_states()[0].private_key, "key");
    fixture.apply_ok(ca(CaOp::DeleteProviderState, |request| request.provider_state = Some(state)));
    assert!(fixture.store.snapshot().ca_states().is_empty());
    assert!(matches!(fixture.apply(ca(CaOp::Nothing, |_| {})), Outcome::Error(_)));
}

#[test]
fn readers_of_the_roots_wake_when_roots_or_the_configuration_change() {
    let mut fixture = StoreFixture::new();
    let watch = |fixture: &StoreFixture| fixture.store.read(|state, ws| state.ca_roots(ws)).1;
    let before = watch(&fixture);
    fixture.apply_ok(set_config(config("consul", 0)));
    assert!(!before.is_current());
    let before = watch(&fixture);
    fixture.apply_ok(set_roots(0, vec![root("a", true)]));
    assert!(!before.is_current());
}
