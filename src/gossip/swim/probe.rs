//! Failure detection: direct probes, indirect probes and TCP fallback pings (`spec/gossip.md` 3.3).

use super::log_throttle::Problem;
use super::timers::Timer;
use super::{Delegate, Destination, Dial, Exchange, Node, Output, State, Swim, Time, metrics};
use crate::wire::{self, Ack, AddressBytes, Dead, IndirectPing, Message, Nack, Ping, Suspect};
use std::net::SocketAddr;
use std::sync::Arc;
use tracing::Level;

/// Maximum number of in-flight indirect pings for other members. Further requests are dropped.
const MAX_RELAYS: usize = 4096;
/// First protocol versions that support TCP pings and nacks.
const STREAM_PING_PROTOCOL: u8 = 3;
const NACK_PROTOCOL: u8 = 4;

/// The probe in progress.
#[derive(Debug)]
pub(super) struct Probe {
    seq: u32,
    name: Arc<str>,
    /// The target's incarnation when the probe began. A suspicion refers to this one.
    incarnation: u32,
    start: Time,
    /// The probe's deadline.
    end: Time,
    /// Whether the direct ping has not timed out yet.
    direct: bool,
    expected_nacks: u32,
    nacks: u32,
    stream_acked: bool,
}

/// A ping sent on behalf of another member.
#[derive(Debug)]
pub(super) struct Relay {
    to: Destination,
    seq: u32,
    nack: bool,
}

impl Swim {
    /// Starts the next probe. If one is in progress, the tick is deferred until it ends.
    pub(super) fn probe_tick(&mut self, now: Time, d: &mut dyn Delegate) {
        if self.probe.is_some() {
            self.probe_waiting = true;
            return;
        }
        let retention = self.config.timing.gossip_to_the_dead;
        let Some(node) = self.members.next_probe(&self.name, now, retention, &mut self.rng).cloned() else { return };
        self.start_probe(now, node, d);
    }

    fn start_probe(&mut self, now: Time, node: Node, d: &mut dyn Delegate) {
        let seq = self.next_seq();
        let scale = self.health + 1;
        if scale > 1 {
            metrics::DEGRADED_PROBE.add(1);
        }
        let end = now + self.config.timing.probe_interval * scale;
        self.timers.set(now + self.config.timing.probe_timeout, Timer::ProbeTimeout(seq));
        self.timers.set(end, Timer::ProbeDeadline(seq));
        self.probe = Some(Probe {
            seq,
            name: node.name.clone(),
            incarnation: node.incarnation,
            start: now,
            end,
            direct: true,
            expected_nacks: 0,
            nacks: 0,
            stream_acked: false,
        });
        let source = AddressBytes::new(self.config.advertise.ip());
        let ping = Message::Ping(Ping {
            seq,
            node: &node.name,
            source_address: source.as_slice(),
            source_port: self.config.advertise.port(),
            source_node: &self.name,
        })
        .encode();
        if node.state == State::Alive {
            self.send(now, node.destination(), ping, d);
        } else {
            // Notify the suspect immediately so that it can refute.
            let (incarnation, name) = (node.incarnation, &node.name);
            let suspect = Message::Suspect(Suspect { incarnation, node: name, from: &self.name }).encode();
            self.send_parts(&node.destination(), &[ping, suspect], node.supports_checksum());
        }
    }

    /// Handles a direct probe timeout by sending indirect pings and a TCP fallback ping.
    pub(super) fn probe_timed_out(&mut self, now: Time, seq: u32, d: &mut dyn Delegate) {
        let Some(probe) = self.probe.as_mut().filter(|probe| probe.seq == seq) else { return };
        probe.direct = false;
        let (name, end) = (probe.name.clone(), probe.end);
        let Some(target) = self.members.get(&name) else { return };
        let (address, protocol_max) = (target.address, target.protocol_max());
        let local_name = self.name.clone();
        let is_helper = |node: &Node| node.state == State::Alive && *node.name != *name && *node.name != *local_name;
        let helpers: Vec<_> = self.members.sample(self.config.timing.indirect_checks, &mut self.rng, is_helper);
        let helpers: Vec<_> =
            helpers.into_iter().map(|node| (node.destination(), node.protocol_max() >= NACK_PROTOCOL)).collect();
        let expected = helpers.iter().filter(|(_, nack)| *nack).count() as u32;
        if let Some(probe) = &mut self.probe {
            probe.expected_nacks = expected;
        }
        let (source, target) = (AddressBytes::new(self.config.advertise.ip()), AddressBytes::new(address.ip()));
        for (helper, nack) in helpers {
            let ping = Message::IndirectPing(IndirectPing {
                seq,
                target: target.as_slice(),
                port: address.port(),
                node: &name,
                nack,
                source_address: source.as_slice(),
                source_port: self.config.advertise.port(),
                source_node: &local_name,
            });
            self.send(now, helper, ping.encode(), d);
        }
        if self.config.stream_pings && protocol_max >= STREAM_PING_PROTOCOL {
            let exchange = Exchange::Ping { seq, node: name.clone() };
            self.outputs.push(Output::Dial(Dial { to: address, name: Some(name), exchange, deadline: end }));
        }
    }

