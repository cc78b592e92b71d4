//! The interface between the DNS server and the catalog.

use super::settings::Settings;
use std::future::Future;
use std::net::IpAddr;
use std::sync::Arc;
use tribune_messages::prepared_query::PreparedQueryExecuteResponse;
use tribune_messages::requests::IndexedCheckServiceNodes;
use tribune_types::{Node, Result};

/// Which endpoints of a service to return.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Endpoints {
    /// The instances themselves.
    Plain,
    /// Proxies and native instances.
    Connect,
    /// Ingress gateways.
    Ingress,
}

/// The datacenter or cluster peer to look in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LookupScope<'a> {
    /// The datacenter. Ignored if `peer` is set.
    pub datacenter: &'a str,
    /// The cluster peer, or empty for the local cluster.
    pub peer: &'a str,
}

impl<'a> From<&'a str> for LookupScope<'a> {
    fn from(datacenter: &'a str) -> LookupScope<'a> {
        LookupScope { datacenter, peer: "" }
    }
}

/// The catalog lookups that the DNS server needs.
pub trait Source: Clone + Send + Sync + 'static {
    /// Returns the active settings.
    fn settings(&self) -> Arc<Settings>;

    /// Returns all instances of a service with their checks, regardless of health.
    fn service(
        &self,
        scope: LookupScope<'_>,
        name: &str,
        tag: Option<&str>,
        endpoints: Endpoints,
    ) -> impl Future<Output = Result<Arc<IndexedCheckServiceNodes>>> + Send;

    /// Returns a mesh service's virtual IP. `peer` is empty for a local service.
    fn virtual_ip(&self, peer: &str, name: &str) -> impl Future<Output = Result<Option<IpAddr>>> + Send;

    /// Executes a prepared query on behalf of `client`. Returns `None` if it does not exist.
    fn query(
        &self,
        datacenter: &str,
        name: &str,
        client: IpAddr,
    ) -> impl Future<Output = Result<Option<PreparedQueryExecuteResponse>>> + Send;

    /// Looks up a node by name.
    fn node(&self, scope: LookupScope<'_>, name: &str) -> impl Future<Output = Result<Option<Arc<Node>>>> + Send;

    /// Returns whether any node name ends in `.<name>`.
    fn has_nodes_below(&self, datacenter: &str, name: &str) -> impl Future<Output = Result<bool>> + Send;

    /// Returns whether any prepared query name ends in `.<name>`.
    fn has_queries_below(&self, datacenter: &str, name: &str) -> impl Future<Output = Result<bool>> + Send;

    /// Returns the first node with this address.
    fn node_by_address(&self, address: IpAddr) -> impl Future<Output = Result<Option<Arc<Node>>>> + Send;

    /// Returns the service name and datacenter of the first instance with this service address.
    fn service_by_address(&self, address: IpAddr) -> impl Future<Output = Result<Option<(String, String)>>> + Send;
}

/// Returns whether `name` is a proper subdomain of `parent`, ignoring case.
pub fn is_subdomain(name: &str, parent: &str) -> bool {
    let cut = name.len().checked_sub(parent.len() + 1);
    cut.and_then(|at| name.get(at..)?.strip_prefix('.')).is_some_and(|tail| tail.eq_ignore_ascii_case(parent))
}
