//! Routes requests to this server, the local leader, or a server in another datacenter.

pub mod consistency;
pub mod directory;
pub mod forward;
pub mod router;
