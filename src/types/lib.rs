//! Tribune's domain types: catalog rows ([`Node`], [`NodeService`], [`HealthCheck`]), KV entries
//! ([`DirEntry`]), [`Session`]s, ACLs, Raft log payloads, and the shared [`Error`].
//!
//! Each struct has one serde definition for both encodings: JSON for HTTP, and msgpack for RPC
//! and snapshots. Field names match Consul's (`spec/snapshot.md` 3.3, `spec/http-api.md` 2), and
//! declaration order is the JSON order. The scalar types that differ between the encodings come
//! from [`tribune_codec`]. This crate knows nothing of tables, sockets or the agent.

pub mod acl;
pub mod address_slots;
pub mod bounds;
pub mod ca;
pub mod check;
pub mod check_kind;
pub mod cidr;
pub mod coordinate;
pub mod error;
pub mod federation;
pub mod kv;
pub mod mesh;
pub mod name;
pub mod node;
pub mod operator;
pub mod overview;
pub mod prepared_query;
pub mod query;
pub mod replicas;
pub mod same;
pub mod secret;
pub mod service;
pub mod session;
pub mod sparse_box;
pub mod spiffe;
pub mod system;
pub mod txn;
pub mod validate;
pub mod version;
pub mod virtual_ip;
pub mod wan;

pub use check::{CheckDefinition, CheckStatus, CheckType, HealthCheck, ServiceCheckRef};
pub use cidr::Cidr;
pub use coordinate::{Coordinate, NodeCoordinate};
pub use error::{Error, ErrorKind, Result};
pub use kv::{DirEntry, KvOp, KvRequest};
pub use node::{DeregisterRequest, Locality, Node, RegisterRequest};
pub use prepared_query::{PreparedQuery, PreparedQueryOp, PreparedQueryRequest};
pub use query::{QueryMeta, QueryOptions, QuerySource};
pub use service::{CheckServiceNode, NodeService, ServiceAddress, ServiceKind, ServiceNode, Weights};
pub use session::{Session, SessionBehavior, SessionOp, SessionRequest};
pub use sparse_box::SparseBox;
pub use system::{SystemMetadataEntry, SystemMetadataOp, SystemMetadataRequest, TombstoneRequest};
pub use tribune_codec::{Blob, GoDuration, StringMap, Timestamp};

/// A raft log index; 0 means "never".
pub type Index = u64;
