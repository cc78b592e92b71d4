//! Decides when an empty server creates a cluster: with `bootstrap_expect` once enough empty
//! servers are known, with `bootstrap` once it has looked for an existing cluster
//! (`spec/semantics.md` 12.2).

use crate::Server;
use crate::membership::members::Member;
use futures::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tribune_messages::requests::DcRequest;
use tribune_pacing::Backoff;
use tribune_raft::Peer;
use tribune_rpc::CallError;
use tribune_rpc::method::StatusPeers;

/// Maximum number of attempts to query a server's Raft peers.
const PEERS_ATTEMPTS: u32 = 6;
/// Backoff between those attempts.
const PEERS_BACKOFF: Backoff = Backoff::exponential(Duration::from_secs(1), Duration::MAX);
/// Timeout for that query.
const PEERS_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before retrying a round that failed for a reason other than the member list.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long a server waits for each server ahead of it to bootstrap the cluster.
const DELAY_PER_RANK: Duration = Duration::from_secs(10);

/// Interval at which the reason for waiting is logged again.
const REMINDER_INTERVAL: Duration = Duration::from_secs(30);

/// How long a server with `bootstrap` and join addresses looks for an existing cluster.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long it waits for further servers after it has found some, all of them alive and empty.
const DISCOVERY_SETTLE_TIME: Duration = Duration::from_secs(3);
/// How long an empty server waits for the agent to try all its join addresses. The limit applies if
/// several are unreachable, or if only the gossip snapshot lists members.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval at which it queries the servers that it has found.
const DISCOVERY_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Why there is no cluster yet.
#[derive(Clone, Debug, PartialEq, Eq)]
enum BootstrapBlocker {
    /// Too few servers are known.
    TooFewServers(String),
    /// The servers' settings conflict, and an operator must change them.
    Conflict(String),
}

/// The outcome of one bootstrap attempt.
enum Round {
    /// A cluster exists, or another server will create it.
    Done,
    /// The member list must change first.
    Wait(BootstrapBlocker),
    /// Retry after this delay, because another server goes first or one did not respond.
    Later(Duration),
}

/// Implements `bootstrap_expect`: waits for enough servers and bootstraps with them. Returns once a
/// cluster exists.
pub(crate) async fn expect(server: Server) {
    let mut changes = server.members().changes();
    let mut waited = Duration::ZERO;
    let mut last_logged = None;
    loop {
        changes.borrow_and_update();
        match round(&server, waited).await {
            Round::Done => return,
            Round::Wait(blocker) => {
                waited = Duration::ZERO;
                let remind = log_blocker(blocker, &mut last_logged, Instant::now());
                sleep_or_change(&mut changes, remind).await;
            }
            Round::Later(delay) => {
                sleep_or_change(&mut changes, delay.min(Duration::from_secs(1))).await;
                waited += delay.min(Duration::from_secs(1));
            }
        }
    }
}

/// Creates a cluster of this server alone, unless a server that it finds in gossip has one.
///
/// The wait is bounded because nothing distinguishes the very first start from a replaced disk
/// while the others are unreachable. If the old cluster appears later, cluster IDs keep the two
/// apart. A server that is alive in gossip must respond, however long that takes.
///
/// A server without join addresses can only wait to be contacted by its old cluster.
pub(crate) async fn unless_cluster_exists(server: Server) {
    if server.raft().has_state().await {
        return;
    }
    tracing::info!(target: "agent.server", "looking for an existing cluster before bootstrapping");
    let config = server.config();
    let mut changes = server.members().changes();
    let started = Instant::now();
    let mut first_contact = None;
    let mut reported = false;
    while !server.raft().has_state().await {
        changes.borrow_and_update();
        let mut others = server.members().list();
        others.retain(|member| member.server.is_some() && !member.id.is_empty() && member.id != config.node_id);
        let (alive, missing): (Vec<_>, Vec<_>) = others.into_iter().partition(|member| member.status.is_active());
        let responses = join_all(alive.iter().map(|member| peers_of(&server, member))).await;
        let mut all_empty = true;
        for (member, response) in alive.iter().zip(responses) {
            match response {
                Ok(peers) if peers.is_empty() => {}
                Ok(_) => {
                    tracing::info!(
                        target: "agent.server",
                        server = %member.name,
                        "Existing Raft peers reported by server, disabling bootstrap mode",
                    );
                    return;
                }
                Err(error) => {
                    all_empty = false;
                    tracing::warn!(
                        target: "agent.server",
                        server = %member.name,
                        %error,
                        "Failed to confirm peer status for server (will retry).",
                    );
                }
            }
        }
        let settled = !alive.is_empty()
            && first_contact.get_or_insert_with(Instant::now).elapsed() >= DISCOVERY_SETTLE_TIME
            && missing.is_empty();
        if server.raft().is_addressed_as_member() && !std::mem::replace(&mut reported, true) {
            tracing::warn!(
                target: "agent.server",
                "not bootstrapping while an existing cluster expects a server at this address; use `join` or retry_join \
                 to join it sooner",
            );
        }
        let limit = if config.has_join_addresses { DISCOVERY_TIMEOUT } else { server.raft().contact_interval() };
        let remaining = limit.saturating_sub(started.elapsed());
        if all_empty && (settled || remaining.is_zero()) && !may_find_cluster(&server, &alive) {
            // Listing the others reserves them, in case one of them also has `bootstrap`.
            let mut peers: Vec<Peer> = alive.iter().filter_map(|member| peer(member, false)).collect();
            peers.push(Peer { id: config.node_id.clone(), address: config.address.to_string(), voter: true });
            match server.raft().bootstrap(&peers).await {
                Ok(()) => return,
                Err(error) => tracing::warn!(target: "agent.server", %error, "Failed to bootstrap cluster"),
            }
        }
        let interval = if all_empty { DISCOVERY_POLL_INTERVAL } else { RETRY_DELAY };
        sleep_or_change(&mut changes, if remaining.is_zero() { interval } else { interval.min(remaining) }).await;
    }
}

