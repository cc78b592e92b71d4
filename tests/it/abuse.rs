//! Denial-of-service attempts by untrusted clients (`docs/limits.md`): slow and idle connections,
//! decompression bombs and floods. In each case the agent must keep serving and must count the
//! exceeded limit.

use crate::limits::{dev_with_metrics, exceeded};
use crate::support::*;
use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::{Name, RecordType};
use sha2::{Digest, Sha256};
use std::io::{BufReader, ErrorKind, Read, Write};
use std::net::{TcpStream, UdpSocket};
use std::time::{Duration, Instant};

fn connect(address: &str, port: u16) -> TcpStream {
    let stream = TcpStream::connect((address, port)).expect("a connection");
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a timeout");
    stream.set_write_timeout(Some(WAIT_TIMEOUT)).expect("a timeout");
    stream
}

/// Returns whether the peer has closed or reset the connection.
fn is_closed(stream: &mut TcpStream) -> bool {
    stream.set_read_timeout(Some(Duration::from_millis(1))).expect("a timeout");
    match stream.read(&mut [0; 64]) {
        Ok(0) => true,
        Ok(_) => false,
        Err(error) => !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut),
    }
}

/// Asserts that a key can be written and read.
#[track_caller]
fn assert_healthy(agent: &TestAgent) {
    agent.put_ok("/v1/kv/alive", "yes");
    assert_eq!(agent.get("/v1/kv/alive?raw").text(), "yes");
}

#[test]
fn slow_headers_slow_bodies_and_stalled_readers_time_out() {
    let agent = dev_with_metrics().start();
    let mut slow: Vec<TcpStream> = (0..50).map(|_| connect(&agent.address, 8500)).collect();
    let mut body = connect(&agent.address, 8500);
    body.write_all(b"PUT /v1/kv/slow HTTP/1.1\r\nHost: x\r\nContent-Length: 1000\r\n\r\nten bytes.").expect("sent");
    agent.put_ok("/v1/kv/large", vec![b'x'; 500_000]);
    let mut stalled = connect(&agent.address, 8500);
    let requests = b"GET /v1/kv/large?raw HTTP/1.1\r\nHost: x\r\n\r\n".repeat(100);
    stalled.write_all(&requests).expect("sent");

    let start = Instant::now();
    let mut letters = b"GET /v1/status/leader HTTP/1.1\r\nX-Slow: ".iter().cycle();
    while !slow.is_empty() {
        assert!(start.elapsed() < WAIT_TIMEOUT, "{} connections are still open", slow.len());
        let letter = [*letters.next().expect("a cyclic iterator")];
        slow.retain_mut(|stream| stream.write_all(&letter).is_ok() && !is_closed(stream));
        assert_eq!(agent.get("/v1/status/leader").status, 200);
        std::thread::sleep(Duration::from_millis(200));
    }
    assert!(exceeded(&agent, "http.header_time") >= 50);

    let response = read_response(&mut BufReader::new(&body), false).expect("a response");
    assert_eq!((response.status, response.text().as_str()), (408, "reading body: timeout"));
    assert!(exceeded(&agent, "http.body_time") >= 1);
    assert_eq!(agent.get("/v1/kv/slow").status, 404);
    wait_until("the write timeout", || exceeded(&agent, "http.write_time") >= 1);
    assert_healthy(&agent);
}

#[test]
fn log_monitor_drops_lines_for_a_stalled_reader() {
    let agent = dev_with_metrics().start();
    // Use a small receive buffer so that few lines are in flight.
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).expect("a socket");
    socket.set_recv_buffer_size(4096).expect("a size");
    let address: std::net::SocketAddr = agent.http_address().parse().expect("an address");
    socket.connect(&address.into()).expect("a connection");
    let mut watcher = TcpStream::from(socket);
    watcher.write_all(b"GET /v1/agent/monitor?loglevel=debug HTTP/1.1\r\nHost: x\r\n\r\n").expect("sent");
    // Every request produces a log line.
    let requests = b"GET /v1/status/leader HTTP/1.1\r\nHost: x\r\n\r\n".repeat(200);
    let mut client = connect(&agent.address, 8500);
    let mut reader = BufReader::new(client.try_clone().expect("a handle"));
    wait_until("dropped lines", || {
        for _ in 0..2 {
            client.write_all(&requests).expect("sent");
            for _ in 0..200 {
                assert_eq!(read_response(&mut reader, false).expect("a response").status, 200);
            }
        }
        exceeded(&agent, "log.monitor_lines") >= 1
    });
    drop(watcher);
    assert_healthy(&agent);
}

