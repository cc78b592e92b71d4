//! Load tests: certificate and root rotation under traffic, and memory use.

use super::http::application;
use super::*;
use std::sync::atomic::{AtomicBool, AtomicUsize};

/// Sends requests on one connection until `stop` is set, and counts the responses. Returns the
/// first error.
async fn keep_asking(address: SocketAddr, stop: Arc<AtomicBool>, count: Arc<AtomicUsize>) -> Result<(), String> {
    let mut stream = TcpStream::connect(address).await.map_err(|error| error.to_string())?;
    while !stop.load(Relaxed) {
        stream.write_all(b"GET /status/204 HTTP/1.1\r\nhost: db\r\n\r\n").await.map_err(|error| error.to_string())?;
        let mut answer = Vec::new();
        while !answer.ends_with(b"\r\n\r\n") {
            answer.push(stream.read_u8().await.map_err(|error| format!("{error} after {answer:?}"))?);
        }
        if !answer.starts_with(b"HTTP/1.1 204") {
            return Err(String::from_utf8_lossy(&answer).into_owned());
        }
        count.fetch_add(1, Relaxed);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_certificates_and_roots_lose_no_request() {
    for protocol in [Protocol::Http, Protocol::Http2] {
        rotate(protocol).await;
    }
}

async fn rotate(protocol: Protocol) {
    let old = Authority::new(DOMAIN);
    let db = server(old.identity("db"), protocol, only(&["web"]), application("db").await);
    let web = client(old.identity("web"), protocol, vec![target("db", &[db.address("public").await])]);
    let (address, stop, count) =
        (web.address("db").await, Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let asking: Vec<_> = (0..8).map(|_| tokio::spawn(keep_asking(address, stop.clone(), count.clone()))).collect();
    let more = async |amount| {
        let goal = count.load(Relaxed) + amount;
        let waiting = async {
            while count.load(Relaxed) < goal {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(PATIENCE, waiting).await.expect("requests keep succeeding");
    };
    let mut authority = old;
    for _ in 0..3 {
        more(100).await;
        // Rotate as the servers do: trust both roots, issue new leaves, then remove the old root.
        let next = Authority::new(DOMAIN);
        let both = [authority.root.clone(), next.root.clone()];
        let steps = [(&authority, &both[..]), (&next, &both[..]), (&next, &both[1..])];
        for (signer, roots) in steps {
            for (side, name) in [(&db, "db"), (&web, "web")] {
                let mut identity = signer.identity(name);
                identity.roots.insert(DOMAIN.into(), roots.to_vec());
                side.change(|state| state.identity = Some(Arc::new(identity)));
                more(20).await;
            }
        }
        authority = next;
    }
    stop.store(true, Relaxed);
    for asked in asking {
        assert_eq!(timeout(PATIENCE, asked).await.expect("in time").expect("no panic"), Ok(()));
    }
}

/// Returns the resident memory of this process in bytes.
fn resident() -> usize {
    let text = std::fs::read_to_string("/proc/self/statm").expect("statistics");
    text.split(' ').nth(1).expect("a number").parse::<usize>().expect("a number") * 4096
}

#[tokio::test]
async fn a_hundred_idle_proxies_need_little() {
    let authority = Authority::new(DOMAIN);
    let application = application("db").await;
    let (before, mut all) = (resident(), Vec::new());
    for _ in 0..50 {
        let db = server(authority.identity("db"), Protocol::Http, only(&["web"]), application);
        let web = client(authority.identity("web"), Protocol::Http, vec![target("db", &[db.address("public").await])]);
        // Each proxy has served a request and keeps the connection open.
        let mut stream = TcpStream::connect(web.address("db").await).await.expect("a connection");
        stream.write_all(b"GET /status/204 HTTP/1.1\r\nhost: db\r\n\r\n").await.expect("written");
        assert_eq!(timeout(PATIENCE, stream.read_u8()).await.expect("in time").expect("a response"), b'H');
        all.push((web, db, stream));
    }
    let each = resident().saturating_sub(before) / 100;
    println!("{} KiB each", each >> 10);
    assert!(each < 1 << 20, "{each} bytes each");
}
