//! Tests of yamux sessions against recorded bytes and against each other.

use super::*;
use crate::budget::Budget;
use serde_json::Value;
use tokio::io::{DuplexStream, duplex};

fn vectors() -> Value {
    let path = format!("{}/../../tests/vectors/rpc-vectors.json", env!("CARGO_MANIFEST_DIR"));
    serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
}

pub fn unhex(text: &str) -> Vec<u8> {
    (0..text.len() / 2).map(|at| u8::from_str_radix(&text[2 * at..2 * at + 2], 16).unwrap()).collect()
}

fn frames(vectors: &Value, side: &str, count: usize) -> Vec<u8> {
    let frames = &vectors["mux"][side].as_array().unwrap()[..count];
    let text = |frame: &Value, name: &str| frame[name].as_str().unwrap().to_owned();
    frames.iter().flat_map(|frame| unhex(&(text(frame, "header_hex") + &text(frame, "payload_hex")))).collect()
}

async fn with_timeout<T>(future: impl Future<Output = T>) -> T {
    timeout(Duration::from_secs(60), future).await.expect("in time")
}

/// Creates a session whose peer is driven by the test with raw bytes.
fn session_with_raw_peer(client: bool) -> (Session, DuplexStream, tokio::task::JoinHandle<CloseReason>) {
    let (local, remote) = duplex(1 << 20);
    let limits = Limits { backlog: 4, ..Limits::default() };
    let (session, driver) = Session::new(local, client, limits);
    let task = tokio::spawn(driver);
    (session, remote, task)
}

/// Two sessions that talk to each other over a small pipe.
fn pair() -> (Session, Session) {
    let (local, remote) = duplex(3000);
    let (client, driver) = Session::client(local, Limits::default());
    tokio::spawn(driver);
    let (server, driver) = Session::server(remote, Limits::default());
    tokio::spawn(driver);
    (client, server)
}

async fn expect(peer: &mut DuplexStream, hex: &str) {
    let expected = unhex(hex);
    let mut got = vec![0; expected.len()];
    with_timeout(peer.read_exact(&mut got)).await.unwrap();
    assert_eq!(got, expected, "{hex}");
}

#[tokio::test]
async fn recorded_frames_of_a_client_are_understood() {
    let vectors = vectors();
    let (session, mut peer, _task) = session_with_raw_peer(false);
    peer.write_all(&frames(&vectors, "client_to_server", 8)).await.unwrap();
    let mut stream = with_timeout(session.accept()).await.unwrap();
    let mut payload = Vec::new();
    let expected: Vec<u8> = vectors["mux"]["client_to_server"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|frame| frame["type"] == "data" && frame["stream_id"] == 1)
        .flat_map(|frame| unhex(frame["payload_hex"].as_str().unwrap()))
        .collect();
    payload.resize(expected.len(), 0);
    with_timeout(stream.read_exact(&mut payload)).await.unwrap();
    assert_eq!(payload, expected);
    expect(&mut peer, "000200020000000000000000000100020000000100000000").await;
}

#[tokio::test]
async fn client_writes_the_recorded_frames() {
    let vectors = vectors();
    let (session, mut peer, _task) = session_with_raw_peer(true);
    let mut stream = session.open().await.unwrap();
    let request = unhex(vectors["mux"]["client_to_server"][1]["payload_hex"].as_str().unwrap());
    stream.write_all(&request).await.unwrap();
    let text = |at: usize, name: &str| vectors["mux"]["client_to_server"][at][name].as_str().unwrap().to_owned();
    expect(&mut peer, &(text(0, "header_hex") + &text(1, "header_hex") + &text(1, "payload_hex"))).await;
    let response = unhex(vectors["mux"]["server_to_client"][1]["payload_hex"].as_str().unwrap());
    peer.write_all(&frames(&vectors, "server_to_client", 2)).await.unwrap();
    let mut received = vec![0; response.len()];
    with_timeout(stream.read_exact(&mut received)).await.unwrap();
    assert_eq!(received, response);
    assert_eq!(session.ended(), None);
}

