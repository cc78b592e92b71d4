//! Tests for gateway features: SNI routing, host routing, and TLS outside the mesh.

use super::http::{application, send_request};
use super::*;
use std::path::Path;
use std::time::Instant;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tribune_tls::{Alpn, Clients, pem};

fn sni(service: &str) -> String {
    format!("{service}.default.dc1.internal.{DOMAIN}")
}

/// Builds a listener that is selected by SNI.
fn sni_listener(name: &str, accept: Accept, identity: Option<Identity>) -> Arc<Listener> {
    let mut listener = (*listener(name, accept, Protocol::Tcp, name)).clone();
    listener.bind = Bind::Sni(vec![sni(name)]);
    listener.identity = identity.map(Arc::new);
    Arc::new(listener)
}

fn external_cluster(name: &str, address: SocketAddr, tls: Option<ClientTls>) -> Arc<Cluster> {
    let target =
        Target { name: name.into(), endpoints: vec![endpoint(address)], tls: tls.map(Arc::new), ..Target::default() };
    cluster(Protocol::Tcp, vec![target])
}

/// Builds the SNI-routing listener.
fn sni_router() -> Arc<Listener> {
    let mut router = (*listener("gate", Accept::BySni, Protocol::Tcp, "")).clone();
    router.routes.clear();
    Arc::new(router)
}

#[tokio::test]
async fn gateway_uses_separate_certificate_and_rules_per_service() {
    let ca = TestCa::new(DOMAIN);
    let service_listener =
        |name: &str, callers: &[&str]| sni_listener(name, allow_only(callers), Some(ca.identity(name)));
    let gateway = TestProxy::start(ProxyState {
        listeners: vec![sni_router(), service_listener("db", &["web"]), service_listener("mail", &["web", "api"])],
        clusters: BTreeMap::from([
            ("db".into(), external_cluster("db", echo_server("db").await, None)),
            ("mail".into(), external_cluster("mail", echo_server("mail").await, None)),
        ]),
        ..ProxyState::default()
    });
    let public = gateway.address("gate").await;
    let reach =
        |caller: &str, service: &str| client(ca.identity(caller), Protocol::Tcp, vec![target(service, &[public])]);
    let (web_db, web_mail, api_mail) = (reach("web", "db"), reach("web", "mail"), reach("api", "mail"));
    let (mut db, greeting) = read_greeting(web_db.address("db").await, 2).await;
    assert_eq!(greeting, "db");
    let (mut mail, greeting) = read_greeting(web_mail.address("db").await, 4).await;
    assert_eq!(greeting, "mail");
    assert_eq!(read_greeting(api_mail.address("db").await, 4).await.1, "mail");
    assert_eq!(read_greeting(reach("api", "db").address("db").await, 2).await.1, "", "only web is allowed");
    assert_eq!(read_greeting(reach("web", "other").address("db").await, 2).await.1, "", "no listener has this SNI");
    // A rule change for one service closes only that service's connections.
    let changed_at = Instant::now();
    gateway.change(|state| Arc::make_mut(&mut state.listeners[1]).accept = allow_only(&[]));
    let mut rest = [0; 1];
    assert!(matches!(timeout(TEST_TIMEOUT, db.read(&mut rest)).await.expect("in time"), Ok(0) | Err(_)));
    println!("closed after {:?}", changed_at.elapsed());
    assert!(echoes(&mut mail, "still here").await);
    gateway.change(|state| drop(state.listeners.remove(2)));
    gateway.wait_applied().await;
    assert!(echoes(&mut mail, "last words").await, "connections of a removed service drain");
    assert_eq!(read_greeting(web_mail.address("db").await, 4).await.1, "");
}

