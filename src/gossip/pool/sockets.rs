//! Binds the pool's UDP and TCP sockets on the same port (`spec/gossip.md` 2.8, 2.9).

use std::io;
use std::net::SocketAddr;
use tribune_env::net::{TcpListener, UdpSocket};
use tribune_types::error::os_message;

/// Number of attempts to find a port that is free for both UDP and TCP.
const MAX_BIND_ATTEMPTS: usize = 10;

/// Why a pool has no usable address.
#[derive(Debug, thiserror::Error)]
pub(super) enum SocketError {
    /// The `tcp` or `udp` socket could not be bound.
    #[error("Failed to create memberlist: Could not set up network transport: failed to obtain an address: \
         Failed to start {} listener on \"{}\" port {}: listen {protocol} {bind}: bind: {}",
         .protocol.to_uppercase(), .bind.ip(), .bind.port(), os_message(.source))]
    Bind {
        protocol: &'static str,
        bind: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// Both the advertise and the bind address are unspecified.
    #[error("Failed to get final advertise address: No private IP address found, and explicit IP not provided")]
    NoAdvertiseAddress,
}

impl From<SocketError> for tribune_types::Error {
    fn from(error: SocketError) -> Self {
        Self::new(error.to_string())
    }
}

/// Opens both sockets on one port.
///
/// # Errors
/// Returns an error if the address cannot be bound.
pub(super) fn open(bind: SocketAddr) -> Result<(TcpListener, UdpSocket, SocketAddr), SocketError> {
    let mut tries = if bind.port() == 0 { MAX_BIND_ATTEMPTS } else { 1 };
    loop {
        tries -= 1;
        match open_once(bind) {
            Err(_) if tries > 0 => {}
            result => return result,
        }
    }
}

fn open_once(bind: SocketAddr) -> Result<(TcpListener, UdpSocket, SocketAddr), SocketError> {
    let failed = |protocol, source| SocketError::Bind { protocol, bind, source };
    let listener = TcpListener::bind(bind).map_err(|error| failed("tcp", error))?;
    let bound = listener.local_addr().map_err(|error| failed("tcp", error))?;
    let packets = UdpSocket::bind(bound).map_err(|error| failed("udp", error))?;
    Ok((listener, packets, bound))
}

/// Returns the advertise address, taking an unspecified IP or port from the bound address.
///
/// # Errors
/// Returns an error if both IPs are unspecified.
pub(super) fn advertise_address(advertise: SocketAddr, bound: SocketAddr) -> Result<SocketAddr, SocketError> {
    let port = if advertise.port() == 0 { bound.port() } else { advertise.port() };
    let ip = if advertise.ip().is_unspecified() { bound.ip() } else { advertise.ip() };
    if ip.is_unspecified() {
        return Err(SocketError::NoAdvertiseAddress);
    }
    Ok(SocketAddr::new(ip.to_canonical(), port))
}
