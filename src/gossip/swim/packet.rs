//! Receives and sends packets, piggybacking gossip on outgoing messages (`spec/gossip.md` 2.8, 3.4,
//! 3.5).

use super::log_throttle::Problem;
use super::members::is_gossip_target;
use super::{Delegate, Destination, Output, Swim, Time, metrics};
use crate::wire::{self, MAX_NESTING, MAX_PACKET_CONTENT, Message, kind};
use bytes::Bytes;
use std::net::SocketAddr;
use tracing::Level;
use tribune_telemetry::limits;

/// Overhead in bytes of each part of a compound message.
const PART_OVERHEAD: usize = 2;
/// Overhead in bytes of a compound message: its type byte and part count.
const COMPOUND_OVERHEAD: usize = 2;

/// The remaining decompression and nesting budget for one packet.
struct Bounds {
    content: usize,
    nesting: usize,
}

impl Swim {
    /// Handles an incoming datagram.
    pub fn packet(&mut self, now: Time, from: SocketAddr, datagram: &[u8], d: &mut dyn Delegate) {
        metrics::UDP_RECEIVED.add(datagram.len() as u64);
        if !self.is_disallowed(now, from, "packet") {
            self.authenticated_packet(now, from, datagram, d);
        }
    }

    /// Returns whether `from` is outside the allowed networks, and logs it if so.
    pub(super) fn is_disallowed(&mut self, now: Time, from: SocketAddr, what: &str) -> bool {
        let is_disallowed = !self.config.allows(from.ip());
        if is_disallowed {
            self.log_throttled(now, Level::WARN, (Problem::Network, from.ip()), || {
                format!("Dropping {what} from={from}: not in an allowed network")
            });
        }
        is_disallowed
    }

    /// Handles a packet without the allowed networks check, as for an authenticated gateway
    /// connection.
    pub fn authenticated_packet(&mut self, now: Time, from: SocketAddr, datagram: &[u8], d: &mut dyn Delegate) {
        let message = match self.layers.open_packet(datagram) {
            Ok(message) => message,
            Err(error) => return self.bad_packet(now, from, &error),
        };
        let mut bounds = Bounds { content: MAX_PACKET_CONTENT, nesting: MAX_NESTING };
        if let Err(error) = self.dispatch(now, from, &message, &mut bounds, d) {
            self.bad_packet(now, from, &error);
        }
    }

    fn bad_packet(&mut self, now: Time, from: SocketAddr, error: &wire::Error) {
        match error {
            wire::Error::TooLong { .. } => limits::GOSSIP_PACKET.exceeded(),
            wire::Error::Nested => limits::GOSSIP_NESTING.exceeded(),
            _ => {}
        }
        let (problem, reason) = match error {
            wire::Error::Plaintext => (Problem::Plaintext, "it is not encrypted, but this pool is".to_owned()),
            wire::Error::WrongKey => (Problem::WrongKey, error.to_string()),
            _ => (Problem::Packet, error.to_string()),
        };
        self.log_throttled(now, Level::ERROR, (problem, from), || format!("Dropping packet from={from}: {reason}"));
    }

    /// Handles one message, unpacking compound and compressed messages within `bounds`.
    fn dispatch(
        &mut self,
        now: Time,
        from: SocketAddr,
        message: &[u8],
        bounds: &mut Bounds,
        d: &mut dyn Delegate,
    ) -> Result<(), wire::Error> {
        match message {
            [kind::COMPOUND | kind::COMPRESS, ..] if bounds.nesting == 0 => Err(wire::Error::Nested),
            [kind::COMPOUND, body @ ..] => {
                bounds.nesting -= 1;
                let mut result = Ok(());
                for part in wire::compound_parts(body)? {
                    // A malformed part does not prevent handling the others.
                    result = self.dispatch(now, from, part, bounds, d).and(result);
                }
                bounds.nesting += 1;
                result
            }
            [kind::COMPRESS, body @ ..] => {
                let content = wire::decompress(body, bounds.content)?;
                bounds.content -= content.len();
                bounds.nesting -= 1;
                let result = self.dispatch(now, from, &content, bounds, d);
                bounds.nesting += 1;
                result
            }
            _ => {
                match Message::decode(message)? {
                    Message::Ping(ping) => self.ping(now, from, &ping, d),
                    Message::IndirectPing(ping) => self.indirect_ping(now, from, &ping, d),
                    Message::Ack(ack) => self.ack(now, &ack, d),
                    Message::Nack(nack) => self.nack(&nack),
                    Message::Suspect(suspect) => self.suspect(now, &suspect),
                    Message::Alive(alive) => self.alive(now, &alive, d),
                    Message::Dead(dead) => self.dead(now, &dead, d),
                    Message::User(bytes) => d.user_message(now, bytes),
                    Message::Failure(_) => return Err(wire::Error::UnknownType(kind::ERR)),
                }
                Ok(())
            }
        }
    }

