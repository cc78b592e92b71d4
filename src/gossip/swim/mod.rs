//! Membership and failure detection: SWIM with the Lifeguard extensions, wire-compatible with
//! memberlist (`spec/gossip.md` 3).
//!
//! [`Swim`] is a sans-I/O state machine. It takes the time, packets and streams, and produces
//! [`Output`]s. Its driver must:
//!
//! * call [`Swim::packet`] when a datagram arrives;
//! * call [`Swim::tick`] when [`Swim::next_tick`] is reached;
//! * execute [`Swim::outputs`] after either.
//!
//! **Outgoing streams** (an [`Output::Dial`] or a join): connect within [`Timing::stream_timeout`]
//! and write `layers.seal_stream(&swim.stream_request(..), true)`. If [`Exchange::has_reply`], read
//! one message with `layers.stream_reader(true)` and pass it, or the error, to
//! [`Swim::stream_reply`].
//!
//! **Incoming streams:** read one message with `layers.stream_reader(false)` and pass it, or the
//! error, to [`Swim::accept_stream`]. Write the sealed reply if there is one, then pass `merge` to
//! [`Swim::merge`].
//!
//! [`Swim::layers`] is cheap to clone, so large states can be compressed and encrypted without
//! blocking the state machine.

mod claim;
mod config;
mod delegate;
mod exchange;
mod log_throttle;
mod members;
mod metrics;
mod node;
mod packet;
mod probe;
mod queue;
mod rumor;
mod suspicion;
#[cfg(test)]
mod tests;
mod timers;

pub use config::{Config, Timing, VERSIONS, Versions};
pub use delegate::{Delegate, Rejection};
pub use node::{Destination, Node, State};
pub use queue::{BroadcastId, Broadcasts};
pub use suspicion::suspicion_timeout;

use crate::wire::{Dead, Layers, PushPull};
use bytes::Bytes;
use claim::Claim;
use log_throttle::{LogThrottle, Problem};
use members::Members;
use probe::{Probe, Relay};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::HashMap;
use std::hash::Hash;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use suspicion::Suspicion;
use timers::{Timer, Timers};
use tracing::Level;

/// Monotonic time since an arbitrary epoch, which is fixed for each [`Swim`].
pub type Time = Duration;

/// Maximum number of concurrent incoming push/pulls. Further ones are closed immediately.
pub const MAX_PUSH_PULLS: usize = 128;

/// An action for the driver.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// Send a datagram.
    Packet {
        /// The destination.
        to: Destination,
        /// The complete, sealed packet.
        bytes: Bytes,
    },
    /// Open a stream.
    Dial(Dial),
    /// Check whether anything listens at an address. If connections are refused, call
    /// [`Swim::address_vacant`].
    CheckAddress {
        /// The member known at that address.
        name: Arc<str>,
        /// The address to check.
        at: SocketAddr,
    },
    /// Write a log line.
    Log {
        /// The log level.
        level: Level,
        /// The message, with Consul's `memberlist: ` prefix.
        line: String,
    },
}

/// A stream to open.
#[derive(Clone, Debug, PartialEq)]
pub struct Dial {
    /// The address to connect to.
    pub to: SocketAddr,
    /// Name of the node at that address, if known.
    pub name: Option<Arc<str>>,
    /// The exchange to run.
    pub exchange: Exchange,
    /// When the exchange times out.
    pub deadline: Time,
}

/// The purpose of a stream.
#[derive(Clone, Debug, PartialEq)]
pub enum Exchange {
    /// A full state exchange in both directions.
    PushPull {
        /// Whether this exchange joins the pool.
        join: bool,
    },
    /// A push/pull with an empty state, which lets the delegate review the remote members before a
    /// join reveals the local ones.
    Preflight,
    /// A TCP fallback ping.
    Ping {
        /// Sequence number of the probe.
        seq: u32,
        /// Name of the probed node.
        node: Arc<str>,
    },
    /// A user message.
    User(Bytes),
}

impl Exchange {
    /// Returns whether the peer sends a reply.
    pub fn has_reply(&self) -> bool {
        !matches!(self, Exchange::User(_))
    }
}

/// The driver's next steps for an incoming stream.
#[derive(Debug, Default)]
pub struct StreamOutcome {
    /// The reply to seal and write before closing.
    pub reply: Option<Vec<u8>>,
    /// The remote state to pass to [`Swim::merge`] after writing the reply.
    pub merge: Option<Box<PushPull>>,
}

