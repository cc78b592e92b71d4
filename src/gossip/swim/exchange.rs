//! Stream exchanges: push/pull, TCP fallback pings and user messages (`spec/gossip.md` 2.9, 3.10).

use super::log_throttle::Problem;
use super::{
    Config, Delegate, Dial, Exchange, Node, Output, Rejection, State, StreamOutcome, Swim, Time, Versions, metrics,
};
use crate::wire::{self, AddressBytes, Alive, Dead, Failure, Member, Message, Ping, PushPull, StreamMessage, Suspect};
use crate::{ExchangeError, MergeError};
use bytes::Bytes;
use std::net::SocketAddr;
use std::sync::Arc;
use tracing::Level;
use tribune_telemetry::limits;

impl Swim {
    /// Starts a push/pull with a random alive member.
    pub(super) fn dial_push_pull(&mut self, now: Time) {
        let local_name = self.name.clone();
        let sampled =
            self.members.sample(1, &mut self.rng, |node| node.state == State::Alive && *node.name != *local_name);
        let Some(node) = sampled.first() else { return };
        let exchange = Exchange::PushPull { join: false };
        let deadline = now + self.config.timing.stream_timeout;
        self.outputs.push(Output::Dial(Dial { to: node.address, name: Some(node.name.clone()), exchange, deadline }));
    }

    /// Returns the unsealed request to write on an outgoing stream.
    pub fn stream_request(&mut self, exchange: &Exchange, d: &mut dyn Delegate) -> Vec<u8> {
        metrics::TCP_CONNECT.add(1);
        let request = match exchange {
            Exchange::PushPull { join } => self.full_state(*join, d),
            Exchange::Preflight => wire::push_pull(false, std::iter::empty(), &[]),
            Exchange::Ping { seq, node } => {
                let source = AddressBytes::new(self.config.advertise.ip());
                Message::Ping(Ping {
                    seq: *seq,
                    node,
                    source_address: source.as_slice(),
                    source_port: self.config.advertise.port(),
                    source_node: &self.name,
                })
                .encode()
            }
            Exchange::User(message) => wire::user_stream(message),
        };
        metrics::TCP_SENT.add(request.len() as u64);
        request
    }

    /// Handles the reply or error from an outgoing stream. For a join, the caller reports the
    /// returned error to the user; other failures are logged here.
    pub fn stream_reply(
        &mut self,
        now: Time,
        to: SocketAddr,
        exchange: &Exchange,
        reply: Result<StreamMessage, ExchangeError>,
        d: &mut dyn Delegate,
    ) -> Result<(), ExchangeError> {
        let result = match (exchange, reply) {
            (_, Err(error)) => Err(error),
            (_, Ok(StreamMessage::Failure(message))) => Err(ExchangeError::Remote { message }),
            (Exchange::PushPull { join }, Ok(StreamMessage::PushPull(state))) => match self.review(now, &state, d) {
                Ok(()) => self.merge_state(now, &state, *join, d).map_err(ExchangeError::Merge),
                Err(rejection) => Err(ExchangeError::Rejected(rejection)),
            },
            (Exchange::Preflight, Ok(StreamMessage::PushPull(state))) => self
                .review(now, &state, d)
                .inspect_err(|rejection| self.notify_rejected(now, rejection))
                .map_err(ExchangeError::Rejected),
            (Exchange::Ping { seq, .. }, Ok(StreamMessage::Ack { seq: acked })) if *seq == acked => {
                self.stream_ack(*seq);
                Ok(())
            }
            (Exchange::Ping { seq, .. }, Ok(StreamMessage::Ack { seq: acked })) => {
                Err(ExchangeError::WrongAck { sent: *seq, acked })
            }
            (_, Ok(_)) => Err(ExchangeError::WrongReply),
        };
        if let Err(error) = &result {
            let (level, message) = match exchange {
                Exchange::PushPull { join: true } | Exchange::Preflight => return result,
                Exchange::PushPull { .. } => (Level::ERROR, format!("Push/Pull with {to} failed: {error}")),
                Exchange::Ping { node, .. } => (Level::WARN, format!("Failed fallback TCP ping of {node}: {error}")),
                Exchange::User(_) => (Level::ERROR, format!("Failed to send a user message to {to}: {error}")),
            };
            self.log_throttled(now, level, (Problem::Exchange, to), || message);
        }
        result
    }

