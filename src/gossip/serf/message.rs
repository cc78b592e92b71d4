//! Wire format of Serf messages (`spec/gossip.md` 4.1).
//!
//! Each message is a type byte followed by a MessagePack map. The input is untrusted, so its length
//! is checked before decoding, and the lists in a push/pull are bounded during decoding.

use super::member::{Member, MemberStatus, Tags};
use bytes::Bytes;
use serde::de::{Deserializer, MapAccess, SeqAccess, Visitor};
use serde::ser::SerializeSeq;
use serde::{Deserialize, Serialize, Serializer};
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use tribune_codec::msgpack;
use tribune_types::secret::hidden;

/// First byte of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum MessageKind {
    /// [`LeaveIntent`].
    Leave = 0,
    /// [`JoinIntent`].
    Join = 1,
    /// [`PushPull`].
    PushPull = 2,
    /// [`UserEventMessage`].
    UserEvent = 3,
    /// [`Query`].
    Query = 4,
    /// [`QueryResponse`].
    QueryResponse = 5,
    /// [`MemberRecord`].
    ConflictResponse = 6,
    /// [`KeyRequest`].
    KeyRequest = 7,
    /// [`KeyResponse`].
    KeyResponse = 8,
    /// [`RelayHeader`] and a complete message.
    Relay = 9,
}

/// Maximum size in bytes of a message other than a push/pull. It equals the packet limit; events
/// are limited to 9 KiB and queries to 1 KiB.
pub const MAX_MESSAGE: usize = 65536;

/// Maximum number of names or status times in a push/pull, equal to its node limit.
const MAX_NODES: usize = 1 << 20;

/// Maximum number of filled event slots in a push/pull. Known implementations use 512 slots.
const MAX_EVENT_SLOTS: usize = 4096;

/// Identifies a query by its Lamport time and ID.
pub type QueryKey = (u64, u32);

/// Announces that a node is leaving or has been force-left.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LeaveIntent {
    /// Lamport time.
    #[serde(rename = "LTime")]
    pub ltime: u64,
    /// Name of the leaving node.
    pub node: String,
    /// Whether to reap the node immediately.
    pub prune: bool,
}

/// Announces that a node has joined, overriding older leave intents.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JoinIntent {
    /// Lamport time.
    #[serde(rename = "LTime")]
    pub ltime: u64,
    /// Name of the joining node.
    pub node: String,
}

/// Name and payload of one event of a slot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SlotEvent {
    /// Event name.
    pub name: String,
    /// Event payload.
    #[serde(with = "nil_bytes")]
    pub payload: Bytes,
}

/// The user events of one Lamport time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EventSlot {
    /// Lamport time.
    #[serde(rename = "LTime")]
    pub ltime: u64,
    /// The events with this Lamport time.
    pub events: Vec<SlotEvent>,
}

/// The Serf state exchanged in a push/pull, in addition to the SWIM node list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PushPull {
    /// Member clock.
    #[serde(rename = "LTime")]
    pub ltime: u64,
    /// Lamport times of the members' statuses.
    #[serde(rename = "StatusLTimes", deserialize_with = "bounded_map")]
    pub status_ltimes: BTreeMap<String, u64>,
    /// Members that left.
    #[serde(deserialize_with = "bounded_names")]
    pub left_members: Vec<String>,
    /// Event clock.
    #[serde(rename = "EventLTime")]
    pub event_ltime: u64,
    /// Recent user events.
    pub events: EventRing,
    /// Query clock.
    #[serde(rename = "QueryLTime")]
    pub query_ltime: u64,
}

/// The wire form of the event buffer: an array of `len` slots, most of them nil.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventRing {
    /// Number of slots.
    pub len: usize,
    /// The filled slots, in index order.
    pub slots: Vec<(usize, Arc<EventSlot>)>,
}

/// A user event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UserEventMessage {
    /// Lamport time.
    #[serde(rename = "LTime")]
    pub ltime: u64,
    /// Event name.
    pub name: String,
    /// Event payload.
    #[serde(with = "nil_bytes")]
    pub payload: Bytes,
    /// Whether receivers may coalesce events with this name.
    #[serde(rename = "CC")]
    pub coalesce: bool,
}

/// Flags of queries and responses.
pub mod flags {
    /// In a query, requests acks. In a response, marks it as an ack.
    pub const ACK: u32 = 1;
    /// The query must not be rebroadcast.
    pub const NO_BROADCAST: u32 = 2;
}

