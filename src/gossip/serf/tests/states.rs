//! Tests for merging push/pull state (`spec/gossip.md` 4.3).

use super::super::message::{LeaveIntent, PushPull};
use super::*;

/// Merges one node's state into another.
fn pull(from: &mut Serf, to: &mut Serf) {
    let state = from.local_state(false);
    to.merge_state(SECOND, &state, true);
}

#[test]
fn clocks_statuses_and_events_are_merged() {
    let mut one = with_members(&["a", "b"]);
    deliver(&mut one, SECOND, MessageKind::Leave, &LeaveIntent { ltime: 40, node: "a".into(), prune: false });
    one.left(SECOND, &node("a", 8000, &[]));
    for name in ["deploy", "restart"] {
        one.user_event(name, Bytes::new(), false).unwrap();
    }
    one.query(SECOND, QueryRequest { name: "load".into(), ..QueryRequest::default() }).unwrap();

    let mut two = with_members(&["a", "b"]);
    pull(&mut one, &mut two);
    pull(&mut one, &mut two);
    assert_eq!(drain_outputs(&mut two), ["event deploy at 1", "event restart at 2"]);
    assert_eq!((status(&two, "a"), status(&two, "b")), (MemberStatus::Leaving, MemberStatus::Alive));
    // The leave is applied at its status time plus one, because that time may belong to the
    // preceding join.
    assert_eq!(two.clocks(), Clocks { member: 42, event: 3, query: 2 });
    assert_eq!(two.queue_lengths(), [0, 0, 0], "merged state is not rebroadcast");
}

#[test]
fn joining_node_can_ignore_old_events() {
    let mut one = with_members(&["a"]);
    one.user_event("deploy", Bytes::new(), false).unwrap();
    let mut two = with_members(&["a"]);
    two.ignore_old_events(true);
    two.ignore_old_events(true);
    two.ignore_old_events(false);
    pull(&mut one, &mut two);
    assert_eq!(drain_outputs(&mut two), Vec::<String>::new());
    one.user_event("restart", Bytes::new(), false).unwrap();
    two.ignore_old_events(false);
    pull(&mut one, &mut two);
    assert_eq!(drain_outputs(&mut two), ["event restart at 2"]);
}

#[test]
fn state_with_any_event_buffer_size_is_merged() {
    for len in [0, 1, 512, 2048] {
        let mut serf = with_members(&["a"]);
        let state = PushPull { ltime: 9, events: message::EventRing { len, slots: Vec::new() }, ..PushPull::default() };
        serf.merge_state(SECOND, &message::encode(MessageKind::PushPull, &state), false);
        assert_eq!(serf.clocks().member, 9, "{len} slots");
    }
}

#[test]
fn node_listed_as_left_refutes_after_push_pull() {
    let mut one = with_members(&["a"]);
    deliver(&mut one, SECOND, MessageKind::Leave, &LeaveIntent { ltime: 12, node: "a".into(), prune: false });
    one.left(SECOND, &node("a", 8000, &[]));
    let mut a = single_node(settings("a"));
    pull(&mut one, &mut a);
    assert_eq!(status(&a, "a"), MemberStatus::Alive);
    assert_eq!(broadcast_kinds(&mut a), [MessageKind::Join as u8]);
    let refutation = a.encode_state();
    one.joined(2 * SECOND, &node("a", 8000, &[]));
    one.merge_state(2 * SECOND, &refutation, false);
    assert_eq!(status(&one, "a"), MemberStatus::Alive);
}

#[test]
fn probe_rtts_update_coordinates() {
    let (mut one, mut two) = (with_members(&["two"]), with_members(&["one"]));
    for round in 1..=20 {
        let payload = two.ack_payload();
        one.ping_done(round * SECOND, &node("two", 8000, &[]), Duration::from_millis(20), &payload);
        let payload = one.ack_payload();
        two.ping_done(round * SECOND, &node("one", 8000, &[]), Duration::from_millis(20), &payload);
    }
    let distance = one.coordinates().unwrap().coordinate().distance_to(two.coordinates().unwrap().coordinate());
    assert!((0.015..0.025).contains(&distance), "{distance} s");
    one.outputs().for_each(drop);
    one.ping_done(SECOND, &node("two", 8000, &[]), SECOND, b"");
    one.ping_done(SECOND, &node("two", 8000, &[]), SECOND, b"\x02\x80");
    assert_eq!(drain_outputs(&mut one), Vec::<String>::new());
    let silent = single_node(Settings { disable_coordinates: true, ..settings("own") });
    assert!(silent.ack_payload().is_empty());
}
