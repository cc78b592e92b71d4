//! Data model for cluster peering (`spec/mesh.md` 16).
//!
//! One cluster generates a [`PeeringToken`], and the other uses it to establish a [`Peering`]. Each
//! side stores [`PeeringSecrets`] and the peer's [`TrustBundle`]. The stored types use Consul's
//! protobuf field numbers because they appear in its snapshots. This crate contains no storage or
//! networking code.

mod error;
pub mod requests;
mod token;

pub use error::{InvalidAddress, InvalidName, TokenError};
pub use token::{PeeringToken, Remote};

use derive_more::Debug;
use prost::{Enumeration, Message};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tribune_types::secret::hidden;
use tribune_types::{Index, Timestamp};

/// Maximum length of a peer name, which is used as a DNS label.
const MAX_NAME_BYTES: usize = 63;

/// The lifecycle state of a peering.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Enumeration)]
#[repr(i32)]
pub enum PeeringState {
    /// No state is set.
    Undefined = 0,
    /// A token has been generated, but the peer has not used it yet.
    Pending = 1,
    /// Secrets have been exchanged, but nothing has been received from the peer yet.
    Establishing = 2,
    /// The clusters are replicating services to each other.
    Active = 3,
    /// The peering was active and the connection has been lost.
    Failing = 4,
    /// The peering is being deleted.
    Deleting = 5,
    /// The peer has deleted the peering.
    Terminated = 6,
}

impl PeeringState {
    /// Returns the name used in the API.
    pub fn name(self) -> &'static str {
        match self {
            PeeringState::Undefined => "UNDEFINED",
            PeeringState::Pending => "PENDING",
            PeeringState::Establishing => "ESTABLISHING",
            PeeringState::Active => "ACTIVE",
            PeeringState::Failing => "FAILING",
            PeeringState::Deleting => "DELETING",
            PeeringState::Terminated => "TERMINATED",
        }
    }
}

/// A peering with another cluster.
#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Peering {
    /// Id of the peering in this cluster, a UUID.
    #[prost(string, tag = "1")]
    #[serde(rename = "ID")]
    pub id: String,
    /// Local name of the peer.
    #[prost(string, tag = "2")]
    pub name: String,
    /// When the peering was marked for deletion.
    #[prost(message, optional, tag = "4")]
    pub deleted_at: Option<Instant>,
    /// User-defined metadata.
    #[prost(btree_map = "string, string", tag = "5")]
    pub meta: BTreeMap<String, String>,
    /// The state as recorded in Raft. Only the leader knows whether the stream is connected.
    #[prost(enumeration = "PeeringState", tag = "6")]
    pub state: i32,
    /// ID of the peering in the peer cluster. Set only on the dialer.
    #[prost(string, tag = "7")]
    #[serde(rename = "PeerID")]
    pub peer_id: String,
    /// The peer's CA roots, as PEM.
    #[prost(string, repeated, tag = "8")]
    #[serde(rename = "PeerCAPems")]
    pub peer_ca_pems: Vec<String>,
    /// TLS server name of the peer's servers.
    #[prost(string, tag = "9")]
    pub peer_server_name: String,
    /// Addresses of the peer's servers. Set only on the dialer.
    #[prost(string, repeated, tag = "10")]
    pub peer_server_addresses: Vec<String>,
    /// Raft index of the insert.
    #[prost(uint64, tag = "11")]
    pub create_index: Index,
    /// Raft index of the last change.
    #[prost(uint64, tag = "12")]
    pub modify_index: Index,
    /// The peer's partition and datacenter.
    #[prost(message, optional, tag = "17")]
    pub remote: Option<Remote>,
    /// User-supplied addresses that override the server addresses.
    #[prost(string, repeated, tag = "18")]
    pub manual_server_addresses: Vec<String>,
}

impl Peering {
    /// Returns true if this cluster is the dialer, that is, the side that was given the token.
    pub fn dials(&self) -> bool {
        !self.peer_server_addresses.is_empty()
    }

    /// Returns true unless either cluster has deleted the peering.
    pub fn is_active(&self) -> bool {
        !matches!(self.state(), PeeringState::Deleting | PeeringState::Terminated)
    }

    /// Returns the addresses to dial, preferring the user-supplied ones.
    pub fn addresses(&self) -> &[String] {
        match self.manual_server_addresses.is_empty() {
            true => &self.peer_server_addresses,
            false => &self.manual_server_addresses,
        }
    }
}

