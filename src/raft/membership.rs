//! Raft membership changes, one server at a time, and leadership transfer.

use super::engine::ServerNode;
use super::{LEADERSHIP_LOST, Metrics, Peer, Raft, parse_id, write_error};
use futures::future::BoxFuture;
use openraft::ChangeMembers;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError as EngineError};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::MutexGuard;
use tokio::time::Instant;
use tribune_types::Error;
use uuid::Uuid;

/// How long a configuration change waits for the previous one, and the poll interval.
const CHANGE_LIMIT: (Duration, Duration) = (Duration::from_secs(10), Duration::from_millis(50));

/// Minimum timeout for a leadership transfer.
const MIN_TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns whether more than half of `voters` are `selected`.
pub(crate) fn is_majority(voters: &BTreeSet<Uuid>, selected: impl Fn(&Uuid) -> bool) -> bool {
    voters.iter().filter(|id| selected(id)).count() > voters.len() / 2
}

impl Raft {
    /// Returns whether there are voters and `predicate` is true for each voter set. There are two
    /// sets during a joint consensus, and one otherwise.
    pub(crate) fn all_voter_sets(&self, predicate: impl Fn(&BTreeSet<Uuid>) -> bool) -> bool {
        self.metrics(|metrics| {
            let sets = metrics.membership_config.get_joint_config();
            !sets.is_empty() && sets.iter().all(&predicate)
        })
    }

    /// Returns whether the `selected` node IDs are a quorum. While the voters are changing, that
    /// takes a majority of both the old and the new set (Raft paper, section 6).
    pub fn is_quorum(&self, selected: impl Fn(&str) -> bool) -> bool {
        self.all_voter_sets(|voters| is_majority(voters, |id| selected(&id.to_string())))
    }

    /// Returns whether a server votes, and is not in the middle of being promoted or removed.
    pub fn is_full_voter(&self, id: &str) -> bool {
        parse_id(id).is_ok_and(|id| self.all_voter_sets(|voters| voters.contains(&id)))
    }

    /// Returns whether a server has responded to this leader within the election timeout.
    pub fn responded_recently(&self, id: &str) -> bool {
        self.peer_contacts().get(id).is_some_and(|silence| *silence < self.0.config.election_limit())
    }

