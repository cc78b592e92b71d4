//! The built-in service mesh proxy. It terminates inbound mTLS for an application, enforces its
//! intentions, and routes its outbound traffic (`spec/mesh.md` 11).
//!
//! A [`Proxy`] never queries the catalog. It watches a
//! [`ProxyState`](tribune_mesh::proxy_state::ProxyState), which holds its identity, listeners, RBAC
//! rules and clusters, and reports a [`Status`]. A new state takes effect immediately, including on
//! open connections.
//!
//! | module | purpose |
//! |---|---|
//! | `proxy`, `policy` | watch the configuration and compile it for each listener |
//! | `listener`, `connection_limit`, `connection` | sockets, connection limits, connection handling |
//! | `credentials`, `verifier`, `jwt_authn` | mTLS and JWT authentication |
//! | `normalize`, `rbac`, `matching` | request normalization and authorization |
//! | `names`, `external_tls`, `file` | gateways: host and SNI matching, TLS outside the mesh, certificate files |
//! | `cluster`, `instance`, `rng` | load balancing, circuit breaking, outlier ejection |
//! | `dial`, `stream`, `tunnel` | upstream connections and TCP proxying |
//! | `http/` | HTTP proxying: headers, bodies, retries, responses, connection pools |
//! | `error` | why a handshake, an upstream connection or a request failed |

mod cluster;
mod connection;
mod connection_limit;
mod credentials;
mod dial;
mod error;
mod external_tls;
mod file;
mod http;
mod instance;
mod jwt_authn;
mod listener;
mod matching;
mod names;
mod normalize;
mod policy;
mod proxy;
mod rbac;
mod rng;
mod stream;
#[cfg(test)]
mod tests;
mod tunnel;
mod verifier;

pub use proxy::{Proxy, Status};
