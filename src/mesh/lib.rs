//! The service mesh model: config entries, intentions and discovery chains (`spec/mesh.md`).
//!
//! A [`ConfigEntry`] is one piece of mesh configuration, and [`Entries`] gives read access to a set
//! of them. [`chain::compile`] turns a set into the discovery chain of a service, and
//! [`graph::check`] validates a change against the rest of the set. [`proxy_state::ProxyState`] is
//! the complete configuration of one proxy.
//!
//! Each module defines the error types of its checks. Their messages are API: most are Consul's,
//! and the state machine returns them as the result of a write.
//!
//! The crate does no I/O and stores nothing. The state machine, the servers, the CLI and the
//! proxies all call into it.
//!
//! | module | contents |
//! |---|---|
//! | `entries` | the config entry kinds: fields, defaults and validation |
//! | `filters` | the fields that filter expressions can select |
//! | `shape`, `decode` | entry schemas, and lenient decoding of user input |
//! | `set` | read access to a set of entries, optionally with a proposed change |
//! | `api_gateways` | binding of routes to API gateway listeners, and their status |
//! | `budget` | limits on what an entry expands to: regular expressions, repeated fields, discovery chains |
//! | `chain` | the discovery chain compiler |
//! | `graph` | validation across entries |
//! | `gateways` | the services of each gateway |
//! | `topology` | the upstreams and downstreams of a service |
//! | `intention` | intention queries, evaluation and edits |
//! | `resolve` | central service configuration, and merging it into registrations |
//! | `wire` | the encoding of entries for RPC and snapshots |
//! | `proxy_state` | proxy configuration: identity, listeners, RBAC rules, routes, clusters |

pub mod api_gateways;
pub mod budget;
pub mod chain;
mod decode;
pub mod entries;
mod error_list;
mod filters;
#[doc(hidden)]
pub mod fuzzing;
pub mod gateways;
pub mod graph;
pub mod intention;
pub mod proxy_state;
pub mod resolve;
pub mod set;
pub mod shape;
pub mod topology;
pub mod wire;

#[cfg(test)]
mod tests;

pub use decode::{DecodeError, InvalidValue, NumberError, UnknownKey};
pub use entries::{ConfigEntry, Kind};
pub use error_list::ErrorList;
pub use set::Entries;
