//! Outage recovery: plans and writes `raft/peers.json` for `operator raft recover`.
//!
//! This works on the local server alone and needs no leader. It is not an RPC method, because the
//! file must end up on the machine that the operator addressed.

use crate::Server;
use futures::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tribune_acl::{Access, Resource};
use tribune_messages::cluster::Empty;
use tribune_messages::requests::DcRequest;
use tribune_raft::Peer;
use tribune_rpc::method::{StatusLeader, StatusRaftStats};
use tribune_types::{Error, Index, Result};

/// Time after which another server counts as unreachable.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// HTTP status for a cluster that needs no recovery.
const CONFLICT: u16 = 409;

/// The plan for an outage recovery.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RecoveryPlan {
    /// The servers of the current Raft configuration, sorted by name.
    pub servers: Vec<PlannedServer>,
    /// Risks of this choice of survivors.
    pub warnings: Vec<String>,
    /// Path of `peers.json` on this server.
    pub path: String,
    /// Contents of `peers.json`.
    pub contents: String,
}

/// A server of the current Raft configuration.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PlannedServer {
    /// Node ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Node name; empty if unknown.
    pub node: String,
    /// RPC address.
    pub address: String,
    /// Whether the server is a voter.
    pub voter: bool,
    /// Whether the server responded.
    pub reachable: bool,
    /// Term of its last log entry; 0 if it is unreachable.
    pub last_term: u64,
    /// Index of its last log entry; 0 if it is unreachable.
    pub last_index: Index,
    /// Whether the server is part of the recovered cluster.
    pub survives: bool,
    /// Address of the leader that this server follows.
    #[serde(skip)]
    leader: String,
}

impl PlannedServer {
    fn has_log(&self) -> bool {
        self.last_index > 0
    }

    /// Orders logs as an election does.
    fn log_position(&self) -> (u64, Index) {
        (self.last_term, self.last_index)
    }

    /// Returns the node name, or the ID if the name is unknown.
    pub fn name(&self) -> &str {
        if self.node.is_empty() { &self.id } else { &self.node }
    }
}

impl Server {
    /// Plans a recovery in which `survivors` (node names or IDs) form the cluster, and writes
    /// `peers.json` if `write` is set. A plan without `survivors` proposes the reachable servers.
    ///
    /// # Errors
    /// Returns an error if the token lacks `operator:write`, the cluster has a leader or can elect
    /// one, or the survivors are invalid.
    pub fn recover_outage<'a>(
        &'a self,
        token: &'a str,
        survivors: &'a [&'a str],
        write: bool,
    ) -> BoxFuture<'a, Result<RecoveryPlan>> {
        Box::pin(async move {
            self.resolve(token).await?.check(Resource::Operator, Access::Write, "")?;
            if write && survivors.is_empty() {
                return Err(Error::bad_request("the surviving servers must be specified"));
            }
            let (_, peers) = self.raft().configuration();
            let mut servers = join_all(peers.iter().map(|peer| self.probe_peer(peer))).await;
            servers.sort_by(|a, b| a.name().cmp(b.name()));
            let is_available = |id: &str| servers.iter().any(|server| server.id == id && server.has_log());
            require_outage(&servers, self.raft().is_quorum(is_available))?;
            mark_survivors(&mut servers, survivors, &self.config().node_id)?;
            let chosen = servers.iter().filter(|server| server.survives);
            let peers: Vec<Peer> = chosen
                .map(|server| Peer { id: server.id.clone(), address: server.address.clone(), voter: true })
                .collect();
            let file = self.raft().peers_file(&peers)?;
            let (path, contents) = (file.path.display().to_string(), file.contents.clone());
            if write {
                self.raft().write_peers_file(file).await?;
                tracing::warn!(
                    target: "agent.server.operator",
                    %path,
                    servers = %survivors.join(","),
                    "wrote peers.json: the next start replaces the Raft configuration",
                );
            }
            Ok(RecoveryPlan { warnings: warnings(&servers), servers, path, contents })
        })
    }

    async fn probe_peer(&self, peer: &Peer) -> PlannedServer {
        let (config, raft) = (self.config(), self.raft());
        let members = self.inner.directory.servers();
        let mut server = PlannedServer {
            id: peer.id.clone(),
            node: members.get(&peer.id).map(|member| member.name.clone()).unwrap_or_default(),
            address: self.address_of(peer),
            voter: peer.voter,
            ..PlannedServer::default()
        };
        if peer.id == config.node_id {
            return PlannedServer {
                node: config.node_name.clone(),
                address: config.address.to_string(),
                reachable: true,
                last_term: raft.last_log_term(),
                last_index: raft.last_log_index(),
                leader: self.leader_address(),
                ..server
            };
        }
        let Ok(address) = server.address.parse::<std::net::SocketAddr>() else { return server };
        // A replacement at the same address must not respond on behalf of the lost server.
        let mut others = members.values().filter(|member| member.id != peer.id && member.status.is_active());
        if others.any(|member| member.server_address() == Some(address)) {
            return server;
        }
        let probe = async {
            let stats = self.connections().call::<StatusRaftStats>(address, &Empty {}, PROBE_TIMEOUT).await.ok()?;
            let request = DcRequest { datacenter: config.datacenter.clone(), ..DcRequest::default() };
            Some((stats, self.connections().call::<StatusLeader>(address, &request, PROBE_TIMEOUT).await.ok()?))
        };
        if let Ok(Some((stats, leader))) = tokio::time::timeout(PROBE_TIMEOUT, probe).await {
            (server.reachable, server.leader) = (true, leader);
            (server.last_term, server.last_index) = (stats.last_term, stats.last_index);
        }
        server
    }
}

