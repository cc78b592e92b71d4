//! Virtual IPs of mesh services, used by transparent proxies (`spec/semantics.md` 5.6,
//! `spec/snapshot.md` 3.6).

use crate::{Index, ServiceAddress};
use serde::{Deserialize, Serialize};
use std::net::Ipv4Addr;
use tribune_codec::value::Blob;

/// Key of the tagged address that holds a service's virtual IP.
pub const TAGGED: &str = "consul-virtual";

/// Base address of the virtual IP range, 240.0.0.0.
const BASE_ADDRESS: u32 = 240 << 24;

/// Returns the virtual IP at an offset. The first offset is 1.
pub fn address(offset: u32) -> Ipv4Addr {
    Ipv4Addr::from(BASE_ADDRESS + offset)
}

/// Returns the virtual IP at an offset as a tagged address.
pub fn tagged(offset: u32, port: i64) -> ServiceAddress {
    ServiceAddress { address: address(offset).to_string(), port }
}

/// Name of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceName {
    /// The name.
    pub name: String,
}

/// A service, of this cluster or of a peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PeeredServiceName {
    /// Its name.
    pub service_name: ServiceName,
    /// The peer; empty for this cluster.
    pub peer: String,
    /// The name as Consul versions before 1.13 encode it.
    #[serde(skip_serializing)]
    name: String,
}

impl PeeredServiceName {
    /// Names a service of the local cluster.
    pub fn local(name: &str) -> PeeredServiceName {
        PeeredServiceName::new(name, "")
    }

    /// Names a service of a peer, or of the local cluster if `peer` is empty.
    pub fn new(name: &str, peer: &str) -> PeeredServiceName {
        let service_name = ServiceName { name: name.to_owned() };
        PeeredServiceName { service_name, peer: peer.to_owned(), ..PeeredServiceName::default() }
    }

    /// Returns the name from either the current or the legacy field.
    pub fn name(&self) -> &str {
        if self.service_name.name.is_empty() { &self.name } else { &self.service_name.name }
    }
}

/// The virtual IPs of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceVirtualIp {
    /// The service.
    pub service: PeeredServiceName,
    /// Offset of the allocated virtual IP, encoded as an IP address.
    #[serde(rename = "IP")]
    pub ip: Blob,
    /// Manually assigned virtual IPs.
    #[serde(rename = "ManualIPs")]
    pub manual_ips: Option<Vec<String>>,
    /// Raft index of the insert.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

impl ServiceVirtualIp {
    /// Returns the allocated virtual IP.
    pub fn address(&self) -> Option<Ipv4Addr> {
        decode_offset(&self.ip).map(address)
    }
}

/// A free virtual IP, or the allocation counter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FreeVirtualIp {
    /// The offset, encoded as an IP address.
    #[serde(rename = "IP")]
    pub ip: Blob,
    /// Whether this is the counter, that is, the highest allocated offset.
    pub is_counter: bool,
}

/// Encodes an offset as an IPv4-mapped IPv6 address.
pub fn encode_offset(offset: u32) -> Blob {
    Blob::from(Ipv4Addr::from(offset).to_ipv6_mapped().octets().to_vec())
}

/// Decodes an offset from an address of 4 or 16 bytes.
pub fn decode_offset(ip: &Blob) -> Option<u32> {
    let last = ip.0.len().checked_sub(4).filter(|_| matches!(ip.0.len(), 4 | 16))?;
    ip.0[last..].try_into().ok().map(u32::from_be_bytes)
}

/// The result of a `ManualVipsRequest`, which is defined in `tribune_messages`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ManualVipsResponse {
    /// Whether the service has an allocated virtual IP, and so received the manual ones.
    pub found: bool,
    /// Services from which IPs were unassigned.
    pub unassigned_from: Option<Vec<PeeredServiceName>>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribune_codec::msgpack;

    #[test]
    fn offsets_round_trip_through_addresses() {
        assert_eq!(address(1).to_string(), "240.0.0.1");
        assert_eq!(decode_offset(&encode_offset(0x0102)), Some(0x0102));
        assert_eq!(decode_offset(&Blob::from(vec![0, 0, 0, 7])), Some(7));
        assert_eq!((decode_offset(&Blob::default()), decode_offset(&Blob::from(vec![1; 5]))), (None, None));
    }

    #[test]
    fn names_of_both_shapes_are_read() {
        #[derive(Serialize)]
        #[serde(rename_all = "PascalCase")]
        struct Old {
            name: String,
        }
        let old = msgpack::to_vec(&Old { name: "web".into() }).expect("encodes");
        let new = msgpack::to_vec(&PeeredServiceName::local("web")).expect("encodes");
        for bytes in [old, new] {
            assert_eq!(msgpack::from_slice::<PeeredServiceName>(&bytes).expect("decodes").name(), "web");
        }
    }
}
