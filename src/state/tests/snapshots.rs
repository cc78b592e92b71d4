use super::*;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::Read;
use tribune_codec::msgpack;
use tribune_mesh::ConfigEntry;
use tribune_types::Timestamp;
use tribune_types::overview::ServerSummary;

/// Returns the `state.bin` of a recorded archive and the expected content of its records.
fn recorded(archive: &[u8], expected: &str) -> (Vec<u8>, Value) {
    let mut members = tar::Archive::new(flate2::read::GzDecoder::new(archive));
    let mut state = Vec::new();
    for member in members.entries().expect("a tar") {
        let mut member = member.expect("a member");
        if member.path().expect("a name").ends_with("state.bin") {
            member.read_to_end(&mut state).expect("whole");
        }
    }
    (state, serde_json::from_str(expected).expect("JSON"))
}

fn archives() -> [(Vec<u8>, Value); 2] {
    [
        recorded(
            include_bytes!("../../../tests/vectors/snapshot-acl.snap"),
            include_str!("../../../tests/vectors/snapshot-acl.expected.json"),
        ),
        recorded(
            include_bytes!("../../../tests/vectors/snapshot-connect.snap"),
            include_str!("../../../tests/vectors/snapshot-connect.expected.json"),
        ),
    ]
}

/// Returns the `state.bin` of the recorded archive with ACLs.
pub(super) fn acl_archive() -> Vec<u8> {
    archives()[0].0.clone()
}

/// Splits a dump into records of type byte and raw value, without the header.
fn split(state: &[u8]) -> Vec<(u8, Vec<u8>)> {
    let mut rest = &state[msgpack::value_len(state).expect("header")..];
    let mut records = Vec::new();
    while let Some((kind, body)) = rest.split_first() {
        let len = msgpack::value_len(body).expect("record");
        records.push((*kind, body[..len].to_vec()));
        rest = &body[len..];
    }
    records
}

/// Sorts a record's fields and drops zero values, so that absent and zero fields compare equal.
fn content(value: &Value) -> Value {
    match value {
        Value::Object(map) => {
            let sorted: BTreeMap<_, _> = map.iter().map(|(key, value)| (key.clone(), content(value))).collect();
            sorted.into_iter().filter(|(_, value)| !is_zero(value)).collect()
        }
        Value::Array(items) => items.iter().map(content).collect(),
        other => other.clone(),
    }
}

fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(value) => !value,
        Value::Number(value) => value.as_f64() == Some(0.0),
        Value::String(value) => value.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(map) => map.is_empty(),
    }
}

pub fn restored(state: &[u8]) -> Store {
    let store = Store::new();
    store.restore(&mut &state[..]).expect("restores");
    store
}

pub fn dump(store: &Store) -> Vec<u8> {
    let mut bytes = Vec::new();
    store.snapshot().write_to(&mut bytes).expect("memory");
    bytes
}

/// Record types that have a table. All others must round-trip byte for byte.
const TABLE_KINDS: [u8; 20] = [
    kind::REGISTER,
    kind::KVS,
    kind::SESSION,
    kind::TOMBSTONE,
    kind::PREPARED_QUERY,
    kind::COORDINATES,
    kind::AUTOPILOT,
    kind::SYSTEM_METADATA,
    kind::INDEX,
    kind::ACL_TOKEN,
    kind::ACL_POLICY,
    kind::ACL_ROLE,
    kind::ACL_BINDING_RULE,
    kind::ACL_AUTH_METHOD,
    kind::CA,
    kind::CA_PROVIDER_STATE,
    kind::CA_CONFIG,
    kind::CONFIG_ENTRY,
    kind::INTENTION,
    kind::FEDERATION_STATE,
];

/// Record types that are compared as config entries, because an intention is written back as one.
const ENTRIES: [u8; 2] = [kind::CONFIG_ENTRY, kind::INTENTION];

/// Returns the content of the records that have a table, sorted for comparison.
fn table_records(state: &[u8]) -> Vec<(u8, String)> {
    let table_rows = split(state).into_iter().filter(|(kind, _)| TABLE_KINDS.contains(kind) && !ENTRIES.contains(kind));
    let mut records: Vec<_> = table_rows
        .map(|(kind, body)| (kind, msgpack::from_slice::<Value>(&body).expect("decodes")))
        .map(|(kind, mut record)| {
            if kind == kind::ACL_TOKEN {
                // A field of the legacy ACL system.
                let record = record.as_object_mut().expect("a map");
                record.remove("Type");
                // UTC has two encodings.
                for time in ["CreateTime", "ExpirationTime"] {
                    if let Some(Value::String(text)) = record.get_mut(time) {
                        text.truncate(text.trim_end_matches(['\0', '\u{fffd}']).len());
                    }
                }
            }
            (kind, content(&record).to_string())
        })
        .filter(|(kind, text)| *kind != kind::INDEX || !text.contains("peer.~:"))
        .collect();
    records.sort();
    records
}

