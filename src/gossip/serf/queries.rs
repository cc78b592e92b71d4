//! Serf queries: sending, receiving, responding, and name conflict resolution (`spec/gossip.md`
//! 4.5).

use super::keys::KeyOperation;
use super::message::{self, MemberRecord, MessageKind, Query, QueryKey, QueryResponse, flags};
use super::{Layer, Member, Output, Serf, filter};
use crate::EncodeError;
use crate::swim::{Destination, Node, Time};
use bytes::Bytes;
use rand::RngExt;
use std::collections::{BTreeMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Maximum size of an encoded query in bytes.
pub const MAX_QUERY: usize = 1024;
/// Maximum size of an encoded response in bytes.
pub const MAX_RESPONSE: usize = 1024;
/// Name prefix of queries that the Serf layer handles itself.
pub const INTERNAL_PREFIX: &str = "_serf_";

/// Default query timeout, in gossip intervals per order of magnitude of the pool size.
const TIMEOUT_MULT: u32 = 16;
/// Upper bound for the timeout of a received query, which is untrusted.
const MAX_TIMEOUT: Duration = Duration::from_secs(3600);
/// Minimum time between log lines about the same name conflict.
const CONFLICT_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of name conflicts tracked for log throttling.
const MAX_CONFLICTS: usize = 256;
/// First gossip protocol version that supports relays.
const RELAY_PROTOCOL: u8 = 5;

/// A query to send to the pool.
#[derive(Clone, Debug, Default)]
pub struct QueryRequest {
    /// Query name.
    pub name: String,
    /// Opaque query payload.
    pub payload: Bytes,
    /// Only these nodes respond. Empty means all.
    pub filter_nodes: Vec<String>,
    /// Only members whose tags match these regular expressions respond.
    pub filter_tags: BTreeMap<String, String>,
    /// Whether every matching member acknowledges receipt.
    pub request_ack: bool,
    /// Number of members through which each response is also relayed.
    pub relay_factor: u8,
    /// How long to wait for responses. Zero selects the default.
    pub timeout: Duration,
}

/// An ack or response from one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueryReply {
    /// The member received the query.
    Ack {
        /// Name of the member.
        from: String,
    },
    /// The member responded.
    Response {
        /// Name of the member.
        from: String,
        /// Response payload.
        payload: Bytes,
    },
}

/// A local query that is waiting for responses.
#[derive(Debug)]
pub(super) struct PendingQuery {
    pub deadline: Time,
    wants_acks: bool,
    acked: HashSet<String>,
    responded: HashSet<String>,
    /// For a name conflict query: the number of responses, and how many favor the local node.
    conflict: Option<(usize, usize)>,
}

/// A received query with the information needed to respond to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceivedQuery {
    /// Lamport time and ID.
    pub key: QueryKey,
    /// Query name.
    pub name: String,
    /// Query payload.
    pub payload: Bytes,
    /// Name of the node that sent the query.
    pub source: String,
    /// Address to send the response to.
    pub to: SocketAddr,
    /// Number of members through which the response is also relayed.
    pub relay_factor: u8,
    /// Time left to respond.
    pub timeout: Duration,
    /// Name of the local node, which responds.
    pub from: String,
}

impl ReceivedQuery {
    /// Encodes a response to this query.
    ///
    /// # Errors
    /// Returns an error if the response is too large.
    pub fn encode(&self, payload: Bytes) -> Result<Bytes, EncodeError> {
        let (ltime, id) = self.key;
        let response = QueryResponse { ltime, id, from: self.from.clone(), flags: 0, payload };
        let encoded = message::encode(MessageKind::QueryResponse, &response);
        if encoded.len() > MAX_RESPONSE {
            return Err(EncodeError::ResponseTooLarge(MAX_RESPONSE));
        }
        Ok(encoded)
    }
}

impl Serf {
    /// Returns the default query timeout for the current pool size.
    pub fn default_query_timeout(&self) -> Duration {
        let alive = self.members().filter(|member| member.is_alive()).count();
        let orders = ((alive as f64 + 1.0).log10().ceil() as u32).max(1);
        self.settings.gossip_interval * TIMEOUT_MULT * orders
    }

    /// Sends a query and returns its key and timeout. Replies arrive as [`Output::Reply`], followed
    /// by [`Output::QueryEnded`] after the timeout.
    ///
    /// # Errors
    /// Returns an error if the query is too large.
    pub fn query(&mut self, now: Time, request: QueryRequest) -> Result<(QueryKey, Duration), EncodeError> {
        self.start_query(now, request, None)
    }

    /// Stops collecting responses to a query.
    pub fn end_query(&mut self, key: QueryKey) {
        self.pending_queries.remove(&key);
    }

