//! Converts catalog rows to DNS records: address selection, SRV targets, metadata TXT records and
//! weights (`spec/dns.md` 3, 4).

use super::settings::Settings;
use hickory_proto::rr::rdata::{A, AAAA, CNAME, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use hickory_proto::serialize::binary::BinDecodable;
use smallvec::SmallVec;
use std::net::IpAddr;
use std::time::{SystemTime, UNIX_EPOCH};
use tribune_types::{CheckServiceNode, CheckStatus, Node, NodeService, wan};

/// Maximum label length in bytes (RFC 1035, section 2.3.4).
const MAX_LABEL: u8 = 63;

/// The address chosen for an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Endpoint<'a> {
    /// The node's primary address. The SRV target is the node's name.
    Node(IpAddr),
    /// Any other IP address. The SRV target is a hex-encoded `.addr` name.
    Ip(IpAddr),
    /// A host name, used as the CNAME or SRV target.
    Host(&'a str),
}

/// Builds a name without processing escapes, so every dot separates labels. Returns `None` if a
/// label exceeds 63 bytes or the name exceeds 255.
pub fn name(text: &str) -> Option<Name> {
    name_from_parts(&[text])
}

/// Builds a [`name`] from parts joined by dots.
pub fn name_from_parts(parts: &[&str]) -> Option<Name> {
    // Go through the wire format, because `Name::from_labels` makes several allocations.
    let mut bytes = SmallVec::<[u8; 64]>::new();
    for part in parts {
        for label in part.as_bytes().split(|byte| *byte == b'.').filter(|label| !label.is_empty()) {
            bytes.push(u8::try_from(label.len()).ok().filter(|length| *length <= MAX_LABEL)?);
            bytes.extend_from_slice(label);
        }
    }
    bytes.push(0);
    Name::from_bytes(&bytes).ok()
}

/// Formats a name without the trailing dot.
pub fn name_to_string(name: &Name) -> String {
    let mut text = String::with_capacity(name.len());
    for label in name {
        let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        if label.starts_with(b"-") || !label.iter().all(is_plain) {
            // The label needs escaping.
            return name.to_ascii().trim_end_matches('.').to_owned();
        }
        text.extend(label.iter().copied().map(char::from));
        text.push('.');
    }
    text.pop();
    text
}

/// Builds an A or AAAA record. Returns `None` if the IP family does not match the query type.
pub fn address(owner: &Name, ttl: u32, ip: IpAddr, kind: RecordType) -> Option<Record> {
    let data = match (ip, kind) {
        (IpAddr::V4(_), RecordType::AAAA) | (IpAddr::V6(_), RecordType::A) => return None,
        (_, RecordType::A | RecordType::AAAA | RecordType::ANY | RecordType::SRV | RecordType::TXT) => match ip {
            IpAddr::V4(v4) => RData::A(A(v4)),
            IpAddr::V6(v6) => RData::AAAA(AAAA(v6)),
        },
        _ => return None,
    };
    Some(Record::from_rdata(owner.clone(), ttl, data))
}

/// Builds a CNAME record.
pub fn cname(owner: &Name, ttl: u32, target: Name) -> Record {
    Record::from_rdata(owner.clone(), ttl, RData::CNAME(CNAME(target)))
}

/// Builds an SRV record with priority 1.
pub fn srv(owner: &Name, ttl: u32, weight: u16, port: u16, target: Name) -> Record {
    Record::from_rdata(owner.clone(), ttl, RData::SRV(SRV::new(1, weight, port, target)))
}

/// Builds the SOA record of `zone`, with MNAME and RNAME under `domain`.
pub fn soa(settings: &Settings, zone: &str, domain: &str) -> Option<Record> {
    let serial = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_secs() as u32);
    let values = settings.dns.soa;
    let data = SOA::new(
        name(&format!("ns.{domain}"))?,
        name(&format!("hostmaster.{domain}"))?,
        serial,
        values.refresh as i32,
        values.retry as i32,
        values.expire as i32,
        values.min_ttl,
    );
    Some(Record::from_rdata(name(zone)?, values.min_ttl, RData::SOA(data)))
}

