//! Amplification tests for config entries and peer imports: a request of up to 1 MiB must not grow
//! the agent's memory by more than 64 MiB, and an unauthorized request must not add a Raft log
//! entry.

use super::{LOG_ATTEMPTS, bounded, last_log_index};
use crate::peering::{outgoing, raw_peer};
use crate::support::*;
use futures::StreamExt;
use serde_json::{Value, json};
use std::sync::Arc;
use tribune_mesh::Kind;
use tribune_mesh::shape::Shape;
use tribune_rpc::peerstream::messages::{self, Open, Payload, ReplicationMessage, Resource, Topic};
use tribune_types::{CheckServiceNode, Node, NodeService};

const MAX_BODY_BYTES: usize = 1 << 20;

/// A pattern of six bytes that compiles to about 200 KiB.
const LARGE_PATTERN: &str = r"\pL{4}";

/// The second name that the service identity `web` may write.
const SIDECAR: &str = "web-sidecar-proxy";

/// Starts a server with default deny, and returns it with a token for the service `web` and its
/// intentions.
fn server_and_token() -> (TestAgent, String) {
    let agent = server().acl().start();
    let (_, token) = agent.token(&format!(
        r#"service "web" {{ policy = "write" intentions = "write" }}
        service "{SIDECAR}" {{ policy = "write" }}
        service_prefix "" {{ policy = "read" }}"#
    ));
    agent.put_ok("/v1/config", json!({"Kind": "proxy-defaults", "Config": {"protocol": "http"}}).to_string());
    (agent, token)
}

#[track_caller]
fn write(agent: &TestAgent, token: &str, body: &Value) -> Response {
    bounded(agent, "write", || agent.send_as(token, "PUT", "/v1/config", body.to_string()))
}

/// Asserts that an action adds no log entry. The server also writes on its own, so one attempt
/// without a new entry is enough.
#[track_caller]
fn assert_not_logged(agent: &TestAgent, what: &str, mut action: impl FnMut()) {
    let is_quiet = |_| {
        let before = last_log_index(agent);
        action();
        last_log_index(agent) == before
    };
    assert!((0..LOG_ATTEMPTS).any(is_quiet), "{what} adds a log entry");
}

/// Returns a spelling of [`SIDECAR`] with the letters in upper case that `bits` selects.
fn spelling(mut bits: usize) -> String {
    let letter = |c: char| {
        let is_upper = bits & 1 == 1;
        bits >>= usize::from(c != '-');
        if is_upper { c.to_ascii_uppercase() } else { c }
    };
    SIDECAR.chars().map(letter).collect()
}

fn list(count: usize, item: impl Fn(usize) -> String) -> String {
    format!("[{}]", (0..count).map(item).collect::<Vec<_>>().join(","))
}

