//! Implements the SWIM [`Delegate`] for Serf: handles notifications and supplies broadcasts
//! (`spec/gossip.md` 2.8, 4).

use super::message::{self, MAX_MESSAGE, MessageKind, QueryResponse, RelayHeader};
use super::{Layer, Output, Serf, identity, members};
use crate::swim::{self, Delegate, Destination, Node, Rejection, Time};
use crate::{AdmissionError, coordinate};
use bytes::Bytes;
use serde::Deserialize;
use std::net::SocketAddr;
use std::time::Duration;
use tribune_telemetry::limits;

impl Serf {
    /// Decodes a message. Logs an error and returns `None` if it is malformed.
    fn decode_message<'a, T: Deserialize<'a>>(&self, kind_name: &str, body: &'a [u8]) -> Option<T> {
        message::decode(body)
            .inspect_err(|error| {
                self.settings.log.error(Layer::Serf, format_args!("Error decoding {kind_name} message: {error}"));
            })
            .ok()
    }

    /// Forwards a relay message to its destination.
    fn forward_relay(&mut self, body: &[u8]) {
        let Ok((header, len)) = tribune_codec::msgpack::from_prefix::<RelayHeader>(body) else {
            self.settings.log.error(Layer::Serf, format_args!("Error decoding relay header"));
            return;
        };
        let to = message::ip_from_bytes(&header.dest_addr.ip).map(|ip| SocketAddr::new(ip, header.dest_addr.port));
        let inner = &body[len..];
        match to {
            Some(to) if !inner.is_empty() => {
                let to = Destination::named(to, &header.dest_name);
                self.outputs.push_back(Output::Send { to, message: Bytes::copy_from_slice(inner) });
            }
            _ => self.settings.log.error(Layer::Serf, format_args!("Error forwarding message to {}", header.dest_name)),
        }
    }
}

/// Maximum size of one broadcast queue in bytes.
const MAX_QUEUE_BYTES: usize = 32 << 20;

impl Delegate for Serf {
    fn meta(&self) -> Bytes {
        self.meta.clone()
    }

    fn user_message(&mut self, now: Time, message: &[u8]) {
        let Some((&kind, body)) = message.split_first() else { return };
        if message.len() > MAX_MESSAGE {
            let log_line = format_args!("Dropping a message of {} bytes and type {kind}", message.len());
            self.settings.log.warn(Layer::Serf, log_line);
            return;
        }
        self.record_sample("serf.msgs.received", message.len() as f64);
        let depth = self.max_queue_depth();
        let (queue, rebroadcast) = match kind {
            kind if kind == MessageKind::Leave as u8 => {
                let Some(intent) = self.decode_message("leave", body) else { return };
                let rebroadcast = self.leave_intent(now, &intent);
                (&mut self.intent_queue, rebroadcast)
            }
            kind if kind == MessageKind::Join as u8 => {
                let Some(intent) = self.decode_message("join", body) else { return };
                let rebroadcast = self.join_intent(now, &intent);
                (&mut self.intent_queue, rebroadcast)
            }
            kind if kind == MessageKind::UserEvent as u8 => {
                let Some(event) = self.decode_message("user event", body) else { return };
                let rebroadcast = self.handle_user_event(event);
                (&mut self.event_queue, rebroadcast)
            }
            kind if kind == MessageKind::Query as u8 => {
                let Some(query) = self.decode_message("query", body) else { return };
                let rebroadcast = self.handle_query(now, query);
                (&mut self.query_queue, rebroadcast)
            }
            kind if kind == MessageKind::QueryResponse as u8 => {
                if let Some(response) = self.decode_message::<QueryResponse>("query response", body) {
                    self.handle_response(now, response);
                }
                return;
            }
            kind if kind == MessageKind::Relay as u8 => return self.forward_relay(body),
            other => {
                self.settings.log.warn(Layer::Serf, format_args!("Received message of unknown type: {other}"));
                return;
            }
        };
        if rebroadcast {
            queue.queue(None, Bytes::copy_from_slice(message));
            if queue.len() > 2 * depth || queue.bytes() > MAX_QUEUE_BYTES {
                // Prune now, because a flood could exhaust memory before the next periodic check.
                limits::GOSSIP_QUEUE.exceeded();
                queue.prune(depth, MAX_QUEUE_BYTES / 2);
            }
        }
    }

