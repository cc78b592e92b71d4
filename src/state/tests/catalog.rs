use super::*;
use tribune_types::check::SERF_CHECK;
use tribune_types::service::{ConnectProxyConfig, ServiceConnect};

const OLD: &str = "11111111-1111-1111-1111-111111111111";
const NEW: &str = "22222222-2222-2222-2222-222222222222";

fn no_filter() -> MetaFilter {
    MetaFilter::new()
}

fn nodes_index(fixture: &StoreFixture) -> Index {
    fixture.index_of(|snapshot, ws| snapshot.nodes(ws, &no_filter()))
}

fn services_index(fixture: &StoreFixture) -> Index {
    fixture.index_of(|snapshot, ws| snapshot.services(ws, &no_filter()))
}

fn checks_index(fixture: &StoreFixture) -> Index {
    fixture.index_of(|snapshot, ws| snapshot.checks_in_state(ws, "any", &no_filter()))
}

fn health_index(fixture: &StoreFixture, name: &str) -> Index {
    fixture.index_of(|snapshot, ws| snapshot.check_service_nodes(ws, name, &[], &no_filter()))
}

fn instances(fixture: &StoreFixture, name: &str, tags: &[&str]) -> (Index, usize) {
    let tags: Vec<String> = tags.iter().map(|tag| tag.to_string()).collect();
    let (index, rows) = fixture.query(|snapshot, ws| snapshot.service_nodes(ws, name, &tags, &no_filter()));
    (index, rows.len())
}

fn with_id(name: &str, id: &str) -> RegisterRequest {
    RegisterRequest { id: id.into(), ..node(name) }
}

fn proxy(id: &str, name: &str, destination: &str) -> NodeService {
    let config = ConnectProxyConfig { destination_service_name: destination.into(), ..Default::default() };
    NodeService { kind: "connect-proxy".into(), id: id.into(), proxy: config.into(), ..service(name) }
}

#[test]
fn identical_registration_changes_no_index() {
    let mut fixture = StoreFixture::new();
    let first = fixture.apply_ok(with_service("n", service("web")));
    let checked = fixture.apply_ok(with_check("n", check("n", "c", "passing")));
    fixture.apply_ok(with_service("N", service("web")));
    fixture.apply_ok(with_check("n", check("n", "c", "passing")));
    assert_eq!((nodes_index(&fixture), services_index(&fixture)), (first, first));
    assert_eq!((health_index(&fixture, "web"), checks_index(&fixture)), (checked, checked));
}

#[test]
fn node_change_bumps_service_health_but_not_the_services_table() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(with_service("other", service("db")));
    let registered = fixture.apply_ok(with_service("n", service("web")));
    let moved = fixture.apply_ok(register(RegisterRequest { address: "10.0.0.9".into(), ..node("n") }));
    assert_eq!(health_index(&fixture, "WEB"), moved);
    assert_eq!(nodes_index(&fixture), moved);
    assert_eq!(services_index(&fixture), registered);
    assert!(health_index(&fixture, "db") < registered, "services on other nodes stay");
    let row = fixture.query(|snapshot, ws| snapshot.node(ws, "n")).1.expect("stored");
    assert_eq!((row.create_index, row.modify_index), (registered, moved));
}

#[test]
fn skip_node_update_leaves_the_node_unchanged() {
    let mut fixture = StoreFixture::new();
    let first = fixture.apply_ok(register(node("n")));
    let other = RegisterRequest { address: "10.0.0.9".into(), skip_node_update: true, ..node("n") };
    fixture.apply_ok(register(other.clone()));
    assert_eq!(nodes_index(&fixture), first);
    fixture.apply_ok(register(RegisterRequest { node: "fresh".into(), ..other }));
    assert!(fixture.store.snapshot().node_by_name("FRESH").is_some(), "a missing node is created all the same");
}

