//! `auto_config`: client agents authenticate with a JWT and receive their configuration from the
//! servers.

use crate::auto_encrypt::auto_encrypt_server_config;
use crate::support::cluster::*;
use crate::support::jwt::{Signer, now};
use crate::support::tls::*;
use crate::support::*;
use serde_json::{Value, json};

/// Returns a server configuration that serves `auto_config` to clients whose JWT names their node.
fn server_config(ca: &TestCa, signer: &Signer) -> String {
    let pem = signer.pem();
    format!(
        "{}
         auto_config {{ authorization {{ enabled = true static {{
           jwt_validation_pub_keys = [{pem:?}]
           jwt_supported_algs = [\"ES256\"]
           bound_issuer = \"me\"
           bound_audiences = [\"cluster\"]
           claim_mappings {{ \"/consul/node\" = \"node\" }}
           claim_assertions = [\"value.node == \\\"${{node}}\\\"\"]
         }} }} }}",
        auto_encrypt_server_config(ca, "dc1").replace("auto_encrypt { allow_tls = true }", "")
    )
}

fn claims(node: &str, expiry: i64) -> Value {
    json!({ "iss": "me", "aud": "cluster", "iat": now() - 10, "exp": expiry, "consul": { "node": node } })
}

/// Returns a client configuration with the CA, one server address and an intro token.
fn client_config(ca: &TestCa, server: &TestAgent, token: &str) -> String {
    format!(
        "tls {{ internal_rpc {{ ca_file = {:?} verify_outgoing = true verify_server_hostname = true }} }}
         auto_config {{ enabled = true intro_token = {token:?} server_addresses = [{:?}] }}",
        ca.file(),
        server.address
    )
}

#[test]
fn client_is_configured_by_intro_token_and_restarts_without_servers() {
    let (ca, signer) = (TestCa::new("one"), Signer::new());
    let text = server_config(&ca, &signer);
    let mut cluster = cluster_with(3, |builder| builder.acl().file("tls.hcl", &text));
    let token = signer.token(&claims("c1", now() + 600));
    let follower = cluster.follower();
    let text = client_config(&ca, &cluster.servers[follower], &token);
    let mut client = member("c1").file("auto.hcl", &text).no_wait().start();
    let server = &cluster.servers[0];
    wait_until("the client in the catalog", || server.health_of_node("c1") == "passing");
    // The client received the ACL settings and an agent token that lets it register itself.
    wait_until("anonymous requests to be denied", || client.send_as("", "PUT", "/v1/kv/a", "1").status == 403);
    assert_eq!(client.send_as(MANAGEMENT, "PUT", "/v1/kv/a", "1").status, 200);
    let tokens = server.get("/v1/acl/tokens").json();
    let agent_token =
        tokens.as_array().expect("tokens").iter().find(|row| row["Description"] == "Auto Config Token for Node \"c1\"");
    let agent_token = agent_token.expect("a token of the agent");
    assert_eq!((&agent_token["Local"], &agent_token["NodeIdentities"][0]["NodeName"]), (&json!(true), &json!("c1")));
    let file = client.dir.join("data/auto-config.json");
    let persisted: Value = serde_json::from_slice(&std::fs::read(&file).expect("a file")).expect("JSON");
    assert_eq!(persisted["Config"]["NodeName"], "c1");
    assert_eq!(persisted["Config"]["Gossip"]["RetryJoinLAN"].as_array().map(Vec::len), Some(3));
    for server in &mut cluster.servers {
        server.kill();
    }
    client.kill();
    client.restart_no_wait();
    wait_until("an agent without servers", || {
        client.try_get("/v1/agent/version").is_some_and(|response| response.status == 200)
    });
    assert!(client.log().contains("restored the configuration"), "{}", client.log());
    for server in &mut cluster.servers {
        server.restart_no_wait();
    }
    for server in &mut cluster.servers {
        server.wait_ready();
    }
    wait_until("a response through the servers", || {
        let target = "/v1/kv/a?raw";
        request(&client.http_address(), "GET", target, &[("X-Consul-Token", MANAGEMENT)], b"")
            .is_ok_and(|a| a.text() == "1")
    });
}

#[test]
fn intro_token_can_come_from_a_file_or_the_environment() {
    let (ca, signer) = (TestCa::new("one"), Signer::new());
    let text = server_config(&ca, &signer);
    let cluster = cluster_with(1, |builder| builder.file("tls.hcl", &text));
    let server = &cluster.servers[0];
    let path = ca.dir().join("token");
    std::fs::write(&path, signer.token(&claims("c1", now() + 600)) + "\n").expect("a file");
    let from_file =
        client_config(&ca, server, "x").replace("intro_token = \"x\"", &format!("intro_token_file = {path:?}"));
    let first = member("c1").file("auto.hcl", &from_file).start();
    let token = signer.token(&claims("c2", now() + 600));
    let second =
        member("c2").file("auto.hcl", &client_config(&ca, server, "not.the.one")).env("CONSUL_INTRO_TOKEN", &token);
    let second = second.start();
    for client in [first, second] {
        wait_until("the client in the catalog", || server.health_of_node(&client.name) == "passing");
    }
}

#[test]
fn invalid_intro_tokens_are_rejected() {
    let (ca, signer) = (TestCa::new("one"), Signer::new());
    let text = server_config(&ca, &signer);
    let cluster = cluster_with(1, |builder| builder.file("tls.hcl", &text));
    let server = &cluster.servers[0];
    let failed = "Permission denied: Failed JWT authorization: ";
    let cases = [
        ("c1", Signer::new().token(&claims("c1", now() + 600)), failed),
        ("c2", signer.token(&claims("c2", now() - 3600)), failed),
        ("c3", signer.token(&claims("c4", now() + 600)), "Permission denied: Failed JWT claim assertion"),
        ("c4", "nonsense".to_owned(), failed),
    ];
    let started: Vec<(TestAgent, &str)> = cases
        .iter()
        .map(|(name, token, reason)| {
            let text = client_config(&ca, server, token);
            (member(name).file("auto.hcl", &text).no_wait().start(), *reason)
        })
        .collect();
    for (agent, reason) in &started {
        wait_until("the error in the log", || agent.log().contains(reason));
        assert!(agent.try_get("/v1/agent/self").is_none(), "the agent must not start");
        assert!(!agent.dir.join("data/auto-config.json").exists());
    }
}

#[test]
fn intro_token_is_not_sent_to_unverified_servers() {
    let text = "tls { internal_rpc { verify_outgoing = true } }
        auto_config { enabled = true intro_token = \"a.b.c\" server_addresses = [\"127.0.0.1\"] }";
    let mut agent = member("c1").file("auto.hcl", text).no_wait().start();
    assert_eq!(agent.wait_exit(), Some(1));
    assert!(agent.log().contains("servers cannot be verified without a CA"), "{}", agent.log());
}

#[test]
fn auto_config_interoperates_with_consul() {
    let Some(consul) = require_consul() else { return };
    let (ca, signer) = (TestCa::new("one"), Signer::new());
    let files = ca.issue("dc1-server", &["server.dc1.consul", "localhost"], Validity::Valid);
    let modern = server_config(&ca, &signer);
    let rules = &modern[modern.find("auto_config").expect("rules")..];
    let common = format!("ca_file = {:?}\nverify_outgoing = true\nverify_server_hostname = true", ca.file());
    let server_text = format!(
        "{common}\nencrypt = \"pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=\"\ncert_file = {:?}\nkey_file = {:?}\n\
         verify_incoming_rpc = true\nconnect {{ enabled = true }}\n{rules}",
        files.cert, files.key
    );
    for (servers, client) in [(under_test(), consul.clone()), (consul.clone(), under_test())] {
        let cluster = cluster_of(&servers, 1, |builder| builder.acl().file("tls.hcl", &server_text));
        let token = signer.token(&claims("c1", now() + 600));
        let address = &cluster.servers[0].address;
        let text = format!(
            "{common}\nauto_config {{ enabled = true intro_token = {token:?} server_addresses = [{address:?}] }}"
        );
        let client = member_of(&client, "c1").file("auto.hcl", &text).no_wait().start();
        wait_until("the client in the catalog", || cluster.servers[0].health_of_node("c1") == "passing");
        assert_eq!(client.send_as(MANAGEMENT, "PUT", "/v1/kv/a", "1").status, 200);
    }
}
