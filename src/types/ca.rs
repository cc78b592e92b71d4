//! Types of the Connect CA, which signs service mesh and agent certificates (`spec/mesh.md` 4, 6;
//! `spec/snapshot.md` 3.3).

use crate::secret::hidden;
use crate::{Index, StringMap, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A CA root.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CaRoot {
    /// SHA-1 of the certificate, hexadecimal with colons.
    #[serde(rename = "ID")]
    pub id: String,
    /// Human-readable name.
    pub name: String,
    /// Serial number of the certificate.
    pub serial_number: u64,
    /// Identifier of the key that signs leaves, hexadecimal with colons.
    #[serde(rename = "SigningKeyID")]
    pub signing_key_id: String,
    /// The cluster ID under which the root was created.
    pub external_trust_domain: String,
    /// Valid from.
    pub not_before: Timestamp,
    /// Valid until.
    pub not_after: Timestamp,
    /// The certificate, PEM.
    pub root_cert: String,
    /// PEM-encoded intermediates that are appended to each leaf certificate.
    pub intermediate_certs: Option<Vec<String>>,
    /// Never filled in by the built-in provider.
    pub signing_cert: String,
    /// Never filled in by the built-in provider.
    #[debug("{}", hidden(signing_key))]
    pub signing_key: String,
    /// Whether this is the root that currently signs.
    pub active: bool,
    /// When the root was rotated out; the zero time until then.
    pub rotated_out_at: Timestamp,
    /// `ec` or `rsa`.
    pub private_key_type: String,
    /// Key length in bits.
    pub private_key_bits: i64,
    /// Raft index of the insert.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

/// The free-form configuration of a CA provider, stored as submitted.
pub type CaProviderConfig = Option<BTreeMap<String, serde_json::Value>>;

/// The CA configuration.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CaConfiguration {
    /// Id of the cluster, a UUID; never changes.
    #[serde(rename = "ClusterID")]
    pub cluster_id: String,
    /// The provider's name; `consul` is the built-in one.
    pub provider: String,
    /// Provider-specific configuration, which may contain a private key.
    #[debug("{}", hidden(config))]
    pub config: CaProviderConfig,
    /// Opaque state of the provider.
    pub state: StringMap,
    /// Allows rotating the root without cross-signing, although clients that know only the old root
    /// lose trust.
    pub force_without_cross_signing: bool,
    /// Raft index of the insert.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

/// The persistent state of the built-in CA provider.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CaProviderState {
    /// Hash of the provider configuration that this state belongs to.
    #[serde(rename = "ID")]
    pub id: String,
    /// The signing key.
    #[debug("{}", hidden(private_key))]
    pub private_key: String,
    /// The root, PEM.
    pub root_cert: String,
    /// The intermediate certificate of a secondary datacenter, PEM.
    pub intermediate_cert: String,
    /// Raft index of the insert.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

/// The operation of a [`CaRequest`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CaOp {
    /// Unset: in an operator's request, the RPC method implies the operation.
    #[default]
    #[serde(rename = "")]
    Nothing,
    /// Stores the configuration.
    SetConfig,
    /// Replaces all roots if the request's index matches (check-and-set).
    SetRoots,
    /// Sets the roots and the configuration atomically.
    SetRootsConfig,
    /// Stores a provider state.
    SetProviderState,
    /// Deletes a provider state.
    DeleteProviderState,
    /// Allocates a serial number.
    IncrementProviderSerial,
}

/// A request to change the CA.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CaRequest {
    /// The operation.
    pub op: CaOp,
    /// Target datacenter.
    pub datacenter: String,
    /// Index of the roots that the new ones replace.
    pub index: Index,
    /// The configuration.
    pub config: Option<CaConfiguration>,
    /// The provider state.
    pub provider_state: Option<CaProviderState>,
    /// The roots.
    pub roots: Option<Vec<CaRoot>>,
    /// The caller's ACL token.
    #[debug("{}", hidden(token))]
    pub token: String,
}

/// The operation of a [`CaLeafRequest`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CaLeafOp {
    /// A leaf is being signed.
    #[default]
    IncrementIndex,
}

/// Records the signing of a leaf certificate: allocates a serial number and advances the leaf
/// index.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CaLeafRequest {
    /// The operation.
    pub op: CaLeafOp,
    /// Target datacenter.
    pub datacenter: String,
    /// The caller's ACL token.
    #[debug("{}", hidden(token))]
    pub token: String,
}

/// A signed leaf certificate.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IssuedCert {
    /// Serial number, hexadecimal with colons.
    pub serial_number: String,
    /// The certificate with its chain, PEM.
    #[serde(rename = "CertPEM")]
    pub cert_pem: String,
    /// The private key. Only the certificate's holder fills it in.
    #[serde(rename = "PrivateKeyPEM")]
    #[debug("{}", hidden(private_key_pem))]
    pub private_key_pem: String,
    /// The service name, for a service certificate.
    pub service: String,
    /// The service's SPIFFE ID.
    #[serde(rename = "ServiceURI")]
    pub service_uri: String,
    /// The node name, for an agent certificate.
    pub agent: String,
    /// The agent's SPIFFE ID.
    #[serde(rename = "AgentURI")]
    pub agent_uri: String,
    /// `mesh-gateway`, for a mesh gateway certificate.
    pub kind: String,
    /// The mesh gateway's SPIFFE ID.
    #[serde(rename = "KindURI")]
    pub kind_uri: String,
    /// The SPIFFE ID, for a server certificate.
    #[serde(rename = "ServerURI")]
    pub server_uri: String,
    /// Valid from.
    pub valid_after: Timestamp,
    /// Valid until.
    pub valid_before: Timestamp,
    /// Raft index at which it was signed.
    pub create_index: Index,
    /// Raft index at which it was signed.
    pub modify_index: Index,
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribune_codec::msgpack;

    #[test]
    fn private_keys_are_serialized_but_hidden_from_debug() {
        let state = CaProviderState { private_key: "a secret".into(), ..CaProviderState::default() };
        let config = BTreeMap::from([("PrivateKey".to_owned(), "a secret".into())]);
        let config = CaConfiguration { config: Some(config), ..CaConfiguration::default() };
        let root = CaRoot { signing_key: "a secret".into(), ..CaRoot::default() };
        let cert = IssuedCert { private_key_pem: "a secret".into(), ..IssuedCert::default() };
        let request = CaRequest {
            config: Some(config),
            provider_state: Some(state),
            roots: Some(vec![root]),
            ..CaRequest::default()
        };
        let shown = format!("{request:?} {cert:?}");
        assert!(!shown.contains("a secret") && shown.contains("<hidden>"), "{shown}");
        let bytes = msgpack::to_vec(&request).expect("encodes");
        assert_eq!(msgpack::from_slice::<CaRequest>(&bytes).expect("decodes"), request);
    }
}
