//! The cluster ID, and the rules that decide which Raft requests this server handles.
//!
//! Raft assumes that a server never loses its vote or its log, and that all logs descend from one
//! first entry. A replaced disk breaks the first assumption, and a second bootstrap breaks the
//! other. Two rules restore them:
//!
//! - Every request carries a [`Stamp`] with the sender's cluster ID, and a mismatch is rejected.
//! - A server with an empty log handles no request until it is admitted (see [`super::admission`]).
//!   The admission sets a [`Fence`] that replaces the promises the server may have forgotten.
//!
//! Both are part of the [`Identity`], which is stored with the log and disappears with it.

use super::Raft;
use super::archive::Sha256;
use super::codec::{self, Request, Response};
use super::engine::{LogId, Membership, StoredMembership, Vote};
use super::start::HEARTBEAT;
use bytes::BufMut;
use openraft::impls::leader_id_std::LeaderId;
use openraft::raft::VoteResponse;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{MutexGuard, Notify, watch};
use tokio::time::Instant;
use uuid::{Builder, Uuid, Variant, Version};

/// How long an empty server stays reserved for the server that is bootstrapping a cluster with it.
pub(crate) const RESERVATION_TTL: Duration = Duration::from_secs(8);

/// Minimum interval between two log messages on the same [`LogTopic`].
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// Maximum number of throttled log messages in one [`LOG_INTERVAL`].
const MAX_LOG_MESSAGES: usize = 32;

/// The subject of a throttled log message.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LogTopic {
    /// This server rejected a request from the given server.
    Rejected(Uuid),
    /// The given server rejected a request from this server.
    RejectedBy(Uuid),
    /// There is no quorum without the empty voters.
    NoQuorum,
}

/// The membership data that a server stores next to its vote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Identity {
    /// `None` while the cluster has servers of a version without cluster IDs.
    pub cluster: Option<Uuid>,
    /// Set by an admission.
    pub fence: Option<Fence>,
    /// The last entry at the time of the latest recovery with `peers.json`.
    pub recovered_at: Option<LogId>,
}

/// An upper bound for everything that a server may have promised before it lost its disk.
///
/// An old configuration can still list the server as a voter: on a lagging peer, or in its own log
/// while it replays the history. The fence keeps it from electing a leader that lacks committed
/// entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Fence {
    /// Requests of earlier terms are rejected.
    pub term: u64,
    /// No candidate with an older log gets a vote, and that includes the server itself.
    pub last: Option<LogId>,
}

/// Identifies the sender of a request. Versions without cluster IDs send none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub server: Uuid,
    pub cluster: Option<Uuid>,
}

/// Returns the ID for a cluster that was bootstrapped without one.
///
/// It is derived from the configuration, so that an old and a new leader that assign it
/// concurrently agree. Its UUID version distinguishes it from the random ID of a bootstrap.
pub(crate) fn derive_cluster_id(membership: &StoredMembership) -> Uuid {
    let mut input = Vec::new();
    codec::put_optional_log_id(&mut input, membership.log_id().as_ref());
    membership.nodes().for_each(|(id, _)| input.put_u128(id.as_u128()));
    hash_to_uuid(&input, Version::Custom)
}

/// Returns the ID of a cluster that `peers.json` has reduced to `survivors`. Every survivor derives
/// the same one, and it keeps the UUID version of `cluster`.
pub(crate) fn successor_cluster_id(cluster: Uuid, survivors: &Membership) -> Uuid {
    let mut input = cluster.as_bytes().to_vec();
    survivors.nodes().for_each(|(id, _)| input.put_u128(id.as_u128()));
    hash_to_uuid(&input, cluster.get_version().unwrap_or(Version::Random))
}

fn hash_to_uuid(input: &[u8], version: Version) -> Uuid {
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&Sha256::digest(input)[..16]);
    Builder::from_bytes(bytes).with_variant(Variant::RFC4122).with_version(version).into_uuid()
}

/// The identity of the local server, shared between request handlers and outgoing links.
pub(crate) struct LocalIdentity {
    pub server: Uuid,
    state: Mutex<State>,
    /// Held while the identity changes, and while a server with an empty log handles a request.
    changing: tokio::sync::Mutex<()>,
    /// The log is not empty, so the cluster ID is final. Never reset.
    has_log: AtomicBool,
    /// The log is older than the fence, and elections are disabled.
    behind_fence: AtomicBool,
    pub published: watch::Sender<Option<Uuid>>,
    /// Wakes [`super::admission::run`].
    pub wake: Notify,
}

