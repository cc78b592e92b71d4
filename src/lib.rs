//! Tribune: a service registry, health checker, key/value store and cluster coordinator, compatible with Consul.
//!
//! One binary is both the agent and the CLI. Each component is a crate under `src/`, and this crate
//! re-exports them for the binary, the tests and the benchmarks. The table lists them from the
//! highest layer to the lowest. `docs/architecture.md` describes how data flows between them.
//!
//! | Crate | Purpose |
//! |---|---|
//! | [`cli`] | Commands and their output |
//! | [`http`], [`dns`], [`grpc`], [`ui`] | The agent's HTTP API, DNS and gRPC listeners, and web UI |
//! | [`agent`] | The daemon, local services and anti-entropy |
//! | [`checks`] | Health checks |
//! | [`proxycfg`], [`proxy`], [`xds`] | Mesh proxy configuration, built-in data plane, and Envoy xDS |
//! | [`client`] | The HTTP API client used by the CLI |
//! | [`server`] | RPC endpoints, blocking queries and leader tasks |
//! | [`rpc`] | The RPC port: method table, multiplexing and connection pool |
//! | [`gossip`] | SWIM membership, failure detection, and Serf events and queries |
//! | [`raft`] | Raft consensus, log storage and snapshots |
//! | [`state`] | The state store: tables, indexes and watches |
//! | [`auth`] | ACL auth methods: JWT, Kubernetes and AWS IAM |
//! | [`config`] | Loading files and flags into `RuntimeConfig` |
//! | [`acl`] | ACL policies and authorization |
//! | [`peering`] | The cluster peering model |
//! | [`mesh`] | The service mesh model: config entries, intentions and discovery chains |
//! | [`tls`] | Certificates, verifiers and per-protocol TLS configuration |
//! | [`filter`] | The `?filter=` expression language |
//! | [`telemetry`] | Metrics, logging and the audit log |
//! | [`allocator`] | The global allocator, and releasing free memory |
//! | [`process`] | Child processes |
//! | [`hcl`] | The HCL 1 parser |
//! | [`messages`] | RPC requests and replies |
//! | [`types`] | Domain types |
//! | [`codec`] | Go-compatible encodings: msgpack, durations, timestamps and quoting |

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
