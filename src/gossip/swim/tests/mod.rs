//! Failure detector tests: recorded traces, individual rules, and simulated pools.

mod pool;
mod queue;
mod recorded;
mod rules;
mod scenarios;
mod streams;

use super::*;
use crate::AdmissionError;
use crate::wire::{self, Message, kind};
use serde_json::Value;
use std::sync::LazyLock;

pub(super) static VECTORS: LazyLock<Value> = LazyLock::new(|| {
    serde_json::from_str(include_str!("../../../../tests/vectors/gossip-vectors.json")).expect("JSON")
});

pub(super) fn unhex(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex")).collect()
}

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

pub(super) fn ms(millis: u64) -> Time {
    Duration::from_millis(millis)
}

pub(super) fn at(number: u8) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, number], 8301))
}

/// A delegate that records its notifications.
#[derive(Default)]
pub(super) struct RecordingDelegate {
    pub events: Vec<String>,
    pub meta: &'static [u8],
    pub payload: &'static [u8],
    pub state: &'static [u8],
    /// Names of members to reject.
    pub rejected_names: Vec<&'static str>,
    pub pending_broadcasts: Vec<Bytes>,
}

impl RecordingDelegate {
    pub fn take(&mut self) -> Vec<String> {
        std::mem::take(&mut self.events)
    }

    fn admission(&self, node: &Node) -> Result<(), AdmissionError> {
        if self.rejected_names.contains(&&*node.name) {
            Err(AdmissionError::NotAServer { member: node.name.to_string() })
        } else {
            Ok(())
        }
    }
}

impl Delegate for RecordingDelegate {
    fn meta(&self) -> Bytes {
        Bytes::from_static(self.meta)
    }
    fn user_message(&mut self, _: Time, message: &[u8]) {
        self.events.push(format!("user {}", hex(message)));
    }
    fn broadcasts(&mut self, _: Time, overhead: usize, limit: usize) -> Vec<Bytes> {
        let mut used = 0;
        let mut fits = |message: &Bytes| {
            used += overhead + message.len();
            used <= limit
        };
        let count = self.pending_broadcasts.iter().take_while(|message| fits(message)).count();
        self.pending_broadcasts.drain(..count).collect()
    }
    fn is_silent(&self) -> bool {
        self.pending_broadcasts.is_empty()
    }
    fn local_state(&mut self, _: bool) -> Bytes {
        Bytes::from_static(self.state)
    }
    fn merge_state(&mut self, _: Time, state: &[u8], join: bool) {
        self.events.push(format!("state {} join={join}", hex(state)));
    }
    fn joined(&mut self, _: Time, node: &Node) {
        self.events.push(format!("joined {}", node.name));
    }
    fn left(&mut self, _: Time, node: &Node) {
        self.events.push(format!("{} {}", if node.state == State::Left { "left" } else { "dead" }, node.name));
    }
    fn updated(&mut self, _: Time, node: &Node) {
        self.events.push(format!("updated {}", node.name));
    }
    fn conflict(&mut self, _: Time, existing: &Node, other: &Node) {
        self.events.push(format!("conflict {} {} {}", existing.name, existing.address, other.address));
    }
    fn same_identity(&self, existing: &Node, other: &Node) -> bool {
        !existing.meta.is_empty() && existing.meta == other.meta
    }
    fn admit(&self, node: &Node) -> Result<(), AdmissionError> {
        self.admission(node)
    }
    fn admit_merge(&self, nodes: &[Node]) -> Result<(), AdmissionError> {
        nodes.iter().try_for_each(|node| self.admission(node))
    }
    fn ack_payload(&self) -> Bytes {
        Bytes::from_static(self.payload)
    }
    fn ping_done(&mut self, _: Time, node: &Node, rtt: Duration, payload: &[u8]) {
        self.events.push(format!("ping {} {rtt:?} {}", node.name, hex(payload)));
    }
}

/// A single node that tests drive by hand.
pub(super) struct TestNode {
    pub swim: Swim,
    pub delegate: RecordingDelegate,
    pub now: Time,
}

impl TestNode {
    /// Creates member `srv1` at 127.0.0.1, without compression so that tests can inspect its
    /// packets.
    pub fn new(change: impl FnOnce(&mut Config)) -> Self {
        let mut config = Config::new("srv1", at(1), Timing::lan());
        config.compression = false;
        change(&mut config);
        let mut delegate = RecordingDelegate::default();
        let swim = Swim::new(config, Duration::ZERO, 7, &mut delegate);
        let mut test_node = TestNode { swim, delegate, now: Duration::ZERO };
        assert_eq!(test_node.delegate.take(), [format!("joined {}", test_node.swim.name)]);
        test_node.clear_pending();
        test_node
    }

