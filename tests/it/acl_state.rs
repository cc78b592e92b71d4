//! ACL state across restarts, snapshots, token expiry, updates, server outages and replication to a
//! secondary datacenter.

use crate::support::cluster::*;
use crate::support::*;
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

/// The error for an unknown secret ID.
const NOT_FOUND: &str = "ACL not found";

/// A public key for auth methods. Its private key is never needed.
const PUBLIC_KEY: &str = "-----BEGIN PUBLIC KEY-----\n\
    MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEaxfR8uEsQkf4vOblY6RA8ncDfYEt\n\
    6zOg9KE5RdiYwpZP40Li/hp/m47n60p8D54WK84zV2sxXs7LtkBoN79R9Q==\n\
    -----END PUBLIC KEY-----\n";

/// Returns a string field of a JSON object.
#[track_caller]
fn string_field(object: &Value, field: &str) -> String {
    object[field].as_str().unwrap_or_else(|| panic!("no {field}: {object}")).to_owned()
}

/// Returns the status of `GET /v1/agent/self`, which requires `agent:read`.
fn agent_self_status(agent: &TestAgent, secret: &str) -> u16 {
    agent.send_as(secret, "GET", "/v1/agent/self", "").status
}

/// Reads a key and returns the status and body.
fn read_key(agent: &TestAgent, secret: &str) -> (u16, String) {
    let response = agent.send_as(secret, "GET", "/v1/kv/a?stale", "");
    (response.status, response.text())
}

