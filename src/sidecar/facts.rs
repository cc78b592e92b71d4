//! What a proxy has to know: each question with the type of its answer.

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

/// The chain of a service, with what its user wants to be different. What is empty changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChainOf {
    /// The service.
    pub service: String,
    /// Where it is looked for; the agent's datacenter when empty.
    pub datacenter: String,
    /// Protocol.
    pub protocol: String,
    /// How traffic leaves the datacenter.
    pub mesh_gateway: String,
    /// How long a connection may take, milliseconds.
    pub connect_timeout_ms: i64,
}

/// The certificate of a gateway that programs outside of the mesh see: besides, it is good for all names below `ingress.`
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeafFor {
    /// The gateway.
    pub service: String,
    /// Further names for which it is good.
    pub hosts: Vec<String>,
}

/// A config entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntryOf {
    /// Its kind.
    pub kind: Kind,
    /// Its name.
    pub name: String,
}

/// Instances of a service that speak the mesh's TLS: its proxies, or itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InstancesOf {
    /// The service.
    pub service: String,
    /// Where they are; the agent's datacenter when empty.
    pub datacenter: String,
    /// The cluster that lets this one use them; this one when empty.
    pub peer: String,
    /// An expression that is true of them.
    pub filter: String,
}

impl InstancesOf {
    /// The expression for instances in the mesh. A terminating gateway looks itself which instances of the service are meant.
    pub fn filter_in_mesh(&self) -> String {
        if self.filter.is_empty() {
            return String::new();
        }
        format!("Service.Kind == \"{TERMINATING_GATEWAY}\" or ({})", self.filter)
    }
}

/// What a prepared query finds.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueryOf {
    /// Its name or id.
    pub name: String,
    /// Where it is asked; the agent's datacenter when empty.
    pub datacenter: String,
}

/// An expression that is true of the instances of mesh gateways in a list of services.
pub const ARE_MESH_GATEWAYS: &str = "ServiceKind == \"mesh-gateway\"";

/// Why there is no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    /// It is on its way.
    Yet,
    /// It was refused, or nobody could be asked.
    Refused,
}

/// What has become of a question.
#[derive(Clone, Debug, PartialEq)]
pub enum Fact {
    /// Its last answer.
    Known(Answer),
    /// The query has failed and has never succeeded.
    Refused,
}

/// What is known, and a list of what was asked for.
pub struct Facts<'a> {
    known: &'a BTreeMap<Question, Fact>,
    asked: RefCell<BTreeSet<Question>>,
    /// What the routes of this computation use.
    pub(crate) routes: RefCell<RouteBudget>,
}

impl<'a> Facts<'a> {
    /// Nobody has asked yet.
    pub fn new(known: &'a BTreeMap<Question, Fact>) -> Facts<'a> {
        Facts { known, asked: RefCell::default(), routes: RefCell::default() }
    }

    /// All that was asked for.
    pub fn asked(self) -> BTreeSet<Question> {
        self.asked.into_inner()
    }

    /// What a config entry of a kind says.
    ///
    /// # Errors
    /// It is not known.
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
            // a prepared query can fail over to other datacenters
            Question::Query(_) => true,
            _ => false,
        }
    }
}

macro_rules! questions {
    ($($(#[$doc:meta])* $name:ident($about:ty) => $reply:ty, $get:ident;)*) => {
        /// Something that a proxy has to know.
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Question {
            $($(#[$doc])* $name($about),)*
        }

        /// The answer to the question of the same name.
        #[derive(Clone, Debug, PartialEq)]
        pub enum Answer {
            $($(#[$doc])* $name(Arc<$reply>),)*
        }

        impl<'a> Facts<'a> {
            $(
                $(#[$doc])*
                ///
                /// # Errors
                /// It is not known.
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

questions! {
    /// The registration of a proxy, by its id.
    Registration(String) => NodeService, registration;
    /// Whose certificates are trusted.
    Roots(()) => IndexedCaRoots, roots;
    /// The certificate of a service.
    Leaf(String) => IssuedCert, leaf;
    /// The certificate of a gateway for programs outside of the mesh.
    IngressLeaf(LeafFor) => IssuedCert, ingress_leaf;
    /// Intentions about calls of a service, in their order.
    Intentions(String) => Vec<Intention>, intentions;
    /// Intentions about calls by a service, in their order.
    IntentionsOf(String) => Vec<Intention>, intentions_of;
    /// Whether a service may be called when no intention is about it.
    OpenByDefault(String) => bool, open_by_default;
    /// How all proxies behave.
    ProxyDefaults(()) => ProxyDefaults, proxy_defaults;
    /// How a service behaves.
    ServiceDefaults(String) => ServiceDefaults, service_defaults;
    /// Which instances services have, as far as that is said of any.
    Resolvers(()) => Vec<ServiceResolver>, resolvers;
    /// A config entry; one that says nothing when there is none.
    Entry(EntryOf) => ConfigEntry, entry;
    /// The services behind a gateway.
    GatewayServices(String) => Vec<GatewayService>, gateway_services;
    /// Somebody whose tokens are believed.
    JwtProvider(String) => JwtProvider, jwt_provider;
    /// What holds for the mesh as a whole.
    MeshDefaults(()) => MeshDefaults, mesh_defaults;
    /// Where connections and requests for a service go.
    Chain(ChainOf) => Chain, chain;
    /// Instances of a service.
    Instances(InstancesOf) => Vec<CheckServiceNode>, instances;
    /// Instances of a service themselves.
    Members(InstancesOf) => Vec<CheckServiceNode>, members;
    /// Names of the mesh gateways of a datacenter; the agent's own when empty.
    MeshGateways(String) => Vec<String>, mesh_gateways;
    /// Names of all datacenters.
    Datacenters(()) => Vec<String>, datacenters;
    /// What a prepared query finds.
    Query(QueryOf) => PreparedQueryExecuteResponse, query;
    /// Names of all services, or of those that a peer lets this cluster use.
    Services(String) => Vec<String>, services;
    /// Other clusters.
    Peers(()) => Vec<MeshPeer>, peers;
    /// The domain of DNS names, without a final dot.
    Domain(()) => String, domain;
    /// Mesh gateways by datacenter, as each tells of its own.
    FederatedGateways(()) => BTreeMap<String, Vec<CheckServiceNode>>, federated_gateways;
}
