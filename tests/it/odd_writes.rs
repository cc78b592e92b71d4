//! Randomized test with unusual but valid writes to every endpoint that changes state. Whatever the
//! API accepts must be unchanged after a crash, after a snapshot, and after a restore into a new
//! cluster.
//!
//! Set `TRIBUNE_SEED` for a different sequence of requests.

use crate::support::*;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use std::fs;

const REQUESTS: usize = 400;

/// Maximum nesting depth of a body.
const DEPTH: usize = 64;

/// Edge-case strings for names, keys and notes.
const STRINGS: [&str; 16] = [
    "",
    " ",
    "a",
    "A",
    "a\0b",
    "\u{1}\u{7f}",
    "a\nb\t",
    "\"'\\",
    "<&>\u{2028}",
    "é",
    "e\u{301}",
    "\u{1f600}",
    "İı",
    "../..",
    "a/b?c#d%41",
    "*",
];

/// Returns a valid request for each endpoint that creates objects, and for some that delete them.
/// `{}` in a path stands for a name.
fn writes() -> Vec<(&'static str, &'static str, Value)> {
    let proxy = json!({ "DestinationServiceName": "web", "Config": { "k": 1, "l": [true, null] }, "Upstreams": [
        { "DestinationName": "db", "LocalBindPort": 9000, "Config": { "k": {} } },
    ] });
    let service = json!({ "ID": "web", "Service": "web", "Port": 80, "Tags": ["a", "b"], "Address": "10.0.0.2",
        "Meta": { "k": "v" }, "Weights": { "Passing": 1, "Warning": 1 }, "EnableTagOverride": true });
    let check = json!({ "Node": "far", "CheckID": "c", "Name": "c", "Status": "passing", "Notes": "n", "Output": "o",
        "Definition": { "HTTP": "http://127.0.0.1:1", "Interval": "10s", "Header": { "H": ["a", "b"] } } });
    let link = json!([{ "Name": "plain" }]);
    vec![
        ("PUT", "/v1/kv/{}?flags=18446744073709551615", json!("value")),
        ("DELETE", "/v1/kv/{}", Value::Null),
        (
            "PUT",
            "/v1/catalog/register",
            json!({ "Node": "far", "Address": "10.0.0.1", "NodeMeta": { "k": "v" },
            "TaggedAddresses": { "lan": "10.0.0.1" }, "Service": service, "Check": check }),
        ),
        (
            "PUT",
            "/v1/catalog/register",
            json!({ "Node": "further", "Address": "10.0.0.3", "Service": {
            "Kind": "connect-proxy", "Service": "proxy", "Port": 1, "Proxy": proxy }, "Checks": [] }),
        ),
        ("PUT", "/v1/catalog/deregister", json!({ "Node": "far", "ServiceID": "nothing", "CheckID": "" })),
        (
            "PUT",
            "/v1/agent/service/register",
            json!({ "Name": "local", "ID": "l", "Port": 1, "Tags": ["a"], "Meta": { "k": "v" },
            "Check": { "TTL": "1000h", "Notes": "n" } }),
        ),
        (
            "PUT",
            "/v1/agent/service/register",
            json!({ "Kind": "connect-proxy", "Name": "lp", "Port": 1, "Proxy": proxy }),
        ),
        ("PUT", "/v1/agent/check/register", json!({ "Name": "ttl", "ID": "t", "TTL": "1000h", "Notes": "n" })),
        ("PUT", "/v1/agent/service/deregister/{}", Value::Null),
        ("PUT", "/v1/agent/service/maintenance/l?enable=true&reason={}", Value::Null),
        ("PUT", "/v1/agent/maintenance?enable=true&reason={}", Value::Null),
        ("PUT", "/v1/agent/check/update/t", json!({ "Status": "passing", "Output": "o" })),
        (
            "PUT",
            "/v1/session/create",
            json!({ "Name": "s", "Node": "far", "LockDelay": "1s", "Behavior": "release", "Checks": [] }),
        ),
        (
            "PUT",
            "/v1/txn",
            json!([
                { "KV": { "Verb": "set", "Key": "t", "Value": "dmFsdWU=", "Flags": 1 } },
                { "Node": { "Verb": "set", "Node": { "Node": "far", "Address": "10.0.0.1", "Meta": { "k": "v" } } } },
                { "Service": { "Verb": "set", "Node": "far", "Service": service } },
                { "Check": { "Verb": "set", "Check": check } },
            ]),
        ),
        (
            "POST",
            "/v1/query",
            json!({ "Name": "q", "Service": { "Service": "web", "Tags": ["a", "!b"], "NodeMeta": { "k": "v" },
            "Failover": { "NearestN": 1, "Datacenters": ["dc2"] }, "Near": "_agent" }, "DNS": { "TTL": "10s" } }),
        ),
        (
            "PUT",
            "/v1/acl/policy",
            json!({ "Name": "p", "Description": "d", "Rules": "key \"a\" { policy = \"read\" }" }),
        ),
        (
            "PUT",
            "/v1/acl/role",
            json!({ "Name": "r", "Description": "d", "Policies": link, "ServiceIdentities": [{ "ServiceName": "web" }] }),
        ),
        ("PUT", "/v1/acl/token", json!({ "Description": "d", "Policies": link, "Roles": [], "Local": false })),
        (
            "PUT",
            "/v1/acl/auth-method",
            json!({ "Name": "m", "Type": "jwt", "Description": "d", "Config": {
            "JWTValidationPubKeys": [jwt::Signer::new().pem()], "BoundAudiences": ["a"], "ClaimMappings": { "a": "b" } } }),
        ),
        (
            "PUT",
            "/v1/acl/binding-rule",
            json!({ "AuthMethod": "plain", "BindType": "role", "BindName": "r", "Description": "d" }),
        ),
        (
            "PUT",
            "/v1/operator/autopilot/configuration",
            json!({ "CleanupDeadServers": true, "MaxTrailingLogs": 250,
            "LastContactThreshold": "200ms", "ServerStabilizationTime": "10s" }),
        ),
        (
            "PUT",
            "/v1/connect/ca/configuration",
            json!({ "Provider": "consul", "Config": { "LeafCertTTL": "72h", "k": "v" } }),
        ),
        (
            "PUT",
            "/v1/config",
            json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http", "k": [null] } }),
        ),
        (
            "PUT",
            "/v1/config",
            json!({ "Kind": "service-defaults", "Name": "d", "Protocol": "http", "Meta": { "k": "v" },
            "UpstreamConfig": { "Overrides": [{ "Name": "web", "ConnectTimeoutMs": 5 }] } }),
        ),
        (
            "PUT",
            "/v1/config",
            json!({ "Kind": "service-resolver", "Name": "d", "ConnectTimeout": "5s", "Failover": {
            "*": { "Datacenters": ["dc2"] } }, "Subsets": { "k": { "Filter": "", "OnlyPassing": true } } }),
        ),
        (
            "PUT",
            "/v1/config",
            json!({ "Kind": "service-splitter", "Name": "d", "Splits": [
            { "Weight": 50, "Service": "a" }, { "Weight": 50, "Service": "b", "RequestHeaders": { "Set": { "k": "v" } } }] }),
        ),
        (
            "PUT",
            "/v1/config",
            json!({ "Kind": "service-router", "Name": "d", "Routes": [{ "Match": { "HTTP": { "PathPrefix": "/a",
            "Methods": ["GET"] } }, "Destination": { "Service": "a", "RequestTimeout": "10s" } }] }),
        ),
        (
            "PUT",
            "/v1/config",
            json!({ "Kind": "service-intentions", "Name": "whole", "Sources": [{ "Name": "a", "Action": "allow",
            "Description": "d" }, { "Name": "*", "Action": "deny" }], "Meta": { "k": "v" } }),
        ),
        ("DELETE", "/v1/config/service-resolver/{}", Value::Null),
        (
            "POST",
            "/v1/connect/intentions",
            json!({ "SourceName": "a", "DestinationName": "single", "Action": "allow", "Meta": { "k": "v" } }),
        ),
        (
            "PUT",
            "/v1/connect/intentions/exact?source={}&destination=exact",
            json!({ "Action": "deny", "Description": "d" }),
        ),
    ]
}

