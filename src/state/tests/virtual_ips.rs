use super::*;
use serde_json::{Value, json};
use tribune_mesh::ConfigEntry;
use tribune_mesh::wire::{ConfigEntryOp, ConfigEntryRequest};
use tribune_types::service::{ConnectProxyConfig, ServiceConnect};
use tribune_types::virtual_ip::{PeeredServiceName, ServiceVirtualIp, TAGGED};

fn native(name: &str) -> NodeService {
    NodeService { connect: ServiceConnect { native: true, ..Default::default() }, ..service(name) }
}

fn sidecar(of: &str) -> NodeService {
    let config = ConnectProxyConfig { destination_service_name: of.into(), ..Default::default() };
    NodeService { kind: "connect-proxy".into(), proxy: config.into(), ..service(&format!("{of}-proxy")) }
}

fn remove(name: &str) -> Command {
    Command::Deregister(DeregisterRequest { node: "n".into(), service_id: name.into(), ..Default::default() })
}

/// Returns the virtual IP of a service.
fn address(scene: &Scene, name: &str) -> Option<String> {
    let (_, found) = scene.query(|snapshot, ws| snapshot.virtual_ip(ws, "", name));
    found.and_then(|row| row.address()).map(|address| address.to_string())
}

/// Returns the virtual IP in an instance's tagged addresses.
fn tagged_ip(scene: &Scene, id: &str) -> Option<String> {
    let row = scene.store.snapshot().instance("n", id)?;
    row.tagged_addresses.as_ref()?.get(TAGGED).map(|tagged| format!("{}:{}", tagged.address, tagged.port))
}

#[test]
fn mesh_service_gets_one_virtual_ip_that_its_endpoints_carry() {
    let mut scene = Scene::new();
    scene.apply_ok(with_service("n", service("plain")));
    scene.apply_ok(with_service("n", native("web")));
    scene.apply_ok(with_service("n", sidecar("db")));
    assert_eq!((address(&scene, "plain"), tagged_ip(&scene, "plain")), (None, None));
    assert_eq!(
        (address(&scene, "web").as_deref(), tagged_ip(&scene, "web").as_deref()),
        (Some("240.0.0.1"), Some("240.0.0.1:80"))
    );
    assert_eq!(
        (address(&scene, "db").as_deref(), tagged_ip(&scene, "db-proxy").as_deref()),
        (Some("240.0.0.2"), Some("240.0.0.2:80"))
    );
    let index = scene.index;
    scene.apply_ok(with_service("n", native("web")));
    assert!(scene.store.snapshot().instance("n", "web").is_some_and(|row| row.modify_index < index), "nothing new");
}

#[test]
fn virtual_ip_is_released_with_the_last_instance_and_reused() {
    let mut scene = Scene::new();
    scene.apply_ok(with_service("n", service("web")));
    scene.apply_ok(with_service("n", sidecar("web")));
    scene.apply_ok(with_service("n", native("db")));
    scene.apply_ok(remove("web-proxy"));
    assert_eq!(address(&scene, "web").as_deref(), Some("240.0.0.1"), "the service itself is there");
    scene.apply_ok(remove("web"));
    assert_eq!(address(&scene, "web"), None);
    scene.apply_ok(with_service("n", native("api")));
    scene.apply_ok(with_service("n", native("more")));
    let found = ["api", "db", "more"].map(|name| address(&scene, name).expect("an address"));
    assert_eq!(found, ["240.0.0.1", "240.0.0.2", "240.0.0.3"]);
    // The same instance is registered under another name.
    scene.apply_ok(with_service("n", NodeService { id: "more".into(), ..native("most") }));
    assert_eq!((address(&scene, "more"), address(&scene, "most").as_deref()), (None, Some("240.0.0.4")));
    // An instance that left the mesh sends back its old tagged address.
    let tagged = scene.store.snapshot().instance("n", "db").expect("there").tagged_addresses.clone();
    scene.apply_ok(with_service("n", NodeService { tagged_addresses: tagged, ..service("db") }));
    assert_eq!(tagged_ip(&scene, "db"), None);
}

#[test]
fn allocation_fails_when_virtual_ips_are_exhausted() {
    let mut writer = storage::tables::Writer::default();
    writer.tables.virtual_ips.counter = 0x0fff_fffc;
    assert_eq!(writer.assign_virtual_ip("last"), Ok(Some(0x0fff_fffd)));
    let error = writer.assign_virtual_ip("more").expect_err("the range is exhausted");
    assert_eq!(error.to_string(), "cannot allocate any more unique service virtual IPs");
    assert_eq!(writer.assign_virtual_ip("last"), Ok(Some(0x0fff_fffd)));
    assert_eq!(writer.assign_virtual_ip(""), Ok(None));
}

