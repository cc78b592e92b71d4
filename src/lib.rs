//! Tribune: a service registry, health checker, key/value store and cluster coordinator, compatible with Consul.
//!
//! One binary is both the agent and its command line. The rooms, from the street to the cellar, are crates of their own in
//! `src/`; each names in its `Cargo.toml` the rooms below that it uses (`docs/architecture.md` tells how data flows through
//! them). This one puts them together for the binary, the tests and the benchmarks.
//!
//! | room | what it is for |
//! |---|---|
//! | [`cli`] | the command tree and its output |
//! | [`http`], [`dns`], [`grpc`], [`ui`] | the doors of an agent |
//! | [`agent`] | the daemon, local services, anti-entropy |
//! | [`checks`] | health checks |
//! | [`sidecar`], [`proxy`], [`xds`] | the proxy of the mesh: what it has to know, the data plane, and Envoy in its place |
//! | [`client`] | the HTTP client that the commands use |
//! | [`server`] | endpoint handlers, blocking queries, leader duties |
//! | [`rpc`] | the server port: method table, multiplexing, connection pool |
//! | [`gossip`] | membership, failure detection, events and queries |
//! | [`raft`] | consensus, log on disk, snapshots |
//! | [`state`] | tables, indexes, watches |
//! | [`auth`] | who a caller is in another system: JSON web tokens, Kubernetes, AWS |
//! | [`acl`] | who may do what |
//! | [`peering`] | the model of cluster peering |
//! | [`mesh`] | the model of the service mesh: config entries, intentions, discovery chains |
//! | [`config`] | files and flags to `RuntimeConfig` |
//! | [`tls`] | certificates, verifiers, the configurations of ports |
//! | [`filter`] | the expression language of `?filter=` |
//! | [`telemetry`] | metrics and logs |
//! | [`process`] | child processes |
//! | [`tasks`] | when a task wakes a second thread |
//! | [`types`] | domain structs |

pub use tribune_acl as acl;
pub use tribune_agent as agent;
pub use tribune_auth as auth;
pub use tribune_checks as checks;
pub use tribune_cli as cli;
pub use tribune_client as client;
pub use tribune_config as config;
pub use tribune_dns as dns;
pub use tribune_filter as filter;
pub use tribune_gossip as gossip;
pub use tribune_grpc as grpc;
pub use tribune_http as http;
pub use tribune_mesh as mesh;
pub use tribune_peering as peering;
pub use tribune_process as process;
pub use tribune_proxy as proxy;
pub use tribune_raft as raft;
pub use tribune_rpc as rpc;
pub use tribune_server as server;
pub use tribune_sidecar as sidecar;
pub use tribune_state as state;
pub use tribune_telemetry as telemetry;
pub use tribune_tls as tls;
pub use tribune_types as types;
pub use tribune_ui as ui;
pub use tribune_xds as xds;
