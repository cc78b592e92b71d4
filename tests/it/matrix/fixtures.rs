//! Fixtures for the permission matrix: two datacenters with default deny, one object of every kind,
//! and a token for each cell.

use super::table::Grant;
use super::{Column, rules};
use crate::replica_check::edit_archive;
use crate::support::cluster::member_of;
use crate::support::*;
use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::{Name, RecordType};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tribune::codec::msgpack;
use tribune::types::{GoDuration, Timestamp};

/// The secret of the first management token.
pub const MANAGEMENT: &str = "6ab4a1f2-3c57-4f6e-8f0e-0d8b2a3c4d5e";
/// Gossip encryption keys.
const KEY: &str = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";
const OTHER_KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

/// The two servers, and the IDs and tokens created on them.
pub struct Fixtures {
    pub server: TestAgent,
    /// The server of the other datacenter.
    pub other: TestAgent,
    /// A snapshot of the state.
    pub snapshot: Vec<u8>,
    values: BTreeMap<&'static str, String>,
    tokens: BTreeMap<String, (String, String)>,
    expired: (String, String),
    foreign: (String, String),
}

/// Returns the configuration shared by the servers of both datacenters.
fn settings(extra_acl: &str) -> String {
    format!(
        r#"
        encrypt = "{KEY}"
        primary_datacenter = "dc1"
        disable_remote_exec = false
        telemetry {{ prometheus_retention_time = "60s" }}
        acl {{
          enabled = true
          default_policy = "deny"
          {extra_acl}
        }}
        "#
    )
}

/// Sends a request with the management token. Returns the JSON body (null if there is none) on
/// status 200.
fn send_as_management(agent: &TestAgent, method: &str, target: &str, body: &str) -> Option<Value> {
    let response = agent.send_with(method, target, &[("X-Consul-Token", MANAGEMENT)], body);
    (response.status == 200).then(|| serde_json::from_slice(&response.body).unwrap_or(Value::Null))
}