    /// Handles the message or read error from an incoming stream.
    pub fn accept_stream(
        &mut self,
        now: Time,
        from: SocketAddr,
        message: Result<StreamMessage, wire::Error>,
        d: &mut dyn Delegate,
    ) -> StreamOutcome {
        metrics::TCP_ACCEPT.add(1);
        if self.is_disallowed(now, from, "stream") {
            return StreamOutcome::default();
        }
        self.accept_authenticated_stream(now, from, message, d)
    }

    /// Handles an incoming stream from an authenticated gateway connection, skipping the allowed
    /// networks check.
    pub fn accept_authenticated_stream(
        &mut self,
        now: Time,
        from: SocketAddr,
        message: Result<StreamMessage, wire::Error>,
        d: &mut dyn Delegate,
    ) -> StreamOutcome {
        let outcome = match message {
            Ok(StreamMessage::PushPull(state)) => match self.review(now, &state, d) {
                Ok(()) => StreamOutcome { reply: Some(self.full_state(state.join, d)), merge: Some(Box::new(state)) },
                // Reply with an error, because a Consul agent would merge our state even though we
                // rejected its own.
                Err(Rejection { reason, .. }) => {
                    self.log_throttled(now, Level::ERROR, (Problem::Merge, from.ip()), || {
                        format!("Failed push/pull merge: {reason} from={from}")
                    });
                    StreamOutcome { reply: Some(Message::Failure(Failure { error: &reason }).encode()), merge: None }
                }
            },
            Ok(StreamMessage::Ping { seq, node }) if node.is_empty() || *node == *self.name => {
                StreamOutcome { reply: Some(Message::Ack(wire::Ack { seq, payload: &[] }).encode()), merge: None }
            }
            Ok(StreamMessage::Ping { node, .. }) => {
                self.log_throttled(now, Level::WARN, (Problem::WrongNode, from.ip()), || {
                    format!("Got ping for unexpected node {node} from={from}")
                });
                StreamOutcome::default()
            }
            Ok(StreamMessage::User(message)) => {
                d.user_message(now, &message);
                StreamOutcome::default()
            }
            Ok(StreamMessage::Ack { .. } | StreamMessage::Failure(_)) => {
                self.bad_stream(now, from, &wire::Error::Malformed("unsolicited reply"));
                StreamOutcome::default()
            }
            Err(error) => self.bad_stream(now, from, &error),
        };
        metrics::TCP_SENT.add(outcome.reply.as_ref().map_or(0, |reply| reply.len() as u64));
        outcome
    }

    fn bad_stream(&mut self, now: Time, from: SocketAddr, error: &wire::Error) -> StreamOutcome {
        if matches!(error, wire::Error::TooLong { .. }) {
            limits::GOSSIP_STREAM_BYTES.exceeded();
        }
        let problem = match error {
            wire::Error::Plaintext => Problem::Plaintext,
            wire::Error::WrongKey => Problem::WrongKey,
            _ => Problem::Stream,
        };
        self.log_throttled(now, Level::ERROR, (problem, from.ip()), || {
            format!("failed to receive: {error} from={from}")
        });
        let reply = match error {
            // No error is sent back for an incomplete or unrecognized message.
            wire::Error::Short | wire::Error::UnknownType(_) | wire::Error::Label => None,
            error => Some(Message::Failure(Failure { error: &error.to_string() }).encode()),
        };
        StreamOutcome { reply, merge: None }
    }

    fn review(&self, now: Time, state: &PushPull, d: &mut dyn Delegate) -> Result<(), Rejection> {
        let nodes = state.members().filter_map(|row| node_from_row(&row, &self.config, now).ok());
        d.review(now, &mut nodes.filter(|node| !node.state.is_gone()))
    }

    /// Sends a join to the member that failed a preflight.
    ///
    /// That member rejects the join for the same reason, so its side learns of the attempt too.
    fn notify_rejected(&mut self, now: Time, Rejection { name, address, .. }: &Rejection) {
        if self.config.allows(address.ip()) {
            let (exchange, deadline) = (Exchange::PushPull { join: true }, now + self.config.timing.stream_timeout);
            self.outputs.push(Output::Dial(Dial { to: *address, name: Some(name.clone()), exchange, deadline }));
        }
    }

    fn full_state(&mut self, join: bool, d: &mut dyn Delegate) -> Vec<u8> {
        let user = d.local_state(join);
        let state = wire::push_pull(join, self.members.iter(), &user);
        metrics::STATE_SIZE.set(state.len() as f64);
        state
    }

