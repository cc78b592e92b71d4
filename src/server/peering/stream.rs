//! The replication stream to a peer. Each side subscribes to topics, acknowledges updates and sends
//! heartbeats. Reading and writing run concurrently, because waiting for one before the other could
//! deadlock.

use super::exports::Exports;
use super::imports::Imports;
use crate::Server;
use futures::StreamExt;
use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, interval, sleep, timeout};
use tracing::Instrument;
use tribune_peering::{Peering, PeeringState};
use tribune_rpc::peerstream::Incoming;
use tribune_rpc::peerstream::messages::{EmptyMessage, Payload, Rejection, ReplicationMessage, Request, TOPICS, Topic};
use tribune_state::Command;

/// Interval between heartbeats.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);

/// How long the peer may be silent before the stream counts as lost.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(120);

/// Changes within this interval are sent together.
const COALESCE_INTERVAL: Duration = Duration::from_millis(100);

/// How long the peer has to read the termination message.
const TERMINATION_TIMEOUT: Duration = Duration::from_secs(1);

/// Capacity of the queue of ACKs and NACKs.
const ACK_QUEUE_CAPACITY: usize = 1024;

/// The gRPC status code `UNKNOWN`.
const UNKNOWN: i32 = 2;

/// Which side opened the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// This cluster.
    Dials,
    /// The peer.
    Accepts,
}

/// How a stream ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// The peering is being deleted locally, and the peer has been notified.
    Deleted,
    /// The peer has deleted the peering.
    Terminated,
    /// A newer stream superseded this one.
    Replaced,
    /// The stream failed.
    Lost(String),
}

/// Runs a stream until it ends.
pub async fn run(
    server: &Server,
    peering: Peering,
    side: Side,
    incoming: Incoming,
    outgoing: mpsc::Sender<ReplicationMessage>,
) -> End {
    let link = server.inner.peers.for_peering(&peering.id);
    let guard = link.begin();
    tracing::info!(target: "agent.server.peering", peer = %peering.name, ?side, "connected to another cluster");
    let (acks, queue) = mpsc::channel(ACK_QUEUE_CAPACITY);
    let (subscribed, subscriptions) = watch::channel(BTreeSet::new());
    let mut readiness = server.readiness();
    let reader = Reader { server, peering: &peering, incoming, acks, subscribed };
    let renewed = wait_for_peering(server, &peering, |row| row.is_some_and(|row| row.peer_id != peering.peer_id));
    let writer = Writer { server, peering: &peering, side, outgoing, queue, subscriptions };
    let span = tracing::error_span!(target: "agent.server.peering", "stream", peer = %peering.name);
    let end = tokio::select! {
        end = reader.run().instrument(span.clone()) => end,
        end = writer.run().instrument(span) => end,
        () = guard.superseded() => End::Replaced,
        () = renewed => End::Lost("the peering was re-established with a new token".into()),
        _ = readiness.wait_for(|ready| !ready) => End::Lost("this server is no longer the leader".into()),
    };
    // A peer closes the stream when it is notified of the deletion.
    let row = server.store().snapshot().peering_with_id(&peering.id);
    match end {
        End::Lost(_) if row.is_none_or(|row| row.state() == PeeringState::Deleting) => End::Deleted,
        end => end,
    }
}

/// Waits until the stored peering satisfies `is_over`.
async fn wait_for_peering(server: &Server, peering: &Peering, is_over: impl Fn(Option<&Peering>) -> bool) {
    loop {
        let (row, watch) = server.store().read(|state, watch| {
            state.peerings(watch);
            state.peering_with_id(&peering.id)
        });
        if is_over(row.as_deref()) {
            return;
        }
        watch.changed().await;
    }
}

/// The receiving half of a stream.
struct Reader<'a> {
    server: &'a Server,
    peering: &'a Peering,
    incoming: Incoming,
    acks: mpsc::Sender<Request>,
    subscribed: watch::Sender<BTreeSet<Topic>>,
}