struct State {
    identity: Identity,
    /// Changes with every start and every admission, so that a delayed admission is rejected.
    nonce: Uuid,
    /// The server that is bootstrapping a cluster with this one, and since when.
    reservation: Option<(Uuid, Instant)>,
    /// The ID that the leader of an upgraded cluster has sent, until it is stored.
    offered: Option<Uuid>,
    logged: BTreeMap<LogTopic, Instant>,
    /// When a cluster last addressed this empty server, or its predecessor, as a member.
    addressed_at: Option<Instant>,
}

impl LocalIdentity {
    /// Creates the local identity from the stored one and the last entry of the log.
    pub fn new(server: Uuid, identity: Identity, last: Option<LogId>) -> LocalIdentity {
        let state = State {
            identity,
            nonce: tribune_env::uuid(),
            reservation: None,
            offered: None,
            logged: BTreeMap::new(),
            addressed_at: None,
        };
        LocalIdentity {
            server,
            state: Mutex::new(state),
            changing: tokio::sync::Mutex::new(()),
            has_log: AtomicBool::new(false),
            behind_fence: AtomicBool::new(identity.is_behind_fence(last)),
            published: watch::Sender::new(None),
            wake: Notify::new(),
        }
    }

    pub fn get(&self) -> Identity {
        self.state.lock().identity
    }

    /// Returns the stamp for outgoing requests.
    pub fn stamp(&self) -> Stamp {
        Stamp { server: self.server, cluster: self.get().cluster }
    }

    pub fn is_behind_fence(&self) -> bool {
        self.behind_fence.load(Ordering::Acquire)
    }

    /// Takes the lock that [`Raft::store_identity`] requires.
    pub async fn lock(&self) -> MutexGuard<'_, ()> {
        self.changing.lock().await
    }

    /// Reserves this server for a bootstrap by `server`. Returns the other holder if there is one.
    pub fn reserve(&self, server: Uuid) -> Result<Uuid, Uuid> {
        let mut state = self.state.lock();
        match state.reservation {
            Some((holder, since)) if holder != server && since.elapsed() < RESERVATION_TTL => Err(holder),
            _ => {
                state.reservation = Some((server, Instant::now()));
                Ok(state.nonce)
            }
        }
    }

    /// Notes the cluster ID of a leader whose entries this server has accepted.
    pub fn offer(&self, cluster: Option<Uuid>) {
        let mut state = self.state.lock();
        if state.identity.cluster.is_none() && cluster.is_some() {
            state.offered = cluster;
            self.wake.notify_one();
        }
    }

    pub fn take_offer(&self) -> Option<Uuid> {
        self.state.lock().offered.take()
    }

    /// Returns whether the next log message on `topic` is due.
    pub fn should_log(&self, topic: LogTopic) -> bool {
        let logged = &mut self.state.lock().logged;
        logged.retain(|_, at| at.elapsed() < LOG_INTERVAL);
        let due = logged.len() < MAX_LOG_MESSAGES && !logged.contains_key(&topic);
        if due {
            logged.insert(topic, Instant::now());
        }
        due
    }
}

impl Identity {
    /// Returns whether a log that ends at `last` is older than the fence.
    pub fn is_behind_fence(&self, last: Option<LogId>) -> bool {
        self.fence.is_some_and(|fence| last < fence.last)
    }
}

/// Formats a cluster ID for a log field.
pub(crate) fn display_id(cluster: Option<Uuid>) -> String {
    cluster.map_or_else(|| "none".to_owned(), |cluster| cluster.to_string())
}

impl Raft {
    /// Returns whether this cluster got its ID at bootstrap. If so, a server that has Raft state
    /// but no cluster ID cannot be one of its members from before an upgrade.
    pub fn has_cluster_id_since_bootstrap(&self) -> bool {
        self.0.local.get().cluster.is_some_and(|cluster| cluster.get_version() != Some(Version::Custom))
    }

    /// Records that another server has tried to reach a member of its cluster at this address.
    pub fn note_addressed_as_member(&self) {
        self.0.local.state.lock().addressed_at = Some(Instant::now());
    }

