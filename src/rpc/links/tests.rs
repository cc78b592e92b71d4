//! Tests of links in isolation, and of Raft over links on real sockets.

use super::dialer::{Link, connect};
use super::wire::{Chunks, Identity, LinkKind, Messages, put_message};
use super::*;
use crate::PortLimits;
use crate::security::AnyStream;
use crate::tests::{TEST_TIMEOUT, TestPort};
use bytes::BytesMut;
use std::collections::HashMap;
use std::path::Path;
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex, split};
use tokio::time::timeout;
use tribune_raft::{Raft, RaftConfig, SnapshotRules};
use tribune_state::{Command, Store, WatchSet};
use tribune_types::{DirEntry, KvOp, KvRequest};
use uuid::Uuid;

/// Polls a condition every few milliseconds until it holds.
async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let waited = timeout(TEST_TIMEOUT, async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    assert!(waited.await.is_ok(), "timed out waiting until {what}");
}

fn link(io: impl tokio::io::AsyncRead + tokio::io::AsyncWrite + Send + Unpin + 'static, keepalive: Keepalive) -> Link {
    let connected = Box::new(io) as AnyStream;
    Link::start("x".into(), "127.0.0.1:1".into(), keepalive, async { Ok(connected) }, |_, _| {})
}

#[tokio::test]
async fn responses_are_matched_to_requests_in_any_order() {
    let (local, remote) = duplex(100);
    let link = Arc::new(link(local, Keepalive::default()));
    let calls = (0..20_usize).map(|n| {
        let link = link.clone();
        async move { link.call(vec![n as u8; n * 10].into()).await.unwrap() }
    });
    let server = async {
        let (reader, mut writer) = split(remote);
        let mut messages = Messages::new(reader);
        let mut received = Vec::new();
        while received.len() < 20 {
            let message = messages.next().await.unwrap().unwrap();
            received.extend((message.0 > 0).then_some(message));
        }
        for (number, payload) in received.into_iter().rev() {
            let mut out = BytesMut::new();
            put_message(&mut out, number, &[&payload[..], b"!"].concat());
            writer.write_all(&out).await.unwrap();
        }
        (messages, writer)
    };
    let (responses, _open) =
        timeout(TEST_TIMEOUT, async { tokio::join!(futures::future::join_all(calls), server) }).await.unwrap();
    for (n, response) in responses.iter().enumerate() {
        assert_eq!(response[..], [vec![n as u8; n * 10], b"!".to_vec()].concat());
    }
}

#[tokio::test]
async fn unresponsive_server_is_pinged_and_then_dropped() {
    let (local, remote) = duplex(10_000);
    let link = link(local, Keepalive { ping: Duration::from_millis(10), dead: Duration::from_millis(100) });
    let (reader, _writer) = split(remote);
    let mut messages = Messages::new(reader);
    let call = timeout(Duration::from_millis(1), link.call("hello".into()));
    assert!(call.await.is_err(), "the server does not respond");
    let (mut hello, mut ping) = (false, false);
    while !hello || !ping {
        match messages.next().await.unwrap().unwrap() {
            (0, payload) if payload.is_empty() => ping = true,
            (_, payload) => hello = payload == "hello",
        }
    }
    let error = timeout(TEST_TIMEOUT, link.call("again".into())).await.unwrap().unwrap_err();
    assert_eq!(error.to_string(), "timed out");
    assert!(!link.is_alive());
}

