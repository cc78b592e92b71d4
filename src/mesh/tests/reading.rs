//! Tests for parsing user input.

use super::{entry, try_entry};
use crate::entries::{ProxyDefaults, ServiceDefaults, ServiceResolver, ServiceRouter};
use crate::{ConfigEntry, Kind};
use serde_json::json;
use tribune_types::GoDuration;

#[test]
fn every_kind_round_trips_through_json() {
    let keys = json!({"Local": {"Filename": "keys.json"}});
    let bodies = [
        json!({"Kind": "service-defaults", "Name": "web", "Protocol": "HTTP", "UpstreamConfig": {
            "Overrides": [{"Name": "db", "ConnectTimeoutMs": 5, "PassiveHealthCheck": {"Interval": "10s", "MaxFailures": 5}}],
            "Defaults": {"Limits": {"MaxConnections": 0}}}, "Expose": {"Paths": [{"Path": "/health", "ListenerPort": 1}]}}),
        json!({"Kind": "proxy-defaults", "Config": {"protocol": "http", "n": 1.5, "list": [1, "a", null]}}),
        json!({"Kind": "service-router", "Name": "web", "Routes": [{"Match": {"HTTP": {"PathPrefix": "/a"}},
            "Destination": {"Service": "a", "RequestTimeout": "10s", "RetryOnStatusCodes": [500]}}]}),
        json!({"Kind": "service-splitter", "Name": "web", "Splits": [{"Weight": 0.5, "Service": "a"}, {"Weight": 99.5}]}),
        json!({"Kind": "service-resolver", "Name": "web", "Subsets": {"v1": {"Filter": "Service.Meta.v == 1"}}}),
        json!({"Kind": "ingress-gateway", "Name": "in", "Listeners": [{"Port": 80, "Protocol": "http", "Services": [{"Name": "*"}]}]}),
        json!({"Kind": "terminating-gateway", "Name": "out", "Services": [{"Name": "db", "CAFile": "ca.pem"}]}),
        json!({"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "*", "Action": "deny"}, {"Name": "web",
            "Permissions": [{"Action": "allow", "HTTP": {"PathExact": "/a", "Methods": ["get"]}}]}]}),
        json!({"Kind": "mesh", "TransparentProxy": {"MeshDestinationsOnly": true}, "TLS": {"Incoming": {"TLSMinVersion": "TLSv1_2"}}}),
        json!({"Kind": "exported-services", "Name": "default", "Services": [{"Name": "a", "Consumers": [{"Peer": "east"}]}]}),
        json!({"Kind": "api-gateway", "Name": "g", "Listeners": [{"Name": "l", "Port": 80, "Protocol": "http"}]}),
        json!({"Kind": "bound-api-gateway", "Name": "g"}),
        json!({"Kind": "http-route", "Name": "r", "Rules": [{"Services": [{"Name": "web"}]}], "Parents": [{"Name": "g"}]}),
        json!({"Kind": "tcp-route", "Name": "r", "Services": [{"Name": "web"}], "Parents": [{"Name": "g"}]}),
        json!({"Kind": "file-system-certificate", "Name": "c", "Certificate": "c.pem", "PrivateKey": "k.pem"}),
        json!({"Kind": "jwt-provider", "Name": "okta", "JSONWebKeySet": keys, "Issuer": "x"}),
    ];
    for body in bodies {
        let mut written = entry(body);
        written.set_indexes(7, 9);
        let json = written.to_json();
        let mut read = try_entry(json.clone()).unwrap_or_else(|error| panic!("{json}: {error}"));
        read.set_indexes(7, 9);
        assert_eq!(read, written, "{json}");
        assert_eq!(json["Kind"], written.kind().name());
        assert!(json["Hash"].as_u64() > Some(0));
    }
}

#[test]
fn snake_case_keys_and_string_values_are_accepted() {
    let entry =
        entry(json!({"kind": "service-resolver", "name": "web", "default_subset": "v1", "connect_timeout": "15s",
        "subsets": [{"v1": [{"only_passing": "true"}]}], "load_balancer": [{"policy": "ring_hash",
        "ring_hash_config": {"minimum_ring_size": "5"}}]}));
    let resolver = ServiceResolver::of(&entry).unwrap();
    assert_eq!(resolver.connect_timeout, GoDuration::secs(15));
    assert!(resolver.subsets["v1"].only_passing);
    let ring = resolver.load_balancer.as_ref().unwrap().ring_hash_config.as_ref().unwrap();
    assert_eq!(ring.minimum_ring_size, 5);
}

#[test]
fn values_are_normalized() {
    let web = entry(json!({"Kind": "service-defaults", "Name": "web", "Protocol": "HTTP"}));
    assert_eq!(ServiceDefaults::of(&web).unwrap().protocol, "http");
    let proxies = entry(json!({"Kind": "proxy-defaults"}));
    assert_eq!(proxies.name(), "global");
    let router =
        entry(json!({"Kind": "service-router", "Name": "web", "Routes": [{"Match": {"HTTP": {"Methods": ["get"]}}}]}));
    let route = &ServiceRouter::of(&router).unwrap().routes[0];
    assert_eq!(route.matching.as_ref().unwrap().http.as_ref().unwrap().methods, ["GET"]);
}

#[test]
fn null_in_opaque_config_is_preserved() {
    // This body permanently crashes a Consul server.
    let entry = entry(json!({"Kind": "proxy-defaults", "Config": {"a": {"c": [null]}}}));
    let config = &ProxyDefaults::of(&entry).unwrap().config;
    assert_eq!(config["a"], json!({"c": [null]}));
}

#[test]
fn malformed_entries_are_rejected() {
    for (body, expected) in [
        (json!({}), "Payload does not contain a kind/Kind key at the top level"),
        (json!({"Kind": 1}), "Kind value in payload is not a string"),
        (json!({"Kind": "foo"}), "invalid config entry kind: foo"),
        (
            json!({"Kind": "service-router", "Name": "a", "Bad": 1}),
            "1 error occurred:\n\t* invalid config key \"Bad\"\n\n",
        ),
        (
            json!({"Kind": "service-router", "Name": "a", "Routes": [{"Match": {"Foo": 1}}]}),
            "1 error occurred:\n\t* invalid config key \"Routes[0].Match.Foo\"\n\n",
        ),
        (
            json!({"Kind": "service-defaults", "Name": "a", "Namespace": "x"}),
            "1 error occurred:\n\t* invalid config key \"Namespace\", namespaces are a consul enterprise feature\n\n",
        ),
    ] {
        assert_eq!(ConfigEntry::read(body.clone()).expect_err("rejected").to_string(), expected, "{body}");
    }
    assert!(ConfigEntry::read(json!({"Kind": "service-defaults", "Name": []})).is_err());
    assert!(ConfigEntry::read(json!({"Kind": "service-splitter", "Name": "a", "Splits": [{"Weight": "x"}]})).is_err());
}

#[test]
fn kind_names_round_trip() {
    for kind in Kind::ALL {
        assert_eq!(Kind::parse(kind.name()), Ok(*kind));
        assert_eq!(kind.empty().kind(), *kind);
    }
}

#[test]
fn private_keys_are_not_printed() {
    let entry = ConfigEntry::read(json!({"Kind": "inline-certificate", "Name": "c", "PrivateKey": "s3cret"})).unwrap();
    assert!(!format!("{entry:?}").contains("s3cret"));
}
