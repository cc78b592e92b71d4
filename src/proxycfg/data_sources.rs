//! The data that a proxy's configuration depends on: each query and the type of its result.

use crate::budget::RouteBudget;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tribune_mesh::chain::Chain;
use tribune_mesh::entries::{JwtProvider, MeshDefaults, ProxyDefaults, ServiceDefaults, ServiceResolver};
use tribune_mesh::intention::Intention;
use tribune_mesh::{ConfigEntry, Kind};
use tribune_messages::ca::IndexedCaRoots;
use tribune_messages::mesh::MeshPeer;
use tribune_messages::prepared_query::PreparedQueryExecuteResponse;
use tribune_types::ca::IssuedCert;
use tribune_types::mesh::GatewayService;
use tribune_types::service::TERMINATING_GATEWAY;
use tribune_types::{CheckServiceNode, NodeService};

/// A query for the discovery chain of a service. Empty overrides have no effect.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChainKey {
    /// Name of the service.
    pub service: String,
    /// Datacenter to evaluate in; the agent's if empty.
    pub datacenter: String,
    /// Protocol override.
    pub protocol: String,
    /// Mesh gateway mode override.
    pub mesh_gateway: String,
    /// Connect timeout override, in milliseconds.
    pub connect_timeout_ms: i64,
}

/// A query for the leaf certificate that an ingress gateway presents to external clients. It is
/// also valid for all names under `ingress.`
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IngressLeafKey {
    /// Name of the gateway.
    pub service: String,
    /// Additional DNS names.
    pub hosts: Vec<String>,
}

/// A query for a config entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntryKey {
    /// Kind of the entry.
    pub kind: Kind,
    /// Name of the entry.
    pub name: String,
}

/// A query for the instances of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InstancesKey {
    /// Name of the service.
    pub service: String,
    /// Datacenter of the instances; the agent's if empty.
    pub datacenter: String,
    /// Peer that exports the service; empty for the local cluster.
    pub peer: String,
    /// Filter expression.
    pub filter: String,
}

impl InstancesKey {
    /// Returns the filter for mesh-capable instances. Terminating gateways always pass it, because
    /// they apply the subset filter themselves.
    pub fn filter_in_mesh(&self) -> String {
        if self.filter.is_empty() {
            return String::new();
        }
        format!("Service.Kind == \"{TERMINATING_GATEWAY}\" or ({})", self.filter)
    }
}

/// A query that executes a prepared query.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PreparedQueryKey {
    /// Name or ID of the prepared query.
    pub name: String,
    /// Datacenter to execute it in; the agent's if empty.
    pub datacenter: String,
}

/// A filter expression that selects mesh gateways in a service list.
pub const MESH_GATEWAY_FILTER: &str = "ServiceKind == \"mesh-gateway\"";

/// The reason why an input is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    /// The query has not returned yet.
    Pending,
    /// The query was rejected or failed.
    Unavailable,
}

/// The state of a query that has returned at least once.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// The latest result.
    Known(DataResult),
    /// The query has failed and has never succeeded.
    Unavailable,
}

/// The inputs of one computation. It records every query that the computation requests.
pub struct Inputs<'a> {
    results: &'a BTreeMap<DataQuery, Input>,
    requested: RefCell<BTreeSet<DataQuery>>,
    /// Memory used by the routes of this computation.
    pub(crate) routes: RefCell<RouteBudget>,
}

impl<'a> Inputs<'a> {
    /// Wraps the known results, with no query requested yet.
    pub fn new(results: &'a BTreeMap<DataQuery, Input>) -> Inputs<'a> {
        Inputs { results, requested: RefCell::default(), routes: RefCell::default() }
    }

    /// Returns the queries that were requested.
    pub fn requested(self) -> BTreeSet<DataQuery> {
        self.requested.into_inner()
    }

    /// Returns a config entry as its concrete type.
    ///
    /// # Errors
    /// Returns an error if the entry is not known.
    pub fn typed_entry<T>(
        &self,
        kind: Kind,
        name: &str,
        typed: fn(&'a ConfigEntry) -> Option<&'a T>,
    ) -> Result<&'a T, Missing> {
        typed(self.entry(EntryKey { kind, name: name.to_owned() })?).ok_or(Missing::Unavailable)
    }

    fn find(&self, query: DataQuery) -> Result<&'a DataResult, Missing> {
        let input = self.results.get(&query);
        self.requested.borrow_mut().insert(query);
        match input {
            Some(Input::Known(result)) => Ok(result),
            Some(Input::Unavailable) => Err(Missing::Unavailable),
            None => Err(Missing::Pending),
        }
    }
}