/// The SWIM state machine of one pool member.
pub struct Swim {
    config: Config,
    layers: Layers,
    name: Arc<str>,
    members: Members,
    /// The local incarnation number, which never decreases.
    incarnation: u32,
    /// Sequence number of the last ping.
    seq: u32,
    /// Lifeguard local health score.
    health: u32,
    broadcasts: Broadcasts,
    suspicions: HashMap<Arc<str>, Suspicion>,
    /// Members that reappeared at a new address, by name. The new address takes over once the old
    /// one is declared dead.
    moved: HashMap<Arc<str>, Node>,
    /// Pending claims to the names of members known at other addresses.
    claims: HashMap<Arc<str>, Claim>,
    probe: Option<Probe>,
    /// A probe tick fired while a probe was in progress.
    probe_waiting: bool,
    relays: HashMap<u32, Relay>,
    /// When an outdated dead message was last corrected.
    last_correction: Time,
    /// Whether the local node has announced its leave.
    left: bool,
    leave_broadcast: Option<BroadcastId>,
    timers: Timers,
    /// Time of the next gossip round. It is not in `timers`, so that an idle node does not wake up
    /// for it.
    next_gossip: Time,
    outputs: Vec<Output>,
    log_throttle: LogThrottle,
    rng: StdRng,
}

impl Swim {
    /// Creates a single-node pool. `seed` determines all random choices. The local node is built
    /// from `d.meta()` and reported to `d.joined`.
    pub fn new(config: Config, now: Time, seed: u64, d: &mut dyn Delegate) -> Self {
        let layers = Layers {
            keyring: config.keyring.clone(),
            verify_incoming: config.verify_incoming,
            verify_outgoing: config.verify_outgoing,
            compression: config.compression,
            label: "".into(),
        };
        let mut swim = Swim {
            name: config.name.as_str().into(),
            layers,
            members: Members::default(),
            incarnation: 0,
            seq: 0,
            health: 0,
            broadcasts: Broadcasts::new(),
            suspicions: HashMap::default(),
            moved: HashMap::default(),
            claims: HashMap::default(),
            probe: None,
            probe_waiting: false,
            relays: HashMap::default(),
            last_correction: Time::ZERO,
            left: false,
            leave_broadcast: None,
            timers: Timers::default(),
            next_gossip: Time::MAX,
            outputs: Vec::new(),
            log_throttle: LogThrottle::default(),
            rng: StdRng::seed_from_u64(seed),
            config,
        };
        swim.announce_self(now, d);
        swim.start_timers(now);
        swim
    }

    /// Starts each periodic timer at a random offset, so that members do not act in lockstep.
    fn start_timers(&mut self, now: Time) {
        let (probe, gossip) = (self.config.timing.probe_interval, self.config.timing.gossip_interval);
        if !probe.is_zero() {
            let stagger = self.stagger(probe);
            self.timers.set(now + stagger, Timer::Probe);
        }
        if !gossip.is_zero() {
            self.next_gossip = now + self.stagger(gossip);
        }
        if !self.config.timing.push_pull_interval.is_zero() {
            let stagger = self.stagger(self.config.timing.push_pull_interval);
            self.timers.set(now + stagger + self.push_pull_interval(), Timer::PushPull);
        }
    }

    fn stagger(&mut self, interval: Duration) -> Duration {
        self.rng.random_range(Duration::ZERO..interval)
    }

    fn push_pull_interval(&self) -> Duration {
        push_pull_interval(self.config.timing.push_pull_interval, self.members.len())
    }

    /// Runs the timers that are due.
    pub fn tick(&mut self, now: Time, d: &mut dyn Delegate) {
        if now >= self.next_gossip {
            self.next_gossip = next_deadline(self.next_gossip, now, self.config.timing.gossip_interval);
            self.gossip(now, d);
        }
        while let Some((due, timer)) = self.timers.pop(now) {
            match timer {
                Timer::Probe => {
                    self.reschedule(due, now, self.config.timing.probe_interval, Timer::Probe);
                    self.probe_tick(now, d);
                }
                Timer::PushPull => {
                    self.reschedule(due, now, self.push_pull_interval(), Timer::PushPull);
                    self.dial_push_pull(now);
                }
                Timer::ProbeTimeout(seq) => self.probe_timed_out(now, seq, d),
                Timer::ProbeDeadline(seq) => self.probe_deadline_reached(now, seq, d),
                Timer::Relay(seq) => self.relay_timed_out(now, seq, d),
                Timer::Suspicion(name) => self.suspicion_due(now, &name, d),
            }
        }
    }

    fn reschedule(&mut self, due: Time, now: Time, interval: Duration, timer: Timer) {
        self.timers.set(next_deadline(due, now, interval), timer);
    }

