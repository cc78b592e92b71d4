//! Test harness: proxies on loopback with a test CA, one in front of a service and one in front of
//! its client.

mod gateways;
mod http;
mod http2;
mod identities;
mod load;
mod tcp;
mod tokens;

use crate::Proxy;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::timeout;
use tribune_mesh::ConfigEntry;
use tribune_mesh::entries::MeshDefaults;
use tribune_mesh::proxy_state::*;
use tribune_tls::x509::{Issuer, Key, Request, Usage, encode_pem};

/// The trust domain of most tests.
pub const DOMAIN: &str = "11111111-2222-3333-4444-555555555555.consul";

/// Upper bound for any wait in these tests.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// A CA that issues mesh certificates.
pub struct TestCa {
    domain: String,
    issuer: Issuer,
    pub root: String,
}

impl TestCa {
    pub fn new(domain: &str) -> TestCa {
        let (key, _) = Key::generate().expect("a key");
        let now = chrono::Utc::now().timestamp();
        let request = Request {
            common_name: "Mesh CA".into(),
            uris: vec![format!("spiffe://{domain}")],
            ..Request::new(Usage::Authority(None), now - 60, now + 3600)
        };
        let root = request.self_signed(&key).expect("a certificate");
        let issuer = Issuer::new(&root, key).expect("a CA");
        TestCa { domain: domain.into(), issuer, root: encode_pem("CERTIFICATE", &root) }
    }

    /// Issues the identity of a service that trusts only this CA.
    pub fn identity(&self, service: &str) -> Identity {
        self.issue(&uri(&self.domain, service))
    }

    /// Issues an identity with any URI.
    pub fn issue(&self, uri: &str) -> Identity {
        self.issue_with_hosts(uri, &[])
    }

    /// Issues an identity with a URI and DNS names.
    pub fn issue_with_hosts(&self, uri: &str, hosts: &[&str]) -> Identity {
        let (key, key_pem) = Key::generate().expect("a key");
        let now = chrono::Utc::now().timestamp();
        let dns = hosts.iter().map(|host| (*host).to_owned()).collect();
        let request = Request { uris: vec![uri.into()], dns, ..Request::new(Usage::Mesh, now - 60, now + 3600) };
        let leaf = self.issuer.issue(&request, key.public()).expect("a certificate");
        let roots = BTreeMap::from([(self.domain.clone(), vec![self.root.clone()])]);
        Identity { chain: encode_pem("CERTIFICATE", &leaf), key: key_pem, roots }
    }
}

pub fn uri(domain: &str, service: &str) -> String {
    format!("spiffe://{domain}/ns/default/dc/dc1/svc/{service}")
}

/// A proxy whose state can be changed.
pub struct TestProxy {
    state: watch::Sender<Arc<ProxyState>>,
    pub proxy: Proxy,
}

impl TestProxy {
    pub fn start(state: ProxyState) -> TestProxy {
        let (state, receiver) = watch::channel(Arc::new(state));
        TestProxy { proxy: Proxy::start("test", receiver, 7), state }
    }

    pub fn change(&self, change: impl FnOnce(&mut ProxyState)) {
        self.state.send_modify(|state| change(Arc::make_mut(state)));
    }

    /// Changes the first listener.
    pub fn change_listener(&self, change: impl FnOnce(&mut Listener)) {
        self.change(|state| change(Arc::make_mut(&mut state.listeners[0])));
    }

    pub fn change_cluster(&self, name: &str, change: impl FnOnce(&mut Cluster)) {
        self.change(|state| change(Arc::make_mut(state.clusters.get_mut(name).expect("a cluster"))));
    }

    /// Waits until the proxy has applied the last change.
    pub async fn wait_applied(&self) {
        let (expected, mut status) = (self.state.borrow().clone(), self.proxy.status());
        let applied = status.wait_for(|status| Arc::ptr_eq(&status.applied, &expected));
        timeout(TEST_TIMEOUT, applied).await.expect("in time").expect("the proxy runs");
    }

    /// Waits until a listener is bound and returns its address.
    pub async fn address(&self, name: &str) -> SocketAddr {
        let mut status = self.proxy.status();
        let found = timeout(TEST_TIMEOUT, status.wait_for(|status| status.listening.contains_key(name))).await;
        found.expect("it listens in time").expect("the proxy runs").listening[name].expect("an address")
    }
}

/// Returns a unique loopback address with an ephemeral port.
pub fn unique_bind() -> Bind {
    static NEXT: AtomicU16 = AtomicU16::new(1);
    let [high, low] = NEXT.fetch_add(1, Relaxed).to_be_bytes();
    Bind::Tcp((Ipv4Addr::new(127, 78, high, low), 0).into())
}

