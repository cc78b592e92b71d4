//! Autopilot's server health (`spec/semantics.md` 14.2), computed from each server's Raft stats.

use crate::Server;
use crate::membership::members::Member;
use chrono::{DateTime, SecondsFormat, Utc};
use futures::future::join_all;
use parking_lot::{Mutex, RwLock};
use std::collections::HashMap;
use tokio::sync::Notify;
use tribune_gossip::MemberStatus;
use tribune_messages::cluster::{Empty, RaftStats};
use tribune_raft::{Peer, Raft};
use tribune_rpc::method::StatusRaftStats;
use tribune_telemetry::metrics::Gauge;
use tribune_types::operator::{AutopilotConfig, ClusterHealth, ServerHealth};
use tribune_types::overview::{Fault, ServerSummary};
use tribune_types::{GoDuration, Index, Timestamp};

static HEALTHY: Gauge = Gauge::new("autopilot.healthy");
static TOLERANCE: Gauge = Gauge::new("autopilot.failure_tolerance");

/// The last-contact value of a server that reported none.
const NEVER: GoDuration = GoDuration(-1);

/// A server's Raft progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Progress {
    contact: GoDuration,
    term: u64,
    index: Index,
}

impl From<RaftStats> for Progress {
    fn from(stats: RaftStats) -> Progress {
        let contact = match stats.last_contact.as_str() {
            "0" => GoDuration::ZERO,
            text => text.parse().unwrap_or(NEVER),
        };
        Progress { contact, term: stats.last_term, index: stats.last_index }
    }
}

/// The last health that the leader computed; the default (not healthy, no servers) before that.
#[derive(Default)]
pub(crate) struct Health {
    current: RwLock<ClusterHealth>,
    /// Wakes autopilot before its next tick.
    wakeup: Notify,
    /// When this server became leader.
    leads_since: Mutex<Timestamp>,
    /// The detected misconfigurations.
    faults: Mutex<Vec<Fault>>,
}

impl Health {
    /// Returns the most recently computed health.
    pub(crate) fn current(&self) -> ClusterHealth {
        self.current.read().clone()
    }

    /// Returns the last health, corrected by what Raft has learned since. Operators use the failure
    /// tolerance to decide whether they may stop a server, so it must not count one that was just
    /// found empty or demoted.
    pub(crate) fn revised(&self, raft: &Raft) -> ClusterHealth {
        let mut servers = self.current().servers;
        for server in &mut servers {
            let demoted = server.voter && !raft.is_full_voter(&server.id);
            server.healthy &= !demoted && !raft.is_excluded(&server.id);
        }
        summarize(servers)
    }

    /// Records that this server has become leader.
    pub(super) fn record_election(&self) {
        *self.leads_since.lock() = Timestamp::now().to_second();
    }

    /// Returns the server summary shown in the overview.
    pub(super) fn summary(&self, server: &Server) -> ServerSummary {
        let health = self.current.read();
        ServerSummary {
            total: health.servers.len(),
            healthy: health.servers.iter().filter(|server| server.healthy).count(),
            failure_tolerance: health.failure_tolerance,
            leader: server.config().node_name.clone(),
            leader_since: *self.leads_since.lock(),
            faults: self.faults.lock().clone(),
            ..ServerSummary::default()
        }
    }

    /// Replaces the faults, unless they differ only in addresses. Gateways are tried in random
    /// order, and every change is replicated to all servers.
    pub(super) fn set_faults(&self, faults: Vec<Fault>) {
        let port = |word: &str| word.trim_end_matches(':').rsplit_once(':')?.1.parse::<u16>().ok();
        let without_addresses =
            |fault: &Fault| fault.text.split(' ').filter(|word| port(word).is_none()).collect::<String>();
        let mut current = self.faults.lock();
        if !current.iter().map(without_addresses).eq(faults.iter().map(without_addresses)) {
            *current = faults;
        }
    }

    pub(super) fn publish(&self, health: ClusterHealth) {
        HEALTHY.set(f64::from(u8::from(health.healthy)));
        TOLERANCE.set(health.failure_tolerance as f64);
        *self.current.write() = health;
    }

    /// Clears the health after a loss of leadership.
    pub(super) fn clear(&self) {
        *self.current.write() = ClusterHealth::default();
        self.faults.lock().clear();
        HEALTHY.set(f64::NAN);
        TOLERANCE.set(0.0);
    }

    /// Triggers an immediate health check, after a server was added.
    pub(super) fn request_check(&self) {
        self.wakeup.notify_one();
    }

    pub(super) async fn check_requested(&self) {
        self.wakeup.notified().await;
    }
}

