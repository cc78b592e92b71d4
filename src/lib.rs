//! Tribune: a service registry, health checker, key/value store and service mesh, compatible with
//! Consul.
//!
//! This crate re-exports the workspace's crates for the binary, the tests and the benchmarks.
//! `docs/architecture.md` describes each of them and how they fit together.

pub use tribune_acl as acl;
pub use tribune_agent as agent;
pub use tribune_allocator as allocator;
pub use tribune_auth as auth;
pub use tribune_checks as checks;
pub use tribune_cli as cli;
pub use tribune_client as client;
pub use tribune_codec as codec;
pub use tribune_config as config;
pub use tribune_dns as dns;
pub use tribune_filter as filter;
pub use tribune_gossip as gossip;
pub use tribune_grpc as grpc;
pub use tribune_hcl as hcl;
pub use tribune_http as http;
pub use tribune_mesh as mesh;
pub use tribune_messages as messages;
pub use tribune_peering as peering;
pub use tribune_process as process;
pub use tribune_proxy as proxy;
pub use tribune_proxycfg as proxycfg;
pub use tribune_raft as raft;
pub use tribune_rpc as rpc;
pub use tribune_server as server;
pub use tribune_state as state;
pub use tribune_telemetry as telemetry;
pub use tribune_tls as tls;
pub use tribune_types as types;
pub use tribune_ui as ui;
pub use tribune_xds as xds;
