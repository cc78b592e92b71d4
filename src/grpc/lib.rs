//! The gRPC ports of an agent, `ports.grpc` and `ports.grpc_tls` (`spec/mesh.md` 13, 17).
//!
//! `listen` owns the sockets, `services` is the table of methods, `call` what they have in common, `codec` turns messages into bytes. `envoy`,
//! `dataplane`, `names` and `health` answer.

mod call;
mod codec;
mod dataplane;
mod envoy;
mod health;
mod listen;
mod names;
mod services;

pub use services::method_paths;

use tribune_agent::daemon::Frontend;

/// The gRPC ports as a frontend of an agent.
pub const DOOR: Frontend = Frontend { name: "gRPC", open: |agent, stop| Box::pin(listen::serve(agent, stop)) };