#[tokio::test]
async fn protocol_violations_end_the_session() {
    // Harmless: a ping, FIN, data and a window update for an unknown stream, and GoAway.
    let (session, mut peer, _task) = session_with_raw_peer(false);
    peer.write_all(&unhex("0002000100000000000004d2")).await.unwrap();
    expect(&mut peer, "0002000200000000000004d2").await;
    peer.write_all(&unhex("000100010000000100000000")).await.unwrap();
    let mut stream = with_timeout(session.accept()).await.unwrap();
    expect(&mut peer, "000100020000000100000000").await;
    peer.write_all(&unhex("000000040000000100000000")).await.unwrap();
    assert_eq!(with_timeout(stream.read(&mut [0])).await.unwrap(), 0);
    stream.shutdown().await.unwrap();
    expect(&mut peer, "000100040000000100000000").await;
    peer.write_all(&unhex(
        "00000000000000090000000361626300010000000000090000000100030000000000000000000000020001000000000000000a",
    ))
    .await
    .unwrap();
    peer.write_all(&unhex("000200010000000000000007")).await.unwrap();
    assert_eq!(session.ended(), None);

    // Fatal: an unknown version or type, a duplicate stream ID, an ID of the wrong parity, a window
    // overrun.
    let open = "000100010000000100000000";
    for bad in [
        "010200010000000000000001".to_owned(),
        "000900010000000000000001".to_owned(),
        open.repeat(2),
        "000100010000000200000000".to_owned(),
        open.to_owned() + "000000000000000100040001",
    ] {
        let (session, mut peer, task) = session_with_raw_peer(false);
        peer.write_all(&unhex(&bad)).await.unwrap();
        assert_eq!(with_timeout(task).await.unwrap(), CloseReason::ProtocolError, "{bad}");
        assert_eq!(session.ended(), Some(CloseReason::ProtocolError));
    }
}

#[tokio::test]
async fn streams_beyond_the_backlog_are_reset() {
    let (session, mut peer, _task) = session_with_raw_peer(false);
    let open = |id: u32| unhex(&format!("00010001{id:08x}00000000"));
    for id in [1, 3, 5, 7, 9] {
        peer.write_all(&open(id)).await.unwrap();
    }
    expect(&mut peer, "000100080000000900000000").await;
    let taken = with_timeout(session.accept()).await.unwrap();
    expect(&mut peer, "000100020000000100000000").await;
    drop(taken);
    expect(&mut peer, "000100080000000100000000").await;

    let (session, mut peer, _task) = session_with_raw_peer(true);
    let mut streams = Vec::new();
    for _ in 0..4 {
        streams.push(session.open().await.unwrap());
    }
    let mut fifth = Box::pin(session.open());
    assert!(futures::poll!(&mut fifth).is_pending(), "four are unacknowledged");
    peer.write_all(&unhex("000100020000000100000000")).await.unwrap();
    streams.push(with_timeout(fifth).await.unwrap());
    let mut sixth = Box::pin(session.open());
    assert!(futures::poll!(&mut sixth).is_pending());
    drop(streams.pop());
    with_timeout(sixth).await.unwrap();
}

#[tokio::test]
async fn sender_never_exceeds_its_window() {
    let (session, mut peer, _task) = session_with_raw_peer(true);
    let mut stream = session.open().await.unwrap();
    let sender = tokio::spawn(async move {
        stream.write_all(&vec![7; 300_000]).await.unwrap();
        stream
    });
    let (mut headers, mut sent) = (0, 0);
    expect(&mut peer, "000100010000000100000000").await;
    while sent < WINDOW as usize {
        let mut header = [0; 12];
        with_timeout(peer.read_exact(&mut header)).await.unwrap();
        let header = frame::Header::decode(&header).unwrap();
        let mut payload = vec![0; header.length as usize];
        with_timeout(peer.read_exact(&mut payload)).await.unwrap();
        (headers, sent) = (headers + 1, sent + payload.len());
    }
    assert_eq!((headers, sent), (8, WINDOW as usize));
    assert!(!sender.is_finished());
    peer.write_all(&unhex("000100000000000100020000")).await.unwrap();
    let _stream = with_timeout(sender).await.unwrap();
}