struct Mutator {
    random: StdRng,
    /// Counter for generated names. Names repeat, so that objects replace each other.
    number: usize,
}

impl Mutator {
    fn one_in(&mut self, sides: u32) -> bool {
        self.random.random_range(0..sides) == 0
    }

    fn text(&mut self) -> String {
        match self.random.random_range(0..10) {
            // Lengths at which the msgpack encoding changes, and the metadata limits.
            0 => "x".repeat(
                *[31, 32, 63, 64, 128, 129, 255, 256, 512, 513].choose(&mut self.random).expect("a non-empty list"),
            ),
            1 => "é".repeat(*[127, 128, 32_767, 32_768, 65_536].choose(&mut self.random).expect("a non-empty list")),
            2 | 3 => {
                self.number += 1;
                format!("odd-{}", self.number % 20)
            }
            _ => (*STRINGS.choose(&mut self.random).expect("a non-empty list")).to_owned(),
        }
    }

    fn nested(&mut self) -> Value {
        let depth = *[1, 16, DEPTH - 8, DEPTH - 4, DEPTH - 3, DEPTH - 2, DEPTH]
            .choose(&mut self.random)
            .expect("a non-empty list");
        (0..depth)
            .fold(json!(0.1), |inner, level| if level % 2 == 0 { json!({ "k": inner }) } else { json!([inner, null]) })
    }

