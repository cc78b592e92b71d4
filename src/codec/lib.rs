//! Encodings that are compatible with Go's: the [`msgpack`] variant of Consul's RPC, a [`json`]
//! scanner, durations, timestamps, byte strings and quoting. This crate knows nothing of Tribune's
//! domain.
//!
//! [`GoDuration`], [`Timestamp`] and [`Blob`] have different forms in JSON and in msgpack. They
//! choose one by checking serde's `is_human_readable`.

pub mod duration;
pub mod json;
pub mod msgpack;
mod quote;
pub mod time;
pub mod value;

pub use duration::GoDuration;
pub use quote::{PATH_SEGMENT, go_quote};
pub use time::Timestamp;
pub use value::{Blob, StringMap};
