//! Requests and replies of the read endpoints, named as on the wire (`spec/rpc.md` 10).

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use tribune_types::coordinate::NodeCoordinate;
use tribune_types::kv::KeyDescription;
use tribune_types::name::folded;
use tribune_types::node::NodeInfo;
use tribune_types::operator::AutopilotSetRequest;
use tribune_types::secret::hidden;
use tribune_types::service::ServiceTags;
use tribune_types::{
    CheckServiceNode, DirEntry, Error, HealthCheck, Index, Node, NodeService, QueryMeta, QueryOptions, QuerySource,
    Result, ServiceNode, Session,
};

/// The fields that blocking queries and request forwarding need from every request.
pub trait Request {
    /// Returns the target datacenter; empty means the local one.
    fn datacenter(&self) -> &str;
    /// Returns the caller's ACL token.
    fn token(&self) -> &str;
    /// Returns the token mutably, or `None` if the request has no such field.
    fn token_mut(&mut self) -> Option<&mut String> {
        None
    }
    /// Returns the query options of a read, or `None` for a write.
    fn query(&self) -> Option<&QueryOptions> {
        None
    }
    /// Returns the target datacenter mutably, or `None` if the request has no such field.
    fn datacenter_mut(&mut self) -> Option<&mut String> {
        None
    }
}

/// A read request, which has [`QueryOptions`].
pub trait ReadRequest: Request {
    /// Returns the query options.
    fn options(&self) -> &QueryOptions;
    /// Returns the query options mutably.
    fn options_mut(&mut self) -> &mut QueryOptions;
}

/// A read reply, which has [`QueryMeta`].
pub trait ReadReply {
    /// Returns the query metadata.
    fn meta(&self) -> &QueryMeta;
    /// Returns the query metadata mutably.
    fn meta_mut(&mut self) -> &mut QueryMeta;
}

/// Implements `Request` and `ReadRequest` for types with `datacenter` and `query` fields.
#[macro_export]
macro_rules! reads {
    ($($name:ident)*) => {$(
        impl $crate::requests::Request for $name {
            fn datacenter(&self) -> &str { &self.datacenter }
            fn datacenter_mut(&mut self) -> Option<&mut String> { Some(&mut self.datacenter) }
            fn token(&self) -> &str { &self.query.token }
            fn token_mut(&mut self) -> Option<&mut String> { Some(&mut self.query.token) }
            fn query(&self) -> Option<&::tribune_types::QueryOptions> { Some(&self.query) }
        }
        impl $crate::requests::ReadRequest for $name {
            fn options(&self) -> &::tribune_types::QueryOptions { &self.query }
            fn options_mut(&mut self) -> &mut ::tribune_types::QueryOptions { &mut self.query }
        }
    )*};
}
pub use reads;

/// Implements `Request` for types with `datacenter` and `token` fields.
#[macro_export]
macro_rules! writes {
    ($($name:path),* $(,)?) => {$(
        impl $crate::requests::Request for $name {
            fn datacenter(&self) -> &str { &self.datacenter }
            fn datacenter_mut(&mut self) -> Option<&mut String> { Some(&mut self.datacenter) }
            fn token(&self) -> &str { &self.token }
            fn token_mut(&mut self) -> Option<&mut String> { Some(&mut self.token) }
        }
    )*};
}
pub use writes;

/// Implements `ReadReply` for types with a `meta` field.
#[macro_export]
macro_rules! read_replies {
    ($($name:ident)*) => {$(
        impl $crate::requests::ReadReply for $name {
            fn meta(&self) -> &::tribune_types::QueryMeta { &self.meta }
            fn meta_mut(&mut self) -> &mut ::tribune_types::QueryMeta { &mut self.meta }
        }
    )*};
}
pub use read_replies;