    fn start_query(
        &mut self,
        now: Time,
        request: QueryRequest,
        conflict: Option<(usize, usize)>,
    ) -> Result<(QueryKey, Duration), EncodeError> {
        let timeout = if request.timeout.is_zero() { self.default_query_timeout() } else { request.timeout };
        let query = Query {
            ltime: self.query_clock.time(),
            id: self.rng.random_range(0..1 << 31),
            addr: message::ip_bytes(self.settings.address.ip()),
            port: self.settings.address.port(),
            source_node: self.settings.name.clone(),
            filters: filter::encode(&request.filter_nodes, &request.filter_tags),
            flags: if request.request_ack { flags::ACK } else { 0 },
            relay_factor: request.relay_factor,
            timeout: i64::try_from(timeout.as_nanos()).unwrap_or(i64::MAX),
            name: request.name,
            payload: request.payload,
        };
        let encoded = message::encode(MessageKind::Query, &query);
        if encoded.len() > MAX_QUERY {
            return Err(EncodeError::QueryTooLarge(MAX_QUERY));
        }
        let key = (query.ltime, query.id);
        let (acked, responded) = (HashSet::new(), HashSet::new());
        let deadline = now.saturating_add(timeout);
        self.pending_queries
            .insert(key, PendingQuery { deadline, wants_acks: request.request_ack, acked, responded, conflict });
        self.handle_query(now, query);
        self.query_queue.queue(None, encoded);
        Ok((key, timeout))
    }

    /// Handles a received query. Returns whether to rebroadcast it.
    pub(super) fn handle_query(&mut self, now: Time, query: Query) -> bool {
        self.query_clock.witness(query.ltime);
        if !self.queries.insert(self.query_clock.time(), query.ltime, query.id) {
            return false;
        }
        self.increment_counter("serf.queries");
        let rebroadcast = query.flags & flags::NO_BROADCAST == 0;
        let filters = query.filters.as_deref().unwrap_or_default();
        match filter::matches(filters, &self.settings.name, &self.settings.tags) {
            Ok(true) => {}
            Ok(false) => return rebroadcast,
            Err(error) => {
                self.settings.log.warn(Layer::Serf, format_args!("{error}"));
                return rebroadcast;
            }
        }
        let Some(ip) = message::ip_from_bytes(&query.addr) else { return rebroadcast };
        let received = ReceivedQuery {
            key: (query.ltime, query.id),
            name: query.name,
            payload: query.payload,
            source: query.source_node,
            to: SocketAddr::new(ip, query.port),
            relay_factor: query.relay_factor,
            timeout: Duration::from_nanos(u64::try_from(query.timeout).unwrap_or(0)).min(MAX_TIMEOUT),
            from: self.settings.name.clone(),
        };
        if query.flags & flags::ACK != 0 {
            let (ltime, id) = received.key;
            let from = self.settings.name.clone();
            let ack = QueryResponse { ltime, id, from, flags: flags::ACK, payload: Bytes::new() };
            let encoded = message::encode(MessageKind::QueryResponse, &ack);
            self.send_response(&received, encoded);
        }
        self.deliver(now, received);
        rebroadcast
    }

    /// Handles an internal query, or passes any other query to subscribers.
    fn deliver(&mut self, _now: Time, query: ReceivedQuery) {
        let Some(internal) = query.name.strip_prefix(INTERNAL_PREFIX) else {
            self.outputs.push_back(Output::Query(query));
            return;
        };
        match internal {
            "ping" => {}
            "conflict" => self.respond_to_conflict_query(&query),
            other => match KeyOperation::parse(other, &query.payload) {
                Some(operation) => self.outputs.push_back(Output::Keys(operation, query)),
                None => self.settings.log.warn(Layer::Serf, format_args!("Unhandled internal query '{other}'")),
            },
        }
    }

    /// Sends an encoded response, and relays it through other members if the query requests that.
    pub fn send_response(&mut self, query: &ReceivedQuery, encoded: Bytes) {
        self.relay(query, &encoded);
        self.outputs.push_back(Output::Send { to: Destination::named(query.to, &query.source), message: encoded });
    }

    fn relay(&mut self, query: &ReceivedQuery, encoded: &Bytes) {
        let relay_count = usize::from(query.relay_factor);
        if relay_count == 0 || self.members.len() < relay_count + 1 {
            return;
        }
        let message = message::encode_relay(query.to, &query.source, encoded);
        if message.len() > MAX_RESPONSE {
            let log_line =
                format_args!("failed to relay response: relayed response exceeds limit of {MAX_RESPONSE} bytes");
            self.settings.log.error(Layer::Serf, log_line);
            return;
        }
        let can_relay = |member: &&Arc<Member>| {
            member.is_alive() && member.protocol[1] >= RELAY_PROTOCOL && member.name != self.settings.name
        };
        let destination = |member: &Arc<Member>| Destination::named(member.socket(), &member.name);
        let candidates: Vec<Destination> = self.members().filter(can_relay).map(destination).collect();
        let chosen = rand::seq::index::sample(&mut self.rng, candidates.len(), relay_count.min(candidates.len()));
        for index in chosen {
            self.outputs.push_back(Output::Send { to: candidates[index].clone(), message: message.clone() });
        }
    }

