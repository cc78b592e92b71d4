//! Gossip: membership, failure detection, user events and queries, wire-compatible with memberlist
//! and Serf (`spec/gossip.md`).
//!
//! [`Pool`] is the handle to a running LAN or WAN pool. It is started from a [`PoolConfig`], lists
//! each [`Member`] and delivers each [`Event`] to subscribers. One task drives the two sans-I/O
//! state machines, [`swim::Swim`] and [`serf::Serf`].
//!
//! | module | purpose |
//! |---|---|
//! | `wire` | wire format: codec, compound messages, compression, checksums, encryption |
//! | `keyring` | encryption keys |
//! | `swim` | SWIM failure detection and membership; sans-I/O |
//! | `serf` | intents, user events, queries and tags on top of SWIM; sans-I/O |
//! | `coordinate` | network coordinates (Vivaldi) |
//! | `pool` | sockets, timers and files around the modules above |

// This crate runs in the simulation; see clippy.toml.
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod coordinate;
mod error;
#[doc(hidden)]
pub mod fuzzing;
pub mod keyring;
pub mod pool;
pub mod serf;
pub mod swim;
pub mod wire;

pub use error::{AddressError, AdmissionError, EncodeError, ExchangeError, MergeError, ReadError};
pub use pool::{
    AnyStream, GatewayTransport, JoinAddress, KeyReply, Pool, PoolConfig, PoolState, QueryResponses, TrafficKind,
};
pub use serf::{
    Event, IncomingQuery, Logger, Member, MemberStatus, MergeCheck, QueryReply, QueryRequest, Tags, UserEvent,
};
pub use swim::Timing;
