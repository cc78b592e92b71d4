//! SWIM state transitions: handles alive, suspect and dead messages, and refutes those about the
//! local node (`spec/gossip.md` 3.6-3.9).

use super::log_throttle::Problem;
use super::suspicion::Suspicion;
use super::timers::Timer;
use super::{BroadcastId, Delegate, Node, State, Swim, Time, metrics};
use crate::wire::{self, AddressBytes, Alive, Dead, Message, Suspect};
use bytes::Bytes;
use std::net::SocketAddr;
use std::sync::Arc;
use tracing::Level;
use tribune_telemetry::limits;

/// Maximum number of members, which limits the memory that forged nodes can take.
const MAX_MEMBERS: usize = 65_536;

/// How to handle an alive message.
enum Verdict {
    Ignore,
    Refute,
    Accept,
}

impl Swim {
    /// Handles an alive message.
    pub(super) fn alive(&mut self, now: Time, alive: &Alive, d: &mut dyn Delegate) {
        let is_local = alive.node == &*self.name;
        if (is_local && self.left)
            || !(1..=wire::MAX_NAME).contains(&alive.node.len())
            || alive.meta.len() > wire::MAX_META
        {
            return;
        }
        if let [pmin, pmax, _, ..] = *alive.versions
            && (pmin == 0 || pmax == 0 || pmin > pmax)
        {
            return;
        }
        let (Some(ip), Some(versions)) = (wire::ip_from_bytes(alive.address), alive.versions.first_chunk::<6>()) else {
            return;
        };
        let port = if alive.port == 0 { self.config.advertise.port() } else { alive.port };
        let claimed = Node {
            name: if is_local { self.name.clone() } else { alive.node.into() },
            address: SocketAddr::new(ip, port),
            meta: Bytes::copy_from_slice(alive.meta),
            versions: *versions,
            incarnation: alive.incarnation,
            state: State::Alive,
            since: now,
        };
        if !is_local && let Err(reason) = d.admit(&claimed) {
            self.log_throttled(now, Level::WARN, (Problem::Rejected, alive.node), || {
                format!("ignoring alive message for '{}': {reason}", alive.node)
            });
            let known = self.members.get(alive.node);
            if d.rejected(
                now,
                &claimed,
                known.filter(|known| known.address == claimed.address && !known.state.is_gone()),
            ) {
                self.suspect_now(now, alive.node);
            }
            return;
        }
        match self.classify_alive(now, is_local, &claimed, d) {
            Verdict::Ignore => {}
            Verdict::Refute => {
                self.log(
                    Level::WARN,
                    format!("Refuting an alive message for '{}' ({})", claimed.name, claimed.address),
                );
                self.refute(claimed.incarnation);
            }
            Verdict::Accept => {
                self.accept_alive(now, claimed, d);
            }
        }
    }

    fn classify_alive(&mut self, now: Time, is_local: bool, claimed: &Node, d: &mut dyn Delegate) -> Verdict {
        let known = self.members.get(&claimed.name);
        let moved = known.is_none_or(|known| known.address != claimed.address);
        if moved && !is_local && !self.config.allows(claimed.address.ip()) {
            self.log_throttled(now, Level::WARN, (Problem::Network, claimed.address.ip()), || {
                format!(
                    "Rejected node {} ({}): its address is not in an allowed network",
                    claimed.name, claimed.address
                )
            });
            return Verdict::Ignore;
        }
        let Some(known) = self.members.get(&claimed.name) else {
            if self.members.len() >= MAX_MEMBERS {
                limits::GOSSIP_MEMBERS.exceeded();
                self.log_throttled(now, Level::ERROR, (Problem::Rejected, MAX_MEMBERS), || {
                    format!("Rejected node {}: the pool has {MAX_MEMBERS} members already", claimed.name)
                });
                return Verdict::Ignore;
            }
            return if claimed.incarnation == 0 { Verdict::Ignore } else { Verdict::Accept };
        };
        if !is_local && known.state.is_gone() && d.supersedes(known, claimed) {
            return Verdict::Accept;
        }
        if moved {
            let reclaim = self.config.timing.dead_node_reclaim;
            let reclaimable = !reclaim.is_zero() && now.saturating_sub(known.since) > reclaim;
            let is_name_free = match known.state {
                State::Alive | State::Suspect => false,
                State::Dead => reclaimable || d.same_identity(known, claimed),
                State::Left => true,
            };
            if is_name_free {
                return Verdict::Accept;
            }
            let known = known.clone();
            self.log_throttled(now, Level::ERROR, (Problem::Conflict, &claimed.name), || {
                let (name, ours, theirs) = (&claimed.name, known.address, claimed.address);
                format!("Conflicting address for {name}. Mine: {ours} Theirs: {theirs} Old state: {:?}", known.state)
            });
            d.conflict(now, &known, claimed);
            if !is_local {
                self.request_address_check(now, &known, claimed);
                if d.same_identity(&known, claimed) {
                    self.moved.insert(known.name.clone(), Node { name: known.name, ..claimed.clone() });
                }
            }
            return Verdict::Ignore;
        }
        if !is_local {
            return if claimed.incarnation <= known.incarnation { Verdict::Ignore } else { Verdict::Accept };
        }
        let same = known.meta == claimed.meta && known.versions == claimed.versions;
        if claimed.incarnation < known.incarnation || (claimed.incarnation == known.incarnation && same) {
            return Verdict::Ignore;
        }
        Verdict::Refute
    }

