//! Binds the pool's UDP and TCP sockets on the same port (`spec/gossip.md` 2.8, 2.9).

use std::io;
use std::net::SocketAddr;
use tribune_env::net::{TcpListener, UdpSocket};
use tribune_types::error::os_message;

/// Number of attempts to find a port that is free for both UDP and TCP.
const MAX_BIND_ATTEMPTS: usize = 10;

/// Opens both sockets on one port.
///
/// # Errors
/// Returns an error if the address cannot be bound.
pub(super) fn open(bind: SocketAddr) -> Result<(TcpListener, UdpSocket, SocketAddr), String> {
    let mut tries = if bind.port() == 0 { MAX_BIND_ATTEMPTS } else { 1 };
    loop {
        tries -= 1;
        match open_once(bind) {
            Err(_) if tries > 0 => {}
            Err(cause) => return Err(format!("failed to obtain an address: {cause}")),
            Ok(opened) => return Ok(opened),
        }
    }
}

fn open_once(bind: SocketAddr) -> Result<(TcpListener, UdpSocket, SocketAddr), String> {
    let failed = |protocol: &str, error: io::Error| {
        let (upper, ip, port) = (protocol.to_uppercase(), bind.ip(), bind.port());
        let cause = os_message(&error);
        format!("Failed to start {upper} listener on \"{ip}\" port {port}: listen {protocol} {bind}: bind: {cause}")
    };
    let listener = TcpListener::bind(bind).map_err(|error| failed("tcp", error))?;
    let bound = listener.local_addr().map_err(|error| failed("tcp", error))?;
    let packets = UdpSocket::bind(bound).map_err(|error| failed("udp", error))?;
    Ok((listener, packets, bound))
}

/// Returns the advertise address, taking an unspecified IP or port from the bound address.
///
/// # Errors
/// Returns an error if both IPs are unspecified.
pub(super) fn advertised(advertise: SocketAddr, bound: SocketAddr) -> Result<SocketAddr, String> {
    let port = if advertise.port() == 0 { bound.port() } else { advertise.port() };
    let ip = if advertise.ip().is_unspecified() { bound.ip() } else { advertise.ip() };
    if ip.is_unspecified() {
        return Err(
            "Failed to get final advertise address: No private IP address found, and explicit IP not provided".into()
        );
    }
    Ok(SocketAddr::new(ip.to_canonical(), port))
}