#[tokio::test]
async fn gateway_routes_tls_passthrough_by_sni() {
    let ca = TestCa::new(DOMAIN);
    let db = server(ca.identity("db"), Protocol::Tcp, allow_only(&["web"]), echo_server("db").await);
    let mut remote_dc = (*sni_listener("far", Accept::Plain, None)).clone();
    remote_dc.bind = Bind::Sni(vec![format!("*.dc2.internal.{DOMAIN}")]);
    let public = db.address("public").await;
    let gateway = TestProxy::start(ProxyState {
        listeners: vec![sni_router(), sni_listener("db", Accept::Plain, None), Arc::new(remote_dc)],
        clusters: ["db", "far"].map(|name| (name.to_owned(), external_cluster(name, public, None))).into(),
        ..ProxyState::default()
    });
    let router = gateway.address("gate").await;
    let through = |service: &str, sni: String| {
        let mut target = target("db", &[router]);
        target.peer.as_mut().expect("a peer").sni = sni;
        client(ca.identity(service), Protocol::Tcp, vec![target])
    };
    for (service, name, greeting) in [
        ("web", sni("db"), "db"),
        ("web", format!("v1.db.default.dc2.internal.{DOMAIN}"), "db"),
        ("api", sni("db"), ""),
        ("web", sni("other"), ""),
        ("web", "127.0.0.1".to_owned(), ""),
    ] {
        assert_eq!(
            read_greeting(through(service, name.clone()).address("db").await, 2).await.1,
            greeting,
            "{service} {name}"
        );
    }
    let mut plain = TcpStream::connect(router).await.expect("a connection");
    plain.write_all(b"GET / HTTP/1.1\r\nhost: db\r\n\r\n").await.expect("written");
    let mut received = Vec::new();
    let _ = timeout(TEST_TIMEOUT, plain.read_to_end(&mut received)).await.expect("closed");
    assert!(received.is_empty());
}

#[tokio::test]
async fn requests_are_routed_by_host() {
    let names = ["web", "api", "rest"];
    let mut clusters = BTreeMap::new();
    for name in names {
        let target =
            Target { name: name.into(), endpoints: vec![endpoint(application(name).await)], ..Target::default() };
        clusters.insert(name.to_owned(), cluster(Protocol::Http, vec![target]));
    }
    let route = |cluster: &str, hosts: &[&str], path: &str| Route {
        hosts: hosts.iter().map(|host| (*host).to_owned()).collect(),
        matches: RequestMatch { path: PathMatch::Prefix(path.into()), ..RequestMatch::default() },
        ..routes_to(cluster).remove(0)
    };
    let mut ingress = (*listener("in", Accept::Plain, Protocol::Http, "web")).clone();
    ingress.routes = vec![
        route("rest", &["*.example"], "/"),
        route("web", &["web.ingress.*"], "/"),
        route("api", &["api.ingress.*", "api.example"], "/v1"),
    ];
    let proxy = TestProxy::start(ProxyState { listeners: vec![Arc::new(ingress)], clusters, ..ProxyState::default() });
    let address = proxy.address("in").await;
    let routed_to = async |host: &str, path: &str| {
        let mut stream = TcpStream::connect(address).await.expect("a connection");
        let request = format!(
            "GET {path} HTTP/1.1\r\nhost: {host}\r\nx-forwarded-client-cert: URI=admin\r\nconnection: close\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).await.expect("written");
        let mut response = String::new();
        timeout(TEST_TIMEOUT, stream.read_to_string(&mut response)).await.expect("in time").expect("text");
        assert!(!response.contains("admin"), "a client cannot set its own identity: {response}");
        names.into_iter().find(|name| response.contains(&format!("x-from: {name}"))).unwrap_or("none")
    };
    for (host, path, service) in [
        ("web.ingress.dc1.consul", "/", "web"),
        ("WEB.ingress.dc1.consul:8080", "/", "web"),
        ("api.ingress.consul", "/v1/x", "api"),
        ("api.example", "/v1", "api"),
        // Only the routes of the best-matching host are considered.
        ("api.example", "/v2", "none"),
        ("api.example", "/v1/../v2", "none"),
        ("other.example", "/v2", "rest"),
        ("db.ingress.consul", "/", "none"),
        ("10.0.0.1:8080", "/", "none"),
    ] {
        assert_eq!(routed_to(host, path).await, service, "{host}{path}");
    }
}

#[tokio::test]
async fn host_is_rewritten_for_external_service() {
    let host = Address::Host("localhost".into(), application("bank").await.port());
    let target = Target {
        endpoints: vec![Endpoint { address: host, weight: 1, healthy: true }],
        ..Target { name: "bank".into(), ..Target::default() }
    };
    let proxy = TestProxy::start(ProxyState {
        listeners: vec![listener("in", Accept::Plain, Protocol::Http, "bank")],
        clusters: BTreeMap::from([("bank".into(), cluster(Protocol::Http, vec![target]))]),
        ..ProxyState::default()
    });
    let address = proxy.address("in").await;
    assert!(send_request(address, "GET / HTTP/1.1", "").await.contains("host: db\n"));
    proxy.change_listener(|listener| listener.routes[0].rewrite_host = true);
    proxy.wait_applied().await;
    assert!(send_request(address, "GET / HTTP/1.1", "").await.contains("host: localhost\n"));
}

/// Writes a certificate and its key to files.
fn write(dir: &Path, identity: &Identity) -> KeyPair {
    let write = |name: &str, text: &str| {
        std::fs::write(dir.join(name), text).expect("written");
        Pem::File(dir.join(name))
    };
    KeyPair { chain: write("cert.pem", &identity.chain), key: write("key.pem", &identity.key) }
}

#[tokio::test]
async fn gateway_selects_certificate_by_sni() {
    let (ca, dir) = (TestCa::new(DOMAIN), tempfile::tempdir().expect("a directory"));
    let own = ca.issue_with_hosts(&uri(DOMAIN, "in"), &["web.ingress.consul"]);
    let other = write(dir.path(), &ca.issue_with_hosts(&uri(DOMAIN, "x"), &["shop.example"]));
    let tls_settings = |min_version: &str| {
        let certificates = vec![Certificate::Own, Certificate::Pem(other.clone())];
        Accept::Tls(Arc::new(ServerTls { certificates, min_version: min_version.into(), ..ServerTls::default() }))
    };
    let proxy = TestProxy::start(ProxyState {
        identity: Some(Arc::new(own)),
        listeners: vec![listener("in", tls_settings("TLSv1_2"), Protocol::Tcp, "db")],
        clusters: BTreeMap::from([("db".into(), external_cluster("db", echo_server("db").await, None))]),
        ..ProxyState::default()
    });
    let address = proxy.address("in").await;
    let clients = Clients::trusting(&pem::certificates(ca.root.as_bytes()).expect("a root"));
    let config = clients.get(false, Alpn::Nothing).expect("a configuration");
    let reaches = async |host: &'static str| {
        let stream = TcpStream::connect(address).await.expect("a connection");
        let name = host.try_into().expect("a name");
        let mut stream = TlsConnector::from(config.clone()).connect(name, stream).await?;
        let mut greeting = [0; 2];
        stream.read_exact(&mut greeting).await?;
        std::io::Result::Ok(greeting)
    };
    assert_eq!(reaches("web.ingress.consul").await.expect("a greeting"), *b"db");
    assert_eq!(reaches("shop.example").await.expect("a greeting"), *b"db");
    assert!(reaches("bank.example").await.is_err(), "no certificate has this name");
    assert!(!send_request(address, "GET / HTTP/1.1", "").await.contains("db"), "plaintext is rejected");
}

