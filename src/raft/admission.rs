//! Admission of servers that have no Raft state.
//!
//! An empty server cannot know whether it is new or has lost its disk, so it neither votes nor
//! stores entries until another server admits it. An admission quotes the nonce that the empty
//! server has reported, which proves that it was decided after the disk was lost. There are three
//! ways to get one:
//!
//! - [`Raft::bootstrap`] admits the servers of a new cluster.
//! - A leader admits a learner after committing an entry without its help. It first removes an
//!   empty voter and adds it again as a learner.
//! - If no leader can be elected without the empty voters, a voter admits them only if its own log
//!   provably has every committed entry. Otherwise the cluster waits for the operator.
//!
//! The same task removes peers of other clusters, and gives an upgraded cluster its ID.

use super::codec::{Request, Response};
use super::engine::{LogId, ServerNode, term_of};
use super::identity::{Fence, Identity, LogTopic, RESERVATION_TTL, derive_cluster_id, display_id};
use super::membership::is_majority;
use super::peers::Fault;
use super::{LEADERSHIP_LOST, Metrics, Peer, Raft, parse_id, write_error};
use futures::future::{BoxFuture, join_all, try_join_all};
use openraft::ChangeMembers;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tribune_types::{Error, Result};
use uuid::Uuid;

/// Interval between attempts to repair a peer.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Interval at which the leader of a cluster without an ID checks whether all peers are upgraded.
const UPGRADE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Time within which a bootstrap must finish, so that its reservations are still valid.
const BOOTSTRAP_TIMEOUT: Duration = RESERVATION_TTL.saturating_sub(Duration::from_secs(2));

/// Number of election timeouts without a leader after which the operator is notified.
const ELECTIONS_BEFORE_ERROR: u32 = 3;

/// Whether a server can be added to this cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Affiliation {
    /// The server is empty or has the ID of this cluster.
    Compatible,
    /// The server has no cluster ID to compare: it runs an older version, or its data is from one.
    Unknown,
    /// The server belongs to another cluster.
    Foreign,
}

fn unexpected_response(peer: &Peer) -> Error {
    Error::new(format!("unexpected response from server {}", peer.id))
}

