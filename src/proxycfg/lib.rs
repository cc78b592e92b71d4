//! Computes the configuration of a sidecar proxy or gateway and keeps it up to date
//! (`spec/mesh.md` 9, 11, 13, 15).
//!
//! [`compute`] is a pure function from [`Inputs`] to a
//! [`ProxyState`](tribune_mesh::proxy_state::ProxyState), and records which queries it needs. A
//! [`Follower`] runs each of those as a blocking query and recomputes the state whenever a result
//! changes. Queries go to a [`Source`]: an agent's HTTP API ([`Api`]) for a standalone proxy, or
//! the agent itself for proxies that run inside it. [`Sidecar`] connects a follower to the built-in
//! proxy.
//!
//! | module | contents |
//! |---|---|
//! | `data_sources` | the queries and their result types |
//! | `compute`, `inbound`, `upstream`, `routes`, `rbac` | building listeners, routes, clusters and RBAC rules |
//! | `transparent` | transparent proxy: upstreams reached by virtual IP |
//! | `gateway`, `ingress`, `api_gateway` | common gateway helpers, ingress gateways, API gateways |
//! | `terminating`, `mesh_gateway` | terminating gateways and mesh gateways |
//! | `servers` | servers exposed through mesh gateways for WAN federation |
//! | `peers` | cluster peering: trust bundles and imported services |
//! | `opaque` | access to the opaque configuration of a registration |
//! | `follow` | blocking queries and recomputation |
//! | `budget` | memory budgets for discovery chains and their routes |
//! | `api` | the HTTP API data source |
//! | `error` | failed and rejected queries |
//! | `restrict` | required extensions and allowed paths, for the built-in proxy |
//! | `run` | runs the built-in proxy with a follower |

mod api;
mod api_gateway;
mod budget;
mod compute;
mod data_sources;
mod error;
mod follow;
mod gateway;
mod inbound;
mod ingress;
mod mesh_gateway;
mod opaque;
mod peers;
mod rbac;
mod restrict;
mod routes;
mod run;
mod servers;
mod terminating;
#[cfg(test)]
mod tests;
mod transparent;
mod upstream;

/// Metadata key on a gateway's registration. It marks a gateway that runs as a separate process, so
/// the agent does not run it.
pub const OWN_PROCESS: &str = "external-proxy";

pub use api::Api;
pub use compute::compute;
pub use data_sources::{
    ChainKey, DataQuery, DataResult, EntryKey, IngressLeafKey, Input, Inputs, InstancesKey, MESH_GATEWAY_FILTER,
    Missing, PreparedQueryKey,
};
pub use error::QueryError;
pub use follow::{Cursor, Follower, POLL_INTERVAL, Source};
pub use inbound::check_address;
pub use restrict::{PathPolicy, Violation, socket_paths};
pub use run::Sidecar;
pub use transparent::OUTBOUND_PORT;
