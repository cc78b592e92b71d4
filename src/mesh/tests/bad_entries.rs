//! Validation errors for each entry kind, with Consul's messages (`spec/mesh.md` 2).

use super::try_entry;
use crate::Kind;
use serde_json::{Value, json};

/// For each kind, pairs of an entry's fields and the expected error.
type Cases = &'static [(&'static str, &'static [(&'static str, &'static str)])];

const CASES: Cases = &[
    (
        "service-defaults",
        &[
            (r#"{"Name":"*"}"#, "service-defaults name must be the name of a service, and not a wildcard"),
            (r#"{"Name":"a","Protocol":"ftp"}"#, "* invalid value for protocol: ftp"),
            (r#"{"Name":"a","BalanceInboundConnections":"x"}"#, "* invalid value for balance_inbound_connections: x"),
            (
                r#"{"Name":"a","MutualTLSMode":"x"}"#,
                r#"Invalid MutualTLSMode "x". Must be one of "", "strict", or "permissive"."#,
            ),
            (
                r#"{"Name":"a","UpstreamConfig":{"Overrides":[{}]}}"#,
                "* error in upstream override for :: Name is required",
            ),
            (
                r#"{"Name":"a","UpstreamConfig":{"Overrides":[{"Name":"*"}]}}"#,
                "* error in upstream override for *:: Wildcard name is not supported",
            ),
            (
                r#"{"Name":"a","UpstreamConfig":{"Defaults":{"Name":"x"}}}"#,
                "* error in upstream defaults: Name must be empty",
            ),
            (
                r#"{"Name":"a","UpstreamConfig":{"Defaults":{"Limits":{"MaxConnections":-1}}}}"#,
                "max connections cannot be negative",
            ),
            (
                r#"{"Name":"a","UpstreamConfig":{"Defaults":{"PassiveHealthCheck":{"Interval":-1}}}}"#,
                "passive health check interval cannot be negative",
            ),
            (
                r#"{"Name":"a","UpstreamConfig":{},"Destination":{"Addresses":["x.y"],"Port":1}}"#,
                "* UpstreamConfig and Destination are mutually exclusive for service defaults",
            ),
            (r#"{"Name":"a","Destination":{"Port":1}}"#, "* Destination must contain at least one valid address"),
            (r#"{"Name":"a","Destination":{"Addresses":["x.y"],"Port":0}}"#, "* Invalid Port number 0"),
            (
                r#"{"Name":"a","Destination":{"Addresses":["x.y","x.y"],"Port":1}}"#,
                "* Duplicate address 'x.y' is not allowed",
            ),
            (r#"{"Name":"a","EnvoyExtensions":[{}]}"#, "* invalid EnvoyExtensions[0]: Name is required"),
            (
                r#"{"Name":"a","EnvoyExtensions":[{"Name":"x"}]}"#,
                r#"* invalid EnvoyExtensions[0][x]: name "x" is not a built-in extension"#,
            ),
        ],
    ),
    (
        "proxy-defaults",
        &[
            (r#"{"Name":"x"}"#, r#"invalid name ("x"), only "global" is supported"#),
            (r#"{"AccessLogs":{"Type":"file"}}"#, "path must be specified when using file type access logs"),
            (r#"{"AccessLogs":{"Type":"x"}}"#, "invalid access log type: x"),
            (r#"{"AccessLogs":{"Path":"/x"}}"#, "path is only valid for file type access logs"),
            (
                r#"{"AccessLogs":{"JSONFormat":"{}","TextFormat":"x"}}"#,
                "cannot specify both access log JSONFormat and TextFormat",
            ),
            (r#"{"AccessLogs":{"JSONFormat":"{"}}"#, "invalid access log json for JSON format: "),
        ],
    ),
    (
        "service-router",
        &[
            (
                r#"{"Name":"a","Routes":[{"Match":{"HTTP":{"PathExact":"x"}}}]}"#,
                r#"Route[0] PathExact doesn't start with '/': "x""#,
            ),
            (
                r#"{"Name":"a","Routes":[{"Match":{"HTTP":{"PathExact":"/x","PathRegex":"x"}}}]}"#,
                "Route[0] should only contain at most one of PathExact, PathPrefix, or PathRegex",
            ),
            (
                r#"{"Name":"a","Routes":[{"Match":{"HTTP":{"PathRegex":"/x/("}}}]}"#,
                "Route[0] PathRegex: error parsing regexp: missing closing ): `/x/(`",
            ),
            (
                r#"{"Name":"a","Routes":[{"Match":{"HTTP":{"Header":[{"Name":"x","Regex":"a)|(b"}]}}}]}"#,
                "Route[0] Header[0] Regex: error parsing regexp: unexpected ): `a)|(b`",
            ),
            (
                r#"{"Name":"a","Routes":[{"Match":{"HTTP":{"Header":[{"Name":"x y","Exact":"z"}]}}}]}"#,
                r#"Route[0] Header[0] Name: invalid header name "x y""#,
            ),
            (
                r#"{"Name":"a","Routes":[{"Match":{"HTTP":{"QueryParam":[{"Name":"x","Regex":"[a"}]}}}]}"#,
                "Route[0] QueryParam[0] Regex: error parsing regexp: missing closing ]: `[a`",
            ),
            (
                r#"{"Name":"a","Routes":[{"Match":{"HTTP":{"Header":[{"Present":true}]}}}]}"#,
                "Route[0] Header[0] missing required Name field",
            ),
            (
                r#"{"Name":"a","Routes":[{"Match":{"HTTP":{"Header":[{"Name":"x","Present":true,"Exact":"y"}]}}}]}"#,
                "Route[0] Header[0] should only contain one of Present, Exact, Prefix, Suffix, or Regex",
            ),
            (
                r#"{"Name":"a","Routes":[{"Match":{"HTTP":{"QueryParam":[{"Name":"x"}]}}}]}"#,
                "Route[0] QueryParam[0] should only contain one of Present, Exact, or Regex",
            ),
            (
                r#"{"Name":"a","Routes":[{"Match":{"HTTP":{"Methods":["eat"]}}}]}"#,
                r#"Route[0] Methods contains an invalid method "EAT""#,
            ),
            (
                r#"{"Name":"a","Routes":[{"Match":{"HTTP":{"Methods":["get","GET"]}}}]}"#,
                r#"Route[0] Methods contains "GET" more than once"#,
            ),
            (
                r#"{"Name":"a","Routes":[{"Destination":{"PrefixRewrite":"/x"}}]}"#,
                "Route[0] cannot make use of PrefixRewrite without configuring either PathExact or PathPrefix",
            ),
            (
                r#"{"Name":"a","Routes":[{"Destination":{"RetryOn":["x"]}}]}"#,
                r#"Route[0] contains an invalid retry condition: "x""#,
            ),
        ],
    ),
    (
        "service-splitter",
        &[
            (r#"{"Name":"a"}"#, "no splits configured"),
            (r#"{"Name":"a","Splits":[{"Weight":99}]}"#, "the sum of all split weights must be 100, not 99"),
            (
                r#"{"Name":"a","Splits":[{"Weight":-10,"Service":"b"},{"Weight":110}]}"#,
                "a split weight must be between 0 and 100, not -10",
            ),
            (
                r#"{"Name":"a","Splits":[{"Weight":50},{"Weight":50,"Service":"a"}]}"#,
                r#"split destination occurs more than once: service="a", subset="", namespace="", partition="""#,
            ),
        ],
    ),
    (
        "service-resolver",
        &[
            (r#"{"Name":"a","Subsets":{"":{}}}"#, "Subset defined with empty name"),
            (
                r#"{"Name":"a","Subsets":{"V1":{}}}"#,
                r#"Subset "V1" is invalid: must be 63 characters or fewer, begin or end"#,
            ),
            (
                r#"{"Name":"a","Subsets":{"v1":{"Filter":"x =="}}}"#,
                r#"Filter for subset "v1" is not a valid expression: "#,
            ),
            (
                r#"{"Name":"a","Subsets":{"v1":{"Filter":"Service.Meta.v matches `(`"}}}"#,
                r#"Filter for subset "v1" is not a valid expression: Failed to compile regular expression "("#,
            ),
            (r#"{"Name":"a","DefaultSubset":"x"}"#, r#"DefaultSubset "x" is not a valid subset"#),
            (r#"{"Name":"a","Redirect":{}}"#, "Redirect is empty"),
            (r#"{"Name":"a","Redirect":{"Partition":"x"}}"#, "Redirect: Setting Partition requires Consul Enterprise"),
            (
                r#"{"Name":"a","Redirect":{"ServiceSubset":"x"}}"#,
                "Redirect.ServiceSubset defined without Redirect.Service",
            ),
            (
                r#"{"Name":"a","Redirect":{"Service":"b","Peer":"p","Datacenter":"d"}}"#,
                "Redirect.Peer cannot be set with Redirect.Datacenter",
            ),
            (
                r#"{"Name":"a","Redirect":{"Service":"b"},"Failover":{"*":{"Service":"c"}}}"#,
                "Redirect and Failover cannot both be set",
            ),
            (r#"{"Name":"a","Failover":{"x":{"Service":"b"}}}"#, r#"Bad Failover["x"]: not a valid subset subset"#),
            (
                r#"{"Name":"a","Failover":{"*":{}}}"#,
                r#"Bad Failover["*"]: one of Service, ServiceSubset, Namespace, Targets, SamenessGroup, or Datacenters is required"#,
            ),
            (
                r#"{"Name":"a","Failover":{"*":{"Datacenters":[""]}}}"#,
                r#"Bad Failover["*"].Datacenters: found empty datacenter"#,
            ),
            (
                r#"{"Name":"a","Failover":{"*":{"Targets":[{"Peer":"p","Datacenter":"d"}]}}}"#,
                r#"Bad Failover["*"].Targets[0]: Peer cannot be set with Datacenter"#,
            ),
            (r#"{"Name":"a","ConnectTimeout":-1}"#, "Bad ConnectTimeout '-1ns', must be >= 0"),
            (r#"{"Name":"a","LoadBalancer":{"Policy":"x"}}"#, r#"Bad LoadBalancer policy: "x" is not supported"#),
            (
                r#"{"Name":"a","LoadBalancer":{"Policy":"maglev","RingHashConfig":{}}}"#,
                r#"Bad LoadBalancer configuration. RingHashConfig specified for incompatible load balancing policy "maglev""#,
            ),
            (
                r#"{"Name":"a","LoadBalancer":{"Policy":"maglev","HashPolicies":[{"Field":"header"}]}}"#,
                r#"Bad LoadBalancer HashPolicy[0]: Field "header" was specified without a FieldValue"#,
            ),
        ],
    ),
    (
        "ingress-gateway",
        &[
            (r#"{"Name":"g","Listeners":[{"Port":1}]}"#, "No service declared for listener with port 1"),
            (
                r#"{"Name":"g","Listeners":[{"Port":1,"Services":[{"Name":"a"}]},{"Port":1,"Services":[{"Name":"a"}]}]}"#,
                "port 1 declared on two listeners",
            ),
            (
                r#"{"Name":"g","Listeners":[{"Port":1,"Protocol":"x","Services":[{"Name":"a"}]}]}"#,
                "protocol must be 'tcp', 'http', 'http2', or 'grpc'. 'x' is an unsupported protocol",
            ),
            (
                r#"{"Name":"g","Listeners":[{"Port":1,"Services":[{"Name":"*"}]}]}"#,
                "Wildcard service name is only valid for protocol = 'http' (listener on port 1)",
            ),
            (
                r#"{"Name":"g","Listeners":[{"Port":1,"Services":[{"Name":"a"},{"Name":"b"}]}]}"#,
                "Multiple services per listener are only supported for L7 protocols, 'http', 'grpc' and 'http2' (listener on port 1)",
            ),
            (
                r#"{"Name":"g","Listeners":[{"Port":1,"Protocol":"http","Services":[{"Name":"a","Hosts":["x.*.y"]}]}]}"#,
                r#"Host "x.*.y" is not valid, a wildcard specifier is only allowed as the leftmost label"#,
            ),
            (
                r#"{"Name":"g","TLS":{"Enabled":true,"TLSMinVersion":"x"}}"#,
                "no matching TLS version found for x, please specify one of [TLS_AUTO, TLSv1_0, TLSv1_1, TLSv1_2, TLSv1_3]",
            ),
        ],
    ),
    (
        "terminating-gateway",
        &[
            (r#"{"Name":"g","Services":[{}]}"#, "Service name cannot be blank."),
            (
                r#"{"Name":"g","Services":[{"Name":"a"},{"Name":"a"}]}"#,
                r#"Service "a" was specified more than once within a namespace"#,
            ),
            (
                r#"{"Name":"g","Services":[{"Name":"a","KeyFile":"x"}]}"#,
                r#"Service "a" must have a CertFile, CAFile, and KeyFile specified for TLS origination"#,
            ),
        ],
    ),
    (
        "service-intentions",
        &[
            (r#"{"Name":"db*"}"#, "Name: wildcard character '*' cannot be used with partial values"),
            (r#"{"Name":"db"}"#, "At least one source is required"),
            (r#"{"Name":"db","Sources":[{"Action":"allow"}]}"#, "Sources[0].Name is required"),
            (r#"{"Name":"db","Sources":[{"Name":"a"}]}"#, "Sources[0].Action must be set to 'allow' or 'deny'"),
            (
                r#"{"Name":"db","Sources":[{"Name":"a","Action":"allow"},{"Name":"a","Action":"deny"}]}"#,
                r#"Sources[1] defines "a" more than once"#,
            ),
            (
                r#"{"Name":"db","Sources":[{"Name":"a","Action":"allow"},{"Name":"A","Action":"deny"}]}"#,
                r#"Sources[1] defines "A" more than once"#,
            ),
            (
                r#"{"Name":"db","Sources":[{"Name":"a","Action":"allow","Type":"x"}]}"#,
                "Sources[0].Type must be set to 'consul'",
            ),
            (
                r#"{"Name":"db","Sources":[{"Name":"a","Action":"allow","Permissions":[{"Action":"allow","HTTP":{"Methods":["GET"]}}]}]}"#,
                "Sources[0].Action must be omitted if Permissions are specified",
            ),
            (
                r#"{"Name":"*","Sources":[{"Name":"a","Permissions":[{"Action":"allow","HTTP":{"Methods":["GET"]}}]}]}"#,
                "Sources[0].Permissions cannot be specified on intentions with wildcarded destinations",
            ),
            (
                r#"{"Name":"db","Sources":[{"Name":"a","Permissions":[{"Action":"allow"}]}]}"#,
                "Sources[0].Permissions[0].HTTP is required",
            ),
            (
                r#"{"Name":"db","Sources":[{"Name":"a","Permissions":[{"Action":"allow","HTTP":{}}]}]}"#,
                "Sources[0].Permissions[0].HTTP should not be empty",
            ),
            (
                r#"{"Name":"db","Sources":[{"Name":"a","Permissions":[{"Action":"allow","HTTP":{"Header":[{"Name":"x"}]}}]}]}"#,
                "Sources[0].Permissions[0].HTTP.Header[0] should only contain one of Present, Exact, Prefix, Suffix, Contains, or Regex",
            ),
            (
                r#"{"Name":"db","Sources":[{"Name":"a","Permissions":[{"Action":"deny","HTTP":{"PathRegex":"/secret/("}}]}]}"#,
                "Sources[0].Permissions[0].HTTP.PathRegex: error parsing regexp: missing closing ): `/secret/(`",
            ),
            (
                r#"{"Name":"db","Sources":[{"Name":"a","Permissions":[{"Action":"deny","HTTP":{"Header":[{"Name":"x","Regex":"*"}]}}]}]}"#,
                "Sources[0].Permissions[0].HTTP.Header[0].Regex: error parsing regexp: missing argument to repetition operator: `*`",
            ),
            (
                r#"{"Name":"db","Sources":[{"Name":"a","Permissions":[{"Action":"deny","HTTP":{"Header":[{"Name":"x:","Present":true}]}}]}]}"#,
                r#"Sources[0].Permissions[0].HTTP.Header[0].Name: invalid header name "x:""#,
            ),
        ],
    ),
    (
        "mesh",
        &[
            (r#"{"Name":"x"}"#, r#"* invalid config key "Name""#),
            (
                r#"{"TLS":{"Incoming":{"TLSMinVersion":"TLSv1_3","TLSMaxVersion":"TLSv1_2"}}}"#,
                "error in incoming TLS configuration: configuring max version TLSv1_2 less than the configured min version TLSv1_3 is invalid",
            ),
            (
                r#"{"TLS":{"Outgoing":{"CipherSuites":["x"]}}}"#,
                "error in outgoing TLS configuration: no matching Envoy TLS cipher suite found for x, please specify one of [TLS_ECDHE_ECDSA_",
            ),
        ],
    ),
    (
        "exported-services",
        &[
            (r#"{"Name":"x"}"#, r#"exported-services Name must be "default""#),
            (r#"{"Name":"default","Services":[{"Name":"a"}]}"#, "Services[0]: must have at least one consumer"),
            (
                r#"{"Name":"default","Services":[{"Name":"a","Consumers":[{"Peer":"*"}]}]}"#,
                "Services[0].Consumers[0]: exporting to all peers (wildcard) is not supported",
            ),
        ],
    ),
    ("sameness-group", &[(r#"{"Name":"a"}"#, "sameness-groups are an enterprise-only feature")]),
    (
        "api-gateway",
        &[
            (r#"{"Name":"g"}"#, "api gateway must have at least one listener"),
            (r#"{"Name":"g","Listeners":[{"Name":"A"}]}"#, r#"listener name "A" is invalid, "#),
            (
                r#"{"Name":"g","Listeners":[{"Name":"a","Protocol":"x"}]}"#,
                r#"unsupported listener protocol "x", must be one of 'tcp', or 'http'"#,
            ),
            (
                r#"{"Name":"g","Listeners":[{"Name":"a","Protocol":"tcp","Port":0}]}"#,
                "listener port 0 not in the range 1-65535",
            ),
        ],
    ),
    (
        "http-route",
        &[
            (r#"{"Name":"r","Hostnames":["*.x"]}"#, r#"host "*.x" must not be a wildcard"#),
            (r#"{"Name":"r","Parents":[{"Kind":"x"}]}"#, r#"unsupported parent kind: "x", must be 'api-gateway'"#),
            (
                r#"{"Name":"r","Rules":[{"Matches":[{"Method":"eat"}]}]}"#,
                r#"Rule[0], Match[0], Method contains an invalid method "EAT""#,
            ),
            (
                r#"{"Name":"r","Rules":[{"Matches":[{"Path":{"Match":"regex","Value":"("}}]}]}"#,
                "Rule[0], Match[0], Path, Value: error parsing regexp: missing closing )",
            ),
            (
                r#"{"Name":"r","Rules":[{"Matches":[{"Headers":[{"Match":"regex","Name":"x","Value":"("}]}]}]}"#,
                "Rule[0], Match[0], Headers[0], Value: error parsing regexp: missing closing )",
            ),
            (
                r#"{"Name":"r","Rules":[{"Matches":[{"Query":[{"Match":"regex","Name":"x","Value":"("}]}]}]}"#,
                "Rule[0], Match[0], Query[0], Value: error parsing regexp: missing closing )",
            ),
        ],
    ),
    (
        "tcp-route",
        &[(r#"{"Name":"r","Services":[{"Name":"a"},{"Name":"b"}]}"#, "tcp-route currently only supports one service")],
    ),
    ("inline-certificate", &[(r#"{"Name":"c"}"#, "failed to parse private key PEM")]),
    (
        "jwt-provider",
        &[
            (r#"{"Name":"j"}"#, "JSONWebKeySet is required"),
            (r#"{"Name":"j","JSONWebKeySet":{}}"#, "must specify exactly one of Local or Remote JSON Web key set"),
            (
                r#"{"Name":"j","JSONWebKeySet":{"Local":{}}}"#,
                "must specify exactly one of String or filename for local keyset",
            ),
            (r#"{"Name":"j","JSONWebKeySet":{"Local":{"JWKS":"%"}}}"#, "JWKS must be valid base64 encoded string"),
            (r#"{"Name":"j","JSONWebKeySet":{"Remote":{}}}"#, "Remote JWKS URI is required"),
            (r#"{"Name":"j","JSONWebKeySet":{"Local":{"JWKS":"aGk="}}}"#, "JWKS must hold JSON with a list of keys"),
            (r#"{"Name":"j","JSONWebKeySet":{"Remote":{"URI":"x"}}}"#, "Remote JWKS URI is invalid: "),
            (r#"{"Name":"j","JSONWebKeySet":{"Remote":{"URI":"/"}}}"#, "Remote JWKS URI is invalid: "),
            (r#"{"Name":"j","JSONWebKeySet":{"Remote":{"URI":"ftp://a/b"}}}"#, "Remote JWKS URI is invalid: "),
            (r#"{"Name":"j","JSONWebKeySet":{"Remote":{"URI":"https:///b"}}}"#, "Remote JWKS URI is invalid: "),
            (r#"{"Name":"j","JSONWebKeySet":{"Remote":{"URI":"https://a:0/b"}}}"#, "Remote JWKS URI is invalid: "),
            (
                r#"{"Name":"j","JSONWebKeySet":{"Remote":{"URI":"http://a","RequestTimeoutMs":-1}}}"#,
                "RequestTimeoutMs cannot be negative",
            ),
            (
                r#"{"Name":"j","JSONWebKeySet":{"Remote":{"URI":"http://a","CacheDuration":"-1s"}}}"#,
                "CacheDuration cannot be negative",
            ),
            (
                r#"{"Name":"j","JSONWebKeySet":{"Remote":{"URI":"http://a","RetryPolicy":{"NumRetries":-1}}}}"#,
                "NumRetries must be between 0 and 4294967295",
            ),
            (
                r#"{"Name":"j","ClockSkewSeconds":-1,"JSONWebKeySet":{"Local":{"Filename":"x"}}}"#,
                "ClockSkewSeconds must be between 0 and 4294967295",
            ),
            (
                r#"{"Name":"j","CacheConfig":{"Size":-1},"JSONWebKeySet":{"Local":{"Filename":"x"}}}"#,
                "CacheConfig.Size must be between 0 and 4294967295",
            ),
            (
                r#"{"Name":"j","Forwarding":{"HeaderName":"a b"},"JSONWebKeySet":{"Local":{"Filename":"x"}}}"#,
                "Forwarding.HeaderName",
            ),
            (
                r#"{"Name":"j","JSONWebKeySet":{"Local":{"Filename":"x"}},"Locations":[{}]}"#,
                "must set exactly one of: JWT location header, query param or cookie",
            ),
        ],
    ),
];

#[test]
fn lists_are_bounded() {
    let named =
        |count: usize| (0..count).map(|at| json!({"Name": format!("s{at}"), "Action": "deny"})).collect::<Vec<_>>();
    let intentions = |count| try_entry(json!({"Kind": "service-intentions", "Name": "db", "Sources": named(count)}));
    assert!(intentions(10_000).is_ok());
    assert_eq!(
        intentions(10_001).err().map(|error| error.to_string()).as_deref(),
        Some("Sources has more than 10000 elements")
    );
    let listeners = |count: usize| {
        let services: Vec<_> = (0..count).map(|at| json!({"Name": format!("s{at}")})).collect();
        let listener = json!({"Port": 1, "Protocol": "http", "Services": services});
        try_entry(json!({"Kind": "ingress-gateway", "Name": "g", "Listeners": [listener]}))
    };
    assert_eq!(
        listeners(10_001).err().map(|error| error.to_string()).as_deref(),
        Some("Services has more than 10000 elements")
    );
    let resolver = |count: usize| {
        let targets: Vec<_> = (0..count).map(|at| json!({"Peer": format!("p{at}")})).collect();
        try_entry(json!({"Kind": "service-resolver", "Name": "a", "Failover": {"*": {"Targets": targets}}}))
    };
    assert!(resolver(1000).is_ok());
    assert_eq!(
        resolver(1001).err().map(|error| error.to_string()).as_deref(),
        Some(r#"Bad Failover["*"]: more than 1000 targets"#)
    );
}

#[test]
fn invalid_entries_are_rejected() {
    for (kind, cases) in CASES {
        for (fields, expected) in *cases {
            let mut body: Value = serde_json::from_str(fields).unwrap();
            body["Kind"] = (*kind).into();
            let error = try_entry(body).expect_err(fields).to_string();
            assert!(error.contains(expected), "{kind} {fields}\nexpected {expected}\ngot      {error}");
        }
    }
}

#[test]
fn every_entry_has_a_name() {
    for kind in Kind::ALL {
        let error = try_entry(json!({"Kind": kind.name()})).err().map(|error| error.to_string());
        // These kinds have a fixed name.
        let is_named = matches!(kind, Kind::MeshDefaults | Kind::ProxyDefaults);
        assert_eq!(error.as_deref(), (!is_named).then_some("Name is required"), "{}", kind.name());
    }
}

#[test]
fn metadata_limits_apply_to_every_kind() {
    for (value, expected) in [
        (
            json!((0..65).map(|at| (at.to_string(), "x".into())).collect::<serde_json::Map<_, _>>()),
            "Meta exceeds maximum element count 64",
        ),
        (json!({"k".repeat(129): "x"}), "exceeds maximum length 128"),
        (json!({"k": "x".repeat(513)}), "Meta value for key \"k\" exceeds maximum length 512"),
    ] {
        for kind in ["service-defaults", "proxy-defaults", "mesh", "terminating-gateway", "tcp-route"] {
            let mut body = json!({"Kind": kind, "Meta": value});
            if !matches!(kind, "proxy-defaults" | "mesh") {
                body["Name"] = "a".into();
            }
            let error = try_entry(body).expect_err(kind).to_string();
            assert!(error.contains(expected), "{kind}: {error}");
        }
    }
}

#[test]
fn names_in_entries_are_bounded() {
    let (long, longest) = ("x".repeat(513), "x".repeat(512));
    let own = |name: &str| json!({"Kind": "service-defaults", "Name": name});
    let source = |name: &str| json!({"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": name, "Action": "allow"}]});
    let redirect = |name: &str| json!({"Kind": "service-resolver", "Name": "db", "Redirect": {"Service": name}});
    for make in [&own as &dyn Fn(&str) -> Value, &source, &redirect] {
        for (name, reason) in [
            (long.as_str(), " is longer than 512 bytes"),
            ("a\0b", " has characters that cannot be printed: \"a\\0b\""),
            ("a\u{202e}b", " has characters that cannot be printed"),
            ("a\u{fffd}b", " has characters that cannot be printed"),
        ] {
            let error = try_entry(make(name)).expect_err(name).to_string();
            assert!(error.contains(reason), "{name:?}: {error}");
        }
        for name in [longest.as_str(), "team/web", "../..", "caf\u{e9}"] {
            assert!(try_entry(make(name)).is_ok(), "{name:?}");
        }
    }
}