/// A query.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Query {
    /// Lamport time.
    #[serde(rename = "LTime")]
    pub ltime: u64,
    /// Distinguishes queries with the same Lamport time.
    #[serde(rename = "ID")]
    pub id: u32,
    /// IP address of the sender.
    #[serde(with = "nil_bytes")]
    pub addr: Bytes,
    /// Port of the sender.
    pub port: u16,
    /// Name of the sender.
    pub source_node: String,
    /// Encoded filters; all must match.
    pub filters: Option<Vec<Bytes>>,
    /// [`flags`].
    pub flags: u32,
    /// Number of members through which each response is also relayed.
    pub relay_factor: u8,
    /// Response timeout in nanoseconds.
    pub timeout: i64,
    /// Query name.
    pub name: String,
    /// Query payload.
    #[serde(with = "nil_bytes")]
    pub payload: Bytes,
}

/// One node's response or ack to a query.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct QueryResponse {
    /// Lamport time of the query.
    #[serde(rename = "LTime")]
    pub ltime: u64,
    /// ID of the query.
    #[serde(rename = "ID")]
    pub id: u32,
    /// Name of the responding node.
    pub from: String,
    /// [`flags`].
    pub flags: u32,
    /// Response payload.
    #[serde(with = "nil_bytes")]
    pub payload: Bytes,
}

/// The payload of a keyring query.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct KeyRequest {
    /// The key to install, use or remove.
    #[debug("{}", hidden(key))]
    pub key: Bytes,
}

/// The result of a key operation on one node.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct KeyResponse {
    /// Whether the operation succeeded.
    pub result: bool,
    /// An error or warning for the operator.
    pub message: String,
    /// The installed keys in base64, for a list operation.
    #[debug("{}", hidden(keys))]
    pub keys: Option<Vec<String>>,
    /// The primary key in base64, for a list operation.
    #[debug("{}", hidden(primary_key))]
    pub primary_key: String,
}

/// The wire form of a relay's destination address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UdpAddress {
    /// IP address.
    #[serde(rename = "IP", with = "nil_bytes")]
    pub ip: Bytes,
    /// Port.
    pub port: u16,
    /// Zone of an IPv6 address.
    pub zone: String,
}

/// The destination of a relayed message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RelayHeader {
    /// Address of the destination node.
    pub dest_addr: UdpAddress,
    /// Name of the destination node.
    pub dest_name: String,
}

/// One node's view of a member, sent in response to a name conflict query.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct MemberRecord {
    /// Name.
    pub name: String,
    /// IP address.
    #[serde(with = "nil_bytes")]
    pub addr: Bytes,
    /// Port.
    pub port: u16,
    /// Tags.
    pub tags: Tags,
    /// Status number.
    pub status: u8,
    /// Minimum supported gossip protocol version.
    pub protocol_min: u8,
    /// Maximum supported gossip protocol version.
    pub protocol_max: u8,
    /// Gossip protocol version in use.
    pub protocol_cur: u8,
    /// Minimum supported delegate protocol version.
    pub delegate_min: u8,
    /// Maximum supported delegate protocol version.
    pub delegate_max: u8,
    /// Delegate protocol version in use.
    pub delegate_cur: u8,
}

impl From<&Member> for MemberRecord {
    fn from(member: &Member) -> Self {
        let [protocol_min, protocol_max, protocol_cur, delegate_min, delegate_max, delegate_cur] = member.protocol;
        MemberRecord {
            name: member.name.clone(),
            addr: ip_bytes(member.address),
            port: member.port,
            tags: member.tags.as_ref().clone(),
            status: member.status as u8,
            protocol_min,
            protocol_max,
            protocol_cur,
            delegate_min,
            delegate_max,
            delegate_cur,
        }
    }
}

impl MemberRecord {
    /// Returns whether the member has this address.
    pub fn is_at(&self, address: SocketAddr) -> bool {
        self.port == address.port() && ip_from_bytes(&self.addr) == Some(address.ip())
    }

    /// Returns the status, or [`MemberStatus::None`] for an unknown number.
    pub fn status(&self) -> MemberStatus {
        use MemberStatus::{Alive, Failed, Leaving, Left, None};
        [None, Alive, Leaving, Left, Failed].get(usize::from(self.status)).copied().unwrap_or_default()
    }
}

