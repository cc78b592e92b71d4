//! Peering leader task: dials the peers whose tokens were used here, and deletes peerings that are
//! marked for deletion.

use super::stream::{self, End, Side};
use crate::Server;
use futures::StreamExt;
use rand::seq::SliceRandom;
use std::collections::HashMap;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;
use tribune_pacing::Backoff;
use tribune_peering::{Peering, PeeringState, Remote};
use tribune_rpc::peerstream::messages::{Open, Payload, ReplicationMessage};
use tribune_rpc::peerstream::{PeerClient, PeerError, PeerReason};
use tribune_state::Command;

/// Capacity of the outgoing message queue.
const QUEUE_CAPACITY: usize = 16;

/// Backoff after reaching a server that is not the leader. It is short because elections end
/// quickly.
const FAST_BACKOFF: Backoff = Backoff::exponential(Duration::from_millis(16), Duration::from_millis(8192));

/// Backoff after other failures.
const SLOW_BACKOFF: Backoff = Backoff::exponential(Duration::from_secs(1), Duration::from_secs(32));

/// A stream that lasted longer than this resets both backoffs.
const STABLE_STREAM_TIME: Duration = Duration::from_secs(64);

/// How long to wait for the peer to learn that a peering was deleted.
const TERMINATION_TIMEOUT: Duration = Duration::from_secs(2);

/// Delay before retrying a failed deletion.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Maximum number of servers tried in a secret exchange, including leader redirects.
const MAX_ATTEMPTS: usize = 8;

/// Leader task: dials peers and deletes marked peerings.
pub async fn run(server: Server) {
    if !server.config().peering {
        return std::future::pending().await;
    }
    let _guard = ClearLinksOnDrop(&server);
    let mut dialing: HashMap<String, AbortHandle> = HashMap::new();
    let mut tasks = JoinSet::new();
    loop {
        let ((_, rows), watch) = server.store().read(|state, watch| state.peerings(watch));
        server.inner.peers.retain(&rows);
        // A peering marked for deletion keeps its stream until the peer has been notified.
        dialing.retain(|id, task| {
            let needed = rows.iter().any(|row| row.id == *id && row.state() != PeeringState::Terminated);
            if !needed {
                task.abort();
            }
            needed && !task.is_finished()
        });
        for row in &rows {
            if row.dials() && row.is_active() && !dialing.contains_key(&row.id) {
                dialing.insert(row.id.clone(), tasks.spawn(dial(server.clone(), row.id.clone())));
            }
        }
        let marked = rows.iter().filter(|row| row.state() == PeeringState::Deleting);
        for row in marked {
            remove(&server, row).await;
        }
        while tasks.try_join_next().is_some() {}
        watch.changed().await;
    }
}

/// Clears the stream status when leadership ends.
struct ClearLinksOnDrop<'a>(&'a Server);

impl Drop for ClearLinksOnDrop<'_> {
    fn drop(&mut self) {
        self.0.inner.peers.clear();
    }
}

/// Deletes a peering once the peer has been notified or the wait times out.
async fn remove(server: &Server, row: &Peering) {
    let _ = tokio::time::timeout(TERMINATION_TIMEOUT, server.inner.peers.for_peering(&row.id).closed()).await;
    while let Err(error) = server.apply(Command::PeeringDelete(row.id.clone()), "").await {
        tracing::warn!(target: "agent.server.peering", peer = %row.name, error = %error.message, "failed to remove a peering");
        sleep(RETRY_DELAY).await;
    }
    tracing::info!(target: "agent.server.peering", peer = %row.name, "peering removed");
}

/// Connects to a server of a cluster.
async fn client(peering: &Peering, address: &str) -> Result<PeerClient, PeerError> {
    PeerClient::connect(address, &peering.peer_ca_pems, &peering.peer_server_name).await
}

/// Returns the peer's addresses in random order, to spread the load over its servers.
fn shuffled(peering: &Peering) -> Vec<String> {
    let mut addresses = peering.addresses().to_vec();
    addresses.shuffle(&mut tribune_env::rng());
    addresses
}

/// Exchanges the establishment secret for a stream secret.
///
/// # Errors
/// Returns an error if the peer rejects the secret or none of its servers is reachable.
pub async fn exchange(peering: &Peering, establishment: &str) -> Result<String, PeerError> {
    let mut addresses = shuffled(peering);
    addresses.reverse();
    let mut last_error = PeerError::new(PeerReason::Unavailable, "there is no address");
    for _ in 0..MAX_ATTEMPTS {
        let Some(address) = addresses.pop() else { break };
        let attempt = async { client(peering, &address).await?.exchange(&peering.peer_id, establishment).await };
        last_error = match attempt.await {
            Ok(secret) => return Ok(secret),
            Err(error) if matches!(error.reason, PeerReason::Denied | PeerReason::Invalid | PeerReason::Gone) => {
                return Err(error);
            }
            Err(error) => error,
        };
        if let PeerReason::NotLeader(Some(leader)) = &last_error.reason {
            addresses.push(leader.clone());
        }
    }
    Err(last_error)
}

/// Keeps a stream to the peer open until the peering ends, reconnecting with backoff.
async fn dial(server: Server, id: String) {
    let (mut fast, mut slow) = (FAST_BACKOFF, SLOW_BACKOFF);
    let (mut leader, mut attempt) = (None, 0);
    loop {
        let state = server.store().snapshot();
        let Some(peering) = state.peering_with_id(&id).filter(|row| row.is_active()) else { return };
        let addresses = peering.addresses();
        let address = leader.take().unwrap_or_else(|| addresses[attempt % addresses.len()].clone());
        attempt += 1;
        let started = tokio::time::Instant::now();
        let error = match connect(&server, &peering, &address).await {
            Ok(End::Deleted | End::Terminated | End::Replaced) => return,
            Ok(End::Lost(reason)) => PeerError::new(PeerReason::Unavailable, reason),
            Err(error) => error,
        };
        server.inner.peers.for_peering(&id).record_failure();
        if started.elapsed() > STABLE_STREAM_TIME {
            (fast, slow) = (FAST_BACKOFF, SLOW_BACKOFF);
        }
        let delay = match error.reason {
            PeerReason::NotLeader(address) => {
                leader = address;
                fast.next_delay()
            }
            _ => {
                let (peer, error) = (&peering.name, &error.message);
                tracing::warn!(target: "agent.server.peering", %peer, %address, %error, "failed to connect to peer");
                slow.next_delay()
            }
        };
        sleep(delay).await;
    }
}

/// Opens a stream and runs it until it ends.
async fn connect(server: &Server, peering: &Peering, address: &str) -> Result<End, PeerError> {
    let secrets = server.store().snapshot().peering_secrets(&peering.id);
    let stream_secret = secrets.and_then(|secrets| Some(secrets.stream.as_ref()?.active.clone()));
    let open = Open {
        peer_id: peering.peer_id.clone(),
        stream_secret: stream_secret.unwrap_or_default(),
        remote: Some(Remote { datacenter: server.config().datacenter.clone(), ..Remote::default() }),
    };
    let mut client = client(peering, address).await?;
    let (outgoing, messages) = mpsc::channel::<ReplicationMessage>(QUEUE_CAPACITY);
    outgoing.try_send(Payload::Open(open).into()).expect("the queue is empty");
    let next = |mut messages: mpsc::Receiver<_>| async move { Some((messages.recv().await?, messages)) };
    let incoming = client.stream(futures::stream::unfold(messages, next).boxed()).await?;
    Ok(stream::run(server, peering.clone(), Side::Dials, incoming, outgoing).await)
}
