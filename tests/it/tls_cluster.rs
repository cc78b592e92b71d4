//! Clusters with mTLS on the RPC port: everything works with the right certificates, and peers with
//! wrong ones are rejected.

use crate::auto_encrypt::auto_encrypt_server_config;
use crate::support::cluster::*;
use crate::support::mesh::*;
use crate::support::tls::*;
use crate::support::*;
use std::io::{Read, Write};
use std::net::TcpStream;

/// Returns a configuration with all TLS verification enabled.
fn strict_tls_config(ca: &str, files: &CertFiles) -> String {
    format!(
        "tls {{ defaults {{ ca_file = {ca:?} cert_file = {:?} key_file = {:?} verify_incoming = true verify_outgoing = true }}\n\
         internal_rpc {{ verify_server_hostname = true }} }}",
        files.cert, files.key
    )
}

fn server_files(ca: &TestCa, dc: &str) -> CertFiles {
    ca.issue(&format!("{dc}-server"), &[&format!("server.{dc}.consul"), "localhost"], Validity::Valid)
}

fn client_files(ca: &TestCa) -> CertFiles {
    ca.issue("client", &["client.dc1.consul", "localhost"], Validity::Valid)
}

/// Starts servers that require mTLS.
fn strict_cluster(ca: &TestCa, count: usize) -> Cluster {
    let text = strict_tls_config(&ca.file(), &server_files(ca, "dc1"));
    cluster_with(count, |builder| builder.file("tls.hcl", &text))
}

#[test]
fn three_servers_and_a_client_agent_do_everything_over_tls() {
    let ca = TestCa::new("one");
    let mut cluster = strict_cluster(&ca, 3);
    let text = strict_tls_config(&ca.file(), &client_files(&ca));
    let client = cluster.client("c1").file("tls.hcl", &text).start();
    wait_until("the client in the catalog", || client.health_of_node("c1") == "passing");
    client.write("a", "1");
    assert_eq!(client.read("a").as_deref(), Some("1"));
    let follower = cluster.follower();
    cluster.servers[follower].write("b", "2");
    assert_eq!(cluster.servers[follower].read("b").as_deref(), Some("2"));
    let archive = client.dir.join("backup.snap");
    client.cli_ok(&["snapshot", "save", &archive.to_string_lossy()]);
    client.write("a", "changed");
    client.cli_ok(&["snapshot", "restore", &archive.to_string_lossy()]);
    wait_until("the restored value", || client.read("a").as_deref() == Some("1"));
    let leader = cluster.leader();
    cluster.servers[leader].kill();
    wait_until("another leader", || cluster.leader_now().is_some_and(|now| now != leader));
    client.write("c", "3");
    // The restarted server catches up over the TLS Raft connection.
    cluster.servers[leader].restart_member();
    cluster.wait_replicated("c", "3");
    let log: String = cluster.servers.iter().map(TestAgent::log).collect();
    assert!(!log.contains("AuthorizeServerConn"), "no server was rejected");
}

#[test]
fn peers_without_tls_or_with_an_untrusted_certificate_are_rejected() {
    let (ca, other) = (TestCa::new("one"), TestCa::new("other"));
    let cluster = strict_cluster(&ca, 1);
    let port = format!("{}:8300", cluster.servers[0].address);
    // The yamux type byte and a ping, which gets an immediate reply.
    let ping = [4u8, 0, 2, 0, 1, 0, 0, 0, 0, 0, 0, 0, 9];
    let responds = |config: &std::sync::Arc<rustls::ClientConfig>, before: &[u8], inner: &[u8]| -> bool {
        let Ok(mut tls) = Tls::connect(config, &port, "server.dc1.consul", before) else { return false };
        tls.send(inner).is_ok() && tls.receive(&mut [0; 64]).is_ok_and(|length| length > 0)
    };
    let good = ca.client(Some(&client_files(&ca)));
    assert!(responds(&good, &[3], &ping), "the right certificate is served");
    let untrusted = other.issue("untrusted", &["server.dc1.consul"], Validity::Valid);
    let expired = ca.issue("expired", &["server.dc1.consul"], Validity::Expired);
    let rejected = [insecure_client(None), insecure_client(Some(&untrusted)), insecure_client(Some(&expired))];
    for config in &rejected {
        assert!(!responds(config, &[3], &ping));
    }
    for before in [&[4u8][..], &[0], &[5], &[8], &[16]] {
        let mut stream = TcpStream::connect(&port).expect("connected");
        let _ = stream.write_all(before);
        let _ = stream.write_all(&ping[1..]);
        let mut response = Vec::new();
        let _ = stream.read_to_end(&mut response);
        assert!(response.is_empty(), "type {before:?} without TLS got {response:?}");
    }
    // Nested TLS, and the insecure RPC type (7) on a server without `auto_encrypt`.
    assert!(!responds(&good, &[3], &[3]));
    assert!(!responds(&insecure_client(None), &[7], &ping));
}

