//! The driver task, which owns the SWIM and Serf state machines. It feeds them packets, commands
//! and timer ticks, and executes their outputs.

use super::disk::Job;
use super::gateway_transport::PacketConnections;
use super::snapshot::Record;
use super::stream::Streams;
use super::{PoolState, Shared};
use crate::ExchangeError;
use crate::serf::message::QueryKey;
use crate::serf::{self, Event, IncomingQuery, Layer, QueryReply, ReceivedQuery, Serf, Ticket};
use crate::swim::{self, BroadcastId, Destination, Dial, Exchange, Swim, Time};
use crate::wire::{Error as WireError, MAX_PACKET, PushPull, StreamMessage};
use bytes::Bytes;
use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};
use tribune_env::net::UdpSocket;
use tribune_types::error::{Error, Result, os_message};

/// Capacity of the driver's command channel.
pub(super) const MAX_COMMANDS: usize = 1024;
/// Maximum number of packets or commands handled per wakeup.
const BATCH_SIZE: usize = 64;
/// Maximum number of packets queued while the socket's send buffer is full. Further packets are
/// dropped.
const MAX_UNSENT: usize = 1024;

/// A closure that runs on the driver task.
pub(super) type Command = Box<dyn FnOnce(&mut Driver) + Send>;

/// A handle for running commands on the driver task.
#[derive(Clone)]
pub(super) struct DriverHandle(pub mpsc::Sender<Command>);

impl DriverHandle {
    /// Runs `job` on the driver task and returns its result.
    ///
    /// # Errors
    /// Returns an error if the pool is shut down.
    pub async fn run<T: Send + 'static>(&self, job: impl FnOnce(&mut Driver) -> T + Send + 'static) -> Result<T> {
        let (done, result) = oneshot::channel();
        let command: Command = Box::new(move |driver| {
            // The caller may have been cancelled.
            let _ = done.send(job(driver));
        });
        let shut_down_error = || Error::new("gossip pool is shut down");
        self.0.send(command).await.map_err(|_| shut_down_error())?;
        result.await.map_err(|_| shut_down_error())
    }
}

/// The SWIM and Serf state machines, with the I/O state that only the driver task uses.
pub(super) struct Driver {
    pub swim: Swim,
    pub serf: Serf,
    pub start: Instant,
    pub socket: UdpSocket,
    pub streams: Streams,
    pub shared: Arc<Shared>,
    pub jobs: mpsc::Sender<Job>,
    pub replies: HashMap<QueryKey, mpsc::Sender<QueryReply>>,
    pub tickets: HashMap<Ticket, oneshot::Sender<()>>,
    pub tag_update_waiters: Vec<(BroadcastId, oneshot::Sender<()>)>,
    pub leave_waiter: Option<oneshot::Sender<()>>,
    pub unsent: VecDeque<(SocketAddr, Bytes)>,
    pub packet_connections: Option<PacketConnections>,
    pub recorded_clock: u64,
    pub subscriber_lagging: bool,
    pub listener: tokio::task::AbortHandle,
}

impl Driver {
    /// Runs until the pool is shut down.
    pub async fn run(mut self, mut commands: mpsc::Receiver<Command>) {
        let mut stopped = self.shared.state.subscribe();
        let mut buffer = vec![0; MAX_PACKET];
        loop {
            let wake = self.start + self.swim.next_tick(&self.serf).min(self.serf.next_tick());
            tokio::select! {
                command = commands.recv() => {
                    let Some(command) = command else { break };
                    command(&mut self);
                    for _ in 1..BATCH_SIZE {
                        let Ok(command) = commands.try_recv() else { break };
                        command(&mut self);
                    }
                }
                ready = self.socket.readable() => self.receive(ready, &mut buffer),
                ready = self.socket.writable(), if !self.unsent.is_empty() => {
                    if ready.is_ok() {
                        self.send_queued();
                    }
                }
                () = sleep_until(wake) => {}
                stop = stopped.wait_for(|state| *state == PoolState::Shutdown) => {
                    drop(stop);
                    break;
                }
            }
            self.tick();
            self.flush();
        }
        self.listener.abort();
        self.shared.listeners.lock().clear();
    }

    /// Returns the time since the pool started, which is the state machines' clock.
    pub fn now(&self) -> Time {
        self.start.elapsed()
    }

