//! `FederationState.*`: the mesh gateways of each datacenter (`spec/semantics.md` 23.5).

use crate::endpoints::catalog::meta_at;
use crate::endpoints::health::may_see_instance;
use crate::{Endpoint, Found, ReadContext, ReadEndpoint, Server};
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use tribune_acl::{Access, Resource};
use tribune_messages::federation::{
    DatacenterIndexedCheckServiceNodes, FederationStateQuery, FederationStateResponse, IndexedFederationStates,
};
use tribune_messages::requests::DcRequest;
use tribune_rpc::method::*;
use tribune_state::{Command, Outcome};
use tribune_types::federation::*;
use tribune_types::{Error, Result, Timestamp};

impl Endpoint for FederationStateApply {
    const WITHOUT_ACL: bool = true;

    /// Writes go to the primary datacenter, and secondaries replicate them.
    fn for_primary(_server: &Server, _args: &FederationStateRequest) -> bool {
        true
    }

    fn serve(server: &Server, mut args: FederationStateRequest) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async move {
            server.resolve(&args.token).await?.check(Resource::Operator, Access::Write, "")?;
            let state = args.state.as_mut().filter(|state| !state.datacenter.is_empty());
            let state = state.ok_or_else(|| Error::new("invalid request: missing federation state datacenter"))?;
            if args.op == FederationStateOp::Nothing {
                return Err(Error::new("Invalid federation state operation: "));
            }
            if state.updated_at.is_zero() {
                state.updated_at = Timestamp::now();
            }
            // This is the original, not a replica. The token must not be written to the Raft log.
            state.primary_modify_index = 0;
            args.token.clear();
            Ok(server.apply(Command::FederationState(Box::new(args)), "").await? == Outcome::Bool(true))
        })
    }
}

impl ReadEndpoint for FederationStateGet {
    fn read(cx: &mut ReadContext<'_>, args: &FederationStateQuery) -> Result<FederationStateResponse> {
        cx.authorizer.check(Resource::Operator, Access::Read, "")?;
        let (index, state) = cx.state.federation_state(cx.watch, &args.about);
        if state.is_none() {
            cx.found = Found::Nothing;
        }
        Ok(FederationStateResponse { state, meta: meta_at(index) })
    }

    fn is_not_found(_args: &FederationStateQuery, reply: &FederationStateResponse) -> bool {
        reply.state.is_none()
    }
}

impl ReadEndpoint for FederationStateList {
    fn read(cx: &mut ReadContext<'_>, _args: &DcRequest) -> Result<IndexedFederationStates> {
        cx.authorizer.check(Resource::Operator, Access::Read, "")?;
        let (index, states) = cx.state.federation_states(cx.watch);
        Ok(IndexedFederationStates { states, meta: meta_at(index) })
    }
}

impl ReadEndpoint for FederationStateListMeshGateways {
    /// Lists the mesh gateways that the caller may read. Used by proxies.
    fn read(cx: &mut ReadContext<'_>, _args: &DcRequest) -> Result<DatacenterIndexedCheckServiceNodes> {
        let (index, states) = cx.state.federation_states(cx.watch);
        let all = cx.reads_all(Resource::Node) && cx.reads_all(Resource::Service);
        let mut datacenter_nodes = BTreeMap::new();
        for state in states {
            let mut gateways = state.mesh_gateways.clone();
            cx.filter_by_acl(&mut gateways, all, may_see_instance);
            if !gateways.is_empty() {
                datacenter_nodes.insert(state.datacenter.clone(), gateways);
            }
        }
        Ok(DatacenterIndexedCheckServiceNodes { datacenter_nodes, meta: meta_at(index) })
    }
}