    /// Accepts an alive claim, rebroadcasts it and notifies the delegate.
    pub(super) fn accept_alive(&mut self, now: Time, claimed: Node, d: &mut dyn Delegate) -> BroadcastId {
        self.suspicions.remove(&claimed.name);
        self.moved.remove(&claimed.name);
        self.claims.remove(&claimed.name);
        let broadcast = self.announce(&claimed);
        metrics::ALIVE.add(1);
        let name = claimed.name.clone();
        let mut was_gone = true;
        let mut meta_changed = false;
        if self.members.get(&name).is_none() {
            self.members.insert(claimed, &mut self.rng);
        } else {
            self.members.change(&name, |node| {
                was_gone = node.state.is_gone();
                meta_changed = node.meta != claimed.meta;
                let since = if node.state == State::Alive { node.since } else { now };
                let name = node.name.clone();
                *node = Node { name, since, ..claimed };
            });
        }
        let node = self.members.get(&name).expect("inserted or changed above");
        if was_gone {
            d.joined(now, node);
        } else if meta_changed {
            d.updated(now, node);
        }
        broadcast
    }

    /// Queues an alive broadcast for a node.
    fn announce(&mut self, node: &Node) -> BroadcastId {
        self.broadcasts.queue(Some(&node.name), encode_alive(node).into())
    }

    /// Announces the local node with the next incarnation.
    pub(super) fn announce_self(&mut self, now: Time, d: &mut dyn Delegate) -> BroadcastId {
        self.incarnation = self.incarnation.saturating_add(1);
        let claimed = Node {
            name: self.name.clone(),
            address: self.config.advertise,
            meta: d.meta(),
            versions: self.config.versions,
            incarnation: self.incarnation,
            state: State::Alive,
            since: now,
        };
        self.accept_alive(now, claimed, d)
    }

    /// Refutes a message about the local node by announcing an incarnation above `accused`.
    fn refute(&mut self, accused: u32) {
        self.incarnation = self.incarnation.max(accused).saturating_add(1);
        self.change_health(1);
        let incarnation = self.incarnation;
        let name = self.name.clone();
        let Some(node) = self.members.change(&name, |node| node.incarnation = incarnation) else { return };
        let node = node.clone();
        self.announce(&node);
    }

    /// Handles a suspect message.
    pub(super) fn suspect(&mut self, now: Time, suspect: &Suspect) {
        let Some(known) = self.members.get(suspect.node) else { return };
        if suspect.incarnation < known.incarnation {
            return;
        }
        let (name, state) = (known.name.clone(), known.state);
        if let Some(suspicion) = self.suspicions.get_mut(&*name) {
            if suspicion.confirm(suspect.from) {
                let deadline = suspicion.deadline();
                self.rebroadcast(&name, Message::Suspect(suspect.clone()));
                self.timers.set(deadline.max(now), Timer::Suspicion(name));
            }
            return;
        }
        if state != State::Alive {
            return;
        }
        if name == self.name {
            self.log(Level::WARN, format!("Refuting a suspect message (from: {})", suspect.from));
            self.refute(suspect.incarnation);
            return;
        }
        self.rebroadcast(&name, Message::Suspect(suspect.clone()));
        metrics::SUSPECT.add(1);
        self.members.change(&name, |node| {
            node.incarnation = suspect.incarnation;
            node.state = State::Suspect;
            node.since = now;
        });
        let suspicion = Suspicion::new(&self.config.timing, self.members.len(), now, suspect.from);
        self.timers.set(suspicion.deadline(), Timer::Suspicion(name.clone()));
        self.suspicions.insert(name, suspicion);
    }

    /// Suspects the current incarnation of a member.
    fn suspect_now(&mut self, now: Time, name: &str) {
        let Some(incarnation) = self.members.get(name).map(|node| node.incarnation) else { return };
        self.suspect(now, &Suspect { incarnation, node: name, from: &self.name.clone() });
    }

