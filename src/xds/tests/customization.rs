//! Tests for access logs, escape hatches and the arguments of Envoy extensions.

use super::{cluster, with_upstreams};
use crate::extensions::insert_with_options;
use crate::{Kind, Translator};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tribune_mesh::entries::extensions::Arguments;
use tribune_mesh::proxy_state::*;
use tribune_types::service::ConnectProxyConfig;

/// Translates a proxy with these settings, an upstream `db` and a public listener.
fn translate(settings: Value) -> crate::Resources {
    let mut state = with_upstreams(&["db"], Protocol::Http);
    state.clusters.insert("authz".into(), cluster("authz", true));
    state.listeners.push(Arc::new(Listener {
        name: "public_listener".into(),
        bind: Bind::Tcp(([0, 0, 0, 0], 21000).into()),
        identity: None,
        accept: Accept::Mesh(Arc::new(Rules { rules: Vec::new(), default: Action::Allow })),
        protocol: Protocol::Http,
        routes: Vec::new(),
        max_connections: 0,
        handshake_timeout: Duration::from_secs(10),
    }));
    let settings: ConnectProxyConfig = serde_json::from_value(settings).expect("settings");
    state.settings = Arc::new(settings);
    Translator::new("dc1").translate(&state)
}

fn extension(name: &str, required: bool, arguments: Value) -> Value {
    json!({ "EnvoyExtensions": [{ "Name": name, "Required": required, "Arguments": arguments }] })
}

/// Returns whether an encoded resource contains a string.
fn contains(resources: &crate::Resources, kind: Kind, name: &str, text: &str) -> bool {
    let found = resources.by_kind(kind).iter().find(|(key, _)| key.starts_with(name));
    let (_, resource) = found.unwrap_or_else(|| panic!("{name} is not among {:?}", resources.by_kind(kind).keys()));
    resource.body.windows(text.len()).any(|bytes| bytes == text.as_bytes())
}

#[test]
fn extensions_modify_only_their_target_listeners() {
    let grpc = json!({ "Target": { "Service": { "Name": "authz" }, "Timeout": "2s" } });
    let http = json!({ "Target": { "URI": "localhost:9191" } });
    let code = json!({ "Local": { "Filename": "/x.wasm" } });
    let cases = [
        ("lua", json!({ "Listener": "inbound", "Script": "-- here" }), "public", "-- here"),
        ("lua", json!({ "listener": "outbound", "script": "-- here" }), "db", "-- here"),
        ("ext-authz", json!({ "Config": { "GrpcService": grpc } }), "public", "authz.default.dc1.internal.td"),
        ("ext-authz", json!({ "Config": { "HttpService": http } }), "public", "local_ext_authz"),
        ("otel-access-logging", json!({ "Config": { "LogName": "mine", "GrpcService": grpc } }), "db", "mine"),
        (
            "wasm",
            json!({ "ListenerType": "inbound", "PluginConfig": { "VmConfig": { "Code": code } } }),
            "public",
            "/x.wasm",
        ),
    ];
    for (name, arguments, listener, text) in cases {
        let resources = translate(extension(&format!("builtin/{name}"), true, arguments.clone()));
        let other = if listener == "db" { "public" } else { "db" };
        assert!(contains(&resources, Kind::Listener, listener, text), "{name} {arguments}");
        assert!(name.starts_with("otel") || !contains(&resources, Kind::Listener, other, text), "{name} {arguments}");
    }
}

