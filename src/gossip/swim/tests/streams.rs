//! Tests for streams, individual probe steps and untrusted packets.

use super::*;
use crate::ExchangeError;
use crate::wire::{PushPull, StreamMessage};
use proptest::prelude::*;

/// Builds a received push/pull state from rows of name, last address octet, incarnation, state and
/// versions.
fn state(join: bool, rows: &[(&str, u8, u32, State, Versions)], user: &[u8]) -> PushPull {
    let node = |&(name, number, incarnation, state, versions): &(&str, u8, u32, State, Versions)| Node {
        name: name.into(),
        address: at(number),
        meta: Bytes::new(),
        versions,
        incarnation,
        state,
        since: Duration::ZERO,
    };
    let nodes: Vec<Node> = rows.iter().map(node).collect();
    read(&wire::push_pull(join, nodes.iter(), user))
}

fn read(bytes: &[u8]) -> PushPull {
    match wire::Layers::plain().stream_reader(false).read(bytes) {
        Ok(Some(StreamMessage::PushPull(state))) => state,
        other => panic!("{other:?}"),
    }
}

#[test]
fn push_pull_merges_two_pools() {
    let (mut local, mut remote) =
        (TestNode::new(|_| {}), TestNode::new(|config| (config.name, config.advertise) = ("srv2".into(), at(2))));
    local.delegate.state = b"\x01";
    local.receive_alive("m", 3, 1);
    local.delegate.take();
    let join = Exchange::PushPull { join: true };

    let request = remote.swim.stream_request(&join, &mut remote.delegate);
    let outcome =
        local.swim.accept_stream(local.now, at(2), Ok(StreamMessage::PushPull(read(&request))), &mut local.delegate);
    assert_eq!(local.delegate.take(), Vec::<String>::new(), "nothing is merged before the reply is written");
    let reply = Ok(StreamMessage::PushPull(read(&outcome.reply.expect("our state"))));
    local.swim.merge(local.now, at(2), *outcome.merge.expect("their state"), &mut local.delegate).expect("welcome");
    remote.swim.stream_reply(remote.now, at(1), &join, reply, &mut remote.delegate).expect("welcome");

    assert_eq!(local.delegate.take(), ["joined srv2"]);
    let mut events = remote.delegate.take();
    events.sort();
    assert_eq!(events, ["joined m", "joined srv1", "state 01 join=true"]);
}

fn local_node() -> TestNode {
    TestNode::new(|config| config.name = "srv1".into())
}

#[test]
fn push_pull_rows_are_applied_like_gossip_messages() {
    let mut local = local_node();
    for (name, number) in [("a", 2), ("b", 3), ("c", 4), ("d", 5)] {
        local.receive_alive(name, number, 1);
    }
    local.delegate.take();
    let rows = [
        ("a", 2, 1, State::Dead, VERSIONS),
        ("b", 3, 1, State::Left, VERSIONS),
        ("c", 4, 1, State::Suspect, VERSIONS),
        ("d", 5, 2, State::Alive, VERSIONS),
        ("e", 6, 1, State::Alive, VERSIONS),
        ("f", 7, 1, State::Dead, VERSIONS),
        ("srv1", 1, 1, State::Dead, VERSIONS),
    ];
    local.swim.merge(local.now, at(2), state(false, &rows, b""), &mut local.delegate).expect("merged");
    let states: Vec<_> = ["a", "b", "c", "d", "e", "f", "srv1"].map(|name| local.state(name)).into();
    let (alive, suspect) = (Some(State::Alive), Some(State::Suspect));
    assert_eq!(states, [suspect, Some(State::Left), suspect, alive, alive, None, alive]);
    assert_eq!(local.delegate.take(), ["left b", "joined e"]);
    assert_eq!(local.swim.local().incarnation, 2, "our own death is refuted");
}

