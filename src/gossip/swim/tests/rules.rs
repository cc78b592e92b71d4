//! Table tests for the SWIM state transitions (`spec/gossip.md` 3.6-3.9).

use super::*;
use State::{Alive, Dead, Left, Suspect};

/// Returns a node that knows member `m` at 127.0.0.2 in `state` with incarnation 5.
fn with_member_in(state: State, change: impl FnOnce(&mut Config)) -> TestNode {
    let mut local = TestNode::new(change);
    local.receive_alive("m", 2, 5);
    local.receive_alive("n", 3, 1);
    match state {
        Alive => {}
        Suspect => local.receive(at(3), &suspect("m", 5, "n")),
        Dead => local.receive(at(3), &dead("m", 5, "n")),
        Left => local.receive(at(3), &dead("m", 5, "m")),
    }
    assert_eq!(local.state("m"), Some(state));
    local.delegate.take();
    local.clear_pending();
    local
}

fn suspect<'a>(node: &'a str, incarnation: u32, from: &'a str) -> Message<'a> {
    Message::Suspect(wire::Suspect { incarnation, node, from })
}

fn dead<'a>(node: &'a str, incarnation: u32, from: &'a str) -> Message<'a> {
    Message::Dead(wire::Dead { incarnation, node, from })
}

#[test]
fn messages_about_other_members_change_their_state() {
    let alive = |incarnation| alive("m", 2, incarnation);
    // Initial state, message, resulting state, delegate notifications, rebroadcasts.
    type Case<'a> = (State, Message<'a>, State, &'a [&'a str], &'a [&'a str]);
    let cases: &[Case] = &[
        (Alive, alive(5), Alive, &[], &[]),
        (Alive, alive(6), Alive, &[], &["alive m 6"]),
        (Suspect, alive(5), Suspect, &[], &[]),
        (Suspect, alive(6), Alive, &[], &["alive m 6"]),
        (Dead, alive(5), Dead, &[], &[]),
        (Dead, alive(6), Alive, &["joined m"], &["alive m 6"]),
        (Left, alive(5), Left, &[], &[]),
        (Left, alive(6), Alive, &["joined m"], &["alive m 6"]),
        (Alive, suspect("m", 4, "n"), Alive, &[], &[]),
        (Alive, suspect("m", 5, "n"), Suspect, &[], &["suspect m 5 from n"]),
        (Alive, suspect("m", 9, "n"), Suspect, &[], &["suspect m 9 from n"]),
        (Suspect, suspect("m", 5, "n"), Suspect, &[], &[]),
        (Dead, suspect("m", 5, "n"), Dead, &[], &[]),
        (Left, suspect("m", 9, "n"), Left, &[], &[]),
        (Alive, dead("m", 4, "n"), Alive, &[], &[]),
        (Alive, dead("m", 5, "n"), Dead, &["dead m"], &["dead m 5 from n"]),
        (Suspect, dead("m", 5, "n"), Dead, &["dead m"], &["dead m 5 from n"]),
        (Suspect, dead("m", 4, "n"), Suspect, &[], &[]),
        (Alive, dead("m", 5, "m"), Left, &["left m"], &["dead m 5 from m"]),
        (Dead, dead("m", 6, "m"), Dead, &[], &[]),
        (Alive, suspect("unknown", 1, "n"), Alive, &[], &[]),
        (Alive, dead("unknown", 1, "n"), Alive, &[], &[]),
    ];
    for (known, message, resulting, expected, rebroadcasts) in cases {
        let mut local = with_member_in(*known, |_| {});
        local.receive(at(3), message);
        let case = format!("{known:?}, {message:?}");
        assert_eq!(local.state("m"), Some(*resulting), "{case}");
        assert_eq!(local.delegate.take(), *expected, "{case}");
        assert_eq!(local.queued_broadcasts(), *rebroadcasts, "{case}");
    }
}