#[test]
fn check_output_bumps_health_and_checks_but_not_services_or_nodes() {
    let mut fixture = StoreFixture::new();
    let registered = fixture.apply_ok(with_service("n", service("web")));
    let web_check = HealthCheck { service_id: "web".into(), ..check("n", "c", "passing") };
    fixture.apply_ok(with_check("n", web_check.clone()));
    let changed_index = fixture.apply_ok(with_check("n", HealthCheck { output: "slow".into(), ..web_check }));
    assert_eq!((health_index(&fixture, "web"), checks_index(&fixture)), (changed_index, changed_index));
    assert_eq!((services_index(&fixture), nodes_index(&fixture)), (registered, registered));
}

#[test]
fn a_service_check_touches_its_own_service_and_a_node_check_all_on_the_node() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(with_service("n", service("web")));
    let db = fixture.apply_ok(with_service("n", service("db")));
    let web = fixture.apply_ok(with_check("n", HealthCheck { service_id: "web".into(), ..check("n", "c", "passing") }));
    assert_eq!((health_index(&fixture, "web"), health_index(&fixture, "db")), (web, db));
    let both = fixture.apply_ok(with_check("n", check("n", "node-check", "passing")));
    assert_eq!((health_index(&fixture, "web"), health_index(&fixture, "db")), (both, both));
    let rows = fixture.query(|snapshot, ws| snapshot.check_service_nodes(ws, "web", &[], &no_filter())).1;
    let ids: Vec<_> = rows[0].checks.iter().map(|check| check.check_id.as_str()).collect();
    assert_eq!(ids, ["node-check", "c"], "those of the node come first");
}

#[test]
fn deleting_a_node_check_also_bumps_the_services_table() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(with_service("n", service("web")));
    fixture.apply_ok(with_check("n", check("n", "c", "passing")));
    let deleted = fixture.apply_ok(deregister("n", "", "c"));
    assert_eq!(services_index(&fixture), deleted);
    assert_eq!(health_index(&fixture, "web"), deleted);
}

#[test]
fn a_service_that_lost_its_last_instance_has_the_extinction_index() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(with_service("n", service("web")));
    fixture.apply_ok(with_service("n", service("db")));
    assert_eq!(instances(&fixture, "never", &[]), (fixture.index, 0), "the tables, before any extinction");
    let removed_index = fixture.apply_ok(deregister("n", "web", ""));
    fixture.apply_ok(with_service("n", service("cache")));
    assert_eq!(instances(&fixture, "web", &[]), (removed_index, 0));
    assert_eq!(instances(&fixture, "never", &[]), (removed_index, 0));
    assert_eq!(health_index(&fixture, "web"), removed_index);
    assert_eq!(checks_index(&fixture), removed_index, "moved by the removal though it had no check");
}

#[test]
fn removing_one_of_several_instances_bumps_the_service() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(with_service("n", service("web")));
    fixture.apply_ok(with_service("m", service("web")));
    let removed_index = fixture.apply_ok(deregister("n", "web", ""));
    fixture.apply_ok(register(node("elsewhere")));
    assert_eq!(instances(&fixture, "web", &[]), (removed_index, 1));
}

#[test]
fn a_tag_filter_without_a_match_still_reports_the_services_index() {
    let mut fixture = StoreFixture::new();
    let tagged = NodeService { tags: Some(vec!["Primary".into(), "v1".into()]), ..service("web") };
    let registered = fixture.apply_ok(with_service("n", tagged));
    fixture.apply_ok(register(node("elsewhere")));
    assert_eq!(instances(&fixture, "web", &["primary", "V1"]), (registered, 1), "tags are compared without case");
    assert_eq!(instances(&fixture, "web", &["v1", "v2"]), (registered, 0));
}

#[test]
fn an_instance_that_changes_its_name_leaves_its_former_service() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(with_service("n", service("old")));
    let renamed = fixture.apply_ok(with_service("n", NodeService { id: "old".into(), ..service("new") }));
    fixture.apply_ok(register(node("elsewhere")));
    assert_eq!(instances(&fixture, "old", &[]), (renamed, 0));
    assert_eq!(instances(&fixture, "new", &[]), (renamed, 1));
    assert_eq!(fixture.store.snapshot().usage().services, 1);
}

