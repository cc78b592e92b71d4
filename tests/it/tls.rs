//! HTTPS and agent certificates: mTLS client verification, protocol versions and certificate
//! reloads.

use crate::support::tls::*;
use crate::support::*;
use nix::sys::signal::Signal;
use rcgen::ExtendedKeyUsagePurpose;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use tribune::tls::{Alpn, Clients};

/// Returns a configuration that enables the HTTPS port with this certificate.
fn https_config(files: &CertFiles, extra_settings: &str) -> String {
    format!(
        "ports {{ https = 8501 }}\ntls {{ https {{ cert_file = {:?} key_file = {:?} {extra_settings} }} }}",
        files.cert, files.key
    )
}

fn address(agent: &TestAgent) -> String {
    format!("{}:8501", agent.address)
}

/// Reads until the connection ends, and returns whether the peer closed or reset it.
fn is_closed_by_peer(mut stream: TcpStream) -> bool {
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a timeout");
    let mut sink = [0; 1024];
    loop {
        match stream.read(&mut sink) {
            Ok(0) => return true,
            Ok(_) => {}
            Err(error) => return error.kind() == std::io::ErrorKind::ConnectionReset,
        }
    }
}

#[test]
fn https_supports_keep_alive_resumption_and_http2() {
    let test_ca = TestCa::new("one");
    let files = test_ca.issue("agent", &["agent.test"], Validity::Valid);
    let agent = dev().file("tls.hcl", &https_config(&files, "")).start();
    let config = test_ca.client(None);
    let mut first = Tls::connect(&config, &address(&agent), "agent.test", &[]).expect("a handshake");
    for _ in 0..3 {
        let response = first.get("/v1/agent/self").expect("a response");
        assert_eq!((response.status, &response.json()["Config"]["NodeName"]), (200, &"node1".into()));
    }
    assert_eq!(first.state().handshake_kind(), Some(rustls::HandshakeKind::Full));
    let mut second = Tls::connect(&config, &address(&agent), "agent.test", &[]).expect("a handshake");
    assert_eq!(second.get("/v1/status/leader").expect("a response").status, 200);
    assert_eq!(second.state().handshake_kind(), Some(rustls::HandshakeKind::Resumed));
    for (offered, agreed) in [(&[&b"h2"[..], b"http/1.1"][..], &b"h2"[..]), (&[b"http/1.1"], b"http/1.1")] {
        let mut config = rustls::ClientConfig::clone(&config);
        config.alpn_protocols = offered.iter().map(|name| name.to_vec()).collect();
        let mut connection = Tls::connect(&config.into(), &address(&agent), "agent.test", &[]).expect("a handshake");
        assert_eq!(connection.state().alpn_protocol(), Some(agreed));
        if agreed == b"h2" {
            // Send the preface and empty SETTINGS. The server responds with its own SETTINGS (frame
            // type 4).
            connection.send(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").expect("sent");
            let mut head = [0; 4];
            assert!(connection.receive(&mut head).expect("a response") >= 4);
            assert_eq!(head[3], 4);
        }
    }
}

#[test]
fn complete_request_is_served_without_tls_close_notify() {
    let test_ca = TestCa::new("one");
    let files = test_ca.issue("agent", &["agent.test"], Validity::Valid);
    let agent = dev().file("tls.hcl", &https_config(&files, "")).start();
    for _ in 0..20 {
        let mut tls = Tls::connect(&test_ca.client(None), &address(&agent), "agent.test", &[]).expect("a handshake");
        tls.send(b"PUT /v1/kv/half HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\na").expect("sent");
        assert_eq!(tls.half_close_and_read().expect("a response").status, 200);
    }
}

#[test]
fn cli_uses_mtls_from_flags_and_environment() {
    let (test_ca, other) = (TestCa::new("one"), TestCa::new("other"));
    let files = test_ca.issue("agent", &["agent.test"], Validity::Valid);
    let user = test_ca.issue("user", &["cli.dc1.consul"], Validity::Valid);
    let extra_settings = format!("ca_file = {:?} verify_incoming = true", test_ca.file());
    let agent = dev().file("tls.hcl", &https_config(&files, &extra_settings)).start();
    let url = format!("https://{}", address(&agent));
    let (ca, wrong) = (test_ca.file(), other.file());
    let flags = |list: &[(&str, &str)]| -> Vec<String> {
        list.iter().map(|(name, value)| format!("-{name}={value}")).collect()
    };
    let certificate = [("client-cert", user.cert.as_str()), ("client-key", user.key.as_str())];
    let good = [("ca-file", ca.as_str()), ("tls-server-name", "agent.test")];
    let run = |flags: &[String], env: &[(&str, &str)]| {
        let address = format!("-http-addr={url}");
        let mut args = vec!["kv", "put", address.as_str()];
        args.extend(flags.iter().map(String::as_str));
        args.extend(["key", "value"]);
        run_cli(&under_test(), &args, env, b"")
    };
    let output = run(&flags(&[&good[..], &certificate[..]].concat()), &[]);
    assert_eq!(stdout(&output), "Success! Data written to: key\n", "{}", stderr(&output));
    let environment = [
        ("CONSUL_CACERT", ca.as_str()),
        ("CONSUL_TLS_SERVER_NAME", "agent.test"),
        ("CONSUL_CLIENT_CERT", user.cert.as_str()),
        ("CONSUL_CLIENT_KEY", user.key.as_str()),
    ];
    let output = run(&[], &environment);
    assert!(output.status.success(), "{}", stderr(&output));
    let insecure = [("CONSUL_HTTP_SSL_VERIFY", "false"), environment[2], environment[3]];
    let output = run(&[], &insecure);
    assert!(output.status.success(), "{}", stderr(&output));
    let ca_dir = test_ca.dir().join("authorities");
    std::fs::create_dir(&ca_dir).expect("a directory");
    std::fs::copy(&ca, ca_dir.join("ca.pem")).expect("copied");
    let path = ca_dir.to_string_lossy();
    let by_path = [("ca-path", path.as_ref()), good[1], certificate[0], certificate[1]];
    let output = run(&flags(&by_path), &[]);
    assert!(output.status.success(), "{}", stderr(&output));
    let wrong_ca = [("ca-file", wrong.as_str()), good[1], certificate[0], certificate[1]];
    let no_name = [good[0], certificate[0], certificate[1]];
    let failures: [(&[(&str, &str)], &str); 4] = [
        (&good, "Error! Failed writing data: Put \"https://"),
        (&wrong_ca, "certificate signed by unknown authority"),
        (&no_name, "x509: "),
        (&[good[0], certificate[0]], "both client cert and client key must be provided"),
    ];
    for (list, text) in failures {
        let output = run(&flags(list), &[]);
        assert_eq!(output.status.code(), Some(1), "{list:?}");
        assert!(stderr(&output).contains(text), "{list:?}: {}", stderr(&output));
    }
    if !testing_consul() {
        let plain = format!("-http-addr={}", address(&agent));
        let hints = [
            (
                run(&flags(&good), &[]),
                "-client-cert and -client-key (CONSUL_CLIENT_CERT, CONSUL_CLIENT_KEY)".to_owned(),
            ),
            (run(&flags(&wrong_ca), &[]), "-ca-file (CONSUL_CACERT)".to_owned()),
            (run(&flags(&no_name), &[]), "-tls-server-name (CONSUL_TLS_SERVER_NAME)".to_owned()),
            (run(&[plain], &[]), format!("the port speaks TLS: write {url} in -http-addr (CONSUL_HTTP_ADDR)")),
        ];
        for (output, hint) in hints {
            assert!(stderr(&output).contains(&hint), "{hint}: {}", stderr(&output));
        }
    }
    assert_eq!(agent.get("/v1/kv/key?raw").text(), "value");
}

#[test]
fn mtls_rejects_missing_expired_and_untrusted_client_certificates() {
    let (test_ca, other) = (TestCa::new("one"), TestCa::new("other"));
    let files = test_ca.issue("agent", &["agent.test"], Validity::Valid);
    let extra_settings = format!("ca_file = {:?} verify_incoming = true", test_ca.file());
    let agent = dev().file("tls.hcl", &https_config(&files, &extra_settings)).start();
    let send_request = |identity: Option<&CertFiles>| -> std::io::Result<u16> {
        let config = test_ca.client(identity);
        let mut tls = Tls::connect(&config, &address(&agent), "agent.test", &[])?;
        tls.get("/v1/status/leader").map(|response| response.status)
    };
    let good = test_ca.issue("good", &["client"], Validity::Valid);
    assert_eq!(send_request(Some(&good)).expect("a response"), 200);
    let only_servers = test_ca.issue_for("servers", &["x"], Validity::Valid, &[ExtendedKeyUsagePurpose::ServerAuth]);
    let invalid = [
        None,
        Some(test_ca.issue("expired", &["client"], Validity::Expired)),
        Some(test_ca.issue("future", &["client"], Validity::Future)),
        Some(other.issue("untrusted", &["client"], Validity::Valid)),
        Some(only_servers),
    ];
    for identity in invalid {
        let response = send_request(identity.as_ref());
        assert!(response.is_err(), "{identity:?} got {response:?}");
    }
    assert_eq!(send_request(Some(&good)).expect("a response"), 200, "the listener still works");
}

#[test]
fn clients_verify_the_server_name_ca_and_validity() {
    let (test_ca, other) = (TestCa::new("one"), TestCa::new("other"));
    let files = test_ca.issue("agent", &["agent.test"], Validity::Valid);
    let agent = dev().file("tls.hcl", &https_config(&files, "")).start();
    let handshake = |config, name: &str| Tls::connect(&config, &address(&agent), name, &[]).map(drop);
    assert!(handshake(test_ca.client(None), "agent.test").is_ok());
    assert!(handshake(test_ca.client(None), "other.test").is_err());
    assert!(handshake(other.client(None), "agent.test").is_err());
    for validity in [Validity::Expired, Validity::Future] {
        files.replace_by(&test_ca.issue("again", &["agent.test"], validity));
        agent.cli_ok(&["reload"]);
        let failed = handshake(test_ca.client(None), "agent.test").expect_err("not valid now").to_string();
        assert!(failed.contains("certificate"), "{failed}");
    }
}

/// Builds a ClientHello for a version before TLS 1.2 by hand, because rustls cannot send one.
fn old_hello(version: [u8; 2]) -> Vec<u8> {
    let mut body = [&version[..], &[7; 32], &[0], &[0, 4, 0xc0, 0x13, 0xc0, 0x14], &[1, 0]].concat();
    let mut hello = vec![1, 0, 0, body.len() as u8];
    hello.append(&mut body);
    [&[22, 3, 1, 0, hello.len() as u8][..], &hello].concat()
}

#[test]
fn tls_versions_below_the_minimum_are_rejected() {
    let test_ca = TestCa::new("one");
    let files = test_ca.issue("agent", &["agent.test"], Validity::Valid);
    let agent = dev().file("tls.hcl", &https_config(&files, "")).start();
    for version in [[3, 0], [3, 1], [3, 2]] {
        let mut stream = TcpStream::connect(address(&agent)).expect("connected");
        stream.write_all(&old_hello(version)).expect("sent");
        let mut response = Vec::new();
        let _ = stream.read_to_end(&mut response);
        // Exactly one fatal alert record.
        assert_eq!(
            (response.first(), response.get(5), response.len()),
            (Some(&21), Some(&2), 7),
            "{version:?}: {response:?}"
        );
    }
    let only = |version: &'static rustls::SupportedProtocolVersion| {
        let mut roots = rustls::RootCertStore::empty();
        let ca = std::fs::read(test_ca.file()).expect("a file");
        roots.add(rustls::pki_types::pem::PemObject::from_pem_slice(&ca).expect("a certificate")).expect("added");
        let provider = std::sync::Arc::new(rustls::crypto::ring::default_provider());
        let builder = rustls::ClientConfig::builder_with_provider(provider);
        let builder = builder.with_protocol_versions(&[version]).expect("a version");
        std::sync::Arc::new(builder.with_root_certificates(roots).with_no_client_auth())
    };
    let handshake = |config| Tls::connect(&config, &address(&agent), "agent.test", &[]).map(drop);
    assert!(handshake(only(&rustls::version::TLS12)).is_ok() && handshake(only(&rustls::version::TLS13)).is_ok());
    agent.write_config("tls.hcl", &https_config(&files, "tls_min_version = \"TLSv1_3\""));
    agent.cli_ok(&["reload"]);
    assert!(handshake(only(&rustls::version::TLS12)).is_err());
    assert!(handshake(only(&rustls::version::TLS13)).is_ok());
    agent.write_config(
        "tls.hcl",
        &https_config(&files, "tls_cipher_suites = \"TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384\""),
    );
    agent.cli_ok(&["reload"]);
    let tls = Tls::connect(&only(&rustls::version::TLS12), &address(&agent), "agent.test", &[]).expect("a handshake");
    let suite = tls.state().negotiated_cipher_suite().expect("a completed handshake").suite();
    assert_eq!(suite, rustls::CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384);
}

