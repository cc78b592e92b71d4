//! Tests for mTLS verification, handshake timeouts and connection limits.

use super::*;

#[tokio::test]
async fn root_is_trusted_only_for_its_own_trust_domain() {
    let (ca, foreign) = (TestCa::new(DOMAIN), TestCa::new("other.consul"));
    let db = server(ca.identity("db"), Protocol::Tcp, allow_only(&["web"]), echo_server("db").await);
    let public = db.address("public").await;
    let reaches = async |mut identity: Identity| {
        identity.roots = ca.identity("web").roots;
        let proxy = client(identity, Protocol::Tcp, vec![target("db", &[public])]);
        read_greeting(proxy.address("db").await, 2).await.1 == "db"
    };
    assert!(reaches(ca.identity("web")).await);
    assert!(!reaches(foreign.identity("web")).await, "a valid certificate from an untrusted domain");
    assert!(!reaches(foreign.issue(&uri(DOMAIN, "web"))).await, "a local identity signed by a foreign root");
    assert!(!reaches(ca.issue(&uri("other.consul", "web"))).await, "a foreign identity signed by the local root");
    // A peer's roots are trusted for the peer's own domain.
    db.change(|state| {
        let identity = Arc::make_mut(state.identity.as_mut().expect("an identity"));
        identity.roots.insert("other.consul".into(), vec![foreign.root.clone()]);
        let mut rule = rule(Some("web"), Verdict::Always(Action::Allow));
        rule.source.trust_domain = "other.consul".into();
        let rules = Rules { rules: vec![rule], default: Action::Deny };
        Arc::make_mut(&mut state.listeners[0]).accept = Accept::Mesh(Arc::new(rules));
    });
    let eventually = async { while !reaches(foreign.identity("web")).await {} };
    timeout(TEST_TIMEOUT, eventually).await.expect("the peer is let in");
    assert!(!reaches(ca.identity("web")).await);
    assert!(!reaches(foreign.issue(&uri(DOMAIN, "web"))).await);
}

#[tokio::test]
async fn upstream_with_wrong_identity_is_rejected() {
    let ca = TestCa::new(DOMAIN);
    let evil = server(ca.identity("evil"), Protocol::Tcp, allow_only(&["web"]), echo_server("evil").await);
    let web = client(ca.identity("web"), Protocol::Tcp, vec![target("db", &[evil.address("public").await])]);
    assert_eq!(read_greeting(web.address("db").await, 4).await.1, "");
}

#[tokio::test]
async fn slow_handshake_is_closed() {
    let ca = TestCa::new(DOMAIN);
    let db = server(ca.identity("db"), Protocol::Tcp, allow_only(&["web"]), echo_server("db").await);
    db.change_listener(|listener| listener.handshake_timeout = Duration::from_millis(50));
    db.wait_applied().await;
    let public = db.address("public").await;
    let ends = async |hello: &[u8]| {
        let mut stream = TcpStream::connect(public).await.expect("a connection");
        stream.write_all(hello).await.expect("written");
        let mut received = Vec::new();
        let _ = timeout(TEST_TIMEOUT, stream.read_to_end(&mut received)).await.expect("closed in time");
    };
    ends(b"").await;
    ends(b"\x16\x03\x01\x02\x00\x01").await;
    ends(b"GET / HTTP/1.1\r\n\r\n").await;
    assert!(tribune_telemetry::metrics::has_counter("limits.exceeded", &[("limit", "proxy.handshake_time")]));
}

#[tokio::test]
async fn listener_enforces_max_connections() {
    let ca = TestCa::new(DOMAIN);
    let db = server(ca.identity("db"), Protocol::Tcp, allow_only(&["web"]), echo_server("db").await);
    let web = client(ca.identity("web"), Protocol::Tcp, vec![target("db", &[db.address("public").await])]);
    let address = web.address("db").await;
    web.change_listener(|listener| listener.max_connections = 2);
    web.wait_applied().await;
    let mut open = vec![read_greeting(address, 2).await, read_greeting(address, 2).await];
    assert!(open.iter().all(|(_, greeting)| greeting == "db"));
    assert_eq!(read_greeting(address, 2).await.1, "");
    assert!(tribune_telemetry::metrics::has_counter("limits.exceeded", &[("limit", "proxy.connections")]));
    open.clear();
    let eventually = async { while read_greeting(address, 2).await.1.is_empty() {} };
    timeout(TEST_TIMEOUT, eventually).await.expect("a connection is accepted again");
}

#[tokio::test]
async fn mesh_entry_restricts_tls_versions_and_ciphers() {
    let ca = TestCa::new(DOMAIN);
    let db = server(ca.identity("db"), Protocol::Tcp, allow_only(&["web"]), echo_server("db").await);
    let web = client(ca.identity("web"), Protocol::Tcp, vec![target("db", &[db.address("public").await])]);
    let address = web.address("db").await;
    let suites = ["TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"];
    let only = |suite: &str| serde_json::json!({ "TLSMaxVersion": "TLSv1_2", "CipherSuites": [suite] });
    // Each case has db's incoming settings, web's outgoing settings, and whether the handshake
    // succeeds.
    let cases = [
        (serde_json::json!({}), serde_json::json!({}), true),
        (serde_json::json!({ "TLSMinVersion": "TLSv1_3" }), serde_json::json!({ "TLSMaxVersion": "TLSv1_2" }), false),
        (serde_json::json!({ "TLSMinVersion": "TLSv1_1" }), serde_json::json!({ "TLSMaxVersion": "TLSv1_2" }), true),
        (only(suites[0]), only(suites[0]), true),
        (only(suites[0]), only(suites[1]), false),
        // Unsupported versions and cipher suites allow no connection.
        (serde_json::json!({ "TLSMaxVersion": "TLSv1_1" }), serde_json::json!({}), false),
        (only("TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA"), serde_json::json!({}), false),
        (serde_json::json!({}), serde_json::json!({}), true),
    ];
    for (incoming, outgoing, connects) in cases {
        let entry = |direction: &str, bounds: &serde_json::Value| {
            Some(mesh(serde_json::json!({ "Kind": "mesh", "TLS": { direction: bounds } })))
        };
        db.change(|state| state.mesh = entry("Incoming", &incoming));
        web.change(|state| state.mesh = entry("Outgoing", &outgoing));
        db.wait_applied().await;
        web.wait_applied().await;
        assert_eq!(read_greeting(address, 2).await.1 == "db", connects, "{incoming} {outgoing}");
    }
}
