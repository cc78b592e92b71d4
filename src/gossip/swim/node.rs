//! SWIM nodes, their states and packet destinations.

use super::{Time, Versions};
use bytes::Bytes;
use std::net::SocketAddr;
use std::sync::Arc;

/// The SWIM state of a member. The numeric values are those on the wire (`spec/gossip.md` 2.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum State {
    /// The member responds to probes.
    Alive = 0,
    /// The member failed a probe and can still refute.
    Suspect = 1,
    /// The member did not refute in time.
    Dead = 2,
    /// The member announced that it left.
    Left = 3,
}

impl State {
    /// Decodes a `State` of a push/pull.
    pub fn from_code(code: i64) -> Option<State> {
        [State::Alive, State::Suspect, State::Dead, State::Left].into_iter().find(|state| *state as i64 == code)
    }

    /// Returns whether the member is dead or has left.
    pub fn is_gone(self) -> bool {
        matches!(self, State::Dead | State::Left)
    }
}

/// A member as seen by the failure detector.
#[derive(Clone, Debug, PartialEq)]
pub struct Node {
    /// Unique node name.
    pub name: Arc<str>,
    /// Advertised gossip address.
    pub address: SocketAddr,
    /// Metadata (encoded tags).
    pub meta: Bytes,
    /// Supported protocol versions.
    pub versions: Versions,
    /// The highest incarnation number seen.
    pub incarnation: u32,
    /// Current state.
    pub state: State,
    /// When the node entered that state.
    pub since: Time,
}

/// The destination of a packet. Members behind a gateway are routed by name instead of by address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destination {
    /// The gossip address.
    pub address: SocketAddr,
    /// Name of the member at that address, if known.
    pub name: Option<Arc<str>>,
}

impl Destination {
    /// Creates a destination. An empty `name` means that it is unknown.
    pub fn named(address: SocketAddr, name: &str) -> Destination {
        Destination { address, name: (!name.is_empty()).then(|| name.into()) }
    }
}

impl Node {
    /// Returns the destination for packets to this node.
    pub(super) fn destination(&self) -> Destination {
        Destination { address: self.address, name: Some(self.name.clone()) }
    }

    /// Returns the highest protocol version that the node supports.
    pub fn protocol_max(&self) -> u8 {
        self.versions[1]
    }

    /// Returns whether the node supports packet checksums (`spec/gossip.md` 2.5).
    pub(super) fn supports_checksum(&self) -> bool {
        self.protocol_max() >= 5
    }
}
