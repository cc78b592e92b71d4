//! The agent's place in the cluster: gossip membership, user events and RPCs to the servers.

pub(crate) mod client;
pub(crate) mod delegate;
pub mod events;
pub(crate) mod gossip;
pub(crate) mod join;
pub mod members;
pub(crate) mod membership;
pub(crate) mod remote_exec;
