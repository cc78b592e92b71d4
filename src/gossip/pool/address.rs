//! Parsing and resolution of join addresses: `host`, `host:port` or `name/host:port`
//! (`spec/gossip.md` 3.11).

use crate::AddressError;
use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::{Name, RData, RecordType};
use rand::RngExt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tribune_env::net::{TcpStream, lookup_host};

/// Timeout for the DNS query over TCP, after which the system resolver is used.
const TCP_TIMEOUT: Duration = Duration::from_secs(2);
/// The system's resolver configuration.
const RESOLV_CONF: &str = "/etc/resolv.conf";

/// A join target, which may resolve to several IP addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinAddress {
    /// Name of the target node, if known.
    pub name: Option<String>,
    /// IP address or host name.
    pub host: String,
    /// Gossip port.
    pub port: u16,
}

impl JoinAddress {
    /// Parses a join address, using `default_port` if it has no port.
    ///
    /// # Errors
    /// Returns an error if the address is malformed.
    pub fn parse(text: &str, default_port: u16) -> Result<JoinAddress, AddressError> {
        let (name, rest) = match text.split_once('/') {
            Some(("", _)) => return Err(AddressError::EmptyName),
            Some((name, rest)) => (Some(name.to_owned()), rest),
            None => (None, text),
        };
        let join_address = |host: &str, port: u16| Ok(JoinAddress { name: name.clone(), host: host.to_owned(), port });
        if let Ok(address) = rest.parse::<SocketAddr>() {
            return join_address(&address.ip().to_string(), address.port());
        }
        let bare = rest.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(rest);
        if bare.parse::<IpAddr>().is_ok() {
            return join_address(bare, default_port);
        }
        if bare.matches(':').count() > 1 {
            return Err(AddressError::TooManyColons(rest.to_owned()));
        }
        match rest.split_once(':') {
            Some((host, port)) => {
                let port = port.parse().map_err(|_| AddressError::InvalidPort(port.to_owned()))?;
                join_address(host, port)
            }
            None => join_address(rest, default_port),
        }
    }

    /// Resolves the host to all of its IP addresses.
    ///
    /// # Errors
    /// Returns an error if the host has no addresses.
    pub async fn resolve(&self) -> Result<Vec<SocketAddr>, AddressError> {
        if let Ok(ip) = self.host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(ip.to_canonical(), self.port)]);
        }
        if self.host.contains('.')
            && let Some(resolved) = lookup_over_tcp(&self.host).await
        {
            return Ok(resolved.into_iter().map(|ip| SocketAddr::new(ip, self.port)).collect());
        }
        let no_such_host = || AddressError::NoSuchHost(self.host.clone());
        let resolved = lookup_host(&format!("{}:{}", self.host, self.port)).await.map_err(|_| no_such_host())?;
        let mut addresses: Vec<SocketAddr> = Vec::new();
        for address in resolved {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        if addresses.is_empty() { Err(no_such_host()) } else { Ok(addresses) }
    }
}

/// Formats an address as `name/address`, or `address` if there is no name.
pub fn display(name: Option<&str>, address: SocketAddr) -> String {
    match name {
        Some(name) => format!("{name}/{address}"),
        None => address.to_string(),
    }
}

/// Sends an ANY query to the first name server. Uses TCP because long address lists do not fit in a
/// UDP response.
async fn lookup_over_tcp(host: &str) -> Option<Vec<IpAddr>> {
    let config = tokio::fs::read_to_string(RESOLV_CONF).await.ok()?;
    let server = name_server(&config)?;
    let addresses = tokio::time::timeout(TCP_TIMEOUT, query_name_server(server, host)).await.ok()??;
    (!addresses.is_empty()).then_some(addresses)
}

fn name_server(config: &str) -> Option<SocketAddr> {
    let server = config.lines().find_map(|line| line.trim().strip_prefix("nameserver"))?;
    let ip = server.split_whitespace().next()?.split('%').next()?.parse().ok()?;
    Some(SocketAddr::new(ip, 53))
}

async fn query_name_server(server: SocketAddr, host: &str) -> Option<Vec<IpAddr>> {
    let mut name = Name::from_ascii(host).ok()?;
    name.set_fqdn(true);
    let mut message = Message::new(tribune_env::rng().random(), MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(name, RecordType::ANY));
    let bytes = message.to_vec().ok()?;
    let mut stream = TcpStream::connect(server, None).await.ok()?;
    stream.write_u16(u16::try_from(bytes.len()).ok()?).await.ok()?;
    stream.write_all(&bytes).await.ok()?;
    let len = stream.read_u16().await.ok()?;
    let mut response = vec![0; usize::from(len)];
    stream.read_exact(&mut response).await.ok()?;
    addresses(&response)
}

