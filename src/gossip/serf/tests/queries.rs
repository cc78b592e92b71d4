//! Tests for queries and name conflict resolution (`spec/gossip.md` 4.5).

use super::super::message::{MemberRecord, Query, QueryResponse, flags};
use super::*;

fn query(id: u32, name: &str) -> Query {
    Query {
        ltime: 3,
        id,
        addr: message::ip_bytes(address(0).ip()),
        port: 9000,
        source_node: "sender".into(),
        timeout: 5_000_000_000,
        name: name.into(),
        ..Query::default()
    }
}

fn respond(serf: &mut Serf, now: Duration, key: QueryKey, from: &str, flags: u32, payload: &'static [u8]) {
    let response = QueryResponse { ltime: key.0, id: key.1, from: from.into(), flags, payload: payload.into() };
    deliver(serf, now, MessageKind::QueryResponse, &response);
}

fn query_request(name: &str) -> QueryRequest {
    QueryRequest { name: name.into(), request_ack: true, ..QueryRequest::default() }
}

#[test]
fn query_is_acked_delivered_and_rebroadcast_once() {
    let mut serf = with_members(&["a"]);
    for id in [1, 1, 2] {
        deliver(&mut serf, SECOND, MessageKind::Query, &Query { flags: flags::ACK, ..query(id, "load") });
    }
    deliver(&mut serf, SECOND, MessageKind::Query, &Query { flags: flags::NO_BROADCAST, ..query(3, "quiet") });
    let per_query = ["send 5 to 9000", "query load of sender"];
    assert_eq!(drain_outputs(&mut serf), [&per_query[..], &per_query[..], &["query quiet of sender"]].concat());
    assert_eq!((serf.clocks().query, serf.queue_lengths()), (4, [0, 2, 0]));
}

#[test]
fn filtered_out_query_is_only_rebroadcast() {
    let mut serf = with_members(&["a"]);
    let filters = super::super::filter::encode(&["a".to_owned()], &BTreeMap::new());
    deliver(&mut serf, SECOND, MessageKind::Query, &Query { flags: flags::ACK, filters, ..query(1, "load") });
    deliver(
        &mut serf,
        SECOND,
        MessageKind::Query,
        &Query { filters: Some(vec![Bytes::from_static(b"\x07")]), ..query(2, "load") },
    );
    assert_eq!(drain_outputs(&mut serf), Vec::<String>::new());
    assert_eq!(serf.queue_lengths(), [0, 2, 0]);
}

#[test]
fn replies_are_deduplicated_until_the_deadline() {
    let mut serf = with_members(&["a", "b"]);
    let (key, time) = serf.query(SECOND, query_request("load")).unwrap();
    // Up to nine members, 200 ms of gossip: 3.2 s.
    assert_eq!((key.0, time), (1, Duration::from_millis(3200)));
    assert_eq!(drain_outputs(&mut serf), ["send 5 to 7946", "query load of own"]);
    for from in ["a", "b", "a"] {
        respond(&mut serf, SECOND, key, from, flags::ACK, b"");
        respond(&mut serf, SECOND, key, from, 0, b"0.1");
    }
    respond(&mut serf, SECOND, (key.0, key.1 ^ 1), "a", 0, b"0.1");
    assert_eq!(drain_outputs(&mut serf), ["ack a", "response a 0.1", "ack b", "response b 0.1"]);
    serf.tick(serf.next_tick());
    respond(&mut serf, 5 * SECOND, key, "own", 0, b"0.1");
    assert_eq!(drain_outputs(&mut serf), ["query ended"]);
}

#[test]
fn unrequested_acks_are_ignored() {
    let mut serf = with_members(&["a"]);
    let (key, _) = serf.query(SECOND, QueryRequest { request_ack: false, ..query_request("load") }).unwrap();
    respond(&mut serf, SECOND, key, "a", flags::ACK, b"");
    assert_eq!(drain_outputs(&mut serf), ["query load of own"]);
}

#[test]
fn default_timeout_grows_with_pool_size() {
    let names: Vec<String> = (0..120).map(|number| format!("n{number}")).collect();
    for (others, millis) in [(0, 3200), (8, 3200), (9, 6400), (98, 6400), (99, 9600)] {
        let names: Vec<&str> = names[..others].iter().map(String::as_str).collect();
        assert_eq!(with_members(&names).default_query_timeout(), Duration::from_millis(millis), "{others} others");
    }
}

#[test]
fn queries_and_responses_over_1024_bytes_are_rejected() {
    let mut serf = with_members(&["a"]);
    let long = QueryRequest { payload: vec![1; 1000].into(), ..query_request("load") };
    assert_eq!(serf.query(SECOND, long).unwrap_err().to_string(), "query exceeds limit of 1024 bytes");
    deliver(&mut serf, SECOND, MessageKind::Query, &query(1, "load"));
    let Some(Output::Query(received)) = serf.outputs().next() else { panic!("no query") };
    assert!(received.encode(vec![1; 900].into()).is_ok());
    assert_eq!(received.encode(vec![1; 1000].into()).unwrap_err().to_string(), "response exceeds limit of 1024 bytes");
}