#[test]
fn compressed_request_bodies_are_not_decompressed() {
    let agent = dev_with_metrics().start();
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
    gzip.write_all(&vec![b' '; 50 << 20]).expect("compressed");
    let bomb = gzip.finish().expect("compressed");
    let headers = [("Content-Encoding", "gzip")];
    let before = agent.memory("VmRSS");
    let stored = agent.send_with("PUT", "/v1/kv/bomb", &headers, &bomb);
    assert_eq!(stored.status, 200);
    assert_eq!(agent.get("/v1/kv/bomb?raw").body, bomb, "the value is stored as sent");
    let rejected = agent.send_with("PUT", "/v1/agent/service/register", &headers, &bomb);
    assert_eq!(rejected.status, 400);
    assert!(rejected.text().starts_with("Request decode failed: invalid character"), "{}", rejected.text());
    assert!(agent.memory("VmRSS") < before + 40, "{} MiB after {before}", agent.memory("VmRSS"));
}

/// Builds a snapshot archive that contains `state`.
fn archive(state: &[u8]) -> Vec<u8> {
    let meta = format!(
        "{{\"Version\":1,\"ID\":\"2-9-1\",\"Index\":9,\"Term\":2,\"Peers\":\"kA==\",\"Size\":{}}}\n",
        state.len()
    );
    let sum = |name: &str, bytes: &[u8]| {
        let digest: String = Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect();
        format!("{digest}  {name}\n")
    };
    let sums = sum("meta.json", meta.as_bytes()) + &sum("state.bin", state);
    let mut tar = tar::Builder::new(flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast()));
    for (name, bytes) in [("meta.json", meta.as_bytes()), ("state.bin", state), ("SHA256SUMS", sums.as_bytes())] {
        let mut header = tar::Header::new_ustar();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o600);
        header.set_cksum();
        tar.append_data(&mut header, name, bytes).expect("written");
    }
    tar.into_inner().expect("written").finish().expect("written")
}

#[test]
fn snapshot_with_an_oversized_record_is_rejected() {
    let agent = dev_with_metrics().start();
    agent.put_ok("/v1/kv/kept", "1");
    let saved = agent.get("/v1/snapshot").body;
    // The state header, then a key whose value declares a length of 4 GiB.
    let mut state = b"\x81\xa9LastIndex\x09".to_vec();
    state.extend(b"\x02\x81\xa5Value\xdb\xff\xff\xff\xff some bytes");
    let before = agent.memory("VmRSS");
    let rejected = agent.put("/v1/snapshot", archive(&state));
    assert_eq!(rejected.status, 500);
    assert!(rejected.text().contains("record exceeds 134217728 bytes"), "{}", rejected.text());
    assert!(agent.memory("VmRSS") < before + 64, "{} MiB after {before}", agent.memory("VmRSS"));
    assert!(exceeded(&agent, "snapshot.record_bytes") >= 1);
    assert_eq!(agent.get("/v1/kv/kept?raw").text(), "1", "the state is unchanged");
    agent.put_ok("/v1/snapshot", &saved);
    assert_healthy(&agent);
}

/// Encodes a yamux frame header.
fn frame(kind: u8, flags: u16, stream: u32, length: u32) -> [u8; 12] {
    let mut bytes = [0; 12];
    bytes[1] = kind;
    bytes[2..4].copy_from_slice(&flags.to_be_bytes());
    bytes[4..8].copy_from_slice(&stream.to_be_bytes());
    bytes[8..].copy_from_slice(&length.to_be_bytes());
    bytes
}

const SYN: u16 = 1;

/// Opens a yamux session on the RPC port.
fn session(agent: &TestAgent) -> TcpStream {
    let mut stream = connect(&agent.address, 8300);
    stream.write_all(&[4]).expect("sent");
    stream
}

