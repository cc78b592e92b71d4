//! Keeps clusters with the same datacenter name apart.
//!
//! A server announces the ID of its Raft cluster in the `cluster_id` tag. Every other node derives
//! a datacenter's cluster from the live servers it knows there, and a client agent announces that
//! ID too. Nothing is persisted, so a client whose servers are all gone follows the next cluster it
//! finds, which allows a cluster to be rebuilt. Members without the tag (Consul agents, older
//! versions, servers without Raft state) are accepted, so there are three lines of defense:
//!
//! 1. A push/pull that lists a live server of another cluster is rejected before any local members
//!    are revealed.
//! 2. An alive message with another cluster's ID is ignored, even if a member without the tag
//!    relays it.
//! 3. Acks carry the ID, which exposes a known member that has changed clusters but still responds
//!    under its old name.

use super::{Layer, Member, Output, Serf, Tags, members, tags};
use crate::swim::{Node, Rejection, Time};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

const ID_TAG: &str = "cluster_id";
/// Reports a rejected server to the leader, as `<cluster ID> <gossip address>`.
const CONFLICT_TAG: &str = "cluster_conflict";

/// Length of a hyphenated UUID.
const ID_LEN: usize = 36;
/// Precedes the cluster ID at the end of an ack payload. Consul stops decoding after the
/// coordinate.
const ACK_MARKER: u8 = 0xc1;

/// Minimum time between two log lines, and two tag updates, about conflicts.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// How long a conflict is reported after it was last seen.
const CONFLICT_TTL: Duration = Duration::from_secs(300);

/// Instructions for the operator when two clusters meet.
pub const CLUSTER_CONFLICT_REMEDY: &str = "correct the join addresses, and run force-leave -prune for agents that moved to \
    the other cluster. If a wiped server with bootstrap = true formed the second cluster, stop it, remove bootstrap from its \
    configuration, empty its data directory and start it again. See \"Two clusters with the same datacenter name\" in \
    docs/operations.md";

/// The cluster IDs known to this node.
#[derive(Debug, Default)]
pub(super) struct Clusters {
    /// The ID from this server's Raft state, which gossip cannot change.
    pinned: Option<String>,
    /// Other live servers that announce an ID, by name.
    servers: BTreeMap<String, Arc<Member>>,
    conflict: Option<ConflictTimes>,
}

#[derive(Clone, Copy, Debug)]
struct ConflictTimes {
    last_seen: Time,
    last_reported: Time,
}

impl Member {
    /// Returns the ID of the cluster that the member belongs to, if it announces one.
    pub fn cluster_id(&self) -> Option<&str> {
        Some(self.tag(ID_TAG)).filter(|id| is_valid_id(id))
    }

    /// Returns the cluster ID and gossip address of a foreign server that the member rejected
    /// recently.
    pub fn cluster_conflict(&self) -> Option<(&str, SocketAddr)> {
        parse_conflict(self.tag(CONFLICT_TAG))
    }

    /// Returns whether both members announce the same datacenter but different clusters.
    pub fn is_foreign_to(&self, other: &Member) -> bool {
        let differ = self.cluster_id().zip(other.cluster_id()).is_some_and(|(one, other)| one != other);
        differ && self.tag("dc") == other.tag("dc")
    }

    fn server_cluster_id(&self) -> Option<&str> {
        self.cluster_id().filter(|_| self.tag("role") == "consul")
    }
}

fn is_valid_id(id: &str) -> bool {
    id.len() == ID_LEN && id.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
}

fn parse_conflict(tag: &str) -> Option<(&str, SocketAddr)> {
    let (id, address) = tag.split_once(' ').filter(|(id, _)| is_valid_id(id))?;
    Some((id, address.parse().ok()?))
}

fn cluster_id_from_ack(payload: &[u8]) -> Option<&str> {
    let (_, [ACK_MARKER, id @ ..]) = payload.split_last_chunk::<{ ID_LEN + 1 }>()? else { return None };
    std::str::from_utf8(id).ok().filter(|id| is_valid_id(id))
}

impl Serf {
    /// Sets the ID of this server's Raft cluster, and evicts any servers of other clusters that
    /// were already admitted.
    pub fn set_cluster_id(&mut self, id: &str) {
        self.clusters.pinned = Some(id.to_owned());
        self.announce_cluster(id);
        let foreign =
            self.clusters.servers.values().filter(|server| self.accepted_cluster_if_foreign(server).is_some());
        for server in foreign.cloned().collect::<Vec<_>>() {
            self.evict(&server.name, server.socket());
        }
    }

