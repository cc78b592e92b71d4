use crate::requests::{CoordinateUpdateRequest, IndexedDirEntries, KeyRequest};
use proptest::prelude::*;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::fmt;
use tribune_codec::msgpack::{from_prefix, from_slice, to_vec};
use tribune_types::txn::TxnRequest;
use tribune_types::{Blob, DirEntry, GoDuration, KvOp, KvRequest, RegisterRequest, Session, SessionRequest};

fn hex(text: &str) -> Vec<u8> {
    (0..text.len() / 2).map(|i| u8::from_str_radix(&text[2 * i..2 * i + 2], 16).expect("hex digits")).collect()
}

fn vectors() -> Value {
    serde_json::from_str(include_str!("../../tests/vectors/rpc-vectors.json")).expect("vectors are JSON")
}

#[test]
fn nil_is_the_default_of_a_struct() {
    assert_eq!(from_slice::<DirEntry>(&[0xc0]).expect("struct"), DirEntry::default());
}

#[test]
fn struct_fields_are_sorted_and_flattened_parts_join_them() {
    let request = KeyRequest { key: "k".into(), ..Default::default() };
    let value: Value = from_slice(&to_vec(&request).expect("encodes")).expect("decodes");
    let names: Vec<_> = value.as_object().expect("a map").keys().cloned().collect();
    let mut sorted = names.clone();
    sorted.sort();
    assert_eq!(names, sorted);
    assert!(names.contains(&"MinQueryIndex".to_string()) && names.contains(&"Key".to_string()));
    assert_eq!(from_slice::<KeyRequest>(&to_vec(&request).expect("encodes")).expect("decodes"), request);
}

/// Decodes the recorded requests of a method and checks that they round-trip.
fn assert_round_trips<T: Serialize + for<'de> Deserialize<'de> + PartialEq + fmt::Debug>(method: &str) {
    let vectors = vectors();
    let calls = vectors["calls"].as_array().expect("calls").iter();
    let mut count = 0;
    for call in calls.filter(|call| call["method"] == method && call["error"] == "") {
        let request: T = from_slice(&hex(call["request_body_hex"].as_str().expect("hex"))).expect(method);
        let again: T = from_slice(&to_vec(&request).expect("encodes")).expect("decodes");
        assert_eq!(request, again);
        count += 1;
    }
    assert!(count > 0, "no recorded call of {method}");
}

#[test]
fn recorded_requests_decode_into_our_types() {
    assert_round_trips::<KvRequest>("KVS.Apply");
    assert_round_trips::<KeyRequest>("KVS.Get");
    assert_round_trips::<RegisterRequest>("Catalog.Register");
    assert_round_trips::<TxnRequest>("Txn.Apply");
    assert_round_trips::<SessionRequest>("Session.Apply");
    assert_round_trips::<CoordinateUpdateRequest>("Coordinate.Update");
}

fn entries() -> impl Strategy<Value = DirEntry> {
    (any::<u64>(), ".{0,40}", any::<u64>(), prop::collection::vec(any::<u8>(), 0..300), ".{0,3}", any::<u64>())
        .prop_map(|(lock_index, key, flags, value, session, index)| DirEntry {
            lock_index,
            key,
            flags,
            value: Blob::from(value),
            session,
            create_index: index / 2,
            modify_index: index,
        })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn typed_values_round_trip(rows in prop::collection::vec(entries(), 0..5), delay in any::<i64>()) {
        let reply = IndexedDirEntries { entries: Some(rows.iter().cloned().map(Into::into).collect()), ..Default::default() };
        prop_assert_eq!(from_slice::<IndexedDirEntries>(&to_vec(&reply).unwrap()).unwrap(), reply);
        let session = Session { lock_delay: GoDuration(delay), node_checks: Some(vec![]), ..Default::default() };
        prop_assert_eq!(from_slice::<Session>(&to_vec(&session).unwrap()).unwrap(), session);
        let request = KvRequest { op: KvOp::DeleteCas, dir_ent: rows.into_iter().next().unwrap_or_default(), ..Default::default() };
        prop_assert_eq!(from_slice::<KvRequest>(&to_vec(&request).unwrap()).unwrap(), request);
    }

    #[test]
    fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let _ = from_prefix::<RegisterRequest>(&bytes);
    }
}