    fn tick(&mut self) {
        let now = self.now();
        if now >= self.swim.next_tick(&self.serf) {
            self.swim.tick(now, &mut self.serf);
        }
        if now >= self.serf.next_tick() {
            self.serf.tick(now);
        }
    }

    fn receive(&mut self, ready: io::Result<()>, buffer: &mut [u8]) {
        if let Err(error) = ready {
            return self.log_packet_error("reading", &error);
        }
        for _ in 0..BATCH_SIZE {
            match self.socket.try_recv_from(buffer) {
                Ok((len, from)) => {
                    let from = SocketAddr::new(from.ip().to_canonical(), from.port());
                    let now = self.now();
                    self.swim.packet(now, from, &buffer[..len], &mut self.serf);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(error) => return self.log_packet_error("reading", &error),
            }
        }
    }

    fn log_packet_error(&self, what: &str, error: &io::Error) {
        let message = format_args!("Error {what} UDP packet: {}", os_message(error));
        self.shared.config.log.error(Layer::Memberlist, message);
    }

    /// Executes the state machines' pending outputs and publishes the member list and stats.
    pub fn flush(&mut self) {
        loop {
            if self.serf.take_changed() {
                self.shared.publish(self.serf.members().cloned().collect());
            }
            let serf_outputs: Vec<serf::Output> = self.serf.outputs().collect();
            let swim_outputs: Vec<swim::Output> = self.swim.outputs().collect();
            if serf_outputs.is_empty() && swim_outputs.is_empty() {
                break;
            }
            serf_outputs.into_iter().for_each(|output| self.handle_serf_output(output));
            swim_outputs.into_iter().for_each(|output| self.handle_swim_output(output));
        }
        self.wake_broadcast_waiters();
        self.publish_stats();
    }

    fn handle_serf_output(&mut self, output: serf::Output) {
        match output {
            serf::Output::Send { to, message } => self.swim.send_user(&to, &message),
            serf::Output::Event(event) => self.publish_event(event),
            serf::Output::Query(query) => {
                let query = self.incoming_query(query);
                self.publish_event(Event::Query(query));
            }
            serf::Output::Keys(operation, query) => {
                self.queue_disk_job(Job::Record(Record::QueryClock(query.key.0)));
                self.queue_disk_job(Job::Keys(operation, query));
            }
            serf::Output::Reply(key, reply) => {
                if let Some(replies) = self.replies.get(&key) {
                    // Drop the reply if the caller is gone or is not keeping up.
                    let _ = replies.try_send(reply);
                }
            }
            serf::Output::QueryEnded(key) => drop(self.replies.remove(&key)),
            serf::Output::Sent(ticket) => {
                if let Some(waiting) = self.tickets.remove(&ticket) {
                    let _ = waiting.send(());
                }
            }
            serf::Output::Coordinates { node, coordinate, local_coordinate } => {
                self.shared.store_coordinates(node, coordinate, local_coordinate)
            }
            serf::Output::Reconnect(address) => {
                let streams = self.streams.clone();
                let default_port = self.shared.address.port();
                tokio::spawn(async move {
                    // The next round tries again.
                    let _ = super::join::join_one(&streams, &address, default_port).await;
                });
            }
            serf::Output::Evict(name) => self.swim.evict(self.now(), &name, &mut self.serf),
            // An alive message after the start of a leave would contradict it.
            serf::Output::TagsChanged if *self.shared.state.borrow() != PoolState::Alive => {}
            serf::Output::TagsChanged => {
                self.swim.update_meta(self.now(), &mut self.serf);
            }
            serf::Output::ConflictLost => drop(self.shared.state.send_replace(PoolState::Shutdown)),
        }
    }

    fn handle_swim_output(&mut self, output: swim::Output) {
        match output {
            swim::Output::Packet { to, bytes } => self.send(to, bytes),
            // Skip TCP fallback pings and address checks for members behind a gateway: they would
            // take the same path as the packets.
            swim::Output::Dial(Dial { name: Some(name), exchange: Exchange::Ping { .. }, .. })
            | swim::Output::CheckAddress { name, .. }
                if self
                    .packet_connections
                    .as_ref()
                    .is_some_and(|packet_connections| packet_connections.routes_to(&name)) => {}
            swim::Output::Dial(dial) => {
                let streams = self.streams.clone();
                tokio::spawn(async move {
                    // The SWIM layer receives and logs the outcome.
                    let _ = streams.dial(dial).await;
                });
            }
            swim::Output::CheckAddress { name, at } => {
                let streams = self.streams.clone();
                tokio::spawn(async move {
                    if streams.is_vacant(at).await {
                        // This only fails when the pool is shutting down.
                        let _ = streams.driver_handle.run(move |driver| driver.address_vacant(&name, at)).await;
                    }
                });
            }
            swim::Output::Log { level, line: message } => self.shared.config.log.log_swim(level, &message),
        }
    }

    /// Sends a packet immediately, or queues it until the socket is writable.
    fn send(&mut self, to: Destination, bytes: Bytes) {
        if let (Some(name), Some(packet_connections)) = (&to.name, &mut self.packet_connections)
            && packet_connections.routes_to(name)
        {
            return packet_connections.send(name.clone(), bytes);
        }
        let to = to.address;
        if !self.unsent.is_empty() {
            return self.send_later(to, bytes);
        }
        match self.socket.try_send_to(&bytes, self.to_socket_family(to)) {
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.send_later(to, bytes),
            Err(error) => {
                let message = format_args!("Failed to send packet to {to}: {}", os_message(&error));
                self.shared.config.log.debug(Layer::Memberlist, message);
            }
        }
    }

    fn send_later(&mut self, to: SocketAddr, bytes: Bytes) {
        if self.unsent.len() < MAX_UNSENT {
            self.unsent.push_back((to, bytes));
        }
    }

    fn send_queued(&mut self) {
        while let Some((to, bytes)) = self.unsent.front() {
            match self.socket.try_send_to(bytes, self.to_socket_family(*to)) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                // Any other error affects only this destination.
                _ => drop(self.unsent.pop_front()),
            }
        }
    }

