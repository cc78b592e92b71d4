//! Simulates whole pools in one process: SWIM and Serf on many nodes, with packet loss and a
//! virtual clock. Each run is deterministic for its seed.

use super::*;
use crate::swim::{self, Dial, Swim};
use crate::{ExchangeError, ReadError};
use rand::RngExt;
use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

const LATENCY: Duration = Duration::from_millis(2);

struct Peer {
    swim: Swim,
    serf: Serf,
    events: Vec<String>,
    responders: BTreeSet<String>,
}

/// A packet in flight, ordered by arrival time.
type InFlightPacket = Reverse<(Duration, u64, usize, usize, Vec<u8>)>;

struct Pool {
    now: Duration,
    peers: Vec<Peer>,
    in_flight: BinaryHeap<InFlightPacket>,
    sent: u64,
    loss: f64,
    rng: SmallRng,
    /// Network partition of each peer. Packets do not cross partitions.
    groups: Vec<u8>,
    stopped: BTreeSet<usize>,
}

impl Pool {
    /// A pool whose nodes have all joined the first one.
    fn start(size: usize, loss: f64, seed: u64) -> Pool {
        let peers = (0..size).map(|number| Pool::peer(number, seed)).collect();
        let (flights, groups) = (BinaryHeap::new(), vec![0; size]);
        let rng = SmallRng::seed_from_u64(seed);
        let mut pool =
            Pool { now: SECOND, peers, in_flight: flights, sent: 0, loss: 0.0, rng, groups, stopped: BTreeSet::new() };
        for number in 1..size {
            pool.exchange(number, 0).unwrap();
            let now = pool.now;
            pool.peers[number].serf.announce_join(now);
            pool.process_outputs(number);
        }
        pool.until("all know all", 60, |pool| {
            pool.peers.iter().all(|peer| peer.statuses() == vec![MemberStatus::Alive; size])
        });
        pool.loss = loss;
        pool
    }

    fn peer(number: usize, seed: u64) -> Peer {
        let (name, at) = (name(number), address(number as u16 + 1));
        let mut serf = Serf::new(Settings::new(&name, at), Clocks::default(), SECOND, seed + number as u64).unwrap();
        let config = swim::Config::new(name, at, swim::Timing::lan());
        let swim = Swim::new(config, SECOND, seed * 1000 + number as u64, &mut serf);
        Peer { swim, serf, events: Vec::new(), responders: BTreeSet::new() }
    }

    fn connected(&self, from: usize, to: usize) -> bool {
        self.groups[from] == self.groups[to] && !self.stopped.contains(&from) && !self.stopped.contains(&to)
    }

    /// Runs a joining push/pull.
    fn exchange(&mut self, from: usize, to: usize) -> Result<(), ExchangeError> {
        let dial = swim::Exchange::PushPull { join: true };
        self.stream(from, to, &dial)
    }

    fn stream(&mut self, from: usize, to: usize, exchange: &swim::Exchange) -> Result<(), ExchangeError> {
        let now = self.now;
        let connected = self.connected(from, to);
        let dialer = &mut self.peers[from];
        let request = dialer.swim.stream_request(exchange, &mut dialer.serf);
        let sealed = dialer.swim.layers().seal_stream(&request, true);
        let mut reply = Err(ExchangeError::Connect {
            to: address(to as u16 + 1),
            source: std::io::ErrorKind::ConnectionRefused.into(),
        });
        if connected {
            let peer = &mut self.peers[to];
            let message =
                peer.swim.layers().stream_reader(false).read(&sealed).map(|message| message.expect("complete"));
            let outcome = peer.swim.accept_stream(now, address(from as u16 + 1), message, &mut peer.serf);
            if let Some(bytes) = outcome.reply {
                let sealed = peer.swim.layers().seal_stream(&bytes, false);
                let mut reader = self.peers[from].swim.layers().stream_reader(true);
                reply = reader
                    .read(&sealed)
                    .map(|message| message.expect("complete"))
                    .map_err(|error| ReadError::Message(error).into());
            }
            if let Some(state) = outcome.merge {
                let peer = &mut self.peers[to];
                peer.swim.merge(now, address(from as u16 + 1), *state, &mut peer.serf)?;
            }
            self.process_outputs(to);
        }
        let dialer = &mut self.peers[from];
        let outcome = dialer.swim.stream_reply(now, address(to as u16 + 1), exchange, reply, &mut dialer.serf);
        self.process_outputs(from);
        outcome
    }

