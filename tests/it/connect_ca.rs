//! The service mesh CA: roots and configuration through the HTTP API and the CLI.

use crate::support::cluster::*;
use crate::support::*;
use serde_json::{Value, json};
use tribune::tls::x509::ParsedCert;

/// Waits for the CA to initialize and returns its roots.
fn roots(agent: &TestAgent) -> Value {
    wait_for("a root", || {
        let response = agent.try_get("/v1/connect/ca/roots")?;
        let roots = (response.status == 200).then(|| response.json())?;
        (roots["ActiveRootID"] != "").then_some(roots)
    })
}

#[test]
fn new_cluster_publishes_a_ca_root() {
    let agent = dev().start();
    let roots = roots(&agent);
    let root = &roots["Roots"][0];
    assert_eq!((&root["ID"], &root["Active"]), (&roots["ActiveRootID"], &json!(true)));
    assert_eq!((&root["PrivateKeyType"], &root["PrivateKeyBits"]), (&json!("ec"), &json!(256)));
    let domain = roots["TrustDomain"].as_str().expect("a string");
    assert_eq!(domain, format!("{}.consul", root["ExternalTrustDomain"].as_str().expect("a string")));
    let chain = agent.get("/v1/connect/ca/roots?pem=true");
    assert_eq!(chain.header("content-type"), Some("application/pem-certificate-chain"));
    assert_eq!(chain.text(), root["RootCert"].as_str().expect("a string"));
    let certificates = tribune::tls::pem::certificates(&chain.body).expect("a certificate");
    assert_eq!(ParsedCert::from_der(&certificates[0]).expect("readable").uris(), [format!("spiffe://{domain}")]);
    let bad = agent.get("/v1/connect/ca/roots?pem=x");
    assert_eq!((bad.status, bad.text().as_str()), (400, "The 'pem' query parameter must be a boolean value"));
    for expected in ["MISS", "HIT"] {
        let cached = agent.get("/v1/agent/connect/ca/roots");
        assert_eq!((cached.header("x-cache"), cached.json()), (Some(expected), roots.clone()));
    }
    assert!(!chain.text().contains("PRIVATE KEY"));
}

#[test]
fn configured_cluster_id_sets_the_trust_domain() {
    let id = "2B3C3ABF-C4B0-4D48-8D40-2C26FD0C2E11";
    let agent = dev().arg(format!("-hcl=connect {{ ca_config {{ cluster_id = \"{id}\" }} }}")).start();
    let domain = format!("{}.consul", id.to_lowercase());
    let roots = roots(&agent);
    assert_eq!(roots["TrustDomain"], domain.as_str());
    let chain = agent.get("/v1/connect/ca/roots?pem=true");
    let certificates = tribune::tls::pem::certificates(&chain.body).expect("a certificate");
    assert_eq!(ParsedCert::from_der(&certificates[0]).expect("readable").uris(), [format!("spiffe://{domain}")]);
}