#[test]
fn a_registration_with_a_bad_check_stores_nothing_of_it() {
    let mut fixture = StoreFixture::new();
    let before = fixture.apply_ok(register(node("first")));
    let mut request = node("n");
    request.service = Some(Arc::new(service("web")));
    request.checks = Some(vec![Arc::new(HealthCheck { service_id: "nope".into(), ..check("n", "c", "") })]);
    let error = "failed inserting check: Missing service registration on node \"n\"";
    assert_eq!(fixture.apply(register(request.clone())), Outcome::Error(error.into()));
    assert!(fixture.store.snapshot().node_by_name("n").is_none());
    assert_eq!((nodes_index(&fixture), services_index(&fixture)), (before, 0));
    request.checks = Some(vec![Arc::new(check("other", "c", ""))]);
    let error = "check node \"other\" does not match node \"n\"";
    assert_eq!(fixture.apply(register(request)), Outcome::Error(error.into()));
    assert_eq!(fixture.store.snapshot().last_index(), fixture.index, "the raft index is consumed all the same");
}

#[test]
fn a_name_is_reserved_while_the_other_nodes_gossip_health_is_not_critical() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(register(with_id("n", OLD)));
    fixture.apply_ok(with_check_of(with_id("n", OLD), check("n", SERF_CHECK, "passing")));
    let error = format!(
        "failed inserting node: Error while renaming Node ID: {NEW:?}: \
         Node name n is reserved by node {OLD} with name n (10.0.0.1)"
    );
    assert_eq!(fixture.apply(register(with_id("n", NEW))), Outcome::Error(error.into()));
    fixture.apply_ok(with_check_of(with_id("n", OLD), check("n", SERF_CHECK, "critical")));
    fixture.apply_ok(register(with_id("n", NEW)));
    let row = fixture.query(|snapshot, ws| snapshot.node(ws, "n")).1.expect("stored");
    assert_eq!((row.id.as_str(), row.create_index), (NEW, 10), "the row is taken over");
    assert!(fixture.query(|snapshot, ws| snapshot.node(ws, "1111")).1.is_none(), "the old ID is removed");
}

fn with_check_of(mut request: RegisterRequest, check: HealthCheck) -> Command {
    request.check = Some(Arc::new(check));
    register(request)
}

#[test]
fn rename_to_the_name_of_a_live_node_is_rejected() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(with_check_of(with_id("taken", OLD), check("taken", SERF_CHECK, "passing")));
    fixture.apply_ok(register(with_id("n", NEW)));
    let error = format!(
        "failed inserting node: Error while renaming Node ID: {NEW:?} (10.0.0.1): \
         Node name taken is reserved by node {OLD} with name taken (10.0.0.1)"
    );
    assert_eq!(fixture.apply(register(with_id("taken", NEW))), Outcome::Error(error.into()));
    assert!(fixture.store.snapshot().node_by_name("n").is_some());
}

#[test]
fn node_without_an_id_adopts_the_registered_one() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(with_check("n", check("n", SERF_CHECK, "passing")));
    fixture.apply_ok(register(with_id("n", NEW)));
    assert_eq!(fixture.store.snapshot().node_by_name("n").expect("stored").id, NEW);
}

#[test]
fn renamed_node_loses_its_services_and_keeps_its_create_index() {
    let mut fixture = StoreFixture::new();
    let created = fixture.apply_ok(register(with_id("before", OLD)));
    let mut with_web = with_id("before", OLD);
    with_web.service = Some(Arc::new(service("web")));
    fixture.apply_ok(register(with_web));
    fixture.apply_ok(create(session("before", "s")));
    let renamed = fixture.apply_ok(register(with_id("after", OLD)));
    let row = fixture.store.snapshot().node_by_name("after").expect("stored");
    assert_eq!((row.create_index, row.modify_index), (created, renamed));
    assert!(fixture.store.snapshot().node_by_name("before").is_none());
    assert_eq!(instances(&fixture, "web", &[]), (renamed, 0));
    assert!(fixture.query(|snapshot, ws| snapshot.sessions(ws)).1.is_empty());
}

