//! Secrets must not appear in logs, monitor streams, API responses, debug archives or `Debug`
//! output. In addition, `support::secrets` searches the log of every test agent. Also checks that
//! log values are structured fields.

use crate::support::cluster::*;
use crate::support::*;
use std::io::{Read, Write};
use std::net::TcpStream;

const KEY: &str = "9vbd0AIZcYHzHjmvxwuV4LuXiJ+yAqAC6ZTxvhNrRSE=";
const TOKENS: [&str; 8] = [
    "c0ffee00-0001-4000-8000-0123456789ab",
    "c0ffee00-0002-4000-8000-0123456789ab",
    "c0ffee00-0003-4000-8000-0123456789ab",
    "c0ffee00-0004-4000-8000-0123456789ab",
    "c0ffee00-0005-4000-8000-0123456789ab",
    "c0ffee00-0006-4000-8000-0123456789ab",
    "c0ffee00-0007-4000-8000-0123456789ab",
    "c0ffee00-0008-4000-8000-0123456789ab",
];

/// Starts an agent with secrets in its files and arguments.
fn agent_with_secrets() -> TestAgent {
    let [agent, default, recovery, replication, service, initial, check, registration] = TOKENS;
    let config = format!(
        "acl {{ enabled = false tokens {{ agent = \"{agent}\" default = \"{default}\" agent_recovery = \"{recovery}\"
            replication = \"{replication}\" initial_management = \"{initial}\"
            config_file_service_registration = \"{registration}\" }} }}
        service {{ name = \"web\" token = \"{service}\" }}
        check {{ name = \"c\" ttl = \"1h\" token = \"{check}\" }}"
    );
    server().arg(format!("-encrypt={KEY}")).file("secrets.hcl", &config).arg("-log-level=trace").start()
}

/// Sends many requests with a token in every position that accepts one.
fn send_requests_with_tokens(agent: &TestAgent) {
    let token = "c0ffee00-0009-4000-8000-0123456789ab";
    secrets::record(token);
    let bearer = format!("Bearer {token}");
    for method in ["GET", "PUT", "DELETE", "POST"] {
        for path in ["/v1/kv/a", "/v1/agent/self", "/v1/catalog/nodes", "/v1/nope", "/v1/session/create", "/ui/"] {
            for query in [
                format!("token={token}"),
                format!("stale&token={token}&pretty"),
                format!("%74oken={token}"),
                format!("token={}", token.replace('-', "%2D")),
                format!("cas=1&acquire=x&token={token}"),
                format!("index=x&token={token}"),
                format!("dc=nowhere&token={token}"),
                format!("filter=(&token={token}"),
            ] {
                agent.send(method, &format!("{path}?{query}"), "{}");
            }
            agent.send_with(method, path, &[("X-Consul-Token", token)], "{}");
            agent.send_with(method, path, &[("Authorization", &bearer)], "{}");
        }
    }
    agent.send("GET", "/v1/operator/keyring", "");
    agent.send("POST", "/v1/operator/keyring", format!("{{\"Key\":\"{KEY}\"}}"));
    agent.send("PUT", "/v1/operator/keyring", format!("{{\"Key\":\"{KEY}\"}}"));
    agent.send("PUT", "/v1/agent/token/default", format!("{{\"Token\":\"{token}\"}}"));
    agent.send("PUT", "/v1/agent/service/register", format!("{{\"Name\":\"s\",\"Token\":\"{token}\"}}"));
    agent.send("PUT", "/v1/agent/service/register", format!("{{\"Name\":7,\"Token\":\"{token}\"}}"));
    agent.send("PUT", "/v1/agent/check/register", format!("{{\"Name\":\"s\",\"TTL\":\"x\",\"Token\":\"{token}\"}}"));
}

#[test]
fn no_log_shows_a_secret() {
    let agent = agent_with_secrets();
    let mut monitor = TcpStream::connect(agent.http_address()).expect("a connection");
    monitor.write_all(b"GET /v1/agent/monitor?loglevel=trace HTTP/1.1\r\nHost: x\r\n\r\n").expect("sent");
    let monitor_reader = std::thread::spawn(move || {
        let mut received = String::new();
        let mut bytes = [0; 65_536];
        while let Ok(len @ 1..) = monitor.read(&mut bytes) {
            received.push_str(&String::from_utf8_lossy(&bytes[..len]));
        }
        received
    });
    send_requests_with_tokens(&agent);
    agent.write_config("bad.hcl", "check { token = \"c0ffee00-0010-4000-8000-0123456789ab\" ttl = 7 }");
    assert!(!agent.cli(&["reload"]).status.success());
    assert!(agent.log().contains("/v1/kv/a?"), "requests are logged");
    assert_eq!(secrets::found_in(&agent.log()), [], "the log");
    let agent_self = agent.get("/v1/agent/self").text();
    assert_eq!(secrets::found_in(&agent_self), [], "/v1/agent/self");
    for target in
        ["/v1/agent/services", "/v1/agent/checks", "/v1/agent/members", "/v1/agent/metrics", "/v1/catalog/services"]
    {
        assert_eq!(secrets::found_in(&agent.get(target).text()), [], "{target}");
    }
    drop(agent);
    let monitor_output = monitor_reader.join().expect("the reader ends");
    assert!(monitor_output.contains("Request finished"), "the monitor saw something");
    assert_eq!(secrets::found_in(&monitor_output), [], "the monitor");
}

#[test]
fn no_debug_archive_shows_a_secret() {
    let agent = agent_with_secrets();
    let dir = tempfile::tempdir().expect("a directory");
    let output = dir.path().join("recording");
    let (text, args) = (output.to_string_lossy().into_owned(), ["-duration=10s", "-interval=5s", "-archive=false"]);
    let recorder = {
        let address = agent.http_address();
        let args: Vec<String> =
            ["debug".to_owned(), format!("-output={text}")].into_iter().chain(args.map(str::to_owned)).collect();
        std::thread::spawn(move || {
            let args: Vec<&str> = args.iter().map(String::as_str).collect();
            run_cli(BINARY, &args, &[("CONSUL_HTTP_ADDR", &address)], b"")
        })
    };
    while !recorder.is_finished() {
        send_requests_with_tokens(&agent);
    }
    let recorded = recorder.join().expect("the recorder ends");
    assert!(recorded.status.success(), "{}{}", stdout(&recorded), stderr(&recorded));
    let mut pending = vec![output];
    let mut files = 0;
    while let Some(directory) = pending.pop() {
        for entry in std::fs::read_dir(directory).expect("a directory").flatten() {
            let path = entry.path();
            if path.is_dir() {
                pending.push(path);
                continue;
            }
            files += 1;
            let text = String::from_utf8_lossy(&std::fs::read(&path).expect("a file")).into_owned();
            assert_eq!(secrets::found_in(&text), [], "{}", path.display());
        }
    }
    assert!(files >= 4, "{files} files");
}

/// Returns the `Debug` output of values that hold [`KEY`] as a secret, by type name.
fn debug_forms() -> Vec<(&'static str, String)> {
    use serde_json::json;
    use tribune::acl::{AclTokens, Tokens};
    use tribune::agent::ServiceRegistration;
    use tribune::agent::local::SyncTokens;
    use tribune::client::watch::{HttpHandler, Plan};
    use tribune::client::{Overrides, Response, Settings, aws};
    use tribune::config::{CheckDefinitionFile, Load, ServiceDefinition};
    use tribune::gossip::KeyReply;
    use tribune::gossip::keyring::Keyring;
    use tribune::messages::acl::*;
    use tribune::messages::cluster::{KeyringRequest, KeyringResponse};
    use tribune::peering::requests::{EstablishRequest, GenerateTokenResponse, SecretsChange};
    use tribune::rpc::SnapshotRequest;
    use tribune::state::Command;
    use tribune::tls::x509::Key;
    use tribune::types::acl::*;
    use tribune::types::txn::{TxnReadRequest, TxnRequest};
    use tribune::types::{
        CheckType, DeregisterRequest, KvRequest, PreparedQuery, PreparedQueryRequest, QueryOptions, RegisterRequest,
        SessionRequest, SystemMetadataEntry, SystemMetadataRequest,
    };
    fn read<T: serde::de::DeserializeOwned + std::fmt::Debug>(value: serde_json::Value) -> String {
        format!("{:?}", serde_json::from_value::<T>(value).expect("the shape of the type"))
    }
    let secret = || KEY.to_owned();
    let token = || AclToken { secret_id: secret(), ..AclToken::default() };
    let method =
        || AuthMethod { config: Some([("ServiceAccountJWT".to_owned(), json!(KEY))].into()), ..AuthMethod::default() };
    let query = || QueryOptions { token: secret(), ..QueryOptions::default() };
    let metadata = || SystemMetadataRequest {
        entry: SystemMetadataEntry { value: secret(), ..SystemMetadataEntry::default() },
        token: secret(),
        ..SystemMetadataRequest::default()
    };
    let keys = || std::collections::BTreeMap::from([(secret(), 1)]);
    let tokens = || AclTokens {
        initial_management: secret(),
        agent: secret(),
        agent_recovery: secret(),
        default: secret(),
        replication: secret(),
        config_file_service_registration: secret(),
        dns: secret(),
    };
    let config = format!(
        r#"encrypt = "{KEY}"
        acl {{ tokens {{ agent = "{KEY}" default = "{KEY}" initial_management = "{KEY}" replication = "{KEY}" }} }}
        auto_config {{ intro_token = "{KEY}" }}
        connect {{ enabled = true ca_provider = "vault" ca_config {{ Token = "{KEY}" }} }}
        watches = [{{ type = "keyprefix" prefix = "a" token = "{KEY}" args = ["true"] }}]
        service {{ name = "web" token = "{KEY}"
                   check {{ http = "http://127.0.0.1" interval = "1s" header = {{ Authorization = ["{KEY}"] }} }} }}
        check {{ name = "c" ttl = "1h" token = "{KEY}" }}"#
    );
    let load = Load { dev: true, hcl: vec![config], ..Load::default() };
    let loaded = tribune::config::load(&load).expect("a configuration");
    let mut response = Response {
        status: 200,
        index: 1,
        headers: Default::default(),
        body: format!(r#"{{"SecretID":"{KEY}"}}"#).into(),
    };
    response.headers.insert("x-consul-token", KEY.parse().expect("a header"));
    let mut client = Settings::for_address("127.0.0.1:8500").expect("an address");
    client.token = secret();
    client.auth = Some((String::new(), Some(secret())));
    let aws = || aws::Login {
        credentials: aws::Credentials { secret_access_key: secret(), session_token: secret(), ..Default::default() },
        sts: aws::Sts::new("", "").expect("an endpoint"),
        server_id: String::new(),
        include_entity: false,
    };
    let watch = json!({"type": "keyprefix", "prefix": "a", "token": KEY});
    let header = json!({"Authorization": [KEY]});
    vec![
        ("AclToken", format!("{:?}", token())),
        ("AclTokenListStub", format!("{:?}", AclTokenListStub::from(&token()))),
        ("AuthMethod", format!("{:?}", method())),
        ("AclLoginRequest", read::<AclLoginRequest>(json!({"Auth": {"BearerToken": KEY}, "Token": KEY}))),
        ("AclBootstrapRequest", read::<AclBootstrapRequest>(json!({"BootstrapSecret": KEY, "Token": KEY}))),
        ("AclTokenGetRequest", read::<AclTokenGetRequest>(json!({"TokenID": KEY, "Token": KEY}))),
        ("AclTokenSetRequest", read::<AclTokenSetRequest>(json!({"ACLToken": {"SecretID": KEY}, "Token": KEY}))),
        ("AclLogoutRequest", read::<AclLogoutRequest>(json!({ "Token": KEY }))),
        ("AclTokenResponse", read::<AclTokenResponse>(json!({"Token": {"SecretID": KEY}}))),
        ("RegisterRequest", read::<RegisterRequest>(json!({ "Token": KEY }))),
        ("DeregisterRequest", read::<DeregisterRequest>(json!({ "Token": KEY }))),
        ("KvRequest", read::<KvRequest>(json!({ "Token": KEY }))),
        ("SessionRequest", read::<SessionRequest>(json!({ "Token": KEY }))),
        ("TxnRequest", read::<TxnRequest>(json!({ "Token": KEY }))),
        ("TxnReadRequest", read::<TxnReadRequest>(json!({ "Token": KEY }))),
        ("PreparedQuery", read::<PreparedQuery>(json!({ "Token": KEY }))),
        ("PreparedQueryRequest", read::<PreparedQueryRequest>(json!({"Token": KEY, "Query": {"Token": KEY}}))),
        ("GenerateTokenResponse", read::<GenerateTokenResponse>(json!({ "PeeringToken": KEY }))),
        ("EstablishRequest", read::<EstablishRequest>(json!({"PeeringToken": KEY, "Token": KEY}))),
        ("SecretsChange", read::<SecretsChange>(json!({"Op": "promote", "Establishment": KEY, "Stream": KEY}))),
        ("SnapshotRequest", read::<SnapshotRequest>(json!({ "Token": KEY }))),
        ("QueryOptions", format!("{:?}", query())),
        ("SystemMetadataRequest", format!("{:?}", metadata())),
        ("KeyringRequest", format!("{:?}", KeyringRequest { key: secret(), query: query(), ..Default::default() })),
        (
            "KeyringResponse",
            format!("{:?}", KeyringResponse { keys: keys(), primary_keys: keys(), ..Default::default() }),
        ),
        (
            "Command::AclTokenSet",
            format!("{:?}", Command::AclTokenSet(AclTokenBatchSet { tokens: vec![token()], ..Default::default() })),
        ),
        (
            "Command::AclBootstrap",
            format!("{:?}", Command::AclBootstrap(AclBootstrapEntry { token: token(), reset_index: 0 }.into())),
        ),
        (
            "Command::AclAuthMethodSet",
            format!("{:?}", Command::AclAuthMethodSet(AclAuthMethodBatchSet { auth_methods: vec![method()] })),
        ),
        ("Command::SystemMetadata", format!("{:?}", Command::SystemMetadata(metadata()))),
        ("CheckType", read::<CheckType>(json!({"Header": header, "Body": KEY}))),
        ("HttpHandler", read::<HttpHandler>(json!({ "header": header }))),
        ("Plan", format!("{:?}", Plan::parse(watch.as_object().expect("an object")).expect("a plan"))),
        ("client Token", read::<tribune::client::acl::Token>(json!({ "SecretID": KEY }))),
        ("Response", format!("{response:?}")),
        ("Overrides", format!("{:?}", Overrides { token: Some(secret()), ..Overrides::default() })),
        ("client Settings", format!("{client:?}")),
        ("aws Login", format!("{:?}", aws())),
        ("AclTokens", format!("{:?}", tokens())),
        ("Tokens", format!("{:?}", Tokens::new(tokens()))),
        ("SyncTokens", format!("{:?}", SyncTokens { agent: secret(), default: secret(), config_file: secret() })),
        ("Tree", format!("{:?}", tribune::hcl::tree::parse(load.hcl[0].as_bytes()).expect("a tree"))),
        ("Load", format!("{load:?}")),
        ("Loaded", format!("{loaded:?}")),
        ("ServiceDefinition", format!("{:?}", ServiceDefinition { token: secret(), ..Default::default() })),
        ("CheckDefinitionFile", format!("{:?}", CheckDefinitionFile { token: secret(), ..Default::default() })),
        (
            "ServiceRegistration",
            format!(
                "{:?}",
                ServiceRegistration {
                    service: Default::default(),
                    checks: Vec::new(),
                    token: secret(),
                    source: tribune::agent::Source::Remote,
                    replace_existing_checks: false,
                }
            ),
        ),
        (
            "KeyReply",
            format!(
                "{:?}",
                KeyReply { keys: [(secret(), 1)].into(), primary_keys: [(secret(), 1)].into(), ..Default::default() }
            ),
        ),
        ("Keyring", format!("{:?}", Keyring::from_base64(&[secret()]).expect("a key"))),
        ("Key of a certificate", {
            let (key, pem) = Key::generate().expect("a key");
            let debug_output = format!("{key:?}");
            let inside: String = pem.lines().filter(|line| !line.starts_with("--")).collect();
            assert!(!debug_output.contains(&inside[8..40]), "{debug_output}");
            debug_output
        }),
    ]
}

#[test]
fn no_debug_output_shows_a_secret() {
    for (name, debug_output) in debug_forms() {
        assert!(!debug_output.contains(KEY), "{name}: {debug_output}");
        assert!(
            name.starts_with("Key") || debug_output.contains("<hidden>"),
            "{name} has no redaction marker: {debug_output}"
        );
    }
}

/// Variable values are fields, also in JSON logs, and the message is constant.
#[test]
fn log_values_are_fields_and_not_part_of_the_message() {
    let json = |member: AgentBuilder| member.hcl("log_json = true").arg("-log-level=trace");
    let mut cluster = cluster_with(3, json);
    let client = json(cluster.client("client")).start();
    client.wait_member("client", "alive");
    client.put_ok("/v1/agent/service/register", r#"{"Name":"web","Check":{"TTL":"1h"}}"#);
    client.write("a", "b");
    client.get("/v1/kv/a?index=x");
    let leader = cluster.leader();
    cluster.servers[leader].kill();
    wait_until("another leader", || cluster.leader_now().is_some_and(|now| now != leader));
    client.write("after", "the loss");

    let pair = regex::Regex::new(r#"\w=["a-z0-9]"#).expect("a pattern");
    let logs = cluster.servers.iter().chain([&client]).map(TestAgent::log);
    let lines: Vec<String> = logs.flat_map(|log| log.lines().map(str::to_owned).collect::<Vec<_>>()).collect();
    let records = lines.iter().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    let messages: Vec<String> = records.filter_map(|record| Some(record["@message"].as_str()?.to_owned())).collect();
    assert!(messages.len() > 30, "{} of {} lines are records", messages.len(), lines.len());
    let hidden: Vec<&String> = messages.iter().filter(|message| pair.is_match(message)).collect();
    assert!(hidden.is_empty(), "{hidden:#?}");
}
