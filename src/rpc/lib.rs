//! Server RPC: framing, yamux multiplexing, connection pooling, the Raft transport, snapshots and
//! event streaming (`spec/rpc.md`).
//!
//! On the server side, [`listen`] binds the RPC port and [`Port::serve`] dispatches requests to a
//! [`Service`]. On the client side, [`Connections`] keeps one multiplexed session per server,
//! [`Servers`] selects a server and retries calls when that is safe, and [`RaftLinks`] carries Raft
//! messages between servers. TLS is plugged in through [`Security`].

// This crate runs in the simulation; see clippy.toml.
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod auto_config;
mod budget;
mod codec;
mod connections;
mod error;
#[doc(hidden)]
pub mod fuzzing;
mod gateways;
pub mod grpc_limits;
mod joining;
mod links;
pub mod method;
pub mod peerstream;
mod port;
mod security;
mod serve;
mod servers;
mod service;
mod snapshot;
mod subscribe;
#[cfg(test)]
mod tests;
mod tls;
#[cfg(test)]
mod vectors;
mod yamux;

pub use budget::{Budget, Share};
pub use connections::{ConnectionSettings, Connections, Destination};
pub use error::CallError;
pub use gateways::{ANY_NODE, GatewayAddresses, Gateways};
pub use joining::BootstrapClient;
pub use links::RaftLinks;
pub use method::Method;
pub use port::{Port, PortLimits, listen};
pub use security::{Accepted, AnyStream, Plain, Security, Trust};
pub use servers::{CallSettings, Retry, ServerAddress, Servers};
pub use service::{Archive, CallOutcome, HealthView, Service};
pub use snapshot::{SnapshotOp, SnapshotReply, SnapshotRequest, SnapshotResponse};
pub use subscribe::grpc_method_paths;
pub use tls::TlsSecurity;