    /// Marks a live member as dead. Other members only receive a suspicion, which the member can
    /// refute to those that still accept it.
    pub fn evict(&mut self, now: Time, name: &str, d: &mut dyn Delegate) {
        if *name == *self.name || self.members.get(name).is_none_or(|node| node.state.is_gone()) {
            return;
        }
        self.suspect_now(now, name);
        self.suspicions.remove(name);
        let node = self.members.change(name, |node| {
            node.state = State::Dead;
            node.since = now;
        });
        d.left(now, node.expect("known above"));
    }

    /// Declares a suspect member dead if its suspicion has timed out.
    pub(super) fn suspicion_due(&mut self, now: Time, name: &Arc<str>, d: &mut dyn Delegate) {
        let Some(suspicion) = self.suspicions.get(name).filter(|suspicion| suspicion.deadline() <= now) else { return };
        let Some(node) = self.members.get(name) else { return };
        if node.state != State::Suspect || node.since != suspicion.since {
            return;
        }
        if suspicion.is_degraded() {
            metrics::DEGRADED_TIMEOUT.add(1);
        }
        let (incarnation, confirmations) = (node.incarnation, suspicion.confirmations());
        self.log(
            Level::INFO,
            format!("Marking {name} as failed, suspect timeout reached ({confirmations} peer confirmations)"),
        );
        self.dead(now, &Dead { incarnation, node: name, from: &self.name.clone() }, d);
    }

    /// Handles a dead message, which is a leave if the member sent it about itself.
    pub(super) fn dead(&mut self, now: Time, dead: &Dead, d: &mut dyn Delegate) {
        let Some(known) = self.members.get(dead.node) else { return };
        if dead.incarnation < known.incarnation {
            self.correct_stale_dead(now, dead);
            return;
        }
        let (name, was_gone) = (known.name.clone(), known.state.is_gone());
        self.suspicions.remove(&name);
        if was_gone {
            return;
        }
        if name == self.name && !self.left {
            self.log(Level::WARN, format!("Refuting a dead message (from: {})", dead.from));
            self.refute(dead.incarnation);
            return;
        }
        let broadcast = self.rebroadcast(&name, Message::Dead(dead.clone()));
        if name == self.name {
            self.leave_broadcast = Some(broadcast);
        }
        metrics::DEAD.add(1);
        let node = self.members.change(&name, |node| {
            node.incarnation = dead.incarnation;
            node.state = if dead.node == dead.from { State::Left } else { State::Dead };
            node.since = now;
        });
        d.left(now, node.expect("known above"));
        // The member already announced its new address and will not repeat that to nodes it has
        // contacted.
        if let Some(claimed) = self.moved.remove(&name) {
            self.accept_alive(now, Node { since: now, ..claimed }, d);
        }
    }

    /// Sends an alive message to a member that declared a live node dead because it missed the
    /// refutation.
    ///
    /// A node only refutes messages about its current incarnation, so nothing else would correct
    /// this before the next push/pull, up to a minute later. No correction is needed while a
    /// broadcast about the node is queued. Corrections are limited to one per gossip interval, so
    /// that forged messages cannot make this node flood a member.
    fn correct_stale_dead(&mut self, now: Time, dead: &Dead) {
        let Some(accused) = self.members.get(dead.node).filter(|node| node.state == State::Alive) else { return };
        let Some(accuser) = self.members.get(dead.from).filter(|node| !node.state.is_gone()) else { return };
        let is_throttled = now < self.last_correction + self.config.timing.gossip_interval;
        if is_throttled || accuser.name == self.name || self.broadcasts.contains_name(dead.node) {
            return;
        }
        let (to, alive) = (accuser.destination(), encode_alive(accused));
        self.last_correction = now;
        self.send_parts(&to, &[alive], false);
    }

    fn rebroadcast(&mut self, name: &Arc<str>, message: Message) -> BroadcastId {
        self.broadcasts.queue(Some(name), message.encode().into())
    }

    pub(super) fn change_health(&mut self, delta: i32) {
        let worst = self.config.awareness_max.saturating_sub(1);
        let health = self.health.saturating_add_signed(delta).min(worst);
        if health != self.health {
            self.health = health;
            metrics::HEALTH.set(health.into());
        }
    }
}

/// Encodes an alive message for a node.
fn encode_alive(node: &Node) -> Vec<u8> {
    let address = AddressBytes::new(node.address.ip());
    let alive = Alive {
        incarnation: node.incarnation,
        node: &node.name,
        address: address.as_slice(),
        port: node.address.port(),
        meta: &node.meta,
        versions: &node.versions,
    };
    Message::Alive(alive).encode()
}
