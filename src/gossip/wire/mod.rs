//! The memberlist wire format (`spec/gossip.md` 1, 2): messages, compound packets, compression,
//! checksums and encryption.
//!
//! All input is untrusted. Lengths, counts, nesting depth and decompressed size are limited before
//! decoding.

mod compress;
mod crypt;
mod layers;
mod message;
mod msgpack;
mod stream;
#[cfg(test)]
mod tests;

pub use compress::{compress, decompress};
pub use crypt::Cipher;
pub use layers::Layers;
pub use message::{Ack, Alive, Dead, Failure, IndirectPing, Message, Nack, Ping, Suspect, compound, compound_parts};
pub use stream::{Member, PushPull, StreamMessage, StreamReader, push_pull, user_stream};

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Message types: the first byte of every message (`spec/gossip.md` 2.1).
pub mod kind {
    #![allow(missing_docs)]
    pub const PING: u8 = 0;
    pub const INDIRECT_PING: u8 = 1;
    pub const ACK: u8 = 2;
    pub const SUSPECT: u8 = 3;
    pub const ALIVE: u8 = 4;
    pub const DEAD: u8 = 5;
    pub const PUSH_PULL: u8 = 6;
    pub const COMPOUND: u8 = 7;
    pub const USER: u8 = 8;
    pub const COMPRESS: u8 = 9;
    pub const ENCRYPT: u8 = 10;
    pub const NACK: u8 = 11;
    pub const CRC: u8 = 12;
    pub const ERR: u8 = 13;
    pub const LABEL: u8 = 244;
}

/// Maximum size of a datagram in bytes.
pub const MAX_PACKET: usize = 65_536;
/// Maximum total decompressed size of one packet in bytes.
pub const MAX_PACKET_CONTENT: usize = 262_144;
/// Maximum nesting depth of compound and compressed messages in a packet.
pub const MAX_NESTING: usize = 4;
/// Maximum size in bytes of a stream's encrypted block, and of its user state.
pub const MAX_STREAM: usize = 20 << 20;
/// Maximum decompressed size of a stream in bytes.
pub const MAX_STREAM_CONTENT: usize = 40 << 20;
/// Maximum number of members in one push/pull.
pub const MAX_PUSH_PULL_NODES: usize = 1_048_576;
/// Maximum length of a member's name in bytes.
pub const MAX_NAME: usize = 512;
/// Maximum size of a member's metadata in bytes.
pub const MAX_META: usize = 512;

/// Invalid input from the network. For stream errors, the message is sent to the peer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// More bytes are needed.
    #[error("message is truncated")]
    Short,
    /// The input does not follow the format.
    #[error("{0}")]
    Malformed(&'static str),
    /// Compound or compressed messages are nested beyond the limit.
    #[error("messages are nested too deeply")]
    Nested,
    /// The message type is unknown.
    #[error("message type ({0}) not supported")]
    UnknownType(u8),
    /// The checksum of a packet does not match.
    #[error("packet failed its checksum")]
    Checksum,
    /// A size limit was exceeded.
    #[error("{what} of {size} bytes exceeds the limit of {limit}")]
    TooLong {
        /// The item that is too large.
        what: &'static str,
        /// The actual size.
        size: usize,
        /// The maximum size.
        limit: usize,
    },
    /// The input is encrypted, but no keyring is configured.
    #[error("Remote state is encrypted and encryption is not configured")]
    Encrypted,
    /// The input is not encrypted, but encryption is required.
    #[error("Encryption is configured but remote state is not encrypted")]
    Plaintext,
    /// No installed key decrypts the input.
    #[error("No installed keys could decrypt the message")]
    WrongKey,
    /// The label is missing, unexpected, or belongs to another pool.
    #[error("discarding message with an unexpected label")]
    Label,
}

/// An IP address in wire form: 4 bytes for IPv4 (including IPv4-mapped addresses), otherwise 16.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct AddressBytes {
    bytes: [u8; 16],
    len: usize,
}

impl AddressBytes {
    /// Encodes an IP address.
    pub fn new(ip: IpAddr) -> Self {
        let mut bytes = [0; 16];
        let len = match ip.to_canonical() {
            IpAddr::V4(v4) => {
                bytes[..4].copy_from_slice(&v4.octets());
                4
            }
            IpAddr::V6(v6) => {
                bytes = v6.octets();
                16
            }
        };
        AddressBytes { bytes, len }
    }

    /// Returns the encoded bytes.
    pub fn as_slice(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

/// Decodes an address of 4 or 16 bytes.
pub fn ip_from_bytes(bytes: &[u8]) -> Option<IpAddr> {
    if let Ok(v4) = <[u8; 4]>::try_from(bytes) {
        return Some(Ipv4Addr::from(v4).into());
    }
    <[u8; 16]>::try_from(bytes).ok().map(|v6| Ipv6Addr::from(v6).into())
}
