//! Query results about the service mesh: gateway services, intention decisions and topologies. The
//! config entries are defined in the `mesh` crate.

pub use crate::virtual_ip::{PeeredServiceName, ServiceName};
use crate::{CheckServiceNode, HealthCheck, Index, Node, NodeService};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use tribune_codec::value::is_zero;

/// A service behind a gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct GatewayService {
    /// The gateway.
    pub gateway: ServiceName,
    /// The service.
    pub service: ServiceName,
    /// `ingress-gateway`, `terminating-gateway` or `api-gateway`.
    pub gateway_kind: String,
    /// Port of the gateway on which the service is reached.
    #[serde(skip_serializing_if = "is_zero")]
    pub port: i64,
    /// The listener's protocol.
    #[serde(skip_serializing_if = "is_zero")]
    pub protocol: String,
    /// Host names under which the gateway serves the service.
    #[serde(skip_serializing_if = "is_zero")]
    pub hosts: Vec<String>,
    /// Path on the gateway of the CA certificates that verify the service.
    #[serde(rename = "CAFile", skip_serializing_if = "is_zero")]
    pub ca_file: String,
    /// Path on the gateway of the client certificate presented to the service.
    #[serde(skip_serializing_if = "is_zero")]
    pub cert_file: String,
    /// Path on the gateway of that certificate's key.
    #[serde(skip_serializing_if = "is_zero")]
    pub key_file: String,
    /// The SNI sent to the service.
    #[serde(rename = "SNI", skip_serializing_if = "is_zero")]
    pub sni: String,
    /// Whether the link comes from a wildcard.
    #[serde(skip_serializing_if = "is_zero")]
    pub from_wildcard: bool,
    /// `service` for one with instances in the catalog, `destination` for one defined by a config
    /// entry.
    #[serde(skip_serializing_if = "is_zero")]
    pub service_kind: String,
    /// Raft index of the insert.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
    /// Whether the `Host` header is rewritten to the service's host.
    #[serde(skip_serializing_if = "is_zero")]
    pub auto_host_rewrite: bool,
}

/// An instance behind a gateway. For a service without instances, only `gateway_service` is set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceInfo {
    /// The node.
    pub node: Option<Arc<Node>>,
    /// The instance.
    pub service: Option<Arc<NodeService>>,
    /// The checks that decide its health.
    pub checks: Vec<Arc<HealthCheck>>,
    /// How the gateway reaches it.
    pub gateway_service: Option<GatewayService>,
}

/// The effective result of intentions for a pair of services.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IntentionDecision {
    /// All calls are allowed.
    pub allowed: bool,
    /// Whether L7 permissions decide per request.
    pub has_permissions: bool,
    /// The external system that created the intention, if any.
    pub external_source: String,
    /// The intention names both services.
    pub has_exact: bool,
    /// Whether the default policy allows calls that match no intention.
    pub default_allow: bool,
}

/// The upstreams and downstreams of a service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceTopology {
    /// Instances of the upstream services.
    pub upstreams: Vec<CheckServiceNode>,
    /// Instances of the downstream services.
    pub downstreams: Vec<CheckServiceNode>,
    /// Intention decisions by upstream name.
    pub upstream_decisions: BTreeMap<String, IntentionDecision>,
    /// Intention decisions by downstream name.
    pub downstream_decisions: BTreeMap<String, IntentionDecision>,
    /// How each upstream was discovered, by name.
    pub upstream_sources: BTreeMap<String, String>,
    /// How each downstream was discovered, by name.
    pub downstream_sources: BTreeMap<String, String>,
    /// Protocol of the service, for metrics.
    pub metrics_protocol: String,
    /// Whether all of the service's proxies are transparent proxies.
    pub transparent_proxy: bool,
}
