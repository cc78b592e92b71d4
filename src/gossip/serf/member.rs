//! Serf members and their status (`spec/gossip.md` 4.1, 6.9).

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// Tags of a member.
pub type Tags = BTreeMap<String, String>;

/// Status of a member. The numeric values are those of the HTTP API.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum MemberStatus {
    /// Unknown.
    #[default]
    None,
    /// Reachable.
    Alive,
    /// Announced that it is leaving.
    Leaving,
    /// Left gracefully.
    Left,
    /// Unreachable, without having announced a leave.
    Failed,
}

impl MemberStatus {
    const ALL: [MemberStatus; 5] = [Self::None, Self::Alive, Self::Leaving, Self::Left, Self::Failed];

    /// Returns the status as printed by the CLI.
    pub const fn as_str(self) -> &'static str {
        match self {
            MemberStatus::None => "none",
            MemberStatus::Alive => "alive",
            MemberStatus::Leaving => "leaving",
            MemberStatus::Left => "left",
            MemberStatus::Failed => "failed",
        }
    }

    /// Returns whether the member is alive or leaving.
    pub const fn is_active(self) -> bool {
        matches!(self, MemberStatus::Alive | MemberStatus::Leaving)
    }
}

impl Serialize for MemberStatus {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u8(*self as u8)
    }
}

impl<'de> Deserialize<'de> for MemberStatus {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let number = usize::from(u8::deserialize(deserializer)?);
        Ok(Self::ALL.get(number).copied().unwrap_or_default())
    }
}

/// One member of a pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Node name; `<node>.<dc>` in the WAN pool.
    pub name: String,
    /// IP address it advertises.
    pub address: IpAddr,
    /// Gossip port it advertises.
    pub port: u16,
    /// Tags it advertises.
    pub tags: Arc<Tags>,
    /// Current status.
    pub status: MemberStatus,
    /// Protocol versions: memberlist min, max and current, then delegate min, max and current
    /// (`spec/gossip.md` 2.2).
    pub protocol: [u8; 6],
}

impl Member {
    /// Returns the value of a tag, or `""` if it is missing.
    pub fn tag(&self, name: &str) -> &str {
        self.tags.get(name).map_or("", String::as_str)
    }

    /// Returns the gossip address.
    pub fn socket(&self) -> SocketAddr {
        SocketAddr::new(self.address, self.port)
    }

    /// Returns whether the member is reachable and not leaving.
    pub fn is_alive(&self) -> bool {
        self.status == MemberStatus::Alive
    }
}