#[test]
fn every_extension_argument_has_an_effect() {
    let target = json!({ "Service": { "Name": "authz" } });
    let grpc = json!({ "Target": target, "Authority": "its-authority", "InitialMetadata": [{ "Key": "its-key", "Value": "its-value" }] });
    let retries = json!({ "NumRetries": 7, "RetryBackOff": { "BaseInterval": "250ms", "MaxInterval": "10s" } });
    let http = json!({
        "Target": target,
        "PathPrefix": "/its-prefix",
        "AuthorizationRequest": {
            "AllowedHeaders": [{ "Exact": "sent-header" }],
            "HeadersToAdd": [{ "Key": "added-header", "Value": "added-value" }],
        },
        "AuthorizationResponse": {
            "AllowedUpstreamHeaders": [{ "Prefix": "to-service" }],
            "AllowedUpstreamHeadersToAppend": [{ "Suffix": "appended" }],
            "AllowedClientHeaders": [{ "Contains": "to-client" }],
            "AllowedClientHeadersOnSuccess": [{ "SafeRegex": "on-success" }],
            "DynamicMetadataFromHeaders": [{ "Exact": "as-metadata" }],
        },
    });
    let code = json!({ "Remote": { "HttpURI": { "Service": { "Name": "authz" }, "URI": "http://its-uri", "Timeout": "77s" },
        "SHA256": "its-digest", "RetryPolicy": retries } });
    let machine = json!({ "Code": code, "EnvironmentVariables": { "HostEnvKeys": ["ITS_HOME"], "KeyValues": { "ITS_KEY": "its-word" } } });
    let plugin = json!({ "VmConfig": machine, "CapabilityRestrictionConfiguration": { "AllowedCapabilities": { "its_call": {} } } });
    let cases = [
        (
            "ext-authz",
            json!({ "Config": { "GrpcService": grpc, "BootstrapMetadataLabelsKey": "its-labels",
                "MetadataContextNamespaces": ["its-space"] } }),
            "public",
            &["its-authority", "its-key", "its-value", "its-labels", "its-space"][..],
        ),
        (
            "ext-authz",
            json!({ "Config": { "HttpService": http } }),
            "public",
            &[
                "/its-prefix",
                "sent-header",
                "added-header",
                "added-value",
                "to-service",
                "appended",
                "to-client",
                "on-success",
                "as-metadata",
            ],
        ),
        (
            "otel-access-logging",
            json!({ "Config": { "GrpcService": grpc, "Body": "its-body", "Attributes": { "its-attribute": true },
                "ResourceAttributes": { "its-resource": "x" }, "FilterStateObjectsToLog": ["its-object"] } }),
            "db",
            &["its-key", "its-body", "its-attribute", "its-resource", "its-object"],
        ),
        (
            "wasm",
            json!({ "ListenerType": "inbound", "PluginConfig": plugin }),
            "public",
            &["http://its-uri", "its-digest", "ITS_HOME", "ITS_KEY", "its-word", "its_call"],
        ),
    ];
    for (name, arguments, listener, texts) in cases {
        let resources = translate(extension(&format!("builtin/{name}"), true, arguments));
        for text in texts {
            assert!(contains(&resources, Kind::Listener, listener, text), "{name} {text}");
        }
    }
    // Numbers and booleans cannot be searched for, so check that they change the resource's
    // version.
    let version = |name: &str, config: Value| {
        let mut all = json!({ "GrpcService": grpc });
        all.as_object_mut().expect("a map").extend(config.as_object().expect("a map").clone());
        let resources = translate(extension(&format!("builtin/{name}"), true, json!({ "Config": all })));
        let found = resources.by_kind(Kind::Listener).iter().find(|(key, _)| key.starts_with("public"));
        found.expect("the listener").1.version.clone()
    };
    for (name, config) in [
        ("ext-authz", json!({ "ClearRouteCache": true })),
        ("ext-authz", json!({ "WithRequestBody": { "MaxRequestBytes": 9 } })),
        ("otel-access-logging", json!({ "BufferFlushInterval": "3s" })),
        ("otel-access-logging", json!({ "BufferSizeBytes": 9 })),
        ("otel-access-logging", json!({ "DisableBuiltinLabels": true })),
        ("otel-access-logging", json!({ "RetryPolicy": retries })),
    ] {
        assert_ne!(version(name, config.clone()), version(name, json!({})), "{name} {config}");
    }
}

#[test]
fn filter_is_inserted_at_the_configured_location() {
    let list = |location: &str, name: &str| {
        let mut filters = json!([{ "name": "a" }, { "name": "b" }, { "name": "a" }, { "name": "end" }]);
        let options = json!({ "Location": location, "FilterName": name });
        insert_with_options(&mut filters, json!({ "name": "x" }), Arguments(&options), "b")?;
        let names = filters.as_array().expect("a list").iter().map(|filter| filter["name"].as_str().expect("a name"));
        Ok::<_, String>(names.collect::<Vec<_>>().join(" "))
    };
    for (location, name, expected) in [
        ("", "", "a b x a end"),
        ("InsertFirst", "", "x a b a end"),
        ("InsertLast", "", "a b a x end"),
        ("InsertBeforeFirstMatch", "a", "x a b a end"),
        ("InsertAfterFirstMatch", "a", "a x b a end"),
        ("InsertBeforeLastMatch", "a", "a b x a end"),
        ("InsertAfterLastMatch", "a", "a b a x end"),
        ("InsertAfterLastMatch", "end", "a b a x end"),
    ] {
        assert_eq!(list(location, name).as_deref(), Ok(expected), "{location} {name}");
    }
    assert_eq!(list("InsertAfterFirstMatch", "c"), Err("InsertOptions: there is no filter c".to_owned()));
}