    /// Returns a different value of the same type, or null.
    fn different_value(&mut self, value: &Value) -> Value {
        match value {
            Value::String(text) if text.ends_with('h') || text.ends_with('s') => json!("87600h"),
            Value::String(_) => json!(self.text()),
            Value::Number(_) => [json!(0), json!(-1), json!(65_535), json!(i64::MAX), json!(1e300)]
                .choose(&mut self.random)
                .expect("a non-empty list")
                .clone(),
            Value::Bool(value) => json!(!value),
            _ => Value::Null,
        }
    }

    /// Mutates random parts of a body. Values under `Config` (`free`) may become any type.
    fn mutate(&mut self, value: &mut Value, free: bool) {
        match value {
            Value::Object(map) => {
                for (name, inner) in map.iter_mut() {
                    self.mutate(inner, free || name == "Config");
                }
                let maps = ["k", "H", "lan"].iter().any(|name| map.contains_key(*name));
                if maps && self.one_in(6) {
                    let value = if free { self.nested() } else { json!(self.text()) };
                    map.insert(self.text(), value);
                }
            }
            Value::Array(items) => {
                items.iter_mut().for_each(|inner| self.mutate(inner, free));
                if self.one_in(12) {
                    items.clear();
                }
            }
            leaf if free && self.one_in(8) => *leaf = self.nested(),
            leaf if self.one_in(12) => *leaf = self.different_value(leaf),
            _ => {}
        }
    }
}

fn escaped(name: &str) -> String {
    name.bytes().map(|byte| format!("%{byte:02x}")).collect()
}

/// Lists from which objects are occasionally deleted: list path, ID field, and the method and path
/// for deletion.
const DELETABLE_LISTS: [(&str, &str, &str, &str); 9] = [
    ("session/list", "ID", "PUT", "session/destroy"),
    ("query", "ID", "DELETE", "query"),
    ("acl/policies", "ID", "DELETE", "acl/policy"),
    ("acl/roles", "ID", "DELETE", "acl/role"),
    ("acl/tokens", "AccessorID", "DELETE", "acl/token"),
    ("acl/auth-methods", "Name", "DELETE", "acl/auth-method"),
    ("acl/binding-rules", "ID", "DELETE", "acl/binding-rule"),
    ("config/service-intentions", "Name", "DELETE", "config/service-intentions"),
    ("connect/intentions", "ID", "DELETE", "connect/intentions"),
];

/// Deletes a random object from one of the lists, and asserts that its name does not prevent that.
fn remove_one(agent: &TestAgent, mutator: &mut Mutator, seed: u64) {
    let (page, field, method, path) = DELETABLE_LISTS.choose(&mut mutator.random).expect("a non-empty list");
    let rows = agent.get(&format!("/v1/{page}")).json();
    // Keep built-in objects and those that later requests refer to.
    let own_accessor = agent.get("/v1/acl/token/self").json()["AccessorID"].clone();
    let is_deletable = |row: &&Value| {
        let builtin = row[field].as_str().is_some_and(|id| id.starts_with("00000000-0000-0000-0000-"));
        row["Name"] != "plain" && !builtin && row["AccessorID"] != own_accessor && row[field].is_string()
    };
    let rows: Vec<&Value> = rows.as_array().expect("a list").iter().filter(is_deletable).collect();
    let Some(row) = rows.choose(&mut mutator.random) else { return };
    let name = row[field].as_str().expect("a name");
    let response = agent.send(method, &format!("/v1/{path}/{}", escaped(name)), "");
    assert_eq!(response.status, 200, "seed {seed}: {page} has {name:?}, which cannot be removed: {}", response.text());
}

