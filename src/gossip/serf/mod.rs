//! The Serf layer: members with tags and statuses, intents, user events and queries on top of SWIM
//! (`spec/gossip.md` 4).
//!
//! [`Serf`] is a sans-I/O state machine: it takes the time and incoming messages, and queues
//! actions in [`Serf::outputs`] for its driver. It is the [`Delegate`](crate::swim::Delegate) of
//! the SWIM failure detector.

mod buffer;
mod clock;
mod cluster;
mod delegate;
mod event;
mod filter;
mod identity;
pub mod keys;
mod log;
mod member;
mod members;
pub mod message;
mod queries;
mod settings;
mod state;
pub mod tags;
#[cfg(test)]
mod tests;
pub mod user_events;

pub use clock::LamportClock;
pub use cluster::CLUSTER_CONFLICT_REMEDY;
pub use event::{Event, IncomingQuery, UserEvent};
pub use log::{Layer, Logger};
pub use member::{Member, MemberStatus, Tags};
pub use queries::{QueryReply, QueryRequest, ReceivedQuery};
pub use settings::{MergeCheck, Settings};

use crate::EncodeError;
use crate::coordinate;
use crate::swim::{BroadcastId, Broadcasts, Destination, Time};
use buffer::{EventBuffer, QueryBuffer};
use bytes::Bytes;
use cluster::Clusters;
use keys::KeyOperation;
use members::{Intent, Record};
use message::QueryKey;
use queries::PendingQuery;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use tribune_telemetry::{limits, metrics};
use tribune_types::coordinate::Coordinate;

/// Tracks a broadcast until it has been retransmitted enough times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Ticket(u64);

/// An action or notification for the driver.
#[derive(Clone, Debug)]
pub enum Output {
    /// Send a user message directly to an address.
    Send {
        /// The destination.
        to: Destination,
        /// The message, without the SWIM type byte.
        message: Bytes,
    },
    /// Deliver an event to subscribers.
    Event(Event),
    /// Deliver a query to subscribers so that they can respond.
    Query(ReceivedQuery),
    /// Apply a keyring operation, then respond.
    Keys(KeyOperation, ReceivedQuery),
    /// An ack or response to a local query.
    Reply(QueryKey, QueryReply),
    /// A local query reached its deadline.
    QueryEnded(QueryKey),
    /// The broadcast of this ticket has been sent.
    Sent(Ticket),
    /// A probe updated the network coordinates of a member and of the local node.
    Coordinates {
        /// Name of the probed member.
        node: String,
        /// The member's coordinate.
        coordinate: Coordinate,
        /// The local node's new coordinate.
        local_coordinate: Coordinate,
    },
    /// Push/pull with this member (`name/address`) to check whether it is back.
    Reconnect(String),
    /// The pool resolved a name conflict in favor of another node.
    ConflictLost,
    /// Mark this member as failed: it belongs to another cluster.
    Evict(String),
    /// This layer changed the local tags, which the failure detector must announce.
    TagsChanged,
}

/// Values of the three Lamport clocks: zero initially, or restored from a snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Clocks {
    /// Member clock.
    pub member: u64,
    /// Newest user event.
    pub event: u64,
    /// Newest query.
    pub query: u64,
}

/// Lifecycle stage of the local node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Alive,
    Leaving,
}

/// The Serf layer of one node.
pub struct Serf {
    settings: Settings,
    rng: SmallRng,
    stage: Stage,
    meta: Bytes,

    member_clock: LamportClock,
    event_clock: LamportClock,
    query_clock: LamportClock,

    members: BTreeMap<String, Record>,
    intents: HashMap<String, Intent>,
    prunes: Vec<(Time, String)>,
    members_changed: bool,
    clusters: Clusters,

    events: EventBuffer,
    queries: QueryBuffer,
    pending_queries: BTreeMap<QueryKey, PendingQuery>,
    ignore_old_events: usize,
    /// When each name conflict was last logged.
    conflicts: HashMap<(String, SocketAddr), Time>,

    intent_queue: Broadcasts,
    query_queue: Broadcasts,
    event_queue: Broadcasts,
    tickets: Vec<(BroadcastId, Ticket)>,
    last_ticket: u64,

    coordinates: Option<coordinate::Client>,

    next_reap: Time,
    next_reconnect: Time,
    next_queue_check: Time,
    outputs: VecDeque<Output>,
}

impl Serf {
    /// Creates the Serf layer with the clocks from before the last restart.
    ///
    /// # Errors
    /// Returns an error if the encoded tags are too large.
    pub fn new(settings: Settings, clocks: Clocks, now: Time, seed: u64) -> Result<Serf, EncodeError> {
        let mut rng = SmallRng::seed_from_u64(seed);
        let meta = tags::encode(&settings.tags)?;
        let min_time = |newest: u64| if newest > 0 { newest.saturating_add(1) } else { 0 };
        let restore_clock = |seen: u64| {
            let mut clock = LamportClock::started();
            clock.witness(seen);
            clock
        };
        Ok(Serf {
            stage: Stage::Alive,
            meta,
            member_clock: restore_clock(clocks.member),
            event_clock: restore_clock(clocks.event),
            query_clock: restore_clock(clocks.query),
            members: BTreeMap::new(),
            intents: HashMap::new(),
            prunes: Vec::new(),
            members_changed: true,
            clusters: Clusters::default(),
            events: EventBuffer::starting_at(min_time(clocks.event)),
            queries: QueryBuffer::starting_at(min_time(clocks.query)),
            pending_queries: BTreeMap::new(),
            ignore_old_events: 0,
            conflicts: HashMap::new(),
            intent_queue: Broadcasts::new(),
            query_queue: Broadcasts::new(),
            event_queue: Broadcasts::new(),
            tickets: Vec::new(),
            last_ticket: 0,
            coordinates: (!settings.disable_coordinates).then(|| coordinate::Client::new(rng.random())),
            next_reap: now + settings.reap_interval,
            next_reconnect: now + settings.reconnect_interval,
            next_queue_check: now + settings.queue_check_interval,
            outputs: VecDeque::new(),
            rng,
            settings,
        })
    }

