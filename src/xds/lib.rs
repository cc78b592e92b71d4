//! Envoy as a reader of what proxies are told (`spec/mesh.md` 13, 19): a [`ProxyState`](tribune_mesh::proxy_state::ProxyState) as resources of
//! its API, and the order in which it is told of them. Sockets and tokens are the affair of the gRPC port.
//!
//! | file | what it holds |
//! |---|---|
//! | `clusters`, `listeners`, `routes`, `secrets` | resources, as JSON like in Envoy's documentation |
//! | `rules`, `tokens`, `matching` | who may come in |
//! | `mesh` | what the `mesh` entry says for all proxies |
//! | `additions` | what users say about Envoy alone: access logs, resources of their own, extensions |
//! | `arguments` | what extensions are told, in the words of Envoy |
//! | `names` | how resources are called |
//! | `schema`, `encode` | JSON to protobuf, by a table of Envoy's messages |
//! | `budget` | memory budgets for the resources of one proxy |
//! | `resources` | all of it for a state, with versions |
//! | `exchange`, `messages` | what is told when |

mod additions;
mod arguments;
mod budget;
mod clusters;
pub mod encode;
mod exchange;
mod functions;
mod listeners;
mod matching;
mod mesh;
pub mod messages;
mod names;
mod resources;
mod routes;
mod rules;
mod schema;
mod secrets;
mod spellings;
#[cfg(test)]
mod tests;
mod tokens;

pub use additions::access_logs;
pub use exchange::{Exchange, Refusal};
pub use resources::{Kind, Resources, Translator};