impl Raft {
    /// Creates a cluster of the voters among `peers`, which must include this server. Does nothing
    /// if this server has Raft state.
    ///
    /// All `peers` are reserved first, in the order of their IDs, so at most one of several
    /// concurrent attempts with a server in common succeeds. This server's first entry is the
    /// commit point: until then no server has a log, and any of them can start over.
    ///
    /// # Errors
    /// Returns an error if a peer is unreachable, has Raft state, or is reserved for another
    /// bootstrap.
    pub fn bootstrap<'a>(&'a self, peers: &'a [Peer]) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            if self.has_state().await {
                return Ok(());
            }
            let (started, before) = (Instant::now(), self.0.local.get());
            let peers: BTreeMap<Uuid, &Peer> =
                peers.iter().map(|peer| Ok((parse_id(&peer.id)?, peer))).collect::<Result<_>>()?;
            let mut cluster = Some(tribune_env::uuid());
            let mut reserved = Vec::new();
            for (id, peer) in &peers {
                let response = match *id == self.0.id {
                    true => Some(self.handle_reserve(self.0.id)),
                    false => self.control(peer, Request::Reserve).await?,
                };
                match response {
                    Some(Response::Empty { nonce }) if peer.voter && *id != self.0.id => reserved.push((*peer, nonce)),
                    Some(Response::Empty { .. }) => {}
                    // That server has bootstrapped with this one, whose first entry is on its way.
                    Some(Response::Member { cluster: Some(id), .. }) if before.cluster == Some(id) => return Ok(()),
                    Some(Response::Failed(message)) => return Err(Error::new(message)),
                    Some(_) => return Err(Error::new(format!("server {id} already belongs to a cluster"))),
                    // The cluster gets its ID when this server has been upgraded.
                    None => cluster = None,
                }
            }
            try_join_all(reserved.iter().map(|(peer, nonce)| self.admit(peer, *nonce, cluster, Fence::default())))
                .await?;
            let lock = self.0.local.lock().await;
            if self.has_log() || self.0.local.get() != before {
                return Err(Error::new("this server was admitted to a cluster in the meantime"));
            }
            if peers.len() > 1 && started.elapsed() > BOOTSTRAP_TIMEOUT {
                return Err(Error::new("timed out reserving the other servers"));
            }
            self.store_identity(&lock, Identity { cluster, ..Identity::default() }).await?;
            let voters = peers.iter().filter(|(_, peer)| peer.voter);
            let nodes: BTreeMap<Uuid, ServerNode> =
                voters.map(|(id, peer)| (*id, ServerNode { address: peer.address.clone() })).collect();
            self.0.engine.initialize(nodes).await.map_err(|error| Error::new(error.to_string()))?;
            self.note_log_progress();
            tracing::info!(target: "agent.server.raft", cluster_id = %display_id(cluster), "bootstrapped a new cluster");
            Ok(())
        })
    }

    /// Queries a server before it is added. Both servers log it if their clusters differ.
    ///
    /// # Errors
    /// Returns an error if the server is unreachable.
    pub fn affiliation<'a>(&'a self, peer: &'a Peer) -> BoxFuture<'a, Result<Affiliation>> {
        Box::pin(async move {
            match self.control(peer, Request::Probe).await? {
                Some(Response::Empty { .. } | Response::Member { cluster: Some(_), .. }) => Ok(Affiliation::Compatible),
                Some(Response::Member { cluster: None, .. }) | None => Ok(Affiliation::Unknown),
                Some(Response::Foreign { cluster }) => {
                    self.0.peers.log_foreign(peer, cluster);
                    Ok(Affiliation::Foreign)
                }
                Some(_) => Err(unexpected_response(peer)),
            }
        })
    }

    /// Returns whether a peer is known to be empty, to have lost entries, or to belong to another
    /// cluster. Such a peer does not count towards any quorum.
    pub fn is_excluded(&self, id: &str) -> bool {
        self.0.peers.fault(id).is_some()
    }

    async fn control(&self, peer: &Peer, request: Request) -> Result<Option<Response>> {
        let response = self.0.peers.control(peer, request).await;
        response.map_err(|error| Error::new(format!("failed to query server {}: {error}", peer.id)))
    }

    async fn admit(&self, peer: &Peer, nonce: Uuid, cluster: Option<Uuid>, fence: Fence) -> Result<()> {
        match self.control(peer, Request::Admit { nonce, cluster, fence }).await? {
            Some(Response::Admitted) => {
                self.0.peers.set_fault(&peer.id, None);
                Ok(())
            }
            _ => Err(unexpected_response(peer)),
        }
    }

    fn other_peers(&self) -> Vec<Peer> {
        let local_id = self.id();
        self.configuration().1.into_iter().filter(|peer| peer.id != local_id).collect()
    }

    /// Stores the ID of an upgraded cluster, unless this server has one.
    async fn adopt_cluster_id(&self, cluster: Uuid) -> Result<()> {
        let lock = self.0.local.lock().await;
        let identity = self.0.local.get();
        if identity.cluster.is_none() && self.has_log() {
            self.store_identity(&lock, Identity { cluster: Some(cluster), ..identity }).await?;
            tracing::info!(target: "agent.server.raft", cluster_id = %cluster, "stored the cluster ID");
        }
        Ok(())
    }

    /// Gives a leader without a cluster ID the one that a peer has, or a new one if every peer is
    /// upgraded and confirms that it has none. Followers take it from the leader's next heartbeat.
    async fn assign_cluster_id(&self) -> Result<()> {
        let membership = self.metrics(|metrics| metrics.membership_config.clone());
        let peers = self.other_peers();
        let mut unanimous = true;
        for response in join_all(peers.iter().map(|peer| self.control(peer, Request::Probe))).await {
            match response {
                Ok(Some(Response::Member { cluster: Some(cluster), .. })) => {
                    return self.adopt_cluster_id(cluster).await;
                }
                Ok(Some(Response::Member { .. })) => {}
                _ => unanimous = false,
            }
        }
        let unchanged = self.metrics(|metrics| metrics.membership_config.log_id() == membership.log_id());
        if unanimous && unchanged && self.has_lease() {
            self.adopt_cluster_id(derive_cluster_id(&membership)).await?;
        }
        Ok(())
    }

    /// On the leader, readmits a peer that is empty or has lost entries, or removes a foreign one.
    async fn repair(&self, id: &str, fault: Fault) -> Result<()> {
        let find = || self.other_peers().into_iter().find(|peer| peer.id == id);
        let Some(peer) = find() else { return Ok(()) };
        let (fault, nonce) = match self.control(&peer, Request::Probe).await? {
            Some(Response::Empty { nonce }) => (Fault::Empty, Some(nonce)),
            Some(Response::Foreign { .. }) => (Fault::Foreign, None),
            _ if fault == Fault::Reverted => (fault, None),
            _ => {
                self.0.peers.set_fault(id, None);
                return Ok(());
            }
        };
        // A change of the configuration that cannot be committed would block all later ones.
        timeout(self.0.config.election_limit(), self.confirm_leadership()).await.map_err(|_| Error::no_leader())??;
        let membership_lock = self.0.changing.lock().await;
        let Some(peer) = find() else { return Ok(()) };
        let uuid = parse_id(id)?;
        if fault == Fault::Foreign {
            tracing::warn!(target: "agent.server.raft", %id, "removing a server that belongs to another cluster");
            return self.remove_locked(&membership_lock, &peer).await;
        }
        // Removing a server is also what resets openraft's record of how far its log is.
        if peer.voter || self.0.peers.acknowledged(id, self.term()).is_some() {
            tracing::warn!(
                target: "agent.server.raft",
                %id,
                reason = %fault,
                "server has lost its Raft state, adding it again as a non-voter",
            );
            self.remove_locked(&membership_lock, &peer).await?;
            let node = ServerNode { address: peer.address.clone() };
            self.change_locked(&membership_lock, ChangeMembers::AddNodes(BTreeMap::from([(uuid, node)]))).await?;
        }
        let Some(nonce) = nonce else {
            self.0.peers.set_fault(id, None);
            return Ok(());
        };
        let last = self.commit_without(uuid).await?;
        self.admit(&peer, nonce, self.0.local.get().cluster, Fence { term: term_of(&last), last: Some(last) }).await
    }

    /// Commits an entry under a configuration in which `id` does not vote. From then on no vote or
    /// acknowledgement that the server has given earlier can decide anything.
    async fn commit_without(&self, id: Uuid) -> Result<LogId> {
        let entry = tokio::select! {
            written = self.0.engine.write_blank() => written.map_err(write_error)?.log_id,
            () = self.deposed() => return Err(Error::new(LEADERSHIP_LOST)),
        };
        let wait = self.0.engine.wait(Some(self.0.config.election_limit()));
        let applied = wait.metrics(|metrics: &Metrics| metrics.last_applied >= Some(entry), "admission").await;
        let membership = applied.map_err(|error| Error::new(error.to_string()))?.membership_config;
        if *membership.log_id() > Some(entry) || membership.voter_ids().any(|voter| voter == id) {
            return Err(Error::new("the Raft configuration changed in the meantime"));
        }
        Ok(entry)
    }

    /// Returns whether every quorum includes this server, so that it has every committed entry.
    fn is_in_every_quorum(&self) -> bool {
        self.all_voter_sets(|voters| voters.len() <= 2 && voters.contains(&self.0.id))
    }

    /// Returns whether the voters outside `empty` cannot form a quorum, although every quorum
    /// includes one of them. Nothing can be committed then, and nothing committed has been lost.
    fn is_blocked_but_intact(&self, empty: &[&str]) -> bool {
        let is_empty = |id: &Uuid| empty.contains(&id.to_string().as_str());
        let intact = self.all_voter_sets(|voters| !is_majority(voters, is_empty));
        intact && !self.is_quorum(|id| !empty.contains(&id))
    }

    /// Admits empty voters without a leader, if no committed entry can be lost by it. That requires
    /// the newest log of all voters, and either that [`Raft::is_blocked_but_intact`] holds or that
    /// nothing was written since the bootstrap or the recovery with `peers.json`. Returns whether
    /// it did.
    pub(crate) async fn admit_without_leader(&self) -> Result<bool> {
        let identity = self.0.local.get();
        let Some(last) = self.0.log.last().filter(|_| !self.0.local.is_behind_fence()) else { return Ok(false) };
        let in_every_quorum = self.is_in_every_quorum();
        let voters: Vec<Peer> = self.other_peers().into_iter().filter(|peer| peer.voter).collect();
        let responses = try_join_all(voters.iter().map(|peer| self.control(peer, Request::Probe))).await?;
        let (mut empty, mut term) = (Vec::new(), self.term());
        for (peer, response) in voters.iter().zip(responses) {
            match response {
                Some(Response::Empty { nonce }) => empty.push((peer, nonce)),
                Some(Response::Member { .. }) | None
                    if in_every_quorum && self.0.peers.fault(&peer.id) == Some(Fault::Reverted) =>
                {
                    return self.rewind_replication(peer).await;
                }
                Some(Response::Member { term: their_term, last: their_last, .. }) if their_last <= Some(last) => {
                    term = term.max(their_term);
                }
                None if last.index == 0 => {}
                _ => return Ok(false),
            }
        }
        let unwritten = last.index == 0 || identity.recovered_at == Some(last);
        let ids: Vec<&str> = empty.iter().map(|(peer, _)| peer.id.as_str()).collect();
        if !unwritten && !self.is_blocked_but_intact(&ids) {
            return Ok(false);
        }
        // The fence must not refer to an entry that this server could lose in a crash.
        self.0.log.clone().synced().await?;
        if empty.is_empty() || self.0.log.last() != Some(last) {
            return Ok(false);
        }
        // The next term forces an election, which discards what a leader knew about these logs.
        let fence = Fence { term: term.max(self.term()) + 1, last: Some(last) };
        for (peer, nonce) in empty {
            tracing::warn!(
                target: "agent.server.raft",
                id = %peer.id,
                "admitting a voter without Raft state, because this server has every committed entry",
            );
            self.admit(peer, nonce, identity.cluster, fence).await?;
        }
        Ok(true)
    }

    /// Replicates from the start to the only other voter, which cannot be removed without itself.
    async fn rewind_replication(&self, peer: &Peer) -> Result<bool> {
        let allowed = self.0.engine.trigger().allow_next_revert(&parse_id(&peer.id)?, true).await;
        self.0.peers.remove(&peer.id);
        Ok(allowed.is_ok_and(|allowed| allowed.is_ok()))
    }
}

