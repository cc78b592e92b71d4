//! Leaf certificates: issued through any agent, cached, renewed automatically and valid across a
//! root rotation.

use crate::support::cluster::*;
use crate::support::*;
use serde_json::{Value, json};
use std::sync::Arc;
use tribune::tls::x509::{Key, ParsedCert};
use tribune::tls::{pem, verify};

const LEAF: &str = "/v1/agent/connect/ca/leaf/web";

/// Waits for the CA and returns the leaf certificate of `web`.
fn leaf(agent: &TestAgent) -> Response {
    wait_for("a certificate", || agent.try_get(LEAF).filter(|response| response.status == 200))
}

/// Returns a string field of a JSON object.
fn string_field<'a>(response: &'a Value, field: &str) -> &'a str {
    response[field].as_str().unwrap_or_else(|| panic!("no {field}: {response}"))
}

/// Returns the active root as PEM.
fn active_root(agent: &TestAgent) -> String {
    let roots = agent.get("/v1/connect/ca/roots").json();
    let rows = roots["Roots"].as_array().expect("rows");
    string_field(rows.iter().find(|row| row["Active"] == true).expect("an active root"), "RootCert").to_owned()
}

/// Returns whether a leaf certificate verifies against this root alone.
fn verifies(leaf: &Value, root: &str) -> bool {
    let chain = pem::certificates(string_field(leaf, "CertPEM").as_bytes()).expect("certificates");
    let roots = Arc::new(pem::store(&pem::certificates(root.as_bytes()).expect("a root")));
    verify::verify_client_chain(&chain, &roots, "web").is_ok()
}

/// Rotates the CA root.
fn rotate(agent: &TestAgent) {
    let (_, key) = Key::generate().expect("a key");
    let body = json!({ "Provider": "consul", "Config": { "PrivateKey": key } });
    agent.put_ok("/v1/connect/ca/configuration", body.to_string());
}

#[test]
fn concurrent_requests_share_one_leaf_certificate() {
    let agent = dev().start();
    leaf(&agent);
    let responses: Vec<Value> = std::thread::scope(|scope| {
        let send_request = || agent.get("/v1/agent/connect/ca/leaf/db").json();
        let clients: Vec<_> = (0..20).map(|_| scope.spawn(send_request)).collect();
        clients.into_iter().map(|client| client.join().expect("a response")).collect()
    });
    assert!(responses.iter().all(|response| *response == responses[0]), "{responses:?}");
    let cached = agent.get("/v1/agent/connect/ca/leaf/db");
    assert_eq!((cached.header("x-cache"), cached.json()), (Some("HIT"), responses[0].clone()));
    let (index, db) = (cached.index(), &responses[0]);
    assert_eq!((db["ModifyIndex"].as_u64(), string_field(db, "Service")), (Some(index), "db"));
    let chain = pem::certificates(string_field(db, "CertPEM").as_bytes()).expect("certificates");
    let domain = agent.get("/v1/connect/ca/roots").json()["TrustDomain"].as_str().expect("a string").to_owned();
    let uri = format!("spiffe://{domain}/ns/default/dc/dc1/svc/db");
    assert_eq!(
        (ParsedCert::from_der(&chain[0]).expect("readable").uris(), string_field(db, "ServiceURI")),
        (vec![uri.as_str()], &*uri)
    );
    let key = string_field(db, "PrivateKeyPEM");
    pem::parse_identity(string_field(db, "CertPEM").as_bytes(), key.as_bytes())
        .expect("the key belongs to the certificate");
    assert!(verifies(db, &active_root(&agent)));
    assert!(!agent.log().contains(key.lines().nth(1).expect("a line of the key")));
}

#[test]
fn leaf_renewal_before_expiry_wakes_blocking_queries() {
    // Certificates are backdated by one minute, which leaves ten seconds of validity.
    let ttls = r#"leaf_cert_ttl = "70s" skip_validate = true"#;
    let agent = dev().hcl(&format!("connect {{ ca_config {{ {ttls} }} }}")).start();
    let mut last = leaf(&agent);
    for _ in 0..2 {
        let next = agent.get(&format!("{LEAF}?index={}&wait=60s", last.index()));
        assert!(next.index() > last.index() && next.json()["SerialNumber"] != last.json()["SerialNumber"]);
        assert!(string_field(&next.json(), "ValidBefore") > string_field(&last.json(), "ValidBefore"));
        last = next;
    }
    let same = agent.get(&format!("{LEAF}?index={}&wait=100ms", last.index()));
    assert_eq!(same.json(), last.json(), "nothing new within the wait");
}

#[test]
fn leaves_of_a_new_root_verify_against_the_old_root() {
    let cluster = cluster(3);
    let client = cluster.start_client("c1");
    let (before, old) = (leaf(&client), active_root(&client));
    rotate(&cluster.servers[0]);
    let after = client.get(&format!("{LEAF}?index={}&wait=60s", before.index()));
    let new = active_root(&client);
    assert_ne!(old, new);
    assert_ne!(after.json()["CertPEM"], before.json()["CertPEM"]);
    for (leaf, root, passes_with) in
        [(&before, &old, true), (&after, &old, true), (&after, &new, true), (&before, &new, false)]
    {
        assert_eq!(verifies(&leaf.json(), root), passes_with);
    }
    let root_count = client.get("/v1/agent/connect/ca/roots").json()["Roots"].as_array().map(Vec::len);
    assert_eq!(root_count, Some(2), "the old root is still trusted");
}