#[test]
fn version_mismatch_or_delegate_rejects_push_pull() {
    let [old, new] = [[1, 1, 1, 2, 5, 4], [3, 5, 4, 2, 5, 4]];
    let delegate = [1, 5, 2, 5, 5, 5];
    type Case<'a> = (bool, &'a str, State, Versions, &'a str);
    let cases: &[Case] = &[
        (false, "x", State::Alive, old, "Node 'srv1' protocol version (2) is incompatible: [1, 1]"),
        (false, "x", State::Dead, [1, 5, 7, 2, 5, 4], "Node 'x' protocol version (7) is incompatible: [1, 5]"),
        (false, "x", State::Alive, new, "Node 'srv1' protocol version (2) is incompatible: [3, 5]"),
        (false, "x", State::Alive, delegate, "Node 'srv1' delegate protocol version (4) is incompatible: [5, 5]"),
        (true, "y", State::Alive, VERSIONS, "Member 'y' is not a server"),
        (false, "y", State::Alive, VERSIONS, ""),
        (true, "x", State::Alive, VERSIONS, ""),
    ];
    for (join, name, their_state, versions, error) in cases {
        let mut local = local_node();
        local.delegate.rejected_names = vec!["y"];
        let state = state(*join, &[(name, 2, 1, *their_state, *versions)], b"");
        let result = local.swim.merge(local.now, at(2), state, &mut local.delegate);
        assert_eq!(result.err().map(|error| error.to_string()).unwrap_or_default(), *error);
        assert_eq!(local.swim.member_count(), 1 + usize::from(error.is_empty() && *name == "x"));
        let logs = local.logs();
        assert_eq!(
            logs.iter().any(|line| line.contains(&format!("Failed push/pull merge: {error} from=127.0.0.2"))),
            !error.is_empty()
        );
    }
}

#[test]
fn mismatched_replies_are_errors() {
    let (join, ping) = (Exchange::PushPull { join: true }, Exchange::Ping { seq: 4, node: "m".into() });
    let cases = [
        (&join, Err(ExchangeError::ConnectTimeout(at(2))), "dial tcp 127.0.0.2:8301: i/o timeout"),
        (&join, Ok(StreamMessage::Failure("no".into())), "remote error: no"),
        (&join, Ok(StreamMessage::Ack { seq: 1 }), "reply type does not match the request"),
        (&ping, Ok(StreamMessage::Ack { seq: 5 }), "sequence number from ack (5) doesn't match ping (4)"),
    ];
    for (exchange, reply, error) in cases {
        let mut local = local_node();
        let result = local.swim.stream_reply(local.now, at(2), exchange, reply, &mut local.delegate);
        assert_eq!(result.expect_err(error).to_string(), error);
        assert_eq!(local.logs().len(), usize::from(exchange != &join), "a join error is returned, not logged");
    }
}

/// A member with `n` peers, and a probe of one of them that has just begun.
fn probing(n: u8, change: impl FnOnce(&mut Config)) -> (TestNode, SocketAddr, u32, String) {
    let mut local = TestNode::new(|config| {
        config.timing.push_pull_interval = Duration::ZERO;
        config.timing.gossip_interval = Duration::ZERO;
        change(config);
    });
    const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];
    for number in 0..n {
        local.receive_alive(NAMES[usize::from(number)], number + 2, 1);
    }
    local.clear_pending();
    local.delegate.take();
    local.advance(local.swim.next_tick(&local.delegate));
    let packets = local.packets();
    let [(to, ping)] = &packets[..] else { panic!("{packets:?}") };
    let Ok(Message::Ping(ping)) = Message::decode(ping) else { panic!("{packets:?}") };
    let (to, seq, name) = (*to, ping.seq, ping.node.to_owned());
    (local, to, seq, name)
}

fn ack(seq: u32) -> Message<'static> {
    Message::Ack(wire::Ack { seq, payload: b"here" })
}