#[test]
fn messages_about_local_node_are_refuted() {
    let cases: &[(Message, &[&str], u32)] = &[
        (suspect("srv1", 1, "n"), &["alive srv1 2"], 1),
        (suspect("srv1", 7, "n"), &["alive srv1 8"], 1),
        (suspect("srv1", 0, "n"), &[], 0),
        (dead("srv1", 1, "n"), &["alive srv1 2"], 1),
        (dead("srv1", 1, "srv1"), &["alive srv1 2"], 1),
        (alive("srv1", 1, 1), &[], 0),
        (alive("srv1", 1, 4), &["alive srv1 5"], 1),
        (alive("srv1", 1, 0), &[], 0),
    ];
    for (message, rebroadcasts, health) in cases {
        let mut local = with_member_in(Alive, |_| {});
        local.receive(at(3), message);
        assert_eq!(local.state("srv1"), Some(Alive), "{message:?}");
        assert_eq!(local.queued_broadcasts(), *rebroadcasts, "{message:?}");
        assert_eq!(local.swim.health_score(), *health, "{message:?}");
    }
    // The same incarnation with different metadata is also refuted, because it indicates a
    // duplicate node.
    let mut local = with_member_in(Alive, |_| {});
    let Message::Alive(mut other) = alive("srv1", 1, 1) else { unreachable!() };
    other.meta = b"other";
    local.receive(at(3), &Message::Alive(other));
    assert_eq!(local.queued_broadcasts(), ["alive srv1 2"]);
}

/// A node does not refute messages about an older incarnation, so the sender must be corrected
/// directly.
#[test]
fn stale_dead_message_is_corrected() {
    let cases: &[(State, Message, &[&str])] = &[
        (Alive, dead("m", 4, "n"), &["alive m 5"]),
        (Alive, dead("srv1", 0, "n"), &["alive srv1 1"]),
        // A stale suspicion is not corrected. If it times out, the resulting dead message is.
        (Alive, suspect("m", 4, "n"), &[]),
        (Suspect, dead("m", 4, "n"), &[]),
        (Dead, dead("m", 4, "n"), &[]),
        (Alive, dead("m", 4, "m"), &["alive m 5"]),
        (Alive, dead("m", 4, "srv1"), &[]),
        (Alive, dead("m", 4, "unknown"), &[]),
    ];
    for (known, received, expected) in cases {
        let mut local = with_member_in(*known, |_| {});
        local.now += local.swim.config().timing.gossip_interval;
        local.receive(at(3), received);
        local.receive(at(3), received);
        let replies: Vec<_> = local.packets().iter().map(|(to, message)| (*to, describe(message))).collect();
        let to = if *received == dead("m", 4, "m") { at(2) } else { at(3) };
        let expected: Vec<_> = expected.iter().map(|text| (to, (*text).to_owned())).collect();
        assert_eq!(replies, expected, "{known:?}, {received:?}");
    }
    // No correction is needed while an alive broadcast is queued.
    let mut local = with_member_in(Alive, |_| {});
    local.now += local.swim.config().timing.gossip_interval;
    local.receive_alive("m", 2, 6);
    local.receive(at(3), &dead("m", 5, "n"));
    assert_eq!(local.packets(), []);
}

/// Dead members are not probed, so one that comes back must be notified that it has to refute.
#[test]
fn dead_member_is_notified_so_it_can_refute() {
    for (state, expected) in
        [(Alive, "ack #7 "), (Suspect, "ack #7 "), (Left, "ack #7 "), (Dead, "ack #7  + dead m 5 from srv1")]
    {
        let mut local = with_member_in(state, |_| {});
        let ping =
            wire::Ping { seq: 7, node: "srv1", source_address: &[127, 0, 0, 2], source_port: 8301, source_node: "m" };
        local.receive(at(9), &Message::Ping(ping));
        let replies: Vec<_> = local.packets().iter().map(|(to, message)| (*to, describe(message))).collect();
        assert_eq!(replies, [(at(2), expected.to_owned())], "{state:?}");
    }
}