#[test]
fn leaf_certificate_requires_service_write() {
    let agent = dev().acl().start();
    leaf(&agent);
    let (accessor, writer) = agent.token(r#"service "web" { policy = "write" }"#);
    let (_, reader) = agent.token(r#"service_prefix "" { policy = "read" }"#);
    let response = agent.send_as(&writer, "GET", LEAF, "");
    assert_eq!(response.status, 200, "{}", response.text());
    assert_eq!(agent.send_as(&reader, "GET", LEAF, "").status, 403);
    assert_eq!(agent.send_as(&writer, "GET", "/v1/agent/connect/ca/leaf/db", "").status, 403);
    let target = format!("{LEAF}?index={}&wait=60s", response.index());
    let waiting = std::thread::scope(|scope| {
        let waiter = scope.spawn(|| agent.send_as(&writer, "GET", &target, ""));
        assert_eq!(agent.delete(&format!("/v1/acl/token/{accessor}")).status, 200);
        waiter.join().expect("a response")
    });
    assert_eq!(waiting.status, 403, "deleting the token ends its blocking query: {}", waiting.text());
}

#[test]
fn invalid_leaf_requests_are_rejected() {
    let agent = dev().start();
    leaf(&agent);
    let cases = [
        ("/v1/agent/connect/ca/leaf/", "Missing service name"),
        ("/v1/agent/connect/ca/leaf/web?dc=dc2", "Leaf certificates are only available for the agent's own datacenter"),
    ];
    for (target, expected) in cases {
        let response = agent.get(target);
        assert_eq!((response.status, response.text().as_str()), (400, expected));
    }
    assert_eq!(agent.get(&format!("{LEAF}?dc=dc1")).status, 200);
    let off = dev().hcl("connect { enabled = false }").start();
    let response = off.get(LEAF);
    assert_eq!(
        (response.status, response.text().as_str()),
        (500, "Connect must be enabled in order to use this endpoint")
    );
}

#[test]
fn leaf_signing_interoperates_with_consul() {
    let Some(consul) = require_consul() else { return };
    for (servers, client) in [(under_test(), consul.clone()), (consul.clone(), under_test())] {
        let edit = |builder: AgentBuilder| builder.hcl("connect { enabled = true }");
        let cluster = cluster_of(&servers, 1, edit);
        let client = cluster.client_of(&client, "c1").hcl("connect { enabled = true }").start();
        let (before, old) = (leaf(&client), active_root(&client));
        assert!(verifies(&before.json(), &old));
        rotate(&cluster.servers[0]);
        let after = client.get(&format!("{LEAF}?index={}&wait=60s", before.index()));
        let new = active_root(&client);
        assert!(old != new && verifies(&after.json(), &old) && verifies(&after.json(), &new));
    }
}

#[test]
fn secondary_datacenter_chains_to_the_primary_root_across_rotation() {
    let primary = member("one").server_of(1).start();
    let settings =
        format!("datacenter = \"dc2\"\nprimary_datacenter = \"dc1\"\nretry_join_wan = [{:?}]", primary.address);
    let secondary = member("two").server_of(1).hcl(&settings).start();
    let (primary_leaf, old) = (leaf(&primary), active_root(&primary));
    let secondary_leaf = leaf(&secondary);
    assert!(string_field(&secondary_leaf.json(), "ServiceURI").ends_with("/dc/dc2/svc/web"));
    assert!(verifies(&secondary_leaf.json(), &old) && verifies(&primary_leaf.json(), &old));
    rotate(&primary);
    let next = secondary.get(&format!("{LEAF}?index={}&wait=60s", secondary_leaf.index()));
    let new = active_root(&primary);
    assert!(new != old && verifies(&next.json(), &new) && verifies(&next.json(), &old));
    wait_until("the new root in the other datacenter", || active_root(&secondary) == new);
}

#[test]
fn ingress_gateway_leaf_includes_its_hosts_as_sans() {
    let agent = dev().start();
    let names = |leaf: &Value| {
        let chain = pem::certificates(string_field(leaf, "CertPEM").as_bytes()).expect("certificates");
        ParsedCert::from_der(&chain[0]).expect("readable").dns().join(" ")
    };
    assert_eq!(names(&leaf(&agent).json()), "");
    let ingress_leaf = agent.get(&format!("{LEAF}?ingress&host=www.example.com&host=*.shop.example")).json();
    assert_eq!(names(&ingress_leaf), "www.example.com *.shop.example *.ingress.consul *.ingress.dc1.consul");
    for (host, status) in [("a..b", 400), ("%C3%A4.example", 400), ("server.dc1.consul", 500)] {
        let rejected = agent.get(&format!("{LEAF}?ingress&host={host}"));
        assert_eq!(rejected.status, status, "{host}: {}", rejected.text());
    }
}
