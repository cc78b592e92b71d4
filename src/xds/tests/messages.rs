//! Tests for the JSON to protobuf encoder.

use crate::encode::{canonicalize, encode};
use crate::schema;
use prost_reflect::DynamicMessage;
use serde_json::{Value, json};

#[test]
fn messages_encode_to_the_protobuf_wire_format() {
    let cases: [(&str, Value, &[u8]); 9] = [
        // socket_address = 1 { address = 2, port_value = 3 }
        (
            "envoy.config.core.v3.Address",
            json!({ "socketAddress": { "address": "a", "port_value": 300 } }),
            &[0x0a, 6, 0x12, 1, b'a', 0x18, 0xac, 2],
        ),
        // mode = 2
        ("envoy.config.core.v3.Pipe", json!({ "path": null, "mode": "511" }), &[0x10, 0xff, 3]),
        ("google.protobuf.Duration", json!("1.5s"), &[8, 1, 0x10, 0x80, 0xca, 0xb5, 0xee, 1]),
        ("google.protobuf.Duration", json!("0s"), &[]),
        ("google.protobuf.UInt32Value", json!(7), &[8, 7]),
        ("google.protobuf.BoolValue", json!(true), &[8, 1]),
        (
            "google.protobuf.Struct",
            json!({ "a": [null, false] }),
            &[0x0a, 15, 0x0a, 1, b'a', 0x12, 10, 0x32, 8, 0x0a, 2, 8, 0, 0x0a, 2, 0x20, 0],
        ),
        // An enum by name, and bytes in base64.
        ("envoy.config.core.v3.SocketAddress", json!({ "protocol": "UDP" }), &[8, 1]),
        ("envoy.config.core.v3.DataSource", json!({ "inline_bytes": "AQI=" }), &[0x12, 2, 1, 2]),
    ];
    for (name, value, bytes) in cases {
        assert_eq!(encode(name, &value).as_deref(), Ok(bytes), "{name} {value}");
    }
    let inner = json!({ "@type": "type.googleapis.com/envoy.config.core.v3.Pipe", "mode": 1 });
    let any = encode("google.protobuf.Any", &inner).expect("valid");
    assert!(any.ends_with(&[0x12, 2, 0x10, 1]), "{any:?}");
}

#[test]
fn errors_include_the_field_path() {
    let address = "envoy.config.core.v3.Address";
    let deep = (0..100).fold(json!({}), |inner, _| json!({ "a": inner }));
    let negated = (0..100).fold(json!({}), |inner, _| json!({ "not_id": inner }));
    let cases = [
        (address, json!([]), "expected an object, got []"),
        (address, json!({ "sock": 1 }), "envoy.config.core.v3.Address has no field \"sock\""),
        (
            address,
            json!({ "socket_address": { "port_value": -1 } }),
            "socket_address.port_value: expected uint32, got -1",
        ),
        (address, json!({ "pipe": { "mode": 4294967296_u64 } }), "pipe.mode: expected uint32, got 4294967296"),
        (
            address,
            json!({ "socket_address": { "protocol": "SCTP" } }),
            "socket_address.protocol: expected envoy.config.core.v3.SocketAddress.Protocol, got \"SCTP\"",
        ),
        ("google.protobuf.Duration", json!("5m"), "expected a duration like \"1.5s\", got \"5m\""),
        ("google.protobuf.Duration", json!("-1s"), "expected a duration like \"1.5s\", got \"-1s\""),
        (
            "envoy.config.rbac.v3.Principal",
            negated,
            &format!("{}: message is nested too deeply", ["not_id"; 65].join(".")),
        ),
        ("google.protobuf.Any", json!({}), "\"@type\" is missing"),
        ("google.protobuf.Any", json!({ "@type": "x/other.Thing" }), "unknown type \"other.Thing\""),
        ("google.protobuf.Struct", deep, "message is nested too deeply"),
    ];
    for (name, value, text) in cases {
        assert_eq!(encode(name, &value).map_err(|error| error.to_string()), Err(text.to_owned()));
    }
}

#[test]
fn maps_encode_deterministically_inside_any() {
    let entries = |value: Value| (0..50).map(|number| (format!("key{number}"), value.clone())).collect::<Value>();
    let any = json!({
        "@type": "type.googleapis.com/envoy.config.core.v3.Metadata",
        "filter_metadata": entries(entries(json!(1))),
    });
    let first = encode("google.protobuf.Any", &any).expect("valid");
    assert_eq!(encode("google.protobuf.Any", &any), Ok(first));
}

#[test]
fn default_values_are_sent_where_presence_matters() {
    let decode = |name, value: Value| {
        let bytes = encode(name, &value).expect("valid");
        DynamicMessage::decode(schema::find(name).expect("a known type"), &bytes[..]).expect("a message")
    };
    let cluster =
        decode("envoy.config.cluster.v3.Cluster", json!({ "type": "STATIC", "max_requests_per_connection": 0 }));
    assert!(cluster.has_field_by_name("type") && cluster.has_field_by_name("max_requests_per_connection"));
    assert!(decode("envoy.type.matcher.v3.StringMatcher", json!({ "exact": "" })).has_field_by_name("exact"));
    assert!(decode("envoy.config.route.v3.VirtualHost", json!({ "domains": [""] })).has_field_by_name("domains"));
}

#[test]
fn canonicalize_renames_fields_inside_any() {
    for url in ["type.googleapis.com/envoy.config.core.v3.SocketAddress", "envoy.config.core.v3.SocketAddress"] {
        let renamed = canonicalize("google.protobuf.Any", &json!({ "@type": url, "portValue": 1 }));
        assert_eq!(renamed, Ok(json!({ "@type": url, "port_value": 1 })));
    }
}

#[test]
fn canonicalize_terminates_on_an_any_inside_an_any() {
    let any = json!({ "@type": "type.googleapis.com/google.protobuf.Any" });
    assert_eq!(canonicalize("google.protobuf.Any", &any), Ok(any));
}
