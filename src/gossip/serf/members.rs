//! Serf membership: combines SWIM notifications with join and leave intents, and reaps departed
//! members (`spec/gossip.md` 4.3, 4.6).

use super::member::{Member, MemberStatus};
use super::message::{self, JoinIntent, LeaveIntent, MessageKind};
use super::{Event, Layer, Output, Serf, Stage, Ticket, tags};
use crate::swim::{Node, State, Time};
use rand::RngExt;
use std::sync::Arc;
use std::time::Duration;
use tribune_codec::duration::GoDuration;

/// Maximum number of buffered intents for unknown nodes, since an untrusted peer can invent names.
const MAX_INTENTS: usize = 16384;

/// Tag in which a member overrides its reconnect timeout.
const RECONNECT_TAG: &str = "rc_tm";

/// A member and its internal bookkeeping.
#[derive(Clone, Debug)]
pub(super) struct Record {
    pub member: Arc<Member>,
    /// Lamport time of the last accepted intent.
    pub status_ltime: u64,
    /// When the member left or failed.
    left_at: Option<Time>,
}

/// The newest intent of a node that is not a member yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct Intent {
    leave: bool,
    ltime: u64,
    at: Time,
}

/// Converts a SWIM node to a member.
pub(super) fn member_from_node(node: &Node, status: MemberStatus) -> Member {
    Member {
        name: node.name.to_string(),
        address: node.address.ip().to_canonical(),
        port: node.address.port(),
        tags: Arc::new(tags::decode(&node.meta)),
        status,
        protocol: node.versions,
    }
}

/// Converts a SWIM node to a member for a merge check. Its status only shows whether it left or
/// failed.
pub(super) fn candidate(node: &Node) -> Member {
    let status = match node.state {
        State::Left => MemberStatus::Left,
        State::Dead => MemberStatus::Failed,
        State::Alive | State::Suspect => MemberStatus::None,
    };
    member_from_node(node, status)
}

impl Serf {
    pub(super) fn node_joined(&mut self, now: Time, node: &Node) {
        let mut member = member_from_node(node, MemberStatus::Alive);
        let flap_timeout = self.settings.flap_timeout;
        let (status_ltime, flapped) = match self.members.get(&member.name) {
            Some(record) => {
                let downtime = record.left_at.map(|at| now.saturating_sub(at));
                let failed = record.member.status == MemberStatus::Failed;
                (record.status_ltime, failed && downtime.is_some_and(|away| away < flap_timeout))
            }
            None => match self.intents.remove(&member.name) {
                Some(intent) => {
                    if intent.leave {
                        member.status = MemberStatus::Leaving;
                    }
                    (intent.ltime, false)
                }
                None => (0, false),
            },
        };
        if flapped {
            self.increment_counter("serf.member.flap");
        }
        self.increment_counter("serf.member.join");
        let message = format_args!("EventMemberJoin: {} {}", member.name, member.address);
        self.settings.log.info(Layer::Serf, message);
        let member = Arc::new(member);
        let record = Record { member: Arc::clone(&member), status_ltime, left_at: None };
        self.members.insert(member.name.clone(), record);
        self.members_changed = true;
        self.track_cluster(&member);
        self.emit_event(Event::Join(vec![member]));
    }

    pub(super) fn node_left(&mut self, now: Time, node: &Node) {
        let Some(record) = self.members.get_mut(&*node.name) else { return };
        let status = match record.member.status {
            MemberStatus::Leaving => MemberStatus::Left,
            // The node declared itself dead, which only happens on a leave. Its intent was lost,
            // for example because the nodes that would have relayed it left at the same time. (Serf
            // treats this as a failure until an intent arrives.)
            MemberStatus::Alive if node.state == State::Left => MemberStatus::Left,
            MemberStatus::Alive => MemberStatus::Failed,
            other => {
                self.settings.log.warn(Layer::Serf, format_args!("Bad state when leave: {}", other as u8));
                return;
            }
        };
        record.left_at = Some(now);
        let member = record.set_status(status);
        self.members_changed = true;
        let (name, metric, event) = if status == MemberStatus::Left {
            ("EventMemberLeave", "serf.member.left", Event::Leave(vec![Arc::clone(&member)]))
        } else {
            ("EventMemberFailed", "serf.member.failed", Event::Failed(vec![Arc::clone(&member)]))
        };
        self.settings.log.info(Layer::Serf, format_args!("{name}: {} {}", member.name, member.address));
        self.increment_counter(metric);
        self.track_cluster(&member);
        self.emit_event(event);
    }