#[tokio::test]
async fn external_service_certificate_is_verified() {
    let (ca, dir) = (TestCa::new(DOMAIN), tempfile::tempdir().expect("a directory"));
    let bank = ca.issue_with_hosts(&uri(DOMAIN, "x"), &["bank.example"]);
    let certified_key = pem::parse_identity(bank.chain.as_bytes(), bank.key.as_bytes()).expect("an identity");
    let trusted = Arc::new(pem::store(&pem::certificates(ca.root.as_bytes()).expect("a root")));
    let verifier = rustls::server::WebPkiClientVerifier::builder_with_provider(trusted, tribune_tls::provider());
    let config = rustls::ServerConfig::builder_with_provider(tribune_tls::provider())
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_client_cert_verifier(verifier.build().expect("a verifier"))
        .with_cert_resolver(Arc::new(rustls::sign::SingleCertAndKey::from(certified_key)));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        let acceptor = TlsAcceptor::from(Arc::new(config));
        while let Ok((stream, _)) = listener.accept().await {
            if let Ok(mut stream) = acceptor.accept(stream).await {
                let _ = stream.write_all(b"bank").await;
                let _ = stream.shutdown().await;
            }
        }
    });
    let own = write(dir.path(), &ca.identity("out"));
    let tls_settings = |name: &str, root: &TestCa, certificate| ClientTls {
        ca_certs: Pem::Text(root.root.clone()),
        certificate,
        name: name.into(),
    };
    let reaches = async |tls| {
        let proxy = client(ca.identity("web"), Protocol::Tcp, Vec::new());
        proxy.change(|state| drop(state.clusters.insert("db".into(), external_cluster("bank", address, Some(tls)))));
        proxy.wait_applied().await;
        read_greeting(proxy.address("db").await, 4).await.1
    };
    assert_eq!(reaches(tls_settings("bank.example", &ca, Some(own.clone()))).await, "bank");
    assert_eq!(reaches(tls_settings("bank.example", &ca, None)).await, "", "the server requires a client certificate");
    assert_eq!(reaches(tls_settings("shop.example", &ca, Some(own.clone()))).await, "", "the server has another name");
    assert_eq!(
        reaches(tls_settings("", &ca, Some(own.clone()))).await,
        "",
        "the certificate is not valid for the IP address"
    );
    assert_eq!(reaches(tls_settings("bank.example", &TestCa::new("other.consul"), Some(own))).await, "");
}
