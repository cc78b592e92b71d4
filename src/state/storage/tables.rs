//! All tables of one version of the state, and the writer that changes them.

use crate::query::Query;
use crate::storage::index::{Indexes, Table};
use crate::storage::key::Key;
use crate::storage::radix::{Slot, Tree};
use crate::storage::watch::{Space, Touched};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use tribune_types::federation::FederationState;
use tribune_types::operator::AutopilotConfig;
use tribune_types::overview::ServerSummary;
use tribune_types::{
    DirEntry, GoDuration, HealthCheck, Index, Node, NodeCoordinate, NodeService, Session, SystemMetadataEntry,
    Timestamp,
};

/// Rows under a key made by [`crate::storage::key::join`].
pub type Rows<T> = Tree<Slot<T>>;

/// One version of the state. Cloning it shares every table (`spec/semantics.md` 1.2).
#[derive(Clone, Default)]
pub struct Tables {
    /// Highest applied raft index.
    pub last_index: Index,
    /// The index table.
    pub indexes: Indexes,
    /// Nodes by name.
    pub nodes: Rows<Arc<Node>>,
    /// Keys of `nodes` by node id without hyphens.
    pub nodes_by_id: Rows<Arc<[u8]>>,
    /// Instances by node, id.
    pub services: Rows<Arc<NodeService>>,
    /// Instances by service name, node, id.
    pub services_by_name: Rows<Arc<NodeService>>,
    /// Mesh-capable endpoints by the service they serve, node, id.
    pub services_by_connect: Rows<Arc<NodeService>>,
    /// Instances by kind, name, node, id.
    pub services_by_kind: Rows<Arc<NodeService>>,
    /// Proxies by upstream.
    pub proxies_by_upstream: Rows<crate::mesh::upstreams::UpstreamProxies>,
    /// Checks by node, id.
    pub checks: Rows<Arc<HealthCheck>>,
    /// Checks by node, service id (empty for node checks), id.
    pub checks_by_instance: Rows<Arc<HealthCheck>>,
    /// Checks by service name, node, id.
    pub checks_by_service: Rows<Arc<HealthCheck>>,
    /// Checks by status, node, id.
    pub checks_by_status: Rows<Arc<HealthCheck>>,
    /// Keys.
    pub kvs: Tree<Arc<DirEntry>>,
    /// Locked keys by session ID and verbatim key.
    pub kvs_by_session: Rows<()>,
    /// Index of the deletion by key.
    pub tombstones: Rows<Index>,
    /// Sessions by id.
    pub sessions: Rows<Arc<Session>>,
    /// Sessions by node, id.
    pub sessions_by_node: Rows<Arc<Session>>,
    /// Sessions by node, check id, session id.
    pub sessions_by_check: Rows<Arc<Session>>,
    /// Prepared queries by id.
    pub queries: Rows<Arc<Query>>,
    /// Prepared queries by name.
    pub queries_by_name: Rows<Arc<Query>>,
    /// Templates by lowercased name prefix, without a terminator.
    pub query_templates: Rows<Arc<Query>>,
    /// Prepared queries by session, id.
    pub queries_by_session: Rows<Arc<Query>>,
    /// Coordinates by node, segment.
    pub coordinates: Rows<NodeCoordinate>,
    /// Autopilot settings.
    pub autopilot: Option<Arc<AutopilotConfig>>,
    /// The servers' health summary.
    pub servers: Option<Arc<ServerSummary>>,
    /// The cluster version and the results of replica checks.
    pub cluster: crate::cluster::ClusterTables,
    /// The ACL tables.
    pub acl: crate::acl::AclTables,
    /// The CA tables.
    pub ca: crate::mesh::ca::CaTables,
    /// Virtual IPs of services.
    pub virtual_ips: crate::mesh::virtual_ips::VirtualIps,
    /// Config entries.
    pub entries: crate::mesh::config_entries::EntryTables,
    /// Cluster peerings and imported services.
    pub peerings: crate::mesh::peerings::PeeringTables,
    /// Federation states by datacenter.
    pub federation: Rows<Arc<FederationState>>,
    /// System metadata by key.
    pub system_metadata: Rows<Arc<SystemMetadataEntry>>,
    /// Snapshot records of types without a table, by type, in their order.
    pub opaque: Arc<BTreeMap<u8, Vec<Bytes>>>,
    /// Running counts.
    pub usage: crate::catalog::usage::Counts,
}

/// Applies commands to a private copy of the tables and notes what they touch.
#[derive(Default)]
pub struct Writer {
    /// The copy.
    pub tables: Tables,
    /// Raft index of the command being applied.
    pub index: Index,
    /// When the leader proposed the command; zero for commands without a timestamp.
    pub time: Timestamp,
    /// What changed so far.
    pub touched: Touched,
    /// The peer whose catalog `tables` currently holds; empty for the local cluster.
    pub peer: String,
    /// Lock delays of keys whose session ended.
    pub delays: Vec<(Arc<DirEntry>, GoDuration)>,
    /// The state at the last replica check among the commands.
    pub checkpoint: Option<crate::Checkpoint>,
}

impl Writer {
    /// Creates a writer on top of `tables`.
    pub fn new(tables: Tables) -> Writer {
        let (index, time, touched, peer, delays, checkpoint) = Default::default();
        Writer { tables, index, time, touched, peer, delays, checkpoint }
    }

    /// Advances a table's index and marks it as touched.
    pub fn bump_table(&mut self, table: Table) {
        self.tables.indexes.set_table(table, self.index);
        self.touched.table(table);
    }

    /// Advances a named index and marks it as touched.
    pub fn bump_named(&mut self, space: Space, prefix: &str, name: &str) {
        let name = crate::storage::key::lower(name);
        self.tables.indexes.set_named(&index_name(prefix, &name), self.index);
        self.touched.name(space, name.as_bytes());
    }

    /// Removes a named index and marks it as touched.
    pub fn drop_named(&mut self, space: Space, prefix: &str, name: &str) {
        let name = crate::storage::key::lower(name);
        self.tables.indexes.remove_named(&index_name(prefix, &name));
        self.touched.name(space, name.as_bytes());
    }

    /// Marks an object that has no index of its own as touched.
    pub fn touch(&mut self, space: Space, name: &str) {
        self.touched.name(space, crate::storage::key::lower(name).as_bytes());
    }
}

/// Builds an index table key such as `service.web`. `name` must already be lowercase.
pub fn index_name(prefix: &str, name: &str) -> Key {
    let mut key = Key::from_slice(prefix.as_bytes());
    key.extend_from_slice(name.as_bytes());
    key
}