    /// Waits briefly until a majority of the voters other than `removed` responds. Without one the
    /// removal could not be committed, and would block every other write.
    async fn require_quorum_without(&self, removed: Uuid) -> Result<(), Error> {
        let deadline = Instant::now() + self.0.config.lease();
        loop {
            let voters: BTreeSet<Uuid> =
                self.metrics(|metrics| metrics.membership_config.voter_ids().filter(|id| *id != removed).collect());
            let responds = |id: &Uuid| *id == self.0.id || self.responded_recently(&id.to_string());
            // openraft reports the other cases more precisely.
            if voters.is_empty() || !self.is_leader() || is_majority(&voters, responds) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(Error::new(format!(
                    "failed to remove server {removed}: too few of the other voters respond to keep a quorum; remove the \
                     failed servers first"
                )));
            }
            tokio::time::sleep(CHANGE_LIMIT.1).await;
        }
    }

    /// Removes a server from the configuration.
    ///
    /// # Errors
    /// Returns an error if the server is unknown, this server is not the leader, or the remaining
    /// voters would have no quorum.
    pub fn remove_peer<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let unknown = || Error::new(format!("id {id:?} was not found in the Raft configuration"));
            let changing = self.0.changing.lock().await;
            let peer = self.configuration().1.into_iter().find(|peer| peer.id == id).ok_or_else(unknown)?;
            self.remove_locked(&changing, &peer).await
        })
    }

    /// Removes a server while the caller holds the lock for configuration changes.
    pub(crate) async fn remove_locked(&self, changing: &MutexGuard<'_, ()>, peer: &Peer) -> Result<(), Error> {
        let id = parse_id(&peer.id)?;
        if peer.voter {
            self.require_quorum_without(id).await?;
        }
        let ids = BTreeSet::from([id]);
        let change = if peer.voter { ChangeMembers::RemoveVoters(ids) } else { ChangeMembers::RemoveNodes(ids) };
        self.change_locked(changing, change).await?;
        self.0.peers.remove(&peer.id);
        Ok(())
    }

    /// Adds a server, or updates its address. It becomes a voter only once it has been admitted and
    /// has replicated the current configuration.
    pub fn add_peer<'a>(&'a self, id: &'a str, address: &'a str, voter: bool) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let uuid = parse_id(id)?;
            let node = ServerNode { address: address.to_owned() };
            match self.configuration().1.into_iter().find(|peer| peer.id == id) {
                None => self.change(ChangeMembers::AddNodes(BTreeMap::from([(uuid, node)]))).await?,
                Some(peer) if peer.address != address => {
                    self.change(ChangeMembers::SetNodes(BTreeMap::from([(uuid, node)]))).await?;
                }
                Some(_) => {}
            }
            let is_voter = self.configuration().1.iter().any(|peer| peer.id == id && peer.voter);
            match (voter, is_voter) {
                (true, false) => self.promote(uuid).await,
                _ => Ok(()),
            }
        })
    }

    async fn promote(&self, id: Uuid) -> Result<(), Error> {
        let caught_up = |metrics: &Metrics| {
            let replicated = metrics.replication.as_ref().and_then(|replication| *replication.get(&id)?);
            replicated >= *metrics.membership_config.log_id()
        };
        let behind = || Error::new(format!("server {id} has not caught up with the Raft log"));
        // The admission needs the lock, so the wait comes first.
        let wait = self.0.engine.wait(Some(self.0.config.election_limit() * 2));
        wait.metrics(caught_up, "promotion").await.map_err(|_| behind())?;
        let changing = self.0.changing.lock().await;
        if !self.metrics(caught_up) || self.is_excluded(&id.to_string()) {
            return Err(behind());
        }
        self.change_locked(&changing, ChangeMembers::AddVoterIds(BTreeSet::from([id]))).await
    }

    /// Completes a joint consensus change that an earlier leader started.
    pub fn finish_change(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            if self.metrics(|metrics| metrics.membership_config.membership().get_joint_config().len() < 2) {
                return Ok(());
            }
            self.change(ChangeMembers::AddVoterIds(BTreeSet::new())).await
        })
    }

    /// Changes the configuration, after any change in progress.
    pub(crate) async fn change(&self, change: ChangeMembers<Uuid, ServerNode>) -> Result<(), Error> {
        self.change_locked(&self.0.changing.lock().await, change).await
    }

    /// Changes the configuration while the caller holds the lock for that.
    pub(crate) async fn change_locked(
        &self,
        _changing: &MutexGuard<'_, ()>,
        change: ChangeMembers<Uuid, ServerNode>,
    ) -> Result<(), Error> {
        let (limit, interval) = CHANGE_LIMIT;
        let deadline = Instant::now() + limit;
        loop {
            let changing = self.0.engine.change_membership(change.clone(), false);
            let changed = tokio::select! {
                changed = changing => changed,
                () = self.deposed() => return Err(Error::new(LEADERSHIP_LOST)),
            };
            match changed {
                Err(EngineError::APIError(ClientWriteError::ChangeMembershipError(
                    ChangeMembershipError::InProgress(_),
                ))) if Instant::now() < deadline => tokio::time::sleep(interval).await,
                changed => return changed.map(drop).map_err(write_error),
            }
        }
    }

    /// Transfers leadership to the given server, or to the most up-to-date voter.
    pub fn transfer_leader<'a>(&'a self, id: Option<&'a str>) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if !self.is_leader() {
                return Err(Error::new("cannot transfer leadership: not the leader"));
            }
            let target = self.metrics(|metrics| {
                let voters: BTreeSet<Uuid> = metrics.membership_config.voter_ids().collect();
                let replication = metrics.replication.iter().flatten();
                let others = replication.filter(|(peer, _)| {
                    **peer != self.0.id && voters.contains(peer) && !self.is_excluded(&peer.to_string())
                });
                match id {
                    Some(id) => others.map(|(peer, _)| *peer).find(|peer| peer.to_string() == id),
                    None => others.max_by_key(|(_, stored)| **stored).map(|(peer, _)| *peer),
                }
            });
            let target = target.ok_or_else(|| Error::new("cannot find peer"))?;
            let term = self.metrics(|metrics| metrics.current_term);
            // Stop serving lease reads: votes for a leadership transfer do not wait for the lease
            // to expire.
            self.0.transfer_term.fetch_max(term, Ordering::AcqRel);
            self.0.engine.trigger().transfer_leader(target).await.map_err(|error| Error::new(error.to_string()))?;
            let limit = (self.0.config.election_limit() * 2).max(MIN_TRANSFER_TIMEOUT);
            let elected = |metrics: &Metrics| metrics.current_term > term && metrics.current_leader.is_some();
            match self.0.engine.wait(Some(limit)).metrics(elected, "leadership transfer").await {
                Ok(metrics) if metrics.current_leader == Some(target) => Ok(()),
                Ok(metrics) if metrics.current_leader == Some(self.0.id) => {
                    Err(Error::new("leadership was not taken over"))
                }
                Ok(_) if id.is_none() => Ok(()),
                Ok(_) => Err(Error::new("leadership went to another server")),
                Err(_) => Err(Error::new("leadership transfer timeout")),
            }
        })
    }
}
