//! Tests for applying the `mesh` entry to Envoy resources.

use super::with_upstreams;
use crate::mesh::{apply_tls_bounds, bounds, configure_normalization, configure_xfcc};
use serde_json::{Value, json};
use std::sync::Arc;
use tribune_mesh::ConfigEntry;
use tribune_mesh::entries::MeshDefaults;
use tribune_mesh::proxy_state::{Protocol, ProxyState};

pub fn state_with_mesh(mut entry: Value) -> ProxyState {
    entry["Kind"] = "mesh".into();
    let entry = ConfigEntry::read(entry).expect("an entry");
    let mesh = Some(Arc::new(MeshDefaults::of(&entry).expect("a mesh entry").clone()));
    ProxyState { mesh, ..with_upstreams(&["db"], Protocol::Http) }
}

#[test]
fn l7_rules_enable_strict_normalization() {
    let unescape = "UNESCAPE_AND_FORWARD";
    // Each case has the entry's settings, whether there are L7 rules, and the expected Envoy
    // settings.
    let cases = [
        (json!({}), false, json!({ "normalize_path": true })),
        (
            json!({}),
            true,
            json!({ "normalize_path": true, "merge_slashes": true, "path_with_escaped_slashes_action": unescape }),
        ),
        (json!({ "InsecureDisablePathNormalization": true }), true, json!({ "normalize_path": false })),
        (
            json!({ "PathWithEscapedSlashesAction": "REJECT_REQUEST", "HeadersWithUnderscoresAction": "DROP_HEADER" }),
            true,
            json!({
                "normalize_path": true, "merge_slashes": true, "path_with_escaped_slashes_action": "REJECT_REQUEST",
                "common_http_protocol_options": { "headers_with_underscores_action": "DROP_HEADER" },
            }),
        ),
        (json!({ "MergeSlashes": true }), false, json!({ "normalize_path": true, "merge_slashes": true })),
    ];
    for (settings, has_rules, expected) in cases {
        let state = state_with_mesh(json!({ "HTTP": { "Incoming": { "RequestNormalization": settings } } }));
        let mut manager = json!({});
        configure_normalization(&state, &mut manager, has_rules);
        assert_eq!(manager, expected, "{settings} {has_rules}");
    }
}

#[test]
fn custom_listener_keeps_stricter_normalization_settings() {
    let entry = json!({ "HTTP": { "Incoming": { "RequestNormalization": { "HeadersWithUnderscoresAction": "DROP_HEADER" } } } });
    for (custom, expected) in [("REJECT_REQUEST", "REJECT_REQUEST"), ("KEEP_UNCHANGED", "UNESCAPE_AND_FORWARD")] {
        let mut manager = json!({
            "normalize_path": false, "path_with_escaped_slashes_action": custom,
            "common_http_protocol_options": { "idle_timeout": "5s" },
        });
        configure_normalization(&state_with_mesh(entry.clone()), &mut manager, true);
        let expected = json!({
            "normalize_path": true, "merge_slashes": true, "path_with_escaped_slashes_action": expected,
            "common_http_protocol_options": { "idle_timeout": "5s", "headers_with_underscores_action": "DROP_HEADER" },
        });
        assert_eq!(manager, expected);
    }
}

#[test]
fn xfcc_is_forwarded_unless_sanitized() {
    for (hides, forwards) in [(false, "APPEND_FORWARD"), (true, "SANITIZE")] {
        let mut manager = json!({});
        configure_xfcc(&state_with_mesh(json!({ "HTTP": { "SanitizeXForwardedClientCert": hides } })), &mut manager);
        assert_eq!(manager["forward_client_cert_details"], forwards);
        assert_eq!(manager["set_current_client_cert_details"].is_null(), hides);
    }
}

#[test]
fn tls_bounds_apply_per_direction() {
    let state = state_with_mesh(
        json!({ "TLS": { "Outgoing": { "TLSMinVersion": "TLSv1_3" }, "Incoming": { "TLSMaxVersion": "TLS_AUTO" } } }),
    );
    let parameters = |bounds| {
        let mut socket = json!({ "typed_config": { "common_tls_context": { "tls_params": {} } } });
        apply_tls_bounds(&mut socket, bounds);
        socket["typed_config"]["common_tls_context"]["tls_params"].take()
    };
    let oldest = json!({ "tls_minimum_protocol_version": "TLSv1_3" });
    assert_eq!(parameters(bounds(&state, |tls| tls.outgoing.as_ref())), oldest);
    assert_eq!(parameters(bounds(&state, |tls| tls.incoming.as_ref())), json!({}));
    assert_eq!(parameters(None), json!({}));
}