#[test]
fn our_incarnation_only_grows() {
    let mut local = with_member_in(Alive, |_| {});
    let mut last = 1;
    for accused in [3, 1, 0, 40, 39, 41, u32::MAX - 1, 5] {
        local.receive(at(3), &suspect("srv1", accused, "n"));
        local.swim.update_meta(local.now, &mut local.delegate);
        let incarnation = local.swim.local().incarnation;
        assert!(incarnation >= last, "{incarnation} after {last}");
        last = incarnation;
    }
    assert_eq!(last, u32::MAX);
}

#[test]
fn a_name_with_another_address_is_a_conflict_until_it_may_be_taken() {
    let cases = [(Alive, 0, false), (Suspect, 0, false), (Left, 0, true), (Dead, 29, false), (Dead, 31, true)];
    for (known, seconds, taken) in cases {
        let mut local = with_member_in(known, |_| {});
        local.swim.timers = Timers::default();
        local.advance(Duration::from_secs(seconds));
        local.clear_pending();
        local.receive_alive("m", 4, 1);
        let case = format!("{known:?} for {seconds} s");
        let expected = if taken { "joined m" } else { "conflict m 127.0.0.2:8301 127.0.0.4:8301" };
        assert_eq!(local.delegate.take(), [expected], "{case}");
        assert_eq!(local.swim.node("m").expect("known").address, at(if taken { 4 } else { 2 }), "{case}");
    }
    // A name is never reclaimed if `dead_node_reclaim` is zero.
    let mut local = with_member_in(Dead, |config| config.timing.dead_node_reclaim = Duration::ZERO);
    local.swim.timers = Timers::default();
    local.advance(Duration::from_secs(3600));
    local.receive_alive("m", 4, 9);
    assert_eq!(local.delegate.take(), ["conflict m 127.0.0.2:8301 127.0.0.4:8301"]);
}

#[test]
fn a_member_known_by_its_identity_comes_back_at_another_address() {
    let alive_from = |number: u8, incarnation, meta| {
        let Message::Alive(base) = alive("k", number, incarnation) else { unreachable!() };
        Message::Alive(wire::Alive { meta, ..base })
    };
    for (dead_first, meta, address) in [(true, &b"id"[..], 5), (true, b"other", 4), (false, b"id", 4)] {
        let mut local = with_member_in(Alive, |_| {});
        local.swim.timers = Timers::default();
        local.receive(at(4), &alive_from(4, 7, b"id"));
        if dead_first {
            local.receive(at(3), &dead("k", 7, "n"));
        }
        local.receive(at(5), &alive_from(5, 1, meta));
        assert_eq!(local.swim.node("k").expect("known").address, at(address), "dead: {dead_first}, {meta:?}");
    }
}

#[test]
fn moved_member_takes_over_once_old_address_is_dead() {
    let alive_from = |number: u8, incarnation, meta| {
        let Message::Alive(base) = alive("k", number, incarnation) else { unreachable!() };
        Message::Alive(wire::Alive { meta, ..base })
    };
    let begin = || {
        let mut local = with_member_in(Alive, |_| {});
        local.swim.timers = Timers::default();
        local.receive(at(4), &alive_from(4, 7, b"id"));
        local.receive(at(5), &alive_from(5, 1, b"id"));
        local.delegate.take();
        local
    };
    for (from, event) in [("n", "dead k"), ("k", "left k")] {
        let mut local = begin();
        local.receive(at(3), &suspect("k", 7, "n"));
        assert_eq!(local.swim.node("k").expect("known").address, at(4), "the old address may still respond");
        local.receive(at(3), &dead("k", 7, from));
        assert_eq!(local.delegate.take(), [event, "joined k"]);
        assert_eq!((local.swim.node("k").expect("known").address, local.state("k")), (at(5), Some(Alive)));
    }
    // The old address refutes after all.
    let mut local = begin();
    local.receive(at(3), &suspect("k", 7, "n"));
    local.receive(at(4), &alive_from(4, 8, b"id"));
    local.receive(at(3), &dead("k", 8, "n"));
    assert_eq!((local.swim.node("k").expect("known").address, local.state("k")), (at(4), Some(Dead)));
}

