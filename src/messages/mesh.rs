//! Requests and replies for config entries, intentions and discovery chains (`spec/rpc.md` 10). The
//! entries themselves are defined in the `mesh` crate.

use crate::requests::{read_requests, replies};
use serde::{Deserialize, Serialize};
use tribune_codec::value::is_zero;
use tribune_types::mesh::{GatewayService, ServiceInfo, ServiceTopology};
use tribune_types::service::MeshGateway;
use tribune_types::virtual_ip::{PeeredServiceName, ServiceName};
use tribune_types::{CheckServiceNode, GoDuration, QueryOptions};

read_requests! {
    /// Reads one config entry, or lists those of a kind.
    ConfigEntryQuery {
        /// The kind; all when empty.
        kind: String,
        /// The name.
        name: String,
    }
    /// Lists all config entries.
    ConfigEntryListAllRequest {
        /// The kinds that the caller knows; those of Consul 1.8 when empty.
        kinds: Vec<String>,
    }
    /// Resolves the central configuration of a service or proxy.
    ServiceConfigRequest {
        /// The service.
        name: String,
        /// The mesh gateway setting from the registration.
        mesh_gateway: MeshGateway,
        /// The proxy mode from the registration.
        mode: String,
        /// The service's upstreams.
        upstream_service_names: Vec<PeeredServiceName>,
        /// The upstreams, as older callers send them.
        #[serde(rename = "UpstreamIDs")]
        upstream_ids: Vec<ServiceId>,
        /// The upstreams, as the oldest callers send them.
        upstreams: Vec<String>,
    }
    /// Compiles a discovery chain.
    DiscoveryChainRequest {
        /// The service.
        name: String,
        /// The datacenter to compile for; the local one if empty.
        evaluate_in_datacenter: String,
        /// Consul Enterprise only.
        evaluate_in_namespace: String,
        /// Consul Enterprise only.
        evaluate_in_partition: String,
        /// Overrides the mesh gateway setting of the config entries.
        override_mesh_gateway: MeshGateway,
        /// Overrides the protocol of the config entries.
        override_protocol: String,
        /// Overrides the connect timeout of the config entries.
        override_connect_timeout: GoDuration,
    }
    /// Gets, matches or checks intentions.
    IntentionQueryRequest {
        /// Gets the intention with this ID.
        #[serde(rename = "IntentionID")]
        intention_id: String,
        /// Lists the intentions that match these names.
        #[serde(rename = "Match")]
        matching: Option<IntentionQueryMatch>,
        /// Checks whether a connection between two services is allowed.
        check: Option<IntentionQueryCheck>,
        /// Gets the intention with exactly this source and destination.
        exact: Option<IntentionQueryExact>,
    }
    /// Lists all intentions.
    IntentionListRequest {
        /// Lists only legacy intentions that have not been migrated yet.
        legacy: bool,
    }
}

/// A service name, as Consul 1.9 to 1.13 sends it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceId {
    /// The name.
    #[serde(rename = "ID")]
    pub id: String,
}

impl ServiceConfigRequest {
    /// Returns the upstreams from all three versions of the field.
    pub fn all_upstreams(&self) -> Vec<PeeredServiceName> {
        let older = self.upstream_ids.iter().map(|service| &service.id).chain(&self.upstreams);
        let older = older.map(|name| PeeredServiceName::local(name));
        self.upstream_service_names.iter().cloned().chain(older).collect()
    }
}

/// The names to match intentions against.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IntentionQueryMatch {
    /// Which side to match: `source` or `destination`.
    #[serde(rename = "Type")]
    pub side: String,
    /// The names.
    pub entries: Vec<IntentionMatchEntry>,
    /// Consul Enterprise only.
    pub with_sameness_groups: bool,
}