/// Returns whether a cluster may still turn up, although the `queried` servers are all empty: the
/// agent has further addresses to join, another server has appeared since, or a cluster is trying
/// to reach this one.
fn may_find_cluster(server: &Server, queried: &[Arc<Member>]) -> bool {
    let config = server.config();
    let joining = config.has_join_addresses
        && server.gossip().lan.as_ref().is_some_and(|pool| !pool.has_tried_joining())
        && server.inner.started.elapsed() < JOIN_TIMEOUT;
    let is_new = |member: &Arc<Member>| {
        let is_other_server = member.server.is_some() && !member.id.is_empty() && member.id != config.node_id;
        is_other_server && member.status.is_active() && !queried.iter().any(|known| known.id == member.id)
    };
    joining || server.raft().is_addressed_as_member() || server.members().list().iter().any(is_new)
}

/// Returns the addresses in a server's Raft configuration; none if it belongs to no cluster.
pub(crate) async fn peers_of(server: &Server, member: &Member) -> Result<Vec<String>, CallError> {
    let Some(address) = member.server_address() else { return Ok(Vec::new()) };
    server.connections().call::<StatusPeers>(address, &DcRequest::default(), PEERS_TIMEOUT).await
}

fn peer(member: &Member, voter: bool) -> Option<Peer> {
    Some(Peer { id: member.id.clone(), address: member.server_address()?.to_string(), voter })
}

/// Logs the blocker if it has changed or a reminder is due. Returns the time until the next
/// reminder.
fn log_blocker(
    blocker: BootstrapBlocker,
    last_logged: &mut Option<(BootstrapBlocker, Instant)>,
    now: Instant,
) -> Duration {
    if let Some((before, at)) = last_logged
        && *before == blocker
        && now < *at + REMINDER_INTERVAL
    {
        return *at + REMINDER_INTERVAL - now;
    }
    match &blocker {
        BootstrapBlocker::TooFewServers(message) => tracing::info!(target: "agent.server", "{message}"),
        BootstrapBlocker::Conflict(message) => tracing::error!(target: "agent.server", "{message}"),
    }
    *last_logged = Some((blocker, now));
    REMINDER_INTERVAL
}

async fn sleep_or_change(changes: &mut watch::Receiver<u64>, delay: Duration) {
    // If the member list can no longer change, wait for the timeout.
    let _ = timeout(delay, async {
        if changes.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    })
    .await;
}

async fn round(server: &Server, waited: Duration) -> Round {
    if server.raft().has_state().await {
        tracing::info!(target: "agent.server", "Raft data found, disabling bootstrap mode");
        return Round::Done;
    }
    let config = server.config();
    let servers = match compatible_servers(server.members().list(), config.bootstrap_expect) {
        Ok(servers) => servers,
        Err(conflict) => return Round::Wait(BootstrapBlocker::Conflict(conflict)),
    };
    let voters: Vec<&Arc<Member>> = servers.iter().filter(|member| is_voter(member)).collect();
    if voters.len() < config.bootstrap_expect as usize {
        return Round::Wait(BootstrapBlocker::TooFewServers(too_few_servers_message(&voters, config.bootstrap_expect)));
    }
    for member in servers.iter().filter(|member| member.id != config.node_id) {
        match has_peers(server, member).await {
            Some(false) => {}
            Some(true) => {
                let name = &member.name;
                tracing::info!(
                    target: "agent.server",
                    server = %name,
                    "Existing Raft peers reported by server, disabling bootstrap mode",
                );
                return Round::Done;
            }
            None => return Round::Later(RETRY_DELAY),
        }
    }
    // Only one server bootstraps, because two with different member lists would create different
    // clusters.
    let rank = voters.iter().filter(|member| member.id < config.node_id).count() as u32;
    if waited < DELAY_PER_RANK * rank {
        return Round::Later(DELAY_PER_RANK * rank - waited);
    }
    if may_find_cluster(server, &servers) {
        return Round::Later(DISCOVERY_POLL_INTERVAL);
    }
    form_cluster(server, &servers).await
}

