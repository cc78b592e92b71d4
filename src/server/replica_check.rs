//! The replica check: all servers hash their state at one Raft index, and the leader compares the
//! hashes.
//!
//! The leader appends a [`Command::ReplicaCheck`]. Applying it only clones the root of the state,
//! which each server then hashes on a blocking thread while it applies further entries. The leader
//! polls for the hashes and records mismatches in the log, so that they outlast its term.

use crate::cluster_version::{self, ProbeError, probe};
use crate::endpoints::kvs::RAFT_APPLY;
use crate::{Endpoint, ServedBy, Server};
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tribune_acl::{Access, Resource};
use tribune_messages::replicas::*;
use tribune_raft::Peer;
use tribune_rpc::method::{OperatorRaftVerify, StatusReplicaHash};
use tribune_state::{Checkpoint, Command, Outcome, Snapshot, WatchSet, version};
use tribune_telemetry::metrics::{Gauge, Sample};
use tribune_types::overview::Fault;
use tribune_types::replicas::*;
use tribune_types::{Error, Index, Result};

static MISMATCHES: Gauge = Gauge::new("raft.replica_mismatches");
static CLUSTER_VERSION: Gauge = Gauge::new("raft.cluster_version");
static HASH_TIME: Sample = Sample::new("raft.replica_hash");

/// How long a server may take to apply the check's entry.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a server may take to deliver its hash. This is below the default timeout of a forwarded
/// RPC.
const HASH_TIMEOUT: Duration = Duration::from_secs(45);
/// Interval at which the leader polls for a hash.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A server's state for replica checks.
#[derive(Default)]
pub(crate) struct ReplicaCheck {
    /// Held on the leader for the duration of a check.
    running: tokio::sync::Mutex<()>,
    /// The nonce of the newest check that this server has applied, and its hash once it is
    /// computed.
    latest: Mutex<Option<(String, Option<StateHash>)>>,
}

impl ReplicaCheck {
    fn response(&self, id: &str, nonce: &str) -> ReplicaHashResponse {
        let latest = self.latest.lock();
        let hash = latest.as_ref().filter(|(known, _)| known == nonce).map(|(_, hash)| hash.clone());
        ReplicaHashResponse { id: id.to_owned(), started: hash.is_some(), hash: hash.flatten() }
    }
}

/// Hashes the state at each check that this server applies, one at a time. Runs on every server.
pub(crate) async fn hash_checkpoints(server: Server) {
    let latest = &server.inner.replica_check.latest;
    loop {
        let Checkpoint { nonce, state } = server.store().next_checkpoint().await;
        *latest.lock() = Some((nonce.clone(), None));
        let start = Instant::now();
        match tribune_env::spawn_blocking(move || state.hash()).await {
            Ok(hash) => {
                HASH_TIME.since(start);
                *latest.lock() = Some((nonce, Some(hash)));
            }
            Err(error) => tracing::error!(target: "agent.server", %error, "failed to hash the state"),
        }
    }
}

impl Endpoint for StatusReplicaHash {
    const SERVED_BY: ServedBy = ServedBy::Here;

    fn serve(server: &Server, args: ReplicaHashRequest) -> BoxFuture<'_, Result<ReplicaHashResponse>> {
        Box::pin(async move { Ok(server.inner.replica_check.response(&server.config().node_id, &args.nonce)) })
    }
}

impl Endpoint for OperatorRaftVerify {
    fn serve(server: &Server, args: ReplicaCheckRequest) -> BoxFuture<'_, Result<ReplicaReport>> {
        Box::pin(async move {
            server.resolve(&args.token).await?.check(Resource::Operator, Access::Write, "")?;
            check(server).await
        })
    }
}

