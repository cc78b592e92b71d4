//! Fuzz entry point that serves DNS packets from a stub catalog, used by `tribune_fuzzing`.

use super::listen;
use super::{Endpoints, LookupScope, Settings, Source};
use futures::FutureExt;
use hickory_server::net::xfer::Protocol;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use tribune_messages::prepared_query::PreparedQueryExecuteResponse;
use tribune_messages::requests::IndexedCheckServiceNodes;
use tribune_types::{CheckServiceNode, Node, NodeService, Result};

/// A stub catalog in which every name exists.
#[derive(Clone)]
struct Catalog {
    settings: Arc<Settings>,
    node: Arc<Node>,
    instance: CheckServiceNode,
}

impl Catalog {
    fn new() -> Catalog {
        let node = Arc::new(Node { node: "n1".into(), address: "127.0.0.1".into(), ..Node::default() });
        let service = NodeService { id: "web-1".into(), service: "web".into(), port: 80, ..NodeService::default() };
        let instance =
            CheckServiceNode { node: node.clone(), service: Arc::new(service), ..CheckServiceNode::default() };
        let settings = Settings { domain: "consul".into(), datacenter: "dc1".into(), ..Settings::default() };
        Catalog { settings: Arc::new(settings), node, instance }
    }

    fn instances(&self) -> Vec<CheckServiceNode> {
        vec![self.instance.clone(); 3]
    }
}

impl Source for Catalog {
    fn settings(&self) -> Arc<Settings> {
        self.settings.clone()
    }

    async fn service(
        &self,
        _scope: LookupScope<'_>,
        _name: &str,
        _tag: Option<&str>,
        _endpoints: Endpoints,
    ) -> Result<Arc<IndexedCheckServiceNodes>> {
        Ok(Arc::new(IndexedCheckServiceNodes { nodes: self.instances(), ..IndexedCheckServiceNodes::default() }))
    }

    async fn query(
        &self,
        _datacenter: &str,
        _name: &str,
        _client: IpAddr,
    ) -> Result<Option<PreparedQueryExecuteResponse>> {
        let found = PreparedQueryExecuteResponse { nodes: self.instances(), ..PreparedQueryExecuteResponse::default() };
        Ok(Some(found))
    }

    async fn virtual_ip(&self, _peer: &str, _name: &str) -> Result<Option<IpAddr>> {
        Ok(Some(IpAddr::from([240, 0, 0, 1])))
    }

    async fn node(&self, _scope: LookupScope<'_>, _name: &str) -> Result<Option<Arc<Node>>> {
        Ok(Some(self.node.clone()))
    }

    async fn has_nodes_below(&self, _datacenter: &str, _name: &str) -> Result<bool> {
        Ok(false)
    }

    async fn has_queries_below(&self, _datacenter: &str, _name: &str) -> Result<bool> {
        Ok(false)
    }

    async fn node_by_address(&self, _address: IpAddr) -> Result<Option<Arc<Node>>> {
        Ok(Some(self.node.clone()))
    }

    async fn service_by_address(&self, _address: IpAddr) -> Result<Option<(String, String)>> {
        Ok(Some(("web".into(), "dc1".into())))
    }
}

/// Handles one packet. The first byte of `data` selects the transport.
pub fn packet(data: &[u8]) {
    let Some((transport, packet)) = data.split_first() else { return };
    let protocol = if transport & 1 == 1 { Protocol::Tcp } else { Protocol::Udp };
    let client = SocketAddr::from(([127, 0, 0, 1], 5353));
    let polled = listen::respond(&Catalog::new(), packet.to_vec(), client, protocol).now_or_never();
    let response = polled.expect("lookups complete immediately without recursors");
    if let Some(response) = response {
        assert!(response.len() >= 12, "response has no header");
        assert_eq!(response[..2], packet[..2], "response ID does not match the query");
    }
}