/// Returns a node's metadata as TXT records (RFC 1464). Keys that start with `rfc1035-` yield only
/// the value.
pub fn metadata(owner: &Name, ttl: u32, node: &Node) -> Vec<Record> {
    node.meta
        .iter()
        .flatten()
        .map(|(key, value)| {
            let bare = key.get(..8).is_some_and(|prefix| prefix.eq_ignore_ascii_case("rfc1035-"));
            let text = if bare { value.clone() } else { format!("{}={}", rfc1464_key(key), value.replace('`', "``")) };
            let chunks: Vec<&[u8]> = text.as_bytes().chunks(255).collect();
            let data = if chunks.is_empty() { TXT::new(vec![String::new()]) } else { TXT::from_bytes(chunks) };
            Record::from_rdata(owner.clone(), ttl, RData::TXT(data))
        })
        .collect()
}

fn rfc1464_key(key: &str) -> String {
    let first = key.len() - key.trim_start_matches(' ').len();
    let last = key.trim_end_matches(' ').len();
    let mut quoted = String::with_capacity(key.len());
    for (at, c) in key.char_indices() {
        let outer_space = c == ' ' && (at < first || at >= last);
        if outer_space || c == '`' || c == '=' {
            quoted.push('`');
        }
        quoted.push(c);
    }
    quoted
}

/// Selects an address for the query type.
///
/// The `wan` address wins unless it is an IP of the wrong family. It takes precedence over
/// `wan_ipv4` because agents default that tag to the LAN address, which other datacenters cannot
/// reach.
fn select_address<'a>(
    default: &'a str,
    wan: Option<&'a str>,
    v4: Option<&'a str>,
    v6: Option<&'a str>,
    kind: RecordType,
) -> &'a str {
    let [v4, v6] = [v4, v6].map(|address| address.filter(|text| !text.is_empty()));
    let family_address = match kind {
        RecordType::A => v4,
        RecordType::AAAA => v6,
        _ => v6.or(v4),
    };
    let Some(wan) = wan else { return family_address.unwrap_or(default) };
    match (wan.parse::<IpAddr>(), kind) {
        (Ok(IpAddr::V6(_)), RecordType::A) | (Ok(IpAddr::V4(_)), RecordType::AAAA) => family_address.unwrap_or(wan),
        _ => wan,
    }
}

/// Tagged address keys, as (IPv4, IPv6).
const LAN: (&str, &str) = ("lan_ipv4", "lan_ipv6");
const WAN: (&str, &str) = ("wan_ipv4", "wan_ipv6");

/// Returns whether to use WAN addresses for rows from this datacenter.
pub fn use_wan_addresses(settings: &Settings, datacenter: &str) -> bool {
    settings.translate_wan_addrs && !datacenter.eq_ignore_ascii_case(&settings.datacenter)
}

/// Returns the node's address for the query type.
pub fn node_address(node: &Node, kind: RecordType, wan: bool) -> &str {
    let (v4, v6) = if wan { WAN } else { LAN };
    let tagged = |key: &str| node.tagged_addresses.as_ref().and_then(|map| map.get(key)).map(String::as_str);
    let wan_address = wan::node_address(&node.tagged_addresses).filter(|_| wan);
    select_address(&node.address, wan_address, tagged(v4), tagged(v6), kind)
}

/// Returns the service's address for the query type, or an empty string if it has none.
fn service_address(service: &NodeService, kind: RecordType, wan: bool) -> &str {
    let (v4, v6) = if wan { WAN } else { LAN };
    let tagged = |key: &str| {
        service.tagged_addresses.as_ref().and_then(|map| map.get(key)).map(|address| address.address.as_str())
    };
    let wan_address = wan::service_address(&service.tagged_addresses).filter(|_| wan);
    select_address(&service.address, wan_address, tagged(v4), tagged(v6), kind)
}

/// Returns the port for SRV records.
pub fn port(service: &NodeService, wan: bool) -> u16 {
    let port = wan::service_port(&service.tagged_addresses).filter(|_| wan).unwrap_or(service.port);
    u16::try_from(port).unwrap_or(0)
}