    /// Drains the pending outputs, oldest first.
    pub fn outputs(&mut self) -> impl Iterator<Item = Output> + '_ {
        self.outputs.drain(..)
    }

    /// Returns the local node's name.
    pub fn name(&self) -> &str {
        &self.settings.name
    }

    /// Returns all members, sorted by name.
    pub fn members(&self) -> impl Iterator<Item = &Arc<Member>> {
        self.members.values().map(|record| &record.member)
    }

    /// Returns the member called `name`.
    pub fn member(&self, name: &str) -> Option<&Arc<Member>> {
        self.members.get(name).map(|record| &record.member)
    }

    /// Returns whether the member list has changed since the last call.
    pub fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.members_changed)
    }

    /// Returns the current Lamport clocks.
    pub fn clocks(&self) -> Clocks {
        Clocks { member: self.member_clock.time(), event: self.event_clock.time(), query: self.query_clock.time() }
    }

    /// Returns the coordinate client, or `None` if coordinates are disabled.
    pub fn coordinates(&self) -> Option<&coordinate::Client> {
        self.coordinates.as_ref()
    }

    /// Returns whether any other member is alive.
    pub fn has_peers(&self) -> bool {
        self.members().any(|member| member.is_alive() && member.name != self.settings.name)
    }

    /// Replaces the local tags. They are announced with the SWIM layer's next metadata update.
    ///
    /// # Errors
    /// Returns an error if the encoded tags are too large.
    pub fn set_tags(&mut self, mut tags: Tags) -> Result<(), EncodeError> {
        self.keep_cluster_tags(&mut tags);
        self.meta = tags::encode(&tags)?;
        self.settings.tags = tags;
        Ok(())
    }

    /// Sets whether a joining push/pull skips user events from before the join. Calls nest.
    pub fn ignore_old_events(&mut self, ignore: bool) {
        self.ignore_old_events =
            if ignore { self.ignore_old_events + 1 } else { self.ignore_old_events.saturating_sub(1) };
    }

    /// Returns when [`Serf::tick`] must next be called.
    pub fn next_tick(&self) -> Time {
        let timers = [self.next_reap, self.next_reconnect, self.next_queue_check];
        let queries = self.pending_queries.values().map(|pending| pending.deadline);
        let prunes = self.prunes.iter().map(|(at, _)| *at);
        timers.into_iter().chain(queries).chain(prunes).min().expect("there are always timers")
    }

    /// Runs the timers that are due.
    pub fn tick(&mut self, now: Time) {
        self.end_queries(now);
        self.prune_due(now);
        if now >= self.next_reap {
            self.next_reap = now + self.settings.reap_interval;
            self.reap(now);
            self.expire_conflict(now);
        }
        if now >= self.next_reconnect {
            self.next_reconnect = now + self.settings.reconnect_interval;
            self.reconnect();
        }
        if now >= self.next_queue_check {
            self.next_queue_check = now + self.settings.queue_check_interval;
            self.check_queues();
        }
    }

    /// Returns the lengths of the intent, query and user event broadcast queues.
    pub fn queue_lengths(&self) -> [usize; 3] {
        [self.intent_queue.len(), self.query_queue.len(), self.event_queue.len()]
    }

    fn emit_event(&mut self, emit_event: Event) {
        self.outputs.push_back(Output::Event(emit_event));
    }

    fn increment_counter(&self, name: &str) {
        metrics::counter_labels(name, 1, &[("network", self.settings.network)]);
    }

    fn record_sample(&self, name: &str, value: f64) {
        metrics::sample_labels(name, value, &[("network", self.settings.network)]);
    }

    /// Creates a ticket for a broadcast in the intent queue.
    fn ticket(&mut self, broadcast: BroadcastId) -> Ticket {
        self.last_ticket += 1;
        let ticket = Ticket(self.last_ticket);
        self.tickets.push((broadcast, ticket));
        ticket
    }

    /// Records the queue depths, and prunes queues that are too long with a warning.
    fn check_queues(&mut self) {
        let max = self.max_queue_depth();
        let queues =
            [("Intent", &mut self.intent_queue), ("Query", &mut self.query_queue), ("Event", &mut self.event_queue)];
        for (name, queue) in queues {
            let depth = queue.len();
            let labels = [("network", self.settings.network)];
            metrics::sample_labels(&format!("serf.queue.{name}"), depth as f64, &labels);
            if depth > max {
                let message = format_args!("{name} queue depth ({depth}) exceeds limit ({max}), dropping messages!");
                self.settings.log.warn(Layer::Serf, message);
                limits::GOSSIP_QUEUE.exceeded();
                queue.prune(max, usize::MAX);
            }
        }
        self.report_sent();
    }

    /// Returns the maximum depth of a broadcast queue, enforced at each periodic check.
    fn max_queue_depth(&self) -> usize {
        self.settings.min_queue_depth.max(2 * self.members.len())
    }

    /// Emits [`Output::Sent`] for broadcasts that have finished.
    fn report_sent(&mut self) {
        let (queue, outputs) = (&self.intent_queue, &mut self.outputs);
        self.tickets.retain(|(broadcast, ticket)| {
            let waiting = queue.is_queued(*broadcast);
            if !waiting {
                outputs.push_back(Output::Sent(*ticket));
            }
            waiting
        });
    }
}
