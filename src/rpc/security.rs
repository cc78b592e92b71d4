//! Transport security hook: wraps an RPC connection, for example in TLS, before its protocol
//! starts.

use futures::future::BoxFuture;
use std::io;
use std::net::SocketAddr;
use tokio::io::{AsyncRead, AsyncWrite};
use tribune_env::net::TcpStream;

/// A bidirectional byte stream.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// A connection, plain or wrapped.
pub type AnyStream = Box<dyn Duplex>;

/// The privilege level of an accepted connection's peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trust {
    /// May use every protocol.
    Server,
    /// May use all but the server-only protocols. Holds the reason why it is not trusted as a
    /// server.
    Client(String),
    /// May only request a certificate (auto-encrypt and auto-config).
    Joining,
}

/// A connection that may be served.
pub struct Accepted {
    /// The type byte of its protocol.
    pub kind: u8,
    /// The connection, positioned after the type byte.
    pub stream: AnyStream,
    /// The peer's privilege level.
    pub trust: Trust,
}

/// Wraps connections (`spec/rpc.md` 2).
pub trait Security: Send + Sync + 'static {
    /// Secures an outgoing connection to a server of `datacenter` (the local one if empty). The
    /// caller then sends the protocol's type byte.
    fn dialed<'a>(
        &'a self,
        stream: TcpStream,
        to: SocketAddr,
        datacenter: &'a str,
    ) -> BoxFuture<'a, io::Result<AnyStream>>;

    /// Secures an accepted connection whose first byte has been read. Returning `None` closes it
    /// silently.
    fn accepted<'a>(
        &'a self,
        first: u8,
        stream: TcpStream,
        from: SocketAddr,
    ) -> BoxFuture<'a, io::Result<Option<Accepted>>>;
}

/// Returns whether a first byte announces TLS: an upgrade (3), TLS without a client certificate
/// (7), or a TLS record.
pub(super) fn announces_tls(first: u8) -> bool {
    matches!(first, 3 | 7 | 20..)
}

/// No TLS: connections stay as they are, and those that announce TLS are closed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Plain;

impl Security for Plain {
    fn dialed<'a>(
        &'a self,
        stream: TcpStream,
        _to: SocketAddr,
        _datacenter: &'a str,
    ) -> BoxFuture<'a, io::Result<AnyStream>> {
        Box::pin(async { Ok(Box::new(stream) as AnyStream) })
    }

    fn accepted<'a>(
        &'a self,
        first: u8,
        stream: TcpStream,
        _from: SocketAddr,
    ) -> BoxFuture<'a, io::Result<Option<Accepted>>> {
        let accepted =
            (!announces_tls(first)).then(|| Accepted { kind: first, stream: Box::new(stream), trust: Trust::Server });
        Box::pin(std::future::ready(Ok(accepted)))
    }
}
