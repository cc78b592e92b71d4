//! Tribune's domain types: catalog rows ([`Node`], [`NodeService`], [`HealthCheck`]), KV entries
//! ([`DirEntry`]), [`Session`]s, ACLs, RPC requests and replies, and the shared [`Error`].
//!
//! Each struct has one serde definition for both encodings: JSON for HTTP, and [`msgpack`] for RPC
//! and snapshots. Field names match Consul's (`spec/snapshot.md` 3.3, `spec/http-api.md` 2), and
//! declaration order is the JSON order. Durations, bytes and times, which differ between the
//! encodings, check `is_human_readable`. This crate knows nothing of tables, sockets or the agent.

pub mod acl;
pub mod address_slots;
pub mod bounds;
pub mod ca;
pub mod check;
pub mod check_kind;
pub mod cidr;
pub mod cluster;
pub mod coordinate;
pub mod duration;
pub mod error;
pub mod federation;
pub mod kv;
pub mod mesh;
pub mod msgpack;
pub mod name;
pub mod node;
pub mod operator;
pub mod overview;
pub mod prepared_query;
pub mod query;
pub mod quote;
pub mod replicas;
pub mod requests;
pub mod same;
pub mod secret;
pub mod service;
pub mod session;
pub mod sparse_box;
pub mod spiffe;
pub mod system;
pub mod time;
pub mod txn;
pub mod validate;
pub mod value;
pub mod version;
pub mod virtual_ip;
pub mod wan;

pub use check::{CheckDefinition, CheckStatus, CheckType, HealthCheck, ServiceCheckRef};
pub use cidr::Cidr;
pub use coordinate::{Coordinate, NodeCoordinate};
pub use duration::GoDuration;
pub use error::{Error, ErrorKind, Result};
pub use kv::{DirEntry, KvOp, KvRequest};
pub use node::{DeregisterRequest, Locality, Node, RegisterRequest};
pub use prepared_query::{PreparedQuery, PreparedQueryOp, PreparedQueryRequest};
pub use query::{QueryMeta, QueryOptions, QuerySource};
pub use quote::{PATH_SEGMENT, go_quote};
pub use service::{CheckServiceNode, NodeService, ServiceAddress, ServiceKind, ServiceNode, Weights};
pub use session::{Session, SessionBehavior, SessionOp, SessionRequest};
pub use sparse_box::SparseBox;
pub use system::{SystemMetadataEntry, SystemMetadataOp, SystemMetadataRequest, TombstoneRequest};
pub use time::Timestamp;
pub use value::{Blob, StringMap};

/// A raft log index; 0 means "never".
pub type Index = u64;