#[test]
fn a_recorded_dump_restores_and_is_written_back_with_every_record() {
    for (state, _) in archives() {
        let store = restored(&state);
        let again = dump(&store);
        let (old, new) = (table_records(&state), table_records(&again));
        for record in &old {
            assert!(new.contains(record), "lost or changed: {record:?}");
        }
        for record in &new {
            let derived = record.0 == kind::INDEX
                && ["node.", "service", "last_ext", "kind-"].iter().any(|of| record.1.contains(of));
            assert!(old.contains(record) || derived, "invented: {record:?}");
        }
        let opaque = |state: &[u8]| {
            let mut by_type: BTreeMap<u8, Vec<Vec<u8>>> = BTreeMap::new();
            split(state).into_iter().filter(|(kind, _)| !TABLE_KINDS.contains(kind)).for_each(|(kind, body)| {
                by_type.entry(kind).or_default().push(body);
            });
            by_type
        };
        assert_eq!(opaque(&again), opaque(&state));
        assert_eq!(dump(&restored(&again)), again, "a second round changes nothing");
        assert_eq!(split(&again).last().expect("records").0, kind::CHUNKING);
    }
}

#[test]
fn recorded_dump_serves_queries_with_its_rows_and_indexes() {
    for (state, expected) in archives() {
        let store = restored(&state);
        let snapshot = store.snapshot();
        let mut ws = WatchSet::none();
        assert_eq!(Some(snapshot.last_index()), expected["header"]["LastIndex"].as_u64());
        let records = expected["records"].as_array().expect("records");
        let records_of =
            |kind: u8| records.iter().filter(move |record| record["type"] == kind).map(|record| &record["record"]);
        let mut compared = 0;
        for row in records_of(kind::KVS) {
            let stored = snapshot.kv_get(&mut ws, row["Key"].as_str().expect("text")).1.expect("stored");
            assert_eq!(Some(stored.modify_index), row["ModifyIndex"].as_u64());
            assert_eq!(Some(stored.create_index), row["CreateIndex"].as_u64());
            assert_eq!(Some(stored.lock_index), row["LockIndex"].as_u64());
            assert_eq!(Some(stored.flags), row["Flags"].as_u64());
            assert_eq!(stored.session, row["Session"].as_str().expect("text"));
            if let Some(text) = row["Value"].as_str() {
                assert_eq!(stored.value, text.into());
            }
            compared += 1;
        }
        for row in records_of(kind::REGISTER) {
            let node = snapshot.node_by_name(row["Node"].as_str().expect("text")).expect("stored");
            assert_eq!(Some(node.create_index), row["CreateIndex"].as_u64());
            assert_eq!(Some(node.modify_index), row["ModifyIndex"].as_u64());
            assert_eq!((node.id.as_str(), node.address.as_str()), (text(&row["ID"]), text(&row["Address"])));
            if row["Service"].is_object() {
                let service = &row["Service"];
                let rows = snapshot.check_service_nodes(&mut ws, text(&service["Service"]), &[], &MetaFilter::new()).1;
                let found = rows.iter().find(|row| row.service.id == service["ID"] && row.node.node == node.node);
                assert_eq!(Some(found.expect("stored").service.modify_index), service["ModifyIndex"].as_u64());
            }
            if row["Check"].is_object() {
                let rows = snapshot.node_checks(&mut ws, &node.node).1;
                let found = rows.iter().find(|check| check.check_id == row["Check"]["CheckID"]).expect("stored");
                assert_eq!(found.status, row["Check"]["Status"]);
            }
            compared += 1;
        }
        for row in records_of(kind::SESSION) {
            let stored = snapshot.session(&mut ws, text(&row["ID"])).1.expect("stored");
            assert_eq!(Some(stored.lock_delay.0), row["LockDelay"].as_i64());
            compared += 1;
        }
        let indexes =
            records_of(kind::INDEX).map(|row| (text(&row["Key"]).to_string(), row["Value"].as_u64().expect("number")));
        let indexes: BTreeMap<_, _> = indexes.collect();
        assert_eq!(snapshot.nodes(&mut ws, &MetaFilter::new()).0, indexes["nodes"]);
        assert_eq!(snapshot.services(&mut ws, &MetaFilter::new()).0, indexes["services"]);
        assert_eq!(
            snapshot.check_service_nodes(&mut ws, "consul", &[], &MetaFilter::new()).0,
            indexes["service.consul"]
        );
        assert!(compared > 5);
    }
}