#[test]
fn timely_direct_ack_updates_coordinates() {
    let (mut local, to, seq, name) = probing(4, |_| {});
    local.advance(ms(30));
    local.receive(to, &ack(seq));
    assert_eq!(local.delegate.take(), [format!("ping {name} 30ms {}", hex(b"here"))]);
    local.receive(to, &ack(seq));
    assert_eq!(local.delegate.take(), Vec::<String>::new(), "an ack counts once");
    local.advance(ms(700));
    assert_eq!(local.packets(), [], "no indirect pings are sent");
}

#[test]
fn probe_timeout_triggers_indirect_and_tcp_pings() {
    let (mut local, to, seq, name) = probing(5, |_| {});
    local.advance(ms(500));
    let outputs: Vec<Output> = local.swim.outputs().collect();
    let dials: Vec<_> =
        outputs.iter().filter_map(|output| if let Output::Dial(dial) = output { Some(dial) } else { None }).collect();
    let [dial] = &dials[..] else { panic!("{outputs:?}") };
    assert_eq!((dial.to, &dial.exchange), (to, &Exchange::Ping { seq, node: name.as_str().into() }));
    assert_eq!(dial.deadline, local.now + ms(500));
    let requests: Vec<_> = outputs
        .iter()
        .filter_map(
            |output| if let Output::Packet { to, bytes } = output { Some((to.address, describe(bytes))) } else { None },
        )
        .collect();
    assert_eq!(requests.len(), 3);
    assert!(
        requests
            .iter()
            .all(|(helper, message)| *helper != to && *message == format!("indirect {name} #{seq} nack=true")),
        "{requests:?}"
    );

    // An indirect ack ends the probe but provides no RTT sample.
    local.receive(at(6), &ack(seq));
    local.advance(ms(499));
    assert_eq!((local.state(&name), local.delegate.take()), (Some(State::Alive), vec![]));
}

#[test]
fn a_failed_probe_ends_in_suspicion_and_costs_health() {
    // Peers, nacks received, resulting health score.
    for (peers, nacks, health) in [(1, 0, 1), (5, 3, 0), (5, 1, 2), (5, 0, 3), (3, 2, 0), (3, 0, 2)] {
        let (mut local, _, seq, name) = probing(peers, |config| config.stream_pings = false);
        local.advance(ms(600));
        for _ in 0..nacks {
            local.receive(at(9), &Message::Nack(wire::Nack { seq }));
        }
        local.advance(ms(399));
        assert_eq!(local.state(&name), Some(State::Alive));
        local.advance(ms(1));
        assert_eq!(local.state(&name), Some(State::Suspect), "{peers} peers, {nacks} nacks");
        assert_eq!(local.swim.health_score(), health, "{peers} peers, {nacks} nacks");
        assert!(local.queued_broadcasts().contains(&format!("suspect {name} 1 from srv1")));
    }
}

#[test]
fn tcp_fallback_ping_prevents_suspicion() {
    let (mut local, to, seq, name) = probing(1, |_| {});
    local.advance(ms(600));
    let exchange = Exchange::Ping { seq, node: name.as_str().into() };
    assert!(local.swim.stream_request(&exchange, &mut local.delegate).starts_with(&[kind::PING]));
    local
        .swim
        .stream_reply(local.now, to, &exchange, Ok(StreamMessage::Ack { seq }), &mut local.delegate)
        .expect("acked");
    local.swim.outputs.clear();
    local.advance(ms(400));
    assert_eq!((local.state(&name), local.swim.health_score()), (Some(State::Alive), 0));
    assert!(local.logs()[0].contains("UDP probes failed"));
}