    /// Handles an ack or response to a local query.
    pub(super) fn handle_response(&mut self, now: Time, response: QueryResponse) {
        let key = (response.ltime, response.id);
        let Some(pending) = self.pending_queries.get_mut(&key).filter(|pending| now <= pending.deadline) else {
            let log_line = format_args!(
                "reply for non-running query (LTime: {}, ID: {}) From: {}",
                response.ltime, response.id, response.from
            );
            self.settings.log.debug(Layer::Serf, log_line);
            return;
        };
        let ack = response.flags & flags::ACK != 0;
        let senders = if ack { &mut pending.acked } else { &mut pending.responded };
        if ack && !pending.wants_acks || !senders.insert(response.from.clone()) {
            let duplicate = if ack { "serf.query_duplicate_acks" } else { "serf.query_duplicate_responses" };
            self.increment_counter(duplicate);
            return;
        }
        if let Some((responses, for_us)) = pending.conflict.as_mut().filter(|_| !ack) {
            *responses += 1;
            let (kind, record) = response.payload.split_first().map_or((0, &[][..]), |(kind, body)| (*kind, body));
            let record =
                message::decode::<MemberRecord>(record).ok().filter(|_| kind == MessageKind::ConflictResponse as u8);
            *for_us += usize::from(record.is_some_and(|record| record.is_at(self.settings.address)));
            return;
        }
        self.increment_counter(if ack { "serf.query_acks" } else { "serf.query_responses" });
        let from = response.from;
        let reply =
            if ack { QueryReply::Ack { from } } else { QueryReply::Response { from, payload: response.payload } };
        self.outputs.push_back(Output::Reply(key, reply));
    }

    pub(super) fn end_queries(&mut self, now: Time) {
        let expired: Vec<QueryKey> =
            self.pending_queries.iter().filter(|(_, pending)| pending.deadline <= now).map(|(key, _)| *key).collect();
        for key in expired {
            let pending = self.pending_queries.remove(&key).expect("the key was just listed");
            match pending.conflict {
                Some((responses, for_us)) => self.resolve_conflict(responses, for_us),
                None => self.outputs.push_back(Output::QueryEnded(key)),
            }
        }
    }

    /// Responds to a name conflict query with the local view of that member.
    fn respond_to_conflict_query(&mut self, query: &ReceivedQuery) {
        let name = String::from_utf8_lossy(&query.payload);
        if name == self.settings.name {
            return;
        }
        self.settings.log.debug(Layer::Serf, format_args!("Got conflict resolution query for '{name}'"));
        let record = self.member(&name).map(|member| MemberRecord::from(member.as_ref()));
        match query.encode(message::encode(MessageKind::ConflictResponse, &record)) {
            Ok(encoded) => self.send_response(query, encoded),
            Err(error) => {
                let log_line = format_args!("Failed to respond to conflict query: {error}");
                self.settings.log.error(Layer::Serf, log_line);
            }
        }
    }

    /// Handles two nodes claiming one name. If it is the local name and resolution is enabled,
    /// queries the pool.
    pub(super) fn name_conflict(&mut self, now: Time, existing: &Node, other: &Node) {
        let log = self.settings.log;
        let should_log = self.should_log_conflict(now, other);
        if *existing.name != *self.settings.name {
            if should_log {
                let log_line = format_args!(
                    "Name conflict for '{}' both {} and {} are claiming",
                    existing.name, existing.address, other.address
                );
                log.warn(Layer::Serf, log_line);
            }
            return;
        }
        let enabled = self.settings.resolve_conflicts;
        if should_log {
            let log_line = format_args!(
                "Node name conflicts with another node at {}. Names must be unique! (Resolution enabled: {enabled})",
                other.address
            );
            log.error(Layer::Serf, log_line);
        }
        if !enabled || self.pending_queries.values().any(|pending| pending.conflict.is_some()) {
            return;
        }
        let payload = Bytes::copy_from_slice(self.settings.name.as_bytes());
        let name = format!("{INTERNAL_PREFIX}conflict");
        let request = QueryRequest { name, payload, ..QueryRequest::default() };
        if let Err(error) = self.start_query(now, request, Some((0, 0))) {
            log.error(Layer::Serf, format_args!("Failed to start name resolution query: {error}"));
        }
    }

    /// Returns whether to log this conflict. It is throttled because every message about the
    /// claimant triggers it.
    pub(super) fn should_log_conflict(&mut self, now: Time, claimant: &Node) -> bool {
        self.conflicts.retain(|_, logged_at| now.saturating_sub(*logged_at) < CONFLICT_LOG_INTERVAL);
        let claim = (claimant.name.to_string(), claimant.address);
        let should_log = self.conflicts.len() < MAX_CONFLICTS && !self.conflicts.contains_key(&claim);
        if should_log {
            self.conflicts.insert(claim, now);
        }
        should_log
    }

    fn resolve_conflict(&mut self, responses: usize, for_us: usize) {
        if for_us > responses / 2 {
            let log_line = format_args!("majority in name conflict resolution [{for_us} / {responses}]");
            self.settings.log.info(Layer::Serf, log_line);
        } else {
            let log_line = format_args!("minority in name conflict resolution, quiting [{for_us} / {responses}]");
            self.settings.log.warn(Layer::Serf, log_line);
            self.outputs.push_back(Output::ConflictLost);
        }
    }
}
