//! Tests for members that are only reachable through a gateway transport.

use super::*;
use crate::{AnyStream, GatewayTransport, QueryReply, QueryRequest, TrafficKind};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::HashMap;
use tokio::io::AsyncWriteExt;

/// Connects members by name, ignoring their advertised addresses.
#[derive(Default)]
struct Tunnels(Mutex<HashMap<String, Pool>>);

impl GatewayTransport for Tunnels {
    fn routes_to(&self, _member: &str) -> bool {
        true
    }

    fn connect<'a>(&'a self, member: &'a str, traffic: TrafficKind) -> BoxFuture<'a, std::io::Result<AnyStream>> {
        Box::pin(async move {
            let pool = self.0.lock().get(member).cloned().ok_or_else(|| std::io::Error::other("unknown member"))?;
            let (client_end, server_end) = tokio::io::duplex(1 << 16);
            tokio::spawn(async move { pool.serve(Box::new(server_end), pool.address(), traffic).await });
            Ok(Box::new(client_end) as AnyStream)
        })
    }
}

#[tokio::test]
async fn members_behind_gateways_join_respond_and_fail() {
    let tunnels = Arc::new(Tunnels::default());
    // Both advertise the same address, where nothing listens.
    let nowhere = "127.60.90.9:9";
    let behind_gateway = |name: &str, ip: &str| PoolConfig {
        advertise: nowhere.parse().unwrap(),
        gateway_transport: Some(tunnels.clone()),
        ..config(name, ip)
    };
    let (a, b) = (start(behind_gateway("a", "127.60.90.1")).await, start(behind_gateway("b", "127.60.90.2")).await);
    tunnels.0.lock().extend([("a".to_owned(), a.clone()), ("b".to_owned(), b.clone())]);
    let error = b.join(&[format!("c/{nowhere}")]).await.unwrap_err();
    assert!(error.message.contains("unknown member"), "{}", error.message);
    assert_eq!(b.join(&[format!("a/{nowhere}")]).await, Ok(1));
    for (pool, other) in [(&a, "b"), (&b, "a")] {
        until_status(pool, other, MemberStatus::Alive).await;
    }
    // Acks and failure detection both depend on packets.
    let name = "_serf_ping".to_owned();
    let request = QueryRequest { name, request_ack: true, timeout: TEST_TIMEOUT, ..QueryRequest::default() };
    let mut responses = a.query(request).await.unwrap();
    let mut confirmed = HashSet::new();
    while confirmed.len() < 2 {
        match responses.next().await {
            Some(QueryReply::Ack { from }) => confirmed.insert(from),
            other => panic!("{other:?} from the pool, after {confirmed:?}"),
        };
    }
    tunnels.0.lock().remove("b");
    shutdown(&[b]).await;
    until_status(&a, "b", MemberStatus::Failed).await;
    shutdown(&[a]).await;
}

#[tokio::test]
async fn gateway_packet_size_is_limited() {
    let pool = start(config("a", "127.60.91.1")).await;
    let (mut client_end, server_end) = tokio::io::duplex(1 << 10);
    let serving = tokio::spawn({
        let pool = pool.clone();
        async move { pool.serve(Box::new(server_end), pool.address(), TrafficKind::Packets).await }
    });
    client_end.write_all(&[0, 0, 0, 1, 0xff]).await.unwrap();
    client_end.write_u32(u32::MAX).await.unwrap();
    timeout(TEST_TIMEOUT, serving).await.expect("the connection ends").unwrap();
    shutdown(&[pool]).await;
}