/// Repairs peers and maintains the cluster ID until the server stops.
pub(crate) async fn run(raft: Raft) {
    let work = async {
        let mut leaderless_since = None;
        loop {
            maintain_cluster_id(&raft).await;
            if repair_peers(&raft, &mut leaderless_since).await {
                sleep(RETRY_INTERVAL).await;
            } else if raft.has_log() && raft.0.local.get().cluster.is_none() {
                let _ = timeout(UPGRADE_POLL_INTERVAL, raft.0.local.wake.notified()).await;
            } else {
                raft.0.local.wake.notified().await;
            }
        }
    };
    tokio::select! {
        biased;
        () = raft.stopped() => {}
        () = work => {}
    }
}

async fn maintain_cluster_id(raft: &Raft) {
    let result = match raft.0.local.take_offer() {
        Some(cluster) => raft.adopt_cluster_id(cluster).await,
        None if raft.0.local.get().cluster.is_none() && raft.is_leader() => raft.assign_cluster_id().await,
        None => Ok(()),
    };
    if let Err(error) = result {
        tracing::warn!(target: "agent.server.raft", %error, "failed to store the cluster ID");
    }
}

/// Makes one attempt for every faulty peer. Returns whether there were any.
async fn repair_peers(raft: &Raft, leaderless_since: &mut Option<Instant>) -> bool {
    let fault_of = |peer: Peer| raft.0.peers.fault(&peer.id).map(|fault| (peer, fault));
    let faulty: Vec<(Peer, Fault)> = raft.other_peers().into_iter().filter_map(fault_of).collect();
    if faulty.is_empty() || raft.leader().is_some() {
        *leaderless_since = None;
        for (peer, fault) in &faulty {
            if !raft.is_leader() {
                raft.0.peers.set_fault(&peer.id, None);
            } else if let Err(error) = raft.repair(&peer.id, *fault).await {
                tracing::debug!(target: "agent.server.raft", id = %peer.id, %error, "failed to admit a server");
            }
        }
        return !faulty.is_empty();
    }
    let admitted = raft.admit_without_leader().await.unwrap_or_else(|error| {
        tracing::debug!(target: "agent.server.raft", %error, "failed to admit servers without a leader");
        false
    });
    let voters: Vec<&str> = faulty.iter().filter(|(peer, _)| peer.voter).map(|(peer, _)| peer.id.as_str()).collect();
    let waited = leaderless_since.get_or_insert_with(Instant::now).elapsed();
    let overdue = waited > raft.0.config.election_limit() * ELECTIONS_BEFORE_ERROR;
    if !admitted && overdue && !voters.is_empty() && raft.0.local.should_log(LogTopic::NoQuorum) {
        tracing::error!(
            target: "agent.server.raft",
            servers = %voters.join(","),
            "no quorum without voters that have lost their Raft state; start the other voters, or recover with \
             peers.json if they are lost",
        );
    }
    true
}
