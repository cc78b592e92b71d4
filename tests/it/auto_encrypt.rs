//! `auto_encrypt`: client agents start with the gossip key and optionally the CA, and get their
//! certificate from the servers. A client can only obtain a certificate for its own node.

use crate::support::cluster::*;
use crate::support::tls::*;
use crate::support::*;
use std::io::{Read, Write};

/// The gossip encryption key.
const KEY: &str = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";

/// Returns a server configuration with full mTLS verification and `auto_encrypt.allow_tls`.
pub fn auto_encrypt_server_config(ca: &TestCa, dc: &str) -> String {
    let files = ca.issue(&format!("{dc}-server"), &[&format!("server.{dc}.consul"), "localhost"], Validity::Valid);
    format!(
        "encrypt = {KEY:?}
         tls {{ defaults {{ ca_file = {:?} cert_file = {:?} key_file = {:?} verify_incoming = true verify_outgoing = true }}
                internal_rpc {{ verify_server_hostname = true }} }}
         auto_encrypt {{ allow_tls = true }}",
        ca.file(),
        files.cert,
        files.key
    )
}

/// Returns the paths of a certificate and key in the CA's directory.
fn cert_files(ca: &TestCa, name: &str) -> CertFiles {
    let path = |suffix: &str| ca.dir().join(format!("{name}{suffix}")).to_string_lossy().into_owned();
    CertFiles { cert: path(".pem"), key: path("-key.pem") }
}