fn is_voter(member: &Member) -> bool {
    member.server.as_ref().is_some_and(|details| !details.non_voter)
}

/// Returns a message that lists the known servers and explains how to join the rest.
fn too_few_servers_message(voters: &[&Arc<Member>], expected: u32) -> String {
    let names: Vec<&str> = voters.iter().map(|member| member.name.as_str()).collect();
    format!(
        "{} of {expected} servers known ({}), no cluster is formed yet; join the others with the command join or with retry_join",
        names.len(),
        names.join(", ")
    )
}

/// Returns the live servers among `members`.
///
/// # Errors
/// Returns an error if a server is in bootstrap mode or has a conflicting `bootstrap_expect`.
fn compatible_servers(members: Vec<Arc<Member>>, expected: u32) -> Result<Vec<Arc<Member>>, String> {
    let mut servers = Vec::new();
    for member in members {
        let Some(details) = &member.server else { continue };
        if !member.status.is_active() || member.id.is_empty() {
            continue;
        }
        let (name, their_expect) = (&member.name, details.expect);
        if their_expect != 0 && their_expect != expected {
            return Err(format!(
                "Member {name} has a conflicting expect value: it expects {their_expect} servers, this one {expected}. All nodes \
                 should expect the same number."
            ));
        }
        if details.bootstrap {
            return Err(format!("Member {name} has bootstrap mode. Expect disabled."));
        }
        servers.push(member);
    }
    Ok(servers)
}

/// Returns whether a server belongs to a cluster, or `None` if it does not respond.
async fn has_peers(server: &Server, member: &Member) -> Option<bool> {
    let mut backoff = PEERS_BACKOFF;
    for attempt in 1..=PEERS_ATTEMPTS {
        let delay = backoff.next_delay();
        match peers_of(server, member).await {
            Ok(peers) => return Some(!peers.is_empty()),
            Err(error) => {
                let name = &member.name;
                tracing::error!(
                    target: "agent.server",
                    server = %name,
                    nextRetryInterval = ?delay,
                    %error,
                    "Failed to confirm peer status for server (will retry).",
                );
            }
        }
        if attempt < PEERS_ATTEMPTS {
            sleep(delay).await;
        }
    }
    None
}

async fn form_cluster(server: &Server, servers: &[Arc<Member>]) -> Round {
    let peers: Vec<Peer> = servers.iter().filter_map(|member| peer(member, is_voter(member))).collect();
    let addresses: Vec<&str> = peers.iter().map(|peer| peer.address.as_str()).collect();
    tracing::info!(
        target: "agent.server",
        peers = %addresses.join(","),
        "Found expected number of peers, attempting bootstrap",
    );
    match server.raft().bootstrap(&peers).await {
        Ok(()) => Round::Done,
        Err(error) => {
            tracing::error!(target: "agent.server", error = %error.message, "Failed to bootstrap cluster");
            Round::Later(RETRY_DELAY)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::members::ServerDetails;
    use tribune_gossip::MemberStatus;

    fn server(name: &str, expect: u32, bootstrap: bool) -> Arc<Member> {
        Arc::new(Member {
            name: name.into(),
            id: name.into(),
            datacenter: "dc1".into(),
            address: [127, 0, 0, 1].into(),
            status: MemberStatus::Alive,
            version: String::new(),
            server: Some(ServerDetails { expect, bootstrap, ..ServerDetails::default() }),
        })
    }

    #[test]
    fn messages_name_known_servers_and_conflicts() {
        let few =
            compatible_servers(vec![server("s1", 3, false), server("s2", 0, false)], 3).expect("they fit together");
        let message = too_few_servers_message(&few.iter().collect::<Vec<_>>(), 3);
        assert!(message.starts_with("2 of 3 servers known (s1, s2)"), "{message}");
        let other =
            compatible_servers(vec![server("s1", 3, false), server("s2", 5, false)], 3).expect_err("they do not");
        assert!(other.contains("s2") && other.contains("expects 5 servers, this one 3"), "{other}");
        assert!(compatible_servers(vec![server("s1", 0, true)], 3).is_err());
    }

    #[test]
    fn unchanged_blocker_is_logged_at_intervals() {
        let few = |message: &str| BootstrapBlocker::TooFewServers(message.to_owned());
        let (mut last_logged, start) = (None, Instant::now());
        assert_eq!(log_blocker(few("1 of 3"), &mut last_logged, start), REMINDER_INTERVAL);
        assert_eq!(
            log_blocker(few("1 of 3"), &mut last_logged, start + REMINDER_INTERVAL / 3),
            REMINDER_INTERVAL * 2 / 3,
            "already logged"
        );
        assert_eq!(
            log_blocker(few("2 of 3"), &mut last_logged, start + REMINDER_INTERVAL / 2),
            REMINDER_INTERVAL,
            "changed"
        );
        assert_eq!(
            log_blocker(few("2 of 3"), &mut last_logged, start + REMINDER_INTERVAL * 2),
            REMINDER_INTERVAL,
            "reminder is due"
        );
    }
}
