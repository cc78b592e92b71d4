//! Listeners and connections, with their timeouts and per-client limits.

pub(crate) mod clients;
pub(crate) mod connection;
pub(crate) mod fuzzing;
pub(crate) mod listen;
pub(crate) mod timeouts;