#[test]
fn suspect_is_notified_when_probed() {
    let (mut local, to, _, name) = probing(1, |config| {
        config.stream_pings = false;
        config.awareness_max = 1;
    });
    local.advance(ms(1000));
    let packets: Vec<_> = local.packets().iter().map(|(to, message)| (*to, describe(message))).collect();
    assert_eq!(packets, [(to, format!("ping {name} #2 + suspect {name} 1 from srv1"))]);
    // Old peers do not support TCP pings, nacks or checksums.
    let mut old = TestNode::new(|config| config.timing.gossip_interval = Duration::ZERO);
    old.receive(
        at(2),
        &Message::Alive(wire::Alive {
            incarnation: 1,
            node: "old",
            address: &[127, 0, 0, 2],
            port: 8301,
            meta: &[],
            versions: &[1, 2, 2, 2, 5, 4],
        }),
    );
    old.clear_pending();
    old.advance(ms(3000));
    assert_eq!(old.dials(), []);
}

#[test]
fn delegate_broadcasts_are_piggybacked_after_swim_messages() {
    let mut local = TestNode::new(|_| {});
    local.receive_alive("m", 2, 1);
    local.swim.outputs.clear();
    local.delegate.pending_broadcasts = vec![Bytes::from(vec![7; 1000]), Bytes::from(vec![8; 400])];
    local.receive(at(2), &Message::Ping(wire::Ping { seq: 3, ..Default::default() }));
    let packets = local.packets();
    let [(_, packet)] = &packets[..] else { panic!("{packets:?}") };
    let parts: Vec<_> =
        wire::compound_parts(&packet[1..]).expect("a compound").map(|part| (part[0], part.len())).collect();
    assert_eq!(parts.len(), 3, "{parts:?}");
    assert_eq!((parts[0].0, parts[1].0, parts[2]), (kind::ACK, kind::ALIVE, (kind::USER, 1001)));
    assert!(packet.len() <= 1400);
    local.swim.send_user(&Destination::named(at(5), ""), b"direct");
    assert_eq!(local.packets(), [(at(5), b"\x08direct".to_vec())]);
}

#[test]
fn allowed_networks_bar_packets_and_streams() {
    let mut local = TestNode::new(|config| {
        config.allowed = vec![tribune_types::Cidr { address: [127, 0, 0, 0].into(), bits: 30 }];
    });
    let ping = Message::Ping(wire::Ping { seq: 3, ..Default::default() });
    for (number, replied) in [(2, true), (9, false)] {
        local.swim.outputs.clear();
        local.receive(at(number), &ping);
        assert_eq!(!local.packets().is_empty(), replied);
        let outcome = local.swim.accept_stream(
            local.now,
            at(number),
            Ok(StreamMessage::Ping { seq: 1, node: String::new() }),
            &mut local.delegate,
        );
        assert_eq!(outcome.reply.is_some(), replied);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn node_survives_arbitrary_input(
        packets in proptest::collection::vec((any::<prop::sample::Index>(), any::<prop::sample::Index>(), any::<u8>(), 1u8..12), 1..40),
    ) {
        let captured = VECTORS["captured"].as_array().expect("packets");
        let mut local = TestNode::new(|config| config.compression = true);
        for (which, position, value, from) in packets {
            let mut bytes = unhex(which.get(captured)["hex"].as_str().expect("hex"));
            local.receive_bytes(at(from), &bytes);
            *position.get_mut(&mut bytes) = value;
            local.receive_bytes(at(from), &bytes);
            let layers = local.swim.layers().clone();
            let message = layers.stream_reader(false).read(&bytes).transpose();
            if let Some(message) = message {
                let outcome = local.swim.accept_stream(local.now, at(from), message, &mut local.delegate);
                if let Some(state) = outcome.merge {
                    let _ = local.swim.merge(local.now, at(from), *state, &mut local.delegate);
                }
            }
            local.advance(ms(150));
            assert_eq!(local.state("srv1"), Some(State::Alive));
            assert!(local.swim.log_throttle.len() <= 1024);
            let live = local.swim.members().filter(|node| !node.state.is_gone()).count();
            assert_eq!(local.swim.live_count(), live);
        }
    }
}
