//! Who belongs to the cluster, from the first election to a graceful leave.

pub mod bootstrap;
pub mod cluster_tag;
pub mod detour;
pub mod gossip;
mod leave;
pub mod members;
pub mod wan;