pub fn routes_to(cluster: &str) -> Vec<Route> {
    vec![Route { splits: vec![Split { cluster: cluster.into(), weight: 1, ..Split::default() }], ..Route::default() }]
}

pub fn listener(name: &str, accept: Accept, protocol: Protocol, cluster: &str) -> Arc<Listener> {
    Arc::new(Listener {
        name: name.into(),
        bind: unique_bind(),
        identity: None,
        accept,
        protocol,
        routes: routes_to(cluster),
        max_connections: 0,
        handshake_timeout: Duration::from_secs(5),
    })
}

pub fn endpoint(address: SocketAddr) -> Endpoint {
    Endpoint { address: Address::Tcp(address), weight: 1, healthy: true }
}

pub fn cluster(protocol: Protocol, targets: Vec<Target>) -> Arc<Cluster> {
    Arc::new(Cluster {
        targets: targets.into_iter().map(Arc::new).collect(),
        protocol,
        connect_timeout: Duration::from_secs(5),
        balance: Balance::default(),
        limits: Limits::default(),
        ejection: None,
    })
}

/// Builds a target whose instances are the given sidecar proxies.
pub fn target(service: &str, proxies: &[SocketAddr]) -> Target {
    let peer = Peer { sni: format!("{service}.default.dc1.internal.{DOMAIN}"), ids: vec![uri(DOMAIN, service)] };
    Target {
        name: service.into(),
        peer: Some(peer),
        endpoints: proxies.iter().copied().map(endpoint).collect(),
        ..Target::default()
    }
}

pub fn rule(service: Option<&str>, verdict: Verdict) -> Rule {
    let source = Source { trust_domain: DOMAIN.into(), service: service.map(Into::into) };
    Rule { name: format!("{} => db", service.unwrap_or("*")), source, verdict }
}

/// Parses a `mesh` entry.
pub fn mesh(entry: serde_json::Value) -> Arc<MeshDefaults> {
    let entry = ConfigEntry::read(entry).expect("an entry");
    Arc::new(MeshDefaults::of(&entry).expect("a mesh entry").clone())
}

/// Allows only these services.
pub fn allow_only(services: &[&str]) -> Accept {
    let rules = services.iter().map(|service| rule(Some(service), Verdict::Always(Action::Allow))).collect();
    Accept::Mesh(Arc::new(Rules { rules, default: Action::Deny }))
}

/// Starts the proxy in front of an application.
pub fn server(identity: Identity, protocol: Protocol, accept: Accept, application: SocketAddr) -> TestProxy {
    let local = Target { name: "local_app".into(), endpoints: vec![endpoint(application)], ..Target::default() };
    TestProxy::start(ProxyState {
        identity: Some(Arc::new(identity)),
        listeners: vec![listener("public", accept, protocol, "local_app")],
        clusters: BTreeMap::from([("local_app".into(), cluster(protocol, vec![local]))]),
        access_log: true,
        ..ProxyState::default()
    })
}

/// Starts the proxy of a client that calls `db`.
pub fn client(identity: Identity, protocol: Protocol, targets: Vec<Target>) -> TestProxy {
    TestProxy::start(ProxyState {
        identity: Some(Arc::new(identity)),
        listeners: vec![listener("db", Accept::Plain, protocol, "db")],
        clusters: BTreeMap::from([("db".into(), cluster(protocol, targets))]),
        access_log: true,
        ..ProxyState::default()
    })
}

/// Starts a server that sends its name and then echoes its input.
pub async fn echo_server(name: &'static str) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut read, mut write) = stream.split();
                write.write_all(name.as_bytes()).await?;
                tokio::io::copy(&mut read, &mut write).await?;
                write.shutdown().await
            });
        }
    });
    address
}

/// Connects and reads the greeting, which is empty if the connection is closed first.
pub async fn read_greeting(address: SocketAddr, length: usize) -> (TcpStream, String) {
    let mut stream = TcpStream::connect(address).await.expect("a connection");
    let mut greeting = Vec::new();
    let _ = timeout(TEST_TIMEOUT, (&mut stream).take(length as u64).read_to_end(&mut greeting)).await.expect("in time");
    (stream, String::from_utf8(greeting).expect("text"))
}

/// Sends a string and returns whether it is echoed.
pub async fn echoes(stream: &mut TcpStream, word: &str) -> bool {
    let mut received = vec![0; word.len()];
    let round_trip = async {
        stream.write_all(word.as_bytes()).await?;
        stream.read_exact(&mut received).await
    };
    timeout(TEST_TIMEOUT, round_trip).await.expect("in time").is_ok() && received == word.as_bytes()
}