#[test]
fn reload_installs_a_new_certificate_and_keeps_open_connections() {
    let test_ca = TestCa::new("one");
    let files = test_ca.issue("agent", &["agent.test"], Validity::Valid);
    let agent = dev().file("tls.hcl", &https_config(&files, "")).start();
    let config = test_ca.client(None);
    let connect = || Tls::connect(&config, &address(&agent), "agent.test", &[]).expect("a handshake");
    let mut open = connect();
    assert_eq!(open.get("/v1/status/leader").expect("a response").status, 200);
    let old = open.server_certificate();
    files.replace_by(&test_ca.issue("next", &["agent.test"], Validity::Valid));
    let new = files.der();
    assert_ne!(old, new);
    agent.signal(Signal::SIGHUP);
    wait_until("the new certificate", || {
        let mut tls = connect();
        tls.get("/v1/status/leader").expect("a response").status == 200 && tls.server_certificate() == new
    });
    assert_eq!(open.get("/v1/status/leader").expect("the open connection still works").status, 200);
    assert_eq!(open.server_certificate(), old);
    // A reload with an invalid key changes nothing.
    std::fs::write(&files.key, "no key").expect("written");
    let rejected = agent.cli(&["reload"]);
    assert_eq!(rejected.status.code(), Some(1));
    let text = stderr(&rejected);
    assert!(text.contains("Failed to load cert/key pair: tls: failed to find any PEM data in key input"), "{text}");
    assert_eq!(connect().server_certificate(), new);
}