/// Drains the stream on a background thread, so that the write timeout is not what triggers.
fn drain(stream: &TcpStream) {
    let mut stream = stream.try_clone().expect("a handle");
    std::thread::spawn(move || while matches!(stream.read(&mut [0; 65_536]), Ok(1..)) {});
}

#[test]
fn yamux_session_enforces_stream_limit_and_receive_window() {
    let agent = dev_with_metrics().start();
    let mut many = session(&agent);
    drain(&many);
    let opens: Vec<u8> = (0..33_000u32).flat_map(|number| frame(1, SYN, 2 * number + 1, 0)).collect();
    many.write_all(&opens).expect("sent");
    wait_until("streams to be rejected", || exceeded(&agent, "rpc.session_streams") >= 1);
    assert_healthy(&agent);
    drop(many);

    let mut overflowing = session(&agent);
    overflowing.write_all(&frame(0, SYN, 1, (256 << 10) + 1)).expect("sent");
    wait_until("the session to be closed", || is_closed(&mut overflowing));
    assert_healthy(&agent);
}

#[test]
fn rpc_port_disconnects_a_peer_that_never_reads() {
    let agent = dev_with_metrics().start();
    let mut stalled = session(&agent);
    let pings = frame(2, SYN, 0, 7).repeat(10_000);
    wait_until("the session to be closed", || stalled.write_all(&pings).is_err());
    assert!(exceeded(&agent, "rpc.session_bytes") + exceeded(&agent, "rpc.write_time") >= 1);
    assert_healthy(&agent);
}

/// A request header, `{Seq: 1, ServiceMethod: "KVS.Apply"}`.
const HEADER: &[u8] = b"\x82\xa3Seq\x01\xadServiceMethod\xa9KVS.Apply";

#[test]
fn rpc_port_rejects_deep_nesting_and_oversized_lengths() {
    let agent = dev_with_metrics().start();
    let send = |body: &[u8]| {
        let mut stream = connect(&agent.address, 8300);
        stream.write_all(&[&[0], HEADER, body].concat()).expect("sent");
        stream
    };
    let before = agent.memory("VmRSS");
    let mut deep = send(&vec![0x91; 200_000]);
    wait_until("the nested request to be rejected", || is_closed(&mut deep));
    assert!(exceeded(&agent, "rpc.request_depth") >= 1);
    let mut long = send(b"\x81\xa3Key\xdb\xff\xff\xff\xff");
    wait_until("the oversized request to be rejected", || is_closed(&mut long));
    assert!(exceeded(&agent, "rpc.request_bytes") >= 1);
    // A declared length of four billion elements must not be preallocated.
    let many: Vec<TcpStream> =
        (0..50).map(|_| send(b"\x81\xa6DirEnt\xdd\xff\xff\xff\xff\xdd\xff\xff\xff\xff")).collect();
    assert_healthy(&agent);
    assert!(agent.memory("VmRSS") < before + 64, "{} MiB after {before}", agent.memory("VmRSS"));
    drop(many);
}

#[test]
fn gossip_survives_decompression_bombs_and_floods() {
    let agent = dev_with_metrics().start();
    let socket = UdpSocket::bind((agent.address.as_str(), 0)).expect("a socket");
    socket.connect((agent.address.as_str(), 8301)).expect("an address");
    let bomb = tribune::gossip::wire::compress(&vec![0; 1 << 20]);
    socket.send(&bomb).expect("sent");
    wait_until("the bomb to be rejected", || exceeded(&agent, "gossip.packet_bytes") >= 1);
    let mut nested = vec![0, 0];
    for _ in 0..10 {
        let len = (nested.len() as u16).to_be_bytes();
        nested = [&[7, 1][..], &len, &nested].concat();
    }
    socket.send(&nested).expect("sent");
    wait_until("the nesting to be rejected", || exceeded(&agent, "gossip.packet_nesting") >= 1);

    // A push/pull that declares two billion members.
    let mut stream = connect(&agent.address, 8301);
    stream.write_all(b"\x06\x83\xa4Join\xc2\xa5Nodes\xce\x7f\xff\xff\xff\xacUserStateLen\x00").expect("sent");
    wait_until("the oversized push/pull to be rejected", || exceeded(&agent, "gossip.stream_bytes") >= 1);

    let start = Instant::now();
    let mut sent = 0u64;
    while start.elapsed() < Duration::from_secs(2) {
        for _ in 0..500 {
            let _ = socket.send(&[&[8, 3][..], &sent.to_be_bytes(), &[0xff; 300]].concat());
            sent += 1;
        }
        assert_healthy(&agent);
    }
    assert_eq!(agent.get("/v1/agent/members").json().as_array().map(Vec::len), Some(1), "no member was added");
}

