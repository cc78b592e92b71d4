//! User events (`spec/gossip.md` 4.4).

use super::super::message::UserEventMessage;
use super::*;

fn event(ltime: u64, name: &str) -> UserEventMessage {
    UserEventMessage { ltime, name: name.into(), payload: Bytes::new(), coalesce: false }
}

#[test]
fn events_are_delivered_once_and_rebroadcast() {
    let mut serf = with_members(&["a"]);
    serf.user_event("deploy", Bytes::from_static(b"v1"), true).unwrap();
    for _ in 0..2 {
        deliver(&mut serf, SECOND, MessageKind::UserEvent, &event(9, "restart"));
    }
    deliver(&mut serf, SECOND, MessageKind::UserEvent, &event(9, "restart again"));
    assert_eq!(drain_outputs(&mut serf), ["event deploy at 1", "event restart at 9", "event restart again at 9"]);
    assert_eq!((serf.clocks().event, serf.queue_lengths()), (10, [0, 0, 3]));
}

#[test]
fn oversized_events_are_rejected() {
    let limit = |limit, name: usize, payload: usize| {
        let mut serf = single_node(Settings { event_size_limit: limit, ..settings("own") });
        serf.user_event(&"n".repeat(name), Bytes::from(vec![1; payload]), false).map_err(|error| error.to_string())
    };
    let errors = [
        "user event exceeds configured limit of 512 bytes before encoding",
        "encoded user event exceeds configured limit of 512 bytes after encoding",
        "user event exceeds sane limit of 9216 bytes before encoding",
        "encoded user event exceeds sane limit of 9216 bytes after encoding",
    ];
    for (size_limit, name, payload, expected) in [
        (512, 12, 501, Err(errors[0].to_owned())),
        (512, 12, 500, Err(errors[1].to_owned())),
        (512, 12, 467, Ok(())),
        (100_000, 12, 9205, Err(errors[2].to_owned())),
        (100_000, 12, 9204, Err(errors[3].to_owned())),
        (100_000, 12, 9000, Ok(())),
    ] {
        assert_eq!(limit(size_limit, name, payload), expected, "{name} + {payload} of {size_limit}");
    }
}

#[test]
fn events_from_before_the_last_start_are_ignored() {
    let clocks = Clocks { member: 4, event: 20, query: 7 };
    let mut serf = Serf::new(settings("own"), clocks, Duration::ZERO, 1).unwrap();
    assert_eq!(serf.clocks(), Clocks { member: 5, event: 21, query: 8 });
    deliver(&mut serf, SECOND, MessageKind::UserEvent, &event(20, "old"));
    deliver(&mut serf, SECOND, MessageKind::UserEvent, &event(21, "new"));
    assert_eq!(drain_outputs(&mut serf), ["event new at 21"]);
}

#[test]
fn intents_are_sent_before_queries_and_queries_before_events() {
    let mut serf = with_members(&["a"]);
    serf.user_event("deploy", Bytes::new(), false).unwrap();
    serf.query(SECOND, QueryRequest { name: "load".into(), ..QueryRequest::default() }).unwrap();
    serf.announce_join(SECOND);
    assert_eq!(
        broadcast_kinds(&mut serf),
        [MessageKind::Join as u8, MessageKind::Query as u8, MessageKind::UserEvent as u8]
    );
    let packet = serf.broadcasts(SECOND, 3, 60);
    assert_eq!(
        packet.iter().map(|message| message[0]).collect::<Vec<_>>(),
        [MessageKind::Join as u8, MessageKind::UserEvent as u8]
    );
}

#[test]
fn message_flood_is_pruned_immediately() {
    let mut serf = with_members(&["a"]);
    let depth = serf.settings.min_queue_depth;
    for number in 0..5 * depth {
        let ltime = 10 + number as u64 / 100;
        deliver(&mut serf, SECOND, MessageKind::UserEvent, &event(ltime, &format!("flood {number}")));
        assert!(serf.queue_lengths()[2] <= 2 * depth);
    }
    let mut serf = with_members(&["a"]);
    for number in 0..8000 {
        let payload = Bytes::from(vec![number as u8; 9000]);
        let event = UserEventMessage { payload, ..event(10 + number / 100, &number.to_string()) };
        deliver(&mut serf, SECOND, MessageKind::UserEvent, &event);
        assert!(serf.event_queue.bytes() <= 32 << 20);
    }
    let delivered = drain_outputs(&mut serf).len();
    assert!((3000..4000).contains(&delivered), "{delivered} events of 9 KB are buffered");
    let long = UserEventMessage { payload: Bytes::from(vec![0; 10_000]), ..event(5000, "long") };
    deliver(&mut serf, SECOND, MessageKind::UserEvent, &long);
    assert!(drain_outputs(&mut serf).is_empty());
}
