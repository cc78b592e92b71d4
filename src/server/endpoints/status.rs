//! `Status.*`: this server's view of the Raft cluster. Requests are not forwarded to the leader.

use crate::{Endpoint, ServedBy, Server};
use futures::future::BoxFuture;
use tribune_messages::cluster::{Empty, RaftStats};
use tribune_messages::requests::DcRequest;
use tribune_raft::Peer;
use tribune_rpc::method::*;
use tribune_types::Result;

impl Endpoint for StatusLeader {
    const SERVED_BY: ServedBy = ServedBy::Datacenter;

    fn serve(server: &Server, _args: DcRequest) -> BoxFuture<'_, Result<String>> {
        Box::pin(async move { Ok(server.leader_address()) })
    }
}

impl Endpoint for StatusPeers {
    const SERVED_BY: ServedBy = ServedBy::Datacenter;

    fn serve(server: &Server, _args: DcRequest) -> BoxFuture<'_, Result<Vec<String>>> {
        Box::pin(
            async move { Ok(server.raft().configuration().1.iter().map(|peer| server.address_of(peer)).collect()) },
        )
    }
}

impl Endpoint for StatusPing {
    const SERVED_BY: ServedBy = ServedBy::Here;

    fn serve(_server: &Server, _args: Empty) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move { Ok(()) })
    }
}

impl Endpoint for StatusRaftStats {
    const SERVED_BY: ServedBy = ServedBy::Here;

    fn serve(server: &Server, _args: Empty) -> BoxFuture<'_, Result<RaftStats>> {
        Box::pin(async move {
            let raft = server.raft();
            let last_contact = raft.last_contact_text();
            Ok(RaftStats { last_contact, last_term: raft.last_log_term(), last_index: raft.last_log_index() })
        })
    }
}

impl Server {
    /// Returns a Raft peer's address from gossip, falling back to the one in the Raft
    /// configuration.
    pub(crate) fn address_of(&self, peer: &Peer) -> String {
        self.inner.directory.address(&peer.id).map_or_else(|| peer.address.clone(), |address| address.to_string())
    }

    /// Returns the leader's `ip:port`, or an empty string if no leader is known.
    pub fn leader_address(&self) -> String {
        self.raft().leader().map(|leader| self.address_of(&leader)).unwrap_or_default()
    }
}
