//! The model of the service mesh: settings that the servers keep, who may call whom, and where requests for a service go
//! (`spec/mesh.md`).
//!
//! Everything here is a function of its arguments: no sockets, no clock, no tables. The state machine stores entries and asks
//! this room whether they fit together; servers answer from it, commands read files with it, proxies follow what it computes.
//!
//! | file | what it holds |
//! |---|---|
//! | `entries` | the kinds of config entries, one file a family: their fields, defaults and checks |
//! | `filters` | what filters may name |
//! | `shape`, `decode` | the tables that entries are made of, and the reading of what people write by them |
//! | `set` | where entries are read from: any set of them, also one with a change that is yet to come |
//! | `api_gateways` | which routes are bound to which ports of API gateways, and what is said of that |
//! | `budget` | limits on what an entry expands to: regular expressions, repeated fields, discovery chains |
//! | `chain` | where requests for a service go, compiled from a set |
//! | `graph` | whether entries still fit together after a change |
//! | `gateways` | which services are behind a gateway |
//! | `topology` | who calls a service, and whom it calls |
//! | `intention` | who may call whom: sources of entries one by one, and what they come to |
//! | `resolve` | what entries say about a proxy or a service, and its merging into registrations |
//! | `wire` | entries on the wire and in snapshots |
//! | `proxy_state` | what a proxy is told: identity, listeners, rules, routes, clusters |

pub mod api_gateways;
pub mod budget;
pub mod chain;
mod decode;
pub mod entries;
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

pub use entries::{ConfigEntry, Kind};
pub use set::Entries;