#[test]
fn enabling_verify_incoming_by_reload_also_blocks_resumption() {
    let test_ca = TestCa::new("one");
    let files = test_ca.issue("agent", &["agent.test"], Validity::Valid);
    let agent = dev().file("tls.hcl", &https_config(&files, "")).start();
    let config = test_ca.client(None);
    let send_request = || {
        let mut tls = Tls::connect(&config, &address(&agent), "agent.test", &[])?;
        tls.get("/v1/status/leader").map(|response| response.status)
    };
    assert_eq!(send_request().expect("a response"), 200);
    let extra_settings = format!("ca_file = {:?} verify_incoming = true", test_ca.file());
    agent.write_config("tls.hcl", &https_config(&files, &extra_settings));
    agent.cli_ok(&["reload"]);
    assert!(send_request().is_err());
}

#[test]
fn garbage_and_partial_handshakes_time_out() {
    let test_ca = TestCa::new("one");
    let files = test_ca.issue("agent", &["server.dc1.consul"], Validity::Valid);
    let limits = "limits { https_handshake_timeout = \"300ms\" rpc_handshake_timeout = \"300ms\" }";
    let rpc = format!(
        "tls {{ internal_rpc {{ ca_file = {:?} cert_file = {:?} key_file = {:?} verify_incoming = true }} }}",
        test_ca.file(),
        files.cert,
        files.key
    );
    let agent = dev().file("tls.hcl", &https_config(&files, "")).file("more.hcl", &format!("{limits}\n{rpc}")).start();
    let hello = {
        let name = rustls::pki_types::ServerName::try_from("a.test").expect("a name");
        let mut client = rustls::ClientConnection::new(test_ca.client(None), name).expect("a client");
        let mut hello = Vec::new();
        client.write_tls(&mut hello).expect("written");
        hello
    };
    let rpc_port = format!("{}:8300", agent.address);
    let cases: [(&str, Vec<u8>); 10] = [
        (&address(&agent), Vec::new()),
        (&address(&agent), b"GET / HTTP/1.1\r\n\r\n".to_vec()),
        (&address(&agent), vec![0xff; 4096]),
        (&address(&agent), hello[..hello.len() / 2].to_vec()),
        (&address(&agent), hello.clone()),
        (&rpc_port, Vec::new()),
        (&rpc_port, vec![3]),
        (&rpc_port, [&[3], &hello[..40]].concat()),
        (&rpc_port, hello[..40].to_vec()),
        (&rpc_port, [&[3][..], &[0xee; 512]].concat()),
    ];
    for (to, bytes) in cases {
        let mut stream = TcpStream::connect(to).expect("connected");
        let _ = stream.write_all(&bytes);
        assert!(is_closed_by_peer(stream), "{to}: {} bytes", bytes.len());
    }
    // Plaintext protocols on a port that requires TLS.
    for kind in [0u8, 1, 4, 5, 8, 16] {
        let mut stream = TcpStream::connect(&rpc_port).expect("connected");
        stream.write_all(&[kind]).expect("sent");
        assert!(is_closed_by_peer(stream), "type {kind}");
    }
    assert_eq!(agent.get("/v1/status/leader").status, 200);
}