    pub(super) fn node_updated(&mut self, node: &Node) {
        let Some(record) = self.members.get_mut(&*node.name) else { return };
        record.member = Arc::new(member_from_node(node, record.member.status));
        let member = Arc::clone(&record.member);
        self.members_changed = true;
        self.increment_counter("serf.member.update");
        self.settings.log.info(Layer::Serf, format_args!("EventMemberUpdate: {}", member.name));
        self.track_cluster(&member);
        self.emit_event(Event::Update(vec![member]));
    }

    /// Handles a leave intent, from the node itself or from a force-leave. Returns whether to
    /// rebroadcast it.
    pub(super) fn leave_intent(&mut self, now: Time, intent: &LeaveIntent) -> bool {
        self.member_clock.witness(intent.ltime);
        let Some(record) = self.members.get_mut(&intent.node) else {
            return self.buffer_intent(now, &intent.node, intent.ltime, true);
        };
        if intent.ltime <= record.status_ltime {
            return false;
        }
        if intent.node == self.settings.name && self.stage == Stage::Alive {
            self.settings.log.debug(Layer::Serf, format_args!("Refuting an older leave intent"));
            self.announce_join(now);
            return false;
        }
        record.status_ltime = intent.ltime;
        match record.member.status {
            MemberStatus::Alive => {
                record.set_status(MemberStatus::Leaving);
                self.members_changed = true;
            }
            MemberStatus::Failed => {
                let member = record.set_status(MemberStatus::Left);
                self.members_changed = true;
                let message = format_args!("EventMemberLeave (forced): {} {}", member.name, member.address);
                self.settings.log.info(Layer::Serf, message);
                self.emit_event(Event::Leave(vec![member]));
            }
            MemberStatus::Leaving | MemberStatus::Left => {}
            MemberStatus::None => return false,
        }
        if intent.prune {
            self.prune(now, &intent.node);
        }
        true
    }

    /// Handles a join intent. Returns whether to rebroadcast it.
    pub(super) fn join_intent(&mut self, now: Time, intent: &JoinIntent) -> bool {
        self.member_clock.witness(intent.ltime);
        let Some(record) = self.members.get_mut(&intent.node) else {
            return self.buffer_intent(now, &intent.node, intent.ltime, false);
        };
        if intent.ltime <= record.status_ltime {
            return false;
        }
        record.status_ltime = intent.ltime;
        if record.member.status == MemberStatus::Leaving {
            record.set_status(MemberStatus::Alive);
            self.members_changed = true;
        }
        true
    }

    fn buffer_intent(&mut self, now: Time, node: &str, ltime: u64, leave: bool) -> bool {
        let intent = Intent { leave, ltime, at: now };
        let full = self.intents.len() >= MAX_INTENTS;
        let newer = self.intents.get(node).map_or(!full, |known| ltime > known.ltime);
        if newer {
            self.intents.insert(node.to_owned(), intent);
        }
        newer
    }

    /// Broadcasts a join intent for the local node.
    pub fn announce_join(&mut self, now: Time) {
        let intent = JoinIntent { ltime: self.member_clock.time(), node: self.settings.name.clone() };
        self.join_intent(now, &intent);
        self.intent_queue.queue(None, message::encode(MessageKind::Join, &intent));
    }

    /// Broadcasts a leave intent for the local node. Returns a ticket that tracks the broadcast, or
    /// `None` if there are no peers.
    pub fn begin_leave(&mut self, now: Time) -> Option<Ticket> {
        self.stage = Stage::Leaving;
        let node = self.settings.name.clone();
        self.broadcast_leave(now, node, false)
    }

    /// Broadcasts a leave intent for another node. With `prune`, the node is also reaped
    /// immediately. Returns a ticket like [`Serf::begin_leave`].
    pub fn force_leave(&mut self, now: Time, node: String, prune: bool) -> Option<Ticket> {
        self.broadcast_leave(now, node, prune)
    }

