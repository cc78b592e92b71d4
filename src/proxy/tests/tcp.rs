//! Tests for TCP proxying.

use super::*;
use std::time::Instant;

async fn is_closed_by_peer(stream: &mut TcpStream) -> bool {
    let mut rest = [0; 1];
    matches!(timeout(TEST_TIMEOUT, stream.read(&mut rest)).await.expect("in time"), Ok(0) | Err(_))
}

#[tokio::test]
async fn allowed_caller_reaches_a_server_first_protocol() {
    let ca = TestCa::new(DOMAIN);
    let db = server(ca.identity("db"), Protocol::Tcp, allow_only(&["web"]), echo_server("db").await);
    let public = db.address("public").await;
    let web = client(ca.identity("web"), Protocol::Tcp, vec![target("db", &[public])]);
    let (mut stream, greeting) = read_greeting(web.address("db").await, 2).await;
    assert_eq!(greeting, "db");
    assert!(echoes(&mut stream, "hello").await);
    let other = client(ca.identity("other"), Protocol::Tcp, vec![target("db", &[public])]);
    assert_eq!(read_greeting(other.address("db").await, 2).await.1, "", "other is not allowed");
}

#[tokio::test]
async fn rule_change_closes_only_denied_connections_within_100_ms() {
    let ca = TestCa::new(DOMAIN);
    let db = server(ca.identity("db"), Protocol::Tcp, allow_only(&["web", "api"]), echo_server("db").await);
    let public = db.address("public").await;
    let start = |name| client(ca.identity(name), Protocol::Tcp, vec![target("db", &[public])]);
    let (web, api) = (start("web"), start("api"));
    let mut allowed = read_greeting(api.address("db").await, 2).await.0;
    let mut times = Vec::new();
    for _ in 0..5 {
        let (mut stream, greeting) = read_greeting(web.address("db").await, 2).await;
        assert_eq!(greeting, "db", "allowed again");
        let changed_at = Instant::now();
        db.change_listener(|listener| listener.accept = allow_only(&["api"]));
        assert!(is_closed_by_peer(&mut stream).await);
        times.push(changed_at.elapsed());
        assert!(echoes(&mut allowed, "still here").await);
        db.change_listener(|listener| listener.accept = allow_only(&["web", "api"]));
        db.wait_applied().await;
    }
    // Take the minimum, to exclude delays from a busy machine.
    let least = times.into_iter().min().expect("five");
    assert!(least < Duration::from_millis(100), "{least:?}");
}

#[tokio::test]
async fn failover_target_is_unused_while_a_primary_is_healthy() {
    let ca = TestCa::new(DOMAIN);
    let start = async |name, service: &str| {
        let proxy = server(ca.identity(service), Protocol::Tcp, allow_only(&["web"]), echo_server(name).await);
        (proxy.address("public").await, proxy)
    };
    let ((one, _one), (two, _two), (spare, _spare)) =
        (start("1", "db").await, start("2", "db").await, start("3", "spare").await);
    let targets = vec![target("db", &[one, two]), target("spare", &[spare])];
    let web = client(ca.identity("web"), Protocol::Tcp, targets);
    let address = web.address("db").await;
    let healthy = |states: [bool; 2]| {
        web.change_cluster("db", |cluster| {
            let target = Arc::make_mut(&mut cluster.targets[0]);
            target.endpoints.iter_mut().zip(states).for_each(|(endpoint, healthy)| endpoint.healthy = healthy);
        });
    };
    let reached = async || {
        let mut names = std::collections::BTreeSet::new();
        for _ in 0..60 {
            names.insert(read_greeting(address, 1).await.1);
        }
        names.into_iter().collect::<String>()
    };
    assert_eq!(reached().await, "12");
    healthy([false, true]);
    web.wait_applied().await;
    assert_eq!(reached().await, "2", "half of the instances are enough");
    healthy([false, false]);
    web.wait_applied().await;
    assert_eq!(reached().await, "3");
    healthy([true, false]);
    web.wait_applied().await;
    assert_eq!(reached().await, "1", "traffic fails back");
}

#[tokio::test]
async fn unreachable_instance_is_skipped() {
    let ca = TestCa::new(DOMAIN);
    let db = server(ca.identity("db"), Protocol::Tcp, allow_only(&["web"]), echo_server("db").await);
    let closed_port = TcpListener::bind("127.0.0.1:0").await.expect("a port").local_addr().expect("an address");
    let targets = vec![target("db", &[closed_port, db.address("public").await])];
    let web = client(ca.identity("web"), Protocol::Tcp, targets);
    let address = web.address("db").await;
    for _ in 0..20 {
        assert_eq!(read_greeting(address, 2).await.1, "db");
    }
}

#[tokio::test]
async fn stopping_proxy_drains_connections() {
    let ca = TestCa::new(DOMAIN);
    let db = server(ca.identity("db"), Protocol::Tcp, allow_only(&["web"]), echo_server("db").await);
    let targets = vec![target("db", &[db.address("public").await])];
    let web = client(ca.identity("web"), Protocol::Tcp, targets);
    let address = web.address("db").await;
    let (mut stream, _) = read_greeting(address, 2).await;
    let stopping = tokio::spawn(web.proxy.stop(TEST_TIMEOUT));
    while TcpStream::connect(address).await.is_ok() {
        tokio::task::yield_now().await;
    }
    assert!(echoes(&mut stream, "last words").await && !stopping.is_finished());
    drop(stream);
    timeout(TEST_TIMEOUT, stopping).await.expect("in time").expect("no panic");
    // Without a grace period, connections are closed.
    let web = client(ca.identity("web"), Protocol::Tcp, vec![target("db", &[db.address("public").await])]);
    let (mut stream, _) = read_greeting(web.address("db").await, 2).await;
    web.proxy.stop(Duration::ZERO).await;
    assert!(is_closed_by_peer(&mut stream).await);
}

#[tokio::test]
async fn unix_sockets_work_at_both_ends() {
    let ca = TestCa::new(DOMAIN);
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("app.sock");
    let application = tokio::net::UnixListener::bind(&path).expect("a socket");
    tokio::spawn(async move {
        let (mut stream, _) = application.accept().await?;
        stream.write_all(b"unix").await
    });
    let db = server(ca.identity("db"), Protocol::Tcp, allow_only(&["web"]), ([127, 0, 0, 1], 1).into());
    db.change_cluster("local_app", |cluster| {
        Arc::make_mut(&mut cluster.targets[0]).endpoints[0].address = Address::Unix(path.clone());
    });
    db.wait_applied().await;
    let web = client(ca.identity("web"), Protocol::Tcp, vec![target("db", &[db.address("public").await])]);
    let upstream = directory.path().join("db.sock");
    web.change_listener(|listener| listener.bind = Bind::Unix(upstream.clone(), 0o600));
    let mut status = web.proxy.status();
    let is_unix = |status: &crate::Status| status.listening.get("db") == Some(&None);
    timeout(TEST_TIMEOUT, status.wait_for(is_unix)).await.expect("in time").expect("it runs");
    let mut stream = tokio::net::UnixStream::connect(&upstream).await.expect("a connection");
    let mut text = String::new();
    timeout(TEST_TIMEOUT, stream.read_to_string(&mut text)).await.expect("in time").expect("text");
    assert_eq!(text, "unix");
}