/// Leader task: checks the replicas periodically, unless nothing was written since they were last
/// found to be equal.
pub(crate) async fn run(server: Server) {
    let interval = server.config().replica_check_interval;
    if interval.is_zero() {
        return std::future::pending().await;
    }
    let mut verified_index = None;
    loop {
        sleep(interval).await;
        if verified_index == Some(server.store().snapshot().last_index()) {
            continue;
        }
        match check(&server).await {
            Ok(report) => verified_index = report.is_ok().then_some(report.index),
            Err(error) => tracing::warn!(target: "agent.server", error = %error.message, "replica check failed"),
        }
    }
}

/// Runs one check, after the one in progress if there is one.
async fn check(server: &Server) -> Result<ReplicaReport> {
    let _running = server.inner.replica_check.running.lock().await;
    cluster_version::raise(server).await;
    let (cluster_version, (_, peers)) = (server.raft().cluster_version(), server.raft().configuration());
    let (index, responses) = if cluster_version < version::REPLICA_CHECK {
        (0, join_all(peers.iter().map(|peer| explain_version(server, peer).map(Err))).await)
    } else {
        let nonce = tribune_env::uuid().to_string();
        let Outcome::Number(index) = server.apply(Command::ReplicaCheck(nonce.clone()), RAFT_APPLY).await? else {
            return Err(Error::new("the replica check was superseded by a snapshot restore"));
        };
        let request = ReplicaHashRequest { nonce };
        (index, join_all(peers.iter().map(|peer| fetch_hash(server, peer, &request))).await)
    };
    let name =
        |peer: &Peer| server.inner.directory.server(&peer.id).map_or_else(|| peer.id.clone(), |it| it.name.clone());
    let results = peers.iter().zip(compare(&responses));
    let mut servers: Vec<_> =
        results.map(|(peer, result)| ReplicaResult { id: peer.id.clone(), node: name(peer), ..result }).collect();
    servers.sort_by(|a, b| a.node.cmp(&b.node));
    let report = ReplicaReport { index, cluster_version, servers };
    log(&report);
    record(server, &report).await;
    Ok(report)
}

/// Why a server's hash is unavailable.
struct MissingHash {
    status: ReplicaStatus,
    detail: String,
}

impl MissingHash {
    fn new(status: ReplicaStatus, detail: impl Into<String>) -> MissingHash {
        MissingHash { status, detail: detail.into() }
    }
}

impl From<ProbeError> for MissingHash {
    fn from(error: ProbeError) -> MissingHash {
        match error.is_unknown_method() {
            true => MissingHash::new(ReplicaStatus::Unsupported, "its release has no replica check"),
            false => MissingHash::new(ReplicaStatus::Unreachable, error.to_string()),
        }
    }
}

/// Reports whether a server is the reason that the cluster version is too low for a check.
async fn explain_version(server: &Server, peer: &Peer) -> MissingHash {
    match cluster_version::supported_by(server, peer).await {
        Ok(supported) if supported.max < version::REPLICA_CHECK => {
            MissingHash::new(ReplicaStatus::Unsupported, format!("supports only cluster {supported}"))
        }
        Ok(_) => {
            let detail = format!("the check requires cluster version {}", version::REPLICA_CHECK);
            MissingHash::new(ReplicaStatus::NotCompared, detail)
        }
        Err(error) => error.into(),
    }
}

async fn fetch_hash(server: &Server, peer: &Peer, request: &ReplicaHashRequest) -> Result<StateHash, MissingHash> {
    let start = Instant::now();
    loop {
        let response = match peer.id == server.config().node_id {
            true => server.inner.replica_check.response(&peer.id, &request.nonce),
            false => probe::<StatusReplicaHash>(server, server.address_of(peer).parse().ok(), request).await?,
        };
        match response {
            ReplicaHashResponse { id, .. } if id != peer.id => return Err(ProbeError::OtherServer(id).into()),
            ReplicaHashResponse { hash: Some(hash), .. } => return Ok(hash),
            ReplicaHashResponse { started: false, .. } if start.elapsed() >= APPLY_TIMEOUT => {
                return Err(MissingHash::new(ReplicaStatus::Lagging, "did not apply the check's log entry in time"));
            }
            _ if start.elapsed() >= HASH_TIMEOUT => {
                return Err(MissingHash::new(ReplicaStatus::Lagging, "did not finish hashing in time"));
            }
            _ => sleep(POLL_INTERVAL).await,
        }
    }
}

