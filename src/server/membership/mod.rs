//! Cluster membership: bootstrap, gossip members, WAN flooding and graceful leave.

pub mod bootstrap;
pub mod cluster_tag;
pub mod gateway_transport;
pub mod gossip;
mod leave;
pub mod members;
pub mod wan;