#[test]
fn invalid_tls_settings_fail_startup() {
    let test_ca = TestCa::new("one");
    let (ca, files) = (test_ca.file(), test_ca.issue("agent", &["agent.test"], Validity::Valid));
    let other = test_ca.issue("other", &["agent.test"], Validity::Valid);
    let cases = [
        (
            "tls { internal_rpc { verify_incoming = true } }".to_owned(),
            "VerifyIncoming set but no CA certificates were provided",
        ),
        ("verify_incoming_https = true".to_owned(), "VerifyIncoming set but no CA certificates were provided"),
        (
            format!("tls {{ https {{ verify_incoming = true ca_file = {ca:?} }} }}"),
            "VerifyIncoming requires either a Cert and Key pair in the configuration file, or auto_encrypt/auto_config be \
             enabled",
        ),
        ("verify_outgoing = true".to_owned(), "VerifyOutgoing set but no CA certificates were provided"),
        ("verify_server_hostname = true".to_owned(), "VerifyOutgoing set but no CA certificates were provided"),
        (
            "tls { defaults { cert_file = \"/nope\" key_file = \"/nope2\" } }".to_owned(),
            "Failed to load cert/key pair: open /nope: no such file or directory",
        ),
        (
            format!("tls {{ defaults {{ cert_file = {:?} key_file = {:?} }} }}", files.cert, other.key),
            "Failed to load cert/key pair: tls: private key does not match public key",
        ),
        ("ca_file = \"/nope\"".to_owned(), "Error loading from /nope: open /nope: no such file or directory"),
        ("tls { defaults { ca_path = \"/nope\" } }".to_owned(), "lstat /nope: no such file or directory"),
        (format!("ca_file = {:?}", files.key), "Couldn't parse PEM in: "),
        (
            "tls { https { tls_min_version = \"TLSv9\" } }".to_owned(),
            "tls.https.tls_min_version: invalid TLS version: \"TLSv9\"",
        ),
        ("tls { https { tls_cipher_suites = \"foo\" } }".to_owned(), "unsupported cipher \"foo\""),
        (
            "tls { https { tls_cipher_suites = \"TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA\" } }".to_owned(),
            "none of these cipher suites is supported",
        ),
    ];
    for (config, text) in cases {
        let mut agent = dev().file("tls.hcl", &config).no_wait().start();
        assert_eq!(agent.wait_exit(), Some(1), "{config}");
        assert!(
            agent.log().contains(&format!("==> {text}")) || agent.log().contains(text),
            "{config}: {}",
            agent.log()
        );
    }
}

