//! The payload of acks: a version byte and the coordinate (`spec/gossip.md` 5).

use tribune_codec::msgpack;
use tribune_types::Coordinate;

/// The only defined payload version.
const VERSION: u8 = 1;
/// Maximum payload size in bytes. An encoded coordinate takes 130.
const MAX_PAYLOAD: usize = 1024;

/// Encodes the payload of an ack: version 1 and the coordinate.
pub fn encode_payload(coordinate: &Coordinate) -> Vec<u8> {
    let mut out = Vec::with_capacity(130);
    out.push(VERSION);
    msgpack::append(&mut out, coordinate).expect("encoding a coordinate cannot fail");
    out
}

/// Decodes the payload of an ack. Returns `None` for an unknown version or malformed coordinate.
pub fn decode_payload(payload: &[u8]) -> Option<Coordinate> {
    let (&VERSION, body) = payload.split_first()? else { return None };
    if body.len() > MAX_PAYLOAD {
        return None;
    }
    msgpack::from_prefix(body).ok().map(|(coordinate, _)| coordinate)
}