/// Compares each response with the others. The leader's hash has no special weight: it can be the
/// one that diverged.
fn compare(responses: &[Result<StateHash, MissingHash>]) -> Vec<ReplicaResult> {
    let hashes: Vec<&StateHash> = responses.iter().flatten().collect();
    let format = hashes.iter().map(|hash| hash.format).max().unwrap_or_default();
    let comparable: Vec<&StateHash> = hashes.into_iter().filter(|hash| hash.format == format).collect();
    let count = |hash: &StateHash| comparable.iter().filter(|other| other.total == hash.total).count();
    let majority = comparable.iter().copied().find(|hash| count(hash) * 2 > comparable.len());
    let classify = |hash: &StateHash| {
        let (status, detail) = if hash.format != format {
            (ReplicaStatus::Unsupported, "its release uses an older hash format")
        } else if comparable.len() == 1 && responses.len() > 1 {
            (ReplicaStatus::NotCompared, "no other server reported a hash")
        } else {
            match majority {
                Some(majority) if majority.total == hash.total => (ReplicaStatus::Ok, ""),
                Some(_) => (ReplicaStatus::Mismatch, ""),
                None => (ReplicaStatus::Mismatch, "no hash has a majority"),
            }
        };
        let others = majority.as_ref().map_or(&comparable[..], std::slice::from_ref);
        let differs = |table: &&String| others.iter().any(|other| other.tables.get(*table) != hash.tables.get(*table));
        let tables =
            hash.tables.keys().filter(|_| status == ReplicaStatus::Mismatch).filter(differs).cloned().collect();
        ReplicaResult { status, hash: hash.total.clone(), tables, detail: detail.into(), ..ReplicaResult::default() }
    };
    let results = responses.iter().map(|response| match response {
        Ok(hash) => classify(hash),
        Err(MissingHash { status, detail }) => {
            ReplicaResult { status: *status, detail: detail.clone(), ..ReplicaResult::default() }
        }
    });
    results.collect()
}

fn log(report: &ReplicaReport) {
    let index = report.index;
    if report.is_ok() {
        tracing::info!(target: "agent.server", index, servers = report.servers.len(), "replica check passed");
    }
    for ReplicaResult { id, node, status, tables, detail, .. } in &report.servers {
        match status {
            ReplicaStatus::Ok => {}
            ReplicaStatus::Mismatch => tracing::error!(
                target: "agent.server",
                %node,
                %id,
                index,
                tables = %tables.join(","),
                "replica check found a server whose state has diverged",
            ),
            _ => tracing::warn!(target: "agent.server", %node, %status, %detail, "replica check skipped a server"),
        }
    }
}

/// Returns the mismatches to record after a check. A server that could not be compared keeps its
/// earlier record.
fn updated_mismatches(recorded: &[ReplicaMismatch], report: &ReplicaReport) -> Vec<ReplicaMismatch> {
    let mismatches = report.servers.iter().filter_map(|ReplicaResult { id, node, status, tables, .. }| {
        let earlier = recorded.iter().find(|earlier| earlier.id == *id);
        match status {
            ReplicaStatus::Ok => None,
            ReplicaStatus::Mismatch if earlier.is_none_or(|earlier| earlier.tables != *tables) => {
                Some(ReplicaMismatch {
                    id: id.clone(),
                    node: node.clone(),
                    index: report.index,
                    tables: tables.clone(),
                })
            }
            _ => earlier.cloned(),
        }
    });
    mismatches.collect()
}