#[test]
fn checks_present_the_agent_certificate_when_enabled() {
    let test_ca = TestCa::new("one");
    let files = test_ca.issue("agent", &["node1", "localhost"], Validity::Valid);
    let extra_settings = format!("ca_file = {:?} verify_incoming = true", test_ca.file());
    let rpc = format!(
        "tls {{ internal_rpc {{ ca_file = {:?} cert_file = {:?} key_file = {:?} }} }}",
        test_ca.file(),
        files.cert,
        files.key
    );
    let agent = dev()
        .file("tls.hcl", &https_config(&files, &extra_settings))
        .file("rpc.hcl", &rpc)
        .file("checks.hcl", "enable_agent_tls_for_checks = true")
        .start();
    let check = format!(
        r#"{{"ID":"own","Name":"own","HTTP":"https://{}/v1/status/leader","Interval":"100ms"}}"#,
        address(&agent)
    );
    agent.put_ok("/v1/agent/check/register", check);
    let status = || agent.get("/v1/agent/checks").json()["own"]["Status"].as_str().unwrap_or_default().to_owned();
    wait_until("a passing check", || status() == "passing");
    agent.write_config("checks.hcl", "enable_agent_tls_for_checks = false");
    agent.cli_ok(&["reload"]);
    wait_until("a check without the certificate", || status() == "critical");
}