#[test]
fn invalid_alive_messages_are_ignored() {
    let valid =
        wire::Alive { incarnation: 1, node: "x", address: &[127, 0, 0, 5], port: 1, meta: &[], versions: &VERSIONS };
    let cases = [
        wire::Alive { versions: &[0, 5, 2, 2, 5, 4], ..valid.clone() },
        wire::Alive { versions: &[1, 0, 2, 2, 5, 4], ..valid.clone() },
        wire::Alive { versions: &[3, 2, 2, 2, 5, 4], ..valid.clone() },
        wire::Alive { versions: &[1, 5, 2], ..valid.clone() },
        wire::Alive { versions: &[], ..valid.clone() },
        wire::Alive { address: &[127, 0, 0], ..valid.clone() },
        wire::Alive { meta: &[0; 513], ..valid.clone() },
        wire::Alive { node: "", ..valid.clone() },
        wire::Alive { incarnation: 0, ..valid.clone() },
        wire::Alive { node: "unwanted", ..valid.clone() },
        wire::Alive { address: &[10, 0, 0, 1], ..valid.clone() },
    ];
    let mut local = TestNode::new(|config| {
        config.allowed = vec![tribune_types::Cidr { address: [127, 0, 0, 0].into(), bits: 8 }];
    });
    local.delegate.rejected_names = vec!["unwanted"];
    for case in cases {
        local.receive(at(3), &Message::Alive(case.clone()));
        assert_eq!(local.swim.member_count(), 1, "{case:?}");
    }
    local.receive(SocketAddr::from(([10, 0, 0, 1], 8301)), &Message::Alive(valid.clone()));
    assert_eq!(local.swim.member_count(), 1, "from outside of the allowed networks");
    local.receive(at(3), &Message::Alive(wire::Alive { port: 0, ..valid }));
    assert_eq!(local.swim.node("x").expect("welcome").address.port(), 8301, "the usual port");
}

#[test]
fn confirmations_shorten_suspicion_timeout() {
    // With ten members the timeout is 4 s to 24 s, and two confirmations are expected
    // (`suspicion_remaining`).
    let cases: &[(&[&str], u64)] =
        &[(&[], 24_000), (&["p2"], 11_381), (&["p2", "p3"], 4_000), (&["p2", "p2", "n"], 11_381)];
    for (accusers, time) in cases {
        let mut local = TestNode::new(|config| {
            config.timing.probe_interval = Duration::from_secs(1);
            config.timing.indirect_checks = 0;
            config.stream_pings = false;
        });
        // Disable probing.
        local.swim.timers = Timers::default();
        local.receive_alive("m", 2, 5);
        for number in 3..11 {
            local.receive_alive(["n", "p2", "p3", "p4", "p5", "p6", "p7", "p8"][usize::from(number) - 3], number, 1);
        }
        local.receive(at(3), &suspect("m", 5, "n"));
        local.clear_pending();
        local.delegate.take();
        for accuser in *accusers {
            local.receive(at(4), &suspect("m", 5, accuser));
        }
        local.advance(ms(time - 1));
        assert_eq!((local.state("m"), local.delegate.take()), (Some(Suspect), vec![]), "{accusers:?}");
        local.advance(ms(1));
        assert_eq!((local.state("m"), local.delegate.take()), (Some(Dead), vec!["dead m".into()]), "{accusers:?}");
        assert_eq!(local.queued_broadcasts()[0], "dead m 5 from srv1");
    }
}

#[test]
fn suspicion_is_rebroadcast_once_per_confirming_member() {
    let mut local = with_member_in(Suspect, |_| {});
    for number in 4..9 {
        local.receive_alive(["p4", "p5", "p6", "p7", "p8"][usize::from(number) - 4], number, 1);
    }
    // Start a new suspicion now that the pool is larger.
    local.receive_alive("m", 2, 6);
    local.receive(at(3), &suspect("m", 6, "n"));
    local.clear_pending();
    for (accuser, rebroadcasts) in [("n", 0), ("p4", 1), ("p4", 0), ("p5", 1), ("p6", 0)] {
        local.receive(at(4), &suspect("m", 6, accuser));
        assert_eq!(local.queued_broadcasts().len(), rebroadcasts, "{accuser}");
        local.clear_pending();
    }
}

