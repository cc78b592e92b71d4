//! WAN address translation (`translate_wan_addrs`), shared by HTTP and DNS.

use super::service::ServiceAddresses;
use super::{CheckServiceNode, StringMap};

/// Key of the WAN tagged address.
const WAN: &str = "wan";

/// Returns a node's WAN address, if it has one.
pub fn node_address(tagged: &StringMap) -> Option<&str> {
    tagged.as_ref()?.get(WAN).map(String::as_str).filter(|address| !address.is_empty())
}

/// Returns an instance's WAN address, if it has one.
pub fn service_address(tagged: &ServiceAddresses) -> Option<&str> {
    tagged.as_ref()?.get(WAN).map(|wan| wan.address.as_str()).filter(|address| !address.is_empty())
}

/// Returns an instance's WAN port, if it has one.
pub fn service_port(tagged: &ServiceAddresses) -> Option<i64> {
    tagged.as_ref()?.get(WAN).map(|wan| wan.port).filter(|port| *port != 0)
}

/// Returns an instance's host and port, preferring WAN addresses if `use_wan` is set.
pub fn instance_endpoint(instance: &CheckServiceNode, use_wan: bool) -> (&str, i64) {
    let (service, node) = (&instance.service, &instance.node);
    let wan_service = service_address(&service.tagged_addresses).filter(|_| use_wan);
    let wan_node = node_address(&node.tagged_addresses).filter(|_| use_wan);
    let lan_service = Some(service.address.as_str()).filter(|address| !address.is_empty());
    let port = service_port(&service.tagged_addresses).filter(|_| use_wan).unwrap_or(service.port);
    (wan_service.or(lan_service).or(wan_node).unwrap_or(&node.address), port)
}
