//! Requests and replies for federation states (`spec/semantics.md` 23.5).

use crate::requests::{reads, replies, writes};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use tribune_types::federation::{FederationState, FederationStateRequest};
use tribune_types::{CheckServiceNode, QueryOptions};

writes!(FederationStateRequest);

/// Reads one federation state. On the wire, `Datacenter` names the state to read, not the request's
/// target.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct FederationStateQuery {
    /// Target datacenter.
    #[serde(rename = "TargetDatacenter")]
    pub datacenter: String,
    /// The datacenter whose state is requested.
    #[serde(rename = "Datacenter")]
    pub about: String,
    /// Options.
    #[serde(flatten)]
    pub query: QueryOptions,
}

reads!(FederationStateQuery);

replies! {
    /// One state.
    FederationStateResponse {
        /// The state, or `None` if there is none.
        state: Option<Arc<FederationState>>,
    }
    /// All states.
    IndexedFederationStates {
        /// The states.
        states: Vec<Arc<FederationState>>,
    }
    /// Mesh gateways by datacenter.
    DatacenterIndexedCheckServiceNodes {
        /// The gateways; datacenters without any are left out.
        datacenter_nodes: BTreeMap<String, Vec<CheckServiceNode>>,
    }
}