#[test]
fn lambda_function_replaces_the_service_cluster() {
    let (arn, db) = ("arn:aws:lambda:us-east-1:111111111111:function:greet", "db.default.dc1.internal.td");
    let mut state = with_upstreams(&["db", "api"], Protocol::Http);
    let mut cluster = Cluster::clone(&state.clusters["db"]);
    let (payload_passthrough, is_asynchronous) = (true, false);
    let function = LambdaFunction { arn: arn.into(), region: "us-east-1".into(), payload_passthrough, is_asynchronous };
    cluster.targets =
        vec![Arc::new(Target { function: Some(Arc::new(function)), ..Target::clone(&cluster.targets[0]) })];
    let mut translator = Translator::new("dc1");
    let before = translator.translate(&state);
    state.clusters.insert("db".into(), Arc::new(cluster));
    let after = translator.translate(&state);
    assert!(!contains(&before, Kind::Cluster, db, arn) && !before.by_kind(Kind::Endpoints).is_empty());
    for text in [arn, "lambda.us-east-1.amazonaws.com", "envoy.filters.http.upstream_codec"] {
        assert!(contains(&after, Kind::Cluster, db, text), "{text}");
    }
    assert!(!after.by_kind(Kind::Endpoints).contains_key(db));
}

#[test]
fn property_override_patches_matching_resources() {
    let patch = |path: &str, value: Value| {
        let filter =
            json!({ "ResourceType": "cluster", "TrafficDirection": "outbound", "Services": [{ "Name": "db" }] });
        let patches = json!([{ "ResourceFilter": filter, "Op": "add", "Path": path, "Value": value }]);
        move |required: bool| extension("builtin/property-override", required, json!({ "Patches": patches }))
    };
    let (plain, good) = (
        translate(json!({})),
        translate(patch("/upstream_connection_options/tcp_keepalive/keepalive_time", json!(77))(true)),
    );
    let version = |resources: &crate::Resources, name: &str| resources.by_kind(Kind::Cluster)[name].version.clone();
    let (db, authz) = ("db.default.dc1.internal.td", "authz.default.dc1.internal.td");
    assert_ne!(version(&plain, db), version(&good, db));
    assert_eq!(version(&plain, authz), version(&good, authz));
    // An invalid patch is skipped, unless the extension is required.
    let wrong = patch("/no_such_field", json!(1));
    assert_eq!(version(&translate(wrong(false)), db), version(&plain, db));
    assert!(!translate(wrong(true)).by_kind(Kind::Cluster).contains_key(db));
}

#[test]
fn escape_hatch_resources_keep_rbac_and_mtls() {
    let filter = json!({ "name": "envoy.filters.network.tcp_proxy", "typed_config": {
        "@type": "type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy", "stat_prefix": "mine", "cluster": "x" } });
    let listener = json!({ "@type": "type.googleapis.com/envoy.config.listener.v3.Listener",
        "address": { "socketAddress": { "address": "127.0.0.1", "portValue": 1 } }, "filterChains": [{ "filters": [filter] }] });
    let cluster = json!({ "type": "STATIC", "connect_timeout": "7s" });
    let resources = translate(json!({
        "Config": { "envoy_public_listener_json": listener.to_string() },
        "Upstreams": [{ "DestinationName": "db", "Config": { "envoy_cluster_json": cluster.to_string() } }],
    }));
    for text in ["mine", "envoy.filters.network.rbac", "spiffe://", "leaf"] {
        assert!(contains(&resources, Kind::Listener, "public", text), "{text}");
    }
    assert!(contains(&resources, Kind::Cluster, "db", "spiffe://td/ns/default/dc/dc1/svc/db"));
}

#[test]
fn custom_listener_with_a_scalar_in_place_of_a_message_is_ignored() {
    for chain in [json!(1), json!({ "filters": ["x"] })] {
        let listener = json!({ "filter_chains": [chain] });
        let resources = translate(json!({ "Config": { "envoy_public_listener_json": listener.to_string() } }));
        assert!(contains(&resources, Kind::Listener, "public", "envoy.filters.http.rbac"));
    }
}

#[test]
fn access_logs_use_the_configured_format() {
    let cases = [
        (json!({ "Enabled": true }), "%RESPONSE_CODE_DETAILS%"),
        (json!({ "Enabled": true, "Type": "stderr", "TextFormat": "%METHOD% mine" }), "%METHOD% mine\n"),
        (
            json!({ "Enabled": true, "Type": "file", "Path": "/var/log/mine", "JSONFormat": "{\"a\":\"b\"}" }),
            "/var/log/mine",
        ),
    ];
    for (logs, text) in cases {
        assert!(contains(&translate(json!({ "AccessLogs": logs })), Kind::Listener, "db", text), "{text}");
    }
}
