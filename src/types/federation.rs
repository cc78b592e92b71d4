//! Federation states: each datacenter's own report of its mesh gateways (`spec/semantics.md` 23.5).

use crate::same::{same_check_but_output, same_node, same_service};
use crate::secret::hidden;
use crate::{CheckServiceNode, CheckStatus, Index, NodeService, Timestamp};
use serde::{Deserialize, Serialize};
use tribune_codec::value::is_zero;

/// Service metadata key that marks a mesh gateway for WAN federation. Its value must be `1`.
pub const WAN_FEDERATION: &str = "consul-wan-federation";

/// A datacenter's report of its mesh gateways.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FederationState {
    /// The datacenter.
    pub datacenter: String,
    /// All of its mesh gateways.
    #[serde(skip_serializing_if = "is_zero")]
    pub mesh_gateways: Vec<CheckServiceNode>,
    /// When the datacenter last updated the state.
    pub updated_at: Timestamp,
    /// Index of the last change in the primary datacenter.
    pub primary_modify_index: Index,
    /// Raft index of the insert.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

impl FederationState {
    /// Returns whether the state lists the same gateways, ignoring check output.
    pub fn has_same_gateways(&self, gateways: &[CheckServiceNode]) -> bool {
        let same = |(ours, theirs): (&CheckServiceNode, &CheckServiceNode)| {
            same_node(&ours.node, &theirs.node)
                && same_service(&ours.service, &theirs.service)
                && ours.checks.len() == theirs.checks.len()
                && ours.checks.iter().zip(&theirs.checks).all(|(ours, theirs)| same_check_but_output(ours, theirs))
        };
        self.mesh_gateways.len() == gateways.len() && self.mesh_gateways.iter().zip(gateways).all(same)
    }

    /// Iterates over the WAN federation gateways that have no critical check.
    pub fn usable_gateways(&self) -> impl Iterator<Item = &CheckServiceNode> {
        self.mesh_gateways.iter().filter(|gateway| {
            exposes_servers(&gateway.service)
                && gateway.checks.iter().all(|check| check.status != CheckStatus::Critical.as_str())
        })
    }
}

/// Returns whether a mesh gateway forwards connections to servers.
pub fn exposes_servers(gateway: &NodeService) -> bool {
    gateway.meta.as_ref().and_then(|meta| meta.get(WAN_FEDERATION)).is_some_and(|value| value == "1")
}

/// The operation of a [`FederationStateRequest`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FederationStateOp {
    /// Unset.
    #[default]
    #[serde(rename = "")]
    Nothing,
    /// Insert or replace.
    Upsert,
    /// Remove.
    Delete,
}

/// Changes one state.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FederationStateRequest {
    /// Target datacenter.
    pub datacenter: String,
    /// The operation.
    pub op: FederationStateOp,
    /// The state; only its datacenter for a delete.
    pub state: Option<FederationState>,
    /// The caller's ACL token.
    #[debug("{}", hidden(token))]
    pub token: String,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::HealthCheck;
    use std::collections::BTreeMap;
    use std::sync::Arc;

    fn gateway(meta: &str, status: CheckStatus) -> CheckServiceNode {
        let meta = Some(BTreeMap::from([(WAN_FEDERATION.to_owned(), meta.to_owned())]));
        let service = NodeService { id: "gateway".into(), meta, ..NodeService::default() };
        let check = HealthCheck { status: status.to_string(), ..HealthCheck::default() };
        CheckServiceNode { node: Arc::default(), service: Arc::new(service), checks: vec![Arc::new(check)] }
    }

    #[test]
    fn usable_gateways_are_marked_for_federation_and_not_critical() {
        use CheckStatus::{Critical, Passing, Warning};
        let gateways =
            vec![gateway("1", Passing), gateway("1", Critical), gateway("0", Passing), gateway("1", Warning)];
        let state = FederationState { mesh_gateways: gateways.clone(), ..FederationState::default() };
        let statuses: Vec<_> = state.usable_gateways().map(|gateway| &*gateway.checks[0].status).collect();
        assert_eq!(statuses, ["passing", "warning"]);
        assert!(state.has_same_gateways(&gateways) && !state.has_same_gateways(&gateways[1..]));
        let mut other = gateways;
        other[0] = gateway("1", Warning);
        assert!(!state.has_same_gateways(&other));
    }
}
