use super::snapshots::{dump, restored};
use super::*;
use tribune_peering::requests::{ImportRequest, PeeringWrite, SecretsChange, SecretsOp};
use tribune_peering::{Peering, PeeringState, TrustBundle};
use tribune_types::{CheckServiceNode, ErrorKind, Node};

fn peering(name: &str) -> Peering {
    let mut row = Peering { id: format!("id-of-{name}"), name: name.into(), ..Peering::default() };
    row.set_state(PeeringState::Pending);
    row
}

fn write(peering: Peering) -> Command {
    Command::Peering(Box::new(PeeringWrite { peering, secrets: None }))
}

fn secrets(op: SecretsOp, establishment: &str, stream: &str) -> Command {
    let (establishment, stream) = (establishment.into(), stream.into());
    Command::PeeringSecrets(SecretsChange { op, peer_id: "id-of-east".into(), establishment, stream })
}

fn instance(node_name: &str, service: NodeService) -> CheckServiceNode {
    let overall = HealthCheck { service_id: service.id.clone(), ..check(node_name, "overall", "passing") };
    CheckServiceNode {
        node: Arc::new(Node { node: node_name.into(), address: "10.1.0.1".into(), ..Node::default() }),
        service: Arc::new(service),
        checks: vec![Arc::new(overall)],
    }
}

fn import(service: &str, instances: Vec<CheckServiceNode>) -> Command {
    let request =
        ImportRequest { peer_id: "id-of-east".into(), service: service.into(), instances, ..Default::default() };
    Command::Import(Box::new(request))
}

fn proxy() -> NodeService {
    let mut row = NodeService { kind: "connect-proxy".into(), ..service("web-sidecar-proxy") };
    row.proxy.destination_service_name = "web".into();
    row
}

fn names(fixture: &StoreFixture, peer: &str) -> Vec<String> {
    let snapshot = fixture.store.snapshot().peer_catalog(&mut WatchSet::none(), peer);
    snapshot.service_names(&mut WatchSet::none()).1
}

#[test]
fn an_import_writes_only_the_last_version_of_a_node() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(write(peering("east")));
    let instance_at = |id: &str, address: &str| {
        let mut row = instance("n", NodeService { id: id.into(), ..service("web") });
        Arc::make_mut(&mut row.node).address = address.into();
        row
    };
    let mut stored = || {
        fixture.apply_ok(import("web", vec![instance_at("a", "127.0.0.1"), instance_at("b", "127.0.0.2")]));
        let catalog = fixture.store.snapshot().peer_catalog(&mut WatchSet::none(), "east");
        catalog.tables().node("n").map(|node| (node.address.clone(), node.modify_index)).expect("the node")
    };
    let first = stored();
    assert_eq!(first.0, "127.0.0.2");
    assert_eq!(stored(), first, "the same import does not write the node again");
}

#[test]
fn only_the_latest_peering_token_is_valid_and_only_once() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(write(peering("east")));
    fixture.apply_ok(secrets(SecretsOp::Generate, "first", ""));
    fixture.apply_ok(secrets(SecretsOp::Generate, "second", ""));
    let denied = |outcome: Outcome| matches!(outcome, Outcome::Error(error) if error.is(ErrorKind::PermissionDenied));
    assert!(denied(fixture.apply(secrets(SecretsOp::Exchange, "first", "a"))), "a later token has replaced it");
    assert!(denied(fixture.apply(secrets(SecretsOp::Exchange, "", "a"))));
    fixture.apply_ok(secrets(SecretsOp::Exchange, "second", "a"));
    assert!(denied(fixture.apply(secrets(SecretsOp::Exchange, "second", "b"))), "it was used");
    assert!(denied(fixture.apply(secrets(SecretsOp::Promote, "", "b"))));
    fixture.apply_ok(secrets(SecretsOp::Promote, "", "a"));
    let stored = fixture.store.snapshot().peering_secrets("id-of-east").expect("secrets");
    let stream = stored.stream.as_ref().expect("a stream secret");
    assert_eq!((stream.active.as_str(), stream.pending.as_str(), &stored.establishment), ("a", "", &None));
}

