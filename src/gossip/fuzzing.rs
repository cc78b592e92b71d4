//! Fuzzing entry points for gossip packets, streams and Serf messages, used by `tribune_fuzzing`.

use super::coordinate;
use super::keyring::Keyring;
use super::serf::{self, Clocks, Serf, tags};
use super::swim::{Config, Delegate, Node, State, Swim, Timing};
use super::wire::{self, Layers, StreamMessage};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Encryption key for encrypted pools. The recorded test vectors use the same key.
const KEY: [u8; 16] = [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15];

fn address(last: u8) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, last], 8301))
}

/// A pool member with both the SWIM and Serf layers.
struct LocalMember {
    swim: Swim,
    serf: Serf,
    now: Duration,
}

impl LocalMember {
    fn new(keyring: Option<Arc<Keyring>>) -> LocalMember {
        let mut config = Config::new("srv1", address(1), Timing::lan());
        config.keyring = keyring;
        let now = Duration::from_secs(100);
        let settings = serf::Settings::new("srv1", address(1));
        let mut serf = Serf::new(settings, Clocks::default(), now, 7).expect("empty tags fit");
        let swim = Swim::new(config, now, 7, &mut serf);
        LocalMember { swim, serf, now }
    }

    /// Advances the clock and discards all outputs.
    fn advance(&mut self, time: Duration) {
        self.now += time;
        self.swim.tick(self.now, &mut self.serf);
        self.serf.tick(self.now);
        self.swim.outputs().for_each(drop);
        self.serf.outputs().for_each(drop);
    }

    fn packet(&mut self, datagram: &[u8]) {
        self.swim.packet(self.now, address(2), datagram, &mut self.serf);
        self.advance(Duration::from_millis(300));
    }

    fn stream(&mut self, message: Result<StreamMessage, wire::Error>) {
        let response = self.swim.accept_stream(self.now, address(3), message, &mut self.serf);
        if let Some(state) = response.merge {
            let _ = self.swim.merge(self.now, address(3), *state, &mut self.serf);
        }
        self.advance(Duration::from_millis(300));
    }
}

/// Delivers packets to a member, then advances time so that it gossips.
pub fn packets(packets: &[&[u8]]) {
    let mut local = LocalMember::new(None);
    packets.iter().for_each(|packet| local.packet(packet));
    (0..4).for_each(|_| local.advance(Duration::from_secs(5)));
}

fn keyring() -> Arc<Keyring> {
    Arc::new(Keyring::new(&[KEY]).expect("a key of 16 bytes"))
}

/// Delivers the input to a member of an encrypted pool as a packet and as a stream, both raw and
/// correctly encrypted.
pub fn encrypted(data: &[u8]) {
    let mut local = LocalMember::new(Some(keyring()));
    let layers = Layers {
        keyring: Some(keyring()),
        verify_incoming: true,
        verify_outgoing: true,
        compression: data.len().is_multiple_of(2),
        label: "".into(),
    };
    local.packet(data);
    let sealed = layers.seal_packet(data, true);
    let opened = layers.open_packet(&sealed).expect("a sealed packet opens");
    assert!(layers.compression || opened.ends_with(data), "packet changed in a round trip");
    local.packet(&sealed);
    for bytes in [data, &layers.seal_stream(data, false)] {
        let message = layers.stream_reader(false).read(bytes);
        if let Some(message) = message.transpose() {
            local.stream(message);
        }
    }
}

/// Checks that reading a stream in chunks (sized by the first byte) and in one piece gives the same
/// result.
pub fn stream(data: &[u8]) {
    let Some((size, data)) = data.split_first() else { return };
    let layers = Layers::plain();
    let whole = layers.stream_reader(false).read(data);
    let mut reader = layers.stream_reader(false);
    let mut chunked = Ok(None);
    for piece in data.chunks(usize::from(*size).max(1)) {
        chunked = reader.read(piece);
        if !matches!(chunked, Ok(None)) {
            break;
        }
    }
    assert_eq!(whole, chunked, "result depends on the chunk size");
    if let Some(message) = whole.transpose() {
        let mut local = LocalMember::new(None);
        local.stream(message);
        local.advance(Duration::from_secs(5));
    }
}

/// Decompresses the input, then checks that it survives a compression round trip.
pub fn compressed(data: &[u8]) {
    const LIMIT: usize = 1 << 20;
    if let Ok(plain) = wire::decompress(data, LIMIT) {
        assert!(plain.len() <= LIMIT, "output exceeds the limit");
    }
    let packed = wire::compress(data);
    let unpacked = wire::decompress(&packed[1..], data.len()).expect("compressed data decompresses");
    assert_eq!(unpacked, data, "data changed in a round trip");
}

/// Delivers user messages and push/pull states to the Serf layer. The first byte of each selects
/// the handler.
pub fn messages(messages: &[&[u8]]) {
    let mut local = LocalMember::new(None);
    let others = [("n2", 2), ("n3", 3)].map(|(name, last)| Node {
        name: name.into(),
        address: address(last),
        meta: tags::encode(&serf::Tags::default()).expect("empty tags fit"),
        versions: [1, 5, 2, 2, 5, 4],
        incarnation: 1,
        state: State::Alive,
        since: local.now,
    });
    others.iter().for_each(|node| local.serf.joined(local.now, node));
    for message in messages {
        let Some((choice, body)) = message.split_first() else { continue };
        match choice {
            0 => local.serf.merge_state(local.now, body, false),
            1 => local.serf.merge_state(local.now, body, true),
            2 => local.serf.ping_done(local.now, &others[0], Duration::from_millis(2), body),
            3 => {
                tags::decode(body);
                let node = Node { meta: body.to_vec().into(), ..others[0].clone() };
                local.serf.updated(local.now, &node);
            }
            4 => {
                coordinate::decode_payload(body);
            }
            _ => local.serf.user_message(local.now, body),
        }
        local.advance(Duration::from_millis(300));
    }
    local.serf.local_state(true);
    (0..3).for_each(|_| local.advance(Duration::from_secs(20)));
}