    /// Handles a probe's deadline.
    pub(super) fn probe_deadline_reached(&mut self, now: Time, seq: u32, d: &mut dyn Delegate) {
        let Some(probe) = self.probe.take_if(|probe| probe.seq == seq) else { return };
        if probe.stream_acked {
            let problem = (Problem::Exchange, &probe.name);
            self.log_throttled(now, Level::WARN, problem, || {
                format!(
                    "Was able to connect to {} over TCP but UDP probes failed, network may be misconfigured",
                    probe.name
                )
            });
            self.end_probe(now, &probe, -1, d);
            return;
        }
        let missed = match probe.expected_nacks {
            0 => 1,
            expected => expected.saturating_sub(probe.nacks) as i32,
        };
        self.log(Level::INFO, format!("Suspect {} has failed, no acks received", probe.name));
        let suspect = Suspect { incarnation: probe.incarnation, node: &probe.name, from: &self.name.clone() };
        self.suspect(now, &suspect);
        self.end_probe(now, &probe, missed, d);
    }

    /// Finishes a probe and adjusts the local health score by `delta`.
    fn end_probe(&mut self, now: Time, probe: &Probe, delta: i32, d: &mut dyn Delegate) {
        self.change_health(delta);
        metrics::PROBE.add((now - probe.start).as_secs_f64() * 1e3);
        if std::mem::take(&mut self.probe_waiting) {
            self.probe_tick(now, d);
        }
    }

    /// Handles an ack to a direct, indirect or relayed ping.
    pub(super) fn ack(&mut self, now: Time, ack: &Ack, d: &mut dyn Delegate) {
        if let Some(relay) = self.relays.remove(&ack.seq) {
            let reply = Message::Ack(Ack { seq: relay.seq, payload: &[] }).encode();
            self.send(now, relay.to, reply, d);
            return;
        }
        let Some(probe) = self.probe.take_if(|probe| probe.seq == ack.seq) else { return };
        self.timers.cancel_probe(probe.seq);
        if probe.direct
            && let Some(node) = self.members.get(&probe.name)
        {
            d.ping_done(now, node, now.saturating_sub(probe.start), ack.payload);
        }
        self.end_probe(now, &probe, -1, d);
    }

    /// Handles a nack: a helper could not reach the probed member.
    pub(super) fn nack(&mut self, nack: &Nack) {
        if let Some(probe) = self.probe.as_mut().filter(|probe| probe.seq == nack.seq) {
            probe.nacks += 1;
        }
    }

    /// Handles the ack to a TCP fallback ping.
    pub(super) fn stream_ack(&mut self, seq: u32) {
        if let Some(probe) = self.probe.as_mut().filter(|probe| probe.seq == seq) {
            probe.stream_acked = true;
        }
    }

    /// Responds to a ping with an ack.
    pub(super) fn ping(&mut self, now: Time, from: SocketAddr, ping: &Ping, d: &mut dyn Delegate) {
        if !ping.node.is_empty() && ping.node != &*self.name {
            self.log_throttled(now, Level::WARN, (Problem::WrongNode, from.ip()), || {
                format!("Got ping for unexpected node '{}' from={from}", ping.node)
            });
            return;
        }
        let payload = d.ack_payload();
        let reply = Message::Ack(Ack { seq: ping.seq, payload: &payload }).encode();
        let to = reply_destination(from, ping.source_address, ping.source_port, ping.source_node);
        match self.members.get(ping.source_node).filter(|node| node.state == State::Dead) {
            // Dead members are not probed, so its return would go unnoticed. Notify it that it is
            // considered dead so that it refutes.
            Some(sender) => {
                let (incarnation, node) = (sender.incarnation, &*sender.name);
                let dead = Message::Dead(Dead { incarnation, node, from: &self.name }).encode();
                self.send_parts(&to, &[reply, dead], false);
            }
            None => self.send(now, to, reply, d),
        }
    }

    /// Handles a request to ping another member.
    pub(super) fn indirect_ping(&mut self, now: Time, from: SocketAddr, request: &IndirectPing, d: &mut dyn Delegate) {
        let Some(target) = wire::ip_from_bytes(request.target) else { return };
        if self.relays.len() >= MAX_RELAYS {
            return;
        }
        let port = if request.port == 0 { self.config.advertise.port() } else { request.port };
        let seq = self.next_seq();
        let to = reply_destination(from, request.source_address, request.source_port, request.source_node);
        self.relays.insert(seq, Relay { to, seq: request.seq, nack: request.nack });
        self.timers.set(now + self.config.timing.probe_timeout, Timer::Relay(seq));
        let source = AddressBytes::new(self.config.advertise.ip());
        let ping = Message::Ping(Ping {
            seq,
            node: request.node,
            source_address: source.as_slice(),
            source_port: self.config.advertise.port(),
            source_node: &self.name,
        });
        self.send(now, Destination::named(SocketAddr::new(target, port), request.node), ping.encode(), d);
    }

    /// Handles the timeout of a relayed ping, sending a nack if one was requested.
    pub(super) fn relay_timed_out(&mut self, now: Time, seq: u32, d: &mut dyn Delegate) {
        if let Some(relay) = self.relays.remove(&seq).filter(|relay| relay.nack) {
            let reply = Message::Nack(Nack { seq: relay.seq }).encode();
            self.send(now, relay.to, reply, d);
        }
    }

    fn next_seq(&mut self) -> u32 {
        self.seq = self.seq.wrapping_add(1);
        self.seq
    }
}

/// Returns where to send an ack: the source address in the ping if it has one, otherwise the
/// packet's sender.
fn reply_destination(from: SocketAddr, address: &[u8], port: u16, name: &str) -> Destination {
    let address = match wire::ip_from_bytes(address) {
        Some(ip) if port != 0 => SocketAddr::new(ip, port),
        _ => from,
    };
    Destination::named(address, name)
}