/// Returns a client configuration with the CA and `auto_encrypt.tls`.
pub fn auto_encrypt_client_config(ca: &TestCa) -> String {
    format!(
        "encrypt = {KEY:?}
         tls {{ defaults {{ ca_file = {:?} verify_outgoing = true }} internal_rpc {{ verify_server_hostname = true }} }}
         auto_encrypt {{ tls = true dns_san = [\"web.example\"] ip_san = [\"127.0.0.9\"] }}",
        ca.file()
    )
}

fn auto_encrypt_cluster(ca: &TestCa, count: usize, extra_config: &str) -> Cluster {
    let text = format!("{}\n{extra_config}", auto_encrypt_server_config(ca, "dc1"));
    cluster_with(count, |builder| builder.file("tls.hcl", &text))
}

/// Counts the certificates that the agent has installed, according to its log.
fn installed_certificate_count(agent: &TestAgent) -> usize {
    agent.log().matches("installed a new certificate").count()
}

#[test]
fn client_joins_an_mtls_cluster_and_survives_server_restarts() {
    let ca = TestCa::new("one");
    let mut cluster = auto_encrypt_cluster(&ca, 3, "");
    let client = cluster.client("c1").file("tls.hcl", &auto_encrypt_client_config(&ca)).start();
    wait_until("the client in the catalog", || client.health_of_node("c1") == "passing");
    client.write("a", "1");
    assert_eq!(client.read("a").as_deref(), Some("1"));
    assert!(!client.log().contains("no CA is configured"));
    // RPCs from a client without a certificate fail.
    let config_without_certificate =
        format!("encrypt = {KEY:?} tls {{ internal_rpc {{ ca_file = {:?} verify_outgoing = true }} }}", ca.file());
    let other = cluster.client("c2").file("tls.hcl", &config_without_certificate).start();
    cluster.servers[0].wait_member("c2", "alive");
    assert_eq!(other.get("/v1/kv/a").status, 500);
    for server in &mut cluster.servers {
        server.kill();
    }
    for server in &mut cluster.servers {
        server.restart_no_wait();
    }
    for server in &mut cluster.servers {
        server.wait_ready();
    }
    cluster.leader();
    wait_until("a response through restarted servers", || {
        client.try_get("/v1/kv/a?raw").is_some_and(|a| a.text() == "1")
    });
    assert_eq!(installed_certificate_count(&client), 1, "the certificate is still good");
}

#[test]
fn client_without_a_ca_trusts_on_first_use_and_warns() {
    let ca = TestCa::new("one");
    let mut cluster = auto_encrypt_cluster(&ca, 1, "");
    let text = format!("encrypt = {KEY:?}\nauto_encrypt {{ tls = true }}");
    let client = cluster.client("c1").file("tls.hcl", &text).start();
    wait_until("the client in the catalog", || client.health_of_node("c1") == "passing");
    client.write("a", "1");
    assert!(client.log().contains("no CA is configured"));
    // From then on, the client verifies servers against the CA that it received.
    cluster.servers[0].kill();
    let other_ca = TestCa::new("other");
    cert_files(&ca, "dc1-server").replace_by(&other_ca.issue("s", &["server.dc1.consul"], Validity::Valid));
    cluster.servers[0].restart_member();
    wait_until("the verification error", || {
        client
            .try_get("/v1/kv/a")
            .is_some_and(|response| response.text().contains("certificate signed by unknown authority"))
    });
}

#[test]
fn client_https_serves_the_issued_certificate_with_requested_sans() {
    let ca = TestCa::new("one");
    let cluster = auto_encrypt_cluster(&ca, 1, "");
    let text = format!("{}\nports {{ https = 8501 }}", auto_encrypt_client_config(&ca));
    let client = cluster.client("c1").file("tls.hcl", &text).start();
    wait_until("the client in the catalog", || client.health_of_node("c1") == "passing");
    let tls = Tls::connect(&insecure_client(None), &format!("{}:8501", client.address), "localhost", &[]);
    let certificate = tls.expect("a handshake").server_certificate();
    let parsed = tribune::tls::x509::ParsedCert::from_der(&certificate).expect("readable");
    assert_eq!(parsed.dns(), ["localhost", "web.example"]);
    let uri = parsed.uris()[0];
    assert!(uri.starts_with("spiffe://") && uri.ends_with(".consul/agent/client/dc/dc1/id/c1"), "{uri}");
    let roots = client.get("/v1/agent/connect/ca/roots").json();
    assert!(uri.contains(roots["TrustDomain"].as_str().expect("a string")));
}

#[test]
fn auto_encrypt_requires_node_write() {
    let ca = TestCa::new("one");
    let acl = "acl { enabled = true default_policy = \"deny\" }";
    let text = auto_encrypt_server_config(&ca, "dc1");
    let cluster = cluster_with(1, |builder| builder.acl().file("tls.hcl", &text));
    let rejected =
        cluster.client("c1").file("tls.hcl", &format!("{}\n{acl}", auto_encrypt_client_config(&ca))).no_wait().start();
    wait_until("the permission error", || rejected.log().contains("lacks permission 'node:write' on \\\"c1\\\""));
    assert!(rejected.try_get("/v1/agent/self").is_none(), "the agent must not start");
    drop(rejected);
    let (_, secret) =
        cluster.servers[0].token("node \"c2\" { policy = \"write\" } agent \"c2\" { policy = \"write\" }");
    let token = format!("acl {{ enabled = true default_policy = \"deny\" tokens {{ agent = {secret:?} }} }}");
    let client_named =
        |name: &str| cluster.client(name).file("tls.hcl", &format!("{}\n{token}", auto_encrypt_client_config(&ca)));
    let client = client_named("c2").no_wait().start();
    wait_until("the client in the catalog", || cluster.servers[0].health_of_node("c2") == "passing");
    drop(client);
    let other = client_named("c3").no_wait().start();
    wait_until("the permission error", || other.log().contains("lacks permission 'node:write' on \\\"c3\\\""));
}

#[test]
fn client_without_server_addresses_fails_to_start() {
    let mut agent = member("c1").file("tls.hcl", "auto_encrypt { tls = true }").no_wait().start();
    assert_eq!(agent.wait_exit(), Some(1));
    assert!(agent.log().contains("no server to request a certificate from; set retry_join"), "{}", agent.log());
}

/// Encodes a msgpack string.
fn msgpack_str(msgpack_str: &str) -> Vec<u8> {
    let length = u16::try_from(msgpack_str.len()).expect("short");
    [&[0xda][..], &length.to_be_bytes(), msgpack_str.as_bytes()].concat()
}

/// Encodes an RPC request.
fn call(method: &str, fields: &[(&str, &str)]) -> Vec<u8> {
    let mut bytes =
        [&[0x82][..], &msgpack_str("Seq"), &[1], &msgpack_str("ServiceMethod"), &msgpack_str(method)].concat();
    bytes.push(0x80 | u8::try_from(fields.len()).expect("few"));
    fields.iter().for_each(|(name, value)| bytes.extend([msgpack_str(name), msgpack_str(value)].concat()));
    bytes
}

/// Sends `bytes` over TLS after the plaintext prefix `before`, and returns the server's response.
fn exchange(address: &str, config: &std::sync::Arc<rustls::ClientConfig>, before: &[u8], bytes: &[u8]) -> String {
    let mut tls = Tls::connect(config, address, "server.dc1.consul", before).expect("a handshake");
    tls.send(bytes).expect("sent");
    let mut read = Vec::new();
    let mut piece = [0; 16_384];
    // An unknown method closes the connection. Other calls leave it open, so stop at a known
    // ending.
    const RESPONSE_ENDINGS: [&str; 3] = ["VerifyServerHostname", "check client has same", "reserved for servers"];
    while let Ok(length @ 1..) = tls.receive(&mut piece) {
        read.extend_from_slice(&piece[..length]);
        let text = String::from_utf8_lossy(&read);
        if RESPONSE_ENDINGS.iter().any(|end| text.contains(end)) {
            break;
        }
    }
    String::from_utf8_lossy(&read).into_owned()
}

/// Generates a key and a CSR for `node` with these DNS names, using rcgen as an independent
/// implementation.
fn generate_csr(node: &str, dns: &[&str]) -> (String, rcgen::KeyPair) {
    let key = rcgen::KeyPair::generate().expect("a key");
    let names: Vec<String> = dns.iter().map(|name| (*name).to_owned()).collect();
    let mut params = rcgen::CertificateParams::new(names).expect("names");
    let uri = format!("spiffe://unknown/agent/client/dc/dc1/id/{node}");
    params.subject_alt_names.push(rcgen::SanType::URI(uri.as_str().try_into().expect("ASCII")));
    let csr = params.serialize_request(&key).and_then(|created| created.pem()).expect("a request");
    (csr, key)
}

#[test]
fn insecure_rpc_only_signs_and_issued_certificates_cannot_join_raft() {
    let ca = TestCa::new("one");
    let cluster = auto_encrypt_cluster(&ca, 1, "");
    let rpc_address = format!("{}:8300", cluster.servers[0].address);
    let anonymous = ca.client(None);
    for method in ["Status.Ping", "KVS.Get", "ConnectCA.Sign", "ConnectCA.Roots", "Catalog.Register", "Nope.Nope"] {
        let rejection = exchange(&rpc_address, &anonymous, &[7], &call(method, &[]));
        assert!(rejection.contains("rpc: can't find"), "{method}: {rejection}");
    }
    let mut oversized = call("AutoEncrypt.Sign", &[]);
    oversized.pop();
    oversized.extend([0xdb, 0, 16, 0, 0]);
    assert_eq!(
        exchange(&rpc_address, &anonymous, &[7], &oversized),
        "",
        "a 1 MiB request is rejected without being read"
    );
    let (csr, key) = generate_csr("c9", &["localhost"]);
    let sign = |dc: &str, csr: &str| call("AutoEncrypt.Sign", &[("Datacenter", dc), ("CSR", csr), ("Token", "")]);
    let elsewhere = exchange(&rpc_address, &anonymous, &[7], &sign("dc2", &csr));
    assert!(elsewhere.contains("mismatched datacenter (client_dc='dc2' server_dc='dc1')"), "{elsewhere}");
    for name in ["server.dc1.consul", "s1.server.dc1.consul", "*.dc1.consul"] {
        let rejection = exchange(&rpc_address, &anonymous, &[7], &sign("dc1", &generate_csr("c9", &[name]).0));
        assert!(rejection.contains("a name reserved for servers"), "{name}: {rejection}");
    }
    let config = exchange(&rpc_address, &anonymous, &[7], &call("AutoConfig.InitialConfiguration", &[]));
    assert!(!config.contains("BEGIN"), "{config}");
    // A valid request returns a certificate.
    let reply = exchange(&rpc_address, &anonymous, &[7], &sign("dc1", &csr));
    let issued = reply.split("CertPEM").nth(1).expect("a certificate");
    let (start, end) =
        (issued.find("-----BEGIN").expect("PEM"), issued.find("-----END CERTIFICATE-----").expect("PEM"));
    let pem = format!("{}-----END CERTIFICATE-----\n", &issued[start..end]);
    let files = cert_files(&ca, "issued");
    std::fs::write(&files.cert, pem).expect("a file");
    std::fs::write(&files.key, key.serialize_pem()).expect("a file");
    let holder = ca.client(Some(&files));
    let responds_to_ping = |config| -> bool {
        let Ok(mut tls) = Tls::connect(config, &rpc_address, "server.dc1.consul", &[3]) else { return false };
        let ping = [4u8, 0, 2, 0, 1, 0, 0, 0, 0, 0, 0, 0, 9];
        tls.send(&ping).is_ok() && tls.receive(&mut [0; 64]).is_ok_and(|length| length > 0)
    };
    assert!(responds_to_ping(&holder), "a session is served");
    assert!(!responds_to_ping(&anonymous), "a session requires the certificate");
    let mut tls = Tls::connect(&holder, &rpc_address, "server.dc1.consul", &[3]).expect("a handshake");
    tls.send(&[16, 1, 0, 1, b'x', 0, 0]).expect("sent");
    assert!(!tls.receive(&mut [0; 8]).is_ok_and(|length| length > 0), "Raft connections are rejected");
    wait_until("the rejection in the log", || {
        cluster.servers[0].log().contains("AuthorizeServerConn failed certificate validation")
    });
    // `AutoEncrypt.Sign` is not available on regular RPC connections.
    let regular_reply = exchange(&rpc_address, &holder, &[3], &[&[0][..], &sign("dc1", &csr)].concat());
    assert!(regular_reply.contains("rpc: can't find"), "{regular_reply}");
}

#[test]
fn client_rejects_a_server_signed_by_an_untrusted_ca() {
    let ca = TestCa::new("one");
    let cluster = auto_encrypt_cluster(&ca, 1, "");
    let client = cluster.client("c1").file("tls.hcl", &auto_encrypt_client_config(&ca)).start();
    wait_until("the client in the catalog", || client.health_of_node("c1") == "passing");
    // This listener has a certificate with the right server name, but from an untrusted CA.
    let other_ca = TestCa::new("other");
    let files = other_ca.issue("dc1-server", &["server.dc1.consul", "localhost"], Validity::Valid);
    let server =
        rustls::ServerConfig::builder_with_provider(std::sync::Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_no_client_auth();
    let key = rustls::pki_types::pem::PemObject::from_pem_file(&files.key).expect("a key");
    let server = std::sync::Arc::new(server.with_single_cert(vec![files.der()], key).expect("a server"));
    let address = unique_address();
    let listener = std::net::TcpListener::bind((address.as_str(), 8300)).expect("a port");
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut connection = rustls::ServerConnection::new(server.clone()).expect("a connection");
            let _ = stream.read(&mut [0; 1]);
            while connection.is_handshaking() && connection.complete_io(&mut stream).is_ok() {}
            let _ = stream.write_all(b"x");
        }
    });
    let victim =
        member("c2").retry_join(&[address]).file("tls.hcl", &auto_encrypt_client_config(&ca)).no_wait().start();
    wait_until("the verification error", || victim.log().contains("certificate signed by unknown authority"));
    assert_eq!(installed_certificate_count(&victim), 0);
}

#[test]
fn certificates_are_renewed_before_expiry_without_interruption() {
    let ca = TestCa::new("one");
    // Leaf certificates are backdated by one minute, which leaves ten seconds of validity.
    let short = "connect { ca_config { leaf_cert_ttl = \"70s\" skip_validate = true } }";
    let mut cluster = auto_encrypt_cluster(&ca, 1, short);
    let client = cluster.client("c1").file("tls.hcl", &auto_encrypt_client_config(&ca)).start();
    wait_until("the client in the catalog", || client.health_of_node("c1") == "passing");
    client.write("a", "1");
    let index = client.get("/v1/kv/a").index();
    let waiter = {
        let (address, target) = (client.http_address(), format!("/v1/kv/a?raw&wait=50s&index={index}"));
        std::thread::spawn(move || request(&address, "GET", &target, &[], b"").expect("a response"))
    };
    let first = std::time::Instant::now();
    wait_until("several renewals", || installed_certificate_count(&client) > 4 && first.elapsed().as_secs() > 11);
    client.write("a", "2");
    assert_eq!(waiter.join().expect("the waiter ends").text(), "2");
    // The first certificate has expired, so new connections must use the latest one.
    cluster.servers[0].kill();
    cluster.servers[0].restart_member();
    wait_until("a response", || client.try_get("/v1/kv/a?raw").is_some_and(|response| response.text() == "2"));
    // If the servers are down until the certificate expires, the client bootstraps again.
    cluster.servers[0].kill();
    wait_until("a failed renewal", || client.log().contains("failed to renew the certificate"));
    wait_until("the certificate to expire", || {
        client.log().contains("No servers successfully responded to the auto-encrypt")
    });
    cluster.servers[0].restart_member();
    wait_until("a response", || client.try_get("/v1/kv/a?raw").is_some_and(|response| response.text() == "2"));
}

#[test]
fn a_secondary_datacenter_signs_with_an_intermediate_of_the_primary() {
    let ca = TestCa::new("one");
    let primary = "primary_datacenter = \"dc1\"";
    let first = auto_encrypt_cluster(&ca, 1, primary);
    let wan = format!("retry_join_wan = {}", hcl_list(&first.addresses()));
    let text = format!("{}\n{primary}\n{wan}", auto_encrypt_server_config(&ca, "dc2"));
    let second = member("far").server_of(1).arg("-datacenter=dc2").file("tls.hcl", &text).start();
    let join = [second.address.clone()];
    let client =
        member("c2").arg("-datacenter=dc2").retry_join(&join).file("tls.hcl", &auto_encrypt_client_config(&ca)).start();
    wait_until("the client in the catalog", || client.health_of_node("c2") == "passing");
    let (primary_roots, secondary_roots) =
        (first.servers[0].get("/v1/connect/ca/roots"), second.get("/v1/connect/ca/roots"));
    assert_eq!(primary_roots.json()["ActiveRootID"], secondary_roots.json()["ActiveRootID"]);
    assert_eq!(primary_roots.json()["TrustDomain"], secondary_roots.json()["TrustDomain"]);
    assert_eq!(secondary_roots.json()["Roots"][0]["IntermediateCerts"].as_array().map(Vec::len), Some(1));
    client.write("a", "1");
}

/// Returns TLS settings in the legacy top-level syntax, which old Consul versions also accept.
fn legacy_tls_config(ca: &TestCa, files: Option<&CertFiles>) -> String {
    let cert_settings =
        files.map(|files| format!("cert_file = {:?}\nkey_file = {:?}\nverify_incoming = true", files.cert, files.key));
    format!(
        "encrypt = {KEY:?}\nca_file = {:?}\nverify_outgoing = true\nverify_server_hostname = true\n{}",
        ca.file(),
        cert_settings.unwrap_or_default()
    )
}

#[test]
fn auto_encrypt_interoperates_with_consul() {
    let Some(consul) = require_consul() else { return };
    let ca = TestCa::new("one");
    let files = ca.issue("dc1-server", &["server.dc1.consul", "localhost"], Validity::Valid);
    let server_text = format!(
        "{}\nconnect {{ enabled = true }}\nauto_encrypt {{ allow_tls = true }}",
        legacy_tls_config(&ca, Some(&files))
    );
    let client_text = format!("{}\nauto_encrypt {{ tls = true }}", legacy_tls_config(&ca, None));
    for (servers, client) in [(under_test(), consul.clone()), (consul.clone(), under_test())] {
        let cluster = cluster_of(&servers, 1, |builder| builder.file("tls.hcl", &server_text));
        let client = cluster.client_of(&client, "c1").file("tls.hcl", &client_text).start();
        wait_until("the client in the catalog", || client.health_of_node("c1") == "passing");
        client.write("a", "1");
        assert_eq!(client.read("a").as_deref(), Some("1"));
    }
}
