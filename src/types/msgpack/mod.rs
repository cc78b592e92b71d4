//! The msgpack dialect of server RPC, raft entries and snapshots (`spec/rpc.md` 5).
//!
//! Old msgpack rules on output (strings and bytes both in the raw family, floats always 64 bits, structs as maps sorted by
//! field name); on input every newer form is read as well, `nil` is the zero of any type, and unknown fields are skipped.
//! Nesting and lengths are bounded before anything is allocated, because the bytes come from outside.

mod budget;
mod de;
#[doc(hidden)]
pub mod fuzzing;
mod read;
mod ser;
#[cfg(test)]
mod tests;

pub use budget::with_budget;
pub use read::Shape;
pub use read::{RECORD_LIMIT, read_value};

use serde::Serialize;
use serde::de::Deserialize;
use std::fmt;

/// Deepest nesting of arrays and maps that is read anywhere.
pub const MAX_DEPTH: usize = 160;

/// Deepest nesting of what is stored: an entry of the log, a record of a snapshot. Answers wrap its rows a few levels deeper,
/// and must still be read.
pub const STORED_DEPTH: usize = 128;

/// How deep and how long a value may be.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Arrays and maps in each other.
    pub depth: usize,
    /// Bytes of its encoding; looked at when it is written.
    pub bytes: usize,
}

impl Bounds {
    /// What is read and written everywhere.
    pub const ANY: Bounds = Bounds { depth: MAX_DEPTH, bytes: usize::MAX };

    /// What is read from the log and from snapshots.
    pub const STORED: Bounds = Bounds { depth: STORED_DEPTH, bytes: usize::MAX };

    fn too_deep(&self) -> Error {
        Error(format!("nested deeper than {}", self.depth))
    }

    fn too_long(&self) -> Error {
        Error(format!("longer than {} bytes", self.bytes))
    }
}

/// Why bytes are no value of the wanted type, or a value cannot be written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("msgpack: {0}")]
pub struct Error(pub String);

impl serde::ser::Error for Error {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Error(message.to_string())
    }
}

impl serde::de::Error for Error {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Error(message.to_string())
    }
}

/// Encodes a value.
pub fn to_vec<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Error> {
    let mut out = Vec::with_capacity(256);
    to_end_of(&mut out, value)?;
    Ok(out)
}

/// Encodes a value behind what `out` already holds.
pub fn to_end_of<T: Serialize + ?Sized>(out: &mut Vec<u8>, value: &T) -> Result<(), Error> {
    to_end_within(Bounds::ANY, out, value)
}

/// [`to_end_of`] within bounds. After an error `out` holds a part of the value.
pub fn to_end_within<T: Serialize + ?Sized>(bounds: Bounds, out: &mut Vec<u8>, value: &T) -> Result<(), Error> {
    value.serialize(&mut ser::Encoder::new(out, bounds))
}

/// Decodes one value; bytes after it are an error.
pub fn from_slice<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<T, Error> {
    whole(bytes, decode(Bounds::ANY, bytes)?)
}

/// [`from_prefix`] for records of snapshots, which stand one behind the other.
pub fn from_stored_prefix<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<(T, usize), Error> {
    decode(Bounds::STORED, bytes)
}

/// [`from_slice`] for entries of the log and records of snapshots.
pub fn from_stored<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<T, Error> {
    whole(bytes, decode(Bounds::STORED, bytes)?)
}

fn whole<T>(bytes: &[u8], (value, len): (T, usize)) -> Result<T, Error> {
    if len == bytes.len() { Ok(value) } else { Err(Error(format!("{} bytes after the value", bytes.len() - len))) }
}

/// Decodes the first value and tells how many bytes it took.
pub fn from_prefix<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<(T, usize), Error> {
    decode(Bounds::ANY, bytes)
}

fn decode<'de, T: Deserialize<'de>>(bounds: Bounds, bytes: &'de [u8]) -> Result<(T, usize), Error> {
    let mut decoder = de::Decoder::new(bytes, bounds);
    let value = T::deserialize(&mut decoder)?;
    Ok((value, decoder.position()))
}

/// Length of the first value.
pub fn value_len(bytes: &[u8]) -> Result<usize, Error> {
    let mut decoder = de::Decoder::new(bytes, Bounds::ANY);
    decoder.skip()?;
    Ok(decoder.position())
}

/// Returns the number of values in the first value, including itself and the keys of maps.
pub fn value_count(bytes: &[u8]) -> Result<usize, Error> {
    de::Decoder::new(bytes, Bounds::ANY).count()
}