impl IntentionQueryMatch {
    /// Builds a match for `names` on one side, `source` or `destination`.
    pub fn new(side: &str, names: impl IntoIterator<Item = String>) -> Self {
        // Consul servers before 1.9 require the default namespace to be explicit.
        let namespace = || "default".to_owned();
        let entry = |name| IntentionMatchEntry { name, namespace: namespace(), ..IntentionMatchEntry::default() };
        let entries = names.into_iter().map(entry).collect();
        IntentionQueryMatch { side: side.to_owned(), entries, ..IntentionQueryMatch::default() }
    }
}

/// One name to match intentions against.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IntentionMatchEntry {
    /// Consul Enterprise only.
    pub partition: String,
    /// Consul Enterprise only.
    pub namespace: String,
    /// The name.
    pub name: String,
}

/// A query for whether one service may call another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IntentionQueryCheck {
    /// Consul Enterprise only.
    #[serde(rename = "SourceNS")]
    pub source_ns: String,
    /// The source service.
    pub source_name: String,
    /// Consul Enterprise only.
    #[serde(rename = "DestinationNS")]
    pub destination_ns: String,
    /// The destination service.
    pub destination_name: String,
    /// Consul Enterprise only.
    pub source_partition: String,
    /// Consul Enterprise only.
    pub destination_partition: String,
    /// `consul`.
    pub source_type: String,
}

/// Identifies an intention by its exact source and destination.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IntentionQueryExact {
    /// Consul Enterprise only.
    #[serde(rename = "SourceNS")]
    pub source_ns: String,
    /// The source service.
    pub source_name: String,
    /// The peer that the source belongs to.
    pub source_peer: String,
    /// Consul Enterprise only.
    pub source_sameness_group: String,
    /// Consul Enterprise only.
    #[serde(rename = "DestinationNS")]
    pub destination_ns: String,
    /// The destination service.
    pub destination_name: String,
    /// Consul Enterprise only.
    pub source_partition: String,
    /// Consul Enterprise only.
    pub destination_partition: String,
}

/// An exported service and its consumers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ResolvedExport {
    /// The service.
    pub service: String,
    /// The peers that it is exported to.
    pub consumers: ExportConsumers,
}

/// The consumers of an exported service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ExportConsumers {
    /// Peer names.
    #[serde(skip_serializing_if = "is_zero")]
    pub peers: Vec<String>,
}

/// The information that local proxies need about a peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct MeshPeer {
    /// The peer name.
    pub name: String,
    /// The peer's trust domain, in lowercase.
    pub trust_domain: String,
    /// The peer's PEM-encoded CA roots.
    #[serde(rename = "RootPEMs")]
    pub root_pems: Vec<String>,
    /// Local services exported to the peer.
    pub exported: Vec<String>,
    /// Local services that the peer's traffic can reach: the exported ones and their discovery
    /// chain targets.
    pub reached: Vec<String>,
}

replies! {
    /// Services behind gateways.
    IndexedGatewayServices {
        /// The services.
        services: Vec<GatewayService>,
    }
    /// Instances behind a gateway.
    IndexedServiceDump {
        /// The instances.
        dump: Vec<ServiceInfo>,
    }
    /// Service instances and gateway links.
    IndexedNodesWithGateways {
        /// Instances imported from peers.
        imported_nodes: Vec<CheckServiceNode>,
        /// The instances.
        nodes: Vec<CheckServiceNode>,
        /// Services behind gateways.
        gateways: Vec<GatewayService>,
    }
    /// Names of services.
    IndexedServiceList {
        /// The names.
        services: Vec<ServiceName>,
    }
    /// The upstreams and downstreams of a service.
    IndexedServiceTopology {
        /// Whether ACLs filtered out part of the result.
        #[serde(rename = "FilteredByACLs")]
        filtered_by_acls: bool,
        /// The topology.
        service_topology: Option<ServiceTopology>,
    }
    /// The exported services.
    ResolvedExports {
        /// The services.
        services: Vec<ResolvedExport>,
    }
    /// The peers, sorted by name.
    IndexedMeshPeers {
        /// The peers.
        peers: Vec<MeshPeer>,
    }
}
