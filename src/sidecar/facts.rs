//! The data that a proxy's configuration depends on: each query and the type of its result.

use crate::budget::RouteBudget;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tribune_mesh::chain::Chain;
use tribune_mesh::entries::{JwtProvider, MeshDefaults, ProxyDefaults, ServiceDefaults, ServiceResolver};
use tribune_mesh::intention::Intention;
use tribune_mesh::{ConfigEntry, Kind};
use tribune_types::ca::{IndexedCaRoots, IssuedCert};
use tribune_types::mesh::{GatewayService, MeshPeer};
use tribune_types::prepared_query::PreparedQueryExecuteResponse;
use tribune_types::service::TERMINATING_GATEWAY;
use tribune_types::{CheckServiceNode, NodeService};

/// A query for the discovery chain of a service. Empty overrides have no effect.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChainOf {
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
pub struct LeafFor {
    /// Name of the gateway.
    pub service: String,
    /// Additional DNS names.
    pub hosts: Vec<String>,
}

/// A query for a config entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntryOf {
    /// Kind of the entry.
    pub kind: Kind,
    /// Name of the entry.
    pub name: String,
}

/// A query for the instances of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InstancesOf {
    /// Name of the service.
    pub service: String,
    /// Datacenter of the instances; the agent's if empty.
    pub datacenter: String,
    /// Peer that exports the service; empty for the local cluster.
    pub peer: String,
    /// Filter expression.
    pub filter: String,
}

impl InstancesOf {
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
pub struct QueryOf {
    /// Name or ID of the prepared query.
    pub name: String,
    /// Datacenter to execute it in; the agent's if empty.
    pub datacenter: String,
}

/// A filter expression that selects mesh gateways in a service list.
pub const ARE_MESH_GATEWAYS: &str = "ServiceKind == \"mesh-gateway\"";

/// The reason why an input is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    /// The query has not returned yet.
    Yet,
    /// The query was rejected or failed.
    Refused,
}

/// The state of a query that has returned at least once.
#[derive(Clone, Debug, PartialEq)]
pub enum Fact {
    /// The latest result.
    Known(Answer),
    /// The query has failed and has never succeeded.
    Refused,
}

/// The inputs of one computation. It records every query that the computation requests.
pub struct Facts<'a> {
    known: &'a BTreeMap<Question, Fact>,
    asked: RefCell<BTreeSet<Question>>,
    /// Memory used by the routes of this computation.
    pub(crate) routes: RefCell<RouteBudget>,
}

impl<'a> Facts<'a> {
    /// Wraps the known results, with no query requested yet.
    pub fn new(known: &'a BTreeMap<Question, Fact>) -> Facts<'a> {
        Facts { known, asked: RefCell::default(), routes: RefCell::default() }
    }

    /// Returns the queries that were requested.
    pub fn asked(self) -> BTreeSet<Question> {
        self.asked.into_inner()
    }

    /// Returns a config entry as its concrete type.
    ///
    /// # Errors
    /// Returns an error if the entry is not known.
    pub fn about<T>(
        &self,
        kind: Kind,
        name: &str,
        typed: fn(&'a ConfigEntry) -> Option<&'a T>,
    ) -> Result<&'a T, Missing> {
        typed(self.entry(EntryOf { kind, name: name.to_owned() })?).ok_or(Missing::Refused)
    }

    fn find(&self, question: Question) -> Result<&'a Answer, Missing> {
        let fact = self.known.get(&question);
        self.asked.borrow_mut().insert(question);
        match fact {
            Some(Fact::Known(answer)) => Ok(answer),
            Some(Fact::Refused) => Err(Missing::Refused),
            None => Err(Missing::Yet),
        }
    }
}

impl Question {
    /// Returns whether the result may depend on another datacenter, which can be down for a long time.
    pub(crate) fn is_remote(&self) -> bool {
        match self {
            Question::Instances(of) | Question::Members(of) => !of.datacenter.is_empty(),
            Question::MeshGateways(datacenter) => !datacenter.is_empty(),
            // A prepared query can fail over to other datacenters.
            Question::Query(_) => true,
            _ => false,
        }
    }
}

macro_rules! data_queries {
    ($($(#[$doc:meta])* $name:ident($about:ty) => $reply:ty, $get:ident;)*) => {
        /// A query for data that a proxy depends on.
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Question {
            $($(#[$doc])* $name($about),)*
        }

        /// The result of the [`DataQuery`] variant with the same name.
        #[derive(Clone, Debug, PartialEq)]
        pub enum Answer {
            $($(#[$doc])* $name(Arc<$reply>),)*
        }

        impl<'a> Facts<'a> {
            $(
                $(#[$doc])*
                ///
                /// # Errors
                /// Returns an error if the result is not known.
                pub fn $get(&self, about: $about) -> Result<&'a $reply, Missing> {
                    match self.find(Question::$name(about))? {
                        Answer::$name(reply) => Ok(reply),
                        _ => Err(Missing::Refused),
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
    IngressLeaf(LeafFor) => IssuedCert, ingress_leaf;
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
    Entry(EntryOf) => ConfigEntry, entry;
    /// The services of a gateway.
    GatewayServices(String) => Vec<GatewayService>, gateway_services;
    /// A `jwt-provider` entry.
    JwtProvider(String) => JwtProvider, jwt_provider;
    /// The `mesh` entry.
    MeshDefaults(()) => MeshDefaults, mesh_defaults;
    /// The discovery chain of a service.
    Chain(ChainOf) => Chain, chain;
    /// The mesh-capable instances of a service: its proxies, or itself if it is Connect-native.
    Instances(InstancesOf) => Vec<CheckServiceNode>, instances;
    /// The instances of a service itself, as opposed to its proxies.
    Members(InstancesOf) => Vec<CheckServiceNode>, members;
    /// The service names of the mesh gateways in a datacenter; the agent's if empty.
    MeshGateways(String) => Vec<String>, mesh_gateways;
    /// The names of all datacenters.
    Datacenters(()) => Vec<String>, datacenters;
    /// The result of a prepared query.
    Query(QueryOf) => PreparedQueryExecuteResponse, query;
    /// The names of all local services, or of those imported from a peer.
    Services(String) => Vec<String>, services;
    /// The cluster peers.
    Peers(()) => Vec<MeshPeer>, peers;
    /// The DNS domain, without a trailing dot.
    Domain(()) => String, domain;
    /// The mesh gateways of each datacenter, from the federation states.
    FederatedGateways(()) => BTreeMap<String, Vec<CheckServiceNode>>, federated_gateways;
}
