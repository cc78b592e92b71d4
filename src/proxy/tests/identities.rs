//! Tests for mTLS verification, handshake timeouts and connection limits.

use super::*;

#[tokio::test]
async fn a_root_vouches_for_its_own_trust_domain_alone() {
    let (authority, foreign) = (Authority::new(DOMAIN), Authority::new("other.consul"));
    let db = server(authority.identity("db"), Protocol::Tcp, only(&["web"]), parrot("db").await);
    let public = db.address("public").await;
    let reaches = async |mut identity: Identity| {
        identity.roots = authority.identity("web").roots;
        let side = client(identity, Protocol::Tcp, vec![target("db", &[public])]);
        greeted(side.address("db").await, 2).await.1 == "db"
    };
    assert!(reaches(authority.identity("web")).await);
    assert!(!reaches(foreign.identity("web")).await, "a valid certificate from an untrusted domain");
    assert!(!reaches(foreign.signed(&uri(DOMAIN, "web"))).await, "a local identity signed by a foreign root");
    assert!(!reaches(authority.signed(&uri("other.consul", "web"))).await, "a foreign identity signed by the local root");
    // A peer's roots are trusted for the peer's own domain.
    db.change(|state| {
        let identity = Arc::make_mut(state.identity.as_mut().expect("an identity"));
        identity.roots.insert("other.consul".into(), vec![foreign.root.clone()]);
        let mut rule = rule(Some("web"), Verdict::Always(Action::Allow));
        rule.source.trust_domain = "other.consul".into();
        let rules = Rules { rules: vec![rule], default: Action::Deny };
        Arc::make_mut(&mut state.listeners[0]).accept = Accept::Mesh(Arc::new(rules));
    });
    let patiently = async { while !reaches(foreign.identity("web")).await {} };
    timeout(PATIENCE, patiently).await.expect("the peer is let in");
    assert!(!reaches(authority.identity("web")).await);
    assert!(!reaches(foreign.signed(&uri(DOMAIN, "web"))).await);
}

#[tokio::test]
async fn nothing_is_sent_to_an_instance_that_is_another_service() {
    let authority = Authority::new(DOMAIN);
    let evil = server(authority.identity("evil"), Protocol::Tcp, only(&["web"]), parrot("evil").await);
    let web = client(authority.identity("web"), Protocol::Tcp, vec![target("db", &[evil.address("public").await])]);
    assert_eq!(greeted(web.address("db").await, 4).await.1, "");
}

#[tokio::test]
async fn who_does_not_say_who_he_is_in_time_is_dropped() {
    let authority = Authority::new(DOMAIN);
    let db = server(authority.identity("db"), Protocol::Tcp, only(&["web"]), parrot("db").await);
    db.listener(|listener| listener.handshake_timeout = Duration::from_millis(50));
    db.settled().await;
    let public = db.address("public").await;
    let ends = async |hello: &[u8]| {
        let mut stream = TcpStream::connect(public).await.expect("a connection");
        stream.write_all(hello).await.expect("written");
        let mut said = Vec::new();
        let _ = timeout(PATIENCE, stream.read_to_end(&mut said)).await.expect("closed in time");
    };
    ends(b"").await;
    ends(b"\x16\x03\x01\x02\x00\x01").await;
    ends(b"GET / HTTP/1.1\r\n\r\n").await;
    assert!(tribune_telemetry::metrics::has_counter("limits.exceeded", &[("limit", "proxy.handshake_time")]));
}

#[tokio::test]
async fn a_listener_has_so_many_connections() {
    let authority = Authority::new(DOMAIN);
    let db = server(authority.identity("db"), Protocol::Tcp, only(&["web"]), parrot("db").await);
    let web = client(authority.identity("web"), Protocol::Tcp, vec![target("db", &[db.address("public").await])]);
    let address = web.address("db").await;
    web.listener(|listener| listener.max_connections = 2);
    web.settled().await;
    let mut kept = vec![greeted(address, 2).await, greeted(address, 2).await];
    assert!(kept.iter().all(|(_, greeting)| greeting == "db"));
    assert_eq!(greeted(address, 2).await.1, "");
    assert!(tribune_telemetry::metrics::has_counter("limits.exceeded", &[("limit", "proxy.connections")]));
    kept.clear();
    let patiently = async { while greeted(address, 2).await.1.is_empty() {} };
    timeout(PATIENCE, patiently).await.expect("a connection is accepted again");
}

#[tokio::test]
async fn the_mesh_entry_bounds_the_tls_between_proxies() {
    let authority = Authority::new(DOMAIN);
    let db = server(authority.identity("db"), Protocol::Tcp, only(&["web"]), parrot("db").await);
    let web = client(authority.identity("web"), Protocol::Tcp, vec![target("db", &[db.address("public").await])]);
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
    for (incoming, outgoing, meet) in cases {
        let entry = |direction: &str, bounds: &serde_json::Value| {
            Some(mesh(serde_json::json!({ "Kind": "mesh", "TLS": { direction: bounds } })))
        };
        db.change(|state| state.mesh = entry("Incoming", &incoming));
        web.change(|state| state.mesh = entry("Outgoing", &outgoing));
        db.settled().await;
        web.settled().await;
        assert_eq!(greeted(address, 2).await.1 == "db", meet, "{incoming} {outgoing}");
    }
}