#[test]
fn responses_are_relayed_through_other_members() {
    let mut serf = with_members(&["a", "b", "c"]);
    serf.left(SECOND, &node("c", 8002, &[]));
    drain_outputs(&mut serf);
    deliver(
        &mut serf,
        SECOND,
        MessageKind::Query,
        &Query { relay_factor: 2, flags: flags::ACK, ..query(1, "_serf_ping") },
    );
    let mut outputs = drain_outputs(&mut serf);
    outputs.sort();
    assert_eq!(outputs, ["send 5 to 9000", "send 9 to 8000", "send 9 to 8001"]);
    deliver(
        &mut serf,
        SECOND,
        MessageKind::Query,
        &Query { relay_factor: 4, flags: flags::ACK, ..query(2, "_serf_ping") },
    );
    assert_eq!(drain_outputs(&mut serf), ["send 5 to 9000"], "too few members for four copies");
}

#[test]
fn a_relay_is_passed_to_its_receiver() {
    let mut serf = with_members(&["a"]);
    let inner = message::encode(MessageKind::QueryResponse, &QueryResponse::default());
    serf.user_message(SECOND, &message::encode_relay(address(9123), "b", &inner));
    let outputs: Vec<Output> = serf.outputs().collect();
    assert!(matches!(&outputs[..], [Output::Send { to, message }] if to.address == address(9123) && *message == inner));
}

#[test]
fn internal_queries_are_handled_internally() {
    let mut serf = with_members(&["a"]);
    for (id, name, payload, expected) in [
        (1, "_serf_ping", "", vec![]),
        (2, "_serf_conflict", "own", vec![]),
        (3, "_serf_conflict", "a", vec!["send 5 to 9000"]),
        (4, "_serf_conflict", "unknown", vec!["send 5 to 9000"]),
        (5, "_serf_list-keys", "", vec!["keys list-keys"]),
        (6, "_serf_install-key", "", vec!["keys install-key"]),
        (7, "_serf_something", "", vec![]),
    ] {
        deliver(&mut serf, SECOND, MessageKind::Query, &Query { payload: payload.into(), ..query(id, name) });
        assert_eq!(drain_outputs(&mut serf), expected, "{name} {payload}");
    }
}

/// Reports a conflict over the local name. Returns the node and the key of its conflict query, if
/// any.
fn conflict(resolve: bool) -> (Serf, Option<QueryKey>) {
    let mut serf = single_node(Settings { resolve_conflicts: resolve, ..settings("own") });
    for _ in 0..3 {
        serf.conflict(SECOND, &node("own", 7946, &[]), &node("own", 9999, &[]));
    }
    serf.conflict(SECOND, &node("a", 1, &[]), &node("a", 2, &[]));
    let key = serf.pending_queries.keys().copied().next();
    assert_eq!(serf.pending_queries.len(), usize::from(resolve));
    assert_eq!(drain_outputs(&mut serf), Vec::<String>::new());
    (serf, key)
}

#[test]
fn the_pool_decides_who_keeps_a_name() {
    for (ours, theirs, expected) in
        [(2, 1, vec![]), (1, 1, vec!["conflict lost"]), (1, 2, vec!["conflict lost"]), (0, 0, vec!["conflict lost"])]
    {
        let (mut serf, key) = conflict(true);
        let key = key.unwrap();
        for (voter, port) in (0..ours).map(|voter| (voter, 7946)).chain((0..theirs).map(|voter| (voter + 10, 9999))) {
            let record = MemberRecord { addr: message::ip_bytes(address(port).ip()), port, ..MemberRecord::default() };
            let payload = message::encode(MessageKind::ConflictResponse, &record);
            let response = QueryResponse { ltime: key.0, id: key.1, from: format!("voter-{voter}"), flags: 0, payload };
            deliver(&mut serf, SECOND, MessageKind::QueryResponse, &response);
        }
        serf.tick(10 * SECOND);
        assert_eq!(drain_outputs(&mut serf), expected, "{ours} for us, {theirs} for the other");
    }
}

#[test]
fn without_resolution_a_conflict_is_only_logged() {
    assert_eq!(conflict(false).1, None);
}

#[test]
fn same_conflict_is_logged_once_a_minute() {
    let mut serf = with_members(&["a"]);
    let claims = |serf: &mut Serf, seconds: u32| {
        [9999, 9999, 9998].map(|port| serf.should_log_conflict(SECOND * seconds, &node("a", port, &[])))
    };
    assert_eq!(claims(&mut serf, 1), [true, false, true]);
    assert_eq!(claims(&mut serf, 60), [false; 3]);
    assert_eq!(claims(&mut serf, 61), [true, false, true]);
}