    /// Returns the time within which a running cluster contacts each of its servers, even if it has
    /// just lost its leader.
    pub fn contact_interval(&self) -> Duration {
        self.0.config.election_limit() + 2 * HEARTBEAT
    }

    /// Returns whether a cluster has addressed this server as a member within the last
    /// [`Raft::contact_interval`]. An empty server must not bootstrap then: it has lost its disk.
    pub fn is_addressed_as_member(&self) -> bool {
        self.0.local.state.lock().addressed_at.is_some_and(|at| at.elapsed() < self.contact_interval())
    }

    /// Returns whether this server has an entry or a snapshot. Until then it holds no data, and
    /// can be admitted again, also to another cluster.
    pub(crate) fn has_log(&self) -> bool {
        let local = &self.0.local;
        if local.has_log.load(Ordering::Acquire) {
            return true;
        }
        let has_log = self.0.log.last().is_some() || self.0.snapshots.newest().is_some();
        if has_log {
            local.has_log.store(true, Ordering::Release);
            self.publish_cluster_id();
            local.wake.notify_one();
        }
        has_log
    }

    fn publish_cluster_id(&self) {
        let local = &self.0.local;
        let cluster = local.get().cluster;
        local.published.send_if_modified(|published| {
            let changed = published.is_none() && cluster.is_some();
            *published = published.or(cluster);
            changed
        });
    }

    /// Publishes the cluster ID and enables elections, as soon as the log is far enough for each.
    pub(crate) fn note_log_progress(&self) {
        let local = &self.0.local;
        if self.has_log() && local.is_behind_fence() && !local.get().is_behind_fence(self.0.log.last()) {
            local.behind_fence.store(false, Ordering::Release);
            self.0.engine.runtime_config().elect(true);
        }
    }

    /// Makes `identity` durable and puts it into effect.
    pub(crate) async fn store_identity(&self, _lock: &MutexGuard<'_, ()>, identity: Identity) -> io::Result<()> {
        let local = &self.0.local;
        self.0.log.save_identity(identity).await?;
        let behind = identity.is_behind_fence(self.0.log.last());
        self.0.engine.runtime_config().elect(!behind);
        {
            let mut state = local.state.lock();
            (state.identity, state.nonce) = (identity, tribune_env::uuid());
        }
        local.behind_fence.store(behind, Ordering::Release);
        if self.has_log() {
            self.publish_cluster_id();
        }
        Ok(())
    }

    /// Handles a reservation by a server that is bootstrapping a cluster.
    pub(crate) fn handle_reserve(&self, server: Uuid) -> Response {
        if self.has_log() {
            return self.member_status();
        }
        match self.0.local.reserve(server) {
            Ok(nonce) => Response::Empty { nonce },
            Err(holder) => Response::Failed(format!("server {holder} is already bootstrapping a cluster")),
        }
    }

    /// Handles an admission.
    pub(crate) async fn handle_admit(&self, nonce: Uuid, cluster: Option<Uuid>, fence: Fence) -> Response {
        let lock = self.0.local.lock().await;
        if self.has_log() || self.0.local.state.lock().nonce != nonce {
            return Response::Failed("the admission is out of date".to_owned());
        }
        if let Err(error) =
            self.store_identity(&lock, Identity { cluster, fence: Some(fence), recovered_at: None }).await
        {
            return Response::Failed(error.to_string());
        }
        tracing::info!(target: "agent.server.raft", cluster_id = %display_id(cluster), "admitted to a cluster");
        Response::Admitted
    }

    pub(crate) fn member_status(&self) -> Response {
        Response::Member { cluster: self.0.local.get().cluster, term: self.term(), last: self.0.log.last() }
    }

