use super::*;
use crate::{Blob, GoDuration, StringMap};
use proptest::prelude::*;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

fn hex(text: &str) -> Vec<u8> {
    (0..text.len() / 2).map(|i| u8::from_str_radix(&text[2 * i..2 * i + 2], 16).expect("hex digits")).collect()
}

fn vectors() -> Value {
    serde_json::from_str(include_str!("../../../tests/vectors/rpc-vectors.json")).expect("vectors are JSON")
}

/// Returns whether a recorded body can be compared as JSON, which requires that it has no
/// `$`-marked binary values.
fn is_plain(value: &Value) -> bool {
    match value {
        Value::Object(map) => map.iter().all(|(key, value)| !key.starts_with('$') && is_plain(value)),
        Value::Array(items) => items.iter().all(is_plain),
        _ => true,
    }
}

#[test]
fn integers_take_the_shortest_form() {
    let cases: [(i64, &str); 12] = [
        (0, "00"),
        (127, "7f"),
        (128, "cc80"),
        (255, "ccff"),
        (256, "cd0100"),
        (65536, "ce00010000"),
        (1 << 32, "cf0000000100000000"),
        (-1, "ff"),
        (-32, "e0"),
        (-33, "d0df"),
        (-129, "d1ff7f"),
        (i64::MIN, "d38000000000000000"),
    ];
    for (number, bytes) in cases {
        assert_eq!(to_vec(&number).expect("encodes"), hex(bytes), "{number}");
        assert_eq!(from_slice::<i64>(&hex(bytes)).expect("decodes"), number);
    }
    assert!(from_slice::<u8>(&hex("cd0100")).is_err(), "256 does not fit a byte");
    assert_eq!(from_slice::<u16>(&hex("cf0000000000000005")).expect("wide form of a small number"), 5);
}

#[test]
fn strings_and_bytes_share_the_raw_family_and_every_newer_form_is_read() {
    assert_eq!(to_vec(&"a".repeat(40)).expect("encodes")[..3], hex("da0028"));
    assert_eq!(to_vec(&Blob::from("x")).expect("encodes"), hex("a178"));
    for bytes in ["a178", "d90178", "da000178", "db0000000178", "c40178", "c5000178"] {
        assert_eq!(from_slice::<String>(&hex(bytes)).expect(bytes), "x");
        assert_eq!(from_slice::<Blob>(&hex(bytes)).expect(bytes), Blob::from("x"));
    }
    assert_eq!(from_slice::<Blob>(&hex("a1ff")).expect("any bytes"), Blob::from(vec![0xff]));
    assert_eq!(from_slice::<String>(&hex("a1ff")).expect("replaced"), "\u{fffd}");
}

#[test]
fn nil_is_the_zero_of_any_type() {
    assert_eq!(from_slice::<String>(&[0xc0]).expect("string"), "");
    assert_eq!(from_slice::<u64>(&[0xc0]).expect("integer"), 0);
    assert!(!from_slice::<bool>(&[0xc0]).expect("bool"));
    assert_eq!(from_slice::<Vec<String>>(&[0xc0]).expect("slice"), Vec::<String>::new());
    assert_eq!(from_slice::<GoDuration>(&[0xc0]).expect("duration"), GoDuration::ZERO);
    assert_eq!(from_slice::<StringMap>(&[0xc0]).expect("map"), None);
    let unused = from_slice::<Option<serde_json::Value>>(&[0xc1]);
    assert_eq!(unused.expect("a marker that no writer uses"), None);
    assert_eq!(from_slice::<StringMap>(&[0x80]).expect("map"), Some(BTreeMap::new()));
}

#[test]
fn unknown_fields_are_skipped_and_arrays_can_be_structs() {
    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(default, rename_all = "PascalCase")]
    struct Pair {
        left: i64,
        right: String,
    }
    let map = to_vec(&json!({"Left": 1, "Other": {"deep": [1, {"x": null}]}, "Right": "r"})).expect("encodes");
    assert_eq!(from_slice::<Pair>(&map).expect("map"), Pair { left: 1, right: "r".into() });
    assert_eq!(from_slice::<Pair>(&hex("9301a172c3")).expect("array"), Pair { left: 1, right: "r".into() });
}