impl DataQuery {
    /// Returns whether the result may depend on another datacenter, which can be down for a long
    /// time.
    pub(crate) fn is_remote(&self) -> bool {
        match self {
            DataQuery::Instances(key) | DataQuery::Members(key) => !key.datacenter.is_empty(),
            DataQuery::MeshGateways(datacenter) => !datacenter.is_empty(),
            // A prepared query can fail over to other datacenters.
            DataQuery::Query(_) => true,
            _ => false,
        }
    }
}

macro_rules! data_queries {
    ($($(#[$doc:meta])* $name:ident($about:ty) => $reply:ty, $get:ident;)*) => {
        /// A query for data that a proxy depends on.
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum DataQuery {
            $($(#[$doc])* $name($about),)*
        }

        /// The result of the [`DataQuery`] variant with the same name.
        #[derive(Clone, Debug, PartialEq)]
        pub enum DataResult {
            $($(#[$doc])* $name(Arc<$reply>),)*
        }

        impl<'a> Inputs<'a> {
            $(
                $(#[$doc])*
                ///
                /// # Errors
                /// Returns an error if the result is not known.
                pub fn $get(&self, about: $about) -> Result<&'a $reply, Missing> {
                    match self.find(DataQuery::$name(about))? {
                        DataResult::$name(reply) => Ok(reply),
                        _ => Err(Missing::Unavailable),
                    }
                }
            )*
        }
    };
}

data_queries! {
    /// The registration of a proxy, by ID.
    Registration(String) => NodeService, registration;
    /// The CA roots.
    Roots(()) => IndexedCaRoots, roots;
    /// The leaf certificate of a service.
    Leaf(String) => IssuedCert, leaf;
    /// The leaf certificate that an ingress gateway presents to external clients.
    IngressLeaf(IngressLeafKey) => IssuedCert, ingress_leaf;
    /// The intentions that match a destination, in precedence order.
    Intentions(String) => Vec<Intention>, intentions;
    /// The intentions that match a source, in precedence order.
    IntentionsOf(String) => Vec<Intention>, intentions_of;
    /// Whether the default policy allows traffic to a service that matches no intention.
    OpenByDefault(String) => bool, open_by_default;
    /// The `proxy-defaults` entry.
    ProxyDefaults(()) => ProxyDefaults, proxy_defaults;
    /// The `service-defaults` entry of a service.
    ServiceDefaults(String) => ServiceDefaults, service_defaults;
    /// All `service-resolver` entries.
    Resolvers(()) => Vec<ServiceResolver>, resolvers;
    /// A config entry, or an empty one if it does not exist.
    Entry(EntryKey) => ConfigEntry, entry;
    /// The services of a gateway.
    GatewayServices(String) => Vec<GatewayService>, gateway_services;
    /// A `jwt-provider` entry.
    JwtProvider(String) => JwtProvider, jwt_provider;
    /// The `mesh` entry.
    MeshDefaults(()) => MeshDefaults, mesh_defaults;
    /// The discovery chain of a service.
    Chain(ChainKey) => Chain, chain;
    /// The mesh-capable instances of a service: its proxies, or itself if it is Connect-native.
    Instances(InstancesKey) => Vec<CheckServiceNode>, instances;
    /// The instances of a service itself, as opposed to its proxies.
    Members(InstancesKey) => Vec<CheckServiceNode>, members;
    /// The service names of the mesh gateways in a datacenter; the agent's if empty.
    MeshGateways(String) => Vec<String>, mesh_gateways;
    /// The names of all datacenters.
    Datacenters(()) => Vec<String>, datacenters;
    /// The result of a prepared query.
    Query(PreparedQueryKey) => PreparedQueryExecuteResponse, query;
    /// The names of all local services, or of those imported from a peer.
    Services(String) => Vec<String>, services;
    /// The cluster peers.
    Peers(()) => Vec<MeshPeer>, peers;
    /// The DNS domain, without a trailing dot.
    Domain(()) => String, domain;
    /// The mesh gateways of each datacenter, from the federation states.
    FederatedGateways(()) => BTreeMap<String, Vec<CheckServiceNode>>, federated_gateways;
}