fn object(count: usize, value: &str) -> String {
    format!("{{{}}}", (0..count).map(|at| format!(r#""k{at}":{value}"#)).collect::<Vec<_>>().join(","))
}

fn empty(shape: &Shape) -> &'static str {
    match shape {
        Shape::Object(_) | Shape::Map(_) | Shape::Any => "{}",
        Shape::List(_) => "[]",
        Shape::String | Shape::Bytes => "\"\"",
        _ => "0",
    }
}

/// Returns a value with a large pattern in a field that takes one, if the shape has such a field.
fn with_pattern(shape: &Shape) -> Option<Value> {
    let Shape::Object(fields) = shape else { return None };
    let has = |name: &str| fields.iter().any(|field| field.name == name);
    fields.iter().find_map(|field| match field.name {
        "PathRegex" => Some(json!({"PathRegex": LARGE_PATTERN})),
        "Regex" => Some(json!({"Name": "x", "Regex": LARGE_PATTERN})),
        "Value" if has("Match") => Some(json!({"Match": "regex", "Value": LARGE_PATTERN})),
        "Filter" => Some(json!({"Filter": format!("Service.ID matches `{LARGE_PATTERN}`")})),
        name => Some(json!({name: with_pattern(field.shape)?})),
    })
}

/// Returns a value that refers to a service, if the shape has a field for one.
fn with_service(shape: &Shape, service: &str) -> Option<Value> {
    let Shape::Object(fields) = shape else { return None };
    fields.iter().find_map(|field| match (field.name, field.shape) {
        ("Service" | "Name", Shape::String) => Some(json!({field.name: service})),
        (name, shape) => Some(json!({name: with_service(shape, service)?})),
    })
}

/// Generates JSON for a shape, with a label: each input inflates one list, map or free-form value.
fn inputs(shape: &Shape) -> Vec<(String, String)> {
    let mut generated = Vec::new();
    let mut add = |label: &str, json: String| generated.push((format!(": {label}"), json));
    match shape {
        Shape::Any => {
            add("deep", format!("{}1{}", r#"{"a":"#.repeat(50), "}".repeat(50)));
            add("too deep", format!("{}{}", "[".repeat(400_000), "]".repeat(400_000)));
            add("many values", list(30_000, |_| r#"{"a":1}"#.into()));
        }
        Shape::List(item) => {
            add("empty elements", list(10_000, |_| empty(item).into()));
            if matches!(item, Shape::Object(_)) {
                add("too many elements", list(65_000, |_| "{}".into()));
            }
            if let Some(value) = with_pattern(item) {
                add("patterns", list(5000, |_| value.to_string()));
            }
            if with_service(item, "").is_some() {
                add("fan-out", list(3000, |at| with_service(item, &spelling(at)).unwrap_or_default().to_string()));
            }
            generated.extend(inputs(item).into_iter().map(|(label, json)| (format!("[]{label}"), format!("[{json}]"))));
        }
        Shape::Map(item) => {
            add("empty values", object(10_000, empty(item)));
            add("long key", format!(r#"{{"{}":{}}}"#, "k".repeat(400_000), object(5000, "1")));
            if let Some(value) = with_pattern(item) {
                add("patterns", object(5000, &value.to_string()));
            }
            let nested = inputs(item).into_iter();
            generated.extend(nested.map(|(label, json)| (format!("[k]{label}"), format!(r#"{{"k":{json}}}"#))));
        }
        Shape::Object(fields) => {
            for field in *fields {
                let nest =
                    |(label, json)| (format!(".{}{label}", field.name), format!(r#"{{"{}":{json}}}"#, field.name));
                generated.extend(inputs(field.shape).into_iter().map(nest));
            }
        }
        _ => {}
    }
    generated
}

/// A splitter whose only split sets a header of 250 KB.
fn heavy_splitter() -> Value {
    let split = json!({"Weight": 100, "RequestHeaders": {"Set": {"x-large": "x".repeat(250_000)}}});
    json!({"Kind": "service-splitter", "Name": SIDECAR, "Splits": [split]})
}

#[test]
fn no_config_entry_of_any_kind_amplifies() {
    let (agent, token) = server_and_token();
    assert_eq!(write(&agent, &token, &heavy_splitter()).status, 200);
    for kind in Kind::ALL {
        for (label, json) in inputs(kind.shape()) {
            let what = format!("{}{label}", kind.name());
            let body = format!(r#"{{"Kind":"{}","Name":"web",{}"#, kind.name(), &json[1..]);
            assert!(body.len() <= MAX_BODY_BYTES, "{what}: {} bytes", body.len());
            let send = |token: &str| bounded(&agent, &what, || agent.send_as(token, "PUT", "/v1/config", &body)).status;
            assert_not_logged(&agent, &what, || assert!(matches!(send(""), 400 | 403), "{what}"));
            let before = last_log_index(&agent);
            if send(&token) == 200 {
                for path in ["discovery-chain/web", "connect/intentions/match?by=destination&name=web"] {
                    bounded(&agent, &what, || agent.send_as(&token, "GET", &format!("/v1/{path}"), ""));
                }
                assert_eq!(agent.delete(&format!("/v1/config/{}/web", kind.name())).status, 200, "{what}");
            } else if last_log_index(&agent) != before {
                assert_not_logged(&agent, &what, || assert_ne!(send(&token), 200));
            }
        }
    }
}

#[test]
fn patterns_are_compiled_after_authorization_and_within_a_budget() {
    let (agent, token) = server_and_token();
    let router = |count: usize, pattern: &str| {
        let routes = vec![json!({"Match": {"HTTP": {"PathRegex": pattern}}}); count];
        json!({"Kind": "service-router", "Name": "web", "Routes": routes})
    };
    // Validation would report the invalid pattern with status 500.
    assert_eq!(write(&agent, "", &router(1, "(")).status, 403);
    assert_eq!(write(&agent, "", &router(350, LARGE_PATTERN)).status, 403);
    // Decoding would report the unknown key with status 400.
    let mut large = router(5000, LARGE_PATTERN);
    large["Unknown"] = true.into();
    assert_eq!(write(&agent, "", &large).status, 403);

    let rejected = write(&agent, &token, &router(350, LARGE_PATTERN)).text();
    assert!(rejected.contains("regular expressions of the config entry"), "{rejected}");
    assert_eq!(write(&agent, &token, &router(100, "/v[0-9]+/.*")).status, 200);

    // Single intentions count against the budget of their entry.
    let intention = json!({"Permissions": vec![json!({"Action": "allow", "HTTP": {"PathRegex": "/a"}}); 600]});
    let upsert = |source: &str| {
        let target = format!("/v1/connect/intentions/exact?source={source}&destination=web");
        agent.send_as(&token, "PUT", &target, intention.to_string()).text()
    };
    assert_eq!(upsert("a").trim(), "true");
    assert!(upsert("b").contains("more than 1000 regular expressions"));
}

#[test]
fn splitter_fan_out_is_rejected_before_the_log_in_either_order() {
    let (agent, token) = server_and_token();
    let splits: Vec<_> =
        (0..3000).map(|at| json!({"Weight": if at == 0 { 100 } else { 0 }, "Service": spelling(at)})).collect();
    let wide = json!({"Kind": "service-splitter", "Name": "web", "Splits": splits});
    for (first, second) in [(&heavy_splitter(), &wide), (&wide, &heavy_splitter())] {
        assert_eq!(write(&agent, &token, first).status, 200);
        assert_not_logged(&agent, "fan-out", || {
            let rejected = write(&agent, &token, second).text();
            assert!(rejected.contains("discovery chain is too large"), "{rejected}");
        });
        assert_eq!(bounded(&agent, "read", || agent.get("/v1/discovery-chain/web")).status, 200);
        for name in ["web", SIDECAR] {
            assert_eq!(agent.delete(&format!("/v1/config/service-splitter/{name}")).status, 200);
        }
    }
}

#[test]
fn concurrent_config_entry_writes_cannot_form_a_cycle() {
    let agent = server().start();
    let address = agent.http_address();
    for round in 0..20 {
        let redirect = |from: &str, to: &str| {
            let (from, to) = (format!("{from}{round}"), format!("{to}{round}"));
            let body = json!({"Kind": "service-resolver", "Name": from, "Redirect": {"Service": to}}).to_string();
            request(&address, "PUT", "/v1/config", &[], body.as_bytes()).expect("a response").status
        };
        let mut statuses = std::thread::scope(|scope| {
            [scope.spawn(|| redirect("a", "b")), scope.spawn(|| redirect("b", "a"))]
                .map(|it| it.join().expect("no panic"))
        });
        statuses.sort_unstable();
        assert_eq!(statuses, [200, 500]);
    }
}

#[test]
fn peer_imports_do_not_amplify() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let agent = server().start();
    let (token, mut client) = raw_peer(&runtime, &agent, "other");
    let field = |name: &str| token[name].as_str().expect("a string").to_owned();
    let secret = runtime.block_on(client.exchange(&field("PeerID"), &field("EstablishmentSecret"))).expect("a secret");
    // Sends a service on a new stream, so every call is a reconnect. Returns the error, if it is
    // rejected.
    let mut export = |what: &str, encoded: Vec<u8>| {
        assert!(encoded.len() <= MAX_BODY_BYTES, "{what}: {} bytes", encoded.len());
        let open = Open { peer_id: field("PeerID"), stream_secret: secret.clone(), remote: None };
        let service = messages::Response::new(1, Topic::Service, "web", encoded);
        let sent = [Payload::Open(open), Payload::Response(service)].map(ReplicationMessage::from);
        let exchange = async {
            let mut incoming = client.stream(outgoing(sent.into())).await.expect("a stream");
            loop {
                let message = tokio::time::timeout(WAIT_TIMEOUT, incoming.next()).await.expect("in time");
                if let Some(Payload::Request(ack)) = message.expect("open").expect("a message").payload
                    && !ack.nonce.is_empty()
                {
                    return ack.error.map(|error| error.message).unwrap_or_default();
                }
            }
        };
        bounded(&agent, what, || runtime.block_on(exchange))
    };
    let instances = |count: usize, edit: &dyn Fn(usize, &mut Node)| {
        let instance = |at: usize| {
            let mut node = Node { node: "n".into(), ..Node::default() };
            edit(at, &mut node);
            let service = NodeService { id: at.to_string(), service: "web".into(), ..NodeService::default() };
            CheckServiceNode { node: Arc::new(node), service: Arc::new(service), checks: Vec::new() }
        };
        Resource::Service((0..count).map(instance).collect()).encode()
    };
    let with_meta = |count: usize, bytes: usize| {
        instances(count, &|at, node| node.meta = (at == count - 1).then(|| [("k".into(), "x".repeat(bytes))].into()))
    };
    let alternating = |count: usize| instances(count, &|at, node| node.address = format!("127.0.0.{}", 1 + at % 2));
    let node = || agent.get("/v1/catalog/nodes?peer=other").json()[0].clone();

    assert!(export("empty instances", [0x0a, 0].repeat(250_000)).contains("more than 10000 instances"));
    // One instance with 250,000 empty checks.
    let checks = [vec![0x0a, 0xa0, 0xc2, 0x1e], [0x1a, 0].repeat(250_000)].concat();
    assert!(export("empty checks", checks).contains("fields in one message"));

    assert!(export("large node", with_meta(1000, 400_000)).contains("bytes of a node"));
    assert_eq!(export("largest node", with_meta(3000, 60_000)), "");
    assert_eq!(node()["Meta"]["k"].as_str().map(str::len), Some(60_000));
    assert_eq!(export("reconnect", with_meta(3000, 60_000)), "");

    assert!(export("too many alternations", alternating(15_000)).contains("more than 10000 instances"));
    assert_eq!(export("alternating address", alternating(10_000)), "");
    assert_eq!(node()["Address"], "127.0.0.2");
}