#[test]
fn native_tls_serves_the_protocol_negotiated_by_alpn() {
    let ca = TestCa::new("one");
    let cluster = strict_cluster(&ca, 1);
    let port = format!("{}:8300", cluster.servers[0].address);
    let client = |protocol: &str, identity: Option<&CertFiles>| {
        let mut config = rustls::ClientConfig::clone(&ca.client(identity));
        config.alpn_protocols = vec![protocol.as_bytes().to_vec()];
        let mut tls = Tls::connect(&config.into(), &port, "server.dc1.consul", &[])?;
        tls.send(&[0, 2, 0, 1, 0, 0, 0, 0, 0, 0, 0, 9])?;
        tls.receive(&mut [0; 64])
    };
    let files = client_files(&ca);
    assert!(client("consul/rpc-multi", Some(&files)).is_ok_and(|length| length > 0));
    assert!(!client("consul/rpc-multi", None).is_ok_and(|length| length > 0), "a certificate is always demanded");
    assert!(!client("consul/raft", Some(&files)).is_ok_and(|length| length > 0));
    assert!(!client("h2", Some(&files)).is_ok_and(|length| length > 0));
}

#[test]
fn a_client_certificate_cannot_act_as_a_server() {
    let ca = TestCa::new("one");
    let cluster = strict_cluster(&ca, 1);
    let text = strict_tls_config(&ca.file(), &client_files(&ca));
    let impostor = cluster.joining_server("impostor").file("tls.hcl", &text).start();
    cluster.servers[0].wait_member("impostor", "alive");
    // The real server rejects the impostor's certificate.
    wait_until("the rejection in the log", || {
        cluster.servers[0]
            .log()
            .contains("certificate is valid for client.dc1.consul, localhost, not server.dc1.consul")
    });
    cluster.servers[0].write("a", "1");
    let stale = impostor.try_get("/v1/kv/a?raw&stale");
    assert!(stale.is_none_or(|response| response.text() != "1"), "nothing was replicated to it");
    let peers = cluster.servers[0].raft_servers();
    assert!(peers.iter().all(|peer| peer["Node"] != "impostor" || peer["Voter"] == false), "{peers:?}");
    // A Raft connection from it is rejected too. These are the type byte and the start of a hello.
    let config = ca.client(Some(&client_files(&ca)));
    let port = format!("{}:8300", cluster.servers[0].address);
    let mut tls = Tls::connect(&config, &port, "server.dc1.consul", &[3]).expect("a handshake");
    tls.send(&[16, 1, 0, 1, b'x', 0, 0]).expect("sent");
    assert!(!tls.receive(&mut [0; 8]).is_ok_and(|length| length > 0), "the hello gets no response");
    let rejection = "AuthorizeServerConn failed certificate validation for certificate with a SAN.DNSName of \
                   server.dc1.consul: x509: certificate is valid for client.dc1.consul, localhost, not server.dc1.consul";
    wait_until("the rejection", || cluster.servers[0].log().contains(rejection));
}

#[test]
fn clients_reject_a_server_with_another_name_or_ca() {
    let (ca, other) = (TestCa::new("one"), TestCa::new("other"));
    let cluster = strict_cluster(&ca, 1);
    let files = client_files(&ca);
    let wrong_name = format!("{}\ndomain = \"elsewhere.\"", strict_tls_config(&ca.file(), &files));
    let cases = [
        ("c1", wrong_name.as_str(), "certificate is valid for server.dc1.consul, localhost, not server.dc1.elsewhere"),
        ("c2", &strict_tls_config(&other.file(), &files), "certificate signed by unknown authority"),
    ];
    for (name, text, reason) in cases {
        let client = cluster.client(name).file("tls.hcl", text).start();
        cluster.servers[0].wait_member(name, "alive");
        wait_until("the verification error", || {
            let response = client.get("/v1/kv/a");
            assert_eq!(response.status, 500, "{}", response.text());
            response.text().contains(reason)
        });
    }
}