#[test]
fn nodes_are_found_by_an_id_prefix_that_is_unique_and_long_enough() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(register(with_id("a", "1abc0000-0000-0000-0000-000000000000")));
    let second = fixture.apply_ok(register(with_id("b", "1abd0000-0000-0000-0000-000000000000")));
    let lookup = |text: &str| {
        let (index, node) = fixture.query(|snapshot, ws| snapshot.node_services(ws, text));
        (index, node.map(|(node, _)| node.node.clone()))
    };
    assert_eq!(lookup("1ABD"), (second, Some("b".into())));
    assert_eq!(lookup("1abd0"), (second, Some("b".into())), "an odd last digit is ignored");
    assert_eq!(lookup("1a"), (0, None), "ambiguous");
    assert_eq!(lookup("1"), (0, None), "too short");
    assert_eq!(lookup("unknown"), (0, None));
}

#[test]
fn an_unknown_node_has_the_index_of_the_last_removal() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(register(node("gone")));
    let kept_index = fixture.apply_ok(register(node("kept")));
    let removed = fixture.apply_ok(deregister("gone", "", ""));
    assert_eq!(fixture.index_of(|snapshot, ws| snapshot.node_services(ws, "gone")), removed);
    assert_eq!(fixture.index_of(|snapshot, ws| snapshot.node_services(ws, "x")), 0, "too short for an id");
    assert_eq!(nodes_index(&fixture), removed);
    assert_eq!(fixture.index_of(|snapshot, ws| snapshot.node(ws, "kept")), kept_index);
}

#[test]
fn deregistering_a_missing_object_is_a_no_op() {
    let mut fixture = StoreFixture::new();
    let first = fixture.apply_ok(with_service("n", service("web")));
    for removal in [deregister("x", "", ""), deregister("n", "x", ""), deregister("n", "", "x")] {
        fixture.apply_ok(removal);
    }
    assert_eq!((nodes_index(&fixture), services_index(&fixture)), (first, first));
}

#[test]
fn a_check_copies_name_and_tags_of_its_service_when_it_is_stored() {
    let mut fixture = StoreFixture::new();
    let tagged = |tag: &str| NodeService { tags: Some(vec![tag.into()]), ..service("web") };
    fixture.apply_ok(with_service("n", tagged("one")));
    let web_check = HealthCheck { service_id: "web".into(), ..check("n", "c", "") };
    fixture.apply_ok(with_check("n", web_check.clone()));
    fixture.apply_ok(with_service("n", tagged("two")));
    let stored = || fixture.query(|snapshot, ws| snapshot.service_checks(ws, "web", &no_filter())).1[0].clone();
    assert_eq!((stored().service_tags.clone(), stored().status.as_str()), (vec!["one".to_string()], "critical"));
    fixture.apply_ok(with_check("n", web_check));
    let rows = fixture.query(|snapshot, ws| snapshot.service_checks(ws, "web", &no_filter())).1;
    assert_eq!(rows[0].service_tags, ["two"]);
}

#[test]
fn mesh_queries_find_proxies_and_native_instances_and_follow_the_proxys_name() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(with_service("n", service("web")));
    let connect = |fixture: &StoreFixture| {
        let (index, rows) =
            fixture.query(|snapshot, ws| snapshot.connect_check_service_nodes(ws, "web", &[], &no_filter()));
        (index, rows.into_iter().map(|row| row.service.id.clone()).collect::<Vec<_>>())
    };
    assert_eq!(connect(&fixture).1.len(), 0);
    let sidecar = fixture.apply_ok(with_service("n", proxy("p", "web-proxy", "web")));
    fixture.apply_ok(with_service("n", service("other")));
    assert_eq!(connect(&fixture), (sidecar, vec!["p".to_string()]));
    let native = NodeService { connect: ServiceConnect { native: true, ..Default::default() }, ..service("web") };
    let native = fixture.apply_ok(with_service("m", native));
    assert_eq!(connect(&fixture), (native, vec!["web".to_string(), "p".to_string()]));
    let usage = fixture.store.snapshot().usage();
    assert_eq!((usage.nodes, usage.services, usage.service_instances), (2, 3, 4));
    assert_eq!(usage.connect_service_instances["connect-proxy"], 1);
    assert_eq!(usage.connect_service_instances["connect-native"], 1);
    assert_eq!(usage.billable_service_instances, 3);
    let dump = fixture.query(|snapshot, ws| snapshot.service_dump(ws, Some("connect-proxy")));
    assert_eq!((dump.0, dump.1.len()), (sidecar, 1));
    assert_eq!(fixture.query(|snapshot, ws| snapshot.service_dump(ws, None)).1.len(), 4);
}