#[tokio::test]
async fn slow_server_that_responds_to_pings_is_not_dropped() {
    let (local, remote) = duplex(10_000);
    let link = link(local, Keepalive { ping: Duration::from_millis(50), dead: Duration::from_secs(1) });
    let (reader, mut writer) = split(remote);
    let mut messages = Messages::new(reader);
    let server = async {
        let mut number = 0;
        while number == 0 {
            number = messages.next().await.unwrap().unwrap().0;
        }
        let mut out = BytesMut::new();
        // Keep pinging for longer than the liveness timeout.
        for _ in 0..25 {
            assert_eq!(messages.next().await.unwrap(), Some((0, Bytes::new())));
            put_message(&mut out, 0, &[]);
            writer.write_all_buf(&mut out).await.unwrap();
        }
        put_message(&mut out, number, b"late");
        writer.write_all_buf(&mut out).await.unwrap();
    };
    let (response, ()) =
        timeout(TEST_TIMEOUT, async { tokio::join!(link.call("store this".into()), server) }).await.unwrap();
    assert_eq!(response.unwrap(), "late");
}

#[tokio::test]
async fn malformed_frames_fail_without_allocating_their_length() {
    for bad in [&[0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 0, 0, 1][..], &[0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 1, 5]] {
        let mut messages = Messages::new(bad);
        assert!(messages.next().await.is_err());
    }
    let mut text = String::new();
    let chunks = [&[0, 0, 0, 3][..], b"abc", &[0, 0, 0, 2], b"de", &[0; 4], b"beyond"].concat();
    Chunks::new(&chunks[..]).read_to_string(&mut text).await.unwrap();
    assert_eq!(text, "abcde");
    for cut in [0, 2, 5, 9, 12, 14] {
        assert!(Chunks::new(&chunks[..cut]).read_to_end(&mut Vec::new()).await.is_err(), "cut at {cut}");
    }
}

/// A Raft server listening on its own port.
struct Node {
    served: TestPort,
    raft: Raft,
    store: Arc<Store>,
}

type AddressBook = Arc<Mutex<HashMap<String, SocketAddr>>>;

fn id(n: u128) -> String {
    Uuid::from_u128(n).to_string()
}

impl Node {
    async fn start(n: u128, book: &AddressBook, dir: &Path, snapshot_threshold: u64) -> Node {
        let served = TestPort::start("127.0.0.1:0", &id(n), PortLimits::default()).await;
        book.lock().insert(id(n), served.address);
        let config = RaftConfig {
            data_dir: Some(dir.to_owned()),
            node_id: id(n),
            address: served.address.to_string(),
            multiplier: 1,
            snapshots: SnapshotRules {
                trailing_logs: 5,
                interval: Duration::from_millis(50),
                threshold: snapshot_threshold,
            },
            ..RaftConfig::default()
        };
        let addresses = book.clone();
        let links = RaftLinks::new(Arc::new(move |id| addresses.lock().get(id).copied()));
        let store = Arc::new(Store::new());
        let raft = Raft::start_with(config, store.clone(), Arc::new(links)).await.unwrap();
        *served.service.raft.lock() = Some(raft.clone());
        Node { served, raft, store }
    }

    async fn stop(self) {
        *self.served.service.raft.lock() = None;
        self.raft.shutdown().await;
        self.served.stop().await;
    }

    fn value(&self, key: &str) -> Option<Bytes> {
        let (_, found) = self.store.snapshot().kv_get(&mut WatchSet::none(), key);
        found.map(|found| found.value.0.clone())
    }
}