    fn broadcasts(&mut self, _: Time, overhead: usize, limit: usize) -> Vec<Bytes> {
        let retransmit_limit = swim::retransmit_limit(self.settings.retransmit_mult, self.members.len());
        let mut out = Vec::new();
        let mut used = 0;
        for queue in [&mut self.intent_queue, &mut self.query_queue, &mut self.event_queue] {
            used += queue.pull_into(overhead, limit.saturating_sub(used), retransmit_limit, &mut out);
        }
        for message in &out {
            self.record_sample("serf.msgs.sent", message.len() as f64);
        }
        if !out.is_empty() {
            self.report_sent();
        }
        out
    }

    fn is_silent(&self) -> bool {
        self.queue_lengths() == [0; 3]
    }

    fn local_state(&mut self, _join: bool) -> Bytes {
        self.encode_state()
    }

    fn merge_state(&mut self, now: Time, state: &[u8], join: bool) {
        self.merge_remote_state(now, state, join);
    }

    fn joined(&mut self, now: Time, node: &Node) {
        self.node_joined(now, node);
    }

    fn left(&mut self, now: Time, node: &Node) {
        self.node_left(now, node);
    }

    fn updated(&mut self, _: Time, node: &Node) {
        self.node_updated(node);
    }

    fn conflict(&mut self, now: Time, existing: &Node, other: &Node) {
        self.name_conflict(now, existing, other);
    }

    fn same_identity(&self, existing: &Node, other: &Node) -> bool {
        identity::has_same_id(existing, other)
    }

    fn admit(&self, node: &Node) -> Result<(), AdmissionError> {
        let candidate = members::candidate(node);
        self.check_cluster(&candidate)?;
        self.reject_local_id(&candidate)?;
        self.settings.merge_check.as_ref().map_or(Ok(()), |check| check(&[candidate]))
    }

    fn admit_merge(&self, nodes: &[Node]) -> Result<(), AdmissionError> {
        let candidates: Vec<_> = nodes.iter().map(members::candidate).collect();
        if let Some(check) = &self.settings.merge_check {
            check(&candidates)?;
        }
        self.reject_duplicate_ids(&candidates)
    }

    fn review(&mut self, now: Time, live: &mut dyn Iterator<Item = Node>) -> Result<(), Rejection> {
        self.review_clusters(now, live)
    }

    fn rejected(&mut self, now: Time, claimed: &Node, known: Option<&Node>) -> bool {
        self.alive_rejected(now, claimed, known)
    }

    fn supersedes(&self, gone: &Node, claimed: &Node) -> bool {
        gone.meta != claimed.meta && members::candidate(gone).is_foreign_to(&members::candidate(claimed))
    }

    fn ack_payload(&self) -> Bytes {
        // Consul logs an error for a payload that does not start with a coordinate.
        let Some(client) = &self.coordinates else { return Bytes::new() };
        let mut payload = coordinate::encode_payload(client.coordinate());
        self.append_cluster_id(&mut payload);
        payload.into()
    }

    fn ping_done(&mut self, _: Time, node: &Node, rtt: Duration, payload: &[u8]) {
        self.check_ack(node, payload);
        let Some(client) = &mut self.coordinates else { return };
        if payload.is_empty() {
            return;
        }
        let Some(other) = coordinate::decode_payload(payload) else {
            let log_line = format_args!("Failed to decode coordinate from ping of {}", node.name);
            self.settings.log.error(Layer::Serf, log_line);
            return;
        };
        let before = client.coordinate().clone();
        match client.update(&node.name, &other, rtt) {
            Ok(after) => {
                let (moved, local_coordinate) = (coordinate::distance(&before, after), after.clone());
                self.record_sample("serf.coordinate.adjustment-ms", moved.as_secs_f64() * 1e3);
                self.outputs.push_back(Output::Coordinates {
                    node: node.name.to_string(),
                    coordinate: other,
                    local_coordinate,
                });
            }
            Err(error) => {
                self.increment_counter("serf.coordinate.rejected");
                let log_line = format_args!("Rejected coordinate from {}: {error}", node.name);
                self.settings.log.debug(Layer::Serf, log_line);
            }
        }
    }
}
