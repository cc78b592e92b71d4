//! Dead server cleanup (`spec/semantics.md` 14.5).
//!
//! A failed voter is removed as soon as it has a replacement, and otherwise after
//! `dead_server_timeout`, so that a server that restarts or is briefly cut off keeps its vote. It
//! has a replacement if the cluster has more voters than its *voter target*. That does not depend
//! on whether the new server came before or after the failure, and the target is replicated, so it
//! does not depend on which leader saw either event.

use crate::Server;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;
use tribune_gossip::MemberStatus;
use tribune_state::WatchSet;
use tribune_types::operator::AutopilotConfig;
use tribune_types::{Index, Result};

/// A server that responded to this leader within this time is not dead, whatever gossip reports: it
/// may just have moved.
const MAX_CONTACT_AGE: Duration = Duration::from_secs(5);

/// Smallest voter target. Two voters tolerate no failure either, so removing one of three early
/// gains nothing.
const MIN_VOTER_TARGET: usize = 3;

/// How long the Raft configuration must be unchanged before a cluster without `bootstrap_expect`
/// gets its first target.
const FORMATION_PERIOD: Duration = Duration::from_secs(15);

/// How long the Raft configuration must be unchanged before additional voters count as growth
/// instead of replacements.
const GROWTH_PERIOD: Duration = Duration::from_secs(300);

/// A server that may have to be removed.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Candidate {
    id: String,
    voter: bool,
    /// Node name, if gossip still knows the server.
    name: Option<String>,
    /// Time since it last responded to this leader, or since the election if it never did.
    contact_age: Duration,
}

/// The inputs of the voter target.
#[derive(Clone, Copy, Debug)]
struct ClusterSize {
    /// The replicated target; zero if there is none yet.
    stored: usize,
    voters: usize,
    /// The largest `bootstrap_expect` that a voter announces; zero if none does.
    expect: usize,
    /// How long this leader has seen the same Raft configuration.
    unchanged_for: Duration,
}

impl ClusterSize {
    /// Returns the number of voters that the cluster is meant to have.
    fn target(self) -> usize {
        // An even voter adds no fault tolerance, so it is a replacement unless `bootstrap_expect`
        // requires it.
        let odd_voters = self.voters.saturating_sub(1) | 1;
        let observed = match self.stored {
            // More voters than expected may be replacements that an older leader has not cleaned
            // up.
            0 if self.expect > 0 => odd_voters.min(self.expect),
            0 => odd_voters,
            // Rounding up keeps a target of five while one of the five is being replaced.
            stored => stored.min(self.voters | 1),
        };
        let grown = if self.unchanged_for >= GROWTH_PERIOD { odd_voters } else { 0 };
        let configured = if self.voters >= self.expect { self.expect } else { 0 };
        observed.max(grown).max(configured).max(MIN_VOTER_TARGET)
    }

    /// Returns the target to replicate, or zero while servers are still joining a cluster formed
    /// with `bootstrap`.
    fn target_to_store(self) -> usize {
        let forming = self.stored == 0 && self.expect == 0 && self.unchanged_for < FORMATION_PERIOD;
        if forming || (self.stored == 0 && self.voters < MIN_VOTER_TARGET) { 0 } else { self.target() }
    }
}

/// The leader's record of missing servers. Losing it in an election only restarts timers.
pub(super) struct MissingServers {
    elected: Instant,
    /// When each missing server last responded, by ID.
    since: BTreeMap<String, Instant>,
    /// Servers that were removed from Raft and that gossip still knows.
    removed: BTreeSet<String>,
    /// Index of the Raft configuration, and when this leader first saw it.
    configuration: (Index, Instant),
}

impl MissingServers {
    pub(super) fn new(elected: Instant) -> MissingServers {
        MissingServers { elected, since: BTreeMap::new(), removed: BTreeSet::new(), configuration: (0, elected) }
    }

    /// Records which servers are missing now.
    fn update(&mut self, now: Instant, candidates: &[Candidate]) {
        let missed: BTreeSet<&str> = candidates.iter().map(|candidate| candidate.id.as_str()).collect();
        self.since.retain(|id, _| missed.contains(id.as_str()));
        self.removed.retain(|id| missed.contains(id.as_str()));
        for candidate in candidates {
            let last_contact = now.checked_sub(candidate.contact_age).unwrap_or(now);
            self.since.entry(candidate.id.clone()).or_insert(last_contact);
        }
    }