/// Writes a key through the current leader.
async fn write(nodes: &[Node], key: &str, value: Vec<u8>) {
    let waited = timeout(TEST_TIMEOUT, async {
        loop {
            if let Some(leader) = nodes.iter().find(|node| node.raft.is_leader()) {
                let dir_ent = DirEntry { key: key.into(), value: value.clone().into(), ..DirEntry::default() };
                let set = Command::Kvs(KvRequest { op: KvOp::Set, dir_ent, ..KvRequest::default() });
                if leader.raft.propose(set).await.is_ok() {
                    return;
                }
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    waited.await.expect("a leader takes the write");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_servers_replicate_move_and_receive_snapshots() {
    let book = AddressBook::default();
    let dirs: Vec<_> = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
    let mut nodes = Vec::new();
    for n in 1..=3 {
        let threshold = if n == 3 { u64::MAX } else { 10 };
        nodes.push(Node::start(n, &book, dirs[n as usize - 1].path(), threshold).await);
    }
    let peers: Vec<Peer> =
        (1..=3).map(|n| Peer { id: id(n), address: book.lock()[&id(n)].to_string(), voter: true }).collect();
    nodes[0].raft.bootstrap(&peers).await.unwrap();
    write(&nodes, "a", b"1".to_vec()).await;
    for node in &nodes {
        until("every server has the value", || node.value("a").as_deref() == Some(b"1")).await;
    }

    // One server is down while the log is compacted, then returns at another address.
    let stopped = nodes.pop().unwrap();
    let (old, last) = (stopped.served.address, stopped.raft.last_log_index());
    stopped.stop().await;
    for n in 0..30_u32 {
        let noise: Vec<u8> = (0..100_000_u32).map(|at| (at.wrapping_mul(2_654_435_761 ^ n) >> 13) as u8).collect();
        write(&nodes, &format!("k{n}"), noise).await;
    }
    let snapshot = |node: &Node| node.raft.stats()["last_snapshot_index"].parse::<u64>().unwrap();
    until("the log is compacted", || nodes.iter().all(|node| node.raft.first_log_index() > last)).await;
    let address_holder = TestPort::start(&old.to_string(), "other server", PortLimits::default()).await;
    let restarted = Node::start(3, &book, dirs[2].path(), u64::MAX).await;
    assert_ne!(restarted.served.address, old);
    until("it has caught up", || {
        (0..30).all(|n| restarted.value(&format!("k{n}")).is_some_and(|value| value.len() == 100_000))
    })
    .await;
    until("it got a snapshot", || snapshot(&restarted) > 0).await;
    address_holder.stop().await;

    // All servers restart at new addresses with the same IDs and data.
    for node in nodes.into_iter().chain([restarted]) {
        node.stop().await;
    }
    let mut nodes = Vec::new();
    for n in 1..=3 {
        nodes.push(Node::start(n, &book, dirs[n as usize - 1].path(), 20).await);
    }
    write(&nodes, "b", b"2".to_vec()).await;
    for node in &nodes {
        until("every server has the value", || node.value("b").as_deref() == Some(b"2")).await;
    }
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test]
async fn handshake_rejects_a_server_with_another_node_id() {
    let (book, dir) = (AddressBook::default(), tempfile::tempdir().unwrap());
    let node = Node::start(1, &book, dir.path(), 20).await;
    let (settings, address) = (ConnectionSettings::default(), node.served.address.to_string());
    let identity = Identity { id: id(7), address: "127.0.0.7:8300".into() };
    assert!(connect(&settings, &identity, LinkKind::Messages, &id(1), &address).await.is_ok());
    assert_eq!(*node.served.service.connected_servers.lock(), [(id(7), "127.0.0.7:8300".parse().unwrap())]);
    for kind in [LinkKind::Messages, LinkKind::Snapshot] {
        let error = connect(&settings, &identity, kind, &id(2), &address).await.err().unwrap();
        assert_eq!(error.to_string(), format!("reached server {} instead of {}", id(1), id(2)));
    }
    *node.served.service.raft.lock() = None;
    let error = connect(&settings, &identity, LinkKind::Messages, &id(1), &address).await.err().unwrap();
    assert_eq!(error.to_string(), format!("server {} is not ready", id(1)));

    let links = RaftLinks::new(Arc::new(|_| None));
    let to = Peer { id: id(1), address, voter: true };
    assert!(links.call(&to, "x".into()).await.unwrap_err().to_string().contains("is not ready"));
    assert!(
        links.call(&to, "x".into()).await.unwrap_err().to_string().contains("is not ready"),
        "the error is repeated during the backoff"
    );
    *node.served.service.raft.lock() = Some(node.raft.clone());
    let result = timeout(TEST_TIMEOUT, async {
        while links.call(&to, "x".into()).await.is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    result.await.expect("it is dialed again");
    node.stop().await;
}
