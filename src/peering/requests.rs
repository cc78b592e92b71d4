//! RPC requests, responses and Raft commands for cluster peering.

use super::{InvalidAddress, Peering, TrustBundle};
use derive_more::Debug;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use tribune_messages::requests::{read_replies, reads, writes};
use tribune_types::secret::hidden;
use tribune_types::validate::is_host_port;
use tribune_types::{CheckServiceNode, QueryMeta, QueryOptions, Timestamp};

/// Validates that a peering server address is a host and port.
///
/// # Errors
/// Returns `<address> is not a valid peering server address` otherwise.
pub fn check_address(address: &str) -> Result<(), InvalidAddress> {
    match is_host_port(address) {
        true => Ok(()),
        false => Err(InvalidAddress { address: address.to_owned() }),
    }
}

/// Request to generate a peering token.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct GenerateTokenRequest {
    /// Target datacenter.
    pub datacenter: String,
    /// Local name of the peer.
    pub peer_name: String,
    /// Metadata.
    pub meta: Option<BTreeMap<String, String>>,
    /// Addresses at which the peer can reach the servers.
    pub server_external_addresses: Option<Vec<String>>,
    /// Partition. Only the default one exists.
    pub partition: String,
    /// The caller's ACL token.
    #[debug("{}", hidden(token))]
    pub token: String,
}

/// Response to [`GenerateTokenRequest`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct GenerateTokenResponse {
    /// The encoded peering token.
    #[debug("{}", hidden(peering_token))]
    pub peering_token: String,
}

/// Request to establish a peering with a peer's token.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EstablishRequest {
    /// Target datacenter.
    pub datacenter: String,
    /// Local name of the peer.
    pub peer_name: String,
    /// The encoded peering token.
    #[debug("{}", hidden(peering_token))]
    pub peering_token: String,
    /// Metadata.
    pub meta: Option<BTreeMap<String, String>>,
    /// Partition. Only the default one exists.
    pub partition: String,
    /// The caller's ACL token.
    #[debug("{}", hidden(token))]
    pub token: String,
}

/// Request to delete a peering.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DeletePeeringRequest {
    /// Target datacenter.
    pub datacenter: String,
    /// Local name of the peer.
    pub name: String,
    /// The caller's ACL token.
    #[debug("{}", hidden(token))]
    pub token: String,
}

writes!(GenerateTokenRequest, EstablishRequest, DeletePeeringRequest);

/// Query for one or all peerings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PeeringQuery {
    /// Target datacenter.
    pub datacenter: String,
    /// Local name of the peer; empty for all peers.
    pub name: String,
    /// Options.
    #[serde(flatten)]
    pub query: QueryOptions,
}

/// Query for the trust bundle of one peer, or for all bundles that a service needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TrustBundleQuery {
    /// Target datacenter.
    pub datacenter: String,
    /// Local name of the peer; empty for all peers that may call `service`.
    pub name: String,
    /// The service.
    pub service: String,
    /// Set to `mesh-gateway` for mesh gateways, which need the bundles of all peers.
    pub kind: String,
    /// Options.
    #[serde(flatten)]
    pub query: QueryOptions,
}

reads!(PeeringQuery TrustBundleQuery);
read_replies!(IndexedPeerings IndexedTrustBundles);

/// The leader's view of a peering stream.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct StreamStatus {
    /// Services imported from the peer.
    pub imported_services: Vec<String>,
    /// Services exported to the peer.
    pub exported_services: Vec<String>,
    /// When the last heartbeat was received.
    pub last_heartbeat: Option<Timestamp>,
    /// When the last message was received.
    pub last_receive: Option<Timestamp>,
    /// When the last message was sent.
    pub last_send: Option<Timestamp>,
}

/// A peering with its live status.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PeeringInfo {
    /// The stored peering, with its state updated to the live one.
    pub peering: Arc<Peering>,
    /// Status of the peering stream.
    pub stream: StreamStatus,
}

/// Peerings by name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IndexedPeerings {
    /// The peerings.
    pub peerings: Vec<PeeringInfo>,
    /// Query metadata.
    #[serde(flatten)]
    pub meta: QueryMeta,
}

/// Trust bundles, sorted by peer name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IndexedTrustBundles {
    /// The trust bundles.
    pub bundles: Vec<TrustBundle>,
    /// Query metadata.
    #[serde(flatten)]
    pub meta: QueryMeta,
}

/// The operation of a [`SecretsChange`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SecretsOp {
    /// A token was generated, which invalidates the previous establishment secret.
    #[default]
    Generate,
    /// The establishment secret is exchanged for a stream secret.
    Exchange,
    /// A stream used the pending secret, which invalidates the old one.
    Promote,
    /// The dialer stores the stream secret that it received from the peer.
    Establish,
}

/// A change to the secrets of a peering.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SecretsChange {
    /// The operation.
    pub op: SecretsOp,
    /// Id of the peering in this cluster.
    #[serde(rename = "PeerID")]
    pub peer_id: String,
    /// The establishment secret.
    #[debug("{}", hidden(establishment))]
    pub establishment: String,
    /// The stream secret.
    #[debug("{}", hidden(stream))]
    pub stream: String,
}

/// Atomically stores a peering and an optional change to its secrets.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PeeringWrite {
    /// The peering.
    pub peering: Peering,
    /// The secrets.
    pub secrets: Option<SecretsChange>,
}

/// Replaces all imported instances of a service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ImportRequest {
    /// Local ID of the peering. Late updates for a deleted peering are dropped.
    #[serde(rename = "PeerID")]
    pub peer_id: String,
    /// The service.
    pub service: String,
    /// The instances; empty if the service is no longer exported.
    pub instances: Vec<CheckServiceNode>,
    /// When the leader proposed the command.
    pub time: Timestamp,
}
