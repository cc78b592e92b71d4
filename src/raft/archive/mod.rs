//! Snapshot archives: a gzip tar of `meta.json`, `state.bin` and `SHA256SUMS` (`spec/snapshot.md`
//! 1, 2).
//!
//! Raft snapshots, `snapshot save` and backups all use this format. Reading and writing are
//! streaming, so `state.bin` never has to fit in memory.

mod error;
pub mod inspect;
pub mod meta;
mod read;
mod sum;
mod tar;
mod threads;
mod write;

#[cfg(test)]
mod tests;

pub use error::ArchiveError;
pub use inspect::{Inspection, KvOptions, KvStat, Records, TypeStat, inspect, inspect_state, type_name};
pub use meta::{Configuration, LogPosition, Meta, Server};
pub use read::{State, read, verify};
pub(crate) use sum::Sha256;
pub(crate) use threads::read_ahead;
pub(crate) use write::hex;
pub use write::write;
