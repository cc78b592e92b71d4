//! Request body limits, and delivery of error responses to clients that are still uploading.

use crate::limits::{dev_with_metrics, exceeded};
use crate::support::*;
use std::io::{BufReader, Read, Write};
use std::net::TcpStream;

fn connect(agent: &TestAgent) -> TcpStream {
    let stream = TcpStream::connect(agent.http_address()).expect("a connection");
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a timeout");
    stream.set_write_timeout(Some(WAIT_TIMEOUT)).expect("a timeout");
    stream
}

/// Encodes a request with a body of `length` bytes, optionally chunked.
fn encode_upload(line: &str, headers: &str, length: usize, chunked: bool) -> Vec<u8> {
    let framing = if chunked { "Transfer-Encoding: chunked".to_owned() } else { format!("Content-Length: {length}") };
    let mut bytes = format!("{line} HTTP/1.1\r\nHost: x\r\n{headers}{framing}\r\n\r\n").into_bytes();
    if chunked {
        let chunk = [b"10000\r\n".as_slice(), &[b'x'; 0x10000], b"\r\n"].concat();
        (0..length / 0x10000).for_each(|_| bytes.extend_from_slice(&chunk));
        bytes.extend_from_slice(b"0\r\n\r\n");
    } else {
        bytes.resize(bytes.len() + length, b'x');
    }
    bytes
}

#[test]
fn client_that_uploads_before_reading_receives_the_rejection() {
    let limits = "limits { http_max_conns_per_client = 100 }";
    let agent = dev_with_metrics().acl().file("limits.hcl", limits).start();
    let management_header = format!("X-Consul-Token: {MANAGEMENT}\r\n");
    const LARGE: usize = 8 << 20;
    let cases: [(&str, &str, bool, u16); 9] = [
        ("PUT /v1/kv/a", &management_header, false, 413),
        ("PUT /v1/kv/a", &management_header, true, 413),
        ("PUT /v1/txn", &management_header, true, 413),
        ("PUT /v1/agent/service/register", &management_header, false, 413),
        ("PUT /v1/kv/a", "", false, 413),
        ("PUT /v1/kv/a", "", true, 403),
        ("PUT /v1/snapshot", "", false, 403),
        ("POST /v1/kv/a", &management_header, false, 405),
        ("PUT /v1/nope", "", true, 404),
    ];
    for (line, headers, chunked, status) in cases {
        let mut stream = connect(&agent);
        let what = format!("{line}, chunked: {chunked}");
        stream
            .write_all(&encode_upload(line, headers, LARGE, chunked))
            .unwrap_or_else(|error| panic!("{what}: {error}"));
        let mut reader = BufReader::new(&stream);
        let response = read_response(&mut reader, false).unwrap_or_else(|error| panic!("{what}: {error}"));
        assert_eq!(
            (response.status, response.header("connection")),
            (status, Some("close")),
            "{what}: {}",
            response.text()
        );
        assert_eq!(reader.read(&mut [0]).unwrap_or_else(|error| panic!("{what}: {error}")), 0, "{what}");
    }
    // Oversized headers, followed by more data.
    let mut stream = connect(&agent);
    let long = format!("PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nX-Long: {}\r\n\r\n", "x".repeat(LARGE));
    stream.write_all(long.as_bytes()).expect("the whole request is consumed");
    assert_eq!(read_response(&mut BufReader::new(&stream), false).expect("a response").status, 431);
    assert_eq!(agent.get("/v1/kv/?keys").json(), serde_json::json!([]), "nothing was written");
}

#[test]
fn connection_survives_a_rejection_with_a_small_unread_body() {
    let agent = dev().start();
    let mut stream = connect(&agent);
    let mut reader = BufReader::new(stream.try_clone().expect("a handle"));
    for (line, chunked, status) in [
        ("POST /v1/kv/a", false, 405),
        ("PUT /v1/nope", true, 404),
        ("PUT /v1//txn", false, 307),
        ("PUT /v1/kv/a", true, 200),
    ] {
        stream.write_all(&encode_upload(line, "", 0x10000, chunked)).expect("sent");
        let response = read_response(&mut reader, false).expect("a response");
        assert_eq!((response.status, response.header("connection")), (status, None), "{line}");
    }
}

