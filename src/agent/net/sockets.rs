//! Opens the sockets for `client_addr`. Wildcard addresses are dual-stack.

use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use tokio::net::{TcpListener, UdpSocket};

/// The listen backlog.
const BACKLOG: i32 = 1024;

/// Opens a TCP listener on `address`, which is one of `all` addresses for a protocol.
///
/// # Errors
/// Returns an error if the address cannot be bound.
pub fn tcp(address: SocketAddr, all: &[SocketAddr]) -> io::Result<TcpListener> {
    let socket = open(address, all, Type::STREAM)?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

/// Opens a UDP socket on `address`, which is one of `all` addresses for a protocol.
///
/// # Errors
/// Returns an error if the address cannot be bound.
pub fn udp(address: SocketAddr, all: &[SocketAddr]) -> io::Result<UdpSocket> {
    UdpSocket::from_std(open(address, all, Type::DGRAM)?.into())
}

/// Converts an IPv4-mapped address from a dual-stack socket back to IPv4.
pub fn canonical(client: SocketAddr) -> SocketAddr {
    SocketAddr::new(client.ip().to_canonical(), client.port())
}

/// Returns whether to bind dual-stack: `address` is a wildcard and `all` has no address of the
/// other family on that port.
fn is_dual_stack(address: SocketAddr, all: &[SocketAddr]) -> bool {
    let other_family = |other: &SocketAddr| other.port() == address.port() && other.is_ipv4() != address.is_ipv4();
    address.ip().is_unspecified() && !all.iter().any(other_family)
}

fn open(address: SocketAddr, all: &[SocketAddr], kind: Type) -> io::Result<Socket> {
    if !is_dual_stack(address, all) {
        return bind(address, kind, true);
    }
    let at = |ip: IpAddr| SocketAddr::new(ip, address.port());
    match bind(at(Ipv6Addr::UNSPECIFIED.into()), kind, false) {
        Err(error) if has_no_ipv6(&error) => bind(at(Ipv4Addr::UNSPECIFIED.into()), kind, true),
        opened => opened,
    }
}

fn has_no_ipv6(error: &io::Error) -> bool {
    let no_ipv6_errors = [nix::libc::EAFNOSUPPORT, nix::libc::EADDRNOTAVAIL, nix::libc::EPROTONOSUPPORT];
    error.raw_os_error().is_some_and(|number| no_ipv6_errors.contains(&number))
}

fn bind(address: SocketAddr, kind: Type, only_v6: bool) -> io::Result<Socket> {
    let protocol = if kind == Type::STREAM { Protocol::TCP } else { Protocol::UDP };
    let socket = Socket::new(Domain::for_address(address), kind, Some(protocol))?;
    socket.set_nonblocking(true)?;
    if kind == Type::STREAM {
        // Connections of the previous process may still be in TIME_WAIT.
        socket.set_reuse_address(true)?;
    }
    if address.is_ipv6() {
        socket.set_only_v6(only_v6)?;
    }
    socket.bind(&address.into())?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_serves_both_families_unless_the_other_is_named() {
        let cases = [
            ("0.0.0.0:53", &[][..], true),
            ("[::]:53", &[], true),
            ("0.0.0.0:53", &["[::1]:53"], false),
            ("0.0.0.0:53", &["[::]:53"], false),
            ("[::]:53", &["127.0.0.1:53"], false),
            ("[::]:53", &["127.0.0.1:54"], true),
            ("127.0.0.1:53", &[], false),
            ("[::1]:53", &[], false),
        ];
        let parsed = |text: &str| text.parse::<SocketAddr>().expect("an address");
        for (address, others, expected) in cases {
            let all: Vec<SocketAddr> = others.iter().chain([&address]).map(|text| parsed(text)).collect();
            assert_eq!(is_dual_stack(parsed(address), &all), expected, "{address} beside {others:?}");
        }
    }

    #[tokio::test]
    async fn any_list_of_addresses_can_be_opened_together() {
        let free = tcp(SocketAddr::from(([0, 0, 0, 0], 0)), &[]).expect("a free port");
        let port = free.local_addr().expect("bound").port();
        drop(free);
        for list in [&["0.0.0.0"][..], &["::"], &["0.0.0.0", "::"], &["::", "127.0.0.1"], &["0.0.0.0", "::1"]] {
            let all: Vec<SocketAddr> =
                list.iter().map(|ip| SocketAddr::new(ip.parse().expect("an address"), port)).collect();
            let listeners: Vec<TcpListener> = all
                .iter()
                .map(|address| tcp(*address, &all).unwrap_or_else(|error| panic!("{list:?}: {error}")))
                .collect();
            let udp_sockets: Vec<UdpSocket> = all
                .iter()
                .map(|address| udp(*address, &all).unwrap_or_else(|error| panic!("{list:?}: {error}")))
                .collect();
            assert_eq!(listeners.len(), udp_sockets.len());
            for host in ["127.0.0.1", "::1"] {
                let connected = tokio::net::TcpStream::connect((host, port)).await;
                assert!(connected.is_ok(), "{host} at {list:?}");
            }
        }
    }
}