#[test]
fn metadata_update_uses_next_incarnation() {
    let mut local = with_member_in(Alive, |_| {});
    local.delegate.meta = b"new";
    let broadcast = local.swim.update_meta(local.now, &mut local.delegate);
    assert!(local.swim.is_queued(broadcast));
    assert_eq!(
        (local.queued_broadcasts(), local.delegate.take()),
        (vec!["alive srv1 2".to_owned()], vec!["updated srv1".to_owned()])
    );
    let Message::Alive(mut update) = alive("m", 2, 6) else { unreachable!() };
    update.meta = b"theirs";
    local.receive(at(2), &Message::Alive(update));
    assert_eq!(local.delegate.take(), ["updated m"]);
}

#[test]
fn leave_completes_after_enough_retransmissions() {
    let mut local = with_member_in(Alive, |_| {});
    local.swim.leave(local.now, &mut local.delegate);
    assert_eq!((local.state("srv1"), local.delegate.take()), (Some(Left), vec!["left srv1".into()]));
    assert!(!local.swim.is_leave_done());
    local.receive(at(3), &alive("srv1", 1, 9));
    local.receive(at(3), &suspect("srv1", 9, "n"));
    assert_eq!(local.state("srv1"), Some(Left), "nothing is refuted any more");
    local.advance(ms(2000));
    assert!(local.swim.is_leave_done());
    assert!(local.packets().iter().any(|(_, message)| describe(message).contains("dead srv1 1 from srv1")));

    let mut alone = TestNode::new(|_| {});
    alone.swim.leave(alone.now, &mut alone.delegate);
    assert!(alone.swim.is_leave_done(), "no peers to notify");
}

#[test]
fn a_problem_is_logged_once_per_source() {
    let mut local = TestNode::new(|config| {
        config.keyring = Some(Arc::new(crate::keyring::Keyring::new(&[[1; 16]]).expect("a key")));
    });
    let plain = Message::User(b"hello").encode();
    for _ in 0..1000 {
        for number in [2, 3] {
            local.receive_bytes(at(number), &plain);
        }
    }
    let logs = local.logs();
    assert_eq!(logs.len(), 2, "{logs:?}");
    assert!(logs[0].contains("127.0.0.2:8301") && logs[0].contains("not encrypted"), "{logs:?}");
    local.advance(Duration::from_secs(3601));
    local.logs();
    local.receive_bytes(at(2), &plain);
    assert!(local.logs()[0].ends_with("(999 more like this)"));
    assert_eq!(local.delegate.take(), Vec::<String>::new());
}

#[test]
fn member_count_is_bounded() {
    let mut local = TestNode::new(|_| {});
    for number in 0..66_000 {
        local.receive_alive(&format!("made-up-{number}"), 2, 1);
        local.swim.outputs.clear();
    }
    assert_eq!(local.swim.members.len(), 65_536);
    local.receive_alive("made-up-1", 3, 2);
    local.clear_pending();
    local.receive_alive("made-up-2", 2, 2);
    assert_eq!(local.queued_broadcasts(), ["alive made-up-2 2"], "existing members can still be updated");
}

#[test]
fn gossip_timer_is_idle_without_broadcasts_or_peers() {
    let mut local = TestNode::new(|config| {
        (config.timing.probe_interval, config.timing.push_pull_interval) = (Duration::ZERO, Duration::ZERO);
    });
    let gossips = |local: &TestNode| local.swim.next_tick(&local.delegate) < Time::MAX;
    local.delegate.pending_broadcasts.push(Bytes::from_static(b"alone"));
    assert!(!gossips(&local));
    local.receive_alive("srv2", 2, 1);
    assert!(gossips(&local), "a new member and a message from the delegate");
    local.clear_pending();
    assert!(gossips(&local), "the message from the delegate");
    local.advance(Duration::from_secs(1));
    assert!(!gossips(&local), "all broadcasts are sent");
}