#[test]
fn in_flight_bodies_are_budgeted_and_large_ones_require_a_token() {
    let agent = dev_with_metrics().acl().file("limits.hcl", "limits { kv_max_value_size = 33554432 }").start();
    let before = agent.memory("VmRSS");
    let start_partial_upload = |token: &str, number: usize| {
        let mut stream = connect(&agent);
        let head = format!(
            "PUT /v1/kv/{number} HTTP/1.1\r\nHost: x\r\nX-Consul-Token: {token}\r\nContent-Length: 33000000\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).expect("sent");
        stream.write_all(&vec![b'x'; 30 << 20]).expect("sent");
        stream
    };
    let read_reply = |stream: &TcpStream| read_response(&mut BufReader::new(stream), false).expect("a response");
    for number in 0..10 {
        let unknown = read_reply(&start_partial_upload("73e8cbc5-4ef1-4b43-a5a6-61f2d3a1d4b8", number));
        assert_eq!((unknown.status, unknown.text().contains("ACL not found")), (403, true), "{}", unknown.text());
    }
    assert!(agent.memory("VmRSS") < before + 50, "{} MiB after {before}", agent.memory("VmRSS"));
    let waiting = [1, 2, 3, 4].map(|number| start_partial_upload(MANAGEMENT, number));
    let rejected = read_reply(&start_partial_upload(MANAGEMENT, 5));
    assert_eq!(rejected.status, 503);
    assert_eq!(rejected.text(), "Too many request bodies in flight, please try again later");
    assert!(exceeded(&agent, "http.bodies") >= 1);
    agent.put_ok("/v1/kv/small", "still accepted");
    drop(waiting);
    wait_until("the budget to be released", || agent.put("/v1/kv/large", vec![b'x'; 30 << 20]).status == 200);
}

#[test]
fn value_size_limit_applies_to_chunked_bodies() {
    let agent = dev_with_metrics().start();
    let mut stream = connect(&agent);
    stream.write_all(&encode_upload("PUT /v1/kv/a", "", 0x90000, true)).expect("sent");
    let rejected = read_response(&mut BufReader::new(&stream), false).expect("a response");
    assert_eq!(rejected.status, 413);
    assert!(rejected.text().starts_with("Request body too large, max size: 524288 bytes."), "{}", rejected.text());
    assert!(exceeded(&agent, "limits.kv_max_value_size") >= 1);
    assert_eq!(agent.get("/v1/kv/a").status, 404);
}

#[test]
fn unread_responses_are_limited_by_a_memory_budget() {
    let agent = dev_with_metrics().file("limits.hcl", "limits { kv_max_value_size = 33554432 }").start();
    for number in 0..10 {
        agent.put_ok(&format!("/v1/kv/{number}"), vec![b'x'; 30 << 20]);
    }
    agent.put_ok("/v1/kv/small", "x");
    let send_request = |number: usize| {
        let mut stream = connect(&agent);
        write!(stream, "GET /v1/kv/{number}?raw HTTP/1.1\r\nHost: x\r\n\r\n").expect("sent");
        let mut line = [0; 12];
        stream.read_exact(&mut line).expect("a status line");
        (stream, String::from_utf8_lossy(&line[9..]).into_owned())
    };
    let mut unread: Vec<_> = (0..9).map(send_request).collect();
    assert_eq!(send_request(9).1, "503");
    let rejected = agent.get("/v1/kv/9?raw");
    assert_eq!(rejected.text(), "Too much response data has not been read yet, please try again later");
    assert!(exceeded(&agent, "http.answers") >= 2);
    unread.extend((0..9).map(send_request));
    assert!(unread.iter().all(|(_, status)| status == "200"), "responses already in memory are shared");
    assert_eq!(agent.get("/v1/kv/small?raw").text(), "x");
    let write = r#"[{"KV":{"Verb":"set","Key":"t","Value":""}}]"#;
    assert_eq!((agent.put("/v1/txn", write).status, agent.get("/v1/kv/t").status), (503, 404), "nothing is written");
    drop(unread);
    wait_until("the budget to be released", || agent.get("/v1/kv/9?raw").status == 200);
    agent.put_ok("/v1/txn", write);
}