/// Creates one ACL object of each kind and returns the secret of the token.
fn create_acl_objects(agent: &TestAgent) -> String {
    agent.put_ok("/v1/acl/policy", r#"{"Name": "reader", "Rules": "key \"a\" { policy = \"read\" }"}"#);
    agent.put_ok("/v1/acl/role", r#"{"Name": "readers", "Policies": [{"Name": "reader"}]}"#);
    let method = json!({"Name": "ci", "Type": "jwt", "Config": {"JWTValidationPubKeys": [PUBLIC_KEY]}});
    agent.put_ok("/v1/acl/auth-method", method.to_string());
    agent.put_ok("/v1/acl/binding-rule", r#"{"AuthMethod": "ci", "BindType": "role", "BindName": "readers"}"#);
    let token = r#"{"Description": "kept", "Roles": [{"Name": "readers"}], "ExpirationTTL": "24h"}"#;
    string_field(&agent.put_ok("/v1/acl/token", token).json(), "SecretID")
}

/// Returns a dump of all ACL objects.
fn dump_acl_state(agent: &TestAgent) -> Value {
    let lists =
        ["tokens", "policies", "roles", "auth-methods", "binding-rules", "auth-method/ci", "policy/name/reader"];
    lists.iter().map(|list| ((*list).to_owned(), Value::from(agent.get(&format!("/v1/acl/{list}")).text()))).collect()
}

/// Deletes the objects made by [`create_acl_objects`].
fn delete_acl_objects(agent: &TestAgent) {
    for (list, id, kind) in [
        ("tokens", "AccessorID", "token"),
        ("roles", "ID", "role"),
        ("policies", "ID", "policy"),
        ("auth-methods", "Name", "auth-method"),
    ] {
        let rows = agent.get(&format!("/v1/acl/{list}")).json();
        for row in rows.as_array().expect("a list") {
            agent.delete(&format!("/v1/acl/{kind}/{}", string_field(row, id)));
        }
    }
}

#[test]
fn acl_state_survives_crashes_and_is_included_in_snapshots() {
    let mut agent = server().acl().start();
    agent.put_ok("/v1/kv/a", "1");
    let secret = create_acl_objects(&agent);
    let before = dump_acl_state(&agent);
    agent.kill();
    agent.restart();
    assert_eq!(dump_acl_state(&agent), before, "after a crash");
    assert_eq!(read_key(&agent, &secret).0, 200);
    let rejected = agent.put("/v1/acl/bootstrap", "");
    assert_eq!(rejected.status, 403, "bootstrap state is persisted: {}", rejected.text());

    let archive = agent.get("/v1/snapshot");
    delete_acl_objects(&agent);
    assert_ne!(dump_acl_state(&agent), before);
    assert_eq!(read_key(&agent, &secret), (403, NOT_FOUND.to_owned()));
    agent.put_ok("/v1/snapshot", &archive.body);
    assert_eq!(dump_acl_state(&agent), before, "after a restore");
    assert_eq!(read_key(&agent, &secret).0, 200);
    agent.kill();
    agent.restart();
    assert_eq!(dump_acl_state(&agent), before, "after a crash that follows a restore");

    let other = server().acl().start();
    other.put_ok("/v1/snapshot", &archive.body);
    wait_until("the management token from the snapshot", || other.get("/v1/acl/token/self").status == 200);
    assert_eq!(dump_acl_state(&other), before, "in another cluster");
    assert_eq!(read_key(&other, &secret).0, 200);
}

#[test]
fn bootstrap_reset_requires_the_leader_and_the_correct_index() {
    let mut cluster = cluster_with(3, |builder| builder.hcl(r#"acl { enabled = true default_policy = "allow" }"#));
    let first = cluster.servers[cluster.follower()].put_ok("/v1/acl/bootstrap", "").json();
    let bootstrap_again = |cluster: &Cluster| cluster.servers[cluster.leader()].put("/v1/acl/bootstrap", "");
    let denial = bootstrap_again(&cluster).text();
    for server in &mut cluster.servers {
        server.kill();
    }
    cluster.servers.iter_mut().for_each(TestAgent::restart_no_wait);
    cluster.servers.iter_mut().for_each(TestAgent::wait_ready);
    let leader = cluster.leader();
    let response =
        wait_for("a responsive leader", || Some(bootstrap_again(&cluster)).filter(|response| response.status != 500));
    assert_eq!((response.status, response.text()), (403, denial.clone()), "the same after all servers crashed");
    let index: u64 =
        denial.rsplit(' ').next().and_then(|end| end.trim_end_matches(')').parse().ok()).expect("an index");

    let reset = |number: usize, content: &str| {
        fs::write(cluster.servers[number].dir.join("data/acl-bootstrap-reset"), content).expect("the file is written");
    };
    reset((leader + 1) % 3, &index.to_string());
    assert_eq!(
        (bootstrap_again(&cluster).status, bootstrap_again(&cluster).text()),
        (403, denial.clone()),
        "on a follower"
    );
    for (content, status, text) in [
        ("no number", 403, denial.clone()),
        ("", 403, denial),
        (
            &(index + 1).to_string(),
            500,
            format!("Invalid bootstrap reset index (specified {}, reset index: {index})", index + 1),
        ),
    ] {
        reset(leader, content);
        let response = bootstrap_again(&cluster);
        assert_eq!((response.status, response.text()), (status, text), "{content:?}");
    }
    reset(leader, &format!("{index}\n"));
    let second = cluster.servers[(leader + 2) % 3].put_ok("/v1/acl/bootstrap", "").json();
    assert_ne!(first["SecretID"], second["SecretID"]);
    for token in [&first, &second] {
        let self_token =
            cluster.servers[leader].send_as(&string_field(token, "SecretID"), "GET", "/v1/acl/token/self", "");
        assert_eq!(self_token.status, 200, "a reset keeps the earlier token");
    }
    assert_eq!(bootstrap_again(&cluster).status, 403, "once");
}

#[test]
fn token_expiry_overrides_caches_and_frees_the_accessor_id() {
    let cluster = cluster_with(1, AgentBuilder::acl);
    let server = &cluster.servers[0];
    let long = r#"acl { token_ttl = "1h" policy_ttl = "1h" role_ttl = "1h" }"#;
    let client = cluster.client("client1").acl().hcl(long).start();
    let create_token = |local: bool| {
        let body = json!({"Policies": [{"Name": "global-management"}], "ExpirationTTL": "60s", "Local": local});
        server.put_ok("/v1/acl/token", body.to_string()).json()
    };
    let tokens = [create_token(true), create_token(false)];
    let created_at = Instant::now();
    let secrets = tokens.each_ref().map(|token| string_field(token, "SecretID"));
    for (secret, agent) in secrets.iter().flat_map(|secret| [(secret, server), (secret, &client)]) {
        assert_eq!(agent_self_status(agent, secret), 200, "{}", agent.name);
    }
    // The token expires 60 seconds after creation, which was before the response arrived.
    std::thread::sleep((Duration::from_secs(60)).saturating_sub(created_at.elapsed()));
    for (secret, agent) in secrets.iter().flat_map(|secret| [(secret, server), (secret, &client)]) {
        let rejected = agent.send_as(secret, "GET", "/v1/agent/self", "");
        assert_eq!((rejected.status, rejected.text().as_str()), (403, NOT_FOUND), "{}", agent.name);
    }
    for token in &tokens {
        let accessor = string_field(token, "AccessorID");
        let read_response = server.get(&format!("/v1/acl/token/{accessor}"));
        assert_eq!(read_response.status, 403, "{}", read_response.text());
        wait_until("the id to be free", || {
            server.put("/v1/acl/token", json!({ "AccessorID": accessor }).to_string()).status == 200
        });
    }
}

/// A description, a function that revokes a permission, and one that restores it.
type Change = (&'static str, fn(&TestAgent, &Value), fn(&TestAgent, &Value));

#[test]
fn revocation_is_immediate_on_servers_and_within_ttl_on_clients() {
    const TTL: Duration = Duration::from_secs(2);
    let cluster = cluster_with(1, AgentBuilder::acl);
    let server = &cluster.servers[0];
    let short = r#"acl { token_ttl = "2s" policy_ttl = "2s" role_ttl = "2s" }"#;
    let client = cluster.client("client1").acl().hcl(short).start();
    let rules = r#"agent_prefix "" { policy = "read" }"#;
    let put = |target: &str, body: Value| server.put_ok(target, body.to_string()).json();
    let policy = put("/v1/acl/policy", json!({"Name": "p", "Rules": rules}));
    let role = put("/v1/acl/role", json!({"Name": "r", "Policies": [{"Name": "p"}]}));
    let token = put("/v1/acl/token", json!({"Roles": [{"Name": "r"}]}));
    let objects = json!({"policy": policy, "role": role, "token": token});
    let secret = string_field(&token, "SecretID");
    fn set(server: &TestAgent, objects: &Value, kind: &str, change: Value) {
        let mut object = objects[kind].clone();
        change.as_object().expect("fields").iter().for_each(|(name, value)| object[name] = value.clone());
        let id = object["ID"].as_str().unwrap_or_else(|| object["AccessorID"].as_str().expect("an id")).to_owned();
        server.put_ok(&format!("/v1/acl/{kind}/{id}"), object.to_string());
    }
    let changes: [Change; 6] = [
        (
            "the rules of the policy",
            |server, all| set(server, all, "policy", json!({"Rules": ""})),
            |server, all| set(server, all, "policy", json!({})),
        ),
        (
            "its datacenters",
            |server, all| set(server, all, "policy", json!({"Datacenters": ["elsewhere"]})),
            |server, all| set(server, all, "policy", json!({})),
        ),
        (
            "the role's policies",
            |server, all| set(server, all, "role", json!({"Policies": []})),
            |server, all| set(server, all, "role", json!({})),
        ),
        (
            "the token's roles",
            |server, all| set(server, all, "token", json!({"Roles": []})),
            |server, all| set(server, all, "token", json!({})),
        ),
        (
            "the role itself",
            |server, all| {
                assert_eq!(server.delete(&format!("/v1/acl/role/{}", string_field(&all["role"], "ID"))).status, 200)
            },
            |server, all| set(server, all, "token", json!({"Roles": [], "Policies": [{"Name": "p"}]})),
        ),
        (
            "the policy itself",
            |server, all| {
                assert_eq!(
                    server.delete(&format!("/v1/acl/policy/{}", string_field(&all["policy"], "ID"))).status,
                    200
                );
            },
            |server, all| {
                set(server, all, "token", json!({"Policies": [{"Name": "builtin/global-read-only"}], "Roles": []}))
            },
        ),
    ];
    let assert_denied_in_time = |what: &str, since: Instant| {
        wait_until(what, || agent_self_status(&client, &secret) == 403);
        let took = since.elapsed();
        assert!(took < TTL + Duration::from_secs(3), "{what}: the client agent took {took:?}");
    };
    for (what, revoke, restore) in changes {
        wait_until("the client agent to know the token", || agent_self_status(&client, &secret) == 200);
        assert_eq!(agent_self_status(server, &secret), 200, "before {what} goes");
        revoke(server, &objects);
        let since = Instant::now();
        assert_eq!(agent_self_status(server, &secret), 403, "{what} is gone");
        assert_denied_in_time(what, since);
        restore(server, &objects);
        assert_eq!(agent_self_status(server, &secret), 200, "{what} is back");
    }
    wait_until("the client agent to know the token", || agent_self_status(&client, &secret) == 200);
    assert_eq!(server.delete(&format!("/v1/acl/token/{}", string_field(&token, "AccessorID"))).status, 200);
    let since = Instant::now();
    let rejected = server.send_as(&secret, "GET", "/v1/agent/self", "");
    assert_eq!((rejected.status, rejected.text().as_str()), (403, NOT_FOUND));
    assert_denied_in_time("the token", since);
}

#[test]
fn down_policy_applies_on_clients_when_servers_are_down() {
    let mut cluster = cluster_with(1, AgentBuilder::acl);
    let (accessor, cached_secret) = cluster.servers[0].token(r#"agent_prefix "" { policy = "read" }"#);
    let (_, uncached_secret) = cluster.servers[0].token(r#"agent_prefix "" { policy = "read" }"#);
    // Expected status for: a cached token, an uncached token, and the cached token on a forbidden
    // endpoint.
    let cases = [
        ("async-cache", [200, 403, 403]),
        ("deny", [403, 403, 403]),
        ("allow", [200, 200, 200]),
        ("extend-cache", [200, 403, 403]),
    ];
    let clients = cases.map(|(policy, expected)| {
        let settings =
            format!(r#"acl {{ token_ttl = "1s" policy_ttl = "1s" role_ttl = "1s" down_policy = "{policy}" }}"#);
        (cluster.client(policy).acl().hcl(&settings).start(), expected)
    });
    for (client, _) in &clients {
        wait_until("the token on every client agent", || agent_self_status(client, &cached_secret) == 200);
    }
    cluster.servers[0].kill();
    let extending = &clients[3].0;
    wait_until("the cached token to go stale", || {
        agent_self_status(extending, &cached_secret);
        extending.log().contains("failed to refresh ACL token, using the expired cache entry")
    });
    for (client, expected) in &clients {
        let reload = client.send_as(&cached_secret, "PUT", "/v1/agent/reload", "").status;
        assert_eq!(
            [agent_self_status(client, &cached_secret), agent_self_status(client, &uncached_secret), reload],
            *expected,
            "{}",
            client.name
        );
    }
    cluster.servers[0].restart_member();
    for (client, _) in &clients {
        wait_until("the servers to be reachable again", || agent_self_status(client, &uncached_secret) == 200);
    }
    wait_until("the token to be deleted", || {
        cluster.servers[0].delete(&format!("/v1/acl/token/{accessor}")).status == 200
    });
    for (client, _) in &clients {
        wait_until("a denial that bypasses the down policy", || agent_self_status(client, &cached_secret) == 403);
    }
}

#[test]
fn persisted_agent_token_overrides_config_and_has_mode_0600() {
    let persistence_config =
        "acl { enable_token_persistence = true tokens { default = \"configured-default-token\" } }";
    let mut agent = server().acl().file("keep.hcl", persistence_config).start();
    let (_, secret) = agent.token(r#"key "a" { policy = "write" }"#);
    agent.put_ok("/v1/agent/token/default", json!({ "Token": secret }).to_string());
    agent.put_ok("/v1/agent/token/agent_recovery", json!({ "Token": "set-for-an-emergency" }).to_string());
    let mode = fs::metadata(agent.dir.join("data/acl-tokens.json")).expect("the file").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    agent.kill();
    agent.restart();
    assert_eq!(agent.send_as("", "PUT", "/v1/kv/a", "1").status, 200);
    assert_eq!(agent_self_status(&agent, "set-for-an-emergency"), 200);
    let warning =
        "\"default\" token present in both the configuration and persisted token store, using the persisted token";
    assert!(agent.log().contains(warning), "{}", agent.log());
}

/// Starts a server in the secondary datacenter, with extra settings for its `acl` block.
fn start_secondary(primary: &TestAgent, acl: &str) -> TestAgent {
    let settings = format!(
        r#"
        datacenter = "dc2"
        primary_datacenter = "dc1"
        retry_join_wan = ["{}"]
        acl {{
          enabled = true
          default_policy = "deny"
          token_ttl = "1s"
          policy_ttl = "1s"
          role_ttl = "1s"
          {acl}
        }}
        "#,
        primary.address
    );
    let agent = member("s2").server_of(1).hcl(&settings).no_wait().start();
    wait_until("the second datacenter", || agent.known_leader().is_some());
    agent
}

fn start_primary() -> TestAgent {
    let cluster = cluster_with(1, |builder| builder.acl().hcl(r#"primary_datacenter = "dc1""#));
    cluster.servers.into_iter().next().expect("one server")
}

/// Returns a `tokens` block that uses the management token as agent and replication token.
fn tokens() -> String {
    format!(r#"tokens {{ agent = "{MANAGEMENT}" replication = "{MANAGEMENT}" }}"#)
}

#[test]
fn global_tokens_are_replicated_and_local_tokens_are_not() {
    let mut primary = start_primary();
    let secondary = start_secondary(&primary, &format!("enable_token_replication = true {}", tokens()));
    let (accessor, global) = primary.token(r#"key "a" { policy = "read" }"#);
    wait_until("the token to replicate", || read_key(&secondary, &global).0 == 404);
    let create_local_token = |agent: &TestAgent| {
        let body = r#"{"Policies": [{"Name": "global-management"}], "Local": true}"#;
        // The policy has to replicate first; until then it is resolved in the primary.
        let created = wait_for("a local token", || {
            let response = agent.send_as(MANAGEMENT, "PUT", "/v1/acl/token", body);
            (response.status == 200).then(|| response.json())
        });
        string_field(&created, "SecretID")
    };
    let (primary_local_secret, secondary_local_secret) = (create_local_token(&primary), create_local_token(&secondary));
    let last = primary.token("").1;
    wait_until("a later token to replicate", || read_key(&secondary, &last).1.contains("lacks permission"));
    assert_eq!(
        [agent_self_status(&primary, &primary_local_secret), agent_self_status(&secondary, &secondary_local_secret)],
        [200, 200],
        "local tokens in their own datacenter"
    );
    for (agent, secret) in [(&secondary, &primary_local_secret), (&primary, &secondary_local_secret)] {
        assert_eq!(read_key(agent, secret), (403, NOT_FOUND.to_owned()), "a local token at {}", agent.name);
    }
    let status = secondary.send_as(MANAGEMENT, "GET", "/v1/acl/replication", "").json();
    assert_eq!(
        [&status["Enabled"], &status["Running"], &status["SourceDatacenter"], &status["ReplicationType"]],
        [&json!(true), &json!(true), &json!("dc1"), &json!("tokens")]
    );
    assert!(status["ReplicatedTokenIndex"].as_u64() > Some(0), "{status}");

    assert_eq!(primary.delete(&format!("/v1/acl/token/{accessor}")).status, 200);
    wait_until("the deletion to replicate", || read_key(&secondary, &global) == (403, NOT_FOUND.to_owned()));
    let (_, replicated) = primary.token(r#"key "a" { policy = "read" }"#);
    wait_until("the token to replicate", || read_key(&secondary, &replicated).0 == 404);
    primary.kill();
    assert_eq!(read_key(&secondary, &replicated).0, 404, "a replicated token works without the primary");
    let response = secondary.send_as(&secondary_local_secret, "PUT", "/v1/acl/token", r#"{"Local": true}"#);
    assert_eq!(response.status, 200, "local tokens can be created without the primary: {}", response.text());
}

#[test]
fn without_replication_tokens_are_resolved_in_the_primary() {
    let mut primary = start_primary();
    let secondary = start_secondary(&primary, &tokens());
    let (accessor, secret) = primary.token(r#"key "a" { policy = "read" }"#);
    wait_until("the token to resolve", || read_key(&secondary, &secret).0 == 404);
    let local =
        primary.put_ok("/v1/acl/token", r#"{"Policies": [{"Name": "global-management"}], "Local": true}"#).json();
    let rejected = read_key(&secondary, &string_field(&local, "SecretID"));
    assert_eq!(rejected.0, 403);
    assert!(rejected.1.contains("Permission denied: This is a local token in datacenter \"dc1\""), "{}", rejected.1);
    let rejected = secondary.send_as(MANAGEMENT, "PUT", "/v1/acl/token", r#"{"Local": true}"#);
    assert_eq!((rejected.status, rejected.text().as_str()), (500, "Local tokens are disabled"));

    let (_, cached) = primary.token(r#"key "a" { policy = "read" }"#);
    wait_until("the token to resolve", || read_key(&secondary, &cached).0 == 404);
    assert_eq!(primary.delete(&format!("/v1/acl/token/{accessor}")).status, 200);
    wait_until("the cache entry to expire", || read_key(&secondary, &secret).0 == 403);
    primary.kill();
    wait_until("the cached token to go stale", || {
        assert_eq!(read_key(&secondary, &cached).0, 404, "the stale entry is used while the primary is down");
        secondary.log().contains("failed to refresh ACL token, using the expired cache entry")
    });
    assert_eq!(read_key(&secondary, &secret).0, 403, "an uncached token is denied");
}

#[test]
fn missing_replication_token_warns_and_falls_back_to_the_primary() {
    let mut primary = start_primary();
    let acl_settings = format!(r#"enable_token_replication = true tokens {{ agent = "{MANAGEMENT}" }}"#);
    let secondary = start_secondary(&primary, &acl_settings);
    let (_, secret) = primary.token(r#"key "a" { policy = "read" }"#);
    let (_, unused) = primary.token(r#"key "a" { policy = "read" }"#);
    wait_until("the token to resolve", || read_key(&secondary, &secret).0 == 404);
    assert_eq!(read_key(&secondary, "b0f36b8f-6a0c-4c5c-a5a7-222222222222"), (403, NOT_FOUND.to_owned()));
    let log = secondary.log();
    let line = log.lines().find(|line| line.contains("No replication token")).unwrap_or_else(|| panic!("{log}"));
    assert!(line.contains("[WARN]") && line.contains("datacenter dc1") && line.contains("acl.tokens.replication"));

    let body = json!({ "Token": MANAGEMENT }).to_string();
    assert_eq!(secondary.send_as(MANAGEMENT, "PUT", "/v1/agent/token/replication", body).status, 200);
    wait_until("token replication", || {
        let status = secondary.send_as(MANAGEMENT, "GET", "/v1/acl/replication", "").json();
        status["ReplicatedTokenIndex"].as_u64() > Some(0)
    });
    primary.kill();
    assert_eq!(read_key(&secondary, &unused).0, 404, "a replicated token works without the primary");
}