#[test]
fn manual_virtual_ip_belongs_to_one_service_at_a_time() {
    let mut scene = Scene::new();
    scene.apply_ok(with_service("n", native("web")));
    scene.apply_ok(with_service("n", native("db")));
    let mut give = |name: &str, ips: &[&str]| {
        let manual_ips = Some(ips.iter().map(|ip| (*ip).to_owned()).collect());
        let service = PeeredServiceName::local(name);
        match scene.apply(Command::ManualVirtualIps(ServiceVirtualIp { service, manual_ips, ..Default::default() })) {
            Outcome::ManualIps(response) => (
                response.found,
                response.unassigned_from.map(|from| from.iter().map(|name| name.name().to_owned()).collect()),
            ),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(give("web", &["10.0.0.1", "10.0.0.2"]), (true, None));
    assert_eq!(give("db", &["10.0.0.2"]), (true, Some(vec!["web".to_owned()])));
    assert_eq!(give("nosuch", &["10.0.0.1"]), (false, None));
    let manual =
        |name| scene.query(|snapshot, ws| snapshot.virtual_ip(ws, "", name)).1.expect("a row").manual_ips.clone();
    assert_eq!((manual("web"), manual("db")), (Some(vec!["10.0.0.1".into()]), Some(vec!["10.0.0.2".into()])));
}

#[test]
fn snapshots_preserve_assigned_and_free_virtual_ips() {
    let mut scene = Scene::new();
    for name in ["a", "b", "c"] {
        scene.apply_ok(with_service("n", native(name)));
    }
    scene.apply_ok(remove("b"));
    let mut dump = Vec::new();
    scene.store.snapshot().write_to(&mut dump).expect("written");
    let other = Scene { store: Store::new(), index: scene.index };
    other.store.restore(&mut dump.as_slice()).expect("restored");
    let mut scene = other;
    for name in ["d", "e"] {
        scene.apply_ok(with_service("n", native(name)));
    }
    let found = ["a", "c", "d", "e"].map(|name| address(&scene, name).expect("an address"));
    assert_eq!(found, ["240.0.0.1", "240.0.0.3", "240.0.0.2", "240.0.0.4"]);
}

/// Writes an entry, or removes it.
fn entry(scene: &mut Scene, op: ConfigEntryOp, value: Value) {
    let entry = ConfigEntry::read(value).expect("an entry");
    scene.apply_ok(Command::ConfigEntry(Box::new(ConfigEntryRequest::new(op, entry))));
}

#[test]
fn terminating_gateways_carry_the_virtual_ips_of_linked_services() {
    let mut scene = Scene::new();
    let linking = |names: &[&str]| {
        let services: Vec<Value> = names.iter().map(|name| json!({ "Name": name })).collect();
        json!({ "Kind": "terminating-gateway", "Name": "exit", "Services": services })
    };
    scene.apply_ok(with_service("n", NodeService { kind: "terminating-gateway".into(), ..service("exit") }));
    scene.apply_ok(with_service("n", service("mail")));
    entry(&mut scene, ConfigEntryOp::Upsert, linking(&["bank"]));
    let tags = |scene: &Scene| {
        let row = scene.store.snapshot().instance("n", "exit").expect("there");
        let tagged = row.tagged_addresses.iter().flatten();
        tagged.map(|(name, tagged)| format!("{name} {}:{}", tagged.address, tagged.port)).collect::<Vec<_>>()
    };
    assert_eq!(address(&scene, "bank").as_deref(), Some("240.0.0.1"));
    assert_eq!((tags(&scene), address(&scene, "mail")), (vec!["consul-virtual:bank 240.0.0.1:80".to_owned()], None));
    // A wildcard covers existing and future non-mesh services.
    entry(&mut scene, ConfigEntryOp::Upsert, linking(&["*"]));
    assert_eq!((tags(&scene), address(&scene, "bank")), (Vec::new(), None));
    assert!(address(&scene, "mail").is_some());
    scene.apply_ok(with_service("n", service("ftp")));
    assert!(address(&scene, "ftp").is_some());
    entry(&mut scene, ConfigEntryOp::Upsert, linking(&["bank"]));
    assert_eq!(tags(&scene).len(), 1);
    entry(&mut scene, ConfigEntryOp::Delete, linking(&["bank"]));
    assert_eq!((tags(&scene), address(&scene, "bank")), (Vec::new(), None));
}