impl Reader<'_> {
    async fn run(mut self) -> End {
        let link = self.server.inner.peers.for_peering(&self.peering.id);
        let mut imports = Imports::new(self.server.clone(), self.peering.clone()).await;
        loop {
            let message = match timeout(HEARTBEAT_TIMEOUT, self.incoming.next()).await {
                Err(_) => return End::Lost("heartbeat timeout".into()),
                Ok(None) => return End::Lost("the other side closed the connection".into()),
                Ok(Some(Err(error))) => return End::Lost(error.message),
                Ok(Some(Ok(message))) => message,
            };
            link.record_received(matches!(message.payload, Some(Payload::Heartbeat(_))));
            match message.payload {
                Some(Payload::Request(request)) => self.handle_request(&request),
                Some(Payload::Response(response)) => {
                    let result = imports.handle_update(&response).await;
                    if let Err(reason) = &result {
                        tracing::warn!(target: "agent.server.peering", resource = ?response.id, error = %reason, "rejected a resource from peer");
                    }
                    let error = result.err().map(|message| Rejection { code: UNKNOWN, message });
                    let ack = Request { peer_id: String::new(), nonce: response.nonce, url: response.url, error };
                    if self.acks.send(ack).await.is_err() {
                        return End::Lost("failed to send on the stream".into());
                    }
                }
                Some(Payload::Terminated(_)) => return record_termination(self.server, self.peering).await,
                Some(Payload::Heartbeat(_)) => {}
                Some(Payload::Open(_)) | None => return End::Lost("unexpected message".into()),
            }
        }
    }

    /// Handles a subscription, ACK or NACK from the peer.
    fn handle_request(&self, handle_request: &Request) {
        let Some(topic) = Topic::from_url(&handle_request.url) else { return };
        if let Some(error) = &handle_request.error {
            tracing::warn!(target: "agent.server.peering", ?topic, error = ?error.message, "peer rejected a resource");
        }
        self.subscribed.send_if_modified(|subscribed| subscribed.insert(topic));
    }
}

/// Records that the peer has terminated the peering.
async fn record_termination(server: &Server, peering: &Peering) -> End {
    tracing::info!(target: "agent.server.peering", "the other cluster has removed the peering");
    match server.apply(Command::PeeringTerminate(peering.id.clone()), "").await {
        Ok(_) => End::Terminated,
        Err(error) => End::Lost(error.message),
    }
}

/// The sending half of a stream.
struct Writer<'a> {
    server: &'a Server,
    peering: &'a Peering,
    side: Side,
    outgoing: mpsc::Sender<ReplicationMessage>,
    queue: mpsc::Receiver<Request>,
    subscriptions: watch::Receiver<BTreeSet<Topic>>,
}

impl Writer<'_> {
    async fn run(mut self) -> End {
        if self.send_loop().await.is_err() {
            return End::Lost("failed to send on the stream".into());
        }
        // Half-close the stream. The peer closes it once it has read everything.
        drop(self.outgoing);
        sleep(TERMINATION_TIMEOUT).await;
        End::Deleted
    }

    async fn send(&self, payload: Payload) -> Result<(), ()> {
        self.outgoing.send(payload.into()).await.map_err(drop)?;
        self.server.inner.peers.for_peering(&self.peering.id).record_sent();
        Ok(())
    }

    /// Sends subscriptions, updates, ACKs and heartbeats until the peering is deleted.
    async fn send_loop(&mut self) -> Result<(), ()> {
        for (topic, url) in TOPICS {
            // The accepting side does not need the peer's addresses.
            if self.side == Side::Accepts && topic == Topic::Addresses {
                continue;
            }
            let peer_id = if self.side == Side::Dials { self.peering.peer_id.clone() } else { String::new() };
            self.send(Payload::Request(Request { peer_id, url: url.to_owned(), ..Request::default() })).await?;
        }
        let mut exports = Exports::new(self.server.clone(), &self.peering.name);
        let mut heartbeat = interval(HEARTBEAT_INTERVAL);
        heartbeat.reset();
        let is_removed = |row: Option<&Peering>| row.is_none_or(|row| row.state() == PeeringState::Deleting);
        let mut removed = pin!(wait_for_peering(self.server, self.peering, is_removed));
        loop {
            let topics = self.subscriptions.borrow_and_update().clone();
            let (items, changes, services) = exports.items(&topics);
            self.server.inner.peers.for_peering(&self.peering.id).record_exports(&services);
            for item in items {
                if let Some(response) = exports.next_update(&item) {
                    self.send(Payload::Response(response)).await?;
                }
                while let Ok(ack) = self.queue.try_recv() {
                    self.send(Payload::Request(ack)).await?;
                }
            }
            let sent_at = Instant::now();
            loop {
                tokio::select! {
                    () = &mut removed => return self.send(Payload::Terminated(EmptyMessage {})).await,
                    () = changes.changed() => break,
                    Ok(()) = self.subscriptions.changed() => break,
                    Some(ack) = self.queue.recv() => self.send(Payload::Request(ack)).await?,
                    _ = heartbeat.tick() => self.send(Payload::Heartbeat(EmptyMessage {})).await?,
                }
            }
            sleep(COALESCE_INTERVAL.saturating_sub(sent_at.elapsed())).await;
        }
    }
}