/// Extracts the A and AAAA addresses from a DNS response.
fn addresses(response: &[u8]) -> Option<Vec<IpAddr>> {
    let response = Message::from_vec(response).ok()?;
    let ip = |data: &RData| match data {
        RData::A(a) => Some(IpAddr::V4(a.0)),
        RData::AAAA(aaaa) => Some(IpAddr::V6(aaaa.0)),
        _ => None,
    };
    Some(response.answers.iter().filter_map(|record| ip(&record.data)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_with_and_without_name_and_port() {
        let join_address = |name: Option<&str>, host: &str, port| {
            Ok(JoinAddress { name: name.map(str::to_owned), host: host.to_owned(), port })
        };
        for (text, expected) in [
            ("10.0.0.1", join_address(None, "10.0.0.1", 8301)),
            ("10.0.0.1:9000", join_address(None, "10.0.0.1", 9000)),
            ("srv1/10.0.0.1:9000", join_address(Some("srv1"), "10.0.0.1", 9000)),
            ("srv1.dc1/10.0.0.1", join_address(Some("srv1.dc1"), "10.0.0.1", 8301)),
            ("::1", join_address(None, "::1", 8301)),
            ("[::1]", join_address(None, "::1", 8301)),
            ("[::1]:9000", join_address(None, "::1", 9000)),
            ("srv1/[fe80::1]:9000", join_address(Some("srv1"), "fe80::1", 9000)),
            ("consul.example.com", join_address(None, "consul.example.com", 8301)),
            ("consul.example.com:9000", join_address(None, "consul.example.com", 9000)),
            ("/10.0.0.1", Err("empty node name provided".to_owned())),
            ("host:port", Err("strconv.ParseUint: parsing \"port\": invalid syntax".to_owned())),
            ("a:b:c", Err("address a:b:c: too many colons in address".to_owned())),
        ] {
            assert_eq!(JoinAddress::parse(text, 8301).map_err(|error| error.to_string()), expected, "{text}");
        }
    }

    #[test]
    fn first_name_server_is_used() {
        let first = |config| name_server(config).map(|server| server.to_string());
        assert_eq!(first("# c\nsearch x\nnameserver 10.0.0.2\nnameserver 10.0.0.3\n"), Some("10.0.0.2:53".into()));
        assert_eq!(first("nameserver fe80::1%eth0"), Some("[fe80::1]:53".into()));
        assert_eq!(first("search x\n"), None);
    }

    #[tokio::test]
    async fn tcp_lookup_returns_more_addresses_than_fit_in_udp() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = listener.local_addr().unwrap();
        let expected: Vec<IpAddr> = (0..1000u16)
            .map(|n| {
                if n % 2 == 0 {
                    IpAddr::from([127, 1, (n >> 8) as u8, n as u8])
                } else {
                    IpAddr::from([0, 0, 0, 0, 0, 0, 1, n])
                }
            })
            .collect();
        let records = expected.clone();
        let responder = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut query = vec![0; usize::from(stream.read_u16().await.unwrap())];
            stream.read_exact(&mut query).await.unwrap();
            let mut message = Message::from_vec(&query).unwrap();
            assert_eq!(message.queries[0].name().to_string(), "servers.example.");
            message.metadata.message_type = MessageType::Response;
            message.answers = records.into_iter().map(record).collect();
            let bytes = message.to_vec().unwrap();
            stream.write_u16(u16::try_from(bytes.len()).unwrap()).await.unwrap();
            stream.write_all(&bytes).await.unwrap();
        };
        let (resolved, ()) = tokio::join!(query_name_server(server, "servers.example"), responder);
        assert_eq!(resolved, Some(expected));
    }

    fn record(ip: IpAddr) -> hickory_proto::rr::Record {
        let data = match ip {
            IpAddr::V4(ip) => RData::A(ip.into()),
            IpAddr::V6(ip) => RData::AAAA(ip.into()),
        };
        hickory_proto::rr::Record::from_rdata(Name::from_ascii("servers.example.").unwrap(), 0, data)
    }

    #[tokio::test]
    async fn names_without_addresses_are_an_error() {
        let address = JoinAddress::parse("missing.invalid", 8301).unwrap();
        assert_eq!(address.resolve().await.unwrap_err().to_string(), "lookup missing.invalid: no such host");
        let address = JoinAddress::parse("localhost:9", 8301).unwrap();
        assert!(address.resolve().await.unwrap().contains(&"127.0.0.1:9".parse().unwrap()));
    }
}