/// Rejects a recovery of a cluster that works or is about to.
fn require_outage(servers: &[PlannedServer], has_quorum: bool) -> Result<()> {
    // A leader that has lost its quorum still sends heartbeats at times, so its own report
    // overrides those of its followers.
    let deposed = |leader: &str| {
        servers.iter().any(|server| server.address == leader && server.reachable && server.leader.is_empty())
    };
    if let Some(server) = servers.iter().find(|server| !server.leader.is_empty() && !deposed(&server.leader)) {
        let message = format!(
            "the cluster has a leader at {}, according to {}; use `operator raft remove-peer` to remove a server",
            server.leader,
            server.name()
        );
        return Err(Error::with_status(CONFLICT, message));
    }
    let voters = servers.iter().filter(|server| server.voter);
    let (total, available) = (voters.clone().count(), voters.filter(|server| server.has_log()).count());
    if has_quorum {
        let message = format!("{available} of {total} voters are reachable, which is a quorum; wait for the election");
        return Err(Error::with_status(CONFLICT, message));
    }
    Ok(())
}

/// Marks the survivors.
fn mark_survivors(servers: &mut [PlannedServer], survivors: &[&str], local_id: &str) -> Result<()> {
    if !servers.iter().any(|server| server.id == local_id) {
        return Err(Error::bad_request("this server is not in the Raft configuration; use a server that has the data"));
    }
    if survivors.is_empty() {
        servers.iter_mut().for_each(|server| server.survives = server.has_log());
    }
    for name in survivors {
        let mut matches = servers.iter_mut().filter(|server| server.id == *name || server.name() == *name);
        let problem = match (matches.next(), matches.next()) {
            (None, _) => "is not in the Raft configuration",
            (Some(_), Some(_)) => "is ambiguous; use the node ID",
            (Some(server), None) if server.reachable && !server.has_log() => {
                "has no Raft log; add it after the recovery"
            }
            (Some(server), None) => {
                server.survives = true;
                continue;
            }
        };
        return Err(Error::bad_request(format!("server {name:?} {problem}")));
    }
    if !servers.iter().any(|server| server.id == local_id && server.survives) {
        return Err(Error::bad_request("the surviving servers must include this server"));
    }
    Ok(())
}

fn warnings(servers: &[PlannedServer]) -> Vec<String> {
    let survivor_logs =
        || servers.iter().filter(|server| server.survives && server.reachable).map(PlannedServer::log_position);
    let mut warnings = Vec::new();
    for server in servers {
        let problem = match (server.survives, server.reachable) {
            (true, false) => "is not reachable. The recovered cluster may need it to elect a leader",
            (false, true) if Some(server.log_position()) > survivor_logs().max() => {
                "has a newer log than any survivor. Its latest writes will be lost"
            }
            (false, true) => "is running but does not survive. Stop it and empty its data directory",
            _ => continue,
        };
        warnings.push(format!("{} {problem}.", server.name()));
    }
    if survivor_logs().min() != survivor_logs().max() {
        let warning = "The logs of the survivors differ, and each one commits its own, so their states can diverge. Choose \
                       only servers with the newest log, and add the others afterwards with empty data directories.";
        warnings.push(warning.to_owned());
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Voters `s1`, `s2` and so on with these last indexes; `None` is unreachable.
    fn servers(indexes: &[Option<Index>]) -> Vec<PlannedServer> {
        let server = |(number, index): (usize, &Option<Index>)| PlannedServer {
            id: format!("id{}", number + 1),
            node: format!("s{}", number + 1),
            voter: true,
            reachable: index.is_some(),
            last_index: index.unwrap_or(0),
            ..PlannedServer::default()
        };
        indexes.iter().enumerate().map(server).collect()
    }

    #[test]
    fn recovery_requires_a_lost_quorum() {
        assert!(require_outage(&servers(&[Some(9), Some(9), None]), true).unwrap_err().message.contains("quorum"));
        let mut wiped = servers(&[Some(9), Some(0), None]);
        require_outage(&wiped, false).unwrap();
        wiped[1].leader = "127.0.0.3:8300".into();
        assert!(require_outage(&wiped, false).unwrap_err().message.contains("has a leader"));
        wiped[0].address = wiped[1].leader.clone();
        require_outage(&wiped, false).expect("the leader itself reports that it has no quorum");
    }

    #[test]
    fn survivors_are_validated_and_risks_reported() {
        let plan = |survivors: &[&str]| {
            let mut servers = servers(&[Some(7), Some(9), Some(0), None, None]);
            mark_survivors(&mut servers, survivors, "id1")
                .map_or_else(|error| error.message, |()| warnings(&servers).join("\n"))
        };
        for (survivors, expected) in [
            (&["s2"][..], "must include this server"),
            (&["s1", "s9"], "\"s9\" is not in the Raft configuration"),
            (&["s1", "s3"], "\"s3\" has no Raft log"),
            (&["id1"], "s2 has a newer log"),
            (&["s1", "s4"], "s4 is not reachable"),
            (&[], "logs of the survivors differ"),
        ] {
            assert!(plan(survivors).contains(expected), "{survivors:?}: {}", plan(survivors));
        }
    }
}