#[test]
fn a_peering_keeps_its_id_and_its_direction() {
    let mut fixture = StoreFixture::new();
    let created = fixture.apply_ok(write(peering("east")));
    fixture.apply_ok(write(peering("east")));
    let row = fixture.query(|snapshot, ws| snapshot.peering(ws, "east")).1.expect("a row");
    assert_eq!((row.create_index, row.modify_index), (created, fixture.index));
    let dialed = Peering { peer_server_addresses: vec!["a:1".into()], ..peering("east") };
    for bad in
        [Peering { id: "other".into(), ..peering("east") }, dialed, Peering { name: "west".into(), ..peering("east") }]
    {
        assert!(matches!(fixture.apply(write(bad)), Outcome::Error(_)));
    }
}

#[test]
fn imported_services_stay_in_the_catalog_of_their_peer() {
    let mut fixture = StoreFixture::new();
    let local_index = fixture.apply_ok(with_service("n", service("web")));
    fixture.apply_ok(write(peering("east")));
    fixture.apply_ok(import("web", vec![instance("n", service("web")), instance("m", service("web"))]));
    assert_eq!(
        fixture.query(|snapshot, ws| snapshot.check_service_nodes(ws, "web", &[], &Default::default())).1.len(),
        1
    );
    assert_eq!(
        fixture.index_of(|snapshot, ws| snapshot.service_names(ws)),
        local_index,
        "no index of this cluster moves"
    );
    let peer = fixture.store.snapshot().peer_catalog(&mut WatchSet::none(), "east");
    let rows = peer.check_service_nodes(&mut WatchSet::none(), "web", &[], &Default::default()).1;
    assert!(rows.len() == 2 && rows.iter().all(|row| row.node.peer_name == "east" && row.service.peer_name == "east"));
    // An instance that is no longer listed is deleted with its node.
    fixture.apply_ok(import("web", vec![instance("m", service("web"))]));
    let peer = fixture.store.snapshot().peer_catalog(&mut WatchSet::none(), "east");
    assert_eq!(peer.nodes(&mut WatchSet::none(), &Default::default()).1.len(), 1);
    assert!(fixture.store.snapshot().node_by_name("n").is_some(), "the node of this cluster with the same name stays");
    assert!(matches!(fixture.apply(import("web", vec![instance("m", service("db"))])), Outcome::Error(_)));
}

#[test]
fn watch_on_an_imported_service_fires_on_import_and_deletion() {
    let mut fixture = StoreFixture::new();
    let read = |fixture: &StoreFixture| {
        fixture.store.read(|snapshot, ws| {
            let peer = snapshot.peer_catalog(ws, "east");
            let (index, rows) = peer.check_service_nodes(ws, "web", &[], &Default::default());
            (index, rows.len())
        })
    };
    fixture.apply_ok(write(peering("east")));
    let ((first, _), watch) = read(&fixture);
    fixture.apply_ok(import("web", vec![instance("m", service("web"))]));
    assert!(!watch.is_current());
    let ((second, count), watch) = read(&fixture);
    assert!(second > first && count == 1);
    fixture.apply_ok(Command::PeeringDelete("id-of-east".into()));
    assert!(!watch.is_current());
    let ((third, count), _) = read(&fixture);
    assert!(third > second && count == 0, "the index goes on: {second} {third}");
}

#[test]
fn imported_services_get_and_release_their_own_virtual_ips() {
    let mut fixture = StoreFixture::new();
    let mut local_proxy = proxy();
    local_proxy.id = "own".into();
    fixture.apply_ok(with_service("n", local_proxy));
    fixture.apply_ok(write(peering("east")));
    fixture.apply_ok(import("web-sidecar-proxy", vec![instance("m", proxy())]));
    let address = |fixture: &StoreFixture, peer: &str| {
        let row = fixture.query(|snapshot, ws| snapshot.virtual_ip(ws, peer, "web")).1;
        row.and_then(|row| row.address()).map(|address| address.to_string())
    };
    assert_eq!(
        (address(&fixture, ""), address(&fixture, "east")),
        (Some("240.0.0.1".into()), Some("240.0.0.2".into()))
    );
    fixture.apply_ok(Command::PeeringTerminate("id-of-east".into()));
    assert_eq!((address(&fixture, "").is_some(), address(&fixture, "east")), (true, None));
}