    fn is_overdue(&self, now: Instant, id: &str, timeout: Duration) -> bool {
        self.since.get(id).is_some_and(|since| now.saturating_duration_since(*since) >= timeout)
    }

    /// Returns the `surplus` voters that have been missing longest, and the servers whose `timeout`
    /// has expired.
    fn removable(
        &self,
        now: Instant,
        candidates: &[Candidate],
        mut surplus: usize,
        timeout: Option<Duration>,
    ) -> Vec<Candidate> {
        let mut sorted: Vec<&Candidate> = candidates.iter().collect();
        sorted.sort_by_key(|candidate| (self.since.get(&candidate.id).unwrap_or(&now), &candidate.id));
        let removable = sorted.into_iter().filter(|candidate| {
            if candidate.voter && surplus > 0 {
                surplus -= 1;
                return true;
            }
            timeout.is_some_and(|timeout| self.is_overdue(now, &candidate.id, timeout))
        });
        removable.cloned().collect()
    }

    fn cluster_size(&mut self, server: &Server) -> ClusterSize {
        let (index, mut voters) = server.raft().configuration();
        voters.retain(|peer| peer.voter);
        if index != self.configuration.0 {
            self.configuration = (index, Instant::now());
        }
        let members = server.inner.directory.servers();
        let expect = voters.iter().filter_map(|peer| Some(members.get(&peer.id)?.server.as_ref()?.expect)).max();
        let (_, summary) = server.store().snapshot().servers(&mut WatchSet::none());
        ClusterSize {
            stored: summary.map_or(0, |summary| usize::try_from(summary.voter_target).unwrap_or(usize::MAX)),
            voters: voters.len(),
            expect: expect.unwrap_or_default() as usize,
            unchanged_for: self.configuration.1.elapsed(),
        }
    }

    /// Returns the voter target that the leader should replicate; zero if there is none yet.
    pub(super) fn voter_target(&mut self, server: &Server) -> u64 {
        self.cluster_size(server).target_to_store() as u64
    }
}

/// Selects the servers to remove from a cluster of `voters` voters. Servers unknown to gossip come
/// before failed ones, and non-voters come first in each group. A group never removes half or more
/// of the voters, and `min_quorum` is respected.
fn select_removals(mut candidates: Vec<Candidate>, mut voters: usize, min_quorum: usize) -> Vec<Candidate> {
    candidates.sort_by(|a, b| {
        let batch = |candidate: &Candidate| (candidate.name.is_some(), candidate.voter);
        batch(a).cmp(&batch(b)).then_with(|| a.id.cmp(&b.id))
    });
    let mut chosen = Vec::new();
    for batch in candidates.chunk_by(|a, b| (a.name.is_some(), a.voter) == (b.name.is_some(), b.voter)) {
        let max_removals = voters.saturating_sub(1) / 2;
        let mut removed = 0;
        for candidate in batch {
            if candidate.voter {
                if removed == max_removals || voters <= min_quorum {
                    continue;
                }
                removed += 1;
                voters -= 1;
            }
            chosen.push(candidate.clone());
        }
    }
    chosen
}

/// Returns the Raft peers that are failed or unknown in gossip and do not respond to this leader.
fn candidates(server: &Server, elected: Instant) -> Vec<Candidate> {
    let (_, peers) = server.raft().configuration();
    let members = server.inner.directory.servers();
    let contacts = server.raft().peer_contacts();
    let contact_age = |id: &String| contacts.get(id).copied().unwrap_or_else(|| elected.elapsed());
    let others =
        peers.iter().filter(|peer| peer.id != server.config().node_id && contact_age(&peer.id) > MAX_CONTACT_AGE);
    let candidates = others.filter_map(|peer| {
        let name = match members.get(&peer.id) {
            Some(member) if member.status.is_active() => return None,
            // Reconciliation removes servers that left.
            Some(member) if member.status == MemberStatus::Left => return None,
            Some(member) => Some(member.name.clone()),
            None => None,
        };
        Some(Candidate { id: peer.id.clone(), voter: peer.voter, name, contact_age: contact_age(&peer.id) })
    });
    candidates.collect()
}

