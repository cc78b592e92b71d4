//! Requests and replies of the Connect CA (`spec/mesh.md` 4, 6).

use crate::requests::{replies, writes};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tribune_types::ca::{CaRequest, CaRoot, IssuedCert};
use tribune_types::secret::hidden;

/// A request to sign a certificate.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CaSignRequest {
    /// Target datacenter.
    pub datacenter: String,
    /// PEM-encoded certificate signing request.
    #[serde(rename = "CSR")]
    pub csr: String,
    /// The caller's ACL token.
    #[debug("{}", hidden(token))]
    pub token: String,
}

replies! {
    /// The roots.
    IndexedCaRoots {
        /// ID of the active root.
        #[serde(rename = "ActiveRootID")]
        active_root_id: String,
        /// The SPIFFE trust domain, `<cluster id>.consul`.
        trust_domain: String,
        /// The roots.
        roots: Vec<Arc<CaRoot>>,
    }
}

/// The auto-encrypt response to an agent's first certificate request.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SignedResponse {
    /// The agent's certificate.
    pub issued_cert: IssuedCert,
    /// The Connect CA's roots.
    #[serde(rename = "ConnectCARoots")]
    pub connect_ca_roots: IndexedCaRoots,
    /// PEM-encoded CA certificates from the servers' configuration.
    #[serde(rename = "ManualCARoots", deserialize_with = "tribune_codec::value::null_default")]
    pub manual_ca_roots: Vec<String>,
    /// Never filled in.
    pub gossip_key: String,
    /// Whether the agent must verify server hostnames.
    pub verify_server_hostname: bool,
}

writes!(CaRequest, CaSignRequest);
