//! The requests and replies of server RPCs, named as on the wire (`spec/rpc.md` 10).
//!
//! [`requests`] defines the traits that request forwarding and blocking queries rely on. Requests
//! that are also Raft log entries are defined in `tribune_types` and implement those traits here.
//! Messages that contain config entries or peerings are defined in the `mesh` and `peering` crates.

pub mod acl;
pub mod ca;
pub mod cluster;
pub mod federation;
pub mod mesh;
pub mod overview;
pub mod prepared_query;
pub mod replicas;
pub mod requests;
#[cfg(test)]
mod tests;
pub mod virtual_ip;