    /// Executes a node's pending outputs.
    fn process_outputs(&mut self, number: usize) {
        loop {
            let peer = &mut self.peers[number];
            let serf_outputs: Vec<Output> = peer.serf.outputs().collect();
            for output in &serf_outputs {
                match output {
                    Output::Send { to, message } => peer.swim.send_user(to, message),
                    Output::Query(query) => {
                        let encoded = query.encode(Bytes::from_static(b"here")).unwrap();
                        peer.serf.send_response(query, encoded);
                    }
                    Output::Reply(_, QueryReply::Response { from, .. }) => drop(peer.responders.insert(from.clone())),
                    Output::Event(Event::User(event)) => peer.events.push(event.name.clone()),
                    _ => {}
                }
            }
            let swim_outputs: Vec<swim::Output> = peer.swim.outputs().collect();
            if serf_outputs.is_empty() && swim_outputs.is_empty() {
                return;
            }
            for output in swim_outputs {
                match output {
                    swim::Output::Packet { to, bytes } => self.send(number, to.address, bytes.to_vec()),
                    swim::Output::Dial(Dial { to, exchange, .. }) => {
                        // The SWIM layer retries after a failure.
                        let _ = self.stream(number, usize::from(to.port()) - 1, &exchange);
                    }
                    swim::Output::Log { .. } | swim::Output::CheckAddress { .. } => {}
                }
            }
            for output in serf_outputs {
                if let Output::Reconnect(address) = output {
                    let port: usize = address.rsplit(':').next().unwrap().parse().unwrap();
                    // The next round tries again.
                    let _ = self.exchange(number, port - 1);
                }
            }
        }
    }

    fn send(&mut self, from: usize, to: SocketAddr, bytes: Vec<u8>) {
        let to = usize::from(to.port()) - 1;
        self.sent += 1;
        if self.rng.random::<f64>() >= self.loss {
            self.in_flight.push(Reverse((self.now + LATENCY, self.sent, from, to, bytes)));
        }
    }

    /// Advances to the next packet arrival or timer.
    fn step(&mut self) {
        let tick = |peer: &Peer| peer.swim.next_tick(&peer.serf).min(peer.serf.next_tick());
        let alive = (0..self.peers.len()).filter(|number| !self.stopped.contains(number));
        let (number, due) =
            alive.map(|number| (number, tick(&self.peers[number]))).min_by_key(|(_, due)| *due).unwrap();
        match self.in_flight.pop() {
            Some(Reverse((at, _, from, to, bytes))) if at <= due => {
                self.now = self.now.max(at);
                if self.connected(from, to) {
                    let (now, peer) = (self.now, &mut self.peers[to]);
                    peer.swim.packet(now, address(from as u16 + 1), &bytes, &mut peer.serf);
                    self.process_outputs(to);
                }
            }
            flight => {
                self.in_flight.extend(flight);
                self.now = self.now.max(due);
                let (now, peer) = (self.now, &mut self.peers[number]);
                if peer.swim.next_tick(&peer.serf) <= now {
                    peer.swim.tick(now, &mut peer.serf);
                }
                if peer.serf.next_tick() <= now {
                    peer.serf.tick(now);
                }
                self.process_outputs(number);
            }
        }
    }

    /// Runs until `done` returns true, and panics after `seconds`.
    #[track_caller]
    fn until(&mut self, what: &str, seconds: u64, done: impl Fn(&Pool) -> bool) {
        let end = self.now + Duration::from_secs(seconds);
        while !done(self) {
            assert!(self.now < end, "{what}: not within {seconds} s");
            self.step();
        }
    }

    fn run(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        while self.now < end {
            self.step();
        }
    }

    fn user_event(&mut self, number: usize, name: &str) {
        self.peers[number].serf.user_event(name, Bytes::new(), false).unwrap();
        self.process_outputs(number);
    }

