//! The proxy beside a service: what it has to know, and what follows from that (`spec/mesh.md` 9, 11, 13, 15).
//!
//! [`compute`] makes a [`ProxyState`](tribune_mesh::proxy_state::ProxyState) of what is known, and asks for what it misses: a function
//! of its arguments. [`Follower`] keeps each of its questions open as a waiting query and computes anew with every answer. Who answers is a
//! [`Source`]: the HTTP API of an agent for a proxy of its own, the agent itself for those that run inside of it.
//!
//! | file | what it holds |
//! |---|---|
//! | `facts` | the questions and their answers |
//! | `compute`, `inbound`, `upstream`, `routes`, `rules` | from what is known to what the proxy is told |
//! | `redirected` | services that are reached by their virtual addresses |
//! | `gateway`, `ingress`, `api_gateway` | gateways: where they listen, and the ways into the mesh |
//! | `terminating`, `mesh_gateway` | the ways out of the mesh, and to other datacenters and clusters |
//! | `servers` | servers behind mesh gateways that expose them |
//! | `peers` | other clusters: whom to trust, and how services there are reached |
//! | `opaque` | free settings of registrations |
//! | `follow` | open questions, and computing anew |
//! | `budget` | memory budgets for discovery chains and their routes |
//! | `api` | answers of an agent over HTTP |
//! | `error` | failed and rejected queries |
//! | `restrict` | required extensions and allowed paths, for the built-in proxy |
//! | `run` | a proxy that follows |

mod api;
mod api_gateway;
mod budget;
mod compute;
mod error;
mod facts;
mod follow;
mod gateway;
mod inbound;
mod ingress;
mod mesh_gateway;
mod opaque;
mod peers;
mod redirected;
mod restrict;
mod routes;
mod rules;
mod run;
mod servers;
mod terminating;
#[cfg(test)]
mod tests;
mod upstream;

/// Metadata of a gateway's registration: a program of its own does its work, and no agent has to.
pub const OWN_PROCESS: &str = "external-proxy";

pub use api::Api;
pub use compute::compute;
pub use error::QueryError;
pub use facts::{
    ARE_MESH_GATEWAYS, Answer, ChainOf, EntryOf, Fact, Facts, InstancesOf, LeafFor, Missing, QueryOf, Question,
};
pub use follow::{Follower, POLL, Seen, Source};
pub use inbound::check_address;
pub use redirected::OUTBOUND_PORT;
pub use restrict::{PathPolicy, Violation, socket_paths};
pub use run::Sidecar;
