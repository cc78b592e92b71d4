//! Load tests: certificate and root rotation under traffic, and memory use.

use super::http::application;
use super::*;
use std::sync::atomic::{AtomicBool, AtomicUsize};

/// Sends requests on one connection until `stop` is set, and counts the responses. Returns the
/// first error.
async fn send_until_stopped(
    address: SocketAddr,
    stop: Arc<AtomicBool>,
    count: Arc<AtomicUsize>,
) -> std::io::Result<()> {
    let mut stream = TcpStream::connect(address).await?;
    while !stop.load(Relaxed) {
        stream.write_all(b"GET /status/204 HTTP/1.1\r\nhost: db\r\n\r\n").await?;
        let mut response = Vec::new();
        while !response.ends_with(b"\r\n\r\n") {
            response.push(
                stream.read_u8().await.map_err(|error| std::io::Error::other(format!("{error} after {response:?}")))?,
            );
        }
        if !response.starts_with(b"HTTP/1.1 204") {
            return Err(std::io::Error::other(String::from_utf8_lossy(&response)));
        }
        count.fetch_add(1, Relaxed);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificate_and_root_rotation_loses_no_request() {
    for protocol in [Protocol::Http, Protocol::Http2] {
        rotate(protocol).await;
    }
}

async fn rotate(protocol: Protocol) {
    let old = TestCa::new(DOMAIN);
    let db = server(old.identity("db"), protocol, allow_only(&["web"]), application("db").await);
    let web = client(old.identity("web"), protocol, vec![target("db", &[db.address("public").await])]);
    let (address, stop, count) =
        (web.address("db").await, Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let clients: Vec<_> =
        (0..8).map(|_| tokio::spawn(send_until_stopped(address, stop.clone(), count.clone()))).collect();
    let wait_for_responses = async |amount| {
        let goal = count.load(Relaxed) + amount;
        let waiting = async {
            while count.load(Relaxed) < goal {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(TEST_TIMEOUT, waiting).await.expect("requests keep succeeding");
    };
    let mut ca = old;
    for _ in 0..3 {
        wait_for_responses(100).await;
        // Rotate as the servers do: trust both roots, issue new leaves, then remove the old root.
        let next = TestCa::new(DOMAIN);
        let both = [ca.root.clone(), next.root.clone()];
        let steps = [(&ca, &both[..]), (&next, &both[..]), (&next, &both[1..])];
        for (signer, roots) in steps {
            for (proxy, name) in [(&db, "db"), (&web, "web")] {
                let mut identity = signer.identity(name);
                identity.roots.insert(DOMAIN.into(), roots.to_vec());
                proxy.change(|state| state.identity = Some(Arc::new(identity)));
                wait_for_responses(20).await;
            }
        }
        ca = next;
    }
    stop.store(true, Relaxed);
    for task in clients {
        timeout(TEST_TIMEOUT, task).await.expect("in time").expect("no panic").expect("no request fails");
    }
}

/// Returns the resident memory of this process in bytes.
fn resident() -> usize {
    let text = std::fs::read_to_string("/proc/self/statm").expect("statistics");
    text.split(' ').nth(1).expect("a number").parse::<usize>().expect("a number") * 4096
}

#[tokio::test]
async fn idle_proxy_uses_less_than_one_mib() {
    let ca = TestCa::new(DOMAIN);
    let application = application("db").await;
    let (before, mut all) = (resident(), Vec::new());
    for _ in 0..50 {
        let db = server(ca.identity("db"), Protocol::Http, allow_only(&["web"]), application);
        let web = client(ca.identity("web"), Protocol::Http, vec![target("db", &[db.address("public").await])]);
        // Each proxy has served a request and keeps the connection open.
        let mut stream = TcpStream::connect(web.address("db").await).await.expect("a connection");
        stream.write_all(b"GET /status/204 HTTP/1.1\r\nhost: db\r\n\r\n").await.expect("written");
        assert_eq!(timeout(TEST_TIMEOUT, stream.read_u8()).await.expect("in time").expect("a response"), b'H');
        all.push((web, db, stream));
    }
    let each = resident().saturating_sub(before) / 100;
    println!("{} KiB each", each >> 10);
    assert!(each < 1 << 20, "{each} bytes each");
}