    fn all_report_status(&self, target: usize, status: MemberStatus) -> bool {
        let others =
            self.peers.iter().enumerate().filter(|(number, _)| *number != target && !self.stopped.contains(number));
        others.into_iter().all(|(_, peer)| super::status(&peer.serf, &name(target)) == status)
    }
}

impl Peer {
    fn statuses(&self) -> Vec<MemberStatus> {
        self.serf.members().map(|member| member.status).collect()
    }
}

fn name(number: usize) -> String {
    format!("node-{number:02}")
}

#[test]
fn event_reaches_all_members_once_despite_20_percent_loss() {
    let mut pool = Pool::start(30, 0.2, 11);
    pool.user_event(3, "deploy");
    pool.user_event(4, "restart");
    pool.until("all received the events", 15, |pool| pool.peers.iter().all(|peer| peer.events.len() == 2));
    pool.run(30);
    assert!(pool.peers.iter().all(|peer| peer.events.len() == 2), "delivered once");
}

#[test]
fn relayed_responses_arrive_from_all_members_despite_loss() {
    let mut pool = Pool::start(20, 0.1, 12);
    let now = pool.now;
    let request = QueryRequest { name: "who".into(), relay_factor: 3, timeout: 20 * SECOND, ..QueryRequest::default() };
    pool.peers[7].serf.query(now, request).unwrap();
    pool.process_outputs(7);
    pool.until("all responded", 15, |pool| pool.peers[7].responders.len() == 20);
}

#[test]
fn a_leave_is_no_failure_even_when_packets_are_lost() {
    let mut pool = Pool::start(20, 0.2, 13);
    let now = pool.now;
    let peer = &mut pool.peers[5];
    peer.serf.begin_leave(now).unwrap();
    pool.process_outputs(5);
    pool.run(3);
    let (now, peer) = (pool.now, &mut pool.peers[5]);
    peer.swim.leave(now, &mut peer.serf);
    pool.process_outputs(5);
    pool.until("the leave is done", 10, |pool| pool.peers[5].swim.is_leave_done());
    pool.until("all know that it left", 15, |pool| pool.all_report_status(5, MemberStatus::Left));
    pool.stopped.insert(5);
    pool.run(60);
    assert!(pool.all_report_status(5, MemberStatus::Left));
}

#[test]
fn a_member_that_dies_has_failed_and_can_be_pruned() {
    let mut pool = Pool::start(12, 0.05, 14);
    pool.stopped.insert(5);
    pool.until("all know that it failed", 60, |pool| pool.all_report_status(5, MemberStatus::Failed));
    let now = pool.now;
    pool.peers[2].serf.force_leave(now, name(5), true);
    pool.process_outputs(2);
    pool.until("all reaped it", 15, |pool| pool.all_report_status(5, MemberStatus::None));
}

#[test]
fn live_member_refutes_force_leave() {
    let mut pool = Pool::start(12, 0.05, 15);
    let now = pool.now;
    pool.peers[2].serf.force_leave(now, name(5), false);
    pool.process_outputs(2);
    pool.run(1);
    pool.until("the refutation is accepted", 30, |pool| pool.all_report_status(5, MemberStatus::Alive));
}

#[test]
fn healed_partition_reconnects_and_exchanges_events() {
    let mut pool = Pool::start(10, 0.0, 16);
    pool.groups[..5].fill(1);
    pool.run(60);
    for (number, peer) in pool.peers.iter().enumerate() {
        let failed = peer.statuses().iter().filter(|status| **status == MemberStatus::Failed).count();
        assert_eq!(failed, 5, "{} sees the other half failed", name(number));
    }
    pool.user_event(0, "left half");
    pool.user_event(9, "right half");
    pool.run(10);
    pool.groups.fill(0);
    pool.until("all are alive again", 600, |pool| {
        pool.peers.iter().all(|peer| peer.statuses() == [MemberStatus::Alive; 10])
    });
    pool.until("all know both events", 120, |pool| pool.peers.iter().all(|peer| peer.events.len() == 2));
}
