//! Replays the `stimuli` test vectors and checks that Tribune responds as the recorded Consul
//! agents did.

use super::*;
use crate::keyring::Keyring;
use crate::wire::StreamMessage;

/// Returns a node configured like the recorded one.
fn member(stimulus: &Value) -> TestNode {
    let to = stimulus["to"].as_str().expect("a receiver");
    let mut member = TestNode::new(|config| {
        config.compression = true;
        if to.contains("esrv") {
            config.name = "esrv".into();
            let long: Vec<u8> = (0..32).collect();
            let mut keys = vec![long.clone()];
            if to.contains("AES-128") {
                keys.push(long[..16].to_vec());
            }
            config.keyring = Some(Arc::new(Keyring::new(&keys).expect("keys")));
        }
    });
    member.delegate.payload = b"coordinate";
    member
}

/// Delivers a packet and returns the decoded replies.
fn packet_replies(member: &mut TestNode, bytes: &[u8]) -> Vec<(SocketAddr, String)> {
    member.receive_bytes(at(9), bytes);
    let opened = member.packets().into_iter().map(|(to, message)| match &*message {
        [kind::COMPRESS, body @ ..] => (to, describe(&wire::decompress(body, 10_000).expect("ours"))),
        message => (to, describe(message)),
    });
    opened.collect()
}

/// Delivers a stream and returns the sealed reply.
fn stream_reply(member: &mut TestNode, bytes: &[u8]) -> Option<Vec<u8>> {
    let layers = member.swim.layers().clone();
    let message = layers.stream_reader(false).read(bytes).and_then(|message| message.ok_or(wire::Error::Short));
    let outcome = member.swim.accept_stream(Duration::ZERO, at(9), message, &mut member.delegate);
    outcome.reply.map(|reply| layers.seal_stream(&reply, false))
}

fn error_in(member: &TestNode, stream: &[u8]) -> String {
    match member.swim.layers().stream_reader(true).read(stream) {
        Ok(Some(StreamMessage::Failure(error))) => error,
        other => panic!("expected an error, got {other:?}"),
    }
}

#[test]
fn responses_to_stimuli_match_recordings() {
    let mut covered = 0;
    for stimulus in VECTORS["stimuli"].as_array().expect("stimuli") {
        let (name, expect) = (stimulus["name"].as_str().expect("one"), stimulus["expect"].as_str().expect("one"));
        let bytes = unhex(stimulus["hex"].as_str().expect("hex"));
        let mut member = member(stimulus);
        if stimulus["transport"] == "stream" {
            let response = stream_reply(&mut member, &bytes);
            if let Some(error) = expect.split_once("err: ") {
                assert_eq!(error_in(&member, &response.expect(name)), error.1, "{name}");
            } else if let Some(error) = stimulus["reply_decoded"]["Error"].as_str() {
                assert_eq!(error_in(&member, &response.expect(name)), error, "{name}");
            } else if expect.contains("ack") {
                let response = member.swim.layers().stream_reader(true).read(&response.expect(name)).expect(name);
                assert!(matches!(response, Some(StreamMessage::Ack { .. })), "{name}: {response:?}");
            } else {
                assert_eq!(response, None, "{name}");
            }
        } else if expect.starts_with("ack with the same SeqNo")
            || expect.starts_with("ack, encrypted")
            || expect.starts_with("ack encrypted")
        {
            let replies = packet_replies(&mut member, &bytes);
            let [(to, response)] = &replies[..] else { panic!("{name}: {replies:?}") };
            assert!(response.starts_with("ack #") && response.ends_with(&hex(b"coordinate")), "{name}: {response}");
            assert!(*to == at(9) || name.contains("str8"), "{name}: {to}");
        } else if expect.starts_with("ack with SeqNo 0") {
            assert_eq!(
                packet_replies(&mut member, &bytes),
                [(at(9), format!("ack #0 {}", hex(b"coordinate")))],
                "{name}"
            );
        } else if expect.starts_with("no reply") {
            assert_eq!(packet_replies(&mut member, &bytes), [], "{name}");
        } else {
            // Skip messages for the Serf layer and indirect pings, which have their own tests.
            assert!(
                bytes[0] == kind::USER || bytes[0] == kind::INDIRECT_PING || name.contains("graceful leave"),
                "{name}"
            );
            continue;
        }
        covered += 1;
    }
    assert_eq!(covered, 25);
}

#[test]
fn indirect_ping_is_relayed_and_acked_or_nacked() {
    // Recorded: nack 0b81a55365714e6fcd07d1 for seq 2001 after the probe timeout, and an ack with a
    // nil payload for seq 2002.
    for (seq, acked) in [(2001, false), (2002, true)] {
        let mut member = TestNode::new(|_| {});
        let request = wire::IndirectPing {
            seq,
            target: &[127, 0, 0, 3],
            port: 8301,
            node: "cli1",
            nack: true,
            ..Default::default()
        };
        member.receive(at(9), &Message::IndirectPing(request));
        let packets = member.packets();
        let [(to, ping)] = &packets[..] else { panic!("{packets:?}") };
        assert_eq!((*to, describe(ping)), (at(3), "ping cli1 #1".into()));
        if acked {
            member.receive(at(3), &Message::Ack(wire::Ack { seq: 1, payload: b"x" }));
            assert_eq!(hex(&member.packets()[0].1), "0282a75061796c6f6164c0a55365714e6fcd07d2");
        } else {
            member.advance(ms(499));
            assert_eq!(member.packets(), []);
            member.advance(ms(1));
            assert_eq!(member.packets(), [(at(9), unhex("0b81a55365714e6fcd07d1"))]);
        }
        member.receive(at(3), &Message::Ack(wire::Ack { seq: 1, payload: b"x" }));
        member.advance(ms(1000));
        assert_eq!(member.packets(), [], "only one reply is sent");
    }
}

#[test]
fn a_graceful_leave_in_one_packet_is_understood() {
    let mut member = TestNode::new(|_| {});
    member.receive_alive("fake1", 9, 1);
    let leave = VECTORS["stimuli"].as_array().expect("stimuli").last().expect("one");
    member.receive_bytes(at(9), &unhex(leave["hex"].as_str().expect("hex")));
    assert_eq!(
        member.delegate.take(),
        ["joined fake1", "user 0083a54c54696d6514a44e6f6465a566616b6531a55072756e65c2", "left fake1"]
    );
}
