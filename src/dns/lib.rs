//! The DNS server: names to lookups to records (`spec/dns.md`).
//!
//! `listen` owns sockets, `packets` what comes and goes by UDP, `name` the grammar, `resolve` the lookups, `hosts` the host
//! names they lead to, `records` what they turn into, `reply` and `message` what of it goes out, `wire` its bytes, `recursor` everything
//! outside our domains; `source` is the one window to the catalog.

#![recursion_limit = "256"]

mod above;
mod catalog;
#[doc(hidden)]
pub mod fuzzing;
mod hosts;
mod listen;
mod message;
pub mod name;
mod packets;
mod records;
mod recursor;
mod reply;
mod resolve;
mod settings;
mod source;
#[cfg(test)]
mod tests;
mod wire;

pub use catalog::AgentSource;
pub use listen::{answer_packet, open, serve};
pub use settings::Settings;
pub use source::{Endpoints, Place, Source};