    /// Clears pending broadcasts and outputs, so that replies have no piggybacked gossip.
    pub fn clear_pending(&mut self) {
        self.swim.broadcasts.prune(0, 0);
        self.swim.outputs.clear();
    }

    pub fn receive(&mut self, from: SocketAddr, message: &Message) {
        self.receive_bytes(from, &message.encode());
    }

    pub fn receive_bytes(&mut self, from: SocketAddr, bytes: &[u8]) {
        self.swim.packet(self.now, from, bytes, &mut self.delegate);
    }

    /// Advances the clock, running timers as they become due.
    pub fn advance(&mut self, time: Duration) {
        let end = self.now + time;
        while self.swim.next_tick(&self.delegate) <= end {
            self.now = self.swim.next_tick(&self.delegate).max(self.now);
            self.swim.tick(self.now, &mut self.delegate);
        }
        self.now = end;
    }

    /// Delivers an alive message for a member.
    pub fn receive_alive(&mut self, name: &str, number: u8, incarnation: u32) {
        self.receive(at(number), &alive(name, number, incarnation));
    }

    pub fn state(&self, name: &str) -> Option<State> {
        self.swim.node(name).map(|node| node.state)
    }

    /// Returns the destination and unsealed contents of each packet since the last call.
    pub fn packets(&mut self) -> Vec<(SocketAddr, Vec<u8>)> {
        let layers = self.swim.layers().clone();
        let open = |output| match output {
            Output::Packet { to, bytes } => Some((to.address, layers.open_packet(&bytes).expect("ours").into_owned())),
            _ => None,
        };
        self.swim.outputs().filter_map(open).collect()
    }

    /// Log lines since the last call.
    pub fn logs(&mut self) -> Vec<String> {
        let text = |output| if let Output::Log { line: text, .. } = output { Some(text) } else { None };
        self.swim.outputs().filter_map(text).collect()
    }

    /// Dials since the last call.
    pub fn dials(&mut self) -> Vec<Dial> {
        let dial = |output| if let Output::Dial(dial) = output { Some(dial) } else { None };
        self.swim.outputs().filter_map(dial).collect()
    }

    /// Returns the pending broadcasts, formatted by [`describe`].
    pub fn queued_broadcasts(&mut self) -> Vec<String> {
        self.swim.broadcasts.pull(2, 1 << 20, u32::MAX).iter().map(|message| describe(message)).collect()
    }
}

pub(super) fn alive(name: &str, number: u8, incarnation: u32) -> Message<'_> {
    const ADDRESSES: [[u8; 4]; 16] = {
        let mut all = [[127, 0, 0, 0]; 16];
        let mut last = 0;
        while last < 16 {
            all[last as usize][3] = last;
            last += 1;
        }
        all
    };
    let address = &ADDRESSES[usize::from(number)];
    Message::Alive(wire::Alive { incarnation, node: name, address, port: 8301, meta: &[], versions: &VERSIONS })
}

/// Returns a short description of a message.
pub(super) fn describe(message: &[u8]) -> String {
    if message.first() == Some(&kind::COMPOUND) {
        let parts: Vec<_> = wire::compound_parts(&message[1..]).expect("a compound").map(describe).collect();
        return parts.join(" + ");
    }
    match Message::decode(message).expect("a message") {
        Message::Ping(ping) => format!("ping {} #{}", ping.node, ping.seq),
        Message::IndirectPing(ping) => format!("indirect {} #{} nack={}", ping.node, ping.seq, ping.nack),
        Message::Ack(ack) => format!("ack #{} {}", ack.seq, hex(ack.payload)),
        Message::Nack(nack) => format!("nack #{}", nack.seq),
        Message::Alive(alive) => format!("alive {} {}", alive.node, alive.incarnation),
        Message::Suspect(suspect) => format!("suspect {} {} from {}", suspect.node, suspect.incarnation, suspect.from),
        Message::Dead(dead) => format!("dead {} {} from {}", dead.node, dead.incarnation, dead.from),
        Message::User(bytes) => format!("user {}", hex(bytes)),
        Message::Failure(failure) => format!("err {}", failure.error),
    }
}