#[tokio::test]
async fn streams_carry_more_than_a_window_both_ways_at_once() {
    let (client, server) = pair();
    tokio::spawn(async move {
        while let Some(stream) = server.accept().await {
            tokio::spawn(async move {
                let (mut reader, mut writer) = tokio::io::split(stream);
                tokio::io::copy(&mut reader, &mut writer).await.unwrap();
                writer.shutdown().await.unwrap();
            });
        }
    });
    let echo = |n: usize| {
        let client = client.clone();
        async move {
            let bytes: Vec<u8> = (0..700_000 + n).map(|at| ((at * n) >> 3) as u8).collect();
            let (mut reader, mut writer) = tokio::io::split(client.open().await.unwrap());
            let send = async {
                writer.write_all(&bytes).await.unwrap();
                writer.shutdown().await.unwrap();
            };
            let mut back = Vec::new();
            let (_, read) = tokio::join!(send, reader.read_to_end(&mut back));
            assert_eq!(read.unwrap(), bytes.len());
            assert!(back == bytes);
        }
    };
    with_timeout(futures::future::join_all((0..20).map(echo))).await;
}

#[tokio::test]
async fn closing_wakes_all_waiters() {
    let (client, server) = pair();
    let mut reading = client.open().await.unwrap();
    let mut other = with_timeout(server.accept()).await.unwrap();
    let gone = other.peer_closed();
    drop(client.open().await.unwrap());
    drop(reading.shutdown());
    reading.finish();
    with_timeout(gone).await;
    assert!(!other.is_idle());
    other.write_all(b"late").await.unwrap();
    let mut late = [0; 4];
    with_timeout(reading.read_exact(&mut late)).await.unwrap();

    let mut waiting = client.open().await.unwrap();
    let accept = tokio::spawn(async move {
        while server.accept().await.is_some() {}
        other
    });
    client.close();
    assert_eq!(with_timeout(waiting.read(&mut [0])).await.unwrap_err().to_string(), "session shutdown");
    assert_eq!(waiting.write(b"x").await.unwrap_err().to_string(), "session shutdown");
    assert!(client.open().await.is_err());
    let mut other = with_timeout(accept).await.unwrap();
    assert_eq!(with_timeout(other.read(&mut [0])).await.unwrap(), 0, "it had ended before");
    assert_eq!(other.write(b"x").await.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
}

#[tokio::test]
async fn dropped_stream_is_reset() {
    let (client, server) = pair();
    let mut stream = client.open().await.unwrap();
    stream.write_all(b"x").await.unwrap();
    let mut other = with_timeout(server.accept()).await.unwrap();
    with_timeout(other.read_exact(&mut [0])).await.unwrap();
    drop(stream);
    assert_eq!(with_timeout(other.read(&mut [0])).await.unwrap_err().to_string(), "stream reset");
}

#[tokio::test]
async fn keepalive_and_write_timeouts_end_a_session() {
    let (local, mut peer) = duplex(1000);
    let short_limits =
        Limits { ping: Duration::from_millis(5), io_timeout: Duration::from_secs(1), ..Limits::default() };
    let (session, driver) = Session::server(local, short_limits);
    let task = tokio::spawn(driver);
    for value in 0..3 {
        expect(&mut peer, &format!("0002000100000000{value:08x}")).await;
        peer.write_all(&unhex(&format!("0002000200000000{value:08x}"))).await.unwrap();
    }
    expect(&mut peer, "000200010000000000000003").await;
    assert_eq!(with_timeout(task).await.unwrap(), CloseReason::KeepaliveTimeout);
    assert_eq!(session.ended(), Some(CloseReason::KeepaliveTimeout));

    let (local, _remote) = duplex(100);
    let (session, driver) = Session::client(local, Limits { ping: Duration::from_secs(3600), ..short_limits });
    let driver = tokio::spawn(driver);
    let mut stream = session.open().await.unwrap();
    stream.write_all(&[0; 1000]).await.unwrap();
    assert_eq!(with_timeout(driver).await.unwrap(), CloseReason::WriteTimeout);
}

#[tokio::test]
async fn peer_that_pings_without_reading_is_disconnected() {
    let (local, mut peer) = duplex(1000);
    let (_session, driver) =
        Session::server(local, Limits { io_timeout: Duration::from_millis(50), ..Limits::default() });
    let task = tokio::spawn(driver);
    let pings = unhex("000200010000000000000001").repeat(1000);
    while peer.write_all(&pings).await.is_ok() {}
    assert_eq!(with_timeout(task).await.unwrap(), CloseReason::WriteTimeout);
}

#[tokio::test]
async fn unread_data_applies_backpressure() {
    let (local, mut peer) = duplex(1000);
    let (session, driver) = Session::server(local, Limits { unread: 100_000, ..Limits::default() });
    let task = tokio::spawn(driver);
    peer.write_all(&unhex("000100010000000100000000")).await.unwrap();
    let mut stream = with_timeout(session.accept()).await.unwrap();
    let data = [unhex("000000000000000100002710"), vec![7; 10_000]].concat();
    let mut sent = 0;
    // Once the session stops reading, the peer blocks.
    while timeout(Duration::from_millis(200), peer.write_all(&data)).await.is_ok() {
        sent += 1;
        assert!(sent < 20, "everything was taken");
    }
    assert!(sent >= 10, "{sent}");
    let mut bytes = vec![0; 100_000];
    with_timeout(stream.read_exact(&mut bytes)).await.unwrap();
    assert_eq!(bytes, vec![7; 100_000]);
    // The rest of the frame that was being written, and one more.
    with_timeout(stream.read_exact(&mut bytes[..1000])).await.unwrap();
    assert_eq!(session.ended(), None);
    drop(stream);
    with_timeout(async {
        while session.0.state.lock().should_pause() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    task.abort();
}

#[tokio::test]
async fn sessions_share_the_port_stream_budget_with_a_few_exempt() {
    let port = Budget::new(5, 2, &tribune_telemetry::limits::RPC_PORT_STREAMS);
    let mut pairs = Vec::new();
    for _ in 0..2 {
        let (local, remote) = duplex(3000);
        let (client, driver) = Session::client(local, Limits::default());
        tokio::spawn(driver);
        let (server, driver) = Session::server(remote, Limits::default());
        tokio::spawn(driver);
        pairs.push((client, server.with_stream_budget(Share::new(&port))));
    }
    let open = async |(client, server): &(Session, Session)| {
        let (mut stream, mut byte) = (client.open().await.unwrap(), [0]);
        let taken = tokio::select! {
            stream = server.accept() => stream,
            _ = stream.read(&mut byte) => None,
        };
        taken.map(|taken| (stream, taken))
    };
    let mut held = Vec::new();
    for _ in 0..5 {
        held.push(with_timeout(open(&pairs[0])).await.expect("within the budget"));
    }
    assert!(with_timeout(open(&pairs[0])).await.is_none(), "the port is full");
    for _ in 0..2 {
        held.push(with_timeout(open(&pairs[1])).await.expect("a few are free"));
    }
    assert!(with_timeout(open(&pairs[1])).await.is_none());
    held.truncate(2);
    for _ in 0..3 {
        held.push(with_timeout(open(&pairs[1])).await.expect("released slots are available"));
    }
}
