//! UDP checks, which send an empty datagram. A reply or a timeout passes, and a socket error such
//! as connection refused fails (`spec/services-and-checks.md` 4, udp).

use super::dial::{DialError, errno_message, resolve};
use super::runner::{Outcome, Probe};
use futures::future::BoxFuture;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout_at};
use tribune_types::CheckStatus;

/// Why a UDP check failed.
#[derive(Debug, thiserror::Error)]
enum UdpError {
    /// The socket could not be connected.
    #[error(transparent)]
    Dial(#[from] DialError),
    /// The `read` or `write` call failed.
    #[error("{call} udp {local}->{remote}: {call}: {}", errno_message(.source))]
    Io {
        call: &'static str,
        local: String,
        remote: SocketAddr,
        /// The cause.
        source: std::io::Error,
    },
}

/// An address to send to.
pub struct Udp {
    /// `host:port`.
    pub address: String,
    /// How long to wait for a reply.
    pub timeout: Duration,
}

impl Probe for Udp {
    fn run<'a>(&'a self, report: &'a mut (dyn FnMut(Outcome) + Send)) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            report(match self.exchange().await {
                Ok(()) => Outcome::new(CheckStatus::Passing, format!("UDP connect {}: Success", self.address)),
                Err(error) => Outcome::critical(error.to_string()),
            });
        })
    }
}

impl Udp {
    async fn exchange(&self) -> Result<(), UdpError> {
        let deadline = Instant::now() + self.timeout;
        let remote = resolve("udp", &self.address, deadline).await?[0];
        let socket =
            connect(remote).await.map_err(|source| DialError::Connect { network: "udp", address: remote, source })?;
        let local = socket.local_addr().map_or_else(|_| String::new(), |address| address.to_string());
        let failed = |call, source| UdpError::Io { call, local: local.clone(), remote, source };
        socket.send(&[]).await.map_err(|error| failed("write", error))?;
        match timeout_at(deadline, socket.recv(&mut [0])).await {
            Ok(received) => received.map(|_| ()).map_err(|error| failed("read", error)),
            Err(_) => Ok(()),
        }
    }
}

async fn connect(remote: SocketAddr) -> std::io::Result<UdpSocket> {
    let any = if remote.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let socket = UdpSocket::bind(any).await?;
    socket.connect(remote).await?;
    Ok(socket)
}
