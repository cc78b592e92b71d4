//! The 12-byte yamux frame header.

/// Length of a header.
pub const HEADER_BYTES: usize = 12;

/// Opens a stream, or marks a ping request.
pub const SYN: u16 = 1;
/// Accepts a stream, or marks a ping response.
pub const ACK: u16 = 2;
/// No more data from this side.
pub const FIN: u16 = 4;
/// Resets or rejects a stream.
pub const RST: u16 = 8;

/// Types of frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameKind {
    /// Carries payload.
    Data,
    /// Window update. With length 0 it only carries flags.
    Window,
    /// Keep-alive.
    Ping,
    /// No more streams.
    GoAway,
}

const KINDS: [FrameKind; 4] = [FrameKind::Data, FrameKind::Window, FrameKind::Ping, FrameKind::GoAway];

/// A frame's header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// Type.
    pub kind: FrameKind,
    /// Set of [`SYN`], [`ACK`], [`FIN`], [`RST`].
    pub flags: u16,
    /// Stream, 0 for the session itself.
    pub stream: u32,
    /// Payload bytes, granted bytes, ping value or reason.
    pub length: u32,
}

impl Header {
    /// Encodes the header.
    pub fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[1] = self.kind as u8;
        bytes[2..4].copy_from_slice(&self.flags.to_be_bytes());
        bytes[4..8].copy_from_slice(&self.stream.to_be_bytes());
        bytes[8..].copy_from_slice(&self.length.to_be_bytes());
        bytes
    }

    /// Reads a header; `None` for another version or an unknown type.
    pub fn decode(bytes: &[u8; HEADER_BYTES]) -> Option<Header> {
        let number = |at: usize| u32::from_be_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]]);
        let kind = *KINDS.get(usize::from(bytes[1]))?;
        let flags = u16::from_be_bytes([bytes[2], bytes[3]]);
        (bytes[0] == 0).then(|| Header { kind, flags, stream: number(4), length: number(8) })
    }
}