/// Fetches the Raft stats of all servers concurrently. A server that times out retains its previous
/// stats.
pub(super) async fn fetch_progress(server: &Server, last: &mut HashMap<String, Progress>) {
    let (_, peers) = server.raft().configuration();
    last.retain(|id, _| peers.iter().any(|peer| peer.id == *id));
    let limit = server.config().server_health_interval / 2;
    let local_id = &server.config().node_id;
    let targets = peers
        .iter()
        .filter(|peer| peer.id != *local_id)
        .filter_map(|peer| Some((peer.id.clone(), server.inner.directory.address(&peer.id)?)));
    let responses = join_all(targets.map(|(id, address)| async move {
        let call = server.connections().call::<StatusRaftStats>(address, &Empty {}, limit);
        (id, tokio::time::timeout(limit, call).await)
    }));
    for (id, response) in responses.await {
        if let Ok(Ok(stats)) = response {
            last.insert(id, stats.into());
        }
    }
    let raft = server.raft();
    let own_progress = Progress { contact: GoDuration::ZERO, term: raft.last_log_term(), index: raft.last_log_index() };
    last.insert(local_id.clone(), own_progress);
}

/// Computes the health of every Raft peer.
pub(super) fn assess(
    server: &Server,
    settings: &AutopilotConfig,
    progress: &HashMap<String, Progress>,
    before: &ClusterHealth,
) -> ClusterHealth {
    let members = server.inner.directory.servers();
    let (_, peers) = server.raft().configuration();
    let servers = peers.into_iter().map(|mut peer| {
        peer.address = server.address_of(&peer);
        let member = members.get(&peer.id).map(|member| &**member);
        let previous = before.servers.iter().find(|previous| previous.id == peer.id);
        let progress = progress.get(&peer.id).copied();
        server_health(server, peer, member, settings, progress, previous)
    });
    summarize(servers.collect())
}

fn server_health(
    server: &Server,
    peer: Peer,
    member: Option<&Member>,
    settings: &AutopilotConfig,
    progress: Option<Progress>,
    previous: Option<&ServerHealth>,
) -> ServerHealth {
    let raft = server.raft();
    let status = member.map_or(MemberStatus::Left, |member| member.status);
    let Progress { contact, term, index } = progress.unwrap_or(Progress { contact: NEVER, term: 0, index: 0 });
    let healthy = status.is_active()
        && !raft.is_excluded(&peer.id)
        && (GoDuration::ZERO..=settings.last_contact_threshold).contains(&contact)
        && term == raft.last_log_term()
        && index + settings.max_trailing_logs >= raft.last_log_index();
    let stable_since = match previous {
        Some(previous) if previous.healthy == healthy => previous.stable_since.clone(),
        _ => DateTime::<Utc>::from(tribune_env::now()).to_rfc3339_opts(SecondsFormat::Secs, true),
    };
    ServerHealth {
        leader: peer.id == server.config().node_id,
        id: peer.id,
        name: member.map(|member| member.name.clone()).unwrap_or_default(),
        address: peer.address,
        serf_status: status.as_str().to_owned(),
        version: member.map(|member| member.version.clone()).unwrap_or_default(),
        last_contact: contact,
        last_term: term,
        last_index: index,
        healthy,
        voter: peer.voter,
        stable_since,
    }
}

/// Computes cluster health. It is healthy if all servers are, and its failure tolerance is the
/// number of healthy voters beyond a quorum.
fn summarize(servers: Vec<ServerHealth>) -> ClusterHealth {
    let voters = servers.iter().filter(|server| server.voter).count() as i64;
    let healthy_voters = servers.iter().filter(|server| server.voter && server.healthy).count() as i64;
    ClusterHealth {
        healthy: !servers.is_empty() && servers.iter().all(|server| server.healthy),
        failure_tolerance: (healthy_voters - (voters / 2 + 1)).max(0),
        servers,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_tolerance_counts_healthy_voters_beyond_quorum() {
        let servers = |healthy: &[bool]| {
            healthy.iter().map(|&healthy| ServerHealth { healthy, voter: true, ..ServerHealth::default() }).collect()
        };
        let summary = |healthy: &[bool]| {
            let health = summarize(servers(healthy));
            (health.healthy, health.failure_tolerance)
        };
        assert_eq!(summary(&[true]), (true, 0));
        assert_eq!(summary(&[true, true, true]), (true, 1));
        assert_eq!(summary(&[true, false, true]), (false, 0));
        assert_eq!(summary(&[]), (false, 0));
    }

    #[test]
    fn last_contact_is_parsed_including_never() {
        let contact =
            |text: &str| Progress::from(RaftStats { last_contact: text.into(), ..RaftStats::default() }).contact;
        assert_eq!(contact("0"), GoDuration::ZERO);
        assert_eq!(contact("12.5ms"), GoDuration(12_500_000));
        assert_eq!(contact("never"), NEVER);
    }
}
