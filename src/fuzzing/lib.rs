//! Fuzzing entry points for every decoder of untrusted input.
//!
//! [`DECODERS`] lists each [`Decoder`], and [`decode`] runs one by name. Both the fuzz targets in
//! `fuzz/` and the corpus replay in `cargo test` use this table. A decoder may reject its input,
//! but must never panic, hang, or allocate memory out of proportion to the input size. Some entries
//! also check a property, such as an encode/decode round trip.

#[cfg(test)]
mod corpus;
#[cfg(test)]
mod seeds;

use prost::Message;
use rpc::peerstream::messages::{Payload, ReplicationMessage, Resource};
use tribune_acl as acl;
use tribune_agent as agent;
use tribune_auth as auth;
use tribune_codec as codec;
use tribune_config as config;
use tribune_dns as dns;
use tribune_filter as filter;
use tribune_gossip as gossip;
use tribune_http as http;
use tribune_mesh as mesh;
use tribune_peering::PeeringToken;
use tribune_raft as raft;
use tribune_rpc as rpc;
use tribune_state as state;
use tribune_tls as tls;

/// A decoder of untrusted input.
#[derive(Clone, Copy)]
pub struct Decoder {
    /// Name of the fuzz target and of its corpus directory.
    pub name: &'static str,
    /// Description of the input format.
    pub description: &'static str,
    /// Runs the decoder on one input.
    pub run: fn(&[u8]),
}

const fn row(name: &'static str, description: &'static str, run: fn(&[u8])) -> Decoder {
    Decoder { name, description, run }
}

/// All decoders that are fuzzed.
pub static DECODERS: &[Decoder] = &[
    row("config_hcl", "A configuration file in HCL.", |data| config::fuzzing::file(data, config::Format::Hcl)),
    row("config_json", "A configuration file in JSON.", |data| config::fuzzing::file(data, config::Format::Json)),
    row("http_request", "Path and query string, then header values, one per line.", http::fuzzing::request),
    row("http_body", "Body type, newline, request body.", |data| {
        run_named(data, http::fuzzing::body);
    }),
    row("http_parking", "Client steps, newline, HTTP/1 requests. Compared with plain hyper.", http::fuzzing::parking),
    row("filter", "Row type, newline, filter expression.", |data| run_named(data, filter::fuzzing::expression)),
    row("acl_rules", "Rules of one or two policies, separated by an empty line.", acl::fuzzing::rules),
    row("jwt", "Kind (token, keys, pem, discovery), newline, then a JWT, JWKS, key or discovery document.", |data| {
        run_named(data, auth::jwt::fuzzing::read);
    }),
    row("auth_response", "Provider (kubernetes, aws), newline, provider response.", |data| {
        run_named(data, auth::fuzzing::parse_response);
    }),
    row("csr", "Kind (pem, der, certificate), newline, CSR or certificate.", |data| {
        run_named(data, tls::fuzzing::read);
    }),
    row("config_entry", "A config entry in JSON.", mesh::fuzzing::entry),
    row("query_template", "Name, regular expression and template, one per line.", state::fuzzing::template),
    row("dns_packet", "Transport (odd: TCP), then a packet.", dns::fuzzing::packet),
    row("gossip_packets", "Length-prefixed packets for an unencrypted pool.", |data| {
        gossip::fuzzing::packets(&split_chunks(data));
    }),
    row("gossip_encrypted", "A packet or stream for an encrypted pool.", gossip::fuzzing::encrypted),
    row("gossip_stream", "Chunk size, then a stream.", gossip::fuzzing::stream),
    row("gossip_lzw", "A compressed message.", gossip::fuzzing::compressed),
    row("serf_messages", "Length-prefixed Serf messages and push/pull states.", |data| {
        gossip::fuzzing::messages(&split_chunks(data));
    }),
    row("user_event", "The payload of a user event.", agent::cluster::events::fuzz),
    row("msgpack", "A value.", |data| {
        codec::msgpack::fuzzing::value(data);
        rpc::fuzzing::values(data);
    }),
    row("yamux", "Session steps: incoming frames and local operations.", rpc::fuzzing::yamux),
    row("rpc_calls", "A stream of RPC requests, for any method.", rpc::fuzzing::calls),
    row("rpc_reply", "Method name, newline, reply body.", |data| run_named(data, rpc::fuzzing::reply)),
    row("rpc_snapshot", "A snapshot save or restore request.", rpc::fuzzing::snapshot),
    row("rpc_subscribe", "A request for an event stream.", rpc::fuzzing::subscribe),
    row("peer_message", "A replication message from a cluster peer.", |data| {
        if let Ok(ReplicationMessage { payload: Some(Payload::Response(response)) }) = Message::decode(data) {
            let _ = Resource::from_response(&response);
        }
    }),
    row("peering_token", "A peering token.", |data| {
        let _ = std::str::from_utf8(data).map(PeeringToken::decode);
    }),
    row("auto_config", "Kind (request, response, kept), newline, message or its on-disk form.", |data| {
        run_named(data, rpc::fuzzing::auto_config);
    }),
    row("raft_link", "The handshake of a Raft connection and the data after it.", rpc::fuzzing::link),
    row("raft_message", "A Raft request (even first byte) or response (odd).", raft::fuzzing::message),
    row("state_commands", "Length-prefixed Raft log entries, applied to a store.", |data| {
        state::fuzzing::commands(&split_chunks(data));
    }),
    row("snapshot_archive", "A snapshot file.", raft::fuzzing::archive),
    row("snapshot_state", "The records in a snapshot, restored to a store.", raft::fuzzing::records),
];

/// Runs the decoder called `name` on `data`.
///
/// # Panics
/// Panics if there is no such decoder, or if the input triggers a bug in it.
pub fn decode(name: &str, data: &[u8]) {
    let decoder = DECODERS.iter().find(|decoder| decoder.name == name);
    (decoder.expect("the name of a decoder").run)(data);
}

/// Splits off the first line as a selector and passes it to `run` with the remaining bytes.
fn run_named(data: &[u8], run: fn(&str, &[u8])) {
    let end = data.iter().position(|byte| *byte == b'\n').unwrap_or(data.len());
    if let Ok(name) = std::str::from_utf8(&data[..end]) {
        run(name, data.get(end + 1..).unwrap_or_default());
    }
}

/// Splits the input into length-prefixed (big-endian u16) chunks. The last one may be truncated.
fn split_chunks(mut data: &[u8]) -> Vec<&[u8]> {
    const MAX_CHUNKS: usize = 64;
    let mut pieces = Vec::new();
    while let Some((length, rest)) = data.split_first_chunk::<2>() {
        if pieces.len() == MAX_CHUNKS {
            break;
        }
        let length = usize::from(u16::from_be_bytes(*length)).min(rest.len());
        let (piece, rest) = rest.split_at(length);
        pieces.push(piece);
        data = rest;
    }
    pieces
}
