//! The request that assigns manual virtual IPs (`spec/semantics.md` 5.6).

use crate::requests::writes;
use serde::{Deserialize, Serialize};
use tribune_types::secret::hidden;

/// Assigns manual virtual IPs to a service, such as the cluster IP of a Kubernetes service.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ManualVipsRequest {
    /// Target datacenter.
    pub datacenter: String,
    /// The service.
    pub service: String,
    /// The complete list of manual IPs. They are unassigned from any other service.
    #[serde(rename = "ManualVIPs")]
    pub manual_vips: Option<Vec<String>>,
    /// The caller's ACL token.
    #[debug("{}", hidden(token))]
    pub token: String,
}

writes!(ManualVipsRequest);
