//! Dead servers (`spec/semantics.md` 14): how long they are waited for, and how they are removed. A server that is cut off for some
//! seconds or restarts comes back and loses nothing; one that is replaced goes at once.

use crate::Server;
use std::collections::{HashMap, HashSet};
use std::time::Duration;
use tokio::time::Instant;
use tribune_gossip::MemberStatus;
use tribune_state::WatchSet;
use tribune_types::Result;
use tribune_types::operator::{AutopilotConfig, ClusterHealth};

/// A server that answers this leader is not dead, whatever gossip believes: it may just have moved.
const CONTACT: Duration = Duration::from_secs(5);

/// How long a number of voters is remembered while nobody is missed.
const MEMORY: Duration = Duration::from_secs(60);

/// A server that may have to go.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Candidate {
    id: String,
    voter: bool,
    /// Its name while gossip knows it.
    name: Option<String>,
    /// Time since it last answered this leader; zero when it never did.
    silence: Duration,
}

/// The servers that are missed, as long as this server leads.
#[derive(Default)]
pub(super) struct Missing {
    /// When each was last heard of, by id.
    since: HashMap<String, Instant>,
    /// Numbers of voters, and from when on there were so many.
    voters: Vec<(Instant, usize)>,
    /// Those that were removed from raft and that gossip still knows.
    removed: HashSet<String>,
}

impl Missing {
    /// Takes in who is missed at this moment.
    fn update(&mut self, now: Instant, candidates: &[Candidate], voters: usize) {
        let missed: HashSet<&str> = candidates.iter().map(|candidate| candidate.id.as_str()).collect();
        self.since.retain(|id, _| missed.contains(id.as_str()));
        self.removed.retain(|id| missed.contains(id.as_str()));
        for candidate in candidates {
            let heard = now.checked_sub(candidate.silence).unwrap_or(now);
            self.since.entry(candidate.id.clone()).or_insert(heard);
        }
        if self.voters.last().is_none_or(|(_, last)| *last != voters) {
            self.voters.push((now, voters));
        }
        // a server is missed some seconds after it was last heard of
        if missed.is_empty() && self.voters.len() > 1 && now.saturating_duration_since(self.voters[1].0) > MEMORY {
            self.voters.remove(0);
        }
    }

    /// Number of voters at this time, or as early as is known.
    fn voters_at(&self, time: Instant) -> usize {
        let at = self.voters.iter().rev().find(|(from, _)| *from <= time).or(self.voters.first());
        at.map_or(0, |(_, voters)| *voters)
    }

    fn is_overdue(&self, now: Instant, id: &str, patience: Duration) -> bool {
        self.since.get(id).is_some_and(|since| now.saturating_duration_since(*since) >= patience)
    }

    /// Those that need not be waited for: they have been silent for long, or as many healthy voters have come since as are
    /// missed; the longest missed first.
    fn given_up(&self, now: Instant, candidates: &[Candidate], healthy: usize, patience: Duration) -> Vec<Candidate> {
        let missed: Vec<Instant> = candidates
            .iter()
            .filter(|candidate| candidate.voter)
            .filter_map(|candidate| self.since.get(&candidate.id).copied())
            .collect();
        let before = missed.iter().min().map_or(usize::MAX, |first| self.voters_at(*first));
        let mut replaced = (healthy + missed.len()).saturating_sub(before);
        let mut sorted: Vec<&Candidate> = candidates.iter().collect();
        sorted.sort_by_key(|candidate| (self.since.get(&candidate.id), &candidate.id));
        let gone = sorted.into_iter().filter(|candidate| {
            if candidate.voter && replaced > 0 {
                replaced -= 1;
                return true;
            }
            self.is_overdue(now, &candidate.id, patience)
        });
        gone.cloned().collect()
    }
}