    fn broadcast_leave(&mut self, now: Time, node: String, prune: bool) -> Option<Ticket> {
        let intent = LeaveIntent { ltime: self.member_clock.take(), node, prune };
        self.leave_intent(now, &intent);
        if !self.has_peers() {
            return None;
        }
        let broadcast = self.intent_queue.queue(None, message::encode(MessageKind::Leave, &intent));
        Some(self.ticket(broadcast))
    }

    /// Reaps a member, after a delay if it is still leaving.
    fn prune(&mut self, now: Time, name: &str) {
        let leaving = self.members.get(name).is_some_and(|record| record.member.status == MemberStatus::Leaving);
        if leaving {
            let wait = self.settings.broadcast_timeout + self.settings.leave_propagate_delay;
            self.prunes.push((now + wait, name.to_owned()));
        } else {
            self.erase(name, "EventMemberReap (forced)");
        }
    }

    pub(super) fn prune_due(&mut self, now: Time) {
        let (due, later): (Vec<_>, Vec<_>) = self.prunes.drain(..).partition(|(at, _)| *at <= now);
        self.prunes = later;
        for (_, name) in due {
            let is_alive_or_reaped = self.members.get(&name).is_none_or(|record| record.member.is_alive());
            if !is_alive_or_reaped {
                self.erase(&name, "EventMemberReap (forced)");
            }
        }
    }

    fn erase(&mut self, name: &str, event_name: &str) {
        if name == self.settings.name {
            return;
        }
        let Some(record) = self.members.remove(name) else { return };
        self.settings.log.info(Layer::Serf, format_args!("{event_name}: {name} {}", record.member.address));
        if let Some(coordinates) = &mut self.coordinates {
            coordinates.remove_node(name);
        }
        self.members_changed = true;
        self.untrack_cluster(name);
        self.emit_event(Event::Reap(vec![record.member]));
    }

    /// Removes members that have been gone for too long, and expired intents of unknown nodes.
    pub(super) fn reap(&mut self, now: Time) {
        let settings = &self.settings;
        let expired = |record: &&Record| {
            let default = match record.member.status {
                MemberStatus::Failed => settings.reconnect_timeout,
                MemberStatus::Left => settings.tombstone_timeout,
                _ => return false,
            };
            let timeout = advertised_reconnect_timeout(&record.member).unwrap_or(default);
            record.left_at.is_some_and(|at| now.saturating_sub(at) > timeout)
        };
        let old: Vec<String> = self.members.values().filter(expired).map(|record| record.member.name.clone()).collect();
        for name in old {
            self.erase(&name, "EventMemberReap");
        }
        let timeout = self.settings.intent_timeout;
        self.intents.retain(|_, intent| now.saturating_sub(intent.at) <= timeout);
    }

    /// Tries to reconnect to a random failed member, with a probability that grows with the share
    /// of failed members.
    pub(super) fn reconnect(&mut self) {
        let with_status = |status| self.members().filter(move |member| member.status == status);
        let failed: Vec<Arc<Member>> = with_status(MemberStatus::Failed).cloned().collect();
        if failed.is_empty() || self.stage != Stage::Alive {
            return;
        }
        let alive = (self.members.len() - failed.len() - with_status(MemberStatus::Left).count()).max(1);
        let chance = failed.len() as f64 / alive as f64;
        let member = &failed[self.rng.random_range(0..failed.len())];
        if self.rng.random::<f64>() > chance {
            self.settings.log.debug(Layer::Serf, format_args!("forgoing reconnect for random throttling"));
            return;
        }
        let message = format_args!("attempting reconnect to {} {}", member.name, member.socket());
        self.settings.log.info(Layer::Serf, message);
        self.outputs.push_back(Output::Reconnect(format!("{}/{}", member.name, member.socket())));
    }
}

impl Record {
    fn set_status(&mut self, status: MemberStatus) -> Arc<Member> {
        Arc::make_mut(&mut self.member).status = status;
        Arc::clone(&self.member)
    }
}

/// Returns the reconnect timeout that a member advertises, if any.
fn advertised_reconnect_timeout(member: &Member) -> Option<Duration> {
    let timeout: GoDuration = member.tags.get(RECONNECT_TAG)?.parse().ok()?;
    (timeout.0 > 0).then(|| timeout.to_std())
}
