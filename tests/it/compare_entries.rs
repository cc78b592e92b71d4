//! Differential tests of config entries, intentions and discovery chains against Consul. Requires
//! `CONSUL_BIN` with version 1.15 or newer, because older versions lack features or use different
//! messages.

use crate::compare::mask_text;
use crate::support::*;
use serde_json::{Value, json};

/// Method, target and body, run in order. `{id}` is replaced by the most recently returned
/// intention ID.
type Request = (&'static str, &'static str, &'static str);

const ENTRIES: &[Request] = &[
    ("GET", "/v1/config", ""),
    ("GET", "/v1/config/", ""),
    ("GET", "/v1/config/service-defaults", ""),
    ("GET", "/v1/config/service-defaults/web", ""),
    ("GET", "/v1/config/nothing", ""),
    ("GET", "/v1/config/nothing/web", ""),
    ("PUT", "/v1/config", ""),
    ("PUT", "/v1/config", "{"),
    ("PUT", "/v1/config", "{}"),
    ("PUT", "/v1/config", r#"{"Kind":7}"#),
    ("PUT", "/v1/config", r#"{"Kind":"foo"}"#),
    ("PUT", "/v1/config", r#"{"Kind":"service-defaults"}"#),
    ("PUT", "/v1/config", r#"{"Kind":"service-defaults","Name":"web","Protocol":"http","Foo":{"Baz":2}}"#),
    ("PUT", "/v1/config", r#"{"Kind":"service-defaults","Name":"web","Namespace":"x"}"#),
    ("PUT", "/v1/config", r#"{"Kind":"service-defaults","Name":"web","Protocol":"HTTP","Meta":{"a":"b"}}"#),
    ("GET", "/v1/config/service-defaults/web", ""),
    ("GET", "/v1/config/service-defaults/WEB", ""),
    ("PUT", "/v1/config?cas=0", r#"{"Kind":"service-defaults","Name":"web","Protocol":"grpc"}"#),
    ("PUT", "/v1/config?cas=x", r#"{"Kind":"service-defaults","Name":"web","Protocol":"grpc"}"#),
    ("PUT", "/v1/config?cas=0", r#"{"Kind":"service-defaults","Name":"api","Protocol":"grpc"}"#),
    ("GET", "/v1/config/service-defaults", ""),
    ("GET", "/v1/config/service-defaults?filter=Protocol==grpc", ""),
    ("GET", "/v1/config/service-resolver?filter=Name==web", ""),
    ("DELETE", "/v1/config/service-defaults/api?cas=1", ""),
    ("DELETE", "/v1/config/service-defaults/api", ""),
    ("DELETE", "/v1/config/service-defaults/api", ""),
    ("DELETE", "/v1/config/service-defaults", ""),
    ("DELETE", "/v1/config/nothing/api", ""),
    (
        "PUT",
        "/v1/config",
        r#"{"kind":"service-defaults","name":"full","protocol":"http","mode":"transparent",
        "transparent_proxy":{"outbound_listener_port":1,"dialed_directly":true},"mesh_gateway":{"mode":"local"},
        "expose":{"checks":true,"paths":[{"path":"/x","listener_port":2,"local_path_port":3,"protocol":"http"}]},
        "external_sni":"x.y","max_inbound_connections":5,"local_connect_timeout_ms":6,"local_request_timeout_ms":7,
        "balance_inbound_connections":"exact_balance","upstream_config":{"defaults":{"connect_timeout_ms":5,
        "limits":{"max_connections":1,"max_pending_requests":2,"max_concurrent_requests":3}},"overrides":[{"name":"a",
        "passive_health_check":{"interval":"10s","max_failures":5,"enforcing_consecutive_5xx":50,"max_ejection_percent":10,
        "base_ejection_time":"30s"}}]},"envoy_extensions":[{"name":"builtin/lua","arguments":{"proxy_type":"connect-proxy",
        "listener":"inbound","script":"x"}}]}"#,
    ),
    ("GET", "/v1/config/service-defaults/full", ""),
    ("DELETE", "/v1/config/service-defaults/full", ""),
    (
        "PUT",
        "/v1/config",
        r#"{"Kind":"service-defaults","Name":"out","Destination":{"Addresses":["x.example.com"],"Port":443}}"#,
    ),
    ("GET", "/v1/config/service-defaults/out", ""),
    (
        "PUT",
        "/v1/config",
        r#"{"Kind":"proxy-defaults","Config":{"protocol":"http","a":{"b":[1,2.5,"c"]}},"AccessLogs":{"Enabled":true}}"#,
    ),
    ("GET", "/v1/config/proxy-defaults/global", ""),
    (
        "PUT",
        "/v1/config",
        r#"{"Kind":"service-resolver","Name":"web","DefaultSubset":"v1","ConnectTimeout":"15s","Subsets":{"v1":{"Filter":"Service.Meta.v == 1"},"v2":{"OnlyPassing":true}}}"#,
    ),
    (
        "PUT",
        "/v1/config",
        r#"{"Kind":"service-resolver","Name":"api","Failover":{"*":{"Targets":[{"Service":"web"},{"Datacenter":"dc2"}]}},
        "LoadBalancer":{"Policy":"ring_hash","RingHashConfig":{"MinimumRingSize":5},"HashPolicies":[{"Field":"cookie","FieldValue":"a","CookieConfig":{"TTL":"5s"}}]}}"#,
    ),
    (
        "PUT",
        "/v1/config",
        r#"{"Kind":"service-splitter","Name":"web","Splits":[{"Weight":50.5,"ServiceSubset":"v1"},{"Weight":49.5,"ServiceSubset":"v2"}]}"#,
    ),
    (
        "PUT",
        "/v1/config",
        r#"{"Kind":"service-router","Name":"web","Routes":[{"Match":{"HTTP":{"PathPrefix":"/a","Methods":["get"]}},"Destination":{"Service":"api","RequestTimeout":"5s"}}]}"#,
    ),
    ("GET", "/v1/config/service-resolver", ""),
    ("GET", "/v1/config/service-splitter/web", ""),
    ("GET", "/v1/config/service-router/web", ""),
    ("DELETE", "/v1/config/service-resolver/web", ""),
    (
        "PUT",
        "/v1/config",
        r#"{"Kind":"ingress-gateway","Name":"in","Listeners":[{"Port":80,"Protocol":"http","Services":[{"Name":"web","Hosts":["a.b"]}]}]}"#,
    ),
    ("GET", "/v1/config/ingress-gateway/in", ""),
    ("PUT", "/v1/config", r#"{"Kind":"terminating-gateway","Name":"in"}"#),
    (
        "PUT",
        "/v1/config",
        r#"{"Kind":"terminating-gateway","Name":"out","Services":[{"Name":"db","CAFile":"a","SNI":"b"}]}"#,
    ),
    ("GET", "/v1/config/terminating-gateway/out", ""),
    (
        "PUT",
        "/v1/config",
        r#"{"Kind":"mesh","TransparentProxy":{"MeshDestinationsOnly":true},"TLS":{"Incoming":{"TLSMinVersion":"TLSv1_2"}},"HTTP":{"SanitizeXForwardedClientCert":true}}"#,
    ),
    ("GET", "/v1/config/mesh/mesh", ""),
    (
        "PUT",
        "/v1/config",
        r#"{"Kind":"exported-services","Name":"default","Services":[{"Name":"db","Consumers":[{"Peer":"east"}]}]}"#,
    ),
    ("GET", "/v1/config/exported-services/default", ""),
    ("PUT", "/v1/config", r#"{"Kind":"sameness-group","Name":"x"}"#),
    (
        "PUT",
        "/v1/config",
        r#"{"Kind":"jwt-provider","Name":"okta","Issuer":"i","JSONWebKeySet":{"Remote":{"URI":"https://x.y/keys","CacheDuration":"1h"}},"Locations":[{"Header":{"Name":"A","ValuePrefix":"B "}}]}"#,
    ),
    ("GET", "/v1/config/jwt-provider/okta", ""),
    ("PUT", "/v1/config", r#"{"Kind":"tcp-route","Name":"t","Services":[{"Name":"db"}],"Parents":[{"Name":"g"}]}"#),
    ("PUT", "/v1/config", r#"{"Kind":"bound-api-gateway","Name":"g"}"#),
    ("GET", "/v1/config/", ""),
];

const INTENTIONS: &[Request] = &[
    ("GET", "/v1/connect/intentions", ""),
    ("POST", "/v1/connect/intentions", "{"),
    ("POST", "/v1/connect/intentions", r#"{"Foo":1}"#),
    ("POST", "/v1/connect/intentions", r#"{"DestinationName":"db"}"#),
    ("POST", "/v1/connect/intentions", r#"{"SourceName":"web"}"#),
    ("POST", "/v1/connect/intentions", r#"{"SourceName":"web","DestinationName":"db","Action":"allow","ID":"x"}"#),
    (
        "POST",
        "/v1/connect/intentions",
        r#"{"SourceName":"web","DestinationName":"db","Action":"allow","SourceNS":"x"}"#,
    ),
    (
        "POST",
        "/v1/connect/intentions",
        r#"{"SourceName":"web","DestinationName":"db","Action":"allow","Description":"d","Meta":{"a":"b"}}"#,
    ),
    ("GET", "/v1/connect/intentions/{id}", ""),
    ("POST", "/v1/connect/intentions", r#"{"SourceName":"web","DestinationName":"db","Action":"deny"}"#),
    ("PUT", "/v1/connect/intentions/{id}", r#"{"SourceName":"web","DestinationName":"other","Action":"deny"}"#),
    ("PUT", "/v1/connect/intentions/{id}", r#"{"SourceName":"web","DestinationName":"db","Action":"deny"}"#),
    ("GET", "/v1/connect/intentions", ""),
    ("GET", "/v1/connect/intentions/nothing", ""),
    ("GET", "/v1/connect/intentions/00000000-0000-0000-0000-000000000001", ""),
    (
        "PUT",
        "/v1/connect/intentions/00000000-0000-0000-0000-000000000001",
        r#"{"SourceName":"web","DestinationName":"db","Action":"deny"}"#,
    ),
    ("DELETE", "/v1/connect/intentions/00000000-0000-0000-0000-000000000001", ""),
    ("GET", "/v1/connect/intentions/exact?source=web&destination=db", ""),
    ("GET", "/v1/connect/intentions/exact?source=api&destination=db", ""),
    ("GET", "/v1/connect/intentions/exact?source=api", ""),
    ("GET", "/v1/connect/intentions/exact?source=a/b/c/d&destination=db", ""),
    ("PUT", "/v1/connect/intentions/exact?source=&destination=db", r#"{"Action":"allow"}"#),
    ("PUT", "/v1/connect/intentions/exact?source=peer:p/web&destination=db", r#"{"Action":"allow"}"#),
    ("PUT", "/v1/connect/intentions/exact?source=api&destination=db", r#"{"Action":"allow"}"#),
    ("PUT", "/v1/connect/intentions/exact?source=api&destination=new", r#"{"Action":"allow","Meta":{"a":"b"}}"#),
    ("PUT", "/v1/connect/intentions/exact?source=api&destination=new", r#"{"Action":"maybe"}"#),
    ("PUT", "/v1/connect/intentions/exact?source=*&destination=new", r#"{"Action":"deny","Description":"x"}"#),
    ("PUT", "/v1/connect/intentions/exact?source=*&destination=*", r#"{"Action":"deny"}"#),
    ("GET", "/v1/connect/intentions", ""),
    ("GET", "/v1/connect/intentions?filter=DestinationName==new", ""),
    ("GET", "/v1/connect/intentions?filter=Nothing==new", ""),
    ("POST", "/v1/connect/intentions", r#"{"SourceName":"web","DestinationName":"new","Action":"allow"}"#),
    ("GET", "/v1/connect/intentions/match", ""),
    ("GET", "/v1/connect/intentions/match?by=x", ""),
    ("GET", "/v1/connect/intentions/match?by=source", ""),
    ("GET", "/v1/connect/intentions/match?by=source&name=web", ""),
    ("GET", "/v1/connect/intentions/match?by=destination&name=db&name=new&name=*", ""),
    ("GET", "/v1/connect/intentions/check?source=web&destination=db", ""),
    ("GET", "/v1/connect/intentions/check?source=api&destination=db", ""),
    ("GET", "/v1/connect/intentions/check?source=api&destination=db&source-type=x", ""),
    ("GET", "/v1/connect/intentions/check?source=api", ""),
    ("PUT", "/v1/config", r#"{"Kind":"proxy-defaults","Name":"global","Config":{"protocol":"http"}}"#),
    (
        "PUT",
        "/v1/config",
        r#"{"Kind":"service-intentions","Name":"paths","Sources":[{"Name":"*","Action":"deny"},{"Name":"web",
        "Permissions":[{"Action":"allow","HTTP":{"PathPrefix":"/a","Methods":["get"],"Header":[{"Name":"x","Present":true}]}}]}]}"#,
    ),
    ("GET", "/v1/config/service-intentions/paths", ""),
    ("GET", "/v1/connect/intentions/check?source=web&destination=paths", ""),
    ("GET", "/v1/connect/intentions/exact?source=web&destination=paths", ""),
    ("DELETE", "/v1/connect/intentions/exact?source=web&destination=paths", ""),
    ("DELETE", "/v1/connect/intentions/exact?source=web&destination=paths", ""),
    ("DELETE", "/v1/connect/intentions/{id}", ""),
    ("DELETE", "/v1/connect/intentions/{id}", ""),
    ("GET", "/v1/connect/intentions", ""),
];

/// Starts Consul and Tribune.
fn pair() -> [TestAgent; 2] {
    [AgentBuilder::new(&consul_at_least(1, 15), true).start(), dev().start()]
}

/// Masks values that differ between runs.
fn masked(value: &Value, agent: &TestAgent) -> Value {
    match value {
        Value::Object(fields) => {
            let mask = |(key, value): (&String, &Value)| {
                let value = match key.as_str() {
                    "Hash" | "CreateIndex" | "ModifyIndex" | "CreatedAt" | "UpdatedAt" => json!("*"),
                    "LegacyCreateTime" | "LegacyUpdateTime" | "CustomizationHash" => json!("*"),
                    // Virtual IPs and route status are assigned asynchronously and may not be set
                    // yet.
                    "AutoVirtualIPs" | "ManualVirtualIPs" | "Status" => json!("*"),
                    _ => masked(value, agent),
                };
                (key.clone(), value)
            };
            Value::Object(fields.iter().map(mask).collect())
        }
        Value::Array(items) => items.iter().map(|item| masked(item, agent)).collect(),
        Value::String(text) => mask_text(text, agent).into(),
        other => other.clone(),
    }
}

/// Appends the paths at which two values differ to `out`.
fn difference(path: &str, from_consul: &Value, from_tribune: &Value, out: &mut String) {
    match (from_consul, from_tribune) {
        (Value::Object(a), Value::Object(b)) => {
            for key in a.keys().chain(b.keys().filter(|key| !a.contains_key(*key))) {
                let [a, b] = [a, b].map(|map| map.get(key).cloned().unwrap_or_else(|| json!("(nothing)")));
                difference(&format!("{path}.{key}"), &a, &b, out);
            }
        }
        (Value::Array(a), Value::Array(b)) if a.len() == b.len() => {
            a.iter().zip(b).enumerate().for_each(|(at, (a, b))| difference(&format!("{path}[{at}]"), a, b, out));
        }
        _ if from_consul == from_tribune => {}
        _ => out.push_str(&format!("  {path}\n    consul:  {from_consul}\n    tribune: {from_tribune}\n")),
    }
}

/// Describes the differences between Consul's and Tribune's responses. An index header that only
/// Tribune sends is allowed.
fn compare_responses(agents: &[TestAgent; 2], responses: [Response; 2]) -> String {
    let summarize = |agent: &TestAgent, response: &Response| {
        let text = || Value::from(mask_text(&response.text(), agent));
        let body = serde_json::from_slice(&response.body).map_or_else(|_| text(), |body| masked(&body, agent));
        json!({"status": response.status, "type": response.header("content-type"), "body": body})
    };
    let mut out = String::new();
    let [from_consul, from_tribune] = &responses;
    difference("", &summarize(&agents[0], from_consul), &summarize(&agents[1], from_tribune), &mut out);
    let [tribune_has_index, consul_has_index] =
        [from_tribune, from_consul].map(|response| response.headers.contains_key("x-consul-index"));
    if consul_has_index && !tribune_has_index { out + "  no index\n" } else { out }
}

fn compare(table: &[Request]) {
    let agents = pair();
    let mut ids = [String::new(), String::new()];
    let mut differences = Vec::new();
    for (method, target, body) in table {
        let mut number = 0;
        let responses = agents.each_ref().map(|agent| {
            let id = &mut ids[number];
            number += 1;
            let response = agent.send(method, &target.replace("{id}", id), *body);
            let created = serde_json::from_slice::<Value>(&response.body).ok();
            if let Some(created) = created.as_ref().and_then(|created| created["ID"].as_str()) {
                created.clone_into(id);
            }
            response
        });
        let different = compare_responses(&agents, responses);
        if !different.is_empty() {
            differences.push(format!("{method} {target} {body}\n{different}"));
        }
    }
    assert!(differences.is_empty(), "{} of {} differ:\n{}", differences.len(), table.len(), differences.join("\n"));
}

#[test]
#[ignore = "needs Consul 1.15 or later in CONSUL_BIN"]
fn config_entries_match_consul() {
    compare(ENTRIES);
}

#[test]
#[ignore = "needs Consul 1.15 or later in CONSUL_BIN"]
fn intentions_match_consul() {
    compare(INTENTIONS);
}

/// Reuses the scenarios of the discovery chain compiler in the `mesh` crate.
#[test]
#[ignore = "needs Consul 1.15 or later in CONSUL_BIN"]
fn discovery_chains_match_consul() {
    let agents = pair();
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/src/mesh/chain/scenarios");
    let mut differences = Vec::new();
    for file in std::fs::read_dir(dir).expect("scenarios") {
        let path = file.expect("a file").path();
        let scenario: Value = serde_json::from_slice(&std::fs::read(&path).expect("readable")).expect("JSON");
        let entries = scenario["entries"].as_array().expect("a list");
        let params = &scenario["ask"];
        let service = scenario["service"].as_str().expect("a name");
        let datacenter = params["datacenter"].as_str().unwrap_or_default();
        let overrides = json!({"OverrideProtocol": params["protocol"], "OverrideConnectTimeout": params["connect_timeout"],
            "OverrideMeshGateway": {"Mode": params["mesh_gateway"]}});
        let responses = agents.each_ref().map(|agent| {
            entries.iter().for_each(|entry| drop(agent.put_ok("/v1/config", entry.to_string())));
            let target = format!("/v1/discovery-chain/{service}?compile-dc={datacenter}");
            let response = match params.is_null() {
                true => agent.get(&target),
                false => agent.send("POST", &target, overrides.to_string()),
            };
            for entry in entries.iter().rev() {
                let (kind, name) = (entry["Kind"].as_str().expect("a kind"), entry["Name"].as_str().expect("a name"));
                // Entries that are still referenced are deleted in the second pass.
                agent.send("DELETE", &format!("/v1/config/{kind}/{name}"), "");
            }
            for entry in entries {
                let (kind, name) = (entry["Kind"].as_str().expect("a kind"), entry["Name"].as_str().expect("a name"));
                let deletion = agent.send("DELETE", &format!("/v1/config/{kind}/{name}"), "");
                assert_eq!(deletion.status, 200, "{}", deletion.text());
            }
            response
        });
        let different = compare_responses(&agents, responses);
        if !different.is_empty() {
            differences.push(format!("{}\n{different}", path.file_stem().expect("a name").display()));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
