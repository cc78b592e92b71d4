//! Sockets and listeners for the HTTP, DNS and gRPC frontends.

pub mod listener;
pub mod sockets;