/// Returns the failed servers that are not in the Raft configuration, because they were removed or
/// never added.
fn failed_non_peers(server: &Server) -> Vec<Candidate> {
    let (_, peers) = server.raft().configuration();
    let members = server.inner.directory.servers();
    let failed = members.values().filter(|member| member.status == MemberStatus::Failed);
    let outside = failed.filter(|member| !peers.iter().any(|peer| peer.id == member.id));
    let candidate = |member: &std::sync::Arc<_>| {
        let member: &crate::membership::members::Member = member;
        Candidate { id: member.id.clone(), voter: false, name: Some(member.name.clone()), contact_age: Duration::ZERO }
    };
    outside.map(candidate).collect()
}

/// Records which servers are missing.
pub(super) fn track_missing_servers(server: &Server, missing: &mut MissingServers) {
    let all: Vec<Candidate> = candidates(server, missing.elected).into_iter().chain(failed_non_peers(server)).collect();
    missing.update(Instant::now(), &all);
}

/// Removes dead servers from Raft and force-leaves them in gossip.
///
/// Servers without a replacement are only removed if `include_overdue` is set.
pub(super) async fn remove(
    server: &Server,
    settings: &AutopilotConfig,
    missing: &mut MissingServers,
    include_overdue: bool,
) {
    let timeout = include_overdue.then(|| server.config().dead_server_timeout);
    let size = missing.cluster_size(server);
    let surplus = size.voters.saturating_sub(size.target());
    let min_quorum = usize::try_from(settings.min_quorum).unwrap_or(usize::MAX);
    let now = Instant::now();
    let removable = missing.removable(now, &candidates(server, missing.elected), surplus, timeout);
    for candidate in select_removals(removable, size.voters, min_quorum) {
        let Candidate { id, name, .. } = &candidate;
        tracing::info!(
            target: "agent.server.autopilot",
            %id,
            name = %name.as_deref().unwrap_or_default(),
            "Attempting removal of dead server",
        );
        match server.raft().remove_peer(id).await {
            Ok(()) => {
                missing.removed.insert(candidate.id);
            }
            Err(error) => {
                tracing::warn!(target: "agent.server.autopilot", %id, error = %error.message, "failed to remove server");
            }
        }
    }
    for Candidate { id, name, .. } in failed_non_peers(server) {
        let Some(name) = name.filter(|name| !has_sessions(server, name)) else { continue };
        if !missing.removed.contains(&id) && !timeout.is_some_and(|timeout| missing.is_overdue(now, &id, timeout)) {
            continue;
        }
        if let Err(error) = force_leave(server, &name).await {
            tracing::warn!(
                target: "agent.server.autopilot",
                %name,
                error = %error.message,
                "failed to force-leave a server",
            );
        }
    }
}

/// Returns true if the node has sessions that survived its failure. Removing the node would end
/// them early.
fn has_sessions(server: &Server, node: &str) -> bool {
    !server.store().snapshot().node_sessions(&mut WatchSet::none(), node).1.is_empty()
}

