//! Size and nesting limits of a write on its way from a client to the disk and back. Each limit
//! leaves headroom for what later stages add, so they can read whatever an earlier stage accepts:
//!
//! | stage | bytes | nesting |
//! |---|---|---|
//! | JSON body, configuration file | [`DOCUMENT_BYTES`], [`DOCUMENT_VALUES`] | [`DOCUMENT_DEPTH`] |
//! | RPC request | [`REQUEST_BYTES`] | [`MAX_DEPTH`] |
//! | Raft log entry | [`COMMAND_BYTES`] | [`STORED_DEPTH`] |
//! | snapshot record | [`RECORD_LIMIT`] | [`STORED_DEPTH`] |
//! | RPC response | 1 GiB | [`MAX_DEPTH`] |
//!
//! The limits of KV values and transactions are configurable, up to [`VALUE_BYTES`].

use super::{Error, Result};
use serde::Serialize;
use tribune_codec::msgpack::{Bounds, MAX_DEPTH, RECORD_LIMIT, STORED_DEPTH};

/// Maximum nesting depth of a JSON body or a configuration file.
pub const DOCUMENT_DEPTH: usize = 64;

/// Maximum size of a JSON request body that has no configurable limit.
pub const DOCUMENT_BYTES: usize = 2 << 20;

/// Maximum number of values in a JSON body. Each takes a few hundred bytes of memory, however short
/// its encoding.
pub const DOCUMENT_VALUES: usize = 1 << 16;

/// Maximum number of objects in a JSON body that become structs. An empty object is two bytes; its
/// struct can be a kilobyte.
pub const DOCUMENT_STRUCTS: usize = 4096;

/// Maximum size of an RPC request, except for KV writes and transactions.
pub const REQUEST_BYTES: usize = 4 << 20;

/// Maximum size of a log command, except for KV writes and transactions.
pub const COMMAND_BYTES: usize = 8 << 20;

/// Maximum size of a KV or transaction command. No setting can raise it.
pub const VALUE_BYTES: usize = 32 << 20;

/// Maximum size of the data that child rows repeat from their parent: a node's addresses and
/// metadata in each of its service and check records, and a service's name and tags in each of its
/// checks.
pub const REPEATED_BYTES: usize = 64 << 10;

/// Maximum size of a service or check that an agent registers. One request carries one of each,
/// plus their node.
pub const ROW_BYTES: usize = REQUEST_BYTES / 2 - 2 * REPEATED_BYTES;

/// Error message prefix for a write that is too large or too deeply nested.
pub const NOT_STORED: &str = "Request cannot be stored: ";

/// Rejects a row that the servers would reject, before an agent stores it.
///
/// # Errors
/// Returns a 400 error with the reason.
pub fn check_row<T: Serialize>(row: &T) -> Result<()> {
    let bounds = Bounds { depth: STORED_DEPTH - 16, bytes: ROW_BYTES };
    let encoded = tribune_codec::msgpack::append_within(bounds, &mut Vec::new(), row);
    encoded.map_err(|error| Error::bad_request(format!("{NOT_STORED}{}", error.0)))
}

// Snapshots can hold whatever the log accepts, because a record combines at most two commands.
const _: () = assert!(2 * VALUE_BYTES < RECORD_LIMIT);
const _: () = assert!(DOCUMENT_BYTES < REQUEST_BYTES && REQUEST_BYTES < COMMAND_BYTES && COMMAND_BYTES < VALUE_BYTES);
const _: () = assert!(DOCUMENT_DEPTH + 16 < STORED_DEPTH);
const _: () = assert!(STORED_DEPTH + 16 < MAX_DEPTH);