    /// Returns whether this node knows a cluster that a join could merge with another one.
    pub fn knows_cluster(&self) -> bool {
        self.clusters.pinned.is_some() || !self.clusters.servers.is_empty()
    }

    fn local_tag(&self, name: &str) -> &str {
        self.settings.tags.get(name).map_or("", String::as_str)
    }

    /// Returns the only cluster that is accepted for a datacenter, or `None` if any is.
    fn accepted_cluster(&self, datacenter: &str) -> Option<&str> {
        let pinned = self.clusters.pinned.as_deref().filter(|_| datacenter == self.local_tag("dc"));
        pinned.or_else(|| self.clusters.servers.values().find(|server| server.tag("dc") == datacenter)?.cluster_id())
    }

    /// Returns the accepted cluster ID for the member's datacenter if the member announces a
    /// different one.
    fn accepted_cluster_if_foreign(&self, member: &Member) -> Option<&str> {
        let id = member.cluster_id()?;
        self.accepted_cluster(member.tag("dc")).filter(|accepted| *accepted != id)
    }

    /// Rejects a member of another cluster.
    pub(super) fn check_cluster(&self, member: &Member) -> Result<(), Rejection> {
        self.accepted_cluster_if_foreign(member).map_or(Ok(()), |accepted| Err(rejection(member, accepted)))
    }

    /// Returns whether a live member has the same address but not the same cluster.
    ///
    /// The two then describe one machine before and after a rebuild, not two clusters. A probe
    /// decides which is current.
    fn is_rebuilt(&self, claimed: &Member) -> bool {
        self.members().any(|known| {
            known.status.is_active()
                && known.socket() == claimed.socket()
                && known.tag("dc") == claimed.tag("dc")
                && known.cluster_id() != claimed.cluster_id()
        })
    }

    /// Rejects a remote member list that has a live server of another cluster, or servers of two
    /// clusters in one datacenter.
    pub(super) fn review_clusters(&mut self, now: Time, live: impl Iterator<Item = Node>) -> Result<(), Rejection> {
        let mut listed: BTreeMap<String, String> = BTreeMap::new();
        // Most members are clients, and searching their tags is cheaper than decoding them.
        for node in live.filter(|node| node.meta.windows(6).any(|bytes| bytes == b"consul")) {
            let member = members::candidate(&node);
            let Some(id) = member.server_cluster_id() else { continue };
            let datacenter = member.tag("dc");
            let first = listed.entry(datacenter.to_owned()).or_insert_with(|| id.to_owned());
            let accepted = self.accepted_cluster(datacenter).unwrap_or(first);
            if accepted != id && !self.is_rebuilt(&member) {
                let rejection = rejection(&member, accepted);
                self.report_conflict(now, id, &rejection);
                return Err(rejection);
            }
        }
        Ok(())
    }

    /// Handles a rejected alive message. Returns whether `known`, the live member with that name
    /// and address, should be suspected.
    ///
    /// The message may be outdated. If it is, the member refutes the suspicion; otherwise the
    /// refutation is rejected too.
    pub(super) fn alive_rejected(&mut self, now: Time, claimed: &Node, known: Option<&Node>) -> bool {
        let member = members::candidate(claimed);
        let Err(rejection) = self.check_cluster(&member) else { return false };
        let Some(id) = member.server_cluster_id() else {
            return known.is_some_and(|known| claimed.incarnation > known.incarnation);
        };
        if !self.is_rebuilt(&member) {
            self.report_conflict(now, id, &rejection);
        }
        known.is_some()
    }

    /// Appends this node's cluster ID to an ack payload.
    pub(super) fn append_cluster_id(&self, payload: &mut Vec<u8>) {
        let id = self.local_tag(ID_TAG);
        if !id.is_empty() {
            payload.push(ACK_MARKER);
            payload.extend_from_slice(id.as_bytes());
        }
    }

    /// Evicts a member whose ack shows that it now belongs to another cluster.
    pub(super) fn check_ack(&mut self, node: &Node, payload: &[u8]) {
        let accepted = self.member(&node.name).and_then(|member| self.accepted_cluster(member.tag("dc")));
        if cluster_id_from_ack(payload).zip(accepted).is_some_and(|(id, accepted)| id != accepted) {
            self.evict(&node.name, node.address);
        }
    }