#[test]
fn watches_work_on_an_https_only_agent() {
    let test_ca = TestCa::new("one");
    let files = test_ca.issue("agent", &["agent.test"], Validity::Valid);
    let extra_settings = format!("ca_file = {:?} verify_incoming = true", test_ca.file());
    let dir = tempfile::tempdir().expect("a directory");
    let watch_output = dir.path().join("seen");
    let watch = format!(
        "ports {{ http = -1 }}\nwatches = [{{ type = \"key\" key = \"a\" args = [\"sh\", \"-c\", \"cat > {}\"] }}]",
        watch_output.display()
    );
    let agent =
        dev().file("tls.hcl", &https_config(&files, &extra_settings)).file("watch.hcl", &watch).no_wait().start();
    let user = test_ca.client(Some(&files));
    let put = || -> std::io::Result<String> {
        let mut tls = Tls::connect(&user, &address(&agent), "agent.test", &[])?;
        tls.send(b"PUT /v1/kv/a HTTP/1.1\r\nHost: test\r\nContent-Length: 3\r\n\r\nnew")?;
        let mut response = [0; 512];
        let length = tls.receive(&mut response)?;
        Ok(String::from_utf8_lossy(&response[..length]).into_owned())
    };
    wait_until("a written key", || put().is_ok_and(|response| response.starts_with("HTTP/1.1 200")));
    wait_until("the watch's handler", || {
        std::fs::read_to_string(&watch_output).is_ok_and(|text| text.contains("bmV3"))
    });
}