fn start(agent: AgentBuilder) -> TestAgent {
    let agent = agent.no_wait().start();
    let ready = |agent: &TestAgent| {
        let node = format!("/v1/catalog/node/{}", agent.name);
        let response = request(&agent.http_address(), "GET", &node, &[("X-Consul-Token", MANAGEMENT)], b"");
        response.is_ok_and(|response| response.text().contains(r#""Service":"consul""#))
    };
    wait_until(&format!("{} in the catalog", agent.name), || ready(&agent));
    agent
}

/// Creates a management token that expires soon, and returns its accessor and secret. The API does
/// not accept less than a minute, so `expire_early` edits the time in a snapshot and restores it.
fn short_lived_token(server: &TestAgent, expire_early: bool) -> (String, String) {
    let body = r#"{"Policies": [{"Name": "global-management"}], "ExpirationTTL": "61s"}"#;
    let token = send_as_management(server, "PUT", "/v1/acl/token", body).expect("a token");
    if expire_early {
        let headers = [("X-Consul-Token", MANAGEMENT)];
        let original: Timestamp = serde_json::from_value(token["ExpirationTime"].clone()).expect("a time");
        let earlier = Timestamp::now().plus(GoDuration::secs(2));
        let [from, to] = [original, earlier].map(|time| msgpack::to_vec(&time).expect("encodes"));
        let path = server.dir.join("edited.snap");
        std::fs::write(&path, server.send_with("GET", "/v1/snapshot", &headers, "").body).expect("writes");
        edit_archive(&path, &from, &to);
        let restored = server.send_with("PUT", "/v1/snapshot", &headers, std::fs::read(&path).expect("reads"));
        assert_eq!(restored.status, 200, "{}", restored.text());
    }
    accessor_and_secret(&token)
}

impl Fixtures {
    /// Starts both servers and creates all fixtures.
    pub fn start() -> Fixtures {
        Fixtures::with_acl_settings("")
    }

    /// Like [`Fixtures::start`], with extra settings for the `acl` block.
    pub fn with_acl_settings(acl: &str) -> Fixtures {
        Fixtures::build(&under_test(), acl, !testing_consul())
    }

    /// Like [`Fixtures::with_acl_settings`], for any binary. For Consul, features that 1.8 lacks
    /// are left out. No snapshot is restored, because that would advance the event clock of only
    /// one side.
    pub fn for_binary(binary: &str, acl: &str) -> Fixtures {
        Fixtures::build(binary, acl, false)
    }

    fn build(binary: &str, acl: &str, expire_early: bool) -> Fixtures {
        let tokens = format!(r#"{acl} tokens {{ master = "{MANAGEMENT}", agent = "{MANAGEMENT}" }}"#);
        let server = start(member_of(binary, "node1").server_of(1).hcl(&settings(&tokens)));
        let expired = short_lived_token(&server, expire_early);
        let tokens = format!(
            r#"{acl} enable_token_replication = true
            tokens {{ replication = "{MANAGEMENT}", agent = "{MANAGEMENT}" }}"#
        );
        let other = member_of(binary, "node2").server_of(1).hcl(&settings(&tokens)).hcl(&format!(
            r#"
            datacenter = "dc2"
            retry_join_wan = ["{}"]
            "#,
            server.address
        ));
        let other = start(other);
        let mut fixtures = Fixtures {
            server,
            other,
            snapshot: Vec::new(),
            values: BTreeMap::new(),
            tokens: BTreeMap::new(),
            expired,
            foreign: Default::default(),
        };
        let local = r#"{"Policies": [{"Name": "global-management"}], "Local": true}"#;
        let foreign = wait_for("a local token of the other datacenter", || {
            send_as_management(&fixtures.other, "PUT", "/v1/acl/token", local)
        });
        fixtures.foreign = accessor_and_secret(&foreign);
        fixtures.populate(binary == BINARY);
        fixtures
    }

    /// Creates the objects that the rows refer to. Those named `doomed*` are deleted by the cell
    /// that is allowed to. `jwt` is false for Consul 1.8, which has no `jwt` auth methods (needed
    /// for binding rules) and has the service mesh disabled.
    fn populate(&mut self, jwt: bool) {
        let register = |body: &str| self.manage("PUT", "/v1/agent/service/register", body);
        register(
            r#"{"ID": "web-1", "Name": "web", "Port": 80, "Check": {"CheckID": "web-ttl", "TTL": "1h", "Status": "passing"}}"#,
        );
        register(r#"{"ID": "doomed-1", "Name": "doomed", "Port": 80}"#);
        register(r#"{"ID": "replaced-1", "Name": "replaced", "Port": 80}"#);
        for check in [
            r#"{"ID": "disk", "Name": "disk", "TTL": "1h", "Status": "passing"}"#,
            r#"{"ID": "doomed-check", "Name": "doomed", "TTL": "1h", "Status": "passing"}"#,
            r#"{"ID": "doomed-web-check", "Name": "doomed", "ServiceID": "web-1", "TTL": "1h", "Status": "passing"}"#,
        ] {
            self.manage("PUT", "/v1/agent/check/register", check);
        }
        for row in [
            r#"{"Node": "db", "Address": "10.0.0.9", "Service": {"ID": "mysql-1", "Service": "mysql", "Port": 3306, "Tags": ["primary"]},
                "Check": {"CheckID": "mysql-check", "Name": "mysql", "ServiceID": "mysql-1", "Status": "passing"}}"#,
            r#"{"Node": "db", "Address": "10.0.0.9", "Service": {"ID": "native-1", "Service": "native", "Port": 1, "Connect": {"Native": true}}}"#,
            r#"{"Node": "db", "Address": "10.0.0.9", "Service": {"ID": "entrance-1", "Service": "entrance", "Kind": "ingress-gateway", "Port": 2}}"#,
            r#"{"Node": "db", "Address": "10.0.0.9", "Service": {"ID": "doomed-2", "Service": "doomed"}}"#,
            r#"{"Node": "db", "Address": "10.0.0.9", "Service": {"ID": "doomed-3", "Service": "doomed"}}"#,
            r#"{"Node": "db", "Address": "10.0.0.9", "Check": {"CheckID": "doomed-check", "Name": "doomed", "Status": "passing"}}"#,
            r#"{"Node": "doomed-node", "Address": "10.0.0.11"}"#,
        ] {
            self.manage("PUT", "/v1/catalog/register", row);
        }
        for key in ["app/color", "app/size", "doomed", "doomed/a", "doomed/b", "mixed/a", "mixed/kept"] {
            self.manage("PUT", &format!("/v1/kv/{key}"), "blue");
        }
        for name in ["web", "doomed"] {
            let entry = json!({"Kind": "service-defaults", "Name": name, "Protocol": "tcp"});
            self.manage("PUT", "/v1/config", &entry.to_string());
        }
        let entrance = r#"{"Kind": "ingress-gateway", "Name": "entrance", "Listeners": [{"Port": 1, "Services": [{"Name": "mysql"}]}]}"#;
        self.manage("PUT", "/v1/config", entrance);
        let coordinate =
            r#"{"Node": "db", "Coord": {"Vec": [0,0,0,0,0,0,0,0], "Error": 1.5, "Adjustment": 0, "Height": 0.00001}}"#;
        self.manage("PUT", "/v1/coordinate/update", coordinate);
        self.manage("PUT", "/v1/event/fire/deploy", "v1");
        let key_pair = public_key();
        let method = |name: &str| {
            json!({"Name": name, "Type": "jwt", "Config": {"JWTValidationPubKeys": [key_pair]}}).to_string()
        };
        for name in ["kept", "doomed"].into_iter().filter(|_| jwt) {
            self.manage("PUT", "/v1/acl/auth-method", &method(name));
        }
        let created = [
            ("session", "PUT", "/v1/session/create", r#"{"Name": "kept"}"#),
            ("doomed_session", "PUT", "/v1/session/create", r#"{"Name": "doomed"}"#),
            ("query", "POST", "/v1/query", r#"{"Name": "find-web", "Service": {"Service": "web"}}"#),
            ("doomed_query", "POST", "/v1/query", r#"{"Name": "doomed-query", "Service": {"Service": "web"}}"#),
            ("policy", "PUT", "/v1/acl/policy", r#"{"Name": "kept"}"#),
            ("doomed_policy", "PUT", "/v1/acl/policy", r#"{"Name": "doomed"}"#),
            ("role", "PUT", "/v1/acl/role", r#"{"Name": "kept", "ServiceIdentities": [{"ServiceName": "web"}]}"#),
            (
                "doomed_role",
                "PUT",
                "/v1/acl/role",
                r#"{"Name": "doomed", "ServiceIdentities": [{"ServiceName": "web"}]}"#,
            ),
            (
                "rule",
                "PUT",
                "/v1/acl/binding-rule",
                r#"{"AuthMethod": "kept", "BindType": "service", "BindName": "web"}"#,
            ),
            (
                "doomed_rule",
                "PUT",
                "/v1/acl/binding-rule",
                r#"{"AuthMethod": "kept", "BindType": "service", "BindName": "db"}"#,
            ),
            (
                "intention",
                "POST",
                "/v1/connect/intentions",
                r#"{"SourceName": "web", "DestinationName": "mysql", "Action": "allow"}"#,
            ),
            (
                "doomed_intention",
                "POST",
                "/v1/connect/intentions",
                r#"{"SourceName": "api", "DestinationName": "doomed", "Action": "allow"}"#,
            ),
            ("token", "PUT", "/v1/acl/token", r#"{"Description": "kept"}"#),
            ("doomed_token", "PUT", "/v1/acl/token", r#"{"Description": "doomed"}"#),
        ];
        let mut values = BTreeMap::new();
        for (name, method, target, body) in created
            .into_iter()
            .filter(|(_, _, target, _)| jwt || !target.ends_with("rule") && !target.ends_with("intentions"))
        {
            let response = self.manage(method, target, body);
            let id = response["ID"].as_str().or(response["AccessorID"].as_str()).expect("an id");
            values.insert(name, id.to_owned());
        }
        values.insert("address", self.server.address.clone());
        values.insert("key", KEY.to_owned());
        values.insert("other_key", OTHER_KEY.to_owned());
        values.insert("public_key", key_pair.replace('\n', "\\n"));
        self.values = values;
        for (what, target, text) in [
            ("the coordinate", "/v1/coordinate/node/db", "Coord"),
            ("the services of the agent in the catalog", "/v1/health/service/web?passing", "web-1"),
            ("the event", "/v1/event/list?name=deploy", "deploy"),
        ] {
            wait_until(what, || {
                send_as_management(&self.server, "GET", target, "")
                    .is_some_and(|response| response.to_string().contains(text))
            });
        }
    }

    /// Sends a request with the management token, asserts success and returns the JSON body.
    #[track_caller]
    pub fn manage(&self, method: &str, target: &str, body: &str) -> Value {
        let response = self.server.send_with(method, target, &[("X-Consul-Token", MANAGEMENT)], body);
        assert_eq!(response.status, 200, "{method} {target} {body}: {}", response.text());
        serde_json::from_slice(&response.body).unwrap_or(Value::Null)
    }

    /// Replaces `{name}` by the id of that fixture.
    pub fn fill(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for (name, value) in &self.values {
            text = text.replace(&format!("{{{name}}}"), value);
        }
        text
    }

    fn create_token(&self, body: &str) -> (String, String) {
        accessor_and_secret(&self.manage("PUT", "/v1/acl/token", body))
    }

    /// Returns the accessor and secret of the token for a cell, creating it on first use.
    pub fn token(&mut self, grants: &[Grant], column: Column) -> (String, Option<String>) {
        let anonymous = "00000000-0000-0000-0000-000000000002".to_owned();
        let rules = match column {
            Column::None => return (anonymous, None),
            Column::Anonymous => return (anonymous, Some("anonymous".to_owned())),
            Column::Unknown => return (String::new(), Some(super::UNKNOWN.to_owned())),
            Column::Foreign => return (self.foreign.0.clone(), Some(self.foreign.1.clone())),
            Column::Expired => return (self.expired.0.clone(), Some(self.expired.1.clone())),
            Column::TooLow(number) => rules(grants, Some(number)),
            Column::Exact => rules(grants, None),
        };
        if let Some((accessor, secret)) = self.tokens.get(&rules) {
            return (accessor.clone(), Some(secret.clone()));
        }
        let name = format!("rules-{}", self.tokens.len());
        self.manage("PUT", "/v1/acl/policy", &json!({"Name": name, "Rules": rules}).to_string());
        let token = self.create_token(&json!({"Policies": [{"Name": name}]}).to_string());
        self.tokens.insert(rules, token.clone());
        (token.0, Some(token.1))
    }

    /// Waits until the short-lived token has expired.
    pub fn wait_expired(&self) {
        let secret = self.expired.1.clone();
        let read_self = || self.server.send_with("GET", "/v1/acl/token/self", &[("X-Consul-Token", &secret)], "");
        for _ in 0..2 {
            // With Consul, the token TTL is as long as one wait timeout, so wait twice.
            let start = std::time::Instant::now();
            while read_self().status == 200 && start.elapsed() < WAIT_TIMEOUT {
                std::thread::sleep(std::time::Duration::from_millis(200));
            }
        }
        assert_eq!(read_self().status, 403, "the token does not expire");
    }

    /// Saves a snapshot for the row that restores one.
    pub fn take_snapshot(&mut self) {
        let response = self.server.send_with("GET", "/v1/snapshot", &[("X-Consul-Token", MANAGEMENT)], "");
        assert_eq!(response.status, 200);
        self.snapshot = response.body;
    }

    /// Sets the agent's DNS token.
    pub fn dns_token(&self, secret: &str) {
        self.manage("PUT", "/v1/agent/token/dns", &json!({"Token": secret}).to_string());
    }

    /// Sends a DNS query and returns the rcode and the data of the authority and answer sections.
    pub fn lookup(&self, name: &str, kind: &str) -> (String, Vec<String>) {
        let kind: RecordType = kind.parse().expect("a record type");
        let mut query = Message::new(rand::random(), MessageType::Query, OpCode::Query);
        query.add_query(Query::query(Name::from_ascii(name).expect("a name"), kind));
        let response = self.server.dns_udp(&query.to_vec().expect("a packet")).expect("a response");
        let message = Message::from_vec(&response).expect("a packet");
        let records = message.answers.iter().chain(&message.authorities);
        let data = records.map(|record| record.data.to_string()).collect();
        (format!("{:?}", message.metadata.response_code), data)
    }
}

fn accessor_and_secret(token: &Value) -> (String, String) {
    let text = |name: &str| token[name].as_str().expect("a token").to_owned();
    (text("AccessorID"), text("SecretID"))
}

/// Returns a public key for auth methods. Its private key is never needed.
fn public_key() -> String {
    let lines = [
        "-----BEGIN PUBLIC KEY-----",
        "MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEaxfR8uEsQkf4vOblY6RA8ncDfYEt",
        "6zOg9KE5RdiYwpZP40Li/hp/m47n60p8D54WK84zV2sxXs7LtkBoN79R9Q==",
        "-----END PUBLIC KEY-----",
    ];
    lines.join("\n") + "\n"
}
