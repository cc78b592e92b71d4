//! The Envoy xDS control plane, without its transport (`spec/mesh.md` 13, 19).
//!
//! A [`Translator`] turns a [`ProxyState`](tribune_mesh::proxy_state::ProxyState) into versioned
//! [`Resources`]. A [`DeltaSession`] decides which of them to send to one Envoy, and in which
//! order. The gRPC server handles connections and ACL tokens.
//!
//! | module | contents |
//! |---|---|
//! | `clusters`, `listeners`, `routes`, `secrets` | CDS and EDS, LDS, RDS and SDS resources, built as JSON |
//! | `rbac`, `jwt_authn`, `matching` | intentions as RBAC and JWT filters |
//! | `mesh` | settings from the `mesh` entry |
//! | `extensions` | access logs, escape hatches and Envoy extensions |
//! | `arguments` | conversion of extension arguments into Envoy messages |
//! | `names` | resource names |
//! | `schema`, `encode` | JSON to protobuf encoding, driven by Envoy's descriptors |
//! | `budget` | memory budgets for the resources of one proxy |
//! | `resources` | translation of a whole state, with versions and caching |
//! | `delta`, `messages` | the delta xDS protocol |

mod arguments;
mod budget;
mod clusters;
mod delta;
pub mod encode;
mod extensions;
mod jwt_authn;
mod lambda;
mod listeners;
mod matching;
mod mesh;
pub mod messages;
mod names;
mod rbac;
mod resources;
mod routes;
mod schema;
mod secrets;
mod spellings;
#[cfg(test)]
mod tests;

pub use delta::{DeltaSession, Nack};
pub use extensions::access_logs;
pub use resources::{Kind, Resources, Translator};
