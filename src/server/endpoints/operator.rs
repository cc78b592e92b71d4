//! `Operator.*`: Raft configuration, autopilot and usage (`spec/semantics.md` 13.4, 14;
//! `spec/http-api.md` 3.14).

use crate::endpoints::kvs::RAFT_APPLY;
use crate::reads::Body;
use crate::reads::blocking::{self, Evaluated};
use crate::{Endpoint, Server};
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tribune_acl::{Access, Resource};
use tribune_messages::cluster::AutopilotState;
use tribune_messages::requests::*;
use tribune_raft::Peer;
use tribune_rpc::method::*;
use tribune_state::{Command, Outcome};
use tribune_types::operator::{
    AutopilotConfig, AutopilotSetRequest, ClusterHealth, RaftConfiguration, RaftServer, ServerHealth, UsageReport,
};
use tribune_types::{Error, QueryOptions, Result};

/// The Raft protocol version that servers report.
const RAFT_PROTOCOL: &str = "3";

impl Server {
    /// Checks that the token has this `operator` permission.
    async fn authorize_operator(&self, token: &str, access: Access) -> Result<()> {
        self.resolve(token).await?.check(Resource::Operator, access, "")
    }
}

impl Endpoint for OperatorRaftGetConfiguration {
    fn serve(server: &Server, args: DcRequest) -> BoxFuture<'_, Result<RaftConfiguration>> {
        Box::pin(async move {
            server.authorize_operator(args.token(), Access::Read).await?;
            let members = server.inner.directory.servers();
            let leader = server.raft().leader().map(|leader| leader.id).unwrap_or_default();
            let indexes = server.raft().peer_indexes();
            let row = |peer: Peer| {
                let member = members.get(&peer.id);
                let is_local = peer.id == server.config().node_id;
                let stored = indexes.get(&peer.id).copied().unwrap_or_default();
                RaftServer {
                    protocol_version: if member.is_some() { RAFT_PROTOCOL } else { "unknown" }.into(),
                    node: member.map_or_else(|| "(unknown)".into(), |member| member.name.clone()),
                    leader: peer.id == leader,
                    last_index: if is_local { server.raft().last_log_index() } else { stored },
                    address: server.address_of(&peer),
                    id: peer.id,
                    voter: peer.voter,
                }
            };
            let servers = server.raft().configuration().1.into_iter().map(row).collect();
            Ok(RaftConfiguration { servers, index: 0 })
        })
    }
}

impl Endpoint for OperatorRaftRemovePeer {
    fn serve(server: &Server, args: RaftRemovePeerRequest) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move { remove_peer(server, args).await })
    }
}

impl Endpoint for OperatorRaftRemovePeerByAddress {
    fn serve(server: &Server, args: RaftRemovePeerRequest) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move { remove_peer(server, args).await })
    }
}

/// Removes a Raft peer by ID or by address, either its current one or the one in the Raft
/// configuration.
async fn remove_peer(server: &Server, args: RaftRemovePeerRequest) -> Result<()> {
    server.authorize_operator(args.token(), Access::Write).await?;
    let by_id = !args.id.is_empty();
    let (kind, requested) = if by_id { ("id", &args.id) } else { ("address", &args.address) };
    let (_, peers) = server.raft().configuration();
    let matches = |peer: &Peer| match by_id {
        true => peer.id == *requested,
        false => server.address_of(peer) == *requested || peer.address == *requested,
    };
    let Some(peer) = peers.into_iter().find(matches) else {
        return Err(Error::new(format!("{kind} {requested:?} was not found in the Raft configuration")));
    };
    server.raft().remove_peer(&peer.id).await?;
    tracing::warn!(target: "agent.server.operator", id = %peer.id, address = %peer.address, "Removed Raft peer");
    Ok(())
}

impl Endpoint for OperatorRaftTransferLeader {
    fn serve(server: &Server, args: TransferLeaderRequest) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            server.authorize_operator(args.token(), Access::Write).await?;
            let id = Some(args.id.as_str()).filter(|id| !id.is_empty());
            tracing::warn!(target: "agent.server.operator", id = %args.id, "transferring leadership");
            server.transfer_leader(id).await
        })
    }
}