#[test]
fn openssl_interoperates_and_cannot_renegotiate() {
    if !require_program("openssl") {
        return;
    }
    let test_ca = TestCa::new("one");
    let files = test_ca.issue("agent", &["agent.test"], Validity::Valid);
    let user = test_ca.issue("user", &["user.test"], Validity::Valid);
    let extra_settings = format!("ca_file = {:?} verify_incoming = true", test_ca.file());
    let agent = dev().file("tls.hcl", &https_config(&files, &extra_settings)).start();
    let ca = test_ca.file();
    let command = |args: &[&str]| {
        let connect = address(&agent);
        let common = ["s_client", "-connect", &connect, "-servername", "agent.test", "-verify_hostname", "agent.test"];
        let mut command = Command::new("openssl");
        command.args(common).args(["-CAfile", &ca, "-verify_return_error"]).args(args);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().expect("openssl starts")
    };
    let client = |args: &[&str], input: &[u8]| {
        let mut child = command(args);
        child.stdin.take().expect("piped").write_all(input).ok();
        let output = child.wait_with_output().expect("openssl ends");
        (output.status.success(), stdout(&output) + &stderr(&output))
    };
    let request = b"GET /v1/status/leader HTTP/1.1\r\nHost: t\r\nConnection: close\r\n\r\n";
    let client_args = ["-cert", user.cert.as_str(), "-key", user.key.as_str(), "-ign_eof"];
    for version in ["-tls1_2", "-tls1_3"] {
        let (ok, text) = client(&[&client_args[..], &[version]].concat(), request);
        assert!(ok && text.contains("Verify return code: 0 (ok)") && text.contains("HTTP/1.1 200 OK"), "{text}");
    }
    let (_, text) = client(&["-tls1_3", "-ign_eof"], request);
    assert!(!text.contains("HTTP/1.1 200 OK"), "no certificate was shown: {text}");
    let (ok, text) = client(&[&client_args[..4], &["-tls1_1"]].concat(), b"");
    assert!(!ok, "{text}");
    // `R` requests a renegotiation, and `-state` prints each step of both handshakes.
    let mut child = command(&[&client_args[..4], &["-tls1_2", "-state"]].concat());
    let mut input = child.stdin.take().expect("piped");
    let mut steps = std::io::BufReader::new(child.stderr.take().expect("piped"));
    let (sender, receiver) = std::sync::mpsc::channel();
    let reader = std::thread::spawn(move || {
        let mut line = String::new();
        while std::io::BufRead::read_line(&mut steps, &mut line).is_ok_and(|length| length > 0) {
            let _ = sender.send(std::mem::take(&mut line));
        }
    });
    let mut handshake_log = String::new();
    let mut until = |what: &str, times: usize| {
        wait_until(what, || {
            handshake_log.extend(receiver.try_iter());
            handshake_log.matches(what).count() >= times
        });
        handshake_log.clone()
    };
    let first = until("read finished", 1).matches("write client hello").count();
    input.write_all(b"R\n").expect("written");
    until("write client hello", first + 1);
    for _ in 0..5 {
        let (_, text) = client(&[&client_args[..], &["-tls1_3"]].concat(), request);
        assert!(text.contains("HTTP/1.1 200 OK"), "others are served: {text}");
    }
    let steps = until("write client hello", first + 1);
    assert_eq!(steps.matches("read server hello").count(), 1, "the server accepted a renegotiation: {steps}");
    let _ = child.kill();
    let _ = child.wait();
    drop(input);
    reader.join().expect("the reader ends");
}

#[test]
fn grpc_certificate_can_be_added_by_reload() {
    let test_ca = TestCa::new("grpc");
    let files = test_ca.issue("agent", &["agent.example"], Validity::Valid);
    let agent = dev().start();
    let trusted = std::fs::read(test_ca.file()).expect("a file");
    let trusted = tribune::tls::pem::certificates(&trusted).expect("certificates");
    let config = Clients::trusting(&trusted).get(false, Alpn::Nothing).expect("a client");
    let accepts_tls = || Tls::connect(&config, &format!("{}:8503", agent.address), "agent.example", b"").is_ok();
    assert!(!accepts_tls(), "there is no certificate yet");
    let setting = format!("tls {{ grpc {{ cert_file = {:?} key_file = {:?} }} }}", files.cert, files.key);
    agent.write_config("grpc.hcl", &setting);
    agent.cli_ok(&["reload"]);
    assert!(accepts_tls());
}