#[test]
fn terminating_a_peering_removes_its_imported_data() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(write(peering("east")));
    fixture.apply_ok(secrets(SecretsOp::Establish, "", "a"));
    fixture.apply_ok(Command::TrustBundle(Box::new(TrustBundle { peer_name: "east".into(), ..Default::default() })));
    fixture.apply_ok(import("web", vec![instance("m", service("web"))]));
    fixture.apply_ok(Command::PeeringTerminate("id-of-east".into()));
    let row = fixture.query(|snapshot, ws| snapshot.peering(ws, "east")).1.expect("the row stays visible to operators");
    assert_eq!(row.state(), PeeringState::Terminated);
    assert!(names(&fixture, "east").is_empty());
    assert!(fixture.query(|snapshot, ws| snapshot.trust_bundles(ws)).1.is_empty());
    assert!(fixture.store.snapshot().peering_secrets("id-of-east").is_none());
    // Updates that were still in flight are ignored.
    fixture.apply_ok(import("web", vec![instance("m", service("web"))]));
    fixture.apply_ok(Command::TrustBundle(Box::new(TrustBundle { peer_name: "east".into(), ..Default::default() })));
    assert!(
        names(&fixture, "east").is_empty() && fixture.query(|snapshot, ws| snapshot.trust_bundles(ws)).1.is_empty()
    );
    fixture.apply_ok(Command::PeeringDelete("id-of-east".into()));
    assert!(fixture.query(|snapshot, ws| snapshot.peerings(ws)).1.is_empty());
}

#[test]
fn a_snapshot_holds_peerings_and_what_was_imported() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(write(peering("east")));
    fixture.apply_ok(secrets(SecretsOp::Establish, "", "a"));
    fixture.apply_ok(Command::TrustBundle(Box::new(TrustBundle { peer_name: "east".into(), ..Default::default() })));
    fixture.apply_ok(import("web-sidecar-proxy", vec![instance("m", proxy())]));
    fixture.apply_ok(import("web", vec![instance("m", service("web"))]));
    let state = dump(&fixture.store);
    let store = restored(&state);
    assert_eq!(dump(&store), state);
    let (before, after) = (fixture.store.snapshot(), store.snapshot());
    let none = &mut WatchSet::none();
    assert_eq!(before.peerings(none), after.peerings(none));
    assert_eq!(before.trust_bundles(none), after.trust_bundles(none));
    assert_eq!(before.peering_secrets("id-of-east"), after.peering_secrets("id-of-east"));
    let read = |snapshot: &Snapshot| {
        let none = &mut WatchSet::none();
        snapshot.peer_catalog(none, "east").check_service_nodes(none, "web", &[], &Default::default())
    };
    assert_eq!(read(&before), read(&after));
}

/// Rows of a snapshot of Consul 1.21.4: a peering that was given a token, its secrets, and a node
/// of the peer.
#[test]
fn reads_peering_rows_written_by_consul() {
    let peering =
        b"\n\x05id-02\x12\x04west0\x02:\x05id-01B\x03pemJ\x06serverR\x0e127.0.0.1:8503X\x3a`@\x8a\x01\x05\x12\x03dc1";
    let secrets = b"\n\x05id-02\x1a\x03\n\x01s";
    let row: Peering = prost::Message::decode(&peering[..]).expect("a peering");
    assert_eq!((row.name.as_str(), row.state(), row.peer_id.as_str()), ("west", PeeringState::Establishing, "id-01"));
    assert_eq!((row.create_index, row.modify_index, row.dials()), (58, 64, true));
    assert_eq!(row.remote.expect("a remote").datacenter, "dc1");
    let secrets: tribune_peering::PeeringSecrets = prost::Message::decode(&secrets[..]).expect("secrets");
    assert_eq!(secrets.stream.expect("a stream secret").active, "s");
}
