//! Tests for the JSON to protobuf encoder.

use crate::encode::encode;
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
        ("google.protobuf.Any", json!({}), "\"@type\" is missing"),
        ("google.protobuf.Any", json!({ "@type": "x/other.Thing" }), "unknown type \"other.Thing\""),
        ("google.protobuf.Struct", deep, "message is nested too deeply"),
    ];
    for (name, value, text) in cases {
        assert_eq!(encode(name, &value).map_err(|error| error.to_string()), Err(text.to_owned()));
    }
}
