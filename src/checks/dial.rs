//! Dials `host:port`, with the error messages of Go's `net` and `crypto/tls` packages.

use super::tls::{self, Alpn, CheckTls};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tribune_tls::ProtocolError;

/// Happy Eyeballs delay before the other address family is also tried (RFC 6555).
const FALLBACK_DELAY: Duration = Duration::from_millis(300);

/// Why an address is not `host:port`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// An opening bracket is not closed.
    #[error("address {0}: missing ']' in address")]
    MissingBracket(String),
    /// The address has no port.
    #[error("address {0}: missing port in address")]
    MissingPort(String),
    /// An IPv6 address is not in brackets.
    #[error("address {0}: too many colons in address")]
    TooManyColons(String),
    /// This port is greater than 65535.
    #[error("address {0}: invalid port")]
    PortRange(String),
    /// The port is not a number.
    #[error("address {network}/{port}: unknown port")]
    UnknownPort { network: &'static str, port: String },
}

/// Why a socket could not be connected. `network` is `tcp` or `udp`.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// The address is malformed.
    #[error("dial {network}: {source}")]
    Address {
        network: &'static str,
        /// The cause.
        source: AddressError,
    },
    /// The host name has no address.
    #[error("dial {network}: lookup {host}: no such host")]
    NoSuchHost { network: &'static str, host: String },
    /// The host name was not resolved before the deadline.
    #[error("dial {network}: lookup {host}: i/o timeout")]
    LookupTimeout { network: &'static str, host: String },
    /// The operating system reported an error.
    #[error("dial {network} {address}: connect: {}", errno_message(.source))]
    Connect {
        network: &'static str,
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// No TCP connection was established before the deadline.
    #[error("dial tcp {0}: i/o timeout")]
    Timeout(SocketAddr),
}

/// Why a TLS handshake failed.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// The agent's TLS settings allow no connection.
    #[error(transparent)]
    Protocol(#[from] ProtocolError),
    /// This server name is neither a DNS name nor an IP address.
    #[error("tls: invalid server name {0:?}")]
    ServerName(String),
    /// The handshake with the server of this name failed.
    #[error("{}", tls::error_message(.source, .name))]
    Failed {
        name: String,
        /// The cause.
        source: io::Error,
    },
    /// The handshake did not finish before the deadline.
    #[error("i/o timeout")]
    Timeout,
}

/// Why a connection with optional TLS could not be established.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The TCP connection failed.
    #[error(transparent)]
    Dial(#[from] DialError),
    /// The TLS handshake failed.
    #[error(transparent)]
    Handshake(#[from] HandshakeError),
}

/// Splits `host:port` or `[v6]:port`. `network` is used only in the error.
fn split_host_port<'a>(network: &'static str, address: &'a str) -> Result<(&'a str, u16), AddressError> {
    let missing_port = || AddressError::MissingPort(address.to_owned());
    let (host, port) = match address.strip_prefix('[') {
        Some(rest) => {
            let (host, after) = rest.split_once(']').ok_or_else(|| AddressError::MissingBracket(address.to_owned()))?;
            (host, after.strip_prefix(':').ok_or_else(missing_port)?)
        }
        None => address.rsplit_once(':').ok_or_else(missing_port)?,
    };
    if host.contains(':') && !address.starts_with('[') {
        return Err(AddressError::TooManyColons(address.to_owned()));
    }
    match port.parse::<u32>() {
        Ok(number) => {
            u16::try_from(number).map(|port| (host, port)).map_err(|_| AddressError::PortRange(port.to_owned()))
        }
        Err(_) if port.is_empty() => Ok((host, 0)),
        Err(_) => Err(AddressError::UnknownPort { network, port: port.to_owned() }),
    }
}

/// Returns the host of an address that [`tcp`] has accepted.
pub fn host_of(address: &str) -> &str {
    split_host_port("tcp", address).map_or("", |(host, _)| host)
}

/// Formats an OS error as Go does, without the syscall name: `connection refused`.
pub fn errno_message(error: &io::Error) -> String {
    match error.raw_os_error() {
        Some(code) => nix::errno::Errno::from_raw(code).desc().to_lowercase(),
        None if error.kind() == io::ErrorKind::UnexpectedEof => "EOF".to_owned(),
        None => error.to_string(),
    }
}

/// Resolves `host:port` before the deadline, in resolver order. An empty host means loopback.
pub async fn resolve(network: &'static str, address: &str, deadline: Instant) -> Result<Vec<SocketAddr>, DialError> {
    let (host, port) = split_host_port(network, address).map_err(|source| DialError::Address { network, source })?;
    if host.is_empty() {
        return Ok(vec![SocketAddr::from(([127, 0, 0, 1], port))]);
    }
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let Ok(resolved) = timeout_at(deadline, tokio::net::lookup_host((host, port))).await else {
        return Err(DialError::LookupTimeout { network, host: host.to_owned() });
    };
    let addresses: Vec<_> = resolved.map(Iterator::collect).unwrap_or_default();
    if addresses.is_empty() { Err(DialError::NoSuchHost { network, host: host.to_owned() }) } else { Ok(addresses) }
}

/// Connects before the deadline.
pub async fn tcp(address: &str, deadline: Instant) -> Result<TcpStream, DialError> {
    let addresses = resolve("tcp", address, deadline).await?;
    let first_is_v4 = addresses[0].is_ipv4();
    let (preferred, other): (Vec<_>, Vec<_>) = addresses.iter().partition(|address| address.is_ipv4() == first_is_v4);
    let connect = async {
        if other.is_empty() {
            return connect_in_order(&preferred).await;
        }
        let mut first = std::pin::pin!(connect_in_order(&preferred));
        let early = tokio::time::timeout(FALLBACK_DELAY, &mut first).await;
        match early {
            Ok(Ok(stream)) => Ok(stream),
            Ok(Err(error)) => connect_in_order(&other).await.or(Err(error)),
            Err(_) => {
                let mut second = std::pin::pin!(connect_in_order(&other));
                tokio::select! {
                    result = &mut first => match result {
                        Ok(stream) => Ok(stream),
                        Err(error) => second.await.or(Err(error)),
                    },
                    result = &mut second => match result {
                        Ok(stream) => Ok(stream),
                        Err(_) => first.await,
                    },
                }
            }
        }
    };
    match timeout_at(deadline, connect).await {
        Ok(result) => result,
        Err(_) => Err(DialError::Timeout(addresses[0])),
    }
}

async fn connect_in_order(addresses: &[SocketAddr]) -> Result<TcpStream, DialError> {
    let mut first_error = None;
    for address in addresses {
        match TcpStream::connect(address).await {
            Ok(stream) => return Ok(stream),
            Err(source) => {
                first_error.get_or_insert(DialError::Connect { network: "tcp", address: *address, source });
            }
        }
    }
    Err(first_error.expect("a host has at least one address"))
}

/// TLS options of a check.
pub struct TlsOptions {
    /// `tls_server_name`; empty takes the host that is dialed.
    pub server_name: String,
    /// `tls_skip_verify`.
    pub skip_verify: bool,
}

/// Performs a TLS handshake before the deadline. Errors match Go's.
pub async fn handshake(
    stream: TcpStream,
    host: &str,
    options: &TlsOptions,
    alpn: Alpn,
    tls: &CheckTls,
    deadline: Instant,
) -> Result<TlsStream<TcpStream>, HandshakeError> {
    let (config, default_name) = tls.client(options.skip_verify, alpn)?;
    let names = [options.server_name.as_str(), &default_name, host, "localhost"];
    let name = names.into_iter().find(|name| !name.is_empty()).expect("the last one is not empty");
    let server_name = rustls::pki_types::ServerName::try_from(name.to_owned())
        .map_err(|_| HandshakeError::ServerName(name.to_owned()))?;
    match timeout_at(deadline, TlsConnector::from(config).connect(server_name, stream)).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err(source)) => Err(HandshakeError::Failed { name: name.to_owned(), source }),
        Err(_) => Err(HandshakeError::Timeout),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn split_host_port_matches_go() {
        for (address, expected) in [
            ("127.0.0.1:80", Ok(("127.0.0.1", 80))),
            ("[::1]:80", Ok(("::1", 80))),
            (":80", Ok(("", 80))),
            ("host:", Ok(("host", 0))),
            ("127.0.0.1", Err("address 127.0.0.1: missing port in address")),
            ("[::1]", Err("address [::1]: missing port in address")),
            ("::1:80", Err("address ::1:80: too many colons in address")),
            ("[::1:80", Err("address [::1:80: missing ']' in address")),
            ("h:foo", Err("address tcp/foo: unknown port")),
            ("h:99999", Err("address 99999: invalid port")),
        ] {
            let split = split_host_port("tcp", address).map_err(|error| error.to_string());
            assert_eq!(split, expected.map_err(str::to_owned), "{address}");
        }
    }

    #[tokio::test]
    async fn dial_errors_match_go() {
        let deadline = Instant::now() + Duration::from_secs(10);
        let bound = tokio::net::TcpSocket::new_v4().expect("socket");
        bound.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
        let address = bound.local_addr().expect("address").to_string();
        assert_eq!(
            tcp(&address, deadline).await.expect_err("a closed port").to_string(),
            format!("dial tcp {address}: connect: connection refused")
        );
        let error = tcp("nosuch.invalid:80", deadline).await.map(|_| ()).expect_err("no such host");
        assert_eq!(error.to_string(), "dial tcp: lookup nosuch.invalid: no such host");
    }
}
