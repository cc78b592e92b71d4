//! How large and how deep a write may be on its way from a client to the disk and back. Each bound leaves room for what the
//! parts behind it add, so that what one part accepts every later part can read:
//!
//! | where | bytes | nesting |
//! |---|---|---|
//! | JSON body, configuration file | [`DOCUMENT_BYTES`], [`DOCUMENT_VALUES`] | [`DOCUMENT_DEPTH`] |
//! | request on the server port | [`REQUEST_BYTES`] | [`MAX_DEPTH`] |
//! | entry of the log | [`COMMAND_BYTES`] | [`STORED_DEPTH`] |
//! | record of a snapshot | [`RECORD_LIMIT`] | [`STORED_DEPTH`] |
//! | answer of a server | 1 GiB | [`MAX_DEPTH`] |
//!
//! Values of keys and transactions have bounds that an operator sets, up to [`VALUE_BYTES`].

use super::msgpack::{Bounds, MAX_DEPTH, RECORD_LIMIT, STORED_DEPTH};
use super::{Error, Result};
use serde::Serialize;

/// Deepest nesting of a JSON body or a configuration file.
pub const DOCUMENT_DEPTH: usize = 64;

/// Longest JSON body of a request that has no setting for it.
pub const DOCUMENT_BYTES: usize = 2 << 20;

/// Most values in a JSON body: each takes some hundred bytes of memory, however short it is written.
pub const DOCUMENT_VALUES: usize = 1 << 16;

/// Maximum number of objects in a JSON body that become structs. An empty object is two bytes; its struct can be a kilobyte.
pub const DOCUMENT_STRUCTS: usize = 4096;

/// Longest request on the server port, but for keys and transactions.
pub const REQUEST_BYTES: usize = 4 << 20;

/// Longest command, but for keys and transactions.
pub const COMMAND_BYTES: usize = 8 << 20;

/// Longest command with keys: no setting allows larger values and transactions.
pub const VALUE_BYTES: usize = 32 << 20;

/// Most bytes that a row gives to the rows below it, which repeat them: a node its addresses and metadata to each record of its
/// services and checks, a service its name and tags to each of its checks.
pub const REPEATED_BYTES: usize = 64 << 10;

/// Longest service or check that an agent registers: one of each goes to the servers together with their node.
pub const ROW_BYTES: usize = REQUEST_BYTES / 2 - 2 * REPEATED_BYTES;

/// What is said, in front of the reason, of a write that is too large or too deep.
pub const NOT_STORED: &str = "Request cannot be stored: ";

/// Refuses a row that servers would refuse, before an agent keeps it.
///
/// # Errors
/// 400 with the reason.
pub fn check_row<T: Serialize>(row: &T) -> Result<()> {
    let bounds = Bounds { depth: STORED_DEPTH - 16, bytes: ROW_BYTES };
    let encoded = super::msgpack::to_end_within(bounds, &mut Vec::new(), row);
    encoded.map_err(|error| Error::bad_request(format!("{NOT_STORED}{}", error.0)))
}

// what the log takes, snapshots can hold: a record is made of two commands at most
const _: () = assert!(2 * VALUE_BYTES < RECORD_LIMIT);
const _: () = assert!(DOCUMENT_BYTES < REQUEST_BYTES && REQUEST_BYTES < COMMAND_BYTES && COMMAND_BYTES < VALUE_BYTES);
const _: () = assert!(DOCUMENT_DEPTH + 16 < STORED_DEPTH);
const _: () = assert!(STORED_DEPTH + 16 < MAX_DEPTH);
