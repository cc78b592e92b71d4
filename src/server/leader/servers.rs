//! Adds servers that join to the Raft configuration and removes those that leave
//! (`spec/semantics.md` 13.2, 14.3).

use crate::Server;
use crate::membership::bootstrap::peers_of;
use crate::membership::members::Member;
use tribune_gossip::MemberStatus;
use tribune_raft::{Affiliation, Peer};
use tribune_types::{Error, Result};

/// Adds a live server to the Raft configuration as a non-voter, or updates its address.
pub(super) async fn ensure(server: &Server, member: &Member) -> Result<()> {
    let Some(address) = member.server_address() else { return Ok(()) };
    if member.id == server.config().node_id {
        return Ok(());
    }
    let address = address.to_string();
    let (_, peers) = server.raft().configuration();
    match peers.iter().find(|peer| peer.id == member.id) {
        Some(peer) if peer.address == address => return Ok(()),
        Some(peer) => {
            tracing::info!(
                target: "agent.server",
                id = %peer.id,
                from = %peer.address,
                to = %address,
                "updating the address of a server",
            );
            return server.raft().add_peer(&member.id, &address, peer.voter).await;
        }
        None => {}
    }
    let Some(_version_guard) = crate::cluster_version::admit(server, member).await? else { return Ok(()) };
    if !may_join(server, member, &address).await? {
        return Ok(());
    }
    remove_at(server, &server.raft().configuration().1, &address).await?;
    tracing::info!(target: "agent.server", id = %member.id, %address, "adding server");
    server.raft().add_peer(&member.id, &address, false).await?;
    server.inner.health.request_check();
    Ok(())
}

/// Returns whether adding the server is safe. The entries of this cluster would overwrite those of
/// another one.
async fn may_join(server: &Server, member: &Member, address: &str) -> Result<bool> {
    let peer = Peer { id: member.id.clone(), address: address.to_owned(), voter: false };
    let affiliation = server.raft().affiliation(&peer).await?;
    if affiliation == Affiliation::Compatible {
        return Ok(true);
    }
    if let Some(other) = other_bootstrapper(server, member) {
        tracing::error!(
            target: "agent.server",
            node_to_add = %member.name,
            %other,
            "Two nodes are in bootstrap mode. Only one node should be in bootstrap mode, not adding Raft peer.",
        );
        return Ok(false);
    }
    if affiliation == Affiliation::Foreign {
        return Ok(false);
    }
    if server.raft().has_cluster_id_since_bootstrap() && !peers_of(server, member).await?.is_empty() {
        tracing::error!(
            target: "agent.server",
            server = %member.name,
            "server has Raft state without a cluster ID; to add it to this cluster, restart it with an empty data \
             directory",
        );
        return Ok(false);
    }
    Ok(true)
}

/// Returns another live server in bootstrap mode, if `member` is in bootstrap mode too.
fn other_bootstrapper(server: &Server, member: &Member) -> Option<String> {
    let bootstraps = |member: &Member| member.server.as_ref().is_some_and(|details| details.bootstrap);
    if !bootstraps(member) {
        return None;
    }
    let members = server.members().list();
    let other =
        |other: &&std::sync::Arc<Member>| other.name != member.name && other.status.is_active() && bootstraps(other);
    members.iter().find(other).map(|other| other.name.clone())
}

/// Removes Raft peers whose address now belongs to a different server.
async fn remove_at(server: &Server, peers: &[Peer], address: &str) -> Result<()> {
    let stale: Vec<&Peer> = peers.iter().filter(|peer| peer.address == address && is_gone(server, peer)).collect();
    let voters = peers.iter().filter(|peer| peer.voter).count();
    let removed = stale.iter().filter(|peer| peer.voter).count();
    if removed > voters.saturating_sub(1) / 2 {
        return Err(Error::new(
            "Preventing server addition that would require removal of too many servers and cause cluster instability",
        ));
    }
    for peer in stale {
        tracing::info!(target: "agent.server", id = %peer.id, %address, "removing server with duplicate address");
        server.raft().remove_peer(&peer.id).await?;
    }
    Ok(())
}

/// Returns true unless gossip has the peer alive at its Raft address.
fn is_gone(server: &Server, peer: &Peer) -> bool {
    server.inner.directory.server(&peer.id).is_none_or(|member| {
        !member.status.is_active() || member.server_address().is_none_or(|address| address.to_string() != peer.address)
    })
}

/// Removes a server that left from the Raft configuration, unless it has rejoined under another
/// name.
pub(super) async fn remove(server: &Server, id: &str) -> Result<()> {
    let has_rejoined = server.inner.directory.server(id).is_some_and(|member| member.status != MemberStatus::Left);
    if has_rejoined || !server.raft().configuration().1.iter().any(|peer| peer.id == id) {
        return Ok(());
    }
    tracing::info!(target: "agent.server", %id, "removing server");
    server.raft().remove_peer(id).await
}