    /// Sends a message with as much piggybacked gossip as fits.
    pub(super) fn send(&mut self, now: Time, to: Destination, message: Vec<u8>, d: &mut dyn Delegate) {
        let capacity = self.packet_capacity().saturating_sub(message.len());
        let mut parts = vec![Bytes::from(message)];
        self.pull_gossip(now, capacity, &mut parts, d);
        self.send_parts(&to, &parts, false);
    }

    /// Sends messages in as few packets as possible, without gossip.
    pub(super) fn send_parts<T: AsRef<[u8]>>(&mut self, to: &Destination, parts: &[T], checksum: bool) {
        match parts {
            [] => {}
            [message] => self.send_sealed(to, message.as_ref(), checksum),
            parts => {
                for compound in wire::compound(parts) {
                    self.send_sealed(to, &compound, checksum);
                }
            }
        }
    }

    /// Sends a user message immediately in its own packet.
    pub fn send_user(&mut self, to: &Destination, message: &[u8]) {
        self.send_sealed(to, &Message::User(message).encode(), false);
    }

    fn send_sealed(&mut self, to: &Destination, message: &[u8], checksum: bool) {
        let bytes = self.layers.seal_packet(message, checksum);
        metrics::UDP_SENT.add(bytes.len() as u64);
        self.outputs.push(Output::Packet { to: to.clone(), bytes: bytes.into() });
    }

    /// Runs a gossip round: sends pending broadcasts to a few random members.
    pub(super) fn gossip(&mut self, now: Time, d: &mut dyn Delegate) {
        let start = tokio::time::Instant::now();
        let (local_name, gossip_to_the_dead) = (self.name.clone(), self.config.timing.gossip_to_the_dead);
        let is_target =
            |node: &super::Node| *node.name != *local_name && is_gossip_target(node, now, gossip_to_the_dead);
        let sampled = self.members.sample(self.config.timing.gossip_nodes, &mut self.rng, is_target);
        let targets: Vec<_> = sampled.into_iter().map(|node| (node.destination(), node.supports_checksum())).collect();
        for (to, checksum) in targets {
            let mut parts = Vec::new();
            self.pull_gossip(now, self.packet_capacity(), &mut parts, d);
            if parts.is_empty() {
                break;
            }
            self.send_parts(&to, &parts, checksum);
        }
        metrics::GOSSIP.since(start);
    }

    /// Returns the bytes available for the parts of a compound message.
    fn packet_capacity(&self) -> usize {
        self.config.packet_size.saturating_sub(COMPOUND_OVERHEAD + self.layers.packet_overhead())
    }

    /// Takes pending broadcasts that fit in `capacity`: SWIM's first, then the delegate's.
    fn pull_gossip(&mut self, now: Time, capacity: usize, parts: &mut Vec<Bytes>, d: &mut dyn Delegate) {
        let limit = self.retransmit_limit();
        let used = self.broadcasts.pull_into(PART_OVERHEAD, capacity, limit, parts);
        let capacity = capacity.saturating_sub(used);
        // A user message also needs a type byte.
        if capacity > PART_OVERHEAD + 1 {
            let user = d.broadcasts(now, PART_OVERHEAD + 1, capacity);
            parts.extend(user.iter().map(|message| Bytes::from(Message::User(message).encode())));
        }
    }
}