#[test]
fn recorded_config_entries_and_intentions_are_read() {
    for (state, expected) in archives() {
        // The result must be the same after a round trip.
        for store in [restored(&state), restored(&dump(&restored(&state)))] {
            let snapshot = store.snapshot();
            let mut ws = WatchSet::none();
            let records = expected["records"].as_array().expect("records");
            let records_of =
                |kind: u8| records.iter().filter(move |record| record["type"] == kind).map(|record| &record["record"]);
            let mut compared = 0;
            for row in records_of(kind::CONFIG_ENTRY) {
                let row = &row["request"]["Entry"];
                let entry = ConfigEntry::read(row.clone()).expect("all fields are known");
                let (_, stored) = snapshot.config_entry(&mut ws, entry.kind(), entry.name());
                let stored = stored.expect("stored");
                assert!(stored.is_same(&entry), "{stored:?}\n{entry:?}");
                assert_eq!(Some(stored.modify_index()), row["ModifyIndex"].as_u64());
                compared += 1;
            }
            for row in records_of(kind::INTENTION) {
                let (_, found) = snapshot.intention(&mut ws, text(&row["ID"]));
                let found = serde_json::to_value(found.expect("stored")).expect("JSON");
                for field in
                    ["SourceName", "DestinationName", "Action", "Description", "Meta", "Precedence", "CreateIndex"]
                {
                    assert_eq!(found[field], row[field], "{field}");
                }
                assert_eq!(found["CreatedAt"], row["CreatedAt"]["$time"]);
                compared += 1;
            }
            assert!(compared > 3);
        }
    }
}

fn text(value: &Value) -> &str {
    value.as_str().expect("text")
}

#[test]
fn failed_restore_leaves_the_store_unchanged() {
    let (state, _) = archives()[0].clone();
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(set("k", "v"));
    let mut enterprise = state.clone();
    enterprise.extend([64, 0x80]);
    let mut unknown = state.clone();
    unknown.extend([8, 0x80]);
    let mut broken = state.clone();
    broken.extend([kind::KVS, 0xa1, b'x']);
    // The first record of a node is fully decoded, so an invalid node field is detected.
    let mut odd_node = state.clone();
    odd_node.push(kind::REGISTER);
    odd_node.extend(
        msgpack::to_vec(&json!({ "Node": "odd", "Address": {}, "Service": { "Service": "x" } })).expect("encodes"),
    );
    let cases: [(&[u8], &str); 6] = [
        (&odd_node, "of type 0: "),
        (&state[..state.len() - 3], "failed to fill whole buffer"),
        (&enterprise, "msg type <64> is a Consul Enterprise log entry. Consul CE cannot restore it"),
        (&unknown, "Unrecognized msg type 8"),
        (&broken, "of type 2: "),
        (b"", "failed to fill whole buffer"),
    ];
    for (bytes, reason) in cases {
        let error = fixture.store.restore(&mut &bytes[..]).expect_err(reason).to_string();
        assert!(error.contains(reason), "{error}");
        assert!(fixture.query(|snapshot, ws| snapshot.kv_get(ws, "k")).1.is_some());
    }
}

#[test]
fn check_times_and_the_server_summary_survive_a_snapshot() {
    let mut fixture = StoreFixture::new();
    let time = Timestamp::from_unix(1_800_000_000);
    let mut command = with_check("n", check("n", "c", "critical"));
    command.stamp(time);
    fixture.apply_ok(command);
    fixture.apply_ok(Command::Servers(ServerSummary {
        leader: "n".into(),
        total: 3,
        leader_since: time,
        ..Default::default()
    }));
    let snapshot = restored(&dump(&fixture.store)).snapshot();
    let mut ws = WatchSet::none();
    assert_eq!(snapshot.node_checks(&mut ws, "n").1[0].since, time);
    assert_eq!(snapshot.servers(&mut ws), fixture.query(|snapshot, ws| snapshot.servers(ws)));
    assert_eq!(snapshot.servers(&mut ws).0, fixture.index);
}

#[test]
fn rows_of_peers_stay_separate_and_round_trip() {
    let mut state = dump(&Store::new());
    state.truncate(state.len() - split(&state).last().expect("chunks").1.len() - 1);
    let peered = RegisterRequest { peer_name: "east".into(), ..node("far") };
    let record = [&[kind::REGISTER][..], &msgpack::to_vec(&peered).expect("encodes")].concat();
    state.extend(&record);
    let store = restored(&state);
    assert!(store.snapshot().node_by_name("far").is_none());
    assert!(dump(&store).windows(record.len()).any(|window| window == record));
}

#[test]
fn writes_continue_after_a_restore_and_old_snapshots_stay_readable() {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(set("old", "v"));
    let before = fixture.store.snapshot();
    let (state, _) = archives()[0].clone();
    fixture.store.restore(&mut &state[..]).expect("restores");
    assert!(before.kv_get(&mut WatchSet::none(), "old").1.is_some());
    assert!(fixture.query(|snapshot, ws| snapshot.kv_get(ws, "old")).1.is_none());
    fixture.index = 1000;
    let written = fixture.apply_ok(set("new", "v"));
    assert_eq!(fixture.index_of(|snapshot, ws| snapshot.kv_list(ws, "")), written);
}