    /// Marks a member as failed and tries to join it. The join either reports the conflict or, if
    /// the old cluster is gone, finds the new one.
    fn evict(&mut self, name: &str, address: SocketAddr) {
        let message = format_args!("Marking {name} as failed, it belongs to another cluster now");
        self.settings.log.warn(Layer::Serf, message);
        self.outputs.push_back(Output::Evict(name.to_owned()));
        self.outputs.push_back(Output::Reconnect(format!("{name}/{address}")));
    }

    /// Updates the list of live servers after a member joined, changed or failed. A client adopts
    /// the ID of its servers.
    pub(super) fn track_cluster(&mut self, member: &Arc<Member>) {
        let is_live = member.status.is_active() && member.name != self.settings.name;
        let Some(id) = member.server_cluster_id().filter(|_| is_live) else {
            return self.untrack_cluster(&member.name);
        };
        self.clusters.servers.insert(member.name.clone(), Arc::clone(member));
        if self.local_tag("role") != "node" || member.tag("dc") != self.local_tag("dc") {
            return;
        }
        let previous = self.local_tag(ID_TAG);
        if !previous.is_empty() && previous != id {
            let message = format_args!("No server of cluster {previous} is alive, following cluster {id} from now on");
            self.settings.log.warn(Layer::Serf, message);
        }
        self.announce_cluster(id);
    }

    /// Removes a member from the list of live servers.
    pub(super) fn untrack_cluster(&mut self, name: &str) {
        self.clusters.servers.remove(name);
    }

    fn announce_cluster(&mut self, id: &str) {
        if parse_conflict(self.local_tag(CONFLICT_TAG)).is_some_and(|(foreign, _)| foreign == id) {
            self.clusters.conflict = None;
            self.update_tag(CONFLICT_TAG, None);
        }
        self.update_tag(ID_TAG, Some(id));
    }

    /// Logs a conflict and announces it in a tag, unless some member already does.
    fn report_conflict(&mut self, now: Time, id: &str, rejection: &Rejection) {
        if let Some(times) = &mut self.clusters.conflict
            && now < times.last_reported + REPORT_INTERVAL
        {
            times.last_seen = now;
            return;
        }
        self.clusters.conflict = Some(ConflictTimes { last_seen: now, last_reported: now });
        self.settings.log.error(Layer::Serf, format_args!("{rejection}. To resolve this, {CLUSTER_CONFLICT_REMEDY}"));
        let announces = |member: &Member| member.cluster_conflict().is_some_and(|(foreign, _)| foreign == id);
        if !self.members().any(|member| member.is_alive() && announces(member)) {
            self.update_tag(CONFLICT_TAG, Some(&format!("{id} {}", rejection.address)));
        }
    }

    /// Withdraws a conflict that has not been seen for [`CONFLICT_TTL`].
    pub(super) fn expire_conflict(&mut self, now: Time) {
        if self.clusters.conflict.take_if(|times| now >= times.last_seen + CONFLICT_TTL).is_some() {
            self.update_tag(CONFLICT_TAG, None);
        }
    }

    /// Copies the tags that this module manages into a new set of tags.
    pub(super) fn keep_cluster_tags(&self, tags: &mut Tags) {
        for name in [ID_TAG, CONFLICT_TAG] {
            match self.settings.tags.get(name) {
                Some(value) => tags.insert(name.to_owned(), value.clone()),
                None => tags.remove(name),
            };
        }
    }

    fn update_tag(&mut self, name: &str, value: Option<&str>) {
        if self.settings.tags.get(name).map(String::as_str) == value {
            return;
        }
        let mut updated = self.settings.tags.clone();
        match value {
            Some(value) => updated.insert(name.to_owned(), value.to_owned()),
            None => updated.remove(name),
        };
        match tags::encode(&updated) {
            Ok(meta) => {
                (self.meta, self.settings.tags) = (meta, updated);
                self.outputs.push_back(Output::TagsChanged);
            }
            Err(error) => self.settings.log.error(Layer::Serf, format_args!("Failed to set the tag {name}: {error}")),
        }
    }
}

fn rejection(member: &Member, accepted: &str) -> Rejection {
    let (name, address) = (&member.name, member.socket());
    let (datacenter, id) = (member.tag("dc"), member.tag(ID_TAG));
    let reason = format!(
        "Member '{name}' at {address} is part of another cluster with the same datacenter name '{datacenter}': its cluster ID is {id}, \
         not {accepted}"
    );
    Rejection { name: name.as_str().into(), address, reason }
}