/// A server that has not responded to the leader for this long is not a transfer target.
const MAX_CONTACT_AGE: Duration = Duration::from_secs(1);

impl Server {
    /// Transfers leadership to the given server, or to the responsive voter with the longest log.
    /// Unresponsive servers are rejected up front, because a leader stops leading once a transfer
    /// starts.
    pub(crate) async fn transfer_leader(&self, id: Option<&str>) -> Result<()> {
        let raft = self.raft();
        if !raft.is_leader() {
            return Err(Error::no_leader());
        }
        let (contacts, indexes) = (raft.peer_contacts(), raft.peer_indexes());
        let is_responsive = |id: &str| contacts.get(id).is_some_and(|contact| *contact < MAX_CONTACT_AGE);
        if let Some(id) = id {
            let is_voter = raft.configuration().1.iter().any(|peer| peer.id == id && peer.voter);
            if is_voter && id != self.config().node_id && !is_responsive(id) {
                return Err(Error::new(format!("server {id} is not responding and cannot take over")));
            }
            return raft.transfer_leader(Some(id)).await;
        }
        let (_, peers) = raft.configuration();
        let candidates =
            peers.iter().filter(|peer| peer.voter && peer.id != self.config().node_id && is_responsive(&peer.id));
        let best = candidates.max_by_key(|peer| indexes.get(&peer.id).copied());
        let best = best.ok_or_else(|| Error::new("cannot find peer"))?;
        raft.transfer_leader(Some(&best.id)).await
    }
}

impl Endpoint for OperatorAutopilotState {
    fn serve(server: &Server, args: DcRequest) -> BoxFuture<'_, Result<AutopilotState>> {
        Box::pin(async move {
            server.authorize_operator(args.token(), Access::Read).await?;
            let state = server.store().snapshot();
            let meta = |health: &ServerHealth| state.node_by_name(&health.name).and_then(|node| node.meta.clone());
            Ok(AutopilotState::from_health(&server.inner.health.revised(server.raft()), meta))
        })
    }
}

impl Endpoint for OperatorAutopilotGetConfiguration {
    fn serve(server: &Server, args: DcRequest) -> BoxFuture<'_, Result<AutopilotConfig>> {
        Box::pin(async move {
            server.authorize_operator(args.token(), Access::Read).await?;
            let config = server.store().snapshot().autopilot_config();
            config.map(|config| (*config).clone()).ok_or_else(|| Error::new("autopilot config not initialized yet"))
        })
    }
}

impl Endpoint for OperatorAutopilotSetConfiguration {
    fn serve(server: &Server, mut args: AutopilotSetRequest) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async move {
            server.authorize_operator(args.token(), Access::Write).await?;
            args.token.clear();
            let outcome = server.apply(Command::Autopilot(args), RAFT_APPLY).await?;
            Ok(matches!(outcome, Outcome::Bool(true)))
        })
    }
}

impl Endpoint for OperatorServerHealth {
    fn serve(server: &Server, args: DcRequest) -> BoxFuture<'_, Result<ClusterHealth>> {
        Box::pin(async move {
            server.authorize_operator(args.token(), Access::Read).await?;
            Ok(server.inner.health.revised(server.raft()))
        })
    }
}

impl Endpoint for OperatorUsage {
    fn serve(server: &Server, mut args: DcRequest) -> BoxFuture<'_, Result<UsageReport>> {
        Box::pin(async move {
            let options: QueryOptions = std::mem::take(&mut args.query);
            server.authorize_operator(&options.token, Access::Read).await?;
            let mut evaluate = || {
                let (usage, watch) = server.store().read(|state, watch| {
                    let (nodes, _) = state.nodes(watch, &BTreeMap::new());
                    let (services, _) = state.services(watch, &BTreeMap::new());
                    (nodes.max(services), state.usage())
                });
                Ok(Arc::new(Evaluated::plain(usage.0, watch, Body::typed(usage.1))))
            };
            let result = blocking::run(server, &options, &mut evaluate).await?;
            let meta = server.meta(result.index, false, &options.token);
            let usage = Arc::unwrap_or_clone(result.value.clone().into_reply());
            Ok(UsageReport { usage: BTreeMap::from([(server.config().datacenter.clone(), usage)]), meta })
        })
    }
}
