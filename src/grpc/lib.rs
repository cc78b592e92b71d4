//! The agent's gRPC server on `ports.grpc` and `ports.grpc_tls` (`spec/mesh.md` 13, 17).
//!
//! [`FRONTEND`] plugs the server into the agent. `listen` accepts connections and terminates TLS,
//! and `services` routes each request to its method. The methods are in `envoy` (xDS), `dataplane`,
//! `dns` and `health`, and share the plumbing in `call` and `codec`.

mod call;
mod codec;
mod dataplane;
mod dns;
mod envoy;
mod health;
mod listen;
mod services;

pub use services::method_paths;

use tribune_agent::daemon::Frontend;

/// The gRPC server as an agent frontend.
pub const FRONTEND: Frontend = Frontend { name: "gRPC", open: |agent, stop| Box::pin(listen::serve(agent, stop)) };
