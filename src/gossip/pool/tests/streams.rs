//! Tests for failed joins and for malformed traffic from untrusted peers.

use super::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};

#[tokio::test]
async fn join_reports_an_error_per_address() {
    let [a, b] = cluster("127.64.1.1", |config| config).await;
    // Find a port that nothing listens on.
    let closed = TcpListener::bind("127.64.1.9:0").await.unwrap().local_addr().unwrap();
    let error = a.join(&[closed.to_string(), "missing.invalid".into()]).await.unwrap_err().message;
    let expected = format!(
        "2 errors occurred:\n\t* Failed to join {closed}: dial tcp {closed}: connect: connection refused\n\
         \t* Failed to resolve missing.invalid: lookup missing.invalid: no such host\n\n"
    );
    assert_eq!(error, expected);
    let some = a.join(&[closed.to_string(), b.address().to_string(), format!("b/{}", b.address())]).await;
    assert_eq!(some, Ok(2), "successes are counted and failures ignored");
    assert_eq!(a.join(&[]).await, Ok(0));
    shutdown(&[a, b]).await;
}

#[tokio::test]
async fn port_in_use_error_matches_consul() {
    let a = start(config("a", "127.64.2.1")).await;
    let bind = a.address();
    let error = Pool::start(PoolConfig { bind, ..config("b", "127.64.2.1") }).await.err().unwrap().message;
    let expected = format!(
        "Failed to create memberlist: Could not set up network transport: failed to obtain an address: Failed to start TCP \
         listener on \"127.64.2.1\" port {}: listen tcp {bind}: bind: address already in use",
        bind.port()
    );
    assert_eq!(error, expected);
    a.shutdown().await;
}

#[tokio::test]
async fn pools_join_over_ipv6() {
    if UdpSocket::bind("[::1]:0").await.is_err() {
        assert!(!std::env::var("CI").is_ok_and(|value| value == "true"), "::1 is required with CI=true");
        eprintln!("skipped: ::1 is not available");
        return;
    }
    let [a, b] = cluster("::1", |config| config).await;
    assert_eq!(a.member("b").unwrap().socket(), b.address());
    assert_eq!(a.join(&[format!("[::1]:{}", b.address().port())]).await, Ok(1));
    shutdown(&[a, b]).await;
}

#[tokio::test]
async fn malformed_traffic_does_not_disrupt_pool() {
    let a = start(config("a", "127.64.3.1")).await;
    let packets = UdpSocket::bind("127.64.3.9:0").await.unwrap();
    for packet in [
        &b""[..],
        b"\x00",
        b"\xff\xff\xff",
        b"\x07\xff",
        b"\x09\x81\xa3Buf\xdb\xff\xff\xff\xff",
        b"\x08\x02\x80",
        &[0x0c; 1400],
    ] {
        packets.send_to(packet, a.address()).await.unwrap();
    }
    for bytes in [
        &b""[..],
        b"\x63\x01",
        b"\x06\x83",
        b"\x0a\xff\xff\xff\xff",
        b"\x08\x81\xaaUserMsgLen\x01\x00",
        &[0x09; 70_000],
    ] {
        let mut stream = TcpStream::connect(a.address()).await.unwrap();
        // The pool may close before it has read everything.
        let _ = stream.write_all(bytes).await;
        let _ = stream.shutdown().await;
        let _ = timeout(TEST_TIMEOUT, stream.read_to_end(&mut Vec::new())).await.expect("the pool closes the stream");
    }
    let b = start(config("b", "127.64.3.2")).await;
    assert_eq!(join(&b, &a).await, Ok(1));
    until_status(&a, "b", MemberStatus::Alive).await;
    assert_eq!(a.members().len(), 2);
    shutdown(&[a, b]).await;
}

#[tokio::test]
async fn idle_streams_do_not_block_joins() {
    let a = start(config("a", "127.64.4.1")).await;
    let mut silent = Vec::new();
    for _ in 0..200 {
        silent.push(TcpStream::connect(a.address()).await.unwrap());
    }
    let b = start(config("b", "127.64.4.2")).await;
    assert_eq!(join(&b, &a).await, Ok(1));
    shutdown(&[a, b]).await;
}

#[tokio::test]
async fn join_to_unresponsive_peer_times_out() {
    let a = start(config("a", "127.64.5.1")).await;
    let mute = TcpListener::bind("127.64.5.9:0").await.unwrap();
    let address = mute.local_addr().unwrap();
    // The local timing profile has a one-second stream timeout.
    let error = timeout(TEST_TIMEOUT, a.join(&[address.to_string()])).await.expect("a deadline").unwrap_err().message;
    assert_eq!(error, format!("1 error occurred:\n\t* Failed to join {address}: read tcp {address}: i/o timeout\n\n"));
    a.shutdown().await;
}