#[test]
fn gossip_streams_are_limited_per_source_and_time_out() {
    let agent = dev_with_metrics().start();
    let mut streams: Vec<TcpStream> = (0..70).map(|_| connect(&agent.address, 8301)).collect();
    wait_until("excess connections to be closed", || {
        streams.iter_mut().filter_map(|stream| is_closed(stream).then_some(())).count() >= 6
    });
    assert!(exceeded(&agent, "gossip.streams") >= 6);
    assert_healthy(&agent);
    wait_until("idle connections to be closed", || streams.iter_mut().all(is_closed));
    assert!(exceeded(&agent, "gossip.stream_time") >= 1);
}

#[test]
fn oversized_user_events_are_dropped() {
    let agent = dev_with_metrics().start();
    let socket = UdpSocket::bind((agent.address.as_str(), 0)).expect("a socket");
    socket.connect((agent.address.as_str(), 8301)).expect("an address");
    let before = agent.get("/v1/event/list").json();
    for ltime in 1..200u8 {
        // A Serf user event with a 30,000-byte payload.
        let mut packet = b"\x08\x03\x84\xa5LTime".to_vec();
        packet.extend([0xcc, ltime]);
        packet.extend(b"\xa4Name\xa5flood\xa7Payload\xda\x75\x30");
        packet.extend(vec![b'x'; 30_000]);
        packet.extend(b"\xa2CC\xc2");
        let _ = socket.send(&packet);
    }
    assert_healthy(&agent);
    assert_eq!(agent.get("/v1/event/list").json(), before);
}

fn dns_query(name: &str) -> Vec<u8> {
    let mut message = Message::new(rand::random(), MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_ascii(name).expect("a name"), RecordType::A));
    message.to_vec().expect("a packet")
}

#[test]
fn idle_dns_tcp_connections_are_limited_and_time_out() {
    let agent = dev_with_metrics().start();
    let mut clients: Vec<TcpStream> = (0..140).map(|_| connect(&agent.address, 8600)).collect();
    wait_until("excess connections to be closed", || {
        clients.iter_mut().filter_map(|c| is_closed(c).then_some(())).count() >= 12
    });
    assert!(exceeded(&agent, "dns.connections") >= 12);
    assert!(agent.dns_udp(&dns_query("consul.service.consul.")).is_some(), "UDP queries still work");
    wait_until("idle connections to be closed", || clients.iter_mut().all(is_closed));
    assert!(exceeded(&agent, "dns.tcp_idle") >= 1);
    let mut client = connect(&agent.address, 8600);
    let packet = dns_query("consul.service.consul.");
    client.write_all(&[&(packet.len() as u16).to_be_bytes()[..], &packet].concat()).expect("sent");
    assert!(client.read(&mut [0; 512]).expect("a response") > 0, "connection slots are free again");
}

#[test]
fn queries_pending_on_an_unresponsive_recursor_are_limited() {
    let silent = unique_address();
    let recursor = UdpSocket::bind((silent.as_str(), 0)).expect("bind the recursor socket");
    let port = recursor.local_addr().expect("an address").port();
    let config = format!("recursors = [\"{silent}:{port}\"] dns_config {{ recursor_timeout = \"20s\" }}");
    let agent = dev_with_metrics().file("recursors.hcl", &config).start();
    let socket = UdpSocket::bind((agent.address.as_str(), 0)).expect("a socket");
    socket.connect((agent.address.as_str(), 8600)).expect("an address");
    let packet = dns_query("far.away.example.");
    wait_until("queries to be dropped", || {
        for _ in 0..500 {
            let _ = socket.send(&packet);
        }
        exceeded(&agent, "dns.waiting") >= 1
    });
    // The socket buffer may still be full of the queries above.
    wait_until("a response to a local query", || agent.dns_udp(&dns_query("consul.service.consul.")).is_some());
    assert_healthy(&agent);
}