#[test]
fn lengths_beyond_the_input_and_deep_nesting_are_rejected() {
    for bytes in ["dd7fffffff", "dfffffffff", "db7fffffff41", "c6ffffffff", "dc0005", "da", ""] {
        assert!(from_slice::<Value>(&hex(bytes)).is_err(), "{bytes}");
        assert!(value_len(&hex(bytes)).is_err(), "{bytes}");
        assert!(read_value(&mut hex(bytes).as_slice(), &mut Vec::new()).is_err(), "{bytes}");
    }
    let deep = [vec![0x91; MAX_DEPTH + 1], vec![0xc0]].concat();
    assert!(from_slice::<Value>(&deep).is_err());
    assert_eq!(value_len(&deep).expect("skipping needs no stack"), deep.len());
    assert!(from_slice::<u64>(&[1, 2]).is_err(), "bytes after the value");
}

#[test]
fn encoder_and_decoder_agree_on_bounds() {
    let nested = |depth: usize| {
        (0..depth).fold(json!(1), |inner, at| if at % 3 == 0 { json!({"k": inner}) } else { json!([inner]) })
    };
    for (bounds, depth) in [(Bounds::ANY, MAX_DEPTH), (Bounds::STORED, STORED_DEPTH)] {
        let mut out = Vec::new();
        append_within(bounds, &mut out, &nested(depth)).expect("as deep as may be");
        assert_eq!(decode::<Value>(bounds, &out).expect("is read").0, nested(depth));
        let error = append_within(bounds, &mut out, &nested(depth + 1)).expect_err("deeper");
        assert_eq!(error.0, format!("nested deeper than {depth}"));
    }
    let short = Bounds { bytes: 1000, ..Bounds::ANY };
    let mut out = vec![0; 500];
    append_within(short, &mut out, &vec![1; 997]).expect("existing buffer contents do not count");
    let mut out = Vec::new();
    assert!(append_within(short, &mut out, &vec![1; 998]).is_err());
    assert!(append_within(short, &mut out, &vec!["x".repeat(100); 1 << 20]).is_err());
    assert!(out.len() < 3000, "it ends at the bound");
}

#[test]
fn recorded_bodies_decode_as_expected_and_reencode_identically() {
    let vectors = vectors();
    let mut compared = 0;
    for call in vectors["calls"].as_array().expect("calls") {
        for (bytes, expected) in [("request_body_hex", "request"), ("response_body_hex", "response")] {
            let (Some(bytes), expected) = (call[bytes].as_str(), &call[expected]) else { continue };
            if bytes.is_empty() || !expected.is_object() || !is_plain(expected) {
                continue;
            }
            let bytes = hex(bytes);
            let value: Value = from_slice(&bytes).expect("decodes");
            // Compare via JSON text, because the expected values lost the last bit of some floats
            // that way.
            let text: Value = serde_json::from_str(&value.to_string()).expect("JSON");
            assert_eq!(&text, expected, "{}", call["method"]);
            if call["from"].as_str().is_some_and(|from| from.starts_with("client agent")) {
                assert_eq!(to_vec(&value).expect("encodes"), bytes, "{}", call["method"]);
                compared += 1;
            }
            let mut copy = Vec::new();
            let mut stream = bytes.iter().copied().chain([1, 2, 3]).collect::<std::collections::VecDeque<u8>>();
            read_value(&mut stream, &mut copy).expect("reads");
            assert_eq!((copy, stream.len()), (bytes, 3), "exactly one value is taken");
        }
    }
    assert!(compared > 20, "{compared} bodies compared");
}

fn trees() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<u64>().prop_map(Value::from),
        (-1e300..1e300f64).prop_map(Value::from),
        ".{0,50}".prop_map(Value::from),
    ];
    leaf.prop_recursive(4, 48, 20, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..20).prop_map(Value::from),
            prop::collection::btree_map(".{0,40}", inner, 0..20).prop_map(|map| map.into_iter().collect()),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn free_values_round_trip_and_their_length_is_known(value in trees()) {
        let bytes = to_vec(&value).unwrap();
        prop_assert_eq!(&from_slice::<Value>(&bytes).unwrap(), &value);
        prop_assert_eq!(value_len(&bytes).unwrap(), bytes.len());
    }

    #[test]
    fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let decoded = from_prefix::<Value>(&bytes).map(|(_, len)| len);
        if let Ok(len) = decoded {
            let mut copy = Vec::new();
            read_value(&mut bytes.as_slice(), &mut copy).unwrap();
            prop_assert_eq!(copy.len(), len);
        }
    }
}