    /// Converts an address to the socket's address family.
    fn to_socket_family(&self, to: SocketAddr) -> SocketAddr {
        match to.ip() {
            IpAddr::V4(ip) if self.shared.bound.is_ipv6() => SocketAddr::new(ip.to_ipv6_mapped().into(), to.port()),
            _ => to,
        }
    }

    /// Delivers an event to subscribers and records it in the snapshot.
    fn publish_event(&mut self, event: Event) {
        for record in Record::from_event(&event) {
            self.queue_disk_job(Job::Record(record));
        }
        let mut lost = false;
        self.shared.listeners.lock().retain(|listener| match listener.try_send(event.clone()) {
            Ok(()) => true,
            Err(mpsc::error::TrySendError::Full(_)) => {
                lost = true;
                true
            }
            Err(mpsc::error::TrySendError::Closed(_)) => false,
        });
        if lost && !self.subscriber_lagging {
            let message = format_args!("dropping events because a subscriber is too slow");
            self.shared.config.log.warn(Layer::Serf, message);
        }
        self.subscriber_lagging = lost;
    }

    /// Wraps a query for subscribers. Its response is sent through the driver task.
    fn incoming_query(&self, query: ReceivedQuery) -> IncomingQuery {
        let deadline = Instant::now() + query.timeout;
        let (responded, driver_handle) = (AtomicBool::new(false), self.streams.driver_handle.clone());
        let ReceivedQuery { key: (ltime, id), name, payload, source, to, timeout, .. } = query.clone();
        let responder = move |payload: Bytes| {
            let encoded = query.encode(payload)?;
            if Instant::now() > deadline {
                return Err(Error::new("response is past the deadline"));
            }
            if responded.swap(true, Relaxed) {
                return Err(Error::new("response already sent"));
            }
            let query = query.clone();
            let command: Command = Box::new(move |driver| driver.respond(&query, encoded));
            driver_handle
                .0
                .try_send(command)
                .map_err(|_| Error::new("failed to send response: gossip pool is busy or shut down"))
        };
        IncomingQuery { ltime, id, name, payload, source, source_address: to, timeout, responder: Arc::new(responder) }
    }

    /// Queues a job for the disk task. If the queue is full the job is dropped; later records
    /// compensate.
    pub fn queue_disk_job(&mut self, job: Job) {
        if self.jobs.try_send(job).is_err() {
            self.shared
                .config
                .log
                .warn(Layer::Serf, format_args!("dropping a snapshot record because the disk is too slow"));
        }
    }