#[test]
fn node_metadata_filters_every_listing() {
    let mut fixture = StoreFixture::new();
    let meta: MetaFilter = [("rack".to_string(), "r1".to_string())].into();
    let mut tagged = node("n");
    tagged.node_meta = Some(meta.clone());
    tagged.service = Some(Arc::new(service("web")));
    tagged.check = Some(Arc::new(check("n", "c", "passing")));
    fixture.apply_ok(register(tagged));
    fixture.apply_ok(with_service("m", service("web")));
    fixture.apply_ok(with_service("m", service("db")));
    let snapshot = fixture.store.snapshot();
    let mut ws = WatchSet::none();
    assert_eq!(snapshot.nodes(&mut ws, &meta).1.len(), 1);
    assert_eq!(snapshot.services(&mut ws, &meta).1.keys().collect::<Vec<_>>(), ["web"]);
    assert_eq!(snapshot.service_nodes(&mut ws, "web", &[], &meta).1.len(), 1);
    assert_eq!(snapshot.check_service_nodes(&mut ws, "web", &[], &meta).1.len(), 1);
    assert_eq!(snapshot.checks_in_state(&mut ws, "passing", &meta).1.len(), 1);
    assert_eq!(snapshot.service_checks(&mut ws, "web", &meta).1.len(), 0);
    assert_eq!(snapshot.all_service_nodes(&mut ws, &no_filter()).1.len(), 3);
    assert_eq!(snapshot.service_names(&mut ws).1, ["db", "web"]);
    assert_eq!(snapshot.node_dump(&mut ws).1.len(), 2);
    assert_eq!(snapshot.node_info(&mut ws, "M").1.expect("known").services.len(), 2);
}

#[test]
fn coordinates_skip_unknown_nodes_and_are_deleted_with_their_node() {
    use tribune_types::NodeCoordinate;
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(register(node("n")));
    let row = |node: &str| NodeCoordinate { node: node.into(), coord: Some(Default::default()), ..Default::default() };
    let stored = fixture.apply_ok(Command::CoordinateBatch(vec![row("n"), row("ghost")]));
    let (index, rows) = fixture.query(|snapshot, ws| snapshot.coordinates(ws));
    assert_eq!((index, rows.len()), (stored, 1));
    assert!(fixture.store.snapshot().coordinate_of("N").is_some());
    let removed = fixture.apply_ok(deregister("n", "", ""));
    assert_eq!(fixture.index_of(|snapshot, ws| snapshot.node_coordinates(ws, "n")), removed);
    assert!(fixture.store.snapshot().coordinate_of("n").is_none());
}

#[test]
fn autopilot_settings_and_system_metadata_keep_their_create_index() {
    use tribune_types::operator::AutopilotSetRequest;
    use tribune_types::{SystemMetadataEntry, SystemMetadataRequest};
    let mut fixture = StoreFixture::new();
    let first = fixture.apply_ok(Command::Autopilot(AutopilotSetRequest::default()));
    let mut stale = AutopilotSetRequest { cas: true, ..Default::default() };
    stale.config.modify_index = first + 1;
    assert_eq!(fixture.apply(Command::Autopilot(stale.clone())), Outcome::Bool(false));
    stale.config.modify_index = first;
    let second = fixture.apply_ok(Command::Autopilot(stale));
    let stored = fixture.store.snapshot().autopilot_config().expect("stored");
    assert_eq!((stored.create_index, stored.modify_index), (first, second));

    let entry = SystemMetadataEntry { key: "virtual-ips".into(), value: "true".into(), ..Default::default() };
    let first = fixture.apply_ok(Command::SystemMetadata(SystemMetadataRequest { entry, ..Default::default() }));
    let stored = fixture.store.snapshot().system_metadata("virtual-ips").expect("stored");
    assert_eq!((stored.value.as_str(), stored.create_index), ("true", first));
}