/// Selects an instance's address as in `spec/dns.md` 4.1. Returns `None` if it has no address.
pub fn endpoint<'a>(row: &'a CheckServiceNode, query_name: &str, kind: RecordType, wan: bool) -> Option<Endpoint<'a>> {
    let node = node_address(&row.node, kind, wan);
    let service = service_address(&row.service, kind, wan);
    let node_ip = node.parse::<IpAddr>().ok();
    if service.is_empty() {
        return match node_ip {
            Some(ip) if node == row.node.address => Some(Endpoint::Node(ip)),
            Some(ip) => Some(Endpoint::Ip(ip)),
            None if node.is_empty() => None,
            None => Some(Endpoint::Host(node)),
        };
    }
    if let Ok(ip) = service.parse() {
        return Some(Endpoint::Ip(ip));
    }
    if service.trim_end_matches('.').eq_ignore_ascii_case(query_name.trim_end_matches('.'))
        && let Some(ip) = node_ip
    {
        return Some(Endpoint::Node(ip));
    }
    Some(Endpoint::Host(service))
}

/// Builds the name `<hex>.addr.<dc>.<domain>` for an address.
pub fn hex_name(ip: IpAddr, datacenter: &str, domain: &str) -> Option<Name> {
    let hex = match ip {
        IpAddr::V4(v4) => format!("{:08x}", v4.to_bits()),
        IpAddr::V6(v6) => format!("{:032x}", v6.to_bits()),
    };
    name_from_parts(&[&hex, "addr", datacenter, domain])
}

/// Decodes a hex-encoded IP address.
pub fn hex_address(hex: &str) -> Option<IpAddr> {
    let byte = |at: usize| hex.get(at * 2..at * 2 + 2).and_then(|pair| u8::from_str_radix(pair, 16).ok());
    if !hex.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    match hex.len() {
        8 => Some(IpAddr::from([byte(0)?, byte(1)?, byte(2)?, byte(3)?])),
        32 => {
            let mut octets = [0; 16];
            for (at, octet) in octets.iter_mut().enumerate() {
                *octet = byte(at)?;
            }
            Some(IpAddr::from(octets))
        }
        _ => None,
    }
}

/// Returns whether an instance is healthy enough to appear in a response.
pub fn is_healthy(row: &CheckServiceNode, only_passing: bool) -> bool {
    row.checks.iter().all(|check| match check.known_status() {
        Some(CheckStatus::Passing) => true,
        Some(CheckStatus::Critical) => false,
        _ => !only_passing,
    })
}

