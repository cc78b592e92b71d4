//! The msgpack variant used by server RPC, Raft entries and snapshots (`spec/rpc.md` 5).
//!
//! Output follows the old msgpack specification: strings and bytes both use the raw family, floats
//! are always 64 bits, and structs are maps sorted by field name. Input may also use the newer
//! formats; `nil` is the zero value of any type, and unknown fields are skipped. The input is
//! untrusted, so nesting and lengths are checked before anything is allocated.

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

/// Maximum nesting depth of arrays and maps in any value.
pub const MAX_DEPTH: usize = 160;

/// Maximum nesting depth of log entries and snapshot records. It is below [`MAX_DEPTH`] because
/// responses wrap stored rows in a few more levels.
pub const STORED_DEPTH: usize = 128;

/// Limits on a value's depth and size.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Maximum nesting depth of arrays and maps.
    pub depth: usize,
    /// Maximum encoded size in bytes, enforced when encoding.
    pub bytes: usize,
}

impl Bounds {
    /// The general limits.
    pub const ANY: Bounds = Bounds { depth: MAX_DEPTH, bytes: usize::MAX };

    /// The limits for log entries and snapshot records.
    pub const STORED: Bounds = Bounds { depth: STORED_DEPTH, bytes: usize::MAX };

    fn too_deep(&self) -> Error {
        Error(format!("nested deeper than {}", self.depth))
    }

    fn too_long(&self) -> Error {
        Error(format!("longer than {} bytes", self.bytes))
    }
}

/// A msgpack encoding or decoding error.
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
    append(&mut out, value)?;
    Ok(out)
}

/// Encodes a value and appends it to `out`.
pub fn append<T: Serialize + ?Sized>(out: &mut Vec<u8>, value: &T) -> Result<(), Error> {
    append_within(Bounds::ANY, out, value)
}

/// Like [`append`], but within `bounds`. After an error, `out` contains a partial value.
pub fn append_within<T: Serialize + ?Sized>(bounds: Bounds, out: &mut Vec<u8>, value: &T) -> Result<(), Error> {
    value.serialize(&mut ser::Encoder::new(out, bounds))
}

/// Decodes one value; bytes after it are an error.
pub fn from_slice<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<T, Error> {
    reject_trailing(bytes, decode(Bounds::ANY, bytes)?)
}

/// Like [`from_prefix`], for consecutive snapshot records.
pub fn from_stored_prefix<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<(T, usize), Error> {
    decode(Bounds::STORED, bytes)
}

/// Like [`from_slice`], for log entries and snapshot records.
pub fn from_stored<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<T, Error> {
    reject_trailing(bytes, decode(Bounds::STORED, bytes)?)
}

fn reject_trailing<T>(bytes: &[u8], (value, len): (T, usize)) -> Result<T, Error> {
    if len == bytes.len() { Ok(value) } else { Err(Error(format!("{} bytes after the value", bytes.len() - len))) }
}

/// Decodes the first value and returns it with its encoded length.
pub fn from_prefix<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<(T, usize), Error> {
    decode(Bounds::ANY, bytes)
}

fn decode<'de, T: Deserialize<'de>>(bounds: Bounds, bytes: &'de [u8]) -> Result<(T, usize), Error> {
    let mut decoder = de::Decoder::new(bytes, bounds);
    let value = T::deserialize(&mut decoder)?;
    Ok((value, decoder.position()))
}

/// Returns the encoded length of the first value.
pub fn value_len(bytes: &[u8]) -> Result<usize, Error> {
    let mut decoder = de::Decoder::new(bytes, Bounds::ANY);
    decoder.skip()?;
    Ok(decoder.position())
}

/// Returns the number of values in the first value, including itself and the keys of maps.
pub fn value_count(bytes: &[u8]) -> Result<usize, Error> {
    de::Decoder::new(bytes, Bounds::ANY).count()
}
