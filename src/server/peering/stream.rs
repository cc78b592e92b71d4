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
use tribune_peering::{Peering, PeeringState};
use tribune_rpc::peerstream::Incoming;
use tribune_rpc::peerstream::messages::{Nothing, Payload, Rejection, ReplicationMessage, Request, TOPICS, Topic};
use tribune_state::Command;

/// Interval between heartbeats.
const HEARTBEAT: Duration = Duration::from_secs(15);

/// How long the peer may be silent before the stream counts as lost.
const SILENCE: Duration = Duration::from_secs(120);

/// Changes within this interval are sent together.
const TOGETHER: Duration = Duration::from_millis(100);

/// How long the peer has to read the termination message.
const FAREWELL: Duration = Duration::from_secs(1);

/// Capacity of the queue of ACKs and NACKs.
const ANSWERS: usize = 1024;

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
    Told,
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
    let link = server.inner.peers.of(&peering.id);
    let turn = link.begin();
    tracing::info!(target: "agent.server.peering", peer = %peering.name, ?side, "connected to another cluster");
    let (answers, queue) = mpsc::channel(ANSWERS);
    let (asked, wanted) = watch::channel(BTreeSet::new());
    let mut readiness = server.readiness();
    let reader = Reader { server, peering: &peering, incoming, answers, asked };
    let renewed = until(server, &peering, |row| row.is_some_and(|row| row.peer_id != peering.peer_id));
    let writer = Writer { server, peering: &peering, side, outgoing, queue, wanted };
    let end = tokio::select! {
        end = reader.run() => end,
        end = writer.run() => end,
        () = turn.over() => End::Replaced,
        () = renewed => End::Lost("the peering was re-established with a new token".into()),
        _ = readiness.wait_for(|ready| !ready) => End::Lost("this server is no longer the leader".into()),
    };
    // A peer closes the stream when it is notified of the deletion.
    let row = server.store().snapshot().peering_with_id(&peering.id);
    match end {
        End::Lost(_) if row.is_none_or(|row| row.state() == PeeringState::Deleting) => End::Told,
        end => end,
    }
}

/// Waits until the stored peering satisfies `is_over`.
async fn until(server: &Server, peering: &Peering, is_over: impl Fn(Option<&Peering>) -> bool) {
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
    answers: mpsc::Sender<Request>,
    asked: watch::Sender<BTreeSet<Topic>>,
}

impl Reader<'_> {
    async fn run(mut self) -> End {
        let link = self.server.inner.peers.of(&self.peering.id);
        let mut imports = Imports::new(self.server.clone(), self.peering.clone()).await;
        loop {
            let message = match timeout(SILENCE, self.incoming.next()).await {
                Err(_) => return End::Lost("heartbeat timeout".into()),
                Ok(None) => return End::Lost("the other side closed the connection".into()),
                Ok(Some(Err(error))) => return End::Lost(error.text),
                Ok(Some(Ok(message))) => message,
            };
            link.received(matches!(message.payload, Some(Payload::Heartbeat(_))));
            match message.payload {
                Some(Payload::Request(request)) => self.request(&request),
                Some(Payload::Response(response)) => {
                    let taken = imports.take(&response).await;
                    if let Err(why) = &taken {
                        let (peer, resource) = (&self.peering.name, &response.id);
                        tracing::warn!(target: "agent.server.peering", %peer, ?resource, error = %why, "rejected a resource from peer");
                    }
                    let error = taken.err().map(|message| Rejection { code: UNKNOWN, message });
                    let answer = Request { peer_id: String::new(), nonce: response.nonce, url: response.url, error };
                    if self.answers.send(answer).await.is_err() {
                        return End::Lost("failed to send on the stream".into());
                    }
                }
                Some(Payload::Terminated(_)) => return terminated(self.server, self.peering).await,
                Some(Payload::Heartbeat(_)) => {}
                Some(Payload::Open(_)) | None => return End::Lost("unexpected message".into()),
            }
        }
    }

    /// Handles a subscription, ACK or NACK from the peer.
    fn request(&self, request: &Request) {
        let Some(topic) = Topic::of(&request.url) else { return };
        if let Some(error) = &request.error {
            let (peer, error) = (&self.peering.name, &error.message);
            tracing::warn!(target: "agent.server.peering", %peer, ?topic, ?error, "peer rejected a resource");
        }
        self.asked.send_if_modified(|asked| asked.insert(topic));
    }
}

/// Records that the peer has terminated the peering.
async fn terminated(server: &Server, peering: &Peering) -> End {
    tracing::info!(target: "agent.server.peering", peer = %peering.name, "the other cluster has removed the peering");
    match server.apply(Command::PeeringTerminate(peering.id.clone()), "").await {
        Ok(_) => End::Terminated,
        Err(error) => End::Lost(error.text),
    }
}

/// The sending half of a stream.
struct Writer<'a> {
    server: &'a Server,
    peering: &'a Peering,
    side: Side,
    outgoing: mpsc::Sender<ReplicationMessage>,
    queue: mpsc::Receiver<Request>,
    wanted: watch::Receiver<BTreeSet<Topic>>,
}

impl Writer<'_> {
    async fn run(mut self) -> End {
        if self.tell().await.is_err() {
            return End::Lost("failed to send on the stream".into());
        }
        // Half-close the stream. The peer closes it once it has read everything.
        drop(self.outgoing);
        sleep(FAREWELL).await;
        End::Told
    }

    async fn send(&self, payload: Payload) -> Result<(), ()> {
        self.outgoing.send(payload.into()).await.map_err(drop)?;
        self.server.inner.peers.of(&self.peering.id).sent();
        Ok(())
    }

    /// Sends subscriptions, updates, ACKs and heartbeats until the peering is deleted.
    async fn tell(&mut self) -> Result<(), ()> {
        for (topic, url) in TOPICS {
            // The accepting side does not need the peer's addresses.
            if self.side == Side::Accepts && topic == Topic::Addresses {
                continue;
            }
            let peer_id = if self.side == Side::Dials { self.peering.peer_id.clone() } else { String::new() };
            self.send(Payload::Request(Request { peer_id, url: url.to_owned(), ..Request::default() })).await?;
        }
        let mut exports = Exports::new(self.server.clone(), &self.peering.name);
        let mut heartbeat = interval(HEARTBEAT);
        heartbeat.reset();
        let is_removed = |row: Option<&Peering>| row.is_none_or(|row| row.state() == PeeringState::Deleting);
        let mut removed = pin!(until(self.server, self.peering, is_removed));
        loop {
            let topics = self.wanted.borrow_and_update().clone();
            let (items, changes, services) = exports.items(&topics);
            self.server.inner.peers.of(&self.peering.id).exports(&services);
            for item in items {
                if let Some(response) = exports.news(&item) {
                    self.send(Payload::Response(response)).await?;
                }
                while let Ok(answer) = self.queue.try_recv() {
                    self.send(Payload::Request(answer)).await?;
                }
            }
            let told = Instant::now();
            loop {
                tokio::select! {
                    () = &mut removed => return self.send(Payload::Terminated(Nothing {})).await,
                    () = changes.changed() => break,
                    Ok(()) = self.wanted.changed() => break,
                    Some(answer) = self.queue.recv() => self.send(Payload::Request(answer)).await?,
                    _ = heartbeat.tick() => self.send(Payload::Heartbeat(Nothing {})).await?,
                }
            }
            sleep(TOGETHER.saturating_sub(told.elapsed())).await;
        }
    }
}
