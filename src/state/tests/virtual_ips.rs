use super::*;
use serde_json::{Value, json};
use tribune_mesh::ConfigEntry;
use tribune_mesh::wire::{ConfigEntryOp, ConfigEntryRequest};
use tribune_types::service::{ConnectProxyConfig, ServiceConnect};
use tribune_types::virtual_ip::{PeeredServiceName, ServiceVirtualIp, TAGGED};

fn native(name: &str) -> NodeService {
    NodeService { connect: ServiceConnect { native: true, ..Default::default() }, ..service(name) }
}

fn sidecar(destination: &str) -> NodeService {
    let config = ConnectProxyConfig { destination_service_name: destination.into(), ..Default::default() };
    NodeService { kind: "connect-proxy".into(), proxy: config.into(), ..service(&format!("{destination}-proxy")) }
}

fn remove(name: &str) -> Command {
    Command::Deregister(DeregisterRequest { node: "n".into(), service_id: name.into(), ..Default::default() })
}

/// Returns the virtual IP of a service.
fn address(fixture: &StoreFixture, name: &str) -> Option<String> {
    let (_, found) = fixture.query(|snapshot, ws| snapshot.virtual_ip(ws, "", name));
    found.and_then(|row| row.address()).map(|address| address.to_string())
}

/// Returns the virtual IP in an instance's tagged addresses.
fn tagged_ip(fixture: &StoreFixture, id: &str) -> Option<String> {
    let row = fixture.store.snapshot().instance("n", id)?;
    row.tagged_addresses.as_ref()?.get(TAGGED).map(|tagged| format!("{}:{}", tagged.address, tagged.port))
}

#[test]
fn mesh_service_gets_one_virtual_ip_that_its_endpoints_carry() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(with_service("n", service("plain")));
    fixture.apply_ok(with_service("n", native("web")));
    fixture.apply_ok(with_service("n", sidecar("db")));
    assert_eq!((address(&fixture, "plain"), tagged_ip(&fixture, "plain")), (None, None));
    assert_eq!(
        (address(&fixture, "web").as_deref(), tagged_ip(&fixture, "web").as_deref()),
        (Some("240.0.0.1"), Some("240.0.0.1:80"))
    );
    assert_eq!(
        (address(&fixture, "db").as_deref(), tagged_ip(&fixture, "db-proxy").as_deref()),
        (Some("240.0.0.2"), Some("240.0.0.2:80"))
    );
    let index = fixture.index;
    fixture.apply_ok(with_service("n", native("web")));
    assert!(fixture.store.snapshot().instance("n", "web").is_some_and(|row| row.modify_index < index), "nothing new");
}