/// Encodes a message with its type byte.
pub fn encode<T: Serialize>(kind: MessageKind, body: &T) -> Bytes {
    let mut out = vec![kind as u8];
    msgpack::append(&mut out, body).expect("messages are plain structs");
    out.into()
}

/// Decodes the body of a message, ignoring trailing bytes.
pub fn decode<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, msgpack::Error> {
    msgpack::from_prefix(body).map(|(message, _)| message)
}

/// Wraps `message` in a relay header so that another node forwards it.
pub fn encode_relay(to: SocketAddr, name: &str, message: &[u8]) -> Bytes {
    let dest_addr = UdpAddress { ip: ip_bytes(to.ip()), port: to.port(), zone: String::new() };
    let mut out = vec![MessageKind::Relay as u8];
    msgpack::append(&mut out, &RelayHeader { dest_addr, dest_name: name.to_owned() }).expect("a plain struct");
    out.extend_from_slice(message);
    out.into()
}

/// Encodes an IP address as 4 bytes (IPv4) or 16 bytes (IPv6).
pub fn ip_bytes(ip: IpAddr) -> Bytes {
    match ip.to_canonical() {
        IpAddr::V4(ip) => Bytes::copy_from_slice(&ip.octets()),
        IpAddr::V6(ip) => Bytes::copy_from_slice(&ip.octets()),
    }
}

/// Decodes a 4-byte or 16-byte IP address.
pub fn ip_from_bytes(bytes: &[u8]) -> Option<IpAddr> {
    match bytes.len() {
        4 => <[u8; 4]>::try_from(bytes).ok().map(IpAddr::from),
        16 => <[u8; 16]>::try_from(bytes).ok().map(|octets| IpAddr::from(octets).to_canonical()),
        _ => None,
    }
}

/// Serializes empty bytes as nil, as Consul does for an unset slice.
mod nil_bytes {
    use super::*;

    pub fn serialize<S: Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
        if bytes.is_empty() { serializer.serialize_none() } else { serializer.serialize_bytes(bytes) }
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
        Bytes::deserialize(deserializer)
    }
}

impl Serialize for EventRing {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut slots = self.slots.iter().peekable();
        let mut seq = serializer.serialize_seq(Some(self.len))?;
        for position in 0..self.len {
            let filled = slots.next_if(|(index, _)| *index == position);
            seq.serialize_element(&filled.map(|(_, slot)| slot.as_ref()))?;
        }
        seq.end()
    }
}

struct RingVisitor;

impl<'de> Visitor<'de> for RingVisitor {
    type Value = EventRing;

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("an array of events")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<EventRing, A::Error> {
        let mut ring = EventRing::default();
        while let Some(slot) = seq.next_element::<Option<EventSlot>>()? {
            if let Some(slot) = slot.filter(|_| ring.slots.len() < MAX_EVENT_SLOTS) {
                ring.slots.push((ring.len, Arc::new(slot)));
            }
            ring.len += 1;
        }
        Ok(ring)
    }
}

impl<'de> Deserialize<'de> for EventRing {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(RingVisitor)
    }
}

struct Bounded<T>(PhantomData<T>);

impl<'de> Visitor<'de> for Bounded<Vec<String>> {
    type Value = Vec<String>;

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("an array of names")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Vec<String>, A::Error> {
        let mut names = Vec::new();
        while let Some(name) = seq.next_element()? {
            if names.len() == MAX_NODES {
                return Err(serde::de::Error::custom("too many nodes"));
            }
            names.push(name);
        }
        Ok(names)
    }
}

impl<'de> Visitor<'de> for Bounded<BTreeMap<String, u64>> {
    type Value = BTreeMap<String, u64>;

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("a map of times")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<BTreeMap<String, u64>, A::Error> {
        let mut times = BTreeMap::new();
        while let Some((name, time)) = map.next_entry()? {
            if times.len() == MAX_NODES {
                return Err(serde::de::Error::custom("too many nodes"));
            }
            times.insert(name, time);
        }
        Ok(times)
    }
}

fn bounded_names<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    deserializer.deserialize_seq(Bounded::<Vec<String>>(PhantomData))
}

fn bounded_map<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, u64>, D::Error> {
    deserializer.deserialize_map(Bounded::<BTreeMap<String, u64>>(PhantomData))
}
