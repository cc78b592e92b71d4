//! Discovery chains: the routing graph of a service, compiled from its config entries
//! (`spec/mesh.md` 10).
//!
//! A router node points to splitters and resolvers, and a splitter to resolvers. A resolver names a
//! primary target and its failover targets.

mod compile;
#[cfg(test)]
mod tests;

pub(crate) use compile::{Budget, compile_within};
pub use compile::{ChainError, Request, compile};

use crate::DecodeError;
use crate::decode::coerce_known;
use crate::entries::defaults::{FailoverPolicy, PrioritizeByLocality};
use crate::entries::parts::{EnvoyExtension, Meta};
use crate::entries::resolver::{LoadBalancer, Subset};
use crate::entries::routing::{Route, Split, Weight};
use crate::shape::{Nanos, Shaped, records};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use tribune_messages::requests::replies;
use tribune_types::GoDuration;
use tribune_types::service::{MeshGateway, TransparentProxy};

records! {
    /// A compiled discovery chain.
    Chain {
        /// Name of the service.
        "ServiceName" => service_name: String, always;
        /// Always `default`.
        "Namespace" => namespace: String, always;
        /// Always `default`.
        "Partition" => partition: String, always;
        /// Datacenter in which the chain was evaluated.
        "Datacenter" => datacenter: String, always;
        /// Hash of the overrides that affected the chain; empty if none did.
        "CustomizationHash" => customization_hash: String;
        /// Whether the chain resolves directly to the service, with no customization.
        "Default" => default: bool;
        /// Protocol shared by all services in the chain.
        "Protocol" => protocol: String;
        /// Metadata from the `service-defaults` entry.
        "ServiceMeta" => service_meta: Meta;
        /// Envoy extensions from the proxy and service defaults.
        "EnvoyExtensions" => envoy_extensions: Vec<EnvoyExtension>;
        /// Key of the first node.
        "StartNode" => start_node: String;
        /// Nodes by `<type>:<name>`.
        "Nodes" => nodes: BTreeMap<String, Node>;
        /// Targets by id.
        "Targets" => targets: BTreeMap<String, Target>;
        /// Virtual IPs assigned by the servers.
        "AutoVirtualIPs" => auto_virtual_ips: Option<Vec<String>>, always;
        /// Manually assigned virtual IPs.
        "ManualVirtualIPs" => manual_virtual_ips: Option<Vec<String>>, always;
    }

    /// A node: a router, a splitter or a resolver.
    Node {
        /// `router`, `splitter` or `resolver`.
        "Type" => kind: String, always;
        /// The name of a service or the ID of a target.
        "Name" => name: String, always;
        /// Routes of a router. The first match wins.
        "Routes" => routes: Vec<ChainRoute>;
        /// Splits of a splitter.
        "Splits" => splits: Vec<ChainSplit>;
        /// Settings of a resolver.
        "Resolver" => resolver: Option<Resolved>;
        /// Load balancing policy.
        "LoadBalancer" => load_balancer: Option<LoadBalancer>;
    }

    /// A route of a router node.
    ChainRoute {
        /// The route as written in the config entry.
        "Definition" => definition: Option<Route>;
        /// Key of the node that receives matching requests.
        "NextNode" => next_node: String;
    }

    /// A split of a splitter node.
    ChainSplit {
        /// The split as written in the config entry.
        "Definition" => definition: Option<Split>;
        /// Percentage of requests.
        "Weight" => weight: Weight;
        /// Key of the node that receives them.
        "NextNode" => next_node: String;
    }

    /// The settings of a resolver node.
    Resolved {
        /// Timeout for establishing a connection.
        "ConnectTimeout" => connect_timeout: GoDuration;
        /// Whether the resolver has only default settings.
        "Default" => default: bool;
        /// Timeout for receiving a response.
        "RequestTimeout" => request_timeout: Nanos;
        /// ID of the primary target.
        "Target" => target: String;
        /// Targets to use when the primary has no healthy instances.
        "Failover" => failover: Option<ChainFailover>;
    }

    /// The failover settings of a resolver node.
    ChainFailover {
        /// Target IDs in priority order.
        "Targets" => targets: Vec<String>;
        /// Consul Enterprise only.
        "Policy" => policy: Option<FailoverPolicy>;
        /// Consul Enterprise only.
        "Regions" => regions: Vec<String>;
    }

    /// A set of service instances in one datacenter or peer.
    Target {
        /// Timeout for establishing a connection.
        "ConnectTimeout" => connect_timeout: GoDuration;
        /// `[subset.]service.default.default.<datacenter>`.
        "ID" => id: String;
        /// Name of the service.
        "Service" => service: String;
        /// Name of the subset.
        "ServiceSubset" => service_subset: String;
        /// Always `default`.
        "Namespace" => namespace: String;
        /// Always `default`.
        "Partition" => partition: String;
        /// Datacenter of the instances; empty for an imported service.
        "Datacenter" => datacenter: String;
        /// Peer that the service is imported from.
        "Peer" => peer: String;
        /// Region and zone of the peer.
        "Locality" => locality: Option<Value>;
        /// Mesh gateway mode for reaching the target.
        "MeshGateway" => mesh_gateway: MeshGateway;
        /// Definition of the subset.
        "Subset" => subset: Subset;
        /// Whether instances are dialed directly.
        "TransparentProxy" => transparent_proxy: TransparentProxy;
        /// Whether the target is outside the mesh.
        "External" => external: bool;
        /// SNI name to send when connecting.
        "SNI" => sni: String;
        /// Name of the target in the mesh. Unlike `sni`, an external SNI does not change it.
        "Name" => name: String;
        /// Consul Enterprise only.
        "PrioritizeByLocality" => prioritize_by_locality: Option<PrioritizeByLocality>;
    }
}

records! {
    /// Overrides that a caller applies to the config entries.
    Overrides {
        /// Mesh gateway mode.
        "OverrideMeshGateway" => override_mesh_gateway: MeshGateway;
        /// Protocol of the chain.
        "OverrideProtocol" => override_protocol: String;
        /// Timeout for establishing a connection.
        "OverrideConnectTimeout" => override_connect_timeout: GoDuration;
    }
}

impl Overrides {
    /// Parses a request body, ignoring unknown keys.
    ///
    /// # Errors
    /// Returns an error if a value has the wrong type.
    pub fn read(raw: Value) -> Result<Overrides, DecodeError> {
        let (coerced, _) = coerce_known(raw, &Overrides::SHAPE)?;
        Ok(Overrides::deserialize(coerced)?)
    }
}

replies! {
    /// The response to a discovery chain query.
    DiscoveryChainResponse {
        /// The compiled chain.
        chain: Option<Chain>,
    }
}

impl Chain {
    /// Returns the targets in the chain's own datacenter. A mesh gateway that routes peer traffic
    /// by SNI cannot forward to any others.
    pub fn local_targets(&self) -> impl Iterator<Item = &Target> {
        let is_local = |target: &&Target| target.datacenter == self.datacenter && target.peer.is_empty();
        self.targets.values().filter(is_local)
    }
}

impl Node {
    /// Returns the key by which other nodes refer to this one.
    pub fn key(&self) -> String {
        format!("{}:{}", self.kind, self.name)
    }

    /// Returns the keys of the nodes that this one points to.
    pub fn next(&self) -> impl Iterator<Item = &String> {
        let routes = self.routes.iter().map(|route| &route.next_node);
        routes.chain(self.splits.iter().map(|split| &split.next_node))
    }
}