/// Returns the whole state as visible through the API, as pairs of path and body.
fn dump_state(agent: &TestAgent) -> Vec<(String, String)> {
    let mut pages: Vec<String> = [
        "kv/?recurse",
        "catalog/nodes",
        "catalog/services",
        "health/state/any",
        "session/list",
        "query",
        "acl/policies",
        "acl/roles",
        "acl/tokens",
        "acl/auth-methods",
        "acl/binding-rules",
        "operator/autopilot/configuration",
        "connect/ca/configuration",
        "connect/ca/roots",
        "config/",
        "connect/intentions",
        "discovery-chain/d",
    ]
    .map(str::to_owned)
    .into();
    let names = |page: &str, field: &str| -> Vec<String> {
        let rows = agent.get(&format!("/v1/{page}")).json();
        let rows = rows.as_array().expect("a list").iter();
        rows.map(|row| escaped(row[field].as_str().expect("a name"))).collect()
    };
    pages.extend(names("catalog/nodes", "Node").iter().map(|node| format!("catalog/node-services/{node}")));
    pages.extend(names("acl/policies", "ID").iter().map(|id| format!("acl/policy/{id}")));
    pages.extend(names("acl/auth-methods", "Name").iter().map(|name| format!("acl/auth-method/{name}")));
    pages
        .into_iter()
        .map(|page| {
            let response = agent.get(&format!("/v1/{page}"));
            assert!(matches!(response.status, 200 | 404), "{page}: {} {}", response.status, response.text());
            (page, response.text())
        })
        .collect()
}

/// Waits until the API shows the expected state. A new leader briefly updates its own node.
#[track_caller]
fn assert_state(agent: &TestAgent, expected: &[(String, String)], when: &str, seed: u64) {
    let start = std::time::Instant::now();
    loop {
        let actual = dump_state(agent);
        if actual == expected {
            return;
        }
        if start.elapsed() > std::time::Duration::from_secs(10) {
            let different = expected.iter().zip(&actual).find(|(expected, actual)| expected != actual);
            let ((page, expected), (_, actual)) = different.expect("as many pages");
            let at = expected.bytes().zip(actual.bytes()).position(|(one, other)| one != other).unwrap_or(0);
            let around = |text: &str| {
                String::from_utf8_lossy(&text.as_bytes()[at.saturating_sub(300)..(at + 100).min(text.len())])
                    .into_owned()
            };
            panic!("{when}, seed {seed}: {page} is not as before\n{}\n{}", around(expected), around(actual));
        }
        std::thread::sleep(std::time::Duration::from_millis(50));
    }
}

#[test]
fn accepted_writes_survive_crash_snapshot_and_restore() {
    let seed: u64 = std::env::var("TRIBUNE_SEED").ok().and_then(|text| text.parse().ok()).unwrap_or(1);
    println!("seed {seed} (set TRIBUNE_SEED for another one)");
    let mut mutator = Mutator { random: StdRng::seed_from_u64(seed), number: 0 };
    let mut agent = server().acl().file("paths.hcl", "disable_http_unprintable_char_filter = true").start();
    let plain = writes();
    for (method, target, mut body) in writes() {
        // Later requests refer to these objects by name.
        if target.starts_with("/v1/acl/policy") || target.starts_with("/v1/acl/auth-method") {
            body["Name"] = json!("plain");
        }
        let response = agent.send(method, &target.replace("{}", "plain"), body.to_string());
        assert!(response.status == 200 || target.contains("deregister"), "{method} {target}: {}", response.text());
    }
    let mut accepted = 0;
    for number in 0..REQUESTS {
        if number % 8 == 7 {
            remove_one(&agent, &mut mutator, seed);
        }
        let (method, target, body) = plain.choose(&mut mutator.random).expect("a non-empty list");
        let mut body = body.clone();
        mutator.mutate(&mut body, false);
        // Many names must be unique.
        if body.get("Name").is_some() && mutator.one_in(2) {
            mutator.number += 1;
            body["Name"] = json!(format!("odd-{}", mutator.number));
        }
        let target = target.replace("{}", &escaped(&mutator.text()));
        let response = agent.send(method, &target, if body.is_null() { String::new() } else { body.to_string() });
        accepted += usize::from(response.status == 200);
        assert!(!response.text().contains("panic"), "seed {seed}: {method} {target}: {}", response.text());
    }
    assert!(accepted > REQUESTS / 4, "{accepted} of {REQUESTS} requests were accepted");
    let log = agent.log();
    let unsynced = log.lines().find(|line| line.contains("failed to sync changes"));
    assert_eq!(unsynced, None, "seed {seed}: the agent accepted a registration that the servers reject");

    let before = dump_state(&agent);
    agent.kill();
    agent.restart();
    assert_state(&agent, &before, "after a crash", seed);

    let archive = agent.get("/v1/snapshot").body;
    agent.kill();
    // The same machine with an empty Raft log starts a new cluster.
    fs::remove_dir_all(agent.dir.join("data/raft")).expect("remove the Raft directory");
    // The metadata file would show that Raft state existed before.
    fs::remove_file(agent.dir.join("data/server_metadata.json")).expect("remove the server metadata");
    agent.restart();
    agent.put_ok("/v1/snapshot", &archive);
    assert_state(&agent, &before, "in a new cluster", seed);
    agent.kill();
    agent.restart();
    assert_state(&agent, &before, "after another crash", seed);
}