    /// Merges the remote state of a push/pull. A rejection is logged and returned.
    pub fn merge(
        &mut self,
        now: Time,
        from: SocketAddr,
        state: PushPull,
        d: &mut dyn Delegate,
    ) -> Result<(), MergeError> {
        let result = self.merge_state(now, &state, state.join, d);
        if let Err(error) = &result {
            self.log_throttled(now, Level::ERROR, (Problem::Merge, from.ip()), || {
                format!("Failed push/pull merge: {error} from={from}")
            });
        }
        result
    }

    fn merge_state(&mut self, now: Time, state: &PushPull, join: bool, d: &mut dyn Delegate) -> Result<(), MergeError> {
        let start = tokio::time::Instant::now();
        self.check_versions(state)?;
        if join {
            let nodes =
                state.members().map(|row| node_from_row(&row, &self.config, now)).collect::<Result<Vec<_>, _>>()?;
            d.admit_merge(&nodes)?;
        }
        for row in state.members() {
            self.merge_row(now, &row, d);
        }
        if !state.user.is_empty() {
            d.merge_state(now, &state.user, join);
        }
        metrics::PUSH_PULL.since(start);
        Ok(())
    }

    /// Applies one push/pull row like a gossip message. Dead members are only marked suspect, so
    /// that they can refute.
    fn merge_row(&mut self, now: Time, row: &Member, d: &mut dyn Delegate) {
        let Ok(name) = std::str::from_utf8(row.name) else { return };
        let incarnation = row.incarnation;
        match State::from_code(row.state) {
            Some(State::Alive) => {
                let (address, port, meta, versions) = (row.address, row.port, row.meta, row.versions);
                self.alive(now, &Alive { incarnation, node: name, address, port, meta, versions }, d);
            }
            Some(State::Left) => self.dead(now, &Dead { incarnation, node: name, from: name }, d),
            Some(State::Dead | State::Suspect) => {
                let local_name = self.name.clone();
                self.suspect(now, &Suspect { incarnation, node: name, from: &local_name });
            }
            None => {}
        }
    }

    /// Checks that every node uses a protocol version that all alive nodes support.
    fn check_versions(&self, state: &PushPull) -> Result<(), MergeError> {
        let alive = |row: &Member| row.state == State::Alive as i64 && !row.versions.is_empty();
        let remote = state.members().filter(alive).map(|row| parse_versions(row.versions));
        let local = self.members.iter().filter(|node| node.state == State::Alive).map(|node| node.versions);
        let ([mut pmin, mut dmin], [mut pmax, mut dmax]) = ([0; 2], [u8::MAX; 2]);
        for [node_pmin, node_pmax, _, node_dmin, node_dmax, _] in remote.chain(local) {
            (pmin, pmax) = (pmin.max(node_pmin), pmax.min(node_pmax));
            (dmin, dmax) = (dmin.max(node_dmin), dmax.min(node_dmax));
        }
        let check = |name: &[u8], [_, _, protocol, _, _, delegate]: Versions| {
            for (is_delegate, version, min, max) in [(false, protocol, pmin, pmax), (true, delegate, dmin, dmax)] {
                if !(min..=max).contains(&version) {
                    let node = String::from_utf8_lossy(name).into_owned();
                    return Err(MergeError::Version { node, is_delegate, version, min, max });
                }
            }
            Ok(())
        };
        state.members().try_for_each(|row| check(row.name, parse_versions(row.versions)))?;
        self.members.iter().try_for_each(|node| check(node.name.as_bytes(), node.versions))
    }
}

/// Parses a row's versions, padding missing ones with 0.
fn parse_versions(bytes: &[u8]) -> Versions {
    let mut versions = Versions::default();
    let len = bytes.len().min(versions.len());
    versions[..len].copy_from_slice(&bytes[..len]);
    versions
}

/// Converts a push/pull row to a node.
fn node_from_row(row: &Member, config: &Config, now: Time) -> Result<Node, MergeError> {
    let ip = wire::ip_from_bytes(row.address).ok_or(MergeError::AddressLength(row.address.len()))?;
    let port = if row.port == 0 { config.advertise.port() } else { row.port };
    Ok(Node {
        name: Arc::from(&*String::from_utf8_lossy(row.name)),
        address: SocketAddr::new(ip, port),
        meta: Bytes::copy_from_slice(row.meta),
        versions: parse_versions(row.versions),
        incarnation: row.incarnation,
        state: State::from_code(row.state).unwrap_or(State::Dead),
        since: now,
    })
}