    /// Returns when [`Swim::tick`] must next be called, barring other input.
    pub fn next_tick(&self, d: &dyn Delegate) -> Time {
        let has_broadcasts = self.members.len() > 1 && !(self.broadcasts.is_empty() && d.is_silent());
        let gossip = if has_broadcasts { self.next_gossip } else { Time::MAX };
        self.timers.next().min(gossip)
    }

    /// Drains the pending outputs.
    pub fn outputs(&mut self) -> std::vec::Drain<'_, Output> {
        self.outputs.drain(..)
    }

    /// Returns the encryption and compression layers for packets and streams.
    pub fn layers(&self) -> &Layers {
        &self.layers
    }

    /// Announces that the local node is leaving; see [`Swim::is_leave_done`]. The node keeps
    /// responding to messages.
    pub fn leave(&mut self, now: Time, d: &mut dyn Delegate) {
        if std::mem::replace(&mut self.left, true) {
            return;
        }
        let (name, incarnation) = (self.name.clone(), self.local().incarnation);
        self.dead(now, &Dead { incarnation, node: &name, from: &name }, d);
    }

    /// Returns whether the leave broadcast has been sent, or there are no peers to send it to.
    pub fn is_leave_done(&self) -> bool {
        self.left && self.leave_broadcast.is_none_or(|broadcast| !self.is_queued(broadcast))
    }

    /// Broadcasts the current `d.meta()`. The update has been sent once [`Swim::is_queued`] returns
    /// false.
    pub fn update_meta(&mut self, now: Time, d: &mut dyn Delegate) -> BroadcastId {
        self.announce_self(now, d)
    }

    /// Returns whether a broadcast still has retransmissions left and there are peers to receive
    /// it.
    pub fn is_queued(&self, id: BroadcastId) -> bool {
        self.broadcasts.is_queued(id) && self.members.has_peers(&self.name)
    }

    /// Inserts a member without any protocol exchange, so that simulations can start with a
    /// complete pool.
    pub fn adopt(&mut self, node: Node) {
        if self.members.get(&node.name).is_none() {
            self.members.insert(node, &mut self.rng);
        }
    }

    /// Returns the configuration.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Returns all members, including the local node and dead members that have not been removed
    /// yet.
    pub fn members(&self) -> impl ExactSizeIterator<Item = &Node> {
        self.members.iter()
    }

    /// Returns the number of members in any state.
    pub fn member_count(&self) -> usize {
        self.members.len()
    }

    /// Returns the number of alive or suspect members, including the local node.
    pub fn live_count(&self) -> usize {
        self.members.live()
    }

    /// Returns the member called `name`.
    pub fn node(&self, name: &str) -> Option<&Node> {
        self.members.get(name)
    }

    /// Returns the local node.
    pub fn local(&self) -> &Node {
        self.members.get(&self.name).expect("the local node is never removed")
    }

    /// Returns the Lifeguard health score: 0 when healthy, higher when this node misses acks that
    /// others receive.
    pub fn health_score(&self) -> u32 {
        self.health
    }

    /// Returns how many times a broadcast is sent at the current pool size.
    pub fn retransmit_limit(&self) -> u32 {
        retransmit_limit(self.config.timing.retransmit_mult, self.members.len())
    }

    fn log(&mut self, level: Level, text: impl std::fmt::Display) {
        self.outputs.push(Output::Log { level, line: format!("memberlist: {text}") });
    }

    /// Logs a problem that peers can trigger at will, throttled per kind and source.
    fn log_throttled(&mut self, now: Time, level: Level, problem: (Problem, impl Hash), text: impl FnOnce() -> String) {
        match self.log_throttle.check(now, problem.0, problem.1) {
            None => {}
            Some(0) => self.log(level, text()),
            Some(suppressed) => self.log(level, format_args!("{} ({suppressed} more like this)", text())),
        }
    }
}

/// Returns the next tick after the one due at `due`, skipping missed ticks.
fn next_deadline(due: Time, now: Time, interval: Duration) -> Time {
    let next = due + interval;
    if next > now { next } else { now + interval }
}

/// Returns `mult * ceil(log10(n + 1))` (`spec/gossip.md` 3.1).
pub fn retransmit_limit(mult: u32, n: usize) -> u32 {
    mult * ((n as f64 + 1.0).log10().ceil() as u32)
}

/// Returns the push/pull interval for a pool of `n` members (`spec/gossip.md` 3.1).
pub fn push_pull_interval(base: Duration, n: usize) -> Duration {
    const UNSCALED: f64 = 32.0;
    if n as f64 <= UNSCALED {
        return base;
    }
    let factor = ((n as f64).log2() - UNSCALED.log2()).ceil() + 1.0;
    base * factor as u32
}
