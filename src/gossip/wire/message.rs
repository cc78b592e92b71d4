//! The memberlist packet messages (`spec/gossip.md` 2.2). Each struct borrows from the bytes it was
//! decoded from.

use super::msgpack::{Reader, Writer};
use super::{Error, kind};

macro_rules! plain_struct {
    ($($(#[$doc:meta])* $name:ident$(<$life:lifetime>)? { $($(#[$fdoc:meta])* $field:ident: $type:ty,)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct $name$(<$life>)? { $($(#[$fdoc])* pub $field: $type,)* }
    )*};
}

plain_struct! {
    /// A direct probe.
    Ping<'a> {
        /// Sequence number to echo in the ack.
        seq: u32,
        /// Name of the target node. Empty matches any receiver.
        node: &'a str,
        /// Address to send the ack to. If empty, the packet's source address is used.
        source_address: &'a [u8],
        /// Port to send the ack to.
        source_port: u16,
        /// Name of the sender.
        source_node: &'a str,
    }
    /// A request to probe another node on the sender's behalf.
    IndirectPing<'a> {
        /// Sequence number to echo in the ack or nack.
        seq: u32,
        /// Address of the target node.
        target: &'a [u8],
        /// Port of the target node, or 0 for the default.
        port: u16,
        /// Name of the target node.
        node: &'a str,
        /// Whether to send a nack if the target does not respond.
        nack: bool,
        /// Address to send the reply to. If empty, the packet's source address is used.
        source_address: &'a [u8],
        /// Port to send the reply to.
        source_port: u16,
        /// Name of the sender.
        source_node: &'a str,
    }
    /// The response to a ping.
    Ack<'a> {
        /// Sequence number of the ping.
        seq: u32,
        /// Payload for the delegate.
        payload: &'a [u8],
    }
    /// Reports that the target of an indirect ping did not respond.
    Nack {
        /// Sequence number of the indirect ping.
        seq: u32,
    }
    /// Announces that a member failed a probe.
    Suspect<'a> {
        /// The suspected incarnation.
        incarnation: u32,
        /// Name of the suspected member.
        node: &'a str,
        /// Name of the node that suspects it.
        from: &'a str,
    }
    /// Announces that a member is alive.
    Alive<'a> {
        /// The member's incarnation number.
        incarnation: u32,
        /// The member's name.
        node: &'a str,
        /// The member's IP address.
        address: &'a [u8],
        /// The member's port.
        port: u16,
        /// The member's metadata.
        meta: &'a [u8],
        /// The member's protocol versions.
        versions: &'a [u8],
    }
    /// Announces that a member is dead, or that it left if `from` equals `node`.
    Dead<'a> {
        /// The incarnation that died.
        incarnation: u32,
        /// Name of the dead member.
        node: &'a str,
        /// Name of the node that declared it dead.
        from: &'a str,
    }
    /// An error response on a stream.
    Failure<'a> {
        /// The error message.
        error: &'a str,
    }
}