    /// Removes each of `names` from the snapshot unless it is a member of the cluster that this
    /// node has joined. Otherwise a restart could rejoin a cluster that the node was moved out of.
    pub fn prune_snapshot(&mut self, names: Vec<String>) {
        if !self.serf.knows_cluster() {
            return;
        }
        for name in names {
            if self.serf.member(&name).is_none() {
                self.queue_disk_job(Job::Record(Record::NotAlive(name)));
            }
        }
    }

    /// Wakes callers whose broadcast has been sent.
    fn wake_broadcast_waiters(&mut self) {
        if self.leave_waiter.is_some() && self.swim.is_leave_done() {
            self.leave_waiter.take();
        }
        let swim = &self.swim;
        self.tag_update_waiters.retain(|(broadcast, _)| swim.is_queued(*broadcast));
    }

    fn publish_stats(&mut self) {
        let clocks = self.serf.clocks();
        let stats = &self.shared.stats;
        let resets = self.serf.coordinates().map_or(0, |client| client.resets());
        stats.store(clocks, self.serf.queue_lengths(), self.swim.health_score(), resets);
        let member_time = clocks.member.saturating_sub(1);
        if member_time > self.recorded_clock {
            self.recorded_clock = member_time;
            self.queue_disk_job(Job::Record(Record::Clock(member_time)));
        }
    }

    /// Sends the response to a query.
    pub fn respond(&mut self, query: &ReceivedQuery, encoded: Bytes) {
        self.serf.send_response(query, encoded);
    }

    /// Delivers a packet from an authenticated gateway connection to the SWIM layer.
    pub fn authenticated_packet(&mut self, from: SocketAddr, packet: &[u8]) {
        let now = self.now();
        self.swim.authenticated_packet(now, from, packet, &mut self.serf);
    }

    /// Delivers the message of an accepted stream to the SWIM layer. `authenticated` means that the
    /// sender has proven that it belongs to the pool.
    pub fn accept_stream(
        &mut self,
        from: SocketAddr,
        message: std::result::Result<StreamMessage, WireError>,
        authenticated: bool,
    ) -> swim::StreamOutcome {
        let now = self.now();
        match authenticated {
            true => self.swim.accept_authenticated_stream(now, from, message, &mut self.serf),
            false => self.swim.accept_stream(now, from, message, &mut self.serf),
        }
    }

    /// Merges the remote state of an accepted push/pull.
    pub fn merge(&mut self, from: SocketAddr, state: PushPull) {
        let now = self.now();
        // The SWIM layer logs a rejection.
        let _ = self.swim.merge(now, from, state, &mut self.serf);
    }

    /// Returns the request to write on an outgoing stream.
    pub fn stream_request(&mut self, exchange: &Exchange) -> Vec<u8> {
        self.swim.stream_request(exchange, &mut self.serf)
    }

    /// Delivers the reply or error from an outgoing stream to the SWIM layer.
    pub fn stream_reply(
        &mut self,
        to: SocketAddr,
        exchange: &Exchange,
        reply: Result<StreamMessage, ExchangeError>,
    ) -> Result<(), ExchangeError> {
        let now = self.now();
        self.swim.stream_reply(now, to, exchange, reply, &mut self.serf)
    }

    /// Reports to the SWIM layer that nothing is listening at a member's address.
    fn address_vacant(&mut self, name: &Arc<str>, at: SocketAddr) {
        let now = self.now();
        self.swim.address_vacant(now, name, at, &mut self.serf);
    }

    /// Builds the push/pull request that joins the node at `to`.
    pub fn join_dial(&self, to: SocketAddr, name: Option<&str>) -> Dial {
        let deadline = self.now() + self.swim.config().timing.stream_timeout;
        Dial { to, name: name.map(Arc::from), exchange: Exchange::PushPull { join: true }, deadline }
    }

    /// Returns a receiver that completes when the ticket's broadcast has been sent.
    pub fn wait_for(&mut self, ticket: Ticket) -> oneshot::Receiver<()> {
        let (done, waiting) = oneshot::channel();
        self.tickets.insert(ticket, done);
        waiting
    }
}