#[test]
fn cli_reads_and_updates_the_ca_configuration() {
    let agent = dev().start();
    let before = roots(&agent);
    let config = agent.get("/v1/connect/ca/configuration").json();
    let ttls = json!({ "IntermediateCertTTL": "8760h", "LeafCertTTL": "72h", "RootCertTTL": "87600h" });
    assert_eq!((&config["Provider"], &config["Config"], &config["State"]), (&json!("consul"), &ttls, &Value::Null));
    let config_output = agent.cli_ok(&["connect", "ca", "get-config"]);
    assert!(config_output.starts_with("{\n\t\"Provider\": \"consul\",\n"), "{config_output}");
    let invalid = [
        (r#"{"Provider":"foo"}"#, "could not initialize provider: unknown CA provider \"foo\""),
        (
            r#"{"Provider":"consul","Config":{"LeafCertTTL":"1m"}}"#,
            "error configuring provider: leaf cert TTL must be greater or equal than 1h0m0s",
        ),
    ];
    for (body, text) in invalid {
        let response = agent.put("/v1/connect/ca/configuration", body);
        assert_eq!((response.status, response.text().as_str()), (500, text));
    }
    let state = agent.put("/v1/connect/ca/configuration", r#"{"Provider":"consul","State":{"a":"b"}}"#);
    assert_eq!(state.status, 400, "{}", state.text());
    let file = agent.dir.join("ca.json");
    std::fs::write(&file, r#"{"Provider":"consul","Config":{"LeafCertTTL":"2h"}}"#).expect("a file");
    let update_output = agent.cli_ok(&["connect", "ca", "set-config", "-config-file", &file.to_string_lossy()]);
    assert_eq!(update_output.trim(), "Configuration updated!");
    let after = agent.get("/v1/connect/ca/configuration").json();
    assert_eq!(after["Config"], json!({ "LeafCertTTL": "2h" }));
    assert_eq!(roots(&agent)["ActiveRootID"], before["ActiveRootID"], "the root stays");
    let missing = agent.cli(&["connect", "ca", "set-config"]);
    assert!(stderr(&missing).contains("The -config-file flag is required"), "{}", stderr(&missing));
}

#[test]
fn custom_key_rotates_to_a_cross_signed_root_and_stays_hidden() {
    let agent = dev().start();
    let before = roots(&agent);
    let (_, key) = tribune::tls::x509::Key::generate().expect("a key");
    let body = json!({ "Provider": "consul", "Config": { "LeafCertTTL": "2h", "PrivateKey": key } });
    agent.put_ok("/v1/connect/ca/configuration", body.to_string());
    let after = roots(&agent);
    assert_ne!(after["ActiveRootID"], before["ActiveRootID"]);
    assert_eq!(after["TrustDomain"], before["TrustDomain"]);
    let rows = after["Roots"].as_array().expect("rows");
    let root_with_id = |id: &Value| rows.iter().find(|row| row["ID"] == *id).expect("a root");
    assert_eq!(root_with_id(&before["ActiveRootID"])["Active"], false, "the old root is still listed");
    let cross_signed_count = root_with_id(&after["ActiveRootID"])["IntermediateCerts"].as_array().map(Vec::len);
    assert_eq!(cross_signed_count, Some(1));
    let config_response = agent.get("/v1/connect/ca/configuration");
    assert_eq!(config_response.json()["Config"]["PrivateKey"], "hidden");
    // Writing back the redacted configuration keeps the key.
    agent.put_ok("/v1/connect/ca/configuration", config_response.text().replace("2h", "3h"));
    assert_eq!(roots(&agent)["ActiveRootID"], after["ActiveRootID"]);
    let line = key.lines().nth(1).expect("a line of the key");
    assert!(!agent.log().contains(line) && !config_response.text().contains(line));
}

#[test]
fn the_root_survives_restarts_snapshots_and_another_leader() {
    let mut cluster = cluster(3);
    let root = roots(&cluster.servers[0])["ActiveRootID"].clone();
    let leader = cluster.leader();
    cluster.servers[leader].kill();
    let next = wait_for("another leader", || cluster.leader_now().filter(|now| *now != leader));
    assert_eq!(roots(&cluster.servers[next])["ActiveRootID"], root);
    cluster.servers[leader].restart_member();
    let archive = cluster.servers[next].dir.join("backup.snap").to_string_lossy().into_owned();
    cluster.servers[next].cli_ok(&["snapshot", "save", &archive]);
    let other = dev().start();
    assert_ne!(roots(&other)["ActiveRootID"], root);
    other.cli_ok(&["snapshot", "restore", &archive]);
    wait_until("the root of the snapshot", || roots(&other)["ActiveRootID"] == root);
}

#[test]
fn ca_endpoints_fail_when_connect_is_disabled() {
    let agent = dev().hcl("connect { enabled = false }").start();
    for target in ["/v1/connect/ca/roots", "/v1/connect/ca/configuration"] {
        let response = agent.get(target);
        let text = "Connect must be enabled in order to use this endpoint";
        assert_eq!((response.status, response.text().as_str()), (500, text));
    }
}

#[test]
fn ca_root_carries_over_in_snapshots_to_and_from_consul() {
    let Some(consul) = require_consul() else { return };
    for (from, to) in [(under_test(), consul.clone()), (consul.clone(), under_test())] {
        let first = AgentBuilder::new(&from, true).start();
        let root = roots(&first);
        let archive = first.dir.join("backup.snap").to_string_lossy().into_owned();
        first.cli_ok(&["snapshot", "save", &archive]);
        let second = AgentBuilder::new(&to, true).start();
        roots(&second);
        second.cli_ok(&["snapshot", "restore", &archive]);
        wait_until("the root of the snapshot", || roots(&second)["ActiveRootID"] == root["ActiveRootID"]);
        assert_eq!(roots(&second)["TrustDomain"], root["TrustDomain"]);
    }
}

#[test]
fn cli_shows_root_expiry_and_rotates_the_root() {
    let agent = dev().start();
    let before = roots(&agent)["ActiveRootID"].clone();
    let days = |row: &[&str]| row[3].parse::<i64>().expect("a number of days");
    let table = |text: &str| -> Vec<Vec<String>> {
        let rows = text.lines().skip(1).map(|line| line.split("  ").map(str::trim).filter(|cell| !cell.is_empty()));
        rows.map(|row| row.map(str::to_owned).collect()).collect()
    };
    let rows = table(&agent.cli_ok(&["connect", "ca", "roots"]));
    let row: Vec<&str> = rows[0].iter().map(String::as_str).collect();
    assert_eq!((rows.len(), row[0], row[1], row[4]), (1, "root", "true", before.as_str().expect("a string")));
    assert!((3640..=3660).contains(&days(&row)), "{row:?}");
    assert_eq!(agent.cli_ok(&["connect", "ca", "rotate"]).trim(), "Root certificate replaced!");
    let after = roots(&agent)["ActiveRootID"].clone();
    assert_ne!(after, before);
    let rows = table(&agent.cli_ok(&["connect", "ca", "roots"]));
    let mut kinds: Vec<(&str, &str)> = rows.iter().map(|row| (row[0].as_str(), row[1].as_str())).collect();
    kinds.sort_unstable();
    assert_eq!(kinds, [("cross-signed root", "true"), ("root", "false"), ("root", "true")]);
    agent.cli_ok(&["connect", "ca", "rotate"]);
    assert_ne!(roots(&agent)["ActiveRootID"], after, "rotation can be repeated");
}

#[test]
fn expiring_custom_root_is_logged_and_can_be_replaced() {
    // An operator-supplied root is never replaced automatically, even when it is about to expire.
    let now = tribune::types::Timestamp::now().unix();
    let (key, pem) = tribune::tls::x509::Key::generate().expect("a key");
    let usage = tribune::tls::x509::Usage::Authority(None);
    let year = 365 * 86_400;
    let common_name = "brought".to_owned();
    let request = tribune::tls::x509::Request::new(usage, now - year, now + 20 * 86_400 + 43_200);
    let request = tribune::tls::x509::Request { common_name, ..request };
    let cert = tribune::tls::x509::encode_pem("CERTIFICATE", &request.self_signed(&key).expect("a certificate"));
    let settings = json!({ "connect": { "ca_config": { "private_key": pem, "root_cert": cert } } });
    let agent = dev().file("ca.json", &settings.to_string()).start();
    let id = roots(&agent)["ActiveRootID"].clone();
    wait_until("a warning", || agent.log().contains("CA certificate expires soon"));
    assert!(agent.log().contains("certificate=root") && agent.log().contains("days=20"));
    assert_eq!(roots(&agent)["ActiveRootID"], id);
    // The same key without `root_cert` generates a long-lived root.
    let body = json!({ "Provider": "consul", "Config": { "PrivateKey": pem } });
    agent.put_ok("/v1/connect/ca/configuration", body.to_string());
    assert_ne!(roots(&agent)["ActiveRootID"], id);
}
