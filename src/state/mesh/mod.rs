//! The tables of the service mesh and of cluster peering.

pub(crate) mod ca;
pub(crate) mod config_entries;
pub(crate) mod federation;
pub(crate) mod gateway_vips;
pub(crate) mod gateways;
pub(crate) mod intentions;
pub(crate) mod peerings;
pub(crate) mod upstreams;
pub(crate) mod virtual_ips;