#[test]
fn plaintext_client_works_only_while_servers_do_not_require_tls() {
    let ca = TestCa::new("one");
    let cluster = strict_cluster(&ca, 1);
    let client = cluster.client("plain").start();
    cluster.servers[0].wait_member("plain", "alive");
    assert_eq!(client.get("/v1/kv/a").status, 500);
    // During a migration to TLS, servers accept both.
    let files = server_files(&ca, "dc1");
    let both = format!(
        "tls {{ internal_rpc {{ ca_file = {:?} cert_file = {:?} key_file = {:?} }} }}",
        ca.file(),
        files.cert,
        files.key
    );
    cluster.servers[0].write_config("tls.hcl", &both);
    cluster.servers[0].cli_ok(&["reload"]);
    client.write("a", "1");
    let dialing = format!("tls {{ internal_rpc {{ ca_file = {:?} verify_outgoing = true }} }}", ca.file());
    let secure = cluster.client("secure").file("tls.hcl", &dialing).start();
    assert_eq!(secure.read("a").as_deref(), Some("1"));
}

#[test]
fn servers_are_verified_by_their_datacenter_name() {
    let ca = TestCa::new("one");
    let first = strict_cluster(&ca, 1);
    let wan = format!("retry_join_wan = {}", hcl_list(&first.addresses()));
    let start = |name: &str, dc: &str, files: &CertFiles| {
        let builder = member(name).server_of(1).arg(format!("-datacenter={dc}"));
        builder.file("tls.hcl", &strict_tls_config(&ca.file(), files)).file("wan.hcl", &wan).start()
    };
    let second = start("far", "dc2", &server_files(&ca, "dc2"));
    wait_until("a value in the other datacenter", || {
        let put = first.servers[0].try_put("/v1/kv/a?dc=dc2", "1");
        put.is_ok_and(|response| response.status == 200)
    });
    assert_eq!(second.read("a").as_deref(), Some("1"));
    assert_eq!(second.get("/v1/kv/a?raw&dc=dc1").status, 404);
    // A certificate for dc1 is not valid for a server of dc3.
    let third = start("false", "dc3", &server_files(&ca, "dc1"));
    wait_until("the third datacenter", || {
        first.servers[0].wan_members().get("false.dc3").is_some_and(|status| *status == "alive")
    });
    let rejected = first.servers[0].get("/v1/kv/a?dc=dc3");
    assert_eq!(rejected.status, 500);
    assert!(rejected.text().contains("not server.dc3.consul"), "{}", rejected.text());
    drop(third);
}

/// Certificates created with `tribune tls`, as an operator would.
struct CliCerts {
    dir: tempfile::TempDir,
}

impl CliCerts {
    fn new() -> CliCerts {
        let dir = tempfile::tempdir().expect("a directory");
        for args in [&["ca", "create"][..], &["cert", "create", "-server"], &["cert", "create", "-client"]] {
            let created = std::process::Command::new(BINARY).arg("tls").args(args).current_dir(dir.path()).output();
            let created = created.expect("the command runs");
            assert!(created.status.success(), "{}", stderr(&created));
        }
        CliCerts { dir }
    }

    /// Returns TLS settings in the legacy top-level syntax, which both binaries accept.
    fn config(&self, kind: &str) -> String {
        let path = |name: &str| self.dir.path().join(name).to_string_lossy().into_owned();
        format!(
            "ca_file = {:?}\ncert_file = {:?}\nkey_file = {:?}\nverify_incoming = true\nverify_outgoing = true\n\
             verify_server_hostname = true",
            path("consul-agent-ca.pem"),
            path(&format!("dc1-{kind}-consul-0.pem")),
            path(&format!("dc1-{kind}-consul-0-key.pem"))
        )
    }
}

