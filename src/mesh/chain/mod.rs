//! Discovery chains: where requests for a service go, compiled from all entries that have a say (`spec/mesh.md` 10).
//!
//! A chain is a graph. A router leads to splitters and resolvers, a splitter to resolvers, a resolver names the target that
//! answers and those that answer in its place.

mod compile;
#[cfg(test)]
mod tests;

pub(crate) use compile::{Budget, compile_within};
pub use compile::{Request, compile};

use crate::decode::fit_known;
use crate::entries::defaults::{FailoverPolicy, PrioritizeByLocality};
use crate::entries::parts::{EnvoyExtension, Meta};
use crate::entries::resolver::{LoadBalancer, Subset};
use crate::entries::routing::{Route, Split, Weight};
use crate::shape::{Nanos, Shaped, records};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use tribune_types::GoDuration;
use tribune_types::requests::replies;
use tribune_types::service::{MeshGateway, TransparentProxy};

records! {
    /// A compiled chain.
    Chain {
        /// The service.
        "ServiceName" => service_name: String, always;
        /// `default`.
        "Namespace" => namespace: String, always;
        /// `default`.
        "Partition" => partition: String, always;
        /// Where requests come from.
        "Datacenter" => datacenter: String, always;
        /// Names what the caller had changed; empty when nothing was.
        "CustomizationHash" => customization_hash: String;
        /// Instances of the service answer, and nothing else is said.
        "Default" => default: bool;
        /// Protocol of all services in it.
        "Protocol" => protocol: String;
        /// Metadata of the service's defaults.
        "ServiceMeta" => service_meta: Meta;
        /// Additions to what proxies are told.
        "EnvoyExtensions" => envoy_extensions: Vec<EnvoyExtension>;
        /// The node that requests come to first.
        "StartNode" => start_node: String;
        /// Nodes by `<type>:<name>`.
        "Nodes" => nodes: BTreeMap<String, Node>;
        /// Targets by id.
        "Targets" => targets: BTreeMap<String, Target>;
        /// Virtual addresses that the servers gave.
        "AutoVirtualIPs" => auto_virtual_ips: Option<Vec<String>>, always;
        /// Virtual addresses that others gave.
        "ManualVirtualIPs" => manual_virtual_ips: Option<Vec<String>>, always;
    }

    /// A node: a router, a splitter or a resolver.
    Node {
        /// `router`, `splitter` or `resolver`.
        "Type" => kind: String, always;
        /// Its name: that of a service or the id of a target.
        "Name" => name: String, always;
        /// Ways of a router; the first one that matches counts.
        "Routes" => routes: Vec<ChainRoute>;
        /// Parts of a splitter.
        "Splits" => splits: Vec<ChainSplit>;
        /// What a resolver comes to.
        "Resolver" => resolver: Option<Resolved>;
        /// How an instance is chosen.
        "LoadBalancer" => load_balancer: Option<LoadBalancer>;
    }

    /// A way of a router.
    ChainRoute {
        /// As it was written.
        "Definition" => definition: Option<Route>;
        /// Where it leads.
        "NextNode" => next_node: String;
    }

    /// A part of a splitter.
    ChainSplit {
        /// As it was written.
        "Definition" => definition: Option<Split>;
        /// Per cent of the requests.
        "Weight" => weight: Weight;
        /// Where they go.
        "NextNode" => next_node: String;
    }

    /// What a resolver comes to.
    Resolved {
        /// How long a connection may take.
        "ConnectTimeout" => connect_timeout: GoDuration;
        /// No entry says anything.
        "Default" => default: bool;
        /// How long an answer may take.
        "RequestTimeout" => request_timeout: Nanos;
        /// Who answers.
        "Target" => target: String;
        /// Who answers while nobody there can.
        "Failover" => failover: Option<ChainFailover>;
    }

    /// Who answers while nobody else can.
    ChainFailover {
        /// Targets in their order.
        "Targets" => targets: Vec<String>;
        /// Enterprise.
        "Policy" => policy: Option<FailoverPolicy>;
        /// Enterprise.
        "Regions" => regions: Vec<String>;
    }

    /// Some instances of a service somewhere.
    Target {
        /// How long a connection may take.
        "ConnectTimeout" => connect_timeout: GoDuration;
        /// `[subset.]service.default.default.<datacenter>`.
        "ID" => id: String;
        /// The service.
        "Service" => service: String;
        /// A subset of it.
        "ServiceSubset" => service_subset: String;
        /// `default`.
        "Namespace" => namespace: String;
        /// `default`.
        "Partition" => partition: String;
        /// Where it is; empty for a peer's.
        "Datacenter" => datacenter: String;
        /// The peer that it comes from.
        "Peer" => peer: String;
        /// Region and zone of the peer.
        "Locality" => locality: Option<Value>;
        /// How traffic gets there.
        "MeshGateway" => mesh_gateway: MeshGateway;
        /// What holds for its instances.
        "Subset" => subset: Subset;
        /// Whether instances are dialed directly.
        "TransparentProxy" => transparent_proxy: TransparentProxy;
        /// It is outside of the mesh.
        "External" => external: bool;
        /// Name for which it is asked.
        "SNI" => sni: String;
        /// Its name in the mesh, whatever it is asked for.
        "Name" => name: String;
        /// Enterprise.
        "PrioritizeByLocality" => prioritize_by_locality: Option<PrioritizeByLocality>;
    }
}

records! {
    /// What a caller wants to be different from what entries say.
    Overrides {
        /// How traffic leaves the datacenter.
        "OverrideMeshGateway" => override_mesh_gateway: MeshGateway;
        /// Protocol of the chain.
        "OverrideProtocol" => override_protocol: String;
        /// How long a connection may take.
        "OverrideConnectTimeout" => override_connect_timeout: GoDuration;
    }
}

impl Overrides {
    /// Reads a body; unknown keys are passed over.
    ///
    /// # Errors
    /// Values of the wrong type.
    pub fn read(raw: Value) -> Result<Overrides, String> {
        let (fitted, _) = fit_known(raw, &Overrides::SHAPE)?;
        Overrides::deserialize(fitted).map_err(|error| error.to_string())
    }
}

replies! {
    /// A compiled chain.
    DiscoveryChainResponse {
        /// The chain.
        chain: Option<Chain>,
    }
}

impl Chain {
    /// The targets in the datacenter where requests come from. Connections for others cannot be passed on by who sees only their names: a
    /// gateway for peers.
    pub fn near_targets(&self) -> impl Iterator<Item = &Target> {
        let is_near = |target: &&Target| target.datacenter == self.datacenter && target.peer.is_empty();
        self.targets.values().filter(is_near)
    }
}

impl Node {
    /// What other nodes call it.
    pub fn key(&self) -> String {
        format!("{}:{}", self.kind, self.name)
    }

    /// Keys of the nodes that it leads to.
    pub fn next(&self) -> impl Iterator<Item = &String> {
        let routes = self.routes.iter().map(|route| &route.next_node);
        routes.chain(self.splits.iter().map(|split| &split.next_node))
    }
}
