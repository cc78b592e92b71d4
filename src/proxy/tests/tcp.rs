//! Tests for TCP proxying.

use super::*;
use std::time::Instant;

async fn ends(stream: &mut TcpStream) -> bool {
    let mut rest = [0; 1];
    matches!(timeout(PATIENCE, stream.read(&mut rest)).await.expect("in time"), Ok(0) | Err(_))
}

#[tokio::test]
async fn callers_that_are_allowed_reach_a_service_that_speaks_first() {
    let authority = Authority::new(DOMAIN);
    let db = server(authority.identity("db"), Protocol::Tcp, only(&["web"]), parrot("db").await);
    let public = db.address("public").await;
    let web = client(authority.identity("web"), Protocol::Tcp, vec![target("db", &[public])]);
    let (mut stream, greeting) = greeted(web.address("db").await, 2).await;
    assert_eq!(greeting, "db");
    assert!(repeats(&mut stream, "hello").await);
    let other = client(authority.identity("other"), Protocol::Tcp, vec![target("db", &[public])]);
    assert_eq!(greeted(other.address("db").await, 2).await.1, "", "other is not allowed");
}

#[tokio::test]
async fn a_new_rule_closes_connections_within_a_tenth_of_a_second_and_no_others() {
    let authority = Authority::new(DOMAIN);
    let db = server(authority.identity("db"), Protocol::Tcp, only(&["web", "api"]), parrot("db").await);
    let public = db.address("public").await;
    let start = |name| client(authority.identity(name), Protocol::Tcp, vec![target("db", &[public])]);
    let (web, api) = (start("web"), start("api"));
    let mut kept = greeted(api.address("db").await, 2).await.0;
    let mut times = Vec::new();
    for _ in 0..5 {
        let (mut stream, greeting) = greeted(web.address("db").await, 2).await;
        assert_eq!(greeting, "db", "allowed again");
        let changed = Instant::now();
        db.listener(|listener| listener.accept = only(&["api"]));
        assert!(ends(&mut stream).await);
        times.push(changed.elapsed());
        assert!(repeats(&mut kept, "still here").await);
        db.listener(|listener| listener.accept = only(&["web", "api"]));
        db.settled().await;
    }
    // Take the minimum, to exclude delays from a busy machine.
    let least = times.into_iter().min().expect("five");
    assert!(least < Duration::from_millis(100), "{least:?}");
}

#[tokio::test]
async fn another_service_gets_nothing_while_an_instance_is_healthy() {
    let authority = Authority::new(DOMAIN);
    let start = async |name, service: &str| {
        let side = server(authority.identity(service), Protocol::Tcp, only(&["web"]), parrot(name).await);
        (side.address("public").await, side)
    };
    let ((one, _one), (two, _two), (spare, _spare)) =
        (start("1", "db").await, start("2", "db").await, start("3", "spare").await);
    let targets = vec![target("db", &[one, two]), target("spare", &[spare])];
    let web = client(authority.identity("web"), Protocol::Tcp, targets);
    let address = web.address("db").await;
    let healthy = |states: [bool; 2]| {
        web.cluster("db", |cluster| {
            let target = Arc::make_mut(&mut cluster.targets[0]);
            target.endpoints.iter_mut().zip(states).for_each(|(endpoint, healthy)| endpoint.healthy = healthy);
        });
    };
    let reached = async || {
        let mut names = std::collections::BTreeSet::new();
        for _ in 0..60 {
            names.insert(greeted(address, 1).await.1);
        }
        names.into_iter().collect::<String>()
    };
    assert_eq!(reached().await, "12");
    healthy([false, true]);
    web.settled().await;
    assert_eq!(reached().await, "2", "half of the instances are enough");
    healthy([false, false]);
    web.settled().await;
    assert_eq!(reached().await, "3");
    healthy([true, false]);
    web.settled().await;
    assert_eq!(reached().await, "1", "traffic fails back");
}

#[tokio::test]
async fn an_instance_that_cannot_be_reached_costs_nobody_a_connection() {
    let authority = Authority::new(DOMAIN);
    let db = server(authority.identity("db"), Protocol::Tcp, only(&["web"]), parrot("db").await);
    let gone = TcpListener::bind("127.0.0.1:0").await.expect("a port").local_addr().expect("an address");
    let targets = vec![target("db", &[gone, db.address("public").await])];
    let web = client(authority.identity("web"), Protocol::Tcp, targets);
    let address = web.address("db").await;
    for _ in 0..20 {
        assert_eq!(greeted(address, 2).await.1, "db");
    }
}

#[tokio::test]
async fn a_proxy_that_stops_lets_connections_finish_and_takes_no_more() {
    let authority = Authority::new(DOMAIN);
    let db = server(authority.identity("db"), Protocol::Tcp, only(&["web"]), parrot("db").await);
    let targets = vec![target("db", &[db.address("public").await])];
    let web = client(authority.identity("web"), Protocol::Tcp, targets);
    let address = web.address("db").await;
    let (mut stream, _) = greeted(address, 2).await;
    let stopping = tokio::spawn(web.proxy.stop(PATIENCE));
    while TcpStream::connect(address).await.is_ok() {
        tokio::task::yield_now().await;
    }
    assert!(repeats(&mut stream, "last words").await && !stopping.is_finished());
    drop(stream);
    timeout(PATIENCE, stopping).await.expect("in time").expect("no panic");
    // Without a grace period, connections are closed.
    let web = client(authority.identity("web"), Protocol::Tcp, vec![target("db", &[db.address("public").await])]);
    let (mut stream, _) = greeted(web.address("db").await, 2).await;
    web.proxy.stop(Duration::ZERO).await;
    assert!(ends(&mut stream).await);
}

#[tokio::test]
async fn applications_may_listen_in_the_file_system() {
    let authority = Authority::new(DOMAIN);
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("app.sock");
    let application = tokio::net::UnixListener::bind(&path).expect("a socket");
    tokio::spawn(async move {
        let (mut stream, _) = application.accept().await?;
        stream.write_all(b"unix").await
    });
    let db = server(authority.identity("db"), Protocol::Tcp, only(&["web"]), ([127, 0, 0, 1], 1).into());
    db.cluster("local_app", |cluster| {
        Arc::make_mut(&mut cluster.targets[0]).endpoints[0].address = Address::Unix(path.clone());
    });
    db.settled().await;
    let web = client(authority.identity("web"), Protocol::Tcp, vec![target("db", &[db.address("public").await])]);
    let upstream = directory.path().join("db.sock");
    web.listener(|listener| listener.bind = Bind::Unix(upstream.clone(), 0o600));
    let mut status = web.proxy.status();
    let is_unix = |status: &crate::Status| status.listening.get("db") == Some(&None);
    timeout(PATIENCE, status.wait_for(is_unix)).await.expect("in time").expect("it runs");
    let mut stream = tokio::net::UnixStream::connect(&upstream).await.expect("a connection");
    let mut text = String::new();
    timeout(PATIENCE, stream.read_to_string(&mut text)).await.expect("in time").expect("text");
    assert_eq!(text, "unix");
}