    /// Decides whether this server handles a request. The caller holds the returned guard while it
    /// does, so that an empty server does not change clusters in the middle.
    ///
    /// # Errors
    /// Returns the response that rejects the request.
    pub(crate) async fn authorize(
        &self,
        stamp: Option<Stamp>,
        claim: Claim,
    ) -> Result<Option<MutexGuard<'_, ()>>, Response> {
        let local = &self.0.local;
        let lock = if self.has_log() { None } else { Some(local.lock().await) };
        match &lock {
            Some(lock) if !self.has_log() => self.check_admission(lock, stamp, claim).await?,
            _ => self.check_cluster(stamp.unwrap_or(Stamp { server: claim.server(), cluster: None }))?,
        }
        self.check_fence(claim)?;
        Ok(lock)
    }

    async fn check_admission(
        &self,
        lock: &MutexGuard<'_, ()>,
        stamp: Option<Stamp>,
        claim: Claim,
    ) -> Result<(), Response> {
        let (identity, nonce) = {
            let state = self.0.local.state.lock();
            (state.identity, state.nonce)
        };
        if identity.fence.is_some() && identity.cluster == stamp.and_then(|stamp| stamp.cluster) {
            return Ok(());
        }
        // An older version sends no admission. Its leader and its first election are trusted.
        let fence = match (stamp, claim) {
            (None, Claim::Leader { vote, committed }) => Fence { term: vote.leader_id.term, last: committed },
            (None, Claim::Candidate { last, .. }) if last.is_some_and(|last| last.index == 0) => Fence::default(),
            _ => {
                self.note_addressed_as_member();
                return Err(Response::Empty { nonce });
            }
        };
        let identity = Identity { fence: Some(fence), ..Identity::default() };
        self.store_identity(lock, identity).await.map_err(|error| Response::Failed(error.to_string()))
    }

    /// Rejects a sender that belongs to another cluster.
    pub(crate) fn check_cluster(&self, sender: Stamp) -> Result<(), Response> {
        let Some(cluster) = self.0.local.get().cluster else { return Ok(()) };
        let accepted = match sender.cluster {
            Some(theirs) => theirs == cluster,
            // A peer that runs an older version, or has not received the ID since its upgrade.
            None => self.metrics(|metrics| metrics.membership_config.get_node(&sender.server).is_some()),
        };
        if accepted {
            return Ok(());
        }
        if self.0.local.should_log(LogTopic::Rejected(sender.server)) {
            tracing::error!(
                target: "agent.server.raft",
                server = %sender.server,
                server_cluster_id = %display_id(sender.cluster),
                cluster_id = %cluster,
                "rejected a Raft request from a server of another cluster",
            );
        }
        Err(Response::Foreign { cluster })
    }

    fn check_fence(&self, claim: Claim) -> Result<(), Response> {
        let Some(fence) = self.0.local.get().fence else { return Ok(()) };
        // The sender adopts this term, so its next election is not rejected for the same reason.
        let fence_vote = Vote { leader_id: LeaderId { term: fence.term, voted_for: self.0.id }, committed: false };
        match claim {
            Claim::Leader { vote, .. } if vote.leader_id.term < fence.term => Err(Response::HigherVote(fence_vote)),
            Claim::Candidate { vote, last } if vote.leader_id.term < fence.term => {
                Err(Response::Vote(VoteResponse::new(fence_vote, fence.last.max(last), false)))
            }
            Claim::Candidate { last, .. } if last < fence.last => {
                let zero_vote = Vote { leader_id: LeaderId { term: 0, voted_for: self.0.id }, committed: false };
                Err(Response::Vote(VoteResponse::new(zero_vote, fence.last, false)))
            }
            _ => Ok(()),
        }
    }
}

/// The role in which a server sends a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Claim {
    /// The sender replicates entries or a snapshot.
    Leader { vote: Vote, committed: Option<LogId> },
    /// The sender requests a vote or a pre-vote.
    Candidate { vote: Vote, last: Option<LogId> },
    /// Any other request of this server.
    Other(Uuid),
}

impl Claim {
    pub fn from_request(request: &Request) -> Claim {
        match request {
            Request::Append(append) => Claim::Leader { vote: append.vote, committed: append.leader_commit },
            Request::Vote(request) | Request::PreVote(request) => {
                Claim::Candidate { vote: request.vote, last: request.last_log_id }
            }
            Request::Transfer(transfer) => Claim::Other(transfer.from_leader().leader_id.voted_for),
            Request::Hold { leader, .. } => Claim::Other(*leader),
            Request::Probe | Request::Reserve | Request::Admit { .. } => Claim::Other(Uuid::nil()),
        }
    }

    fn server(self) -> Uuid {
        match self {
            Claim::Leader { vote, .. } | Claim::Candidate { vote, .. } => vote.leader_id.voted_for,
            Claim::Other(server) => server,
        }
    }
}