macro_rules! read_requests {
    ($($(#[$doc:meta])* $name:ident { $($(#[$fdoc:meta])* $field:ident : $ty:ty),* $(,)? })*) => {$(
        $(#[$doc])*
        #[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[serde(rename_all = "PascalCase", default)]
        pub struct $name {
            /// Target datacenter.
            pub datacenter: String,
            $($(#[$fdoc])* pub $field: $ty,)*
            /// Options.
            #[serde(flatten)]
            pub query: QueryOptions,
        }
        crate::requests::reads!($name);
    )*};
}

read_requests! {
    /// A read about a whole datacenter.
    DcRequest {
        /// Only nodes with this metadata.
        node_meta_filters: BTreeMap<String, String>,
        /// Where the request comes from.
        source: QuerySource,
        /// Peer; empty for local rows.
        peer_name: String,
    }
    /// A read about a service.
    ServiceRequest {
        /// Only nodes with this metadata.
        node_meta_filters: BTreeMap<String, String>,
        /// Service name.
        service_name: String,
        /// Only instances with all these tags.
        service_tags: Vec<String>,
        /// Legacy single tag, used by DNS and older clients.
        service_tag: String,
        /// Legacy address filter, used by DNS.
        service_address: String,
        /// Whether to filter by `service_tags`.
        tag_filter: bool,
        /// Mesh-capable endpoints instead.
        connect: bool,
        /// Ingress gateways instead.
        ingress: bool,
        /// Merges central configuration into proxies.
        merge_central_config: bool,
        /// Kind of service, for dumps.
        service_kind: String,
        /// Which instances: 0 all, 1 without critical ones, 2 only passing ones.
        health_filter_type: i64,
        /// Where the request comes from.
        source: QuerySource,
        /// Peer; empty for local rows.
        peer_name: String,
    }
    /// A read about a node.
    NodeRequest {
        /// Node name, or id prefix where the endpoint allows it.
        node: String,
        /// Merges central configuration into proxies.
        merge_central_config: bool,
        /// Where the request comes from.
        source: QuerySource,
        /// Peer; empty for local rows.
        peer_name: String,
    }
    /// Lists the checks in a state.
    StateRequest {
        /// Only nodes with this metadata.
        node_meta_filters: BTreeMap<String, String>,
        /// `any`, `passing`, `warning`, `critical`.
        state: String,
        /// Where the request comes from.
        source: QuerySource,
        /// Peer; empty for local rows.
        peer_name: String,
    }
    /// Reads a key or a prefix.
    KeyRequest {
        /// Key or prefix.
        key: String,
    }
    /// Lists the key names under a prefix.
    KeyListRequest {
        /// Prefix.
        prefix: String,
        /// Truncates names after the first occurrence of this separator.
        seperator: String,
    }
    /// Describes the keys under a prefix without their values. Specific to Tribune.
    KeyDescribeRequest {
        /// Prefix.
        prefix: String,
        /// Groups keys that are equal up to the first occurrence of this separator.
        separator: String,
        /// Lists only the keys that this session holds, without grouping.
        session: String,
    }
    /// Searches the key names under a prefix. Specific to Tribune.
    KeySearchRequest {
        /// Prefix.
        prefix: String,
        /// Whitespace-separated search terms that a name must contain.
        contains: String,
        /// Truncates names after the first occurrence of this separator.
        separator: String,
    }
    /// Reads when checks last changed status: those of a node, or else those that determine a
    /// service's health. Specific to Tribune.
    CheckTimesRequest {
        /// The node.
        node: String,
        /// The service.
        service_name: String,
    }
    /// A read about a session.
    SessionSpecificRequest {
        /// Session id.
        #[serde(rename = "SessionID")]
        session_id: String,
        /// Legacy name of `session_id`, used if that is empty.
        session: String,
    }
    /// Dump of service instances, all or of one kind.
    ServiceDumpRequest {
        /// Kind.
        service_kind: String,
        /// Whether to filter by `service_kind`.
        use_service_kind: bool,
        /// Peer; empty for local rows.
        peer_name: String,
    }
}
pub(crate) use read_requests;

/// Maximum length of a key search string, in bytes.
const MAX_SEARCH_BYTES: usize = 256;

/// Maximum number of search terms.
const MAX_SEARCH_TERMS: usize = 8;

impl KeySearchRequest {
    /// Returns the lowercased terms that a name must contain.
    ///
    /// # Errors
    /// Returns a 400 error if the search string is empty, too long or has too many terms.
    pub fn terms(&self) -> Result<Vec<String>> {
        if self.contains.len() > MAX_SEARCH_BYTES {
            return Err(Error::bad_request(format!("Invalid contains: longer than {MAX_SEARCH_BYTES} bytes")));
        }
        let terms: Vec<String> = folded(&self.contains).split_whitespace().map(str::to_owned).collect();
        if terms.is_empty() {
            return Err(Error::bad_request("Invalid contains: the search string is empty"));
        }
        if terms.len() > MAX_SEARCH_TERMS {
            return Err(Error::bad_request(format!("Invalid contains: more than {MAX_SEARCH_TERMS} words")));
        }
        Ok(terms)
    }
}

impl SessionSpecificRequest {
    /// Returns the session ID from either the current or the legacy field.
    pub fn id(&self) -> &str {
        if self.session_id.is_empty() { &self.session } else { &self.session_id }
    }
}

/// Declares read reply structs: the given fields plus flattened query metadata.
#[macro_export]
macro_rules! replies {
    ($($(#[$doc:meta])* $name:ident { $($(#[$field_doc:meta])* $field:ident: $type:ty),* $(,)? })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
        #[serde(rename_all = "PascalCase", default)]
        pub struct $name {
            $($(#[$field_doc])* pub $field: $type,)*
            /// Query metadata.
            #[serde(flatten)]
            pub meta: ::tribune_types::QueryMeta,
        }
        $crate::requests::read_replies!($name);
    )*};
}
pub use replies;

/// A node with its instances by id.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeServices {
    /// The node.
    pub node: Option<Arc<Node>>,
    /// Its instances by id.
    pub services: Option<BTreeMap<String, Arc<NodeService>>>,
}

/// A node with its instances in a list.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeServiceList {
    /// The node.
    pub node: Option<Arc<Node>>,
    /// Its instances.
    pub services: Option<Vec<Arc<NodeService>>>,
}

replies! {
    /// Nodes.
    IndexedNodes {
        /// The nodes.
        nodes: Vec<Arc<Node>>,
    }
    /// Service names with tags.
    IndexedServices {
        /// Tags by service name.
        services: ServiceTags,
    }
    /// Instances with nodes.
    IndexedServiceNodes {
        /// The instances.
        service_nodes: Vec<ServiceNode>,
    }
    /// A node with its instances.
    IndexedNodeServices {
        /// Null for an unknown node.
        node_services: Option<NodeServices>,
    }
    /// A node with its instances in a list.
    IndexedNodeServiceList {
        /// The list.
        node_services: NodeServiceList,
    }
    /// Checks.
    IndexedHealthChecks {
        /// The checks.
        health_checks: Vec<Arc<HealthCheck>>,
    }
    /// Instances with nodes and checks.
    IndexedCheckServiceNodes {
        /// The instances.
        nodes: Vec<CheckServiceNode>,
    }
    /// Entries; null for an absent key.
    IndexedDirEntries {
        /// The entries.
        entries: Option<Vec<Arc<DirEntry>>>,
    }
    /// Key names.
    IndexedKeyList {
        /// The names.
        keys: Vec<String>,
    }
    /// Keys without their values.
    IndexedKeyDescriptions {
        /// The keys and directories.
        keys: Vec<KeyDescription>,
    }
    /// Sessions.
    IndexedSessions {
        /// The sessions.
        sessions: Vec<Arc<Session>>,
    }
    /// Coordinates.
    IndexedCoordinates {
        /// The coordinates.
        coordinates: Vec<NodeCoordinate>,
    }
    /// Nodes with their services and checks.
    IndexedNodeDump {
        /// The nodes.
        dump: Vec<NodeInfo>,
        /// Nodes imported from peers.
        imported_dump: Vec<NodeInfo>,
    }
}

/// Stores a node's coordinate.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CoordinateUpdateRequest {
    /// Target datacenter.
    pub datacenter: String,
    /// The row.
    #[serde(flatten)]
    pub update: NodeCoordinate,
    /// The caller's ACL token.
    #[debug("{}", hidden(token))]
    pub token: String,
}

/// Removes a server from the raft configuration, by id or by address.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RaftRemovePeerRequest {
    /// Target datacenter.
    pub datacenter: String,
    /// `ip:port`, or empty.
    pub address: String,
    /// Node id, or empty.
    #[serde(rename = "ID")]
    pub id: String,
    /// The caller's ACL token.
    #[debug("{}", hidden(token))]
    pub token: String,
}

/// Transfers Raft leadership to a given server, or to the most up-to-date one. Consul offers this
/// over gRPC instead of net/rpc.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TransferLeaderRequest {
    /// Target datacenter.
    pub datacenter: String,
    /// Node id, or empty.
    #[serde(rename = "ID")]
    pub id: String,
    /// The caller's ACL token.
    #[debug("{}", hidden(token))]
    pub token: String,
}

writes!(
    tribune_types::RegisterRequest,
    tribune_types::DeregisterRequest,
    tribune_types::KvRequest,
    tribune_types::SessionRequest,
    tribune_types::txn::TxnRequest,
    CoordinateUpdateRequest,
    AutopilotSetRequest,
    RaftRemovePeerRequest,
    TransferLeaderRequest,
);

impl Request for tribune_types::txn::TxnReadRequest {
    fn datacenter(&self) -> &str {
        &self.datacenter
    }
    fn datacenter_mut(&mut self) -> Option<&mut String> {
        Some(&mut self.datacenter)
    }
    fn token(&self) -> &str {
        &self.query.token
    }
    fn token_mut(&mut self) -> Option<&mut String> {
        Some(&mut self.query.token)
    }
    fn query(&self) -> Option<&QueryOptions> {
        Some(&self.query)
    }
}

/// Returns an index as the HTTP API reports it: at least 1.
pub fn reported_index(index: Index) -> Index {
    index.max(1)
}
