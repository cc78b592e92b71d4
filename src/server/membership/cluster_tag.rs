//! Connects the Raft cluster ID with gossip, which uses it to keep clusters with the same
//! datacenter name apart.

use crate::Server;
use std::collections::BTreeMap;
use tribune_gossip::serf::CLUSTER_CONFLICT_REMEDY;
use tribune_types::overview::Fault;

/// Announces the current cluster ID, if there is one, in both pools.
pub(crate) async fn announce(server: &Server) {
    let Some(id) = *server.raft().cluster_id().borrow() else { return };
    for pool in server.gossip().lan.iter().chain(&server.gossip().wan) {
        if let Err(error) = pool.set_cluster_id(id.to_string()).await {
            tracing::warn!(target: "agent.server", error = %error.message, "failed to announce the cluster ID");
        }
    }
}

/// Announces the cluster ID whenever it changes.
pub(crate) async fn keep_announced(server: Server) {
    let mut changes = server.raft().cluster_id();
    loop {
        changes.borrow_and_update();
        announce(&server).await;
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Returns one fault for each foreign cluster that an agent of this datacenter rejected recently.
pub(crate) fn conflicts(server: &Server) -> Vec<Fault> {
    let mut faults = BTreeMap::new();
    for (pool, network) in [(&server.gossip().lan, "LAN"), (&server.gossip().wan, "WAN")] {
        let Some(pool) = pool else { continue };
        let (local, members) = (pool.local(), pool.members());
        let local_members = members.iter().filter(|member| {
            member.is_alive() && member.tag("dc") == server.config().datacenter && !member.is_foreign_to(&local)
        });
        for member in local_members {
            let conflict = member.cluster_conflict().filter(|(id, _)| Some(*id) != local.cluster_id());
            let Some((id, address)) = conflict else { continue };
            faults.entry(id.to_owned()).or_insert_with(|| Fault {
                text: format!(
                    "two clusters with the same datacenter name met in {network} gossip: {} rejected the server at {address} of \
                     cluster {id}",
                    member.name
                ),
                remedy: CLUSTER_CONFLICT_REMEDY.to_owned(),
                services: Vec::new(),
            });
        }
    }
    faults.into_values().collect()
}