async fn force_leave(server: &Server, name: &str) -> Result<()> {
    let gossip = server.gossip();
    if let Some(wan) = &gossip.wan {
        let name = format!("{name}.{}", server.config().datacenter);
        if wan.member(&name).is_some() {
            wan.force_leave(&name, false).await?;
        }
    }
    match &gossip.lan {
        Some(lan) => lan.force_leave(name, false).await,
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses candidates such as `v1` (failed voter), `s2` (stale voter) and `n3` (failed
    /// non-voter).
    fn candidates(specs: &[&str]) -> Vec<Candidate> {
        let parse = |word: &&str| {
            let (kind, id) = word.split_at(1);
            let name = (kind != "s" && kind != "t").then(|| id.to_owned());
            Candidate { id: id.to_owned(), voter: kind == "v" || kind == "s", name, contact_age: Duration::ZERO }
        };
        specs.iter().map(parse).collect()
    }

    fn ids(candidates: Vec<Candidate>) -> Vec<String> {
        candidates.into_iter().map(|candidate| candidate.id).collect()
    }

    #[test]
    fn dead_servers_are_removed_only_while_quorum_is_safe() {
        for (dead, voters, min_quorum, expected) in [
            (&["v1"][..], 3, 0, &["1"][..]),
            (&["v1"], 2, 0, &[]),
            (&["v1", "v2"], 3, 0, &["1"]),
            (&["v2", "v1"], 5, 0, &["1", "2"]),
            (&["v1", "v2", "v3"], 5, 0, &["1", "2"]),
            (&["v1"], 3, 3, &[]),
            (&["v1", "n2", "t3"], 1, 0, &["3", "2"]),
            (&["v1", "s2"], 5, 0, &["2", "1"]),
            (&["v1", "s2"], 3, 0, &["2"]),
            (&["v1", "v2"], 5, 4, &["1"]),
        ] {
            let chosen = ids(select_removals(candidates(dead), voters, min_quorum));
            assert_eq!(chosen, expected, "{dead:?} of {voters} voters, at least {min_quorum}");
        }
    }

    #[test]
    fn failed_voter_stays_until_replaced_or_overdue() {
        let (start, timeout) = (Instant::now(), Some(Duration::from_secs(300)));
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        let mut missing = MissingServers::new(start);
        let one = candidates(&["v2"]);
        missing.update(at(10), &one);
        assert!(missing.removable(at(27), &one, 0, timeout).is_empty(), "a short silence");
        assert_eq!(ids(missing.removable(at(310), &one, 0, timeout)), ["2"]);
        assert!(missing.removable(at(310), &one, 0, None).is_empty(), "gossip is incomplete");
        let three = candidates(&["n0", "v1", "v2"]);
        missing.update(at(20), &three);
        assert_eq!(ids(missing.removable(at(40), &three, 1, timeout)), ["2"], "missing longest");
        assert_eq!(ids(missing.removable(at(40), &three, 2, None)), ["2", "1"]);
        // The timeout restarts for a server that came back in between.
        missing.update(at(50), &[]);
        missing.update(at(60), &one);
        assert!(missing.removable(at(320), &one, 0, timeout).is_empty());
    }

    #[test]
    fn voter_target_separates_replacement_from_growth() {
        for (case, stored, voters, expect, seconds, target, to_store) in [
            ("new cluster", 0, 3, 3, 0, 3, 3),
            ("even size on purpose", 0, 4, 4, 0, 4, 4),
            ("even size with a replacement", 4, 5, 4, 0, 4, 4),
            ("upgraded during a replacement", 0, 4, 3, 0, 3, 3),
            ("upgraded by adding new servers first", 0, 6, 3, 0, 3, 3),
            ("upgraded after growth", 0, 5, 3, 300, 5, 5),
            ("single server", 0, 1, 0, 900, 3, 0),
            ("bootstrap, servers still joining", 0, 3, 0, 5, 3, 0),
            ("bootstrap, replacement while forming", 0, 4, 0, 5, 3, 0),
            ("bootstrap, five servers", 0, 5, 0, 5, 5, 0),
            ("bootstrap, formed", 0, 5, 0, 15, 5, 5),
            ("a fourth voter stays a replacement", 3, 4, 3, 900, 3, 3),
            ("two replacements in flight", 3, 5, 3, 60, 3, 3),
            ("three replacements in flight", 3, 6, 0, 60, 3, 3),
            ("growth by waiting", 3, 5, 3, 300, 5, 5),
            ("growth by bootstrap_expect", 3, 5, 5, 0, 5, 5),
            ("one of five left", 5, 4, 0, 900, 5, 5),
            ("shrunk on purpose", 5, 3, 5, 0, 3, 3),
            ("replacement after shrinking", 3, 4, 5, 0, 3, 3),
            ("restored from a larger cluster", 7, 3, 3, 0, 3, 3),
        ] {
            let size = ClusterSize { stored, voters, expect, unchanged_for: Duration::from_secs(seconds) };
            assert_eq!((size.target(), size.target_to_store()), (target, to_store), "{case}");
        }
    }
}