/// `google.protobuf.Timestamp`.
#[derive(Clone, Copy, PartialEq, Eq, Message, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Instant {
    /// Seconds since 1970.
    #[prost(int64, tag = "1")]
    pub seconds: i64,
    /// Fraction of the second, in nanoseconds.
    #[prost(int32, tag = "2")]
    pub nanos: i32,
}

impl From<Timestamp> for Instant {
    fn from(time: Timestamp) -> Instant {
        Instant { seconds: time.unix(), nanos: 0 }
    }
}

/// The secrets of a peering. They are never displayed.
#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PeeringSecrets {
    /// Id of the peering in this cluster.
    #[prost(string, tag = "1")]
    #[serde(rename = "PeerID")]
    pub peer_id: String,
    /// The establishment secret of the latest token, until it is used.
    #[prost(message, optional, tag = "2")]
    pub establishment: Option<Establishment>,
    /// Secrets that authenticate the peering stream.
    #[prost(message, optional, tag = "3")]
    pub stream: Option<StreamSecrets>,
}

/// The single-use secret in a peering token.
#[derive(Clone, PartialEq, Message, Serialize, Deserialize, Debug)]
#[prost(skip_debug)]
#[serde(rename_all = "PascalCase", default)]
pub struct Establishment {
    /// The secret.
    #[prost(string, tag = "1")]
    #[serde(rename = "SecretID")]
    #[debug("{}", hidden(secret_id))]
    pub secret_id: String,
}

/// Secrets that authenticate the peering stream.
#[derive(Clone, PartialEq, Message, Serialize, Deserialize, Debug)]
#[prost(skip_debug)]
#[serde(rename_all = "PascalCase", default)]
pub struct StreamSecrets {
    /// The secret currently in use.
    #[prost(string, tag = "1")]
    #[serde(rename = "ActiveSecretID")]
    #[debug("{}", hidden(active))]
    pub active: String,
    /// The secret that replaces the active one on first use.
    #[prost(string, tag = "2")]
    #[serde(rename = "PendingSecretID")]
    #[debug("{}", hidden(pending))]
    pub pending: String,
}

/// The CA roots used to verify callers from a peer.
#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TrustBundle {
    /// Trust domain of the other cluster.
    #[prost(string, tag = "1")]
    pub trust_domain: String,
    /// Local name of the peer.
    #[prost(string, tag = "2")]
    pub peer_name: String,
    /// The peer's CA roots, as PEM.
    #[prost(string, repeated, tag = "4")]
    #[serde(rename = "RootPEMs")]
    pub root_pems: Vec<String>,
    /// The peer's partition.
    #[prost(string, tag = "5")]
    pub exported_partition: String,
    /// Raft index of the insert.
    #[prost(uint64, tag = "6")]
    pub create_index: Index,
    /// Raft index of the last change.
    #[prost(uint64, tag = "7")]
    pub modify_index: Index,
}

/// Returns the TLS server name that a cluster's servers present to peers.
pub fn server_name(datacenter: &str, trust_domain: &str) -> String {
    format!("server.{datacenter}.peering.{trust_domain}")
}

/// Validates that a peer name is a lowercase DNS label.
///
/// # Errors
/// Returns `<name> is not a valid peer name: ...` otherwise.
pub fn check_name(name: &str) -> Result<(), InvalidName> {
    let is_alphanumeric = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let ends = [name.bytes().next(), name.bytes().last()];
    let fits = name.len() <= MAX_NAME_BYTES && name.bytes().all(|byte| is_alphanumeric(byte) || byte == b'-');
    match fits && ends.iter().all(|end| end.is_some_and(is_alphanumeric)) {
        true => Ok(()),
        false => Err(InvalidName { name: name.to_owned() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_names_must_be_lowercase_dns_labels() {
        for good in ["a", "east", "cluster-02", &"x".repeat(63)] {
            assert_eq!(check_name(good), Ok(()));
        }
        for bad in ["", "-a", "a-", "East", "a.b", "a b", "\u{e4}", &"x".repeat(64)] {
            assert!(check_name(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn debug_output_hides_secrets() {
        let secrets = PeeringSecrets {
            peer_id: "p".into(),
            establishment: Some(Establishment { secret_id: "s3cret".into() }),
            stream: Some(StreamSecrets { active: "s3cret".into(), pending: "s3cret".into() }),
        };
        assert!(!format!("{secrets:?}").contains("s3cret"));
    }
}