/// Replicates the mismatches if they changed. The report is valid without that, so a failure is
/// only logged.
async fn record(server: &Server, report: &ReplicaReport) {
    let recorded = server.store().snapshot().replica_mismatches(&mut WatchSet::none()).1.to_vec();
    let mismatches = updated_mismatches(&recorded, report);
    if mismatches != recorded
        && let Err(error) = server.apply(Command::ReplicaMismatches(mismatches), RAFT_APPLY).await
    {
        tracing::error!(target: "agent.server", error = %error.message, "failed to record the result of a replica check");
    }
    report_gauges(&server.store().snapshot());
}

/// Sets the gauges for the replica check and the cluster version.
pub(crate) fn report_gauges(state: &Snapshot) {
    MISMATCHES.set(state.replica_mismatches(&mut WatchSet::none()).1.len() as f64);
    CLUSTER_VERSION.set(f64::from(state.cluster_version()));
}

/// Returns a line for `tribune health` for each diverged server, and the index at which the list
/// changed.
pub(crate) fn faults(state: &Snapshot, watch: &mut WatchSet) -> (Index, Vec<Fault>) {
    let (modify_index, mismatches) = state.replica_mismatches(watch);
    let faults = mismatches.iter().map(|ReplicaMismatch { node, index, tables, .. }| Fault {
        text: format!("the state of server {node} differed from other servers at index {index}: {}", tables.join(", ")),
        remedy: "see \"A replica has diverged\" in docs/operations.md; operator raft verify checks again".into(),
        services: Vec::new(),
    });
    (modify_index, faults.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use ReplicaStatus::{Lagging, Mismatch, NotCompared, Unreachable, Unsupported};

    const OK: ReplicaStatus = ReplicaStatus::Ok;

    fn hash(format: u32, kv: &str) -> Result<StateHash, MissingHash> {
        let tables = [("catalog".into(), "same".into()), ("kv".into(), kv.into())].into();
        Ok(StateHash { format, total: kv.into(), tables })
    }

    fn statuses(responses: &[Result<StateHash, MissingHash>]) -> Vec<ReplicaStatus> {
        compare(responses).iter().map(|result| result.status).collect()
    }

    #[test]
    fn the_minority_is_a_mismatch_and_without_a_majority_all_are() {
        let results = compare(&[hash(1, "b"), hash(1, "a"), hash(1, "a")]);
        assert_eq!((results[0].status, results[0].tables.join(",")), (Mismatch, "kv".into()));
        assert_eq!((results[1].status, results[1].tables.len()), (OK, 0));
        let tie = compare(&[hash(1, "a"), hash(1, "b")]);
        assert!(tie.iter().all(|result| result.status == Mismatch && result.tables == ["kv"]));
    }

    #[test]
    fn a_missing_or_incomparable_hash_is_no_mismatch() {
        let missing = |status| Err(MissingHash::new(status, ""));
        assert_eq!(statuses(&[hash(1, "a")]), [OK]);
        assert_eq!(statuses(&[hash(1, "a"), missing(Lagging), hash(1, "a")]), [OK, Lagging, OK]);
        assert_eq!(statuses(&[hash(1, "a"), missing(Unreachable)]), [NotCompared, Unreachable]);
        assert_eq!(statuses(&[hash(1, "a"), hash(2, "b"), hash(2, "b")]), [Unsupported, OK, OK]);
    }

    #[test]
    fn a_mismatch_is_recorded_until_the_server_matches_or_is_removed() {
        let report = |index, status| {
            let server = ReplicaResult { id: "a".into(), status, ..ReplicaResult::default() };
            ReplicaReport { index, servers: vec![server], ..ReplicaReport::default() }
        };
        let recorded = updated_mismatches(&[], &report(5, Mismatch));
        assert_eq!(recorded[0].index, 5);
        assert_eq!(updated_mismatches(&recorded, &report(6, Mismatch)), recorded);
        assert_eq!(updated_mismatches(&recorded, &report(6, Unreachable)), recorded);
        assert_eq!(updated_mismatches(&recorded, &report(6, OK)), []);
        assert_eq!(updated_mismatches(&recorded, &ReplicaReport::default()), []);
    }
}