/// Runs a server of one binary with a client agent of another, over mTLS.
fn run_mixed_cluster(servers: &str, client: &str) {
    let certs = CliCerts::new();
    let cluster = cluster_of(servers, 1, |builder| builder.file("tls.hcl", &certs.config("server")));
    let client = cluster.client_of(client, "c1").file("tls.hcl", &certs.config("client")).start();
    wait_until("the client in the catalog", || client.health_of_node("c1") == "passing");
    client.put_ok("/v1/agent/service/register", r#"{"Name":"web","Port":80}"#);
    wait_until("its service", || cluster.servers[0].passing("web").contains("c1"));
    client.write("mixed", "1");
    assert_eq!(cluster.servers[0].read("mixed").as_deref(), Some("1"));
    let archive = client.dir.join("backup.snap");
    client.cli_ok(&["snapshot", "save", &archive.to_string_lossy()]);
    client.write("mixed", "2");
    client.cli_ok(&["snapshot", "restore", &archive.to_string_lossy()]);
    wait_until("the restored value", || client.read("mixed").as_deref() == Some("1"));
}

#[test]
fn consul_client_works_with_tribune_servers_over_mtls() {
    if let Some(consul) = require_consul() {
        run_mixed_cluster(BINARY, &consul);
    }
}

#[test]
fn tribune_client_works_with_consul_servers_over_mtls() {
    if let Some(consul) = require_consul() {
        run_mixed_cluster(&consul, BINARY);
    }
}

#[test]
fn envoy_connects_to_client_agents_over_tls() {
    if !require_envoy() {
        return;
    }
    let test_ca = TestCa::new("one");
    let cluster = cluster_with(1, |builder| builder.acl().hcl(&auto_encrypt_server_config(&test_ca, "dc1")));
    let key = auto_encrypt_server_config(&test_ca, "dc1").lines().next().expect("the gossip key").to_owned();
    let (ca, files) = (test_ca.file(), client_files(&test_ca));
    let manual_tls = strict_tls_config(&ca, &files);
    let auto_encrypt_tls = format!(
        "auto_encrypt {{ tls = true }}
         tls {{ defaults {{ ca_file = {ca:?} verify_outgoing = true }} internal_rpc {{ verify_server_hostname = true }}
                grpc {{ use_auto_cert = true }} }}"
    );
    let start = |name: &str, tls: &str| {
        let client = cluster.client(name).acl().hcl(&format!("{key}\nports {{ grpc_tls = 8503 }}\n{tls}")).start();
        wait_until("the client in the catalog", || client.health_of_node(name) == "passing");
        service(&client, "web", 1).register(&client);
        client
    };
    let listens = |agent: &TestAgent, args: &[&str], env: &[(&str, &str)]| {
        let args = [&["-sidecar-for", "web"], args].concat();
        let _envoy = connect_envoy_as(agent, &args, |command| {
            command.env("CONSUL_HTTP_TOKEN", MANAGEMENT).envs(env.iter().copied());
        });
        wait_until("the listener of the sidecar", || TcpStream::connect((agent.address.as_str(), 21000)).is_ok());
    };

    // This agent requires client certificates, also from Envoy.
    let client = start("given", &manual_tls);
    let rejected = client.cli(&["connect", "envoy", "-sidecar-for", "web", "-bootstrap", "-grpc-ca-file", &ca]);
    assert!(stderr(&rejected).contains("-client-cert"), "{}", stderr(&rejected));
    let (with_scheme, without_scheme) =
        (format!("https://{}:8503", client.address), format!("{}:8503", client.address));
    let client_cert_args = ["-client-cert", &files.cert, "-client-key", &files.key];
    listens(&client, &[&["-grpc-addr", &with_scheme, "-grpc-ca-file", &ca], &client_cert_args[..]].concat(), &[]);
    let env = [
        ("CONSUL_GRPC_ADDR", without_scheme.as_str()),
        ("CONSUL_CLIENT_CERT", &files.cert),
        ("CONSUL_CLIENT_KEY", &files.key),
    ];
    listens(&client, &["-grpc-ca-file", &ca], &env);

    // With `auto_encrypt`, the agent's certificate chains to the service mesh CA.
    let client = start("fetched", &auto_encrypt_tls);
    let roots = client.dir.join("roots.pem");
    std::fs::write(&roots, client.get("/v1/connect/ca/roots?pem=true").body).expect("a file");
    listens(&client, &["-grpc-ca-file", &roots.display().to_string()], &[]);
}