/// A packet message other than a compound or compressed message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message<'a> {
    /// Type 0.
    Ping(Ping<'a>),
    /// Type 1.
    IndirectPing(IndirectPing<'a>),
    /// Type 2.
    Ack(Ack<'a>),
    /// Type 3.
    Suspect(Suspect<'a>),
    /// Type 4.
    Alive(Alive<'a>),
    /// Type 5.
    Dead(Dead<'a>),
    /// Type 8: a payload for the delegate.
    User(&'a [u8]),
    /// Type 11.
    Nack(Nack),
    /// Type 13.
    Failure(Failure<'a>),
}

impl<'a> Message<'a> {
    /// Decodes a message, including its type byte. Trailing bytes are ignored, as in Consul.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, Error> {
        let (&first, body) = bytes.split_first().ok_or(Error::Short)?;
        let mut reader = Reader::new(body);
        Ok(match first {
            kind::PING => Message::Ping(Ping::read(&mut reader)?),
            kind::INDIRECT_PING => Message::IndirectPing(IndirectPing::read(&mut reader)?),
            kind::ACK => Message::Ack(Ack::read(&mut reader)?),
            kind::SUSPECT => Message::Suspect(Suspect::read(&mut reader)?),
            kind::ALIVE => Message::Alive(Alive::read(&mut reader)?),
            kind::DEAD => Message::Dead(Dead::read(&mut reader)?),
            kind::USER => Message::User(body),
            kind::NACK => Message::Nack(Nack::read(&mut reader)?),
            kind::ERR => Message::Failure(Failure::read(&mut reader)?),
            other => return Err(Error::UnknownType(other)),
        })
    }

    /// Encodes the message, including its type byte.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(96);
        match self {
            Message::Ping(ping) => {
                out.push(kind::PING);
                let mut to = Writer(&mut out);
                to.map(2 + ping.source_fields()).str("Node").str(ping.node).str("SeqNo").uint(ping.seq.into());
                write_source(&mut to, ping.source_address, ping.source_node, ping.source_port);
            }
            Message::IndirectPing(ping) => {
                out.push(kind::INDIRECT_PING);
                let mut to = Writer(&mut out);
                to.map(5 + ping.source_fields()).str("Nack").bool(ping.nack).str("Node").str(ping.node);
                to.str("Port").uint(ping.port.into()).str("SeqNo").uint(ping.seq.into());
                write_source(&mut to, ping.source_address, ping.source_node, ping.source_port);
                to.str("Target").raw(ping.target);
            }
            Message::Ack(ack) => {
                out.push(kind::ACK);
                Writer(&mut out).map(2).str("Payload").raw_or_nil(ack.payload).str("SeqNo").uint(ack.seq.into());
            }
            Message::Suspect(Suspect { incarnation, node, from }) => {
                out.push(kind::SUSPECT);
                write_accusation(&mut out, *incarnation, node, from);
            }
            Message::Dead(Dead { incarnation, node, from }) => {
                out.push(kind::DEAD);
                write_accusation(&mut out, *incarnation, node, from);
            }
            Message::Alive(alive) => {
                out.push(kind::ALIVE);
                let mut to = Writer(&mut out);
                to.map(6).str("Addr").raw(alive.address).str("Incarnation").uint(alive.incarnation.into());
                to.str("Meta").raw_or_nil(alive.meta).str("Node").str(alive.node);
                to.str("Port").uint(alive.port.into()).str("Vsn").raw(alive.versions);
            }
            Message::User(bytes) => {
                out.push(kind::USER);
                out.extend_from_slice(bytes);
            }
            Message::Nack(Nack { seq }) => {
                out.push(kind::NACK);
                Writer(&mut out).map(1).str("SeqNo").uint((*seq).into());
            }
            Message::Failure(Failure { error }) => {
                out.push(kind::ERR);
                Writer(&mut out).map(1).str("Error").str(error);
            }
        }
        out
    }
}

/// Writes the reply address fields, omitting those that are empty.
fn write_source(to: &mut Writer, address: &[u8], node: &str, port: u16) {
    if !address.is_empty() {
        to.str("SourceAddr").raw(address);
    }
    if !node.is_empty() {
        to.str("SourceNode").str(node);
    }
    if port != 0 {
        to.str("SourcePort").uint(port.into());
    }
}

fn write_accusation(out: &mut Vec<u8>, incarnation: u32, node: &str, from: &str) {
    let mut to = Writer(out);
    to.map(3).str("From").str(from).str("Incarnation").uint(incarnation.into()).str("Node").str(node);
}

/// Generates `read` for each struct from the wire name and reader method of each field.
macro_rules! readable {
    ($($name:ident$(<$life:lifetime>)? { $($key:literal $field:ident $how:ident,)* })*) => {$(
        impl<'a> $name$(<$life>)? {
            pub(super) fn read(reader: &mut Reader<'a>) -> Result<Self, Error> {
                let mut value = Self::default();
                reader.fields(|key, reader| {
                    match key {
                        $($key => value.$field = reader.$how()?,)*
                        _ => return Ok(false),
                    }
                    Ok(true)
                })?;
                Ok(value)
            }
        }
    )*};
}

readable! {
    Ping<'a> {
        b"SeqNo" seq int, b"Node" node str,
        b"SourceAddr" source_address raw, b"SourcePort" source_port int, b"SourceNode" source_node str,
    }
    IndirectPing<'a> {
        b"SeqNo" seq int, b"Target" target raw, b"Port" port int, b"Node" node str, b"Nack" nack bool,
        b"SourceAddr" source_address raw, b"SourcePort" source_port int, b"SourceNode" source_node str,
    }
    Ack<'a> { b"SeqNo" seq int, b"Payload" payload raw, }
    Nack { b"SeqNo" seq int, }
    Suspect<'a> { b"Incarnation" incarnation int, b"Node" node str, b"From" from str, }
    Dead<'a> { b"Incarnation" incarnation int, b"Node" node str, b"From" from str, }
    Alive<'a> {
        b"Incarnation" incarnation int, b"Node" node str, b"Addr" address raw, b"Port" port int, b"Meta" meta raw,
        b"Vsn" versions raw,
    }
    Failure<'a> { b"Error" error str, }
}

impl Ping<'_> {
    fn source_fields(&self) -> usize {
        count_source_fields(self.source_address, self.source_node, self.source_port)
    }
}

impl IndirectPing<'_> {
    fn source_fields(&self) -> usize {
        count_source_fields(self.source_address, self.source_node, self.source_port)
    }
}

fn count_source_fields(address: &[u8], node: &str, port: u16) -> usize {
    usize::from(!address.is_empty()) + usize::from(!node.is_empty()) + usize::from(port != 0)
}

/// Packs messages into compounds of at most 255 parts.
pub fn compound<T: AsRef<[u8]>>(messages: &[T]) -> Vec<Vec<u8>> {
    let pack = |parts: &[T]| {
        let content: usize = parts.iter().map(|part| part.as_ref().len() + 2).sum();
        let mut out = Vec::with_capacity(2 + content);
        out.extend([kind::COMPOUND, parts.len() as u8]);
        for part in parts {
            out.extend((part.as_ref().len() as u16).to_be_bytes());
        }
        for part in parts {
            out.extend_from_slice(part.as_ref());
        }
        out
    };
    messages.chunks(255).map(pack).collect()
}

/// Splits the body of a compound message (without its type byte) into parts, stopping at a
/// truncated part.
pub fn compound_parts(body: &[u8]) -> Result<impl Iterator<Item = &[u8]>, Error> {
    let (&count, rest) = body.split_first().ok_or(Error::Short)?;
    let (lengths, mut content) = rest.split_at_checked(2 * usize::from(count)).ok_or(Error::Short)?;
    Ok(lengths.chunks_exact(2).map_while(move |length| {
        let length = u16::from_be_bytes([length[0], length[1]]).into();
        let (part, rest) = content.split_at_checked(length)?;
        content = rest;
        Some(part)
    }))
}
