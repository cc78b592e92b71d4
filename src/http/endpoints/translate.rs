//! `translate_wan_addrs`: replaces addresses with their WAN form in responses about other
//! datacenters (`spec/http-api.md` 1.13).

use std::any::Any;
use std::sync::Arc;
use tribune_messages::prepared_query::PreparedQueryExecuteResponse;
use tribune_messages::requests::{
    IndexedCheckServiceNodes, IndexedNodeServiceList, IndexedNodeServices, IndexedNodes, IndexedServiceNodes,
};
use tribune_types::service::ServiceAddresses;
use tribune_types::{Node, NodeService, StringMap, wan};

fn address(address: &mut String, tagged: &StringMap) {
    if let Some(wan_address) = wan::node_address(tagged) {
        wan_address.clone_into(address);
    }
}

fn endpoint(address: &mut String, port: &mut i64, tagged: &ServiceAddresses) {
    if let Some(wan_address) = wan::service_address(tagged) {
        wan_address.clone_into(address);
    }
    *port = wan::service_port(tagged).unwrap_or(*port);
}

fn node(node: &mut Arc<Node>) {
    let row = Arc::make_mut(node);
    address(&mut row.address, &row.tagged_addresses);
}

fn service(service: &mut Arc<NodeService>) {
    let row = Arc::make_mut(service);
    endpoint(&mut row.address, &mut row.port, &row.tagged_addresses);
}

/// Translates the addresses of a reply; replies without addresses stay as they are.
pub fn translate(reply: &mut dyn Any) {
    if let Some(reply) = reply.downcast_mut::<IndexedNodes>() {
        reply.nodes.iter_mut().for_each(node);
    } else if let Some(reply) = reply.downcast_mut::<IndexedCheckServiceNodes>() {
        for row in &mut reply.nodes {
            node(&mut row.node);
            service(&mut row.service);
        }
    } else if let Some(reply) = reply.downcast_mut::<PreparedQueryExecuteResponse>() {
        for row in &mut reply.nodes {
            node(&mut row.node);
            service(&mut row.service);
        }
    } else if let Some(reply) = reply.downcast_mut::<IndexedServiceNodes>() {
        for row in &mut reply.service_nodes {
            address(&mut row.address, &row.tagged_addresses);
            endpoint(&mut row.service_address, &mut row.service_port, &row.service_tagged_addresses);
        }
    } else if let Some(reply) = reply.downcast_mut::<IndexedNodeServices>() {
        if let Some(node_services) = &mut reply.node_services {
            node_services.node.iter_mut().for_each(node);
            node_services.services.iter_mut().flat_map(|services| services.values_mut()).for_each(service);
        }
    } else if let Some(reply) = reply.downcast_mut::<IndexedNodeServiceList>() {
        let node_services = &mut reply.node_services;
        node_services.node.iter_mut().for_each(node);
        node_services.services.iter_mut().flatten().for_each(service);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use tribune_types::service::ServiceAddress;
    use tribune_types::{CheckServiceNode, HealthCheck};

    const WAN: &str = "wan";

    fn row(tagged: ServiceAddress) -> CheckServiceNode {
        let node = Node {
            address: "10.0.0.1".into(),
            tagged_addresses: Some(BTreeMap::from([(WAN.to_owned(), "198.51.100.1".to_owned())])),
            ..Node::default()
        };
        let service = NodeService {
            address: "10.0.0.2".into(),
            port: 80,
            tagged_addresses: Some(BTreeMap::from([(WAN.to_owned(), tagged)])),
            ..NodeService::default()
        };
        CheckServiceNode {
            node: Arc::new(node),
            service: Arc::new(service),
            checks: vec![Arc::new(HealthCheck::default())],
        }
    }

    #[test]
    fn nodes_and_services_show_their_wan_addresses() {
        for (tagged, expected) in [
            (ServiceAddress { address: "198.51.100.2".into(), port: 8080 }, ("198.51.100.2", 8080)),
            (ServiceAddress { address: "198.51.100.2".into(), port: 0 }, ("198.51.100.2", 80)),
            (ServiceAddress::default(), ("10.0.0.2", 80)),
        ] {
            let mut reply = IndexedCheckServiceNodes { nodes: vec![row(tagged)], ..Default::default() };
            translate(&mut reply);
            let translated = &reply.nodes[0];
            assert_eq!(translated.node.address, "198.51.100.1");
            assert_eq!((translated.service.address.as_str(), translated.service.port), expected);
        }
    }
}