/// Returns an instance's SRV weight (`spec/dns.md` 4.4).
pub fn weight(row: &CheckServiceNode) -> u16 {
    let worst = row.checks.iter().filter_map(|check| check.known_status()).max().unwrap_or(CheckStatus::Passing);
    let weights = row.service.weights.unwrap_or_default();
    let weight = match worst {
        CheckStatus::Passing => weights.passing,
        CheckStatus::Warning => weights.warning,
        CheckStatus::Critical => 0,
    };
    u16::try_from(weight).unwrap_or(if weight < 0 { 0 } else { u16::MAX })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use std::sync::Arc;
    use tribune_types::ServiceAddress;

    fn row(node: &str, service: &str) -> CheckServiceNode {
        CheckServiceNode {
            node: Arc::new(Node { address: node.to_owned(), ..Node::default() }),
            service: Arc::new(NodeService { address: service.to_owned(), ..NodeService::default() }),
            checks: Vec::new(),
        }
    }

    #[test]
    fn service_address_takes_precedence_over_node_address() {
        let ip = |text: &str| text.parse::<IpAddr>().expect("an address");
        let cases = [
            ("10.0.0.1", "", Some(Endpoint::Node(ip("10.0.0.1")))),
            ("10.0.0.1", "10.0.0.2", Some(Endpoint::Ip(ip("10.0.0.2")))),
            ("10.0.0.1", "www.example.com", Some(Endpoint::Host("www.example.com"))),
            ("10.0.0.1", "web.service.consul", Some(Endpoint::Node(ip("10.0.0.1")))),
            ("www.example.org", "", Some(Endpoint::Host("www.example.org"))),
            ("", "", None),
        ];
        for (node, service, expected) in cases {
            let row = row(node, service);
            assert_eq!(endpoint(&row, "web.service.consul.", RecordType::A, false), expected, "{node} {service}");
        }
    }

    #[test]
    fn tagged_addresses_are_selected_by_family() {
        let mut service = NodeService { address: "10.0.0.2".to_owned(), ..NodeService::default() };
        let address = ServiceAddress { address: "2001:db8::5".to_owned(), port: 80 };
        service.tagged_addresses = Some(BTreeMap::from([("lan_ipv6".to_owned(), address)]));
        let row = CheckServiceNode { service: Arc::new(service), ..row("10.0.0.1", "") };
        let v6 = "2001:db8::5".parse().expect("an address");
        let v4 = "10.0.0.2".parse().expect("an address");
        assert_eq!(endpoint(&row, "q", RecordType::AAAA, false), Some(Endpoint::Ip(v6)));
        assert_eq!(endpoint(&row, "q", RecordType::A, false), Some(Endpoint::Ip(v4)));
        assert_eq!(endpoint(&row, "q", RecordType::SRV, false), Some(Endpoint::Ip(v6)));
    }

    /// Uses the tags that an agent stores for `Address = 10.0.0.2` plus a `wan` address.
    #[test]
    fn other_datacenters_get_wan_address_and_port() {
        let tagged = |pairs: &[(&str, &str, i64)]| {
            let address = |address: &str, port| ServiceAddress { address: address.to_owned(), port };
            Some(
                pairs.iter().map(|(key, ip, port)| ((*key).to_owned(), address(ip, *port))).collect::<BTreeMap<_, _>>(),
            )
        };
        let defaults = [("lan_ipv4", "10.0.0.2", 80), ("wan_ipv4", "10.0.0.2", 80)];
        let with = |more: &[(&str, &str, i64)]| tagged(&[&defaults, more].concat());
        let public = ("wan", "198.51.100.2", 8080);
        let cases = [
            (with(&[public]), RecordType::A, "198.51.100.2", 8080),
            (with(&[public]), RecordType::SRV, "198.51.100.2", 8080),
            (with(&[public, ("wan_ipv6", "2001:db8::2", 8080)]), RecordType::AAAA, "2001:db8::2", 8080),
            (with(&[("wan", "lb.example.com", 443)]), RecordType::A, "lb.example.com", 443),
            (with(&[]), RecordType::A, "10.0.0.2", 80),
        ];
        for (tagged_addresses, kind, address, expected) in cases {
            let service =
                NodeService { address: "10.0.0.2".to_owned(), port: 80, tagged_addresses, ..NodeService::default() };
            assert_eq!((service_address(&service, kind, true), port(&service, true)), (address, expected), "{kind}");
            assert_eq!((service_address(&service, kind, false), port(&service, false)), ("10.0.0.2", 80), "{kind}");
        }
    }

    #[test]
    fn names_respect_length_limits_and_format_like_hickory() {
        for given in ["", "a", "_Web._tcp.dc-1.consul", "-a.b", "*.a b.ü", &"a".repeat(63)] {
            let name = name(given).expect("a name");
            assert_eq!(name_to_string(&name), name.to_ascii().trim_end_matches('.'));
        }
        assert!(name(&"a.".repeat(127)).is_some());
        // A length of 192 would be read as a compression pointer.
        for given in ["a".repeat(64), "a".repeat(192), "a".repeat(257), "a.".repeat(128)] {
            assert_eq!(name(&given), None);
        }
    }

    #[test]
    fn hex_names_round_trip() {
        for text in ["10.1.2.3", "2001:db8::5"] {
            let ip: IpAddr = text.parse().expect("an address");
            let name = hex_name(ip, "dc1", "consul").expect("a name").to_ascii();
            let hex = name.split('.').next().expect("a first label");
            assert_eq!(hex_address(hex), Some(ip));
        }
        for bad in ["0a01020", "0a0102zz", "", "0a01020304"] {
            assert_eq!(hex_address(bad), None, "{bad}");
        }
    }

    #[test]
    fn metadata_keys_are_quoted_per_rfc_1464() {
        assert_eq!(rfc1464_key("a=b"), "a`=b");
        assert_eq!(rfc1464_key(" a`b "), "` a``b` ");
    }
}