#[test]
fn virtual_ip_is_released_with_the_last_instance_and_reused() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(with_service("n", service("web")));
    fixture.apply_ok(with_service("n", sidecar("web")));
    fixture.apply_ok(with_service("n", native("db")));
    fixture.apply_ok(remove("web-proxy"));
    assert_eq!(address(&fixture, "web").as_deref(), Some("240.0.0.1"), "the service itself is there");
    fixture.apply_ok(remove("web"));
    assert_eq!(address(&fixture, "web"), None);
    fixture.apply_ok(with_service("n", native("api")));
    fixture.apply_ok(with_service("n", native("more")));
    let addresses = ["api", "db", "more"].map(|name| address(&fixture, name).expect("an address"));
    assert_eq!(addresses, ["240.0.0.1", "240.0.0.2", "240.0.0.3"]);
    // The same instance is registered under another name.
    fixture.apply_ok(with_service("n", NodeService { id: "more".into(), ..native("most") }));
    assert_eq!((address(&fixture, "more"), address(&fixture, "most").as_deref()), (None, Some("240.0.0.4")));
    // An instance that left the mesh sends back its old tagged address.
    let tagged = fixture.store.snapshot().instance("n", "db").expect("there").tagged_addresses.clone();
    fixture.apply_ok(with_service("n", NodeService { tagged_addresses: tagged, ..service("db") }));
    assert_eq!(tagged_ip(&fixture, "db"), None);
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
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(with_service("n", native("web")));
    fixture.apply_ok(with_service("n", native("db")));
    let mut assign = |name: &str, ips: &[&str]| {
        let manual_ips = Some(ips.iter().map(|ip| (*ip).to_owned()).collect());
        let service = PeeredServiceName::local(name);
        match fixture.apply(Command::ManualVirtualIps(ServiceVirtualIp { service, manual_ips, ..Default::default() })) {
            Outcome::ManualIps(response) => (
                response.found,
                response.unassigned_from.map(|from| from.iter().map(|name| name.name().to_owned()).collect()),
            ),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(assign("web", &["10.0.0.1", "10.0.0.2"]), (true, None));
    assert_eq!(assign("db", &["10.0.0.2"]), (true, Some(vec!["web".to_owned()])));
    assert_eq!(assign("nosuch", &["10.0.0.1"]), (false, None));
    let manual =
        |name| fixture.query(|snapshot, ws| snapshot.virtual_ip(ws, "", name)).1.expect("a row").manual_ips.clone();
    assert_eq!((manual("web"), manual("db")), (Some(vec!["10.0.0.1".into()]), Some(vec!["10.0.0.2".into()])));
}

#[test]
fn snapshots_preserve_assigned_and_free_virtual_ips() {
    let mut fixture = StoreFixture::new();
    for name in ["a", "b", "c"] {
        fixture.apply_ok(with_service("n", native(name)));
    }
    fixture.apply_ok(remove("b"));
    let mut dump = Vec::new();
    fixture.store.snapshot().write_to(&mut dump).expect("written");
    let other = StoreFixture { store: Store::new(), index: fixture.index };
    other.store.restore(&mut dump.as_slice()).expect("restored");
    let mut fixture = other;
    for name in ["d", "e"] {
        fixture.apply_ok(with_service("n", native(name)));
    }
    let addresses = ["a", "c", "d", "e"].map(|name| address(&fixture, name).expect("an address"));
    assert_eq!(addresses, ["240.0.0.1", "240.0.0.3", "240.0.0.2", "240.0.0.4"]);
}

/// Writes an entry, or removes it.
fn entry(fixture: &mut StoreFixture, op: ConfigEntryOp, value: Value) {
    let entry = ConfigEntry::read(value).expect("an entry");
    fixture.apply_ok(Command::ConfigEntry(Box::new(ConfigEntryRequest::new(op, entry))));
}

#[test]
fn terminating_gateways_carry_the_virtual_ips_of_linked_services() {
    let mut fixture = StoreFixture::new();
    let linking = |names: &[&str]| {
        let services: Vec<Value> = names.iter().map(|name| json!({ "Name": name })).collect();
        json!({ "Kind": "terminating-gateway", "Name": "exit", "Services": services })
    };
    fixture.apply_ok(with_service("n", NodeService { kind: "terminating-gateway".into(), ..service("exit") }));
    fixture.apply_ok(with_service("n", service("mail")));
    entry(&mut fixture, ConfigEntryOp::Upsert, linking(&["bank"]));
    let tags = |fixture: &StoreFixture| {
        let row = fixture.store.snapshot().instance("n", "exit").expect("there");
        let tagged = row.tagged_addresses.iter().flatten();
        tagged.map(|(name, tagged)| format!("{name} {}:{}", tagged.address, tagged.port)).collect::<Vec<_>>()
    };
    assert_eq!(address(&fixture, "bank").as_deref(), Some("240.0.0.1"));
    assert_eq!(
        (tags(&fixture), address(&fixture, "mail")),
        (vec!["consul-virtual:bank 240.0.0.1:80".to_owned()], None)
    );
    // A wildcard covers existing and future non-mesh services.
    entry(&mut fixture, ConfigEntryOp::Upsert, linking(&["*"]));
    assert_eq!((tags(&fixture), address(&fixture, "bank")), (Vec::new(), None));
    assert!(address(&fixture, "mail").is_some());
    fixture.apply_ok(with_service("n", service("ftp")));
    assert!(address(&fixture, "ftp").is_some());
    entry(&mut fixture, ConfigEntryOp::Upsert, linking(&["bank"]));
    assert_eq!(tags(&fixture).len(), 1);
    entry(&mut fixture, ConfigEntryOp::Delete, linking(&["bank"]));
    assert_eq!((tags(&fixture), address(&fixture, "bank")), (Vec::new(), None));
}
