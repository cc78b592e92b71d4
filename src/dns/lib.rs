//! The DNS interface (`spec/dns.md`).
//!
//! [`open`] and [`serve`] run the UDP and TCP listeners. A query name is parsed by [`name`] into a
//! lookup, which is resolved against a [`Source`]; [`AgentSource`] is the implementation backed by
//! the catalog. The results become records, are truncated to the client's size limit, and are
//! encoded with name compression. Queries outside the configured domains are forwarded to
//! recursors. [`Settings`] holds the DNS part of the agent's configuration.

#![recursion_limit = "256"]

mod catalog;
mod empty_non_terminals;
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
pub use listen::{handle_packet, open, serve};
pub use settings::Settings;
pub use source::{Endpoints, LookupScope, Source};