/// The servers to remove, from `voters` voters: first those that gossip does not know, then those that failed; of both those
/// that do not vote first. Never so many voters at once that a majority would go, and never below the smallest quorum.
fn doomed(mut candidates: Vec<Candidate>, mut voters: usize, min_quorum: usize) -> Vec<Candidate> {
    candidates.sort_by(|a, b| {
        let batch = |candidate: &Candidate| (candidate.name.is_some(), candidate.voter);
        batch(a).cmp(&batch(b)).then_with(|| a.id.cmp(&b.id))
    });
    let mut chosen = Vec::new();
    for batch in candidates.chunk_by(|a, b| (a.name.is_some(), a.voter) == (b.name.is_some(), b.voter)) {
        let at_most = voters.saturating_sub(1) / 2;
        let mut removed = 0;
        for candidate in batch {
            if candidate.voter {
                if removed == at_most || voters <= min_quorum {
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

/// Servers of the raft configuration that gossip has given up or forgotten and that do not answer this leader.
fn candidates(server: &Server) -> Vec<Candidate> {
    let (_, peers) = server.raft().configuration();
    let known = server.inner.directory.servers();
    let contacts = server.raft().peer_contacts();
    let silent = |id: &String| contacts.get(id).is_none_or(|contact| *contact > CONTACT);
    let others = peers.iter().filter(|peer| peer.id != server.config().node_id && silent(&peer.id));
    let candidates = others.filter_map(|peer| {
        let name = match known.get(&peer.id) {
            Some(member) if member.status.is_here() => return None,
            // one that left is removed without our doing
            Some(member) if member.status == MemberStatus::Left => return None,
            Some(member) => Some(member.name.clone()),
            None => None,
        };
        let silence = contacts.get(&peer.id).copied().unwrap_or_default();
        Some(Candidate { id: peer.id.clone(), voter: peer.voter, name, silence })
    });
    candidates.collect()
}

/// Servers that failed and are in no raft configuration: they were removed, or never got there.
fn outsiders(server: &Server) -> Vec<Candidate> {
    let (_, peers) = server.raft().configuration();
    let known = server.inner.directory.servers();
    let failed = known.values().filter(|member| member.status == MemberStatus::Failed);
    let outside = failed.filter(|member| !peers.iter().any(|peer| peer.id == member.id));
    let candidate = |member: &std::sync::Arc<_>| {
        let member: &crate::membership::members::Member = member;
        Candidate { id: member.id.clone(), voter: false, name: Some(member.name.clone()), silence: Duration::ZERO }
    };
    outside.map(candidate).collect()
}

/// Notes who is missed.
pub(super) fn look(server: &Server, missing: &mut Missing) {
    let voters = server.raft().configuration().1.iter().filter(|peer| peer.voter).count();
    let all: Vec<Candidate> = candidates(server).into_iter().chain(outsiders(server)).collect();
    missing.update(Instant::now(), &all, voters);
}

/// Removes dead servers from raft; those that gossip knows are made to leave it, and what follows is that of any leave.
pub(super) async fn remove(server: &Server, settings: &AutopilotConfig, health: &ClusterHealth, missing: &mut Missing) {
    let patience = server.config().dead_server_timeout;
    let voters = server.raft().configuration().1.iter().filter(|peer| peer.voter).count();
    let healthy = health.servers.iter().filter(|server| server.voter && server.healthy).count();
    let min_quorum = usize::try_from(settings.min_quorum).unwrap_or(usize::MAX);
    let now = Instant::now();
    let given_up = missing.given_up(now, &candidates(server), healthy, patience);
    for candidate in doomed(given_up, voters, min_quorum) {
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
                tracing::warn!(target: "agent.server.autopilot", %id, error = %error.text, "failed to remove server");
            }
        }
    }
    for Candidate { id, name, .. } in outsiders(server) {
        let Some(name) = name.filter(|name| !has_sessions(server, name)) else { continue };
        if !missing.removed.contains(&id) && !missing.is_overdue(now, &id, patience) {
            continue;
        }
        if let Err(error) = force_leave(server, &name).await {
            tracing::warn!(
                target: "agent.server.autopilot",
                %name,
                error = %error.text,
                "failed to make a server leave",
            );
        }
    }
}

/// There are sessions on the node that its loss has not ended: they live for their own time, and would end with the node.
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

    /// Candidates from words like `v1` (a voter that failed), `s2` (a stale one), `n3` (failed, does not vote).
    fn candidates(words: &[&str]) -> Vec<Candidate> {
        let parse = |word: &&str| {
            let (kind, id) = word.split_at(1);
            let name = (kind != "s" && kind != "t").then(|| id.to_owned());
            Candidate { id: id.to_owned(), voter: kind == "v" || kind == "s", name, silence: Duration::ZERO }
        };
        words.iter().map(parse).collect()
    }

    fn ids(candidates: Vec<Candidate>) -> Vec<String> {
        candidates.into_iter().map(|candidate| candidate.id).collect()
    }

    #[test]
    fn dead_servers_go_as_long_as_a_quorum_is_safe() {
        for (dead, voters, min_quorum, wanted) in [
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
            let chosen = ids(doomed(candidates(dead), voters, min_quorum));
            assert_eq!(chosen, wanted, "{dead:?} of {voters} voters, at least {min_quorum}");
        }
    }

    #[test]
    fn a_silent_server_is_waited_for_until_there_is_another_in_its_place() {
        let (start, patience) = (Instant::now(), Duration::from_secs(300));
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        let mut missing = Missing::default();
        missing.update(start, &[], 5);
        let one = candidates(&["v1"]);
        missing.update(at(10), &one, 5);
        assert!(ids(missing.given_up(at(27), &one, 4, patience)).is_empty(), "a short silence");
        assert!(ids(missing.given_up(at(27), &one, 3, patience)).is_empty(), "another is not healthy for a moment");
        assert_eq!(ids(missing.given_up(at(310), &one, 4, patience)), ["1"], "silent for long");
        let two = candidates(&["v2", "v1"]);
        missing.update(at(20), &two, 5);
        // a sixth voter takes the place of one of them, a seventh that of the other
        missing.update(at(40), &two, 6);
        assert_eq!(ids(missing.given_up(at(40), &two, 4, patience)), ["1"], "the longest missed goes");
        assert_eq!(ids(missing.given_up(at(40), &two, 5, patience)), ["1", "2"]);
        // one that is replaced before it is missed: five others were there when it was last heard of
        let mut quick = Missing::default();
        quick.update(start, &[], 5);
        quick.update(at(3), &[], 6);
        let late = [Candidate { silence: Duration::from_secs(8), ..one[0].clone() }];
        quick.update(at(10), &late, 6);
        assert_eq!(ids(quick.given_up(at(10), &late, 5, patience)), ["1"]);
        // one that came back is missed anew
        missing.update(at(50), &candidates(&["v2"]), 5);
        missing.update(at(60), &one, 5);
        assert!(ids(missing.given_up(at(320), &one, 4, patience)).is_empty());
    }
}
